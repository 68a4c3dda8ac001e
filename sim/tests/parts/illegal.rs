//! Tests that the checkers reject the illegal operation histories in `tests/illegal/`.
//!
//! Each file describes in its first line what is wrong. The files in `register/` are operation histories
//! that no real register could have. Those in `lock/` belong to a lock, and are legal except for their
//! last line. The same holds for the folders that are named after laws, which `src/laws/script.rs` tests.

use std::path::{Path, PathBuf};

use holdfast_sim::clients::history::lock;
use holdfast_sim::clients::history::lock::Lock;
use holdfast_sim::clients::history::register::{Access, Action, Verdict, parse, search};

/// The files of a folder, with their contents.
fn histories(folder: &str) -> Vec<(PathBuf, String)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let files = std::fs::read_dir(folder).expect("the folder is there");
    let paths = files.map(|file| file.expect("its files can be listed").path());
    let read = |path: PathBuf| {
        let text = std::fs::read_to_string(&path).expect("they can be read");
        assert!(text.starts_with('#'), "{} begins with its claim", path.display());
        (path, text)
    };
    paths.filter(|path| path.is_file()).map(read).collect()
}

#[test]
fn every_illegal_operation_history_of_a_register_is_rejected() {
    let mut rejected = 0;
    for (path, text) in histories("tests/illegal/register") {
        let accesses = parse(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let verdict = search(&accesses);
        let illegal = matches!(verdict, Verdict::Illegal(_));
        assert!(illegal, "{} is found {verdict:?}", path.display());
        rejected += 1;
    }
    println!("{rejected} illegal histories rejected");
    assert!(rejected >= 15, "only {rejected} histories are there");
}

#[test]
fn every_illegal_operation_history_of_a_lock_is_rejected_at_its_last_event() {
    let histories = histories("tests/illegal/lock");
    assert!(histories.len() >= 4, "only {} histories are there", histories.len());
    for (path, text) in histories {
        let events =
            lock::parse(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut lock = Lock::default();
        let learnt = events.iter().position(|event| lock.add(*event).is_err());
        assert_eq!(learnt, Some(events.len() - 1), "{}", path.display());
    }
}

/// The search must also accept legal operation histories. These have the answers of a real register.
#[test]
fn operation_histories_of_a_real_register_are_legal() {
    let mut rng = holdfast_core::support::rng::Rng::new(7);
    for round in 0..200 {
        let mut value = None;
        let mut accesses = Vec::new();
        for n in 0..40 {
            let new = round * 1000 + n;
            let action = match rng.below(4) {
                0 => Action::Read(value),
                1 => {
                    value = Some(new);
                    Action::Write(new)
                }
                2 => Action::Delete(Some(value.take().is_some())),
                _ => {
                    let old = if rng.chance(50) { value } else { Some(1) };
                    let done = old == value;
                    if done {
                        value = Some(new);
                    }
                    Action::Swap { old, new, done: Some(done) }
                }
            };
            // The access takes effect at 10 n. It begins earlier and ends later, so that it
            // overlaps with others.
            let invoked = 1_000 + 10 * n - rng.below(40);
            let returned = Some(1_000 + 10 * n + rng.below(40));
            let client = n % 8;
            accesses.push(Access { client, action, invoked, returned });
        }
        assert_eq!(search(&accesses), Verdict::Legal, "round {round}");
    }
}
