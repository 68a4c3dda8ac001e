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
use holdfast_core::id::{Index, LeaseId, Position, Revision, Term};

use super::{Checker, Committed, Requests, Scene, Seen, Terms};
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
        self.history.invoke(Record {
            client: 0,
            member,
            user: None,
            login,
            query,
            multi_step: false,
            invoked: self.now,
            returned: None,
            outcome: Outcome::Pending,
            floor: Revision(0),
            steps_before: self.model.steps().len(),
            run: 0,
        })
    }

    pub(super) fn answer(&mut self, op: OpId, outcome: Outcome) {
        self.history.complete(op, self.now, 0, outcome);
    }

    pub(super) fn see(&self, checker: &mut dyn Checker, seen: &Seen<'_>) -> Result<(), String> {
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
        checker.see(&scene, seen)
    }
}

pub(super) fn answered(revision: Revision, body: AnswerBody) -> Outcome {
    Outcome::Answered(Answer { header: Header { revision, ..Header::default() }, body })
}

pub(super) fn key(name: &'static str) -> Bytes {
    Bytes::from_static(name.as_bytes())
}

pub(super) fn plain(name: &'static str, value: &'static str) -> Put {
    Put {
        key: key(name),
        value: key(value),
        lease: LeaseId::NONE,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    }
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

/// A model with the user `root`, who has the role `root`, and `u`, who may read and write `k/`.
pub(super) fn with_users(enabled: bool) -> Model {
    let mut model = Model::default();
    let name = |name: &str| name.to_owned();
    let user = |user: &str| AuthOp::UserAdd {
        name: name(user),
        password: Default::default(),
        no_password: true,
    };
    let permission =
        Permission { key: "k/".into(), range_end: "k0".into(), kind: PermissionType::READ_WRITE };
    let permission = Some(permission);
    let calls = [
        user("root"),
        AuthOp::UserGrantRole { user: name("root"), role: name("root") },
        user("u"),
        AuthOp::RoleAdd { name: name("r") },
        AuthOp::RoleGrantPermission { role: name("r"), permission },
        AuthOp::UserGrantRole { user: name("u"), role: name("r") },
    ];
    let enable = enabled.then_some(AuthOp::Enable);
    for op in calls.into_iter().chain(enable) {
        assert!(model.apply(&Op::Auth(op)).verdict.is_ok());
    }
    model
}
