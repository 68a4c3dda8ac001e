//! The command `watch`, which prints changes as they happen.
//!
//! It can run a program for each change, and can read further commands (`watch`, `progress`) from
//! the standard input.
//!
//! [`holdfast_client::watches`] lets a watch outlive its connection. Law: when the server has
//! refused or ended the last watch, the command ends, too, with exit code 5, unless it reads
//! commands from the standard input.
//!
//! Worked example: `watch --prefix /a --rev 5 -- sh -c 'echo $ETCD_WATCH_KEY'` prints each change
//! under `/a` since revision 5, and runs the shell for it.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::process::Stdio;

use holdfast_client::exit::Exit;
use holdfast_client::watches::{WatchMessage, Watches};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::Event;
use holdfast_net::runtime::aside::aside;
use holdfast_settings::go_notation;
use tokio::sync::mpsc;

use crate::ctl::client::Client;
use crate::ctl::flags::{FlagError, Flags, Operands};
use crate::ctl::print::{Answer, Printer, simple};
use crate::ctl::{Session, Variable, command_line, complain, env, exec};

pub async fn run(mut session: Session) -> Result<(), Exit> {
    let preset = Preset::of(&session.env)?;
    let flags = &session.invocation.flags;
    let plan = match flags.switch("interactive") {
        true => None,
        false => Some(Plan::of(flags, &session.invocation.operands, &preset)?),
    };
    let client = Client::of(&mut session).await?;
    let printer = client.settings.printer;
    printer.text(&Answer::Watch(pb::WatchResponse::default()))?;
    client.patient().connect().await?;
    let mut follower =
        Follower { watches: Watches::new(&client), commands: BTreeMap::new(), printer };
    match plan {
        Some(plan) => {
            follower.add(plan);
            follower.follow().await
        }
        None => follower.obey(read_lines(preset)).await,
    }
}

/// The key and range end that the environment gives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preset(Vec<Vec<u8>>);

impl Preset {
    /// Reads `ETCDCTL_WATCH_KEY` and `ETCDCTL_WATCH_RANGE_END`.
    pub fn of(variables: &[Variable]) -> Result<Preset, Exit> {
        let key = env::value(variables, "ETCDCTL_WATCH_KEY");
        let end = env::value(variables, "ETCDCTL_WATCH_RANGE_END");
        if key.is_empty() && !end.is_empty() {
            let end = go_notation::quote_bytes(end);
            let text = format!("ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end}");
            return Err(Exit::bad_args(text));
        }
        let given = [key, end].into_iter().filter(|text| !text.is_empty());
        Ok(Preset(given.map(<[u8]>::to_vec).collect()))
    }
}

/// A watch, and the program to run for each change.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub create: pb::WatchCreateRequest,
    pub exec: Vec<Vec<u8>>,
}

impl Plan {
    /// Parses the operands: key, range end, and a command after `--`.
    pub fn of(flags: &Flags, operands: &Operands, preset: &Preset) -> Result<Plan, Exit> {
        let bad = |text: &str| Err(Exit::bad_args(text));
        let split = operands.before_dashes.unwrap_or(operands.all.len());
        let (keys, exec) = operands.all.split_at(split);
        if operands.before_dashes.is_some() && exec.is_empty() {
            return bad("bad number of arguments (found separator --, but no commands)");
        }
        if !preset.0.is_empty() && !keys.is_empty() {
            return bad("bad number of arguments (found conflicting environment key)");
        }
        let keys = if preset.0.is_empty() { keys } else { &preset.0 };
        let Some(key) = keys.first() else { return bad("bad number of arguments") };
        let prefix = flags.switch("prefix");
        let end = match keys {
            [_, _] if prefix => return bad("`range_end` and `--prefix` are mutually exclusive"),
            [_, end] => end.clone(),
            _ if prefix && key.is_empty() => vec![0],
            _ if prefix => holdfast_client::prefix_end(key),
            _ => Vec::new(),
        };
        let key = if prefix && key.is_empty() { vec![0] } else { key.clone() };
        let create = pb::WatchCreateRequest {
            key: key.into(),
            range_end: end.into(),
            start_revision: flags.number("rev"),
            progress_notify: flags.switch("progress-notify"),
            prev_kv: flags.switch("prev-kv"),
            ..pb::WatchCreateRequest::default()
        };
        Ok(Plan { create, exec: exec.to_vec() })
    }
}

struct Follower {
    watches: Watches,
    /// The program to run for each change, by the id of the watch.
    commands: BTreeMap<i64, Vec<Vec<u8>>>,
    printer: Printer,
}

impl Follower {
    fn add(&mut self, plan: Plan) {
        let id = self.watches.add(plan.create);
        self.commands.insert(id, plan.exec);
    }

    /// Shows changes until no watch is left.
    async fn follow(&mut self) -> Result<(), Exit> {
        while !self.watches.is_empty() {
            let message = self.watches.next().await;
            self.show(message).await?;
        }
        Err(Exit::new(Exit::INTERRUPTED, "watch is canceled by the server"))
    }

    /// Shows changes, and runs the commands from the standard input until the input ends.
    async fn obey(&mut self, mut lines: mpsc::Receiver<Line>) -> Result<(), Exit> {
        loop {
            tokio::select! {
                biased;
                line = lines.recv() => match line {
                    Some(Line::Watch(plan)) => self.add(*plan),
                    Some(Line::Progress) => self.watches.ask_progress(),
                    Some(Line::Complaint(text)) => complain(&format!("{text}\n")),
                    Some(Line::End(exit)) => return Err(exit),
                    None => return Err(end_of_input("EOF")),
                },
                message = self.watches.next() => self.show(message).await?,
            }
        }
    }

    async fn show(&mut self, message: WatchMessage) -> Result<(), Exit> {
        let WatchMessage { id, answer, end } = message;
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        if let Some(reason) = &end {
            complain(&format!("watch was canceled ({reason})\n"));
        } else if answer.events.is_empty() && revision != 0 {
            crate::ctl::say(format!("progress notify: {revision}\n").as_bytes())?;
        }
        let words = match end {
            Some(_) => self.commands.remove(&id),
            None => self.commands.get(&id).cloned(),
        };
        let answer = Answer::Watch(answer);
        self.printer.show(&answer)?;
        let Answer::Watch(answer) = answer else { return Ok(()) };
        if let Some(words) = words.filter(|words| !words.is_empty()) {
            for event in &answer.events {
                execute(&words, event, revision).await?;
            }
        }
        Ok(())
    }
}

/// Runs a program for a change, and waits for it.
async fn execute(words: &[Vec<u8>], event: &Event, revision: i64) -> Result<(), Exit> {
    let kv = event.kv.clone().unwrap_or_default();
    let variables = [
        ("ETCD_WATCH_REVISION", revision.to_string().into()),
        ("ETCD_WATCH_EVENT_TYPE", go_notation::quote(&simple::event_type(event)).into()),
        ("ETCD_WATCH_KEY", go_notation::quote_bytes(&kv.key).into()),
        ("ETCD_WATCH_VALUE", go_notation::quote_bytes(&kv.value).into()),
    ];
    let mut command = exec::command(words, &variables);
    // The standard input may have commands for `watch`, which the program must not read.
    command.stdin(Stdio::null());
    // Another thread waits for the program, so that the connection stays alive however long this
    // takes.
    let failure = match aside(move || command.status()).await {
        Ok(status) => exec::failure(status),
        Err(cause) => Some(exec::not_started(&words[0], &cause)),
    };
    let Some(why) = failure else { return Ok(()) };
    let shown: Vec<String> = words.iter().map(|word| go_notation::quote_bytes(word)).collect();
    complain(&format!("command [{}] error ({why})\n", shown.join(" ")));
    Err(Exit::silent(Exit::ERROR))
}

enum Line {
    Watch(Box<Plan>),
    Progress,
    Complaint(String),
    End(Exit),
}

/// Reads lines on a thread of its own, because reading a terminal blocks. The thread ends with the
/// process.
fn read_lines(preset: Preset) -> mpsc::Receiver<Line> {
    let (send, lines) = mpsc::channel(1);
    let failure = send.clone();
    let started = std::thread::Builder::new().spawn(move || {
        let mut input = std::io::stdin().lock();
        loop {
            let line = read_line(&mut input, &preset);
            let last = matches!(line, Line::End(_));
            if send.blocking_send(line).is_err() || last {
                return;
            }
        }
    });
    if let Err(cause) = started {
        drop(failure.try_send(Line::End(end_of_input(&cause.to_string()))));
    }
    lines
}

fn read_line(input: &mut impl BufRead, preset: &Preset) -> Line {
    let mut line = Vec::new();
    if let Err(cause) = input.read_until(b'\n', &mut line) {
        return Line::End(end_of_input(&cause.to_string()));
    }
    // The last line may lack its line break.
    match line.is_empty() {
        true => Line::End(end_of_input("EOF")),
        false => understand(line.strip_suffix(b"\n").unwrap_or(&line), preset),
    }
}

fn end_of_input(why: &str) -> Exit {
    Exit::new(Exit::INVALID_INPUT, format!("error reading watch request line: {why}"))
}

fn understand(line: &[u8], preset: &Preset) -> Line {
    let shown = String::from_utf8_lossy(line).into_owned();
    let words = match go_notation::words(line) {
        Ok(words) => words,
        Err(reason) => return Line::End(Exit::new(Exit::INVALID_INPUT, reason)),
    };
    match words.first().map(Vec::as_slice) {
        None => Line::Complaint(format!("Invalid command: {shown} (watch and progress supported)")),
        Some(b"progress") => Line::Progress,
        Some(b"watch") if words.len() < 2 && preset.0.is_empty() => Line::Complaint(format!(
            "Invalid command {shown} (command type or key is not provided)"
        )),
        Some(b"watch") => {
            let mut flags = command_line::watch_flags();
            let plan = flags.parse(&words[1..]).map_err(|error| match error {
                FlagError::Help => Exit::bad_args("pflag: help requested"),
                FlagError::Bad(text) => Exit::bad_args(text),
            });
            match plan.and_then(|operands| Plan::of(&flags, &operands, preset)) {
                Ok(plan) => Line::Watch(Box::new(plan)),
                Err(exit) => Line::End(exit),
            }
        }
        Some(_) => Line::Complaint(format!("Invalid command {shown} (only support watch)")),
    }
}
