//! Tests of `holdfast ctl`: how it reads its arguments, and what it prints.
//!
//! The expected texts were taken from etcdctl 3.7.1 with the same operands. This file tests single
//! functions. The other files run the built binary against members that they start.

mod alone;
mod connecting;
mod deaf;
mod failover;
mod forms;
mod help;
mod kubernetes;
mod lock;
mod members;
mod mirror;
mod pages;
mod past;
mod progress;
mod sizes;
mod unreached;
mod world;

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use holdfast_cli::ctl;
use holdfast_cli::ctl::command_line::{Action, Invocation, Parsed};
use holdfast_cli::ctl::commands::watch::{Plan, Preset};
use holdfast_cli::ctl::commands::{check, compare, kv, lease, txn};
use holdfast_cli::ctl::json::Json;
use holdfast_cli::ctl::print::{Answer, Change, Format, NewMember};
use holdfast_cli::ctl::{Variable, command_line, env, lookup};
use holdfast_client::client::Next;
use holdfast_client::exit::Exit;
use holdfast_client::link::Fault;
use holdfast_client::target::Target;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_settings::go_notation;
use tonic::Status;

use forms::{header, pair, shown};

fn bytes(args: &[&str]) -> Vec<Vec<u8>> {
    args.iter().map(|arg| arg.as_bytes().to_vec()).collect()
}

fn parse(args: &[&str]) -> Result<Invocation, Exit> {
    match command_line::parse(&bytes(args))? {
        Parsed::Run(invocation) => Ok(invocation),
        Parsed::Help(page) => panic!("{args:?} asks for a page: {page}"),
    }
}

fn range(args: &[&str]) -> Result<pb::RangeRequest, Exit> {
    let parsed = parse(args)?;
    kv::range_request(&parsed.flags, &parsed.operands.all)
}

fn put(args: &[&str], input: &str) -> Result<pb::PutRequest, Exit> {
    let parsed = parse(args)?;
    kv::put_request(&parsed.flags, &parsed.operands.all, input.as_bytes())
}

fn read(text: &str) -> Result<pb::TxnRequest, Exit> {
    txn::read(&mut text.as_bytes(), |_| Ok(()))
}

/// The exit code and the first line of a refusal.
fn refusal<T: std::fmt::Debug>(result: Result<T, Exit>) -> (i32, String) {
    let exit = result.expect_err("this is refused");
    (exit.code, exit.to_string().lines().next().unwrap_or_default().to_owned())
}

#[test]
fn flags_may_stand_anywhere_and_commands_may_be_abbreviated() {
    let parsed = parse(&["--hex", "mem", "-w=json", "li", "--consistency", "s"]);
    let parsed = parsed.expect("member list");
    assert_eq!(parsed.action, Action::MemberList);
    assert!(parsed.flags.switch("hex"));
    assert_eq!(parsed.flags.text("write-out"), "json");
    assert_eq!(parsed.flags.text("consistency"), "s");
    assert_eq!(parsed.operands.all, bytes(&[]));

    let parsed = parse(&["get", "a", "-wjson", "--hex=false", "--limit", "1", "--limit=0x10"]);
    let parsed = parsed.expect("get");
    assert_eq!(parsed.flags.number("limit"), 16, "the last value wins");
    assert!(!parsed.flags.switch("hex"));
    let parsed = parse(&["put", "k", "--", "-1"]).expect("put");
    assert_eq!(parsed.operands.all, bytes(&["k", "-1"]));
    assert_eq!(parsed.operands.before_dashes, Some(1));
}

#[test]
fn values_are_printed_as_go_prints_them() {
    let parsed = parse(&["get", "a", "--endpoints=a:1,b:2", "--command-timeout=90s", "--hex=T"]);
    let flags = parsed.expect("get").flags;
    for (name, printed) in [
        ("endpoints", "[a:1,b:2]"),
        ("command-timeout", "1m30s"),
        ("hex", "true"),
        ("debug", "false"),
        ("limit", "0"),
        ("cacert", ""),
    ] {
        assert_eq!(flags.printed(name), printed, "{name}");
    }
}

#[test]
fn a_repeated_list_flag_accumulates_and_replaces_the_default() {
    let args = ["get", "a", "--endpoints=a:1,b:2", "--endpoints", "c:3"];
    assert_eq!(parse(&args).expect("get").flags.list("endpoints"), ["a:1", "b:2", "c:3"]);
    assert_eq!(parse(&["get"]).expect("get").flags.list("endpoints"), ["127.0.0.1:2379"]);
}

#[test]
fn a_misspelt_command_gets_a_suggestion() {
    let said = parse(&["gte"]).expect_err("it is no command").to_string();
    assert!(said.contains("Did you mean this?\n\tget\n"), "{said}");
}

#[test]
fn usage_errors_have_cobras_texts() {
    let cases: [(&[&str], &str); 9] = [
        (&["foo"], r#"Error: unknown command "foo" for "etcdctl""#),
        (&["get", "--foo"], "Error: unknown flag: --foo"),
        (&["put", "k", "-1"], "Error: unknown shorthand flag: '1' in -1"),
        (&["get", "-w"], "Error: flag needs an argument: 'w' in -w"),
        (&["get", "--limit"], "Error: flag needs an argument: --limit"),
        (&["get", "---x"], "Error: bad flag syntax: ---x"),
        (
            &["get", "--limit", "x"],
            r#"Error: invalid argument "x" for "--limit" flag: strconv.ParseInt: parsing "x": invalid syntax"#,
        ),
        (
            &["get", "--hex=maybe"],
            r#"Error: invalid argument "maybe" for "--hex" flag: strconv.ParseBool: parsing "maybe": invalid syntax"#,
        ),
        (
            &["get", "--dial-timeout", "5"],
            r#"Error: invalid argument "5" for "--dial-timeout" flag: time: missing unit in duration "5""#,
        ),
    ];
    for (args, text) in cases {
        assert_eq!(refusal(parse(args)), (1, text.to_owned()), "{args:?}");
    }
}

fn variable(name: &str, value: &[u8]) -> Variable {
    (name.into(), value.to_vec())
}

#[test]
fn variables_set_global_flags_and_conflict_with_given_ones() {
    let vars = |name: &str, value: &str| vec![variable(name, value.as_bytes())];
    let mut parsed = parse(&["get", "a"]).expect("get");
    assert_eq!(env::apply(&mut parsed, &vars("ETCDCTL_WRITE_OUT", "json")), Ok(vec![]));
    assert_eq!(parsed.flags.text("write-out"), "json");
    let unknown = env::apply(&mut parsed, &vars("ETCDCTL_PREFIX", "true"));
    assert_eq!(unknown, Ok(vec!["ETCDCTL_PREFIX=true".to_owned()]), "a flag of get alone");
    assert!(!parsed.flags.switch("prefix"));
    assert_eq!(env::apply(&mut parsed, &vars("ETCDCTL_API", "3")), Ok(vec![]));

    let mut parsed = parse(&["get", "a", "--write-out", "json"]).expect("get");
    let (code, text) = refusal(env::apply(&mut parsed, &vars("ETCDCTL_WRITE_OUT", "")));
    assert_eq!(code, 1);
    assert!(text.contains("conflicting environment variable is shadowed"), "{text}");
    let mut parsed = parse(&["endpoint", "status"]).expect("status");
    env::apply(&mut parsed, &vars("ETCDCTL_CLUSTER", "true")).expect("a flag of the group");
    assert!(parsed.flags.switch("cluster"));
}

#[test]
fn key_ranges_follow_the_operands_and_flags() {
    let ends = |args: &[&str]| {
        let request = range(args).expect("a range");
        (request.key.to_vec(), request.range_end.to_vec())
    };
    assert_eq!(ends(&["get", "a"]), (b"a".to_vec(), vec![]));
    assert_eq!(ends(&["get", "a", "c"]), (b"a".to_vec(), b"c".to_vec()));
    assert_eq!(ends(&["get", "/a", "--prefix"]), (b"/a".to_vec(), b"/b".to_vec()));
    assert_eq!(ends(&["get", "", "--prefix"]), (vec![0], vec![0]));
    assert_eq!(ends(&["get", "a", "--from-key"]), (b"a".to_vec(), vec![0]));
    assert_eq!(holdfast_client::prefix_end(b"a\xff\xff"), b"b");
    assert_eq!(holdfast_client::prefix_end(b"\xff"), [0]);

    let request = range(&["get", "a", "--order=descend", "--sort-by", "MODIFY", "--rev=7"]);
    let request = request.expect("a range");
    assert_eq!((request.sort_order, request.sort_target, request.revision), (2, 3, 7));
    let plain = range(&["get", "a", "--order", "ASCEND"]).expect("a range");
    assert_eq!(plain.sort_order, 0, "ascending by key is what a range has anyway");
    let by_value = range(&["get", "a", "--sort-by", "value"]).expect("a range");
    assert_eq!((by_value.sort_order, by_value.sort_target), (0, 4), "no order unless asked for");
}

#[test]
fn mistakes_in_operands_have_etcdctls_codes() {
    let cases: [(&[&str], i32, &str); 6] = [
        (
            &["get"],
            128,
            "Error: get command needs one argument as key and an optional argument as range_end",
        ),
        (
            &["get", "a", "--prefix", "--from-key"],
            128,
            "Error: `--prefix` and `--from-key` cannot be set at the same time, choose one",
        ),
        (&["get", "a", "--order", "x"], 4, "Error: bad sort order x"),
        (&["get", "a", "--sort-by", "x"], 4, "Error: bad sort target x"),
        (&["get", "a", "--consistency", "x"], 4, r#"Error: unknown consistency flag "x""#),
        (
            &["get", "a", "--min-mod-rev=12", "--max-mod-rev=11"],
            4,
            "Error: getMinModRev(=12) > getMaxModRev(=11)",
        ),
    ];
    for (args, code, text) in cases {
        assert_eq!(refusal(range(args)), (code, text.to_owned()), "{args:?}");
    }
    let lease = r#"Error: bad lease ID (strconv.ParseInt: parsing "zz": invalid syntax), expecting ID in Hex"#;
    assert_eq!(refusal(put(&["put", "k", "v", "--lease", "zz"], "")), (128, lease.to_owned()));
    let ttl = r#"Error: bad TTL (strconv.ParseInt: parsing "x": invalid syntax)"#;
    assert_eq!(refusal(lease::grant_ttl(&bytes(&["x"]))), (128, ttl.to_owned()));
    let id = r#"Error: bad lease ID arg (strconv.ParseInt: parsing "zz": invalid syntax), expecting ID in Hex"#;
    assert_eq!(refusal(lease::lease_id(&bytes(&["zz"]), "")), (128, id.to_owned()));
}

#[test]
fn a_missing_value_operand_is_read_from_the_standard_input() {
    assert_eq!(put(&["put", "k"], "piped\n").expect("a put").value.as_ref(), b"piped\n");
    let leased = put(&["put", "k", "v", "--lease", "70F3"], "").expect("a put");
    assert_eq!(leased.lease, 0x70f3);
    assert_eq!(refusal(put(&["put", "k"], "")).0, 128);
    assert_eq!(refusal(put(&["put", "k", "v", "--ignore-value"], "")).0, 128);
    assert!(put(&["put", "k", "--ignore-value"], "").expect("a put").value.is_empty());
}

#[test]
fn a_transaction_is_read_as_compares_success_and_failure_operations() {
    let text = "mod(\"a\") > \"0\"\nval(\"b\") != \"x y\"\n\nput a \"q\\\"\\x41\" --prev-kv\nge a\n\nd a\n\n";
    let request = read(text).expect("a transaction");
    assert_eq!(request.compare.len(), 2);
    assert_eq!(request.compare[1].key.as_ref(), b"b");
    let Some(pb::request_op::Request::RequestPut(put)) = &request.success[0].request else {
        panic!("the first operation is a put: {request:?}");
    };
    assert_eq!((put.value.as_ref(), put.prev_kv), (b"q\"A".as_slice(), true));
    assert_eq!((request.success.len(), request.failure.len()), (2, 1));
}

/// Some editors begin a file with a byte order mark, and end lines with CRLF.
#[test]
fn a_transaction_may_have_a_byte_order_mark_and_crlf() {
    let whole = read("ver(\"a\") = \"0\"\n\nput a 1\n\nget a\n\n").expect("a transaction");
    for text in [
        "ver(\"a\") = \"0\"\n\nput a 1\n\nget a\n",
        "\u{feff}ver(\"a\") = \"0\"\r\n\r\nput a 1\r\n\r\nget a\r\n",
    ] {
        assert_eq!(read(text), Ok(whole.clone()), "{text:?}");
    }
    assert_eq!(read("\nput a 1\n\n").expect("a transaction").success, whole.success);
}

#[test]
fn a_transaction_that_ends_within_a_line_is_refused() {
    let whole = "ver(\"k\") = \"1\"\n\nput a 1\n\n del --prefix app/old/\r\n";
    for end in (1..whole.len()).filter(|end| !whole[..*end].ends_with('\n')) {
        let (code, said) = refusal(read(&whole[..end]));
        assert!(code == 3 && said.contains("ends within a line"), "{:?}: {said}", &whole[..end]);
    }
}

#[test]
fn mistakes_in_a_transaction_name_the_line() {
    let cases = [
        ("", 3, "Error: EOF"),
        (
            "mod(\"w\" > \"0\"\n",
            3,
            r#"Error: malformed comparison: mod("w" > "0"; got mod("w")  """#,
        ),
        (
            "foo(\"w\") > \"0\"\n",
            3,
            r#"Error: malformed comparison: foo("w") > "0" (unknown target foo)"#,
        ),
        ("mod(\"w\") > \"zz\"\n", 3, r#"Error: invalid txn compare request: mod("w") > "zz""#),
        ("\nput\n", 3, "Error: invalid txn compare request: put"),
        ("\nfoo a b\n", 3, "Error: invalid txn request: foo a b"),
        ("\nput a b --foo\n", 3, "Error: invalid txn request: put a b --foo"),
        ("\nput a 1\n", 3, "Error: EOF"),
        (
            "\nput a\n",
            128,
            "Error: put command needs 1 argument and input from stdin or 2 arguments",
        ),
    ];
    for (text, code, said) in cases {
        assert_eq!(refusal(read(text)), (code, said.to_owned()), "{text:?}");
    }
    assert_eq!(refusal(compare::parse(br#"mod("w") ~ "1""#)).0, 3);
}

#[test]
fn watch_separates_its_keys_from_the_command_to_run() {
    let plan = |args: &[&str], preset: &Preset| {
        let parsed = parse(args)?;
        Plan::of(&parsed.flags, &parsed.operands, preset)
    };
    let none = Preset::default();
    let made = plan(&["watch", "a", "--rev", "5", "--", "echo", "-n", "x"], &none);
    let made = made.expect("a watch");
    assert_eq!(made.exec, bytes(&["echo", "-n", "x"]));
    assert_eq!((made.create.key.as_ref(), made.create.start_revision), (b"a".as_slice(), 5));
    let prefix = plan(&["watch", "/a", "--prefix", "--prev-kv"], &none).expect("a watch");
    assert_eq!(prefix.create.range_end.as_ref(), b"/b");
    assert!(prefix.create.prev_kv);

    let preset = Preset::of(&[variable("ETCDCTL_WATCH_KEY", b"k\xff")]).expect("a key");
    assert_eq!(plan(&["watch"], &preset).expect("a watch").create.key.as_ref(), b"k\xff");
    let cases: [(&[&str], &Preset, &str); 3] = [
        (&["watch"], &none, "bad number of arguments"),
        (
            &["watch", "a", "--"],
            &none,
            "bad number of arguments (found separator --, but no commands)",
        ),
        (&["watch", "a"], &preset, "bad number of arguments (found conflicting environment key)"),
    ];
    for (args, preset, text) in cases {
        assert_eq!(refusal(plan(args, preset)), (128, format!("Error: {text}")), "{args:?}");
    }
}

#[test]
fn values_are_read_and_written_in_gos_notation() {
    assert_eq!(go_notation::quote("it's"), "\"it's\"");
    let numbers = ["1_0", "0x_f", "-0_7", "1__0", "_1", "1_", "0_x1", "+-1"];
    let numbers = numbers.map(|text| go_notation::parse_int(text, 0).ok());
    assert_eq!(numbers, [Some(10), Some(15), Some(-7), None, None, None, None, None]);
    assert!(go_notation::parse_int("1_0", 10).is_err(), "only base 0 has underscores");
    let span = |text: &str| go_notation::parse_duration(text);
    assert_eq!(span("1m30s"), Ok(Duration::from_secs(90)));
    assert_eq!(span("1.5h"), Ok(Duration::from_secs(5400)));
    assert_eq!(span("5x"), Err(r#"time: unknown unit "x" in duration "5x""#.to_owned()));
    assert_eq!(span(""), Err(r#"time: invalid duration """#.to_owned()));
    for (nanos, text) in [
        (0, "0s"),
        (999, "999ns"),
        (1_500, "1.5µs"),
        (11_968_062, "11.968062ms"),
        (61_000_000_000, "1m1s"),
        (3_600_000_000_000, "1h0m0s"),
    ] {
        assert_eq!(go_notation::duration(Duration::from_nanos(nanos)), text);
    }
    for (size, text) in [(0, "0 B"), (999, "999 B"), (1_000, "1.0 kB"), (82_854_982, "83 MB")] {
        assert_eq!(go_notation::size(size), text);
    }
    assert_eq!(go_notation::quote_bytes(b"a\"\n\xff\x01"), r#""a\"\n\xff\x01""#);
    let words = go_notation::words(br#"put "a b" 'c "d' e"f g"#).expect("words");
    assert_eq!(words, bytes(&["put", "a b", "c \"d", "e\"f", "g"]));
    assert_eq!(Json::from("<a&\u{2028}\"\n>").to_string(), r#""\u003ca\u0026\u2028\"\n\u003e""#);
    assert_eq!(Json::from("\x08\x0c\x1f\u{2029}é/").to_string(), r#""\b\f\u001f\u2029é/""#);
}

#[test]
fn the_client_runs_for_the_subcommand_ctl_or_the_program_name_etcdctl() {
    let args = |args: &[&str]| args.iter().map(OsString::from).collect::<Vec<_>>();
    let requested = |program: &str, given| ctl::requested(OsStr::new(program), &args(given));
    assert_eq!(requested("/bin/holdfast", &["ctl", "get"]), Some(args(&["get"])));
    assert_eq!(requested("/bin/etcdctl", &["get"]), Some(args(&["get"])));
    assert_eq!(requested("/bin/holdfast", &["--name", "ctl"]), None);
}

#[test]
fn changes_of_members_say_what_etcdctl_says() {
    use holdfast_cli::ctl::commands::member;
    assert_eq!(member::name_of(&bytes(&["b"])), Ok(b"b".to_vec()));
    let why = refusal(member::name_of(&bytes(&["b", "http://h:2"])));
    let sentence = "Error: too many arguments, did you mean --peer-urls=http://h:2";
    assert_eq!(why, (Exit::BAD_ARGS, sentence.to_owned()));
    let why = refusal(member::name_of(&[]));
    assert_eq!(why, (Exit::BAD_ARGS, "Error: member name not provided".to_owned()));
    assert_eq!(member::id_of(&bytes(&["8e9e05c52164694d"])), Ok(0x8e9e_05c5_2164_694d));
    let why = refusal(member::id_of(&bytes(&["0x1"])));
    let sentence = "Error: bad member ID arg (strconv.ParseUint: parsing \"0x1\": invalid syntax), \
                    expecting ID in Hex";
    assert_eq!(why, (Exit::BAD_ARGS, sentence.to_owned()));

    let one = |id: u64, name: &str, is_learner| pb::Member {
        id,
        name: name.to_owned(),
        peer_ur_ls: vec![format!("http://h:{id}")],
        client_ur_ls: Vec::new(),
        is_learner,
    };
    let new = one(2, "", true);
    let header = Some(pb::ResponseHeader { cluster_id: 0xcdf8, ..Default::default() });
    let members = vec![one(1, "a", false), new.clone()];
    let answer = pb::MemberAddResponse { header, member: Some(new), members };
    let new = NewMember { name: b"b\xff".to_vec(), urls: "http://h:2".to_owned() };
    let added = "Member                2 added as learner to cluster             cdf8\n\nETCD_NAME=\"b\\xff\"\nETCD_INITIAL_CLUSTER=\"a=http://h:1,b\\xff=http://h:2\"\n\
                 ETCD_INITIAL_ADVERTISE_PEER_URLS=\"http://h:2\"\n\
                 ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n";
    assert_eq!(shown(Format::Simple, &Answer::MemberAdd(answer, new)), added);
    let removed = Change { id: 2, what: "removed from" };
    let line = "Member                2 removed from cluster                0\n";
    let answer = pb::MemberListResponse::default();
    assert_eq!(shown(Format::Simple, &Answer::MemberChange(removed, answer)), line);
}

#[test]
fn check_workloads_have_short_and_long_names() {
    let parsed = parse(&["check", "perf", "--load=xLarge"]).expect("check perf");
    assert_eq!(parsed.action, Action::CheckPerf);
    assert_eq!(parsed.flags.text("prefix"), "/etcdctl-check-perf/");
    let rate = check::rate(parsed.flags.text("load")).expect("a workload");
    assert_eq!((rate.limit, rate.clients, rate.time.as_secs()), (15_000, 1000, 60));
    let small = check::rate("s").expect("a workload");
    assert_eq!((small.limit, small.clients, small.time.as_secs()), (150, 50, 60));
    let parsed = parse(&["check", "datascale", "--auto-compact"]).expect("check datascale");
    assert_eq!(parsed.action, Action::CheckDatascale);
    assert_eq!(parsed.flags.text("prefix"), "/etcdctl-check-datascale/");
    assert!(parsed.flags.switch("auto-compact") && !parsed.flags.switch("auto-defrag"));
    assert_eq!(check::scale("medium"), Ok(check::Scale { limit: 100_000, clients: 200 }));
    let unknown = (4, "Error: unknown load option XL".to_owned());
    assert_eq!(refusal(check::rate("XL")), unknown);
    assert_eq!(refusal(check::scale("XL")), unknown);
}

/// The report for a minute of puts that took `latency` seconds each, except for one that took `slowest`.
fn verdict(count: usize, latency: f64, slowest: f64) -> (String, bool) {
    let mut latencies = vec![latency; count];
    latencies[count / 2] = slowest;
    let total = Duration::from_secs(60);
    check::verdict(&check::Stats { latencies, total, ..Default::default() }, 150)
}

#[test]
fn check_perf_prints_three_results_and_a_verdict() {
    let good = "PASS: Throughput is 151 writes/s\nPASS: Slowest request took 0.500000s\n\
                PASS: Stddev is 0.005217s\nPASS\n";
    assert_eq!(verdict(9000, 0.005, 0.5), (good.to_owned(), true));
    // A throughput of 90 % of the target rate fails, and so does one put of more than half a second.
    let slow = "FAIL: Throughput too low: 136 writes/s\nSlowest request took too long: 0.500001s\n\
                PASS: Stddev is 0.005500s\nFAIL\n";
    assert_eq!(verdict(8100, 0.005, 0.500_001), (slow.to_owned(), false));
    assert!(verdict(8101, 0.005, 0.5).1);
    let uneven: Vec<f64> = (0..9000).map(|at| f64::from(at % 2) * 0.2002).collect();
    let total = Duration::from_secs(60);
    let mut stats = check::Stats { latencies: uneven, total, ..Default::default() };
    let (lines, passed) = check::verdict(&stats, 150);
    assert!(!passed && lines.contains("\nStddev too high: 0.100100s\nFAIL\n"), "{lines}");
    stats.latencies.iter_mut().for_each(|latency| *latency = 0.1);
    stats.errors.insert("etcdserver: request timed out".to_owned(), 3);
    let (lines, passed) = check::verdict(&stats, 150);
    let errors = "FAIL: too many errors\nFAIL: ERROR(etcdserver: request timed out) -> 3\nPASS: T";
    assert!(!passed && lines.starts_with(errors) && lines.ends_with("s\nFAIL\n"), "{lines}");
    let nothing = check::Stats { latencies: Vec::new(), ..stats };
    assert!(check::verdict(&nothing, 150).0.contains("PASS: Stddev is NaNs\n"), "as in Go");
}

#[test]
fn the_resident_memory_is_read_from_the_metrics_text() {
    let page = "# HELP process_resident_memory_bytes x\nprocess_resident_memory_bytes 1.5e+07\n";
    assert_eq!(check::resident_of(page), Some(1.5e7));
    assert_eq!(check::resident_of("process_resident_memory_bytes 0\n"), None);
    assert_eq!(check::resident_of("other 1\n"), None);
}

#[test]
fn pieces_of_a_range_stream_are_merged_into_one_answer() {
    let mut whole = pb::RangeResponse::default();
    let piece = |key| pb::RangeResponse { kvs: vec![pair(key, "1")], ..Default::default() };
    kv::merge(&mut whole, piece("a"));
    kv::merge(
        &mut whole,
        pb::RangeResponse { header: header(), more: true, count: 5, ..piece("b") },
    );
    let kvs = vec![pair("a", "1"), pair("b", "1")];
    assert_eq!(whole, pb::RangeResponse { header: header(), kvs, more: true, count: 5 });
}

#[test]
fn secure_discovery_keeps_only_endpoints_with_tls() {
    let found = || ["http://a:1", "https://b:2"].map(str::to_owned).to_vec();
    assert_eq!(lookup::secure_only(found(), "d.test"), Ok(vec!["https://b:2".to_owned()]));
    let text =
        "Error: no endpoint of d.test has TLS: use --insecure-discovery, or name the --endpoints";
    assert_eq!(refusal(lookup::secure_only(found()[..1].to_vec(), "d.test")), (1, text.to_owned()));
}

#[test]
fn endpoints_are_addresses_in_many_spellings() {
    let address = |endpoint: &str| Target::of(endpoint).map(|target| target.address);
    for (endpoint, expected) in [
        ("127.0.0.1:2379", "127.0.0.1:2379"),
        (":2379", "localhost:2379"),
        ("localhost", "localhost:2379"),
        ("http://h:1/", "h:1"),
        ("HTTP://h:1/path", "h:1"),
        ("http://h", "h:80"),
        ("https://h", "h:443"),
        ("[::1]:2379", "[::1]:2379"),
        ("[::1]", "[::1]:2379"),
        ("[127.0.0.1]:1", "127.0.0.1:1"),
        ("[h]", "h:2379"),
        ("http://u:p@h:1?q#f", "h:1"),
    ] {
        assert_eq!(address(endpoint), Ok(expected.to_owned()), "{endpoint}");
    }
    let text = "Error: endpoint h:x is no address: it should be like host:2379";
    assert_eq!(refusal(address("h:x")), (128, text.to_owned()));
    for (endpoint, path, is_secure) in [
        ("unix:///run/a.sock", "/run/a.sock", None),
        ("unix://localhost:m1", "localhost:m1", None),
        ("unixs:a", "a", Some(true)),
    ] {
        let target = Target { address: path.to_owned(), is_unix: true, is_secure };
        assert_eq!(Target::of(endpoint), Ok(target), "{endpoint}");
    }
    let text = "Error: endpoint ftp://h: ftp is not supported, use http, https, unix or unixs";
    assert_eq!(refusal(address("ftp://h")), (128, text.to_owned()));
}

#[test]
fn a_call_is_retried_only_if_repeating_it_is_safe() {
    let after = |status: Status, is_repeatable, has_others| {
        Next::after(&Fault { status, is_unsent: false }, is_repeatable, has_others)
    };
    let lost = || Status::unavailable("error reading from server: EOF");
    assert_eq!(after(lost(), true, true), Next::MoveOn);
    assert_eq!(after(lost(), false, true), Next::GiveUp);
    let unsent = Fault { status: lost(), is_unsent: true };
    assert_eq!(Next::after(&unsent, false, false), Next::MoveOn, "the server never had it");
    let learner = || Status::failed_precondition("etcdserver: rpc not supported for learner");
    assert_eq!(after(learner(), false, true), Next::MoveOn);
    assert_eq!(after(learner(), true, false), Next::GiveUp);
    let fenced = || Status::unavailable("etcdserver: this member is fenced, and its log says why");
    assert_eq!(after(fenced(), false, true), Next::MoveOn);
    assert_eq!(after(fenced(), false, false), Next::GiveUp);
    let expired = Status::unauthenticated("etcdserver: invalid auth token");
    assert_eq!(after(expired, false, true), Next::LogIn);
    let refused = Status::invalid_argument("etcdserver: key is not provided");
    assert_eq!(after(refused, true, true), Next::GiveUp);
}
