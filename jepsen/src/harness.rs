//! Runs clusters of real processes on this machine: Holdfast, or a real etcd.
//!
//! The fault test, the command `twin`, the tests of the program `holdfast` and the comparison of
//! costs all use this harness. It has no workloads, and judges no answers.
//!
//! | type | what it owns |
//! |---|---|
//! | [`Folder`] | a temporary folder, which stays if a test fails |
//! | [`Layout`] | the names, ports, data directories, log files and flags of the members |
//! | [`Process`] | one running program |
//! | [`Cluster`] | a layout and its processes: it starts them, signals them and waits for them |
//! | [`Side`] | the settings that etcd and Holdfast share in a comparison |
//! | [`Authority`], [`Tls`] | certificates |
//!
//! [`mock_s3`] stands in for the bucket of an archive, and [`seccomp`] for a hardened systemd unit.
//! `etcd` runs random scenarios on real etcds.
//!
//! Laws:
//! 1. No process outlives its [`Process`]. [`kill_all`] is for panics that abort, because an abort
//!    drops nothing.
//! 2. A member keeps its data directory, its ports and its log file when it is started again.
//! 3. Every wait ends after [`Cluster::patience`]. The error then has the end of the member's log.
//!
//! Worked example:
//!
//! ```text
//! let mut cluster = Cluster::in_folder(binary, Folder::within(parent, "example")?, 3)?;
//! cluster.start_missing()?;
//! cluster.wait_until_ready().await?;
//! let leader = cluster.leader().await?;
//! cluster.kill(leader)?;
//! cluster.start(leader)?;
//! ```

mod authority;
mod cluster;
mod error;
pub mod etcd;
mod folder;
mod https;
mod layout;
mod member_access;
pub mod mock_s3;
mod process;
mod programs;
pub mod seccomp;
mod side;
mod tls;
mod wait;

pub use rustix::process::Signal;

pub use authority::{Authority, Issued};
pub use cluster::Cluster;
pub use error::{Error, at};
pub use etcd::trial::gunzip;
pub use folder::{Folder, remove};
pub use https::Https;
pub use layout::{Layout, Scheme, free_port};
pub(crate) use member_access::channel as open_channel;
pub use member_access::{MemberAccess, Stream};
pub use process::{Process, kill_all, kill_all_at_exit};
pub use programs::{check_built, default_holdfast, given_or_built_etcd, version};
pub use side::Side;
pub use tls::Tls;
pub use wait::retry;
