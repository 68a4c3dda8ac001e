//! The model's users, roles and permissions, with etcd's rules.
//!
//! A range is allowed if the user has a permission at its start and at each boundary of a
//! permission within it. Between two boundaries nothing changes. This needs no merged or cached
//! ranges.
//!
//! Leaves out passwords and tokens, which the edges handle.

use super::intervals;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::auth::{AuthOp, AuthReply, AuthState, Permission, PermissionType};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Identity, KeyRange, Op, Put, RangeEnd, Txn, TxnOp};
use holdfast_core::id::LeaseId;

use super::txn::has_only_ranges;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct User {
    no_password: bool,
    roles: BTreeSet<String>,
}

/// All users and roles at one point of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Users {
    enabled: bool,
    revision: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Vec<Permission>>,
    /// Set while permissions are looked up as in etcd's interval tree (see `intervals.rs`).
    pub(super) searches_as_etcd: bool,
}

impl Default for Users {
    fn default() -> Users {
        let (users, roles) = Default::default();
        Users { enabled: false, revision: 1, users, roles, searches_as_etcd: false }
    }
}

/// The access that a request needs, for requests that do not go through the log.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    /// Read or watch a range.
    Range(&'a KeyRange),
    /// Run a transaction of reads.
    Txn(&'a Txn),
    /// Renew a lease to which these keys are attached.
    RenewLease(&'a [Bytes]),
    /// List leases to which these keys are attached.
    ListLeases(&'a [Bytes]),
    /// Make a call that needs a user, but no permission.
    AnyUser,
    /// Make a call that needs the role root.
    Root,
}

type Decision = Result<(), Rejection>;

/// A function that returns the keys attached to a lease id.
pub(super) type Attached<'a> = &'a dyn Fn(i64) -> Vec<Bytes>;

impl Users {
    pub fn enabled(&self) -> bool {
        self.enabled
    }

    /// The auth revision, which each change of users or roles increments.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether `who` has the permissions for a request that does not go through the log.
    ///
    /// # Errors
    /// The error with which etcd refuses the request.
    pub fn permit(&self, who: &Identity, access: Access<'_>) -> Decision {
        if !self.enabled || *who == Identity::SYSTEM {
            return Ok(());
        }
        match access {
            Access::Range(keys) => self.may_touch(who, keys, false),
            Access::Txn(txn) => self.may_txn(who, txn, &|_| Vec::new()),
            Access::RenewLease(keys) => {
                identified(who).and_then(|()| self.may_touch_all(who, keys, true))
            }
            Access::ListLeases(keys) => {
                identified(who).and_then(|()| self.may_touch_all(who, keys, false))
            }
            Access::AnyUser => identified(who),
            Access::Root => self.root(who),
        }
    }

    pub fn has_user(&self, name: &str) -> bool {
        self.users.contains_key(name)
    }

    /// Whether a user may read a range. A client without a user may not.
    pub fn may_read(&self, user: &str, keys: &KeyRange) -> bool {
        self.allows(user, Access::Range(keys))
    }

    pub fn may_read_txn(&self, user: &str, txn: &Txn) -> bool {
        has_only_ranges(txn) && self.allows(user, Access::Txn(txn))
    }

    /// Whether a user may renew a lease to which these keys are attached.
    pub fn may_renew(&self, user: &str, attached: impl FnOnce() -> Vec<Bytes>) -> bool {
        self.may_administer(user) || self.allows(user, Access::RenewLease(&attached()))
    }

    /// Whether a user may list leases to which these keys are attached.
    pub fn may_list(&self, user: &str, attached: impl FnOnce() -> Vec<Bytes>) -> bool {
        self.may_administer(user) || self.allows(user, Access::ListLeases(&attached()))
    }

    /// Whether a user may make the calls that need a user, but no permission.
    pub fn may_ask(&self, user: &str) -> bool {
        self.allows(user, Access::AnyUser)
    }

    /// Whether a user may make the calls that need the role root.
    pub fn may_administer(&self, user: &str) -> bool {
        self.allows(user, Access::Root)
    }

    /// Whether `user` has this access with an up-to-date token. An empty name means no user.
    fn allows(&self, user: &str, access: Access<'_>) -> bool {
        let auth_revision = if user.is_empty() { 0 } else { self.revision };
        let who = Identity { user: Bytes::copy_from_slice(user.as_bytes()), auth_revision };
        self.permit(&who, access).is_ok()
    }

    /// The checks that etcd makes before it looks at alarms: a lease request needs a user, and a
    /// compaction needs the role root.
    pub(super) fn may_begin(&self, who: &Identity, op: &Op) -> Decision {
        if !self.enabled || *who == Identity::SYSTEM {
            return Ok(());
        }
        match op {
            Op::LeaseGrant { .. } | Op::LeaseRevoke { .. } => identified(who),
            Op::Compact { .. } => self.root(who),
            _ => Ok(()),
        }
    }

    /// Whether a user may run a command.
    pub(super) fn may(&self, who: &Identity, op: &Op, attached: Attached<'_>) -> Decision {
        if !self.enabled || *who == Identity::SYSTEM {
            return Ok(());
        }
        match op {
            Op::Put(put) => self.may_put(who, put, attached),
            Op::DeleteRange(delete) => {
                self.may_touch(who, &delete.keys, true)?;
                if delete.prev_kv { self.may_touch(who, &delete.keys, false) } else { Ok(()) }
            }
            Op::Txn(txn) => self.may_txn(who, txn, attached),
            Op::Compact { .. } | Op::Member(_) => self.root(who),
            Op::LeaseGrant { .. } | Op::AlarmList | Op::Alarm(AlarmOp::List(_)) => identified(who),
            Op::Alarm(_) => self.root(who),
            Op::LeaseRevoke { id } => {
                identified(who).and_then(|()| self.may_take(who, *id, attached))
            }
            Op::Publish { .. }
            | Op::Started { .. }
            | Op::ClusterVersion(_)
            | Op::Raise(_)
            | Op::Audit(_)
            | Op::Takeover(_)
            | Op::LeaseExpire { .. }
            | Op::LeaseCheckpoint(_) => Ok(()),
            Op::Auth(op) => self.may_call(who, op),
        }
    }

    fn may_put(&self, who: &Identity, put: &Put, attached: Attached<'_>) -> Decision {
        let key = KeyRange::single(put.key.clone());
        self.may_touch(who, &key, true)?;
        if put.lease != LeaseId::NONE {
            self.may_take(who, put.lease, attached)?;
        }
        if put.prev_kv { self.may_touch(who, &key, false) } else { Ok(()) }
    }

    fn may_txn(&self, who: &Identity, txn: &Txn, attached: Attached<'_>) -> Decision {
        for compare in &txn.compares {
            self.may_touch(who, &compare.keys, false)?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Range(range) => self.may_touch(who, &range.keys, false)?,
                TxnOp::Put(put) => self.may_put(who, put, attached)?,
                TxnOp::DeleteRange(delete) => {
                    self.may_touch(who, &delete.keys, true)?;
                    if delete.prev_kv {
                        self.may_touch(who, &delete.keys, false)?;
                    }
                }
                TxnOp::Txn(child) => self.may_txn(who, child, attached)?,
            }
        }
        Ok(())
    }

    /// To attach a key to a lease, or to revoke the lease, a user must be allowed to write all keys
    /// of the lease.
    fn may_take(&self, who: &Identity, id: LeaseId, attached: Attached<'_>) -> Decision {
        self.root(who).or_else(|_| self.may_touch_all(who, &attached(id.0), true))
    }

    /// Checks access to each of a lease's keys. The role root passes even with an old auth revision.
    fn may_touch_all(&self, who: &Identity, keys: &[Bytes], write: bool) -> Decision {
        let may = |key: &Bytes| self.may_touch(who, &KeyRange::single(key.clone()), write);
        self.root(who).or_else(|_| keys.iter().try_for_each(may))
    }

    fn may_call(&self, who: &Identity, op: &AuthOp) -> Decision {
        let name = String::from_utf8_lossy(&who.user);
        let own = match op {
            AuthOp::Status | AuthOp::Authenticate { .. } | AuthOp::LogOut { .. } => true,
            AuthOp::UserGet { name: asked } => *asked == name,
            AuthOp::RoleGet { name: role } => {
                self.users.get(&*name).is_some_and(|user| user.roles.contains(role))
            }
            _ => false,
        };
        if own { Ok(()) } else { self.root(who) }
    }

    fn may_touch(&self, who: &Identity, keys: &KeyRange, write: bool) -> Decision {
        if who.auth_revision == 0 {
            return Err(Rejection::UserEmpty);
        }
        if who.auth_revision < self.revision {
            return Err(Rejection::AuthOldRevision);
        }
        self.right(&String::from_utf8_lossy(&who.user), keys, write)
    }

    fn right(&self, user: &str, keys: &KeyRange, write: bool) -> Decision {
        let user = self.users.get(user).ok_or(Rejection::PermissionDenied)?;
        if user.roles.contains("root") {
            return Ok(());
        }
        let wanted = if write { PermissionType::WRITE } else { PermissionType::READ };
        let grants: Vec<&Permission> = user
            .roles
            .iter()
            .filter_map(|role| self.roles.get(role))
            .flatten()
            .filter(|grant| grant.kind == wanted || grant.kind == PermissionType::READ_WRITE)
            .collect();
        let granted = |key: &[u8]| grants.iter().any(|grant| is_within(key, grant));
        let borders = grants.iter().flat_map(|grant| {
            let behind = [&grant.key[..], b"\0"].concat();
            [grant.key.to_vec(), grant.range_end.to_vec(), behind]
        });
        let inside = borders.filter(|border| is_inside(border, keys));
        let start = std::iter::once(keys.start.to_vec());
        // An open range also has keys beyond all permission boundaries, so a very high key is tested.
        let open = (keys.end == RangeEnd::Open).then(|| vec![0xff; 64]);
        let all = match &keys.end {
            RangeEnd::Before(end) if self.searches_as_etcd && *end < keys.start => {
                intervals::finds(&grants, &keys.start, end)
            }
            _ => start.chain(inside).chain(open).all(|key| granted(&key)),
        };
        if all { Ok(()) } else { Err(Rejection::PermissionDenied) }
    }

    fn root(&self, who: &Identity) -> Decision {
        if who.user.is_empty() {
            return Err(Rejection::UserEmpty);
        }
        let name = String::from_utf8_lossy(&who.user);
        let user = self.users.get(&*name).ok_or(Rejection::UserNotFound)?;
        if user.roles.contains("root") { Ok(()) } else { Err(Rejection::PermissionDenied) }
    }

    /// Runs an auth call whose permission has been checked.
    pub(super) fn call(&mut self, op: &AuthOp) -> Result<AuthReply, Rejection> {
        match op {
            AuthOp::Enable if !self.enabled => {
                let root = self.users.get("root").ok_or(Rejection::RootUserNotExist)?;
                if !root.roles.contains("root") {
                    return Err(Rejection::RootRoleNotExist);
                }
                self.enabled = true;
            }
            AuthOp::Disable if self.enabled => {
                self.enabled = false;
                self.revision += 1;
            }
            AuthOp::Enable | AuthOp::Disable => {}
            AuthOp::LogOut { .. } if self.enabled => return Err(Rejection::AuthFailed),
            AuthOp::LogOut { .. } => return Err(Rejection::AuthNotEnabled),
            AuthOp::Status => {
                let (enabled, revision) = (self.enabled, self.revision);
                return Ok(AuthReply::Status(AuthState { enabled, revision }));
            }
            AuthOp::Authenticate { user, token, checked } => {
                if !self.enabled {
                    return Err(Rejection::AuthNotEnabled);
                }
                if self.users.get(user).is_none_or(|user| user.no_password) {
                    return Err(Rejection::AuthFailed);
                }
                if *checked != self.revision {
                    return Err(Rejection::AuthOldRevision);
                }
                let (token, revision) = (token.clone(), self.revision);
                return Ok(AuthReply::Authenticated { token, revision });
            }
            AuthOp::UserGet { name } => {
                let user = self.users.get(name).ok_or(Rejection::UserNotFound)?;
                return Ok(AuthReply::User(user.roles.iter().cloned().collect()));
            }
            AuthOp::UserList => return Ok(AuthReply::Users(self.users.keys().cloned().collect())),
            AuthOp::RoleList => return Ok(AuthReply::Roles(self.roles.keys().cloned().collect())),
            AuthOp::RoleGet { name } => {
                let granted = self.roles.get(name).ok_or(Rejection::RoleNotFound)?;
                let shown = if name == "root" { vec![ALL_KEYS] } else { granted.clone() };
                return Ok(AuthReply::Role(shown));
            }
            _ => {
                if self.change(op)? {
                    self.revision += 1;
                }
            }
        }
        Ok(AuthReply::Done)
    }

    /// Changes users or roles. Returns whether anything changed.
    fn change(&mut self, op: &AuthOp) -> Result<bool, Rejection> {
        match op {
            AuthOp::RoleAdd { name } if name.is_empty() => return Err(Rejection::RoleEmpty),
            AuthOp::RoleAdd { name } => {
                if self.roles.contains_key(name) {
                    return Err(Rejection::RoleAlreadyExists);
                }
                self.roles.insert(name.clone(), Vec::new());
            }
            AuthOp::RoleDelete { name } => {
                if self.protects(name) {
                    return Err(Rejection::InvalidAuthMgmt);
                }
                self.roles.remove(name).ok_or(Rejection::RoleNotFound)?;
                for user in self.users.values_mut() {
                    user.roles.remove(name);
                }
            }
            AuthOp::RoleGrantPermission { role, permission } => {
                let grant = permission.as_ref().ok_or(Rejection::PermissionNotGiven)?;
                // A valid range contains its own first key, which is not empty.
                if grant.key.is_empty() || !is_within(&grant.key, grant) {
                    return Err(Rejection::InvalidAuthMgmt);
                }
                let granted = self.roles.get_mut(role).ok_or(Rejection::RoleNotFound)?;
                granted.retain(|old| (&old.key, &old.range_end) != (&grant.key, &grant.range_end));
                granted.push(grant.clone());
                granted.sort();
            }
            AuthOp::RoleRevokePermission { role, key, range_end } => {
                let granted = self.roles.get_mut(role).ok_or(Rejection::RoleNotFound)?;
                let before = granted.len();
                granted.retain(|old| (&old.key, &old.range_end) != (key, range_end));
                if granted.len() == before {
                    return Err(Rejection::PermissionNotGranted);
                }
            }
            _ => return self.change_user(op),
        }
        Ok(true)
    }

    fn change_user(&mut self, op: &AuthOp) -> Result<bool, Rejection> {
        match op {
            AuthOp::UserAdd { name, .. } if name.is_empty() => return Err(Rejection::UserEmpty),
            AuthOp::UserAdd { name, no_password, .. } => {
                if self.users.contains_key(name) {
                    return Err(Rejection::UserAlreadyExists);
                }
                let (no_password, roles) = (*no_password, BTreeSet::new());
                self.users.insert(name.clone(), User { no_password, roles });
            }
            AuthOp::UserDelete { name } => {
                if self.protects(name) {
                    return Err(Rejection::InvalidAuthMgmt);
                }
                self.users.remove(name).ok_or(Rejection::UserNotFound)?;
            }
            AuthOp::UserChangePassword { name, password } => {
                let user = self.users.get(name).ok_or(Rejection::UserNotFound)?;
                if password.is_none() && !user.no_password {
                    return Err(Rejection::NoPasswordUser);
                }
            }
            AuthOp::UserGrantRole { user, role } => {
                let known = role == "root" || self.roles.contains_key(role);
                let user = self.users.get_mut(user).ok_or(Rejection::UserNotFound)?;
                if !known {
                    return Err(Rejection::RoleNotFound);
                }
                return Ok(user.roles.insert(role.clone()));
            }
            AuthOp::UserRevokeRole { user, role } => {
                if self.protects(user) && role == "root" {
                    return Err(Rejection::InvalidAuthMgmt);
                }
                let user = self.users.get_mut(user).ok_or(Rejection::UserNotFound)?;
                if !user.roles.remove(role) {
                    return Err(Rejection::RoleNotGranted);
                }
            }
            _ => unreachable!("the others change nothing"),
        }
        Ok(true)
    }

    /// While authentication is enabled, the user root and the role root cannot be deleted, and root
    /// cannot lose its role.
    fn protects(&self, name: &str) -> bool {
        self.enabled && name == "root"
    }
}

/// The permission that etcd shows for the role root, whatever was granted to that role.
const ALL_KEYS: Permission = Permission {
    key: Bytes::new(),
    range_end: Bytes::from_static(b"\0"),
    kind: PermissionType::READ_WRITE,
};

fn identified(who: &Identity) -> Decision {
    if *who == Identity::default() { Err(Rejection::UserEmpty) } else { Ok(()) }
}

fn is_within(key: &[u8], grant: &Permission) -> bool {
    match &grant.range_end[..] {
        b"" => key == grant.key,
        b"\0" => key >= &grant.key[..],
        end => key >= &grant.key[..] && key < end,
    }
}

fn is_inside(key: &[u8], keys: &KeyRange) -> bool {
    key > &keys.start[..]
        && match &keys.end {
            RangeEnd::Single => false,
            RangeEnd::Before(end) => key < &end[..],
            RangeEnd::Open => true,
        }
}

/// The rules for users while the cluster still follows etcd's log.
impl Users {
    pub fn all_users(&self) -> impl Iterator<Item = (&String, &BTreeSet<String>)> {
        self.users.iter().map(|(name, user)| (name, &user.roles))
    }

    pub fn all_roles(&self) -> &BTreeMap<String, Vec<Permission>> {
        &self.roles
    }

    /// Runs a call as etcd does: a grant can replace only the role's first permission with its key.
    pub(super) fn call_as_etcd(&mut self, op: &AuthOp) -> Result<AuthReply, Rejection> {
        let AuthOp::RoleGrantPermission { role, permission: Some(new) } = op else {
            return self.call(op);
        };
        let mut granted = self.roles.get(role).cloned().unwrap_or_default();
        let reply = self.call(op)?;
        match granted.iter_mut().find(|old| old.key == new.key) {
            Some(old) if old.range_end == new.range_end => old.kind = new.kind,
            _ => granted.push(new.clone()),
        }
        granted.sort_by(|a, b| a.key.cmp(&b.key));
        self.roles.insert(role.clone(), granted);
        Ok(reply)
    }

    /// Merges each role's permissions that have the same range.
    pub(super) fn merge_permissions(&mut self) {
        for granted in self.roles.values_mut() {
            let mut kinds = BTreeMap::new();
            for Permission { key, range_end, kind } in granted.drain(..) {
                let known = kinds.entry((key, range_end)).or_insert(kind);
                *known = if *known == kind { kind } else { PermissionType::READ_WRITE };
            }
            granted.extend(kinds.into_iter().map(|((key, range_end), kind)| Permission {
                key,
                range_end,
                kind,
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_allowed_only_if_the_permissions_cover_it_without_a_gap() {
        let mut users = Users::default();
        let name = |name: &str| name.to_owned();
        let grant = |key: &'static str, end: &'static str| AuthOp::RoleGrantPermission {
            role: name("r"),
            permission: Some(Permission {
                key: key.into(),
                range_end: end.into(),
                kind: PermissionType::READ,
            }),
        };
        let password = Default::default();
        for op in [
            AuthOp::UserAdd { name: name("root"), password, no_password: true },
            AuthOp::UserGrantRole { user: name("root"), role: name("root") },
            AuthOp::UserAdd { name: name("bob"), password: Default::default(), no_password: true },
            AuthOp::RoleAdd { name: name("r") },
            AuthOp::UserGrantRole { user: name("bob"), role: name("r") },
            grant("a", "c"),
            grant("c", ""),
            grant("d", "\0"),
            AuthOp::Enable,
        ] {
            assert_eq!(users.call(&op), Ok(AuthReply::Done), "{op:?}");
        }
        for (start, end, allowed) in [
            ("a", "c\0", true),
            ("a", "c\0\0", false),
            ("c", "", true),
            ("c0", "", false),
            ("d", "\0", true),
            ("c", "\0", false),
            ("b", "a", true),
            ("zz", "zzz", true),
        ] {
            let keys = KeyRange::from_wire(start.into(), end.into());
            assert_eq!(users.may_read("bob", &keys), allowed, "[{start:?}, {end:?})");
            assert!(users.may_read("root", &keys) && !users.may_read("eve", &keys));
        }
    }
}
