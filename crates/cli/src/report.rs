//! Prints a report from one gateway or from all replicas in a cluster, once or whenever it changes.

use std::io;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use serde_json::Value;

use super::admin::{AdminArgs, AdminError, AdminOutput, Document};
use super::cluster::aspects::Aspect;
use super::cluster::comparison::ReplicaComparison;
use super::cluster::{ClusterArgs, ClusterClient};
use super::output::{EscapedText, exit_code, wrong_usage};
use super::table::TableLayout;

const INTERVAL: Duration = Duration::from_secs(2);

/// The gateway that a command asks.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("admin", |arg| arg.conflicts_with("ClusterArgs")))]
pub struct TargetArgs {
    #[command(flatten)]
    pub admin: AdminArgs,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

#[derive(Args, Clone, Copy, Debug, Default)]
pub struct WatchArgs {
    /// Print again after each change, until interrupted; JSON output is one line per update
    #[arg(short, long)]
    pub watch: bool,
}

/// The request that a command sends to the gateway, and how it presents the response.
pub struct AdminReport<'a, T> {
    /// The path and query on the admin port.
    pub path: &'a str,
    pub table: &'a dyn Fn(&T, TableLayout) -> EscapedText,
    /// Decides whether the command exits with 1.
    pub fails: fn(&T) -> bool,
}

enum ReportResponse<T> {
    One(Document<T>),
    Replicas(ReplicaComparison<T>),
}

impl TargetArgs {
    /// Prints the report once, or with `--watch` after each change.
    pub fn print<T: Aspect>(
        &self,
        report: &AdminReport<'_, T>,
        WatchArgs { watch }: WatchArgs,
    ) -> anyhow::Result<ExitCode> {
        let cluster = self.connect()?;
        let ask = || self.fetch(cluster.as_ref(), report);
        let mut answer = match ask() {
            // The gateway has rejected an argument, which gets the exit code for wrong usage.
            Err(error) if matches!(error.downcast_ref(), Some(AdminError::Usage(_))) => {
                return Ok(wrong_usage(error));
            }
            answer => answer?,
        };

        let mut shown = EscapedText::default();
        loop {
            let text = self
                .text(&answer, report, watch)
                .map_err(AdminError::Write)?;
            // An unchanged report is not printed again. There is no reader once the pipe is closed,
            // as after `| head`, and then the watch ends too.
            let has_reader = text == shown || print_to_reader(&text)?;
            if !watch || !has_reader {
                return Ok(exit_code(!answer.fails(report)));
            }

            shown = text;
            // After the first response, a watch survives outages. Clearing `shown` reports each
            // outage only once, and prints the next response even if it is unchanged.
            answer = loop {
                sleep(INTERVAL);
                match ask() {
                    Ok(answer) => break answer,
                    Err(error) if !shown.is_empty() => errln!("error: {error}"),
                    Err(_) => {}
                }
                shown = EscapedText::default();
            };
        }
    }

    /// Prints the report and exits with 1, unless the replicas agree and all their tables are
    /// empty. This is meant for cron.
    pub fn alert<T: Aspect>(&self, report: &AdminReport<'_, T>) -> anyhow::Result<ExitCode> {
        let answer = self.fetch(self.connect()?.as_ref(), report)?;
        let layout = self.admin.output.layout();
        let is_empty = |document| (report.table)(document, layout).is_empty();
        let is_quiet = match &answer {
            ReportResponse::One(document) => is_empty(&document.fields),
            ReportResponse::Replicas(comparison) => {
                comparison.agrees() && comparison.answers().all(is_empty)
            }
        };

        if !is_quiet {
            self.text(&answer, report, false)?.print()?;
        }
        Ok(exit_code(is_quiet))
    }

    pub fn connect(&self) -> anyhow::Result<Option<ClusterClient>> {
        if !self.cluster.is_used() {
            return Ok(None);
        }
        ClusterClient::connect(&self.cluster).map(Some)
    }

    fn fetch<T: Aspect>(
        &self,
        cluster: Option<&ClusterClient>,
        report: &AdminReport<'_, T>,
    ) -> anyhow::Result<ReportResponse<T>> {
        match cluster {
            Some(cluster) => {
                ReplicaComparison::fetch(cluster, report.path).map(ReportResponse::Replicas)
            }
            None => Ok(ReportResponse::One(self.admin.get(report.path)?)),
        }
    }

    /// Renders a response. With `watch`, JSON takes one line per update, and a table replaces the
    /// screen.
    fn text<T: Aspect>(
        &self,
        answer: &ReportResponse<T>,
        report: &AdminReport<'_, T>,
        watch: bool,
    ) -> io::Result<EscapedText> {
        let json = |value: &Value| {
            if watch {
                EscapedText::json_line(value)
            } else {
                EscapedText::json(value)
            }
        };
        let layout = self.admin.output.layout();
        let table = match (self.admin.output, answer) {
            (AdminOutput::Json, ReportResponse::One(answer)) => return json(&answer.json),
            (AdminOutput::Json, ReportResponse::Replicas(comparison)) => {
                return json(&comparison.json());
            }
            (_, ReportResponse::One(answer)) => (report.table)(&answer.fields, layout),
            (_, ReportResponse::Replicas(comparison)) => comparison.text(report.table, layout),
        };

        if !watch {
            return Ok(table);
        }
        let mut text = table.on_cleared_screen();
        text.line("");
        Ok(text)
    }
}

/// Prints `text`. Returns `false` if the reader has exited, as `head` does.
fn print_to_reader(text: &EscapedText) -> Result<bool, AdminError> {
    match text.print_completely() {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(AdminError::Write(error)),
    }
}

impl<T: Aspect> ReportResponse<T> {
    fn fails(&self, report: &AdminReport<'_, T>) -> bool {
        match self {
            Self::One(answer) => (report.fails)(&answer.fields),
            Self::Replicas(comparison) => {
                !comparison.agrees() || comparison.answers().any(report.fails)
            }
        }
    }
}
