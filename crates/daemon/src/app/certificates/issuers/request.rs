//! One host's request for an automatic certificate: who makes it, and which issuer serves it.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_compile::Compiled;
use portcullis_compile::tls::issuance::Requester;
use portcullis_compile::tls::spare_requests::SpareRequest;
use portcullis_issuers::acme::{self, AcmeSubject};
use portcullis_store::Store;

pub(super) struct IssuanceRequest {
    pub origin: IssuanceOrigin,
    pub terms: acme::AcmeCertificateRequest,
    /// Set while another certificate makes an issued one unnecessary.
    pub covered_until: Option<Timestamp>,
    pub source: IssuerChoice,
}

/// What requests a host's certificate.
pub(super) enum IssuanceOrigin {
    Object(Requester),
    /// The `acme-addresses` setting.
    Address,
    /// A domain that `acme-ask-url` has approved.
    Customer,
    /// The `acme-spare` setting, for a name that nothing else requests.
    Spare(SpareRequest),
}

impl IssuanceOrigin {
    pub fn missing_secret(&self) -> Option<&ObjectName> {
        match self {
            Self::Object(requester) | Self::Spare(SpareRequest { requester, .. }) => {
                requester.missing_secret.as_ref()
            }
            Self::Address | Self::Customer => None,
        }
    }

    pub fn terms(
        &self,
        host: &HostPattern,
        compiled: &Compiled,
        store: &Store,
    ) -> acme::AcmeCertificateRequest {
        let for_object = |requester: &Requester| acme::AcmeCertificateRequest {
            covered: requester.covered.clone(),
            ..acme::AcmeCertificateRequest::new(&requester.object.namespace)
        };
        match self {
            Self::Object(requester) => for_object(requester),
            Self::Spare(spare) => acme::AcmeCertificateRequest {
                is_spare: true,
                needs_rsa: spare.needs_rsa,
                ..for_object(&spare.requester)
            },
            Self::Address => acme::AcmeCertificateRequest {
                covered: compiled.common_coverage(store, host),
                ..acme::AcmeCertificateRequest::new("")
            },
            Self::Customer => acme::AcmeCertificateRequest {
                covered: compiled.common_coverage(store, host),
                ..acme::AcmeCertificateRequest::of_customer()
            },
        }
    }
}

/// Which issuer provides the certificate of a host, or why none does.
pub(super) enum IssuerChoice {
    /// `None` until the first certificate is issued.
    LocalCa(Option<Arc<KeyPair>>),
    Acme(AcmeSubject),
    Rejected(String),
}
