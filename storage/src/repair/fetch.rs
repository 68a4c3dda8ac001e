//! Fetches the records of damaged blocks (*gaps*) in value files. They become the gap's *patch*.
//!
//! Each gap goes through rounds. A round reads the block again, because an error may have been
//! temporary. Then it asks one peer after the other. A peer may know only a part of the range, and
//! the next one continues there. After a round without success the gap waits, a little longer each
//! time. Meanwhile a search finds out whether anybody can still read its lost records.
//!
//! Laws:
//!  1. At most [`AT_ONCE`] gaps are being fetched.
//!  2. If patches hold more than [`PATCH_BYTES`], only files that have a patch get further ones. So
//!     these files are rewritten first, which frees the memory.
//!  3. A late answer is accepted, because the link may be slow. A peer that owes an answer gets
//!     only a *probe*, which is a request for no records. The real request is repeated once the
//!     peer has answered the probe.
//!
//! Worked example: n2 answers that it has not applied `r40.0` yet. n3 sends the records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use holdfast_core::id::{MemberId, RevSub, Revision};
use holdfast_core::message::repair::{RecordsAnswer, Repair};
use holdfast_core::node::fact::Fact;
use holdfast_core::store::{Fault, FaultKind, Record, View};
use holdfast_core::support::rng::Rng;

use super::needed::Search;
use super::{Context, Damage, Outcome, Work};
use crate::disk::{Disk, FileName};
use crate::state_files::checked::StateFile;
use crate::values::gaps::Patch;
use crate::values::sealed::Sealed;

const AT_ONCE: usize = 8;
const PATCH_BYTES: usize = 256 << 20;

/// The most bytes that are accepted for one damaged block. A peer that sends more has not reclaimed
/// its compacted records yet.
const GAP_BYTES_MAX: usize = 1 << 30;

/// The ticks that a peer has to answer in the first round, and the most ticks between two rounds.
/// Each round gives a peer more time.
const ANSWER_PERIODS: u32 = 2;
const PAUSE_PERIODS_MAX: u32 = 8;

/// The ticks until the first report of unreadable values, and between two reports.
const FIRST_REPORT_PERIODS: u32 = 6;
const REPORT_PERIODS: u32 = 60;

/// The repairs of damaged blocks (gaps) in all value files that are in use.
pub(super) struct Fetcher {
    numbers: Rng,
    peers: Vec<MemberId>,
    gaps: Vec<Fetch>,
    /// The compacted revision at which the last search for unneeded blocks began, and whether that
    /// search is running.
    search: (Option<Revision>, bool),
    /// The ticks for which values have been missing without any being repaired.
    periods: u32,
    must_report: bool,
}

/// The repair of one damaged block.
struct Fetch {
    file: Weak<Sealed>,
    name: FileName,
    number: usize,
    place: String,
    phase: Phase,
    /// The peers that this round has not asked yet.
    unasked: Vec<MemberId>,
    /// The peers that owe an answer for the records from `next` on, with the ids of the requests.
    owing: BTreeMap<MemberId, u64>,
    rounds: u32,
    /// The records received so far. The next fields are their size, the revision after them, and
    /// the highest compacted revision among their senders.
    records: Vec<Record>,
    bytes: usize,
    next: RevSub,
    compacted: Revision,
    /// Where the replacement records came from, as text for the operator.
    how: String,
    /// Whether the published state still uses the file.
    is_used: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The next round begins after this many ticks.
    Pausing(u32),
    /// The disk operation with this number reads the block.
    Rereading(u64),
    /// The next peer is to be asked.
    Asking,
    /// Waiting for this peer's answer. The next peer is asked after this many ticks.
    Waiting(MemberId, u32),
    Patched,
}

pub(super) enum Reread {
    Whole,
    /// Only the system's cache, or a deleted file that is still open, has the block.
    Cached(Vec<Record>),
    Damaged,
}

impl Fetcher {
    pub(super) fn new(numbers: Rng) -> Fetcher {
        let (peers, gaps) = (Vec::new(), Vec::new());
        Fetcher { numbers, peers, gaps, search: (None, false), periods: 0, must_report: false }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.gaps.is_empty()
    }

    /// Sets the connected peers. A new peer is asked at once.
    pub(super) fn set_peers(&mut self, peers: Vec<MemberId>) {
        self.peers = peers;
        let pausing = self.gaps.iter_mut().filter(|gap| matches!(gap.phase, Phase::Pausing(_)));
        pausing.for_each(|gap| gap.phase = Phase::Pausing(0));
    }

    /// Begins the repair of damaged blocks, except those that are being repaired in a file in use.
    pub(super) fn add(&mut self, blocks: Vec<(Weak<Sealed>, usize)>, work: &mut Work) {
        if blocks.is_empty() {
            return;
        }
        let mut new: BTreeSet<_> = blocks.iter().map(|(file, at)| (file.as_ptr(), *at)).collect();
        self.gaps.retain(|fetch| {
            let block = (fetch.file.as_ptr(), fetch.number);
            if fetch.is_used {
                new.remove(&block);
            }
            !new.contains(&block)
        });
        for (file, number) in blocks {
            if new.remove(&(file.as_ptr(), number)) {
                self.begin(file, number, work);
            }
        }
    }

    fn begin(&mut self, file: Weak<Sealed>, number: usize, work: &mut Work) {
        let Some(held) = file.upgrade() else { return };
        let Some(gap) = held.gaps.get(number) else { return };
        self.search.0 = None;
        self.gaps.push(Fetch {
            file,
            name: held.file.name.clone(),
            number,
            place: gap.fault.place.clone(),
            phase: Phase::Pausing(0),
            unasked: Vec::new(),
            owing: BTreeMap::new(),
            rounds: 0,
            records: Vec::new(),
            bytes: 0,
            next: held.revisions(number).start,
            compacted: Revision(-1),
            how: String::from("the file is written again"),
            is_used: true,
        });
        work.damaged(gap.fault);
    }

    /// Call this at each tick of the engine.
    pub(super) fn tick(&mut self) {
        for gap in &mut self.gaps {
            gap.phase = match gap.phase {
                Phase::Pausing(left) => Phase::Pausing(left.saturating_sub(1)),
                Phase::Waiting(_, 0 | 1) => Phase::Asking,
                Phase::Waiting(peer, left) => Phase::Waiting(peer, left - 1),
                phase => phase,
            };
        }
        self.periods = if self.damage().lacks_values { self.periods + 1 } else { 0 };
        self.must_report |= self.periods % REPORT_PERIODS == FIRST_REPORT_PERIODS;
    }

    pub(super) fn damage(&self) -> Damage {
        let mut used = self.gaps.iter().filter(|gap| gap.is_used);
        let places = used.clone().count();
        Damage { places, lacks_values: used.any(|gap| gap.phase != Phase::Patched) }
    }

    /// The damaged files of the published state.
    pub(super) fn files_to_examine(&self) -> BTreeSet<&FileName> {
        self.gaps.iter().filter(|gap| gap.is_used).map(|gap| &gap.name).collect()
    }

    /// Ends the repairs that are over, and continues the others.
    pub(super) fn advance(&mut self, context: &Context<'_>, work: &mut Work) {
        if self.is_idle() {
            return;
        }
        self.review(context, work);
        if work.out.has_mended {
            self.periods = 0;
        }
        let mut held: BTreeMap<FileName, usize> = BTreeMap::new();
        for gap in self.gaps.iter().filter(|gap| gap.bytes > 0) {
            *held.entry(gap.name.clone()).or_default() += gap.bytes;
        }
        // The memory limit for patches is lifted after a while without progress. Otherwise a file
        // that cannot be completed would block the repair of the others.
        let is_full = held.values().sum::<usize>() > PATCH_BYTES && self.periods < REPORT_PERIODS;
        let is_busy = |gap: &&Fetch| !matches!(gap.phase, Phase::Pausing(_) | Phase::Patched);
        let mut free = AT_ONCE.saturating_sub(self.gaps.iter().filter(is_busy).count());
        let disk = &context.state.values().source.disk;
        for gap in &mut self.gaps {
            if gap.phase == Phase::Asking {
                gap.ask(self.numbers.next(), work);
                free += usize::from(matches!(gap.phase, Phase::Pausing(_)));
            }
        }
        let may_begin = |gap: &&mut Fetch| {
            gap.phase == Phase::Pausing(0) && (!is_full || held.contains_key(&gap.name))
        };
        for gap in self.gaps.iter_mut().filter(may_begin).take(free) {
            gap.begin_round(self.numbers.next(), disk.clone(), self.peers.clone(), work);
        }
        self.begin_search(context, work);
        if std::mem::take(&mut self.must_report) {
            work.out.facts.extend(self.report());
        }
    }

    /// Notes which damaged blocks are patched, and which files are no longer in use.
    fn review(&mut self, context: &Context<'_>, work: &mut Work) {
        let value_file = |file: &StateFile| match file {
            StateFile::Values(file) => Some(Arc::as_ptr(file)),
            StateFile::Other(..) => None,
        };
        let used: BTreeSet<_> = context.files.iter().filter_map(value_file).collect();
        let floor = context.state.floor();
        self.gaps.retain_mut(|fetch| {
            if fetch.is_used && !used.contains(&fetch.file.as_ptr()) {
                fetch.is_used = false;
                let how = if fetch.phase == Phase::Patched {
                    &fetch.how
                } else {
                    "the file is not needed any more"
                };
                work.repaired(fetch.place.clone(), how);
            }
            let Some(file) = fetch.file.upgrade() else { return false };
            let is_patched = |gap| file.is_patched(fetch.number, &gap, floor);
            if fetch.phase != Phase::Patched && file.gaps.get(fetch.number).is_some_and(is_patched)
            {
                fetch.phase = Phase::Patched;
            }
            // Older snapshots may still read a file that is not in use.
            fetch.is_used || fetch.phase != Phase::Patched
        });
    }

    pub(super) fn reread(&mut self, number: u64, read: Reread, work: &mut Work) {
        let Some(at) = self.gaps.iter().position(|gap| gap.phase == Phase::Rereading(number))
        else {
            return;
        };
        let gap = &mut self.gaps[at];
        gap.phase = Phase::Asking;
        // Allow a new search for unneeded blocks, because the last one may have failed at this block.
        self.search.0.take_if(|_| !matches!(read, Reread::Damaged));
        match read {
            Reread::Damaged => {}
            Reread::Cached(records) => {
                gap.patch(Patch::whole(records), "this member still had the block in memory", work)
            }
            Reread::Whole => {
                let gap = self.gaps.remove(at);
                gap.file.upgrade().inspect(|file| file.gaps.remove(gap.number));
                work.out.has_mended = true;
                if gap.is_used {
                    work.repaired(gap.place, "the block can be read again");
                }
            }
        }
    }

    pub(super) fn answered(
        &mut self,
        peer: MemberId,
        number: u64,
        answer: RecordsAnswer,
        work: &mut Work,
    ) {
        let is_asked = |gap: &&mut Fetch| {
            let asked = gap.owing.get(&peer).filter(|_| gap.phase != Phase::Patched);
            asked.is_some_and(|asked| [*asked, probe_number(*asked)].contains(&number))
        };
        let Some(gap) = self.gaps.iter_mut().find(is_asked) else { return };
        let Some(file) = gap.file.upgrade() else { return };
        let (wanted, RecordsAnswer { records, below, compacted }) =
            (file.revisions(gap.number), answer);
        let is_probe = gap.owing.remove(&peer) != Some(number);
        if matches!(gap.phase, Phase::Waiting(awaited, _) if awaited == peer) {
            gap.phase = Phase::Asking;
            gap.unasked.extend(is_probe.then_some(peer));
        }
        let is_sound = (gap.next < below && below <= wanted.end)
            && records.iter().all(|record| (gap.next..below).contains(&record.at))
            && records.is_sorted_by(|one, next| one.at < next.at);
        if !is_sound {
            return;
        }
        gap.owing.clear();
        if let Phase::Waiting(..) = gap.phase {
            gap.phase = Phase::Asking;
        }
        // Move this peer to the end of the list, so that it is asked first. Then a silent peer does
        // not delay each block.
        self.peers.sort_by_key(|other| *other == peer);
        gap.bytes += records.iter().map(|record| record.kv.len()).sum::<usize>();
        gap.records.extend(records);
        (gap.next, gap.compacted) = (below, gap.compacted.max(compacted));
        if below < wanted.end && gap.bytes <= GAP_BYTES_MAX {
            // Ask all peers again, because each may have another part of the remaining range.
            gap.unasked = self.peers.clone();
            return;
        }
        let patch =
            Patch { records: std::mem::take(&mut gap.records).into(), compacted: gap.compacted };
        (gap.next, gap.compacted, gap.bytes) = (wanted.start, Revision(-1), 0);
        if below == wanted.end {
            self.search.0 = None;
            gap.patch(patch, &format!("peer {peer} has sent the records"), work);
        }
    }

    /// If no peer has helped, begins a search for damaged blocks whose lost records no read needs
    /// any more.
    fn begin_search(&mut self, context: &Context<'_>, work: &mut Work) {
        let compacted = context.state.mark().compacted;
        let kept = RevSub { main: compacted, sub: 0 };
        if self.search.1 || self.search.0 == Some(compacted) || context.state.floor() < kept {
            return;
        }
        let open = self.gaps.iter().filter(|gap| gap.is_used && gap.phase != Phase::Patched);
        if open.clone().any(|gap| gap.rounds == 0) {
            return;
        }
        let blocks = open.filter_map(|gap| Some((gap.file.upgrade()?, gap.number)));
        let old: Vec<_> =
            blocks.filter(|(file, number)| file.revisions(*number).end <= kept).collect();
        self.search = (Some(compacted), !old.is_empty());
        if self.search.1 {
            continue_search(Box::new(Search::new(context.state.clone(), old)), work);
        }
    }

    pub(super) fn searched(
        &mut self,
        search: Box<Search>,
        result: &Result<bool, Fault>,
        work: &mut Work,
    ) {
        if *result == Ok(false) {
            return continue_search(search, work);
        }
        self.search.1 = false;
        let (compacted, patches) = search.finish();
        for gap in self.gaps.iter_mut().filter(|_| result.is_ok()) {
            let range = gap.file.upgrade().map(|file| file.revisions(gap.number));
            if let Some(records) = range.and_then(|range| patches.get(&(range.start, range.end))) {
                let patch = Patch { records: records[..].into(), compacted };
                gap.patch(patch, "a compaction has made its lost records unreadable", work);
            }
        }
    }

    fn report(&self) -> Option<Fact> {
        let mut open = self.gaps.iter().filter(|gap| gap.is_used && gap.phase != Phase::Patched);
        let gap = open.next()?;
        let file = gap.file.upgrade()?;
        let (revisions, Fault { place, cause, kind, .. }) =
            (file.revisions(gap.number), file.gaps.get(gap.number)?.fault);
        if let FaultKind::Unreadable(Some(_)) = kind {
            let what = format!(
                "cannot read {place}: {cause}. This error is no sign of damage. Reads of its values fail \
                 until you remove its cause"
            );
            return Some(Fact::Unrepaired { what });
        }
        let what = format!(
            "no member has sent the values of the revisions {} to {} for {}, and {} more blocks are \
             damaged. Reads of these values fail. Start all members. If none has the values, restore a \
             backup, or run `util salvage` on a stopped member. Restore its snapshot, or write the keys \
             that it lists as lost again and compact",
            revisions.start.main.0,
            revisions.end.main.0 - i64::from(revisions.end.sub == 0),
            gap.place,
            open.count()
        );
        Some(Fact::Unrepaired { what })
    }
}

/// The id of the probes (empty requests, law 3) that follow the request `question`.
fn probe_number(question: u64) -> u64 {
    !question
}

fn continue_search(mut search: Box<Search>, work: &mut Work) {
    work.run(move || {
        let result = search.step();
        Outcome::Searched(search, result)
    });
}

impl Fetch {
    fn begin_round(
        &mut self,
        number: u64,
        disk: Arc<dyn Disk>,
        peers: Vec<MemberId>,
        work: &mut Work,
    ) {
        let Some(file) = self.file.upgrade() else { return };
        (self.phase, self.unasked) = (Phase::Rereading(number), peers);
        let block = self.number;
        work.run(move || Outcome::Reread(number, reread(&file, block, &*disk)));
    }

    /// Asks the next peer, or ends the round.
    fn ask(&mut self, number: u64, work: &mut Work) {
        let Some((peer, file)) = self.unasked.pop().zip(self.file.upgrade()) else {
            self.rounds += 1;
            self.phase = Phase::Pausing(self.rounds.min(PAUSE_PERIODS_MAX));
            return;
        };
        let (number, below) = match self.owing.get(&peer) {
            Some(asked) => (probe_number(*asked), self.next),
            None => (number, file.revisions(self.number).end),
        };
        self.owing.entry(peer).or_insert(number);
        work.out.messages.push((peer, Repair::AskRecords { number, from: self.next, below }));
        self.phase = Phase::Waiting(peer, ANSWER_PERIODS + self.rounds.min(REPORT_PERIODS));
    }

    /// Installs a patch for the damaged block. The current patch stays if it was compacted no
    /// further than the new one.
    fn patch(&mut self, patch: Patch, how: &str, work: &mut Work) {
        let Some(file) = self.file.upgrade() else { return };
        let before = file.gaps.get(self.number).and_then(|gap| gap.patch);
        let best =
            before.filter(|before| before.compacted <= patch.compacted).unwrap_or_else(|| {
                (self.how, work.out.has_mended) = (how.to_owned(), true);
                patch
            });
        self.bytes = best.records.iter().map(|record| record.kv.len()).sum();
        file.gaps.patch(self.number, best);
    }
}

fn reread(file: &Sealed, number: usize, disk: &dyn Disk) -> Reread {
    let Some(place) = file.footer.blocks.get(number) else { return Reread::Damaged };
    let (name, mut bytes) = (&file.file.name, vec![0; place.len as usize]);
    let verified = |bytes: &[u8]| file.verify(number, Bytes::copy_from_slice(bytes)).ok();
    let is_durable =
        disk.read_medium(name, place.offset, &mut bytes).is_ok() && verified(&bytes).is_some();
    match disk.read(name, place.offset, &mut bytes).ok().and_then(|()| verified(&bytes)) {
        Some(_) if is_durable => Reread::Whole,
        Some(block) => Reread::Cached(block.raw_records().map(|record| record.copy()).collect()),
        None => Reread::Damaged,
    }
}
