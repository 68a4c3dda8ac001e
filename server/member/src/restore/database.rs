//! Imports a database of etcd into Holdfast's store.
//!
//! Leaves out entries of the log that the database lacks (`restore::log` of `holdfast-datadir`).
//!
//! Law: memory does not grow with the size of the values.
//!
//! Worked example: a database of two million records becomes value files of 64 MiB each while it is
//! read.

use bytes::Bytes;
use holdfast_bolt::ReadAt;
use holdfast_core::api::auth::{AuthState, Permission, PermissionType, Role, Secret, User};
use holdfast_core::api::response::{Alarm, AlarmKind, Member};
use holdfast_core::id::{LeaseId, MemberId, RevSub, Revision};
use holdfast_core::machine::import::Import;
use holdfast_core::mvcc::skipped::Skipped;
use holdfast_core::store::{Cause, Store};
use holdfast_etcdfile::{Database, State, database_bytes};

use super::{NewState, Progress, REPORT_EACH, damaged, fault_of, unusable};

/// Imports everything in the database except alarms and members. Returns the number of key records.
pub fn import<S: ReadAt>(
    database: &Database<S>,
    state: &State,
    new_state: &NewState<'_>,
    store: &mut dyn Store,
    progress: &mut Progress<'_>,
) -> Result<u64, Cause> {
    let newest = database.newest_revision(state).map_err(unusable)?;
    let compacted = state.scheduled_compaction.max(state.finished_compaction).unwrap_or(-1);
    let (newest, compacted) = new_state.revisions(newest, compacted)?;
    let mut import = Import::new(store, new_state.at, new_state.members, compacted);
    // A range that reaches beyond the data would refuse revisions that are still to come.
    let skipped = state.skipped.iter().filter(|range| range.end <= newest.0);
    let skipped = skipped.map(|range| Revision(range.start)..Revision(range.end));
    import.skipped(store, Skipped(skipped.collect()));
    let mut records = database.records(0).map_err(unusable)?;
    let (mut count, mut bytes) = (0, 0);
    let total = database_bytes(database.reader().file_bytes());
    while let Some(record) = records.next_record().map_err(unusable)? {
        let key = record.key;
        let sub =
            u32::try_from(key.sub).map_err(|_| damaged(format!("{key} has too many changes")))?;
        let at = RevSub { main: Revision(key.main), sub };
        let taken = import.record(store, at, key.deleted, record.value);
        taken.map_err(|why| damaged(format!("the record {key} is damaged: {why}")))?;
        fault_of(store)?;
        count += 1;
        bytes += (record.value.len() + RECORD_BYTES) as u64;
        if count % REPORT_EACH == 0 {
            progress(bytes.min(total), total);
        }
    }
    import.end_of_records(store, newest);
    for id in new_state.removed {
        import.removed(store, MemberId(*id));
    }
    take_state(&mut import, store, state)?;
    let auth = AuthState { enabled: state.auth_enabled, revision: state.auth_revision.max(1) };
    import.finish(store, auth);
    progress(total, total);
    Ok(count)
}

/// The approximate overhead of a record in etcd's file, beside its value. Only used to report progress.
const RECORD_BYTES: usize = 33;

/// Imports leases, users and roles.
fn take_state(import: &mut Import, store: &mut dyn Store, state: &State) -> Result<(), Cause> {
    for lease in &state.leases {
        let left = [lease.noted_ttl, lease.remaining_ttl].into_iter().find(|left| *left > 0);
        import.lease(store, LeaseId(lease.id), lease.ttl, left);
    }
    for user in &state.users {
        let no_password = user.options.is_some_and(|options| options.no_password);
        let password = Secret(Bytes::copy_from_slice(&user.password));
        let roles = user.roles.clone();
        import.user(store, name(&user.name)?, User { password, no_password, roles });
    }
    for role in &state.roles {
        import.role(store, name(&role.name)?, Role { permissions: permissions_of(role) });
    }
    fault_of(store)
}

pub fn members_of(state: &State) -> Vec<Member> {
    let members = state.members.iter().cloned().map(|member| {
        let holdfast_etcdfile::Member { id, name, peer_urls, client_urls, is_learner } = member;
        Member { id: MemberId(id), name, peer_urls, client_urls, is_learner }
    });
    members.collect()
}

/// The alarms of a known kind.
pub(crate) fn alarms_of(state: &State) -> impl Iterator<Item = Alarm> {
    state.alarms.iter().filter_map(|alarm| {
        let mut kinds = [AlarmKind::NoSpace, AlarmKind::Corrupt].into_iter();
        let kind = kinds.find(|kind| *kind as i32 == alarm.kind)?;
        Some(Alarm { member: MemberId(alarm.member), kind })
    })
}

/// The permissions of a role, in etcd's order.
pub fn permissions_of(role: &holdfast_etcdfile::Role) -> Vec<Permission> {
    let permissions = role.permissions.iter().map(|permission| Permission {
        key: Bytes::copy_from_slice(&permission.key),
        range_end: Bytes::copy_from_slice(&permission.range_end),
        kind: PermissionType(permission.kind),
    });
    permissions.collect()
}

fn name(bytes: &[u8]) -> Result<&str, Cause> {
    str::from_utf8(bytes).map_err(|_| {
        damaged(format!("the name {} of a user or role is no text", bytes.escape_ascii()))
    })
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::Position;
    use holdfast_core::mvcc::memory_store::MemoryStore;
    use holdfast_etcdfile::Lease;
    use prost::Message;

    use super::*;
    use crate::backup::state;

    /// Lease 7 has 9 of its 60 seconds left.
    #[test]
    fn both_formats_of_a_lease_are_read_and_etcd_gets_no_remaining_time() {
        let formats: [&[u8]; 2] = [b"\x08\x07\x10\x3c\x18\x09", b"\x08\x07\x10\x3c\x80\x7d\x09"];
        for row in formats {
            let mut store = MemoryStore::default();
            let mut import = Import::new(&mut store, Position::new(1, 1), &[], Revision(-1));
            let leases = vec![Lease::decode(row).expect("it is a lease")];
            take_state(&mut import, &mut store, &State { leases, ..State::default() })
                .expect("no disk");
            assert_eq!(state::of(&store).leases[0].encode_to_vec(), formats[1]);
        }
    }
}
