//! The laws of the server's HTTP/2 and gRPC transport.

pub(super) mod h1_one_answer;
pub(super) mod h2_protocol;
pub(super) mod h3_nothing_stuck;
