//! Proposes the raise of the revision that a restored state or a copy of a member's files owes
//! ([`crate::machine::raise`]).
//!
//! Laws:
//!  1. A leader that owes a raise appends it before any other command, such as the one with which a
//!     member becomes ready. So no client sees the state without the raise.
//!  2. A copy owes the raise until a new raise, or a command of its present run, is committed. By law 1,
//!     the leader that has appended this command has raised before it, or owed nothing. So one copy among
//!     intact peers raises nothing, unless it is elected first.
//!  3. A copy owes nothing once a member has connected that cannot apply the raise.
//!
//! Worked example: after a restore, n1 appends the raise in t2 and fails. n2 has not applied that entry,
//! and appends another raise in t3. Only the first of them that is committed has an effect.

use super::Proposer;
use crate::api::request::{Op, Raise};
use crate::api::status::Role;
use crate::entry::codec;
use crate::id::Term;
use crate::machine::raise;
use crate::raft::Raft;
use crate::store::View;

#[derive(Debug, Default)]
pub(super) struct Raiser {
    owed: Option<Raise>,
    /// The raise that this member owes because its files are a copy (law 2).
    of_copy: Option<Raise>,
    /// The last term in which this member has appended the raise.
    appended_in: Term,
}

impl Proposer {
    /// Call this at a start, after a snapshot, and after a raise was applied.
    pub(crate) fn find_owed_raise(&mut self, view: &dyn View) {
        self.raiser.owed = raise::owed(view);
    }

    pub(crate) fn owes_raise(&self) -> bool {
        self.raiser.owed.or(self.raiser.of_copy).is_some()
    }

    pub(crate) fn set_raise_of_copy(&mut self, raise: Option<Raise>) {
        self.raiser.of_copy = raise;
    }

    pub(crate) fn owes_raise_of_copy(&self) -> bool {
        self.raiser.of_copy.is_some()
    }

    /// Call this before a leader appends commands. If Raft drops the raise, it drops these, too.
    pub(super) fn raise_first(&mut self, raft: &mut Raft) {
        let Some(owed) = self.raiser.owed.or(self.raiser.of_copy) else { return };
        if raft.role() != Role::Leader || self.raiser.appended_in == raft.term() {
            return;
        }
        let raise = Raise { unix_ms: self.dater.time(raft).unwrap_or(0), ..owed };
        let entry = codec::encode_entry(&[self.own(Op::Raise(raise))]);
        if raft.propose(self.dater.dated(&entry, raft)) {
            self.raiser.appended_in = raft.term();
        }
    }
}
