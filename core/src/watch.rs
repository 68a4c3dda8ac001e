//! Watch streams: their requests and responses as types, and the state machines between them.
//!
//! Each published state enters [`Hub::published`] once. An index of the watched keys finds the
//! affected watchers, which note where their events are in the list of recent events. Polling their
//! stream turns these events into responses. A watcher that starts in the past, or is too slow for
//! that list, reads the store's records instead, a bounded batch in each poll. If its keys have few
//! changes, the store's key index finds these. [`hub`] has the laws.
//!
//! Leaves out permissions, encoding and transport.
//!
//! Worked example: the store is at r4. A client creates a watcher on `a`, and is answered `created`
//! at r4. A put of `a` is published at r5. [`Hub::next_ready`] names the stream, and polling it
//! gives one response with header r5 and one event.

mod catchup;
pub(crate) mod hub;
mod index;
mod inline_queue;
mod interval;
mod kept_states;
mod load;
mod log;
pub(crate) mod long_revision;
mod own_changes;
mod ready;
mod send;
mod stream;
mod watcher;
mod watchers;

use std::fmt;

use bytes::Bytes;

use crate::api::key_range::KeyRange;
use crate::api::unread::Unread;
use crate::id::Revision;
pub use hub::{Hub, HubCounts, HubOptions};
pub use kept_states::SharedView;
pub use load::EventLoad;

/// Identifies an open Watch stream within its edge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchStreamId(pub u64);

impl fmt::Display for WatchStreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{}", self.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchRequest {
    Create(WatchCreate),
    /// Ends a watcher. Unknown ids are ignored.
    Cancel {
        id: i64,
    },
    /// Asks for the revision up to which all watchers of the stream have their events.
    Progress,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchCreate {
    /// Its id; 0 lets the server choose.
    pub id: i64,
    /// Which keys; an empty key has become `"\0"`.
    pub keys: KeyRange,
    /// First revision wanted; 0 is the next one.
    pub start: i64,
    /// Report progress from time to time.
    pub progress_notify: bool,
    pub no_put: bool,
    pub no_delete: bool,
    /// Send the previous pair with each event.
    pub prev_kv: bool,
    /// Large responses may be split.
    pub fragment: bool,
}

/// One message to the client of a Watch stream. `net` adds the member's ids and the term.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchResponse {
    /// For the header; 0 in the cancel message of a compacted watcher.
    pub revision: Revision,
    /// Which watcher; -1 for refused creations and stream-wide progress.
    pub id: i64,
    /// Whether this is the first message of a watcher.
    pub created: bool,
    /// Whether this is the last message of a watcher.
    pub canceled: bool,
    /// The compacted revision, if the watcher ends because of a compaction.
    pub compact_revision: Revision,
    /// Why a creation was refused.
    pub cancel_reason: String,
    /// Whether more fragments of the same response follow.
    pub fragment: bool,
    /// In revision order.
    pub events: Vec<WatchEvent>,
    /// A placeholder for the events of one revision that is too long for a response. Set only on
    /// streams with [`Hub::send_in_pieces`].
    pub unread: Option<Box<Unread>>,
}

impl WatchResponse {
    /// Whether `other` has the same content. Pairs are compared by their address, not by their bytes.
    pub fn shares_all_of(&self, other: &WatchResponse) -> bool {
        let same = |a: &Bytes, b: &Bytes| (a.as_ptr(), a.len()) == (b.as_ptr(), b.len());
        let shared = |(a, b): (&WatchEvent, &WatchEvent)| {
            let previous = match (&a.prev_kv, &b.prev_kv) {
                (Some(a), Some(b)) => same(a, b),
                (a, b) => a.is_none() && b.is_none(),
            };
            a.delete == b.delete && same(&a.kv, &b.kv) && previous
        };
        let flags = |response: &WatchResponse| {
            (response.created, response.canceled, response.fragment, response.compact_revision)
        };
        (self.revision, self.id, flags(self)) == (other.revision, other.id, flags(other))
            && self.cancel_reason == other.cancel_reason
            && self.unread == other.unread
            && self.events.len() == other.events.len()
            && self.events.iter().zip(&other.events).all(shared)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    pub delete: bool,
    /// The encoded pair; for a delete only key and mod_revision.
    pub kv: Bytes,
    /// The encoded previous pair.
    pub prev_kv: Option<Bytes>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_responses_share_all_only_if_their_fields_and_buffers_are_the_same() {
        let (kv, prev) = (Bytes::from(vec![1; 9]), Bytes::from(vec![2; 9]));
        let event = WatchEvent { delete: false, kv: kv.clone(), prev_kv: Some(prev) };
        let first = WatchResponse { events: vec![event.clone()], ..WatchResponse::default() };
        assert!(first.shares_all_of(&first.clone()));
        let events = [
            WatchEvent { delete: true, ..event.clone() },
            WatchEvent { kv: Bytes::copy_from_slice(&kv), ..event.clone() },
            WatchEvent { kv: kv.slice(..8), ..event.clone() },
            WatchEvent { prev_kv: None, ..event.clone() },
            WatchEvent { prev_kv: Some(kv), ..event.clone() },
        ];
        let others = events.map(|event| WatchResponse { events: vec![event], ..first.clone() });
        let fields = [
            WatchResponse { revision: Revision(1), ..first.clone() },
            WatchResponse { id: 1, ..first.clone() },
            WatchResponse { created: true, ..first.clone() },
            WatchResponse { canceled: true, ..first.clone() },
            WatchResponse { compact_revision: Revision(1), ..first.clone() },
            WatchResponse { cancel_reason: "why".to_owned(), ..first.clone() },
            WatchResponse { fragment: true, ..first.clone() },
            WatchResponse { events: vec![event.clone(), event], ..first.clone() },
            WatchResponse { events: Vec::new(), ..first.clone() },
        ];
        for other in others.iter().chain(&fields) {
            assert!(!first.shares_all_of(other) && !other.shares_all_of(&first), "{other:?}");
        }
    }
}
