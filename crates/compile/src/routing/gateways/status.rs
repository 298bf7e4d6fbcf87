//! Updates the assessments and diagnostics of changed objects.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Severity};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_store::Store;
use portcullis_store::annotations::{OWN_PREFIX, field_of};
use portcullis_store::near_misses::words::nearest;
use portcullis_store::routes::gateway::{GatewayRoute, ObjectKey};

use super::GatewayCompiler;
use super::assessments::{
    ACCEPTED, Assessments, ClassAssessment, GatewayCondition, ListenerAssessment, PolicyAssessment,
    RouteAssessment, condition,
};
use super::backend_tls;
use super::infrastructure::Infrastructure;
use super::listeners::CheckedListener;
use super::parents::{CheckedGateway, Parents, check_class};
use super::state::{self, Dirty};
use crate::access::service_annotations;
use crate::backends::backend_tls::without_client_auth;
use crate::phase::PhaseInput;
use crate::report::ReportSubject;
use crate::routing::referenced_data;

impl GatewayCompiler<'_> {
    pub(super) fn update_class_status(&mut self, store: &Store) {
        let controller = &self.snapshot.settings.gateway_controller;
        let classes = store
            .gateways()
            .classes()
            .filter(|class| class.controller == *controller)
            .map(|class| {
                let conditions = vec![condition(ACCEPTED, &check_class(class))];
                (
                    class.metadata.name.clone(),
                    Arc::new(ClassAssessment {
                        features: super::features::SUPPORTED,
                        generation: class.generation,
                        conditions,
                    }),
                )
            });
        self.assessments().classes = classes.collect();
    }

    /// Updates the status and diagnostics of the dirty objects, and of the objects whose status
    /// mentions them. `before` are the parents from the previous compile.
    pub(super) fn update_status(&mut self, input: PhaseInput<'_>, before: &Parents, dirty: &Dirty) {
        let store = input.store;
        let mut gateways = BTreeSet::new();
        let mut tls_policies = dirty.tls_policies.clone();
        for key @ (kind, _) in &dirty.parents {
            let versions = [before.get(key), self.state.parents.get(key)];

            // The status of a BackendTLSPolicy lists the Gateways whose filters use its Service.
            let filters = versions
                .into_iter()
                .flatten()
                .flat_map(|parent| &parent.listeners)
                .flat_map(|listener| &listener.spec.filters);
            let policies =
                filters.flat_map(|filter| store.gateways().tls_policies_of(&filter.backend.name));
            tls_policies.extend(policies.map(|policy| policy.metadata.name.clone()));

            // A ListenerSet can move to another Gateway, which changes the status of both.
            let [old, new] = versions.map(|parent| Some(parent?.gateway_name().clone()));
            if *kind == Kind::ListenerSet {
                self.update_set_status(key, old.as_ref(), new.as_ref());
            }
            gateways.extend(old.into_iter().chain(new));
        }

        // Gateways are updated after their ListenerSets, because their status counts the accepted
        // sets.
        for name in &gateways {
            self.update_gateway_status(store, name);
        }
        // Consecutive routes with an equal assessment share one allocation.
        let mut last_assessment = None;
        for key in &dirty.routes {
            self.update_route_status(input, key, &mut last_assessment);
        }
        for name in &tls_policies {
            self.update_policy_status(store, name);
        }
    }

    fn assessments(&mut self) -> &mut Assessments {
        Arc::make_mut(&mut self.state.assessments)
    }

    /// Updates a ListenerSet's status and diagnostics. `old` and `new` are its previous and current
    /// Gateway.
    fn update_set_status(
        &mut self,
        key: &ObjectKey,
        old: Option<&ObjectName>,
        new: Option<&ObjectName>,
    ) {
        let state = &mut self.state;
        let name = &key.1;
        let assessment = state
            .parents
            .get(key)
            .map(|parent| state.set_assessment(parent));

        // A Gateway's status counts its accepted sets, so keep that index up to date. A set's only
        // conditions are `Accepted` and `Programmed`, and a deleted set has no assessment.
        if let Some(sets) = old.and_then(|gateway| state.accepted_sets.get_mut(gateway)) {
            sets.remove(name);
        }
        if let (Some(gateway), Some(assessment)) = (new, &assessment)
            && assessment
                .conditions
                .iter()
                .all(|condition| condition.holds)
        {
            state
                .accepted_sets
                .entry(gateway.clone())
                .or_default()
                .insert(name.clone());
        }

        let object = ObjectRef::new(Kind::ListenerSet, name);
        let diagnostics = assessment
            .as_ref()
            .map(|set| diagnose_parent(&object, &set.conditions, &set.listeners));
        self.report.set(
            ReportSubject::Object(object),
            diagnostics.unwrap_or_default(),
        );
        if differs(&self.state.assessments.sets, name, assessment.as_ref()) {
            state::set(&mut self.assessments().sets, name, assessment);
        }
    }

    /// Updates a Gateway's status and diagnostics, or removes them if it is no longer served.
    fn update_gateway_status(&mut self, store: &Store, name: &ObjectName) {
        let state = &mut self.state;
        let object = ObjectRef::new(Kind::Gateway, name);
        let parent = state.parents.get(&(Kind::Gateway, name.clone()));
        let assessment = parent.map(|parent| state.gateway_assessment(store, parent));
        if assessment.is_none() {
            state.accepted_sets.remove(name);
        }

        let mut diagnostics = Vec::new();
        if let (Some(parent), Some(status)) = (parent, &assessment) {
            diagnostics = diagnose_parent(&object, &status.conditions, &status.listeners);
            diagnostics.extend(diagnose_client_certificate(&object, &parent.gateway));
            if let Infrastructure::Ignored(message) = &parent.gateway.infrastructure {
                let warning = Finding::warning(Reason::AddressNotUsable, message)
                    .with_effect(Effect::Ignored);
                diagnostics.push(warning.at(object.clone(), "spec.infrastructure"));
            }
            if let Some(annotations) = &parent.gateway.for_routes {
                diagnostics.extend_from_slice(&annotations.diagnostics);
            }
        }
        self.report.set(ReportSubject::Object(object), diagnostics);

        if differs(&self.state.assessments.gateways, name, assessment.as_ref()) {
            state::set(&mut self.assessments().gateways, name, assessment);
        }
    }

    /// Updates a route's status and diagnostics. `last` is the most recently stored assessment,
    /// which is reused if equal, because most routes in a namespace have the same one.
    fn update_route_status(
        &mut self,
        input: PhaseInput<'_>,
        key: &ObjectKey,
        last: &mut Option<Arc<RouteAssessment>>,
    ) {
        let store = input.store;
        let route = store.gateways().route(key);
        let object = ObjectRef::new(key.0, &key.1);
        let assessment = route.map(|route| self.state.route_assessment(input, route));

        let mut diagnostics = Vec::new();

        // `parents` lists only the parents of this controller. Without any, the route is not served
        // here, and a deleted route has no diagnostics at all.
        if let (Some(route), Some(assessment)) = (route, &assessment)
            && !assessment.parents.is_empty()
        {
            let effect = self.effect_of_kept_hosts(store, route);
            diagnostics.extend(diagnose_route(&object, assessment, effect));
            diagnostics.extend(self.diagnose_annotations(store, route));
            diagnostics.extend(self.report_http_only_guard(&object, route));

            // This reports that the route's newest version was rejected, or else that an update has
            // removed one of its guards.
            diagnostics.extend(store.refusal(key));

            // The Services of other route kinds are checked with their clusters, but UDP routes
            // have none in the snapshot.
            if route.owner.kind == Kind::UdpRoute && self.state.is_attached(key) {
                let settings = &self.snapshot.settings;
                for cluster in route
                    .backends()
                    .filter_map(|backend| route.cluster(backend))
                {
                    diagnostics.extend(service_annotations::misplaced(
                        store,
                        settings,
                        &cluster.service,
                    ));
                }
            }
        } else if let Some(route) = route {
            diagnostics = self.diagnose_unserved_route(store, &object, route);
        }

        // A route without hostnames inherits its listeners' hostnames, so its diagnostics name
        // those. TCP and UDP listeners have no hostnames, and an unattached route inherits none.
        if !diagnostics.is_empty()
            && route.is_some_and(|route| {
                route.hosts.is_empty() && !matches!(key.0, Kind::TcpRoute | Kind::UdpRoute)
            })
            && let Some(attachments) = self.state.routes.get(key)
        {
            let hosts: BTreeSet<_> = attachments
                .iter()
                .map(|attachment| &attachment.host)
                .collect();
            for found in &mut diagnostics {
                found.set_hosts(hosts.iter().copied().cloned());
            }
        }
        self.report.set(ReportSubject::Object(object), diagnostics);

        // An unchanged assessment keeps its `Arc`, so that the status writer does not wake up.
        if !differs(&self.state.assessments.routes, key, assessment.as_ref()) {
            return;
        }
        if last.as_deref() != assessment.as_ref() {
            *last = assessment.map(Arc::new);
        }
        let routes = &mut self.assessments().routes;
        match last {
            Some(assessment) => routes.insert(key.clone(), assessment.clone()),
            // The route is deleted.
            None => routes.remove(key),
        };
    }

    /// Returns `Unguarded` if Ingresses without any guard keep a host from a guarded route. Their
    /// guards are not compared with the route's, because a migration changes the form of a guard.
    fn effect_of_kept_hosts(&self, store: &Store, route: &GatewayRoute) -> Effect {
        let Some(attachments) = self.state.routes.get(&route.key()) else {
            return Effect::Ignored;
        };

        for attachment in attachments.iter() {
            let routes = self.state.listeners.get(&attachment.listener);
            if !routes.is_some_and(|routes| routes.kept.contains_key(&attachment.host)) {
                continue;
            }

            let listener = state::find(&self.state.parents, &attachment.listener);
            let is_guarded = route.hides_backend()
                || listener.is_some_and(|(_, listener)| listener.hides_backend());
            let ingresses = store.routes_for(&attachment.host);
            let mut guards = ingresses.iter().flat_map(|ingress| &ingress.guards);
            if is_guarded && !guards.any(|guard| guard.class.hides_backend()) {
                return Effect::Unguarded;
            }
        }
        Effect::Ignored
    }

    /// Returns the diagnostics for a route that has no parent of this controller.
    fn diagnose_unserved_route(
        &self,
        store: &Store,
        object: &ObjectRef,
        route: &GatewayRoute,
    ) -> Vec<Diagnostic> {
        let mut found = Vec::from_iter(self.report_missing_namespace(store, object, route));
        // In a cluster, any other unserved route is assumed to belong to another controller.
        let is_cluster = self.snapshot.settings.source.capabilities().shared;
        if found.is_empty() && (!is_cluster || self.misspells_parent(store, route)) {
            found.extend(self.report_missing_parent(store, object, route));
        }
        found
    }

    /// Reports a parent reference that would match one of this controller's Gateways if it stated
    /// the namespace.
    fn report_missing_namespace(
        &self,
        store: &Store,
        object: &ObjectRef,
        route: &GatewayRoute,
    ) -> Option<Diagnostic> {
        let objects = store.gateways();

        // A reference without a namespace means the route's own. If the Gateway exists there, or if
        // the namespace is stated, nothing was forgotten.
        let local = route.parents.iter().filter(|to| to.namespace.is_none());
        let (_, missing) = local
            .filter_map(|reference| route.parent_key(reference))
            .find(|(kind, name)| *kind == Kind::Gateway && objects.gateway(name).is_none())?;
        let mut parents = self.state.parents.keys();
        let (_, meant) =
            parents.find(|(kind, name)| *kind == Kind::Gateway && name.name == missing.name)?;

        let message = format!(
            "The route is not served: Gateway {missing} does not exist. For Gateway {meant}, add \
             \"namespace: {}\" to the reference.",
            meant.namespace
        );
        let found = Diagnostic::new(
            Severity::Warning,
            object.clone(),
            "spec.parentRefs",
            Reason::ParentNotServed,
            message,
        );
        Some(found.with_effect(Effect::Ignored))
    }

    /// Whether the route's first parent, or else that Gateway's class, does not exist and is
    /// spelled almost like one of this controller's.
    fn misspells_parent(&self, store: &Store, route: &GatewayRoute) -> bool {
        let mut parents = route.parents.iter();
        let Some((Kind::Gateway, given)) = parents.find_map(|parent| route.parent_key(parent))
        else {
            return false;
        };

        let objects = store.gateways();
        if let Some(gateway) = objects.gateway(&given) {
            let controller = &self.snapshot.settings.gateway_controller;
            let ours = objects
                .classes()
                .filter(|it| *it.controller == **controller);
            let names = ours.map(|class| &*class.metadata.name.name);
            return objects.class(&gateway.class).is_none()
                && nearest(&gateway.class, names).is_some();
        }

        let ours = self.state.parents.keys();
        let names = ours
            .filter(|(kind, name)| *kind == Kind::Gateway && name.namespace == given.namespace)
            .map(|(_, name)| &*name.name);
        nearest(&given.name, names).is_some()
    }

    fn report_missing_parent(
        &self,
        store: &Store,
        object: &ObjectRef,
        route: &GatewayRoute,
    ) -> Option<Diagnostic> {
        let (kind, name) = route
            .parents
            .iter()
            .find_map(|parent| route.parent_key(parent))?;
        let message = format!(
            "The route is not served: {kind} {name} does not exist, or lacks a GatewayClass with \
             the controllerName {}. Correct the name, or add these objects.",
            self.snapshot.settings.gateway_controller
        );

        // A Gateway of another controller is no mistake, unless that name is a misspelling of ours.
        let objects = store.gateways();
        let ours = &*self.snapshot.settings.gateway_controller;
        let gateway = objects.gateway(&name);
        let severity = match gateway.and_then(|gateway| objects.class(&gateway.class)) {
            Some(class) if nearest(&class.controller, [ours]).is_none() => Severity::Info,
            _ => Severity::Warning,
        };
        Some(
            Diagnostic::new(
                severity,
                object.clone(),
                "spec.parentRefs",
                Reason::ParentNotServed,
                message,
            )
            .with_effect(Effect::Ignored),
        )
    }

    /// Reports a layer 4 route that fails closed because one of its Gateway's guards requires HTTP.
    fn report_http_only_guard(
        &self,
        object: &ObjectRef,
        route: &GatewayRoute,
    ) -> Option<Diagnostic> {
        if route.is_http() {
            return None;
        }

        // A route that is not attached is under no Gateway's guards.
        let attachments = self.state.routes.get(&route.key())?;
        let mut parents = attachments
            .iter()
            .filter_map(|attachment| self.state.parents.get(&attachment.listener.parent));
        let fail_closed =
            parents.find_map(|parent| parent.gateway.for_routes.as_ref()?.http_restriction())?;

        let name = fail_closed.cause.name();
        let gateway = fail_closed.object;
        let message =
            format!("The {name} annotation on {gateway} requires HTTP: use another Gateway.");
        Some(
            Diagnostic::new(
                Severity::Error,
                object.clone(),
                "spec.parentRefs",
                Reason::UnsupportedAnnotation,
                message,
            )
            .with_effect(Effect::UNAVAILABLE),
        )
    }

    /// Returns the problems in a route's annotations. Some depend on the listeners that it is
    /// attached to.
    fn diagnose_annotations(&self, store: &Store, route: &GatewayRoute) -> Vec<Diagnostic> {
        let Some(set) = &route.annotated else {
            return Vec::new();
        };
        let attachments = self
            .state
            .routes
            .get(&route.key())
            .into_iter()
            .flat_map(|all| all.iter());
        let listeners: Vec<_> = attachments
            .filter_map(|attachment| state::find(&self.state.parents, &attachment.listener))
            .map(|(_, listener)| listener)
            .collect();

        // The annotations are checked under each Gateway's defaults, or once without defaults if
        // the route is not attached.
        let mut gateways: Vec<_> = listeners
            .iter()
            .map(|listener| Some(listener.for_routes.as_ref()?.effects()))
            .collect();
        gateways.dedup_by_key(|defaults| defaults.map(Arc::as_ptr));
        if gateways.is_empty() {
            gateways.push(None);
        }
        let mut content_problems = Vec::new();
        for defaults in gateways {
            for found in referenced_data::diagnose_under(
                defaults,
                set,
                store,
                &self.snapshot.settings,
                self.for_backends,
            ) {
                // Several Gateways can produce the same diagnostic.
                if !content_problems.contains(&found) {
                    content_problems.push(found);
                }
            }
        }

        let mut found = set.diagnostics.to_vec();
        found.extend(content_problems);
        if let Some((name, problem)) = unenforced_annotation(route, &listeners) {
            let message = format!("{problem}: remove the annotation.");
            let finding = Finding::error(Reason::UnsupportedAnnotation, message)
                .with_effect(Effect::UNAVAILABLE);
            found.push(finding.at(set.object(), field_of(name, &[], OWN_PREFIX)));
        }
        found
    }

    /// Updates the status and the diagnostic of a BackendTLSPolicy, or removes them if it is
    /// deleted.
    fn update_policy_status(&mut self, store: &Store, name: &ObjectName) {
        let assessment = store.gateways().tls_policy(name).map(|policy| {
            let services: BTreeSet<_> = policy
                .services()
                .map(|target| (Kind::Service, target.object.name.clone()))
                .collect();
            PolicyAssessment {
                generation: policy.generation,
                gateways: self.gateways_using(store, &services),
                conditions: backend_tls::conditions(store, policy),
            }
        });

        let object = ObjectRef::new(Kind::BackendTlsPolicy, name);
        let diagnostic = assessment
            .as_ref()
            .and_then(|policy| first_problem(&object, "spec.validation", &policy.conditions));
        self.report.set(
            ReportSubject::Object(object),
            diagnostic.into_iter().collect(),
        );
        if differs(
            &self.state.assessments.tls_policies,
            name,
            assessment.as_ref(),
        ) {
            state::set(&mut self.assessments().tls_policies, name, assessment);
        }
    }

    /// Returns the Gateways that reach one of `services` through a route or a listener's filter.
    fn gateways_using(
        &self,
        store: &Store,
        services: &BTreeSet<ObjectKey>,
    ) -> BTreeSet<ObjectName> {
        let objects = store.gateways();
        let state = &self.state;

        let routes: BTreeSet<_> = services
            .iter()
            .flat_map(|service| objects.routes_using(service))
            .collect();
        let through_routes = routes
            .iter()
            .filter_map(|key| state.routes.get(key))
            .flat_map(|attachments| attachments.iter())
            .filter_map(|attachment| state.parents.get(&attachment.listener.parent));

        // A ListenerSet that is not accepted has no listeners, so its filters reach no Service.
        let through_filters = services
            .iter()
            .flat_map(|service| objects.parents_using(service))
            .filter_map(|key| state.parents.get(&key))
            .filter(|parent| !parent.listeners.is_empty());

        through_routes
            .chain(through_filters)
            .map(|parent| parent.gateway_name().clone())
            .collect()
    }
}

/// Returns an annotation that cannot be enforced on these listeners, so that `route` fails closed,
/// and the reason.
fn unenforced_annotation(
    route: &GatewayRoute,
    listeners: &[&CheckedListener],
) -> Option<(&'static str, &'static str)> {
    if !route.is_http() {
        let problem = "The annotation requires HTTP";
        return Some((route.http_restriction()?, problem));
    }

    let conflicts =
        route.names_client_ca() && listeners.iter().any(|listener| listener.clients.is_some());
    let problem = "The Gateway validates client certificates too";
    conflicts.then_some(("auth-tls-secret", problem))
}

/// Returns whether the assessment has changed. Unchanged ones must keep their `Arc`, so that the
/// status writer does not wake up.
fn differs<K: Ord, V: PartialEq>(
    assessments: &OrdMap<K, Arc<V>>,
    key: &K,
    new: Option<&V>,
) -> bool {
    assessments.get(key).map(Arc::as_ref) != new
}

/// Reports only the first failed condition, because it causes the later ones, such as `Programmed`.
fn first_problem(
    object: &ObjectRef,
    field: &str,
    conditions: &[GatewayCondition],
) -> Option<Diagnostic> {
    let problem = conditions
        .iter()
        .find_map(|condition| condition.problem.as_ref())?;
    let mut finding = problem.finding.clone();
    if finding.reason == Reason::Pending {
        finding.severity = Severity::Info;
    }
    Some(finding.at(object.clone(), problem.place.field(field)))
}

fn diagnose_client_certificate(object: &ObjectRef, gateway: &CheckedGateway) -> Option<Diagnostic> {
    let secret = &gateway.spec.client_certificate.as_ref()?.name;
    let message = without_client_auth(secret, gateway.client_certificate.pair()?)?;
    let field = "spec.tls.backend.clientCertificateRef";
    Some(Diagnostic::new(
        Severity::Warning,
        object.clone(),
        field,
        Reason::ClientAuthUsageMissing,
        message,
    ))
}

fn diagnose_parent(
    object: &ObjectRef,
    conditions: &[GatewayCondition],
    listeners: &[ListenerAssessment],
) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (index, listener) in listeners.iter().enumerate() {
        let field = format!("spec.listeners[{index}]");
        let is_contested =
            |condition: &&GatewayCondition| condition.reason == Some(Reason::HostContested);
        if let Some(problem) = first_problem(object, &field, &listener.conditions) {
            found.push(problem);
        } else if let Some(contested) = listener.conditions.iter().find(is_contested) {
            let finding = Finding::warning(Reason::HostContested, &contested.message);
            found.push(finding.at(object.clone(), field));
        }
    }

    found.extend(first_problem(object, "spec", conditions));
    found
}

fn diagnose_route(
    object: &ObjectRef,
    assessment: &RouteAssessment,
    kept_effect: Effect,
) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for parent in &assessment.parents {
        let field = format!("spec.parentRefs[{}]", parent.index);
        found.extend(first_problem(object, &field, &parent.conditions));

        // An accepted route has a message if an Ingress keeps some of its hosts.
        if let Some(accepted) = parent.conditions.first()
            && accepted.holds
            && !accepted.message.is_empty()
        {
            let mut message = accepted.message.to_string();
            if kept_effect == Effect::Unguarded {
                message += " Until then, it is served without the guards of this route.";
            }
            let finding = Finding::warning(Reason::HostOfIngress, message).with_effect(kept_effect);
            found.push(finding.at(object.clone(), "spec.hostnames"));
        }
    }
    found
}
