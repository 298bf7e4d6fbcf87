//! Checks the manual in `docs`: its index, links and versions, and that its examples work.

mod advice;
mod decisions;
mod first_ingress;
mod links;
mod manifests;
pub mod markdown;
mod recipes;
mod versions;

use portcullis_testing::curl;

use self::markdown::{Page, code_blocks};

/// Runs curl, which must succeed, and returns its output.
fn curl(arguments: &[&str]) -> String {
    let output = curl::command().arg("-sS").args(arguments).output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the lines of `example` that set an annotation without a prefix.
fn unprefixed_annotations(example: &str) -> Vec<&str> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let lines: Vec<_> = example.lines().collect();
    let mut found = Vec::new();
    for (number, line) in lines.iter().enumerate() {
        let Some(rest) = line.trim_start().strip_prefix("annotations:") else {
            continue;
        };
        let nested: Vec<_> = lines[number + 1..]
            .iter()
            .take_while(|it| indent(it) > indent(line))
            .collect();
        let entries = nested
            .iter()
            .filter(|it| indent(it) == indent(nested[0]))
            .map(|it| **it)
            .chain([rest]);
        found.extend(entries.filter(|entry| {
            entry
                .split_once(':')
                .is_some_and(|(key, _)| !key.contains('/'))
        }));
    }
    found
}

#[test]
fn no_code_block_of_the_readme_scrolls_sideways() {
    let readme = Page::read("README.md");
    for (_, block) in code_blocks(&readme.text) {
        for line in block.lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
    }
}

#[test]
fn examples_show_annotations_with_their_prefix() {
    let example = "annotations:\n  a/b: |\n    c: d\n  e: f\nspec:\n  annotations: { g: h }";
    assert_eq!(unprefixed_annotations(example), ["  e: f", " { g: h }"]);
    for page in Page::all() {
        assert_eq!(
            unprefixed_annotations(&page.text),
            [""; 0],
            "{}",
            page.path.display()
        );
    }
    let reference = Page::read("docs/annotations.md");
    let examples: Vec<_> = reference.text.split("- Example:").skip(1).collect();
    assert!(examples.len() > 100);
    for example in examples {
        assert!(
            example.trim_start().starts_with("`portcullis.dev/"),
            "{example}"
        );
        let yaml = example.split('`').nth(1).unwrap();
        let parsed = serde_saphyr::from_str::<serde_json::Value>(yaml);
        assert!(parsed.is_ok(), "not YAML: {yaml}");
    }
}
