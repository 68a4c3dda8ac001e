//! The command `make-mirror`, which copies the keys of a cluster to another one, and then follows
//! their changes.
//!
//! Leases and revisions are not copied: the destination has its own.
//!
//! Laws:
//!  1. The changes of one revision are one transaction at the destination, unless they are too many
//!     for one (`--max-txn-ops`).
//!  2. After a lost connection, the mirror waits and continues without a gap. It also waits at its
//!     start, unless `--command-timeout` is given.
//!  3. If the source was compacted in the meantime, all keys are copied again. Copied keys that the
//!     source has deleted are then deleted at the destination. All other keys there stay.
//!  4. A mirror into its own source is refused if the copies would be copied again.
//!
//! Worked example: with `--prefix /a/ --dest-prefix /b/`, the key `/a/x` becomes `/b/x`. When the
//! source deletes `/a/x`, the destination deletes `/b/x`.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_client::client::{Failure, error_text};
use holdfast_client::exit::Exit;
use holdfast_client::method;
use holdfast_client::watches::{COMPACTED, NO_LEADER, Watches};
use holdfast_member::identity;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::event::EventType;
use holdfast_net::proto::mvccpb::{Event, KeyValue};
use holdfast_settings::go_notation;
use pb::request_op::Request;
use tokio::time::{sleep, timeout};

use super::kv::under;
use crate::ctl::client::Client;
use crate::ctl::flags::Flags;
use crate::ctl::settings::Settings;
use crate::ctl::{Session, complain, only_operand, say};

/// Runs `make-mirror`. It ends only with an error.
pub async fn run(mut session: Session) -> Result<(), Exit> {
    let destination =
        only_operand(session.operands(), "make-mirror takes one destination argument")?;
    let names = Names::of(&session.invocation.flags)?;
    let settings = Settings::of(&mut session).await?;
    let flags = &session.invocation.flags;
    let there = Client::new(settings.of_destination(flags, &destination)?)?;
    let source = Client::new(settings.with_new_deadline())?;
    first_answer("source", source.connect()).await?;
    // This call also checks that the destination answers and accepts the login.
    let nothing = pb::TxnRequest::default();
    let greet = async || there.ask_idempotent(&method::TXN, &nothing).await;
    let greeting = first_answer("destination", insist(&there, "destination", greet)).await;
    let greeting = greeting.map_err(|failure| {
        failure.exit(Exit::ERROR, |why| format!("the destination {destination}: {why}"))
    })?;
    if names.is_circular() && is_same_cluster(&source, &there, &greeting.header).await? {
        let text = "the destination is the source, and the copies would be copied again: use another \
                    --dest-prefix";
        return Err(Exit::bad_args(text));
    }
    let revision = flags.number("rev");
    let written = Arc::new(AtomicU64::new(0));
    tokio::spawn(count(written.clone()));
    let mut mirror = Mirror {
        source: source.patient(),
        names,
        // With a start revision up to 1, all existing keys are copied first.
        copied: (revision <= 1).then(BTreeSet::new),
        next: revision,
        writer: Writer {
            destination: there.patient(),
            ops_max: usize::try_from(flags.count("max-txn-ops")).unwrap_or(usize::MAX),
            ops: Vec::new(),
            bytes: 0,
            written,
        },
    };
    mirror.run().await
}

/// Waits for the first answer of a cluster. Prints that it waits if the answer is late, because the
/// address may be wrong.
async fn first_answer<T>(who: &str, answer: impl Future<Output = T>) -> T {
    let mut answer = pin!(answer);
    if let Ok(answer) = timeout(FIRST_PATIENCE, &mut answer).await {
        return answer;
    }
    complain(&format!("waiting for the {who}: it has not answered yet\n"));
    answer.await
}

/// Whether both clients call the same cluster. `header` is from the destination.
///
/// Equal ids prove nothing: clusters with the same initial peer URLs and token have the same id. So
/// the destination grants a lease with a random id, and the source is asked for that lease. A lease
/// changes no key and no revision.
async fn is_same_cluster(
    source: &Client,
    destination: &Client,
    header: &Option<pb::ResponseHeader>,
) -> Result<bool, Exit> {
    let (source, destination) = (source.patient(), destination.patient());
    let id = identity::random().map_err(Exit::error)?;
    let id = (id >> 1).max(1).cast_signed();
    let question = pb::LeaseTimeToLiveRequest { id, keys: false };
    let ask = async || source.ask(&method::LEASE_TIME_TO_LIVE, &question).await;
    if cluster_of(&insist(&source, "source", &ask).await?.header) != cluster_of(header) {
        return Ok(false);
    }
    let lease = pb::LeaseGrantRequest { id, ttl: PROBE_TTL };
    let grant = async || destination.ask(&method::LEASE_GRANT, &lease).await;
    // If an answer was lost, the retry finds that the lease exists already.
    if let Err(failure) = insist(&destination, "destination", grant).await
        && failure.status.message() != "etcdserver: lease already exists"
    {
        return Err(failure.exit(Exit::ERROR, |why| format!("the destination: {why}")));
    }
    let found = insist(&source, "source", &ask).await;
    // A failed revocation is ignored, because the lease also expires by itself.
    let revoke = pb::LeaseRevokeRequest { id };
    drop(timeout(PATIENCE, destination.ask(&method::LEASE_REVOKE, &revoke)).await);
    Ok(found?.ttl > 0)
}

/// Prints regularly how many keys were written.
async fn count(written: Arc<AtomicU64>) {
    loop {
        sleep(BETWEEN_COUNTS).await;
        // An error is ignored, because the standard output may be closed.
        let _ = say(format!("{}\n", written.load(Ordering::Relaxed)).as_bytes());
    }
}

/// Maps keys of the source to their names at the destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    prefix: Vec<u8>,
    replacement: Vec<u8>,
}

impl Names {
    /// Reads the flags.
    ///
    /// # Errors
    /// Two of them contradict each other.
    pub fn of(flags: &Flags) -> Result<Names, Exit> {
        let (prefix, other) = (flags.bytes("prefix"), flags.bytes("dest-prefix"));
        let replacement = match flags.switch("no-dest-prefix") {
            true if !other.is_empty() => {
                let text = "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, \
                            choose one";
                return Err(Exit::bad_args(text));
            }
            true => b"".as_slice(),
            false if other.is_empty() => prefix,
            false => other,
        };
        Ok(Names { prefix: prefix.to_vec(), replacement: replacement.to_vec() })
    }

    /// The name of a key at the destination.
    ///
    /// # Errors
    /// The name would be empty.
    pub fn there(&self, key: &[u8]) -> Result<Bytes, Exit> {
        let rest = key.strip_prefix(&self.prefix[..]).unwrap_or(key);
        let name = [&self.replacement, rest].concat();
        match name.is_empty() {
            false => Ok(name.into()),
            true => {
                let key = go_notation::quote_bytes(key);
                Err(Exit::error(format!("nothing is left of the key {key}: use --dest-prefix")))
            }
        }
    }

    /// Whether the two prefixes overlap, so that within one cluster, copies would be copied again.
    pub fn is_circular(&self) -> bool {
        self.prefix.starts_with(&self.replacement) || self.replacement.starts_with(&self.prefix)
    }
}

struct Mirror {
    source: Client,
    names: Names,
    /// The keys that were copied, by their names at the source. `None` if the mirror copies only
    /// changes.
    copied: Option<BTreeSet<Bytes>>,
    /// The first revision whose changes are missing at the destination.
    next: i64,
    writer: Writer,
}

impl Mirror {
    async fn run(&mut self) -> Result<(), Exit> {
        if self.copied.is_some() {
            self.copy().await?;
        }
        loop {
            let reason = self.follow().await?;
            match reason.as_str() {
                COMPACTED if self.copied.is_some() => {
                    complain("the source was compacted: all keys are copied again\n");
                    self.copy().await?;
                }
                NO_LEADER => sleep(BETWEEN_ATTEMPTS).await,
                _ => return Err(Exit::error(reason)),
            }
        }
    }

    /// Copies all keys as they are at one revision. If a compaction removes that revision, the copy
    /// starts again.
    async fn copy(&mut self) -> Result<(), Exit> {
        let (first, range_end) = under(&self.names.prefix);
        let (mut key, mut revision, mut limit) = (first.clone(), 0, PAGE_KEYS_FIRST);
        loop {
            let (key_now, range_end) = (key.clone(), range_end.clone());
            let request =
                pb::RangeRequest { key: key_now, range_end, revision, limit, ..Default::default() };
            let page = insist(&self.source, "source", async || {
                self.source.ask(&method::RANGE, &request).await
            });
            let page = match page.await {
                Err(failure) if error_text(&failure.status) == COMPACTED => {
                    (key, revision) = (first.clone(), 0);
                    continue;
                }
                page => page?,
            };
            if revision == 0 {
                revision = page.header.map_or(0, |header| header.revision);
            }
            limit = next_limit(&page.kvs);
            let last = page.kvs.last().filter(|_| page.more).map(|kv| kv.key.clone());
            self.take_page(&key, last.as_ref(), page.kvs).await?;
            let Some(last) = last else {
                self.next = revision + 1;
                return Ok(());
            };
            key = [&last[..], b"\0"].concat().into();
        }
    }

    /// Copies one page of source keys, which covers `first` to `last` (or to the end). Deletes
    /// earlier copies in that range whose keys are no longer in the page.
    async fn take_page(
        &mut self,
        first: &Bytes,
        last: Option<&Bytes>,
        page: Vec<KeyValue>,
    ) -> Result<(), Exit> {
        let copied = self.copied.get_or_insert_default();
        let end = last.map_or(Bound::Unbounded, Bound::Included);
        let before = copied.range::<Bytes, _>((Bound::Included(first), end));
        let is_there = |key: &Bytes| page.binary_search_by(|kv| kv.key.cmp(key)).is_ok();
        let gone: Vec<Bytes> = before.filter(|key| !is_there(key)).cloned().collect();
        for key in gone {
            copied.remove(&key);
            self.writer.delete(self.names.there(&key)?).await?;
        }
        for KeyValue { key, value, .. } in page {
            self.writer.put(self.names.there(&key)?, value).await?;
            copied.insert(key);
        }
        self.writer.flush().await
    }

    /// Writes changes as they arrive. Returns the reason why the watch has ended.
    async fn follow(&mut self) -> Result<String, Exit> {
        let (key, range_end) = under(&self.names.prefix);
        let mut watches = Watches::new(&self.source);
        watches.add(pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: self.next,
            // Without progress reports, a watch of a quiet prefix would fall behind a compaction.
            progress_notify: true,
            ..Default::default()
        });
        loop {
            let message = watches.next().await;
            if let Some(reason) = message.end {
                return Ok(reason);
            }
            let revision = message.answer.header.map_or(0, |header| header.revision);
            let last =
                message.answer.events.iter().filter_map(|event| event.kv.as_ref()).next_back();
            let seen = last.map_or(revision, |kv| kv.mod_revision);
            self.take_events(message.answer.events).await?;
            self.next = self.next.max(seen + 1);
        }
    }

    async fn take_events(&mut self, events: Vec<Event>) -> Result<(), Exit> {
        let mut revision = 0;
        for event in events {
            let is_delete = event.r#type == i32::from(EventType::Delete);
            let KeyValue { key, value, mod_revision, .. } = event.kv.unwrap_or_default();
            if mod_revision != revision {
                self.writer.flush().await?;
                revision = mod_revision;
            }
            let name = self.names.there(&key)?;
            match is_delete {
                true => self.writer.delete(name).await?,
                false => self.writer.put(name, value).await?,
            }
            if let Some(copied) = &mut self.copied {
                if is_delete {
                    copied.remove(&key);
                } else {
                    copied.insert(key);
                }
            }
        }
        self.writer.flush().await
    }
}

/// Writes to the destination, with as many keys in a transaction as it accepts.
struct Writer {
    destination: Client,
    ops_max: usize,
    ops: Vec<pb::RequestOp>,
    /// The size of the keys and values in `ops`.
    bytes: usize,
    written: Arc<AtomicU64>,
}

impl Writer {
    async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), Exit> {
        let bytes = key.len() + value.len();
        let put = pb::PutRequest { key, value, ..Default::default() };
        self.add(Request::RequestPut(put), bytes).await
    }

    async fn delete(&mut self, key: Bytes) -> Result<(), Exit> {
        let bytes = key.len();
        let delete = pb::DeleteRangeRequest { key, ..Default::default() };
        self.add(Request::RequestDeleteRange(delete), bytes).await
    }

    async fn add(&mut self, request: Request, bytes: usize) -> Result<(), Exit> {
        // An `ops_max` of 0 means no limit: it equals the length only while `ops` is empty.
        if self.ops.len() == self.ops_max || self.bytes + bytes > TXN_BYTES {
            self.flush().await?;
        }
        self.ops.push(pb::RequestOp { request: Some(request) });
        self.bytes += bytes;
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Exit> {
        if self.ops.is_empty() {
            return Ok(());
        }
        let success = std::mem::take(&mut self.ops);
        self.bytes = 0;
        let (count, request) = (success.len(), pb::TxnRequest { success, ..Default::default() });
        // A retry of this transaction does no harm, because later writes wait for it.
        insist(&self.destination, "destination", async || {
            self.destination.ask_idempotent(&method::TXN, &request).await
        })
        .await?;
        self.written.fetch_add(count as u64, Ordering::Relaxed);
        Ok(())
    }
}

/// Repeats a call until the cluster answers, without a time limit. Prints once that it waits.
async fn insist<T>(
    client: &Client,
    who: &str,
    attempt: impl AsyncFn() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut has_warned = false;
    loop {
        let why = match timeout(PATIENCE, attempt()).await {
            Ok(Err(failure)) if client.is_passing(&failure) => error_text(&failure.status),
            Ok(result) => return result,
            Err(_) => "it does not answer".to_owned(),
        };
        if !std::mem::replace(&mut has_warned, true) {
            complain(&format!("waiting for the {who}: {why}\n"));
        }
        sleep(BETWEEN_ATTEMPTS).await;
    }
}

/// The number of keys in the next page of the list, so that its size is about [`PAGE_BYTES`].
fn next_limit(page: &[KeyValue]) -> i64 {
    let bytes: usize = page.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
    let fitting = PAGE_BYTES * page.len().max(1) / bytes.max(1);
    i64::try_from(fitting).unwrap_or(PAGE_KEYS_MAX).clamp(1, PAGE_KEYS_MAX)
}

fn cluster_of(header: &Option<pb::ResponseHeader>) -> u64 {
    header.as_ref().map_or(0, |header| header.cluster_id)
}

const BETWEEN_COUNTS: Duration = Duration::from_secs(30);
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(250);
/// How long the first answer may take before the mirror prints that it waits.
const FIRST_PATIENCE: Duration = Duration::from_secs(5);
/// How long one call may take before it is repeated.
const PATIENCE: Duration = Duration::from_secs(30);

/// The TTL in seconds of the lease that tells two clusters apart.
const PROBE_TTL: i64 = 3600;

/// The number of keys in the first page of a list, when the size of the values is unknown.
const PAGE_KEYS_FIRST: i64 = 100;
const PAGE_KEYS_MAX: i64 = 1000;
const PAGE_BYTES: usize = 8 << 20;
/// Less than the largest request that a server accepts by default.
const TXN_BYTES: usize = 1 << 20;
