//! Merges the diagnostics of all components for the admin port and Events, and logs changes: one
//! line for each new error or warning, and one when it is resolved.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::mem;
use std::path::PathBuf;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::{Diagnostic, DiagnosticSet, ObjectRef, Reason, Severity};
use portcullis_base::fair_queue::in_turns;
use portcullis_base::names::kind::Kind;
use portcullis_compile::report::{CompileReport, ReportSubject};
use portcullis_sources::origins::FileOrigins;
use portcullis_sources::{Batch, FileDiagnostics, ObjectDiagnostics};
use portcullis_store::batch::SitePlaces;
use portcullis_store::manifest::has_manifest_extension;
use portcullis_telemetry::logging::{IN_BULK, MAX_IN_BULK};

use crate::app::inputs::source_state;

/// A component whose diagnostics are replaced together.
#[derive(PartialEq, Eq, Hash)]
enum DiagnosticReporter {
    File(Arc<PathBuf>),
    /// The decoder of an object that does not come from a file.
    Decoder(ObjectRef),
    Compiler(ReportSubject),
    Others,
}

/// The diagnostics of all components. The cost of an update depends on its size, not on the total
/// number of diagnostics.
#[derive(Default)]
pub(crate) struct MergedDiagnostics {
    all: DiagnosticSet,
    by_reporter: HashMap<DiagnosticReporter, Box<[Arc<Diagnostic>]>>,
    origins: FileOrigins,
    /// Objects that have diagnostics and whose source file has changed.
    moved: Vec<ObjectRef>,
    /// A site that has diagnostics has moved within its file.
    has_moved_lines: bool,
    /// The compiler's report at the last [`update`](Self::update).
    report: CompileReport,
    logged: DiagnosticSet,
}

impl MergedDiagnostics {
    pub fn all(&self) -> &DiagnosticSet {
        &self.all
    }

    pub fn site_places(&self) -> SitePlaces {
        self.origins.places.clone()
    }

    /// Adds the path of the file that contains the diagnostic's object.
    pub fn locate(&self, diagnostic: Diagnostic) -> Diagnostic {
        self.origins.locate(diagnostic)
    }

    /// Moves the diagnostics and the objects' file locations out of `batch`.
    pub fn update_from(&mut self, batch: &mut Batch) {
        for origin in batch.origins.drain(..) {
            let (object, _) = &origin;

            // Existing diagnostics name the object's old file or line, which `update` must correct.
            if self.all.about(object).next().is_some() {
                self.moved.push(object.clone());
            }
            self.origins.apply(origin);
        }
        for (site, lines) in batch.sites.drain(..) {
            let object = ObjectRef::new(Kind::Ingress, &site);
            let has_diagnostics = self.all.about(&object).next().is_some();
            self.has_moved_lines |= self.origins.set_lines(site, lines) && has_diagnostics;
        }

        for FileDiagnostics { file, diagnostics } in batch.diagnostics.drain(..) {
            self.replace(DiagnosticReporter::File(file), diagnostics);
        }
        for ObjectDiagnostics { about, diagnostics } in batch.object_diagnostics.drain(..) {
            self.replace(DiagnosticReporter::Decoder(about), diagnostics);
        }
    }

    /// Sets the diagnostics of watches, settings, ports and issuers.
    pub fn set_others(&mut self, others: Vec<Diagnostic>) {
        self.replace(DiagnosticReporter::Others, others);
    }

    /// Merges the compiler's report, and logs all changes since the last call.
    pub fn update(&mut self, report: &CompileReport) {
        let before = mem::replace(&mut self.report, report.clone());
        self.merge(report, &before);

        // An object can move to another file while its diagnostics stay the same. They name the
        // file, so all diagnostics are located again.
        let is_misplaced = |object| {
            self.all
                .about(object)
                .any(|diagnostic| diagnostic.file.as_ref() != self.origins.file_of(object))
        };
        if self.moved.iter().any(is_misplaced) || self.has_moved_lines {
            self.merge(report, &CompileReport::default());
        }
        self.moved.clear();
        self.has_moved_lines = false;

        let before = mem::replace(&mut self.logged, self.all.clone());
        let (new, resolved) = self.all.changes_since(&before);
        log_new(&new);
        log_resolved(&resolved, &new);
    }

    fn merge(&mut self, report: &CompileReport, before: &CompileReport) {
        for (subject, found) in report.changes_since(before) {
            let located = found
                .iter()
                .map(|diagnostic| self.locate(diagnostic.clone()))
                .collect();
            self.replace(DiagnosticReporter::Compiler(subject.clone()), located);
        }
    }

    /// Replaces the diagnostics of `reporter`.
    fn replace(&mut self, reporter: DiagnosticReporter, found: Vec<Diagnostic>) {
        let before = self.by_reporter.get(&reporter).into_iter().flatten();
        if before.map(Arc::as_ref).eq(&found) {
            return;
        }

        for old in self.by_reporter.remove(&reporter).unwrap_or_default() {
            self.all.remove(old);
        }

        let found: Box<[_]> = found.into_iter().map(Arc::new).collect();
        for new in &found {
            self.all.insert(new.clone());
        }
        if !found.is_empty() {
            self.by_reporter.insert(reporter, found);
        }
    }
}

/// Logs up to `MAX_IN_BULK` new diagnostics, and then the number of remaining ones.
fn log_new(new: &[&Diagnostic]) {
    let logged = new.iter().filter(|diagnostic| is_logged(diagnostic));
    for diagnostic in first_in_turns(logged.clone().copied()) {
        let object = written_object(diagnostic).map(tracing::field::display);
        let file = diagnostic.file.as_ref().map(|file| file.to_string_lossy());
        let file = file.as_deref();
        let field = Some(diagnostic.field.as_str()).filter(|field| !field.is_empty());
        let reason = diagnostic.reason.as_str();
        let message = diagnostic.message();
        let message = in_one_line(&message);

        match diagnostic.severity {
            Severity::Error => {
                tracing::error!(target: IN_BULK, object, field, file, reason, "{message}")
            }
            _ => tracing::warn!(target: IN_BULK, object, field, file, reason, "{message}"),
        }
    }

    let more = logged.count().saturating_sub(MAX_IN_BULK);
    if more > 0 {
        tracing::warn!(more, "more problems, see /api/v1/diagnostics");
    }
}

/// Logs resolved diagnostics, except those replaced by a similar one.
fn log_resolved(resolved: &[&Diagnostic], new: &[&Diagnostic]) {
    let subject = |diagnostic: &Diagnostic| {
        // An "expiring" warning that has turned into "expired" is not resolved.
        let reason = match diagnostic.reason {
            Reason::CertificateExpiring => Reason::CertificateExpired,
            Reason::CaExpiring => Reason::CaExpired,
            Reason::CrlExpiring => Reason::CrlExpired,
            other => other,
        };
        (diagnostic.object.clone(), diagnostic.field.clone(), reason)
    };
    let still_reported: BTreeSet<_> = new.iter().map(|diagnostic| subject(diagnostic)).collect();
    let resolved = resolved.iter().filter(|diagnostic| {
        is_logged(diagnostic) && !still_reported.contains(&subject(diagnostic))
    });

    for diagnostic in first_in_turns(resolved.copied()) {
        let object = written_object(diagnostic).map(tracing::field::display);
        let file = diagnostic.file.as_ref().map(|file| file.to_string_lossy());
        let file = file.as_deref();
        let reason = diagnostic.reason.as_str();
        let message = diagnostic.message();
        let message = in_one_line(&message);
        tracing::info!(target: IN_BULK, object, file, reason, "resolved: {message}");
    }
}

/// Selects the diagnostics to log. Namespaces take turns, so that one cannot hide the others.
fn first_in_turns<'a>(
    all: impl Iterator<Item = &'a Diagnostic>,
) -> impl Iterator<Item = &'a Diagnostic> {
    in_turns(all, |diagnostic| {
        diagnostic.object.as_ref().map(|object| &*object.namespace)
    })
    .take(MAX_IN_BULK)
}

/// Whether `diagnostic` belongs in the log. Watches log their own errors, and stay silent about an
/// API server restart.
fn is_logged(diagnostic: &Diagnostic) -> bool {
    diagnostic.severity > Severity::Info
        && !source_state::WATCH_REASONS.contains(&diagnostic.reason)
}

/// Joins the lines of `message`. Errors about rejected settings can have several.
fn in_one_line(message: &str) -> Cow<'_, str> {
    if message.contains(char::is_control) {
        message
            .replace('\n', "; ")
            .replace(char::is_control, " ")
            .into()
    } else {
        message.into()
    }
}

/// Returns the diagnostic's object, unless it only stands in for a certificate file.
fn written_object(diagnostic: &Diagnostic) -> Option<&ObjectRef> {
    let is_from_pem = diagnostic
        .file
        .as_ref()
        .is_some_and(|file| !has_manifest_extension(file));
    diagnostic.object.as_ref().filter(|_| !is_from_pem)
}

#[cfg(test)]
mod tests {
    use portcullis_store::objects::{Kind, ObjectName};

    use super::*;

    fn secret(name: &str) -> ObjectRef {
        ObjectRef::new(Kind::Secret, &ObjectName::new("default", name))
    }

    fn diagnostic(severity: Severity, name: &str) -> Diagnostic {
        Diagnostic::new(
            severity,
            secret(name),
            "",
            Reason::InvalidValue,
            "it is broken",
        )
    }

    fn report(names: impl IntoIterator<Item = String>) -> CompileReport {
        let mut report = CompileReport::default();
        for name in names {
            report.set(
                ReportSubject::Object(secret(&name)),
                vec![diagnostic(Severity::Error, &name)],
            );
        }
        report
    }

    #[test]
    fn diagnostics_are_sorted_and_deduplicated() {
        let [info, warning, error] = [Severity::Info, Severity::Warning, Severity::Error]
            .map(|severity| diagnostic(severity, "a"));
        let mut merged = MergedDiagnostics::default();
        merged.set_others(vec![
            info.clone(),
            warning.clone(),
            error.clone(),
            warning.clone(),
        ]);
        merged.update(&report(["a".into()]));
        assert!(merged.all().iter().eq([&error, &warning, &info]));
        merged.set_others(Vec::new());
        assert!(merged.all().iter().eq([&error]));
        merged.update(&CompileReport::default());
        assert_eq!(merged.all().iter().count(), 0);
    }

    #[test]
    fn a_change_copies_no_other_diagnostic() {
        let (mut merged, mut report) = (
            MergedDiagnostics::default(),
            report((0..2000).map(|it| it.to_string())),
        );
        merged.update(&report);
        let before = merged.all().clone();
        merged.set_others(Vec::new());
        merged.update(&report);
        assert!(merged.all().is_same(&before));

        report.set(ReportSubject::Object(secret("0")), Vec::new());
        merged.update(&report);
        let addresses =
            |set: &DiagnosticSet| set.iter().map(std::ptr::from_ref).collect::<Vec<_>>();
        assert_eq!(addresses(merged.all()), addresses(&before)[1..]);
    }

    #[test]
    fn diagnostics_follow_their_object_to_another_file() {
        let (mut merged, report) = (MergedDiagnostics::default(), report(["a".into()]));
        for files in [
            &[Some("one.yaml")][..],
            &[Some("two.yaml")],
            &[None, Some("three.yaml")],
            &[None],
        ] {
            let files: Vec<_> = files
                .iter()
                .map(|file| file.map(|file| Arc::new(PathBuf::from(file))))
                .collect();
            let origins = files
                .iter()
                .map(|file| (secret("a"), file.clone()))
                .collect();
            merged.update_from(&mut Batch {
                origins,
                ..Batch::default()
            });
            merged.update(&report);
            assert!(merged.all().iter().map(|it| &it.file).eq(files.last()));
        }
    }

    #[test]
    fn messages_are_logged_on_one_line() {
        assert_eq!(in_one_line("a\nb\u{1b}[2J"), "a; b [2J");
        assert_eq!(in_one_line("plain: ä"), "plain: ä");
    }
}
