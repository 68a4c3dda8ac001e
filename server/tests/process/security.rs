//! Tests of TLS, users, secrets and invalid input.

mod advisories;
mod hostile;
mod lost_access;
mod secrets;
mod tls;
pub(crate) mod users;
