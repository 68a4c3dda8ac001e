//! Reads `--config-file`: etcd's settings in a YAML or JSON file, in place of all flags and
//! variables.
//!
//! `yaml.rs` has the syntax, and `keys.rs` the names of the keys.
//!
//! Laws:
//!  1. Every value that etcd accepts is accepted. A value may also have the form that its flag
//!     takes: `5s`, a list as one text, `"100"`.
//!  2. The error for a refused value names its file, line and key.
//!  3. A key without effect causes a warning, unless it has no value. etcd does not warn.
//!     `protections.rs` refuses such a key if it protects something.
//!  4. An item of a list is one value, even if it is empty or has a comma.
//!
//! Worked example: line 9 of `etcd.yml`, `client-cert-auth: ja` below `client-transport-security:`,
//! is refused with
//! `etcd.yml:9: client-transport-security.client-cert-auth: "ja" is not true or false`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::flags::{Flag, Kind, Support};
use super::protections::Lost;
use super::scan::{Values, check};
use super::{ConfigError, size, url, value};
use keys::Key;
use yaml::{Document, Setting, Value};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Origin {
    pub path: String,
    /// The line of each flag that the file sets.
    lines: BTreeMap<&'static str, usize>,
}

impl Origin {
    /// Adds to an error the file's line that sets the first flag named in the message.
    pub(super) fn explain(&self, mut error: ConfigError) -> ConfigError {
        let named = |flag: &str| {
            let (_, rest) = error.message.split_once(&format!("--{flag}"))?;
            let goes_on = |next: char| next.is_ascii_alphanumeric() || next == '-';
            (!rest.starts_with(goes_on)).then_some(rest.len())
        };
        let places = self.lines.iter().filter_map(|(flag, line)| Some((named(flag)?, line)));
        error.exit_code = 1;
        if let Some((_, line)) = places.max() {
            error.message = format!("{} ({}:{line})", error.message, self.path);
        }
        error
    }
}

/// The values that count, and the keys that do not.
pub(super) fn read(
    path: &str,
    bytes: io::Result<Vec<u8>>,
) -> Result<(Values, Vec<Lost>), ConfigError> {
    let text =
        text(bytes).map_err(|why| ConfigError::unfit(format!("--config-file {path}: {why}")))?;
    let document = yaml::parse(&text).map_err(|flaw| at(path, flaw.line, &flaw.what))?;
    let mut taken = FileSettings::default();
    for setting in &document.settings {
        taken
            .take(setting)
            .map_err(|why| at(path, setting.line, &format!("{}: {why}", shown(&setting.key))))?;
    }
    let mut warnings = taken.warnings(path);
    warnings.extend(document.repeated.iter().map(|twice| {
        format!(
            "{path}:{}: {} is also in line {}, whose value counts",
            twice.first, twice.key, twice.last
        )
    }));
    if let Some(line) = document.second {
        warnings.push(format!("{path}:{line}: a second document begins here, which is not read"));
    }
    warnings.truncate(WARNINGS_MAX);
    let origin = Some(Origin { path: path.to_owned(), lines: taken.lines });
    Ok((Values { warnings, origin, ..taken.values }, lost(path, &document)))
}

/// The keys that do not count, except those that only hold a value for an alias (`*a`).
fn lost(path: &str, document: &Document) -> Vec<Lost> {
    let (read, others): (Vec<_>, Vec<_>) = document.settings.iter().partition(|setting| {
        matches!(keys::find(&setting.key), Key::Flag(_) | Key::ClientCommonNames)
    });
    // An alias repeats a key with its original line.
    let source = |setting: &Setting| {
        setting.key.rsplit_once('.').map(|(_, last)| (setting.line, last.to_owned()))
    };
    let used: BTreeSet<_> = read.into_iter().filter_map(source).collect();
    let others = others.into_iter().filter(|it| source(it).is_none_or(|it| !used.contains(&it)));
    let all = others.chain(&document.unread);
    all.map(|Setting { key, line, value }| Lost {
        place: format!("{path}:{line}: {}", shown(key)),
        name: key.clone(),
        value: switch(&one_text(value)),
    })
    .collect()
}

fn text(bytes: io::Result<Vec<u8>>) -> Result<String, String> {
    let bytes = bytes.map_err(|error| format!("the file cannot be read: {error}"))?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(format!(
            "the file has {} bytes, at most {FILE_BYTES_MAX} are read",
            bytes.len()
        ));
    }
    let text = String::from_utf8(bytes);
    let text =
        text.map_err(|_| "the file is no text in UTF-8: save it in that encoding".to_owned())?;
    // Text from web pages can have no-break spaces.
    Ok(crate::without_byte_order_marks(&text).replace('\u{a0}', " "))
}

/// A key in a form that is safe to show in a message. An unquoted password can become part of a
/// key: `password:x: y` and `password: {x: y}`.
fn shown(key: &str) -> String {
    match key.split_once("password.") {
        Some((above, _)) => format!("{above}password"),
        None => holdfast_tls::secrets::argument(key),
    }
}

fn at(path: &str, line: usize, what: &str) -> ConfigError {
    ConfigError::unfit(format!("{path}:{line}: {what}"))
}

#[derive(Default)]
struct FileSettings {
    values: Values,
    lines: BTreeMap<&'static str, usize>,

    /// Values under old names, which count only if the new name is not given.
    renamed: Vec<(&'static Flag, String, usize)>,
    dead: Vec<String>,
    warnings_by_line: Vec<(usize, String)>,
}

impl FileSettings {
    fn take(&mut self, setting: &Setting) -> Result<(), String> {
        let Setting { key, line, value } = setting;
        if *value == Value::Nothing {
            return Ok(());
        }
        match keys::find(key) {
            Key::Flag(flag) => self.take_flag(flag, setting)?,
            Key::Renamed(flag) => match text_of(flag, value) {
                Ok(Some(text)) if flag.standing == Support::Served => {
                    self.renamed.push((flag, text, *line));
                }
                _ => self.dead.push(format!("{key} (line {line})")),
            },
            Key::ClientCommonNames => {
                self.values.client_common_names = match value {
                    Value::List(items) => items.clone(),
                    _ => one_text(value).split(',').map(|name| name.trim().to_owned()).collect(),
                };
            }
            Key::DiscoveryAuthToken => self.values.discovery_auth_token = one_text(value),
            Key::DiscoveryServerName => self.values.discovery_server_name = one_text(value),
            Key::Elsewhere(other) => {
                self.warn(
                    *line,
                    format!("{key} has no effect here, as in etcd: its key is {other}"),
                );
            }
            Key::Unserved(why) => self.warn(*line, format!("{key} has no effect here: {why}")),
            Key::Dead => self.dead.push(format!("{key} (line {line})")),
            Key::Unknown => {
                for above in key.match_indices('.').map(|(at, _)| &key[..at]) {
                    match keys::find(above) {
                        Key::Flag(flag) => return Err(format!("{above} takes {}", wanted(flag))),
                        Key::ClientCommonNames => return Err(format!("{above} takes {A_LIST}")),
                        _ => {}
                    }
                }
                if keys::has_keys_below(key) {
                    return Err(
                        "this key takes other keys, in lines that begin with more spaces".into()
                    );
                }
                let meant = keys::nearest(key).map(|key| format!(": did you mean {key}?"));
                let meant = meant.unwrap_or_default();
                let key = shown(key);
                self.warn(*line, format!("the unknown key {key} is ignored, as by etcd{meant}"));
            }
        }
        Ok(())
    }

    fn warn(&mut self, line: usize, what: String) {
        self.warnings_by_line.push((line, what));
    }

    fn take_flag(&mut self, flag: &'static Flag, setting: &Setting) -> Result<(), String> {
        if let Value::List(items) = &setting.value
            && takes_list(flag)
        {
            let mut items = items.clone();
            if flag.kind == Kind::Urls {
                items.retain(|url| !url.is_empty());
                url::list(&items.iter().map(String::as_str).collect::<Vec<_>>())?;
            }
            if items.is_empty() {
                return Ok(());
            }
            self.values.lists.insert(flag.name, items);
        } else {
            let Some(text) = text_of(flag, &setting.value)? else { return Ok(()) };
            self.values.set(flag, &text);
        }
        if let Some(line) = self.lines.insert(flag.name, setting.line).filter(|_| flag.is_own) {
            let warning = format!("{} replaces the same setting in line {line}", setting.key);
            self.warn(setting.line, warning);
        }
        Ok(())
    }

    /// Adopts the values given under old names, and returns the warnings. Each value without effect
    /// gets its own warning, but the keys that etcd 3.7 also ignores share one.
    fn warnings(&mut self, path: &str) -> Vec<String> {
        for (flag, text, line) in std::mem::take(&mut self.renamed) {
            if self.lines.contains_key(flag.name) {
                self.dead.push(format!("experimental-{} (line {line})", flag.name));
                continue;
            }
            self.warn(line, format!("experimental-{0} is now {0}, and is read as that", flag.name));
            self.lines.insert(flag.name, line);
            self.values.set(flag, &text);
        }
        let located =
            self.warnings_by_line.iter().map(|(line, what)| format!("{path}:{line}: {what}"));
        let mut warnings: Vec<String> = located.collect();
        if !self.dead.is_empty() {
            let dead = self.dead.join(", ");
            warnings.push(format!("{path}: these keys have no effect, as in etcd 3.7: {dead}"));
        }
        warnings
    }
}

/// A value in the form that its flag takes; `None` if it means the default.
fn text_of(flag: &'static Flag, value: &Value) -> Result<Option<String>, String> {
    let text = match value {
        Value::Nothing => return Ok(None),
        Value::List(items) if items.is_empty() => return Ok(None),
        Value::List(_) => return Err(format!("this key takes {}", wanted(flag))),
        Value::Text(text) => match flag.kind {
            Kind::Duration if text.is_empty() => return Ok(None),
            Kind::Switch => switch(text),
            Kind::Count | Kind::Signed => whole(text),
            Kind::Duration
                if whole(text).bytes().all(|byte| byte.is_ascii_digit() || byte == b'-') =>
            {
                format!("{}ns", whole(text))
            }
            _ => text.clone(),
        },
    };
    let is_default = match flag.kind {
        Kind::State | Kind::Urls => text.is_empty(),
        _ => flag.name == "self-signed-cert-validity" && text == "0",
    };
    if is_default {
        return Ok(None);
    }
    if let Err(why) = check(flag, &text) {
        return Err(match flag.kind {
            Kind::Urls => why,
            _ if size::is_bytes(flag.name) => {
                format!("{:?} is not {}: {why}", one_text(value), wanted(flag))
            }
            _ => format!("{:?} is not {}", one_text(value), wanted(flag)),
        });
    }
    Ok(Some(text))
}

fn one_text(value: &Value) -> String {
    match value {
        Value::Nothing => String::new(),
        Value::Text(text) => text.clone(),
        Value::List(items) => items.join(","),
    }
}

fn takes_list(flag: &Flag) -> bool {
    flag.kind == Kind::Urls || LISTS.contains(&flag.name)
}

fn wanted(flag: &Flag) -> &'static str {
    match flag.kind {
        _ if takes_list(flag) => A_LIST,
        _ if size::is_bytes(flag.name) => "a valid size",
        Kind::Text => "one text",
        Kind::Switch => "true or false",
        Kind::Count => "a whole number that is not negative",
        Kind::Signed => "a whole number",
        Kind::Duration => "a duration: nanoseconds, or a text such as 5s",
        Kind::Urls => "a list of URLs",
        Kind::State => "new or existing",
        Kind::Stage => "write-only, write-only-skip-check, write-only-drop-data or gone",
    }
}

/// YAML 1.1, which etcd reads, has more words for true and false than Go.
fn switch(text: &str) -> String {
    let known = match text.to_ascii_lowercase().as_str() {
        "yes" | "y" | "on" => "true",
        "no" | "n" | "off" => "false",
        _ => text,
    };
    known.to_owned()
}

/// Brings a whole number into the form that flags take. Programs write large numbers as
/// `8.589934592e+09`, and people put spaces around them. YAML also allows a plus sign.
fn whole(text: &str) -> String {
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text);
    let exact = |number: &f64| number.fract() == 0.0 && number.abs() < 9e15;
    match text.parse::<f64>().ok().filter(exact) {
        Some(number) if text.contains(['.', 'e', 'E']) && value::signed(text).is_err() => {
            format!("{number:.0}")
        }
        _ => text.to_owned(),
    }
}

const A_LIST: &str = "a list, or one text with commas";

/// Flags whose values can be lists in a file, in addition to lists of URLs.
const LISTS: [&str; 9] = [
    "cipher-suites",
    "client-cert-allowed-hostname",
    "cors",
    "discovery-endpoints",
    "host-whitelist",
    "initial-cluster",
    "log-outputs",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
];

/// The largest file that is read: a hundred times the size of one with every key and its
/// explanation.
const FILE_BYTES_MAX: usize = 1 << 20;

const WARNINGS_MAX: usize = 50;

pub(super) mod keys;
#[cfg(test)]
mod tests;
pub(super) mod yaml;
