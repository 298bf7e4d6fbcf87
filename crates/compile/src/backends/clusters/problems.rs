//! Reports backend problems on the objects and settings that refer to the backend.

use std::collections::BTreeSet;

use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey};
use portcullis_store::annotations;
use portcullis_store::objects::PortProtocol;
use portcullis_store::routes::{CanaryRole, RouteSet, RuleField};

use super::effects::{RoutesByBackend, routes_of};
use super::endpoints::{find_endpoints, is_scaled_to_zero};
use super::{
    BackendProblem, BackendReference, backend_of, backend_warnings, first_reference, health_check,
    of_settings, tcp_services_to, uses,
};
use crate::access::service_annotations;
use crate::phase::{PhaseInput, PhaseOutput};
use crate::report::{CompileReport, ReportSubject};

/// The maximum number of Ingresses that get a diagnostic about the same backend. The last one says
/// how many more there are.
const MAX_DIAGNOSTICS: usize = 100;

/// Updates the diagnostics of the changed backends. `before` is the snapshot from the previous
/// compile, and `closed` has the hosts whose unenforced guards have changed.
pub fn report(
    input: PhaseInput<'_>,
    before: &Snapshot,
    closed: &BTreeSet<HostPattern>,
    out: &mut PhaseOutput<'_>,
) {
    let hosts = input.scope.hosts.union(closed);
    let rerouted = rerouted_backends(hosts, [before, out.snapshot], out.report);
    let mut reporter = BackendReporter {
        input,
        routes: RoutesByBackend::new(out.snapshot),
    };
    for key in input.scope.clusters.union(&rerouted) {
        for variant in [key.via_endpoints(), key.via_cluster_ip()] {
            let cluster = out.snapshot.clusters.get(&variant);
            let found = cluster.map(|cluster| reporter.diagnose(cluster));
            out.report.set(
                ReportSubject::Cluster(variant.into()),
                found.unwrap_or_default(),
            );
        }
    }
}

/// Returns the backends that have a diagnostic and are used by a changed host, which may alter the
/// diagnostic's effect.
fn rerouted_backends<'a>(
    changed: impl Iterator<Item = &'a HostPattern> + Clone,
    versions: [&Snapshot; 2],
    report: &CompileReport,
) -> BTreeSet<ClusterKey> {
    let mut keys = BTreeSet::new();
    for snapshot in versions {
        let hosts = &snapshot.ingresses.hosts;
        let changed = changed.clone().filter_map(|host| hosts.get(host));
        let routes = changed
            .chain(&snapshot.default_backend)
            .flat_map(|host| routes_of(host));
        for key in routes.flat_map(|route| route.backends()) {
            if !report
                .about(&ReportSubject::Cluster(key.clone().into()))
                .is_empty()
            {
                keys.insert(key.via_endpoints());
            }
        }
    }
    keys
}

struct BackendReporter<'a> {
    input: PhaseInput<'a>,
    routes: RoutesByBackend<'a>,
}

impl BackendReporter<'_> {
    /// Returns all diagnostics for one backend: problems with its Service's annotations, and one
    /// for each object that it fails.
    fn diagnose(&mut self, cluster: &Cluster) -> Vec<Diagnostic> {
        let PhaseInput {
            store,
            settings,
            classes,
            ..
        } = self.input;
        let key = &*cluster.key;

        // Ingresses are indexed under the key without `service-upstream`, so `uses` narrows them to
        // this cluster.
        let indexed = key.via_endpoints();
        let mut users = store
            .routes_to(&indexed)
            .filter(|set| uses(set, key, classes, settings))
            .peekable();

        let (_, mut found) = health_check(store, settings, key, users.peek().copied());
        found.extend(service_annotations::misplaced(
            store,
            settings,
            &key.service,
        ));
        if let Some(service) = store.service(&key.service) {
            let (_, invalid) =
                annotations::balancing(&key.service, &service.metadata.annotations, settings);
            found.extend(invalid);
        }

        // `unavailable` is set if the cluster has no endpoints. It is only a short reason, so the
        // lookup is repeated to get the full problem.
        if cluster.unavailable.is_some()
            && let Err(problem) = find_endpoints(store, settings, key, PortProtocol::Tcp)
        {
            // Any number of Ingresses can use one backend, so only the first ones get a diagnostic,
            // and the last of these counts the rest.
            for set in users.by_ref().take(MAX_DIAGNOSTICS) {
                found.extend(self.diagnose_reference(set, key, &problem));
            }
            if let (more @ 1.., Some(last)) = (users.count(), found.last_mut()) {
                last.detail
                    .add_sentence(&format!("{more} more objects are affected."));
            }
            found.extend(self.report_other_users(key, &problem));
        } else if let Some((problem, affects)) = backend_warnings::find_problem(cluster, settings) {
            for set in users.filter(|set| affects(set)).take(MAX_DIAGNOSTICS) {
                found.extend(self.diagnose_reference(set, key, &problem));
            }
        }
        found
    }

    /// Reports `problem` on route annotations, settings and TCP services.
    fn report_other_users(
        &mut self,
        key: &ClusterKey,
        problem: &BackendProblem,
    ) -> Vec<Diagnostic> {
        let PhaseInput {
            store, settings, ..
        } = self.input;
        let mut found = Vec::new();
        for set in store
            .gateways()
            .annotations_naming(key)
            .into_iter()
            .take(MAX_DIAGNOSTICS)
        {
            found.extend(self.diagnose_reference(set, key, problem));
        }

        if let Some((setting, _)) = of_settings(settings).find(|(_, named)| named == key) {
            // If the gateway does not watch the Service in `global-auth-url`, it reaches it through
            // DNS, so a missing Service is no problem there. The effect of other problems varies
            // with the setting, and is left unstated.
            if setting != "global-auth-url" || problem.finding.reason != Reason::ServiceNotFound {
                let finding = problem.finding.clone().with_effect(Effect::Unstated);
                found.push(finding.located(None, setting));
            }
        }

        for (listed, service) in tcp_services_to(store, key, &backend_of(key)) {
            found.push(problem.for_stream_service(listed, service));
        }
        found
    }

    /// Returns the diagnostic for the first field in `set` that refers to the backend.
    fn diagnose_reference(
        &mut self,
        set: &RouteSet,
        key: &ClusterKey,
        problem: &BackendProblem,
    ) -> Option<Diagnostic> {
        let PhaseInput {
            store, settings, ..
        } = self.input;
        let finding = problem.finding.clone();
        let field = match first_reference(set, key, settings)? {
            BackendReference::Rule(field @ RuleField::Path { .. }) => {
                format!("{field}.backend.service")
            }
            BackendReference::Rule(field @ RuleField::DefaultBackend) => format!("{field}.service"),
            // The effect varies: clients notice a missing `auth-url` backend, but not a missing
            // mirror.
            BackendReference::Annotation(name) => {
                let field = annotations::field_in(set, name, settings);
                return Some(
                    finding
                        .with_effect(Effect::Unstated)
                        .at(set.object(), field),
                );
            }
        };

        let mut found = finding.at(set.object(), field);
        store.add_hosts(&mut found);
        found.effect = self.routes.effect(set, key, &found);

        // Autoscalers and delivery controllers remove all pods on purpose, so the Ingress is not at
        // fault. A resting canary has weight 0 and no other rule that selects it, as is usual
        // between releases. The monitor reports routes whose clients actually get 503.
        let is_resting = matches!(&set.role, CanaryRole::Canary(rules) if rules.is_resting());
        if found.reason == Reason::NoEndpoints
            && (is_resting || is_scaled_to_zero(store, &key.service))
        {
            found.severity = Severity::Info;
        }
        Some(found)
    }
}
