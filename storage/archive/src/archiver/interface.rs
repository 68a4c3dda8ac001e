//! The archiver's interface: its settings, its orders, and their results.
//!
//! Worked example: [`Question::Entries`] brings the entries 5 to 7 from the log. [`Order::Write`]
//! carries them to the object store, and [`Done::Written`] reports the object's size.

use std::time::Duration;

use holdfast_core::id::{Index, Position, Revision};
use holdfast_core::time::Instant;

use crate::catalog::Listing;
use crate::log_object::LogObject;
use crate::name::{Moment, Name, Owner, Timeline};
use crate::time::Time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// The pause between two log objects. There is no pause if the waiting entries fill an object.
    pub pause: Duration,
    /// A log object is replaced by longer versions until it has this size.
    pub piece_bytes: u64,
    /// The most versions of one log object, each longer than the one before.
    pub piece_versions: u32,
    /// The most bytes of log files that a member keeps only because the archive lacks their
    /// entries. A small disk lowers this limit.
    pub waiting_bytes: u64,
    /// A snapshot is made when the log since the last snapshot reaches both this size and the size
    /// of that snapshot.
    pub base_bytes: u64,
    /// A snapshot is also made when the last one is this old and the log has grown since.
    pub base_age: Duration,
    /// The longest pause after a failure.
    pub patience: Duration,
    /// The pause between two checks of the archive's end.
    pub look: Duration,
    /// How long the archive may lack an entry before a member that does not lead writes it.
    pub late: Duration,
    /// The pause between two searches for objects that can be deleted.
    pub clean: Duration,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace {
            pause: Duration::from_secs(2),
            piece_bytes: 4 << 20,
            piece_versions: 64,
            waiting_bytes: 16 << 30,
            base_bytes: 64 << 20,
            base_age: Duration::from_secs(24 * 60 * 60),
            patience: Duration::from_secs(30),
            look: Duration::from_secs(30),
            late: Duration::from_secs(60),
            clean: Duration::from_secs(60 * 60),
        }
    }
}

/// The member's state after a turn.
#[derive(Clone, Debug)]
pub struct Seen {
    /// Its monotonic clock.
    pub now: Instant,
    /// Its wall clock.
    pub time: Time,
    /// Whether it has applied an entry of its own term.
    pub is_current: bool,
    /// The last entry of the log on its disk.
    pub durable: Index,
    /// The last entry that is applied in its published state.
    pub applied: Position,
    /// The newest revision in that state.
    pub revision: Revision,
    /// The births (random ids of the data directories) of the cluster's members in that state.
    pub births: Vec<u64>,
}

/// A task for the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// List all objects, or only the log objects of one timeline that end after an entry.
    List(Option<(Timeline, Index)>),
    /// Write an object, then remove the one that it replaces.
    Write {
        name: Name,
        segment: LogObject,
        replaces: Option<Name>,
    },
    Remove(Vec<Name>),
    /// Write an empty object for each of these names.
    Sign(Vec<Owner>),
    /// Write the currently published state as an object of this name.
    Save(Name),
    /// List the objects that [`Listing::surveyed`] selects.
    Survey(Option<(Timeline, Index)>),
    /// Write a completion record or a key record, then remove those that it replaces. The result
    /// is [`Done::Written`].
    Complete {
        name: Name,
        replaces: Vec<Name>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Read durable entries from the log, and pass them to
    /// [`Archiver::read`](super::Archiver::read).
    Entries {
        from: Index,
        /// The end of the range, exclusive.
        below: Index,
        /// The most bytes to read. The first entry is read whatever its size.
        bytes_max: u64,
    },
    /// Ask for a read index. Call [`Archiver::confirmed`](super::Archiver::confirmed) when the
    /// published state has reached it.
    ReadIndex,
}

/// The result of an order. `Err` is a failure that the caller has already reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    Listed(Result<Listing, ()>),
    /// The result of [`Order::Write`]: the size of the object.
    Written(Result<u64, ()>),
    Removed(Result<(), ()>),
    Signed(Result<(), ()>),
    /// The result of [`Order::Save`]: the size of the snapshot.
    Saved(Result<u64, ()>),
    Surveyed(Result<Listing, ()>),
    /// Follows [`Done::Written`] if a replaced object could not be removed.
    Left,
}

/// Why some moments cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// Entries after this moment are missing from both the archive and the member's log.
    After(Moment),
    /// The archive has lost all its snapshots, or another archive has replaced it.
    Emptied,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub objects: u64,
    pub bytes: u64,
    pub failures: u64,
    /// How often the member has found a [`Gap`].
    pub gaps: u64,
    /// Failed requests to remove objects. They also count in `failures`.
    pub failed_deletes: u64,
}
