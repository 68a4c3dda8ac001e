//! The laws of watches.

pub(super) mod w1_order;
pub(super) mod w2_once;
pub(super) mod w3_none_missing;
pub(super) mod w4_whole_revisions;
pub(super) mod w5_resume;
pub(super) mod w6_progress;
pub(super) mod w7_exact_pairs;
pub(super) mod w9_future_start;
