//! The intended differences between the answers of etcd and Holdfast. `docs/DIFFERENCES.md` lists
//! them.
//!
//! Law: each listed difference quotes words of its row in that document. A test looks for them there.

use std::collections::BTreeSet;

use super::rules::number_behind as field;
use crate::twin::script::step::{Act, Step, Tool};

pub struct Listed {
    pub name: &'static str,
    /// Words from this difference's row in `docs/DIFFERENCES.md`.
    pub row: &'static str,
    fits: fn(&Step, &[String], &[String]) -> bool,
}

/// The only generated range that ends before its start.
pub(in crate::twin) const INVERTED: &str = "key:\"b\",range_end:\"a\"";

pub(crate) const LISTED: &[Listed] = &[
    Listed {
        name: "inverted-range",
        row: "A range that ends before its start needs a permission only for its start",
        fits: |step, theirs, ours| {
            let is_denied =
                |lines: &[String]| lines.iter().any(|it| it.contains("permission denied"));
            let shows_keys = ours.iter().any(|line| line.contains("key:"));
            step.message().contains(INVERTED)
                && is_denied(theirs)
                && !is_denied(ours)
                && !shows_keys
        },
    },
    Listed {
        name: "inverted-watch",
        row: "A range that ends before its start needs a permission only for its start",
        fits: |_, theirs, ours| {
            let denial = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
            let is_alike = |(theirs, ours): (&String, &String)| {
                theirs == ours || *theirs == ours.replace("mvcc: watcher range is empty", denial)
            };
            theirs.len() == ours.len() && theirs.iter().zip(ours).all(is_alike)
        },
    },
    Listed {
        name: "mistake-before-call",
        row: "A wrong operand or output format is reported before any call",
        fits: |step, theirs, ours| {
            let Act::Run(line) = &step.act else { return false };
            let has = |texts: &[&str]| {
                texts.iter().any(|it| line.words.iter().any(|word| word.contains(it)))
            };
            let has_two_mistakes = match (ours[0].as_str(), theirs[0].as_str()) {
                ("exit 4", "exit 1" | "exit 2" | "exit 3") => has(&["fields", "table", "protobuf"]),
                ("exit 128", "exit 1") => has(&["--count-only", "--print-value-only"]),
                ("exit 128", "exit 2") => has(&["--user"]),
                ("exit 1", "exit 2") => {
                    line.meant == "user add" && line.words.contains(&String::new())
                }
                _ => false,
            };
            line.tool == Tool::Ctl && ours.len() == 1 && has_two_mistakes
        },
    },
    Listed {
        name: "second-raft-term",
        row: "prints `RaftTerm` twice",
        fits: |step, theirs, ours| {
            let mut kept = ours.to_vec();
            kept.dedup_by(|line, before| {
                line.starts_with("out \"RaftTerm\"") && before.starts_with("out \"RaftIndex\"")
            });
            step.method() == Some("endpoint status") && kept == theirs
        },
    },
    Listed {
        name: "several-mistakes",
        row: "Of several mistakes in a request or command, another may be reported",
        fits: |step, theirs, ours| {
            let ([theirs], [ours], text) = (theirs, ours, step.to_string()) else { return false };
            let is_malformed =
                || serde_json::from_str::<serde_json::Value>(step.message()).is_err();
            let lacks_login = ["user name is empty", "permission denied", "invalid auth token"];
            text.contains("missing.db") && theirs == "exit 1" && ours == "exit 4"
                || theirs.contains("malformed JSON")
                    && ours.contains("invalid value for")
                    && is_malformed()
                || text.contains("Downgrade action:3")
                    && ours.contains("unknown method")
                    && lacks_login.iter().any(|it| theirs.contains(it))
        },
    },
    Listed {
        name: "bumped-hash",
        row: "After a restore with `--bump-revision`, hashes differ",
        fits: |step, theirs, ours| {
            // `--bump-revision` needs `--mark-compacted`, so both revisions in the output are equal.
            let revision = |lines: &[String]| {
                let (_, rest) = lines.get(1)?.strip_suffix("\\n|")?.split_once(", ")?;
                rest.split_once(", ")
                    .filter(|(at, compacted)| at == compacted)?
                    .0
                    .parse::<i64>()
                    .ok()
            };
            let is_restored = step.to_string().contains("/member/snap/db");
            is_restored && revision(theirs).is_some() && revision(theirs) == revision(ours)
        },
    },
    Listed {
        name: "util-reports",
        row: "print a report on the standard output",
        fits: |step, theirs, ours| {
            let reports = matches!(step.method(), Some("snapshot restore" | "defrag" | "migrate"));
            reports && theirs == ["exit 0"] && ours[0] == "exit 0"
        },
    },
    Listed {
        name: "update-bad-urls",
        row: "MemberUpdate with invalid URLs",
        fits: |step, _, ours| {
            let refused = "InvalidArgument \"etcdserver: given member URLs are invalid\"";
            is_call(step, "Cluster.MemberUpdate", "/member/update")
                && matches!(ours, [line] if line.trim_start_matches("end ").starts_with(refused))
        },
    },
    Listed {
        name: "permission-stored-twice",
        row: "etcd can store one twice if several begin at the same key",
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
        name: "lease-with-keys-only",
        row: "A read with `keys_only` has the lease",
        fits: |step, theirs, ours| {
            let text = step.to_string();
            ["keys_only", "keysOnly", "keys-only"].iter().any(|it| text.contains(it))
                && without_leases(theirs) == without_leases(ours)
        },
    },
    Listed {
        name: "user-detail-as-table",
        row: "`user get --detail -w table` prints plain text",
        fits: |step, theirs, ours| {
            let has_table = step.to_string().contains("table");
            step.method() == Some("user get")
                && has_table
                && theirs[0] == "exit 4"
                && ours[0] == "exit 0"
        },
    },
    Listed {
        name: "hash-of-compaction-0",
        row: "HashKV at revision 0 after a compaction at revision 0",
        fits: |step, theirs, _| {
            let theirs = theirs.join("");
            is_call(step, "Maintenance.HashKV", "/hashkv")
                && field(&step.message().replace('"', ""), "revision:").unwrap_or_default() == 0
                && field(&theirs, "compact_revision:") == Some(-1)
                && field(&theirs, "hash_revision:").is_none()
        },
    },
];

/// The lines without the leases of their pairs, in the forms of the script, of JSON and of `-w fields`.
fn without_leases(lines: &[String]) -> String {
    [",lease:", ",\"lease\":", "\"Lease\" : "].iter().fold(lines.join("\n"), |text, field| {
        let is_of_id = |letter: char| letter.is_ascii_alphanumeric() || "$-".contains(letter);
        let mut parts = text.split(field);
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |kept, part| kept + part.trim_start_matches(is_of_id))
    })
}

/// Whether a step calls a method, by gRPC or by its path in the JSON gateway.
fn is_call(step: &Step, method: &str, path_end: &str) -> bool {
    step.method() == Some(method)
        || matches!(&step.act, Act::Post { path, .. } if path.ends_with(path_end))
}

/// The listed difference that explains the two answers. `theirs` is etcd's.
pub fn explain(step: &Step, theirs: &[String], ours: &[String]) -> Option<&'static Listed> {
    LISTED.iter().find(|listed| (listed.fits)(step, theirs, ours))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_difference_is_in_the_document() {
        let page = include_str!("../../../../docs/DIFFERENCES.md");
        let missing: Vec<_> = LISTED.iter().filter(|listed| !page.contains(listed.row)).collect();
        let missing: Vec<_> = missing.iter().map(|listed| listed.name).collect();
        assert!(missing.is_empty(), "not in docs/DIFFERENCES.md: {missing:?}");
    }
}
