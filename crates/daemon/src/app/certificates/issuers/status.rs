//! Reports the issuers' state: as diagnostics, and per name to the admin port.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use portcullis_admin::issuance::{IssuanceCounts, IssuanceProgress, IssuanceView};
use portcullis_base::clock::{Timestamp, now};
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Repair, Severity};
use portcullis_base::names::HostPattern;
use portcullis_certs::map::ServedCertificate;
use portcullis_compile::Compiled;
use portcullis_compile::tls::issuance::Requester;
use portcullis_compile::tls::spare_requests::{SpareRequest, SpareState};
use portcullis_issuers::acme::{AcmeActivity, AcmeSubject, AskResult, CustomerOrder, Issued};
use portcullis_issuers::local_ca::CurrentCa;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::tls::presentation::{CertificateChoice, HandshakeClient};
use tokio::sync::watch;

use super::{AutomaticIssuers, IssuanceOrigin, IssuanceRequest, IssuerChoice};

/// The most customer domains whose failures are reported. There can be thousands, and no object
/// represents them.
const REPORTED_CUSTOMERS: usize = 20;

/// The state that the control loop shares with the admin port's thread.
#[derive(Default)]
pub(crate) struct IssuerStatus {
    requested: Mutex<BTreeMap<HostPattern, IssuanceProgress>>,
    pub(super) activity: Arc<AcmeActivity>,
    /// Set if ACME is running.
    pub(super) issued: OnceLock<watch::Receiver<Issued>>,
}

impl IssuerStatus {
    pub(super) fn set(&self, host: &HostPattern, progress: Option<IssuanceProgress>) {
        match progress {
            Some(progress) => self.requested.lock().insert(host.clone(), progress),
            None => self.requested.lock().remove(host),
        };
    }
}

impl IssuanceView for IssuerStatus {
    fn progress(&self, name: &HostPattern) -> Option<IssuanceProgress> {
        self.requested.lock().get(name).cloned()
    }

    /// Combines a customer domain's order with the last answer from `acme-ask-url`. A running order
    /// takes precedence, and so does a failed one unless a newer answer withholds approval.
    fn progress_of_customer(&self, name: &HostPattern) -> Option<IssuanceProgress> {
        // Customer domains are single names, never wildcards.
        let HostPattern::Exact(name) = name else {
            return None;
        };
        let subject = AcmeSubject::Name(name.clone());
        let order = self
            .issued
            .get()?
            .borrow()
            .customer_orders
            .get(&subject)
            .cloned();

        Some(match (self.activity.last_answer(name), order) {
            (_, Some(CustomerOrder::Running)) => IssuanceProgress::Waiting,
            // Another replica may have received an approval since this one asked. So only an answer
            // from after `retry_at` is sure to be newer than the failure.
            (answer, Some(CustomerOrder::Failed { message, retry_at }))
                if answer.as_ref().is_none_or(|(result, at)| {
                    *result == AskResult::Approved || *at < retry_at
                }) =>
            {
                IssuanceProgress::CustomerFailed { message, retry_at }
            }
            (Some((AskResult::Approved, at)), _) => IssuanceProgress::AskApproved { at },
            (Some((AskResult::Refused(status), at)), _) => {
                IssuanceProgress::AskRefused { status, at }
            }
            (Some((AskResult::Failed(error), at)), _) => IssuanceProgress::AskFailed { error, at },
            (Some((AskResult::Limited(limit), _)), _) => IssuanceProgress::Limited(limit),
            (None, _) => return None,
        })
    }

    fn counts(&self) -> IssuanceCounts {
        // The series that the alert uses must exist from the start.
        let mut names = BTreeMap::from(["failed", "limited", "impossible"].map(|state| (state, 0)));
        for progress in self.requested.lock().values() {
            *names.entry(progress.state()).or_default() += 1;
        }
        IssuanceCounts {
            orders: self.activity.orders(),
            asks: self.activity.asks(),
            names: names.into_iter().collect(),
        }
    }
}

fn order_progress(issued: &Issued, subject: &AcmeSubject) -> IssuanceProgress {
    match (issued.failures.get(subject), &issued.problem, subject) {
        (_, Some(problem), _) if issued.lacks_accounts => {
            IssuanceProgress::Impossible(problem.clone())
        }
        (Some(limit), ..) if issued.limited.contains(subject) => {
            IssuanceProgress::Limited(limit.clone())
        }
        (Some(failure), ..) => IssuanceProgress::Failed(failure.clone()),
        _ if issued.pairs.contains_key(subject) => IssuanceProgress::Issued,
        (.., AcmeSubject::Name(name)) if issued.on_demand.contains(name) => {
            IssuanceProgress::OnDemand
        }
        _ => IssuanceProgress::Waiting,
    }
}

/// Returns the progress of a host that another certificate covers until `handover`. In a large
/// handover, a host's order starts earlier.
fn handover_progress(
    issued: &Issued,
    subject: &AcmeSubject,
    handover: Timestamp,
    objection: Option<String>,
) -> IssuanceProgress {
    let early_start = issued.early_starts.get(subject);
    let order_at = early_start.map_or(handover, |early| handover.min(*early));

    // From `order_at` on the certificate is renewed, so a stored one only has to last until then.
    let own = issued.pairs.get(subject);
    if objection.is_none() && own.is_some_and(|pair| pair.not_after > order_at.max(now())) {
        return IssuanceProgress::Prepared { handover };
    }
    IssuanceProgress::Covered {
        order_at,
        objection,
    }
}

/// Reports problems that will prevent ACME from issuing certificates that no host needs yet.
fn warnings(issued: &Issued) -> impl Iterator<Item = Diagnostic> {
    let account_warnings = issued.account_warnings.iter();
    let handover_warnings = issued.handover_warnings.iter();
    account_warnings
        .map(|message| (Reason::IssuerUnavailable, message))
        .chain(handover_warnings.map(|message| (Reason::CertificateNotIssued, message)))
        .map(|(reason, message)| {
            Diagnostic::general(Severity::Warning, "", reason, message.clone())
        })
}

impl AutomaticIssuers {
    /// Returns the issuance progress of `request`. While another certificate covers the host, a
    /// failure is only reported as an obstacle to the later handover.
    pub(super) fn progress(&self, request: &IssuanceRequest) -> IssuanceProgress {
        let local_problem = self.local_ca.as_ref().and_then(CurrentCa::problem);
        let progress = match (&request.source, &self.acme, local_problem) {
            (IssuerChoice::Acme(subject), Some(acme), _) => {
                order_progress(&acme.issued.borrow(), subject)
            }
            (IssuerChoice::LocalCa(Some(_)), ..) => IssuanceProgress::Issued,
            // A problem with the local CA only matters to requests that have no certificate and no
            // ACME order, which the arms above have handled.
            (IssuerChoice::Rejected(why), ..) | (_, _, Some(why)) => {
                IssuanceProgress::Impossible(why.clone())
            }
            _ => IssuanceProgress::Waiting,
        };

        // The handover is the time at which the host's other certificate stops being sufficient.
        // There is none if the host needs an issued certificate now.
        let Some(handover) = self.handover_time(request) else {
            return progress;
        };
        let objection = match progress {
            IssuanceProgress::Impossible(why) | IssuanceProgress::Failed(why) => Some(why),
            _ => None,
        };

        // Only ACME has an order whose progress can be reported before the handover.
        match (&request.source, &self.acme) {
            (IssuerChoice::Acme(subject), Some(acme)) => {
                handover_progress(&acme.issued.borrow(), subject, handover, objection)
            }
            _ => IssuanceProgress::Covered {
                order_at: handover,
                objection,
            },
        }
    }

    /// Reports the issuers that cannot work at all, and then each host whose certificate failed.
    pub fn diagnostics(&self, compiled: &Compiled) -> Vec<Diagnostic> {
        let issued = self.acme.as_ref().map(|acme| acme.issued.borrow());
        let mut found = Vec::new();

        let acme_problem = issued.as_ref().and_then(|issued| issued.problem.as_ref());
        let local_ca_problem = self.local_ca.as_ref().and_then(CurrentCa::problem);
        for problem in self
            .problems
            .iter()
            .chain(acme_problem)
            .chain(local_ca_problem)
        {
            let message = format!("cannot issue certificates: {problem}");
            found.push(Diagnostic::general(
                Severity::Error,
                "",
                Reason::IssuerUnavailable,
                message,
            ));
        }

        if let Some(issued) = &issued {
            found.extend(warnings(issued));
        }

        let settings = &compiled.snapshot.settings;
        if settings.acme_spare && !settings.has_acme() {
            let message = "acme-spare has no effect without an ACME account: set acme-email";
            let reason = Reason::IssuerUnavailable;
            found.push(Diagnostic::general(Severity::Warning, "", reason, message));
        }

        let mut reported_customers = 0;
        for (host, request) in &self.requests {
            let failure = match &request.source {
                // The local CA has no failures of its own, but may stand in for a failed order.
                IssuerChoice::LocalCa(_) | IssuerChoice::Acme(_) => issued
                    .as_ref()
                    .and_then(|issued| issued.failures.get(&AcmeSubject::of(host)?)),
                // A rejection is not an error while another certificate covers the host.
                IssuerChoice::Rejected(why) => request.covered_until.is_none().then_some(why),
            };
            let Some(failure) = failure else { continue };

            let reason = Reason::CertificateNotIssued;
            let message = format!("no new certificate for {host}: {failure}");
            let diagnostic = match &request.origin {
                IssuanceOrigin::Object(Requester { object, field, .. })
                    if matches!(request.source, IssuerChoice::LocalCa(_)) =>
                {
                    let message =
                        format!("{host} uses the local CA, because its order failed: {failure}");
                    Diagnostic::new(Severity::Warning, object.clone(), field, reason, message)
                }
                IssuanceOrigin::Object(Requester { object, field, .. }) => {
                    Diagnostic::new(Severity::Error, object.clone(), field, reason, message)
                        .with_effect(failure_effect(host, &compiled.snapshot))
                }
                // A spare is only a standby for another tool's certificate, so its failure has its
                // own diagnostic.
                IssuanceOrigin::Spare(spare) => {
                    found.push(report_failed_spare(host, spare, failure, compiled));
                    continue;
                }
                IssuanceOrigin::Address => {
                    Diagnostic::general(Severity::Error, "", reason, message)
                }
                // There can be thousands of customer domains, so only the first ones are reported.
                IssuanceOrigin::Customer if reported_customers == REPORTED_CUSTOMERS => continue,
                IssuanceOrigin::Customer => {
                    reported_customers += 1;
                    Diagnostic::general(Severity::Warning, "", reason, message)
                }
            };
            found.push(
                diagnostic
                    .with_hosts([host])
                    .with_repair(Repair::UnblockOrder),
            );
        }

        found
    }
}

fn report_failed_spare(
    name: &HostPattern,
    spare: &SpareRequest,
    failure: &str,
    compiled: &Compiled,
) -> Diagnostic {
    let (message, repair) = match &spare.state {
        SpareState::Standby {
            missed_renewal,
            repair,
            ..
        } => (
            format!("{missed_renewal}, and the spare for {name} cannot be issued: {failure}"),
            repair.clone(),
        ),
        SpareState::Serving | SpareState::NoCertificate => (
            format!("the spare certificate for {name} cannot be renewed: {failure}"),
            Repair::UnblockOrder,
        ),
    };
    let Requester { object, field, .. } = &spare.requester;
    let reason = Reason::CertificateNotIssued;
    Diagnostic::new(Severity::Error, object.clone(), field, reason, message)
        .with_effect(failure_effect(name, &compiled.snapshot))
        .with_hosts([name])
        .with_repair(repair)
}

/// Returns how a failed order affects clients. They notice nothing while another certificate is
/// valid for the name.
fn failure_effect(host: &HostPattern, snapshot: &Snapshot) -> Effect {
    // The effect is only known for an exact DNS name. The names below a wildcard can have their own
    // certificates.
    let name = match host {
        HostPattern::Exact(name) if name.address().is_none() => name.as_str(),
        _ => return Effect::Unstated,
    };

    let now = now();
    let mut listeners = snapshot.tls_listeners(name);
    let is_covered = listeners.any(|listener| {
        let presented = snapshot.present(listener, HandshakeClient::of(name), now);
        presented.is_some_and(|CertificateChoice { certificate, .. }| {
            let ServedCertificate { pair, secret, .. } = &**certificate;
            secret.is_some() && pair.covers(host) && pair.is_accepted_at(now)
        })
    });
    if is_covered {
        Effect::Unstated
    } else {
        Effect::UntrustedCertificate
    }
}
