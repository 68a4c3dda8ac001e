//! What the clients asked, and what they were told. The checkers know nothing else.
//!
//! Laws:
//! 1. `began` is read before a request is sent, and `ended` after its answer has arrived.
//! 2. Every written value is unique, so a value names the operation that wrote it.
//! 3. An error leaves the outcome unknown, unless it proves that the request had no effect.
//!
//! Worked example: a put times out. Its outcome is unknown, so it may take effect at any later
//! time, or never.

use std::fmt;
use std::time::Duration;

/// The key prefixes of the workloads.
pub(super) mod area {
    pub(crate) const REGISTERS: &str = "register/";
    pub(crate) const LISTS: &str = "list/";
    pub(crate) const SETS: &str = "set/";
    pub(crate) const WATCHED: &str = "watched/";
    pub(crate) const LEASED: &str = "leased/";
    pub(crate) const LOCKS: &str = "lock/";
    pub(crate) const LOCK_QUEUE: &str = "lock/queue";
    pub(crate) const COUNTER: &str = "lock/counter";
    pub(crate) const SERIALIZABLE: &str = "serializable/";
    pub(crate) const PODS: &str = "pod/";
    pub(crate) const LEDGER: &str = "ledger/";
}

/// One request of a client, with its outcome. Times count from the beginning of the round.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub client: usize,
    pub member: usize,
    pub began: Duration,
    pub ended: Duration,
    pub call: Call,
    pub outcome: Outcome,
}

#[derive(Clone, Debug)]
pub(crate) enum Call {
    Get {
        key: String,
    },
    List {
        prefix: String,
        consistency: Consistency,
    },
    Txn(Txn),
    Grant {
        lease: i64,
    },
    KeepAlive {
        lease: i64,
    },
    Revoke {
        lease: i64,
    },
    Lock {
        lease: i64,
    },
    Unlock {
        key: String,
    },
    /// One response to a watcher that already has all events before the revision `from`.
    Watch {
        prefix: String,
        from: i64,
    },
    /// The content of a client's cache. No request is sent.
    Cache {
        prefix: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consistency {
    Linearizable,
    Serializable,
    AtRevision(i64),
}

/// Reads keys, and then writes if all guards hold. A lone write is sent as a put or a delete.
#[derive(Clone, Debug, Default)]
pub(crate) struct Txn {
    pub guards: Vec<Guard>,
    pub reads: Vec<String>,
    /// The keys with their new values. `None` deletes a key.
    pub writes: Vec<(String, Option<String>)>,
    /// The lease of the written keys, or 0.
    pub lease: i64,
}

/// A condition on a key. For a missing key, all revisions are 0.
#[derive(Clone, Debug)]
pub(crate) enum Guard {
    Value(String, String),
    Modified(String, i64),
    Created(String, i64),
}

#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    Answered(Answer),
    /// The request had no effect.
    Refused(String),
    Unknown(String),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Answer {
    /// The revision of the store. For a watch: the last revision whose events have all arrived.
    pub revision: i64,
    /// Whether a compare of the transaction has failed.
    pub has_missed: bool,
    /// The pairs that were read, or the events of a watch.
    pub seen: Vec<Version>,
    /// The changes that the request made.
    pub written: Vec<Version>,
    /// The lease's remaining TTL in seconds, or 0 if the lease is gone.
    pub ttl: i64,
}

/// The state of a key from one revision on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Version {
    pub key: String,
    /// `None` after a deletion.
    pub value: Option<String>,
    pub revision: i64,
    /// The revision at which the key was created, or 0 if the answer does not have it.
    pub created: i64,
    /// The number of puts since the key was created, or 0 if the answer does not have it.
    pub puts: i64,
    pub lease: i64,
}

impl Operation {
    pub(crate) fn answer(&self) -> Option<&Answer> {
        match &self.outcome {
            Outcome::Answered(answer) => Some(answer),
            Outcome::Refused(_) | Outcome::Unknown(_) => None,
        }
    }

    pub(crate) fn txn(&self) -> Option<&Txn> {
        if let Call::Txn(txn) = &self.call { Some(txn) } else { None }
    }

    /// The writes that were asked for, whatever the outcome is.
    pub(crate) fn writes(&self) -> &[(String, Option<String>)] {
        self.txn().map_or(&[], |txn| &txn.writes)
    }

    /// Whether the outcome proves that nothing was written.
    pub(crate) fn has_failed(&self) -> bool {
        match &self.outcome {
            Outcome::Answered(answer) => answer.has_missed,
            Outcome::Refused(_) => true,
            Outcome::Unknown(_) => false,
        }
    }

    /// Whether the call must see all writes that were acknowledged before it began.
    pub(crate) fn is_linearizable(&self) -> bool {
        matches!(
            self.call,
            Call::Get { .. }
                | Call::Txn(_)
                | Call::List { consistency: Consistency::Linearizable, .. }
        )
    }

    pub(crate) fn reads(&self, key: &str) -> bool {
        match &self.call {
            Call::Get { key: own } => own == key,
            Call::List { prefix, .. } => key.starts_with(prefix),
            Call::Txn(txn) => txn.reads.iter().any(|own| own == key),
            _ => false,
        }
    }
}

impl Answer {
    pub(crate) fn pair(&self, key: &str) -> Option<&Version> {
        self.seen.iter().find(|pair| pair.key == key)
    }

    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        self.pair(key)?.value.as_deref()
    }
}

impl Txn {
    pub(crate) fn put(key: String, value: String) -> Txn {
        Txn { writes: vec![(key, Some(value))], ..Txn::default() }
    }

    /// The change that one of the writes makes at a revision.
    pub(crate) fn version(&self, write: &(String, Option<String>), revision: i64) -> Version {
        let (key, value) = write.clone();
        Version { key, value, revision, created: 0, puts: 0, lease: self.lease }
    }

    pub(crate) fn delete(key: String) -> Txn {
        Txn { writes: vec![(key, None)], ..Txn::default() }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Call::Get { key } => write!(f, "get {key}"),
            Call::List { prefix, consistency } => match consistency {
                Consistency::Linearizable => write!(f, "list {prefix}*"),
                Consistency::Serializable => write!(f, "list {prefix}*, serializable"),
                Consistency::AtRevision(revision) => write!(f, "list {prefix}* at r{revision}"),
            },
            Call::Txn(txn) => txn.fmt(f),
            Call::Grant { lease } => write!(f, "grant lease {lease}"),
            Call::KeepAlive { lease } => write!(f, "renew lease {lease}"),
            Call::Revoke { lease } => write!(f, "revoke lease {lease}"),
            Call::Lock { lease } => write!(f, "lock with lease {lease}"),
            Call::Unlock { key } => write!(f, "unlock {key}"),
            Call::Watch { prefix, from } => write!(f, "watch {prefix}* from r{from}"),
            Call::Cache { prefix } => write!(f, "cache of {prefix}*"),
        }
    }
}

impl fmt::Display for Txn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reads = self.reads.iter().map(|key| format!("get {key}"));
        let guards = self.guards.iter().map(|guard| match guard {
            Guard::Value(key, value) => format!("if {key} = {value:?}"),
            Guard::Modified(key, revision) => format!("if {key} is of r{revision}"),
            Guard::Created(key, revision) => format!("if {key} was created at r{revision}"),
        });
        let writes = self.writes.iter().map(|(key, value)| match value {
            Some(value) => format!("put {key} = {value:?}"),
            None => format!("delete {key}"),
        });
        let lease = (self.lease != 0).then(|| format!("with lease {}", self.lease));
        f.write_str(&Vec::from_iter(reads.chain(guards).chain(writes).chain(lease)).join(", "))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PAIRS_MAX: usize = 12;
        let answer = match self {
            Outcome::Answered(answer) => answer,
            Outcome::Refused(reason) => return write!(f, "refused: {reason}"),
            Outcome::Unknown(reason) => return write!(f, "unknown: {reason}"),
        };
        write!(f, "r{}", answer.revision)?;
        if answer.has_missed {
            f.write_str(", a guard failed")?;
        }
        if answer.ttl != 0 {
            write!(f, ", TTL {} s", answer.ttl)?;
        }
        answer.seen.iter().take(PAIRS_MAX).try_for_each(|pair| write!(f, ", {pair}"))?;
        match answer.seen.len().saturating_sub(PAIRS_MAX) {
            0 => Ok(()),
            more => write!(f, ", and {more} more"),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, revision) = (self.key.escape_debug(), self.revision);
        match &self.value {
            Some(value) => write!(f, "{key} = {value:?} (r{revision})"),
            None => write!(f, "{key} deleted (r{revision})"),
        }
    }
}
