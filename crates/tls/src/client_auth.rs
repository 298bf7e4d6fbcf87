//! Client certificate authentication for hosts (`auth-tls-*`): the trusted authorities, the
//! certificate that a client presented, and its verification.
//!
//! A missing or invalid certificate does not fail the handshake, as long as the client proves that
//! it has the private key. The result is stored with the connection and applied to each request.
//! Certificates are verified during the handshake and again when the authorities have changed. Mesh
//! identities are separate, see [`mesh`](super::mesh).

mod authorities;
mod handshake;

#[cfg(test)]
mod tests;

use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;

use http::HeaderValue;
use portcullis_base::clock::Timestamp;
use portcullis_base::regex::BoundedRegex;
use portcullis_base::work;
use rustls_pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

pub use authorities::{AuthoritiesError, ClientAuthorities, ClientCa};
pub(super) use handshake::{
    AnyClient, BoundTickets, ValidClient, continue_verification, with_verification,
};

pub use super::path::ChainError;
use super::path::ChainRefusal;
use super::{client_element, distinguished_name};

/// Maximum length of a subject or issuer name. Clients with a longer one are rejected.
const MAX_NAME_LENGTH: usize = 4096;

/// Result of verifying a certificate chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainTrust {
    /// The chain leads to a trusted authority over this many intermediates.
    Good {
        intermediates: usize,
    },
    Bad(ChainError),
}

/// The result of a verification and the last second for which it is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verification {
    pub trust: ChainTrust,
    pub until: Timestamp,
}

/// The certificate that a client presented on this connection, or in the session that it resumed.
pub struct ClientCertificate {
    /// Leaf first; never empty.
    chain: Box<[CertificateDer<'static>]>,
    /// `None` if the certificate cannot be parsed or a name is too long.
    names: Option<Names>,
    /// PEM, percent-encoded; created on first use.
    escaped: OnceCell<Option<HeaderValue>>,
    /// The result of the last verification, and the authorities that it used.
    verified: RefCell<Option<(Arc<ClientAuthorities>, Verification)>>,
    /// The last pattern for the subject, and whether it matched.
    matched: RefCell<Option<(Arc<BoundedRegex>, bool)>>,
    /// The value of `ssl-client-verify` for the latest request.
    pub verdict: Cell<&'static str>,
}

struct Names {
    subject: HeaderValue,
    issuer: HeaderValue,
}

impl ClientCertificate {
    /// `None` without a certificate. `verified` is the result of the handshake.
    pub(super) fn new(
        chain: &[CertificateDer<'static>],
        verified: Option<(Arc<ClientAuthorities>, Verification)>,
    ) -> Option<Self> {
        let names = Names::of(chain.first()?);
        let verified = RefCell::new(verified);
        let matched = RefCell::new(None);
        Some(Self {
            chain: chain.into(),
            names,
            escaped: OnceCell::new(),
            verified,
            matched,
            verdict: Cell::new("NONE"),
        })
    }

    /// Verifies the chain against `authorities`, or returns the cached result.
    pub fn trust(&self, authorities: &Arc<ClientAuthorities>, now: Timestamp) -> ChainTrust {
        // Without readable names, the client could not be identified to a backend.
        if self.names.is_none() {
            return ChainTrust::Bad(ChainError::Rejected);
        }

        let mut verified = self.verified.borrow_mut();
        if let Some((known, verification)) = &*verified
            && known.is_same(authorities)
            && now <= verification.until
        {
            return verification.trust;
        }

        let verification = authorities.verify(&self.chain, now);
        *verified = Some((authorities.clone(), verification));
        verification.trust
    }

    /// Logs a refusal that the verification of the chain has not caused.
    pub fn log_refusal(&self, error: ChainError) {
        if let Some(leaf) = self.chain.first() {
            authorities::log(&ChainRefusal::about(error, leaf), leaf);
        }
    }

    /// Whether `pattern` matches the subject. Caches the result for the last pattern.
    pub fn is_for(&self, pattern: &Arc<BoundedRegex>) -> bool {
        let mut matched = self.matched.borrow_mut();
        if let Some((known, matches)) = &*matched
            && Arc::ptr_eq(known, pattern)
        {
            return *matches;
        }

        let matches = self
            .subject()
            .is_some_and(|subject| pattern.is_match(subject.as_bytes()));
        // If this request has used up its work allowance, the result says nothing about the next
        // one.
        *matched = if work::is_exhausted() {
            None
        } else {
            Some((pattern.clone(), matches))
        };
        matches
    }

    /// Subject in the format of `distinguished_name`.
    pub fn subject(&self) -> Option<&HeaderValue> {
        self.names.as_ref().map(|names| &names.subject)
    }

    pub fn issuer(&self) -> Option<&HeaderValue> {
        self.names.as_ref().map(|names| &names.issuer)
    }

    /// The certificate as percent-encoded PEM.
    pub fn escaped(&self) -> Option<&HeaderValue> {
        let escaped =
            || HeaderValue::try_from(client_element::escaped_pem(self.chain.first()?)).ok();
        self.escaped.get_or_init(escaped).as_ref()
    }
}

impl Names {
    fn of(leaf: &CertificateDer<'_>) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(leaf).ok()?;
        let value = |name| {
            let text = distinguished_name::text(name);
            HeaderValue::try_from(text)
                .ok()
                .filter(|value| value.len() <= MAX_NAME_LENGTH)
        };
        Some(Self {
            subject: value(certificate.subject())?,
            issuer: value(certificate.issuer())?,
        })
    }
}
