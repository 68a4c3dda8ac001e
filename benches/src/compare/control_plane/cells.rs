//! Makes a large cluster from copies of a small one, the *cell*.
//!
//! A control plane on two cores needs most of an hour to create 150,000 pods. So it creates one cell,
//! and the others are copies in the store. A copy has other names and UIDs of the same length, which
//! keeps each encoded object valid.
//!
//! Worked example: in cell 7, the node `node-cell000-3` is `node-cell007-3`, and the UID
//! `5f1c22d0-…` is `007c22d0-…`. The references to both change in the same way.

use crate::loadgen::copier::Copier;

pub(super) const CELLS_MAX: u64 = 1_000;

/// `x` stands for a hexadecimal digit.
const UID: &[u8] = b"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";

/// The names of a cell's nodes and namespaces contain this text.
pub(super) fn mark(cell: u64) -> String {
    format!("-cell{cell:03}-")
}

/// Copies the first cell until the store has `cells` cells. No control plane may run meanwhile.
pub(super) fn multiply(store: &mut Copier, cells: u64) -> Result<(), String> {
    let (first, mut pairs) = (mark(0), store.read("/registry/")?);
    pairs.retain(|pair| pair.key.windows(first.len()).any(|text| text == first.as_bytes()));
    // Rewrite the first cell too: a copy's UIDs begin with its number, and an original might too.
    (0..cells).try_for_each(|cell| store.write(&pairs, |bytes| moved(bytes, cell)))
}

fn moved(bytes: &[u8], cell: u64) -> Vec<u8> {
    let (first, own, number) = (mark(0), mark(cell), format!("{cell:03}"));
    let mut copy = bytes.to_vec();
    for at in 0..bytes.len() {
        if bytes[at..].starts_with(first.as_bytes()) {
            copy[at..][..own.len()].copy_from_slice(own.as_bytes());
        } else if starts_with_uid(&bytes[at..]) {
            copy[at..][..number.len()].copy_from_slice(number.as_bytes());
        }
    }
    copy
}

fn starts_with_uid(bytes: &[u8]) -> bool {
    let fits = |(form, byte): (&u8, &u8)| match form {
        b'x' => byte.is_ascii_hexdigit(),
        _ => byte == form,
    };
    bytes.len() >= UID.len() && bytes[8] == b'-' && UID.iter().zip(bytes).all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_other_names_and_uids_and_keeps_the_rest() {
        let object = |cell: &str, uid: &str| {
            format!("node-cell{cell}-3*${uid}c22d0-0a1b-4c2d-8e3f-0123456789ab app-5f1c22d0-cell")
        };
        assert_eq!(moved(object("000", "5f1").as_bytes(), 7), object("007", "007").as_bytes());
    }
}
