//! `portcullis certs wait`: waits until all replicas serve the certificate that a Secret has now.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use aws_lc_rs::digest::{SHA256, digest};
use clap::Args;
use data_encoding::{BASE64, HEXLOWER};
use futures_util::{StreamExt, TryStreamExt, stream};
use portcullis_admin::api::certificates::CertificateJson;
use portcullis_admin::api::{CertificatesResponse, DiagnosticsResponse};
use portcullis_base::diagnostics::json::DiagnosticJson;
use portcullis_base::diagnostics::{Reason, Severity};
use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_kube::{ApiError, ApiObject, Collection};
use tokio::time::{Instant, sleep};

use crate::admin::encoded;
use crate::cluster::pods::Replica;
use crate::cluster::{CONCURRENT, ClusterArgs, ClusterClient, duration};
use crate::output::EscapedText;
use crate::tickets::secret_name;

const INTERVAL: Duration = Duration::from_millis(500);
/// A failure only counts after this long, because the replica may still be reporting on the
/// Secret's previous content.
const GRACE: Duration = Duration::from_secs(3);

/// Wait until every ready replica in a cluster serves a Secret's certificate
///
/// Exits with 1 if no replica is ready, or if a replica doesn't respond, holds the certificate, or
/// doesn't serve it in time.
#[derive(Args, Clone, Debug)]
pub struct WaitArgs {
    /// The Secret, as NAMESPACE/NAME or just NAME. A bare name is looked up in the namespace from
    /// -n or the context, and the gateway can then be in any namespace
    secret: String,
    /// How long to wait
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// One replica's progress toward serving the new certificate.
#[derive(Debug, PartialEq, Eq)]
enum ReplicaProgress {
    /// The replica serves the certificate, which has this serial number.
    Serves(String),
    /// The replica may still catch up.
    Behind(String),
    /// The replica does not respond, or will not serve the certificate.
    Failed(String),
}

struct SecretCertificates {
    secret: ObjectName,
    /// The fingerprints of all certificates in the Secret, because the gateway sorts a chain.
    fingerprints: Vec<String>,
}

impl WaitArgs {
    /// Resolves the Secret's name as kubectl would, and waits for the replicas.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let mut cluster = ClusterClient::connect(&self.cluster)?;

        // With `-n`, `secret/NAME` is kubectl's notation, and `secret` is not a namespace.
        let name = match self.secret.strip_prefix("secret/") {
            Some(name) if cluster.namespace.is_some() => name,
            _ => &self.secret,
        };
        let full = if name.contains('/') {
            name.to_owned()
        } else {
            // `-n` is then the Secret's namespace, so the gateway's pods are searched in all
            // namespaces.
            let namespace = cluster.namespace.take();
            format!(
                "{}/{name}",
                namespace
                    .as_deref()
                    .unwrap_or(cluster.api.client().default_namespace())
            )
        };

        let secret =
            secret_name(&full).map_err(|why| anyhow::anyhow!("invalid Secret {full}: {why}"))?;
        cluster.run(self.wait(&cluster, secret))
    }

    /// Polls until all replicas serve the certificate, one fails for too long, or the time is up.
    async fn wait(&self, cluster: &ClusterClient, secret: ObjectName) -> anyhow::Result<ExitCode> {
        let started = Instant::now();
        let mut failing = BTreeMap::new();
        loop {
            // The Secret is read on every poll, because it may change again.
            let wanted = SecretCertificates::read(cluster, &secret).await?;
            let all = wanted.progress_of_all(cluster).await?;
            let serving = count_serving(&all);
            let Some(first) = all.values().next() else {
                bail!("no replica is ready: see kubectl portcullis status")
            };

            if let ReplicaProgress::Serves(serial) = first
                && serving == all.len()
            {
                let replicas = if serving == 1 {
                    "The ready replica serves".into()
                } else {
                    format!("All {serving} ready replicas serve")
                };
                outln!("{replicas} certificate {serial} of Secret {secret}.");
                return Ok(ExitCode::SUCCESS);
            }

            // A replica that recovers loses its entry, so its grace period starts again.
            failing.retain(|pod, _| matches!(all.get(pod), Some(ReplicaProgress::Failed(_))));
            for (pod, progress) in &all {
                if let ReplicaProgress::Failed(_) = progress {
                    failing.entry(pod.clone()).or_insert_with(Instant::now);
                }
            }

            // A failure only counts after `GRACE`, because the replica may still be reporting on
            // the Secret's previous content.
            if started.elapsed() >= self.timeout
                || failing.values().any(|since| since.elapsed() >= GRACE)
            {
                describe_failure(&all, &secret).print_to_stderr();
                return Ok(ExitCode::FAILURE);
            }
            sleep(INTERVAL).await;
        }
    }
}

type ProgressByPod = BTreeMap<ObjectName, ReplicaProgress>;

fn count_serving(all: &ProgressByPod) -> usize {
    all.values()
        .filter(|progress| matches!(progress, ReplicaProgress::Serves(_)))
        .count()
}

fn describe_failure(all: &ProgressByPod, secret: &ObjectName) -> EscapedText {
    let mut text = EscapedText::from_line(format!(
        "error: {} of {} ready replicas serve the certificate of Secret {secret}",
        count_serving(all),
        all.len()
    ));
    for (pod, progress) in all {
        if let ReplicaProgress::Behind(why) | ReplicaProgress::Failed(why) = progress {
            text.line(format_args!("  {pod} {why}"));
        }
    }
    text
}

impl SecretCertificates {
    /// Reads the certificates that `secret` currently contains from the API server.
    async fn read(cluster: &ClusterClient, secret: &ObjectName) -> anyhow::Result<Self> {
        let path = Collection::new(&["v1"], "secrets")
            .in_namespace(&secret.namespace)
            .path_of(&secret.name);
        let text = match cluster.api.get(&path).await {
            Err(ApiError::Refused { code: 404, .. }) => {
                bail!("Secret {secret} does not exist: check its namespace (-n)")
            }
            Err(ApiError::Refused {
                code: 403, message, ..
            }) => {
                bail!(
                    "this command requires the verb get on secrets in namespace {}: {message}",
                    secret.namespace
                )
            }
            text => text?,
        };

        let object = ApiObject::parse(&text)?;
        let chain = object
            .document
            .text_at(["data", "tls.crt"])
            .and_then(|text| BASE64.decode(text.as_bytes()).ok());
        let chain = chain
            .and_then(|text| pem::certificates(&text).ok())
            .filter(|chain| !chain.is_empty());
        let chain = chain
            .with_context(|| format!("tls.crt of Secret {secret} has no certificate in PEM"))?;

        let fingerprints = chain
            .iter()
            .map(|der| HEXLOWER.encode(digest(&SHA256, der).as_ref()))
            .collect();
        Ok(Self {
            secret: secret.clone(),
            fingerprints,
        })
    }

    /// Queries every ready replica.
    async fn progress_of_all(&self, cluster: &ClusterClient) -> anyhow::Result<ProgressByPod> {
        let replicas = cluster.replicas().await?;
        let ready = replicas.into_iter().filter(|replica| replica.is_ready);
        let all = stream::iter(ready).map(async |replica| {
            let progress = self.progress(cluster, &replica).await?;
            Ok((replica.pod, progress))
        });
        all.buffered(CONCURRENT).try_collect().await
    }

    async fn progress(
        &self,
        cluster: &ClusterClient,
        replica: &Replica,
    ) -> anyhow::Result<ReplicaProgress> {
        let name = encoded(&self.secret.to_string());
        let path = format!("/api/v1/certificates?secret={name}");
        let certificates = cluster.get(replica, &path);
        let diagnostics = cluster.get(replica, "/api/v1/diagnostics");
        Ok(match tokio::try_join!(certificates, diagnostics)? {
            (Ok(certificates), Ok(diagnostics)) => {
                self.assess_progress(&certificates, &diagnostics)
            }
            (Err(why), _) | (_, Err(why)) => ReplicaProgress::Failed(format!("is silent: {why}")),
        })
    }

    /// Derives the progress of a replica from its lists of certificates and diagnostics.
    fn assess_progress(
        &self,
        certificates: &CertificatesResponse,
        diagnostics: &DiagnosticsResponse,
    ) -> ReplicaProgress {
        let name = self.secret.to_string();
        let served: Vec<_> = certificates
            .certificates
            .iter()
            .filter(|row| row.secret.as_ref() == Some(&name))
            .collect();
        let is_new = |row: &CertificateJson| self.fingerprints.contains(&row.fingerprint);
        let names_secret = |diagnostic: &&DiagnosticJson| {
            let mut words = diagnostic.message.split_whitespace();
            words.any(|word| word.trim_end_matches([':', ';', ',', '.']) == name)
        };
        let mut about = diagnostics.diagnostics.iter().filter(names_secret);

        // With TLS passthrough the backend presents the certificate, so the replica never will.
        // `all` is also true for no rows, which only means that no host uses the Secret yet.
        if !served.is_empty() && served.iter().all(|row| row.passed_through) {
            return ReplicaProgress::Failed(
                "passes TLS through to the backends of its hosts: rotate the certificate there"
                    .into(),
            );
        }

        // A held certificate failed the gateway's checks, so the previous one stays in use and
        // waiting would not help.
        if let Some(reason) = served.iter().find_map(|row| row.held.as_deref()) {
            // Prefer the diagnostic that explains the hold to any other about the Secret.
            let details = about
                .min_by_key(|diagnostic| diagnostic.reason != reason)
                .map(|diagnostic| format!(": {}", diagnostic.message));
            return ReplicaProgress::Failed(format!(
                "holds it back ({reason}){}",
                details.unwrap_or_default()
            ));
        }

        // Every host that uses the Secret must have the new certificate, and there must be at least
        // one such host.
        let old = served.iter().copied().find(|row| !is_new(row));
        if old.is_none()
            && let Some(new) = served.first()
        {
            return ReplicaProgress::Serves(new.serial.clone());
        }

        // The Secret exists, so a replica that cannot find it is only behind.
        let error = about.find(|found| {
            found.severity == Severity::Error && found.reason != Reason::SecretNotFound.as_str()
        });
        if let Some(error) = error {
            return ReplicaProgress::Failed(format!(
                "does not use it ({}): {}",
                error.reason, error.message
            ));
        }
        ReplicaProgress::Behind(match old {
            Some(old) => format!("still serves certificate {}", old.serial),
            None => "serves it for no host: check that an Ingress or Gateway names it".into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fields::decoded;

    #[test]
    fn each_host_must_have_the_new_certificate() {
        let wanted = SecretCertificates {
            secret: ObjectName::new("shop", "tls"),
            fingerprints: vec!["new".into()],
        };
        let judge = |certificates: Value, diagnostics: Value| {
            wanted.assess_progress(
                &decoded(json!({ "certificates": certificates })),
                &decoded(json!({ "diagnostics": diagnostics })),
            )
        };
        let served = |it, held: Option<&str>| json!({ "secret": "shop/tls", "fingerprint": it, "serial": it, "held": held });
        let error = |secret| json!({ "severity": "error", "reason": "KeyMismatch", "message": format!("Secret {secret}: no") });
        let (new, old) = (served("new", None), served("old", None));

        assert_eq!(
            judge(json!([new]), json!([error("shop/tls")])),
            ReplicaProgress::Serves("new".into())
        );
        let behind = ReplicaProgress::Behind("still serves certificate old".into());
        assert_eq!(
            judge(json!([new, old]), json!([error("shop/tls-2")])),
            behind
        );
        let held =
            ReplicaProgress::Failed("holds it back (KeyMismatch): Secret shop/tls: no".into());
        assert_eq!(
            judge(
                json!([new, served("old", Some("KeyMismatch"))]),
                json!([error("shop/tls")])
            ),
            held
        );
        assert!(matches!(
            judge(json!([]), json!([error("shop/tls")])),
            ReplicaProgress::Failed(_)
        ));
        let passed = json!({ "secret": "shop/tls", "fingerprint": "new", "passed_through": true });
        assert!(matches!(
            judge(json!([passed]), json!([])),
            ReplicaProgress::Failed(_)
        ));
        assert!(matches!(
            judge(
                json!([{ "secret": "shop/copy", "fingerprint": "new" }]),
                json!([])
            ),
            ReplicaProgress::Behind(_)
        ));
    }
}
