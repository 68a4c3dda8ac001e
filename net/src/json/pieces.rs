//! Converts a long message to JSON while its bytes arrive.
//!
//! Law: the JSON is that of [`super::to_json`], however the bytes are split. Only an incomplete
//! field is buffered between two calls. If that field is a message, the conversion descends into
//! it, so the buffer holds at most one key or value.
//!
//! Worked example: the first 100 bytes of a list end within its second pair. They become
//! `{"header":{…},"kvs":[{…},{"key":"YQ=="`, and the beginning of that pair's value is kept.

use bytes::{Buf, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{Kind, MessageDescriptor};

use super::write::Object;

/// The most bytes of a field's tag, together with the varint value or length after it.
const HEAD_BYTES_MAX: usize = 15;

#[derive(Debug)]
pub struct JsonPieces {
    /// The messages that enclose the next field, the innermost last.
    open: Vec<Level>,
    kept: BytesMut,
}

#[derive(Debug)]
struct Level {
    kind: MessageDescriptor,
    object: Object,
    /// The bytes of the message that are not converted yet, excluding those of the nested message
    /// that is open.
    left: usize,
}

impl JsonPieces {
    /// Begins a message of this type and length.
    pub fn begin(kind: &MessageDescriptor, len: usize, out: &mut Vec<u8>) -> JsonPieces {
        let level = Level { kind: kind.clone(), object: Object::open(out), left: len };
        JsonPieces { open: vec![level], kept: BytesMut::new() }
    }

    /// Takes the next bytes, and appends their JSON to `out`. The last bytes complete the JSON.
    ///
    /// # Errors
    /// The bytes are not a message of this type and length.
    pub fn push(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        self.kept.extend_from_slice(bytes);
        while let Some(level) = self.open.last_mut() {
            if level.left == 0 {
                self.open.pop().expect("it is the last one").object.close(out);
                continue;
            }
            let mut own = &self.kept[..self.kept.len().min(level.left)];
            let (arrived, is_complete) = (own.len(), own.len() == level.left);
            let taken = match Head::of(own) {
                Some(head) if head.len > level.left => return Err(MALFORMED.to_owned()),
                Some(head) if head.len <= arrived => {
                    own = &own[..head.len];
                    level.object.take_field(&level.kind, &mut own, out)?;
                    if !own.is_empty() {
                        return Err(MALFORMED.to_owned());
                    }
                    level.left -= head.len;
                    head.len
                }
                Some(head) => {
                    let Some(inner) = level.enter(head, out) else { return Ok(()) };
                    self.open.push(inner);
                    head.own_len
                }
                None if is_complete || arrived >= HEAD_BYTES_MAX => {
                    return Err(MALFORMED.to_owned());
                }
                None => return Ok(()),
            };
            self.kept.advance(taken);
        }
        if self.kept.is_empty() { Ok(()) } else { Err(MALFORMED.to_owned()) }
    }
}

const MALFORMED: &str = "a field does not fit into its message";

impl Level {
    /// Begins the JSON of an incomplete field, if that is a message.
    fn enter(&mut self, head: Head, out: &mut Vec<u8>) -> Option<Level> {
        let field = self.kind.get_field(head.number)?;
        let Kind::Message(kind) = field.kind() else { return None };
        self.object.begin_value(&field, out);
        self.left -= head.len;
        Some(Level { kind, object: Object::open(out), left: head.len - head.own_len })
    }
}

/// The beginning of a field.
#[derive(Clone, Copy)]
struct Head {
    number: u32,
    own_len: usize,
    /// The length of the whole field.
    len: usize,
}

impl Head {
    /// Parses the beginning of a field. `None` if the bytes end within it, or are malformed.
    fn of(bytes: &[u8]) -> Option<Head> {
        let mut rest = bytes;
        let (number, wire) = decode_key(&mut rest).ok()?;
        let (value, own_len) = (decode_varint(&mut rest).ok()?, bytes.len() - rest.len());
        let body =
            if wire == WireType::LengthDelimited { usize::try_from(value).ok()? } else { 0 };
        Some(Head { number, own_len, len: own_len.checked_add(body)? })
    }
}
