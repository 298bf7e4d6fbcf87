//! Runs the credential plugin of a kubeconfig (`exec`).
//!
//! Its arguments, variables and standard output can be secrets, so errors contain none of them.

use std::io::{self, IsTerminal};
use std::process::{Command, Stdio};

use data_encoding::BASE64;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use portcullis_base::clock::Timestamp;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{ApiError, kubeconfig};

/// Replaces the plugin of `user` with the credentials that it returns, and returns their expiry.
/// Blocks until the plugin exits.
pub(super) fn log_in(user: &mut AuthInfo) -> Result<Option<Timestamp>, ApiError> {
    let Some(exec) = user.exec.take() else {
        return Ok(None);
    };
    // kubectl prefers all other credentials to a plugin.
    if has_credentials(user) {
        return Ok(None);
    }
    let Some(program) = &exec.command else {
        return Err(ApiError::credentials("`exec` has no `command`"));
    };

    let output = command(program, &exec).output().map_err(|error| {
        // A command that cannot be started may be a whole command line.
        let name = program
            .split([' ', '\t', '\n', '='])
            .next()
            .unwrap_or_default();
        let omitted = if name == program { "" } else { "…" };
        ApiError::Credentials(format!(
            "cannot start the credential plugin {name}{omitted}: {error}"
        ))
    })?;
    let printed = Zeroizing::new(output.stdout);
    if !output.status.success() {
        let message = format!("the credential plugin {program} failed ({})", output.status);
        return Err(ApiError::Credentials(message));
    }

    apply_output(&printed, user).map_err(|problem| {
        ApiError::Credentials(format!(
            "the credential plugin {program} returned {problem}"
        ))
    })
}

fn has_credentials(user: &AuthInfo) -> bool {
    user.token.is_some()
        || user.token_file.is_some()
        || user.username.is_some()
        || user.auth_provider.is_some()
        || user.client_certificate.is_some()
        || user.client_certificate_data.is_some()
}

fn command(program: &str, exec: &ExecConfig) -> Command {
    let mut command = Command::new(program);
    command.args(exec.args.iter().flatten());
    for variable in exec.env.iter().flatten() {
        if let Some(name) = variable.get("name") {
            command.env(name, variable.get("value").map_or("", String::as_str));
        }
    }

    // Plugins write their prompts and login URLs to standard error.
    command.stderr(Stdio::inherit());
    let is_interactive =
        exec.interactive_mode != Some(ExecInteractiveMode::Never) && io::stdin().is_terminal();
    if is_interactive {
        command.stdin(Stdio::inherit());
    }

    let mut spec = json!({ "interactive": is_interactive });
    if let Some(cluster) = &exec.cluster {
        spec["cluster"] = json!(cluster);
    }
    let request = json!({ "kind": "ExecCredential", "apiVersion": exec.api_version, "spec": spec });
    command.env("KUBERNETES_EXEC_INFO", request.to_string());
    command
}

/// Copies the credentials of an `ExecCredential` to `user`, and returns their expiry.
fn apply_output(output: &[u8], user: &mut AuthInfo) -> Result<Option<Timestamp>, &'static str> {
    let mut credential: Value = serde_saphyr::from_slice(output).map_err(|_| "invalid JSON")?;
    kubeconfig::normalize(&mut credential);
    let field = |name: &str| credential["status"][name].as_str();
    let encoded = |name: &str| field(name).map(|pem| BASE64.encode(pem.as_bytes()));

    user.token = field("token").map(Into::into);
    user.client_certificate_data = encoded("clientCertificateData");
    user.client_key_data = encoded("clientKeyData").map(Into::into);
    if !has_credentials(user) {
        return Err("no ExecCredential with a token or a certificate");
    }

    field("expirationTimestamp")
        .map(|time| Timestamp::from_rfc3339(time).ok_or("an invalid `expirationTimestamp`"))
        .transpose()
}
