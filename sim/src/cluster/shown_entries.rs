//! Notes which log entries a process has shown to clients, and since when. Law D2 requires that the
//! member notices the loss of these entries (`faults/trial_starts.rs`).

use std::time::Duration;

use holdfast_core::id::{Index, Term};
use holdfast_core::message::{Message, RaftKind};
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_storage::disk::FileName;

use crate::hardware::clock::Moment;

/// The age of the oldest entry whose loss may stay unnoticed.
const UNPROVEN: Duration = Duration::from_secs(1);
/// The longest write of a disk that does not count as slow.
const PROMPT: Duration = Duration::from_millis(100);

/// The entries that one process of a member has shown to clients.
#[derive(Debug, Default)]
pub(crate) struct ShownEntries {
    pub newest: Index,
    /// The newest entry that is older than [`UNPROVEN`].
    pub old: Index,
    /// The last term in which the process has voted, for itself or another member.
    pub voted_in: Term,
    /// An entry that is becoming old, and the time on the member's clock since which it does.
    ageing: Option<(Index, Instant)>,
    /// The member cannot write promptly before this time.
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

    /// The log has begun an operation that takes this long.
    pub(crate) fn began(&mut self, now: Moment, file: Option<FileName>, takes: Duration) {
        if takes > PROMPT {
            self.hindered(now.after(takes));
        }
        if let Some(file) = file.filter(is_segment) {
            self.written = Some(file);
        }
    }

    /// A disk operation has found the disk full. The log repeats it within a second.
    pub(crate) fn refused(&mut self, now: Moment) {
        self.hindered(now.after(UNPROVEN));
    }

    pub(crate) fn hindered(&mut self, until: Moment) {
        self.hindered_until = self.hindered_until.max(until);
        self.ageing = None;
    }

    /// The member has had a turn, at the time `own` of its clock.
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
