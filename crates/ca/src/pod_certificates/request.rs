//! A PodCertificateRequest and the answer to it.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_base::document::Element;
use portcullis_base::names::object::ObjectName;
use portcullis_kube::ApiObject;
use portcullis_tls::spiffe::SpiffeId;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::timestamp;
use crate::accounts::{self, AccountNames, AccountOptions};
use crate::authority::{Authority, BACKDATE, IssueError};
use crate::certificate::{CertificateError, ParsedCertificate};
use crate::csr::{CertifiableKey, CsrError};
use crate::renewal;
use crate::requested_services::RequestedServices;
use crate::store::Namespace;

/// The API server rejects a shorter validity period.
const MIN_LIFETIME: Duration = Duration::from_secs(3600);
/// The API server requires this distance between `beginRefreshAt` and both ends of the validity
/// period.
const REFRESH_MARGIN: time::Duration = time::Duration::minutes(10);

/// A request without an answer. The API server has verified that the pod runs on the requesting
/// node with this account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodCertificateRequest {
    pub name: ObjectName,
    pub uid: String,
    pub version: String,
    pub created: OffsetDateTime,
    account: String,
    max_lifetime: Duration,
    /// DER of a PKCS#10 request.
    csr: Vec<u8>,
    has_annotations: bool,
}

/// The decision that the signer writes to the status of a request.
#[derive(Debug)]
pub enum SignerDecision {
    Issued {
        chain: String,
        leaf: Box<ParsedCertificate>,
        refresh_at: OffsetDateTime,
    },
    Denied(RequestDenial),
}

/// Why a request is denied.
///
/// A denial is final: the kubelet makes no further request for this volume.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestDenial {
    #[error(
        "the CA issues no certificates in this namespace: check its labels ca.istio.io/override \
         and ca.istio.io/env, then re-create the pod"
    )]
    Namespace,
    #[error("the signer accepts no userAnnotations: remove them from the podCertificate volume")]
    Annotations,
    #[error("spec.stubPKCS10Request: {0}")]
    Csr(#[from] CsrError),
    #[error("spec.serviceAccountName: {0}")]
    Identity(String),
}

/// A failure on the CA's side. The request stays open, because the `Failed` condition is as final
/// as a denial.
#[derive(Debug, thiserror::Error)]
pub enum PodSignError {
    #[error(
        "the CA certificate is valid until {0}, and Kubernetes requires one more hour: renew it"
    )]
    Expiring(OffsetDateTime),
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
}

impl PodCertificateRequest {
    /// Reads a request, or returns `None` if it already has an answer. Invalid fields get defaults,
    /// so that the request is still answered: an empty CSR or account leads to a denial.
    pub fn decode(object: &ApiObject<'_>) -> Option<Self> {
        let document = &object.document;
        // The API server only accepts the conditions Issued, Denied and Failed.
        if !document.items_at(["status", "conditions"]).is_empty() {
            return None;
        }

        let text = |part: &str, key: &str| document.text_at([part, key]).unwrap_or_default();
        let max_lifetime = match document.at(["spec", "maxExpirationSeconds"]) {
            Some(Element::Integer(seconds)) => {
                Duration::from_secs(u64::try_from(*seconds).unwrap_or(0))
            }
            // No valid request has a lower limit than this.
            _ => MIN_LIFETIME,
        };

        Some(Self {
            name: object.name.clone(),
            uid: text("metadata", "uid").to_owned(),
            version: object.version().to_owned(),
            created: OffsetDateTime::parse(text("metadata", "creationTimestamp"), &Rfc3339)
                .unwrap_or(OffsetDateTime::UNIX_EPOCH),
            account: text("spec", "serviceAccountName").to_owned(),
            max_lifetime,
            csr: STANDARD
                .decode(text("spec", "stubPKCS10Request"))
                .unwrap_or_default(),
            // The signer supports no user annotations, so a request that has any is denied.
            has_annotations: matches!(
                document.at(["spec", "unverifiedUserAnnotations"]),
                Some(Element::Map(entries)) if !entries.is_empty()
            ),
        })
    }

    /// Returns the pod's ServiceAccount.
    pub fn account(&self) -> ObjectName {
        ObjectName::new(self.name.namespace.clone(), self.account.as_str())
    }

    /// Issues the certificate or denies the request. After an error, the request stays open.
    pub fn answer(
        &self,
        namespace: &Namespace,
        services: Option<&RequestedServices>,
        authority: &Authority,
        options: &AccountOptions,
        now: OffsetDateTime,
    ) -> Result<SignerDecision, PodSignError> {
        let (key, names) = match self.check(namespace, services, options) {
            Ok(subject) => subject,
            Err(denial) => return Ok(SignerDecision::Denied(denial)),
        };

        // The API server counts the lifetime from `notBefore`, which is backdated.
        let lifetime = options.lifetime.min(self.max_lifetime).max(MIN_LIFETIME);
        let issued = names.issue(authority, &key, lifetime - BACKDATE.unsigned_abs(), now)?;
        let chain = authority.chain_pem(&issued.leaf);
        let leaf = ParsedCertificate::from_der(issued.leaf)?;

        // The lifetime is only shorter than requested if the CA's own certificate expires first.
        if leaf.not_after - leaf.not_before < MIN_LIFETIME {
            return Err(PodSignError::Expiring(authority.expires_at()));
        }

        // The API server rejects a time that is too close to either end of the validity period.
        let refresh_at = renewal::due_at(&leaf, &self.name, &options.grace)
            .max(leaf.not_before + REFRESH_MARGIN)
            .min(leaf.not_after - REFRESH_MARGIN);
        Ok(SignerDecision::Issued {
            chain,
            leaf: Box::new(leaf),
            refresh_at,
        })
    }

    /// Returns the key and the names to certify, or the reason to deny the request.
    fn check(
        &self,
        namespace: &Namespace,
        services: Option<&RequestedServices>,
        options: &AccountOptions,
    ) -> Result<(CertifiableKey, AccountNames), RequestDenial> {
        if !accounts::managed(Some(namespace), options) {
            return Err(RequestDenial::Namespace);
        }
        if self.has_annotations {
            return Err(RequestDenial::Annotations);
        }

        let key = CertifiableKey::from_csr_der(&self.csr)?;
        let id = SpiffeId::new(&options.trust_domain, &self.name.namespace, &self.account)
            .map_err(|error| RequestDenial::Identity(error.to_string()))?;
        let names = AccountNames::for_account(id, services, options);
        Ok((key, names.with_dual_use(options.dual_use)))
    }
}

impl SignerDecision {
    /// Returns the `reason` for the status condition.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Issued { .. } => "Issued",
            Self::Denied(RequestDenial::Namespace) => "NamespaceNotEnabled",
            // Kubernetes defines these two.
            Self::Denied(RequestDenial::Annotations) => "InvalidUnverifiedUserAnnotations",
            Self::Denied(RequestDenial::Csr(CsrError::UnsupportedKey | CsrError::WeakKey)) => {
                "UnsupportedKeyType"
            }
            Self::Denied(RequestDenial::Csr(_) | RequestDenial::Identity(_)) => "InvalidRequest",
        }
    }

    /// Returns the PodCertificateRequest `status`, from which the kubelet reads this answer.
    pub fn status(&self, now: OffsetDateTime) -> Value {
        let conditions = |kind: &str, message: String| {
            json!([{
                "type": kind, "status": "True", "reason": self.reason(), "message": message,
                "lastTransitionTime": timestamp(now),
            }])
        };

        match self {
            Self::Denied(denial) => {
                json!({ "conditions": conditions("Denied", denial.to_string()) })
            }
            Self::Issued {
                chain,
                leaf,
                refresh_at,
            } => json!({
                "conditions": conditions("Issued", format!("{}, serial {}", leaf.uris.concat(), leaf.serial)),
                "certificateChain": chain,
                "notBefore": timestamp(leaf.not_before),
                "notAfter": timestamp(leaf.not_after),
                "beginRefreshAt": timestamp(*refresh_at),
            }),
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
