//! Compares this member's data with those of each voter of etcd in turn, while the cluster is mixed.
//!
//! Laws:
//!  1. A comparison only reads. A difference is logged and reported, and raises no alarm.
//!  2. The pause after a comparison is [`REST`] times its duration, because etcd reads its whole database
//!     for a hash.
//!  3. Two hashes are compared only if both sides are compacted at the same revision.
//!  4. The first difference stays in the report until the process ends.
//!
//! Worked example: the hashes were equal at revision 900, and differ at 1,000. The member reports that
//! at once. Seven more hashes then show that revision 941 is the first that differs.

mod tables;

use std::rc::Rc;
use std::time::Duration;

use holdfast_border::report::Report;
use holdfast_core::api::response::Member;
use holdfast_core::id::Revision;
use holdfast_core::message::HashOutcome;
use holdfast_core::mvcc::Budget;
use holdfast_core::mvcc::hash::{HashKv, KvHash};
use holdfast_core::store::View;
use holdfast_storage::snapshot::Snapshot;
use tokio::time::{Instant, sleep};
use tracing::{error, info};

use super::Border;
use super::calls::{self, LINEARIZABLE};
use super::link::Link;
use tables::Tables;

const REST: u32 = 20;

/// The bounds of a pause. An attempt that finds no etcd is repeated after the shortest one.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The equal hashes that are kept for etcd's own checks.
const VERIFIED_MAX: usize = 16;

/// Compares until the switch, or until the first difference.
pub(super) async fn run(border: Rc<Border>) {
    let (mut tables, mut round) = (Tables::default(), 0);
    while border.is_mixed.get() && border.report(|report| report.difference.is_empty()) {
        round += 1;
        let (mut pause, mut outcome) = (PAUSE_MIN, Err("no voter of etcd is connected".to_owned()));
        if let Some((etcd, link)) = choose(&border, round) {
            let pair = Pair { border: &border, link: &link, etcd: &etcd };
            outcome = pair.compare(&mut tables, &mut pause).await;
        }
        border.report(|report| report.obstacle = outcome.err().unwrap_or_default());
        sleep(pause).await;
    }
}

fn choose(border: &Border, round: usize) -> Option<(Member, Rc<Link>)> {
    let known = border.known.borrow();
    let etcds = known.voters().filter_map(|voter| Some((voter.clone(), border.etcd(voter.id)?)));
    let etcds: Vec<_> = etcds.filter(|(_, link)| link.is_connected.get()).collect();
    etcds.get(round % etcds.len().max(1)).cloned()
}

impl Border {
    fn report<T>(&self, change: impl FnOnce(&mut Report) -> T) -> T {
        change(
            &mut self
                .sessions
                .borrow_mut()
                .comparisons()
                .lock()
                .expect("nothing panics with the lock"),
        )
    }
}

/// This member, and the etcd that it compares itself with.
struct Pair<'a> {
    border: &'a Border,
    link: &'a Link,
    etcd: &'a Member,
}

impl Pair<'_> {
    /// One comparison. Sets the pause of law 2.
    async fn compare(&self, tables: &mut Tables, pause: &mut Duration) -> Result<(), String> {
        self.border.current_state().await?;
        let began = Instant::now();
        let of_tables = tables.compare(self).await;
        let mut took = if of_tables.is_ok() { began.elapsed() } else { Duration::ZERO };
        let of_keys = self.compare_keys(&mut took).await;
        // The operator waits for the first complete comparison.
        let is_first = self.border.report(|report| report.equal_hashes == 0);
        *pause = (took * if is_first { 2 } else { REST }).clamp(PAUSE_MIN, PAUSE_MAX);
        of_keys.and(of_tables)
    }

    /// This member's state, once the etcd has applied at least as much.
    async fn state_behind_etcd(&self) -> Result<Snapshot, String> {
        let state = self.border.state();
        let read = self.link.client.get(self.border, LINEARIZABLE).await;
        read.map(|_| state)
            .map_err(|why| format!("member {:?} does not answer: {why}", self.etcd.name))
    }

    /// Adds the time that etcd has needed for its hash to `took`.
    async fn compare_keys(&self, took: &mut Duration) -> Result<(), String> {
        let (state, began) = (self.state_behind_etcd().await?, Instant::now());
        let mark = state.mark();
        // At the revision of a compaction, etcd answers a hash of the data from before that compaction.
        let asked = if mark.revision == mark.compacted { Revision(0) } else { mark.revision };
        let (theirs, _) = calls::hash(self.border, self.link, asked).await?;
        *took += began.elapsed();
        if theirs == HashOutcome::Future {
            self.differs(mark.revision, "etcd lacks this revision after the same entries");
            return Ok(());
        }
        let Some(equal) = self.confirmed(&state, mark.revision, theirs).await? else {
            self.differs(mark.revision, "the hashes of the keys differ");
            return self.find_first(&state).await;
        };
        self.check_newest_revision().await?;
        let mut verified = self.border.verified.borrow_mut();
        if verified.is_empty() {
            info!(revision = equal.revision.0, "this member's keys are equal to etcd's");
        } else if verified.len() == VERIFIED_MAX {
            verified.pop_front();
        }
        verified.push_back(equal);
        self.border.report(|it| {
            (it.equal_hashes, it.equal_revision) = (it.equal_hashes + 1, equal.revision.0)
        });
        Ok(())
    }

    /// Finds a change that only etcd has made, and that no later one follows. No hash shows it.
    async fn check_newest_revision(&self) -> Result<(), String> {
        let next = self.border.state().mark().revision.next();
        if self.border.report(|report| report.equal_revision + 1 == next.0)
            && calls::hash(self.border, self.link, next).await?.0 != HashOutcome::Future
            && self.border.current_state().await?.mark().revision < next
        {
            self.differs(next, "this member lacks this revision after the same entries");
        }
        Ok(())
    }

    /// etcd's hash, if this member's is equal.
    async fn confirmed(
        &self,
        state: &Snapshot,
        revision: Revision,
        theirs: HashOutcome,
    ) -> Result<Option<KvHash>, String> {
        let theirs = match theirs {
            HashOutcome::Hash(it)
                if (it.revision, it.compacted) == (revision, state.mark().compacted) =>
            {
                it
            }
            _ => {
                return Err(
                    "a compaction came between the two hashes: wait for the next comparison".into(),
                );
            }
        };
        let state = state.clone();
        let own = self.border.apart(move |is_wanted| {
            let mut hash = HashKv::new(&state, revision.0).map_err(|why| why.to_string())?;
            let unreadable = |why| format!("this member cannot read its data: {why:?}");
            while is_wanted()
                && !hash.step(&state, &mut Budget::new(4096, 4 << 20)).map_err(unreadable)?
            {
            }
            Ok::<_, String>(hash.finish())
        });
        Ok((own.await? == theirs).then_some(theirs))
    }

    /// Bisects the revisions since the last equal hash.
    async fn find_first(&self, state: &Snapshot) -> Result<(), String> {
        let (mut equal, mut different) = (state.mark().compacted.0.max(0), state.mark().revision.0);
        equal = equal.max(self.border.report(|report| report.equal_revision));
        while equal + 1 < different {
            let middle = Revision(equal.midpoint(different));
            let (theirs, _) = calls::hash(self.border, self.link, middle).await?;
            match self.confirmed(state, middle, theirs).await? {
                Some(_) => equal = middle.0,
                None => different = middle.0,
            }
        }
        self.differs(Revision(different), "the hashes of the keys differ from here on");
        Ok(())
    }

    fn differs(&self, revision: Revision, what: &str) {
        let (revision, etcd) = (revision.0, &self.etcd.name);
        error!(
            revision,
            etcd,
            difference = what,
            "this member's data differ from etcd's: keep its data directory, and run `ctl takeover back`"
        );
        self.border.verified.take();
        self.border.report(|report| {
            report.difference = format!("at revision {revision}, compared with {etcd:?}: {what}")
        });
    }
}
