//! Holdfast must serve what etcd itself serves from the same files.
//!
//! A real etcd cluster runs a random workload, and is killed. Then etcd starts from one copy of its
//! files. Holdfast takes a second copy over, and restores a third. Their keys at every revision,
//! leases, members, users' rights and the number of v2 keys are compared.
//!
//! `CONTRIBUTING.md` says how to get etcd, and lists the variables of this test. Without etcd, only
//! the recorded cases in `server/tests/fixtures/etcd-histories` run. Each has the files of one
//! member, and etcd's answers:
//!
//! ```text
//! 3.4.16-seed-5   a restored cluster, whose database still has the old members
//! 3.5.16-seed-3   the only member has joined as a learner
//! 3.5.16-seed-4   etcd has accepted a transaction that 3.7 refuses
//! 3.5.16-seed-6   the log has the whole history, and the database almost nothing
//! 3.6.18-seed-8   a snapshot from the leader, and a database that is not installed
//! 3.7.1-seed-9    the same
//! ```

use std::path::{Path, PathBuf};

use holdfast_jepsen::harness::etcd::files::{DATABASE, Files};
use holdfast_jepsen::harness::etcd::gateway::{self, Gateway};
use holdfast_jepsen::harness::etcd::trial::Trial;
use holdfast_jepsen::harness::gunzip;
use holdfast_storage::test_aids::skipped;
use serde_json::{Value, json};

use crate::rig::{Server, has_all, listing, text};

mod answers;
mod history;

/// The files of a killed member, and what etcd serves from them.
struct Case {
    files: Files,
    answers: Value,
    name: String,
    members: Vec<Value>,
    v2_keys: u64,
}

#[test]
fn random_histories_of_real_etcds_are_imported_completely() {
    for trial in Trial::wanted().inspect_err(|reason| skipped(reason)).unwrap_or_default() {
        println!("{}", trial.name());
        let case = history::run(&trial);
        trial.record("json.gz", || case.json().to_string().into_bytes());
        case.compare(&trial.name());
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn recorded_histories_of_real_etcds_are_imported_completely() {
    let files = listing(records());
    assert!(!files.is_empty());
    for file in files {
        let name = file.file_name().expect("it has a name").to_string_lossy();
        Case::load(&file).compare(&format!("recorded-{name}"));
    }
}

/// Replaces the database of two recorded cases with a nearly empty one. The first case then has a
/// snapshot to install, and the second has its transaction only in the log. Both must end with the
/// same state as before.
#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn an_older_database_makes_no_difference() {
    let load = |seed: u64| Case::load(&records().join(format!("3.5.16-seed-{seed}.json.gz")));
    let older = load(6).files.0.remove(DATABASE).expect("etcd has a database");
    for seed in [3, 4] {
        let mut case = load(seed);
        case.files.turn_back(&older);
        case.compare(&format!("older-database-{seed}"));
    }
}

/// The member has joined with a snapshot, so its log alone does not name the members. etcd's
/// database lists it as a learner.
#[test]
fn a_damaged_v2_store_is_a_warning() {
    let mut case = Case::load(&records().join("3.5.16-seed-3.json.gz"));
    for (_, bytes) in case.files.0.iter_mut().filter(|(name, _)| name.ends_with(".snap")) {
        bytes[100] ^= 1;
    }
    let mut server = Server::prepare("damaged-v2-store", &[]);
    case.files.write(&server.layout.data_dir(0));
    case.is_served("a damaged v2 store", &mut server);
    has_all(&server.said(), &["v2 store cannot be read", ".snap: it does not have its checksum"]);
}

fn records() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/etcd-histories")
}

impl Case {
    fn compare(&self, name: &str) {
        let mut server = Server::prepare(&format!("{name}-import"), &[]);
        let mut restored = Server::prepare(&format!("{name}-restore"), &[]);
        let source = server.layout.data_dir(0);
        self.files.write(&source);
        let said = restored.restore(&[&text(&source), "--bump-revision=0"]);
        self.tells_v2_keys(name, &said);
        self.is_served(name, &mut restored);

        let alone = format!("--initial-cluster={}={}", self.name, server.peer_url(0));
        server.layout.flags = vec![format!("--name={}", self.name), alone];
        if self.members.len() > 1 {
            let advice = server.refuses(&[]);
            if self.members.iter().all(|it| (it["isLearner"] == true) != (it["name"] == self.name))
            {
                has_all(&advice, &["still has a learner", "once with --force-new-cluster"]);
            } else {
                has_all(&advice, &[&format!("an etcd with {} members", self.members.len())]);
                for member in &self.members {
                    let url = member["peerURLs"][0].as_str().expect("a member has a URL");
                    has_all(&advice, &[&format!("--initial-advertise-peer-urls {url} ")]);
                }
            }
            server.layout.flags.push("--force-new-cluster".into());
        }
        let own = self.members.iter().filter(|member| member["name"] == self.name.as_str());
        let own: Vec<Value> = own.cloned().collect();
        // The second start must accept the files of the first one beside those of etcd.
        for _ in 0..2 {
            let gateway = self.is_served(name, &mut server);
            assert_eq!(answers::members(&gateway), own, "{name}");
        }
        self.tells_v2_keys(name, &server.said());
    }

    /// Starts a member, and compares its answers with etcd's.
    fn is_served(&self, name: &str, server: &mut Server) -> Gateway {
        server.launch();
        let port = server.port();
        let root = server.blocking_wait_until(0, || Gateway::serving(port)).expect(name);
        let last = self.answers["revision"].as_u64().expect("is a number");
        let mut found = answers::all(&root, last);
        // A forced import may raise the revision.
        let is_forced = server.layout.flags.iter().any(|flag| flag == "--force-new-cluster");
        if is_forced && found["revision"].as_u64() > Some(1_000_000_000) {
            found["revision"] = json!(last);
        }
        for (question, wanted) in self.answers.as_object().expect("answers have names") {
            assert_eq!(&found[question], wanted, "{name}: {question}; etcd is on the right");
        }
        root
    }

    fn tells_v2_keys(&self, name: &str, said: &str) {
        match self.v2_keys {
            0 => assert!(!said.contains("v2 API"), "{name}: {said}"),
            keys => has_all(said, &["v2 API", &format!("Their number is {keys}.")]),
        }
    }

    fn json(&self) -> Value {
        let Case { files, answers, name, members, v2_keys } = self;
        json!({
            "files": files.json(), "answers": answers, "name": name, "members": members, "v2_keys": v2_keys,
        })
    }

    fn load(path: &Path) -> Case {
        let case: Value = serde_json::from_slice(&gunzip(path)).expect("is JSON");
        Case {
            files: Files::of_json(&case["files"]),
            answers: case["answers"].clone(),
            name: case["name"].as_str().expect("is text").to_owned(),
            members: gateway::list(&case["members"]).to_vec(),
            v2_keys: case["v2_keys"].as_u64().expect("is a number"),
        }
    }
}
