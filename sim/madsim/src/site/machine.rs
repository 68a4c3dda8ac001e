//! Runs the shipped start on a host of a scripted run.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_archive::catalog::Catalog;
use holdfast_core::id::ClusterId;
use holdfast_core::store::Fault;
use holdfast_host::start::control::Failure;
use holdfast_member::config::MemberConfig;
use holdfast_member::edge::Helpers;
use holdfast_member::member::{Disks, Member};
use holdfast_sim::hardware::disk::SimDisk;
use holdfast_sim_host::SimHost;

use super::observer::HistoryObserver;
use super::site;
use crate::host::edges::Edges;
use crate::host::end_process;
use crate::runtime::HostRuntime;
use crate::world::{truth, world};

pub(super) async fn run_process(number: usize) {
    let world = world();
    let host = &world.hosts[number];
    // Takes the settings, so that the process does not start again by itself.
    let config = host.state.borrow_mut().config.take().expect("the operator has started it");
    let control = host.state.borrow().process.as_ref().map(|process| process.control.clone());
    let control = control.expect("it was just started");
    let ended = holdfast_sim_host::run(Machine(number), &config, &control).await;
    if let Err(Failure::InUse(fault) | Failure::Refused(fault) | Failure::Halted(fault)) = ended {
        world.note(format_args!("h{number} ends: {fault}"));
        site().unit(number).end = Some(fault);
    }
    end_process(&world, host, host.disk().is_cut(), Duration::ZERO);
}

#[derive(Clone, Copy)]
struct Machine(usize);

impl SimHost for Machine {
    type Runtime = HostRuntime;
    type Edges = Edges;

    fn runtime(self) -> HostRuntime {
        HostRuntime::new(&world().hosts[self.0])
    }

    fn end_tasks(self, runtime: &HostRuntime) {
        runtime.end_tasks();
    }

    async fn sleep(self, duration: Duration) {
        madsim::time::sleep(duration).await;
    }

    fn disk(self) -> Arc<SimDisk> {
        world().hosts[self.0].disk()
    }

    fn give_up_files(self) {
        let site = site();
        site.world.hosts[self.0].empty(&site.world.config);
        site.unit(self.0).last_seen = None;
    }

    fn mark(self) -> Option<Fault> {
        world().hosts[self.0].state.borrow().unusable.clone()
    }

    fn set_mark(self, why: &Fault) {
        world().hosts[self.0].state.borrow_mut().unusable = Some(why.clone());
    }

    fn list_archive(self, cluster: ClusterId) -> Result<Catalog, String> {
        site().bucket(cluster).survey()
    }

    fn probe_archive(self, _: ClusterId) -> Result<Vec<(ClusterId, Catalog)>, String> {
        site().buckets.borrow().iter().map(|(id, bucket)| Ok((*id, bucket.survey()?))).collect()
    }

    async fn start_member(
        self,
        runtime: HostRuntime,
        disks: Disks,
        config: MemberConfig,
    ) -> Result<(Member<HostRuntime>, Rc<Edges>), Fault> {
        let world = world();
        let boot = world.hosts[self.0].state.borrow_mut().boot(config.boot, &world.config);
        world.hosts[self.0].state.borrow_mut().member = Some((self.0, boot.clone()));
        let archive = boot.archives.then(|| site().bucket(boot.cluster).connect(truth));
        let (helpers, edges) = (Helpers::inline(boot.seed), Rc::new(Edges::new(runtime.clone())));
        // The defaults depend on the cores and the limits of the real machine.
        let config = MemberConfig { boot, further_edges: 0, connections_max: 1_000, ..config };
        let disks = Disks { archive, ..disks };
        let observer = Rc::new(HistoryObserver { site: site(), host: self.0 });
        let started = Member::start(runtime, disks, helpers, config, observer).await;
        site().unit(self.0).refusal = started.as_ref().err().cloned();
        Ok((started?, edges))
    }

    fn member_ended(self) {
        site().members[self.0].take();
    }
}
