//! Verifies a received snapshot: reads all its files back from the disk before it is used.
//!
//! The work is done in steps on the disk's thread, so the driver never waits for it. The engine
//! later uses the tree that was loaded here.
//!
//! Worked example: the first step reads the manifest. The next ones each open a value file, or
//! read some of its blocks. The last ones load the key tree.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use holdfast_core::id::{ClusterId, RevSub};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::Fault;

use super::Context;
use crate::data_files::{DataFile, Kind};
use crate::disk::{Disk, DiskOp, Job};
use crate::state_files::load::{IndexLoader, load_manifest, open_value_file};
use crate::state_files::manifest::{FileRef, Manifest};
use crate::tree::Tree;
use crate::values::block::Block;
use crate::values::sealed::Sealed;

/// A snapshot that is complete, verified and loaded.
pub(crate) struct Staged {
    pub(crate) meta: SnapshotMeta,
    pub(crate) manifest: Manifest,
    pub(crate) manifest_ref: FileRef,
    pub(crate) tree: Tree,
    pub(crate) value_files: Vec<Arc<Sealed>>,
    /// The snapshot's files that this disk already had before the transfer.
    pub(crate) held: Vec<Arc<DataFile>>,
}

/// A verification in progress. Only one step runs at a time, so nobody waits for the lock.
pub(crate) struct Verification(Arc<Mutex<Verifier>>);

struct Verifier {
    disk: Arc<dyn Disk>,
    cluster: ClusterId,
    meta: SnapshotMeta,
    files: Vec<DataFile>,
    held: Vec<Arc<DataFile>>,
    /// The offered value files that belong to the durable state. They need not be read.
    known: Vec<Arc<Sealed>>,
    /// The number of bytes to read at a time. A larger block is read as a whole.
    piece_bytes: usize,
    /// `None` before the first step.
    manifest: Option<(Manifest, FileRef)>,
    value_files: Vec<Arc<Sealed>>,
    /// The next block of the last value file, and the totals before it, while that value file is
    /// read.
    reading: Option<(usize, Totals)>,
    index: Option<IndexLoader>,
    outcome: Option<Result<Box<Staged>, Fault>>,
}

/// Totals over the blocks of a value file, as its footer states them.
#[derive(Debug, Default, PartialEq, Eq)]
struct Totals {
    records: u64,
    tombstones: u64,
    kv_bytes: u64,
    last: Option<RevSub>,
}

const WHAT: &str = "cannot accept the snapshot of a peer";

pub(super) const PIECES_PER_STEP: usize = 8;

impl Verification {
    /// Begins to verify that `files` are the state that `meta` describes. `held` has those of them
    /// that this disk had before the transfer.
    pub(crate) fn new(
        files: &[DataFile],
        held: &[Arc<DataFile>],
        meta: &SnapshotMeta,
        context: &Context<'_>,
    ) -> Verification {
        Verification(Arc::new(Mutex::new(Verifier {
            disk: context.disk.clone(),
            cluster: context.cluster,
            meta: meta.clone(),
            files: files.to_vec(),
            held: held.to_vec(),
            known: held.iter().filter_map(|file| context.value_file(file)).collect(),
            piece_bytes: context.piece_bytes,
            manifest: None,
            value_files: Vec::new(),
            reading: None,
            index: None,
            outcome: None,
        })))
    }

    pub(crate) fn step(&self) -> DiskOp {
        let verifier = self.0.clone();
        DiskOp::Compute(Job::new(move || {
            let verifier = &mut *lock(&verifier);
            verifier.outcome = (0..PIECES_PER_STEP).find_map(|_| verifier.piece().transpose());
            DiskOp::Finished(Ok(()))
        }))
    }

    /// Takes the result, if the last step has found one.
    pub(crate) fn outcome(&self) -> Option<Result<Box<Staged>, Fault>> {
        lock(&self.0).outcome.take()
    }
}

fn lock(verifier: &Mutex<Verifier>) -> MutexGuard<'_, Verifier> {
    verifier.lock().expect("a verification does not panic")
}

impl Verifier {
    /// Does one step of the verification. Returns the snapshot after the last step.
    fn piece(&mut self) -> Result<Option<Box<Staged>>, Fault> {
        let Some((manifest, manifest_ref)) = &self.manifest else {
            self.manifest = Some(self.read_manifest()?);
            return Ok(None);
        };
        if let Some((block, totals)) = self.reading.take() {
            self.reading = self.read_blocks(block, totals)?;
            return Ok(None);
        }
        if let Some(reference) = manifest.value_files.get(self.value_files.len()) {
            return self.open(*reference).map(|()| None);
        }
        let index = match &mut self.index {
            Some(index) => index,
            None => self.index.insert(IndexLoader::new(&manifest.index, self.piece_bytes)?),
        };
        let Some(tree) = index.step(&*self.disk)? else { return Ok(None) };
        Ok(Some(Box::new(Staged {
            meta: self.meta.clone(),
            manifest: manifest.clone(),
            manifest_ref: *manifest_ref,
            tree,
            value_files: std::mem::take(&mut self.value_files),
            held: std::mem::take(&mut self.held),
        })))
    }

    /// Reads the manifest, and checks that it describes exactly the offered files and state.
    fn read_manifest(&self) -> Result<(Manifest, FileRef), Fault> {
        let (file, others) = self.files.split_first().ok_or_else(|| refused("no files"))?;
        let (manifest, reference) = load_manifest(&*self.disk, file)?;
        let matches = manifest.mark.applied == self.meta.at
            && manifest.cluster == self.cluster
            && file.id() == Some(manifest.id)
            && manifest.files().eq(others.iter().cloned());
        if !matches {
            return Err(refused("its manifest is about something else"));
        }
        Ok((manifest, reference))
    }

    fn open(&mut self, reference: FileRef) -> Result<(), Fault> {
        let before = self.value_files.last().map(|value_file| &**value_file);
        let known = self.known.iter().find(|known| FileRef::of(known) == reference);
        if let Some(known) = known.filter(|known| follows(known, before)) {
            self.value_files.push(known.clone());
            return Ok(());
        }
        // Share the [`DataFile`] with the file's other readers, so that the file stays for all of
        // them.
        let file = reference.file(Kind::Values);
        let held = self.held.iter().find(|held| ***held == file).cloned();
        let file = held.unwrap_or_else(|| Arc::new(file));
        self.value_files.push(Arc::new(open_value_file(&*self.disk, reference, file, before)?));
        self.reading = Some((0, Totals::default()));
        Ok(())
    }

    /// Verifies some blocks of the value file opened last, from block `first` on. Returns where to
    /// continue, or `None` at the end of the file.
    fn read_blocks(
        &self,
        first: usize,
        mut totals: Totals,
    ) -> Result<Option<(usize, Totals)>, Fault> {
        let value_file = self.value_files.last().expect("a file is read after it was opened");
        let (footer, start) = (&value_file.footer, value_file.footer.blocks[first].offset);
        let rest = &footer.blocks[first..];
        let end = |nth: usize| (rest[nth].offset - start) as usize + rest[nth].len as usize;
        let count = (1..rest.len()).take_while(|nth| end(*nth) <= self.piece_bytes).count() + 1;
        let mut bytes = vec![0; end(count - 1)];
        let read = self.disk.read(&value_file.file.name, start, &mut bytes);
        read.map_err(|error| value_file.unread_block(first, &error))?;
        self.disk.expect_no_read(&value_file.file.name, start..start + bytes.len() as u64);
        let mut bytes = Bytes::from(bytes);
        for (number, place) in (first..).zip(&rest[..count]) {
            let block = value_file.verify(number, bytes.split_to(place.len as usize))?;
            totals
                .add(&block, place.first)
                .map_err(|cause| value_file.damaged_block(number, &cause))?;
        }
        if count < rest.len() {
            return Ok(Some((first + count, totals)));
        }
        let (records, tombstones, kv_bytes) = (footer.records, footer.tombstones, footer.kv_bytes);
        match totals == (Totals { records, tombstones, kv_bytes, last: Some(footer.last) }) {
            true => Ok(None),
            false => Err(refused("a segment does not hold what its footer says")),
        }
    }
}

impl Totals {
    fn add(&mut self, block: &Block, first: RevSub) -> Result<(), &'static str> {
        let mut count = 0;
        for record in block.raw_records() {
            record.verify()?;
            if self.last.is_some_and(|last| last >= record.at) || (count == 0 && record.at != first)
            {
                return Err("its records are not in revision order");
            }
            count += 1;
            self.records += 1;
            self.tombstones += u64::from(record.tombstone);
            self.kv_bytes += record.kv.len() as u64;
            self.last = Some(record.at);
        }
        match count == block.count() && count > 0 {
            true => Ok(()),
            false => Err("it does not hold as many records as it says"),
        }
    }
}

fn follows(value_file: &Sealed, before: Option<&Sealed>) -> bool {
    before.is_none_or(|before| before.last() < value_file.first())
}

fn refused(cause: &str) -> Fault {
    Fault::new(WHAT, "data", cause)
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::Position;
    use holdfast_core::store::{Mark, Record};

    use super::*;
    use crate::disk::MemoryDisk;
    use crate::state_files::manifest::IndexFiles;
    use crate::tree::PageRef;
    use crate::values::block::BlockBuilder;

    fn block(mains: &[i64]) -> Block {
        let mut builder = BlockBuilder::new(1 << 10);
        for main in mains {
            let (at, kv) = (RevSub::new(*main, 0), Bytes::from_static(b"kv"));
            assert!(builder.push(&Record { at, prev: None, tombstone: main % 2 == 0, kv }));
        }
        builder.finish(1, 0)
    }

    #[test]
    fn the_totals_of_blocks_add_up_and_blocks_out_of_order_are_refused() {
        let mut totals = Totals::default();
        let first = |main| RevSub::new(main, 0);
        assert_eq!(totals.add(&block(&[3, 4]), first(3)), Ok(()));
        assert_eq!(totals.add(&block(&[7]), first(7)), Ok(()));
        let last = Some(first(7));
        assert_eq!(totals, Totals { records: 3, tombstones: 1, kv_bytes: 6, last });
        for (mains, at) in [(&[7][..], 7), (&[9, 8], 9), (&[9], 8)] {
            assert!(totals.add(&block(mains), first(at)).is_err(), "{mains:?}");
        }
    }

    #[test]
    fn a_manifest_must_agree_with_the_offer_in_every_point() {
        let file = |id| FileRef { id, len: 4096, crc: 0 };
        let mark = |index, term| Mark { applied: Position::new(index, term), ..Mark::EMPTY };
        let index =
            IndexFiles { root: PageRef { page: 0, crc: 0 }, pages: file(2), changes: vec![] };
        let good = Manifest {
            id: 1,
            cluster: ClusterId(7),
            mark: mark(9, 2),
            index,
            value_files: vec![file(3)],
        };
        for manifest in [
            good.clone(),
            Manifest { mark: mark(8, 2), ..good.clone() },
            Manifest { mark: mark(9, 1), ..good.clone() },
            Manifest { cluster: ClusterId(8), ..good.clone() },
            Manifest { id: 4, ..good.clone() },
            Manifest { value_files: vec![], ..good.clone() },
            Manifest { value_files: vec![FileRef { len: 8192, ..file(3) }], ..good.clone() },
        ] {
            let image = [(Kind::Manifest.file(1), manifest.encode().0)].into();
            let verifier = Verifier {
                disk: Arc::new(MemoryDisk::from_image(image)),
                cluster: good.cluster,
                meta: SnapshotMeta { at: good.mark.applied, ..SnapshotMeta::default() },
                files: [file(1).file(Kind::Manifest)].into_iter().chain(good.files()).collect(),
                held: Vec::new(),
                known: Vec::new(),
                piece_bytes: 4096,
                manifest: None,
                value_files: Vec::new(),
                reading: None,
                index: None,
                outcome: None,
            };
            assert_eq!(verifier.read_manifest().is_ok(), manifest == good, "{manifest:?}");
        }
    }
}
