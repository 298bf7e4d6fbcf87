//! The certificates that are served although their Secret does not provide them.

use portcullis_admin::api::CertificatesResponse;
use portcullis_admin::view::FallbackKind;

use super::serial_cell;
use crate::fields::or_empty;
use crate::output::{EscapedText, Tone};
use crate::table::{Cell, Column, TableLayout, TextTable};

/// Lists each fallback, and whether a new replica would serve it too. A fallback is a certificate
/// that is served although its Secret does not provide it in that form. Returns `None` if there are
/// no fallbacks.
pub(super) fn table(answer: &CertificatesResponse, layout: TableLayout) -> Option<EscapedText> {
    let all = answer.certificates.iter();
    let mut fallbacks = all
        .filter_map(|certificate| Some((certificate, certificate.fallback?)))
        .peekable();
    fallbacks.peek()?;

    let mut table = TextTable::new([
        Column::essential("SOURCE"),
        Column::optional("SERIAL"),
        Column::essential("FALLBACK").wrapped(),
        Column::essential("A NEW PROCESS"),
    ]);
    for (certificate, fallback) in fallbacks {
        let cause = match (fallback.kind, &certificate.held) {
            (FallbackKind::Held, Some(reason)) => format!("renewal held ({reason})"),
            // Nothing was rejected: the name has moved to an issuer that has no certificate for it
            // yet.
            (FallbackKind::Held, None) => "waits for a successor".to_owned(),
            (FallbackKind::Completed, _) => "chain completed".to_owned(),
            (FallbackKind::Deleted, _) => "deleted".to_owned(),
        };

        let outlook = if fallback.kept {
            Cell::new("keeps it", Tone::Good)
        } else {
            Cell::new("would differ", Tone::Bad)
        };

        table.add([
            or_empty(&certificate.secret).into(),
            serial_cell(&certificate.serial, layout),
            cause.into(),
            outlook,
        ]);
    }
    Some(table.render(layout))
}
