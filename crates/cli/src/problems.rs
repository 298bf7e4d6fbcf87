//! `portcullis problems`: lists a running gateway's problems and how to fix them.

use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use portcullis_admin::api::problems::{ProblemJson, ProblemsResponse};
use portcullis_admin::monitor::problem::{NO_SPARE, ServingState};
use portcullis_base::diagnostics::json::DiagnosticJson;
use portcullis_base::diagnostics::{Reason, Severity};
use portcullis_store::manifest::has_manifest_extension;

use super::fields::{describe_object, or_empty, repair, state};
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
            table: &table,
            fails: if self.strict { fails_strictly } else { fails },
        };
        self.target.print(&report, self.watch)
    }
}

fn fails(answer: &ProblemsResponse) -> bool {
    answer.not_ready_because.is_some()
        || answer
            .problems
            .iter()
            .any(|problem| problem.state == ServingState::Fails || problem.symptom == NO_SPARE)
        || answer
            .diagnostics
            .iter()
            .any(|diagnostic| diagnostic.severity == Severity::Error)
}

fn fails_strictly(answer: &ProblemsResponse) -> bool {
    const EXPIRING: [Reason; 4] = [
        Reason::CertificateExpiring,
        Reason::RootExpiring,
        Reason::CaExpiring,
        Reason::CrlExpiring,
    ];
    let is_expiring = |diagnostic: &DiagnosticJson| {
        EXPIRING
            .iter()
            .any(|reason| diagnostic.reason == reason.as_str())
    };

    fails(answer) || !answer.problems.is_empty() || answer.diagnostics.iter().any(is_expiring)
}

/// Lists each problem with its effect and fix, and then the other diagnostics with their origin.
fn table(answer: &ProblemsResponse, layout: TableLayout) -> EscapedText {
    let problems = &answer.problems;
    let diagnostics = &answer.diagnostics;
    let unready = answer.not_ready_because.as_ref();
    if unready.is_none() && problems.is_empty() && diagnostics.is_empty() {
        return EscapedText::from_line("No problems.");
    }

    let mut table = TextTable::new([
        Column::essential("STATE"),
        Column::essential("PROBLEM").wrapped(),
    ]);
    if let Some(reason) = unready {
        table.add([
            state(ServingState::Fails),
            format!("The gateway is not ready: {reason}.").into(),
        ]);
    }

    for problem in problems {
        table.add([state(problem.state), (&problem.message).into()]);
        table.add(["".into(), Cell::new(effect(problem), Tone::Faint)]);
        if let Some(change) = preceding_change(problem) {
            table.add(["".into(), Cell::new(change, Tone::Faint)]);
        }
        for line in repair(&problem.repair) {
            table.add(["".into(), line]);
        }
    }
    for diagnostic in diagnostics {
        table.add([state(diagnostic.severity), (&diagnostic.message).into()]);
        table.add(["".into(), Cell::new(origin(diagnostic), Tone::Faint)]);
    }
    table.render(layout)
}

fn effect(problem: &ProblemJson) -> String {
    let named = [&*problem.hosts, &problem.ports].concat().join(", ");
    let more = match problem.more_hosts.saturating_add(problem.more_ports) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!("{} since {}: {named}{more}", problem.symptom, problem.since)
}

fn preceding_change(problem: &ProblemJson) -> Option<String> {
    let change = problem.preceded_by.as_ref()?;
    let object = change.file.as_ref().unwrap_or(&change.object);
    let mut parts = vec![change.text.as_str(), object, &change.detail];
    parts.retain(|part| !part.is_empty());
    Some(format!(
        "After the change at {}: {}",
        change.at,
        parts.join(": ")
    ))
}

/// Describes where a diagnostic comes from: its file, object, field and reason.
fn origin(diagnostic: &DiagnosticJson) -> String {
    let DiagnosticJson { field, reason, .. } = diagnostic;
    let file = or_empty(&diagnostic.file);
    let object = diagnostic.object.clone().unwrap_or_default();
    let is_secret = object.kind == "Secret";

    // A certificate file is represented as a Secret internally. The user wrote neither that Secret
    // nor its fields, so they are not named.
    if is_secret && !file.is_empty() && !has_manifest_extension(Path::new(&file)) {
        return format!("{file}, {reason}");
    }

    let object = if is_secret && object.namespace.is_empty() {
        object.name
    } else {
        describe_object(&object.kind, &object.namespace, &object.name)
    };
    let mut parts = vec![file.as_str(), object.trim(), field, reason];
    parts.retain(|part| !part.is_empty());
    parts.join(", ")
}
