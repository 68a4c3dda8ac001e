//! Translates between Holdfast and the members of etcd during a take-over. The crate does no I/O.
//!
//! ```text
//! bytes ── stream ──► raftpb::Message ── message ──► RaftMessage ──► the core
//!                          └─ raftpb::Entry ── entry ──► Entry with one command
//! ```
//!
//! Members of Holdfast use their own protocol among themselves, also while the cluster has etcd
//! members. [`steps`] plans a take-over from each member's [`report`]. `net/etcd-peer/PEER.md`
//! describes what Holdfast adds to etcd's messages.
//!
//! Leaves out HTTP (`server/takeover/src/lib.rs`), snapshots (`server/member/src/takeover.rs`), and the
//! rules by which etcd applies a command (`core/src/takeover/release.rs`).
//!
//! The crate is internal: any release may change it.

use holdfast_core::store::{Cause, FaultKind};

mod change;
pub mod entry;
pub mod members;
pub mod message;
pub mod raftpb;
pub mod report;
mod request;
pub mod steps;
pub mod stream;

/// The error for a message or an answer that cannot be used.
pub fn invalid(why: impl std::fmt::Display) -> Cause {
    FaultKind::Protocol.because(why)
}
