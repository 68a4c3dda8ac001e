//! Tests of one member beside one real etcd. They need `TEST_ETCD_FOLDERS`, which `.ci/outside` sets.

use std::fs;
use std::process::Command;

use holdfast_core::takeover::Release;
use holdfast_jepsen::harness::etcd::Etcd;
use holdfast_jepsen::harness::etcd::gateway::{Gateway, base64, until};
use holdfast_jepsen::harness::etcd::trial::Trial;
use holdfast_storage::test_aids::skipped;
use serde_json::json;

use crate::rig::{binary, has_all, run, scratch, succeeds};

const ETCD: usize = 0;
const GUEST: usize = 1;

struct Pair(Etcd);

impl Pair {
    /// One etcd of each release that Holdfast can join, with the key `a`.
    fn each(name: &str, flags: &[&str]) -> impl Iterator<Item = Pair> {
        let trials = Trial::wanted().inspect_err(|reason| skipped(reason)).unwrap_or_default();
        let seed = trials.first().map(|trial| trial.seed);
        let fits = move |it: &Trial| {
            Some(it.seed) == seed && Release::parse(&it.version) >= Some(Release::OLDEST)
        };
        trials.into_iter().filter(fits).map(move |trial| {
            let flags = Vec::from_iter(flags.iter().map(ToString::to_string));
            let pair =
                Pair(Etcd::start(&trial, scratch(&format!("{name}-{}", trial.version)), &flags));
            pair.must(ETCD, "put a first");
            pair
        })
    }

    fn add(&mut self, how: &str) {
        let (name, url) = (self.0.name(GUEST), self.0.members.peer_url(GUEST));
        self.must(ETCD, &format!("member add {name} --peer-urls={url} {how}"));
        self.launch(GUEST, &[]);
    }

    fn launch(&mut self, at: usize, flags: &[&str]) {
        let (members, mut command) = (&mut self.0.members, Command::new(binary()));
        let all = format!("--initial-cluster={}", members.initial_cluster(&[ETCD, GUEST]));
        command.args(members.arguments(at)).args([&all, "--initial-cluster-state=existing"]);
        members.start_as(at, command.args(flags)).expect("the binary runs");
    }

    fn command(&self, at: usize, words: &str) -> impl Fn() -> (bool, String) + use<> {
        let line = format!("--endpoints={} {words}", self.0.members.client_url(at));
        move || run("ctl", &Vec::from_iter(line.split_whitespace()))
    }

    fn must(&self, at: usize, words: &str) -> String {
        self.prints(at, words, "")
    }

    /// Repeats a command until it succeeds with this text.
    fn prints(&self, at: usize, words: &str, text: &str) -> String {
        let command = self.command(at, words);
        until(&format!("`{words}` prints {text:?}"), || {
            Some(command()).filter(|(is_done, said)| *is_done && said.contains(text))
        })
        .1
    }

    fn promote(&self) {
        has_all(
            &succeeds(self.command(ETCD, "takeover status --wait=2m")()),
            &["Next step: promote"],
        );
        self.must(ETCD, "takeover next");
    }
}

#[test]
fn a_voter_ends_the_outage_of_a_single_etcd_and_replaces_it() {
    for mut pair in Pair::each("guest-voter", &[]) {
        pair.add("");
        pair.must(ETCD, "put b second");
        let remove = format!("takeover next --member {}", pair.0.name(ETCD));
        pair.prints(GUEST, "takeover status", "end with a single member");
        pair.prints(GUEST, &remove, "Step: remove");
        pair.must(GUEST, "takeover next --confirm-switch");
        has_all(&pair.must(GUEST, "get a c"), &["first", "second"]);
    }
}

#[test]
fn a_replaced_holdfast_learner_stays_a_learner_and_does_not_prevent_an_import() {
    for mut pair in Pair::each("guest-replace", &[]) {
        pair.add("--learner");
        pair.prints(ETCD, "takeover status", "Next step: promote");
        pair.0.members.kill(GUEST).expect("it runs");
        fs::remove_dir_all(pair.0.members.layout.data_dir(GUEST)).expect("it has data");
        let replace = std::thread::spawn(
            pair.command(ETCD, &format!("member replace {}", pair.0.name(GUEST))),
        );
        pair.prints(ETCD, "member list", "unstarted");
        for wait in ["takeover status --wait=1s", "takeover status --wait=1s --back"] {
            let said = pair.command(ETCD, wait)().1;
            assert_eq!(
                said.contains("no step has become possible"),
                !wait.ends_with("back"),
                "{said}"
            );
        }
        pair.launch(GUEST, &[]);
        has_all(&replace.join().expect("it ends").1, &["stays one during a take-over"]);
        pair.prints(ETCD, "takeover status", "Next step: promote");

        pair.0.stop(ETCD);
        pair.launch(ETCD, &[]);
        until("the import is refused", || pair.0.members.exit_status(ETCD));
        has_all(&pair.0.members.layout.log_text(ETCD), &["once with --force-new-cluster"]);
        pair.launch(ETCD, &["--force-new-cluster"]);
        pair.prints(ETCD, "get a", "first");
    }
}

/// etcd needs the Holdfast member's acknowledgement to commit each entry.
#[test]
fn oversized_entries_do_not_stop_the_etcd() {
    let flags = ["--max-request-bytes=30000000", "--max-txn-ops=1000", "--election-timeout=3000"];
    for mut pair in Pair::each("guest-oversized", &flags) {
        pair.add("--learner");
        pair.promote();
        let etcd = Gateway::new(pair.0.members.layout.ports[ETCD].0, None);
        let put = |bytes| json!({ "key": base64("large"), "value": base64(&"x".repeat(bytes)) });
        until("the put is taken", || etcd.call("kv/put", put(20 << 20)).ok());
        pair.prints(GUEST, "get large --keys-only", "large");

        // The stalled member cannot check the tokens of later logins.
        for words in ["user add root:pw", "user grant-role root root", "auth enable"] {
            pair.must(ETCD, words);
        }
        let etcd = Gateway::log_in(etcd.port(), "root", "pw").expect("root exists");
        let inner = json!({ "failure": [{ "request_put": put(1) }] });
        let deep =
            (0..200).fold(inner, |inner, _| json!({ "failure": [{ "request_txn": inner }] }));
        etcd.call("kv/txn", deep).expect("etcd applies it");
        pair.must(ETCD, "--user=root:pw put b second");
        pair.prints(ETCD, "--user=root:pw takeover status", "its log has the reason");
        pair.prints(
            ETCD,
            &format!("--user=root:pw takeover back --member {}", pair.0.name(GUEST)),
            "Step: remove",
        );
        pair.must(ETCD, "--user=root:pw put c third");
    }
}
