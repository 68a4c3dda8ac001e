//! Checks Holdfast's additions to Raft on three members, with the model checker `stateright`.
//!
//! Each member is the product's own `Node` with its `Admission`. The model provides only disks,
//! clocks and connections. The checker tries every order of the steps in `models/step.rs`, until
//! the [`Budget`] of a model is used up. `MODELS_LARGE=1` selects larger bounds, and `--nocapture`
//! shows the numbers of states.
//!
//! `models/round_trips.rs` has a finer model, with single messages and flushes. The others leave out:
//!  * Crashes between a write and its flush. A disk flushes at once.
//!  * Most orders of single messages. In a step two members talk until both are silent. Only
//!    forwarded proposals can arrive late.
//!  * Differences in timers and in Raft's flow control. A `Node` cannot be compared, so two states
//!    count as one if they agree in what `Summary` lists. The checker continues from the first one.
//!
//! Worked example: n1 and n2 have committed a put, and the planted bug M261 is on. The checker prints
//! three steps: the log of n2 loses the put, n2 asks n3 for it in vain, and n2 elects n3.

mod clients;
mod cluster;
mod disk;
mod exchange;
mod ledger;
mod lost_entries;
mod member;
mod process;
mod proposals;
mod replacements;
mod round_trips;
mod step;
mod transit;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

#[cfg(feature = "mutants")]
use holdfast_core::support::mutant;
use stateright::{Checker, HasDiscoveries, Model, Property};

use cluster::{Budget, Cluster, Rules};
use ledger::Breach;
use process::Turns;
use step::Step;

/// Where a search starts, and how far it goes.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// Each list of steps leads from a newly formed cluster to an initial state of the search.
    openings: &'static [&'static [Step]],
    budget: Budget,
}

struct Scenario {
    rules: Rules,
    /// Each list of steps forms the cluster in a different way.
    foundings: Vec<Vec<Step>>,
    bounds: Bounds,
    properties: Vec<Property<Search>>,
}

/// A scenario as the checker sees it.
struct Search {
    scenario: Scenario,
    /// The number of the planted bug that is switched on, or 0.
    bug: u16,
    turns: Mutex<Turns>,
}

impl Model for Search {
    type State = Cluster;
    type Action = Step;

    fn init_states(&self) -> Vec<Cluster> {
        let Scenario { rules, foundings, bounds, .. } = &self.scenario;
        let (mut states, turns) = (Vec::new(), &mut self.turns());
        for founding in foundings {
            for opening in bounds.openings {
                let steps = [founding, *opening].concat();
                states.push(Cluster::after(*rules, &steps, bounds.budget, turns));
            }
        }
        states
    }

    fn actions(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        steps.extend(cluster.steps());
    }

    fn next_state(&self, cluster: &Cluster, step: Step) -> Option<Cluster> {
        let (mut next, turns) = (cluster.clone(), &mut self.turns());
        // The checker prints the steps only for a broken property, so a panic is turned into a
        // broken property.
        if catch_unwind(AssertUnwindSafe(|| next.take(step, turns))).is_err() {
            next.ledger.breaches.insert(Breach::Panic);
        }
        // Prunes a state that the model also reaches for less budget: it leads nowhere new.
        let lossless = step.lossless().and_then(|step| {
            let mut other = cluster.clone();
            catch_unwind(AssertUnwindSafe(|| other.take(step, turns))).ok().map(|()| other)
        });
        [Some(cluster), lossless.as_ref()]
            .into_iter()
            .flatten()
            .all(|other| !next.is_like(other))
            .then_some(next)
    }

    fn within_boundary(&self, cluster: &Cluster) -> bool {
        cluster.longest_log() <= self.scenario.bounds.budget.entries
    }

    fn properties(&self) -> Vec<Property<Search>> {
        let mut properties = self.scenario.properties.clone();
        properties.push(Property::always("no member panics", |_, cluster: &Cluster| {
            cluster.avoids(Breach::Panic)
        }));
        properties
    }
}

impl Search {
    /// Switches on this search's planted bug in the current thread, and locks the runner of the nodes.
    fn turns(&self) -> std::sync::MutexGuard<'_, Turns> {
        assert!(cfg!(feature = "mutants") || self.bug == 0, "this build has no planted bugs");
        #[cfg(feature = "mutants")]
        mutant::activate(self.bug);
        self.turns.lock().expect("panics are caught while the lock is held")
    }
}

impl Scenario {
    fn search(self, bug: u16) -> impl Checker<Search> {
        let search = Search { scenario: self, bug, turns: Mutex::default() };
        search.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
    }

    /// Asserts that each `always` property holds in all states, and each `sometimes` property in at
    /// least one.
    fn check(self) {
        let (rules, bounds) = (self.rules, self.bounds);
        let checker = self.search(0);
        let (states, depth) = (checker.unique_state_count(), checker.max_depth() - 1);
        println!("{rules:?}: {states} states, up to {depth} steps, {bounds:?}");
        let mut unreached = Vec::new();
        for Property { name, expectation, .. } in checker.model().properties() {
            match (checker.discovery(name), expectation.discovery_is_failure()) {
                (Some(path), true) => panic!("not always: {name}\n{path}"),
                (None, false) => unreached.push(name),
                (Some(_), false) | (None, true) => {}
            }
        }
        assert!(unreached.is_empty(), "never reached: {unreached:#?}");
    }

    /// Asserts that the planted bug breaks this property.
    #[cfg(feature = "mutants")]
    fn catch(self, bug: u16, property: &'static str) {
        let path = self.search(bug).discovery(property);
        mutant::activate(0);
        let path = path.unwrap_or_else(|| panic!("M{bug} does not break: {property}"));
        println!("M{bug} breaks: {property}\n{path}");
    }
}

/// The bounds for `cargo test`, or those for `MODELS_LARGE=1`.
fn chosen(small: &[Bounds], large: &[Bounds]) -> Vec<Bounds> {
    if is_large() { large.to_vec() } else { small.to_vec() }
}

fn is_large() -> bool {
    std::env::var_os("MODELS_LARGE").is_some_and(|value| value == "1")
}
