//! Lends the simulated object store to the madsim world. Its clocks are exact, nothing expires, and
//! requests fail only during an outage.
//!
//! Worked example: three members write through [`Bucket::connect`], and lose their disks.
//! [`Bucket::restore`] returns the newest state that they have archived.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use holdfast_archive::archiver::{Done, Order};
use holdfast_archive::catalog::{Catalog, Listing};
use holdfast_archive::inventory::{Retention, Target};
use holdfast_archive::time::Time;
use holdfast_core::id::Revision;
use holdfast_core::limits::Limits;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::support::rng::Rng;
use holdfast_member::archive::{ArchiveConfig, ArchiveStore};
use holdfast_member::restore::replay::Until;
use holdfast_storage::snapshot::Snapshot;

pub use super::object_store::made as snapshot_file;
use super::object_store::{ObjectStore, StoreClient};
use super::restore::replay;
use super::wall_clocks::WallClocks;
use super::{PACE, catalog};
use crate::hardware::clock::Moment;
use crate::model::Model;

/// The archive of one cluster id.
#[derive(Clone)]
pub struct Bucket(Rc<RefCell<ObjectStore>>);

/// A member's connection. It sets the store's clock, which no event loop does in this world.
struct Connection {
    client: StoreClient,
    now: fn() -> Moment,
}

impl Bucket {
    /// `epoch` is the wall-clock time at the start of the run.
    pub fn new(rng: Rng, epoch: Time) -> Bucket {
        let mut store = ObjectStore::new(rng, WallClocks::exact(epoch));
        store.is_calm = true;
        Bucket(Rc::new(RefCell::new(store)))
    }

    /// Begins or ends an outage.
    pub fn set_away(&self, is_away: bool) {
        self.0.borrow_mut().is_away = Some(is_away);
    }

    pub fn connect(&self, now: fn() -> Moment) -> ArchiveConfig {
        let store = self.0.clone();
        let client = StoreClient { member: 0, store, orders: Vec::new(), shown: Vec::new() };
        let depot = Box::new(Connection { client, now });
        ArchiveConfig { depot, retention: Retention::default(), pace: PACE }
    }

    /// What a starting member sees.
    ///
    /// # Errors
    /// The store is away.
    pub fn survey(&self) -> Result<Catalog, String> {
        let store = self.0.borrow();
        let (objects, owners) = (store.list(None), store.owners.clone());
        let all = Listing { objects, owners, ..Listing::default() };
        match store.is_away {
            Some(true) => Err("the store does not answer".to_owned()),
            _ => Ok(Catalog::new(all.surveyed(None))),
        }
    }

    /// The bytes of each object.
    pub fn contents(&self) -> Vec<Bytes> {
        self.0.borrow().objects.values().map(|(_, content)| content.clone()).collect()
    }

    /// Restores the state at a revision, or the newest state.
    ///
    /// # Errors
    /// The archive does not have it.
    pub fn restore(&self, at: Option<Revision>, limits: &Limits) -> Result<MemoryStore, String> {
        let objects = &self.0.borrow().objects;
        let plan = catalog(objects).plan(at.map_or(Target::Newest, Target::Revision), None)?;
        replay(objects, &plan, at.map_or(Until::End, Until::Revision), &Model::default(), limits)
    }
}

impl Connection {
    fn set_clock(&self) {
        self.client.store.borrow_mut().now = (self.now)();
    }
}

impl ArchiveStore for Connection {
    fn time(&self) -> Time {
        self.set_clock();
        self.client.time()
    }

    fn start(&mut self, order: Order, state: &dyn Fn() -> Snapshot) {
        self.set_clock();
        self.client.start(order, state);
    }

    fn take_done(&mut self, done: &mut Vec<Done>) {
        self.set_clock();
        self.client.take_done(done);
    }
}
