//! The CA's signing certificate, key, chain and trusted roots.
//!
//! [`Authority::new`] verifies all parts together. Each certificate is verified as a peer would
//! verify it before it is handed out.

mod accepted;
mod errors;
mod material;
mod warnings;

use std::sync::Arc;
use std::time::Duration;

use portcullis_base::pem;
use portcullis_tls::path::{
    ChainError, ChainRefusal, PeerRole, Profile, RevocationList, Trust, TrustError, ValidPath,
    permitted_uri_host,
};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use time::OffsetDateTime;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Name};

use self::accepted::AcceptedChains;
use self::errors::rejection;
pub use self::errors::{CaMaterialError, ClientCertificateError, IssueError};
use self::material::{check_signer, order_chain};
pub use self::warnings::TrustWarning;
use super::bundle::RootBundle;
use super::certificate::{CertificateError, ParsedCertificate};
use super::csr::CertifiableKey;
use super::identity::WorkloadNames;
use super::key::{CaPrivateKey, KeyAlgorithm};
use super::profile::{self, CertificateIssuer, LeafProfile, LeafUsage, SubjectName};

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
    /// Returns the lifetime for a requested TTL in `seconds`. Zero and negative values select the
    /// default.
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
    /// The serial number in hexadecimal.
    pub serial: String,
    pub not_after: OffsetDateTime,
}

/// A verified signing certificate with its key, chain, roots and CRLs. It issues all certificates,
/// and is replaced as a whole when one of its parts changes.
#[derive(Debug)]
pub struct Authority {
    signer: ParsedCertificate,
    key: Arc<CaPrivateKey>,
    chain: Vec<ParsedCertificate>,
    roots: RootBundle,
    revocations: Vec<CertificateRevocationListDer<'static>>,
    /// The verifier that a peer builds from `roots` and `revocations`.
    trust: Trust,
    /// Set if `revocations` name the signing certificate or its chain.
    revoked: Option<ChainRefusal>,
    /// Set while the key's root is still being distributed. The key then issues nothing.
    is_waiting: bool,
    expires_at: OffsetDateTime,
    /// The roots whose certificates may authenticate their own renewal. `None` means all roots.
    renewing: Option<RenewableRoots>,
    /// The revision of the root list that `roots` come from.
    list_revision: u64,
    /// Published CRLs that are kept even though the CA's own files lack them.
    inherited_lists: Vec<CertificateRevocationListDer<'static>>,
    accepted: AcceptedChains,
    /// Problems in the CA's files, which [`Self::warnings`] reports as warnings.
    file_warnings: Vec<TrustWarning>,
}

/// The subset of trusted roots whose certificates may authenticate their own renewal.
#[derive(Clone, Debug)]
struct RenewableRoots {
    roots: RootBundle,
    /// `None` if `roots` is empty.
    trust: Option<Trust>,
}

impl Authority {
    /// Builds an authority, and proves with a test certificate that its chain leads to `roots`.
    /// `chain` may contain the signing certificate and roots, in any order.
    pub fn new(
        signer: ParsedCertificate,
        key: impl Into<Arc<CaPrivateKey>>,
        chain: Vec<ParsedCertificate>,
        roots: RootBundle,
        revocations: Vec<CertificateRevocationListDer<'static>>,
        now: OffsetDateTime,
    ) -> Result<Self, CaMaterialError> {
        let key = key.into();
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

        // This only checks the CRLs' signatures, including those by intermediates. The result is
        // dropped, because intermediates must not become trust anchors.
        trust_in(chain.iter().chain(roots.iter()), &revocations)?;

        // `self_test` determines the final `expires_at` and `revoked`.
        let authority = Self {
            trust: trust_in(roots.iter(), &revocations)?,
            expires_at: signer.not_after,
            key,
            revoked: None,
            is_waiting: false,
            renewing: None,
            list_revision: 0,
            inherited_lists: Vec::new(),
            file_warnings: Vec::new(),
            accepted: AcceptedChains::default(),
            signer,
            chain,
            roots,
            revocations,
        };
        authority.self_test(now)
    }

    pub(crate) fn with_file_warnings(self, file_warnings: Vec<TrustWarning>) -> Self {
        Self {
            file_warnings,
            ..self
        }
    }

    /// Returns whether the root file may contain more roots than the CA could parse.
    pub(crate) fn has_unread_roots(&self) -> bool {
        let mut warnings = self.file_warnings.iter();
        warnings.any(|warning| matches!(warning, TrustWarning::RootsUnread(_)))
    }

    /// Returns the CA certificates whose CRLs apply to this authority's workloads.
    pub(crate) fn issuers(&self) -> impl Iterator<Item = &ParsedCertificate> {
        self.chain.iter().chain(self.roots.iter())
    }

    pub(crate) fn has_issuer_of(&self, list: &RevocationList) -> bool {
        self.issuers().any(|issuer| list.is_of(&issuer.subject))
    }

    /// Returns a copy that trusts `roots`, which come from revision `list_revision` of the root
    /// list. Only certificates under `renewing` may authenticate their own renewal.
    pub(crate) fn with_roots(
        &self,
        roots: RootBundle,
        renewing: RootBundle,
        list_revision: u64,
        warnings: Vec<TrustWarning>,
        now: OffsetDateTime,
    ) -> Result<Self, CaMaterialError> {
        let renewing = if renewing.same_as(&roots) {
            None
        } else {
            let trust = trust_in(renewing.iter(), &[]).ok();
            Some(RenewableRoots {
                roots: renewing,
                trust,
            })
        };

        let mut authority = self.with_trust(roots, self.revocations.clone(), now)?;
        authority.renewing = renewing;
        authority.list_revision = list_revision;
        authority.file_warnings.extend(warnings);
        Ok(authority)
    }

    /// Adds `lists` to the authority's own CRLs, replacing older versions. Nothing changes if peers
    /// could not use the result.
    pub(crate) fn with_inherited_crls(
        self,
        lists: Vec<CertificateRevocationListDer<'static>>,
        now: OffsetDateTime,
    ) -> Self {
        if lists.is_empty() {
            return self;
        }

        let is_current =
            |own: &&CertificateRevocationListDer<'_>| !lists.iter().any(|list| replaces(list, own));
        let own = self.revocations.iter().filter(is_current);
        let revocations = own.chain(&lists).cloned().collect();
        match self.with_trust(self.roots.clone(), revocations, now) {
            Ok(authority) => Self {
                inherited_lists: lists,
                ..authority
            },
            Err(_) => self,
        }
    }

    /// Returns a copy with other roots and CRLs. The self-test recomputes its expiry and
    /// revocation.
    fn with_trust(
        &self,
        roots: RootBundle,
        revocations: Vec<CertificateRevocationListDer<'static>>,
        now: OffsetDateTime,
    ) -> Result<Self, CaMaterialError> {
        let authority = Self {
            trust: trust_in(roots.iter(), &revocations)?,
            expires_at: self.signer.not_after,
            key: Arc::clone(&self.key),
            revoked: None,
            is_waiting: self.is_waiting,
            renewing: self.renewing.clone(),
            list_revision: self.list_revision,
            inherited_lists: Vec::new(),
            file_warnings: self.file_warnings.clone(),
            accepted: AcceptedChains::default(),
            signer: self.signer.clone(),
            chain: self.chain.clone(),
            roots,
            revocations,
        };
        authority.self_test(now)
    }

    /// Issues a client and server certificate that expires no later than [`Self::expires_at`].
    pub fn issue(
        &self,
        public_key: &CertifiableKey,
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
            LeafUsage::ServerAndClient,
            ttl,
            now,
        )?;
        self.verified(issued, now)
    }

    /// Issues a server certificate for names that are not a workload identity.
    pub(super) fn issue_server(
        &self,
        public_key: &CertifiableKey,
        names: &[SubjectName],
        ttl: Duration,
        now: OffsetDateTime,
    ) -> Result<IssuedCertificate, IssueError> {
        let issued = self.sign(public_key, names, None, LeafUsage::Server, ttl, now)?;
        self.verified(issued, now)
    }

    /// Issues a certificate for this process. This works even with a revoked signer, because the
    /// process must run to publish the CRL. Names that the name constraints forbid are omitted,
    /// because a single one makes peers reject the whole certificate.
    pub(super) fn issue_own(
        &self,
        public_key: &CertifiableKey,
        names: &[SubjectName],
        usage: LeafUsage,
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
        self.can_issue(now)?;
        Ok(issued)
    }

    /// Validates `leaf` as a server certificate. Client validation differs only in ways that
    /// [`Self::new`] has already checked.
    fn validate(
        &self,
        leaf: &CertificateDer<'_>,
        trust: &Trust,
        now: OffsetDateTime,
    ) -> Result<ValidPath, ChainRefusal> {
        trust.validate(leaf, &ders(&self.chain), PeerRole::Server, now.into())
    }

    /// Fails unless a peer with `trust` accepts this authority's workloads in `trust_domain`.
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

    /// Fails if the name constraints of the chain exclude `trust_domain`.
    pub(crate) fn check_trust_domain(
        &self,
        trust_domain: &str,
        now: OffsetDateTime,
    ) -> Result<(), IssueError> {
        match self.check_accepted_by(&self.trust, trust_domain, now) {
            Err(error) if error.is_about_names() => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns whether this authority's certificates verify under `root`, or under a renewed
    /// version of it in the authority's bundle.
    pub(crate) fn chains_to(&self, root: &ParsedCertificate, now: OffsetDateTime) -> bool {
        // Comparing names rules out most roots without any signature operations.
        let is_named =
            |link: &ParsedCertificate| link.is_issued_by(root) || link.is_version_of(root);
        if !self.signer.is_version_of(root) && !self.chain.iter().any(is_named) {
            return false;
        }

        let versions = self.roots.iter().filter(|own| own.is_version_of(root));
        trust_in(versions.chain([root]), &[]).is_ok_and(|trust| {
            self.check_accepted_by(&trust, &self.test_domain(), now)
                .is_ok()
        })
    }

    /// Returns a trust domain that the name constraints permit.
    fn test_domain(&self) -> String {
        std::iter::once(&self.signer)
            .chain(self.issuers())
            .find_map(|certificate| permitted_uri_host(certificate.der()))
            .unwrap_or_else(|| "portcullis.invalid".to_owned())
    }

    /// Signs a workload certificate with the longest possible lifetime. It is never handed out.
    fn sign_test_leaf(
        &self,
        trust_domain: &str,
        now: OffsetDateTime,
    ) -> Result<CertificateDer<'static>, IssueError> {
        let name = SubjectName::Uri(format!("spiffe://{trust_domain}/ns/default/sa/default"));
        let key = CertifiableKey::from_own_key(&self.key);
        let usage = LeafUsage::ServerAndClient;
        let issued = self.sign(&key, &[name], None, usage, Duration::MAX, now)?;
        Ok(issued.leaf)
    }

    /// Fails if no certificate of this authority can be valid, whatever its names.
    pub fn can_issue(&self, now: OffsetDateTime) -> Result<(), IssueError> {
        match &self.revoked {
            Some(refusal) => Err(IssueError::Rejected(refusal.clone())),
            None if self.is_waiting => Err(IssueError::Waiting),
            None => self.check_validity(now),
        }
    }

    pub(crate) fn wait_for_phase_2(&mut self) {
        self.is_waiting = true;
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting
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

    /// Returns whether peers with this authority's roots and CRLs accept a stored chain, given leaf
    /// first.
    pub fn accepts(&self, chain: &[ParsedCertificate], now: OffsetDateTime) -> bool {
        self.accepted
            .check(&self.trust, chain, self.expires_at.into(), now.into())
    }

    /// Signs a leaf that expires after `ttl`, or with the chain if that is earlier. Name
    /// constraints and revocation are left to [`Self::verified`].
    fn sign(
        &self,
        public_key: &CertifiableKey,
        names: &[SubjectName],
        common_name: Option<&str>,
        usage: LeafUsage,
        ttl: Duration,
        now: OffsetDateTime,
    ) -> Result<IssuedCertificate, IssueError> {
        // Certificate times are whole seconds. Without truncating first, the lifetime could be up
        // to one second too short.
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

    /// Returns the earliest `notAfter` among the signing certificate, its chain and their root.
    pub fn expires_at(&self) -> OffsetDateTime {
        self.expires_at
    }

    pub fn signer(&self) -> &ParsedCertificate {
        &self.signer
    }

    /// Returns the chain from the signing certificate up to, but not including, the root. It is
    /// empty if the root itself signs.
    pub fn chain(&self) -> &[ParsedCertificate] {
        &self.chain
    }

    pub fn roots(&self) -> &RootBundle {
        &self.roots
    }

    pub fn key_algorithm(&self) -> KeyAlgorithm {
        self.key.algorithm()
    }

    /// Returns the CRLs of a plugged-in CA.
    pub fn revocations(&self) -> &[CertificateRevocationListDer<'static>] {
        &self.revocations
    }

    /// Returns the CRLs as PEM, which is empty if there are none.
    pub fn revocations_pem(&self) -> String {
        self.revocations
            .iter()
            .map(|list| pem::encode("X509 CRL", list))
            .collect()
    }

    /// Returns the error if a CRL revokes the signing certificate or its chain. Peers with that CRL
    /// reject all certificates from this CA.
    pub fn revocation(&self) -> Option<&ChainRefusal> {
        self.revoked.as_ref()
    }

    pub(crate) fn key(&self) -> &CaPrivateKey {
        &self.key
    }

    pub(crate) fn list_revision(&self) -> u64 {
        self.list_revision
    }

    pub(crate) fn set_list_revision(&mut self, revision: u64) {
        self.list_revision = revision;
    }

    fn renewing_roots(&self) -> &RootBundle {
        self.renewing
            .as_ref()
            .map_or(&self.roots, |renewing| &renewing.roots)
    }

    /// Compares two authorities, ignoring formatting, root order and the root list revision.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.signer == other.signer
            && self.is_waiting == other.is_waiting
            && self.chain == other.chain
            && self.revocations == other.revocations
            && self.inherited_lists == other.inherited_lists
            && self.roots.same_as(&other.roots)
            && self.renewing_roots().same_as(other.renewing_roots())
            && self.file_warnings == other.file_warnings
    }

    /// Returns the verifier that peers build from the roots and CRLs.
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
            .validate(leaf, above, PeerRole::Client, now.into())?;
        Ok(ParsedCertificate::from_der(leaf.clone())?)
    }

    /// Like [`Self::verify_client`], but for a certificate that authenticates its own renewal. A
    /// certificate under another CA's root or a leaked key is rejected, because its renewal would
    /// outlive the removal of that root.
    pub(crate) fn verify_renewable(
        &self,
        chain: &[CertificateDer<'static>],
        now: OffsetDateTime,
    ) -> Result<ParsedCertificate, ClientCertificateError> {
        let leaf = self.verify_client(chain, now)?;
        let Some(renewing) = &self.renewing else {
            return Ok(leaf);
        };

        let above = chain.get(1..).unwrap_or_default();
        match &renewing.trust {
            Some(trust)
                if trust
                    .validate(leaf.der(), above, PeerRole::Client, now.into())
                    .is_ok() =>
            {
                Ok(leaf)
            }
            _ => Err(ClientCertificateError::NotRenewable),
        }
    }

    /// Returns the `cert_chain` for a CSR response: the leaf, each intermediate, and finally one
    /// element with all roots.
    pub fn csr_response(&self, leaf: &CertificateDer<'_>) -> Vec<String> {
        let mut elements = vec![pem::encode("CERTIFICATE", leaf)];
        elements.extend(self.chain.iter().map(ParsedCertificate::to_pem));
        elements.push(self.roots.to_pem());
        elements
    }

    /// Returns the leaf and intermediates as PEM, without the root.
    pub fn chain_pem(&self, leaf: &CertificateDer<'_>) -> String {
        let mut text = pem::encode("CERTIFICATE", leaf);
        text.extend(self.chain.iter().map(ParsedCertificate::to_pem));
        text
    }

    /// Returns the leaf and intermediates as DER, without the root.
    pub fn chain_der(&self, leaf: CertificateDer<'static>) -> Vec<CertificateDer<'static>> {
        std::iter::once(leaf)
            .chain(self.chain.iter().map(|link| link.der().clone()))
            .collect()
    }

    fn as_signer(&self) -> CertificateIssuer<'_> {
        CertificateIssuer {
            name: &self.signer.subject,
            key_id: self.signer.subject_key_id.as_deref(),
            key: &self.key,
        }
    }

    /// Verifies a test certificate, which also reveals when the chain expires and whether it is
    /// revoked.
    fn self_test(self, now: OffsetDateTime) -> Result<Self, CaMaterialError> {
        let leaf = self
            .sign_test_leaf(&self.test_domain(), now)
            .map_err(no_path)?;

        // The CRLs are left out here: a revoked authority must still load, to publish them.
        verify(&leaf, &self.chain, &self.roots, PeerRole::Client, now).map_err(no_path)?;
        let expires_at = self.latest_path_expiry(&leaf, now)?;

        let revoked = self.validate(&leaf, &self.trust, now).err();
        Ok(Self {
            expires_at,
            revoked,
            ..self
        })
    }

    /// Returns when the longest-lived path from `leaf` to a root expires. A chain can have several
    /// roots, such as a renewed one and its predecessor.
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
    purpose: PeerRole,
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

/// Returns whether the CRL `list` is a later version of `other`.
fn replaces(list: &[u8], other: &[u8]) -> bool {
    match (RevocationList::parse(list), RevocationList::parse(other)) {
        (Some(list), Some(other)) => list.replaces(&other),
        _ => false,
    }
}

/// Returns the issuer of the CRL `list` if the CRL lacks version 2 extensions, which ztunnel
/// requires.
pub(crate) fn v1_crl_issuer(list: &[u8]) -> Option<X509Name<'_>> {
    let (_, list) = CertificateRevocationList::from_der(list).ok()?;
    let has_extensions = !list.extensions().is_empty();
    (!has_extensions).then_some(list.tbs_cert_list.issuer)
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
