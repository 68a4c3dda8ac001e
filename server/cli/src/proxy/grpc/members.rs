//! Keeps the list of proxies, which clients get when they ask for the members.
//!
//! With `--resolver-prefix` each proxy has a key below that prefix, on a lease that it keeps alive:
//!
//! ```text
//!  PREFIX/ADDRESS    {"Op":0,"Addr":"ADDRESS","Metadata":"{\"name\":\"HOST\"}"}
//! ```
//!
//! The keys and the rules are those of etcd's proxy, so both kinds of proxies can register side by
//! side. Without the prefix, the list has only this proxy. Without `--advertise-client-url`,
//! clients get the cluster's members instead.
//!
//! Worked example: two proxies have `--resolver-prefix=/proxies`, and each lists both. One is
//! killed, and disappears from the list when its lease expires.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use holdfast_client::client::{Failure, error_text};
use holdfast_client::keeper::{Keeper, Renewal};
use holdfast_client::watches::await_change;
use holdfast_client::{method, prefix_end};
use holdfast_net::proto::etcdserverpb as pb;
use serde_json::{Value, json};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::ctl::client::Client;

/// The pause between two attempts, as in etcd.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Members {
    /// `--advertise-client-url`
    address: String,
    host: String,
    /// Maps the address of each registered proxy to its name.
    known: RefCell<BTreeMap<String, String>>,
}

#[derive(Clone, Debug)]
pub(super) struct Registration {
    pub client: Client,
    /// `--resolver-prefix`, with the namespace in front.
    pub prefix: Vec<u8>,
    /// `--resolver-ttl`, in seconds.
    pub ttl: i64,
}

impl Members {
    /// A list with only this proxy, until others are known.
    pub(super) fn new(address: &str) -> Members {
        let name = rustix::system::uname();
        let host = name.nodename().to_string_lossy().into_owned();
        Members { address: address.to_owned(), host, known: RefCell::default() }
    }

    pub(super) fn list(&self, header: pb::ResponseHeader) -> pb::MemberListResponse {
        let known = self.known.borrow();
        let member = |name: &str, address: &str| pb::Member {
            name: name.to_owned(),
            client_ur_ls: vec![address.to_owned()],
            ..Default::default()
        };
        let members = match known.is_empty() {
            true => vec![member(&self.host, &self.address)],
            false => known.iter().map(|(address, name)| member(name, address)).collect(),
        };
        pb::MemberListResponse { header: Some(header), members }
    }

    pub(super) async fn register(self: Rc<Members>, by: Registration) {
        loop {
            match self.enter(&by).await {
                Ok(lease) => {
                    let (address, ttl) = (&self.address, by.ttl);
                    info!(addr = address, lease_ttl = ttl, "registered session with lease");
                    let ttl = Duration::from_secs(ttl.unsigned_abs());
                    let mut keeper = Keeper::new(&by.client, lease, Some(ttl));
                    while keeper.next().await != Renewal::Gone {}
                    warn!("session expired; creating a new session to rejoin");
                }
                Err(failure) => {
                    warn!(error = error_text(&failure.status), "failed to register this proxy");
                }
            }
            sleep(PAUSE).await;
        }
    }

    async fn enter(&self, by: &Registration) -> Result<i64, Failure> {
        let request = pb::LeaseGrantRequest { ttl: by.ttl, id: 0 };
        let lease = by.client.ask(&method::LEASE_GRANT, &request).await?.id;
        let name = json!({ "name": self.host }).to_string();
        // The fields stand in etcd's order.
        let (address, metadata) = (json!(self.address), json!(name));
        let value = format!("{{\"Op\":0,\"Addr\":{address},\"Metadata\":{metadata}}}");
        let key = [&by.prefix[..], b"/", self.address.as_bytes()].concat();
        let (key, value) = (key.into(), value.into_bytes().into());
        let request = pb::PutRequest { key, value, lease, ..Default::default() };
        by.client.ask_idempotent(&method::PUT, &request).await?;
        Ok(lease)
    }

    /// Keeps the list of registered proxies up to date.
    pub(super) async fn observe(self: Rc<Members>, by: Registration) {
        let prefix = [&by.prefix[..], b"/"].concat();
        let (key, range_end) = (prefix.clone().into(), prefix_end(&prefix).into());
        let request = pb::RangeRequest { key, range_end, ..Default::default() };
        loop {
            match by.client.ask(&method::RANGE, &request).await {
                Ok(answer) => {
                    let pairs = answer.kvs.iter();
                    let found = pairs.filter_map(|pair| entry(&pair.value));
                    *self.known.borrow_mut() = found.collect();
                    let revision = answer.header.map_or(0, |header| header.revision);
                    if !await_change(&by.client, &prefix, revision).await {
                        sleep(PAUSE).await;
                    }
                }
                Err(failure) => {
                    warn!(error = error_text(&failure.status), "failed to read the other proxies");
                    sleep(PAUSE).await;
                }
            }
        }
    }
}

/// The address and the name in a registration.
fn entry(value: &[u8]) -> Option<(String, String)> {
    let value: Value = serde_json::from_slice(value).ok()?;
    let address = value.get("Addr")?.as_str()?.to_owned();
    let metadata = value.get("Metadata").and_then(Value::as_str).unwrap_or_default();
    let metadata: Value = serde_json::from_str(metadata).unwrap_or_default();
    let name = metadata.get("name").and_then(Value::as_str).unwrap_or_default();
    Some((address, name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registrations_are_read_in_the_format_of_etcd() {
        let value = br#"{"Op":0,"Addr":"10.0.0.1:23790","Metadata":"{\"name\":\"ip-10-0-0-1\"}"}"#;
        assert_eq!(entry(value), Some(("10.0.0.1:23790".into(), "ip-10-0-0-1".into())));
        assert_eq!(entry(br#"{"Addr":"a:1","Metadata":7}"#), Some(("a:1".into(), String::new())));
        for damaged in [&b"{}"[..], b"", b"7", b"[{\"Addr\":1}]", b"\xff"] {
            assert_eq!(entry(damaged), None);
        }
    }

    #[test]
    fn a_proxy_names_itself_until_others_are_known() {
        let members = Members::new("a:1");
        let urls = |members: &Members| -> Vec<String> {
            let list = members.list(pb::ResponseHeader::default()).members;
            list.into_iter().flat_map(|member| member.client_ur_ls).collect()
        };
        assert_eq!(urls(&members), ["a:1"]);
        members.known.borrow_mut().extend(
            [("b:1", "x"), ("c:1", "y")]
                .map(|(address, name)| (address.to_owned(), name.to_owned())),
        );
        assert_eq!(urls(&members), ["b:1", "c:1"]);
    }
}
