//! Reads the flags, with one module for each subject.

pub(super) mod archive;
pub(super) mod auth;
pub(super) mod checks;
pub(super) mod cluster;
pub(super) mod discovery;
pub(super) mod http;
pub(super) mod logs;
pub(super) mod places;
pub(super) mod tls;
pub(super) mod tracing;
