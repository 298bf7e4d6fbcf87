//! `portcullis explain`: shows how a running gateway would handle a request.

use std::net::IpAddr;
use std::process::ExitCode;

use clap::Args;
use serde_json::Value;

use super::admin::encoded;
use super::cluster::comparison::Aspect;
use super::fields::{file_or, list, repair, state, string};
use super::output::EscapedText;
use super::report::{AdminReport, TargetArgs, WatchArgs};
use super::table::{Column, TableLayout, TextTable};

/// Show how the gateway would handle a request, without sending it
///
/// Exits with 1 if a step fails.
#[derive(Args, Clone, Debug)]
pub struct ExplainRequestArgs {
    /// Request URL; the scheme defaults to https
    pub url: String,
    /// Request method
    #[arg(short = 'X', long, default_value = "GET")]
    pub method: String,
    /// Request header; can be repeated
    #[arg(short = 'H', long, value_name = "NAME: VALUE")]
    pub header: Vec<String>,
    /// Client IP address, used for allowlists and policies [default: 127.0.0.1 if only this
    /// machine can send the request, otherwise 192.0.2.1]
    #[arg(long, value_name = "ADDRESS")]
    pub client: Option<IpAddr>,
    #[command(flatten)]
    target: TargetArgs,
}

impl ExplainRequestArgs {
    /// # Errors
    /// The gateway does not respond, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let mut path = format!(
            "/api/v1/explain?url={}&method={}",
            encoded(&self.url),
            encoded(&self.method)
        );
        if let Some(client) = self.client {
            path += &format!("&client={client}");
        }
        for header in &self.header {
            path += &format!("&header={}", encoded(header));
        }

        let report = AdminReport {
            path: &path,
            aspect: Aspect::Steps,
            table: &table,
            fails: |answer| answer["state"] == "fails",
        };
        self.target.print(&report, WatchArgs::default())
    }
}

fn table(answer: &Value, layout: TableLayout) -> EscapedText {
    let mut table = TextTable::new([
        Column::essential("STEP"),
        Column::essential("STATE"),
        Column::essential("WHAT HAPPENS").wrapped(),
    ]);
    for step in list(answer, "steps") {
        let text = string(step, "text");
        let object = file_or(step, "object");
        let text = if text.contains(object) {
            text.to_owned()
        } else {
            format!("{text} ({object})")
        };
        table.add([
            string(step, "stage").into(),
            state(string(step, "state")),
            text.into(),
        ]);
        for line in repair(step) {
            table.add(["".into(), "".into(), line]);
        }
    }

    let mut text = table.render(layout);
    text.line(format_args!(
        "This assumes {} from {}.",
        string(answer, "method"),
        string(answer, "client")
    ));
    text.line("To change that, use --client, --method or --header.");
    if let Some(port) = answer["mapped_port"].as_u64() {
        text.line(format_args!(
            "Whether the URL's port leads to the gateway's port {port} was not checked."
        ));
    }
    text
}
