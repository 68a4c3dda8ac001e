//! Ends a member's process: for a crash, after a panic or a fatal error, and in an orderly stop.

use std::time::Duration;

use holdfast_core::store::Fault;

use super::FaultHandler;
use crate::cluster::endpoint::Endpoint;
use crate::cluster::shutdown::{STOP_LOOKS, stopped_within};
use crate::context::event::{Event, Phase};
use crate::hardware::clock::Moment;
use crate::laws::Seen;

impl FaultHandler<'_> {
    /// Ends the process of a member, and with it all its connections.
    pub(crate) fn stop(&mut self, member: usize) {
        self.cx.see(&Seen::Stopped { member });
        let slot = &mut self.cluster[member];
        let Some(process) = slot.take_process() else { return };
        let streams = process.edges.endpoints().flat_map(|(_, endpoint)| match endpoint {
            Endpoint::Direct(direct) => direct.streams.values().copied().collect(),
            Endpoint::Grpc(_) => Vec::new(),
        });
        let streams: Vec<(usize, u64)> = streams.collect();
        drop(process);
        self.cluster.disconnect_all(member, self.cx);
        self.traffic.break_connections(member, self.cluster, self.cx);
        for (client, stream) in streams {
            let delay = Duration::from_millis(1 + self.cx.chance.below(200));
            self.cx.after(delay, Event::WatchBroken { client, stream });
        }
    }

    /// Restarts a member after a panic or a fatal error, unless it has failed too often.
    pub(crate) fn fail(&mut self, member: usize) {
        self.cluster[member].failures += 1;
        self.stop(member);
        self.cluster[member].disk.kill();
        self.cluster.schedule_boot(member, Duration::from_millis(500), self.cx);
    }

    /// Handles a fatal error of a member's driver.
    pub(crate) fn halted(&mut self, member: usize, fault: &Fault) {
        self.cx.say(|| format!("m{member} halts: {fault}"));
        if self.cluster.has_stopped_for_good(member, fault, self.cx) {
            self.stop(member);
            self.cluster[member].disk.kill();
            return;
        }
        let slot = &self.cluster[member];
        if slot.disk.explains(fault, slot.failures_at_start) {
            self.cx.counts.stopped_by_disk += 1;
            return self.crash(member, false, Duration::from_millis(300));
        }
        self.cx.broke("P1", format!("member {member} halts: {fault}"));
        self.fail(member);
    }

    /// A stopping member ends when all its connections have ended, or when its time is over.
    pub(crate) fn check_shutdown(
        &mut self,
        member: usize,
        process: u64,
        asked: Moment,
        lasts: Duration,
    ) {
        let slot = &self.cluster[member];
        let Some((_, _, connections)) = slot.held() else { return };
        if !slot.is_running(process) {
            return;
        }
        let paused = slot.paused_until > asked;
        let over = self.cx.now() >= asked.after(stopped_within(self.cx));
        if connections > 0 && !over {
            return self
                .cx
                .after(STOP_LOOKS, Event::CheckShutdown { member, process, asked, lasts });
        }
        if !paused {
            self.cluster.show_held_resources(member, true, self.cx);
        }
        if self.cx.phase() < Phase::Closing {
            self.crash(member, false, lasts);
        }
    }
}
