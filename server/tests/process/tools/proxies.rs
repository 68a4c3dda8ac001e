//! Tests of `holdfast gateway` with real processes. The tests of `grpc-proxy` use [`Proxy`], too.

use holdfast_host::discovery::dns::NAME_SERVER;
use holdfast_jepsen::client;
use holdfast_storage::disk::rename_file;
use pb::KvClient;
use tonic::transport::Channel;

use crate::proto::etcdserverpb as pb;
use crate::rig::name_server::NameServer;
use crate::rig::{Cluster, Server, ctl_at, get, has_all, holdfast, poll, put};

pub(crate) struct Proxy {
    /// A harness cluster of size one, in which the proxy runs instead of a member.
    pub cluster: Cluster,
}

impl Proxy {
    pub(crate) fn prepare(name: &str) -> Proxy {
        Proxy { cluster: Cluster::with_flags(name, 1, &[]) }
    }

    pub(crate) fn address(&self) -> String {
        self.cluster.layout.client_address(0).to_string()
    }

    pub(crate) fn start(&mut self, kind: &str, flags: &[&str], name_server: Option<&NameServer>) {
        let mut command = holdfast(&[kind, "start", "--listen-addr", &self.address()]);
        command.args(flags).envs(name_server.map(|it| (NAME_SERVER, it.address.to_string())));
        self.cluster.start_as(0, &mut command);
    }

    /// The output of a proxy that refuses to start.
    pub(crate) fn refuses(
        &mut self,
        kind: &str,
        flags: &[&str],
        name_server: Option<&NameServer>,
    ) -> String {
        self.start(kind, flags, name_server);
        self.cluster.ends(0, 1, &[])
    }

    pub(crate) async fn channel(&self) -> Channel {
        client::channel(&self.cluster.client_url(0)).await.expect("it listens")
    }

    /// A client that has reached a member through the proxy.
    pub(crate) async fn try_kv(&self) -> Option<KvClient> {
        let channel = client::channel(&self.cluster.layout.client_url(0)).await.ok()?;
        let mut kv = KvClient::new(channel);
        kv.range(get("ready")).await.ok().map(|_| kv)
    }

    /// Like `try_kv`, but waits until a member can be reached.
    pub(crate) async fn kv(&self) -> KvClient {
        let kv = poll("a member is reached", async || self.try_kv().await, Option::is_some).await;
        kv.expect("it is reached")
    }
}

#[tokio::test]
async fn a_gateway_leads_to_a_member_that_is_up() {
    let mut server = Server::start("behind-gateway", &[]).await;
    let mut gateway = Proxy::prepare("gateway");
    // Nobody listens at the second address.
    let endpoints = format!("{},127.0.0.1:1", server.layout.client_url(0));
    gateway.start("gateway", &["--endpoints", &endpoints, "--retry-delay=1h"], None);
    gateway.cluster.says(0, "ready to proxy client requests").await;
    for value in ["1", "2", "3"] {
        gateway.kv().await.put(put("a", value)).await.expect("it is forwarded");
    }
    gateway.cluster.says(0, "deactivated endpoint").await;
    server.kill();
    assert!(gateway.try_kv().await.is_none(), "all are down");
    server.restart().await;
    let found = gateway.kv().await.range(get("a")).await.expect("it is tried again");
    assert_eq!(found.into_inner().kvs[0].value, "3");
    let own = gateway.address();
    let said = gateway.refuses("gateway", &["--endpoints", &own], None);
    has_all(&said, &["should not resolve to the gateway listen addr"]);
    let said = gateway.refuses("gateway", &["--endpoints=unix:///run/etcd.sock"], None);
    has_all(&said, &["unix:///run/etcd.sock", "connects to host:port"]);
}

fn serve_both_schemes(cluster: &mut Cluster) {
    let address = cluster.layout.client_address(0);
    let urls = format!("--listen-client-urls=http://{address},https://{address}");
    cluster.layout.flags.extend([urls, "--auto-tls".to_owned()]);
}

/// Starts a gateway for the first member of each cluster.
async fn gateway_of(name: &str, clusters: [&Cluster; 2]) -> Proxy {
    let (mut gateway, urls) = (Proxy::prepare(name), clusters.map(|it| it.client_url(0)));
    gateway.start("gateway", &["--endpoints", &urls.join(",")], None);
    gateway.cluster.says(0, "ready to proxy client requests").await;
    gateway
}

fn put_through(gateway: &Proxy, scheme: &str) -> (bool, String) {
    let url = format!("{scheme}://{}", gateway.address());
    ctl_at(&url, &["--insecure-skip-tls-verify", "put", "a", "1"])
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_gateway_skips_a_member_with_tls_that_is_not_ready() {
    let mut lonely = Cluster::prepare("gateway-lonely", 2);
    let mut healthy = Server::prepare("gateway-ready", &[]);
    [&mut lonely, &mut healthy.cluster].into_iter().for_each(serve_both_schemes);
    lonely.start(0);
    healthy.restart().await;
    drop(lonely.channel(0).await);
    let gateway = gateway_of("gateway-beside-lonely", [&lonely, &healthy]).await;
    let is_served = || put_through(&gateway, "https").0;
    // The gateway picks members round-robin. On busy cores the healthy one may answer too late for a call.
    assert!((0..4).any(|_| is_served() && is_served()), "every second call fails");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_gateway_skips_a_member_that_serves_no_clients() {
    let mut servers = ["gateway-fenced", "gateway-healthy"].map(|name| Server::prepare(name, &[]));
    for server in &mut servers {
        serve_both_schemes(server);
        server.restart().await;
    }
    let [fenced, healthy] = &mut servers;
    let aside = fenced.layout.dir.join("aside");
    rename_file(&fenced.layout.member_dir(0), &aside).expect("is moved");
    fenced.says("is not the one that this member has opened").await;
    let gateway = gateway_of("gateway-beside-fence", [fenced, healthy]).await;
    // The gateway picks members round-robin. On busy cores the healthy one may answer too late for a call.
    for scheme in ["http", "https"] {
        let served = (0..8).filter(|_| put_through(&gateway, scheme).1.contains("OK")).count();
        assert!(served > 4, "{served} of 8 calls over {scheme}");
    }
    healthy.kill();
    has_all(&put_through(&gateway, "http").1, &["this member is fenced"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_gateway_finds_members_by_srv_records() {
    let server = Server::start("behind-records", &[]).await;
    let port = server.port();
    let names = NameServer::start(&[("_etcd-client._tcp.one.test", 0, 0, port, "localhost")]);
    let mut gateway = Proxy::prepare("gateway-records");
    let flags = ["--discovery-srv=one.test", "--insecure-discovery"];
    let said = gateway.refuses("gateway", &flags[..1], Some(&names));
    has_all(&said, &["there is no --insecure-discovery", "none of the discovered endpoints"]);
    let unchecked = [flags[0], flags[1], "--trusted-ca-file=c"];
    has_all(&gateway.refuses("gateway", &unchecked, Some(&names)), &["a gateway checks no client"]);
    gateway.start("gateway", &flags, Some(&names));
    gateway.kv().await.put(put("a", "1")).await.expect("it is forwarded");
    let said = gateway.refuses("gateway", &["--discovery-srv=two.test"], Some(&names));
    has_all(&said, &["dns lookup errors", "_etcd-client._tcp.two.test"]);
}
