//! The CA's metrics, named after those in Istio's CA (Citadel) so that existing dashboards work.
//!
//! Citadel's counters are registered as gauges, because the text format would append `_total` to
//! their names.

use std::sync::atomic::AtomicI64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use time::OffsetDateTime;

use super::accounts::{ReconcileSummary, SecretChangeCauses, SecretUpdateError};
use super::authority::{Authority, IssueError};
use super::certificate::ParsedCertificate;

type Number = Gauge<i64, AtomicI64>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ErrorLabel {
    error: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabel {
    reason: &'static str,
}

/// The pod certificate signer's metrics.
#[derive(Clone, Debug, Default)]
pub struct PodCertificateMetrics {
    pub has_problem: Number,
    answers: Family<ReasonLabel, Counter>,
    waiting: Number,
    longest_wait: Number,
}

impl PodCertificateMetrics {
    pub fn count_answer(&self, reason: &'static str) {
        self.answers.get_or_create(&ReasonLabel { reason }).inc();
    }

    /// Records the open requests. `oldest` is the creation time of the request that has waited
    /// longest.
    pub fn set_waiting(
        &self,
        requests: usize,
        oldest: Option<OffsetDateTime>,
        now: OffsetDateTime,
    ) {
        self.waiting
            .set(i64::try_from(requests).unwrap_or(i64::MAX));
        self.longest_wait
            .set(oldest.map_or(0, |created| (now - created).whole_seconds().max(0)));
    }

    fn register(&self, registry: &mut Registry) {
        registry.register(
            "answers",
            "PodCertificateRequests answered, by reason",
            self.answers.clone(),
        );
        let mut add =
            |name: &str, help: &str, metric: &Number| registry.register(name, help, metric.clone());
        add(
            "requests_waiting",
            "PodCertificateRequests without an answer",
            &self.waiting,
        );
        add(
            "longest_wait_seconds",
            "Age of the oldest PodCertificateRequest without an answer",
            &self.longest_wait,
        );
        add(
            "problem",
            "1 if pods may not get certificates or roots; the log has the reason",
            &self.has_problem,
        );
    }
}

/// All metrics of the CA.
///
/// Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct CaMetrics {
    pub csr_count: Number,
    pub authentication_failures: Number,
    pub csr_parsing_errors: Number,
    pub id_extraction_errors: Number,
    pub issued: Number,
    pub secrets_created: Number,
    pub secrets_refreshed: Number,
    pub secrets_deleted: Number,
    pub secrets_failed: Number,
    pub host_certificates: Number,
    pub host_certificates_failed: Number,
    pub is_leader: Number,
    pub is_waiting: Number,
    pub has_problem: Number,
    pub pod_certificates: PodCertificateMetrics,
    accounts_created: Number,
    accounts_deleted: Number,
    secrets_recreated: Number,
    secret_request_errors: Number,
    secret_sign_errors: Family<ErrorLabel, Number>,
    sign_errors: Family<ErrorLabel, Number>,
    root_expiry_timestamp: Number,
    root_expiry_seconds: Number,
    chain_expiry_timestamp: Number,
    chain_expiry_seconds: Number,
    root_lifetime: Number,
    chain_lifetime: Number,
}

impl CaMetrics {
    pub fn register(&self, registry: &mut Registry) {
        self.register_server(registry.sub_registry_with_prefix("citadel_server"));
        self.register_accounts(registry.sub_registry_with_prefix("citadel_secret_controller"));
        self.register_own(registry.sub_registry_with_prefix("portcullis_ca"));
    }

    /// Registers Citadel's metrics for the CSR service and the signing certificate.
    fn register_server(&self, server: &mut Registry) {
        let mut add =
            |name: &str, help: &str, metric: &Number| server.register(name, help, metric.clone());
        add("csr_count", "Signing requests received", &self.csr_count);
        add(
            "authentication_failure_count",
            "Calls with failed authentication",
            &self.authentication_failures,
        );
        add(
            "csr_parsing_err_count",
            "Invalid signing requests",
            &self.csr_parsing_errors,
        );
        add(
            "id_extraction_err_count",
            "Callers with valid credentials but no usable identity",
            &self.id_extraction_errors,
        );
        add(
            "success_cert_issuance_count",
            "Certificates issued",
            &self.issued,
        );

        add(
            "root_cert_expiry_timestamp",
            "Expiry of the root certificate as Unix time",
            &self.root_expiry_timestamp,
        );
        add(
            "root_cert_expiry_seconds",
            "Seconds until the root certificate expires",
            &self.root_expiry_seconds,
        );
        add(
            "cert_chain_expiry_timestamp",
            "Expiry of the certificate chain as Unix time",
            &self.chain_expiry_timestamp,
        );
        add(
            "cert_chain_expiry_seconds",
            "Seconds until the certificate chain expires",
            &self.chain_expiry_seconds,
        );
        add(
            "citadel_root_cert_expiry_timestamp",
            "Expiry of the root certificate as Unix time (name in Istio 1.3)",
            &self.root_expiry_timestamp,
        );

        server.register(
            "csr_sign_err_count",
            "Signing requests that failed",
            self.sign_errors.clone(),
        );
    }

    /// Registers Citadel's metrics for ServiceAccount Secrets.
    fn register_accounts(&self, accounts: &mut Registry) {
        let mut add =
            |name: &str, help: &str, metric: &Number| accounts.register(name, help, metric.clone());
        add(
            "secret_created_count",
            "ServiceAccount Secrets created",
            &self.secrets_created,
        );
        add(
            "secret_refreshed_count",
            "ServiceAccount Secrets renewed",
            &self.secrets_refreshed,
        );
        add(
            "secret_removed_count",
            "ServiceAccount Secrets deleted",
            &self.secrets_deleted,
        );
        add(
            "secret_failed_count",
            "Failed updates of ServiceAccount Secrets",
            &self.secrets_failed,
        );

        add(
            "svc_acc_created_cert_count",
            "Secrets created for new ServiceAccounts",
            &self.accounts_created,
        );
        add(
            "svc_acc_deleted_cert_count",
            "Secrets deleted with their ServiceAccount",
            &self.accounts_deleted,
        );
        add(
            "secret_deleted_cert_count",
            "Secrets re-created after their deletion",
            &self.secrets_recreated,
        );

        add(
            "csr_err_count",
            "Secrets without a key or valid names",
            &self.secret_request_errors,
        );
        accounts.register(
            "csr_sign_err_count",
            "Secrets whose signing failed",
            self.secret_sign_errors.clone(),
        );
    }

    /// Registers the metrics that Citadel does not have.
    fn register_own(&self, own: &mut Registry) {
        let mut add =
            |name: &str, help: &str, metric: &Number| own.register(name, help, metric.clone());
        add(
            "leader",
            "1 if this process writes Secrets and ConfigMaps",
            &self.is_leader,
        );
        add(
            "waiting",
            "1 while this process has no signing certificate for the published roots",
            &self.is_waiting,
        );
        add(
            "trust_problem",
            "1 if a signing certificate is refused or revoked, or a list or root needs attention; \
             the log has the reason",
            &self.has_problem,
        );

        add(
            "root_lifetime_seconds",
            "Lifetime of the root certificate",
            &self.root_lifetime,
        );
        add(
            "chain_lifetime_seconds",
            "Lifetime of the certificate of the chain that expires first",
            &self.chain_lifetime,
        );

        add(
            "host_certificate_count",
            "Host certificates issued",
            &self.host_certificates,
        );
        add(
            "host_certificate_failed_count",
            "Failed updates of host certificates",
            &self.host_certificates_failed,
        );

        self.pod_certificates
            .register(own.sub_registry_with_prefix("pod_certificate"));
    }

    /// Sets the expiry and lifetime metrics for the first root and the chain. The seconds until
    /// expiry become negative once it has passed.
    pub fn set_expiry(&self, authority: &Authority, now: OffsetDateTime) {
        let root_expiry = authority
            .roots()
            .iter()
            .next()
            .map_or(now, |root| root.not_after);
        let chain_expiry = authority.expires_at();
        self.root_expiry_timestamp.set(root_expiry.unix_timestamp());
        self.root_expiry_seconds
            .set((root_expiry - now).whole_seconds());
        self.chain_expiry_timestamp
            .set(chain_expiry.unix_timestamp());
        self.chain_expiry_seconds
            .set((chain_expiry - now).whole_seconds());

        let lifetime = |certificate: &ParsedCertificate| {
            (certificate.not_after - certificate.not_before).whole_seconds()
        };
        self.root_lifetime
            .set(authority.roots().iter().next().map_or(0, lifetime));
        let first_to_expire = authority
            .chain()
            .iter()
            .chain(authority.roots().iter())
            .find(|link| link.not_after == chain_expiry);
        self.chain_lifetime
            .set(lifetime(first_to_expire.unwrap_or(authority.signer())));
    }

    pub fn count_sign_error(&self, error: &IssueError) {
        if matches!(error, IssueError::Csr(_)) {
            self.csr_parsing_errors.inc();
        }
        self.sign_errors
            .get_or_create(&ErrorLabel {
                error: error.label(),
            })
            .inc();
    }

    pub fn count_hosts(&self, done: &ReconcileSummary) {
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        self.host_certificates
            .inc_by(count(done.created + done.refreshed));
        self.host_certificates_failed
            .inc_by(count(done.failed.len()));
    }

    /// Adds one reconciliation of ServiceAccount Secrets to the counters.
    pub fn count_accounts(&self, done: &ReconcileSummary, causes: SecretChangeCauses) {
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        self.secrets_created.inc_by(count(done.created));

        // Citadel's metrics have no separate counter for a Secret that only got new roots.
        self.secrets_refreshed
            .inc_by(count(done.refreshed + done.roots_updated));
        self.secrets_deleted.inc_by(count(done.deleted));
        self.secrets_failed.inc_by(count(done.failed.len()));

        self.accounts_created.inc_by(count(causes.account_created));
        self.accounts_deleted.inc_by(count(causes.account_deleted));
        self.secrets_recreated.inc_by(count(causes.secret_deleted));

        for (_, error) in &done.failed {
            match error {
                SecretUpdateError::Issue(error) => {
                    let labels = ErrorLabel {
                        error: error.label(),
                    };
                    self.secret_sign_errors.get_or_create(&labels).inc();
                }
                SecretUpdateError::Key(_) | SecretUpdateError::Identity(_) => {
                    self.secret_request_errors.inc();
                }
                // These are not failures to issue, so only `secrets_failed` counts them.
                SecretUpdateError::Store(_)
                | SecretUpdateError::Unmanaged(_)
                | SecretUpdateError::Contested(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
