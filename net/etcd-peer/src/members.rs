//! etcd's JSON forms of the members: the HTTP endpoint `/members`, and the v2 store in a snapshot's
//! message.
//!
//! Worked example: member 161 is the folder `/0/members/a1` of the v2 store. Ids have no leading zeros.

use holdfast_core::api::membership::{Membership, Version};
use holdfast_core::api::response::Member;
use holdfast_core::id::MemberId;
use holdfast_core::store::Cause;
use serde_json::{Value, json};

use crate::invalid;

#[derive(serde::Deserialize)]
struct Listed {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
    #[serde(default, rename = "isLearner")]
    is_learner: bool,
}

pub fn parse(page: &[u8]) -> Result<Vec<Member>, Cause> {
    let listed: Vec<Listed> = serde_json::from_slice(page)
        .map_err(|error| invalid(format!("its list of members is invalid: {error}")))?;
    let member = |one: Listed| Member {
        id: MemberId(one.id),
        name: one.name,
        peer_urls: one.peer_urls.unwrap_or_default(),
        client_urls: one.client_urls.unwrap_or_default(),
        is_learner: one.is_learner,
    };
    Ok(listed.into_iter().map(member).collect())
}

/// The v2 store in a snapshot message. etcd 3.6 keeps a second copy of its member list there.
pub fn old_store(known: &Membership, version: Option<Version>) -> String {
    let mut root = json!({ "Path": "/", "Children": {
        "0": { "Path": "/0", "Children": {} },
        "1": { "Path": "/1", "Children": {} },
    }});
    for Member { id, name, peer_urls, client_urls, is_learner } in known.members.values() {
        let folder = format!("0/members/{:x}", id.0);
        let attributes = json!({ "name": name, "clientURLs": client_urls });
        set(&mut root, &format!("{folder}/attributes"), attributes.to_string());
        let attributes = json!({ "peerURLs": peer_urls, "isLearner": is_learner });
        set(&mut root, &format!("{folder}/raftAttributes"), attributes.to_string());
    }
    for id in &known.removed {
        set(&mut root, &format!("0/removed_members/{:x}", id.0), String::new());
    }
    if let Some(version) = version {
        set(&mut root, "0/version", version.to_string());
    }
    json!({ "Root": root }).to_string()
}

fn set(mut node: &mut Value, key: &str, value: String) {
    let mut path = String::new();
    for name in key.split('/') {
        path = format!("{path}/{name}");
        node = &mut node["Children"][name];
        node["Path"] = path.as_str().into();
    }
    node["Value"] = value.into();
}
