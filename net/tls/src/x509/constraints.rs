//! Name constraints: the host names, addresses, mail addresses and URIs for which an authority may
//! sign (RFC 5280, 4.2.1.10), as Go checks them.
//!
//! Laws: (1) constraints apply to the alternative names of all certificates below the authority,
//! and not to subjects; (2) a domain covers itself and all names below it, and with a leading dot
//! only those below it; (3) constraints of other kinds, such as on directory names, are ignored
//! unless the extension is critical.
//!
//! Go overlooks some excluded addresses if a constraint is written like `10.0.0.9/8`, or has IPv4
//! addresses in the form of IPv6. Holdfast refuses all of them.
//!
//! Worked example: an authority that permits URIs in `example.org` may sign for
//! `spiffe://example.org/app`, and for any host name, because it has no constraint of that kind.

use std::net::IpAddr;

use super::Certificate;
use super::der::{Reader, SEQUENCE, Value};
use super::syntax::{Mailbox, domain_of_uri, host_and_port, is_domain};
use crate::names::address;

/// The tags of the kinds of names.
const MAIL: u8 = 0x81;
const HOST: u8 = 0x82;
pub(super) const URI: u8 = 0x86;
const ADDRESS: u8 = 0x87;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Name {
    Host(String),
    Address(Vec<u8>),
    Mail(String),
    Uri(String),
}

#[derive(Debug)]
pub(super) struct NameConstraints {
    permitted: Subtrees,
    excluded: Subtrees,
    /// Whether there are constraints of kinds that are not checked (law 3).
    pub has_other_kinds: bool,
}

/// The permitted or the excluded names.
#[derive(Debug, Default)]
struct Subtrees {
    /// Domains, each with the tag of the names to which it applies.
    domains: Vec<(u8, String)>,
    mailboxes: Vec<Mailbox>,
    /// Sorted.
    networks: Vec<Network>,
    has_other_kinds: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Network {
    address: Vec<u8>,
    mask: Vec<u8>,
}

/// Checks the names of a chain that begins with the holder's certificate.
pub(super) fn check(chain: &[&Certificate]) -> Result<(), String> {
    for (at, authority) in chain.iter().enumerate() {
        let Some(constraints) = &authority.constraints else { continue };
        for name in chain[..at].iter().flat_map(|below| &below.alternatives) {
            let why = match constraints.verdict_on(name) {
                None => "cannot be matched against constraints",
                Some(Verdict { is_permitted: false, .. }) => "is not permitted by any constraint",
                Some(Verdict { is_excluded: true, .. }) => "is excluded by a constraint",
                Some(_) => continue,
            };
            return Err(format!("{} {why}", name.shown()));
        }
    }
    Ok(())
}

struct Verdict {
    is_permitted: bool,
    is_excluded: bool,
}

impl NameConstraints {
    /// Reads the extension. `None` if it is damaged, or a constraint is invalid.
    pub(super) fn of(mut value: Reader<'_>) -> Option<NameConstraints> {
        let mut lists = value.within(SEQUENCE)?;
        let permitted = lists.optional(0xA0)?.unwrap_or_default();
        let excluded = lists.optional(0xA1)?.unwrap_or_default();
        if !value.0.is_empty() || !lists.0.is_empty() || permitted.len() + excluded.len() == 0 {
            return None;
        }
        let (permitted, excluded) = (Subtrees::of(permitted)?, Subtrees::of(excluded)?);
        let has_other_kinds = permitted.has_other_kinds || excluded.has_other_kinds;
        Some(NameConstraints { permitted, excluded, has_other_kinds })
    }

    /// Checks a name against the constraints. `None` if the name has no valid domain.
    fn verdict_on(&self, name: &Name) -> Option<Verdict> {
        match name {
            Name::Host(host) => self.verdict_on_domain(HOST, host, None),
            Name::Uri(uri) => self.verdict_on_domain(URI, &domain_of_uri(uri)?, None),
            Name::Mail(mail) => {
                let mailbox = Mailbox::of(mail)?;
                self.verdict_on_domain(MAIL, &mailbox.domain, Some(&mailbox))
            }
            Name::Address(address) => Some(Verdict {
                is_permitted: self.permitted.permit_address(address),
                is_excluded: self.excluded.networks.iter().any(|network| network.contains(address)),
            }),
        }
    }

    fn verdict_on_domain(&self, tag: u8, name: &str, mailbox: Option<&Mailbox>) -> Option<Verdict> {
        let NameConstraints { permitted, excluded, .. } = self;
        let is_in = |list: &Subtrees| {
            mailbox.is_some_and(|mailbox| list.mailboxes.contains(mailbox))
                || list.domains(tag).any(|domain| is_within(name, domain))
        };
        let is_limited = permitted.domains(tag).next().is_some()
            || (mailbox.is_some() && !permitted.mailboxes.is_empty());
        is_domain(name).then(|| Verdict {
            is_permitted: !is_limited || is_in(permitted),
            is_excluded: is_in(excluded)
                || excluded.domains(tag).any(|domain| may_stand_for(name, domain)),
        })
    }
}

impl Subtrees {
    fn of(list: &[u8]) -> Option<Subtrees> {
        let mut subtrees = Subtrees::default();
        Reader(list).rows(|mut subtree| subtrees.take(subtree.any()?))?;
        subtrees.networks.sort();
        Some(subtrees)
    }

    fn take(&mut self, base: Value<'_>) -> Option<()> {
        match Name::of(base)? {
            Some(Name::Address(bytes)) => self.networks.push(Network::of(&bytes)?),
            Some(Name::Mail(mail)) if mail.contains('@') => {
                self.mailboxes.push(Mailbox::of(&mail)?)
            }
            Some(Name::Uri(domain)) if domain.parse::<IpAddr>().is_ok() => return None,
            Some(Name::Host(domain) | Name::Mail(domain) | Name::Uri(domain)) => {
                if domain == "." || !is_domain(domain.strip_prefix('.').unwrap_or(&domain)) {
                    return None;
                }
                self.domains.push((base.tag, domain));
            }
            None => self.has_other_kinds = true,
        }
        Some(())
    }

    fn domains(&self, tag: u8) -> impl Iterator<Item = &str> {
        self.domains.iter().filter(move |(own, _)| *own == tag).map(|(_, domain)| &domain[..])
    }

    /// Whether these networks permit the address. As in Go, only the last network that begins at or
    /// before the address is checked. So a network written like 10.0.0.9/8 can be overlooked.
    /// Excluded networks are never overlooked.
    fn permit_address(&self, address: &[u8]) -> bool {
        let family = self.networks.iter().filter(|network| network.address.len() == address.len());
        let mut family: Vec<_> = family.collect();
        family.dedup_by(|next, kept| kept.permits(&next.address) && kept.permits(&next.last()));
        let at = family.partition_point(|network| network.address[..] <= *address);
        self.networks.is_empty()
            || family.get(at.saturating_sub(1)).is_some_and(|one| one.permits(address))
    }
}

impl Network {
    /// Reads an address and its mask, which must be a prefix.
    fn of(bytes: &[u8]) -> Option<Network> {
        let (address, mask) = bytes.split_at(bytes.len() / 2);
        let bits = mask.iter().flat_map(|byte| (0..8).map(move |at| (byte << at) >= 0x80));
        let is_valid = matches!(bytes.len(), 8 | 32) && bits.is_sorted_by(|one, next| one >= next);
        is_valid.then(|| Network { address: address.to_vec(), mask: mask.to_vec() })
    }

    fn contains(&self, address: &[u8]) -> bool {
        let mut bytes = self.address.iter().zip(address).zip(&self.mask);
        self.address.len() == address.len() && bytes.all(|((a, b), mask)| (a ^ b) & mask == 0)
    }

    /// An IPv4-mapped IPv6 address is permitted only by a network that is IPv4-mapped, too.
    fn permits(&self, other: &[u8]) -> bool {
        let is_ipv4 = |bytes| address(bytes).is_some_and(|one| one.to_canonical().is_ipv4());
        self.contains(other) && is_ipv4(&self.address) == is_ipv4(other)
    }

    fn last(&self) -> Vec<u8> {
        self.address.iter().zip(&self.mask).map(|(byte, mask)| byte | !mask).collect()
    }
}

impl Name {
    /// `Some(None)` for the kinds that Go does not check, and `None` for a name that is no text.
    pub(super) fn of(name: Value<'_>) -> Option<Option<Name>> {
        let kind = match name.tag {
            HOST => Name::Host,
            MAIL => Name::Mail,
            URI => Name::Uri,
            ADDRESS => return Some(Some(Name::Address(name.content.to_vec()))),
            _ => return Some(None),
        };
        Some(Some(kind(str::from_utf8(name.content).ok()?.to_owned())))
    }

    /// Whether Go can parse this name. Go checks the full syntax only if a name constraint applies.
    pub(crate) fn is_well_formed(&self) -> bool {
        match self {
            Name::Host(text) | Name::Mail(text) => text.is_ascii(),
            Name::Uri(uri) => uri.is_ascii() && host_and_port(uri).is_some(),
            Name::Address(_) => true,
        }
    }

    /// The name for a log line.
    pub(super) fn shown(&self) -> String {
        match self {
            Name::Host(host) => format!("DNS name {host:?}"),
            Name::Address(bytes) => {
                let address = address(bytes).map(|address| address.to_string());
                format!("IP address {:?}", address.unwrap_or_default())
            }
            Name::Mail(mail) => format!("email address {mail:?}"),
            Name::Uri(uri) => format!("URI {uri:?}"),
        }
    }
}

/// Whether a name with a wildcard can stand for a domain, as `*.a.org` can for `b.a.org`.
fn may_stand_for(name: &str, domain: &str) -> bool {
    let parents =
        name.split_once('.').filter(|_| name.starts_with('*')).zip(domain.split_once('.'));
    parents.is_some_and(|((_, one), (_, other))| one.eq_ignore_ascii_case(other))
}

/// Whether the domain covers the name (law 2). The empty domain covers all names.
fn is_within(name: &str, domain: &str) -> bool {
    let Some(at) = name.len().checked_sub(domain.len()) else { return false };
    let (labels, end) = name.as_bytes().split_at(at);
    let is_at_label = domain.is_empty() || domain.starts_with('.') || at == 0;
    end.eq_ignore_ascii_case(domain.as_bytes()) && (is_at_label || labels.ends_with(b"."))
}
