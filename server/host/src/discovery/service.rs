//! Lets the members of a new cluster find each other by registering with another cluster, the
//! discovery service.
//!
//! ```text
//!  /_etcd/registry/TOKEN/_config/size       how many members the new cluster begins with
//!  /_etcd/registry/TOKEN/members/MEMBER-ID  name=url,name=url
//! ```
//!
//! The keys, their order and the texts of errors are etcd's, so that members of etcd and of
//! Holdfast can use one service.
//!
//! Laws:
//!  1. The first members to register form the cluster, as many as its size. Later ones are refused.
//!  2. A member that starts again without data finds its own registration.
//!  3. If the service cannot be reached, the member asks again, with growing pauses, until the
//!     process is stopped. A permanent error ends the start.
//!
//! Worked example: the size is 3, and two members have registered and wait. A third member
//! registers. All three then read the same list, and each uses it as its `--initial-cluster`.

use std::time::Duration;

use holdfast_client::client::{Client, Failure, error_text};
use holdfast_client::options::{Caller, Options};
use holdfast_client::secure::{ClientTls, Secure};
use holdfast_client::watches::await_change;
use holdfast_client::{method, prefix_end};
use holdfast_core::id::MemberId;
use holdfast_core::store::Cause;
use holdfast_member::identity::Hex;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::stub::Rpc;
use holdfast_settings::config::DiscoveryService;
use pb::range_request::{SortOrder, SortTarget};
use tokio::time::{sleep, timeout};
use tonic::Code;
use tracing::{info, warn};

use super::wrong;

const ROOT: &str = "/_etcd/registry";

/// The first and the longest pause between two attempts to reach the service.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);

enum Trouble {
    /// A later attempt may succeed.
    Passing(String),
    /// No later attempt can succeed.
    Final(String),
}

struct Entry {
    key: Vec<u8>,
    urls: String,
}

struct Registry<'a> {
    flags: &'a DiscoveryService,
    client: Client,
    /// The member's own key.
    key: String,
    /// `name=url`
    own: String,
}

/// Registers a member, waits for the others, and returns the value for `--initial-cluster`.
///
/// # Errors
/// The cluster is full or has no size, or the service refuses the client.
pub(crate) async fn join(
    flags: &DiscoveryService,
    id: MemberId,
    own: String,
) -> Result<String, Cause> {
    let client = client(flags)?;
    let key = format!("{ROOT}/{}/members/{}", flags.token, Hex(id.0));
    let registry = Registry { flags, client, key, own };
    let size = registry.patiently("read the cluster's size", || registry.size()).await?;
    // Checks first that the cluster is not full, because a surplus member must not register.
    registry.patiently("read the members", || registry.members(size)).await?;
    registry.patiently("register this member", || registry.register()).await?;
    info!(key = registry.key, member = registry.own, "registered with the discovery service");
    loop {
        let read = registry.patiently("read the members", || registry.members(size)).await?;
        let (members, revision) = read;
        if members.len() >= size {
            let urls: Vec<&str> = members.iter().map(|entry| entry.urls.as_str()).collect();
            let list = urls.join(",");
            info!(initial_cluster = list, "discovery joined cluster successfully");
            return Ok(list);
        }
        let (found, size) = (members.len(), size);
        info!(found, size, "waiting for peers from discovery service");
        if !await_change(&registry.client, registry.prefix().as_bytes(), revision).await {
            sleep(PAUSE_MIN).await;
        }
    }
}

/// A client of the discovery service. Its calls have no time limit.
fn client(flags: &DiscoveryService) -> Result<Client, Cause> {
    Client::new(options(flags)).map_err(|exit| wrong(exit.sentence()))
}

fn options(flags: &DiscoveryService) -> Options {
    let [cert, key, cacert] = flags.files.clone();
    let secure = Secure::new(ClientTls {
        cacert,
        cert,
        key,
        insecure_transport: flags.insecure_transport,
        skip_verify: flags.skip_verify,
        report: |why| warn!("{why}"),
    });
    let secure = match flags.server_name.as_str() {
        "" => secure,
        name => secure.for_domain(name),
    };
    let caller = match (flags.user.as_str(), flags.password.clone()) {
        (_, secret) if secret.0.is_empty() => Caller::Nobody,
        ("", token) => Caller::Token(token),
        (user, password) => Caller::User(user.into(), password),
    };
    let endpoints = flags.endpoints.iter().map(|endpoint| endpoint.trim().to_owned());
    Options {
        endpoints: endpoints.filter(|endpoint| !endpoint.is_empty()).collect(),
        dial_timeout: flags.dial_timeout,
        keepalive: (flags.keepalive_time, flags.keepalive_timeout),
        secure,
        caller,
        ..Options::default()
    }
}

impl Registry<'_> {
    /// Repeats `attempt` until it succeeds or fails permanently (law 3).
    async fn patiently<T, F: Future<Output = Result<T, Trouble>>>(
        &self,
        what: &str,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, Cause> {
        let mut pause = PAUSE_MIN;
        loop {
            match attempt().await {
                Ok(done) => return Ok(done),
                Err(Trouble::Final(why)) => return Err(wrong(why)),
                Err(Trouble::Passing(error)) => warn!(
                    error,
                    endpoints = self.flags.endpoints.join(","),
                    "could not {what}; the discovery service is asked again in {pause:?}"
                ),
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn ask<Q: prost::Message, A: prost::Message + Default>(
        &self,
        method: &Rpc<Q, A>,
        request: &Q,
    ) -> Result<A, Trouble> {
        let limit = self.flags.request_timeout;
        match timeout(limit, self.client.ask_idempotent(method, request)).await {
            Ok(answer) => answer.map_err(|failure| self.trouble(&failure)),
            Err(_) => Err(Trouble::Passing(format!("no answer in {limit:?}"))),
        }
    }

    fn trouble(&self, failure: &Failure) -> Trouble {
        let text = error_text(&failure.status);
        match failure.status.code() {
            _ if self.client.is_passing(failure) => Trouble::Passing(text),
            Code::DeadlineExceeded => Trouble::Passing(text),
            _ => Trouble::Final(format!("the discovery service refuses: {text}")),
        }
    }

    async fn size(&self) -> Result<usize, Trouble> {
        let key = format!("{ROOT}/{}/_config/size", self.flags.token);
        let request = pb::RangeRequest { key: key.clone().into(), ..Default::default() };
        let answer = self.ask(&method::RANGE, &request).await?;
        let Some(pair) = answer.kvs.first() else {
            return Err(Trouble::Final(format!(
                "discovery: size key not found: put the number of members there first: etcdctl put {key} 3"
            )));
        };
        let text = String::from_utf8_lossy(&pair.value);
        text.parse().ok().filter(|size| *size > 0).ok_or_else(|| {
            Trouble::Final(format!("discovery: size key is bad: {key} is {text:?}, not a number"))
        })
    }

    /// The first members to register, at most `size`, and the revision at which they were read.
    async fn members(&self, size: usize) -> Result<(Vec<Entry>, i64), Trouble> {
        let prefix = self.prefix();
        let request = pb::RangeRequest {
            range_end: prefix_end(prefix.as_bytes()).into(),
            key: prefix.into(),
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..Default::default()
        };
        let answer = self.ask(&method::RANGE, &request).await?;
        let revision = answer.header.map_or(0, |header| header.revision);
        let entries = answer.kvs.into_iter().filter_map(|pair| {
            let urls = String::from_utf8_lossy(&pair.value).trim().to_owned();
            let key = String::from_utf8_lossy(&pair.key).into_owned();
            if !urls.contains('=') {
                warn!(key, value = urls, "this is no member; it is left out");
                return None;
            }
            Some(Entry { key: pair.key.to_vec(), urls })
        });
        let mut entries: Vec<Entry> = entries.collect();
        let own = entries.iter().position(|entry| entry.key == self.key.as_bytes());
        if own.unwrap_or(entries.len()) >= size {
            return Err(Trouble::Final(format!(
                "discovery: cluster is full: {size} members have registered with the token {:?}; a new cluster needs \
                 a new token, and a further member joins with --initial-cluster-state=existing",
                self.flags.token
            )));
        }
        entries.truncate(size);
        Ok((entries, revision))
    }

    async fn register(&self) -> Result<(), Trouble> {
        let (key, value) = (self.key.clone().into(), self.own.clone().into());
        let request = pb::PutRequest { key, value, ..Default::default() };
        self.ask(&method::PUT, &request).await.map(drop)
    }

    fn prefix(&self) -> String {
        format!("{ROOT}/{}/members/", self.flags.token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_settings::config::{Command, Config, Discovery};

    #[test]
    fn the_client_gets_the_user_and_the_authority_of_the_flags() {
        let flags = "token=t endpoints=a:1 user=m1 password=cHc= cacert=/no/ca.crt";
        let flags: Vec<_> = flags.split(' ').map(|flag| format!("--discovery-{flag}")).collect();
        let Ok(Command::Run(config)) = Config::parse(&flags, &[]) else { panic!("{flags:?}") };
        let Some(Discovery::Service(service)) = &config.discovery else { panic!("no service") };
        let Caller::User(name, password) = options(service).caller else { panic!("no user") };
        assert_eq!((&name[..], &password.0[..]), (&b"m1"[..], &b"cHc="[..]));
        let error = client(service).expect_err("the authority's file is missing");
        assert!(error.text.contains("--cacert /no/ca.crt"), "{error}");
    }
}
