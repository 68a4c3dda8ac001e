//! Starts and ends the process of a member, as a service manager does: a process that has ended is
//! started again.
//!
//! A process that ends by itself must be explained by the faults of the run. Otherwise a refused
//! start breaks law R6 (a member recovers from every crash), and any other end breaks P1 (no member
//! stops with an error).
//!
//! Worked example: the disk of h2 fails, and its member halts with the disk's error. That is allowed.
//! The process starts again 300 ms later.

pub(crate) mod edges;
mod machine;
mod observer;

use std::time::Duration;

use holdfast_core::node;
use holdfast_core::store::{Fault, FaultKind};
use holdfast_core::time::Instant;
use holdfast_host::start::control::Failure;
use holdfast_settings::config::Config;
use holdfast_sim::hardware::clock::Clock;
use holdfast_sim::laws::Seen;
use madsim::runtime::Handle;

use crate::world::host_state::{Host, Process};
use crate::world::settings::address;
use crate::world::{World, truth, world};
use machine::MadsimHost;

/// The time after which a process that has ended by itself is started again.
const RESTART: Duration = Duration::from_millis(300);

/// Makes the node of a host. `run` is its process, and gets the host's number.
pub(crate) fn add_node<F: Future + 'static>(world: &World, host: &Host, run: fn(usize) -> F) {
    let (number, handle) = (host.number, Handle::current());
    let node = handle.create_node().ip(address(number)).init(move || run(number));
    let node = *host.node.get_or_init(|| node.build().id());
    // madsim starts a node's process at once, so kill it until it is due.
    handle.kill(node);
    world.network.add_node(address(number), node);
}

pub(crate) fn start_if_due(world: &World, host: &Host) {
    let mut state = host.state.borrow_mut();
    let is_waiting = world.is_chaos() && truth() < state.down_until;
    if state.process.is_some() || is_waiting || host.holds.get() > 0 {
        return;
    }
    world.network.set_power(address(host.number), true);
    if state.config.is_none() {
        return;
    }
    if state.power_failures_left > 0 && world.is_chaos() {
        state.power_failures_left -= 1;
        let operations = state.rng.between(1, 40);
        state.disk.cut_after(operations);
    }
    state.processes += 1;
    state.process = Some(Process { failures_before: state.disk.failures(), ..Process::default() });
    drop(state);
    world.note(format_args!("h{} starts", host.number));
    Handle::current().restart(host.node());
}

pub(crate) async fn run_process(number: usize) {
    let world = world();
    let host = &world.hosts[number];
    let (config, control) = {
        let state = host.state.borrow();
        let config = state.config.clone().expect("a host that is not in use does not start");
        let force_new_cluster = world.forced.get() == Some(number);
        let control = state.process.as_ref().map(|process| process.control.clone());
        (Config { force_new_cluster, ..config }, control.expect("it was just started"))
    };
    let ended = holdfast_sim_host::run(MadsimHost(number), &config, &control).await;
    let has_lost_power = host.disk().is_cut();
    match ended {
        Ok(()) if host.state.borrow().process.as_ref().is_some_and(|own| own.is_stopping) => {
            world.count(|counts| counts.stops += 1);
        }
        Ok(()) => world.broke("P1", format!("h{number} stops, and nobody has told it to")),
        Err(_) if has_lost_power => world.count(|counts| counts.recoveries_cut += 1),
        Err(failure) => check_exit(&world, host, &failure),
    }
    end_process(&world, host, has_lost_power, RESTART);
}

/// Checks that the faults of the run explain why a process has ended.
fn check_exit(world: &World, host: &Host, failure: &Failure) {
    let (Failure::InUse(fault) | Failure::Refused(fault) | Failure::Halted(fault)) = failure;
    let number = host.number;
    world.note(format_args!("h{number} ends: {fault}"));
    let is_halt = matches!(failure, Failure::Halted(_));
    if node::is_removal(fault) {
        world.count(|counts| counts.members_stopped += 1);
        if host.id().is_none_or(|id| !world.model().removed().contains(&id)) {
            world.broke("R10", format!("h{number} stops as if it had been removed"));
        }
    } else if is_of_lost_disk(host, fault) {
        world.count(|counts| counts.wiped_stopped += 1);
    } else if is_of_failing_disk(host, fault) {
        world.count(|counts| counts.stopped_by_disk += 1);
    } else if is_halt {
        world.broke("P1", format!("h{number} halts: {fault}"));
    } else if host.member().is_some() || !is_failure_to_join(fault) {
        world.broke("R6", format!("h{number} does not start: {fault}"));
    }
}

/// Whether a lost disk explains the fault. A wiped member is refused before its start or by its
/// first peer, and then marks its directory as unusable.
fn is_of_lost_disk(host: &Host, fault: &Fault) -> bool {
    let state = host.state.borrow();
    let is_refused = matches!(fault.kind, FaultKind::AlreadyStarted(..)) || node::is_rebirth(fault);
    state.is_wiped && (is_refused || state.unusable.is_some())
}

fn is_of_failing_disk(host: &Host, fault: &Fault) -> bool {
    let state = host.state.borrow();
    let before = state.process.as_ref().map_or(0, |process| process.failures_before);
    let lacks_room = state.is_full && state.disk.lacks_room_to_start(fault, state.is_damaged);
    let is_starting = state.process.as_ref().is_some_and(|process| process.status.is_none());
    state.disk.explains(fault, before) || lacks_room && is_starting
}

/// Whether the fault is a new member's failure to join, because its peers are unreachable or have
/// not heard of it.
pub(crate) fn is_failure_to_join(fault: &Fault) -> bool {
    let excuses = ["cannot fetch cluster info", "error validating peerURLs"];
    excuses.iter().any(|excuse| fault.cause.starts_with(excuse))
}

/// Ends the process of a host, if it runs. `power` says whether the machine loses its power.
pub(crate) fn crash(world: &World, host: &Host, power: bool, lasts: Duration) {
    if host.process().is_some() {
        world.count(|counts| counts.crashes += 1);
        end_process(world, host, power, lasts);
    }
}

pub(crate) fn end_process(world: &World, host: &Host, power: bool, lasts: Duration) {
    world.network.set_power(address(host.number), !power);
    Handle::current().kill(host.node());
    stop_member(world, host);
    let state = &mut *host.state.borrow_mut();
    (state.process, state.crash_at_write) = (None, None);
    state.down_until = state.down_until.max(truth().after(lasts));
    let loss = if power { state.disk.crash() } else { state.disk.kill() };
    state.disk.cut_after(u64::MAX);
    if power {
        state.boot_id += 1;
        let (origin, rate) =
            (Instant(1 + state.rng.below(1 << 50)), world.config.rates[host.number]);
        *host.clock.borrow_mut() = Clock::new(truth(), origin, rate);
    }
    world.note(format_args!("h{} is down: {loss:?}", host.number));
    world.count(|counts| {
        counts.bytes_lost += loss.bytes_lost;
        counts.crashes_dirty += u64::from(loss.bytes_lost > 0 || loss.torn > 0);
    });
}

/// Tells the checkers that the member of a host has stopped, if its driver has run.
fn stop_member(world: &World, host: &Host) {
    let status = host.state.borrow_mut().process.as_mut().and_then(|process| {
        process.visitors.clear();
        process.status.take()
    });
    if let Some(member) = host.member().filter(|_| status.is_some()) {
        world.see(&Seen::Stopped { member });
    }
}

/// The machine loses its power, and comes back with an empty disk.
pub(crate) fn lose_disk(world: &World, host: &Host, lasts: Duration) {
    crash(world, host, true, lasts);
    if let Some(member) = host.member() {
        world.see(&Seen::Wiped { member });
    }
    host.empty(&world.config);
    host.state.borrow_mut().is_wiped = true;
}
