//! Runs a few seeds of the madsim world through its program.
//!
//! `cargo sim --world madsim run --seeds A..B` runs more.

use std::process::Command;

/// Returns the standard output of a command that must succeed.
fn madsim(arguments: &[&str]) -> String {
    let mut command =
        Command::new(std::env::var("CARGO_BIN_EXE_holdfast-madsim").expect("cargo sets it"));
    let output = command.args(arguments).args(["--out", env!("CARGO_TARGET_TMPDIR")]).output();
    let output = output.expect("the program is there");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

#[test]
fn seeds_keep_the_laws_and_their_faults_have_effects() {
    let totals = madsim(&["run", "--seeds", "0..10"]);
    assert!(totals.starts_with("10 seeds, 0 failed"), "{totals}");
    let counts = [
        "with unsynced writes",
        "recoveries cut off",
        "snapshots installed",
        "leases expired",
        "changes of members",
        "members without their data",
        "older copies of disks",
        "stops",
    ];
    for count in counts {
        let (before, _) = totals.split_once(&format!(" {count}")).expect("the totals have it");
        assert!(!before.ends_with(" 0") && !before.ends_with("(0"), "no {count}: {totals}");
    }
    assert!(!totals.contains("mattered: ;"), "no bad disk: {totals}");
    let (_, compared) = totals.split_once("comparisons ").expect("the totals have them");
    let words: Vec<&str> = compared.split_whitespace().collect();
    for law in [
        "R1", "R2", "R3", "R5", "R6", "R7", "R11", "K1", "K1b", "W3", "L1", "L6", "A7", "D1",
        "O10", "O11",
    ] {
        let times = words.windows(2).find(|pair| pair[0] == law).map(|pair| pair[1]);
        assert!(times.is_some_and(|times| times != "0"), "{law} has compared nothing: {totals}");
    }
}

/// Plays the runs with a clumsy operator of 10 seeds, or of 200 in `.ci/run`. `SIM_SEEDS=A..B` chooses other seeds.
#[cfg(madsim)]
#[test]
fn clumsy_operators_break_no_law_and_reach_the_required_coverage() {
    use holdfast_sim::program::seed_range;
    use holdfast_sim::world::report::Totals;
    let wanted = std::env::var("SIM_SEEDS").map(|text| seed_range(&text).expect("SIM_SEEDS"));
    let seeds = wanted.unwrap_or(0..holdfast_storage::test_aids::repetitions(10, 200));
    let totals = Totals::of(seeds, 2, holdfast_madsim::run_clumsy, |_, _| ());
    println!("{:?}", totals.sum.compared);
    assert!(totals.failures.is_empty(), "{}", totals.failures.join("\n"));
    let laws = ["O1", "O2", "O3", "O4", "O5", "O8", "O9"].map(|law| (law, 100));
    for (what, least) in laws.into_iter().chain([("N2:served", 20), ("N3:served", 20)]) {
        let count = totals.sum.compared.get(what).copied().unwrap_or(0);
        assert!(count >= (least * totals.seeds / 200).min(least), "{count} of {what}");
    }
}

/// Replays the first seed that cuts a member off for six seconds, without its other faults.
#[cfg(madsim)]
#[test]
fn a_partition_silences_connections() {
    let is_long = |fault: &String| fault.contains("Isolate(Both)") && fault.contains(" for 6.");
    let of_seed = |seed| {
        let number = (holdfast_madsim::MADSIM.faults)(seed).iter().position(is_long)?;
        let members = holdfast_sim::config::SeedConfig::draw_over_http2(seed).members;
        (members > 1 && (3..8).contains(&number)).then_some((seed, number))
    };
    let (seed, number) = (0..).find_map(of_seed).expect("the seeds have no end");
    let mask = format!("0-{},{}-999", number - 1, number + 1);
    let trace = madsim(&["replay", &seed.to_string(), "--mask", &mask, "--verbose"]);
    // The recovery has crashes of its own.
    let (chaos, recovery) = trace.split_once("the faults end").expect("the run gets that far");
    assert!(chaos.contains(" Partition {") && recovery.contains(" 1 faults, "), "{trace}");
    assert!(chaos.contains("no sign of life for 5 s") && !chaos.contains(" is down"), "{trace}");
}

/// Seed 1 uses TLS. Its trace must repeat although the TLS keys do not come from the seed.
#[test]
fn a_seed_repeats_its_trace_and_has_an_html_page() {
    let page = concat!(env!("CARGO_TARGET_TMPDIR"), "/madsim-1.html");
    drop(std::fs::remove_file(page));
    let first = madsim(&["replay", "1"]);
    assert!(first.contains("TLS for peers") && first.contains("\ntrace "), "{first}");
    assert_eq!(madsim(&["replay", "1", "--page"]), first);
    let page = std::fs::read_to_string(page).expect("the page was written");
    assert!(page.contains("cargo sim --world madsim replay 1") && page.contains("Crash"));
}
