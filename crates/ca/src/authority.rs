//! Signing certificate, key, chain and trusted roots of the CA.
//!
//! [`Authority::new`] verifies all parts together, so that every [`Authority`] can sign.

use std::time::Duration;

use portcullis_base::pem;
use portcullis_tls::path::{ChainError, Profile, Purpose, Refusal, Trust, TrustError, permitted_uri_host};
use portcullis_tls::spiffe::SpiffeId;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use time::OffsetDateTime;

use super::bundle::RootBundle;
use super::certificate::{Certificate, CertificateError};
use super::csr::PublicKey;
use super::identity::WorkloadNames;
use super::key::{KeyAlgorithm, KeyError, PrivateKey};
use super::profile::{self, LeafProfile, ProfileError, Signer, SubjectName, Usage};

/// Subtracted from `notBefore`, for peers whose clock is behind.
pub const BACKDATE: time::Duration = time::Duration::seconds(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TtlPolicy {
    pub default: Duration,
    pub max: Duration,
}

impl Default for TtlPolicy {
    fn default() -> Self {
        Self { default: Duration::from_secs(24 * 3600), max: Duration::from_secs(90 * 24 * 3600) }
    }
}

impl TtlPolicy {
    /// `seconds` is the requested TTL; zero and negative values mean the default.
    pub fn resolve(&self, seconds: i64) -> Result<Duration, IssueError> {
        let Some(requested) = u64::try_from(seconds).ok().filter(|seconds| *seconds > 0) else {
            return Ok(self.default);
        };
        let requested = Duration::from_secs(requested);
        if requested > self.max { Err(IssueError::Ttl { requested, max: self.max }) } else { Ok(requested) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaMaterialError {
    #[error("{0}: {1}")]
    Certificate(&'static str, CertificateError),
    #[error("{0}: {1}")]
    Key(&'static str, KeyError),
    #[error("signing certificate: the private key does not match")]
    KeyMismatch,
    #[error("signing certificate: not a CA certificate (basicConstraints CA:TRUE is missing)")]
    NotCa,
    #[error("signing certificate: keyUsage does not allow keyCertSign")]
    NoCertSign,
    #[error(
        "signing certificate: extendedKeyUsage must be absent or allow both serverAuth and clientAuth, otherwise workload certificates do not verify"
    )]
    NoMutualTls,
    #[error("signing certificate: expired at {0}")]
    Expired(OffsetDateTime),
    #[error("signing certificate: not valid before {0}")]
    NotYetValid(OffsetDateTime),
    #[error("signing certificate: the subject is not valid DER, so issued certificates would not verify")]
    SubjectNotCanonical,
    #[error("root certificates: no certificate found")]
    NoRoot,
    #[error("certificate chain: {subject} expired at {at}")]
    ChainExpired { subject: String, at: OffsetDateTime },
    #[error("certificate chain: issued certificates would not verify against the root certificates: {0}")]
    NoPathToRoot(String),
    #[error("annotation {0}: invalid value")]
    Rollover(&'static str),
    #[error("revocation list: {0}")]
    RevocationList(String),
}

/// [`IssueError::label`] is the value of the `error` label in metrics.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssueError {
    #[error(transparent)]
    Csr(#[from] super::csr::CsrError),
    #[error("requested TTL {requested:?} is greater than the max allowed TTL {max:?}")]
    Ttl { requested: Duration, max: Duration },
    #[error("signing certificate expired at {0}")]
    SignerExpired(OffsetDateTime),
    #[error("certificate could not be generated: {0}")]
    Generation(#[from] ProfileError),
}

impl IssueError {
    pub fn label(&self) -> &'static str {
        match self {
            Self::Csr(_) => "CSR_ERROR",
            Self::Ttl { .. } => "TTL_ERROR",
            Self::SignerExpired(_) | Self::Generation(_) => "CERT_GEN_ERROR",
        }
    }

    /// Whether the caller can fix the request.
    pub fn is_client_error(&self) -> bool {
        matches!(self, Self::Csr(_) | Self::Ttl { .. })
    }
}

#[derive(Clone, Debug)]
pub struct IssuedCertificate {
    pub leaf: CertificateDer<'static>,
    /// Hexadecimal.
    pub serial: String,
    pub not_after: OffsetDateTime,
}

#[derive(Debug)]
pub struct Authority {
    signer: Certificate,
    key: PrivateKey,
    chain: Vec<Certificate>,
    roots: RootBundle,
    revocations: Vec<CertificateRevocationListDer<'static>>,
    /// `roots` and `revocations`.
    trust: Trust,
    revoked: bool,
    expires_at: OffsetDateTime,
}

impl Authority {
    /// `chain` may contain the signing certificate and roots, in any order.
    pub fn new(
        signer: Certificate,
        key: PrivateKey,
        chain: Vec<Certificate>,
        roots: RootBundle,
        revocations: Vec<CertificateRevocationListDer<'static>>,
        now: OffsetDateTime,
    ) -> Result<Self, CaMaterialError> {
        check_signer(&signer, &key, now)?;
        if roots.is_empty() {
            return Err(CaMaterialError::NoRoot);
        }
        let chain = order_chain(&signer, chain, &roots);
        if let Some(expired) = chain.iter().find(|link| link.not_after < now) {
            let subject = expired.subject_text.clone();
            return Err(CaMaterialError::ChainExpired { subject, at: expired.not_after });
        }
        // A CRL of an intermediate must have a valid signature too.
        trust_in(chain.iter().chain(roots.iter()), &revocations)?;
        let trust = trust_in(roots.iter(), &revocations)?;
        let expires_at = path_expiry(&signer, &chain, &roots);
        let mut authority =
            Self { signer, key, chain, roots, revocations, trust, revoked: false, expires_at };
        authority.revoked = authority.self_check(now)?;
        Ok(authority)
    }

    /// Issues a client and server certificate. Its lifetime ends with [`Self::expires_at`] at the latest.
    pub fn issue(
        &self,
        public_key: &PublicKey,
        names: &WorkloadNames,
        ttl: Duration,
        now: OffsetDateTime,
    ) -> Result<IssuedCertificate, IssueError> {
        self.sign(
            public_key,
            &names.to_subject_names(),
            names.common_name().as_deref(),
            Usage::ServerAndClient,
            ttl,
            now,
        )
    }

    /// Issues a server certificate for names that are not a workload identity.
    pub(super) fn issue_server(
        &self,
        public_key: &PublicKey,
        names: &[SubjectName],
        ttl: Duration,
        now: OffsetDateTime,
    ) -> Result<IssuedCertificate, IssueError> {
        self.sign(public_key, names, None, Usage::Server, ttl, now)
    }

    fn sign(
        &self,
        public_key: &PublicKey,
        names: &[SubjectName],
        common_name: Option<&str>,
        usage: Usage,
        ttl: Duration,
        now: OffsetDateTime,
    ) -> Result<IssuedCertificate, IssueError> {
        // Certificates have whole seconds; otherwise the lifetime would be up to one second shorter.
        let now = now.replace_nanosecond(0).unwrap_or(now);
        let end = self.expires_at();
        if end <= now {
            return Err(IssueError::SignerExpired(end));
        }
        let ttl = time::Duration::try_from(ttl).unwrap_or(time::Duration::MAX);
        let not_after = now.checked_add(ttl).map_or(end, |wanted| wanted.min(end));
        let not_before = now - BACKDATE;
        let leaf = LeafProfile {
            names,
            common_name,
            usage,
            public_key_info: public_key.info(),
            not_before,
            not_after,
        };
        let signed = profile::sign_leaf(&leaf, &self.as_signer())?;
        Ok(IssuedCertificate { leaf: signed.der, serial: signed.serial, not_after })
    }

    /// The earliest `notAfter` of the signing certificate, its chain and their root.
    pub fn expires_at(&self) -> OffsetDateTime {
        self.expires_at
    }

    pub fn signer(&self) -> &Certificate {
        &self.signer
    }

    /// From the signing certificate up to the root, which is not included; empty if the root signs.
    pub fn chain(&self) -> &[Certificate] {
        &self.chain
    }

    pub fn roots(&self) -> &RootBundle {
        &self.roots
    }

    pub fn key_algorithm(&self) -> KeyAlgorithm {
        self.key.algorithm()
    }

    /// CRLs of a plugged-in CA.
    pub fn revocations(&self) -> &[CertificateRevocationListDer<'static>] {
        &self.revocations
    }

    /// Empty if there are no CRLs.
    pub fn revocations_pem(&self) -> String {
        self.revocations.iter().map(|list| pem::encode("X509 CRL", list)).collect()
    }

    /// Whether one of the CRLs revokes the signing certificate or its chain. Peers with that CRL reject all
    /// certificates of this CA.
    pub fn is_revoked(&self) -> bool {
        self.revoked
    }

    /// The roots and CRLs, as peers apply them.
    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Returns the leaf of a client certificate chain (leaf first) if it verifies against the current roots and CRLs.
    pub fn verify_client(
        &self,
        chain: &[CertificateDer<'static>],
        now: OffsetDateTime,
    ) -> Result<Certificate, ClientCertificateError> {
        let (leaf, above) = chain.split_first().ok_or(CertificateError::Empty)?;
        self.trust.validate(leaf, above, Purpose::Client, seconds(now))?;
        Ok(Certificate::from_der(leaf.clone())?)
    }

    /// The `cert_chain` of a CSR response: the leaf, each intermediate, and the bundle of all roots as the last
    /// element.
    pub fn csr_response(&self, leaf: &CertificateDer<'_>) -> Vec<String> {
        let mut elements = vec![pem::encode("CERTIFICATE", leaf)];
        elements.extend(self.chain.iter().map(Certificate::to_pem));
        elements.push(self.roots.to_pem());
        elements
    }

    /// Leaf and intermediates, without the root.
    pub fn chain_pem(&self, leaf: &CertificateDer<'_>) -> String {
        let mut text = pem::encode("CERTIFICATE", leaf);
        text.extend(self.chain.iter().map(Certificate::to_pem));
        text
    }

    /// Leaf and intermediates, without the root.
    pub fn chain_der(&self, leaf: CertificateDer<'static>) -> Vec<CertificateDer<'static>> {
        std::iter::once(leaf).chain(self.chain.iter().map(|link| link.der().clone())).collect()
    }

    fn as_signer(&self) -> Signer<'_> {
        Signer { name: &self.signer.subject, key_id: self.signer.subject_key_id.as_deref(), key: &self.key }
    }

    /// Issues a test certificate and verifies it. Returns whether the CRLs revoke this CA.
    fn self_check(&self, now: OffsetDateTime) -> Result<bool, CaMaterialError> {
        let failed = |why: &dyn std::fmt::Display| CaMaterialError::NoPathToRoot(why.to_string());
        // The test name must be within the name constraints.
        let mut certificates = [&self.signer].into_iter().chain(&self.chain).chain(self.roots.iter());
        let domain = certificates.find_map(|certificate| permitted_uri_host(certificate.der()));
        let domain = domain.as_deref().unwrap_or("portcullis.invalid");
        let probe = SpiffeId::new(domain, "self", "check").map_err(|e| failed(&e))?;
        let names = WorkloadNames::new(probe, Vec::new()).map_err(|e| failed(&e))?;
        let leaf = self
            .issue(&PublicKey::from_own_key(&self.key), &names, Duration::from_secs(60), now)
            .map_err(|e| failed(&e))?;
        for usage in [Purpose::Server, Purpose::Client] {
            verify(&leaf.leaf, &self.chain, &self.roots, usage, now).map_err(|why| failed(&why))?;
        }
        let above: Vec<_> = self.chain.iter().map(|link| link.der().clone()).collect();
        let listed = self.trust.validate(&leaf.leaf, &above, Purpose::Server, seconds(now));
        Ok(listed.is_err_and(|refusal| refusal.error == ChainError::Revoked))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientCertificateError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Chain(#[from] Refusal),
}

pub fn verify(
    leaf: &CertificateDer<'_>,
    intermediates: &[Certificate],
    roots: &RootBundle,
    purpose: Purpose,
    now: OffsetDateTime,
) -> Result<(), Refusal> {
    let intermediates: Vec<_> = intermediates.iter().map(|link| link.der().clone()).collect();
    let trust = trust_in(roots.iter(), &[]).map_err(|_| Refusal::about(ChainError::UnknownIssuer, leaf))?;
    trust.validate(leaf, &intermediates, purpose, seconds(now)).map(drop)
}

fn trust_in<'a>(
    certificates: impl Iterator<Item = &'a Certificate>,
    lists: &[CertificateRevocationListDer<'static>],
) -> Result<Trust, CaMaterialError> {
    let certificates: Vec<_> = certificates.map(|it| it.der().clone()).collect();
    Trust::new(Profile::Mesh, &certificates, lists).map_err(|error| match error {
        TrustError::Certificate { .. } => CaMaterialError::NoPathToRoot(error.to_string()),
        TrustError::List(_) => CaMaterialError::RevocationList(error.to_string()),
    })
}

pub(crate) fn seconds(time: OffsetDateTime) -> u64 {
    u64::try_from(time.unix_timestamp()).unwrap_or(0)
}

fn check_signer(signer: &Certificate, key: &PrivateKey, now: OffsetDateTime) -> Result<(), CaMaterialError> {
    if signer.public_key_info != key.public_key_info() {
        return Err(CaMaterialError::KeyMismatch);
    }
    if !signer.permissions.is_ca {
        return Err(CaMaterialError::NotCa);
    }
    if !signer.permissions.can_sign_certificates {
        return Err(CaMaterialError::NoCertSign);
    }
    if !signer.permissions.allows_mutual_tls {
        return Err(CaMaterialError::NoMutualTls);
    }
    if signer.not_after < now {
        return Err(CaMaterialError::Expired(signer.not_after));
    }
    if signer.not_before > now {
        return Err(CaMaterialError::NotYetValid(signer.not_before));
    }
    if !profile::is_canonical_name(&signer.subject) {
        return Err(CaMaterialError::SubjectNotCanonical);
    }
    Ok(())
}

/// Of several roots for the chain, such as a renewed one and its predecessor, the last to expire counts.
fn path_expiry(signer: &Certificate, chain: &[Certificate], roots: &RootBundle) -> OffsetDateTime {
    let is_anchor =
        |root: &&Certificate| chain.iter().any(|link| link.issuer == root.subject && link.is_signed_by(root));
    let root = roots.iter().filter(is_anchor).map(|root| root.not_after).max();
    chain.iter().map(|link| link.not_after).chain(root).fold(signer.not_after, OffsetDateTime::min)
}

/// Orders the signing certificate and its issuers up to the root, which is not included.
fn order_chain(signer: &Certificate, mut pool: Vec<Certificate>, roots: &RootBundle) -> Vec<Certificate> {
    let mut ordered = Vec::new();
    let mut next = Some(signer.clone());
    while let Some(link) = next {
        if roots.contains(&link) {
            break;
        }
        pool.retain(|other| *other != link);
        let issuer = pool.iter().position(|other| {
            other.subject == link.issuer
                && (link.authority_key_id.is_none()
                    || other.subject_key_id.is_none()
                    || link.authority_key_id == other.subject_key_id)
        });
        let above = if link.is_self_issued() { None } else { issuer.map(|at| pool.swap_remove(at)) };
        ordered.push(link);
        next = above;
    }
    ordered
}

#[cfg(test)]
mod tests;
