//! Tests of the client over the network. This file also reruns the tests of the in-process client.
#![expect(clippy::duplicate_mod, reason = "the same tests run through both ways")]

#[path = "calls.rs"]
mod calls;
#[path = "locks.rs"]
mod locks;

use std::error::Error as _;

use holdfast_server::{Client, Cluster, Config, ConfigError, Endpoints, Error, Member, Tls};

use crate::{FREE_PORT, Outcome};

async fn start(config: Config) -> Result<(Member, Client), Error> {
    let member = Member::start(config.listen_clients(FREE_PORT)).await?;
    let client = Client::connect(Endpoints::new(member.client_urls())).await?;
    Ok((member, client))
}

#[tokio::test]
async fn a_client_and_its_watch_go_on_at_the_next_endpoint() -> Outcome {
    let mut cluster = Cluster::start().await?;
    let client = Client::connect(cluster.client_urls().join(", ")).await?;
    let mut watch = client.watch("a").await?;
    cluster.stop(0).await?;
    assert_eq!(client.get("a").await?, None);
    client.put("a", "1").await?;
    assert_eq!(watch.next().await?.entry.value, "1");
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn mutual_tls_needs_the_certificate_of_the_client() -> Outcome {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("it is made");
    let [certificate, key] = ["own.crt", "own.key"].map(|name| folder.path().join(name));
    std::fs::write(&certificate, made.cert.pem()).expect("it is written");
    std::fs::write(&key, made.signing_key.serialize_pem()).expect("it is written");
    let config = Config::temporary().client_tls(Tls::new(&certificate, &key).trust(&certificate));
    let member = Member::start(config.listen_clients(FREE_PORT)).await?;

    let address = member.client_address().expect("it listens").to_string();
    let trusting = Endpoints::from(&address).trust(&certificate);
    Client::connect(trusting.clone().certificate(&certificate, &key)).await?.put("a", "1").await?;
    let (nameless, plain) = tokio::join!(Client::connect(trusting), Client::connect(&address));
    for (refused, advice) in [(nameless, "ertificate"), (plain, "https://")] {
        let Err(Error::Unavailable { reason }) = refused else { panic!("{refused:?}") };
        assert!(reason.starts_with(&address) && reason.contains(advice), "{reason}");
    }
    Ok(())
}

#[tokio::test]
async fn wrong_endpoints_are_named_at_once() {
    for (endpoints, named) in [
        (Endpoints::from(" , "), "no endpoint"),
        (Endpoints::from("http://root:se,cret@127.0.0.1:1"), "with_user"),
        (Endpoints::from("ftp://127.0.0.1:1"), "ftp is not supported"),
        (Endpoints::from("127.0.0.1:1").trust("no-such.crt"), "the authority no-such.crt"),
        (Endpoints::from("http://127.0.0.1:1").trust("ca.crt"), "use https"),
    ] {
        let shown = format!("{endpoints:?}");
        let error = Client::connect(endpoints).await.expect_err("it is wrong");
        assert!(!format!("{shown} {error:?}").contains("cret"), "{shown} {error:?}");
        let source = error.source().and_then(|source| source.downcast_ref::<ConfigError>());
        assert!(source.is_some_and(|source| source.to_string().contains(named)), "{error}");
    }
}
