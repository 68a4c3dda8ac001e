//! The table of members, and the state with which a cluster begins.
//!
//! ```text
//! Table::Members  member id (8 bytes big-endian)  → member
//! Table::Meta     "genesis"                    → (member id (8 bytes big-endian) bytes(member)) *
//! member := version:01 learner:(00|01) name:bytes peer_urls:list client_urls:list
//! list   := count:varint bytes * count     bytes := length:varint byte * length
//! ```
//!
//! The members that the cluster began with stay recorded. A new member begins with the same state,
//! and gets the log from there on, or a later snapshot.
//!
//! Leaves out changes of the set of members (`machine/member.rs`).
//!
//! Law: a member has no name and no client URLs until it has published itself.
//!
//! Worked example: an unstarted voter with one peer URL "http://a:1" is
//! `01 00 | 00 | 01 0a "http://a:1" | 00`.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::api::response::Member;
use crate::id::MemberId;
use crate::machine::draft::Draft;
use crate::store::{Batch, Change, Mark, Table, View};
use crate::support::varint::{put_bytes, put_varint, take_bytes, take_varint};

/// The state with which every member begins. It contains only the initial members.
pub fn genesis(members: &[Member]) -> Batch {
    let mut batch = Batch::new(Mark::EMPTY);
    batch.push(super::ledger::genesis());
    for member in members {
        let (key, value) = (key_of(member.id), encode(member));
        batch.push(Change::Set { table: Table::Members, key, value });
    }
    let (key, value) = (Bytes::from_static(GENESIS), encode_all(members));
    batch.push(Change::Set { table: Table::Meta, key, value });
    batch
}

/// The members that the cluster began with; `None` if they were not recorded.
pub fn initial_members(view: &dyn View) -> Option<Vec<Member>> {
    let row = view.table(Table::Meta, GENESIS)?;
    let mut rest = &row[..];
    let mut found = Vec::new();
    while !rest.is_empty() {
        let (key, more) = rest.split_at_checked(8)?;
        rest = more;
        let value = take_bytes(&mut rest)?;
        found.push(decode(key, value)?);
    }
    Some(found)
}

pub(super) fn encode_all(members: &[Member]) -> Bytes {
    let mut out = Vec::new();
    for member in members {
        out.extend_from_slice(&key_of(member.id));
        put_bytes(&mut out, &encode(member));
    }
    out.into()
}

/// All members, by ascending id.
pub fn members(view: &dyn View) -> Vec<Member> {
    let mut found = Vec::new();
    view.table_scan(Table::Members, b"", &mut |key, value| {
        found.extend(decode(key, value));
        ControlFlow::Continue(())
    });
    found
}

/// Stores the name and client URLs of a started member, unless it was removed meanwhile.
pub(super) fn publish(draft: &mut Draft<'_>, id: MemberId, name: &str, client_urls: &[String]) {
    let key = key_of(id);
    let row = draft.view().table(Table::Members, &key);
    let Some(known) = row.and_then(|value| decode(&key, &value)) else { return };
    let member = Member { name: name.to_owned(), client_urls: client_urls.to_vec(), ..known };
    draft.set(Table::Members, key, encode(&member));
}

const VERSION: u8 = 1;

pub(super) const GENESIS: &[u8] = b"genesis";

pub(super) fn key_of(id: MemberId) -> Bytes {
    Bytes::copy_from_slice(&id.0.to_be_bytes())
}

pub(super) fn encode(member: &Member) -> Bytes {
    let mut out = vec![VERSION, u8::from(member.is_learner)];
    put_bytes(&mut out, member.name.as_bytes());
    for urls in [&member.peer_urls, &member.client_urls] {
        put_varint(&mut out, urls.len() as u64);
        urls.iter().for_each(|url| put_bytes(&mut out, url.as_bytes()));
    }
    out.into()
}

fn decode(key: &[u8], value: &[u8]) -> Option<Member> {
    let id = MemberId(u64::from_be_bytes(key.try_into().ok()?));
    let [VERSION, learner, rest @ ..] = value else { return None };
    let mut rest = rest;
    Some(Member {
        id,
        name: take_text(&mut rest)?,
        peer_urls: take_list(&mut rest)?,
        client_urls: take_list(&mut rest)?,
        is_learner: *learner != 0,
    })
}

fn take_list(data: &mut &[u8]) -> Option<Vec<String>> {
    let count = take_varint(data)?;
    // Each item takes at least one byte, so a wrong count stops at the end of the data.
    (0..count).map(|_| take_text(data)).collect()
}

fn take_text(data: &mut &[u8]) -> Option<String> {
    Some(str::from_utf8(take_bytes(data)?).ok()?.to_owned())
}
