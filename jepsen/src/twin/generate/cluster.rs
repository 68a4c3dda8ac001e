//! Generates calls about members: lists, learners that are added and never start, and requests that
//! are refused.
//!
//! No voter is ever added: it would never start, and the cluster would wait for it.

use super::Draw;
use crate::twin::script::step::{Act, Step};

/// Peer URLs, most of them invalid. No unix sockets: etcd accepts those, and Holdfast refuses them
/// on purpose.
const URLS: [&str; 13] = [
    "\"http://127.0.0.1:1\"",
    "\"http://127.0.0.1:2\"",
    "\"http://127.0.0.1:1\",\"http://127.0.0.1:3\"",
    "\"http://127.0.0.1:3\",\"http://127.0.0.1:1\"",
    "\"$peer1\"",
    "",
    "\"\"",
    "\"127.0.0.1:1\"",
    "\"http://127.0.0.1\"",
    "\"http://127.0.0.1:1/path\"",
    "\"ftp://127.0.0.1:1\"",
    "\"http://:1\"",
    "\"http://127.0.0.1:x\"",
];

/// Generates at least one step.
pub(super) fn steps(draw: &mut Draw, members: usize) -> Vec<Step> {
    match draw.below(100) {
        0..25 => {
            let text = if draw.chance(70) { "linearizable:true" } else { "" };
            vec![Step::call("Cluster.MemberList", text)]
        }
        25..45 => {
            let text = format!("peerURLs:[{}],isLearner:true", draw.pick(&URLS));
            vec![Step::call("Cluster.MemberAdd", text)]
        }
        45..50 => {
            // Adding a voter must fail, so it gets only URLs that are refused.
            let text = format!("peerURLs:[{}]", draw.pick(&URLS[5..11]));
            vec![Step::call("Cluster.MemberAdd", text)]
        }
        50..65 => {
            vec![Step::call("Cluster.MemberRemove", format!("ID:{}", removable(draw, members)))]
        }
        65..82 => {
            vec![Step::call("Cluster.MemberUpdate", update(draw, members))]
        }
        82..95 => vec![Step::call("Cluster.MemberPromote", format!("ID:{}", id(draw, members)))],
        95..97 => vec![Step::call("Maintenance.Status", "")],
        _ => vec![Step::call("KV.Put", "key:\"a\""), Act::Wait(20).into()],
    }
}

/// Existing members never get an invalid URL: etcd accepts it, and may crash.
fn update(draw: &mut Draw, members: usize) -> String {
    match draw.below(10) {
        0 => format!("ID:404,peerURLs:[{}]", draw.pick(&URLS)),
        1 => "ID:$m1,peerURLs:[\"$peer1\"]".to_owned(),
        // Only for a lone member, because peers would try to connect to this URL.
        2 if members == 1 => "ID:$m1,peerURLs:[\"http://127.0.0.1:1\"]".to_owned(),
        _ => format!("ID:$added,peerURLs:[{}]", draw.pick(&URLS[..5])),
    }
}

fn id(draw: &mut Draw, members: usize) -> String {
    match draw.below(10) {
        0 => "0".to_owned(),
        1 => "404".to_owned(),
        2 => u64::MAX.to_string(),
        3..5 => format!("$m{}", draw.below(members) + 1),
        // The member that was added last, even if it was removed again.
        _ => "$added".to_owned(),
    }
}

/// A member that may be removed: never a voter, except the only member.
fn removable(draw: &mut Draw, members: usize) -> String {
    match draw.below(10) {
        0 => "0".to_owned(),
        1 => "404".to_owned(),
        2 if members == 1 => "$m1".to_owned(),
        _ => "$added".to_owned(),
    }
}
