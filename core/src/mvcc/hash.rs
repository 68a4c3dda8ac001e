//! The hashes that etcd's tools compare: HashKV over the revisions, and Hash over everything.
//!
//! HashKV equals etcd's to the bit. It is a CRC-32C (Castagnoli) over "key", and then over each
//! record up to the revision asked for, in revision order: its revision key (main as 8 bytes
//! big-endian, `_`, sub likewise, `t` for a tombstone) and its stored bytes.
//!
//! Laws:
//!  1. A record at or below the compacted revision counts only if it is the newest version of a key that
//!     is live at the requested revision. If no key at all is live there, the record counts if it was live
//!     at the compacted revision. A tombstone at the compacted revision itself never counts.
//!  2. So members with the same log have the same hash, regardless of their physical compaction.
//!  3. A hash is computed from one view. The caller keeps that view, and passes it to each step.
//!  4. The record of `--bump-revision` counts only for [`Audience::Etcd`], and then as a live key
//!     (`mvcc/bump.rs`). That audience also treats a deletion at a compaction's own revision as a live
//!     key. Earlier releases of Holdfast do not, so the hash for [`Audience::Holdfast`] must not either.
//!
//! The result of the call Hash is Holdfast's own, since etcd's depends on the layout of its file.
//! It is a CRC-32C over the HashKV of the newest revision, the leases with their granted TTLs and
//! their keys, and the tables of users and roles.
//!
//! Law of Hash: it depends only on what clients have stored. So it is the same on all members at a
//! revision, and before and after a restart, a checkpoint, a snapshot or an election. It leaves out
//! the cluster's bookkeeping, which changes without a change of data: counts, digests, members,
//! alarms, and the time that leases have left.
//!
//! Price: every readable record is read, and for an old revision also the newer versions of each
//! key.
//!
//! Worked example: puts of "a" at r2 and r3, compacted at r2. HashKV at r3 covers only r3.0, since
//! r2.0 is at the compacted revision and is not the live version at r3.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::api::key_range::{KeyRange, RangeEnd};
pub use crate::api::query::KvHash;
use crate::api::rejection::Rejection;
use crate::id::Revision;
use crate::mvcc::kept::Kept;
use crate::mvcc::range::after;
use crate::mvcc::{Budget, ReadError, VersionSearch, bump};
use crate::store::{Fault, Record, Row, Table, View};

#[derive(Clone, Debug)]
pub struct HashKv {
    revision: Revision,
    compacted: Revision,
    stage: Stage,
    crc: u32,
    is_of_compaction: bool,
    /// The checksum as etcd computes it, if that may differ from Holdfast's (law 4).
    crc_for_etcd: Option<u32>,
}

/// The program that a hash is compared with. etcd and Holdfast count some records differently (law 4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    Holdfast,
    Etcd,
}

#[derive(Clone, Debug)]
enum Stage {
    /// Looking for a key that is live at the revision. Holds the keys that were not examined, and
    /// the version search for the first of them.
    Probing(KeyRange, VersionSearch),
    Reading {
        kept: Kept,
        has_living_key: bool,
    },
}

impl HashKv {
    /// Begins the hash; a revision of 0 is the newest.
    pub fn new(view: &dyn View, revision: i64) -> Result<HashKv, Rejection> {
        let mark = view.mark();
        if revision > 0 && revision < mark.compacted.0 {
            return Err(Rejection::Compacted);
        }
        super::skipped::check(view, revision)?;
        if revision > mark.revision.0 {
            return Err(Rejection::FutureRevision);
        }
        let revision = if revision == 0 { mark.revision } else { Revision(revision) };
        let mut hash = HashKv::of_compaction(revision, mark.compacted);
        hash.is_of_compaction = false;
        if revision == mark.revision {
            hash.read(view, view.count(&everything()) > 0);
        }
        Ok(hash)
    }

    /// Begins the hash of a compaction to `revision`. `before` is the previous compacted revision. Each
    /// step must get a view in which the compaction is decided, but has not removed anything yet.
    pub fn of_compaction(revision: Revision, before: Revision) -> HashKv {
        let (stage, crc) =
            (Stage::Probing(everything(), VersionSearch::default()), crc32c::crc32c(b"key"));
        HashKv {
            revision,
            compacted: before,
            stage,
            crc,
            is_of_compaction: true,
            crc_for_etcd: None,
        }
    }

    /// Continues until the budget is spent. Returns true when the hash is complete. `view` must be
    /// the same in each call.
    pub fn step(&mut self, view: &dyn View, budget: &mut Budget) -> Result<bool, ReadError> {
        loop {
            if let Stage::Reading { kept, has_living_key } = &mut self.stage {
                return Ok(kept.each(view, budget, &mut |record| {
                    let is_bump = record.kv.is_empty();
                    if !is_bump {
                        self.crc = added(self.crc, record);
                    }
                    if is_bump || *has_living_key || record.at.main > self.compacted {
                        self.crc_for_etcd = self.crc_for_etcd.map(|crc| added(crc, record));
                    }
                    ControlFlow::Continue(())
                })?);
            }
            if budget.is_spent() {
                return Ok(false);
            }
            self.probe(view, budget)?;
        }
    }

    /// The hash, after a step has returned true.
    pub fn finish(&self) -> KvHash {
        KvHash { hash: self.crc, compacted: self.compacted, revision: self.revision }
    }

    pub fn finish_for(&self, audience: Audience) -> KvHash {
        let hash = self.crc_for_etcd.filter(|_| audience == Audience::Etcd).unwrap_or(self.crc);
        KvHash { hash, ..self.finish() }
    }

    /// Examines some more keys, until it finds a living one.
    fn probe(&mut self, view: &dyn View, budget: &mut Budget) -> Result<(), Fault> {
        let Stage::Probing(rest, look) = &mut self.stage else { return Ok(()) };
        let mut rows: Vec<(Bytes, Row)> = Vec::new();
        let most = budget.keys().clamp(1, BATCH);
        view.scan(rest, &mut |key, row| {
            rows.push((Bytes::copy_from_slice(key), *row));
            if rows.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        for (key, row) in &rows {
            budget.spend(1, 0);
            let Some(alive) = look.visible(view, row, self.revision.after(), budget)? else {
                rest.start = key.clone();
                return Ok(());
            };
            *look = VersionSearch::default();
            if alive.is_some() {
                self.read(view, true);
                return Ok(());
            }
        }
        match rows.last() {
            Some((last, _)) if rows.len() == most => rest.start = after(last),
            _ => self.read(view, false),
        }
        Ok(())
    }

    /// Begins to read the records. `lives` says whether any key is live at the hashed revision.
    /// That decides which old records are hashed (law 1).
    fn read(&mut self, view: &dyn View, lives: bool) {
        let alive_at = if lives { self.revision } else { self.compacted };
        let kept = Kept::new(self.compacted, alive_at, self.revision).with_bump(view);
        let may_differ = bump::records(view).next().is_some() || self.is_of_compaction && !lives;
        self.crc_for_etcd = may_differ.then_some(self.crc);
        self.stage = Stage::Reading { kept, has_living_key: lives };
    }
}

fn everything() -> KeyRange {
    KeyRange { start: Bytes::new(), end: RangeEnd::Open }
}

fn added(crc: u32, record: &Record) -> u32 {
    let mut key = [b'_'; 18];
    key[..8].copy_from_slice(&record.at.main.0.to_be_bytes());
    key[9..17].copy_from_slice(&u64::from(record.at.sub).to_be_bytes());
    key[17] = b't';
    let len = if record.tombstone { 18 } else { 17 };
    crc32c::crc32c_append(crc32c::crc32c_append(crc, &key[..len]), &record.kv)
}

/// Most rows examined in one scan of the index.
const BATCH: usize = 256;

/// HashKV in one call, for tests and for small views.
pub fn hash_kv(view: &dyn View, revision: i64) -> Result<KvHash, ReadError> {
    let mut hash = HashKv::new(view, revision)?;
    while !hash.step(view, &mut Budget::unbounded())? {}
    Ok(hash.finish())
}

#[derive(Clone, Debug)]
pub struct HashAll {
    keys: HashKv,
    keys_done: bool,
    table: usize,
    from: Bytes,
    crc: u32,
}

impl HashAll {
    /// Begins the hash at the newest revision.
    pub fn new(view: &dyn View) -> Result<HashAll, Rejection> {
        let keys = HashKv::new(view, 0)?;
        Ok(HashAll { keys, keys_done: false, table: 0, from: Bytes::new(), crc: 0 })
    }

    /// Continues until the budget is spent. Returns true when the hash is complete. `view` must be
    /// the same in each call.
    pub fn step(&mut self, view: &dyn View, budget: &mut Budget) -> Result<bool, ReadError> {
        if !self.keys_done {
            self.keys_done = self.keys.step(view, budget)?;
            self.crc = self.keys.finish().hash;
        }
        while self.keys_done && self.table < TABLES.len() {
            if budget.is_spent() {
                return Ok(false);
            }
            self.add_rows(view, budget);
        }
        Ok(self.keys_done)
    }

    /// The hash, after a step has returned true.
    pub fn finish(&self) -> u32 {
        self.crc
    }

    fn add_rows(&mut self, view: &dyn View, budget: &mut Budget) {
        let table = TABLES[self.table];
        let (mut crc, mut next) = (self.crc, None);
        view.table_scan(table, &self.from, &mut |key, value| {
            if budget.is_spent() {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            budget.spend(1, key.len() + value.len());
            let value = if table == Table::Leases { granted_ttl(value) } else { value };
            let lengths = [key.len() as u64, value.len() as u64].map(u64::to_le_bytes);
            for part in [&[table as u8], lengths.as_flattened(), key, value] {
                crc = crc32c::crc32c_append(crc, part);
            }
            ControlFlow::Continue(())
        });
        self.crc = crc;
        match next {
            Some(key) => self.from = key,
            None => (self.table, self.from) = (self.table + 1, Bytes::new()),
        }
    }
}

/// The granted TTL: the part of a lease's row that never changes (`machine/lease.rs`).
fn granted_ttl(row: &[u8]) -> &[u8] {
    &row[..row.len().min(8)]
}

const TABLES: [Table; 5] =
    [Table::Leases, Table::LeaseKeys, Table::Auth, Table::Users, Table::Roles];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::request::{DeleteRange, Identity, Op};
    use crate::entry::command::Command;
    use crate::id::{Position, RequestId};
    use crate::limits::Limits;
    use crate::machine::{Applied, Machine};
    use crate::mvcc::memory_store::MemoryStore;

    #[test]
    fn the_hash_for_etcd_matches_etcd_after_a_compaction_that_leaves_no_key() {
        let put = Op::put;
        let delete = Op::DeleteRange(DeleteRange { keys: everything(), prev_kv: false });
        let (mut store, mut out) = (MemoryStore::default(), Applied::default());
        let mut machine = Machine::load(&Limits::default(), &store);
        for (index, op) in (1..).zip([put("a", "1"), put("b", "2"), delete]) {
            let command = Command::new(RequestId::default(), Identity::default(), op);
            machine
                .apply(Position::new(index, 1), &command, &mut store, &mut out)
                .expect("no disk");
        }
        let mut hash = HashKv::of_compaction(Revision(4), Revision(3));
        assert_eq!(hash.step(&store, &mut Budget::unbounded()), Ok(true));
        // etcd 3.7.1 has answered with this number.
        assert_eq!(hash.finish_for(Audience::Etcd).hash, 842_926_332);
        assert_ne!(hash.finish_for(Audience::Holdfast).hash, 842_926_332);
    }
}
