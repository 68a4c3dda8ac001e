//! Carries the connections of some clients to the members, and disturbs them on demand.
//!
//! The relay uses only tokio's clock, so it runs in simulated time, too. This file has the faults, and
//! `relay/connection.rs` applies them to the bytes.
//!
//! Laws:
//!  1. A client sees only what a real network and a slow member could cause. A connection that has
//!     lost a byte of a call delivers no later byte of that call.
//!  2. A fault ends when its future ends or is dropped.
//!
//! Worked example: after [`Relay::lose_answer`], a put reaches its member and is committed. The relay
//! sees the first frame of the answer, and closes the connection instead of passing it on.

mod connection;
mod stall;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_net::http2::tap::Side;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::schedule::Kind;

#[derive(Debug, Default)]
pub struct Relay {
    state: Mutex<State>,
    /// Wakes its waiters in a fixed order, which tokio's `watch` does not.
    changed: Notify,
    requested: Notify,
    /// Tells the connections to return the bytes of withheld frames to their flow-control windows.
    withheld: Notify,
    lost_answer: Notify,
    broken_stream: Notify,
}

/// Optional facts about a connection, from the relay's owner.
#[derive(Clone, Copy, Debug, Default)]
pub struct Path {
    /// The index of the member that the connection leads to.
    pub member: Option<usize>,
    /// The time after which a client with TCP keep-alives notices a half-open connection.
    pub probes_after: Option<Duration>,
}

#[derive(Debug, Default)]
struct State {
    /// The open connections that no fault has ended, by their numbers.
    connections: BTreeMap<u64, Connection>,
    last_connection: u64,
    /// The connections with numbers up to this one are dead, and forward nothing.
    last_dead: u64,
    /// The number of dead connections whose clients still consider them open.
    half_open: usize,
    holds: Vec<Hold>,
    /// How many more answers to writes are forwarded before one is lost.
    loses_answer_after: Option<u64>,
    /// For each planned break, the number of stream messages that pass before it.
    breaks_streams_after: VecDeque<usize>,
    has_written: bool,
    ttls: BTreeSet<Duration>,
    stall: stall::Stall,
}

#[derive(Debug)]
struct Connection {
    member: Option<usize>,
    has_watch: bool,
    has_stream: bool,
    /// Whether a fault holds back bytes that the client has sent.
    has_unsent: bool,
}

/// What a fault keeps back while it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hold {
    /// All bytes. They are delivered when the fault ends.
    Pause,
    /// The bytes from the members. They are delivered when the fault ends.
    Answers,
    /// All bytes to and from this member. They are delivered when the fault ends.
    Member(usize),
    /// All bytes of the connections that this mask selects (bit = connection number modulo 64).
    /// These connections break when the fault ends.
    Cut(u64),
    /// The answers of watches. Their connections break afterwards.
    Events,
    /// The closing of the dead connections up to this number, so that their clients do not notice.
    End(u64),
}

struct AtDrop<'a, F: Fn(&mut State)>(&'a Relay, F);

impl Relay {
    /// Breaks the connection that brings the next answer to a write.
    pub fn lose_answer(&self) {
        self.lose_answer_after(0);
    }

    /// Lets this number of answers to writes pass, and then acts as [`Relay::lose_answer`].
    pub fn lose_answer_after(&self, answers: u64) {
        self.lock().loses_answer_after = Some(answers);
    }

    /// Waits until an answer was lost since the last call. Only one task may wait.
    pub async fn next_lost_answer(&self) {
        self.lost_answer.notified().await;
    }

    /// Lets this number of stream messages pass, and breaks the connection that carries the next
    /// one. The count begins after the breaks that were ordered earlier.
    pub fn break_stream(&self, after: usize) {
        self.lock().breaks_streams_after.push_back(after);
    }

    /// Waits until a stream was broken since the last call. Only one task may wait.
    pub async fn next_broken_stream(&self) {
        self.broken_stream.notified().await;
    }

    /// Cancels [`Relay::lose_answer`] and [`Relay::break_stream`].
    pub fn keep_answers(&self) {
        let mut state = self.lock();
        state.loses_answer_after = None;
        state.breaks_streams_after.clear();
    }

    pub async fn pause(&self, lasts: Duration) {
        self.hold(Hold::Pause, sleep(lasts)).await;
    }

    pub async fn delay_answers(&self, lasts: Duration) {
        self.hold(Hold::Answers, sleep(lasts)).await;
    }

    /// Delays all bytes to and from one member until this time has passed.
    pub async fn pause_member(&self, member: usize, lasts: Duration) {
        self.hold(Hold::Member(member), sleep(lasts)).await;
    }

    /// Silences old and new connections for this time, and then breaks them. Each bit of `share`
    /// selects a 64th of the connections.
    pub async fn cut_off(&self, share: u64, lasts: Duration) {
        self.hold(Hold::Cut(share), sleep(lasts)).await;
    }

    /// Silences the present connections for ever. After `lasts`, each breaks as soon as its client
    /// has sent something. Bytes that an earlier fault holds back count, too. A connection without an
    /// open call breaks right after `lasts`, because
    /// its next call could only fail.
    pub async fn leave_half_open(&self, lasts: Duration) {
        let last = self.lock().last_connection;
        self.lock().last_dead = last;
        self.hold(Hold::End(last), sleep(lasts)).await;
    }

    pub fn has_half_open(&self) -> bool {
        self.lock().half_open > 0
    }

    /// Withholds the answers of watches during `work`, and then breaks their connections. Other calls
    /// go on, so a watch also falls behind the writes of its own client.
    pub async fn starve_watches<T>(&self, work: impl Future<Output = T>) -> T {
        self.hold(Hold::Events, work).await
    }

    async fn hold<T>(&self, hold: Hold, work: impl Future<Output = T>) -> T {
        self.change(|state| state.holds.push(hold));
        let _held = AtDrop(self, |state| state.release(hold));
        work.await
    }

    /// Polls `work`, except during pauses.
    pub async fn between_pauses<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            self.until(|state| !state.holds.contains(&Hold::Pause)).await;
            tokio::select! {
                biased;
                () = self.until(|state| state.holds.contains(&Hold::Pause)) => {}
                done = &mut work => return done,
            }
        }
    }

    /// Waits until a request has passed on its way to a member.
    pub async fn next_request(&self) {
        self.requested.notified().await;
    }

    /// The longest lease TTL of at most `limit` that a client was granted. Zero if there is none.
    pub fn longest_ttl(&self, limit: Duration) -> Duration {
        self.lock().ttls.range(..=limit).next_back().copied().unwrap_or_default()
    }

    /// Whether the clients have traffic that a fault of this kind would disturb.
    pub fn is_exposed_to(&self, kind: Kind) -> bool {
        let state = self.lock();
        state.connections.values().any(|connection| match kind {
            Kind::LoseAnswer => state.has_written,
            Kind::CompactDuringReconnect => connection.has_watch,
            Kind::BreakStream | Kind::LeaveHalfOpen => connection.has_stream,
            _ => true,
        })
    }

    /// The member of each open connection, if it is known.
    pub fn members(&self) -> Vec<usize> {
        self.lock().connections.values().filter_map(|connection| connection.member).collect()
    }

    pub fn was_used(&self) -> bool {
        self.lock().last_connection > 0
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds(&self.lock()) {
                return;
            }
            changed.await;
        }
    }

    fn change(&self, change: impl Fn(&mut State)) {
        change(&mut self.lock());
        self.changed.notify_waiters();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<F: Fn(&mut State)> Drop for AtDrop<'_, F> {
    fn drop(&mut self) {
        self.0.change(&self.1);
    }
}

impl State {
    fn add_connection(&mut self, member: Option<usize>) -> u64 {
        self.last_connection += 1;
        let connection =
            Connection { member, has_watch: false, has_stream: false, has_unsent: false };
        self.connections.insert(self.last_connection, connection);
        self.last_connection
    }

    fn release(&mut self, hold: Hold) {
        let at = self.holds.iter().position(|held| *held == hold);
        self.holds.remove(at.expect("each hold is released once"));
        self.connections.retain(|number, connection| match hold {
            Hold::Pause | Hold::Answers | Hold::Member(_) | Hold::End(_) => true,
            Hold::Cut(share) => !is_in(share, *number),
            Hold::Events => !connection.has_watch,
        });
    }

    /// Whether the bytes of this sender must wait.
    fn silences(&self, number: u64, from: Side) -> bool {
        let member = self.connections.get(&number).and_then(|connection| connection.member);
        self.holds.iter().any(|hold| match *hold {
            Hold::Pause => true,
            Hold::Answers => from == Side::Member,
            Hold::Member(paused) => member == Some(paused),
            Hold::Cut(share) => is_in(share, number),
            Hold::Events | Hold::End(_) => false,
        })
    }

    fn hides_end_of(&self, number: u64) -> bool {
        self.holds.iter().any(|hold| matches!(hold, Hold::End(last) if number <= *last))
    }
}

fn is_in(share: u64, connection: u64) -> bool {
    (share >> (connection % 64)) & 1 == 1
}
