//! `portcullis policy evaluate --ztunnel-log`: names the user's objects that caused ztunnel's
//! denials.
//!
//! ztunnel only knows compiled policies, and one compiled policy can combine all the policies that
//! select a pod. Each logged connection is therefore evaluated again, against the objects in the
//! input.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use portcullis_compile::mesh::policies::CompiledPolicies;
use portcullis_snapshot::mesh::policies::{MeshAction, WorkloadPolicies};
use portcullis_tls::spiffe::SpiffeId;
use serde::Serialize;
use serde_json::json;

use super::input::{self, PodHandling, PolicyDocuments, read_text};
use super::origin::PolicyOrigin;
use super::workload::{DEFAULT_NAMESPACE, SelectedWorkload};
use super::ztunnel_log::{LoggedDenial, LoggedReason};
use super::{PolicyInput, print, print_json, report};
use crate::output::{EscapedText, OutputFormat, counted, exit_code};

/// One distinct denial, and how the given policies evaluate its connection.
#[derive(Serialize)]
struct DenialExplanation {
    pod: String,
    principal: Option<SpiffeId>,
    source: IpAddr,
    destination: IpAddr,
    port: u16,
    /// The number of lines with this denial.
    count: usize,
    /// The reason that ztunnel logged.
    logged: String,
    verdict: PolicyVerdict,
    /// The objects that deny the connection, or the ALLOW policies if none of them matches.
    objects: Vec<PolicyOrigin>,
    warnings: Vec<String>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum PolicyVerdict {
    Denied,
    NoneAllowed,
    Allowed,
    UnknownPod,
}

/// The distinct denials in a log, in order of first appearance, each with its count.
struct DenialLog {
    denials: Vec<(LoggedDenial, usize)>,
    has_invalid_lines: bool,
}

/// Explains each denial in ztunnel's log. The exit code is 1 if a denial cannot be parsed.
pub(super) fn run(
    input: &PolicyInput,
    log: &Path,
    output: OutputFormat,
) -> anyhow::Result<ExitCode> {
    let documents = input::read(&input.files, DEFAULT_NAMESPACE, PodHandling::Read)?;
    let mesh = input.mesh();
    let compiled = documents.compile(&mesh);
    // Errors in policies affect the decisions, but not the exit code.
    let _ = report(&documents, &compiled);

    let log = DenialLog::read(log)?;
    let mut explanations = Vec::new();
    for (denial, count) in &log.denials {
        explanations.push(explain(denial, *count, &documents, &compiled));
    }

    match output {
        OutputFormat::Text => print(&describe_all(&explanations))?,
        OutputFormat::Json => {
            print_json(json!({ "denials": explanations }), &documents, &compiled)?
        }
    }
    Ok(exit_code(!log.has_invalid_lines))
}

impl DenialLog {
    /// Reads the log. Reports each denial that cannot be parsed, and continues with the next line.
    fn read(path: &Path) -> anyhow::Result<Self> {
        let text = read_text(path).with_context(|| format!("cannot read {}", path.display()))?;

        let mut distinct = Vec::new();
        let mut counts = HashMap::new();
        let mut has_invalid_lines = false;
        for (at, line) in text.lines().enumerate() {
            match LoggedDenial::parse(line) {
                Ok(Some(denial)) => {
                    let count = counts.entry(denial.clone()).or_insert(0);
                    if *count == 0 {
                        distinct.push(denial);
                    }
                    *count += 1;
                }
                // The line is not about a policy denial.
                Ok(None) => {}
                Err(error) => {
                    errln!("error: {}:{}: {error}", path.display(), at + 1);
                    has_invalid_lines = true;
                }
            }
        }

        let with_count = |denial| counts.remove_entry(&denial);
        Ok(Self {
            denials: distinct.into_iter().filter_map(with_count).collect(),
            has_invalid_lines,
        })
    }
}

/// Evaluates a denied connection against the given policies, and finds the objects that are
/// responsible.
fn explain(
    denial: &LoggedDenial,
    count: usize,
    documents: &PolicyDocuments,
    compiled: &CompiledPolicies,
) -> DenialExplanation {
    let mut explanation = DenialExplanation {
        pod: denial.pod.to_string(),
        principal: denial.principal.clone(),
        source: denial.source,
        destination: denial.destination,
        port: denial.port,
        count,
        logged: denial.reason.to_string(),
        verdict: PolicyVerdict::UnknownPod,
        objects: Vec::new(),
        warnings: Vec::new(),
    };

    // Without the pod's labels, there is no way to tell which policies select it.
    let Some(labels) = documents.pod_labels.get(&denial.pod) else {
        return explanation;
    };
    let workload = SelectedWorkload {
        name: Some(denial.pod.clone()),
        namespace: denial.pod.namespace.to_string(),
        labels: labels.clone(),
    };

    let connection = denial.connection();
    let policies = workload.policies(documents, compiled);
    let decision = policies.decide(&connection);

    // A denial names a policy only if a DENY policy matched. Otherwise, no ALLOW policy matched.
    let (verdict, action) = match decision.policy {
        _ if decision.allowed => (PolicyVerdict::Allowed, None),
        Some(_) => (PolicyVerdict::Denied, Some(MeshAction::Deny)),
        None => (PolicyVerdict::NoneAllowed, Some(MeshAction::Allow)),
    };
    explanation.verdict = verdict;

    // A decision names only the first matching policy, but the connection stays denied as long as
    // any other matches. Each policy with the responsible action is therefore evaluated on its own.
    // Alone, a DENY policy denies if it matches, and an ALLOW policy if it does not. A dry-run
    // policy never does.
    for policy in policies.policies() {
        if Some(policy.action) == action
            && !WorkloadPolicies::new([policy.clone()])
                .decide(&connection)
                .allowed
        {
            let origin = PolicyOrigin::find(&policy.name, compiled, &workload, denial.port);
            explanation.objects.push(origin);
        }
    }

    // The policies deny the connection, but in another way than the log says.
    if let (LoggedReason::DeniedBy(_), PolicyVerdict::NoneAllowed)
    | (LoggedReason::NoneAllowed, PolicyVerdict::Denied) = (&denial.reason, verdict)
    {
        let warning = "ztunnel had another reason, so its policies differed from the given ones";
        explanation.warnings.push(warning.to_owned());
    }
    explanation
}

fn describe_all(explanations: &[DenialExplanation]) -> EscapedText {
    if explanations.is_empty() {
        return EscapedText::from_line(
            "The log has no denials. Only the ztunnel on the destination's node logs them.",
        );
    }

    let mut text = EscapedText::default();
    for explanation in explanations {
        if !text.is_empty() {
            text.line("");
        }
        text.append(&explanation.describe());
    }
    text
}

impl DenialExplanation {
    /// Formats the connection, ztunnel's reason, and the result of evaluating it again.
    fn describe(&self) -> EscapedText {
        let destination = SocketAddr::new(self.destination, self.port);
        let client = self
            .principal
            .as_ref()
            .map_or("plaintext", SpiffeId::principal);
        let connections = counted(self.count, "connection");

        let mut text =
            EscapedText::from_line(format!("{} at {destination}, {connections}", self.pod));
        text.line(format!("  client: {client} from {}", self.source));
        text.line(format!("  ztunnel: {}", self.logged));

        let label = match self.verdict {
            PolicyVerdict::NoneAllowed => "no rule matches in",
            _ => "denied by",
        };
        for object in &self.objects {
            text.line(format!("  {label}: {object}"));
        }

        match self.verdict {
            PolicyVerdict::Allowed => text.line(
                "  allowed by the given policies: check that they are complete and unchanged",
            ),
            PolicyVerdict::UnknownPod => text.line("  unknown pod: add its Pod to the input"),
            PolicyVerdict::Denied | PolicyVerdict::NoneAllowed => {}
        }
        for warning in &self.warnings {
            text.line(format!("  warning: {warning}"));
        }
        text
    }
}
