//! The state of etcd after each committed entry, and its database file.
//!
//! All etcds must apply the same bytes, so they share this replay. Each only knows how far it has applied.
//! A snapshot from Holdfast is compared with the replay, record by record, instead of being loaded.
//!
//! Worked example: a snapshot names entry 90, and has a lease that entry 89 has revoked. That breaks T1.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use holdfast_core::api::auth::{AuthOp, Secret};
use holdfast_core::api::request::Op;
use holdfast_core::id::Index;
use holdfast_core::limits::Limits;
use holdfast_etcd_peer::raftpb::{self, Entry};
use holdfast_etcdfile::{self as file, Database, Plan, RecordKey, State, WriteError};

use super::{Verdict, decode};
use crate::clients::wire::protobuf::Writer;
use crate::model::{Change, Model, Step};

pub(super) struct Replay {
    /// The model of etcd's state, with one step for each entry.
    pub model: Model,
    /// The user of each token that was ever issued.
    pub tokens: BTreeMap<Bytes, String>,
    pub passwords: BTreeMap<String, Secret>,
    version: Option<String>,
    lease_ttl_min: i64,
    /// The applied entries by index, from 0 on.
    applied: Vec<Applied>,
}

/// An entry, and the tables after it.
#[derive(Default)]
pub(super) struct Applied {
    pub entry: Entry,
    pub request: u64,
    pub tables: Rc<State>,
}

impl Replay {
    pub(super) fn new(limits: &Limits) -> Replay {
        let lease_ttl_min = (limits.election_timeout.as_millis() * 3).div_ceil(2_000) as i64;
        let (tokens, passwords, version) = Default::default();
        let (model, applied) = (Model::of_etcd(), vec![Applied::default()]);
        Replay { model, tokens, passwords, version, lease_ttl_min, applied }
    }

    pub(super) fn last(&self) -> u64 {
        self.applied.len() as u64 - 1
    }

    pub(super) fn at(&self, index: u64) -> &Applied {
        &self.applied[index as usize]
    }

    pub(super) fn step(&self, index: u64) -> &Step {
        &self.model.steps()[index as usize - 1]
    }

    pub(super) fn members(&self, index: u64) -> raftpb::ConfState {
        let listed = self.at(index).tables.conf_state.clone().unwrap_or_default();
        raftpb::ConfState { voters: listed.voters, learners: listed.learners }
    }

    pub(super) fn push(&mut self, entry: Entry) -> Verdict {
        let (request, who, op) = decode::entry(&entry, self.lease_ttl_min)?;
        let is_done = self.model.apply_at(Index(entry.index), &who, &op).verdict.is_ok();
        let is_known =
            |id| self.model.members().contains_key(id) || self.model.removed().contains(id);
        match &op {
            _ if !is_done => {}
            Op::Publish { member, .. } if !is_known(member) => {
                return Err(format!("it names the unknown member {member}"));
            }
            Op::ClusterVersion(version) => self.version = Some(version.to_string()),
            Op::Auth(AuthOp::Authenticate { user, token, .. }) => {
                self.tokens.insert(whole_token(token, entry.index).0, user.clone());
            }
            Op::Auth(
                AuthOp::UserAdd { name, password, .. }
                | AuthOp::UserChangePassword { name, password: Some(password) },
            ) => drop(self.passwords.insert(name.clone(), password.clone())),
            _ => {}
        }
        let tables = match op {
            Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_) => self.at(self.last()).tables.clone(),
            _ => Rc::new(self.tables()),
        };
        self.applied.push(Applied { entry, request, tables });
        Ok(())
    }

    /// Checks that the last entry has the same effect in etcd as its translation has in Holdfast.
    /// The translation is command number `steps` (counted from 1) in the model `oracle`.
    pub(crate) fn check_effect(&self, oracle: &Model, steps: usize) -> Verdict {
        let (own, other) = (self.step(self.last()), &oracle.steps()[steps - 1]);
        // Login answers may differ: only Holdfast refuses one if the user changed after the
        // password check.
        let has_no_answer =
            matches!(own.op, Op::Auth(AuthOp::Status | AuthOp::Authenticate { .. }));
        let is_equal = (has_no_answer || own.verdict.as_ref().ok() == other.verdict.as_ref().ok())
            && (own.revision, own.compacted) == (other.revision, other.compacted)
            && oracle.changes_from(own.revision).starts_with(self.model.changes_from(own.revision))
            && oracle.users_after(steps) == self.model.users();
        if is_equal { Ok(()) } else { Err(format!("etcd does {own:?}, and Holdfast {other:?}")) }
    }

    /// Everything in the database except the keys.
    pub(super) fn state(&self, index: u64) -> State {
        let Applied { entry, tables, .. } = self.at(index);
        State { consistent_index: index, term: entry.term, ..State::clone(tables) }
    }

    pub(super) fn snapshot(&self, index: u64) -> Result<(raftpb::Snapshot, Vec<u8>), WriteError> {
        let (mut plan, records) = (Plan::new(&self.state(index))?, self.records(index));
        records.iter().try_for_each(|(key, value)| plan.record(*key, value.len()))?;
        let mut writer = file::Writer::new(plan.finish()?, Vec::new())?;
        records.iter().try_for_each(|(key, value)| writer.record(*key, value))?;
        let metadata = Some(self.metadata(index));
        Ok((raftpb::Snapshot { data: "{}".into(), metadata }, writer.finish()?))
    }

    pub(crate) fn check_snapshot(&self, snapshot: &raftpb::Snapshot, database: &[u8]) -> Verdict {
        let described = snapshot.metadata.clone().unwrap_or_default();
        let index = described.index;
        if !(1..=self.last()).contains(&index) || described != self.metadata(index) {
            return Err(format!("it describes no state of the log: {described:?}"));
        }
        serde_json::from_slice::<serde_json::Value>(&snapshot.data).map_err(|it| it.to_string())?;
        let text = |error: file::Error| error.to_string();
        let database = Database::open(database).map_err(text)?;
        equal_tables(database.state().map_err(text)?, &self.state(index))?;
        let mut wanted = self.records(index).into_iter().peekable();
        let mut records = database.records(0).map_err(text)?;
        while let Some(found) = records.next_record().map_err(text)? {
            let equal = wanted.next_if(|(key, value)| *key == found.key && value == found.value);
            if equal.is_none() && found.key.main > self.step(index).compacted.0 {
                return Err(format!("it has {:?} in place of {:?}", found.key, wanted.next()));
            }
        }
        wanted.next().map_or(Ok(()), |(key, _)| Err(format!("it lacks the record {key:?}")))
    }

    fn metadata(&self, index: u64) -> raftpb::Metadata {
        raftpb::Metadata {
            members: Some(self.members(index)),
            index,
            term: self.at(index).entry.term,
        }
    }

    /// The records of the database at `index`. Of a key's records up to the compacted revision,
    /// only the newest stays. It is dropped too if it is a tombstone below that revision.
    fn records(&self, index: u64) -> Vec<(RecordKey, Bytes)> {
        let Step { revision, compacted, .. } = *self.step(index);
        let upto = |last| self.model.changes().iter().take_while(move |it| it.at.main <= last);
        let newest: BTreeMap<_, _> = upto(compacted).map(|it| (&it.key, it.at)).collect();
        let is_kept = |it: &&Change| {
            it.at.main > compacted
                || newest[&it.key] == it.at && (!it.delete || it.at.main == compacted)
        };
        let record = |it: &Change| {
            let key = RecordKey { main: it.at.main.0, sub: it.at.sub.into(), deleted: it.delete };
            let bare = || Writer::default().bytes(1, &it.key).0.clone().into();
            (key, if it.delete { bare() } else { it.kv.clone() })
        };
        upto(revision).filter(is_kept).map(record).collect()
    }

    fn tables(&self) -> State {
        let model = &self.model;
        let ids = |is_learner| {
            let members = model.members().values().filter(|it| it.is_learner == is_learner);
            members.map(|it| it.id.0).collect()
        };
        let members = model.members().values().cloned().map(|it| file::Member {
            id: it.id.0,
            name: it.name,
            peer_urls: it.peer_urls,
            client_urls: it.client_urls,
            is_learner: it.is_learner,
        });
        let users = model.users().all_users().map(|(name, roles)| file::User {
            name: name.clone().into(),
            password: self.passwords[name].0.to_vec(),
            roles: roles.iter().cloned().collect(),
            options: Some(file::UserOptions::default()),
        });
        let roles = model.users().all_roles().iter().map(|(name, granted)| {
            let permissions = granted.iter().map(|it| file::Permission {
                kind: it.kind.0,
                key: it.key.to_vec(),
                range_end: it.range_end.to_vec(),
            });
            file::Role { name: name.clone().into(), permissions: permissions.collect() }
        });
        let leases =
            model.leases().iter().map(|(&id, &ttl)| file::Lease { id, ttl, ..Default::default() });
        let alarms = model
            .alarms()
            .iter()
            .map(|it| file::Alarm { member: it.member.0, kind: it.kind as i32 });
        let compacted = Some(model.compacted().0).filter(|revision| *revision >= 0);
        let (voters, learners) = (ids(false), ids(true));
        State {
            conf_state: Some(file::ConfState { voters, learners, ..Default::default() }),
            storage_version: self.version.clone(),
            cluster_version: self.version.clone(),
            scheduled_compaction: compacted,
            finished_compaction: compacted,
            members: members.collect(),
            members_removed: model.removed().iter().map(|id| id.0).collect(),
            leases: leases.collect(),
            alarms: alarms.collect(),
            auth_enabled: model.users().enabled(),
            auth_revision: model.users().revision(),
            users: users.collect(),
            roles: roles.collect(),
            ..State::default()
        }
    }
}

/// etcd's token for the login in the entry `index`.
pub(super) fn whole_token(prefix: &Secret, index: u64) -> Secret {
    Secret([&prefix.0[..], format!(".{}", index - 1).as_bytes()].concat().into())
}

pub(super) fn equal_tables(mut found: State, wanted: &State) -> Verdict {
    found.leases.sort_by_key(|lease| lease.id);
    if found == *wanted { Ok(()) } else { Err(format!("it has {found:?}, and etcd {wanted:?}")) }
}
