//! The madsim world: simulates whole members, beginning with their command lines, under faults and
//! checkers.
//!
//! Each member runs the production startup code, which finds its identity in its data directory or
//! asks its peers. Then it runs the production driver loop, peer connections, TLS, services and
//! graceful stop, as tasks of madsim. The disks, the clients' requests and the checkers are those
//! of `holdfast-sim`. `run.rs` runs a seed. Scripted runs follow, with an operator who mixes up
//! disks (`clumsy.rs`), and one who mixes up restores and forced starts (`forgetful.rs`).
//!
//! Leaves out what needs threads or a real file system: the folders of the data directory and their
//! locks, discovery, HTTP/1 and metrics. madsim's connections have no backpressure, and
//! all its nodes share one wall clock.
//!
//! Law: the same seed, mask and build always give the same trace, on any thread.

#![cfg(madsim)]

mod certificates;
mod clients;
mod clumsy;
mod faults;
mod forgetful;
mod host;
mod network;
mod operator;
mod run;
mod runtime;
mod site;
mod world;

use holdfast_sim::shared::runs::{self, Operator};
use holdfast_sim::simulator::Simulator;
use holdfast_sim::world::RunOptions;
use holdfast_sim::world::report::Report;

/// This world, for the commands of the simulator.
pub const MADSIM: Simulator = Simulator { is_madsim: true, run: run::run, faults: run::faults_of };

/// Plays a seed's run with a clumsy operator, without its main run, which takes much longer.
pub fn run_clumsy(seed: u64) -> Report {
    let options = RunOptions { seed, ..RunOptions::default() };
    let operators = runs::operators(&options).filter(|it| !matches!(it, Operator::Forgetful));
    run::follow(None, operators, &options, &|| ())
}
