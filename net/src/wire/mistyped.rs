//! Removes the known fields that have a wrong wire type from a request. Go's protobuf skips such fields,
//! and prost refuses the message.
//!
//! Law: all other bytes stay as they are, so prost still refuses a message that is malformed in another way.
//!
//! Worked example: `08 07 0a 01 62` is a LeaseRevokeRequest with the id 7, and then with the id as bytes.
//! `08 07` is left.

use std::sync::LazyLock;

use prost::encoding::bytes::encode as put_field;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};

use crate::proto::DESCRIPTORS;

pub(super) static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("the build has written them"));

/// prost refuses messages that are nested deeper than this.
const DEPTH_MAX: usize = 100;

/// The message without its fields of a wrong wire type. `name` is the full name of its type. `None`
/// if the bytes are not a message.
pub(super) fn removed(name: &str, message: &[u8]) -> Option<Vec<u8>> {
    filtered(&POOL.get_message_by_name(name)?, message, DEPTH_MAX)
}

fn filtered(descriptor: &MessageDescriptor, mut rest: &[u8], depth_left: usize) -> Option<Vec<u8>> {
    let (mut kept, depth_left) = (Vec::new(), depth_left.checked_sub(1)?);
    while !rest.is_empty() {
        let start = rest;
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let mut content = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        let field = descriptor.get_field(number);
        let is_packed = wire_type == WireType::LengthDelimited;
        match field.map(|field| (field.kind(), field.is_list() && is_packed)) {
            Some((kind, false)) if kind.wire_type() != wire_type => {}
            Some((Kind::Message(inner), _)) => {
                let length = usize::try_from(decode_varint(&mut content).ok()?).ok()?;
                let inner = filtered(&inner, content.get(..length)?, depth_left)?;
                put_field(number, &inner, &mut kept);
            }
            _ => kept.extend_from_slice(&start[..start.len() - rest.len()]),
        }
    }
    Some(kept)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_core::support::rng::Rng;
    use prost::Message;

    use crate::proto::etcdserverpb as pb;
    use crate::wire::decode_request;

    fn watch(bytes: &[u8]) -> Option<pb::WatchRequest> {
        decode_request(&Bytes::copy_from_slice(bytes)).ok()
    }

    #[test]
    fn a_wrong_wire_type_is_skipped_at_any_depth() {
        let plain =
            watch(b"\x0a\x07\x0a\x01k\x2a\x02\x00\x01").expect("it is a watch with filters");
        assert_eq!(watch(b"\x08\x05\x0a\x09\x0a\x01k\x08\x01\x2a\x02\x00\x01"), Some(plain));
        for malformed in [&b"\x08\x05\x0a\x09"[..], b"\x08\x05\x00\x00", b"\x0b\x14", b"\x08"] {
            assert_eq!(watch(malformed), None, "{malformed:?}");
        }
        let name = Bytes::from_static(b"\x08\x05\x0a\x01\xff");
        assert!(decode_request::<pb::AuthRoleAddRequest>(&name).is_err(), "it is not UTF-8");
    }

    #[test]
    fn a_message_that_prost_reads_keeps_its_meaning() {
        let (mut rng, mut readable) = (Rng::new(1), 0);
        let alphabet = [0, 1, 2, 3, 4, 0x08, 0x0a, 0x0b, 0x0c, 0x0d, 0x10, 0x12, 0x1a, 0x2a, 0x80];
        for _ in 0..50_000 {
            let length = rng.below(9);
            let bytes = Vec::from_iter((0..length).map(|_| alphabet[rng.below(15) as usize]));
            let rest = super::removed("etcdserverpb.WatchRequest", &bytes);
            if let Ok(request) = pb::WatchRequest::decode(&bytes[..]) {
                assert_eq!(watch(&rest.expect("it is a message")), Some(request), "{bytes:?}");
                readable += usize::from(length > 3);
            }
        }
        assert!(readable > 100, "{readable}");
    }
}
