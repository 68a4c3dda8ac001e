//! A cluster of real etcd processes, whose members join, leave and are killed.
//!
//! Members are identified by their index in the harness's cluster. Between two calls, all voters
//! run. Only tests use this module, so a failure is a panic.

pub mod files;
pub mod gateway;
pub mod trial;

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Cluster, Folder};
use files::{DATABASE, Files};
use gateway::{Gateway, ROOT_PASSWORD, base64, list, until};
use trial::Trial;

/// The most members that one scenario can use.
const PLACES: usize = 40;

pub struct Etcd {
    pub members: Cluster,
    /// The number of member indexes used so far.
    used: usize,
    pub has_v2: bool,
    /// Whether etcd's files reveal how this release checks the permissions of a put in a
    /// transaction. They do not for late patch releases of 3.4 to 3.6, which have the rules of 3.7.
    pub has_known_rules: bool,
    /// The program that restores a snapshot, if the folder has one.
    restorer: Option<PathBuf>,
}

impl Etcd {
    /// Starts a cluster of one member. All members get `flags`.
    pub fn start(trial: &Trial, scratch: Folder, flags: &[String]) -> Etcd {
        let Trial { folder, version, .. } = trial;
        let binary = fs::canonicalize(folder.join("etcd")).expect("the folder has etcd");
        let members = Cluster::in_folder(&binary, scratch, PLACES);
        let mut members = members.expect("ports are free");
        let has_v2 = version.starts_with("3.4.") || version.starts_with("3.5.");
        let quick = ["--heartbeat-interval=50", "--election-timeout=500", "--bcrypt-cost=4"];
        let more = quick.into_iter().chain(["--strict-reconfig-check=false"]);
        let more = more.chain(has_v2.then_some("--enable-v2")).map(str::to_owned);
        members.layout.flags = more.chain(flags.iter().cloned()).collect();
        let restorer = folder.join(if version.starts_with("3.4.") { "etcdctl" } else { "etcdutl" });
        let restorer = restorer.exists().then_some(restorer);
        let patch = version.rsplit('.').next().and_then(|patch| patch.parse::<u32>().ok());
        let has_known_rules = version.starts_with("3.7.") || (has_v2 && patch < Some(20));
        let mut etcd = Etcd { members, used: 1, has_v2, has_known_rules, restorer };
        etcd.launch(0, &[]);
        etcd
    }

    pub fn voters(&self) -> Vec<usize> {
        self.members.started()
    }

    pub fn name(&self, at: usize) -> String {
        self.members.layout.name(at)
    }

    /// Waits until a member serves. Returns the client of the user root.
    pub fn root(&self, at: usize) -> Gateway {
        let what = format!("etcd serves, see {}", self.members.layout.log(at).display());
        until(&what, || Gateway::serving(self.members.layout.ports[at].0))
    }

    /// Sends a write without effect through each voter. Each voter's log then has all earlier
    /// entries, and records them as committed.
    pub fn persist_commit_index(&self) {
        for at in self.voters() {
            let nothing = json!({ "key": base64("no such key") });
            until("etcd writes", || self.root(at).call("kv/deleterange", nothing.clone()).ok());
        }
    }

    /// Starts a member, and does not wait for it. Later flags override earlier ones.
    pub fn launch(&mut self, at: usize, flags: &[String]) {
        let mut command = self.members.command(at);
        command.arg(self.alone(at)).args(flags);
        self.members.start_as(at, &mut command).expect("etcd runs");
    }

    /// Starts a member that was added to the running cluster.
    pub fn launch_added(&mut self, at: usize) {
        let all = self.members.initial_cluster(&[self.voters(), vec![at]].concat());
        let all = format!("--initial-cluster={all}");
        self.launch(at, &[all, "--initial-cluster-state=existing".into()]);
    }

    /// Ends a member as `kill -9` does. Returns a copy of its files.
    pub fn kill(&mut self, at: usize) -> Files {
        self.members.kill(at).expect("it runs");
        Files::read(&self.members.layout.data_dir(at))
    }

    /// Stops a member gracefully.
    pub fn stop(&mut self, at: usize) -> Files {
        let mut process = self.members.take(at).expect("it runs");
        process.terminate();
        process.wait(Duration::from_secs(20));
        process.kill();
        Files::read(&self.members.layout.data_dir(at))
    }

    pub fn launch_from(&mut self, at: usize, files: &Files) {
        files.write(&self.members.layout.data_dir(at));
        self.launch(at, &[]);
    }

    /// Adds a voter. With `as_learner` it joins as a learner and is then promoted, as with kubeadm.
    pub fn join(&mut self, as_learner: bool) {
        self.remove_learners();
        let (at, root) = (self.next_place(), self.root(self.voters()[0]));
        let url = self.members.peer_url(at);
        let (id, peers) = until("the member is added", || {
            let _ = root
                .call("cluster/member/add", json!({ "peerURLs": [url], "isLearner": as_learner }));
            self.id_of(&root, at).map(|id| (id, self.voters()))
        });
        // Waits until all peers list the new member, because it compares its member list with any one's.
        for peer in peers.iter().filter(|_| as_learner || peers.len() > 1) {
            until("all know the member", || self.id_of(&self.root(*peer), at));
        }
        self.launch_added(at);
        until("the member votes", || {
            // Asks each member, because old versions do not forward the auth token to the leader.
            for peer in peers.iter().filter(|_| as_learner) {
                let _ = self.root(*peer).call("cluster/member/promote", json!({ "ID": id }));
            }
            learners(&self.root(peers[0])).is_empty().then_some(())
        });
        let port = self.members.layout.ports[at].0;
        until("the member answers", || Gateway::log_in(port, "root", ROOT_PASSWORD).ok());
        if Gateway::serving(port).is_none() {
            // If a snapshot has enabled authentication, etcd 3.4.16 refuses all tokens until it restarts.
            self.stop(at);
            self.launch(at, &[]);
        }
        self.persist_commit_index();
    }

    /// Removes a voter that is not the last one.
    pub fn remove(&mut self, at: usize) {
        let other = self.voters().into_iter().find(|other| *other != at).expect("there is another");
        until("the member is removed", || {
            let root = self.root(other);
            let Some(id) = self.id_of(&root, at) else { return Some(()) };
            root.call("cluster/member/remove", json!({ "ID": id })).ok().map(drop)
        });
        self.kill(at);
        self.persist_commit_index();
    }

    /// Adds a learner that never starts. etcd refuses a second learner.
    pub fn add_idle_learner(&mut self) {
        let at = self.next_place();
        let request = json!({ "peerURLs": [self.members.peer_url(at)], "isLearner": true });
        let _ = self.root(self.voters()[0]).call("cluster/member/add", request);
    }

    pub fn remove_learners(&self) {
        until("no learner is left", || {
            let root = self.root(self.voters()[0]);
            let Some(id) = learners(&root).pop() else { return Some(()) };
            root.call("cluster/member/remove", json!({ "ID": id })).ok().map(drop)
        });
    }

    /// Restarts one member with `--force-new-cluster`, which drops all other members.
    pub fn force_new(&mut self, at: usize) {
        self.remove_learners();
        self.stop_all();
        self.launch(at, &["--force-new-cluster".into()]);
        self.persist_commit_index();
    }

    /// Replaces the cluster by a new one, which is restored from a member's database. Returns false
    /// if there is no program for the restore.
    pub fn restore(&mut self, from: usize) -> bool {
        let Some(restorer) = self.restorer.clone() else { return false };
        self.stop_all();
        let (at, database) = (self.next_place(), self.members.layout.data_dir(from).join(DATABASE));
        let mut command = Command::new(restorer);
        command.args(["snapshot", "restore", "--skip-hash-check"]).arg(database);
        command.args(self.members.identity(at)).arg(self.alone(at));
        let output = command.output().expect("the program runs");
        assert!(output.status.success(), "{output:?}");
        fs::remove_dir_all(self.members.layout.data_dir(from)).expect("is removed");
        self.launch(at, &[]);
        true
    }

    fn stop_all(&mut self) {
        self.persist_commit_index();
        self.voters().into_iter().for_each(|at| drop(self.stop(at)));
    }

    fn next_place(&mut self) -> usize {
        self.used += 1;
        self.used - 1
    }

    /// The flag with which a member founds a cluster of one.
    fn alone(&self, at: usize) -> String {
        format!("--initial-cluster={}", self.members.initial_cluster(&[at]))
    }

    fn id_of(&self, root: &Gateway, at: usize) -> Option<Value> {
        let url = self.members.peer_url(at);
        let found = listed(root).into_iter().find(|member| member["peerURLs"][0] == url.as_str());
        found.map(|member| member["ID"].clone())
    }
}

fn learners(root: &Gateway) -> Vec<Value> {
    let learners = listed(root).into_iter().filter(|member| member["isLearner"] == true);
    learners.map(|member| member["ID"].clone()).collect()
}

fn listed(root: &Gateway) -> Vec<Value> {
    let answer = until("members are listed", || root.call("cluster/member/list", json!({})).ok());
    list(&answer["members"]).to_vec()
}
