//! The commands of the scripts about changes of the members:
//!
//! ```text
//! cluster N              n1 leads a cluster of N started voters, without connections
//! follow | lead          n1 loses its leader, or leads three voters again
//! connect n2             n2 connects to n1
//! wait SECONDS           time passes, and late changes are dropped
//! limit N                at most N changes may wait
//! add n4 | learner n4 | remove n2 | promote n4      a client of n1 asks for a change
//! forward remove n2      n2 forwards a change that it has checked
//! propose                proposes what is possible; prints entries and refusals
//! applied                raft may propose the next change; the table of members stays as it is
//! ```

use std::time::Duration;

use super::super::NodeConfig;
use super::super::members::{ChangeContext, Members};
use super::super::proposer::Proposer;
use super::super::requests::Requests;
use super::runner::Printed;
use super::{config, leader, raft, request_id, show_entry, take_entries};
use crate::api::membership::MemberChange;
use crate::api::request::{Identity, Op};
use crate::api::response::Member;
use crate::entry::command::Command;
use crate::entry::{Entry, EntryKind, codec};
use crate::id::{Incarnation, MemberId, Position, RequestId, WalSeq};
use crate::machine::{self, Machine};
use crate::message::{Message, PeerHello};
use crate::mvcc::memory_store::MemoryStore;
use crate::node::fact::Fact;
use crate::node::output::{Effect, Output};
use crate::node::requests::by_sequence::OpenRequest;
use crate::raft::Raft;
use crate::store::Store;
use crate::time::Instant;

struct World {
    config: NodeConfig,
    now: Instant,
    members: Members,
    machine: Machine,
    store: MemoryStore,
    raft: Raft,
    proposer: Proposer,
    requests: Requests,
    asked: u64,
}

pub(super) fn script() -> impl FnMut(&str) -> Printed {
    let mut world = World::new(1);
    move |line| world.run(line)
}

impl World {
    fn new(voters: u64) -> World {
        let config = config();
        let mut store = MemoryStore::default();
        let member = |id| Member { id: MemberId(id), name: format!("n{id}"), ..Member::default() };
        store.absorb(&mut machine::genesis(&(1..=voters).map(member).collect::<Vec<_>>()));
        World {
            now: Instant(0),
            members: Members::load(&config, &store, Vec::new(), WalSeq(1)),
            machine: Machine::load(&config.limits, &store),
            store,
            raft: leader(voters),
            proposer: Proposer::new(&config),
            requests: Requests::new(&config),
            asked: 0,
            config,
        }
    }

    fn run(&mut self, line: &str) -> Printed {
        let words: Vec<&str> = line.split(' ').collect();
        let number = |at: usize| -> Result<u64, String> {
            let word = words.get(at).ok_or("a word is missing")?.trim_start_matches('n');
            word.parse().map_err(|error| format!("{word}: {error}"))
        };
        match words[0] {
            "cluster" => *self = World::new(number(1)?),
            "follow" => self.raft = raft(3),
            "lead" => self.raft = leader(3),
            "connect" => {
                let hello = PeerHello::default();
                self.members.connect(MemberId(number(1)?), self.now, &hello, self.raft.term());
            }
            "wait" => {
                self.now = self.now + Duration::from_secs(number(1)?);
                self.members.drop_late(self.now, &self.requests);
            }
            "limit" => self.config.limits.pending_commands_max = number(1)? as usize,
            "propose" => return Ok(self.propose()),
            "applied" => self.raft.applied(self.raft.commit()),
            "forward" => {
                let op = Op::Member(change(words[1], MemberId(number(2)?))?);
                self.asked += 1;
                let (member, incarnation) = (MemberId(2), Incarnation(1));
                let id = RequestId { member, incarnation, sequence: self.asked };
                let command = Command::new(id, Identity::default(), op);
                let (at, kind) = (Position::default(), EntryKind::ConfChange);
                let entry = Entry { at, kind, data: codec::encode_entry(&[command]) };
                self.members.forwarded_change(self.now, &entry, None, &self.config.limits);
            }
            verb => {
                let op = Op::Member(change(verb, MemberId(number(1)?))?);
                self.asked += 1;
                let deadline = self.now + self.config.limits.request_timeout;
                self.requests.add(self.asked, OpenRequest { deadline, is_proposal: true });
                let id = request_id(self.asked);
                let command = Command::new(id, Identity::default(), op);
                self.members.admit_change(deadline, command);
            }
        }
        Ok(Vec::new())
    }

    fn propose(&mut self) -> Vec<String> {
        let mut out = Output::default();
        let mut context = ChangeContext {
            now: self.now,
            config: &self.config,
            machine: &mut self.machine,
            store: &self.store,
            raft: &mut self.raft,
            proposer: &mut self.proposer,
            requests: &mut self.requests,
        };
        self.members.propose_changes(&mut context, &mut out);
        self.requests.reply(&mut out);
        let mut printed: Vec<String> =
            take_entries(&mut self.raft).iter().map(show_entry).collect();
        printed.extend(out.facts.iter().filter_map(|fact| match fact {
            Fact::ChangeRefused { change, reason } => Some(format!("{change} refused: {reason}")),
            _ => None,
        }));
        printed.extend(out.effects.iter().map(|effect| match effect {
            Effect::Reply { id, result: Err(why) } => format!("request {}: {why}", id.sequence),
            Effect::Send { to, message: Message::ChangeRefused(refused) } => {
                format!("n1 → {to}: request {} refused: {}", refused.sequence, refused.why)
            }
            other => format!("{other:?}"),
        }));
        printed
    }
}

fn change(verb: &str, id: MemberId) -> Result<MemberChange, String> {
    let add = |is_learner| {
        let peer_urls = vec![format!("http://{id}:2380")];
        MemberChange::Add { id, peer_urls, is_learner, learners_max: 1 }
    };
    match verb {
        "add" => Ok(add(false)),
        "learner" => Ok(add(true)),
        "remove" => Ok(MemberChange::Remove { id }),
        "promote" => Ok(MemberChange::Promote { id }),
        _ => Err(format!("`{verb}` is no command")),
    }
}
