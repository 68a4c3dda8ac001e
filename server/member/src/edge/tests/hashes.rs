//! Tests of three edges that compare their hashes. The tests carry the messages.

use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::message::{HashAsk, Message};

use super::*;

const EVERY: Duration = Duration::from_secs(60);
const COMPARED: HashChecks = HashChecks { every: Some(EVERY), compactions_every: None };
const REMEMBERED: HashChecks = HashChecks { every: None, compactions_every: Some(EVERY) };

/// Members 1 to 3. Member 1 is the leader.
struct Cluster {
    members: Vec<Rig>,
    /// The index in `members` of a member that cannot be reached.
    away: Option<usize>,
}

impl Cluster {
    fn new(checks: HashChecks) -> Cluster {
        let ids = [1, 2, 3].map(MemberId);
        let member = |first: usize| {
            let mut voters = ids;
            voters.swap(0, first);
            let limits = Limits { edge_slice_keys: 16, ..Limits::default() };
            let config = EdgeConfig { hash_checks: checks, ..aids::config(limits) };
            let mut rig = Rig::among(&voters, config);
            rig.turn(first == 0, &[]);
            rig
        };
        Cluster { members: (0..3).map(member).collect(), away: None }
    }

    /// Makes the first members put one key each.
    fn put_each(&mut self, numbers: &[usize]) {
        for (rig, number) in self.members.iter_mut().zip(numbers) {
            rig.commit(put(*number));
        }
    }

    /// Makes all members apply and publish a compaction.
    fn compact(&mut self, before: i64, revision: i64) {
        let (before, revision) = (Revision(before), Revision(revision));
        for (place, rig) in self.members.iter_mut().enumerate() {
            rig.commit(Op::Compact { revision });
            rig.turn(place == 0, &[Fact::Compacted { revision, before }]);
        }
    }

    /// Lets time pass, and delivers messages until all members wait for more time. Returns the
    /// members that the leader has raised alarms for.
    fn pass(&mut self, time: Duration) -> Vec<u64> {
        let mut accused = Vec::new();
        self.members.iter_mut().for_each(|rig| rig.now = rig.now + time);
        for _ in 0..1000 {
            let mut told = Vec::new();
            for (place, rig) in self.members.iter_mut().enumerate() {
                rig.edge.flush(rig.now, &mut rig.inbox);
                for event in std::mem::take(&mut rig.inbox) {
                    match event {
                        DriverInput::Tell { to, message } => told.push((place, to, message)),
                        DriverInput::Core(Input::Request(request)) => {
                            accused.extend(rig.take(request))
                        }
                        event => panic!("unexpected: {event:?}"),
                    }
                }
                rig.taken();
            }
            for (from, to, message) in told {
                let place = to.0 as usize - 1;
                if self.away != Some(from) && self.away != Some(place) {
                    let by = MemberId(from as u64 + 1);
                    let fact = match message {
                        Message::HashAsk(ask) => Fact::HashAsked { by, ask },
                        Message::HashAnswer(answer) => Fact::HashTold { by, answer },
                        message => panic!("unexpected: {message:?}"),
                    };
                    self.members[place].turn(place == 0, &[fact]);
                }
            }
            if self.members.iter().all(|rig| rig.edge.deadline() > rig.now) {
                return accused;
            }
        }
        panic!("it spins");
    }
}

impl Rig {
    fn turn(&mut self, leads: bool, facts: &[Fact]) {
        let role = if leads { Role::Leader } else { Role::Follower };
        self.edge.turned(Status { role, ..Status::default() }, facts);
    }

    /// Answers a read index, or applies an alarm and returns its member.
    fn take(&mut self, request: Request) -> Option<u64> {
        let (response, whose) = match request.ask {
            Ask::ReadIndex => {
                (Response { revision: Revision(0), term: Term(1), body: Body::Done }, None)
            }
            Ask::Propose(op @ Op::Alarm(AlarmOp::Raise { member, .. })) => {
                (self.commit(op), Some(member.0))
            }
            ask => panic!("unexpected: {ask:?}"),
        };
        self.edge.replied(request.id, Ok(response));
        whose
    }

    fn compact(&mut self, before: i64, revision: i64) {
        let (before, revision) = (Revision(before), Revision(revision));
        self.commit(Op::Compact { revision });
        self.turn(true, &[Fact::Compacted { revision, before }]);
    }

    /// Runs turns until the hashes of all compactions are computed.
    fn finish_hashes(&mut self) {
        for _ in 0..1000 {
            self.now = self.now + Duration::from_millis(1);
            self.taken();
        }
    }

    fn keeps_state_of(&self, compaction: i64) -> bool {
        self.edge.config.compaction_hashes.begin_again(Revision(compaction)).is_some()
    }

    fn hash_kv(&mut self, revision: i64) -> Answered {
        self.ask(1, Query::HashKv { revision });
        for _ in 0..1000 {
            if let Some((_, answer)) = self.taken().pop() {
                return answer;
            }
        }
        panic!("no answer");
    }
}

fn filled(checks: HashChecks) -> Cluster {
    let mut cluster = Cluster::new(checks);
    (0..50).for_each(|number| cluster.put_each(&[number; 3]));
    cluster
}

#[test]
fn the_periodic_check_raises_an_alarm_only_for_a_member_that_differs() {
    let mut cluster = filled(COMPARED);
    assert_eq!(cluster.pass(Duration::ZERO), [0; 0]);
    for _ in 0..3 {
        assert_eq!(cluster.pass(EVERY), [0; 0], "all are equal");
    }
    cluster.put_each(&[1, 1, 2]);
    assert_eq!(cluster.pass(EVERY), [3]);
    let warnings = cluster.members[0].edge.take_warnings();
    assert!(warnings[0].contains("its hash at r52"), "{warnings:?}");
    assert_eq!(cluster.pass(EVERY), [0; 0], "its alarm is up");
}

#[test]
fn an_unreachable_or_lagging_peer_gets_no_alarm_and_only_delays_the_check() {
    let mut cluster = filled(COMPARED);
    cluster.pass(Duration::ZERO);
    cluster.put_each(&[1, 2]);
    cluster.away = Some(2);
    assert_eq!(cluster.pass(EVERY), [0; 0], "two have answered, and the third is waited for");
    assert_eq!(cluster.pass(EVERY / 2), [2], "no majority: the leader is believed");
    // The third member is behind. It is asked again when it has caught up.
    let mut cluster = filled(COMPARED);
    cluster.pass(Duration::ZERO);
    cluster.put_each(&[1, 1]);
    assert_eq!(cluster.pass(EVERY), [0; 0]);
    cluster.members[2].commit(put(2));
    assert_eq!(cluster.pass(Duration::from_secs(1)), [3]);
}

#[test]
fn hashes_of_compactions_are_remembered_compared_and_served() {
    let mut cluster = filled(REMEMBERED);
    cluster.pass(Duration::ZERO);
    let before = cluster.members[0].hash_kv(30).expect("it can be read");
    cluster.compact(-1, 30);
    cluster.pass(Duration::ZERO);
    cluster.compact(30, 40);
    assert_eq!(cluster.pass(Duration::ZERO), [0; 0]);
    let after = cluster.members[0].hash_kv(30).expect("it is remembered");
    assert_eq!(after.body, before.body);
    assert_eq!(cluster.members[0].hash_kv(31), Err(Rejection::Compacted));
    assert_eq!(cluster.pass(EVERY), [0; 0], "all are equal");
    cluster.put_each(&[1, 2, 2]);
    cluster.compact(40, 52);
    cluster.pass(Duration::ZERO);
    assert_eq!(cluster.pass(EVERY), [1], "the majority is right, though the other leads");
}

/// A member with 500 keys that were written twice.
fn rewritten() -> Rig {
    let mut rig = Rig::new(500, 64);
    rig.put_all(0..500);
    rig
}

#[test]
fn the_hash_of_a_compaction_is_the_same_before_and_after_it_is_remembered() {
    let mut rig = rewritten();
    let before = rig.hash_kv(600);
    rig.compact(-1, 600);
    assert_eq!(rig.edge.config.compaction_hashes.all(), []);
    assert_eq!(rig.hash_kv(600), before);
    rig.finish_hashes();
    assert_eq!(rig.edge.config.compaction_hashes.all().len(), 1);
    let next = rig.hash_kv(800);
    rig.compact(600, 800);
    rig.finish_hashes();
    assert_eq!([rig.hash_kv(600), rig.hash_kv(800)], [before, next]);
    assert!(!rig.keeps_state_of(600) && !rig.keeps_state_of(800));
}

#[test]
fn an_unfinished_hash_is_given_up_after_a_later_compaction() {
    let mut rig = rewritten();
    rig.compact(-1, 600);
    let next = rig.hash_kv(800);
    let mut rig = rewritten();
    rig.compact(-1, 600);
    rig.compact(600, 800);
    rig.now = rig.now + EVERY;
    rig.taken();
    assert!(!rig.keeps_state_of(600) && rig.keeps_state_of(800));
    assert_eq!([rig.hash_kv(600), rig.hash_kv(800)], [Err(Rejection::Compacted), next]);
}

#[test]
fn an_unfinished_hash_is_given_up_after_an_installed_snapshot() {
    let mut rig = rewritten();
    rig.compact(-1, 600);
    rig.edge.calls.reads.restored();
    rig.now = rig.now + EVERY;
    rig.taken();
    assert!(!rig.keeps_state_of(600));
}

#[test]
fn few_states_are_kept_for_hashes_and_none_while_space_is_short() {
    let mut rig = rewritten();
    (600..640).for_each(|revision| rig.compact(revision - 1, revision));
    let kept = |rig: &Rig| (600..640).filter(|revision| rig.keeps_state_of(*revision)).count();
    assert_eq!(kept(&rig), CompactionHashes::MAX);
    let kind = response::AlarmKind::NoSpace;
    rig.commit(Op::Alarm(AlarmOp::Raise { member: MEMBER, kind, automatic: true }));
    rig.taken();
    rig.now = rig.now + EVERY;
    rig.finish_hashes();
    assert_eq!((kept(&rig), rig.edge.config.compaction_hashes.all()), (0, vec![]));
}

#[test]
fn a_hash_at_revision_0_covers_the_newest_revision_after_a_compaction_to_0() {
    let mut rig = rewritten();
    rig.compact(-1, 0);
    rig.finish_hashes();
    assert_eq!(rig.hash_kv(0), rig.hash_kv(1001));
}

#[test]
fn a_starting_member_learns_that_its_hash_differs_from_its_peers() {
    for (number, differs) in [(1, false), (2, true)] {
        let mut cluster = filled(HashChecks::default());
        cluster.put_each(&[1, 1, number]);
        cluster.members[2].edge.check_initially();
        assert_eq!(cluster.pass(Duration::ZERO), [0; 0]);
        let found = cluster.members[2].edge.take_conclusion().expect("all have answered");
        assert_eq!(found.is_err(), differs, "{found:?}");
    }
    let mut cluster = filled(HashChecks::default());
    cluster.away = Some(2);
    cluster.members[2].edge.check_initially();
    cluster.pass(Duration::ZERO);
    assert_eq!(cluster.members[2].edge.take_conclusion(), None);
    cluster.pass(Limits::default().request_timeout);
    assert_eq!(cluster.members[2].edge.take_conclusion(), Some(Ok(())), "nobody was reached");
}

#[test]
fn many_hash_requests_of_one_peer_leave_only_one_pending_job() {
    let mut cluster = filled(COMPARED);
    let rig = &mut cluster.members[1];
    for number in 0..100 {
        let ask = HashAsk { number: number / 2, revision: Revision(40), compacted: Revision(-1) };
        rig.turn(false, &[Fact::HashAsked { by: MemberId(1), ask }]);
    }
    assert_eq!(rig.edge.inspection.jobs_len(), 1);
    for revision in [i64::MIN, -1, 0, 1] {
        let ask = HashAsk { number: 77, revision: Revision(revision), compacted: Revision(-1) };
        rig.turn(false, &[Fact::HashAsked { by: MemberId(1), ask }]);
    }
    assert_eq!(rig.edge.inspection.jobs_len(), 1);
}
