//! The compiler's diagnostics that deny an Ingress.

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Repair, Severity};
use portcullis_compile::report::CompileReport;

/// Returns the diagnostics in `after` that deny `ingress`, and that `before` does not have.
pub(super) fn new_errors<'a>(
    before: &'a CompileReport,
    after: &'a CompileReport,
    ingress: &ObjectRef,
) -> Vec<&'a Diagnostic> {
    let mut resolved = before.new_since(after);
    resolved.retain(|old| denies(old, ingress));

    let mut errors = Vec::new();
    for new in after.new_since(before) {
        if !denies(new, ingress) {
            continue;
        }
        match resolved.iter().position(|old| continues(old, new)) {
            Some(position) => _ = resolved.swap_remove(position),
            None => errors.push(new),
        }
    }
    errors
}

fn denies(diagnostic: &Diagnostic, ingress: &ObjectRef) -> bool {
    // An Ingress must not take a path from another one, or turn it into an invalid expression.
    if matches!(
        diagnostic.reason,
        Reason::PathConflict | Reason::InvalidPattern
    ) {
        return true;
    }

    if diagnostic.object.as_ref() != Some(ingress) || diagnostic.severity != Severity::Error {
        return false;
    }

    if diagnostic.effect.closes() {
        return !awaits_other_object(diagnostic);
    }
    is_discarded_value(diagnostic)
}

/// Returns whether applying another object resolves the error. The objects of a release arrive in
/// any order, and Flux submits all of them for review before it applies the first.
fn awaits_other_object(error: &Diagnostic) -> bool {
    let lacks_object = matches!(
        error.repair,
        Repair::Create(_) | Repair::AddCertificate { .. } | Repair::Grant(_)
    );

    // The port can come with the Service's next version, and the rule for `auth-url` with another
    // Ingress. Until then, that URL matches no rule or the guarded one.
    let lacks_part = matches!(
        error.reason,
        Reason::ServicePortNotFound | Reason::SubrequestWithoutRoute | Reason::SubrequestLoop
    );
    lacks_object || lacks_part
}

/// Returns whether the error is about a value that the gateway cannot use. No route fails closed,
/// but a rule is dropped, a default applies, or the previous version stays in use.
fn is_discarded_value(error: &Diagnostic) -> bool {
    matches!(
        error.reason,
        Reason::InvalidAnnotation
            | Reason::InvalidHost
            | Reason::InvalidPath
            | Reason::InvalidSecretName
            | Reason::OverBudget
    )
}

/// Returns whether `new` only takes the place of `old`, an error that the edit has removed.
fn continues(old: &Diagnostic, new: &Diagnostic) -> bool {
    if old.object != new.object {
        return false;
    }

    // A snippet reports one mistake at a time, so a fix can reveal the next.
    if new.annotation().is_some() {
        return old.field == new.field && old.effect.closes();
    }

    // The index in a field changes when an earlier rule is added or removed.
    old.reason == new.reason && old.detail == new.detail
}
