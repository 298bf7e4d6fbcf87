//! `portcullis hosts`: the state of each host of a running gateway.

use std::process::ExitCode;

use clap::Args;
use serde_json::Value;

use super::admin::{AdminOutput, encoded};
use super::cluster::comparison::Aspect;
use super::fields::{list, number, share, state, string};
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

        let report = if self.routes {
            AdminReport {
                path: &format!("/api/v1/hosts?q={search}"),
                aspect: Aspect::Routes,
                table: &route_table,
                fails: |_| false,
            }
        } else {
            AdminReport {
                path: &format!("/api/v1/verdicts?group={group}&q={search}"),
                aspect: Aspect::Hosts,
                table: &table,
                fails: |_| false,
            }
        };
        self.target.print(&report, self.watch)
    }
}

/// Renders one row for each host, or group of hosts with one cause, followed by the TCP and UDP
/// services.
fn table(answer: &Value, layout: TableLayout) -> EscapedText {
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

    for host in list(answer, "hosts") {
        let name = string(host, "host");
        let endpoints = &host["endpoints"];
        let rate = |key| host[key].as_f64().unwrap_or_default();
        table.add([
            // Hosts that fail for the same cause share a row, and `more` counts the ones that it
            // does not name.
            match number(host, "more") {
                0 => name.into(),
                more => format!("{name} +{more}").into(),
            },
            state(string(host, "state")),
            string(host, "symptom").into(),
            format!(
                "{}/{}",
                number(endpoints, "ready"),
                number(endpoints, "all")
            )
            .into(),
            format!("{:.1}", rate("rate")).into(),
            format!("{:.1}%", rate("error_rate") * 100.0).into(),
            format!("{:.1}%", rate("abandoned_rate") * 100.0).into(),
            latency(host).into(),
            string(host, "since").into(),
            match string(host, "cause") {
                // A host can have configuration errors without a problem that affects its clients.
                "" if number(host, "configuration_errors") > 0 => "configuration error".into(),
                cause => cause.into(),
            },
            string(host, "access").into(),
        ]);
    }

    let mut text = table.render(layout);
    text.append(&ports::table(
        list(answer, "services"),
        number(answer, "more_services"),
        layout,
    ));
    text
}

fn latency(host: &Value) -> String {
    match host["latency_ms"].as_f64() {
        None => "-".into(),
        // The histogram has no buckets below 5 ms and above 10 s.
        Some(..5.0) => "<5ms".into(),
        Some(10_000.0..) => ">10s".into(),
        Some(milliseconds @ ..1000.0) => format!("{milliseconds:.0}ms"),
        Some(milliseconds) => format!("{:.1}s", milliseconds / 1000.0),
    }
}

fn destination(route: &Value) -> String {
    match (route["backend"].as_str(), route["status"].as_u64()) {
        (Some(backend), _) => backend.into(),
        (None, Some(status)) => format!("responds with {status}"),
        (None, None) => string(route, "unavailable").into(),
    }
}

fn defined_by(route: &Value) -> String {
    let kind = route["kind"].as_str().unwrap_or("Ingress");
    let owner = string(route, "ingress");
    if let Some(key) = route["site"].as_str() {
        return format!("site {key}");
    }

    let parents = list(route, "parents").iter().filter_map(Value::as_str);
    match Vec::from_iter(parents).join(", ") {
        parents if parents.is_empty() => format!("{kind} {owner}"),
        parents => format!("{kind} {owner} on {parents}"),
    }
}

/// Renders the `--routes` table, with one row for each backend of each rule.
fn route_table(answer: &Value, layout: TableLayout) -> EscapedText {
    let mut table = TextTable::new([
        Column::essential("HOST"),
        Column::essential("PATH").wrapped(),
        Column::essential("BACKEND").wrapped(),
        Column::useful("SHARE").wrapped(),
        Column::useful("ACCESS").wrapped(),
        Column::optional("DEFINED BY"),
    ]);
    for host in list(answer, "hosts") {
        for route in list(host, "routes") {
            let selectors = list(route, "canary_by").iter().filter_map(Value::as_str);
            let mut notes = vec![share(route)];
            if route["canary"] == true {
                notes.push("canary".to_owned());
            }
            notes.extend(selectors.map(|selector| format!("by {selector}")));

            table.add([
                string(host, "host").into(),
                string(route, "path").into(),
                destination(route).into(),
                notes.join(", ").into(),
                string(route, "access").into(),
                defined_by(route).into(),
            ]);
        }
    }
    table.render(layout)
}
