//! Tests of `holdfast ctl` against a member: messages and exit codes are etcdctl's.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use holdfast_cli::ctl::command_line::Parsed;
use holdfast_cli::ctl::commands::check;
use holdfast_cli::ctl::settings::Settings;
use holdfast_cli::ctl::{Session, command_line};
use holdfast_host::discovery::dns::NAME_SERVER;

use crate::proto::etcdserverpb as pb;
use crate::rig::name_server::NameServer;
use crate::rig::{Server, get, holdfast, lossy, parsed, printed, range, read, until_count};

/// The exit code, and what was printed to standard output and to standard error.
fn ctl(server: &Server, args: &[&str], input: &str) -> (Option<i32>, String, String) {
    let mut command = holdfast(&["ctl", "--endpoints", &server.layout.client_url(0)]);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the binary runs");
    let mut stdin = child.stdin.take().expect("it was asked for");
    // Fails if the command reads no input and has ended already.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    (output.status.code(), lossy(&output.stdout), lossy(&output.stderr))
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_prints_the_refusals_of_a_member() {
    let server = Server::start("ctl", &[]).await;
    let many: String = (0..129).map(|at| format!("put k{at} v\n")).collect();
    let refusals: [(&[&str], &str, &str); 9] = [
        (&["put", "", "x"], "", "etcdserver: key is not provided"),
        (&["get", ""], "", "etcdserver: key is not provided"),
        (&["put", "big"], &"x".repeat(1_600_000), "etcdserver: request is too large"),
        (&["txn"], &format!("\n{many}\n\n"), "etcdserver: too many operations in txn request"),
        (&["txn"], "\nput a 1\nput a 2\n\n\n", "etcdserver: duplicate key given in txn request"),
        (&["put", "a", "1", "--lease=4d"], "", "etcdserver: requested lease not found"),
        (
            &["lease", "revoke", "4d"],
            "",
            "failed to revoke lease (etcdserver: requested lease not found)",
        ),
        (&["get", "a", "--rev=99"], "", "etcdserver: mvcc: required revision is a future revision"),
        (&["compaction", "99"], "", "etcdserver: mvcc: required revision is a future revision"),
    ];
    for (args, input, sentence) in refusals {
        let wanted = (Some(1), String::new(), format!("Error: {sentence}\n"));
        assert_eq!(ctl(&server, args, input), wanted, "{args:?}");
    }
    // A range that is empty is no error.
    done(&server, "get b a", "");
    let told = ctl(&server, &["lease", "timetolive", "4d"], "");
    assert_eq!(told.1, "lease 000000000000004d already expired\n");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_runs_the_maintenance_commands() {
    let server = Server::start("ctl-maintenance", &[]).await;
    let url = server.layout.client_url(0);
    done(&server, "alarm list", "");
    let mut client = server.maintenance(0).await;
    let action = pb::alarm_request::AlarmAction::Activate.into();
    let request = pb::AlarmRequest { action, member_id: 7, alarm: 1 };
    client.alarm(request).await.expect("is raised");
    let line = "memberID:7 alarm:NOSPACE\n";
    done(&server, "alarm list", line);
    let json = ctl(&server, &["alarm", "list", "-w", "json"], "").1;
    assert!(json.ends_with("\"alarms\":[{\"memberID\":7,\"alarm\":1}]}\n"), "{json}");
    done(&server, "alarm disarm", line);
    done(&server, "alarm disarm", "");
    let told = ctl(&server, &["defrag"], "");
    let begin = format!("Finished defragmenting etcd member[{url}]. took ");
    assert!(told.0 == Some(0) && told.1.starts_with(&begin), "{told:?}");
    ctl(&server, &["put", "alice", "0"], "");
    let hash = client.hash_kv(pb::HashKvRequest { revision: 2 }).await.expect("is answered");
    done(&server, "endpoint hashkv", &format!("{url}, {}, 2\n", hash.into_inner().hash));
    let path = server.path("saved.snapshot");
    let told = ctl(&server, &["snapshot", "save", &path], "");
    let line = format!("Snapshot saved at {path}\nServer version 3.7.0\n");
    assert_eq!((told.0, told.1), (Some(0), line));
    let logged = Vec::from_iter(told.2.lines().map(|line| parsed(line)["msg"].take()));
    let of_etcdctl = [
        "created temporary db file",
        "opened snapshot stream; downloading",
        "fetching snapshot",
        "completed snapshot read; closing",
        "fetched snapshot",
        "saved",
    ];
    assert_eq!(logged, of_etcdctl);
    let saved = std::fs::read(&path).expect("is there");
    assert_eq!(saved.len() % 512, 32);
    fails(&server, "move-leader 1", 1, "etcdserver: bad leader transferee");
    fails(&server, "move-leader", 128, "move-leader command needs 1 argument");
    fails(&server, "snapshot save", 128, "snapshot save expects one argument <filename>");
    fails(&server, "elect post", 128, "no proposal argument but -l not set");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_holds_a_lock_for_a_command_and_gives_it_back() {
    let server = Server::start("ctl-lock", &[]).await;
    let script = "echo $ETCD_LOCK_KEY; exit 3";
    let told = ctl(&server, &["lock", "door", "--", "sh", "-c", script], "");
    assert!(told.1.starts_with("door/") && told.0 == Some(3), "{told:?}");
    assert_eq!(server.read(get(told.1.trim_end())).await.count, 0);
    done(&server, "lock door true", "");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_leads_until_a_signal_and_resigns() {
    let server = Server::start("ctl-elect", &[]).await;
    let mut command =
        holdfast(&["ctl", "--endpoints", &server.client_url(0), "elect", "post", "me"]);
    let child = command.stdout(Stdio::piped()).spawn().expect("the binary runs");
    let kv = server.kv().await;
    until_count(&kv, range("post/", "post0"), 1).await;
    // By now `ctl` has printed its key and waits for the signal. An earlier signal would only end
    // its wait for the leadership.
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    let kill = Command::new("kill").args(["-TERM", &child.id().to_string()]).status();
    assert!(kill.expect("there is kill").success());
    let output = child.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{output:?}");
    assert!(said.starts_with("post/") && said.ends_with("\nme\n"), "{said:?}");
    assert_eq!(read(&kv, range("post/", "post0")).await.count, 0);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_manages_users_and_roles() {
    let server = Server::start("ctl_users", &["--bcrypt-cost=4"]).await;
    let done = |line: &str, printed: &str| done(&server, line, printed);
    let fails = |line: &str, code: i32, sentence: &str| fails(&server, line, code, sentence);
    done("auth status", "Authentication Status: false\nAuthRevision: 1\n");
    fails("auth enable", 1, "etcdserver: root user does not exist");
    done("user add root:r", "User root created\n");
    done("user add bob --new-user-password=b", "User bob created\n");
    done("user add ann --no-password", "User ann created\n");
    let said = ctl(&server, &["user", "add", "eve", "--interactive=false"], "pass word\n");
    assert_eq!(said, (Some(0), "User eve created\n".to_owned(), String::new()));
    fails("user add :x", 128, "empty user name is not allowed");
    fails("user add bob:b", 1, "etcdserver: user name already exists");
    fails("user add", 128, "user add command requires user name as its argument");
    done("user list", "ann\nbob\neve\nroot\n");
    done("user delete eve", "User eve deleted\n");
    done("role add reader", "Role reader created\n");
    done("role grant-permission reader read a c", "Role reader updated\n");
    done("role grant-permission --prefix reader ReadWrite k", "Role reader updated\n");
    done("role grant-permission reader write z --from-key", "Role reader updated\n");
    done("role grant-permission reader write p", "Role reader updated\n");
    fails("role grant-permission reader all a", 128, "invalid permission type: all");
    fails(
        "role grant-permission reader read a b --prefix",
        128,
        "unexpected endkey argument with --prefix flag",
    );
    let reader = "Role reader\nKV Read:\n\t[a, c)\n\t[k, l) (prefix k)\nKV Write:\n\
                  \t[k, l) (prefix k)\n\tp\n\t[z, <open ended>\n";
    done("role get reader", reader);
    done("user grant-role bob reader", "Role reader is granted to user bob\n");
    done("user get bob", "User: bob\nRoles: reader\n");
    done("user get bob --detail", &format!("User: bob\n\n{reader}"));
    done("auth enable", "Authentication Enabled\n");
    ctl_logs_in(&server);
}

/// The second half of the test of users and roles. Authentication is on, and bob may read and write
/// keys that begin with k.
fn ctl_logs_in(server: &Server) {
    let done = |line: &str, printed: &str| done(server, line, printed);
    let fails = |line: &str, code: i32, sentence: &str| fails(server, line, code, sentence);
    fails("put a 1", 1, "etcdserver: user name is empty");
    let wrong = "etcdserver: authentication failed, invalid user ID or password";
    fails("--user bob:x put a 1", 2, wrong);
    fails("--user bob --password x put a 1", 2, wrong);
    let bare = "rpc error: code = Unknown desc = auth: authentication failed, \
                password was given for no password user";
    fails("--user ann:x get a", 2, bare);
    fails("--user bob:b put a 1", 1, "etcdserver: permission denied");
    done("--user bob --password b put k1 v", "OK\n");
    fails("--user bob:b user list", 1, "etcdserver: permission denied");
    fails("--auth-jwt-token nonsense get a", 1, "etcdserver: invalid auth token");
    let health = ctl(server, &["--user", "bob:b", "endpoint", "health"], "");
    assert!(health.0 == Some(0) && health.1.contains("is healthy"), "{health:?}");
    let root = |line: &str, printed: &str| done(&format!("--user root:r {line}"), printed);
    root("role get root", "Role root\nKV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>\n");
    root(
        "role revoke-permission reader a c",
        "Permission of range [a, c) is revoked from role reader\n",
    );
    root("role revoke-permission reader p", "Permission of key p is revoked from role reader\n");
    root(
        "role revoke-permission reader z --from-key",
        "Permission of range [z, <open ended> is revoked from role reader\n",
    );
    root("user revoke-role bob reader", "Role reader is revoked from user bob\n");
    let changed =
        ctl(server, &["--user", "root:r", "user", "passwd", "bob", "--interactive=false"], "new\n");
    assert_eq!(changed.1, "Password updated\n", "{changed:?}");
    root("role list", "reader\nroot\n");
    root("role delete reader", "Role reader deleted\n");
    let json = ctl(server, &["--user", "root:r", "-w", "json", "user", "get", "root"], "").1;
    assert!(json.ends_with(",\"roles\":[\"root\"]}\n"), "{json}");
    root("auth disable", "Authentication Disabled\n");
    // While authentication is off, passwords are ignored.
    done("--user nobody:x put a 1", "OK\n");
}

fn done(server: &Server, line: &str, printed: &str) {
    let wanted = (Some(0), printed.to_owned(), String::new());
    assert_eq!(ctl(server, &Vec::from_iter(line.split(' ')), ""), wanted, "{line}");
}

fn fails(server: &Server, line: &str, code: i32, sentence: &str) {
    let wanted = (Some(code), String::new(), format!("Error: {sentence}\n"));
    assert_eq!(ctl(server, &Vec::from_iter(line.split(' ')), ""), wanted, "{line}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_check_writes_its_keys_and_deletes_them_again() {
    let server = Server::start("ctl-check", &[]).await;
    let url = server.layout.client_url(0);
    fails(&server, "check perf --load xs", 4, "unknown load option xs");
    ctl(&server, &["put", "/etcdctl-check-perf/a\"", "1"], "");
    let text = "prefix \"/etcdctl-check-perf/\" has keys. Delete with 'etcdctl del --prefix \
                /etcdctl-check-perf/' first";
    fails(&server, "check perf", 3, text);
    let scale = ["check", "datascale", "--prefix=scale/", "--auto-compact", "--auto-defrag"];
    let (code, said, why) = ctl(&server, &scale, "");
    assert_eq!((code, why.as_str()), (Some(0), ""), "{said}");
    let lines: Vec<&str> = said.lines().collect();
    let begin = "Start data scale check for work load [10000 key-value pairs, 1024 bytes per \
                 key-value, 50 concurrent clients].";
    let (compacting, compacted) =
        ("Compacting with revision 10003", "Compacted with revision 10003");
    let defragmenting = format!("Defragmenting \"{url}\"");
    let defragmented = format!("Defragmented \"{url}\"");
    let wanted = [begin, compacting, compacted, &defragmenting, &defragmented];
    assert_eq!(lines[..5], wanted);
    let used = lines[5].strip_prefix("PASS: Approximate system memory used : ");
    let used =
        used.and_then(|rest| rest.strip_suffix(" MB.")).and_then(|mb| mb.parse::<f64>().ok());
    assert!(used.is_some() && lines.len() == 6, "{said}");
    assert_eq!(ctl(&server, &["get", "--prefix", "scale/"], "").1, "");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_finds_its_endpoints_by_dns() {
    let server = Server::start("ctl-dns", &[]).await;
    let port = server.port();
    let names = NameServer::start(&[
        ("_etcd-client._tcp.one.test", 0, 0, port, "localhost"),
        ("_etcd-client-b._tcp.one.test", 0, 0, port, "localhost"),
    ]);
    let run = |flags: &str, args: &[&str]| {
        let mut command = holdfast(&["ctl"]);
        command.args(flags.split_whitespace()).args(args);
        printed(command.env(NAME_SERVER, names.address.to_string()))
    };
    let done = (Some(0), "OK\n".to_owned());
    assert_eq!(run("--discovery-srv=one.test", &["put", "a", "1"]), done);
    assert_eq!(run("-d one.test --discovery-srv-name b", &["put", "a", "2"]), done);
    let (code, said) = run("-d one.test --insecure-discovery=false", &["get", "a"]);
    let expected = format!(
        "ignoring discovered insecure endpoint \"http://localhost:{port}\"\nError: no endpoint of \
         one.test has TLS: use --insecure-discovery, or name the --endpoints\n"
    );
    assert_eq!((code, said), (Some(1), expected));
    let (code, said) = run("-d two.test", &["get", "a"]);
    assert!(code == Some(1) && said.starts_with("Error: dns lookup errors: "), "{said}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_check_perf_keeps_to_its_rate_limit() {
    let server = Server::start("ctl-rate", &[]).await;
    let line = ["--endpoints", &server.layout.client_url(0), "check", "perf"];
    let line = line.map(|word| word.as_bytes().to_vec());
    let Ok(Parsed::Run(invocation)) = command_line::parse(&line) else { panic!("check perf") };
    let mut session = Session { invocation, env: Vec::new() };
    let settings = Settings::of(&mut session).await.expect("flags in order");
    let clients = [settings.connect().await, settings.connect().await].map(|one| one.expect("up"));
    let rate = check::Rate { limit: 200, clients: 2, time: Duration::from_secs(1) };
    let stats = check::put_at(&clients, b"rate/", rate).await;
    assert!(stats.errors.is_empty() && stats.total >= Duration::from_millis(900), "{stats:?}");
    // Up to 200 puts, plus a few because the clock is coarse. A busy machine makes fewer.
    assert!((20..=203).contains(&stats.latencies.len()), "{}", stats.latencies.len());
    let count = server.read(range("rate/", "rate0")).await.count as usize;
    assert_eq!(count, stats.latencies.len(), "each put has a key of its own");
}

#[tokio::test]
async fn ctl_get_prints_the_same_with_and_without_stream() {
    let server = Server::start("ctl-stream", &[]).await;
    let puts: String = (0..100).map(|at| format!("put k{at:03} {at}\n")).collect();
    ctl(&server, &["txn"], &format!("\n{puts}\n\n"));
    for options in [&["--prefix", "k"][..], &["--prefix", "k", "--limit=37"], &["k001"], &["none"]]
    {
        for format in ["simple", "json"] {
            let plain = [&["get", "-w", format], options].concat();
            let stream = [&plain[..], &["--stream"]].concat();
            let told = ctl(&server, &plain, "");
            assert_eq!(ctl(&server, &stream, ""), told, "{options:?}");
            assert!(told.0 == Some(0) && (options == ["none"] || told.1.contains('k')), "{told:?}");
        }
    }
    let text =
        "rpc error: code = Unimplemented desc = RangeStream does not support custom sort orders";
    fails(&server, "get --prefix k --order=DESCEND --stream", 1, text);
}
