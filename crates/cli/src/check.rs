//! `portcullis check PATH…`: validates manifests as the gateway would, without serving them.
//!
//! Exit codes: 0 without errors, 1 with errors (or warnings, with `--strict`), 2 for wrong usage.

mod definitions;
mod folders;
mod lines;
mod locate;
mod missing;
mod outline;
mod secrets;
mod upgrade;
mod workload;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use portcullis_base::causes::with_causes;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, Reason, Severity};
use portcullis_base::text::printable;
use portcullis_compile::is_served;
use portcullis_daemon::app::GeoFiles;
use portcullis_daemon::runtime;
use portcullis_issuers::acme;
use portcullis_proxy::files::folder::own_paths;
use portcullis_settings::load::{ConfigMapSettings, LoadedSettings, Notice, SettingsInputs};
use portcullis_settings::value::Raw;
use portcullis_sources::kubernetes::read_config_map;
use portcullis_sources::mesh_files::{MeshFiles, MeshPaths};
use portcullis_store::manifest::has_manifest_extension;
use portcullis_store::objects::Kind;
use portcullis_store::routes::Class;
use serde::Serialize;
use tokio::task::LocalSet;

use self::lines::FileLocation;
use self::locate::{LocatedDiagnostic, locate};
use self::missing::MissingKind;
use super::examine::cluster::list_once;
use super::examine::routes::Routes;
use super::examine::{OfflineGateway, examine_batch};
use super::manifests::ManifestPaths;
use super::output::{Colors, EscapedText, OutputFormat, Tone, colors, counted, exit_code};
use super::quoting::shell;

/// Validate site files and manifests, and report problems
#[derive(Debug, Args)]
pub struct Check {
    /// Files or folders containing site files, manifests and PEM key pairs; use - for standard input
    #[arg(required_unless_present = "cluster", value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Read the objects from kubectl's current cluster, and the settings from this ConfigMap and
    /// the Deployment or DaemonSet that uses it
    #[arg(long, value_name = "NAMESPACE/NAME", conflicts_with_all = ["paths", "settings"])]
    cluster: Option<String>,
    /// Also list the routes that are closed, and those that behave differently than in version 0.7
    #[arg(long)]
    upgrade: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
    /// Exit with 1 on warnings too
    #[arg(long)]
    strict: bool,
    /// Comma-separated object kinds that the cluster will supply; missing objects of these kinds
    /// aren't errors
    #[arg(
        long,
        value_enum,
        value_name = "KINDS",
        value_delimiter = ',',
        ignore_case = true
    )]
    allow_missing: Vec<MissingKind>,
    /// Gateway settings file
    #[arg(long, value_name = "FILE")]
    settings: Option<PathBuf>,
    /// Name of the IngressClass that the gateway serves
    #[arg(long, value_name = "NAME")]
    ingress_class: Option<String>,
    /// The gateway's controller name in IngressClasses
    #[arg(long, value_name = "NAME")]
    controller_class: Option<String>,
    /// Namespace for the Secrets created from PEM key pairs
    #[arg(long, value_name = "NAMESPACE")]
    pem_namespace: Option<String>,
    /// The gateway gets certificates from the local CA
    #[arg(long)]
    local_ca: bool,
}

struct CheckResult {
    examined: OfflineGateway,
    objects: usize,
    diagnostics: Vec<Diagnostic>,
    manifests: ManifestPaths,
}

impl Check {
    /// Prints the diagnostics to standard output.
    ///
    /// # Errors
    /// The settings are invalid, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        super::mistakes::warn_about_root(&self.paths);
        let CheckResult {
            examined,
            objects,
            mut diagnostics,
            manifests,
        } = match self.cluster {
            Some(_) => {
                let runtime = runtime::current_thread()?;
                LocalSet::new().block_on(&runtime, check_cluster(self.settings_inputs()))?
            }
            None => check(self.paths.clone(), self.settings_inputs().load()?)?,
        };
        missing::allow(&mut diagnostics, &self.allow_missing);
        if self.upgrade {
            diagnostics.extend(upgrade::changes(&examined, &diagnostics));
        }

        let located = locate(&diagnostics, &manifests, self.settings.as_deref());
        let hint = missing::hint(&diagnostics);
        let json = JsonOutput {
            diagnostics: &located,
        };
        self.output
            .render(&json, |_| text(&located, hint, objects, colors()))?
            .print()?;

        // With `--strict`, warnings fail the check too.
        let failing = if self.strict {
            Severity::Warning
        } else {
            Severity::Error
        };
        Ok(exit_code(
            diagnostics.iter().all(|found| found.severity < failing),
        ))
    }

    fn settings_inputs(&self) -> SettingsInputs {
        let source = self.cluster.as_ref().map(|_| "kubernetes".to_owned());
        let local_ca = self.local_ca.then(|| "true".to_owned());
        let flags = [
            ("source", &source),
            ("local-ca", &local_ca),
            ("configmap", &self.cluster),
            ("ingress-class", &self.ingress_class),
            ("controller-class", &self.controller_class),
            ("pem-namespace", &self.pem_namespace),
        ];
        let given =
            |(key, value): (&'static str, &Option<String>)| Some((key, Raw::Text(value.clone()?)));
        let flags = flags.into_iter().filter_map(given).collect();
        SettingsInputs {
            flags,
            file: self.settings.clone(),
            ..SettingsInputs::default()
        }
    }
}

/// Returns the problems that the command reports for `paths`.
///
/// # Errors
/// Standard input cannot be read, or the TLS settings are unsupported.
pub fn diagnostics(
    paths: Vec<PathBuf>,
    settings: LoadedSettings,
) -> anyhow::Result<Vec<Diagnostic>> {
    Ok(check(paths, settings)?.diagnostics)
}

/// Collects the problems of the settings, of the files that they name, and of the manifests.
fn check(paths: Vec<PathBuf>, loaded: LoadedSettings) -> anyhow::Result<CheckResult> {
    let LoadedSettings {
        settings, notices, ..
    } = loaded;

    // The error is about a file that the settings name, so it has no object and no field.
    let of_files = acme::check_files(&settings).map(|error| {
        Diagnostic::general(
            Severity::Error,
            "",
            Reason::IssuerUnavailable,
            with_causes(&error),
        )
    });
    let mut databases = GeoFiles::default();
    databases.refresh(&settings, None);
    let of_files: Vec<_> = of_files.chain(databases.diagnostics()).collect();

    let own = [own_paths(&settings), paths.clone()].concat();
    let manifests = ManifestPaths::open(paths)?;
    let mut batch = manifests.read(&settings);
    let mesh_files = MeshFiles::default().scan(&MeshPaths::of(&settings));
    let mesh_file_count = mesh_files.events.len();
    batch.events.extend(mesh_files.events);
    batch.diagnostics.extend(mesh_files.diagnostics);

    let mut result = CheckResult::new(examine_batch(batch, settings)?, &notices, manifests);
    result.diagnostics.extend(of_files);
    result
        .diagnostics
        .extend(folders::problems(&result.examined, &own));
    result.diagnostics.sort();
    // The mesh files come from the settings, so they do not count as objects in the manifests.
    result.objects = result.objects.saturating_sub(mesh_file_count);
    Ok(result)
}

/// Collects the problems of a cluster's objects and settings. The files that the settings name only
/// exist in the gateway's pods.
async fn check_cluster(mut inputs: SettingsInputs) -> anyhow::Result<CheckResult> {
    let api = portcullis_kube::connect(None).await?;
    if let Some(name) = inputs.load()?.settings.configmap {
        let found = read_config_map(&api, &name).await;
        let found = found.with_context(|| format!("cannot read ConfigMap {name}"))?;
        let found = found.with_context(|| {
            format!("ConfigMap {name} does not exist: name the one with the gateway's settings")
        })?;

        match workload::inputs(&api, &name).await {
            Ok(of_workload) => {
                // The later value wins, so this command's flags override the workload's.
                inputs.flags.splice(..0, of_workload.flags);
                inputs.environment = of_workload.environment;
            }
            Err(error) => errln!(
                "warning: {error:#}: assuming that the ConfigMap has all settings. For another \
                 class than the default, add --ingress-class and --controller-class"
            ),
        }
        inputs.config_map = Some(ConfigMapSettings {
            name,
            data: found.data,
        });
    }

    let loaded = inputs.load()?;
    let batch = list_once(api, &loaded.settings).await?;
    let mut examined = examine_batch(batch, loaded.settings)?;
    ignore_files_of_pods(&mut examined.diagnostics);
    let no_files = ManifestPaths::open(Vec::new())?;
    Ok(CheckResult::new(examined, &loaded.notices, no_files))
}

/// Replaces the errors about missing mesh certificate files with one warning for each path.
fn ignore_files_of_pods(diagnostics: &mut Vec<Diagnostic>) {
    let is_about_file = |found: &mut Diagnostic| {
        let object = found.object.as_ref();
        object.is_some_and(|object| object.id.is_path())
    };
    let ignored = diagnostics.extract_if(.., is_about_file);
    let paths: BTreeSet<_> = ignored
        .filter_map(|found| Some(found.object?.id.name.clone()))
        .collect();
    for path in paths {
        errln!("warning: checking without {path}, which only the gateway's pods can read");
    }
}

impl CheckResult {
    fn new(examined: OfflineGateway, notices: &[Notice], manifests: ManifestPaths) -> Self {
        warn_about_class(&examined);
        let mut diagnostics: Vec<_> = notices.iter().map(Notice::diagnostic).collect();
        diagnostics.extend(rules_without_backend(&examined));
        diagnostics.extend(without_repetitions(&examined.diagnostics));
        Self {
            objects: examined.objects,
            examined,
            diagnostics,
            manifests,
        }
    }
}

/// An error that refuses the folder can be found again when its object is examined. Only the refusal
/// is kept.
fn without_repetitions(all: &[Diagnostic]) -> Vec<Diagnostic> {
    let key = |it: &Diagnostic| (it.object.clone(), it.field.clone(), it.message());
    let is_refusal = |it: &Diagnostic| it.effect == Effect::Refused;
    let refusals: HashSet<_> = all.iter().filter(|it| is_refusal(it)).map(key).collect();
    all.iter()
        .filter(|it| is_refusal(it) || !refusals.contains(&key(it)))
        .cloned()
        .collect()
}

/// Returns an error for each rule that has no backend and no other diagnostic that explains why.
/// The Gateway API allows such a rule, so the compiler accepts it and only the gateway's monitor
/// would report it.
fn rules_without_backend(examined: &OfflineGateway) -> Vec<Diagnostic> {
    let explaining = examined
        .diagnostics
        .iter()
        .filter(|found| found.effect.closes() || found.severity == Severity::Error);
    let explained: HashSet<_> = explaining.map(|found| &found.object).collect();

    let mut found = Vec::new();
    for closed in Routes::of(examined).closed() {
        if closed.reason == Reason::InvalidBackend && !explained.contains(&closed.cause) {
            let message = format!(
                "the rule for {} has no backend ({}): add one, or remove the rule",
                closed.route.target, closed.symptom
            );
            let error = Finding::error(closed.reason, message).at(closed.route.object.clone(), "");
            found.push(examined.origins.locate(error));
        }
    }
    found
}

/// Warns if no Ingress has this gateway's class, because the check would then pass without
/// examining any.
fn warn_about_class(examined: &OfflineGateway) {
    let store = &examined.store;
    let settings = &examined.compiled.snapshot.settings;
    if store.routes().any(|set| is_served(store, settings, set)) {
        return;
    }

    let classes = store.routes().filter_map(|set| match &set.class {
        Class::Named(class) | Class::Annotated(class) => Some(class.to_string()),
        Class::None => None,
    });
    let Some(class) = classes.min() else {
        return;
    };
    let mut flags = format!("--ingress-class {}", shell(&class));
    if let Some(class) = store.ingress_class(&class) {
        flags = format!("{flags} --controller-class {}", shell(&class.controller));
    }
    errln!("warning: no Ingress has the class of this gateway: to check them, use {flags}");
}

#[derive(Serialize)]
struct JsonOutput<'a> {
    diagnostics: &'a [LocatedDiagnostic],
}

/// Renders the diagnostics grouped by file and sorted by severity, followed by a summary.
fn text(
    diagnostics: &[LocatedDiagnostic],
    hint: Option<String>,
    objects: usize,
    colors: Colors,
) -> EscapedText {
    let mut files: BTreeMap<Option<&Path>, Vec<&LocatedDiagnostic>> = BTreeMap::new();
    for found in diagnostics {
        files
            .entry(found.diagnostic.file.as_ref().map(|file| file.as_path()))
            .or_default()
            .push(found);
    }

    let mut text = EscapedText::default();
    for (file, mut diagnostics) in files {
        text.line(file.unwrap_or(Path::new("objects")).display());
        diagnostics.sort_by_key(|&found| (Reverse(found.diagnostic.severity), &found.diagnostic));
        add_rows(&mut text, &diagnostics, colors);
        text.line("");
    }

    if let Some(hint) = hint {
        text.line(hint);
    }

    let count = |severity| {
        diagnostics
            .iter()
            .filter(|found| found.diagnostic.severity == severity)
            .count()
    };
    let [errors, warnings, infos] = [Severity::Error, Severity::Warning, Severity::Info].map(count);
    text.line(format!(
        "{} read, {}, {}, {}",
        counted(objects, "object"),
        counted(errors, "error"),
        counted(warnings, "warning"),
        counted(infos, "info")
    ));
    text
}

/// Adds a line for each diagnostic, in aligned columns, and its location below.
fn add_rows(text: &mut EscapedText, diagnostics: &[&LocatedDiagnostic], colors: Colors) {
    let subjects: Vec<_> = diagnostics
        .iter()
        .map(|found| printable(subject(&found.diagnostic)))
        .collect();
    let reason_widths = diagnostics
        .iter()
        .map(|found| found.diagnostic.reason.as_str().len());
    let reason_width = reason_widths.max().unwrap_or(0);
    let subject_widths = subjects.iter().map(|subject| subject.chars().count());
    let subject_width = subject_widths.max().unwrap_or(0).min(MAX_SUBJECT_WIDTH);

    // Without any subject, the column is omitted together with its gap.
    let gap = if subject_width == 0 { "" } else { "  " };

    for (found, subject) in diagnostics.iter().zip(subjects) {
        let diagnostic = &found.diagnostic;
        let (word, tone) = match diagnostic.severity {
            Severity::Error => ("error  ", Tone::Bad),
            Severity::Warning => ("warning", Tone::Warning),
            Severity::Info => ("info   ", Tone::Faint),
        };
        text.push("  ");
        text.push_colored(word, tone, colors);
        text.line(format!(
            "  {:<reason_width$}{gap}{subject:<subject_width$}  {}",
            diagnostic.reason,
            diagnostic.message()
        ));
        if let (Some(file), Some(location)) = (&diagnostic.file, &found.location) {
            add_location(text, file, location, tone, colors);
        }
    }
}

fn add_location(
    text: &mut EscapedText,
    file: &Path,
    location: &FileLocation,
    tone: Tone,
    colors: Colors,
) {
    let FileLocation { line, column, .. } = location;
    text.line(format!("    --> {}:{line}:{column}", file.display()));
    let Some(excerpt) = &location.excerpt else {
        return;
    };

    let gutter = " ".repeat(line.to_string().len());
    text.line(format!("    {line} | {}", excerpt.text));
    text.push(format!("    {gutter} | {}", " ".repeat(excerpt.mark.start)));
    text.push_colored("^".repeat(excerpt.mark.len()), tone, colors);
    text.line("");
}

/// The maximum width of the subject column. A longer subject shifts only its own message.
const MAX_SUBJECT_WIDTH: usize = 60;

/// Returns the object and field that a diagnostic is about, for the subject column.
fn subject(diagnostic: &Diagnostic) -> String {
    // For a certificate file, the heading is enough: the user wrote neither the synthesized Secret
    // nor its fields. Standard input has no extension, but is a manifest.
    if let (Some(object), Some(file)) = (&diagnostic.object, &diagnostic.file)
        && object.kind == Kind::Secret
        && file.extension().is_some()
        && !has_manifest_extension(file)
    {
        return String::new();
    }

    let object = diagnostic
        .object
        .as_ref()
        .map(ToString::to_string)
        .unwrap_or_default();
    match &*diagnostic.field {
        "" => object,
        field if object.is_empty() => field.to_owned(),
        field => format!("{object} {field}"),
    }
}

#[cfg(test)]
mod tests {
    use portcullis_settings::Settings;

    use super::*;

    #[test]
    fn text_is_grouped_by_file_and_aligned() {
        let folder = tempfile::tempdir().unwrap();
        let ingress = "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: web}\nspec:\n  typo: 1\n  \
                       rules: [{host: a b}, {host: a.test}]\n";
        std::fs::write(folder.path().join("a.yaml"), ingress).unwrap();
        std::fs::write(folder.path().join("b.yaml"), "x: [").unwrap();
        let loaded = LoadedSettings::default();
        let found = check(vec![folder.path().into()], loaded).unwrap();
        let mut located = locate(&found.diagnostics, &found.manifests, None);
        for found in &mut located {
            found.diagnostic.detail = "MESSAGE".into();
        }
        let text = text(&located, None, found.objects, Colors::Off);
        let expected = "\
DIR/a.yaml
  error    InvalidHost   Ingress default/web spec.rules[0].host        MESSAGE
    --> DIR/a.yaml:6:12
    6 |   rules: [{host: a b}, {host: a.test}]
      |            ^^^^^^^^^
  warning  EmptyRule     Ingress default/web spec.rules[1].http.paths  MESSAGE
    --> DIR/a.yaml:6:24
    6 |   rules: [{host: a b}, {host: a.test}]
      |                        ^^^^^^^^^^^^^^
  warning  UnknownField  Ingress default/web spec.typo                 MESSAGE
    --> DIR/a.yaml:5:3
    5 |   typo: 1
      |   ^^^^^^^

DIR/b.yaml
  error    InvalidYaml  MESSAGE
    --> DIR/b.yaml:1:4

1 object read, 2 errors, 2 warnings, 0 infos
";
        assert_eq!(
            text.replace(&folder.path().display().to_string(), "DIR"),
            expected
        );
    }

    #[test]
    fn reports_an_invalid_key_once_with_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let pair = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        std::fs::write(folder.path().join("a.crt"), pair.cert.pem()).unwrap();
        std::fs::write(folder.path().join("a.key"), "no key").unwrap();
        let loaded = LoadedSettings::default();
        let found = check(vec![folder.path().into()], loaded).unwrap();
        let [diagnostic] = &found.diagnostics[..] else {
            panic!("{:?}", found.diagnostics)
        };
        assert_eq!(
            diagnostic.file.as_deref(),
            Some(&folder.path().join("a.key"))
        );
        assert_eq!(diagnostic.reason.as_str(), "KeyMissing");
    }

    #[test]
    fn reports_an_invalid_file_of_dns_providers() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("providers");
        let messages = || {
            let settings = Settings {
                acme_dns: Some(file.clone()),
                ..Settings::default()
            };
            let found = check(
                vec![folder.path().into()],
                LoadedSettings {
                    settings,
                    ..LoadedSettings::default()
                },
            )
            .unwrap();
            found
                .diagnostics
                .into_iter()
                .map(|it| it.message())
                .collect::<String>()
        };
        assert!(!messages().contains("acme-dns"));
        std::fs::write(&file, "- timeout: 30s").unwrap();
        assert!(messages().contains("expected seconds"), "{}", messages());
    }

    #[test]
    fn exit_code_is_1_with_errors() {
        let folder = tempfile::tempdir().unwrap();
        let check = || Check {
            local_ca: false,
            paths: vec![folder.path().into()],
            cluster: None,
            upgrade: false,
            output: OutputFormat::Json,
            strict: false,
            allow_missing: Vec::new(),
            settings: None,
            ingress_class: None,
            controller_class: None,
            pem_namespace: None,
        };
        assert_eq!(check().run().unwrap(), ExitCode::SUCCESS);
        std::fs::write(folder.path().join("a.yaml"), "x: [").unwrap();
        assert_eq!(check().run().unwrap(), ExitCode::FAILURE);
    }
}
