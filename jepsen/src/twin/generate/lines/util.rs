//! The operands and the values of flags for the commands of `util`.
//!
//! Each side (etcd, Holdfast) works on a snapshot of its own member. The snapshot is renewed after
//! some writes.

use super::spelling::{Flag, Kind};
use super::{Draft, Draw, Lines, format, plain, truth, weighted};
use crate::twin::client::commands::SNAPSHOT;
use crate::twin::generate::kv;
use crate::twin::script::step::{Step, Tool};

pub(crate) const COMMANDS: &[(&str, usize)] = &[
    ("snapshot status", 5),
    ("snapshot restore", 5),
    ("hashkv", 6),
    ("defrag", 1),
    ("migrate", 1),
    ("version", 1),
];

/// The default of `--data-dir`, and another folder.
const FOLDERS: [&str; 2] = ["default.etcd", "new"];

impl Lines {
    pub(crate) fn of_util(&mut self, draw: &mut Draw) -> Vec<Step> {
        self.count += 1;
        if self.count % 40 == 1 {
            let mut steps = vec![Step::call("KV.Put", "key:\"first\",value:\"1\"")];
            steps.extend((0..8).map(|_| kv::step(draw)));
            steps.push(plain(
                Tool::Ctl,
                "snapshot save",
                &[SNAPSHOT, "--endpoints=127.0.0.1:$port"],
            ));
            return steps;
        }
        let meant = weighted(draw, COMMANDS);
        let flags = self.draw_flags(draw, meant, value);
        let mut draft =
            Draft { meant, flags, operands: operands(draw, meant), input: String::new() };
        if meant == "migrate" {
            // No empty values: for an empty path with a wrong version, the two programs report
            // different mistakes first.
            draft.flags.retain(|given| !given.value.is_empty());
            draft.ensure("target-version", Kind::Text, "3.7");
        }
        if ["migrate", "defrag"].contains(&meant) && draw.chance(90) {
            draft.ensure("data-dir", Kind::Text, draw.pick(&FOLDERS));
        }
        if draft.flags.iter().any(|given| given.flag.name == "bump-revision") && draw.chance(80) {
            draft.ensure("mark-compacted", Kind::Switch, "true");
        }
        let restored = FOLDERS.iter().filter(|_| meant == "snapshot restore");
        let hash = |folder| plain(Tool::Util, "hashkv", &[&format!("{folder}/member/snap/db")]);
        [draft.step(Tool::Util, draw)].into_iter().chain(restored.map(hash)).collect()
    }
}

fn value(draw: &mut Draw, flag: &Flag) -> Option<String> {
    let one_of = |draw: &mut Draw, values: &[&str]| draw.pick(values).to_owned();
    Some(match (flag.name.as_str(), flag.kind) {
        (_, Kind::Switch) => truth(draw),
        (_, Kind::Duration) => "10".to_owned(),
        ("rev", _) => draw.revision().to_string(),
        (_, Kind::Number) => one_of(draw, &["0", "10", "1000000", "-1"]),
        ("write-out", _) => format(draw, true),
        ("data-dir", _) => one_of(draw, &["new", "new/", "./default.etcd", ""]),
        ("wal-dir", _) => one_of(draw, &["log", ""]),
        ("name", _) => one_of(draw, &["default", "default", "other"]),
        ("initial-cluster", _) => {
            let own = "default=http://localhost:2380";
            one_of(
                draw,
                &[own, &format!("b=http://localhost:1,{own}"), "default=localhost", "b=http://b:1"],
            )
        }
        ("initial-advertise-peer-urls", _) => {
            one_of(draw, &["http://localhost:2380", "HTTP://localhost:2380", "localhost:2380"])
        }
        ("target-version", _) => one_of(draw, &["3.7", "3.6", "3.4", "3", "x"]),
        _ => one_of(draw, &["one", ""]),
    })
}

fn operands(draw: &mut Draw, meant: &str) -> Vec<String> {
    let has_file = meant == "hashkv" || meant.starts_with("snapshot");
    let operands: &[&str] = match draw.below(30) {
        0 => &[],
        1 => &["missing.db"],
        2 => &[SNAPSHOT, "more"],
        _ if has_file => &[SNAPSHOT],
        _ => &[],
    };
    operands.iter().map(|operand| (*operand).to_owned()).collect()
}
