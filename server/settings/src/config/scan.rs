//! Reads arguments and variables into one value for each flag, and checks the type of each value.
//!
//! `config.rs` checks whether the values fit together.
//!
//! Worked example: `--pre-vote false` switches pre-vote on, as in every Go program. The argument
//! `false` remains, and is refused as `"false" is not a valid flag`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use holdfast_tls::secrets;

use super::file::{self, Origin};
use super::flags::{self, FLAGS, Flag, Kind, NEVER_EMPTY, Support, ZERO_IS_DEFAULT, removed};
use super::protections::{self, Lost};
use super::sections::cluster;
use super::url::{self, MemberUrl};
use super::{ConfigError, Machine, size, value};

pub(super) enum Scanned {
    Help,
    Version,
    /// Anything else: start a member with these values.
    Values(Values),
}

/// The value of each flag that was given. Each value is well-formed for its type.
#[derive(Default)]
pub(super) struct Values {
    pub(super) given: BTreeMap<&'static str, String>,
    /// The values that a file gives as lists. Their items may contain commas.
    pub(super) lists: BTreeMap<&'static str, Vec<String>>,
    pub warnings: Vec<String>,
    /// The configuration file that all values come from, if there is one.
    pub origin: Option<Origin>,
    /// The common names that clients' certificates may have. Only a file can set them.
    pub client_common_names: Vec<String>,
    /// A token for the discovery service, in place of a user. Only a file can set it.
    pub discovery_auth_token: String,
    /// The name that the discovery service's certificate must have. Only a file can set it.
    pub discovery_server_name: String,
}

/// Reads the arguments and then the variables, or instead the file that they name.
pub(super) fn scan(
    args: &[String],
    env: &[(String, String)],
    machine: &Machine<'_>,
) -> Result<Scanned, ConfigError> {
    if args.first().is_some_and(|word| word == "help") {
        return help(args.get(1));
    }
    let mut values = Values::default();
    let mut at = 0;
    while let Some((name, inline)) = args.get(at).map(|arg| split(arg)).transpose()?.flatten() {
        at += 1;
        if matches!(name, "h" | "help") {
            return Ok(Scanned::Help);
        }
        let flag = known(name, &mut values.warnings)?;
        let value = match inline {
            Some(value) => value,
            None if flag.kind == Kind::Switch => "true",
            None => {
                at += 1;
                let value = args.get(at - 1).map(String::as_str);
                value.ok_or_else(|| usage(format!("flag needs an argument: -{name}")))?
            }
        };
        values.set_argument(flag, value)?;
    }
    // A bare `--` ends the flags.
    at += usize::from(args.get(at).is_some_and(|arg| arg == "--"));
    if let Some(stray) = args.get(at) {
        return Err(stray_argument(stray, &args[..at]));
    }
    if values.switch("version") {
        return Ok(Scanned::Version);
    }
    let mut lost = values.lost(env);
    match values.file(env) {
        Some(path) => {
            let (file, keys) = file::read(&path, (machine.read)(Path::new(&path)))?;
            values = values.replaced_by(file);
            lost.extend(keys);
        }
        None => values.read_environment(env)?,
    }
    protections::check(&values, &lost)?;
    values.warn_of_flags();
    Ok(Scanned::Values(values))
}

/// Answers `help`. The tools and the proxies answer for their own topics.
fn help(topic: Option<&String>) -> Result<Scanned, ConfigError> {
    match topic.filter(|topic| !topic.starts_with('-') && *topic != "help") {
        None => Ok(Scanned::Help),
        Some(topic) => Err(ConfigError::unfit(format!(
            "unknown help topic {:?}: the topics are ctl, util, gateway, grpc-proxy and test-cluster",
            secrets::argument(topic)
        ))),
    }
}

/// The name of a flag and the value after `=`; `None` if the argument is no flag.
fn split(arg: &str) -> Result<Option<(&str, Option<&str>)>, ConfigError> {
    let Some(name) = arg.strip_prefix('-').filter(|rest| !rest.is_empty()) else {
        return Ok(None);
    };
    let name = name.strip_prefix('-').unwrap_or(name);
    if name.is_empty() {
        return Ok(None);
    }
    if name.starts_with('-') || name.starts_with('=') {
        return Err(usage(format!("bad flag syntax: {}", secrets::argument(arg))));
    }
    Ok(Some(match name.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (name, None),
    }))
}

/// The flag with this name, or with this old name from etcd 3.6, which manifests still use.
fn known(name: &str, warnings: &mut Vec<String>) -> Result<&'static Flag, ConfigError> {
    if let Some(flag) = flags::find(name) {
        return Ok(flag);
    }
    if let Some(flag) = removed::renamed(name) {
        warnings.push(format!("--{name} is now --{}, and is read as that", flag.name));
        return Ok(flag);
    }
    match removed::removed_in(name) {
        Some((version, advice)) => {
            Err(usage(format!("flag -{name} was removed from etcd in {version}: {advice}")))
        }
        None => {
            let meant = flags::nearest_flag(name);
            let meant = meant.map(|meant| format!(": did you mean --{meant}?"));
            let meant = meant.unwrap_or_default();
            let name = secrets::argument(name);
            Err(usage(format!("flag provided but not defined: -{name}{meant}")))
        }
    }
}

/// Checks that a value has the flag's type. The error texts are the same as in Go.
pub(super) fn check(flag: &Flag, value: &str) -> Result<(), String> {
    match flag.kind {
        // etcd does not look at the values of flags that it ignores.
        _ if flag.standing == Support::Ignored => Ok(()),
        Kind::Text => Ok(()),
        // A switch may have the default `auto`.
        Kind::Switch if value == flag.default => Ok(()),
        Kind::Switch => value::switch(value).map(drop),
        Kind::Count if size::is_bytes(flag.name) => value::check_size(value, value::count),
        Kind::Signed if size::is_bytes(flag.name) => value::check_size(value, value::signed),
        Kind::Count => value::count(value).map(drop),
        Kind::Signed => value::signed(value).map(drop),
        Kind::Duration => value::duration_ns(value).map(drop),
        Kind::State if cluster::is_state(value) => Ok(()),
        Kind::State => Err("invalid value, use new or existing".into()),
        Kind::Stage if flags::STAGES.contains(&value) => Ok(()),
        Kind::Stage => Err(format!("invalid value {value:?}")),
        Kind::Urls => url::list(&value::list(value)).map(drop),
    }
}

/// Strips a plus sign from `--max-learners`, the only count that etcd parses as a signed number.
fn unsigned<'a>(flag: &Flag, value: &'a str) -> &'a str {
    value.strip_prefix('+').filter(|_| flag.name == "max-learners").unwrap_or(value)
}

/// Whether a flag without effect is empty or has its default value, so that no warning is needed.
/// Templates leave many flags empty.
pub(super) fn asks_for_nothing(flag: &Flag, value: &str) -> bool {
    match flag.kind {
        Kind::Switch => value::switch(value) == value::switch(flag.default),
        Kind::Count => value::count(value) == value::count(flag.default),
        Kind::Duration => match value::duration_ns(value) {
            Ok(0) if ZERO_IS_DEFAULT.contains(&flag.name) => true,
            asked => asked == value::duration_ns(flag.default),
        },
        _ if value.is_empty() => !NEVER_EMPTY.contains(&flag.name),
        _ => value == flag.default,
    }
}

fn usage(message: String) -> ConfigError {
    ConfigError::usage(format!("{message}\nRun 'holdfast --help' for the flags that are served."))
}

fn malformed(flag: &Flag, value: &str, error: &str) -> String {
    match flag.kind {
        Kind::Switch => format!("invalid boolean value {value:?} for -{}: {error}", flag.name),
        _ => format!("invalid value {value:?} for flag -{}: {error}", flag.name),
    }
}

fn invalid(variable: &str, value: &str, error: &str) -> ConfigError {
    ConfigError::unfit(format!("invalid value {value:?} for {variable}: {error}"))
}

fn stray_argument(stray: &str, before: &[String]) -> ConfigError {
    // A stray argument may be part of a password that has a space, so do not quote it then.
    let flag = before.iter().rev().find(|word| word.starts_with('-'));
    let flag = flag.and_then(|flag| flag.split('=').next());
    let stray = secrets::argument(stray);
    match flag {
        Some(flag) if secrets::is_secret_name(flag) || flag.ends_with("-user") => {
            ConfigError::unfit(format!(
                "the argument after the value of {flag} is not a valid flag"
            ))
        }
        _ if before.is_empty() => ConfigError::unfit(format!(
            "{stray:?} is not a valid flag: the first word may be ctl, util, gateway, grpc-proxy or test-cluster, and --help lists the flags"
        )),
        _ => ConfigError::unfit(format!("{stray:?} is not a valid flag")),
    }
}

impl Values {
    /// Takes pairs of a flag's name and its value, with the checks of a command line.
    pub(super) fn of<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Values, ConfigError> {
        let mut values = Values::default();
        for (name, value) in pairs {
            values.set_argument(flags::find(name).expect("the flag is in the table"), value)?;
        }
        Ok(values)
    }

    fn set_argument(&mut self, flag: &'static Flag, value: &str) -> Result<(), ConfigError> {
        let value = unsigned(flag, value);
        check(flag, value).map_err(|error| usage(malformed(flag, value, &error)))?;
        self.set(flag, value);
        Ok(())
    }

    /// Sets a value that [`check`] has accepted.
    pub(super) fn set(&mut self, flag: &'static Flag, value: &str) {
        // An empty list of URLs changes nothing, as in etcd. Neither does an empty text for one of
        // Holdfast's own flags with the default `auto`.
        if value.is_empty() && (flag.kind == Kind::Urls || flag.default == "auto") {
            self.given.entry(flag.name).or_insert_with(|| flag.default.to_owned());
            return;
        }
        let is_size = flag.kind != Kind::Text && size::is_bytes(flag.name);
        self.given
            .insert(flag.name, if is_size { size::expanded(value) } else { value.to_owned() });
    }

    /// The flags and variables that do not count: all beside a file, and otherwise unknown variables.
    fn lost(&self, env: &[(String, String)]) -> Vec<Lost> {
        let has_file = self.file(env).is_some();
        let flags = self.given.iter().filter(|_| has_file);
        let flags = flags.map(|(name, value)| (format!("--{name}"), *name, value));
        let variables = env.iter().filter(|(variable, _)| {
            has_file || flags::of_variable(variable).is_none_or(|name| flags::find(&name).is_none())
        });
        let variables = variables.filter_map(|(variable, value)| {
            Some((variable.clone(), variable.strip_prefix("ETCD_")?, value))
        });
        let lost = flags.chain(variables).map(|(place, name, value)| Lost {
            place,
            name: name.replace('_', "-"),
            value: value.clone(),
        });
        lost.collect()
    }

    /// The path of the file that replaces flags and variables.
    fn file(&self, env: &[(String, String)]) -> Option<String> {
        let variable = env.iter().find(|(name, _)| name == "ETCD_CONFIG_FILE");
        let by_variable = variable.map(|(_, path)| path.as_str());
        let path = Some(self.text("config-file")).filter(|path| !path.is_empty()).or(by_variable);
        path.filter(|path| !path.is_empty()).map(str::to_owned)
    }

    /// The values of a file, with a warning about the flags that the file replaces.
    fn replaced_by(self, mut file: Values) -> Values {
        let mut lost = Vec::new();
        for (name, value) in self.given {
            if FOR_THE_PROCESS.contains(&name) {
                file.given.entry(name).or_insert(value);
            } else if name != "config-file" && name != "version" {
                lost.push(format!("--{name}"));
            }
        }
        if !lost.is_empty() {
            let lost = lost.join(", ");
            file.warnings
                .push(format!("{lost}: without effect, because --config-file replaces all flags"));
        }
        file
    }

    fn read_environment(&mut self, env: &[(String, String)]) -> Result<(), ConfigError> {
        let by_flag: BTreeSet<&str> = self.given.keys().copied().collect();
        let (mut used, mut old) = (Vec::new(), Vec::new());
        let given =
            env.iter().filter(|(name, value)| name.starts_with("ETCD_") && !value.is_empty());
        for (variable, value) in given {
            let name = flags::of_variable(variable).unwrap_or_default();
            if let Some(flag) = removed::renamed(&name) {
                old.push((flag, variable, value));
                continue;
            }
            match flags::find(&name) {
                None => self.warnings.push(unknown_variable(variable)),
                Some(flag) if flag.name == "version" => {
                    self.warnings.push(format!("environment variable {variable} is ignored"));
                }
                Some(flag) if by_flag.contains(flag.name) => {
                    return Err(ConfigError {
                        message: format!("{CONFLICT}: {variable}"),
                        exit_code: 1,
                    });
                }
                Some(flag) => used.push((flag, variable, value)),
            }
        }
        for &(flag, variable, value) in &used {
            let differs = |other: &&(&Flag, _, _)| {
                other.0.name == flag.name && other.1 != variable && other.2 != value
            };
            if let Some((_, other, _)) = used.iter().find(differs) {
                let message =
                    format!("{variable} and {other} are one setting, and differ: unset one");
                return Err(ConfigError::unfit(message));
            }
            let value = unsigned(flag, value);
            check(flag, value).map_err(|error| invalid(variable, value, &error))?;
            self.set(flag, value);
        }
        for (flag, variable, value) in old {
            self.take_old(flag, variable, value);
        }
        Ok(())
    }

    /// Reads a variable that has its old name from etcd 3.6. etcd 3.7 ignores such a variable, so a
    /// bad value only causes a warning.
    fn take_old(&mut self, flag: &'static Flag, variable: &str, value: &str) {
        let new = flags::variable(flag.name);
        let why = match check(flag, value) {
            _ if self.given.contains_key(flag.name) => format!("--{} or {new} is set", flag.name),
            Err(error) => format!("invalid value {value:?}: {error}"),
            Ok(()) => {
                self.warnings.push(format!("{variable} is now {new}, and is read as that"));
                return self.set(flag, value);
            }
        };
        self.warnings.push(format!("{variable} has no effect, as in etcd 3.7: {why}"));
    }

    /// One line for each flag that is accepted without effect.
    fn warn_of_flags(&mut self) {
        for flag in FLAGS.iter().filter(|flag| self.given.contains_key(flag.name)) {
            let deprecated = flags::DEPRECATED.iter().find(|(name, _)| *name == flag.name);
            if let Some((_, sentence)) = deprecated {
                self.warnings.push((*sentence).to_owned());
                continue;
            }
            match flag.standing {
                Support::Accepted if asks_for_nothing(flag, self.text(flag.name)) => {}
                Support::Accepted => self
                    .warnings
                    .push(format!("--{} is accepted and has no effect: {}", flag.name, flag.help)),
                Support::Ignored => self.warnings.push(format!(
                    "--{} is no longer supported and ignored, as by etcd",
                    flag.name
                )),
                Support::Served => {}
            }
        }
    }

    /// Whether a flag or its variable was given.
    pub(super) fn is_given(&self, name: &str) -> bool {
        self.given.contains_key(name) || self.lists.contains_key(name)
    }

    /// The value given, or the default. A flag that takes a list is read with [`Values::list`].
    pub(super) fn text(&self, name: &str) -> &str {
        self.given.get(name).map_or_else(|| default(name), String::as_str)
    }

    /// Whether a flag has its default value, given or not.
    pub(super) fn is_default(&self, name: &str) -> bool {
        self.list(name) == value::list(default(name))
    }

    pub(super) fn switch(&self, name: &str) -> bool {
        value::switch(self.text(name)).expect(CHECKED)
    }

    pub(super) fn count(&self, name: &str) -> u64 {
        value::count(self.text(name)).expect(CHECKED)
    }

    /// A number; 0 means the default, as in etcd.
    pub(crate) fn count_above_zero(&self, name: &str) -> u64 {
        match self.count(name) {
            0 => value::count(default(name)).expect(CHECKED),
            given => given,
        }
    }

    pub(super) fn size(&self, name: &str) -> usize {
        usize::try_from(self.count(name)).unwrap_or(usize::MAX)
    }

    pub(super) fn signed(&self, name: &str) -> i64 {
        value::signed(self.text(name)).expect(CHECKED)
    }

    pub(crate) fn duration_ns(&self, name: &str) -> i64 {
        value::duration_ns(self.text(name)).expect(CHECKED)
    }

    /// The items of a file's list, or of a text with commas.
    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        match self.lists.get(name) {
            Some(items) => items.iter().map(String::as_str).collect(),
            None => value::list(self.text(name)),
        }
    }

    pub(super) fn urls(&self, name: &str) -> Vec<MemberUrl> {
        url::list(&self.list(name)).expect(CHECKED)
    }
}

fn unknown_variable(variable: &str) -> String {
    let name = variable.trim_start_matches("ETCD_").replace('_', "-");
    let meant = flags::nearest_flag(&name).map(flags::variable);
    let meant = meant.map(|meant| format!(": did you mean {meant}?")).unwrap_or_default();
    format!("unrecognized environment variable {variable}{meant}")
}

/// Flags that apply even with `--config-file`, as in etcd.
const FOR_THE_PROCESS: [&str; 2] = ["raft-read-timeout", "raft-write-timeout"];

fn default(name: &str) -> &'static str {
    flags::find(name).expect("the flag is in the table").default
}

const CHECKED: &str = "check() and a test of the defaults accept only what parses";

const CONFLICT: &str = "conflicting environment variable is shadowed by corresponding command-line \
                        flag (either unset environment variable or disable flag))";

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::config::tests::run_with;

    /// etcd 3.7 does not read the old variables. So they must neither prevent a start nor replace
    /// the values of the new ones.
    #[test]
    fn a_variable_of_etcd_3_6_is_used_only_if_no_flag_or_new_variable_is_set() {
        const OLD: &str = "ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL";
        const NEW: &str = "ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL";
        for (args, env, seconds, warning) in [
            (&[][..], &[(OLD, "5s")][..], 5, "is read as that"),
            (&[], &[(OLD, "5s"), (NEW, "7s")], 7, "has no effect, as in etcd 3.7"),
            (&[], &[(NEW, "7s"), (OLD, "5s")], 7, "has no effect, as in etcd 3.7"),
            (&["--watch-progress-notify-interval=9s"], &[(OLD, "5s")], 9, "has no effect"),
            (&[], &[(OLD, "soon")], 600, "has no effect, as in etcd 3.7: invalid value \"soon\""),
        ] {
            let config = run_with(args, env);
            assert_eq!(config.watch_progress_interval.as_secs(), seconds, "{args:?} {env:?}");
            assert!(config.warnings[0].contains(warning), "{:?}", config.warnings);
        }
        let both =
            [("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "1h"), ("ETCD_CORRUPT_CHECK_TIME", "2h")];
        assert_eq!(run_with(&[], &both).hash_checks.every, Some(Duration::from_secs(7200)));
    }
}
