//! The wait of a lock or a candidacy: until all keys with the same prefix that are older than the
//! client's own are deleted.
//!
//! Worked example: the client's key was created at revision 7, others at 3 and 5. The one of 5 is
//! watched until it is deleted, then that of 3.

use bytes::Bytes;
use holdfast_core::api::query::{Answer, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{KeyRange, Range, SortOrder, SortTarget};
use holdfast_core::watch::WatchResponse;

use super::{Step, first_pair, prefixed, ranged};
use crate::edge::is_denial;

/// A client's wait for the deletion of all older keys in its queue.
#[derive(Debug)]
pub(super) struct QueueWait {
    pub(super) prefix: Bytes,
    /// The create revision of the client's own key.
    pub(super) revision: i64,
}

pub(super) enum Seen {
    Nothing,
    Deleted,
    Lost(&'static str),
}

impl QueueWait {
    /// Searches for the newest key that is older than the client's own.
    pub(super) fn look(&self) -> Step {
        Step::Ask(Query::Range(Range {
            order: SortOrder::Descend,
            target: SortTarget::Create,
            limit: 1,
            create_max: self.revision - 1,
            ..Range::of(prefixed(&self.prefix))
        }))
    }

    /// Returns the watch of the older key that was found. `None` if there is none, which ends the
    /// wait.
    pub(super) fn found(answer: &Answer) -> Option<Step> {
        let older = first_pair(ranged(answer, 0))?;
        let key = KeyRange::single(older.key.to_vec());
        Some(Step::Watch(key, answer.header.revision.0))
    }

    pub(super) fn seen(response: &WatchResponse) -> Seen {
        if response.events.iter().any(|event| event.delete) {
            return Seen::Deleted;
        }
        match response.canceled {
            false => Seen::Nothing,
            true if response.compact_revision.0 > 0 => Seen::Lost(Rejection::Compacted.text()),
            true if is_denial(response) => Seen::Lost(Rejection::PermissionDenied.text()),
            true => Seen::Lost("lost watcher waiting for delete"),
        }
    }
}
