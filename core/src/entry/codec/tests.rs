//! Examples of the codec; the round trip over random commands is in `tests/properties/codec.rs`.

use super::*;
use crate::api::membership::{MemberChange, Version};
use crate::api::request::{Identity, Put, TakeoverOp};
use crate::fencing::marker::{History, Marker};
use crate::id::{Incarnation, MemberId, RequestId, Revision};
use crate::takeover::Release;

fn put(key: &'static [u8], value: &'static [u8]) -> Command {
    let id = RequestId { member: MemberId(1), incarnation: Incarnation(2), sequence: 5 };
    let put =
        Put { key: Bytes::from_static(key), value: Bytes::from_static(value), ..Put::default() };
    Command::new(id, Identity::default(), Op::Put(put))
}

fn nested(depth: usize) -> Command {
    let mut txn = Txn::default();
    for _ in 1..depth {
        txn = Txn { success: vec![TxnOp::Txn(Box::new(txn))], ..Txn::default() };
    }
    Command { op: Op::Txn(txn), ..put(b"", b"") }
}

#[test]
fn a_put_is_encoded_as_in_the_worked_example() {
    let command = put(b"a", b"b");
    let mut expected = vec![1, 1];
    expected.extend(1u64.to_le_bytes());
    expected.extend(2u64.to_le_bytes());
    expected.extend([5, 0, 0, 1, 0, 1, b'a', 1, b'b']);
    assert_eq!(encode_entry(std::slice::from_ref(&command)), expected);
    assert_eq!(encoded_len(&command), expected.len() - 2);
    assert_eq!(decode_entry(&expected.into()), Ok(vec![command]));
}

#[test]
fn keys_and_values_are_slices_of_the_entry() {
    let data = encode_entry(&[put(b"key", b"value")]);
    let Op::Put(put) = &decode_entry(&data).expect("just encoded")[0].op else {
        panic!("a put came back as something else");
    };
    assert!(data.as_ptr_range().contains(&put.value.as_ptr()));
}

#[test]
fn nesting_depth_is_limited_in_both_encoding_and_decoding() {
    let deepest = nested(TXN_DEPTH_MAX);
    let data = encode_entry(std::slice::from_ref(&deepest));
    assert_eq!(decode_entry(&data), Ok(vec![deepest]));
    assert_eq!(encoded_len(&nested(TXN_DEPTH_MAX + 1)), usize::MAX);

    // Insert one more level by hand: a transaction without compares, whose only operation is a
    // transaction.
    let mut deeper = data.to_vec();
    let op = 2 + 16 + 3;
    deeper.splice(op + 1..op + 1, [0, 1, 4]);
    deeper.push(0);
    let error = decode_entry(&deeper.into()).expect_err("one too deep");
    assert_eq!(error.problem, Problem::Depth);
}

#[test]
fn the_error_for_an_unknown_version_advises_an_upgrade() {
    let error = decode_entry(&Bytes::from_static(&[9, 0])).expect_err("no such version");
    assert_eq!(
        error.to_string(),
        "entry codec version 9 is newer than this program's 3: upgrade it"
    );
}

#[test]
fn every_prefix_of_an_entry_is_an_error() {
    let data = encode_entry(&[put(b"key", b"value"), nested(3)]);
    for len in 1..data.len() {
        let error = decode_entry(&data.slice(..len)).expect_err("cut off");
        assert!(error.offset <= len, "{error}");
    }
    let mut longer = data.to_vec();
    longer.push(0);
    let error = decode_entry(&longer.into()).expect_err("too long");
    assert_eq!(error, CodecError { offset: data.len(), problem: Problem::Trailing });
}

/// The released decoder does not know timestamps, so a timestamp must decode as an ordinary command.
#[test]
fn a_time_decodes_as_an_audit_command_without_digests() {
    let commands = vec![put(b"a", b"b"); 127];
    let plain = encode_entry(&commands);
    let id = RequestId { member: MemberId(0), incarnation: Incarnation(1 << 40), sequence: 0 };
    let audit = crate::api::audit::Audit { from: crate::id::Index(0), digests: Vec::new() };
    let date = Command::new(id, Identity::default(), Op::Audit(audit));
    let dated = with_time(&plain, 1 << 40);
    assert_eq!(dated, encode_entry(&[vec![date], commands].concat()));
    assert_eq!((time_of(&dated), time_of(&plain), time_of(&[])), (Some(1 << 40), None, None));
    assert_eq!(with_time(&Bytes::new(), 5), Bytes::new());
}

/// An entry with one command, which has this encoded operation and otherwise zeros.
fn entry_of(op: &[&[u8]]) -> Bytes {
    [&[1, 1][..], &[0; 19], &op.concat()].concat().into()
}

fn plain(op: Op) -> Command {
    Command::new(RequestId::default(), Identity::default(), op)
}

const VARINT_MAX: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";

#[test]
fn takeover_steps_have_a_fixed_encoding_and_irregular_forms_decode_the_same() {
    let downgrade = TakeoverOp::Downgrade { target: Some(Version { major: 3, minor: 6 }) };
    let switch = TakeoverOp::Switch { members: vec![MemberId(5 << 32 | 4)] };
    let cases: [(TakeoverOp, &[&[u8]]); 4] = [
        (TakeoverOp::Nothing, &[b"\0", b"\x01\x09\0\0\0", b"\x02\x01\0\0\0\x03\0\0\0"]),
        (TakeoverOp::Downgrade { target: None }, &[b"\x01\x01\0\0\0"]),
        (downgrade, &[b"\x03\x01\0\0\0\x03\0\0\0\x06\0\0\0", b"\x03\x01\0\0\0\x03odd\x06odd"]),
        (
            switch,
            &[b"\x03\x02\0\0\0\x05\0\0\0\x04\0\0\0", b"\x04\x02\0\0\0\x05\0\0\0\x04\0\0\0half"],
        ),
    ];
    for (op, forms) in cases {
        let commands = vec![plain(Op::Takeover(op))];
        let entry = |digests: &[u8]| entry_of(&[b"\x61", VARINT_MAX, digests]);
        assert_eq!(encode_entry(&commands), entry(forms[0]));
        assert_eq!(encoded_len(&commands[0]), entry(forms[0]).len() - 2);
        for form in forms {
            assert_eq!(decode_entry(&entry(form)).as_ref(), Ok(&commands));
        }
    }
}

#[test]
fn the_etcd_release_in_a_command_has_a_fixed_encoding() {
    let sent = vec![Command::of_etcd(Release(3, 6, 12), 9, Identity::default(), Op::AlarmList)];
    let data = Bytes::from_static(b"\x01\x01\0\0\0\0\0\0\0\0\x0c\x06\x03\0\0\0\0\0\x09\0\0\x07");
    assert_eq!(encode_entry(&sent), data);
    assert_eq!(decode_entry(&data), Ok(sent));
    for (member, run) in [(1, 0x03_060c), (0, 0x060c), (0, 0x0103_060c)] {
        let other = vec![Command::own(MemberId(member), Incarnation(run), Op::AlarmList)];
        assert_eq!(decode_entry(&encode_entry(&other)), Ok(other));
    }
}

#[test]
fn history_markers_have_a_fixed_encoding() {
    let forced = Marker::of_forced_start(Incarnation(8 << 32 | 1));
    let begin = plain(Op::Member(MemberChange::BeginHistory(forced)));
    let entry = |max: &[u8]| entry_of(&[b"\x40\x09\0\0\0\x02\xff\xff\xff\0\x01", max]);
    assert_eq!(encode_entry(std::slice::from_ref(&begin)), entry(VARINT_MAX));
    assert_eq!(decode_change(&entry(VARINT_MAX)), Ok(begin));
    let similar = decode_change(&entry(b"\x01")).map(|command| command.op);
    assert!(matches!(similar, Ok(Op::Member(MemberChange::Add { learners_max: 1, .. }))));

    let removed = [MemberId(3), Marker::of_restore(Revision(7), false).id(), forced.id()];
    let history = History { restored: 0xffff_ff01_0000_0007, forced: 0xffff_ff02_0000_0009 };
    assert_eq!(
        crate::api::membership::Membership::decode(Vec::new(), removed.into()).history(),
        history
    );
}

/// Infers the preallocation from the final capacity, which differs if the list had to grow.
#[test]
fn a_list_reserves_at_most_one_item_for_16_bytes_of_the_remaining_input() {
    for before in [0, 1000] {
        for (remaining, reserved) in [(9, 0), (127, 7), (128, 8), (143, 8), (144, 9), (999, 9)] {
            let data = Bytes::from(vec![9; before + 1 + remaining]);
            let mut reader = decode::Reader::new(&data);
            (0..before).for_each(|_| assert_eq!(reader.byte(), Ok(9)));
            let items = reader.list(decode::Reader::byte).expect("nine items follow");
            let mut expected = Vec::with_capacity(reserved);
            items.iter().for_each(|item| expected.push(*item));
            assert_eq!(items.capacity(), expected.capacity(), "{before} {remaining}");
        }
    }
}
