//! Checks a host's certificate as a browser would, except that the CAs that clients trust are
//! unknown.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Repair};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::ServedCertificate;
use portcullis_certs::revocation::RevocationVerdict;
use portcullis_compile::report::ReportSubject;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::{Listener, SiteKey};
use serde::{Deserialize, Serialize};

use super::{HostChecks, is_error};
use crate::monitor::hosts::ServedHost;
use crate::monitor::problem::{NO_SPARE, ServingProblem, ServingState, date, sentence};

/// The result that a client gets when it connects to a host with TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TlsState {
    #[default]
    Valid,
    /// The host is meant for plain HTTP.
    Plain,
    Passthrough,
    /// The generated default certificate.
    Fake,
    WrongName,
    Expired,
    NotYetValid,
    Revoked,
    /// Clients reject the certificate for another flaw, such as a staging CA.
    Rejected,
    /// A listener without a certificate rejects handshakes.
    Missing,
}

/// The result of checking a host's certificates.
pub struct TlsCheck {
    pub state: TlsState,
    /// The certificate that `state` and `problem` refer to.
    pub certificate: Option<Arc<ServedCertificate>>,
    /// Certificates for other key types or listeners, whose results are no worse.
    pub other_certificates: Vec<Arc<ServedCertificate>>,
    pub problem: Option<ServingProblem>,
    /// The earliest expiry among the checked certificates.
    pub valid_until: Timestamp,
}

impl TlsCheck {
    fn without_certificate(state: TlsState) -> Self {
        Self {
            state,
            certificate: None,
            other_certificates: Vec::new(),
            problem: None,
            valid_until: Timestamp::MAX,
        }
    }

    /// Adds the certificates of a result that is no worse than this one.
    fn absorb(mut self, other: Self) -> Self {
        self.valid_until = self.valid_until.min(other.valid_until);
        for added in other
            .certificate
            .into_iter()
            .chain(other.other_certificates)
        {
            let mut known = self.certificate.iter().chain(&self.other_certificates);
            if !known.any(|known| known.pair.digest == added.pair.digest) {
                self.other_certificates.push(added);
            }
        }
        self
    }
}

impl TlsState {
    /// Classifies `certificate` for `host`. For [`HostPattern::Any`], the certificate's names do
    /// not matter.
    pub fn of(
        certificate: &ServedCertificate,
        host: &HostPattern,
        snapshot: &Snapshot,
        now: Timestamp,
    ) -> Self {
        let pair = &certificate.pair;
        if certificate.secret.is_none() {
            Self::Fake
        } else if *host != HostPattern::Any && !pair.covers(host) {
            Self::WrongName
        } else if now > pair.accepted_until {
            Self::Expired
        } else if now < pair.accepted_from {
            Self::NotYetValid
        } else if snapshot.certificates.verdict(pair) == RevocationVerdict::Revoked {
            Self::Revoked
        } else {
            Self::Valid
        }
    }

    pub fn symptom(self) -> &'static str {
        match self {
            Self::Valid => "Valid certificate",
            Self::Plain => "Plain HTTP",
            Self::Passthrough => "TLS of the backend",
            Self::Fake => "Fake certificate",
            Self::WrongName => "Wrong certificate",
            Self::Expired => "Expired certificate",
            Self::NotYetValid => "Certificate not yet valid",
            Self::Revoked => "Revoked certificate",
            Self::Rejected => "Rejected certificate",
            Self::Missing => "Failed handshake",
        }
    }
}

impl HostChecks<'_> {
    /// Returns the worst result among the host's listeners and key types.
    pub fn check_tls(&self, host: &ServedHost) -> TlsCheck {
        // As a server name, `*.example.com` finds the wildcard of `example.com`.
        let name = host.pattern.to_string();
        let snapshot = &self.configuration.snapshot;
        let mut listeners: Vec<_> = host.tls_listeners.iter().collect();
        // A Gateway with its own address or port leaves the HTTPS port to the Ingress.
        if snapshot
            .gateway_listener(SiteKey::Https, Some(&name))
            .is_none()
            && self.has_ingress_with_tls(host, &name)
        {
            listeners.push(&snapshot.ingresses);
        }
        listeners.extend(self.listeners_after_redirects(host, &name));

        let results = listeners
            .iter()
            .map(|it| self.check_listener(host, &name, it));
        worst(results).unwrap_or_else(|| TlsCheck::without_certificate(TlsState::Plain))
    }

    /// Whether an Ingress serves the host over TLS. Returns `false` if its Ingresses are meant for
    /// plain HTTP.
    pub fn has_ingress_with_tls(&self, host: &ServedHost, name: &str) -> bool {
        let Some(rules) = &host.ingress else {
            return false;
        };

        // No certificate can cover the names that rules without a host serve.
        let asks_for_tls = rules.has_tls && host.pattern != HostPattern::Any;
        let snapshot = &self.configuration.snapshot;
        let mut own = snapshot.named_entries(&snapshot.ingresses, name);
        let mut default = snapshot.certificates.default.iter();
        asks_for_tls
            || rules.passthrough.is_some()
            || own.next().is_some()
            || default.any(|bound| bound.certificate.pair.covers(&host.pattern))
    }

    /// Checks the certificates that `listener` presents for the server name `name` of `host`.
    pub fn check_listener(&self, host: &ServedHost, name: &str, listener: &Listener) -> TlsCheck {
        if listener.passes_through(name) {
            return TlsCheck::without_certificate(TlsState::Passthrough);
        }

        let snapshot = &self.configuration.snapshot;
        let presented = snapshot.present_all(listener, name, self.now).into_iter();
        let check = |certificate| self.check_certificate(&host.pattern, certificate, listener);
        let results = presented.map(Some).map(check).collect();
        let mut tls = worst_of_listener(results).unwrap_or_else(|| check(None));

        // An issuer's error is the cause, so it replaces the problem that results from it.
        if snapshot.may_present_issued(listener) {
            tls.problem = self.not_issued(host, listener, tls.state).or(tls.problem);
        }
        tls
    }

    /// Checks one certificate that `listener` presents for `host`.
    pub fn check_certificate(
        &self,
        host: &HostPattern,
        certificate: Option<&Arc<ServedCertificate>>,
        listener: &Listener,
    ) -> TlsCheck {
        let snapshot = &self.configuration.snapshot;
        let mut state = certificate.map_or(TlsState::Missing, |presented| {
            TlsState::of(presented, host, snapshot, self.now)
        });
        let flaw = certificate.and_then(|presented| self.configuration.flaw_of(presented));

        // A certificate with the right name and dates can still have a flaw that clients reject,
        // such as a staging CA.
        if state == TlsState::Valid && flaw.is_some_and(is_error) {
            state = TlsState::Rejected;
        }

        // Only the first problem is reported, so the ones that make the host fail come first. The
        // last is a warning from the gate, which checks certificates before they are served.
        let problem = certificate
            .and_then(|certificate| self.expired_in_hold(state, host, certificate, listener))
            .or_else(|| self.invalid_certificate(state, certificate?))
            .or_else(|| self.rejected_certificate(state, certificate?))
            .or_else(|| self.missed_renewal(certificate?, listener))
            .or_else(|| self.unusable_secret(state, host, listener))
            .or_else(|| self.uncovered(state, host, certificate, listener))
            .or_else(|| self.invalid_file(host, certificate?))
            .or_else(|| self.renewal_requested(certificate?))
            .or_else(|| self.doubtful_renewal(host, certificate?));

        // Without a certificate, nothing can expire.
        let valid_until =
            certificate.map_or(Timestamp::MAX, |presented| presented.pair.accepted_until);
        TlsCheck {
            state,
            certificate: certificate.cloned(),
            other_certificates: Vec::new(),
            problem,
            valid_until,
        }
    }

    /// Reports that ACME or the local CA cannot issue or renew the certificate.
    fn not_issued(
        &self,
        host: &ServedHost,
        listener: &Listener,
        tls: TlsState,
    ) -> Option<ServingProblem> {
        // The issuer's error is on the object that requested the certificate: a route's owner, or
        // the listener's Gateway or ListenerSet.
        let gateway = self.configuration.inventory.listener(&listener.id);
        let gateway = gateway.map(|source| &source.owner);
        let owners = host
            .routes
            .iter()
            .map(|route| route.owner())
            .chain(gateway.cloned());

        // The order can be for a wildcard that covers the host. That is irrelevant to an Ingress
        // host with its own certificate, unless the wildcard can be its spare, which is served if
        // its own is not renewed in time. `gateway` is `None` for an Ingress.
        let snapshot = &self.configuration.snapshot;
        let has_own = snapshot.certificates.get(&host.pattern).is_some();
        let wildcard = if gateway.is_some() || !has_own || snapshot.settings.acme_spare {
            host.pattern.wildcard()
        } else {
            None
        };
        let patterns = [Some(host.pattern.clone()), wildcard];
        let diagnostic = owners
            .flat_map(|owner| self.configuration.about(&owner))
            .find(|diagnostic| {
                diagnostic.reason == Reason::CertificateNotIssued
                    && patterns
                        .iter()
                        .flatten()
                        .any(|pattern| diagnostic.hosts.contains(pattern))
            })?;

        // While the current certificate is valid, clients do not notice the failed order yet.
        let (state, symptom) = match tls {
            // Only the error of a first spare asks to renew another tool's certificate.
            TlsState::Valid if diagnostic.repair != Repair::UnblockOrder => {
                (ServingState::Degraded, NO_SPARE)
            }
            TlsState::Valid => (ServingState::Degraded, "Certificate not renewed"),
            _ => (ServingState::Fails, tls.symptom()),
        };
        Some(self.problem_from(diagnostic, diagnostic.object.as_ref()?, state, symptom))
    }

    /// Reports that a hold has outlasted the previous certificate. Its Secret has another
    /// certificate by now, so the fix is the one for the hold.
    fn expired_in_hold(
        &self,
        state: TlsState,
        host: &HostPattern,
        certificate: &Arc<ServedCertificate>,
        listener: &Listener,
    ) -> Option<ServingProblem> {
        if state != TlsState::Expired {
            return None;
        }
        let snapshot = &self.configuration.snapshot;
        let entry = snapshot.certificates_for(listener, &host.to_string())?;
        let mut held = entry.iter().filter(|bound| bound.hold.is_some());
        let has_hold = held.any(|bound| Arc::ptr_eq(&bound.certificate, certificate));

        // The expiry ends the hold, but the certificate stays if its replacement is unusable.
        let is_kept = self.about_reference(host, listener).is_some_and(|found| {
            found.effect == Effect::KeptPrevious && found.reason != Reason::SecretNotFound
        });
        if !has_hold && !is_kept {
            return None;
        }

        let hold = self
            .unusable_secret(state, host, listener)
            .or_else(|| self.invalid_file(host, certificate))?;
        Some(ServingProblem {
            message: format!(
                "The previous certificate expired on {}, and its replacement is held. {}",
                date(certificate.pair.accepted_until),
                hold.message
            ),
            repair: hold.repair,
            ..self.invalid_certificate(state, certificate)?
        })
    }

    /// Reports that the certificate in use is revoked, or that its chain is outside its validity
    /// period.
    fn invalid_certificate(
        &self,
        state: TlsState,
        certificate: &ServedCertificate,
    ) -> Option<ServingProblem> {
        // The generated default certificate has no Secret to repair.
        let secret = certificate.secret.as_ref()?;
        let pair = &certificate.pair;
        let from = pair.accepted_from;
        let until = pair.accepted_until;
        let (reason, fault, since) = match state {
            TlsState::Expired => (
                Reason::CertificateExpired,
                format!("expired on {}", date(until)),
                until,
            ),
            TlsState::NotYetValid => (
                Reason::CertificateNotYetValid,
                format!("is not valid before {}", date(from)),
                self.now,
            ),
            TlsState::Revoked => (
                Reason::CertificateRevoked,
                "was revoked by its CA".into(),
                self.now,
            ),
            _ => return None,
        };

        // The CA's revocation always concerns the leaf. Otherwise, if the leaf is within its own
        // validity period, the fault must be further up the chain.
        let is_leaf =
            state == TlsState::Revoked || !(pair.not_before..=pair.not_after).contains(&self.now);
        let subject = if is_leaf {
            "The certificate"
        } else {
            "An intermediate certificate"
        };
        Some(ServingProblem {
            state: ServingState::Fails,
            reason,
            symptom: state.symptom(),
            object: Some(ObjectRef::new(Kind::Secret, secret)),
            message: format!(
                "{subject} in {secret} {fault}.",
                secret = self.configuration.inventory.source_of(secret)
            ),
            repair: self.repairs.certificate(secret),
            since,
            port: None,
        })
    }

    /// Reports that the certificate in use has a flaw that makes all clients reject it.
    fn rejected_certificate(
        &self,
        state: TlsState,
        certificate: &ServedCertificate,
    ) -> Option<ServingProblem> {
        if state != TlsState::Rejected {
            return None;
        }
        Some(ServingProblem {
            state: ServingState::Fails,
            symptom: state.symptom(),
            ..self.gate_warning(certificate)?
        })
    }

    /// Reports that the host serves its spare certificate.
    fn missed_renewal(
        &self,
        certificate: &ServedCertificate,
        listener: &Listener,
    ) -> Option<ServingProblem> {
        let configuration = self.configuration;
        let name = certificate.secret.as_ref()?.spare_host()?;
        let parent = configuration.inventory.listener(&listener.id);

        // The diagnostic is on the listener's Gateway or ListenerSet, or on the host for an
        // Ingress.
        let subjects = [
            parent.map(|parent| ReportSubject::Listeners(parent.owner.clone())),
            Some(ReportSubject::Certificates(name.clone())),
        ];

        let reports = subjects.iter().flatten();
        let found = reports
            .flat_map(|subject| configuration.report.about(subject))
            .find(|found| found.reason == Reason::RenewalMissed && found.hosts.contains(&name))?;
        Some(self.problem_from(
            found,
            found.object.as_ref()?,
            ServingState::Degraded,
            "Renewal missed",
        ))
    }

    /// Reports that the certificate comes from the last good version of its file.
    fn invalid_file(
        &self,
        host: &HostPattern,
        certificate: &ServedCertificate,
    ) -> Option<ServingProblem> {
        let secret = certificate.secret.as_ref()?;
        let object = ObjectRef::new(Kind::Secret, secret);
        let about_leaf = self
            .configuration
            .report
            .about(&ReportSubject::Staple(certificate.pair.fingerprint));
        // An error that is also reported for the served leaf is about that certificate, not about
        // the new file.
        let is_about_file = |diagnostic: &&Diagnostic| {
            is_error(diagnostic)
                && about_leaf
                    .iter()
                    .all(|other| other.reason != diagnostic.reason)
        };
        let found = self.configuration.about(&object).find(is_about_file)?;
        let mut problem = self.degraded_by(found, secret, "Renewal held");
        let until = certificate.pair.accepted_until;
        if self.now <= until {
            problem.message += &format!(" The previous certificate expires on {}.", date(until));
        }
        if found.repair.acceptable().is_some() {
            problem.repair = self.repairs.or_accepted(problem.repair, host);
        }
        Some(problem)
    }

    /// Reports that the gate serves the certificate although clients may reject it.
    fn gate_warning(&self, certificate: &ServedCertificate) -> Option<ServingProblem> {
        let secret = certificate.secret.as_ref()?;
        let found = self.configuration.flaw_of(certificate)?;
        Some(self.degraded_by(found, secret, "Clients may reject the certificate"))
    }

    /// Like [`Self::gate_warning`], with the undo if there is one. Many clients send no alert, so
    /// the advice does not wait for those.
    fn doubtful_renewal(
        &self,
        host: &HostPattern,
        certificate: &ServedCertificate,
    ) -> Option<ServingProblem> {
        let mut problem = self.gate_warning(certificate)?;
        if let Some(repair) = self.repairs.undo_if_needed(host, certificate, self.now) {
            problem.repair = repair;
        }
        Some(problem)
    }

    /// Converts `found`, a diagnostic about `secret`, to a problem that degrades the host.
    fn degraded_by(
        &self,
        found: &Diagnostic,
        secret: &ObjectName,
        symptom: &'static str,
    ) -> ServingProblem {
        ServingProblem {
            state: ServingState::Degraded,
            reason: found.reason,
            symptom,
            object: Some(ObjectRef::new(Kind::Secret, secret)),
            message: sentence(&found.message()),
            repair: self.repairs.certificate(secret),
            since: self.now,
            port: None,
        }
    }

    /// Reports that the certificate is still valid, but its CA asks for a replacement.
    fn renewal_requested(&self, certificate: &ServedCertificate) -> Option<ServingProblem> {
        let secret = ObjectRef::new(Kind::Secret, certificate.secret.as_ref()?);
        let leaf = ReportSubject::Staple(certificate.pair.fingerprint);
        let about_leaf = self.configuration.report.about(&leaf).iter();
        for found in about_leaf.filter(|found| found.object.as_ref() == Some(&secret)) {
            let symptom = match found.reason {
                Reason::RevocationAnnounced => "Revocation announced",
                Reason::RenewalOverdue => "Certificate not renewed",
                _ => continue,
            };
            return Some(ServingProblem {
                repair: self.repairs.early_renewal(&secret.id),
                ..self.problem_from(found, &secret, ServingState::Degraded, symptom)
            });
        }
        None
    }

    /// Reports the problem of the certificate that should be in use. The host is only degraded
    /// while its last good certificate is valid.
    fn unusable_secret(
        &self,
        tls: TlsState,
        host: &HostPattern,
        listener: &Listener,
    ) -> Option<ServingProblem> {
        let found = self.about_reference(host, listener)?;
        let is_missing = matches!(
            found.reason,
            Reason::SecretNotFound | Reason::SecretNotGranted
        );

        // In a hold, the previous certificate is served because its replacement is flawed. If the
        // Secret is missing, there is no replacement, and the previous certificate is just a
        // fallback. A mere warning about a valid certificate is no problem.
        let is_held = is_error(found) && found.effect == Effect::KeptPrevious && !is_missing;
        let (state, symptom) = match tls {
            TlsState::Valid if is_held => (ServingState::Degraded, "Renewal held"),
            TlsState::Valid if is_error(found) => (ServingState::Degraded, "Fallback certificate"),
            TlsState::Valid => return None,
            _ => (ServingState::Fails, tls.symptom()),
        };

        let referrer = found.object.as_ref()?;
        let mut problem = self.problem_from(found, referrer, state, symptom);
        // All references to one certificate share one problem, so it names the certificate's
        // object. `Create` asks for another kind of object, such as a missing CA, and that problem
        // stays with the listener.
        if !matches!(found.repair, Repair::Create(_)) {
            problem.object = found.repair.object().or(problem.object);
        }

        // `AddCertificate` means that the Secret does not exist. An Ingress can instead drop its
        // `secretName`, so that the gateway obtains the certificate itself.
        if referrer.kind == Kind::Ingress && matches!(found.repair, Repair::AddCertificate { .. }) {
            problem.repair = self.repairs.or_issued(problem.repair, host);
        }

        if found.repair.acceptable().is_some() {
            problem.repair = self.repairs.or_accepted(problem.repair, host);
        }
        Some(problem)
    }

    /// Reports that no certificate covers the host, although no certificate reference has a
    /// problem.
    fn uncovered(
        &self,
        tls: TlsState,
        host: &HostPattern,
        presented: Option<&Arc<ServedCertificate>>,
        listener: &Listener,
    ) -> Option<ServingProblem> {
        if tls == TlsState::Valid {
            return None;
        }
        let mut problem = ServingProblem {
            state: ServingState::Fails,
            reason: Reason::NoCertificate,
            symptom: tls.symptom(),
            object: None,
            message: "No certificate covers the host.".into(),
            repair: self.repairs.no_certificate(host),
            since: self.now,
            port: None,
        };

        // A listener with its own certificates presents the wrong one, so its Secret is at fault.
        // The default certificate is not expected to cover the host, and then an issuer may be able
        // to say why there is none.
        if !listener.uses_default_certificate
            && let Some(secret) = presented.and_then(|presented| presented.secret.as_ref())
        {
            let source = self.configuration.inventory.source_of(secret);
            problem.reason = Reason::HostMismatch;
            problem.object = Some(ObjectRef::new(Kind::Secret, secret));
            problem.message = format!("The certificate in {source} does not cover the host.");
            problem.repair = self.repairs.certificate(secret);
        } else if self.configuration.snapshot.settings.issues_certificates() {
            let why = self.why_missing(host, listener);
            problem.message += &format!(" {}", why.message);

            // The order's status only helps if an issuer has been asked for this name and can serve
            // it.
            if why.depends_on_issuer() {
                problem.repair = self.repairs.order(host);
            }
        }
        Some(problem)
    }

    /// Returns the most severe diagnostic about the certificate that is configured for the host.
    pub(super) fn about_reference(
        &self,
        host: &HostPattern,
        listener: &Listener,
    ) -> Option<&Diagnostic> {
        let configuration = self.configuration;
        if listener.is_gateway() {
            // A listener's error counts if it is about a certificate reference, or if it leaves the
            // listener without any certificate.
            let error = configuration.listener_error(&listener.id).filter(|error| {
                listener.certificates.is_empty()
                    || matches!(
                        error.reason,
                        Reason::InvalidCertificateRef | Reason::SecretNotGranted
                    )
            });

            // A mounted file that has become invalid has its error on the file, while the listener
            // keeps presenting its previous certificate.
            return error.or_else(|| self.held_file(host, listener));
        }

        let map = &configuration.snapshot.certificates;

        // The certificate comes from the host's own entry, or else from its wildcard or the default
        // certificate.
        let provider = [Some(host.clone()), host.wildcard()]
            .into_iter()
            .flatten()
            .find(|pattern| map.get(pattern).is_some());
        let provider_subject = provider.map_or(
            ReportSubject::DefaultCertificate,
            ReportSubject::Certificates,
        );
        let mut diagnostics = configuration
            .report
            .about(&ReportSubject::Certificates(host.clone()));

        // An update is held if it was rejected and the previous certificate stays in service. For a
        // wildcard or the default certificate, that is reported once for the certificate, not for
        // each host that uses it. The host's own diagnostics take precedence.
        let entry = configuration
            .snapshot
            .certificates_for(listener, &host.to_string())?;
        if diagnostics.is_empty() && entry.iter().any(|bound| bound.hold.is_some()) {
            diagnostics = configuration.report.about(&provider_subject);
        }

        // If a previous certificate has expired, the cause is what has kept it in service.
        diagnostics
            .iter()
            .max_by_key(|found| (found.severity, found.effect == Effect::KeptPrevious))
    }

    /// Returns the error of a mounted file whose previous certificate the listener presents for
    /// `host`.
    fn held_file(&self, host: &HostPattern, listener: &Listener) -> Option<&Diagnostic> {
        let configuration = self.configuration;
        let entry = configuration
            .snapshot
            .certificates_for(listener, &host.to_string())?;
        let presented = entry.first();
        let file = presented.certificate.secret.as_ref();
        let file = file.filter(|name| name.is_path() && presented.hold.is_some())?;
        let object = ObjectRef::new(Kind::Secret, file);
        configuration.about(&object).find(|found| is_error(found))
    }
}

fn worst(all: impl Iterator<Item = TlsCheck>) -> Option<TlsCheck> {
    // Among certificates without a problem, the first to expire is the worst.
    let rank = |tls: &TlsCheck| match &tls.problem {
        Some(problem) => (problem.state, None),
        None => (ServingState::Works, Some(tls.valid_until)),
    };
    all.reduce(|first, second| {
        if rank(&second) < rank(&first) {
            second.absorb(first)
        } else {
            first.absorb(second)
        }
    })
}

/// Returns the worst result for one listener. Alongside a valid certificate, an expired one only
/// degrades the host, because only clients that support no valid one get it.
fn worst_of_listener(mut all: Vec<TlsCheck>) -> Option<TlsCheck> {
    if all.iter().any(|tls| tls.state == TlsState::Valid) {
        let out_of_date = all
            .iter_mut()
            .filter(|tls| matches!(tls.state, TlsState::Expired | TlsState::NotYetValid));
        for problem in out_of_date.filter_map(|tls| tls.problem.as_mut()) {
            problem.state = ServingState::Degraded;
        }
    }
    worst(all.into_iter())
}
