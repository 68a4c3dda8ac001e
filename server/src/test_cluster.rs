//! `holdfast test-cluster`: runs a command against a temporary cluster, with or without faults.
//!
//! Laws:
//!  1. The standard input and output belong to the command.
//!  2. The cluster serves until the command has ended, also after a signal. So the command can clean up.
//!  3. A run whose cluster has failed does not end with success.
//!
//! Worked example: `holdfast test-cluster --faults -- go test ./...` ends with the code 1 of `go`. Its
//! summary names the seed, and the faults that were never played.

mod aimed;
mod arguments;
mod child;
mod faults;
mod setup;
mod tally;

use std::ffi::OsString;
use std::fmt::Display;
use std::future::pending;
use std::hash::{BuildHasher, RandomState};
use std::io::{ErrorKind, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};

use holdfast_cli::ctl::command_line::{page, usage};
use holdfast_cli::ctl::flags::FlagError;
use holdfast_host::start::{self, supervisor};
use holdfast_server::{Cluster, Error};
use holdfast_settings::config::is_setting;
use signal_hook::consts::SIGINT;

use arguments::{Arguments, LINE};
use child::{Child, Signals};
use faults::Player;
use setup::{ENDPOINTS, Setup};
use tally::Tally;

// The exit codes of `env` and `timeout`.
const OWN_FAILURE: u8 = 125;
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

pub(crate) fn main(args: Vec<OsString>) -> ExitCode {
    let arguments = match arguments::parse(args) {
        Ok(arguments) => arguments,
        Err(FlagError::Help) => return super::print(&page(&[&LINE])),
        Err(FlagError::Bad(why)) => {
            holdfast_cli::ctl::complain(&format!("error: {why}\n\n{}", usage(&[&LINE])));
            return ExitCode::from(2);
        }
    };
    if let Some(name) = member_setting() {
        say(format_args!(
            "{name} is set, but the members of a test cluster have fixed settings. Unset it. If only \
             your command needs it, write: holdfast test-cluster -- env {name}=… COMMAND"
        ));
        return ExitCode::from(OWN_FAILURE);
    }
    // This call raises the limit of open files. The relay needs two more files for each connection.
    start::connections_max();
    let ended = supervisor::event_loop()
        .map_err(Error::from)
        .and_then(|it| it.block_on(repeat(&arguments)));
    match ended {
        Ok(status) => {
            let code = status.code().or(status.signal().map(|signal| 128 + signal));
            // A shell ends its loop after ctrl-c only if the process has died by that signal.
            status.signal().filter(|signal| *signal == SIGINT).map(super::die_by);
            ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(OWN_FAILURE))
        }
        Err(error) => {
            say(format_args!("the cluster has failed: {error}"));
            ExitCode::from(OWN_FAILURE)
        }
    }
}

/// The name of a variable that would configure a member. An empty one counts as not set.
fn member_setting() -> Option<String> {
    let names = std::env::vars_os().filter(|(_, value)| !value.is_empty()).map(|(name, _)| name);
    names.filter_map(|name| name.into_string().ok()).find(|name| is_setting(name))
}

/// Runs the command until it fails, or as often as was asked.
async fn repeat(arguments: &Arguments) -> Result<ExitStatus, Error> {
    let (mut signals, tally) = (Signals::listen()?, Tally::new(arguments.faults.clone()));
    let first = arguments.seed.unwrap_or_else(|| RandomState::new().hash_one(()) % 1_000_000);
    let (runs, mut done) = (arguments.runs, 0);
    let ended = loop {
        let ended = run(arguments, first.wrapping_add(done), &mut signals, &tally).await;
        let has_passed = ended.as_ref().is_ok_and(ExitStatus::success);
        done += 1;
        if runs > 1 {
            let verdict = match has_passed {
                _ if signals.has_arrived => "been interrupted",
                true => "passed",
                false => "failed",
            };
            say(format_args!("run {done} of {runs} has {verdict}"));
        }
        if !has_passed || done == runs || signals.has_arrived {
            break ended;
        }
    };
    tally.end();
    ended
}

async fn run(
    arguments: &Arguments,
    seed: u64,
    signals: &mut Signals,
    tally: &Tally,
) -> Result<ExitStatus, Error> {
    let mut setup = tokio::select! {
        biased;
        signal = signals.next() => return Ok(ExitStatus::from_raw(signal.as_raw())),
        started = setup::start(arguments) => started?,
    };
    let child = match start_command(&arguments.command, &setup) {
        Ok(child) => child,
        Err(code) => return Ok(ExitStatus::from_raw(i32::from(code) << 8)),
    };
    let (Setup { cluster, operator, .. }, chosen) = (&mut setup, &arguments.faults);
    let player = Player { seed, chosen, child: child.as_ref(), operator, tally };
    let command = async {
        let Some(child) = &child else { return pending().await };
        child.ended().await
    };
    let mut outcome = Ok(());
    tokio::select! {
        biased;
        _ = command => {}
        signal = signals.next() => if let Some(child) = &child {
            say("after this signal, the cluster serves without faults until the command ends");
            child.pass_on(signal);
        },
        error = player.play(cluster), if !chosen.is_empty() => outcome = Err(error),
    }
    let mut status = ExitStatus::default();
    if let Some(child) = &child {
        status = serve_until_end(cluster, child, signals).await?;
        if !cluster.relay().was_used() {
            say(format_args!("the command has not connected: let it read {}", names(&setup)));
        }
    }
    if !chosen.is_empty() {
        tally.end_run(seed);
    }
    for index in 0..setup.cluster.size() {
        // The command may remove a member on purpose.
        let killed = setup.cluster.kill(index).await;
        outcome = outcome.and(if let Err(Error::Removed(_)) = killed { Ok(()) } else { killed });
    }
    outcome.map(|()| status)
}

/// The variables that a program needs.
fn names(setup: &Setup) -> String {
    let names = setup.variables.iter().map(|(name, _)| *name).filter(|name| *name != ENDPOINTS[1]);
    Vec::from_iter(names).join(", ")
}

/// Starts the command, or tells the user the variables if there is none. The error is an exit code.
fn start_command(command: &[OsString], setup: &Setup) -> Result<Option<Child>, u8> {
    let Some((program, args)) = command.split_first() else {
        for (name, value) in &setup.variables {
            let value = value.to_string_lossy();
            let is_plain = |letter: char| letter.is_alphanumeric() || "/:,.-_".contains(letter);
            let quoted = format!("'{}'", value.replace('\'', r"'\''"));
            let word = if value.chars().all(is_plain) { &*value } else { &quoted };
            // A write error is ignored: the reader may close the output early.
            let _ = writeln!(std::io::stdout(), "export {name}={word}");
        }
        say("three members serve; ctrl-c stops them and removes their data");
        return Ok(None);
    };
    say(format_args!("three members serve at {}", setup.cluster.client_urls().join(",")));
    let mut command = std::process::Command::new(program);
    command.args(args).envs(setup.variables.clone());
    Child::start(command).map(Some).map_err(|error| {
        say(format_args!("cannot run {program:?}: {error}"));
        if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE }
    })
}

/// Ends what an interrupted fault has left, and waits for the command.
async fn serve_until_end(
    cluster: &mut Cluster,
    child: &Child,
    signals: &mut Signals,
) -> Result<ExitStatus, Error> {
    let heal = async {
        cluster.relay().keep_answers();
        for index in 0..cluster.size() {
            if cluster.member(index).is_none()
                && let Err(error) = cluster.restart(index).await
                && !matches!(error, Error::Removed(_))
            {
                say(format_args!("member {index} does not start again: {error}"));
            }
        }
    };
    let pass_on = async {
        loop {
            child.pass_on(signals.next().await);
        }
    };
    tokio::select! {
        biased;
        status = child.ended() => Ok(status?),
        (_, never) = async { tokio::join!(heal, pass_on) } => never,
    }
}

fn say(text: impl Display) {
    // A single write keeps the line from mixing with the command's output. A failure cannot be reported.
    let _ = std::io::stderr().write_all(format!("test-cluster: {text}\n").as_bytes());
}
