//! Trusted authorities for client and backend certificates: `ca.crt` and `ca.crl` of a Secret.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use portcullis_certs::lifetime::Dated;
use rustls::DistinguishedName;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{TrustAnchor, UnixTime};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use webpki::{Error, KeyUsage, anchor_from_trusted_cert};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::trusted::Trusted;
use super::{ChainError, ChainTrust, Verification, unversioned};
use crate::mesh::end_of;
use crate::path::{Revocation, RevocationLists, Validation};

/// Maximum total size of the authority names in a CertificateRequest; with more, none are sent. A handshake message is
/// limited to 64 KiB.
const MAX_HINTS: usize = 16 * 1024;

/// `ca.crt` and `ca.crl` of a Secret, parsed when a host first uses them, because many Secrets have an unused `ca.crt`.
/// Secrets with equal content share one instance.
pub struct ClientCa {
    certificates: Box<[u8]>,
    lists: Option<Box<[u8]>>,
    read: OnceLock<Result<Arc<ClientAuthorities>, AuthoritiesError>>,
}

/// Why the Secret cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthoritiesError {
    #[error("ca.crt contains no valid PEM certificate")]
    NoCertificate,
    #[error("invalid certificate in ca.crt: {0}")]
    Certificate(String),
    #[error("ca.crl contains no valid PEM revocation list")]
    NoList,
    #[error("invalid revocation list in ca.crl: {0}")]
    List(String),
}

impl AuthoritiesError {
    /// The field of the Secret that contains the error.
    pub fn field(&self) -> &'static str {
        match self {
            Self::NoCertificate | Self::Certificate(_) => "data.ca.crt",
            Self::NoList | Self::List(_) => "data.ca.crl",
        }
    }
}

impl ClientCa {
    pub fn new(certificates: &[u8], lists: Option<&[u8]>) -> Arc<Self> {
        static KNOWN: LazyLock<Mutex<HashMap<[u8; 32], Weak<ClientCa>>>> = LazyLock::new(Mutex::default);
        let id = digest([&[u8::from(lists.is_some())], certificates, lists.unwrap_or_default()]);
        let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(shared) = known.get(&id).and_then(Weak::upgrade) {
            return shared;
        }
        if known.len() == known.capacity() {
            known.retain(|_, shared| shared.strong_count() > 0);
        }
        let (certificates, lists) = (certificates.into(), lists.map(Into::into));
        let new = Arc::new(Self { certificates, lists, read: OnceLock::new() });
        known.insert(id, Arc::downgrade(&new));
        new
    }

    /// `ca.crt`, if it has only certificates and there are no revocation lists.
    pub fn public_pem(&self) -> Option<&str> {
        let pem = std::str::from_utf8(&self.certificates).ok().filter(|_| self.lists.is_none())?;
        pem.split("-----BEGIN ").skip(1).all(|block| block.starts_with("CERTIFICATE-")).then_some(pem)
    }

    pub fn dates(&self) -> Vec<Dated> {
        Dated::all_of(&self.certificates, self.lists.as_deref().unwrap_or_default())
    }

    pub fn authorities(&self) -> Result<&Arc<ClientAuthorities>, &AuthoritiesError> {
        let read = || ClientAuthorities::read(&self.certificates, self.lists.as_deref()).map(Arc::new);
        self.read.get_or_init(read).as_ref()
    }
}

/// Trusted authorities and their revocation lists.
pub struct ClientAuthorities {
    trusted: Vec<Trusted>,
    /// `trusted` in the format of webpki.
    anchors: Vec<TrustAnchor<'static>>,
    hints: Vec<DistinguishedName>,
    lists: RevocationLists,
    id: [u8; 32],
}

impl ClientAuthorities {
    /// Trusts no certificate.
    pub fn none() -> Option<Self> {
        let lists = RevocationLists::new(&[], &[]).ok()?;
        Some(Self { trusted: Vec::new(), anchors: Vec::new(), hints: Vec::new(), lists, id: [0; 32] })
    }

    fn read(certificates: &[u8], lists: Option<&[u8]>) -> Result<Self, AuthoritiesError> {
        let (mut trusted, mut anchors) = (Vec::new(), Vec::new());
        for certificate in CertificateDer::pem_slice_iter(certificates) {
            let certificate = certificate.map_err(|_| AuthoritiesError::NoCertificate)?;
            let refused = |error: &dyn fmt::Display| AuthoritiesError::Certificate(error.to_string());
            let anchor = anchor_from_trusted_cert(&certificate).map_err(|error| refused(&error))?.to_owned();
            let (_, parsed) = X509Certificate::from_der(&certificate).map_err(|_| refused(&"malformed"))?;
            let at = |time: i64| u64::try_from(time).unwrap_or(0);
            let validity = parsed.validity();
            let (starts, ends) = (at(validity.not_before.timestamp()), at(validity.not_after.timestamp()));
            trusted.push(Trusted { certificate, starts, ends });
            anchors.push(anchor);
        }
        if trusted.is_empty() {
            return Err(AuthoritiesError::NoCertificate);
        }
        let ders = lists.map_or_else(|| Ok(Vec::new()), read_lists)?;
        let known: Vec<_> = trusted.iter().map(|it| it.certificate.clone()).collect();
        let lists = RevocationLists::new(&ders, &known);
        let hints: Vec<_> =
            anchors.iter().map(|anchor| DistinguishedName::in_sequence(anchor.subject.as_ref())).collect();
        let size: usize = hints.iter().map(|hint| hint.as_ref().len() + 2).sum();
        let parts = trusted.iter().map(|it| &*it.certificate).chain([&b"lists"[..]]);
        Ok(Self {
            id: digest(parts.chain(ders.iter().map(|list| &**list))),
            lists: lists.map_err(|error| AuthoritiesError::List(error.to_string()))?,
            hints: if size > MAX_HINTS { Vec::new() } else { hints },
            trusted,
            anchors,
        })
    }

    /// Whether both contain the same certificates and lists.
    pub fn is_same(&self, other: &Self) -> bool {
        self.id == other.id
    }

    pub(crate) fn id(&self) -> &[u8; 32] {
        &self.id
    }

    pub(super) fn hints(&self) -> &[DistinguishedName] {
        &self.hints
    }

    /// Earliest `nextUpdate` of the revocation lists, in Unix seconds.
    fn lists_end(&self) -> u64 {
        self.lists.next_update().unwrap_or(u64::MAX)
    }

    /// Whether a revocation list has expired at `now`, in which case all clients are rejected.
    pub fn has_expired_list(&self, now: u64) -> bool {
        self.lists.has_expired(now)
    }

    /// Number of certificates that are not valid at `now`, and whether that is all of them.
    pub fn expired(&self, now: u64) -> (usize, bool) {
        let expired = self.trusted.iter().filter(|trusted| trusted.check(now).is_err()).count();
        (expired, expired == self.trusted.len())
    }

    /// Next time at which a certificate becomes valid or something expires, in Unix seconds.
    pub fn next_change(&self, now: u64) -> Option<u64> {
        let of_certificates = self.trusted.iter().flat_map(|it| [it.starts, it.ends.saturating_add(1)]);
        of_certificates.chain([self.lists_end()]).filter(|time| *time > now && *time < u64::MAX).min()
    }

    /// Verifies a client certificate chain. `now` is in Unix seconds.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], now: u64) -> Verification {
        let path = chain.split_first().ok_or(ChainError::Rejected);
        match path.and_then(|(leaf, above)| self.path_of(leaf, above, KeyUsage::client_auth(), now)) {
            Ok((intermediates, anchored_until)) => {
                let until = end_of(chain, now).min(anchored_until).min(self.lists_end().saturating_sub(1));
                Verification { trust: ChainTrust::Good { intermediates }, until }
            }
            Err(fault) => {
                let missing_usage = (fault == ChainError::Purpose).then_some("clientAuth");
                tracing::debug!(reason = fault.failed(), missing_usage, "client certificate rejected");
                Verification { trust: ChainTrust::Bad(fault), until: u64::MAX }
            }
        }
    }

    /// Verifies a server certificate and returns the number of intermediates.
    pub(crate) fn path_of_server(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: u64,
    ) -> Result<usize, ChainError> {
        self.path_of(leaf, above, KeyUsage::server_auth(), now).map(|(intermediates, _)| intermediates)
    }

    /// Returns the number of intermediates and when the authority expires.
    fn path_of(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: u64,
    ) -> Result<(usize, u64), ChainError> {
        if let Some(trusted) = self.pinned(leaf) {
            return trusted.check(now).map(|()| (0, trusted.ends));
        }
        let validation = Validation {
            anchors: &self.anchors,
            usage,
            lists: &self.lists,
            revocation: Revocation::Required,
            now,
        };
        let time = UnixTime::since_unix_epoch(Duration::from_secs(now));
        let in_force = |anchor: usize| match self.trusted.get(anchor).map(|trusted| trusted.check(now)) {
            Some(Ok(())) => Ok(()),
            Some(Err(ChainError::NotYetValid)) => Err(Error::CertNotValidYet { time, not_before: time }),
            _ => Err(Error::CertExpired { time, not_after: time }),
        };
        match validation.validate_with(leaf, above, in_force) {
            Ok(path) => {
                let ends = self.trusted.get(path.anchor).map_or(now, |trusted| trusted.ends);
                Ok((path.intermediates, ends))
            }
            Err(Error::UnsupportedCertVersion) => unversioned::path_of(&self.trusted, &self.lists, leaf, now),
            Err(error) => Err(fault_of(&error, leaf)),
        }
    }

    /// The trusted certificate that is identical to a self-signed client certificate. With revocation lists it is not
    /// accepted, because it could not be revoked.
    fn pinned(&self, leaf: &CertificateDer<'_>) -> Option<&Trusted> {
        let trusted = self.trusted.iter().find(|it| it.certificate == *leaf && self.lists.is_empty())?;
        is_self_signed(leaf).then_some(trusted)
    }
}

impl fmt::Debug for ClientAuthorities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientAuthorities").field("certificates", &self.trusted.len()).finish_non_exhaustive()
    }
}

impl fmt::Debug for ClientCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCa").finish_non_exhaustive()
    }
}

fn read_lists(pem: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, AuthoritiesError> {
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(pem).collect();
    lists.ok().filter(|lists| !lists.is_empty()).ok_or(AuthoritiesError::NoList)
}

fn is_self_signed(leaf: &CertificateDer<'_>) -> bool {
    let parsed = X509Certificate::from_der(leaf).ok();
    parsed.is_some_and(|(_, parsed)| parsed.subject().as_raw() == parsed.issuer().as_raw())
}

fn fault_of(error: &Error, leaf: &CertificateDer<'_>) -> ChainError {
    match error {
        Error::UnknownIssuer if is_self_signed(leaf) => ChainError::SelfSigned,
        // A CA certificate that is used as a client certificate.
        Error::CaUsedAsEndEntity if is_self_signed(leaf) => ChainError::SelfSigned,
        Error::UnknownIssuer => ChainError::UnknownIssuer,
        Error::CertExpired { .. } => ChainError::Expired,
        Error::CertNotValidYet { .. } => ChainError::NotYetValid,
        Error::CertRevoked => ChainError::Revoked,
        Error::UnknownRevocationStatus => ChainError::NoList,
        Error::CrlExpired { .. } => ChainError::ListExpired,
        Error::InvalidCrlSignatureForPublicKey | Error::IssuerNotCrlSigner => ChainError::BadList,
        Error::InvalidSignatureForPublicKey => ChainError::BadSignature,
        Error::RequiredEkuNotFoundContext(_) | Error::EmptyEkuExtension => ChainError::Purpose,
        Error::NameConstraintViolation => ChainError::Names,
        Error::MaximumPathDepthExceeded | Error::PathLenConstraintViolated => ChainError::TooLong,
        _ => ChainError::Rejected,
    }
}

fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        context.update(part);
    }
    let mut id = [0; 32];
    id.copy_from_slice(context.finish().as_ref());
    id
}
