//! The laws of members that serve clients on several threads.

pub(super) mod e1_edges_in_step;
pub(super) mod e2_idle_edges;
