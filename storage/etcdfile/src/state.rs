//! Everything that etcd keeps in its database besides the keys.
//!
//! ```text
//! bucket           key                                        value
//! meta             consistent_index, term                     8 bytes, big-endian
//!                  confState                                  JSON
//!                  storageVersion                             text, since 3.6
//!                  scheduledCompactRev, finishedCompactRev    a revision as in the bucket `key`
//!                  holdfastSkipped                            pairs of numbers as above: start, end
//! cluster          clusterVersion                             text
//!                  downgrade                                  JSON
//! members          id in hexadecimal digits                   JSON
//! members_removed  id in hexadecimal digits                   `removed`
//! lease            id, 8 bytes, big-endian                    Lease
//! alarm            Alarm                                      nothing
//! auth             authEnabled                                1 or 0, one byte
//!                  authRevision                               8 bytes, big-endian
//! authUsers        name                                       User
//! authRoles        name                                       Role
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use holdfast_bolt::{ReadAt, Reader};
use prost::Message;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::error::Error;
use crate::messages::{Alarm, Lease, Role, User};
use crate::record::RecordKey;

/// Everything in the database except the keys. A field that a version of etcd does not write is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The last entry of the log that the database contains. 0 if it is not stored.
    pub consistent_index: u64,
    /// The term of that entry. 0 if it is not stored, as in 3.4.
    pub term: u64,
    /// Which members vote. Since 3.5.
    pub conf_state: Option<ConfState>,
    /// The version of these buckets, such as `3.6.0`. Since 3.6.
    pub storage_version: Option<String>,
    /// The revision of the last compaction that was requested.
    pub scheduled_compaction: Option<i64>,
    pub finished_compaction: Option<i64>,
    /// The revisions that Holdfast has skipped after a restore or a forced start. etcd ignores them.
    pub skipped: Vec<Range<i64>>,
    /// The lowest version that members may have, such as `3.6.0`.
    pub cluster_version: Option<String>,
    /// Whether members may run an older version. Since 3.5.
    pub downgrade: Option<Downgrade>,
    /// The members of the cluster, in the order of their ids as text.
    pub members: Vec<Member>,
    /// Ids of members that were removed. They may never be used again.
    pub members_removed: Vec<u64>,
    pub leases: Vec<Lease>,
    pub alarms: Vec<Alarm>,
    pub auth_enabled: bool,
    /// Counts the changes of users and roles.
    pub auth_revision: u64,
    pub users: Vec<User>,
    pub roles: Vec<Role>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfState {
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// Voters of the configuration that is being left.
    pub voters_outgoing: Vec<u64>,
    /// Members that become learners when the joint configuration ends.
    pub learners_next: Vec<u64>,
    /// Whether the leader leaves the joint configuration automatically.
    pub auto_leave: bool,
}

/// Whether members may run an older version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Downgrade {
    /// The older version. Empty if there is none.
    pub target_version: String,
    pub enabled: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub id: u64,
    /// Empty if the member has not started yet.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

/// Rows of buckets, in the order of the file.
pub(crate) type Rows = BTreeMap<&'static str, BTreeMap<Vec<u8>, Vec<u8>>>;

impl State {
    pub(crate) fn read<S: ReadAt>(reader: &Reader<S>) -> Result<Self, Error> {
        let mut state = Self::default();
        for_each(reader, "meta", |key, value| state.read_meta(key, value))?;
        for_each(reader, "cluster", |key, value| state.read_cluster(key, value))?;
        for_each(reader, "auth", |key, value| state.read_auth(key, value))?;
        for_each(reader, "members", |key, value| {
            state.members.push(Member::read(member_id(key)?, value)?);
            Ok(())
        })?;
        for_each(reader, "members_removed", |key, _| {
            state.members_removed.push(member_id(key)?);
            Ok(())
        })?;
        for_each(reader, "lease", |_, value| push(&mut state.leases, value))?;
        for_each(reader, "alarm", |key, _| push(&mut state.alarms, key))?;
        for_each(reader, "authUsers", |_, row| {
            crate::stored_user::read(row).map(|user| state.users.push(user))
        })?;
        for_each(reader, "authRoles", |_, value| push(&mut state.roles, value))?;
        Ok(state)
    }

    pub(crate) fn consistent_index<S: ReadAt>(reader: &Reader<S>) -> Result<u64, Error> {
        let mut state = Self::default();
        for_each(reader, "meta", |key, value| state.read_meta(key, value))?;
        Ok(state.consistent_index)
    }

    fn read_meta(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        match key {
            b"consistent_index" => self.consistent_index = number(value)?,
            b"term" => self.term = number(value)?,
            b"confState" => self.conf_state = Some(ConfState::read(value)?),
            b"storageVersion" => self.storage_version = Some(text(value)?),
            b"scheduledCompactRev" => self.scheduled_compaction = Some(revision(value)?),
            b"holdfastSkipped" => self.skipped = ranges(value)?,
            b"finishedCompactRev" => self.finished_compaction = Some(revision(value)?),
            _ => {}
        }
        Ok(())
    }

    fn read_cluster(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        match key {
            b"clusterVersion" => self.cluster_version = Some(text(value)?),
            b"downgrade" => self.downgrade = Some(Downgrade::read(value)?),
            _ => {}
        }
        Ok(())
    }

    fn read_auth(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        match key {
            b"authEnabled" => self.auth_enabled = value == [1],
            b"authRevision" => self.auth_revision = number(value)?,
            _ => {}
        }
        Ok(())
    }

    /// The rows of all buckets except `key`. Empty buckets are included, because etcd expects them.
    pub(crate) fn rows(&self) -> Rows {
        let members =
            self.members.iter().map(|member| (hex(member.id), member.json().to_string().into()));
        let removed = self.members_removed.iter().map(|id| (hex(*id), b"removed".to_vec()));
        let leases = self.leases.iter();
        let leases = leases.map(|lease| (lease.id.to_be_bytes().to_vec(), lease.encode_to_vec()));
        let alarms = self.alarms.iter().map(|alarm| (alarm.encode_to_vec(), Vec::new()));
        let users = self.users.iter().map(|user| (user.name.clone(), user.encode_to_vec()));
        let roles = self.roles.iter().map(|role| (role.name.clone(), role.encode_to_vec()));
        BTreeMap::from([
            ("meta", self.meta_rows()),
            ("cluster", self.cluster_rows()),
            ("auth", self.auth_rows()),
            ("members", members.collect()),
            ("members_removed", removed.collect()),
            ("lease", leases.collect()),
            ("alarm", alarms.collect()),
            ("authUsers", users.collect()),
            ("authRoles", roles.collect()),
        ])
    }

    fn meta_rows(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let revision = |main: i64| {
            let (bytes, length) = RecordKey { main, sub: 0, deleted: false }.encode();
            bytes[..length].to_vec()
        };
        let number = |number: u64| (number > 0).then(|| number.to_be_bytes().to_vec());
        let conf_state = self.conf_state.as_ref().map(|state| state.json().to_string().into());
        let skipped = self.skipped.iter().flat_map(|range| [range.start, range.end]);
        let skipped: Vec<u8> = skipped.flat_map(i64::to_be_bytes).collect();
        stored([
            ("holdfastSkipped", Some(skipped).filter(|row| !row.is_empty())),
            ("consistent_index", number(self.consistent_index)),
            ("term", number(self.term)),
            ("confState", conf_state),
            ("storageVersion", self.storage_version.clone().map(Into::into)),
            ("scheduledCompactRev", self.scheduled_compaction.map(revision)),
            ("finishedCompactRev", self.finished_compaction.map(revision)),
        ])
    }

    fn cluster_rows(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let downgrade = self.downgrade.as_ref().map(|downgrade| {
            let Downgrade { target_version, enabled } = downgrade;
            json!({ "target-version": target_version, "enabled": enabled }).to_string().into()
        });
        let version = self.cluster_version.clone().map(Into::into);
        stored([("clusterVersion", version), ("downgrade", downgrade)])
    }

    fn auth_rows(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        stored([
            ("authEnabled", Some(vec![u8::from(self.auth_enabled)])),
            ("authRevision", Some(self.auth_revision.to_be_bytes().to_vec())),
        ])
    }
}

impl ConfState {
    fn read(value: &[u8]) -> Result<Self, Error> {
        let fields = object(value)?;
        Ok(Self {
            voters: field(&fields, "voters")?,
            learners: field(&fields, "learners")?,
            voters_outgoing: field(&fields, "voters_outgoing")?,
            learners_next: field(&fields, "learners_next")?,
            auto_leave: field(&fields, "auto_leave")?,
        })
    }

    fn json(&self) -> Value {
        let mut fields = Map::new();
        for (name, ids) in [
            ("voters", &self.voters),
            ("learners", &self.learners),
            ("voters_outgoing", &self.voters_outgoing),
            ("learners_next", &self.learners_next),
        ] {
            if !ids.is_empty() {
                fields.insert(name.to_owned(), json!(ids));
            }
        }
        fields.insert("auto_leave".to_owned(), json!(self.auto_leave));
        Value::Object(fields)
    }
}

impl Downgrade {
    fn read(value: &[u8]) -> Result<Self, Error> {
        let fields = object(value)?;
        let target_version = field(&fields, "target-version")?;
        Ok(Self { target_version, enabled: field(&fields, "enabled")? })
    }
}

impl Member {
    pub(crate) fn read(id: u64, value: &[u8]) -> Result<Self, Error> {
        let fields = object(value)?;
        Ok(Self {
            id,
            name: field(&fields, "name")?,
            peer_urls: field(&fields, "peerURLs")?,
            client_urls: field(&fields, "clientURLs")?,
            is_learner: field(&fields, "isLearner")?,
        })
    }

    fn json(&self) -> Value {
        let Self { id, name, peer_urls, client_urls, is_learner } = self;
        let mut fields = json!({ "id": id, "peerURLs": peer_urls });
        if !name.is_empty() {
            fields["name"] = json!(name);
        }
        if !client_urls.is_empty() {
            fields["clientURLs"] = json!(client_urls);
        }
        if *is_learner {
            fields["isLearner"] = json!(true);
        }
        fields
    }
}

/// Passes all rows of a bucket to `take`. Old versions do not have every bucket.
fn for_each<S: ReadAt>(
    reader: &Reader<S>,
    bucket: &'static str,
    mut take: impl FnMut(&[u8], &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let Some(rows) = reader.bucket(bucket.as_bytes())? else { return Ok(()) };
    let mut cursor = rows.cursor()?;
    while let Some((key, value)) = cursor.next_pair()? {
        take(key, value).map_err(|why| Error::row(bucket, key, why))?;
    }
    Ok(())
}

fn push<M: Message + Default>(into: &mut Vec<M>, bytes: &[u8]) -> Result<(), Error> {
    into.push(M::decode(bytes)?);
    Ok(())
}

fn stored<const N: usize>(
    rows: [(&'static str, Option<Vec<u8>>); N],
) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let stored = rows.into_iter().filter_map(|(key, value)| Some((key.into(), value?)));
    stored.collect()
}

fn number(value: &[u8]) -> Result<u64, Error> {
    let bytes = value
        .try_into()
        .map_err(|_| Error::malformed(format!("it has {} bytes, not 8", value.len())))?;
    Ok(u64::from_be_bytes(bytes))
}

fn ranges(value: &[u8]) -> Result<Vec<Range<i64>>, Error> {
    let range = |pair: &[u8]| {
        let (start, end) = pair.split_at(pair.len() / 2);
        Ok(number(start)?.cast_signed()..number(end)?.cast_signed())
    };
    value.chunks(16).map(range).collect()
}

fn revision(value: &[u8]) -> Result<i64, Error> {
    let found = RecordKey::decode(value).map(|key| key.main);
    found.map_err(|_| Error::malformed(format!("{} is no revision", value.escape_ascii())))
}

fn text(value: &[u8]) -> Result<String, Error> {
    String::from_utf8(value.to_vec()).map_err(Error::malformed)
}

/// etcd writes ids without leading zeros.
fn hex(id: u64) -> Vec<u8> {
    format!("{id:x}").into_bytes()
}

pub(crate) fn member_id(key: &[u8]) -> Result<u64, Error> {
    let text = std::str::from_utf8(key).ok().filter(|text| !text.starts_with('+'));
    let id = text.and_then(|text| u64::from_str_radix(text, 16).ok());
    id.ok_or_else(|| Error::malformed("the key is no id of a member"))
}

pub(crate) type Fields = Map<String, Value>;

pub(crate) fn object(value: &[u8]) -> Result<Fields, Error> {
    match serde_json::from_slice(value) {
        Ok(Value::Object(fields)) => Ok(fields),
        Ok(_) => Err(Error::malformed("it is no JSON object")),
        Err(cause) => Err(Error::malformed(format!("it is no JSON: {cause}"))),
    }
}

/// Parses the field `name`. It has its default if it is missing or `null`, which Go writes for an
/// empty list.
pub(crate) fn field<T: DeserializeOwned + Default>(
    fields: &Fields,
    name: &str,
) -> Result<T, Error> {
    let Some(value) = fields.get(name).filter(|value| !value.is_null()) else {
        return Ok(T::default());
    };
    T::deserialize(value).map_err(|_| Error::malformed(format!("{name} cannot be {value}")))
}
