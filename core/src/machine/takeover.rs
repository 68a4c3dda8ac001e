//! Applies commands by etcd's rules while the cluster is *mixed* (runs on etcd's log), and carries
//! out the *switch* to Holdfast's own log ([`crate::takeover`]).
//!
//! Law: a member proposes no command that etcd's rules would allow on the member's present state,
//! but Holdfast's rules would refuse ([`Machine::admits`]). So its clients gain no permission in a
//! cluster with etcd.
//!
//! Worked example: bob, who is not root, asks for a compaction. Every etcd would apply it. The
//! member refuses it without proposing it.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::draft::Draft;
use super::guard::Act;
use super::ledger::Ledger;
use super::{Applied, Machine, alarm, auth, cluster, lease_ttl, member};
use crate::api::alarm::AlarmOp;
use crate::api::auth::{AuthOp, Permission, ROOT, Role};
use crate::api::membership::{MemberChange, Version};
use crate::api::rejection::Rejection;
use crate::api::request::{Identity, LeaseNote, Op, TakeoverOp, Txn, TxnOp};
use crate::api::response::{Alarm, Body, Member};
use crate::entry::command::Command;
use crate::id::Index;
use crate::mvcc::check_range;
use crate::store::{Batch, Change, Mark, Store, Table, View};
use crate::takeover::inverted::Inverted;
use crate::takeover::members::{check_urls, label_key};
use crate::takeover::{KEY, Mixed, Release, Rules, is_mislabelled, merged, switched_value};

/// The state before the first entry of etcd's log. The first entries add the founders.
pub fn genesis() -> Batch {
    let mut batch = Batch::new(Mark::EMPTY);
    batch.push(Mixed { release: Release::OLDEST, downgrade: None }.row());
    // The Hash call covers this row, and an imported state always has it. So write it here, too.
    let (key, value) = auth::state_row(Default::default());
    batch.push(Change::Set { table: Table::Auth, key, value });
    batch
}

/// The parts of etcd's database that are needed only to join a running etcd cluster.
pub struct MixedParts {
    pub mixed: Mixed,
    pub version: Option<Version>,
    pub alarms: Vec<Alarm>,
    /// The roles by name, with their permissions as etcd lists them.
    pub roles: Vec<(Bytes, Role)>,
}

impl MixedParts {
    /// Adds these parts to a finished import, so that the state can follow etcd's log.
    pub fn add_to(self, store: &mut dyn Store) {
        let (mut batch, mut ledger) = (Batch::new(store.mark()), Ledger::load(store));
        ledger.drop_digest();
        batch.push(ledger.row());
        batch.push(self.mixed.row());
        batch.push(Change::Clear { table: Table::Meta, key: Bytes::from_static(cluster::GENESIS) });
        let mut set = |table, (key, value)| batch.push(Change::Set { table, key, value });
        if let Some(version) = self.version {
            set(Table::Meta, member::version_row(version));
        }
        for alarm in self.alarms {
            set(Table::Alarms, (alarm::key_of(alarm), Bytes::new()));
        }
        for (name, role) in self.roles {
            set(Table::Roles, (name, auth::encode_role(&role)));
        }
        store.absorb(&mut batch);
    }
}

/// A command rewritten so that Holdfast's rules give it the effect that it has in etcd.
#[derive(Clone, Debug)]
pub(super) struct Substitute {
    pub command: Command,
    /// The transaction's ranges were removed, so its answer would not match the request.
    lacks_ranges: bool,
}

impl Machine {
    pub(crate) fn rules(&self) -> Rules {
        self.room.rules
    }

    /// Checks a client's command before it is proposed. The ranges in both branches of a
    /// transaction are checked, because the branch is not known yet.
    pub(crate) fn admits(&mut self, view: &dyn View, command: &Command) -> Result<(), Rejection> {
        self.permit(view, command)?;
        let Rules::Etcd(mixed) = self.rules() else { return Ok(()) };
        if let Op::Member(change) = &command.op {
            check_urls(change)?;
        }
        let Op::Txn(txn) = &command.op else { return Ok(()) };
        let mut ops = txn.success.iter().chain(&txn.failure);
        ops.try_for_each(|op| match op {
            TxnOp::Range(range) if mixed.release.ignores_ranges() => check_range(view, range),
            _ => Ok(()),
        })
    }

    /// Whether etcd may carry out a command that Holdfast cannot carry out.
    pub(crate) fn cannot_apply(&mut self, view: &dyn View, command: &Command) -> bool {
        match command.op {
            Op::Takeover(TakeoverOp::Unreadable) => true,
            Op::Takeover(TakeoverOp::UnreadableName) => {
                self.guard.permit(view, &command.identity, Act::Admin).is_ok()
            }
            _ => false,
        }
    }

    /// Prepares a command from etcd's log. Returns the command to apply in its place, if one is needed.
    pub(super) fn begin_mixed(
        &mut self,
        mut mixed: Mixed,
        command: &Command,
        store: &mut impl Store,
    ) -> Option<Substitute> {
        if let Some(release) = command.etcd.filter(|release| *release != mixed.release) {
            mixed.release = release;
            self.room.rules = Rules::Etcd(mixed);
            let mut batch = Batch::new(store.mark());
            batch.push(mixed.row());
            store.absorb(&mut batch);
        }
        let op = match &command.op {
            Op::Txn(txn) if mixed.release.ignores_ranges() => {
                Op::Txn(self.without_refused_ranges(store, &command.identity, txn)?)
            }
            Op::LeaseCheckpoint(notes) => {
                let known = notes.iter().filter_map(|note| {
                    let left = if note.left < lease_ttl(store, note.id)? { note.left } else { 0 };
                    Some(LeaseNote { id: note.id, granted: Index(0), left })
                });
                Op::LeaseCheckpoint(known.collect())
            }
            &Op::Alarm(AlarmOp::Raise { member, kind, .. }) => {
                Op::Alarm(AlarmOp::Raise { member, kind, automatic: false })
            }
            Op::Auth(AuthOp::Authenticate { user, token, .. }) if command.etcd.is_some() => {
                let checked = self.guard.state().revision;
                Op::Auth(AuthOp::Authenticate { user: user.clone(), token: token.clone(), checked })
            }
            _ => return None,
        };
        let (lacks_ranges, identity) = (matches!(op, Op::Txn(_)), command.identity.clone());
        Some(Substitute { command: Command { identity, op, ..*command }, lacks_ranges })
    }

    /// Finishes a command that began under etcd's rules.
    pub(super) fn end_mixed(&mut self, op: &Op, view: &dyn View, out: &mut Applied) {
        if self.substitute.take().is_some_and(|it| it.lacks_ranges) && out.result.is_ok() {
            // The answer lacks its ranges. A timeout tells the client that its write may have taken
            // effect.
            out.result = Err(Rejection::Timeout);
        }
        if matches!(op, Op::Takeover(_) | Op::Member(_)) {
            self.room.rules = Rules::of(view);
            if self.rules() == Rules::Holdfast {
                self.ledger.restart_digest();
            }
        }
    }

    /// Checks alarms and permissions as a release of etcd does when it applies a command.
    pub(super) fn permit_as(
        &mut self,
        release: Release,
        view: &dyn View,
        command: &Command,
    ) -> Result<(), Rejection> {
        let Command { identity, op, .. } = command;
        match (self.raised.refusal(op), op) {
            (Some(Rejection::NoSpace), Op::Txn(txn)) if release.overlooks_puts(txn) => {}
            (Some(rejection), _) => return Err(rejection),
            (None, _) => {}
        }
        match op {
            _ if !self.guard.state().enabled => return Ok(()),
            Op::Compact { .. } | Op::LeaseGrant { .. } | Op::Alarm(_) | Op::Member(_) => Ok(()),
            Op::LeaseRevoke { id } if !identity.is_system() => {
                self.guard.lease(view, identity, *id)
            }
            Op::Txn(txn) => {
                let part = release.checked_part(txn);
                self.guard.permit(view, identity, part.as_ref().map_or(Act::Op(op), Act::Txn))
            }
            _ => self.guard.permit(view, identity, Act::Op(op)),
        }?;
        let listed = |role: &str| auth::role(view, role).unwrap_or_default().permissions;
        match permits_inverted(release, view, identity, op, listed) {
            true => Ok(()),
            false => Err(Rejection::PermissionDenied),
        }
    }

    /// The transaction without its top-level ranges, if one of them would be refused.
    fn without_refused_ranges(
        &mut self,
        view: &dyn View,
        who: &Identity,
        txn: &Txn,
    ) -> Option<Txn> {
        let is_refused = txn.success.iter().chain(&txn.failure).any(|op| {
            let TxnOp::Range(range) = op else { return false };
            self.guard
                .permit(view, who, Act::Range(&range.keys))
                .and(check_range(view, range))
                .is_err()
        });
        let rest = |ops: &[TxnOp]| {
            ops.iter().filter(|op| !matches!(op, TxnOp::Range(_))).cloned().collect()
        };
        is_refused.then(|| Txn {
            compares: txn.compares.clone(),
            success: rest(&txn.success),
            failure: rest(&txn.failure),
        })
    }
}

/// Whether etcd permits the inverted ranges (end before start) of a request whose other parts are
/// permitted. `listed` gives the permissions of a role in etcd's order.
pub fn permits_inverted(
    release: Release,
    view: &dyn View,
    who: &Identity,
    op: &Op,
    listed: impl Fn(&str) -> Vec<Permission>,
) -> bool {
    let ranges = Inverted::of(op, release);
    if ranges.is_empty() || who.is_system() || !auth::auth_state(view).enabled {
        return true;
    }
    let roles = auth::user(view, &who.user).map(|user| user.roles).unwrap_or_default();
    let permissions: Vec<_> = roles.iter().flat_map(|role| listed(role)).collect();
    roles.iter().any(|role| role == ROOT) || ranges.are_found(&permissions, release)
}

/// Carries out a command whose effect differs under etcd's rules. `None` for all other commands.
pub(super) fn decide(draft: &mut Draft<'_>, op: &Op) -> Option<Result<Body, Rejection>> {
    let Rules::Etcd(mixed) = draft.rules() else { return None };
    Some(match op {
        Op::Takeover(op) => perform(draft, mixed, op),
        Op::Started { .. } => Ok(Body::Done),
        Op::ClusterVersion(version) => {
            let (key, value) = member::version_row(*version);
            draft.set(Table::Meta, key, value);
            Ok(Body::Done)
        }
        Op::Member(change) => change_members(draft, mixed.release, change),
        _ => return None,
    })
}

fn perform(draft: &mut Draft<'_>, mixed: Mixed, op: &TakeoverOp) -> Result<Body, Rejection> {
    match op {
        TakeoverOp::Nothing | TakeoverOp::Unreadable | TakeoverOp::UnreadableName => {}
        TakeoverOp::Downgrade { target } => {
            let value = Mixed { downgrade: *target, ..mixed }.value();
            draft.set(Table::Meta, Bytes::from_static(KEY), value);
        }
        TakeoverOp::Switch { members: ids } => {
            let members = cluster::members(draft.view());
            if !members.iter().map(|member| &member.id).eq(ids) {
                return Err(Rejection::Unhealthy);
            }
            switch(draft, &members);
        }
    }
    Ok(Body::Done)
}

/// Switches from etcd's log to Holdfast's own. Later members join as if `members` had founded the cluster.
fn switch(draft: &mut Draft<'_>, members: &[Member]) {
    let value = switched_value(draft.applied().index);
    draft.set(Table::Meta, Bytes::from_static(KEY), value);
    draft.set(Table::Meta, Bytes::from_static(cluster::GENESIS), cluster::encode_all(members));
    for member in cluster::members(draft.view()) {
        draft.clear(Table::Meta, label_key(member.id));
    }
    draft.view().table_scan(Table::Roles, b"", &mut |name, row| {
        if let Some(role) = auth::decode_role(row) {
            draft.set(Table::Roles, Bytes::copy_from_slice(name), auth::encode_role(&merged(role)));
        }
        ControlFlow::Continue(())
    });
}

fn change_members(
    draft: &mut Draft<'_>,
    release: Release,
    change: &MemberChange,
) -> Result<Body, Rejection> {
    let (view, id, mut change) = (draft.view(), change.id(), change.clone());
    let before = cluster::members(view);
    match &mut change {
        MemberChange::Promote { .. } if is_mislabelled(view, id) => {
            return Err(Rejection::MemberNotLearner);
        }
        MemberChange::Add { learners_max, .. } => {
            let uncounted = before.iter().filter(|member| is_mislabelled(view, member.id)).count();
            *learners_max = learners_max.saturating_add(uncounted as u64);
        }
        _ => {}
    }
    let body = member::change(draft, &change)?;
    let is_learner = before.iter().any(|member| member.id == id && member.is_learner);
    match (change, &body) {
        (MemberChange::Update { .. }, _) if is_learner && release.mislabels_learners() => {
            draft.set(Table::Meta, label_key(id), Bytes::new());
        }
        (MemberChange::Remove { .. }, _) => draft.clear(Table::Meta, label_key(id)),
        // No etcd is left after `--force-new-cluster`.
        (MemberChange::ForceNew { .. }, Body::Members(members)) => switch(draft, members),
        _ => {}
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::request::{KeyRange, Range};
    use crate::id::{RequestId, Revision};
    use crate::limits::Limits;
    use crate::mvcc::memory_store::MemoryStore;

    #[test]
    fn a_bad_range_in_a_txn_is_refused_before_proposing_only_if_etcd_would_ignore_it() {
        let mark = Mark { revision: Revision(5), compacted: Revision(3), ..Mark::EMPTY };
        for (release, ignores) in [
            (Some(Release(3, 6, 0)), true),
            (Some(Release(3, 6, 255)), true),
            (Some(Release(3, 7, 0)), false),
            (None, false),
        ] {
            let (mut store, mut batch) = (MemoryStore::default(), Batch::new(mark));
            if let Some(release) = release {
                batch.push(Mixed { release, downgrade: None }.row());
            }
            store.absorb(&mut batch);
            let mut machine = Machine::load(&Limits::default(), &store);
            let (old, future) = (Some(Rejection::Compacted), Some(Rejection::FutureRevision));
            for (revision, refusal) in
                [(-1, old), (0, None), (2, old), (3, None), (5, None), (6, future)]
            {
                let range = Range::of(KeyRange::from_wire("a".into(), Bytes::new()));
                let ops = vec![TxnOp::Range(Range { revision, ..range })];
                let then = Txn { success: ops.clone(), ..Txn::default() };
                let otherwise = Txn { failure: ops, ..Txn::default() };
                let nested =
                    Txn { success: vec![TxnOp::Txn(then.clone().into())], ..Txn::default() };
                for (txn, is_outermost) in [(then, true), (otherwise, true), (nested, false)] {
                    let sent =
                        Command::new(RequestId::default(), Identity::default(), Op::Txn(txn));
                    let expected = refusal.filter(|_| ignores && is_outermost);
                    assert_eq!(
                        machine.admits(&store, &sent).err(),
                        expected,
                        "{release:?} {sent:?}"
                    );
                }
            }
        }
    }
}
