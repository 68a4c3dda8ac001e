//! Stalls the holder of a lock at the worst moment: after its check, and before its write arrives.
//!
//! One process may run several clients, and one client may have several connections. So the relay
//! picks the connections by their requests.
//!
//! Law: a stalled connection loses nothing. Its bytes arrive in order when the stall ends.
//!
//! Worked example: `a` holds a lock with lease 7, and sends a put. The put and the renewals of
//! lease 7 wait. The lease expires, and `b` takes the lock and writes. Then the put of `a` arrives.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_net::call::Method;
use holdfast_net::proto::etcdserverpb::request_op::Request;
use holdfast_net::proto::etcdserverpb::{LeaseKeepAliveRequest, PutRequest, RequestOp, TxnRequest};
use prost::Message;
use tokio::time::{sleep, timeout};

use super::{Hold, Relay};

/// The time that a write gets for its commit.
const COMMIT: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Stall {
    catches_writes: bool,
    leases: Vec<i64>,
    connections: BTreeSet<u64>,
}

/// A stall that has begun. Dropping it lets all its connections go on.
#[derive(Debug)]
pub struct Stalled<'a>(&'a Relay);

impl Relay {
    /// Stalls each connection that brings a put without a lease. Only one stall may run at a time.
    pub fn stall_writes(&self) -> Stalled<'_> {
        self.lock().stall.catches_writes = true;
        Stalled(self)
    }
}

impl Stalled<'_> {
    /// Waits until a connection is stalled.
    pub async fn first_catch(&self) {
        self.0.until(|state| !state.stall.connections.is_empty()).await;
    }

    /// Lets further writes pass, and stalls each connection that renews one of these leases.
    pub fn turn_to_renewals(&self, leases: Vec<i64>) {
        let stall = &mut self.0.lock().stall;
        (stall.catches_writes, stall.leases) = (false, leases);
    }

    /// Ends the stall right behind the next write of another connection, and before its answer. At
    /// any other moment, the next holder would probably overwrite the late write unread.
    pub async fn end_behind_next_write(self, patience: Duration) {
        let (relay, connections) = (self.0, self.0.lock().stall.connections.clone());
        let only_the_late = || Stall { connections: connections.clone(), ..Stall::default() };
        relay.lock().stall = Stall { catches_writes: true, ..only_the_late() };
        drop(timeout(patience, relay.until(|state| state.stall.connections != connections)).await);
        let release = async {
            relay.change(|state| state.stall = only_the_late());
            sleep(COMMIT).await;
            drop(self);
            sleep(COMMIT).await;
        };
        relay.hold(Hold::Answers, release).await;
    }
}

impl Drop for Stalled<'_> {
    fn drop(&mut self) {
        self.0.change(|state| state.stall = Stall::default());
    }
}

impl Stall {
    pub(super) fn holds(&self, connection: u64) -> bool {
        self.connections.contains(&connection)
    }

    /// Stalls the connection if it brings a wanted request. That is one of the gRPC `messages`, or
    /// else JSON in `bytes`. Returns whether the connection is stalled from now on.
    pub(super) fn catches(
        &mut self,
        connection: u64,
        method: Method,
        messages: &[Vec<u8>],
        bytes: &[u8],
    ) -> bool {
        let has = |text: &str| bytes.windows(text.len()).any(|part| part == text.as_bytes());
        let is_wanted = match (method, messages.first()) {
            (Method::Put | Method::Txn, _) if !self.catches_writes => false,
            (Method::Put | Method::Txn, None) => has("\"value\"") && !has("\"lease\""),
            (Method::Put | Method::Txn, Some(message)) => puts_without_lease(method, message),
            (Method::LeaseKeepAlive, None) => self.leases.iter().any(|id| has(&id.to_string())),
            (Method::LeaseKeepAlive, Some(_)) => messages.iter().any(|message| {
                LeaseKeepAliveRequest::decode(&message[..])
                    .is_ok_and(|it| self.leases.contains(&it.id))
            }),
            _ => false,
        };
        is_wanted && self.connections.insert(connection)
    }
}

/// A put with a lease usually takes a lock, so its sender is no holder yet. A long message is cut
/// short and cannot be decoded, but it is no request for a lock.
fn puts_without_lease(method: Method, message: &[u8]) -> bool {
    let is_such =
        |op: &RequestOp| matches!(&op.request, Some(Request::RequestPut(put)) if put.lease == 0);
    match method {
        Method::Put => PutRequest::decode(message).map_or(true, |put| put.lease == 0),
        _ => TxnRequest::decode(message).map_or(true, |txn| txn.success.iter().any(is_such)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_writes_and_the_renewals_of_chosen_leases_are_caught() {
        let mut stall = Stall { catches_writes: true, leases: vec![71], ..Stall::default() };
        let put = |lease| PutRequest { key: "a".into(), lease, ..Default::default() };
        let txn = |lease| {
            let success = vec![RequestOp { request: Some(Request::RequestPut(put(lease))) }];
            vec![TxnRequest { success, ..Default::default() }.encode_to_vec()]
        };
        let renewal = |id| vec![LeaseKeepAliveRequest { id }.encode_to_vec()];
        let requests = [
            (Method::Put, vec![put(0).encode_to_vec()], "", true),
            (Method::Put, vec![put(5).encode_to_vec()], "", false),
            (Method::Txn, txn(0), "", true),
            (Method::Txn, txn(5), "", false),
            (Method::Put, vec![], r#"{"key":"YQ==","value":"MQ=="}"#, true),
            (Method::Put, vec![], r#"{"key":"YQ==","value":"MQ==","lease":5}"#, false),
            (Method::LeaseKeepAlive, renewal(71), "", true),
            (Method::LeaseKeepAlive, renewal(5), "", false),
            (Method::LeaseKeepAlive, vec![], r#"{"ID":71}"#, true),
        ];
        for (number, (method, messages, json, is_caught)) in (0..).zip(requests) {
            stall.catches(number, method, &messages, json.as_bytes());
            assert_eq!(stall.holds(number), is_caught, "{number}");
        }
    }
}
