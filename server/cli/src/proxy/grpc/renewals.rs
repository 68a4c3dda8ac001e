//! Renews leases. One renewal serves all clients that keep the same lease alive.
//!
//! Laws:
//!  1. No client gets a longer time to live than the lease has.
//!  2. A client that asks during a renewal gets the answer of that renewal. So does a client that
//!     asks soon after it: within a tenth of the lease's time to live, and at most [`REUSE_MAX`].
//!     The seconds that have passed are subtracted.
//!  3. Only callers with the same token share a renewal.
//!  4. After a lease was revoked through this proxy, no client is told that it exists. After a
//!     revocation elsewhere, clients can still be told so for the time of law 2.
//!
//! Worked example: within a second, 50 clients renew the lease 7, which has 30 seconds. The members
//! get one renewal, and most clients get 29 seconds.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::Status;

/// The longest time for which an answer is reused, however long the lease is.
const REUSE_MAX: Duration = Duration::from_secs(10);

/// The token of the caller, and the id of the lease.
pub type Lease = (Option<String>, i64);

type Answer = Result<pb::LeaseKeepAliveResponse, Status>;

struct Renewal {
    asked: Instant,
    answer: watch::Receiver<Option<Answer>>,
}

#[derive(Default)]
pub struct Renewals {
    known: RefCell<HashMap<Lease, Renewal>>,
}

impl Renewals {
    /// Renews a lease. Calls `renew` only if there is no recent renewal to share.
    ///
    /// # Errors
    /// The renewal failed. A missing lease is no error: the answer says that it is missing.
    pub async fn renew<F: Future<Output = Answer> + 'static>(
        self: &Rc<Renewals>,
        lease: Lease,
        renew: impl FnOnce() -> F,
    ) -> Answer {
        let (asked, mut answer) = self.latest(&lease).unwrap_or_else(|| self.begin(lease, renew()));
        let answered = answer.wait_for(Option::is_some).await.map(|answer| answer.clone());
        let answered = answered.ok().flatten();
        let mut answer =
            answered.unwrap_or_else(|| Err(Status::unavailable("the renewal was given up")))?;
        answer.ttl = left(answer.ttl, asked.elapsed());
        Ok(answer)
    }

    /// Drops the renewals of a lease that was revoked.
    pub fn forget(&self, id: i64) {
        self.known.borrow_mut().retain(|(_, known), _| *known != id);
    }

    /// The renewal that a caller can share, by law 2.
    fn latest(&self, lease: &Lease) -> Option<(Instant, watch::Receiver<Option<Answer>>)> {
        let known = self.known.borrow();
        let renewal = known.get(lease)?;
        let is_useful = match &*renewal.answer.borrow() {
            None => true,
            Some(Ok(answer)) => renewal.asked.elapsed() < reusable(answer.ttl),
            Some(Err(_)) => false,
        };
        is_useful.then(|| (renewal.asked, renewal.answer.clone()))
    }

    /// Starts a renewal. It continues even if the client that has asked for it leaves, because
    /// others may wait for it.
    fn begin(
        self: &Rc<Renewals>,
        lease: Lease,
        renew: impl Future<Output = Answer> + 'static,
    ) -> (Instant, watch::Receiver<Option<Answer>>) {
        let (sender, answer) = watch::channel(None);
        let asked = Instant::now();
        let renewal = Renewal { asked, answer: answer.clone() };
        self.known.borrow_mut().insert(lease.clone(), renewal);
        let renewals = self.clone();
        tokio::task::spawn_local(async move {
            let answered = renew.await;
            let useful = answered.as_ref().map_or(Duration::ZERO, |answer| reusable(answer.ttl));
            sender.send_replace(Some(answered));
            sleep(useful).await;
            let mut known = renewals.known.borrow_mut();
            // Another renewal may have replaced this one.
            if known.get(&lease).is_some_and(|renewal| renewal.asked == asked) {
                known.remove(&lease);
            }
        });
        (asked, answer)
    }
}

/// How long an answer can be reused.
fn reusable(ttl: i64) -> Duration {
    (Duration::from_secs(ttl.max(0).unsigned_abs()) / 10).min(REUSE_MAX)
}

/// The remaining time to live (law 1). It is at least 1 for a lease that exists, because 0 means
/// that there is none.
fn left(ttl: i64, passed: Duration) -> i64 {
    if ttl <= 0 {
        return ttl;
    }
    // The answer has whole seconds, rounded down. Each second that has begun since is subtracted,
    // except in the first 100 ms, which the call itself can take.
    let seconds = passed.as_millis() / 1000 + u128::from(passed.as_millis() >= 100);
    (ttl - i64::try_from(seconds).unwrap_or(i64::MAX)).max(1)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::task::LocalSet;

    use super::*;

    #[test]
    fn time_that_has_passed_is_taken_off() {
        let passed = Duration::from_millis;
        assert_eq!(
            [left(10, passed(5)), left(10, passed(900)), left(10, passed(1100))],
            [10, 9, 8]
        );
        assert_eq!([left(0, passed(900)), left(-1, passed(0)), left(1, passed(90))], [0, -1, 1]);
        assert_eq!([reusable(30), reusable(i64::MAX)], [passed(3000), REUSE_MAX]);
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_ask_together_share_a_renewal() {
        let (renewals, asked) = (Rc::new(Renewals::default()), Rc::new(Cell::new(0)));
        let renew = |lease: Lease| {
            let (renewals, asked) = (renewals.clone(), asked.clone());
            async move {
                let answer = renewals.renew(lease, || async move {
                    asked.set(asked.get() + 1);
                    sleep(Duration::from_millis(10)).await;
                    Ok(pb::LeaseKeepAliveResponse { ttl: 30, ..Default::default() })
                });
                answer.await.expect("it is renewed").ttl
            }
        };
        let own = || (None, 7);
        LocalSet::new()
            .run_until(async {
                assert_eq!(tokio::join!(renew(own()), renew(own())), (30, 30));
                assert_eq!(asked.get(), 1);
                sleep(Duration::from_secs(2)).await;
                assert_eq!(renew(own()).await, 27, "an answer of two seconds ago");
                assert_eq!(asked.get(), 1);
                assert_eq!(renew((Some("t".into()), 7)).await, 30, "another caller");
                sleep(Duration::from_secs(2)).await;
                assert_eq!((renew(own()).await, asked.get()), (30, 3));
                renewals.forget(7);
                renew(own()).await;
                assert_eq!(asked.get(), 4, "it was revoked, and only the members know the rest");
            })
            .await;
    }
}
