//! A member's part in the take-over of a running etcd cluster: snapshots in both directions, and the
//! interface of the links to etcd.
//!
//! Leaves out etcd's messages (`net/etcd-peer`), and when a snapshot is due (`driver/takeover.rs`).

mod etcd_links;
mod imported;
mod shipment;

use std::sync::{Arc, Mutex};

use holdfast_etcd_peer::report::Report;

pub use crate::driver::takeover::Shipment;
pub use etcd_links::EtcdLinks;
pub use imported::Imported;

/// The results of the comparisons with etcd, which all edges of a member report.
pub type EtcdComparisons = Arc<Mutex<Report>>;
