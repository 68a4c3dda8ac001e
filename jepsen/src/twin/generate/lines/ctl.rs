//! The operands, the values of flags and the input for the commands of `ctl`.
//!
//! Leaves out the commands that run for ever, take locks or change the members, and the flags for TLS and DNS.

use super::spelling::{Flag, Given, Kind};
use super::{Draft, Draw, Lines, format, truth, weighted};
use crate::twin::client::commands::SNAPSHOT;
use crate::twin::differences::output::TTL;
use crate::twin::generate::auth::Users;
use crate::twin::script::step::{Step, Tool};

pub(crate) const COMMANDS: &[(&str, usize)] = &[
    ("get", 40),
    ("put", 30),
    ("del", 10),
    ("txn", 25),
    ("compaction", 3),
    ("watch", 1),
    ("lease grant", 3),
    ("lease revoke", 2),
    ("lease timetolive", 4),
    ("lease list", 2),
    ("lease keep-alive", 2),
    ("member list", 3),
    ("member remove", 1),
    ("member promote", 1),
    ("move-leader", 1),
    ("endpoint health", 2),
    ("endpoint status", 2),
    ("endpoint hashkv", 3),
    ("alarm list", 1),
    ("alarm disarm", 1),
    ("defrag", 1),
    ("downgrade validate", 1),
    ("snapshot save", 1),
    ("version", 1),
    ("auth enable", 1),
    ("auth disable", 2),
    ("auth status", 2),
    ("user add", 4),
    ("user delete", 1),
    ("user get", 3),
    ("user list", 1),
    ("user passwd", 1),
    ("user grant-role", 3),
    ("user revoke-role", 1),
    ("role add", 3),
    ("role delete", 1),
    ("role get", 3),
    ("role list", 1),
    ("role grant-permission", 5),
    ("role revoke-permission", 2),
];

const KEYS: [&str; 10] = ["a", "a", "a/1", "apple", "b", "it's", "é <&>", "x\"y\\", "-1", ""];
const VALUES: [&str; 8] = ["1", "v", "it's", "a b", "", "\t\u{7f}\u{ad}\u{2028}", "l1\nl2\n", "-x"];
const LEASES: [&str; 7] = ["1", "1", "1f", "01F", "404", "0", "0x1"];

impl Lines {
    pub(crate) fn of_ctl(&mut self, draw: &mut Draw, users: &Users) -> Vec<Step> {
        self.count += 1;
        let as_root =
            |step: Step| step.with_token(&users.token_of("root").unwrap_or("none".into()));
        if self.count == 1 {
            let root = Step::call("Auth.UserAdd", "name:\"root\",password:\"root\"");
            return vec![root, Step::call("Auth.UserGrantRole", "user:\"root\",role:\"root\"")];
        }
        if draw.chance(3) {
            let grant = format!("TTL:{TTL},ID:{}", draw.pick(&[1, 0x1f]));
            return vec![as_root(Step::call("Lease.LeaseGrant", grant))];
        }
        let meant = weighted(draw, COMMANDS);
        let mut flags = self.draw_flags(draw, meant, |draw, flag| value(draw, meant, flag));
        flags.extend(self.draw_flags(draw, "", global_value));
        let mut draft =
            Draft { meant, flags, operands: operands(draw, meant), input: input(draw, meant) };
        complete(&mut draft, draw);
        let effects = effects(meant).into_iter().map(as_root);
        [draft.step(Tool::Ctl, draw)].into_iter().chain(effects).collect()
    }
}

/// The calls that show what a command has changed.
fn effects(meant: &str) -> Vec<Step> {
    let all_keys = Step::call("KV.Range", "key:\"\\000\",range_end:\"\\000\"");
    let get = |method: &str, field: &str, names: [&str; 2]| {
        names.map(|name| Step::call(method, format!("{field}:\"{name}\""))).into()
    };
    match meant.split_once(' ').unwrap_or((meant, "")) {
        ("put" | "del" | "txn", _) | ("lease", "revoke") => vec![all_keys],
        ("compaction", _) => vec![Step::call("Maintenance.HashKV", "")],
        ("lease", "grant") => ["Lease.LeaseTimeToLive", "Lease.LeaseRevoke"]
            .map(|it| Step::call(it, "ID:$granted"))
            .into(),
        (_, "get" | "list" | "status") => Vec::new(),
        ("auth", _) => vec![Step::call("Auth.Authenticate", "name:\"root\",password:\"root\"")],
        ("user", _) => get("Auth.UserGet", "name", ["ann", "bob"]),
        ("role", _) => get("Auth.RoleGet", "role", ["r1", "r2"]),
        _ => Vec::new(),
    }
}

/// Adds the endpoint, the user, the format, and the flags without which a command would wait.
fn complete(draft: &mut Draft, draw: &mut Draw) {
    let meant = draft.meant;
    let reads = ["get", "list", "status", "health", "hashkv"].iter().any(|it| meant.ends_with(it));
    // Only reads get hosts in brackets: a write that fails on one side only would make the stores differ.
    let hosts =
        ["127.0.0.1", "http://127.0.0.1", "HTTP://localhost", "", "[127.0.0.1]", "[localhost]"];
    let host = draw.pick(if reads { &hosts } else { &hosts[..4] });
    draft.ensure("endpoints", Kind::Text, &format!("{host}:$port"));
    match draw.below(20) {
        0..14 => draft.ensure("user", Kind::Text, "root:root"),
        14..17 => draft.ensure("user", Kind::Text, draw.pick(&["ann:pw", "bob:pw", "root:wrong"])),
        _ => {}
    }
    let flag = Flag::of_help("  -w, --write-out string").expect("it is a flag");
    let value = format(draw, reads);
    // Avoids the format protobuf for most writing commands. They do not support it, and the
    // comparison could not mask a TTL in it.
    let has_format = value != "protobuf" || reads || ["put", "del", "txn"].contains(&meant);
    // `user get --detail` has no table format, but etcdctl reports that only if the user has a role.
    if draw.chance(60) && has_format && (meant, &value[..]) != ("user get", "table") {
        draft.flags.push(Given { flag, value });
    }
    match meant {
        "del" if draft.operands.len() == 2 => draft.ensure("range", Kind::Switch, "true"),
        "lease keep-alive" => draft.ensure("once", Kind::Switch, "true"),
        "user add" | "user passwd" => draft.ensure("interactive", Kind::Switch, "false"),
        "role grant-permission" => give_range_own_key(draft, 2),
        "role revoke-permission" => give_range_own_key(draft, 1),
        "watch" => {
            draft.ensure("rev", Kind::Number, &(draw.known.revision - 3).max(1).to_string());
            draft.ensure("prefix", Kind::Switch, "true");
        }
        _ => {}
    }
}

/// Gives different permission ranges different start keys, because etcd has no fixed order for
/// permissions with equal start keys. Only a `--prefix` range keeps its key.
fn give_range_own_key(draft: &mut Draft, at: usize) {
    draft.flags.retain(|given| {
        !["prefix", "from-key"].contains(&&*given.flag.name) || given.value == "true"
    });
    let has = |name: &str| draft.flags.iter().any(|given| given.flag.name == name);
    let suffix = match draft.operands.get(at + 1) {
        _ if has("prefix") => return,
        _ if has("from-key") => "+".to_owned(),
        end => format!("-{}", end.map_or("", String::as_str)),
    };
    draft.operands.iter_mut().skip(at).take(1).for_each(|key| *key += &suffix);
}

fn value(draw: &mut Draw, meant: &str, flag: &Flag) -> Option<String> {
    let one_of = |draw: &mut Draw, values: &[&str]| draw.pick(values).to_owned();
    Some(match (flag.name.as_str(), flag.kind) {
        ("prev-kv", _) => truth(draw),
        (_, _) if meant == "watch" => return None,
        ("range" | "once", _) => "true".to_owned(),
        ("interactive", _) if meant != "txn" => "false".to_owned(),
        (_, Kind::Switch) => truth(draw),
        ("limit", _) => one_of(draw, &["0", "1", "2", "10", "-1"]),
        (_, Kind::Number) => draw.revision().to_string(),
        ("consistency", _) => one_of(draw, &["l", "s", "s", "S", ""]),
        ("order", _) => one_of(draw, &["ASCEND", "DESCEND", "descend", "", "up"]),
        ("sort-by", _) => one_of(draw, &["CREATE", "KEY", "modify", "VALUE", "Version", "", "MOD"]),
        ("lease", _) => one_of(draw, &LEASES),
        _ => one_of(draw, &["pw", ""]),
    })
}

fn global_value(draw: &mut Draw, flag: &Flag) -> Option<String> {
    match (flag.name.as_str(), flag.kind) {
        ("insecure-transport", _) => Some("true".to_owned()),
        ("insecure-skip-tls-verify", _) => Some("false".to_owned()),
        (_, Kind::Switch) => Some(truth(draw)),
        (_, Kind::Duration) => Some(draw.pick(&["10", "30"]).to_owned()),
        (_, Kind::Number) => Some(draw.pick(&["0", "1000000", "4000000"]).to_owned()),
        (_, Kind::Text) => None,
    }
}

fn operands(draw: &mut Draw, meant: &str) -> Vec<String> {
    let (key, end, value) = (draw.pick(&KEYS), draw.pick(&KEYS), draw.pick(&VALUES));
    let (user, role) = (draw.pick(&["ann", "ann", "bob", ""]), draw.pick(&["r1", "r1", "r2", ""]));
    let (revision, login) = (draw.revision().to_string(), format!("{user}:pw"));
    let range = if draw.chance(25) { vec![key.min(end), key.max(end)] } else { vec![key] };
    let mut operands = match meant {
        "get" | "del" => range,
        "put" if draw.chance(15) => vec![key],
        "put" => vec![key, value],
        "compaction" => vec![&revision[..]],
        "watch" => return vec![String::new()],
        "lease grant" => vec![draw.pick(&["100", "0100", "+600", "1_00", "9000000001"])],
        "lease revoke" | "lease timetolive" | "lease keep-alive" => vec![draw.pick(&LEASES)],
        "member remove" | "member promote" | "move-leader" => vec![draw.pick(&["404", "0abc"])],
        "downgrade validate" => vec![draw.pick(&["3.6", "3.6.0", "3.5", "3.7", "x"])],
        "snapshot save" => vec![SNAPSHOT],
        "user add" if draw.chance(50) => vec![&login[..]],
        "user add" | "user delete" | "user get" | "user passwd" => vec![user],
        "user grant-role" | "user revoke-role" => vec![user, role],
        "role add" | "role delete" | "role get" => vec![role],
        "role grant-permission" => {
            [vec![role, draw.pick(&["read", "write", "readwrite", "READ", "all"])], range].concat()
        }
        "role revoke-permission" => [vec![role], range].concat(),
        _ => Vec::new(),
    };
    match draw.below(40) {
        0 => drop(operands.pop()),
        1 => operands.push("more"),
        _ => {}
    }
    operands.into_iter().map(str::to_owned).collect()
}

fn input(draw: &mut Draw, meant: &str) -> String {
    match meant {
        "put" => draw.pick(&VALUES).to_owned(),
        "user add" | "user passwd" => {
            draw.pick(&["pw\n", "pw", "pw\r\n", " pw x\n", ""]).to_owned()
        }
        "txn" => transaction(draw),
        _ => String::new(),
    }
}

/// The input of `txn`: compares, success and failure operations. Some inputs are truncated.
fn transaction(draw: &mut Draw) -> String {
    let block = |draw: &mut Draw, line: fn(&mut Draw) -> String| {
        let end = draw.pick(&["\n", "\n", "\n", "\r\n", " \n"]);
        let lines: String = (0..draw.below(3)).map(|_| line(draw) + end).collect();
        lines + end
    };
    let mut text = block(draw, condition) + &block(draw, operation) + &block(draw, operation);
    if draw.chance(15) {
        let end = text.len().saturating_sub(1 + draw.below(12));
        text.truncate(text.floor_char_boundary(end));
        // Also cuts the last newline. Unlike etcdctl, `ctl` accepts input that ends after a whole
        // line of the last block.
        text.truncate(text.trim_end_matches('\n').len());
    }
    text
}

fn condition(draw: &mut Draw) -> String {
    let target = draw.pick(&["ver", "version", "c", "create", "m", "mod", "val", "value", "val"]);
    let (sign, key) = (draw.pick(&["=", "!=", "<", ">"]), draw.pick(&KEYS[..8]));
    let value = draw.pick(&["0", "1", "2", "30", "+1", "010", "v"]);
    format!("{target}({key:?}) {sign} {value:?}")
}

fn operation(draw: &mut Draw) -> String {
    let word = |draw: &mut Draw, word: &str| match draw.below(3) {
        0 if word.chars().all(char::is_alphanumeric) => word.to_owned(),
        1 if !word.contains('\'') => format!("'{word}'"),
        _ => format!("{word:?}"),
    };
    let (key, value) = (draw.pick(&KEYS[..8]), draw.pick(&VALUES[..5]));
    let (key, value) = (word(draw, key), word(draw, value));
    match draw.below(10) {
        0..4 => format!("put {key} {value}{}", draw.pick(&["", "", " --prev-kv", " --lease=1f"])),
        4..7 => format!("get {key}{}", draw.pick(&["", " --prefix=T", " --from-key --limit 0x2"])),
        _ => format!("del{} {key}", draw.pick(&["", " --prefix", " --prev-kv=1"])),
    }
}
