//! Keeps a lease alive as long as possible.
//!
//! Laws:
//!  1. The TTL counts from when the last successful renewal was sent, because the server's count
//!     cannot begin earlier. The next renewal is due after a third of it at the latest.
//!  2. If a member does not answer soon, the next one is asked, while there is time.
//!  3. Only an answer of the server shows that the lease is gone. Without one, its state is unknown.
//!  4. The holder of a lock or a session gives up before its lease can end, so that it has time to
//!     stop its work.
//!
//! Worked example: a lease of 10 seconds is renewed every 3.3 seconds. Its member is killed. The
//! next renewal goes to another member, and the lease always has at least 6 seconds left.

use std::time::Duration;

use holdfast_core::api::rejection::Rejection;
use holdfast_net::proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;
use tonic::codegen::tokio_stream;

use crate::client::{Answers, Client, Failure, Queue};
use crate::method;

#[derive(Debug)]
pub struct Keeper {
    client: Client,
    id: i64,
    ttl: Duration,
    stream: Option<Stream>,
    /// When the next renewal is due.
    due: Instant,
    /// The time until which the lease certainly exists, less the [notice](Keeper::notice).
    alive_until: Instant,
    is_holding: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Renewal {
    Done(pb::LeaseKeepAliveResponse),
    /// The lease has expired or was revoked.
    Gone,
    /// No member has answered in time, so the lease may be gone.
    Unknown,
}

#[derive(Debug)]
struct Stream {
    asks: mpsc::Sender<pb::LeaseKeepAliveRequest>,
    answers: Answers<pb::LeaseKeepAliveResponse>,
    /// Whether a request on this stream is unanswered. If the stream were reused, the late answer could
    /// be mistaken for that of a later request, and the lease's remaining time be overestimated.
    is_busy: bool,
}

impl Keeper {
    /// Keeps the lease `id` alive. `ttl` is its remaining time, if that is known.
    pub fn new(client: &Client, id: i64, ttl: Option<Duration>) -> Keeper {
        let now = Instant::now();
        let due = now + ttl.unwrap_or_default() / 3;
        let ttl = ttl.unwrap_or(TTL_ASSUMED);
        let client = client.patient();
        Keeper { client, id, ttl, stream: None, due, alive_until: now + ttl, is_holding: false }
    }

    /// Keeps a new lease alive for somebody whose work must not outlast it. The request for the
    /// lease was sent at `asked`.
    ///
    /// Such a lease is renewed often. An outage that begins just before a renewal may then last
    /// nearly as long as the TTL.
    pub async fn holding(
        client: &Client,
        id: i64,
        ttl: Duration,
        mut asked: Instant,
    ) -> Result<Keeper, Failure> {
        // After a slow grant, as during an election, much of the TTL may already have passed.
        if asked.elapsed() > ttl / 3 {
            asked = Instant::now();
            if client.persist(|| renew_once(client, id)).await?.ttl <= 0 {
                return Err(Status::not_found(Rejection::LeaseNotFound.text()).into());
            }
        }
        let mut keeper = Keeper { is_holding: true, ..Keeper::new(client, id, None) };
        keeper.count_from(asked, ttl);
        Ok(keeper)
    }

    /// When the holder must begin to stop its work, unless another renewal succeeds. It means
    /// nothing after [`Renewal::Gone`] or [`Renewal::Unknown`].
    pub fn held_until(&self) -> Instant {
        self.alive_until
    }

    /// The time between [`Keeper::held_until`] and the earliest end of the lease.
    pub fn notice(&self) -> Duration {
        if self.is_holding { (self.ttl / 4).min(NOTICE_MAX) } else { Duration::ZERO }
    }

    fn count_from(&mut self, asked: Instant, ttl: Duration) {
        self.ttl = ttl.min(TTL_MAX);
        let often = (self.ttl / 20).max(BETWEEN_RENEWALS_MIN);
        self.due = asked + if self.is_holding { often.min(self.ttl / 3) } else { self.ttl / 3 };
        self.alive_until = asked + self.ttl - self.notice();
    }

    /// Waits for the next renewal, or for the end of the lease. After [`Renewal::Unknown`], calling
    /// this again continues the attempts.
    pub async fn next(&mut self) -> Renewal {
        sleep_until(self.due).await;
        while Instant::now() < self.alive_until {
            let asked = Instant::now();
            let patience = patience(self.ttl, self.alive_until.saturating_duration_since(asked));
            match timeout(patience, self.renew()).await {
                Ok(Ok(answer)) if answer.ttl <= 0 => return Renewal::Gone,
                Ok(Ok(answer)) => {
                    self.count_from(asked, Duration::from_secs(answer.ttl.unsigned_abs()));
                    return Renewal::Done(answer);
                }
                Ok(Err(_)) => {
                    self.stream = None;
                    sleep_until((Instant::now() + BETWEEN_ATTEMPTS).min(self.alive_until)).await;
                }
                Err(_) => match self.stream.take() {
                    Some(stream) => self.client.move_on_from(&stream.answers.link),
                    None => self.client.move_on(),
                },
            }
        }
        self.alive_until = Instant::now() + self.ttl;
        Renewal::Unknown
    }

    /// Sends a request over the open stream, or opens a stream with the request in it.
    async fn renew(&mut self) -> Result<pb::LeaseKeepAliveResponse, Failure> {
        let request = pb::LeaseKeepAliveRequest { id: self.id };
        match &self.stream {
            Some(stream) if !stream.is_busy && stream.asks.try_send(request).is_ok() => {}
            _ => {
                let (asks, queue) = mpsc::channel(1);
                asks.try_send(request).expect("the queue has room for one and is new");
                let method = &method::LEASE_KEEP_ALIVE;
                let answers = self.client.converse(method, Queue(queue)).await?;
                self.stream = Some(Stream { asks, answers, is_busy: false });
            }
        }
        let stream = self.stream.as_mut().expect("it was there, or has been opened");
        stream.is_busy = true;
        let answer = answer(&self.client, &mut stream.answers).await?;
        stream.is_busy = false;
        Ok(answer)
    }
}

/// The timeout of one attempt. It is at most `left`, the lease's remaining time, after which the
/// lease may be gone.
fn patience(ttl: Duration, left: Duration) -> Duration {
    (ttl / 3).clamp(PATIENCE_MIN, PATIENCE_MAX).min(left)
}

/// Renews a lease once.
pub async fn renew_once(client: &Client, id: i64) -> Result<pb::LeaseKeepAliveResponse, Failure> {
    let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
    let mut answers = client.converse(&method::LEASE_KEEP_ALIVE, request).await?;
    answer(client, &mut answers).await
}

async fn answer(
    client: &Client,
    answers: &mut Answers<pb::LeaseKeepAliveResponse>,
) -> Result<pb::LeaseKeepAliveResponse, Failure> {
    let answer = answers.next(client).await?;
    answer.ok_or_else(|| Status::unavailable("the stream has ended").into())
}

/// The TTL that is assumed until the server has reported it.
const TTL_ASSUMED: Duration = Duration::from_secs(5);
/// Longer than any lease, but short enough to be added to a clock.
const TTL_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// The least and the most time that a member gets for one renewal.
const PATIENCE_MIN: Duration = Duration::from_millis(500);
const PATIENCE_MAX: Duration = Duration::from_secs(5);
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(100);
const BETWEEN_RENEWALS_MIN: Duration = Duration::from_millis(500);
/// A longer notice would shorten the outages that a holder survives.
const NOTICE_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_attempt_to_renew_lasts_longer_than_the_lease() {
        let seconds = Duration::from_secs;
        for (ttl, left, expected) in [
            (seconds(60), seconds(40), PATIENCE_MAX),
            (seconds(60), seconds(1), seconds(1)),
            (seconds(9), seconds(6), seconds(3)),
            (seconds(1), seconds(1), PATIENCE_MIN),
            (seconds(1), Duration::ZERO, Duration::ZERO),
        ] {
            assert_eq!(patience(ttl, left), expected, "{ttl:?} {left:?}");
        }
    }
}
