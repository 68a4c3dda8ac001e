//! Compares this member's data with those of each etcd voter in turn, while the cluster is mixed
//! (still uses etcd's log).
//!
//! Laws:
//!  1. A comparison only reads. A difference is logged and reported, and raises no alarm. The
//!     member then avoids the leadership (`core/src/node/takeover/yielding.rs`).
//!  2. An etcd applies nothing while it computes a hash. So only a small store is compared by a fresh hash
//!     (`compare/hashes.rs`). A large one is read in ranges (`compare/ranges.rs`).
//!  3. The leader is skipped as long as another etcd is a voter.
//!  4. After the first complete comparison, each pause is [`REST`] times as long as the work before
//!     it. Requests for hashes have such pauses from the start (`compare/hash_calls.rs`).
//!  5. The first difference ends the comparisons. It is saved in the file [`DIFFERENCE`], because a
//!     snapshot after a restart would otherwise hide it.
//!  6. Earlier comparisons stop counting after [`FAILURES_MAX`] incomplete rounds in a row.
//!
//! Worked example: a round with e2 takes 100 ms. Five seconds later the next round compares with e3.

mod hash_calls;
mod hashes;
mod ranges;
mod source;
mod tables;

use std::fs::{self, File};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::api::response::Member;
use holdfast_core::id::Revision;
use holdfast_core::machine;
use holdfast_core::store::{Cause, FaultKind};
use holdfast_etcd_peer::report::Report;
use holdfast_storage::disk::sync_name;
use holdfast_storage::snapshot::Snapshot;
use tokio::time::{Instant, sleep};
use tracing::{error, info};

use super::Takeover;
use super::calls::LINEARIZABLE;
use super::link::Link;
use crate::client::broken;
use source::Sources;

const DIFFERENCE: &str = "differs-from-etcd";
const DIFFERS: &str =
    "this member's data differ from etcd's: keep its data directory, and run `ctl takeover back`";
const FAILURES_MAX: u32 = 5;

const REST: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// A store of up to this many bytes counts as small.
const SMALL_BYTES: u64 = 64 << 20;

/// What the comparisons keep between two rounds.
#[derive(Default)]
struct Progress {
    round: usize,
    failures: u32,
    has_hash_failed: bool,
    sources: Sources,
    compactions: hashes::Compactions,
    pass: ranges::Pass,
}

/// Compares until the cluster switches to Holdfast's own log, or until the first difference.
pub(super) async fn run(takeover: Rc<Takeover>) {
    let (mut progress, file) = (Progress::default(), takeover.difference_file());
    if file.exists() {
        let saved = fs::read(&file).unwrap_or_default();
        let difference = format!(
            "{:.1000} (found before the last start)",
            String::from_utf8_lossy(&saved).trim()
        );
        let file = takeover.data_dir.path().join(DIFFERENCE);
        error!(difference, file = %file.display(), "{DIFFERS}");
        takeover.set_difference(difference);
    }
    let stored_bytes = machine::stored_bytes(&takeover.state());
    sleep(hash_calls::first_rest(stored_bytes)).await;
    while takeover.is_mixed.get() && !takeover.differs() {
        progress.round += 1;
        let (began, is_first) =
            (Instant::now(), takeover.report(|it| it.equal_hashes.min(it.equal_tables) == 0));
        let outcome = match choose(&takeover, progress.round) {
            Some((etcd, link)) => {
                let outcome = Pair { takeover: &takeover, link: &link, etcd: &etcd }
                    .compare(&mut progress)
                    .await;
                progress.failures = if outcome.is_ok() { 0 } else { progress.failures + 1 };
                takeover.report(|report| report.is_outdated = progress.failures >= FAILURES_MAX);
                outcome
            }
            None => Err(broken("no voter of etcd is connected")),
        };
        takeover.report(|report| {
            report.obstacle = outcome.err().map_or_else(String::new, String::from)
        });
        sleep(if is_first {
            PAUSE_MIN
        } else {
            (began.elapsed() * REST).clamp(PAUSE_MIN, PAUSE_MAX)
        })
        .await;
    }
}

fn choose(takeover: &Takeover, round: usize) -> Option<(Member, Rc<Link>)> {
    let (known, leader) =
        (takeover.known.borrow(), takeover.services.borrow().view().status().leader);
    let etcds = known.voters().filter_map(|voter| Some((voter.clone(), takeover.etcd(voter.id)?)));
    let mut etcds: Vec<_> = etcds.filter(|(_, link)| link.is_connected.get()).collect();
    if etcds.len() > 1 {
        etcds.retain(|(etcd, _)| Some(etcd.id) != leader);
    }
    etcds.get(round % etcds.len().max(1)).cloned()
}

impl Takeover {
    pub(super) fn differs(&self) -> bool {
        self.report(|report| !report.difference.is_empty())
    }

    fn set_difference(&self, difference: String) {
        self.report(|report| report.difference = difference);
        self.has_new_difference.set(true);
        self.wake.notify_one();
    }

    fn difference_file(&self) -> PathBuf {
        self.data_dir.fixed_path().join(DIFFERENCE)
    }

    fn report<T>(&self, change: impl FnOnce(&mut Report) -> T) -> T {
        change(
            &mut self
                .services
                .borrow_mut()
                .comparisons()
                .lock()
                .expect("nothing panics with the lock"),
        )
    }
}

/// The error for a comparison that must wait, although nothing has failed.
fn postponed(why: impl std::fmt::Display) -> Cause {
    FaultKind::Other.because(why)
}

struct Pair<'a> {
    takeover: &'a Takeover,
    link: &'a Link,
    etcd: &'a Member,
}

impl Pair<'_> {
    async fn compare(&self, progress: &mut Progress) -> Result<(), Cause> {
        let is_small = machine::stored_bytes(&self.takeover.current_state().await?) <= SMALL_BYTES;
        let of_hashes = if !self.rest_left().is_zero() {
            self.skip_hash(progress.has_hash_failed)
        } else if is_small {
            self.compare_hashes().await
        } else {
            progress.compactions.compare(self).await
        };
        progress.has_hash_failed = of_hashes.is_err();
        if self.takeover.differs() {
            return Ok(());
        }
        let mut source = progress.sources.take(self)?;
        tables::compare(self, &mut source, progress.round).await?;
        let of_ranges = if is_small { Ok(()) } else { progress.pass.go_on(self, &source).await };
        progress.sources.keep(self, source);
        of_hashes.and(of_ranges)
    }

    /// Skips a hash that would come too soon after the last one. Returns an error if that one failed.
    fn skip_hash(&self, has_failed: bool) -> Result<(), Cause> {
        let (name, seconds) = (&self.etcd.name, self.rest_left().as_secs() + 1);
        match has_failed {
            true => Err(postponed(format!(
                "the next hash of {name:?} is due in {seconds} s: wait for it"
            ))),
            false => Ok(()),
        }
    }

    /// Returns this member's state, after waiting until the etcd has applied at least as much.
    async fn state_behind_etcd(&self) -> Result<Snapshot, Cause> {
        let state = self.takeover.state();
        let read = self.link.client.get(self.takeover, LINEARIZABLE).await;
        read.map(|_| state)
            .map_err(|why| why.under(format!("member {:?} does not answer", self.etcd.name)))
    }

    /// Reports that all keys were equal to etcd's, at `revision` or later.
    fn keys_are_equal(&self, revision: Revision) {
        self.takeover.report(|report| {
            if report.equal_hashes == 0 {
                info!(revision = revision.0, "this member's keys are equal to etcd's");
            }
            report.equal_hashes += 1;
            report.equal_revision = report.equal_revision.max(revision.0);
        });
    }

    fn differs(&self, revision: Revision, what: &str) {
        let (revision, etcd) = (revision.0, &self.etcd.name);
        let difference = format!("at revision {revision}, compared with {etcd:?}: {what}");
        let file = self.takeover.difference_file();
        let flush = |()| File::open(&file)?.sync_all().and_then(|()| sync_name(&file));
        if let Err(error) = fs::write(&file, &difference).and_then(flush) {
            error!(%error, "a difference from etcd was not saved, so a restart will forget it");
        }
        error!(revision, etcd, difference = what, "{DIFFERS}");
        self.takeover.verified.take();
        self.takeover.set_difference(difference);
    }
}
