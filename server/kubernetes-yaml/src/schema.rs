//! The messages of Kubernetes' built-in kinds, read from `schema/messages.txt` at the first use.
//!
//! A message is a line `<apiVersion>.<name>`. An indented line follows for each field, with its
//! number, its name in JSON, its [`Shape`], its type, and its [`Rule`] if it has one.
//!
//! Worked example: ` 1 replicas one int32` has no rule `omit`, so `replicas: 0` is shown.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Map, Value};

pub(crate) struct Field {
    pub(crate) number: u64,
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    /// The name of a message, or a type such as `string` or `time`, which has no dot.
    pub(crate) type_name: &'static str,
    pub(crate) rule: Option<Rule>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Shape {
    One,
    List,
    /// The keys are strings, and the values have the field's type.
    Map,
}

/// How a field's JSON form differs from protobuf. Without a rule, a field is shown if and only if
/// it is stored.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Rule {
    /// The field is left out if it is zero, false or empty.
    Omit,
    /// The field is `null` if it is not stored.
    Null,
    /// The fields of this message appear among those of its parent.
    Inline,
}

pub(crate) fn message(name: &str) -> Option<&'static [Field]> {
    MESSAGES.get(name).map(Vec::as_slice)
}

/// The `apiVersion` and the `kind` of an object, if both are well-formed.
pub(crate) fn type_of(object: &Map<String, Value>) -> Option<(&str, &str)> {
    let name = |key| object.get(key)?.as_str().filter(|text| is_name(text));
    name("apiVersion").zip(name("kind"))
}

/// Whether Kubernetes could accept the text as a kind, an API version, or the key of an annotation.
pub(crate) fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._/".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// The length of a DNS name, a slash and a DNS label.
const NAME_BYTES_MAX: usize = 253 + 1 + 63;

static MESSAGES: LazyLock<BTreeMap<&str, Vec<Field>>> = LazyLock::new(|| {
    let lines = include_str!("../schema/messages.txt").lines();
    let mut lines = lines.filter(|line| !line.starts_with('#')).peekable();
    let mut messages = BTreeMap::new();
    while let Some(name) = lines.next() {
        let fields = std::iter::from_fn(|| lines.next_if(|line| line.starts_with(' ')));
        let fields = fields.map(|line| field(line).expect("every test reads the whole schema"));
        messages.insert(name, fields.collect());
    }
    messages
});

fn field(line: &'static str) -> Option<Field> {
    let mut words = line.split_ascii_whitespace();
    Some(Field {
        number: words.next()?.parse().ok()?,
        name: words.next()?,
        shape: match words.next()? {
            "one" => Shape::One,
            "list" => Shape::List,
            "map" => Shape::Map,
            _ => return None,
        },
        type_name: words.next()?,
        rule: match words.next() {
            None => None,
            Some("omit") => Some(Rule::Omit),
            Some("null") => Some(Rule::Null),
            Some("inline") => Some(Rule::Inline),
            Some(_) => return None,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The decoder's recursion ends only because the schema has no cycle.
    #[test]
    fn the_schema_is_complete_and_has_no_cycle() {
        fn check(name: &str, depth: usize) {
            let simple =
                "string bytes bool int32 int64 time microtime quantity intorstring json strings";
            assert!(depth < 20, "{name} lies too deep");
            match message(name) {
                Some(fields) => fields.iter().for_each(|field| check(field.type_name, depth + 1)),
                None => assert!(simple.split(' ').any(|known| known == name), "{name} is unknown"),
            }
        }
        assert!(MESSAGES.len() > 500);
        MESSAGES.keys().for_each(|name| check(name, 0));
    }
}
