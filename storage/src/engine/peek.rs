//! Reads whose data a folder has, and which members its checkpoint lists. Changes no file.
//!
//! Worked example: a forced start must ask the stored peers before it may touch the log.

use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::id::Position;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::store::{Batch, Change, Fault, Store, Table};

use super::open::read_manifest;
use super::{Engine, EngineIdentity, EngineOptions, Summary};
use crate::disk::Disk;
use crate::state_files::load::load_tree;
use crate::state_files::superblock::Superblock;
use crate::tree::row::TreeKey;
use crate::wal::Witness;

impl Engine {
    /// The owner of the folder, and the tables about members. These are empty if the state is damaged.
    ///
    /// # Errors
    /// Neither the superblock nor the log names the owner.
    pub fn peek(disk: &dyn Disk) -> Result<(Summary, MemoryStore), Fault> {
        let of_log = |(cluster, member, birth)| Summary {
            identity: EngineIdentity { cluster, member },
            birth,
            checkpoint: Position::default(),
        };
        let summary =
            Summary::read(disk).or_else(|fault| Witness::owner(disk).map(of_log).ok_or(fault))?;
        Ok((summary, member_tables(disk).unwrap_or_default()))
    }
}

fn member_tables(disk: &dyn Disk) -> Result<MemoryStore, Fault> {
    let manifest = read_manifest(disk, &Superblock::read(disk)?.0)?;
    let tree = load_tree(disk, &manifest.index, EngineOptions::default().sizes.piece_bytes)?;
    let (mut batch, mut tables) = (Batch::new(manifest.mark), MemoryStore::default());
    for table in [Table::Members, Table::Removed, Table::Meta] {
        let (from, below) = (TreeKey::new(table as u8, b""), TreeKey::end_of(table as u8));
        tree.scan(&from, Some(&below), &mut |key, value| {
            let (key, value) = (Bytes::copy_from_slice(&key[1..]), Bytes::copy_from_slice(value));
            batch.push(Change::Set { table, key, value });
            ControlFlow::Continue(())
        });
    }
    tables.absorb(&mut batch);
    Ok(tables)
}
