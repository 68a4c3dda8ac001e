//! Shows a request in the log: one line of text in the style of protobuf, with limited length and
//! without values.
//!
//! The line is made from the encoded message, which may be truncated: the log line about a slow
//! call needs only the keys, so a large message is not kept whole. The line ends at invalid bytes.
//!
//! Laws: (1) the line has at most about [`TEXT_BYTES_MAX`] bytes, and at most [`KEY_BYTES_MAX`] of
//! each key; (2) it has no control characters, because keys are escaped; (3) it contains the sizes
//! of values, never the values.
//!
//! Worked example: a put of `foo` is `key:"foo" value_size:3`.

use std::fmt::Write;

use holdfast_core::support::varint::take_wrapping_varint;

use crate::call::Method;

/// A line stops growing once it has this many bytes.
const TEXT_BYTES_MAX: usize = 2048;

const KEY_BYTES_MAX: usize = 256;

const DEPTH_MAX: usize = 8;

/// The mark for parts that are left out.
const MORE: &str = "...";

/// Describes a request of the KV service. `message` may be truncated. Other requests give an empty
/// text, as in etcd, because they may contain passwords.
pub fn describe_request(method: Method, message: &[u8]) -> String {
    let fields: &[Field] = match method {
        Method::Range => &RANGE,
        Method::Put => &PUT,
        Method::DeleteRange => &DELETE,
        Method::Txn => &TXN,
        _ => &[],
    };
    let mut text = String::new();
    show(fields, message, 0, &mut text);
    text
}

/// Shows a single key, escaped and shortened like the keys in a request.
pub fn shown_key(key: &[u8]) -> String {
    let mut text = String::new();
    push_key(&mut text, key, key.len() as u64);
    text
}

/// The number and the name of a field, and its format.
struct Field(u32, &'static str, Kind);

enum Kind {
    Key,
    Size,
    Number,
    Flag,
    Names(&'static [&'static str]),
    Fields(&'static [Field]),
}

use Kind::{Fields, Flag, Key, Names, Number, Size};

static RANGE: [Field; 13] = [
    Field(1, "key", Key),
    Field(2, "range_end", Key),
    Field(3, "limit", Number),
    Field(4, "revision", Number),
    Field(5, "sort_order", Names(&["NONE", "ASCEND", "DESCEND"])),
    Field(6, "sort_target", Names(&["KEY", "VERSION", "CREATE", "MOD", "VALUE"])),
    Field(7, "serializable", Flag),
    Field(8, "keys_only", Flag),
    Field(9, "count_only", Flag),
    Field(10, "min_mod_revision", Number),
    Field(11, "max_mod_revision", Number),
    Field(12, "min_create_revision", Number),
    Field(13, "max_create_revision", Number),
];

static PUT: [Field; 6] = [
    Field(1, "key", Key),
    Field(2, "value_size", Size),
    Field(3, "lease", Number),
    Field(4, "prev_kv", Flag),
    Field(5, "ignore_value", Flag),
    Field(6, "ignore_lease", Flag),
];

static DELETE: [Field; 3] =
    [Field(1, "key", Key), Field(2, "range_end", Key), Field(3, "prev_kv", Flag)];

static TXN: [Field; 3] = [
    Field(1, "compare", Fields(&COMPARE)),
    Field(2, "success", Fields(&OPERATION)),
    Field(3, "failure", Fields(&OPERATION)),
];

static COMPARE: [Field; 9] = [
    Field(1, "result", Names(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"])),
    Field(2, "target", Names(&["VERSION", "CREATE", "MOD", "VALUE", "LEASE"])),
    Field(3, "key", Key),
    Field(4, "version", Number),
    Field(5, "create_revision", Number),
    Field(6, "mod_revision", Number),
    Field(7, "value_size", Size),
    Field(8, "lease", Number),
    Field(64, "range_end", Key),
];

static OPERATION: [Field; 4] = [
    Field(1, "request_range", Fields(&RANGE)),
    Field(2, "request_put", Fields(&PUT)),
    Field(3, "request_delete_range", Fields(&DELETE)),
    Field(4, "request_txn", Fields(&TXN)),
];

fn show(fields: &[Field], mut message: &[u8], depth: usize, text: &mut String) {
    while let Some((number, value)) = next(&mut message) {
        let Some(Field(_, name, kind)) = fields.iter().find(|field| field.0 == number) else {
            continue;
        };
        if !text.is_empty() && !text.ends_with('<') {
            text.push(' ');
        }
        if text.len() >= TEXT_BYTES_MAX || depth > DEPTH_MAX {
            return text.push_str(MORE);
        }
        // Writing to a string cannot fail.
        let _ = match (kind, value) {
            (Key, Value::Bytes { seen, len }) => {
                let _ = write!(text, "{name}:");
                push_key(text, seen, len);
                Ok(())
            }
            (Size, Value::Bytes { len, .. }) => write!(text, "{name}:{len}"),
            (Number, Value::Number(number)) => write!(text, "{name}:{}", number as i64),
            (Flag, Value::Number(number)) => write!(text, "{name}:{}", number != 0),
            (Names(names), Value::Number(number)) => {
                let known = usize::try_from(number).ok().and_then(|number| names.get(number));
                write!(text, "{name}:{}", known.unwrap_or(&"UNKNOWN"))
            }
            (Fields(fields), Value::Bytes { seen, .. }) => {
                let _ = write!(text, "{name}:<");
                show(fields, seen, depth + 1, text);
                text.push('>');
                Ok(())
            }
            // The value has another wire type than the field.
            _ => write!(text, "{name}:?"),
        };
    }
}

fn push_key(text: &mut String, seen: &[u8], len: u64) {
    let cut = &seen[..seen.len().min(KEY_BYTES_MAX)];
    text.push('"');
    for chunk in cut.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' => text.extend(['\\', c]),
                ' '..='~' => text.push(c),
                c => text.extend(c.escape_debug()),
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text.push('"');
    if (cut.len() as u64) < len {
        text.push_str(MORE);
    }
}

enum Value<'a> {
    Number(u64),
    /// A value of `len` bytes. If the message is truncated, `seen` has only the first of them.
    Bytes {
        len: u64,
        seen: &'a [u8],
    },
    Other,
}

/// The next field. `None` at the end, and at invalid bytes.
fn next<'a>(message: &mut &'a [u8]) -> Option<(u32, Value<'a>)> {
    let tag = take_wrapping_varint(message)?;
    let value = match tag & 7 {
        0 => Value::Number(take_wrapping_varint(message)?),
        1 => skip(message, 8),
        2 => {
            let len = take_wrapping_varint(message)?;
            let there = usize::try_from(len).unwrap_or(usize::MAX).min(message.len());
            Value::Bytes { len, seen: message.split_off(..there)? }
        }
        5 => skip(message, 4),
        _ => return None,
    };
    Some((u32::try_from(tag >> 3).ok()?, value))
}

fn skip<'a>(message: &mut &[u8], len: usize) -> Value<'a> {
    *message = message.get(len..).unwrap_or_default();
    Value::Other
}

#[cfg(test)]
mod tests {
    use holdfast_core::support::rng::Rng;
    use pb::request_op::Request;
    use prost::Message;

    use super::*;
    use crate::proto::etcdserverpb as pb;

    fn put(key: &'static [u8], value: &'static [u8]) -> pb::PutRequest {
        pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() }
    }

    fn operation(request: Request) -> pb::RequestOp {
        pb::RequestOp { request: Some(request) }
    }

    #[test]
    fn requests_are_shown_as_in_etcd() {
        let range = pb::RangeRequest {
            key: "a".into(),
            range_end: "b".into(),
            limit: -1,
            sort_order: 2,
            serializable: true,
            ..Default::default()
        };
        let range_text = "key:\"a\" range_end:\"b\" limit:-1 sort_order:DESCEND serializable:true";
        assert_eq!(describe_request(Method::Range, &range.encode_to_vec()), range_text);
        let secret = put(b"foo", b"secret");
        assert_eq!(
            describe_request(Method::Put, &secret.encode_to_vec()),
            "key:\"foo\" value_size:6"
        );
        let delete = pb::DeleteRangeRequest { key: "foo".into(), ..Default::default() };
        assert_eq!(describe_request(Method::DeleteRange, &delete.encode_to_vec()), "key:\"foo\"");
        let target_union = Some(pb::compare::TargetUnion::ModRevision(7));
        let compare =
            pb::Compare { target: 2, key: "a".into(), target_union, ..Default::default() };
        let txn = pb::TxnRequest {
            compare: vec![compare],
            success: vec![
                operation(Request::RequestPut(secret)),
                operation(Request::RequestRange(range)),
            ],
            failure: Vec::new(),
        };
        assert_eq!(
            describe_request(Method::Txn, &txn.encode_to_vec()),
            format!(
                "compare:<target:MOD key:\"a\" mod_revision:7> \
                 success:<request_put:<key:\"foo\" value_size:6>> success:<request_range:<{range_text}>>"
            )
        );
        assert_eq!(describe_request(Method::Authenticate, b"\x0a\x04root\x12\x06secret"), "");
    }

    #[test]
    fn keys_are_escaped_and_shortened() {
        let key = describe_request(
            Method::Put,
            &put(b"a\tb\x01\xff\"\\\xc3\xa9\xe2\x80\xae", b"").encode_to_vec(),
        );
        assert_eq!(key, "key:\"a\\tb\\u{1}\\xff\\\"\\\\é\\u{202e}\"");
        let long = put(&[b'x'; 300], &[b'y'; 5000]).encode_to_vec();
        let wanted = format!("key:\"{}\"... value_size:5000", "x".repeat(256));
        assert_eq!(describe_request(Method::Put, &long), wanted);
        assert_eq!(describe_request(Method::Put, &long[..1000]), wanted, "the end is not needed");
        let keys = vec![operation(Request::RequestPut(put(&[0xff; 300], b""))); 200];
        let txn = pb::TxnRequest { success: keys, ..Default::default() };
        let text = describe_request(Method::Txn, &txn.encode_to_vec());
        assert!(text.len() < 4 * TEXT_BYTES_MAX && text.ends_with(MORE), "{}", text.len());
    }

    #[test]
    fn any_bytes_are_shown_within_bounds() {
        let mut nested = Vec::new();
        for _ in 0..400 {
            // Wraps the transaction as the `request_txn` of an operation in `success`.
            let inner = [&[0x22][..], &length(nested.len()), &nested].concat();
            nested = [&[0x12][..], &length(inner.len()), &inner].concat();
        }
        assert!(describe_request(Method::Txn, &nested).contains(MORE));
        let mut rng = Rng::new(3);
        for _ in 0..5000 {
            let len = rng.below(200);
            let bytes: Vec<u8> = (0..len).map(|_| (rng.next() % 40) as u8).collect();
            for method in [Method::Range, Method::Put, Method::DeleteRange, Method::Txn] {
                let text = describe_request(method, &bytes);
                assert!(text.len() < 4 * TEXT_BYTES_MAX && !text.contains(char::is_control));
            }
        }
    }

    fn length(len: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        prost::encoding::encode_varint(len as u64, &mut bytes);
        bytes
    }
}
