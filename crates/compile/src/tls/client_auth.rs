//! Client certificate authentication of hosts (`auth-tls-*`). The oldest route set of the owner with a CA Secret
//! configures it for all routes. If its restriction cannot be enforced, all requests to the host are rejected.
//!
//! If the owner has no such annotation, the oldest usable requirement of a guest applies to all routes. One that cannot
//! be enforced, or is stricter than that of the host, closes only the paths of the guest's namespace.

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_settings::Settings;
use portcullis_snapshot::routing::closure::{Cause, Closure};
use portcullis_snapshot::routing::redirects::Redirect;
use portcullis_snapshot::tls::client_auth::{ClientAuth, ClientCheck, VerifyClient};
use portcullis_store::objects::Kind;
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::effects::ClientCertificates;
use portcullis_store::{Store, annotations};
use portcullis_tls::client_auth::ClientAuthorities;
use portcullis_tls::policy::TlsPolicy;

use crate::routing::ownership::{CLOSES, Ownership};

const AUTH_TLS_SECRET: &str = "auth-tls-secret";
const HOST_CLOSED: &str = "all requests to the host get 403";
const GUEST_CLOSED: &str = "the paths of its namespace get 503";

#[derive(Default)]
pub(crate) struct CompiledClientAuth {
    pub auth: Option<Arc<ClientAuth>>,
    pub found: Vec<Diagnostic>,
    /// When to compile the host again without a change, in seconds since the Unix epoch.
    pub recheck_at: Option<i64>,
    /// Guests whose paths are closed, each with the annotation that cannot be enforced.
    pub closed: Vec<Closure>,
}

#[derive(Clone, Copy)]
pub(crate) struct ClientAuths<'a> {
    pub store: &'a Store,
    pub settings: &'a Settings,
    /// TLS policy of the host, without client certificates.
    pub tls: &'a TlsPolicy,
    /// In seconds since the Unix epoch.
    pub now: i64,
}

impl ClientAuths<'_> {
    /// `sets` are the route sets of the host, the oldest first.
    pub fn compile(
        &self,
        ownership: Ownership<'_>,
        sets: &[&Arc<RouteSet>],
        previous: Option<&Arc<ClientAuth>>,
    ) -> CompiledClientAuth {
        let mut outcome = CompiledClientAuth::default();
        let stating = sets
            .iter()
            .filter(|set| *certificates_of(set) != ClientCertificates::default());
        let stating: Vec<_> = stating.map(|set| &***set).collect();
        let (guests, own): (Vec<_>, Vec<_>) = stating
            .iter()
            .partition(|set| ownership.is_guest(&set.owner));
        let first = |wanted: fn(&ClientCertificates) -> bool| {
            own.iter()
                .copied()
                .find(|set: &&RouteSet| wanted(certificates_of(set)))
        };
        let passes = |set: &&Arc<RouteSet>| {
            set.host_effects.passthrough.is_some() && !ownership.is_guest(&set.owner)
        };
        let (deciding, check) = match (
            first(|it| it.secret.is_some()),
            first(|it| it.protection().is_some() && !it.is_without_ca()),
        ) {
            (Some(set), _) => (Some(set), self.check(set, HOST_CLOSED, &mut outcome)),
            (None, Some(set)) => (Some(set), None),
            // The gateway has no part in the handshakes of the owner.
            (None, None) if self.settings.enable_ssl_passthrough && sets.iter().any(passes) => {
                (None, None)
            }
            (None, None) => match first(ClientCertificates::is_without_ca) {
                Some(set) => (Some(set), self.check(set, HOST_CLOSED, &mut outcome)),
                None => self
                    .check_of_guests(ownership, &guests, &mut outcome)
                    .unzip(),
            },
        };
        if deciding.is_some() {
            let auth = check.map_or(ClientAuth::Refused, ClientAuth::Checked);
            let previous = previous.filter(|previous| ***previous == auth);
            outcome.auth = Some(previous.map_or_else(|| Arc::new(auth), Arc::clone));
        }
        for set in stating {
            let is_closed = outcome.closed.iter().any(|it| it.object.id == *set.name());
            match deciding.filter(|first| certificates_of(first).secret.is_some()) {
                _ if is_closed => {}
                Some(first) => self.report_conflict(ownership, first, set, &mut outcome),
                None if certificates_of(set).is_without_ca() && !ownership.is_guest(&set.owner) => {
                }
                None => self.report_missing_authorities(ownership, set, &mut outcome),
            }
        }
        outcome
    }

    /// The oldest requirement of a guest that can be enforced.
    fn check_of_guests<'s>(
        &self,
        ownership: Ownership<'_>,
        guests: &[&'s RouteSet],
        outcome: &mut CompiledClientAuth,
    ) -> Option<(&'s RouteSet, ClientCheck)> {
        for guest in guests
            .iter()
            .filter(|set| certificates_of(set).secret.is_some())
        {
            let Some(mut check) = self.check(guest, GUEST_CLOSED, outcome) else {
                outcome.close(self, ownership, guest, AUTH_TLS_SECRET);
                continue;
            };
            let consequence = "requires client certificates for the paths of the owner too. If that is intended, \
                               move it to an object of the owner";
            outcome.contest(
                self,
                ownership,
                guest,
                AUTH_TLS_SECRET,
                Severity::Warning,
                consequence,
            );
            // It would send the clients of the owner to a page of the guest.
            if check.error_page.take().is_some() {
                let consequence = "has no effect: move it to an object of the owner";
                outcome.contest(
                    self,
                    ownership,
                    guest,
                    "auth-tls-error-page",
                    Severity::Warning,
                    consequence,
                );
            }
            return Some((guest, check));
        }
        None
    }

    /// `first` configures client certificates for the host.
    fn report_conflict(
        &self,
        ownership: Ownership<'_>,
        first: &RouteSet,
        other: &RouteSet,
        outcome: &mut CompiledClientAuth,
    ) {
        let required = certificates_of(other);
        if other.owner == first.owner || required == certificates_of(first) {
            return;
        }
        let is_older = other.owner.age_order() < first.owner.age_order();
        // The owner replaces a requirement that the guest could rely on.
        if is_older && required.secret.is_some() && ownership.is_guest(&other.owner) {
            return outcome.close(self, ownership, other, AUTH_TLS_SECRET);
        }
        if !other.owner.is_beside(&first.owner)
            && let Some(annotation) = stricter(required, certificates_of(first))
        {
            return outcome.close(self, ownership, other, annotation);
        }
        let message = format!(
            "The {}{} configures client certificates for host {}; the annotation has no effect there.",
            if is_older { "" } else { "older " },
            first.object(),
            ownership.host
        );
        outcome.add(
            self,
            other,
            name_of(required),
            Severity::Warning,
            Reason::ClientAuthConflict,
            message,
        );
    }

    /// Without a CA, clients cannot be verified: an annotation that restricts access closes the host, or the paths of a
    /// guest.
    fn report_missing_authorities(
        &self,
        ownership: Ownership<'_>,
        set: &RouteSet,
        outcome: &mut CompiledClientAuth,
    ) {
        let required = certificates_of(set);
        let (severity, name, consequence) = match required.protection() {
            // The owner has closed the host, or passes it through.
            _ if required.secret.is_some() => {
                return outcome.close(self, ownership, set, AUTH_TLS_SECRET);
            }
            Some(name) if ownership.is_guest(&set.owner) => {
                outcome.close(self, ownership, set, name);
                (Severity::Error, name, GUEST_CLOSED)
            }
            Some(name) => (Severity::Error, name, "all requests to its hosts get 403"),
            None => (Severity::Warning, name_of(required), "it has no effect"),
        };
        let message = format!(
            "{name} requires {AUTH_TLS_SECRET}, which no Ingress of the host has; {consequence}."
        );
        outcome.add(self, set, name, severity, Reason::ClientCaMissing, message);
    }

    /// `closed` is the consequence of a problem, for diagnostics.
    fn check(
        &self,
        set: &RouteSet,
        closed: &str,
        outcome: &mut CompiledClientAuth,
    ) -> Option<ClientCheck> {
        let required = certificates_of(set);
        let authorities = self.authorities(set, closed, outcome);
        let subject = match required.subject.clone().transpose() {
            Ok(subject) => subject,
            Err(error) => {
                let message = format!(
                    "auth-tls-match-cn must be a regular expression without lookaround and backreferences: {error}; \
                     {closed}."
                );
                outcome.add(
                    self,
                    set,
                    "auth-tls-match-cn",
                    Severity::Error,
                    Reason::InvalidAnnotation,
                    message,
                );
                return None;
            }
        };
        let authorities = authorities?;
        let verify = required.verify.unwrap_or_default();
        if verify == VerifyClient::OptionalNoCa {
            let message = "Clients can authenticate with self-signed certificates. The backend must check the header \
                           ssl-client-verify; auth-tls-match-cn gives no protection.";
            let name = "auth-tls-verify-client";
            outcome.add(
                self,
                set,
                name,
                Severity::Warning,
                Reason::UnverifiedClients,
                message.into(),
            );
        }
        let policy = match verify {
            VerifyClient::Off => None,
            // An error here was already reported for the settings, which this policy is built from.
            _ => Some(self.tls.with_client_auth(&authorities).ok()?),
        };
        let redirect = |location| Redirect {
            status: http::StatusCode::FOUND,
            location,
            is_guard: true,
        };
        Some(ClientCheck {
            verify,
            depth: required.depth.unwrap_or(1),
            subject,
            pass_certificate: required.pass_certificate,
            error_page: required.error_page.clone().map(redirect),
            authorities,
            policy,
        })
    }

    fn authorities(
        &self,
        set: &RouteSet,
        closed: &str,
        outcome: &mut CompiledClientAuth,
    ) -> Option<Arc<ClientAuthorities>> {
        if certificates_of(set).is_without_ca() {
            return ClientAuthorities::none().map(Arc::new);
        }
        let mut refuse = |reason, why: String| {
            let message = format!("{why}; {closed}.");
            outcome.add(self, set, AUTH_TLS_SECRET, Severity::Error, reason, message);
        };
        let name = match certificates_of(set).secret.as_ref()? {
            Ok(name) => name,
            Err(error) => {
                refuse(Reason::InvalidSecretName, format!("The value {error}"));
                return None;
            }
        };
        let Some(secret) = self.store.secret(name) else {
            refuse(
                Reason::SecretNotFound,
                format!("Secret {name} does not exist"),
            );
            return None;
        };
        let Some(authorities) = self.store.authorities_of(secret) else {
            refuse(
                Reason::ClientCaMissing,
                format!("Secret {name} has no ca.crt, which is required to verify clients"),
            );
            return None;
        };
        let authorities = match authorities {
            Ok(authorities) => authorities,
            Err(error) => {
                let why = format!("The CA certificates in Secret {name} are invalid: {error}");
                refuse(Reason::InvalidClientCa, why.clone());
                let object = ObjectRef::new(Kind::Secret, name);
                outcome.found.push(Diagnostic::new(
                    Severity::Error,
                    object,
                    error.field(),
                    Reason::InvalidClientCa,
                    error.to_string(),
                ));
                return None;
            }
        };
        self.report_expiry(set, &name.to_string(), &authorities, outcome);
        Some(authorities)
    }

    /// Reports expired CA certificates and revocation lists, with which clients cannot be verified.
    fn report_expiry(
        &self,
        set: &RouteSet,
        secret: &str,
        authorities: &ClientAuthorities,
        outcome: &mut CompiledClientAuth,
    ) {
        let now = u64::try_from(self.now).unwrap_or(0);
        outcome.recheck_at = authorities
            .next_change(now)
            .and_then(|time| i64::try_from(time).ok());
        let mut warn = |severity, reason, message| {
            outcome.add(self, set, AUTH_TLS_SECRET, severity, reason, message);
        };
        if authorities.has_expired_list(now) {
            let message = format!(
                "A revocation list of Secret {secret} has expired: clients with certificates of its issuer are rejected."
            );
            warn(Severity::Error, Reason::RevocationListExpired, message);
        }
        match authorities.expired(now) {
            (0, _) => {}
            (_, true) => {
                let message = format!(
                    "No certificate in ca.crt of Secret {secret} is currently valid: all clients are rejected."
                );
                warn(Severity::Error, Reason::ClientCaExpired, message);
            }
            (ended, false) => {
                let message = format!(
                    "{ended} of the certificates in ca.crt of Secret {secret} are expired or not yet valid."
                );
                warn(Severity::Warning, Reason::ClientCaExpired, message);
            }
        }
    }
}

impl CompiledClientAuth {
    fn close(
        &mut self,
        all: &ClientAuths<'_>,
        ownership: Ownership<'_>,
        guest: &RouteSet,
        name: &'static str,
    ) {
        self.closed.push(Cause::Annotation(name).of(guest.object()));
        self.contest(all, ownership, guest, name, Severity::Error, CLOSES);
    }

    fn contest(
        &mut self,
        all: &ClientAuths<'_>,
        ownership: Ownership<'_>,
        guest: &RouteSet,
        annotation: &str,
        severity: Severity,
        consequence: &str,
    ) {
        let field = annotations::field_in(guest, annotation, all.settings);
        self.found
            .extend(ownership.report(guest.object(), field, severity, consequence));
    }

    fn add(
        &mut self,
        all: &ClientAuths<'_>,
        set: &RouteSet,
        annotation: &str,
        severity: Severity,
        reason: Reason,
        message: String,
    ) {
        let field = annotations::field_in(set, annotation, all.settings);
        self.found.push(Diagnostic::new(
            severity,
            set.object(),
            field,
            reason,
            message,
        ));
    }
}

fn certificates_of(set: &RouteSet) -> &ClientCertificates {
    &set.host_effects.client_certificates
}

/// The annotation by which `required` rejects clients that `enforced` accepts, apart from their CA.
fn stricter(required: &ClientCertificates, enforced: &ClientCertificates) -> Option<&'static str> {
    let strictness = |it: &ClientCertificates| match it.verify {
        Some(VerifyClient::On) => 2,
        None if it.secret.is_some() => 2,
        Some(VerifyClient::Optional) => 1,
        _ => 0,
    };
    if strictness(required) > strictness(enforced) {
        return Some(name_of(required));
    }
    (required.subject.is_some() && required.subject != enforced.subject)
        .then_some("auth-tls-match-cn")
}

/// The annotation for diagnostics.
fn name_of(required: &ClientCertificates) -> &'static str {
    match required {
        ClientCertificates {
            secret: Some(_), ..
        } => AUTH_TLS_SECRET,
        ClientCertificates {
            verify: Some(_), ..
        } => "auth-tls-verify-client",
        ClientCertificates {
            subject: Some(_), ..
        } => "auth-tls-match-cn",
        ClientCertificates { depth: Some(_), .. } => "auth-tls-verify-depth",
        ClientCertificates {
            error_page: Some(_),
            ..
        } => "auth-tls-error-page",
        _ => "auth-tls-pass-certificate-to-upstream",
    }
}
