//! Decides on an Ingress that is about to be created or updated.
//!
//! It runs a trial compile, and [`denial`] decides which of the new problems deny the Ingress. An
//! update that leaves old ones unchanged, or fixes some of them, is allowed. Everything else, such as
//! a missing Secret, is a warning.

mod denial;
mod secrets;

use std::sync::Arc;

use portcullis_audit::Auditor;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Repair, Severity};
use portcullis_compile::{Compiled, compile, is_served};
use portcullis_settings::Settings;
use portcullis_store::annotations::AnnotationOptions;

use portcullis_store::ingress::translate;
use portcullis_store::objects::{
    DecodedDocument, Diagnostics, Element, Ingress, Kind, Object, Provenance, Secret, entries,
};
use portcullis_store::routes::RouteSet;
use portcullis_store::{Changes, Store, shared_variables};

use super::Review;

const API_VERSION: &str = "networking.k8s.io/v1";

/// The result of a review. The default allows the object without warnings.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AdmissionDecision {
    /// The problems that deny the object; empty if it is allowed.
    pub refusals: Vec<String>,
    pub warnings: Vec<String>,
}

/// A decoded object under review. Decoding needs no store, so it does not delay the control loop.
pub enum AdmissionCandidate {
    Ingress(Box<IngressCandidate>),
    Secret(Box<Secret>),
}

/// A decoded and translated Ingress that waits for its decision.
pub struct IngressCandidate {
    pub(super) routes: RouteSet,
    /// Set if `routes` lack variables that only the store knows.
    source: Option<Box<Ingress>>,
    /// The decoder's diagnostics for the new version. `decoding_before` has them for the stored
    /// version.
    decoding: Vec<Diagnostic>,
    decoding_before: Vec<Diagnostic>,
}

impl AdmissionCandidate {
    /// Takes the objects out of `review` and decodes them. Returns `None` if there is nothing to
    /// review.
    pub fn take(review: &mut Review<'_>, annotation_options: &AnnotationOptions) -> Option<Self> {
        if review.kind == Kind::Secret {
            return secrets::decode(&review.candidate.take()?)
                .map(|secret| Self::Secret(secret.into()));
        }

        let decoding_before = review
            .before
            .take()
            .map(|before| decode(&before).1)
            .unwrap_or_default();
        let (ingress, decoding) = decode(&review.candidate.take()?);
        // Without a decoded class, the Ingress could belong to another controller.
        let ingress = ingress?;

        let routes = translate(&ingress, annotation_options);
        let source = shared_variables::reads_shared_variables(&ingress).then(|| ingress.into());
        Some(Self::Ingress(Box::new(IngressCandidate {
            routes,
            source,
            decoding,
            decoding_before,
        })))
    }
}

/// Decides whether to admit `candidate`. `compiled` must be the last result for `store`, which is
/// left unchanged, as is `auditor`.
pub fn judge(
    candidate: AdmissionCandidate,
    store: &mut Store,
    (compiled, auditor): (&Compiled, &Auditor),
    settings: &Arc<Settings>,
    now: Timestamp,
) -> AdmissionDecision {
    match candidate {
        AdmissionCandidate::Ingress(ingress) => {
            judge_ingress(*ingress, store, (compiled, auditor), settings, now)
        }
        AdmissionCandidate::Secret(secret) => AdmissionDecision {
            refusals: Vec::new(),
            warnings: secrets::review(*secret, store, compiled, settings, now),
        },
    }
}

/// Runs a trial compile with the Ingress, and denies it for the errors and conflicts that it
/// introduces. An Ingress that this gateway does not serve is allowed, because it may belong to
/// another controller.
fn judge_ingress(
    candidate: IngressCandidate,
    store: &mut Store,
    (compiled, auditor): (&Compiled, &Auditor),
    settings: &Arc<Settings>,
    now: Timestamp,
) -> AdmissionDecision {
    let IngressCandidate {
        routes,
        source,
        decoding,
        decoding_before,
    } = candidate;
    if !is_watched(store, settings, &routes.name().namespace)
        || !is_served(store, settings, &routes)
    {
        return AdmissionDecision::default();
    }

    // `source` is set if the routes need variables that only the store knows.
    let routes = match source {
        Some(ingress) => store.translate(&ingress),
        None => routes,
    };
    let about = ObjectRef::new(Kind::Ingress, routes.name());
    let compile_candidate = |store: &Store, changes: &Changes| {
        let next = compile(store, changes, settings, compiled, now);
        auditor.clone().judge(store, changes, next, now)
    };
    let next = store.with_candidate(routes, compile_candidate);

    // Only new problems cause a denial, so that an Ingress with old ones can still be updated.
    let invalid = denial::new_errors(&compiled.report, &next.report, &about);
    // The decoder's errors do not appear in the compile report, so they are compared with those of
    // the stored version (`decoding_before`) to find the new ones.
    let undecodable = decoding.iter().filter(|diagnostic| {
        diagnostic.severity == Severity::Error
            && !decoding_before
                .iter()
                .any(|old| old.is_same_mistake(diagnostic))
    });
    let refused: Vec<&Diagnostic> = invalid.into_iter().chain(undecodable).collect();

    // All other problems of this Ingress are warnings, whether they are old or new.
    let warned = decoding
        .iter()
        .chain(next.report.all())
        .filter(|diagnostic| {
            diagnostic.object.as_ref() == Some(&about)
                && diagnostic.severity > Severity::Info
                && !refused.contains(diagnostic)
        })
        .collect();
    AdmissionDecision {
        refusals: distinct(refused)
            .map(|diagnostic| sentence(diagnostic, &about))
            .collect(),
        warnings: warnings(warned, &about),
    }
}

/// Formats the warnings. Each command for a grant is a separate warning, because the API server
/// truncates long ones.
fn warnings(diagnostics: Vec<&Diagnostic>, about: &ObjectRef) -> Vec<String> {
    let mut warnings = Vec::new();
    for diagnostic in distinct(diagnostics) {
        let problem = sentence(diagnostic, about);
        if let Repair::Grant(grant) = &diagnostic.repair {
            warnings.push(format!("{problem} To grant it:"));
            warnings.extend(grant.commands());
        } else {
            warnings.push(problem);
        }
    }
    warnings
}

pub(super) fn distinct(mut diagnostics: Vec<&Diagnostic>) -> impl Iterator<Item = &Diagnostic> {
    diagnostics.sort();
    diagnostics.dedup_by(|one, other| one.is_same_mistake(other));
    diagnostics.into_iter()
}

/// Decodes an Ingress, with its diagnostics. The Ingress is `None` if nothing in it is usable.
fn decode(element: &Element<'_>) -> (Option<Ingress>, Vec<Diagnostic>) {
    let mut diagnostics = Diagnostics::new();
    let ingress = match Object::decode_from(
        Provenance::ApiServer,
        API_VERSION,
        Kind::Ingress.as_str(),
        element,
        &mut diagnostics,
    ) {
        DecodedDocument::Valid(Object::Ingress(ingress)) => Some(ingress),
        // An Ingress with too many entries is not decoded, but its class is needed to deny it.
        _ if entries::excess(Kind::Ingress, element).is_some() => Ingress::without_rules(element),
        _ => None,
    };
    (ingress, diagnostics.into_list())
}

fn is_watched(store: &Store, settings: &Settings, namespace: &str) -> bool {
    let only = settings.watch_namespace.as_ref();
    only.is_none_or(|only| **only == *namespace)
        && (settings.watch_namespace_selector.is_none() || store.namespace(namespace).is_some())
}

/// Formats a diagnostic, and names its object if that is not the one under review.
fn sentence(diagnostic: &Diagnostic, about: &ObjectRef) -> String {
    let problem = field_and_message(diagnostic);
    match &diagnostic.object {
        Some(object) if object != about => format!("{object}: {problem}"),
        _ => problem,
    }
}

pub(super) fn field_and_message(diagnostic: &Diagnostic) -> String {
    let message = diagnostic.brief_message();
    let message = message.trim_end_matches('.');
    match diagnostic.field.as_str() {
        "" => format!("{message}."),
        field => format!("{field}: {message}."),
    }
}

#[cfg(test)]
mod tests;
