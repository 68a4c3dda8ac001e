//! Watches.
//!
//! Law: each watch has a connection of its own. Unread events fill the flow-control window of their
//! connection, and would otherwise hold up other calls and the renewals of leases.
//!
//! Worked example: a watch has returned the events up to revision 7 when its member is killed. It
//! continues at another member with revision 8.

use std::collections::VecDeque;

use futures_util::{Stream, stream};
use holdfast_client::watches::Watches;
use holdfast_core::id::Revision;
use holdfast_net::proto::{etcdserverpb as pb, mvccpb};
use mvccpb::event::EventType;
use tokio::time::timeout;

use super::Client;
use super::kv::{Entry, Keys};
use crate::error::Error;

impl Client {
    /// Watches one key, some [`Keys`], or what [`WatchOptions`] describe. The watch reports every
    /// change that is made after this call has returned.
    pub async fn watch(&self, options: impl Into<WatchOptions>) -> Result<Watch, Error> {
        let mut watches = Watches::new(&self.transport.with_own_connection());
        watches.add(options.into().0);
        let created = timeout(self.timeout, watches.created()).await.map_err(|_| Error::Timeout)?;
        created.map_err(|reason| Error::of_reason(&reason))?;
        Ok(Watch { watches, events: VecDeque::new(), end: None })
    }
}

/// The keys and the options of a watch.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct WatchOptions(pb::WatchCreateRequest);

impl WatchOptions {
    /// Watches these keys.
    pub fn new(keys: impl Into<Keys>) -> WatchOptions {
        let Keys { start: key, end: range_end } = keys.into();
        WatchOptions(pb::WatchCreateRequest { key, range_end, ..Default::default() })
    }

    /// Reports all changes after this revision, including past ones. Pass the revision of a
    /// [`Listing`](crate::Listing) to go on exactly where that read has ended.
    pub fn after(mut self, revision: Revision) -> WatchOptions {
        self.0.start_revision = revision.0.max(0).saturating_add(1);
        self
    }

    /// Reports the previous entry with each change.
    pub fn with_previous(mut self) -> WatchOptions {
        self.0.prev_kv = true;
        self
    }
}

impl<K: Into<Keys>> From<K> for WatchOptions {
    fn from(keys: K) -> WatchOptions {
        WatchOptions::new(keys)
    }
}

/// The changes of some keys, in order. When its member stops, the watch continues at another one,
/// and neither loses nor repeats a change. Dropping the watch cancels it.
#[derive(Debug)]
pub struct Watch {
    watches: Watches,
    events: VecDeque<Event>,
    end: Option<Error>,
}

impl Watch {
    /// Waits for the next change. Dropping the future loses no change.
    ///
    /// A transaction can change several keys. To apply all its changes together, or to resume with
    /// [`WatchOptions::after`], use [`Watch::next_revision`].
    ///
    /// # Errors
    /// The watch has ended, and later calls return the same error:
    /// - [`Error::Rejected`] with [`Rejection::Compacted`](crate::Rejection::Compacted): a
    ///   compaction has removed changes that the watch had not reported.
    /// - [`Error::Unavailable`]: the members have reported no leader for more than five seconds. While
    ///   no member can be reached, the watch waits without a limit, as in etcd's client.
    /// - [`Error::Stopped`].
    pub async fn next(&mut self) -> Result<Event, Error> {
        self.receive().await?;
        Ok(self.events.pop_front().expect("an event has arrived"))
    }

    /// Waits for the next revision that changes the watched keys. Returns that revision's changes,
    /// except those that [`Watch::next`] has already returned. Dropping the future loses no change.
    ///
    /// # Errors
    /// As for [`Watch::next`].
    pub async fn next_revision(&mut self) -> Result<Changes, Error> {
        self.receive().await?;
        // A member sends a revision in one message, unless the watch asks for fragments.
        let revision = self.events[0].entry.modified;
        let count = self.events.iter().take_while(|it| it.entry.modified == revision).count();
        Ok(Changes { revision, events: self.events.drain(..count).collect() })
    }

    /// The results of [`Watch::next_revision`] as a stream. It ends after the first error.
    pub fn into_stream(self) -> impl Stream<Item = Result<Changes, Error>> + Send + Unpin {
        Box::pin(stream::unfold(Some(self), |watch| async move {
            let mut watch = watch?;
            let changes = watch.next_revision().await;
            let rest = changes.is_ok().then_some(watch);
            Some((changes, rest))
        }))
    }

    /// Waits until there is an event.
    async fn receive(&mut self) -> Result<(), Error> {
        while self.events.is_empty() {
            if let Some(error) = &self.end {
                return Err(error.clone());
            }
            let message = self.watches.next().await;
            self.events.extend(message.answer.events.into_iter().map(Event::of));
            self.end = message.end.as_deref().map(Error::of_reason);
        }
        Ok(())
    }
}

/// What one revision has changed in the watched keys.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Changes {
    /// The revision. A watch [after](WatchOptions::after) it goes on without a gap.
    pub revision: Revision,
    /// The changes, in the order of their operations. There is at least one.
    pub events: Vec<Event>,
}

/// One change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// Whether the key was put or deleted.
    pub kind: EventKind,
    /// The entry after the change. After a delete, only its `key` and `modified` are set.
    pub entry: Entry,
    /// The entry before the change, if there was one and [`WatchOptions::with_previous`] has asked
    /// for it.
    pub previous: Option<Entry>,
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or overwritten.
    Put,
    /// The key was deleted, or its lease has ended.
    Delete,
}

impl Event {
    fn of(event: mvccpb::Event) -> Event {
        let kind = match event.r#type() {
            EventType::Put => EventKind::Put,
            EventType::Delete => EventKind::Delete,
        };
        let entry = Entry::of(event.kv.unwrap_or_default());
        Event { kind, entry, previous: event.prev_kv.map(Entry::of) }
    }
}
