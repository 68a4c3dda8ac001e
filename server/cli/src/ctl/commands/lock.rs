//! The commands `lock` and `elect`.
//!
//! They hold a lock or lead an election until a signal, the end of the given command, or the end of
//! the lease.
//!
//! [`holdfast_client::lock_queue`] waits in line, [`holdfast_client::keeper`] keeps the lease
//! alive, and [`guard`] runs the command. Laws:
//!  1. The lease is renewed all the time. If it may end, or the holder's key is deleted, the exit code
//!     is not 0.
//!  2. At the end, the lease is revoked, which gives up the lock or the leadership. A lost lease is
//!     left to expire, because the caller learns of the loss only by the exit.
//!  3. The end of a command that runs under a lock is always awaited, even after signals.
//!  4. A signal before the lock is held is an error, so that a script does not go on without the lock.
//!
//! Worked example: `lock door ls` waits for the lock `door`, and runs `ls` with ETCD_LOCK_KEY and
//! ETCD_LOCK_REV in its environment. Then it unlocks, and ends with the exit code of `ls`.

mod family;
pub mod guard;

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use holdfast_client::client::{DEADLINE, Failure};
use holdfast_client::exit::Exit;
use holdfast_client::keeper::{Keeper, Renewal};
use holdfast_client::lock_queue::{Place, WaitError, oldest};
use holdfast_client::method;
use holdfast_client::watches::Watches;
use holdfast_host::start::supervisor::Signals;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::KeyValue;
use holdfast_net::proto::mvccpb::event::EventType;
use tokio::time::{Instant, timeout};

use crate::ctl::client::Client;
use crate::ctl::print::Answer;
use crate::ctl::{Session, complain};
use guard::Guard;

const EXPIRED: &str = "session expired";
const ELECT_EXPIRED: &str = "elect: session expired";
const LOST: &str = "Error: session expired: the lock is lost, and the command gets SIGTERM\n";

/// The default time to live of a lease in seconds, as in etcd. A key outlives its owner for this
/// long.
const SESSION_TTL: i64 = 60;

/// How long the revocation of a lease may take: two attempts, each as long as a member waits for a
/// leader.
const REVOKE_MAX: Duration = Duration::from_secs(15);

pub async fn lock(mut session: Session) -> Result<(), Exit> {
    let (name, command) = match session.operands() {
        [name, command @ ..] => (name.clone(), command.to_vec()),
        [] => {
            let text = "lock takes a lock name argument and an optional command to execute";
            return Err(Exit::bad_args(text));
        }
    };
    let ttl = session.invocation.flags.number("ttl");
    let client = Client::of(&mut session).await?;
    if command.is_empty() {
        can_show_keys(&client)?;
    }
    let client = connected(&client).await?;
    let mut signals = signals()?;
    let ttl = if ttl > 0 { ttl } else { SESSION_TTL };
    let mut lease = cancel(&mut signals, Lease::grant(&client, ttl)).await?;
    let held = async {
        let first = first_in_line(&client, &name, lease.id, b"");
        let (place, revision) = lease.during(EXPIRED, cancel(&mut signals, first)).await?;
        if command.is_empty() {
            let shown =
                show_until_signal(&client, &place, ["lock lost on init", EXPIRED], &mut signals);
            return lease.during(EXPIRED, shown).await;
        }
        run(&command, &place, revision, &mut lease).await
    };
    let result = held.await;
    result.and(lease.revoke().await)
}

pub async fn elect(mut session: Session) -> Result<(), Exit> {
    let listen = session.invocation.flags.switch("listen");
    let (name, proposal) = election(session.operands(), listen)?;
    let client = Client::of(&mut session).await?;
    can_show_keys(&client)?;
    let client = connected(&client).await?;
    let mut signals = signals()?;
    let Some(value) = proposal else {
        let mut observer = Observer { client, line: [&name[..], b"/"].concat(), shown: 0 };
        return tokio::select! {
            biased;
            result = observer.run() => result,
            _ = signals.next() => Ok(()),
        };
    };
    let mut lease = cancel(&mut signals, Lease::grant(&client, SESSION_TTL)).await?;
    let id = lease.id;
    let led = async {
        let first = first_in_line(&client, &name, id, &value);
        let (place, _) = cancel(&mut signals, first).await?;
        show_until_signal(&client, &place, ["elect: lost on init", ELECT_EXPIRED], &mut signals)
            .await
    };
    let result = lease.during(ELECT_EXPIRED, led).await;
    result.and(lease.revoke().await)
}

/// Joins the queue of a lock or an election, and waits to be first. Also returns the revision from
/// [`Place::wait`].
async fn first_in_line(
    client: &Client,
    name: &[u8],
    lease: i64,
    value: &[u8],
) -> Result<(Place, i64), Exit> {
    let place = Place::take(client, name, lease, value).await?;
    let revision = place.wait().await.map_err(|error| match error {
        WaitError::Call(failure) => failure.into(),
        WaitError::Watch(reason) => Exit::error(reason),
        WaitError::Lost => Exit::error("mutex: session is expired"),
    })?;
    Ok((place, revision))
}

/// The name of the election, and the proposal; `None` if the command only listens.
pub fn election(operands: &[Vec<u8>], listen: bool) -> Result<(Vec<u8>, Option<Vec<u8>>), Exit> {
    let bad = |text: &str| Err(Exit::bad_args(text));
    match (operands, listen) {
        ([name], true) => Ok((name.clone(), None)),
        ([name, proposal], false) => Ok((name.clone(), Some(proposal.clone()))),
        ([_], false) => bad("no proposal argument but -l not set"),
        ([_, _], true) => bad("proposal given but -l is set"),
        _ => bad("elect takes one election name argument and an optional proposal argument"),
    }
}

/// Connects to a member within the command's time limit. Later calls have no limit, because they
/// may have to wait for an election.
async fn connected(client: &Client) -> Result<Client, Failure> {
    client.connect().await?;
    Ok(client.patient())
}

fn can_show_keys(client: &Client) -> Result<(), Exit> {
    client.settings.printer.text(&Answer::Get(pb::RangeResponse::default())).map(drop)
}

/// Shows the leader of an election, and every change.
struct Observer {
    client: Client,
    line: Vec<u8>,
    /// The revision of the last proposal that was shown.
    shown: i64,
}

impl Observer {
    async fn run(&mut self) -> Result<(), Exit> {
        loop {
            let first = pb::RangeRequest { limit: 1, ..oldest(&self.line) };
            let answer = self.client.ask(&method::RANGE, &first).await.map_err(|_| lost())?;
            let start_revision = answer.header.map_or(0, |header| header.revision) + 1;
            let create = pb::WatchCreateRequest { start_revision, ..Default::default() };
            match answer.kvs.first() {
                Some(leader) => {
                    self.show(answer.header, leader)?;
                    let create = pb::WatchCreateRequest { key: leader.key.clone(), ..create };
                    self.follow(create, true).await?;
                }
                None => {
                    let (key, range_end) = (first.key, first.range_end);
                    let create = pb::WatchCreateRequest { key, range_end, ..create };
                    self.follow(create, false).await?;
                }
            }
        }
    }

    /// Shows the proposals of a leader until its key is deleted. Without a leader, waits for any
    /// change in the election's queue.
    async fn follow(&mut self, create: pb::WatchCreateRequest, is_led: bool) -> Result<(), Exit> {
        let mut watches = Watches::new(&self.client);
        watches.add(create);
        loop {
            let message = watches.next().await;
            for event in &message.answer.events {
                if !is_led || event.r#type == i32::from(EventType::Delete) {
                    return Ok(());
                }
                self.show(
                    message.answer.header,
                    event.kv.as_ref().unwrap_or(&KeyValue::default()),
                )?;
            }
            match message.end {
                // After a compaction, the caller reads the election's queue again.
                Some(_) if message.answer.compact_revision != 0 => return Ok(()),
                Some(_) => return Err(lost()),
                None => {}
            }
        }
    }

    fn show(&mut self, header: Option<pb::ResponseHeader>, kv: &KeyValue) -> Result<(), Exit> {
        if kv.mod_revision <= self.shown {
            return Ok(());
        }
        self.shown = kv.mod_revision;
        let answer = pb::RangeResponse { header, kvs: vec![kv.clone()], ..Default::default() };
        self.client.settings.printer.show(&Answer::Get(answer))
    }
}

fn lost() -> Exit {
    Exit::error("elect: observer lost")
}

struct Lease {
    client: Client,
    id: i64,
    keeper: Keeper,
    is_lost: bool,
}

impl Lease {
    async fn grant(client: &Client, ttl: i64) -> Result<Lease, Exit> {
        let (request, asked) = (pb::LeaseGrantRequest { ttl, id: 0 }, Instant::now());
        let pb::LeaseGrantResponse { id, ttl, .. } =
            client.ask(&method::LEASE_GRANT, &request).await?;
        let ttl = Duration::from_secs(ttl.unsigned_abs());
        let keeper = Keeper::holding(client, id, ttl, asked).await?;
        Ok(Lease { client: client.clone(), id, keeper, is_lost: false })
    }

    /// Waits for the next renewal. Returns false if the lease is lost.
    async fn renew(&mut self) -> bool {
        self.is_lost = !matches!(self.keeper.next().await, Renewal::Done(_));
        !self.is_lost
    }

    /// Does the work as long as the lease certainly exists. If the lease ends, the error has the
    /// text `lost`.
    async fn during<T>(
        &mut self,
        lost: &str,
        work: impl Future<Output = Result<T, Exit>>,
    ) -> Result<T, Exit> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return result,
                is_held = self.renew() => if !is_held {
                    return Err(Exit::error(lost));
                },
            }
        }
    }

    /// Revokes the lease. This deletes its keys, and so gives up the lock or the place in the
    /// queue. Another signal ends the wait for the revocation; the lease then expires by itself.
    async fn revoke(&self) -> Result<(), Exit> {
        if self.is_lost {
            return Ok(());
        }
        let request = pb::LeaseRevokeRequest { id: self.id };
        let revoked = self.client.ask(&method::LEASE_REVOKE, &request);
        let revoked = async {
            match timeout(REVOKE_MAX, revoked).await {
                Ok(result) => result.map(drop).map_err(Exit::from),
                Err(_) => Err(Exit::error(DEADLINE)),
            }
        };
        // Listens anew, so that only a signal from now on cancels the revocation.
        cancel(&mut signals()?, revoked).await
    }
}

/// Shows the key that was taken, then waits for a signal. The two texts are the errors if the key is
/// deleted before and after it is shown.
async fn show_until_signal(
    client: &Client,
    place: &Place,
    [missing, deleted]: [&str; 2],
    signals: &mut Signals,
) -> Result<(), Exit> {
    let answer = place.read().await?;
    if answer.kvs.is_empty() {
        return Err(Exit::error(missing));
    }
    client.settings.printer.show(&Answer::Get(answer))?;
    tokio::select! {
        biased;
        _ = signals.next() => Ok(()),
        () = place.deleted() => Err(Exit::error(deleted)),
    }
}

/// Runs a command under a lock, and waits for it.
async fn run(
    words: &[Vec<u8>],
    place: &Place,
    revision: i64,
    lease: &mut Lease,
) -> Result<(), Exit> {
    let variables =
        [("ETCD_LOCK_KEY", place.key.clone()), ("ETCD_LOCK_REV", revision.to_string().into())];
    let mut guard = Guard::start(words, &variables, &lease.keeper)
        .await
        .map_err(|cause| Exit::error(format!("starting the guard of the command: {cause}")))?;
    let mut deleted = pin!(place.deleted());
    lease.is_lost = loop {
        tokio::select! {
            biased;
            is_late = guard.ending() => break is_late,
            () = &mut deleted => break true,
            is_held = lease.renew() => match is_held {
                true => guard.extend(&lease.keeper),
                false => break true,
            },
        }
    };
    if !lease.is_lost {
        return guard.outcome().await;
    }
    guard.stop().await;
    complain(LOST);
    guard.outcome().await.and(Err(Exit::silent(Exit::ERROR)))
}

/// Listens for the signals that ask the program to end. A signal that comes while nothing waits for
/// it is kept.
fn signals() -> Result<Signals, Exit> {
    Signals::listen().map_err(|why| Exit::error(format!("listening for signals: {}", why.cause)))
}

/// Waits for a result, but returns an error if a signal arrives first (law 4).
async fn cancel<T>(
    signals: &mut Signals,
    wait: impl Future<Output = Result<T, Exit>>,
) -> Result<T, Exit> {
    tokio::select! {
        biased;
        result = wait => result,
        _ = signals.next() => Err(Exit::error("context canceled")),
    }
}
