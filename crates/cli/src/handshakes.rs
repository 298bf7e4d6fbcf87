//! `portcullis handshakes`: what the clients of each host negotiate.

use std::cmp::Reverse;
use std::process::ExitCode;

use clap::Args;
use portcullis_admin::api::handshakes::{CountsJson, HandshakesResponse, HandshakesRow};

use super::admin::encoded;
use super::output::EscapedText;
use super::report::{AdminReport, TargetArgs, WatchArgs};
use super::table::{Column, TableLayout, TextTable, Width};

/// The width that the other columns leave in an 80-column line.
const HOST_WIDTH: usize = 33;

/// Count the TLS versions, cipher suites, groups and key types that clients negotiate, by host
#[derive(Args, Clone, Debug)]
pub struct HandshakesArgs {
    /// Show details for each host whose name contains this text
    search: Option<String>,
    #[command(flatten)]
    watch: WatchArgs,
    #[command(flatten)]
    target: TargetArgs,
}

impl HandshakesArgs {
    /// # Errors
    /// The gateway does not respond, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let search = self.search.as_deref();
        let query = encoded(search.unwrap_or_default());
        let report = AdminReport {
            path: &format!("/api/v1/handshakes?q={query}"),
            table: &|answer, layout| text(answer, search, layout),
            fails: |_| false,
        };
        self.target.print(&report, self.watch)
    }
}

/// Renders a row for each host and the overall details. With a search, renders the details of each
/// matching host instead.
fn text(answer: &HandshakesResponse, search: Option<&str>, layout: TableLayout) -> EscapedText {
    let since = answer.since;
    let mut text = EscapedText::from_line(format_args!("Completed TLS handshakes since {since}"));
    if let Some(newest) = answer.newest_since {
        text.line(format_args!(
            "The newest replica has counted since {newest}"
        ));
    }

    let mut hosts: Vec<_> = answer.hosts.iter().collect();
    // Hosts with TLS 1.2 clients come first. The sort is repeated here, because merging replicas
    // changes the counts.
    hosts.sort_by_key(|row| Reverse((tls12(&row.counts), row.counts.handshakes)));

    match search {
        None if hosts.is_empty() => text.line("No handshakes yet."),
        None => {
            text.line("");
            text.append(&host_table(&hosts, layout));
            text.append(&details("All hosts", &answer.total, layout));
        }
        Some(search) if hosts.is_empty() => {
            text.line(format_args!(
                "No handshakes yet for hosts that match \"{search}\"."
            ));
        }
        Some(_) => {
            for host in hosts {
                text.append(&details(&host.host, &host.counts, layout));
            }
        }
    }
    text
}

fn host_table(hosts: &[&HandshakesRow], layout: TableLayout) -> EscapedText {
    let mut table = TextTable::new([
        Column::essential("HOST"),
        Column::essential("HANDSHAKES"),
        Column::essential("TLS 1.2"),
        Column::useful("POST-QUANTUM"),
        Column::optional("RESUMED"),
    ]);
    for HandshakesRow { host: name, counts } in hosts {
        table.add([
            match layout.width {
                Width::Piped => shortened(name).into(),
                Width::Terminal(_) | Width::Wide => name.into(),
            },
            counts.handshakes.to_string().into(),
            tls12(counts).to_string().into(),
            share(counts.post_quantum, counts).into(),
            share(counts.resumed, counts).into(),
        ]);
    }
    table.render(layout)
}

/// Lists each value that clients have negotiated, the most frequent of each kind first.
fn details(title: &str, counts: &CountsJson, layout: TableLayout) -> EscapedText {
    let mut text = EscapedText::from_line("");
    text.line(title);
    let [post_quantum, resumed, http3] =
        [counts.post_quantum, counts.resumed, counts.http3].map(|count| share(count, counts));
    text.line(format_args!(
        "{} in total: {post_quantum} post-quantum, {resumed} resumed, {http3} HTTP/3",
        counts.handshakes
    ));

    let mut table = TextTable::new([
        Column::essential("KIND"),
        Column::essential("NEGOTIATED"),
        Column::essential("COUNT"),
        Column::useful("SHARE"),
        Column::optional("LAST SEEN"),
    ]);
    for (kind, usages) in [
        ("version", &counts.versions),
        ("suite", &counts.cipher_suites),
        ("group", &counts.groups),
        ("key", &counts.key_types),
    ] {
        let mut usages = Vec::from_iter(usages);
        usages.sort_by_key(|(_, usage)| Reverse(usage.count));
        for (name, usage) in usages {
            let count = usage.count;
            table.add([
                kind.into(),
                name.into(),
                count.to_string().into(),
                share(count, counts).into(),
                usage.last.to_string().into(),
            ]);
        }
    }
    text.append(&table.render(layout));
    text
}

fn tls12(counts: &CountsJson) -> u64 {
    counts
        .versions
        .get("TLSv1.2")
        .map_or(0, |usage| usage.count)
}

/// Formats `count` as a share of all handshakes. Rounding must not hide the last old client, so 0%
/// means none and 100% means all.
fn share(count: u64, counts: &CountsJson) -> String {
    let all = counts.handshakes;
    let percent = count as f64 * 100.0 / all as f64;
    if count == 0 {
        "0%".into()
    } else if percent < 1.0 {
        "<1%".into()
    } else if percent > 99.0 && count < all {
        ">99%".into()
    } else {
        format!("{percent:.0}%")
    }
}

/// Cuts the middle out of a long name, because hosts can differ at either end.
fn shortened(host: &str) -> String {
    let letters: Vec<_> = host.chars().collect();
    if letters.len() <= HOST_WIDTH {
        return host.into();
    }

    let kept = (HOST_WIDTH - 1) / 2;
    let start = letters.iter().take(kept);
    let end = letters.iter().skip(letters.len() - kept);
    start.chain(&['…']).chain(end).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fields::decoded;

    #[test]
    fn shares_never_round_to_0_or_100_percent() {
        let counts = decoded(json!({"handshakes": 10_000}));
        assert_eq!(
            [0, 1, 100, 5000, 9900, 9999, 10_000].map(|count| share(count, &counts)),
            ["0%", "<1%", "1%", "50%", "99%", ">99%", "100%"]
        );
    }

    #[test]
    fn billions_of_handshakes_of_a_long_name_fit_80_columns() {
        let count = 9_999_999_999_u64;
        let usage = json!({"count": count, "last": "2027-01-01T00:00:00Z"});
        let counts = json!({
            "host": "a".repeat(253), "handshakes": count, "post_quantum": count,
            "versions": {"TLSv1.2": usage}, "cipher_suites": {"ECDHE-ECDSA-CHACHA20-POLY1305": usage},
        });
        let text = text(
            &decoded(json!({"hosts": [counts], "total": counts})),
            None,
            TableLayout::PIPED,
        );
        let widths = text.lines().map(|line| line.chars().count());
        assert_eq!(widths.max(), Some(80), "{}", &*text);
    }
}
