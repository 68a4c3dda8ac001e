//! Tests each state of a waiting call: what it waits for, what ends it, and what a cancellation
//! does. [`crate::edge::calls`] describes the states.

use holdfast_core::api::auth::{AuthOp, AuthReply, Secret};
use holdfast_core::api::response::PutDone;

use super::*;

/// The call under test. Other calls only bring it into the wanted state.
const CALL: StreamId = StreamId(2);

/// A state of [`CALL`], as a row of the table.
struct State {
    waits_for: &'static str,
    /// Makes an edge with the call in this state.
    begin: fn() -> Scene,
    /// Triggers the event that the call waits for.
    happen: fn(&mut Scene),
    /// The call's expected result after that event.
    answer: Result<(), Rejection>,
    /// After which time the call is refused if the event never happens, and why. `None` if it needs no
    /// timeout: it waits for the next turn or for the end of some work, which always comes.
    end: Option<(Duration, Rejection)>,
}

struct Scene {
    rig: Rig,
    /// Answers whose clients have not received them, so that they hold memory.
    unsent: Vec<Answer>,
}

impl From<Rig> for Scene {
    fn from(rig: Rig) -> Scene {
        Scene { rig, unsent: Vec::new() }
    }
}

impl Scene {
    fn reply(&mut self, body: &Body) {
        for request in self.rig.inbox.drain(..).map(aids::request) {
            self.rig.edge.replied(request.id, Ok(aids::response(body.clone())));
        }
    }

    fn apply(&mut self, op: Op) {
        self.rig.apply_as(Identity::SYSTEM, op);
        self.rig.publish();
    }

    fn flush(&mut self) {
        self.rig.edge.flush(self.rig.now, &mut self.rig.inbox);
    }

    /// Runs turns until nothing more happens without a new event. Returns the answers to the call.
    fn answers(&mut self) -> Vec<Result<(), Rejection>> {
        let answers = self.rig.run_until_idle().into_iter().filter(|(call, _)| *call == CALL.0);
        answers.map(|(_, answered)| answered.map(drop)).collect()
    }

    fn pass(&mut self, time: Duration) {
        self.rig.now = self.rig.now + time;
    }
}

/// A small edge that has received `query`.
fn asked(query: Query) -> Scene {
    let mut rig = Rig::new(300, 64);
    rig.ask(CALL.0, query);
    rig.into()
}

fn waits_for_its_token() -> Scene {
    let mut rig = Rig::new(1, 64);
    let root = || "root".to_owned();
    let add = AuthOp::UserAdd { name: root(), password: Secret::from("x"), no_password: false };
    for op in [add, AuthOp::UserGrantRole { user: root(), role: root() }, AuthOp::Enable] {
        rig.apply(Op::Auth(op));
    }
    rig.publish();
    let by = Credential::token(format!("abc.{}", rig.index + 1));
    let asked = CallQuery { call: CALL, query: get(0), by };
    rig.edge.take_query(rig.now, asked, Arrival::default(), &mut rig.inbox);
    rig.into()
}

/// root is added through the edge, so that the edge's vault (password hasher) makes the hash. No
/// other hash would match at login.
fn waits_for_its_login() -> Scene {
    let root = || "root".to_owned();
    let mut scene = asked(auth::user_add("root", "x"));
    scene.pass(Duration::from_secs(1));
    scene.flush();
    let request = aids::request(scene.rig.inbox.pop().expect("the user is proposed"));
    let Ask::Propose(add) = request.ask else { panic!("the user is not proposed") };
    for op in [add, Op::Auth(AuthOp::UserGrantRole { user: root(), role: root() })] {
        scene.apply(op);
    }
    scene.apply(Op::Auth(AuthOp::Enable));
    scene.rig.edge.replied(scene.rig.edge.last_request(), Err(Rejection::Timeout));
    assert_eq!(scene.rig.taken().len(), 1);
    scene.rig.ask(CALL.0, auth::login("root", "x"));
    scene.reply(&Body::ReadIndex);
    scene.pass(Duration::from_secs(1));
    scene.flush();
    scene
}

fn waits_for_the_next_read_index() -> Scene {
    let mut rig = Rig::new(1, 64);
    rig.take_query(CALL.0, linearizable_get(0));
    rig.into()
}

fn waits_for_the_state_of_the_leader() -> Scene {
    let mut rig = Rig::new(0, 64);
    let id = LeaseId(7);
    rig.commit(Op::LeaseGrant { id, ttl: 60 });
    rig.ask(CALL.0, Query::LeaseTimeToLive { id, keys: true });
    rig.reply(Body::LeaseTimeToLive { ttl: 50, granted: 60, applied: Index(2) });
    rig.into()
}

fn waits_for_a_compaction() -> Scene {
    let mut scene = asked(Query::Write(Write::Compact { revision: 9, physical: true }));
    scene.reply(&Body::Compact);
    scene
}

fn waits_for_another_leader() -> Scene {
    let mut rig = Rig::among(&[MEMBER, HEIR], aids::config(Limits::default()));
    rig.edge.turned(led_by(MEMBER, Role::Leader), &[]);
    rig.ask(CALL.0, Query::MoveLeader { to: HEIR });
    rig.reply(Body::TransferLeadership);
    rig.into()
}

fn waits_for_its_turn_to_read() -> Scene {
    let mut rig = Rig::new(300, 64);
    (100..200).for_each(|call| rig.ask(call, get(0)));
    rig.ask(CALL.0, get(0));
    rig.into()
}

fn waits_for_memory() -> Scene {
    let mut rig = memory::rig(memory::ONE_LIST);
    let unsent = vec![rig.answer_first()];
    Scene { rig, unsent }
}

/// The states of calls that wait for the driver.
fn at_the_driver() -> Vec<State> {
    let limits = Limits::default();
    let late = limits.request_timeout + limits.election_timeout;
    vec![
        State {
            waits_for: "its read index",
            begin: || asked(linearizable_get(0)),
            happen: |scene| scene.reply(&Body::ReadIndex),
            answer: Ok(()),
            end: Some((late, Rejection::Timeout)),
        },
        State {
            waits_for: "the result of its write",
            begin: || asked(put_query(0)),
            happen: |scene| scene.reply(&Body::Put(PutDone::default())),
            answer: Ok(()),
            end: Some((late, Rejection::Timeout)),
        },
        State {
            waits_for: "the log entry of its login",
            begin: waits_for_its_login,
            happen: |scene| {
                let token = Secret::from("abc.9");
                scene.reply(&Body::Auth(AuthReply::Authenticated { token, revision: 1 }));
            },
            answer: Ok(()),
            end: Some((late, Rejection::Timeout)),
        },
    ]
}

/// The states of calls that wait for something else to happen.
fn for_an_event() -> Vec<State> {
    let request = Limits::default().request_timeout;
    vec![
        State {
            waits_for: "the log entry that assigns its token",
            begin: waits_for_its_token,
            happen: |scene| scene.apply(put(0)),
            // The entry assigns no token.
            answer: Err(Rejection::InvalidAuthToken),
            end: Some((request, Rejection::InvalidAuthToken)),
        },
        State {
            waits_for: "the request for a read index",
            begin: waits_for_the_next_read_index,
            happen: |scene| {
                scene.flush();
                scene.reply(&Body::ReadIndex);
            },
            answer: Ok(()),
            end: None,
        },
        State {
            waits_for: "the state in which the leader has answered about a lease",
            begin: waits_for_the_state_of_the_leader,
            happen: |scene| scene.apply(put(0)),
            answer: Ok(()),
            end: Some((request, Rejection::Timeout)),
        },
        State {
            waits_for: "the end of a compaction",
            begin: waits_for_a_compaction,
            happen: |scene| {
                let finished = Fact::CompactionFinished { revision: Revision(9) };
                scene.rig.edge.turned(Status::default(), &[finished]);
            },
            answer: Ok(()),
            end: None,
        },
        State {
            waits_for: "another member to lead",
            begin: waits_for_another_leader,
            happen: |scene| scene.rig.edge.turned(led_by(HEIR, Role::Follower), &[]),
            answer: Ok(()),
            end: Some((request, Rejection::TimeoutLeaderTransfer)),
        },
    ]
}

/// The states of calls that the edge or another thread works on.
fn under_way() -> Vec<State> {
    let request = Limits::default().request_timeout;
    vec![
        State {
            waits_for: "the hash of a password",
            begin: || asked(auth::user_add("ann", "x")),
            happen: |scene| {
                scene.pass(Duration::from_secs(1));
                scene.flush();
                scene.reply(&Body::Auth(AuthReply::Done));
            },
            answer: Ok(()),
            end: None,
        },
        State {
            waits_for: "its turn to read",
            begin: waits_for_its_turn_to_read,
            happen: |_| {},
            answer: Ok(()),
            end: None,
        },
        State {
            waits_for: "the rest of a long read",
            begin: || {
                let mut scene = asked(list());
                assert_eq!(scene.rig.taken(), [], "it is longer than a turn");
                scene
            },
            happen: |_| {},
            answer: Ok(()),
            end: None,
        },
        State {
            waits_for: "memory for its answer",
            begin: waits_for_memory,
            happen: |scene| {
                scene.unsent.clear();
                scene.pass(memory::LOOK);
            },
            answer: Ok(()),
            end: Some((request, Rejection::NoAnswerMemory)),
        },
    ]
}

fn states() -> impl Iterator<Item = State> {
    at_the_driver().into_iter().chain(for_an_event()).chain(under_way())
}

/// Lets all deadlines pass, and checks that the call gets no further answer and leaves nothing.
fn assert_over(mut scene: Scene, state: &str) {
    scene.pass(Duration::from_secs(60));
    assert_eq!(scene.answers(), [], "{state}");
    let calls = &scene.rig.edge.calls;
    let left = (calls.len(), calls.requests.reads(), calls.reads.len(), calls.cancelled().len());
    assert_eq!(left, (0, 0, 0, 0), "{state}");
}

#[test]
fn a_call_gets_one_answer_when_the_event_happens() {
    for State { waits_for, begin, happen, answer, .. } in states() {
        let mut scene = begin();
        assert_eq!(scene.rig.edge.answers_waiting(), 0, "{waits_for}");
        happen(&mut scene);
        assert_eq!(scene.answers(), [answer], "{waits_for}");
        assert_over(scene, waits_for);
    }
}

#[test]
fn a_cancelled_call_gets_no_answer_in_any_state() {
    for State { waits_for, begin, happen, .. } in states() {
        let mut scene = begin();
        scene.rig.edge.cancel(CALL);
        happen(&mut scene);
        assert_eq!(scene.answers(), [], "{waits_for}");
        assert_over(scene, waits_for);
    }
}

#[test]
fn a_call_ends_at_its_deadline_and_ignores_the_event_after_it() {
    for State { waits_for, begin, happen, end, .. } in states() {
        let Some((time, rejection)) = end else { continue };
        let mut scene = begin();
        scene.pass(time - memory::LOOK);
        assert_eq!(scene.answers(), [], "{waits_for}");
        scene.pass(memory::LOOK);
        assert_eq!(scene.answers(), [Err(rejection)], "{waits_for}");
        happen(&mut scene);
        assert_over(scene, waits_for);
    }
}
