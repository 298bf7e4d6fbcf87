//! Reports clients that started rejecting a certificate after it replaced another one.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{ObjectRef, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_certs::map::ServedCertificate;
use portcullis_telemetry::host_events::HandshakeCounts;
use portcullis_telemetry::reasons::HostErrorCause;
use smallvec::SmallVec;

use super::HostChecks;
use crate::monitor::history::TrafficHistory;
use crate::monitor::hosts::ServedHost;
use crate::monitor::problem::{ServingProblem, ServingState, date};
use crate::monitor::rotations::{Rotation, Rotations, id};

impl HostChecks<'_> {
    /// Returns the certificates that the host's clients can get, except the generated default
    /// certificate.
    pub fn presented(&self, host: &ServedHost) -> SmallVec<Arc<ServedCertificate>, 1> {
        let snapshot = &self.configuration.snapshot;
        let name = host.pattern.to_string();
        let ingress_listener = host.ingress.as_ref().map(|_| &snapshot.ingresses);

        let mut all = Vec::new();
        for listener in host.tls_listeners.iter().chain(ingress_listener) {
            all.extend(
                snapshot
                    .present_all(listener, &name, self.now)
                    .into_iter()
                    .cloned(),
            );
            // Names under a wildcard can select any of the listener's certificates.
            if !matches!(host.pattern, HostPattern::Exact(_)) {
                let own = listener.certificates.iter().flat_map(|entry| entry.iter());
                all.extend(own.map(|bound| bound.certificate.clone()));
            }
        }
        all.retain(|certificate| certificate.secret.is_some());
        all.sort_by_key(|certificate| id(certificate));
        all.dedup_by_key(|certificate| id(certificate));
        all.into_iter().collect()
    }

    /// Reports `certificate` if clients reject it more often than the one that it replaced.
    pub fn check_rotation(
        &self,
        host: &HostPattern,
        certificate: &ServedCertificate,
        history: &TrafficHistory,
        rotations: &Rotations,
    ) -> Option<ServingProblem> {
        // There is nothing to compare unless clients have had the certificate and it has recently
        // replaced another.
        let minute = history.of_certificate(host, id(certificate))?.last_minute();
        let rotation = rotations
            .of(host)?
            .rotations
            .iter()
            .find(|rotation| rotation.certificate == id(certificate))?;
        // The generated default certificate has no Secret to repair.
        let secret = certificate.secret.as_ref()?;

        // The baseline is how often clients rejected the previous certificate. Scanners cause some
        // rejections at all times.
        if !rotation.baseline.is_exceeded_by(minute) {
            return None;
        }

        let HandshakeCounts { completed, failed } = minute;
        let message = format!(
            "Clients reject the certificate in {secret} since its rotation on {}: {}. {failed} of \
             {} full handshakes in the last minute ended with a certificate alert{}.",
            date(rotation.at),
            replacement(rotation, &secret.to_string(), &certificate.pair.serial),
            u64::from(completed) + u64::from(failed),
            // The alerts are from the last 60 seconds, like the counts, but never from before the
            // rotation.
            alerts(host, history, rotation.at.max(self.now - 60)),
            secret = self.configuration.inventory.source_of(secret)
        );
        Some(ServingProblem {
            // Any client can send alerts, so alerts alone do not make a host fail.
            state: ServingState::Degraded,
            reason: Reason::CertificateRejected,
            symptom: "Rejected certificate",
            object: Some(ObjectRef::new(Kind::Secret, secret)),
            message,
            repair: self.repairs.rejected(host, certificate, history, self.now),
            since: self.now,
            port: None,
        })
    }
}

fn replacement(rotation: &Rotation, secret: &str, serial: &str) -> String {
    let Rotation {
        old_secret,
        old_serial,
        ..
    } = rotation;
    if old_secret != secret {
        format!("serial {serial} replaced serial {old_serial} of {old_secret}")
    } else if old_serial == serial {
        format!("serial {serial} stayed, but the chain or the key changed")
    } else {
        format!("serial {serial} replaced serial {old_serial}")
    }
}

fn alerts(host: &HostPattern, history: &TrafficHistory, since: Timestamp) -> String {
    let names = history
        .errors
        .of(host)
        .iter()
        .filter_map(|entry| match entry.error.cause {
            HostErrorCause::Handshake(cause)
                if cause.is_certificate_alert() && entry.last >= since =>
            {
                Some(cause.name())
            }
            _ => None,
        });
    let mut names: Vec<_> = names.collect();
    names.sort_unstable();
    if names.is_empty() {
        String::new()
    } else {
        format!(" ({})", names.join(", "))
    }
}
