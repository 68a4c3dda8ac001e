//! The replicated state machine of Holdfast: consensus, MVCC, transactions, watch, leases.
//!
//! [`node::Node::step`] drives everything: it takes inputs and returns effects. The crate does no
//! I/O, reads no clock, starts no thread and draws no random numbers from the system. So the same
//! code runs in a real server and in a simulator that controls time, network and disk.

pub mod api;
pub mod entry;
pub mod fencing;
pub mod id;
pub mod inspector;
pub mod limits;
pub mod machine;
pub mod message;
pub mod mvcc;
pub mod node;
pub mod pieces;
pub mod raft;
pub mod store;
pub mod support;
pub mod takeover;
pub mod watch;

#[doc(inline)]
pub use support::time;
