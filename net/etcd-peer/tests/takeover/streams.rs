//! Tests the two streams of messages, and their limits.

use bytes::BytesMut;
use holdfast_core::store::Cause;
use holdfast_etcd_peer::raftpb::{APPEND, ENTRIES_MAX, Entry, MESSAGE_BYTES_MAX, Message};
use holdfast_etcd_peer::stream::{Kind, Reader};
use prost::Message as _;

use crate::hex;

fn read<'a>(kind: Kind, pieces: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<Message>, Cause> {
    let (mut reader, mut messages) = (Reader::new(kind, 1, 2), Vec::new());
    for piece in pieces {
        reader.push(piece);
        while let Some(message) = reader.pop()? {
            messages.push(message);
        }
    }
    Ok(messages)
}

fn assert_read_at_any_cut(kind: Kind, bytes: &[u8], wanted: &[Message]) {
    for at in 1..=bytes.len() {
        assert_eq!(read(kind, [&bytes[..at], &bytes[at..]]).as_deref(), Ok(wanted));
        assert_eq!(read(kind, bytes.chunks(at)).as_deref(), Ok(wanted));
    }
}

/// An append of empty entries of term 2.
fn append(index: u64, count: u64) -> Message {
    let entries =
        (1..=count).map(|n| Entry { term: 2, index: index + n, ..Entry::default() }).collect();
    let plain =
        Message { kind: APPEND, from: 1, to: 2, term: 2, log_term: 2, ..Message::default() };
    Message { index, entries, commit: index, ..plain }
}

#[test]
fn keepalive_messages_are_skipped() {
    let messages = [append(6, 2), append(8, 0), Message { kind: 8, ..append(0, 0) }];
    let signs = [
        (Kind::Appends, hex("00")),
        (Kind::Messages, hex("0000000000000002 0808")),
        // etcd 3.6 also encodes the fields that are zero.
        (Kind::Messages, hex("0000000000000014 0808 1000 1800 2000 2800 3000 4000 5000 5800 6800")),
    ];
    assert!(signs[..2].iter().all(|(kind, sign)| kind.sign_of_life() == sign));
    for (kind, sign) in signs {
        let mut bytes = BytesMut::new();
        for message in &messages {
            bytes.extend_from_slice(&sign);
            kind.write(message, &mut bytes);
        }
        assert_read_at_any_cut(kind, &bytes, &messages);
    }
}

#[test]
fn an_append_in_the_short_form_continues_the_last_append() {
    for first in [Message { log_term: 1, ..append(6, 1) }, append(7, 0)] {
        let mut bytes = BytesMut::new();
        Kind::Appends.write(&first, &mut bytes);
        bytes
            .extend(hex("01 0000000000000002 0000000000000004 10021808 0000000000000004 10021809"));
        bytes.extend(hex("0000000000000007 00 01 0000000000000000 0000000000000009"));
        bytes.extend(hex("01 0000000000000001 0000000000000004 1002180a 0000000000000009"));
        assert_read_at_any_cut(
            Kind::Appends,
            &bytes,
            &[first, append(7, 2), append(9, 0), append(9, 1)],
        );
    }
}

#[test]
fn the_database_follows_the_message_of_a_snapshot() {
    let mut reader = Reader::new(Kind::Messages, 1, 2);
    reader.push(&hex("0000000000000002 0807 abcd"));
    assert_eq!(reader.pop(), Ok(Some(Message { kind: 7, ..Message::default() })));
    assert_eq!(reader.into_rest(), hex("abcd"));
}

#[test]
fn a_size_above_its_limit_is_refused_before_its_bytes_arrive() {
    let heads = [
        (Kind::Messages, "", MESSAGE_BYTES_MAX),
        (Kind::Appends, "02", MESSAGE_BYTES_MAX),
        (Kind::Appends, "01", ENTRIES_MAX),
        (Kind::Appends, "01 0000000000000001", MESSAGE_BYTES_MAX),
    ];
    for (kind, head, max) in heads {
        let waits = |size| read(kind, [&hex(&format!("{head} {size:016x}"))[..]]).is_ok();
        assert_eq!([max, max + 1, usize::MAX].map(waits), [true, false, false]);
    }
    assert!(read(Kind::Appends, [&[3][..]]).is_err());
}

#[test]
fn the_entries_of_a_message_are_limited_in_number_and_in_bytes() {
    let is_read = |count| Message::read([0x3a, 0].repeat(count).into()).is_ok();
    assert_eq!([ENTRIES_MAX, ENTRIES_MAX + 1].map(is_read), [true, false]);
    let entry =
        Entry { data: vec![0; MESSAGE_BYTES_MAX / 8].into(), ..Entry::default() }.encode_to_vec();
    let (head, length) = (hex("01 00000000000000ff"), (entry.len() as u64).to_be_bytes());
    let pieces = [&head[..]].into_iter().chain([&length[..], &entry].repeat(8));
    assert!(read(Kind::Appends, pieces).is_err_and(|why| why.text.contains("more than")));
}
