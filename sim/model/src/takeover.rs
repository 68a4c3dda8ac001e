//! The model of a cluster that etcd has founded. It applies commands as etcd 3.7 does, until the
//! switch to Holdfast's own log.
//!
//! etcd checks some permissions only before it proposes a command. Its command for a lease's expiry
//! does not say which grant of the id it means.
//!
//! Worked example: a compaction without a user takes effect before the switch, and is refused after it.

use std::collections::BTreeSet;

use holdfast_core::api::auth::AuthOp;
use holdfast_core::api::query::AnswerBody;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Identity, Op, TakeoverOp};
use holdfast_core::id::{Index, LeaseId, MemberId};

use super::{Model, Verdict, space};

/// The state that only a cluster founded by etcd has.
#[derive(Clone, Debug, Default)]
pub(super) struct EtcdPast {
    switched: Option<Index>,
    /// The ids of leases that were granted more than once before the switch to Holdfast's own log.
    reused: BTreeSet<LeaseId>,
}

impl Model {
    /// The state before the first entry of etcd's log.
    pub fn of_etcd() -> Model {
        Model { etcd: Some(EtcdPast::default()), ..Model::default() }
    }

    pub fn is_from_etcd(&self) -> bool {
        self.etcd.is_some()
    }

    /// Whether the cluster still uses etcd's log, so that etcd's rules hold.
    pub fn is_mixed(&self) -> bool {
        self.is_from_etcd() && self.switched_at().is_none()
    }

    pub fn switched_at(&self) -> Option<Index> {
        self.etcd.as_ref()?.switched
    }

    /// Whether the expiry of an earlier lease with this id can also end the current one, as in etcd.
    pub fn may_expire_early(&self, id: LeaseId) -> bool {
        self.etcd.as_ref().is_some_and(|past| past.reused.contains(&id))
            && self.granted.get(&id.0) == Some(&Index(0))
    }

    pub(super) fn apply_mixed(&mut self, entry: Index, who: &Identity, op: &Op) -> Verdict {
        space::refusal(&self.alarms, op).map_or(Ok(()), Err)?;
        match op {
            Op::Compact { .. } | Op::LeaseGrant { .. } | Op::Alarm(_) | Op::Member(_) => {}
            Op::LeaseRevoke { id } if self.lease_keys(id.0).is_empty() => {}
            _ => {
                self.users.searches_as_etcd = true;
                let decision = self.permit(who, op);
                self.users.searches_as_etcd = false;
                decision?;
            }
        }
        match op {
            Op::Takeover(TakeoverOp::Switch { members }) => self.switch(entry, members),
            Op::Auth(AuthOp::Authenticate { user, token, checked: 0 }) => {
                let (user, token, checked) = (user.clone(), token.clone(), self.users.revision());
                self.perform(entry, &Op::Auth(AuthOp::Authenticate { user, token, checked }))
            }
            Op::Auth(op) => Ok((self.revision, AnswerBody::Auth(self.users.call_as_etcd(op)?))),
            Op::LeaseGrant { id, .. } if self.granted.contains_key(&id.0) => {
                let answer = self.perform(Index(0), op)?;
                self.etcd.get_or_insert_default().reused.insert(*id);
                Ok(answer)
            }
            _ => self.perform(Index(0), op),
        }
    }

    fn switch(&mut self, entry: Index, named: &[MemberId]) -> Verdict {
        if !self.members().keys().eq(named) {
            return Err(Rejection::Unhealthy);
        }
        self.etcd.get_or_insert_default().switched = Some(entry);
        self.users.merge_permissions();
        Ok((self.revision, AnswerBody::Compact))
    }
}
