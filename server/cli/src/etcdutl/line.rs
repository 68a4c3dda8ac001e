//! A parsed command line of `util`, and the checks of its flags and operands that commands share.
//!
//! Worked example: an empty `--data-dir` counts as not given, so `defrag --data-dir=` gets
//! `required flag(s) "data-dir" not set`.

use std::ffi::OsString;
use std::path::Path;

use holdfast_tls::secrets;

use super::print::unsupported;
use super::{Failure, NAME};
use crate::ctl::flags::{Flag, Flags, invalid};
use crate::ctl::print::Format;

/// The flags whose values need not be UTF-8. Only the first two may be empty.
const PATHS: [&str; 6] = ["data-dir", "wal-dir", "archive-keys", "output", "snapshot", "work-dir"];

pub(crate) struct Line {
    pub flags: Flags,
    pub operands: Vec<OsString>,
}

impl Line {
    pub(crate) fn check_values(&self, flags: &[Flag]) -> Result<(), Failure> {
        for Flag { name, .. } in flags.iter().filter(|flag| self.flags.changed(flag.name)) {
            let text = self.flags.text(name);
            if PATHS[2..].contains(name) && text.is_empty() {
                return Err(with_usage(invalid(name, text, "a path is required")));
            } else if !PATHS.contains(name) && text.as_bytes() != self.flags.bytes(name) {
                return Err(with_usage(format!("the value of --{name} is not UTF-8")));
            }
        }
        Ok(())
    }

    /// Whether a flag is given, and has an effect.
    pub(crate) fn has(&self, name: &str) -> bool {
        match name {
            "upload" => self.flags.switch(name),
            _ if PATHS.contains(&name) => self.flags.path(name).is_some(),
            _ => self.flags.changed(name),
        }
    }

    pub(crate) fn require(&self, names: &[&str]) -> Result<(), Failure> {
        let missing = names.iter().filter(|name| !self.has(name)).map(|name| format!("{name:?}"));
        match Vec::from_iter(missing).join(", ") {
            missing if missing.is_empty() => Ok(()),
            missing => Err(with_usage(format!("required flag(s) {missing} not set"))),
        }
    }

    /// Refuses the first of these flags that is given, because it contradicts `other`.
    pub(crate) fn exclude(&self, names: &[&str], other: &str) -> Result<(), Failure> {
        names.iter().find(|name| self.has(name)).map_or(Ok(()), |name| {
            Err(with_usage(format!("the argument '--{name}' cannot be used with '{other}'")))
        })
    }

    /// The value of a flag that is required or has a default.
    pub(crate) fn path(&self, name: &str) -> &Path {
        self.flags.path(name).expect("the command has required it")
    }

    pub(crate) fn one_operand(&self, command: &str) -> Result<&Path, Failure> {
        match &self.operands[..] {
            [operand] => Ok(Path::new(operand)),
            _ => Err(Failure::of_line(format!("{command} requires exactly one argument"))),
        }
    }

    pub(crate) fn no_operand(&self) -> Result<(), Failure> {
        self.operands.first().map_or(Ok(()), |word| {
            Err(with_usage(format!("unknown flag: {}", secrets::argument(&word.to_string_lossy()))))
        })
    }

    /// Parses `--write-out`. As in etcdutl, commands that ignore this flag do not check its value.
    pub(crate) fn form(&self) -> Result<Format, Failure> {
        let text = "unsupported output format: use fields, json, simple or table";
        Format::named(self.flags.text("write-out")).ok_or_else(|| unsupported(text))
    }

    /// For a bad `--write-out`, Holdfast's own commands have the exit code 1, not etcdutl's 4.
    pub(crate) fn own_form(&self) -> Result<Format, Failure> {
        self.form().map_err(|failure| failure.sentence.into())
    }
}

pub(super) fn with_usage(sentence: String) -> Failure {
    format!("{sentence}\nRun '{NAME} --help' for usage.").into()
}
