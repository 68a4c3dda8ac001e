//! Converts the bytes of a message to JSON.
//!
//! Law: the elements of a repeated field must follow each other in the message, as every encoder
//! writes them. Otherwise they become two lists under the same name.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

/// Appends a message of this type to `out` as a JSON object.
pub fn to_json(
    kind: &MessageDescriptor,
    mut message: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let mut object = Object::open(out);
    while !message.is_empty() {
        object.take_field(kind, &mut message, out)?;
    }
    object.close(out);
    Ok(())
}

#[derive(Debug)]
pub(super) struct Object {
    has_fields: bool,
    /// The number of the repeated field whose JSON array is still open.
    list: Option<u32>,
}

impl Object {
    pub(super) fn open(out: &mut Vec<u8>) -> Object {
        out.push(b'{');
        Object { has_fields: false, list: None }
    }

    /// Converts the first field of `message`, and advances `message` past it.
    pub(crate) fn take_field(
        &mut self,
        kind: &MessageDescriptor,
        message: &mut &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let (number, wire) = decode_key(message).map_err(told)?;
        let Some(field) = kind.get_field(number) else {
            return skip_field(wire, number, message, DecodeContext::default()).map_err(told);
        };
        let value = Raw::take(wire, message)?;
        if value.is_empty() && !field.supports_presence() && !field.is_list() {
            return Ok(());
        }
        self.begin_value(&field, out);
        put(&field, value, out)
    }

    /// Writes what comes before the next value of a field.
    pub(super) fn begin_value(&mut self, field: &FieldDescriptor, out: &mut Vec<u8>) {
        if self.list == Some(field.number()) {
            return out.push(b',');
        }
        if self.list.take().is_some() {
            out.push(b']');
        }
        if std::mem::replace(&mut self.has_fields, true) {
            out.push(b',');
        }
        text(field.name(), out);
        out.push(b':');
        if field.is_list() {
            out.push(b'[');
            self.list = Some(field.number());
        }
    }

    pub(super) fn close(self, out: &mut Vec<u8>) {
        if self.list.is_some() {
            out.push(b']');
        }
        out.push(b'}');
    }
}

/// The encoded value of a field.
#[derive(Clone, Copy)]
enum Raw<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
}

impl<'a> Raw<'a> {
    fn take(wire: WireType, message: &mut &'a [u8]) -> Result<Raw<'a>, String> {
        let value = decode_varint(message).map_err(told)?;
        match wire {
            WireType::Varint => Ok(Raw::Varint(value)),
            WireType::LengthDelimited => {
                let length = usize::try_from(value).unwrap_or(usize::MAX);
                let Some((bytes, rest)) = message.split_at_checked(length) else {
                    return Err("a value goes on beyond the message".into());
                };
                *message = rest;
                Ok(Raw::Bytes(bytes))
            }
            _ => Err(String::from("a value is of a kind that the API does not have")),
        }
    }

    fn is_empty(self) -> bool {
        matches!(self, Raw::Varint(0) | Raw::Bytes([]))
    }
}

/// Appends a value, or all elements of a packed list.
fn put(field: &FieldDescriptor, value: Raw<'_>, out: &mut Vec<u8>) -> Result<(), String> {
    match (field.kind(), value) {
        (Kind::Message(kind), Raw::Bytes(bytes)) => to_json(&kind, bytes, out)?,
        (Kind::String, Raw::Bytes(bytes)) => {
            let valid =
                std::str::from_utf8(bytes).map_err(|_| String::from("a text is not UTF-8"))?;
            text(valid, out);
        }
        (Kind::Bytes, Raw::Bytes(bytes)) => base64(bytes, out),
        (kind, Raw::Varint(value)) => number(&kind, value, out)?,
        (kind, Raw::Bytes(mut packed)) if field.is_list() => {
            let mut is_first = true;
            while !packed.is_empty() {
                if !std::mem::take(&mut is_first) {
                    out.push(b',');
                }
                number(&kind, decode_varint(&mut packed).map_err(told)?, out)?;
            }
        }
        (_, Raw::Bytes(_)) => return Err("bytes are where a number belongs".into()),
    }
    Ok(())
}

/// Appends a number. Numbers of 64 bits become strings, because JavaScript would round them.
fn number(kind: &Kind, value: u64, out: &mut Vec<u8>) -> Result<(), String> {
    let shown = match kind {
        Kind::Bool => (value != 0).to_string(),
        Kind::Int32 => (value as i32).to_string(),
        Kind::Uint32 => (value as u32).to_string(),
        Kind::Int64 => format!("\"{}\"", value as i64),
        Kind::Uint64 => format!("\"{value}\""),
        Kind::Enum(values) => match values.get_value(value as i32) {
            Some(named) => format!("\"{}\"", named.name()),
            None => (value as i32).to_string(),
        },
        _ => return Err(String::from("a number is where none belongs")),
    };
    out.extend_from_slice(shown.as_bytes());
    Ok(())
}

fn text(text: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, text).expect("text is always JSON, and memory takes it");
}

fn base64(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    STANDARD.encode_slice(bytes, &mut out[start..]).expect("there is room for all of it");
    out.push(b'"');
}

fn told(error: prost::DecodeError) -> String {
    error.to_string()
}
