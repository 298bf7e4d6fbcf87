//! Updates the assessments and diagnostics of changed objects.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_store::Store;
use portcullis_store::annotations::{OWN_PREFIX, field_of};
use portcullis_store::routes::gateway::{GatewayRoute, ObjectKey};

use super::assessments::{
    ACCEPTED, Assessments, ClassAssessment, Condition, ListenerAssessment, PolicyAssessment,
    RouteAssessment, condition,
};
use super::backend_tls;
use super::parents::{CheckedGateway, Parents, check_class};
use super::state::{self, Dirty};
use crate::Compiled;
use crate::backends::backend_tls::without_client_auth;
use crate::report::Subject;
use crate::routing::contents;

impl Compiled {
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

    pub(super) fn update_status(&mut self, store: &Store, before: &Parents, dirty: &Dirty) {
        let mut gateways = BTreeSet::new();
        let mut tls_policies = dirty.tls_policies.clone();
        for key in &dirty.parents {
            let [old, new] = [before, &self.gateways.parents]
                .map(|all| Some(all.get(key)?.gateway_name().clone()));
            let parents = [before, &self.gateways.parents]
                .into_iter()
                .filter_map(|all| all.get(key));
            let filters = parents
                .flat_map(|it| &it.listeners)
                .flat_map(|it| &it.spec.filters);
            let policies =
                filters.flat_map(|filter| store.gateways().tls_policies_of(&filter.backend.name));
            tls_policies.extend(policies.map(|policy| policy.metadata.name.clone()));
            if key.0 == Kind::ListenerSet {
                self.update_set_status(key, old.as_ref(), new.as_ref());
            }
            gateways.extend(old.into_iter().chain(new));
        }
        gateways
            .iter()
            .for_each(|name| self.update_gateway_status(store, name));
        let mut last = None;
        dirty
            .routes
            .iter()
            .for_each(|key| self.update_route_status(store, key, &mut last));
        tls_policies
            .iter()
            .for_each(|name| self.update_policy_status(store, name));
    }

    fn assessments(&mut self) -> &mut Assessments {
        Arc::make_mut(&mut self.gateways.assessments)
    }

    /// `old` and `new` are the Gateways of the set.
    fn update_set_status(
        &mut self,
        key: &ObjectKey,
        old: Option<&ObjectName>,
        new: Option<&ObjectName>,
    ) {
        let state = &mut self.gateways;
        let name = &key.1;
        let assessment = state
            .parents
            .get(key)
            .map(|parent| state.set_assessment(parent));
        if let Some(sets) = old.and_then(|gateway| state.accepted_sets.get_mut(gateway)) {
            sets.remove(name);
        }
        if let Some((gateway, assessment)) = new.zip(assessment.as_ref())
            && assessment.conditions.iter().all(|it| it.holds)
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
            .map(|it| about_parent(&object, &it.conditions, &it.listeners));
        self.report
            .set(Subject::Object(object), diagnostics.unwrap_or_default());
        if differs(&self.gateways.assessments.sets, name, assessment.as_ref()) {
            state::set(&mut self.assessments().sets, name, assessment);
        }
    }

    fn update_gateway_status(&mut self, store: &Store, name: &ObjectName) {
        let state = &mut self.gateways;
        let object = ObjectRef::new(Kind::Gateway, name);
        let parent = state.parents.get(&(Kind::Gateway, name.clone()));
        let assessment = parent.map(|it| state.gateway_assessment(store, it));
        let warning = parent.and_then(|it| about_client_certificate(&object, &it.gateway));
        if assessment.is_none() {
            state.accepted_sets.remove(name);
        }
        let diagnostics = assessment
            .iter()
            .flat_map(|it| about_parent(&object, &it.conditions, &it.listeners));
        let of_annotations = parent
            .and_then(|it| it.gateway.for_routes.as_ref())
            .map(|it| it.diagnostics.clone());
        let diagnostics = diagnostics
            .chain(warning)
            .chain(of_annotations.unwrap_or_default())
            .collect();
        self.report.set(Subject::Object(object), diagnostics);
        if differs(
            &self.gateways.assessments.gateways,
            name,
            assessment.as_ref(),
        ) {
            state::set(&mut self.assessments().gateways, name, assessment);
        }
    }

    /// Most routes of a namespace have the same assessment, so the `last` one is shared.
    fn update_route_status(
        &mut self,
        store: &Store,
        key: &ObjectKey,
        last: &mut Option<Arc<RouteAssessment>>,
    ) {
        let route = store.gateways().route(key);
        let object = ObjectRef::new(key.0, &key.1);
        let assessment = route.map(|route| {
            self.gateways
                .route_assessment(store, &self.snapshot.settings, route)
        });
        let mut diagnostics = Vec::new();
        if let Some((route, assessment)) = route
            .zip(assessment.as_ref())
            .filter(|(_, it)| !it.parents.is_empty())
        {
            diagnostics.extend(about_route(&object, assessment));
            diagnostics.extend(self.about_annotations(store, route));
            diagnostics.extend(self.about_guards_of_gateway(&object, route));
            diagnostics.extend(store.refusal(key).or_else(|| store.removed_guard(key)));
        } else if let Some(route) = route {
            let is_shared = self.snapshot.settings.source.capabilities().shared;
            diagnostics.extend(self.without_parent(&object, route).filter(|_| !is_shared));
            // A parent that exists belongs to another controller.
            let mut parents = route
                .parents
                .iter()
                .filter_map(|parent| route.parent_key(parent));
            let exists = |(_, name): ObjectKey| {
                store.gateways().gateway(&name).is_some()
                    || store.gateways().listener_set(&name).is_some()
            };
            diagnostics.extend(store.removed_guard(key).filter(|_| !parents.any(exists)));
        }
        self.report.set(Subject::Object(object), diagnostics);
        if differs(&self.gateways.assessments.routes, key, assessment.as_ref()) {
            *last = assessment.map(|new| {
                last.take()
                    .filter(|last| **last == new)
                    .unwrap_or_else(|| new.into())
            });
            match last {
                Some(assessment) => self
                    .assessments()
                    .routes
                    .insert(key.clone(), assessment.clone()),
                None => self.assessments().routes.remove(key),
            };
        }
    }

    /// In a cluster, such a route belongs to another controller.
    fn without_parent(&self, object: &ObjectRef, route: &GatewayRoute) -> Option<Diagnostic> {
        let (kind, name) = route
            .parents
            .iter()
            .find_map(|parent| route.parent_key(parent))?;
        let message = format!(
            "The route is not served: {kind} {name} does not exist, or lacks a GatewayClass with the controllerName \
             {}. Correct the name, or add these objects.",
            self.snapshot.settings.gateway_controller
        );
        Some(Diagnostic::new(
            Severity::Warning,
            object.clone(),
            "spec.parentRefs",
            Reason::ParentNotServed,
            message,
        ))
    }

    fn about_guards_of_gateway(
        &self,
        object: &ObjectRef,
        route: &GatewayRoute,
    ) -> Option<Diagnostic> {
        let attachments = self
            .gateways
            .routes
            .get(&route.key())
            .filter(|_| !route.is_http())?;
        let mut parents = attachments
            .iter()
            .filter_map(|it| self.gateways.parents.get(&it.listener.parent));
        let closure = parents.find_map(|it| it.gateway.for_routes.as_ref()?.http_restriction())?;
        let name = closure.cause.name();
        let gateway = closure.object;
        let message = format!(
            "The annotation {name} of {gateway} requires HTTP, so connections are closed: use another Gateway."
        );
        Some(Diagnostic::new(
            Severity::Error,
            object.clone(),
            "spec.parentRefs",
            Reason::UnsupportedAnnotation,
            message,
        ))
    }

    fn about_annotations(&self, store: &Store, route: &GatewayRoute) -> Vec<Diagnostic> {
        let Some(set) = &route.annotated else {
            return Vec::new();
        };
        let attachments = self
            .gateways
            .routes
            .get(&route.key())
            .into_iter()
            .flat_map(|all| all.iter());
        let mut listeners =
            attachments.filter_map(|it| state::find(&self.gateways.parents, &it.listener));
        let mut gateways: Vec<_> = listeners
            .clone()
            .map(|(_, it)| it.for_routes.as_ref().map(|it| it.effects()))
            .collect();
        gateways.dedup_by_key(|it| it.map(Arc::as_ptr));
        gateways.resize(gateways.len().max(1), None);
        let unenforced = if route.is_http() {
            let conflicts = route.requires_client_certificates()
                && listeners.any(|(_, it)| it.clients.is_some());
            conflicts.then_some((
                "auth-tls-secret",
                "The Gateway validates client certificates too, so requests get 503",
            ))
        } else {
            route.http_restriction().map(|name| {
                (
                    name,
                    "The annotation requires HTTP, so connections are closed",
                )
            })
        };
        let unenforced = unenforced.map(|(name, problem)| {
            let field = field_of(name, &[], OWN_PREFIX);
            let message = format!("{problem}: remove the annotation.");
            Diagnostic::new(
                Severity::Error,
                set.object(),
                field,
                Reason::UnsupportedAnnotation,
                message,
            )
        });
        let contents = gateways
            .iter()
            .flat_map(|it| contents::diagnose_under(*it, set, store, &self.snapshot.settings));
        let contents = contents.fold(Vec::new(), |mut all, next| {
            all.extend((!all.contains(&next)).then_some(next));
            all
        });
        set.diagnostics
            .iter()
            .cloned()
            .chain(contents)
            .chain(unenforced)
            .collect()
    }

    fn update_policy_status(&mut self, store: &Store, name: &ObjectName) {
        let objects = store.gateways();
        let state = &self.gateways;
        let assessment = objects.tls_policy(name).map(|policy| {
            let services: BTreeSet<_> = policy
                .services()
                .map(|it| (Kind::Service, it.object.name.clone()))
                .collect();
            let routes = services
                .iter()
                .flat_map(|service| objects.routes_using(service))
                .collect::<BTreeSet<_>>()
                .into_iter();
            let attachments = routes
                .filter_map(|key| state.routes.get(&key))
                .flat_map(|all| all.iter());
            let parents = attachments.filter_map(|it| state.parents.get(&it.listener.parent));
            let filtering = services
                .iter()
                .flat_map(|service| objects.parents_using(service));
            let filtering = filtering
                .filter_map(|key| state.parents.get(&key))
                .filter(|it| !it.listeners.is_empty());
            let gateways = parents
                .chain(filtering)
                .map(|parent| parent.gateway_name().clone())
                .collect();
            PolicyAssessment {
                generation: policy.generation,
                gateways,
                conditions: backend_tls::conditions(store, policy),
            }
        });
        let object = ObjectRef::new(Kind::BackendTlsPolicy, name);
        let diagnostic = assessment
            .as_ref()
            .and_then(|it| first_problem(&object, "spec.validation", &it.conditions));
        self.report
            .set(Subject::Object(object), diagnostic.into_iter().collect());
        if differs(
            &self.gateways.assessments.tls_policies,
            name,
            assessment.as_ref(),
        ) {
            state::set(&mut self.assessments().tls_policies, name, assessment);
        }
    }
}

/// Unchanged assessments keep their `Arc`, so that the status writer does not wake up.
fn differs<K: Ord, V: PartialEq>(
    assessments: &OrdMap<K, Arc<V>>,
    key: &K,
    new: Option<&V>,
) -> bool {
    assessments.get(key).map(Arc::as_ref) != new
}

/// The first problem is the cause of the others, such as that of `Programmed`.
fn first_problem(object: &ObjectRef, field: &str, conditions: &[Condition]) -> Option<Diagnostic> {
    // The decoder reports unsupported values in rules, with their field, and hosts report their conflicts.
    let is_reported = |it: &Condition| {
        it.message.starts_with("Dropped Rule") || it.reason == Some(Reason::HostNotOwned)
    };
    let first = conditions.iter().find(|it| !it.holds && !is_reported(it))?;
    let severity = if first.reason? == Reason::Pending {
        Severity::Info
    } else {
        Severity::Error
    };
    Some(Diagnostic::new(
        severity,
        object.clone(),
        field,
        first.reason?,
        first.message.clone(),
    ))
}

fn about_client_certificate(object: &ObjectRef, gateway: &CheckedGateway) -> Option<Diagnostic> {
    let secret = &gateway.spec.client_certificate.as_ref()?.name;
    let message = without_client_auth(secret, gateway.client_certificate.first()?)?;
    let field = "spec.tls.backend.clientCertificateRef";
    Some(Diagnostic::new(
        Severity::Warning,
        object.clone(),
        field,
        Reason::ClientAuthUsageMissing,
        message,
    ))
}

fn about_parent(
    object: &ObjectRef,
    conditions: &[Condition],
    listeners: &[ListenerAssessment],
) -> Vec<Diagnostic> {
    let listeners = listeners.iter().enumerate();
    let listeners = listeners.filter_map(|(index, listener)| {
        let field = format!("spec.listeners[{index}]");
        first_problem(object, &field, &listener.conditions).or_else(|| {
            let message = &listener
                .conditions
                .iter()
                .find(|it| it.reason == Some(Reason::HostContested))?
                .message;
            Some(Diagnostic::new(
                Severity::Warning,
                object.clone(),
                field,
                Reason::HostContested,
                message,
            ))
        })
    });
    listeners
        .chain(first_problem(object, "spec", conditions))
        .collect()
}

fn about_route(
    object: &ObjectRef,
    assessment: &RouteAssessment,
) -> impl Iterator<Item = Diagnostic> {
    assessment.parents.iter().flat_map(|parent| {
        let kept = parent
            .conditions
            .first()
            .filter(|accepted| accepted.holds && !accepted.message.is_empty());
        let kept = kept.map(|it| {
            Diagnostic::new(
                Severity::Warning,
                object.clone(),
                "spec.hostnames",
                Reason::HostOfIngress,
                it.message.clone(),
            )
        });
        let field = format!("spec.parentRefs[{}]", parent.index);
        first_problem(object, &field, &parent.conditions)
            .into_iter()
            .chain(kept)
    })
}
