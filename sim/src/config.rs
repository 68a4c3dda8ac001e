//! The configuration of a seed: sizes, limits, rates and weights, all drawn at random.
//!
//! A run with all faults and features at once tests little, because faults hide each other. So each
//! seed enables only some of them, and draws new sizes (swarm testing).
//!
//! Laws:
//!  1. Each purpose has its own random generator ([`RngPurpose`]). So a new draw changes no other
//!     choice of any seed.
//!  2. The drawn limits pass [`Limits::validate`].

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::id::{ClusterId, MemberId};
use holdfast_core::limits::Limits;
use holdfast_core::support::rng::Rng;
use holdfast_member::edge::HashChecks;
use holdfast_storage::engine::{EngineOptions, Sizes, ValueCache};
use holdfast_storage::wal::WalOptions;

use crate::hardware::clock::RATE_TRUE;
use crate::hardware::disk::{Latency, Overwrites};
use crate::hardware::network::Quality;

pub(crate) mod transport;

use transport::TransportMix;

/// The number of members in a take-over run, spares included. No other run has as many.
pub(crate) const TAKEOVER_PLACES: usize = 15;

/// The purpose of a random generator. Each generator depends only on the seed and its purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub enum RngPurpose {
    Limits = 1,
    Quality,
    Latency,
    Clocks,
    Faults,
    /// The requests of clients.
    Workload,
    /// Delays and losses of messages between members.
    Links,
    /// Delays and losses of messages between clients and members.
    ClientLinks,
    /// Latencies and crashes of disks.
    Disks,
    Members,
    /// The order of simultaneous events.
    Ties,
    /// The amount that an edge reads in one turn.
    Slices,
    /// The connections between clients and members.
    Transport,
    /// Users and their requests.
    Users,
    Membership,
    /// Quotas, and clients' requests about alarms.
    Space,
    Edges,
    /// The amount that a member applies in one turn.
    Apply,
    /// The memory for answers.
    Memory,
    /// The comparison of hashes between members.
    Hashes,
    /// The duration of long reads.
    Readers,
    /// The lock and its clients.
    Locks,
    /// The sizes of the storage engine's steps, and the kind of disks.
    Storage,
    /// The archive and its faults.
    Archive,
    /// The faults of bad disks.
    BadDisks,
    /// The distance between members.
    Distance,
}

impl RngPurpose {
    pub fn rng(self, seed: u64) -> Rng {
        use RngPurpose::{ClientLinks, Disks, Links, Members, Ties};
        let varies = matches!(self, Links | ClientLinks | Disks | Members | Ties);
        Rng::new(if varies { seed } else { seed % VARIATION }).fork(self as u64)
    }
}

/// Seeds that differ by a multiple of this have the same settings and faults, but different delays.
pub const VARIATION: u64 = 1_000_000_000_000;

/// The frequency of faults. The numbers are relative weights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultMix {
    /// The time without faults at the beginning.
    pub quiet: Duration,
    /// The mean time between two faults.
    pub every: Duration,
    /// Crashes of one member, by a power failure or by the end of its process.
    pub crash: u64,
    /// Power failures of all members at once.
    pub power_cut: u64,
    pub pause: u64,
    /// Partitions and cut links.
    pub cut: u64,
    /// Slow or full disks.
    pub disk: u64,
    /// Changes of a clock's rate.
    pub clock: u64,
    pub reset: u64,
    /// Fixed combinations of faults that random choice would almost never produce.
    pub recipe: u64,
    pub members: u64,
    /// Faults of whole machines and their networks, such as firewalls. The events world has no dials
    /// and no packets, so only the madsim world draws them.
    pub machine: u64,
}

/// The behaviour of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkMix {
    /// Clients that send one request after the other.
    pub clients: usize,
    /// Clients that hold watch streams.
    pub watchers: usize,
    /// Mean pause between an answer and the next request.
    pub think: Duration,
    /// The time after which a client gives up a request.
    pub patience: Duration,
    /// The number of ordinary keys.
    pub keys: u64,
    /// The size of the largest value, in bytes.
    pub value_bytes_max: u64,
    /// The shortest and the longest TTL of leases, in seconds.
    pub lease_ttl: (i64, i64),
    pub compaction: bool,
    /// The percentage of requests for registers.
    pub registers: u64,
    /// Whether clients raise and clear alarms.
    pub alarms: bool,
    /// Whether clients have users, whose permissions change.
    pub users: bool,
    /// Whether clients use a lock.
    pub locks: bool,
    /// Whether requests pass the parser of `net/wire` first, as they do over HTTP/2.
    pub parsed: bool,
    /// The most members in the run, spares included.
    pub places: usize,
    /// For a restored cluster: the simulated time that had passed before this run.
    pub time_before_run: Duration,
}

/// The sizes of the log and of the storage engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageMix {
    pub segment_bytes: u64,
    /// Whether the log begins with smaller segments, as it does on a real member with a large volume.
    pub segments_grow: bool,
    pub chunk_bytes: usize,
    /// The bytes of older values that one checkpoint rewrites.
    pub rewrite_bytes: u64,
    /// The capacity of a disk, in bytes.
    pub capacity: u64,
    /// The way in which disks overwrite a block.
    pub overwrites: Overwrites,
    /// The bytes that the log reserves on disks that need space to overwrite a block.
    pub reserve_bytes: u64,
    /// The most bytes of appends that the log joins into one batch.
    pub group_bytes: usize,
    /// The most bytes of values in the cache.
    pub cache_bytes: usize,
    pub sizes: Sizes,
}

#[derive(Clone, Debug)]
pub struct SeedConfig {
    pub seed: u64,
    pub members: usize,
    /// The number of members that can be added later.
    pub spares: usize,
    /// The time during which faults happen.
    pub chaos: Duration,
    pub limits: Limits,
    pub storage: StorageMix,
    /// The links between members while faults happen.
    pub peers: Quality,
    /// The links between clients and members while faults happen.
    pub clients: Quality,
    pub latency: Latency,
    pub rates: Vec<u64>,
    /// Each member's quota, in bytes.
    pub quotas: Vec<Option<u64>>,
    pub faults: FaultMix,
    pub work: WorkMix,
    /// The HTTP/2 connections between clients and members, in seeds that have them.
    pub transport: Option<TransportMix>,
    /// The number of edges of each member: one in half of the seeds, up to three in the others.
    pub edges: Vec<usize>,
    /// The comparisons of hashes between members. Each kind is off in half of the seeds.
    pub hash_checks: HashChecks,
    /// The size and duration of the pieces in which long reads run.
    pub readers: ReadersMix,
    /// The longest delay until an edge on a thread of its own reacts.
    pub edge_delay: Duration,
    /// Whether the cluster has an archive, as in a quarter of the seeds.
    pub archives: bool,
}

/// The pieces of long reads, which run outside an edge's turns.
#[derive(Clone, Copy, Debug)]
pub struct ReadersMix {
    pub piece_keys: usize,
    /// The longest time for a piece, in microseconds.
    pub piece_us_max: u64,
}

impl SeedConfig {
    pub fn draw(seed: u64) -> SeedConfig {
        SeedConfig::draw_with(seed, transport::draw(RngPurpose::Transport.rng(seed)))
    }

    /// The configuration of a seed in a world whose clients always use HTTP/2.
    pub fn draw_over_http2(seed: u64) -> SeedConfig {
        SeedConfig::draw_with(seed, Some(transport::draw_mix(&mut RngPurpose::Transport.rng(seed))))
    }

    fn draw_with(seed: u64, transport: Option<TransportMix>) -> SeedConfig {
        let mut rng = RngPurpose::Limits.rng(seed);
        let drawn = *pick(&mut rng, &[3, 3, 3, 3, 3, 3, 3, 5, 5, 1]);
        let mut changes = RngPurpose::Membership.rng(seed);
        // Half of the seeds have membership changes. Only some of these begin with 2, 4 or 7
        // members.
        let (members, spares) = match changes.below(20) {
            0 => (7, 1),
            1 | 2 => (4, 2),
            3 => (2, 2),
            4..=9 => (drawn, 3),
            _ => (drawn, 0),
        };
        let chaos = Duration::from_millis(rng.between(52_000, 60_000));
        let strict_reconfig_check = changes.chance(30);
        let limits = draw_slices(&mut RngPurpose::Slices.rng(seed), draw_limits(&mut rng));
        let limits = draw_apply(&mut RngPurpose::Apply.rng(seed), limits);
        let storage = draw_storage(&mut rng, &mut RngPurpose::Storage.rng(seed));
        let users = RngPurpose::Users.rng(seed).chance(40);
        let mut edge_rng = RngPurpose::Edges.rng(seed);
        let edges = draw_edges(&mut edge_rng, members + spares);
        let mut memory = RngPurpose::Memory.rng(seed);
        let mut quality = RngPurpose::Quality.rng(seed);
        let mut work = draw_work(&mut RngPurpose::Workload.rng(seed));
        let quotas = draw_quotas(&mut RngPurpose::Space.rng(seed), members + spares, &mut work);
        let mut config = SeedConfig {
            seed,
            members,
            spares,
            chaos,
            limits: draw_memory(&mut memory, Limits { strict_reconfig_check, ..limits }),
            storage,
            peers: draw_quality(&mut quality, true),
            clients: draw_quality(&mut quality, false),
            latency: draw_latency(&mut RngPurpose::Latency.rng(seed)),
            rates: draw_rates(&mut RngPurpose::Clocks.rng(seed), members + spares),
            faults: FaultMix {
                members: if spares > 0 { 3 } else { 0 },
                ..draw_faults(&mut RngPurpose::Faults.rng(seed), members)
            },
            quotas,
            work: WorkMix {
                users,
                locks: RngPurpose::Locks.rng(seed).chance(35),
                // Extra clients make up for requests that go to absent members, or that are refused
                // for lack of permission.
                clients: work.clients + spares + 2 * usize::from(users),
                parsed: transport.is_some(),
                places: members + spares,
                ..work
            },
            transport,
            edges,
            hash_checks: draw_hash_checks(&mut RngPurpose::Hashes.rng(seed)),
            readers: draw_readers(&mut RngPurpose::Readers.rng(seed)),
            edge_delay: Duration::from_micros(*pick(&mut edge_rng, &[100, 2_000, 40_000])),
            archives: RngPurpose::Archive.rng(seed).chance(25),
        };
        config.draw_unsaved(&mut memory);
        config.draw_scrubbing();
        config.draw_volume();
        config.draw_distance();
        config
    }

    /// In seeds with bad disks, draws a scrub interval short enough to find all damage before the
    /// run ends.
    fn draw_scrubbing(&mut self) {
        if self.has_bad_disks() {
            let seconds = *pick(&mut RngPurpose::BadDisks.rng(self.seed).fork(2), &[2, 5, 10]);
            self.limits.scrub_interval = Some(Duration::from_secs(seconds));
        }
    }

    /// Draws the limits that a real member derives from the size of its volume. In a quarter of the
    /// seeds, these limits shorten the log that is kept for lagging followers.
    fn draw_volume(&mut self) {
        let mut rng = RngPurpose::Memory.rng(self.seed).fork(2);
        let (large, small) = (Some(1 << 30), Some(rng.between(20 << 10, 400 << 10)));
        self.limits.catchup_bytes = *pick(&mut rng, &[None, large, large, small]);
        self.limits.snapshot_garbage_bytes = *pick(&mut rng, &[Some(4 << 20), Some(1)]);
        self.limits.snapshot_log_bytes = self.limits.catchup_bytes.unwrap_or(1 << 20);
    }

    /// In a quarter of the seeds, the round trips between members are longer than most flushes. Leaders
    /// then announce their entries.
    fn draw_distance(&mut self) {
        let mut rng = RngPurpose::Distance.rng(self.seed);
        if rng.chance(25) {
            self.peers.delay = Duration::from_millis(rng.between(5, 20));
        }
    }

    /// The size of the pool for unsent messages. `None` in the half of the seeds whose connections
    /// share no memory. With a size of 0, a watch gets only messages that can be sent at once.
    pub(crate) fn unsent_pool_bytes(&self) -> Option<usize> {
        *pick(&mut RngPurpose::Memory.rng(self.seed).fork(1), &[None, None, Some(0), Some(8 << 10)])
    }

    /// Whether disks damage durable data and fail, as in half of the seeds.
    pub fn has_bad_disks(&self) -> bool {
        RngPurpose::BadDisks.rng(self.seed).chance(50)
    }

    /// In a quarter of the seeds, limits the memory for unsaved records to about forty entries. A
    /// member that catches up from the log may receive more. Writers then wait for checkpoints, so
    /// these seeds also get checkpoints that need few disk operations.
    fn draw_unsaved(&mut self, rng: &mut Rng) {
        if rng.chance(25) {
            self.limits.unsaved_bytes_max = 5 * self.work.value_bytes_max + 1_200;
            self.limits.catchup_entries = self.limits.catchup_entries.max(50);
            let StorageMix { sizes, rewrite_bytes, .. } = &mut self.storage;
            let Sizes { order_pieces, step_items, step_bytes, .. } = Sizes::default();
            *sizes = Sizes { order_pieces, step_items, step_bytes, ..*sizes };
            *rewrite_bytes = (*rewrite_bytes).min(32 << 10);
        }
    }

    pub fn wal_options(&self) -> WalOptions {
        let StorageMix { segment_bytes, group_bytes, reserve_bytes, .. } = self.storage;
        let depth = self.limits.batches_in_flight_max;
        let first_segment_bytes = if self.storage.segments_grow { 64 << 10 } else { segment_bytes };
        WalOptions { segment_bytes, first_segment_bytes, depth, group_bytes, reserve_bytes }
    }

    /// The options of a member's storage engine, with an empty cache.
    pub fn engine_options(&self, seed: u64) -> EngineOptions {
        let StorageMix { cache_bytes, chunk_bytes, rewrite_bytes, sizes, .. } = self.storage;
        let cache = Arc::new(ValueCache::new(cache_bytes));
        EngineOptions { cache, chunk_bytes, rewrite_bytes, sizes, seed }
    }

    /// The highest rate that a clock can have in this seed. A lease may expire early by this
    /// factor.
    pub(crate) fn rate_max(&self) -> u64 {
        match self.faults.clock {
            0 => self.rates.iter().copied().fold(RATE_TRUE, u64::max),
            _ => RATE_FASTEST,
        }
    }
}

pub(crate) const CLUSTER: ClusterId = ClusterId(0x0c1a_57e5);

pub(crate) fn member_id(place: usize) -> MemberId {
    MemberId(0x10 + place as u64)
}

/// The index of the member with this id. `None` for the pseudo-ids that mark a new history.
pub fn place_of(id: MemberId) -> Option<usize> {
    id.0.checked_sub(0x10).filter(|place| *place <= u64::from(u32::MAX)).map(|place| place as usize)
}

/// The time to live of tokens. It is short, so that some tokens end while clients use them.
pub(crate) const TOKEN_TTL: Duration = Duration::from_secs(10);

/// The highest rate of a clock in any seed.
pub const RATE_FASTEST: u64 = RATE_TRUE * 6 / 5;

fn pick<'a, T>(rng: &mut Rng, from: &'a [T]) -> &'a T {
    &from[rng.below(from.len() as u64) as usize]
}

fn draw_limits(rng: &mut Rng) -> Limits {
    let heartbeat = Duration::from_millis(*pick(rng, &[50, 100, 100, 150]));
    let election_timeout = heartbeat * (*pick(rng, &[10, 10, 8, 6]));
    let limits = Limits {
        heartbeat,
        election_timeout,
        request_timeout: Duration::from_secs(5) + election_timeout * 2,
        entry_bytes_max: *pick(rng, &[1 << 20, 64 << 10, 4 << 10]),
        entry_commands_max: *pick(rng, &[1024, 16, 3, 1]),
        batches_in_flight_max: *pick(rng, &[2, 2, 1, 4]),
        batch_spacing: Duration::from_millis(*pick(rng, &[0, 1, 1, 5])),
        checkpoint_entries: *pick(rng, &[20, 50, 50, 120, 250, 500]),
        catchup_entries: *pick(rng, &[5, 10, 20, 50, 100]),
        log_cache_bytes: *pick(rng, &[64 << 20, 256 << 10, 16 << 10]),
        compaction_batch: *pick(rng, &[1000, 100, 7, 1]),
        lease_revoke_batch: *pick(rng, &[500, 10, 1]),
        ..Limits::default()
    };
    limits.validate().expect("the ranges above lie within what is valid");
    limits
}

/// Draws how much work an edge does per turn. Has its own random generator, so that other draws do
/// not depend on it.
fn draw_slices(rng: &mut Rng, limits: Limits) -> Limits {
    let limits = Limits {
        edge_slice_keys: *pick(rng, &[2048, 256, 64, 16]),
        edge_slice_bytes: *pick(rng, &[1 << 20, 64 << 10, 4 << 10]),
        ..limits
    };
    limits.validate().expect("the values above are valid");
    limits
}

/// Draws the limits for applying entries. In most seeds, deleting even a few keys (or revoking
/// their lease) takes several turns, and creates too many events to publish with the new state. In
/// three of four seeds, the log records the remaining time of leases.
fn draw_apply(rng: &mut Rng, limits: Limits) -> Limits {
    let limits = Limits {
        garbage_bytes: *pick(rng, &[64 << 20, 8 << 10, 1, 1]),
        apply_slice_keys: *pick(rng, &[4096, 64, 8, 5, 1, 1]),
        apply_slice_bytes: *pick(rng, &[4 << 20, 4 << 20, 2_000, 1]),
        publication_events_max: *pick(rng, &[4096, 4096, 8, 1]),
        lease_checkpoint_interval: [None, Some(500), Some(500), Some(2_000)][rng.below(4) as usize]
            .map(Duration::from_millis),
        lease_checkpoint_batch: *pick(rng, &[1000, 2]),
        large_batch_commands: *pick(rng, &[16, 16, 1, 3]),
        ..limits
    };
    limits.validate().expect("the values above are valid");
    limits
}

/// Draws sizes so small that even a state of a few pages is written in several pieces. The last
/// piece is sometimes full, and sometimes partial.
fn draw_storage(limits: &mut Rng, rng: &mut Rng) -> StorageMix {
    let mix = StorageMix {
        segment_bytes: *pick(limits, &[64 << 10, 128 << 10, 256 << 10]),
        segments_grow: rng.fork(9).chance(50),
        chunk_bytes: *pick(limits, &[4 << 10, 4 << 10, 8 << 10, 16 << 10]),
        rewrite_bytes: *pick(limits, &[1 << 20, 1 << 20, 32 << 10, 2 << 10]),
        capacity: 256 << 20,
        overwrites: *pick(
            rng,
            &[Overwrites::InPlace, Overwrites::Elsewhere, Overwrites::ElsewhereUnseen],
        ),
        reserve_bytes: *pick(rng, &[64 << 10, 16 << 10]),
        group_bytes: *pick(rng, &[1 << 20, 8 << 10, 500]),
        cache_bytes: *pick(rng, &[1 << 20, 20_000, 0]),
        sizes: Sizes {
            piece_bytes: *pick(rng, &[4 << 10, 4 << 10, 8 << 10, 256 << 10]),
            order_pieces: *pick(rng, &[1, 2, 4]),
            value_block_bytes: *pick(rng, &[16 << 10, 4 << 10, 1 << 10, 100]),
            step_items: *pick(rng, &[20_000, 50, 3, 1]),
            step_bytes: *pick(rng, &[4 << 20, 2_000, 1]),
            changes_percent: *pick(rng, &[12, 300, 1_000, 1_000]),
            warming_misses: *pick(rng, &[500, 10, 1]),
        },
    };
    mix.sizes.validate().expect("the sizes above are valid");
    mix
}

/// Draws hash comparisons so frequent that some coincide with crashes, compactions and elections.
fn draw_hash_checks(rng: &mut Rng) -> HashChecks {
    let periods = [None, None, Some(1_000), Some(5_000)];
    let mut period = || pick(rng, &periods).map(Duration::from_millis);
    HashChecks { every: period(), compactions_every: period() }
}

/// In some seeds long reads take no time. In others they take so long that states, leaders and
/// clients change meanwhile.
fn draw_readers(rng: &mut Rng) -> ReadersMix {
    let (piece_keys, longest) =
        (*pick(rng, &[1024, 16, 3, 1]), *pick(rng, &[0, 200, 5_000, 100_000]));
    // Caps the time for a piece, so that a hash of all records finishes before its request times
    // out, even if other reads are queued before it.
    ReadersMix { piece_keys, piece_us_max: longest.min(50 * piece_keys as u64) }
}

/// In half of the seeds the memory for answers is so small that large answers wait for each other.
fn draw_memory(rng: &mut Rng, limits: Limits) -> Limits {
    Limits {
        answer_bytes_max: *pick(
            rng,
            &[256 << 20, 256 << 20, 256 << 20, 16 << 10, 4 << 10, 1 << 10],
        ),
        list_cache_bytes: *pick(rng, &[64 << 20, 4 << 10, 1 << 10]),
        list_piece_bytes: *pick(rng, &[16 << 10, 400, 200, 80]),
        whole_answer_bytes_max: *pick(rng, &[4 << 20, 4 << 10, 600, 100]),
        ageing_period: Duration::from_millis(*pick(rng, &[10_000, 2_000, 300])),
        aged_unsaved_bytes: *pick(rng, &[2 << 20, 2 << 20, 4 << 10]),
        ..limits
    }
}

fn draw_quality(rng: &mut Rng, peers: bool) -> Quality {
    let mut quality = Quality {
        delay: Duration::from_micros(rng.between(50, 2_000)),
        jitter: Duration::from_micros(rng.between(50, 3_000)),
        ordered: rng.chance(50),
        bytes_per_ms: *pick(rng, &[100_000, 10_000, 2_000]),
        ..Quality::calm()
    };
    if rng.chance(50) {
        quality.loss = if peers { rng.between(1, 500) } else { rng.between(1, 200) };
    }
    if rng.chance(50) && peers {
        quality.duplicate = rng.between(1, 500);
    }
    if rng.chance(60) {
        quality.tail = rng.between(1, 300);
        quality.tail_delay = Duration::from_millis(rng.between(10, 3_000));
    }
    quality
}

fn draw_latency(rng: &mut Rng) -> Latency {
    Latency {
        base: Duration::from_micros(rng.between(20, 1_000)),
        spread: Duration::from_micros(rng.between(50, 10_000)),
        stalls: if rng.chance(40) { rng.between(1, 60) } else { 0 },
        stall: Duration::from_millis(rng.between(20, 3_000)),
    }
}

fn draw_rates(rng: &mut Rng, members: usize) -> Vec<u64> {
    // A third of the seeds has perfect clocks, a third has clocks like quartz, and a third has
    // broken clocks.
    let spread = *pick(rng, &[0, 100, RATE_TRUE / 6]);
    (0..members).map(|_| rng.between(RATE_TRUE - spread, RATE_TRUE + spread)).collect()
}

fn draw_faults(rng: &mut Rng, members: usize) -> FaultMix {
    let mut weight = |percent: u64| if rng.chance(percent) { 1 } else { 0 };
    let cluster = u64::from(members > 1);
    FaultMix {
        crash: 2 + weight(50),
        power_cut: weight(40),
        pause: weight(60),
        cut: 2 * weight(70) * cluster,
        disk: weight(40),
        clock: weight(50),
        reset: weight(50) * cluster,
        recipe: (1 + weight(60)) * cluster,
        members: 0,
        machine: 0,
        quiet: Duration::from_secs(4),
        every: Duration::from_millis(rng.between(1_500, 5_000)),
    }
}

fn draw_work(rng: &mut Rng) -> WorkMix {
    let heavy = rng.chance(33);
    WorkMix {
        clients: rng.between(3, 8) as usize,
        watchers: rng.between(1, 4) as usize,
        think: Duration::from_millis(rng.between(20, 120)),
        patience: Duration::from_millis(*pick(rng, &[800, 2_000, 5_000])),
        keys: rng.between(5, 40),
        value_bytes_max: if heavy { 6_000 } else { *pick(rng, &[8, 40, 300]) },
        lease_ttl: (1, rng.between(2, 8) as i64),
        compaction: rng.chance(70),
        registers: rng.between(20, 60),
        alarms: false,
        users: false,
        locks: false,
        parsed: false,
        places: 0,
        time_before_run: Duration::ZERO,
    }
}

fn draw_edges(rng: &mut Rng, members: usize) -> Vec<usize> {
    let several = rng.chance(50);
    (0..members).map(|_| if several { rng.between(1, 3) as usize } else { 1 }).collect()
}

/// A third of the seeds with compactions has small quotas, which differ between members.
fn draw_quotas(rng: &mut Rng, members: usize, work: &mut WorkMix) -> Vec<Option<u64>> {
    let some = rng.chance(35) && work.compaction;
    work.alarms = some;
    let large = work.value_bytes_max * 20;
    let draw = |rng: &mut Rng| {
        (some && rng.chance(80)).then(|| rng.between(20_000, 60_000) + rng.below(large + 1))
    };
    (0..members).map(|_| draw(rng)).collect()
}

impl fmt::Display for SeedConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limits = &self.limits;
        write!(
            f,
            "{} members (+{}), {}s chaos, heartbeat {}ms, election {}ms, checkpoint {}, catch-up {}, \
             segment {}K, chunk {}K, {} clients, {} watchers, values to {}, fault every {}ms{}{}{}{}, edges {:?}",
            self.members,
            self.spares,
            self.chaos.as_secs(),
            limits.heartbeat.as_millis(),
            limits.election_timeout.as_millis(),
            limits.checkpoint_entries,
            limits.catchup_entries,
            self.storage.segment_bytes >> 10,
            self.storage.chunk_bytes >> 10,
            self.work.clients,
            self.work.watchers,
            self.work.value_bytes_max,
            self.faults.every.as_millis(),
            if self.transport.is_some() { ", over HTTP/2" } else { "" },
            if self.work.users { ", users" } else { "" },
            if self.work.locks { ", locks" } else { "" },
            if self.has_bad_disks() { ", bad disks" } else { "" },
            self.edges,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_draws_limits_that_work_and_seeds_differ() {
        let drawn: Vec<_> = (0..200).map(|seed| SeedConfig::draw(seed).to_string()).collect();
        let mut distinct = drawn.clone();
        distinct.sort();
        distinct.dedup();
        assert!(distinct.len() > 190, "only {} of 200 seeds are distinct", distinct.len());
        assert_eq!(drawn[7], SeedConfig::draw(7).to_string());
    }
}
