//! Requests that free space in the store, and requests for alarms.
//!
//! A client that is refused for lack of space compacts or deletes keys. Sometimes a client raises
//! an alarm, as an operator can, and clears it later.

use bytes::Bytes;
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{DeleteRange, KeyRange, RangeEnd};
use holdfast_core::api::response::AlarmKind;
use holdfast_core::id::MemberId;
use holdfast_core::support::rng::Rng;

use super::{Client, KnownRevisions, kv};
use crate::config::{RngPurpose, SeedConfig};

#[derive(Debug)]
pub(super) struct SpaceRequests {
    rng: Rng,
    members: u64,
    no_space: bool,
    /// The member for which the client has raised an alarm that it has not cleared yet.
    raised: Option<MemberId>,
}

impl SpaceRequests {
    pub(super) fn new(swarm: &SeedConfig, number: usize) -> SpaceRequests {
        let rng = RngPurpose::Space.rng(swarm.seed).fork(100 + number as u64);
        SpaceRequests { rng, members: swarm.members as u64, no_space: false, raised: None }
    }

    pub(super) fn refused(&mut self, rejection: Rejection) {
        self.no_space |= rejection == Rejection::NoSpace;
    }
}

/// A request about space or alarms, or `None`.
pub(super) fn draw(client: &mut Client, known: KnownRevisions) -> Option<Query> {
    let worries = &mut client.space;
    let kind = AlarmKind::NoSpace;
    if let Some(member) = worries.raised
        && worries.rng.chance(25)
    {
        worries.raised = None;
        return Some(Query::Write(Write::Alarm(AlarmOp::Clear { member, kind })));
    }
    if worries.no_space {
        worries.no_space = false;
        return match worries.rng.below(4) {
            0 => {
                let keys = KeyRange {
                    start: kv::PREFIX.into(),
                    end: RangeEnd::Before(Bytes::from_static(b"k0")),
                };
                Some(Query::Write(Write::DeleteRange(DeleteRange { keys, prev_kv: false })))
            }
            1 | 2 => {
                let revision = known.revision.max(known.compacted + 1).max(1);
                Some(Query::Write(Write::Compact { revision, physical: false }))
            }
            _ => None,
        };
    }
    let at = worries.rng.below(100);
    let member = MemberId(0x10 + worries.rng.below(worries.members));
    match at {
        0 => {
            worries.raised = Some(member);
            Some(Query::Write(Write::Alarm(AlarmOp::Raise { member, kind, automatic: false })))
        }
        // Clears an alarm of another client, or one that a member has raised itself.
        1 => Some(Query::Write(Write::Alarm(AlarmOp::Clear { member, kind }))),
        2 => Some(Query::Write(Write::Alarm(AlarmOp::List(kind)))),
        _ => None,
    }
}
