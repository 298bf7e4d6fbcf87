//! Warnings about files that are not read because of their name, and about folders in which no file
//! is read.

use std::path::Path;

use memchr::memmem;
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Severity, quoted};

use super::diagnostics::file_error;
use super::file_group::{FileGroup, is_hidden};
use super::read::read_file;

/// Returns a warning for a file that is not read, but was probably meant to be. Backups and
/// disabled files, such as `app.yaml.bak`, get none.
pub fn misnamed(file: &Path, is_mounted: bool) -> Option<Diagnostic> {
    if is_mounted {
        unread_pem(file)
    } else if file.extension().is_none() {
        unread_manifest(file)
    } else if file.extension()?.eq_ignore_ascii_case("crl") {
        Some(revocation_list())
    } else {
        mistyped(file)
    }
}

/// Returns the warning for a file that has only a revocation list.
pub fn revocation_list() -> Diagnostic {
    let message = "a list in a file of its own revokes no certificate: append it to its CA's file, \
                   or use a Secret with ca.crt and ca.crl";
    warning(Reason::MisplacedCrl, message.into()).with_effect(Effect::Unguarded)
}

/// Warns about a mounted PEM file without a known extension. A CSI driver names a file after its
/// object in the vault, such as `shop` or `shop.example.com`.
fn unread_pem(file: &Path) -> Option<Diagnostic> {
    // Backups, drafts and CA keys are skipped on purpose.
    let extension = file.extension().unwrap_or_default().to_str()?;
    let is_skipped = matches!(extension, "bak" | "old" | "orig" | "tmp" | "key" | "pem");
    if is_skipped || FileGroup::of(file).is_some() || !file.is_file() {
        return None;
    }

    let (bytes, _) = read_file(file).ok()?;
    memmem::find(&bytes, b"CERTIFICATE-----")
        .or_else(|| memmem::find(&bytes, b"PRIVATE KEY-----"))?;
    let meant = format!("{}.pem", file.file_name()?.to_str()?);
    let message = format!(
        "the file is not read because of its name: mount it as {}",
        quoted(&meant)
    );
    Some(warning(Reason::MisnamedFile, message).with_effect(Effect::Ignored))
}

fn mistyped(file: &Path) -> Option<Diagnostic> {
    let (stem, extension) = file.file_name()?.to_str()?.rsplit_once('.')?;
    let meant = match &*extension.to_ascii_lowercase() {
        // Editors and browsers append this extension.
        "txt" if FileGroup::of(Path::new(stem)).is_some() => stem.to_owned(),
        "yam" | "ymal" | "yalm" | "yamll" | "ylm" | "yaml " | "yml " => format!("{stem}.yaml"),
        _ => return None,
    };
    Some(rename_to(&meant))
}

/// Warns about a manifest without an extension. Such a file can be anything, so its content
/// decides.
fn unread_manifest(file: &Path) -> Option<Diagnostic> {
    let name = file.file_name()?.to_str()?;
    // Editors name their backups in this way.
    if name.ends_with(['~', '#']) || is_hidden(file) || !file.is_file() {
        return None;
    }

    let (bytes, _) = read_file(file).ok()?;
    let has_key = |key: &str| {
        let mut lines = bytes.split(|byte| *byte == b'\n');
        lines.any(|line| line.starts_with(key.as_bytes()))
    };
    let is_manifest =
        has_key("kind:") && (has_key("sites:") || has_key("apiVersion:") && has_key("metadata:"));
    is_manifest.then(|| rename_to(&format!("{name}.yaml")))
}

fn rename_to(name: &str) -> Diagnostic {
    let message = format!(
        "the file is not read because of its name: rename it to {}",
        quoted(name)
    );
    warning(Reason::MisnamedFile, message).with_effect(Effect::Ignored)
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
