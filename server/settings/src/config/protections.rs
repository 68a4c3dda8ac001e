//! Refuses a start that would lose a setting that protects something.
//!
//! A setting is lost if its name is misspelt, if its key is misplaced or repeated, or if
//! `--config-file` replaces it. Other lost settings cause only a warning, because etcd starts with
//! them. `sections/tls.rs` checks the protections that are read, but cannot be enforced.
//!
//! Law: if any flag, variable or key asks for a protection, the member has that protection, or does
//! not start.
//!
//! Worked example: `ETCD_CLIENT_CERT_AUTH=true` beside `--config-file` is refused, unless the file
//! sets `client-transport-security.client-cert-auth`, too.

use super::file::keys::{self, CLIENT_COMMON_NAMES};
use super::scan::{Values, asks_for_nothing};
use super::{ConfigError, flags, value};

/// A setting that the operator has written, and that does not count.
pub(super) struct Lost {
    /// Its place and its name, for the message.
    pub place: String,
    /// The name of a flag, or a key with dots.
    pub name: String,
    pub value: String,
}

/// Checks that `values` has each protection that one of `lost` asks for.
pub(super) fn check(values: &Values, lost: &[Lost]) -> Result<(), ConfigError> {
    for Lost { place, name, value } in lost {
        let Some(protection) = meant(name) else { continue };
        let flag = flags::find(protection);
        let asks = |value: &str| match flag {
            _ if value.is_empty() || value == "*" => false,
            Some(flag) => !asks_for_nothing(flag, value),
            None => true,
        };
        let is_on = match flag {
            Some(flag) => asks(&values.list(flag.name).join(",")),
            None => !values.client_common_names.is_empty(),
        };
        let is_stricter = is_stricter(values, protection, value);
        if !is_stricter.unwrap_or_else(|| asks(value) && !is_on) {
            continue;
        }
        let key = flag.and_then(keys::of).unwrap_or(CLIENT_COMMON_NAMES);
        let instead = match flag {
            Some(flag) if values.origin.is_none() => flags::variable(flag.name),
            _ => format!("the key {key} once in the file of --config-file"),
        };
        return Err(ConfigError::unfit(format!(
            "{place} asks for a protection, but would have no effect: remove it, or set {instead}"
        )));
    }
    Ok(())
}

/// Whether a lost value protects more than the one that counts. `None` unless the setting can also
/// protect less than its default.
fn is_stricter(values: &Values, protection: &str, lost: &str) -> Option<bool> {
    let count = || value::count(lost).ok().filter(|count| *count > 0);
    let is_off = |text: &str| value::switch(text) == Ok(false);
    Some(match protection {
        "auth-token-ttl" => count().is_some_and(|ttl| ttl < values.count_above_zero(protection)),
        "bcrypt-cost" => count().is_some_and(|cost| cost > values.count_above_zero(protection)),
        "enable-console" => is_off(lost) && !is_off(values.text(protection)),
        _ => return None,
    })
}

/// The protection that a name stands for. A wrong guess prevents a start, so a name may differ only
/// in its punctuation and in one letter.
fn meant(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    let name = match (keys::find(&name), name.rsplit_once('.')) {
        (keys::Key::Flag(flag), _) => flag.name.to_owned(),
        (_, Some((above, last))) if above.contains("peer") && !last.starts_with("peer") => {
            format!("peer-{last}")
        }
        (_, Some((_, last))) => last.to_owned(),
        (_, None) => name.trim_start_matches("experimental-").to_owned(),
    };
    let letters = |text: &str| text.replace(|letter: char| !letter.is_ascii_alphanumeric(), "");
    // Comparing a long text would take long.
    let name = Some(letters(&name)).filter(|name| name.len() < 100)?;
    let short = SHORT_NAMES.iter().find(|(short, _)| letters(short) == name);
    let is_near = |protection: &&str| strsim::osa_distance(&letters(protection), &name) <= 1;
    short.map(|(_, protection)| *protection).or_else(|| PROTECTIONS.into_iter().find(is_near))
}

/// The settings that keep somebody out, keep something secret, or keep a copy of the data.
/// Certificates and keys are not among them, because an `https` URL already demands those.
const PROTECTIONS: [&str; 22] = [
    "archive-keys",
    "archive-url",
    "auth-token-ttl",
    "bcrypt-cost",
    "cipher-suites",
    // This one has a key, and no flag.
    "client-cert-allowed-cn",
    "client-cert-allowed-hostname",
    "client-cert-auth",
    "client-crl-file",
    "discovery-cacert",
    "discovery-insecure-transport",
    "enable-console",
    "enable-grpc-gateway",
    "host-whitelist",
    "memory-mlock",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-client-cert-auth",
    "peer-crl-file",
    "peer-trusted-ca-file",
    "tls-min-version",
    "trusted-ca-file",
];

/// The names that protections have below other keys, or had in etcd 3.3.
const SHORT_NAMES: [(&str, &str); 8] = [
    ("allowed-cn", "client-cert-allowed-cn"),
    ("allowed-hostname", "client-cert-allowed-hostname"),
    ("ca-file", "trusted-ca-file"),
    ("crl-file", "client-crl-file"),
    ("peer-allowed-cn", "peer-cert-allowed-cn"),
    ("peer-allowed-hostname", "peer-cert-allowed-hostname"),
    ("peer-ca-file", "peer-trusted-ca-file"),
    ("peer-client-crl-file", "peer-crl-file"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::parse_with_file;

    /// The refusal of a start. `words` are flags and variables, and an empty `file` means none.
    fn refusal(words: &str, file: &str) -> Option<String> {
        let (args, env): (Vec<_>, Vec<_>) =
            words.split_whitespace().partition(|word| word.starts_with('-'));
        let args = args.into_iter().chain((!file.is_empty()).then_some("--config-file=f"));
        let env = env.iter().filter_map(|word| word.split_once('='));
        parse_with_file(&Vec::from_iter(args), &Vec::from_iter(env), file)
            .err()
            .map(|error| error.cause())
    }

    const DEMAND: &str = "client-transport-security: {client-cert-auth: true}\n";

    #[test]
    fn a_protection_that_would_be_lost_prevents_the_start() {
        let repeated = format!("{DEMAND}client-transport-security: {{auto-tls: true}}");
        let second = format!("name: a\n---\n{DEMAND}");
        let key = "client-transport-security.client-cert-auth";
        for (words, file, place, instead) in [
            ("", "\nclient-cert-auth: yes", "f:2: client-cert-auth", key),
            ("", &repeated, "f:1: client-", key),
            ("", &second, "f:3: client-", key),
            ("", "tls: {client_cert_auht: true}", "f:1: tls.client_cert_auht", key),
            ("", "allowed-cn: [a]", "f:1: allowed-cn", CLIENT_COMMON_NAMES),
            ("", "peer-transport-security: {crl-file: l}", "f:1: peer-", "key peer-crl-file"),
            ("--client-cert-auth", "name: a", "--client-cert-auth", key),
            ("--enable-console=false", "enable-console: true", "--enable-", "key enable-console"),
            ("--auth-token-ttl=600", "auth-token-ttl: 900", "--auth-", "key auth-token-ttl"),
            ("ETCD_ARCHIVE_KEYS=k", "name: a", "ETCD_ARCHIVE_KEYS", "key archive-keys"),
            ("ETCD_TLS_MINVERSION=TLS1.3", "", "ETCD_TLS_MINVERSION", "ETCD_TLS_MIN_VERSION"),
            ("ETCD_PEER_CA_FILE=c", "", "ETCD_PEER_CA_FILE", "ETCD_PEER_TRUSTED_CA_FILE"),
        ] {
            let why = refusal(words, file).unwrap_or_default();
            assert!(why.starts_with(place) && why.contains(instead), "{words} {file}: {why}");
        }
    }

    #[test]
    fn a_lost_setting_is_no_obstacle_if_it_would_add_no_protection() {
        for (words, file) in [
            ("ETCD_CLIENT_CERT_AUTH=True", DEMAND),
            ("ETCD_CLIENT_CERT_AUTH=False ETCD_HOST_WHITELIST=* ETCD_CERT_FILE=c", "name: a"),
            ("", "client-cert-auth: no\ntrusted-ca-file: ''\ntls-min-versoin: TLS1.2"),
            ("", "tls: &tls {trusted-ca-file: c}\npeer-transport-security: *tls"),
            ("ETCD_ENABLE_CONSOLE=true ETCD_AUTH_TOKEN_TTL=900 ETCD_BCRYPT_COST=4", "name: a"),
            ("ETCD_PEER_CA_FILE=c ETCD_PEER_TRUSTED_CA_FILE=c", ""),
            ("ETCD_CLIENT_PORT=1 ETCD_CRT_FILE=c ETCD_CLIENT_CERT_PATH=c", ""),
        ] {
            assert_eq!(refusal(words, file), None, "{words} {file}");
        }
    }

    #[test]
    fn a_flag_stands_for_no_protection_but_itself() {
        for flag in flags::FLAGS {
            let own = PROTECTIONS.into_iter().find(|protection| *protection == flag.name);
            assert_eq!(meant(flag.name), own, "{}", flag.name);
        }
        let without_flag = PROTECTIONS.into_iter().filter(|name| flags::find(name).is_none());
        assert_eq!(without_flag.collect::<Vec<_>>(), ["client-cert-allowed-cn"]);
    }
}
