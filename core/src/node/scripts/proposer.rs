//! The commands of the proposer's scripts:
//!
//! ```text
//! lead | follow      n1 is the leader of three members, or a follower without a leader
//! put a=1 b=2 ..     clients of n1 send these commands
//! gather c=3 ..      a follower forwards these commands, as one entry
//! note ID            n1 notes the remaining time of a lease, as only a leader does
//! propose            proposes everything; prints the entries that raft accepts
//! tick               raft's next heartbeat
//! clock MS           the wall clock of n1 shows this time
//! applied-at MS      n1 applies an entry with this time
//! answer N           the client's Nth command has its answer
//! apply TERM         n1 applies an entry of this term
//! install            a snapshot replaces the state of n1
//! show               what waits
//! ```

use super::super::proposer::{IfLost, Proposer};
use super::super::requests::Requests;
use super::runner::Printed;
use super::{OWN, command, config, leader, raft, request_id, show_entry, take_entries};
use crate::api::rejection::Rejection;
use crate::api::request::{LeaseNote, Op};
use crate::entry::{Entry, EntryKind, codec};
use crate::id::{Index, LeaseId, MemberId, Position, Term, WalSeq};
use crate::message::{RaftKind, RaftMessage};
use crate::node::ready::appends::Appends;
use crate::node::requests::by_sequence::OpenRequest;
use crate::raft::Raft;
use crate::time::Instant;

struct World {
    proposer: Proposer,
    raft: Raft,
    asked: u64,
    requests: Requests,
}

pub(super) fn script() -> impl FnMut(&str) -> Printed {
    let (proposer, requests) = (Proposer::new(&config()), Requests::new(&config()));
    let mut world = World { proposer, raft: leader(3), asked: 0, requests };
    move |line| world.run(line)
}

impl World {
    fn run(&mut self, line: &str) -> Printed {
        let limits = config().limits;
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let number = || rest.parse().map_err(|error| format!("{rest}: {error}"));
        let mut printed = Vec::new();
        match verb {
            "lead" => self.raft = leader(3),
            "follow" => self.raft = raft(3),
            "put" => {
                for word in rest.split(' ') {
                    self.asked += 1;
                    let waits = OpenRequest { deadline: Instant::NEVER, is_proposal: true };
                    self.requests.add(self.asked, waits);
                    let admitted = self.proposer.admit(&command(self.asked, word)?, &limits);
                    printed.extend(admitted.err().map(|why| format!("{word}: {why}")));
                }
            }
            "gather" => {
                let commands = rest.split(' ').map(|word| command(0, word));
                let commands = commands.collect::<Result<Vec<_>, _>>()?;
                let (kind, at) = (EntryKind::Normal, Position::default());
                let entries = vec![Entry { at, kind, data: codec::encode_entry(&commands) }];
                let message = RaftMessage::new(RaftKind::Propose, MemberId(2), OWN, Term(0));
                self.proposer.gather(RaftMessage { entries, ..message }, commands.len());
            }
            "note" => {
                let id = LeaseId(rest.parse().map_err(|error| format!("{rest}: {error}"))?);
                let note = LeaseNote { id, granted: Index(1), left: 5 };
                self.proposer.push(Op::LeaseCheckpoint(vec![note]));
            }
            "propose" => {
                self.proposer.drop_unless_leader(self.raft.role());
                self.proposer.propose_gathered(&mut self.raft);
                let (if_lost, raft) = (IfLost::ProposeAgain, &mut self.raft);
                while !self.proposer.was_dropped()
                    && self.proposer.propose_next(None, if_lost, &limits, raft).is_some()
                {
                }
                printed.extend(take_entries(&mut self.raft).iter().map(show_entry));
            }
            "tick" => {
                self.proposer.tick();
                self.proposer.dater.tick(&mut self.raft);
            }
            "clock" => self.proposer.dater.set(number()?),
            "applied-at" => {
                self.proposer
                    .dater
                    .applied(&codec::with_time(&codec::encode_entry(&[]), number()?));
            }
            "answer" => self.requests.answer(request_id(number()?), Err(Rejection::Timeout)),
            "apply" => {
                let requests = &self.requests;
                self.proposer.applied(Term(number()?), |id| requests.owes(id));
            }
            "install" => self.proposer.state_replaced(),
            "show" => {
                let appends = Appends::new(WalSeq(0), Position::default(), Index(0));
                let state = self.proposer.state(&appends, &self.raft, &limits);
                let all = [
                    (state.are_waiting, "commands wait"),
                    (state.are_forwarded, "some of them are forwarded"),
                    (state.was_dropped, "raft has dropped a proposal"),
                ];
                printed.extend(all.iter().filter(|(is, _)| *is).map(|(_, text)| (*text).into()));
            }
            _ => return Err(format!("`{verb}` is no command")),
        }
        Ok(printed)
    }
}
