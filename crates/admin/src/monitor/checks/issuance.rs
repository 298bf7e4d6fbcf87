//! Explains which certificate a name has, or why it has none. The name does not have to be
//! configured.

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::domains::is_private;
use portcullis_base::names::object::ObjectName;
use portcullis_compile::report::ReportSubject;
use portcullis_snapshot::routing::gateways::Listener;
use portcullis_snapshot::tls::presentation::HandshakeClient;
use serde::{Deserialize, Serialize};

use super::HostChecks;
use super::certificates::TlsState;
use crate::issuance::IssuanceProgress;
use crate::monitor::problem::{date, sentence};
use crate::monitor::repairs::Mode;

/// The certificate status of one name.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NameStatus {
    /// Whether clients get a valid certificate, or the backend terminates TLS.
    pub served: bool,
    pub state: String,
    pub message: String,
}

impl NameStatus {
    /// Whether the configuration already requests the name from an issuer that can serve it.
    pub(super) fn depends_on_issuer(&self) -> bool {
        !matches!(&*self.state, "no_issuer" | "not_listed" | "impossible")
    }

    fn missing(state: &'static str, message: impl Into<String>) -> Self {
        Self {
            served: false,
            state: state.into(),
            message: message.into(),
        }
    }
}

impl HostChecks<'_> {
    /// Describes what `listener` presents for `name`, and what the
    /// issuers do about it.
    pub fn name_status(&self, name: &HostPattern, listener: &Listener) -> NameStatus {
        let sni = name.to_string();
        if listener.passes_through(&sni) {
            let message = "The backend terminates TLS (passthrough).".into();
            return NameStatus {
                served: true,
                state: "passthrough".into(),
                message,
            };
        }

        let snapshot = &self.configuration.snapshot;
        let presented = snapshot.present(listener, HandshakeClient::of(&sni), self.now);
        let certificate = presented.map(|presented| presented.certificate);
        let tls = self.check_certificate(name, certificate, listener);
        let mut order = self.order_status(name, listener);
        let served = tls.state == TlsState::Valid;
        let secret = certificate.and_then(|found| found.secret.as_ref());

        // A certificate that is not from ACME or the local CA (not issued) serves the name, so an
        // issued one can only be its successor.
        if served && !secret.is_some_and(ObjectName::is_issued) {
            order = self.successor_status(name, listener, order);
        }

        let (state, message) = match (secret, tls.problem) {
            (Some(secret), _) if served => {
                let until = date(tls.valid_until);
                let mut message = format!("The certificate {secret} covers it until {until}.");
                if snapshot.settings.acme_spare && !secret.is_issued() {
                    if order.is_none() {
                        message += " It gets no spare, because it has no public certificate of \
                                    its own, or is exempt.";
                    } else if snapshot.present_all(listener, &sni, self.now).len() > 1 {
                        message += " It gets no spare while any of its key types is renewed.";
                    }
                }
                ("covered", message)
            }

            // A certificate is configured for the name but has a problem, which says more than that
            // none is issued. A problem without an object only says that nothing covers the name.
            (_, Some(problem))
                if problem.object.is_some() && self.names_secret(name, listener, tls.state) =>
            {
                ("unusable", problem.message)
            }
            _ => return self.why_missing(name, listener),
        };
        match order {
            // The order is only mentioned if it adds something: an issued certificate that is not
            // served would be misleading.
            Some(order) if served || order.state != "issued" => NameStatus {
                served,
                state: order.state,
                message: format!("{message} {}", order.message),
            },
            _ => NameStatus {
                served,
                state: state.into(),
                message,
            },
        }
    }

    /// Reinterprets `order` for a name that still gets its certificate from another source.
    fn successor_status(
        &self,
        name: &HostPattern,
        listener: &Listener,
        order: Option<NameStatus>,
    ) -> Option<NameStatus> {
        let diagnostics = self
            .configuration
            .report
            .about(&ReportSubject::Certificates(name.clone()));
        let switch = diagnostics
            .iter()
            .find(|found| found.reason == Reason::AwaitingCertificate);

        let message = match (order.as_ref().map(|order| &*order.state), switch) {
            // The compiler reports when an Ingress host is waiting to switch to its issued
            // certificate.
            (None | Some("issued" | "covered"), Some(switch)) if !listener.is_gateway() => {
                sentence(&switch.message())
            }
            (Some("issued"), _) => "It takes precedence over the issued certificate.".into(),
            _ => return order,
        };
        Some(NameStatus::missing("covered", message))
    }

    /// Explains why no issuer has provided a certificate for a name that has no other.
    pub fn why_missing(&self, name: &HostPattern, listener: &Listener) -> NameStatus {
        if let Some(order) = self.order_status(name, listener) {
            return order;
        }

        let settings = &self.configuration.snapshot.settings;
        if !settings.issues_certificates() {
            // The local CA covers only private names, which no public CA does.
            let setting = if is_private(&name.to_string()) {
                "local-ca"
            } else {
                "acme-email"
            };
            let advice =
                format!("No issuer is configured: set {setting}, or provide a certificate.");
            return NameStatus::missing("no_issuer", advice);
        }
        let mode = Mode::of(settings);

        // `portcullis proxy` requests certificates only for the hosts on its command line, unless
        // `acme-ask-url` can approve others.
        if mode == Mode::Proxy && settings.acme_ask_url.is_none() {
            let advice = "It is not one of the portcullis proxy hosts: add it with its target.";
            return NameStatus::missing("not_listed", advice);
        }

        let has_only_sites = self.configuration.has_only_sites();
        if has_only_sites && name.address().is_none() && settings.acme_ask_url.is_none() {
            return NameStatus::missing("not_listed", "No site has this host: add one for it.");
        }

        // An IP address certificate is presented to all clients without a server name, so only the
        // operator's setting can request one.
        if name.address().is_some() {
            return NameStatus::missing("not_listed", "It is not in acme-addresses: add it there.");
        }

        // `acme-ask-url` approves single names at their first handshake, but never wildcards.
        if settings.acme_ask_url.is_some() && matches!(name, HostPattern::Exact(_)) {
            let advice = if mode == Mode::Cluster {
                "It is not listed in spec.tls, and this replica has no record of a request to \
                 acme-ask-url for it. Another replica may have asked: kubectl portcullis certs \
                 NAME queries all replicas. If none has, check its DNS record, and connect once."
            } else if has_only_sites {
                "No site has this host, and the gateway has no record of a request to \
                 acme-ask-url for it. Check its DNS record, and connect once."
            } else {
                "It is not listed in spec.tls, and the gateway has no record of a request to \
                 acme-ask-url for it. Check its DNS record, and connect once."
            };
            return NameStatus::missing("never_asked", advice);
        }
        NameStatus::missing(
            "not_listed",
            "Nothing requests a certificate for it: in an Ingress that has a rule for it, list it \
             in spec.tls without secretName. The rule needs no paths.",
        )
    }

    /// Returns the progress of the name's own certificate, or else of its wildcard, or else of a
    /// customer domain, which is a name that `acme-ask-url` approves at its first handshake.
    pub fn order_status(&self, name: &HostPattern, listener: &Listener) -> Option<NameStatus> {
        // A listener that names its own Secrets presents no certificate from ACME or the local CA,
        // except as a spare, so no order concerns it.
        if !self.configuration.snapshot.may_present_issued(listener) {
            return None;
        }

        let issuance = self.configuration.issuance.as_ref()?;
        if let Some(own) = issuance.progress(name) {
            return Some(NameStatus::missing(own.state(), describe(&own, self.now)));
        }

        // If the name has its own certificate, neither the wildcard nor an earlier `acme-ask-url`
        // response matters. A leftover, which nothing refers to for this name any more, does not
        // count.
        if self
            .configuration
            .snapshot
            .certificates
            .get(name)
            .is_some_and(|own| !own.first().is_leftover())
        {
            return None;
        }
        if let Some(wildcard) = name.wildcard()
            && let Some(progress) = issuance.progress(&wildcard)
        {
            let message = format!(
                "It depends on {wildcard}. {}",
                describe(&progress, self.now)
            );
            return Some(NameStatus::missing(progress.state(), message));
        }

        let progress = issuance.progress_of_customer(name)?;
        Some(NameStatus::missing(
            progress.state(),
            describe(&progress, self.now),
        ))
    }

    /// Whether a certificate is configured for the name, even an unusable one.
    fn names_secret(&self, name: &HostPattern, listener: &Listener, tls: TlsState) -> bool {
        let is_about_own = |found: &Diagnostic| {
            found.repair.object().is_some() || found.reason != Reason::HostMismatch
        };
        !matches!(tls, TlsState::Fake | TlsState::WrongName)
            || !listener.uses_default_certificate
            || self
                .about_reference(name, listener)
                .is_some_and(is_about_own)
    }
}

/// Describes `progress`. The text does not repeat the name, so that hosts with the same cause form
/// one problem.
fn describe(progress: &IssuanceProgress, now: Timestamp) -> String {
    const ASKS_AGAIN: &str = "A later handshake asks again.";
    match progress {
        IssuanceProgress::Issued => "The gateway renews it.".into(),
        // Another certificate serves the name until the order at `order_at`. An `objection` is a
        // reason that would prevent that order.
        IssuanceProgress::Covered {
            order_at,
            objection: None,
        } if *order_at > now => format!(
            "Unless that certificate is renewed, the gateway orders its own from {}.",
            date(*order_at)
        ),
        IssuanceProgress::Covered {
            objection: None, ..
        } => "The gateway orders its own as soon as the CA's limits allow.".into(),
        // The successor is already stored, but the other certificate serves until `handover`.
        IssuanceProgress::Prepared { handover } => format!(
            "The gateway has its own certificate, and serves it from {} unless the other is renewed.",
            date(*handover)
        ),
        IssuanceProgress::Covered {
            objection: Some(reason),
            ..
        }
        | IssuanceProgress::Impossible(reason) => {
            sentence(&format!("the gateway cannot order a certificate: {reason}"))
        }
        IssuanceProgress::OnDemand => {
            "With acme-on-demand, the order starts at the first handshake, and \
                               this process has seen none: connect once."
                .into()
        }
        IssuanceProgress::Waiting => "The order is queued or running.".into(),
        IssuanceProgress::Failed(reason) => sentence(&format!("the order failed: {reason}")),
        IssuanceProgress::Limited(reason) => {
            sentence(&format!("a limit holds the order back: {reason}"))
        }
        IssuanceProgress::CustomerFailed { message, retry_at } => format!(
            "The order failed: {message}; next attempt from {}, if clients still connect.",
            date(*retry_at)
        ),
        IssuanceProgress::AskApproved { at } => format!(
            "acme-ask-url approved it at {}, but no order has finished. {ASKS_AGAIN}",
            date(*at)
        ),
        IssuanceProgress::AskRefused { status, at } => format!(
            "acme-ask-url refused it with status {status} at {}. {ASKS_AGAIN}",
            date(*at)
        ),
        IssuanceProgress::AskFailed { error, at } => format!(
            "The request to acme-ask-url failed at {}: {error}. {ASKS_AGAIN}",
            date(*at)
        ),
    }
}
