//! The clients of a run. They send the requests of `holdfast-sim`'s workloads, over HTTP/2.
//!
//! Each client has one connection, and one request at a time. It drops the connection when it moves to
//! another host, or gets no answer.

mod channel;
pub(crate) mod watches;

use std::time::Duration;

use holdfast_core::api::query::{Answered, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_member::auth::Credential;
use holdfast_sim::clients::history::{OpId, Outcome, Record, outcome_of_rejection};
use holdfast_sim::clients::wire::{answer, multi_step, request};
use holdfast_sim::clients::workload::{KnownRevisions, share_leases};
use holdfast_sim::config::{RngPurpose, place_of};
use holdfast_sim::laws::Seen;
use holdfast_sim::shared::is_write;
use madsim::time::{sleep, timeout};

use crate::world::{Phase, World, truth};
pub(crate) use channel::Channel;
use channel::End;

/// The pause after a failed attempt to connect.
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Default)]
pub(crate) struct User {
    by: Credential,
    name: Option<String>,
    /// The login request that returned the token.
    login: Option<OpId>,
}

impl User {
    /// The present user of a client. Client 0 is root.
    pub(crate) fn of(world: &World, client: usize) -> User {
        let clients = world.clients.borrow();
        let Some(account) = &clients[client].account else { return User::default() };
        let by = account.credential();
        User {
            name: (by != Credential::None).then(|| account.name.clone()),
            by,
            login: account.login,
        }
    }
}

/// The wanted host, or the next one that is in use.
fn in_use(world: &World, wanted: usize) -> usize {
    let mut hosts = (0..world.hosts.len()).map(|n| (wanted + n) % world.hosts.len());
    hosts.find(|host| world.hosts[*host].is_in_use()).unwrap_or(wanted)
}

/// Runs a client until the cluster has healed.
pub(crate) async fn run(world: &World, client: usize) {
    let mut rng = RngPurpose::ClientLinks.rng(world.config.seed).fork(client as u64);
    let (work, hosts, mut channel) = (&world.config.work, world.hosts.len(), None::<Channel>);
    while world.phase.get() < Phase::Settle {
        let host = in_use(world, world.clients.borrow()[client].member);
        if channel.as_ref().is_none_or(|channel| channel.host != host) {
            // Most clients connect only to a member that is serving, as if behind a load balancer.
            let is_wanted = world.hosts[host].is_serving() || rng.chance(20);
            channel = if is_wanted { Channel::open(world, host).await } else { None };
        }
        let Some(open) = &channel else {
            world.clients.borrow_mut()[client].move_on(hosts);
            sleep(PAUSE).await;
            continue;
        };
        let known = KnownRevisions::of(&world.model());
        let query = match world.clients.borrow_mut()[client].next(work, truth(), known) {
            Query::MoveLeader { to } => {
                let id = place_of(to).and_then(|host| world.hosts[host].id());
                Query::MoveLeader { to: id.unwrap_or(to) }
            }
            query => query,
        };
        let multi_step = multi_step::path(&query).is_some() && rng.chance(40);
        let call =
            Call { client, user: User::of(world, client), multi_step, patience: work.patience };
        let (op, answered) = call.make(world, open, query.clone()).await;
        if deliver_result(world, client, op, &query, answered) == Outcome::Unknown {
            channel = None;
        }
        let pause = world.clients.borrow_mut()[client].think(work);
        sleep(pause).await;
    }
}

fn deliver_result(
    world: &World,
    client: usize,
    op: OpId,
    query: &Query,
    answered: Answered,
) -> Outcome {
    let hosts = world.hosts.len();
    let clients = &mut *world.clients.borrow_mut();
    match &answered {
        Ok(answer) => {
            share_leases(clients, client, &answer.body, query);
            clients[client].wander(hosts);
        }
        Err(Rejection::NotSupportedForLearner) => clients[client].move_on(hosts),
        Err(rejection) => clients[client].refused(*rejection),
    }
    let outcome = answered.map_or_else(outcome_of_rejection, Outcome::Answered);
    let own = &mut clients[client];
    if outcome == Outcome::Unknown {
        own.gave_up(hosts, query);
    }
    own.lock.record_outcome(query, &outcome);
    own.account.iter_mut().for_each(|account| account.record_outcome(op, query, &outcome));
    outcome
}

/// A request that a client or the operator is about to send.
pub(crate) struct Call {
    pub client: usize,
    pub user: User,
    /// Whether it uses a method that the member carries out with several requests.
    pub multi_step: bool,
    pub patience: Duration,
}

impl Call {
    /// Sends the request, waits for its outcome, and shows both to the checkers.
    pub(crate) async fn make(
        self,
        world: &World,
        channel: &Channel,
        query: Query,
    ) -> (OpId, Answered) {
        let invoked = truth();
        let record =
            Record::new((self.client, channel.member), query.clone(), invoked, &world.model());
        let (user, login, multi_step) = (self.user.name.clone(), self.user.login, self.multi_step);
        let op = world.verifier.borrow_mut().invoke(Record { user, login, multi_step, ..record });
        world.see(&Seen::Asked { op });
        world.say(|| format!("request {} to m{}: {query:?}", op.0, channel.member));
        let answered = timeout(self.patience, self.exchange(world, channel, &query, op)).await;
        let answered = answered.unwrap_or(Err(Rejection::Timeout));
        match &answered {
            Ok(answer) => world.note(format_args!("request {}: {}", op.0, answer.header.revision)),
            Err(rejection) => {
                world.note(format_args!("request {}: {rejection}", op.0));
                world.count(|counts| counts.unknown += 1);
                world.see(&Seen::Refused { op, rejection: *rejection });
            }
        }
        let outcome = answered.clone().map_or_else(outcome_of_rejection, Outcome::Answered);
        world.verifier.borrow_mut().complete(op, truth(), channel.process, outcome);
        world.see(&Seen::Returned { op });
        if let Ok(answer) = &answered {
            world.verifier.borrow_mut().raise_floor(answer.header.revision);
        }
        // A refusal that went through the log also shows that the cluster works.
        let is_in_log = world.verifier.borrow().requests().steps.contains_key(&op);
        let is_known = answered
            .as_ref()
            .err()
            .is_none_or(|why| outcome_of_rejection(*why) != Outcome::Unknown);
        if is_write(&query) && is_in_log && is_known {
            world.last_write.set(world.last_write.get().max(invoked));
        }
        (op, answered)
    }

    pub(crate) async fn exchange(
        &self,
        world: &World,
        channel: &Channel,
        query: &Query,
        op: OpId,
    ) -> Answered {
        let (path, message) = match multi_step::path(query).filter(|_| self.multi_step) {
            Some(path) => (path, multi_step::message(query, op)),
            None => (request::path(query), request::message(query, op)),
        };
        let is_renewal = matches!(query, Query::LeaseKeepAlive { .. });
        let mut stream = channel.call(path, &self.user.by).await.ok_or(Rejection::Stopped)?;
        stream.send(&message, !is_renewal);
        // The messages of a streamed range are concatenated, which protobuf decodes as one merged message.
        let mut whole = Vec::new();
        let refusal = loop {
            match stream.next().await {
                Ok(message) if is_renewal => {
                    whole = message.into();
                    break None;
                }
                Ok(message) => whole.extend_from_slice(&message),
                Err(End::Status(0, _)) => break None,
                Err(End::Status(code, text)) => break Some((code, text)),
                Err(End::Lost) => return Err(Rejection::Stopped),
            }
        };
        world.count(|counts| counts.calls += 1);
        let breach = match refusal {
            None => {
                let read = if self.multi_step { multi_step::answer } else { answer::answer };
                match read(query, channel.origin, &whole) {
                    Ok(answer) => return Ok(answer),
                    Err(breach) => breach,
                }
            }
            Some((code, text)) => {
                let rejection = match self.multi_step {
                    true => multi_step::rejection(query, &text),
                    false => answer::rejection(&text),
                };
                // Errors for deadlines and limits have the transport's texts instead of etcd's, and
                // leave the outcome unknown.
                let is_unknown =
                    [4, 8].contains(&code) || (code, &text[..]) == answer::LOGIN_NEEDED;
                match rejection.or(is_unknown.then_some(Rejection::Timeout)) {
                    Some(rejection) => return Err(rejection),
                    None => format!("it ends with {code}: {text}"),
                }
            }
        };
        world.broke("H1", format!("the answer to request {}, {query:?}: {breach}", op.0));
        Err(Rejection::Stopped)
    }
}
