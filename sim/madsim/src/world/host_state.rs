//! The state of a simulated machine, and of the member's process on it.
//!
//! A host keeps its address for the whole run. Several members may run on it one after the other,
//! each with an id of its own. The checkers name members by numbers, in the order of their ids.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::status::Status;
use holdfast_core::id::{Incarnation, MemberId};
use holdfast_core::limits::Limits;
use holdfast_core::store::Fault;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_host::start::control::Control;
use holdfast_member::driver::Driver;
use holdfast_member::driver::recovery::BootConfig;
use holdfast_settings::config::Config;
use holdfast_sim::config::{RngPurpose, SeedConfig};
use holdfast_sim::hardware::clock::{Clock, Moment};
use holdfast_sim::hardware::disk::SimDisk;
use holdfast_storage::disk::FileName;
use madsim::task::NodeId;
use tokio::sync::oneshot;

pub(crate) struct Host {
    pub number: usize,
    pub node: OnceCell<NodeId>,
    pub clock: Rc<RefCell<Clock>>,
    /// The number of faults that keep the host's process from starting.
    pub holds: Cell<u32>,
    pub state: RefCell<HostState>,
}

/// The mutable state of a host.
pub(crate) struct HostState {
    pub rng: Rng,
    pub disk: Arc<SimDisk>,
    /// The fault for which a member has marked the data directory as unusable.
    pub unusable: Option<Fault>,
    /// The configuration of the member's process. `None` while the host is not in use.
    pub config: Option<Config>,
    /// The number and the boot settings of the member that last ran on the present disk.
    pub member: Option<(usize, BootConfig)>,
    pub process: Option<Process>,
    /// The number of processes started on this host.
    pub processes: u64,
    /// The process does not start before this time.
    pub down_until: Moment,
    /// Counts the boots of the machine.
    pub boot_id: u128,
    /// The number of starts during which the power fails again.
    pub power_failures_left: u8,
    /// If set, the next write crashes the process: (whether the power fails, downtime).
    pub crash_at_write: Option<(bool, Duration)>,
    /// The segment of the log that was written last.
    pub written: Option<FileName>,
    /// Whether a fault has filled the disk.
    pub is_full: bool,
    /// Whether a fault makes the disk fail.
    pub is_failing: bool,
    /// Whether a fault has damaged the member's files, and they are not repaired yet.
    pub is_damaged: bool,
    /// Whether the member has removed its state to make room, and has no snapshot yet.
    pub has_discarded_state: bool,
    /// Whether the disk is lost, and no member with a new id has started here since.
    pub is_wiped: bool,
}

#[derive(Default)]
pub(crate) struct Process {
    pub control: Arc<Control>,
    /// Whether a fault has told the process to stop.
    pub is_stopping: bool,
    /// The member's status after its last turn.
    pub status: Option<Status>,
    /// The disk's count of failures before the process started.
    pub failures_before: u64,
    /// Functions that are called after the driver's next turn.
    pub visitors: Vec<Visitor>,
}

type Visitor = Box<dyn FnOnce(&Driver)>;

impl Host {
    pub(crate) fn new(number: usize, config: &SeedConfig) -> Host {
        let mut rng = RngPurpose::Members.rng(config.seed).fork(number as u64);
        let clock = Clock::new(Moment(0), Instant(1 + rng.below(1 << 50)), config.rates[number]);
        let state = HostState {
            disk: Arc::new(empty_disk(&mut rng, config)),
            down_until: Moment(rng.below(300_000_000)),
            rng,
            unusable: None,
            config: None,
            member: None,
            process: None,
            processes: 0,
            boot_id: 1,
            power_failures_left: 0,
            crash_at_write: None,
            written: None,
            is_full: false,
            is_failing: false,
            is_damaged: false,
            has_discarded_state: false,
            is_wiped: false,
        };
        let (clock, state) = (Rc::new(RefCell::new(clock)), RefCell::new(state));
        Host { number, node: OnceCell::new(), clock, holds: Cell::new(0), state }
    }

    pub(crate) fn node(&self) -> NodeId {
        *self.node.get().expect("the run has made the nodes")
    }

    pub(crate) fn disk(&self) -> Arc<SimDisk> {
        self.state.borrow().disk.clone()
    }

    /// Replaces the disk, and returns the old one. The new disk gets its latency and capacity.
    pub(crate) fn swap_disk(&self, disk: Arc<SimDisk>) -> Arc<SimDisk> {
        disk.replace(&self.disk());
        std::mem::replace(&mut self.state.borrow_mut().disk, disk)
    }

    pub(crate) fn empty(&self, config: &SeedConfig) {
        let disk = empty_disk(&mut self.state.borrow_mut().rng, config);
        self.swap_disk(Arc::new(disk));
        let state = &mut *self.state.borrow_mut();
        (state.unusable, state.member, state.written) = (None, None, None);
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.state.borrow().config.is_some()
    }

    /// The number of the member that has last run on the present disk.
    pub(crate) fn member(&self) -> Option<usize> {
        self.state.borrow().member.as_ref().map(|(number, _)| *number)
    }

    pub(crate) fn id(&self) -> Option<MemberId> {
        self.state.borrow().member.as_ref().map(|(_, boot)| boot.member)
    }

    /// The number of the running process.
    pub(crate) fn process(&self) -> Option<u64> {
        let state = self.state.borrow();
        state.process.as_ref().map(|_| state.processes)
    }

    pub(crate) fn status(&self) -> Option<Status> {
        self.state.borrow().process.as_ref()?.status
    }

    /// Whether the member is ready for clients, and has not begun to stop.
    pub(crate) fn is_serving(&self) -> bool {
        self.state.borrow().process.as_ref().is_some_and(|process| process.control.is_serving())
    }

    /// Calls `look` after the driver's next turn. `None` if no process runs, or it ends first.
    pub(crate) async fn visit<T: 'static>(
        &self,
        look: impl FnOnce(&Driver) -> T + 'static,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        let visitor = Box::new(|driver: &Driver| drop(answer.send(look(driver))));
        self.state.borrow_mut().process.as_mut()?.visitors.push(visitor);
        answered.await.ok()
    }

    /// Calls the functions that wait for a turn of the driver.
    pub(crate) fn admit_visitors(&self, driver: &Driver) {
        let mut state = self.state.borrow_mut();
        let visitors = state.process.as_mut().map(|process| std::mem::take(&mut process.visitors));
        drop(state);
        visitors.into_iter().flatten().for_each(|visit| visit(driver));
    }
}

impl HostState {
    /// Replaces the sizes, limits and random numbers of a start by those of the seed.
    pub(crate) fn boot(&mut self, given: BootConfig, seed: &SeedConfig) -> BootConfig {
        BootConfig {
            incarnation: Incarnation(self.rng.next() | 1),
            boot_id: self.boot_id,
            limits: Limits { auto_replace: given.limits.auto_replace, ..seed.limits.clone() },
            seed: self.rng.next(),
            wal: seed.wal_options(),
            engine: seed.engine_options(self.rng.next()),
            ..given
        }
    }
}

fn empty_disk(rng: &mut Rng, config: &SeedConfig) -> SimDisk {
    let disk = SimDisk::new(Rng::new(rng.next()), config.latency.clone(), config.storage.capacity);
    disk.overwriting(config.storage.overwrites)
}
