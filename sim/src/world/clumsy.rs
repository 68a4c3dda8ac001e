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
//! The run has four phases:
//!  1. The operator makes mistakes, among crashes and partitions (`clumsy/mistakes.rs`).
//!  2. All machines are started, and reach each other.
//!  3. Crashes and partitions go on, without mistakes.
//!  4. The operator chooses a member, and follows the advice of the messages (`clumsy/remedies.rs`).
//!
//! A quarter of these runs begin with a firewall and a clone (`clumsy/firewall.rs`, with the laws N2 and N3).
//! The other seeds get a run in which the operator copies files (`clumsy/copies.rs`, with O8 and O9).
//!
//! Clients write a new key with each put. So a member's list of keys in revision order shows its
//! *history*, and any client can read it (`clumsy/clients.rs`).
//!
//! The other runs have one log, and give each member id one disk and one address. So these runs have their
//! own machines and connections around the shipped driver (`clumsy/site.rs`). They leave out edges, damage
//! and members of earlier releases.
//!
//! The operator never applies a remedy that restores a snapshot.
//!
//! Worked example: the disk of m2 is copied a second later than the others, and all are rolled back. m0 and
//! m1 take writes before m2 starts. m2 is fenced, and the operator replaces it.

mod clients;
mod copies;
mod firewall;
mod first_start;
mod links;
mod mistakes;
mod remedies;
mod site;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use holdfast_core::support::rng::Rng;

use super::RunOptions;
use super::report::Report;
use super::scenario::quiet;
use crate::cluster::slot::panic_message;
use crate::laws::Violation;
use site::Site;

/// The laws of the run that copies no files.
pub(super) const LAWS: [&str; 7] = ["O1", "O2", "O3", "O4", "O5", "N2", "N3"];

/// Machines without a member, which can run clones.
const SPARES: usize = 2;

/// This is longer than any delay before a member is fenced.
const MEETING: Duration = Duration::from_secs(12);

pub(super) fn play(copies_files: bool, options: &RunOptions, report: &mut Report) {
    let mut rng = Rng::new(options.seed).fork(73);
    let founders = if copies_files { [3, 3, 3, 3, 1, 1, 1, 1] } else { [3, 3, 3, 3, 3, 5, 2, 1] };
    let founders = founders[rng.below(8) as usize];
    let mut config = quiet(options.seed, founders, SPARES);
    (config.archives, config.limits.strict_reconfig_check) = (false, false);
    (config.limits.auto_replace, config.limits.successor_id_step) = (rng.chance(35), 1 << 20);
    if copies_files {
        config.limits.checkpoint_entries = rng.between(10, 200);
    }
    let run = if copies_files { copies::run } else { run };
    let mut site = Site::new(config, rng, options.verbose);
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run(&mut site))) {
        site.broke("P0", format!("a panic: {}", panic_message(&*panic)));
    }
    report.trace = report.trace.rotate_left(1) ^ site.trace;
    for (law, times) in site.compared {
        *report.counts.compared.entry(law).or_default() += times;
    }
    let is_checked = |broken: &Violation| options.only.is_none_or(|only| only == broken.checker);
    // A panic is always reported, because it leaves no run to check.
    for broken in site.broken.into_iter().filter(|it| is_checked(it) || it.checker == "P0") {
        let what = format!("in the run with a clumsy operator: {}", broken.what);
        let broken = Violation { what, ..broken };
        match options.all {
            true => drop(report.broken.entry(broken.checker).or_insert(broken)),
            false => drop(report.violation.get_or_insert(broken)),
        }
    }
}

fn run(site: &mut Site) {
    (0..site.founders()).for_each(|machine| site.start(machine));
    site.run_for(Duration::from_secs(5));
    firewall::raise(site);
    mistakes::make(site);
    site.say(|| "all machines meet".into());
    site.start_all();
    site.run_for(MEETING);
    site.clients.keep_writes();
    let running = site.running();
    for _ in 0..5 {
        mistakes::cause_outage(site, &running);
    }
    site.say(|| "the operator reads the messages".into());
    firewall::lower(site);
    site.start_all();
    remedies::follow_advice(site);
}
