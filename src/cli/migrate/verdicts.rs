//! Collects the differences of each Ingress: diagnostics of the compiler and known differences in behavior.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use serde::Serialize;

use super::differences::OF_INGRESSES;
use super::served::{Served, url};
use crate::cli::examine::Examined;
use crate::diagnostics::{Diagnostic, ObjectRef, Severity};
use crate::names::HostPattern;
use crate::snapshot::hosts::RouteAction;
use crate::store::objects::{Ingress, Kind};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum MigrationVerdict {
    /// Some of its requests get 503, or one of its paths has no route.
    Refused,
    /// Served with differences that affect clients or backends.
    Differs,
    Unchanged,
}

#[derive(Debug, Serialize)]
pub(super) struct IngressReport {
    pub verdict: MigrationVerdict,
    pub namespace: Arc<str>,
    pub name: Arc<str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<Arc<PathBuf>>,
    pub differences: Vec<ReportedDifference>,
}

/// A difference and the affected requests.
#[derive(Debug, Serialize)]
pub(super) struct ReportedDifference {
    /// An annotation without its prefix or a path such as `spec.rules[0].host`. Empty if the cause is not a single
    /// field.
    pub field: String,
    pub reason: &'static str,
    pub message: String,
    pub requests: Vec<String>,
}

/// Reasons of problems that ingress-nginx has too, with the same result.
const SAME_IN_INGRESS_NGINX: &[&str] = &[
    "AliasConflict",
    "CanaryConflict",
    "CertificateExpired",
    "CertificateExpiring",
    "CertificateNotYetValid",
    "ClientAuthConflict",
    "DuplicatePath",
    "EmptyRule",
    "HostConflict",
    "HostMismatch",
    "IntermediateMissing",
    "InvalidHost",
    "KeyMismatch",
    "KeyPairMissing",
    "MisplacedAnnotation",
    "MissingField",
    "MissingGroup",
    "NoEndpoints",
    "PathConflict",
    "PathsArePatterns",
    "ResourceBackend",
    "SecretNotFound",
    "ServiceNotFound",
    "ServicePortNotFound",
    "TlsHostWithoutRule",
    "TlsIgnored",
    "UnknownAnnotation",
    "UnknownField",
];

/// Reasons of Ingresses that neither gateway serves.
const OTHER_CLASS: [&str; 3] = ["IngressClassNotFound", "NoIngressClass", "OtherIngressClass"];

/// Returns a report for each Ingress of the class, refused ones first.
pub(super) fn judge(examined: &Examined) -> Vec<IngressReport> {
    let served = Served::by_ingress(&examined.compiled.snapshot);
    let mut diagnostics = BTreeMap::<_, Vec<_>>::new();
    for diagnostic in &examined.diagnostics {
        diagnostics.entry(&diagnostic.object).or_default().push(diagnostic);
    }
    let mut reports = Vec::new();
    for ingress in &examined.ingresses {
        let name = &ingress.metadata.name;
        let object = Some(ObjectRef::new(Kind::Ingress, name));
        let diagnostics = diagnostics.get(&object).map_or(&[][..], Vec::as_slice);
        if diagnostics.iter().any(|it| OTHER_CLASS.contains(&it.reason)) {
            continue;
        }
        let routes = served.get(name).map_or(&[][..], Vec::as_slice);
        let (verdict, differences) = compare(ingress, routes, diagnostics);
        reports.push(IngressReport {
            verdict,
            namespace: name.namespace.clone(),
            name: name.name.clone(),
            file: object.and_then(|object| examined.origins.file_of(&object)).cloned(),
            differences,
        });
    }
    reports.sort_by(|a, b| (a.verdict, &a.namespace, &a.name).cmp(&(b.verdict, &b.namespace, &b.name)));
    reports
}

fn compare(
    ingress: &Ingress,
    routes: &[Served<'_>],
    diagnostics: &[&Diagnostic],
) -> (MigrationVerdict, Vec<ReportedDifference>) {
    let (same, different): (Vec<&Diagnostic>, Vec<_>) = diagnostics
        .iter()
        .filter(|it| it.severity > Severity::Info)
        .partition(|it| SAME_IN_INGRESS_NGINX.contains(&it.reason));
    // The annotation because of which requests are refused, unless ingress-nginx refuses them for the same reason.
    let refusing_annotation = |it: &Served<'_>| match it.route.action {
        RouteAction::Refuse(annotation) if !same.iter().any(|it| short(&it.field) == annotation) => {
            Some(annotation)
        }
        _ => None,
    };
    let refused_by = routes.iter().find_map(refusing_annotation);
    // A path with an error has no route.
    let lacks_route =
        different.iter().any(|it| it.severity == Severity::Error && it.field.starts_with("spec."));

    let mut found: Vec<_> = different.iter().map(|it| reported(ingress, routes, it)).collect();
    if let Some(annotation) = refused_by
        && !lacks_route
        && !found.iter().any(|it| it.field == annotation)
    {
        found
            .push(refused_by_other(annotation, routes.iter().filter(|it| refusing_annotation(it).is_some())));
    }
    for difference in OF_INGRESSES {
        if let Some(request) = (difference.request)(ingress, routes) {
            found.push(ReportedDifference {
                field: String::new(),
                reason: difference.reason,
                message: difference.message.to_owned(),
                requests: vec![request],
            });
        }
    }
    let verdict = if refused_by.is_some() || lacks_route {
        MigrationVerdict::Refused
    } else if found.is_empty() {
        MigrationVerdict::Unchanged
    } else {
        MigrationVerdict::Differs
    };
    (verdict, found)
}

/// Adds the affected requests: those of one path, or all.
fn reported(ingress: &Ingress, routes: &[Served<'_>], diagnostic: &Diagnostic) -> ReportedDifference {
    let mut paths = ingress.rules.iter().flat_map(|rule| rule.paths.iter().map(move |path| (rule, path)));
    let path = paths.find(|(rule, path)| {
        let field = format!("spec.rules[{}].http.paths[{}]", rule.index, path.index);
        diagnostic.field.starts_with(&field)
    });
    let requests = match path {
        Some((rule, path)) => {
            let host =
                HostPattern::parse(rule.host.as_deref().unwrap_or_default()).unwrap_or(HostPattern::Any);
            vec![url(&host, !ingress.tls.is_empty(), &path.path)]
        }
        None => urls(routes.iter()),
    };
    ReportedDifference {
        field: short(&diagnostic.field).to_owned(),
        reason: diagnostic.reason,
        message: diagnostic.message.clone(),
        requests,
    }
}

/// A snippet for a host refuses the requests of all its Ingresses.
fn refused_by_other<'a>(
    annotation: &str,
    closed: impl Iterator<Item = &'a Served<'a>>,
) -> ReportedDifference {
    ReportedDifference {
        field: String::new(),
        reason: "HostRefused",
        message: format!(
            "Another Ingress of the host has {annotation}, which may restrict access to the whole host: requests are \
             refused (503)."
        ),
        requests: urls(closed),
    }
}

fn urls<'a>(routes: impl Iterator<Item = &'a Served<'a>>) -> Vec<String> {
    routes.map(|it| it.url(it.path())).collect()
}

/// The annotation without its prefix, or the path of another field.
fn short(field: &str) -> &str {
    let annotation = field.strip_prefix("metadata.annotations[\"").and_then(|it| it.strip_suffix("\"]"));
    annotation.map_or(field, |key| key.split_once('/').map_or(key, |(_, name)| name))
}
