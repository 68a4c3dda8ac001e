//! Loads the values that a command needs on another thread, so that the thread of consensus does not
//! wait for the disk.
//!
//! Left out: read errors. The command reads each value again after the load, and reports them.
//!
//! Laws:
//!  1. One load is under way at a time.
//!  2. No value of the last load is loaded again. So the command continues even if the value is damaged,
//!     or if the cache has no room for it. The system's page cache has the value then.
//!
//! Worked example: a transaction compares the value at r5.0, which is not cached. The command pauses,
//! and the driver submits the load. The turn after its completion continues the command.

use std::ops::ControlFlow;
use std::sync::{Mutex, MutexGuard};

use holdfast_core::id::RevSub;
use holdfast_core::store::View;

use super::Engine;
use crate::disk::{DiskOp, Job};

const VALUES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Loads(Mutex<Load>);

#[derive(Debug, Default)]
struct Load {
    values: Vec<RevSub>,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// Nobody has called [`Engine::take_load`], so nobody would perform a load.
    #[default]
    Unused,
    Ended,
    Wanted,
    Running,
}

impl Loads {
    /// Requests a load of these values, unless the previous load included the first of them.
    /// Returns whether a load is under way, so that the command must pause.
    pub(super) fn want(&self, values: &[RevSub]) -> bool {
        let mut load = self.load();
        let is_new = values.first().is_some_and(|first| !load.values.contains(first));
        if load.stage == Stage::Ended && is_new {
            let values = values.iter().copied().take(VALUES_MAX).collect();
            *load = Load { values, stage: Stage::Wanted };
        }
        load.is_under_way()
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.load().is_under_way()
    }

    fn load(&self) -> MutexGuard<'_, Load> {
        self.0.lock().expect("no code that holds the load can panic")
    }
}

impl Load {
    fn is_under_way(&self) -> bool {
        matches!(self.stage, Stage::Wanted | Stage::Running)
    }
}

impl Engine {
    /// Takes the disk operation that loads the values for a waiting command. Call
    /// [`Engine::loaded`] when it has completed. The first call enables loads: from then on
    /// commands wait for them, so call this whenever the core has applied entries.
    pub fn take_load(&mut self) -> Option<DiskOp> {
        let mut load = self.loads.load();
        if load.stage == Stage::Unused {
            load.stage = Stage::Ended;
        }
        if load.stage != Stage::Wanted {
            return None;
        }
        load.stage = Stage::Running;
        let (state, mut values) = (self.published.clone(), load.values.clone());
        let read = Job::new(move || {
            values.retain(|at| *at < state.resident());
            values.sort_unstable();
            state.prefetch(&values);
            // Ignore an error: the command gets the same one when it reads the values.
            let _ = state.pairs(&values, &mut |_| ControlFlow::Continue(()));
            DiskOp::Finished(Ok(()))
        });
        Some(DiskOp::Compute(read))
    }

    /// Call this when the disk has completed the operation from [`Engine::take_load`].
    pub fn loaded(&mut self) {
        self.loads.load().stage = Stage::Ended;
    }
}
