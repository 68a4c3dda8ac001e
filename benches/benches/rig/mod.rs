//! A single member inside a benchmark: the product's driver and edge on a real folder. The
//! benchmark starts each turn.
//!
//! Disk operations run between the turns. The rig records the CPU time of each part of a turn,
//! because a part delays everything else in the member. Wall-clock time would mostly show the other
//! load on the machine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::query::{Answered, Query, Write};
use holdfast_core::api::request::Put;
use holdfast_core::api::response::Member;
use holdfast_core::api::status::Role;
use holdfast_core::id::{ClusterId, Incarnation, LeaseId, MemberId};
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::limits::Limits;
use holdfast_core::node::fact::Fact;
use holdfast_core::support::answer_memory::AnswerMemory;
use holdfast_core::time::Instant;
use holdfast_core::watch::{HubOptions, WatchResponse, WatchStreamId};
use holdfast_member::auth::{AuthOptions, Credential};
use holdfast_member::driver::recovery::{BootConfig, boot};
use holdfast_member::driver::{Driver, DriverInput, DriverOrder};
use holdfast_member::edge::{
    Arrival, CallQuery, Edge, EdgeConfig, HashChecks, Helpers, WriteMemory,
};
use holdfast_net::call::StreamId;
use holdfast_storage::disk::{Completion, Disk, FileDisk};
use holdfast_storage::engine::EngineOptions;
use holdfast_storage::wal::WalOptions;
use tempfile::TempDir;

#[derive(Default)]
pub(crate) struct Times(Vec<Duration>);

impl Times {
    pub(crate) fn push(&mut self, took: Duration) {
        self.0.push(took);
    }

    /// The median, the 99th percentile, the longest duration, and the number of durations.
    pub(crate) fn show(&mut self) -> String {
        self.0.sort_unstable();
        let at =
            |share: usize| self.0.get((self.0.len() * share / 1000).min(self.0.len().max(1) - 1));
        let ms = |share| at(share).map_or(0.0, |took| took.as_secs_f64() * 1e3);
        let (median, most, longest) = (ms(500), ms(990), ms(1000));
        format!("{median:.2} / {most:.2} / {longest:.2} ms ({} times)", self.0.len())
    }
}

pub(crate) fn put(key: String, value_bytes: usize, lease: LeaseId) -> Query {
    let (key, value) = (key.into(), vec![b'v'; value_bytes].into());
    Query::Write(Write::Put(Put { key, value, lease, ..Put::default() }))
}

pub(crate) fn cpu() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// The CPU times of the parts of a turn.
#[derive(Default)]
pub(crate) struct Pieces {
    pub turn: Times,
    /// The time to take over a new state, announce it to the watches, and release the old one.
    pub announce: Times,
    /// The time to answer calls and to serve reads.
    pub answer: Times,
    /// The time to make the messages for watches.
    pub watch: Times,
}

impl Pieces {
    pub(crate) fn show(&mut self, what: &str) {
        println!("  {what}: median / p99 / longest");
        println!("    driver   {}", self.turn.show());
        println!("    announce {}", self.announce.show());
        println!("    answers  {}", self.answer.show());
        println!("    watches  {}", self.watch.show());
    }
}

pub(crate) struct Rig {
    began: std::time::Instant,
    driver: Driver,
    facts: Vec<Fact>,
    pub edge: Edge,
    disk: Arc<dyn Disk>,
    _folder: TempDir,
    inbox: Vec<DriverInput>,
    calls: u64,
    pub answers: BTreeMap<StreamId, Answered>,
    /// Messages to watches in this turn.
    told: Vec<WatchResponse>,
    pub pieces: Pieces,
}

impl Rig {
    /// Starts a new single member, which becomes the leader.
    pub(crate) fn new(name: &str, limits: Limits) -> Rig {
        let folder = TempDir::with_prefix_in(name, env!("CARGO_TARGET_TMPDIR"));
        let folder = folder.expect("the target folder can be written");
        let disk: Arc<dyn Disk> = Arc::new(
            FileDisk::open_with(folder.path(), Default::default()).expect("a folder of our own"),
        );
        let config = BootConfig {
            cluster: ClusterId(1),
            member: MemberId(1),
            incarnation: Incarnation(1),
            boot_id: 1,
            limits: limits.clone(),
            seed: 1,
            genesis: vec![Member { id: MemberId(1), ..Member::default() }],
            wal: WalOptions::default(),
            engine: EngineOptions::default(),
            force_new: false,
            raise: Default::default(),
            accepted_copy: None,
            archives: false,
            advertised: None,
        };
        let booted = boot(disk.clone(), &config, Instant(0)).expect("an empty folder");
        let edge = EdgeConfig {
            member: config.member,
            incarnation: config.incarnation,
            sequence_base: 0,
            hub: HubOptions::default(),
            seed: 2,
            quota: 0,
            auto_compaction: None,
            hash_checks: HashChecks::default(),
            compaction_hashes: CompactionHashes::default(),
            archive_failure: Default::default(),
            auth: AuthOptions::default(),
            answers: AnswerMemory::new(limits.answer_bytes_max),
            limits,
            writes: WriteMemory::default(),
            member_id: |_| MemberId(2),
        };
        let edge = Edge::new(edge, booted.engine.snapshot(), Helpers::inline(3));
        let mut rig = Rig {
            began: std::time::Instant::now(),
            driver: Driver::new(booted, Instant(0)),
            facts: Vec::new(),
            edge,
            disk,
            _folder: folder,
            inbox: Vec::new(),
            calls: 0,
            answers: BTreeMap::new(),
            told: Vec::new(),
            pieces: Pieces::default(),
        };
        while rig.driver.output.status.role != Role::Leader {
            rig.turn();
        }
        rig
    }

    pub(crate) fn now(&self) -> Instant {
        Instant(self.began.elapsed().as_nanos() as u64)
    }

    pub(crate) fn facts(&mut self) -> Vec<Fact> {
        std::mem::take(&mut self.facts)
    }

    pub(crate) fn ask(&mut self, query: Query) -> StreamId {
        self.calls += 1;
        let call = StreamId(self.calls);
        let (now, by) = (self.now(), Credential::default());
        self.edge.take_query(
            now,
            CallQuery { call, query, by },
            Arrival::default(),
            &mut self.inbox,
        );
        call
    }

    pub(crate) fn wait(&mut self, call: StreamId) -> Answered {
        loop {
            if let Some(answered) = self.answers.remove(&call) {
                return answered;
            }
            self.turn();
        }
    }

    /// Runs one turn, and then the work of the disk and the edge that follows from it.
    pub(crate) fn turn(&mut self) {
        let now = self.now();
        self.edge.flush(now, &mut self.inbox);
        let begun = cpu();
        let turned = self.driver.turn(now, &mut self.inbox);
        turned.expect("the disk works");
        self.pieces.turn.push(cpu() - begun);
        self.deliver(now);
    }

    pub(crate) fn is_busy(&self) -> bool {
        !self.inbox.is_empty() || self.driver.deadline() <= self.now()
    }

    fn deliver(&mut self, now: Instant) {
        for order in self.driver.output.orders.drain(..) {
            let DriverOrder::Disk(token, op) = order else { continue };
            let result = self.disk.perform(op);
            self.inbox.push(DriverInput::Completed(Completion { token, result }));
        }
        for publication in self.driver.output.publications.drain(..) {
            let begun = cpu();
            self.edge.published(now, publication);
            self.pieces.announce.push(cpu() - begun);
        }
        for reply in self.driver.output.replies.drain(..) {
            self.edge.replied(reply.id, reply.result);
        }
        self.driver.output.warnings.iter().for_each(|warning| println!("{warning}"));
        self.facts.append(&mut self.driver.output.facts);
        self.edge.turned(self.driver.output.status, &[]);
        let begun = cpu();
        let mut answers = Vec::new();
        self.edge.take_answers(now, &mut answers);
        self.answers.extend(answers);
        self.pieces.answer.push(cpu() - begun);
        let begun = cpu();
        while let Some(stream) = self.edge.next_watch() {
            self.edge
                .poll_watch_within(stream, usize::MAX, &mut self.told)
                .expect("the disk works");
        }
        self.pieces.watch.push(cpu() - begun);
        self.told.clear();
    }

    pub(crate) fn open(&mut self, stream: WatchStreamId) {
        let now = self.now();
        self.edge.watches().0.open(stream, now);
    }
}
