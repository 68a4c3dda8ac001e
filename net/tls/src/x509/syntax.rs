//! Domains, mail addresses and URIs in certificates, as Go reads them.
//!
//! Go's rules differ from those of browsers. A name that two programs read differently can evade a
//! name constraint, so no library for URLs is used.
//!
//! Worked example: `"\a"@example.org` is the same mailbox as `a@example.org`.
//! `spiffe://example.org:other.org/` is no URI, because its port is no number.

use std::net::{IpAddr, Ipv6Addr};

/// Whether the text is empty, or has only visible ASCII and no empty label.
pub(super) fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

/// A mail address (RFC 2821, 4.1.2).
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mailbox {
    /// Without quotes and escapes.
    local: String,
    /// In lower case.
    pub domain: String,
}

impl Mailbox {
    pub(super) fn of(text: &str) -> Option<Mailbox> {
        let (local, rest) = text.strip_prefix('"').map_or_else(|| atoms(text), quoted)?;
        let domain =
            rest.strip_prefix('@').filter(|domain| text.is_ascii() && is_domain(domain))?;
        Some(Mailbox { local, domain: domain.to_ascii_lowercase() })
    }
}

/// Parses a quoted local part, after its opening quote. Also returns the text after the closing quote.
fn quoted(text: &str) -> Option<(String, &str)> {
    let (mut local, mut letters) = (String::new(), text.chars());
    loop {
        let letter = match letters.next()? {
            '"' => return Some((local, letters.as_str())),
            '\\' => letters.next()?,
            '\t' => return None,
            letter => letter,
        };
        if matches!(letter, '\0' | '\n' | '\r') {
            return None;
        }
        local.push(letter);
    }
}

/// Parses a local part without quotes. Also returns the text after it.
fn atoms(text: &str) -> Option<(String, &str)> {
    let is_plain =
        |letter: char| letter.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~.".contains(letter);
    let (mut local, mut letters) = (String::new(), text.chars());
    loop {
        let rest = letters.as_str();
        match letters.next()? {
            '\\' => local.push(letters.next()?),
            letter if is_plain(letter) => local.push(letter),
            _ => return (!local.split('.').any(str::is_empty)).then_some((local, rest)),
        }
    }
}

/// The host of a URI with its port, without escapes. It is empty if the URI has none. `None` if the
/// text is no URI.
pub(super) fn host_and_port(uri: &str) -> Option<String> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.contains(|letter: char| letter.is_ascii_control()) || !has_whole_escapes(fragment) {
        return None;
    }
    let uri = uri.split('?').next()?;
    let (scheme, rest) =
        uri.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", uri));
    if !scheme.is_empty() && !rest.starts_with('/') {
        // Nothing more is checked in a URI such as `urn:a:b`.
        return Some(String::new());
    }
    if rest.split('/').next()?.contains(':') {
        return None;
    }
    let below = rest.strip_prefix("//").unwrap_or("");
    let authority = below.split('/').next()?;
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let is_user = user
        .bytes()
        .all(|byte| is_in_host(byte) && !b"[]<>\"".contains(&byte) || b"%@".contains(&byte));
    let is_web = ["http", "https"].iter().any(|web| scheme.eq_ignore_ascii_case(web));
    let host = plain_host(host, is_web)?;
    (is_user && has_whole_escapes(rest) && is_domain(&host)).then_some(host)
}

/// The domain of a URI. `None` if it has no host, or an address in its place.
pub(super) fn domain_of_uri(uri: &str) -> Option<String> {
    let both = host_and_port(uri).filter(|both| !both.is_empty() && !both.starts_with('['))?;
    let host = match both.rsplit_once(':') {
        Some((host, _)) if host.contains([':', ']']) => return None,
        Some((host, _)) => host,
        None => &both,
    };
    host.parse::<IpAddr>().is_err().then(|| host.to_owned())
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
}

/// Checks a host and its port, and decodes the escapes. Unless `is_web`, the host may have colons.
fn plain_host(text: &str, is_web: bool) -> Option<String> {
    let is_number = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    if text.rfind('[').is_some_and(|at| at > 0) {
        return None;
    }
    let Some(literal) = text.strip_prefix('[') else {
        let parts = if is_web { text.split_once(':') } else { text.rsplit_once(':') };
        return unescaped(text, |_| false)
            .filter(|_| parts.is_none_or(|(_, port)| is_number(port)));
    };
    let (literal, port) = literal.rsplit_once(']')?;
    let (address, zone) = literal.split_once("%25").unwrap_or((literal, "none"));
    let is_valid = address.parse::<Ipv6Addr>().is_ok()
        && !zone.is_empty()
        && (port.is_empty() || port.strip_prefix(':').is_some_and(is_number));
    unescaped(text, is_in_host).filter(|_| is_valid)
}

/// Decodes the escapes in a host. An escape may stand only for `%`, or for a byte that `may_hide` accepts.
fn unescaped(host: &str, may_hide: fn(u8) -> bool) -> Option<String> {
    let mut parts = host.split('%');
    let mut plain = parts.next()?.to_owned();
    for part in parts {
        plain.push(escape(part).filter(|byte| *byte == b'%' || may_hide(*byte))?.into());
        plain.push_str(&part[2..]);
    }
    host.bytes().all(|byte| byte == b'%' || is_in_host(byte)).then_some(plain)
}

fn is_in_host(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.~!$&'()*+,;=:[]<>\"".contains(&byte)
}

fn has_whole_escapes(text: &str) -> bool {
    text.split('%').skip(1).all(|part| escape(part).is_some())
}

/// Decodes the two hexadecimal digits after a `%`.
fn escape(behind: &str) -> Option<u8> {
    let digits = behind.get(..2).filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()))?;
    u8::from_str_radix(digits, 16).ok()
}
