//! Signing certificate, key, chain and trusted roots of the CA.
//!
//! [`Authority::new`] verifies all parts together. Each certificate is verified as a peer would,
//! before it is handed out.

mod accepted;
mod errors;
mod material;
mod warnings;

use std::sync::Arc;
use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_tls::path::{
    ChainError, ChainRefusal, Profile, Purpose, RevocationList, Trust, TrustError, ValidPath,
    permitted_uri_host,
};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use time::OffsetDateTime;

use self::accepted::AcceptedChains;
use self::errors::rejection;
pub use self::errors::{CaMaterialError, ClientCertificateError, IssueError};
use self::material::{check_signer, order_chain};
pub use self::warnings::TrustWarning;
use super::bundle::{Edition, RootBundle};
use super::certificate::{CertificateError, ParsedCertificate};
use super::csr::PublicKey;
use super::identity::WorkloadNames;
use super::key::{KeyAlgorithm, PrivateKey};
use super::profile::{self, LeafProfile, Signer, SubjectName, Usage};

/// Subtracted from `notBefore`, for peers whose clock is behind.
pub const BACKDATE: time::Duration = time::Duration::seconds(120);

/// The lifetimes that clients of the CSR service can request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TtlPolicy {
    pub default: Duration,
    pub max: Duration,
}

impl Default for TtlPolicy {
    fn default() -> Self {
        Self {
            default: Duration::from_secs(24 * 3600),
            max: Duration::from_secs(90 * 24 * 3600),
        }
    }
}

impl TtlPolicy {
    /// `seconds` is the requested TTL; zero and negative values mean the default.
    pub fn resolve(&self, seconds: i64) -> Result<Duration, IssueError> {
        let Some(requested) = u64::try_from(seconds).ok().filter(|seconds| *seconds > 0) else {
            return Ok(self.default);
        };
        let requested = Duration::from_secs(requested);
        if requested > self.max {
            Err(IssueError::Ttl {
                requested,
                max: self.max,
            })
        } else {
            Ok(requested)
        }
    }
}

/// A newly signed leaf certificate.
#[derive(Clone, Debug)]
pub struct IssuedCertificate {
    pub leaf: CertificateDer<'static>,
    /// Hexadecimal.
    pub serial: String,
    pub not_after: OffsetDateTime,
}

/// A verified signing certificate with its key, chain, roots and CRLs. It issues all certificates,
/// and is replaced as a whole when one of its parts changes.
#[derive(Debug)]
pub struct Authority {
    signer: ParsedCertificate,
    key: Arc<PrivateKey>,
    chain: Vec<ParsedCertificate>,
    roots: RootBundle,
    revocations: Vec<CertificateRevocationListDer<'static>>,
    /// The verifier that a peer builds from `roots` and `revocations`.
    trust: Trust,
    /// Set if `revocations` name the signing certificate or its chain.
    revoked: Option<ChainRefusal>,
    expires_at: OffsetDateTime,
    edition: Edition,
    /// The Secret of a self-signed root, which commands change while a service runs.
    root_secret: Option<ObjectName>,
    inherited: Inherited,
    /// The roots that a replacement of the key drops in its last phase.
    retiring: RootBundle,
    accepted: AcceptedChains,
    /// Problems in the CA's files, which [`Self::warnings`] reports as warnings.
    file_warnings: Vec<TrustWarning>,
}

/// The parts of an authority that are published, but not in its own Secret or files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inherited {
    pub roots: RootBundle,
    pub lists: Vec<CertificateRevocationListDer<'static>>,
}

impl Authority {
    /// Builds an authority, and proves with a test certificate that its chain leads to `roots`.
    /// `chain` may contain the signing certificate and roots, in any order.
    pub fn new(
        signer: ParsedCertificate,
        key: PrivateKey,
        chain: Vec<ParsedCertificate>,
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
            return Err(CaMaterialError::ChainExpired {
                subject,
                at: expired.not_after,
            });
        }

        // A CRL of an intermediate must have a valid signature too.
        trust_in(chain.iter().chain(roots.iter()), &revocations)?;

        // `self_test` determines the final `expires_at` and `revoked`.
        let authority = Self {
            trust: trust_in(roots.iter(), &revocations)?,
            edition: Edition::of(&signer, &roots),
            root_secret: None,
            expires_at: signer.not_after,
            key: Arc::new(key),
            revoked: None,
            inherited: Inherited::default(),
            retiring: RootBundle::default(),
            file_warnings: Vec::new(),
            accepted: AcceptedChains::default(),
            signer,
            chain,
            roots,
            revocations,
        };
        authority.self_test(now)
    }

    /// Notes where a self-signed root was read. `edition` is that of the stored roots, although
    /// some have expired or options add others.
    pub(crate) fn with_root_secret(self, secret: ObjectName, edition: Edition) -> Self {
        Self {
            edition,
            root_secret: Some(secret),
            ..self
        }
    }

    pub(crate) fn with_retiring(self, retiring: RootBundle) -> Self {
        Self { retiring, ..self }
    }

    pub(crate) fn with_file_warnings(self, file_warnings: Vec<TrustWarning>) -> Self {
        Self {
            file_warnings,
            ..self
        }
    }

    /// The certificates whose lists concern its workloads.
    pub(crate) fn issuers(&self) -> impl Iterator<Item = &ParsedCertificate> {
        self.chain.iter().chain(self.roots.iter())
    }

    pub(crate) fn has_issuer_of(&self, list: &RevocationList) -> bool {
        self.issuers().any(|issuer| list.is_of(&issuer.subject))
    }

    /// Returns a copy with more roots, and with lists that add to its own or replace them.
    pub(crate) fn inheriting(
        &self,
        inherited: Inherited,
        now: OffsetDateTime,
    ) -> Result<Self, CaMaterialError> {
        // Roots and lists must stay published after the signer has expired, so the self-test runs
        // at a time when it was still valid.
        let now = now.min(self.expires_at - time::Duration::SECOND);

        let roots = self.roots.union(&inherited.roots);
        let is_current = |own: &&CertificateRevocationListDer<'_>| {
            !inherited.lists.iter().any(|list| replaces(list, own))
        };
        let revocations: Vec<_> = self
            .revocations
            .iter()
            .filter(is_current)
            .chain(&inherited.lists)
            .cloned()
            .collect();

        let authority = Self {
            trust: trust_in(roots.iter(), &revocations)?,
            edition: self.edition,
            root_secret: self.root_secret.clone(),
            expires_at: self.signer.not_after,
            key: Arc::clone(&self.key),
            revoked: None,
            inherited,
            retiring: self.retiring.clone(),
            file_warnings: self.file_warnings.clone(),
            accepted: AcceptedChains::default(),
            signer: self.signer.clone(),
            chain: self.chain.clone(),
            roots,
            revocations,
        };
        authority.self_test(now)
    }

    /// Issues a client and server certificate. Its lifetime ends with [`Self::expires_at`] at the
    /// latest.
    pub fn issue(
        &self,
        public_key: &PublicKey,
        names: &WorkloadNames,
        ttl: Duration,
        now: OffsetDateTime,
    ) -> Result<IssuedCertificate, IssueError> {
        let common_name = names.common_name();
        let names = names.to_subject_names();
        let issued = self.sign(
            public_key,
            &names,
            common_name.as_deref(),
            Usage::ServerAndClient,
            ttl,
            now,
        )?;
        self.verified(issued, now)
    }

    /// Issues a server certificate for names that are not a workload identity.
    pub(super) fn issue_server(
        &self,
        public_key: &PublicKey,
        names: &[SubjectName],
        ttl: Duration,
        now: OffsetDateTime,
    ) -> Result<IssuedCertificate, IssueError> {
        let issued = self.sign(public_key, names, None, Usage::Server, ttl, now)?;
        self.verified(issued, now)
    }

    /// Issues a certificate for this process, also with a revoked signer: the process must run to
    /// publish that list. Omits the names that constraints forbid, because a single one makes peers
    /// reject the others too.
    pub(super) fn issue_own(
        &self,
        public_key: &PublicKey,
        names: &[SubjectName],
        usage: Usage,
        ttl: Duration,
        now: OffsetDateTime,
    ) -> Result<IssuedCertificate, IssueError> {
        let sign = |names: &[SubjectName]| self.sign(public_key, names, None, usage, ttl, now);
        let is_forbidden = |name: &SubjectName| {
            let issued =
                sign(std::slice::from_ref(name)).and_then(|issued| self.verified(issued, now));
            issued.is_err_and(|error| error.is_about_names())
        };

        let (forbidden, permitted): (Vec<_>, Vec<_>) =
            names.iter().cloned().partition(is_forbidden);
        if !forbidden.is_empty() {
            tracing::warn!(names = ?forbidden, "the name constraints of the CA forbid these names of its service, so clients must use others");
        }

        // A certificate needs at least one name, and the process needs a certificate to run.
        if permitted.is_empty() {
            sign(names)
        } else {
            sign(&permitted)
        }
    }

    fn verified(
        &self,
        issued: IssuedCertificate,
        now: OffsetDateTime,
    ) -> Result<IssuedCertificate, IssueError> {
        self.validate(&issued.leaf, &self.trust, now)
            .map_err(|refusal| rejection(refusal, &issued.leaf))?;
        Ok(issued)
    }

    /// Validates `leaf` for a server. A client differs only in what [`Self::new`] has checked.
    fn validate(
        &self,
        leaf: &CertificateDer<'_>,
        trust: &Trust,
        now: OffsetDateTime,
    ) -> Result<ValidPath, ChainRefusal> {
        trust.validate(leaf, &ders(&self.chain), Purpose::Server, now.into())
    }

    /// Whether a peer with `trust` accepts the workloads of `trust_domain`.
    pub(crate) fn check_accepted_by(
        &self,
        trust: &Trust,
        trust_domain: &str,
        now: OffsetDateTime,
    ) -> Result<(), IssueError> {
        let leaf = self.sign_test_leaf(trust_domain, now)?;
        self.validate(&leaf, trust, now)
            .map_err(|refusal| rejection(refusal, &leaf))?;
        Ok(())
    }

    /// Signs a workload certificate with the longest possible lifetime. It is never handed out.
    fn sign_test_leaf(
        &self,
        trust_domain: &str,
        now: OffsetDateTime,
    ) -> Result<CertificateDer<'static>, IssueError> {
        let name = SubjectName::Uri(format!("spiffe://{trust_domain}/ns/default/sa/default"));
        let key = PublicKey::from_own_key(&self.key);
        let usage = Usage::ServerAndClient;
        let issued = self.sign(&key, &[name], None, usage, Duration::MAX, now)?;
        Ok(issued.leaf)
    }

    /// Fails if no certificate of this authority can be valid, whatever its names.
    pub fn can_issue(&self, now: OffsetDateTime) -> Result<(), IssueError> {
        match &self.revoked {
            Some(refusal) => Err(IssueError::Rejected(refusal.clone())),
            None => self.check_validity(now),
        }
    }

    fn check_validity(&self, now: OffsetDateTime) -> Result<(), IssueError> {
        if self.expires_at <= now {
            return Err(IssueError::SignerExpired(self.expires_at));
        }
        if now < self.signer.not_before {
            return Err(IssueError::SignerNotYetValid(self.signer.not_before));
        }
        Ok(())
    }

    /// Whether peers with the roots and lists of this authority accept a stored chain, leaf first.
    pub fn accepts(&self, chain: &[ParsedCertificate], now: OffsetDateTime) -> bool {
        self.accepted
            .check(&self.trust, chain, self.expires_at.into(), now.into())
    }

    /// Signs a leaf that expires after `ttl`, or with the chain if that is earlier. Name
    /// constraints and revocation are left to [`Self::verified`].
    fn sign(
        &self,
        public_key: &PublicKey,
        names: &[SubjectName],
        common_name: Option<&str>,
        usage: Usage,
        ttl: Duration,
        now: OffsetDateTime,
    ) -> Result<IssuedCertificate, IssueError> {
        // Certificates have whole seconds; otherwise the lifetime would be up to one second
        // shorter.
        let now = now.replace_nanosecond(0).unwrap_or(now);
        self.check_validity(now)?;

        let end = self.expires_at();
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
        Ok(IssuedCertificate {
            leaf: signed.der,
            serial: signed.serial,
            not_after,
        })
    }

    /// The earliest `notAfter` of the signing certificate, its chain and their root.
    pub fn expires_at(&self) -> OffsetDateTime {
        self.expires_at
    }

    pub fn signer(&self) -> &ParsedCertificate {
        &self.signer
    }

    /// From the signing certificate up to the root, which is not included; empty if the root signs.
    pub fn chain(&self) -> &[ParsedCertificate] {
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
        self.revocations
            .iter()
            .map(|list| pem::encode("X509 CRL", list))
            .collect()
    }

    /// Whether one of the CRLs revokes the signing certificate or its chain. Peers with that CRL
    /// reject all certificates of this CA.
    pub fn is_revoked(&self) -> bool {
        self.revoked.is_some()
    }

    /// `None` while it inherits roots, because its own ones are not what is published then.
    pub(crate) fn published_edition(&self) -> Option<Edition> {
        self.inherited.roots.is_empty().then_some(self.edition)
    }

    pub(crate) fn edition(&self) -> Edition {
        self.edition
    }

    pub(crate) fn root_secret(&self) -> Option<&ObjectName> {
        self.root_secret.as_ref()
    }

    /// Ignores formatting and the order of the roots.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.signer == other.signer
            && self.chain == other.chain
            && self.revocations == other.revocations
            && self.published_edition() == other.published_edition()
            && self.root_secret == other.root_secret
            && self.inherited.lists == other.inherited.lists
            && self.roots.same_as(&other.roots)
            && self.retiring.same_as(&other.retiring)
            && self.file_warnings == other.file_warnings
    }

    /// The roots and CRLs, as peers apply them.
    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Returns the leaf of a client certificate chain (leaf first) if it verifies against the
    /// current roots and CRLs.
    pub fn verify_client(
        &self,
        chain: &[CertificateDer<'static>],
        now: OffsetDateTime,
    ) -> Result<ParsedCertificate, ClientCertificateError> {
        let (leaf, above) = chain.split_first().ok_or(CertificateError::Empty)?;
        self.trust
            .validate(leaf, above, Purpose::Client, now.into())?;
        Ok(ParsedCertificate::from_der(leaf.clone())?)
    }

    /// Like [`Self::verify_client`], for a certificate that is to get a successor. One under a
    /// replaced key gets none, or a stolen copy would outlive the replacement.
    pub(crate) fn verify_renewable(
        &self,
        chain: &[CertificateDer<'static>],
        now: OffsetDateTime,
    ) -> Result<ParsedCertificate, ClientCertificateError> {
        let leaf = self.verify_client(chain, now)?;
        if self.retiring.is_empty() {
            return Ok(leaf);
        }

        let above = chain.get(1..).unwrap_or_default();
        let staying = self.roots.without(&self.retiring);
        let outlives_replacement = trust_in(staying.iter(), &[]).is_ok_and(|trust| {
            trust
                .validate(leaf.der(), above, Purpose::Client, now.into())
                .is_ok()
        });
        if !outlives_replacement {
            return Err(ClientCertificateError::ReplacedKey);
        }
        Ok(leaf)
    }

    /// The `cert_chain` of a CSR response: the leaf, each intermediate, and the bundle of all roots
    /// as the last element.
    pub fn csr_response(&self, leaf: &CertificateDer<'_>) -> Vec<String> {
        let mut elements = vec![pem::encode("CERTIFICATE", leaf)];
        elements.extend(self.chain.iter().map(ParsedCertificate::to_pem));
        elements.push(self.roots.to_pem());
        elements
    }

    /// Leaf and intermediates, without the root.
    pub fn chain_pem(&self, leaf: &CertificateDer<'_>) -> String {
        let mut text = pem::encode("CERTIFICATE", leaf);
        text.extend(self.chain.iter().map(ParsedCertificate::to_pem));
        text
    }

    /// Leaf and intermediates, without the root.
    pub fn chain_der(&self, leaf: CertificateDer<'static>) -> Vec<CertificateDer<'static>> {
        std::iter::once(leaf)
            .chain(self.chain.iter().map(|link| link.der().clone()))
            .collect()
    }

    fn as_signer(&self) -> Signer<'_> {
        Signer {
            name: &self.signer.subject,
            key_id: self.signer.subject_key_id.as_deref(),
            key: &self.key,
        }
    }

    /// Verifies a test certificate, which also shows when the chain ends and whether it is revoked.
    fn self_test(self, now: OffsetDateTime) -> Result<Self, CaMaterialError> {
        // The test name must be within the name constraints.
        let permitted_domain = std::iter::once(&self.signer)
            .chain(self.issuers())
            .find_map(|certificate| permitted_uri_host(certificate.der()));
        let domain = permitted_domain.as_deref().unwrap_or("portcullis.invalid");
        let leaf = self.sign_test_leaf(domain, now).map_err(no_path)?;

        // The CRLs are left out here: a revoked authority must still load, to publish them.
        verify(&leaf, &self.chain, &self.roots, Purpose::Client, now).map_err(no_path)?;
        let expires_at = self.latest_path_expiry(&leaf, now)?;

        let revoked = self.validate(&leaf, &self.trust, now).err();
        Ok(Self {
            expires_at,
            revoked,
            ..self
        })
    }

    /// When the last path from `leaf` to a root expires. A chain can have several roots, such as a
    /// renewed one and its predecessor.
    fn latest_path_expiry(
        &self,
        leaf: &CertificateDer<'_>,
        now: OffsetDateTime,
    ) -> Result<OffsetDateTime, CaMaterialError> {
        let all_roots = trust_in(self.roots.iter(), &[])?;
        let mut until = self.validate(leaf, &all_roots, now).map_err(no_path)?.until;

        for root in self.roots.iter().filter(|root| root.is_self_issued()) {
            if let Ok(only_this_root) = trust_in(std::iter::once(root), &[])
                && let Ok(path) = self.validate(leaf, &only_this_root, now)
            {
                until = until.max(path.until);
            }
        }
        OffsetDateTime::from_unix_timestamp(until.unix()).map_err(no_path)
    }
}

fn no_path(reason: impl std::fmt::Display) -> CaMaterialError {
    CaMaterialError::NoPathToRoot(reason.to_string())
}

/// Verifies a chain against `roots`, without checking revocation.
pub fn verify(
    leaf: &CertificateDer<'_>,
    intermediates: &[ParsedCertificate],
    roots: &RootBundle,
    purpose: Purpose,
    now: OffsetDateTime,
) -> Result<(), ChainRefusal> {
    let trust = trust_in(roots.iter(), &[])
        .map_err(|_| ChainRefusal::about(ChainError::UnknownIssuer, leaf))?;
    trust
        .validate(leaf, &ders(intermediates), purpose, now.into())
        .map(drop)
}

fn ders(certificates: &[ParsedCertificate]) -> Vec<CertificateDer<'static>> {
    certificates
        .iter()
        .map(|certificate| certificate.der().clone())
        .collect()
}

/// Whether `list` is a later version of `other`.
fn replaces(list: &[u8], other: &[u8]) -> bool {
    match (RevocationList::parse(list), RevocationList::parse(other)) {
        (Some(list), Some(other)) => list.replaces(&other),
        _ => false,
    }
}

/// Builds the verifier of a mesh peer that has these trust anchors and CRLs.
pub fn trust_in<'a>(
    certificates: impl Iterator<Item = &'a ParsedCertificate>,
    lists: &[CertificateRevocationListDer<'static>],
) -> Result<Trust, CaMaterialError> {
    let certificates: Vec<_> = certificates
        .map(|certificate| certificate.der().clone())
        .collect();
    Trust::new(Profile::Mesh, &certificates, lists).map_err(|error| match error {
        TrustError::Certificate { .. } => CaMaterialError::NoPathToRoot(error.to_string()),
        TrustError::List(_) => CaMaterialError::RevocationList(error.to_string()),
    })
}

#[cfg(test)]
mod tests;
