//! Permissions: the one function that decides who may do what, for the log and for reads.
//!
//! Each command is checked when it is applied, with the identity that it contains, and with the
//! tables at that point of the log. The edge checks each read, with the tables of the snapshot that
//! it reads. Nothing is refused earlier: a member that lags would refuse what has been allowed
//! meanwhile.
//!
//! Leaves out mapping a token to its user, which the edge does, and the merging of ranges
//! ([`super::rights`]).
//!
//! Laws (every refusal is etcd's, and so is their order):
//!  1. While authentication is off, everything is allowed. The cluster itself may always do
//!     everything.
//!  2. Permissions for keys hold only for the present auth revision. A request that was admitted
//!     under an older one is refused as old, unless it needs only root or an identity.
//!  3. A user with the role root may do everything.
//!  4. A transaction needs the permissions for both its branches and its compares, at every depth.
//!  5. To attach a key to a lease, to renew a lease or to revoke it, a user must be allowed to
//!     write all keys of that lease.
//!
//! Price: as in etcd, the member that receives a lease renewal checks its permission. If that
//! member lags, a user may renew a lease whose newest key the user may not write.
//!
//! Worked example: bob may write `[a, c)`. `put b` at the auth revision 5 is allowed. After any
//! role has changed (revision 6) it is refused as old, and bob's client must log in again.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use super::auth::{auth_state, role, user};
use super::lease::{lease_keys_from, lease_ttl};
use super::rights::{Need, Rights};
use crate::api::alarm::AlarmOp;
use crate::api::auth::{AuthOp, AuthState, Permission, ROOT};
use crate::api::key_range::KeyRange;
use crate::api::rejection::Rejection;
use crate::api::request::{DeleteRange, Identity, Op, Put, Txn, TxnOp};
use crate::id::LeaseId;
use crate::store::View;

#[derive(Clone, Copy, Debug)]
pub enum Act<'a> {
    Op(&'a Op),
    /// Reading a range, or watching it.
    Range(&'a KeyRange),
    /// A transaction of reads.
    Txn(&'a Txn),
    LeaseKeepAlive(LeaseId),
    /// Anything that needs only an identity, such as listing leases or the keys of a lease. etcd
    /// also checks read permission for each attached key. There may be millions, so the caller does
    /// that separately, with [`Guard::reader`].
    Identified,
    Admin,
}

/// Checks permissions, and caches those of each user for the present auth revision.
#[derive(Clone, Debug)]
pub struct Guard {
    state: AuthState,
    known: BTreeMap<Bytes, Arc<Known>>,
}

#[derive(Debug, Default)]
struct Known {
    roles: Vec<String>,
    is_root: bool,
    rights: Rights,
}

const REMEMBERED_MAX: usize = 1024;

type Decision = Result<(), Rejection>;

impl Guard {
    pub fn load(view: &dyn View) -> Guard {
        Guard { state: auth_state(view), known: BTreeMap::new() }
    }

    /// Reloads the auth tables from `view`, because they may have changed.
    pub fn refresh(&mut self, view: &dyn View) {
        let state = auth_state(view);
        if state.revision != self.state.revision {
            self.known.clear();
        }
        self.state = state;
    }

    pub fn state(&self) -> AuthState {
        self.state
    }

    /// Whether `who` may do `act`. `view` must be the state that was last loaded or refreshed.
    ///
    /// # Errors
    /// etcd's refusals: no identity, an old auth revision, an unknown user, no right.
    pub fn permit(&mut self, view: &dyn View, who: &Identity, act: Act<'_>) -> Decision {
        if !self.state.enabled || who.is_system() {
            return Ok(());
        }
        match act {
            Act::Op(op) => self.op(view, who, op),
            Act::Range(keys) => self.keys(view, who, Need::Read, keys),
            Act::Txn(txn) => self.txn(view, who, txn),
            Act::LeaseKeepAlive(id) => {
                self.identified(who)?;
                self.lease(view, who, id)
            }
            Act::Identified => self.identified(who),
            Act::Admin => self.admin(view, who),
        }
    }

    /// Returns a checker for reading many keys as one user; [`Guard::permit`] leaves those checks
    /// to the caller. `None` if the user may read every key.
    pub fn reader(&mut self, view: &dyn View, who: &Identity) -> Option<KeyReader> {
        let open = !self.state.enabled || who.is_system() || self.admin(view, who).is_ok();
        (!open).then(|| {
            let known = self.known(view, who).unwrap_or_default();
            KeyReader { known, refusal: self.current(who).err() }
        })
    }

    fn op(&mut self, view: &dyn View, who: &Identity, op: &Op) -> Decision {
        match op {
            Op::Put(put) => self.put(view, who, put),
            Op::DeleteRange(delete) => {
                self.keys(view, who, Need::Write, &delete.keys)?;
                self.previous(view, who, delete)
            }
            Op::Txn(txn) => self.txn(view, who, txn),
            Op::Compact { .. } | Op::Member(_) => self.admin(view, who),
            Op::LeaseGrant { .. } | Op::AlarmList | Op::Alarm(AlarmOp::List(_)) => {
                self.identified(who)
            }
            Op::Alarm(AlarmOp::Raise { .. } | AlarmOp::Clear { .. } | AlarmOp::Nothing) => {
                self.admin(view, who)
            }
            Op::LeaseRevoke { id } => {
                self.identified(who)?;
                self.lease(view, who, *id)
            }
            // No client can send these.
            Op::Publish { .. }
            | Op::Started { .. }
            | Op::ClusterVersion(_)
            | Op::Raise(_)
            | Op::Audit(_)
            | Op::Takeover(_)
            | Op::LeaseExpire { .. }
            | Op::LeaseCheckpoint(_) => Ok(()),
            Op::Auth(op) => self.auth(view, who, op),
        }
    }

    fn auth(&mut self, view: &dyn View, who: &Identity, op: &AuthOp) -> Decision {
        match op {
            AuthOp::Status | AuthOp::Authenticate { .. } | AuthOp::LogOut { .. } => Ok(()),
            AuthOp::UserGet { name } if name.as_bytes() == who.user => Ok(()),
            AuthOp::RoleGet { name } if self.holds(view, who, name) => Ok(()),
            AuthOp::Enable
            | AuthOp::Disable
            | AuthOp::UserAdd { .. }
            | AuthOp::UserGet { .. }
            | AuthOp::UserList
            | AuthOp::UserDelete { .. }
            | AuthOp::UserChangePassword { .. }
            | AuthOp::UserGrantRole { .. }
            | AuthOp::UserRevokeRole { .. }
            | AuthOp::RoleAdd { .. }
            | AuthOp::RoleGet { .. }
            | AuthOp::RoleList
            | AuthOp::RoleDelete { .. }
            | AuthOp::RoleGrantPermission { .. }
            | AuthOp::RoleRevokePermission { .. } => self.admin(view, who),
        }
    }

    fn put(&mut self, view: &dyn View, who: &Identity, put: &Put) -> Decision {
        let keys = KeyRange::single(put.key.clone());
        self.keys(view, who, Need::Write, &keys)?;
        self.lease(view, who, put.lease)?;
        if put.prev_kv { self.keys(view, who, Need::Read, &keys) } else { Ok(()) }
    }

    fn previous(&mut self, view: &dyn View, who: &Identity, delete: &DeleteRange) -> Decision {
        if delete.prev_kv { self.keys(view, who, Need::Read, &delete.keys) } else { Ok(()) }
    }

    fn txn(&mut self, view: &dyn View, who: &Identity, txn: &Txn) -> Decision {
        for compare in &txn.compares {
            self.keys(view, who, Need::Read, &compare.keys)?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Range(range) => self.keys(view, who, Need::Read, &range.keys)?,
                TxnOp::Put(put) => self.put(view, who, put)?,
                // For a delete, etcd checks the permission to read the previous pairs first.
                TxnOp::DeleteRange(delete) => {
                    self.previous(view, who, delete)?;
                    self.keys(view, who, Need::Write, &delete.keys)?;
                }
                TxnOp::Txn(child) => self.txn(view, who, child)?,
            }
        }
        Ok(())
    }

    /// Checks that the user may write all keys of the lease (law 5). A missing lease has no keys. There
    /// may be millions of keys, so after one allowed key this skips to the end of its permitted range.
    pub(super) fn lease(&mut self, view: &dyn View, who: &Identity, id: LeaseId) -> Decision {
        if lease_ttl(view, id).is_none() || self.admin(view, who).is_ok() {
            return Ok(());
        }
        let mut from = Bytes::new();
        loop {
            let mut first = None;
            lease_keys_from(view, id, &from, &mut |key| {
                first = Some(Bytes::copy_from_slice(key));
                ControlFlow::Break(())
            });
            let Some(key) = first else { return Ok(()) };
            let keys = KeyRange::single(key);
            self.keys(view, who, Need::Write, &keys)?;
            let known = self.known(view, who).ok_or(Rejection::PermissionDenied)?;
            let Some(end) = known.rights.reach(Need::Write, &keys.start) else { return Ok(()) };
            from = end;
        }
    }

    fn keys(&mut self, view: &dyn View, who: &Identity, need: Need, keys: &KeyRange) -> Decision {
        self.current(who)?;
        let known = self.known(view, who).ok_or(Rejection::PermissionDenied)?;
        let allowed = known.is_root || known.rights.allow(need, keys);
        if allowed { Ok(()) } else { Err(Rejection::PermissionDenied) }
    }

    /// Refuses a request without a user, or with an old auth revision (law 2).
    fn current(&self, who: &Identity) -> Decision {
        if who.auth_revision == 0 {
            return Err(Rejection::UserEmpty);
        }
        let old = who.auth_revision < self.state.revision;
        if old { Err(Rejection::AuthOldRevision) } else { Ok(()) }
    }

    fn admin(&mut self, view: &dyn View, who: &Identity) -> Decision {
        if who.user.is_empty() {
            return Err(Rejection::UserEmpty);
        }
        let known = self.known(view, who).ok_or(Rejection::UserNotFound)?;
        if known.is_root { Ok(()) } else { Err(Rejection::PermissionDenied) }
    }

    fn identified(&self, who: &Identity) -> Decision {
        if *who == Identity::default() { Err(Rejection::UserEmpty) } else { Ok(()) }
    }

    fn holds(&mut self, view: &dyn View, who: &Identity, role: &str) -> bool {
        self.known(view, who).is_some_and(|known| known.roles.iter().any(|held| held == role))
    }

    /// The roles and permissions of a user; `None` if it does not exist.
    fn known(&mut self, view: &dyn View, who: &Identity) -> Option<Arc<Known>> {
        if let Some(known) = self.known.get(&who.user) {
            return Some(known.clone());
        }
        let roles = user(view, &who.user)?.roles;
        let granted = roles.iter().filter_map(|name| role(view, name));
        let permissions: Vec<Permission> = granted.flat_map(|role| role.permissions).collect();
        let is_root = roles.iter().any(|role| role == ROOT);
        let known = Arc::new(Known { roles, is_root, rights: Rights::of(permissions.iter()) });
        if self.known.len() >= REMEMBERED_MAX {
            self.known.clear();
        }
        // Copied, because the identity may be a slice of a whole log entry.
        self.known.insert(Bytes::copy_from_slice(&who.user), known.clone());
        Some(known)
    }
}

/// What one user may read at one auth revision.
#[derive(Clone, Debug)]
pub struct KeyReader {
    known: Arc<Known>,
    refusal: Option<Rejection>,
}

impl KeyReader {
    /// Whether the user may read a key.
    ///
    /// # Errors
    /// The refusal that etcd would give.
    pub fn permit(&self, key: &[u8]) -> Decision {
        if let Some(refusal) = self.refusal {
            return Err(refusal);
        }
        let keys = KeyRange::single(Bytes::copy_from_slice(key));
        let allowed = self.known.rights.allow(Need::Read, &keys);
        if allowed { Ok(()) } else { Err(Rejection::PermissionDenied) }
    }
}
