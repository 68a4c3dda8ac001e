//! The interface to everything that observes a member: logs and metrics in a process, a record in a
//! simulation.

use std::time::Duration;

use holdfast_core::api::response::Event;
use holdfast_core::api::status::Status;
use holdfast_core::id::{Index, Revision};
use holdfast_core::node::fact::Fact;
use holdfast_core::time::Instant;

use crate::driver::{Driver, DriverInput};

/// The times of a driver's turn and some of its results, for measurements.
#[derive(Clone, Copy, Debug)]
pub struct TurnTimes {
    pub began: Instant,
    /// When the turn had done everything except handing out answers.
    pub ended: Instant,
    /// Whether a client's write was among the turn's inputs.
    pub asked: bool,
    /// The last log entry that is durable on this member's disk.
    pub durable: Index,
    pub published: bool,
}

/// Observes a member. It is called on the member's thread and must not block.
pub trait Observer {
    /// Called after each turn of the driver.
    fn turned(&self, status: &Status, facts: &[Fact]);

    /// Called before each turn of the driver. The simulator checks its laws here.
    fn before_turn(&self, _driver: &Driver, _inbox: &[DriverInput]) {}

    /// Called after each turn that has succeeded, before its output is handed out.
    fn after_turn(&self, _driver: &Driver) {}

    /// Called with the changes that were published and the newest revision.
    fn published(&self, _now: Instant, _revision: Revision, _events: &[Event]) {}

    /// Called with the times of each turn.
    fn measured(&self, _status: &Status, _turn: &TurnTimes) {}

    /// Called when a log write has become durable, with its size and duration.
    fn synced(&self, bytes: u64, took: Duration);

    fn warn(&self, message: &str);

    /// Called with a warning of the first edge, which compares the data of the members.
    fn warn_of_edge(&self, message: &str) {
        self.warn(message);
    }

    /// Called when the member serves clients at these addresses.
    fn ready(&self, addresses: &[String]);
}
