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

use x509_parser::extensions::ParsedExtension;

use super::Certificate;

/// The object identifier of a policy in DER.
type Policy = Vec<u8>;

/// anyPolicy, 2.5.29.32.0
const ANY: &[u8] = &[0x55, 0x1D, 0x20, 0];

/// The four extensions of a certificate that concern policies.
#[derive(Debug, Default)]
pub(super) struct Policies {
    own: Vec<Policy>,
    /// Pairs of a policy of the issuer, and the policy that stands for it further down.
    mappings: Vec<(Policy, Policy)>,
    /// After how many further certificates a policy is required.
    require_after: Option<u32>,
    /// After how many further certificates mappings end.
    mappings_end_after: Option<u32>,
    /// After how many further certificates anyPolicy ends.
    any_ends_after: Option<u32>,
}

impl Policies {
    /// Takes an extension. False if it is none of the four.
    pub fn take(&mut self, extension: &ParsedExtension<'_>) -> bool {
        match extension {
            ParsedExtension::CertificatePolicies(policies) => {
                self.own = policies.iter().map(|one| one.policy_id.as_bytes().to_vec()).collect();
            }
            ParsedExtension::PolicyMappings(read) => {
                let pairs = read.mappings.iter().map(|one| {
                    let (from, to) = (&one.issuer_domain_policy, &one.subject_domain_policy);
                    (from.as_bytes().to_vec(), to.as_bytes().to_vec())
                });
                self.mappings = pairs.collect();
            }
            ParsedExtension::PolicyConstraints(read) => {
                self.require_after = read.require_explicit_policy;
                self.mappings_end_after = read.inhibit_policy_mapping;
            }
            ParsedExtension::InhibitAnyPolicy(read) => self.any_ends_after = Some(read.skip_certs),
            _ => return false,
        }
        true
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

/// Whether a chain fulfils its own policy constraints. The holder comes first. The last certificate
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
