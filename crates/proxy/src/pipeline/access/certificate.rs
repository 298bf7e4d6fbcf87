//! Verifies client certificates and passes them to backends as header fields.

use http::HeaderValue;
use portcullis_base::clock;
use portcullis_base::fields::Fields;
use portcullis_snapshot::routing::hosts::{Host, HttpsRedirect, Route, RouteAction};
use portcullis_snapshot::tls::client_auth::{ClientAuth, ClientCheck, VerifyClient};
use portcullis_telemetry::reasons::Reason;
use portcullis_tls::accept::TlsPort;
use portcullis_tls::client_auth::{ChainError, ChainTrust, ClientCertificate};

use crate::exchange::headers::{
    SSL_CLIENT_CERT, SSL_CLIENT_ISSUER_DN, SSL_CLIENT_SUBJECT_DN, SSL_CLIENT_VERIFY,
};
use crate::pipeline::refusal::Refusal;
use crate::pipeline::route::redirects::to_error_page;
use crate::pipeline::route::view::RouteView;

/// Header fields about the client certificate.
pub struct CertificateFields {
    verify: HeaderValue,
    subject: Option<HeaderValue>,
    issuer: Option<HeaderValue>,
    certificate: Option<HeaderValue>,
}

impl CertificateFields {
    const NOTHING: Self = Self {
        verify: HeaderValue::from_static("NONE"),
        subject: None,
        issuer: None,
        certificate: None,
    };

    fn new(verify: &'static str, client: &ClientCertificate, check: &ClientCheck) -> Self {
        client.verdict.set(verify);
        Self {
            verify: HeaderValue::from_static(verify),
            subject: client.subject().cloned(),
            issuer: client.issuer().cloned(),
            certificate: match client.escaped() {
                Some(escaped) if check.pass_certificate => Some(escaped.clone()),
                _ => None,
            },
        }
    }

    pub fn verified_subject(&self) -> Option<&[u8]> {
        let subject = self.subject.as_ref()?;
        (self.verify == "SUCCESS").then_some(subject.as_bytes())
    }

    pub fn to_map(&self) -> Fields {
        let mut headers = Fields::new();
        self.insert_into(&mut headers);
        headers
    }

    /// Fields that the client sent under these names must be removed before.
    pub fn insert_into(&self, headers: &mut Fields) {
        headers.insert(SSL_CLIENT_VERIFY, self.verify.clone());
        for (name, value) in [
            (SSL_CLIENT_SUBJECT_DN, &self.subject),
            (SSL_CLIENT_ISSUER_DN, &self.issuer),
            (SSL_CLIENT_CERT, &self.certificate),
        ] {
            if let Some(value) = value {
                headers.insert(name, value.clone());
            }
        }
    }
}

/// Checks a request over TLS, or a subrequest.
#[inline]
pub fn check(view: &RouteView<'_>) -> Result<Option<Box<CertificateFields>>, Box<Refusal>> {
    match view.rules.and_then(|host| host.client_auth.as_deref()) {
        Some(auth) if !is_unencrypted(view) => Ok(Some(Box::new(check_over_tls(auth, view)?))),
        _ => Ok(None),
    }
}

fn is_unencrypted(view: &RouteView<'_>) -> bool {
    view.connection().tls.is_none() && view.request.sender().is_peer()
}

/// Checks the chain and the subject of the connection's certificate by the host's current rules.
fn check_over_tls(
    auth: &ClientAuth,
    view: &RouteView<'_>,
) -> Result<CertificateFields, Box<Refusal>> {
    let Some(check) = auth.check() else {
        return Err(cannot_be_checked());
    };
    let tls = view.connection().tls.as_ref();
    if tls.is_some_and(|tls| tls.port == TlsPort::Mesh) && auth.requires_tls() {
        // On this port, client certificates are verified for the mesh only.
        return Err(Refusal::misdirected());
    }

    // The verdict is stored with the connection, and may be that of an earlier request.
    let client = view.connection().client_certificate();
    if let Some(client) = client {
        client.verdict.set("NONE");
    }
    let presented = match check.verify {
        VerifyClient::Off => None,
        _ => client,
    };

    let (verified, refused) = match presented {
        Some(client) => verify(client, check),
        None => (
            CertificateFields::NOTHING,
            (check.verify == VerifyClient::On).then_some(MISSING),
        ),
    };
    if let Some((reason, message)) = refused {
        // For a different CA, the client might have presented another certificate.
        let requested = tls.and_then(|tls| tls.policy.authorities());
        if requested.is_some_and(|requested| !requested.is_same(&check.authorities)) {
            return Err(Refusal::misdirected());
        }
        let page = check
            .error_page
            .as_ref()
            .and_then(|page| to_error_page(view.request, page, reason));
        return Err(page.unwrap_or_else(|| Refusal::new(reason, message)));
    }

    let is_allowed = check
        .subject
        .as_ref()
        .is_none_or(|subject| match presented {
            Some(client) => client.is_for(subject),
            // Without a certificate, the subject is empty.
            None => subject.is_match(b""),
        });
    if is_allowed {
        Ok(verified)
    } else {
        Err(Refusal::new(
            Reason::ClientCertificateSubject,
            "access denied for this client certificate",
        ))
    }
}

/// Checks a request over plain HTTP that is not redirected to HTTPS.
#[inline]
pub fn check_unencrypted(
    view: &RouteView<'_>,
    host: &Host,
    route: &Route,
) -> Result<Option<Box<CertificateFields>>, Box<Refusal>> {
    match &host.client_auth {
        Some(auth) if is_unencrypted(view) => Ok(Some(Box::new(check_without_tls(auth, route)?))),
        _ => Ok(None),
    }
}

/// Whether the request came over plain HTTP, and can therefore only get a redirect or a refusal.
pub fn requires_tls_instead(view: &RouteView<'_>, host: &Host, route: &Route) -> bool {
    host.client_auth
        .as_ref()
        .is_some_and(|auth| auth.requires_tls())
        && is_unencrypted(view)
        && route.policy.redirect != HttpsRedirect::Exempt
}

fn check_without_tls(auth: &ClientAuth, route: &Route) -> Result<CertificateFields, Box<Refusal>> {
    let harmless = route.policy.redirect == HttpsRedirect::Exempt
        || matches!(route.action, RouteAction::Redirect(_));
    match auth {
        ClientAuth::Checked(_) if harmless || !auth.requires_tls() => {
            Ok(CertificateFields::NOTHING)
        }
        ClientAuth::Refused if route.policy.redirect == HttpsRedirect::Exempt => {
            Ok(CertificateFields::NOTHING)
        }
        ClientAuth::Refused => Err(cannot_be_checked()),
        ClientAuth::Checked(_) => Err(Refusal::new(
            Reason::ClientCertificateInClear,
            "this host requires a client certificate: use HTTPS",
        )),
    }
}

const MISSING: Fault = (
    Reason::ClientCertificateMissing,
    "client certificate required",
);
const BAD: Fault = (Reason::ClientCertificateBad, "invalid client certificate");
/// This fault has its own message, because renewals at public CAs remove the usage without any
/// change in the configuration.
const WRONG_USAGE: Fault = (
    Reason::ClientCertificateBad,
    "invalid client certificate: the extended key usage of the certificate or of its issuer lacks \
     clientAuth",
);

/// The reason for the log, and the message for the client.
type Fault = (Reason, &'static str);

/// Verifies the chain. Returns the fields for the backend, and the fault if the host refuses it.
fn verify(client: &ClientCertificate, check: &ClientCheck) -> (CertificateFields, Option<Fault>) {
    let fault = match client.trust(&check.authorities, clock::for_credentials()) {
        ChainTrust::Good { intermediates } if intermediates <= check.depth => {
            return (CertificateFields::new("SUCCESS", client, check), None);
        }
        ChainTrust::Good { .. } => {
            client.log_refusal(ChainError::TooLong);
            ChainError::TooLong
        }
        ChainTrust::Bad(fault) => fault,
    };

    let refusal = match check.verify {
        VerifyClient::Unenforced => None,
        VerifyClient::OptionalNoCa if fault.is_unknown_authority() => None,
        _ if fault == ChainError::Purpose => Some(WRONG_USAGE),
        _ => Some(BAD),
    };
    (
        CertificateFields::new(fault.verify_header(), client, check),
        refusal,
    )
}

fn cannot_be_checked() -> Box<Refusal> {
    Refusal::new(
        Reason::ClientAuthUnavailable,
        "this host requires a client certificate, but has no usable CA to verify it",
    )
}
