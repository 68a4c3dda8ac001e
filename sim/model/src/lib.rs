//! A simple model of etcd, which computes the right answer to each command.
//!
//! The simulator, the fuzzer and the property tests of the core compare Holdfast with this model.
//!
//! The model applies the committed log, command by command. It keeps every version of every key in
//! plain lists, so it also knows every earlier state. It shares only the types of requests and
//! answers with Holdfast. It must not call Holdfast's logic, because a bug there would then be on
//! both sides of a comparison.
//!
//! Leaves out everything that is not replicated: watch streams, time, and each member's quota.
//!
//! Laws:
//!  1. State `n` is the state after `n` commands. It never changes once it exists.
//!  2. Compaction removes nothing here. It only raises the revision below which reads are refused.
//!
//! Worked example: after `put a`, `delete a`, `put a`, the versions of `a` are r2 (put), r3
//! (tombstone), r4 (put, created at r4, version 1).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use holdfast_core::api::query::{AnswerBody, DeleteAnswer, RangeAnswer};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Identity, KeyRange, Op, Range, RangeEnd};
use holdfast_core::api::response::{Alarm, Member};
use holdfast_core::id::{Index, LeaseId, MemberId, RevSub, Revision};

pub mod auth;
mod hash;
mod intervals;
mod members;
mod raise;
mod range;
mod read;
pub mod space;
mod takeover;
mod txn;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The revision that wrote this version.
    pub at: RevSub,
    /// The revision at which the key was created, or 0 for a tombstone.
    pub created: i64,
    /// The number of puts since the key was created, or 0 for a tombstone.
    pub version: i64,
    pub lease: i64,
    /// The value; `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// The answer to a command: the revision in the header, and the body.
pub type Verdict = Result<(Revision, AnswerBody), Rejection>;

/// One command of the log, with its result.
#[derive(Clone, Debug)]
pub struct Step {
    pub op: Op,
    /// The answer that a member must give.
    pub verdict: Verdict,
    /// The revision after the command.
    pub revision: Revision,
    /// The compacted revision after the command.
    pub compacted: Revision,
    /// The stored bytes after the command: the readable versions and the leases.
    pub stored: u64,
}

/// A change of one key, with the data of its watch event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub at: RevSub,
    pub key: Bytes,
    pub delete: bool,
    /// The encoded pair.
    pub kv: Bytes,
    /// The encoded previous pair.
    pub prev: Option<Bytes>,
}

/// The model, with all its old revisions and earlier states.
#[derive(Clone, Debug)]
pub struct Model {
    keys: BTreeMap<Bytes, Vec<Version>>,
    revision: Revision,
    compacted: Revision,
    /// For each raise: the last revision that stays readable, and the one after the raise.
    raises: Vec<(Revision, Revision)>,
    /// The revision after the last jump that has passed over changes, or 0.
    first_watchable: Revision,
    alarms: BTreeSet<Alarm>,
    /// All states of the alarms, each with the number of commands that led to it.
    alarms_were: Vec<(usize, BTreeSet<Alarm>)>,
    /// The total size of the versions that can still be read, in bytes.
    readable: u64,
    /// Granted leases and their TTL.
    leases: BTreeMap<i64, i64>,
    /// For each lease id, the log entry of its latest grant.
    granted: BTreeMap<i64, Index>,
    steps: Vec<Step>,
    changes: Vec<Change>,
    users: auth::Users,
    /// All states of the users, each with the number of commands that led to it.
    users_were: Vec<(usize, auth::Users)>,
    members: members::Members,
    /// All states of the membership, each with the number of commands that led to it.
    members_were: Vec<(usize, BTreeMap<MemberId, Member>)>,
    etcd: Option<takeover::EtcdPast>,
}

impl Default for Model {
    fn default() -> Model {
        Model {
            keys: BTreeMap::new(),
            revision: Revision::EMPTY,
            compacted: Revision(-1),
            raises: Vec::new(),
            first_watchable: Revision(0),
            alarms: BTreeSet::new(),
            alarms_were: vec![(0, BTreeSet::new())],
            readable: 0,
            leases: BTreeMap::new(),
            granted: BTreeMap::new(),
            steps: Vec::new(),
            changes: Vec::new(),
            users: auth::Users::default(),
            users_were: vec![(0, auth::Users::default())],
            members: members::Members::default(),
            members_were: vec![(0, BTreeMap::new())],
            etcd: None,
        }
    }
}

impl Model {
    pub fn with_members(members: &[Member]) -> Model {
        let mut model = Model::default();
        model.members.all = members.iter().map(|member| (member.id, member.clone())).collect();
        model.members_were = vec![(0, model.members.all.clone())];
        model
    }

    /// Moves the data to a new cluster of `members`, and clears the alarms and the removed members.
    /// `granted` gives the log entry that counts as the grant of each lease.
    pub fn in_new_cluster(mut self, members: &[Member], granted: BTreeMap<i64, Index>) -> Model {
        let steps = self.steps.len();
        self.members.all = members.iter().map(|member| (member.id, member.clone())).collect();
        self.members.removed.clear();
        self.members_were = vec![(0, self.members.all.clone())];
        self.alarms.clear();
        self.alarms_were.push((steps, BTreeSet::new()));
        self.granted = granted;
        self
    }

    pub fn members(&self) -> &BTreeMap<MemberId, Member> {
        &self.members.all
    }

    /// All states of the membership after `steps` commands or later.
    pub fn members_since(&self, steps: usize) -> impl Iterator<Item = &BTreeMap<MemberId, Member>> {
        self.members_between(steps, usize::MAX)
    }

    /// All states of the membership after `first` to `last` commands.
    pub fn members_between(
        &self,
        first: usize,
        last: usize,
    ) -> impl Iterator<Item = &BTreeMap<MemberId, Member>> {
        between(&self.members_were, first, last)
    }

    pub fn removed(&self) -> &BTreeSet<MemberId> {
        &self.members.removed
    }

    /// Applies the next command of the log as a command of the cluster itself, not of a user.
    pub fn apply(&mut self, op: &Op) -> &Step {
        self.apply_at(Index(0), &Identity::SYSTEM, op)
    }

    /// Applies the next command of the log, which is in `entry`, with the permissions of `who`.
    pub fn apply_at(&mut self, entry: Index, who: &Identity, op: &Op) -> &Step {
        let changes = self.changes.len();
        let verdict = if self.is_mixed() {
            self.apply_mixed(entry, who, op)
        } else {
            self.apply_own(entry, who, op)
        };
        self.count(changes, matches!(op, Op::Compact { .. }));
        let (revision, compacted) = (self.revision, self.compacted);
        let stored = self.readable + self.leases.len() as u64 * space::OF_LEASE;
        self.steps.push(Step { op: op.clone(), verdict, revision, compacted, stored });
        if self.users_were.last().is_none_or(|(_, users)| *users != self.users) {
            self.users_were.push((self.steps.len(), self.users.clone()));
        }
        if matches!(op, Op::Alarm(_)) {
            self.alarms_were.push((self.steps.len(), self.alarms.clone()));
        }
        if matches!(op, Op::Member(_) | Op::Publish { .. }) {
            self.members_were.push((self.steps.len(), self.members.all.clone()));
        }
        self.steps.last().expect("one was pushed")
    }

    /// Whether `who` has the permissions for a command now. It does not apply the command.
    ///
    /// # Errors
    /// The error with which etcd refuses the command.
    pub fn permit(&self, who: &Identity, op: &Op) -> Result<(), Rejection> {
        self.users.may(who, op, &|id| self.lease_keys(id))
    }

    pub fn users(&self) -> &auth::Users {
        &self.users
    }

    /// All states of the users after `first` to `last` commands.
    pub fn users_between(&self, first: usize, last: usize) -> impl Iterator<Item = &auth::Users> {
        between(&self.users_were, first, last)
    }

    pub fn users_after(&self, steps: usize) -> &auth::Users {
        self.users_between(steps, usize::MAX).next().expect("there always is a state")
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The compacted revision, or -1 before the first compaction.
    pub fn compacted(&self) -> Revision {
        self.compacted
    }

    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    pub fn changes_from(&self, revision: Revision) -> &[Change] {
        let start = self.changes.partition_point(|change| change.at.main < revision);
        &self.changes[start..]
    }

    /// The existing leases, each with its TTL.
    pub fn leases(&self) -> &BTreeMap<i64, i64> {
        &self.leases
    }

    pub fn alarms(&self) -> &BTreeSet<Alarm> {
        &self.alarms
    }

    /// All states of the alarms after `first` to `last` commands.
    pub fn alarms_between(
        &self,
        first: usize,
        last: usize,
    ) -> impl Iterator<Item = &BTreeSet<Alarm>> {
        between(&self.alarms_were, first, last)
    }

    /// The lowest and the highest command count at which `revision` was the newest revision. If it
    /// never was the newest, the first count is greater than the second.
    pub fn steps_at(&self, revision: Revision) -> (usize, usize) {
        let before = self.steps.partition_point(|step| step.revision < revision);
        let upto = self.steps.partition_point(|step| step.revision <= revision);
        (if revision == Revision::EMPTY { 0 } else { before + 1 }, upto)
    }

    /// The keys that are attached to a lease now.
    pub fn lease_keys(&self, id: i64) -> Vec<Bytes> {
        let attached = |versions: &[Version]| {
            versions.last().is_some_and(|last| last.value.is_some() && last.lease == id)
        };
        self.keys.iter().filter(|(_, v)| attached(v)).map(|(key, _)| key.clone()).collect()
    }

    /// The keys that were attached to a lease after `steps` commands, in order.
    pub fn lease_keys_after(&self, steps: usize, id: i64) -> Vec<Bytes> {
        self.attached_after(steps, |lease| lease == id)
    }

    /// The keys, in order, that were attached after `steps` commands to a lease that `is_meant` selects.
    pub fn attached_after(&self, steps: usize, is_meant: impl Fn(i64) -> bool) -> Vec<Bytes> {
        let revision =
            steps.checked_sub(1).map_or(Revision::EMPTY, |last| self.steps[last].revision);
        let everything = KeyRange { start: Bytes::new(), end: RangeEnd::Open };
        let there = self.live(&everything, revision.after()).into_iter();
        there.filter(|(_, version)| is_meant(version.lease)).map(|(key, _)| key.clone()).collect()
    }

    /// The newest version of every key, tombstones included.
    pub fn newest(&self) -> impl Iterator<Item = (&Bytes, &Version)> {
        self.keys.iter().map(|(key, v)| (key, v.last().expect("a key has versions")))
    }

    /// The answer to `range` when `current` is the newest revision.
    pub fn range(&self, current: Revision, range: &Range) -> RangeAnswer {
        let revision = if range.revision > 0 { Revision(range.revision) } else { current };
        range::evaluate(self, revision.after(), range)
    }

    /// The keys of a range that existed just before revision `below`, in order, with their versions.
    fn live(&self, keys: &KeyRange, below: RevSub) -> Vec<(&Bytes, &Version)> {
        let low = Bound::Included(keys.start.clone());
        let high = match &keys.end {
            RangeEnd::Single => Bound::Included(keys.start.clone()),
            RangeEnd::Before(end) if *end <= keys.start => return Vec::new(),
            RangeEnd::Before(end) => Bound::Excluded(end.clone()),
            RangeEnd::Open => Bound::Unbounded,
        };
        let newest = |versions: &'_ [Version]| versions.partition_point(|v| v.at < below);
        let found = self.keys.range((low, high)).filter_map(|(key, versions)| {
            let version = &versions[newest(versions).checked_sub(1)?];
            version.value.is_some().then_some((key, version))
        });
        found.collect()
    }

    fn apply_own(&mut self, entry: Index, who: &Identity, op: &Op) -> Verdict {
        self.users.may_begin(who, op)?;
        space::refusal(&self.alarms, op).map_or(Ok(()), Err)?;
        self.permit(who, op)?;
        self.perform(entry, op)
    }

    fn perform(&mut self, entry: Index, op: &Op) -> Verdict {
        match op {
            Op::Put(put) => self.put_alone(put),
            Op::DeleteRange(delete) => {
                let at = RevSub { main: self.revision.next(), sub: 0 };
                let (answer, removed) = self.delete(&delete.keys, delete.prev_kv, at);
                self.revision.0 += i64::from(removed > 0);
                Ok((self.revision, AnswerBody::DeleteRange(answer)))
            }
            Op::Txn(txn) => txn::perform(self, txn),
            Op::Compact { revision } => {
                if *revision <= self.compacted {
                    return Err(Rejection::Compacted);
                }
                if *revision > self.revision {
                    return Err(Rejection::FutureRevision);
                }
                self.compacted = *revision;
                Ok((self.revision, AnswerBody::Compact))
            }
            Op::LeaseGrant { id: LeaseId::NONE, .. } => Err(Rejection::LeaseNotFound),
            Op::LeaseGrant { id, ttl } => {
                if self.leases.contains_key(&id.0) {
                    return Err(Rejection::LeaseExists);
                }
                self.leases.insert(id.0, *ttl);
                self.granted.insert(id.0, entry);
                Ok((self.revision, AnswerBody::LeaseGrant { id: *id, ttl: *ttl }))
            }
            Op::LeaseRevoke { id } => self.revoke(id.0),
            Op::LeaseExpire { id, granted } if self.granted.get(&id.0) != Some(granted) => {
                Err(Rejection::LeaseNotFound)
            }
            Op::LeaseExpire { id, .. } => self.revoke(id.0),
            Op::AlarmList => {
                let all = self.alarms.iter().copied().collect();
                Ok((self.revision, AnswerBody::Alarms(all)))
            }
            Op::Alarm(op) => Ok((self.revision, AnswerBody::Alarms(self.alarm(*op)))),
            Op::Auth(op) => {
                let reply = self.users.call(op)?;
                Ok((self.revision, AnswerBody::Auth(reply)))
            }
            Op::Member(change) => {
                let answer = self.members.change(change)?;
                Ok((self.revision, answer))
            }
            Op::Publish { member, name, client_urls } => {
                self.members.publish(*member, name, client_urls);
                Ok((self.revision, AnswerBody::Compact))
            }
            Op::Raise(raise) => {
                self.raise(raise);
                Ok((self.revision, AnswerBody::Compact))
            }
            // The model ignores what members report about themselves. No client gets these answers.
            Op::Started { .. }
            | Op::ClusterVersion(_)
            | Op::Audit(_)
            | Op::Takeover(_)
            | Op::LeaseCheckpoint(_) => Ok((self.revision, AnswerBody::Compact)),
        }
    }

    fn put_alone(&mut self, put: &holdfast_core::api::request::Put) -> Verdict {
        txn::check_put(self, put)?;
        let at = self.revision.after();
        let prev = self.put(put, at);
        self.revision = at.main;
        Ok((self.revision, AnswerBody::Put(prev)))
    }

    fn revoke(&mut self, id: i64) -> Verdict {
        if self.leases.remove(&id).is_none() {
            return Err(Rejection::LeaseNotFound);
        }
        let keys = self.lease_keys(id);
        for (sub, key) in keys.iter().enumerate() {
            self.bury(key, RevSub { main: self.revision.next(), sub: sub as u32 });
        }
        self.revision.0 += i64::from(!keys.is_empty());
        Ok((self.revision, AnswerBody::LeaseRevoke))
    }

    /// The version that a key had just before revision `below`, if the key existed then.
    fn current(&self, key: &[u8], below: RevSub) -> Option<&Version> {
        let versions = self.keys.get(key)?;
        let version = versions.iter().rev().find(|version| version.at < below)?;
        version.value.is_some().then_some(version)
    }

    /// Writes a key at the revision `at`. Returns the previous pair if the request asks for it.
    fn put(&mut self, put: &holdfast_core::api::request::Put, at: RevSub) -> Option<Bytes> {
        let old = self.current(&put.key, at).cloned();
        let old_value = old.as_ref().and_then(|old| old.value.clone());
        let old_lease = old.as_ref().map_or(0, |old| old.lease);
        let version = Version {
            at,
            created: old.as_ref().map_or(at.main.0, |old| old.created),
            version: old.as_ref().map_or(1, |old| old.version + 1),
            lease: if put.ignore_lease { old_lease } else { put.lease.0 },
            value: Some(if put.ignore_value {
                old_value.unwrap_or_default()
            } else {
                put.value.clone()
            }),
        };
        let prev = old.map(|old| encode(&put.key, &old));
        self.changes.push(Change {
            at,
            key: put.key.clone(),
            delete: false,
            kv: encode(&put.key, &version),
            prev: prev.clone(),
        });
        self.keys.entry(put.key.clone()).or_default().push(version);
        prev.filter(|_| put.prev_kv)
    }

    /// Deletes the keys of a range, the first at the revision `at`, and each other one at the next
    /// sub-revision.
    fn delete(&mut self, keys: &KeyRange, prev_kv: bool, at: RevSub) -> (DeleteAnswer, u32) {
        let live = self.live(keys, at);
        let prev_kvs = live.iter().map(|(key, version)| encode(key, version)).collect();
        let doomed: Vec<Bytes> = live.iter().map(|(key, _)| (*key).clone()).collect();
        for (n, key) in doomed.iter().enumerate() {
            self.bury(key, RevSub { main: at.main, sub: at.sub + n as u32 });
        }
        let answer = DeleteAnswer {
            deleted: doomed.len() as i64,
            prev_kvs: if prev_kv { prev_kvs } else { Default::default() },
        };
        (answer, doomed.len() as u32)
    }

    fn bury(&mut self, key: &Bytes, at: RevSub) {
        let prev = self.current(key, RevSub { sub: 0, ..at }).map(|old| encode(key, old));
        let tombstone = Version { at, created: 0, version: 0, lease: 0, value: None };
        self.changes.push(Change {
            at,
            key: key.clone(),
            delete: true,
            kv: encode(key, &Version { created: 0, ..tombstone.clone() }),
            prev,
        });
        self.keys.entry(key.clone()).or_default().push(tombstone);
    }
}

/// The states that existed after `first` to `last` commands. Each state in `were` has the number of
/// commands that led to it.
fn between<T>(were: &[(usize, T)], first: usize, last: usize) -> impl Iterator<Item = &T> {
    let later = were.partition_point(|(since, _)| *since <= first);
    let among = were[later.saturating_sub(1)..].iter();
    among.take_while(move |(since, _)| *since <= last).map(|(_, state)| state)
}

/// Encodes an `mvccpb.KeyValue`: fields in order, without zeros. A tombstone has only its key and
/// the revision of the deletion.
pub fn encode(key: &[u8], version: &Version) -> Bytes {
    let mut out = Vec::new();
    put_bytes(&mut out, 1, key);
    put_number(&mut out, 2, version.created);
    put_number(&mut out, 3, version.at.main.0);
    put_number(&mut out, 4, version.version);
    put_bytes(&mut out, 5, version.value.as_deref().unwrap_or_default());
    put_number(&mut out, 6, version.lease);
    out.into()
}

fn put_bytes(out: &mut Vec<u8>, field: u64, bytes: &[u8]) {
    if !bytes.is_empty() {
        put_varint(out, field << 3 | 2);
        put_varint(out, bytes.len() as u64);
        out.extend_from_slice(bytes);
    }
}

fn put_number(out: &mut Vec<u8>, field: u64, number: i64) {
    if number != 0 {
        put_varint(out, field << 3);
        put_varint(out, number as u64);
    }
}

fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[cfg(test)]
mod tests;
