//! The replicated state machine of Holdfast: consensus, MVCC, transactions, watch, leases.
//!
//! [`node::Node::step`] drives everything: it takes inputs and returns effects. The crate does no
//! I/O, reads no clock, starts no thread and draws no random numbers from the system. So the same
//! code runs in a real server and in a simulator that controls time, network and disk.

// The node that a driver steps, its inputs and its effects.
pub mod fact;
pub mod input;
pub mod limits;
pub mod node;
pub mod output;
pub mod status;

// Replicated state, and how it changes.
pub mod alarm;
pub mod audit;
pub mod auth;
pub mod history;
pub mod machine;
pub mod membership;
pub mod raft;

// Decisions about when to compact, to compare members and to end leases.
pub mod compactor;
pub mod inspector;
pub mod lessor;

// The stored state, and its readers.
pub mod answer_memory;
pub mod mvcc;
pub mod state_hash;
pub mod store;
pub mod watch;

// Types that all modules share.
pub mod codec;
pub mod command;
pub mod entry;
pub mod id;
pub mod key_range;
pub mod kv;
pub mod message;
pub mod query;
pub mod rejection;
pub mod request;
pub mod response;
pub mod time;

// Tools.
pub mod arena;
pub mod ascending;
#[cfg(feature = "mutants")]
pub mod mutant;
pub mod rng;
