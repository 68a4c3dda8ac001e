//! The answers that commands show, and etcdctl's output formats for them (`--write-out`).
//!
//! Each format has a file of its own. Laws: 1. only the kind of an answer decides which formats it
//! supports, so a command checks the format before it makes any call; 2. the output is etcdctl's,
//! byte for byte.
//!
//! Worked example: the answer of `put a 1` is `OK` in the format simple, one object in json, a line
//! for each field of the header in fields, about 29 bytes in protobuf, and an error in table.

pub(crate) mod fields;
pub mod json;
pub(super) mod kubernetes;
pub(crate) mod protobuf;
pub mod simple;
pub(crate) mod table;

use holdfast_client::exit::Exit;
use holdfast_net::proto::etcdserverpb as pb;
use pb::downgrade_request::DowngradeAction;

use super::commands::cluster::{Health, Status};
use super::commands::maintenance::Hash;
use super::flags::Flags;
use super::say;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    #[default]
    Simple,
    /// One JSON value on each line.
    Json,
    /// A line for each field, with its name.
    Fields,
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

    pub(crate) fn named(name: &str) -> Option<Format> {
        Format::ALL.into_iter().find(|(known, _)| *known == name).map(|(_, format)| format)
    }

    fn name(self) -> &'static str {
        let found = Format::ALL.iter().find(|(_, format)| *format == self);
        found.map_or("", |(name, _)| name)
    }
}

#[derive(Clone, Debug)]
pub enum Answer {
    /// The answer to `get`, or the key that a lock or an election holds.
    Get(pb::RangeResponse),
    Put(pb::PutResponse),
    Del(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    Watch(pb::WatchResponse),
    Grant(pb::LeaseGrantResponse),
    /// The id of the lease, and the answer to `lease revoke`.
    Revoke(i64, pb::LeaseRevokeResponse),
    KeepAlive(pb::LeaseKeepAliveResponse),
    /// The answer to `lease timetolive`, and whether its keys were asked for.
    TimeToLive(pb::LeaseTimeToLiveResponse, bool),
    Leases(pb::LeaseLeasesResponse),
    /// The answer to `member add`, and the member as the command line gave it.
    MemberAdd(pb::MemberAddResponse, NewMember),
    /// The change that `member remove`, `update` or `promote` has made, and the members after it.
    MemberChange(Change, pb::MemberListResponse),
    Members(pb::MemberListResponse),
    Health(Vec<Health>),
    Status(Vec<Status>),
    Hashes(Vec<Hash>),
    /// The ids of the old and the new leader, and the answer to `move-leader`.
    MoveLeader(u64, u64, pb::MoveLeaderResponse),
    /// Which of `downgrade validate`, `enable` and `cancel` was run, and its answer.
    Downgrade(DowngradeAction, pb::DowngradeResponse),
    Alarms(pb::AlarmResponse),
    /// The line to print after a change of users or roles, and the header of the answer. Such an
    /// answer has no other field.
    Done(Vec<u8>, Option<pb::ResponseHeader>),
    /// The name of the role, and the answer to `role get`.
    Role(String, pb::AuthRoleGetResponse),
    Roles(pb::AuthRoleListResponse),
    /// The name of the user, and the answer to `user get`.
    User(String, pb::AuthUserGetResponse),
    Users(pb::AuthUserListResponse),
    AuthStatus(pb::AuthStatusResponse),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewMember {
    pub name: Vec<u8>,
    /// Its peer URLs, separated by commas.
    pub urls: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Change {
    pub id: u64,
    /// The words between the member and the cluster in the output, such as `removed from`.
    pub what: &'static str,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Printer {
    pub format: Format,
    /// Whether to print bytes as `\x61` instead of raw, and ids in hexadecimal in the formats in
    /// which etcdctl does so.
    pub hex: bool,
    /// Whether to print pairs without their keys, in the format simple.
    pub value_only: bool,
}

impl Printer {
    pub fn of(flags: &Flags) -> Result<Printer, Exit> {
        let unknown = || Exit::new(Exit::BAD_FEATURE, "unsupported output format");
        let format = Format::named(flags.text("write-out")).ok_or_else(unknown)?;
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
