//! The keys of etcd's v2 API, as far as it takes to count them.
//!
//! The log also has the requests that etcd refused. So this file follows etcd's rules for
//! directories, conditions and expiry, and keeps a checksum of each value for the conditions.
//!
//! Law: the store's index rises exactly as in etcd, because conditions refer to the index and
//! `POST` derives a key from it.
//!
//! Worked example: `PUT /1/a/b` makes a directory and one key. `DELETE /1/a` is refused, unless it
//! is recursive.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::error::Error;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) path: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) value: Vec<u8>,
    #[prost(bool, tag = "5")]
    is_directory: bool,
    #[prost(bytes = "vec", tag = "6")]
    previous_value: Vec<u8>,
    #[prost(uint64, tag = "7")]
    previous_index: u64,
    #[prost(bool, optional, tag = "8")]
    must_exist: Option<bool>,
    /// Nanoseconds since 1970, or 0 for never.
    #[prost(int64, tag = "9")]
    expiry: i64,
    #[prost(bool, tag = "12")]
    is_recursive: bool,
    /// The leader's time in a `SYNC`, which removes expired keys.
    #[prost(int64, tag = "15")]
    time: i64,
    /// Whether the request changes only the expiry.
    #[prost(bool, tag = "17")]
    is_refresh: bool,
}

/// Keys and directories by their paths.
#[derive(Default)]
pub(super) struct Keys {
    /// Counts the writes to the store.
    pub(super) index: u64,
    nodes: BTreeMap<Vec<u8>, Node>,
    expiries: BTreeSet<(i64, Vec<u8>)>,
}

#[derive(Clone, Copy, Default)]
struct Node {
    /// The checksum of the value. A directory has none.
    sum: Option<u32>,
    modified: u64,
    expiry: i64,
}

impl Keys {
    pub(super) fn of_json(store: &Value) -> Result<Self, Error> {
        let index = store["CurrentIndex"].as_i64().and_then(|index| u64::try_from(index).ok());
        let mut keys = Self {
            index: index.ok_or_else(|| Error::malformed("its store has no index"))?,
            ..Self::default()
        };
        let mut directories = vec![(Vec::<u8>::new(), &store["Root"])];
        while let Some((directory, json)) = directories.pop() {
            for (name, json) in children(json) {
                let path = [&directory[..], b"/", name.as_bytes()].concat();
                let value = json["Value"].as_str().unwrap_or_default();
                let node = Node {
                    sum: json["Children"].is_null().then(|| crc32c::crc32c(value.as_bytes())),
                    modified: json["ModifiedIndex"].as_u64().unwrap_or(0),
                    expiry: json["ExpireTime"].as_str().and_then(nanoseconds).unwrap_or(0),
                };
                keys.set(&path, node);
                directories.push((path, json));
            }
        }
        Ok(keys)
    }

    /// The number of keys that clients have stored, without directories.
    pub(super) fn count(&self) -> u64 {
        self.below(b"/1").filter(|(_, node)| node.sum.is_some()).count() as u64
    }

    /// Applies a request, unless etcd has refused it.
    pub(super) fn apply(&mut self, request: &Request) {
        let is_fixed = matches!(&request.path[..], b"/" | b"/0" | b"/1");
        let is_written = match request.method.as_str() {
            "POST" => {
                let name = format!("/{:020}", self.index + 1);
                self.create(&[&request.path[..], name.as_bytes()].concat(), request)
            }
            "PUT" => !is_fixed && self.put(request),
            "DELETE" => !is_fixed && self.delete(request),
            "SYNC" => return self.expire(request.time),
            _ => false,
        };
        self.index += u64::from(is_written);
    }

    fn put(&mut self, request: &Request) -> bool {
        let has_condition = request.has_condition();
        let Some(old) = self.nodes.get(&request.path).copied() else {
            let may_create =
                request.must_exist.map_or(!has_condition && !request.is_refresh, |must| !must);
            return may_create && self.create(&request.path, request);
        };
        let is_update = request.must_exist == Some(true) || has_condition;
        let is_allowed = old.sum.is_some() && request.accepts(old);
        if request.must_exist == Some(false) || !is_allowed {
            return false;
        }
        let mut new = self.node_of(request);
        if is_update {
            new.sum = Some(crc32c::crc32c(&request.value));
        }
        if request.is_refresh {
            new.sum = new.sum.and(old.sum);
        }
        self.set(&request.path, new);
        true
    }

    /// Makes a node, and the directories above it.
    fn create(&mut self, path: &[u8], request: &Request) -> bool {
        for end in (1..path.len()).filter(|end| path[*end] == b'/') {
            if self.nodes.entry(path[..end].to_vec()).or_default().sum.is_some() {
                return false;
            }
        }
        let is_new = !self.nodes.contains_key(path);
        if is_new {
            self.set(path, self.node_of(request));
        }
        is_new
    }

    fn delete(&mut self, request: &Request) -> bool {
        let is_allowed = self.nodes.get(&request.path).is_some_and(|old| match old.sum {
            Some(_) => request.accepts(*old),
            None if request.has_condition() => false,
            None if request.is_recursive => true,
            None => request.is_directory && self.below(&request.path).next().is_none(),
        });
        if is_allowed {
            self.remove(&request.path);
        }
        is_allowed
    }

    fn expire(&mut self, now: i64) {
        while let Some((_, path)) = self.expiries.first().filter(|(time, _)| *time <= now).cloned()
        {
            self.remove(&path);
            self.index += 1;
        }
    }

    fn node_of(&self, request: &Request) -> Node {
        let sum = (!request.is_directory).then(|| crc32c::crc32c(&request.value));
        Node { sum, modified: self.index + 1, expiry: request.expiry }
    }

    fn set(&mut self, path: &[u8], node: Node) {
        if let Some(old) = self.nodes.insert(path.to_vec(), node) {
            self.expiries.remove(&(old.expiry, path.to_vec()));
        }
        if node.expiry != 0 {
            self.expiries.insert((node.expiry, path.to_vec()));
        }
    }

    /// Removes a node, and all nodes below it.
    fn remove(&mut self, path: &[u8]) {
        let below: Vec<Vec<u8>> = self.below(path).map(|(path, _)| path.clone()).collect();
        for path in below.into_iter().chain([path.to_vec()]) {
            if let Some(old) = self.nodes.remove(&path) {
                self.expiries.remove(&(old.expiry, path));
            }
        }
    }

    fn below(&self, directory: &[u8]) -> impl Iterator<Item = (&Vec<u8>, &Node)> {
        // `0` is the character after `/`, so this range has all paths below the directory.
        self.nodes.range([directory, b"/"].concat()..[directory, b"0"].concat())
    }
}

impl Request {
    fn has_condition(&self) -> bool {
        self.previous_index > 0 || !self.previous_value.is_empty()
    }

    /// Whether `key` meets this request's conditions on the previous index and value.
    fn accepts(&self, key: Node) -> bool {
        let value = &self.previous_value;
        (self.previous_index == 0 || self.previous_index == key.modified)
            && (value.is_empty() || Some(crc32c::crc32c(value)) == key.sum)
    }
}

/// The names and nodes in a directory of a snapshot.
pub(super) fn children(node: &Value) -> impl Iterator<Item = (&String, &Value)> {
    node["Children"].as_object().into_iter().flatten()
}

/// Nanoseconds since 1970, of a time such as `2026-12-24T09:00:00.5+01:00`. `None` for Go's time
/// "never", which is in the year 1.
fn nanoseconds(text: &str) -> Option<i64> {
    chrono::DateTime::parse_from_rfc3339(text).ok()?.timestamp_nanos_opt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_any_zone() {
        assert_eq!(nanoseconds("1970-01-01T00:00:01.5Z"), Some(1_500_000_000));
        assert_eq!(nanoseconds("2024-03-01T01:30:00+01:30"), Some(1_709_251_200_000_000_000));
        assert_eq!(nanoseconds("2024-02-29T19:00:00-05:00"), Some(1_709_251_200_000_000_000));
        assert_eq!(nanoseconds("0001-01-01T00:00:00Z"), None);
    }

    #[test]
    fn a_directory_expires_with_its_keys() {
        let request = |method: &str, path: &str| Request {
            method: method.into(),
            path: path.into(),
            ..Request::default()
        };
        let mut keys = Keys::default();
        keys.apply(&Request { is_directory: true, expiry: 10, ..request("PUT", "/1/a") });
        keys.apply(&Request { expiry: 20, ..request("PUT", "/1/a/b") });
        keys.apply(&request("POST", "/1/a"));
        keys.apply(&request("PUT", "/1/ab"));
        keys.apply(&Request { time: 9, ..request("SYNC", "") });
        assert_eq!((keys.count(), keys.index), (3, 4));
        keys.apply(&Request { time: 30, ..request("SYNC", "") });
        assert_eq!((keys.count(), keys.index), (1, 5));
    }
}
