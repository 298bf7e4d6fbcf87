//! Generates `docs/settings.md`. Update it with `cargo xtask generate`.

use std::fmt::Write;
use std::path::Path;

use portcullis_base::text::wrap_markdown;

use super::field::{SettingField, SettingUnit, display};
use super::flags::has_flag;
use super::load::SettingsInputs;
use super::schema::FIELDS;
use super::{ChangeClass, Settings};

const INTRODUCTION: &str = "\
# Settings

<!-- Generated from the tables in crates/settings/src/schema/: cargo xtask generate pages -->

You can configure the gateway with `portcullis serve` flags, environment variables, a settings file (`--settings FILE`)
or the ConfigMap named in the `configmap` setting, in that order of precedence. Not every setting has a flag. The
ConfigMap can't contain the settings that the gateway needs in order to read it: `source`, `manifests`, `kubeconfig`,
`watch-namespace` and `configmap`.

The settings file is a flat YAML or JSON map, or a ConfigMap manifest with the settings under `data`. Save it as UTF-8,
or as UTF-16 with a byte-order mark. You can edit it while the gateway is running. Unknown keys and invalid values are
errors, and after an invalid edit the last valid settings stay in effect. They also stay if the file becomes empty, or
has only comments left. To remove all of its settings, write `{}`. If `state-dir` is a flag or a variable, the gateway
also refuses to start with a file that has become empty.

- **Dynamic** settings apply immediately, without closing connections. **Restart-requiring** settings start a new
  generation on the same sockets (see the `restart` setting). Run `portcullis diff OLD NEW` to preview a change.
- Write durations as `500ms`, `6s`, `1m`, `2h`, `7d`, `1h30m` or a number of seconds, and sizes as `512`, `8k`, `1m` or
  `1g`. A list can be a YAML list, or text separated by commas or spaces. In a ConfigMap, write it as a JSON array if an
  item contains a comma.
- In a ConfigMap or a ConfigMap manifest, an unknown key is ignored, and a setting with an invalid value keeps its
  previous value. It reverts to its default in a new pod, or when you stop and start the gateway. Both mistakes are
  reported in the log, in `/api/v1/diagnostics` and as an Event on the ConfigMap.
- The gateway recognizes every ingress-nginx ConfigMap key. Settings with the same effect have the same name. Keys for
  nginx internals have no effect, and other unsupported keys cause a warning.
- A gateway doesn't start with an [unusable restriction](rules/failures.md#unusable-restrictions), such as an invalid
  network in `block-cidrs`, or a key or variable that misspells a guard. A running gateway keeps its previous
  restrictions.
- An empty environment variable counts as unset. Unknown variables that start with `PORTCULLIS_` are reported, except
  the ones that Kubernetes sets for a Service named `portcullis…`.
- Kubernetes never updates files that are mounted with `subPath`. Mount the folder instead.

";

/// Longer default values do not fit on one line.
const LONG_LIST: usize = 100;

/// Each entry starts a topic at this key, which extends to the next entry in the order of
/// [`FIELDS`]. A topic can have several such ranges.
const TOPICS: &[(&str, &str)] = &[
    ("source", "Sources and classes"),
    ("annotations-prefix", "Annotations and tenants"),
    ("secret-grace-period", "Certificates"),
    ("bind-address", "Listeners"),
    ("admin-bind-address", "Admin server"),
    ("validating-webhook", "Admission webhook"),
    ("exclude-socket-metrics", "Metrics"),
    ("admin-local-only", "Admin server"),
    ("use-proxy-protocol", "Client addresses"),
    ("workers", "Process and restarts"),
    ("update-status", "Status of objects"),
    ("log-level", "Logs"),
    ("enable-opentelemetry", "Traces"),
    ("default-ssl-certificate", "Certificates"),
    ("enable-ssl-passthrough", "TLS"),
    ("enable-ocsp", "OCSP and revocation"),
    ("local-ca", "Automatic certificates"),
    ("mesh-port", "Mesh"),
    ("ca", "Workload CA"),
    ("ssl-redirect", "Redirects and HSTS"),
    ("use-http2", "HTTP/2 and HTTP/3"),
    ("max-connections", "Client limits and timeouts"),
    ("proxy-body-size", "Bodies and buffering"),
    ("preserve-header-case", "Headers"),
    ("use-gzip", "Compression"),
    ("add-headers", "Headers"),
    ("http-snippet", "Snippets and GeoIP"),
    ("hide-headers", "Headers"),
    ("proxy-http-version", "Backends"),
    ("proxy-protocol-header-timeout", "Client addresses"),
    ("whitelist-source-range", "Access control"),
    ("limit-req-status-code", "Rate limits"),
    ("block-cidrs", "Access control"),
    ("use-forwarded-headers", "Client addresses"),
    ("global-auth-url", "External authentication"),
    ("default-backend-service", "Error pages"),
    ("proxy-connect-timeout", "Backends"),
];

fn topics() -> Vec<(&'static str, Vec<&'static SettingField>)> {
    let mut topics: Vec<(&str, Vec<&SettingField>)> = Vec::new();
    let mut heading = "";
    for field in FIELDS {
        if let Some(&(_, next)) = TOPICS.iter().find(|(key, _)| *key == field.key) {
            heading = next;
        }
        match topics.iter_mut().find(|(known, _)| *known == heading) {
            Some((_, fields)) => fields.push(field),
            None => topics.push((heading, vec![field])),
        }
    }
    topics
}

fn anchor(heading: &str) -> String {
    heading.to_lowercase().replace(' ', "-").replace('/', "")
}

fn markdown() -> String {
    let topics = topics();
    let mut page = INTRODUCTION.to_owned() + "Topics:\n\n";
    for (heading, _) in &topics {
        writeln!(page, "- [{heading}](#{})", anchor(heading)).unwrap();
    }
    for (heading, fields) in &topics {
        page += &topic(heading, fields);
    }
    wrap_markdown(&page)
}

fn topic(heading: &str, fields: &[&SettingField]) -> String {
    let mut page = format!("\n## {heading}\n\n| Setting | Default | Class |\n|---|---|---|\n");
    for field in fields {
        let default = Some(default(field))
            .filter(|text| text.len() <= LONG_LIST)
            .unwrap_or("a long list".into());
        writeln!(
            page,
            "| [`{0}`](#{0}) | {default} | {1} |",
            field.key,
            field.class.as_str()
        )
        .unwrap();
    }
    for field in fields {
        page += &section(field);
    }
    page
}

fn section(field: &SettingField) -> String {
    let mut section = format!("\n### {}\n\n{}\n\n", field.key, field.doc);
    writeln!(section, "- Default: {}", default(field)).unwrap();
    if let Some(unit) = unit(field.unit) {
        writeln!(section, "- Unit: {unit}").unwrap();
    }
    match field.class {
        ChangeClass::Dynamic => writeln!(section, "- Class: dynamic").unwrap(),
        ChangeClass::Restart(reason) => {
            writeln!(section, "- Class: restart-requiring, because {reason}").unwrap()
        }
    }
    writeln!(section, "- Example: `{}: {}`", field.key, field.example).unwrap();
    let env = field.env();
    if has_flag(field.key) {
        writeln!(section, "- Also: flag `--{}`, variable `{env}`", field.key).unwrap()
    } else {
        writeln!(section, "- Also: variable `{env}`").unwrap()
    }
    section
}

fn default(field: &SettingField) -> String {
    match display(&(field.get)(&Settings::default())) {
        value if value.is_empty() => "none".into(),
        value if value.len() > LONG_LIST => format!("`{}`", value.replace(", ", "`, `")),
        value => format!("`{value}`"),
    }
}

fn unit(unit: SettingUnit) -> Option<&'static str> {
    match unit {
        SettingUnit::None | SettingUnit::OpenSslNames | SettingUnit::NameOrPath => None,
        SettingUnit::Seconds => Some("seconds, as a number"),
        SettingUnit::Time => Some("duration"),
        SettingUnit::Bytes => Some("size in bytes"),
        SettingUnit::Count(counted) => Some(counted),
    }
}

#[test]
fn topics_start_at_settings_and_take_none_of_their_anchors() {
    assert_eq!(TOPICS[0].0, FIELDS[0].key);
    for (key, heading) in TOPICS {
        assert!(super::schema::field(key).is_some(), "{key}");
        assert!(
            super::schema::field(&anchor(heading)).is_none(),
            "{heading}"
        );
    }
}

#[test]
fn documentation_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/settings.md");
    let expected = markdown();
    if std::env::var_os("PORTCULLIS_UPDATE_DOCS").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, &expected).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == expected,
        "docs/settings.md is stale: run cargo xtask generate pages"
    );
}

#[test]
fn examples_are_valid_in_a_settings_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("settings.yaml");
    // Each setting in the first list is incompatible with one in the second.
    for omitted in [["share-ports", "ca"], ["use-http3", "secret-access"]] {
        let fields = FIELDS.iter().filter(|field| !omitted.contains(&field.key));
        let examples: String = fields
            .map(|field| format!("{}: {}\n", field.key, field.example))
            .collect();
        std::fs::write(&file, examples).unwrap();
        let settings = SettingsInputs {
            file: Some(file.clone()),
            ..SettingsInputs::default()
        }
        .load()
        .unwrap()
        .settings;
        assert_eq!(
            Settings::default().diff(&settings).len(),
            FIELDS.len() - omitted.len()
        );
    }
}
