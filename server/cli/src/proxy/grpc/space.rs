//! Implements `--namespace`: clients see only the keys below a prefix, and do not see the prefix.
//!
//! The prefix is added to the keys of requests, and removed from those of answers. This includes
//! the names of locks and elections, which are keys, too. etcd's proxy does not change these names.
//!
//! [`super::watches`] works with keys without the prefix. [`super::confinement`] decides which calls
//! are served at all. Law: a range never reaches beyond the prefix.
//!
//! Worked example: with the prefix `app/`, a range from `a` to the end of all keys becomes one from
//! `app/a` to `app0`.

use bytes::Bytes;
use holdfast_client::prefix_end;
use holdfast_net::call::Method;
use holdfast_net::proto::mvccpb::{Event, KeyValue};
use holdfast_net::proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Name;
use tonic::Status;

use super::calls::read;

const TO_THE_END: &[u8] = b"\0";

/// A prefix of keys. If it is empty, messages stay as they are.
#[derive(Clone, Debug, Default)]
pub(super) struct Space {
    prefix: Vec<u8>,
}

impl Space {
    pub(super) fn new(prefix: &[u8]) -> Space {
        Space { prefix: prefix.to_vec() }
    }

    /// Whether there is no prefix.
    pub(crate) fn is_everything(&self) -> bool {
        self.prefix.is_empty()
    }

    /// Whether a key, as members know it, is in the namespace.
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix)
    }

    /// Converts a client's request for the members.
    ///
    /// # Errors
    /// The message is malformed, or has no key.
    pub(super) fn request(&self, method: Method, message: Bytes) -> Result<Bytes, Status> {
        if self.is_everything() {
            return Ok(message);
        }
        match method {
            Method::Range | Method::RangeStream => edit(&message, |ask| self.range(ask)),
            Method::Put => edit(&message, |ask: &mut pb::PutRequest| self.add(&mut ask.key)),
            Method::DeleteRange => edit(&message, |ask| self.delete(ask)),
            Method::Txn => amend(&message, |ask| self.txn(ask)),
            Method::Lock => edit(&message, |ask: &mut lock::LockRequest| self.add(&mut ask.name)),
            Method::Unlock => {
                edit(&message, |ask: &mut lock::UnlockRequest| self.add(&mut ask.key))
            }
            Method::Campaign => {
                edit(&message, |ask: &mut election::CampaignRequest| self.add(&mut ask.name))
            }
            Method::Leader | Method::Observe => {
                edit(&message, |ask: &mut election::LeaderRequest| self.add(&mut ask.name))
            }
            Method::Proclaim => edit(&message, |ask: &mut election::ProclaimRequest| {
                self.add_leader(&mut ask.leader)
            }),
            Method::Resign => {
                edit(&message, |ask: &mut election::ResignRequest| self.add_leader(&mut ask.leader))
            }
            _ => Ok(message),
        }
    }

    /// Converts a member's answer for the client.
    pub(super) fn answer(&self, method: Method, message: Bytes) -> Result<Bytes, Status> {
        if self.is_everything() {
            return Ok(message);
        }
        match method {
            Method::Range => {
                amend(&message, |it: &mut pb::RangeResponse| self.strip_pairs(&mut it.kvs))
            }
            Method::RangeStream => amend(&message, |it: &mut pb::RangeStreamResponse| {
                self.strip_pairs(it.range_response.iter_mut().flat_map(|found| &mut found.kvs));
            }),
            Method::Put => {
                amend(&message, |it: &mut pb::PutResponse| self.strip_pairs(&mut it.prev_kv))
            }
            Method::DeleteRange => amend(&message, |it: &mut pb::DeleteRangeResponse| {
                self.strip_pairs(&mut it.prev_kvs);
            }),
            Method::Txn => amend(&message, |it| self.done(it)),
            Method::LeaseTimeToLive => amend(&message, |it: &mut pb::LeaseTimeToLiveResponse| {
                it.keys.retain(|key| self.contains(key));
                it.keys.iter_mut().for_each(|key| self.strip(key));
            }),
            Method::Lock => amend(&message, |it: &mut lock::LockResponse| self.strip(&mut it.key)),
            Method::Campaign => amend(&message, |it: &mut election::CampaignResponse| {
                if let Some(leader) = &mut it.leader {
                    self.strip(&mut leader.name);
                    self.strip(&mut leader.key);
                }
            }),
            Method::Leader | Method::Observe => {
                amend(&message, |it: &mut election::LeaderResponse| self.strip_pairs(&mut it.kv))
            }
            _ => Ok(message),
        }
    }

    /// Converts a client's watch for the members.
    pub(super) fn watch(&self, ask: &mut pb::WatchCreateRequest) {
        if !self.is_everything() {
            self.interval(&mut ask.key, &mut ask.range_end);
        }
    }

    /// Removes the prefix from the keys of events.
    pub(super) fn events(&self, events: &mut [Event]) {
        if !self.is_everything() {
            let pairs = events.iter_mut().flat_map(|event| [&mut event.kv, &mut event.prev_kv]);
            pairs.flatten().for_each(|pair| self.strip(&mut pair.key));
        }
    }

    pub(super) fn key(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix, key].concat()
    }

    fn add(&self, key: &mut Bytes) -> Result<(), Status> {
        has_key(key)?;
        *key = self.key(key).into();
        Ok(())
    }

    fn add_leader(&self, leader: &mut Option<election::LeaderKey>) -> Result<(), Status> {
        let Some(leader) = leader else { return Ok(()) };
        self.add(&mut leader.name)?;
        self.add(&mut leader.key)
    }

    fn strip(&self, key: &mut Bytes) {
        if self.contains(key) {
            *key = key.slice(self.prefix.len()..);
        }
    }

    fn strip_pairs<'a>(&self, pairs: impl IntoIterator<Item = &'a mut KeyValue>) {
        pairs.into_iter().for_each(|pair| self.strip(&mut pair.key));
    }

    fn interval(&self, key: &mut Bytes, end: &mut Bytes) {
        *key = self.key(key).into();
        if end[..] == *TO_THE_END {
            *end = prefix_end(&self.prefix).into();
        } else if !end.is_empty() {
            *end = self.key(end).into();
        }
    }

    fn range(&self, ask: &mut pb::RangeRequest) -> Result<(), Status> {
        has_key(&ask.key)?;
        self.interval(&mut ask.key, &mut ask.range_end);
        Ok(())
    }

    fn delete(&self, ask: &mut pb::DeleteRangeRequest) -> Result<(), Status> {
        has_key(&ask.key)?;
        self.interval(&mut ask.key, &mut ask.range_end);
        Ok(())
    }

    /// Adds the prefix to a transaction's keys. As in etcd, an empty key becomes the prefix itself.
    fn txn(&self, ask: &mut pb::TxnRequest) {
        for compare in &mut ask.compare {
            self.interval(&mut compare.key, &mut compare.range_end);
        }
        for op in ask.success.iter_mut().chain(&mut ask.failure) {
            match &mut op.request {
                Some(Request::RequestRange(ask)) => self.interval(&mut ask.key, &mut ask.range_end),
                Some(Request::RequestPut(ask)) => ask.key = self.key(&ask.key).into(),
                Some(Request::RequestDeleteRange(ask)) => {
                    self.interval(&mut ask.key, &mut ask.range_end);
                }
                Some(Request::RequestTxn(ask)) => self.txn(ask),
                None => {}
            }
        }
    }

    fn done(&self, answer: &mut pb::TxnResponse) {
        for op in &mut answer.responses {
            match &mut op.response {
                Some(Response::ResponseRange(it)) => self.strip_pairs(&mut it.kvs),
                Some(Response::ResponsePut(it)) => self.strip_pairs(&mut it.prev_kv),
                Some(Response::ResponseDeleteRange(it)) => self.strip_pairs(&mut it.prev_kvs),
                Some(Response::ResponseTxn(it)) => self.done(it),
                None => {}
            }
        }
    }
}

fn has_key(key: &Bytes) -> Result<(), Status> {
    match key.is_empty() {
        true => Err(Status::invalid_argument("etcdserver: key is not provided")),
        false => Ok(()),
    }
}

fn edit<M: Name + Default>(
    message: &Bytes,
    change: impl FnOnce(&mut M) -> Result<(), Status>,
) -> Result<Bytes, Status> {
    let mut decoded = read(message)?;
    change(&mut decoded)?;
    Ok(decoded.encode_to_vec().into())
}

/// Like [`edit`], for a change that cannot fail.
fn amend<M: Name + Default>(message: &Bytes, change: impl FnOnce(&mut M)) -> Result<Bytes, Status> {
    edit(message, |decoded| {
        change(decoded);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    fn range(key: &'static str, end: &'static str) -> pb::RangeRequest {
        pb::RangeRequest { key: key.into(), range_end: end.into(), ..Default::default() }
    }

    fn asked(space: &Space, ask: &pb::RangeRequest) -> Result<(Bytes, Bytes), Status> {
        let message = space.request(Method::Range, ask.encode_to_vec().into())?;
        let ask = pb::RangeRequest::decode(message).expect("it is a request");
        Ok((ask.key, ask.range_end))
    }

    #[test]
    fn ranges_stay_below_the_prefix() {
        let space = Space::new(b"app/");
        for (key, end, there) in [
            ("a", "", ("app/a", "")),
            ("a", "b", ("app/a", "app/b")),
            ("a", "\0", ("app/a", "app0")),
            ("\0", "\0", ("app/\0", "app0")),
        ] {
            let found = asked(&space, &range(key, end)).expect("it has a key");
            assert_eq!(found, (there.0.into(), there.1.into()), "{key:?} to {end:?}");
        }
        let refused = asked(&space, &range("", "")).expect_err("it has none");
        assert_eq!(refused.message(), "etcdserver: key is not provided");
        let mut watch = pb::WatchCreateRequest { range_end: "\0".into(), ..Default::default() };
        space.watch(&mut watch);
        assert_eq!((watch.key, watch.range_end), ("app/".into(), "app0".into()));
    }

    #[test]
    fn the_prefix_is_added_and_removed_at_every_depth_of_a_transaction() {
        let space = Space::new(b"x");
        let op = |request| pb::RequestOp { request: Some(request) };
        let put = pb::PutRequest { key: "k".into(), ..Default::default() };
        let inner = pb::TxnRequest {
            compare: vec![pb::Compare { key: "c".into(), ..Default::default() }],
            success: vec![op(Request::RequestPut(put))],
            failure: vec![op(Request::RequestRange(range("r", "s")))],
        };
        let outer =
            pb::TxnRequest { failure: vec![op(Request::RequestTxn(inner))], ..Default::default() };
        let message = space.request(Method::Txn, outer.encode_to_vec().into());
        let text = format!("{:?}", pb::TxnRequest::decode(message.expect("it has keys")));
        for key in ["b\"xc\"", "b\"xk\"", "b\"xr\"", "b\"xs\""] {
            assert!(text.contains(key), "{key}: {text}");
        }
        let kv = |key: &'static str| KeyValue { key: key.into(), ..Default::default() };
        let found = pb::RangeResponse { kvs: vec![kv("xr")], ..Default::default() };
        let response = Some(Response::ResponseRange(found));
        let answer =
            pb::TxnResponse { responses: vec![pb::ResponseOp { response }], ..Default::default() };
        let answer = space.answer(Method::Txn, answer.encode_to_vec().into()).expect("is one");
        let text = format!("{:?}", pb::TxnResponse::decode(answer));
        assert!(text.contains("b\"r\"") && !text.contains("b\"xr\""), "{text}");
    }
}
