//! Finds a connection for the messages to one peer, until the peer is removed.
//!
//! Laws:
//!  1. The peer is dialled first, at all its addresses. A connection that the peer has dialled is used only
//!     after a whole round of dials has failed since that connection opened. Otherwise a clone that calls
//!     could displace an original that can be dialled.
//!  2. The peer is not dialled while its own connection is in use. So messages never change from one open
//!     connection to another, and no second process can answer.
//!  3. The peer's process counts as ended if its last address refuses connections, and all
//!     connections that the peer has dialled are closed. If this member was sending over the peer's
//!     connection, the process counts as ended if it closes that connection and does not redial at
//!     once. The core gets all messages of the peer before it is told of the end.
//!
//! Price: behind a firewall that drops packets, a member that has just started sends its first message after
//! six seconds.
//!
//! Worked example: a firewall rejects all connections to n3. n3 starts and dials n1. n1 dials twice in vain, and
//! then sends over the connection of n3. When n3 is killed, n1 reports that after 100 ms.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::id::MemberId;
use holdfast_core::node::input::Input;
use holdfast_core::time::Instant;
use holdfast_net::peer::Role;
use holdfast_net::runtime::Runtime;

use super::callers::Caller;
use super::secure::Unreached;
use super::talk::{End, Talk};
use super::{Peers, Queue, RETRY};

/// The pauses in milliseconds before the first redials after a connection is lost. Several are
/// needed, because an exiting process may accept connections for a moment longer.
const RETRY_SOON_MS: [u64; 6] = [0, 1, 4, 10, 20, 40];

/// The timeout of an unanswered dial while a connection dialled by the peer is available. Also the
/// longest wait for the peer to redial.
const HURRY: Duration = Duration::from_secs(1);

/// How many rounds of dials must fail before a connection dialled by the peer is used. The first round
/// may have begun before the peer dialled, or used a source address that the certificate lacks.
const MISSES: u8 = 2;

pub(super) struct Dialler<R> {
    peers: Rc<Peers>,
    runtime: R,
    peer: MemberId,
    queue: Rc<Queue>,
    /// The address of the lost connection. It is kept until the peer's process is reported as ended.
    lost: Option<String>,
    /// When the last dialled connection was lost.
    lost_at: Option<Instant>,
    /// The pauses before the next attempts.
    pauses: std::slice::Iter<'static, u64>,
    /// The peer's addresses whose next dial uses this member's advertised address as its source.
    from_own: BTreeSet<String>,
    /// Why the last dial has failed.
    error: String,
    /// Whether a whole round has failed since the last dialled connection.
    has_failed: bool,
    /// The number of consecutive failed rounds at whose end a connection dialled by the peer was open.
    misses: u8,
}

impl<R: Runtime> Dialler<R> {
    pub(super) fn new(
        peers: Rc<Peers>,
        runtime: R,
        peer: MemberId,
        queue: Rc<Queue>,
    ) -> Dialler<R> {
        Dialler {
            peers,
            runtime,
            peer,
            queue,
            lost: None,
            lost_at: None,
            pauses: [].iter(),
            from_own: BTreeSet::new(),
            error: "it has no address".to_owned(),
            has_failed: false,
            misses: 0,
        }
    }

    pub(super) async fn run(mut self) {
        while !self.queue.gone.get() {
            if self.dial_round().await {
                (self.has_failed, self.misses) = (false, 0);
            } else {
                self.fall_back().await;
            }
            if self.pauses.len() == 0 {
                tokio::select! {
                    biased;
                    () = self.queue.has_dialled.notified() => {}
                    () = self.runtime.sleep(RETRY) => {}
                }
            }
        }
    }

    /// Dials one address after the other. Returns whether a connection was open.
    async fn dial_round(&mut self) -> bool {
        let mut places = self.queue.places.borrow().all();
        self.from_own.retain(|place| places.contains(place));
        if let Some(pause) = self.pauses.next() {
            self.runtime.sleep(Duration::from_millis(*pause)).await;
            let is_recent = self.lost_at.is_some_and(|at| self.runtime.now().since(at) < RETRY);
            if let Some(place) = self.lost.as_ref().filter(|_| is_recent) {
                // Retry only the lost address. The other addresses may be unreachable, and take
                // seconds to try.
                places = vec![place.clone()];
            }
        }
        places.retain(|_| self.peers.etcd_for(self.peer).is_none());
        for place in places {
            let Err(why) = self.dial(&place).await else { return true };
            self.error = format!("{place}: {why}");
            self.peers.log_unreached(self.runtime.now(), self.peer, &self.queue, &self.error);
            let is_closed = why == Unreached::Refused && !self.queue.has_callers();
            if is_closed && self.lost.take_if(|lost| *lost == place).is_some() {
                self.peers.tell(Input::Ended { peer: self.peer });
            }
        }
        false
    }

    /// Dials an address, and sends over the connection until it ends.
    ///
    /// # Errors
    /// No connection was open.
    async fn dial(&mut self, place: &str) -> Result<(), Unreached> {
        let source = self.from_own.take(place).and_then(|_| self.peers.own_address(place));
        let (peers, runtime, peer) = (&*self.peers, &self.runtime, self.peer);
        let stream = tokio::select! {
            biased;
            reached = peers.reach(runtime, peer, place, source) => reached?,
            () = self.lose_patience() => return Err(Unreached::Otherwise("no answer".into())),
        };
        let (begun, link) = (runtime.now(), peers.link(Role::Dialer, Some(peer)));
        Talk::new(peers, runtime, peer, &self.queue, link).run(stream).await;
        let (was_open, now) = (peers.hang_up(peer, &self.queue), runtime.now());
        // Keep a source address that has worked. After a failure, alternate between the default and
        // the advertised one.
        self.from_own.extend((was_open == source.is_some()).then(|| place.to_owned()));
        if !was_open {
            return Err(Unreached::Otherwise("the handshake has failed".into()));
        }
        self.queue.places.borrow_mut().reached = Some(place.to_owned());
        (self.lost, self.lost_at) = (Some(place.to_owned()), Some(now));
        // Retry quickly only if the connection has lasted, because a peer may close each one after
        // the handshake.
        if now.since(begun) >= RETRY {
            self.pauses = RETRY_SOON_MS.iter();
        }
        Ok(())
    }

    /// Returns when an unanswered dial should be abandoned for a connection that the peer has dialled. If
    /// that connection is from a new process of the peer, a whole round of dials must fail first.
    async fn lose_patience(&self) {
        let is_known =
            |caller: &Caller| self.queue.last_run.get() == Some(caller.hello.incarnation);
        loop {
            self.runtime.sleep(HURRY).await;
            let caller = self.caller().filter(|caller| caller.obstacle(&self.queue).is_none());
            if caller.is_some_and(|caller| self.has_failed || is_known(&caller)) {
                return;
            }
        }
    }

    /// The newest connection that the peer has dialled, preferring those that may carry messages. A
    /// dead process's connections may stay open for a while, so a connection counts only if it
    /// received bytes more than `RETRY` after the last connection loss.
    fn caller(&self) -> Option<Rc<Caller>> {
        let (callers, admission) = (self.queue.callers.borrow(), self.peers.admission.borrow());
        let living = callers.iter().filter(|caller| {
            self.lost_at.is_none_or(|at| caller.heard_at.get() > at + RETRY)
                && !admission.is_clone(self.peer, caller.hello.incarnation)
        });
        living.max_by_key(|caller| caller.obstacle(&self.queue).is_none()).cloned()
    }

    /// If enough rounds of dials have failed, sends over a connection that the peer has dialled,
    /// until that connection ends (law 1).
    async fn fall_back(&mut self) {
        let caller = self.caller();
        self.has_failed = true;
        self.misses = if caller.is_some() { self.misses.saturating_add(1) } else { 0 };
        let Some(caller) = caller.filter(|_| self.misses >= MISSES && !self.queue.gone.get())
        else {
            return;
        };
        let outcome = match caller.obstacle(&self.queue) {
            None => "it sends over the connection that the peer has dialled".to_owned(),
            Some(why) => {
                format!("it cannot send over the connection that the peer has dialled: {why}")
            }
        };
        let error = &self.error;
        self.peers
            .complain(self.peer, &format!("this member cannot dial the peer ({error}); {outcome}"));
        let mut next = Some(caller).filter(|caller| caller.obstacle(&self.queue).is_none());
        while let Some(caller) = next {
            (self.lost, self.misses) = (None, 0);
            self.peers.connect_to(self.peer, &self.queue, caller.hello);
            let end = caller.carry_queue().await;
            self.peers.hang_up(self.peer, &self.queue);
            next = self.await_return(&caller, end).await;
        }
    }

    /// Waits until the peer's process redials after its connection has ended. Tells the core if the
    /// process has ended (law 3).
    async fn await_return(&self, before: &Caller, end: End) -> Option<Rc<Caller>> {
        let has_returned = |caller: &Rc<Caller>| {
            caller.obstacle(&self.queue).is_none()
                && caller.hello.incarnation == before.hello.incarnation
                && caller.heard_at.get() > before.heard_at.get()
        };
        let returned = async {
            loop {
                if let Some(caller) = self.caller().filter(has_returned) {
                    return caller;
                }
                self.queue.has_dialled.notified().await;
            }
        };
        // Noticing the loss, the TCP and TLS handshakes and the Hello take up to four round trips.
        let patience = HURRY.min(RETRY + self.queue.tally.last_round_trip.get() * 4);
        let next = tokio::select! {
            biased;
            caller = returned => Some(caller),
            () = self.runtime.sleep(patience) => None,
        };
        let is_its_own = |caller: &Rc<Caller>| caller.hello.incarnation == before.hello.incarnation;
        if end == End::Closed && !self.queue.callers.borrow().iter().any(is_its_own) {
            self.peers.tell(Input::Ended { peer: self.peer });
        }
        next.filter(|_| !self.queue.gone.get())
    }
}
