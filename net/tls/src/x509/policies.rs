//! Certificate policies (RFC 5280, 6.1), for a verifier that asks for no policy itself.
//!
//! So policies matter only if a certificate of the chain requires an explicit one. Then some policy
//! must be valid from the top of the chain down to the holder. It is enough to follow the set of
//! policies that the next certificate may have. The tree of the RFC is not built, because it can
//! grow exponentially.
//!
//! Worked example: an intermediate authority has the policy 1.2.3 and `requireExplicitPolicy:0`. A
//! certificate below it is valid with the policy 1.2.3, and invalid with 1.2.4 or with none.

use std::collections::BTreeSet;

use x509_parser::asn1_rs::oid;

use super::Certificate;
use super::der::{self, INTEGER, OID, Reader, SEQUENCE};

/// The object identifier of a policy in DER.
type Policy = Vec<u8>;

/// anyPolicy, 2.5.29.32.0
const ANY: &[u8] = &[0x55, 0x1D, 0x20, 0];

const POLICIES: &[u8] = &oid!(raw 2.5.29.32);
const MAPPINGS: &[u8] = &oid!(raw 2.5.29.33);
const CONSTRAINTS: &[u8] = &oid!(raw 2.5.29.36);
const END_OF_ANY: &[u8] = &oid!(raw 2.5.29.54);

pub(super) const EXTENSIONS: [&[u8]; 4] = [POLICIES, MAPPINGS, CONSTRAINTS, END_OF_ANY];

/// What the [`EXTENSIONS`] of a certificate say.
#[derive(Debug, Default)]
pub(super) struct Policies {
    own: Vec<Policy>,
    /// Pairs of a policy of the issuer, and the policy that stands for it further down.
    mappings: Vec<(Policy, Policy)>,
    /// After how many further certificates a policy is required.
    require_after: Option<u32>,
    /// After how many further certificates policy mappings are inhibited.
    mappings_end_after: Option<u32>,
    /// After how many further certificates anyPolicy is inhibited.
    any_ends_after: Option<u32>,
}

impl Policies {
    /// Takes one of the [`EXTENSIONS`]. `None` if it is damaged.
    pub(super) fn take(&mut self, id: &[u8], mut value: Reader<'_>) -> Option<()> {
        let policy = |row: &mut Reader<'_>| row.content(OID).map(<[u8]>::to_vec);
        match id {
            POLICIES => {
                let own = value.within(SEQUENCE)?.rows(|mut row| policy(&mut row))?;
                let valid: BTreeSet<_> = own.iter().filter(|one| der::is_oid(one)).collect();
                self.own = (valid.len() == own.len()).then_some(own)?;
            }
            MAPPINGS => {
                self.mappings = value
                    .within(SEQUENCE)?
                    .rows(|mut row| policy(&mut row).zip(policy(&mut row)))?;
            }
            CONSTRAINTS => {
                let mut fields = value.within(SEQUENCE)?;
                self.require_after = fields.optional_as(0x80, skips)?.flatten();
                self.mappings_end_after = fields.optional_as(0x81, skips)?.flatten();
            }
            _ => self.any_ends_after = skips(value.content(INTEGER)?)?,
        }
        Some(())
    }

    /// The certificate's policies that the chain above it allows.
    fn within<'a>(&'a self, allowed: &BTreeSet<&'a [u8]>, takes_any: bool) -> BTreeSet<&'a [u8]> {
        let own = self.own.iter().map(Vec::as_slice);
        let named = own.clone().filter(|one| *one != ANY);
        let named = named.filter(|one| allowed.contains(one) || allowed.contains(ANY));
        let has_any = takes_any && own.clone().any(|one| one == ANY);
        named.chain(allowed.iter().copied().filter(|_| has_any)).collect()
    }

    /// The policies that the next certificate may have.
    fn mapped<'a>(&'a self, valid: &BTreeSet<&'a [u8]>, maps: bool) -> BTreeSet<&'a [u8]> {
        let mut next = valid.clone();
        for (from, _) in &self.mappings {
            next.remove(&from[..]);
        }
        let is_valid = |from: &[u8]| maps && (valid.contains(from) || valid.contains(ANY));
        next.extend(self.mappings.iter().filter(|(from, _)| is_valid(from)).map(|(_, to)| &to[..]));
        next
    }
}

/// Decodes a SkipCerts value (a count of certificates). A negative one gives `Some(None)`.
pub(super) fn skips(content: &[u8]) -> Option<Option<u32>> {
    der::integer(content).map(|number| u32::try_from(number.min(u32::MAX.into())).ok())
}

/// Whether a chain fulfils its own policy constraints. The leaf comes first. The last certificate
/// is the trusted one, whose policies do not count.
pub(super) fn are_valid(chain: &[&Certificate]) -> bool {
    let [holder, authorities @ .., _] = chain else { return true };
    let mut allowed = BTreeSet::from([ANY]);
    let mut all_have_policies = true;
    // How many more certificates may lack a policy, map policies, and use anyPolicy.
    let mut left = [u32::MAX; 3];
    for authority in authorities.iter().rev() {
        let (own, [_, may_map, may_use_any]) = (&authority.policies, left.map(|left| left > 0));
        let is_self_issued = authority.subject == authority.issuer;
        all_have_policies &= !own.own.is_empty();
        let maps_any = own.mappings.iter().any(|(from, to)| from == ANY || to == ANY);
        if all_have_policies && may_map && maps_any {
            return false;
        }
        allowed = own.mapped(&own.within(&allowed, may_use_any || is_self_issued), may_map);
        let limits = [own.require_after, own.mappings_end_after, own.any_ends_after];
        for (left, limit) in left.iter_mut().zip(limits) {
            *left = left.saturating_sub(u32::from(!is_self_issued)).min(limit.unwrap_or(u32::MAX));
        }
    }
    let [until_required, _, until_any_ends] = left;
    let is_required = until_required <= 1 || holder.policies.require_after == Some(0);
    !is_required || !holder.policies.within(&allowed, until_any_ends > 0).is_empty()
}
