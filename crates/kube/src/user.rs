//! The client for CLI commands, configured from the user's kubeconfig and kubectl's flags.

use std::path::PathBuf;

use kube::Config;
use kube::config::{AuthInfo, Cluster, KubeConfigOptions};

use super::kubeconfig::{KubeconfigLocation, SelectedContext};
use super::tls::data_or_file;
use super::{Api, ApiError, verifier};

/// The kubectl flags. Each one overrides the corresponding kubeconfig field.
#[derive(Default)]
pub struct Overrides {
    pub kubeconfig: Option<PathBuf>,
    pub context: Option<String>,
    pub cluster: Option<String>,
    pub user: Option<String>,
    pub server: Option<http::Uri>,
    pub token: Option<String>,
    pub certificate_authority: Option<PathBuf>,
    pub skips_verification: bool,
    pub impersonated_user: Option<String>,
    pub impersonated_groups: Vec<String>,
}

/// Creates a client. Like kubectl, it prefers a kubeconfig to the pod's ServiceAccount. Does not
/// connect yet.
///
/// # Errors
/// The credentials are missing or invalid.
pub async fn connect_as_user(overrides: Overrides) -> Result<Api, ApiError> {
    let location = KubeconfigLocation::new(overrides.kubeconfig.as_deref());
    Api::new(load_config(&location, &overrides)?)
}

/// Loads the kubeconfig and applies the flags. Uses the pod's ServiceAccount if there is neither a
/// kubeconfig nor `--server`.
pub(super) fn load_config(
    location: &KubeconfigLocation,
    overrides: &Overrides,
) -> Result<Config, ApiError> {
    let kubeconfig = location.read()?;
    let is_empty = kubeconfig.clusters.is_empty() && kubeconfig.contexts.is_empty();
    if is_empty && overrides.kubeconfig.is_none() && overrides.server.is_none() {
        return pod_config(overrides);
    }

    let names = KubeConfigOptions {
        context: overrides.context.clone(),
        cluster: overrides.cluster.clone(),
        user: overrides.user.clone(),
    };
    let mut selection = SelectedContext::new(kubeconfig, names)?;
    overrides.apply_to_cluster(&mut selection.cluster);
    overrides.apply_to_user(&mut selection.user);
    selection.into_config()
}

fn pod_config(overrides: &Overrides) -> Result<Config, ApiError> {
    let mut config = Config::incluster().map_err(|_| {
        ApiError::credentials("there is no kubeconfig: set KUBECONFIG, or use --kubeconfig FILE")
    })?;

    if overrides.replaces_trust() {
        let file = overrides.authority_file();
        let authority = data_or_file("certificate-authority", None, file.as_deref())?;
        config.root_cert = authority.map(|pem| verifier::certificates(&pem));
        config.root_cert_file = None;
        config.accept_invalid_certs = overrides.skips_verification;
    }
    overrides.apply_to_user(&mut config.auth_info);
    Ok(config)
}

impl Overrides {
    /// Returns whether `--certificate-authority` or `--insecure-skip-tls-verify` is set. Either
    /// flag replaces both corresponding kubeconfig settings.
    fn replaces_trust(&self) -> bool {
        self.skips_verification || self.certificate_authority.is_some()
    }

    fn authority_file(&self) -> Option<String> {
        Some(self.certificate_authority.as_ref()?.display().to_string())
    }

    fn apply_to_cluster(&self, cluster: &mut Cluster) {
        if let Some(server) = &self.server {
            cluster.server = Some(server.to_string());
            cluster.tls_server_name = None;
        }
        if self.replaces_trust() {
            cluster.certificate_authority = self.authority_file();
            cluster.certificate_authority_data = None;
            cluster.insecure_skip_tls_verify = Some(self.skips_verification);
        }
    }

    fn apply_to_user(&self, user: &mut AuthInfo) {
        // A token replaces all other credentials, so it must be set before the impersonation.
        if let Some(token) = &self.token {
            *user = AuthInfo {
                token: Some(token.as_str().into()),
                ..AuthInfo::default()
            };
        }
        if let Some(name) = &self.impersonated_user {
            user.impersonate = Some(name.clone());
        }
        if !self.impersonated_groups.is_empty() {
            user.impersonate_groups = Some(self.impersonated_groups.clone());
        }
    }
}
