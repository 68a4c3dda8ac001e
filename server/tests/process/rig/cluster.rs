//! The harness's cluster with the built binary. Its methods fail the test instead of returning an
//! error.

use std::ops::{Deref, DerefMut};
use std::process::Command;
use std::time::Duration;

use holdfast_jepsen::harness::{self, Authority};
use tonic::transport::Channel;

use super::{READY, binary, has_all, http_get, pb, scratch, strs, text, util};
use pb::{KvClient, MaintenanceClient};

pub(crate) struct Cluster(harness::Cluster);

impl Cluster {
    /// A cluster whose members have two extra edge threads. No member runs yet.
    pub(crate) fn prepare(name: &str, size: usize) -> Cluster {
        Cluster::with_flags(name, size, &["--edge-threads=2"])
    }

    /// A cluster whose members have only these further flags. No member runs yet.
    pub(crate) fn with_flags(name: &str, size: usize, flags: &[&str]) -> Cluster {
        let cluster = harness::Cluster::in_folder(binary(), scratch(name), size);
        let mut cluster = cluster.expect("ports are free");
        cluster.layout.flags = flags.iter().map(ToString::to_string).collect();
        cluster.patience = Duration::from_secs(40);
        Cluster(cluster)
    }

    /// Like [`Cluster::with_flags`], but starts all members, and waits until they answer.
    pub(crate) async fn running(name: &str, size: usize, flags: &[&str]) -> Cluster {
        let mut cluster = Cluster::with_flags(name, size, flags);
        cluster.run_missing().await;
        cluster
    }

    /// Starts the members that have no process, and waits until all answer.
    pub(crate) async fn run_missing(&mut self) -> Vec<Channel> {
        self.start_missing();
        self.wait_until_ready().await.expect("they answer")
    }

    pub(crate) fn start(&mut self, at: usize) {
        self.0.start(at).expect("the binary runs");
    }

    /// Starts a member with further flags, which override the usual ones.
    pub(crate) fn start_with(&mut self, at: usize, flags: &[&str]) {
        let mut command = self.command(at);
        self.start_as(at, command.args(flags));
    }

    pub(crate) fn start_as(&mut self, at: usize, command: &mut Command) {
        self.0.start_as(at, command).expect("the binary runs");
    }

    pub(crate) fn start_missing(&mut self) {
        self.0.start_missing().expect("the binary runs");
    }

    pub(crate) fn kill(&mut self, at: usize) {
        self.0.kill(at).expect("it runs");
    }

    /// Kills a member, and deletes its data directory.
    pub(crate) fn lose_data(&mut self, at: usize) {
        self.kill(at);
        std::fs::remove_dir_all(self.layout.data_dir(at)).expect("its data can be removed");
    }

    /// The path of a file in the test's folder.
    pub(crate) fn path(&self, name: &str) -> String {
        text(&self.layout.dir.join(name))
    }

    /// Writes `ca.crt`, and a certificate with this name for 127.0.0.1. Returns the authority, and
    /// the flags of a server that shows the certificate.
    pub(crate) fn certify(&self, name: &str) -> (Authority, [String; 2]) {
        let authority = Authority::new("ca");
        authority.write(&self.layout.dir.join("ca.crt"));
        let own = authority.issue(&self.layout.dir, name, &["127.0.0.1"]);
        let (certificate, key) = (own.certificate.display(), own.key.display());
        (authority, [format!("--cert-file={certificate}"), format!("--key-file={key}")])
    }

    /// Runs `util snapshot restore` with these arguments, and with the flags that name a member.
    pub(crate) fn restore_as_founder(&self, at: usize, args: &[&str]) {
        util(&[&["snapshot", "restore"], args, &strs(&self.identity(at))].concat());
    }

    /// Waits until a member ends by itself, with this exit code and these parts in its log. Returns
    /// the log.
    pub(crate) fn ends(&mut self, at: usize, code: i32, parts: &[&str]) -> String {
        let status = self.blocking_wait_for_end(at).expect("it ends");
        let said = self.layout.last_lines(at, 1000);
        assert_eq!(status.code(), Some(code), "{said}");
        assert!(!said.contains("panicked"), "{said}");
        has_all(&said, parts);
        said
    }

    /// Waits until a member's log contains `text`. Returns the whole log.
    pub(crate) async fn says(&self, at: usize, text: &str) -> String {
        self.wait_for_log(at, 0, text).await.expect("it is logged")
    }

    /// Waits until all members have logged that they serve.
    pub(crate) async fn all_serve(&self) {
        for at in 0..self.size() {
            self.says(at, READY).await;
        }
    }

    /// The response to an HTTP GET at a member's client port.
    pub(crate) fn page(&self, at: usize, path: &str) -> String {
        http_get(self.layout.ports[at].0, path)
    }

    /// Waits until a member listens, and connects to it.
    pub(crate) async fn channel(&self, at: usize) -> Channel {
        self.connect(at).await.expect("it listens")
    }

    pub(crate) async fn kv(&self, at: usize) -> KvClient {
        KvClient::new(self.channel(at).await)
    }

    pub(crate) async fn maintenance(&self, at: usize) -> MaintenanceClient {
        MaintenanceClient::new(self.channel(at).await)
    }

    pub(crate) async fn status(&self, at: usize) -> pb::StatusResponse {
        let status = self.maintenance(at).await.status(pb::StatusRequest {}).await;
        status.expect("it answers").into_inner()
    }
}

impl Deref for Cluster {
    type Target = harness::Cluster;

    fn deref(&self) -> &harness::Cluster {
        &self.0
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut harness::Cluster {
        &mut self.0
    }
}
