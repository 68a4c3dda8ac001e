//! The interface to connections with etcd's peer protocol. A member uses them beside its own while
//! its cluster has etcd members.
//!
//! Law: a peer gets its messages over Holdfast's protocol if that connection is open. A peer that may be
//! an etcd is not dialled with that protocol, unless it has dialled first.
//!
//! Worked example: n4 sees from the HTTP endpoint `/version` that n5 runs Holdfast, and dials n5 as
//! usual. The messages for n1, an etcd, go to [`EtcdLinks::send`].

use holdfast_core::api::membership::Membership;
use holdfast_core::id::MemberId;
use holdfast_core::message::Message;

use crate::driver::Driver;

pub trait EtcdLinks {
    /// Whether a peer is an etcd, or is not yet known to run Holdfast.
    fn may_be_etcd(&self, peer: MemberId) -> bool;
    /// Whether the stream from an etcd is open.
    fn is_connected(&self, peer: MemberId) -> bool;
    /// Sends a message. It may be lost.
    fn send(&self, to: MemberId, message: Message);
    /// Called with the new membership after each change.
    fn update(&self, membership: &Membership);
    /// Exchanges snapshots with the driver, before the orders of a turn are carried out.
    fn after_turn(&self, driver: &mut Driver);
}
