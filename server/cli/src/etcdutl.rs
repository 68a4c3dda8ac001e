//! The command `holdfast util`: etcdutl's commands, which work on files and need no running server.
//!
//! The commands read snapshots, and make data directories from them. They never write files of
//! etcd. `check`, `salvage` and `pod` are Holdfast's own. Only `pod` talks to running members.
//!
//! Laws: (1) a failed command has an exit code above 0; (2) names, flags, output formats and exit
//! codes are those of etcdutl.
//!
//! Worked example: `etcdutl snapshot status a.db` prints `61e97824, 7, 2, 20 kB, 3.7.0`: hash,
//! revision, number of keys, size, and version.

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::path::Path;
use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use holdfast_core::store::Cause;
use holdfast_net::wire::SERVER_VERSION;

use crate::ctl::command_line::{completion, unknown_topic};
use crate::ctl::complain;
use crate::go_line;
use command::{Command, Line, Snapshot};
use print::Form;

mod archive;
mod command;
mod damage;
mod hash;
mod pod;
mod print;
mod restore;
mod status;
mod storage;

/// A program with this name acts as this tool.
pub const NAME: &str = "etcdutl";

/// The arguments for this tool: those after `util`, or all if the program's name is etcdutl. `None`
/// if another tool is meant.
pub fn requested(program: &OsStr, args: &[OsString]) -> Option<Vec<OsString>> {
    if Path::new(program).file_stem().is_some_and(|name| name == NAME) {
        return Some(args.to_vec());
    }
    match args {
        [first, rest @ ..] if first == "util" => Some(rest.to_vec()),
        _ => None,
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    code: i32,
    /// The error message. Empty if the command has already printed a report with the reason.
    sentence: String,
}

impl Failure {
    /// The command line is wrong.
    fn of_line(sentence: impl Into<String>) -> Failure {
        Failure { code: BAD_ARGUMENTS, sentence: sentence.into() }
    }
}

impl From<Cause> for Failure {
    fn from(cause: Cause) -> Failure {
        cause.text.into()
    }
}

impl From<String> for Failure {
    fn from(sentence: String) -> Failure {
        Failure { code: 1, sentence }
    }
}

static DESCRIPTION: LazyLock<clap::Command> = LazyLock::new(Line::command);

/// etcd's exit code for wrong operands.
const BAD_ARGUMENTS: i32 = 128;

/// Runs a command line, given without the program's name, and returns the exit code.
pub fn main(args: &[OsString]) -> i32 {
    match answer(args) {
        Ok(text) => i32::from(std::io::stdout().write_all(&text).is_err()),
        Err(Failure { code, sentence }) if sentence.is_empty() => code,
        Err(Failure { code, sentence }) => {
            eprintln!("Error: {}", holdfast_tls::secrets::hidden(&sentence));
            code
        }
    }
}

fn answer(args: &[OsString]) -> Result<Vec<u8>, Failure> {
    let program = std::iter::once(OsString::from(NAME));
    let spelled = go_line::for_clap(&DESCRIPTION, args).map_err(command::with_usage)?;
    let line = match Line::try_parse_from(program.chain(spelled)) {
        Ok(line) => line,
        Err(error) if error.kind() == ErrorKind::InvalidSubcommand && args[0] == "help" => {
            return nearest_help(args);
        }
        Err(error) => return command::refusal(&error).map(String::into_bytes),
    };
    let form = || Form::named(&line.write_out);
    // For a bad `--write-out`, Holdfast's own commands have the exit code 1, not etcdutl's 4.
    let own_form = || form().map_err(|failure| Failure::from(failure.sentence));
    let text = match line.command {
        None => return Ok(command::help().into_bytes()),
        Some(Command::Completion { shell }) => return script(shell.as_deref()),
        Some(Command::Check { data_dir }) => {
            return damage::check(Path::new(&one("check", data_dir)?), own_form()?);
        }
        Some(Command::Salvage(flags)) => {
            return damage::salvage(
                Path::new(&one("salvage", flags.data_dir.clone())?),
                &flags,
                own_form()?,
            );
        }
        Some(Command::Pod(task)) => pod::run(task)?,
        Some(Command::Version(_)) => version(),
        Some(Command::Defrag { data_dir, .. }) => storage::defrag(&data_dir)?,
        Some(Command::Migrate(migrate)) => storage::migrate(&migrate)?,
        Some(Command::Hashkv { filename, rev }) => {
            let filename = one("hashkv", filename).map_err(|failure| failure.sentence)?;
            hash::run(&filename, rev, form()?)?
        }
        Some(Command::Snapshot(Snapshot::Status { filename })) => {
            status::run(&one("snapshot status", filename)?, form()?)?
        }
        Some(Command::Snapshot(Snapshot::Restore(restore))) => restore::run(&restore)?,
        Some(Command::Snapshot(Snapshot::List(archive))) => archive::list(&archive, own_form()?)?,
        Some(Command::Snapshot(Snapshot::Verify(verify))) => archive::verify(&verify, own_form()?)?,
    };
    Ok(text.into_bytes())
}

/// Answers `help` with an unknown command, which is no error in etcdutl. The answer is the help
/// text for the known words before that command, or a notice on the standard error.
fn nearest_help(args: &[OsString]) -> Result<Vec<u8>, Failure> {
    for end in (2..args.len()).rev() {
        let words = std::iter::once(OsStr::new(NAME)).chain(args[..end].iter().map(AsRef::as_ref));
        if let Err(error) = Line::try_parse_from(words)
            && let Ok(page) = command::refusal(&error)
        {
            return Ok(page.into_bytes());
        }
    }
    let topic: Vec<&[u8]> = args[1..].iter().map(|word| word.as_encoded_bytes()).collect();
    complain(&(unknown_topic(&topic) + &command::help()));
    Ok(Vec::new())
}

fn one(command: &str, mut operands: Vec<OsString>) -> Result<OsString, Failure> {
    match operands.pop() {
        Some(operand) if operands.is_empty() => Ok(operand),
        _ => Err(Failure::of_line(format!("{command} requires exactly one argument"))),
    }
}

fn script(shell: Option<&str>) -> Result<Vec<u8>, Failure> {
    let unknown = || {
        let sentence = "completion takes one shell: bash, zsh, fish or powershell";
        Failure::from(sentence.to_owned())
    };
    completion::write(shell.ok_or_else(unknown)?, Line::command()).ok_or_else(unknown)
}

fn version() -> String {
    let api = SERVER_VERSION.rsplit_once('.').map_or(SERVER_VERSION, |(api, _)| api);
    format!("{NAME} version: {SERVER_VERSION}\nAPI version: {api}\n")
}

#[cfg(test)]
mod tests;
