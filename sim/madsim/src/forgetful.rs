//! The run with an operator who has a bad memory, for the laws O10 and O11.
//!
//! Three members serve clients, in most seeds with an archive. The operator restarts, forces, wipes
//! and restores them (`forgetful/operator.rs`). It leaves flags in, leaves flags out, repeats
//! commands, and interrupts them. After each such episode, three members must serve again (V2).
//!
//! `forgetful/laws.rs` checks what clients are told.
//!
//! Leaves out TLS, `--auto-replace`, wrong clocks, and the folders and flags of `snapshot restore`.
//!
//! Worked example: h0 is forced, and gets two new peers. The flag stays in its unit, and h0 restarts.
//! If it forced again, a read at h1 would lack the writes that h0 acknowledges.

mod clients;
mod laws;
mod operator;

use std::cell::RefCell;
use std::rc::Rc;

use holdfast_core::support::rng::Rng;
use holdfast_sim::hardware::disk::Latency;
use holdfast_sim::shared::quiet;
use holdfast_sim::world::RunOptions;
use holdfast_sim::world::report::Report;
use madsim::runtime::Runtime;
use madsim::task::spawn_local;

use crate::site::{self, site};

const HOSTS: usize = 3;

pub(crate) fn simulate(runtime: &Runtime, options: RunOptions) -> Report {
    let mut config = quiet(options.seed, HOSTS, 0);
    (config.latency, config.limits.auto_replace) = (Latency::default(), false);
    let rng = Rng::new(options.seed).fork(74);
    site::simulate(runtime, options, config, move || conduct(rng.fork(2)))
}

async fn conduct(rng: Rng) {
    let (site, ledger) = (site(), Rc::new(RefCell::default()));
    for host in 0..HOSTS {
        let (site, ledger, rng) = (site.clone(), ledger.clone(), rng.fork(host as u64));
        spawn_local(async move { clients::run(&site, &ledger, host, rng).await });
    }
    if let Err(what) = operator::play(&site, &ledger, rng).await {
        site.world.broke("V2", what);
    }
}
