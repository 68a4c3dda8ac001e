//! Connects the repairs of the storage engine with the core, the peers and the operator, and runs the
//! scrubber.
//!
//! A pass of the scrubber reads the files of the state, and then the entries of the log. The first pass
//! begins ten minutes after the start, so that a member that restarts every day is scrubbed, too.
//!
//! A damaged entry of a running log needs no peer. Entries stay in memory until they are applied, so
//! the next checkpoint makes the damaged copy needless.
//!
//! Worked example: the scrubber cannot read the entry 90, and the checkpoint is at 80. The driver
//! reports the damage, and asks for a checkpoint. Once that is durable, it reports the repair.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::entry::Entry;
use holdfast_core::id::{Index, MemberId};
use holdfast_core::message::Message;
use holdfast_core::node::Node;
use holdfast_core::node::fact::Fact;
use holdfast_core::node::input::Input;
use holdfast_core::store::{Fault, View};
use holdfast_core::time::Instant;
use holdfast_storage::wal::RecoveryNote;

use super::fetches::Asker;
use super::{Driver, DriverOrder, RETRY};

const FIRST_PASS: Duration = Duration::from_secs(600);

pub(super) struct Repairs {
    peers: BTreeSet<MemberId>,
    /// Facts from recovery that are not reported yet.
    found: Vec<Fact>,
    /// Recovery has found that entries were lost, and the log has not regained them yet.
    has_lost_entries: bool,
    /// The last damaged log entry, and the damaged places. Both are kept until a checkpoint covers
    /// that entry.
    log: (Index, Vec<String>),
    /// The last report: the number of damaged places, whether values were missing, and whether any
    /// data were missing.
    reported: (usize, bool, bool),
    pass: Pass,
    next_pass: Instant,
}

/// The progress of the scrubber.
#[derive(Clone, Copy)]
enum Pass {
    Idle,
    State,
    /// Reading the log from `next` up to `last`.
    Log {
        next: Index,
        last: Index,
        bytes: u64,
        is_reading: bool,
    },
}

impl Repairs {
    pub(super) fn new(notes: &[RecoveryNote], node: &Node, now: Instant) -> Repairs {
        let (mut found, mut has_lost_entries) = (Vec::new(), false);
        for note in notes {
            if let RecoveryNote::Copy { tail, .. } = note {
                has_lost_entries |= tail.is_some() && node.virtual_tail().is_some();
            }
            let RecoveryNote::Damaged { place, cause, has_lost } = note.clone() else { continue };
            found.push(Fact::Damaged { place: place.clone(), cause });
            has_lost_entries |= has_lost;
            let how = "the log is made anew, and has lost no entry that is needed".into();
            found.extend((!has_lost).then_some(Fact::Repaired { place, how }));
        }
        let interval = node.limits().scrub_interval;
        let next_pass = interval.map_or(Instant::NEVER, |interval| now + interval.min(FIRST_PASS));
        let ((peers, log, reported), pass) = (Default::default(), Pass::Idle);
        Repairs { peers, found, has_lost_entries, log, reported, pass, next_pass }
    }

    /// Whether a restart would still find entries of the log lost.
    pub(super) fn has_damaged_log(&self) -> bool {
        !self.log.1.is_empty()
    }

    /// Whether the start has found a file that records lost entries.
    pub(super) fn has_lost_entries(&self) -> bool {
        self.has_lost_entries
    }
}

impl Driver {
    pub(super) fn set_connected(&mut self, peer: MemberId, is_connected: bool) {
        match is_connected {
            true => self.repairs.peers.insert(peer),
            false => self.repairs.peers.remove(&peer),
        };
        self.engine.set_peers(self.repairs.peers.iter().copied().collect());
    }

    /// Continues the repairs, and reports their state. Called in each turn.
    pub(super) fn continue_repairs(&mut self, now: Instant) {
        self.output.facts.append(&mut self.repairs.found);
        let mut has_mended = false;
        if let Some(mut out) = self.engine.continue_repairs(&mut self.ops) {
            self.output.facts.append(&mut out.facts);
            let send = |(to, message)| DriverOrder::Send { to, message: Message::Repair(message) };
            self.output.orders.extend(out.messages.into_iter().map(send));
            has_mended = out.has_mended;
            if out.wants_checkpoint {
                self.step(now, Input::CheckpointWanted);
            }
        }
        self.repairs.has_lost_entries &= self.node.virtual_tail().is_some();
        let (damage, is_short) = (self.engine.damage(), self.repairs.has_lost_entries);
        let places = damage.places + usize::from(is_short) + self.repairs.log.1.len();
        let has_lost_state = self.engine.lacks_state() && !self.engine.has_discarded_state();
        let lacks_data = damage.lacks_values || is_short || has_lost_state;
        let state = (places, damage.lacks_values, lacks_data);
        let before = std::mem::replace(&mut self.repairs.reported, state);
        if has_mended || before.1 != damage.lacks_values {
            self.step(now, Input::Damage { is_unrepaired: damage.lacks_values });
        }
        if before != state {
            self.output.facts.push(Fact::DamageLeft { places, lacks_data });
            if places == 0 {
                self.shipment_pauses.hurry();
            }
        }
    }

    /// After a start from a copy: notes when the member has a leader, and when it owes no raise of
    /// the revision. Called in each turn.
    pub(super) fn follow_copy(&mut self) {
        if self.wal.is_copy() && !self.node.is_copy() {
            self.wal.forget_copy(&mut self.ops);
        }
        if self.wal.may_be_outdated() && !self.node.owes_raise_of_copy() {
            self.wal.note_up_to_date(&mut self.ops);
        }
    }

    /// Records that entries of the log up to `upto` cannot be read.
    pub(super) fn log_damaged(&mut self, upto: Index, fault: Fault) {
        let (known, places) = &mut self.repairs.log;
        if upto > *known && places.is_empty() {
            places.push(fault.place.clone());
            self.output.facts.push(Fact::Damaged { place: fault.place, cause: fault.cause });
        }
        *known = upto.max(*known);
    }

    /// Handles a file of the log that is truncated, deleted or overwritten.
    pub(super) fn log_lost(&mut self, fault: Fault) {
        self.repairs.log.0 = self.wal.last().index;
        self.repairs.log.1.push(fault.place.clone());
        self.output.facts.push(Fact::Damaged { place: fault.place, cause: fault.cause });
    }

    pub(super) fn tick_repairs(&mut self, now: Instant) {
        let (upto, places) = &mut self.repairs.log;
        // A leader may have overwritten the damaged entries with a shorter log.
        *upto = self.wal.last().index.min(*upto);
        let saved = self.engine.checkpoint().0.at.index;
        if !places.is_empty() && saved >= *upto && !self.wal.has_whole_end() {
            // On a full disk, the next batch needs the file of an old segment.
            if self.full {
                self.wal.purge(saved, &mut self.ops);
            }
        } else if !places.is_empty() && saved >= *upto {
            let how = "a checkpoint includes the entries";
            let repaired = |place| Fact::Repaired { place, how: how.into() };
            self.output.facts.extend(places.drain(..).map(repaired));
        } else if !places.is_empty()
            && (!self.full || !self.wal.has_whole_end())
            && self.engine.takes_checkpoint()
            && self.engine.mark().applied.index >= *upto
        {
            self.step(now, Input::CheckpointWanted);
        }
        self.scrub(now);
    }

    fn scrub(&mut self, now: Instant) {
        let limits = self.node.limits();
        let budget = (limits.scrub_bytes_per_second as f64 * RETRY.as_secs_f64()).ceil() as u64;
        match self.repairs.pass {
            Pass::Idle if now >= self.repairs.next_pass && !self.engine.lacks_state() => {
                self.repairs.next_pass =
                    limits.scrub_interval.map_or(Instant::NEVER, |interval| now + interval);
                self.engine.begin_scrub();
                self.engine.allow_scrub(budget);
                self.repairs.pass = Pass::State;
            }
            Pass::State => {
                if let Some(bytes) = self.engine.allow_scrub(budget) {
                    let last = self.node.durable_last().index;
                    self.repairs.pass =
                        Pass::Log { next: Index(0), last, bytes, is_reading: false };
                }
            }
            Pass::Log { next, last, bytes, is_reading: false } => {
                let first = self
                    .wal
                    .first_index()
                    .map(|first| first.max(next).max(self.repairs.log.0.next()));
                let Some(next) = first.filter(|first| *first <= last) else {
                    self.repairs.pass = Pass::Idle;
                    return self.output.facts.push(Fact::Scrubbed { bytes });
                };
                let read = self.wal.locate(next, last.next(), budget).checking(budget);
                let bytes = bytes + read.disk_bytes();
                self.fetch(Asker::Scrubber, next..read.end(), read);
                self.repairs.pass = Pass::Log { next, last, bytes, is_reading: true };
            }
            Pass::Idle | Pass::Log { .. } => {}
        }
    }

    /// Takes the result of the scrubber's log read. `entries` is empty if the entries are damaged
    /// or purged.
    pub(super) fn log_scrubbed(&mut self, entries: &[Entry]) {
        if let Pass::Log { next, is_reading, .. } = &mut self.repairs.pass {
            *next = entries.last().map_or(*next, |entry| entry.at.index).next();
            *is_reading = false;
        }
    }
}
