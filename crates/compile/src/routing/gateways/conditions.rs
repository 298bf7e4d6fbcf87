//! Conditions of Gateways, ListenerSets, listeners and routes.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::fail_closed::{FailClosed, FailClosedCause};
use portcullis_snapshot::routing::hosts::RoutePolicy;
use portcullis_store::Store;
use portcullis_store::routes::gateway::GatewayRoute;

use super::addresses::Placement;
use super::assessments::{
    ACCEPTED, CLOSED, ConditionResult, GatewayAssessment, GatewayCondition, GatewayProblem,
    HOST_CONFLICT, ListenerAssessment, PROGRAMMED, ParentAssessment, ProblemField, RESOLVED_REFS,
    RouteAssessment, SetAssessment, condition, condition_list,
};
use super::backends;
use super::listeners::CheckedListener;
use super::parents::CheckedParent;
use super::services::GatewayService;
use super::state::{Attachment, GatewayState};
use crate::access::fail_closed::FailClosedIndex;
use crate::phase::PhaseInput;
use crate::routing::referenced_data;
use crate::tls::certificates::backends::BackendClientCertificates;

/// The maximum number of hosts that a listener's message names.
const MAX_KEPT_HOSTS: usize = 3;
/// The same limit for a route. The Gateway API allows a route this many hostnames.
const MAX_KEPT_HOSTS_OF_ROUTE: usize = 16;

impl GatewayState {
    /// Returns a Gateway's desired status, including its own listeners.
    pub(super) fn gateway_assessment(
        &self,
        store: &Store,
        parent: &CheckedParent,
    ) -> GatewayAssessment {
        let CheckedParent {
            gateway, listeners, ..
        } = parent;
        let mut conditions = Vec::from(accepted_and_programmed(parent));

        // The Gateway's annotations apply to its routes, so an unusable one makes them fail closed,
        // which a condition reports.
        if let Some(annotations) = &gateway.for_routes {
            conditions.extend(annotations.refusal().map(closed));
        }

        // The client certificate is the only reference that a Gateway has outside its listeners.
        if gateway.spec.client_certificate.is_some() {
            conditions.push(condition(
                RESOLVED_REFS,
                &gateway.client_certificate.resolved,
            ));
        }

        // The Gateway API requires this condition if any validation is optional.
        if gateway
            .spec
            .frontend
            .all()
            .any(|validation| validation.is_optional)
        {
            let message = "Clients without a valid certificate are allowed: backends must check \
                           ssl-client-verify.";
            conditions.push(GatewayCondition::notice(
                "InsecureFrontendValidationMode",
                Reason::ConfigurationChanged,
                message,
            ));
        }

        GatewayAssessment {
            generation: parent.generation,
            // The status is not final until it is known whether the ports could be opened.
            is_final: is_final(parent),
            conditions,
            addresses: gateway.addresses(),
            service: self.service(store, parent),
            listeners: listeners
                .iter()
                .map(|listener| self.listener_assessment(listener))
                .collect(),
            sets: self
                .accepted_sets
                .get(parent.gateway_name())
                .map_or(0, |sets| sets.len()),
        }
    }

    /// Returns the Gateway's own LoadBalancer Service, if it has one. It includes the ports of
    /// invalid listeners, because conflicts are detected on the target ports.
    fn service(&self, store: &Store, parent: &CheckedParent) -> Option<GatewayService> {
        let Ok(Placement::Service(name)) = &parent.gateway.placement else {
            return None;
        };

        let sets = store.gateways().sets_of(parent.gateway_name()).into_iter();
        let sets = sets.filter_map(|set| {
            self.parents
                .get(&(Kind::ListenerSet, set.metadata.name.clone()))
        });
        let listeners = parent
            .listeners
            .iter()
            .chain(sets.flat_map(|set| &set.listeners));
        let ports = listeners
            .filter_map(|listener| Some((listener.protocol?.transport(), listener.spec.port)))
            .collect();
        Some(GatewayService {
            name: name.clone(),
            gateway: parent.gateway.spec.clone(),
            ports,
        })
    }

    pub(super) fn set_assessment(&self, parent: &CheckedParent) -> SetAssessment {
        let is_valid = |listener: &CheckedListener| {
            listener.accepted.is_ok() && has_certificate(listener) && !listener.kinds.is_empty()
        };
        let outcome = match &parent.accepted {
            Ok(()) if !parent.listeners.iter().any(is_valid) => Err(no_valid_listener()),
            accepted => accepted.clone(),
        };

        SetAssessment {
            generation: parent.generation,
            is_final: is_final(parent),
            conditions: condition_list(vec![
                condition(ACCEPTED, &outcome),
                condition(PROGRAMMED, &outcome),
            ]),
            listeners: parent
                .listeners
                .iter()
                .map(|listener| self.listener_assessment(listener))
                .collect(),
        }
    }

    /// Returns a listener's entry in the status of its Gateway or ListenerSet.
    fn listener_assessment(&self, listener: &CheckedListener) -> ListenerAssessment {
        let routes = self.listeners.get(&listener.id);
        let programmed = match check_programmed(listener) {
            Ok(()) => {
                // A host stays with an older Ingress that also has it (`kept`). The message names
                // those hosts, which this listener does not serve yet.
                let kept = routes.into_iter().flat_map(|routes| &routes.kept);
                GatewayCondition {
                    message: kept_hosts_message(kept.take(MAX_KEPT_HOSTS)),
                    ..GatewayCondition::holds(PROGRAMMED)
                }
            }
            failed => condition(PROGRAMMED, &failed),
        };
        let mut conditions = vec![
            condition(ACCEPTED, &listener.accepted),
            condition(RESOLVED_REFS, &resolved(listener)),
            programmed,
        ];

        // The other conditions are only present while they are true.
        if let Some(conflict) = conflict_of(listener) {
            conditions.push(GatewayCondition::notice(
                "Conflicted",
                conflict.reason,
                conflict.finding.message(),
            ));
        }
        if listener.overlaps {
            let message = "The hostname overlaps with another listener's on the same port. \
                           Requests on a connection for the other listener get 421.";
            conditions.push(GatewayCondition::notice(
                "OverlappingTLSConfig",
                Reason::OverlappingHostnames,
                message,
            ));
        }

        // A listener cedes a host to a wider listener with an older route, and is contested by a
        // newer listener that conflicts with it. Both notices use the same condition type, and
        // losing a host matters more than winning one.
        if let Some(message) = routes.and_then(|routes| routes.ceded.values().next()) {
            conditions.push(GatewayCondition::notice(
                HOST_CONFLICT,
                Reason::HostNotOwned,
                message,
            ));
        } else if let Some(rival) = &listener.contested_by {
            let message =
                format!("The newer listener {rival} conflicts with this one, and is not served.");
            conditions.push(GatewayCondition::notice(
                HOST_CONFLICT,
                Reason::HostContested,
                message,
            ));
        }

        let attached = routes.map_or(0, |routes| routes.attached);
        ListenerAssessment {
            name: listener.spec.name.clone(),
            kinds: listener.kinds.clone(),
            attached,
            conditions: condition_list(conditions),
        }
    }

    /// Returns a route's desired status. Each parentRef is attached again on its own, because the
    /// status has a separate result for each.
    pub(super) fn route_assessment(
        &self,
        input: PhaseInput<'_>,
        route: &Arc<GatewayRoute>,
    ) -> RouteAssessment {
        let store = input.store;
        let checks = RouteChecks::new(route, store, input.settings, input.for_backends);
        let oversize = self.oversize(route);

        let mut parents = Vec::new();
        for (index, parent) in route.parents.iter().enumerate() {
            // Only the parents of this controller get an entry in the status.
            let Some(attached) = self.attach(store, route, parent) else {
                continue;
            };
            let conditions = match (&attached, &oversize) {
                (Err(problem), _) | (_, Some(problem)) => vec![
                    problem.fails(ACCEPTED),
                    condition(RESOLVED_REFS, &checks.resolved),
                ],
                (Ok(attachments), None) => {
                    self.conditions_of_attached(route, &checks, attachments, input.fail_closed)
                }
            };
            parents.push(ParentAssessment {
                index,
                parent: parent.clone(),
                conditions: condition_list(conditions),
            });
        }

        RouteAssessment {
            generation: route.generation,
            parents: parents.into(),
        }
    }

    /// Returns a route's conditions for a parent whose listeners it attaches to.
    fn conditions_of_attached(
        &self,
        route: &GatewayRoute,
        checks: &RouteChecks,
        attachments: &[Attachment],
        unenforced: &FailClosedIndex,
    ) -> Vec<GatewayCondition> {
        let conflict = self.host_conflict(route, attachments);

        // The route is accepted as long as it serves at least one host and has at least one valid
        // rule. An attachment is unserved if another namespace owns its host. `dropped_rule`
        // describes the first rule with an unsupported value.
        let accepted = if attachments
            .iter()
            .all(|attached| self.is_unserved(attached))
        {
            let message = conflict.map(Diagnostic::message).unwrap_or_default();
            GatewayCondition::fails(ACCEPTED, Reason::HostNotOwned, message)
        } else if let Some(message) = &checks.dropped_rule
            && !checks.has_valid_rule
        {
            GatewayCondition::fails(ACCEPTED, Reason::UnsupportedValue, message)
        } else {
            GatewayCondition {
                // A host that stays with an older Ingress does not make the route fail, but the
                // message names it.
                message: self.kept_from(attachments),
                ..GatewayCondition::holds(ACCEPTED)
            }
        };
        let is_accepted = accepted.holds;
        let mut conditions = vec![accepted, condition(RESOLVED_REFS, &checks.resolved)];

        // The other conditions are only present while they are true.
        if let Some(conflict) = conflict {
            conditions.push(GatewayCondition::notice(
                HOST_CONFLICT,
                conflict.reason,
                conflict.message(),
            ));
        }

        // The Gateway API forbids `PartiallyInvalid` on a route that is not accepted.
        if is_accepted && let Some(message) = &checks.dropped_rule {
            conditions.push(GatewayCondition::notice(
                "PartiallyInvalid",
                Reason::UnsupportedValue,
                message,
            ));
        }

        // A closure is the reason why the route fails closed. Its own takes precedence over its
        // Gateway's.
        if let Some(closure) = &checks.closure {
            conditions.push(closed(closure));
        } else if let Some(closure) = self.closed_by_gateway(route, attachments) {
            conditions.push(closed(&closure));
        } else if let Some(closure) = closed_as_unenforced(route, attachments, unenforced) {
            conditions.push(closed(&closure));
        }
        conditions
    }

    /// Returns the reason why the Gateway's annotations make the route fail closed. A route without
    /// HTTP fails closed if a guard needs HTTP.
    fn closed_by_gateway(
        &self,
        route: &GatewayRoute,
        attachments: &[Attachment],
    ) -> Option<FailClosed> {
        let parent = self.parents.get(&attachments.first()?.listener.parent)?;
        let guards = parent.gateway.for_routes.as_ref()?;
        match guards.refusal() {
            Some(closure) => Some(closure.clone()),
            None if route.is_http() => None,
            None => guards.http_restriction(),
        }
    }

    /// Returns the most severe diagnostic about the ownership of the route's hosts.
    fn host_conflict(
        &self,
        route: &GatewayRoute,
        attachments: &[Attachment],
    ) -> Option<&Diagnostic> {
        let object = Some(route.owner.object());
        let hosts = attachments
            .iter()
            .filter_map(|attached| self.hosts.get(&attached.host));
        hosts
            .filter_map(|host| host.conflicts.iter().rfind(|found| found.object == object))
            .max()
    }

    fn is_unserved(&self, attachment: &Attachment) -> bool {
        let is_same = |unserved: &Arc<Attachment>| {
            unserved.listener == attachment.listener
                && unserved.route.owner == attachment.route.owner
        };
        self.hosts
            .get(&attachment.host)
            .is_some_and(|host| host.unserved.iter().any(is_same))
    }

    /// Returns the message about the hosts that Ingresses keep from these attachments.
    fn kept_from(&self, attachments: &[Attachment]) -> String {
        // An ACME solver gets its path even on such a host.
        let ordinary = attachments
            .iter()
            .filter(|attached| !attached.route.is_solver);
        let kept = ordinary.filter_map(|attached| {
            self.listeners
                .get(&attached.listener)?
                .kept
                .get_key_value(&attached.host)
        });
        kept_hosts_message(
            kept.collect::<BTreeSet<_>>()
                .into_iter()
                .take(MAX_KEPT_HOSTS_OF_ROUTE),
        )
    }
}

/// The results for a route that are the same for all its parents.
struct RouteChecks {
    resolved: ConditionResult,
    /// The message about the first rule with an unsupported value.
    dropped_rule: Option<String>,
    has_valid_rule: bool,
    closure: Option<FailClosed>,
}

impl RouteChecks {
    fn new(
        route: &GatewayRoute,
        store: &Store,
        settings: &Settings,
        for_backends: &BackendClientCertificates,
    ) -> Self {
        let resolved = check_backends(route, store);
        let has_valid_rule = route.rules.iter().any(|rule| {
            let has_backend = rule.backends.is_empty()
                || rule
                    .backends
                    .iter()
                    .any(|backend| backend.unsupported.is_none());
            rule.unsupported.is_none() && has_backend
        });

        Self {
            resolved,
            dropped_rule: first_dropped_rule(route),
            has_valid_rule,
            closure: closed_by_annotations(route, store, settings, for_backends),
        }
    }
}

/// Returns the route's `ResolvedRefs` condition. It has room for only one bad reference, so one
/// that clients notice takes precedence over a mirror or a backend with weight 0.
fn check_backends(route: &GatewayRoute, store: &Store) -> ConditionResult {
    // A layer 4 route cannot respond with 500, so its clients are disconnected.
    let failure = if route.is_http() {
        Effect::SERVER_ERROR
    } else {
        Effect::Disconnected
    };

    let mut unnoticed = Ok(());
    for (index, rule) in route.rules.iter().enumerate() {
        let check = |reference, backend, effect| match backends::resolve(store, route, reference) {
            Ok(_) => Ok(()),
            Err(mut problem) => {
                problem.place = ProblemField::Rule {
                    rule: index,
                    backend,
                };
                Err(problem.with_effect(effect))
            }
        };

        for (position, backend) in rule.backends.iter().enumerate() {
            if backend.weight > 0 {
                check(backend, Some(position), failure)?;
            } else {
                unnoticed =
                    unnoticed.and_then(|()| check(backend, Some(position), Effect::Ignored));
            }
            for mirror in &backend.filters.mirrors {
                unnoticed = unnoticed
                    .and_then(|()| check(&mirror.backend, Some(position), Effect::Ignored));
            }
        }
        for auth in rule.filters.auth.iter() {
            check(&auth.backend, None, failure)?;
        }
        for mirror in &rule.filters.mirrors {
            unnoticed = unnoticed.and_then(|()| check(&mirror.backend, None, Effect::Ignored));
        }
    }
    unnoticed
}

fn first_dropped_rule(route: &GatewayRoute) -> Option<String> {
    for (index, rule) in route.rules.iter().enumerate() {
        if let Some(problem) = &rule.unsupported {
            return Some(format!(
                "Dropped Rule {index}: {problem}. Its requests get 500."
            ));
        }
        for backend in &rule.backends {
            if let Some(problem) = &backend.unsupported {
                let name = &backend.name;
                return Some(format!(
                    "Dropped Rule {index}: {problem}. Its requests for backend {name} get 500."
                ));
            }
        }
    }
    None
}

/// Returns the reason why the route's own annotations make it fail closed, if they do.
fn closed_by_annotations(
    route: &GatewayRoute,
    store: &Store,
    settings: &Settings,
    for_backends: &BackendClientCertificates,
) -> Option<FailClosed> {
    let effects = &route.annotated.as_ref()?.effects;
    let cause = if let Some(cause) = effects.refusal {
        cause
    } else if let Err(annotation) = referenced_data::resolve(
        effects,
        store,
        settings,
        for_backends,
        &mut RoutePolicy::new(settings),
    ) {
        FailClosedCause::Annotation(annotation)
    } else if !route.is_http() {
        // Without HTTP, a guard that needs a request cannot be enforced.
        FailClosedCause::RequiresHttp(route.http_restriction()?)
    } else {
        return None;
    };
    Some(cause.of(route.owner.object()))
}

/// Returns the cause if guards that nothing enforces close all listeners of a route, or all its rules.
fn closed_as_unenforced(
    route: &GatewayRoute,
    attachments: &[Attachment],
    unenforced: &FailClosedIndex,
) -> Option<FailClosed> {
    let listeners = attachments.iter().map(|it| &it.listener);
    let by_listener: Option<Vec<_>> = listeners
        .map(|it| unenforced.for_listener(&it.parent, &it.name))
        .collect();
    let by_rule = route
        .rules
        .iter()
        .map(|rule| unenforced.for_rule(route, rule));
    by_listener.or_else(|| by_rule.collect())?.pop()
}

fn closed(closure: &FailClosed) -> GatewayCondition {
    let object = &closure.object;
    GatewayCondition::notice(
        CLOSED,
        Reason::RouteClosed,
        format!(
            "{object} has an error, so no client is served: {closure}. Its Events have the details."
        ),
    )
}

fn kept_hosts_message<'a>(kept: impl Iterator<Item = (&'a HostPattern, &'a ObjectName)>) -> String {
    let sentences = kept.map(|(host, ingress)| {
        format!(
            "Ingress {ingress} keeps host {host} until it is deleted or has \
             portcullis.dev/prefer-gateway-api."
        )
    });
    sentences.collect::<Vec<_>>().join(" ")
}

/// Returns a Gateway's `Accepted` and `Programmed` conditions. One working listener is enough for
/// both.
fn accepted_and_programmed(parent: &CheckedParent) -> [GatewayCondition; 2] {
    let listeners = &parent.listeners;
    let valid = listeners
        .iter()
        .filter(|listener| listener.accepted.is_ok())
        .count();
    let accepted = match &parent.accepted {
        Ok(()) if valid == listeners.len() => GatewayCondition::holds(ACCEPTED),
        Ok(()) if valid == 0 => condition(ACCEPTED, &Err(no_valid_listener())),
        Ok(()) => {
            let message = "Some listeners are not valid: see their conditions.";
            GatewayCondition::notice(ACCEPTED, Reason::ListenersNotValid, message)
        }
        rejected => condition(ACCEPTED, rejected),
    };

    // `opened` is `None` until the result is known, which does not count as a failure.
    let unopened: Vec<_> = listeners
        .iter()
        .filter_map(|listener| listener.opened.as_ref()?.as_ref().err())
        .collect();
    let programmed = if !accepted.holds {
        GatewayCondition::fails(PROGRAMMED, Reason::Invalid, "The Gateway is not accepted.")
    // The Gateway has no usable address.
    } else if let Err(problem) = &parent.gateway.placement {
        problem.fails(PROGRAMMED)
    } else if let Some(first) = unopened.first()
        && unopened.len() >= valid
    {
        // No valid listener could open its port, so the first failure stands for the Gateway.
        // `Pending` only means that the Gateway has no address with the port yet, so it keeps its
        // reason.
        let reason = match first.reason {
            Reason::Pending => Reason::Pending,
            _ => Reason::AddressNotUsable,
        };
        GatewayProblem::new(reason, first.finding.message()).fails(PROGRAMMED)
    } else {
        GatewayCondition::holds(PROGRAMMED)
    };

    [accepted, programmed]
}

fn no_valid_listener() -> GatewayProblem {
    GatewayProblem::new(
        Reason::ListenersNotValid,
        "No listener is valid: see their conditions.",
    )
}

fn conflict_of(listener: &CheckedListener) -> Option<&GatewayProblem> {
    let problem = listener.accepted.as_ref().err()?;
    let is_conflict = matches!(
        problem.reason,
        Reason::HostnameConflict | Reason::ProtocolConflict
    );
    is_conflict.then_some(problem)
}

/// Returns a listener's `Programmed` condition.
fn check_programmed(listener: &CheckedListener) -> ConditionResult {
    let invalid = |message| Err(GatewayProblem::new(Reason::Invalid, message));
    if let Some(conflict) = conflict_of(listener) {
        return Err(conflict.clone());
    }
    if listener.accepted.is_err() {
        return invalid("The listener is not accepted.");
    }
    if let Some(Err(problem)) = &listener.opened {
        return Err(problem.clone());
    }
    if !has_certificate(listener) {
        return invalid("The listener has no valid certificate.");
    }
    Ok(())
}

fn is_final(parent: &CheckedParent) -> bool {
    parent
        .listeners
        .iter()
        .all(|listener| listener.opened.is_some())
}

fn has_certificate(listener: &CheckedListener) -> bool {
    !listener.terminates_tls()
        || listener.spec.uses_default_certificate()
        || !listener.certificates.served.is_empty()
}

/// Returns a listener's `ResolvedRefs` condition, which is its first problem with a reference.
fn resolved(listener: &CheckedListener) -> ConditionResult {
    if let Err(mut problem) = listener.certificates.resolved.clone() {
        problem.place = ProblemField::CertificateRefs;

        // Clients only notice the problem if no other certificate is left.
        if !has_certificate(listener) {
            problem.finding.effect = Effect::Disconnected;
        }
        return Err(problem);
    }
    if let Some((_, resolved)) = &listener.filters {
        resolved.clone()?;
    }

    // `kinds` only has the supported ones, so fewer than in `spec` means that some were dropped. An
    // unsupported protocol (`None`) has no kinds at all, and is reported in `Accepted` instead.
    if let Some(protocol) = listener.protocol
        && listener.kinds.len() < listener.spec.kinds.len()
    {
        let kinds: Vec<_> = protocol.route_kinds().map(Kind::as_str).collect();
        let message = format!(
            "{} listeners only accept {}.",
            listener.spec.protocol,
            kinds.join(" and ")
        );
        return Err(GatewayProblem::new(Reason::InvalidRouteKinds, message));
    }

    // Last come the CA references of the port's client certificate validation, if it has one.
    match &listener.clients {
        Some(clients) => clients.resolved.clone(),
        None => Ok(()),
    }
}
