//! What the production code of a member needs from a host: its disk, network, tasks and clock, and
//! an observer.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::status::Status;
use holdfast_core::id::Incarnation;
use holdfast_core::node::fact::Fact;
use holdfast_core::store::Fault;
use holdfast_core::time::Instant;
use holdfast_host::start::serving::FurtherEdges;
use holdfast_member::config::MemberConfig;
use holdfast_member::edge::Helpers;
use holdfast_member::member::{Disks, Member};
use holdfast_member::reception::{Accepted, Spread};
use holdfast_member::telemetry::observer::Observer;
use holdfast_net::runtime::Runtime;
use holdfast_sim_common::disk::SimDisk;
use holdfast_sim_host::{SimHost, address};
use holdfast_storage::wal::WalOptions;

use super::{Host, empty_disk};
use crate::world::network::{Listener, Stream};
use crate::world::world;

/// Each start reads the whole log, so small files make a seed quick.
const SEGMENT_BYTES: u64 = 256 << 10;

/// A member of the kit starts no further threads for its clients.
pub(crate) struct NoFurtherEdges;

impl SimHost for Host {
    type Runtime = Host;
    type Edges = NoFurtherEdges;

    fn runtime(self) -> Host {
        self
    }

    fn end_tasks(self, _: &Host) {
        self.abort_tasks();
    }

    async fn sleep(self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    fn disk(self) -> Arc<SimDisk> {
        self.with(|state| state.disk.clone())
    }

    fn give_up_files(self) {
        self.with(|state| (state.disk, state.mark) = (empty_disk(&mut state.rng), None));
    }

    fn mark(self) -> Option<Fault> {
        self.with(|state| state.mark.clone())
    }

    fn set_mark(self, why: &Fault) {
        self.with(|state| state.mark = Some(why.clone()));
    }

    async fn start_member(
        self,
        runtime: Host,
        disks: Disks,
        mut config: MemberConfig,
    ) -> Result<(Member<Host>, Rc<NoFurtherEdges>), Fault> {
        let boot = &mut config.boot;
        self.with(|state| {
            (boot.incarnation, boot.boot_id) = (Incarnation(state.rng.next() | 1), state.boot_id);
            (boot.seed, boot.engine.seed) = (state.rng.next(), state.rng.next());
        });
        let (segment_bytes, first_segment_bytes) = (SEGMENT_BYTES, SEGMENT_BYTES);
        boot.wal = WalOptions { segment_bytes, first_segment_bytes, reserve_bytes: 0, ..boot.wal };
        let helpers = Helpers::inline(boot.seed);
        // The defaults depend on the cores and the limits of the real machine.
        let config = MemberConfig { further_edges: 0, connections_max: 100_000, ..config };
        let member = Member::start(runtime, disks, helpers, config, Rc::new(self)).await?;
        Ok((member, Rc::new(NoFurtherEdges)))
    }
}

impl Runtime for Host {
    type Stream = Stream;
    type Listener = Listener;

    fn now(&self) -> Instant {
        Instant(1) + world().began.elapsed()
    }

    async fn listen(&self, address: &str) -> io::Result<Listener> {
        Ok(world().network.listen(address.parse().map_err(io::Error::other)?))
    }

    async fn accept(&self, listener: &mut Listener) -> io::Result<Stream> {
        listener.recv().await.ok_or(io::ErrorKind::NotConnected.into())
    }

    async fn connect(&self, remote: &str) -> io::Result<Stream> {
        world().network.dial(address(self.0), remote.parse().map_err(io::Error::other)?).await
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let task = self.spawn_task(task);
        self.with(|state| {
            if state.tasks.len() == state.tasks.capacity() {
                state.tasks.retain(|task| !task.is_finished());
            }
            state.tasks.push(task);
        });
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        tokio::time::sleep(duration)
    }
}

impl Observer for Host {
    fn turned(&self, status: &Status, _: &[Fact]) {
        let before = self.with(|state| state.status.replace(*status));
        if before.is_none_or(|before| (before.role, before.term) != (status.role, status.term)) {
            world().record().role(self.0, Some(status));
        }
    }

    fn synced(&self, _: u64, _: Duration) {}

    fn warn(&self, _: &str) {}

    fn ready(&self, _: &[String]) {}
}

impl Spread<Stream> for NoFurtherEdges {
    fn give(&self, _: usize, accepted: Accepted<Stream>) -> Option<Accepted<Stream>> {
        Some(accepted)
    }
}

impl FurtherEdges for NoFurtherEdges {
    fn stop(&self) {}

    fn connections(&self) -> usize {
        0
    }

    async fn failed(&self) -> Fault {
        std::future::pending().await
    }
}
