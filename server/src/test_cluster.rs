//! `holdfast test-cluster`: runs a command against a temporary cluster, with or without faults.
//!
//! Laws:
//!  1. The standard input and output belong to the command.
//!  2. The cluster serves until the command has ended, also after a signal. So the command can clean up.
//!  3. A run whose cluster has failed does not end with success.
//!
//! Worked example: `holdfast test-cluster --faults -- go test ./...` ends with the code 1 of `go`. Its
//! last line names the seed.

mod child;
mod faults;

use std::ffi::OsString;
use std::fmt::Display;
use std::future::pending;
use std::hash::{BuildHasher, RandomState};
use std::io::{ErrorKind, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use holdfast_cli::ctl::command_line::{Command, leaf, page, usage};
use holdfast_cli::ctl::flags::{Flag, FlagError, Flags, Kind, first_word};
use holdfast_host::start::{self, supervisor};
use holdfast_server::{Cluster, Config, Error};
use holdfast_settings::config::is_setting;
use signal_hook::consts::SIGINT;

use child::{Child, Signals};
use faults::Player;

/// The variables with the endpoints. `etcdctl` and `holdfast ctl` read the second one.
const VARIABLES: [&str; 2] = ["ETCD_ENDPOINTS", "ETCDCTL_ENDPOINTS"];

// The exit codes of `env` and `timeout`.
const OWN_FAILURE: u8 = 125;
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

const LINE: Command<()> = leaf("holdfast test-cluster", "[-- <COMMAND>]", HELP, FLAGS, ());

const HELP: &str =
    "Runs a command against three members on free ports, and then removes their data.
Without a command, the cluster runs until ctrl-c.

The command finds the members' URLs, separated by commas, in ETCD_ENDPOINTS and ETCDCTL_ENDPOINTS.
Give etcdctl no --endpoints there: it refuses a flag whose variable is set.
The members have fixed settings, so a variable such as ETCD_AUTO_TLS is refused.
The exit code is that of the command, or 125 if the cluster has failed.";

const FLAGS: &[Flag] = &[
    Flag::switch(
        "faults",
        "Lose and delay answers, break and silence connections, pause the command, compact, and kill, freeze and isolate members",
    ),
    Flag::switch(
        "crash",
        "Also kill the command and its children with SIGKILL about every 90 s, and start it again. A longer command ends only if it keeps its progress",
    ),
    Flag::of("seed", Kind::Decimal, "The seed that chooses the faults (default: a random one)"),
];

struct Arguments {
    faults: bool,
    crash: bool,
    seed: Option<u64>,
    command: Vec<OsString>,
}

fn parse(args: Vec<OsString>) -> Result<Arguments, FlagError> {
    if args == ["help"] {
        return Err(FlagError::Help);
    }
    let mut args = Vec::from_iter(args.into_iter().map(OsString::into_vec));
    // The flags after the command's name are the command's.
    if let Some(at) = first_word(FLAGS, &args) {
        args.insert(at, b"--".to_vec());
    }
    let mut flags = Flags::new(FLAGS.to_vec());
    let command = Vec::from_iter(flags.parse(&args)?.all.into_iter().map(OsString::from_vec));
    let (faults, crash) = (flags.switch("faults"), flags.switch("crash"));
    let seed = flags.decimal("seed").map_err(FlagError::Bad)?;
    let missing = match faults {
        false if crash || seed.is_some() => "--faults",
        true if crash && command.is_empty() => "<COMMAND>",
        _ => return Ok(Arguments { faults, crash, seed, command }),
    };
    Err(FlagError::Bad(format!("the following required arguments were not provided:\n  {missing}")))
}

pub(crate) fn main(args: Vec<OsString>) -> ExitCode {
    let arguments = match parse(args) {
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
    let ended =
        supervisor::event_loop().map_err(Error::from).and_then(|it| it.block_on(run(&arguments)));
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

async fn run(arguments: &Arguments) -> Result<ExitStatus, Error> {
    let mut signals = Signals::listen()?;
    // With etcd's timing, a busy machine causes no elections, and short leases last as in production.
    let config = Config::temporary().heartbeat_interval(Duration::from_millis(100));
    let mut cluster = tokio::select! {
        biased;
        signal = signals.next() => return Ok(ExitStatus::from_raw(signal.as_raw())),
        started = Cluster::start_with(3, config.election_timeout(Duration::from_secs(1))) => started?,
    };
    let child = match start_command(&arguments.command, &cluster.client_urls().join(",")) {
        Ok(child) => child,
        Err(code) => return Ok(ExitStatus::from_raw(i32::from(code) << 8)),
    };
    let seed = arguments.seed.unwrap_or_else(|| RandomState::new().hash_one(()) % 1_000_000);
    let player = arguments.faults.then(|| Player::new(seed, child.as_ref(), arguments.crash));
    let faults = async {
        let Some(player) = &player else { return pending().await };
        player.play(&mut cluster).await
    };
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
        error = faults => outcome = Err(error),
    }
    let mut status = ExitStatus::default();
    if let Some(child) = &child {
        status = serve_until_end(&mut cluster, child, &mut signals).await?;
        if !cluster.relay().was_used() {
            say(format_args!("the command has not connected: let it read {}", VARIABLES[0]));
        }
    }
    player.inspect(Player::summarise);
    for index in 0..cluster.size() {
        // The command may remove a member on purpose.
        let killed = cluster.kill(index).await;
        outcome = outcome.and(if let Err(Error::Removed(_)) = killed { Ok(()) } else { killed });
    }
    outcome.map(|()| status)
}

/// Starts the command, or tells the user the endpoints if there is none. The error is an exit code.
fn start_command(command: &[OsString], endpoints: &str) -> Result<Option<Child>, u8> {
    let Some((program, args)) = command.split_first() else {
        for variable in VARIABLES {
            // A write error is ignored: the reader may close the output early.
            let _ = writeln!(std::io::stdout(), "export {variable}={endpoints}");
        }
        say("three members serve; ctrl-c stops them and removes their data");
        return Ok(None);
    };
    say(format_args!("three members serve at {endpoints}"));
    let mut command = std::process::Command::new(program);
    command.args(args).envs(VARIABLES.map(|name| (name, endpoints)));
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
