//! Runs a random workload on a real etcd, and asks etcd what it serves from the resulting files.
//!
//! Many requests are refused on purpose, because etcd's log has refused requests, too. The test
//! does not predict any answer. A seed gives the same choices again, but not the same files,
//! because the processes are real.

use std::time::Duration;

use holdfast_jepsen::dice::Dice;
use holdfast_jepsen::harness::etcd::Etcd;
use holdfast_jepsen::harness::etcd::files::{DATABASE, Files};
use holdfast_jepsen::harness::etcd::gateway::{Gateway, ROOT_PASSWORD, base64};
use holdfast_jepsen::harness::etcd::trial::Trial;
use serde_json::{Value, json};

use super::Case;
use super::answers::{self, KEYS, PASSWORDS, RANGES, USERS};
use crate::rig::scratch;

const ROLES: [&str; 2] = ["first", "second"];

/// Each round has some requests, and then an event that concerns the members.
const ROUNDS: usize = 6;

struct History {
    dice: Dice,
    cluster: Etcd,
    /// A database from the cluster's beginning.
    early_database: Vec<u8>,
}

pub(super) fn run(trial: &Trial) -> Case {
    let mut dice = Dice::new(trial.seed);
    let flags = [
        format!("--snapshot-count={}", pick(&mut dice, &[10, 40, 100_000])),
        // With a long interval, the last entries are only in the log, and not in the database.
        format!("--backend-batch-interval={}", pick(&mut dice, &["100ms", "1h", "1h"])),
    ];
    println!("  {}", flags.join(" "));
    let cluster = Etcd::start(trial, scratch(&format!("{}-etcd", trial.name())), &flags);
    let mut history = History { dice, cluster, early_database: Vec::new() };
    history.keep_database();
    history.add_users();
    for _ in 0..ROUNDS {
        history.requests();
        history.event();
    }
    history.end()
}

impl History {
    fn keep_database(&mut self) {
        let at = self.any_voter();
        self.cluster.root(at);
        self.early_database = self.cluster.kill(at).0.remove(DATABASE).expect("etcd has one");
        self.cluster.launch(at, &[]);
    }

    fn add_users(&mut self) {
        let root = self.cluster.root(0);
        let call = |path: &str, request| drop(root.call(path, request).expect("etcd accepts it"));
        call("auth/user/add", json!({ "name": "root", "password": ROOT_PASSWORD }));
        call("auth/role/add", json!({ "name": "root" }));
        call("auth/user/grant", json!({ "user": "root", "role": "root" }));
        for (user, role) in USERS.iter().zip(ROLES) {
            call("auth/user/add", json!({ "name": user, "password": PASSWORDS[0] }));
            call("auth/role/add", json!({ "name": role }));
            call("auth/user/grant", json!({ "user": user, "role": role }));
        }
        if !self.dice.once_in(4) {
            call("auth/enable", json!({}));
        }
    }

    fn any_voter(&mut self) -> usize {
        pick(&mut self.dice, &self.cluster.voters())
    }

    fn requests(&mut self) {
        let at = self.any_voter();
        let mut root = self.cluster.root(at);
        for _ in 0..5 + self.dice.below(25) {
            let dice = &mut self.dice;
            let _ = match dice.below(10) {
                0..3 => {
                    let (path, request) = change_of_keys(dice);
                    root.call(path, request)
                }
                3 => {
                    let (path, request) = change_of_keys(dice);
                    let user = Gateway::log_in(root.port(), pick(dice, &USERS), PASSWORDS[0]);
                    user.and_then(|user| user.call(path, request))
                }
                4..7 => {
                    let (path, request) = change_of_rights(dice);
                    let answer = root.call(path, request);
                    root = self.cluster.root(at);
                    answer
                }
                _ if self.cluster.has_v2 => {
                    let (method, path) = v2_request(dice, &root);
                    root.call_v2(method, &path)
                }
                _ => continue,
            };
        }
    }

    fn event(&mut self) {
        let (at, voters) = (self.any_voter(), self.cluster.voters().len());
        let event = match (self.dice.below(12), voters) {
            (0..5, 1) | (0..2, 2) => {
                let as_learner = !self.dice.once_in(3);
                self.cluster.join(as_learner);
                if as_learner { "a learner joins, and is promoted" } else { "a voter joins" }
            }
            (0..6, _) if voters > 1 => {
                self.cluster.remove(self.cluster.voters()[0]);
                "the oldest member is removed"
            }
            (6, _) => {
                self.cluster.add_idle_learner();
                "a learner is added, and never starts"
            }
            (7, _) => {
                self.cluster.force_new(at);
                "a new cluster is forced"
            }
            (8, _) if self.cluster.restore(at) => {
                self.keep_database();
                "a new cluster is restored"
            }
            _ => {
                self.cluster.persist_commit_index();
                self.cluster.kill(at);
                if voters > 2 {
                    self.requests();
                }
                self.cluster.launch(at, &[]);
                self.cluster.persist_commit_index();
                "a member is killed, and starts again"
            }
        };
        println!("  {event}");
    }

    /// A user who may only write a key asks for its previous value.
    fn read_without_permission(&self, at: usize) {
        let (key, root) = (base64("write only"), self.cluster.root(at));
        let permission = json!({ "key": key, "permType": "WRITE" });
        let _ = root.call("auth/role/grant", json!({ "name": ROLES[0], "perm": permission }));
        let txn = json!({ "success": [{ "requestPut": { "key": key, "prev_kv": true } }] });
        let user = Gateway::log_in(root.port(), USERS[0], PASSWORDS[0]);
        let _ = user.and_then(|user| user.call("kv/txn", txn));
    }

    /// Kills all members, and starts them again from copies of their files.
    fn end(mut self) -> Case {
        while self.cluster.voters().len() > 1 && !self.dice.once_in(3) {
            self.cluster.remove(self.cluster.voters()[0]);
            println!("  the oldest member is removed");
        }
        self.requests();
        let voters = self.cluster.voters();
        let at = *voters.last().expect("a cluster has a voter");
        let root = self.cluster.root(at);
        for _ in 0..8 {
            let _ = root.call("auth/role/grant", grant(&mut self.dice, ROLES[1]));
        }
        if self.cluster.has_known_rules {
            self.read_without_permission(at);
        }
        let unanswered = if voters.len() > 1 {
            // Save the commit index, or only the peers could tell what is committed.
            self.cluster.persist_commit_index();
            None
        } else if self.dice.once_in(3) {
            self.cluster.add_idle_learner();
            self.cluster.remove_learners();
            println!("  a learner is added and removed");
            None
        } else {
            let (path, request) = change_of_keys(&mut self.dice);
            let connection = self.cluster.root(at).begin(path, &request);
            std::thread::sleep(self.dice.within(Duration::from_millis(5)));
            Some(connection)
        };
        let mut copies: Vec<Files> = voters.iter().map(|at| self.cluster.kill(*at)).collect();
        drop(unanswered);
        let files = copies.last_mut().expect("a cluster has a voter");
        if self.dice.once_in(2) {
            files.turn_back(&self.early_database);
            println!("  the database is an older one");
        }
        let files = files.clone();
        for (at, copy) in voters.iter().zip(&copies) {
            self.cluster.launch_from(*at, copy);
        }
        self.cluster.persist_commit_index();
        let root = self.cluster.root(at);
        let (answers, members) = (answers::all(&root, u64::MAX), answers::members(&root));
        let v2_keys = if self.cluster.has_v2 { answers::v2_keys(&root) } else { 0 };
        let (count, revision) = (members.len(), &answers["revision"]);
        println!("  etcd serves revision {revision}, {count} members, {v2_keys} v2 keys");
        Case { files, answers, name: self.cluster.name(at), members, v2_keys }
    }
}

fn pick<T: Copy>(dice: &mut Dice, among: &[T]) -> T {
    among[dice.below(among.len() as u64) as usize]
}

fn range(dice: &mut Dice) -> Value {
    let (key, end) = pick(dice, &RANGES);
    json!({ "key": base64(key), "range_end": base64(end) })
}

fn put(dice: &mut Dice) -> Value {
    let mut put = json!({ "key": base64(pick(dice, &KEYS)) });
    match dice.below(8) {
        0 => put["ignore_value"] = json!(true),
        1 => put["ignore_lease"] = json!(true),
        _ => put["value"] = json!(base64(&dice.below(100).to_string())),
    }
    put
}

fn change_of_keys(dice: &mut Dice) -> (&'static str, Value) {
    let lease = 1 + dice.below(3);
    match dice.below(16) {
        0..5 => ("kv/put", put(dice)),
        5..8 => ("kv/put", json!({ "key": base64(pick(dice, &KEYS)), "lease": lease })),
        8 => ("kv/deleterange", range(dice)),
        9..11 => {
            let (key, version) = (base64(pick(dice, &KEYS)), dice.below(3));
            let compare = json!({ "key": key, "target": "VERSION", "version": version });
            let success = [json!({ "requestPut": put(dice) }), json!({ "requestPut": put(dice) })];
            let failure = [json!({ "requestDeleteRange": range(dice) })];
            ("kv/txn", json!({ "compare": [compare], "success": success, "failure": failure }))
        }
        // No lease expires while the test runs.
        11..14 => ("lease/grant", json!({ "ID": lease, "TTL": 100_000 + dice.below(100) })),
        14 => ("lease/revoke", json!({ "ID": lease })),
        _ => ("kv/compaction", json!({ "revision": 1 + dice.below(20) })),
    }
}

fn change_of_rights(dice: &mut Dice) -> (&'static str, Value) {
    let (user, role, password) = (pick(dice, &USERS), pick(dice, &ROLES), pick(dice, &PASSWORDS));
    match dice.below(40) {
        0..2 => ("auth/user/add", json!({ "name": user, "password": password })),
        2 => ("auth/user/delete", json!({ "name": user })),
        3..5 => ("auth/user/changepw", json!({ "name": user, "password": password })),
        5..9 => ("auth/user/grant", json!({ "user": user, "role": role })),
        9 => ("auth/user/revoke", json!({ "name": user, "role": role })),
        10..13 => ("auth/role/add", json!({ "name": role })),
        13 => ("auth/role/delete", json!({ "role": role })),
        14 => ("auth/disable", json!({})),
        15..18 => ("auth/enable", json!({})),
        18..22 => {
            let mut range = range(dice);
            range["role"] = json!(role);
            ("auth/role/revoke", range)
        }
        _ => ("auth/role/grant", grant(dice, role)),
    }
}

fn grant(dice: &mut Dice, role: &str) -> Value {
    let mut permission = range(dice);
    permission["permType"] = json!(pick(dice, &["READ", "WRITE", "READWRITE"]));
    json!({ "name": role, "perm": permission })
}

/// A method, and a path with its query.
fn v2_request(dice: &mut Dice, etcd: &Gateway) -> (&'static str, String) {
    let path = pick(dice, &["/a", "/b", "/c", "/a/x", "/a/y", "/b/x", "/b/x/y", "/c/x"]);
    let value = dice.below(2);
    let (method, query) = match dice.below(14) {
        0..4 => ("PUT", format!("value={value}")),
        4 => ("PUT", "dir=true".into()),
        5 => ("PUT", format!("value={value}&ttl=100000&prevExist={}", dice.once_in(2))),
        6 => ("PUT", format!("value={value}&prevValue={}", dice.below(2))),
        7 => ("PUT", "refresh=true&ttl=100000".into()),
        8..10 => ("POST", format!("value={value}")),
        10 => ("DELETE", pick(dice, &["", "dir=true", "recursive=true"]).into()),
        11 => ("DELETE", format!("prevValue={value}")),
        _ => {
            // The name of a POSTed key and `prevIndex` both depend on the v2 store's index.
            let found = etcd.call_v2("GET", path).unwrap_or_default();
            let node = found["node"]["nodes"].get(0).unwrap_or(&found["node"]);
            let index = node["modifiedIndex"].as_u64().unwrap_or(1) + dice.below(4) / 3;
            return (
                "DELETE",
                format!("{}?prevIndex={index}", node["key"].as_str().unwrap_or(path)),
            );
        }
    };
    (method, format!("{path}?{query}"))
}
