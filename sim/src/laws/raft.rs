//! The laws of consensus and of the membership.

pub(super) mod r10_who_votes;
pub(super) mod r11_majorities_meet;
pub(super) mod r12_lost_data;
pub(super) mod r14_announcements;
pub(super) mod r1_one_leader;
pub(super) mod r2_committed_stays;
pub(super) mod r3_term_and_vote;
pub(super) mod r5_equal_states;
pub(super) mod r6_recovery;
pub(super) mod r7_acknowledged_survives;
pub(super) mod r8_nothing_unasked;
pub(super) mod r9_applied_once;
pub(super) mod voters;
