//! The intended differences between the answers of etcd and Holdfast. `docs/DIFFERENCES.md` lists
//! them.
//!
//! Law: each listed difference has words of its entry on that page. A test looks for them there.

use std::collections::BTreeSet;

use super::rules::number_behind as field;
use crate::twin::script::step::Step;

/// An intended difference.
pub struct Listed {
    pub name: &'static str,
    /// Words of its row in `docs/DIFFERENCES.md`.
    pub row: &'static str,
    fits: fn(&Step, &[String], &[String]) -> bool,
}

pub const LISTED: &[Listed] = &[
    Listed {
        name: "update-bad-urls",
        row: "MemberUpdate with invalid URLs",
        fits: |step, _, ours| {
            let refused = "InvalidArgument \"etcdserver: given member URLs are invalid\"";
            step.method() == Some("Cluster.MemberUpdate")
                && matches!(ours, [line] if line.trim_end_matches(" 400 content-type=application/json") == refused)
        },
    },
    Listed {
        name: "permission-stored-twice",
        row: "several permissions that begin at the same key, and one of them is granted again",
        fits: |step, theirs, ours| {
            let permissions = |lines: &[String]| {
                let text = lines.join("");
                let list = text.split_once("perm:[").map_or("", |(_, list)| list).to_owned();
                list.trim_end_matches(['}', ']'])
                    .split("},{")
                    .map(str::to_owned)
                    .collect::<Vec<_>>()
            };
            let range = |perm: &String| perm.split_once("key:").map(|(_, range)| range.to_owned());
            let ranges = |perms: Vec<String>| perms.iter().map(range).collect::<BTreeSet<_>>();
            step.method() == Some("Auth.RoleGet")
                && permissions(theirs).len() > permissions(ours).len()
                && ranges(permissions(theirs)) == ranges(permissions(ours))
        },
    },
    Listed {
        name: "range-stream-target",
        row: "RangeStream with a sort target and no order",
        fits: |step, _, ours| {
            let sorted =
                step.message().contains("sort_target:") && !step.message().contains("sort_order:1");
            step.method() == Some("KV.RangeStream")
                && sorted
                && ours.last().is_some_and(|end| end == "end ok")
        },
    },
    Listed {
        name: "hash-of-compaction-0",
        row: "HashKV at revision 0 after a compaction at revision 0",
        fits: |step, theirs, _| {
            let theirs = theirs.join("");
            step.method() == Some("Maintenance.HashKV")
                && field(step.message(), "revision:").unwrap_or_default() == 0
                && field(&theirs, "compact_revision:") == Some(-1)
                && field(&theirs, "hash_revision:").is_none()
        },
    },
];

/// The listed difference that explains the two answers. `theirs` is etcd's.
pub fn explain(step: &Step, theirs: &[String], ours: &[String]) -> Option<&'static Listed> {
    LISTED.iter().find(|listed| (listed.fits)(step, theirs, ours))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_listed_is_in_the_page() {
        let page = include_str!("../../../../docs/DIFFERENCES.md");
        let missing: Vec<_> = LISTED.iter().filter(|listed| !page.contains(listed.row)).collect();
        let missing: Vec<_> = missing.iter().map(|listed| listed.name).collect();
        assert!(missing.is_empty(), "not in docs/DIFFERENCES.md: {missing:?}");
    }
}
