//! Tests the HTML pages as text, and in a real browser.
//!
//! The HTML pages that the browser loads stay in `target/tmp/report`, for inspection after a change
//! of style.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use holdfast_report::{Fault, Finding, Member, Operation, Outcome, Page, Role, RoleSpan};

const MARKUP: &str =
    "'\"></title></text></svg></td><script>document.title=6*7+'!'</script><img src=x>&lt;";

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn operation(begin: u64, end: u64, outcome: Outcome, text: &[u8]) -> Operation {
    let (client, member) = (format!("c{}", begin % 7), format!("n{}", begin % 3 + 1));
    Operation { begin: ms(begin), end: ms(end), outcome, client, member, text: text.to_vec() }
}

fn member(name: &str, changes: &[(u64, Role, u64)]) -> Member {
    let mut member = Member { name: name.to_owned(), roles: Vec::new() };
    for (at, role, term) in changes.iter().chain([&(60_000, Role::Down, 0)]) {
        member.observe(ms(*at), *role, (*term > 0).then_some(*term));
    }
    member
}

/// A run of one minute, in which a leader is cut off and answers a stale read.
fn run(operations: u64) -> Page {
    use Role::{Candidate, Down, Follower, Leader};
    let operations = (0..operations).map(|count| {
        let (at, noise) = (count * 60_000 / operations, count.wrapping_mul(2_654_435_761) % 1000);
        let (outcome, micros) = match at {
            20_000..22_000 if noise % 2 == 0 => (Outcome::Unknown, 2_000_000),
            20_000..22_000 => (Outcome::Failed, 200 + noise),
            _ => (Outcome::Ok, 800 + 90_000 / (noise + 1) + noise * 3),
        };
        let text = format!("put k{} = {count}", count % 9);
        let end = ms(at) + Duration::from_micros(micros);
        Operation { end, ..operation(at, at, outcome, text.as_bytes()) }
    });
    let fault = |begin, end, kind: &str, text: &str| Fault {
        begin: ms(begin),
        end: ms(end),
        kind: kind.to_owned(),
        text: text.to_owned(),
    };
    Page {
        title: "Seed 17".to_owned(),
        repeat: "cargo sim replay 17".to_owned(),
        facts: vec![("election timeout".to_owned(), "1 s".to_owned())],
        members: vec![
            member("n1", &[(0, Leader, 1), (23_000, Candidate, 1), (30_000, Follower, 2)]),
            member("n2", &[(0, Follower, 1), (21_500, Candidate, 2), (22_000, Leader, 2)]),
            member("n3", &[(0, Follower, 1), (22_000, Follower, 2), (45_000, Down, 0)]),
        ],
        faults: vec![
            fault(20_000, 30_000, "partition", "n1 | n2 n3"),
            fault(45_000, 45_000, "kill", "n3"),
        ],
        operations: operations.collect(),
        findings: vec![Finding {
            law: "Reads are linearizable".to_owned(),
            explanation: "Read 3 began after write 2 had ended, but returned an older value."
                .into(),
            at: Some(ms(22_640)),
            operations: vec![
                operation(21_800, 22_100, Outcome::Unknown, b"put k4 = 7"),
                operation(22_201, 22_330, Outcome::Ok, b"put k4 = 8"),
                operation(22_500, 22_640, Outcome::Ok, b"get k4: 6"),
            ],
        }],
    }
}

/// An HTML page with `text` in every place that takes one.
fn page_of(text: &str, key: &[u8]) -> Page {
    let text = || text.to_owned();
    let operation =
        Operation { client: text(), member: text(), ..operation(1, 9, Outcome::Ok, key) };
    let operations = vec![operation];
    Page {
        title: text(),
        repeat: text(),
        facts: vec![(text(), text())],
        members: vec![member(&text(), &[(0, Role::Leader, 1)])],
        faults: vec![Fault { begin: ms(0), end: ms(9000), kind: text(), text: text() }],
        operations: operations.clone(),
        findings: vec![Finding { law: text(), explanation: text(), at: Some(ms(5)), operations }],
    }
}

#[test]
fn a_broken_law_comes_first_with_the_roles_and_faults_of_its_time() {
    let html = run(100).html();
    let (finding, rest) = html.split_once("The whole run").expect("the chart of the run");
    for shown in ["Reads are linearizable", "get k4: 6", "leader, term 2", "n1 | n2 n3"] {
        assert!(finding.contains(shown), "{shown}");
    }
    assert!(!finding.contains(">kill<") && rest.contains(">kill<"));
    assert!(!html.contains("Left out") && !html.contains("share dots"));
}

#[test]
fn equal_observations_make_one_span() {
    let member = member("n1", &[(0, Role::Leader, 1), (5, Role::Leader, 1), (9, Role::Leader, 2)]);
    let first = RoleSpan { begin: ms(0), end: ms(9), role: Role::Leader, term: Some(1) };
    assert_eq!((member.roles[0], member.roles.len()), (first, 3));
}

#[test]
fn a_long_run_keeps_its_rare_operations_in_a_small_html_page() {
    let mut page = run(100_000);
    page.operations.retain(|operation| operation.outcome != Outcome::Failed);
    page.operations.push(operation(7, 8, Outcome::Failed, b"the only failure"));
    page.operations.push(operation(9, 900, Outcome::Ok, b"a slow success"));
    let html = page.html();
    assert!(html.len() < 400_000, "{} bytes", html.len());
    for kept in ["the only failure</title>", "a slow success</title>", "get k4: 6</title>"] {
        assert!(html.contains(kept), "{kept}");
    }
    assert!(html.contains("share dots"));
}

#[test]
fn every_list_is_bounded_and_says_so() {
    let mut page = run(10);
    page.findings[0].operations = vec![operation(1, 2, Outcome::Ok, b"x"); 45];
    page.findings = vec![page.findings[0].clone(); 12];
    page.faults = vec![page.faults[0].clone(); 10_000];
    page.members = vec![page.members[0].clone(); 70];
    page.facts = vec![page.facts[0].clone(); 101];
    let html = page.html();
    let notes = ["5 further operations", "2 further findings", "7,000 short spans", "6 rows"];
    for note in notes.into_iter().chain(["9,500 later faults", "1 further line"]) {
        assert!(html.contains(&format!("Left out: {note}.")), "{note}");
    }
    assert!(html.len() < 2_500_000, "{} bytes", html.len());
}

#[test]
fn odd_times_and_empty_runs_have_finite_positions() {
    let mut pages = vec![Page::default()];
    let times = [Duration::ZERO, Duration::from_nanos(1), ms(5), Duration::MAX];
    for (begin, end) in times.into_iter().flat_map(|begin| times.map(|end| (begin, end))) {
        let operations = vec![Operation { begin, end, ..Operation::default() }];
        let findings = vec![Finding { operations: operations.clone(), ..Finding::default() }];
        let faults = vec![Fault { begin, end, ..Fault::default() }];
        pages.push(Page { operations, findings, faults, ..Page::default() });
    }
    for page in pages {
        let html = page.html();
        assert!(!["NaN", "inf", "='-"].iter().any(|bad| html.contains(bad)), "{page:?}");
    }
}

#[test]
fn a_huge_value_is_shortened_in_the_middle() {
    let value = format!("put {} = answer", "é".repeat(1 << 20));
    let html = page_of(&value, value.as_bytes()).html();
    assert!(html.contains("é [… 2,096,564 bytes …] é") && html.contains("é = answer"));
    assert!(!html.contains("\\x"), "no character is cut in two");
    assert!(html.len() < 50_000, "{} bytes", html.len());
}

#[test]
fn the_error_for_an_html_page_that_cannot_be_written_names_its_path() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().join("run.html");
    let error = Page::default().write(&path).expect_err("a file is no folder");
    assert!(error.to_string().starts_with(&format!("cannot write {}: ", path.display())));
}

#[test]
fn hostile_keys_stay_text_in_a_browser() {
    let Some(browser) = browser() else { return skipped("no chromium or chrome on PATH") };
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("report");
    let key = [MARKUP.as_bytes(), "\0\r\u{202e}\\".as_bytes(), b"\xff"].concat();
    let hostile = folder.join("hostile.html");
    page_of(&format!("{MARKUP}\u{202e}\x1b"), &key).write(&hostile).expect("a page");
    let dom = load(&browser, &hostile);

    assert_eq!(elements(&dom), elements(&page_of("plain", b"plain").html()));
    // When a browser serialises text, it escapes only these three characters.
    let markup = MARKUP.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    assert!(dom.contains(&format!("<title>{markup}\\u{{202e}}\\x1b</title>")), "{dom}");
    assert!(dom.contains(&format!(">{markup}\\x00\\r\\u{{202e}}\\\\\\xff</td>")), "{dom}");
    assert!(!dom.contains(['\u{202e}', '\u{fffd}', '\x1b']), "{dom}");

    // The content security policy is the second defence: it stops a script that has got into the
    // HTML page.
    let example = folder.join("example.html");
    let script = "<script>document.title=6*7+'!'</script></body>";
    std::fs::write(&example, run(20_000).html().replace("</body>", script)).expect("a page");
    assert!(load(&browser, &example).contains("<title>Seed 17</title>"));
}

/// The names of the elements, in order. A browser adds `tbody` by itself.
fn elements(html: &str) -> Vec<&str> {
    let names = html.split('<').filter_map(|tag| tag.split([' ', '>', '/']).next());
    names.filter(|name| !["", "tbody"].contains(name)).collect()
}

fn browser() -> Option<PathBuf> {
    let names = ["google-chrome", "chrome", "chromium", "chromium-browser"];
    let folders: Vec<PathBuf> = std::env::split_paths(&std::env::var_os("PATH")?).collect();
    let mut paths = names.iter().flat_map(|name| folders.iter().map(move |at| at.join(name)));
    paths.find(|path| path.is_file())
}

/// The document that the browser has built from a file.
fn load(browser: &Path, page: &Path) -> String {
    use std::os::unix::fs::MetadataExt;
    let profile = tempfile::tempdir().expect("a folder");
    let is_root = profile.path().metadata().expect("it was just created").uid() == 0;
    let output = Command::new(browser)
        .args(["--headless", "--disable-gpu", "--no-first-run", "--dump-dom", "--timeout=120000"])
        .args(["--disable-background-networking", "--disable-component-update"])
        .args(["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND"])
        .arg("--enable-logging=stderr")
        // The browser refuses to run as root with its sandbox.
        .args(is_root.then_some("--no-sandbox"))
        .arg(format!("--user-data-dir={}", profile.path().display()))
        .arg(page)
        .output()
        .expect("the browser starts");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {}\n{log}", browser.display(), output.status);
    assert!(!log.contains("inline style"), "the policy refuses the style sheet: {log}");
    String::from_utf8(output.stdout).expect("the browser writes UTF-8")
}

/// A copy of `holdfast_storage::test_aids::skipped`, because this crate does not depend on that one.
fn skipped(reason: &str) {
    let line = format!("{}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    std::io::stdout().write_all(format!("skipped: {line}").as_bytes()).expect("an open output");
    if let Some(list) = std::env::var_os("HOLDFAST_SKIPPED") {
        let file = std::fs::File::options().append(true).create(true).open(list);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("HOLDFAST_SKIPPED");
    }
}
