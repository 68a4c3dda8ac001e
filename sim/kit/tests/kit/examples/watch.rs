//! Two bugs of a cache that follows a watch: a watch that is resumed without its revision, and a
//! compaction that is ignored. Both lose changes for ever, without an error.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use holdfast_testkit::{
    Bytes, Client, Cluster, Error, Keys, Rejection, Revision, WatchOptions, simulate,
};
use tokio::time::{sleep, timeout};

const JOBS: usize = 30;

/// What the cache does when its watch has ended.
enum Resume {
    FromNow,
    AfterLastEvent,
    WithNewList,
}

/// The first bug: the changes between two watches are lost.
fn without_revision(end: &Error) -> Resume {
    match end {
        Error::Rejected(Rejection::Compacted) => Resume::WithNewList,
        _ => Resume::FromNow,
    }
}

/// The second bug: the changes that the compaction has removed are lost.
fn ignoring_compaction(end: &Error) -> Resume {
    match end {
        Error::Rejected(Rejection::Compacted) => Resume::FromNow,
        _ => Resume::AfterLastEvent,
    }
}

/// The fix for both bugs.
fn without_a_gap(end: &Error) -> Resume {
    match end {
        Error::Rejected(Rejection::Compacted) => Resume::WithNewList,
        _ => Resume::AfterLastEvent,
    }
}

#[derive(Default)]
struct Cache {
    jobs: BTreeSet<Bytes>,
    revision: Revision,
}

/// Follows one watch until it fails, or is so quiet that its connection may be dead.
async fn follow(client: &Client, cache: &RefCell<Cache>, resume: Resume) -> Result<(), Error> {
    let mut options = WatchOptions::new(Keys::prefix("jobs/"));
    if let Resume::WithNewList = resume {
        let list = client.range(Keys::prefix("jobs/")).await?;
        let jobs = list.entries.into_iter().map(|entry| entry.key).collect();
        cache.replace(Cache { jobs, revision: list.revision });
    }
    if !matches!(resume, Resume::FromNow) {
        options = options.after(cache.borrow().revision);
    }
    let mut watch = client.watch(options).await?;
    loop {
        let event =
            timeout(Duration::from_secs(2), watch.next()).await.or(Err(Error::Timeout))??;
        cache.borrow_mut().jobs.insert(event.entry.key);
        cache.borrow_mut().revision = event.entry.modified;
    }
}

async fn cache_all_jobs(cluster: Cluster, after: fn(&Error) -> Resume) {
    let cache = Rc::new(RefCell::new(Cache::default()));
    let (process, filled) = (cluster.process(), cache.clone());
    process.spawn(async move {
        let (client, mut resume) = (process.client(), Resume::WithNewList);
        while let Err(end) = follow(&client, &filled, resume).await {
            resume = after(&end);
        }
    });
    let writer = cluster.client();
    for job in 0..JOBS {
        while writer.put(format!("jobs/{job}"), "").await.is_err() {}
        sleep(Duration::from_millis(200)).await;
    }
    cluster.stop_faults().await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(cache.borrow().jobs.len(), JOBS, "the cache lacks a job");
}

#[test]
#[should_panic = "the cache lacks a job"]
fn bug_a_watch_resumed_without_its_revision_loses_changes() {
    simulate(0..200, |cluster| cache_all_jobs(cluster, without_revision));
}

#[test]
#[should_panic = "compact_during_reconnect"]
fn bug_a_watch_that_ignores_a_compaction_loses_changes() {
    simulate(0..200, |cluster| cache_all_jobs(cluster, ignoring_compaction));
}

#[test]
fn mended_a_watch_resumed_without_a_gap_loses_no_change() {
    simulate(0..40, |cluster| cache_all_jobs(cluster, without_a_gap));
}
