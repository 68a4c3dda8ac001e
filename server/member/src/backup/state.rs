//! Collects the content of a snapshot besides the keys.
//!
//! The cluster's version and the storage version are left out. So etcd 3.6 can restore the
//! snapshot, too: it refuses files of a newer version. A restored cluster decides both anew.

use std::ops::ControlFlow;

use holdfast_core::api::response::AlarmKind;
use holdfast_core::machine;
use holdfast_core::mvcc::skipped::Skipped;
use holdfast_core::store::{Table, View};
use holdfast_core::takeover::Rules;
use holdfast_etcdfile::{
    Alarm, ConfState, Lease, Member, Permission, Role, State, User, UserOptions,
};

pub fn of(view: &dyn View) -> State {
    let (mark, membership) = (view.mark(), machine::membership(view));
    let ids = |is_learner| {
        let members = membership.members.values();
        members.filter(|member| member.is_learner == is_learner).map(|member| member.id.0).collect()
    };
    let compacted = Some(mark.compacted.0).filter(|revision| *revision >= 0);
    let auth = machine::auth_state(view);
    let (mut leases, rules) = (Vec::new(), Rules::of(view));
    machine::lease_rows(view, &mut |row| {
        let (mut lease, left) =
            (Lease { id: row.id.0, ttl: row.ttl, ..Lease::default() }, row.left);
        match rules {
            // In a cluster founded by etcd, only an etcd with the feature gate LeaseCheckpoint
            // records remaining TTLs.
            Rules::Etcd(_) => lease.remaining_ttl = left.unwrap_or(0),
            Rules::Holdfast => lease.noted_ttl = left.unwrap_or(0),
        }
        leases.push(lease);
    });
    State {
        consistent_index: mark.applied.index.0,
        term: mark.applied.term.0,
        conf_state: Some(ConfState {
            voters: ids(false),
            learners: ids(true),
            ..ConfState::default()
        }),
        storage_version: None,
        scheduled_compaction: compacted,
        finished_compaction: compacted,
        skipped: Skipped::load(view).0.iter().map(|range| range.start.0..range.end.0).collect(),
        cluster_version: None,
        downgrade: None,
        members: membership.members.values().map(member).collect(),
        members_removed: membership.removed_members().map(|id| id.0).collect(),
        leases,
        alarms: machine::alarms(view).into_iter().map(alarm).collect(),
        auth_enabled: auth.enabled,
        auth_revision: auth.revision,
        users: names(view, Table::Users).iter().filter_map(|name| user(view, name)).collect(),
        roles: names(view, Table::Roles).iter().filter_map(|name| role(view, name)).collect(),
    }
}

fn member(member: &holdfast_core::api::response::Member) -> Member {
    Member {
        id: member.id.0,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}

fn alarm(alarm: holdfast_core::api::response::Alarm) -> Alarm {
    let kind = match alarm.kind {
        AlarmKind::NoSpace => holdfast_etcdfile::AlarmKind::NoSpace,
        AlarmKind::Corrupt => holdfast_etcdfile::AlarmKind::Corrupt,
    };
    Alarm { member: alarm.member.0, kind: kind.into() }
}

fn names(view: &dyn View, table: Table) -> Vec<Vec<u8>> {
    let mut names = Vec::new();
    view.table_scan(table, b"", &mut |key, _| {
        names.push(key.to_vec());
        ControlFlow::Continue(())
    });
    names
}

fn user(view: &dyn View, name: &[u8]) -> Option<User> {
    let user = machine::user(view, name)?;
    Some(User {
        name: name.to_vec(),
        password: user.password.0.to_vec(),
        roles: user.roles,
        options: Some(UserOptions { no_password: user.no_password }),
    })
}

fn role(view: &dyn View, name: &[u8]) -> Option<Role> {
    let role = machine::role(view, str::from_utf8(name).ok()?)?;
    let permissions = role.permissions.into_iter().map(|permission| Permission {
        kind: permission.kind.0,
        key: permission.key.to_vec(),
        range_end: permission.range_end.to_vec(),
    });
    Some(Role { name: name.to_vec(), permissions: permissions.collect() })
}
