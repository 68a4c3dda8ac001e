//! Runs multi-step calls over one state machine in memory. Requests are carried out at once. A
//! watch responds with all events since its last response.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::api::query::{Answer, AnswerBody, Answered, Header, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{DeleteRange, Identity, KeyRange, Op, Put};
use holdfast_core::api::response::Event;
use holdfast_core::entry::command::Command;
use holdfast_core::id::{ClusterId, LeaseId, MemberId, Position, RequestId, Revision, Term};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{Applied, Machine};
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::mvcc::range::{RangeScan, range};
use holdfast_core::mvcc::resolve::resolve;
use holdfast_core::mvcc::{Budget, ReadError};
use holdfast_core::store::View;
use holdfast_core::watch::{WatchEvent, WatchResponse};
use holdfast_member::services::multi_step::{MultiStepCall, Step};
use holdfast_net::call::Method;
use holdfast_net::proto::etcdserverpb::range_request::SortTarget;
use holdfast_net::proto::{etcdserverpb, v3electionpb as election, v3lockpb as lock};
use holdfast_net::wire::{Origin, WireLimits};
use prost::Message;

use crate::multi_step::show;
use crate::runner::Printed;

pub(crate) struct World {
    machine: Machine,
    store: MemoryStore,
    index: u64,
    /// All events since the beginning.
    events: Vec<Event>,
    calls: BTreeMap<String, Running>,
    limits: WireLimits,
    /// The last id assigned to a lease whose grant had none.
    lease: i64,
}

struct Running {
    method: Method,
    call: MultiStepCall,
    next: Next,
    held: bool,
}

enum Next {
    Ask(Query),
    /// Events of these keys from a revision on.
    Watch(KeyRange, i64),
    /// The call waits for room for another message in its stream.
    Room,
}

type Parsed<T> = Result<T, String>;

impl World {
    pub(crate) fn new() -> World {
        let store = MemoryStore::default();
        World {
            machine: Machine::load(&Limits::default(), &store),
            store,
            index: 0,
            events: Vec::new(),
            calls: BTreeMap::new(),
            limits: WireLimits::default(),
            lease: 0x70,
        }
    }

    pub(crate) fn command(&mut self, line: &str) -> Printed {
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut lines = Vec::new();
        match words[..] {
            ["hold", name, "=", ref call @ ..] => self.begin(name, true, call, &mut lines)?,
            [name, "=", ref call @ ..] => self.begin(name, false, call, &mut lines)?,
            ["step", name] => {
                if !self.step(name, &mut lines) {
                    lines.push(format!("{name} waits"));
                }
            }
            ["fail", name] => self.fail(name, &mut lines)?,
            ["hold", name] => self.calls.get_mut(name).ok_or("no such call")?.held = true,
            ["go", name] => self.calls.get_mut(name).ok_or("no such call")?.held = false,
            ["cancel", name] => self.cancel(name, &mut lines)?,
            ["bytes", bytes] => self.limits.request_bytes_max = number(bytes)? as usize,
            ["fill", prefix, from, to] => {
                for nth in number(from)?..number(to)? {
                    let nth = format!("{nth:02}");
                    self.write(put(&format!("{prefix}{nth}"), &nth, "0")?).map_err(told)?;
                }
            }
            _ => {
                let answer = self.write(write(&words)?);
                lines.push(
                    answer.map_or_else(told, |answer| format!("r{}", answer.header.revision.0)),
                );
            }
        }
        self.go_on(&mut lines);
        Ok(lines)
    }

    fn begin(
        &mut self,
        name: &str,
        held: bool,
        call: &[&str],
        lines: &mut Vec<String>,
    ) -> Parsed<()> {
        let (method, message) = request(call)?;
        let origin = Origin { cluster: ClusterId(1), member: MemberId(1) };
        match MultiStepCall::begin(method, &message.into(), origin, &self.limits) {
            Err(status) => lines.push(format!("{name} {}", show::end(&status))),
            Ok((call, step)) => {
                let running = Running { method, call, next: Next::Room, held };
                self.calls.insert(name.to_owned(), running);
                self.take(name, step, lines);
            }
        }
        Ok(())
    }

    /// Runs each call that the script has not held until the call blocks.
    fn go_on(&mut self, lines: &mut Vec<String>) {
        loop {
            let free = self.calls.iter().filter(|(_, running)| !running.held);
            let names: Vec<String> = free.map(|(name, _)| name.clone()).collect();
            if !names.iter().any(|name| self.step(name, lines)) {
                return;
            }
        }
    }

    /// Gives a call the result of its last step. Returns false if there is none yet.
    fn step(&mut self, name: &str, lines: &mut Vec<String>) -> bool {
        let Some(mut running) = self.calls.remove(name) else { return false };
        let step = match &mut running.next {
            Next::Ask(query) => {
                let answered = self.ask(query.clone());
                if let Err(rejection) = &answered {
                    lines.push(format!("{name} is refused: {}", rejection.text()));
                }
                Some(running.call.answered(answered))
            }
            Next::Watch(keys, from) => self.happened(keys, *from).map(|response| {
                *from = self.store.mark().revision.0 + 1;
                running.call.watched(&response)
            }),
            Next::Room => Some(running.call.sent()),
        };
        self.calls.insert(name.to_owned(), running);
        let told = step.is_some();
        step.into_iter().for_each(|step| self.take(name, step, lines));
        told
    }

    fn take(&mut self, name: &str, step: Step, lines: &mut Vec<String>) {
        let running = self.calls.get_mut(name).expect("it has just spoken");
        let method = running.method;
        match step {
            Step::Ask(query) => {
                lines.push(format!("{name} asks {}", show::query(&query)));
                running.next = Next::Ask(query);
            }
            Step::Watch(keys, from) => {
                lines.push(format!("{name} watches {} from r{from}", show::keys(&keys)));
                let revision = self.store.mark().revision;
                let created = WatchResponse { created: true, revision, ..WatchResponse::default() };
                let step = running.call.watched(&created);
                running.next = Next::Watch(keys, from);
                self.take(name, step, lines);
            }
            Step::Wait => assert!(matches!(running.next, Next::Watch(..)), "what for?"),
            Step::Send(message) => {
                lines.push(format!("{name} sends {}", show::message(method, &message)));
                running.next = Next::Room;
            }
            Step::Tell(messages, then) => {
                let shown =
                    messages.into_iter().map(|message| show::message(method, &message.into()));
                lines.extend(shown.map(|message| format!("{name} sends {message}")));
                self.take(name, *then, lines);
            }
            Step::Done(message) => {
                lines.push(format!("{name} answers {}", show::message(method, &message)));
                self.calls.remove(name);
            }
            Step::End(status) => {
                lines.push(format!("{name} {}", show::end(&status)));
                self.calls.remove(name);
            }
        }
    }

    /// Lets the current request of a call time out.
    fn fail(&mut self, name: &str, lines: &mut Vec<String>) -> Parsed<()> {
        let running = self.calls.get_mut(name).ok_or("no such call")?;
        let step = running.call.answered(Err(Rejection::Timeout));
        self.take(name, step, lines);
        Ok(())
    }

    fn cancel(&mut self, name: &str, lines: &mut Vec<String>) -> Parsed<()> {
        let running = self.calls.remove(name).ok_or("no such call")?;
        lines.push(match running.call.abandoned() {
            None => format!("{name} leaves everything as it is"),
            Some(query) => {
                let shown = show::query(&query);
                let answer = self.ask(query).map_err(told)?;
                format!("{name} leaves {shown}: r{}", answer.header.revision.0)
            }
        });
        Ok(())
    }

    pub(crate) fn ask(&mut self, query: Query) -> Answered {
        let header = Header { revision: self.store.mark().revision, term: Term(1) };
        let op = match query {
            Query::RangePiece(asked) => {
                let mut scan = RangeScan::new(&self.store, &asked)?.without_count();
                while !scan.step(&self.store, &mut Budget::new(3, 100)).expect("memory works") {}
                return Ok(Answer { header, body: AnswerBody::Range(scan.into_answer()) });
            }
            Query::Range(asked) => {
                return match range(&self.store, &asked, None) {
                    Ok(answer) => Ok(Answer { header, body: AnswerBody::Range(answer) }),
                    Err(ReadError::Rejection(rejection)) => Err(rejection),
                    Err(ReadError::Fault(fault)) => panic!("memory does not fail: {fault}"),
                };
            }
            Query::Write(Write::DeleteRange(delete)) => Op::DeleteRange(delete),
            Query::Txn(txn) => Op::Txn(txn),
            Query::Write(Write::LeaseGrant { ttl, .. }) => {
                self.lease += 1;
                Op::LeaseGrant { id: LeaseId(self.lease), ttl }
            }
            other => panic!("no multi-step call asks {other:?}"),
        };
        self.write(op)
    }

    pub(crate) fn write(&mut self, op: Op) -> Answered {
        self.index += 1;
        let at = Position::new(self.index, 1);
        let command = Command::new(RequestId::default(), Identity::default(), op);
        let mut out = Applied::default();
        self.machine.apply(at, &command, &mut self.store, &mut out).expect("memory does not fail");
        self.machine.end_entry(at, &mut self.store);
        self.events.extend(out.events);
        let header = Header { revision: out.revision, term: Term(1) };
        let body = resolve(&self.store, out.result?).expect("memory does not fail");
        Ok(Answer { header, body: body.expect("these are answers by themselves") })
    }

    /// The next response of a watch, if there are events.
    fn happened(&self, keys: &KeyRange, from: i64) -> Option<WatchResponse> {
        let mark = self.store.mark();
        let response = WatchResponse { revision: mark.revision, ..WatchResponse::default() };
        if from < mark.compacted.0 {
            let compact_revision = mark.compacted;
            return Some(WatchResponse { canceled: true, compact_revision, ..response });
        }
        let of_interest =
            |event: &&Event| event.at.main >= Revision(from) && keys.contains(&event.key);
        let events: Vec<WatchEvent> = self
            .events
            .iter()
            .filter(of_interest)
            .map(|event| WatchEvent { delete: event.delete, kv: event.kv.clone(), prev_kv: None })
            .collect();
        (!events.is_empty()).then_some(WatchResponse { events, ..response })
    }
}

fn told(rejection: Rejection) -> String {
    format!("error: {}", rejection.text())
}

fn number(word: &str) -> Parsed<i64> {
    word.parse().map_err(|_| format!("`{word}` is no number"))
}

fn sort_target(name: &str) -> Parsed<i32> {
    let target = SortTarget::from_str_name(&name.to_uppercase());
    Ok(target.ok_or_else(|| format!("`{name}` is no sort target"))?.into())
}

fn lease(word: &str) -> Parsed<i64> {
    i64::from_str_radix(word, 16).map_err(|_| format!("`{word}` is no lease"))
}

fn put(key: &str, value: &str, id: &str) -> Parsed<Op> {
    Ok(put_op(key.to_owned().into(), value.to_owned().into(), LeaseId(lease(id)?)))
}

pub(crate) fn put_op(key: Bytes, value: Bytes, lease: LeaseId) -> Op {
    Op::Put(Put { key, value, lease, prev_kv: false, ignore_value: false, ignore_lease: false })
}

fn write(words: &[&str]) -> Parsed<Op> {
    Ok(match *words {
        ["put", key, value] => put(key, value, "0")?,
        ["put", key, value, id] => put(key, value, id)?,
        ["del", key] => {
            let keys = KeyRange::single(key.to_owned());
            Op::DeleteRange(DeleteRange { keys, prev_kv: false })
        }
        ["grant", id] => Op::LeaseGrant { id: LeaseId(lease(id)?), ttl: 60 },
        ["revoke", id] => Op::LeaseRevoke { id: LeaseId(lease(id)?) },
        ["compact", revision] => Op::Compact { revision: Revision(number(revision)?) },
        _ => return Err("not understood".to_owned()),
    })
}

fn request(call: &[&str]) -> Parsed<(Method, Vec<u8>)> {
    let text = |word: &str| Bytes::from(word.to_owned());
    let leader = |key: &str, rev: &str, id: &str| -> Parsed<Option<election::LeaderKey>> {
        let (rev, lease) = (number(rev)?, lease(id)?);
        Ok(Some(election::LeaderKey { name: Bytes::new(), key: text(key), rev, lease }))
    };
    Ok(match *call {
        ["lock", name, ref id @ ..] => {
            let lease = id.first().map_or(Ok(0), |id| lease(id))?;
            (Method::Lock, lock::LockRequest { name: text(name), lease }.encode_to_vec())
        }
        ["unlock", key] => (Method::Unlock, lock::UnlockRequest { key: text(key) }.encode_to_vec()),
        ["campaign", name, value, ref id @ ..] => {
            let lease = id.first().map_or(Ok(0), |id| lease(id))?;
            let (name, value) = (text(name), text(value));
            (Method::Campaign, election::CampaignRequest { name, lease, value }.encode_to_vec())
        }
        ["observe", name] => {
            (Method::Observe, election::LeaderRequest { name: text(name) }.encode_to_vec())
        }
        ["leader", name] => {
            (Method::Leader, election::LeaderRequest { name: text(name) }.encode_to_vec())
        }
        ["proclaim", key, rev, value, ref id @ ..] => {
            let leader = leader(key, rev, id.first().unwrap_or(&"0"))?;
            let request = election::ProclaimRequest { leader, value: text(value) };
            (Method::Proclaim, request.encode_to_vec())
        }
        ["resign", key, rev] => {
            let request = election::ResignRequest { leader: leader(key, rev, "0")? };
            (Method::Resign, request.encode_to_vec())
        }
        ["resign"] => (Method::Resign, Vec::new()),
        ["stream", key, ref options @ ..] => {
            let mut request = etcdserverpb::RangeRequest { key: text(key), ..Default::default() };
            for option in options {
                match option.split_once('=') {
                    Some(("limit", limit)) => request.limit = number(limit)?,
                    Some(("rev", revision)) => request.revision = number(revision)?,
                    Some(("by", target)) => request.sort_target = sort_target(target)?,
                    _ if *option == "count-only" => request.count_only = true,
                    _ if *option == "*" => request.range_end = text("\0"),
                    _ => request.range_end = text(option),
                }
            }
            (Method::RangeStream, request.encode_to_vec())
        }
        _ => return Err("not a call".to_owned()),
    })
}
