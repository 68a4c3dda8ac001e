//! The protobuf messages in etcd's database. Field numbers are those of etcd's public `.proto`
//! files.
//!
//! prost writes fields in the order of their numbers and leaves out zeros, as Go does. So a message
//! that is read and written again has the same bytes.

/// A value of a key, as of one revision. A record of a deletion has only the key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    /// How often the key was written since its creation, this time included.
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(bytes = "vec", tag = "5")]
    pub value: Vec<u8>,
    /// The lease that the key is attached to, or 0.
    #[prost(int64, tag = "6")]
    pub lease: i64,
}

/// A lease. Keys that are attached to it contain its id.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Lease {
    /// Chosen by the client or the server.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// Seconds that were granted.
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    /// Seconds that were left at the last checkpoint, or 0 if there was none.
    #[prost(int64, tag = "3")]
    pub remaining_ttl: i64,
    /// The remaining seconds as last recorded by a Holdfast leader, or 0. etcd ignores this field.
    /// `remaining_ttl` cannot be used instead: etcd with default flags never resets it, so each
    /// renewal would grant only that time.
    #[prost(int64, tag = "2000")]
    pub noted_ttl: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Alarm {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(enumeration = "AlarmKind", tag = "2")]
    pub kind: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum AlarmKind {
    None = 0,
    NoSpace = 1,
    /// The member's data differ from those of others.
    Corrupt = 2,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct User {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    /// A bcrypt hash. Empty if the user has no password.
    #[prost(bytes = "vec", tag = "2")]
    pub password: Vec<u8>,
    #[prost(string, repeated, tag = "3")]
    pub roles: Vec<String>,
    /// Missing for users that an old etcd has added.
    #[prost(message, optional, tag = "4")]
    pub options: Option<UserOptions>,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct UserOptions {
    /// The user can only log in with a certificate.
    #[prost(bool, tag = "1")]
    pub no_password: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Role {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<Permission>,
}

/// What a role allows for a range of keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Permission {
    #[prost(enumeration = "PermissionKind", tag = "1")]
    pub kind: i32,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The exclusive end of the range. Empty if only `key` is meant. A zero byte if the range has no end.
    #[prost(bytes = "vec", tag = "3")]
    pub range_end: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum PermissionKind {
    Read = 0,
    Write = 1,
    ReadWrite = 2,
}
