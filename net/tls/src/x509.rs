//! Decides whether a certificate is trusted, by the rules of Go's `crypto/x509`.
//!
//! Clusters use private authorities, whose certificates often break the rules of the public web.
//! etcd accepts what Go accepts, so the verifier of rustls does not fit. The tests compare the
//! verdicts with those of real etcd (`tests/verdicts.rs`).
//!
//! Laws:
//!  1. A certificate is trusted if it is among the trusted ones, or if a chain of signatures leads
//!     from it to one of them. The other side's further certificates may come in any order.
//!  2. Every certificate of the chain is valid at this time, and has no unknown critical extension.
//!  3. The limits of an authority hold for the trusted certificate, too: basic constraints, key
//!     usage, extended key usage and name constraints. Only its policies do not count.
//!  4. A search tries at most [`CANDIDATES_MAX`] issuers, whatever the other side sends. It tries
//!     those with the fitting key identifier first.
//!
//! Worked example: a client sends its certificate and that of an intermediate authority. The
//! trusted authority has `pathlen:0`, so the client is refused with `x509: too many intermediates
//! for path length constraint`.

mod algorithms;
mod certificate;
mod constraints;
mod der;
mod extensions;
mod policies;
mod syntax;

use std::collections::BTreeSet;

pub(crate) use certificate::Certificate;

/// The most issuers that a search tries, as in Go (law 4).
const CANDIDATES_MAX: usize = 100;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Server,
    Client,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Distrust {
    /// No trusted or sent certificate has the subject of a required issuer.
    UnknownIssuer,
    /// The certificate itself is not valid at this time.
    OutOfDate,
    /// Any other reason, in Go's words where Go has some.
    Other(String),
}

impl From<String> for Distrust {
    fn from(why: String) -> Distrust {
        Distrust::Other(why)
    }
}

pub(crate) struct Verifier<'a> {
    pub trusted: &'a [Certificate],
    /// The further certificates that the other side has sent.
    pub sent: &'a [Certificate],
    pub purpose: Purpose,
    /// Seconds since 1970.
    pub now: i64,
}

struct Search<'a> {
    /// The holder's certificate comes first.
    chain: Vec<&'a Certificate>,
    candidates: usize,
    /// The length of the longest failed chain so far, and why it failed.
    refusal: Option<(usize, String)>,
}

impl<'a> Verifier<'a> {
    pub(crate) fn verify(&self, holder: &'a Certificate) -> Result<(), Distrust> {
        std::iter::once(holder).chain(self.sent).try_for_each(Certificate::check_form)?;
        holder.check_extensions()?;
        if !holder.is_valid(self.now) {
            return Err(Distrust::OutOfDate);
        }
        if self.trusted.iter().any(|trusted| trusted.der == holder.der) {
            return Ok(self.check_limits(&[holder])?);
        }
        let mut search = Search { chain: vec![holder], candidates: 0, refusal: None };
        if self.completes(&mut search) {
            return Ok(());
        }
        Err(search.refusal.map_or(Distrust::UnknownIssuer, |(_, why)| why.into()))
    }

    /// Whether the chain can be continued up to a trusted certificate.
    fn completes(&self, search: &mut Search<'a>) -> bool {
        let child = *search.chain.last().expect("a chain begins with the holder");
        let trusted = issuers(child, self.trusted).map(|issuer| (issuer, true));
        for (issuer, is_trusted) in
            trusted.chain(issuers(child, self.sent).map(|issuer| (issuer, false)))
        {
            search.candidates += 1;
            if search.candidates > CANDIDATES_MAX {
                let why = "x509: signature check attempts limit reached while verifying \
                           certificate chain";
                search.refusal = Some((usize::MAX, why.to_owned()));
                return false;
            }
            if search.chain.iter().any(|used| used.has_same_holder(issuer)) {
                continue;
            }
            search.chain.push(issuer);
            let checked = self
                .check_issuer(&search.chain, is_trusted)
                .and_then(|()| if is_trusted { self.check_limits(&search.chain) } else { Ok(()) });
            match checked {
                Ok(()) if is_trusted || self.completes(search) => return true,
                Ok(()) => {}
                Err(why) => search.refused(why),
            }
            search.chain.pop();
        }
        false
    }

    /// Checks that the chain's last certificate may sign certificates, and has signed the one before it.
    fn check_issuer(&self, chain: &[&Certificate], is_trusted: bool) -> Result<(), String> {
        let [below @ .., child, issuer] = chain else { return Ok(()) };
        // Only a trusted certificate of version 1 or 2 may sign without CA:TRUE.
        let is_authority = issuer.is_authority || (is_trusted && !issuer.is_of_version_3);
        let checked = if !is_authority || !issuer.may_sign_certificates {
            Err("x509: certificate is not authorized to sign other certificates: it needs CA:TRUE, \
                 and keyCertSign if it has a key usage"
                .to_owned())
        } else if !issuer.is_valid(self.now) {
            Err("x509: certificate has expired or is not yet valid".to_owned())
        } else if issuer.path_length_max.is_some_and(|most| below.len() > most as usize) {
            Err("x509: too many intermediates for path length constraint".to_owned())
        } else {
            issuer.check_extensions()
        };
        let checked = child.check_signature(issuer).and(checked);
        checked.map_err(|why| format!("{why} (authority {:?})", issuer.names.common_name))
    }

    /// Checks a complete chain against the constraints of its authorities (law 3).
    fn check_limits(&self, chain: &[&Certificate]) -> Result<(), String> {
        let (usage, is_for): (_, fn(&Certificate) -> bool) = match self.purpose {
            Purpose::Server => ("serverAuth", |one| one.names.is_for_servers),
            Purpose::Client => ("clientAuth", |one| one.names.is_for_clients),
        };
        if let Some(unfit) = chain.iter().find(|one| !is_for(one)) {
            return Err(format!(
                "x509: certificate specifies an incompatible key usage: {:?} lacks {usage}",
                unfit.names.common_name
            ));
        }
        constraints::check(chain).map_err(|why| {
            format!(
                "x509: a root or intermediate certificate is not authorized to sign for this \
                 name: {why}"
            )
        })?;
        match policies::are_valid(chain) {
            true => Ok(()),
            false => Err("x509: no valid chains built: the chain has invalid policies".to_owned()),
        }
    }
}

/// The certificates whose subject is the child's issuer, without duplicates. Those with the child's
/// authority key id come first, and those with a different key id last.
fn issuers<'a>(
    child: &Certificate,
    all: &'a [Certificate],
) -> impl Iterator<Item = &'a Certificate> + use<'a> {
    let mut seen = BTreeSet::new();
    let named = all.iter().filter(|one| one.subject == child.issuer && seen.insert(&one.der));
    let (mut named, wanted) = (named.collect::<Vec<_>>(), &child.issuer_key_id);
    named.sort_by_key(|one| (one.key_id != *wanted, one.key_id.is_empty() == wanted.is_empty()));
    named.into_iter()
}

impl Search<'_> {
    fn refused(&mut self, why: String) {
        if self.refusal.as_ref().is_none_or(|(length, _)| *length < self.chain.len()) {
            self.refusal = Some((self.chain.len(), why));
        }
    }
}

/// Fuzzes the parsers. Reads the bytes as a mail address, a URI, a PEM file and a sequence of DER
/// values, and each value as a key and as a certificate. The certificates are checked as a chain,
/// with and without their signatures, because a fuzzer cannot make valid signatures.
#[cfg(feature = "test-aids")]
pub fn fuzz_certificates(data: &[u8]) {
    use x509_parser::asn1_rs::{Any, FromDer};

    use crate::keys::{PrivateKey, PublicKey, TLS_SCHEMES};

    let text = String::from_utf8_lossy(data);
    assert!(
        syntax::Mailbox::of(&text).is_none_or(|mail| text.to_lowercase().ends_with(&mail.domain))
    );
    assert!(
        syntax::domain_of_uri(&text).is_none_or(|domain| !domain.contains([':', '/', '@', '[']))
    );
    let blocks = crate::pem::Blocks::of(data);
    let (mut values, mut rest) = (blocks.labelled("").collect::<Vec<_>>(), data);
    while let Ok((after, _)) = Any::from_der(rest) {
        values.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    values.truncate(6);
    for value in &values {
        let public = PublicKey::of_info(value).or_else(|| Certificate::of(value).ok()?.key);
        assert!(public.is_none_or(|key| PublicKey::of_info(&key.info()) == Some(key)));
        let Some(key) = PrivateKey::of(value) else { continue };
        let schemes = TLS_SCHEMES.map(|(_, scheme)| scheme);
        let scheme = schemes.into_iter().find(|scheme| key.public().fits(*scheme));
        let scheme = scheme.expect("each kind of key has a scheme");
        let Some(signature) = key.sign(scheme, b"signed") else { continue };
        assert!(!key.public().has_signed(scheme, b"not signed", &signature));
    }
    let all: Vec<_> = values.iter().filter_map(|value| Certificate::of(value).ok()).collect();
    all.iter().for_each(|one| drop(one.check_form()));
    let [holder, sent @ .., _] = &all[..] else { return };
    let (trusted, now) = (&all[all.len() - 1..], holder.names.begins);
    let verifier = Verifier { trusted, sent, purpose: Purpose::Client, now };
    drop(verifier.verify(holder));
    drop(verifier.check_limits(&all.iter().collect::<Vec<_>>()));
    let untrusting = Verifier { trusted: &[], ..verifier };
    assert!(untrusting.verify(holder).is_err(), "nothing is trusted without an authority");
}
