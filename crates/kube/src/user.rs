//! The client of a command, with the kubeconfig of its user and the flags of kubectl.

use std::path::PathBuf;

use kube::Config;
use kube::config::{AuthInfo, KubeConfigOptions};

use super::credentials::{configure, default_kubeconfigs, merge};
use super::{Api, ApiError};

/// Each field replaces that of the kubeconfig.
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
    let Overrides {
        kubeconfig,
        context,
        cluster,
        user,
        server,
        token,
        ..
    } = overrides;
    let existing = || {
        default_kubeconfigs()
            .into_iter()
            .filter(|path| path.exists())
            .collect()
    };
    let paths: Vec<_> = kubeconfig.map_or_else(existing, |path| vec![path]);
    let mut config = match &server {
        _ if !paths.is_empty() => {
            configure(
                merge(&paths)?,
                &KubeConfigOptions {
                    context,
                    cluster,
                    user,
                },
            )
            .await?
        }
        Some(server) => Config::new(server.clone()),
        None => Config::incluster().map_err(|_| {
            ApiError::Credentials(
                "there is no kubeconfig: set KUBECONFIG, or use --kubeconfig FILE".into(),
            )
        })?,
    };
    if let Some(server) = server {
        config.cluster_url = server;
    }
    if let Some(token) = token {
        config.auth_info = AuthInfo {
            token: Some(token.into()),
            ..AuthInfo::default()
        };
    }
    if let Some(file) = overrides.certificate_authority {
        (config.root_cert, config.root_cert_file) = (None, Some(file));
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
