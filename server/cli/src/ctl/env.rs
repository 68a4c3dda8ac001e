//! Reads the variables `ETCDCTL_*`, which set global flags.
//!
//! Laws: 1. a flag and its variable together are an error, whatever their values; 2. an unknown
//! `ETCDCTL_*` only causes a warning; 3. an empty variable counts as not set, and one whose value
//! is malformed leaves the default, as in etcdctl.
//!
//! Worked example: `ETCDCTL_DIAL_TIMEOUT=3s` sets `--dial-timeout`, unless the flag is given too.

use holdfast_client::exit::Exit;

use super::Variable;
use super::command_line::Invocation;

const PREFIX: &str = "ETCDCTL_";

/// The flags whose defaults `HOLDFAST_DEFAULT_*` replaces. A pod sets these variables for
/// `kubectl exec`. `ETCDCTL_*` would not do, because it conflicts with an explicit flag (law 1).
const DEFAULTED: [&str; 4] = ["endpoints", "cacert", "cert", "key"];

/// Sets flags from the environment. Returns the warnings to print.
pub fn apply(invocation: &mut Invocation, env: &[Variable]) -> Result<Vec<String>, Exit> {
    let mut warnings = Vec::new();
    let inherited = invocation.inherited.clone();
    for (name, value) in env {
        // A lossy conversion is safe, because all meaningful names are ASCII.
        let name = String::from_utf8_lossy(name);
        if !name.starts_with(PREFIX) {
            continue;
        }
        match inherited.iter().find(|flag| name == variable(flag)) {
            Some(flag) if invocation.flags.changed(flag) => return Err(Exit::conflict(&name)),
            Some(_) if value.is_empty() => {}
            Some(flag) => drop(invocation.flags.set(flag, value)),
            None if SILENT.contains(&name.as_ref()) => {}
            None => {
                let value = String::from_utf8_lossy(value);
                warnings.push(format!("{name}={}", holdfast_tls::secrets::value(&name, &value)));
            }
        }
    }
    for flag in DEFAULTED {
        let default = value(env, &format!("HOLDFAST_DEFAULT_{}", flag.to_uppercase()));
        if !default.is_empty() && !invocation.flags.changed(flag) {
            drop(invocation.flags.set(flag, default));
        }
    }
    Ok(warnings)
}

/// The value of a variable; empty if there is none.
pub fn value<'a>(env: &'a [Variable], wanted: &str) -> &'a [u8] {
    let found = env.iter().find(|(name, _)| name == wanted.as_bytes());
    found.map_or(b"", |(_, value)| value)
}

pub fn variable(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_uppercase().replace('-', "_"))
}

/// Variables that cause no warning. `watch` reads two of them. Users still set `ETCDCTL_API`, which
/// chose between the two interfaces of old versions.
const SILENT: [&str; 3] = ["ETCDCTL_API", "ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];
