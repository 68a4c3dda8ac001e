//! Reads etcd's log, the requests in it, and its v2 store, all with correct checksums.
//!
//! An input has parts, with [`SEPARATOR`] between them. The first part is the JSON of the v2 store,
//! or empty. The first byte of each further part, modulo 8, says what its rest is:
//!
//! ```text
//! 0, 1     the data of the next entry: a request, or a change of members
//! 2 to 5   the data of a record of this type
//! 6, 7     patches to the finished file
//! ```

use bytes::Bytes;
use holdfast_etcdfile::wal::Entry;
use holdfast_etcdfile::{Log, State, V2Store};
use holdfast_net::wire::decode_logged;
use prost::{Message, encoding};

use crate::patch::patched;

/// Separates the parts of an input. UTF-8 never has this byte, and even the largest protobuf
/// varints can be written without it.
pub(crate) const SEPARATOR: u8 = 0xfe;

const NAME: &str = "0000000000000000-0000000000000000.wal";

/// Reads a log and a v2 store that the input describes. An accepted log has no gap, and a refused
/// store changes nothing.
pub fn etcd_log(data: &[u8]) {
    let mut parts = data.split(|byte| *byte == SEPARATOR);
    let json = parts.next().unwrap_or_default();
    let file = log_file(parts);
    drop(V2Store::of_snapshot(data));
    for after in [0, 2] {
        let store = V2Store::of_snapshot(&snapshot_file(json)).unwrap_or_default();
        let Ok(log) = Log::new(vec![(NAME.to_owned(), &file[..])], after) else { continue };
        for (entry, index) in log.entries().zip(after + 1..) {
            let entry = entry.expect("the entries of an accepted log can be read");
            assert_eq!(entry.index, index, "the entries follow the database without a gap");
            drop(decode_logged(&entry.data, &mut |password| password));
        }
        let before = State { consistent_index: 3, ..State::default() };
        let mut state = before.clone();
        if store.catch_up(&log, &mut state).is_err() {
            assert_eq!(state, before, "a damaged entry changes nothing");
        }
    }
}

fn snapshot_file(json: &[u8]) -> Vec<u8> {
    let (mut data, mut file) = (Vec::<u8>::new(), Vec::<u8>::new());
    encoding::bytes::encode(1, &json.to_vec(), &mut data);
    encoding::uint32::encode(1, &crc32c::crc32c(&data), &mut file);
    encoding::bytes::encode(2, &data, &mut file);
    file
}

fn log_file<'a>(parts: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    // A file begins with a checksum record and the id of its member.
    let mut records: Vec<(u8, Vec<u8>)> = vec![(4, Vec::new()), (1, vec![0x08, 1])];
    let (mut index, mut patches) = (0, Vec::<u8>::new());
    for (first, rest) in parts.filter_map(<[u8]>::split_first) {
        match *first % 8 {
            kind @ (0 | 1) => {
                index += 1;
                let data = Bytes::copy_from_slice(rest);
                let entry = Entry { kind: i32::from(kind), term: 1, index, data };
                records.push((2, entry.encode_to_vec()));
            }
            kind @ 2..=5 => records.push((kind, rest.to_vec())),
            _ => patches.extend_from_slice(rest),
        }
    }
    let mut files = [framed(&records)];
    patched(&mut files, &patches);
    files.concat()
}

/// Builds a file of etcd's log, with correct checksums, from pairs of record type and data.
fn framed(records: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let (mut file, mut sum) = (Vec::new(), 0);
    for (kind, data) in records {
        sum = crc32c::crc32c_append(sum, data);
        let mut record = vec![0x08, *kind];
        encoding::uint32::encode(2, &sum, &mut record);
        encoding::bytes::encode(3, data, &mut record);
        let padding = record.len().wrapping_neg() % 8;
        let flags = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        file.extend(((flags << 56) | record.len() as u64).to_le_bytes());
        file.extend(record.into_iter().chain(std::iter::repeat_n(0, padding)));
    }
    file
}
