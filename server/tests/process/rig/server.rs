//! A cluster of one member, which is what most tests need.
//!
//! The member has extra edge threads, as on every machine with more than two cores, unless a test
//! gives other flags. A [`Server`] keeps a connection to one edge open, so that a test's first
//! connection goes to another edge.

use std::ops::{Deref, DerefMut};
use std::path::PathBuf;

use holdfast_jepsen::client;
use holdfast_jepsen::harness::Signal;
use tonic::transport::{Channel, Endpoint};

use super::{Cluster, READY, START_MAX, listing, pb, put_all, read, text, util};
use crate::proto::etcdserverpb::KvClient;

pub(crate) struct Server {
    pub cluster: Cluster,
    /// Occupies one edge thread, so that a test's first connection goes to another.
    occupant: Option<Channel>,
}

impl Server {
    /// Starts a member, and waits until it answers.
    pub(crate) async fn start(name: &str, flags: &[&str]) -> Server {
        let mut server = Server::prepare(name, flags);
        server.restart().await;
        server
    }

    pub(crate) fn prepare(name: &str, flags: &[&str]) -> Server {
        let mut cluster = Cluster::prepare(name, 1);
        cluster.layout.flags.extend(flags.iter().map(ToString::to_string));
        cluster.patience = START_MAX;
        Server { cluster, occupant: None }
    }

    /// Starts the member, and does not wait for it.
    pub(crate) fn launch(&mut self) {
        self.cluster.start(0);
    }

    /// Starts the member again, and waits until it answers.
    pub(crate) async fn restart(&mut self) {
        self.launch();
        self.answers().await;
    }

    /// Deletes the member's log output, starts it, and waits until it logs that it serves. Unlike
    /// [`Server::restart`], this needs no login.
    pub(crate) async fn serves(&mut self) {
        self.launch_anew();
        self.says(READY).await;
    }

    fn launch_anew(&mut self) {
        drop(self.take(0));
        drop(std::fs::remove_file(self.layout.log(0)));
        self.launch();
    }

    pub(crate) async fn answers(&mut self) {
        self.occupant = self.wait_until_ready().await.expect("it answers").pop();
        assert!(self.occupant.is_some(), "it was not started");
    }

    pub(crate) async fn kill_and_restart(&mut self) {
        self.kill();
        self.restart().await;
    }

    pub(crate) fn kill(&mut self) {
        self.cluster.kill(0);
    }

    /// Asks the member to stop, and does not wait.
    pub(crate) fn terminate(&self) {
        self.signal(0, Signal::TERM).expect("it runs");
    }

    /// Asks the member to stop, and waits for its end. Its clients must be able to run meanwhile,
    /// because it waits for them.
    pub(crate) async fn stop(&mut self) {
        self.occupant = None;
        self.terminate();
        self.wait_for_end(0).await.expect("it stops");
    }

    /// Kills the member, or stops it in order.
    pub(crate) async fn end(&mut self, is_killed: bool) {
        if is_killed { self.kill() } else { self.stop().await }
    }

    /// Runs `util snapshot restore` into the member's data directory. Returns its output.
    pub(crate) fn restore(&self, args: &[&str]) -> String {
        let data_dir = text(&self.layout.data_dir(0));
        util(&[&["snapshot", "restore", "--data-dir", &data_dir], args].concat())
    }

    pub(crate) fn assert_running(&mut self) {
        assert!(self.process(0).is_some(), "it was not started");
        self.check_alive().expect("it goes on");
    }

    /// Starts the member, which must refuse to start, with these parts in its log. Returns the log.
    pub(crate) fn refuses(&mut self, parts: &[&str]) -> String {
        self.launch_anew();
        self.ends(0, 1, parts)
    }

    /// The member's log so far.
    pub(crate) fn said(&self) -> String {
        self.layout.last_lines(0, 10_000)
    }

    /// Waits until the log contains `text`, which may come later than the first answers. Returns
    /// the whole log.
    pub(crate) async fn says(&self, text: &str) -> String {
        self.cluster.says(0, text).await
    }

    /// Waits for a log line that contains `text`, and returns it.
    pub(crate) async fn line(&self, text: &str) -> String {
        let said = self.says(text).await;
        said.lines().find(|line| line.contains(text)).unwrap_or_default().to_owned()
    }

    /// The paths of the log's segments, in the order of their names.
    pub(crate) fn segments(&self) -> Vec<PathBuf> {
        let mut files = listing(self.layout.member_dir(0).join("wal"));
        files.retain(|file| file.extension().is_some_and(|extension| extension == "seg"));
        files
    }

    /// The client port.
    pub(crate) fn port(&self) -> u16 {
        self.layout.ports[0].0
    }

    pub(crate) fn page(&self, path: &str) -> String {
        self.cluster.page(0, path)
    }

    pub(crate) async fn channel(&self) -> Channel {
        client::channel(&self.layout.client_url(0)).await.expect("it listens")
    }

    pub(crate) async fn kv(&self) -> KvClient {
        KvClient::new(self.channel().await)
    }

    /// Reads keys on a new connection.
    pub(crate) async fn read(&self, keys: pb::RangeRequest) -> pb::RangeResponse {
        read(&self.kv().await, keys).await
    }

    /// Sends the puts on a new connection.
    pub(crate) async fn put_all(&self, puts: impl IntoIterator<Item = pb::PutRequest>) {
        put_all(&mut self.kv().await, puts).await;
    }

    /// The settings for a connection whose calls have no deadline.
    pub(crate) fn endpoint(&self) -> Endpoint {
        Endpoint::from_shared(self.client_url(0)).expect("it is a URL")
    }

    /// A number in `/proc/PID/status`, without its unit.
    pub(crate) fn process_status(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pids()[0]));
        let status = status.expect("it runs");
        let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.and_then(|it| it.trim().trim_end_matches(" kB").parse().ok()).expect("Linux tells it")
    }
}

impl Deref for Server {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}
