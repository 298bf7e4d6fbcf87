//! `portcullis status`: prints the status of a running gateway.

use std::process::ExitCode;

use clap::Args;
use portcullis_telemetry::version;
use serde_json::Value;

use super::cluster::comparison::Aspect;
use super::fields::{list, number, string};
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

        let table = &|answer: &Value, layout| report(answer, &self.ports(layout), layout);
        let report = AdminReport {
            path: "/api/v1/status",
            aspect: Aspect::Status,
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
        let all = self.target.admin.get(&path).unwrap_or_default();
        ports::table(
            list(&all, "ports"),
            number(&all, "rows").saturating_sub(ports::LIMIT as u64),
            layout,
        )
    }
}

/// Renders the summary, ports and workers, and further sections only if they have something to
/// report.
fn report(status: &Value, ports: &EscapedText, layout: TableLayout) -> EscapedText {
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
    if list(status, "generations").len() > 1 {
        section(generations(status).render(layout));
    }

    // These are changed settings that only take effect after a restart.
    if !list(status, "pending_restart").is_empty() {
        section(pending_restart(status).render(layout));
    }
    if let Some(error) = status["last_restart_error"].as_str() {
        section(error_lines("last restart failed", error).render(layout));
    }
    if let Some(error) = status["settings"]["error"].as_str() {
        section(error_lines("last change of the settings rejected", error).render(layout));
    }

    if number(&status["diagnostics"], "error") > 0 {
        let advice = "To see the errors and how to fix them, run portcullis problems.";
        text.line("");
        text.push_colored(advice, Tone::Faint, layout.colors);
        text.line("");
    }
    text
}

/// Returns a table with each worker's load.
fn workers(status: &Value) -> TextTable<7> {
    let mut workers = TextTable::new([
        Column::essential("WORKER"),
        Column::optional("PID"),
        Column::essential("CONNECTIONS"),
        Column::essential("REQUESTS"),
        Column::useful("IN FLIGHT"),
        Column::useful("HANDSHAKES"),
        Column::useful("FAILED"),
    ]);
    for worker in list(status, "workers") {
        let cell = |key| Cell::from(number(worker, key).to_string());
        let handshakes = number(worker, "handshakes_full") + number(worker, "handshakes_resumed");
        workers.add([
            cell("worker"),
            cell("pid"),
            cell("connections"),
            cell("requests"),
            cell("requests_in_flight"),
            handshakes.to_string().into(),
            cell("handshakes_failed"),
        ]);
    }
    workers
}

fn generations(status: &Value) -> TextTable<5> {
    let mut generations = TextTable::new([
        Column::essential("GENERATION"),
        Column::optional("PID"),
        Column::essential("STATE"),
        Column::useful("CONNECTIONS"),
        Column::essential("WAITING FOR").wrapped(),
    ]);
    for generation in list(status, "generations") {
        let connections = generation["connections"]
            .as_u64()
            .map_or(String::new(), |n| n.to_string());
        generations.add([
            number(generation, "generation").to_string().into(),
            number(generation, "pid").to_string().into(),
            string(generation, "state").into(),
            connections.into(),
            string(generation, "waiting_for").into(),
        ]);
    }
    generations
}

fn pending_restart(status: &Value) -> TextTable<2> {
    let mut pending = TextTable::new([
        Column::essential("PENDING RESTART"),
        Column::essential("REASON").wrapped(),
    ]);
    for change in list(status, "pending_restart") {
        pending.add([
            Cell::new(string(change, "key"), Tone::Warning),
            string(change, "reason").into(),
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
fn summary_rows(status: &Value) -> Vec<(&'static str, Cell)> {
    let ready = match status["ready"].as_bool() {
        Some(true) => Cell::new("yes", Tone::Good),
        _ => Cell::new(
            format!("no: {}", string(status, "not_ready_because")),
            Tone::Bad,
        ),
    };
    let diagnostics = &status["diagnostics"];
    let errors = number(diagnostics, "error");
    let warnings = number(diagnostics, "warning");
    let tone = if errors > 0 { Tone::Bad } else { Tone::Plain };
    let counts = format!(
        "{errors} error, {warnings} warning, {} info",
        number(diagnostics, "info")
    );
    let count = |key| Cell::from(number(status, key).to_string());

    // A generation is a process that serves traffic, and several run during a restart. The one that
    // responded has the status's process ID.
    let own = list(status, "generations")
        .iter()
        .find(|generation| generation["pid"] == status["pid"]);

    let mut facts = vec![
        ("ready", ready),
        (
            "version",
            version::describe(string(status, "version"), status["commit"].as_str()).into(),
        ),
        (
            "generation",
            own.map_or(0, |own| number(own, "generation"))
                .to_string()
                .into(),
        ),
        // The API's `generation` field is the snapshot's revision.
        ("snapshot", count("generation")),
        ("uptime", uptime(number(status, "uptime_seconds")).into()),
        ("hosts", count("hosts")),
        ("routes", count("routes")),
        ("certificates", count("certificates")),
        ("backends", backends(status)),
        ("requests", count("requests")),
        ("diagnostics", Cell::new(counts, tone)),
    ];

    facts.extend(policies(&status["policies"]));
    let crash = &status["last_crash"];
    if let Some(reason) = crash["reason"].as_str() {
        facts.push((
            "last crash",
            format!("{}: {reason}", string(crash, "at")).into(),
        ));
    }

    // The field is missing if the gateway takes no part in a leader election.
    if let Some(leader) = status["leader"].as_bool() {
        facts.push(("leader", if leader { "yes" } else { "no" }.into()));
    }
    for source in list(status, "sources") {
        facts.push(("source", describe_source(source)));
    }
    facts
}

fn backends(status: &Value) -> Cell {
    let count = |key| number(status, key);
    let clusters = count("clusters");
    let endpoints = count("endpoints");
    match count("endpoints_unhealthy") {
        0 => format!("{clusters} ({endpoints} endpoints)").into(),
        unhealthy => Cell::new(
            format!("{clusters} ({endpoints} endpoints, {unhealthy} unhealthy)"),
            Tone::Warning,
        ),
    }
}

/// Returns the rows about authorization policies, or none if the gateway has no policies.
fn policies(policies: &Value) -> Vec<(&'static str, Cell)> {
    let count = |key| number(policies, key);

    // A dangling reference names a policy that does not exist. It and a rejected policy must be
    // shown even if no policy is in effect.
    let dangling = count("dangling");
    let rejected = count("rejected");
    if count("policies") + dangling + rejected == 0 {
        return Vec::new();
    }

    let mut applied = format!("{} for {} workloads", count("policies"), count("workloads"));
    if count("dry_run") > 0 {
        applied += &format!(", {} in dry run", count("dry_run"));
    }
    let mut facts = vec![
        ("policies", applied.into()),
        ("denied", count("denied").to_string().into()),
    ];

    if dangling > 0 {
        let keys: Vec<_> = list(policies, "dangling_keys")
            .iter()
            .filter_map(Value::as_str)
            .collect();
        let words = format!(
            "{dangling} references to missing policies, which deny all connections: {}",
            keys.join(", ")
        );
        facts.push(("dangling", Cell::new(words, Tone::Bad)));
    }
    if rejected > 0 {
        let words = format!("{rejected} policies, see /api/v1/policies");
        facts.push(("rejected", Cell::new(words, Tone::Bad)));
    }
    facts
}

fn describe_source(source: &Value) -> Cell {
    let name = string(source, "name");
    match (source["synced"].as_bool(), source["last_error"].as_str()) {
        (_, Some(error)) => match source["stale_since"].as_str() {
            Some(since) => Cell::new(
                format!("{name}: from the on-disk cache of {since}: {error}"),
                Tone::Bad,
            ),
            None => Cell::new(format!("{name}: {error}"), Tone::Bad),
        },
        (Some(true), None) if source["absent"] == true => format!("{name}: not installed").into(),
        (Some(true), None) => format!("{name}: listed").into(),
        _ => Cell::new(format!("{name}: not listed yet"), Tone::Warning),
    }
}

fn uptime(seconds: u64) -> String {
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
    use crate::output::Colors;

    #[test]
    fn report_contains_all_sections() {
        let status = json!({
            "version": "0.1.0", "generation": 7, "ready": false, "not_ready_because": "draining",
            "uptime_seconds": 3725, "hosts": 2, "routes": 3, "certificates": 4, "clusters": 5, "endpoints": 6, "endpoints_unhealthy": 1,
            "requests": 8, "diagnostics": { "error": 1, "warning": 2, "info": 0 },
            "policies": { "workloads": 9, "policies": 4, "dry_run": 1, "dangling": 2, "dangling_keys": ["shop/a", "shop/b"],
                "rejected": 3, "denied": 5 },
            "pending_restart": [{ "key": "http-port", "reason": "listeners are opened before workers start" }],
            "pid": 42, "generations": [{ "generation": 3, "pid": 42 }], "last_restart_error": null,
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
        insta::assert_snapshot!(report(&status, &EscapedText::default(), TableLayout::PIPED), @r"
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
    fn unknown_responses_never_panic() {
        for status in [
            json!({}),
            json!([]),
            json!(null),
            json!({ "workers": [1], "sources": 2 }),
        ] {
            let colored = TableLayout {
                colors: Colors::On,
                ..TableLayout::PIPED
            };
            assert!(report(&status, &EscapedText::default(), colored).contains("ready"));
        }
    }
}
