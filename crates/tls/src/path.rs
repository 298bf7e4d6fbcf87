//! Certification path validation (RFC 5280, section 6) for clients, backends and the mesh
//! (`docs/adr/0070-one-verifier-for-private-cas.md`).
//!
//! A [`Trust`] is a `bundle` of certificates with `lists` of revoked ones. `search` builds paths
//! from a leaf to an anchor in the bundle, and `checks` validates each of them.

mod bundle;
mod certificate;
mod checks;
mod error;
mod link;
mod lists;
mod name_constraints;
mod names;
pub mod own_chain;
mod policies;
mod pss;
mod revocation;
mod search;
mod signature;
mod verifier;
mod warnings;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use rustls_pki_types::CertificateDer;

use bundle::CaBundle;
pub(crate) use certificate::PathCertificate;
pub use error::{ChainError, ChainRefusal, TrustError};
pub use lists::RevocationList;
pub use name_constraints::permitted_uri_host;
use search::PathSearch;
pub(crate) use signature::PSS_SCHEMES;
pub use warnings::BundleWarning;

/// The maximum number of certificates in a path, including the leaf and the anchor.
const MAX_LENGTH: usize = 12;

/// The set of rules by which chains are validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// The rules by which nginx verifies clients and backends. If there are revocation lists, each
    /// issuer needs a current one.
    Edge,
    /// The rules by which ztunnel verifies workloads. A leaf must not be a CA, an issuer needs no
    /// list, and an expired list still revokes.
    Mesh,
}

/// The role of the peer, which its key usages must allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRole {
    Client,
    Server,
}

/// Trusted CAs and their revocation lists, against which chains are validated. Clones share them.
#[derive(Clone)]
pub struct Trust {
    profile: Profile,
    bundle: Arc<CaBundle>,
    lists: Vec<Arc<RevocationList>>,
    /// A certificate is rejected unless a current list from its issuer covers it.
    needs_lists: bool,
    /// The operator has configured a list that has not been downloaded yet, so no issuer is assumed
    /// to be offline.
    awaits_list: bool,
}

/// The result of a successful validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValidPath {
    /// The number of certificates above the leaf that only the peer supplied.
    pub intermediates: usize,
    /// The last second in which the path's certificates and required lists are all valid.
    pub until: Timestamp,
}

impl Trust {
    /// Parses the trusted certificates and their revocation lists, all in DER.
    pub fn new(
        profile: Profile,
        certificates: &[CertificateDer<'_>],
        lists: &[impl AsRef<[u8]>],
    ) -> Result<Self, TrustError> {
        let bundle = Arc::new(CaBundle::new(certificates)?);
        let parse = |der| {
            RevocationList::parse(der)
                .map(Arc::new)
                .ok_or(TrustError::List("malformed"))
        };
        let lists = lists
            .iter()
            .map(AsRef::as_ref)
            .map(parse)
            .collect::<Result<Vec<_>, _>>()?;

        // In a mesh, lists are optional, so an unusable one could let revoked peers in. The `Edge`
        // profile follows nginx: if there are lists, each issuer needs one. There an unusable list
        // locks out the clients of its issuer, which is only an error if no list is usable.
        let faults: Vec<_> = lists
            .iter()
            .filter_map(|list| list.fault_in(&bundle))
            .collect();
        if let Some(fault) = faults.first()
            && (profile == Profile::Mesh || faults.len() == lists.len())
        {
            return Err(TrustError::List(fault));
        }

        Ok(Self {
            profile,
            bundle,
            needs_lists: profile == Profile::Edge && !lists.is_empty(),
            // The caller sets this if a configured list has not been downloaded yet.
            awaits_list: false,
            lists,
        })
    }

    /// Makes the lists revoke what they name, without requiring one from any issuer.
    #[must_use]
    pub fn with_optional_lists(self) -> Self {
        Self {
            needs_lists: false,
            ..self
        }
    }

    /// Whether an outdated list rejects the certificates of its CA. In the mesh, it stays in effect.
    fn needs_current_lists(&self) -> bool {
        self.needs_lists || self.profile == Profile::Edge
    }

    pub fn has_optional_lists(&self) -> bool {
        !self.needs_lists && !self.lists.is_empty()
    }

    /// Returns a copy with additional lists. Each issuer then needs a list, even if there are none
    /// yet.
    #[must_use]
    pub fn with_lists(
        &self,
        lists: impl IntoIterator<Item = Arc<RevocationList>>,
        awaits_list: bool,
    ) -> Self {
        let lists = self.lists.iter().cloned().chain(lists).collect();
        Self {
            lists,
            needs_lists: true,
            awaits_list,
            ..self.clone()
        }
    }

    /// Finds a valid path from `leaf` to an anchor. `above` may have any certificates, in any
    /// order.
    pub fn validate(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        purpose: PeerRole,
        now: Timestamp,
    ) -> Result<ValidPath, ChainRefusal> {
        self.validate_at(leaf, above, purpose, now, now)
    }

    /// Like [`Self::validate`], but for a peer whose connection outlives its certificates. Their
    /// dates are checked at `presented_at`, and only the bundle's dates at `now`.
    pub(crate) fn validate_at(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        purpose: PeerRole,
        presented_at: Timestamp,
        now: Timestamp,
    ) -> Result<ValidPath, ChainRefusal> {
        let leaf = PathCertificate::parse(leaf).ok_or(ChainRefusal::unreadable())?;
        let refuse = |error| ChainRefusal::new(error, &leaf);
        leaf.check_time(presented_at).map_err(refuse)?;

        // A workload certificate must not be a CA, as in ztunnel.
        if self.profile == Profile::Mesh && leaf.is_ca() {
            return Err(refuse(ChainError::LeafIsCa));
        }

        if !leaf.has_extended_usage(purpose) {
            return Err(refuse(ChainError::Purpose));
        }

        // A leaf that is itself an anchor is pinned: the operator trusts exactly this certificate.
        // It has no path, so only its dates and its purpose are checked. Its key usage is not,
        // because tools give self-signed certificates the key usages of a CA.
        if self.bundle.pins(&leaf) {
            if self.needs_lists {
                // Revocation is required, and nothing could revoke this certificate.
                return Err(refuse(ChainError::NoList));
            }
            return Ok(ValidPath {
                intermediates: 0,
                until: leaf.not_after,
            });
        }

        let presented = self.presented(above);
        PathSearch::new(self, &presented, purpose, now).validate_leaf(&leaf, presented_at)
    }

    /// Returns the valid path for the client certificate `leaf`, from its issuer to the anchor, in
    /// DER. Other certificates that the peer put into `above` are left out.
    pub(crate) fn issuers_in_path(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: Timestamp,
    ) -> Vec<Vec<u8>> {
        let Some(leaf) = PathCertificate::parse(leaf).filter(|leaf| !self.bundle.pins(leaf)) else {
            return Vec::new();
        };

        let presented = self.presented(above);
        let issuers =
            PathSearch::new(self, &presented, PeerRole::Client, now).issuers_of_leaf(&leaf);
        let encoded = issuers.iter().map(|issuer| issuer.signed.der().to_vec());
        encoded.collect()
    }

    /// Parses the peer's certificates. Those in the bundle are skipped, because the search already
    /// has them as trusted.
    fn presented(&self, above: &[CertificateDer<'_>]) -> Vec<PathCertificate> {
        let unknown = above.iter().filter(|der| !self.bundle.contains(der));
        unknown
            .filter_map(|der| PathCertificate::parse(der))
            .collect()
    }

    /// Whether the two bundles have a certificate in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.certificates().any(|der| other.bundle.contains(&der))
    }

    /// Whether the change from `before` could have invalidated `chain`, ignoring dates. No
    /// signature is verified.
    pub fn may_reject(&self, chain: &[CertificateDer<'_>], before: &Self) -> bool {
        if !self.bundle.extends(&before.bundle) {
            return true;
        }
        if self.lists.is_empty() {
            return false;
        }

        let is_listed = |certificate: &PathCertificate| {
            self.lists
                .iter()
                .any(|list| list.has_entry_for(certificate))
        };
        self.bundle.certificates().any(is_listed)
            || chain
                .iter()
                .any(|der| PathCertificate::parse(der).as_ref().is_none_or(is_listed))
    }

    /// Checks that a CA in the bundle signed `list` and is allowed to. The error says what is
    /// wrong.
    pub fn check_list(&self, list: &RevocationList) -> Result<(), &'static str> {
        // This verifies the signature, and the list remembers its signer.
        if let Some(fault) = list.fault_in(&self.bundle) {
            return Err(fault);
        }

        let mut issuers = self.bundle.named(&list.issuer);
        if !issuers.any(|issuer| list.was_verified_with(&issuer.certificate)) {
            return Err("its issuer is not among the trusted certificates");
        }
        Ok(())
    }

    pub fn certificates(&self) -> impl Iterator<Item = CertificateDer<'static>> {
        self.bundle
            .certificates()
            .map(|certificate| certificate.signed.der().to_vec().into())
    }

    /// Returns the first and last valid second of each certificate.
    pub fn periods(&self) -> impl Iterator<Item = (Timestamp, Timestamp)> {
        self.bundle
            .certificates()
            .map(|certificate| (certificate.not_before, certificate.not_after))
    }

    /// Returns the subjects of the certificates that have not expired at `now`, in DER.
    pub fn subjects(&self, now: Timestamp) -> Vec<rustls::DistinguishedName> {
        let current = self
            .bundle
            .certificates()
            .filter(|certificate| now <= certificate.not_after);
        current
            .filter_map(|certificate| Some(certificate.raw_subject()?.into()))
            .collect()
    }

    /// Returns the complete lists that no newer list replaces.
    pub fn current_lists(&self) -> impl Iterator<Item = &RevocationList> {
        let is_replaced =
            |list: &RevocationList| self.lists.iter().any(|other| other.replaces(list));
        self.lists
            .iter()
            .map(|list| &**list)
            .filter(move |list| !list.is_delta && !is_replaced(list))
    }

    /// Returns the `nextUpdate` of each current list.
    pub fn list_ends(&self) -> impl Iterator<Item = Timestamp> {
        self.current_lists().filter_map(|list| list.next_update)
    }
}

impl std::fmt::Debug for Trust {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trust")
            .field("profile", &self.profile)
            .finish_non_exhaustive()
    }
}
