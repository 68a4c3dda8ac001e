//! Lets commands that are defined with clap accept the command-line syntax of Go programs.
//!
//! The flags that clap defines are first parsed like those of `ctl` ([`Flags`]). The line is then
//! rewritten in clap's syntax. So each new flag accepts Go's notations, too.
//!
//! Laws: 1. a boolean flag may have a value; 2. a number may have a base prefix and underscores; 3.
//! a flag may stand before its command, and its last value counts; 4. an empty `--data-dir` or
//! `--wal-dir` counts as not given.
//!
//! Worked example: `--rev 0x10 hash a.db` becomes `hashkv --rev=16 -- a.db`.

use std::any::TypeId;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use clap::{Arg, ArgAction, Command};
use holdfast_settings::go_notation;

use crate::ctl::flags::{Flag, FlagError, Flags, Kind, first_word};

/// The flags of etcdutl in which a leading zero means octal. Holdfast's own flags stay decimal for
/// compatibility, so `--to-revision 010` means 10.
const OCTAL: [&str; 2] = ["rev", "bump-revision"];

/// Rewrites a Go-style command line, without the program's name, for clap. A line with an unknown
/// command is returned unchanged.
///
/// # Errors
/// A flag is unknown, or its value is malformed.
pub fn for_clap(root: &'static Command, args: &[OsString]) -> Result<Vec<OsString>, String> {
    let mut rest: Vec<Vec<u8>> = args.iter().cloned().map(OsString::into_vec).collect();
    let (mut command, mut line) = (root, Vec::new());
    let mut known: Vec<&Arg> = root.get_arguments().collect();
    while let Some(at) = first_word(&vocabulary(&known), &rest) {
        if command.get_positionals().any(Arg::is_trailing_var_arg_set) {
            rest.insert(at, b"--".to_vec());
        }
        if !command.has_subcommands() {
            break;
        }
        let Some(below) = subcommand(command, &rest.remove(at)) else { return Ok(args.to_vec()) };
        line.push(below.get_name().into());
        known.extend(below.get_arguments());
        command = below;
    }
    let mut flags = Flags::new(vocabulary(&known));
    match flags.parse(&rest) {
        Ok(operands) => {
            line.extend(known.iter().filter_map(|arg| spelled(arg, &flags)));
            // cobra ignores the operands of a group.
            if !operands.all.is_empty() && !command.has_subcommands() {
                line.push("--".into());
                line.extend(operands.all.into_iter().map(OsString::from_vec));
            }
        }
        Err(FlagError::Help) => line.push("--help".into()),
        Err(FlagError::Bad(why)) => return Err(why),
    }
    Ok(line)
}

/// The subcommand with this name, or the only one whose name begins with `word`.
fn subcommand(group: &'static Command, word: &[u8]) -> Option<&'static Command> {
    let word = std::str::from_utf8(word).ok().filter(|word| !"help".starts_with(word))?;
    let mut begun = group.get_subcommands().filter(|it| it.get_name().starts_with(word));
    group.find_subcommand(word).or_else(|| begun.next().filter(|_| begun.next().is_none()))
}

fn vocabulary(args: &[&'static Arg]) -> Vec<Flag> {
    let flag = |arg: &&'static Arg| {
        let (name, short) = (arg.get_long()?, arg.get_short());
        Some(Flag { name, short, kind: kind(arg), default: "", help: "" })
    };
    args.iter().filter_map(flag).collect()
}

fn kind(arg: &Arg) -> Kind {
    let is_octal = arg.get_long().is_some_and(|name| OCTAL.contains(&name));
    match arg.get_action() {
        ArgAction::SetTrue => Kind::Switch,
        ArgAction::Append => Kind::List,
        _ if has_type::<Duration>(arg) => Kind::Span,
        _ if is_octal && has_type::<i64>(arg) => Kind::Number,
        _ if is_octal => Kind::Count,
        _ => Kind::Text,
    }
}

fn has_type<T: 'static>(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<T>()
}

/// Spells a flag in clap's syntax. `None` if it was not given, or has no effect.
fn spelled(arg: &Arg, flags: &Flags) -> Option<OsString> {
    let name = arg.get_long().filter(|name| flags.changed(name))?;
    let text = flags.text(name);
    let is_number = has_type::<i64>(arg) || has_type::<u64>(arg) || has_type::<u32>(arg);
    let value = match kind(arg) {
        Kind::Switch => return flags.switch(name).then(|| format!("--{name}").into()),
        Kind::Text if text.is_empty() && ["data-dir", "wal-dir"].contains(&name) => return None,
        Kind::Text if is_number && text.parse::<i128>().is_err() => {
            go_notation::parse_int(text, 0).ok().map(|number| number.to_string())
        }
        Kind::Text if has_type::<bool>(arg) => {
            go_notation::parse_bool(text).ok().map(|is_on| is_on.to_string())
        }
        Kind::Text => None,
        Kind::List => Some(flags.list(name).join(",")),
        Kind::Number | Kind::Count | Kind::Span => Some(flags.printed(name)),
    };
    let value = value.as_ref().map_or(flags.bytes(name), String::as_bytes);
    Some(OsString::from_vec([b"--", name.as_bytes(), b"=", value].concat()))
}
