//! Runs every fuzz target over its committed corpus and over mutations of it, in plain `cargo
//! test`. `UPDATE=1` writes the seeds that `holdfast_fuzz::seeds` makes. Other files in a corpus,
//! such as inputs that once failed, remain and are run, too.

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_core::support::rng::Rng;
use holdfast_fuzz::{TARGETS, seeds};

/// The number of mutations of each seed.
const MUTATIONS: usize = 200;
/// The number of mutations for targets that are cheap to run and hard to get right.
const MUTATIONS_MANY: usize = 5000;

/// libFuzzer names the inputs that it finds by their SHA-1. Git and these tests ignore such files.
const SHA1_DIGITS: usize = 40;

fn folder(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../corpus").join(target)
}

#[test]
fn the_committed_seeds_are_what_our_code_writes() {
    for (target, _) in TARGETS {
        let made = seeds::corpus(target);
        assert!(made.len() >= 3, "{target} has a handful of seeds");
        for (name, bytes) in made {
            let path = folder(target).join(name);
            if std::env::var_os("UPDATE").is_some() {
                fs::create_dir_all(folder(target)).expect("the tree is writable under UPDATE");
                fs::write(&path, &bytes).expect("the tree is writable under UPDATE");
            }
            let committed = fs::read(&path).unwrap_or_default();
            assert!(committed == bytes, "{}: run with UPDATE=1 and look", path.display());
        }
    }
}

#[test]
fn the_valid_seeds_have_several_segments_several_tree_levels_and_a_change_file() {
    assert!(seeds::log(1).len() >= 2, "several segments");
    assert!(seeds::pages(1).len() >= 5, "a tree of several levels");
    assert!(seeds::checkpoint(1).keys().any(|file| file.0.ends_with(".changes")));
}

#[test]
fn the_wal_replay_target_survives_mutated_inputs() {
    mutate("wal_replay", MUTATIONS);
}

#[test]
fn the_checkpoint_target_survives_mutated_inputs() {
    mutate("checkpoint", MUTATIONS);
}

#[test]
fn the_transfer_target_survives_mutated_inputs() {
    mutate("transfer", MUTATIONS);
}

#[test]
fn the_node_inputs_target_survives_mutated_inputs() {
    mutate("node_inputs", MUTATIONS_MANY);
}

#[test]
fn the_state_machine_answers_like_the_reference_model() {
    mutate("txn_vs_model", MUTATIONS_MANY);
}

#[test]
fn the_page_target_survives_mutated_inputs() {
    mutate("page", MUTATIONS);
}

#[test]
fn the_bolt_target_survives_mutated_inputs() {
    mutate("bolt", MUTATIONS_MANY);
}

#[test]
fn the_archive_target_survives_mutated_inputs() {
    mutate("archive", MUTATIONS_MANY);
}

#[test]
fn the_s3_target_survives_mutated_inputs() {
    mutate("s3", MUTATIONS_MANY);
}

#[test]
fn the_etcd_log_target_survives_mutated_inputs() {
    mutate("etcd_log", MUTATIONS_MANY);
}

#[test]
fn the_etcd_peer_target_survives_mutated_inputs() {
    mutate("etcd_peer", MUTATIONS_MANY);
}

#[test]
fn the_decoders_of_messages_survive_mutated_inputs() {
    mutate("entry_codec", MUTATIONS);
    mutate("peer_frame", MUTATIONS);
    mutate("wire", MUTATIONS);
    mutate("json", MUTATIONS_MANY);
}

#[test]
fn the_certificates_target_survives_mutated_inputs() {
    mutate("certificates", MUTATIONS);
}

#[test]
fn the_kubernetes_target_survives_mutated_inputs() {
    mutate("kubernetes", MUTATIONS);
}

#[test]
fn http2_connections_survive_mutated_inputs() {
    mutate("http2", MUTATIONS);
}

fn mutate(name: &str, mutations: usize) {
    let found = TARGETS.iter().find(|(target, _)| *target == name);
    let target = found.expect("a target of the table").1;
    let mut inputs: Vec<PathBuf> = fs::read_dir(folder(name))
        .expect("the corpus is committed")
        .map(|entry| entry.expect("a readable folder").path())
        .filter(|path| path.file_name().is_some_and(|name| name.len() != SHA1_DIGITS))
        .collect();
    inputs.sort();
    assert!(inputs.len() >= 3, "the corpus is where it belongs");
    let mut rng = Rng::new(0xf022);
    for input in inputs {
        let bytes = fs::read(&input).expect("a readable input");
        target(&bytes);
        for _ in 0..holdfast_storage::test_aids::repetitions(mutations / 10, mutations) {
            target(&mutated(&bytes, &mut rng));
        }
    }
}

/// Makes a few random edits: changes, inserts or removes a byte, repeats a range, or cuts off the end.
fn mutated(bytes: &[u8], rng: &mut Rng) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..rng.between(1, 12) {
        let at = rng.below(bytes.len() as u64 + 1) as usize;
        match rng.below(6) {
            0 | 1 => bytes.insert(at, rng.next() as u8),
            2 if at < bytes.len() => bytes[at] = rng.next() as u8,
            3 if at < bytes.len() => bytes[at] ^= 1 << rng.below(8),
            4 if at < bytes.len() => drop(bytes.remove(at)),
            5 if rng.chance(20) => bytes.truncate(at),
            _ => {
                let end = bytes.len().min(at + 6);
                bytes.extend_from_within(at..end);
            }
        }
    }
    bytes
}
