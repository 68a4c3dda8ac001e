//! Tests of the arguments that identify a member: its name, and its id in each printed form.

use holdfast_jepsen::harness::{Process, free_port};

use crate::world::Cluster;

fn start(name: &str) -> Cluster {
    Cluster::start_with(name, 1, &["--strict-reconfig-check=false".to_owned()])
}

/// Runs a command, and checks its exit code and a part of its output.
#[track_caller]
fn check(cluster: &Cluster, words: &str, code: i32, part: &str) {
    let ended = cluster.run(words);
    let said = format!("{}{}", ended.text(), ended.err);
    assert!(ended.code == code && said.contains(part), "{words}: {ended:?}");
}

fn id_of(cluster: &Cluster, name: &str) -> u64 {
    let list = cluster.run("member list");
    let line = list.text().lines().find(|line| line.split(", ").nth(2) == Some(name));
    let id = line.and_then(|line| u64::from_str_radix(line.split(',').next()?, 16).ok());
    id.unwrap_or_else(|| panic!("{name}: {list:?}"))
}

/// Adds a learner, and runs it until the cluster knows its name. Returns its id.
fn join(cluster: &Cluster, name: &str) -> u64 {
    let url = |()| format!("http://127.0.0.1:{}", free_port().expect("a port is free"));
    let [client, peer] = [(); 2].map(url);
    check(cluster, &format!("member add {name} --learner --peer-urls={peer}"), 0, "added");
    let id = id_of(cluster, "");
    let flags = format!(
        "--name={name} --listen-client-urls={client} --advertise-client-urls={client} \
         --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} \
         --initial-cluster=first={},{name}={peer} --initial-cluster-state=existing",
        cluster.members.peer_url(0)
    );
    let data = cluster.members.layout.data_dir(0).with_extension(name);
    let mut command = cluster.members.command(0);
    command.args(flags.split(' ')).arg("--data-dir").arg(&data);
    let list = cluster.run("member list");
    let started = format!("started, {name}, {peer}, {client}");
    let expected = list.text().replace(&format!("unstarted, , {peer}, "), &started);
    let _learner = Process::spawn(&mut command, &cluster.members.layout.log(1)).expect("it runs");
    cluster.until(&["member", "list"], &expected);
    id
}

#[test]
fn each_member_command_accepts_a_name_and_each_form_of_an_id() {
    let cluster = start("member-forms");
    let (id, url) = (id_of(&cluster, "m1"), cluster.members.peer_url(0));
    let hex = format!("{id:x}");
    for word in ["m1", &hex, &format!("n{hex}"), &format!("{id:#X}"), &id.to_string()] {
        check(&cluster, &format!("member update {word} --peer-urls={url}"), 0, &hex);
        check(&cluster, &format!("move-leader {word}"), 0, &format!("to {hex}"));
        check(&cluster, &format!("member promote {word}"), 1, "can only promote a learner");
        check(&cluster, &format!("member replace {word}"), 1, "member m1 is running");
        let step = cluster.run(&format!("takeover back --member={word}"));
        assert_eq!(step, cluster.run("takeover back --member=m1"));
    }
    check(&cluster, "takeover back --member=m9", 1, "no member has the name or id \"m9\"");
    check(&cluster, "member add m2 --learner --peer-urls=unix://missing:1", 0, "added");
    let learner = id_of(&cluster, "");
    check(&cluster, "member remove ", 128, "bad member ID arg");
    check(&cluster, "member remove m", 128, &format!("0x{hex} (\"m1\")"));
    check(&cluster, &format!("member remove n{:x}", learner >> 4), 128, "bad member ID arg");
    check(&cluster, "member remove 1f", 1, "Error: etcdserver: member not found");
    check(&cluster, &format!("member replace {learner}"), 1, "has never started");
    check(&cluster, &format!("member remove n{learner:x}"), 0, &format!("{learner:x} removed"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn an_ambiguous_name_or_id_removes_no_member() {
    let cluster = start("member-twins");
    let first = id_of(&cluster, "m1");
    let remove = |word: &str, id: u64| {
        check(&cluster, &format!("member remove {word}"), 0, &format!("{id:x} removed"));
    };
    for word in ["m1", &first.to_string()] {
        let twin = join(&cluster, word);
        check(&cluster, &format!("member remove {word}"), 128, "several members");
        check(&cluster, &format!("member replace {word}"), 1, "several members");
        remove(&format!("{twin:#x}"), twin);
    }
    // Scripts for etcdctl rely on hexadecimal ids.
    let twin = join(&cluster, &format!("{first:x}"));
    check(&cluster, &format!("move-leader {first:x}"), 0, &format!("to {first:x}"));
    remove(&twin.to_string(), twin);
    // This name is also a hexadecimal number.
    remove("db3", join(&cluster, "db3"));
    assert_eq!(cluster.run("member list").text().lines().count(), 1);
}
