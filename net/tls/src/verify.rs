//! Builds the configuration of rustls from the contents of the files, and adds etcd's own checks.
//!
//! Laws: (1) the allowed names and the list of revoked certificates are checked only for
//! certificates that are otherwise valid; (2) a client or member that connects is refused if the
//! serial number of its certificate, or of one in its chain, is in the list of revoked
//! certificates, whoever has issued it, as in etcd; (3) a refused client learns only the TLS alert,
//! not the reason.
//!
//! Worked example: with `--peer-cert-allowed-cn m1,m2`, a member whose certificate has the common
//! name `m3` is refused with `client certificate authentication failed`.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, NamedGroup,
    OtherError, RootCertStore, ServerConfig, SignatureScheme,
};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use crate::files::{Identity, Material};
use crate::names::{Allowed, Names, without_zeros};
use crate::suites::Protocol;
use crate::{Ready, Servers, Side, TlsOptions, files, leaf, unix_now};

impl Ready {
    /// Makes the configurations for handshakes.
    ///
    /// # Errors
    /// A certificate and a key do not belong together, or rustls cannot use a file.
    pub(crate) fn from(
        material: &Material,
        options: &TlsOptions,
        trusts_all: bool,
    ) -> Result<Ready, String> {
        let provider = options.protocol.provider();
        let trusted = || {
            let trusted = match &material.trusted {
                Some(trusted) => Trusted::from(trusted, &options.side.flag("trusted-ca-file")),
                // If the system has no trusted certificates, none is trusted.
                None => Ok(Trusted::usable(files::of_the_system().unwrap_or_default())),
            };
            trusted.map(|trusted| trusted.only(&options.allowed))
        };
        let server = material.own.as_ref().map(|own| {
            let demands = options.demands_certificate();
            let guard = demands
                .then(|| ClientCertificateCheck::new(material, options, trusted()?, &provider));
            let guard = guard.transpose()?.map(Arc::new);
            let with = |provider| server(own, options, guard.clone(), provider);
            let quick = Arc::new(without_p384(&provider));
            Ok::<_, String>(Servers { any: with(&provider)?, quick: with(&quick)? })
        });
        let client = match options.side {
            Side::Peers => {
                let trust = if trusts_all { Trust::All } else { Trust::These(trusted()?) };
                let shown = material.outgoing.as_ref().or(material.own.as_ref());
                let config = client(trust, shown, &options.protocol);
                Some(Arc::new(config.map_err(|error| unusable(options, &error))?))
            }
            // This member never connects to clients.
            Side::Clients => None,
        };
        let names = material.own.as_ref().and_then(|own| own.chain.first());
        let names = names.map(|first| Names::of(first)).transpose().map_err(|why| {
            let certificate = options.own.as_ref().map(|files| files.certificate.display());
            let certificate = certificate.map(|path| path.to_string()).unwrap_or_default();
            format!("{} {certificate}: {why}", options.side.flag("cert-file"))
        })?;
        let trust_changes = trust_changes(material.trusted.as_deref().unwrap_or_default());
        Ok(Ready { server: server.transpose()?, client, names, trust_changes })
    }
}

/// When the next of these certificates expires or begins to be valid, in seconds since 1970.
fn trust_changes(certificates: &[CertificateDer<'_>]) -> i64 {
    let now = unix_now();
    let dates = certificates.iter().filter_map(|certificate| leaf::validity(certificate));
    let changes = dates.flat_map(|(begins, ends)| [begins, ends.saturating_add(1)]);
    changes.filter(|change| *change > now).min().unwrap_or(i64::MAX)
}

/// The server certificates that a client accepts.
#[derive(Debug)]
pub enum Trust {
    /// Certificates that one of these has signed, and these themselves.
    These(Trusted),
    /// All certificates, unchecked.
    All,
}

/// Trusted certificates of a file or of the system.
#[derive(Debug)]
pub struct Trusted {
    roots: Arc<RootCertStore>,
    named: Vec<CertificateDer<'static>>,
    allowed: Allowed,
}

impl Trusted {
    /// Trusts these certificates. `place` names their source in error messages.
    ///
    /// # Errors
    /// rustls cannot use one of the certificates to check others.
    pub fn from(named: &[CertificateDer<'static>], place: &str) -> Result<Trusted, String> {
        let mut all = RootCertStore::empty();
        for certificate in named {
            all.add(certificate.clone()).map_err(|error| {
                format!("{place}: a certificate in it cannot be used to check others: {error}")
            })?;
        }
        Ok(Trusted::usable(named.to_vec()))
    }

    /// The certificates that the system trusts. Damaged ones are skipped.
    ///
    /// # Errors
    /// The system has none.
    pub fn by_the_system() -> Result<Trusted, String> {
        files::of_the_system().map(Trusted::usable)
    }

    /// Trusts those of these certificates that can be read. Only authorities that are valid at this
    /// time may sign others. rustls would let each certificate sign, and does not check the dates.
    fn usable(mut named: Vec<CertificateDer<'static>>) -> Trusted {
        let mut all = RootCertStore::empty();
        named.retain(|certificate| all.add(certificate.clone()).is_ok());
        let mut roots = RootCertStore::empty();
        let now = unix_now();
        let authorities =
            named.iter().filter(|one| leaf::may_sign(one) && leaf::is_valid(one, now));
        roots.add_parsable_certificates(authorities.cloned());
        Trusted { roots: Arc::new(roots), named, allowed: Allowed::All }
    }

    /// Accepts only certificates with these names.
    fn only(self, allowed: &Allowed) -> Trusted {
        Trusted { allowed: allowed.clone(), ..self }
    }

    /// Whether the names of a certificate are allowed. Its signature is checked before.
    fn allows(&self, certificate: &CertificateDer<'_>) -> Result<bool, Refusal> {
        let Trusted { allowed, .. } = self;
        Ok(*allowed == Allowed::All || allowed.has(&Names::of(certificate).map_err(Refusal)?))
    }

    /// The names in a valid certificate that rustls refuses and Go accepts; `None` for any other.
    /// Such a certificate is itself trusted, and may be an authority, as those of
    /// `openssl req -x509` are. Or it has a form that [`leaf`] accepts.
    fn names(
        &self,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Option<Names> {
        let is_named = self.named.contains(certificate);
        if !is_named && !leaf::is_signed(certificate, &self.roots, algorithms) {
            return None;
        }
        let names = Names::of(certificate).ok()?;
        let now = i64::try_from(now.as_secs()).ok()?;
        (names.begins..=names.ends).contains(&now).then_some(names)
    }
}

/// The same algorithms without key exchanges over P-384, for clients that do not need them. rustls
/// prefers P-384 to X25519 and P-256, but ring computes it slowly. It also costs clients in Go one
/// more round trip, because their first message has no key for it.
fn without_p384(provider: &CryptoProvider) -> CryptoProvider {
    let mut quick = provider.clone();
    quick.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
    quick
}

fn server(
    own: &Identity,
    options: &TlsOptions,
    guard: Option<Arc<ClientCertificateCheck>>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<ServerConfig>, String> {
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&options.protocol.versions())
        .map_err(|error| unusable(options, &error))?;
    let builder = match guard {
        Some(guard) => builder.with_client_cert_verifier(guard),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder
        .with_single_cert(own.chain.clone(), own.key.clone_key())
        .map_err(|error| unusable(options, &error))?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    if options.side == Side::Clients {
        // gRPC clients offer only h2. A client that offers both wants web pages, which HTTP/1
        // serves.
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
    }
    Ok(Arc::new(config))
}

/// The configuration of a client that sends the certificate `shown` if the server asks for one.
///
/// # Errors
/// rustls cannot use the certificate, its key or the protocol.
pub fn client(
    trust: Trust,
    shown: Option<&Identity>,
    protocol: &Protocol,
) -> Result<ClientConfig, Error> {
    let provider = protocol.provider();
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&protocol.versions())?;
    let judge = Arc::new(ServerCertificateCheck::new(trust, provider)?);
    let builder = builder.dangerous().with_custom_certificate_verifier(judge);
    let mut config = match shown {
        Some(own) => {
            let certified = certified(own, &protocol.provider())?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// A client's certificate with its key. rustls checks that the two belong together, but cannot read
/// certificates of version 1. For these, only the server notices a wrong key.
///
/// # Errors
/// The two do not belong together, or rustls cannot use them.
pub fn certified(own: &Identity, provider: &CryptoProvider) -> Result<CertifiedKey, Error> {
    match own.chain.first() {
        Some(first) if leaf::is_of_version_1(first) => {
            let key = provider.key_provider.load_private_key(own.key.clone_key())?;
            Ok(CertifiedKey::new(own.chain.clone(), key))
        }
        _ => CertifiedKey::from_der(own.chain.clone(), own.key.clone_key(), provider),
    }
}

fn unusable(options: &TlsOptions, error: &Error) -> String {
    let [cert, key] = ["cert-file", "key-file"].map(|flag| options.side.flag(flag));
    let shown = options.own.as_ref().map(|files| {
        format!("{cert} {} with {key} {}", files.certificate.display(), files.key.display())
    });
    let shown = shown.unwrap_or_else(|| "the TLS flags".to_owned());
    match error {
        Error::InconsistentKeys(_) => {
            format!(
                "{shown}: the key is not that of the certificate: give two that belong together"
            )
        }
        error => format!("{shown}: cannot be used: {error}"),
    }
}

/// Checks the certificates of clients and members that connect.
#[derive(Debug)]
struct ClientCertificateCheck {
    /// `None` if no trusted certificate may sign others.
    signed: Option<Arc<dyn ClientCertVerifier>>,
    trusted: Trusted,
    revoked: BTreeSet<Vec<u8>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertificateCheck {
    fn new(
        material: &Material,
        options: &TlsOptions,
        trusted: Trusted,
        provider: &Arc<CryptoProvider>,
    ) -> Result<ClientCertificateCheck, String> {
        let roots = trusted.roots.clone();
        let signed = (!roots.is_empty())
            .then(|| WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build());
        let signed = signed.transpose().map_err(|error| {
            format!("{}: cannot be used: {error}", options.side.flag("trusted-ca-file"))
        })?;
        let mut revoked = BTreeSet::new();
        for list in material.revoked.iter().flatten() {
            let serials = serials(list);
            let flag = format!("--{}-crl-file", options.side.name());
            revoked.extend(serials.map_err(|why| format!("{flag}: {why}"))?);
        }
        let algorithms = provider.signature_verification_algorithms;
        Ok(ClientCertificateCheck { signed, trusted, revoked, algorithms })
    }

    /// Refuses revoked certificates (law 2) and names that are not allowed. Also refuses a
    /// certificate whose names cannot be read, because they are needed later.
    fn check(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), Refusal> {
        let names = Names::of(certificate).map_err(Refusal)?;
        if !self.revoked.is_empty() {
            for certificate in std::iter::once(certificate).chain(chain) {
                let serial = Names::of(certificate).map_err(Refusal)?.serial;
                if self.revoked.contains(&serial) {
                    let digits: String = serial.iter().map(|byte| format!("{byte:02x}")).collect();
                    return Err(Refusal(format!("transport: certificate serial {digits} revoked")));
                }
            }
        }
        match self.trusted.allowed.has(&names) {
            true => Ok(()),
            false => Err(Refusal("client certificate authentication failed".to_owned())),
        }
    }
}

/// The serial numbers in a list of revoked certificates.
fn serials(der: &[u8]) -> Result<BTreeSet<Vec<u8>>, String> {
    let (rest, list) = CertificateRevocationList::from_der(der).map_err(|error| {
        format!("no list of revoked certificates (a CRL, DER or PEM) is in it: {error}")
    })?;
    if !rest.is_empty() {
        return Err(
            "other bytes follow the list of revoked certificates: a file with several lists \
                    must be PEM"
                .to_owned(),
        );
    }
    let revoked = list.iter_revoked_certificates();
    Ok(revoked.map(|one| without_zeros(one.raw_serial()).to_vec()).collect())
}

/// Why a certificate with a valid signature is refused.
#[derive(Debug)]
struct Refusal(String);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        Error::Other(OtherError(Arc::new(refusal)))
    }
}

impl ClientCertVerifier for ClientCertificateCheck {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.signed.as_ref().map_or(&[], |signed| signed.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let signed = self.signed.as_ref();
        let verified = signed.map_or(Err(CertificateError::UnknownIssuer.into()), |signed| {
            signed.verify_client_cert(certificate, chain, now)
        });
        let verified = match verified {
            Err(_)
                if self
                    .trusted
                    .names(certificate, now, &self.algorithms)
                    .is_some_and(|own| own.is_for_clients) =>
            {
                ClientCertVerified::assertion()
            }
            verified => verified?,
        };
        self.check(certificate, chain)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match leaf::is_of_version_1(certificate) {
            true => leaf::verify_tls12(message, certificate, signature, &self.algorithms),
            false => verify_tls12_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match leaf::is_of_version_1(certificate) {
            true => leaf::verify_tls13(message, certificate, signature, &self.algorithms),
            false => verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The error for a member that this member has connected to.
const NOT_ALLOWED: &str = "the other member's certificate has no name that --peer-cert-allowed-cn or \
                           --peer-cert-allowed-hostname allows";

/// Checks the certificates of servers that this process connects to.
#[derive(Debug)]
struct ServerCertificateCheck {
    trust: Trust,
    /// `None` if no trusted certificate may sign others, or if all are accepted.
    signed: Option<Arc<WebPkiServerVerifier>>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertificateCheck {
    fn new(trust: Trust, provider: Arc<CryptoProvider>) -> Result<ServerCertificateCheck, Error> {
        let signed = match &trust {
            Trust::These(trusted) if !trusted.roots.is_empty() => {
                let roots = trusted.roots.clone();
                let signed = WebPkiServerVerifier::builder_with_provider(roots, provider.clone());
                Some(signed.build().map_err(|error| Error::General(error.to_string()))?)
            }
            Trust::These(_) | Trust::All => None,
        };
        Ok(ServerCertificateCheck { trust, signed, provider })
    }
}

impl ServerCertVerifier for ServerCertificateCheck {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Trust::These(trusted) = &self.trust else { return Ok(ServerCertVerified::assertion()) };
        let signed = self.signed.as_ref();
        let verified = signed.map_or(Err(CertificateError::UnknownIssuer.into()), |signed| {
            signed.verify_server_cert(certificate, chain, name, ocsp, now)
        });
        let verified = match verified {
            Err(_)
                if trusted
                    .names(certificate, now, &self.provider.signature_verification_algorithms)
                    .is_some_and(|own| own.is_for_servers && own.is_for(&name.to_str())) =>
            {
                ServerCertVerified::assertion()
            }
            verified => verified?,
        };
        match trusted.allows(certificate)? {
            true => Ok(verified),
            false => Err(Refusal(NOT_ALLOWED.to_owned()).into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn a_damaged_certificate_of_the_system_is_passed_over() {
        let key = KeyPair::generate().expect("a key");
        let good = CertificateParams::default().self_signed(&key).expect("signs itself");
        let good = good.der().clone();
        let damaged = CertificateDer::from(good[..good.len() / 2].to_vec());
        assert_eq!(Trusted::usable(vec![damaged, good.clone()]).named, [good]);
    }
}
