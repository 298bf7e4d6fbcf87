//! Rules for client certificates (`auth-tls-*`). The handshake only requests a certificate. Each
//! request is checked against the rules of its route.

use std::fmt;
use std::sync::Arc;

use portcullis_tls::client_auth::{AllowedNames, ClientAuthorities, SubjectPattern};
use portcullis_tls::policy::TlsPolicy;

use crate::routing::redirects::Redirect;

/// The rules that a request must pass, on a host whose routes have different rules. The route's own
/// rule comes first.
#[derive(Debug, PartialEq)]
pub struct ClientRules(pub Box<[Arc<ClientAuth>]>);

/// One rule, from one object's annotations or a listener's client validation.
pub enum ClientAuth {
    /// The Ingress configuration is invalid, so all requests are rejected.
    Refused,
    Checked(ClientCheck),
}

/// The requirements for a client certificate, and what happens with the result.
pub struct ClientCheck {
    pub verify: VerifyClient,
    /// The maximum number of intermediate certificates between a client certificate and its CA.
    pub depth: usize,
    /// A pattern that the subject must match. `None` accepts all subjects.
    pub subject: Option<Arc<SubjectPattern>>,
    /// The certificate must be valid, and have one of these alternative names.
    pub names: Option<Arc<AllowedNames>>,
    /// Sends the certificate to the backend in `ssl-client-cert`.
    pub pass_certificate: bool,
    pub standard_fields: StandardFields,
    /// Clients with a missing or invalid certificate are redirected here.
    pub error_page: Option<Redirect>,
    pub authorities: Arc<ClientAuthorities>,
    /// The TLS policy that requests a certificate for this rule. `None` if the rule needs no
    /// certificate.
    pub policy: Option<Arc<TlsPolicy>>,
}

/// The fields of RFC 9440 that the backend gets for a valid certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StandardFields {
    #[default]
    None,
    Certificate,
    CertificateAndChain,
}

/// `auth-tls-verify-client`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VerifyClient {
    Off,
    #[default]
    On,
    /// Also accepts clients without a certificate.
    Optional,
    /// Also accepts certificates of unknown CAs.
    OptionalNoCa,
    /// Accepts all clients and only reports the result: `AllowInsecureFallback` of a Gateway.
    Unenforced,
}

impl ClientAuth {
    pub fn check(&self) -> Option<&ClientCheck> {
        match self {
            Self::Refused => None,
            Self::Checked(check) => Some(check),
        }
    }

    /// Whether plain HTTP must be rejected, because clients cannot present a certificate there.
    pub fn requires_tls(&self) -> bool {
        self.check()
            .is_none_or(|check| check.verify != VerifyClient::Off || self.requires_certificate())
    }

    /// Returns whether a client that presents no certificate can be denied.
    pub fn requires_certificate(&self) -> bool {
        self.check().is_none_or(|check| {
            check.verify == VerifyClient::On || check.subject.is_some() || check.names.is_some()
        })
    }
}

impl fmt::Debug for ClientAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused => f.write_str("Refused"),
            Self::Checked(check) => f
                .debug_struct("Checked")
                .field("verify", &check.verify)
                .field("subject", &check.subject)
                .field("names", &check.names)
                .finish_non_exhaustive(),
        }
    }
}

/// Compares TLS policies by pointer.
impl PartialEq for ClientAuth {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Refused, Self::Refused) => true,
            (Self::Checked(a), Self::Checked(b)) => {
                a.verify == b.verify
                    && a.depth == b.depth
                    && a.pass_certificate == b.pass_certificate
                    && a.standard_fields == b.standard_fields
                    && a.subject == b.subject
                    && a.names == b.names
                    && a.error_page == b.error_page
                    && a.authorities.is_same(&b.authorities)
                    && a.policy.as_ref().map(Arc::as_ptr) == b.policy.as_ref().map(Arc::as_ptr)
            }
            _ => false,
        }
    }
}
