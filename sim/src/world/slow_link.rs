//! Short runs that count the bytes between members, for law N1.
//!
//! The cluster has three voters, and its
//! links lose nothing. The script knows which values a follower lacks. The links to that follower may
//! carry [`FACTOR`] times these bytes, and [`ROUND_BYTES`] for each heartbeat and each read.
//!
//! Worked example: a follower lacks 1 MiB, and gets a snapshot at 80 KB/s. The follower must catch up,
//! and its links may carry 2 MiB and the heartbeats.

use std::time::Duration;

use holdfast_core::api::query::Query;
use holdfast_core::api::request::{KeyRange, Op, Range};
use holdfast_core::id::Term;
use holdfast_core::limits::Limits;
use holdfast_core::node::input::Input;
use holdfast_member::edge::Arrival;
use holdfast_storage::engine::Sizes;

use super::RunOptions;
use super::report::Report;
use super::scenario::{PATIENCE, Scenario, Verdict, bare, noise, put_of};
use crate::config::{SeedConfig, StorageMix};
use crate::faults::links_around;
use crate::hardware::clock::Moment;
use crate::hardware::network::Quality;

pub(super) const LAW: &str = "N1";
const VOTERS: usize = 3;

const FACTOR: u64 = 2;

/// The bytes of a heartbeat and an empty append, with their frames.
const ROUND_BYTES: u64 = 400;

const PUTS: usize = 64;
const VALUE_BYTES: usize = 16 << 10;

/// The size of snapshot chunks, appends and large values. A slow link carries it in 2 to 4 seconds.
const MESSAGE_BYTES: usize = 256 << 10;

const READS: u64 = 400;
const READ_PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    /// A follower behind a slow link needs a snapshot.
    Snapshot,
    /// A follower behind a slow link needs entries, while each read at the leader causes a heartbeat.
    Entries,
    /// All links are slow, and one value takes longer than an election timeout.
    LargeValues,
    /// A follower lacks three entries, and the others restart from later checkpoints.
    Restart,
    /// A follower with a full disk drops its entries, while each read at the leader causes a heartbeat.
    FullDisk,
}

const CASES: &[Case] =
    &[Case::Snapshot, Case::Entries, Case::LargeValues, Case::Restart, Case::FullDisk];

struct Meter {
    to: usize,
    since: Moment,
    bytes_before: u64,
    reads: u64,
}

pub(super) fn play(options: &RunOptions, report: &mut Report) {
    let case = CASES[(options.seed / 6 % CASES.len() as u64) as usize];
    let drawn = bare(options.seed, VOTERS, 0);
    let mut limits = Limits { entry_bytes_max: MESSAGE_BYTES, ..Limits::default() };
    if case == Case::Snapshot {
        (limits.checkpoint_entries, limits.catchup_entries) = (20, 5);
    }
    let storage =
        StorageMix { chunk_bytes: MESSAGE_BYTES, sizes: Sizes::default(), ..drawn.storage };
    let config = SeedConfig { limits, storage, ..drawn };
    let scenario = Scenario::play(LAW, options, config, |it| it.count_bytes(case));
    scenario.finish(&format!("the run that counts bytes ({case:?})"), report);
}

impl Scenario {
    fn count_bytes(&mut self, case: Case) -> Verdict {
        self.know_births(0..VOTERS)?;
        self.write(0, "before")?;
        let leader = self.leader().ok_or("no member leads")?;
        let follower = (leader + 1) % VOTERS;
        match case {
            Case::Snapshot => self.catch_up_slowly(leader, follower, 0),
            Case::Entries => self.catch_up_slowly(leader, follower, READS),
            Case::LargeValues => self.put_large_values(leader, follower),
            Case::Restart => self.catch_up_after_restarts(leader, follower),
            Case::FullDisk => self.read_beside_a_full_disk(leader, follower),
        }
    }

    fn catch_up_slowly(&mut self, leader: usize, follower: usize, reads: u64) -> Verdict {
        let links = self.cut_all_links_of(follower);
        let last = self.put_many_values(leader, "missed", PUTS)?;
        self.slow_down_links_of(follower);
        self.world.cluster.undo_cuts(&links);
        let mut meter = self.meter(follower);
        self.read_steadily(leader, reads, &mut meter);
        self.await_key(&meter, &last, PUTS * VALUE_BYTES)
    }

    /// The second value crosses the link twice, because the follower forwards it.
    fn put_large_values(&mut self, leader: usize, follower: usize) -> Verdict {
        let before = self.leader_and_term();
        (0..VOTERS).for_each(|member| self.slow_down_links_of(member));
        self.cut_all_links_of((follower + 1) % VOTERS);
        for (at, key) in [(leader, "large/direct"), (follower, "large/forwarded")] {
            let meter = self.meter(follower);
            self.propose_value(at, key, MESSAGE_BYTES);
            self.await_key(&meter, key, MESSAGE_BYTES)?;
            if self.leader_and_term() != before {
                return Err(format!("m{leader} has lost its leadership while {key} was sent"));
            }
        }
        Ok(())
    }

    fn catch_up_after_restarts(&mut self, leader: usize, follower: usize) -> Verdict {
        let shared = self.put_many_values(leader, "shared", PUTS)?;
        self.must_continue(0..VOTERS, &shared)?;
        let links = self.cut_all_links_of(follower);
        let last = self.put_many_values(leader, "missed", 3)?;
        // The second round shows that the checkpoint after a restart keeps the entries, too.
        for round in 0..2 {
            self.write(leader, &format!("round/{round}"))?;
            for member in (0..VOTERS).filter(|member| *member != follower) {
                self.restart_from_checkpoint(member)?;
            }
        }
        self.world.cluster.undo_cuts(&links);
        let meter = self.meter(follower);
        self.await_key(&meter, &last, 3 * VALUE_BYTES)
    }

    fn read_beside_a_full_disk(&mut self, leader: usize, follower: usize) -> Verdict {
        self.limit_disk(follower, 0);
        let last = self.put_many_values(leader, "missed", PUTS)?;
        if self.has(follower, &last) {
            return Err(format!("the disk of m{follower} has taken all puts"));
        }
        let mut meter = self.meter(follower);
        self.read_steadily(leader, READS, &mut meter);
        self.check_bytes(&meter, PUTS * VALUE_BYTES)
    }

    /// Saves the state, as a member does when it is told to stop. Then restarts the member.
    fn restart_from_checkpoint(&mut self, member: usize) -> Verdict {
        let slot = &mut self.world.cluster[member];
        let now = slot.clock.read(self.world.cx.now());
        let driver = &mut slot.process.as_mut().ok_or("a member is down")?.driver;
        let applied = driver.output.status.applied;
        driver.step(now, Input::CheckpointWanted);
        self.wait(PATIENCE, "a checkpoint", |scenario| {
            scenario.driver(member).is_some_and(|it| it.engine().checkpoint().0.at >= applied)
        })?;
        self.crash(member, false, Duration::from_millis(100));
        self.wait(PATIENCE, "a start", |scenario| scenario.has(member, "before"))
    }

    fn leader_and_term(&self) -> Option<(usize, Term)> {
        let leader = self.leader()?;
        Some((leader, self.world.cluster[leader].status()?.term))
    }

    /// Returns the links that were cut.
    fn cut_all_links_of(&mut self, member: usize) -> Vec<(usize, usize)> {
        let links = self.cut_off(member);
        self.world.cluster.disconnect_all(member, &mut self.world.cx);
        links
    }

    fn slow_down_links_of(&mut self, member: usize) {
        let mut rng = self.world.cx.chance.fork(1);
        let delay = Duration::from_millis(rng.between(20, 60));
        let quality = Quality { delay, bytes_per_ms: rng.between(64, 128), ..Quality::calm() };
        for (from, to) in links_around(member, &self.world.cluster) {
            self.world.cluster.network.link(from, to).set_quality(quality.clone());
        }
    }

    /// Returns the last key.
    fn put_many_values(
        &mut self,
        member: usize,
        prefix: &str,
        count: usize,
    ) -> Result<String, String> {
        let mut key = String::new();
        for number in 0..count {
            key = format!("{prefix}/{number}");
            self.propose_value(member, &key, VALUE_BYTES);
            self.wait(PATIENCE, &key, |scenario| scenario.has(member, &key))?;
        }
        Ok(key)
    }

    /// Sends a put whose value cannot be compressed.
    fn propose_value(&mut self, member: usize, key: &str, bytes: usize) {
        let value = noise(bytes, &mut self.world.cx.chance);
        self.propose(member, Op::Put(put_of(key, value)));
    }

    fn read_steadily(&mut self, member: usize, reads: u64, meter: &mut Meter) {
        for _ in 0..reads {
            let query = Query::Range(Range::of(KeyRange::from_wire("before".into(), "".into())));
            self.query(member, query, Arrival::default());
            self.run_for(READ_PAUSE);
        }
        meter.reads += reads;
    }

    fn meter(&self, to: usize) -> Meter {
        let bytes_before = self.world.cluster.network.bytes_to(to);
        Meter { to, since: self.world.cx.now(), bytes_before, reads: 0 }
    }

    /// Waits until the member that `meter` measures has `key`. The member needs `needed_bytes` for that.
    fn await_key(&mut self, meter: &Meter, key: &str, needed_bytes: usize) -> Verdict {
        let what = format!("{key} on m{}", meter.to);
        let waited = self.wait(PATIENCE, &what, |scenario| scenario.has(meter.to, key));
        self.check_bytes(meter, needed_bytes).and(waited)
    }

    fn check_bytes(&self, meter: &Meter, needed_bytes: usize) -> Verdict {
        let (cx, to) = (&self.world.cx, meter.to);
        let took = cx.now().since(meter.since);
        let heartbeats = took.div_duration_f64(cx.config.limits.heartbeat).ceil() as u64;
        let allowed = FACTOR * needed_bytes as u64 + (heartbeats + meter.reads) * ROUND_BYTES;
        match self.world.cluster.network.bytes_to(to) - meter.bytes_before {
            sent if sent > allowed => Err(format!(
                "m{to} lacked {needed_bytes} bytes, and {sent} were sent to it in {took:?}"
            )),
            _ => Ok(()),
        }
    }
}
