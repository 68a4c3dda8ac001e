//! Runs 20 seeds of the simulator with all checkers. `.ci/run` runs 200, which must also have tested
//! enough.
//!
//! `SIM_SEEDS=A..B` runs other seeds.

use std::io::Write;

use holdfast_sim::config::SeedConfig;
use holdfast_sim::program::seed_range;
use holdfast_sim::world::report::{Race, Report, Totals};
use holdfast_sim::world::{RunOptions, run};
use holdfast_storage::test_aids::repetitions;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A run of at least this many seeds must have hit each kind of fault.
const SEEDS_FOR_COVERAGE: u64 = 200;

#[test]
fn seeds_break_no_law_and_reach_the_required_coverage() {
    let wanted = std::env::var("SIM_SEEDS").map(|text| seed_range(&text).expect("SIM_SEEDS"));
    let seeds = wanted.unwrap_or(0..repetitions(20, SEEDS_FOR_COVERAGE));
    let run = |seed| run(RunOptions { seed, ..RunOptions::default() });
    let totals = Totals::of(seeds.clone(), 2, run, |_, _| ());
    // This bypasses the capture of test output, so that the totals are always visible.
    drop(writeln!(std::io::stdout(), "{totals}"));
    assert!(totals.failures.is_empty(), "{}", totals.failures.join("\n"));
    assert_eq!(totals.seeds, seeds.end - seeds.start);
    assert!(totals.bytes_lost_median() > 0, "the median seed loses no unsynced byte");
    if totals.seeds >= SEEDS_FOR_COVERAGE {
        assert!(totals.seeds_chunked >= 50, "{} seeds ship a snapshot", totals.seeds_chunked);
        let interrupted = totals.sum.crashes_in_snapshot;
        assert!(interrupted > 0, "no member crashes while it receives a snapshot");
        assert!(totals.sum.windows > 1_000, "{} windows were searched", totals.sum.windows);
        assert!(totals.sum.watch_events > 10_000, "{} watch events", totals.sum.watch_events);
        assert!(totals.sum.leases_expired > 100, "{} leases expired", totals.sum.leases_expired);
        assert!(totals.sum.recoveries_cut > 0, "no recovery is cut off");
        assert!(totals.sum.logs_damaged > 0, "no log loses a file or its end");
        assert!(totals.sum.refused > 100, "full disks refuse {} orders", totals.sum.refused);
        assert!(totals.sum.strangers_refused > 10, "{} strangers", totals.sum.strangers_refused);
        over_http2(&totals);
        let secure = seeds.filter(uses_tls).count();
        assert!(secure >= 10, "{secure} seeds over TLS");
        everything_races(&totals);
        bad_disks_matter(&totals);
        rare_cases(&totals);
        for (law, compared) in totals.sum.compared.iter().filter(|(name, _)| !name.contains(':')) {
            assert!(*compared >= 100, "{law} had something to compare only {compared} times");
        }
    }
}

/// Checks that each kind of change has happened during each kind of fault, and that clusters of all
/// sizes have run.
fn everything_races(totals: &Totals) {
    for race in Race::ALL {
        let [crash, partition, pause] = totals.sum.races.of(race);
        let name = race.name();
        assert!(crash > 0, "no {name} while a member was down");
        assert!(partition > 0, "no {name} during a partition");
        assert!(pause > 0, "no {name} while a member stood still");
    }
    let sum = &totals.sum;
    assert!(sum.wiped > 0 && sum.wiped_stopped > 0, "no member has lost its data and been told so");
    assert!(sum.wiped >= 33, "only {} members lose their data among other faults", sum.wiped);
    assert!(sum.forced > 0, "no member has gone on alone");
    assert!(sum.older_copies > 0, "no member has come back with an older copy of its disk");
    assert!(sum.two_histories * 3 >= totals.seeds, "{} with two histories", sum.two_histories);
    assert!(sum.reminded > 0, "no leader has told a member what it had acknowledged");
    for members in [1, 3, 5, 7] {
        let seeds = totals.sizes.get(&members).copied().unwrap_or(0);
        assert!(seeds >= 5, "{seeds} seeds begin with {members} members");
    }
}

/// Checks that the rare failure cases of starts and take-overs have occurred, and many announcements.
fn rare_cases(totals: &Totals) {
    let wanted = [
        ("R14", 20_000),
        ("D7:interrupted", 100),
        ("D7:put-back", 30),
        ("D7:given-up", 10),
        ("T:switches", 3),
        ("T:mixed-ends", 1),
        ("T:snapshots-from-etcd", 3),
        ("T:snapshots-to-etcd", 1),
        ("T:void-changes", 10),
        ("T:late-appends", 10),
        ("T:refused-appends", 10),
        ("T:answers-of-etcd", 500),
    ];
    for (what, least) in wanted {
        let count = totals.sum.compared.get(what).copied().unwrap_or(0);
        assert!(count >= least, "{count} of {what}, {least} are wanted");
    }
}

#[test]
fn the_same_take_over_leaves_the_same_trace() {
    let take_over = || run(RunOptions { seed: 4, only: Some("T3"), ..RunOptions::default() });
    assert_eq!(take_over(), take_over());
}

/// Checks that each kind of disk fault has had an effect.
fn bad_disks_matter(totals: &Totals) {
    let faults = &totals.sum.bad_disks;
    assert_eq!(faults.len(), 19, "some faults have never happened: {faults:?}");
    for (fault, (_, mattered)) in faults {
        assert!(*mattered > 0, "{fault} has never mattered");
    }
    assert!(totals.sum.stopped_by_disk > 0, "no member has stopped because of its disk");
}

/// Checks that enough seeds over HTTP/2 have run, and that they have tested enough.
fn over_http2(totals: &Totals) {
    let sum = &totals.sum;
    assert!(sum.over_http2 * 5 >= totals.seeds, "{} seeds over HTTP/2", sum.over_http2);
    assert!(sum.over_http2 * 3 <= totals.seeds, "{} seeds over HTTP/2", sum.over_http2);
    let each = [
        ("calls", sum.calls, 500),
        ("watch events", sum.watch_events_http2, 500),
        ("connections", sum.connections, 20),
        ("broken connections", sum.connections_broken, 5),
        ("hostile clients", sum.hostile, 5),
        ("stops", sum.stops, 1),
    ];
    for (what, count, least) in each {
        let wanted = sum.over_http2 * least;
        assert!(count >= wanted, "{count} {what} over HTTP/2, {wanted} are wanted");
    }
}

fn uses_tls(seed: &u64) -> bool {
    SeedConfig::draw(*seed).transport.is_some_and(|mix| mix.tls)
}

fn trace(seed: u64) -> (u64, u64) {
    let Report { trace, counts, .. } = run(RunOptions { seed, ..RunOptions::default() });
    (trace, counts.events)
}

#[test]
fn the_same_seed_leaves_the_same_trace() {
    let http2 = |seed: &u64| SeedConfig::draw(*seed).transport.is_some();
    let direct = (0..).find(|seed| !http2(seed)).expect("most seeds are");
    let served: Vec<u64> = (0..).filter(http2).take(2).collect();
    let secure = (0..).find(uses_tls).expect("some seeds do");
    for seed in repetitions(vec![secure], vec![direct, served[0], served[1], secure]) {
        let first = trace(seed);
        assert_eq!(first, trace(seed), "seed {seed}, one after the other");
        let twice = std::thread::scope(|scope| {
            let other = scope.spawn(|| trace(seed));
            let own = trace(seed);
            [own, other.join().expect("no run panics")]
        });
        assert_eq!(twice, [first, first], "seed {seed}, side by side");
        for _ in 0..repetitions(1, 2) {
            let program = std::env::var("CARGO_BIN_EXE_holdfast-sim").expect("cargo sets it");
            let mut replay = std::process::Command::new(program);
            let output = replay.args(["replay", &seed.to_string()]).output();
            let text = output.expect("the program is there").stdout;
            let text = String::from_utf8_lossy(&text).into_owned();
            let wanted = format!("trace {:016x}", first.0);
            assert!(text.contains(&wanted), "seed {seed}, in another process: {text}");
        }
    }
}
