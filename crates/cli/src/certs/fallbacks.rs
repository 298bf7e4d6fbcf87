//! The certificates that are served although their Secret does not provide them.

use serde_json::Value;

use super::serial_cell;
use crate::fields::{list, string};
use crate::output::{EscapedText, Tone};
use crate::table::{Cell, Column, TableLayout, TextTable};

/// Lists each fallback, and whether a new replica would serve it too. A fallback is a certificate
/// that is served although its Secret does not provide it in that form. Returns `None` if there are
/// no fallbacks.
pub(super) fn table(answer: &Value, layout: TableLayout) -> Option<EscapedText> {
    let all = list(answer, "certificates").iter();
    let mut fallbacks = all
        .filter(|certificate| certificate["fallback"].is_object())
        .peekable();
    fallbacks.peek()?;

    let mut table = TextTable::new([
        Column::essential("SOURCE"),
        Column::optional("SERIAL"),
        Column::essential("FALLBACK").wrapped(),
        Column::essential("A NEW PROCESS"),
    ]);
    for certificate in fallbacks {
        let fallback = &certificate["fallback"];

        // `held` means that the previous certificate is served in place of its replacement,
        // `completed` that a missing intermediate came from an earlier chain, and `deleted` that
        // the Secret is gone and its grace period is running. A hold has no reason if nothing was
        // rejected: the name has moved to an issuer that has no certificate for it yet. An unknown
        // kind is printed as it is.
        let cause = match (string(fallback, "kind"), certificate["held"].as_str()) {
            ("held", Some(reason)) => format!("renewal held ({reason})"),
            ("held", None) => "waits for a successor".to_owned(),
            ("completed", _) => "chain completed".to_owned(),
            ("deleted", _) => "deleted".to_owned(),
            (other, _) => other.to_owned(),
        };

        // `kept` is true if a new replica or a restarted gateway would serve the same certificate.
        let outlook = if fallback["kept"] == true {
            Cell::new("keeps it", Tone::Good)
        } else {
            Cell::new("would differ", Tone::Bad)
        };

        table.add([
            string(certificate, "secret").into(),
            serial_cell(string(certificate, "serial"), layout),
            cause.into(),
            outlook,
        ]);
    }
    Some(table.render(layout))
}
