//! Errors and notices about settings. A [`SettingProblem`] prevents loading, a [`Notice`] does not.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::diagnostics::{
    Diagnostic, Effect, FilePosition, Finding, ObjectRef, Reason, Severity,
};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_base::text::printable;

use crate::value::InvalidSettingValue;

/// Where a value was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingOrigin {
    /// Used for rules between settings, which a default can violate.
    Default,
    Flag,
    Environment,
    /// Settings file with line number, or 0 if unknown.
    File(Arc<PathBuf>, u64),
    /// Settings file that is a ConfigMap manifest, with line number.
    Manifest(Arc<PathBuf>, u64),
    ConfigMap(ObjectName),
}

/// A report about a setting that may not have the intended effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub severity: Severity,
    /// A stable CamelCase identifier, for use in scripts.
    pub reason: Reason,
    pub origin: SettingOrigin,
    /// Settings key or unknown name.
    pub key: String,
    pub message: String,
    pub effect: Effect,
    /// The key is meant to restrict access and cannot be enforced, so no new gateway starts.
    pub is_unusable_restriction: bool,
}

/// Why no settings were loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("cannot read settings file {}: {source}", printable(file.display()))]
    Read { file: PathBuf, source: io::Error },
    #[error(
        "{}: the file is empty: restore its contents, or write {{}} to remove its settings",
        printable(file.display())
    )]
    Emptied { file: PathBuf },
    /// Invalid YAML, or neither a flat map nor a ConfigMap.
    #[error("{}:{line}: {}", printable(file.display()), printable(message))]
    Syntax {
        file: PathBuf,
        line: u64,
        message: String,
    },
    #[error("{}", .0.iter().map(printable).collect::<Vec<_>>().join("\n"))]
    Problems(Vec<SettingProblem>),
}

/// An error in one setting, with the place where it was set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{}: {fault}", origin.prefix(), origin.format_key(key))]
pub struct SettingProblem {
    pub origin: SettingOrigin,
    /// Settings key or unknown name.
    pub key: String,
    pub fault: SettingError,
}

/// The error in one setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error("unknown setting{}", nearest.map(|key| format!(", did you mean {key}?")).unwrap_or_default())]
    Unknown { nearest: Option<&'static str> },
    /// The key spells or nearly spells the annotation `name`.
    #[error("unknown setting: {name} is an annotation, so set it on each Ingress or route")]
    Annotation { name: &'static str },
    #[error(transparent)]
    Invalid(#[from] InvalidSettingValue),
    /// Valid for its type, but not for the setting.
    #[error("{value:?} {expected}")]
    BrokenRule {
        value: String,
        expected: &'static str,
    },
}

impl LoadError {
    /// Returns whether all errors are in command-line flags.
    pub fn is_wrong_usage(&self) -> bool {
        matches!(self, Self::Problems(problems) if problems.iter().all(|problem| problem.origin == SettingOrigin::Flag))
    }
}

impl SettingOrigin {
    pub fn is_config_map(&self) -> bool {
        matches!(self, Self::ConfigMap(_) | Self::Manifest(..))
    }

    /// Returns the prefix for messages. It is empty if the setting's name already shows its source.
    fn prefix(&self) -> String {
        match self {
            Self::Default | Self::Flag | Self::Environment => String::new(),
            Self::File(..) | Self::Manifest(..) | Self::ConfigMap(_) => format!("{self}: "),
        }
    }

    /// Formats `key` as it is spelled in this source.
    fn format_key(&self, key: &str) -> String {
        match self {
            Self::Flag => format!("--{key}"),
            Self::Environment => {
                format!(
                    "{}{}",
                    super::ENVIRONMENT_PREFIX,
                    key.to_ascii_uppercase().replace('-', "_")
                )
            }
            Self::Default | Self::File(..) | Self::Manifest(..) | Self::ConfigMap(_) => {
                key.to_owned()
            }
        }
    }
}

impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Flag => f.write_str("flag"),
            Self::Environment => f.write_str("environment"),
            Self::File(file, 0) | Self::Manifest(file, 0) => write!(f, "{}", file.display()),
            Self::File(file, line) | Self::Manifest(file, line) => {
                write!(f, "{}:{line}", file.display())
            }
            Self::ConfigMap(name) => write!(f, "ConfigMap {name}"),
        }
    }
}

impl Notice {
    /// Returns the source and the key, as in `ConfigMap edge/settings: block-cidrs`.
    pub fn place(&self) -> String {
        self.origin.prefix() + &self.origin.format_key(&self.key)
    }

    pub fn diagnostic(&self) -> Diagnostic {
        let (file, line) = match &self.origin {
            SettingOrigin::File(file, line) | SettingOrigin::Manifest(file, line) => {
                (Some(file.clone()), *line)
            }
            _ => (None, 0),
        };
        let object = match &self.origin {
            SettingOrigin::ConfigMap(name) => Some(ObjectRef::new(Kind::ConfigMap, name)),
            _ => None,
        };
        let message = match line {
            0 => self.message.clone(),
            line => format!("line {line}: {}", self.message),
        };

        let field = self.origin.format_key(&self.key);
        let finding = Finding::new(self.severity, self.reason, message).with_effect(self.effect);
        Diagnostic {
            file,
            position: (line > 0).then(|| Box::new(FilePosition::Text { line, column: None })),
            ..finding.located(object, field)
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place(), self.message)?;
        match self.effect.sentence() {
            Some(sentence) => write!(f, " {sentence}"),
            None => Ok(()),
        }
    }
}
