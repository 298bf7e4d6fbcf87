//! `portcullis certs --expiry` and `--expires-within`: everything that stops traffic when it
//! expires.

use std::time::Duration;

use portcullis_base::clock::Timestamp;
use portcullis_settings::value::parse_duration_up_to;
use serde::Deserialize;
use serde_json::Value;

use super::{CertificateRow, abbreviated, certificates, expiry};
use crate::fields::list;
use crate::output::EscapedText;
use crate::table::{Column, TableLayout, TextTable};

/// An entry of `others` in `/api/v1/certificates`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ExpiringItem {
    kind: String,
    object: String,
    file: Option<String>,
    subject: Option<String>,
    issuer: String,
    not_before: Option<String>,
    expires: Option<String>,
}

fn others(answer: &Value) -> impl Iterator<Item = ExpiringItem> {
    list(answer, "others")
        .iter()
        .map(|row| serde_json::from_value(row.clone()).unwrap_or_default())
        .map(|other: ExpiringItem| ExpiringItem {
            object: other.file.clone().unwrap_or(other.object),
            ..other
        })
}

/// Renders the table of CAs, CRLs and client certificates.
pub(super) fn others_table(
    answer: &Value,
    now: Timestamp,
    layout: TableLayout,
) -> Option<EscapedText> {
    table(others(answer).collect(), now, layout)
}

/// Renders the table of everything that expires, including the served certificates.
pub(super) fn full_table(
    answer: &Value,
    now: Timestamp,
    layout: TableLayout,
) -> Option<EscapedText> {
    table(all(answer).collect(), now, layout)
}

/// Renders the rows of [`full_table`] that expire by `deadline`.
pub(super) fn due_table(
    deadline: Timestamp,
    answer: &Value,
    now: Timestamp,
    layout: TableLayout,
) -> Option<EscapedText> {
    // An unreadable date is listed, because empty output would mean that all is well.
    let is_due = |row: &ExpiringItem| {
        let expires = row.expires.as_deref().and_then(Timestamp::from_rfc3339);
        expires.is_none_or(|expires| expires <= deadline)
    };
    table(all(answer).filter(is_due).collect(), now, layout)
}

/// Parses the threshold. It requires a unit, because the parser would read `14` as seconds and most
/// people as days.
pub(super) fn threshold(text: &str) -> Result<Duration, &'static str> {
    const TEN_YEARS: Duration = Duration::from_secs(3650 * 24 * 3600);
    let has_unit = text.ends_with(|last: char| last.is_ascii_alphabetic());
    parse_duration_up_to(text, TEN_YEARS)
        .filter(|_| has_unit)
        .ok_or("expected a duration with a unit, such as 14d or 36h, of at most 3650d")
}

/// Returns everything that expires, except the generated default certificate.
fn all(answer: &Value) -> impl Iterator<Item = ExpiringItem> {
    let served = certificates(answer).filter_map(|certificate| {
        Some(ExpiringItem {
            kind: "server".into(),
            file: None,
            object: match certificate.secret? {
                file if file.starts_with('/') => file,
                secret => format!("Secret {secret}"),
            },
            subject: Some(abbreviated(&certificate.names)),
            issuer: certificate.issuer,
            not_before: certificate.not_before,
            expires: certificate.expires.or(certificate.not_after),
        })
    });
    others(answer).chain(served)
}

/// Renders `rows` in order of expiry. Returns `None` if there are none.
fn table(mut rows: Vec<ExpiringItem>, now: Timestamp, layout: TableLayout) -> Option<EscapedText> {
    if rows.is_empty() {
        return None;
    }
    rows.sort_by(|a, b| a.expires.cmp(&b.expires));

    let mut table = TextTable::new([
        Column::essential("EXPIRES"),
        Column::useful("KIND"),
        Column::useful("SUBJECT").wrapped(),
        Column::optional("ISSUER").wrapped(),
        Column::essential("OBJECT"),
    ]);
    for row in rows {
        let dates = CertificateRow {
            not_before: row.not_before,
            expires: row.expires,
            ..CertificateRow::default()
        };
        table.add([
            expiry(&dates, now),
            row.kind.into(),
            row.subject.unwrap_or_default().into(),
            row.issuer.into(),
            row.object.into(),
        ]);
    }
    Some(table.render(layout))
}
