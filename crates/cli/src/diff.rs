//! `portcullis diff OLD NEW`: compares two versions of the settings or manifests, and predicts what
//! a gateway that runs the old version does with the new one.
//!
//! It prints the paths of changed fields but not the values in objects, so that Secrets can be
//! compared too.

mod certificates;
mod objects;
mod outcomes;
mod prediction;

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use objects::{ManifestFolder, ObjectChange};
use outcomes::{ChangeVerdict, OutcomeIndex};
use portcullis_settings::field::display;
use portcullis_settings::load::{ConfigMapSettings, LoadError, SettingsInputs};
use portcullis_settings::{ChangeClass, SettingChange, Settings};
use portcullis_store::annotations::check_global_auth;
use prediction::Prediction;
use serde::Serialize;

use super::output::{Colors, EscapedText, OutputFormat};
use super::table::{Cell, Column, TableLayout, TextTable};

/// Predict what a running gateway does with a change of settings or manifests
///
/// For each changed object, shows whether it would be applied, be refused, or close routes. Also
/// shows the paths that lose a guard, and the names that each new certificate would serve, or why it would be held.
///
/// Exits with 0 if nothing changed or no change requires a restart, with 3 if a change requires a
/// restart, and with 1 if the change is refused or closes a route.
#[derive(Args, Clone, Debug)]
pub struct DiffArgs {
    /// The old version: a settings file, a manifest, or a folder of manifests with an optional settings.yaml
    pub old: PathBuf,
    /// The new version
    pub new: PathBuf,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub output: OutputFormat,
}

/// The reason why two versions cannot be compared.
#[derive(Debug, thiserror::Error)]
pub enum DiffError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot compare a folder with a file: {}, {}", .0.display(), .1.display())]
    FolderAndFile(PathBuf, PathBuf),
    /// The parser error is omitted, because it could contain parts of a Secret.
    #[error("{}:{line}: not valid YAML", file.display())]
    Yaml { file: PathBuf, line: u64 },
    #[error(transparent)]
    Settings(#[from] LoadError),
    #[error(transparent)]
    Prediction(anyhow::Error),
    #[error("cannot write the output: {0}")]
    Write(io::Error),
}

impl DiffArgs {
    /// Prints the differences to standard output.
    ///
    /// # Errors
    /// A file cannot be read or compared, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let report = match compare(&self.old, &self.new) {
            // The settings error is unwrapped, so that its problems are printed as a list.
            Err(DiffError::Settings(problems)) => return Err(problems.into()),
            report => report?,
        };
        self.output
            .render(&report, DiffReport::to_table)?
            .print()
            .map_err(DiffError::Write)?;
        // Whether an unreadable file matters is for the gateway's source to say.
        for error in &report.unreadable {
            errln!("warning: not compared: {error}");
        }
        Ok(if report.fails() {
            ExitCode::FAILURE
        } else if report.restart == 0 {
            ExitCode::SUCCESS
        } else {
            ExitCode::from(RESTART_REQUIRING)
        })
    }
}

const RESTART_REQUIRING: u8 = 3;
const APPLIED: &str = "applied in place";

/// The result of the command. Its serialized form is the JSON output.
#[derive(Serialize)]
pub struct DiffReport {
    changes: Vec<DiffRow>,
    dynamic: usize,
    restart: usize,
    #[serde(flatten)]
    prediction: Prediction,
    /// The files and documents that could not be compared.
    #[serde(skip)]
    unreadable: Vec<DiffError>,
}

#[derive(Serialize)]
struct DiffRow {
    #[serde(flatten)]
    item: ChangedItem,
    effect: String,
}

#[derive(Serialize)]
#[serde(untagged)]
enum ChangedItem {
    Setting(SettingChange),
    Object {
        #[serde(flatten)]
        change: ObjectChange,
        #[serde(flatten)]
        class: ChangeClass,
        #[serde(flatten)]
        verdict: ChangeVerdict,
    },
}

/// Compares two settings files, two manifests or two folders.
///
/// # Errors
/// A path does not exist, the two are of different types, or the settings are invalid.
pub fn compare(old: &Path, new: &Path) -> Result<DiffReport, DiffError> {
    let are_folders = is_folder(old)?;
    if is_folder(new)? != are_folders {
        return Err(DiffError::FolderAndFile(old.to_owned(), new.to_owned()));
    }

    let old_folder = ManifestFolder::read(old);
    let new_folder = ManifestFolder::read(new);

    // Two files without any objects can only be settings files.
    if !are_folders && !old_folder.has_objects() && !new_folder.has_objects() {
        return compare_settings_files(old, new);
    }

    let (before, after) = load_edit(&folder_inputs(&old_folder)?, folder_inputs(&new_folder)?)?;
    let settings = before.diff(&after);
    let mut changes: Vec<_> = settings.into_iter().map(ChangedItem::Setting).collect();

    let prediction = Prediction::new(old, before, new, after).map_err(DiffError::Prediction)?;
    let outcomes = OutcomeIndex::new(&prediction, new);
    for change in old_folder.changes(&new_folder) {
        changes.push(ChangedItem::Object {
            verdict: outcomes.of(&change.subject, [&old_folder, &new_folder]),
            change,
            // Object changes never require a restart.
            class: ChangeClass::Dynamic,
        });
    }

    Ok(DiffReport {
        prediction,
        unreadable: new_folder
            .errors
            .into_iter()
            .chain(old_folder.errors)
            .collect(),
        ..DiffReport::new(changes.into_iter())
    })
}

fn compare_settings_files(old: &Path, new: &Path) -> Result<DiffReport, DiffError> {
    let (before, after) = load_edit(&file_inputs(Some(old)), file_inputs(Some(new)))?;
    let changes = before.diff(&after).into_iter().map(ChangedItem::Setting);
    Ok(DiffReport::new(changes))
}

fn is_folder(path: &Path) -> Result<bool, DiffError> {
    let metadata = std::fs::metadata(path).map_err(|source| DiffError::Read {
        path: path.to_owned(),
        source,
    })?;
    Ok(metadata.is_dir())
}

/// Loads `new` as an edit of `old`, without flags and environment variables.
fn load_edit(old: &SettingsInputs, new: SettingsInputs) -> Result<(Settings, Settings), LoadError> {
    let before = old.load()?;
    let edit = SettingsInputs {
        in_force: Some(Box::new(before.settings.clone())),
        used_file: before.uses_file,
        global_auth_check: Some(check_global_auth),
        ..new
    };
    Ok((before.settings, edit.load()?.settings))
}

fn file_inputs(file: Option<&Path>) -> SettingsInputs {
    SettingsInputs {
        file: file.map(Path::to_owned),
        ..SettingsInputs::default()
    }
}

/// Returns the inputs for a folder's settings: its settings file, and the ConfigMap that the file
/// refers to.
fn folder_inputs(folder: &ManifestFolder) -> Result<SettingsInputs, LoadError> {
    let mut inputs = file_inputs(folder.settings.as_deref());
    if let Some(name) = inputs.load()?.settings.configmap
        && let Some(data) = folder.config_map_data(&name)
    {
        inputs.config_map = Some(ConfigMapSettings { name, data });
    }
    Ok(inputs)
}

impl DiffReport {
    fn new(changes: impl Iterator<Item = ChangedItem>) -> Self {
        let changes: Vec<_> = changes
            .map(|item| DiffRow {
                effect: item.effect(),
                item,
            })
            .collect();
        let dynamic = changes
            .iter()
            .filter(|row| row.item.class() == ChangeClass::Dynamic)
            .count();
        Self {
            restart: changes.len() - dynamic,
            dynamic,
            changes,
            prediction: Prediction::default(),
            unreadable: Vec::new(),
        }
    }

    /// Returns whether the new folder is refused, closes a route that worked, or deletes a
    /// certificate that is in use. A held renewal does none of that.
    fn fails(&self) -> bool {
        let prediction = &self.prediction;
        prediction.is_refused
            || prediction.closes_route()
            || !prediction.certificates.lost.is_empty()
    }

    /// Renders the report as text: the changes, their totals, and their consequences.
    fn to_table(&self) -> EscapedText {
        let Prediction {
            opened,
            closed,
            removed,
            problems,
            certificates,
            ..
        } = &self.prediction;
        let sections = [
            ("Closed after the change:", lines(closed)),
            ("Opens to requests that a guard has refused:", lines(opened)),
            ("No longer routed:", lines(removed)),
            (
                "Loses its certificate after the grace period:",
                lines(&certificates.lost),
            ),
            ("New problems:", lines(problems)),
            (
                "Certificates after the change:",
                [lines(&certificates.served), lines(&certificates.problems)].concat(),
            ),
        ];

        // The consequences are predicted separately from the list of changes, so both must be
        // empty.
        if self.changes.is_empty()
            && !self.prediction.is_refused
            && sections.iter().all(|(_, lines)| lines.is_empty())
        {
            return EscapedText::from_line("No differences.");
        }

        // This command has no `-o wide`, so nothing may be left out.
        let mut table = TextTable::new([
            Column::essential("WHAT").wrapped(),
            Column::essential("CHANGE").wrapped(),
            Column::essential("CLASS"),
            Column::essential("EFFECT").wrapped(),
        ]);
        for row in &self.changes {
            table.add(row.cells().map(Cell::from));
        }
        let mut text = table.render(TableLayout {
            colors: Colors::Off,
            ..TableLayout::detect()
        });
        text.line("");
        text.line(format!(
            "{} dynamic, {} restart-requiring",
            self.dynamic, self.restart
        ));
        if self.prediction.is_refused {
            text.line("The new manifests are refused as a whole: run portcullis check on them.");
        }

        for (heading, lines) in sections {
            if !lines.is_empty() {
                text.line("");
                text.line(heading);
            }
            for line in lines {
                text.line(format!("  {line}"));
            }
        }
        text
    }
}

fn lines(items: &[impl Display]) -> Vec<String> {
    items.iter().map(ToString::to_string).collect()
}

impl DiffRow {
    fn cells(&self) -> [String; 4] {
        let (item, change) = match &self.item {
            ChangedItem::Setting(change) => (
                change.key.to_owned(),
                format!("{} -> {}", shown(&change.old), shown(&change.new)),
            ),
            ChangedItem::Object { change, .. } => (change.name(), change.summary()),
        };
        [
            item,
            change,
            self.item.class().as_str().to_owned(),
            self.effect.clone(),
        ]
    }
}

impl ChangedItem {
    fn class(&self) -> ChangeClass {
        match self {
            Self::Setting(change) => change.class,
            Self::Object { class, .. } => *class,
        }
    }

    fn effect(&self) -> String {
        match (self, self.class()) {
            (
                Self::Object {
                    verdict, change, ..
                },
                _,
            ) => verdict.effect(change.change),
            (_, ChangeClass::Dynamic) => APPLIED.into(),
            (_, ChangeClass::Restart(reason)) => format!("needs a new generation: {reason}"),
        }
    }
}

fn shown(value: &serde_json::Value) -> String {
    let text = display(value);
    if text.is_empty() {
        "(none)".into()
    } else {
        text
    }
}
