//! Reads old log entries for slow followers on a thread of the disk, so that the driver never waits.
//!
//! Law: a read whose entries the log has given up meanwhile is no damage. It returns no entries,
//! and Raft then sends a snapshot.
//!
//! Worked example: the core asks for the entries 5 to 9. A disk operation reads them, and its
//! completion becomes `Input::Fetched`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};

use holdfast_core::entry::Entry;
use holdfast_core::id::Index;
use holdfast_core::node::input::Input;
use holdfast_core::store::Fault;
use holdfast_storage::disk::{Disk, DiskOp, Job, Owner, Token};
use holdfast_storage::wal::{LogRead, Wal};

/// The reads under way. The core has at most one for each position of a follower.
#[derive(Default)]
pub(super) struct Fetches {
    tokens: u64,
    under_way: BTreeMap<Token, Fetch>,
}

struct Fetch {
    /// The number of the core's effect.
    number: u64,
    indexes: Range<Index>,
    result: Receiver<Result<Vec<Entry>, Fault>>,
}

impl Fetches {
    /// The disk operation that does a read.
    pub(super) fn begin(
        &mut self,
        number: u64,
        indexes: Range<Index>,
        read: LogRead,
        disk: Arc<dyn Disk>,
    ) -> (Token, DiskOp) {
        self.tokens += 1;
        let token = Token { owner: Owner::Fetch, number: self.tokens };
        let (sender, result) = sync_channel(1);
        self.under_way.insert(token, Fetch { number, indexes, result });
        let job = Job::new(move || {
            // Nobody takes the result if the driver has stopped.
            drop(sender.send(read.entries(&*disk)));
            DiskOp::Finished(Ok(()))
        });
        (token, DiskOp::Compute(job))
    }

    /// The core's input for a completed operation, and the damage that the read has found.
    pub(super) fn completed(&mut self, token: Token, wal: &Wal) -> Option<(Input, Option<Fault>)> {
        let Fetch { number, indexes, result } = self.under_way.remove(&token)?;
        Some(match result.try_recv() {
            Ok(Ok(entries)) => (Input::Fetched { number, entries }, None),
            Ok(Err(fault)) if wal.has(indexes.start) => {
                (Input::Unreadable { number, upto: Index(indexes.end.0 - 1) }, Some(fault))
            }
            Ok(Err(_)) | Err(_) => (Input::Fetched { number, entries: Vec::new() }, None),
        })
    }
}
