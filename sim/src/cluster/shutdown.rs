//! The orderly stop of a member whose clients use HTTP/2, and the check that it frees everything.

use std::time::Duration;

use super::Cluster;
use super::endpoint::Endpoint;
use crate::context::Context;
use crate::context::event::Event;
use crate::laws::Seen;

/// The interval at which the simulator checks whether a stopping member has stopped.
pub(crate) const STOP_LOOKS: Duration = Duration::from_millis(150);

impl Cluster {
    pub(crate) fn begin_shutdown(&mut self, member: usize, lasts: Duration, cx: &mut Context) {
        let slot = &mut self.members[member];
        let (now, process, asked) = (slot.clock.read(cx.now()), slot.process_number, cx.now());
        let Some(running) = &mut slot.process else { return };
        for (_, endpoint) in running.edges.endpoints_mut() {
            let Endpoint::Grpc(server) = endpoint else { return };
            server.stop(now);
        }
        let edges = running.edges.endpoints().count();
        cx.counts.stops += 1;
        (0..edges).for_each(|place| self.wake_edge(member, place, cx));
        cx.after(STOP_LOOKS, Event::CheckShutdown { member, process, asked, lasts });
    }

    pub(crate) fn show_held_resources(&mut self, member: usize, stopped: bool, cx: &mut Context) {
        let Some((calls, watches, connections)) = self.members[member].held() else { return };
        let connections = if stopped { connections } else { 0 };
        cx.see(&Seen::Emptied { member, calls, watches, connections });
    }
}

/// The longest time until a member has stopped, on the slowest clock. It includes the drain
/// timeout, the remaining writes, and the clients' last frames.
pub(crate) fn stopped_within(cx: &Context) -> Duration {
    (cx.transport().options.drain_timeout + Duration::from_secs(3)) * 2
}
