//! The requests that etcd and Holdfast must answer alike. None of them changes a key.

use holdfast_jepsen::harness::etcd::gateway::{Gateway, base64, list};
use serde_json::{Map, Value, json};

pub(super) const USERS: [&str; 3] = ["ann", "bob", "cy"];
pub(super) const PASSWORDS: [&str; 2] = ["one", "two"];
pub(super) const KEYS: [&str; 5] = ["a", "a1", "b", "b1", "c"];

/// Keys and ends of ranges. Many begin with the same key, because etcd then keeps several
/// permissions for one range.
pub(super) const RANGES: [(&str, &str); 6] =
    [("a", ""), ("a", "b"), ("a", "b"), ("a", "c"), ("b", "c"), ("b1", "\0")];

/// Keys at all revisions up to `last`, leases, users and their rights, each under a name.
pub(super) fn all(root: &Gateway, last: u64) -> Value {
    let ask = |path: &str, request: Value| {
        root.call(path, request).unwrap_or_else(|error| panic!("{path}: {error}"))
    };
    let mut found = Map::new();
    let everything = |at: u64| json!({ "key": "AA==", "range_end": "AA==", "revision": at });
    let newest = number(&ask("kv/range", everything(0))["header"]["revision"]);
    found.insert("revision".into(), json!(newest));
    for revision in 1..=newest.min(last) {
        let keys = root.call("kv/range", everything(revision)).map(|range| range["kvs"].clone());
        found.insert(format!("keys at revision {revision}"), keys.unwrap_or_else(Value::from));
    }
    let leases = ask("lease/leases", json!({}));
    let leases = list(&leases["leases"]).iter().map(|lease| {
        let lease = ask("lease/timetolive", json!({ "ID": lease["ID"], "keys": true }));
        json!([lease["ID"], lease["grantedTTL"], sorted(list(&lease["keys"]).to_vec())])
    });
    found.insert("leases".into(), json!(sorted(leases.collect())));
    found.insert("authentication".into(), json!(root.is_logged_in()));
    let users = ask("auth/user/list", json!({}));
    let users = list(&users["users"])
        .iter()
        .map(|name| json!([name, ask("auth/user/get", json!({ "name": name }))["roles"]]));
    found.insert("users".into(), users.collect());
    let roles = ask("auth/role/list", json!({}));
    let roles = list(&roles["roles"]).iter().filter(|role| *role != "root").map(|role| {
        json!([role, allowed(list(&ask("auth/role/get", json!({ "role": role }))["perm"]))])
    });
    found.insert("roles".into(), roles.collect());
    for (user, password) in USERS.iter().flat_map(|user| PASSWORDS.map(|word| (user, word))) {
        let client = Gateway::log_in(root.port(), user, password);
        let rights = client.map_or(json!("no login"), |client| rights(&client));
        found.insert(format!("rights of {user} with the password {password}"), rights);
    }
    Value::Object(found)
}

/// The ids, names, peer URLs and votes of all members.
pub(super) fn members(root: &Gateway) -> Vec<Value> {
    let answer = root.call("cluster/member/list", json!({})).expect("members are listed");
    let names = ["ID", "name", "peerURLs", "isLearner"];
    let fields = |member: &Value| Value::from_iter(names.map(|name| (name, member[name].clone())));
    sorted(list(&answer["members"]).iter().map(fields).collect())
}

/// The number of keys in etcd's v2 API.
pub(super) fn v2_keys(etcd: &Gateway) -> u64 {
    fn count(node: &Value) -> u64 {
        if node["dir"] == true { list(&node["nodes"]).iter().map(count).sum() } else { 1 }
    }
    count(&etcd.call_v2("GET", "/?recursive=true&quorum=true").expect("etcd has the API")["node"])
}

/// The rights that a role's permissions grant, sorted and without duplicates.
fn allowed(permissions: &[Value]) -> Vec<Value> {
    let each = permissions.iter().flat_map(|permission| {
        let kind = permission["permType"].as_str().unwrap_or("READ");
        let rights = ["READ", "WRITE"].into_iter().filter(move |right| kind.contains(right));
        rights.map(move |right| json!([permission["key"], permission["range_end"], right]))
    });
    let mut all = sorted(each.collect());
    all.dedup();
    all
}

/// Tries to read and to write each key. A transaction needs the permissions for both of its
/// branches, so the write can be in the branch that does not run.
fn rights(client: &Gateway) -> Value {
    let tries = KEYS.iter().map(|key| {
        let request = json!({ "key": base64(key) });
        let write = client.call("kv/txn", json!({ "failure": [{ "requestPut": request }] }));
        json!([key, client.call("kv/range", request).err(), write.err()])
    });
    tries.collect()
}

fn sorted(mut values: Vec<Value>) -> Vec<Value> {
    values.sort_by_cached_key(Value::to_string);
    values
}

/// The gateway writes numbers of 64 bits as text.
pub(super) fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).expect("it is a number")
}
