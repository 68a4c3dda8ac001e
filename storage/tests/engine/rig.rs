//! An engine on a disk that can crash, with a simple model of its state.

use std::io;
use std::sync::Arc;

use holdfast_core::id::{ClusterId, MemberId, Position, RevSub};
use holdfast_core::message::{SnapshotMeta, Transfer};
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Batch, Mark, Record, Store, View};
use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::{Disk, DiskOp, Done, Token};
use holdfast_storage::engine::{
    Engine, EngineEvent, EngineIdentity, EngineOptions, Sizes, ValueCache,
};

use super::faulty_disk::FaultyDisk;
use super::model::{Model, records};

pub(crate) struct Rig {
    pub disk: Arc<FaultyDisk>,
    pub engine: Engine,
    pub model: Model,
    pub published: Model,
    /// The states of all checkpoints begun since the last durable one. The last of them is being
    /// written. The others have failed, but their superblocks may have reached the disk.
    pub begun: Vec<Model>,
    pub durable: Model,
    pub ops: Vec<(Token, DiskOp)>,
}

pub(crate) fn identity(member: u64) -> EngineIdentity {
    EngineIdentity { cluster: ClusterId(0xc), member: MemberId(member) }
}

/// The options for a seed. Most seeds split a checkpoint into small pieces, so that its files end
/// both at and between piece boundaries.
pub(crate) fn options(seed: u64) -> EngineOptions {
    let sizes = match seed % 4 {
        3 => Sizes::default(),
        nth => Sizes {
            piece_bytes: 4096 << nth,
            order_pieces: 1 + (seed / 4 % 3) as usize,
            value_block_bytes: [100, 1_000, 16 << 10][(seed / 12 % 3) as usize],
            step_items: 1 + (seed / 36 % 50) as usize,
            step_bytes: 1 + (seed / 36 % 5_000) as usize,
            warming_misses: u64::MAX,
            changes_percent: [100, 400, 100_000][(seed / 7 % 3) as usize],
        },
    };
    EngineOptions {
        cache: Arc::new(ValueCache::new(100_000)),
        chunk_bytes: 8192,
        rewrite_bytes: 200_000,
        sizes,
        seed,
    }
}

pub(crate) fn meta(at: Position) -> SnapshotMeta {
    SnapshotMeta { at, voters: vec![MemberId(1), MemberId(2)], learners: vec![MemberId(3)] }
}

/// The logical bytes of a record.
pub(crate) fn counts_for(record: &Record) -> u64 {
    record.kv.len() as u64 + 48
}

impl Rig {
    pub(crate) fn new(member: u64, rng: &mut Rng) -> Rig {
        let mut model = Model::new();
        let genesis = model.batch(rng);
        Rig::create(member, rng.next(), genesis, model)
    }

    /// Member 1 after applying this many batches. A checkpoint follows each batch with the given
    /// probability in percent, and always follows the last.
    pub(crate) fn lived(batches: u64, checkpoints_percent: u64, rng: &mut Rng) -> Rig {
        let mut rig = Rig::new(1, rng);
        for _ in 0..batches {
            rig.absorb(rng);
            if rng.chance(checkpoints_percent) {
                rig.checkpoint();
            }
        }
        rig.checkpoint();
        rig
    }

    pub(crate) fn empty(member: u64, seed: u64) -> Rig {
        Rig::create(member, seed, Batch::new(Mark::EMPTY), Model::new())
    }

    fn create(member: u64, seed: u64, genesis: Batch, model: Model) -> Rig {
        let (disk, meta) = (Arc::new(FaultyDisk::default()), meta(model.mark.applied));
        let engine = Engine::create(disk.clone(), identity(member), options(seed), genesis, meta)
            .expect("an empty disk takes a new engine");
        let (published, durable) = (model.clone(), model.clone());
        Rig { disk, engine, model, published, begun: Vec::new(), durable, ops: Vec::new() }
    }

    /// Member 1 with the default sizes, after one batch that puts each key in a revision of its own.
    pub(crate) fn with_keys(keys: impl IntoIterator<Item = Vec<u8>>, rng: &mut Rng) -> Rig {
        let (mut rig, mut batch) = (Rig::empty(1, 3), Batch::new(Mark::EMPTY));
        for (main, key) in (2..).zip(keys) {
            batch.push(rig.model.write(key, RevSub::new(main, 0), rng));
            rig.model.mark.revision.0 = main;
        }
        rig.model.mark.applied.index.0 = 9;
        batch.set_mark(rig.model.mark);
        rig.engine.absorb(&mut batch);
        rig
    }

    pub(crate) fn absorb(&mut self, rng: &mut Rng) {
        let mut batch = self.model.batch(rng);
        self.engine.absorb(&mut batch);
    }

    /// Absorbs this many batches, and makes a checkpoint.
    pub(crate) fn advance(&mut self, batches: u64, rng: &mut Rng) {
        (0..batches).for_each(|_| self.absorb(rng));
        self.checkpoint();
    }

    pub(crate) fn publish(&mut self) {
        drop(self.engine.publish());
        self.published = self.model.clone();
    }

    /// Begins a checkpoint. Whether it reclaims space alternates with the revision.
    pub(crate) fn begin_checkpoint(&mut self) -> bool {
        self.begin(by_turns(self.published.mark))
    }

    fn begin(&mut self, reclaim: Reclaim) -> bool {
        let meta = meta(self.published.mark.applied);
        let begun = self.engine.begin_checkpoint(meta, reclaim, &mut self.ops);
        if begun {
            self.begun.push(self.published.clone());
        }
        begun
    }

    /// Begins a checkpoint of the current state, and stops before the write of its superblock.
    pub(crate) fn checkpoint_up_to_superblock(&mut self) {
        self.publish();
        assert!(self.begin_checkpoint());
        while !matches!(&self.ops[0].1, DiskOp::Write { file, .. } if file.name() == "superblock") {
            assert_eq!(self.complete_one(), []);
        }
    }

    /// Orders the removal of the state's files. Returns false if the engine refuses that.
    pub(crate) fn discard_state(&mut self) -> bool {
        self.engine.discard_state(&mut self.ops)
    }

    fn next_op(&mut self) -> Option<(Token, DiskOp)> {
        (!self.ops.is_empty()).then(|| self.ops.remove(0))
    }

    /// Performs the oldest waiting operation.
    pub(crate) fn complete_one(&mut self) -> Vec<EngineEvent> {
        let Some((token, op)) = self.next_op() else { return Vec::new() };
        let result = self.disk.perform(op);
        self.complete(token, result)
    }

    /// Lets the oldest waiting operation fail, perhaps after it was partly done.
    pub(crate) fn fail_one(&mut self, kind: io::ErrorKind, rng: &mut Rng) -> Vec<EngineEvent> {
        let Some((token, op)) = self.next_op() else { return Vec::new() };
        self.disk.kill(vec![op], rng);
        self.complete(token, Err(kind.into()))
    }

    fn complete(&mut self, token: Token, result: io::Result<Done>) -> Vec<EngineEvent> {
        let events = self.engine.completed(token.number, result, &mut self.ops);
        for event in &events {
            if let EngineEvent::Checkpointed { at } = event {
                self.durable = self.begun.pop().expect("what is flushed was begun");
                self.begun.clear();
                assert_eq!(self.durable.mark.applied, *at);
                assert_eq!(self.engine.checkpoint(), (meta(*at), self.durable.mark));
            }
        }
        events
    }

    pub(crate) fn tick(&mut self, out: &mut Vec<(MemberId, Transfer)>) -> Vec<EngineEvent> {
        self.engine.tick(out, &mut self.ops)
    }

    /// Performs all waiting operations, and those that follow from them.
    pub(crate) fn perform_all(&mut self) -> Vec<EngineEvent> {
        let mut events = Vec::new();
        while !self.ops.is_empty() {
            events.extend(self.complete_one());
        }
        events
    }

    /// Makes a complete checkpoint of the current state. Whether it reclaims space alternates with
    /// the revision.
    pub(crate) fn checkpoint(&mut self) {
        self.save(by_turns(self.model.mark));
    }

    /// Like `checkpoint`, with the given kind of reclaiming.
    pub(crate) fn save(&mut self, reclaim: Reclaim) {
        self.publish();
        assert!(self.begin(reclaim));
        let events = self.perform_all();
        assert_eq!(events, [EngineEvent::Checkpointed { at: self.model.mark.applied }]);
    }

    /// Cuts the power or kills the process, while the waiting operations are under way.
    pub(crate) fn interrupt(&mut self, loses_power: bool, rng: &mut Rng) {
        let under_way = self.ops.drain(..).map(|(_, op)| op).collect();
        match loses_power {
            true => self.disk = Arc::new(self.disk.crash(under_way, rng)),
            false => self.disk.kill(under_way, rng),
        }
    }

    /// Cuts the power, and opens the engine again. Everything that was not in a durable checkpoint
    /// is lost.
    pub(crate) fn crash(&mut self, rng: &mut Rng) {
        self.interrupt(true, rng);
        self.reopen(rng.next());
    }

    pub(crate) fn open(&self, seed: u64) -> Engine {
        let identity = Engine::identity(&*self.disk).expect("a superblock is there");
        Engine::open(self.disk.clone(), identity, options(seed)).expect("it opens")
    }

    /// Kills the process, and opens the engine again. All written data is still there, synced or
    /// not. A later power cut may remove unsynced data.
    pub(crate) fn kill(&mut self, rng: &mut Rng) {
        self.interrupt(false, rng);
        self.reopen(rng.next());
    }

    /// Opens the engine again on the unchanged disk.
    pub(crate) fn reopen(&mut self, seed: u64) {
        self.engine = self.open(seed);
        let mark = self.engine.mark();
        if mark != self.durable.mark {
            let begun = self.begun.iter().find(|begun| begun.mark == mark);
            self.durable = begun.expect("neither the old nor the new state").clone();
        }
        self.begun.clear();
        self.model = self.durable.clone();
        self.published = self.durable.clone();
        self.assert_equal();
        assert_eq!(self.engine.checkpoint().1, self.durable.mark);
        self.assert_no_leftovers();
    }

    pub(crate) fn assert_engine_equal(&self) {
        self.model.assert_equal(&self.engine);
    }

    pub(crate) fn assert_equal(&self) {
        self.assert_engine_equal();
        self.published.assert_equal(&self.engine.snapshot());
        let kept: u64 = records(&self.engine, RevSub::default()).iter().map(counts_for).sum();
        assert_eq!(self.engine.kept_bytes(), kept);
    }

    #[track_caller]
    pub(crate) fn assert_only_small_files(&self) {
        let names = self.disk.names();
        assert_eq!(names.len(), 3, "the superblock, the manifest and the marker: {names:?}");
    }

    /// Asserts that the only files are one superblock, one manifest, one page file, value files and
    /// change files.
    pub(crate) fn assert_no_leftovers(&self) {
        let (names, count) = (self.disk.names(), |suffix| self.disk.count(suffix));
        let counts = (count("superblock"), count(".manifest"), count(".pages"));
        assert_eq!(counts, (1, 1, 1), "{names:?}");
        assert_eq!(names.len(), 3 + count(".values") + count(".changes"), "{names:?}");
    }
}

/// Reclaims space at every other revision, and merges small files otherwise.
fn by_turns(mark: Mark) -> Reclaim {
    if mark.revision.0 % 2 == 0 { Reclaim::SparseFiles } else { Reclaim::SmallFiles }
}
