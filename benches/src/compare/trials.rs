//! The comparisons that print one table, with a row for each run of each side.

pub(super) mod backup;
pub(super) mod benchmark;
pub(super) mod cliffs;
pub(super) mod distance;
pub(super) mod idle;
pub(super) mod overload;
mod relay;
pub(super) mod replace;
pub(super) mod soak;
pub(super) mod sweep;

use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use super::{Options, Setting, write};
use crate::loadgen::{self, Config, Report};

/// A table in Markdown. Each row is also printed as progress.
struct Table<'a> {
    setting: &'a Setting,
    text: String,
    is_right: bool,
}

impl<'a> Table<'a> {
    fn new(head: &str, setting: &'a Setting) -> Table<'a> {
        Table { setting, text: head.to_owned(), is_right: true }
    }

    /// Adds a row. Each cell in `cells` ends with `|`.
    fn push(&mut self, labels: &[&str], cells: Result<String, String>) {
        let is_right = cells.is_ok();
        self.push_judged(labels, cells, is_right);
    }

    fn push_judged(&mut self, labels: &[&str], cells: Result<String, String>, is_right: bool) {
        let cells = cells.unwrap_or_else(|what| format!("failed: {what} |"));
        let row = format!("| {} | {cells}", labels.join(" | "));
        self.setting.say(&row);
        self.text.extend([&row, "\n"]);
        self.is_right &= is_right;
    }

    /// Prints and writes the table. Returns whether all runs were free of errors.
    fn finish(self, options: &Options, file: &str) -> Result<bool, String> {
        println!("{}", self.text);
        write(options, file, &self.text).map(|()| self.is_right)
    }
}

/// Runs a load in which no call may fail.
fn right(config: &Config) -> Result<Report, String> {
    loadgen::run(config)?.without_errors().map_err(|what| format!("{:?}: {what}", config.op))
}

/// The metrics text of a member without TLS.
fn metrics(member: SocketAddr, patience: Duration) -> io::Result<String> {
    let mut stream = TcpStream::connect(member)?;
    stream.set_read_timeout(Some(patience))?;
    stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {member}\r\n\r\n").as_bytes())?;
    io::read_to_string(stream)
}

pub(super) fn output_of(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("{program}: {error}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!("{program}: {}", said.lines().last().unwrap_or_default())),
    }
}
