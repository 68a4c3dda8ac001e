//! Compares the live keys of a large store with etcd's, one range at a time. Reading a range does
//! not block etcd's writes.
//!
//! Laws: (1) both sides read a range at the same revision; (2) the ranges of a pass cover all possible
//! keys, so a key that only etcd has is found, too.
//!
//! Worked example: this member has 1,000 keys from `/a` up to `/c` at revision 90. It asks etcd for that
//! range at revision 90, and compares the encoded pairs. The next range begins at `/c`, at revision 97.

use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use holdfast_client::method as pb;
use holdfast_core::api::request::{KeyRange, RangeEnd};
use holdfast_core::id::Revision;
use holdfast_core::store::{Cause, FaultKind, View};
use holdfast_net::proto::mvccpb::KeyValue;
use holdfast_storage::snapshot::Snapshot;
use prost::Message;
use tokio::time::Instant;

use super::source::Source;
use super::{Pair, postponed};

const RANGE_KEYS: usize = 1000;
const RANGE_BYTES: usize = 2 << 20;

/// How long one round reads keys during the first pass, for which the operator waits. Later passes
/// use `WORK`.
const FIRST_WORK: Duration = Duration::from_secs(4);
const WORK: Duration = Duration::from_millis(500);

/// The first possible key, and etcd's mark for a range without an end.
const ZERO: Bytes = Bytes::from_static(b"\0");

/// The progress of a pass over all keys: the revision of its first range, the next key, and the
/// number of keys so far.
#[derive(Default)]
pub(super) struct Pass(Option<(Revision, Bytes, usize)>);

impl Pass {
    pub(super) async fn go_on(&mut self, pair: &Pair<'_>, source: &Source) -> Result<(), Cause> {
        let is_first = pair.takeover.report(|report| report.equal_hashes == 0);
        let end = Instant::now() + if is_first { FIRST_WORK } else { WORK };
        loop {
            let state = pair.takeover.state();
            let revision = state.mark().revision;
            let (began, key, count) = self.0.clone().unwrap_or((revision, ZERO, 0));
            if Instant::now() >= end {
                return if is_first {
                    Err(postponed(format!("{count} keys are compared so far: wait for the rest")))
                } else {
                    Ok(())
                };
            }
            let start = key.clone();
            let (own, next) = pair.takeover.apart(move |_| read(&state, start)).await?;
            let (range_end, limit) = (next.clone().unwrap_or(ZERO), own.len() as i64 + 1);
            let request = pb::RangeRequest {
                key,
                range_end,
                limit,
                revision: revision.0,
                ..Default::default()
            };
            if let Some(key) = first_difference(&own, &source.ask(&pb::RANGE, request).await?.kvs) {
                pair.differs(
                    revision,
                    &format!("the key \"{:.200}\" differs", key.escape_ascii().to_string()),
                );
                return Ok(());
            }
            self.0 = next.map(|next| (began, next, count + own.len()));
            if self.0.is_none() {
                pair.keys_are_equal(began);
                return Ok(());
            }
        }
    }
}

/// Reads the key-value pairs of the range that begins at `start`. Also returns the next key.
fn read(state: &Snapshot, start: Bytes) -> Result<(Vec<KeyValue>, Option<Bytes>), Cause> {
    let (mut changes, mut bytes, mut next) = (Vec::new(), 0, None);
    state.scan(&KeyRange { start, end: RangeEnd::Open }, &mut |key, row| {
        if changes.len() == RANGE_KEYS || bytes >= RANGE_BYTES {
            next = Some(Bytes::copy_from_slice(key));
            return ControlFlow::Break(());
        }
        changes.extend((!row.is_tombstone()).then_some(row.modified));
        bytes += key.len() + row.value_len as usize;
        ControlFlow::Continue(())
    });
    let pair = |at| {
        KeyValue::decode(state.record(at)?.kv)
            .map_err(|error| FaultKind::DamagedState.because(error))
    };
    Ok((changes.into_iter().map(pair).collect::<Result<_, _>>()?, next))
}

fn first_difference<'a>(own: &'a [KeyValue], theirs: &'a [KeyValue]) -> Option<&'a Bytes> {
    let equal = own.iter().zip(theirs).take_while(|(own, theirs)| own == theirs).count();
    own.get(equal).into_iter().chain(theirs.get(equal)).map(|pair| &pair.key).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_an_extra_and_a_changed_key_are_named() {
        let pair =
            |key: &'static str, lease| KeyValue { key: key.into(), lease, ..KeyValue::default() };
        let own = [pair("a", 0), pair("c", 0)];
        let found = |theirs: &[KeyValue]| first_difference(&own, theirs).cloned();
        assert_eq!(found(&own), None);
        assert_eq!(found(&own[..1]), Some("c".into()));
        assert_eq!(found(&[pair("a", 0), pair("b", 0), pair("c", 0)]), Some("b".into()));
        assert_eq!(found(&[pair("a", 7), pair("c", 0)]), Some("a".into()));
    }
}
