//! What all parts of a run share.

pub(crate) mod answer_hash;
pub(crate) mod connection_event;
pub(crate) mod event_queue;
pub(crate) mod races;
