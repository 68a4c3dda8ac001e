//! The set of peers that this member connects to, while the members change.
//!
//! Leaves out the connections themselves.
//!
//! Laws:
//!  1. A member in the replicated state is dialled at its listed peer URLs, then at the URLs that it names
//!     itself, then at the address that worked last. Directly after a connection is lost, that last
//!     address comes first. A removed member is not dialled. New URLs do not end a connection that works.
//!  2. A peer that the state does not list is dialled at the URLs that it names, until the state
//!     says that it was removed. There are at most [`REMOTES_MAX`] of these peers.
//!  3. [`Admission`](holdfast_core::fencing::admission::Admission) decides which peers are refused.
//!
//! Worked example: n4 was added while n3 was down. n3 starts without knowing n4, accepts its
//! connection and dials back. When n3 has caught up, n4 is a member like the others.

use std::rc::Rc;

use holdfast_core::api::membership::{Membership, PeerRefusal};
use holdfast_core::api::response::Member;
use holdfast_core::fencing::admission::LogFacts;
use holdfast_core::fencing::newcomer::Claim;
use holdfast_core::fencing::standing::Introduction;
use holdfast_core::id::MemberId;
use holdfast_core::node::input::Input;
use holdfast_net::peer::newcomer::Question;
use holdfast_net::peer::{Link, LinkError, LinkOptions, MemberList, Refusal, Role};
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::address::place_of;

use super::dialler::Dialler;
use super::{Peers, Places, Queue};
use crate::takeover::EtcdLinks;

/// Maximum number of connected peers that the state does not list.
const REMOTES_MAX: usize = 16;

/// Maximum number of claims (requests to replace a member) that wait for a turn. Senders retry
/// dropped ones.
const CLAIMS_MAX: usize = 16;

impl Peers {
    /// Connects to these members from now on, but not to removed ones.
    pub fn update<R: Runtime>(self: &Rc<Peers>, runtime: &R, membership: Membership) {
        let own = self.local.borrow().member;
        for member in membership.members.values().filter(|member| member.id != own) {
            let listed = places_of(&member.peer_urls);
            self.find_at(runtime, member.id, |places| places.listed = listed);
        }
        self.queues.borrow_mut().retain(|peer, queue| {
            let gone = membership.removed.contains(peer);
            if gone {
                queue.gone.set(true);
                queue.ring.notify_one();
            }
            !gone
        });
        self.etcd().inspect(|links| links.update(&membership));
        self.set_membership(membership);
    }

    /// Sets the members against which peers are checked for admission.
    pub(crate) fn set_membership(&self, membership: Membership) {
        self.admission.borrow_mut().set_membership(membership);
    }

    /// Reads the cluster's initial members from `state`, if this member has started without that list.
    pub(crate) fn adopt_genesis(&self, state: &dyn holdfast_core::store::View) {
        if self.genesis.borrow().is_empty() {
            self.genesis
                .replace(holdfast_core::machine::initial_members(state).unwrap_or_default());
        }
    }

    /// Sets the facts from the log against which peers are checked for admission.
    pub(crate) fn set_log_facts(&self, facts: &LogFacts) {
        self.admission.borrow_mut().set_log_facts(facts);
    }

    /// Adds members that other members have reported, with their URLs. The state of a new member
    /// may be older than these reports.
    pub fn introduce<R: Runtime>(self: &Rc<Peers>, runtime: &R, members: &[Member]) {
        let own = self.local.borrow().member;
        for member in members.iter().filter(|member| member.id != own) {
            let told = places_of(&member.peer_urls);
            self.find_at(runtime, member.id, |places| places.told = told);
        }
    }

    pub(super) fn is_removed(&self, peer: MemberId) -> bool {
        self.admission.borrow().membership().removed.contains(&peer)
    }

    /// Sets the links to etcd, before the member's tasks first run.
    pub fn set_etcd(&self, links: Rc<dyn EtcdLinks>) {
        // Called once. A second call would have no effect.
        let _ = self.etcd.set(links);
    }

    pub(crate) fn etcd(&self) -> Option<&dyn EtcdLinks> {
        self.etcd.get().map(|links| &**links)
    }

    pub(super) fn has_etcd(&self) -> bool {
        self.queues.borrow().keys().any(|peer| self.etcd_for(*peer).is_some())
    }

    /// The etcd links to use for a peer, if that peer may be an etcd.
    pub(super) fn etcd_for(&self, peer: MemberId) -> Option<&dyn EtcdLinks> {
        let is_own = || {
            self.queues
                .borrow()
                .get(&peer)
                .is_some_and(|queue| queue.connected.get() || queue.has_callers())
        };
        self.etcd().filter(|links| links.may_be_etcd(peer) && !is_own())
    }

    pub(super) fn link(&self, role: Role, expect: Option<MemberId>) -> Link {
        let (admission, mut local) = (self.admission.borrow(), self.local.borrow().clone());
        local.urls = admission.listed_urls().map_or(local.urls, <[_]>::to_vec);
        Link::open(
            role,
            local,
            LinkOptions { standing: admission.standing(), ..LinkOptions::to(expect) },
        )
    }

    /// Tells the core of a peer's Hello. Returns the reason to refuse the peer, if there is one.
    pub(super) fn objection(&self, link: &Link, peer: MemberId, birth: u64) -> Option<Refusal> {
        let told = Introduction { peer, birth, standing: link.peer_standing().cloned() };
        let objection = self.admission.borrow_mut().objection(&told);
        self.tell(Input::Met(told));
        objection.or(self.is_clone(link).then_some(PeerRefusal::Twin)).map(|why| match why {
            PeerRefusal::Unknown => Refusal::Unknown,
            PeerRefusal::Removed => Refusal::Removed,
            PeerRefusal::Reborn => Refusal::OtherBirth,
            PeerRefusal::OtherHistory => Refusal::OtherHistory,
            PeerRefusal::Twin => Refusal::Twin {
                is_proven: self.admission.borrow_mut().is_proven_clone(peer, link.peer_run()),
            },
        })
    }

    /// Whether the other end dialled this connection and is a clone: a second process with a member's id.
    pub(super) fn is_clone(&self, link: &Link) -> bool {
        let caller = link.peer().filter(|_| link.role() == Role::Acceptor);
        caller.is_some_and(|peer| self.admission.borrow().is_clone(peer, link.peer_run()))
    }

    /// Returns `objection`, or else a refusal if a clone of the peer has run at these URLs (`clones.rs`).
    pub(super) fn remember_clones(
        &self,
        objection: Option<Refusal>,
        link: &Link,
        urls: &[String],
    ) -> Option<Refusal> {
        let (admission, queues) = (self.admission.borrow(), self.queues.borrow());
        let member = link.peer().and_then(|peer| admission.membership().members.get(&peer));
        let Some((member, queue)) = member.and_then(|it| Some((it, queues.get(&it.id)?))) else {
            return objection;
        };
        let is_listed = urls.iter().any(|url| member.peer_urls.contains(url));
        queue.clones.borrow_mut().refusal_of(
            objection,
            link.peer_run(),
            (!is_listed).then_some(urls),
        )
    }

    /// Tells the core if a peer has closed a connection because it refuses this member or this process.
    pub(super) fn closed(&self, peer: MemberId, error: &LinkError) {
        let why = match error {
            LinkError::RefusedBy(Refusal::Removed) => PeerRefusal::Removed,
            LinkError::RefusedBy(Refusal::OtherBirth) => PeerRefusal::Reborn,
            LinkError::RefusedBy(Refusal::OtherHistory) => PeerRefusal::OtherHistory,
            LinkError::RefusedBy(Refusal::Twin { is_proven: true }) => {
                return self.tell(Input::Refused { peer, why: PeerRefusal::Twin });
            }
            _ => return,
        };
        self.admission.borrow_mut().refused_by(peer);
        self.tell(Input::Refused { peer, why });
    }

    /// Records the URLs of a peer that has connected. Refuses an unknown peer that names no URL, or
    /// exceeds the limit for unlisted peers.
    pub(super) fn welcome<R: Runtime>(
        self: &Rc<Peers>,
        runtime: &R,
        peer: MemberId,
        urls: &[String],
    ) -> Option<Refusal> {
        let is_listed = |id| self.admission.borrow().membership().members.contains_key(&id);
        let unlisted = self.queues.borrow().keys().filter(|id| !is_listed(**id)).count();
        let full = urls.is_empty() || unlisted >= REMOTES_MAX;
        if full && !self.queues.borrow().contains_key(&peer) {
            return Some(Refusal::Unknown);
        }
        let told = places_of(urls);
        self.find_at(runtime, peer, |places| places.told = told);
        None
    }

    /// Answers a process that has no data. If it asks to replace a member, queues that request.
    pub(super) fn answer_inquiry(&self, link: &mut Link, has_certificate: bool) {
        let Some(question) = link.question() else { return link.tell_roster(&self.roster()) };
        let (cluster, mut claims) = (self.local.borrow().cluster, self.claims.borrow_mut());
        if let Question::Claim { cluster: claimed, member } = question
            && claimed == cluster
            && claims.len() < CLAIMS_MAX
        {
            claims.push(Claim { member, has_certificate });
        }
        link.tell_listing(&self.admission.borrow().listing(cluster, self.genesis.borrow().clone()));
    }

    pub(crate) fn take_claims(&self) -> Vec<Claim> {
        self.claims.take()
    }

    /// The answer to a member that wants to join.
    fn roster(&self) -> MemberList {
        MemberList {
            cluster: self.local.borrow().cluster,
            members: self.admission.borrow().membership().members.values().cloned().collect(),
            genesis: self.genesis.borrow().clone(),
        }
    }

    /// Records addresses of a peer, and dials it if it is new.
    fn find_at<R: Runtime>(
        self: &Rc<Peers>,
        runtime: &R,
        peer: MemberId,
        note: impl FnOnce(&mut Places),
    ) {
        let known = self.queues.borrow().get(&peer).cloned();
        if let Some(queue) = known {
            return note(&mut queue.places.borrow_mut());
        }
        let queue = Rc::new(Queue::default());
        note(&mut queue.places.borrow_mut());
        self.queues.borrow_mut().insert(peer, queue.clone());
        runtime.spawn(Dialler::new(self.clone(), runtime.clone(), peer, queue).run());
    }
}

fn places_of(urls: &[String]) -> Vec<String> {
    urls.iter().map(|url| place_of(url)).collect()
}
