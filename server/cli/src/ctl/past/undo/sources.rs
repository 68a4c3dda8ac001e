//! Makes the plan of an undo from the cluster's history, from an archive, or from a snapshot.
//!
//! Law: an archive is used only if it has the same state as the cluster at the end of the reading. The ids
//! alone prove nothing: all clusters with the same initial peer URLs and token have the same id.
//!
//! Worked example: revision 900 shall be undone. The cluster has 5,000 keys at that revision, and the
//! archive has 20. The undo is refused.

use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use holdfast_client::exit::Exit;
use holdfast_client::method as pb;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::store::View;
use holdfast_datadir::restore::unpack_snapshot;
use holdfast_net::proto::mvccpb::KeyValue;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::plan::{Plan, Wish};
use crate::bar::Bar;
use crate::ctl::client::Client;
use crate::ctl::commands::kv::under;
use crate::ctl::flags::Flags;
use crate::ctl::past::archive::{Archive, pair};
use crate::ctl::past::cluster::{Feed, PATIENCE};
use crate::ctl::past::selection::Selection;
use crate::work_dir::WorkDir;

/// The number of keys whose versions are compared between the archive and the cluster.
const SAMPLE_KEYS: i64 = 100;

const PAGE_KEYS: i64 = 20_000;

pub(super) async fn cluster(client: &Client, selection: &Selection) -> Result<Plan, Exit> {
    let mut plan = Plan { read_until: selection.revisions.last(), ..Plan::default() };
    let mut feed = Feed::new(client, selection, selection.revisions.first(), true);
    while let Some(items) = feed.read(plan.read_until).await? {
        items.into_iter().try_for_each(|item| plan.take(item, selection))?;
    }
    Ok(plan)
}

pub(super) fn archive(
    archive: &Archive,
    (client, runtime): (&Client, &Runtime),
    selection: &Selection,
    header: &pb::ResponseHeader,
) -> Result<Plan, Exit> {
    let (ours, theirs) = (header.cluster_id, archive.archived.cluster.0);
    if ours != theirs {
        return Err(stranger(&format!("its cluster is {theirs:x}, and this one is {ours:x}")));
    }
    // The archive is read up to a revision that the cluster still has. The cluster gives the later changes.
    let sample_at = |revision| runtime.block_on(sample(client, selection, revision));
    let mut last = selection.revisions.last();
    let mut sampled = sample_at(last)?;
    if sampled.is_none() && (last..=header.revision).contains(&archive.last_revision()) {
        last = archive.last_revision();
        sampled = sample_at(last)?;
    }
    let Some((range, sample)) = sampled else {
        return Err(Exit::error(format!(
            "the archive and the cluster have no revision in common from {} on. After a compaction, try again in a \
             few seconds. Otherwise a restore has dropped it, or this is the archive of another cluster. {OTHER_WAY}",
            selection.revisions.last()
        )));
    };
    let mut plan = Plan { read_until: last, ..Plan::default() };
    let state = archive.read(selection, last, &mut |item| plan.take(item, selection))?;
    let is_alike = |store: &dyn View| {
        let is_shared = |theirs: &KeyValue| {
            let row = store.row(&theirs.key).filter(|row| !row.is_tombstone());
            row.is_some_and(|row| pair(store, row.modified).is_ok_and(|ours| ours == *theirs))
        };
        i64::try_from(store.count(&range)) == Ok(sample.count) && sample.kvs.iter().all(is_shared)
    };
    match state.is_some_and(|state| is_alike(&state.store)) {
        true if sample_at(last)?.is_some() => Ok(plan),
        true => Err(Exit::error(
            "the cluster was compacted while the archive was read: run the command again",
        )),
        false => Err(stranger(&format!("it has other keys at revision {last}"))),
    }
}

/// The first keys of the cluster at a revision, and their range. That is all keys if the caller may read
/// them, because the selected ones may all be deleted. `None` if the revision is compacted.
async fn sample(
    client: &Client,
    selection: &Selection,
    revision: i64,
) -> Result<Option<(KeyRange, pb::RangeResponse)>, Exit> {
    let ask = async |(key, range_end): (Bytes, Bytes)| {
        let range = KeyRange::from_wire(key.clone(), range_end.clone());
        let request =
            pb::RangeRequest { key, range_end, revision, limit: SAMPLE_KEYS, ..Default::default() };
        client
            .until(Instant::now() + PATIENCE)
            .ask(&pb::RANGE, &request)
            .await
            .map(|answer| (range, answer))
    };
    let answer = match ask(under(b"")).await {
        Err(failure) if failure.is(Rejection::PermissionDenied) => {
            ask(selection.span.clone()).await
        }
        answer => answer,
    };
    match answer {
        Err(failure) if failure.is(Rejection::Compacted) => Ok(None),
        answer => Ok(Some(answer?)),
    }
}

fn stranger(why: &str) -> Exit {
    Exit::error(format!(
        "the archive has the history of another cluster: {why}. Check --from, --timeline and --endpoints. {OTHER_WAY}"
    ))
}

const OTHER_WAY: &str = "To take keys from that archive anyway, run `holdfast util snapshot restore --from URL \
                         --to-revision N --data-dir DIR`, and then `undo --snapshot DIR --prefix KEY`";

/// The selected keys of a snapshot that the cluster lacks.
pub(super) async fn snapshot(
    path: &Path,
    flags: &Flags,
    client: &Client,
    selection: &Selection,
) -> Result<Plan, Exit> {
    let (work, mut bar) = (WorkDir::new(flags.path("work-dir")).map_err(Exit::error)?, Bar::new());
    let progress = &mut |done, total| bar.show(done, total);
    let store = unpack_snapshot(path, flags.switch("skip-hash-check"), work.path(), progress);
    bar.clear();
    let store = store.map_err(Exit::error)?;
    let (mut plan, mut missing) = (Plan::default(), Vec::new());
    let mut next = Some(selection.span.0.clone());
    while let Some(key) = next {
        let (range_end, limit) = (selection.span.1.clone(), PAGE_KEYS);
        let request = pb::RangeRequest {
            key: key.clone(),
            range_end,
            limit,
            keys_only: true,
            ..Default::default()
        };
        let page = client.restarted().ask(&pb::RANGE, &request).await?;
        // A key that is deleted after the first page was read counts as written since.
        if plan.read_until == 0 {
            plan.read_until = page.header.map_or(0, |header| header.revision);
        }
        next = page
            .kvs
            .last()
            .filter(|_| page.more)
            .map(|last| [&last.key[..], b"\0"].concat().into());
        let end = next.clone().map_or(selection.range.end.clone(), RangeEnd::Before);
        let mut present = page.kvs.iter().peekable();
        store.scan(&KeyRange { start: key, end }, &mut |key, row| {
            while present.next_if(|pair| pair.key < *key).is_some() {}
            let is_present = present.peek().is_some_and(|pair| pair.key == *key);
            if !is_present && !row.is_tombstone() && selection.has_key(key) {
                missing.push(row.modified);
            }
            ControlFlow::Continue(())
        });
    }
    // The value files have this order.
    missing.sort_unstable();
    for at in missing {
        let wanted = pair(&store, at).map_err(Exit::error)?;
        if selection.is_mistaken(&wanted) {
            continue;
        }
        plan.keys.insert(
            wanted.key.clone(),
            Wish { wanted: Some(wanted), left_at: 0, written_since: None },
        );
    }
    Ok(plan)
}
