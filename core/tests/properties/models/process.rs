//! Turns a running member into a value that the checker can copy and hash.
//!
//! A `Node` cannot be copied, but it is deterministic. So a process is its start and the events
//! since then. To go on from there, these events are replayed into a new node. The results are
//! cached, because many states of the cluster share the past of a member.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use holdfast_core::id::MemberId;

use super::disk::fingerprint;
use super::member::{Event, Member, Reaction, Start, Summary};

/// The cache is emptied at this size.
const CACHED_MAX: usize = 500_000;

pub(super) struct Process {
    /// Differs between any two pasts.
    pub number: u64,
    origin: Origin,
    pub summary: Summary,
    /// The process's reaction to its last event.
    pub reaction: Reaction,
    pub fingerprint: u64,
}

enum Origin {
    Start(Start),
    After(Arc<Process>, Event),
}

impl Hash for Process {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.fingerprint.hash(hasher);
    }
}

impl Process {
    fn replay(&self) -> Member {
        let (mut events, mut at) = (Vec::new(), self);
        let mut member = loop {
            match &at.origin {
                Origin::Start(start) => break Member::new(start),
                Origin::After(before, event) => {
                    events.push(event);
                    at = before;
                }
            }
        };
        events.into_iter().rev().for_each(|event| drop(member.react(event)));
        assert_eq!(member.summary.fingerprint(), self.fingerprint, "a node is deterministic");
        member
    }
}

/// Computes and caches what processes do.
#[derive(Default)]
pub(super) struct Turns {
    count: u64,
    /// The new processes, by the hash of their start parameters.
    started: BTreeMap<u64, Arc<Process>>,
    /// The processes after one more event, by the number of the process before that event.
    successors: BTreeMap<u64, Vec<Arc<Process>>>,
    /// The node of each member that ran last, and the number of its process.
    running: BTreeMap<MemberId, (u64, Member)>,
}

impl Turns {
    pub(super) fn start(&mut self, start: Start) -> Arc<Process> {
        let key = fingerprint(&start);
        if !self.started.contains_key(&key) {
            let member = Member::new(&start);
            let process = self.keep(Origin::Start(start), member, Reaction::default());
            self.started.insert(key, process);
        }
        self.started[&key].clone()
    }

    pub(super) fn after(&mut self, before: &Arc<Process>, event: Event) -> Arc<Process> {
        let mut cached = self.successors.get(&before.number).into_iter().flatten();
        let follows =
            |next: &&Arc<Process>| matches!(&next.origin, Origin::After(_, by) if *by == event);
        if let Some(next) = cached.find(follows) {
            return next.clone();
        }
        let mut member = match self.running.remove(&before.summary.disk.id) {
            Some((number, member)) if number == before.number => member,
            _ => before.replay(),
        };
        let reaction = member.react(&event);
        let next = self.keep(Origin::After(before.clone(), event), member, reaction);
        if self.successors.len() >= CACHED_MAX {
            self.successors.clear();
        }
        self.successors.entry(before.number).or_default().push(next.clone());
        next
    }

    fn keep(&mut self, origin: Origin, member: Member, reaction: Reaction) -> Arc<Process> {
        self.count += 1;
        let (number, summary) = (self.count, member.summary.clone());
        self.running.insert(summary.disk.id, (number, member));
        Arc::new(Process { number, origin, fingerprint: summary.fingerprint(), summary, reaction })
    }
}
