//! Tests with logs of real etcds, intact and damaged.
//!
//! `tests/fixtures/make-member` made them. It has the commands that explain the content.

use super::fixture;
use crate::wal::{CHANGE, Entry, HardState, Metadata};
use crate::{Error, Log, MemberChange};

const NAME: &str = "member/wal/0000000000000000-0000000000000000.wal";

/// The ids of the member that wrote the log, and of its cluster.
const OWNER: (u64, u64) = (0x2e12_59d4_15f2_a040, 0x0482_76a8_f75b_6a87);

fn file(version: &str) -> Vec<u8> {
    fixture(&format!("member-{version}/wal"))
}

#[derive(Clone, Debug, PartialEq)]
struct Content {
    metadata: Metadata,
    hard_state: HardState,
    entries: Vec<Entry>,
}

fn read(bytes: &[u8], after: u64) -> Result<Content, Error> {
    let log = Log::new(vec![(NAME.to_owned(), bytes)], after)?;
    let entries = log.entries().collect::<Result<Vec<Entry>, Error>>()?;
    assert_eq!(entries.len(), log.count());
    Ok(Content { metadata: log.metadata(), hard_state: log.hard_state(), entries })
}

#[test]
fn logs_of_all_versions_are_read() {
    for version in ["3.5", "3.6", "3.7"] {
        let bytes = file(version);
        let content = read(&bytes, 0).expect("it is sound");
        let Metadata { member, cluster } = content.metadata;
        assert_eq!((member, cluster), OWNER, "{version}");
        let indexes: Vec<u64> = content.entries.iter().map(|entry| entry.index).collect();
        assert_eq!(indexes, (1..=indexes.len() as u64).collect::<Vec<u64>>(), "{version}");
        assert!(indexes.len() > 30, "{version}");
        let first = &content.entries[0];
        assert_eq!(first.kind, CHANGE, "{version}");
        let Ok(MemberChange::Add(one)) = MemberChange::decode(&first.data) else {
            panic!("{version}: the first entry adds the first member")
        };
        assert_eq!((one.id, one.name.as_str()), (OWNER.0, "one"), "{version}");
        let later = read(&bytes, 20).expect("it is sound");
        assert_eq!(later.entries, content.entries[20..], "{version}");
    }
}

#[test]
fn a_flipped_byte_is_noticed_or_harmless() {
    let mut bytes = file("3.7");
    let right = read(&bytes, 0).expect("it is sound");
    let mut noticed = 0;
    for at in 0..bytes.len() {
        for flip in [0xff, 1 << (at % 8)] {
            bytes[at] ^= flip;
            match read(&bytes, 0) {
                Ok(found) => assert_eq!(found, right, "byte {at} with {flip:#x}"),
                Err(error) => {
                    assert!(error.to_string().contains(NAME), "{error}");
                    noticed += 1;
                }
            }
            bytes[at] ^= flip;
        }
    }
    assert!(noticed > bytes.len(), "most of the file is content: {noticed}");
}

/// An interrupted write leaves a shorter log.
#[test]
fn a_log_that_is_cut_ends_earlier() {
    let bytes = file("3.7");
    let right = read(&bytes, 0).expect("it is sound");
    let mut lengths = Vec::new();
    for length in 0..bytes.len() {
        if let Ok(found) = read(&bytes[..length], 0) {
            let count = found.entries.len();
            assert_eq!(found.entries, right.entries[..count], "{length} bytes");
            lengths.push(count);
        }
        // etcd creates its files in advance, so the sectors after the cut contain zeros.
        let mut zeroed = bytes.clone();
        zeroed[length / 512 * 512..].fill(0);
        if length % 512 == 0
            && let Ok(found) = read(&zeroed, 0)
        {
            assert_eq!(found.entries, right.entries[..found.entries.len()], "{length} bytes");
        }
    }
    assert!(lengths.is_sorted() && lengths.last() == Some(&right.entries.len()), "{lengths:?}");
}

#[test]
fn the_error_names_missing_log_files() {
    let bytes = file("3.7");
    let name = |sequence: u64, index: u64| format!("wal/{sequence:016x}-{index:016x}.wal");
    let open = |names: &[String], after| {
        let files = names.iter().map(|name| (name.clone(), &bytes[..])).collect();
        Log::new(files, after).err().expect("it is refused").to_string()
    };
    let gap = open(&[name(0, 0), name(2, 90)], 0);
    assert_eq!(gap, format!("{}, byte 0: the file before this one is missing", name(2, 90)));
    let late = open(&[name(3, 90)], 10);
    assert!(late.contains("Entries between them are missing"), "{late}");
    let short = open(&[name(0, 0)], 1_000_000);
    assert!(short.contains("but the database has entry 1000000"), "{short}");
    assert!(open(&["wal/x.wal".into()], 0).contains("has another name"));
}

/// A record that a test puts into a log.
#[derive(Clone, Copy)]
enum Written {
    /// An entry with an index and a term.
    Entry(u8, u8),
    /// A snapshot with its last index and its term.
    Snapshot(u8, u8),
    /// The hard state with a commit index.
    Commit(u8),
}

/// A log with these records. All numbers are below 128, so each takes one byte.
fn log_of(written: &[Written]) -> Vec<u8> {
    let records = written.iter().map(|record| match *record {
        Written::Entry(index, term) => (2, vec![0x10, term, 0x18, index]),
        Written::Commit(index) => (3, vec![0x08, 9, 0x18, index]),
        Written::Snapshot(index, term) => (5, vec![0x08, index, 0x10, term]),
    });
    let (mut file, mut sum) = (Vec::new(), 0);
    for (kind, data) in [(4, vec![]), (1, vec![0x08, 1])].into_iter().chain(records) {
        sum = crc32c::crc32c_append(sum, &data);
        let mut record = vec![0x08, kind];
        prost::encoding::uint32::encode(2, &sum, &mut record);
        prost::encoding::bytes::encode(3, &data, &mut record);
        let padding = record.len().wrapping_neg() % 8;
        let flags = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        file.extend((flags << 56 | record.len() as u64).to_le_bytes());
        file.extend(record.into_iter().chain(std::iter::repeat_n(0, padding)));
    }
    file
}

/// The entries after `after` and the end of the log, as `2@1 3@1 to 3@1`, or the error.
fn outcome(written: &[Written], after: u64) -> String {
    match Log::new(vec![(NAME.to_owned(), &log_of(written)[..])], after) {
        Ok(log) => {
            let entries = log.entries().map(|entry| entry.expect("it is sound"));
            let entries: Vec<String> =
                entries.map(|one| format!("{}@{} ", one.index, one.term)).collect();
            format!("{}to {}@{}", entries.concat(), log.last().0, log.last().1)
        }
        Err(error) => error.to_string(),
    }
}

#[test]
fn an_entry_may_replace_one_of_a_higher_term() {
    use Written::Entry;
    let replaced = [Entry(1, 2), Entry(2, 3), Entry(2, 2), Entry(3, 4)];
    assert_eq!(outcome(&replaced, 0), "1@2 2@2 3@4 to 3@4");
    let falling = outcome(&[Entry(1, 2), Entry(2, 3), Entry(2, 1)], 0);
    assert!(falling.contains("term 1 of entry 2 cannot follow term 2"), "{falling}");
}

#[test]
fn a_snapshot_from_the_leader_counts_once_it_is_accepted() {
    use Written::{Commit, Entry, Snapshot};
    let start = [Entry(1, 1), Entry(2, 1), Entry(3, 1), Commit(1)];
    let after = |more: &[Written], database| outcome(&[&start, more].concat(), database);
    // The member was killed before it had accepted the snapshot.
    assert_eq!(after(&[Snapshot(8, 2)], 1), "2@1 3@1 to 3@1");
    assert_eq!(after(&[Snapshot(8, 2), Entry(4, 1), Commit(4)], 2), "3@1 4@1 to 4@1");
    assert_eq!(after(&[Snapshot(8, 2), Commit(8)], 8), "to 8@2");
    assert_eq!(after(&[Snapshot(8, 2), Entry(9, 2)], 8), "9@2 to 9@2");
    // The snapshot contradicts entry 2, so entry 3 was never committed.
    assert_eq!(after(&[Snapshot(2, 2), Commit(2)], 2), "to 2@2");
    // The member's own snapshot replaces nothing.
    assert_eq!(after(&[Snapshot(2, 1), Commit(2)], 1), "2@1 3@1 to 3@1");
    for accepted in [[Snapshot(8, 2), Commit(8)], [Snapshot(2, 2), Entry(3, 2)]] {
        let error = after(&accepted, 1);
        assert!(error.contains("the log continues from a snapshot"), "{error}");
    }
}
