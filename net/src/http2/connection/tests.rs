//! Tests of compressed messages, which a connection handles in several turns, and of late messages
//! for calls that have ended.

use super::super::frame::{END_HEADERS, END_STREAM};
use super::super::gzip::{self, STEP_BYTES};
use super::*;
use crate::call::Reply;

/// Gives each call its slot as id.
struct Slots;

impl Names for Slots {
    fn name(&mut self, slot: u32) -> Option<StreamId> {
        Some(StreamId(u64::from(slot)))
    }
}

/// A connection whose message size limit is `UNPACKED_MAX`, the bytes decompressed in one turn.
fn connection() -> Connection {
    let options = Http2Options { recv_bytes_max: UNPACKED_MAX, ..Http2Options::default() };
    let mut connection = Connection::new(options, Instant(0));
    let mut hello = PREFACE.to_vec();
    frame::put_settings(&mut hello, &[]);
    connection.receive(Instant(0), &hello, &mut Slots);
    connection
}

/// A put whose message is compressed.
fn put(stream: u32, packed: &[u8]) -> Vec<u8> {
    let head = head(stream, "/etcdserverpb.KV/Put", &[("grpc-encoding", "gzip")]);
    let message = [&[1], &(packed.len() as u32).to_be_bytes()[..], packed].concat();
    [head, framed(Kind::Data, END_STREAM, stream, &message)].concat()
}

fn framed(kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::put_head(&mut bytes, kind, flags, (stream, payload.len()));
    [&bytes, payload].concat()
}

/// The HEADERS frame that begins a call.
fn head(stream: u32, path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    // `:method: POST` and `:scheme: http` from the static table, then literal fields.
    let mut block = vec![0x83, 0x86];
    let fields = [(":path", path), ("content-type", "application/grpc"), ("te", "trailers")];
    for (name, value) in fields.iter().chain(more) {
        block.push(0);
        for text in [name, value] {
            block.push(text.len() as u8);
            block.extend_from_slice(text.as_bytes());
        }
    }
    framed(Kind::Headers, END_HEADERS, stream, &block)
}

/// A client sends many calls of a method that does not exist. Their messages arrive after the
/// answers.
#[test]
fn late_messages_of_many_refused_calls_are_ignored() {
    let mut connection = connection();
    let streams = || (1..200).step_by(2);
    for stream in streams() {
        connection.receive(Instant(0), &head(stream, "/etcdserverpb.KV/Nope", &[]), &mut Slots);
    }
    assert!(!connection.take_output().is_empty(), "all are answered");
    for stream in streams() {
        let bytes = framed(Kind::Data, END_STREAM, stream, &[0; 5]);
        connection.receive(Instant(0), &bytes, &mut Slots);
        assert!(connection.take_output().is_empty(), "stream {stream} is answered twice");
    }
}

#[test]
fn a_refused_message_counts_against_the_decompression_limit_of_a_turn() {
    let too_long = gzip::compressed(&vec![0; UNPACKED_MAX + 1]);
    let mut damaged = gzip::compressed(&vec![0; UNPACKED_MAX]);
    let checksum = damaged.len() - 8;
    damaged[checksum] ^= 1;
    for message in [too_long, damaged] {
        let mut connection = connection();
        let calls = [1, 3].map(|stream| put(stream, &message)).concat();
        connection.receive(Instant(0), &calls, &mut Slots);
        assert_eq!(connection.last_id, 1, "the second call waits for the next turn");
        connection.resume(&mut Slots);
        assert_eq!(connection.last_id, 3);
        assert!(connection.events().is_empty(), "both are refused");
    }
}

#[test]
fn one_long_answer_is_compressed_at_a_time() {
    let mut connection = connection();
    let message = gzip::compressed(b"x");
    let calls = [1, 3, 5, 7].map(|stream| put(stream, &message)).concat();
    connection.receive(Instant(0), &calls, &mut Slots);
    let long = STEP_BYTES + 1;
    let lengths = [long, long, long, STEP_BYTES];
    for (slot, length) in (0..).zip(lengths) {
        let (stream, message) = (StreamId(u64::from(slot)), vec![7; length].into());
        connection.reply(slot, Reply::Message { stream, message, last: true });
    }
    let left = [0, 1, 2, 3].map(|slot| {
        let packer = connection.slab.get(slot).and_then(|stream| stream.packer.as_ref());
        packer.map_or(0, |packer| packer.bytes())
    });
    assert_eq!(left, [1, long, long, 0], "a short answer needs one step and does not wait");
    while connection.is_resumable() {
        connection.resume(&mut Slots);
        connection.take_output();
    }
    assert_eq!(connection.calls_open(), 0, "all are answered");
}

#[test]
fn long_http_response_headers_take_several_frames() {
    let mut connection = connection();
    connection.serve_http(super::super::HttpMode::Only);
    connection.receive(Instant(0), &head(1, "/a", &[]), &mut Slots);
    let (http, _) = connection.next_http_request().expect("every request asks for a page");
    connection.take_output();
    let fields = vec![(b"location".to_vec(), vec![b'Z'; 2 * PAYLOAD_MAX])];
    connection.answer_http(http, HttpPart::Head(307, fields));
    let (output, mut frames) = (connection.take_output(), Vec::new());
    let mut rest = &output[..];
    while let Some(head) = rest.first_chunk::<HEAD>().map(Head::read) {
        frames.push((head.kind, head.flags, head.length <= PAYLOAD_MAX));
        rest = &rest[HEAD + head.length..];
    }
    let expected = [(Kind::Headers, 0), (Kind::Continuation, 0), (Kind::Continuation, END_HEADERS)];
    assert_eq!(frames, expected.map(|(kind, flags)| (kind, flags, true)));
}
