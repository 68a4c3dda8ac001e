//! A state that is built from the data of another store, such as a snapshot of etcd.
//!
//! The caller passes the records in revision order, then leases, users and roles. Every member of a
//! new cluster imports the same data, and gets the same state. The data and its revisions are the
//! old ones. The caller says who the members are.
//!
//! Leaves out how the data was stored, and writing the new state to a disk.
//!
//! Laws:
//!  1. Every revision that could be read in the old store can be read here, with the same answer.
//!  2. A record that contradicts itself or its position in the revision order is refused, which
//!     ends the import.
//!  3. The state depends on the data alone, so all members begin with the same one.
//!
//! A role of etcd can have several permissions for one range. They become one permission, which
//! allows what any of them allowed.
//!
//! Worked example: the store was compacted at r3. It has "a" at r2 and r5. "a" at r2 is the version
//! that lives at r3, so it stays, and reads of r3 and r4 find it.

use bytes::Bytes;

use super::auth::{encode_role, encode_user, state_row};
use super::cluster::{self, genesis};
use super::compact::target_of;
use super::lease::{attach, key_of, row_of};
use super::ledger::{Delta, Ledger, record_bytes};
use crate::api::alarm::LEASE_OVERHEAD;
use crate::api::auth::{AuthState, Role, User};
use crate::api::kv::{KeyValue, key_slice};
use crate::api::response::Member;
use crate::id::{Index, LeaseId, MemberId, Position, RevSub, Revision};
use crate::mvcc::bump;
use crate::mvcc::compaction_cursor::{PROGRESS_KEY, cursor_row};
use crate::mvcc::skipped::{self, Skipped};
use crate::store::{Batch, Change, Mark, Record, Row, Store, Table};
use crate::takeover::merged;

pub struct Import {
    batch: Batch,
    ledger: Ledger,
    at: Position,
    /// The revision at which the old store was compacted; -1 if it never was.
    compacted: Revision,
    /// Whether the compaction is part of the new state already.
    is_compacted: bool,
    last: RevSub,
    skipped: Skipped,
}

impl Import {
    /// Begins in an empty store. The first entry of the new cluster's log follows `at`.
    pub fn new(
        store: &mut dyn Store,
        at: Position,
        members: &[Member],
        compacted: Revision,
    ) -> Import {
        store.absorb(&mut genesis(members));
        let mut import = Import {
            batch: Batch::new(Mark { applied: at, ..Mark::EMPTY }),
            ledger: Ledger::load(store),
            at,
            compacted,
            is_compacted: compacted.0 < 0,
            last: RevSub::default(),
            skipped: Skipped::default(),
        };
        store.absorb(&mut import.batch);
        import
    }

    /// Adds the revisions that the old store has skipped. Call this before the first record.
    pub fn skipped(&mut self, store: &mut dyn Store, skipped: Skipped) {
        let row = skipped.row(self.compacted);
        if !row.is_empty() {
            self.set(store, Table::Meta, Bytes::from_static(skipped::KEY), row);
        }
        self.skipped = skipped;
    }

    /// Adds a record. `kv` is the encoded pair, for a deletion only its key.
    ///
    /// # Errors
    /// The record is damaged. The text says how.
    pub fn record(
        &mut self,
        store: &mut dyn Store,
        at: RevSub,
        tombstone: bool,
        kv: &[u8],
    ) -> Result<(), String> {
        if at <= self.last || at.main.0 < 1 {
            return Err(format!("its revision is not above the one before it, {}", self.last));
        }
        if kv.is_empty() && !tombstone {
            self.last = at;
            self.move_to(store, at.main);
            if !self.skipped.is_first(at.main) {
                self.set(store, Table::Meta, Bytes::from_static(bump::KEY), bump::row(at));
            }
            return Ok(());
        }
        let pair = KeyValue::decode(kv).ok_or("it is not an encoded key-value pair")?;
        if pair.key.is_empty() {
            return Err("it has no key".into());
        }
        let new = match tombstone {
            true => Row::tombstone(at),
            false => row_of_pair(at, &pair)?,
        };
        self.last = at;
        self.pass(store, at.main);
        let old = store.row(pair.key);
        let living = old.filter(|row| !row.is_tombstone());
        // The keys of the index and of the tables are slices of this copy.
        let stored = KeyValue { key: pair.key, ..KeyValue::default() };
        let kv = if tombstone { stored.encode() } else { Bytes::copy_from_slice(kv) };
        let key = match kv.first() {
            Some(&KEY_FIRST) => key_slice(&kv, pair.key.len()),
            _ => Bytes::copy_from_slice(pair.key),
        };
        self.batch.renew(Mark { revision: at.main, ..store.mark() });
        attach(&mut self.batch, &key, living.map_or(LeaseId::NONE, |row| row.lease), new.lease);
        let bytes = record_bytes(&key, new.value_len as usize);
        let replaced = living.map_or(0, |row| record_bytes(&key, row.value_len as usize));
        let garbage = replaced + if tombstone { bytes } else { 0 };
        let prev = old.map(|row| row.modified);
        let record = Record { at, prev, tombstone, kv };
        self.batch.push(Change::Write { key: key.clone(), row: new, record });
        if tombstone && at.main <= self.compacted {
            // A deletion at or below the compacted revision leaves no row in the index.
            self.batch.push(Change::Forget { key });
        }
        let delta = Delta { written: bytes, garbage, returned: 0 };
        self.ledger.count(store, &mut self.batch, delta);
        store.absorb(&mut self.batch);
        Ok(())
    }

    /// Call this after the last record. The newest revision of the state becomes `revision`, or
    /// that of the last record if it is higher.
    pub fn end_of_records(&mut self, store: &mut dyn Store, revision: Revision) {
        let revision = revision.max(self.compacted).max(store.mark().revision);
        self.move_to(store, revision);
        if !self.is_compacted {
            self.compact(store);
        }
    }

    /// Adds a lease. `ttl` is the granted time, and `left` the remaining time that a leader has
    /// last logged, both in seconds.
    pub fn lease(&mut self, store: &mut dyn Store, id: LeaseId, ttl: i64, left: Option<i64>) {
        let left = left.filter(|left| *left > 0 && *left < ttl);
        let value = row_of(ttl, Index(0), left);
        self.set(store, Table::Leases, Bytes::copy_from_slice(&key_of(id)), value);
        self.ledger.count(
            store,
            &mut self.batch,
            Delta { written: LEASE_OVERHEAD, ..Delta::default() },
        );
    }

    /// Adds a removed member's id, which must never be reused. Only for a cluster that is continued.
    pub fn removed(&mut self, store: &mut dyn Store, id: MemberId) {
        self.set(store, Table::Removed, cluster::key_of(id), Bytes::new());
    }

    pub fn user(&mut self, store: &mut dyn Store, name: &str, mut user: User) {
        user.roles.sort_unstable();
        user.roles.dedup();
        let name = Bytes::copy_from_slice(name.as_bytes());
        self.set(store, Table::Users, name, encode_user(&user));
    }

    /// Adds a role. etcd can have several permissions for one range, and grants their union. They
    /// become one permission.
    pub fn role(&mut self, store: &mut dyn Store, name: &str, role: Role) {
        let name = Bytes::copy_from_slice(name.as_bytes());
        self.set(store, Table::Roles, name, encode_role(&merged(role)));
    }

    pub fn finish(mut self, store: &mut dyn Store, auth: AuthState) {
        let (key, value) = state_row(auth);
        self.set(store, Table::Auth, key, value);
        self.ledger.restart_digest();
        self.batch.renew(store.mark());
        self.batch.push(self.ledger.row());
        store.absorb(&mut self.batch);
    }

    /// Raises the newest revision without a record.
    fn move_to(&mut self, store: &mut dyn Store, revision: Revision) {
        self.pass(store, revision);
        self.batch.renew(Mark { revision, ..store.mark() });
        store.absorb(&mut self.batch);
    }

    /// Applies the old store's compaction the first time that `next` is above the compacted revision.
    fn pass(&mut self, store: &mut dyn Store, next: Revision) {
        if !self.is_compacted && next > self.compacted {
            self.compact(store);
        }
    }

    /// Makes the compaction part of the state. All records up to the compacted revision are in the
    /// store.
    fn compact(&mut self, store: &mut dyn Store) {
        self.is_compacted = true;
        let revision = store.mark().revision.max(self.compacted);
        self.batch.renew(Mark { applied: self.at, revision, compacted: self.compacted });
        let (key, value) =
            (Bytes::from_static(PROGRESS_KEY), cursor_row(target_of(self.compacted)));
        self.batch.push(Change::Set { table: Table::Meta, key, value });
        self.ledger.count(store, &mut self.batch, Delta::default());
        store.absorb(&mut self.batch);
    }

    fn set(&mut self, store: &mut dyn Store, table: Table, key: Bytes, value: Bytes) {
        self.batch.renew(store.mark());
        self.batch.push(Change::Set { table, key, value });
        store.absorb(&mut self.batch);
    }
}

/// The first byte of an encoded pair whose first field is the key, as etcd writes all of them.
const KEY_FIRST: u8 = 0x0a;

fn row_of_pair(at: RevSub, pair: &KeyValue<'_>) -> Result<Row, String> {
    if pair.mod_revision != at.main {
        return Err(format!("its pair is of revision {}", pair.mod_revision.0));
    }
    let is_sound = pair.version > 0 && (1..=at.main.0).contains(&pair.create_revision.0);
    if !is_sound {
        let (version, created) = (pair.version, pair.create_revision.0);
        return Err(format!("version {version}, created at revision {created}, is impossible"));
    }
    let value_len = u32::try_from(pair.value.len()).map_err(|_| "its value is too long")?;
    Ok(Row {
        modified: at,
        created: pair.create_revision,
        version: pair.version,
        lease: pair.lease,
        value_len,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::Budget;
    use crate::mvcc::hash::{Audience, HashKv};
    use crate::mvcc::memory_store::MemoryStore;
    use crate::store::View;

    fn pair(revision: i64, created: i64, version: i64) -> Bytes {
        let (create_revision, mod_revision) = (Revision(created), Revision(revision));
        let lease = LeaseId::NONE;
        KeyValue { key: b"a", create_revision, mod_revision, version, value: b"1", lease }.encode()
    }

    fn at(main: i64, sub: u32) -> RevSub {
        RevSub { main: Revision(main), sub }
    }

    #[test]
    fn damaged_records_are_refused() {
        let mut store = MemoryStore::default();
        let mut import = Import::new(&mut store, Position::new(1, 1), &[], Revision(-1));
        import.record(&mut store, at(5, 0), false, &pair(5, 5, 1)).expect("it is sound");
        let bad: [(RevSub, Bytes, &str); 6] = [
            (at(5, 0), pair(5, 5, 1), "its revision is not above the one before it, r5.0"),
            (at(6, 0), pair(7, 5, 2), "its pair is of revision 7"),
            (at(6, 0), pair(6, 7, 2), "version 2, created at revision 7, is impossible"),
            (at(6, 0), pair(6, 5, 0), "version 0, created at revision 5, is impossible"),
            (at(6, 0), Bytes::from_static(&[0x10, 6]), "it has no key"),
            (at(6, 0), Bytes::from_static(&[0x0a, 9]), "it is not an encoded key-value pair"),
        ];
        for (at, kv, wanted) in bad {
            assert_eq!(import.record(&mut store, at, false, &kv), Err(wanted.to_owned()));
        }
        import.record(&mut store, at(6, 0), false, &pair(6, 5, 2)).expect("it is sound");
    }

    #[test]
    fn the_last_bump_revision_record_counts_only_in_the_hash_for_etcd() {
        let mut store = MemoryStore::default();
        let mut import = Import::new(&mut store, Position::new(1, 1), &[], Revision(9));
        let records = [(5, Bytes::new()), (9, Bytes::new()), (10, pair(10, 10, 1))];
        for (main, kv) in &records {
            import.record(&mut store, at(*main, 0), false, kv).expect("it is sound");
        }
        let crc = |records: &[(i64, Bytes)]| {
            let row =
                |(main, kv): &(i64, Bytes)| [&main.to_be_bytes()[..], b"_", &[0; 8], kv].concat();
            records
                .iter()
                .fold(crc32c::crc32c(b"key"), |crc, it| crc32c::crc32c_append(crc, &row(it)))
        };
        let mut hash = HashKv::new(&store, 0).expect("the revision exists");
        while !hash.step(&store, &mut Budget::new(1, 1)).expect("no disk") {}
        assert_eq!(hash.finish().hash, crc(&records[2..]));
        assert_eq!(hash.finish_for(Audience::Etcd).hash, crc(&records[1..]));
    }

    #[test]
    fn an_empty_record_raises_the_revision() {
        let mut store = MemoryStore::default();
        let mut import = Import::new(&mut store, Position::new(1, 1), &[], Revision(1000));
        import.record(&mut store, at(2, 0), false, &pair(2, 2, 1)).expect("it is sound");
        import.record(&mut store, at(1000, 0), false, b"").expect("it is sound");
        import.end_of_records(&mut store, Revision(0));
        let mark = store.mark();
        assert_eq!((mark.revision, mark.compacted), (Revision(1000), Revision(1000)));
        assert_eq!(store.row(b"a").map(|row| row.version), Some(1));
    }
}
