//! Tests of the JSON mapping: examples of etcd's rules, and a comparison with prost-reflect's own
//! JSON for all messages of the gateway.

use holdfast_core::support::rng::Rng;
use prost::Message;
use prost_reflect::{
    DeserializeOptions, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions,
    Value,
};

use super::*;
use crate::gateway::Route;
use crate::proto::etcdserverpb as pb;
use crate::wire::TXN_DEPTH_MAX;

fn kind(name: &str) -> MessageDescriptor {
    let route = Route::find("/v3/kv/range").expect("there is such a path");
    route.request.parent_pool().get_message_by_name(name).expect("there is such a message")
}

fn read<M: Message + Default>(json: &str) -> Result<M, String> {
    let name = std::any::type_name::<M>().rsplit("::").next().expect("types have names");
    let bytes = to_message(&kind(&format!("etcdserverpb.{name}")), json.as_bytes())?;
    Ok(M::decode(&bytes[..]).expect("what is written can be read"))
}

fn range(json: &str) -> Result<pb::RangeRequest, String> {
    read(json)
}

#[test]
fn bytes_are_base64_of_either_alphabet() {
    for (text, bytes) in [
        ("Zm9v", &b"foo"[..]),
        ("Zm8=", b"fo"),
        ("Zm8", b"fo"),
        ("-_-_", b"\xfb\xff\xbf"),
        ("+/+/", b"\xfb\xff\xbf"),
        ("Zm9v\\n", b"foo"),
        ("Zm9\\r\\nv", b"foo"),
        ("\\u005am9v", b"foo"),
        ("", b""),
    ] {
        let range = range(&format!("{{\"key\":\"{text}\"}}"));
        assert_eq!(range.map(|range| range.key), Ok(bytes.into()), "{text}");
    }
    for text in ["Zm9v!", "Z", "=", "+_+_", "Zm 9v", "YQ=", "Zm8=\\n", "Zm8\\n"] {
        let text = format!("{{\"key\":\"{text}\"}}");
        range(&text).expect_err(&text);
    }
}

#[test]
fn numbers_are_read_from_json_numbers_or_strings() {
    for (json, limit) in [
        ("5", 5),
        ("\"5\"", 5),
        ("-5", -5),
        ("\"-5\"", -5),
        ("5.0", 5),
        ("5e2", 500),
        ("\"5e2\"", 500),
        ("\"5.0\"", 5),
        ("\"150e-1\"", 15),
        ("\"922337203685477580.7E1\"", i64::MAX),
        ("9223372036854775807", i64::MAX),
        ("\"-9223372036854775808\"", i64::MIN),
        ("null", 0),
    ] {
        assert_eq!(range(&format!("{{\"limit\":{json}}}")).map(|range| range.limit), Ok(limit));
    }
    for json in [
        "5.5",
        "\"15e-1\"",
        "\"9223372036854775.07\"",
        "9223372036854775808",
        "1e40",
        "\"\"",
        "\" 5\"",
        "\"5 \"",
        "\"+5\"",
        "\"05\"",
        "\"x\"",
        "\"null\"",
        "true",
        "[5]",
        "{}",
    ] {
        let json = format!("{{\"limit\":{json}}}");
        let error = range(&json).expect_err(&json);
        assert!(error.contains("invalid value for int64 field limit: "), "{json}: {error}");
    }
    let move_leader = read::<pb::MoveLeaderRequest>(r#"{"targetID":18446744073709551615}"#);
    assert_eq!(move_leader.map(|request| request.target_id), Ok(u64::MAX));
    read::<pb::MoveLeaderRequest>(r#"{"targetID":-1}"#).expect_err("it has no sign");
}

/// The expected results are those of etcd 3.7.1.
#[test]
fn numbers_with_an_exponent_or_a_fraction_are_exact() {
    let long = format!("12{}e-50", "0".repeat(50));
    for (number, limit) in [
        ("9007199254740993e0", Some(9_007_199_254_740_993)),
        ("9.007199254740995e15", Some(9_007_199_254_740_995)),
        ("9007199254740997.0", Some(9_007_199_254_740_997)),
        ("9.223372036854775807e18", Some(i64::MAX)),
        (&long, Some(12)),
        ("0.14e2", Some(14)),
        ("15E+0", Some(15)),
        ("-1.6e1", Some(-16)),
        ("-0", Some(0)),
        ("-0.0e-5", Some(0)),
        ("0e99999999999", Some(0)),
        ("9.223372036854775808e18", None),
        ("1.0000000000000000001", None),
        ("9007199254740993.5", None),
        ("1e-400", None),
        ("1e400", None),
        ("1e99999999999", None),
    ] {
        for json in [number.to_owned(), format!("\"{number}\"")] {
            let refusal = format!("invalid value for int64 field limit: {json}");
            match range(&format!("{{\"limit\":{json}}}")) {
                Ok(range) => assert_eq!(Some(range.limit), limit, "{json}"),
                Err(error) => assert!(limit.is_none() && error.ends_with(&refusal), "{error}"),
            }
        }
    }
}

#[test]
fn a_number_keeps_its_value_wherever_its_decimal_point_is() {
    let mut rng = Rng::new(3);
    for _ in 0..2000 {
        let value = (rng.below(u64::MAX) >> rng.below(64)).max(1);
        let zeros = rng.below(30) as usize;
        let digits = format!("{value}{}", "0".repeat(zeros + 1));
        let (whole, fraction) = digits.split_at(rng.between(1, digits.len() as u64 - 1) as usize);
        let exponent = fraction.len() as i64 - zeros as i64 - 1;
        let id = |last: &str| {
            let json = format!("{{\"targetID\":{whole}.{fraction}{last}e{exponent}}}");
            read::<pb::MoveLeaderRequest>(&json).ok().map(|request| request.target_id)
        };
        assert_eq!([id(""), id("1")], [Some(value), None], "{whole}.{fraction}e{exponent}");
    }
}

#[test]
fn a_field_name_has_two_spellings_and_may_occur_only_once() {
    let expected =
        pb::RangeRequest { range_end: "b".into(), keys_only: true, ..Default::default() };
    for json in [r#"{"range_end":"Yg==","keys_only":true}"#, r#"{"rangeEnd":"Yg","keysOnly":true}"#]
    {
        assert_eq!(range(json), Ok(expected.clone()), "{json}");
    }
    for json in [r#"{"key":"YQ","key":"YQ"}"#, r#"{"range_end":null,"rangeEnd":"YQ"}"#] {
        assert!(range(json).expect_err(json).contains("duplicate field"), "{json}");
    }
    let other =
        r#"{"no":{"key":[1,{"a":null}]},"no":2,"Key":"YQ","keysOnly":true,"rangeEnd":"Yg"}"#;
    assert_eq!(range(other), Ok(expected));
}

#[test]
fn enums_are_names_or_numbers() {
    for (json, target) in [
        ("\"MOD\"", pb::range_request::SortTarget::Mod as i32),
        ("3", 3),
        ("77", 77),
        ("\"NOPE\"", 0),
        ("\"mod\"", 0),
        ("null", 0),
    ] {
        let range = range(&format!("{{\"sort_target\":{json}}}"));
        assert_eq!(range.map(|range| range.sort_target), Ok(target), "{json}");
    }
    range(r#"{"sort_target":4294967296}"#).expect_err("it is too large");
    let create = read::<pb::WatchCreateRequest>(r#"{"filters":["NODELETE",0,"NOPE"]}"#);
    assert_eq!(create.map(|create| create.filters), Ok(vec![1, 0]));
}

#[test]
fn at_most_one_field_of_a_oneof_is_accepted() {
    let watch = |json: &str| read::<pb::WatchRequest>(json).map(|watch| watch.request_union);
    let cancel =
        pb::watch_request::RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 7 });
    assert_eq!(watch(r#"{"cancel_request":{"watch_id":7}}"#), Ok(Some(cancel.clone())));
    let json = r#"{"createRequest":null,"cancelRequest":{"watchId":"7"}}"#;
    assert_eq!(watch(json), Ok(Some(cancel)));
    let json = r#"{"create_request":{},"cancel_request":{}}"#;
    let error = watch(json).expect_err("there are two");
    assert!(error.contains("oneof etcdserverpb.WatchRequest.request_union is already set"));
    let compare = read::<pb::Compare>(r#"{"version":0}"#).map(|compare| compare.target_union);
    assert_eq!(compare, Ok(Some(pb::compare::TargetUnion::Version(0))), "its default counts too");
}

#[test]
fn invalid_json_is_refused_with_its_position() {
    for json in
        ["", "[]", "5", "\"x\"", "null", "{", "{\"key\":}", "{} {}", "{\"key\":\"\\ud800\"}"]
    {
        range(json).expect_err(json);
    }
    assert_eq!(
        range("{\"key\":\n5}"),
        Err("proto: (line 2:1): invalid value for bytes field key: 5".to_owned())
    );
    // As in etcd, errors contain the JSON name of a field, whichever name the client has used.
    for (json, part) in [
        (r#"{"range_end":5}"#, "invalid value for bytes field rangeEnd: 5"),
        (r#"{"keys_only":"x"}"#, "invalid value for bool field keysOnly: \"x\""),
    ] {
        assert!(range(json).expect_err(json).ends_with(part), "{json}");
    }
    assert!(range(r#"{"key":{}}"#).is_err() && range(r#"{"key":["YQ"]}"#).is_err());
    let txn = |json: &str| read::<pb::TxnRequest>(json);
    for json in [r#"{"success":{}}"#, r#"{"success":[null]}"#, r#"{"success":[{"requestPut":5}]}"#]
    {
        let error = txn(json).expect_err(json);
        assert!(error.starts_with("proto: syntax error (line 1:"), "{json}: {error}");
        assert!(error.contains("): unexpected token "), "{json}: {error}");
    }
    let invalid = to_message(&kind("etcdserverpb.AuthenticateRequest"), b"{\"name\":\"\xff\"}");
    assert!(invalid.is_err(), "text is UTF-8");
}

/// The test runs with the same stack size as the threads that convert large messages.
#[test]
fn json_nesting_has_the_same_depth_limit_as_grpcs_decoder() {
    let convert = |levels: usize| {
        let (open, close) = (r#"{"success":[{"request_txn":"#, "}]}");
        let last = r#"{"success":[{"request_put":{"key":"YQ=="}}]}"#;
        let json = format!("{}{last}{}", open.repeat(levels - 1), close.repeat(levels - 1));
        let (kind, mut again) = (kind("etcdserverpb.TxnRequest"), Vec::new());
        to_json(&kind, &to_message(&kind, json.as_bytes())?, &mut again)?;
        Ok::<_, String>(again == json.as_bytes())
    };
    let test = move || {
        assert_eq!(convert(TXN_DEPTH_MAX), Ok(true));
        for levels in [TXN_DEPTH_MAX + 1, 100_000] {
            let refusal = "etcdserver: too many operations in txn request";
            assert_eq!(convert(levels), Err(refusal.to_owned()));
        }
        for (field, open) in [("x", "["), ("x", "{\"x\":"), ("limit", "["), ("key", "[")] {
            range(&format!("{{\"{field}\":{}", open.repeat(1_000_000))).expect_err(field);
        }
    };
    let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(test);
    thread.expect("there is a thread").join().expect("the test passes");
}

fn write(message: &impl Message, name: &str) -> String {
    let mut out = Vec::new();
    to_json(&kind(name), &message.encode_to_vec(), &mut out).expect("it is such a message");
    String::from_utf8(out).expect("JSON is text")
}

#[test]
fn answers_look_like_etcds() {
    let header = pb::ResponseHeader { cluster_id: u64::MAX, revision: 2, ..Default::default() };
    let pair = crate::proto::mvccpb::KeyValue {
        key: "foo".into(),
        mod_revision: -2,
        value: vec![0xff; 3].into(),
        ..Default::default()
    };
    let range = pb::RangeResponse {
        header: Some(header),
        kvs: vec![pair.clone(), pair],
        more: true,
        count: 0,
    };
    let pair = r#"{"key":"Zm9v","mod_revision":"-2","value":"////"}"#;
    assert_eq!(
        write(&range, "etcdserverpb.RangeResponse"),
        format!(
            r#"{{"header":{{"cluster_id":"18446744073709551615","revision":"2"}},"kvs":[{pair},{pair}],"more":true}}"#
        )
    );
    let alarms = pb::AlarmResponse {
        header: Some(pb::ResponseHeader::default()),
        alarms: vec![
            pb::AlarmMember { member_id: 1, alarm: 2 },
            pb::AlarmMember { member_id: 0, alarm: 9 },
        ],
    };
    assert_eq!(
        write(&alarms, "etcdserverpb.AlarmResponse"),
        r#"{"header":{},"alarms":[{"memberID":"1","alarm":"CORRUPT"},{"alarm":9}]}"#
    );
    let response = pb::response_op::Response::ResponseDeleteRange(Default::default());
    let op = pb::ResponseOp { response: Some(response) };
    assert_eq!(write(&op, "etcdserverpb.ResponseOp"), r#"{"response_delete_range":{}}"#);
    let status =
        pb::StatusResponse { errors: vec!["a \"b\"\n".into(), "".into()], ..Default::default() };
    assert_eq!(write(&status, "etcdserverpb.StatusResponse"), r#"{"errors":["a \"b\"\n",""]}"#);
}

#[test]
fn malformed_protobuf_is_not_converted_to_json() {
    let range = kind("etcdserverpb.RangeResponse");
    for bytes in [&b"\x0a"[..], b"\x0a\x05ab", b"\x0d1234", b"\x1a\x01a", b"\x0a\x02\x08", b"\xff"]
    {
        to_json(&range, bytes, &mut Vec::new()).expect_err(&format!("{bytes:?}"));
    }
}

/// All message types that the gateway reads or writes, including nested ones.
fn kinds() -> Vec<MessageDescriptor> {
    let routes = Route::paths().map(|path| Route::find(&path).expect("a path has a route"));
    let mut kinds: Vec<MessageDescriptor> =
        routes.flat_map(|route| [route.request.clone(), route.answer.clone()]).collect();
    let mut at = 0;
    while let Some(kind) = kinds.get(at).cloned() {
        for field in kind.fields() {
            if let Kind::Message(inner) = field.kind()
                && !kinds.contains(&inner)
            {
                kinds.push(inner);
            }
        }
        at += 1;
    }
    kinds
}

#[test]
fn all_fields_of_the_gateway_have_supported_types() {
    for field in kinds().iter().flat_map(MessageDescriptor::fields) {
        let is_known = matches!(
            field.kind(),
            Kind::Bool
                | Kind::Int32
                | Kind::Int64
                | Kind::Uint32
                | Kind::Uint64
                | Kind::String
                | Kind::Bytes
                | Kind::Enum(_)
                | Kind::Message(_)
        );
        assert!(is_known && !field.is_map(), "{}", field.full_name());
    }
}

/// A message with random values, nested at most `depth` levels deep.
fn any(kind: &MessageDescriptor, rng: &mut Rng, depth: usize) -> DynamicMessage {
    let mut message = DynamicMessage::new(kind.clone());
    for field in kind.fields() {
        if rng.below(3) == 0 {
            continue;
        }
        let value = if field.is_list() {
            let count = rng.next() % 4;
            Value::List((0..count).filter_map(|_| value(&field, rng, depth)).collect())
        } else {
            match value(&field, rng, depth) {
                Some(value) => value,
                None => continue,
            }
        };
        message.set_field(&field, value);
    }
    message
}

fn value(field: &FieldDescriptor, rng: &mut Rng, depth: usize) -> Option<Value> {
    let edges = [0, 1, u64::MAX, i64::MAX as u64, i64::MIN as u64, rng.next()];
    let number = edges[(rng.next() % 6) as usize];
    let text: String =
        (0..number % 5).filter_map(|_| char::from_u32(rng.next() as u32 % 300)).collect();
    Some(match field.kind() {
        Kind::Bool => Value::Bool(number % 2 == 1),
        Kind::Int32 => Value::I32(number as i32),
        Kind::Int64 => Value::I64(number as i64),
        Kind::Uint32 => Value::U32(number as u32),
        Kind::Uint64 => Value::U64(number),
        Kind::String => Value::String(text),
        Kind::Bytes => Value::Bytes(text.into_bytes().into()),
        Kind::Enum(_) => Value::EnumNumber((number % 9) as i32),
        Kind::Message(_) if depth == 0 => return None,
        Kind::Message(kind) => Value::Message(any(&kind, rng, depth - 1)),
        _ => return None,
    })
}

fn by_library(message: &DynamicMessage, options: &SerializeOptions) -> String {
    let mut out = serde_json::Serializer::new(Vec::new());
    message.serialize_with_options(&mut out, options).expect("it is valid");
    String::from_utf8(out.into_inner()).expect("JSON is text")
}

fn in_pieces(kind: &MessageDescriptor, bytes: &[u8], piece_len: usize) -> Result<Vec<u8>, String> {
    let mut json = Vec::new();
    let mut pieces = JsonPieces::begin(kind, bytes.len(), &mut json);
    bytes.chunks(piece_len).chain([&[][..]]).try_for_each(|piece| pieces.push(piece, &mut json))?;
    Ok(json)
}

#[test]
fn damaged_messages_become_the_same_json_in_pieces_or_are_refused() {
    let (mut rng, mut refused) = (Rng::new(9), 0);
    for kind in kinds() {
        for _ in 0..50 {
            let mut bytes = any(&kind, &mut rng, 3).encode_to_vec();
            let at = rng.below(bytes.len() as u64 + 1) as usize;
            bytes.get_mut(at).into_iter().for_each(|byte| *byte = rng.next() as u8);
            let Ok(json) = in_pieces(&kind, &bytes, 1 + rng.below(20) as usize) else {
                refused += 1;
                continue;
            };
            let mut whole = Vec::new();
            assert_eq!(to_json(&kind, &bytes, &mut whole).map(|()| whole), Ok(json));
        }
    }
    assert!(refused > 100, "{refused}");
}

#[test]
fn any_message_is_converted_as_by_prost_reflect() {
    let mut rng = Rng::new(7);
    let styles = [
        SerializeOptions::new().use_proto_field_name(true),
        SerializeOptions::new().use_enum_numbers(true).skip_default_fields(false),
        SerializeOptions::new().stringify_64_bit_integers(false),
    ];
    for kind in kinds() {
        for _ in 0..100 {
            let message = any(&kind, &mut rng, 3);
            let bytes = message.encode_to_vec();
            let mut json = Vec::new();
            to_json(&kind, &bytes, &mut json).expect("it is such a message");
            assert_eq!(in_pieces(&kind, &bytes, 1 + rng.below(20) as usize).as_ref(), Ok(&json));
            let parse = |json: &[u8]| serde_json::from_slice::<serde_json::Value>(json);
            let expected = by_library(&message, &styles[0]);
            let (own, expected) = (parse(&json), parse(expected.as_bytes()));
            assert_eq!(own.expect("it is JSON"), expected.expect("it is JSON"));
            for style in &styles {
                let json = by_library(&message, style);
                let bytes = to_message(&kind, json.as_bytes()).expect(&json);
                let back = DynamicMessage::decode(kind.clone(), &bytes[..]).expect("it is read");
                assert_eq!(back.encode_to_vec(), message.encode_to_vec(), "{json}");
            }
        }
    }
}

/// Whether prost-reflect refuses a number that we accept: as in etcd, a number in a string may have
/// an exponent (`"1E2"`).
fn is_accepted_here_only(error: &str) -> bool {
    error.starts_with("invalid digit found in string")
}

/// Damaged JSON is refused, or has the same result as in prost-reflect, except for exponents in
/// strings. Nothing panics.
#[test]
fn damaged_json_is_read_as_by_the_library_or_refused() {
    let mut rng = Rng::new(11);
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let (mut read, mut refused) = (0, 0);
    for kind in kinds() {
        for _ in 0..200 {
            let style = SerializeOptions::new().use_proto_field_name(rng.chance(50));
            let mut json = by_library(&any(&kind, &mut rng, 2), &style).into_bytes();
            for _ in 0..1 + rng.next() % 3 {
                let at = (rng.next() % json.len() as u64) as usize;
                match rng.next() % 3 {
                    0 => json[at] = b"{}[]\",:0-.eE\\n_ "[(rng.next() % 16) as usize],
                    1 => drop(json.remove(at)),
                    _ => json.insert(at, json[at]),
                }
                if json.is_empty() {
                    break;
                }
            }
            fuzz_json(&json);
            let Ok(bytes) = to_message(&kind, &json) else {
                refused += 1;
                continue;
            };
            read += 1;
            let own = DynamicMessage::decode(kind.clone(), &bytes[..]).expect("it is read");
            let mut input = serde_json::Deserializer::from_slice(&json);
            let library =
                DynamicMessage::deserialize_with_options(kind.clone(), &mut input, &options);
            let json = String::from_utf8_lossy(&json);
            match library {
                Ok(library) => assert_eq!(own.encode_to_vec(), library.encode_to_vec(), "{json}"),
                Err(error) => assert!(is_accepted_here_only(&error.to_string()), "{error}: {json}"),
            }
        }
    }
    assert!(read > 500 && refused > 500, "{read} were read, {refused} refused");
}
