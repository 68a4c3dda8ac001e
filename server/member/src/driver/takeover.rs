//! The driver's part in the snapshots for members of etcd. The caller of the driver sends them.
//!
//! Law: the log keeps the entries after such a snapshot while it is sent, and for [`CATCH_UP`] longer.
//!
//! Worked example: Raft wants a snapshot for n2, which has not identified itself as Holdfast. The
//! caller takes a [`Shipment`] of the state at 90@5, and reports its end a minute later. The log
//! still has entry 91.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::id::{Index, MemberId, Term};
use holdfast_core::node::input::Input;
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_storage::snapshot::Snapshot;

use super::Driver;

/// The time for an etcd to load a snapshot, and to fetch the entries after it.
const CATCH_UP: Duration = Duration::from_secs(120);

/// A snapshot that a leader must send to an etcd.
pub struct Shipment {
    pub from: MemberId,
    pub to: MemberId,
    pub term: Term,
    pub state: Snapshot,
}

#[derive(Default)]
pub(super) struct EtcdShipments {
    wanted: Vec<Shipment>,
    /// For each peer: the last index in its snapshot, and until when the log keeps later entries.
    kept: BTreeMap<MemberId, (Index, Instant)>,
}

impl Driver {
    /// Takes the snapshots to send after a turn. [`Driver::shipped_to_etcd`] must follow for each.
    pub fn take_shipments(&mut self) -> Vec<Shipment> {
        std::mem::take(&mut self.etcd_shipments.wanted)
    }

    /// Reports the end of a snapshot transfer to an etcd. Call it between two turns.
    pub fn shipped_to_etcd(&mut self, now: Instant, to: MemberId, complete: bool) {
        let until = if complete { now + CATCH_UP } else { now };
        self.etcd_shipments.kept.entry(to).and_modify(|kept| kept.1 = until);
        if self.shipment_pauses.ended(now, to, complete) {
            self.known.push_back(Input::Shipped { to, complete });
        }
    }

    pub(super) fn ship_to_etcd(&mut self, now: Instant, to: MemberId, term: Term) {
        let state = self.engine.snapshot();
        // An earlier term's snapshot may still be under way. Its older index is then kept.
        if self.etcd_shipments.kept.get(&to).is_none_or(|(_, until)| *until != Instant::NEVER) {
            self.etcd_shipments.kept.insert(to, (state.mark().applied.index, Instant::NEVER));
        }
        self.etcd_shipments.wanted.push(Shipment { from: self.member, to, term, state });
        self.keep_log_for_etcd(now);
    }

    pub(super) fn keep_log_for_etcd(&mut self, now: Instant) {
        let kept = &mut self.etcd_shipments.kept;
        kept.retain(|_, (_, until)| *until > now);
        let after = kept.values().map(|(index, _)| *index).min();
        self.step(now, Input::EntriesNeeded { after });
    }
}
