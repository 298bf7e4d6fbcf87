//! Who issued a chain, as far as clients care. The [gate](crate::gate) compares two of these without parsing.

use serde::{Deserialize, Serialize};
use x509_parser::asn1_rs::{Oid, oid};

use super::chain::{Certificate, is_self_issued, key_identifier_of_issuer, may_have_issued};
use super::{Algorithm, sha256};

/// Signed certificate timestamps (RFC 6962, section 3.3), which only public CAs embed.
const TIMESTAMPS: Oid<'_> = oid!(1.3.6.1.4.1.11129.2.4.2);

/// Parts of the names of the test CAs of Let's Encrypt and Buypass.
const STAGING: [&str; 3] = ["(STAGING)", "Fake LE ", "Buypass Class 2 Test"];

/// The issuer of the certificate that cert-manager stores until the real one is issued.
const TEMPORARY: &str = "cert-manager.local";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    SelfSigned,
    Temporary,
    Staging,
    Public,
    Private,
}

/// Generations exchange it, so the names of its fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    pub origin: Origin,
    pub algorithm: Algorithm,
    /// No certificate can be missing: the chain contains its root, or leads to a public one.
    pub is_complete: bool,
    /// The leaf has no subject alternative names. Browsers and Go ignore its common name.
    pub has_only_common_name: bool,
    /// For each certificate of the chain.
    issuers: Box<[Issuer]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Issuer {
    name: u64,
    /// Digest of the key identifier; 0 without one.
    key: u32,
    presence: Presence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Presence {
    Absent,
    Root,
    Intermediate,
}

impl Lineage {
    /// `chain` is sorted, with the leaf first.
    pub(super) fn of(chain: &[Certificate<'_>], algorithm: Algorithm) -> Self {
        let issuer_of = |child: &Certificate<'_>| {
            let present = chain.iter().filter(|it| may_have_issued(it, child));
            let present = present.map(|it| {
                if is_self_issued(it) {
                    Presence::Root
                } else {
                    Presence::Intermediate
                }
            });
            let digest = key_identifier_of_issuer(child).map(|id| sha256([id]));
            let key = digest.map_or(0, |[a, b, c, d, ..]| u32::from_be_bytes([a, b, c, d]));
            Issuer {
                name: child.issuer.short(),
                key,
                presence: present.max().unwrap_or(Presence::Absent),
            }
        };
        let issuers: Box<[_]> = chain.iter().map(issuer_of).collect();
        let names = || chain.iter().map(|it| it.x509.issuer().as_raw());
        let has = |name: &[u8], part: &str| memchr::memmem::find(name, part.as_bytes()).is_some();
        let is_anchored = names().any(is_public_root);
        let origin = match chain.first() {
            Some(leaf) if has(leaf.x509.issuer().as_raw(), TEMPORARY) => Origin::Temporary,
            Some(leaf) if is_self_issued(leaf) => Origin::SelfSigned,
            _ if is_anchored => Origin::Public,
            _ if names().any(|name| STAGING.iter().any(|part| has(name, part))) => Origin::Staging,
            Some(leaf) if leaf.x509.extensions().iter().any(|it| it.oid == TIMESTAMPS) => {
                Origin::Public
            }
            _ => Origin::Private,
        };
        let is_complete = is_anchored
            || origin == Origin::SelfSigned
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
            has_only_common_name,
            issuers,
        }
    }

    /// Whether the chain is only a leaf, which may need an intermediate.
    pub fn is_bare(&self) -> bool {
        !self.is_complete && self.issuers.len() == 1
    }

    /// Digests of the names of the issuers that could extend the chain.
    pub fn absent_issuers(&self) -> impl Iterator<Item = u64> {
        let absent = self
            .issuers
            .iter()
            .filter(|it| !self.is_complete && it.presence == Presence::Absent);
        absent.map(|issuer| issuer.name)
    }

    pub(crate) fn has_intermediate(&self) -> bool {
        self.issuers
            .iter()
            .any(|issuer| issuer.presence == Presence::Intermediate)
    }

    /// Whether the chain lacks an issuer that `before` contains as an intermediate.
    pub(crate) fn lacks_intermediate_of(&self, before: &Self) -> bool {
        let was_sent = |name| {
            before
                .issuers
                .iter()
                .any(|it| it.name == name && it.presence == Presence::Intermediate)
        };
        self.is_bare() && self.absent_issuers().any(was_sent)
    }

    /// Whether both chains pass through one CA.
    pub(crate) fn meets(&self, other: &Self) -> bool {
        let is_same = |a: &Issuer, b: &Issuer| {
            a.name == b.name && (a.key == b.key || a.key == 0 || b.key == 0)
        };
        self.issuers
            .iter()
            .any(|own| other.issuers.iter().any(|it| is_same(own, it)))
    }
}

/// The list has names without their header of up to four bytes.
fn is_public_root(name: &[u8]) -> bool {
    webpki_roots::TLS_SERVER_ROOTS.iter().any(|root| {
        name.len()
            .checked_sub(root.subject.len())
            .is_some_and(|header| header <= 4)
            && name.ends_with(&root.subject)
    })
}
