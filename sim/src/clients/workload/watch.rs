//! Clients that watch keys. Each has one stream with several watchers.
//!
//! When the stream breaks, or sometimes without a reason, the client opens a stream to another
//! member. There it resumes each watcher after the last revision that the watcher has received.
//!
//! The client does not check the events. It passes each [`Notice`] to the checkers.
//!
//! Laws:
//!  1. A watcher keeps its number for the whole run, across all its streams.
//!  2. `next` is the first revision that the watcher has not received. It resumes there.
//!
//! Worked example: watcher 1.0 has received revision 17 when its member crashes. It resumes on
//! member 2 with the start revision 18.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Revision;
use holdfast_core::support::rng::Rng;
use holdfast_core::watch::{WatchCreate, WatchRequest, WatchResponse};
use holdfast_member::auth::Credential;

use super::{kv, lease};
use crate::clients::history::OpId;
use crate::clients::pair::Pair;
use crate::config::{RngPurpose, SeedConfig};
use crate::model::Model;

/// The most progress requests that may be unanswered at the end of a run. A client sends one every second.
const UNHEARD_MAX: u32 = 4;

/// Identifies a watcher for the whole run, by its client and its index in the client.
pub type WatcherId = (usize, usize);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchSpec {
    pub id: WatcherId,
    pub keys: KeyRange,
    pub no_put: bool,
    pub no_delete: bool,
    pub prev_kv: bool,
    pub progress_notify: bool,
    /// Allows the server to split large responses into fragments.
    pub fragment: bool,
}

impl WatchSpec {
    /// Whether the watcher must receive a change.
    pub fn wants(&self, key: &[u8], delete: bool) -> bool {
        self.keys.contains(key) && !(if delete { self.no_delete } else { self.no_put })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedEvent {
    pub revision: Revision,
    pub key: Bytes,
    pub delete: bool,
    /// The encoded pair.
    pub kv: Bytes,
    /// The encoded previous pair.
    pub prev: Option<Bytes>,
}

/// What a response says about a watcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The watcher was created.
    Created {
        /// The first revision that the watcher will receive.
        from: Revision,
        /// Whether the watcher existed before, on another stream or the same.
        resumed: bool,
        /// Whether the client has chosen the start revision.
        chosen: bool,
    },
    /// The member refuses to create the watcher, for this reason.
    Refused(String),
    /// The member ends the watcher, because its user may not read the keys any more.
    Denied,
    Events(Vec<ReceivedEvent>),
    /// The watcher has received all events up to this revision.
    Progress(Revision),
    /// The member ends the watcher, because the next revision is compacted.
    Compacted {
        /// The first revision that a new watcher can receive.
        begins: Revision,
        /// The first revision that the watcher has missed.
        owed: Revision,
    },
}

/// Describes how a member has broken the protocol.
pub type Breach = String;

struct Watcher {
    spec: WatchSpec,
    /// The first revision that the watcher has not received, or 0 if it is unknown.
    next: Revision,
    /// The start revision that the client has chosen on the present stream, or 0 if the watcher
    /// started at the newest revision.
    chosen: Revision,
    /// Whether the watcher exists on the present stream.
    alive: bool,
    lived: bool,
    /// Whether the member has ended the watcher on the present stream.
    ended: bool,
    /// Whether the member has refused the last request to create the watcher, or denied it since.
    refused: bool,
    /// Whether the client has cancelled the watcher.
    unwanted: bool,
    /// The events of a response whose last fragment has not arrived.
    pieces: Vec<ReceivedEvent>,
}

impl Watcher {
    fn new(spec: WatchSpec, next: Revision) -> Watcher {
        let pieces = Vec::new();
        Watcher {
            spec,
            next,
            chosen: Revision(0),
            alive: false,
            lived: false,
            ended: false,
            refused: false,
            unwanted: false,
            pieces,
        }
    }
}

pub struct WatchClient {
    rng: Rng,
    /// Draws the watchers that are added later.
    extra: Rng,
    /// The number of ordinary keys in use.
    keys: u64,
    number: usize,
    watchers: Vec<Watcher>,
    pub member: usize,
    /// The number of the present stream, if there is one. Each client numbers its streams.
    pub stream: Option<u64>,
    streams: u64,
    /// The user whose token the stream has, in seeds with users.
    pub user: Option<String>,
    /// The token of the stream.
    pub by: Credential,
    /// The login that returned the token.
    pub login: Option<OpId>,
    /// The watchers whose create requests on this stream are still unanswered, in order.
    asked: VecDeque<usize>,
    /// The member refuses the token, so the client must open a stream with another one.
    must_leave: bool,
    /// The number of unanswered progress requests that were sent after the faults ended.
    pub unheard: u32,
}

impl WatchClient {
    /// Creates a client with a random generator of its own.
    pub fn new(swarm: &SeedConfig, number: usize) -> WatchClient {
        let mut rng = RngPurpose::Workload.rng(swarm.seed).fork(1_000 + number as u64);
        let count = rng.between(1, 4) as usize;
        let mut extra = RngPurpose::Workload.rng(swarm.seed).fork(3_000 + number as u64);
        let watchers = (0..count).map(|place| {
            let spec = draw_spec(&mut rng, (number, place), swarm);
            Watcher::new(WatchSpec { fragment: extra.chance(50), ..spec }, Revision(0))
        });
        WatchClient {
            watchers: watchers.collect(),
            keys: swarm.work.keys,
            member: rng.below(swarm.members as u64) as usize,
            number,
            rng,
            extra,
            stream: None,
            streams: 0,
            user: None,
            by: Credential::None,
            login: None,
            asked: VecDeque::new(),
            must_leave: false,
            unheard: 0,
        }
    }

    /// Opens a new stream to a random member, and requests all watchers there.
    pub fn open(&mut self, members: usize) -> Vec<WatchRequest> {
        self.member = self.rng.below(members as u64) as usize;
        self.streams += 1;
        self.stream = Some(self.streams);
        self.asked.clear();
        (self.must_leave, self.unheard) = (false, 0);
        for watcher in &mut self.watchers {
            (watcher.alive, watcher.ended, watcher.unwanted) = (false, false, false);
            watcher.pieces.clear();
        }
        (0..self.watchers.len()).map(|place| self.create(place)).collect()
    }

    pub fn lost(&mut self) {
        self.stream = None;
    }

    /// The client's next requests on its stream, or `None` if it leaves the stream for another
    /// member.
    pub fn act(&mut self, known: super::KnownRevisions) -> Option<Vec<WatchRequest>> {
        let mut requests = match self.rng.below(100) {
            0..=3 => return None,
            _ if self.must_leave => return None,
            4..=40 => vec![WatchRequest::Progress],
            _ => self.revive(),
        };
        requests.extend(self.come_late(known));
        Some(requests)
    }

    /// Re-creates the watchers that the member has ended.
    pub fn revive(&mut self) -> Vec<WatchRequest> {
        let mut requests = Vec::new();
        for place in 0..self.watchers.len() {
            if std::mem::take(&mut self.watchers[place].ended) {
                self.watchers[place].unwanted = true;
                requests.push(WatchRequest::Cancel { id: wire_id(place) });
                requests.push(self.create(place));
            }
        }
        requests
    }

    fn create(&mut self, place: usize) -> WatchRequest {
        let watcher = &self.watchers[place];
        self.asked.push_back(place);
        WatchRequest::Create(WatchCreate {
            id: wire_id(place),
            keys: watcher.spec.keys.clone(),
            start: watcher.next.0,
            progress_notify: watcher.spec.progress_notify,
            no_put: watcher.spec.no_put,
            no_delete: watcher.spec.no_delete,
            prev_kv: watcher.spec.prev_kv,
            fragment: watcher.spec.fragment,
        })
    }

    /// Adds a watcher. Most of these start at the compacted revision, the oldest one that can be
    /// watched, or a little later. Some start at a future revision.
    fn come_late(&mut self, known: super::KnownRevisions) -> Option<WatchRequest> {
        let place = self.watchers.len();
        if place >= WATCHERS_MAX || known.compacted < 1 || !self.extra.chance(25) {
            return None;
        }
        let later = if self.extra.chance(70) { 0 } else { self.extra.below(20) as i64 };
        let start = match self.extra.chance(20) {
            true => known.revision + self.extra.between(1, 30) as i64,
            false => (known.compacted + later).min(known.revision),
        };
        let spec = WatchSpec {
            id: (self.number, place),
            fragment: self.extra.chance(50),
            ..spec_of(&mut self.extra, self.keys)
        };
        self.watchers.push(Watcher::new(spec, Revision(start)));
        Some(self.create(place))
    }

    /// The watchers, each with the first revision that it has not received. Leaves out refused
    /// watchers, which receive nothing.
    pub fn watchers(&self) -> impl Iterator<Item = (&WatchSpec, Revision)> {
        let owed = self.watchers.iter().filter(|watcher| !watcher.refused);
        owed.map(|watcher| (&watcher.spec, watcher.next))
    }

    /// Whether the member must answer a progress request. It must if the stream has a watcher, and
    /// no watcher waits for its creation or for a future start revision.
    pub fn is_current(&self, newest: Revision) -> bool {
        let mut alive = self.watchers.iter().filter(|watcher| watcher.alive).peekable();
        let any = alive.peek().is_some();
        any && self.asked.is_empty() && alive.all(|watcher| watcher.chosen <= newest)
    }

    /// Describes what the client still waits for, if anything.
    pub fn missing_events(&self, model: &Model) -> Option<String> {
        let owed = self.watchers().find_map(|(spec, next)| {
            let mut changes = model.changes_from(next).iter();
            let missed = changes.find(|change| spec.wants(&change.key, change.delete))?;
            (next.0 > 0).then(|| (spec.id, next, missed.at, missed.key.clone()))
        });
        if let Some((id, next, at, key)) = owed {
            return Some(format!("watcher {id:?} waits at {next} for {key:?} at {at}"));
        }
        let (client, times) = (self.number, self.unheard);
        (times > UNHEARD_MAX && self.is_current(model.revision()))
            .then(|| format!("watching client {client} has asked {times} times how far it is"))
    }

    /// The options of the watcher with this id in the protocol.
    pub fn spec(&self, id: i64) -> &WatchSpec {
        &self.watchers[id as usize - 1].spec
    }

    /// Handles a response on the stream, and adds what it says about watchers to `notices`.
    ///
    /// # Errors
    /// The response breaks the protocol.
    pub fn receive(
        &mut self,
        response: &WatchResponse,
        notices: &mut Vec<(WatchSpec, Notice)>,
    ) -> Result<(), Breach> {
        if response.id == -1 {
            if response.created || response.canceled {
                return self.refused(&response.cancel_reason, notices);
            }
            self.unheard = 0;
            for watcher in self.watchers.iter_mut().filter(|watcher| watcher.alive) {
                watcher.progress(response.revision, notices);
            }
            return Ok(());
        }
        let number = self.number;
        let watcher = usize::try_from(response.id - 1).ok().and_then(|n| self.watchers.get_mut(n));
        let watcher = watcher
            .ok_or_else(|| format!("client {number} has no watcher numbered {}", response.id))?;
        if response.created && self.asked.pop_front() != Some(watcher.spec.id.1) {
            return Err(format!("watcher {:?} is created out of turn", watcher.spec.id));
        }
        watcher.receive(response, notices)
    }

    /// Handles a refused creation. The response has no watcher id, so it is for the oldest open request.
    fn refused(
        &mut self,
        reason: &str,
        notices: &mut Vec<(WatchSpec, Notice)>,
    ) -> Result<(), Breach> {
        let Some(place) = self.asked.pop_front() else {
            return Err(format!("client {} is refused what it did not ask: {reason}", self.number));
        };
        let watcher = &mut self.watchers[place];
        (watcher.alive, watcher.ended, watcher.refused) = (false, true, true);
        notices.push((watcher.spec.clone(), Notice::Refused(reason.to_owned())));
        self.must_leave |= !reason.contains(Rejection::PermissionDenied.text());
        Ok(())
    }
}

/// Whether the response cancels a watcher with `DataLoss`, because a value stays damaged.
pub(crate) fn is_for_damage(response: &WatchResponse) -> bool {
    response.canceled && response.cancel_reason.contains("code = DataLoss")
}

impl Watcher {
    fn receive(
        &mut self,
        response: &WatchResponse,
        notices: &mut Vec<(WatchSpec, Notice)>,
    ) -> Result<(), Breach> {
        if response.created {
            let chosen = self.next.0 > 0;
            self.chosen = self.next;
            if !chosen {
                self.next = response.revision.next();
            }
            let notice = Notice::Created { from: self.next, resumed: self.lived, chosen };
            (self.alive, self.lived) = (true, true);
            (self.refused, self.unwanted) = (false, false);
            self.pieces.clear();
            notices.push((self.spec.clone(), notice));
        } else if response.canceled {
            if response.compact_revision.0 > 0 {
                let begins = response.compact_revision;
                let notice = Notice::Compacted { begins, owed: self.next };
                notices.push((self.spec.clone(), notice));
                self.next = self.next.max(begins);
                self.ended = true;
            } else if is_for_damage(response) {
                self.ended = true;
            } else if response.cancel_reason.ends_with(Rejection::PermissionDenied.text()) {
                notices.push((self.spec.clone(), Notice::Denied));
                (self.ended, self.refused) = (true, true);
            } else if !self.unwanted {
                let (id, reason) = (self.spec.id, &response.cancel_reason);
                return Err(format!("watcher {id:?} is ended for no good reason: {reason:?}"));
            }
            self.alive = false;
        } else if !self.alive {
            return Err(format!("watcher {:?} is told something before it lives", self.spec.id));
        } else if response.events.is_empty() && !self.pieces.is_empty() {
            return Err(format!("watcher {:?} is told of progress amid a response", self.spec.id));
        } else if response.events.is_empty() {
            self.progress(response.revision, notices);
        } else {
            self.pieces.extend(decode_events(response)?);
            if response.fragment && !self.spec.fragment {
                return Err(format!("watcher {:?} takes no fragments and gets one", self.spec.id));
            }
            if response.fragment {
                return Ok(());
            }
            let received = std::mem::take(&mut self.pieces);
            let last = received.iter().map(|event| event.revision).max();
            self.next = self.next.max(last.expect("there are events").next());
            notices.push((self.spec.clone(), Notice::Events(received)));
        }
        Ok(())
    }

    fn progress(&mut self, revision: Revision, notices: &mut Vec<(WatchSpec, Notice)>) {
        notices.push((self.spec.clone(), Notice::Progress(revision)));
        self.next = self.next.max(revision.next());
    }
}

fn decode_events(response: &WatchResponse) -> Result<Vec<ReceivedEvent>, Breach> {
    let received = response.events.iter().map(|event| {
        let pair = Pair::decode(&event.kv).ok_or("an event's pair cannot be read")?;
        Ok(ReceivedEvent {
            revision: Revision(pair.modified),
            key: pair.key,
            delete: event.delete,
            kv: event.kv.clone(),
            prev: event.prev_kv.clone(),
        })
    });
    received.collect()
}

/// The id of a watcher in the protocol. It is never 0, which would make the server choose an id.
fn wire_id(place: usize) -> i64 {
    place as i64 + 1
}

/// The most watchers of one client, including those that are added later.
const WATCHERS_MAX: usize = 8;

fn draw_spec(rng: &mut Rng, id: WatcherId, swarm: &SeedConfig) -> WatchSpec {
    WatchSpec { id, ..spec_of(rng, swarm.work.keys) }
}

fn spec_of(rng: &mut Rng, plain: u64) -> WatchSpec {
    let prefix = |from: &'static str, to: &'static str| KeyRange {
        start: Bytes::from_static(from.as_bytes()),
        end: RangeEnd::Before(Bytes::from_static(to.as_bytes())),
    };
    let keys = match rng.below(5) {
        0 => KeyRange { start: Bytes::from_static(b"\0"), end: RangeEnd::Open },
        1 => prefix(lease::PREFIX, "lease0"),
        2 => KeyRange::single(format!("{}{:02}", kv::PREFIX, rng.below(plain))),
        _ => prefix(kv::PREFIX, "k0"),
    };
    let no_put = rng.chance(10);
    WatchSpec {
        id: (0, 0),
        keys,
        no_put,
        no_delete: !no_put && rng.chance(10),
        prev_kv: rng.chance(40),
        progress_notify: rng.chance(50),
        fragment: false,
    }
}
