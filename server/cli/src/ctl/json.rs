//! Writes JSON like Go's `encoding/json`: fields in their order, no blanks, base64 for bytes.
//!
//! Laws: 1. `<`, `>`, `&`, U+2028 and U+2029 are escaped, and bytes that are not UTF-8 become
//! U+FFFD; 2. fields keep the order in which they are added, so they are not in a sorted map; 3.
//! [`Object::opt`] leaves out zero values, [`Object::add`] keeps them.
//!
//! Worked example: an object with `opt("revision", 0)` and `add("TTL", 7)` is `{"TTL":7}`.

use std::fmt::{self, Display, Formatter, Write};

use base64::prelude::{BASE64_STANDARD, Engine as _};

#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    Null,
    Bool(bool),
    /// A signed or unsigned number of 64 bits.
    Number(i128),
    Text(String),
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
    fn is_zero(&self) -> bool {
        match self {
            Json::Null | Json::Bool(false) | Json::Number(0) => true,
            Json::Text(text) => text.is_empty(),
            Json::Array(items) => items.is_empty(),
            Json::Bool(_) | Json::Number(_) | Json::Object(_) => false,
        }
    }

    /// Bytes, in base64.
    pub fn bytes(bytes: &[u8]) -> Json {
        Json::Text(BASE64_STANDARD.encode(bytes))
    }

    pub fn array<T>(items: &[T], each: impl Fn(&T) -> Json) -> Json {
        Json::Array(items.iter().map(each).collect())
    }
}

impl Display for Json {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Json::Null => out.write_str("null"),
            Json::Bool(value) => write!(out, "{value}"),
            Json::Number(value) => write!(out, "{value}"),
            Json::Text(text) => write_text(text, out),
            Json::Array(items) => {
                out.write_char('[')?;
                for (at, item) in items.iter().enumerate() {
                    write!(out, "{}{item}", if at == 0 { "" } else { "," })?;
                }
                out.write_char(']')
            }
            Json::Object(Object(fields)) => {
                out.write_char('{')?;
                for (at, (name, value)) in fields.iter().enumerate() {
                    write!(out, "{}\"{name}\":{value}", if at == 0 { "" } else { "," })?;
                }
                out.write_char('}')
            }
        }
    }
}

fn write_text(text: &str, out: &mut Formatter<'_>) -> fmt::Result {
    out.write_char('"')?;
    for letter in text.chars() {
        match letter {
            '"' => out.write_str("\\\"")?,
            '\\' => out.write_str("\\\\")?,
            '\n' => out.write_str("\\n")?,
            '\r' => out.write_str("\\r")?,
            '\t' => out.write_str("\\t")?,
            '\x08' => out.write_str("\\b")?,
            '\x0c' => out.write_str("\\f")?,
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..='\x1f' => {
                write!(out, "\\u{:04x}", letter as u32)?;
            }
            plain => out.write_char(plain)?,
        }
    }
    out.write_char('"')
}

impl From<Object> for Json {
    fn from(object: Object) -> Json {
        Json::Object(object)
    }
}

impl From<bool> for Json {
    fn from(value: bool) -> Json {
        Json::Bool(value)
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        Json::Text(text.to_owned())
    }
}

impl From<i64> for Json {
    fn from(value: i64) -> Json {
        Json::Number(value.into())
    }
}

impl From<u64> for Json {
    fn from(value: u64) -> Json {
        Json::Number(value.into())
    }
}
