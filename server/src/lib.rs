//! Holdfast, a replacement for etcd, as a part of your own program.
//!
//! Start a [`Member`] from a [`Config`], and call it with its [`Client`]. The client needs no
//! socket. [`Client::connect`] gives the same client for a cluster on the network.
//!
//! ```
//! use holdfast_server::{Config, Member};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), holdfast_server::Error> {
//! // `Config::new("some/folder")` keeps the data.
//! let member = Member::start(Config::temporary()).await?;
//! let client = member.client();
//!
//! client.put("greeting", "hello").await?;
//! assert_eq!(client.get("greeting").await?.unwrap().value, "hello");
//!
//! member.stop().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # A cluster for tests
//!
//! A [`Cluster`] has three members in temporary folders, on free ports. Its client and its watches
//! go on when a member is lost.
//!
//! ```
//! use holdfast_server::{Cluster, Keys};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), holdfast_server::Error> {
//! let mut cluster = Cluster::start().await?;
//! let client = cluster.client();
//! let mut jobs = client.watch(Keys::prefix("jobs/")).await?;
//!
//! let leader = cluster.leader().await?;
//! cluster.kill(leader).await?;
//!
//! client.put("jobs/1", "backup").await?;
//! assert_eq!(jobs.next().await?.entry.value, "backup");
//! # Ok(())
//! # }
//! ```
//!
//! # Transactions and locks
//!
//! A write that depends on a [`Lock`] checks the lock in its own [`Txn`].
//!
//! ```
//! use std::time::Duration;
//! use holdfast_server::{Config, Member, Put, Txn};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), holdfast_server::Error> {
//! # let member = Member::start(Config::temporary()).await?;
//! # let client = member.client();
//! let lock = client.lock("schema", Duration::from_secs(10)).await?;
//! let migrate = Txn::new().when(lock.is_held()).then(Put::new("version", "2"));
//! assert!(client.txn(migrate).await?.succeeded);
//! lock.unlock().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Other clients
//!
//! A member that listens serves every client of etcd, in any language.
//!
//! ```
//! use holdfast_server::{Config, Member};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), holdfast_server::Error> {
//! let config = Config::temporary().listen_clients(([127, 0, 0, 1], 0));
//! let member = Member::start(config).await?;
//! println!("etcdctl --endpoints {} get greeting", member.client_urls()[0]);
//! # Ok(())
//! # }
//! ```
//!
//! # A member in your process
//!
//! - A member runs on threads of its own. The caller may use any tokio runtime that has timers.
//! - A member takes no signals, prints nothing, changes no limit of the process, and never exits
//!   it. It installs no allocator, logger or panic hook. It logs through the crate `tracing`.
//! - A process may have any number of members.
//! - A member that was stopped or dropped has left no open file, lock or port, and no thread unless
//!   one hangs.
//!
//! The program `holdfast` runs its member through [`Member::run`].
//!
//! # Start times
//!
//! | start | ready after |
//! |---|---|
//! | `Config::temporary()` | 30 ms |
//! | `Config::new(dir)`, first start | 75 ms |
//! | `Config::new(dir)`, with a few keys | 20 ms |
//! | `Cluster::start()` | 310 ms |
//!
//! The times are medians from `cargo test --test library start_times -- --nocapture`, on two virtual cores.

#![warn(missing_docs)]

mod client;
mod embedded;
mod error;
mod fault;

#[doc(no_inline)]
pub use bytes::Bytes;
pub use client::Client;
pub use client::election::{Leadership, Observer};
pub use client::endpoints::Endpoints;
pub use client::kv::{Delete, Deleted, Entry, Get, Keys, Listing, Put, SortBy, Written};
pub use client::lease::{Lease, Session};
pub use client::lock::Lock;
pub use client::txn::{Compare, Op, OpResult, Relation, Txn, TxnResult};
pub use client::watch::{Changes, Event, EventKind, Watch, WatchOptions};
pub use embedded::Member;
pub use embedded::cluster::Cluster;
pub use embedded::config::{Address, Config, Tls};
pub use error::{ConfigError, Error};
pub use fault::Fault;
#[doc(inline)]
pub use holdfast_core::{
    api::rejection::Rejection,
    id::{LeaseId, MemberId, Revision},
    mvcc::compactor::AutoCompaction,
};
#[doc(inline)]
pub use holdfast_settings::config::ClusterState;
