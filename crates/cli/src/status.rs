//! `portcullis status`: prints the status of a running gateway.

use std::process::ExitCode;

use clap::Args;
use portcullis_admin::api::StatusResponse;
use portcullis_admin::api::policies::Summary;
use portcullis_admin::api::ports::PortsResponse;
use portcullis_admin::view::SourceStatus;
use portcullis_telemetry::version;

use super::fields::{or_empty, word};
use super::output::{EscapedText, Tone, exit_code};
use super::ports;
use super::report::{AdminReport, TargetArgs, WatchArgs};
use super::table::{Cell, Column, TableLayout, TextTable};

/// Show a running gateway's readiness, generation, pending restarts and ports
#[derive(Args, Clone, Debug)]
pub struct StatusArgs {
    /// Only check whether a single gateway is ready, like a readiness probe; exits with 1 if it
    /// isn't
    #[arg(long, conflicts_with = "ClusterArgs")]
    ready: bool,
    #[command(flatten)]
    target: TargetArgs,
}

impl StatusArgs {
    /// Prints the status to standard output.
    ///
    /// # Errors
    /// The gateway does not respond, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        if self.ready {
            let reply = self.target.admin.request("/readyz")?;
            outln!("{}", reply.excerpt());
            return Ok(exit_code(reply.status.is_success()));
        }

        let table = &|answer: &StatusResponse, layout| report(answer, &self.ports(layout), layout);
        let report = AdminReport {
            path: "/api/v1/status",
            table,
            fails: |_| false,
        };
        self.target.print(&report, WatchArgs::default())
    }

    /// Returns the table of ports. It is empty for a cluster, and if the request fails.
    fn ports(&self, layout: TableLayout) -> EscapedText {
        if self.target.cluster.is_used() {
            return EscapedText::default();
        }

        let path = format!("/api/v1/ports?limit={}", ports::LIMIT);
        let all: PortsResponse = self.target.admin.get(&path).unwrap_or_default();
        ports::table(&all.ports, all.rows.saturating_sub(ports::LIMIT), layout)
    }
}

/// Renders the summary, ports and workers, and further sections only if they have something to
/// report.
fn report(status: &StatusResponse, ports: &EscapedText, layout: TableLayout) -> EscapedText {
    let mut facts = TextTable::new([
        Column::essential("ITEM"),
        Column::essential("VALUE").wrapped(),
    ]);
    for (what, is) in summary_rows(status) {
        facts.add([what.into(), is]);
    }
    let mut text = facts.render(layout);
    text.append(ports);

    let mut section = |table: EscapedText| {
        text.line("");
        text.append(&table);
    };

    section(workers(status).render(layout));
    // A generation is a process that serves traffic, and several only run during a restart. A
    // single one is already covered by the first table.
    if status.generations.len() > 1 {
        section(generations(status).render(layout));
    }

    // These are changed settings that only take effect after a restart.
    if !status.pending_restart.is_empty() {
        section(pending_restart(status).render(layout));
    }
    if let Some(error) = &status.last_restart_error {
        section(error_lines("last restart failed", error).render(layout));
    }
    if let Some(error) = &status.settings.error {
        section(error_lines("last change of the settings rejected", error).render(layout));
    }

    if status.diagnostics.error > 0 {
        let advice = "To see the errors and how to fix them, run portcullis problems.";
        text.line("");
        text.push_colored(advice, Tone::Faint, layout.colors);
        text.line("");
    }
    text
}

/// Returns a table with each worker's load.
fn workers(status: &StatusResponse) -> TextTable<7> {
    let mut workers = TextTable::new([
        Column::essential("WORKER"),
        Column::optional("PID"),
        Column::essential("CONNECTIONS"),
        Column::essential("REQUESTS"),
        Column::useful("IN FLIGHT"),
        Column::useful("HANDSHAKES"),
        Column::useful("FAILED"),
    ]);
    for worker in &status.workers {
        let handshakes = worker
            .handshakes_full
            .saturating_add(worker.handshakes_resumed);
        let numbers = [
            worker.worker as u64,
            worker.pid.into(),
            worker.connections,
            worker.requests,
            worker.requests_in_flight,
            handshakes,
            worker.handshakes_failed,
        ];
        workers.add(numbers.map(|number| number.to_string().into()));
    }
    workers
}

fn generations(status: &StatusResponse) -> TextTable<5> {
    let mut generations = TextTable::new([
        Column::essential("GENERATION"),
        Column::optional("PID"),
        Column::essential("STATE"),
        Column::useful("CONNECTIONS"),
        Column::essential("WAITING FOR").wrapped(),
    ]);
    for generation in &status.generations {
        generations.add([
            generation.generation.to_string().into(),
            generation.pid.to_string().into(),
            word(generation.state).into(),
            or_empty(&generation.connections).into(),
            or_empty(&generation.waiting_for).into(),
        ]);
    }
    generations
}

fn pending_restart(status: &StatusResponse) -> TextTable<2> {
    let mut pending = TextTable::new([
        Column::essential("PENDING RESTART"),
        Column::essential("REASON").wrapped(),
    ]);
    for change in &status.pending_restart {
        pending.add([
            Cell::new(&change.key, Tone::Warning),
            (&change.reason).into(),
        ]);
    }
    pending
}

/// Returns an error as a table, so that its lines are escaped like other cells.
fn error_lines(title: &'static str, error: &str) -> TextTable<1> {
    let mut lines = TextTable::new([Column::essential(title).wrapped()]);
    for line in error.lines() {
        lines.add([Cell::new(line, Tone::Bad)]);
    }
    lines
}

/// Returns the rows of the summary table.
fn summary_rows(status: &StatusResponse) -> Vec<(&'static str, Cell)> {
    let ready = if status.ready {
        Cell::new("yes", Tone::Good)
    } else {
        Cell::new(
            format!("no: {}", or_empty(&status.not_ready_because)),
            Tone::Bad,
        )
    };
    let diagnostics = &status.diagnostics;
    let errors = diagnostics.error;
    let warnings = diagnostics.warning;
    let tone = if errors > 0 { Tone::Bad } else { Tone::Plain };
    let counts = format!(
        "{errors} error, {warnings} warning, {} info",
        diagnostics.info
    );

    // A generation is a process that serves traffic, and several run during a restart. The one that
    // responded has the status's process ID.
    let own = status
        .generations
        .iter()
        .find(|generation| generation.pid == status.pid);

    let mut facts = vec![
        ("ready", ready),
        (
            "version",
            version::describe(&status.version, status.commit.as_deref()).into(),
        ),
        (
            "generation",
            own.map_or(0, |own| own.generation).to_string().into(),
        ),
        ("snapshot", status.revision.to_string().into()),
        ("uptime", uptime(status.uptime_seconds).into()),
        ("hosts", status.hosts.to_string().into()),
        ("routes", status.routes.to_string().into()),
        ("certificates", status.certificates.to_string().into()),
        ("backends", backends(status)),
        ("requests", status.requests.to_string().into()),
        ("diagnostics", Cell::new(counts, tone)),
    ];

    facts.extend(policies(&status.policies));
    if let Some(crash) = &status.last_crash {
        facts.push((
            "last crash",
            format!("{}: {}", crash.at, crash.reason).into(),
        ));
    }

    // The field is missing if the gateway takes no part in a leader election.
    if let Some(leader) = status.leader {
        facts.push(("leader", if leader { "yes" } else { "no" }.into()));
    }
    for source in &status.sources {
        facts.push(("source", describe_source(source)));
    }
    facts
}

fn backends(status: &StatusResponse) -> Cell {
    let clusters = status.clusters;
    let endpoints = status.endpoints;
    match status.endpoints_unhealthy {
        0 => format!("{clusters} ({endpoints} endpoints)").into(),
        unhealthy => Cell::new(
            format!("{clusters} ({endpoints} endpoints, {unhealthy} unhealthy)"),
            Tone::Warning,
        ),
    }
}

/// Returns the rows about authorization policies, or none if the gateway has no policies.
fn policies(policies: &Summary) -> Vec<(&'static str, Cell)> {
    // A dangling reference names a policy that does not exist. It and a rejected policy must be
    // shown even if no policy is in effect.
    let dangling = policies.dangling;
    let rejected = policies.rejected;
    if policies.policies + dangling + rejected == 0 {
        return Vec::new();
    }

    let mut applied = format!("{} for {} workloads", policies.policies, policies.workloads);
    if policies.dry_run > 0 {
        applied += &format!(", {} in dry run", policies.dry_run);
    }
    let mut facts = vec![
        ("policies", applied.into()),
        ("denied", policies.denied.to_string().into()),
    ];

    if dangling > 0 {
        let words = format!(
            "{dangling} references to missing policies, which deny all connections: {}",
            policies.dangling_keys.join(", ")
        );
        facts.push(("dangling", Cell::new(words, Tone::Bad)));
    }
    if rejected > 0 {
        let words = format!("{rejected} policies, see /api/v1/policies");
        facts.push(("rejected", Cell::new(words, Tone::Bad)));
    }
    facts
}

fn describe_source(source: &SourceStatus) -> Cell {
    let name = &source.name;
    match (source.synced, &source.last_error) {
        (_, Some(error)) => match source.stale_since {
            Some(since) => Cell::new(
                format!("{name}: from the on-disk cache of {since}: {error}"),
                Tone::Bad,
            ),
            None => Cell::new(format!("{name}: {error}"), Tone::Bad),
        },
        (true, None) if source.absent => format!("{name}: not installed").into(),
        (true, None) => format!("{name}: listed").into(),
        _ => Cell::new(format!("{name}: not listed yet"), Tone::Warning),
    }
}

fn uptime(seconds: i64) -> String {
    let days = seconds / 86_400;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m {}s", seconds % 60),
        (0, ..) => format!("{hours}h {minutes}m"),
        _ => format!("{days}d {hours}h"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fields::decoded;

    #[test]
    fn report_contains_all_sections() {
        let status = json!({
            "version": "0.1.0", "generation": 7, "ready": false, "not_ready_because": "draining",
            "uptime_seconds": 3725, "hosts": 2, "routes": 3, "certificates": 4, "clusters": 5, "endpoints": 6, "endpoints_unhealthy": 1,
            "requests": 8, "diagnostics": { "error": 1, "warning": 2, "info": 0 },
            "policies": { "workloads": 9, "policies": 4, "dry_run": 1, "dangling": 2, "dangling_keys": ["shop/a", "shop/b"],
                "rejected": 3, "denied": 5 },
            "pending_restart": [{ "key": "http-port", "reason": "listeners are opened before workers start" }],
            "pid": 42, "generations": [{ "generation": 3, "pid": 42, "state": "serving" }], "last_restart_error": null,
            "last_crash": { "reason": "generation 2: killed", "at": "2026-01-02T03:04:05Z" },
            "settings": { "error": "settings.yaml:2: \u{1b}[2J\nsettings.yaml:3: foo: unknown setting" },
            "sources": [
                { "name": "directory", "synced": true, "last_error": null },
                { "name": "httproutes", "synced": true, "absent": true, "last_error": null },
                { "name": "secrets", "last_error": "gone", "stale_since": "2026-01-02T03:04:05Z" },
            ],
            "workers": [{ "worker": 0, "pid": 42, "connections": 1, "requests": 8, "requests_in_flight": 1,
                "handshakes_full": 2, "handshakes_resumed": 3, "handshakes_failed": 4 }],
        });
        insta::assert_snapshot!(report(&decoded(status), &EscapedText::default(), TableLayout::PIPED), @r"
        ITEM          VALUE
        ready         no: draining
        version       0.1.0
        generation    3
        snapshot      7
        uptime        1h 2m
        hosts         2
        routes        3
        certificates  4
        backends      5 (6 endpoints, 1 unhealthy)
        requests      8
        diagnostics   1 error, 2 warning, 0 info
        policies      4 for 9 workloads, 1 in dry run
        denied        5
        dangling      2 references to missing policies, which deny all connections: shop/a, shop/b
        rejected      3 policies, see /api/v1/policies
        last crash    2026-01-02T03:04:05Z: generation 2: killed
        source        directory: listed
        source        httproutes: not installed
        source        secrets: from the on-disk cache of 2026-01-02T03:04:05Z: gone

        WORKER  PID  CONNECTIONS  REQUESTS  IN FLIGHT  HANDSHAKES  FAILED
        0       42   1            8         1          5           4

        PENDING RESTART  REASON
        http-port        listeners are opened before workers start

        last change of the settings rejected
        settings.yaml:2: \u{1b}[2J
        settings.yaml:3: foo: unknown setting

        To see the errors and how to fix them, run portcullis problems.
        ");
    }

    #[test]
    fn missing_and_unknown_fields_are_tolerated() {
        let status = decoded(json!({ "workers": [{}], "from_a_later_version": 2 }));
        assert!(report(&status, &EscapedText::default(), TableLayout::PIPED).contains("ready"));
    }
}
