//! Watches that continue after a lost connection.
//!
//! The commands `watch`, `lock` and `elect` use them. Laws: 1. all watches share one stream; when
//! it breaks, a new one continues after the last revision that was seen, at another member if there
//! is one, so that no change is lost or repeated; 2. if the server refuses or ends a watch, this is
//! reported once, with the reason, and the watch is removed; 3. an error of the stream that every
//! member would repeat ends all its watches; 4. if the server refuses a new watch because the
//! token has expired, a user logs in again, once.
//!
//! Worked example: a watch from revision 5 has seen revision 7 when its member is killed. It
//! continues at the next member with revision 8.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::client::{Answers, Client, Failure, Queue, error_text, has_login_ended};
use crate::method;

#[derive(Debug)]
pub struct Watches {
    client: Client,
    /// The requests, by the id of the watch. The client chooses the ids, so they stay the same
    /// after a reconnect.
    wanted: BTreeMap<i64, pb::WatchCreateRequest>,
    next_id: i64,
    stream: Option<Stream>,
    /// Messages that were received and not yet returned.
    told: VecDeque<WatchMessage>,
    /// The time since which members have answered only that there is no leader.
    leaderless: Option<Instant>,
    /// Whether the user has logged in again since the last watch was created (law 4).
    is_login_new: bool,
}

#[derive(Debug)]
struct Stream {
    asks: mpsc::Sender<pb::WatchRequest>,
    answers: Answers<pb::WatchResponse>,
    /// The watches that were requested and not answered yet, in order. A refusal does not name its
    /// watch.
    asked: VecDeque<i64>,
}

#[derive(Clone, Debug)]
pub struct WatchMessage {
    pub id: i64,
    pub answer: pb::WatchResponse,
    /// Why the watch has ended; `None` if it continues.
    pub end: Option<String>,
}

impl Watches {
    pub fn new(client: &Client) -> Watches {
        Watches {
            client: client.patient(),
            wanted: BTreeMap::new(),
            next_id: 1,
            stream: None,
            told: VecDeque::new(),
            leaderless: None,
            is_login_new: false,
        }
    }

    /// Adds a watch, and returns its id.
    pub fn add(&mut self, mut create: pb::WatchCreateRequest) -> i64 {
        let id = self.next_id;
        self.next_id += 1;
        create.watch_id = id;
        if let Some(stream) = &mut self.stream {
            stream.asked.push_back(id);
            self.send(RequestUnion::CreateRequest(create.clone()));
        }
        self.wanted.insert(id, create);
        id
    }

    pub fn is_empty(&self) -> bool {
        self.wanted.is_empty() && self.told.is_empty()
    }

    /// Sends a progress request. Its answer becomes a message for each watch.
    pub fn ask_progress(&mut self) {
        self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    }

    /// Sends a request, or drops it if the stream is broken or full. The next stream creates all
    /// watches again.
    fn send(&mut self, request: RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) };
        if self.stream.as_ref().is_some_and(|stream| stream.asks.try_send(request).is_err()) {
            self.stream = None;
        }
    }

    /// The next message of any watch. Waits for ever if there is no watch. Dropping the future
    /// loses no message.
    pub async fn next(&mut self) -> WatchMessage {
        loop {
            if let Some(told) = self.told.pop_front() {
                return told;
            }
            if self.wanted.is_empty() {
                std::future::pending::<()>().await;
            }
            self.advance_or_recover().await;
        }
    }

    /// Waits until the server has created or refused all watches. Returns the reason of a refusal.
    pub async fn created(&mut self) -> Result<(), String> {
        while !self.wanted.is_empty()
            && self.stream.as_ref().is_none_or(|stream| !stream.asked.is_empty())
        {
            self.advance_or_recover().await;
        }
        self.told.iter().find_map(|told| told.end.clone()).map_or(Ok(()), Err)
    }

    async fn advance_or_recover(&mut self) {
        if let Err(failure) = self.advance().await {
            self.stream = None;
            match self.is_final(&failure) {
                true => self.end_all(&error_text(&failure.status)),
                false => sleep(BETWEEN_STREAMS).await,
            }
        }
    }

    /// Opens the stream, or receives its next message.
    async fn advance(&mut self) -> Result<(), Failure> {
        let Some(stream) = &mut self.stream else {
            self.stream = Some(Stream::open(&self.client, &self.wanted).await?);
            return Ok(());
        };
        let message = stream.answers.next(&self.client).await?;
        let message = message.ok_or_else(|| Status::unavailable("the stream has ended"))?;
        self.leaderless = None;
        if message.created && !message.canceled {
            self.is_login_new = false;
        }
        let is_refused = message.created && has_login_ended(&message.cancel_reason);
        if is_refused && !self.is_login_new && self.client.has_password() {
            self.stream = None;
            self.client.log_out().await;
            self.is_login_new = true;
            return Ok(());
        }
        self.take(message);
        Ok(())
    }

    fn take(&mut self, answer: pb::WatchResponse) {
        let mut id = answer.watch_id;
        if answer.created
            && let Some(stream) = &mut self.stream
        {
            id = answered(&mut stream.asked, id);
        }
        if answer.compact_revision != 0 {
            self.wanted.remove(&id);
            return self.told.push_back(WatchMessage {
                id,
                answer,
                end: Some(COMPACTED.to_owned()),
            });
        }
        if answer.canceled {
            self.wanted.remove(&id);
            return self.end(id, &answer.cancel_reason);
        }
        // The answer to a progress request (id -1) applies to all watches.
        let ids = if id == -1 { self.wanted.keys().copied().collect() } else { vec![id] };
        for id in ids {
            let Some(create) = self.wanted.get_mut(&id) else { continue };
            create.start_revision = resume(create.start_revision, &answer);
            if !answer.created {
                self.told.push_back(WatchMessage { id, answer: answer.clone(), end: None });
            }
        }
    }

    /// Whether a failure is permanent. "No leader" counts as permanent only once it has lasted
    /// longer than an election.
    fn is_final(&mut self, failure: &Failure) -> bool {
        if failure.status.message() == NO_LEADER {
            return self.leaderless.get_or_insert_with(Instant::now).elapsed() > ELECTION_MAX;
        }
        !self.client.is_passing(failure) && failure.status.code() != Code::Internal
    }

    fn end_all(&mut self, reason: &str) {
        for id in std::mem::take(&mut self.wanted).into_keys() {
            self.end(id, reason);
        }
    }

    /// Reports the end of a watch, with the message of etcd's client.
    fn end(&mut self, id: i64, reason: &str) {
        let header = Some(pb::ResponseHeader::default());
        let answer = pb::WatchResponse { header, canceled: true, ..Default::default() };
        self.told.push_back(WatchMessage { id, answer, end: Some(reason.to_owned()) });
    }
}

/// Waits until a key with this prefix changes after `revision`. Returns false if the watch ends
/// instead.
pub async fn await_change(client: &Client, prefix: &[u8], revision: i64) -> bool {
    let (key, range_end) = (prefix.to_vec().into(), crate::prefix_end(prefix).into());
    let (mut watches, start_revision) = (Watches::new(client), revision + 1);
    watches.add(pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() });
    loop {
        let message = watches.next().await;
        if message.end.is_some() || !message.answer.events.is_empty() {
            return message.end.is_none();
        }
    }
}

impl Stream {
    async fn open(
        client: &Client,
        wanted: &BTreeMap<i64, pb::WatchCreateRequest>,
    ) -> Result<Stream, Failure> {
        let (asks, queue) = mpsc::channel(wanted.len() + ASKS_MAX);
        // Queues the requests before opening the stream, because the server sends its response
        // headers only with its first message.
        for create in wanted.values() {
            let request = Some(RequestUnion::CreateRequest(create.clone()));
            let sent = asks.try_send(pb::WatchRequest { request_union: request });
            sent.expect("the queue is new, and has room for all of them");
        }
        let answers = client.converse(&method::WATCH, Queue(queue)).await?;
        Ok(Stream { asks, answers, asked: wanted.keys().copied().collect() })
    }
}

/// Finds the watch that an answer with `id` belongs to. Looks up the id, because a proxy may
/// reorder answers. A refusal lacks the requested id, and belongs to the oldest request.
fn answered(asked: &mut VecDeque<i64>, id: i64) -> i64 {
    let at = asked.iter().position(|asked| *asked == id).unwrap_or(0);
    asked.remove(at).unwrap_or(id)
}

/// The revision at which a watch continues after this answer.
fn resume(start: i64, answer: &pb::WatchResponse) -> i64 {
    let revision = answer.header.as_ref().map_or(0, |header| header.revision);
    let seen = answer.events.iter().filter_map(|event| event.kv.as_ref());
    match seen.map(|kv| kv.mod_revision).max() {
        Some(seen) => start.max(seen + 1),
        // A creation's header revision moves only a watch that has no start revision.
        None if revision == 0 || (answer.created && start != 0) => start,
        None => start.max(revision + 1),
    }
}

/// The reason if the requested changes were compacted.
pub const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
/// The reason if no member has had a leader for some time.
pub const NO_LEADER: &str = "etcdserver: no leader";
/// How long a cluster may be without a leader before its watches end.
const ELECTION_MAX: Duration = Duration::from_secs(5);
/// How many further messages may wait to be sent.
const ASKS_MAX: usize = 64;
const BETWEEN_STREAMS: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_in_any_order_are_matched_to_their_watches() {
        let mut asked = VecDeque::from([1, 2, 3, 4]);
        assert_eq!([2, -1, 4, -1].map(|id| answered(&mut asked, id)), [2, 1, 4, 3]);
        assert_eq!(answered(&mut asked, 5), 5, "nobody has asked");
    }
}
