//! What all tasks of a run share: the settings, the hosts, the network and the checkers.
//!
//! A run has one thread, so its [`World`] is a thread-local variable. No task may keep a borrow of
//! one of its cells across an `await`.

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::api::response::Member;
use holdfast_core::api::status::Role;
use holdfast_core::entry::Entry;
use holdfast_core::id::{MemberId, Position};
use holdfast_sim::clients::workload::Client;
use holdfast_sim::config::SeedConfig;
use holdfast_sim::hardware::clock::Moment;
use holdfast_sim::laws::{Seen, Violation};
use holdfast_sim::model::Model;
use holdfast_sim::shared::{Verifier, print_trace};
use holdfast_sim::world::report::Counts;
use madsim::time::{TimeHandle, sleep};

pub(crate) mod host_state;
pub(crate) mod settings;

use crate::network::Network;
use host_state::Host;
use settings::Settings;

/// The time between two checks of a condition for which a task waits.
pub(crate) const TICK: Duration = Duration::from_millis(10);

/// The longest time for each step of the recovery, once the faults have ended. A connection of
/// madsim may need ten seconds to notice that a long partition has ended.
const RECOVERY: Duration = Duration::from_secs(40);

/// The time that passes before a run. madsim's wall clock begins in 2022, and a member that raises the
/// revision would take that for a wrong clock.
pub(crate) const BEFORE_RUN: Duration = Duration::from_hours(5 * 365 * 24);

thread_local!(static WORLD: OnceCell<Rc<World>> = const { OnceCell::new() });

pub(crate) fn world() -> Rc<World> {
    WORLD.with(|world| world.get().expect("the run has begun").clone())
}

/// The true time since the start of the seed.
pub(crate) fn truth() -> Moment {
    Moment(0).after(TimeHandle::current().elapsed() - BEFORE_RUN)
}

/// The phases of a run, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Faults begin and end.
    Chaos,
    /// All faults have ended, and the cluster recovers under load.
    Heal,
    /// Clients send no new requests, and leases expire.
    Settle,
    /// The final checks are done.
    Over,
}

pub(crate) struct World {
    pub config: SeedConfig,
    pub settings: Settings,
    pub hosts: Vec<Host>,
    pub network: Network,
    pub verifier: RefCell<Verifier>,
    pub counts: RefCell<Counts>,
    pub phase: Cell<Phase>,
    pub clients: RefCell<Vec<Client>>,
    /// When a client sent the latest write that has been answered.
    pub last_write: Cell<Moment>,
    /// The entries that leaders have sent and no member has applied yet.
    pub sent_entries: RefCell<BTreeMap<Position, Entry>>,
    /// The host that is to start with `--force-new-cluster`, until the log has that change.
    pub forced: Cell<Option<usize>>,
    /// The members that the cluster itself has added to replace others.
    pub successors: RefCell<Vec<MemberId>>,
    /// A hash of all events.
    pub trace: Cell<u64>,
    pub is_verbose: bool,
}

impl World {
    pub(crate) fn enter(self) -> Rc<World> {
        WORLD.with(|world| world.get_or_init(|| Rc::new(self)).clone())
    }

    pub(crate) fn note(&self, what: impl Display) {
        let line = format!("{} {what}", truth());
        let hash = u64::from(crc32fast::hash(line.as_bytes()));
        self.trace.set((self.trace.get() ^ hash).wrapping_mul(0x0100_0000_01b3).rotate_left(23));
        self.say(|| what.to_string());
    }

    /// Prints a line, if the run prints its events.
    pub(crate) fn say(&self, line: impl FnOnce() -> String) {
        if self.is_verbose {
            print_trace(truth(), &line());
        }
    }

    pub(crate) fn see(&self, seen: &Seen<'_>) {
        self.verifier.borrow_mut().see(seen, false, truth(), &self.config);
    }

    /// Reports a violation that this world itself has detected.
    pub(crate) fn broke(&self, checker: &'static str, what: impl Into<String>) {
        self.verifier.borrow_mut().broke(Violation { checker, at: truth(), what: what.into() });
    }

    pub(crate) fn count(&self, count: impl FnOnce(&mut Counts)) {
        count(&mut self.counts.borrow_mut());
    }

    /// The model, which has applied the committed log.
    pub(crate) fn model(&self) -> Ref<'_, Model> {
        Ref::map(self.verifier.borrow(), Verifier::model)
    }

    pub(crate) fn committed(&self) -> Position {
        self.verifier.borrow().log().last().map_or(Position::default(), |entry| entry.at)
    }

    /// The committed members, each with its host. Leaves out markers (entries that identify a
    /// history), which have no host.
    pub(crate) fn members(&self) -> Vec<(&Host, Member)> {
        let host = |member: &Member| {
            self.hosts.iter().find(|host| member.peer_urls.contains(&self.peer_url(host.number)))
        };
        let model = self.model();
        model.members().values().filter_map(|one| Some((host(one)?, one.clone()))).collect()
    }

    pub(crate) fn peer_url(&self, host: usize) -> String {
        self.settings.peer_url(host)
    }

    /// The host of the leader with the highest term.
    pub(crate) fn leader(&self) -> Option<&Host> {
        let statuses = self.hosts.iter().filter_map(|host| Some((host.status()?, host)));
        let leaders = statuses.filter(|(status, _)| status.role == Role::Leader);
        leaders.max_by_key(|(status, _)| status.term).map(|(_, host)| host)
    }

    pub(crate) fn is_chaos(&self) -> bool {
        self.phase.get() == Phase::Chaos
    }

    /// Waits for this time, or until the faults end.
    pub(crate) async fn endure(&self, lasts: Duration) {
        let end = truth().after(lasts).min(Moment(0).after(self.config.chaos));
        sleep(end.since(truth())).await;
    }

    /// Waits until `done` returns true. Returns false if the faults end before.
    pub(crate) async fn in_chaos(&self, mut done: impl FnMut() -> bool) -> bool {
        while self.is_chaos() && !done() {
            sleep(TICK).await;
        }
        self.is_chaos()
    }

    /// Repeats `attempt` until it succeeds. If that takes too long after the faults have ended,
    /// reports the error as a violation of `law`, and ends the run.
    pub(crate) async fn eventually<T>(
        &self,
        law: &'static str,
        mut attempt: impl AsyncFnMut() -> Result<T, String>,
    ) -> T {
        let end = truth().max(Moment(0).after(self.config.chaos)).after(RECOVERY);
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(what) if truth() > end => {
                    self.broke(law, format!("{what}, long after the last fault"));
                    self.phase.set(Phase::Over);
                    return std::future::pending().await;
                }
                Err(_) => sleep(TICK * 10).await,
            }
        }
    }
}
