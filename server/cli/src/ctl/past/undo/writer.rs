//! Compares the plan of an undo with the cluster, and writes it in guarded transactions.
//!
//! Each batch of keys takes three steps: read the keys, follow their changes up to that read, and write.
//! A failed guard or a temporary error repeats these steps. After a lost answer, the next read shows
//! whether the transaction was applied.
//!
//! Laws:
//!  1. A transaction writes only if each of its keys still has the modification revision that was read.
//!  2. A missing key has no revision. So the watch shows whether it was put and deleted again. It cannot
//!     show that for the moment between a batch's read and its write.
//!
//! Worked example: another client puts a key between the read and the write. The transaction writes
//! nothing. The batch is read again, and is written without that key.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use holdfast_client::client::Failure;
use holdfast_client::exit::Exit;
use holdfast_client::method as pb;
use holdfast_core::api::rejection::Rejection;
use holdfast_net::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use holdfast_net::proto::etcdserverpb::request_op::Request;
use holdfast_net::proto::etcdserverpb::response_op::Response;
use holdfast_net::proto::mvccpb::KeyValue;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::kinship;
use super::plan::{Plan, Wish};
use super::report::{Outcome, Report};
use crate::bar::Bar;
use crate::ctl::client::Client;
use crate::ctl::past::cluster::{self, Feed, Leases, PATIENCE};
use crate::ctl::past::keys;
use crate::ctl::past::selection::{Revisions, Selection};

/// The default limits of a member admit a batch of this size. A batch is halved if they are lower.
const BATCH_KEYS: usize = 128;
const BATCH_BYTES: usize = 1 << 20;

/// The usual remedy for a full store would destroy the values that the undo needs.
const FULL: &str = "Do not compact up to the undone revisions, because that drops the earlier values. Raise \
                    --quota-backend-bytes, or compact only to the revision before them";

const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(100);

/// Enters each key of the plan into the report, and writes it unless the report is only a plan. Ends
/// early once `is_stopped` is set.
pub(super) async fn carry_out(
    mut plan: Plan,
    (client, is_stopped): (&Client, &Cell<bool>),
    selection: &Selection,
    report: &mut Report,
) -> Result<(), Exit> {
    // A key that the selected changes have created and deleted again needs no undo.
    plan.keys.retain(|_, wish| wish.wanted.is_some() || wish.left_at != 0);
    let Some((first, last)) = plan.keys.keys().next().zip(plan.keys.keys().next_back()) else {
        return Ok(());
    };
    let mut later = selection.clone();
    (later.span, later.revisions) =
        ((first.clone(), [&last[..], b"\0"].concat().into()), Revisions::default());
    let order;
    (order, report.doomed_objects) = kinship::order(&plan);
    let mut writer = Writer {
        client,
        feed: Feed::new(client, &later, plan.read_until + 1, false),
        later,
        plan,
        leases: Leases::default(),
        in_doubt: BTreeSet::new(),
        batch_keys: BATCH_KEYS,
        report,
    };
    let mut bar = Bar::new();
    let progress = |left: usize| {
        bar.show_as((order.len() - left) as u64, order.len() as u64, |count| keys(count as usize));
        !is_stopped.get()
    };
    let written = writer.write_all(&order, progress).await;
    bar.clear();
    writer.report.unknown = Revisions::of(writer.plan.unknown);
    written
}

struct Writer<'a> {
    client: &'a Client,
    feed: Feed,
    /// Selects the plan's keys, and no revision.
    later: Selection,
    plan: Plan,
    leases: Leases,
    /// The keys of transactions whose answer was lost.
    in_doubt: BTreeSet<Bytes>,
    batch_keys: usize,
    report: &'a mut Report,
}

enum Setback {
    /// Another client has changed a key of the batch.
    Overtaken,
    Call(Failure),
    Final(Exit),
}

impl From<Failure> for Setback {
    fn from(failure: Failure) -> Setback {
        Setback::Call(failure)
    }
}

impl Writer<'_> {
    /// `goes_on` gets the number of keys that are left, and decides whether the next batch begins.
    async fn write_all(
        &mut self,
        mut keys: &[Bytes],
        mut goes_on: impl FnMut(usize) -> bool,
    ) -> Result<(), Exit> {
        let mut advanced_at = Instant::now();
        while !keys.is_empty() && goes_on(keys.len()) {
            let batch = self.next_batch(keys);
            match self.attempt(batch).await {
                Ok(()) => {}
                Err(Setback::Call(failure)) if is_too_large(&failure) && batch.len() == 1 => {
                    self.report.add(&batch[0], Outcome::TooLarge);
                    self.batch_keys = BATCH_KEYS;
                }
                Err(Setback::Call(failure)) if is_too_large(&failure) => {
                    self.batch_keys = batch.len() / 2;
                    continue;
                }
                Err(Setback::Call(failure))
                    if self.may_pass(&failure) && advanced_at.elapsed() < PATIENCE =>
                {
                    self.leases = Leases::default();
                    sleep(BETWEEN_ATTEMPTS).await;
                    continue;
                }
                Err(Setback::Overtaken) => continue,
                Err(Setback::Call(failure)) if failure.is(Rejection::NoSpace) => {
                    return Err(failure.exit(Exit::ERROR, |why| format!("{why}. {FULL}")));
                }
                Err(Setback::Call(failure)) => return Err(cluster::advised(failure.into())),
                Err(Setback::Final(exit)) => return Err(exit),
            }
            (keys, advanced_at) = (&keys[batch.len()..], Instant::now());
        }
        Ok(())
    }

    fn next_batch<'k>(&self, keys: &'k [Bytes]) -> &'k [Bytes] {
        let mut bytes = 0;
        let fitting = keys.iter().take(self.batch_keys).take_while(|key| {
            bytes += 2 * key.len()
                + self.plan.keys[*key].wanted.as_ref().map_or(0, |pair| pair.value.len());
            bytes <= BATCH_BYTES
        });
        &keys[..fitting.count().max(1)]
    }

    fn may_pass(&self, failure: &Failure) -> bool {
        self.client.is_passing(failure)
            || matches!(
                failure.status.code(),
                Code::DeadlineExceeded | Code::Cancelled | Code::Unknown
            )
            || failure.is(Rejection::TooManyRequests)
            || failure.is(Rejection::LeaseNotFound)
    }

    async fn attempt(&mut self, batch: &[Bytes]) -> Result<(), Setback> {
        let (read_at, current) = self.read(batch).await?;
        while let Some(items) = self.feed.read(read_at).await.map_err(Setback::Final)? {
            items
                .into_iter()
                .try_for_each(|item| self.plan.take(item, &self.later))
                .map_err(Setback::Final)?;
        }
        let (mut outcomes, mut txn) = (Vec::new(), pb::TxnRequest::default());
        for (key, current) in batch.iter().zip(current) {
            let outcome = self.judge(key, current.as_ref()).await?;
            let wish = &self.plan.keys[key];
            if outcome == Outcome::AsBefore && self.in_doubt.contains(key) {
                self.report.doubtful_revisions.extend(wish.written_since);
                outcomes.push(writing(wish));
                continue;
            } else if outcome == writing(wish) {
                txn.compare.push(guard(key, wish));
                txn.success.push(write(key, wish));
            }
            outcomes.push(outcome);
        }
        if !txn.success.is_empty() {
            self.commit(txn).await?;
        }
        batch.iter().zip(outcomes).for_each(|(key, outcome)| self.report.add(key, outcome));
        Ok(())
    }

    /// The current versions of keys, and the revision at which they were read.
    async fn read(&self, keys: &[Bytes]) -> Result<(i64, Vec<Option<KeyValue>>), Failure> {
        let read = |key: &Bytes| {
            let range = pb::RangeRequest { key: key.clone(), ..Default::default() };
            pb::RequestOp { request: Some(Request::RequestRange(range)) }
        };
        let txn = pb::TxnRequest { success: keys.iter().map(read).collect(), ..Default::default() };
        let answer = self.client.restarted().ask_idempotent(&pb::TXN, &txn).await?;
        let pairs = answer.responses.into_iter().map(|op| match op.response {
            Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
            _ => None,
        });
        Ok((answer.header.map_or(0, |header| header.revision), pairs.collect()))
    }

    async fn judge(&mut self, key: &Bytes, current: Option<&KeyValue>) -> Result<Outcome, Failure> {
        let wish = &self.plan.keys[key];
        if wish.is_met_by(current) {
            return Ok(Outcome::AsBefore);
        } else if wish.written_since.is_some()
            || current.map_or(0, |pair| pair.mod_revision) != wish.left_at
        {
            return Ok(Outcome::WrittenSince);
        }
        let lease = wish.wanted.as_ref().map_or(0, |pair| pair.lease);
        let is_alive = self.leases.is_alive(self.client, lease).await?;
        Ok(if is_alive { writing(wish) } else { Outcome::LeaseEnded })
    }

    async fn commit(&mut self, txn: pb::TxnRequest) -> Result<(), Setback> {
        if self.report.is_writing {
            let answer =
                self.client.restarted().ask(&pb::TXN, &txn).await.inspect_err(|failure| {
                    if !is_too_large(failure) && !failure.is(Rejection::LeaseNotFound) {
                        self.in_doubt.extend(txn.compare.iter().map(|guard| guard.key.clone()));
                    }
                })?;
            if !answer.succeeded {
                return Err(Setback::Overtaken);
            }
            self.report.revisions.extend(answer.header.map(|header| header.revision));
        }
        self.report.transactions += 1;
        Ok(())
    }
}

/// The outcome of a key that is written.
fn writing(wish: &Wish) -> Outcome {
    match (&wish.wanted, wish.left_at) {
        (None, _) => Outcome::Deleted,
        (Some(_), 0) => Outcome::BroughtBack,
        (Some(_), _) => Outcome::Reverted,
    }
}

fn guard(key: &Bytes, wish: &Wish) -> pb::Compare {
    let (target, target_union) =
        (CompareTarget::Mod.into(), Some(TargetUnion::ModRevision(wish.left_at)));
    pb::Compare { key: key.clone(), target, target_union, ..Default::default() }
}

fn write(key: &Bytes, wish: &Wish) -> pb::RequestOp {
    let key = key.clone();
    let request = match wish.wanted.clone() {
        Some(KeyValue { value, lease, .. }) => {
            Request::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() })
        }
        None => Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }),
    };
    pb::RequestOp { request: Some(request) }
}

/// Whether a limit of the member, of gRPC or of this client has refused the request for its size.
fn is_too_large(failure: &Failure) -> bool {
    failure.is(Rejection::TooManyOps)
        || failure.is(Rejection::RequestTooLarge)
        || failure.status.message().contains("message larger than max")
}
