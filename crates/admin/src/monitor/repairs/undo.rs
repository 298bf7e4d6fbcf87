//! Works out which renewals to reject, so that clients get a certificate that they accept.

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::CertificateWriter;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_base::pod::PodIdentity;
use portcullis_certs::map::ServedCertificate;
use portcullis_compile::tls::certificates::predecessors::Predecessor;
use portcullis_store::decisions::Decision;

use super::{Repairs, quote};
use crate::monitor::history::TrafficHistory;
use crate::monitor::problem::Instructions;
use crate::monitor::rotations::id;

/// The way back to a predecessor.
pub struct UndoPlan<'a> {
    /// The serial numbers to reject: of the served certificate, and of bad renewals before it.
    pub serials: Vec<String>,
    pub previous: &'a ServedCertificate,
}

impl<'a> Repairs<'a> {
    /// Returns how to undo the renewal that has brought `served`, if a predecessor is left.
    pub fn undo_plan(
        self,
        host: &HostPattern,
        served: &ServedCertificate,
        history: Option<&TrafficHistory>,
        now: Timestamp,
    ) -> Option<UndoPlan<'a>> {
        let pair = &served.pair;
        let earlier: Vec<_> = self
            .0
            .predecessors
            .of(served.secret.as_ref()?)
            .iter()
            .take_while(|old| old.certificate.pair.fingerprint != pair.fingerprint)
            .filter(|old| {
                old.certificate.pair.is_accepted_at(now)
                    && old.certificate.pair.serial != pair.serial
            })
            .collect();

        // Earlier renewals may be as bad. Without traffic to show that, the first warning does.
        let was_accepted = |old: &Predecessor| {
            history?
                .of_certificate(host, id(&old.certificate))?
                .baseline
                .was_accepted()
        };
        let start = earlier
            .iter()
            .rposition(|old| was_accepted(old) == Some(true))
            .or_else(|| earlier.iter().position(|old| old.has_warning))
            .or_else(|| earlier.iter().rposition(|old| was_accepted(old).is_none()))
            .unwrap_or(0);

        let [previous, bad @ ..] = earlier.get(start..)? else {
            return None;
        };
        let bad = bad.iter().map(|old| &old.certificate.pair).chain([pair]);
        Some(UndoPlan {
            serials: bad.map(|it| it.serial.to_string()).collect(),
            previous: &previous.certificate,
        })
    }

    /// Returns instructions for clients that reject `served`, a renewal.
    pub fn rejected(
        self,
        host: &HostPattern,
        served: &ServedCertificate,
        history: &TrafficHistory,
        now: Timestamp,
    ) -> Instructions {
        let Some(secret) = &served.secret else {
            return self.handshakes(host);
        };
        if let Some(plan) = self.undo_plan(host, served, Some(history), now) {
            return self.undo(host, secret, &plan);
        }

        let mut repair = match self.0.inventory.writer_of(secret) {
            CertificateWriter::Gateway => self.handshakes(host),
            CertificateWriter::CertManager(_) => self.certificate(secret),
            CertificateWriter::File(_) | CertificateWriter::Operator => Instructions {
                text: format!(
                    "Restore it yourself, or put a complete chain from a CA that clients trust \
                     into {}. To see the chain",
                    self.0.inventory.source_of(secret)
                ),
                ..self.handshakes(host)
            },
        };
        let gone =
            "This replica no longer has the previous certificate, so it cannot undo the renewal. ";
        repair.text.insert_str(0, gone);
        repair
    }

    /// Returns instructions for a renewal that is served with a warning.
    pub fn undo_if_needed(
        self,
        host: &HostPattern,
        served: &ServedCertificate,
        now: Timestamp,
    ) -> Option<Instructions> {
        let plan = self.undo_plan(host, served, None, now)?;
        let accept = self.decision_command("accept", host);
        Some(Instructions {
            text: format!("If the renewal is intended, run {accept}. If clients fail, undo it"),
            ..self.undo(host, served.secret.as_ref()?, &plan)
        })
    }

    /// Adds the command that releases a hold.
    pub fn or_accepted(self, mut repair: Instructions, host: &HostPattern) -> Instructions {
        let accept = self.decision_command("accept", host);
        repair.code += &format!("\n# Or, if your clients work with the new certificate: {accept}");
        repair
    }

    fn undo(self, host: &HostPattern, secret: &ObjectName, plan: &UndoPlan<'_>) -> Instructions {
        let mut serials = plan.serials.clone();
        let declared = if self.is_secret(secret) {
            format!(
                "annotate Secret {secret} with {}",
                Decision::Reject.annotation()
            )
        } else {
            // Earlier rejections must stay.
            serials.splice(
                ..0,
                self.settings()
                    .reject_certificates
                    .iter()
                    .map(ToString::to_string),
            );
            format!("set {}", Decision::Reject.setting())
        };
        Instructions {
            text: format!(
                "Undo the renewal, so that clients get serial {} again",
                plan.previous.pair.serial
            ),
            code: format!(
                "{}\n# With GitOps, {declared}: \"{}\"",
                self.decision_command("undo", host),
                serials.join(",")
            ),
        }
    }

    /// Whether the certificate is in an object that can be annotated, unlike a file or an issued one.
    pub fn is_secret(self, secret: &ObjectName) -> bool {
        matches!(
            self.0.inventory.writer_of(secret),
            CertificateWriter::CertManager(_) | CertificateWriter::Operator
        )
    }

    fn decision_command(self, verb: &str, host: &HostPattern) -> String {
        let words = format!("certs {verb} {}", quote(&host.to_string()));
        if self.is_cluster() && PodIdentity::from_environment().pod().is_some() {
            format!("portcullis {words} --cluster")
        } else {
            self.local_command(&words)
        }
    }
}
