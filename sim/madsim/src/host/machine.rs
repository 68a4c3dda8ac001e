//! The simulated machine on which the shipped start runs.
//!
//! The flags give a member its identity, its addresses and its certificates. The seed then replaces
//! the sizes and limits by small ones, and the random numbers by its own.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::answer_memory::AnswerMemory;
use holdfast_core::id::Incarnation;
use holdfast_core::limits::Limits;
use holdfast_core::store::Fault;
use holdfast_host::start::control::{Control, Failure};
use holdfast_host::start::machine::{Directory, Machine};
use holdfast_host::start::serving::serve_until_stopped;
use holdfast_member::config::MemberConfig;
use holdfast_member::driver::recovery::BootConfig;
use holdfast_member::edge::Helpers;
use holdfast_member::member::{Disks, Member};
use holdfast_net::runtime::Runtime;
use holdfast_settings::config::Config;
use holdfast_sim::hardware::disk::SimDisk;
use holdfast_sim::laws::Seen;
use holdfast_sim::shared::auth_options;
use holdfast_storage::disk::{Completion, Disk, DiskOp, DiskQueue, Owner, Token};
use holdfast_tls::{Credentials, MemberTls, Side, TlsSettings};
use tokio::sync::Notify;

use super::edges::{Edges, GrpcOnly};
use super::observer::SimObserver;
use super::{crash, stop_member};
use crate::runtime::HostRuntime;
use crate::world::{World, world};

/// The host with this number.
#[derive(Clone, Copy)]
pub(super) struct SimMachine(pub usize);

/// The data directory of a host.
pub(super) struct SimDirectory {
    host: usize,
    disk: Arc<SimDisk>,
}

impl Machine for SimMachine {
    type Runtime = HostRuntime;
    type Directory = SimDirectory;

    async fn apart<T: Send + 'static>(
        self,
        _: &Config,
        _: &Control,
        work: impl AsyncFnOnce(HostRuntime) -> T + Send + 'static,
    ) -> Result<Option<T>, Fault> {
        Ok(Some(work(HostRuntime::new(&world().hosts[self.0])).await))
    }

    fn open_directory(self, _: &Config) -> Result<SimDirectory, Failure> {
        let world = world();
        let state = world.hosts[self.0].state.borrow();
        match &state.unusable {
            Some(fault) => Err(Fault::new("opening the data directory", "its mark", fault).into()),
            None => Ok(SimDirectory { host: self.0, disk: state.disk.clone() }),
        }
    }

    /// Unlike a real machine, it starts no thread that watches the files.
    fn open_tls(self, config: &Config) -> Result<MemberTls, Fault> {
        let open = |side| {
            let (options, hosts) = config.wanted(side)?;
            let opened = Credentials::open(options.clone(), &config.data_dir, &hosts);
            Some(opened.expect("the certificates of a seed are valid"))
        };
        Ok(MemberTls { clients: open(Side::Clients), peers: open(Side::Peers) })
    }

    async fn serve(
        self,
        _: &Config,
        config: MemberConfig,
        directory: &SimDirectory,
        control: &Arc<Control>,
    ) -> Result<(), Failure> {
        let world = world();
        let host = &world.hosts[self.0];
        let (runtime, wake) = (HostRuntime::new(host), Arc::new(Notify::new()));
        let (number, config) = self.adapt(&world, config);
        let (seed, disk) = (config.boot.seed, directory.disk.clone());
        let ended = Rc::default();
        let queue = SimQueue { host: self.0, runtime: runtime.clone(), ended, wake: wake.clone() };
        let disks = Disks { disk, queue: Rc::new(queue), wake, archive: None };
        let edges = Rc::new(Edges::new(runtime.clone()));
        let observer = Rc::new(SimObserver::new(self.0, number, edges.clone()));
        let serve = async {
            let helpers = Helpers::inline(seed);
            let mut member =
                Member::start(runtime.clone(), disks, helpers, config, observer).await?;
            edges.start(&mut member, seed);
            serve_until_stopped(&member, (Rc::new(GrpcOnly), edges), control, || ()).await
        };
        let ended = serve.await;
        runtime.end_tasks();
        if !directory.disk.is_cut() {
            directory.disk.kill();
        }
        stop_member(&world, host);
        // The tasks close their listeners when they are next scheduled.
        madsim::time::sleep(Duration::ZERO).await;
        ended
    }
}

impl SimMachine {
    /// The member's number, and its settings for this seed.
    fn adapt(self, world: &World, config: MemberConfig) -> (usize, MemberConfig) {
        let (seed, id) = (&world.config, config.boot.member);
        let mut verifier = world.verifier.borrow_mut();
        let number = verifier.member_number(id);
        let state = &mut *world.hosts[self.0].state.borrow_mut();
        let (auto_replace, quota_bytes) = (config.boot.limits.auto_replace, seed.quotas[number]);
        let boot = BootConfig {
            incarnation: Incarnation(state.rng.next() | 1),
            boot_id: state.boot_id,
            limits: Limits { auto_replace, quota_bytes, ..seed.limits.clone() },
            seed: state.rng.next(),
            wal: seed.wal_options(),
            engine: seed.engine_options(state.rng.next()),
            ..config.boot
        };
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

impl Directory for SimDirectory {
    fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    fn can_give_up_files(&self) -> bool {
        true
    }

    fn give_up_files(self) -> Result<(), Fault> {
        let world = world();
        let host = &world.hosts[self.host];
        if !host.state.borrow().is_wiped {
            world.broke("R23", format!("h{} gives up its files, and has lost nothing", self.host));
        }
        host.empty(&world.config);
        Ok(())
    }

    fn mark_unusable(&self, why: &Fault) -> io::Result<()> {
        world().hosts[self.host].state.borrow_mut().unusable = Some(why.clone());
        Ok(())
    }
}

/// Runs the disk operations of one process. Each takes as long as the disk says, and takes effect at
/// its end.
struct SimQueue {
    host: usize,
    runtime: HostRuntime,
    ended: Rc<RefCell<Vec<Completion>>>,
    wake: Arc<Notify>,
}

impl DiskQueue for SimQueue {
    fn submit(&self, token: Token, op: DiskOp) {
        let (world, number) = (world(), self.host);
        let host = &world.hosts[number];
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
        let (ended, wake) = (self.ended.clone(), self.wake.clone());
        self.runtime.spawn(async move {
            if let Some((power, lasts)) = planned_crash {
                return crash(&world, &world.hosts[number], power, lasts);
            }
            madsim::time::sleep(takes).await;
            ended.borrow_mut().extend(disk.finish(token));
            wake.notify_one();
        });
    }

    fn reap(&self, into: &mut Vec<Completion>) {
        into.append(&mut self.ended.borrow_mut());
    }
}
