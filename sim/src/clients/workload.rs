//! The simulated clients.
//!
//! Each client sends one request after the other to a member of its choice, gives up after a
//! timeout, and tries another member. Some clients hold watch streams instead.
//!
//! Clients are outside the cluster. They use the true clock, and know only the answers that they
//! get.
//!
//! Laws:
//!  1. The requests of a client depend only on its own random generator and on its answers.
//!  2. Requests are valid for `net/wire`, which checks them in the server. In seeds that use
//!     `net/wire`, some transactions also write a key twice.
//!
//! Worked example: client 2 puts `k/7` on member 0 and gets no answer in time. It notes the outcome
//! as unknown, and sends the same put to member 1.

use bytes::Bytes;
use holdfast_core::api::query::{AnswerBody, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::support::rng::Rng;

use crate::config::{RngPurpose, SeedConfig, TAKEOVER_PLACES, WorkMix, member_id};
use crate::hardware::clock::Moment;
use crate::model::Model;

pub(crate) mod hostile;
pub mod kv;
pub(crate) mod lease;
pub mod lock;
pub mod register;
pub(crate) mod space;
pub(crate) mod users;
pub mod watch;

/// The revisions that clients may use in their requests.
#[derive(Clone, Copy, Debug, Default)]
pub struct KnownRevisions {
    pub revision: i64,
    pub compacted: i64,
}

impl KnownRevisions {
    pub fn of(model: &Model) -> KnownRevisions {
        KnownRevisions { revision: model.revision().0, compacted: model.compacted().0 }
    }
}

pub struct Client {
    number: usize,
    rng: Rng,
    /// The member to which the client sends its requests.
    pub member: usize,
    /// The request that has no answer yet.
    pub waits_for: Option<crate::clients::history::OpId>,
    values: u64,
    /// A request with an unknown outcome that the client will send again.
    again: Option<Query>,
    leases: Vec<i64>,
    grants: i64,
    shared: lease::Shared,
    /// The random generator for read options and for rare requests.
    extra: Rng,
    /// The random generator for requests that are sent only over HTTP/2.
    parsed: Rng,
    /// The client's requests about alarms. They have their own random generator, so that seeds
    /// without them are not affected.
    space: space::SpaceRequests,
    /// Its requests for the lock, in seeds with a lock.
    pub lock: lock::Contender,
    /// Its user, in seeds with users.
    pub account: Option<users::Account>,
}

impl Client {
    /// Creates a client with a random generator of its own.
    pub fn new(swarm: &SeedConfig, number: usize) -> Client {
        let mut rng = RngPurpose::Workload.rng(swarm.seed).fork(100 + number as u64);
        Client {
            member: rng.below(swarm.members as u64) as usize,
            number,
            rng,
            waits_for: None,
            values: 0,
            again: None,
            leases: Vec::new(),
            grants: 0,
            shared: lease::Shared::new(swarm, number),
            extra: RngPurpose::Workload.rng(swarm.seed).fork(2_000 + number as u64),
            parsed: RngPurpose::Workload.rng(swarm.seed).fork(3_000 + number as u64),
            space: space::SpaceRequests::new(swarm, number),
            lock: lock::Contender::new(swarm, number),
            account: swarm.work.users.then(|| {
                let rng = RngPurpose::Users.rng(swarm.seed).fork(100 + number as u64);
                let account = users::Account::new(number, rng);
                if swarm.work.places == TAKEOVER_PLACES { account.beside_etcd() } else { account }
            }),
        }
    }

    pub fn next(&mut self, mix: &WorkMix, now: Moment, known: KnownRevisions) -> Query {
        if let Some(query) = self.again.take() {
            return query;
        }
        if mix.alarms
            && let Some(query) = space::draw(self, known)
        {
            return query;
        }
        if let Some(query) = self.account.as_mut().and_then(users::Account::wish) {
            return query;
        }
        if mix.locks
            && let Some(query) = lock::draw(self, mix)
        {
            return query;
        }
        if let Some(query) = lease::draw_shared(self, mix) {
            return query;
        }
        if self.extra.below(150) == 0 {
            let to = member_id(self.extra.below(mix.places as u64) as usize);
            return Query::MoveLeader { to };
        }
        if self.extra.below(60) == 0 {
            // Rounding makes different members hash the same revisions.
            return Query::HashKv { revision: (known.revision / 64 * 64).max(known.compacted) };
        }
        if mix.parsed && self.parsed.below(100) == 0 {
            return Query::Defragment;
        }
        if self.rng.chance(mix.registers) {
            return register::draw(self, now.after(mix.time_before_run));
        }
        match self.rng.below(100) {
            0..=13 => lease::draw(self, mix),
            14..=15 if mix.compaction => kv::compact(self, known),
            _ => kv::draw(self, mix, known),
        }
    }

    /// Handles a request without an answer. The client moves to another member, and may retry there.
    pub fn gave_up(&mut self, members: usize, query: &Query) {
        self.member = self.rng.below(members as u64) as usize;
        if matches!(query, Query::Write(Write::Put(_) | Write::DeleteRange(_)))
            && self.rng.chance(40)
        {
            self.again = Some(query.clone());
        }
    }

    pub fn refused(&mut self, rejection: Rejection) {
        self.space.refused(rejection);
    }

    /// Moves the client to another member, because the present one does not serve it.
    pub fn move_on(&mut self, members: usize) {
        self.member = self.rng.below(members as u64) as usize;
    }

    /// Sometimes moves to another member without a reason.
    pub fn wander(&mut self, members: usize) {
        if self.rng.chance(5) {
            self.member = self.rng.below(members as u64) as usize;
        }
    }

    /// The pause before the next request.
    pub fn think(&mut self, mix: &WorkMix) -> std::time::Duration {
        mix.think * self.rng.below(200) as u32 / 100
    }

    /// Records a lease that the client was granted. The lease that all clients share belongs to
    /// none of them.
    pub fn granted(&mut self, id: i64) {
        if !lease::is_shared(id) && !self.leases.contains(&id) {
            self.leases.push(id);
        }
    }

    /// Queues a request that races with the shared lease's expiry: a revocation if `revokes`,
    /// otherwise a new grant.
    pub(crate) fn contend(&mut self, revokes: bool) {
        self.again.get_or_insert_with(|| lease::at_the_end(revokes));
    }

    pub(crate) fn lease_gone(&mut self, id: i64) {
        self.leases.retain(|lease| *lease != id);
    }

    /// A value that no other request writes.
    fn value(&mut self, bytes_max: u64) -> Bytes {
        self.values += 1;
        let mut value = format!("c{}-{}", self.number, self.values).into_bytes();
        let len = self.rng.below(bytes_max + 1) as usize;
        while value.len() < len {
            // Clients with odd numbers write compressible values.
            let word = self.rng.next();
            let word = if self.number.is_multiple_of(2) { word } else { word % 2 };
            value.extend_from_slice(&word.to_le_bytes());
        }
        value.into()
    }
}

/// Tells all clients what one client's answer says about leases.
pub fn share_leases(clients: &mut [Client], client: usize, body: &AnswerBody, query: &Query) {
    match (body, query) {
        (AnswerBody::LeaseGrant { id, .. }, _) => clients[client].granted(id.0),
        (AnswerBody::LeaseKeepAlive { id, ttl: 0 }, _) => clients[client].lease_gone(id.0),
        (AnswerBody::LeaseRevoke, Query::Write(Write::LeaseRevoke { id })) => {
            clients[client].lease_gone(id.0);
        }
        (AnswerBody::LeaseTimeToLive { id, ttl: 0, granted: 1.., .. }, _)
            if lease::is_shared(id.0) =>
        {
            for (place, contender) in clients.iter_mut().enumerate() {
                contender.contend(place == client);
            }
        }
        _ => {}
    }
}
