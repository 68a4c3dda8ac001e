//! The keys of a configuration file, and the flags that they set.
//!
//! A key has the name of its flag, unless etcd puts it below another key ([`NESTED`]). So a new
//! flag in the table (`flags.rs`) gets a key and a variable, too.
//!
//! Worked example: `peer-transport-security.cert-file` is `--peer-cert-file`. `peer-cert-file` at
//! the top of a file has no effect, as in etcd, and causes a warning.

use crate::config::flags;
use crate::config::flags::{FLAGS, Flag, Support, removed};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Key {
    Flag(&'static Flag),
    /// The key is the name that this flag had in etcd 3.6.
    Renamed(&'static Flag),
    /// The common names that clients' certificates may have. There is no flag for them.
    ClientCommonNames,
    /// A token for the discovery service, in place of a user. There is no flag for it.
    DiscoveryAuthToken,
    /// The name that the discovery service's certificate must have. There is no flag for it.
    DiscoveryServerName,
    /// The key has no effect. A file sets the flag of this name with the given key instead.
    Elsewhere(&'static str),
    /// The key has no effect here, for this reason.
    Unserved(&'static str),
    /// The key has no effect, neither here nor in etcd 3.7.
    Dead,
    /// etcd does not know the key.
    Unknown,
}

/// The meaning of a key, in upper or lower case.
pub(crate) fn find(key: &str) -> Key {
    let key = key.to_ascii_lowercase();
    match key.as_str() {
        CLIENT_COMMON_NAMES => return Key::ClientCommonNames,
        "discovery-config.client.auth.token" => return Key::DiscoveryAuthToken,
        "discovery-config.client.secure.server-name" => return Key::DiscoveryServerName,
        _ => {}
    }
    if let Some((_, flag)) = NESTED.iter().find(|(nested, _)| *nested == key) {
        return Key::Flag(flags::find(flag).expect("a test finds them all"));
    }
    if let Some((_, why)) = UNSERVED.iter().find(|(unserved, _)| *unserved == key) {
        return Key::Unserved(why);
    }
    if let Some((nested, _)) = NESTED.iter().find(|(_, flag)| *flag == key) {
        return Key::Elsewhere(nested);
    }
    if let Some(flag) = removed::renamed(&key) {
        return Key::Renamed(flag);
    }
    match flags::find(&key) {
        Some(flag) if is_key(flag) => Key::Flag(flag),
        Some(_) => Key::Dead,
        None if DEAD.contains(&key.as_str()) || removed::removed_in(&key).is_some() => Key::Dead,
        None => Key::Unknown,
    }
}

/// The key of a flag, if a file can set it.
pub(crate) fn of(flag: &Flag) -> Option<&'static str> {
    let nested = NESTED.iter().find(|(_, name)| *name == flag.name).map(|(key, _)| *key);
    let own = FLAGS.iter().find(|other| other.name == flag.name && is_key(other));
    nested.or(own.map(|flag| flag.name))
}

pub(crate) fn has_keys_below(key: &str) -> bool {
    let key = format!("{}.", key.to_ascii_lowercase());
    NESTED.iter().any(|(nested, _)| nested.starts_with(&key))
}

/// The most similar key, if any is similar.
pub(crate) fn nearest(key: &str) -> Option<&'static str> {
    flags::nearest(key, FLAGS.iter().filter_map(of))
}

/// Whether a file can use the flag's name as a key. Not for flags in [`NESTED`].
fn is_key(flag: &Flag) -> bool {
    flag.standing != Support::Ignored
        && !FLAGS_ALONE.contains(&flag.name)
        && removed::renamed(flag.name).is_none()
}

/// The key with the common names that clients' certificates may have. There is no flag for them.
pub(crate) const CLIENT_COMMON_NAMES: &str = "client-transport-security.allowed-cn";

/// Flags that no file can set.
const FLAGS_ALONE: [&str; 4] = ["config-file", "version", "discovery-fallback", "v2-deprecation"];

/// Keys that have no flag, and no effect here.
const DEAD: [&str; 2] =
    ["client-transport-security.skip-client-san-verification", "grpc-additional-server-options"];

/// Keys of etcd that have no flag, and why they have no effect here.
const UNSERVED: &[(&str, &str)] = &[
    ("discovery-config.client.max-request-bytes", "a member registers with small requests"),
    ("discovery-config.client.max-recv-bytes", "a list of members is short"),
];

/// Keys below other keys, and their flags.
const NESTED: &[(&str, &str)] = &[
    ("client-transport-security.cert-file", "cert-file"),
    ("client-transport-security.key-file", "key-file"),
    ("client-transport-security.client-cert-file", "client-cert-file"),
    ("client-transport-security.client-key-file", "client-key-file"),
    ("client-transport-security.client-cert-auth", "client-cert-auth"),
    ("client-transport-security.trusted-ca-file", "trusted-ca-file"),
    ("client-transport-security.auto-tls", "auto-tls"),
    ("client-transport-security.allowed-hostname", "client-cert-allowed-hostname"),
    ("peer-transport-security.cert-file", "peer-cert-file"),
    ("peer-transport-security.key-file", "peer-key-file"),
    ("peer-transport-security.client-cert-file", "peer-client-cert-file"),
    ("peer-transport-security.client-key-file", "peer-client-key-file"),
    ("peer-transport-security.client-cert-auth", "peer-client-cert-auth"),
    ("peer-transport-security.trusted-ca-file", "peer-trusted-ca-file"),
    ("peer-transport-security.auto-tls", "peer-auto-tls"),
    ("peer-transport-security.allowed-cn", "peer-cert-allowed-cn"),
    ("peer-transport-security.allowed-hostname", "peer-cert-allowed-hostname"),
    ("peer-transport-security.skip-client-san-verification", "peer-skip-client-san-verification"),
    ("socket-options.reuse-port", "socket-reuse-port"),
    ("socket-options.reuse-address", "socket-reuse-address"),
    ("discovery-config.token", "discovery-token"),
    ("discovery-config.client.endpoints", "discovery-endpoints"),
    ("discovery-config.client.dial-timeout", "discovery-dial-timeout"),
    ("discovery-config.client.request-timeout", "discovery-request-timeout"),
    ("discovery-config.client.keepalive-time", "discovery-keepalive-time"),
    ("discovery-config.client.keepalive-timeout", "discovery-keepalive-timeout"),
    ("discovery-config.client.secure.insecure-transport", "discovery-insecure-transport"),
    (
        "discovery-config.client.secure.insecure-skip-tls-verify",
        "discovery-insecure-skip-tls-verify",
    ),
    ("discovery-config.client.secure.cert", "discovery-cert"),
    ("discovery-config.client.secure.key", "discovery-key"),
    ("discovery-config.client.secure.cacert", "discovery-cacert"),
    ("discovery-config.client.auth.username", "discovery-user"),
    ("discovery-config.client.auth.password", "discovery-password"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_that_a_file_can_set_is_found_by_its_key() {
        for (key, flag) in NESTED {
            assert!(flags::find(flag).is_some(), "{key} stands for --{flag}");
        }
        for flag in FLAGS {
            let Some(key) = of(flag) else { continue };
            for key in [key.to_owned(), key.to_uppercase()] {
                match find(&key) {
                    Key::Flag(found) => assert_eq!(found.name, flag.name),
                    other => panic!("{key}: {other:?}"),
                }
            }
        }
    }

    #[test]
    fn misplaced_dead_renamed_and_unknown_keys_are_told_apart() {
        assert!(matches!(find("cert-file"), Key::Elsewhere("client-transport-security.cert-file")));
        for key in ["proxy", "discovery", "version", "vv", "experimental-enable-lease-checkpoint"] {
            assert!(matches!(find(key), Key::Dead), "{key}");
        }
        let renamed = find("experimental-watch-progress-notify-interval");
        assert!(
            matches!(renamed, Key::Renamed(flag) if flag.name == "watch-progress-notify-interval")
        );
        assert!(matches!(find("data_dir"), Key::Unknown));
        assert!(matches!(find("discovery-config.client.max-recv-bytes"), Key::Unserved(_)));
        assert_eq!(nearest("data_dir"), Some("data-dir"));
        assert_eq!(
            nearest("client-transport-security.certfile"),
            Some("client-transport-security.cert-file")
        );
        assert_eq!(nearest("colour"), None);
    }
}
