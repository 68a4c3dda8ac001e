//! The phases that the engine goes through to make its next state durable.
//!
//! ```text
//!  Confirming ──► Idle ──► Writing ──► Committing ──► Idle      a checkpoint
//!      └───────────┴──────────┴────────────┴──► Installing ──► Idle      a peer's snapshot
//! ```
//!
//! Laws:
//!  1. One superblock is written at a time. So the installation of a snapshot waits for the end of
//!     `Confirming` or `Committing`, but aborts `Writing` at once.
//!  2. A superblock that the full disk refuses stays in its phase until it is written ([`Attempt`]), or
//!     the state is discarded.
//!
//! Worked example: a snapshot at `90@5` is to be installed while the checkpoint at `10@4` is
//! `Committing`. The engine reports `Checkpointed`, is `Installing`, and reports `Installed`.

use std::io;

use holdfast_core::id::Position;
use holdfast_core::store::Fault;

use super::Engine;
use super::install::INSTALLING;
use crate::checkpoint::{Writing, Written};
use crate::disk::operation_queue::Purpose;
use crate::disk::{DiskOp, Done, Job, NoRoom};
use crate::state_files::load::OPENING;
use crate::state_files::superblock::Superblock;
use crate::transfer::Staged;

#[derive(Default)]
pub(super) enum Phase {
    /// The superblock of the opened state may not be durable yet ([`super::confirm`]).
    Confirming { attempt: Attempt, next: Option<Install> },
    #[default]
    Idle,
    /// The files of a checkpoint are being written.
    Writing(Writing),
    /// The superblock of a checkpoint is being written.
    Committing {
        attempt: Attempt,
        new: NewSuperblock,
        written: Box<Written>,
        next: Option<Install>,
    },
    /// The superblock of a peer's snapshot is being written.
    Installing { attempt: Attempt, new: NewSuperblock, install: Install },
    /// `Confirming` or `Installing` has failed, and no further superblock is written. The
    /// snapshot's files stay, because it may have become the durable state.
    Failed { next: Option<Install> },
}

pub(super) enum Attempt {
    First,
    /// The full disk has refused this operation.
    Refused(DiskOp),
    Repeated,
}

pub(super) struct NewSuperblock {
    pub(super) superblock: Superblock,
    /// Whether the write replaces the whole superblock file, because that file is damaged.
    pub(super) replaces_file: bool,
}

pub(super) struct Install {
    pub(super) staged: Box<Staged>,
    /// The value that [`Engine::log_restart`] has after the installation.
    pub(super) log_restart: Position,
}

impl Phase {
    /// Whether a snapshot is being installed, or waits to be installed.
    pub(super) fn has_install(&self) -> bool {
        match self {
            Phase::Idle | Phase::Writing(_) => false,
            Phase::Confirming { next, .. }
            | Phase::Committing { next, .. }
            | Phase::Failed { next } => next.is_some(),
            Phase::Installing { .. } => true,
        }
    }

    fn attempt_mut(&mut self) -> Option<&mut Attempt> {
        match self {
            Phase::Confirming { attempt, .. }
            | Phase::Committing { attempt, .. }
            | Phase::Installing { attempt, .. } => Some(attempt),
            Phase::Idle | Phase::Writing(_) | Phase::Failed { .. } => None,
        }
    }
}

impl Engine {
    /// Whether a superblock still waits to be written because the disk was full.
    pub fn waits_for_room(&self) -> bool {
        match &self.phase {
            Phase::Confirming { attempt, .. }
            | Phase::Committing { attempt, .. }
            | Phase::Installing { attempt, .. } => !matches!(attempt, Attempt::First),
            Phase::Idle | Phase::Writing(_) | Phase::Failed { .. } => false,
        }
    }

    /// Queues the operation that makes a superblock the durable one.
    pub(super) fn write_superblock(&mut self, superblock: Superblock) -> NewSuperblock {
        let pair = self.durable.pair.other();
        let replaces_file = self.repairs.is_damaged(&Superblock::file());
        let op = if replaces_file {
            let (disk, copy) = (self.disk.clone(), superblock.clone());
            DiskOp::Compute(Job::new(move || DiskOp::Finished(copy.replace_file(&*disk, pair))))
        } else {
            superblock.write(Superblock::file(), pair)
        };
        self.operations.push(Purpose::Superblock, op);
        NewSuperblock { superblock, replaces_file }
    }

    /// Retries a superblock write that the full disk has refused.
    pub(super) fn try_again(&mut self) {
        if let Some(attempt @ Attempt::Refused(_)) = self.phase.attempt_mut()
            && let Attempt::Refused(op) = std::mem::replace(attempt, Attempt::Repeated)
        {
            self.operations.push(Purpose::Superblock, op);
        }
    }

    /// Abandons a superblock write that the full disk has refused, unless a snapshot needs it. The
    /// files that the superblock names stay, because it may have reached the disk.
    pub(super) fn abandon_refused_superblock(&mut self) {
        match self.phase {
            Phase::Committing { attempt: Attempt::Refused(_), next: None, .. } => {
                self.end_phase(Err(io::ErrorKind::StorageFull.into()));
            }
            Phase::Confirming { attempt: Attempt::Refused(_), next: None } => {
                self.phase = Phase::Idle;
            }
            _ => {}
        }
    }

    pub(super) fn superblock_written(&mut self, result: io::Result<Done>) {
        let attempt = self.phase.attempt_mut().expect("a phase lasts until its superblock ends");
        match result.map_err(NoRoom::take) {
            Ok(_) => self.end_phase(Ok(())),
            Err(Err(error)) => self.end_phase(Err(error)),
            Err(Ok(refused)) => *attempt = Attempt::Refused(refused.into_order()),
        }
    }

    fn end_phase(&mut self, result: io::Result<()>) {
        match (std::mem::take(&mut self.phase), result) {
            (Phase::Confirming { next, .. }, Ok(())) => {
                self.retire(Vec::new());
                self.start_install(next);
            }
            (Phase::Confirming { next, .. }, Err(error)) => self.fail(OPENING, error, next),
            (Phase::Committing { new, written, next, .. }, result) => {
                match result {
                    Ok(()) => self.committed(new, *written),
                    Err(error) => self.commit_failed(error, *written),
                }
                self.start_install(next);
            }
            (Phase::Installing { new, install, .. }, Ok(())) => {
                self.installed(new, *install.staged)
            }
            (Phase::Installing { install, .. }, Err(error)) => {
                self.fail(INSTALLING, error, Some(install))
            }
            (Phase::Idle | Phase::Writing(_) | Phase::Failed { .. }, _) => {
                unreachable!("these phases write no superblock")
            }
        }
    }

    /// Stops the engine, because it is unknown which state is durable.
    fn fail(&mut self, what: &'static str, error: io::Error, next: Option<Install>) {
        self.phase = Phase::Failed { next };
        self.poison(Fault::disk(what, Superblock::file().to_string(), error));
    }
}
