//! Clusters whose members stop and return.

use std::net::TcpStream;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_server::{Cluster, Config, Error, Get, Tls, Txn};

use crate::{BRIEF, LONG, Outcome, channel, flags, listed};

#[tokio::test]
async fn a_client_its_watch_and_its_lock_survive_the_loss_of_each_member() -> Outcome {
    let mut cluster = Cluster::start().await?;
    let (client, urls) = (cluster.client(), cluster.client_urls());
    let mut watch = client.watch("a").await?;
    let lock = client.lock("door", LONG).await?;
    for round in 0..6 {
        let index = round % 3;
        if round < 3 {
            cluster.kill(index).await?
        } else {
            cluster.stop(index).await?
        }
        assert_ne!(cluster.leader().await?, index);
        client.put("a", round.to_string()).await?;
        cluster.restart(index).await?;
        let returned = cluster.member(index).expect("it runs");
        assert_eq!(returned.client_urls(), &urls[index..=index]);
        let own = listed(&returned.client(), Get::new("a").serializable()).await?;
        assert_eq!(own, format!("a={round}"), "a ready member has caught up");
    }
    for round in 0..6 {
        assert_eq!(watch.next().await?.entry.value, round.to_string());
    }
    assert!(client.txn(Txn::new().when(lock.is_held())).await?.succeeded);

    drop(cluster);
    assert_eq!(client.put("a", "late").await, Err(Error::Stopped));
    assert_eq!(watch.next().await, Err(Error::Stopped));
    Ok(())
}

#[tokio::test]
async fn a_cluster_returns_after_the_loss_of_all_members() -> Outcome {
    let mut cluster = Cluster::start().await?;
    let client = cluster.client();
    client.put("a", "1").await?;
    let address = cluster.member(0).and_then(|member| member.client_address()).expect("it listens");
    for index in 0..cluster.size() {
        cluster.kill(index).await?;
    }
    assert!(cluster.member(0).is_none() && TcpStream::connect(address).is_err());
    assert!(matches!(cluster.leader().await, Err(Error::Unavailable { .. })));
    assert_eq!(client.with_timeout(BRIEF).get("a").await, Err(Error::Timeout));
    for index in [2, 0, 1] {
        cluster.restart(index).await?;
    }
    assert_eq!(listed(&client, "a").await?, "a=1");
    Ok(())
}

#[tokio::test]
async fn members_talk_over_tls() -> Outcome {
    let template = Config::temporary().peer_tls(Tls::self_signed());
    let cluster = Cluster::start_with(2, template).await?;
    let mut members = pb::ClusterClient::new(channel(&cluster.client_urls()[1]).await);
    let list = members.member_list(pb::MemberListRequest::default()).await.expect("it lists");
    let urls: Vec<_> =
        list.into_inner().members.into_iter().flat_map(|one| one.peer_ur_ls).collect();
    assert!(urls.len() == 2 && urls.iter().all(|url| url.starts_with("https://")), "{urls:?}");
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_removed_member_reports_its_removal_through_its_handle() -> Outcome {
    let timing = ["--heartbeat-interval=10", "--election-timeout=200"];
    let template = flags(&[timing[0], timing[1], "--strict-reconfig-check=false"]);
    let mut cluster = Cluster::start_with(3, template).await?;
    let leader = cluster.leader().await?;
    let index = (leader + 1) % 3;
    let removed = cluster.member(index).expect("it runs");
    let request = pb::MemberRemoveRequest { id: removed.id().expect("it is ready").0 };
    let mut members = pb::ClusterClient::new(channel(&cluster.client_urls()[leader]).await);
    members.member_remove(request).await.expect("it is removed");

    assert!(matches!(removed.failed().await, Error::Removed(_)));
    assert_eq!(removed.client().get("a").await, Err(Error::Stopped));
    assert!(matches!(cluster.stop(index).await, Err(Error::Removed(_))));
    drop(cluster.restart(index).await);
    cluster.restart_all(BRIEF).await?;
    cluster.client().put("a", "1").await.map(drop)
}
