//! Authentication of mesh clients by the SPIFFE ID in their verified certificate.
//!
//! Clients without a certificate are accepted without an identity. The handshake fails for a
//! certificate that does not chain to a mesh root, is revoked, does not have exactly one URI name,
//! or belongs to another trust domain. When roots or revocation lists change, open connections are
//! checked again. The CAs for public clients are separate and provide no identity.

use std::cell::{OnceCell, RefCell};
use std::fmt;
use std::sync::Arc;

use http::HeaderValue;
use portcullis_base::clock::{self, Timestamp};
use portcullis_base::pem;
use rustls::{CertificateError, DistinguishedName, Error, OtherError};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::path::{ChainError, PeerRole, Profile, Trust, TrustError};
use super::peer_verifier::{ExpectedClient, ExpectedPeer, PresentedChain};
use super::spiffe::{SpiffeError, SpiffeId};

/// PEM input for the verification of mesh peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustBundle {
    /// Root certificates, PEM.
    pub roots: Arc<str>,
    /// Revocation lists, PEM; may be empty. `roots` may contain lists as well.
    pub revocations: Arc<str>,
    /// The gateway's own trust domain and its aliases.
    pub trust_domains: Vec<String>,
}

/// Roots, revocation lists and trust domains against which mesh peers are verified.
pub struct MeshTrust {
    trust: Trust,
    /// Names of the roots for the CertificateRequest.
    hints: Vec<DistinguishedName>,
    /// The bundle that this was built from, kept to detect changes.
    bundle: TrustBundle,
    /// Number of roots that were ignored because they have expired.
    expired: usize,
    /// The last second before the first of the remaining roots expires.
    not_after: Timestamp,
}

/// Why a trust bundle cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MeshTrustError {
    #[error("it contains no valid PEM certificate")]
    NoCertificate,
    #[error("all its root certificates have expired")]
    Expired,
    #[error("invalid root certificate: {0}")]
    Root(String),
    #[error("invalid revocation list: {0}")]
    Revocations(String),
}

/// Why a verified certificate has no valid identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MeshIdentityError {
    #[error("the client certificate cannot be read")]
    Malformed,
    #[error("the client certificate has {0} URI names, but must have exactly one, its SPIFFE ID")]
    UriNames(usize),
    #[error(transparent)]
    Spiffe(#[from] SpiffeError),
    #[error("the client belongs to trust domain {0}, which is not trusted")]
    TrustDomain(String),
}

impl MeshTrust {
    /// Creates the verifier. Roots that have expired at `now` are ignored.
    ///
    /// # Errors
    /// There is no valid root, or the bundle contains something invalid. A revocation list with a
    /// wrong signature would make every handshake fail, so it is an error here.
    pub fn new(bundle: TrustBundle, now: Timestamp) -> Result<Self, MeshTrustError> {
        let roots = match pem::parse_saved_file::<CertificateDer>(bundle.roots.as_bytes()) {
            Ok(roots) if !roots.is_empty() => roots,
            _ => return Err(MeshTrustError::NoCertificate),
        };

        // Lists may also be appended to the roots file.
        let mut lists = Vec::<CertificateRevocationListDer>::new();
        for text in [&bundle.roots, &bundle.revocations] {
            lists.extend(
                pem::parse_saved_file(text.as_bytes())
                    .map_err(|_| MeshTrustError::Revocations("malformed PEM".into()))?,
            );
        }

        let trust = Trust::new(Profile::Mesh, &roots, &lists).map_err(|error| match error {
            TrustError::Certificate { .. } => MeshTrustError::Root(error.to_string()),
            TrustError::List(_) => MeshTrustError::Revocations(error.to_string()),
        })?;

        // The set of usable roots changes when the next one expires. The count of expired roots
        // shows such a change between two verifiers with the same bundle.
        let expiries = || trust.periods().map(|(_, last)| last);
        let not_after = expiries()
            .filter(|end| now <= *end)
            .min()
            .ok_or(MeshTrustError::Expired)?;
        let expired = expiries().filter(|end| *end < now).count();
        let hints = trust.subjects(now);

        Ok(Self {
            trust,
            hints,
            bundle,
            expired,
            not_after,
        })
    }

    pub fn bundle(&self) -> &TrustBundle {
        &self.bundle
    }

    /// Whether [`new`](Self::new) would return an equal value for this bundle.
    pub fn is_made_of(&self, bundle: &TrustBundle, now: Timestamp) -> bool {
        // An expired root can become valid again when a wrong clock is corrected.
        let expired = self.trust.periods().filter(|(_, end)| *end < now);
        self.bundle == *bundle && expired.count() == self.expired
    }

    /// Returns the number of roots that were ignored because they have expired.
    pub fn expired(&self) -> usize {
        self.expired
    }

    /// Returns the first second in which another root has expired.
    pub fn next_expiry(&self) -> Timestamp {
        self.not_after + 1
    }

    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Verifies the chain of a server, including revocation.
    pub(super) fn verify_server(&self, chain: &PresentedChain<'_>) -> Result<(), Error> {
        Ok(self.trust.admits(chain, PeerRole::Server).map(drop)?)
    }

    /// Checks whether the chain of an open connection, which was valid under `before`, is still
    /// trusted. The leaf comes first. The chain's own expiry at `not_after` does not count here.
    fn verify_again(
        &self,
        chain: &[CertificateDer<'static>],
        before: Option<&Self>,
        not_after: Timestamp,
    ) -> ChainStatus {
        let Some((leaf, above)) = chain.split_first() else {
            return ChainStatus::Untrusted;
        };

        // A chain that was valid is only validated again if the change can affect it: another root
        // has expired, or the new roots or revocation lists may reject it. `before` is `None` if
        // the chain is not known to have been valid.
        let is_affected = before.is_none_or(|before| {
            self.expired != before.expired || self.trust.may_reject(chain, &before.trust)
        });
        if is_affected {
            let now = clock::for_credentials();

            // The connection may outlive its certificate, whose expiry is checked separately.
            let presented_at = now.min(not_after);
            let validated =
                self.trust
                    .validate_at(leaf, above, PeerRole::Client, presented_at, now);
            match validated.map_err(|refusal| refusal.error) {
                Ok(_) => {}
                Err(ChainError::Revoked) => return ChainStatus::Revoked,
                Err(_) => return ChainStatus::Untrusted,
            }
        }

        // The trust domains may have changed too.
        if self.identity(leaf).is_ok() {
            ChainStatus::Valid
        } else {
            ChainStatus::Untrusted
        }
    }

    /// Reads the SPIFFE ID of a certificate that was verified before.
    pub fn identity(
        &self,
        certificate: &CertificateDer<'_>,
    ) -> Result<SpiffeId, MeshIdentityError> {
        let id = spiffe_id(certificate)?;
        let trusted = &self.bundle.trust_domains;
        if trusted.iter().any(|domain| domain == id.trust_domain()) {
            Ok(id)
        } else {
            Err(MeshIdentityError::TrustDomain(id.trust_domain().to_owned()))
        }
    }
}

/// Returns `notAfter`, or `None` if the certificate cannot be parsed.
fn end_of_validity(certificate: &CertificateDer<'_>) -> Option<Timestamp> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(Timestamp::from_unix(
        certificate.validity().not_after.timestamp(),
    ))
}

/// Reads a certificate's SPIFFE ID, whatever its trust domain.
pub(super) fn spiffe_id(certificate: &CertificateDer<'_>) -> Result<SpiffeId, MeshIdentityError> {
    let (_, certificate) =
        X509Certificate::from_der(certificate).map_err(|_| MeshIdentityError::Malformed)?;
    let names = certificate
        .subject_alternative_name()
        .map_err(|_| MeshIdentityError::Malformed)?;

    let mut uris = Vec::new();
    for name in names.iter().flat_map(|names| &names.value.general_names) {
        match name {
            GeneralName::URI(uri) => uris.push(*uri),
            // Another implementation might read it as a second URI.
            GeneralName::Invalid(..) => return Err(MeshIdentityError::Malformed),
            _ => {}
        }
    }

    match *uris {
        [uri] => Ok(SpiffeId::parse(uri)?),
        _ => Err(MeshIdentityError::UriNames(uris.len())),
    }
}

impl fmt::Debug for MeshTrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MeshTrust")
            .field("trust_domains", &self.bundle.trust_domains)
            .finish_non_exhaustive()
    }
}

/// Expects a valid certificate with an identity in one of the mesh's trust domains.
#[derive(Debug)]
pub(super) struct ExpectedMeshClient {
    pub trust: Arc<MeshTrust>,
    /// Whether a client without a certificate is rejected.
    pub required: bool,
}

impl ExpectedPeer for ExpectedMeshClient {
    fn admits(&self, chain: &PresentedChain<'_>) -> Result<(), Error> {
        self.trust.trust.admits(chain, PeerRole::Client)?;
        let refused =
            |error| Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))));
        self.trust.identity(chain.leaf).map(drop).map_err(refused)
    }
}

impl ExpectedClient for ExpectedMeshClient {
    fn authorities(&self) -> &[DistinguishedName] {
        &self.trust.hints
    }

    fn is_required(&self) -> bool {
        self.required
    }
}

/// A client that presented its certificate on this connection.
pub struct MeshClient {
    pub id: SpiffeId,
    /// Leaf first.
    chain: Box<[CertificateDer<'static>]>,
    /// Last second in which the whole chain is valid.
    not_after: Timestamp,
    element: OnceCell<Option<HeaderValue>>,
    /// Result of the last verification, and the trust that it used.
    checked: RefCell<Option<(Arc<MeshTrust>, ChainStatus)>>,
}

/// Result of verifying a client's chain again after the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainStatus {
    Valid,
    /// A certificate of the chain was revoked.
    Revoked,
    /// Its root or trust domain is no longer trusted.
    Untrusted,
}

impl MeshClient {
    pub fn new(id: SpiffeId, chain: &[CertificateDer<'static>]) -> Self {
        let not_after = chain_expiry(chain, clock::for_credentials());
        let checked = RefCell::new(None);
        Self {
            id,
            chain: chain.into(),
            not_after,
            element: OnceCell::new(),
            checked,
        }
    }

    /// Records that `trust` verified the chain in the handshake.
    pub fn verified_by(self, trust: Arc<MeshTrust>) -> Self {
        Self {
            checked: RefCell::new(Some((trust, ChainStatus::Valid))),
            ..self
        }
    }

    /// Returns the last second in which the whole chain is valid.
    pub fn not_after(&self) -> Timestamp {
        self.not_after
    }

    pub fn has_expired(&self) -> bool {
        clock::for_credentials() > self.not_after
    }

    /// Returns the element for `x-forwarded-client-cert`, creating it on first use. `by` is the
    /// gateway's SPIFFE ID.
    pub fn element(&self, by: Option<&SpiffeId>) -> Option<&HeaderValue> {
        let element = || super::client_element::element(self.chain.first()?, by);
        self.element.get_or_init(element).as_ref()
    }

    /// Verifies the chain against `trust`, or returns the cached result.
    pub fn chain_status(&self, trust: &Arc<MeshTrust>) -> ChainStatus {
        let mut checked = self.checked.borrow_mut();
        let before = match &*checked {
            Some((known, status)) if Arc::ptr_eq(known, trust) => return *status,
            // Only a chain that was valid may skip the validation if the change cannot affect it.
            Some((known, ChainStatus::Valid)) => Some(&**known),
            _ => None,
        };
        let status = trust.verify_again(&self.chain, before, self.not_after);
        *checked = Some((trust.clone(), status));
        status
    }
}

/// Returns the earliest `notAfter` of a verified chain. Expired certificates above the leaf are
/// ignored: they cannot be part of the verified path, but clients may still send old roots.
fn chain_expiry(chain: &[CertificateDer<'_>], now: Timestamp) -> Timestamp {
    let ends = chain.iter().enumerate().filter_map(|(index, certificate)| {
        let end = end_of_validity(certificate)?;
        (index == 0 || end >= now).then_some(end)
    });
    ends.min().unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests;
