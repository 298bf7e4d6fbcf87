//! `portcullis certs --expiry` and `--expires-within`: everything that stops traffic when it
//! expires.

use std::time::Duration;

use portcullis_admin::api::CertificatesResponse;
use portcullis_admin::api::certificates::CertificateJson;
use portcullis_admin::api::expiry::OtherJson;
use portcullis_base::clock::Timestamp;
use portcullis_settings::value::parse_duration_up_to;

use super::{abbreviated, expiry};
use crate::output::EscapedText;
use crate::table::{Column, TableLayout, TextTable};

/// Renders the table of CAs, CRLs and client certificates.
pub(super) fn others_table(
    answer: &CertificatesResponse,
    now: Timestamp,
    layout: TableLayout,
) -> Option<EscapedText> {
    table(answer.others.clone(), now, layout)
}

/// Renders the table of everything that expires, including the served certificates.
pub(super) fn full_table(
    answer: &CertificatesResponse,
    now: Timestamp,
    layout: TableLayout,
) -> Option<EscapedText> {
    table(all(answer).collect(), now, layout)
}

/// Renders the rows of [`full_table`] that expire by `deadline`.
pub(super) fn due_table(
    deadline: Timestamp,
    answer: &CertificatesResponse,
    now: Timestamp,
    layout: TableLayout,
) -> Option<EscapedText> {
    let is_due = |row: &OtherJson| row.expires.0 <= deadline;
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
fn all(answer: &CertificatesResponse) -> impl Iterator<Item = OtherJson> {
    let served = answer
        .certificates
        .iter()
        .cloned()
        .filter_map(|certificate| {
            Some(OtherJson {
                kind: "server".into(),
                object: match certificate.secret? {
                    file if file.starts_with('/') => file,
                    secret => format!("Secret {secret}"),
                },
                subject: Some(abbreviated(&certificate.names)),
                issuer: certificate.issuer,
                not_before: certificate.not_before,
                expires: certificate.expires,
                ..OtherJson::default()
            })
        });
    answer.others.iter().cloned().chain(served)
}

/// Renders `rows` in order of expiry. Returns `None` if there are none.
fn table(mut rows: Vec<OtherJson>, now: Timestamp, layout: TableLayout) -> Option<EscapedText> {
    if rows.is_empty() {
        return None;
    }
    rows.sort_by_key(|row| row.expires);

    let mut table = TextTable::new([
        Column::essential("EXPIRES"),
        Column::useful("KIND"),
        Column::useful("SUBJECT").wrapped(),
        Column::optional("ISSUER").wrapped(),
        Column::essential("OBJECT"),
    ]);
    for row in rows {
        let dates = CertificateJson {
            not_before: row.not_before,
            expires: row.expires,
            ..CertificateJson::default()
        };
        table.add([
            expiry(&dates, now),
            row.kind.into(),
            row.subject.unwrap_or_default().into(),
            row.issuer.into(),
            row.file.unwrap_or(row.object).into(),
        ]);
    }
    Some(table.render(layout))
}
