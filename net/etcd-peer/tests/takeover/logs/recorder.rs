//! Records two real etcds. Clients ask one of them, and all samples are of the other one.
//!
//! In etcd 3.6, the member that a client asks applies some transactions differently. Also, two
//! voters keep their quorum when a third one is added and never starts.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use holdfast_core::takeover::Release;
use holdfast_etcd_peer::raftpb;
use holdfast_etcdfile::{Database, Log, State};
use holdfast_jepsen::harness::Folder;
use holdfast_jepsen::harness::etcd::Etcd;
use holdfast_jepsen::harness::etcd::gateway::{Gateway, http, receive, until};
use holdfast_jepsen::harness::etcd::trial::Trial;
use holdfast_net::proto::stub::Stub;
use prost::Message;
use serde_json::{Value, json};
use tonic::transport::Endpoint;

use super::calls::Call;
use super::{Recording, Sample, tables};

const SAMPLED: usize = 0;
const ASKED: usize = 1;

/// With a batch limit of 1, the database file has each change at once.
const FLAGS: &str = "--heartbeat-interval=100 --election-timeout=2000 --unsafe-no-fsync \
    --backend-batch-limit=1 --log-level=panic";

pub(super) struct Recorder {
    pub release: Release,
    /// The ids of the two etcds.
    pub ids: [u64; 2],
    /// The sampled etcd's tables at the last sample.
    pub state: State,
    pub samples: Vec<Sample>,
    cluster_id: u64,
    etcd: Etcd,
}

impl Recorder {
    /// The sampled etcd founds the cluster. The other etcd joins as a learner, and is promoted.
    pub(super) fn start(trial: &Trial, release: Release) -> Recorder {
        let scratch = Folder::within(env!("CARGO_TARGET_TMPDIR").as_ref(), &trial.name());
        let flags = Vec::from_iter(FLAGS.split(' ').map(str::to_owned));
        let etcd = Etcd::start(trial, scratch.expect("the disk works"), &flags);
        let (ids, state, samples) = Default::default();
        let mut it = Recorder { release, ids, state, samples, cluster_id: 0, etcd };
        let have_published =
            |state: &State| state.members.iter().all(|member| !member.client_urls.is_empty());
        it.wait_for(have_published);
        it.wait_for(|state| state.cluster_version.is_some());
        let (founder, url) = (it.gateway(SAMPLED, ""), it.etcd.members.peer_url(ASKED));
        let ask = |path, request: Value| until(path, || founder.call(path, request.clone()).ok());
        let added = ask("cluster/member/add", json!({ "peerURLs": [url], "isLearner": true }));
        let id = |text: &Value| text.as_str().and_then(|it| it.parse().ok()).expect("it is an id");
        it.ids = [id(&added["header"]["member_id"]), id(&added["member"]["ID"])];
        it.cluster_id = id(&added["header"]["cluster_id"]);
        it.sample();
        it.etcd.launch_added(ASKED);
        it.wait_for(have_published);
        ask("cluster/member/promote", json!({ "ID": it.ids[ASKED] }));
        it.sample();
        let asked = it.gateway(ASKED, "");
        until("it serves", || asked.call("kv/range", json!({ "key": "YQ==" })).ok());
        it
    }

    fn gateway(&self, at: usize, token: &str) -> Gateway {
        Gateway::new(self.ports(at).0, Some(token).filter(|token| !token.is_empty()))
    }

    /// The client port and the peer port.
    fn ports(&self, at: usize) -> (u16, u16) {
        self.etcd.members.layout.ports[at]
    }

    /// Makes a call as a client, and takes a sample. The answer may describe an error.
    pub(super) fn call(&mut self, call: &Call, token: &str) -> Value {
        let answer = self.gateway(ASKED, token).begin(call.0, &call.1).and_then(receive);
        let answer = answer.unwrap_or_else(|why| panic!("etcd does not answer {call:?}: {why}"));
        self.sample();
        if let (Some(token), Some(sample)) = (answer["token"].as_str(), self.samples.last_mut()) {
            sample.token = Some(token.to_owned());
        }
        answer
    }

    /// Makes a gRPC call without a user, and takes a sample. Returns whether etcd has logged the request.
    pub(super) fn call_grpc(&mut self, path: &'static str, request: impl Message) -> bool {
        let (url, before) = (self.etcd.members.client_url(ASKED), self.samples.len());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("it needs no thread").block_on(async {
            let endpoint =
                Endpoint::from_shared(url).expect("it is a URL").timeout(Duration::from_secs(20));
            let stub = Stub::new(endpoint.connect().await.expect("etcd runs"));
            drop(stub.unary::<_, ()>(path, tonic::Request::new(request)).await);
        });
        self.sample();
        self.samples.len() > before
    }

    /// Proposes an entry as a peer, and takes a sample.
    pub(super) fn propose(&mut self, entry: raftpb::Entry) {
        let ([to, from], entries) = (self.ids, vec![entry]);
        let message =
            raftpb::Message { kind: raftpb::PROPOSE, to, from, entries, ..Default::default() };
        let fields = format!(
            "X-Server-Version: {}\r\nX-Etcd-Cluster-ID: {:x}\r\n",
            self.release, self.cluster_id
        );
        let before = self.commit();
        let _ = http(self.ports(SAMPLED).1, "POST /raft", &fields, &message.encode_to_vec());
        until("the proposal is committed", || (self.commit() > before).then_some(()));
        self.sample();
    }

    /// Takes samples until the tables fulfil a condition.
    pub(super) fn wait_for(&mut self, condition: fn(&State) -> bool) {
        until("the tables change", || {
            self.sample();
            condition(&self.state).then_some(())
        });
    }

    fn sample(&mut self) {
        let (sample, state) = until("the sampled etcd answers", || self.try_sample());
        if self.samples.last().is_none_or(|last| last.index < sample.index) {
            self.samples.push(sample);
        }
        self.state = state;
    }

    fn try_sample(&self) -> Option<(Sample, State)> {
        let (index, port) = (self.commit()?, self.ports(SAMPLED).1);
        // This HTTP endpoint waits until the committed entries are applied.
        http(port, "GET /downgrade/enabled", "", b"").ok()?.as_bool()?;
        let read = || Database::open(File::open(self.file("snap/db")).ok()?).ok()?.state().ok();
        let (state, answer) = (read()?, http(port, "GET /members/hashkv", "", b"{}").ok()?);
        let sample = Sample {
            index,
            revision: answer["header"]["revision"].as_i64()?,
            compacted: answer["compact_revision"].as_i64()?,
            hash: answer["hash"].as_u64()? as u32,
            tables: tables(&state),
            token: None,
        };
        let is_idle = state.scheduled_compaction == state.finished_compaction;
        (is_idle && read()? == state && self.commit()? == index).then_some((sample, state))
    }

    fn commit(&self) -> Option<u64> {
        let variables = http(self.ports(SAMPLED).0, "GET /debug/vars", "", b"").ok()?;
        variables["raft.status"]["commit"].as_u64()
    }

    /// Ends the etcds, and reads the files of the sampled etcd.
    pub(super) fn finish(mut self) -> Recording {
        self.etcd.members.kill_together(&[SAMPLED, ASKED]);
        let log = Log::open(&self.file("wal"), 0).expect("etcd has written it");
        let entries = log.entries().map(|entry| {
            let it = entry.expect("etcd has written it");
            raftpb::Entry { kind: it.kind, term: it.term, index: it.index, data: it.data }
        });
        // etcd reserves 16 MiB at the end of the file.
        let mut database = fs::read(self.file("snap/db")).expect("etcd has written it");
        let used = database.iter().rposition(|byte| *byte != 0).expect("it has pages");
        database.truncate(used.next_multiple_of(1 << 16) + (1 << 16));
        let (release, entries) = (self.release.to_string(), entries.collect());
        Recording { release, entries, samples: self.samples, database }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.etcd.members.layout.member_dir(SAMPLED).join(name)
    }
}
