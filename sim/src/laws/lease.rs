//! The laws of leases and locks.

pub(super) mod l10_granted_anew;
pub(super) mod l1_not_early;
pub(super) mod l2_does_expire;
pub(super) mod l3_keys_together;
pub(super) mod l4_new_leader_ttl;
pub(super) mod l5_keepalive_alive;
pub(super) mod l6_locks_guard;
pub(super) mod l9_time_left;
