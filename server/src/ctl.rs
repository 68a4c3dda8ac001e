//! Runs `holdfast ctl`: etcdctl's commands, flags, output and exit codes, over gRPC.
//!
//! This file has the entry point, the exit codes, and the function for each command.
//!
//! Laws: 1. what a script reads (standard output, exit codes, the text after `Error: `) is
//! etcdctl's, byte for byte; 2. a mistake in the operands is reported before anything is sent; 3.
//! the server does not rely on these checks, and repeats them.
//!
//! Worked example: `holdfast ctl put a 1 -w json` connects to 127.0.0.1:2379, sends one put, prints
//! one line of JSON and returns 0. If no server listens there, it prints
//! `Error: context deadline exceeded` after five seconds and returns 1.

pub mod auth;
pub mod check;
pub mod client;
pub mod cluster;
pub mod command;
pub mod compare;
pub mod env;
pub mod exec;
pub mod flags;
pub mod go;
pub mod json;
pub mod keeper;
pub mod kv;
pub mod lease;
pub mod link;
pub mod lock;
pub mod lookup;
pub mod maintenance;
pub mod member;
pub mod method;
pub mod mirror;
pub mod place;
pub mod print;
pub mod secure;
pub mod settings;
pub mod target;
pub mod txn;
pub mod watch;
pub mod watches;

use std::ffi::{OsStr, OsString};
use std::fmt::{self, Display, Formatter};
use std::io::Write;
use std::os::unix::ffi::OsStringExt;

use holdfast_net::wire::SERVER_VERSION;

use command::{Action, Invocation, Parsed};

const API_VERSION: &str = "3.7";

/// A variable of the environment: its name and its value. Both may be any bytes.
pub type Variable = (Vec<u8>, Vec<u8>);

/// The arguments for this client: those after `ctl`, or all if the program's name is etcdctl.
/// `None` if another tool is meant.
pub fn requested(program: &OsStr, args: &[OsString]) -> Option<Vec<OsString>> {
    if std::path::Path::new(program).file_stem().is_some_and(|name| name == command::NAME) {
        return Some(args.to_vec());
    }
    match args {
        [first, rest @ ..] if first == "ctl" => Some(rest.to_vec()),
        _ => None,
    }
}

/// Runs a command line, given without the program's name, and returns the exit code.
pub fn main(args: Vec<OsString>, env: Vec<(OsString, OsString)>) -> i32 {
    let args: Vec<Vec<u8>> = args.into_iter().map(OsString::into_vec).collect();
    let env = env.into_iter().map(|(name, value)| (name.into_vec(), value.into_vec()));
    match run(&args, env.collect()) {
        Ok(()) => 0,
        Err(exit) => {
            complain(&exit.to_string());
            exit.code
        }
    }
}

fn run(args: &[Vec<u8>], env: Vec<Variable>) -> Result<(), Exit> {
    match command::parse(args)? {
        Parsed::Help(page) => say(page.as_bytes()),
        Parsed::Run(invocation) => perform(Session { invocation, env }),
    }
}

/// A parsed command with its environment, before it connects.
#[derive(Debug)]
pub struct Session {
    /// The command line.
    pub invocation: Invocation,
    /// The environment.
    pub env: Vec<Variable>,
}

impl Session {
    /// The operands.
    pub fn operands(&self) -> &[Vec<u8>] {
        &self.invocation.operands.all
    }
}

fn perform(session: Session) -> Result<(), Exit> {
    match session.invocation.action {
        Action::Version => {
            return say(format!("etcdctl version: {SERVER_VERSION}\nAPI version: {API_VERSION}\n")
                .as_bytes());
        }
        Action::Options => return say(command::options().as_bytes()),
        Action::Completion => return say(&completion(session.operands())?),
        _ => {}
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime
        .map_err(|cause| Exit::new(Exit::ERROR, format!("starting the event loop: {cause}")))?;
    let result = runtime.block_on(perform_async(session));
    // A thread that waits for the standard input must not delay the exit.
    runtime.shutdown_background();
    result
}

/// The completion script for the shell among the operands.
fn completion(operands: &[Vec<u8>]) -> Result<Vec<u8>, Exit> {
    let [shell] = operands else {
        let text = format!("accepts 1 arg(s), received {}", operands.len());
        return Err(Exit::new(Exit::ERROR, text));
    };
    let shell = String::from_utf8_lossy(shell);
    command::completion::script(&shell).ok_or_else(|| {
        let text = format!(
            "invalid argument {} for \"{} completion\": use bash, zsh, fish or powershell",
            go::quote(&shell),
            command::NAME
        );
        Exit::new(Exit::ERROR, text)
    })
}

async fn perform_async(session: Session) -> Result<(), Exit> {
    match session.invocation.action {
        Action::Get => kv::get(session).await,
        Action::Put => kv::put(session).await,
        Action::Del => kv::del(session).await,
        Action::Compaction => kv::compaction(session).await,
        Action::Txn => txn::run(session).await,
        Action::Watch => watch::run(session).await,
        Action::LeaseGrant => lease::grant(session).await,
        Action::LeaseRevoke => lease::revoke(session).await,
        Action::LeaseTimeToLive => lease::time_to_live(session).await,
        Action::LeaseList => lease::list(session).await,
        Action::LeaseKeepAlive => lease::keep_alive(session).await,
        Action::EndpointHealth => cluster::health(session).await,
        Action::EndpointStatus => cluster::status(session).await,
        Action::EndpointHashKv => maintenance::hash_kv(session).await,
        Action::AlarmList => maintenance::alarm_list(session).await,
        Action::AlarmDisarm => maintenance::alarm_disarm(session).await,
        Action::Defrag => maintenance::defrag(session).await,
        Action::MoveLeader => maintenance::move_leader(session).await,
        Action::SnapshotSave => maintenance::snapshot_save(session).await,
        Action::CheckPerf => check::perf(session).await,
        Action::CheckDatascale => check::datascale(session).await,
        Action::Lock => lock::lock(session).await,
        Action::Elect => lock::elect(session).await,
        Action::MemberList => cluster::members(session).await,
        Action::Auth(verb) => auth::run(session, verb).await,
        Action::MemberAdd => member::add(session).await,
        Action::MemberRemove => member::remove(session).await,
        Action::MemberUpdate => member::update(session).await,
        Action::MemberPromote => member::promote(session).await,
        Action::MakeMirror => mirror::run(session).await,
        Action::Downgrade(action) => maintenance::downgrade(session, action).await,
        Action::Version | Action::Options | Action::Completion | Action::Help => Ok(()),
    }
}

/// Writes to the standard output at once, because a script may read line by line.
///
/// # Errors
/// The output cannot be written, for instance because the disk is full.
pub fn say(bytes: &[u8]) -> Result<(), Exit> {
    let mut out = std::io::stdout().lock();
    let written = out.write_all(bytes).and_then(|()| out.flush());
    written.map_err(|cause| {
        end_with_reader(&cause);
        Exit::new(Exit::IO, format!("writing the answer: {cause}"))
    })
}

/// Writes to the standard error. A failure is ignored, because it could not be reported.
pub fn complain(text: &str) {
    let text = crate::secrets::hidden(text);
    let _ = std::io::stderr().write_all(text.as_bytes()).inspect_err(end_with_reader);
}

/// Ends the program if the reader of its output has closed it, as `head` does. It ends by SIGPIPE,
/// like other programs. Rust switches that signal off when a program starts.
fn end_with_reader(cause: &std::io::Error) {
    if cause.kind() == std::io::ErrorKind::BrokenPipe {
        drop(signal_hook::low_level::emulate_default_handler(signal_hook::consts::SIGPIPE));
    }
}

/// The exit of a command that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// The exit code.
    pub code: i32,
    /// The whole text for the standard error.
    text: String,
}

impl Exit {
    /// The request failed.
    pub const ERROR: i32 = 1;
    /// No connection, or the server refused a lease.
    pub const BAD_CONNECTION: i32 = 2;
    /// A line of the standard input is malformed.
    pub const INVALID_INPUT: i32 = 3;
    /// A flag has an unsupported value.
    pub const BAD_FEATURE: i32 = 4;
    /// The server has ended a watch, or a snapshot could not be saved.
    pub const INTERRUPTED: i32 = 5;
    /// The answer could not be written.
    pub const IO: i32 = 6;
    /// The operands do not fit the command.
    pub const BAD_ARGS: i32 = 128;
    /// A signal ended the command that was run under a lock.
    pub const KILLED: i32 = 255;

    /// An exit with a message.
    pub fn new(code: i32, sentence: impl Display) -> Exit {
        Exit { code, text: format!("Error: {sentence}\n") }
    }

    /// An exit whose reasons were already printed.
    pub fn silent(code: i32) -> Exit {
        Exit { code, text: String::new() }
    }

    /// The message alone, for use within another message.
    pub fn sentence(&self) -> &str {
        let text = self.text.strip_prefix("Error: ").unwrap_or(&self.text);
        text.trim_end()
    }

    /// An exit for wrong flags or words, with the usage.
    pub fn with_usage(sentence: String, usage: String) -> Exit {
        Exit { code: Exit::ERROR, text: format!("Error: {sentence}\n{usage}\n") }
    }

    /// An exit because a flag and its variable are both set.
    pub fn conflict(variable: &str) -> Exit {
        let sentence = "conflicting environment variable is shadowed by corresponding command-line \
                        flag (either unset environment variable or disable flag))";
        Exit { code: Exit::ERROR, text: log_line("fatal", sentence, variable) }
    }
}

impl Display for Exit {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

/// A line in the format of etcd's log, but without a time stamp.
fn log_line(level: &str, sentence: &str, variable: &str) -> String {
    let line = json::Object::default()
        .add("level", level)
        .add("msg", sentence)
        .add("environment-variable", variable);
    format!("{}\n", json::Json::from(line))
}

/// The warning about a variable that belongs to no flag.
pub fn unrecognized(variable: &str) -> String {
    log_line("warn", "unrecognized environment variable", variable)
}
