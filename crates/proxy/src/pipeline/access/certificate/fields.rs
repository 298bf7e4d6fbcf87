//! The header fields that tell a backend about the client's certificate.

use std::sync::Arc;

use http::HeaderValue;
use http::header::VARY;
use portcullis_base::clock;
use portcullis_base::fields::Fields;
use portcullis_snapshot::tls::client_auth::{ClientAuth, ClientCheck, StandardFields};
use portcullis_tls::client_auth::ClientCertificate;

use crate::exchange::headers::{
    CLIENT_CERT, CLIENT_CERT_CHAIN, SSL_CLIENT_CERT, SSL_CLIENT_ISSUER_DN, SSL_CLIENT_SUBJECT_DN,
    SSL_CLIENT_VERIFY,
};
use crate::pipeline::receive::visitor::Verdict;

pub struct CertificateFields {
    verdict: Verdict,
    subject: Option<HeaderValue>,
    issuer: Option<HeaderValue>,
    escaped: Option<HeaderValue>,
    /// The two fields of RFC 9440.
    certificate: Option<HeaderValue>,
    chain: Option<HeaderValue>,
    /// The route sends those to clients that have a valid certificate.
    is_standard: bool,
}

impl CertificateFields {
    /// For a request without a certificate.
    pub(super) fn nothing(rules: &[Arc<ClientAuth>]) -> Self {
        Self {
            verdict: Verdict::Ignored,
            subject: None,
            issuer: None,
            escaped: None,
            certificate: None,
            chain: None,
            is_standard: standard_fields(rules) != StandardFields::None,
        }
    }

    /// `check` is the one of `rules` that has given the verdict. The backend gets the fields that
    /// any of them asks for.
    pub(super) fn new(
        client: &ClientCertificate,
        verdict: Verdict,
        check: &ClientCheck,
        rules: &[Arc<ClientAuth>],
    ) -> Self {
        let mut fields = Self {
            verdict,
            subject: client.subject().cloned(),
            issuer: client.issuer().cloned(),
            ..Self::nothing(rules)
        };
        if checks(rules).any(|check| check.pass_certificate) {
            fields.escaped = client.escaped().cloned();
        }

        // These fields have no verdict, so a backend takes any certificate in them for a valid one.
        if fields.is_standard && verdict == Verdict::Valid {
            fields.certificate = client.as_field().cloned();
            if standard_fields(rules) == StandardFields::CertificateAndChain {
                fields.chain = client.chain_as_field(&check.authorities, clock::for_credentials());
            }
        }
        fields
    }

    /// Whether a response can depend on the fields of RFC 9440.
    pub fn is_standard(&self) -> bool {
        self.is_standard
    }

    pub fn verified_subject(&self) -> Option<&[u8]> {
        let subject = self.subject.as_ref()?;
        (self.verdict == Verdict::Valid).then_some(subject.as_bytes())
    }

    pub fn to_map(&self) -> Fields {
        let mut headers = Fields::new();
        self.insert_into(&mut headers);
        headers
    }

    /// Fields that the client sent under these names must be removed before.
    pub fn insert_into(&self, headers: &mut Fields) {
        let verdict = HeaderValue::from_static(self.verdict.as_str());
        headers.insert(SSL_CLIENT_VERIFY, verdict);
        for (name, value) in [
            (SSL_CLIENT_SUBJECT_DN, &self.subject),
            (SSL_CLIENT_ISSUER_DN, &self.issuer),
            (SSL_CLIENT_CERT, &self.escaped),
            (CLIENT_CERT, &self.certificate),
            (CLIENT_CERT_CHAIN, &self.chain),
        ] {
            if let Some(value) = value {
                headers.insert(name, value.clone());
            }
        }
    }
}

fn checks(rules: &[Arc<ClientAuth>]) -> impl Iterator<Item = &ClientCheck> {
    rules.iter().filter_map(|rule| rule.check())
}

fn standard_fields(rules: &[Arc<ClientAuth>]) -> StandardFields {
    let wanted = checks(rules).map(|check| check.standard_fields);
    wanted.max().unwrap_or_default()
}

/// A client never sends `Client-Cert`, so its cache would reuse a response that varies by that
/// field for any certificate (RFC 9440, section 2.4).
#[inline(never)]
pub fn widen_vary(response: &mut Fields) {
    let is_standard_field = |name: &[u8]| {
        let names = [CLIENT_CERT, CLIENT_CERT_CHAIN];
        let mut names = names.iter().map(|known| known.as_str().as_bytes());
        names.any(|known| known.eq_ignore_ascii_case(name.trim_ascii()))
    };
    let varies = response.get_all(VARY).any(|line| {
        let mut names = line.as_bytes().split(|byte| *byte == b',');
        names.any(is_standard_field)
    });

    if varies {
        response.insert(VARY, HeaderValue::from_static("*"));
    }
}
