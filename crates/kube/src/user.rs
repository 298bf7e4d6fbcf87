//! The client of a command, with the kubeconfig of its user and the flags of kubectl.

use std::path::PathBuf;

use kube::Config;
use kube::config::{AuthInfo, KubeConfigOptions};

use super::credentials::{configure, default_kubeconfigs, merge};
use super::{Api, ApiError};

/// The flags of kubectl. Each one replaces the same field of the kubeconfig.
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

/// Like kubectl, prefers a kubeconfig to the ServiceAccount of a pod. Does not connect yet.
///
/// # Errors
/// The credentials are missing or invalid.
pub async fn connect_as_user(overrides: Overrides) -> Result<Api, ApiError> {
    let mut config = load_config(&overrides).await?;

    if let Some(server) = overrides.server {
        config.cluster_url = server;
    }
    // A token replaces all other credentials, so it must be set before the impersonation.
    if let Some(token) = overrides.token {
        config.auth_info = AuthInfo {
            token: Some(token.into()),
            ..AuthInfo::default()
        };
    }
    if let Some(file) = overrides.certificate_authority {
        config.root_cert = None;
        config.root_cert_file = Some(file);
    }
    if let Some(user) = overrides.impersonated_user {
        config.auth_info.impersonate = Some(user);
    }
    if !overrides.impersonated_groups.is_empty() {
        config.auth_info.impersonate_groups = Some(overrides.impersonated_groups);
    }
    config.accept_invalid_certs |= overrides.skips_verification;

    Api::new(config)
}

/// Uses the first of a kubeconfig, `--server` alone, and the ServiceAccount of the pod.
async fn load_config(overrides: &Overrides) -> Result<Config, ApiError> {
    let paths = match &overrides.kubeconfig {
        Some(path) => vec![path.clone()],
        None => default_kubeconfigs()
            .into_iter()
            .filter(|path| path.exists())
            .collect(),
    };
    if !paths.is_empty() {
        let options = KubeConfigOptions {
            context: overrides.context.clone(),
            cluster: overrides.cluster.clone(),
            user: overrides.user.clone(),
        };
        return configure(merge(&paths)?, &options).await;
    }

    if let Some(server) = &overrides.server {
        return Ok(Config::new(server.clone()));
    }
    Config::incluster().map_err(|_| {
        ApiError::Credentials(
            "there is no kubeconfig: set KUBECONFIG, or use --kubeconfig FILE".into(),
        )
    })
}
