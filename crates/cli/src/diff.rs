//! `portcullis diff OLD NEW`: compares two settings files or two folders of manifests, and reports
//! which changes require a restart.
//!
//! Prints the paths of changed fields, but not the values of objects, so that Secrets can be
//! compared too.

mod certificates;
mod objects;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use certificates::Forecast;
use clap::Args;
use objects::{Folder, ObjectChange};
use portcullis_settings::field::display;
use portcullis_settings::load::{ConfigMapSettings, Inputs, LoadError};
use portcullis_settings::{ChangeClass, SettingChange, Settings};
use serde::Serialize;

use super::output::{Colors, Format, Text};
use super::table::{Cell, Column, Layout, Table};

/// Compare two settings files or two folders of manifests
///
/// For folders, also shows the names that each new certificate would serve, or why a running
/// gateway would hold it.
///
/// Exits with 0 if nothing changed or no change requires a restart, with 3 if a change requires a
/// restart, and with 1 on an error.
#[derive(Args, Clone, Debug)]
pub struct DiffArgs {
    /// The old version: a settings file, or a folder of manifests with an optional settings.yaml
    pub old: PathBuf,
    /// The new version
    pub new: PathBuf,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// Why two versions cannot be compared.
#[derive(Debug, thiserror::Error)]
pub enum DiffError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot compare a folder with a file: {}, {}", .0.display(), .1.display())]
    FolderAndFile(PathBuf, PathBuf),
    /// The parser error is omitted, because it could contain parts of a Secret.
    #[error("{}:{line}: not valid YAML", file.display())]
    Yaml { file: PathBuf, line: u64 },
    #[error("{}: a document has no {missing}", file.display())]
    MissingField {
        file: PathBuf,
        missing: &'static str,
    },
    #[error(transparent)]
    Settings(#[from] LoadError),
    #[error(transparent)]
    Certificates(anyhow::Error),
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
            // Printed as a list.
            Err(DiffError::Settings(problems)) => return Err(problems.into()),
            report => report?,
        };
        self.output
            .render(&report, Report::to_table)?
            .print()
            .map_err(DiffError::Write)?;
        Ok(if report.restart == 0 {
            ExitCode::SUCCESS
        } else {
            ExitCode::from(RESTART_REQUIRING)
        })
    }
}

const RESTART_REQUIRING: u8 = 3;

#[derive(Debug, Serialize)]
struct Report {
    changes: Vec<Row>,
    dynamic: usize,
    restart: usize,
    #[serde(flatten)]
    certificates: Forecast,
}

#[derive(Debug, Serialize)]
struct Row {
    #[serde(flatten)]
    item: ChangedItem,
    effect: String,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum ChangedItem {
    Setting(SettingChange),
    Object {
        #[serde(flatten)]
        change: ObjectChange,
        #[serde(flatten)]
        class: ChangeClass,
    },
}

fn compare(old: &Path, new: &Path) -> Result<Report, DiffError> {
    match (is_folder(old)?, is_folder(new)?) {
        (false, false) => compare_files(old, new),
        (true, true) => compare_folders(old, new),
        _ => Err(DiffError::FolderAndFile(old.to_owned(), new.to_owned())),
    }
}

fn compare_files(old: &Path, new: &Path) -> Result<Report, DiffError> {
    let before = load(Some(old.to_owned()), None)?;
    let after = load(Some(new.to_owned()), None)?;
    let changes = before.diff(&after).into_iter().map(ChangedItem::Setting);
    Ok(Report::new(changes))
}

fn compare_folders(old: &Path, new: &Path) -> Result<Report, DiffError> {
    let old_folder = Folder::read(old)?;
    let new_folder = Folder::read(new)?;
    let before = folder_settings(&old_folder)?;
    let after = folder_settings(&new_folder)?;

    let settings = before.diff(&after);
    let certificates =
        certificates::forecast(old, before, new, after).map_err(DiffError::Certificates)?;
    let objects = old_folder.changes(&new_folder);

    let settings = settings.into_iter().map(ChangedItem::Setting);
    // Changes of objects never require a restart.
    let objects = objects.into_iter().map(|change| ChangedItem::Object {
        change,
        class: ChangeClass::Dynamic,
    });
    Ok(Report {
        certificates,
        ..Report::new(settings.chain(objects))
    })
}

fn is_folder(path: &Path) -> Result<bool, DiffError> {
    let metadata = std::fs::metadata(path).map_err(|source| DiffError::Read {
        path: path.to_owned(),
        source,
    })?;
    Ok(metadata.is_dir())
}

/// Loads the file alone, without flags and environment variables.
fn load(
    file: Option<PathBuf>,
    config_map: Option<ConfigMapSettings>,
) -> Result<Settings, LoadError> {
    Inputs {
        file,
        config_map,
        ..Inputs::default()
    }
    .load()
    .map(|loaded| loaded.settings)
}

/// Loads the settings file of a folder, and the ConfigMap that it refers to.
fn folder_settings(folder: &Folder) -> Result<Settings, LoadError> {
    let settings = load(folder.settings.clone(), None)?;
    let Some(name) = settings.configmap.clone() else {
        return Ok(settings);
    };
    let Some(data) = folder.config_map_data(&name) else {
        return Ok(settings);
    };
    load(
        folder.settings.clone(),
        Some(ConfigMapSettings { name, data }),
    )
}

impl Report {
    fn new(changes: impl Iterator<Item = ChangedItem>) -> Self {
        let changes: Vec<_> = changes
            .map(|item| Row {
                effect: effect(item.class()),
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
            certificates: Forecast::default(),
        }
    }

    /// The form for people: the changes, their totals, and the problems of the new certificates.
    fn to_table(&self) -> Text {
        let Forecast { served, problems } = &self.certificates;
        if self.changes.is_empty() && problems.is_empty() {
            return Text::from_line("No differences.");
        }

        // This command has no `-o wide`, so nothing may be left out.
        let mut table = Table::new([
            Column::essential("WHAT").wrapped(),
            Column::essential("CHANGE").wrapped(),
            Column::essential("CLASS"),
            Column::essential("EFFECT").wrapped(),
        ]);
        for row in &self.changes {
            table.add(row.cells().map(Cell::from));
        }
        let mut text = table.render(Layout {
            colors: Colors::Off,
            ..Layout::detect()
        });
        text.line("");
        text.line(format!(
            "{} dynamic, {} restart-requiring",
            self.dynamic, self.restart
        ));

        if !served.is_empty() || !problems.is_empty() {
            text.line("");
            text.line("Certificates after the change:");
            for certificate in served {
                text.line(format!("  {certificate}"));
            }
            for problem in problems {
                text.line(format!("  {problem}"));
            }
        }
        text
    }
}

impl Row {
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
}

fn shown(value: &serde_json::Value) -> String {
    let text = display(value);
    if text.is_empty() {
        "(none)".into()
    } else {
        text
    }
}

fn effect(class: ChangeClass) -> String {
    match class {
        ChangeClass::Dynamic => "applied in place".into(),
        ChangeClass::Restart(reason) => format!("needs a new generation: {reason}"),
    }
}
