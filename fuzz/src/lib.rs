//! The fuzz targets. They test every decoder of bytes from a disk or a network, a node whose peers
//! send false messages, and the state machine in comparison with the simulator's reference model.
//!
//! Each target takes any bytes, and panics only if a law is broken. libFuzzer runs them through
//! `fuzz_targets/`. In plain `cargo test`, `run/tests/corpus.rs` runs the committed corpus and some
//! thousands of mutations of it. `fuzz/README.md` has the commands.
//!
//! A fuzzer does not find correct checksums by chance. So for formats with checksums, an input is a
//! list of [`patch`]es to bytes that our own code has written. Some targets also correct the
//! checksums, such as [`page`].
//!
//! Worked example: `wal_replay(&[0, 0, 0, 0x10, 0, 0, 1])` flips a bit in block 1 of the first
//! segment of a valid log, and recovers the log.

mod archive;
mod bolt;
mod choices;
mod disk;
mod etcd;
mod kubernetes;
mod node;
mod patch;
pub mod seeds;
mod takeover;
mod transfers;
mod txn;
mod wal;

use bytes::Bytes;
use holdfast_core::entry::codec;
use holdfast_storage::tree::{PageRef, Tree};

pub use archive::archive;
pub use bolt::bolt;
pub use disk::checkpoint;
pub use etcd::etcd_log;
pub use kubernetes::kubernetes;
pub use node::node_inputs;
use patch::patched;
pub use takeover::etcd_peer;
pub use transfers::transfer;
pub use txn::txn_vs_model;
pub use wal::wal_replay;

/// Parses the input as an answer of S3, as an answer of a proxy, and as proxy variables.
pub use holdfast_datadir::archive::fuzz_s3 as s3;
/// Runs a program of frames, replies and times on one HTTP/2 connection.
pub use holdfast_net::http2::fuzz_http2 as http2;
/// Converts JSON from a client of the gateway.
pub use holdfast_net::json::fuzz_json as json;
/// Handles bytes from a peer: frames, messages and the handshake.
pub use holdfast_net::peer::fuzz_peer_frame as peer_frame;
/// Decodes bytes from a client as every type of request.
pub use holdfast_net::wire::fuzz_wire as wire;
/// Reads the input as keys and as a chain of certificates, in PEM and in DER.
pub use holdfast_tls::fuzz_certificates as certificates;

/// The size of a tree page in bytes.
const PAGE: usize = 4096;

/// A fuzz target: its name and its function.
pub type Target = (&'static str, fn(&[u8]));

pub const TARGETS: [Target; 18] = [
    ("wal_replay", wal_replay),
    ("checkpoint", checkpoint),
    ("transfer", transfer),
    ("page", page),
    ("entry_codec", entry_codec),
    ("peer_frame", peer_frame),
    ("wire", wire),
    ("json", json),
    ("http2", http2),
    ("node_inputs", node_inputs),
    ("txn_vs_model", txn_vs_model),
    ("bolt", bolt),
    ("archive", archive),
    ("s3", s3),
    ("etcd_log", etcd_log),
    ("etcd_peer", etcd_peer),
    ("certificates", certificates),
    ("kubernetes", kubernetes),
];

/// Decodes the data of a log entry. If it is accepted, encoding and decoding it again must have the
/// same result.
pub fn entry_codec(data: &[u8]) {
    let Ok(commands) = codec::decode_entry(&Bytes::copy_from_slice(data)) else { return };
    if let Some(original) = codec::original_of(&Bytes::copy_from_slice(data)) {
        let again = codec::encode_with_original(&commands[0], &original).expect("it was decoded");
        assert_eq!(codec::original_of(&again), Some(original), "the original is kept");
        return assert_eq!(codec::decode_entry(&again), Ok(commands), "written and read again");
    }
    let again = codec::encode_entry(&commands);
    let dated = codec::with_time(&again, codec::time_of(data).unwrap_or(5));
    assert_eq!(codec::time_of(&dated), codec::time_of(data).or(Some(5)), "the time is read again");
    assert_eq!(codec::decode_entry(&again), Ok(commands), "written and read again");
}

/// Loads damaged pages of a key index, after correcting the checksums in the pages and in
/// references to them. Accepted pages must pass the tree's own check, and a scan must find every
/// key.
pub fn page(data: &[u8]) {
    let Some((base, patches)) = data.split_first() else { return };
    let good = seeds::pages(*base);
    let mut files = vec![good.concat()];
    patched(&mut files, patches);
    let mut pages: Vec<[u8; PAGE]> =
        files[0].as_chunks::<PAGE>().0.iter().take(good.len()).copied().collect();
    for number in 0..pages.len() {
        seal(&mut pages, good, number);
    }
    let Some(last) = pages.last() else { return };
    let root = PageRef { page: pages.len() as u64 - 1, crc: crc_of(last) };
    let mut unread = pages.iter();
    let mut next = |into: &mut [u8; PAGE]| {
        let page = unread.next();
        page.inspect(|page| into.copy_from_slice(*page));
        Ok(page.is_some())
    };
    let Ok(tree) = Tree::load(&mut next, root, "fuzzed pages") else { return };
    assert_eq!(tree.check(), Ok(()), "what is loaded obeys the laws of a tree");
    let mut keys = 0;
    tree.scan(b"", None, &mut |_, _| {
        keys += 1;
        std::ops::ControlFlow::Continue(())
    });
    assert_eq!(keys, tree.stats().keys, "every key is found");
}

/// Corrects the checksum of page `number`, also where other pages store it in a reference.
fn seal(pages: &mut [[u8; PAGE]], good: &[[u8; PAGE]], number: usize) {
    let crc = crc32fast::hash(&pages[number][4..]).to_le_bytes();
    pages[number][..4].copy_from_slice(&crc);
    let number_bytes = (number as u32).to_le_bytes();
    let old = [&number_bytes[..], &good[number][..4]].concat();
    let new = [&number_bytes[..], &crc[..]].concat();
    for page in &mut pages[number + 1..] {
        if let Some(at) = page.windows(8).position(|window| window == old) {
            page[at..at + 8].copy_from_slice(&new);
        }
    }
}

fn crc_of(page: &[u8; PAGE]) -> u32 {
    u32::from_le_bytes(*page.first_chunk().expect("a page is longer than its checksum"))
}

/// Makes a program of a target: a fuzzer under `cargo fuzz`, and otherwise a call of [`replay`].
#[macro_export]
macro_rules! main {
    ($target:path) => {
        #[cfg(fuzzing)]
        libfuzzer_sys::fuzz_target!(|data: &[u8]| $target(data));

        #[cfg(not(fuzzing))]
        fn main() -> std::io::Result<()> {
            $crate::replay($target)
        }
    };
}

/// Runs the inputs in the files that the command line names, to examine a crash without the fuzzer.
pub fn replay(target: fn(&[u8])) -> std::io::Result<()> {
    for path in std::env::args_os().skip(1) {
        target(&std::fs::read(path)?);
    }
    Ok(())
}
