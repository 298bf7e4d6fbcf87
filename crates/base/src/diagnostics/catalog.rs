//! Generates `docs/diagnostics.md`, and compares its rows with the reasons in the sources of the workspace.

mod rows;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::path::Path;

use self::rows::TOPICS;
use crate::names::kind::Kind;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The code that reports diagnostics and problems. `migrate` has reasons of its own.
const SOURCES: [&str; 10] = [
    "crates/admin/src",
    "crates/base/src/diagnostics.rs",
    "crates/certs/src/gate.rs",
    "crates/certs/src/keys/error.rs",
    "crates/compile/src",
    "crates/settings/src/load",
    "crates/sources/src",
    "crates/store/src",
    "crates/program/src/app",
    "crates/program/src/cli/check.rs",
];

/// Words in CamelCase that are no reasons, such as values of fields and types of conditions.
const OTHER_WORDS: &str = "
    Accepted AdmissionReview All AllowInsecureFallback AllowValidOnly Authorization BackendLBPolicy Backends
    Basic CACertificate Canaries ClusterIP Compile Configure Conflict Contour Cookie DNSPolicy Digest Ed25519
    Endpoints Errors Events Exact ExtensionRef ExternalAuth ExternalIP ExternalName False HAProxy HTTPProxy
    HealthCheckPolicy Helm Hostname IPAddress ImplementationSpecific IngressRoute InsecureFrontendValidationMode
    InternalIP Kong LS0tLS1CRUdJT Lax List LoadBalancer Login NodePort None Normal ObservabilityPolicy Opaque
    OverlappingTLSConfig PartiallyInvalid Passthrough PathPrefix Prefix Programmed Redirects
    RegularExpression ReplaceFullPath ReplacePrefixMatch RequestHeaderModifier RequestMirror RequestRedirect
    ResolvedRefs ResponseHeaderModifier Route Same Selector Session Snippets String System TFMwdExTMUNSVWRKV
    TLSPolicy Telemetry Terminate Tokens Traces Traefik True URLRewrite Unknown UpstreamSettingsPolicy
    VirtualServer Warning XBackendTrafficPolicy ZeroSSL ZtunnelAccepted";

const INTRODUCTION: &str = "\
# Diagnostics

<!-- Generated from crates/base/src/diagnostics/catalog/rows.rs; to update it: cargo xtask generate pages -->

Each problem in `portcullis check`, `portcullis problems`, the log, Events and the [admin API](admin-api.md) has one of
these reasons. Its message names the object, the field and the details. Only errors make `check` exit with 1.
";

fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (heading, rows) in TOPICS {
        writeln!(page, "\n## {heading}\n\n| reason | meaning | what to do |\n|---|---|---|").unwrap();
        for (reason, meaning, step) in *rows {
            writeln!(page, "| `{reason}` | {meaning} | {step} |").unwrap();
        }
    }
    page
}

/// Collects the string literals in CamelCase, except those of tests and those that are only compared.
fn collect_words(path: &Path, words: &mut BTreeSet<String>) {
    if ["tests", "testing", "fixtures", "fuzz", "features"]
        .iter()
        .any(|name| path.file_stem().unwrap() == *name)
    {
        return;
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().for_each(|entry| collect_words(&entry.unwrap().path(), words));
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return;
    }
    let text = fs::read_to_string(path).unwrap();
    let pieces: Vec<_> = text.split("#[cfg(test)]\nmod tests {").next().unwrap().split('"').collect();
    for window in pieces.windows(3) {
        let (before, word, after) = (window[0], window[1], window[2].trim_start_matches(')'));
        let is_word = word.starts_with(|it: char| it.is_ascii_uppercase())
            && word.contains(|it: char| it.is_ascii_lowercase())
            && word.chars().all(|it| it.is_ascii_alphanumeric());
        let is_compared = ["== ", "!= ", "== Some(", "!= Some(", "| "].iter().any(|it| before.ends_with(it))
            || [" =>", " |"].iter().any(|it| after.starts_with(it));
        if is_word && !is_compared {
            words.insert(word.to_owned());
        }
    }
}

#[test]
fn the_rows_are_the_reasons_in_the_code() {
    let mut words = BTreeSet::new();
    SOURCES.iter().for_each(|path| collect_words(&Path::new(ROOT).join(path), &mut words));
    let mut reasons = BTreeSet::new();
    for (reason, ..) in TOPICS.iter().flat_map(|(_, rows)| *rows) {
        assert!(reasons.insert(*reason), "{reason} has two rows");
        assert!(words.contains(*reason), "{reason} is not reported: remove its row");
    }
    let known: BTreeSet<_> =
        OTHER_WORDS.split_whitespace().chain(Kind::with_api().map(Kind::as_str)).chain(reasons).collect();
    let missing: Vec<_> = words.iter().filter(|word| !known.contains(word.as_str())).collect();
    assert!(
        missing.is_empty(),
        "add {missing:?} to catalog/rows.rs, or to OTHER_WORDS if they are no reasons"
    );
}

#[test]
fn the_page_is_current() {
    let file = format!("{ROOT}/docs/diagnostics.md");
    if std::env::var_os("PORTCULLIS_UPDATE_DOCS").is_some() {
        fs::write(&file, page()).unwrap();
    }
    assert!(fs::read_to_string(file).unwrap_or_default() == page(), "run cargo xtask generate pages");
}
