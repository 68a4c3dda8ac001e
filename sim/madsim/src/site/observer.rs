//! Follows each turn of a member in a scripted run, and checks the laws O1, O3 and N3.
//!
//! Worked example: h0 leads, and commits index 9 with the acknowledgement of h2. The history of h2 was
//! 1, 2, 7 when it acknowledged, and that of h0 is 1, 2, 5. That breaks O1, unless h1 has acknowledged, too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::api::membership::{MemberChange, Membership};
use holdfast_core::api::status::{Role, Status};
use holdfast_core::entry::Entry;
use holdfast_core::id::{Incarnation, Index, MemberId, Revision, Term};
use holdfast_core::machine;
use holdfast_core::message::{Message, RaftKind};
use holdfast_core::node::fact::Fact;
use holdfast_core::node::input::Input;
use holdfast_core::store::View;
use holdfast_member::driver::{Driver, DriverInput, DriverOrder};
use holdfast_member::telemetry::observer::Observer;
use holdfast_sim::hardware::clock::Moment;
use holdfast_sim::shared::all_keys;

use super::Site;
use super::clients::{Key, keys_in};
use crate::world::settings::address;
use crate::world::truth;

/// The longest time between a dial and the turn that learns of its connection.
const HANDSHAKE: Duration = Duration::from_secs(1);

/// What the clients and the checks have observed of one running member.
#[derive(Default)]
pub(crate) struct Observed {
    pub id: MemberId,
    pub run: Incarnation,
    pub membership: Membership,
    /// Its keys, in the order of their revisions.
    pub history: Rc<[Key]>,
    /// The number of keys in its last checkpoint.
    pub saved_keys: usize,
    pub has_state: bool,
    pub is_damaged: bool,
    /// Whether it lacks entries that it has acknowledged.
    pub awaits_entries: bool,
    /// When it has last acknowledged a put.
    pub served_at: Option<Moment>,
    /// Its term, commit index and voters after its last turn, if it leads.
    pub leading: Option<(Term, Index, Vec<MemberId>)>,
    /// The revision of each key in `history`.
    revisions: Vec<Revision>,
    /// The revision of the state that `history` shows.
    revision: Revision,
    /// The host to which it last had a connection, for each peer.
    pub reached: BTreeMap<MemberId, usize>,
    /// The acknowledgements of entries that followers have sent to this member, for each term.
    acknowledgements: BTreeMap<Term, Vec<Acknowledgement>>,
}

/// What has passed between the members.
#[derive(Default)]
pub(crate) struct Traffic {
    /// The ids whose removal any member has applied.
    pub removed: BTreeSet<MemberId>,
    /// The pairs of hosts that have accepted each other.
    pub joined: BTreeSet<(usize, usize)>,
}

/// An acknowledgement of entries, with what its sender has really had.
struct Acknowledgement {
    from: MemberId,
    index: Index,
    entry: Option<Entry>,
    history: Rc<[Key]>,
}

impl Observed {
    pub(crate) fn voters(&self) -> Vec<MemberId> {
        self.membership.voters().map(|voter| voter.id).collect()
    }
}

pub(super) struct HistoryObserver {
    pub site: Rc<Site>,
    pub host: usize,
}

impl Observer for HistoryObserver {
    fn before_turn(&self, driver: &Driver, inbox: &[DriverInput]) {
        let (site, host) = (&self.site, &self.site.world.hosts[self.host]);
        let own = &mut *site.members[self.host].borrow_mut();
        let own = own.get_or_insert_with(|| {
            host.disk().cut_after(u64::MAX);
            let (_, boot) = host.state.borrow().member.clone().expect("it has started");
            let membership = machine::membership(driver.engine());
            Observed { id: boot.member, run: boot.incarnation, membership, ..Observed::default() }
        });
        for input in inbox {
            match input {
                DriverInput::Core(Input::Connected { peer, hello }) => {
                    self.note_connection(own, *peer, hello.incarnation);
                }
                DriverInput::Core(Input::Message { from, .. }) => self.note_message(own, *from),
                _ => {}
            }
        }
    }

    fn after_turn(&self, driver: &Driver) {
        let (mut own, output) = (self.site.member_mut(self.host).expect("it runs"), &driver.output);
        self.check_commit(&mut own, driver);
        if let Some(state) = output.publications.last() {
            let is_replaced = output.publications.iter().any(|it| it.restored);
            if is_replaced || state.snapshot.mark().revision != own.revision {
                self.check_history(&mut own, &state.snapshot);
            }
        }
        let (node, saved) = (driver.node(), driver.engine().checkpoint().1.revision);
        own.saved_keys = own.revisions.partition_point(|revision| *revision <= saved);
        (own.has_state, own.awaits_entries) = (!node.lacks_state(), node.virtual_tail().is_some());
        own.is_damaged = driver.engine().damage().places > 0;
        for order in &output.orders {
            match order {
                DriverOrder::Membership(membership) => own.membership = membership.clone(),
                DriverOrder::Send { to, message: Message::Raft(raft) }
                    if raft.kind == RaftKind::AppendResponse && !raft.reject =>
                {
                    let (from, index, history) = (own.id, raft.log.index, own.history.clone());
                    let sent =
                        Acknowledgement { from, index, entry: node.log_entry(index), history };
                    let receiver = own.reached.get(to).and_then(|at| self.site.member_mut(*at));
                    if let Some(mut leader) = receiver.filter(|it| it.id == *to) {
                        leader.acknowledgements.entry(raft.term).or_default().push(sent);
                    }
                }
                _ => {}
            }
        }
        self.site.world.hosts[self.host].admit_visitors(driver);
    }

    fn turned(&self, _: &Status, facts: &[Fact]) {
        let mut unit = self.site.unit(self.host);
        for fact in facts {
            match fact {
                Fact::Applied { .. } | Fact::Committed { .. } => continue,
                Fact::Found(it) => unit.message = Some((it.finding, it.remedy, it.peers.clone())),
                Fact::Resolved(_) => (unit.message, unit.resolved_at) = (None, Some(truth())),
                Fact::MembersChanged { change: MemberChange::Remove { id }, .. } => {
                    self.site.traffic.borrow_mut().removed.insert(*id);
                }
                _ => {}
            }
            self.site.world.note(format_args!("h{}: {fact}", self.host));
        }
    }

    fn synced(&self, _: u64, _: Duration) {}

    fn warn(&self, text: &str) {
        self.site.world.note(format_args!("h{} warns: {text}", self.host));
    }

    fn ready(&self, _: &[String]) {}
}

impl HistoryObserver {
    fn note_connection(&self, own: &mut Observed, peer: MemberId, run: Incarnation) {
        let site = &self.site;
        let mut others = site.hosts().filter(|other| *other != self.host);
        let Some(other) = others.find(|at| site.member(*at).is_some_and(|it| it.run == run)) else {
            return;
        };
        own.reached.insert(peer, other);
        if site.world.network.has_dialled(address(self.host), address(other), HANDSHAKE) {
            site.unit(other).is_undialled_clone = false;
        }
    }

    /// Checks that the receiver of a message is not a clone that no peer has dialled (N3).
    fn note_message(&self, own: &Observed, from: MemberId) {
        let (site, host) = (&self.site, self.host);
        if let Some(&other) = own.reached.get(&from) {
            site.traffic.borrow_mut().joined.extend([(host, other), (other, host)]);
        }
        if site.unit(host).is_undialled_clone {
            let what =
                format!("the clone h{host} gets a message of {from}, and nobody has dialled it");
            site.broke("N3", what);
        }
    }

    /// Checks that a quorum with the leader's history has acknowledged each commit (O1). The
    /// membership may have changed in the turn, so both the old and the new voters count.
    fn check_commit(&self, own: &mut Observed, driver: &Driver) {
        let Status { role, term, commit, .. } = driver.output.status;
        if role != Role::Leader && own.leading.is_none() {
            return;
        }
        let voters = Vec::from_iter(machine::membership(driver.engine()).voters().map(|it| it.id));
        let leading = (role == Role::Leader).then(|| (term, commit, voters.clone()));
        let before = std::mem::replace(&mut own.leading, leading);
        let Some((_, _, old)) = before.filter(|it| it.0 == term && it.1 < commit) else { return };
        let agrees = |sent: &Acknowledgement| {
            let entries = sent.entry.clone().zip(driver.node().log_entry(sent.index));
            sent.history.iter().zip(&*own.history).all(|(theirs, own)| theirs == own)
                && entries.is_none_or(|(theirs, own)| theirs == own)
        };
        let has = |id: MemberId, is_agreeing| {
            let mut all = own.acknowledgements.get(&term).into_iter().flatten();
            all.any(|sent| sent.from == id && sent.index >= commit && agrees(sent) == is_agreeing)
        };
        let suffice = |voters: &[MemberId]| {
            voters.iter().filter(|id| **id == own.id || has(**id, true)).count() > voters.len() / 2
        };
        let helper = old.iter().find(|id| has(**id, false));
        if let Some(helper) = helper.filter(|_| !suffice(&old) && !suffice(&voters)) {
            let what = format!("h{} commits {commit} with the help of {helper}", self.host);
            self.site.broke("O1", what + ", which lacks it");
        }
        self.site.count("O1", 1);
    }

    /// Checks that the member has not lost or changed a write that it has applied (O3).
    fn check_history(&self, own: &mut Observed, state: &dyn View) {
        let mut keys = BTreeMap::new();
        state.scan(&all_keys(), &mut |key, row| {
            keys.extend(keys_in(key).map(|key| (row.created, key)));
            ControlFlow::Continue(())
        });
        let before = std::mem::replace(&mut own.history, keys.values().copied().collect());
        (own.revisions, own.revision) = (keys.into_keys().collect(), state.mark().revision);
        self.site.unit(self.host).last_seen = Some((own.id, own.history.clone()));
        let lost = before.iter().enumerate().find(|(at, key)| own.history.get(*at) != Some(key));
        if let Some((_, key)) = lost {
            let what = format!("h{} has applied the key {key}, and loses it", self.host);
            self.site.broke("O3", what);
        }
        self.site.count("O3", 1);
    }
}
