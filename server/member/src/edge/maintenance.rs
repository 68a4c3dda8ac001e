//! The rules of maintenance calls for one member: its status, and the transfer of its leadership.

pub(super) mod compaction;
pub(super) mod downgrade;
pub(super) mod hashes;

use holdfast_core::api::query::StatusAnswer;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::response::Alarm;
use holdfast_core::id::MemberId;
use holdfast_core::machine;

use super::EdgeConfig;
use super::state::MemberState;

pub(super) fn status(state: &MemberState, config: &EdgeConfig) -> StatusAnswer {
    let (snapshot, status) = (state.snapshot(), state.status());
    let stored = i64::try_from(reported_size(machine::stored_bytes(snapshot))).unwrap_or(i64::MAX);
    let mut errors = match status.leader {
        Some(_) => Vec::new(),
        None => vec![Rejection::NoLeader.text().to_string()],
    };
    errors.extend(status.fence.map(|finding| format!("fenced: {}", finding.message())));
    errors.extend(status.withdrawal.map(|withdrawal| withdrawal.message()));
    errors.extend(machine::alarms(snapshot).iter().map(Alarm::to_string));
    errors.extend(config.archive_failure.get());
    // Both sizes are equal: compaction frees space at once, so a defragmentation would gain nothing.
    StatusAnswer { status, db_size: stored, db_size_in_use: stored, quota: config.quota, errors }
}

/// The size of the store in Status and in the metrics. An empty store reports one record's
/// overhead, because scripts divide by the size and JSON omits a 0. The quota uses `stored_bytes`.
pub fn reported_size(stored_bytes: u64) -> u64 {
    stored_bytes.max(machine::RECORD_OVERHEAD)
}

/// Checks whether this member may hand over its leadership to the member `to`.
///
/// # Errors
/// This member does not lead, or `to` is no voter.
pub(super) fn check_transferee(state: &MemberState, to: MemberId) -> Result<(), Rejection> {
    let members = machine::members(state.snapshot());
    let is_voter = members.iter().any(|member| member.id == to && !member.is_learner);
    match (state.is_leader(), is_voter) {
        (true, true) => Ok(()),
        (true, false) => Err(Rejection::BadLeaderTransferee),
        (false, _) => Err(Rejection::NotLeader),
    }
}
