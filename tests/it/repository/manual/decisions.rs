//! The decision records in `docs/adr`: their generated index, and that users never need them.

use std::path::Path;

use super::markdown::Page;
use crate::fixtures::golden::assert_golden;

const INDEX: &str = "docs/adr/README.md";

const INTRODUCTION: &str = "\
# Decisions

<!-- Generated from the records by `cargo xtask generate decisions`. Do not edit. -->

Each record states a current decision, with its context, rejected alternatives and consequences.
When a decision changes, its record is rewritten. Limits that users need are in the manual.
";

/// The files and folders that are written for contributors. All other pages are for users.
const CONTRIBUTOR_PAGES: [&str; 7] = [
    "CONTRIBUTING.md",
    "bench/README.md",
    "docs/adr",
    "docs/architecture.md",
    "docs/releasing.md",
    "docs/testing.md",
    "e2e",
];

struct Record {
    file: String,
    number: String,
    title: String,
}

impl Record {
    fn parse(page: &Page) -> Self {
        let file = page.path.file_name().unwrap().to_str().unwrap();
        let mut lines = page.text.lines().filter(|line| !line.is_empty());

        let heading = lines.next().and_then(|line| line.strip_prefix("# "));
        let Some((number, title)) = heading.and_then(|text| text.split_once(". ")) else {
            panic!("{file} must start with `# NUMBER. Title`");
        };

        assert_eq!(lines.next(), Some("Status: accepted."), "{file}");

        Self {
            file: file.to_owned(),
            number: number.to_owned(),
            title: title.to_owned(),
        }
    }
}

fn records() -> Vec<Record> {
    let mut pages = Page::all();
    pages.retain(|page| page.path.starts_with("docs/adr") && page.path != Path::new(INDEX));
    pages.sort_by(|left, right| left.path.cmp(&right.path));
    pages.iter().map(Record::parse).collect()
}

#[test]
fn the_index_lists_every_record() {
    let mut index = format!("{INTRODUCTION}\n| number | decision |\n|---|---|\n");
    for record in records() {
        let (number, title, file) = (record.number, record.title, record.file);
        index += &format!("| {number} | [{title}]({file}) |\n");
    }

    assert_golden(INDEX, &index);
}

#[test]
fn user_pages_link_to_no_record() {
    let mut pages = Page::all();
    pages.push(Page::read("crates/certs/README.md"));

    for page in pages {
        let is_for_contributors = CONTRIBUTOR_PAGES.iter().any(|it| page.path.starts_with(it));
        assert!(
            is_for_contributors || !page.text.contains("adr/0"),
            "{} links to a decision record: state the fact in the manual instead",
            page.path.display()
        );
    }
}
