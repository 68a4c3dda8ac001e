//! Looks after a running log. Saves its *virtual tail* (the last entry that the member may have
//! acknowledged and lost), and detects lost files of the log and of the state. Each check of the
//! files also updates `data/peers`. A more frequent check detects *misplaced* folders, whose paths
//! lead elsewhere ([`Disk::misplacement`]).
//!
//! Recovery saves a virtual tail that it finds itself. A leader may name a later one
//! (`core/src/raft/older_copy.rs`), which this file saves.
//!
//! Laws:
//!  1. One operation runs at a time, so a removal of the tail's file never overtakes its write.
//!  2. While a folder is misplaced, only reads and the log's writes to its existing files begin. All
//!     other operations wait. So no checkpoint or repair changes the files, or fails in a deleted folder.
//!
//! Worked example: a leader tells n3 that it has acknowledged 9@4. n3 writes `data/lost-tail`, and
//! loses its power. After the start it still refuses a candidate whose log ends at 8@4.

use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use holdfast_core::id::Position;
use holdfast_core::node::fact::Fact;
use holdfast_core::node::input::Input;
use holdfast_core::time::Instant;
use holdfast_storage::disk::{Disk, DiskOp, FileName, Job, Owner, Token};
use holdfast_storage::engine::KnownPeers;
use holdfast_storage::wal::{FileCheck, Salvage};

use super::{Driver, RETRY};

/// The token of this module's disk operations.
pub(super) const TOKEN: Token = Token { owner: Owner::Check, number: u64::MAX };

/// The time between two checks of the files.
const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// The time between two checks of the folders. Writes are still acknowledged for this long after a folder
/// is moved or replaced. It is less than [`RETRY`], so an idle driver checks whenever it wakes.
const FOLDER_PAUSE: Duration = Duration::from_millis(400);

#[derive(Default)]
pub(super) struct LogCare {
    /// The virtual tail (last lost entry) that a restart would find on the disk.
    /// `Position::default()` means that the files record a tail that the log has already reached.
    saved: Option<Position>,
    /// The wanted content of `data/peers`.
    peers: KnownPeers,
    /// The content of `data/peers` at the last check.
    saved_peers: Option<KnownPeers>,
    running: Option<Operation>,
    /// The earliest time for the next operation, after a failure.
    next_attempt: Instant,
    next_check: Instant,
    next_look: Instant,
    /// Why a path no longer led to the member's folder at the last check. `None` if all did.
    misplacement: Option<String>,
    /// The disk operations that wait while a folder is misplaced (law 2). Their owners limit their number.
    held: Vec<(Token, DiskOp)>,
    /// Checks of the files are numbered from 1. These fields hold the last check that has begun,
    /// the last that has ended, and the last that did not find the log intact.
    begun: u64,
    ended: u64,
    in_doubt: u64,
}

enum Operation {
    Saving(Option<Position>),
    /// Receives the result of the check of the folders, and that of the files if it was due.
    Checking(Receiver<(Option<String>, Option<Checked>)>),
}

struct Checked {
    log: FileCheck,
    missing_of_state: Vec<FileName>,
    saved_peers: Option<KnownPeers>,
    has_repaired_peers: bool,
}

impl LogCare {
    pub(super) fn new(saved: Option<Position>, peers: KnownPeers, now: Instant) -> LogCare {
        LogCare {
            saved,
            peers,
            next_attempt: now,
            next_check: now + CHECK_PERIOD,
            next_look: now,
            ..LogCare::default()
        }
    }

    /// Removes from `ops` the operations that must wait while a folder is misplaced (law 2).
    pub(super) fn hold_back(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        let must_wait = |(token, op): &mut (Token, DiskOp)| match token.owner {
            Owner::Wal => !matches!(op, DiskOp::Write { .. }),
            Owner::Engine | Owner::Check => *token != TOKEN,
            Owner::Fetch | Owner::Cache => false,
        };
        if self.misplacement.is_some() {
            self.held.extend(ops.extract_if(.., must_wait));
        }
    }

    pub(super) fn is_misplaced(&self) -> bool {
        self.misplacement.is_some()
    }

    /// Whether file check number `check`, or a later one, found a loss or skipped `wal/end`. `None`
    /// until check `check` has ended.
    pub(super) fn leaves_doubt(&self, check: u64) -> Option<bool> {
        (self.ended >= check).then_some(self.in_doubt >= check)
    }

    pub(super) fn are_peers_saved(&self) -> bool {
        self.saved_peers.as_ref() == Some(&self.peers)
    }

    pub(super) fn set_peers(&mut self, peers: KnownPeers, now: Instant) {
        if self.peers != peers {
            (self.peers, self.next_check) = (peers, now);
        }
    }
}

/// Those of `files` that are missing on the disk. All must be in one folder.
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
        let may_write = care.misplacement.is_none() && now >= care.next_attempt;
        let (must_save, must_check) =
            (may_write && is_outdated, may_write && now >= care.next_check);
        let must_look = now >= care.next_look;
        if care.running.is_some() || !(must_save || must_check || must_look) {
            return;
        }
        let disk = self.disk.clone();
        let (operation, job) = if must_save && !must_look {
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
            let wanted = must_check.then(|| {
                (care.next_check, care.begun) = (now + CHECK_PERIOD, care.begun + 1);
                if !self.wal.is_witness_at_rest() {
                    care.in_doubt = care.begun;
                }
                (self.wal.file_check(), self.engine.needed_files(), care.peers.clone())
            });
            let (sender, receiver) = channel();
            let job = Job::new(move || {
                let wanted = wanted.filter(|_| disk.misplacement().is_none());
                let checked = wanted.map(|(mut log, needed, peers)| {
                    log.perform(&*disk);
                    let missing_of_state = missing(&*disk, needed);
                    // After an error, the next check tries again.
                    let kept = peers.keep(&*disk).ok();
                    let (saved_peers, has_repaired_peers) =
                        (kept.map(|_| peers), kept == Some(true));
                    Checked { log, missing_of_state, saved_peers, has_repaired_peers }
                });
                drop(sender.send((disk.misplacement(), checked)));
                DiskOp::Finished(Ok(()))
            });
            (Operation::Checking(receiver), job)
        };
        care.running = Some(operation);
        self.ops.push((TOKEN, DiskOp::Compute(job)));
    }

    /// Checks the files as soon as possible. Returns the number of that check.
    pub(super) fn check_files(&mut self, now: Instant) -> u64 {
        let number = self.log_care.begun + 1;
        self.log_care.next_check = now;
        self.care_for_log(now);
        number
    }

    /// Handles the end of the running operation.
    pub(super) fn cared_for_log(&mut self, now: Instant, has_succeeded: bool) {
        match self.log_care.running.take() {
            Some(Operation::Saving(tail)) if has_succeeded => self.log_care.saved = tail,
            Some(Operation::Checking(receiver)) => {
                self.log_care.next_look = now + FOLDER_PAUSE;
                let Ok((misplacement, checked)) = receiver.try_recv() else { return };
                if let Some(checked) = checked.filter(|_| misplacement.is_none()) {
                    self.files_checked(checked);
                }
                if self.log_care.misplacement != misplacement {
                    self.log_care.misplacement.clone_from(&misplacement);
                    // Releases the held operations. They are held again if a folder is still misplaced.
                    self.ops.splice(..0, self.log_care.held.drain(..));
                    self.step(now, Input::Folder { misplacement });
                }
            }
            _ => self.log_care.next_attempt = now + RETRY,
        }
    }

    fn files_checked(&mut self, checked: Checked) {
        self.log_care.saved_peers = checked.saved_peers;
        self.engine.files_missing(&checked.missing_of_state);
        self.log_care.ended = self.log_care.begun;
        // A check skips the witness (the file `wal/end`) while that is being written.
        if !self.wal.is_witness_at_rest() {
            self.log_care.in_doubt = self.log_care.begun;
        }
        for (fault, had_entries) in self.wal.files_checked(checked.log, &mut self.ops) {
            self.log_care.in_doubt = self.log_care.begun;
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

    /// Reports damage together with its repair.
    fn written_anew(&mut self, place: String, cause: String, how: &str) {
        let found = Fact::Damaged { place: place.clone(), cause };
        self.output.facts.extend([found, Fact::Repaired { place, how: how.into() }]);
    }
}
