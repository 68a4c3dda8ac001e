//! Carries the connections of some clients to the members, and disturbs them on demand.
//!
//! The relay uses only tokio's clock, so it runs in simulated time, too.
//!
//! Laws:
//!  1. A client sees nothing that a real network and a slow member could not show it. A connection
//!     that has lost a byte of a call delivers no later byte of that call.
//!  2. A fault ends when its future ends or is dropped.
//!
//! Worked example: after [`Relay::lose_answer`], a put reaches its member and is committed. The relay
//! sees the first frame of the answer, and closes the connection instead of passing it on.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_net::call::Method;
use holdfast_net::http2::tap::{CallPart, Content, Side, Tap};
use holdfast_net::proto::etcdserverpb::LeaseGrantResponse;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::schedule::Kind;

const READ_BYTES: usize = 16 << 10;

/// No fault waits for the end of a longer lease.
const TTL_SECONDS_MAX: i64 = 600;

#[derive(Debug, Default)]
pub struct Relay {
    state: Mutex<State>,
    /// Wakes its waiters in a fixed order, which tokio's `watch` does not.
    changed: Notify,
    requested: Notify,
    /// Lets the connections return the bytes of withheld frames to their windows.
    withheld: Notify,
    lost_answer: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The open connections that no fault has broken, each with whether it has carried a watch.
    connections: BTreeMap<u64, bool>,
    last_connection: u64,
    holds: Vec<Hold>,
    /// The number of answers to writes that pass before one is lost.
    loses_answer_after: Option<u64>,
    has_written: bool,
    /// The times to live of the granted leases.
    ttls: BTreeSet<Duration>,
}

/// What a fault keeps back while it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hold {
    /// All bytes, which arrive afterwards.
    Pause,
    /// All bytes of the connections whose number modulo 64 has its bit set. They break afterwards.
    Cut(u64),
    /// The answers of watches. Their connections break afterwards.
    Events,
}

/// Changes the state when it is dropped.
struct AtDrop<'a, F: Fn(&mut State)>(&'a Relay, F);

impl Relay {
    /// Passes bytes both ways, until an end or a fault closes the connection. `see` gets the parts of
    /// calls that were passed.
    pub async fn carry(
        &self,
        client: impl AsyncRead + AsyncWrite,
        member: impl AsyncRead + AsyncWrite,
        see: impl FnMut(Side, CallPart),
    ) {
        let number = self.lock().add_connection();
        let _open = AtDrop(self, |state| _ = state.connections.remove(&number));
        let ((from_client, to_client), (from_member, to_member)) =
            (tokio::io::split(client), tokio::io::split(member));
        let observers = Mutex::new((Tap::default(), see));
        let filter = |from: Side, bytes: &[u8]| {
            let (tap, see) = &mut *observers.lock().unwrap_or_else(PoisonError::into_inner);
            tap.push(from, bytes);
            self.filter(number, from, tap, see)
        };
        let requests = async {
            drop(self.pump((number, Side::Client), from_client, to_member, &filter).await);
            // The member may still answer a client that has closed its half.
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.until(|state| !state.connections.contains_key(&number)) => {}
            () = requests => {}
            _ = self.pump((number, Side::Member), from_member, to_client, &filter) => {}
        }
    }

    async fn pump(
        &self,
        (number, side): (u64, Side),
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
        filter: impl Fn(Side, &[u8]) -> Option<Vec<u8>>,
    ) -> io::Result<()> {
        let mut buffer = vec![0; READ_BYTES];
        let mut withheld = self.withheld.notified();
        loop {
            let length = tokio::select! {
                biased;
                read = from.read(&mut buffer) => read.ok().filter(|length| *length > 0),
                () = withheld, if side == Side::Client => Some(0),
            };
            withheld = self.withheld.notified();
            self.until(|state| !state.holds.iter().any(|hold| hold.silences(number))).await;
            match length.and_then(|length| filter(side, &buffer[..length])) {
                Some(passed) => to.write_all(&passed).await?,
                None => return to.shutdown().await,
            }
        }
    }

    /// The bytes of the tap's frames that may pass; `None` if the connection must break.
    fn filter(
        &self,
        number: u64,
        from: Side,
        tap: &mut Tap,
        mut see: impl FnMut(Side, CallPart),
    ) -> Option<Vec<u8>> {
        let (state, mut passed) = (&mut *self.lock(), Vec::new());
        let has_watch = state.connections.get_mut(&number)?;
        let starves = from == Side::Member && state.holds.contains(&Hold::Events);
        while let Some(frame) = tap.next(from) {
            if starves && let Some(CallPart { method: Method::Watch, content, .. }) = &frame.part {
                let Content::Data(_) = content else { return None };
                tap.withhold(&frame);
                self.withheld.notify_waiters();
                continue;
            }
            if let Some(CallPart { method, content: Content::Data(messages), .. }) = &frame.part {
                *has_watch |= *method == Method::Watch;
                state.has_written |= is_write(*method);
                match method {
                    _ if from == Side::Client => self.requested.notify_waiters(),
                    _ if is_write(*method) && is_due(&mut state.loses_answer_after) => {
                        self.lost_answer.notify_one();
                        return None;
                    }
                    Method::LeaseGrant => state.ttls.extend(ttl(messages, &frame.bytes)),
                    _ => {}
                }
            }
            passed.extend_from_slice(&frame.bytes);
            frame.part.into_iter().for_each(|part| see(from, part));
        }
        if from == Side::Client {
            tap.refund(&mut passed);
        }
        Some(passed)
    }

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

    /// Takes [`Relay::lose_answer`] back.
    pub fn keep_answers(&self) {
        self.lock().loses_answer_after = None;
    }

    /// Delays all bytes until this time has passed.
    pub async fn pause(&self, lasts: Duration) {
        self.hold(Hold::Pause, sleep(lasts)).await;
    }

    /// Silences old and new connections for this time, and then breaks them. Each bit of `share`
    /// selects a 64th of the connections.
    pub async fn cut_off(&self, share: u64, lasts: Duration) {
        self.hold(Hold::Cut(share), sleep(lasts)).await;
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

    /// The longest time to live up to `limit` that a client was granted, or zero.
    pub fn longest_ttl(&self, limit: Duration) -> Duration {
        self.lock().ttls.range(..=limit).next_back().copied().unwrap_or_default()
    }

    /// Whether the clients do what a fault of this kind disturbs.
    pub fn is_exposed_to(&self, kind: Kind) -> bool {
        let state = self.lock();
        state.connections.values().any(|has_watch| match kind {
            Kind::LoseAnswer => state.has_written,
            Kind::CompactDuringReconnect => *has_watch,
            _ => true,
        })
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
    fn add_connection(&mut self) -> u64 {
        self.last_connection += 1;
        self.connections.insert(self.last_connection, false);
        self.last_connection
    }

    fn release(&mut self, hold: Hold) {
        let at = self.holds.iter().position(|held| *held == hold);
        self.holds.remove(at.expect("each hold is released once"));
        self.connections.retain(|number, has_watch| match hold {
            Hold::Pause => true,
            Hold::Cut(_) => !hold.silences(*number),
            Hold::Events => !*has_watch,
        });
    }
}

impl Hold {
    fn silences(self, connection: u64) -> bool {
        match self {
            Hold::Pause => true,
            Hold::Cut(share) => (share >> (connection % 64)) & 1 == 1,
            Hold::Events => false,
        }
    }
}

/// Counts down, and returns whether the count had reached zero.
fn is_due(countdown: &mut Option<u64>) -> bool {
    std::mem::replace(countdown, countdown.and_then(|left| left.checked_sub(1))) == Some(0)
}

/// Whether the method can change keys or leases.
fn is_write(method: Method) -> bool {
    use Method::*;
    [Put, DeleteRange, Txn, LeaseGrant, LeaseRevoke, Lock, Unlock, Campaign, Proclaim, Resign]
        .contains(&method)
}

/// The time to live in the answer to a grant. An answer of the JSON gateway has no gRPC message.
fn ttl(messages: &[Vec<u8>], bytes: &[u8]) -> Option<Duration> {
    let seconds = match messages.first() {
        Some(message) => LeaseGrantResponse::decode(&message[..]).ok()?.ttl,
        None => str::from_utf8(bytes)
            .ok()?
            .split_once(r#""TTL":""#)?
            .1
            .split_once('"')?
            .0
            .parse()
            .ok()?,
    };
    (0..=TTL_SECONDS_MAX).contains(&seconds).then(|| Duration::from_secs(seconds.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_are_read_from_grpc_and_from_json() {
        let grant = |ttl| [LeaseGrantResponse { ttl, ..Default::default() }.encode_to_vec()];
        assert_eq!(ttl(&grant(6), b""), Some(Duration::from_secs(6)));
        assert_eq!(ttl(&[], br#"{"ID":"7","TTL":"6"}"#), Some(Duration::from_secs(6)));
        assert_eq!(ttl(&grant(TTL_SECONDS_MAX + 1), b""), None);
    }
}
