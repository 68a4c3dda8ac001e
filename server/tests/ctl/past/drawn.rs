//! Draws histories, and compares `history` and `undo` with a model that knows only the test's own requests.
//!
//! Each case has a prefix of its own. A relay before the member disturbs each undo: it lets another client
//! write first, loses an answer, or kills the command. `HOLDFAST_SEED` selects other histories.
//!
//! Worked example: bob's revision 12 deletes `/3/a`. The undo is killed after its transaction has left.
//! A second run must end with `/3/a` as it was, written once.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use holdfast_core::support::rng::Rng;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Archived, assert_has, write};
use crate::world::{Ended, Running};

const CASES: u64 = 16;
const KEYS: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];

/// A key's value and lease, or `None` if the key is missing.
type Version = Option<(String, i64)>;

struct Revision {
    number: i64,
    user: &'static str,
    reason: &'static str,
    /// Each changed key with its versions before and after.
    keys: BTreeMap<String, (Version, Version)>,
}

struct World {
    archived: Archived,
    rng: Rng,
    state: BTreeMap<String, (String, i64)>,
    revisions: Vec<Revision>,
    leases: BTreeSet<i64>,
    compacted: i64,
}

/// What one command selects.
struct Case {
    prefix: String,
    revisions: std::ops::RangeInclusive<i64>,
    user: Option<&'static str>,
    has_archive: bool,
}

impl Case {
    fn selects(&self, revision: &Revision) -> bool {
        self.revisions.contains(&revision.number)
            && self.user.is_none_or(|user| user == revision.user)
    }
}

#[test]
fn both_commands_agree_with_the_model() {
    let seed =
        std::env::var("HOLDFAST_SEED").map_or(1, |seed| seed.parse().expect("it is a number"));
    let archived = Archived::start("past-drawn", &["--max-txn-ops=3"]);
    for user in ["root", "alice", "bob"] {
        write(
            &archived.cluster,
            &[&format!("user add {user}:pw"), &format!("user grant-role {user} root")],
        );
    }
    write(&archived.cluster, &["auth enable"]);
    let (state, revisions, leases) = Default::default();
    let mut world = World { archived, rng: Rng::new(seed), state, revisions, leases, compacted: 0 };
    let cases = Vec::from_iter((0..CASES).map(|number| world.draw_case(number)));
    world.archived.wait_for(world.newest());
    cases.iter().for_each(|case| world.check_history(case));
    let codes = BTreeSet::from_iter(cases.iter().map(|case| world.check_undo(case)));
    assert!(codes.len() >= 3, "the cases are too much alike: {codes:?}");
}

impl World {
    fn run(&self, user: &str, line: &str, input: &str) -> Ended {
        let line = format!("--user {user}:pw {line}");
        self.archived.cluster.ctl(&Vec::from_iter(line.split_whitespace()), input)
    }

    fn newest(&self) -> i64 {
        self.revisions.last().map_or(1, |last| last.number)
    }

    fn draw_case(&mut self, number: u64) -> Case {
        let (prefix, first) = (format!("/{number}/"), self.newest() + 1);
        let granted = self.run("root", "lease grant 3600", "");
        let lease =
            granted.text().split(' ').nth(1).and_then(|id| i64::from_str_radix(id, 16).ok());
        let lease = lease.expect("it is granted");
        self.leases.insert(lease);
        while self.newest() < first + 9 {
            self.draw_write(&prefix, lease);
        }
        if number <= CASES / 2 && self.rng.chance(60) {
            self.compacted = first + self.rng.below(10) as i64;
            assert_has(&self.run("root", &format!("compact {}", self.compacted), ""), 0, &[]);
        }
        let last = first + self.rng.between(5, 9) as i64;
        let has_archive = self.rng.chance(if number < CASES / 2 { 70 } else { 30 });
        let user = (has_archive && self.rng.chance(40)).then_some("bob");
        Case { prefix, revisions: last - self.rng.below(5) as i64..=last, user, has_archive }
    }

    /// Makes a transaction, deletes the prefix, or revokes the lease.
    fn draw_write(&mut self, prefix: &str, lease: i64) {
        let user = if self.rng.chance(50) { "alice" } else { "bob" };
        let present = self.state.iter().filter(|(key, _)| key.starts_with(prefix));
        let (mut writes, mut reason, mut input) = (BTreeMap::new(), "client", String::new());
        let line = match self.rng.below(100) {
            0..12 => {
                writes.extend(present.map(|(key, _)| (key.clone(), None)));
                format!("del --prefix {prefix}")
            }
            12..18 if self.leases.remove(&lease) => {
                writes.extend(
                    present.filter(|(_, pair)| pair.1 == lease).map(|(key, _)| (key.clone(), None)),
                );
                reason = "lease-revoked";
                format!("lease revoke {lease:x}")
            }
            _ => {
                for _ in 0..3 {
                    let key = format!("{prefix}{}", KEYS[self.rng.below(7) as usize]);
                    let lease =
                        if self.leases.contains(&lease) && self.rng.chance(30) { lease } else { 0 };
                    writes.insert(
                        key,
                        self.rng.chance(80).then(|| (self.rng.below(50).to_string(), lease)),
                    );
                }
                input.extend(writes.iter().map(|(key, version)| match version {
                    Some((value, lease)) => format!("put {key} {value} --lease={lease:x}\n"),
                    None => format!("del {key}\n"),
                }));
                "txn".to_owned()
            }
        };
        assert_has(&self.run(user, &line, &format!("\n{input}\n\n")), 0, &[]);
        let mut keys = BTreeMap::new();
        for (key, after) in writes {
            let before = self.state.remove(&key);
            self.state.extend(after.clone().map(|after| (key.clone(), after)));
            keys.extend((before.is_some() || after.is_some()).then_some((key, (before, after))));
        }
        if !keys.is_empty() {
            self.revisions.push(Revision { number: self.newest() + 1, user, reason, keys });
        }
    }

    fn flags(&self, case: &Case) -> String {
        let from = if case.has_archive { self.archived.from() } else { String::new() };
        let by = case.user.map(|user| format!("--by {user}")).unwrap_or_default();
        format!(
            "{}-{} --prefix {} {from} {by}",
            case.revisions.start(),
            case.revisions.end(),
            case.prefix
        )
    }

    fn check_history(&self, case: &Case) {
        let ended =
            self.run("root", &format!("history -w json --revisions {}", self.flags(case)), "");
        let lines = ended
            .text()
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("it is JSON"));
        let (unknown, changes): (Vec<_>, Vec<_>) =
            lines.partition(|line| line["unknown"].is_object());
        let oldest = if case.has_archive { 0 } else { self.compacted };
        let gaps = Vec::from_iter(
            unknown.iter().map(|line| [&line["unknown"]["first"], &line["unknown"]["last"]]),
        );
        let gap = (*case.revisions.start() < oldest).then(|| [*case.revisions.start(), oldest - 1]);
        assert_eq!((ended.code, json!(gaps)), (0, json!(Vec::from_iter(gap))), "{ended:?}");
        let expected = Vec::from_iter(
            self.revisions.iter().filter(|it| case.selects(it) && it.number >= oldest),
        );
        assert_eq!(changes.len(), expected.len(), "{ended:?}");
        for (line, revision) in changes.iter().zip(expected) {
            let user = case.has_archive.then_some(revision.user);
            assert_eq!((&line["revision"], &line["user"]), (&json!(revision.number), &json!(user)));
            let is_open = !case.has_archive && line["reason"] == "client-or-lease";
            assert!(is_open || line["reason"] == revision.reason, "{line}");
            let keys = line["keys"].as_array().expect("it has keys").iter();
            let keys = keys
                .map(|key| (text(&key["key"]), (version(&key["before"]), version(&key["after"]))));
            let mut expected = revision.keys.clone();
            expected
                .values_mut()
                .filter(|_| revision.number == oldest)
                .for_each(|(before, _)| *before = None);
            assert_eq!(BTreeMap::from_iter(keys), expected, "{line}");
        }
    }

    /// The version that each key of an undo has afterwards, and the exit code.
    fn expected(&self, case: &Case) -> (BTreeMap<String, Version>, i32) {
        let (mut after, mut results) = (BTreeMap::new(), BTreeSet::new());
        for key in KEYS.map(|key| format!("{}{key}", case.prefix)) {
            let current = self.state.get(&key).cloned();
            after.insert(key.clone(), current.clone());
            let changes =
                Vec::from_iter(self.revisions.iter().rev().filter(|it| it.keys.contains_key(&key)));
            let later = changes.iter().take_while(|it| !case.selects(it)).count();
            let undone = Vec::from_iter(changes[later..].iter().take_while(|it| case.selects(it)));
            let Some((oldest, newest)) = undone.last().zip(undone.first()) else { continue };
            let wanted = oldest.keys[&key].0.clone();
            let has_lease =
                wanted.iter().all(|(_, lease)| *lease == 0 || self.leases.contains(lease));
            if wanted.is_some() || newest.keys[&key].1.is_some() {
                let result = if later == 0 && has_lease { wanted.clone() } else { current };
                results.insert(result == wanted);
                after.insert(key, result);
            }
        }
        let needs_previous = |it: &Revision| it.keys.values().any(|(before, _)| before.is_some());
        let is_cut = |it: &Revision| {
            it.number < self.compacted || (it.number == self.compacted && needs_previous(it))
        };
        let code = match (results.contains(&true), results.contains(&false)) {
            _ if !case.has_archive
                && self.revisions.iter().any(|it| case.selects(it) && is_cut(it)) =>
            {
                1
            }
            (true, false) => 0,
            (true, true) => 7,
            (false, _) => 8,
        };
        (after, code)
    }

    fn read(&self, prefix: &str) -> (i64, Vec<Value>) {
        let ended = self.run("root", &format!("get --prefix {prefix} -w json"), "");
        let answer: Value = serde_json::from_slice(&ended.out).expect("it is JSON");
        let revision = answer["header"]["revision"].as_i64().expect("it has a header");
        (revision, answer["kvs"].as_array().cloned().unwrap_or_default())
    }

    /// Returns the exit code of the plan.
    fn check_undo(&mut self, case: &Case) -> i32 {
        let (mut expected, code) = self.expected(case);
        let (undo, before) = (format!("undo {}", self.flags(case)), self.read(&case.prefix));
        assert_has(&self.run("root", &undo, ""), code, &[]);
        if code == 1 {
            assert_has(&self.run("root", &format!("{undo} --yes"), ""), 1, &["--from"]);
        }
        assert_eq!(self.read(&case.prefix), before, "a plan or a refusal writes nothing");
        if code == 1 {
            return code;
        }
        let others = self.disturbed(&undo, &case.prefix);
        expected.extend(others.clone());
        let (newest, pairs) = self.read(&case.prefix);
        let found =
            BTreeMap::from_iter(pairs.iter().map(|pair| (text(&pair["key"]), version(pair))));
        expected.retain(|_, version| version.is_some());
        assert_eq!(found, expected, "{undo}");

        // A last put shows where the events of the undo end.
        assert_has(&self.run("root", &format!("put {}end x", case.prefix), ""), 0, &[]);
        let watch = format!("--user root:pw watch --prefix {} --rev {}", case.prefix, before.0 + 1);
        let mut watch = self.archived.cluster.start_ctl(0, &Vec::from_iter(watch.split(' ')));
        let keys = std::iter::repeat_with(|| watch.lines(3).remove(1));
        let keys = Vec::from_iter(keys.take_while(|key| !key.ends_with("end")));
        for key in &keys {
            let allowed = 1 + usize::from(others.contains_key(key));
            assert!(
                keys.iter().filter(|other| *other == key).count() <= allowed,
                "{undo} up to {newest}: {keys:?}"
            );
        }
        code
    }

    /// Runs an undo until it ends by itself. Returns what other clients have written meanwhile.
    fn disturbed(&mut self, undo: &str, prefix: &str) -> BTreeMap<String, Version> {
        let (address, requests) =
            relay(self.archived.cluster.members.client_addresses(0)[0].to_string(), prefix);
        let line = format!("--endpoints {address} --user root:pw {undo} --yes");
        let start = || Running::start(&Vec::from_iter(line.split_whitespace()));
        let (mut running, mut others, mut left) = (start(), BTreeMap::new(), 4);
        while !running.has_ended() {
            let Ok((request, verdict)) = requests.recv_timeout(Duration::from_millis(5)) else {
                continue;
            };
            let mut keys = KEYS.map(|key| format!("{prefix}{key}"));
            keys.rotate_left(self.rng.below(7) as usize);
            let key = keys.iter().find(|key| request.contains(*key)).unwrap_or(&keys[0]).clone();
            // Only a few interruptions are allowed, so that the undo ends.
            let kind =
                Some(self.rng.below(12)).filter(|kind| *kind < 3 || left > 0).unwrap_or(u64::MAX);
            left -= i32::from(kind == 3 || kind == 4);
            match kind {
                0 | 1 if !others.contains_key(&key) => {
                    assert_has(&self.run("alice", &format!("put {key} other"), ""), 0, &[]);
                    others.insert(key, Some(("other".to_owned(), 0)));
                }
                2 if !others.contains_key(&key)
                    && self.run("alice", &format!("del {key}"), "").text() == "1\n" =>
                {
                    others.insert(key, None);
                }
                4 => {
                    running.signal(Signal::KILL);
                    running = start();
                }
                _ => {}
            }
            verdict.send(kind == 3 || kind == 4).expect("the relay waits");
        }
        let ended = running.end();
        assert!([0, 7, 8].contains(&ended.code), "{line}: {ended:?}");
        others
    }
}

/// A request as text, and the channel that says whether its answer shall be lost.
type Question = (String, Sender<bool>);

/// Listens for clients of a member. Before each request that names `prefix`, it asks whether the answer
/// shall be lost.
fn relay(member: String, prefix: &str) -> (String, Receiver<Question>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let (address, (ask, requests)) =
        (listener.local_addr().expect("it is bound").to_string(), channel());
    let prefix = prefix.to_owned();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let (member, prefix, ask) = (member.clone(), prefix.clone(), ask.clone());
            std::thread::spawn(move || forward(client, &member, &prefix, &ask));
        }
    });
    (address, requests)
}

fn forward(
    mut client: TcpStream,
    member: &str,
    prefix: &str,
    ask: &Sender<Question>,
) -> std::io::Result<()> {
    let mut member = TcpStream::connect(member)?;
    member.set_nodelay(true).and(client.set_nodelay(true))?;
    let (mut answers, mut receiver) = (member.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || std::io::copy(&mut answers, &mut receiver));
    let mut bytes = [0; 1 << 16];
    while let length @ 1.. = client.read(&mut bytes)? {
        let (verdict, is_lost) = channel();
        let request = String::from_utf8_lossy(&bytes[..length]).into_owned();
        if request.contains(prefix)
            && ask.send((request, verdict)).is_ok()
            && is_lost.recv() == Ok(true)
        {
            client.shutdown(Shutdown::Both)?;
            return member.write_all(&bytes[..length]);
        }
        member.write_all(&bytes[..length])?;
    }
    member.shutdown(Shutdown::Both)
}

fn text(base64: &Value) -> String {
    let bytes = BASE64_STANDARD.decode(base64.as_str().expect("it is text")).expect("it is base64");
    String::from_utf8(bytes).expect("the test writes text")
}

fn version(pair: &Value) -> Version {
    pair.is_object().then(|| (text(&pair["value"]), pair["lease"].as_i64().unwrap_or(0)))
}
