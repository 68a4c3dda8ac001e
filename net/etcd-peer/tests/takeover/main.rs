//! Tests of the translation, and of the rules by which Holdfast applies etcd's log during a take-over.
//!
//! All random choices have fixed seeds. Only the recorder in `logs` needs a real etcd.

mod draw;
mod entries;
mod logs;
mod messages;
mod replica;
mod steps;
mod streams;
mod switch;

use bytes::Bytes;
use holdfast_core::takeover::Release;
use holdfast_etcd_peer::entry::Flags;

/// The flags of the recorded clusters.
const FLAGS: Flags = Flags { lease_ttl_min: 3, learners_max: 1 };

const RELEASE: Release = Release(3, 7, 1);

/// Reads hexadecimal digits, and skips blanks.
fn hex(text: &str) -> Bytes {
    let digits: Vec<u32> = text.chars().filter_map(|digit| digit.to_digit(16)).collect();
    digits.chunks(2).map(|pair| (pair[0] << 4 | pair[1]) as u8).collect()
}
