//! Writes a command line in one of the forms that cobra and pflag take. A few lines get a mistake.
//!
//! Law: only the last flag may lack its value. Otherwise it could swallow `--endpoints`, and the command
//! would go to another server.
//!
//! Worked example: `get a` with the limit 16 may become `--limit=0x1_0 ge a`.

use super::{Draft, Draw};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Switch,
    Number,
    Duration,
    Text,
}

#[derive(Clone, Debug)]
pub(super) struct Flag {
    pub name: String,
    pub short: Option<char>,
    pub kind: Kind,
}

/// A flag with its value in the plain form. A duration is a number of seconds.
pub(super) struct Given {
    pub flag: Flag,
    pub value: String,
}

impl Flag {
    /// Parses a line of a help text, such as `  -w, --write-out string   set the output format`.
    pub(crate) fn of_help(line: &str) -> Option<Flag> {
        let names = line.strip_prefix("  ")?.trim_start().split("  ").next()?;
        let (short, long) = names.split_once("--").filter(|_| names.starts_with('-'))?;
        let (name, kind) = long.split_once(' ').unwrap_or((long, ""));
        let kind = match kind {
            "" => Kind::Switch,
            "int" | "uint" => Kind::Number,
            "duration" => Kind::Duration,
            _ => Kind::Text,
        };
        Some(Flag { name: name.to_owned(), short: short.chars().nth(1), kind })
    }
}

pub(super) fn words(draft: &Draft, may_abbreviate: bool, draw: &mut Draw) -> Vec<String> {
    let name = |word: &str| {
        let is_short = may_abbreviate && word.len() > 5 && draw.chance(15);
        vec![word[..word.len() - usize::from(is_short)].to_owned()]
    };
    let mut parts: Vec<Vec<String>> = draft.meant.split(' ').map(name).collect();
    let has_dashes = draft.operands.iter().any(|it| it.starts_with('-')) || draw.chance(5);
    let (early, late) = draft.operands.split_at(if has_dashes { 0 } else { draft.operands.len() });
    let names = parts.len();
    parts.extend(early.iter().map(|operand| vec![operand.clone()]));
    for given in &draft.flags {
        let at = match draw.below(10) {
            // `--help` never comes before the command: cobra would take the next word as its value.
            0 if given.flag.name != "help" => draw.below(parts.len() + 1),
            1..4 if given.flag.name != "help" => names.max(draw.below(parts.len() + 1)),
            _ => parts.len(),
        };
        parts.insert(at, flag(given, draw));
    }
    let mut words = parts.concat();
    if has_dashes {
        words.push("--".to_owned());
    } else if draw.chance(1) {
        words.push(draw.pick(&["--nope", "-x", "--write-out", "---hex", "-write-out=json"]).into());
    }
    words.extend_from_slice(late);
    words
}

fn flag(Given { flag, value }: &Given, draw: &mut Draw) -> Vec<String> {
    let short = flag.short.filter(|_| draw.chance(60));
    let name = short.map_or(format!("--{}", flag.name), |letter| format!("-{letter}"));
    let value = match flag.kind {
        Kind::Switch if value == "true" && draw.chance(55) => return vec![name],
        Kind::Switch => return vec![format!("{name}={}", switch(value == "true", draw))],
        Kind::Number => number(value.parse().expect("the generator has written it"), draw),
        Kind::Duration => duration(value, draw),
        Kind::Text => value.clone(),
    };
    match draw.below(3) {
        _ if short.is_some() && value.is_empty() => vec![name, value],
        0 => vec![name, value],
        1 if short.is_some() => vec![name + &value],
        _ => vec![format!("{name}={value}")],
    }
}

fn switch(is_on: bool, draw: &mut Draw) -> &'static str {
    match is_on {
        _ if draw.chance(2) => draw.pick(&["yes", "", "tRUE", "2"]),
        true => draw.pick(&["true", "true", "1", "t", "T", "TRUE", "True"]),
        false => draw.pick(&["false", "false", "0", "f", "F", "FALSE", "False"]),
    }
}

fn number(value: i64, draw: &mut Draw) -> String {
    let (sign, size) = (if value < 0 { "-" } else { "" }, value.unsigned_abs());
    match draw.below(40) {
        0 => draw
            .pick(&["", "1_", "_1", "1__0", "08", "0x", "1e3", "1.0", "99999999999999999999"])
            .into(),
        1..4 => format!("{sign}0x{size:x}"),
        4..6 => format!("{sign}0X_{size:X}"),
        6..9 => format!("{sign}0{size:o}"),
        9..11 => format!("{sign}0o{size:o}"),
        11..13 => format!("{sign}0b{size:b}"),
        13..15 if value >= 0 => format!("+{size}"),
        15..20 if size > 9 => format!("{sign}{}_{}", size / 10, size % 10),
        _ => value.to_string(),
    }
}

fn duration(seconds: &str, draw: &mut Draw) -> String {
    let forms = ["Ns", "Ns", "N000ms", "N.5s", "+Ns", "0h0mNs", "N000000µs", "N.s", "N", "N s"];
    draw.pick(&forms).replace('N', seconds)
}
