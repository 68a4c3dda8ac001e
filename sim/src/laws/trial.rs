//! Builds operation histories by hand, for tests that show that a checker can fail.
//!
//! A checker that accepts everything proves nothing.
//!
//! Worked example: `commit` two puts, `ask` for a range, `answer` with only one of the keys, and
//! let a checker `see` that the request returned.

use std::cell::{Cell, OnceCell};

use bytes::Bytes;
use holdfast_core::api::auth::{AuthOp, Permission, PermissionType};
use holdfast_core::api::query::{Answer, AnswerBody, Header, Query};
use holdfast_core::api::request::{Identity, KeyRange, Op, Put, RangeEnd};
use holdfast_core::id::{Index, Position, Revision, Term};

use super::{Checker, Committed, Requests, Scene, Seen, Terms, Verdict};
use crate::clients::history::{History, OpId, Outcome, Record};
use crate::clients::workload::watch::WatchSpec;
use crate::config::SeedConfig;
use crate::hardware::clock::{Moment, RATE_TRUE};
use crate::model::Model;

pub(super) struct NoLog;

impl Terms for NoLog {
    fn term_at(&self, _: Index) -> Option<Term> {
        None
    }

    fn checkpoint(&self) -> Index {
        Index(0)
    }

    fn entries(&self) -> Vec<(Position, u32)> {
        Vec::new()
    }
}

/// The state of the run that a checker gets.
#[derive(Default)]
pub(super) struct Trial {
    pub now: Moment,
    pub model: Model,
    pub history: History,
    pub requests: Requests,
    /// The log, with one command in each entry.
    log: Vec<Committed>,
}

impl Trial {
    pub(super) fn after(ops: impl IntoIterator<Item = Op>) -> Trial {
        let mut trial = Trial::default();
        ops.into_iter().for_each(|op| _ = trial.commit(op));
        trial
    }

    /// Adds a command to the log, and returns its index among the model's steps.
    pub(super) fn commit(&mut self, op: Op) -> usize {
        let step = self.model.steps().len();
        let at = Position::new(step as u64 + 1, 1);
        self.model.apply_at(at.index, &Identity::SYSTEM, &op);
        let (digest, steps_before, steps_after, when) = (0, step, step + 1, self.now);
        self.log.push(Committed { at, digest, steps_before, steps_after, when });
        step
    }

    /// Adds the command of the client request `op` to the log.
    pub(crate) fn commit_of(&mut self, op: OpId, what: Op) {
        let step = self.commit(what);
        self.requests.steps.insert(op, step);
    }

    /// A client sends a request to the first member.
    pub(super) fn ask(&mut self, query: Query) -> OpId {
        self.ask_as(None, 0, query)
    }

    /// A client sends a request, with the token of `login` if there is one.
    pub(super) fn ask_as(&mut self, login: Option<OpId>, member: usize, query: Query) -> OpId {
        let record = Record::new((0, member), query, self.now, &self.model);
        self.history.invoke(Record { login, ..record })
    }

    pub(super) fn answer(&mut self, op: OpId, outcome: Outcome) {
        self.history.complete(op, self.now, 0, outcome);
    }

    /// The checker's verdict on a new request that has this outcome.
    pub(super) fn returns(
        &mut self,
        checker: &mut impl Checker,
        query: Query,
        outcome: Outcome,
    ) -> Verdict {
        let op = self.ask(query);
        self.see(checker, &Seen::Asked { op }).expect("anybody may ask");
        self.answer(op, outcome);
        self.see(checker, &Seen::Returned { op })
    }

    pub(super) fn see(&self, checker: &mut impl Checker, seen: &Seen<'_>) -> Verdict {
        self.with_scene(|scene| checker.see(scene, seen))
    }

    pub(super) fn with_scene(&self, see: impl FnOnce(&Scene<'_>) -> Verdict) -> Verdict {
        let mut swarm = SeedConfig::draw(0);
        // Settings under which every checker examines the events, and all clocks are exact.
        (swarm.transport, swarm.work.users, swarm.faults.clock) = (None, true, 0);
        swarm.rates.fill(RATE_TRUE);
        swarm.limits.unsaved_bytes_max = 5_000;
        let scene = Scene {
            now: self.now,
            swarm: &swarm,
            model: &self.model,
            log: &self.log,
            history: &self.history,
            requests: &self.requests,
            slowest: RATE_TRUE,
            comparisons: Cell::new(0),
            digest: OnceCell::new(),
        };
        see(&scene)
    }
}

pub(super) fn answered(revision: Revision, body: AnswerBody) -> Outcome {
    Outcome::Answered(Answer { header: Header { revision, ..Header::default() }, body })
}

pub(super) fn key(name: &'static str) -> Bytes {
    Bytes::from_static(name.as_bytes())
}

pub(super) fn plain(name: &'static str, value: &'static str) -> Put {
    Put { key: key(name), value: key(value), ..Put::default() }
}

pub(super) fn put(name: &'static str, value: &'static str) -> Op {
    Op::Put(plain(name, value))
}

pub(super) fn all() -> KeyRange {
    KeyRange { start: Bytes::new(), end: RangeEnd::Open }
}

pub(super) fn watch(keys: KeyRange) -> WatchSpec {
    WatchSpec {
        id: (0, 0),
        keys,
        no_put: false,
        no_delete: false,
        prev_kv: false,
        progress_notify: false,
        fragment: false,
    }
}

/// The commands that add root and `u`, who may read and write `k/`, and enable authentication.
pub(super) fn users() -> Vec<AuthOp> {
    let add = |name: &str| AuthOp::UserAdd {
        name: name.into(),
        password: "x".into(),
        no_password: false,
    };
    let grant =
        |user: &str, role: &str| AuthOp::UserGrantRole { user: user.into(), role: role.into() };
    let (key, range_end) = ("k/".into(), "k0".into());
    let permission = Some(Permission { key, range_end, kind: PermissionType::READ_WRITE });
    vec![
        add("root"),
        grant("root", "root"),
        add("u"),
        AuthOp::RoleAdd { name: "r".into() },
        AuthOp::RoleGrantPermission { role: "r".into(), permission },
        grant("u", "r"),
        AuthOp::Enable,
    ]
}

/// A model with these [`users`].
pub(super) fn with_users(enabled: bool) -> Model {
    let mut model = Model::default();
    for op in users().into_iter().filter(|op| enabled || *op != AuthOp::Enable) {
        assert!(model.apply(&Op::Auth(op)).verdict.is_ok());
    }
    model
}
