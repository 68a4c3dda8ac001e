//! The answers that commands show, and etcdctl's output formats for them (`--write-out`).
//!
//! Each format has a file of its own. Laws: 1. whether an answer has a format does not depend on
//! its content, so a command checks this before it makes any call; 2. the output is etcdctl's, byte
//! for byte.
//!
//! Worked example: the answer of `put a 1` is `OK` in the format simple, one object in json, a line
//! for each field of the header in fields, about 29 bytes in protobuf, and an error in table.

pub mod fields;
pub mod json;
pub mod protobuf;
pub mod simple;
pub mod table;

use holdfast_client::exit::Exit;
use holdfast_net::proto::etcdserverpb as pb;
use pb::downgrade_request::DowngradeAction;

use super::commands::cluster::{Health, Status};
use super::commands::maintenance::Hash;
use super::flags::Flags;
use super::say;

/// An output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Lines.
    #[default]
    Simple,
    /// One JSON value on each line.
    Json,
    /// A line for each field, with its name.
    Fields,
    /// A table with borders.
    Table,
    /// The server's encoded message.
    Protobuf,
}

impl Format {
    const ALL: [(&'static str, Format); 5] = [
        ("fields", Format::Fields),
        ("json", Format::Json),
        ("protobuf", Format::Protobuf),
        ("simple", Format::Simple),
        ("table", Format::Table),
    ];

    fn name(self) -> &'static str {
        let found = Format::ALL.iter().find(|(_, format)| *format == self);
        found.map_or("", |(name, _)| name)
    }
}

/// An answer that a command shows.
#[derive(Clone, Debug)]
pub enum Answer {
    /// Of `get`, and the key that a lock or an election holds.
    Get(pb::RangeResponse),
    /// Of `put`.
    Put(pb::PutResponse),
    /// Of `del`.
    Del(pb::DeleteRangeResponse),
    /// Of `txn`.
    Txn(pb::TxnResponse),
    /// One message of a watch.
    Watch(pb::WatchResponse),
    /// Of `lease grant`.
    Grant(pb::LeaseGrantResponse),
    /// Of `lease revoke`, with the lease.
    Revoke(i64, pb::LeaseRevokeResponse),
    /// One renewal of a lease.
    KeepAlive(pb::LeaseKeepAliveResponse),
    /// Of `lease timetolive`, and whether its keys were asked for.
    TimeToLive(pb::LeaseTimeToLiveResponse, bool),
    /// Of `lease list`.
    Leases(pb::LeaseLeasesResponse),
    /// Of `member add`.
    MemberAdd(pb::MemberAddResponse, NewMember),
    /// Of `member remove`, `update` and `promote`, whose messages are alike.
    MemberChange(Change, pb::MemberListResponse),
    /// Of `member list`.
    Members(pb::MemberListResponse),
    /// Of `endpoint health`.
    Health(Vec<Health>),
    /// Of `endpoint status`.
    Status(Vec<Status>),
    /// Of `endpoint hashkv`.
    Hashes(Vec<Hash>),
    /// Of `move-leader`, with the ids of the old and the new leader.
    MoveLeader(u64, u64, pb::MoveLeaderResponse),
    /// Of `downgrade`, with the requested action.
    Downgrade(DowngradeAction, pb::DowngradeResponse),
    /// Of `alarm list` and `alarm disarm`.
    Alarms(pb::AlarmResponse),
    /// Of a change of users or roles: the line to print, and the header, which is the whole
    /// message.
    Done(Vec<u8>, Option<pb::ResponseHeader>),
    /// Of `role get`, with the role's name.
    Role(String, pb::AuthRoleGetResponse),
    /// Of `role list`.
    Roles(pb::AuthRoleListResponse),
    /// Of `user get`, with the user's name.
    User(String, pb::AuthUserGetResponse),
    /// Of `user list`.
    Users(pb::AuthUserListResponse),
    /// Of `auth status`.
    AuthStatus(pb::AuthStatusResponse),
}

/// The flags and operands for a new member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewMember {
    /// Its name.
    pub name: Vec<u8>,
    /// Its peer URLs, separated by commas.
    pub urls: String,
}

/// A change of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// The id of the member.
    pub id: u64,
    /// The words between the member and the cluster in the output, such as `removed from`.
    pub what: &'static str,
}

/// The output format and its options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Printer {
    /// The format.
    pub format: Format,
    /// Whether to print bytes as `\x61` instead of raw, and ids in hexadecimal in the formats in
    /// which etcdctl does so.
    pub hex: bool,
    /// Whether to print pairs without their keys, in the format simple.
    pub value_only: bool,
}

impl Printer {
    /// Reads the flags.
    ///
    /// # Errors
    /// There is no such format.
    pub fn of(flags: &Flags) -> Result<Printer, Exit> {
        let name = flags.text("write-out");
        let format = Format::ALL.iter().find(|(known, _)| *known == name);
        let unknown = || Exit::new(Exit::BAD_FEATURE, "unsupported output format");
        let (_, format) = *format.ok_or_else(unknown)?;
        Ok(Printer { format, hex: flags.switch("hex"), value_only: false })
    }

    /// An answer in the chosen format.
    ///
    /// # Errors
    /// Answers of this kind do not have this format.
    pub fn text(self, answer: &Answer) -> Result<Vec<u8>, Exit> {
        let text = match self.format {
            Format::Simple => Some(simple::text(answer, self)),
            Format::Json => Some(format!("{}\n", json::value(answer, self.hex)).into_bytes()),
            Format::Fields => fields::text(answer, self.hex),
            Format::Table => table::text(answer).map(String::into_bytes),
            Format::Protobuf => protobuf::bytes(answer),
        };
        text.ok_or_else(|| {
            let text = format!("{} not supported as output format", self.format.name());
            Exit::new(Exit::BAD_FEATURE, text)
        })
    }

    /// Prints an answer.
    ///
    /// # Errors
    /// Answers of this kind do not have this format, or the output is closed.
    pub fn show(self, answer: &Answer) -> Result<(), Exit> {
        say(&self.text(answer)?)
    }
}
