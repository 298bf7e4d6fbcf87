//! Turns kubeconfig files into a client configuration. `kube` decodes and merges them.
//!
//! Errors name files, entries and fields. They never quote a value, not even a path, because a
//! private key may have been pasted into `client-key` instead of `client-key-data`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use http::Uri;
use kube::Config;
use kube::config::{AuthInfo, Cluster, Context, ExecAuthCluster, KubeConfigOptions, Kubeconfig};
use portcullis_base::text;
use serde_json::Value;
use serde_saphyr::options::DuplicateKeyPolicy;
use zeroize::Zeroizing;

use super::tls::data_or_file;
use super::{ApiError, proxy, verifier};

/// The location of the kubeconfig.
pub(super) enum KubeconfigLocation {
    /// A file that must exist.
    File(PathBuf),
    /// The files listed in `$KUBECONFIG`. Missing ones are skipped.
    List(Vec<PathBuf>),
}

impl KubeconfigLocation {
    /// Selects `file`, or else `$KUBECONFIG`, or else `~/.kube/config`.
    pub fn new(file: Option<&Path>) -> Self {
        if let Some(file) = file {
            return Self::File(file.to_owned());
        }
        if let Some(list) = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty()) {
            return Self::List(std::env::split_paths(&list).collect());
        }
        let default = std::env::home_dir().map(|home| home.join(".kube/config"));
        Self::List(default.into_iter().collect())
    }

    pub fn paths(&self) -> &[PathBuf] {
        match self {
            Self::File(path) => std::slice::from_ref(path),
            Self::List(paths) => paths,
        }
    }

    /// Reads and merges the files. The first one that defines a name wins.
    pub fn read(&self) -> Result<Kubeconfig, ApiError> {
        let skips_missing = matches!(self, Self::List(_));
        let mut merged = Kubeconfig::default();
        for path in self.paths() {
            let text = match text::read_to_string(path) {
                Ok(text) => Zeroizing::new(text),
                Err(error) if skips_missing && error.kind() == ErrorKind::NotFound => continue,
                Err(error) => {
                    let message = format!("cannot read {}: {error}", file_label(path));
                    return Err(ApiError::Credentials(message));
                }
            };

            for mut document in parse(&text, path)? {
                resolve_paths(&mut document, path.parent().unwrap_or(path));
                merged = merged.merge(document).map_err(|_| {
                    invalid_file(path, "has another `kind` or `apiVersion` than the rest")
                })?;
            }
        }
        Ok(merged)
    }
}

/// Describes a kubeconfig path for an error message. Pipelines sometimes pass the contents in place
/// of the path, and those must not be quoted. They are longer than a usual path, or have a colon
/// after each key.
fn file_label(path: &Path) -> String {
    let path = path.to_string_lossy();
    if path.len() > 200 || path.contains([':', '\n']) {
        return "the kubeconfig (expected a path, not the contents)".into();
    }
    format!("the kubeconfig {path}")
}

fn invalid_file(path: &Path, problem: &str) -> ApiError {
    ApiError::Credentials(format!("{} {problem}", path.display()))
}

/// Parses the documents of one file. `Kubeconfig::from_yaml` rejects the `config: null` that gcloud
/// leaves behind, and takes an empty string for a value.
fn parse(text: &str, path: &Path) -> Result<Vec<Kubeconfig>, ApiError> {
    let mut options = serde_saphyr::Options::default();
    options.duplicate_keys = DuplicateKeyPolicy::LastWins;
    options.emit_comments = false;

    let contents = serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let line = error.location().map_or(0, |location| location.line());
        invalid_file(path, &format!("is not valid YAML (line {line})"))
    })?;

    let mut documents = Vec::new();
    for mut content in contents {
        normalize(&mut content);
        let document = serde_path_to_error::deserialize(content)
            .map_err(|error| invalid_file(path, &format!("has an invalid `{}`", error.path())))?;
        documents.push(document);
    }
    Ok(documents)
}

/// Removes null and empty fields, which Go does not distinguish from missing ones.
pub(super) fn normalize(value: &mut Value) {
    match value {
        // The contents of an extension are passed to plugins unchanged.
        Value::Object(fields) if fields.contains_key("extension") => {}
        Value::Object(fields) => {
            // `kube` requires these two fields, even if they are empty.
            let is_required = |name: &str| matches!(name, "name" | "cluster");
            fields.retain(|name, field| !field.is_null() && (field != "" || is_required(name)));
            for field in fields.values_mut() {
                normalize(field);
            }
        }
        Value::Array(items) => {
            for item in items {
                normalize(item);
            }
        }
        // No kubeconfig field is numeric, so a number is an unquoted string.
        Value::Number(number) => *value = number.to_string().into(),
        _ => {}
    }
}

/// Resolves relative paths against the `folder` of their kubeconfig.
fn resolve_paths(kubeconfig: &mut Kubeconfig, folder: &Path) {
    let resolve = |path: &mut Option<String>| {
        if let Some(path) = path {
            *path = folder.join(&*path).to_string_lossy().into_owned();
        }
    };

    for cluster in kubeconfig
        .clusters
        .iter_mut()
        .flat_map(|entry| &mut entry.cluster)
    {
        resolve(&mut cluster.certificate_authority);
    }
    for user in kubeconfig
        .auth_infos
        .iter_mut()
        .flat_map(|entry| &mut entry.auth_info)
    {
        resolve(&mut user.client_certificate);
        resolve(&mut user.client_key);
        resolve(&mut user.token_file);

        // A command without a slash is looked up in `PATH`.
        if let Some(exec) = &mut user.exec
            && exec.command.as_ref().is_some_and(|name| name.contains('/'))
        {
            resolve(&mut exec.command);
        }
    }
}

/// The cluster and the user of one context, before the files that they name are read.
pub(super) struct SelectedContext {
    pub cluster: Cluster,
    pub user: AuthInfo,
    namespace: Option<String>,
}

impl SelectedContext {
    /// Selects the cluster and user that `names` or the current context specify. Either may be
    /// missing, because flags can replace them.
    pub fn new(kubeconfig: Kubeconfig, names: KubeConfigOptions) -> Result<Self, ApiError> {
        let mut context = Context::default();
        if let Some(name) = names.context.or(kubeconfig.current_context) {
            let mut contexts = kubeconfig.contexts.into_iter();
            let Some(entry) = contexts.find(|entry| entry.name == name) else {
                let message = format!("the kubeconfig has no context {name:?}");
                return Err(ApiError::Credentials(message));
            };
            context = entry.context.unwrap_or_default();
        }

        let name = names.cluster.unwrap_or(context.cluster);
        let mut clusters = kubeconfig.clusters.into_iter();
        let cluster = clusters.find(|entry| entry.name == name);

        let name = names.user.or(context.user).unwrap_or_default();
        let mut users = kubeconfig.auth_infos.into_iter();
        let user = users.find(|entry| entry.name == name);

        Ok(Self {
            cluster: cluster.and_then(|entry| entry.cluster).unwrap_or_default(),
            user: user.and_then(|entry| entry.auth_info).unwrap_or_default(),
            namespace: context.namespace,
        })
    }

    /// Returns the credential files to watch. The CA file is not among them, because the verifier
    /// reloads it itself.
    pub fn credential_files(&self) -> impl Iterator<Item = PathBuf> {
        let user = &self.user;
        let paths = [&user.client_certificate, &user.client_key, &user.token_file];
        paths.into_iter().flatten().map(PathBuf::from)
    }

    /// Reads the CA and token files, and builds the client configuration.
    /// `Config::from_custom_kubeconfig` does not fit: it fails on an empty entry in `NO_PROXY`, and
    /// requires a context even if flags replace it.
    pub fn into_config(self) -> Result<Config, ApiError> {
        let Self {
            mut cluster,
            mut user,
            namespace,
        } = self;
        let Some(server) = &cluster.server else {
            return Err(ApiError::credentials(
                "no kubeconfig names a server: check KUBECONFIG or --kubeconfig, and the cluster \
                 of the current context",
            ));
        };

        let mut config = Config::new(server_url(server)?);
        config.proxy_url = proxy::choose(cluster.proxy_url.as_deref(), &config.cluster_url)?;

        let authority = data_or_file(
            "certificate-authority",
            cluster.certificate_authority_data.as_deref(),
            cluster.certificate_authority.as_deref(),
        )?;
        config.root_cert = authority.as_ref().map(|pem| verifier::certificates(pem));

        // The verifier reloads a CA file for each handshake, so that the CA can rotate. Inline data
        // takes precedence over the file.
        if cluster.certificate_authority_data.is_none() {
            config.root_cert_file = cluster.certificate_authority.take().map(PathBuf::from);
        }
        config.accept_invalid_certs = cluster.insecure_skip_tls_verify == Some(true);
        config.tls_server_name = cluster.tls_server_name.clone();

        // With `provideClusterInfo`, the plugin receives the cluster's settings, with the CA as
        // inline data.
        if let Some(exec) = &mut user.exec
            && exec.provide_cluster_info
        {
            cluster.certificate_authority_data = authority.map(|pem| BASE64.encode(&pem));
            exec.cluster = Some(ExecAuthCluster::try_from(&cluster).map_err(kube::Error::from)?);
        }

        // The token file is read here, to strip its trailing newline as kubectl does. An unreadable
        // file is left in the configuration for kube to handle.
        if let Some(path) = &user.token_file
            && let Ok(text) = text::read_to_string(path.as_ref())
        {
            user.token = Some(text.trim().into());
            user.token_file = None;
        }
        config.auth_info = user;

        if let Some(namespace) = namespace {
            config.default_namespace = namespace;
        }
        Ok(config)
    }
}

fn server_url(text: &str) -> Result<Uri, ApiError> {
    match text.parse::<Uri>() {
        Ok(url) if matches!(url.scheme_str(), Some("http" | "https")) => Ok(url),
        _ => Err(ApiError::credentials(
            "`server` is not a URL such as https://HOST:PORT",
        )),
    }
}

#[cfg(test)]
mod tests;
