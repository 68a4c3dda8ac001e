//! Tests of how the members of a new cluster, and clients, find each other: by SRV records, and by
//! another cluster that members register with.

use std::process::Command;

use holdfast_host::discovery::clients::endpoints;
use holdfast_host::discovery::dns::{NAME_SERVER, Resolver};
use pb::{ClusterClient, KvClient};

use crate::proto::etcdserverpb as pb;
use crate::rig::name_server::NameServer;
use crate::rig::{Cluster, Server, binary, ctl, ctl_lines, put};
use crate::security::users::log_in;

#[tokio::test]
async fn srv_records_of_a_domain_give_the_client_endpoints() {
    let server = NameServer::start(&[
        ("_etcd-client._tcp.one.test", 0, 0, 2379, "plain.one.test"),
        ("_etcd-client-ssl._tcp.one.test", 2, 0, 2379, "b.one.test"),
        ("_etcd-client-ssl._tcp.one.test", 1, 0, 12379, "a.one.test"),
        ("_etcd-client-prod._tcp.one.test", 0, 0, 1, "prod.one.test"),
        ("_etcd-client._tcp.gone.test", 0, 0, 1, "."),
    ]);
    let resolver = Resolver::at(server.address);
    let urls = async |domain: &str, name: &str| {
        let found = endpoints(&resolver, domain, name).await?;
        Ok::<_, String>(found.iter().map(|endpoint| endpoint.url()).collect::<Vec<_>>())
    };
    let all = ["https://a.one.test:12379", "https://b.one.test:2379", "http://plain.one.test:2379"];
    assert_eq!(urls("one.test", "").await, Ok(all.map(str::to_owned).to_vec()));
    assert_eq!(urls("one.test", "prod").await, Ok(vec!["http://prod.one.test:1".to_owned()]));
    let none = |service: &str| format!("SRV records of _{service}._tcp.gone.test: there are none");
    let error =
        format!("dns lookup errors: {} and {}", none("etcd-client-ssl"), none("etcd-client"));
    assert_eq!(urls("gone.test", "").await, Err(error));
    let error = urls("a..b", "").await.expect_err("it is no name");
    assert!(error.contains("_etcd-client-ssl._tcp.a..b is no name"), "{error}");
}

#[tokio::test]
async fn a_long_dns_answer_is_fetched_over_tcp() {
    let name = "_cut._tcp.test";
    let hosts: Vec<String> = (0..200).map(|at| format!("host-{at}.long.test")).collect();
    let rows: Vec<_> = hosts.iter().map(|host| (name, 0, 0, 2379, host.as_str())).collect();
    let server = NameServer::start(&rows);
    let found = Resolver::at(server.address).services("cut", "test").await;
    assert_eq!(found.map(|found| found.len()), Ok(200));
}

/// Starts a member whose flags do not list the initial cluster.
fn start(cluster: &mut Cluster, at: usize, flags: &[&str], name_server: Option<&NameServer>) {
    let mut command = cluster.command(at);
    command.envs(name_server.map(|server| (NAME_SERVER, server.address.to_string())));
    // An empty list counts as none.
    cluster.start_as(at, command.arg("--initial-cluster=").args(flags));
}

/// Writes through a member. Returns the names of all members.
async fn names(cluster: &Cluster, at: usize) -> Vec<String> {
    let channel = cluster.channel(at).await;
    KvClient::new(channel.clone()).put(put("a", "1")).await.expect("there is a quorum");
    let list = ClusterClient::new(channel).member_list(pb::MemberListRequest::default()).await;
    let list = list.expect("it knows its cluster").into_inner().members;
    let mut names: Vec<String> = list.into_iter().map(|member| member.name).collect();
    names.sort();
    names
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn members_find_each_other_by_srv_records() {
    let mut cluster = Cluster::prepare("by-records", 3);
    let ports: Vec<u16> = cluster.layout.ports.iter().map(|(_, peer)| *peer).collect();
    let service = "_etcd-server-prod._tcp.one.test";
    let server = NameServer::start(&[0, 1].map(|at| (service, 0, 0, ports[at], "localhost")));
    let flags = ["--discovery-srv=one.test", "--discovery-srv-name=prod"];
    start(&mut cluster, 0, &flags, Some(&server));
    start(&mut cluster, 1, &flags, Some(&server));
    assert_eq!(names(&cluster, 1).await, ["m1", "m2"]);
    start(&mut cluster, 2, &flags, Some(&server));
    let missing = "cannot find local etcd member \\\"m3\\\" in SRV records";
    cluster.ends(2, 1, &[missing, "0=http://localhost:"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn members_find_each_other_through_another_cluster() {
    let mut service = Server::start("registry", &[]).await;
    let size = put("/_etcd/registry/abc/_config/size", "2");
    service.kv().await.put(size).await.expect("it serves");
    service.kill();
    let url = service.layout.client_url(0);
    let endpoints = format!("--discovery-endpoints={url}");
    let flags = ["--discovery-token=abc", &endpoints, "--discovery-request-timeout=500ms"];
    let mut cluster = Cluster::prepare("by-registry", 3);
    start(&mut cluster, 0, &flags, None);
    cluster.says(0, "the discovery service is asked again").await;
    service.restart().await;
    cluster.says(0, "waiting for peers from discovery service").await;
    // The member has no data yet, so it registers again.
    start(&mut cluster, 0, &flags, None);
    start(&mut cluster, 1, &flags, None);
    assert_eq!(names(&cluster, 0).await, ["m1", "m2"]);
    start(&mut cluster, 2, &flags, None);
    cluster.ends(2, 1, &["discovery: cluster is full: 2 members have registered"]);
    let unknown = ["--discovery-token=other", &endpoints];
    start(&mut cluster, 2, &unknown, None);
    cluster.ends(2, 1, &["size key not found", "/_etcd/registry/other/_config/size 3"]);
    // A member with data does not ask the discovery service.
    service.kill();
    start(&mut cluster, 0, &flags, None);
    assert_eq!(names(&cluster, 0).await, ["m1", "m2"]);
}

#[tokio::test]
async fn a_configuration_file_gives_the_auth_token_for_the_discovery_cluster() {
    let service = Server::start("registry-users", &["--bcrypt-cost=4"]).await;
    ctl(&service, &["put", "/_etcd/registry/abc/_config/size", "1"]);
    ctl_lines(&service, &["user add root:pw", "auth enable"]);
    let token = log_in(&service.channel().await, "root", "pw").await.expect("the right password");
    let mut cluster = Cluster::prepare("by-token", 1);
    let (client, peer) = (cluster.client_url(0), cluster.peer_url(0));
    let settings = serde_json::json!({
        "name": "m1",
        "data-dir": cluster.layout.data_dir(0),
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "discovery-config": {
            "token": "abc",
            "client": { "endpoints": [service.layout.client_url(0)], "auth": { "token": token } },
        },
    });
    let file = cluster.layout.dir.join("etcd.json");
    std::fs::write(&file, settings.to_string()).expect("is written");
    cluster.start_as(0, Command::new(binary()).arg("--config-file").arg(&file));
    assert_eq!(names(&cluster, 0).await, ["m1"]);
    assert!(!cluster.layout.log_text(0).contains(&token), "the log has no token");
}
