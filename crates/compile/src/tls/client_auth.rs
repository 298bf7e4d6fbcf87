//! Client certificate authentication of hosts (`auth-tls-*`). The oldest route set of the owner
//! with a CA Secret configures it for all routes. If its restriction cannot be enforced, all
//! requests to the host are rejected.
//!
//! If the owner has no such annotation, the oldest usable requirement of a guest applies to all
//! routes. One that cannot be enforced, or is stricter than that of the host, closes only the paths
//! of the guest's namespace.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Severity};
use portcullis_base::names::object::ObjectName;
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

use crate::routing::ownership::{CLOSES, GuestOutcome, Ownership};

const AUTH_TLS_SECRET: &str = "auth-tls-secret";
/// The effect on all paths of the host, if its owner's requirement cannot be enforced.
const HOST_CLOSED: Effect = Effect::FORBIDDEN;
/// The effect on the paths of a guest's namespace.
const GUEST_CLOSED: Effect = Effect::UNAVAILABLE;

/// The client certificate authentication of one host, and its consequences for guests.
#[derive(Default)]
pub(crate) struct CompiledClientAuth {
    pub auth: Option<Arc<ClientAuth>>,
    pub found: Vec<Diagnostic>,
    /// When to compile the host again without a change.
    pub recheck_at: Option<Timestamp>,
    /// Guests whose paths are closed, each with the annotation that cannot be enforced.
    pub closed: Vec<Closure>,
}

/// The inputs of client certificate authentication, besides the route sets of the host.
#[derive(Clone, Copy)]
pub(crate) struct ClientAuths<'a> {
    pub store: &'a Store,
    pub settings: &'a Settings,
    /// TLS policy of the host, without client certificates.
    pub tls: &'a TlsPolicy,
    pub now: Timestamp,
}

impl ClientAuths<'_> {
    /// `sets` are the route sets of the host, the oldest first.
    pub fn compile(
        &self,
        ownership: Ownership<'_>,
        sets: &[&Arc<RouteSet>],
        previous: Option<&Arc<ClientAuth>>,
    ) -> CompiledClientAuth {
        let mut builder = Builder {
            context: *self,
            ownership,
            outcome: CompiledClientAuth::default(),
        };
        let annotated: Vec<&RouteSet> = sets
            .iter()
            .map(|set| &***set)
            .filter(|set| *certificates_of(set) != ClientCertificates::default())
            .collect();

        let (deciding, auth) = builder.decide(sets, &annotated).unzip();
        builder.outcome.auth = auth.map(|auth| match previous {
            Some(previous) if **previous == auth => previous.clone(),
            _ => Arc::new(auth),
        });

        let with_secret = deciding.filter(|set| certificates_of(set).secret.is_some());
        for set in annotated {
            if builder.is_closed(set) {
                continue;
            }
            if let Some(deciding) = with_secret {
                builder.report_conflict(deciding, set);
            } else if !certificates_of(set).is_without_ca() || ownership.is_guest(&set.owner) {
                builder.report_missing_authorities(set);
            }
        }
        builder.outcome
    }
}

/// Collects the result for one host.
struct Builder<'a> {
    context: ClientAuths<'a>,
    ownership: Ownership<'a>,
    outcome: CompiledClientAuth,
}

impl Builder<'_> {
    /// Finds the route set that configures the host, and compiles its requirement. `annotated` are
    /// those of `sets` that have an `auth-tls-*` annotation.
    fn decide<'s>(
        &mut self,
        sets: &[&Arc<RouteSet>],
        annotated: &[&'s RouteSet],
    ) -> Option<(&'s RouteSet, ClientAuth)> {
        let ownership = self.ownership;
        let (guests, own): (Vec<&RouteSet>, Vec<&RouteSet>) = annotated
            .iter()
            .partition(|set| ownership.is_guest(&set.owner));
        let oldest_own = |is_wanted: fn(&ClientCertificates) -> bool| {
            own.iter()
                .copied()
                .find(|set| is_wanted(certificates_of(set)))
        };

        if let Some(set) = oldest_own(|required| required.secret.is_some()) {
            return Some((set, self.auth_of_owner(set)));
        }

        // The owner restricts access, but names no CA to verify clients with.
        if let Some(set) =
            oldest_own(|required| required.protection().is_some() && !required.is_without_ca())
        {
            return Some((set, ClientAuth::Refused));
        }

        // With passthrough, the gateway has no part in the handshakes of the owner.
        let passes_through = |set: &&Arc<RouteSet>| {
            set.host_effects.passthrough.is_some() && !ownership.is_guest(&set.owner)
        };
        if self.context.settings.enable_ssl_passthrough && sets.iter().any(passes_through) {
            return None;
        }

        if let Some(set) = oldest_own(ClientCertificates::is_without_ca) {
            return Some((set, self.auth_of_owner(set)));
        }
        let (guest, check) = self.check_of_guests(&guests)?;
        Some((guest, ClientAuth::Checked(check)))
    }

    fn auth_of_owner(&mut self, set: &RouteSet) -> ClientAuth {
        self.compile_check(set, HOST_CLOSED)
            .map_or(ClientAuth::Refused, ClientAuth::Checked)
    }

    /// The oldest requirement of a guest that can be enforced.
    fn check_of_guests<'s>(
        &mut self,
        guests: &[&'s RouteSet],
    ) -> Option<(&'s RouteSet, ClientCheck)> {
        for guest in guests
            .iter()
            .filter(|set| certificates_of(set).secret.is_some())
        {
            let Some(mut check) = self.compile_check(guest, GUEST_CLOSED) else {
                self.close_guest(guest, AUTH_TLS_SECRET);
                continue;
            };

            let consequence = "requires client certificates for the paths of the owner too. If \
                               that is intended, move it to an object of the owner";
            self.report_guest(guest, AUTH_TLS_SECRET, GuestOutcome::Limited, consequence);

            // It would send the clients of the owner to a page of the guest.
            if check.error_page.take().is_some() {
                let consequence = "has no effect: move it to an object of the owner";
                self.report_guest(
                    guest,
                    "auth-tls-error-page",
                    GuestOutcome::Limited,
                    consequence,
                );
            }
            return Some((guest, check));
        }
        None
    }

    /// Reports or closes `other` if it differs from `first`, which configures the host.
    fn report_conflict(&mut self, first: &RouteSet, other: &RouteSet) {
        let ownership = self.ownership;
        let required = certificates_of(other);
        if other.owner == first.owner || required == certificates_of(first) {
            return;
        }

        let is_older = other.owner.age_order() < first.owner.age_order();
        // The owner replaces a requirement that the guest could rely on.
        if is_older && required.secret.is_some() && ownership.is_guest(&other.owner) {
            self.close_guest(other, AUTH_TLS_SECRET);
            return;
        }
        // The host would accept clients that the other namespace wants rejected.
        if !other.owner.shares_namespace_with(&first.owner)
            && let Some(annotation) = stricter(required, certificates_of(first))
        {
            self.close_guest(other, annotation);
            return;
        }

        let message = format!(
            "The {}{} configures client certificates for host {}; the annotation has no effect \
             there.",
            if is_older { "" } else { "older " },
            first.object(),
            ownership.host
        );
        let finding =
            Finding::warning(Reason::ClientAuthConflict, message).with_effect(Effect::Ignored);
        self.report(other, name_of(required), finding);
    }

    /// Without a CA, clients cannot be verified: an annotation that restricts access closes the
    /// host, or the paths of a guest.
    fn report_missing_authorities(&mut self, set: &RouteSet) {
        let required = certificates_of(set);
        // Its CA is not used, because the owner has closed the host or passes it through.
        if required.secret.is_some() {
            self.close_guest(set, AUTH_TLS_SECRET);
            return;
        }

        let (severity, name, effect) = match required.protection() {
            Some(name) if self.ownership.is_guest(&set.owner) => {
                self.close_guest(set, name);
                (Severity::Error, name, GUEST_CLOSED)
            }
            Some(name) => (Severity::Error, name, HOST_CLOSED),
            None => (Severity::Warning, name_of(required), Effect::Ignored),
        };

        let message =
            format!("{name} requires {AUTH_TLS_SECRET}, which no Ingress of the host has.");
        let finding = Finding::new(severity, Reason::ClientCaMissing, message).with_effect(effect);
        self.report(set, name, finding);
    }

    /// Returns `None` if the requirement of `set` cannot be enforced. `closed` describes the
    /// consequence, for diagnostics.
    fn compile_check(&mut self, set: &RouteSet, closed: Effect) -> Option<ClientCheck> {
        let required = certificates_of(set);

        // The subject is checked even without usable CAs, so that both problems are reported.
        let authorities = self.authorities(set, closed);
        let subject = match required.subject.clone().transpose() {
            Ok(subject) => subject,
            Err(error) => {
                let message = format!(
                    "auth-tls-match-cn must be a regular expression without lookaround and \
                     backreferences: {error}."
                );
                let finding =
                    Finding::error(Reason::InvalidAnnotation, message).with_effect(closed);
                self.report(set, "auth-tls-match-cn", finding);
                return None;
            }
        };
        let authorities = authorities?;

        let verify = required.verify.unwrap_or_default();
        if verify == VerifyClient::OptionalNoCa {
            let message = "Clients can authenticate with self-signed certificates. The backend \
                           must check the header ssl-client-verify; auth-tls-match-cn gives no \
                           protection.";
            let finding = Finding::warning(Reason::UnverifiedClients, message);
            self.report(set, "auth-tls-verify-client", finding);
        }

        let policy = match verify {
            VerifyClient::Off => None,
            // An error here was already reported for the settings, which this policy is built from.
            _ => Some(self.context.tls.with_client_auth(&authorities).ok()?),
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

    /// Reads the CA certificates in `auth-tls-secret`, or reports why there are none.
    fn authorities(&mut self, set: &RouteSet, closed: Effect) -> Option<Arc<ClientAuthorities>> {
        if certificates_of(set).is_without_ca() {
            return ClientAuthorities::none().map(Arc::new);
        }

        let store = self.context.store;
        let mut refuse =
            |finding: Finding| self.report(set, AUTH_TLS_SECRET, finding.with_effect(closed));
        let name = match certificates_of(set).secret.as_ref()? {
            Ok(name) => name,
            Err(error) => {
                refuse(Finding::error(
                    Reason::InvalidSecretName,
                    format!("The value {error}"),
                ));
                return None;
            }
        };
        let Some(secret) = store.ca_secret(name) else {
            let why = format!("Secret {name} {}", store.absence_of_ca(name));
            refuse(store.absence_of(name).error(why));
            return None;
        };

        let Some(authorities) = store.authorities_of(secret) else {
            let why = if secret.is_file() {
                super::bundles::why_key_pair_is_no_ca(store, name)
            } else {
                format!("Secret {name} has no ca.crt, which is required to verify clients")
            };
            refuse(Finding::error(Reason::ClientCaMissing, why));
            return None;
        };
        let authorities = match authorities {
            Ok(authorities) => authorities,
            Err(error) => {
                let why = format!("The CA certificates in Secret {name} are invalid: {error}");
                refuse(Finding::error(Reason::InvalidClientCa, why));
                let object = ObjectRef::new(Kind::Secret, name);
                let finding = Finding::error(Reason::InvalidClientCa, error.to_string());
                self.outcome.found.push(finding.at(object, error.field()));
                return None;
            }
        };

        self.report_expiry(set, name, &authorities);
        Some(authorities)
    }

    /// Reports expired CA certificates and revocation lists, with which clients cannot be verified.
    fn report_expiry(
        &mut self,
        set: &RouteSet,
        secret: &ObjectName,
        authorities: &ClientAuthorities,
    ) {
        let place = self.context.store.place_of_ca(secret);
        let now = self.context.now;
        self.outcome.recheck_at = authorities.next_change(now);
        let mut warn = |severity, reason, message| {
            self.report(
                set,
                AUTH_TLS_SECRET,
                Finding::new(severity, reason, message),
            );
        };

        if authorities.has_expired_list(now) {
            let message = format!(
                "A revocation list of Secret {secret} has expired: clients with certificates of \
                 its issuer are rejected."
            );
            warn(Severity::Error, Reason::RevocationListExpired, message);
        }

        match authorities.expired(now) {
            (0, _) => {}
            (_, true) => {
                let message = format!(
                    "No certificate in {place} is currently valid: all clients \
                     are rejected."
                );
                warn(Severity::Error, Reason::ClientCaExpired, message);
            }
            (ended, false) => {
                let message = format!(
                    "{ended} of the certificates in {place} are expired or not \
                     yet valid."
                );
                warn(Severity::Warning, Reason::ClientCaExpired, message);
            }
        }
    }

    fn is_closed(&self, set: &RouteSet) -> bool {
        self.outcome
            .closed
            .iter()
            .any(|closure| closure.object.id == *set.name())
    }

    /// Closes the paths of a guest whose `annotation` cannot be enforced.
    fn close_guest(&mut self, guest: &RouteSet, annotation: &'static str) {
        let closure = Cause::Annotation(annotation).of(guest.object());
        self.outcome.closed.push(closure);
        self.report_guest(guest, annotation, GuestOutcome::Closed, CLOSES);
    }

    fn report_guest(
        &mut self,
        guest: &RouteSet,
        annotation: &str,
        outcome: GuestOutcome,
        consequence: &str,
    ) {
        let field = annotations::field_in(guest, annotation, self.context.settings);
        let found = self
            .ownership
            .report(guest.object(), field, outcome, consequence);
        self.outcome.found.extend(found);
    }

    fn report(&mut self, set: &RouteSet, annotation: &str, finding: Finding) {
        let field = annotations::field_in(set, annotation, self.context.settings);
        self.outcome.found.push(finding.at(set.object(), field));
    }
}

fn certificates_of(set: &RouteSet) -> &ClientCertificates {
    &set.host_effects.client_certificates
}

/// The annotation by which `required` rejects clients that `enforced` accepts, apart from their CA.
fn stricter(required: &ClientCertificates, enforced: &ClientCertificates) -> Option<&'static str> {
    let strictness = |options: &ClientCertificates| match options.verify {
        Some(VerifyClient::On) => 2,
        None if options.secret.is_some() => 2,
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
