//! V7: a cluster goes on during a lasting slowness of its disks.
//!
//! The members have the default timeouts. The flushes of any set of them take up to 1.5 s, and a follower
//! may be down. Each member has a client that knows only that member.
//!
//! Laws:
//!  1. The leader stays, or hands over once.
//!  2. No small put fails within its deadline of 7 s, unless it meets a change of the leader.
//!  3. No lease of 20 s ends while its holder renews it.
//!  4. A leader that is killed is replaced within 20 s, if a majority is left. One whose disk hangs gets one more
//!     deadline.
//!  5. A single flush that takes less than the deadline fails no put.
//!
//! Worked example: all flushes take 500 ms. A follower answers heartbeats only after its flushes, so the
//! leader steps down. That breaks law 1.

use std::time::Duration;

use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::Op;
use holdfast_core::id::{LeaseId, Term};
use holdfast_core::limits::Limits;
use holdfast_core::support::rng::Rng;
use holdfast_member::edge::Arrival;
use holdfast_storage::wal::WalOptions;

use super::trouble::Trouble;
use super::{Run, config};
use crate::clients::go_client::Finished;
use crate::hardware::clock::Moment;
use crate::world::RunOptions;
use crate::world::scenario::{Verdict, put_of};

pub(super) const LAW: &str = "V7";

const DEADLINE: Duration = Duration::from_secs(7);
const SLOWNESS: Duration = Duration::from_secs(25);
const REPLACEMENT: Duration = Duration::from_secs(20);

const LEASE: LeaseId = LeaseId(7);
const TTL: i64 = 20;

/// The mean pause between two puts.
const THINK_MS: u64 = 200;

pub(super) fn play(options: &RunOptions, mut rng: Rng) -> Run {
    let voters = if rng.chance(20) { 5 } else { 3 };
    let mut config = config(options.seed, voters, 0);
    config.limits = Limits::default();
    (config.storage.segment_bytes, config.storage.segments_grow) = (4 << 20, false);
    config.storage.group_bytes = WalOptions::default().group_bytes;
    Run::play(options, config, rng, LAW, |run| {
        // L2 (leases do expire) needs the operation history, which lacks the renewals of this run.
        run.scenario.world.cx.verifier.leave_out(&["R8", "L2"]);
        let grant = Op::LeaseGrant { id: LEASE, ttl: TTL };
        run.scenario.repeat_until(0, &grant, |it| !it.world.cx.model().leases().is_empty())?;
        (0..voters).for_each(|member| _ = run.add_client([member]));
        run.pause(Duration::from_secs(2));
        let (up, terms) = (Vec::from_iter(0..voters), Vec::new());
        Slowness { run, up, terms, failures: Vec::new(), next_renewal: Moment(0) }.script()
    })
}

struct Slowness<'a> {
    run: &'a mut Run,
    /// The members that get calls.
    up: Vec<usize>,
    /// The terms that have had a leader, each with the time at which that was first seen.
    terms: Vec<(Term, Moment)>,
    /// The failed puts, each with the time at which it began.
    failures: Vec<(Moment, String)>,
    next_renewal: Moment,
}

impl Slowness<'_> {
    fn script(&mut self) -> Verdict {
        self.work(Duration::from_secs(1));
        let leader = self.run.scenario.leader().ok_or("a healthy cluster has no leader")?;
        let (voters, follower) = (self.up.len(), (leader + 1) % self.up.len());
        if self.run.rng.chance(30) {
            self.stall(follower)?;
        }
        if self.run.rng.chance(25) {
            self.take_out(follower, Trouble::Dead)?;
        }
        let flush = Duration::from_millis(self.run.rng.between(100, 1500));
        let percent = if self.run.rng.chance(50) { 100 } else { 50 };
        let slow = Vec::from_iter((0..voters).filter(|_| self.run.rng.chance(percent)));
        slow.iter().for_each(|at| self.run.scenario.world.cluster[*at].flushes.each = flush);
        self.slow_phase().map_err(|why| format!("flushes of {slow:?} take {flush:?}: {why}"))
    }

    fn slow_phase(&mut self) -> Verdict {
        let voters = self.run.scenario.world.cluster.len();
        self.work(SLOWNESS);
        self.judge_puts()?;
        let leader = self.run.scenario.leader().filter(|_| self.terms.len() <= 2);
        let leader = leader.ok_or(format!("the leader has not stayed: {:?}", self.terms))?;
        if 2 * (self.up.len() - 1) > voters {
            let trouble = if self.run.rng.chance(50) { Trouble::Dead } else { Trouble::Stalled };
            let time =
                REPLACEMENT + if trouble == Trouble::Dead { Duration::ZERO } else { DEADLINE };
            let (end, before) = (self.run.now().after(time), self.terms.len());
            self.take_out(leader, trouble)?;
            while self.terms.len() == before {
                if self.run.now() > end {
                    return Err(format!("m{leader} is not replaced"));
                }
                self.work(Duration::from_millis(THINK_MS));
            }
        }
        match self.run.scenario.world.cx.model().leases().is_empty() {
            true => Err("the lease has ended".to_owned()),
            false => Ok(()),
        }
    }

    fn take_out(&mut self, member: usize, trouble: Trouble) -> Verdict {
        self.up.retain(|other| *other != member);
        self.run.begin_trouble(member, trouble, self.up[0])
    }

    /// Lets a disk stand still for less than the deadline (law 5).
    fn stall(&mut self, member: usize) -> Verdict {
        let time = Duration::from_millis(self.run.rng.between(1000, 6000));
        self.run.scenario.world.cluster[member].is_disk_hung = true;
        self.work(time);
        self.run.scenario.world.cluster[member].is_disk_hung = false;
        self.work(Duration::from_secs(3));
        self.judge_puts().map_err(|why| format!("the disk of m{member} stalls for {time:?}: {why}"))
    }

    fn judge_puts(&mut self) -> Verdict {
        let changes = &self.terms[1..];
        let meets_change = |asked: Moment| {
            changes
                .iter()
                .any(|(_, at)| asked <= at.after(DEADLINE) && *at <= asked.after(DEADLINE))
        };
        match self.failures.drain(..).find(|(asked, _)| !meets_change(*asked)) {
            Some((asked, why)) => Err(format!("the put that began at {asked} fails: {why}")),
            None => Ok(()),
        }
    }

    fn work(&mut self, time: Duration) {
        let end = self.run.now().after(time);
        while self.run.now() < end {
            let (now, member) = (self.run.now(), self.run.choose(&self.up));
            let query = Query::Write(Write::Put(put_of("key", "value")));
            self.run.clients[member].call(query, now, DEADLINE);
            if now >= self.next_renewal {
                self.next_renewal = now.after(Duration::from_secs(TTL.unsigned_abs()) / 3);
                let renewal = Query::LeaseKeepAlive { id: LEASE };
                self.run.scenario.query(member, renewal, Arrival::default());
            }
            let pause = Duration::from_millis(self.run.rng.below(2 * THINK_MS));
            self.run.pause(pause.min(end.since(now)));
            self.observe();
        }
    }

    fn observe(&mut self) {
        let cluster = &self.run.scenario.world.cluster;
        let leaders = (0..cluster.len()).filter(|member| self.run.scenario.leads(*member));
        let term = leaders.filter_map(|leader| Some(cluster[leader].status()?.term)).max();
        if let Some(term) = term.filter(|term| self.terms.iter().all(|(seen, _)| seen < term)) {
            self.terms.push((term, self.run.now()));
        }
        for member in self.up.clone() {
            for Finished { asked, result, .. } in
                std::mem::take(&mut self.run.clients[member].finished)
            {
                self.run.count(LAW);
                self.failures.extend(result.err().map(|why| (asked, why)));
            }
        }
    }
}
