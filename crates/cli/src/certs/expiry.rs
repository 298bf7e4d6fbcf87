//! `portcullis certs --expiry`: everything that stops traffic when it expires.

use serde::Deserialize;
use serde_json::Value;
use time::OffsetDateTime;

use super::{Certificate, abbreviated, certificates, expiry};
use crate::fields::list;
use crate::output::Text;
use crate::table::Table;

/// An entry of `others` in `/api/v1/certificates`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Other {
    kind: String,
    object: String,
    subject: Option<String>,
    issuer: String,
    not_before: Option<String>,
    expires: Option<String>,
}

/// `None` without any row. The first to expire comes first.
pub(super) fn table(
    answer: &Value,
    with_served: bool,
    now: OffsetDateTime,
    colors: bool,
) -> Option<Text> {
    let others = list(answer, "others");
    let others = others
        .iter()
        .map(|row| serde_json::from_value::<Other>(row.clone()).unwrap_or_default());
    let served = certificates(answer)
        .filter(|_| with_served)
        .filter_map(|it| {
            Some(Other {
                kind: "server".into(),
                object: format!("Secret {}", it.secret?),
                subject: Some(abbreviated(&it.names)),
                issuer: it.issuer,
                not_before: it.not_before,
                expires: it.expires.or(it.not_after),
            })
        });
    let mut all: Vec<_> = others.chain(served).collect();
    all.sort_by(|a, b| a.expires.cmp(&b.expires));
    all.first()?;
    let mut table = Table::new(["EXPIRES", "KIND", "SUBJECT", "ISSUER", "OBJECT"]);
    for Other {
        kind,
        object,
        subject,
        issuer,
        not_before,
        expires,
    } in all
    {
        let left = expiry(
            &Certificate {
                not_before,
                expires,
                ..Certificate::default()
            },
            now,
        );
        table.add([
            left,
            kind.into(),
            subject.unwrap_or_default().into(),
            issuer.into(),
            object.into(),
        ]);
    }
    Some(table.render(colors))
}
