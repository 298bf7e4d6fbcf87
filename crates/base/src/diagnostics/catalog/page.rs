//! Generates `docs/diagnostics.md`.

use std::fmt::Write;
use std::fs;

use super::TOPICS;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

const INTRODUCTION: &str = "\
# Diagnostics

<!-- Generated from crates/base/src/diagnostics/catalog.rs; to update it: cargo xtask generate pages -->

Every problem reported by `portcullis check`, `portcullis problems`, the log, Events or the [admin API](admin-api.md)
has one of the reasons below. The accompanying message tells you the object, the field and the details. `check` exits
with status 1 if it finds an error. With `--strict`, it does the same for warnings.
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
