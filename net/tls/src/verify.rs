//! Builds the configuration of rustls from the contents of the files, and adds etcd's own checks.
//!
//! The rules for chains of certificates are in `x509.rs`.
//!
//! Laws: (1) the allowed names and the list of revoked certificates are checked only for
//! certificates that are otherwise valid; (2) a client or member is refused if the serial number of
//! its certificate, or of one in its chain, is in the list of revoked certificates, whoever has
//! issued it, as in etcd; (3) between members, it does not matter which side connects; (4) a refused
//! client learns only the TLS alert, not the reason.
//!
//! Worked example: with `--peer-cert-allowed-cn m1,m2`, a member whose certificate has the common
//! name `m3` is refused with `client certificate authentication failed`.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_core::store::Cause;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
    InconsistentKeys, NamedGroup, OtherError, PeerMisbehaved, ServerConfig, SignatureScheme,
};
use tracing::warn;

use crate::files::{Identity, Material, at};
use crate::keys::{PublicKey, Scheme, TLS_SCHEMES};
use crate::names::{Allowed, Names};
use crate::suites::{Protocol, Version};
use crate::x509::{Certificate, Distrust, Purpose, Verifier};
use crate::{KeyFiles, Ready, Servers, Side, TlsOptions, files, unix_now};

impl Ready {
    /// Makes the configurations for handshakes.
    ///
    /// # Errors
    /// A certificate and a key do not belong together, or rustls cannot use a file.
    pub(crate) fn from(
        material: &Material,
        revoked: &Serials,
        options: &TlsOptions,
        trusts_all: bool,
    ) -> Result<Ready, Cause> {
        let provider = options.protocol.provider();
        let trusted = || {
            let trusted = match &material.trusted {
                Some(trusted) => Trusted::from(trusted, &options.side.flag("trusted-ca-file")),
                // If the system has no trusted certificates, none is trusted.
                None => Ok(Trusted::usable(files::of_the_system().unwrap_or_default())),
            };
            let (allowed, revoked) = (options.allowed.clone(), revoked.clone());
            trusted.map(|trusted| Trusted { allowed, revoked, ..trusted })
        };
        let server = material.own.as_ref().map(|own| {
            let demands = options.demands_certificate();
            let guard = demands.then(|| trusted().map(ClientCertificateCheck::new));
            let guard = guard.transpose()?.map(Arc::new);
            let with = |provider| server(own, options, guard.clone(), provider);
            let quick = Arc::new(without_p384(&provider));
            Ok::<_, Cause>(Servers { any: with(&provider)?, quick: with(&quick)? })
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
            at(format!("{} {certificate}", options.side.flag("cert-file")), why)
        })?;
        let trust_changes = trust_changes(material);
        Ok(Ready {
            server: server.transpose()?,
            client,
            names,
            trust_changes,
            ends: first_end(material),
        })
    }
}

/// When the first certificate ends that this member shows, or the authority behind it, in seconds since
/// 1970. A file of authorities may have old ones beside their successors, so the last to end counts.
fn first_end(material: &Material) -> Option<i64> {
    let read = |all: &[CertificateDer<'_>]| {
        Vec::from_iter(all.iter().filter_map(|der| Certificate::of(der).ok()))
    };
    let trusted = read(material.trusted.as_deref().unwrap_or_default());
    let end = |certificate: &Certificate| certificate.names.ends;
    let end_of_chain = |identity: &Identity| {
        let chain = read(&identity.chain);
        let last = chain.last()?;
        let issuers = trusted.iter().filter(|authority| authority.subject == last.issuer);
        let authority = issuers.map(end).max().or(trusted.iter().map(end).max());
        chain.iter().map(end).chain(authority).min()
    };
    material.own.iter().chain(&material.outgoing).filter_map(end_of_chain).min()
}

/// When the next trusted certificate expires or begins to be valid, in seconds since 1970.
pub(crate) fn trust_changes(material: &Material) -> i64 {
    let now = unix_now();
    let trusted = material.trusted.iter().flatten().filter_map(|der| Names::of(der).ok());
    let changes = trusted.flat_map(|names| [names.begins, names.ends.saturating_add(1)]);
    changes.filter(|change| *change > now).min().unwrap_or(i64::MAX)
}

/// The server certificates that a client accepts.
#[derive(Debug)]
pub enum Trust {
    /// These certificates, and those that one of them has signed.
    These(Trusted),
    /// All certificates, unchecked.
    All,
    /// As `These`, for the certificates that a file holds at each handshake.
    File(TrustedFile),
}

/// The serial numbers of revoked certificates.
pub(crate) type Serials = Arc<BTreeSet<Vec<u8>>>;

/// Refuses a chain that has a revoked serial number (law 2), in etcd's words.
pub(crate) fn check_serials<'a>(
    chain: impl IntoIterator<Item = &'a Vec<u8>>,
    revoked: &Serials,
) -> Result<(), String> {
    let Some(serial) = chain.into_iter().find(|serial| revoked.contains(*serial)) else {
        return Ok(());
    };
    let digits: String = serial.iter().map(|byte| format!("{byte:02x}")).collect();
    Err(format!("transport: certificate serial {digits} revoked"))
}

/// A file of trusted certificates that may change while a client runs.
#[derive(Debug)]
pub struct TrustedFile {
    path: PathBuf,
    flag: String,
    /// The last usable content, and whether it ends in the middle of a PEM block.
    last: Mutex<(Arc<Trusted>, bool)>,
}

impl TrustedFile {
    /// Reads the file. The name of its flag is for error messages.
    ///
    /// # Errors
    /// The file has no certificate, or one that cannot be read.
    pub fn open(path: &Path, flag: &str) -> Result<TrustedFile, Cause> {
        let last = Mutex::new(TrustedFile::read(path, flag, true)?);
        Ok(TrustedFile { path: path.to_owned(), flag: flag.to_owned(), last })
    }

    fn read(path: &Path, flag: &str, may_be_cut: bool) -> Result<(Arc<Trusted>, bool), Cause> {
        let (found, is_cut) = files::authorities(path, flag, may_be_cut)?;
        Ok((Arc::new(Trusted::from(&found, &format!("{flag} {}", path.display()))?), is_cut))
    }

    fn current(&self) -> Arc<Trusted> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        // Reads the file again, unless it is something like a pipe, which can be read only once.
        if self.path.is_file() || !self.path.exists() {
            match TrustedFile::read(&self.path, &self.flag, last.1) {
                Ok(read) => *last = read,
                Err(error) => warn!(error = error.text, "the authorities from before are trusted"),
            }
        }
        last.0.clone()
    }
}

/// Trusted certificates of a file or of the system.
#[derive(Debug)]
pub struct Trusted {
    certificates: Vec<Certificate>,
    allowed: Allowed,
    revoked: Serials,
}

impl Trusted {
    /// Trusts these certificates. `place` names their source in error messages.
    ///
    /// # Errors
    /// One of the certificates cannot be read.
    pub fn from(named: &[CertificateDer<'static>], place: &str) -> Result<Trusted, Cause> {
        let certificates = named.iter().map(|der| Certificate::of(der)).collect::<Result<_, _>>();
        let certificates = certificates.map_err(|error| {
            at(place, format!("a certificate in it cannot be used to check others: {error}"))
        })?;
        Ok(Trusted { certificates, allowed: Allowed::All, revoked: Arc::default() })
    }

    /// The certificates that the system trusts. Damaged ones are skipped.
    pub fn by_the_system() -> Result<Trusted, Cause> {
        files::of_the_system().map(Trusted::usable)
    }

    fn usable(named: Vec<CertificateDer<'static>>) -> Trusted {
        let certificates = named.iter().filter_map(|der| Certificate::of(der).ok()).collect();
        Trusted { certificates, allowed: Allowed::All, revoked: Arc::default() }
    }

    /// Verifies the leaf certificate `holder`. Returns it parsed, followed by those in `sent`.
    fn verify(
        &self,
        holder: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        purpose: Purpose,
        time: UnixTime,
    ) -> Result<Vec<Certificate>, Error> {
        let all = std::iter::once(holder).chain(sent).map(|der| Certificate::of(der));
        let all = all.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
        let now = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        let verifier = Verifier { trusted: &self.certificates, sent: &all[1..], purpose, now };
        let Names { begins, ends, .. } = all[0].names;
        let [not_before, not_after] = [begins, ends].map(|seconds| {
            UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)))
        });
        match verifier.verify(&all[0]) {
            Ok(()) => Ok(all),
            Err(Distrust::UnknownIssuer) => Err(CertificateError::UnknownIssuer.into()),
            Err(Distrust::OutOfDate) if now < begins => {
                Err(CertificateError::NotValidYetContext { time, not_before }.into())
            }
            Err(Distrust::OutOfDate) => {
                Err(CertificateError::ExpiredContext { time, not_after }.into())
            }
            Err(Distrust::Other(why)) => Err(invalid(why)),
        }
    }

    /// Refuses a valid chain that has a revoked certificate (law 2), or whose holder's names are not
    /// allowed.
    fn check_lists(&self, sent: &[Certificate]) -> Result<(), Error> {
        check_serials(sent.iter().map(|one| &one.names.serial), &self.revoked)
            .map_err(|why| Error::Other(OtherError(Arc::new(Refusal(why)))))?;
        if self.allowed.has(&sent[0].names) { Ok(()) } else { Err(NOT_ALLOWED.into()) }
    }
}

/// The error for a valid certificate whose names are not allowed. rustls answers it with the alert
/// `bad certificate`, as Go does. No other check returns this error.
pub(crate) const NOT_ALLOWED: CertificateError = CertificateError::NotValidForName;

/// The same algorithms without key exchanges over P-384, for clients that do not need them. rustls
/// prefers P-384 to X25519 and P-256, but P-384 is slower. It also costs most clients one more
/// round trip, because their first message has no key for it.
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
) -> Result<Arc<ServerConfig>, Cause> {
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&options.protocol.versions())
        .map_err(|error| unusable(options, &error))?;
    let builder = match guard {
        Some(guard) => builder.with_client_cert_verifier(guard),
        None => builder.with_no_client_auth(),
    };
    let own = certified(own, provider).map_err(|error| unusable(options, &error))?;
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    if options.side == Side::Clients {
        // HTTP/2 comes first, because gRPC needs it, and it serves plain HTTP requests, too.
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    }
    Ok(Arc::new(config))
}

/// The configuration of a client that sends the certificate `shown` if the server asks for one.
pub fn client(
    trust: Trust,
    shown: Option<&Identity>,
    protocol: &Protocol,
) -> Result<ClientConfig, Error> {
    let provider = protocol.provider();
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&protocol.versions())?;
    let judge = Arc::new(ServerCertificateCheck(trust));
    let builder = builder.dangerous().with_custom_certificate_verifier(judge);
    let mut config = match shown {
        Some(own) => {
            let certified = certified(own, &provider)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// A certificate with its key.
///
/// # Errors
/// The two do not belong together, or one of them cannot be read.
pub fn certified(own: &Identity, provider: &CryptoProvider) -> Result<CertifiedKey, Error> {
    let key = provider.key_provider.load_private_key(own.key.clone_key())?;
    let first = own.chain.first().ok_or(Error::NoCertificatesPresented)?;
    let first = Certificate::of(first).map_err(Error::General)?;
    if key.public_key().is_some_and(|info| PublicKey::of_info(&info) != first.key) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(own.chain.clone(), key))
}

/// Reads a certificate and its key, and checks that they are usable, unless they equal `known`.
pub(crate) fn read_identity(
    files: &KeyFiles,
    flags: &[String; 2],
    known: Option<&Identity>,
    protocol: &Protocol,
) -> Result<Identity, Cause> {
    let identity = Identity::read(files, &flags[0], &flags[1])?;
    if known != Some(&identity) {
        certified(&identity, &protocol.provider())
            .map_err(|error| unfit(Some(files), flags, &error))?;
    }
    Ok(identity)
}

fn unusable(options: &TlsOptions, error: &Error) -> Cause {
    let flags = ["cert-file", "key-file"].map(|flag| options.side.flag(flag));
    unfit(options.own.as_ref(), &flags, error)
}

fn unfit(files: Option<&KeyFiles>, [cert, key]: &[String; 2], error: &Error) -> Cause {
    let shown = files.map(|files| {
        format!("{cert} {} with {key} {}", files.certificate.display(), files.key.display())
    });
    let shown = shown.unwrap_or_else(|| "the TLS flags".to_owned());
    match error {
        Error::InconsistentKeys(_) => {
            at(shown, "the key is not that of the certificate: give two that belong together")
        }
        // rustls would call this an "unexpected error".
        Error::General(cause) => at(shown, format!("cannot be used: {cause}")),
        error => at(shown, format!("cannot be used: {error}")),
    }
}

#[derive(Debug)]
struct ClientCertificateCheck {
    trusted: Trusted,
    /// The subjects of the trusted certificates. They help a client to choose among its certificates.
    hints: Vec<DistinguishedName>,
}

/// The most bytes of hints that fit into a handshake message. If there are more, none are sent,
/// which lets the client offer any certificate.
const HINT_BYTES_MAX: usize = 60_000;

impl ClientCertificateCheck {
    fn new(trusted: Trusted) -> ClientCertificateCheck {
        let subjects = trusted.certificates.iter().map(|one| &one.subject);
        let fits = subjects.clone().map(|name| name.len() + 2).sum::<usize>() <= HINT_BYTES_MAX;
        let hints = subjects.filter(|_| fits).map(|name| name.clone().into()).collect();
        ClientCertificateCheck { trusted, hints }
    }
}

/// Why a certificate is refused, where rustls has no error for the reason.
struct Refusal(String);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// rustls prints this form within its own messages.
impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

fn invalid(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(Refusal(why)))).into()
}

/// Checks the signature with which the other side proves that it has the certificate's key.
fn check_handshake(
    version: Version,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = Certificate::of(certificate).ok();
    let key = certificate.as_ref().and_then(Certificate::checking_key);
    let key = key.ok_or(CertificateError::BadEncoding)?;
    let scheme = TLS_SCHEMES.into_iter().find(|(name, _)| *name == signature.scheme);
    // TLS 1.3 has no PKCS#1 1.5 in handshakes, and binds each curve to one hash.
    let scheme = scheme.map(|(_, scheme)| scheme).filter(|scheme| {
        version == Version::Tls12 || (key.fits(*scheme) && !matches!(scheme, Scheme::RsaPkcs1(_)))
    });
    let scheme = scheme.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    match key.has_signed(scheme, message, signature.signature()) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// The methods that the checks of clients and of servers share.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            check_handshake(Version::Tls12, message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            check_handshake(Version::Tls13, message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            TLS_SCHEMES.map(|(name, _)| name).to_vec()
        }
    };
}

impl ClientCertVerifier for ClientCertificateCheck {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let sent = self.trusted.verify(certificate, chain, Purpose::Client, now)?;
        self.trusted.check_lists(&sent)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

#[derive(Debug)]
struct ServerCertificateCheck(Trust);

impl ServerCertVerifier for ServerCertificateCheck {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let trusted = match &self.0 {
            Trust::These(trusted) => trusted,
            Trust::File(file) => &*file.current(),
            Trust::All => return Ok(ServerCertVerified::assertion()),
        };
        // The name is checked last, so an error about the name implies that the chain is otherwise valid.
        let sent = trusted.verify(certificate, chain, Purpose::Server, now)?;
        let names = &sent[0].names;
        if !names.is_for(&name.to_str()) {
            let hosts = names.hosts.iter().map(|host| format!("DnsName({host:?})"));
            let addresses = names.addresses.iter().map(|one| format!("IpAddress({one})"));
            let (expected, presented) = (name.to_owned(), hosts.chain(addresses).collect());
            return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
        }
        trusted.check_lists(&sent)?;
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn a_damaged_certificate_of_the_system_is_skipped() {
        let key = KeyPair::generate().expect("a key");
        let good = CertificateParams::default().self_signed(&key).expect("signs itself");
        let good = good.der().clone();
        let damaged = CertificateDer::from(good[..good.len() / 2].to_vec());
        let trusted = Trusted::usable(vec![damaged, good.clone()]).certificates;
        assert_eq!(trusted.iter().map(|one| &one.der[..]).collect::<Vec<_>>(), [&good[..]]);
    }
}
