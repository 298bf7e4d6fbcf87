//! `portcullis hosts`: the state of each host of a running gateway.

use std::process::ExitCode;

use clap::Args;
use portcullis_admin::api::routes::{HostsResponse, RouteJson};
use portcullis_admin::api::verdicts::{VerdictJson, VerdictsResponse};

use super::admin::{AdminOutput, encoded};
use super::fields::{or_empty, share, state};
use super::output::EscapedText;
use super::ports;
use super::report::{AdminReport, TargetArgs, WatchArgs};
use super::table::{Column, TableLayout, TextTable};

/// List a running gateway's hosts and TCP and UDP services, least healthy first
#[derive(Args, Clone, Debug)]
pub struct HostsArgs {
    /// Show only hosts whose name, problem or objects contain this text
    pub search: Option<String>,
    /// List every host separately, even if several have the same problem
    #[arg(long)]
    pub all: bool,
    /// List the routes of each host whose name matches, with backends, weights and access rules
    #[arg(long, conflicts_with = "all")]
    pub routes: bool,
    #[command(flatten)]
    watch: WatchArgs,
    #[command(flatten)]
    target: TargetArgs,
}

impl HostsArgs {
    /// # Errors
    /// The gateway does not respond, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        // Hosts with the same cause share a row, except in JSON and with `--all`.
        let group = !self.all && self.target.admin.output != AdminOutput::Json;
        let search = encoded(self.search.as_deref().unwrap_or_default());

        if self.routes {
            let report = AdminReport {
                path: &format!("/api/v1/hosts?q={search}"),
                table: &route_table,
                fails: |_| false,
            };
            return self.target.print(&report, self.watch);
        }

        let report = AdminReport {
            path: &format!("/api/v1/verdicts?group={group}&q={search}"),
            table: &table,
            fails: |_| false,
        };
        self.target.print(&report, self.watch)
    }
}

/// Renders one row for each host, or group of hosts with one cause, followed by the TCP and UDP
/// services.
fn table(answer: &VerdictsResponse, layout: TableLayout) -> EscapedText {
    let mut table = TextTable::new([
        Column::essential("HOST"),
        Column::essential("STATE"),
        Column::useful("CLIENTS SEE"),
        Column::useful("ENDPOINTS"),
        Column::optional("REQ/S"),
        Column::useful("ERRORS"),
        Column::optional("GAVE UP"),
        Column::useful("LATENCY"),
        Column::optional("SINCE"),
        Column::essential("CAUSE").wrapped(),
        Column::optional("ACCESS").wrapped(),
    ]);

    for host in &answer.hosts {
        let name = &host.host;
        let endpoints = host.endpoints;
        table.add([
            // Hosts that fail for the same cause share a row, and `more` counts the ones that it
            // does not name.
            match host.more {
                0 => name.into(),
                more => format!("{name} +{more}").into(),
            },
            state(host.state),
            (&host.symptom).into(),
            format!("{}/{}", endpoints.ready, endpoints.all).into(),
            format!("{:.1}", host.rate).into(),
            format!("{:.1}%", host.error_rate * 100.0).into(),
            format!("{:.1}%", host.abandoned_rate * 100.0).into(),
            latency(host).into(),
            or_empty(&host.since).into(),
            match &host.cause {
                // A host can have configuration errors without a problem that affects its clients.
                None if host.configuration_errors > 0 => "configuration error".into(),
                cause => or_empty(cause).into(),
            },
            or_empty(&host.access).into(),
        ]);
    }

    let mut text = table.render(layout);
    text.append(&ports::table(
        &answer.services,
        answer.more_services,
        layout,
    ));
    text
}

fn latency(host: &VerdictJson) -> String {
    match host.latency_ms {
        None => "-".into(),
        // The histogram has no buckets below 5 ms and above 10 s.
        Some(..5.0) => "<5ms".into(),
        Some(10_000.0..) => ">10s".into(),
        Some(milliseconds @ ..1000.0) => format!("{milliseconds:.0}ms"),
        Some(milliseconds) => format!("{:.1}s", milliseconds / 1000.0),
    }
}

fn destination(route: &RouteJson) -> String {
    match (&route.backend, route.status) {
        (Some(backend), _) => backend.into(),
        (None, Some(status)) => format!("responds with {status}"),
        (None, None) => or_empty(&route.unavailable),
    }
}

fn defined_by(route: &RouteJson) -> String {
    let kind = route.kind.as_deref().unwrap_or("Ingress");
    let owner = &route.ingress;
    if let Some(key) = &route.site {
        return format!("site {key}");
    }

    let parents = route.parents.iter().map(String::as_str);
    match Vec::from_iter(parents).join(", ") {
        parents if parents.is_empty() => format!("{kind} {owner}"),
        parents => format!("{kind} {owner} on {parents}"),
    }
}

/// Renders the `--routes` table, with one row for each backend of each rule.
fn route_table(answer: &HostsResponse, layout: TableLayout) -> EscapedText {
    let mut table = TextTable::new([
        Column::essential("HOST"),
        Column::essential("PATH").wrapped(),
        Column::essential("BACKEND").wrapped(),
        Column::useful("SHARE").wrapped(),
        Column::useful("ACCESS").wrapped(),
        Column::optional("DEFINED BY"),
    ]);
    for host in &answer.hosts {
        for route in &host.routes {
            let selectors = route.canary_by.iter().map(String::as_str);
            let mut notes = vec![share(route.weight)];
            if route.canary {
                notes.push("canary".to_owned());
            }
            notes.extend(selectors.map(|selector| format!("by {selector}")));

            table.add([
                (&host.host).into(),
                (&route.path).into(),
                destination(route).into(),
                notes.join(", ").into(),
                or_empty(&route.access).into(),
                defined_by(route).into(),
            ]);
        }
    }
    table.render(layout)
}
