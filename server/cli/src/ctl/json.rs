//! Writes JSON like Go's `encoding/json`: fields in their order, no blanks, base64 for bytes.
//!
//! Laws: 1. `<`, `>`, `&`, U+2028 and U+2029 are escaped, and bytes that are not UTF-8 become
//! U+FFFD; 2. fields keep the order in which they are added, so they are not in a sorted map; 3.
//! [`Object::opt`] leaves out zero values, [`Object::add`] keeps them.
//!
//! Worked example: an object with `opt("revision", 0)` and `add("TTL", 7)` is `{"TTL":7}`.

use std::fmt::{self, Display, Formatter, Write};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Serialize, Serializer};
use serde_json::Value;

/// A value whose objects keep their order. Those of [`Value`] are sorted.
#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    Plain(Value),
    Array(Vec<Json>),
    Object(Object),
}

/// Fields in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Object(Vec<(&'static str, Json)>);

impl Object {
    pub fn add(mut self, name: &'static str, value: impl Into<Json>) -> Object {
        self.0.push((name, value.into()));
        self
    }

    /// Adds a field unless its value is zero, empty or false.
    pub fn opt(self, name: &'static str, value: impl Into<Json>) -> Object {
        let value = value.into();
        if value.is_zero() { self } else { self.add(name, value) }
    }

    /// Adds a field if there is a value, even an empty one.
    pub fn maybe(self, name: &'static str, value: Option<Object>) -> Object {
        match value {
            Some(value) => self.add(name, value),
            None => self,
        }
    }

    pub fn join(mut self, other: Object) -> Object {
        self.0.extend(other.0);
        self
    }
}

impl Json {
    pub const NULL: Json = Json::Plain(Value::Null);

    fn is_zero(&self) -> bool {
        match self {
            Json::Plain(value) => value.is_null() || *value == false || *value == 0 || value == "",
            Json::Array(items) => items.is_empty(),
            Json::Object(_) => false,
        }
    }

    /// Bytes, in base64.
    pub fn bytes(bytes: &[u8]) -> Json {
        BASE64_STANDARD.encode(bytes).into()
    }

    pub fn array<T, J: Into<Json>>(items: &[T], each: impl Fn(&T) -> J) -> Json {
        Json::Array(items.iter().map(|item| each(item).into()).collect())
    }

    /// Null instead of an empty array, as Go prints a list to which nothing was appended.
    pub fn or_null(self) -> Json {
        if self.is_zero() { Json::NULL } else { self }
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self {
            Json::Plain(value) => value.serialize(out),
            Json::Array(items) => out.collect_seq(items),
            Json::Object(Object(fields)) => out.collect_map(fields.iter().map(|it| (it.0, &it.1))),
        }
    }
}

impl Display for Json {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let text = serde_json::to_string(self).map_err(|_| fmt::Error)?;
        // These characters can stand only within a string.
        text.chars().try_for_each(|letter| match letter {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => write!(out, "\\u{:04x}", letter as u32),
            plain => out.write_char(plain),
        })
    }
}

impl From<Object> for Json {
    fn from(object: Object) -> Json {
        Json::Object(object)
    }
}

impl<T: Into<Value>> From<T> for Json {
    fn from(value: T) -> Json {
        Json::Plain(value.into())
    }
}
