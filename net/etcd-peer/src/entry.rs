//! Translates the entries of etcd's log into entries of Holdfast, and back.
//!
//! Laws:
//!  1. An entry of etcd returns to etcd with the same bytes, so a Holdfast leader cannot make two etcds
//!     differ. The translated entry keeps the original bytes, unless encoding its command reproduces them.
//!  2. An entry of Holdfast returns from etcd with the same bytes. A field that etcd ignores
//!     carries the request id for a change of keys, and the whole entry for any other command.
//!  3. etcd gets only requests that it knows, because an unknown one crashes it at every start. A
//!     command that changes nothing in etcd is sent as an AuthStatus request.
//!  4. An entry that cannot be translated is stored all the same, as [`TakeoverOp::Unreadable`]. The etcds
//!     may need this member's acknowledgement.
//!
//! Worked example: `22 06 0a 01 62 12 01 32 a2 06 02 08 07` is etcd's request 7, a put of "b". It becomes
//! the command `put b=2` with that etcd's release and the sequence number 7.

use bytes::Bytes;
use holdfast_core::api::auth::{AuthOp, ROOT, Secret};
use holdfast_core::api::request::{Identity, Op, TakeoverOp};
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::{Incarnation, MemberId, Position, RequestId};
use holdfast_core::limits::Limits;
use holdfast_core::store::Cause;
use holdfast_core::takeover::Release;
use holdfast_net::wire::decode_logged;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, message, skip_field};

use crate::request::{self, DowngradeInfo, Login, VersionText};
use crate::{change, invalid, raftpb};

/// The size limit of a translated entry. It equals that of Holdfast's own requests.
const ENTRY_BYTES_MAX: usize = 32 << 20;

/// The flags that decide how etcd applies an entry. All members must have the same ones.
#[derive(Clone, Copy, Debug)]
pub struct Flags {
    pub lease_ttl_min: i64,
    pub learners_max: u64,
}

impl Flags {
    pub fn of(limits: &Limits) -> Flags {
        Flags { lease_ttl_min: limits.lease_ttl_min(), learners_max: limits.learners_max }
    }
}

/// The fields of an `InternalRaftRequest` that [`decode_logged`] leaves out.
#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(message, optional, tag = "1012")]
    login: Option<Login>,
    #[prost(message, optional, tag = "1300")]
    version: Option<VersionText>,
    #[prost(message, optional, tag = "1302")]
    downgrade: Option<DowngradeInfo>,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(bytes = "bytes", tag = "2")]
    user: Bytes,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
    /// Member, incarnation and sequence number of a request of Holdfast.
    #[prost(fixed64, repeated, tag = "2000")]
    own_id: Vec<u64>,
    #[prost(bytes = "bytes", tag = "2001")]
    own_entry: Bytes,
}

/// Translates a log entry from an etcd that runs `release`.
pub fn from_etcd(entry: &raftpb::Entry, release: Release, flags: Flags) -> Result<Entry, Cause> {
    let (kind, translated) = match entry.kind {
        raftpb::NORMAL if entry.data.is_empty() => (EntryKind::Normal, Ok(Bytes::new())),
        raftpb::NORMAL => (EntryKind::Normal, translate(&entry.data, release, flags)),
        raftpb::CONF_CHANGE => {
            (EntryKind::ConfChange, change::from_etcd(&entry.data, release, flags.learners_max))
        }
        other => return Err(invalid(format!("it has the unknown kind {other}"))),
    };
    let data = translated.ok().filter(|data| data.len() <= ENTRY_BYTES_MAX).unwrap_or_else(|| {
        let command =
            Command::of_etcd(release, 0, Identity::SYSTEM, Op::Takeover(TakeoverOp::Unreadable));
        codec::encode_with_original(&command, &entry.data).expect("it is no transaction")
    });
    if data.len() > ENTRY_BYTES_MAX {
        return Err(invalid(format!(
            "it needs {} bytes, and the limit is {ENTRY_BYTES_MAX}",
            data.len()
        )));
    }
    Ok(Entry { at: Position::new(entry.index, entry.term), kind, data })
}

/// Translates an entry for an etcd.
pub fn to_etcd(entry: &Entry) -> Result<raftpb::Entry, Cause> {
    let is_normal = entry.kind == EntryKind::Normal;
    let data = match codec::original_of(&entry.data) {
        Some(original) => original,
        None if !is_normal => change::to_etcd(&entry.data)?,
        None => match &codec::decode_entry(&entry.data).map_err(invalid)?[..] {
            [] => Bytes::new(),
            [command] => encode(command, &entry.data),
            _ => return Err(invalid("it has several commands")),
        },
    };
    let kind = if is_normal { raftpb::NORMAL } else { raftpb::CONF_CHANGE };
    Ok(raftpb::Entry { kind, term: entry.at.term.0, index: entry.at.index.0, data })
}

fn translate(data: &Bytes, release: Release, flags: Flags) -> Result<Bytes, Cause> {
    let mut envelope = Envelope::decode(data.clone()).map_err(invalid)?;
    let header = envelope.header.take().unwrap_or_default();
    let command = if header.own_entry.is_empty() {
        let (identity, op) = operation(data, envelope, &header, flags)?;
        let identity = if identity == root() { Identity::SYSTEM } else { identity };
        codec::with_decoded_sender(match header.own_id[..] {
            [member, run, sequence] => {
                let (member, incarnation) = (MemberId(member), Incarnation(run));
                Command::new(RequestId { member, incarnation, sequence }, identity, op)
            }
            _ => Command::of_etcd(release, header.id, identity, op),
        })
    } else {
        let commands = codec::decode_entry(&header.own_entry).map_err(invalid)?;
        let [command] = commands.try_into().map_err(|_| invalid("it has several commands"))?;
        command
    };
    if codec::encoded_len(&command) != usize::MAX && !command.op.is_unreadable() {
        let plain = codec::encode_entry(std::slice::from_ref(&command));
        if encode(&command, &plain) == *data {
            return Ok(plain);
        }
    }
    codec::encode_with_original(&command, data).ok_or_else(|| invalid("it is nested too deeply"))
}

/// Decodes a request from etcd's log into its user and its operation.
fn operation(
    data: &Bytes,
    envelope: Envelope,
    header: &Header,
    flags: Flags,
) -> Result<(Identity, Op), Cause> {
    let version = |text: &str| {
        Release::parse(text)
            .map(Release::version)
            .ok_or_else(|| invalid("it has an invalid version"))
    };
    let op = match envelope {
        Envelope { login: Some(Login { user, token }), .. } => {
            let user = String::from_utf8_lossy(&user).into_owned();
            Op::Auth(AuthOp::of_login(user, Secret(token), 0))
        }
        Envelope { version: Some(set), .. } => Op::ClusterVersion(version(&set.text)?),
        Envelope { downgrade: Some(set), .. } => {
            let target = set.is_enabled.then(|| version(&set.target)).transpose()?;
            Op::Takeover(TakeoverOp::Downgrade { target })
        }
        // No hashing is needed: since 3.5, a plain password is logged only for a `no_password`
        // user, and is not used.
        _ => match decode_logged(data, &mut |_| Secret::default()) {
            Ok(Some((identity, Op::LeaseGrant { id, ttl }))) => {
                return Ok((identity, Op::LeaseGrant { id, ttl: ttl.max(flags.lease_ttl_min) }));
            }
            Ok(Some(request)) => return Ok(request),
            Ok(None) => Op::Takeover(TakeoverOp::Nothing),
            // etcd 3.6 logs names that are not UTF-8, even for a client without permission.
            Err(why) => match kind_about_users(data).ok_or_else(|| invalid(why))? {
                USER_ADD | ROLE_ADD => {
                    let who =
                        Identity { user: header.user.clone(), auth_revision: header.auth_revision };
                    return Ok((who, Op::Takeover(TakeoverOp::UnreadableName)));
                }
                // All existing users and roles have UTF-8 names. So etcd finds none, and changes nothing.
                _ => Op::Takeover(TakeoverOp::Nothing),
            },
        },
    };
    Ok((Identity::default(), op))
}

const USER_ADD: u32 = 1100;
const ROLE_ADD: u32 = 1200;

/// The kind of a logged request, if the request is about users or roles.
fn kind_about_users(mut data: &[u8]) -> Option<u32> {
    let mut numbers = std::iter::from_fn(|| {
        let (number, wire_type) = decode_key(&mut data).ok()?;
        skip_field(wire_type, number, &mut data, DecodeContext::default()).ok().map(|()| number)
    });
    numbers.find(|number| matches!(number, 1100..=1107 | 1200..=1204))
}

/// Encodes `command`, the only one in `entry`, as an `InternalRaftRequest` for etcd.
fn encode(command: &Command, entry: &Bytes) -> Bytes {
    let Command { id, etcd, identity, op } = command;
    let Identity { user, auth_revision } =
        if identity.is_system() { root() } else { identity.clone() };
    let mut header = Header { id: raftpb::FOREIGN_ID, user, auth_revision, ..Header::default() };
    match op {
        _ if etcd.is_some() => header.id = id.sequence,
        Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_) => {
            header.own_id = vec![id.member.0, id.incarnation.0, id.sequence]
        }
        _ => header.own_entry = entry.clone(),
    }
    let mut out = Vec::with_capacity(entry.len() + header.encoded_len() + 16);
    request::encode(op, &mut out);
    message::encode(100, &header, &mut out);
    out.into()
}

/// The identity under which etcd applies the cluster's own commands. The user root always exists
/// while authentication is on, and the highest auth revision is never too old.
fn root() -> Identity {
    Identity { user: Bytes::from_static(ROOT.as_bytes()), auth_revision: u64::MAX }
}
