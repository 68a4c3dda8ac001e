//! Reads the extensions of a certificate: those that Go reads, and as far as Go reads them.
//!
//! Laws: (1) damage in any of these extensions is a flaw, even if no check needs the extension; (2)
//! a trusted authority cannot sign certificates if an extension that limits it is damaged.
//!
//! Worked example: a client is refused if the address of its authority's OCSP server is cut short,
//! although nobody asks that server.

use std::collections::BTreeSet;

use x509_parser::asn1_rs::oid;

use super::Certificate;
use super::algorithms::dotted;
use super::constraints::{Name, NameConstraints, URI};
use super::der::{self, BOOLEAN, INTEGER, OCTET_STRING, OID, Reader, SEQUENCE};
use super::policies::{self, skips};
use crate::names::address;

const KEY_ID: &[u8] = &oid!(raw 2.5.29.14);
const KEY_USAGE: &[u8] = &oid!(raw 2.5.29.15);
const ALTERNATIVE_NAMES: &[u8] = &oid!(raw 2.5.29.17);
const BASIC_CONSTRAINTS: &[u8] = &oid!(raw 2.5.29.19);
const NAME_CONSTRAINTS: &[u8] = &oid!(raw 2.5.29.30);
const DISTRIBUTION_POINTS: &[u8] = &oid!(raw 2.5.29.31);
const ISSUER_KEY_ID: &[u8] = &oid!(raw 2.5.29.35);
const PURPOSES: &[u8] = &oid!(raw 2.5.29.37);
const INFORMATION_ACCESS: &[u8] = &oid!(raw 1.3.6.1.5.5.7.1.1);

const ANY_PURPOSE: &[u8] = &oid!(raw 2.5.29.37.0);
const FOR_SERVERS: &[u8] = &oid!(raw 1.3.6.1.5.5.7.3.1);
const FOR_CLIENTS: &[u8] = &oid!(raw 1.3.6.1.5.5.7.3.2);

/// The extensions that limit a trusted authority (law 2). Its policies do not count.
const LIMITS: [&[u8]; 4] = [KEY_USAGE, BASIC_CONSTRAINTS, NAME_CONSTRAINTS, PURPOSES];

const NEVER_CRITICAL: [&[u8]; 3] = [KEY_ID, ISSUER_KEY_ID, INFORMATION_ACCESS];

impl Certificate {
    /// Takes the list of extensions. The error says why it cannot be read.
    pub(super) fn take_extensions(&mut self, all: Reader<'_>) -> Result<(), &'static str> {
        let all = all.rows(|mut fields| {
            Some((fields.content(OID)?, fields.optional(BOOLEAN)?, fields.within(OCTET_STRING)?))
        });
        let mut seen = BTreeSet::new();
        for (id, critical, value) in all.ok_or("its list of extensions is damaged")? {
            let critical = critical.map_or(Some(false), der::boolean);
            self.require(der::is_small_oid(id) && critical.is_some(), "an extension is not DER");
            self.require(seen.insert(id), "it has an extension twice");
            let is_critical = critical.unwrap_or(true);
            self.require(
                !is_critical || !NEVER_CRITICAL.contains(&id),
                "a key identifier or the authority's information access is marked as critical",
            );
            let is_skipped = match self.take(id, value) {
                Some(is_understood) => is_critical && !is_understood,
                // These cannot be skipped: a certificate without names is valid from any address.
                None if id == ALTERNATIVE_NAMES => {
                    return Err("one of its alternative names is invalid");
                }
                None => {
                    self.require(false, &format!("its extension {} is damaged", dotted(id)));
                    LIMITS.contains(&id)
                }
            };
            if is_skipped {
                self.unhandled = Some(dotted(id));
            }
        }
        Ok(())
    }

    /// Takes one extension, and tells whether all of it is understood. `None` if it is damaged.
    fn take(&mut self, id: &[u8], mut value: Reader<'_>) -> Option<bool> {
        match id {
            KEY_ID => self.key_id = value.content(OCTET_STRING)?.to_vec(),
            ISSUER_KEY_ID => {
                self.issuer_key_id =
                    value.within(SEQUENCE)?.optional(0x80)?.unwrap_or_default().to_vec();
            }
            KEY_USAGE => {
                let bytes = value.bits()?.1;
                let [first, second] = [0, 1].map(|at| bytes.get(at).copied().unwrap_or(0));
                // The key usage has nine defined bits. If none is set, all usages are allowed.
                self.may_sign_certificates = first & 0x04 != 0 || (first == 0 && second < 0x80);
            }
            BASIC_CONSTRAINTS => {
                let mut fields = value.within(SEQUENCE)?;
                self.is_authority = fields.optional_as(BOOLEAN, der::boolean)?.unwrap_or(false);
                self.path_length_max = fields.optional_as(INTEGER, |number| skips(number)?)?;
            }
            PURPOSES => {
                let all = value.within(SEQUENCE)?.each(|one| Reader(one.whole).oid())?;
                let allows =
                    |one| all.is_empty() || all.contains(&ANY_PURPOSE) || all.contains(&one);
                self.names.is_for_servers = allows(FOR_SERVERS);
                self.names.is_for_clients = allows(FOR_CLIENTS);
            }
            ALTERNATIVE_NAMES => {
                self.take_alternatives(value.within(SEQUENCE)?)?;
                return Some(!self.alternatives.is_empty());
            }
            NAME_CONSTRAINTS => {
                return Some(!self.constraints.insert(NameConstraints::of(value)?).has_other_kinds);
            }
            DISTRIBUTION_POINTS => _ = value.within(SEQUENCE)?.rows(check_distribution_point)?,
            INFORMATION_ACCESS => {
                value.within(SEQUENCE)?.rows(|mut row| row.oid().and(row.optional(URI)))?;
            }
            _ if policies::EXTENSIONS.contains(&id) => self.policies.take(id, value)?,
            _ => return Some(false),
        }
        Some(true)
    }

    fn take_alternatives(&mut self, all: Reader<'_>) -> Option<()> {
        for name in all.each(Name::of)?.into_iter().flatten() {
            match &name {
                Name::Host(host) => self.names.hosts.push(host.clone()),
                Name::Address(bytes) => self.names.addresses.push(address(bytes)?),
                Name::Mail(_) | Name::Uri(_) => {}
            }
            if !name.is_well_formed() {
                self.require(false, &format!("its {} is invalid", name.shown()));
            }
            self.alternatives.push(name);
        }
        Some(())
    }
}

/// Like Go, reads only the leading URIs in the full name of a CRL distribution point.
fn check_distribution_point(mut point: Reader<'_>) -> Option<()> {
    let mut names = point.optional_as(0xA0, |name| Reader(name).within(0xA0))?.unwrap_or_default();
    while names.optional(URI)?.is_some() {}
    Some(())
}
