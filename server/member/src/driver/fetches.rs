//! Reads old log entries on a thread of the disk, so that the driver never waits.
//!
//! Law: if the log drops the entries during a read, that does not count as damage. The read returns
//! no entries, and Raft then sends a snapshot.
//!
//! Worked example: the core asks for the entries 5 to 9. A disk operation reads them, and its
//! completion becomes `Input::Fetched`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::mpsc::{Receiver, sync_channel};

use holdfast_core::entry::Entry;
use holdfast_core::id::Index;
use holdfast_core::node::input::Input;
use holdfast_core::store::Fault;
use holdfast_core::time::Instant;
use holdfast_storage::disk::{DiskOp, Job, Owner, Token};
use holdfast_storage::wal::LogRead;

use super::Driver;

/// The reads under way. The core has at most one for each position of a follower.
#[derive(Default)]
pub(super) struct Fetches {
    tokens: u64,
    under_way: BTreeMap<Token, Fetch>,
}

pub(super) enum Asker {
    /// The core, with the number of its `Effect::Fetch`.
    Core {
        number: u64,
    },
    Scrubber,
    Archive,
}

struct Fetch {
    asker: Asker,
    indexes: Range<Index>,
    result: Receiver<Result<Vec<Entry>, Fault>>,
}

impl Driver {
    pub(super) fn fetch(&mut self, asker: Asker, indexes: Range<Index>, read: LogRead) {
        self.fetches.tokens += 1;
        let token = Token { owner: Owner::Fetch, number: self.fetches.tokens };
        let (sender, result) = sync_channel(1);
        self.fetches.under_way.insert(token, Fetch { asker, indexes, result });
        let disk = self.disk.clone();
        let job = Job::new(move || {
            // Nobody takes the result if the driver has stopped.
            drop(sender.send(read.entries(&*disk)));
            DiskOp::Finished(Ok(()))
        });
        self.ops.push((token, DiskOp::Compute(job)));
    }

    /// Passes the result of a read to its asker, and reports the damage that it has found.
    pub(super) fn fetched(&mut self, now: Instant, token: Token) {
        let Some(fetch) = self.fetches.under_way.remove(&token) else { return };
        let upto = Index(fetch.indexes.end.0.saturating_sub(1));
        let read = match fetch.result.try_recv() {
            Ok(Ok(entries)) => Ok(entries),
            Ok(Err(fault)) if self.wal.has(fetch.indexes.start) => {
                self.log_damaged(upto, fault.clone());
                Err(fault)
            }
            Ok(Err(_)) | Err(_) => Ok(Vec::new()),
        };
        match (fetch.asker, read) {
            (Asker::Scrubber, read) => self.log_scrubbed(&read.unwrap_or_default()),
            (Asker::Archive, read) => self.archiving.read = Some(read),
            (Asker::Core { number }, Ok(entries)) => {
                self.step(now, Input::Fetched { number, entries });
            }
            (Asker::Core { number }, Err(fault)) => {
                // The damaged entries are already applied, so the follower can get a snapshot instead.
                let warning = format!("a follower gets a snapshot instead of entries: {fault}");
                self.output.warnings.push(warning);
                self.step(now, Input::Unreadable { number, upto });
            }
        }
    }
}
