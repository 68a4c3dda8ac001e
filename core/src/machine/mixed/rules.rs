//! The rules by which etcd applies a command, where they differ from Holdfast's.
//!
//! | command | rule of etcd | releases |
//! |---|---|---|
//! | compaction, lease grant, alarm, change of members | The user is not checked. | all |
//! | lease revocation | A lease without keys needs no user. | all |
//! | update of a learner | It cannot be promoted afterwards (`mixed/members.rs`). | before 3.6.12 |
//! | login | The token names the entry before its own. | all |
//! | permission | It replaces only the first one with its key (`mixed/grants.rs`). | all |
//! | deletion, transaction | The permission for an inverted range can be missed (`mixed/inverted.rs`). | all |
//! | cluster version | It may fall. | all |
//! | transaction | Nested transactions need no permission. | before 3.6.9 |
//! | transaction | A put needs no permission for its lease or its previous value. | before 3.6.11 |
//! | transaction | The NOSPACE alarm lets nested puts pass. | before 3.6.14, and 3.7.0 |
//! | transaction | Its outermost ranges cannot refuse it. | 3.6 |
//!
//! The last rule is that of the members that no client has asked. The asked member of etcd 3.6 refuses
//! such a transaction, and has other data than its cluster from then on.
//!
//! Law: a member proposes no command that etcd's rules would allow and Holdfast's refuse on its present
//! state ([`Machine::admits`]). So its clients gain no permission in a mixed cluster.
//!
//! Worked example: bob, who is not root, asks for a compaction. Every etcd would apply it. The member
//! refuses it before the log.

use super::inverted::Inverted;
use super::{Mixed, Note, Release, members};
use crate::api::alarm::AlarmOp;
use crate::api::auth::{AuthOp, Permission, ROOT};
use crate::api::rejection::Rejection;
use crate::api::request::{Identity, LeaseNote, Op, Txn, TxnOp};
use crate::api::response::Body;
use crate::entry::command::Command;
use crate::id::{Index, LeaseId};
use crate::machine::draft::Draft;
use crate::machine::guard::Act;
use crate::machine::{Applied, Machine, auth, lease_ttl, member};
use crate::mvcc::check_range;
use crate::store::{Batch, Store, Table, View};

/// A command in the form that has etcd's effect under Holdfast's rules.
#[derive(Clone, Debug)]
pub(in crate::machine) struct Substitute {
    pub command: Command,
    /// Ranges were left out, so the answer would not fit the request.
    lacks_ranges: bool,
}

impl Machine {
    /// Whether the state is mixed.
    pub(crate) fn is_mixed(&self) -> bool {
        self.room.mixed.is_some()
    }

    /// Checks a client's command before it is proposed. A range of a transaction counts in either
    /// branch, because the branch is not known yet.
    pub(crate) fn admits(&mut self, view: &dyn View, command: &Command) -> Result<(), Rejection> {
        self.permit(view, command)?;
        if let (Op::Member(change), true) = (&command.op, self.is_mixed()) {
            members::check_urls(change)?;
        }
        let (Some(mixed), Op::Txn(txn)) = (self.room.mixed, &command.op) else { return Ok(()) };
        let mut ops = txn.success.iter().chain(&txn.failure);
        ops.try_for_each(|op| match op {
            TxnOp::Range(range) if ignores_ranges(mixed.release) => check_range(view, range),
            _ => Ok(()),
        })
    }

    /// Prepares a command of a mixed state. Returns the command to apply in its place, if one is needed.
    pub(in crate::machine) fn begin_mixed(
        &mut self,
        command: &Command,
        store: &mut impl Store,
    ) -> Option<Substitute> {
        let (mut mixed, sender) = (self.room.mixed?, Release::of_request(command.id));
        if let Some(release) = sender.filter(|release| *release != mixed.release) {
            mixed.release = release;
            self.room.mixed = Some(mixed);
            let mut batch = Batch::new(store.mark());
            batch.push(mixed.row());
            store.absorb(&mut batch);
        }
        let op = match &command.op {
            Op::Txn(txn) if ignores_ranges(mixed.release) => {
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
            Op::Auth(AuthOp::Authenticate { user, token, .. }) if sender.is_some() => {
                let checked = self.guard.state().revision;
                Op::Auth(AuthOp::Authenticate { user: user.clone(), token: token.clone(), checked })
            }
            _ => return None,
        };
        let (lacks_ranges, identity) = (matches!(op, Op::Txn(_)), command.identity.clone());
        Some(Substitute { command: Command { id: command.id, identity, op }, lacks_ranges })
    }

    /// Finishes a command of a state that was mixed before it.
    pub(in crate::machine) fn end_mixed(&mut self, op: &Op, view: &dyn View, out: &mut Applied) {
        if self.substitute.take().is_some_and(|it| it.lacks_ranges) && out.result.is_ok() {
            // This error tells a client that its write may have taken effect.
            out.result = Err(Rejection::Timeout);
        }
        if matches!(op, Op::Audit(_) | Op::Member(_)) {
            self.room.mixed = Mixed::of(view);
            if !self.is_mixed() {
                self.ledger.restart_digest();
            }
        }
    }

    /// Checks alarms and permissions as a release of etcd does when it applies a command.
    pub(in crate::machine) fn permit_as(
        &mut self,
        release: Release,
        view: &dyn View,
        command: &Command,
    ) -> Result<(), Rejection> {
        let Command { identity, op, .. } = command;
        match (self.raised.refusal(op), op) {
            (Some(Rejection::NoSpace), Op::Txn(txn)) if hides_its_puts(release, txn) => {}
            (Some(rejection), _) => return Err(rejection),
            (None, _) => {}
        }
        match op {
            _ if !self.guard.state().enabled => return Ok(()),
            Op::Compact { .. } | Op::LeaseGrant { .. } | Op::Alarm(_) | Op::Member(_) => Ok(()),
            Op::LeaseRevoke { id } if !identity.is_system() => {
                self.guard.lease(view, identity, *id)
            }
            Op::Txn(txn) if release < Release(3, 6, 11) => {
                let mut checked = txn.clone();
                drop_unchecked(release, &mut checked);
                self.guard.permit(view, identity, Act::Txn(&checked))
            }
            _ => self.guard.permit(view, identity, Act::Op(op)),
        }?;
        let listed = |role: &str| auth::role(view, role).unwrap_or_default().permissions;
        match permits_inverted(release, view, (identity, op), listed) {
            true => Ok(()),
            false => Err(Rejection::PermissionDenied),
        }
    }

    /// A transaction without its outermost ranges, if one of them could refuse it.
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

/// Whether etcd allows the inverted ranges of a request that is allowed otherwise. `listed` gives the
/// permissions of a role in etcd's order.
#[doc(hidden)]
pub fn permits_inverted(
    release: Release,
    view: &dyn View,
    (who, op): (&Identity, &Op),
    listed: impl Fn(&str) -> Vec<Permission>,
) -> bool {
    let mut ranges = Inverted::default();
    match op {
        Op::DeleteRange(delete) => ranges.add_delete(delete),
        Op::Txn(txn) => ranges.add_txn(txn, !ignores_ranges(release), checks_nested(release)),
        _ => {}
    }
    if ranges.is_empty() || who.is_system() || !auth::auth_state(view).enabled {
        return true;
    }
    let roles = auth::user(view, &who.user).map(|user| user.roles).unwrap_or_default();
    let permissions: Vec<_> = roles.iter().flat_map(|role| listed(role)).collect();
    roles.iter().any(|role| role == ROOT)
        || ranges.are_found(&permissions, release >= Release(3, 7, 0))
}

/// Carries out a command that has another effect in a mixed state. `None` for all others.
pub(in crate::machine) fn decide(
    draft: &mut Draft<'_>,
    op: &Op,
) -> Option<Result<Body, Rejection>> {
    let mixed = draft.mixed()?;
    Some(match op {
        Op::Audit(_) => super::perform(draft, mixed, Note::of(op)?),
        Op::Started { .. } => Ok(Body::Done),
        Op::ClusterVersion(version) => {
            let (key, value) = member::version_row(*version);
            draft.set(Table::Meta, key, value);
            Ok(Body::Done)
        }
        Op::Member(change) => members::change(draft, mixed.release, change),
        _ => return None,
    })
}

fn checks_nested(release: Release) -> bool {
    release >= Release(3, 6, 9)
}

fn ignores_ranges(release: Release) -> bool {
    release < Release(3, 7, 0)
}

/// Whether a transaction has only puts that this release does not count for its quota.
fn hides_its_puts(release: Release, txn: &Txn) -> bool {
    (release < Release(3, 6, 14) || release == Release(3, 7, 0))
        && !txn.success.iter().chain(&txn.failure).any(|op| matches!(op, TxnOp::Put(_)))
}

/// Removes the parts of a transaction for which a release before 3.6.11 checks no permission.
fn drop_unchecked(release: Release, txn: &mut Txn) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match op {
            TxnOp::Put(put) => (put.lease, put.prev_kv) = (LeaseId::NONE, false),
            TxnOp::Txn(inner) if !checks_nested(release) => **inner = Txn::default(),
            TxnOp::Txn(inner) => drop_unchecked(release, inner),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => {}
        }
    }
}
