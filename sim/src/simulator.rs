//! Describes a simulator to the commands and to the search for planted bugs.

use crate::config::SeedConfig;
use crate::faults::schedule::schedule;
use crate::world::report::Report;
use crate::world::{RunOptions, run_with};

/// One of the two simulators ("worlds"): the event loop, or madsim.
pub struct Simulator {
    pub is_madsim: bool,
    /// Runs a seed in a new thread. That thread calls the given function first.
    pub run: fn(RunOptions, &(dyn Fn() + Sync)) -> Report,
    /// Describes the faults of a seed, in the order of their numbers.
    pub faults: fn(u64) -> Vec<String>,
}

impl Simulator {
    /// The event-loop simulator of [`crate::world`].
    pub const EVENTS: Simulator = Simulator {
        is_madsim: false,
        run: |options, prepare| run_with(options, prepare),
        faults: |seed| schedule(&SeedConfig::draw(seed)).iter().map(ToString::to_string).collect(),
    };

    /// The arguments that select this simulator, with a space after them.
    pub(crate) fn flag(&self) -> &'static str {
        if self.is_madsim { "--world madsim " } else { "" }
    }

    /// A description of a run's failure, with the command that repeats the run in this simulator.
    pub fn failure(&self, report: &Report) -> Option<String> {
        let command = format!("cargo sim {}replay", self.flag());
        report.failure().map(|text| text.replace("cargo sim replay", &command))
    }
}
