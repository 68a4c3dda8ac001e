//! Short runs in which a member loses its disk, for law R12.
//!
//! In the main run of a seed, a member loses its disk only if the operator can replace it, which is
//! rare. So some seeds get three more runs after their main run, with the seed's sizes, periods
//! and disks. Each of three members loses its disk in one of them. The three runs begin in the same
//! way, so one of them hits the leader.
//!
//! Worked example: m1 loses its disk, and starts with an empty one. m0 and m2 must refuse it, and
//! must commit the key `after`. m1 must stop.

use std::time::Duration;

use super::RunOptions;
use super::report::Report;
use super::scenario::{PATIENCE, Scenario, Verdict, bare};
use crate::laws::Seen;

pub(super) const LAW: &str = "R12";
const MEMBERS: usize = 3;

pub(super) fn play(options: &RunOptions, report: &mut Report) {
    for member in 0..MEMBERS {
        if report.violation.is_some() {
            return;
        }
        let config = bare(options.seed, MEMBERS, 0);
        let scenario = Scenario::play(LAW, options, config, |it| it.member_loses_disk(member));
        scenario.finish(&format!("the run in which m{member} loses its disk"), report);
    }
}

impl Scenario {
    fn member_loses_disk(&mut self, member: usize) -> Verdict {
        self.know_births(0..MEMBERS)?;
        self.write(0, "before")?;
        let down = Duration::from_millis(self.world.cx.chance.fork(1).between(50, 3_000));
        self.world.faults().lose_disk(member, down);
        let others = [1, 2].map(|step| (member + step) % MEMBERS);
        self.write(others[0], "after")?;
        let has_stopped = |scenario: &Scenario| scenario.world.cluster[member].over;
        self.wait(PATIENCE, &format!("m{member} to stop"), has_stopped)?;
        if self.world.cluster[member].failures > 0 {
            return Err(format!("m{member} has panicked or halted before it was refused"));
        }
        self.write(others[1], "last")?;
        for other in others {
            for key in ["before", "after", "last"] {
                self.must_continue(other..other + 1, key)?;
            }
        }
        self.world.cx.see(&Seen::Settled);
        Ok(())
    }
}
