//! What all tasks of a run share: the members, the processes of the test, and the record.
//!
//! A run has one thread, so its [`World`] is a thread-local variable. No task may keep a borrow of
//! one of its cells across an `await`.

mod calls;
pub(crate) mod clients;
mod describe;
pub(crate) mod faults;
pub(crate) mod members;
mod network;
pub(crate) mod player;
pub(crate) mod processes;
pub(crate) mod record;

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::support::rng::Rng;
use tokio::time::Instant;

use members::{HostState, MEMBERS};
use network::Network;
use processes::ProcessState;
use record::Record;

const TIME_LIMIT: Duration = Duration::from_secs(2 * 3600);

const LASTS_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

thread_local!(static WORLD: RefCell<Option<Rc<World>>> = const { RefCell::new(None) });

pub(crate) fn world() -> Rc<World> {
    let world = WORLD.with_borrow(Option::clone);
    world.expect("a simulated cluster works only on the thread of its test: use tokio::spawn")
}

/// The instant after `lasts`. Avoids an overflow, because a fault may last for `Duration::MAX`.
fn after(lasts: Duration) -> Instant {
    Instant::now() + lasts.min(LASTS_MAX)
}

pub(crate) struct World {
    pub seed: u64,
    pub began: Instant,
    pub time_limit: Cell<Duration>,
    hosts: [RefCell<HostState>; MEMBERS],
    network: Network,
    processes: RefCell<Vec<Rc<ProcessState>>>,
    player: player::Player,
    record: RefCell<Record>,
}

impl World {
    /// Creates the world of this thread. It needs the runtime's clock.
    pub(crate) fn enter(seed: u64) -> Rc<World> {
        let (rng, began) = (Rng::new(seed), Instant::now());
        let world = Rc::new(World {
            seed,
            began,
            time_limit: Cell::new(TIME_LIMIT),
            hosts: std::array::from_fn(|host| RefCell::new(HostState::new(rng.fork(host as u64)))),
            network: Network::new(rng.fork(MEMBERS as u64)),
            processes: RefCell::default(),
            player: player::Player::default(),
            record: RefCell::new(Record::new(began)),
        });
        WORLD.set(Some(world.clone()));
        world
    }

    pub(crate) fn record(&self) -> RefMut<'_, Record> {
        self.record.borrow_mut()
    }

    /// Whether the test has exceeded its time limit. The seed's faults can keep a correct program
    /// waiting, so their time does not count.
    pub(crate) fn is_overdue(&self) -> bool {
        self.began.elapsed().saturating_sub(self.player.total.get()) >= self.time_limit.get()
    }

    pub(crate) fn add_process(&self) -> usize {
        let mut processes = self.processes.borrow_mut();
        tokio::task::spawn_local(faults::record_traps(processes.len()));
        processes.push(Rc::new(ProcessState::new()));
        processes.len() - 1
    }

    pub(crate) fn process(&self, index: usize) -> Rc<ProcessState> {
        self.processes.borrow().get(index).expect("a process belongs to one run").clone()
    }

    /// The first process that still has a half-open connection.
    pub(crate) fn half_open(&self) -> Option<usize> {
        self.processes.borrow().iter().position(|process| process.relay.has_half_open())
    }
}
