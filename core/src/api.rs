//! The requests of clients and the answers to them, as checked types.
//!
//! [`query`] has whole calls as an edge sees them. [`request`] and [`response`] have the part of a
//! call that passes through the core. The other modules have the types within these.

pub mod alarm;
pub mod audit;
pub mod auth;
pub mod key_range;
pub mod kv;
pub mod membership;
pub(crate) mod pairs;
pub mod query;
pub mod rejection;
pub mod request;
pub mod response;
pub mod status;
pub mod unread;
pub mod withdrawal;

// These paths are part of a released API.
