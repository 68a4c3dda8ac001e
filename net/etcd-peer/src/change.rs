//! Translates membership changes between etcd and Holdfast. As in `entry.rs`, a round trip keeps
//! the bytes.
//!
//! In etcd, the change type 2 is an update and 3 is a new learner. In the crate `raft`, 2 is a new
//! learner and 3 a new voter.
//!
//! Worked example: `Promote n7` becomes kind 0 with `{"holdfast":"…","id":7,"isPromote":true}`. etcd
//! ignores the first key, which has Holdfast's entry in base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::{Identity, Op};
use holdfast_core::entry::codec;
use holdfast_core::entry::command::Command;
use holdfast_core::id::MemberId;
use holdfast_core::store::Cause;
use holdfast_core::takeover::Release;
use holdfast_etcdfile::MemberChange as Logged;
use prost::Message;
use serde_json::{Value, json};

use crate::invalid;
use crate::raftpb::{ConfChange, FOREIGN_ID};

const ADD_VOTER: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

/// The size limit of a membership change. Parsed JSON needs many times the memory of its text.
const CHANGE_BYTES_MAX: usize = 4 << 20;

pub(crate) fn from_etcd(data: &Bytes, release: Release, learners_max: u64) -> Result<Bytes, Cause> {
    if data.len() > CHANGE_BYTES_MAX {
        return Err(invalid(format!("a change of members has {} bytes", data.len())));
    }
    let logged = ConfChange::decode(data.clone()).map_err(invalid)?;
    let id = MemberId(logged.member);
    let context: Value = serde_json::from_slice(&logged.context).unwrap_or_default();
    let own = context["holdfast"].as_str().and_then(|text| STANDARD.decode(text).ok());
    if let Some(own) = own
        .map(Bytes::from)
        .filter(|own| codec::original_of(own).is_none() && to_etcd(own).as_ref() == Ok(data))
    {
        return Ok(own);
    }
    let change = match Logged::decode(data).map_err(invalid)? {
        Logged::Add(_) if id.0 == 0 => return Err(invalid("it adds the member 0")),
        Logged::Add(member) => MemberChange::Add {
            id,
            peer_urls: member.peer_urls,
            is_learner: logged.kind == ADD_LEARNER,
            learners_max,
        },
        Logged::Promote(_) => MemberChange::Promote { id },
        Logged::Update(_, peer_urls) => MemberChange::Update { id, peer_urls },
        Logged::Remove(_) => MemberChange::Remove { id },
    };
    let command = Command::of_etcd(release, logged.id, Identity::SYSTEM, Op::Member(change));
    Ok(codec::encode_with_original(&command, data).expect("it is no transaction"))
}

pub(crate) fn to_etcd(data: &Bytes) -> Result<Bytes, Cause> {
    let Command { id, etcd, op, .. } = codec::decode_change(data).map_err(invalid)?;
    let Op::Member(change) = op else { return Err(invalid("it changes no member")) };
    let member = change.id().0;
    let (kind, mut context) = kind_and_context(change)?;
    context["id"] = member.into();
    context["holdfast"] = STANDARD.encode(data).into();
    // A leader re-encodes a forwarded change. It keeps the id, because the forwarding etcd waits
    // for an entry with that id.
    let id = etcd.map_or(FOREIGN_ID, |_| id.sequence);
    Ok(ConfChange { id, kind, member, context: context.to_string().into() }.encode_to_vec().into())
}

fn kind_and_context(change: MemberChange) -> Result<(i32, Value), Cause> {
    Ok(match change {
        MemberChange::Add { peer_urls, is_learner, .. } => {
            let kind = if is_learner { ADD_LEARNER } else { ADD_VOTER };
            (kind, json!({ "peerURLs": peer_urls, "isLearner": is_learner }))
        }
        MemberChange::Promote { .. } => (ADD_VOTER, json!({ "isPromote": true })),
        MemberChange::Update { peer_urls, .. } => (UPDATE, json!({ "peerURLs": peer_urls })),
        MemberChange::Remove { .. } => (REMOVE, json!({})),
        MemberChange::ForceNew { .. } => return Err(invalid("it forces a new cluster")),
        MemberChange::BeginHistory(marker) => kind_and_context(marker.stored_change())?,
    })
}
