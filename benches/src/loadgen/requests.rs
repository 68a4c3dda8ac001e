//! The requests of the load generator, and their encoding.

use holdfast_core::support::rng::Rng;

use super::http2::conn::Says;
use super::http2::frame::Call;
use super::tally::Kind;
use super::values::{Pattern, name_key, prefix_end};
use super::{Config, pb};

/// The number of keys in one page of a list.
pub(super) const PAGE: u64 = 500;
/// The number of pages of a list. All but the first are read at the first one's revision.
pub(super) const LIST_PAGES: u64 = 4;
/// The list that reads the revisions of all keys has pages of at least `LEARN_PAGE` keys, and at
/// most `LEARN_PAGES` pages: etcd counts all remaining keys for each page.
const LEARN_PAGE: u64 = 10_000;
const LEARN_PAGES: u64 = 100;

/// One request. Keys are numbers here; [`Source`] names them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Put {
        key: u64,
    },
    Range {
        key: u64,
    },
    /// The first page of a list.
    Page {
        key: u64,
    },
    /// A later page of a list. It begins after [`Source::page_after`].
    NextPage {
        nth: u64,
        revision: i64,
    },
    RangeStream,
    /// If the key has this revision, put it; otherwise read it.
    Swap {
        key: u64,
        revision: i64,
    },
    /// Like `Swap`, for a key that only this slot uses. If the revision is 0 the key is created,
    /// otherwise it is removed.
    Churn {
        slot: u64,
        revision: i64,
    },
    Delete {
        key: u64,
    },
    Load {
        batch: u64,
    },
    Grant,
    KeepAlive {
        lease: i64,
    },
    Compact,
    Defragment,
    Snapshot,
    Learn,
    /// A watch for the changes after this revision, or for new ones if it is 0.
    Watch {
        after: i64,
    },
}

impl Request {
    pub(super) fn kind(self) -> Kind {
        match self {
            Request::Put { .. } => Kind::Put,
            Request::Range { .. } => Kind::Range,
            Request::Page { .. } | Request::NextPage { .. } => Kind::List,
            Request::RangeStream => Kind::RangeStream,
            Request::Swap { .. } => Kind::Swap,
            Request::Churn { revision: 0, .. } => Kind::Create,
            Request::Churn { .. } => Kind::Remove,
            Request::Delete { .. } => Kind::Delete,
            Request::Load { .. } => Kind::Load,
            Request::Grant => Kind::Grant,
            Request::KeepAlive { .. } => Kind::KeepAlive,
            Request::Compact => Kind::Compact,
            Request::Defragment => Kind::Defragment,
            Request::Snapshot => Kind::Snapshot,
            Request::Learn => Kind::Learn,
            Request::Watch { .. } => Kind::Watch,
        }
    }

    /// The request for the next page of a list, or `None` at its end. `newest` is the revision of
    /// the last answer.
    pub(super) fn next_page(self, newest: i64) -> Option<Request> {
        let (nth, revision) = match self {
            Request::Page { .. } => (1, newest),
            Request::NextPage { nth, revision } => (nth + 1, revision),
            _ => return None,
        };
        (nth < LIST_PAGES).then_some(Request::NextPage { nth, revision })
    }

    pub(super) fn call(self) -> (Call, Says) {
        let call = match self.kind() {
            Kind::Put => Call::Put,
            Kind::Range | Kind::List | Kind::Learn => Call::Range,
            Kind::Swap | Kind::Create | Kind::Remove | Kind::Load => Call::Txn,
            Kind::RangeStream => Call::RangeStream,
            Kind::Delete => Call::DeleteRange,
            Kind::Grant => Call::LeaseGrant,
            Kind::Compact => Call::Compact,
            Kind::Defragment => Call::Defragment,
            Kind::Snapshot => Call::Snapshot,
            Kind::KeepAlive => return (Call::LeaseKeepAlive, Says::More),
            Kind::Watch => return (Call::Watch, Says::More),
        };
        (call, Says::Once)
    }
}

/// Writes requests, with random keys and values.
pub(super) struct Source<'a> {
    config: &'a Config,
    pattern: &'a Pattern,
    pub random: Rng,
    thread: (u64, u64),
    key: Vec<u8>,
    /// The first key of the next page of the list that reads the revisions of all keys.
    pub learn_from: Vec<u8>,
    /// The last key of the previous page of a list. The next request begins after it.
    pub page_after: Vec<u8>,
}

impl<'a> Source<'a> {
    pub(super) fn new(config: &'a Config, pattern: &'a Pattern, thread: (u64, u64)) -> Source<'a> {
        Source {
            config,
            pattern,
            random: Rng::new(config.seed.wrapping_mul(1000).wrapping_add(thread.0 + 1)),
            thread,
            key: Vec::new(),
            learn_from: config.prefix.clone().into_bytes(),
            page_after: Vec::new(),
        }
    }

    /// Appends the message of a request that is sent at `now`.
    pub(super) fn write(&mut self, out: &mut Vec<u8>, request: Request, now: u64) {
        match request {
            Request::Put { key } => {
                self.name(key);
                pb::put_bytes(out, 1, &self.key);
                self.put_value(out, 2, now);
            }
            Request::Range { key } => self.range(out, key),
            Request::Page { key } => {
                self.name(key);
                self.page(out, &self.key);
            }
            Request::NextPage { revision, .. } => {
                self.page_after.push(0);
                self.page(out, &self.page_after);
                pb::put_number(out, 4, revision as u64);
            }
            Request::RangeStream => {
                pb::put_bytes(out, 1, self.config.prefix.as_bytes());
                pb::put_bytes(out, 2, &prefix_end(&self.config.prefix));
            }
            Request::Swap { key, revision } => {
                self.name(key);
                self.swap(out, revision, Some(now));
            }
            Request::Churn { slot, revision } => {
                self.key = format!("{}churn/{}-{slot}-", self.config.prefix, self.thread.0).into();
                self.swap(out, revision, (revision == 0).then_some(now));
            }
            Request::Delete { key } => {
                self.name(key);
                pb::put_bytes(out, 1, &self.key);
            }
            Request::Load { batch } => self.load(out, batch, now),
            Request::Grant => pb::put_number(out, 1, self.config.ttl),
            Request::KeepAlive { lease } => pb::put_number(out, 1, lease as u64),
            Request::Compact => {
                pb::put_number(out, 1, self.config.revision as u64);
                pb::put_number(out, 2, u64::from(self.config.physical));
            }
            Request::Defragment | Request::Snapshot => {}
            Request::Learn => self.ask_for_revisions(out),
            Request::Watch { after } => self.watch(out, after),
        }
    }

    fn name(&mut self, number: u64) {
        name_key(&mut self.key, self.config, number);
    }

    fn put_value(&mut self, out: &mut Vec<u8>, field: u32, now: u64) {
        let (least, most) = (self.config.val_size, self.config.val_max);
        let more = match most.checked_sub(least) {
            Some(more @ 1..) => self.random.below(more as u64 + 1) as usize,
            _ => 0,
        };
        let random = self.random.next();
        self.pattern.put(out, field, least + more, random, now);
    }

    fn page(&self, out: &mut Vec<u8>, start: &[u8]) {
        pb::put_bytes(out, 1, start);
        pb::put_bytes(out, 2, &prefix_end(&self.config.prefix));
        pb::put_number(out, 3, PAGE);
    }

    fn range(&mut self, out: &mut Vec<u8>, key: u64) {
        let config = self.config;
        self.name(key);
        pb::put_bytes(out, 1, &self.key);
        if config.span > 1 {
            self.name(key + config.span);
            pb::put_bytes(out, 2, &self.key);
        }
        if config.op == super::Op::RangeSerializable {
            pb::put_number(out, 7, 1);
        }
        if config.count_only {
            pb::put_number(out, 9, 1);
        }
    }

    /// If the key's revision is `revision` then put (or delete) it, otherwise read it.
    fn swap(&mut self, out: &mut Vec<u8>, revision: i64, put: Option<u64>) {
        let key = std::mem::take(&mut self.key);
        pb::put_message(out, 1, |out| {
            pb::put_number(out, 2, 2); // the target: the key's last revision
            pb::put_bytes(out, 3, &key);
            pb::put_number(out, 6, revision as u64);
        });
        pb::put_message(out, 2, |out| match put {
            Some(now) => pb::put_message(out, 2, |out| {
                pb::put_bytes(out, 1, &key);
                self.put_value(out, 2, now);
            }),
            None => pb::put_message(out, 3, |out| pb::put_bytes(out, 1, &key)),
        });
        pb::put_message(out, 3, |out| {
            pb::put_message(out, 1, |out| pb::put_bytes(out, 1, &key));
        });
        self.key = key;
    }

    /// The keys of this thread's nth batch.
    pub(super) fn batch(&self, nth: u64) -> std::ops::Range<u64> {
        let (thread, threads) = self.thread;
        let from = (nth * threads + thread) * self.config.batch;
        from..(from + self.config.batch).min(self.config.keys).max(from)
    }

    fn load(&mut self, out: &mut Vec<u8>, batch: u64, now: u64) {
        for number in self.batch(batch) {
            self.name(number);
            pb::put_message(out, 2, |out| {
                pb::put_message(out, 2, |out| {
                    pb::put_bytes(out, 1, &self.key);
                    self.put_value(out, 2, now);
                });
            });
        }
    }

    fn ask_for_revisions(&mut self, out: &mut Vec<u8>) {
        pb::put_bytes(out, 1, &self.learn_from);
        pb::put_bytes(out, 2, &prefix_end(&self.config.prefix));
        pb::put_number(out, 3, LEARN_PAGE.max(self.config.keys / LEARN_PAGES));
        pb::put_number(out, 8, 1); // keys only
    }

    fn watch(&mut self, out: &mut Vec<u8>, after: i64) {
        let prefix = self.config.watch_prefix.as_ref().unwrap_or(&self.config.prefix);
        pb::put_message(out, 1, |out| {
            pb::put_bytes(out, 1, prefix.as_bytes());
            pb::put_bytes(out, 2, &prefix_end(prefix));
            if after > 0 {
                pb::put_number(out, 3, after as u64 + 1);
            }
            if self.config.prev_kv {
                pb::put_number(out, 6, 1);
            }
        });
    }
}
