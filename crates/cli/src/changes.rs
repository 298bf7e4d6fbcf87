//! `portcullis changes`: the recent changes of a running gateway.

use std::process::ExitCode;

use clap::Args;
use portcullis_admin::api::changes::{ChangeJson, ChangesResponse};

use super::admin::encoded;
use super::output::EscapedText;
use super::report::{AdminReport, TargetArgs, WatchArgs};
use super::table::{Column, TableLayout, TextTable};

/// List a running gateway's recent changes, newest first
#[derive(Args, Clone, Debug)]
pub struct ChangesArgs {
    /// Show only changes whose description, object or hosts contain this text
    search: Option<String>,
    /// Show only changes of this kind
    #[arg(long, value_parser = ["certificate", "route", "endpoint", "setting", "generation", "state"])]
    kind: Option<String>,
    /// Maximum number of changes to list
    #[arg(long, value_name = "NUMBER", default_value_t = 50)]
    limit: usize,
    #[command(flatten)]
    watch: WatchArgs,
    #[command(flatten)]
    target: TargetArgs,
}

impl ChangesArgs {
    /// # Errors
    /// The gateway does not respond, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let search = encoded(self.search.as_deref().unwrap_or_default());
        let kind = self.kind.as_deref().unwrap_or_default();
        let limit = self.limit;
        let report = AdminReport {
            path: &format!("/api/v1/changes?q={search}&kind={kind}&limit={limit}"),
            table: &|answer, layout| table(answer, limit, layout),
            fails: |_| false,
        };
        self.target.print(&report, self.watch)
    }
}

/// Renders at most `limit` changes. The merged response of several replicas can have more.
fn table(answer: &ChangesResponse, limit: usize, layout: TableLayout) -> EscapedText {
    let changes = &answer.changes;
    if changes.is_empty() {
        return EscapedText::from_line("No changes.");
    }

    let mut table = TextTable::new([
        Column::essential("TIME"),
        Column::essential("CHANGE").wrapped(),
        Column::essential("OBJECT"),
        Column::useful("HOSTS"),
        Column::optional("DETAIL").wrapped(),
    ]);
    for change in changes.iter().take(limit) {
        table.add([
            change.at.to_string().into(),
            (&change.text).into(),
            change.file.as_ref().unwrap_or(&change.object).into(),
            hosts(change).into(),
            (&change.detail).into(),
        ]);
    }
    table.render(layout)
}

/// Returns the first host and the number of remaining hosts.
fn hosts(change: &ChangeJson) -> String {
    let [first, others @ ..] = &*change.hosts else {
        return String::new();
    };
    match change.more_hosts.saturating_add(others.len()) {
        0 => first.clone(),
        more => format!("{first} +{more}"),
    }
}
