//! Reports usage errors, and the mistakes that would otherwise look like success.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Command;
use clap::error::{ContextKind, ContextValue, Error};
use portcullis_base::text::printable;
use portcullis_sources::directory::content::SETTINGS_FILES;

use super::output::EscapedText;

/// Renders clap's error message.
pub fn describe(mut error: Error) -> EscapedText {
    // The context quotes the user's arguments, which can contain control characters.
    let escaped = |(kind, value): (ContextKind, &ContextValue)| match value {
        ContextValue::String(text) => Some((kind, ContextValue::String(printable(text)))),
        ContextValue::Strings(all) => Some((
            kind,
            ContextValue::Strings(all.iter().map(printable).collect()),
        )),
        ContextValue::StyledStrs(all) => Some((
            kind,
            ContextValue::StyledStrs(all.iter().map(|tip| printable(tip).into()).collect()),
        )),
        _ => None,
    };
    for (kind, value) in error.context().filter_map(escaped).collect::<Vec<_>>() {
        error.insert(kind, value);
    }
    EscapedText::document(&error.render().to_string())
}

/// Returns advice for a long flag written with one dash, as in Go programs. `-https-port` would
/// otherwise be read as `-h` and print the help.
pub fn single_dash(root: &Command, arguments: &[OsString]) -> Option<String> {
    let command = root.find_subcommand(arguments.get(1)?)?;
    let names = arguments
        .iter()
        .filter_map(|word| word.to_str()?.strip_prefix('-')?.split('=').next());
    let is_long = |name: &&str| {
        *name != "help"
            && command
                .get_arguments()
                .any(|arg| arg.get_long() == Some(name))
    };
    let name = names.filter(|name| name.len() > 1).find(is_long)?;
    Some(format!("-{name} needs two dashes: write --{name}"))
}

/// Returns a warning if a manifest path is a settings file, or a folder that contains one.
pub fn unread_settings(path: &Path) -> Option<String> {
    let file = SETTINGS_FILES
        .iter()
        .map(|name| {
            if path.ends_with(name) {
                path.to_owned()
            } else {
                path.join(name)
            }
        })
        .find(|file| file.is_file())?;
    Some(format!(
        "settings are not read together with manifests: add --settings {}",
        file.display()
    ))
}

/// Warns if root checks the packaged service's files. Root can read every file, so the check would
/// miss files that the service cannot read.
pub fn warn_about_root(paths: &[PathBuf]) {
    let belongs_to_service = |path: &PathBuf| {
        std::path::absolute(path).is_ok_and(|path| path.starts_with("/etc/portcullis"))
    };

    if rustix::process::geteuid().is_root() && paths.iter().any(belongs_to_service) {
        errln!(
            "warning: root can read files that the service cannot. To check their permissions \
             too, run this command with sudo -u portcullis"
        );
    }
}
