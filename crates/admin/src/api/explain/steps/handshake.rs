//! The steps before a request: the port, the TLS handshake and its certificate.

use std::sync::Arc;

use http::StatusCode;
use portcullis_base::cipher_suites::SuiteSet;
use portcullis_base::diagnostics::Reason;
use portcullis_base::names::HostPattern;
use portcullis_certs::map::ServedCertificate;
use portcullis_compile::tls::certificates::can_be_file;
use portcullis_tls::accept::HandshakeError;

use super::{ExplainStage, StepState, Steps};
use crate::monitor::checks::certificates::TlsState;
use crate::monitor::problem::{ServingProblem, date};

impl Steps<'_> {
    pub fn explain_closed_port(&mut self) {
        let protocol = if self.question.is_tls {
            "HTTPS"
        } else {
            "HTTP"
        };
        let text = format!(
            "Nothing listens for {protocol} on port {} for {}. If a load balancer maps that port, \
             explain the URL with the gateway's own port.",
            self.question.port, self.question.host
        );
        self.add(ExplainStage::Response, StepState::Fails, text);
    }

    /// Describes a URL whose port expects the other scheme. Returns the status, if the client gets
    /// one.
    pub fn explain_wrong_scheme(&mut self) -> Option<StatusCode> {
        let settings = &self.survey.configuration.snapshot.settings;
        let host = &self.question.host;
        let (cause, status) = if self.question.is_tls {
            (
                "The handshake fails, because this port is for plain HTTP",
                None,
            )
        } else {
            (
                "400 Bad Request. This port is for HTTPS",
                Some(StatusCode::BAD_REQUEST),
            )
        };
        self.add(
            ExplainStage::Response,
            StepState::Fails,
            format!("{cause}. Use https://{host}:{}/.", settings.https_port),
        );
        status
    }

    /// Describes why the gateway rejects the handshake.
    pub fn explain_rejected_handshake(&mut self, error: &HandshakeError) {
        let name = HostPattern::Exact(self.question.host.clone());
        match error {
            // A Gateway listener rejects the name if it has no certificate for it.
            HandshakeError::UnrecognizedName if self.listener.is_gateway() => {
                let tls = self.checks.check_certificate(&name, None, self.listener);
                if let Some(problem) = tls.problem {
                    self.add_certificate_problem(&name, problem);
                }
            }
            _ => {
                self.add(
                    ExplainStage::Tls,
                    StepState::Fails,
                    format!("The gateway has no route for {name}."),
                );
                self.explain_issuance(&name);
            }
        }
        self.add(
            ExplainStage::Response,
            StepState::Fails,
            "The gateway rejects the TLS handshake.",
        );
    }

    /// Describes a completed handshake. There is no certificate for plain HTTP or passthrough.
    pub fn explain_handshake(&mut self, certificate: Option<&Arc<ServedCertificate>>) {
        let Some(certificate) = certificate else {
            if self.question.is_tls {
                self.add(
                    ExplainStage::Tls,
                    StepState::Works,
                    "The backend terminates TLS (passthrough).",
                );
            }
            return;
        };

        let name = HostPattern::Exact(self.question.host.clone());
        let mut tls = self
            .checks
            .check_certificate(&name, Some(certificate), self.listener);
        let sni = self.question.host.as_str();

        // The monitor's view of the whole host can be more informative than the one certificate of
        // this dry run. It applies to a Gateway's listener and to an Ingress host with TLS, but not
        // to one that is meant for plain HTTP.
        if let Some(verdict) = self.verdict
            && (self.listener.is_gateway() || self.checks.has_ingress_with_tls(&verdict.host, sni))
        {
            let host_tls = self
                .checks
                .check_listener(&verdict.host, sni, self.listener);
            // With the same fault, the host's result is preferred because it has the diagnostics.
            // They belong to the configured host, which can be a wildcard.
            let has_same_fault = host_tls.state == tls.state && tls.state != TlsState::Valid;
            // A client with other key types can get another certificate.
            let is_worse_for_others = tls.state == TlsState::Valid
                && matches!(
                    host_tls.state,
                    TlsState::Revoked | TlsState::Expired | TlsState::Rejected
                );
            if has_same_fault || is_worse_for_others {
                tls = host_tls;
            }
        }

        match tls.problem {
            // Without a verdict, no route has this host. That is the cause, so the certificate
            // needs no fix.
            Some(problem) if self.verdict.is_none() => {
                let text = format!("{}.", problem.symptom);
                self.add(ExplainStage::Tls, problem.state.into(), text);
            }
            Some(problem) => {
                let message = format!("{}. {}", problem.symptom, problem.message);
                return self.add_certificate_problem(&name, ServingProblem { message, ..problem });
            }
            None => {
                let pair = &certificate.pair;
                let mut text = format!(
                    "The certificate is valid until {}.",
                    date(pair.accepted_until)
                );

                // A bare chain is only a leaf. If that leaf names an issuer URL, it usually needs
                // an intermediate certificate.
                if pair.lineage.is_bare() && pair.issuer_url.is_some() {
                    text += " The chain is only the leaf: unless clients trust its issuer itself, \
                             append that.";
                }

                let secret = certificate.secret.as_ref();
                let files = &self.survey.configuration.inventory.files;
                let step = self.add(ExplainStage::Tls, StepState::Works, text);
                step.object = secret.map(|secret| secret.as_source());
                step.file = secret.and_then(|secret| files.path_of(secret));
            }
        }
        self.explain_issuance(&name);
    }

    /// Names the TLS versions and cipher suites that the handshake allows, unless it allows all.
    pub fn explain_suites(&mut self, allowed: SuiteSet) {
        if allowed != SuiteSet::ALL {
            self.add(
                ExplainStage::Tls,
                StepState::Works,
                format!("Clients need {allowed}."),
            );
        }
    }

    /// Replaces the response: `tls.frontend` denies a client without a certificate in the
    /// handshake.
    pub fn explain_required_certificate(&mut self) {
        self.redirected = None;
        self.list
            .retain(|step| !matches!(step.stage, ExplainStage::Response));
        self.add(
            ExplainStage::Response,
            StepState::Works,
            "None. The TLS handshake fails without a client certificate.",
        );
    }

    /// Adds a step for a certificate problem, with the file that would fix it and the state of
    /// issuance.
    fn add_certificate_problem(&mut self, name: &HostPattern, problem: ServingProblem) {
        let has_issuer = self
            .survey
            .configuration
            .snapshot
            .settings
            .issues_certificates();
        let is_about_issuance = has_issuer
            && matches!(
                problem.reason,
                Reason::NoCertificate | Reason::CertificateNotIssued
            );
        let expected_file = self.expected_file(&problem);
        self.add_problem(ExplainStage::Tls, Some(problem));
        if let Some(step) = self.list.last_mut()
            && step.file.is_none()
        {
            step.file = expected_file;
        }

        // Otherwise the problem's message already describes the issuance.
        if !is_about_issuance {
            self.explain_issuance(name);
        }
    }

    /// Returns the file that would provide a missing certificate.
    fn expected_file(&self, problem: &ServingProblem) -> Option<String> {
        let secret = problem.object.as_ref()?;
        let settings = &self.survey.configuration.snapshot.settings;
        let is_missing =
            problem.reason == Reason::SecretNotFound && can_be_file(settings, &secret.id);
        is_missing.then(|| format!("{}.crt", secret.name))
    }

    /// Appends to the last step why no issuer has provided a certificate for the name.
    fn explain_issuance(&mut self, name: &HostPattern) {
        // The certificate has gone with its host, so no issuer is to blame.
        if self.removal().is_some() {
            return;
        }

        let status = self.checks.name_status(name, self.listener);
        let why = match self.checks.order_status(name, self.listener) {
            // The step already describes these states.
            _ if matches!(&*status.state, "issued" | "unusable") => return,
            None if status.served => return,
            Some(order) => order.message,
            None => status.message,
        };

        if let Some(step) = self.list.last_mut() {
            step.text = format!("{} {why}", step.text);
        }
    }
}
