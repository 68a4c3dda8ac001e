//! Runs in which files are damaged, and the cluster must heal without an operator.
//!
//! A run has several rounds. Each damages one file of one member, which runs or is stopped, while
//! writes go on. The checkers of Raft's laws watch. The checkers that read the members' states are
//! replaced by these rules:
//!  1. A state that can be read equals the model.
//!  2. Within 30 s each member has the model's state, and files that open without a repair.
//!  3. No member refuses to start.
//!
//! `DAMAGE_SEEDS=0..5000 cargo test -p holdfast-sim --lib damage -- --nocapture` runs more seeds, and
//! prints how often each kind of damage was noticed.
//!
//! Worked example: a bit flips in a value file of the running leader. A put that keeps the old value
//! needs the block, so the leader fetches it. The next checkpoint replaces the file.

mod entries;
mod failing;
mod stuck;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::request::{Op, Put};
use holdfast_core::id::Revision;
use holdfast_core::store::View;
use holdfast_core::support::rng::Rng;
use holdfast_storage::engine::{Engine, EngineOptions};

use super::RunOptions;
use super::scenario::{Scenario, Verdict, bare, noise};
use crate::config::SeedConfig;
use crate::faults::bad_disk::places::Place;
use crate::hardware::disk::damage::Damage;
use crate::laws::state_comparison::{digest, equals_model};

/// The name suffixes of all kinds of files.
const KINDS: [&str; 9] =
    [".values", ".pages", ".changes", ".manifest", "superblock", ".seg", "end", "reserve", "peers"];

const MEMBERS: usize = 3;
const ROUNDS: usize = 4;
const HEALS_WITHIN: Duration = Duration::from_secs(30);
const SCRUB_INTERVAL: Duration = Duration::from_secs(2);

/// After this time a member knows that its last write was durable, and does not mistake damage for
/// a torn write.
const CONFIRMED: Duration = Duration::from_millis(1_500);

/// These laws are not checked, because they expect that each state can be read, each start
/// succeeds, and each request comes from a client.
const LEFT_OUT: [&str; 8] = ["R5", "R6", "A2", "A3", "L3", "K7", "U1", "R8"];

/// For each kind of file and of damage: how often it was inflicted, and how often noticed.
type Tally = BTreeMap<(&'static str, Damage), [u64; 2]>;

impl Scenario {
    fn with_damage(config: SeedConfig) -> Scenario {
        let verbose = std::env::var_os("DAMAGE_VERBOSE").is_some();
        let options = RunOptions { seed: config.seed, verbose, ..RunOptions::default() };
        let mut scenario = Scenario::start(options, config);
        scenario.world.cx.verifier.leave_out(&LEFT_OUT);
        scenario
    }

    /// Starts a cluster, and waits until its members know each other's births.
    fn founded(config: SeedConfig) -> Scenario {
        let (members, mut scenario) = (config.members, Scenario::with_damage(config));
        scenario.know_births(0..members).expect("the cluster starts");
        scenario
    }

    fn laws_hold(&self) -> Verdict {
        self.world.cx.verifier.violation().map_or(Ok(()), |violation| Err(format!("{violation:?}")))
    }

    /// Sends writes to all members. Some of them need an old value.
    fn write_some(&mut self, count: u64, rng: &mut Rng) -> Verdict {
        for _ in 0..count {
            let (revision, ignore_value) = (self.world.cx.model().revision(), rng.chance(15));
            let len = if ignore_value { 0 } else { rng.between(1, 300) };
            let value = noise(len as usize, rng);
            let (key, prev_kv) = (format!("k/{}", rng.below(60)).into(), rng.chance(15));
            let op = match rng.chance(2) {
                true => Op::Compact { revision: Revision(revision.0 * 2 / 3) },
                false => Op::Put(Put { key, value, prev_kv, ignore_value, ..Put::default() }),
            };
            let member = rng.below(MEMBERS as u64) as usize;
            self.propose(member, op);
            self.run_for(Duration::from_millis(rng.below(30)));
        }
        self.laws_hold()
    }

    /// Whether the member has applied the whole log and can read all its data. Wrong data is an
    /// error (rule 1).
    fn is_up_to_date(&self, member: usize) -> Result<bool, String> {
        let Some(driver) = self.driver(member) else { return Ok(false) };
        let view = driver.engine().snapshot();
        if view.mark().applied.index.0 != self.world.cx.log().len() as u64 || digest(&view).is_err()
        {
            return Ok(false);
        }
        match equals_model(&view, self.world.cx.model()) {
            // The digest may have used a cached value, and so missed damage on the disk.
            Err(what) if what.contains("damaged on the disk") => return Ok(false),
            compared => compared.map_err(|what| format!("m{member} has wrong data: {what}"))?,
        }
        Ok(driver.node().virtual_tail().is_none() && driver.engine().damage().places == 0)
    }

    fn has_whole_files(&self, member: usize) -> bool {
        let copy = Arc::new(self.world.cluster[member].disk.copied(Rng::new(0)));
        let opened = Engine::identity(&*copy)
            .and_then(|whose| Engine::open(copy, whose, EngineOptions::default()));
        opened.is_ok_and(|engine| digest(&engine.snapshot()).is_ok())
    }

    /// Requires that each member has the model's state and intact files within 30 s (rule 2).
    fn must_heal(&mut self) -> Verdict {
        let end = self.world.cx.now().after(HEALS_WITHIN);
        for member in 0..MEMBERS {
            while !(self.is_up_to_date(member)? && self.has_whole_files(member)) {
                self.run_for(Duration::from_millis(250));
                self.laws_hold()?;
                if self.world.cx.now() >= end {
                    let (slot, is_up_to_date) =
                        (&self.world.cluster[member], self.is_up_to_date(member));
                    return Err(format!(
                        "m{member} does not heal: up to date: {is_up_to_date:?}, {:?}",
                        slot.halt
                    ));
                }
            }
        }
        Ok(())
    }

    /// Damages a file, and waits for the repair.
    fn damage_round(&mut self, rng: &mut Rng, tally: &mut Tally) -> Verdict {
        self.write_some(rng.between(20, 150), rng)?;
        let (member, stops) = (rng.below(MEMBERS as u64) as usize, rng.chance(60));
        self.run_for(CONFIRMED);
        if stops {
            self.crash(member, rng.chance(50), Duration::from_millis(rng.between(20, 2_000)));
        }
        let (kind, disk) =
            (KINDS[rng.below(KINDS.len() as u64) as usize], &self.world.cluster[member].disk);
        let damage = Damage::ALL[rng.below(Damage::ALL.len() as u64) as usize];
        let Some(place) = Place::draw(disk, None, kind, damage, rng) else { return Ok(()) };
        self.world.cx.say(|| format!("m{member}: {place}"));
        place.inflict(disk);
        if stops {
            disk.close_files();
        }
        let (found, counts) =
            (self.world.cx.counts.damage_found, tally.entry((kind, damage)).or_default());
        counts[0] += 1;
        let what = |why| format!("{place} of m{member}, stopped: {stops}: {why}");
        for _ in 0..rng.below(3) {
            self.write_some(rng.below(40), rng).map_err(what)?;
            if rng.chance(50) {
                self.is_up_to_date(member).map_err(what)?;
            }
            if rng.chance(30) {
                // The power fails during the repair, and perhaps again during the next start.
                self.world.cluster[member].power_failures_left = rng.below(3) as u8;
                self.crash(member, true, Duration::from_millis(rng.between(20, 500)));
            }
        }
        self.run_for(SCRUB_INTERVAL * 2);
        if self.world.cluster[member].failures > 0 {
            let halt = &self.world.cluster[member].halt;
            return Err(what(format!("the member refuses to start: {halt:?}")));
        }
        self.must_heal().map_err(what)?;
        counts[1] += u64::from(self.world.cx.counts.damage_found > found);
        Ok(())
    }
}

fn run(seed: u64, tally: &mut Tally) -> Verdict {
    let mut config = bare(seed, MEMBERS, 0);
    config.limits.scrub_interval = Some(SCRUB_INTERVAL);
    let (mut scenario, mut rng) = (Scenario::with_damage(config), Rng::new(seed));
    scenario.know_births(0..MEMBERS)?;
    for _ in 0..ROUNDS {
        scenario.damage_round(&mut rng, tally)?;
    }
    (0..MEMBERS).try_for_each(|member| scenario.write(member, &format!("last/{member}")))?;
    scenario.must_heal()
}

/// The range in an environment variable, such as `0..500`.
fn range_from(variable: &str) -> Option<std::ops::Range<u64>> {
    let text = std::env::var(variable).ok()?;
    let (from, to) = text.split_once("..").expect("a range such as 0..500");
    Some(from.parse().expect("a number")..to.parse().expect("a number"))
}

#[test]
fn a_cluster_heals_each_damaged_file() {
    let mut tally = Tally::new();
    let seeds = range_from("DAMAGE_SEEDS").unwrap_or(0..60);
    let failures: Vec<_> = seeds
        .filter_map(|seed| Some(format!("seed {seed}: {}", run(seed, &mut tally).err()?)))
        .collect();
    for ((kind, damage), [done, noticed]) in &tally {
        println!("{kind} {damage:?}: {done} done, {noticed} noticed and repaired");
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for damage in Damage::ALL {
        let noticed = tally.iter().any(|((_, kind), counts)| *kind == damage && counts[1] > 0);
        assert!(noticed, "{damage:?} has never mattered");
    }
}
