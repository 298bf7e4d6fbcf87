//! `portcullis diff OLD NEW`: compares two settings files or two folders of manifests, and reports which changes
//! require a restart.
//!
//! Prints the paths of changed fields, but not the values of objects, so that Secrets can be compared too.

mod objects;

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use portcullis_settings::field::display;
use portcullis_settings::load::{ConfigMapSettings, Inputs, LoadError};
use portcullis_settings::{Class, SettingChange, Settings};
use serde::Serialize;

use objects::{Folder, ObjectChange};

/// Compare two settings files or two folders of manifests
///
/// Exits with 0 if there are no changes or all apply without a restart, with 3 if a change requires a restart, and
/// with 1 on an error.
#[derive(Args, Clone, Debug)]
pub struct DiffArgs {
    /// Settings file, or folder with manifests and optionally a settings.yaml
    pub old: PathBuf,
    /// The new version
    pub new: PathBuf,
    /// Output format
    #[arg(long, value_enum, default_value_t = DiffFormat::Text)]
    pub output: DiffFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DiffFormat {
    Text,
    Json,
}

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
    MissingField { file: PathBuf, missing: &'static str },
    #[error("{}: more than {} nested folders", .0.display(), objects::MAX_DEPTH)]
    TooDeep(PathBuf),
    #[error(transparent)]
    Settings(#[from] LoadError),
    #[error("cannot write the output: {0}")]
    Write(io::Error),
}

impl DiffArgs {
    /// Prints the differences to standard output.
    ///
    /// # Errors
    /// A file cannot be read or compared, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let report = compare(&self.old, &self.new)?;
        let text = match self.output {
            DiffFormat::Text => report.to_table(),
            DiffFormat::Json => report.to_json(),
        };
        print(&text).map_err(DiffError::Write)?;
        Ok(if report.restart == 0 { ExitCode::SUCCESS } else { ExitCode::from(RESTART_REQUIRING) })
    }
}

/// Succeeds if the reader exits early, such as `head`.
pub(super) fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

const RESTART_REQUIRING: u8 = 3;

#[derive(Debug, Serialize)]
struct Report {
    changes: Vec<Row>,
    dynamic: usize,
    restart: usize,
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
        class: Class,
    },
}

fn compare(old: &Path, new: &Path) -> Result<Report, DiffError> {
    let (settings, objects) = match (is_folder(old)?, is_folder(new)?) {
        (false, false) => {
            (load(Some(old.to_owned()), None)?.diff(&load(Some(new.to_owned()), None)?), Vec::new())
        }
        (true, true) => {
            let (old, new) = (Folder::read(old)?, Folder::read(new)?);
            (folder_settings(&old)?.diff(&folder_settings(&new)?), old.changes(&new))
        }
        _ => return Err(DiffError::FolderAndFile(old.to_owned(), new.to_owned())),
    };
    let settings = settings.into_iter().map(ChangedItem::Setting);
    // Changes of objects never require a restart.
    let objects = objects.into_iter().map(|change| ChangedItem::Object { change, class: Class::Dynamic });
    Ok(Report::new(settings.chain(objects)))
}

fn is_folder(path: &Path) -> Result<bool, DiffError> {
    let metadata =
        std::fs::metadata(path).map_err(|source| DiffError::Read { path: path.to_owned(), source })?;
    Ok(metadata.is_dir())
}

/// Loads the file alone, without flags and environment variables.
fn load(file: Option<PathBuf>, config_map: Option<ConfigMapSettings>) -> Result<Settings, LoadError> {
    Inputs { file, config_map, ..Inputs::default() }.load().map(|loaded| loaded.settings)
}

/// Loads the settings file of a folder, and the ConfigMap that it refers to.
fn folder_settings(folder: &Folder) -> Result<Settings, LoadError> {
    let settings = load(folder.settings.clone(), None)?;
    let Some(name) = settings.configmap.clone() else { return Ok(settings) };
    let Some(data) = folder.config_map_data(&name) else { return Ok(settings) };
    load(folder.settings.clone(), Some(ConfigMapSettings { name, data }))
}

impl Report {
    fn new(changes: impl Iterator<Item = ChangedItem>) -> Self {
        let changes: Vec<_> = changes.map(|item| Row { effect: effect(item.class()), item }).collect();
        let dynamic = changes.iter().filter(|row| row.item.class() == Class::Dynamic).count();
        Self { restart: changes.len() - dynamic, dynamic, changes }
    }

    fn to_json(&self) -> String {
        let json = serde_json::to_string_pretty(self).unwrap_or_default();
        json + "\n"
    }

    fn to_table(&self) -> String {
        if self.changes.is_empty() {
            return "No differences.\n".into();
        }
        let head = ["WHAT", "CHANGE", "CLASS", "EFFECT"].map(str::to_owned);
        let rows: Vec<_> = std::iter::once(head).chain(self.changes.iter().map(Row::cells)).collect();
        let width = |column: usize| {
            rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let (item, change, class) = (width(0), width(1), width(2));
        let mut table = String::new();
        for [a, b, c, d] in &rows {
            // Writing to a string cannot fail.
            let _ = writeln!(table, "{a:<item$}  {b:<change$}  {c:<class$}  {d}");
        }
        let _ = writeln!(table, "\n{} dynamic, {} restart-requiring", self.dynamic, self.restart);
        table
    }
}

impl Row {
    fn cells(&self) -> [String; 4] {
        let (item, change) = match &self.item {
            ChangedItem::Setting(change) => {
                (change.key.to_owned(), format!("{} -> {}", shown(&change.old), shown(&change.new)))
            }
            ChangedItem::Object { change, .. } => (change.name(), change.summary()),
        };
        [item, change, self.item.class().as_str().to_owned(), self.effect.clone()]
    }
}

impl ChangedItem {
    fn class(&self) -> Class {
        match self {
            Self::Setting(change) => change.class,
            Self::Object { class, .. } => *class,
        }
    }
}

fn shown(value: &serde_json::Value) -> String {
    let text = display(value);
    if text.is_empty() { "(none)".into() } else { text }
}

fn effect(class: Class) -> String {
    match class {
        Class::Dynamic => "applied in place".into(),
        Class::Restart(reason) => format!("needs a new generation: {reason}"),
    }
}
