//! Repairs the damaged values of a running member from its archive, if no peer has done so.
//!
//! A task looks at the published state twice a second. It restores the archive on a thread of its own
//! ([`crate::restore::repair`]), and patches the state with the records. The storage engine then
//! rewrites the damaged files, as after a repair from a peer.
//!
//! Law: after each failure the task waits twice as long, up to [`PAUSE_MAX`]. It logs each new reason.
//!
//! Worked example: a read on the only member of a cluster finds a damaged block. A second later the
//! block is still not repaired, and the restore begins. The waiting read gets its value if the
//! restore is fast enough.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::limits::Limits;
use holdfast_core::store::{Cause, FaultKind, View};
use holdfast_member::member::Member;
use holdfast_member::services::EdgeServices;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_settings::config::ArchiveFlags;
use holdfast_storage::disk::{Disk, OpenFolder};
use holdfast_storage::snapshot::Snapshot;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::restore::repair::{Patient, remove_leftovers, restore_own_state};

/// The period of the check for damage. Peers get this long for a repair before the archive is used.
const LOOK: Duration = Duration::from_millis(500);

const PAUSE_MAX: Duration = Duration::from_secs(600);

pub struct ArchivedValues {
    services: Rc<RefCell<EdgeServices>>,
    disk: Arc<dyn Disk>,
    flags: ArchiveFlags,
    data_dir: Arc<OpenFolder>,
    limits: Limits,
}

impl ArchivedValues {
    pub fn new(
        member: &Member<TokioRuntime>,
        disk: Arc<dyn Disk>,
        data_dir: Arc<OpenFolder>,
        flags: ArchiveFlags,
    ) -> ArchivedValues {
        let (services, limits) = (member.sessions.clone(), member.config.boot.limits.clone());
        ArchivedValues { services, disk, flags, data_dir, limits }
    }

    /// Starts the task, which runs until the member's event loop ends.
    pub fn start(self) {
        tokio::task::spawn_local(self.run());
    }

    async fn run(self) {
        remove_leftovers(&self.data_dir.fixed_path());
        let (mut pause, mut reason) = (LOOK, String::new());
        loop {
            while !self.state().lacks_values() {
                pause = LOOK;
                reason.clear();
                sleep(LOOK).await;
            }
            sleep(pause).await;
            if !self.state().lacks_values() {
                continue;
            }
            if let Err(Cause { text: why, .. }) = self.repair().await {
                if why != reason {
                    warn!(why, "the archive cannot repair the damaged values yet");
                }
                (pause, reason) = ((pause * 2).min(PAUSE_MAX), why);
            }
        }
    }

    async fn repair(&self) -> Result<(), Cause> {
        let disk = Arc::downgrade(&self.disk);
        let applied = self.state().mark().applied.index;
        let patient = Patient { disk, applied, limits: self.limits.clone() };
        let (flags, data_dir) = (self.flags.clone(), self.data_dir.clone());
        let copy = on_thread(move || restore_own_state(&patient, &flags, data_dir)).await?;
        let (state, timeline) = (self.state(), copy.timeline.0);
        let blocks = on_thread(move || {
            // Moves all of `copy` into the closure, so that its temporary folder exists while the
            // store is read.
            let copy = copy;
            let supply = || state.supply_values(&copy.store, copy.compacted);
            // `supply` reads other files, and may find more damage there. So call it again if
            // values are still missing.
            Ok(supply().map_err(|why| FaultKind::Other.because(why))?
                + if state.lacks_values() { supply().unwrap_or(0) } else { 0 })
        });
        let blocks = blocks.await?;
        info!(timeline, blocks, "the archive has given the damaged values");
        Ok(())
    }

    fn state(&self) -> Snapshot {
        self.services.borrow().view().snapshot().clone()
    }
}

/// Does `work` on a thread that nobody joins, because a stop must not wait for a restore.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Cause> + Send + 'static,
) -> Result<T, Cause> {
    let (answer, answered) = oneshot::channel();
    let thread = std::thread::Builder::new().name("archive-repair".into());
    // Sending fails if the member has stopped.
    let started = thread.spawn(move || drop(answer.send(work())));
    started.map_err(|error| Cause::system("cannot start a thread", error))?;
    answered
        .await
        .unwrap_or_else(|_| Err(FaultKind::Other.because("the thread of the repair has panicked")))
}
