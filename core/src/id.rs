//! The types of all numbers: members, terms, log indexes, revisions, leases.
//!
//! Each kind of number has its own type, so that an index cannot be mistaken for a revision.
//! `Display` gives the notation of logs, golden scripts and documents: member `n1`, term `t4`, log
//! position `10@4` (index 10 of term 4), revision `r17`, one change within it `r17.2`.
//!
//! Worked example: the third change of a transaction at revision 17 is `RevSub::new(17, 2)`; a read
//! at revision 17 sees every change strictly below `Revision(17).after()`, which is `r18.0`.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($int:ty) $notation:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $int);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $notation, self.0)
            }
        }
    };
}

number!(
    /// A member of the cluster; never 0. Derived from peer URLs and token as etcd derives it, and
    /// shown in lower-case hexadecimal.
    MemberId(u64) "n{:x}"
);
number!(
    /// The cluster, derived from the initial member ids as etcd derives it.
    ClusterId(u64) "c{:x}"
);
number!(
    /// Raft term (thesis 3.3).
    Term(u64) "t{}"
);
number!(
    /// Raft log index; the first entry has index 1, 0 is "before the log".
    Index(u64) "{}"
);
number!(
    /// Number of one append to the write-ahead log, from 1, without gaps. The log may write several
    /// appends as one batch.
    WalSeq(u64) "w{}"
);
number!(
    /// A lease. etcd's lease ids are signed; 0 is "no lease".
    LeaseId(i64) "l{:x}"
);
number!(
    /// One run of a member's process: random, fixed at start, different after each restart.
    Incarnation(u64) "i{:x}"
);
number!(
    /// A store revision (etcd's main revision). An empty store is at 1, and each request that
    /// changes keys adds 1.
    Revision(i64) "r{}"
);

impl Index {
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }
}

impl WalSeq {
    pub fn next(self) -> WalSeq {
        WalSeq(self.0 + 1)
    }
}

impl LeaseId {
    pub const NONE: LeaseId = LeaseId(0);
}

impl Revision {
    pub const EMPTY: Revision = Revision(1);

    pub fn next(self) -> Revision {
        Revision(self.0 + 1)
    }

    /// The exclusive bound for a read at this revision: the first position of the next revision.
    pub fn after(self) -> RevSub {
        RevSub { main: self.next(), sub: 0 }
    }
}

/// One change: its revision, and its place among the changes of that revision, from 0 (etcd's main
/// and sub).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RevSub {
    pub main: Revision,
    /// The order of this change within the request.
    pub sub: u32,
}

impl RevSub {
    pub const fn new(main: i64, sub: u32) -> RevSub {
        RevSub { main: Revision(main), sub }
    }
}

impl fmt::Display for RevSub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.main, self.sub)
    }
}

/// A place in the log: an index together with the term of the entry there. Ordered by term first,
/// as raft compares logs (thesis 3.6.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    pub term: Term,
    pub index: Index,
}

impl Position {
    /// Shorthand for tests and literals: `Position::new(10, 4)` is `10@4`.
    pub const fn new(index: u64, term: u64) -> Position {
        Position { term: Term(term), index: Index(index) }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term.0)
    }
}

/// Identifies a client's request in the whole cluster while it is pending. The log entry contains
/// it, so the member that received the request recognises it when the entry is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    pub member: MemberId,
    pub incarnation: Incarnation,
    /// Counts up from 1 within the run, for each edge of the member separately. 0 marks a command
    /// that the node issued by itself.
    ///
    /// ```text
    ///  edge : 16 | count : 48
    /// ```
    pub sequence: u64,
}

pub const EDGES_MAX: usize = 128;

const COUNT_BITS: u32 = 48;

impl RequestId {
    /// Whether a node issued this command by itself. Nobody waits for its answer.
    pub const fn is_own(self) -> bool {
        self.sequence == 0
    }

    /// The index of the edge that made the request with this sequence number. Below [`EDGES_MAX`]
    /// for requests of this process.
    pub const fn edge_of(sequence: u64) -> usize {
        (sequence >> COUNT_BITS) as usize
    }

    pub const fn edge(self) -> usize {
        RequestId::edge_of(self.sequence)
    }

    /// The sequence number just before that of an edge's first request.
    pub const fn first_of(edge: usize) -> u64 {
        (edge as u64) << COUNT_BITS
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.member, self.sequence)
    }
}
