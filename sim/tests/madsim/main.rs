//! A second simulator, based on madsim: it tests whole members with real gRPC clients.
//!
//! Three nodes run the shipped [`Member`](holdfast_member::member::Member) with its driver,
//! sessions, peer links and gRPC transport. Disks, network and clocks are simulated, and the clocks
//! drift. Again and again the leader fails while a watch is open on it, a lease is being renewed,
//! and puts are running. `world.rs` contains these rounds, and `history.rs` the laws.
//!
//! This simulator tests sessions, streams and reconnects. The simulator in `sim/src` tests
//! consensus and storage much harder, with many more kinds of faults.
//!
//! `MADSIM_SEEDS=17..18 cargo test -p holdfast-sim --test madsim worlds` replays seed 17.
//!
//! Laws:
//!  1. A run without seeds fails, and so does a build without `--cfg madsim`.
//!  2. The same seed always gives the same trace, on any thread.

#[cfg(madsim)]
mod client;
#[cfg(madsim)]
mod cluster;
#[cfg(madsim)]
mod disk;
#[cfg(madsim)]
mod gate;
#[cfg(madsim)]
mod history;
#[cfg(madsim)]
mod runtime;
#[cfg(madsim)]
mod shared;
#[cfg(madsim)]
mod streams;
#[cfg(madsim)]
mod workload;
#[cfg(madsim)]
mod world;

#[cfg(not(madsim))]
#[test]
fn madsim_is_missing() {
    panic!(
        "the madsim worlds were built without `--cfg madsim`, so none of them ran. \
         .cargo/config.toml sets it; a RUSTFLAGS variable, or rustflags in your own cargo \
         configuration, replace that: unset RUSTFLAGS, or add `--cfg madsim` to it"
    );
}
