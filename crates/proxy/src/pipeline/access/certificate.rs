//! Checks a connection's client certificate against the rules of the request's route.

mod fields;

use std::sync::Arc;
use std::{ptr, slice};

use portcullis_base::clock;
use portcullis_snapshot::routing::hosts::{HostConfig, HttpsRedirect, Route, RouteAction};
use portcullis_snapshot::tls::client_auth::{ClientAuth, ClientCheck, VerifyClient};
use portcullis_telemetry::reasons::Reason;
use portcullis_tls::accept::TlsPort;
use portcullis_tls::client_auth::{ChainError, ChainTrust, PresentedCertificate};

pub use self::fields::{CertificateFields, widen_vary};
use crate::pipeline::receive::visitor::ClientCertStatus;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::route::misdirected::outdated;
use crate::pipeline::route::redirects::to_error_page;
use crate::pipeline::route::view::RouteView;

/// The client certificate rules that a request has passed so far, and the resulting fields for its
/// backend.
#[derive(Default)]
pub struct CheckedClientRules<'a> {
    rules: &'a [Arc<ClientAuth>],
    pub fields: Option<Box<CertificateFields>>,
}

/// Checks a request over TLS, or a subrequest. `route` is the one for the requested path.
#[inline]
pub fn check<'a>(
    view: &RouteView<'a>,
    route: Option<&'a Arc<Route>>,
) -> Result<CheckedClientRules<'a>, Box<Refusal>> {
    let Some(host) = view.rules else {
        return Ok(CheckedClientRules::default());
    };

    // If the handshake has requested a certificate for another route, even a route without rules
    // continues, so that its variables hide that unverified certificate.
    let rules = host.client_rules(route.map(Arc::as_ref));
    if rules.is_empty() && host.client_request.is_none() || is_unencrypted(view) {
        return Ok(CheckedClientRules::default());
    }

    let fields = check_over_tls(rules, view)?;
    Ok(CheckedClientRules { rules, fields })
}

impl CheckedClientRules<'_> {
    /// Checks the host's rule before the host's snippet responds. An exempt route must not reveal a
    /// response that another object has configured.
    #[cold]
    pub fn check_host(&mut self, view: &RouteView<'_>) -> Result<(), Box<Refusal>> {
        if let Some(rule) = view.rules.and_then(|host| host.client_auth.as_ref())
            && !self.rules.contains(rule)
            && !is_unencrypted(view)
        {
            self.fields = check_over_tls(slice::from_ref(rule), view)?;
        }
        Ok(())
    }

    /// Checks the rules of a route that a snippet has sent the request to, if they differ from the
    /// ones already checked.
    #[inline]
    pub fn check_route(&mut self, view: &RouteView<'_>, route: &Route) -> Result<(), Box<Refusal>> {
        if let Some(rules) = &route.policy.client_rules
            && !ptr::eq(&raw const *rules.0, self.rules)
            && !is_unencrypted(view)
        {
            self.fields = check_over_tls(&rules.0, view)?;
        }
        Ok(())
    }
}

fn is_unencrypted(view: &RouteView<'_>) -> bool {
    view.connection().tls.is_none() && view.request.sender().is_peer()
}

/// Whether the client cannot have presented a certificate. In a dry run without a handshake, an
/// admitted client of an HTTPS port counts as one that has.
fn lacks_handshake(view: &RouteView<'_>) -> bool {
    let connection = view.connection();
    is_unencrypted(view) && !(connection.is_admitted && connection.info.https)
}

/// Applies all `rules`, and records the verdict of the first one that reads the certificate.
#[inline(never)]
fn check_over_tls(
    rules: &[Arc<ClientAuth>],
    view: &RouteView<'_>,
) -> Result<Option<Box<CertificateFields>>, Box<Refusal>> {
    let recorded = &view.request.visitor().verdict;

    // `Ignored` hides the certificate from variables, unless a rule reads it below.
    recorded.set(ClientCertStatus::Ignored);
    if rules.is_empty() {
        return Ok(None);
    }

    let tls = view.connection().tls.as_ref();
    let is_on_mesh_port = tls.is_some_and(|tls| tls.port == TlsPort::Mesh);
    let client = view
        .connection()
        .client_certificate()
        .map(|client| &**client);

    let mut fields = None;
    for rule in rules {
        // A rule without a check has an invalid configuration, so it fails closed.
        let check = rule.check().ok_or_else(cannot_be_checked)?;

        // `requires_tls` is false only for a rule that does not verify client certificates, which
        // any port satisfies.
        if is_on_mesh_port && rule.requires_tls() {
            // On this port, client certificates are verified only for the mesh, so the rule cannot
            // be enforced.
            return Err(Refusal::misdirected());
        }

        // A rule with verification off must not read a certificate that another rule has requested.
        let presented = client.filter(|_| check.verify != VerifyClient::Off);
        let verdict = presented.map_or(ClientCertStatus::Ignored, |client| verify(client, check));
        if let (Some(client), ClientCertStatus::Invalid(error)) = (presented, verdict) {
            let address = view.request.visitor().address.client;
            client.log_refusal(error, &check.authorities, view.request.host(), address);
        }

        // The variables and the backend's fields can describe only one verdict, so the first
        // counts.
        if let Some(client) = presented
            && fields.is_none()
        {
            recorded.set(verdict);
            fields = Some(CertificateFields::new(client, verdict, check, rules));
        }

        if let Some(fault) = rejection(check.verify, verdict) {
            return Err(refuse(view, check, fault));
        }
        check_identity(check, presented, verdict)?;
    }

    let fields = fields.unwrap_or_else(|| CertificateFields::without_certificate(rules));
    Ok(Some(Box::new(fields)))
}

fn verify(client: &PresentedCertificate, check: &ClientCheck) -> ClientCertStatus {
    match client.trust(&check.authorities, clock::for_credentials()) {
        ChainTrust::Good { intermediates } if intermediates <= check.depth => {
            ClientCertStatus::Valid
        }
        ChainTrust::Good { .. } => ClientCertStatus::Invalid(ChainError::TooLong),
        ChainTrust::Bad(fault) => ClientCertStatus::Invalid(fault),
    }
}

/// Returns the reason why a rule in this mode refuses the client, if it does.
fn rejection(mode: VerifyClient, verdict: ClientCertStatus) -> Option<CertificateRejection> {
    match (verdict, mode) {
        (ClientCertStatus::Valid, _) | (_, VerifyClient::Unenforced) => None,
        (ClientCertStatus::Pending | ClientCertStatus::Ignored, _) => {
            (mode == VerifyClient::On).then_some(MISSING)
        }
        (ClientCertStatus::Invalid(error), VerifyClient::OptionalNoCa)
            if error.is_unknown_authority() =>
        {
            None
        }
        (ClientCertStatus::Invalid(ChainError::Purpose), _) => Some(WRONG_USAGE),
        (ClientCertStatus::Invalid(_), _) => Some(BAD),
    }
}

/// Builds the response for a rejected client: the rule's error page if it has one, or else a
/// refusal.
#[cold]
fn refuse(
    view: &RouteView<'_>,
    check: &ClientCheck,
    (reason, message): CertificateRejection,
) -> Box<Refusal> {
    // If a new handshake would name other CAs, the client might present another certificate, so it
    // should reconnect.
    if let Some(tls) = &view.connection().tls
        && let Some(requested) = tls.policy.authorities()
        && let Some(current) = view.snapshot.tls_policy(tls.port, view.rules)
        && current
            .authorities()
            .is_some_and(|current| !current.is_same(requested))
    {
        return outdated(view);
    }

    let page = check.error_page.as_ref();
    page.and_then(|page| to_error_page(view.request, page, reason))
        .unwrap_or_else(|| Refusal::new(reason, message))
}

/// Applies `auth-tls-match-cn` and `auth-tls-match-san`.
fn check_identity(
    check: &ClientCheck,
    client: Option<&PresentedCertificate>,
    verdict: ClientCertStatus,
) -> Result<(), Box<Refusal>> {
    const DENIED: &str = "access denied for this client certificate";

    if let Some(subject) = &check.subject {
        let matches = match client {
            Some(client) => client.is_for(subject),
            // Without a certificate, the subject is empty.
            None => subject.is_match(b""),
        };
        if !matches {
            return Err(Refusal::new(Reason::ClientCertificateSubject, DENIED));
        }
    }

    if let Some(names) = &check.names {
        // Anyone can write any name into a certificate that no trusted CA has signed.
        let verified = client.filter(|_| verdict == ClientCertStatus::Valid);
        if !verified.is_some_and(|client| client.has_one_of(names)) {
            return Err(Refusal::new(Reason::ClientCertificateName, DENIED));
        }
    }
    Ok(())
}

/// Checks a request over plain HTTP that is not redirected to HTTPS.
#[inline]
pub fn check_unencrypted(
    view: &RouteView<'_>,
    host: &HostConfig,
    route: &Route,
) -> Result<Option<Box<CertificateFields>>, Box<Refusal>> {
    let rules = host.client_rules(Some(route));
    if rules.is_empty() || !lacks_handshake(view) {
        return Ok(None);
    }

    // An exempt route allows plain HTTP even if its host requires client certificates.
    if route.policy.redirect != HttpsRedirect::Exempt {
        if host.refuses_clients_of(route) {
            return Err(cannot_be_checked());
        }

        // A redirect reaches no backend, so it needs no certificate.
        if host.requires_tls_for(route) && !matches!(route.action, RouteAction::Redirect(_)) {
            return Err(Refusal::new(
                Reason::ClientCertificateInClear,
                "this host requires a client certificate: use HTTPS",
            ));
        }
    }
    Ok(Some(Box::new(CertificateFields::without_certificate(
        rules,
    ))))
}

/// Whether the request came over plain HTTP, and can therefore only get a redirect or a refusal.
pub fn requires_tls_instead(view: &RouteView<'_>, host: &HostConfig, route: &Route) -> bool {
    host.requires_tls_for(route)
        && lacks_handshake(view)
        && route.policy.redirect != HttpsRedirect::Exempt
}

const MISSING: CertificateRejection = (
    Reason::ClientCertificateMissing,
    "client certificate required",
);
const BAD: CertificateRejection = (Reason::ClientCertificateBad, "invalid client certificate");
/// This case has its own message, because a renewal at a public CA can remove the key usage without
/// any configuration change.
const WRONG_USAGE: CertificateRejection = (
    Reason::ClientCertificateBad,
    "invalid client certificate: the extended key usage of the certificate or of its issuer lacks \
     clientAuth",
);

/// The reason for the log, and the message for the client.
type CertificateRejection = (Reason, &'static str);

fn cannot_be_checked() -> Box<Refusal> {
    Refusal::new(
        Reason::ClientAuthUnavailable,
        "this host requires a client certificate, but has no usable CA to verify it",
    )
}
