//! `portcullis migrate compare --old URL --new URL FILE…`: sends the same requests to two gateways
//! and compares the responses.
//!
//! Requests only go to these two addresses: redirects are not followed. Their number, rate and
//! duration are limited.

mod gateway;
mod requests;

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::{Args, value_parser};
use gateway::{ComparedParts, ConnectionOptions, GatewayUrl, NO_RESPONSE};
use http::HeaderName;
use portcullis_admin::monitor::problem::plural;
use portcullis_base::text;
use portcullis_daemon::runtime;
use portcullis_tls::client::{ClientTls, TrustedRoots};
use requests::{RequestListLine, SafeRequest};
use serde::Serialize;
use tokio::time::{MissedTickBehavior, interval};

use crate::output::{EscapedText, OutputFormat, Tone, exit_code};
use crate::table::{Cell, Column, TableLayout, TextTable};

/// Send the same GET and HEAD requests to two gateways and compare the responses
///
/// Exits with 0 if all responses match, and with 1 if any response differs or is missing.
#[derive(Debug, Args)]
pub struct CompareArgs {
    /// The current gateway, such as https://203.0.113.5
    #[arg(long, value_name = "URL", value_parser = GatewayUrl::parse)]
    old: GatewayUrl,
    /// The gateway to compare with
    #[arg(long, value_name = "URL", value_parser = GatewayUrl::parse)]
    new: GatewayUrl,
    /// Access logs, or files with one path or URL per line; use - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Host to use for requests that have none, as in ingress-nginx access logs
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// Additional response header to compare
    #[arg(long = "header", value_name = "NAME")]
    headers: Vec<HeaderName>,
    /// Maximum number of distinct requests
    #[arg(long, value_name = "COUNT", default_value_t = 1000)]
    limit: usize,
    /// Requests per second to each gateway
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Maximum duration in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    time: u64,
    /// PEM file with the roots used to verify both gateways; defaults to the public and system
    /// roots
    #[arg(long, value_name = "FILE", conflicts_with = "insecure")]
    cacert: Option<PathBuf>,
    /// Accept any certificate
    #[arg(long)]
    insecure: bool,
    /// Start each connection with a PROXY protocol header, as the load balancer does
    #[arg(long)]
    proxy_protocol: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

/// Response headers that are always compared.
const COMPARED: [&str; 12] = [
    "access-control-allow-credentials",
    "access-control-allow-origin",
    "allow",
    "cache-control",
    "content-encoding",
    "content-security-policy",
    "content-type",
    "location",
    "strict-transport-security",
    "www-authenticate",
    "x-content-type-options",
    "x-frame-options",
];

#[derive(Debug, Default, Serialize)]
struct ReplayResult {
    compared: usize,
    /// Lines with a method other than GET and HEAD.
    unsafe_requests: usize,
    /// Lines without a valid request.
    unreadable: usize,
    /// Requests omitted because of `--limit` or `--time`.
    left_out: usize,
    differences: Vec<ResponseDifference>,
}

#[derive(Debug, Serialize)]
struct ResponseDifference {
    request: String,
    part: String,
    /// The old gateway's value, or `None` if its response does not have the part.
    old: Option<String>,
    new: Option<String>,
}

impl CompareArgs {
    /// Prints the differences to standard output.
    ///
    /// # Errors
    /// A file cannot be read, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let options = ConnectionOptions {
            tls: self.tls()?,
            proxy_protocol: self.proxy_protocol,
        };
        let (mut comparison, requests) = self.requests()?;
        runtime::current_thread()?.block_on(self.replay(&requests, &options, &mut comparison));
        self.output
            .render(&comparison, ReplayResult::to_text)?
            .print()?;
        Ok(exit_code(comparison.differences.is_empty()))
    }

    fn tls(&self) -> anyhow::Result<ClientTls> {
        let Some(file) = &self.cacert else {
            return Ok(if self.insecure {
                ClientTls::unverified()
            } else {
                ClientTls::verified(TrustedRoots::Default)?
            });
        };

        let roots = text::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        let unusable = || format!("{}: no certificates in PEM", file.display());
        ClientTls::verified(TrustedRoots::Pem(&roots)).with_context(unusable)
    }

    /// Returns each distinct request once, in file order, and the counts of skipped lines.
    fn requests(&self) -> anyhow::Result<(ReplayResult, Vec<SafeRequest>)> {
        let mut comparison = ReplayResult::default();
        let mut requests = Vec::new();
        let mut seen = HashSet::new();
        for file in &self.files {
            for line in lines(file).with_context(|| format!("cannot read {}", file.display()))? {
                let line = line.with_context(|| format!("cannot read {}", file.display()))?;
                match RequestListLine::parse(&String::from_utf8_lossy(&line)) {
                    RequestListLine::Request(mut request) => {
                        request.host = request.host.or_else(|| self.host.clone());
                        if requests.len() == self.limit && !seen.contains(&request) {
                            comparison.left_out += 1;
                        } else if seen.insert(request.clone()) {
                            requests.push(request);
                        }
                    }
                    RequestListLine::Unsafe => comparison.unsafe_requests += 1,
                    RequestListLine::Unreadable => comparison.unreadable += 1,
                    RequestListLine::Empty => {}
                }
            }
        }
        Ok((comparison, requests))
    }

    /// Sends each request to both gateways at the configured rate, until the time is up.
    async fn replay(
        &self,
        requests: &[SafeRequest],
        options: &ConnectionOptions,
        comparison: &mut ReplayResult,
    ) {
        let fields = COMPARED
            .into_iter()
            .map(HeaderName::from_static)
            .chain(self.headers.iter().cloned());
        let fields: Vec<_> = fields.collect();

        let end = Instant::now() + Duration::from_secs(self.time);
        let mut turns = interval(Duration::from_secs(1) / self.rate);
        // Requests are not sent faster after a slow response.
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);

        for (index, request) in requests.iter().enumerate() {
            turns.tick().await;
            if Instant::now() >= end {
                comparison.left_out += requests.len() - index;
                break;
            }

            let respond =
                async |gateway: &GatewayUrl| gateway.respond(request, &fields, options).await;
            let (old, new) = tokio::join!(respond(&self.old), respond(&self.new));
            comparison.compared += 1;

            let mut different = differing(&old, &new);

            // If the old gateway did not respond at all, there are no parts whose stability a
            // second request could check.
            if !different.is_empty() && !old.contains_key(NO_RESPONSE) {
                // Responses with a timestamp or token differ for each request, so parts that the
                // old gateway does not repeat are ignored.
                turns.tick().await;
                let unstable = differing(&old, &respond(&self.old).await);
                different.retain(|part| !unstable.contains(part));
            }

            comparison
                .differences
                .extend(different.into_iter().map(|part| ResponseDifference {
                    request: request.to_string(),
                    old: old.get(&part).cloned(),
                    new: new.get(&part).cloned(),
                    part,
                }));
        }
    }
}

/// Returns the lines of `file` as bytes, because they may contain invalid UTF-8.
fn lines(file: &Path) -> io::Result<Box<dyn Iterator<Item = io::Result<Vec<u8>>>>> {
    if file == Path::new("-") {
        return Ok(Box::new(io::stdin().lock().split(b'\n')));
    }
    Ok(Box::new(BufReader::new(File::open(file)?).split(b'\n')))
}

/// Returns the names of the parts that differ. Two failed responses also count as different.
fn differing(old: &ComparedParts, new: &ComparedParts) -> BTreeSet<String> {
    if old.contains_key(NO_RESPONSE) || new.contains_key(NO_RESPONSE) {
        return [NO_RESPONSE.to_owned()].into();
    }
    old.keys()
        .chain(new.keys())
        .filter(|part| old.get(*part) != new.get(*part))
        .cloned()
        .collect()
}

impl ReplayResult {
    /// Builds a table with one row for each response part that differs.
    fn table(&self) -> TextTable<4> {
        // This command has no `-o wide`, so nothing may be left out.
        let mut table = TextTable::new([
            Column::essential("REQUEST").wrapped(),
            Column::essential("DIFFERS IN").wrapped(),
            Column::essential("OLD").wrapped(),
            Column::essential("NEW").wrapped(),
        ]);
        let mut previous = "";
        for difference in &self.differences {
            let value = |value: &Option<String>| match value {
                Some(value) => Cell::from(value),
                None => Cell::new("-", Tone::Faint),
            };
            // The request is only printed in its first row.
            let request = if previous == difference.request {
                ""
            } else {
                &*difference.request
            };
            previous = &difference.request;
            let part = Cell::new(&difference.part, Tone::Warning);
            table.add([
                request.into(),
                part,
                value(&difference.old),
                value(&difference.new),
            ]);
        }

        table
    }

    /// Renders the differences, their total, and the requests that were not compared.
    fn to_text(&self) -> EscapedText {
        let mut text = EscapedText::default();
        if !self.differences.is_empty() {
            text = self.table().render(TableLayout::detect());
            text.line("");
        }
        let differing: BTreeSet<_> = self.differences.iter().map(|row| &row.request).collect();
        let compared = plural(self.compared, "request");
        let verb = if differing.len() == 1 {
            "differs"
        } else {
            "differ"
        };
        text.line(format!("{compared} compared, {} {verb}", differing.len()));

        for (count, noun, what) in [
            (
                self.unsafe_requests,
                "line",
                "skipped: the method is not GET or HEAD",
            ),
            (self.unreadable, "line", "skipped: no valid request"),
            (
                self.left_out,
                "request",
                "omitted because of --limit or --time",
            ),
        ] {
            if count > 0 {
                text.line(format!("{} {what}", plural(count, noun)));
            }
        }
        text
    }
}
