//! A follower that confirms its leader, or commits by itself, breaks no promise of Raft
//! (`raft/confirmations.rs`, `raft/announcements.rs`).
//!
//! Each case begins at a critical moment. From there the checker tries all orders of a few steps of
//! `models/transit.rs`: messages, flushes, calls at any member, a crash and an election.
//!
//! Worked example: n2 has committed a put and answered it, and its acknowledgement is on its way. With the
//! planted bug M502 the checker prints three steps: a client reads at n3, n1 gets the request, and n3 gets
//! a read index without the put.

use std::sync::Mutex;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::id::LeaseId;
use holdfast_core::message::RaftKind::{self, *};
use stateright::{Checker, HasDiscoveries, Model, Property};

use super::disk::{Disk, MACHINES, fingerprint, url};
use super::member::{Call, Event};
use super::process::Turns;
use super::transit::{BYSTANDER, Flaw, Move, Mover, Transit, id};

const LEASE: LeaseId = LeaseId(7);
const LEARNER: u8 = 4;

const FLAWS: [&str; 4] = [
    "a committed entry stays",
    "an answer includes the earlier answers",
    "announcements go to fast voters, and cover no change",
    "a renewal waits only for its own lease",
];
const FOLLOWER_COMMITS: &str = "a follower commits first";
const REQUEST_CONFIRMS: &str = "a request confirms the leader";

#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    /// Leads from an idle cluster, whose leader is n1, to the first state.
    opening: fn(&mut Mover<'_>),
    budget: Budget,
    /// The case must reach this, or it has tested nothing.
    reaches: Option<&'static str>,
    /// The planted bugs that the case must find.
    finds: &'static [(u16, Flaw)],
}

/// What may still happen.
#[derive(Clone, Copy, Debug, Hash)]
struct Budget {
    steps: u8,
    /// A client may make this call once, at any member.
    call: Option<Call>,
    may_crash: bool,
    may_elect: bool,
}

const READ: Budget = Budget { steps: 4, call: Some(Call::Read), may_crash: true, may_elect: true };
const RENEW: Budget = Budget { call: Some(Call::Renew(LEASE)), ..READ };
const FAIL: Budget = Budget { steps: 4, call: None, may_crash: true, may_elect: true };

const CALM: Budget = Budget { steps: 6, call: None, may_crash: false, may_elect: false };

const CASES: [Case; 14] = {
    use Flaw::*;
    const fn case(
        name: &'static str,
        opening: fn(&mut Mover<'_>),
        budget: Budget,
        reaches: Option<&'static str>,
        finds: &'static [(u16, Flaw)],
    ) -> Case {
        Case { name, opening, budget, reaches, finds }
    }
    let (commits, confirms) = (Some(FOLLOWER_COMMITS), Some(REQUEST_CONFIRMS));
    [
        case(
            "sent",
            |it| it.forward(Call::Put),
            Budget { steps: 5, ..FAIL },
            commits,
            &[(508, UnsafeCommit)],
        ),
        case("answered", |it| it.answer_at_n2(Call::Put), READ, confirms, &[(502, StaleAnswer)]),
        case("stopped", stopped, READ, commits, &[(503, StaleAnswer)]),
        case(
            "granted",
            |it| it.answer_at_n2(Call::Grant(LEASE)),
            RENEW,
            commits,
            &[(506, StaleAnswer)],
        ),
        case("revoked", revoked, RENEW, commits, &[(506, StaleAnswer)]),
        case(
            "bystander",
            revoked,
            Budget { call: Some(Call::Renew(BYSTANDER)), ..CALM },
            commits,
            &[(507, NeedlessWait)],
        ),
        case("only announced", only_announced, FAIL, None, &[(505, UnsafeCommit)]),
        case("copied", copied, CALM, commits, &[(509, UnsafeCommit)]),
        case("late request", late_request, READ, confirms, &[(500, StaleAnswer)]),
        case("new leader", new_leader, READ, None, &[(501, StaleAnswer)]),
        case(
            "learner",
            learner,
            Budget { call: READ.call, ..CALM },
            None,
            &[(510, WrongAnnouncement), (512, StaleAnswer)],
        ),
        case("change", change, FAIL, None, &[(511, WrongAnnouncement)]),
        case("inherited change", inherited_change, READ, None, &[(511, WrongAnnouncement)]),
        case("slow follower", slow_follower, READ, confirms, &[(504, WrongAnnouncement)]),
    ]
};

impl Mover<'_> {
    fn settle(&mut self, members: &[u8]) {
        self.talk(members, |_| false);
    }

    fn pass(&mut self, from: u8, to: u8, kind: RaftKind) {
        self.deliver_all(|letter| {
            (letter.from, letter.to, letter.kind()) == (from, to, Some(kind))
        });
    }

    /// A client of n2 writes. The leader has sent the entry, and has not flushed it.
    fn forward(&mut self, call: Call) {
        self.take(Move::Call(2, call));
        self.pass(2, 1, Propose);
    }

    /// n2 commits its client's write, and answers it. No other member knows that.
    fn answer_at_n2(&mut self, call: Call) {
        self.forward(call);
        self.take(Move::Flush(1));
        self.pass(1, 2, Append);
        self.pass(1, 2, Durable);
        self.take(Move::Flush(2));
    }

    /// n2 and n3 elect n3, and answer a put. n1 hears nothing of it.
    fn depose_n1(&mut self) {
        let earlier = std::mem::take(&mut self.state.letters);
        self.take(Move::Elect(3, 2));
        self.take(Move::Call(3, Call::Put));
        self.settle(&[2, 3]);
        self.state.letters = earlier;
    }
}

fn stopped(it: &mut Mover<'_>) {
    it.answer_at_n2(Call::Put);
    it.give(1, Event::Disconnect(id(2)));
}

fn revoked(it: &mut Mover<'_>) {
    for lease in [LEASE, BYSTANDER] {
        it.take(Move::Call(1, Call::Grant(lease)));
        it.settle(&MACHINES);
    }
    it.answer_at_n2(Call::Revoke(LEASE));
}

/// n2 has the announcement of an entry, but not the entry.
fn only_announced(it: &mut Mover<'_>) {
    it.forward(Call::Put);
    it.take(Move::Flush(1));
    it.pass(1, 2, Durable);
}

fn copied(it: &mut Mover<'_>) {
    it.state.copy = Some(it.summary(2).disk.clone());
    it.answer_at_n2(Call::Put);
}

/// n2's request for a read index is on its way to a leader that has since been deposed.
fn late_request(it: &mut Mover<'_>) {
    it.take(Move::Call(2, Call::Read));
    it.depose_n1();
}

/// n1 has answered a put. Its successor has the entry, and does not know of the commit.
fn new_leader(it: &mut Mover<'_>) {
    it.take(Move::Call(1, Call::Put));
    it.take(Move::Flush(1));
    for follower in [2, 3] {
        it.pass(1, follower, Append);
        it.take(Move::Flush(follower));
    }
    it.pass(2, 1, AppendResponse);
    it.state.letters.clear();
    it.take(Move::Elect(2, 3));
}

/// A learner still follows a deposed leader, which has an entry to announce.
fn learner(it: &mut Mover<'_>) {
    let (id, peer_urls) = (id(LEARNER), vec![url(LEARNER)]);
    it.start(Disk::new(id, LEARNER.into()));
    it.give(
        1,
        Event::Change(MemberChange::Add { id, peer_urls, is_learner: true, learners_max: 1 }),
    );
    it.settle(&[1, 2, 3, LEARNER]);
    it.measure(1);
    it.take(Move::Call(1, Call::Grant(LEASE)));
    it.state.letters.retain(|letter| letter.to == LEARNER);
    it.depose_n1();
}

/// The leader has sent the removal of a voter, and has not flushed it.
fn change(it: &mut Mover<'_>) {
    it.give(1, Event::Change(MemberChange::Remove { id: id(3) }));
}

/// n2 leads with an uncommitted removal in its log. Both followers have answered in its term.
fn inherited_change(it: &mut Mover<'_>) {
    change(it);
    for follower in [2, 3] {
        it.pass(1, follower, Append);
    }
    it.take(Move::Flush(1));
    it.state.letters.clear();
    it.take(Move::Elect(2, 3));
    it.deliver_all(|letter| letter.to == 1);
}

fn slow_follower(it: &mut Mover<'_>) {
    it.state.slow.insert(3);
    it.measure(1);
    it.forward(Call::Put);
}

#[derive(Clone, Debug, Hash)]
#[expect(clippy::derived_hash_with_manual_eq, reason = "equality compares the hashes")]
struct State(Transit, Budget);

impl PartialEq for State {
    fn eq(&self, other: &State) -> bool {
        fingerprint(self) == fingerprint(other)
    }
}

struct Search {
    case: Case,
    #[cfg_attr(not(feature = "mutants"), expect(dead_code, reason = "this build has no bugs"))]
    bug: u16,
    turns: Mutex<Turns>,
}

impl Search {
    fn changed(&self, state: Transit, change: impl FnOnce(&mut Mover<'_>)) -> Transit {
        #[cfg(feature = "mutants")]
        holdfast_core::support::mutant::activate(self.bug);
        let mut mover = Mover { state, turns: &mut self.turns.lock().expect("no member panics") };
        change(&mut mover);
        mover.state
    }

    /// Searches until one of these promises is broken.
    fn run(case: Case, bug: u16, promises: &[&'static str]) -> impl Checker<Search> {
        let search = Search { case, bug, turns: Mutex::default() };
        let broken = HasDiscoveries::AnyOf(promises.iter().copied().collect());
        search.checker().finish_when(broken).spawn_bfs().join()
    }
}

impl Model for Search {
    type State = State;
    type Action = Move;

    fn init_states(&self) -> Vec<State> {
        let first = self.changed(Transit::default(), |it| {
            MACHINES.into_iter().for_each(|member| it.start(Disk::new(id(member), member.into())));
            it.take(Move::Elect(1, 2));
            it.settle(&MACHINES);
            it.measure(3);
            (it.state.has_follower_led, it.state.has_confirmed) = (false, false);
            (self.case.opening)(it);
        });
        let steps = self.case.budget.steps + if super::is_large() { 2 } else { 0 };
        vec![State(first, Budget { steps, ..self.case.budget })]
    }

    fn actions(&self, State(state, budget): &State, moves: &mut Vec<Move>) {
        if budget.steps == 0 {
            return;
        }
        moves.extend((0..state.letters.len()).map(Move::Deliver));
        moves.extend(state.copy.as_ref().map(|_| Move::RollBack));
        for (&member, process) in &state.members {
            moves.extend(process.summary.is_flushing.then_some(Move::Flush(member)));
            moves.extend(budget.call.map(|call| Move::Call(member, call)));
            moves.extend(budget.may_crash.then_some(Move::Crash(member)));
            let may_campaign = budget.may_elect && !process.summary.leads();
            let voters = MACHINES.into_iter().filter(|voter| may_campaign && *voter != member);
            moves.extend(voters.map(|voter| Move::Elect(member, voter)));
        }
    }

    fn next_state(&self, State(state, budget): &State, step: Move) -> Option<State> {
        let mut budget = Budget { steps: budget.steps - 1, ..*budget };
        match step {
            Move::Call(..) => budget.call = None,
            Move::Crash(_) => budget.may_crash = false,
            Move::Elect(..) => budget.may_elect = false,
            Move::Deliver(_) | Move::Flush(_) | Move::RollBack => {}
        }
        Some(State(self.changed(state.clone(), |it| it.take(step)), budget))
    }

    fn properties(&self) -> Vec<Property<Search>> {
        fn avoids<const FLAW: usize>(_: &Search, state: &State) -> bool {
            !state.0.flaws.iter().any(|flaw| *flaw as usize == FLAW)
        }
        let always = [avoids::<0>, avoids::<1>, avoids::<2>, avoids::<3>];
        let always =
            FLAWS.into_iter().zip(always).map(|(name, holds)| Property::always(name, holds));
        let sometimes = [
            Property::sometimes(FOLLOWER_COMMITS, |_, state: &State| state.0.has_follower_led),
            Property::sometimes(REQUEST_CONFIRMS, |_, state: &State| state.0.has_confirmed),
        ];
        always.chain(sometimes).collect()
    }
}

#[test]
fn followers_that_confirm_and_commit_break_no_promise() {
    for case in CASES {
        let checker = Search::run(case, 0, &FLAWS);
        println!("{}: {} states, finds {:?}", case.name, checker.unique_state_count(), case.finds);
        for promise in FLAWS {
            checker
                .discovery(promise)
                .inspect(|path| panic!("{}: not always: {promise}\n{path}", case.name));
        }
        let unreached = case.reaches.filter(|sight| checker.discovery(sight).is_none());
        assert_eq!(unreached, None, "{}", case.name);
    }
}

#[cfg(feature = "mutants")]
#[test]
fn the_model_catches_its_mutants() {
    let mut survivors = Vec::new();
    for case in CASES {
        for (bug, flaw) in case.finds {
            let promise = FLAWS[*flaw as usize];
            match Search::run(case, *bug, &[promise]).discovery(promise) {
                Some(path) => println!("M{bug} in {}: {path}", case.name),
                None => survivors.push((case.name, bug)),
            }
        }
    }
    holdfast_core::support::mutant::activate(0);
    assert_eq!(survivors, []);
}
