//! The laws of reads, writes, transactions and compactions.

pub(super) mod k10_carried_out;
pub(super) mod k1_strict_serializability;
pub mod k1b_register_search;
pub(super) mod k2_monotonic_revisions;
pub(super) mod k3_range_options;
pub(super) mod k4_past_states;
pub(super) mod k5_old_revisions;
pub(super) mod k6_duplicate_keys;
pub(super) mod k7_hash_kv;
pub(super) mod k9_named_state;
pub(super) mod ranges;
