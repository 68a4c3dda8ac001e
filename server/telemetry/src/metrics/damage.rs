//! Metrics of damage to the member's files, of its repair, of the scrubber, and of a fence.
//!
//! Worked example: a read meets a damaged block of values. `holdfast_damage_found_total` goes up by
//! 1, and `holdfast_damaged_places` is 1 until the records have come from a peer.

use std::cell::Cell;

use holdfast_core::fencing::advice::Consequence;
use holdfast_core::node::fact::Fact;
use holdfast_member::telemetry::series::{Counter, Exposition};
use serde_json::json;

use super::recent::Recent;

#[derive(Debug, Default)]
pub struct Damage {
    pub found: Counter,
    pub repaired: Counter,
    pub places: Cell<u64>,
    pub events: Recent,
    pub lacks_data: Cell<bool>,
    is_fenced: Cell<bool>,
    pub is_spared: Cell<bool>,
    passes: Counter,
    scrubbed_bytes: Counter,
}

impl Damage {
    pub fn record(&self, fact: &Fact) {
        let note = |kind| self.events.add(json!({ "kind": kind, "text": fact.to_string() }));
        match fact {
            Fact::Damaged { .. } => {
                self.found.add(1);
                note("found");
            }
            Fact::Repaired { .. } => {
                self.repaired.add(1);
                note("repaired");
            }
            Fact::Unrepaired { .. } => note("waiting"),
            Fact::DamageLeft { places, lacks_data } => {
                self.places.set(*places as u64);
                self.lacks_data.set(*lacks_data);
            }
            Fact::Found(found) => {
                self.is_fenced.set(found.finding.consequence() == Consequence::Fenced);
            }
            Fact::Resolved(_) => self.is_fenced.set(false),
            Fact::Spared { is_spared } => self.is_spared.set(*is_spared),
            Fact::Scrubbed { bytes } => {
                self.passes.add(1);
                self.scrubbed_bytes.add(*bytes);
            }
            _ => {}
        }
    }

    pub fn render(&self, exposition: &mut Exposition<'_>) {
        let help = "Damaged places that this member has found in its files.";
        exposition.counter("holdfast_damage_found_total", help).value(self.found.get());
        let help = "Damaged places that this member has repaired, or does not need any more.";
        exposition.counter("holdfast_damage_repaired_total", help).value(self.repaired.get());
        let help = "Damaged places that are not repaired yet.";
        exposition.gauge("holdfast_damaged_places", help).value(self.places.get());
        let help = "1 while this member is fenced, because an assumption is broken.";
        exposition.gauge("holdfast_fenced", help).value(u64::from(self.is_fenced.get()));
        let help = "Passes of the scrubber over all files.";
        exposition.counter("holdfast_scrub_passes_total", help).value(self.passes.get());
        let help = "Bytes that these passes have read.";
        exposition.counter("holdfast_scrub_bytes_total", help).value(self.scrubbed_bytes.get());
    }
}
