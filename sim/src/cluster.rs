//! The members of a run.

pub(crate) mod edges;
pub(crate) mod endpoint;
pub(crate) mod grpc_server;
pub(crate) mod member;
pub(crate) mod open_requests;
pub(crate) mod peers;
