//! Client certificate authentication for hosts (`auth-tls-*`): the trusted authorities, the
//! certificate that a client presented, and its verification.
//!
//! A missing or invalid certificate does not fail the handshake, as long as the client proves that
//! it has the private key. The result is stored with the connection and applied to each request.
//! Certificates are verified during the handshake and again when the authorities have changed. Mesh
//! identities are separate, see [`mesh`](super::mesh).

mod allowed_names;
mod authorities;
mod details;
mod handshake;
mod subject_pattern;

#[cfg(test)]
mod tests;

use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;

use data_encoding::BASE64;
use http::HeaderValue;
use portcullis_base::clock::{self, Timestamp};
use portcullis_base::work;
use rustls_pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

pub use allowed_names::{AllowedName, AllowedNames};
pub use authorities::{AuthoritiesError, ClientAuthorities, ClientCa};
pub use details::SslClientVariables;
pub(super) use handshake::{
    AnyClient, BoundTickets, ValidClient, continue_verification, with_verification,
};
pub use subject_pattern::SubjectPattern;

pub use super::path::ChainError;
use super::path::ChainRefusal;
use super::{client_element, distinguished_name};

/// Maximum length of a subject or issuer name. Clients with a longer one are rejected.
const MAX_NAME_LENGTH: usize = 4096;
/// How many results of one kind a connection caches. A host's routes can have different rules, and
/// a request must pass up to two of them.
const MAX_REMEMBERED: usize = 8;

/// Result of verifying a certificate chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainTrust {
    /// The chain leads to a trusted CA through this many intermediates.
    Good {
        intermediates: usize,
    },
    Bad(ChainError),
}

/// The result of a verification and the last second for which it is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainVerification {
    pub trust: ChainTrust,
    pub until: Timestamp,
}

/// The certificate that a client presented on this connection, or in the session that it resumed.
pub struct PresentedCertificate {
    /// Leaf first; never empty.
    chain: Box<[CertificateDer<'static>]>,
    /// `None` if the certificate cannot be parsed or a name is too long.
    names: Option<SubjectAndIssuer>,
    /// The percent-encoded PEM, created on first use.
    escaped: OnceCell<Option<HeaderValue>>,
    details: OnceCell<Option<Box<SslClientVariables>>>,
    /// The value of `Client-Cert`; created on first use.
    as_field: OnceCell<Option<HeaderValue>>,
    verified: ResultCache<ClientAuthorities, ChainVerification>,
    /// The value of `Client-Cert-Chain`.
    chain_fields: ResultCache<ClientAuthorities, Option<HeaderValue>>,
    matching_subject: ResultCache<SubjectPattern, bool>,
    matching_names: ResultCache<AllowedNames, bool>,
    is_refusal_logged: Cell<bool>,
}

/// Cached results for the latest rules, so that the next request need not compute them again.
struct ResultCache<Rule, Result>(RefCell<Vec<(Arc<Rule>, Result)>>);

impl<Rule, Result: Clone> ResultCache<Rule, Result> {
    fn new() -> Self {
        Self(RefCell::default())
    }

    fn find(&self, is_same: impl Fn(&Arc<Rule>) -> bool) -> Option<Result> {
        let known = self.0.borrow();
        let (_, result) = known.iter().rfind(|(rule, _)| is_same(rule))?;
        Some(result.clone())
    }

    fn add(&self, rule: &Arc<Rule>, result: Result) {
        let mut known = self.0.borrow_mut();
        if known.len() == MAX_REMEMBERED {
            known.remove(0);
        }
        known.push((rule.clone(), result));
    }
}

struct SubjectAndIssuer {
    subject: HeaderValue,
    issuer: HeaderValue,
}

impl PresentedCertificate {
    /// Returns `None` if `chain` is empty. `verified` is the result from the handshake.
    pub(super) fn new(
        chain: &[CertificateDer<'static>],
        verified: Option<(Arc<ClientAuthorities>, ChainVerification)>,
    ) -> Option<Self> {
        let names = SubjectAndIssuer::from_leaf(chain.first()?);
        let remembered = ResultCache::new();
        if let Some((authorities, verification)) = verified {
            remembered.add(&authorities, verification);
        }

        Some(Self {
            chain: chain.into(),
            names,
            escaped: OnceCell::new(),
            details: OnceCell::new(),
            as_field: OnceCell::new(),
            verified: remembered,
            chain_fields: ResultCache::new(),
            matching_subject: ResultCache::new(),
            matching_names: ResultCache::new(),
            is_refusal_logged: Cell::new(false),
        })
    }

    /// Verifies the chain against `authorities`, or returns the cached result.
    pub fn trust(&self, authorities: &Arc<ClientAuthorities>, now: Timestamp) -> ChainTrust {
        // Without readable names, the client could not be identified to a backend.
        if self.names.is_none() {
            return ChainTrust::Bad(ChainError::Rejected);
        }

        if let Some(verification) = self.verified.find(|known| known.is_same(authorities))
            && now <= verification.until
        {
            return verification.trust;
        }

        let verification = authorities.verify(&self.chain, now);
        self.verified.add(authorities, verification);
        verification.trust
    }

    /// Logs the first rejection on this connection, for a request from `address` to `host`.
    #[cold]
    pub fn log_refusal(
        &self,
        error: ChainError,
        authorities: &ClientAuthorities,
        host: Option<&str>,
        address: IpAddr,
    ) {
        if let Some(leaf) = self.chain.first()
            && !self.is_refusal_logged.replace(true)
        {
            // The cached result does not say which certificate of the chain is at fault.
            let validated = authorities.validate(&self.chain, clock::for_credentials());
            let refusal = validated
                .err()
                .unwrap_or_else(|| ChainRefusal::about(error, leaf));
            authorities::log(&refusal, leaf, host, Some(address));
        }
    }

    /// Whether `pattern` matches the subject.
    pub fn is_for(&self, pattern: &Arc<SubjectPattern>) -> bool {
        let results = &self.matching_subject;
        if let Some(matches) = results.find(|known| Arc::ptr_eq(known, pattern)) {
            return matches;
        }

        let matches = self
            .subject()
            .is_some_and(|subject| pattern.is_match(subject.as_bytes()));
        // If this request has used up its work allowance, the result says nothing about the next
        // one.
        if !work::is_exhausted() {
            results.add(pattern, matches);
        }
        matches
    }

    pub fn has_one_of(&self, names: &Arc<AllowedNames>) -> bool {
        let results = &self.matching_names;
        if let Some(matches) = results.find(|known| Arc::ptr_eq(known, names)) {
            return matches;
        }

        let matches = self.chain.first().is_some_and(|leaf| names.matches(leaf));
        results.add(names, matches);
        matches
    }

    /// Returns the subject, formatted by `distinguished_name`.
    pub fn subject(&self) -> Option<&HeaderValue> {
        self.names.as_ref().map(|names| &names.subject)
    }

    pub fn issuer(&self) -> Option<&HeaderValue> {
        self.names.as_ref().map(|names| &names.issuer)
    }

    /// Returns the certificate as percent-encoded PEM.
    pub fn escaped(&self) -> Option<&HeaderValue> {
        let escaped =
            || HeaderValue::try_from(client_element::escaped_pem(self.chain.first()?)).ok();
        self.escaped.get_or_init(escaped).as_ref()
    }

    pub fn details(&self) -> Option<&SslClientVariables> {
        let read = || SslClientVariables::from_leaf(self.chain.first()?).map(Box::new);
        self.details.get_or_init(read).as_deref()
    }

    /// Returns the value of `Client-Cert` (RFC 9440, section 2.2).
    pub fn as_field(&self) -> Option<&HeaderValue> {
        let encode = || byte_sequences(self.chain.get(..1)?);
        self.as_field.get_or_init(encode).as_ref()
    }

    /// Returns the value of `Client-Cert-Chain` (RFC 9440, section 2.3): the path through which
    /// `authorities` accept this certificate. Returns `None` for a pinned certificate.
    pub fn chain_as_field(
        &self,
        authorities: &Arc<ClientAuthorities>,
        now: Timestamp,
    ) -> Option<HeaderValue> {
        if let Some(field) = self.chain_fields.find(|known| known.is_same(authorities)) {
            return field;
        }

        let (leaf, above) = self.chain.split_first()?;
        let field = byte_sequences(&authorities.trust().issuers_in_path(leaf, above, now));
        self.chain_fields.add(authorities, field.clone());
        field
    }
}

/// Encodes a structured field with a list of byte sequences (RFC 9651, section 3.3.5).
fn byte_sequences(items: &[impl AsRef<[u8]>]) -> Option<HeaderValue> {
    if items.is_empty() {
        return None;
    }
    let encode = |item: &_| format!(":{}:", BASE64.encode(AsRef::<[u8]>::as_ref(item)));
    let encoded: Vec<_> = items.iter().map(encode).collect();
    HeaderValue::try_from(encoded.join(", ")).ok()
}

impl SubjectAndIssuer {
    fn from_leaf(leaf: &CertificateDer<'_>) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(leaf).ok()?;
        let value = |name| {
            let text = distinguished_name::text(name);
            HeaderValue::from_bytes(text.as_bytes())
                .ok()
                .filter(|value| value.len() <= MAX_NAME_LENGTH)
        };
        Some(Self {
            subject: value(certificate.subject())?,
            issuer: value(certificate.issuer())?,
        })
    }
}
