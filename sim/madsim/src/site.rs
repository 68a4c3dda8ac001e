//! The machines of a scripted run: their units, their processes and their archive.
//!
//! No service manager restarts a process here. The operator reads why it has ended.
//!
//! The main run has one log, which its checkers follow. A scripted run has many histories. So clients
//! write a new key with each put, and a member's keys in the order of their revisions show its *history*.

pub(crate) mod backup;
pub(crate) mod clients;
mod machine;
pub(crate) mod observer;

use std::cell::{Cell, OnceCell, Ref, RefCell, RefMut};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use holdfast_archive::time::Time;
use holdfast_core::fencing::advice::{Finding, Remedy};
use holdfast_core::id::{ClusterId, MemberId};
use holdfast_core::store::Fault;
use holdfast_core::support::rng::Rng;
use holdfast_member::archive::wall_clock;
use holdfast_settings::config::Config;
use holdfast_sim::config::SeedConfig;
use holdfast_sim::hardware::clock::Moment;
use holdfast_sim::shared::Bucket;
use holdfast_sim::world::RunOptions;
use holdfast_sim::world::report::Report;
use madsim::runtime::Runtime;
use madsim::time::sleep;

use crate::host::{crash, start_if_due};
use crate::run::{conclude, new_world, supervise};
use crate::world::settings::{InitialCluster, Settings};
use crate::world::{Phase, TICK, World, truth};
use clients::{Key, Keys, keys_in};
use observer::{Observed, Traffic};

const ACCEPT_LOSS: &str = "--archive-accept-loss=";

thread_local!(static SITE: OnceCell<Rc<Site>> = const { OnceCell::new() });

pub(crate) fn site() -> Rc<Site> {
    SITE.with(|site| site.get().expect("the run has begun").clone())
}

pub(crate) struct Site {
    pub world: Rc<World>,
    pub traffic: RefCell<Traffic>,
    units: Vec<RefCell<Unit>>,
    /// The running member of each host.
    members: Vec<RefCell<Option<Observed>>>,
    /// The operator's last step, for messages.
    doing: RefCell<String>,
    /// The only law that is checked, or `None` for all.
    only: Option<&'static str>,
    compared: RefCell<BTreeMap<&'static str, u64>>,
    buckets: RefCell<BTreeMap<ClusterId, Bucket>>,
    rng: Rng,
}

/// The flags that a host starts with, and what its processes have left behind.
#[derive(Default)]
pub(crate) struct Unit {
    pub initial: InitialCluster,
    /// The value of `--name`, if it is not the host's own.
    pub name: Option<String>,
    /// The host whose peer URL the flags advertise, if it is another one.
    pub advertises: Option<usize>,
    pub forces: bool,
    /// The value of `--accept-copy`.
    pub accepted_copy: Option<u32>,
    /// The value of `--archive-accept-loss`, or 0.
    pub accepted_loss: u64,
    /// Whether the operator has just copied that value from a refusal. An older one says nothing.
    pub accepts_loss: bool,
    pub archives: bool,
    /// When the last process has started.
    pub started: Moment,
    /// Why the last process has ended by itself.
    pub end: Option<Fault>,
    /// Why the member's files were refused. With `--auto-replace`, the process may log that and go on.
    pub refusal: Option<Fault>,
    /// The last problem that a process has reported, with the remedy and the peers that the message
    /// names.
    pub message: Option<(Finding, Remedy, Vec<MemberId>)>,
    /// When a reported problem was last resolved.
    pub resolved_at: Option<Moment>,
    /// The id and the history of the last member on the present disk.
    pub last_seen: Option<(MemberId, Rc<[Key]>)>,
    /// Whether the disk is a copy of another host's, and no peer has dialled this host since.
    pub is_undialled_clone: bool,
}

/// Runs a script on the hosts of `config`, until it ends or a law is broken.
pub(crate) fn simulate<F: Future<Output = ()> + 'static>(
    runtime: &Runtime,
    options: RunOptions,
    mut config: SeedConfig,
    script: impl Fn() -> F + Clone + Send + Sync + 'static,
) -> Report {
    (config.limits.strict_reconfig_check, config.limits.learners_max) = (false, u64::MAX);
    let auto_replace = config.limits.auto_replace;
    let settings =
        Settings { peer_tls: false, client_tls: false, auto_replace, certificates: None };
    // A panic or a cluster that does not serve is always reported, because it leaves no run to check.
    let all_laws = RunOptions { only: None, ..options.clone() };
    let world = new_world(config, settings, &[], &all_laws).enter();
    let site = Rc::new(Site {
        units: world.hosts.iter().map(|_| RefCell::default()).collect(),
        members: world.hosts.iter().map(|_| RefCell::default()).collect(),
        world: world.clone(),
        traffic: RefCell::default(),
        doing: RefCell::default(),
        only: options.only,
        compared: RefCell::default(),
        buckets: RefCell::default(),
        rng: Rng::new(options.seed).fork(74).fork(1),
    });
    SITE.with(|own| _ = own.get_or_init(|| site.clone()));
    let conductor = move || {
        let script = script.clone();
        async move {
            script().await;
            crate::world::world().phase.set(Phase::Over);
        }
    };
    let now = Cell::new(Moment(0));
    let ran = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(supervise(&world, machine::run_process, conductor, &now));
    }));
    let mut report = conclude(&world, options, ran, now.get());
    report.counts.compared = site.compared.take();
    report
}

impl Site {
    pub(crate) fn hosts(&self) -> std::ops::Range<usize> {
        0..self.units.len()
    }

    pub(crate) fn unit(&self, host: usize) -> RefMut<'_, Unit> {
        self.units[host].borrow_mut()
    }

    /// Whether a process runs, even if it has no member id yet.
    pub(crate) fn runs(&self, host: usize) -> bool {
        self.world.hosts[host].process().is_some()
    }

    pub(crate) fn member(&self, host: usize) -> Option<Ref<'_, Observed>> {
        Ref::filter_map(self.members[host].borrow(), Option::as_ref).ok()
    }

    pub(crate) fn member_mut(&self, host: usize) -> Option<RefMut<'_, Observed>> {
        RefMut::filter_map(self.members[host].borrow_mut(), Option::as_mut).ok()
    }

    /// The hosts on which a member runs.
    pub(crate) fn running(&self) -> Vec<usize> {
        self.hosts().filter(|host| self.member(*host).is_some()).collect()
    }

    /// Notes a step of the operator.
    pub(crate) fn say(&self, what: impl Display) {
        self.world.note(format_args!("the operator {what}"));
        self.doing.replace(what.to_string());
    }

    pub(crate) fn doing(&self) -> String {
        self.doing.borrow().clone()
    }

    pub(crate) fn broke(&self, law: &'static str, what: impl Display) {
        if self.only.is_none_or(|only| only == law) {
            self.world.broke(law, format!("{what}. The operator {}", self.doing()));
        }
    }

    /// Counts the comparisons of a law.
    pub(crate) fn count(&self, law: &'static str, times: usize) {
        *self.compared.borrow_mut().entry(law).or_default() += times as u64;
    }

    /// Starts a process with the flags in the host's unit.
    pub(crate) async fn start(&self, host: usize) {
        let config = {
            let unit = &mut *self.unit(host);
            (unit.started, unit.end, unit.message, unit.accepts_loss) =
                (truth(), None, None, false);
            unit.refusal = None;
            self.say(format_args!("has started h{host} with {:?}", unit.flags()));
            unit.config(&self.world, host)
        };
        {
            let mut state = self.world.hosts[host].state.borrow_mut();
            (state.config, state.down_until) = (Some(config), truth());
        }
        start_if_due(&self.world, &self.world.hosts[host]);
        sleep(TICK / 5).await;
    }

    /// Kills a process, or cuts its power.
    pub(crate) async fn stop(&self, host: usize, power: bool) {
        self.world.hosts[host].state.borrow_mut().config = None;
        if self.runs(host) {
            self.unit(host).message = None;
        }
        crash(&self.world, &self.world.hosts[host], power, Duration::ZERO);
        self.members[host].take();
        // The object store may still carry out the last requests of the process.
        sleep(TICK).await;
    }

    pub(crate) fn bucket(&self, cluster: ClusterId) -> Bucket {
        let epoch = || Time(wall_clock().0 - truth().0 / 1_000_000);
        let new = || Bucket::new(self.rng.fork(cluster.0), epoch());
        self.buckets.borrow_mut().entry(cluster).or_insert_with(new).clone()
    }

    /// The keys in the archive of a cluster.
    pub(crate) fn archived(&self, cluster: ClusterId) -> Keys {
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

    fn flags(&self) -> Vec<String> {
        let all = [
            (self.forces, "--force-new-cluster"),
            (self.accepted_loss != 0, &format!("{ACCEPT_LOSS}{}", self.accepted_loss)),
            (self.archives, "--archive-url=/archive"),
        ];
        all.iter().filter(|(is_on, _)| *is_on).map(|(_, flag)| flag.to_string()).collect()
    }

    pub(crate) fn config(&self, world: &World, host: usize) -> Config {
        let mut config = world.settings.config_with(host, &self.initial, self.flags());
        config.accepted_copy = self.accepted_copy;
        config.name = self.name.clone().unwrap_or(config.name);
        if let Some(other) = self.advertises {
            let other = world.settings.config(other, &self.initial);
            config.initial_advertise_peer = other.initial_advertise_peer;
        }
        config
    }
}
