//! Compares the hashes of the members' data: decides when to ask for them, and which member is
//! wrong.
//!
//! It does etcd's three checks. Every member runs the timers of the periodic check
//! (`--corrupt-check-time`) and of the check of the last compactions (`--compact-hash-check-time`),
//! but only the leader carries these checks out. A starting member does the initial check by itself
//! (feature gate InitialCorruptCheck). Leaves out how a hash is made ([`crate::mvcc::hash`]), how
//! hashes are compared ([`judge`]), and carrying out the orders.
//!
//! Laws:
//!  1. One round is in progress at a time, and each of its steps ends. A peer that does not answer,
//!     or cannot, is given up after a timeout, and is not accused.
//!  2. A peer that has not applied the revision yet, or was not reached, is asked again until the timeout.
//!  3. Two hashes are compared only if both are of the same revision and the same compacted
//!     revision.
//!  4. The periodic check hashes twice. In between a read index confirms that this member has
//!     everything that the peers had. So no peer may be ahead of the second hash.
//!  5. A round ends without an accusation if its leader no longer leads.
//!
//! The periodic check asks a lagging peer again for half its period, and for ten minutes at most.
//! etcd skips such a peer, but under load some follower always lags.
//!
//! Worked example: n1 leads n2 and n3. When it is time, it hashes r9 and asks both for their hashes
//! at r9. Both answer. n1 takes a read index and hashes again. n3's hash differs and n2's does not,
//! so n3 is accused.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::id::{MemberId, Revision};
use crate::message::{HashAnswer, HashAsk, HashOutcome};
use crate::mvcc::hash::KvHash;
use crate::time::Instant;

mod compaction_hashes;
mod judge;

pub use compaction_hashes::{CompactionHashes, UnfinishedHash};
pub use judge::Accusation;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InspectorRules {
    pub member: MemberId,
    /// `--corrupt-check-time`; `None` never checks.
    pub every: Option<Duration>,
    /// `--compact-hash-check-time`; `None` if the feature gate CompactHashCheck is off.
    pub compactions_every: Option<Duration>,
    /// How long to wait for the answers of peers. The periodic check waits for half its period if
    /// that is longer, up to ten minutes.
    pub patience: Duration,
    /// The interval at which a peer is asked again until it answers.
    pub repeat: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InspectorOrder {
    /// Hash the newest revision, and report it to [`Inspector::hashed`].
    Hash,
    /// Ask a peer, and report its answer to [`Inspector::answered`]. There may be none.
    Ask {
        to: MemberId,
        ask: HashAsk,
    },
    /// Take a read index, and report its outcome to [`Inspector::confirmed`].
    Confirm,
    /// Raise the CORRUPT alarm of a member.
    Accuse(Accusation),
    Warn(String),
    /// The initial check has ended. If the data differ, the member must not serve clients.
    Concluded(Result<(), String>),
}

#[derive(Clone, Debug)]
pub struct Situation {
    pub leads: bool,
    /// All members, this one among them.
    pub members: BTreeSet<MemberId>,
    /// The hashes of the last compactions, ascending.
    pub compactions: Vec<KvHash>,
}

/// The schedule of the hash checks, and the check that is under way.
#[derive(Clone, Debug)]
pub struct Inspector {
    rules: InspectorRules,
    next: Instant,
    next_compactions: Instant,
    /// Whether the initial check is due.
    initial: bool,
    /// The newest compaction at which all members agreed.
    agreed: Revision,
    number: u64,
    round: Option<Round>,
    finished: Option<Finished>,
}

/// A check that the leader has completed, and how much it has compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finished {
    /// The periodic check, with the number of peers that have answered.
    Periodic(usize),
    /// The check of compactions, with the number of compactions that were compared on all members.
    Compactions(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Periodic,
    Initial,
    Compactions,
}

#[derive(Clone, Debug)]
struct Round {
    kind: Kind,
    others: BTreeSet<MemberId>,
    /// Older compactions, ascending. If a peer gives no hash for the present compaction, the newest
    /// of these is compared next.
    older: Vec<KvHash>,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    Hashing,
    Asking(Asking),
    Confirming(KvHash, BTreeMap<MemberId, HashAnswer>),
    Again(KvHash, BTreeMap<MemberId, HashAnswer>),
}

#[derive(Clone, Debug)]
struct Asking {
    own: KvHash,
    ask: HashAsk,
    answers: BTreeMap<MemberId, HashAnswer>,
    deadline: Instant,
    repeat_at: Instant,
}

impl Inspector {
    /// Creates an inspector, and starts its timers.
    pub fn new(rules: InspectorRules, now: Instant) -> Inspector {
        Inspector {
            next: after(now, rules.every),
            next_compactions: after(now, rules.compactions_every),
            initial: false,
            agreed: Revision(0),
            number: 0,
            round: None,
            finished: None,
            rules,
        }
    }

    /// The check that has ended since the last call.
    pub fn take_finished(&mut self) -> Option<Finished> {
        self.finished.take()
    }

    /// Lets the initial check begin with the next [`Inspector::turn`].
    pub fn begin_initial(&mut self) {
        self.initial = true;
    }

    pub fn deadline(&self) -> Instant {
        match &self.round {
            Some(Round { stage: Stage::Asking(asking), .. }) => {
                asking.deadline.min(asking.repeat_at)
            }
            // The round waits for a hash or a read index of this member.
            Some(_) => Instant::NEVER,
            None if self.initial => Instant(0),
            None => self.next.min(self.next_compactions),
        }
    }

    /// Begins checks that are due, asks silent peers again, and gives up on them after the timeout.
    pub fn turn(&mut self, now: Instant, scene: &Situation, out: &mut Vec<InspectorOrder>) {
        let Some(round) = &mut self.round else { return self.begin_due(now, scene, out) };
        let kind = round.kind;
        let Stage::Asking(asking) = &mut round.stage else { return };
        if !scene.leads && kind != Kind::Initial {
            return self.end(kind, now);
        }
        if now >= asking.deadline {
            return self.compare(now, scene.leads, out);
        }
        if now >= asking.repeat_at {
            asking.repeat_at = now + self.rules.repeat;
            round.ask_missing(out);
        }
    }

    /// This member's own hash is ready. `None` if it could not be made.
    pub fn hashed(
        &mut self,
        now: Instant,
        leads: bool,
        hash: Option<KvHash>,
        out: &mut Vec<InspectorOrder>,
    ) {
        let Some(round) = self.round.take_if(|round| round.is_hashing()) else { return };
        let (kind, unable) = (round.kind, || "this member's own hash cannot be made".to_string());
        match (round.stage, hash) {
            (Stage::Hashing, Some(own)) => {
                self.ask(now, own, Round { stage: Stage::Hashing, ..round }, out);
                if self.has_all() {
                    self.compare(now, leads, out);
                }
            }
            (Stage::Again(own, answers), Some(again)) if leads => {
                let found = judge::periodic(self.rules.member, own, again, &answers, &round.others);
                out.extend(found.into_iter().map(InspectorOrder::Accuse));
                self.finished = Some(Finished::Periodic(answers.len()));
                self.end(kind, now);
            }
            (_, None) if kind == Kind::Initial => {
                out.push(InspectorOrder::Concluded(Err(unable())));
                self.end(kind, now);
            }
            (_, None) => {
                out.push(InspectorOrder::Warn(unable()));
                self.end(kind, now);
            }
            (_, Some(_)) => self.end(kind, now),
        }
    }

    /// A peer has answered. Answers that no round waits for are ignored.
    pub fn answered(
        &mut self,
        now: Instant,
        leads: bool,
        (by, answer): (MemberId, HashAnswer),
        out: &mut Vec<InspectorOrder>,
    ) {
        let Some(round) = &mut self.round else { return };
        let Stage::Asking(asking) = &mut round.stage else { return };
        let wanted = answer.number == asking.ask.number && round.others.contains(&by);
        // A peer that is behind is asked again (law 2).
        if !wanted || answer.outcome == HashOutcome::Future {
            return;
        }
        asking.answers.insert(by, answer);
        if self.has_all() {
            self.compare(now, leads, out);
        }
    }

    /// Takes the outcome of the read index.
    pub fn confirmed(&mut self, now: Instant, success: bool, out: &mut Vec<InspectorOrder>) {
        let Some(round) = &mut self.round else { return };
        let kind = round.kind;
        let Stage::Confirming(own, answers) = &mut round.stage else { return };
        if !success {
            return self.end(kind, now);
        }
        round.stage = Stage::Again(*own, std::mem::take(answers));
        out.push(InspectorOrder::Hash);
    }

    fn begin_due(&mut self, now: Instant, scene: &Situation, out: &mut Vec<InspectorOrder>) {
        let mut others = scene.members.clone();
        others.remove(&self.rules.member);
        if std::mem::take(&mut self.initial) {
            return self.begin_hashing(Kind::Initial, others, out);
        }
        if now >= self.next {
            self.next = after(now, self.rules.every);
            if scene.leads {
                return self.begin_hashing(Kind::Periodic, others, out);
            }
        }
        if now >= self.next_compactions {
            self.next_compactions = after(now, self.rules.compactions_every);
            let fresh = scene.compactions.iter().filter(|hash| hash.revision > self.agreed);
            let mut older: Vec<KvHash> = fresh.copied().collect();
            let newest = older.pop().filter(|_| !others.is_empty());
            match newest.filter(|_| scene.leads) {
                Some(own) => {
                    let (kind, stage) = (Kind::Compactions, Stage::Hashing);
                    self.ask(now, own, Round { kind, others, older, stage }, out);
                }
                None if scene.leads => self.finished = Some(Finished::Compactions(0)),
                None => {}
            }
        }
    }

    fn begin_hashing(
        &mut self,
        kind: Kind,
        others: BTreeSet<MemberId>,
        out: &mut Vec<InspectorOrder>,
    ) {
        self.round = Some(Round { kind, others, older: Vec::new(), stage: Stage::Hashing });
        out.push(InspectorOrder::Hash);
    }

    /// Asks the round's other members for their hashes, to compare them with `own`.
    fn ask(&mut self, now: Instant, own: KvHash, round: Round, out: &mut Vec<InspectorOrder>) {
        self.number += 1;
        let timeout = match (round.kind, self.rules.every) {
            // Hashing much data is slow. A long wait is harmless, because checks never overlap.
            (Kind::Periodic, Some(every)) => self.rules.patience.max((every / 2).min(TIMEOUT_MAX)),
            _ => self.rules.patience,
        };
        let asking = Asking {
            own,
            ask: HashAsk { number: self.number, revision: own.revision, compacted: own.compacted },
            answers: BTreeMap::new(),
            deadline: now + timeout,
            repeat_at: now + self.rules.repeat,
        };
        let round = Round { stage: Stage::Asking(asking), ..round };
        round.ask_missing(out);
        self.round = Some(round);
    }

    fn has_all(&self) -> bool {
        self.round.as_ref().is_some_and(|round| match &round.stage {
            Stage::Asking(asking) => asking.answers.len() == round.others.len(),
            _ => false,
        })
    }

    /// Compares the answers that have arrived. Later ones are ignored.
    fn compare(&mut self, now: Instant, leads: bool, out: &mut Vec<InspectorOrder>) {
        let Some(mut round) = self.round.take() else { return };
        let kind = round.kind;
        let Stage::Asking(Asking { own, answers, .. }) = round.stage else { return };
        match kind {
            Kind::Initial => {
                let found = judge::initial(own, &answers);
                out.push(InspectorOrder::Concluded(found));
                self.end(kind, now);
            }
            _ if !leads => self.end(kind, now),
            Kind::Periodic => {
                out.push(InspectorOrder::Confirm);
                round.stage = Stage::Confirming(own, answers);
                self.round = Some(round);
            }
            Kind::Compactions => {
                let found = judge::compaction(self.rules.member, own, &answers, &round.others);
                if found.is_complete {
                    self.agreed = self.agreed.max(own.revision);
                }
                let ends = found.is_complete || !found.accused.is_empty();
                out.extend(found.accused.into_iter().map(InspectorOrder::Accuse));
                match round.older.pop().filter(|_| !ends) {
                    Some(own) => {
                        self.ask(now, own, Round { stage: Stage::Hashing, ..round }, out);
                    }
                    None => {
                        self.finished = Some(Finished::Compactions(found.is_complete.into()));
                        self.end(kind, now);
                    }
                }
            }
        }
    }

    /// Ends a round. The next check of its kind comes a whole period later, as in etcd.
    fn end(&mut self, kind: Kind, now: Instant) {
        self.round = None;
        match kind {
            Kind::Periodic => self.next = after(now, self.rules.every),
            Kind::Compactions => self.next_compactions = after(now, self.rules.compactions_every),
            Kind::Initial => {}
        }
    }
}

impl Round {
    fn is_hashing(&self) -> bool {
        matches!(self.stage, Stage::Hashing | Stage::Again(..))
    }

    fn ask_missing(&self, out: &mut Vec<InspectorOrder>) {
        let Stage::Asking(asking) = &self.stage else { return };
        let missing = self.others.iter().filter(|other| !asking.answers.contains_key(other));
        out.extend(missing.map(|to| InspectorOrder::Ask { to: *to, ask: asking.ask }));
    }
}

/// Longest wait of the periodic check, unless [`InspectorRules::patience`] is longer.
const TIMEOUT_MAX: Duration = Duration::from_secs(600);

fn after(now: Instant, pause: Option<Duration>) -> Instant {
    pause.map_or(Instant::NEVER, |pause| now + pause)
}

#[cfg(test)]
mod tests;
