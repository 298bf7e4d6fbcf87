//! The version has one source, `Cargo.toml`, and the program reports it with its commit.

use std::fs;
use std::process::Command;

use crate::fixtures::gateway::Setup;
use crate::fixtures::golden::assert_golden;
use crate::fixtures::launcher::portcullis;
use crate::required;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const COMMIT: &str = env!("BUILD_COMMIT");

/// Each entry has a file, and the text before each copy of the version in it.
const COPIES: [(&str, &str); 11] = [
    ("Containerfile", "portcullis:"),
    ("Containerfile", "ARG VERSION="),
    ("config/components/ca/kustomization.yaml", "newTag: "),
    ("config/compose/compose.yaml", "portcullis:"),
    ("config/helm/portcullis/Chart.yaml", "\nversion: "),
    ("config/helm/portcullis/Chart.yaml", "appVersion: "),
    ("config/kubernetes/kustomization.yaml", "newTag: "),
    (
        "config/kubernetes/optional/session-tickets.yaml",
        "image: portcullis:",
    ),
    ("docs/containers.md", "portcullis:"),
    ("docs/install.md", "newTag: "),
    ("docs/install.md", "portcullis:"),
];

fn with_version(text: &str, before: &str, version: &str) -> String {
    let mut parts = text.split(before);
    let start = parts.next().unwrap().to_owned();
    parts.fold(start, |done, part| {
        if !part.starts_with(|it: char| it.is_ascii_digit()) {
            return done + before + part;
        }
        done + before
            + version
            + part.trim_start_matches(|it: char| it.is_alphanumeric() || ".-".contains(it))
    })
}

fn output_of(command: &mut Command) -> String {
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

#[test]
fn copies_follow_the_workspace() {
    for (file, before) in COPIES {
        let text = fs::read_to_string(file).unwrap();
        assert!(
            with_version(&text, before, "") != text,
            "{file} has no version after {before:?}"
        );
        assert_golden(file, &with_version(&text, before, VERSION));
    }
}

#[test]
fn the_changelog_starts_with_this_version() {
    let changelog = fs::read_to_string("CHANGELOG.md").unwrap();
    let newest = changelog.lines().find_map(|line| line.strip_prefix("## "));
    assert_eq!(newest, Some(VERSION));
}

#[test]
fn commands_status_and_metrics_name_the_commit() {
    let full = if COMMIT.is_empty() {
        VERSION.to_owned()
    } else {
        format!("{VERSION} ({COMMIT})")
    };
    assert_eq!(
        output_of(portcullis().arg("--version")),
        format!("portcullis {full}\n")
    );

    let gateway = Setup::new().start();
    let status = gateway.api("status");
    assert_eq!(status["version"], VERSION);
    assert_eq!(status["commit"].as_str().unwrap_or_default(), COMMIT);
    let printed = output_of(portcullis().args(["status", "--admin", &gateway.admin.to_string()]));
    assert!(printed.contains(&format!(" {full}\n")), "{printed}");
    let metrics = gateway.admin("/metrics");
    assert!(
        metrics.contains(&format!(r#"release="{VERSION}",build="{COMMIT}""#)),
        "{metrics}"
    );
}

#[test]
#[ignore = "requires Git and a clone: cargo xtask test it"]
fn commit_matches_the_checkout() {
    let head = output_of(Command::new(required::program("git", "git")).args(["rev-parse", "HEAD"]));
    assert_eq!(Some(COMMIT), head.get(..8));
}
