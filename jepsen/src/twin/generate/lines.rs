//! Generates command lines for `ctl` and `util`, and the calls that show their effect on the store.
//!
//! The flags of each command come from the help texts of etcd's programs. `ctl.rs` and `util.rs`
//! have the operands and the values that make sense. `spelling.rs` writes them in one of the forms
//! that Go's flag parser accepts.

mod ctl;
mod spelling;
mod util;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use super::Draw;
use crate::twin::script::step::{Act, CommandLine, Step, Tool};
use spelling::{Flag, Given, Kind};

#[derive(Debug, Default)]
pub(super) struct Lines {
    /// The flags of each command. The key "" has etcdctl's global flags.
    flags: BTreeMap<&'static str, Vec<Flag>>,
    count: usize,
}

/// A command line whose words and flags have not been given their spelling yet.
struct Draft {
    meant: &'static str,
    flags: Vec<Given>,
    operands: Vec<String>,
    input: String,
}

impl Lines {
    pub(crate) fn read_flags(&mut self, tool: Tool, program: &Path) -> Result<(), String> {
        let page = |words: &[&str]| {
            let output = Command::new(program).args(words).output();
            let output = output.map_err(|cause| format!("{}: {cause}", program.display()))?;
            let page =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            let flags: Vec<Flag> = page.lines().filter_map(Flag::of_help).collect();
            let none = format!("{} {words:?} shows no flags", program.display());
            if flags.is_empty() { Err(none) } else { Ok(flags) }
        };
        let commands = if tool == Tool::Ctl { ctl::COMMANDS } else { util::COMMANDS };
        for (name, _) in commands {
            self.flags.insert(name, page(&Vec::from_iter(name.split(' ').chain(["--help"])))?);
        }
        if tool == Tool::Ctl {
            self.flags.insert("", page(&["options"])?);
        }
        Ok(())
    }

    /// Draws some flags of a command at random. `value` returns a flag's value, or `None` to leave
    /// the flag out.
    fn draw_flags(
        &self,
        draw: &mut Draw,
        command: &str,
        value: impl Fn(&mut Draw, &Flag) -> Option<String>,
    ) -> Vec<Given> {
        let flags = self.flags.get(command).map_or(&[][..], Vec::as_slice);
        let count = if flags.is_empty() { 0 } else { draw.pick(&[0, 1, 1, 2, 3, 4]) };
        let given = (0..count).filter_map(|_| {
            let flag = &flags[draw.below(flags.len())];
            let is_wanted = flag.name != "help" || draw.chance(3);
            Some(Given { value: value(draw, flag).filter(|_| is_wanted)?, flag: flag.clone() })
        });
        given.collect()
    }
}

impl Draft {
    /// Adds a flag without a short name, unless the draft has that flag already.
    fn ensure(&mut self, name: &str, kind: Kind, value: &str) {
        if !self.flags.iter().any(|given| given.flag.name == name) {
            let flag = Flag { name: name.to_owned(), short: None, kind };
            self.flags.push(Given { flag, value: value.to_owned() });
        }
    }

    fn step(self, tool: Tool, draw: &mut Draw) -> Step {
        // The etcdutl that the twin builds accepts no abbreviated commands.
        let words = spelling::words(&self, tool == Tool::Ctl, draw);
        Act::Run(CommandLine { tool, meant: self.meant.to_owned(), words, input: self.input })
            .into()
    }
}

/// A command line in its plain spelling.
fn plain(tool: Tool, meant: &str, rest: &[&str]) -> Step {
    let words = meant.split(' ').chain(rest.iter().copied()).map(str::to_owned).collect();
    Act::Run(CommandLine { tool, meant: meant.to_owned(), words, input: String::new() }).into()
}

/// Draws a command, with a probability in proportion to its weight.
fn weighted(draw: &mut Draw, commands: &[(&'static str, usize)]) -> &'static str {
    let repeated = commands.iter().flat_map(|(name, weight)| std::iter::repeat_n(*name, *weight));
    draw.pick(&Vec::from_iter(repeated))
}

/// A random value for a boolean flag, mostly `true`.
fn truth(draw: &mut Draw) -> String {
    draw.chance(70).to_string()
}

/// Draws an output format. Commands that write get only supported formats, because with an
/// unsupported one etcdctl would still write, and `ctl` would not.
fn format(draw: &mut Draw, has_any: bool) -> String {
    let formats = ["simple", "json", "json", "fields", "protobuf", "table", "", "JSON"];
    draw.pick(if has_any { &formats } else { &formats[..5] }).to_owned()
}
