//! Passes each manifest in the manual to `portcullis check`.

use std::fs;

use serde_json::Value;

use super::markdown::{Page, code_blocks};
use crate::fixtures::launcher::portcullis;

/// An example can rely on objects and settings that its page shows elsewhere.
const OF_CONTEXT: [&str; 9] = [
    "BackendNotFound",
    "CanaryWithoutMain",
    "FolderUnusable",
    "NoEndpoints",
    "ParentNotServed",
    "PassthroughDisabled",
    "SecretNotFound",
    "ServiceNotFound",
    "UnenforcedPolicy",
];

/// Returns the reasons of the manifest's errors and warnings.
fn faults(manifest: &str) -> Vec<String> {
    let indent = manifest.len() - manifest.trim_start_matches(' ').len();
    let text: String = manifest
        .lines()
        .flat_map(|line| [line.get(indent..).unwrap_or_default(), "\n"])
        .collect();
    let text = text
        .replace(":HASH", ":{SHA}0DPiKuNIrrVmD8IUCuw1hQxNqZc=")
        .replace("RANDOM", &"0f".repeat(32));
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("example.yaml"), text).unwrap();
    let output = portcullis()
        .arg("check")
        .arg(folder.path())
        .args(["--output", "json"])
        .output()
        .unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let all = report["diagnostics"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["severity"] != "info");
    let reasons = all.map(|it| it["reason"].as_str().unwrap());
    reasons
        .filter(|reason| !OF_CONTEXT.contains(reason))
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_manifest_is_valid() {
    let misspelled =
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a}, spec: {rules: a}}";
    assert_ne!(faults(misspelled), [""; 0]);
    let mut count = 0;
    for page in Page::all() {
        let blocks = code_blocks(&page.text).into_iter();
        let is_manifest = |text: &str| text.contains("apiVersion") || text.contains("kind: Sites");
        for (_, manifest) in
            blocks.filter(|(language, text)| *language == "yaml" && is_manifest(text))
        {
            assert_eq!(
                faults(manifest),
                [""; 0],
                "{}:\n{manifest}",
                page.path.display()
            );
            count += 1;
        }
    }
    assert!(count >= 40, "{count}");
}
