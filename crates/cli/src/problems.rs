//! `portcullis problems`: lists a running gateway's problems and how to fix them.

use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use portcullis_admin::monitor::problem::NO_SPARE;
use portcullis_base::diagnostics::Reason;
use portcullis_store::manifest::has_manifest_extension;
use serde_json::Value;

use super::cluster::comparison::Aspect;
use super::fields::{describe_object, file_or, list, number, repair, state, string};
use super::output::{EscapedText, Tone};
use super::report::{AdminReport, TargetArgs, WatchArgs};
use super::table::{Cell, Column, TableLayout, TextTable};

/// List a running gateway's problems and how to fix them, most severe first
///
/// Exits with 1 if a host or port fails, a spare certificate is due but cannot be issued, the
/// configuration has an error or the gateway is not ready.
#[derive(Args, Clone, Debug)]
pub struct ProblemsArgs {
    /// Also exit with 1 if a host or port is degraded (for example, while a renewal is held), or if
    /// a certificate, CA or CRL expires soon
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    watch: WatchArgs,
    #[command(flatten)]
    target: TargetArgs,
}

impl ProblemsArgs {
    /// Prints the problems.
    ///
    /// # Errors
    /// The gateway does not respond, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let report = AdminReport {
            path: "/api/v1/problems",
            aspect: Aspect::Problems,
            table: &table,
            fails: if self.strict { fails_strictly } else { fails },
        };
        self.target.print(&report, self.watch)
    }
}

fn fails(answer: &Value) -> bool {
    answer["not_ready_because"].is_string()
        || list(answer, "problems")
            .iter()
            .any(|problem| problem["state"] == "fails" || problem["symptom"] == NO_SPARE)
        || list(answer, "diagnostics")
            .iter()
            .any(|diagnostic| diagnostic["severity"] == "error")
}

fn fails_strictly(answer: &Value) -> bool {
    const EXPIRING: [Reason; 4] = [
        Reason::CertificateExpiring,
        Reason::RootExpiring,
        Reason::CaExpiring,
        Reason::CrlExpiring,
    ];
    let is_expiring = |diagnostic: &Value| {
        EXPIRING
            .iter()
            .any(|reason| diagnostic["reason"] == reason.as_str())
    };

    fails(answer)
        || !list(answer, "problems").is_empty()
        || list(answer, "diagnostics").iter().any(is_expiring)
}

/// Lists each problem with its effect and fix, and then the other diagnostics with their origin.
fn table(answer: &Value, layout: TableLayout) -> EscapedText {
    let problems = list(answer, "problems");
    let diagnostics = list(answer, "diagnostics");
    let unready = answer["not_ready_because"].as_str();
    if unready.is_none() && problems.is_empty() && diagnostics.is_empty() {
        return EscapedText::from_line("No problems.");
    }

    let mut table = TextTable::new([
        Column::essential("STATE"),
        Column::essential("PROBLEM").wrapped(),
    ]);
    if let Some(reason) = unready {
        table.add([
            state("fails"),
            format!("The gateway is not ready: {reason}.").into(),
        ]);
    }

    for problem in problems {
        table.add([
            state(string(problem, "state")),
            string(problem, "message").into(),
        ]);
        table.add(["".into(), Cell::new(effect(problem), Tone::Faint)]);
        if let Some(change) = preceding_change(problem) {
            table.add(["".into(), Cell::new(change, Tone::Faint)]);
        }
        for line in repair(problem) {
            table.add(["".into(), line]);
        }
    }
    for diagnostic in diagnostics {
        table.add([
            state(string(diagnostic, "severity")),
            string(diagnostic, "message").into(),
        ]);
        table.add(["".into(), Cell::new(origin(diagnostic), Tone::Faint)]);
    }
    table.render(layout)
}

fn effect(problem: &Value) -> String {
    let named = list(problem, "hosts").iter().chain(list(problem, "ports"));
    let hosts: Vec<_> = named.filter_map(Value::as_str).collect();
    let more = match number(problem, "more_hosts") + number(problem, "more_ports") {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!(
        "{} since {}: {}{more}",
        string(problem, "symptom"),
        string(problem, "since"),
        hosts.join(", ")
    )
}

fn preceding_change(problem: &Value) -> Option<String> {
    let change = &problem["preceded_by"];
    let at = change["at"].as_str()?;
    let mut parts = vec![
        string(change, "text"),
        file_or(change, "object"),
        string(change, "detail"),
    ];
    parts.retain(|part| !part.is_empty());
    Some(format!("After the change at {at}: {}", parts.join(": ")))
}

/// Describes where a diagnostic comes from: its file, object, field and reason.
fn origin(diagnostic: &Value) -> String {
    let object = match ["kind", "namespace", "name"].map(|key| string(&diagnostic["object"], key)) {
        ["Secret", "", name] => name.to_owned(),
        [kind, namespace, name] => describe_object(kind, namespace, name),
    };
    let [file, field, reason] = ["file", "field", "reason"].map(|key| string(diagnostic, key));
    // A certificate file is represented as a Secret internally. The user wrote neither that Secret
    // nor its fields, so they are not named.
    if diagnostic["object"]["kind"] == "Secret"
        && !file.is_empty()
        && !has_manifest_extension(Path::new(file))
    {
        return format!("{file}, {reason}");
    }

    let parts: Vec<_> = [file, object.trim(), field, reason]
        .into_iter()
        .filter(|part| !part.is_empty())
        .collect();
    parts.join(", ")
}
