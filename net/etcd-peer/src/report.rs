//! What a member of Holdfast tells `ctl takeover`. It travels in the call Status, which learners serve.
//!
//! etcd ignores the request for a report, so an answer without a report is from etcd. A report can
//! name keys and permissions, so a caller without the role root gets [`Withheld`] instead.
//!
//! Worked example: the request `80 7d 01` gets the usual status, followed by a [`Report`] in field 2000.

use prost::Message;

/// The target version of a Downgrade call that asks for the switch to Holdfast's own log. etcd
/// refuses it as a wrong version.
pub const SWITCH_TARGET: &str = "holdfast";

#[derive(Clone, PartialEq, Message)]
pub struct Question {
    #[prost(bool, tag = "2000")]
    pub wants_report: bool,
}

/// The fields that a Holdfast member appends to its Status response.
#[derive(Clone, PartialEq, Message)]
pub struct Addition {
    #[prost(message, optional, tag = "2000")]
    pub report: Option<Report>,
}

/// A Status request that asks for Holdfast's own version. The usual field has the version of etcd's API.
#[derive(Clone, PartialEq, Message)]
pub struct VersionQuestion {
    #[prost(bool, tag = "2003")]
    pub wants_version: bool,
}

/// The field that answers a [`VersionQuestion`]. It is empty in an answer of etcd.
#[derive(Clone, PartialEq, Message)]
pub struct OwnVersion {
    #[prost(string, tag = "2003")]
    pub version: String,
}

/// Replaces the report in the Status response if the caller may not see it.
#[derive(Clone, PartialEq, Message)]
pub struct Withheld {
    #[prost(bool, tag = "2002")]
    pub needs_root: bool,
}

/// A member's state, and the results of comparing its data with etcd's since it started.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Report {
    #[prost(bool, tag = "1")]
    pub is_mixed: bool,
    #[prost(bool, tag = "2")]
    pub is_downgrading: bool,
    /// The number of comparisons, by hash or by ranges, that found all keys equal to an etcd's.
    #[prost(uint64, tag = "3")]
    pub equal_hashes: u64,
    /// The revision of the last comparison that found all keys equal.
    #[prost(int64, tag = "4")]
    pub equal_revision: i64,
    /// The number of comparisons that found equal members, leases, users and roles.
    #[prost(uint64, tag = "5")]
    pub equal_tables: u64,
    /// The first difference, with its revision. Empty if there was none.
    #[prost(string, tag = "6")]
    pub difference: String,
    /// Why the last comparison was not complete. Empty if it was.
    #[prost(string, tag = "7")]
    pub obstacle: String,
    /// Whether the last few comparisons were all incomplete.
    #[prost(bool, tag = "8")]
    pub is_outdated: bool,
    /// Why the member serves no clients. Empty if it does.
    #[prost(string, tag = "9")]
    pub withdrawal: String,
}
