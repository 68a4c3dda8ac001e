//! Takes a request from etcd's log, and removes the fields that etcd skips.
//!
//! etcd logs the unknown fields of a request, and since 3.7 also those with a wrong wire type. prost
//! refuses the second kind. etcd also checks the groups and the numbers in such fields less strictly.
//!
//! Worked example: `08 3c 11 07 00×7` is a LeaseGrant whose id is a fixed64. `08 3c` is left.

use bytes::Bytes;
use holdfast_core::support::varint::take_wrapping_varint;
use prost::encoding::bytes::encode as put_field;
use prost_reflect::{Kind, MessageDescriptor};

use crate::wire::mistyped::POOL;
use crate::wire::read::TXN_DEPTH_MAX;

/// Each level of a transaction takes two nested messages, and the innermost operation adds its request.
const DEPTH_MAX: usize = 2 * TXN_DEPTH_MAX + 1;

/// Strips unknown fields from an `etcdserverpb.{name}Request`. `None` if `message` is malformed.
pub(super) fn of(name: &str, message: &[u8]) -> Option<Bytes> {
    let descriptor = POOL.get_message_by_name(&format!("etcdserverpb.{name}Request"))?;
    filtered(&descriptor, message, DEPTH_MAX).map(Bytes::from)
}

fn filtered(descriptor: &MessageDescriptor, mut rest: &[u8], depth_left: usize) -> Option<Vec<u8>> {
    let (mut known, mut open_groups, depth_left) =
        (Vec::new(), 0_usize, depth_left.checked_sub(1)?);
    while !rest.is_empty() {
        let (start, key) = (rest, take_wrapping_varint(&mut rest)?);
        let length = match key & 7 {
            0 => take_wrapping_varint(&mut rest).map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(take_wrapping_varint(&mut rest)?).ok()?,
            mark @ (3 | 4) => {
                open_groups =
                    if mark == 3 { open_groups + 1 } else { open_groups.checked_sub(1)? };
                continue;
            }
            5 => 4,
            _ => return None,
        };
        let content = rest.split_off(..length)?;
        let field = u32::try_from(key >> 3).ok().and_then(|number| descriptor.get_field(number));
        let Some(field) =
            field.filter(|it| open_groups == 0 && it.kind().wire_type() as u64 == key & 7)
        else {
            continue;
        };
        match field.kind() {
            Kind::Message(inner) => {
                put_field(field.number(), &filtered(&inner, content, depth_left)?, &mut known);
            }
            // etcd 3.6 accepts bytes that are not UTF-8 here. It does not use such a password, and
            // refuses such a hash.
            Kind::String if matches!(field.name(), "password" | "hashedPassword") => {
                let text = String::from_utf8_lossy(content).into_owned();
                put_field(field.number(), &text.into_bytes(), &mut known);
            }
            _ => known.extend_from_slice(&start[..start.len() - rest.len()]),
        }
    }
    (open_groups == 0).then_some(known)
}
