//! The tree of a YAML document. Unlike the values of `serde_json`, it has places and repeated keys.
//!
//! Worked example: `a: [1.10, x]` is a `Mapping` whose value is a `List` of a `Word` and a `Text`.

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Spanned, Tagged};

pub(super) enum Node {
    Nothing,
    Text(String),
    /// A number or a boolean. Its spelling is taken from the file, because `1.10` may be a name.
    Word,
    List(Vec<Spanned<Node>>),
    Mapping(Vec<Pair>),
}

pub(super) type Pair = (Spanned<Node>, Spanned<Node>);

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Node, D::Error> {
        match Tagged::deserialize(from)? {
            Tagged(Untagged(Node::Text(text)), Some(tag)) if BINARY.contains(&&*tag) => {
                let bytes = BASE64_STANDARD.decode(text.replace(char::is_whitespace, ""));
                let bytes = bytes.map_err(|_| Error::custom("!!binary needs base64"))?;
                Ok(Node::Text(String::from_utf8_lossy(&bytes).into_owned()))
            }
            Tagged(Untagged(node), _) => Ok(node),
        }
    }
}

const BINARY: [&str; 2] = ["!!binary", "tag:yaml.org,2002:binary"];

struct Untagged(Node);

impl<'de> Deserialize<'de> for Untagged {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Untagged, D::Error> {
        from.deserialize_any(Builder).map(Untagged)
    }
}

struct Builder;

macro_rules! words {
    ($($visit:ident: $kind:ty),*) => {$(
        fn $visit<E: Error>(self, _: $kind) -> Result<Node, E> {
            Ok(Node::Word)
        }
    )*};
}

impl<'de> Visitor<'de> for Builder {
    type Value = Node;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a value")
    }

    words!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_i128: i128, visit_u128: u128, visit_f64: f64);

    fn visit_unit<E: Error>(self) -> Result<Node, E> {
        Ok(Node::Nothing)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Node, E> {
        Ok(Node::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose())
            .collect::<Result<_, _>>()
            .map(Node::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| pairs.next_entry().transpose())
            .collect::<Result<_, _>>()
            .map(Node::Mapping)
    }
}
