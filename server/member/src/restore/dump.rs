//! Imports snapshots in the format dump 1. No member writes that format any more, but backups may
//! still have it.
//!
//! ```text
//! dump    := "HOLDFAST" version:u32(1) term:u64 index:u64 revision:i64 compacted:i64
//!            item * zero, up to a multiple of 512 bytes
//! item    := 01 main:i64 sub:u32 flags:u8 len:u32 pair      a record; flags: 1 tombstone
//!          | 02 table:u8 key_len:u32 value_len:u32 key value   a row of a table
//!          | 00                                              the end
//! ```
//!
//! All numbers are little-endian. Records come in revision order, then the tables. The file ends
//! with the SHA-256 of everything before it, as snapshots of etcd do. The rows of tables are those
//! of `core::machine`.
//!
//! Worked example: an empty store of no members is 44 bytes of head, one row, 1 byte of end, and
//! zeros: 512 bytes.

use std::fs::File;
use std::io::{BufReader, ErrorKind, Read};

use bytes::Bytes;
use holdfast_core::id::{RevSub, Revision};
use holdfast_core::machine::import::Import;
use holdfast_core::machine::{self};
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::store::{Batch, Cause, Change, FaultKind, Mark, Store, Table, View};
use holdfast_etcdfile::database_bytes;

use super::{NewState, Progress, REPORT_EACH, damaged, fault_of};

const MAGIC: &[u8; 8] = b"HOLDFAST";
const VERSION: u32 = 1;

/// The limit on the length of a record or row, because a request has at most 2 GiB.
const LENGTH_MAX: u32 = i32::MAX as u32;

/// Whether a file has the format dump 1, by its first bytes.
pub(super) fn is_dump(file: &File) -> bool {
    let mut magic = [0; MAGIC.len()];
    std::os::unix::fs::FileExt::read_exact_at(file, &mut magic, 0).is_ok() && magic == *MAGIC
}

/// Imports a snapshot into `store`. Returns the number of its records.
pub(super) fn import(
    file: &File,
    new_state: &NewState<'_>,
    store: &mut dyn Store,
    progress: &mut Progress<'_>,
) -> Result<u64, Cause> {
    let total = file.metadata()?.len();
    let total = database_bytes(total);
    let mut input = Input { file: BufReader::with_capacity(1 << 20, file), at: 0, end: total };
    input.array::<{ MAGIC.len() }>()?;
    let version = u32::from_le_bytes(input.array()?);
    if version != VERSION {
        let kind =
            if version > VERSION { FaultKind::NewerFormat } else { FaultKind::DamagedSource };
        return Err(kind
            .because(format!("its format is {version}, and this program reads format {VERSION}")));
    }
    input.array::<16>()?;
    let newest = i64::from_le_bytes(input.array()?);
    let compacted = i64::from_le_bytes(input.array()?);
    let (newest, compacted) = new_state.revisions(newest, compacted)?;
    let mut import = Import::new(store, new_state.at, new_state.members, compacted);
    let (mut count, mut tables) = (0, Batch::new(Mark::EMPTY));
    loop {
        let place = input.at;
        let damaged = |why: &str| damaged(format!("byte {place} is damaged: {why}"));
        match input.array()? {
            [1] => {
                let main = Revision(i64::from_le_bytes(input.array()?));
                let sub = u32::from_le_bytes(input.array()?);
                let [flags] = input.array()?;
                let length = u32::from_le_bytes(input.array()?);
                let pair = input.bytes(length)?;
                let taken = import.record(store, RevSub { main, sub }, flags & 1 != 0, &pair);
                taken.map_err(|why| damaged(&why))?;
                fault_of(store)?;
                count += 1;
                if count % REPORT_EACH == 0 {
                    progress(input.at, total);
                }
            }
            [2] => {
                let [table] = input.array()?;
                let lengths = [input.array()?, input.array()?].map(u32::from_le_bytes);
                let key = Bytes::from(input.bytes(lengths[0])?);
                let value = Bytes::from(input.bytes(lengths[1])?);
                let table = Table::ALL.into_iter().find(|known| *known as u8 == table);
                let table = table.ok_or_else(|| damaged("there is no such table"))?;
                if matches!(table, Table::Leases | Table::Auth | Table::Users | Table::Roles) {
                    tables.push(Change::Set { table, key, value });
                }
            }
            [0] => break,
            _ => return Err(damaged("no item begins like this")),
        }
    }
    import.end_of_records(store, newest);
    let mut old = MemoryStore::default();
    old.absorb(&mut tables);
    take_tables(&mut import, store, &old);
    import.finish(store, machine::auth_state(&old));
    fault_of(store)?;
    progress(total, total);
    Ok(count)
}

/// Copies leases, users and roles into `store`.
pub(super) fn take_tables(import: &mut Import, store: &mut dyn Store, old: &dyn View) {
    machine::lease_rows(old, &mut |lease| import.lease(store, lease.id, lease.ttl, lease.left));
    for (table, is_user) in [(Table::Users, true), (Table::Roles, false)] {
        old.table_scan(table, b"", &mut |name, _| {
            let name = String::from_utf8_lossy(name);
            if is_user && let Some(user) = machine::user(old, name.as_bytes()) {
                import.user(store, &name, user);
            } else if let Some(role) = machine::role(old, &name) {
                import.role(store, &name, role);
            }
            std::ops::ControlFlow::Continue(())
        });
    }
}

/// Reads the file from its beginning to its end.
struct Input<'f> {
    file: BufReader<&'f File>,
    at: u64,
    end: u64,
}

impl Input<'_> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Cause> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn bytes(&mut self, length: u32) -> Result<Vec<u8>, Cause> {
        if length > LENGTH_MAX || u64::from(length) > self.end - self.at {
            return Err(damaged(format!(
                "byte {} is damaged: {length} bytes cannot follow it",
                self.at
            )));
        }
        let mut bytes = vec![0; length as usize];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Cause> {
        if bytes.len() as u64 > self.end - self.at {
            return Err(damaged(format!("the file is cut off at byte {}", self.end)));
        }
        self.file.read_exact(bytes).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => damaged(format!("the file is cut off at byte {}", self.at)),
            _ => Cause::disk(format!("cannot read at byte {}", self.at), error),
        })?;
        self.at += bytes.len() as u64;
        Ok(())
    }
}
