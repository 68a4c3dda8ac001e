//! Runs clusters of real processes on this machine.

mod authority;
mod connection;
pub mod process;
mod programs;
mod tls;

pub use authority::{Authority, Issued};
pub use connection::{MemberAccess, Stream};
pub use programs::{build_etcd, version};
pub use tls::Tls;
