//! Runs `holdfast ctl`: etcdctl's commands, flags, output and exit codes, over gRPC.
//!
//! This file has the entry point, the exit codes, and the function for each command.
//!
//! Laws: 1. what a script reads (standard output, exit codes, the text after `Error: `) is
//! etcdctl's, byte for byte; 2. a mistake in the operands is reported before anything is changed;
//! 3. the server does not rely on these checks, and repeats them.
//!
//! Worked example: `holdfast ctl put a 1 -w json` connects to 127.0.0.1:2379, sends one put, prints
//! one line of JSON and returns 0. If no server listens there, it prints the cause and
//! `Error: context deadline exceeded` after five seconds and returns 1.

pub mod client;
pub mod command_line;
pub mod commands;
mod console;
pub mod env;
pub(crate) mod exec;
pub mod flags;
pub mod from_flags;
pub mod json;

pub mod lookup;
mod past;
pub mod print;
pub mod settings;

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::ops::RangeBounds;
use std::os::unix::ffi::OsStringExt;

use holdfast_client::API_VERSION;
use holdfast_client::exit::Exit;
use holdfast_net::wire::SERVER_VERSION;
use holdfast_settings::go_notation;
use tokio::runtime::Runtime;

use command_line::{Action, Invocation, Parsed};
use commands::{auth, check, cluster, kv, lease, lock, maintenance, member, mirror, txn, watch};

/// A variable of the environment: its name and its value. Both may be any bytes.
pub type Variable = (Vec<u8>, Vec<u8>);

/// The arguments for this client: those after `ctl`, or all if the program's name is etcdctl.
/// `None` if another tool is meant.
pub fn requested(program: &OsStr, args: &[OsString]) -> Option<Vec<OsString>> {
    if std::path::Path::new(program).file_stem().is_some_and(|name| name == command_line::NAME) {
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
    match command_line::parse(args)? {
        Parsed::Help(page) => say(page.as_bytes()),
        Parsed::Run(invocation) => perform(Session { invocation, env }),
    }
}

/// A parsed command with its environment, before it connects.
#[derive(Debug)]
pub struct Session {
    pub invocation: Invocation,
    pub env: Vec<Variable>,
}

impl Session {
    pub fn operands(&self) -> &[Vec<u8>] {
        &self.invocation.operands.all
    }

    /// Checks the number of operands. `sentence` is etcdctl's error for a wrong one.
    fn require(&self, count: impl RangeBounds<usize>, sentence: &str) -> Result<(), Exit> {
        if count.contains(&self.operands().len()) { Ok(()) } else { Err(Exit::bad_args(sentence)) }
    }
}

/// The only operand, as text. `needs` is etcdctl's error for another number of operands.
fn only_operand(operands: &[Vec<u8>], needs: &str) -> Result<String, Exit> {
    let [operand] = operands else { return Err(Exit::bad_args(needs)) };
    Ok(String::from_utf8_lossy(operand).into_owned())
}

fn perform(session: Session) -> Result<(), Exit> {
    match session.invocation.action {
        Action::Version => {
            return say(format!("etcdctl version: {SERVER_VERSION}\nAPI version: {API_VERSION}\n")
                .as_bytes());
        }
        Action::Options => return say(command_line::options().as_bytes()),
        Action::Completion => return say(&completion(session.operands())?),
        Action::Help => {
            complain(&command_line::unknown_topic(session.operands()));
            complain(&command_line::root_usage());
            return Ok(());
        }
        Action::History => return with_event_loop(|events| past::history::run(session, events))?,
        Action::Undo => return with_event_loop(|events| past::undo::run(session, events))?,
        _ => {}
    }
    block_on(perform_async(session))?
}

/// Runs a command on an event loop of its own.
pub(crate) fn block_on<T>(command: impl Future<Output = T>) -> Result<T, Exit> {
    with_event_loop(|runtime| runtime.block_on(command))
}

/// Runs a command that also blocks. It enters the event loop for its calls to the cluster.
fn with_event_loop<T>(command: impl FnOnce(&Runtime) -> T) -> Result<T, Exit> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|cause| Exit::error(format!("starting the event loop: {cause}")))?;
    let result = command(&runtime);
    // A thread that waits for the standard input or for the system's resolver must not delay the exit.
    runtime.shutdown_background();
    Ok(result)
}

fn completion(operands: &[Vec<u8>]) -> Result<Vec<u8>, Exit> {
    let [shell] = operands else {
        return Err(Exit::error(format!("accepts 1 arg(s), received {}", operands.len())));
    };
    let shell = String::from_utf8_lossy(shell);
    command_line::completion::script(&shell).ok_or_else(|| {
        let text = format!(
            "invalid argument {} for \"{} completion\": use bash, zsh, fish or powershell",
            go_notation::quote(&shell),
            command_line::NAME
        );
        Exit::error(text)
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
        Action::AuthEnable => auth::enable(session).await,
        Action::AuthDisable => auth::disable(session).await,
        Action::AuthStatus => auth::status(session).await,
        Action::UserAdd => auth::user_add(session).await,
        Action::UserDelete => auth::user_delete(session).await,
        Action::UserGet => auth::user_get(session).await,
        Action::UserList => auth::user_list(session).await,
        Action::UserPasswd => auth::user_passwd(session).await,
        Action::UserGrantRole => auth::user_grant_role(session).await,
        Action::UserRevokeRole => auth::user_revoke_role(session).await,
        Action::RoleAdd => auth::role_add(session).await,
        Action::RoleDelete => auth::role_delete(session).await,
        Action::RoleGet => auth::role_get(session).await,
        Action::RoleList => auth::role_list(session).await,
        Action::RoleGrantPermission => auth::role_grant_permission(session).await,
        Action::RoleRevokePermission => auth::role_revoke_permission(session).await,
        Action::MemberAdd => member::add(session).await,
        Action::MemberRemove => member::remove(session).await,
        Action::MemberUpdate => member::update(session).await,
        Action::MemberPromote => member::promote(session).await,
        Action::MemberReplace => commands::replace::run(session).await,
        Action::Takeover(goal) => commands::takeover::run(session, goal).await,
        Action::Top => commands::top::run(session).await,
        Action::Console => console::run(session).await,
        Action::MakeMirror => mirror::run(session).await,
        Action::Downgrade(action) => maintenance::downgrade(session, action).await,
        Action::Version | Action::Options | Action::Completion | Action::Help => Ok(()),
        Action::History | Action::Undo => Ok(()),
    }
}

/// Writes to the standard output at once, because a script may read line by line.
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
    let text = holdfast_tls::secrets::hidden(text);
    let _ = std::io::stderr().write_all(text.as_bytes()).inspect_err(end_with_reader);
}

/// Ends the program by SIGPIPE, like other programs, if the reader of its output has closed the
/// pipe, as `head` does. This must be explicit, because Rust ignores that signal by default.
fn end_with_reader(cause: &std::io::Error) {
    if cause.kind() == std::io::ErrorKind::BrokenPipe {
        drop(signal_hook::low_level::emulate_default_handler(signal_hook::consts::SIGPIPE));
    }
}
