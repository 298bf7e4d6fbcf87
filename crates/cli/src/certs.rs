//! `portcullis certs`: lists the certificates of a running gateway.

mod decide;
mod expiry;
mod export;
mod fallbacks;
mod renew;
mod state;
mod wait;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use portcullis_admin::api::CertificatesResponse;
use portcullis_admin::api::certificates::CertificateJson;
use portcullis_admin::monitor::checks::issuance::NameStatus;
use portcullis_base::clock::{self, Timestamp};
use portcullis_certs::lifetime::warning_period;
use portcullis_certs::revocation::RevocationVerdict;
use portcullis_store::decisions::Decision;
use serde::Serialize;

use super::admin::{AdminOutput, encoded};
use super::fields::{or_empty, word};
use super::output::{EscapedText, Tone, wrong_usage};
use super::report::{AdminReport, TargetArgs, WatchArgs};
use super::table::{Cell, Column, TableLayout, TextTable, Width};

/// List a running gateway's certificates
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
pub struct CertsArgs {
    #[command(subcommand)]
    command: Option<CertsCommand>,
    /// Show the certificate served for this name, or explain why there is none and exit with 1
    #[arg(conflicts_with_all = ["ocsp", "revocation", "expiry"])]
    name: Option<String>,
    /// Show each certificate's OCSP stapling status
    #[arg(long)]
    pub ocsp: bool,
    /// Show whether each certificate is revoked or due for renewal, according to OCSP, its CRL and
    /// ARI
    #[arg(long, conflicts_with = "ocsp")]
    pub revocation: bool,
    /// List everything that expires, soonest first: served chains, CAs, CRLs and client
    /// certificates
    #[arg(long, conflicts_with_all = ["ocsp", "revocation"])]
    pub expiry: bool,
    /// For cron jobs: list anything that has expired or will expire within this time, such as 14d,
    /// and exit with 1. Prints nothing if nothing is due
    #[arg(long, value_name = "DURATION", value_parser = expiry::threshold)]
    #[arg(conflicts_with_all = ["name", "ocsp", "revocation"])]
    expires_within: Option<Duration>,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Subcommand, Clone, Debug)]
enum CertsCommand {
    /// Serve a host's previous certificate again, because clients reject its renewal
    ///
    /// In a cluster, this annotates the Secret, or changes the gateway's ConfigMap for a certificate
    /// without one. On one machine, it writes to the state directory, which can require sudo. Exits
    /// with 1 if the gateway no longer has the previous certificate.
    Undo(Box<decide::DecideArgs>),
    /// Serve a host's held renewal, or confirm one that has a warning
    ///
    /// The gateway then forgets the previous certificate, so this can't be undone. It writes to the
    /// same places as undo.
    Accept(Box<decide::DecideArgs>),
    Export(Box<export::ExportArgs>),
    Renew(renew::RenewArgs),
    Wait(Box<wait::WaitArgs>),
}

impl CertsArgs {
    /// Prints the table to standard output.
    ///
    /// # Errors
    /// The gateway does not respond, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        match self.command {
            Some(CertsCommand::Undo(args)) => return args.run(Decision::Reject),
            Some(CertsCommand::Accept(args)) => return args.run(Decision::Accept),
            Some(CertsCommand::Export(args)) => return args.run(),
            Some(CertsCommand::Renew(args)) => return args.run(),
            Some(CertsCommand::Wait(args)) => return args.run(),
            None => {}
        }

        // `--expires-within` filters the table and fails if that is not empty. JSON is the
        // gateway's unfiltered response.
        if self.expires_within.is_some() && self.target.admin.output == AdminOutput::Json {
            return Ok(wrong_usage(
                "--expires-within cannot be used with --output json",
            ));
        }

        // With a name, the command shows that name's issuance state, and fails unless it is served.
        if let Some(name) = &self.name {
            let report = AdminReport {
                path: &format!("/api/v1/issuance?name={}", encoded(name)),
                table: &|answer, layout| issuance(name, answer, layout),
                fails: |answer| !answer.served,
            };
            return self.target.print(&report, WatchArgs::default());
        }

        let table = &|answer: &CertificatesResponse, layout| self.render(answer, layout);
        let report = AdminReport {
            path: "/api/v1/certificates",
            table,
            fails: |_| false,
        };

        // As an alert, the command prints nothing and succeeds unless something is due.
        if self.expires_within.is_some() {
            return self.target.alert(&report);
        }
        self.target.print(&report, WatchArgs::default())
    }

    /// Renders the table that the flags select. By default, these are the served certificates,
    /// followed by any fallbacks and other expiring objects.
    fn render(&self, answer: &CertificatesResponse, layout: TableLayout) -> EscapedText {
        if self.ocsp {
            return ocsp_table(answer, layout);
        }
        if self.revocation {
            return revocation_table(answer, layout);
        }

        // The current second has already started, so it does not count as remaining time.
        let now = clock::now() + 1;
        if let Some(threshold) = self.expires_within {
            return expiry::due_table(now + threshold, answer, now, layout).unwrap_or_default();
        }
        if self.expiry {
            return expiry::full_table(answer, now, layout)
                .unwrap_or_else(|| EscapedText::from_line("Nothing expires."));
        }

        let mut text = table(answer, now, layout);
        if let Some(fallbacks) = fallbacks::table(answer, layout) {
            text.line("");
            text.append(&fallbacks);
        }
        if let Some(others) = expiry::others_table(answer, now, layout) {
            text.line("");
            text.append(&others);
        }
        text
    }
}

fn issuance(name: &str, answer: &NameStatus, layout: TableLayout) -> EscapedText {
    let mut table = TextTable::new([
        Column::essential("NAME"),
        Column::essential("STATE"),
        Column::essential("CERTIFICATE").wrapped(),
    ]);
    table.add([name, &answer.state, &answer.message].map(Cell::from));
    table.render(layout)
}

fn table(answer: &CertificatesResponse, now: Timestamp, layout: TableLayout) -> EscapedText {
    let mut table = TextTable::new([
        Column::essential("NAMES"),
        Column::useful("SOURCE"),
        Column::optional("SERIAL"),
        Column::optional("ALGORITHM"),
        Column::essential("EXPIRES"),
        Column::useful("ISSUER").wrapped().not_piped(),
        Column::optional("OCSP"),
        Column::optional("HOSTS"),
    ]);
    for certificate in &answer.certificates {
        table.add(cells(certificate, now, layout));
    }
    table.render(layout)
}

fn ocsp_table(answer: &CertificatesResponse, layout: TableLayout) -> EscapedText {
    let head = [
        Column::essential("NAMES"),
        Column::useful("SOURCE"),
        Column::essential("OCSP"),
        Column::optional("THIS UPDATE"),
        Column::useful("NEXT UPDATE"),
        Column::optional("NEXT FETCH"),
        Column::essential("LAST ERROR").wrapped(),
    ];
    let mut table = TextTable::new(head);
    for certificate in &answer.certificates {
        table.add(staple_cells(certificate));
    }
    table.render(layout)
}

/// Renders the `--revocation` table: what OCSP, the CRL and ARI say about each certificate.
fn revocation_table(answer: &CertificatesResponse, layout: TableLayout) -> EscapedText {
    let mut table = TextTable::new([
        Column::essential("NAMES"),
        Column::useful("SOURCE"),
        Column::essential("VERDICT"),
        Column::optional("OCSP"),
        Column::optional("CRL"),
        Column::optional("ARI"),
        Column::useful("RENEW BY"),
        Column::essential("DETAILS").wrapped(),
    ]);
    for certificate in &answer.certificates {
        let crl = certificate.revocation.crl.as_ref();
        let ari = certificate.revocation.ari.as_ref();
        let details = [
            crl.and_then(|crl| crl.reason.as_deref()),
            ari.and_then(|ari| ari.explanation_url.as_deref()),
            crl.and_then(|crl| crl.last_error.as_deref()),
            ari.and_then(|ari| ari.last_error.as_deref()),
        ];
        let details: Vec<_> = details.into_iter().flatten().collect();

        table.add([
            abbreviated(&certificate.names).into(),
            certificate
                .secret
                .as_deref()
                .unwrap_or("(generated)")
                .into(),
            state(certificate.revocation.verdict),
            state(certificate.ocsp.state),
            state(crl.map(|crl| crl.verdict)),
            state(ari.map(|ari| ari.verdict)),
            or_empty(&ari.and_then(|ari| ari.window_end)).into(),
            details.join("; ").into(),
        ]);
    }
    table.render(layout)
}

fn staple_cells(certificate: &CertificateJson) -> [Cell; 7] {
    let CertificateJson {
        names,
        secret,
        ocsp,
        ..
    } = certificate;
    [
        abbreviated(names).into(),
        secret.as_deref().unwrap_or("(generated)").into(),
        state(ocsp.state),
        or_empty(&ocsp.this_update).into(),
        or_empty(&ocsp.next_update).into(),
        or_empty(&ocsp.next_fetch).into(),
        or_empty(&ocsp.last_error).into(),
    ]
}

/// Returns one row of the default table.
fn cells(certificate: &CertificateJson, now: Timestamp, layout: TableLayout) -> [Cell; 8] {
    let CertificateJson {
        names,
        secret,
        serial,
        algorithm,
        issuer,
        hosts,
        default,
        ocsp,
        ..
    } = certificate;

    // The default certificate serves every name that no other certificate covers. If hosts also use
    // it explicitly, those are listed instead.
    let hosts = if hosts.is_empty() && *default {
        "(all other names)".into()
    } else {
        abbreviated(hosts)
    };

    [
        abbreviated(names).into(),
        secret.as_deref().unwrap_or("(generated)").into(),
        serial_cell(serial, layout),
        match certificate.key_bits {
            Some(bits) => format!("{algorithm} {bits}").into(),
            None => algorithm.into(),
        },
        expiry(certificate, now),
        issuer.into(),
        state(ocsp.state),
        hosts.into(),
    ]
}

fn abbreviated(names: &[String]) -> String {
    const MAX_NAMES: usize = 2;
    let shown = names
        .iter()
        .take(MAX_NAMES)
        .map(String::as_str)
        .collect::<Vec<_>>()
        .join(", ");
    match names.len().saturating_sub(MAX_NAMES) {
        0 => shown,
        more => format!("{shown} +{more}"),
    }
}

/// Abbreviates the serial number, except with `-o wide`. The first digits are enough to distinguish
/// certificates.
fn serial_cell(serial: &str, layout: TableLayout) -> Cell {
    const MAX_DIGITS: usize = 12;
    let start: String = serial.chars().take(MAX_DIGITS).collect();
    if start.len() < serial.len() && layout.width != Width::Wide {
        format!("{start}…").into()
    } else {
        serial.into()
    }
}

/// Returns the expiry date and the time left, in a color that shows how urgent a renewal is.
fn expiry(certificate: &CertificateJson, now: Timestamp) -> Cell {
    let end = certificate.expires.0;
    let Some(date) = end.to_date_time().map(|end| end.date()) else {
        return "".into();
    };
    let left = end - now;
    if left < 0 {
        return Cell::new(format!("{date} (expired)"), Tone::Bad);
    }

    let period = warning_period(certificate.not_before.0, end);

    // The most urgent condition comes first. A held renewal is a new certificate that the gateway
    // refuses to serve because clients may reject it. The second half of the warning period counts
    // as critical.
    let (note, tone) = match certificate.revocation.verdict {
        RevocationVerdict::Revoked => (", revoked", Tone::Bad),
        RevocationVerdict::RevocationAnnounced => (", revocation announced", Tone::Bad),
        _ if certificate.held.is_some() => (", renewal held", Tone::Bad),
        RevocationVerdict::RenewalOverdue => (", renewal overdue", Tone::Warning),
        _ if left <= period / 2 => ("", Tone::Bad),
        _ if left <= period => ("", Tone::Warning),
        _ => ("", Tone::Plain),
    };

    let left = match left / 3600 {
        // Below two days, whole days would be too coarse.
        hours @ ..48 => format!("{hours}h"),
        hours => format!("{}d", hours / 24),
    };
    Cell::new(format!("{date} ({left}{note})"), tone)
}

/// Returns a colored cell for an OCSP state or a revocation verdict.
fn state(state: impl Serialize) -> Cell {
    let state = word(state);
    let tone = match &*state {
        "good" => Tone::Good,
        "revoked" | "revocation_announced" | "error" => Tone::Bad,
        "pending" | "issuer_unknown" | "unknown" | "renewal_overdue" => Tone::Warning,
        _ => Tone::Faint,
    };
    Cell::new(state, tone)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use time::macros::datetime;

    use super::*;
    use crate::fields::decoded;

    #[test]
    fn lists_each_certificate() {
        let answer = json!({ "certificates": [
            { "names": ["ingress.local"], "secret": null, "serial": "01", "algorithm": "ECDSA P-256",
              "expires": "2027-11-30T00:00:00Z", "hosts": [], "default": true, "ocsp": { "state": "no_responder" } },
            { "names": ["a.example", "b.example", "c.example"], "secret": "shop/tls", "serial": "0123456789abcdef",
              "algorithm": "RSA", "key_bits": 3072, "expires": "2026-12-03T12:00:00Z", "hosts": ["a.example"], "default": false,
              "ocsp": { "state": "good" } },
            { "expires": "2026-11-01T00:00:00Z", "names": ["old.example"], "hosts": ["\u{1b}[2J"] },
        ] });
        let table = table(
            &decoded(answer),
            datetime!(2026-11-30 00:00 UTC).into(),
            TableLayout::PIPED,
        );
        insta::assert_snapshot!(table, @r"
        NAMES                    SOURCE       SERIAL         ALGORITHM    EXPIRES               OCSP          HOSTS
        ingress.local            (generated)  01             ECDSA P-256  2027-11-30 (365d)     no_responder  (all other names)
        a.example, b.example +1  shop/tls     0123456789ab…  RSA 3072     2026-12-03 (3d)       good          a.example
        old.example              (generated)                              2026-11-01 (expired)  disabled      \u{1b}[2J
        ");
    }

    #[test]
    fn wide_output_has_the_whole_serial_number() {
        let answer = json!({ "certificates": [{ "serial": "0123456789abcdef" }] });
        let now = datetime!(2026-11-30 00:00 UTC).into();
        let table = table(&decoded(answer), now, TableLayout::wide()).to_string();
        assert!(table.contains("0123456789abcdef"), "{table}");
    }

    #[test]
    fn the_color_of_the_expiry_follows_the_lifetime() {
        let certificate = decoded(
            json!({ "not_before": "2026-12-01T00:00:00Z", "expires": "2026-12-07T00:00:00Z" }),
        );
        for (now, left, tone) in [
            (datetime!(2026-12-04 00:00 UTC), "3d", Tone::Plain),
            (datetime!(2026-12-06 00:00 UTC), "24h", Tone::Warning),
            (datetime!(2026-12-06 12:00 UTC), "12h", Tone::Bad),
        ] {
            assert_eq!(
                expiry(&certificate, now.into()),
                Cell::new(format!("2026-12-07 ({left})"), tone)
            );
        }
    }

    #[test]
    fn lists_verdicts_with_their_sources() {
        let answer = json!({ "certificates": [
            { "names": ["a.example"], "secret": "shop/tls", "ocsp": { "state": "no_responder" },
              "revocation": { "verdict": "revoked", "crl": { "verdict": "revoked", "reason": "superseded" },
                              "ari": { "verdict": "unknown", "last_error": "timeout" } } },
        ] });
        insta::assert_snapshot!(revocation_table(&decoded(answer), TableLayout::PIPED), @r"
        NAMES      SOURCE    VERDICT  OCSP          CRL      ARI      RENEW BY  DETAILS
        a.example  shop/tls  revoked  no_responder  revoked  unknown            superseded; timeout
        ");
    }

    #[test]
    fn lists_staples_with_times_and_errors() {
        let answer = json!({ "certificates": [
            { "names": ["a.example"], "secret": "shop/tls",
              "ocsp": { "state": "good", "this_update": "2026-11-29T12:00:00Z",
                        "next_update": "2026-12-06T12:00:00Z", "next_fetch": "2026-12-03T00:17:42Z" } },
            { "names": ["b.example"], "secret": "shop/other", "ocsp": { "state": "error", "last_error": "timeout" } },
        ] });
        insta::assert_snapshot!(ocsp_table(&decoded(answer), TableLayout::PIPED), @r"
        NAMES      SOURCE      OCSP   THIS UPDATE           NEXT UPDATE           NEXT FETCH            LAST ERROR
        a.example  shop/tls    good   2026-11-29T12:00:00Z  2026-12-06T12:00:00Z  2026-12-03T00:17:42Z
        b.example  shop/other  error                                                                    timeout
        ");
    }
}
