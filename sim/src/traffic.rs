//! Carries requests and answers.

pub(crate) mod connections;
pub(crate) mod http2;
pub(crate) mod operator;
pub(crate) mod requests;
pub(crate) mod watches;
