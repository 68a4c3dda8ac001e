//! Adapts a host of the madsim world to the simulated machine.
//!
//! The flags give a member its identity, its addresses and its certificates. The seed then replaces
//! the sizes and limits by small ones, and the random numbers by its own.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::store::Fault;
use holdfast_core::support::answer_memory::AnswerMemory;
use holdfast_member::config::MemberConfig;
use holdfast_member::edge::Helpers;
use holdfast_member::member::{Disks, Member};
use holdfast_sim::hardware::disk::SimDisk;
use holdfast_sim::laws::Seen;
use holdfast_sim::shared::auth_options;
use holdfast_sim_host::SimHost;
use holdfast_storage::disk::{DiskOp, Owner, Token};

use super::edges::Edges;
use super::observer::SimObserver;
use super::{crash, stop_member};
use crate::runtime::HostRuntime;
use crate::world::{World, world};

#[derive(Clone, Copy)]
pub(super) struct MadsimHost(pub usize);

impl SimHost for MadsimHost {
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
        let world = world();
        let host = &world.hosts[self.0];
        if !host.state.borrow().is_wiped {
            world.broke("R23", format!("h{} gives up its files, and has lost nothing", self.0));
        }
        host.empty(&world.config);
    }

    fn mark(self) -> Option<Fault> {
        world().hosts[self.0].state.borrow().unusable.clone()
    }

    fn set_mark(self, why: &Fault) {
        world().hosts[self.0].state.borrow_mut().unusable = Some(why.clone());
    }

    async fn start_member(
        self,
        runtime: HostRuntime,
        disks: Disks,
        config: MemberConfig,
    ) -> Result<(Member<HostRuntime>, Rc<Edges>), Fault> {
        let (number, config) = self.adapt(&world(), config);
        let (seed, edges) = (config.boot.seed, Rc::new(Edges::new(runtime.clone())));
        let observer = Rc::new(SimObserver::new(self.0, number, edges.clone()));
        let mut member =
            Member::start(runtime, disks, Helpers::inline(seed), config, observer).await?;
        edges.start(&mut member, seed);
        Ok((member, edges))
    }

    fn member_ended(self) {
        let world = world();
        stop_member(&world, &world.hosts[self.0]);
    }

    fn begin(self, token: Token, op: DiskOp) -> impl Future<Output = ()> + 'static {
        let world = world();
        let host = &world.hosts[self.0];
        let planned_crash = {
            let state = &mut *host.state.borrow_mut();
            if let Some(file) = op.file().filter(|file| file.name().ends_with(".seg")) {
                state.written = Some(file.clone());
            }
            state.crash_at_write.take_if(|_| token.owner != Owner::Check && world.is_chaos())
        };
        let (disk, member) = (host.disk(), host.member().expect("its driver runs"));
        let takes = disk.begin(token, op);
        for finding in disk.findings() {
            world.see(&Seen::DurabilityChecked { member, finding: &finding });
        }
        async move {
            match planned_crash {
                Some((power, lasts)) => crash(&world, &world.hosts[self.0], power, lasts),
                None => self.sleep(takes).await,
            }
        }
    }
}

impl MadsimHost {
    /// The member's number, and its settings for this seed.
    fn adapt(self, world: &World, config: MemberConfig) -> (usize, MemberConfig) {
        let (seed, id) = (&world.config, config.boot.member);
        let mut verifier = world.verifier.borrow_mut();
        let number = verifier.member_number(id);
        let state = &mut *world.hosts[self.0].state.borrow_mut();
        let mut boot = state.boot(config.boot, seed);
        boot.limits.quota_bytes = seed.quotas[number];
        let listed = verifier.model().members().get(&id);
        state.is_wiped &= listed.is_none_or(|member| !member.client_urls.is_empty());
        state.member = Some((number, boot.clone()));
        let mix = seed.transport.as_ref().expect("the clients of this world use HTTP/2");
        let config = MemberConfig {
            answers: AnswerMemory::new(boot.limits.answer_bytes_max),
            boot,
            connections: mix.options.clone(),
            connections_max: 1_000,
            progress_interval: Duration::from_secs(2),
            quota: 0,
            hash_checks: seed.hash_checks,
            auth: auth_options(),
            further_edges: seed.edges[number] - 1,
            ..config
        };
        (number, config)
    }
}
