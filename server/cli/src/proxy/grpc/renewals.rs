//! Renews leases. Clients that wait for a renewal of the same lease share one request.
//!
//! Laws:
//!  1. A client's answer comes from a request that was sent after the client has asked. So a lease
//!     that was revoked before the client asked is never reported as alive.
//!  2. A renewal waits for the one before it, but at most [`WAIT_MAX`]. Further clients join it meanwhile.
//!  3. Only callers with the same token share a renewal, and only if both or neither require a leader.
//!  4. A renewal ends when no client waits for it.
//!
//! Worked example: 50 clients renew the lease 7 while one renewal is under way. They share the next one,
//! which is sent when that one is answered.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

/// The longest wait for an earlier renewal, which may have gone to a frozen member.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// Renewals share a request only if they agree in all of these fields.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Lease {
    pub id: i64,
    pub token: Option<String>,
    pub requires_leader: bool,
}

type Answer = Result<pb::LeaseKeepAliveResponse, Status>;

#[derive(Default)]
struct Renewal {
    is_sent: Cell<bool>,
    answer: watch::Sender<Option<Answer>>,
}

#[derive(Default)]
pub(super) struct Renewals {
    /// The newest renewal of each lease, until it has ended.
    newest: RefCell<HashMap<Lease, Rc<Renewal>>>,
}

impl Renewals {
    /// Renews a lease. Shares an unsent renewal of the same lease if there is one, or runs `request`.
    ///
    /// # Errors
    /// The renewal failed. A missing lease is no error: the answer says that it is missing.
    pub(super) async fn renew(
        self: Rc<Renewals>,
        lease: Lease,
        request: impl Future<Output = Answer> + 'static,
    ) -> Answer {
        let newest = self.newest.borrow().get(&lease).cloned();
        let mut answer = match newest {
            Some(waiting) if !waiting.is_sent.get() => waiting.answer.subscribe(),
            earlier => self.begin(lease, earlier, request),
        };
        let answered = answer.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        answered.unwrap_or_else(|| Err(Status::unavailable("the renewal was given up")))
    }

    /// Starts a renewal in a task of its own, because others may wait for it after its client has left.
    fn begin(
        self: Rc<Renewals>,
        lease: Lease,
        earlier: Option<Rc<Renewal>>,
        request: impl Future<Output = Answer> + 'static,
    ) -> watch::Receiver<Option<Answer>> {
        let renewal = Rc::new(Renewal::default());
        let answer = renewal.answer.subscribe();
        self.newest.borrow_mut().insert(lease.clone(), renewal.clone());
        tokio::task::spawn_local(async move {
            if let Some(mut earlier) = earlier.map(|earlier| earlier.answer.subscribe()) {
                drop(timeout(WAIT_MAX, earlier.wait_for(Option::is_some)).await);
            }
            renewal.is_sent.set(true);
            tokio::select! {
                biased;
                () = renewal.answer.closed() => {}
                answered = request => drop(renewal.answer.send_replace(Some(answered))),
            }
            let mut newest = self.newest.borrow_mut();
            if newest.get(&lease).is_some_and(|newest| Rc::ptr_eq(newest, &renewal)) {
                newest.remove(&lease);
            }
        });
        answer
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::LocalSet;
    use tokio::time::sleep;

    use super::*;

    /// Runs clients that renew after these pauses, at a member that takes `delay_ms` for each
    /// answer. Returns, for each client, the number of the request that has answered it.
    async fn requests_of(clients: &[(u64, Option<&str>)], delay_ms: u64) -> Vec<i64> {
        let (renewals, sent) = (Rc::new(Renewals::default()), Rc::new(Cell::new(0)));
        let (local, mut asked) = (LocalSet::new(), Vec::new());
        for &(pause_ms, token) in clients {
            let (renewals, sent) = (renewals.clone(), sent.clone());
            let lease = Lease { id: 7, token: token.map(str::to_owned), requires_leader: false };
            let request = async move {
                let ttl = sent.replace(sent.get() + 1);
                sleep(Duration::from_millis(delay_ms)).await;
                Ok(pb::LeaseKeepAliveResponse { ttl, ..Default::default() })
            };
            asked.push(local.spawn_local(async move {
                sleep(Duration::from_millis(pause_ms)).await;
                renewals.renew(lease, request).await.expect("it is renewed").ttl
            }));
        }
        local.await;
        assert!(renewals.newest.borrow().is_empty(), "nothing is remembered");
        let mut numbers = Vec::new();
        for client in asked {
            numbers.push(client.await.expect("it has ended"));
        }
        numbers
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_shares_only_a_renewal_that_is_sent_after_it_has_asked() {
        let clients = [(0, None), (10, None), (20, None), (30, Some("t")), (60, None), (900, None)];
        assert_eq!(requests_of(&clients, 50).await, [0, 2, 2, 1, 3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_does_not_wait_for_a_frozen_member() {
        let clients = [(0, None), (10, None), (50, None), (200, None)];
        assert_eq!(requests_of(&clients, 60_000).await, [0, 1, 1, 2]);
    }
}
