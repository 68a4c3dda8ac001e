//! Lets the watches of clients share watches of the proxy, and determines the answers to each
//! client.
//!
//! A *source* is a watch that the proxy itself has at a member. Watches of the same range, with the
//! same filters and the same token, share a source. This is a state machine: it takes the messages
//! of clients and members, and returns [`Step`]s that the caller carries out.
//!
//! [`super::watching`] has the connections, and [`super::space`] the namespace. A watch gets here only
//! after a member has permitted it ([`super::admission`]).
//!
//! Laws:
//!  1. A client gets every event of its watch from the first revision on, once, in order, until it
//!     gets the end of the watch.
//!  2. A watch may share a source if the source will still deliver every event that the watch
//!     lacks: the source starts at the watch's next revision or before, and has not delivered an
//!     event of that revision or a later one. The source must not be behind the watch, because old
//!     events would delay new ones.
//!  3. No events are buffered for a slow client. Its watches leave their sources. When the client
//!     has read its messages, its watches continue at the first revision that they lack.
//!  4. A source without watches is closed.
//!  5. A compaction ends only those watches of a source that lack events from before the compacted
//!     revision.
//!  6. If a member refuses the token of a source, or demands one, the calls of its watches end. These
//!     watches were created before, so their clients do not expect a refusal. They log in again, and
//!     continue in a new call.
//!  7. The watches of a source have one token, and so one user. If a member cancels the source because
//!     that user has lost the permission, exactly these watches end.
//!
//! Worked example: 100 clients watch the prefix `a` and share one source. A client comes back after
//! a pause and wants the events since revision 70, while the source is at 90. It gets a source of
//! its own, which delivers the revisions 70 to 90. Then it shares the first source.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use holdfast_client::client::has_login_ended;
use holdfast_net::call::StreamId;
use holdfast_net::payload::{Payload, PayloadBuilder};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::Event;
use prost::Message;

/// The properties that watches must have in common to share a source (the proxy's watch at a member).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kind {
    /// The token, whose permissions count.
    pub token: Option<String>,
    /// The encoded watch request, without the fields in which the sharing watches may differ.
    request: Vec<u8>,
}

/// A watch of a client: its call, and its id within the call.
pub(super) type WatchId = (StreamId, i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SourceId(pub u64);

#[derive(Debug)]
pub(super) enum Step {
    Tell(StreamId, Payload),
    /// Open a source (the proxy's watch at a member). [`Watches::restart`] returns its request.
    Open(SourceId),
    Close(SourceId),
    AskProgress(SourceId),
    /// End a client's call, so that the client logs in again (law 6).
    LogOut(StreamId),
}

struct Watch {
    kind: Rc<Kind>,
    /// The first revision whose events the client lacks.
    next: i64,
    wants_progress: bool,
    /// Whether `next` has advanced by a report of progress that the client did not get.
    has_untold_progress: bool,
    source: Option<SourceId>,
}

struct Source {
    kind: Rc<Kind>,
    /// The source delivers every event from this revision on.
    from: i64,
    /// The revision of the newest event that the source has delivered.
    last: i64,
    /// The source has delivered every event up to this revision.
    done: i64,
    /// The member's revision when it created the source's watch.
    goal: i64,
    is_created: bool,
    watches: BTreeSet<WatchId>,
}

impl Source {
    /// Whether the source has delivered all events up to `goal`, so that all further events are new.
    fn is_current(&self) -> bool {
        self.is_created && self.done >= self.goal
    }
}

#[derive(Default)]
struct Client {
    is_full: bool,
    /// The newest known revision when the client sent its progress request. `None` if no such
    /// request is open.
    asked: Option<i64>,
    next_id: i64,
    /// The watches that a member has ended. As at a member, they keep their ids until they are cancelled.
    ended: BTreeSet<i64>,
}

/// The watches of all clients, and their sources (the proxy's watches at members).
#[derive(Default)]
pub(super) struct Watches {
    clients: BTreeMap<StreamId, Client>,
    watches: BTreeMap<WatchId, Watch>,
    sources: BTreeMap<SourceId, Source>,
    /// The sources of each kind. The first source that has caught up takes over the watches of the
    /// other sources.
    kinds: BTreeMap<Rc<Kind>, Vec<SourceId>>,
    next_source: u64,
    /// The number of event responses that members did not have to send, because clients share a source.
    saved: u64,
    steps: VecDeque<Step>,
    /// The newest revision in any answer.
    seen: i64,
    /// The header of the newest answer, for the proxy's own answers.
    header: pb::ResponseHeader,
}

impl Watches {
    pub(super) fn step(&mut self) -> Option<Step> {
        self.steps.pop_front()
    }

    /// The number of watches, and the number of sources.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.watches.len(), self.sources.len())
    }

    /// The number of answers with events that members did not have to send.
    pub(super) fn saved(&self) -> u64 {
        self.saved
    }

    pub(super) fn header(&self) -> pb::ResponseHeader {
        self.header
    }

    /// The calls that have a watch on this source.
    pub(super) fn streams(&self, id: SourceId) -> BTreeSet<StreamId> {
        let watches = self.sources.get(&id).map(|source| &source.watches);
        watches.into_iter().flatten().map(|(stream, _)| *stream).collect()
    }

    /// Records the header of an answer, if it is the newest.
    pub(super) fn note(&mut self, header: &pb::ResponseHeader) {
        if header.revision >= self.seen {
            self.seen = header.revision;
            self.header = *header;
        }
    }

    /// Records the header of a linearizable answer. `known` is the newest revision that was known before
    /// the request. A lower revision in the header shows that the cluster was restored from a backup.
    pub(crate) fn note_linearizable(&mut self, header: &pb::ResponseHeader, known: i64) {
        if header.revision < known {
            self.seen = 0;
        }
        self.note(header);
    }

    /// Adds a watch that a member has permitted.
    pub(super) fn create(
        &mut self,
        stream: StreamId,
        token: Option<String>,
        ask: pb::WatchCreateRequest,
    ) {
        let client = self.clients.entry(stream).or_default();
        let is_taken = |id| self.watches.contains_key(&(stream, id)) || client.ended.contains(&id);
        let mut id = ask.watch_id;
        if id == 0 {
            id = (client.next_id..).find(|id| !is_taken(*id)).unwrap_or_default();
            client.next_id = id + 1;
        } else if is_taken(id) {
            let reason = "mvcc: duplicate watch ID provided on the WatchStream";
            return self.refuse(stream, reason);
        }
        let next = if ask.start_revision == 0 { self.seen + 1 } else { ask.start_revision };
        let wants_progress = ask.progress_notify;
        let common = pb::WatchCreateRequest {
            start_revision: 0,
            progress_notify: true,
            watch_id: 0,
            // Members need not split large answers: the connection to the client takes messages of
            // any size.
            fragment: false,
            ..ask
        };
        let kind = Rc::new(Kind { token, request: common.encode_to_vec() });
        let kind = self.kinds.get_key_value(&kind).map_or(kind.clone(), |(known, _)| known.clone());
        let watch = Watch { kind, next, wants_progress, has_untold_progress: false, source: None };
        self.watches.insert((stream, id), watch);
        self.tell(stream, &pb::WatchResponse { watch_id: id, created: true, ..Default::default() });
        self.join((stream, id));
    }

    pub(super) fn cancel(&mut self, stream: StreamId, id: i64) {
        let has_ended =
            self.clients.get_mut(&stream).is_some_and(|client| client.ended.remove(&id));
        if has_ended || self.watches.contains_key(&(stream, id)) {
            self.part((stream, id));
            self.watches.remove(&(stream, id));
            let answer = pb::WatchResponse { watch_id: id, canceled: true, ..Default::default() };
            self.tell(stream, &answer);
        }
    }

    /// Handles a client's progress request. As at a member, a call without watches gets no answer.
    pub(super) fn ask_progress(&mut self, stream: StreamId) {
        if self.ids_of(stream).is_empty() {
            return;
        }
        let seen = self.seen;
        self.clients.entry(stream).or_default().asked = Some(seen);
        self.ask_again(stream);
        self.answer_progress(stream);
    }

    /// Whether a member has ever permitted a watch of this call.
    pub(crate) fn has_admitted(&self, stream: StreamId) -> bool {
        self.clients.contains_key(&stream)
    }

    pub(crate) fn awaits_progress(&self, stream: StreamId) -> bool {
        self.clients.get(&stream).is_some_and(|client| client.asked.is_some())
    }

    /// Repeats a client's progress request to the members, in case they were behind the last time,
    /// or the request was lost.
    pub(super) fn ask_again(&mut self, stream: StreamId) {
        if !self.awaits_progress(stream) {
            return;
        }
        let of_client = self.watches.range((stream, i64::MIN)..=(stream, i64::MAX));
        let sources: BTreeSet<SourceId> = of_client.filter_map(|(_, watch)| watch.source).collect();
        self.steps.extend(sources.into_iter().map(Step::AskProgress));
    }

    pub(super) fn leave(&mut self, stream: StreamId) {
        for id in self.ids_of(stream) {
            self.part(id);
            self.watches.remove(&id);
        }
        self.clients.remove(&stream);
    }

    /// Detaches the watches of a slow client from their sources, so that no events pile up (law 3).
    pub(super) fn fill(&mut self, stream: StreamId) {
        if let Some(client) = self.clients.get_mut(&stream) {
            client.is_full = true;
            self.ids_of(stream).into_iter().for_each(|id| self.part(id));
        }
    }

    /// Resumes the watches of a slow client that has read its messages.
    pub(super) fn drain(&mut self, stream: StreamId) {
        let Some(client) = self.clients.get_mut(&stream) else { return };
        if std::mem::take(&mut client.is_full) {
            self.ids_of(stream).into_iter().for_each(|id| self.join(id));
        }
    }

    /// Returns the token and the request for a source, at its start and after each reconnect. The
    /// source begins at the first revision that one of its watches lacks.
    pub(super) fn restart(
        &mut self,
        id: SourceId,
    ) -> Option<(Option<String>, pb::WatchCreateRequest)> {
        let source = self.sources.get_mut(&id)?;
        let watches = source.watches.iter().filter_map(|id| self.watches.get(id));
        let from = watches.map(|watch| watch.next).min()?;
        (source.from, source.last, source.done, source.is_created) = (from, 0, from - 1, false);
        let request = pb::WatchCreateRequest::decode(&source.kind.request[..]);
        let mut request = request.expect("it was encoded here");
        // Members report no progress for a watch that starts after their newest revision. So such a
        // source starts one revision earlier.
        request.start_revision = if from - 1 == self.seen { self.seen.max(1) } else { from };
        Some((source.kind.token.clone(), request))
    }

    /// Whether a source exists only until its watches have caught up with the main source. The
    /// caller regularly sends progress requests for such a source.
    pub(super) fn is_second(&self, id: SourceId) -> bool {
        self.sources.get(&id).is_some_and(|source| self.main(&source.kind) != Some(id))
    }

    /// The main source of a kind, which takes over the watches of the other sources.
    fn main(&self, kind: &Rc<Kind>) -> Option<SourceId> {
        let is_current = |id: &SourceId| self.sources.get(id).is_some_and(Source::is_current);
        self.kinds.get(kind)?.iter().copied().find(is_current)
    }

    /// Handles a member's answer for a source.
    pub(super) fn hear(&mut self, id: SourceId, answer: pb::WatchResponse) {
        let header = answer.header.unwrap_or_default();
        self.note(&header);
        if !self.sources.contains_key(&id) {
            return;
        }
        if answer.canceled || answer.compact_revision != 0 {
            return self.end(id, &answer);
        }
        if answer.created {
            self.begin(id, header.revision);
        } else if answer.events.is_empty() {
            self.progress(id, header);
        } else {
            self.bring(id, &header, &answer.events);
        }
        self.merge(id);
    }

    /// Closes a source. Returns the calls of its watches, which the caller must end.
    pub(super) fn lose(&mut self, id: SourceId) -> BTreeSet<StreamId> {
        let streams = self.streams(id);
        self.close(id);
        streams
    }

    fn ids_of(&self, stream: StreamId) -> Vec<WatchId> {
        let range = self.watches.range((stream, i64::MIN)..=(stream, i64::MAX));
        range.map(|(id, _)| *id).collect()
    }

    /// Whether a watch can use a source: the source will still deliver every event that the watch
    /// lacks, and does not lag behind the watch (law 2).
    fn fits(watch: &Watch, source: &Source) -> bool {
        let is_behind = !source.is_current() && source.done + 1 < watch.next;
        source.from <= watch.next && source.last < watch.next && !is_behind
    }

    /// Lets a watch share a source, or opens one for it.
    fn join(&mut self, id: WatchId) {
        let Some(watch) = self.watches.get_mut(&id) else { return };
        if self.clients.get(&id.0).is_some_and(|client| client.is_full) || watch.source.is_some() {
            return;
        }
        let sources = self.kinds.entry(watch.kind.clone()).or_default();
        let found = sources
            .iter()
            .copied()
            .find(|id| self.sources.get(id).is_some_and(|source| Watches::fits(watch, source)));
        let source = found.unwrap_or_else(|| {
            self.next_source += 1;
            let new = SourceId(self.next_source);
            sources.push(new);
            let source = Source {
                kind: watch.kind.clone(),
                from: watch.next,
                last: 0,
                done: watch.next - 1,
                goal: 0,
                is_created: false,
                watches: BTreeSet::new(),
            };
            self.sources.insert(new, source);
            self.steps.push_back(Step::Open(new));
            new
        });
        watch.source = Some(source);
        self.sources.get_mut(&source).expect("it was found, or made").watches.insert(id);
    }

    /// Takes a watch off its source, and closes the source if that was its last watch.
    fn part(&mut self, id: WatchId) {
        let source = self.watches.get_mut(&id).and_then(|watch| watch.source.take());
        let Some(source) = source else { return };
        if let Some(known) = self.sources.get_mut(&source) {
            known.watches.remove(&id);
            if known.watches.is_empty() {
                self.close(source);
            }
        }
    }

    fn close(&mut self, id: SourceId) {
        let Some(source) = self.sources.remove(&id) else { return };
        for watch in source.watches {
            if let Some(watch) = self.watches.get_mut(&watch) {
                watch.source = None;
            }
        }
        if let Some(sources) = self.kinds.get_mut(&source.kind) {
            sources.retain(|other| *other != id);
            if sources.is_empty() {
                self.kinds.remove(&source.kind);
            }
        }
        self.steps.push_back(Step::Close(id));
    }

    /// Handles a member's confirmation that it has created a source's watch. Each reconnect brings
    /// a new one.
    fn begin(&mut self, id: SourceId, revision: i64) {
        let Some(source) = self.sources.get_mut(&id) else { return };
        (source.is_created, source.goal) = (true, revision);
        if !source.is_current() {
            self.steps.push_back(Step::AskProgress(id));
        }
    }

    /// Passes events on to the watches of a source. They arrive in the order of their revisions,
    /// and those of one revision arrive together.
    fn bring(&mut self, id: SourceId, header: &pb::ResponseHeader, events: &[Event]) {
        let Some(source) = self.sources.get_mut(&id) else { return };
        let Some(newest) = events.iter().map(revision).max() else { return };
        (source.last, source.done) = (source.last.max(newest), source.done.max(newest));
        let watches = source.watches.clone();
        self.saved += (watches.len() as u64).saturating_sub(1);
        let all = encode(events);
        let oldest = events.iter().map(revision).min().unwrap_or(newest);
        let mut streams = BTreeSet::new();
        for (stream, watch_id) in watches {
            let Some(watch) = self.watches.get_mut(&(stream, watch_id)) else { continue };
            let news = match watch.next {
                next if next > newest => continue,
                next if next <= oldest => all.clone(),
                next => {
                    let news = events.iter().filter(|event| revision(event) >= next);
                    encode(&news.cloned().collect::<Vec<_>>())
                }
            };
            (watch.next, watch.has_untold_progress) = (newest + 1, false);
            let head = pb::WatchResponse { header: Some(*header), watch_id, ..Default::default() };
            let mut message = PayloadBuilder::sharing(BytesMut::new());
            message.extend_from_slice(&head.encode_to_vec());
            message.share(&news);
            self.steps.push_back(Step::Tell(stream, message.finish().0));
            streams.insert(stream);
        }
        streams.into_iter().for_each(|stream| self.answer_progress(stream));
    }

    /// Notes that a source has delivered everything up to a revision.
    fn progress(&mut self, id: SourceId, header: pb::ResponseHeader) {
        let Some(source) = self.sources.get_mut(&id) else { return };
        let revision = header.revision;
        source.done = source.done.max(revision);
        let mut streams = BTreeSet::new();
        for (stream, watch_id) in source.watches.clone() {
            let Some(watch) = self.watches.get_mut(&(stream, watch_id)) else { continue };
            // A watch that starts at a later revision is not told of this progress.
            if watch.next > revision + 1 {
                continue;
            }
            watch.has_untold_progress |= watch.next <= revision && !watch.wants_progress;
            watch.next = revision + 1;
            streams.insert(stream);
            if watch.wants_progress {
                let header = Some(header);
                self.tell(stream, &pb::WatchResponse { header, watch_id, ..Default::default() });
            }
        }
        streams.into_iter().for_each(|stream| self.answer_progress(stream));
    }

    /// Answers a client's progress request, once all its watches have caught up.
    fn answer_progress(&mut self, stream: StreamId) {
        let asked = self.clients.get(&stream).and_then(|client| client.asked);
        let Some(asked) = asked else { return };
        let of_client = self.watches.range((stream, i64::MIN)..=(stream, i64::MAX));
        let reached = of_client.map(|(_, watch)| watch.next - 1).min().unwrap_or(asked);
        if reached < asked {
            return;
        }
        if let Some(client) = self.clients.get_mut(&stream) {
            client.asked = None;
        }
        // A watch that starts in the future must not raise the revision in the answer.
        let header = pb::ResponseHeader { revision: reached.min(self.seen), ..self.header };
        let answer = pb::WatchResponse { header: Some(header), watch_id: -1, ..Default::default() };
        self.tell(stream, &answer);
    }

    /// Moves watches that have caught up to the main source.
    fn merge(&mut self, id: SourceId) {
        let Some(source) = self.sources.get(&id) else { return };
        let Some(first) = self.main(&source.kind) else { return };
        let (main, all) = (&self.sources[&first], &self.kinds[&source.kind]);
        let mut moved = Vec::new();
        for other in all.iter().filter(|other| **other != first) {
            let other = &self.sources[other];
            let fits = |id: &&WatchId| {
                self.watches.get(*id).is_some_and(|watch| Watches::fits(watch, main))
            };
            moved.extend(other.watches.iter().filter(fits).copied());
        }
        for id in moved {
            self.part(id);
            if let (Some(watch), Some(main)) =
                (self.watches.get_mut(&id), self.sources.get_mut(&first))
            {
                watch.source = Some(first);
                main.watches.insert(id);
            }
        }
    }

    /// Handles a source that a member has refused or cancelled. Its watches end, with two
    /// exceptions. After a compaction, unaffected watches go on (law 5). If the login has ended,
    /// the clients are made to log in again (law 6).
    fn end(&mut self, id: SourceId, why: &pb::WatchResponse) {
        let watches = self.sources.get(&id).map(|source| source.watches.clone());
        let watches = watches.unwrap_or_default();
        self.close(id);
        if has_login_ended(&why.cancel_reason) {
            return self.log_out(&watches);
        }
        for (stream, watch_id) in watches {
            let next = self.watches.get(&(stream, watch_id)).map_or(0, |watch| watch.next);
            if why.compact_revision != 0 && next >= why.compact_revision {
                self.join((stream, watch_id));
                continue;
            }
            self.watches.remove(&(stream, watch_id));
            self.clients.entry(stream).or_default().ended.insert(watch_id);
            let answer = pb::WatchResponse {
                header: why.header,
                watch_id,
                canceled: true,
                compact_revision: why.compact_revision,
                cancel_reason: why.cancel_reason.clone(),
                ..Default::default()
            };
            self.tell(stream, &answer);
        }
    }

    /// Removes the clients of these watches, and ends their calls.
    fn log_out(&mut self, watches: &BTreeSet<WatchId>) {
        for stream in watches.iter().map(|(stream, _)| *stream).collect::<BTreeSet<_>>() {
            // An idle client would otherwise resume at an old revision, which may be compacted.
            for id in self.ids_of(stream) {
                let Watch { next, has_untold_progress: true, .. } = self.watches[&id] else {
                    continue;
                };
                let header = Some(pb::ResponseHeader { revision: next - 1, ..self.header });
                self.tell(
                    stream,
                    &pb::WatchResponse { header, watch_id: id.1, ..Default::default() },
                );
            }
            self.leave(stream);
            self.steps.push_back(Step::LogOut(stream));
        }
    }

    /// Refuses a client's request for a watch.
    pub(super) fn refuse(&mut self, stream: StreamId, reason: &str) {
        let answer = pb::WatchResponse {
            watch_id: -1,
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..Default::default()
        };
        self.tell(stream, &answer);
    }

    fn tell(&mut self, stream: StreamId, answer: &pb::WatchResponse) {
        let mut answer = answer.clone();
        answer.header.get_or_insert(self.header);
        self.steps.push_back(Step::Tell(stream, Bytes::from(answer.encode_to_vec()).into()));
    }
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Encodes only the events of a response. Protobuf lets them be concatenated with the other fields.
fn encode(events: &[Event]) -> Bytes {
    pb::WatchResponse { events: events.to_vec(), ..Default::default() }.encode_to_vec().into()
}

#[cfg(test)]
mod tests;
