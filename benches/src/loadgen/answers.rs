//! Reads the answers to calls, and refuses malformed ones. `work.rs` checks whether an answer fits
//! its request.

use super::pb::{self, Value, fields};
use super::tally::Kind;
use super::values::Pattern;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Got {
    /// The store's revision in the answer's header.
    pub revision: i64,
    /// The number of keys returned, counted or deleted.
    pub pairs: u64,
    pub succeeded: bool,
    /// The mod revision of the key that a failed compare-and-swap read; 0 if the key is absent.
    pub found: i64,
    /// A lease, and the seconds it has left.
    pub lease: i64,
    pub ttl: u64,
}

/// The last key in a page of a list, if more keys follow it.
pub(super) fn last_key_before_more(page: &[u8]) -> Option<&[u8]> {
    (pb::number_of(page, 3) != 0).then(|| pb::bytes_of(pb::bytes_of(page, 2), 1))
}

pub(super) fn read(
    kind: Kind,
    message: &[u8],
    count_only: bool,
    pattern: &Pattern,
) -> Result<Got, String> {
    let mut got = Got::default();
    let mut all = fields(message);
    for (field, value) in all.by_ref() {
        match (field, kind) {
            (1, _) => got.revision = pb::number_of(value.bytes(), 3) as i64,
            (2, Kind::Range | Kind::List) => {
                got.pairs += 1;
                pattern.check(pb::bytes_of(value.bytes(), 5)).ok_or("a value that nobody wrote")?;
            }
            (4, Kind::Range) if count_only => got.pairs = value.number(),
            (2, Kind::Swap | Kind::Create | Kind::Remove | Kind::Load) => {
                got.succeeded = value.number() != 0;
            }
            (3, Kind::Swap | Kind::Create | Kind::Remove) => got.found = found(value),
            (2, Kind::Delete) => got.pairs = value.number(),
            (2, Kind::Grant | Kind::KeepAlive) => got.lease = value.number() as i64,
            (3, Kind::Grant | Kind::KeepAlive) => got.ttl = value.number(),
            _ => {}
        }
    }
    // etcd's answer to Defragment has no header.
    if all.malformed || (got.revision == 0 && kind != Kind::Defragment) {
        return Err(format!("a malformed answer to {}", kind.name()));
    }
    Ok(got)
}

/// The revision of the key that a transaction's operation read.
fn found(operation: Value<'_>) -> i64 {
    let range = pb::bytes_of(operation.bytes(), 1);
    pb::number_of(pb::bytes_of(range, 2), 3) as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(out: &mut Vec<u8>, revision: u64) {
        pb::put_message(out, 1, |out| pb::put_number(out, 3, revision));
    }

    #[test]
    fn the_answer_to_a_failed_swap_gives_the_revision_of_the_key() {
        let mut answer = Vec::new();
        header(&mut answer, 17);
        pb::put_message(&mut answer, 3, |out| {
            pb::put_message(out, 1, |out| {
                header(out, 17);
                pb::put_message(out, 2, |out| pb::put_number(out, 3, 12));
            });
        });
        let pattern = Pattern::new(0);
        let got = read(Kind::Swap, &answer, false, &pattern).expect("well formed");
        assert_eq!(got, Got { revision: 17, found: 12, ..Got::default() });
    }

    #[test]
    fn a_changed_value_and_an_answer_without_header_are_errors() {
        let pattern = Pattern::new(256);
        let mut answer = Vec::new();
        header(&mut answer, 5);
        pb::put_message(&mut answer, 2, |out| pattern.put(out, 5, 256, 7, 9));
        assert_eq!(read(Kind::Range, &answer, false, &pattern).expect("good").pairs, 1);
        *answer.last_mut().expect("bytes") ^= 1;
        assert!(read(Kind::Range, &answer, false, &pattern).is_err());
        assert!(read(Kind::Put, &[], false, &pattern).is_err());
        assert!(read(Kind::Defragment, &[], false, &pattern).is_ok());
    }
}
