//! `portcullis explain`: shows how a running gateway would handle a request.

use std::net::IpAddr;
use std::process::ExitCode;

use clap::Args;
use portcullis_admin::api::explain::ExplainResponse;
use portcullis_admin::api::explain::steps::StepState;

use super::admin::encoded;
use super::fields::{repair, state, word};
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
            table: &table,
            fails: |answer| answer.state == StepState::Fails,
        };
        self.target.print(&report, WatchArgs::default())
    }
}

fn table(answer: &ExplainResponse, layout: TableLayout) -> EscapedText {
    let mut table = TextTable::new([
        Column::essential("STEP"),
        Column::essential("STATE"),
        Column::essential("WHAT HAPPENS").wrapped(),
    ]);
    for step in &answer.steps {
        let text = &step.text;
        let text = match step.file.as_ref().or(step.object.as_ref()) {
            Some(object) if !text.contains(object) => format!("{text} ({object})"),
            _ => text.clone(),
        };
        table.add([word(step.stage).into(), state(step.state), text.into()]);
        for line in step.repair.iter().flat_map(repair) {
            table.add(["".into(), "".into(), line]);
        }
    }

    let mut text = table.render(layout);
    text.line(format_args!(
        "This assumes {} from {}.",
        answer.method, answer.client
    ));
    text.line("To change that, use --client, --method or --header.");
    if let Some(port) = answer.mapped_port {
        text.line(format_args!(
            "Whether the URL's port leads to the gateway's port {port} was not checked."
        ));
    }
    text
}
