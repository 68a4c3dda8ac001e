//! Decodes an `mvccpb.KeyValue`, as a client does. [`crate::model::encode`] encodes one.

use bytes::Bytes;

use super::wire::answer::{copied, odd};
use super::wire::protobuf::fields;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pair {
    pub key: Bytes,
    pub created: i64,
    /// The revision of its last change.
    pub modified: i64,
    /// The number of puts since its creation.
    pub version: i64,
    pub value: Bytes,
    pub lease: i64,
}

impl Pair {
    /// Decodes a pair, or returns `None` if the bytes are malformed.
    pub fn decode(from: &[u8]) -> Option<Pair> {
        let mut pair = Pair::default();
        let read = fields(from, |field, value| {
            match field {
                1 => pair.key = copied(value)?,
                2 => pair.created = value.int()?,
                3 => pair.modified = value.int()?,
                4 => pair.version = value.int()?,
                5 => pair.value = copied(value)?,
                6 => pair.lease = value.int()?,
                _ => return odd(field),
            }
            Ok(())
        });
        read.ok().map(|()| pair)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::RevSub;

    use super::*;
    use crate::model::{Version, encode};

    #[test]
    fn decode_reads_what_the_model_encodes_and_refuses_truncated_pairs() {
        let value = Some(Bytes::from_static(b"value"));
        let version = Version { at: RevSub::new(300, 1), created: 7, version: 2, lease: -9, value };
        let encoded = encode(b"key", &version);
        let pair = Pair::decode(&encoded).expect("it is well formed");
        assert_eq!((pair.modified, pair.created, pair.version, pair.lease), (300, 7, 2, -9));
        assert_eq!((&pair.key[..], &pair.value[..]), (&b"key"[..], &b"value"[..]));
        assert_eq!(Pair::decode(&encoded[..encoded.len() - 1]), None);
    }
}
