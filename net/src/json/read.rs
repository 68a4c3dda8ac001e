//! Converts JSON to the bytes of a message.
//!
//! Laws: (1) a field may occur once, under either of its names; (2) at most one field of a `oneof`
//! may occur; (3) `null` is the same as a missing field; (4) messages are nested at most
//! [`DEPTH_MAX`] deep. Values of unknown fields are skipped without recursion.
//!
//! An error gives the position where a wrong value ends, whereas etcd gives the position where it begins.
//! Syntax errors are worded differently, too. Go changes these texts on purpose, so nobody relies on them.

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use holdfast_core::api::rejection::Rejection;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::wire::TXN_DEPTH_MAX;

/// The deepest nesting of messages. Only transactions can contain themselves. Each level has two
/// messages, the transaction and its operation, and the last operation has a request.
const DEPTH_MAX: usize = 2 * TXN_DEPTH_MAX + 1;

/// Converts one JSON object to the bytes of a message of this type.
///
/// # Errors
/// The JSON is invalid. The text is for the client, and contains the position.
pub fn to_message(kind: &MessageDescriptor, json: &[u8]) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(json.len());
    let mut input = serde_json::Deserializer::from_slice(json);
    input.disable_recursion_limit();
    let object = Object { kind, depth: 1, out: &mut out };
    object.deserialize(&mut input).and_then(|()| input.end()).map_err(|error| told(&error))?;
    Ok(out)
}

/// The text of an error, with the position in front as in etcd.
fn told(error: &serde_json::Error) -> String {
    let (line, column) = (error.line(), error.column());
    let text = error.to_string();
    let place = format!(" at line {line} column {column}");
    let text = text.strip_suffix(&place).unwrap_or(&text);
    if text == Rejection::TooManyOps.to_string() {
        return text.to_owned();
    }
    let kind = if text.starts_with(UNEXPECTED) { "syntax error " } else { "" };
    format!("proto: {kind}(line {line}:{column}): {text}")
}

/// The beginning of the error for a value that should be an object or a list.
const UNEXPECTED: &str = "unexpected token ";

/// Reads the fields of an object into `out`.
struct Object<'a> {
    kind: &'a MessageDescriptor,
    /// The nesting depth: the number of open messages, including this one.
    depth: usize,
    out: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for Object<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object with the fields of {}", self.kind.name())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        if self.depth > DEPTH_MAX {
            // The error is the same as for a gRPC request.
            return Err(Error::custom(Rejection::TooManyOps));
        }
        let (mut fields, mut oneofs) = (BTreeSet::new(), BTreeSet::new());
        while let Some(field) = map.next_key_seed(Name(self.kind))? {
            let Some(field) = field else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            if !fields.insert(field.number()) {
                return Err(Error::custom(format!("duplicate field {:?}", field.name())));
            }
            let value =
                Value { field: &field, is_element: false, depth: self.depth, out: self.out };
            let given = map.next_value_seed(value)?;
            if let Some(oneof) = field.containing_oneof().filter(|_| given)
                && !oneofs.insert(oneof.name().to_owned())
            {
                return Err(Error::custom(format!("oneof {} is already set", oneof.full_name())));
            }
        }
        Ok(())
    }
}

/// Finds the field that a key of an object names, in either spelling.
struct Name<'a>(&'a MessageDescriptor);

impl<'de> DeserializeSeed<'de> for Name<'_> {
    type Value = Option<FieldDescriptor>;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Self::Value, D::Error> {
        input.deserialize_str(self)
    }
}

impl Visitor<'_> for Name<'_> {
    type Value = Option<FieldDescriptor>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        Ok(self.0.get_field_by_json_name(name).or_else(|| self.0.get_field_by_name(name)))
    }
}

/// Reads the value of a field, or one element of a repeated field. Returns whether there was a
/// value.
struct Value<'a> {
    field: &'a FieldDescriptor,
    is_element: bool,
    /// The depth of the field's message.
    depth: usize,
    out: &'a mut Vec<u8>,
}

impl Value<'_> {
    /// The type of the expected value. `None` if a list is expected.
    fn kind(&self) -> Option<Kind> {
        (self.is_element || !self.field.is_list()).then(|| self.field.kind())
    }

    fn invalid<E: Error>(&self, shown: impl fmt::Display) -> E {
        let kind = match self.kind() {
            None | Some(Kind::Message(_)) => return E::custom(format!("{UNEXPECTED}{shown}")),
            Some(Kind::Enum(_)) => "enum".to_owned(),
            Some(scalar) => format!("{scalar:?}").to_lowercase(),
        };
        E::custom(format!("invalid value for {kind} field {}: {shown}", self.field.json_name()))
    }

    fn varint(self, value: u64) -> bool {
        encode_key(self.field.number(), WireType::Varint, self.out);
        encode_varint(value, self.out);
        true
    }

    fn bytes(self, value: &[u8]) -> bool {
        encode_key(self.field.number(), WireType::LengthDelimited, self.out);
        encode_varint(value.len() as u64, self.out);
        self.out.extend_from_slice(value);
        true
    }

    /// Reads a numeric field from its raw JSON text, because serde_json would round a number that
    /// has a fraction or an exponent.
    fn numeric<E: Error>(self, json: &str) -> Result<bool, E> {
        match json.as_bytes().first() {
            Some(b'n') => self.visit_unit(),
            Some(b'[' | b'{') => Err(self.invalid(&json[..1])),
            Some(b'"') => match serde_json::from_str::<String>(json) {
                Ok(text) => self.visit_str(&text),
                Err(_) => Err(self.invalid(shown(json))),
            },
            _ => match number(json) {
                Some(value) => self.integer(value, shown(json)),
                None => Err(self.invalid(shown(json))),
            },
        }
    }

    /// Writes a whole number, if it fits into the field.
    fn integer<E: Error>(self, value: i128, shown: impl fmt::Display) -> Result<bool, E> {
        // In protobuf, a negative number of 32 bits takes as many bytes as one of 64 bits.
        let fitting = match self.kind() {
            Some(Kind::Int32 | Kind::Enum(_)) => {
                i32::try_from(value).ok().map(|value| value as u64)
            }
            Some(Kind::Int64) => i64::try_from(value).ok().map(|value| value as u64),
            Some(Kind::Uint32) => u32::try_from(value).ok().map(u64::from),
            Some(Kind::Uint64) => u64::try_from(value).ok(),
            _ => None,
        };
        match fitting {
            Some(value) => Ok(self.varint(value)),
            None => Err(self.invalid(shown)),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<bool, D::Error> {
        match self.kind() {
            Some(Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Enum(_)) => {
                self.numeric(<&RawValue>::deserialize(input)?.get())
            }
            _ => input.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value of the field {}", self.field.name())
    }

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        if self.is_element { Err(self.invalid("null")) } else { Ok(false) }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<bool, E> {
        match self.kind() {
            Some(Kind::Bool) => Ok(self.varint(value.into())),
            _ => Err(self.invalid(value)),
        }
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<bool, E> {
        Err(self.invalid(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<bool, E> {
        Err(self.invalid(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<bool, E> {
        Err(self.invalid(value))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        match self.kind() {
            Some(Kind::String) => Ok(self.bytes(text.as_bytes())),
            Some(Kind::Bytes) => match from_base64(text) {
                Some(bytes) => Ok(self.bytes(&bytes)),
                None => Err(self.invalid(format_args!("{:?}", shown(text)))),
            },
            Some(Kind::Enum(values)) => match values.get_value_by_name(text) {
                Some(value) => Ok(self.varint(value.number() as u64)),
                None => Ok(false),
            },
            Some(Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64) => match number(text) {
                Some(value) => self.integer(value, format_args!("{:?}", shown(text))),
                None => Err(self.invalid(format_args!("{:?}", shown(text)))),
            },
            _ => Err(self.invalid(format_args!("{:?}", shown(text)))),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<bool, A::Error> {
        if self.kind().is_some() {
            return Err(self.invalid("["));
        }
        let Value { field, depth, out, .. } = self;
        while elements
            .next_element_seed(Value { field, is_element: true, depth, out: &mut *out })?
            .is_some()
        {}
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<bool, A::Error> {
        let Some(Kind::Message(kind)) = self.kind() else { return Err(self.invalid("{")) };
        encode_key(self.field.number(), WireType::LengthDelimited, self.out);
        let start = self.out.len();
        Object { kind: &kind, depth: self.depth + 1, out: self.out }.visit_map(map)?;
        let mut length = Vec::with_capacity(4);
        encode_varint((self.out.len() - start) as u64, &mut length);
        self.out.splice(start..start, length);
        Ok(true)
    }
}

/// Parses `text`, which must be exactly one JSON number, as a whole number. It works on the digits,
/// because an `f64` has only 53 bits of precision.
fn number(text: &str) -> Option<i128> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let is_digit = |one: char| one.is_ascii_digit();
    if !unsigned.starts_with(is_digit) || !unsigned.ends_with(is_digit) {
        return None;
    }
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let (digits, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let digits = [whole, fraction].concat();
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some(0);
    }
    let point = exponent.parse::<i64>().ok()?.checked_add_unsigned(whole.len() as u64)?;
    let zeros = u32::try_from(point.checked_sub_unsigned(significant.len() as u64)?).ok()?;
    let value = significant.parse::<i128>().ok()?.checked_mul(10_i128.checked_pow(zeros)?)?;
    Some(if text.starts_with('-') { -value } else { value })
}

/// Decoders of the standard and of the URL-safe alphabet.
const fn base64(padding: DecodePaddingMode) -> [GeneralPurpose; 2] {
    let config = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(padding);
    [GeneralPurpose::new(&STANDARD, config), GeneralPurpose::new(&URL_SAFE, config)]
}

/// Decodes standard or URL-safe base64. Like Go's decoder it ignores line ends, which some encoders
/// add. As in Go's `protojson`, the length of the text including its line ends decides whether
/// padding is required or refused.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    static PADDED: [GeneralPurpose; 2] = base64(DecodePaddingMode::RequireCanonical);
    static PLAIN: [GeneralPurpose; 2] = base64(DecodePaddingMode::RequireNone);
    let engines = if text.len().is_multiple_of(4) { &PADDED } else { &PLAIN };
    let engine = &engines[usize::from(text.contains(['-', '_']))];
    if text.contains(['\r', '\n']) {
        return engine.decode(text.replace(['\r', '\n'], "")).ok();
    }
    engine.decode(text).ok()
}

/// The beginning of a client's text, cut to the length that an error message quotes.
fn shown(text: &str) -> &str {
    const CHARS_MAX: usize = 64;
    text.char_indices().nth(CHARS_MAX).map_or(text, |(end, _)| &text[..end])
}
