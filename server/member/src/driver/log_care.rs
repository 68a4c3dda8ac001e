//! Looks after a running log: keeps its virtual tail on the disk, and notices lost files of the
//! log and of the state. Each look at the files also brings `data/peers` up to date.
//!
//! Recovery saves a virtual tail that it finds itself. A leader may name a later one
//! (`core/src/raft/older_copy.rs`), which this file saves.
//!
//! Law: one operation runs at a time, so a removal of the tail's file never overtakes its write.
//!
//! Worked example: a leader tells n3 that it has acknowledged 9@4. n3 writes `data/lost-tail`, and
//! loses its power. After the start it still refuses a candidate whose log ends at 8@4.

use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use holdfast_core::id::Position;
use holdfast_core::node::fact::Fact;
use holdfast_core::time::Instant;
use holdfast_storage::disk::{Disk, DiskOp, FileName, Job, Owner, Token};
use holdfast_storage::engine::KnownPeers;
use holdfast_storage::wal::{FileCheck, Salvage};

use super::{Driver, RETRY};

/// The token of this file's disk operations.
pub(super) const TOKEN: Token = Token { owner: Owner::Check, number: u64::MAX };

/// The time between two looks at the files.
const CHECK_PERIOD: Duration = Duration::from_secs(5);

pub(super) struct LogCare {
    /// The virtual tail that a start would find. A tail at the default position stands for files
    /// whose tail the log has reached.
    saved: Option<Position>,
    /// The wanted content of `data/peers`.
    peers: KnownPeers,
    running: Option<Operation>,
    /// The earliest time for the next operation, after a failure.
    next_attempt: Instant,
    next_check: Instant,
}

enum Operation {
    Saving(Option<Position>),
    Checking(Receiver<Checked>),
}

/// The result of a look at the files.
struct Checked {
    log: FileCheck,
    missing_of_state: Vec<FileName>,
    has_repaired_peers: bool,
}

impl LogCare {
    pub(super) fn new(saved: Option<Position>, peers: KnownPeers, now: Instant) -> LogCare {
        LogCare { saved, peers, running: None, next_attempt: now, next_check: now + CHECK_PERIOD }
    }

    pub(super) fn set_peers(&mut self, peers: KnownPeers, now: Instant) {
        if self.peers != peers {
            (self.peers, self.next_check) = (peers, now);
        }
    }
}

/// Those of the files of one folder that the disk does not list.
fn missing(disk: &dyn Disk, mut files: Vec<FileName>) -> Vec<FileName> {
    let Some(Ok(listed)) = files.first().map(|file| disk.list(file.folder())) else {
        return Vec::new();
    };
    let listed: BTreeSet<_> = listed.into_iter().map(|(file, _)| file).collect();
    files.retain(|file| !listed.contains(file));
    files
}

impl Driver {
    /// Begins the next operation, if one is due. Called in each turn.
    pub(super) fn care_for_log(&mut self, now: Instant) {
        let (care, tail) = (&mut self.log_care, self.node.virtual_tail());
        let is_outdated = tail > care.saved || tail.is_none() && care.saved.is_some();
        let is_due = is_outdated || now >= care.next_check;
        if !is_due || care.running.is_some() || now < care.next_attempt {
            return;
        }
        let disk = self.disk.clone();
        let (operation, job) = if is_outdated {
            let job = Job::new(move || {
                let files = [Salvage::file(), Salvage::named_tail_file()];
                let remove = |file| disk.perform(DiskOp::Remove { file }).map(drop);
                DiskOp::Finished(match tail {
                    Some(tail) => Salvage::save_named_tail(&*disk, tail).map_err(io::Error::other),
                    None => files.into_iter().try_for_each(remove),
                })
            });
            (Operation::Saving(tail), job)
        } else {
            care.next_check = now + CHECK_PERIOD;
            let (mut log, (sender, receiver)) = (self.wal.file_check(), channel());
            let (needed, peers) = (self.engine.needed_files(), care.peers.clone());
            let job = Job::new(move || {
                log.perform(&*disk);
                let missing_of_state = missing(&*disk, needed);
                // After an error, the next look tries again.
                let has_repaired_peers = peers.keep(&*disk).unwrap_or(false);
                drop(sender.send(Checked { log, missing_of_state, has_repaired_peers }));
                DiskOp::Finished(Ok(()))
            });
            (Operation::Checking(receiver), job)
        };
        care.running = Some(operation);
        self.ops.push((TOKEN, DiskOp::Compute(job)));
    }

    /// Handles the end of the running operation.
    pub(super) fn cared_for_log(&mut self, now: Instant, has_succeeded: bool) {
        match self.log_care.running.take() {
            Some(Operation::Saving(tail)) if has_succeeded => self.log_care.saved = tail,
            Some(Operation::Checking(receiver)) => {
                let Ok(checked) = receiver.try_recv() else { return };
                self.engine.files_missing(&checked.missing_of_state);
                for (fault, had_entries) in self.wal.files_checked(checked.log, &mut self.ops) {
                    if had_entries {
                        self.log_lost(fault);
                    } else {
                        self.written_anew(fault.place, fault.cause, "the log writes it anew");
                    }
                }
                if checked.has_repaired_peers {
                    let (place, cause) = (KnownPeers::file().to_string(), "its checksum is wrong");
                    self.written_anew(place, cause.into(), "it was written anew from the state");
                }
            }
            _ => self.log_care.next_attempt = now + RETRY,
        }
    }

    /// Reports damage together with its repair.
    fn written_anew(&mut self, place: String, cause: String, how: &str) {
        let found = Fact::Damaged { place: place.clone(), cause };
        self.output.facts.extend([found, Fact::Repaired { place, how: how.into() }]);
    }
}
