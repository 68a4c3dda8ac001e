//! Generates JSON for the gateway, most of it with a mistake.
//!
//! A message from another generator becomes JSON in one of the forms that protobuf allows: either
//! spelling of field names, enums by name or by number, 64-bit numbers as text or as numbers. Most
//! messages are then mutated in one place: a value of another type, an unknown or a repeated field,
//! a character too few or too many.

use prost_reflect::SerializeOptions;
use serde_json::{Value, json};

use super::{Draw, cluster, kv, lease, lock, maintenance, txn};
use crate::twin::client::gateway::value_of;
use crate::twin::client::schema;
use crate::twin::client::schema::Schema;
use crate::twin::script::step::{Act, Step};

/// Paths that do not exist, or that belong to an older API.
const PATHS: [&str; 6] =
    ["/v3/kv/range/", "/v3/nothing", "/v3alpha/kv/range", "/v3beta/kv/range", "/v3/", "/v2/keys"];

/// Characters with a meaning in JSON, and some that are not allowed there.
const CHARACTERS: [&str; 17] =
    ["{", "}", "[", "]", "\"", ",", ":", "\\", "0", "-", ".", "e", "n", " ", "\u{1}", "é", "/"];

/// Generates at least one step.
pub(super) fn steps(draw: &mut Draw, schema: &Schema) -> Vec<Step> {
    let step = match draw.below(100) {
        0..40 => kv::step(draw),
        40..60 => txn::step(draw),
        60..80 => lease::steps(draw).remove(0),
        80..85 => maintenance::steps(draw, 1).remove(0),
        85..90 => cluster::steps(draw, 1).remove(0),
        90..95 => Step::call("Auth.UserAdd", "name:\"a\",options:{no_password:true}"),
        _ => lock::Contest::default().steps(draw).remove(0),
    };
    let Some((path, json)) = as_json(draw, schema, &step) else { return vec![step] };
    let path = if draw.chance(3) { draw.pick(&PATHS).to_owned() } else { path };
    // An unknown alarm action crashes etcd, and a raised alarm would block most later writes.
    if path.ends_with("/alarm") {
        return vec![Step::call("Maintenance.Alarm", "")];
    }
    // `member/add` is not mutated: it could add a voter that never starts, and both clusters would
    // lose their quorum.
    let body = if draw.chance(70) && !path.ends_with("/member/add") {
        changed(draw, json)
    } else {
        json.to_string()
    };
    // A script's line cannot end with spaces.
    vec![Act::Post { path, body: body.trim().to_owned() }.into()]
}

/// The path and the JSON of a call. `None` if the gateway does not support the call, if it is a
/// stream, or if its message has placeholders or raw bytes.
fn as_json(draw: &mut Draw, schema: &Schema, step: &Step) -> Option<(String, Value)> {
    let Act::Call { method, message } = &step.act else { return None };
    if message.contains('$') || message.starts_with("raw ") {
        return None;
    }
    let method = schema.method(method).ok()?;
    let path = method.json.filter(|_| !method.streams)?;
    let message = schema::encode(message, &method.input).ok()?;
    let message = schema::decode(&message, &method.input).ok()?;
    let style = SerializeOptions::new()
        .use_proto_field_name(draw.chance(50))
        .use_enum_numbers(draw.chance(50))
        .stringify_64_bit_integers(draw.chance(50))
        .skip_default_fields(draw.chance(80));
    Some((path, value_of(&message, &style).ok()?))
}

fn changed(draw: &mut Draw, mut json: Value) -> String {
    let text = json.to_string();
    match draw.below(100) {
        0..60 => {
            let count = count(&json);
            let nth = draw.below(count);
            let value = other(draw);
            *node(&mut json, &mut { nth }).expect("there are so many values") = value;
            json.to_string()
        }
        60..75 => {
            let field = draw.pick(&[
                "\"nothing\":1",
                "\"key\":\"YQ==\"",
                "\"Key\":\"YQ==\"",
                "\"limit\":1,\"limit\":2",
                "\"range_end\":\"\",\"rangeEnd\":\"\"",
                "\"key\":null",
                "\"@type\":\"x\"",
                "\"\":1",
            ]);
            text.replacen('{', &format!("{{{field}{}", if text == "{}" { "" } else { "," }), 1)
        }
        75..85 => cut(draw, &text).0.to_owned(),
        85..95 => {
            let (before, after) = cut(draw, &text);
            let letter = draw.pick(&CHARACTERS);
            // Puts no junk into a quoted number: etcd would ignore the rest of it, and the stores
            // would differ.
            let digits = before.trim_end_matches(|it: char| it.is_ascii_digit() || it == '-');
            let is_in_number = digits.len() < before.len() && digits.ends_with('"');
            if is_in_number && !"0-.en\"".contains(letter) {
                text
            } else {
                format!("{before}{letter}{after}")
            }
        }
        _ => text + draw.pick(&[" x", "{}", ",", "]", "null"]),
    }
}

/// A random value, which mostly has the wrong type for its field.
fn other(draw: &mut Draw) -> Value {
    let values = [
        json!(null),
        json!(true),
        json!("true"),
        json!(0),
        json!(-1),
        json!(1.0),
        json!(1.5),
        json!(1e3),
        json!("1e3"),
        json!(1e300),
        json!(u64::MAX),
        json!(i64::MIN),
        json!("9223372036854775808"),
        json!("-9223372036854775808"),
        json!(" 5"),
        json!("05"),
        json!("+5"),
        json!("5.0"),
        json!(""),
        json!("YQ"),
        json!("YQ=="),
        json!("YQ="),
        json!("_-8"),
        json!("/+8="),
        json!("Y Q="),
        json!("YR=="),
        json!("é"),
        json!("ASCEND"),
        json!("VALUE"),
        json!("nothing"),
        json!([]),
        json!([null]),
        json!({}),
        json!({"key": "YQ=="}),
    ];
    values[draw.below(values.len())].clone()
}

fn cut<'a>(draw: &mut Draw, text: &'a str) -> (&'a str, &'a str) {
    let ends: Vec<usize> = text.char_indices().map(|(at, _)| at).collect();
    text.split_at(ends[draw.below(ends.len())])
}

/// The number of values in `json`, including `json` itself.
fn count(json: &Value) -> usize {
    1 + match json {
        Value::Object(fields) => fields.values().map(count).sum(),
        Value::Array(values) => values.iter().map(count).sum(),
        _ => 0,
    }
}

/// The `nth` value in `json`, counted depth first. `json` itself has the number 0.
fn node<'a>(json: &'a mut Value, nth: &mut usize) -> Option<&'a mut Value> {
    if *nth == 0 {
        return Some(json);
    }
    *nth -= 1;
    match json {
        Value::Object(fields) => fields.values_mut().find_map(|value| node(value, nth)),
        Value::Array(values) => values.iter_mut().find_map(|value| node(value, nth)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_values_are_numbered_depth_first() {
        let json = json!({"a": [1, {"b": 2}], "c": 3});
        assert_eq!(count(&json), 6);
        let at = |nth: usize| node(&mut json.clone(), &mut { nth }).map(|value| value.to_string());
        let all: Vec<_> = (1..7).map(at).collect();
        let text = |text: &str| Some(text.to_owned());
        let expected =
            [text("[1,{\"b\":2}]"), text("1"), text("{\"b\":2}"), text("2"), text("3"), None];
        assert_eq!(all, expected);
    }
}
