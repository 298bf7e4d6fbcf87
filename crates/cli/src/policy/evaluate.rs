//! `portcullis policy evaluate`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use portcullis_snapshot::mesh::policies::{ConnectionAttributes, WorkloadPolicies};
use portcullis_tls::spiffe::{SpiffeError, SpiffeId};
use serde::Deserialize;
use serde_json::{Value, json};

use super::input::read_text;
use super::origin::PolicyOrigin;
use super::workload::WorkloadArgs;
use super::{PolicyInput, denials, print, print_json, report};
use crate::output::{EscapedText, OutputFormat, wrong_usage};

#[derive(Args, Debug)]
pub(super) struct EvaluateArgs {
    #[command(flatten)]
    input: PolicyInput,

    #[command(flatten)]
    workload: WorkloadArgs,

    /// The client's verified identity, as `spiffe://TRUST-DOMAIN/ns/NAMESPACE/sa/NAME`; the scheme
    /// is optional. Default: plaintext.
    #[arg(long, value_name = "IDENTITY", value_parser = identity)]
    principal: Option<SpiffeId>,

    /// Client address.
    #[arg(long, value_name = "IP", default_value_t = UNSPECIFIED)]
    source: IpAddr,

    /// Workload address.
    #[arg(long, value_name = "IP", default_value_t = UNSPECIFIED)]
    destination: IpAddr,

    /// Workload port.
    #[arg(long, value_name = "PORT", required_unless_present_any = ["connections", "ztunnel_log"])]
    port: Option<u16>,

    /// Evaluate connections from a file, or '-' for standard input, with one JSON object per line
    /// (principal, source, destination, port). Prints one JSON object per connection (allowed,
    /// policy, reason).
    #[arg(long, value_name = "FILE", conflicts_with_all = ["principal", "source", "destination", "port"])]
    connections: Option<PathBuf>,

    /// Find the policy behind each denial in a ztunnel log file, or '-' for standard input. The
    /// --file input must include the Pods.
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["workload", "labels", "principal", "source", "destination", "port", "connections"])]
    ztunnel_log: Option<PathBuf>,
}

/// The default for an address that is not given.
const UNSPECIFIED: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Evaluates one workload's policies for the connection in the flags, or for each connection in a
/// file, and prints the decisions.
pub(super) fn run(args: EvaluateArgs, output: OutputFormat) -> anyhow::Result<ExitCode> {
    if args.connections.as_deref() == Some(Path::new("-")) && args.input.is_stdin() {
        return Ok(wrong_usage(
            "policies and connections cannot both come from stdin",
        ));
    }

    // The log names each connection's pod, so no workload has to be selected.
    if let Some(log) = &args.ztunnel_log {
        if log == Path::new("-") && args.input.is_stdin() {
            return Ok(wrong_usage(
                "policies and the log cannot both come from stdin",
            ));
        }
        return denials::run(&args.input, log, output);
    }

    let documents = args.input.read(args.workload.default_namespace())?;
    let mesh = args.input.mesh();
    let compiled = documents.compile(&mesh);
    let workload = match args.workload.select(&documents, &mesh) {
        Ok(workload) => workload,
        Err(ambiguous) => return Ok(wrong_usage(&ambiguous)),
    };

    // Errors in policies affect the decisions, but not the exit code.
    let _ = report(&documents, &compiled);
    let policies = workload.policies(&documents, &compiled);

    // Without a name, the workload was derived from the policies, so the user is told which one it
    // is. If the input has no policy objects, there was nothing to derive it from.
    if workload.name.is_none() && documents.objects().next().is_some() {
        errln!("info: evaluated for {workload}, because --workload is not set");
    }

    if let Some(path) = &args.connections {
        return evaluate_lines(&policies, path);
    }

    let connection = ConnectionAttributes {
        principal: args.principal.as_ref(),
        source: args.source,
        destination: args.destination,
        // clap requires `--port` unless the connections come from a file or a log, which were
        // handled above.
        port: args.port.unwrap_or_default(),
    };
    let decision = policies.decide(&connection);

    // The name of a policy converted from PeerAuthentications doesn't say which of them requires
    // mTLS.
    let origin = decision.policy.and_then(|policy| {
        PolicyOrigin::find_peer_authentication(policy, &compiled, &workload, connection.port)
    });

    match output {
        OutputFormat::Text => print_decision(&policies, &connection, origin.as_ref())?,
        OutputFormat::Json => {
            let mut result = to_json(&policies, &connection);
            result["peer_authentication"] = json!(origin.map(|origin| origin.name));
            let acceptance = decision.policy.and_then(|it| compiled.acceptances.get(it));
            let warning = acceptance
                .filter(|it| it.reason.is_some())
                .map(|it| &it.message);
            result["warnings"] = json!(warning.as_slice());
            print_json(result, &documents, &compiled)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn to_json(policies: &WorkloadPolicies, connection: &ConnectionAttributes<'_>) -> Value {
    let mut result = json!(policies.decide(connection));
    let dry_run = policies.dry_run(connection).map(|(policy, matches)| {
json!({ "policy": policy.name.to_string(), "action": policy.action.as_str(), "matches": matches })
});
    result["dry_run"] = dry_run.collect();
    result
}

/// Prints the decision with its reason, and whether each dry-run policy matches.
fn print_decision(
    policies: &WorkloadPolicies,
    connection: &ConnectionAttributes<'_>,
    origin: Option<&PolicyOrigin>,
) -> anyhow::Result<()> {
    let decision = policies.decide(connection);
    let word = if decision.allowed {
        "allowed"
    } else {
        "denied"
    };
    let policy = decision.policy.map_or("none".into(), ToString::to_string);

    let mut text = EscapedText::from_line(word);
    text.line(format!("  policy: {policy}"));
    text.line(format!("  reason: {decision}"));
    if let Some(origin) = origin {
        text.line(format!("  from: {origin}"));
    }
    for (policy, matches) in policies.dry_run(connection) {
        let matches = if matches { "matches" } else { "does not match" };
        text.line(format!(
            "  dry run: {} {} {matches}",
            policy.action, policy.name
        ));
    }
    print(&text)
}

/// Prints one decision per line, in the order of the connections. Invalid lines are denied rather
/// than skipped, so that the output stays aligned with the input.
fn evaluate_lines(policies: &WorkloadPolicies, path: &Path) -> anyhow::Result<ExitCode> {
    let text = read_text(path).with_context(|| format!("cannot read {}", path.display()))?;
    let mut out = EscapedText::default();
    let mut code = ExitCode::SUCCESS;

    for (at, line) in text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty())
    {
        match serde_json::from_str::<ConnectionLine>(line) {
            Ok(line) => {
                let decision = policies.decide(&line.connection());
                out.append(&EscapedText::json_line(&decision)?);
            }
            Err(error) => {
                code = ExitCode::FAILURE;
                errln!(
                    "error: {}:{}: invalid connection: {error}",
                    path.display(),
                    at + 1
                );
                let reason = format!("invalid connection: {error}");
                out.append(&EscapedText::json_line(
                    &json!({"allowed": false, "policy": null, "reason": reason}),
                )?);
            }
        }
    }

    print(&out)?;
    Ok(code)
}

#[derive(Deserialize)]
struct ConnectionLine {
    #[serde(default, deserialize_with = "optional_identity")]
    principal: Option<SpiffeId>,
    #[serde(default = "unspecified")]
    source: IpAddr,
    #[serde(default = "unspecified")]
    destination: IpAddr,
    port: u16,
}

impl ConnectionLine {
    fn connection(&self) -> ConnectionAttributes<'_> {
        ConnectionAttributes {
            principal: self.principal.as_ref(),
            source: self.source,
            destination: self.destination,
            port: self.port,
        }
    }
}

fn unspecified() -> IpAddr {
    UNSPECIFIED
}

/// Deserializes a principal. Null and the empty string mean a plaintext connection.
fn optional_identity<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<SpiffeId>, D::Error> {
    match Option::<String>::deserialize(deserializer)?.as_deref() {
        None | Some("") => Ok(None),
        Some(text) => identity(text).map(Some).map_err(serde::de::Error::custom),
    }
}

/// Parses a SPIFFE ID. The scheme is optional, as in policies.
fn identity(text: &str) -> Result<SpiffeId, SpiffeError> {
    if text.starts_with("spiffe://") {
        SpiffeId::parse(text)
    } else {
        SpiffeId::parse(&format!("spiffe://{text}"))
    }
}
