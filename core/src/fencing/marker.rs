//! The *markers* that a restore and `--force-new-cluster` leave in a state, and their encoding.
//!
//! A marker is stored as an id in the table of removed members. A forced start logs its marker as the
//! addition of a learner, and its next entry removes that learner with all others. Every release applies
//! these entries and keeps that table. So members of different releases have equal states and digests.
//!
//! Laws:
//!  1. The marker of a restore depends only on the restored revision, and on whether the cluster
//!     raises it. So members that restore one snapshot separately have the same history.
//!  2. The marker of a forced start is random.
//!
//! Price: two restores of the same revision have the same marker. Only their members' births
//! (random ids of the data directories) tell them apart.
//!
//! Worked example: n1 and n2 restore revision 7, and get the marker `ffffff0180000007`. n3 still has
//! its data from before, without a marker. n1 and n2 refuse n3.

use crate::id::{Incarnation, MemberId, Revision};

/// The upper 32 bits of the marker ids for a restore and for a forced start. Member ids are hashes,
/// so one in two thousand million of them looks like a marker.
const RESTORED: u64 = 0xffff_ff01;
const FORCED: u64 = 0xffff_ff02;

/// The record of a restore or a forced start, with which a history begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Marker {
    Restored(u32),
    Forced(u32),
}

impl Marker {
    pub(crate) fn of_restore(newest: Revision, is_raised: bool) -> Marker {
        Marker::Restored(fold(newest.0 as u64) ^ u32::from(is_raised) << 31)
    }

    pub(crate) fn of_forced_start(run: Incarnation) -> Marker {
        Marker::Forced(fold(run.0))
    }

    pub fn decode(number: u64) -> Option<Marker> {
        match number >> 32 {
            RESTORED => Some(Marker::Restored(number as u32)),
            FORCED => Some(Marker::Forced(number as u32)),
            _ => None,
        }
    }

    pub(crate) fn id(self) -> MemberId {
        MemberId(match self {
            Marker::Restored(number) => RESTORED << 32 | u64::from(number),
            Marker::Forced(number) => FORCED << 32 | u64::from(number),
        })
    }
}

/// Identifies a history by its markers. The default means no restore and no forced start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The marker (id in the removed members) of the restore with which the cluster began, or 0.
    pub restored: u64,
    /// The sum of the markers of all forced starts, or 0.
    pub forced: u64,
}

impl History {
    pub(crate) fn of_markers(markers: impl Iterator<Item = Marker>) -> History {
        let mut history = History::default();
        for marker in markers {
            let sum = match marker {
                Marker::Restored(_) => &mut history.restored,
                Marker::Forced(_) => &mut history.forced,
            };
            *sum = sum.wrapping_add(marker.id().0);
        }
        history
    }
}

fn fold(number: u64) -> u32 {
    (number ^ number >> 32) as u32
}
