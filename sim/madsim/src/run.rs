//! Runs a seed: a cluster is founded, has its faults, recovers, and is checked at the end.
//!
//! Once the faults have ended, the cluster must recover in these steps:
//!
//! | law | step |
//! |---|---|
//! | V1 | All members serve clients, and know the same leader. |
//! | N2 | In half of the seeds: they serve again behind a firewall that stops dials in one direction. |
//! | V2 | A write succeeds. |
//! | V3 | After the last request, all members apply the whole log. |
//! | V4 | No member has an unanswered request. |
//! | V5 | Each watcher has all its events. |

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::api::status::Role;
use holdfast_settings::config::{Config, ids};
use holdfast_sim::clients::workload::Client;
use holdfast_sim::clients::workload::watch::WatchClient;
use holdfast_sim::config::{FaultMix, RngPurpose, SeedConfig};
use holdfast_sim::faults::schedule::{Fault, FaultKind, Mask};
use holdfast_sim::faults::slowest_clock;
use holdfast_sim::hardware::clock::{Moment, RATE_TRUE};
use holdfast_sim::laws::kv::k1b_register_search::search_all;
use holdfast_sim::laws::{Checkers, Seen, Violation};
use holdfast_sim::shared::runs::{self, Operator};
use holdfast_sim::shared::{OPERATIONS_MIN, Verifier, panic_message};
use holdfast_sim::world::RunOptions;
use holdfast_sim::world::report::{Counts, Report};
use madsim::runtime::{Handle, Runtime};
use madsim::task::spawn_local;
use madsim::time::sleep;

use crate::faults::schedule;
use crate::network::Firewall;
use crate::world::host_state::Host;
use crate::world::settings::{CLIENTS, InitialCluster, Settings, address};
use crate::world::{BEFORE_RUN, Phase, TICK, World, truth, world};
use crate::{clients, clumsy, faults, forgetful, host, operator};

/// The time during which faults begin.
const CHAOS: Duration = Duration::from_secs(40);

/// The least time for which clients continue after the last fault.
const HEAL: Duration = Duration::from_secs(4);

/// How long the run goes on after the last request. No lease outlives it, even on the slowest clock.
const SETTLE: Duration = Duration::from_secs(16);

/// The most members of a run, with those that were removed.
const MEMBERS_MAX: usize = 64;

/// The clock rate that the checkers assume if a clock jumps. It lets a lease or a token expire
/// almost at once, but all other laws about leases and tokens are still checked.
const RATE_OF_JUMPS: u64 = RATE_TRUE * 4_000;

fn config_of(seed: u64) -> SeedConfig {
    let mut config =
        SeedConfig { chaos: CHAOS, archives: false, ..SeedConfig::draw_over_http2(seed) };
    // Clients pause longer, because a request costs much more here than in the events world, and
    // the faults matter more.
    config.work.think *= 3;
    // Faults begin while the cluster is still being founded.
    let (quiet, every) = (Duration::ZERO, config.faults.every * 2 / 3);
    config.faults = FaultMix { quiet, every, machine: 9, ..config.faults };
    // Settings are looked up by member number, and each new id gets a new number. So provide enough
    // of them.
    config.edges = config.edges.into_iter().cycle().take(MEMBERS_MAX).collect();
    config.quotas = config.quotas.into_iter().cycle().take(MEMBERS_MAX).collect();
    config
}

pub(crate) fn faults_of(seed: u64) -> Vec<String> {
    schedule(&config_of(seed)).iter().map(ToString::to_string).collect()
}

/// Runs a seed: its main run, and then its scripted runs.
pub(crate) fn run(options: RunOptions, prepare: &(dyn Fn() + Sync)) -> Report {
    let has_main = !options.only.is_some_and(runs::is_only_scripted);
    let main = has_main.then(|| in_own_thread(options.clone(), prepare, simulate));
    follow(main, runs::operators(&options), &options, prepare)
}

/// Plays scripted runs of a seed until one breaks a law, and adds them to the report of its main run.
pub(crate) fn follow(
    mut report: Option<Report>,
    operators: impl Iterator<Item = Operator>,
    options: &RunOptions,
    prepare: &(dyn Fn() + Sync),
) -> Report {
    for operator in operators {
        let (name, play): (_, Simulate) = match operator {
            _ if report.as_ref().is_some_and(|report| report.violation.is_some()) => break,
            Operator::Clumsy => ("the run with a clumsy operator", clumsy::make_mistakes),
            Operator::Copying => ("the run with copied files", clumsy::copy_files),
            Operator::Forgetful => ("the run with a forgetful operator", forgetful::simulate),
        };
        let next = in_own_thread(options.clone(), prepare, play);
        let counts = Counts::default();
        let report = report.get_or_insert_with(|| Report { counts, ..next.clone() });
        report.add_scripted(name, next);
    }
    report.unwrap_or_else(|| in_own_thread(options.clone(), prepare, simulate))
}

type Simulate = fn(&Runtime, RunOptions) -> Report;

/// Calls `prepare` and `simulate` in a new thread.
fn in_own_thread(options: RunOptions, prepare: &(dyn Fn() + Sync), simulate: Simulate) -> Report {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name(format!("seed-{}", options.seed));
        let thread = thread.stack_size(16 << 20).spawn_scoped(scope, || {
            // madsim seeds the hash maps of a thread, so the thread must not have created any before.
            let runtime = Runtime::with_seed_and_config(options.seed, madsim::Config::default());
            runtime.block_on(async { madsim::time::advance(BEFORE_RUN) });
            prepare();
            simulate(&runtime, options)
        });
        thread
            .expect("a thread can be started")
            .join()
            .expect("panics of members are caught inside")
    })
}

fn simulate(runtime: &Runtime, options: RunOptions) -> Report {
    let config = config_of(options.seed);
    let (all, settings) = (schedule(&config), Settings::draw(&config));
    let world = new_world(config, settings, &all, &options).enter();
    for host in &world.hosts[..world.config.members] {
        host.state.borrow_mut().config = Some(founder(&world.config, &world.settings, host.number));
    }
    let (now, faults, mask) = (Cell::new(Moment(0)), all.len() as u32, options.mask.clone());
    let conductor = move || conduct(all.clone(), mask.clone());
    let ran = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(supervise(&world, host::run_process, conductor, &now));
    }));
    Report { faults, ..conclude(&world, options, ran, now.get()) }
}

/// The report of a run that has ended at `end`, by itself or with a panic.
pub(crate) fn conclude(
    world: &World,
    options: RunOptions,
    ran: std::thread::Result<()>,
    end: Moment,
) -> Report {
    let checkers = Checkers::new(None);
    let mut verifier = world.verifier.replace(Verifier::new(checkers, &[], RATE_TRUE));
    if let Err(panic) = ran {
        let what = format!("a task panics: {}", panic_message(&*panic));
        verifier.broke(Violation { checker: "P0", at: end, what });
    }
    holdfast_sim::page::offer(&verifier, end);
    let mut counts = Counts {
        operations: verifier.history().completed() as u64,
        simulated: end.since(Moment(0)),
        revisions: verifier.model().revision().0 as u64,
        entries: verifier.log().len() as u64,
        over_http2: 1,
        ..world.counts.take()
    };
    let (checkers, violation) = verifier.finish();
    counts.compared = checkers.compared();
    let edges = world.config.edges[..world.hosts.len()].to_vec();
    Report {
        seed: options.seed,
        members: world.config.members,
        mask: options.mask,
        faults: 0,
        swarm: format!("{}{}", SeedConfig { edges, ..world.config.clone() }, world.settings),
        trace: world.trace.get(),
        counts,
        violation,
        broken: checkers.broken,
    }
}

fn founder(config: &SeedConfig, settings: &Settings, host: usize) -> Config {
    settings.config(host, &InitialCluster { hosts: (0..config.members).collect(), is_new: true })
}

pub(crate) fn new_world(
    mut config: SeedConfig,
    settings: Settings,
    faults: &[Fault],
    options: &RunOptions,
) -> World {
    let hosts: Vec<Host> = (0..config.work.places).map(|host| Host::new(host, &config)).collect();
    let founders =
        Vec::from_iter((0..config.members).map(|host| founder(&config, &settings, host)));
    let slowest = slowest_clock(&config, faults);
    let checkers = Checkers::new(options.only).continue_after_violation(options.all);
    let mut verifier = Verifier::new(checkers, &ids::initial_members(&founders[0]), slowest);
    if faults.iter().any(|fault| matches!(fault.kind, FaultKind::Jump { .. })) {
        // Switches clock drifts off, so that `SeedConfig::rate_max` is the highest of these rates.
        config.faults.clock = 0;
        config.rates.push(RATE_OF_JUMPS);
    }
    for founder in &founders {
        verifier.member_number(ids::of(founder).0);
    }
    World {
        clients: RefCell::new((0..config.work.clients).map(|n| Client::new(&config, n)).collect()),
        config,
        settings,
        hosts,
        network: Default::default(),
        verifier: RefCell::new(verifier),
        counts: RefCell::default(),
        phase: Cell::new(Phase::Chaos),
        last_write: Cell::default(),
        sent_entries: RefCell::default(),
        forced: Cell::new(None),
        successors: RefCell::default(),
        trace: Cell::new(0),
        is_verbose: options.verbose,
    }
}

/// Starts the processes of the members whenever they are due, until the run ends. `now` follows the
/// true time, which cannot be read after a panic.
pub(crate) async fn supervise<P: Future + 'static, C: Future + 'static>(
    world: &World,
    process: fn(usize) -> P,
    conductor: impl Fn() -> C + Send + Sync + 'static,
    now: &Cell<Moment>,
) {
    faults::calm_links(world);
    world.hosts.iter().for_each(|host| host::add_node(world, host, process));
    let handle = Handle::current();
    let clients = handle.create_node().ip(CLIENTS).init(conductor).build().id();
    while world.phase.get() < Phase::Over && world.verifier.borrow().violation().is_none() {
        if world.is_chaos() && truth() >= Moment(0).after(world.config.chaos) {
            world.note("the faults end");
            world.phase.set(Phase::Heal);
        }
        world.hosts.iter().for_each(|host| host::start_if_due(world, host));
        sleep(TICK).await;
        now.set(truth());
    }
    // madsim frees a task only when it is killed, and then scheduled once more.
    world.hosts.iter().map(Host::node).chain([clients]).for_each(|node| handle.kill(node));
    sleep(TICK).await;
}

/// Runs the clients, the operator and the faults that the mask does not leave out.
async fn conduct(faults: Vec<Fault>, mask: Mask) {
    let work = world().config.work.clone();
    for client in 0..work.clients {
        spawn_local(async move { clients::run(&world(), client).await });
    }
    let watcher = |number| Rc::new(RefCell::new(WatchClient::new(&world().config, number)));
    let watchers: Vec<_> = (0..work.watchers).map(watcher).collect();
    for (number, client) in watchers.iter().cloned().enumerate() {
        spawn_local(async move { clients::watches::run(&world(), number, &client).await });
    }
    for host in 0..work.places {
        spawn_local(async move { operator::operate(&world(), &world().hosts[host]).await });
    }
    let alone = Rc::default();
    // madsim draws the order of all tasks from one generator. A masked fault keeps its task, so that the
    // run is unchanged until the time of that fault. Shrinking relies on that.
    let inject = |fault: Fault| {
        let (alone, is_masked) = (Rc::clone(&alone), mask.0.contains(&fault.ordinal));
        spawn_local(async move {
            sleep(fault.at.since(truth())).await;
            if !is_masked {
                faults::inject(&world(), fault, &alone).await;
            }
        })
    };
    let (injections, world) = (Vec::from_iter(faults.into_iter().map(inject)), world());
    world.in_chaos(|| false).await;
    world.hosts.iter().for_each(|host| host.disk().set_calm());
    for injection in injections {
        injection.await.expect("only the end of the run cancels a fault");
    }
    serve_behind_firewall(&world).await;
    heal(&world, mask == Mask::default()).await;
    end_clients(&world, &watchers).await;
    world.phase.set(Phase::Over);
}

/// Checks that members serve behind a one-way firewall (law N2). Some seeds keep the firewall for
/// all later steps.
async fn serve_behind_firewall(world: &World) {
    let mut rng = RngPurpose::Faults.rng(world.config.seed).fork(3);
    if rng.chance(50) {
        return;
    }
    world.eventually("V1", async || common_leader(world)).await;
    let members = world.members();
    let (any, _) = members[rng.below(members.len() as u64) as usize];
    let host = world.leader().filter(|_| rng.chance(30)).unwrap_or(any);
    let (machine, firewall) = (address(host.number), Firewall::draw(&mut rng));
    world.note(format_args!("h{} gets {firewall:?}", host.number));
    world.network.raise(machine, firewall);
    for _ in 0..2 {
        // Waits, because messages of the closed connections may still arrive.
        sleep(HEAL / 4).await;
        let before = world.committed().index;
        let follows = |host: &Host| host.status().is_some_and(|now| now.applied.index > before);
        let all_serve = async || {
            common_leader(world)?;
            let late = world.members().into_iter().find(|(host, _)| !follows(host));
            late.map_or(Ok(()), |(host, _)| Err(format!("h{} applies nothing", host.number)))
        };
        world.eventually("N2", all_serve).await;
        world.note("all members serve behind the firewall");
        match rng.chance(50) {
            true => host::crash(world, host, rng.chance(50), Duration::ZERO),
            false => world.network.reset_peers(machine),
        }
    }
    if rng.chance(50) {
        world.network.lower(machine, firewall);
    }
}

async fn heal(world: &World, is_whole: bool) {
    // Make sure that some crash has lost unsynced writes. Other faults may have kept the planned
    // power cuts from hitting a write.
    for _ in 0..20 {
        world.eventually("V1", async || common_leader(world)).await;
        let Some(leader) = world.leader() else { continue };
        if !is_whole || world.counts.borrow().crashes_dirty > 0 {
            break;
        }
        let until = truth().after(HEAL);
        while !leader.disk().is_writing() && truth() < until {
            sleep(Duration::ZERO).await;
        }
        host::crash(world, leader, true, Duration::ZERO);
    }
    let healed = truth();
    sleep(HEAL).await;
    let has_worked = async || {
        let answers = world.verifier.borrow().history().completed() as u64;
        let works = world.last_write.get() > healed && answers >= OPERATIONS_MIN;
        works
            .then_some(())
            .ok_or_else(|| format!("clients have {answers} answers, and lack a write"))
    };
    world.eventually("V2", has_worked).await;
}

/// Checks that all members serve clients and know the same leader (law V1).
fn common_leader(world: &World) -> Result<(), String> {
    let leader = world.leader().and_then(Host::id).ok_or("no member leads")?;
    for (host, member) in world.members() {
        let (number, status) = (host.number, host.status());
        let knows = status.is_some_and(|status| status.leader == Some(leader));
        // A learner does not become ready until it is promoted.
        let serves = host.is_serving() || status.is_some_and(|status| status.role == Role::Learner);
        if host.id() != Some(member.id) || !serves || !knows {
            return Err(format!(
                "h{number} does not serve as {} under {leader}: {status:?}",
                member.id
            ));
        }
    }
    Ok(())
}

async fn end_clients(world: &World, watchers: &[Rc<RefCell<WatchClient>>]) {
    world.note("the clients end");
    world.phase.set(Phase::Settle);
    world.see(&Seen::Quiet);
    sleep(SETTLE).await;
    let each_member = |what: &str, is_done: &dyn Fn(&Host) -> bool| {
        let late = world.members().into_iter().find(|(host, _)| !is_done(host));
        late.map_or(Ok(()), |(host, _)| {
            Err(format!("h{} {what}: {:?}", host.number, host.status()))
        })
    };
    let has_all = |host: &Host| host.status().is_some_and(|now| now.applied == world.committed());
    world.eventually("V3", async || each_member("has not applied the whole log", &has_all)).await;
    let owes_nothing = |host: &Host| host.status().is_some_and(|status| status.pending == 0);
    world.eventually("V4", async || each_member("owes answers", &owes_nothing)).await;
    let has_all_events = async || {
        let missing = watchers.iter().find_map(|one| one.borrow().missing_events(&world.model()));
        missing.map_or(Ok(()), Err)
    };
    world.eventually("V5", has_all_events).await;
    world.see(&Seen::Settled);
    let found = search_all(world.verifier.borrow().history()).and_then(|searched| {
        let undecided = searched.undecided;
        let what = || format!("the search could not decide for {undecided} registers");
        (undecided == 0).then_some(searched).ok_or_else(what)
    });
    if let Ok(searched) = &found {
        world.count(|counts| counts.windows = searched.windows);
    }
    world.see(&Seen::Searched { found: &found });
}
