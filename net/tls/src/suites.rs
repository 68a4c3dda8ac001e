//! Reads `--tls-min-version`, `--tls-max-version` and `--cipher-suites`, whose names are Go's, for
//! rustls.
//!
//! Laws: (1) as in Go, the suites of TLS 1.3 are always enabled and cannot be chosen; (2) a name
//! that Go does not know is an error; weak suites, which Go has and rustls lacks, are skipped with
//! a warning, as long as another suite is left.
//!
//! Worked example: `TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA` enables
//! only the first suite.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, SupportedProtocolVersion, version};

use crate::keys::Loader;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// Oldest first; at least one.
    pub versions: Vec<Version>,
    /// The chosen suites of TLS 1.2; `None` for all.
    pub suites: Option<Vec<CipherSuite>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    Tls12,
    Tls13,
}

impl Default for Protocol {
    fn default() -> Protocol {
        Protocol { versions: vec![Version::Tls12, Version::Tls13], suites: None }
    }
}

impl Protocol {
    /// Reads the three flags and appends a warning to `warnings` if suites are skipped.
    ///
    /// # Errors
    /// etcd's message, with the valid names.
    pub fn parse(
        oldest: &str,
        newest: &str,
        suites: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Protocol, String> {
        Protocol::of(oldest, newest, &suites.split(',').collect::<Vec<_>>(), warnings)
    }

    /// Like `parse`, but takes the suites as a list.
    pub fn of(
        oldest: &str,
        newest: &str,
        suites: &[&str],
        warnings: &mut Vec<String>,
    ) -> Result<Protocol, String> {
        let least = version_of(oldest)?.unwrap_or(Version::Tls12);
        let most = version_of(newest)?.unwrap_or(Version::Tls13);
        if least > most {
            return Err(format!("min version ({oldest}) is greater than max version ({newest})"));
        }
        let versions = [Version::Tls12, Version::Tls13];
        let versions = versions.into_iter().filter(|one| (least..=most).contains(one)).collect();
        let names: Vec<&str> =
            suites.iter().map(|name| name.trim()).filter(|name| !name.is_empty()).collect();
        if names.is_empty() {
            return Ok(Protocol { versions, suites: None });
        }
        if least == Version::Tls13 {
            return Err("cipher suites cannot be configured when only TLS1.3 is enabled".to_owned());
        }
        Ok(Protocol { versions, suites: Some(chosen(&names, warnings)?) })
    }

    /// All algorithms except the cipher suites that were not chosen.
    pub fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = algorithms();
        if let Some(chosen) = &self.suites {
            provider
                .cipher_suites
                .retain(|known| known.tls13().is_some() || chosen.contains(&known.suite()));
        }
        Arc::new(provider)
    }

    pub fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let of = |version: &Version| match version {
            Version::Tls12 => &version::TLS12,
            Version::Tls13 => &version::TLS13,
        };
        self.versions.iter().map(of).collect()
    }
}

fn algorithms() -> CryptoProvider {
    CryptoProvider { key_provider: &Loader, ..rustls::crypto::aws_lc_rs::default_provider() }
}

fn version_of(name: &str) -> Result<Option<Version>, String> {
    match name {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(Version::Tls12)),
        "TLS1.3" => Ok(Some(Version::Tls13)),
        other => Err(format!("unexpected TLS version {other:?}: use TLS1.2 or TLS1.3")),
    }
}

fn chosen(names: &[&str], warnings: &mut Vec<String>) -> Result<Vec<CipherSuite>, String> {
    let (mut chosen, mut left_out, mut always) = (Vec::new(), Vec::new(), false);
    for name in names {
        if let Some((_, suite)) = SUITES.iter().find(|(known, _)| known == name) {
            chosen.push(*suite);
        } else if WITHOUT_CHOICE.contains(name) {
            always = true;
        } else if WEAK.contains(name) {
            left_out.push(*name);
        } else {
            return Err(format!("unexpected TLS cipher suite {name:?}: {}", there_are()));
        }
    }
    if chosen.is_empty() && !always {
        return Err(format!(
            "--cipher-suites has only weak ones, which are not served: {}",
            there_are()
        ));
    }
    if !left_out.is_empty() {
        warnings.push(format!(
            "--cipher-suites: these are weak and not served: {}; {}",
            left_out.join(","),
            there_are()
        ));
    }
    Ok(chosen)
}

fn there_are() -> String {
    let names: Vec<&str> = SUITES.iter().map(|(name, _)| *name).collect();
    format!("for TLS 1.2 there are {}", names.join(","))
}

/// The suites of TLS 1.2 by Go's names. The last two are older names, which Go's users still write.
const SUITES: [(&str, CipherSuite); 8] = [
    (
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
];

/// The suites of TLS 1.3, which are always enabled (law 1).
const WITHOUT_CHOICE: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// The suites that Go has and rustls lacks (law 2).
const WEAK: [&str; 16] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(oldest: &str, newest: &str, suites: &str) -> Result<(Protocol, Vec<String>), String> {
        let mut warnings = Vec::new();
        Protocol::parse(oldest, newest, suites, &mut warnings).map(|protocol| (protocol, warnings))
    }

    #[test]
    fn every_name_has_its_suite() {
        let all = algorithms().cipher_suites;
        for (name, suite) in SUITES {
            let (protocol, warnings) = parse("TLS1.2", "", name).expect(name);
            assert_eq!((protocol.suites.clone(), warnings), (Some(vec![suite]), Vec::new()));
            let provider = protocol.provider();
            let of_12 = provider.cipher_suites.iter().filter(|one| one.tls13().is_none());
            assert_eq!(of_12.map(|one| one.suite()).collect::<Vec<_>>(), [suite], "{name}");
            assert_eq!(provider.cipher_suites.len(), 4, "those of TLS 1.3 stay");
        }
        let served = all.iter().filter(|one| one.tls13().is_none());
        let unnamed = served.filter(|one| !SUITES.iter().any(|(_, suite)| *suite == one.suite()));
        assert_eq!(unnamed.count(), 0);
    }

    #[test]
    fn weak_suites_are_skipped_as_long_as_another_suite_is_left() {
        let both = "TLS_RSA_WITH_AES_128_CBC_SHA, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
        let (protocol, warnings) = parse("", "", both).expect("one is left");
        assert_eq!(protocol.suites.map(|suites| suites.len()), Some(1));
        assert!(warnings[0].contains("not served: TLS_RSA_WITH_AES_128_CBC_SHA;"), "{warnings:?}");
        let error = parse("", "", "TLS_RSA_WITH_AES_128_CBC_SHA").expect_err("none is left");
        assert!(error.contains("there are TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,"), "{error}");
        let error = parse("", "", "TLS_MINE").expect_err("nobody knows it");
        assert!(error.starts_with("unexpected TLS cipher suite \"TLS_MINE\""), "{error}");
        assert!(parse("", "", "TLS_AES_128_GCM_SHA256").is_ok(), "Go takes it, too");
    }

    #[test]
    fn min_and_max_version_must_form_a_range() {
        use Version::{Tls12, Tls13};
        for (oldest, newest, versions) in [
            ("", "", &[Tls12, Tls13][..]),
            ("TLS1.2", "TLS1.2", &[Tls12]),
            ("TLS1.3", "", &[Tls13]),
            ("TLS1.3", "TLS1.3", &[Tls13]),
        ] {
            assert_eq!(parse(oldest, newest, "").expect("is a range").0.versions, versions);
        }
        let name = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
        for (oldest, newest, suites, error) in [
            ("TLS1.3", "TLS1.2", "", "min version (TLS1.3) is greater than max version (TLS1.2)"),
            ("TLS1.1", "", "", "unexpected TLS version \"TLS1.1\": use TLS1.2 or TLS1.3"),
            ("TLS1.3", "", name, "cipher suites cannot be configured when only TLS1.3 is enabled"),
        ] {
            assert_eq!(parse(oldest, newest, suites), Err(error.to_owned()));
        }
    }
}
