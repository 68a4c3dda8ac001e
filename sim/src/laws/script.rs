//! Runs the illegal operation histories in `tests/illegal`, which show that checkers notice wrong
//! behaviour.
//!
//! Each file in `tests/illegal/LAW/` describes in its first line what is wrong. The file must break
//! its law with its last line, and not earlier.
//!
//! ```text
//! at 10                        the time is 10 s
//! users                        adds root and `u`, and enables authentication
//! log grant 7 8                the log grows by an entry, which grants lease 7 for 8 s
//! log login u of 1             the log grows by the login of `u` that request 1 has asked for
//! m0 applies                   a member applies all new commands, or as many as a number says
//! m0 does revoke 7             it applies this command instead of the next command of the log
//! m0 compacts                  it removes all records that no read can find
//! m0 leads 2                   it becomes the leader of term 2, the term of all later entries
//! m0 restarts                  it restarts with the state that it has applied
//! 1 asks m0 keys 7             request 1. With `as 4` at the end, it has the token of login 4
//! 1 is told r3 keys a b        the answer, with revision 3 in its header
//! 1 is refused                 the member has refused the token
//! 1 is decided                 the member knows the result of the command in the log
//! 1 is carried out             the member has answered the physical compaction
//! quiet                        clients send no new requests
//! settled                      the run is over
//! ```
//!
//! This language has only the commands that the existing files need.

use std::collections::BTreeMap;
use std::path::Path;

use holdfast_core::api::auth::{AuthOp, AuthQuery, AuthReply, Secret};
use holdfast_core::api::query::{AnswerBody, Query, Write, lease_status};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{DeleteRange, Identity, KeyRange, Op, Put, Range};
use holdfast_core::entry::command::Command;
use holdfast_core::id::{
    Incarnation, Index, LeaseId, MemberId, Position, RequestId, Revision, Term,
};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{Applied, Machine};
use holdfast_core::mvcc::Pairs;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::node::fact::Fact;
use holdfast_core::store::View;

use super::trial::{NoLog, Trial, answered, users};
use super::{AnyChecker, Checkers, Seen, Verdict, law_named};
use crate::clients::history::{OpId, Outcome};
use crate::hardware::clock::Moment;
use crate::world::scenario::put_of;

/// A simulated member: its state, and the number of commands that it has applied.
struct Member {
    state: MemoryStore,
    machine: Machine,
    applied: usize,
}

struct Script {
    trial: Trial,
    law: AnyChecker,
    members: BTreeMap<usize, Member>,
    requests: BTreeMap<String, OpId>,
    term: u64,
}

impl Script {
    fn new(law: &str) -> Script {
        let id = law_named(law).unwrap_or_else(|| panic!("there is no law {law}"));
        let law = Checkers::new(Some(id)).all.pop().expect("it has a checker");
        let (trial, members, requests) = Default::default();
        Script { trial, law, members, requests, term: 1 }
    }

    fn see(&mut self, seen: &Seen<'_>) -> Verdict {
        self.trial.with_scene(|scene| (self.law.see)(scene, seen))
    }

    fn line(&mut self, line: &str) -> Verdict {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["at", second] => {
                self.trial.now = Moment(number::<u64>(second) * 1_000_000_000);
                Ok(())
            }
            ["quiet"] => self.see(&Seen::Quiet),
            ["settled"] => self.see(&Seen::Settled),
            ["users"] => users().into_iter().try_for_each(|op| self.log(Op::Auth(op), None)),
            ["log", "login", user, "of", request] => {
                let checked = self.trial.model.users().revision();
                let op = AuthOp::Authenticate { user: user.into(), token: "t".into(), checked };
                self.log(Op::Auth(op), Some(request))
            }
            ["log", ref op @ ..] => self.log(operation(op), None),
            [request, "asks", member, ref query @ ..] => self.ask(request, place(member), query),
            [request, "is", ref what @ ..] => self.end(request, what),
            [member, ref what @ ..] => self.member(place(member), what),
            [] => Ok(()),
        }
    }

    fn log(&mut self, op: Op, of: Option<&str>) -> Verdict {
        let step = self.trial.commit(op.clone());
        if let Some(request) = of {
            self.trial.requests.steps.insert(self.requests[request], step);
        }
        let (id, who, at) = (id(), &Identity::SYSTEM, self.at(step));
        self.see(&Seen::Committed { id, who, op: &op, step, at })
    }

    fn at(&self, step: usize) -> Position {
        Position::new(step as u64 + 1, self.term)
    }

    fn member(&mut self, place: usize, what: &[&str]) -> Verdict {
        let limits = Limits::default();
        let mut member = self.members.remove(&place).unwrap_or_else(|| {
            let state = MemoryStore::default();
            Member { machine: Machine::load(&limits, &state), state, applied: 0 }
        });
        let seen = match *what {
            ["applies"] => self.apply(place, &mut member, usize::MAX),
            ["applies", most] => self.apply(place, &mut member, number(most)),
            ["does", ref op @ ..] => self.carry_out(place, &mut member, &operation(op)),
            ["compacts"] => {
                while member.machine.compaction_pending() {
                    member.machine.compact_slice(&mut member.state);
                }
                self.see(&Seen::Published { member: place, view: &member.state, restored: false })
            }
            ["leads", term] => {
                self.term = number(term);
                let term = Term(self.term);
                self.see(&Seen::Elected { member: place, term, terms: &NoLog })
            }
            ["restarts"] => {
                let (view, term) = (&member.state, Term(self.term));
                let booted = Seen::Booted { member: place, term, terms: &Whole, view };
                self.see(&Seen::Stopped { member: place }).and_then(|()| self.see(&booted))
            }
            _ => panic!("a member does not do {what:?}"),
        };
        self.members.insert(place, member);
        seen
    }

    fn apply(&mut self, place: usize, member: &mut Member, most: usize) -> Verdict {
        let left = self.trial.model.steps()[member.applied..].iter().take(most);
        let ops: Vec<Op> = left.map(|step| step.op.clone()).collect();
        ops.iter().try_for_each(|op| self.carry_out(place, member, op))
    }

    fn carry_out(&mut self, place: usize, member: &mut Member, op: &Op) -> Verdict {
        let at = self.at(member.applied);
        let command = Command::new(id(), Identity::SYSTEM, op.clone());
        let mut applied = Applied::default();
        let done = member.machine.apply(at, &command, &mut member.state, &mut applied);
        done.expect("a state in memory can be read");
        member.machine.end_entry(at, &mut member.state);
        member.applied += 1;
        let fact = &Fact::Applied { at, digest: 0, revision: member.state.mark().revision };
        self.see(&Seen::Fact { member: place, fact })?;
        self.see(&Seen::Published { member: place, view: &member.state, restored: false })
    }

    fn ask(&mut self, name: &str, member: usize, query: &[&str]) -> Verdict {
        let (query, login) = match *query {
            [ref query @ .., "as", login] => (question(query), Some(self.requests[login])),
            _ => (question(query), None),
        };
        let op = self.trial.ask_as(login, member, query);
        self.requests.insert(name.into(), op);
        self.see(&Seen::Asked { op })
    }

    fn end(&mut self, name: &str, what: &[&str]) -> Verdict {
        let op = self.requests[name];
        let outcome = match *what {
            ["decided"] => return self.see(&Seen::Replied { op }),
            ["carried", "out"] => {
                let place = self.trial.history.record(op).member;
                let member = self.members.remove(&place).expect("it has applied something");
                let seen = self.see(&Seen::CarriedOut { op, view: &member.state });
                self.members.insert(place, member);
                return seen;
            }
            ["refused"] => Outcome::Rejected(Rejection::InvalidAuthToken),
            ["told", revision, ref body @ ..] => {
                let revision = revision.strip_prefix('r').expect("a revision is r and a number");
                let query = self.trial.history.record(op).query.clone();
                let body = answer(&query, body);
                // A leader reports each renewal that it confirms.
                if let AnswerBody::LeaseKeepAlive { id, ttl } = body {
                    self.see(&Seen::Fact { member: 0, fact: &Fact::LeaseRenewed { id, ttl } })?;
                }
                answered(Revision(number(revision)), body)
            }
            _ => panic!("a request does not end so: {what:?}"),
        };
        self.trial.answer(op, outcome);
        self.see(&Seen::Returned { op })
    }
}

/// A log that still has all applied entries.
struct Whole;

impl super::Terms for Whole {
    fn term_at(&self, _: Index) -> Option<Term> {
        Some(Term(1))
    }

    fn checkpoint(&self) -> Index {
        Index(0)
    }

    fn entries(&self) -> Vec<(Position, u32)> {
        Vec::new()
    }
}

fn id() -> RequestId {
    RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 1 }
}

fn number<N: std::str::FromStr>(word: &str) -> N {
    word.parse().unwrap_or_else(|_| panic!("{word} is no number"))
}

fn place(member: &str) -> usize {
    number(member.strip_prefix('m').unwrap_or_else(|| panic!("{member} is no member")))
}

fn text(word: &str) -> bytes::Bytes {
    word.to_owned().into()
}

fn lease(id: &str) -> LeaseId {
    LeaseId(number(id))
}

fn operation(words: &[&str]) -> Op {
    let put = |key, value, lease| Op::Put(Put { lease, ..put_of(key, text(value)) });
    match *words {
        ["grant", id, ttl] => Op::LeaseGrant { id: lease(id), ttl: number(ttl) },
        ["revoke", id] => Op::LeaseRevoke { id: lease(id) },
        ["expire", id, "of", entry] => {
            Op::LeaseExpire { id: lease(id), granted: Index(number(entry)) }
        }
        ["put", key, value] => put(key, value, LeaseId::NONE),
        ["put", key, value, "with", id] => put(key, value, lease(id)),
        ["delete", key] => {
            Op::DeleteRange(DeleteRange { keys: KeyRange::single(text(key)), prev_kv: false })
        }
        ["compact", revision] => Op::Compact { revision: Revision(number(revision)) },
        ["drop", "user", name] => Op::Auth(AuthOp::UserDelete { name: name.into() }),
        ["drop", "role", role, "of", user] => {
            Op::Auth(AuthOp::UserRevokeRole { user: user.into(), role: role.into() })
        }
        ["password", "of", name] => {
            let password = Some(Secret::from("y"));
            Op::Auth(AuthOp::UserChangePassword { name: name.into(), password })
        }
        _ => panic!("there is no command {words:?}"),
    }
}

fn question(words: &[&str]) -> Query {
    match *words {
        ["leases"] => Query::LeaseLeases,
        ["keys", id] => Query::LeaseTimeToLive { id: lease(id), keys: true },
        ["left", id] => Query::LeaseTimeToLive { id: lease(id), keys: false },
        ["renew", id] => Query::LeaseKeepAlive { id: lease(id) },
        ["grant", id, ttl] => Query::Write(Write::LeaseGrant { id: lease(id), ttl: number(ttl) }),
        ["get", key] => Query::Range(Range::of(KeyRange::single(text(key)))),
        ["login", name] => {
            Query::Auth(AuthQuery::Authenticate { name: name.into(), password: "x".into() })
        }
        ["compact", revision] => {
            Query::Write(Write::Compact { revision: number(revision), physical: true })
        }
        _ => panic!("there is no request {words:?}"),
    }
}

fn answer(query: &Query, words: &[&str]) -> AnswerBody {
    match (query, words) {
        (Query::LeaseLeases, ids) => {
            AnswerBody::LeaseLeases(ids.iter().map(|id| lease_status(lease(id))).collect())
        }
        (Query::LeaseTimeToLive { id, .. }, [left, "of", granted, keys @ ..]) => {
            let keys: Pairs<5> = keys.iter().map(|key| text(key)).collect();
            let (ttl, granted) = (number(left), number(granted));
            AnswerBody::LeaseTimeToLive { id: *id, ttl, granted, keys }
        }
        (Query::LeaseKeepAlive { id }, [ttl]) => {
            AnswerBody::LeaseKeepAlive { id: *id, ttl: number(ttl) }
        }
        (Query::Write(Write::LeaseGrant { id, .. }), [ttl]) => {
            AnswerBody::LeaseGrant { id: *id, ttl: number(ttl) }
        }
        (Query::Range(_), []) => AnswerBody::Range(Default::default()),
        (Query::Auth(_), ["token"]) => {
            AnswerBody::Auth(AuthReply::Authenticated { token: "t".into(), revision: 1 })
        }
        _ => panic!("{query:?} is not answered with {words:?}"),
    }
}

#[test]
fn every_illegal_operation_history_breaks_its_law_with_its_last_line() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/illegal");
    let read = |folder: &Path| {
        let files = std::fs::read_dir(folder).expect("the folder is there");
        files.map(|file| file.expect("its files can be listed").path()).collect::<Vec<_>>()
    };
    // Operation histories of locks and of registers have other formats (`src/clients/history`).
    let is_law = |path: &Path| !path.ends_with("lock") && !path.ends_with("register");
    let laws = read(&folder).into_iter().filter(|path| is_law(path));
    let mut broken = BTreeMap::<String, usize>::new();
    for path in laws.flat_map(|law| read(&law)) {
        let law = path.parent().and_then(Path::file_name).expect("it is in the law's folder");
        let law = law.to_string_lossy().to_uppercase();
        let text = std::fs::read_to_string(&path).expect("it can be read");
        assert!(text.starts_with('#'), "{} begins with its claim", path.display());
        let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let mut script = Script::new(&law);
        let verdicts: Vec<Verdict> = lines.iter().map(|line| script.line(line)).collect();
        let first = verdicts.iter().position(Result::is_err);
        let said = first.map(|line| &verdicts[line]);
        assert_eq!(first, Some(lines.len() - 1), "{}: {said:?}", path.display());
        *broken.entry(law).or_default() += 1;
    }
    println!("illegal histories by law: {broken:?}");
    for law in ["A7", "K9", "K10", "L9", "L10"] {
        let found = broken.get(law).copied().unwrap_or_default();
        assert!(found >= 3, "only {found} histories break {law}");
    }
}
