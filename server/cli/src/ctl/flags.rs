//! Parses flags like Go's pflag: they can stand anywhere among the arguments, have types, and the
//! last value wins.
//!
//! `command_line/table.rs` has the flags of each command, and `env.rs` reads the environment. clap
//! is not used here, because it supports neither `--switch=false`, nor several parses with one set
//! of flags in the same run (a line of `txn` is a command line of its own), nor these error texts,
//! which scripts compare.
//!
//! Laws: 1. every known flag has a value, which is its default if none is given; 2. no argument
//! after `--` is a flag; 3. a value is parsed when it is set, so reading it cannot fail, except a decimal one; 4. a value
//! may be any bytes, and a flag that takes text keeps them as they are.
//!
//! Worked example: with a switch `prefix` and a number `limit`, the arguments
//! `a --limit 3 --prefix` give the operand `a`, `limit` 3 and `prefix` true; `--limit x` gives
//! `invalid argument "x" for "--limit" flag: strconv.ParseInt: parsing "x": invalid syntax`.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt::Display;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use holdfast_settings::config::size;
use holdfast_settings::go_notation;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// True when given without a value.
    Switch,
    /// A signed number, in Go's notations. It may have a unit if the flag's name has the word `bytes`.
    Number,
    /// An unsigned number, in Go's notations.
    Count,
    /// Like a number, but a leading zero does not mean octal. [`Flags::decimal`] parses it.
    Decimal,
    Text,
    /// A duration in Go's notation.
    Span,
    /// Texts separated by commas; a repeated flag appends.
    List,
}

#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// The long name, without dashes.
    pub name: &'static str,
    pub short: Option<char>,
    pub kind: Kind,
    /// The default as text. Empty means the zero value of the flag's type.
    pub default: &'static str,
    pub help: &'static str,
}

impl Flag {
    /// A flag that is off unless given.
    pub const fn switch(name: &'static str, help: &'static str) -> Flag {
        Flag::of(name, Kind::Switch, help)
    }

    /// A number, zero unless given.
    pub const fn number(name: &'static str, help: &'static str) -> Flag {
        Flag::of(name, Kind::Number, help)
    }

    pub const fn text(name: &'static str, default: &'static str, help: &'static str) -> Flag {
        Flag::of(name, Kind::Text, help).by_default(default)
    }

    pub const fn span(name: &'static str, default: &'static str, help: &'static str) -> Flag {
        Flag::of(name, Kind::Span, help).by_default(default)
    }

    pub const fn list(name: &'static str, default: &'static str, help: &'static str) -> Flag {
        Flag::of(name, Kind::List, help).by_default(default)
    }

    pub const fn of(name: &'static str, kind: Kind, help: &'static str) -> Flag {
        Flag { name, short: None, kind, default: "", help }
    }

    pub const fn by_default(self, default: &'static str) -> Flag {
        Flag { default, ..self }
    }

    /// The same flag with a one-letter name.
    pub const fn or(self, short: char) -> Flag {
        Flag { short: Some(short), ..self }
    }

    fn parse(&self, value: &[u8]) -> Result<Value, String> {
        let shown = shown(value);
        match self.kind {
            Kind::Switch => go_notation::parse_bool(&shown).map(Value::Switch),
            Kind::Number if size::is_bytes(self.name) => {
                let bytes = go_notation::parse_int(&size::expanded(&shown), 0);
                bytes.map(Value::Number).map_err(|why| format!("{why}: use {}", size::WANTED))
            }
            Kind::Number => go_notation::parse_int(&shown, 0).map(Value::Number),
            Kind::Count => go_notation::parse_uint(&shown, 0).map(Value::Count),
            Kind::Span => go_notation::parse_duration(&shown).map(Value::Span),
            Kind::Text | Kind::Decimal => Ok(Value::Text { bytes: value.to_vec(), shown }),
            Kind::List => Ok(Value::List(list(&shown))),
        }
    }

    /// The default, as it would be typed.
    pub(crate) fn default_text(&self) -> &'static str {
        match (self.kind, self.default) {
            (Kind::Switch, "") => "false",
            (Kind::Number | Kind::Count, "") => "0",
            (Kind::Span, "") => "0s",
            (_, given) => given,
        }
    }
}

/// As in pflag, an item may stand in double quotes.
fn list(text: &str) -> Vec<String> {
    let item = |item: &str| item.trim_matches('"').to_owned();
    if text.is_empty() { Vec::new() } else { text.split(',').map(item).collect() }
}

const HELP: Flag = Flag::switch("help", "").or('h');

/// The position of the first argument that is neither a flag nor a flag's value. As in cobra, an
/// unknown flag is assumed to take a value.
pub fn first_word(known: &[Flag], args: &[Vec<u8>]) -> Option<usize> {
    let has_value = |flag: Option<&Flag>| flag.is_none_or(|flag| flag.kind != Kind::Switch);
    let takes_next = |arg: &[u8]| match arg {
        b"--help" | b"-h" => false,
        [b'-', b'-', name @ ..] => {
            !name.contains(&b'=') && has_value(known.iter().find(|it| it.name.as_bytes() == name))
        }
        [b'-', letter] => has_value(known.iter().find(|it| it.short == Some(char::from(*letter)))),
        _ => false,
    };
    let mut at = 0;
    while at < args.len() {
        match args[at].as_slice() {
            b"--" => return None,
            arg if takes_next(arg) => at += 2,
            [b'-', _, ..] => at += 1,
            _ => return Some(at),
        }
    }
    None
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FlagError {
    Help,
    /// pflag's message.
    Bad(String),
}

#[derive(Clone, Debug)]
enum Value {
    Switch(bool),
    Number(i64),
    Count(u64),
    Text { bytes: Vec<u8>, shown: String },
    Span(Duration),
    List(Vec<String>),
}

#[derive(Clone, Debug)]
pub struct Flags {
    vocabulary: Vec<Flag>,
    values: BTreeMap<&'static str, Value>,
    changed: BTreeSet<&'static str>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Operands {
    /// All operands in order, without `--`.
    pub all: Vec<Vec<u8>>,
    /// The number of operands before `--`, if there was one.
    pub before_dashes: Option<usize>,
}

impl Flags {
    /// Creates a parser for these flags and `--help`, all at their defaults.
    pub fn new(mut vocabulary: Vec<Flag>) -> Flags {
        vocabulary.push(HELP);
        let values = vocabulary.iter().map(|flag| {
            let value = flag.parse(flag.default_text().as_bytes());
            (flag.name, value.expect("the defaults are constants of their kind"))
        });
        Flags { values: values.collect(), vocabulary, changed: BTreeSet::new() }
    }

    pub fn parse(&mut self, args: &[Vec<u8>]) -> Result<Operands, FlagError> {
        let mut operands = Operands::default();
        let mut rest = args.iter();
        while let Some(arg) = rest.next() {
            match arg.as_slice() {
                b"--" => {
                    operands.before_dashes = Some(operands.all.len());
                    operands.all.extend(rest.by_ref().cloned());
                }
                [b'-', b'-', body @ ..] => self.long(body, &mut rest)?,
                [b'-', names @ ..] if !names.is_empty() => self.shorts(names, &mut rest)?,
                _ => operands.all.push(arg.clone()),
            }
        }
        // Resets `--help`, because the same flags may parse several lines.
        let wants_help = self.values.insert(HELP.name, Value::Switch(false));
        if matches!(wants_help, Some(Value::Switch(true))) {
            Err(FlagError::Help)
        } else {
            Ok(operands)
        }
    }

    /// Parses `--name`, `--name=value` and `--name value`.
    fn long<'a>(
        &mut self,
        body: &[u8],
        rest: &mut impl Iterator<Item = &'a Vec<u8>>,
    ) -> Result<(), FlagError> {
        if body.starts_with(b"-") || body.starts_with(b"=") {
            return Err(FlagError::Bad(format!(
                "bad flag syntax: --{}",
                holdfast_tls::secrets::argument(&shown(body))
            )));
        }
        let (name, given) = match body.iter().position(|byte| *byte == b'=') {
            Some(at) => (shown(&body[..at]), Some(&body[at + 1..])),
            None => (shown(body), None),
        };
        let Some(flag) = self.vocabulary.iter().find(|flag| flag.name == name).copied() else {
            let name = holdfast_tls::secrets::argument(&name);
            return Err(FlagError::Bad(format!("unknown flag: --{name}")));
        };
        let value = match given {
            Some(value) => value,
            None if flag.kind == Kind::Switch => b"true",
            None => {
                let missing = || FlagError::Bad(format!("flag needs an argument: --{name}"));
                rest.next().ok_or_else(missing)?
            }
        };
        self.set(flag.name, value).map_err(FlagError::Bad)
    }

    /// Parses `-w json`, `-wjson`, `-w=json`, and several switches after one dash.
    fn shorts<'a>(
        &mut self,
        names: &[u8],
        rest: &mut impl Iterator<Item = &'a Vec<u8>>,
    ) -> Result<(), FlagError> {
        let mut left = names;
        while let [letter, tail @ ..] = left {
            let letter = char::from(*letter);
            let found = self.vocabulary.iter().find(|flag| flag.short == Some(letter)).copied();
            let Some(flag) = found else {
                let left = holdfast_tls::secrets::argument(&shown(left));
                let unknown = format!("unknown shorthand flag: {letter:?} in -{left}");
                return Err(FlagError::Bad(unknown));
            };
            let (value, next): (&[u8], &[u8]) = match tail {
                [b'=', value @ ..] => (value, b""),
                _ if flag.kind == Kind::Switch => (b"true", tail),
                [] => {
                    let text = format!("flag needs an argument: {letter:?} in -{}", shown(left));
                    (rest.next().ok_or(FlagError::Bad(text))?, b"")
                }
                _ => (tail, b""),
            };
            self.set(flag.name, value).map_err(FlagError::Bad)?;
            left = next;
        }
        Ok(())
    }

    pub fn set(&mut self, name: &str, given: &[u8]) -> Result<(), String> {
        let flag = self.vocabulary.iter().find(|flag| flag.name == name).copied();
        let flag = flag.ok_or_else(|| format!("unknown flag: --{name}"))?;
        let value = flag.parse(given).map_err(|reason| {
            let short = flag.short.map(|letter| format!("-{letter}, ")).unwrap_or_default();
            let given = go_notation::quote_bytes(given);
            format!("invalid argument {given} for \"{short}--{name}\" flag: {reason}")
        })?;
        let again = self.changed.contains(flag.name);
        match (value, self.values.get_mut(flag.name)) {
            (Value::List(more), Some(Value::List(items))) if again => items.extend(more),
            (value, _) => {
                self.values.insert(flag.name, value);
            }
        }
        self.changed.insert(flag.name);
        Ok(())
    }

    /// The value of a flag, as Go prints it.
    pub fn printed(&self, name: &str) -> String {
        match self.values.get(name) {
            Some(Value::Switch(value)) => value.to_string(),
            Some(Value::Number(value)) => value.to_string(),
            Some(Value::Count(value)) => value.to_string(),
            Some(Value::Text { shown, .. }) => shown.clone(),
            Some(Value::Span(value)) => go_notation::duration(*value),
            Some(Value::List(items)) => format!("[{}]", items.join(",")),
            None => String::new(),
        }
    }

    pub fn changed(&self, name: &str) -> bool {
        self.changed.contains(name)
    }

    pub fn switch(&self, name: &str) -> bool {
        matches!(self.values.get(name), Some(Value::Switch(true)))
    }

    pub fn number(&self, name: &str) -> i64 {
        match self.values.get(name) {
            Some(Value::Number(number)) => *number,
            _ => 0,
        }
    }

    pub fn count(&self, name: &str) -> u64 {
        match self.values.get(name) {
            Some(Value::Count(count)) => *count,
            _ => 0,
        }
    }

    /// The value of a decimal flag, if it was given. The caller's type sets the range.
    pub fn decimal<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, String> {
        let text = self.text(name);
        let number =
            text.parse::<i128>().or_else(|_| go_notation::parse_int(text, 0).map(i128::from));
        let plain = number.map_or_else(|_| text.to_owned(), |number| number.to_string());
        let parsed = self.changed(name).then(|| plain.parse()).transpose();
        parsed.map_err(|why| invalid(name, text, why))
    }

    /// The value of a text flag as a path, unless it is empty.
    pub fn path(&self, name: &str) -> Option<&Path> {
        Some(Path::new(OsStr::from_bytes(self.bytes(name)))).filter(|path| *path != Path::new(""))
    }

    /// The value of a text flag, for messages and for comparisons with known words. Bytes that are
    /// not UTF-8 are replaced, so keys and passwords are read with [`Flags::bytes`].
    pub fn text(&self, name: &str) -> &str {
        match self.values.get(name) {
            Some(Value::Text { shown, .. }) => shown,
            _ => "",
        }
    }

    /// The value of a text flag, byte for byte.
    pub fn bytes(&self, name: &str) -> &[u8] {
        match self.values.get(name) {
            Some(Value::Text { bytes, .. }) => bytes,
            _ => b"",
        }
    }

    pub fn span(&self, name: &str) -> Duration {
        match self.values.get(name) {
            Some(Value::Span(span)) => *span,
            _ => Duration::ZERO,
        }
    }

    pub fn list(&self, name: &str) -> &[String] {
        match self.values.get(name) {
            Some(Value::List(items)) => items,
            _ => &[],
        }
    }
}

/// The message for a value that its command refuses.
pub(crate) fn invalid(name: &str, value: &str, why: impl Display) -> String {
    format!("invalid value '{value}' for '--{name}': {why}")
}

fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
