//! Warnings about files that are not read because of their name, and about folders without any that
//! are.

use std::path::Path;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity, quoted};

use super::diagnostics::file_error;
use super::unit::Unit;

/// Warns about a file that is no unit, but was probably meant as one. Backups and disabled files,
/// such as `app.yaml.bak`, are no mistake.
pub fn misnamed(file: &Path) -> Option<Diagnostic> {
    let (stem, extension) = file.file_name()?.to_str()?.rsplit_once('.')?;
    let meant = match &*extension.to_ascii_lowercase() {
        // Editors and browsers append it.
        "txt" if Unit::of(Path::new(stem)).is_some() => stem.to_owned(),
        "yam" | "ymal" | "yalm" | "yamll" | "ylm" | "yaml " | "yml " => format!("{stem}.yaml"),
        _ => return None,
    };
    Some(warning(
        Reason::MisnamedFile,
        format!(
            "the file is not read because of its name: rename it to {}",
            quoted(&meant)
        ),
    ))
}

pub fn no_manifests() -> Diagnostic {
    let message = "the folder has no manifest (.yaml, .yml, .json) with an object and no \
                   certificate, so nothing is served: add a file, or name another folder";
    warning(Reason::NoManifests, message.into())
}

pub fn no_certificates() -> Diagnostic {
    let message = "the folder has no certificate with its key: check its volume, or remove it \
                   from certificate-folders";
    warning(Reason::NoManifests, message.into())
}

fn warning(reason: Reason, message: String) -> Diagnostic {
    Diagnostic {
        severity: Severity::Warning,
        ..file_error(reason, message)
    }
}
