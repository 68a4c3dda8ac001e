//! What all tasks of a run share: the members, the processes of the test, and the record.
//!
//! A run has one thread, so its [`World`] is a variable of that thread. No task may keep a borrow of
//! one of its cells across an `await`.

mod calls;
pub(crate) mod clients;
mod describe;
pub(crate) mod faults;
pub(crate) mod members;
mod network;
pub(crate) mod record;

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::support::rng::Rng;
use holdfast_faults::relay::Relay;
use tokio::time::Instant;

use members::{HostState, MEMBERS};
use network::Network;
use record::Record;

const TIME_LIMIT: Duration = Duration::from_secs(2 * 3600);

thread_local!(static WORLD: RefCell<Option<Rc<World>>> = const { RefCell::new(None) });

pub(crate) fn world() -> Rc<World> {
    let world = WORLD.with_borrow(Option::clone);
    world.expect("a simulated cluster works only on the thread of its test: use tokio::spawn")
}

pub(crate) struct World {
    pub seed: u64,
    pub began: Instant,
    pub time_limit: Cell<Duration>,
    hosts: [RefCell<HostState>; MEMBERS],
    network: Network,
    /// One for each process of the test.
    relays: RefCell<Vec<Rc<Relay>>>,
    player: faults::Player,
    record: RefCell<Record>,
}

impl World {
    /// Creates the world of this thread. It needs the runtime's clock.
    pub fn enter(seed: u64) -> Rc<World> {
        let (rng, began) = (Rng::new(seed), Instant::now());
        let world = Rc::new(World {
            seed,
            began,
            time_limit: Cell::new(TIME_LIMIT),
            hosts: std::array::from_fn(|host| RefCell::new(HostState::new(rng.fork(host as u64)))),
            network: Network::new(rng.fork(MEMBERS as u64)),
            relays: RefCell::default(),
            player: faults::Player::default(),
            record: RefCell::new(Record::new(began)),
        });
        WORLD.set(Some(world.clone()));
        world
    }

    pub fn record(&self) -> RefMut<'_, Record> {
        self.record.borrow_mut()
    }

    pub fn add_process(&self) -> usize {
        let mut relays = self.relays.borrow_mut();
        tokio::task::spawn_local(faults::record_lost_answers(relays.len()));
        relays.push(Rc::default());
        relays.len() - 1
    }

    pub fn relay(&self, process: usize) -> Rc<Relay> {
        self.relays.borrow().get(process).expect("a process belongs to one run").clone()
    }
}
