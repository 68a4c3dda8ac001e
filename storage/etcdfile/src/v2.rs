//! The v2 store of etcd 3.4 and 3.5, which has the members of the cluster and the keys of the v2 API.
//!
//! These versions also write members to their database, but never read them from there. So that
//! copy can be wrong: it misses promotions, and keeps the members from before a restore.
//!
//! ```text
//! TERM-INDEX.snap   sum=1 data=2, in protobuf. The sum is CRC-32C over the data
//! data              store=1, in protobuf. The store is JSON: {"Root": node, "CurrentIndex": 7}
//! node              {"Value": "", "ModifiedIndex": 7, "ExpireTime": "…", "Children": {name: node}}
//!
//! /0/members/ID/raftAttributes   peer URLs, and whether it is a learner, in JSON
//! /0/members/ID/attributes       name and client URLs, in JSON
//! /0/removed_members/ID          nothing
//! /1/…                           the keys of clients
//! ```
//!
//! Laws: (1) the store is computed from its snapshot and all later log entries, whatever the
//! database contains; (2) an error message never contains a client's value.
//!
//! Worked example: the snapshot of entry 10 has a learner, and entry 12 promotes it. The database
//! ends with entry 15 and still lists a learner. After [`V2Store::catch_up`] it lists a voter.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_bolt::ReadAt;
use prost::Message;
use serde_json::Value;

use crate::change::MemberChange;
use crate::error::Error;
use crate::state::{Member, State, member_id};
use crate::wal::{CHANGE, Entry, Log};

mod keys;

use keys::{Keys, Request};

/// The v2 store as of one entry of the log. The default is the store before the first entry.
#[derive(Default)]
pub struct V2Store {
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    keys: Keys,
}

#[derive(Clone, PartialEq, Message)]
struct SnapshotFile {
    #[prost(uint32, tag = "1")]
    sum: u32,
    #[prost(bytes = "vec", tag = "2")]
    data: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct Snapshot {
    #[prost(bytes = "vec", tag = "1")]
    store: Vec<u8>,
}

/// The fields of an entry that can change the v2 store.
#[derive(Clone, PartialEq, Message)]
struct Logged {
    /// An encoded v2 request. If the whole entry is a bare v2 request, this field is its method instead.
    #[prost(bytes = "vec", optional, tag = "2")]
    v2: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "1300")]
    cluster_version: Option<Vec<u8>>,
    #[prost(message, optional, tag = "1301")]
    publish: Option<Publish>,
}

#[derive(Clone, PartialEq, Message)]
struct Publish {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(message, optional, tag = "2")]
    attributes: Option<Attributes>,
}

#[derive(Clone, PartialEq, Message)]
struct Attributes {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "2")]
    client_urls: Vec<String>,
}

impl V2Store {
    /// Reads the content of a file `member/snap/*.snap`.
    ///
    /// # Errors
    /// The file is damaged, or has keys that are more than 60 directories deep.
    pub fn of_snapshot(file: &[u8]) -> Result<Self, Error> {
        let file = SnapshotFile::decode(file)?;
        if crc32c::crc32c(&file.data) != file.sum {
            return Err(Error::malformed("it does not have its checksum"));
        }
        let snapshot = Snapshot::decode(&file.data[..])?;
        let store: Value = serde_json::from_slice(&snapshot.store)
            .map_err(|cause| Error::malformed(format!("its store is no JSON: {cause}")))?;
        let mut found = Self { keys: Keys::of_json(&store)?, ..Self::default() };
        let cluster = &store["Root"]["Children"]["0"]["Children"];
        for (id, node) in keys::children(&cluster["members"]) {
            let id = member_id(id.as_bytes())?;
            let read = |name: &str| {
                let json = node["Children"][name]["Value"].as_str().unwrap_or("{}");
                Member::read(id, json.as_bytes())
                    .map_err(|why| Error::malformed(format!("member {id:x}: {why}")))
            };
            let Member { name, client_urls, .. } = read("attributes")?;
            found.members.insert(id, Member { name, client_urls, ..read("raftAttributes")? });
        }
        for (id, _) in keys::children(&cluster["removed_members"]) {
            found.removed.insert(member_id(id.as_bytes())?);
        }
        match found.members.is_empty() {
            true => Err(Error::malformed("its store has no members")),
            false => Ok(found),
        }
    }

    /// Applies the log after the snapshot. Sets the members of `state` to those at its consistent
    /// index. Returns the number of v2 keys at the end of the log.
    ///
    /// # Errors
    /// An entry is damaged. `state` is then unchanged.
    pub fn catch_up<S: ReadAt>(mut self, log: &Log<S>, state: &mut State) -> Result<u64, Error> {
        let mut listed = None;
        for entry in log.entries() {
            let entry = entry?;
            if entry.index > state.consistent_index && listed.is_none() {
                listed = Some((self.members.clone(), self.removed.clone()));
            }
            self.apply(&entry, state)
                .map_err(|why| Error::malformed(format!("entry {}: {why}", entry.index)))?;
        }
        let (members, removed) = listed.unwrap_or((self.members, self.removed));
        state.members = members.into_values().collect();
        state.members_removed = removed.into_iter().collect();
        Ok(self.keys.count())
    }

    fn apply(&mut self, entry: &Entry, state: &State) -> Result<(), Error> {
        if entry.kind == CHANGE {
            self.keys.index += self.change(MemberChange::decode(&entry.data)?, state);
            return Ok(());
        }
        let logged = Logged::decode(&entry.data[..])?;
        let Some(field) = logged.v2 else {
            self.keys.index += u64::from(logged.cluster_version.is_some());
            if let Some(Publish { member, attributes }) = logged.publish {
                self.publish(member, attributes.unwrap_or_default());
            }
            return Ok(());
        };
        let is_method = field.first().is_some_and(u8::is_ascii_uppercase);
        let request = Request::decode(if is_method { &entry.data[..] } else { &field[..] })?;
        let member = request.path.strip_prefix(b"/0/members/");
        match member.and_then(|path| path.strip_suffix(b"/attributes")) {
            Some(id) => {
                let Member { id, name, client_urls, .. } =
                    Member::read(member_id(id)?, &request.value)?;
                self.publish(id, Attributes { name, client_urls });
            }
            None => self.keys.apply(&request),
        }
        Ok(())
    }

    fn publish(&mut self, id: u64, Attributes { name, client_urls }: Attributes) {
        if let Some(member) = self.members.get_mut(&id) {
            (member.name, member.client_urls) = (name, client_urls);
            self.keys.index += 1;
        }
    }

    /// Applies a membership change, unless etcd has refused it. Returns the number of writes to the
    /// v2 store that etcd makes for the change.
    fn change(&mut self, change: MemberChange, state: &State) -> u64 {
        match change {
            MemberChange::Add(member) if self.may_add(&member, state) => {
                self.members.insert(member.id, member);
                1
            }
            MemberChange::Promote(id) => {
                let member = self.members.get_mut(&id);
                member.map_or(0, |member| u64::from(std::mem::take(&mut member.is_learner)))
            }
            MemberChange::Update(id, urls) if !self.is_taken(id, &urls) => {
                self.members.get_mut(&id).map_or(0, |member| {
                    member.peer_urls = urls;
                    1
                })
            }
            MemberChange::Remove(id) if self.members.contains_key(&id) => {
                self.members.remove(&id);
                self.removed.insert(id);
                2
            }
            MemberChange::Add(_) | MemberChange::Update(..) | MemberChange::Remove(_) => 0,
        }
    }

    fn may_add(&self, new: &Member, state: &State) -> bool {
        let id = new.id;
        let is_used = self.members.contains_key(&id) || self.removed.contains(&id);
        // etcd's limit on learners depends on a flag, which is unknown here. The database shows
        // whether etcd accepted this learner.
        let is_further_learner = new.is_learner && self.members.values().any(|old| old.is_learner);
        let is_in_database = state.members.iter().any(|member| member.id == id)
            || state.members_removed.contains(&id);
        !is_used && !self.is_taken(id, &new.peer_urls) && (!is_further_learner || is_in_database)
    }

    /// Whether a member other than `id` has one of these peer URLs.
    fn is_taken(&self, id: u64, urls: &[String]) -> bool {
        let others = self.members.values().filter(|member| member.id != id);
        others.flat_map(|member| &member.peer_urls).any(|url| urls.contains(url))
    }
}
