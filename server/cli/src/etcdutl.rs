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

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use holdfast_core::store::Cause;
use holdfast_net::wire::SERVER_VERSION;

use crate::ctl::command_line::{completion, find, known, page, unknown_topic};
use crate::ctl::complain;
use crate::ctl::flags::{FlagError, Flags};
pub(crate) use command::ROOT;
use line::{Line, with_usage};

mod archive;
mod command;
mod damage;
mod hash;
mod line;
mod pod;
mod print;
mod restore;
mod status;
mod storage;

/// A program with this name acts as this tool.
pub const NAME: &str = "etcdutl";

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

/// etcd's exit code for wrong operands.
const BAD_ARGUMENTS: i32 = 128;

/// Runs a command line, given without the program's name, and returns the exit code.
pub fn main(args: &[OsString]) -> i32 {
    match answer(args) {
        Ok(text) => i32::from(std::io::stdout().write_all(text.as_bytes()).is_err()),
        Err(Failure { code, sentence }) if sentence.is_empty() => code,
        Err(Failure { code, sentence }) => {
            eprintln!("Error: {}", holdfast_tls::secrets::hidden(&sentence));
            code
        }
    }
}

fn answer(args: &[OsString]) -> Result<String, Failure> {
    let args = Vec::from_iter(args.iter().cloned().map(OsString::into_vec));
    let (path, rest) = find(&ROOT, &args).map_err(|exit| exit.sentence().to_owned())?;
    let mut flags = Flags::new(known(&path));
    let operands = match flags.parse(&rest) {
        Ok(operands) => operands.all.into_iter().map(OsString::from_vec).collect(),
        Err(FlagError::Help) => return Ok(page(&path)),
        Err(FlagError::Bad(why)) => return Err(with_usage(why)),
    };
    let (line, command) = (Line { flags, operands }, path[path.len() - 1]);
    line.check_values(command.flags)?;
    match (command.action, line.operands.first()) {
        (Some(run), _) => run(&line),
        (None, None) => Ok(page(&path)),
        (None, Some(word)) => Err(with_usage(format!("unknown command {word:?} for {NAME:?}"))),
    }
}

/// Answers `help` with an unknown command, which is no error in etcdutl.
fn help(line: &Line) -> Result<String, Failure> {
    let topic = Vec::from_iter(line.operands.iter().map(|word| word.as_encoded_bytes()));
    complain(&(unknown_topic(&topic) + &page(&[&ROOT])));
    Ok(String::new())
}

fn script(line: &Line) -> Result<String, Failure> {
    let shell = line.one_operand("completion").ok().and_then(Path::to_str);
    let script = shell.and_then(|shell| String::from_utf8(completion::write(shell, &ROOT)?).ok());
    Ok(script.ok_or("completion takes one shell: bash, zsh, fish or powershell".to_owned())?)
}

fn version(_: &Line) -> Result<String, Failure> {
    let api = SERVER_VERSION.rsplit_once('.').map_or(SERVER_VERSION, |(api, _)| api);
    Ok(format!("{NAME} version: {SERVER_VERSION}\nAPI version: {api}\n"))
}

#[cfg(test)]
mod tests;
