//! Applies logs of real etcds, and compares the state after each entry with the one that etcd had.
//!
//! A recording has only data from etcd: its log, its hashes, its tables, and its last database.
//!
//! `jepsen/src/harness/etcd/trial.rs` lists the environment variables that make new recordings.

mod calls;
mod history;
mod odd_fields;
mod recorder;

use std::fs;
use std::path::Path;

use holdfast_core::api::auth::TokenChange;
use holdfast_core::id::MemberId;
use holdfast_core::machine::{self, Applied};
use holdfast_core::takeover::{Mixed, Release, is_mislabelled};
use holdfast_etcd_peer::{entry, raftpb};
use holdfast_etcdfile::{Downgrade, State};
use holdfast_jepsen::harness::etcd::trial::{Trial, gunzip};
use holdfast_member::backup::state;
use holdfast_storage::test_aids::skipped;
use prost::Message;

use crate::replica::{Replica, command_of};
use crate::{FLAGS, switch};

#[derive(Clone, PartialEq, Message)]
struct Recording {
    #[prost(string, tag = "1")]
    release: String,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<raftpb::Entry>,
    #[prost(message, repeated, tag = "3")]
    samples: Vec<Sample>,
    #[prost(bytes = "vec", tag = "4")]
    database: Vec<u8>,
}

/// etcd's state after an entry. An entry may lack a sample if etcd itself proposed the next one.
#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(int64, tag = "2")]
    revision: i64,
    #[prost(int64, tag = "3")]
    compacted: i64,
    #[prost(uint32, tag = "4")]
    hash: u32,
    #[prost(string, repeated, tag = "5")]
    tables: Vec<String>,
    /// The auth token that the client received for this entry.
    #[prost(string, optional, tag = "6")]
    token: Option<String>,
}

#[test]
fn recorded_logs_give_the_states_of_etcd() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recordings");
    let files: Vec<_> = fs::read_dir(folder).expect("it is committed").flatten().collect();
    assert!(files.len() >= 2, "there are recordings of 3.6 and 3.7");
    for file in files {
        replay(&Recording::decode(&gunzip(&file.path())[..]).expect("it is a recording"));
    }
}

#[test]
fn new_logs_give_the_states_of_etcd() {
    for trial in Trial::wanted().inspect_err(|reason| skipped(reason)).unwrap_or_default() {
        let release = Release::parse(&trial.version).expect("etcd names its release");
        if release >= Release::OLDEST {
            println!("{}", trial.name());
            let recording = history::record(recorder::Recorder::start(&trial, release), trial.seed);
            trial.record("gz", || recording.encode_to_vec());
            replay(&recording);
        }
    }
}

fn replay(recording: &Recording) {
    let release = Release::parse(&recording.release).expect("etcd has named it");
    let (mut replica, mut refused) = (Replica::mixed(), 0);
    let mut samples = recording.samples.iter().peekable();
    for logged in &recording.entries {
        let entry = entry::from_etcd(logged, release, FLAGS);
        let entry = entry.unwrap_or_else(|why| panic!("{logged:?} of {release}: {why}"));
        assert_eq!(entry::to_etcd(&entry).as_ref(), Ok(logged), "it returns with the same bytes");
        let applied = replica.apply(&entry);
        refused += usize::from(applied.result.is_err());
        if let Some(etcd) = samples.next_if(|sample| sample.index == logged.index) {
            let (ours, result) = (sample(&replica, &applied, etcd), &applied.result);
            assert_eq!(&ours, etcd, "{release}: {:?} gives {result:?}", command_of(&entry));
        }
    }
    let (entries, compared) = (recording.entries.len(), recording.samples.len());
    println!("{release}: {entries} entries, {compared} compared, {refused} refused");
    assert!(samples.next().is_none() && compared + 20 > entries);
    switch::compare_with_import(replica, &recording.database, release);
}

/// Takes Holdfast's sample, for comparison with etcd's.
fn sample(replica: &Replica, applied: &Applied, etcd: &Sample) -> Sample {
    let (store, hash) = (&replica.store, replica.hash());
    let target = Mixed::of(store).expect("the state is mixed").downgrade;
    let mut state = State {
        cluster_version: machine::cluster_version(store).map(|version| version.to_string()),
        downgrade: target.map(|it| Downgrade { target_version: it.to_string(), enabled: true }),
        ..state::of(store)
    };
    for member in &mut state.members {
        member.is_learner &= !is_mislabelled(store, MemberId(member.id));
    }
    let token = match (&applied.tokens[..], &etcd.token) {
        ([TokenChange::Assigned { token, .. }], Some(_)) => {
            Some(token.0.escape_ascii().to_string())
        }
        _ => None,
    };
    let (revision, compacted) = (hash.revision.0, hash.compacted.0);
    Sample {
        index: etcd.index,
        revision,
        compacted,
        hash: hash.hash,
        tables: tables(&state),
        token,
    }
}

/// Everything but the keys, as sorted lines.
fn tables(state: &State) -> Vec<String> {
    let target = state.downgrade.as_ref().filter(|it| it.enabled).map(|it| &it.target_version);
    let mut lines = vec![
        format!("auth {} {}", state.auth_enabled, state.auth_revision),
        format!("version {:?} {target:?}", state.cluster_version),
    ];
    lines.extend(state.members_removed.iter().map(|id| format!("removed {id:x}")));
    lines.extend(state.alarms.iter().map(|it| format!("alarm {:x} {}", it.member, it.kind)));
    for it in &state.members {
        let urls = [&it.peer_urls, &it.client_urls];
        lines.push(format!("member {:x} {} {} {urls:?}", it.id, it.name, it.is_learner));
    }
    for it in &state.leases {
        let left = if it.remaining_ttl > 0 { it.remaining_ttl } else { it.ttl };
        lines.push(format!("lease {} {} {left}", it.id, it.ttl));
    }
    for it in &state.users {
        let (name, password) = (it.name.escape_ascii(), it.password.escape_ascii());
        let has_none = it.options.as_ref().is_some_and(|options| options.no_password);
        lines.push(format!("user {name} {password} {has_none} {}", it.roles.join(",")));
    }
    for role in &state.roles {
        let all = role.permissions.iter().map(|it| {
            format!(" {}..{}:{}", it.key.escape_ascii(), it.range_end.escape_ascii(), it.kind)
        });
        lines.push(format!("role {}{}", role.name.escape_ascii(), all.collect::<String>()));
    }
    lines.sort();
    lines
}
