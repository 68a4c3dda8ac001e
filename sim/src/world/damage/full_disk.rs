//! A short run in which the disk of one member is full, for law O7.
//!
//! The cluster has three voters. The full disk
//! belongs to a follower, to the leader, or to a new learner that cannot hold the data. A client
//! sends each put once, to a voter with room, and each put must be acknowledged. Then the disk gets
//! room, and its member must catch up.
//!
//! Worked example: the disk of the leader m1 fills up. m1 hands over to m2. m0 and m2 commit 1 MB of
//! puts without m1, and nobody raises NOSPACE.

use std::time::Duration;

use holdfast_core::api::request::Op;

use super::RunOptions;
use super::report::Report;
use super::scenario::{PATIENCE, Scenario, Verdict, bare, noise, put_of};

pub(super) const LAW: &str = "O7";
const VOTERS: usize = 3;

/// Together the puts fill the largest segment of the log several times.
const PUTS: usize = 64;
const VALUE_BYTES: usize = 16 << 10;

pub(super) fn play(options: &RunOptions, report: &mut Report) {
    let script = |it: &mut Scenario| it.go_on_beside_a_full_disk(options.seed / 12 % 3);
    let scenario = Scenario::play(LAW, options, bare(options.seed, VOTERS, 1), script);
    scenario.finish("the run with one full disk", report);
}

impl Scenario {
    fn go_on_beside_a_full_disk(&mut self, variant: u64) -> Verdict {
        self.know_births(0..VOTERS)?;
        self.write(0, "before")?;
        let leader = self.leader().unwrap_or(0);
        let (writer, follower) = ((leader + 1) % VOTERS, (leader + 2) % VOTERS);
        let full = [follower, leader, VOTERS][variant as usize];
        if full == VOTERS {
            self.add_learner(leader, full)?;
        }
        self.limit_disk(full, 0);

        (0..PUTS).try_for_each(|number| self.put_once(writer, &format!("beside/{number}")))?;
        // A member that gets no answer from its leader raises the alarm only after some time.
        self.run_for(self.world.cx.config.limits.election_timeout * 3 + Duration::from_secs(1));
        self.put_once(writer, "last")?;
        if self.world.cx.counts.refused == 0 {
            return Err(format!("the disk of m{full} has refused nothing"));
        }

        let slot = &mut self.world.cluster[full];
        slot.disk.set_capacity(self.world.cx.config.storage.capacity);
        slot.full = false;
        self.must_continue(full..full + 1, "last")
    }

    /// Sends one put with a value that cannot be compressed, and waits until `member` has applied it.
    pub(super) fn put_once(&mut self, member: usize, key: &str) -> Verdict {
        let mut rng = self.world.cx.chance.fork(self.world.cx.log().len() as u64);
        self.propose(member, Op::Put(put_of(key, noise(VALUE_BYTES, &mut rng))));
        self.wait(PATIENCE, "", |scenario| scenario.has(member, key)).map_err(|_| {
            let alarms = self.world.cx.model().alarms();
            format!("m{member} has room, and does not take the put of {key}; alarms: {alarms:?}")
        })
    }
}
