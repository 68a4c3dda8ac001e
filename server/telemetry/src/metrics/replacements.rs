//! Metrics of the members that this member has replaced as the leader.
//!
//! Worked example: a member returns with an empty disk. `holdfast_replacements_begun_total` goes up
//! by 1 on the leader. `holdfast_replacements_finished_total` follows when the member has its vote.

use holdfast_core::node::Replacement;
use holdfast_member::telemetry::series::{Counter, Exposition};

#[derive(Debug, Default)]
pub struct Replacements {
    begun: Counter,
    finished: Counter,
}

impl Replacements {
    pub fn count(&self, event: &Replacement) {
        match event {
            Replacement::Begun { .. } => self.begun.add(1),
            Replacement::Finished { .. } => self.finished.add(1),
            Replacement::Postponed { .. } | Replacement::Cancelled { .. } => {}
        }
    }

    pub fn render(&self, exposition: &mut Exposition<'_>) {
        let help = "Replacements of members without data that this member has begun as the leader.";
        exposition.counter("holdfast_replacements_begun_total", help).value(self.begun.get());
        let help =
            "Replacements of members without data that this member has finished as the leader.";
        exposition.counter("holdfast_replacements_finished_total", help).value(self.finished.get());
    }
}
