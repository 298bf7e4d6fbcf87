//! Assesses each Ingress by the example requests that it loses, its fail-closed routes, the
//! compiler's diagnostics, and the known differences in behavior.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Severity};
use portcullis_base::names::HostPattern;
use portcullis_compile::is_served;
use portcullis_store::objects::{Ingress, IngressPath, IngressRule, Kind, ObjectName};
use portcullis_store::routes::{Class, RouteSet};
use serde::Serialize;

use super::controller::NginxController;
use super::differences::{HostIngresses, INGRESS_DIFFERENCES, IngressCase};
use super::examples::losses::LossesByIngress;
use super::fail_closed::{BlockReason, RoutedPaths, drops_route};
use super::same_in_nginx::{is_same_in_nginx, repeated_path_diagnostics};
use super::served::{IngressRoute, annotation, short_field, url};
use super::verdict::Compatibility::{Differs, Refused, Unchanged};
use super::verdict::{DifferenceCause, IngressReport, MAX_EXAMPLES, ReportedDifference};
use super::{causes, settings};
use crate::examine::OfflineGateway;

/// The total number of requests that the diagnostics of one Ingress may list.
const MAX_REQUESTS: usize = 10_000;

/// An Ingress of another class.
#[derive(Debug, Serialize)]
pub(super) struct SkippedIngress {
    #[serde(flatten)]
    pub name: ObjectName,
    /// The class, or an empty string if the Ingress has none.
    pub class: String,
}

/// Decides for each Ingress whether it is refused, differs or stays unchanged.
pub(super) struct CompatibilityChecker<'a> {
    examined: &'a OfflineGateway,
    controller: &'a NginxController,
    /// Settings with a different effect.
    settings: &'a [Diagnostic],
    /// The diagnostics of each Ingress that has any, including invalid Ingresses.
    diagnostics: BTreeMap<ObjectName, Vec<&'a Diagnostic>>,
}

impl<'a> CompatibilityChecker<'a> {
    pub fn new(
        examined: &'a OfflineGateway,
        controller: &'a NginxController,
        settings: &'a [Diagnostic],
    ) -> Self {
        let alike = repeated_path_diagnostics(&examined.diagnostics);
        let mut diagnostics = BTreeMap::<_, Vec<_>>::new();
        for diagnostic in &examined.diagnostics {
            if let Some(ObjectRef {
                kind: Kind::Ingress,
                id,
            }) = &diagnostic.object
                && !alike.contains(diagnostic)
            {
                diagnostics.entry(id.clone()).or_default().push(diagnostic);
            }
        }
        Self {
            examined,
            controller,
            settings,
            diagnostics,
        }
    }

    /// Returns a report for each Ingress of the class, refused ones first, and the skipped
    /// Ingresses of other classes.
    pub fn check_all(
        &self,
        mut losses: LossesByIngress,
    ) -> (Vec<IngressReport>, Vec<SkippedIngress>) {
        let store = &self.examined.store;
        let snapshot = &self.examined.compiled.snapshot;
        let served = IngressRoute::by_ingress(snapshot);
        let paths = RoutedPaths::new(served.values().flatten(), snapshot);
        let hosts = HostIngresses::by_host(store, &snapshot.settings);

        let mut reports = Vec::new();
        let mut skipped = Vec::new();
        let mut host_errors = HashMap::new();
        for ingress in &self.examined.ingresses {
            let name = &ingress.metadata.name;

            // An Ingress that is not in the store is invalid, and is reported after this loop.
            let Some(set) = store.routes_of(name) else {
                continue;
            };
            if !is_served(store, &snapshot.settings, set) {
                skipped.push(SkippedIngress {
                    name: name.clone(),
                    class: class(set),
                });
                continue;
            }

            let routes = served.get(name).map_or(&[][..], Vec::as_slice);
            let case = IngressCase {
                ingress,
                set,
                routes,
                hosts: &hosts,
                store,
                clusters: &snapshot.clusters,
                settings: &snapshot.settings,
                controller: self.controller,
            };
            let mut found = self.check_routes(&case, &mut host_errors);
            // `losses` has the example requests that ingress-nginx serves and the gateway does not.
            // A refusal already explains them, and names their cause.
            if found.iter().all(|row| row.verdict != Refused) {
                found.extend(losses.remove(name).unwrap_or_default());
            }
            // Some paths have no example request, so their routes are looked up directly, unless
            // the Ingress is already refused. A canary has no routes of its own.
            if !set.is_canary() && found.iter().all(|row| row.verdict != Refused) {
                found.extend(without_route(paths.missing(ingress)));
            }
            found.extend(self.check_settings(routes).chain(known_differences(&case)));
            found.extend(kept_underscores(&case));
            reports.push(self.report(name, found));
        }
        reports.extend(self.invalid_ingresses());

        reports.sort_by(|a, b| {
            (a.compatibility, &a.namespace, &a.name).cmp(&(b.compatibility, &b.namespace, &b.name))
        });
        skipped.sort_by(|a, b| (&a.class, &a.name).cmp(&(&b.class, &b.name)));
        (reports, skipped)
    }

    /// Returns reports for the Ingresses that never reached the store, and are only known by their
    /// errors.
    fn invalid_ingresses(&self) -> Vec<IngressReport> {
        let mut reports = Vec::new();
        for (name, diagnostics) in &self.diagnostics {
            if self.examined.store.routes_of(name).is_some() {
                continue;
            }
            let found: Vec<_> = diagnostics
                .iter()
                .filter(|diagnostic| diagnostic.severity == Severity::Error)
                .map(|error| ReportedDifference {
                    verdict: Refused,
                    ..reported(error)
                })
                .collect();
            if !found.is_empty() {
                reports.push(self.report(name, found));
            }
        }
        reports
    }

    fn report(&self, name: &ObjectName, mut differences: Vec<ReportedDifference>) -> IngressReport {
        // The `LeadingSlashes` example may be among the refused requests, which reach no backend.
        if differences.iter().any(|row| row.verdict == Refused) {
            differences.retain(|row| row.reason != "LeadingSlashes");
        }
        differences.sort_by_key(|row| row.verdict);
        let file = self
            .examined
            .origins
            .file_of(&ObjectRef::new(Kind::Ingress, name));
        IngressReport {
            compatibility: differences.first().map_or(Unchanged, |row| row.verdict),
            namespace: name.namespace.clone(),
            name: name.name.clone(),
            file: file.cloned().or_else(|| {
                self.diagnostics_of(name)
                    .iter()
                    .find_map(|diagnostic| diagnostic.file.clone())
            }),
            differences,
        }
    }

    fn diagnostics_of(&self, ingress: &ObjectName) -> &[&'a Diagnostic] {
        self.diagnostics.get(ingress).map_or(&[], Vec::as_slice)
    }

    /// Returns a row for each diagnostic of the Ingress, and for the fail-closed routes that they
    /// do not explain.
    fn check_routes(
        &self,
        case: &IngressCase<'_>,
        host_errors: &mut ErrorsByHost<'a>,
    ) -> Vec<ReportedDifference> {
        let mut closed = BTreeMap::<_, Vec<_>>::new();
        for route in case.routes {
            for closure in BlockReason::for_route(route, &self.examined.compiled.snapshot) {
                closed.entry(closure).or_default().push(route);
            }
        }

        let own = self.diagnostics_of(case.set.name());
        let different: Vec<_> = own
            .iter()
            .copied()
            .filter(|diagnostic| !is_same_in_nginx(diagnostic, Some(case.ingress)))
            .collect();
        // The rows share a limit of example requests, but each gets at least one.
        let listed = (MAX_REQUESTS / different.len().max(1)).max(1);
        let mut found = Vec::new();
        for diagnostic in different {
            // A diagnostic refuses the Ingress if it blocks existing routes, drops a route, or
            // explains why one fails closed. In an Ingress without routes, a blocking effect has no
            // request to block.
            let refuses = diagnostic.effect.closes() && !case.routes.is_empty()
                || drops_route(diagnostic)
                || closed
                    .keys()
                    .any(|closure| closure.is_explained_by(diagnostic));
            let row = ReportedDifference {
                verdict: if refuses { Refused } else { Differs },
                ..reported(diagnostic)
            };
            found.push(with_affected_requests(row, &diagnostic.field, case, listed));
        }

        for (closure, routes) in closed {
            // A reason that one of the Ingress's own diagnostics explains already has its row, or
            // applies in ingress-nginx too.
            if !own
                .iter()
                .any(|diagnostic| closure.is_explained_by(diagnostic))
            {
                let row = self.closed_by_other(closure, &routes, host_errors);
                found.extend(row.map(|row| with_requests(row, routes.into_iter(), MAX_EXAMPLES)));
            }
        }
        found
    }

    /// Returns the row for routes that fail closed because of a setting, a policy or another
    /// Ingress on the host. Returns `None` if they fail in ingress-nginx for the same reason.
    fn closed_by_other(
        &self,
        closure: BlockReason<'_>,
        routes: &[&IngressRoute<'_>],
        host_errors: &mut ErrorsByHost<'a>,
    ) -> Option<ReportedDifference> {
        let (reason, field, message) = closure.describe();
        let mut row =
            ReportedDifference::new(Refused, reason, field, message).with_field_in_message();
        let hosts: BTreeSet<_> = routes.iter().map(|served| &served.host.pattern).collect();
        let mut explaining = Vec::new();
        for host in hosts {
            let errors = host_errors
                .entry(host.clone())
                .or_insert_with(|| self.errors_on(host));
            explaining.extend(
                errors
                    .iter()
                    .copied()
                    .filter(|error| closure.is_explained_by(error)),
            );
        }

        // Without a known cause, there is no evidence that ingress-nginx fails too, so the row
        // stays.
        if explaining.is_empty() {
            return Some(row);
        }

        let cause = explaining
            .iter()
            .find(|error| !is_same_in_nginx(error, None))?;
        if let Some(object) = &cause.object {
            row.message += &format!(" The cause is in {object}.");
        }
        row.causes = causes::from_diagnostic(cause);
        Some(row)
    }

    /// Returns the errors of all Ingresses on a host, including the hosts that have it as an alias.
    fn errors_on(&self, host: &HostPattern) -> Vec<&'a Diagnostic> {
        let store = &self.examined.store;
        let aliasing = store.routes_with_alias(host);
        let hosts = aliasing
            .iter()
            .flat_map(|set| set.named_hosts())
            .chain([host]);
        let all = hosts
            .flat_map(|host| store.routes_for(host))
            .flat_map(|set| self.diagnostics_of(set.name()));
        all.copied()
            .filter(|diagnostic| diagnostic.severity == Severity::Error)
            .collect()
    }

    fn check_settings(
        &self,
        routes: &[IngressRoute<'_>],
    ) -> impl Iterator<Item = ReportedDifference> {
        self.settings.iter().filter_map(move |setting| {
            let affected: Vec<_> = routes
                .iter()
                .filter(|route| settings::affects(setting, self.controller, route))
                .collect();
            let message = format!(
                "The {} setting has a different effect: see its row.",
                setting.field
            );
            let row = ReportedDifference::new(Differs, "SettingDiffers", &setting.field, message)
                .with_field_in_message();
            (!affected.is_empty()).then(|| with_requests(row, affected.into_iter(), MAX_EXAMPLES))
        })
    }
}

/// A cache for [`CompatibilityChecker::errors_on`], whose result all Ingresses on a host share.
type ErrorsByHost<'a> = HashMap<HostPattern, Vec<&'a Diagnostic>>;

fn class(set: &RouteSet) -> String {
    match &set.class {
        Class::Named(class) | Class::Annotated(class) => class.to_string(),
        Class::None => String::new(),
    }
}

fn known_differences(case: &IngressCase<'_>) -> impl Iterator<Item = ReportedDifference> {
    INGRESS_DIFFERENCES.iter().filter_map(move |known| {
        Some(ReportedDifference {
            requests: vec![(known.request)(case)?],
            causes: vec![DifferenceCause {
                reason: known.reason,
                subject: known.subject.into(),
            }],
            ..ReportedDifference::new(Differs, known.reason, "", known.message.into())
        })
    })
}

/// Reports `underscores_in_headers off` in a snippet. Snippets ignore the directive because it
/// restates the default, which is only true without `enable-underscores-in-headers`.
fn kept_underscores(case: &IngressCase<'_>) -> Option<ReportedDifference> {
    let snippet = annotation(case.ingress, "server-snippet")?;
    let mut values = snippet.split("underscores_in_headers").skip(1);
    let is_off = values.any(|value| value.trim_start().starts_with("off"));
    let message = "underscores_in_headers off has no effect: with enable-underscores-in-headers, \
                   such header fields reach the backend.";
    (is_off && case.settings.enable_underscores_in_headers).then(|| {
        ReportedDifference::new(
            Differs,
            "UnsupportedAnnotation",
            "server-snippet",
            message.into(),
        )
    })
}

fn without_route(mut requests: Vec<String>) -> Option<ReportedDifference> {
    let more_requests = requests.len().saturating_sub(MAX_EXAMPLES);
    requests.truncate(MAX_EXAMPLES);
    let row = ReportedDifference::new(
        Refused,
        "PathNotServed",
        "spec.rules",
        "The path has no route.".into(),
    );
    (!requests.is_empty()).then_some(ReportedDifference {
        requests,
        more_requests,
        ..row
    })
}

fn reported(diagnostic: &Diagnostic) -> ReportedDifference {
    let Diagnostic { reason, field, .. } = diagnostic;
    let row = ReportedDifference::new(
        Differs,
        reason.as_str(),
        short_field(field),
        diagnostic.message(),
    );
    ReportedDifference {
        causes: causes::from_diagnostic(diagnostic),
        ..row
    }
}

/// Adds the requests that a problem in `field` affects: one path, or all routes.
fn with_affected_requests(
    mut row: ReportedDifference,
    field: &str,
    case: &IngressCase<'_>,
    listed: usize,
) -> ReportedDifference {
    if let Some((rule, path)) = path_at(case.ingress, field) {
        let host = HostPattern::parse(rule.host.as_deref().unwrap_or_default())
            .unwrap_or(HostPattern::Any);
        let has_tls = !case.ingress.tls.is_empty();
        row.requests.push(url(&host, has_tls, &path.path));
        return row;
    }

    // The refusal of one rule does not affect the routes of the others.
    if field.starts_with("spec.rules[") && row.verdict == Refused {
        return row;
    }
    with_requests(row, case.routes.iter(), listed)
}

/// Names at most `listed` of the routes, and counts the others.
fn with_requests<'a>(
    row: ReportedDifference,
    routes: impl ExactSizeIterator<Item = &'a IngressRoute<'a>>,
    listed: usize,
) -> ReportedDifference {
    let more_requests = routes.len().saturating_sub(listed);
    ReportedDifference {
        requests: routes.take(listed).map(IngressRoute::own_url).collect(),
        more_requests,
        ..row
    }
}

/// Returns the rule and path that contain a field such as `spec.rules[0].http.paths[1].backend`.
fn path_at<'a>(ingress: &'a Ingress, field: &str) -> Option<(&'a IngressRule, &'a IngressPath)> {
    let (rule, rest) = field
        .strip_prefix("spec.rules[")?
        .split_once("].http.paths[")?;
    let (path, _) = rest.split_once(']')?;
    let rule_index: usize = rule.parse().ok()?;
    let path_index: usize = path.parse().ok()?;

    let position = ingress
        .rules
        .binary_search_by_key(&rule_index, |rule| rule.index);
    let rule = ingress.rules.get(position.ok()?)?;
    let position = rule
        .paths
        .binary_search_by_key(&path_index, |path| path.index);
    Some((rule, rule.paths.get(position.ok()?)?))
}
