//! The machines of a run with a forgetful operator: their units, their processes and their archive.
//!
//! No service manager restarts a process here. The operator reads why it has ended.

use std::cell::{OnceCell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_archive::catalog::Catalog;
use holdfast_archive::time::Time;
use holdfast_core::api::status::Status;
use holdfast_core::id::ClusterId;
use holdfast_core::node::fact::Fact;
use holdfast_core::store::Fault;
use holdfast_core::support::rng::Rng;
use holdfast_host::start::control::Failure;
use holdfast_member::archive::wall_clock;
use holdfast_member::config::MemberConfig;
use holdfast_member::driver::Driver;
use holdfast_member::edge::Helpers;
use holdfast_member::member::{Disks, Member};
use holdfast_member::telemetry::observer::Observer;
use holdfast_settings::config::Config;
use holdfast_sim::hardware::clock::Moment;
use holdfast_sim::hardware::disk::SimDisk;
use holdfast_sim::shared::Bucket;
use holdfast_sim_host::SimHost;

use super::HOSTS;
use super::laws::{Keys, Ledger, Side, keys_in};
use crate::host::edges::Edges;
use crate::host::end_process;
use crate::runtime::HostRuntime;
use crate::world::settings::InitialCluster;
use crate::world::{World, truth, world};

const ACCEPT_LOSS: &str = "--archive-accept-loss=";

thread_local!(static SITE: OnceCell<Rc<Site>> = const { OnceCell::new() });

pub(super) fn site() -> Rc<Site> {
    SITE.with(|site| site.get().expect("the run has begun").clone())
}

pub(super) struct Site {
    pub ledger: RefCell<Ledger>,
    /// The operator's last step, for messages.
    pub doing: RefCell<String>,
    /// The only law that is checked, or `None` for both.
    pub only: Option<&'static str>,
    units: [RefCell<Unit>; HOSTS],
    buckets: RefCell<BTreeMap<ClusterId, Bucket>>,
    rng: Rng,
}

/// The flags that a host starts with, and what the simulator knows about its data.
#[derive(Default)]
pub(super) struct Unit {
    pub initial: InitialCluster,
    pub forces: bool,
    /// The value of `--archive-accept-loss`, or 0.
    pub accepted_loss: u64,
    /// Whether the operator has just copied that value from a refusal. An older one says nothing.
    pub accepts_loss: bool,
    pub archives: bool,
    pub side: Side,
    /// Keys that are certainly on the disk.
    pub holds: Keys,
    /// When the last process has started.
    pub started: Moment,
    /// Why the last process has ended by itself.
    pub end: Option<Fault>,
}

impl Site {
    pub(super) fn new(rng: Rng, only: Option<&'static str>) -> Site {
        let (ledger, doing, units, buckets) = Default::default();
        Site { ledger, doing, only, units, buckets, rng }
    }

    pub(super) fn enter(self) -> Rc<Site> {
        SITE.with(|site| site.get_or_init(|| Rc::new(self)).clone())
    }

    pub(super) fn unit(&self, host: usize) -> RefMut<'_, Unit> {
        self.units[host].borrow_mut()
    }

    pub(super) fn bucket(&self, cluster: ClusterId) -> Bucket {
        let epoch = || Time(wall_clock().0 - truth().0 / 1_000_000);
        let new = || Bucket::new(self.rng.fork(cluster.0), epoch());
        self.buckets.borrow_mut().entry(cluster).or_insert_with(new).clone()
    }

    /// The keys in the archive of a cluster.
    pub(super) fn archived(&self, cluster: ClusterId) -> Keys {
        self.bucket(cluster).contents().iter().flat_map(|object| keys_in(object)).collect()
    }
}

impl Unit {
    /// Adds the flag that the last refusal names. Returns whether it names one.
    pub(crate) fn accept_loss(&mut self) -> bool {
        let named =
            self.end.as_ref().and_then(|end| end.cause.rsplit_once(ACCEPT_LOSS)?.1.parse().ok());
        (self.accepted_loss, self.accepts_loss) = (named.unwrap_or(0), named.is_some());
        self.accepts_loss
    }

    pub(super) fn flags(&self) -> Vec<String> {
        let all = [
            (self.forces, "--force-new-cluster"),
            (self.accepted_loss != 0, &format!("{ACCEPT_LOSS}{}", self.accepted_loss)),
            (self.archives, "--archive-url=/archive"),
        ];
        all.iter().filter(|(is_on, _)| *is_on).map(|(_, flag)| flag.to_string()).collect()
    }

    pub(super) fn config(&self, world: &World, host: usize) -> Config {
        world.settings.config_with(host, &self.initial, self.flags())
    }
}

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
    end_process(&world, host, false, Duration::ZERO);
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
        unreachable!("only --auto-replace gives up files");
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
        Ok((Member::start(runtime, disks, helpers, config, Rc::new(self)).await?, edges))
    }
}

impl Observer for Machine {
    fn after_turn(&self, driver: &Driver) {
        world().hosts[self.0].admit_visitors(driver);
    }

    fn turned(&self, _: &Status, facts: &[Fact]) {
        let is_rare = |fact: &&Fact| !matches!(fact, Fact::Applied { .. } | Fact::Committed { .. });
        for fact in facts.iter().filter(is_rare) {
            world().note(format_args!("h{}: {fact}", self.0));
        }
    }

    fn synced(&self, _: u64, _: Duration) {}

    fn warn(&self, text: &str) {
        world().note(format_args!("h{} warns: {text}", self.0));
    }

    fn ready(&self, _: &[String]) {}
}
