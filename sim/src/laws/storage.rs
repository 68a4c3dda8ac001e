//! The laws of stored data: durability, quotas, memory, and the alarm for data that differ.

pub(super) mod a2_divergence;
pub(super) mod a3_space;
pub(super) mod d1_durable_first;
pub(super) mod d3_votes_as_before;
pub(super) mod u1_unsaved_bounded;
