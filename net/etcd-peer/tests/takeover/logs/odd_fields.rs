//! Makes gRPC calls with fields that no generated client sends: unknown ones, wrong wire types, deep
//! groups, numbers with needless bytes, and a megabyte of padding.

use holdfast_core::api::request::{Identity, Op};
use holdfast_etcd_peer::entry::to_etcd;
use holdfast_net::proto::DESCRIPTORS;
use prost::bytes::{Buf, BufMut};
use prost::encoding::{
    self, DecodeContext, WireType, decode_key, decode_varint, encode_varint, skip_field,
};
use prost::{DecodeError, Message};
use prost_reflect::{DescriptorPool, MessageDescriptor};

use crate::draw::{Draw, own_entry};

/// The gRPC path for each kind of request in etcd's log.
const PATHS: [(u32, &str); 16] = [
    (4, "/etcdserverpb.KV/Put"),
    (5, "/etcdserverpb.KV/DeleteRange"),
    (6, "/etcdserverpb.KV/Txn"),
    (7, "/etcdserverpb.KV/Compact"),
    (8, "/etcdserverpb.Lease/LeaseGrant"),
    (9, "/etcdserverpb.Lease/LeaseRevoke"),
    (10, "/etcdserverpb.Maintenance/Alarm"),
    (1100, "/etcdserverpb.Auth/UserAdd"),
    (1101, "/etcdserverpb.Auth/UserDelete"),
    (1103, "/etcdserverpb.Auth/UserChangePassword"),
    (1104, "/etcdserverpb.Auth/UserGrantRole"),
    (1105, "/etcdserverpb.Auth/UserRevokeRole"),
    (1200, "/etcdserverpb.Auth/RoleAdd"),
    (1201, "/etcdserverpb.Auth/RoleDelete"),
    (1203, "/etcdserverpb.Auth/RoleGrantPermission"),
    (1204, "/etcdserverpb.Auth/RoleRevokePermission"),
];

/// A message that is sent as it is.
pub(super) struct Encoded(Vec<u8>);

impl Message for Encoded {
    fn encode_raw(&self, out: &mut impl BufMut) {
        out.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        _: u32,
        _: WireType,
        _: &mut impl Buf,
        _: DecodeContext,
    ) -> Result<(), DecodeError> {
        unreachable!("it is never received")
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

pub(super) struct OddFields(DescriptorPool);

impl OddFields {
    pub(super) fn new() -> OddFields {
        OddFields(DescriptorPool::decode(DESCRIPTORS).expect("the build has written them"))
    }

    /// The path and the request for an operation. `None` if [`PATHS`] lacks its method.
    pub(super) fn call(&self, op: Op, draw: &mut Draw) -> Option<(&'static str, Encoded)> {
        let mut data = to_etcd(&own_entry(Identity::default(), op)).ok()?.data;
        let ((kind, _), length) = (decode_key(&mut data).ok()?, decode_varint(&mut data).ok()?);
        let (_, path) = PATHS.into_iter().find(|(known, _)| *known == kind)?;
        let (service, name) = path[1..].split_once('/')?;
        let method = self.0.get_service_by_name(service)?.methods().find(|it| it.name() == name)?;
        let mut request = with_nested(&method.input(), &data[..length as usize], draw);
        request.extend(odd_field(&method.input(), draw));
        Some((path, Encoded(request)))
    }
}

/// Copies a message, and adds odd fields to some of the messages in it.
fn with_nested(of: &MessageDescriptor, mut rest: &[u8], draw: &mut Draw) -> Vec<u8> {
    let mut out = Vec::new();
    while let (start, Ok((number, form))) = (rest, decode_key(&mut rest)) {
        if let Some(inner) = of.get_field(number).and_then(|it| it.kind().as_message().cloned()) {
            let length = decode_varint(&mut rest).expect("it is sound") as usize;
            let mut nested =
                with_nested(&inner, rest.split_off(..length).expect("it is whole"), draw);
            if draw.rng.chance(25) {
                nested.extend(odd_field(&inner, draw));
            }
            encoding::bytes::encode(number, &nested, &mut out);
        } else {
            skip_field(form, number, &mut rest, DecodeContext::default()).expect("it is sound");
            out.extend(&start[..start.len() - rest.len()]);
        }
    }
    out
}

fn odd_field(of: &MessageDescriptor, draw: &mut Draw) -> Vec<u8> {
    let (number, form) =
        (draw.pick(&[1, 2, 3, 4, 15, 100, 2000, (1 << 29) - 1]), draw.pick(&[0, 1, 2, 3, 5]));
    let key = |form: u64| {
        let mut key = Vec::new();
        encode_varint(u64::from(number) << 3 | form, &mut key);
        key
    };
    match form {
        // A known field with its correct wire type would change the operation, so draw again.
        _ if of.get_field(number).is_some_and(|it| it.kind().wire_type() as u64 == form) => {
            odd_field(of, draw)
        }
        0 => [key(0), vec![0x80; draw.pick(&[0, 9])], vec![draw.pick(&[0, 1, 0x7f])]].concat(),
        2 => {
            let (bytes, mut out) = (if draw.rng.chance(3) { 1 << 20 } else { 3 }, Vec::new());
            encoding::bytes::encode(number, &vec![0xff; bytes], &mut out);
            out
        }
        3 => {
            let depth = draw.pick(&[1, 2, 300]);
            [key(3).repeat(depth), vec![0x08, 0x07], key(4).repeat(depth)].concat()
        }
        _ => [key(form), vec![7; if form == 1 { 8 } else { 4 }]].concat(),
    }
}
