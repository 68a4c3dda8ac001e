//! Tests of `make-mirror` between two clusters. The member of each is stopped for a while.

use std::net::TcpListener;

use holdfast_cli::ctl::Session;
use holdfast_cli::ctl::commands::mirror::Names;
use holdfast_cli::ctl::settings::Settings;
use rustix::process::Signal;

use crate::world::{Cluster, Ended, Running};

fn start(source: &Cluster, destination: &Cluster, flags: &[&str]) -> Running {
    let url = destination.members.client_url(0);
    source.start_ctl(0, &[&["make-mirror", &url], flags].concat())
}

fn put(cluster: &Cluster, pairs: &[(&str, &str)]) {
    for (key, value) in pairs {
        assert_eq!(cluster.ctl(&["put", key, value], "").text(), "OK\n");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_mirror_goes_on_after_lost_connections_and_a_compaction() {
    let (mut source, mut there) = (Cluster::start("source", 1), Cluster::start("mirror", 1));
    put(&there, &[("/b/own", "0")]);
    put(&source, &[("/a/1", "one"), ("/a/2", "two"), ("/x", "not this")]);
    let mirror = start(&source, &there, &["--prefix=/a/", "--dest-prefix=/b/", "--max-txn-ops=1"]);
    let all = ["get", "", "--prefix"];
    there.until(&all, "/b/1\none\n/b/2\ntwo\n/b/own\n0\n");
    let both = "\nput /a/3 three\nput /a/4 four\ndel /a/1\n\n\n";
    assert!(source.ctl(&["txn"], both).text().starts_with("SUCCESS"));
    there.until(&all, "/b/2\ntwo\n/b/3\nthree\n/b/4\nfour\n/b/own\n0\n");

    there.restart(&[]);
    put(&source, &[("/a/2", "new")]);
    there.until(&all, "/b/2\nnew\n/b/3\nthree\n/b/4\nfour\n/b/own\n0\n");

    // Compact while the mirror is stopped, so that its watch cannot replay the missed changes.
    mirror.signal(Signal::STOP);
    source.restart(&[]);
    assert_eq!(source.ctl(&["del", "/a/3"], "").text(), "1\n");
    put(&source, &[("/a/2", "newer"), ("/a/5", "five"), ("/a/2", "newest")]);
    let header = source.ctl(&["get", "/x", "-w", "fields"], "");
    let revision = header.text().lines().find_map(|line| line.strip_prefix("\"Revision\" : "));
    let revision = revision.expect("a header has one");
    assert_eq!(source.ctl(&["compaction", revision], "").code, 0);
    mirror.signal(Signal::CONT);
    there.until(&all, "/b/2\nnewest\n/b/4\nfour\n/b/5\nfive\n/b/own\n0\n");
    put(&source, &[("/a/5", "six")]);
    there.until(&all, "/b/2\nnewest\n/b/4\nfour\n/b/5\nsix\n/b/own\n0\n");
    mirror.terminate();
    let said = mirror.end().err;
    assert!(said.contains("the source was compacted: all keys are copied again\n"), "{said}");

    let Ended { code, err, .. } = start(&source, &there, &["--rev=2"]).end();
    let gone = "Error: etcdserver: mvcc: required revision has been compacted\n";
    assert_eq!((code, err.as_str()), (1, gone), "without all keys nobody knows which are gone");
    let Ended { code, err, .. } = start(&source, &source, &["--dest-prefix=copy/"]).end();
    assert!(code == 128 && err.contains("would be copied again"), "{err}");
    assert_eq!(source.ctl(&["get", "copy/", "--prefix"], "").text(), "", "nothing was written");
}

#[test]
fn two_clusters_with_the_same_id_are_told_apart() {
    // Both members advertise this address, as members with default flags do. Nobody calls it.
    let unused = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let peer = format!("http://{}", unused.local_addr().expect("it is bound"));
    let flags = [
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=m1={peer}"),
        "--initial-cluster-token=same".to_owned(),
    ];
    let [source, there] = ["twin-a", "twin-b"].map(|name| Cluster::start_with(name, 1, &flags));
    let header = ["get", "a", "-w", "json"];
    assert_eq!(source.ctl(&header, ""), there.ctl(&header, ""), "the ids are the same");
    put(&source, &[("a", "1")]);
    let _mirror = start(&source, &there, &[]);
    there.until(&["get", "a"], "a\n1\n");
    put(&source, &[("a", "2")]);
    there.until(&["get", "a"], "a\n2\n");
    for flags in [&[][..], &["--rev=2"]] {
        let Ended { code, err, .. } = start(&source, &source, flags).end();
        assert!(code == 128 && err.contains("would be copied again"), "{flags:?}: {err}");
    }
    for cluster in [&source, &there] {
        assert_eq!(cluster.ctl(&["lease", "list"], "").text(), "found 0 leases\n");
    }
}

#[test]
fn a_mirror_without_a_destination_says_so() {
    let source = Cluster::start("alone", 1);
    let ended = source.ctl(&["--command-timeout=300ms", "make-mirror", "127.0.0.1:1"], "");
    let said = "127.0.0.1:1: no connection: connection refused\n\
                Error: the destination 127.0.0.1:1: context deadline exceeded\n";
    assert_eq!((ended.code, ended.err.as_str()), (1, said));
}

#[tokio::test]
async fn a_mirror_waits_for_its_clusters_unless_a_limit_is_given() {
    let limit = async |args: &[&str], env| {
        let invocation = crate::parse(args).expect("they are understood");
        Settings::of(&mut Session { invocation, env }).await.expect("they fit").time.as_secs()
    };
    assert!(limit(&["make-mirror", "d"], vec![]).await > 24 * 3600);
    assert_eq!(limit(&["make-mirror", "d", "--command-timeout=5s"], vec![]).await, 5);
    let variable = crate::variable("ETCDCTL_COMMAND_TIMEOUT", b"7s");
    assert_eq!(limit(&["make-mirror", "d"], vec![variable]).await, 7);
}

#[test]
fn a_mirror_changes_only_the_prefix_of_a_key() {
    let names = |flags: &[&str]| {
        let run = crate::parse(&[&["make-mirror", "d"], flags].concat());
        Names::of(&run.expect("they are flags").flags)
    };
    let there = |flags: &[&str], key: &[u8]| {
        let names = names(flags).expect("they fit");
        (names.there(key).map(|name| name.to_vec()), names.is_circular())
    };
    assert_eq!(there(&[], b"\xff/a"), (Ok(b"\xff/a".to_vec()), true));
    assert_eq!(there(&["--prefix=a"], b"aba"), (Ok(b"aba".to_vec()), true));
    let moved = there(&["--prefix=a", "--dest-prefix=b"], b"aba");
    assert_eq!(moved, (Ok(b"bba".to_vec()), false));
    assert_eq!(there(&["--dest-prefix=b"], b"a"), (Ok(b"ba".to_vec()), true));
    let bare = ["--prefix=a", "--no-dest-prefix"];
    assert_eq!(there(&bare, b"aba").0, Ok(b"ba".to_vec()));
    let nothing = there(&bare, b"a").0.expect_err("no key is empty").to_string();
    assert_eq!(nothing, "Error: nothing is left of the key \"a\": use --dest-prefix\n");
    let both = names(&["--no-dest-prefix", "--dest-prefix=b"]).expect_err("they contradict");
    assert!(both.code == 128 && both.to_string().contains("cannot be set at the same time"));
}
