//! Connects a member to its archive: an [`Archiver`] decides what to write, and an [`ArchiveStore`]
//! stores the objects.
//!
//! In a process, the store is a thread that writes to a directory or to S3. The simulator has a
//! store of its own. The archiver needs no I/O, and runs on the driver's thread in both. The driver
//! keeps the entries in the log until the archive has them, and a thread of the disk reads them
//! from there.
//!
//! Worked example: a turn applies three entries. Two seconds later the archiver orders an object
//! with them, and the thread writes it. If that fails, the archiver tries again later, and clients
//! notice nothing.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_archive::archiver::{Archiver, Counts, Done, Fork, Gap, Order, Pace, Question, Seen};
use holdfast_archive::inventory::Retention;
use holdfast_archive::name::Timeline;
use holdfast_archive::time::Time;
use holdfast_core::api::status::Role;
use holdfast_core::id::{ClusterId, Index};
use holdfast_core::machine;
use holdfast_core::store::{Mark, View};
use holdfast_core::time::Instant;
use holdfast_storage::snapshot::Snapshot;
use tracing::{info, warn};

use crate::driver::Driver;

/// Stores the objects of an archive. No method blocks.
pub trait ArchiveStore {
    fn time(&self) -> Time;

    /// Begins to carry out an order. `state` returns the content for a snapshot.
    fn start(&mut self, order: Order, state: &dyn Fn() -> Snapshot);

    /// Moves the results since the last call into `done`.
    fn take_done(&mut self, done: &mut Vec<Done>);

    /// A hash of the public keys for which the store encrypts objects, if it does.
    fn fingerprint(&self) -> Option<u64> {
        None
    }

    /// Why the last failed request has failed, or why the store cannot be opened. It has no secrets.
    fn last_error(&self) -> Option<String> {
        None
    }
}

/// Why the archive fails at present, for the answer to Status. All edges share it.
#[derive(Clone, Debug, Default)]
pub struct ArchiveFailure(Arc<Mutex<Option<String>>>);

impl ArchiveFailure {
    pub(crate) fn get(&self) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, failure: Option<String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = failure;
    }
}

pub struct ArchiveConfig {
    pub depot: Box<dyn ArchiveStore>,
    pub retention: Retention,
    /// How often objects are written, and how large they become.
    pub pace: Pace,
}

pub struct Archive {
    archiver: Archiver,
    store: Box<dyn ArchiveStore>,
    done: Vec<Done>,
    /// The timeline that was last logged.
    timeline: Timeline,
    /// The most bytes of log files that are kept for the archive.
    waiting_bytes: u64,
    /// Whether the store has ended an order, and so is open.
    has_answered: bool,
    failure: ArchiveFailure,
}

impl Archive {
    /// Connects a member to its archive. `before` is the state that the member starts with.
    pub fn new(config: ArchiveConfig, cluster: ClusterId, before: &Mark) -> Archive {
        let mut archiver = Archiver::new(cluster, before, config.retention, config.pace);
        archiver.encrypts(config.depot.fingerprint());
        let (store, waiting_bytes) = (config.depot, config.pace.waiting_bytes);
        let (done, has_answered, failure) = Default::default();
        let timeline = Timeline::FIRST;
        Archive { archiver, store, done, timeline, waiting_bytes, has_answered, failure }
    }

    pub(crate) fn reporting_to(self, failure: ArchiveFailure) -> Archive {
        Archive { failure, ..self }
    }

    /// Takes the results of a turn from the driver, and starts the work that is due. The driver's
    /// deadline may be earlier afterwards.
    pub(crate) fn start_due_work(&mut self, now: Instant, driver: &mut Driver) {
        if !driver.output.applied.is_empty() {
            let time = self.store.time();
            for (entry, revision) in driver.output.applied.drain(..) {
                self.archiver.applied(entry, revision, (now, time));
            }
        }
        let durable = driver.node().durable_last().index;
        let first = driver.wal().first_index().unwrap_or(durable.next());
        self.archiver.log_begins(now, first, &|| driver.wal().terms());
        if let Some(read) = driver.take_read() {
            let report =
                |fault| warn!(%fault, "entries for the archive cannot be read from the log");
            self.archiver.read(now, read.map_err(report));
        }
        if driver.take_confirmed() {
            self.archiver.confirmed();
        }
        self.start_orders(now, driver, durable);
        self.warn_of_gap();
        self.warn_of_fork();
        self.failure.set(self.present_failure(now));
        while let Some(question) = self.archiver.take_question() {
            match question {
                Question::Entries { from, below, bytes_max } => {
                    driver.read_log(from..below, bytes_max);
                }
                Question::ReadIndex => driver.confirm(),
            }
        }
        driver.keep_log(self.archiver.kept_after(), self.waiting_bytes);
    }

    fn warn_of_gap(&mut self) {
        match self.archiver.take_gap() {
            Some(Gap::After(end)) => warn!(
                after_revision = end.revision.0,
                after_time = %end.time,
                "the archive has a gap: this member's log no longer has the next changes. Unless \
                 another member has them, no moment before the next snapshot can be restored"
            ),
            Some(Gap::Emptied) => warn!(
                "the archive was emptied or replaced: it begins again with a snapshot, and no \
                 earlier moment can be restored"
            ),
            None => {}
        }
    }

    fn warn_of_fork(&mut self) {
        let timeline = self.archiver.timeline().map(|timeline| timeline.0);
        match self.archiver.take_fork() {
            Some(Fork::Diverged(Timeline(earlier))) => warn!(
                timeline,
                earlier,
                "this member's log does not continue the archive, as after a rollback of its disk: \
                 it begins a new timeline. The earlier timeline has writes that this cluster lacks. \
                 To get them back, run `snapshot restore --from URL --timeline {earlier}`"
            ),
            Some(Fork::Stranger(Timeline(earlier))) => warn!(
                timeline,
                earlier,
                "the archive has the data of other members, and this cluster was not restored from \
                 it: it begins a new timeline. If the cluster has started empty by mistake, stop it \
                 and run `snapshot restore --from URL --timeline {earlier}`"
            ),
            None => {}
        }
    }

    fn present_failure(&self, now: Instant) -> Option<String> {
        let is_failing = self.archiver.is_failing(now) || !self.has_answered;
        if let Some(error) = is_failing.then(|| self.store.last_error()).flatten() {
            return Some(format!("the archive cannot be written: {error}"));
        }
        let lag = || format!("the archive has lacked changes for {} s", self.lag(now).as_secs());
        self.archiver.is_late(now).then(lag)
    }

    /// Starts the orders that are due. The log is durable up to `durable`.
    fn start_orders(&mut self, now: Instant, driver: &Driver, durable: Index) {
        let (status, state) = (&driver.output.status, || driver.engine().snapshot());
        self.archiver.leads(status.role == Role::Leader, status.last.index);
        self.store.take_done(&mut self.done);
        self.has_answered |= !self.done.is_empty();
        self.done.drain(..).for_each(|done| self.archiver.done(now, done));
        if now < self.archiver.deadline() {
            return;
        }
        let mark = state().mark();
        let history = machine::membership(&state()).history();
        self.archiver.forced(Some(history.forced).filter(|id| *id != 0));
        self.archiver.restored(Some(history.restored).filter(|id| *id != 0));
        let seen = Seen {
            now,
            time: self.store.time(),
            is_current: mark.applied.term == status.term,
            durable,
            applied: mark.applied,
            revision: mark.revision,
            births: machine::started(&state()).into_values().map(|one| one.birth).collect(),
        };
        while let Some(order) = self.archiver.next(&seen) {
            self.store.start(order, &state);
        }
        if let Some(timeline) = self.archiver.timeline().filter(|one| *one != self.timeline) {
            self.timeline = timeline;
            let timeline = timeline.0;
            info!(timeline, "this cluster writes another timeline of the archive");
        }
    }

    /// The time at which the driver must call [`Archive::start_due_work`], even if it has no other work.
    pub fn deadline(&self) -> Instant {
        self.archiver.deadline()
    }

    pub fn counts(&self) -> Counts {
        self.archiver.counts()
    }

    /// How long the archive has been missing data that this member must write.
    pub fn lag(&self, now: Instant) -> Duration {
        self.archiver.lacks_since().map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Tells the archiver that the member has answered its last client. Then it writes the waiting
    /// entries without pauses.
    pub fn stop(&mut self) {
        self.archiver.stop();
    }

    /// Whether the member should wait for the archive before it ends.
    pub fn delays_stop(&self) -> bool {
        self.archiver.delays_stop()
    }

    /// Warns if the member ends, and the archive may lack some of its entries.
    pub fn warn_of_rest(&self) {
        let entries = self.archiver.entries_left();
        if entries > 0 {
            warn!(
                entries,
                "this member stops, and the archive may lack its last changes: keep its data \
                 directory until it has run again, or until `snapshot list` shows them"
            );
        }
    }

    /// Whether the archive has all data that this member must write.
    pub fn is_complete(&self) -> bool {
        self.archiver.lacks_since().is_none()
    }
}

/// The machine's wall clock. The times of log entries and of the archive depend on it, and so does
/// the first revision after a restore.
pub fn wall_clock() -> Time {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    Time(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
