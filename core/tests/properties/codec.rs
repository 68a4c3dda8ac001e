//! Checks that the codecs of log entries and of pairs are reversible, and that damaged bytes cause
//! no panic.

use bytes::Bytes;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::request::Op;
use holdfast_core::entry::codec::{decode_change, decode_entry, encode_entry, encoded_len};
use holdfast_core::entry::command::Command;
use holdfast_core::id::{LeaseId, Revision};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::strategy;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    fn entries_survive_an_encoding_round_trip(commands in vec(strategy::command(), 0..6)) {
        let data = encode_entry(&commands);
        let len: usize = commands.iter().map(encoded_len).sum();
        prop_assert_eq!(data.len(), len + 2);
        prop_assert_eq!(decode_entry(&data), Ok(commands));
    }

    #[test]
    fn a_membership_change_round_trips_and_is_never_decoded_as_an_ordinary_entry(change in strategy::change(), other in strategy::command()) {
        let command = Command { op: Op::Member(change), ..other.clone() };
        let data = encode_entry(std::slice::from_ref(&command));
        prop_assert_eq!(data.len(), encoded_len(&command) + 2);
        prop_assert!(decode_entry(&data).is_err());
        prop_assert_eq!(decode_change(&data), Ok(command.clone()));
        prop_assert!(decode_change(&encode_entry(&[command, other.clone()])).is_err());
        prop_assert!(decode_change(&encode_entry(&[other])).is_err());
    }

    #[test]
    fn damaged_entries_never_panic(
        commands in vec(strategy::command(), 1..4),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut data = encode_entry(&commands).to_vec();
        for (index, byte) in &damage {
            let at = index.index(data.len());
            data[at] = *byte;
        }
        let data = Bytes::from(data);
        if let Ok(commands) = decode_entry(&data) {
            prop_assert_eq!(decode_entry(&encode_entry(&commands)), Ok(commands));
        }
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(mut data in vec(any::<u8>(), 0..200)) {
        let _ = KeyValue::decode(&data);
        if let Some(first) = data.first_mut() {
            *first = 1;
        }
        let _ = decode_entry(&data.into());
    }

    #[test]
    fn key_value_pairs_survive_an_encoding_round_trip(
        key in vec(any::<u8>(), 0..200),
        value in vec(any::<u8>(), 0..200),
        numbers in any::<[i64; 4]>(),
    ) {
        let [create, modified, version, lease] = numbers;
        let kv = KeyValue {
            key: &key,
            create_revision: Revision(create),
            mod_revision: Revision(modified),
            version,
            value: &value,
            lease: LeaseId(lease),
        };
        let data = kv.encode();
        prop_assert_eq!(KeyValue::decode(&data), Some(kv));
    }
}
