//! A summary of who issued a chain, as far as it matters to clients. The [gate](crate::gate)
//! compares two summaries without parsing certificates.

use portcullis_base::digests::Sha256;
use serde::{Deserialize, Serialize};
use x509_parser::asn1_rs::{Oid, oid};

use super::chain::{ChainCertificate, authority_key_id, is_self_issued, may_have_issued};
use super::{KeyPair, KeyPairAlgorithm, sha256};
use crate::roots::{is_public_root, is_system_root};

/// Signed certificate timestamps (RFC 6962, section 3.3), which only public CAs embed.
const TIMESTAMPS: Oid<'_> = oid!(1.3.6.1.4.1.11129.2.4.2);

/// Substrings of the names of the Let's Encrypt and Buypass test CAs.
const STAGING: [&str; 3] = ["(STAGING)", "Fake LE ", "Buypass Class 2 Test"];

/// The issuer of the certificate that cert-manager stores until the real one is issued.
const TEMPORARY: &str = "cert-manager.local";

/// A substring of the names of Cloudflare's origin CAs, which only Cloudflare trusts.
const CDN_ORIGIN: &str = "CloudFlare Origin SSL";

/// The kind of CA that issued a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IssuerKind {
    SelfSigned,
    /// cert-manager stores the certificate until the real one is issued.
    Temporary,
    /// The issuer is the test environment of a public CA.
    Staging,
    /// The chain leads to one of Mozilla's roots, or the leaf has signed certificate timestamps.
    Public,
    Private,
}

impl IssuerKind {
    /// Classifies a chain, leaf first. `has_public_root` says that it names one of Mozilla's roots.
    fn classify(chain: &[ChainCertificate<'_>], has_public_root: bool) -> Self {
        let Some(leaf) = chain.first() else {
            return Self::Private;
        };
        let is_staging = |certificate| {
            STAGING
                .iter()
                .any(|part| issuer_contains(certificate, part))
        };
        let mut extensions = leaf.x509.extensions().iter();

        if issuer_contains(leaf, TEMPORARY) {
            Self::Temporary
        } else if is_self_issued(leaf) {
            Self::SelfSigned
        } else if has_public_root {
            Self::Public
        } else if chain.iter().any(is_staging) {
            Self::Staging
        } else if extensions.any(|extension| extension.oid == TIMESTAMPS) {
            // A public CA whose root the chain does not name. Staging CAs can embed timestamps too,
            // so they are ruled out first.
            Self::Public
        } else {
            Self::Private
        }
    }
}

/// A summary of the chain properties that decide whether clients accept it.
///
/// Generations exchange it, so its field names must not change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lineage {
    pub origin: IssuerKind,
    pub algorithm: KeyPairAlgorithm,
    /// No certificate can be missing: the chain contains its root, or leads to a public one.
    pub is_complete: bool,
    /// The chain is from a public CA, but ends at neither a Mozilla root nor a system root. Either
    /// it lacks an intermediate, or its root is newer than both lists.
    #[serde(default)]
    pub has_unknown_public_root: bool,
    /// The leaf has no subject alternative names. Browsers and Go ignore its common name.
    pub has_only_common_name: bool,
    /// The issuer of each certificate in the chain.
    issuers: Box<[ChainIssuer]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct ChainIssuer {
    name: u64,
    /// A digest of the authority key identifier, or 0 if there is none.
    key: u32,
    presence: Presence,
}

impl ChainIssuer {
    fn for_certificate(child: &ChainCertificate<'_>, chain: &[ChainCertificate<'_>]) -> Self {
        let presence = chain
            .iter()
            .filter(|issuer| may_have_issued(issuer, child))
            .map(|issuer| {
                if is_self_issued(issuer) {
                    Presence::Root
                } else {
                    Presence::Intermediate
                }
            })
            .max()
            .unwrap_or(Presence::Absent);

        let digest = authority_key_id(child).map(|id| sha256([id]));
        let key = digest.map_or(0, |Sha256([a, b, c, d, ..])| {
            u32::from_be_bytes([a, b, c, d])
        });
        Self {
            name: child.issuer.short(),
            key,
            presence,
        }
    }

    /// Compares the names, and the keys if both are known.
    fn is_same_ca(&self, other: &Self) -> bool {
        self.name == other.name && (self.key == other.key || self.key == 0 || other.key == 0)
    }
}

/// Whether the chain contains an issuer, and in which role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Presence {
    Absent,
    Root,
    Intermediate,
}

impl Lineage {
    /// Summarizes `chain`, which must be sorted with the leaf first.
    pub(super) fn from_chain(chain: &[ChainCertificate<'_>], algorithm: KeyPairAlgorithm) -> Self {
        let issuers: Box<[_]> = chain
            .iter()
            .map(|child| ChainIssuer::for_certificate(child, chain))
            .collect();
        let mut issuer_names = chain.iter().map(|child| child.x509.issuer().as_raw());
        let has_public_root = issuer_names.clone().any(is_public_root);
        let origin = IssuerKind::classify(chain, has_public_root);

        // A chain counts as `Public` if it names one of Mozilla's roots (`has_public_root`), or if
        // only its signed certificate timestamps show a public CA. The system store can have a root
        // that is newer than Mozilla's list. A root in the chain itself proves nothing, because
        // clients only trust their own copy.
        let has_unknown_public_root =
            origin == IssuerKind::Public && !has_public_root && !issuer_names.any(is_system_root);

        // Clients have the public roots, so a chain that names one is complete without it. A
        // self-signed leaf has no issuer to add. Any other chain must contain all of its issuers.
        let is_complete = has_public_root
            || origin == IssuerKind::SelfSigned
            || issuers
                .iter()
                .all(|issuer| issuer.presence != Presence::Absent);
        let has_only_common_name = chain
            .first()
            .is_some_and(|leaf| matches!(leaf.x509.subject_alternative_name(), Ok(None)));

        Self {
            origin,
            algorithm,
            is_complete,
            has_unknown_public_root,
            has_only_common_name,
            issuers,
        }
    }

    /// Whether the chain is only a leaf, which may need an intermediate.
    pub fn is_bare(&self) -> bool {
        !self.is_complete && self.issuers.len() == 1
    }

    /// Returns the name digests of the issuers that could extend the chain.
    pub fn absent_issuers(&self) -> impl Iterator<Item = u64> {
        let absent = self
            .issuers
            .iter()
            .filter(|issuer| !self.is_complete && issuer.presence == Presence::Absent);
        absent.map(|issuer| issuer.name)
    }

    pub(crate) fn has_intermediate(&self) -> bool {
        self.issuers
            .iter()
            .any(|issuer| issuer.presence == Presence::Intermediate)
    }

    /// Whether the chain lacks an issuer that `before` contains as an intermediate.
    pub fn lacks_intermediate_of(&self, before: &Self) -> bool {
        let was_sent = |name| {
            before
                .issuers
                .iter()
                .any(|issuer| issuer.name == name && issuer.presence == Presence::Intermediate)
        };
        self.is_bare() && self.absent_issuers().any(was_sent)
    }

    /// Whether the chain ends at a public root that the gateway knows.
    pub(crate) fn has_known_public_root(&self) -> bool {
        self.origin == IssuerKind::Public && !self.has_unknown_public_root
    }

    /// Whether the two chains have a CA in common.
    pub fn shares_ca_with(&self, other: &Self) -> bool {
        self.issuers
            .iter()
            .any(|own| other.issuers.iter().any(|issuer| own.is_same_ca(issuer)))
    }
}

impl KeyPair {
    /// Whether only a CDN connects to this certificate, so that it needs no public trust. This
    /// parses the leaf.
    pub fn is_for_cdn(&self) -> bool {
        ChainCertificate::parse(0, self.leaf()).is_ok_and(|leaf| issuer_contains(&leaf, CDN_ORIGIN))
    }
}

fn issuer_contains(certificate: &ChainCertificate<'_>, part: &str) -> bool {
    memchr::memmem::find(certificate.x509.issuer().as_raw(), part.as_bytes()).is_some()
}
