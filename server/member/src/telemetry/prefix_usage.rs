//! Estimates how much each user reads and writes below each prefix, from a sample of the requests.
//!
//! The sample is that of [`super::load`]. A prefix is a key's first two
//! folders. The table has at most [`ROWS_MAX`] rows. When it is full, the row with the lowest rank
//! is replaced. The new row inherits its rank, but not its numbers (the space-saving algorithm), so
//! that frequent users stay in the table.
//!
//! Law: a row never includes the numbers of a row that it has replaced. A user who returns to the
//! table begins at zero.
//!
//! Worked example: a put of `/registry/pods/default/a` by user `kube` is a sample for 16 requests. It
//! adds 16 to `holdfast_prefix_writes_total{prefix="/registry/pods/",user="kube"}`.

use std::collections::BTreeMap;

use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::{Txn, TxnOp};

use super::series::{Exposition, escaped, label};

/// Maximum number of rows in a thread's table.
const ROWS_MAX: usize = 64;

/// Maximum number of bytes that are kept of a prefix or a user's name.
const NAME_BYTES_MAX: usize = 128;

/// The requests of one user below one prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Row {
    prefix: Box<[u8]>,
    user: Box<[u8]>,
    rank: u64,
    reads: u64,
    writes: u64,
    written_bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub struct PrefixUsage {
    /// Frequently used rows move to the front.
    rows: Vec<Row>,
}

impl PrefixUsage {
    /// Counts a query that stands for `weight` requests.
    pub(crate) fn add_sample(&mut self, query: &Query, user: &[u8], weight: u64) {
        let Some((key, written)) = touched(query) else { return };
        let (prefix, user) = (prefix_of(key), &user[..user.len().min(NAME_BYTES_MAX)]);
        let row = self.row(prefix, user);
        row.rank += weight;
        match written {
            Some(bytes) => {
                row.writes += weight;
                row.written_bytes += weight * bytes as u64;
            }
            None => row.reads += weight,
        }
    }

    fn row(&mut self, prefix: &[u8], user: &[u8]) -> &mut Row {
        let known = self.rows.iter().position(|row| *row.prefix == *prefix && *row.user == *user);
        if let Some(at) = known {
            let ahead = at.saturating_sub(1);
            self.rows.swap(at, ahead);
            return &mut self.rows[ahead];
        }
        let mut rank = 0;
        if self.rows.len() == ROWS_MAX {
            let least = self.rows.iter().enumerate().min_by_key(|(_, row)| row.rank);
            let (at, _) = least.expect("a full table has rows");
            rank = self.rows.remove(at).rank;
        }
        let (prefix, user) = (prefix.into(), user.into());
        self.rows.push(Row { prefix, user, rank, reads: 0, writes: 0, written_bytes: 0 });
        self.rows.last_mut().expect("it was added")
    }
}

/// The first key of a request, and for a write also the number of bytes written.
pub(crate) fn touched(query: &Query) -> Option<(&[u8], Option<usize>)> {
    match query {
        Query::Range(range) | Query::RangePiece(range) => Some((&range.keys.start[..], None)),
        Query::Write(Write::Put(put)) => {
            Some((&put.key[..], Some(put.key.len() + put.value.len())))
        }
        Query::Write(Write::DeleteRange(delete)) => Some((&delete.keys.start[..], Some(0))),
        Query::Txn(txn) => touched_by(txn),
        _ => None,
    }
}

/// The first write of a transaction, or its first read if it has no write. Nested transactions are
/// ignored.
pub(crate) fn touched_by(txn: &Txn) -> Option<(&[u8], Option<usize>)> {
    let ops = || txn.success.iter().chain(&txn.failure);
    let write = ops().find_map(|op| match op {
        TxnOp::Put(put) => Some((&put.key[..], Some(put.key.len() + put.value.len()))),
        TxnOp::DeleteRange(delete) => Some((&delete.keys.start[..], Some(0))),
        TxnOp::Range(_) | TxnOp::Txn(_) => None,
    });
    write.or_else(|| {
        ops().find_map(|op| match op {
            TxnOp::Range(range) => Some((&range.keys.start[..], None)),
            _ => None,
        })
    })
}

/// The first two path segments: `/registry/pods/` for `/registry/pods/default/a`. A key with fewer
/// keeps all up to its last slash.
pub(crate) fn prefix_of(key: &[u8]) -> &[u8] {
    let key = &key[..key.len().min(NAME_BYTES_MAX)];
    // A leading slash does not end a segment.
    let slashes = key.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
    slashes.take(2).last().map_or(&[], |(at, _)| &key[..=at])
}

pub fn render(exposition: &mut Exposition<'_>, tables: &[PrefixUsage]) {
    let mut sums: BTreeMap<String, [u64; 3]> = BTreeMap::new();
    for row in tables.iter().flat_map(|table| &table.rows) {
        let (prefix, user) = (escaped(&label(&row.prefix)), escaped(&label(&row.user)));
        let sum = sums.entry(format!("{{prefix=\"{prefix}\",user=\"{user}\"}}")).or_default();
        let counts = [row.reads, row.writes, row.written_bytes];
        sum.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    }
    for (at, (name, help)) in [
        ("holdfast_prefix_reads_total", "Ranges below a prefix, by who asks; from a sample."),
        ("holdfast_prefix_writes_total", "Writes below a prefix, by who asks; from a sample."),
        ("holdfast_prefix_written_bytes_total", "Bytes of their keys and values."),
    ]
    .into_iter()
    .enumerate()
    {
        let mut family = exposition.counter(name, help);
        sums.iter().for_each(|(labels, counts)| family.labelled(labels, counts[at]));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_core::api::request::{DeleteRange, KeyRange, Put, Range};
    use holdfast_core::support::rng::Rng;

    use super::*;

    fn put(key: &str) -> Query {
        Query::Write(Write::Put(Put {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::from_static(b"value"),
            ..Put::default()
        }))
    }

    #[test]
    fn a_prefix_is_two_folders() {
        for (key, prefix) in [
            ("/registry/pods/default/a", "/registry/pods/"),
            ("/registry/pods/", "/registry/pods/"),
            ("registry/pods/a/b", "registry/pods/"),
            ("/service/x", "/service/"),
            ("//a/b", "//a/"),
            ("/", ""),
            ("alone", ""),
            ("", ""),
        ] {
            assert_eq!(prefix_of(key.as_bytes()), prefix.as_bytes(), "{key:?}");
        }
        assert!(prefix_of(&[b"a/".as_slice(), &[b'x'; 1000], b"/b"].concat()).len() == 2);
    }

    /// A frequent user stays in the table among many rare ones, with about the right count.
    #[test]
    fn a_user_who_writes_much_stays_in_a_full_table() {
        let (mut usage, mut rng) = (PrefixUsage::default(), Rng::new(6));
        let (mut busy, mut read) = (0, 0);
        for _ in 0..400_000 {
            let query = match rng.below(10) {
                0..2 => {
                    busy += 1;
                    put("/registry/events/default/x")
                }
                2 => {
                    read += 1;
                    Query::Range(Range::of(KeyRange::single(Bytes::from_static(b"/r/leases/y"))))
                }
                _ => put(&format!("/u/{}/x", rng.below(100_000))),
            };
            if rng.below(16) == 0 {
                usage.add_sample(&query, b"kube", 16);
            }
        }
        assert_eq!(usage.rows.len(), ROWS_MAX);
        let of = |prefix: &[u8]| usage.rows.iter().find(|row| *row.prefix == *prefix).cloned();
        let events = of(b"/registry/events/").expect("it is the busiest");
        let near = |estimate: u64, all: u64| estimate.abs_diff(all) < all / 10;
        assert!(near(events.writes, busy), "{} of {busy}", events.writes);
        assert_eq!(events.written_bytes, events.writes * (26 + 5));
        let leases = of(b"/r/leases/").expect("it is busy");
        assert!(near(leases.reads, read) && leases.writes == 0, "{} of {read}", leases.reads);
    }

    #[test]
    fn names_of_users_and_keys_are_escaped_in_labels() {
        let mut usage = PrefixUsage::default();
        usage.add_sample(&put("/a\"\n/b\\/c"), b"eve\"} 7\n", 1);
        let mut text = String::new();
        render(&mut Exposition::new(&mut text), &[usage.clone(), usage]);
        let line =
            r#"holdfast_prefix_writes_total{prefix="/a\"\\x0a/b\\\\/",user="eve\"} 7\\x0a"} 2"#;
        assert!(text.lines().any(|own| own == line), "no {line} in\n{text}");
    }

    #[test]
    fn a_request_counts_as_its_first_write_or_else_as_its_first_read() {
        let keys = |key: &'static str| KeyRange::single(Bytes::from(key));
        let Query::Write(Write::Put(write)) = put("put") else { panic!("it is a put") };
        let delete = DeleteRange { keys: keys("delete"), prev_kv: false };
        let get = |key| TxnOp::Range(Range::of(keys(key)));
        let (puts, deletes) = (|| TxnOp::Put(write.clone()), || TxnOp::DeleteRange(delete.clone()));
        let nested = || TxnOp::Txn(Box::new(Txn { success: vec![puts()], ..Txn::default() }));
        let txn = |success, failure| Query::Txn(Txn { success, failure, ..Txn::default() });
        let read = Some((&b"a"[..], None));
        let written = Some((&b"put"[..], Some("put".len() + "value".len())));
        let deleted = Some((&b"delete"[..], Some(0)));
        for (query, expected) in [
            (Query::Range(Range::of(keys("a"))), read),
            (Query::RangePiece(Range::of(keys("a"))), read),
            (put("put"), written),
            (Query::Write(Write::DeleteRange(delete.clone())), deleted),
            (Query::Status, None),
            (txn(vec![get("a"), puts(), deletes()], vec![]), written),
            (txn(vec![get("a")], vec![puts()]), written),
            (txn(vec![deletes()], vec![puts()]), deleted),
            (txn(vec![get("a"), get("b")], vec![get("c")]), read),
            (txn(vec![nested()], vec![get("a")]), read),
            (txn(vec![nested()], vec![]), None),
        ] {
            assert_eq!(touched(&query), expected, "{query:?}");
        }
    }
}
