//! The help texts of the commands.
//!
//! Law: the help of a command lists all its flags and operands, except ctl's global flags. These
//! have a help text of their own, as in etcdctl.
//!
//! Worked example: `help endpoint status` says that `--cluster` belongs to all commands of
//! `endpoint`.

use super::table::{GLOBAL, SECTIONS};
use super::{Command, NAME};
use crate::ctl::flags::{Flag, Kind};

pub fn page<A>(path: &[&Command<A>]) -> String {
    let command = path[path.len() - 1];
    let details = match command.details {
        "" => String::new(),
        details => format!("\n{details}\n"),
    };
    let words = words(path);
    let more = match command.below {
        [] => String::new(),
        _ => format!("Use \"{words} [command] --help\" for more about a command.\n"),
    };
    let hint = match path[0].name {
        NAME => "Use \"etcdctl options\" for the options of every command.\n",
        _ => "",
    };
    format!("{}\n{details}\n{}{more}{hint}", command.help, usage(path))
}

pub fn usage<A>(path: &[&Command<A>]) -> String {
    let command = path[path.len() - 1];
    let words = words(path);
    let mut out = match command.action {
        Some(_) if command.usage.is_empty() => format!("Usage:\n  {words} [flags]\n"),
        Some(_) => format!("Usage:\n  {words} {} [flags]\n", command.usage),
        None => format!("Usage:\n  {words} [command]\n"),
    };
    let is_ctl = path[0].name == NAME;
    if is_ctl && path.len() == 1 {
        for (title, names) in SECTIONS {
            let named = command.below.iter().filter(|below| names.contains(&below.name));
            out.push_str(&format!("\n{title}\n{}", commands(named)));
        }
        return out + "\n";
    }
    if !command.below.is_empty() {
        out.push_str(&format!("\nAvailable Commands:\n{}", commands(command.below.iter())));
    }
    let own: Vec<Flag> = command.flags.iter().chain(command.shared).copied().collect();
    out.push_str(&format!("\nFlags:\n{}", table(&own, true)));
    let above: Vec<Flag> = path[usize::from(is_ctl)..path.len() - 1]
        .iter()
        .flat_map(|above| above.shared)
        .copied()
        .collect();
    if !above.is_empty() {
        out.push_str(&format!("\nGlobal Flags:\n{}", table(&above, false)));
    }
    out + "\n"
}

/// The first line of the answer to `help` with an unknown command, in etcdctl and in etcdutl.
pub(crate) fn unknown_topic(words: &[impl AsRef<[u8]>]) -> String {
    let quoted = words.iter().map(|word| format!("`{}`", String::from_utf8_lossy(word.as_ref())));
    format!("Unknown help topic [{}]\n", quoted.collect::<Vec<_>>().join(" "))
}

/// The help text that lists the global flags.
pub fn options() -> String {
    format!("The following options can be passed to any command:\n\n{}", table(GLOBAL, false))
}

fn words<A>(path: &[&Command<A>]) -> String {
    let words: Vec<&str> = path.iter().map(|command| command.name).collect();
    words.join(" ")
}

fn commands<A: 'static>(all: impl Iterator<Item = &'static Command<A>>) -> String {
    // The column is as wide as the longest top-level name, so that all sections line up.
    all.map(|command| format!("  {:11} {}\n", command.name, command.help)).collect()
}

fn table(flags: &[Flag], with_help: bool) -> String {
    let mut rows: Vec<(String, String)> = flags.iter().map(row).collect();
    if with_help {
        rows.push(("  -h, --help".to_owned(), "show this page".to_owned()));
    }
    rows.sort_by(|a, b| a.0[6..].cmp(&b.0[6..]));
    let width = rows.iter().map(|(left, _)| left.len()).max().unwrap_or(0);
    rows.iter().map(|(left, right)| format!("{left:width$}   {right}\n")).collect()
}

fn row(flag: &Flag) -> (String, String) {
    let kind = match flag.kind {
        Kind::Switch => "",
        Kind::Number | Kind::Decimal => " int",
        Kind::Count => " uint",
        Kind::Text => " string",
        Kind::Span => " duration",
        Kind::List => " strings",
    };
    let short = flag.short.map_or("    ".to_owned(), |letter| format!("-{letter}, "));
    let default = match (flag.kind, flag.default) {
        (_, "") => String::new(),
        (Kind::Text, text) => format!(" (default \"{text}\")"),
        (Kind::List, text) => format!(" (default [{text}])"),
        (_, text) => format!(" (default {text})"),
    };
    (format!("  {short}--{}{kind}", flag.name), format!("{}{default}", flag.help))
}
