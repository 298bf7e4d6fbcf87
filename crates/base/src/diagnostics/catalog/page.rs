//! Generates `docs/diagnostics.md`.

use std::fmt::Write;
use std::fs;

use super::TOPICS;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

const INTRODUCTION: &str = "\
# Diagnostics

<!-- Generated from crates/base/src/diagnostics/catalog.rs; to update it: cargo xtask generate pages -->

Each problem in `portcullis check`, `portcullis problems`, the log, Events and the [admin API](admin-api.md) has one of
these reasons. Its message names the object, the field and the details. Errors make `check` exit with 1, and with
`--strict` so do warnings.
";

fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (heading, rows) in TOPICS {
        writeln!(
            page,
            "\n## {heading}\n\n| reason | meaning | what to do |\n|---|---|---|"
        )
        .unwrap();
        for (reason, meaning, step) in *rows {
            writeln!(page, "| `{reason}` | {meaning} | {step} |").unwrap();
        }
    }
    page
}

#[test]
fn the_page_is_current() {
    let file = format!("{ROOT}/docs/diagnostics.md");
    if std::env::var_os("PORTCULLIS_UPDATE_DOCS").is_some() {
        fs::write(&file, page()).unwrap();
    }
    assert!(
        fs::read_to_string(file).unwrap_or_default() == page(),
        "run cargo xtask generate pages"
    );
}
