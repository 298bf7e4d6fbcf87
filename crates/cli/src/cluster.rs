//! Queries a gateway's replicas in a cluster through port forwarding
//! (`docs/adr/0073-a-kubectl-plugin.md`).

pub mod aspects;
pub mod comparison;
pub mod pods;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use portcullis_daemon::runtime;
use portcullis_kube::{Api, ApiError, Overrides, connect_as_user};
use portcullis_settings::value::parse_duration_up_to;
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use self::pods::Replica;
use super::admin::{AdminError, exchange, retry_until_pod};

/// The number of replicas that are queried concurrently.
pub const CONCURRENT: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Clone, Default)]
#[command(next_help_heading = "Cluster options")]
pub struct ClusterArgs {
    /// Query all replicas in the current kubeconfig cluster, or in the named cluster; implied by
    /// the flags below
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    #[arg(overrides_with = "cluster")]
    cluster: Option<String>,
    /// Namespace of the gateway's pods [default: any]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    #[arg(short = 'A', long, hide = true, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Label selector for the gateway's pods, if the cluster has several gateways
    #[arg(short = 'l', long, value_name = "LABELS")]
    selector: Option<String>,
    /// Kubeconfig file [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use. These kubectl flags also work: --as, --as-group, --user, --token,
    /// --server, --certificate-authority, --insecure-skip-tls-verify
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// How long to wait for each replica to respond [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    request_timeout: Option<Duration>,
    #[arg(long = "as", hide = true)]
    as_user: Option<String>,
    #[arg(long, hide = true)]
    as_group: Vec<String>,
    #[arg(long, hide = true)]
    user: Option<String>,
    #[arg(long, hide = true)]
    token: Option<String>,
    #[arg(short, long, hide = true)]
    server: Option<http::Uri>,
    #[arg(long, hide = true)]
    certificate_authority: Option<PathBuf>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure_skip_tls_verify: Option<bool>,
}

/// Hides the token.
impl std::fmt::Debug for ClusterArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterArgs").finish_non_exhaustive()
    }
}

impl ClusterArgs {
    pub fn is_used(&self) -> bool {
        let names = [
            &self.cluster,
            &self.namespace,
            &self.selector,
            &self.context,
            &self.as_user,
            &self.user,
        ];
        names.iter().any(|name| name.is_some())
            || self.all_namespaces
            || self.kubeconfig.is_some()
            || self.server.is_some()
    }
}

pub fn duration(text: &str) -> Result<Duration, &'static str> {
    parse_duration_up_to(text, Duration::from_secs(7 * 24 * 3600))
        .ok_or("expected a duration such as 30s or 2m")
}

/// A connection to the API server as the user, and the selection of the gateway's pods.
pub struct ClusterClient {
    runtime: Runtime,
    pub api: Api,
    /// The namespace of the gateway's pods, or `None` for any.
    pub namespace: Option<String>,
    selector: Option<String>,
    timeout: Duration,
}

/// The reason why a replica has not responded.
pub type NoAnswer = String;

impl ClusterClient {
    /// Connects to the API server with the user's kubeconfig and the flags of kubectl.
    pub fn connect(args: &ClusterArgs) -> anyhow::Result<Self> {
        let args = args.clone();
        let overrides = Overrides {
            kubeconfig: args.kubeconfig,
            context: args.context,
            // A bare `--cluster` selects cluster mode without naming a kubeconfig cluster.
            cluster: args.cluster.filter(|name| !name.is_empty()),
            user: args.user,
            server: args.server,
            token: args.token,
            certificate_authority: args.certificate_authority,
            skips_verification: args.insecure_skip_tls_verify == Some(true),
            impersonated_user: args.as_user,
            impersonated_groups: args.as_group,
        };
        let runtime = runtime::current_thread()?;
        let api = runtime.block_on(connect_as_user(overrides))?;

        let timeout = match args.request_timeout {
            None => TIMEOUT,
            // For kubectl, 0 means no limit.
            Some(Duration::ZERO) => Duration::MAX,
            Some(time) => time,
        };
        Ok(Self {
            runtime,
            api,
            namespace: args.namespace,
            selector: args.selector,
            timeout,
        })
    }

    pub fn run<T>(&self, task: impl Future<Output = T>) -> T {
        self.runtime.block_on(task)
    }

    /// Fetches the JSON document at `path` from the admin port of `replica`. The inner error
    /// affects only this replica.
    ///
    /// # Errors
    /// No replica can respond, because a permission is missing or an argument is invalid.
    pub async fn get<T: DeserializeOwned>(
        &self,
        replica: &Replica,
        path: &str,
    ) -> anyhow::Result<Result<T, NoAnswer>> {
        if let Some(phase) = &replica.not_running {
            return Ok(Err(format!("the pod is {phase}")));
        }

        let attempt = async || {
            let (stream, failure) = self
                .api
                .forward_port(&replica.pod, replica.admin_port)
                .await?;
            // If port forwarding fails, its error is more useful than the error from the broken
            // HTTP exchange.
            tokio::select! {
                biased;
                Some(failure) = failure => Err(ForwardError::Port(failure)),
                reply = exchange(stream, "localhost", path) => reply.map_err(ForwardError::Port),
            }
        };
        let reply = timeout(
            self.timeout,
            retry_until_pod(Some(&replica.pod.name), attempt),
        )
        .await;
        let Ok(reply) = reply else {
            return Ok(Err(format!("no response within {:?}", self.timeout)));
        };

        let why = match reply {
            Ok(Some(reply)) => match reply.json("") {
                Ok(answer) => return Ok(Ok(answer)),
                // A malformed response or a start affects only this replica. Any other error means
                // that the request itself is invalid.
                Err(AdminError::Answer { problem, .. }) => {
                    format!("unexpected response: {problem}")
                }
                Err(AdminError::Starting(why)) => why,
                Err(usage) => bail!(usage),
            },
            // Each attempt reached a pod with another name, so its response would be attributed to
            // the wrong replica.
            Ok(None) => "another pod answers on its admin port".into(),
            Err(ForwardError::Api(ApiError::Refused {
                code: 403, message, ..
            })) => bail!(
                "this command requires the verbs get and create on pods/portforward in namespace \
                 {}: {message}",
                replica.pod.namespace
            ),
            Err(ForwardError::Api(error)) => error.to_string(),
            Err(ForwardError::Port(error)) => format!("port {}: {error}", replica.admin_port),
        };
        Ok(Err(why))
    }
}

enum ForwardError {
    Api(ApiError),
    Port(String),
}

impl From<ApiError> for ForwardError {
    fn from(error: ApiError) -> Self {
        Self::Api(error)
    }
}
