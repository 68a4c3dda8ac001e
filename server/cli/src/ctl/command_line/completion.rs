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

use super::Command;
use super::table::ROOT;
use crate::ctl::flags::{Flag, Kind};

/// The shells that etcdctl has scripts for.
const SHELLS: [(&str, Shell); 4] = [
    ("bash", Shell::Bash),
    ("zsh", Shell::Zsh),
    ("fish", Shell::Fish),
    ("powershell", Shell::PowerShell),
];

pub(crate) fn shells() -> PossibleValuesParser {
    choice(&SHELLS.map(|(name, _)| name))
}

pub fn script(shell: &str) -> Option<Vec<u8>> {
    write(shell, &ROOT)
}

pub(crate) fn write<A>(shell: &str, root: &'static Command<A>) -> Option<Vec<u8>> {
    let (_, shell) = SHELLS.into_iter().find(|(name, _)| *name == shell)?;
    let mut out = Vec::new();
    clap_complete::generate(shell, &mut described(root), root.name, &mut out);
    Some(out)
}

fn described<A>(command: &'static Command<A>) -> clap::Command {
    clap::Command::new(command.name)
        .about(command.help)
        .args(args(command))
        .args(operand(command))
        .subcommands(command.below.iter().map(described))
        .disable_help_subcommand(true)
}

fn args<A>(command: &'static Command<A>) -> impl Iterator<Item = Arg> {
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
        "only" => arg.value_parser(choice(&["add", "remove"])),
        "cacert" | "cert" | "key" => arg.value_hint(ValueHint::FilePath),
        _ => arg,
    }
}

/// The operand that a shell can complete, if the command has one.
fn operand<A>(command: &'static Command<A>) -> Option<Arg> {
    match command.usage {
        "<filename>" | "<data-dir>" => Some(Arg::new("filename").value_hint(ValueHint::FilePath)),
        _ if command.name == "completion" => Some(Arg::new("shell").value_parser(shells())),
        _ => None,
    }
}

fn choice(names: &[&'static str]) -> PossibleValuesParser {
    PossibleValuesParser::new(names.to_vec())
}
