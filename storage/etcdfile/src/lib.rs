//! Reads and writes the database of etcd 3.4 to 3.7, and reads its log.
//!
//! A [`Database`] reads the file `member/snap/db` of a stopped etcd, or a snapshot. It returns the
//! [`State`], which is everything except the keys, and a stream of all records of keys. A [`Plan`]
//! and a [`Writer`] make such a file from both. [`Summed`] adds the checksum that snapshots have at
//! their end, and [`check_sum`] compares it.
//!
//! A [`Log`] reads the entries that a database does not have yet. A [`V2Store`] has the members
//! of etcd 3.4 and 3.5, and counts the keys of their v2 API.
//!
//! The crate does not decide what a record means for its key, nor what a request in the log does.
//!
//! Laws: records are streamed, so memory does not grow with them. Records are written byte for byte
//! as they were given, because etcd's hash covers their bytes. Unknown buckets and rows are
//! ignored, as etcd ignores them.
//!
//! Worked example:
//!
//! ```text
//! let database = Database::open(File::open("snapshot.db")?)?;
//! let state = database.state()?;
//! let mut records = database.records(0)?;
//! while let Some(record) = records.next_record()? {
//!     println!("{}: {:?}", record.key, record.key_value()?);
//! }
//! ```

mod change;
mod database;
mod error;
mod hashes;
mod messages;
mod record;
mod snapshot;
mod state;
mod stored_user;
#[cfg(test)]
mod tests;
mod v2;
pub mod wal;
mod writer;

pub use change::MemberChange;
pub use database::{Database, Records};
pub use error::Error;
pub use holdfast_bolt::{ReadAt, WriteError};
pub use messages::{
    Alarm, AlarmKind, KeyValue, Lease, Permission, PermissionKind, Role, User, UserOptions,
};
pub use record::{Record, RecordKey};
pub use snapshot::{Sum, Summed, check_sum, database_bytes};
pub use state::{ConfState, Downgrade, Member, State};
pub use v2::V2Store;
pub use wal::Log;
pub use writer::{Layout, Plan, Writer};
