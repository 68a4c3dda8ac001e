//! The names, dates and purposes in a certificate, and the lists of names that may connect.
//!
//! `x509/certificate.rs` reads them. Signatures are checked in [`crate::verify`].
//!
//! Unlike in etcd, a certificate's host name with a final dot matches the host without that dot.
//!
//! Worked example: a certificate with the names `*.example.com` and 10.0.0.1 is valid for
//! `a.example.com` and for 10.0.0.1, but not for `a.b.example.com` or `example.com`.

use std::net::IpAddr;

/// The content of a certificate that the checks need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// The subject's common name. Empty if there is none.
    pub common_name: String,
    /// The host names among the subject's alternative names.
    pub hosts: Vec<String>,
    /// The IP addresses among the subject's alternative names.
    pub addresses: Vec<IpAddr>,
    /// The serial number, big-endian, without leading zeros.
    pub serial: Vec<u8>,
    /// When the certificate begins to be valid, in seconds since 1970.
    pub begins: i64,
    /// When it expires, in seconds since 1970.
    pub ends: i64,
    /// Whether a server may use the certificate. Only extended key usages can forbid this.
    pub is_for_servers: bool,
    /// Whether a client may use it.
    pub is_for_clients: bool,
}

impl Names {
    /// Whether the certificate is valid for this host name or address.
    pub fn is_for(&self, host: &str) -> bool {
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        match bare.parse::<IpAddr>() {
            Ok(address) => {
                self.addresses.iter().any(|own| own.to_canonical() == address.to_canonical())
            }
            Err(_) => self.hosts.iter().any(|pattern| covers(pattern, host)),
        }
    }
}

/// Strips a serial number's leading zeros. DER adds one to keep some numbers positive.
pub(crate) fn without_zeros(serial: &[u8]) -> &[u8] {
    let zeros = serial.iter().take_while(|byte| **byte == 0).count();
    &serial[zeros..]
}

pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        return Some(IpAddr::from(four));
    }
    <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from)
}

/// Whether a certificate's host name matches `host`: both are equal, or `*` replaces the first
/// label of a valid host name.
fn covers(pattern: &str, host: &str) -> bool {
    let [pattern, host] = [pattern, host].map(|name| name.strip_suffix('.').unwrap_or(name));
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed)
    };
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(rest), Some((_, domain))) if host.split('.').all(is_label) => {
            rest.eq_ignore_ascii_case(domain)
        }
        _ => !host.is_empty() && pattern.eq_ignore_ascii_case(host),
    }
}

/// Which of the valid certificates are accepted, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Allowed {
    #[default]
    All,
    CommonNames(Vec<String>),
    Hosts(Vec<String>),
}

impl Allowed {
    /// Reads two comma-separated lists. At most one of them may have names.
    ///
    /// # Errors
    /// etcd's message if both lists have names.
    pub fn parse(common_names: &str, hosts: &str) -> Result<Allowed, String> {
        let [common_names, hosts] = [common_names, hosts].map(|text| -> Vec<&str> {
            text.split(',').map(str::trim).filter(|_| !text.is_empty()).collect()
        });
        Allowed::of(&common_names, &hosts)
    }

    /// Like `parse`, for lists that are already split. An empty name allows nobody.
    pub fn of(common_names: &[&str], hosts: &[&str]) -> Result<Allowed, String> {
        let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        match (common_names.is_empty(), hosts.is_empty()) {
            (true, true) => Ok(Allowed::All),
            (false, true) => Ok(Allowed::CommonNames(owned(common_names))),
            (true, false) => Ok(Allowed::Hosts(owned(hosts))),
            (false, false) => Err(format!(
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns={common_names:?}, \
                 hostnames={hosts:?})"
            )),
        }
    }

    pub fn has(&self, names: &Names) -> bool {
        match self {
            Allowed::All => true,
            Allowed::CommonNames(allowed) => {
                !names.common_name.is_empty() && allowed.contains(&names.common_name)
            }
            Allowed::Hosts(hosts) => {
                // As in Go, a name with a dot at its end matches only itself.
                let (dotted, plain): (Vec<_>, _) =
                    names.hosts.iter().cloned().partition(|it| it.ends_with('.'));
                let names = Names { hosts: plain, ..names.clone() };
                let is_dotted = |host: &str| dotted.iter().any(|it| it.eq_ignore_ascii_case(host));
                hosts.iter().any(|host| names.is_for(host) || is_dotted(host))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CustomExtension, DnType, KeyPair, SanType, SerialNumber};

    use super::*;

    fn certificate(common_name: &str, names: &[&str]) -> Names {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).expect("these are names");
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.serial_number = Some(SerialNumber::from_slice(&[0xF0, 1]));
        let key = KeyPair::generate().expect("a key");
        Names::of(params.self_signed(&key).expect("signs").der()).expect("is read")
    }

    #[test]
    fn the_names_of_a_certificate_are_parsed() {
        let names = certificate("bob", &["a.example", "10.0.0.1", "::1"]);
        assert_eq!(
            (&names.common_name[..], &names.hosts[..]),
            ("bob", &["a.example".to_owned()][..])
        );
        let addresses = ["10.0.0.1", "::1"].map(|text| text.parse::<IpAddr>().expect("an address"));
        assert_eq!(names.addresses, addresses);
        assert_eq!(names.serial, [0xF0, 1], "without the zero that its sign needs");
        assert!(names.begins < names.ends);
        assert!(Names::of(b"nonsense").is_err());
        // Names that are neither hosts nor addresses are skipped.
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::Rfc822Name("a@b".try_into().expect("is ASCII"))];
        let key = KeyPair::generate().expect("a key");
        let names = Names::of(params.self_signed(&key).expect("signs").der()).expect("is read");
        assert!(names.hosts.is_empty() && names.addresses.is_empty());
    }

    #[test]
    fn a_name_with_a_dot_at_its_end_is_allowed_only_as_it_is_written() {
        let names = Names { hosts: vec!["a.kv.".into(), "*.kv.".into()], ..Names::default() };
        let has = |host: &str| Allowed::Hosts(vec![host.into()]).has(&names);
        assert_eq!(["a.kv", "b.kv", "a.kv."].map(has), [false, false, true]);
    }

    /// A certificate without names is accepted from any address, so an invalid name must not be
    /// skipped.
    #[test]
    fn a_certificate_with_an_invalid_name_is_not_read() {
        // A list with one name: an address of five bytes, and a host that is not text.
        for names in [&b"\x30\x07\x87\x05\x01\x02\x03\x04\x05"[..], b"\x30\x04\x82\x02\xff\xfe"] {
            let mut params = CertificateParams::default();
            let extension = CustomExtension::from_oid_content(&[2, 5, 29, 17], names.to_vec());
            params.custom_extensions = vec![extension];
            let key = KeyPair::generate().expect("a key");
            let certificate = params.self_signed(&key).expect("signs");
            let error = Names::of(certificate.der()).expect_err("its name is invalid");
            assert!(error.ends_with("one of its alternative names is invalid"), "{error}");
        }
    }

    #[test]
    fn a_star_stands_for_one_label() {
        for (pattern, host, fits) in [
            ("a.example", "A.Example.", true),
            ("a.example", "b.example", false),
            ("*.example", "a.example", true),
            ("*.example", "a.b.example", false),
            ("*.example", "example", false),
            ("*.example", ".example", false),
            ("*.example", "*.example", true),
            ("*.example", "a b.example", false),
            ("*.example", "-a.example", false),
            ("*", "a", false),
            ("", "", false),
        ] {
            assert_eq!(covers(pattern, host), fits, "{pattern} {host}");
        }
    }

    #[test]
    fn an_allow_list_accepts_only_the_names_that_it_lists() {
        let names = certificate("m1", &["a.example", "10.0.0.1"]);
        for (common_names, hosts, fits) in [
            ("", "", true),
            ("m0, m1", "", true),
            ("m2", "", false),
            (",", "", false),
            ("", "b.example,a.example", true),
            ("", "10.0.0.1", true),
            ("", "10.0.0.2", false),
            ("", "m1", false),
        ] {
            let allowed = Allowed::parse(common_names, hosts).expect("one list");
            assert_eq!(allowed.has(&names), fits, "{common_names:?} {hosts:?}");
        }
        let error = Allowed::parse("a", "b").expect_err("two lists");
        assert!(error.starts_with("AllowedCNs and AllowedHostnames are mutually exclusive"));
    }
}
