//! Handles bytes from a member of etcd. The first byte, modulo 6, says what the rest is:
//!
//! ```text
//! 0, 1   the stream of all messages, or the stream of appends
//! 2      one message, or the page `/members`
//! 3, 4   the data of an entry: a request, or a change of members
//! 5      patches to a snapshot's message and to its database
//! ```
//!
//! The first byte also chooses the size of reads, and its highest bit chooses etcd's release.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::{ClusterId, MemberId, Position};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{Applied, Machine, takeover};
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::store::{Cause, Store};
use holdfast_core::takeover::{Mixed, Release};
use holdfast_etcd_peer::entry::Flags;
use holdfast_etcd_peer::message::{Inbound, to_etcd};
use holdfast_etcd_peer::raftpb::{self, ConfChange, Message};
use holdfast_etcd_peer::stream::{Kind, Reader};
use holdfast_etcd_peer::{entry, members};
use holdfast_etcdfile::{Lease, Member, Plan, RecordKey, State, Writer};
use holdfast_member::takeover::Imported;
use holdfast_storage::disk::{Image, MemoryDisk};
use holdfast_storage::engine::{Engine, EngineIdentity, EngineOptions, Import};
use prost::Message as _;

use crate::patch::patched;

/// Translates what an etcd sends. Accepted entries must be applicable, and must translate back to
/// the same bytes.
pub fn etcd_peer(data: &[u8]) {
    let Some((&first, rest)) = data.split_first() else { return };
    let release = if first < 128 { Release(3, 7, 1) } else { Release(3, 6, 7) };
    let messages = match first % 6 {
        form @ (0 | 1) => {
            let kind = [Kind::Messages, Kind::Appends][usize::from(form)];
            let whole = read(kind, rest, usize::MAX);
            assert_eq!(read(kind, rest, usize::from(first / 6 + 1)), whole, "cuts do not matter");
            whole
        }
        2 => {
            drop(members::parse(rest));
            vec![Message::read(Bytes::copy_from_slice(rest))]
        }
        form @ (3 | 4) => vec![Ok(append(i32::from(form - 3), [Bytes::copy_from_slice(rest)]))],
        _ => return import(rest, release),
    };
    for message in messages.into_iter().flatten() {
        translate(&message, release);
    }
}

/// The messages of a stream, up to its first error.
fn read(kind: Kind, bytes: &[u8], read_bytes: usize) -> Vec<Result<Message, Cause>> {
    let (mut reader, mut found) = (Reader::new(kind, 1, 2), Vec::new());
    for piece in bytes.chunks(read_bytes) {
        reader.push(piece);
        while let Some(next) = reader.pop().transpose() {
            found.push(next);
            if found.last().is_some_and(Result::is_err) {
                return found;
            }
        }
    }
    found
}

fn translate(message: &Message, release: Release) {
    let limits = Limits::default();
    let Ok(ours) = Inbound::new(Flags::of(&limits)).translate(message.clone(), release) else {
        return;
    };
    let back = to_etcd(&ours);
    if !matches!(message.kind, raftpb::APPEND | raftpb::PROPOSE) {
        return;
    }
    assert_eq!(
        back.map(|it| it.entries).as_ref(),
        Ok(&message.entries),
        "entries keep their bytes"
    );
    let mut store = MemoryStore::default();
    store.absorb(&mut takeover::genesis());
    let mut machine = Machine::load(&limits, &store);
    for (entry, index) in ours.entries.iter().zip(1..) {
        if codec::translated_command(&entry.data).is_some_and(|it| it.op.is_unreadable()) {
            return;
        }
        let commands = match entry.kind {
            EntryKind::Normal => codec::decode_entry(&entry.data),
            _ => codec::decode_change(&entry.data).map(|command| vec![command]),
        };
        for command in commands.expect("a translated entry can be decoded") {
            let (at, mut out) = (Position::new(index, 1), Applied::default());
            machine.apply(at, &command, &mut store, &mut out).expect("the store works");
        }
    }
}

fn import(patches: &[u8], release: Release) {
    let members = Some(raftpb::ConfState { voters: vec![1], learners: Vec::new() });
    let metadata = Some(raftpb::Metadata { members, index: 9, term: 2 });
    let snapshot = Some(raftpb::Snapshot { data: Bytes::new(), metadata });
    let message = Message { kind: raftpb::SNAPSHOT, term: 2, snapshot, ..Message::default() };
    let mut files = [message.encode_to_vec(), database()];
    patched(&mut files, patches);
    let [message, file] = files;
    let Ok(message) = Message::read(message.into()) else { return };
    let disk = Arc::new(MemoryDisk::from_image(Image::default()));
    let identity = EngineIdentity { cluster: ClusterId(1), member: MemberId(2) };
    let store = Import::new(disk.clone(), identity, EngineOptions::default()).expect("it is empty");
    if let Err(why) = Imported::new(&message, release, &file, store, disk.clone()) {
        return assert!(!patches.is_empty(), "a sound snapshot is refused: {why}");
    }
    let engine = Engine::open(disk, identity, EngineOptions::default());
    assert!(Mixed::of(&engine.expect("an accepted snapshot opens")).is_some());
}

/// A database with one member, one lease and one key.
fn database() -> Vec<u8> {
    let state = State {
        consistent_index: 9,
        cluster_version: Some("3.7.0".into()),
        members: vec![Member { id: 1, ..Member::default() }],
        leases: vec![Lease { id: 5, ttl: 60, ..Default::default() }],
        ..State::default()
    };
    let key = RecordKey { main: 2, sub: 0, deleted: false };
    let pair = b"\x0a\x01a\x10\x02\x18\x02\x20\x01\x2a\x011\x30\x05";
    let written = Plan::new(&state).and_then(|mut plan| {
        plan.record(key, pair.len())?;
        let mut writer = Writer::new(plan.finish()?, Vec::new())?;
        writer.record(key, pair)?;
        writer.finish()
    });
    written.expect("the state is sound")
}

fn append(kind: i32, all: impl IntoIterator<Item = Bytes>) -> Message {
    let entries =
        all.into_iter().zip(1..).map(|(data, index)| raftpb::Entry { kind, term: 2, index, data });
    Message {
        kind: raftpb::APPEND,
        from: 1,
        to: 2,
        term: 2,
        entries: entries.collect(),
        ..Message::default()
    }
}

/// The seed inputs. They contain each command twice: in Holdfast's encoding and in etcd's.
pub(crate) fn seeds(commands: &[Command]) -> Vec<(&'static str, Vec<u8>)> {
    let sent = |command| {
        let data = codec::encode_entry(&[command]);
        entry::to_etcd(&Entry { at: Position::default(), kind: EntryKind::Normal, data })
            .map(|it| it.data)
    };
    let of_etcd = commands
        .iter()
        .map(|it| Command::of_etcd(Release::OLDEST, 7, it.identity.clone(), it.op.clone()));
    let (mut messages, mut appends) =
        (BytesMut::from(Kind::Messages.sign_of_life()), BytesMut::new());
    for data in commands.iter().cloned().flat_map(sent) {
        Kind::Messages.write(&append(raftpb::NORMAL, [data]), &mut messages);
    }
    Kind::Appends.write(&append(raftpb::NORMAL, [Bytes::new()]), &mut appends);
    appends.extend(b"\0\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x04\x10\x02\x18\x02\0\0\0\0\0\0\0\x01");
    let member =
        r#"{"id":7,"peerURLs":["http://p"],"isLearner":true,"isPromote":false,"holdfast":"AQ=="}"#;
    let change = ConfChange { id: 7, kind: 3, member: 7, context: member.into() };
    let input = |name, first: u8, rest: &[u8]| (name, [&[first], rest].concat());
    vec![
        input("messages", 0, &messages),
        input("short_append", 1, &appends),
        input("requests", 128, &append(raftpb::NORMAL, of_etcd.flat_map(sent)).encode_to_vec()),
        input("read", 2, b"\x08\x0f\x10\x02\x18\x01\x3a\x0a\x22\x0812345678"),
        input("members", 2, br#"[{"id":7,"name":"n","peerURLs":["p"],"clientURLs":null}]"#),
        input("put", 3, b"\x22\x06\x0a\x01b\x12\x012\xa2\x06\x02\x08\x07"),
        input("downgrade", 3, b"\xb2\x51\x09\x08\x01\x12\x053.6.0"),
        input("learner", 4, &change.encode_to_vec()),
        input("snapshot", 5, b""),
        input("damaged_snapshot", 5, &[1, 0x30, 0x20, 0, 0, 1]),
    ]
}
