//! Runs with fixed delays between the members, for law N4.
//!
//! The members are 40 ms apart, and a flush takes less than a millisecond. Clients sit beside their members.
//! The waits are counted in round trips.
//!
//! Worked example: a follower's put needs half a round trip to the leader, and half a round trip back. If the
//! follower waited for the leader's commit index, that would be two round trips.

pub(super) mod traps;

use std::time::Duration;

use holdfast_core::api::query::{Answer, Query, Write};
use holdfast_core::api::request::{KeyRange, Range};
use holdfast_core::id::LeaseId;
use holdfast_core::limits::Limits;
use holdfast_core::support::rng::Rng;
use holdfast_member::auth::Credential;
use holdfast_member::edge::{Arrival, CallQuery};
use holdfast_net::call::StreamId;
use holdfast_storage::engine::Sizes;
use holdfast_storage::wal::WalOptions;

use super::{PATIENCE, Scenario, Verdict, bare, put_of};
use crate::cluster::slot::OWN_CALL;
use crate::config::{RngPurpose, SeedConfig, StorageMix};
use crate::hardware::clock::Moment;
use crate::hardware::disk::Latency;
use crate::hardware::network::Quality;
use crate::world::RunOptions;
use crate::world::report::Report;

pub(super) const LAW: &str = "N4";

const ROUND_TRIP: Duration = Duration::from_millis(40);
const MILLISECOND: Duration = Duration::from_millis(1);

/// A lease that is granted at the start, and never revoked.
const BYSTANDER: LeaseId = LeaseId(8);

/// A cluster whose members are far apart.
struct Far<'a> {
    it: &'a mut Scenario,
    rng: Rng,
    calls: u64,
    leader: usize,
    followers: [usize; 2],
}

#[derive(Clone, Copy)]
struct Call {
    id: StreamId,
    began: Moment,
}

pub(super) fn play(options: &RunOptions, report: &mut Report) {
    let scenario = Far::play(LAW, options, 3, |far| {
        far.time_lone_calls()?;
        far.time_calls_under_load()?;
        far.time_reads_beside_slow_disks()?;
        far.time_puts_beside_the_majority()
    });
    scenario.finish("the run that counts round trips", report);
}

fn put(key: &str) -> Query {
    Query::Write(Write::Put(put_of(key, "v")))
}

fn get(key: &str) -> Query {
    Query::Range(Range::of(KeyRange::from_wire(key.to_owned().into(), "".into())))
}

fn grant(id: LeaseId) -> Query {
    Query::Write(Write::LeaseGrant { id, ttl: 600 })
}

fn link(delay: Duration) -> Quality {
    Quality { delay, jitter: Duration::ZERO, ..Quality::calm() }
}

impl Far<'_> {
    fn play(
        law: &'static str,
        options: &RunOptions,
        voters: usize,
        script: impl FnOnce(&mut Far<'_>) -> Verdict,
    ) -> Scenario {
        let drawn = bare(options.seed, voters, 0);
        let (sizes, group_bytes) = (Sizes::default(), WalOptions::default().group_bytes);
        let (segment_bytes, segments_grow) = (4 << 20, false);
        let config = SeedConfig {
            limits: Limits::default(),
            peers: link(ROUND_TRIP / 2),
            latency: Latency { base: MILLISECOND / 5, spread: MILLISECOND / 5, ..drawn.latency },
            storage: StorageMix {
                sizes,
                group_bytes,
                segment_bytes,
                segments_grow,
                ..drawn.storage
            },
            ..drawn
        };
        Scenario::play(law, options, config, |it| {
            it.know_births(0..voters)?;
            it.run_for(Duration::from_secs(2));
            let leader = it.leader().ok_or("no member leads")?;
            let mut rng = RngPurpose::Distance.rng(options.seed).fork(1);
            let steps = if rng.chance(50) { [1, 2] } else { [2, 1] };
            let followers = steps.map(|step| (leader + step) % voters);
            let mut far = Far { it, rng, calls: 0, leader, followers };
            far.complete(leader, grant(BYSTANDER))?;
            far.it.run_for(ROUND_TRIP * 2);
            script(&mut far)
        })
    }

    fn call(&mut self, member: usize, query: Query) -> Call {
        self.calls += 1;
        let id = StreamId(OWN_CALL.0 - self.calls);
        let asked = CallQuery { call: id, query, by: Credential::None };
        self.it.ask(Some(member), |edge, now, inbox| {
            edge.take_query(now, asked, Arrival::default(), inbox)
        });
        Call { id, began: self.it.world.cx.now() }
    }

    /// The answer to a call, if it has succeeded.
    fn answer(&self, call: Call) -> Option<&Answer> {
        self.it.world.traffic.script_answers.get(&call.id)?.1.as_ref().ok()
    }

    /// Runs until a condition holds, or for this long. Returns whether it holds.
    fn run_until(&mut self, most: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        let end = self.it.world.cx.now().after(most);
        while !holds(self) && self.it.world.cx.now() < end {
            self.it.run_for(MILLISECOND / 4);
        }
        holds(self)
    }

    /// Waits for the answer to a call. Returns how many round trips it has taken.
    fn wait_for(&mut self, call: Call) -> Result<f64, String> {
        self.run_until(PATIENCE, |far| far.it.world.traffic.script_answers.contains_key(&call.id));
        match self.it.world.traffic.script_answers.get(&call.id) {
            Some((at, Ok(_))) => Ok(at.since(call.began).div_duration_f64(ROUND_TRIP)),
            other => Err(format!("a call of the script ends with {other:?}")),
        }
    }

    fn complete(&mut self, member: usize, query: Query) -> Result<f64, String> {
        let call = self.call(member, query);
        self.wait_for(call)
    }

    fn set_flushes(&mut self, members: &[usize], each: Duration) {
        members.iter().for_each(|member| self.it.world.cluster[*member].flushes.each = each);
    }

    fn time_lone_calls(&mut self) -> Verdict {
        for member in [self.leader, self.followers[0]] {
            for query in [put("a"), get("a"), Query::LeaseKeepAlive { id: BYSTANDER }] {
                let what = format!("{query:?} at m{member}");
                within(1.2, self.complete(member, query)?, &what)?;
            }
        }
        let (call, follower) = (self.call(self.leader, put("watched")), self.followers[0]);
        self.run_until(PATIENCE, |far| far.it.has(follower, "watched"));
        let took = self.it.world.cx.now().since(call.began).div_duration_f64(ROUND_TRIP);
        within(0.75, took, "the way of a put to a follower's watchers")
    }

    /// Makes 5,000 calls a second at all members, of which a third each are puts, reads and renewals.
    fn time_calls_under_load(&mut self) -> Verdict {
        let kinds =
            [(put("a"), 1.2), (get("a"), 1.3), (Query::LeaseKeepAlive { id: BYSTANDER }, 1.3)];
        let mut calls = vec![Vec::new(); 9];
        for _ in 0..2_500 {
            let row = self.rng.below(9) as usize;
            calls[row].push(self.call(row / 3, kinds[row % 3].0.clone()));
            self.it.run_for(MILLISECOND / 5);
        }
        for (row, calls) in calls.into_iter().enumerate() {
            let mut waits =
                calls.into_iter().map(|call| self.wait_for(call)).collect::<Result<Vec<_>, _>>()?;
            waits.sort_by(f64::total_cmp);
            let (query, median) = &kinds[row % 3];
            let what = format!("{query:?} at m{} under load", row / 3);
            within(*median, waits[waits.len() / 2], &what)?;
            within(1.6, waits[waits.len() * 99 / 100], &format!("the 99th percentile of {what}"))?;
        }
        Ok(())
    }

    /// A read does not wait for the followers' disks once the leader knows that they are slow.
    fn time_reads_beside_slow_disks(&mut self) -> Verdict {
        let followers = self.followers;
        self.set_flushes(&followers, ROUND_TRIP * 20);
        self.complete(self.leader, put("a"))?;
        let write = self.call(self.leader, put("a"));
        self.it.run_for(ROUND_TRIP / 4);
        within(1.2, self.complete(self.leader, get("a"))?, "a read beside slow disks")?;
        self.set_flushes(&followers, Duration::ZERO);
        self.wait_for(write)?;
        self.it.run_for(ROUND_TRIP * 100);
        self.complete(self.leader, put("a")).map(drop)
    }

    /// The followers become neighbours.
    fn time_puts_beside_the_majority(&mut self) -> Verdict {
        let [one, other] = self.followers;
        for (from, to) in [(one, other), (other, one)] {
            self.it.world.cluster.network.link(from, to).set_quality(link(MILLISECOND / 4));
        }
        self.it.run_for(Duration::from_secs(29));
        if !self.it.leads(self.leader) {
            return Err(format!("m{} hands over in less than half a minute", self.leader));
        }
        self.it.run_for(Duration::from_secs(4));
        within(0.25, self.complete(one, put("a"))?, "a put beside the majority")
    }
}

fn within(most: f64, round_trips: f64, what: &str) -> Verdict {
    match round_trips <= most {
        true => Ok(()),
        false => Err(format!("{what} takes {round_trips:.2} round trips, and may take {most}")),
    }
}
