//! Begins and ends the faults ("troubles") that keep a member from following the log.
//!
//! Worked example: the disk of m1 loses its free space. The script writes through m0 until that disk
//! refuses an operation of the log. From then on m1 could know of its trouble.

use std::time::Duration;

use holdfast_core::support::rng::Rng;

use super::{BALLAST_BYTES, Run};
use crate::hardware::disk::damage::Damage;
use crate::laws::Seen;
use crate::world::scenario::{PATIENCE, Verdict};

/// Longer than any run.
const DOWN: Duration = Duration::from_secs(100_000);

/// This many bytes of puts are more than a member's log can take without growing.
const FILLING_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// Another program takes all free space of its disk, also the space that the member frees.
    Full,
    /// Its data directory is renamed.
    Fenced,
    /// No operation of its disk ends.
    Stalled,
    /// It has restarted without its key index, and no peer sends a snapshot.
    LacksState,
    /// Its process has ended. This control case shows that even a dead member passes the laws.
    Dead,
}

impl Trouble {
    pub(super) fn draw(rng: &mut Rng) -> Trouble {
        use Trouble::*;
        [Full, Full, Full, Fenced, Fenced, Stalled, Stalled, LacksState, Dead]
            [rng.below(9) as usize]
    }
}

impl Run {
    /// Makes a member troubled, and waits until it could have noticed that. `writer` is a healthy voter.
    pub(super) fn afflict(&mut self, member: usize, trouble: Trouble, writer: usize) -> Verdict {
        self.begin_trouble(member, trouble, writer)?;
        if trouble == Trouble::Stalled {
            // Until a request times out, the disk may be only slow.
            self.pause(self.scenario.world.cx.config.limits.request_timeout);
        }
        Ok(())
    }

    pub(super) fn begin_trouble(
        &mut self,
        member: usize,
        trouble: Trouble,
        writer: usize,
    ) -> Verdict {
        self.troubled.insert(member, trouble);
        let world = &mut self.scenario.world;
        world.cx.say(|| format!("m{member} gets the trouble {trouble:?}"));
        match trouble {
            Trouble::Full => return self.fill(&[member], writer),
            Trouble::Fenced => world.cluster[member].disk.set_misplaced(true),
            Trouble::Stalled => {
                world.cluster[member].is_disk_hung = true;
                self.try_put(writer, 1);
            }
            Trouble::LacksState => return self.lose_state(member),
            Trouble::Dead => world.faults().crash(member, false, DOWN),
        }
        Ok(())
    }

    pub(super) fn relieve(&mut self) {
        let world = &mut self.scenario.world;
        world.cx.say(|| "all troubles end".to_owned());
        for member in 0..world.cluster.len() {
            let slot = &mut world.cluster[member];
            slot.disk.set_capacity(world.cx.config.storage.capacity);
            slot.disk.set_misplaced(false);
            (slot.full, slot.is_disk_hung, slot.withholds_repairs) = (false, false, false);
            if slot.is_down {
                world.cluster.schedule_boot(member, Duration::ZERO, &mut world.cx);
            }
        }
        self.troubled.clear();
    }

    /// Uses up the free space of these members' disks. Then writes until each disk has refused a
    /// log operation, or until an alarm stops all puts.
    pub(super) fn fill(&mut self, members: &[usize], writer: usize) -> Verdict {
        members.iter().for_each(|member| self.scenario.limit_disk(*member, 0));
        for _ in 0..FILLING_BYTES_MAX / BALLAST_BYTES {
            let world = &self.scenario.world;
            let have_refused = members.iter().all(|member| world.cluster[*member].has_refused_log);
            if have_refused || !world.cx.model().alarms().is_empty() {
                return Ok(());
            }
            self.try_put(writer, BALLAST_BYTES);
        }
        Err(format!("the disks of {members:?} do not fill up"))
    }

    pub(super) fn keep_disks_full(&self) {
        for (member, _) in self.troubled.iter().filter(|(_, trouble)| **trouble == Trouble::Full) {
            let disk = &self.scenario.world.cluster[*member].disk;
            disk.set_capacity(disk.used());
        }
    }

    fn lose_state(&mut self, member: usize) -> Verdict {
        let world = &mut self.scenario.world;
        (0..world.cluster.len()).for_each(|peer| world.cluster[peer].withholds_repairs = true);
        world.faults().crash(member, false, Duration::from_millis(100));
        let slot = &mut world.cluster[member];
        for (file, _) in slot.disk.files().iter().filter(|(it, _)| it.name().ends_with(".pages")) {
            slot.disk.damage(file, 0, Damage::Deleted);
        }
        slot.disk.close_files();
        slot.is_damaged = true;
        world.cx.see(&Seen::Damaged { member });
        match self.wait(PATIENCE, |run| run.scenario.world.cluster[member].process.is_some()) {
            true => Ok(()),
            false => Err(format!("m{member} does not start without its key index")),
        }
    }
}
