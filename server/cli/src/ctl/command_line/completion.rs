//! Scripts with which shells complete the commands and flags.
//!
//! Keys are not completed, because this would need a call to the cluster. Law: the scripts are made
//! from the table by which command lines are parsed, so that they have every command.
//!
//! Worked example: after `source <(etcdctl completion bash)`, `etcdctl mem<TAB> a<TAB>` becomes
//! `etcdctl member add`.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, ValueHint};
use clap_complete::Shell;

use super::table::ROOT;
use super::{Action, Command};
use crate::ctl::flags::{Flag, Kind};

/// The shells that etcdctl has scripts for.
const SHELLS: [(&str, Shell); 4] = [
    ("bash", Shell::Bash),
    ("zsh", Shell::Zsh),
    ("fish", Shell::Fish),
    ("powershell", Shell::PowerShell),
];

pub fn shells() -> PossibleValuesParser {
    choice(&SHELLS.map(|(name, _)| name))
}

pub fn script(shell: &str) -> Option<Vec<u8>> {
    write(shell, described(&ROOT))
}

pub fn write(shell: &str, mut program: clap::Command) -> Option<Vec<u8>> {
    let (_, shell) = SHELLS.into_iter().find(|(name, _)| *name == shell)?;
    let (name, mut out) = (program.get_name().to_owned(), Vec::new());
    clap_complete::generate(shell, &mut program, name, &mut out);
    Some(out)
}

fn described(command: &'static Command) -> clap::Command {
    clap::Command::new(command.name)
        .about(command.help)
        .args(args(command))
        .args(operand(command))
        .subcommands(command.below.iter().map(described))
        .disable_help_subcommand(true)
}

fn args(command: &'static Command) -> impl Iterator<Item = Arg> {
    let own = command.flags.iter().map(arg);
    own.chain(command.shared.iter().map(|flag| arg(flag).global(true)))
}

fn arg(flag: &'static Flag) -> Arg {
    let arg = Arg::new(flag.name).long(flag.name).help(flag.help);
    let arg = if let Some(letter) = flag.short { arg.short(letter) } else { arg };
    if flag.kind == Kind::Switch {
        return arg.action(ArgAction::SetTrue);
    }
    let arg = arg.action(ArgAction::Set);
    match flag.name.trim_start_matches("dest-") {
        "write-out" => arg.value_parser(choice(&["fields", "json", "protobuf", "simple", "table"])),
        "load" => arg.value_parser(choice(&["s", "m", "l", "xl"])),
        "order" => arg.value_parser(choice(&["ASCEND", "DESCEND"])),
        "sort-by" => arg.value_parser(choice(&["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"])),
        "consistency" => arg.value_parser(choice(&["l", "s"])),
        "cacert" | "cert" | "key" => arg.value_hint(ValueHint::FilePath),
        _ => arg,
    }
}

/// The operand that a shell can complete, if the command has one.
fn operand(command: &'static Command) -> Option<Arg> {
    match command.action? {
        Action::SnapshotSave => Some(Arg::new("filename").value_hint(ValueHint::FilePath)),
        Action::Completion => Some(Arg::new("shell").value_parser(shells())),
        _ => None,
    }
}

fn choice(names: &[&'static str]) -> PossibleValuesParser {
    PossibleValuesParser::new(names.to_vec())
}
