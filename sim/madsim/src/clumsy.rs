//! Runs with an operator who does not read the manual, for the laws O1 to O5, O8, O9, N2 and N3.
//!
//! | law | what must hold |
//! |---|---|
//! | O1 | No entry is committed with the acknowledgement of a member whose history contradicts the leader's. |
//! | O2 | Once all members have met, no linearizable read lacks a write that their cluster has acknowledged since. |
//! | O3 | No running member loses or changes a write that it has applied. |
//! | O4 | If the operator does what the messages say, the cluster serves all writes of the chosen member. |
//! | O5 | No member serves an empty store while it reaches one of its peers that has keys. |
//!
//! The run with mistakes has four phases:
//!  1. The operator makes mistakes, among crashes and partitions (`clumsy/mistakes.rs`).
//!  2. All machines are started, and reach each other.
//!  3. Crashes and partitions go on, without mistakes.
//!  4. The operator chooses a member, and follows the advice of the messages (`clumsy/remedies.rs`).
//!
//! A quarter of these runs begin with a firewall and a clone (`clumsy/clones.rs`, with the laws N2 and N3).
//! In the other run, the operator copies files (`clumsy/copies.rs`, with O8 and O9).
//!
//! The operator never applies a remedy that restores a snapshot.
//!
//! Worked example: the disk of h2 is copied a second later than the others, and all are rolled back. h0 and
//! h1 take writes before h2 starts. h2 is fenced, and the operator replaces it.

mod clients;
mod clones;
mod copies;
mod mistakes;
mod operator;
mod remedies;

use std::time::Duration;

use holdfast_core::support::rng::Rng;
use holdfast_sim::config::{SeedConfig, VARIATION};
use holdfast_sim::shared::quiet;
use holdfast_sim::world::RunOptions;
use holdfast_sim::world::report::Report;
use madsim::runtime::Runtime;

use crate::site;
use operator::Operator;

/// Machines without a member, which can run clones.
const SPARES: usize = 2;

/// This is longer than any delay before a member is fenced.
const MEETING: Duration = Duration::from_secs(12);

pub(crate) fn make_mistakes(runtime: &Runtime, options: RunOptions) -> Report {
    let (config, rng) = draw(options.seed, [3, 3, 3, 3, 3, 5, 2, 1]);
    let script = async |rng| {
        let operator = &mut Operator::found_cluster(rng, true).await;
        clones::start_behind_firewall(operator).await;
        mistakes::make(operator).await;
        operator.site.say("lets all machines meet");
        operator.start_all().await;
        operator.run_for(MEETING).await;
        operator.clients.keep_writes();
        let running = operator.site.running();
        for _ in 0..5 {
            mistakes::cause_outage(operator, &running).await;
        }
        operator.site.say("reads the messages");
        clones::lower_firewalls(operator);
        operator.start_all().await;
        remedies::follow_advice(operator).await;
    };
    site::simulate(runtime, options, config, move || script(rng.fork(1)))
}

pub(crate) fn copy_files(runtime: &Runtime, options: RunOptions) -> Report {
    let (mut config, mut rng) = draw(options.seed, [3, 3, 3, 3, 1, 1, 1, 1]);
    config.limits.checkpoint_entries = rng.between(10, 200);
    let script = async |rng| copies::run(&mut Operator::found_cluster(rng, false).await).await;
    site::simulate(runtime, options, config, move || script(rng.fork(1)))
}

/// The settings of a seed, and the generator of its operator. All variations of a seed share both.
fn draw(seed: u64, founders: [usize; 8]) -> (SeedConfig, Rng) {
    let mut rng = Rng::new(seed % VARIATION).fork(73);
    let mut config = quiet(seed, founders[rng.below(8) as usize], SPARES);
    config.limits.auto_replace = rng.chance(35);
    (config, rng)
}
