//! Notes which log entries a process has shown to clients, and since when. Law D2 requires that the
//! member notices the loss of these entries (`faults/trial_starts.rs`).

use std::time::Duration;

use holdfast_core::id::{Index, Term};
use holdfast_core::message::{Message, RaftKind};
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_storage::disk::FileName;

use crate::hardware::clock::Moment;

/// A member must notice the loss of any entry that it showed to clients at least this long ago.
const UNPROVEN: Duration = Duration::from_secs(1);
/// The longest write of a disk that does not count as slow.
const PROMPT: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct ShownEntries {
    pub newest: Index,
    /// The newest entry that the process has shown for at least [`UNPROVEN`].
    pub old: Index,
    /// The last term in which the process has voted, for itself or another member.
    pub voted_in: Term,
    /// The next candidate for `old`, and the time on the member's clock from which its age counts.
    ageing: Option<(Index, Instant)>,
    /// Until this time the disk is too slow or full for prompt writes, so entries do not age.
    hindered_until: Moment,
    /// The segment that was written last.
    pub written: Option<FileName>,
    /// Whether the disk has had room. A process that starts on a full disk cannot write anything.
    pub had_room: bool,
}

impl ShownEntries {
    pub(crate) fn published(&mut self, state: &dyn View) {
        self.newest = state.mark().applied.index;
    }

    pub(crate) fn sent(&mut self, message: &Message) {
        if let Message::Raft(raft) = message
            && matches!(raft.kind, RaftKind::RequestVote | RaftKind::RequestVoteResponse)
            && !raft.reject
        {
            self.voted_in = raft.term;
        }
    }

    /// Records that the log has begun a disk operation of the duration `takes`.
    pub(crate) fn began(&mut self, now: Moment, file: Option<FileName>, takes: Duration) {
        if takes > PROMPT {
            self.hindered(now.after(takes));
        }
        if let Some(file) = file.filter(is_segment) {
            self.written = Some(file);
        }
    }

    /// Records that an operation has found the disk full. The log retries it within a second.
    pub(crate) fn refused(&mut self, now: Moment) {
        self.hindered(now.after(UNPROVEN));
    }

    pub(crate) fn hindered(&mut self, until: Moment) {
        self.hindered_until = self.hindered_until.max(until);
        self.ageing = None;
    }

    /// Records a turn of the member. `own` is the time on the member's clock.
    pub(crate) fn turned(&mut self, now: Moment, own: Instant, has_room: bool) {
        self.had_room |= has_room;
        if let Some((index, _)) = self.ageing.take_if(|(_, since)| own >= *since + UNPROVEN) {
            self.old = index;
        }
        if now > self.hindered_until {
            self.ageing.get_or_insert((self.newest, own));
        }
    }
}

pub(crate) fn is_segment(file: &FileName) -> bool {
    file.name().ends_with(".seg")
}
