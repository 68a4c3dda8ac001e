//! The types of users, roles and permissions, and of the calls to the Auth service.
//!
//! Leaves out who may do what ([`crate::machine::guard`]) and the tables ([`crate::machine`]). The
//! edge hashes passwords, and decides how long tokens are valid.
//!
//! Laws:
//!  1. An [`AuthOp`] contains no password. The edge replaces it by its hash before the log.
//!  2. `Debug` shows no passwords, hashes or tokens, since its output may get into a log file.
//!
//! Worked example: `UserAdd { name: "bob", password: "x" }` becomes `AuthOp::UserAdd { name: "bob",
//! password: <bcrypt hash>, no_password: false }` at the edge. Applying it creates the user "bob".

use std::fmt;

use bytes::Bytes;

/// The user and the role that may do everything.
pub const ROOT: &str = "root";

/// Something that must not be printed.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Secret(pub Bytes);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Secret {
        Secret(Bytes::copy_from_slice(text.as_bytes()))
    }
}

/// The access that a permission grants, as etcd's enum number. Unknown numbers grant nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PermissionType(pub i32);

impl PermissionType {
    /// Reading. Also the default if a message gives no type.
    pub const READ: PermissionType = PermissionType(0);
    pub const WRITE: PermissionType = PermissionType(1);
    pub const READ_WRITE: PermissionType = PermissionType(2);

    pub fn reads(self) -> bool {
        self == PermissionType::READ || self == PermissionType::READ_WRITE
    }

    pub fn writes(self) -> bool {
        self == PermissionType::WRITE || self == PermissionType::READ_WRITE
    }

    /// The permission type that allows everything that either of the two allows.
    #[must_use]
    pub fn union(self, other: PermissionType) -> PermissionType {
        match (self.reads() || other.reads(), self.writes() || other.writes()) {
            (true, true) => PermissionType::READ_WRITE,
            (true, false) => PermissionType::READ,
            (false, true) => PermissionType::WRITE,
            (false, false) => self,
        }
    }
}

/// A range of keys and what may be done with them, as it was granted.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permission {
    pub key: Bytes,
    /// The end of the range. Empty means only `key`, and `"\0"` means no end.
    pub range_end: Bytes,
    pub kind: PermissionType,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The bcrypt hash; empty if no password can match.
    pub password: Secret,
    pub no_password: bool,
    /// The names of its roles, in byte order, each once.
    pub roles: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// Sorted by key and end, each range once.
    pub permissions: Vec<Permission>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthState {
    pub enabled: bool,
    /// Begins at 1. Each effective change raises it, and so does disabling authentication.
    pub revision: u64,
}

impl Default for AuthState {
    fn default() -> AuthState {
        AuthState { enabled: false, revision: 1 }
    }
}

/// A call to the Auth service, as the log contains it. Like etcd, the log also has calls that only
/// read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthOp {
    Enable,
    Disable,
    Status,
    /// Auth.Authenticate, after the edge has compared the password.
    Authenticate {
        user: String,
        /// The part of the simple token before its dot; empty if the edge issues another kind of token.
        token: Secret,
        /// The auth revision at which the edge has checked the password.
        checked: u64,
    },
    /// Ends a simple token. Only the console sends it: etcd's API has no such call. Its result is
    /// always the refusal of a login without a user.
    LogOut {
        /// The whole token.
        token: Secret,
    },
    UserAdd {
        name: String,
        /// The hash; empty with `no_password`.
        password: Secret,
        no_password: bool,
    },
    UserGet {
        name: String,
    },
    UserList,
    UserDelete {
        name: String,
    },
    UserChangePassword {
        name: String,
        /// The new hash; `None` when the client sent a hash that cannot be decoded.
        password: Option<Secret>,
    },
    UserGrantRole {
        user: String,
        role: String,
    },
    UserRevokeRole {
        user: String,
        role: String,
    },
    RoleAdd {
        name: String,
    },
    RoleGet {
        name: String,
    },
    RoleList,
    RoleDelete {
        name: String,
    },
    RoleGrantPermission {
        role: String,
        /// The permission. `None` if the client has left it out; the call is then refused.
        permission: Option<Permission>,
    },
    RoleRevokePermission {
        role: String,
        /// The start of the range, exactly as it was granted.
        key: Bytes,
        /// The end of the range, exactly as it was granted.
        range_end: Bytes,
    },
}

impl AuthOp {
    /// The operation of a login in the log. A login without a user is a logout, because etcd and
    /// older members can read that: they refuse it, and change nothing.
    pub fn of_login(user: String, token: Secret, checked: u64) -> AuthOp {
        match (&user[..], checked) {
            ("", 0) => AuthOp::LogOut { token },
            _ => AuthOp::Authenticate { user, token, checked },
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthReply {
    Done,
    Status(AuthState),
    /// Auth.Authenticate. An empty `token` means that the edge must still issue one for `revision`.
    Authenticated {
        token: Secret,
        /// The auth revision it was issued at.
        revision: u64,
    },
    /// Auth.UserGet: the user's roles.
    User(Vec<String>),
    Users(Vec<String>),
    Role(Vec<Permission>),
    Roles(Vec<String>),
}

/// A change of the set of simple tokens, which every member keeps in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenChange {
    Assigned {
        user: String,
        /// The whole token.
        token: Secret,
    },
    /// The tokens of a user are void, because it was deleted or has another password.
    Revoked { user: String, is_deleted: bool },
    /// One token is void, because its holder has logged out.
    Ended { token: Secret },
    /// All tokens are void: authentication was switched off.
    Cleared,
}

/// A client's call to the Auth service: like [`AuthOp`], but with passwords.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthQuery {
    Authenticate {
        name: String,
        /// The plaintext password.
        password: Secret,
    },
    /// Auth.UserAdd with a password, which may be empty.
    UserAdd {
        name: String,
        /// The plaintext password.
        password: Secret,
    },
    /// Auth.UserChangePassword with a password that is not empty.
    UserChangePassword {
        name: String,
        /// The plaintext password.
        password: Secret,
    },
    /// A call that can be replicated as it is.
    Op(AuthOp),
}
