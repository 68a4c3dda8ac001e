//! Tests of `holdfast ctl` against one member: keys and values of any bytes, errors, and exit
//! codes.

use std::process::{Command, Stdio};

use crate::world::{Cluster, Ended, ctl, ctl_with};

/// Runs the client with arguments of any bytes.
fn on(cluster: &Cluster, args: &[&[u8]], input: &[u8]) -> Ended {
    let url = cluster.members.client_url(0);
    ctl(&[&[b"--endpoints".as_slice(), url.as_bytes()], args].concat(), input)
}

#[test]
fn keys_and_values_are_bytes_from_end_to_end() {
    let cluster = Cluster::start("bytes", 1);
    let run = |args: &[&[u8]], input: &[u8]| {
        let ended = on(&cluster, args, input);
        assert_eq!((ended.code, ended.err.as_str()), (0, ""), "{args:?}");
        ended.out
    };
    // In GB18030 these are two different letters. Neither is valid UTF-8.
    run(&[b"put", b"\xb0\xa1", b"\x01\xff"], b"");
    run(&[b"put", b"\xb0\xa2"], b"piped \xfe\r\n");
    run(&[b"put", b"\xb1", b"last"], b"");
    assert_eq!(run(&[b"get", b"\xb0\xa1"], b""), b"\xb0\xa1\n\x01\xff\n");
    assert_eq!(run(&[b"get", b"\xb0\xa2"], b""), b"\xb0\xa2\npiped \xfe\r\n\n");
    let both = b"\xb0\xa1\n\x01\xff\n\xb0\xa2\npiped \xfe\r\n\n";
    assert_eq!(run(&[b"get", b"\xb0", b"--prefix"], b""), both);
    assert_eq!(run(&[b"get", b"\xb0", b"\xb1"], b""), both);
    assert_eq!(run(&[b"get", b"\xb1", b"--from-key"], b""), b"\xb1\nlast\n");
    let txn = b"val(\"\xb1\") = \"last\"\n\nput \xff\xfe \xfd\n\n";
    assert_eq!(run(&[b"txn"], txn), b"SUCCESS\n\nOK\n");
    assert_eq!(run(&[b"get", b"\xff", b"--prefix"], b""), b"\xff\xfe\n\xfd\n");
    let key = run(&[b"lock", b"\xb5", b"--", b"sh", b"-c", b"printf %s $ETCD_LOCK_KEY"], b"");
    assert!(key.starts_with(b"\xb5/"), "{key:?}");
    let echoed = run(&[b"lock", b"x", b"printf", b"%s", b"\xb6"], b"");
    assert_eq!(echoed, b"\xb6");
    run(&[b"role", b"add", b"r"], b"");
    run(&[b"role", b"grant-permission", b"r", b"read", b"\xb0", b"--prefix"], b"");
    let role = run(&[b"role", b"get", b"r"], b"");
    let expected = b"Role r\nKV Read:\n\t[\xb0, \xb1) (prefix \xb0)\nKV Write:\n";
    assert_eq!(role, expected);
    assert_eq!(run(&[b"del", b"\xb0", b"--prefix"], b""), b"2\n");
}

#[test]
fn names_that_are_not_utf8_are_refused_not_altered() {
    let cluster = Cluster::start("names", 1);
    let refused = "Error: rpc error: code = Internal desc = grpc: error while marshaling: string field \
                   contains invalid UTF-8\n";
    let cases: [(&[&[u8]], i32); 4] = [
        (&[b"user", b"add", b"b\xff:pw"], 1),
        (&[b"user", b"add", b"bob:p\xff"], 1),
        (&[b"role", b"add", b"r\xff"], 1),
        (&[b"--user", b"b\xff:pw", b"get", b"a"], 2),
    ];
    for (args, code) in cases {
        let ended = on(&cluster, args, b"");
        assert_eq!((ended.code, ended.err.as_str()), (code, refused), "{args:?}");
    }
    assert_eq!(on(&cluster, &[b"user", b"list"], b"").out, b"");
}

#[test]
fn invalid_arguments_are_refused_before_any_request() {
    let cases: [(&[&str], i32, &str); 5] = [
        (
            &["member", "add", "b", "--peer-urls=http://h:1,bad"],
            1,
            "URL scheme must be http, https, unix, or unixs: bad",
        ),
        (&["--cacert=", "get", "a"], 128, "empty string is passed to --cacert option"),
        (&["downgrade", "enable"], 128, "TARGET_VERSION not provided"),
        (&["downgrade", "validate", "3.6", "3.5"], 128, "too many arguments"),
        (&["make-mirror"], 128, "make-mirror takes one destination argument"),
    ];
    for (args, code, why) in cases {
        let ended = ctl(args, b"");
        assert_eq!((ended.code, ended.err), (code, format!("Error: {why}\n")), "{args:?}");
    }
}

#[test]
fn environment_variables_may_hold_any_bytes() {
    let cluster = Cluster::start("variables", 1);
    on(&cluster, &[b"put", b"\xff\xfe", b"1"], b"");
    let url = cluster.members.client_url(0);
    let args = ["--endpoints", &url, "watch", "--rev=1", "--", "sh", "-c", "exit 3"];
    let ended = ctl_with(("ETCDCTL_WATCH_KEY", b"\xff\xfe"), &args);
    assert_eq!((ended.code, ended.out.as_slice()), (1, b"PUT\n\xff\xfe\n1\n".as_slice()));
    assert_eq!(ended.err, "command [\"sh\" \"-c\" \"exit 3\"] error (exit status 3)\n");
    let ended = ctl_with(("ETCDCTL_ENDPOINTS", url.as_bytes()), &["get", "", "--prefix"]);
    assert_eq!(ended.out, b"\xff\xfe\n1\n");
}

#[test]
fn a_watch_that_is_refused_ends_with_its_reason() {
    let cluster = Cluster::start("refused", 1);
    let history = ["put a 1", "put a 2", "put a 3", "compaction 3"];
    for line in history.into_iter().chain(["user add root:r", "user add bob:b", "auth enable"]) {
        assert_eq!(cluster.run(line).code, 0, "{line}");
    }
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    let nameless = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    let compacted = "etcdserver: mvcc: required revision has been compacted";
    for (line, reason) in [
        ("--user=root:r watch b a", "mvcc: watcher range is empty"),
        ("--user=bob:b watch a", denied),
        ("watch a", nameless),
        ("--user=root:r watch a --rev=1", compacted),
    ] {
        let ended = cluster.run(line);
        let said =
            format!("watch was canceled ({reason})\nError: watch is canceled by the server\n");
        assert_eq!((ended.code, ended.err), (5, said), "{line}");
    }
    // A refused watch does not end the others in the same process.
    let mut watch = cluster.start_ctl(0, &["--user=root:r", "watch", "-i"]);
    use std::io::Write;
    let input = watch.input.as_mut().expect("it was asked for");
    input.write_all(b"watch b a\nwatch a --rev 4\n").expect("it reads");
    assert_eq!(watch.lines(3), ["PUT", "a", "3"]);
    let ended = watch.end();
    let last = "Error: error reading watch request line: EOF\n";
    assert!(ended.code == 3 && ended.err.ends_with(last), "{ended:?}");
}

#[test]
fn the_error_for_an_oversized_message_names_the_size_and_the_limit() {
    let cluster = Cluster::start("sizes", 1);
    let large = vec![b'x'; 2_200_000];
    let put = on(&cluster, &[b"put", b"big"], &large);
    let sent = "Error: rpc error: code = ResourceExhausted desc = trying to send message larger than \
                max (2200010 vs. 2097152)\n";
    assert_eq!((put.code, put.err.as_str()), (1, sent));
    on(&cluster, &[b"put", b"k"], &large[..20_000]);
    let received = |args: &[&[u8]]| {
        let ended = on(&cluster, args, b"");
        let text = "Error: rpc error: code = ResourceExhausted desc = grpc: received message larger \
                    than max (";
        assert!(ended.code == 1 && ended.err.starts_with(text), "{ended:?}");
        assert!(ended.err.ends_with(" vs. 1000)\n"), "{ended:?}");
    };
    received(&[b"--max-recv-bytes=1000", b"get", b"k"]);
    received(&[b"--max-recv-bytes=1000", b"get", b"k", b"--stream"]);
}

#[test]
fn ctl_ends_when_the_reader_closes_its_output() {
    let cluster = Cluster::start("pipe", 1);
    // More than the buffer of a pipe holds.
    on(&cluster, &[b"put", b"k"], &[b'x'; 500_000]);
    let script = "(\"$0\" ctl --endpoints \"$1\" get k; echo $? >&2) | head -c 3";
    let binary = env!("CARGO_BIN_EXE_holdfast");
    let url = cluster.members.client_url(0);
    let piped = Command::new("sh")
        .args(["-c", script, binary, &url])
        .stdin(Stdio::null())
        .output()
        .expect("there is a shell");
    let said = String::from_utf8_lossy(&piped.stderr);
    // The shell may report the signal SIGPIPE, which gives the exit code 141.
    assert!(piped.stdout == b"k\nx" && said.ends_with("141\n"), "{said}");
    assert!(!said.contains("Error") && !said.contains("panicked"), "{said}");
}
