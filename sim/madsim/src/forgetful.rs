//! The run with an operator who has a bad memory, for the laws O10 and O11. Each seed has one.
//!
//! Three members serve clients, in most seeds with an archive. The operator restarts, forces, wipes
//! and restores them (`forgetful/operator.rs`). It leaves flags in, leaves flags out, repeats
//! commands, and interrupts them. After each such episode, three members must serve again (V2).
//!
//! The main run has one log, which its checkers follow. This run has many histories, so it checks
//! only what clients are told (`forgetful/laws.rs`).
//!
//! Leaves out TLS, `--auto-replace`, wrong clocks, and the folders and flags of `snapshot restore`.
//!
//! Worked example: h0 is forced, and gets two new peers. The flag stays in its unit, and h0 restarts.
//! If it forced again, a read at h1 would lack the writes that h0 acknowledges.

mod backup;
mod clients;
mod laws;
mod operator;
mod site;

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use holdfast_core::support::rng::Rng;
use holdfast_sim::hardware::clock::Moment;
use holdfast_sim::hardware::disk::Latency;
use holdfast_sim::shared::quiet;
use holdfast_sim::world::RunOptions;
use holdfast_sim::world::report::Report;
use madsim::runtime::Runtime;
use madsim::task::spawn_local;

use crate::run::{conclude, new_world, supervise};
use crate::world::settings::Settings;
use crate::world::{Phase, world};
use site::{Site, site};

pub(crate) const LAWS: [&str; 2] = [laws::ONE_MEANING, laws::NO_SILENT_LOSS];

/// The name of this run in messages.
pub(crate) const NAME: &str = "the run with a forgetful operator";

const HOSTS: usize = 3;

pub(crate) fn simulate(runtime: &Runtime, options: RunOptions) -> Report {
    let mut config = quiet(options.seed, HOSTS, 0);
    (config.latency, config.limits.strict_reconfig_check) = (Latency::default(), false);
    let rng = Rng::new(options.seed).fork(74);
    let settings =
        Settings { peer_tls: false, client_tls: false, auto_replace: false, certificates: None };
    // A panic or a cluster that does not serve is always reported, because it leaves no run to check.
    let all_laws = RunOptions { only: None, ..options.clone() };
    let world = new_world(config, settings, &[], &all_laws).enter();
    let site = Site::new(rng.fork(1), options.only).enter();
    let now = Cell::new(Moment(0));
    let conductor = move || conduct(rng.fork(2));
    let ran = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(supervise(&world, site::run_process, conductor, &now));
    }));
    let mut report = conclude(&world, options, ran, now.get());
    report.counts.compared = site.ledger.take().compared;
    report
}

async fn conduct(rng: Rng) {
    for host in 0..HOSTS {
        let rng = rng.fork(host as u64);
        spawn_local(async move { clients::run(&world(), &site(), host, rng).await });
    }
    let world = world();
    if let Err(what) = operator::play(&world, &site(), rng).await {
        world.broke("V2", what);
    }
    world.phase.set(Phase::Over);
}
