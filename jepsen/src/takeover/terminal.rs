//! Runs the operator's commands in a shell, and writes them with their output to `operator.txt`.
//!
//! Law: a command of the manual counts as tested only when exactly the same command line has succeeded.
//!
//! Worked example: a flag is added to a command in the manual. The test fails until its own command
//! has the flag, too.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::PATIENCE;
use crate::faults::observer::Observer;
use crate::harness::{Process, at};

const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/MIGRATION.md");

pub(super) struct Terminal {
    pub variables: BTreeMap<&'static str, String>,
    /// The commands of the manual that have not succeeded yet.
    pub unused: Vec<String>,
    folder: PathBuf,
    transcript: File,
    observer: Observer,
}

impl Terminal {
    /// `skipped` has the headings of the manual that this run does not follow.
    pub(super) fn new(
        folder: &Path,
        observer: Observer,
        skipped: &[&str],
    ) -> Result<Terminal, String> {
        let manual = fs::read_to_string(MANUAL).map_err(at(Path::new(MANUAL)))?;
        let sections = manual
            .split("\n## ")
            .filter(|it| !skipped.iter().any(|head| it.lines().next() == Some(head)));
        let blocks = sections.flat_map(|section| section.split("```sh\n").skip(1));
        let lines =
            blocks.flat_map(|block| block.lines().map(str::trim).take_while(|line| *line != "```"));
        let files =
            [("ETCDCTL_CACERT", "ca.crt"), ("ETCDCTL_CERT", "own.crt"), ("ETCDCTL_KEY", "own.key")];
        Ok(Terminal {
            variables: files.map(|(name, file)| (name, format!("client/{file}"))).into(),
            unused: lines.map(str::to_owned).collect(),
            folder: folder.to_owned(),
            transcript: File::create(folder.join("operator.txt")).map_err(at(folder))?,
            observer,
        })
    }

    pub(super) fn ctl(&mut self, words: &str) -> Result<String, String> {
        self.run(&format!("holdfast ctl {words}"))
    }

    pub(super) fn run(&mut self, line: &str) -> Result<String, String> {
        self.begin(line).and_then(|process| self.end(line, process))
    }

    pub(super) fn begin(&self, line: &str) -> Result<Process, String> {
        self.note(&format!("$ {line}"));
        let output = self.folder.join("output.txt");
        fs::write(&output, "").map_err(at(&output))?;
        Process::spawn(shell(&self.folder, line).envs(&self.variables), &output)
            .map_err(at(&output))
    }

    /// Waits for a command, and returns its output.
    pub(super) fn end(&mut self, line: &str, mut process: Process) -> Result<String, String> {
        let status = process.wait(PATIENCE);
        let output =
            fs::read_to_string(self.folder.join("output.txt")).map_err(at(&self.folder))?;
        self.note(output.trim());
        if !status.is_some_and(|status| status.success()) {
            return Err(format!("`{line}` has failed: {}", output.trim()));
        }
        self.unused.retain(|unused| unused != line);
        Ok(output)
    }

    pub(super) fn note(&self, text: &str) {
        // Write errors are ignored: no verdict depends on the transcript.
        let _ = writeln!(&self.transcript, "[{:.2?}] {text}", self.observer.now());
    }
}

/// A shell without the user's settings. It `exec`s the command, so that signals reach the command.
pub(super) fn shell(folder: &Path, line: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &format!("exec /usr/bin/env {line} \"$@\""), "sh"]).current_dir(folder);
    shell.env_clear().env("PATH", folder.join("bin"));
    shell
}
