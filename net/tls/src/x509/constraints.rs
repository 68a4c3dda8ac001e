//! Name constraints: the host names, addresses, mail addresses and URIs for which an authority may
//! sign (RFC 5280, 4.2.1.10), as Go checks them.
//!
//! Laws: (1) constraints apply to the alternative names of all certificates below the authority,
//! and not to subjects; (2) a domain covers itself and all names below it, and with a leading dot
//! only those below it; (3) constraints of other kinds, such as on directory names, are ignored
//! unless the extension is critical.
//!
//! Worked example: an authority that permits URIs in `example.org` may sign for
//! `spiffe://example.org/app`, and for any host name, because it has no constraint of that kind.

use std::mem::discriminant;
use std::net::IpAddr;

use x509_parser::extensions::{self, GeneralName, GeneralSubtree};

use super::Certificate;
use crate::keys::fields;

/// An alternative name, or the subtree of names that a constraint describes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Name {
    Host(String),
    /// In a constraint, a mask follows the address.
    Address(Vec<u8>),
    /// In a constraint, a mail address or a domain.
    Mail(String),
    /// In a constraint, a domain.
    Uri(String),
}

/// The name constraints of an authority.
#[derive(Debug)]
pub(super) struct NameConstraints {
    permitted: Vec<Name>,
    excluded: Vec<Name>,
    /// See law 3.
    pub has_other_kinds: bool,
}

/// Checks the names of a chain that begins with the holder's certificate.
pub(super) fn check(chain: &[&Certificate]) -> Result<(), String> {
    for (at, authority) in chain.iter().enumerate() {
        let Some(constraints) = &authority.constraints else { continue };
        let mut names = chain[..at].iter().flat_map(|below| &below.alternatives);
        names.try_for_each(|name| constraints.check(name))?;
    }
    Ok(())
}

impl NameConstraints {
    /// `None` if a constraint is invalid. `der` has the bytes from which `read` was made.
    pub fn of(read: &extensions::NameConstraints<'_>, der: &[u8]) -> Option<NameConstraints> {
        let [permitted, excluded] = [&read.permitted_subtrees, &read.excluded_subtrees]
            .map(|subtrees| subtrees.as_deref().unwrap_or_default());
        // `x509-parser` drops a list that it cannot read, without an error.
        let lists = usize::from(!permitted.is_empty()) + usize::from(!excluded.is_empty());
        if fields(der)?.iter().filter(|list| !list.data.is_empty()).count() != lists {
            return None;
        }
        let known = |subtrees: &[GeneralSubtree<'_>]| -> Vec<Name> {
            subtrees.iter().filter_map(|subtree| Name::of(&subtree.base)).collect()
        };
        let mut all = permitted.iter().chain(excluded).map(|subtree| &subtree.base);
        let count = permitted.len() + excluded.len();
        let is_damaged = count == 0 || all.any(|name| matches!(name, GeneralName::Invalid(..)));
        let (permitted, excluded) = (known(permitted), known(excluded));
        let has_other_kinds = permitted.len() + excluded.len() < count;
        let is_valid = !is_damaged && permitted.iter().chain(&excluded).all(Name::is_subtree);
        is_valid.then_some(NameConstraints { permitted, excluded, has_other_kinds })
    }

    fn check(&self, name: &Name) -> Result<(), String> {
        if !matches!(name, Name::Address(_)) && !name.domain().is_some_and(is_domain) {
            return Err(format!("{} cannot be matched against constraints", name.shown()));
        }
        let is_same_kind = |subtree: &&Name| discriminant(*subtree) == discriminant(name);
        let mut permitted = self.permitted.iter().filter(is_same_kind).peekable();
        if permitted.peek().is_some() && !permitted.any(|subtree| subtree.covers(name)) {
            return Err(format!("{} is not permitted by any constraint", name.shown()));
        }
        let mut excluded = self.excluded.iter().filter(is_same_kind);
        match excluded.any(|subtree| subtree.covers(name) || subtree.meets_wildcard(name)) {
            true => Err(format!("{} is excluded by a constraint", name.shown())),
            false => Ok(()),
        }
    }
}

impl Name {
    /// `None` for the kinds that Go does not check.
    pub fn of(name: &GeneralName<'_>) -> Option<Name> {
        match name {
            GeneralName::DNSName(host) => Some(Name::Host((*host).to_owned())),
            GeneralName::IPAddress(bytes) => Some(Name::Address(bytes.to_vec())),
            GeneralName::RFC822Name(mail) => Some(Name::Mail((*mail).to_owned())),
            GeneralName::URI(uri) => Some(Name::Uri((*uri).to_owned())),
            _ => None,
        }
    }

    /// Whether this is valid as a constraint.
    fn is_subtree(&self) -> bool {
        match self {
            Name::Address(bytes) => {
                let mask = &bytes[bytes.len() / 2..];
                let rest = mask.iter().position(|byte| *byte != 0xFF).map(|at| &mask[at..]);
                let is_prefix = rest.is_none_or(|rest| {
                    rest[0].leading_ones() == rest[0].count_ones()
                        && rest[1..].iter().all(|byte| *byte == 0)
                });
                matches!(bytes.len(), 8 | 32) && is_prefix
            }
            Name::Mail(mail) if mail.contains('@') => self.domain().is_some_and(is_domain),
            Name::Uri(domain) if domain.parse::<IpAddr>().is_ok() => false,
            Name::Host(domain) | Name::Mail(domain) | Name::Uri(domain) => {
                domain != "." && is_domain(domain.strip_prefix('.').unwrap_or(domain))
            }
        }
    }

    /// The domain in an alternative name. `None` if the name has none.
    fn domain(&self) -> Option<&str> {
        match self {
            Name::Host(host) => Some(host),
            Name::Address(_) => None,
            Name::Mail(mail) => {
                let (local, domain) = mail.rsplit_once('@')?;
                let is_quoted = local.len() > 1 && local.starts_with('"') && local.ends_with('"');
                let is_plain = is_domain(local) && !local.is_empty() && !local.contains('@');
                (is_quoted || is_plain).then_some(domain)
            }
            Name::Uri(uri) => {
                let (scheme, rest) = uri.split_once("://")?;
                let authority = rest.split(['/', '?', '#']).next()?;
                let host = authority.rsplit('@').next()?.split(':').next()?;
                // Escapes and addresses in brackets could hide a name from an exclusion.
                let is_name = !host.is_empty() && !host.contains(['[', '%', '\\']);
                let is_scheme = !scheme.contains([':', '/', '?', '#']);
                (is_scheme && is_name && host.parse::<IpAddr>().is_err()).then_some(host)
            }
        }
    }

    /// Whether this subtree contains a name of the same kind.
    fn covers(&self, name: &Name) -> bool {
        match (self, name) {
            (Name::Address(subtree), Name::Address(address)) => {
                let (network, mask) = subtree.split_at(subtree.len() / 2);
                let mut bytes = network.iter().zip(address).zip(mask);
                network.len() == address.len() && bytes.all(|((a, b), mask)| (a ^ b) & mask == 0)
            }
            (Name::Mail(subtree), Name::Mail(mail)) if subtree.contains('@') => {
                let parts = subtree.rsplit_once('@').zip(mail.rsplit_once('@'));
                parts.is_some_and(|((local, domain), (other_local, other_domain))| {
                    local.trim_matches('"') == other_local.trim_matches('"')
                        && domain.eq_ignore_ascii_case(other_domain)
                })
            }
            (Name::Host(domain) | Name::Mail(domain) | Name::Uri(domain), _) => {
                name.domain().is_some_and(|name| is_within(name, domain))
            }
            (Name::Address(_), _) => false,
        }
    }

    /// Whether a name with a wildcard can stand for this subtree's domain, as `*.a.org` can for
    /// `b.a.org`.
    fn meets_wildcard(&self, name: &Name) -> bool {
        let (Name::Host(domain) | Name::Mail(domain) | Name::Uri(domain)) = self else {
            return false;
        };
        let wildcard = name.domain().filter(|name| name.starts_with('*'));
        let parents = wildcard.and_then(|name| name.split_once('.')).zip(domain.split_once('.'));
        parents.is_some_and(|((_, one), (_, other))| one.eq_ignore_ascii_case(other))
    }

    /// The name for a log line.
    fn shown(&self) -> String {
        match self {
            Name::Host(host) => format!("DNS name {host:?}"),
            Name::Address(bytes) => {
                let address = crate::names::address(bytes).map(|address| address.to_string());
                format!("IP address {:?}", address.unwrap_or_default())
            }
            Name::Mail(mail) => format!("email address {mail:?}"),
            Name::Uri(uri) => format!("URI {uri:?}"),
        }
    }
}

/// Whether the text is empty, or has only visible ASCII and no empty label.
fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

/// Law 2. The empty domain covers all names.
fn is_within(name: &str, domain: &str) -> bool {
    let Some(at) = name.len().checked_sub(domain.len()) else { return false };
    let (labels, end) = name.as_bytes().split_at(at);
    let is_at_label = domain.is_empty() || domain.starts_with('.') || at == 0;
    end.eq_ignore_ascii_case(domain.as_bytes()) && (is_at_label || labels.ends_with(b"."))
}
