//! Runs the credential plugin of a kubeconfig (`exec`). `kube` can run one too, but cannot kill
//! it, and does not return its client certificate.
//!
//! Its arguments, variables and standard output can be secrets, so errors contain none of them.

use std::io::{self, IsTerminal, Read};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use portcullis_base::clock::Timestamp;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{ApiError, kubeconfig};

/// The plugin timeout, which leaves time for a browser login.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long a request waits for a plugin, which then keeps running in the background. Callers give
/// up after 5 s or more, and would blame the API server.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Replaces the plugin in `user` with the credentials that it returns, and returns their expiry.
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

    // On a terminal, the plugin may wait for the user, who can also interrupt it.
    let timeout = if io::stdin().is_terminal() {
        Duration::MAX
    } else {
        TIMEOUT
    };
    let started = Instant::now();
    let expiry = wait_for_output(start(program, &exec)?, timeout).and_then(|printed| {
        apply_output(&printed, user).map_err(|problem| format!("returned {problem}"))
    });

    // A request waits only `MAX_WAIT` for the plugin. After that, the error would otherwise go
    // unreported.
    if let Err(problem) = &expiry
        && started.elapsed() >= MAX_WAIT
    {
        tracing::warn!("the credential plugin {program} {problem}");
    }
    expiry.map_err(|problem| {
        ApiError::Credentials(format!("the credential plugin {program} {problem}"))
    })
}

/// Returns the name of the plugin that [`log_in`] runs for `user`.
pub(super) fn program_name(user: &AuthInfo) -> Option<String> {
    let program = user.exec.as_ref()?.command.as_deref()?;
    (!has_credentials(user)).then(|| first_word(program))
}

/// Returns the error for a request that has waited [`MAX_WAIT`] for new credentials.
pub(super) fn timeout_error(name: Option<&str>) -> ApiError {
    let Some(name) = name else {
        return ApiError::credentials("the kubeconfig and its credentials are still being read");
    };
    ApiError::Credentials(format!(
        "the credential plugin {name} has not finished: check whether it waits for a login, or \
         cannot reach its server"
    ))
}

/// Shortens `program` for error messages. A command that has not been started may be a whole
/// command line with secrets.
fn first_word(program: &str) -> String {
    match program.split_once([' ', '\t', '\n', '=']) {
        Some((name, _)) => format!("{name}…"),
        None => program.to_owned(),
    }
}

fn start(program: &str, exec: &ExecConfig) -> Result<Child, ApiError> {
    command(program, exec).spawn().map_err(|error| {
        let name = first_word(program);
        let mut message = format!("cannot start the credential plugin {name}: {error}");
        if let Some(hint) = &exec.install_hint {
            message = format!("{message}. {}", hint.trim());
        }
        ApiError::Credentials(message)
    })
}

/// Returns the standard output of a plugin that succeeds, and kills one that takes too long.
fn wait_for_output(mut plugin: Child, timeout: Duration) -> Result<Zeroizing<Vec<u8>>, String> {
    // A thread reads the output, so that the plugin does not block on a full pipe.
    let output = plugin.stdout.take();
    let reader = thread::spawn(move || {
        let mut printed = Zeroizing::new(Vec::new());
        output?.read_to_end(&mut printed).ok()?;
        Some(printed)
    });

    let started = Instant::now();
    while started.elapsed() < timeout {
        match plugin
            .try_wait()
            .map_err(|error| format!("failed ({error})"))?
        {
            Some(status) if !status.success() => return Err(format!("failed ({status})")),
            Some(_) if reader.is_finished() => {
                return Ok(reader.join().ok().flatten().unwrap_or_default());
            }
            _ => thread::sleep(POLL_INTERVAL),
        }
    }

    let _ = plugin.kill();
    let _ = plugin.wait();
    Err(format!("did not finish within {} s", timeout.as_secs()))
}

fn has_credentials(user: &AuthInfo) -> bool {
    user.token.is_some()
        || user.token_file.is_some()
        || user.username.is_some()
        || user.auth_provider.is_some()
        || user.client_certificate.is_some()
        || user.client_certificate_data.is_some()
}

/// Builds the plugin's command, with the `ExecCredential` request in `KUBERNETES_EXEC_INFO` as
/// kubectl passes it.
fn command(program: &str, exec: &ExecConfig) -> Command {
    let mut command = Command::new(program);
    command.args(exec.args.iter().flatten());
    for variable in exec.env.iter().flatten() {
        if let Some(name) = variable.get("name") {
            command.env(name, variable.get("value").map_or("", String::as_str));
        }
    }

    // Plugins write their prompts and login URLs to standard error.
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit());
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

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Child {
        let exec = serde_json::from_value(json!({ "args": ["-c", script] })).unwrap();
        start("sh", &exec).unwrap()
    }

    #[test]
    fn a_plugin_that_hangs_is_killed() {
        for script in ["exec sleep 600", "exec sleep 600 >&-"] {
            let problem = wait_for_output(shell(script), Duration::from_secs(1)).unwrap_err();
            assert_eq!(problem, "did not finish within 1 s");
        }
    }

    #[test]
    fn a_slow_plugin_can_print_more_than_a_pipe_holds() {
        let printed = wait_for_output(shell("sleep 1; printf %0100000d 0"), TIMEOUT).unwrap();
        assert_eq!(printed.len(), 100_000);
    }

    #[test]
    fn a_missing_plugin_is_reported_with_its_hint() {
        let exec = serde_json::from_value(json!({ "installHint": "Install the SDK." })).unwrap();
        let error = start("/missing/plugin", &exec).unwrap_err();
        assert!(error.to_string().contains(". Install the SDK."), "{error}");
    }
}
