//! Conditions of Gateways, ListenerSets, listeners and routes.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::closure::{Cause, Closure};
use portcullis_snapshot::routing::hosts::RoutePolicy;
use portcullis_store::Store;
use portcullis_store::routes::gateway::GatewayRoute;

use super::addresses::Placement;
use super::assessments::{
    ACCEPTED, CLOSED, Condition, ConditionResult, GatewayAssessment, GatewayProblem, HOST_CONFLICT,
    ListenerAssessment, PROGRAMMED, ParentAssessment, RESOLVED_REFS, RouteAssessment,
    SetAssessment, condition,
};
use super::backends;
use super::listeners::CheckedListener;
use super::parents::Parent;
use super::services::GatewayService;
use super::state::{Attachment, GatewayState};
use crate::routing::contents;

/// Limit for the hosts that the message of a listener names.
const MAX_KEPT_HOSTS: usize = 3;
/// The same for a route, which the Gateway API allows this many hostnames.
const MAX_KEPT_HOSTS_OF_ROUTE: usize = 16;

impl GatewayState {
    pub(super) fn gateway_assessment(&self, store: &Store, parent: &Parent) -> GatewayAssessment {
        let Parent {
            gateway, listeners, ..
        } = parent;
        let valid = listeners
            .iter()
            .filter(|listener| listener.accepted.is_ok())
            .count();
        let accepted = parent
            .accepted
            .clone()
            .and(any_valid(valid > 0 || listeners.is_empty()));
        let failures: Vec<_> = listeners
            .iter()
            .filter_map(|it| it.opened.as_ref()?.as_ref().err())
            .collect();
        let programmed = match (&accepted, &gateway.placement, failures.first()) {
            (Err(_), ..) => Err(GatewayProblem::new(
                Reason::Invalid,
                "The Gateway is not accepted.",
            )),
            (_, Err(problem), _) => Err(problem.clone()),
            (_, _, Some(first)) if failures.len() >= valid => {
                let reason = if first.reason == Reason::Pending {
                    Reason::Pending
                } else {
                    Reason::AddressNotUsable
                };
                Err(GatewayProblem::new(reason, first.message.clone()))
            }
            _ => Ok(()),
        };
        let accepted = if accepted.is_ok() && valid < listeners.len() {
            Condition::notice(
                ACCEPTED,
                Reason::ListenersNotValid,
                "Some listeners are not valid: see their conditions.",
            )
        } else {
            condition(ACCEPTED, &accepted)
        };
        let mut conditions = vec![accepted, condition(PROGRAMMED, &programmed)];
        conditions.extend(
            gateway
                .for_routes
                .as_ref()
                .and_then(|it| it.refusal())
                .map(closed),
        );
        if gateway.spec.client_certificate.is_some() {
            conditions.push(condition(
                RESOLVED_REFS,
                &gateway.client_certificate.resolved,
            ));
        }
        if gateway
            .spec
            .frontend
            .all()
            .any(|validation| validation.is_optional)
        {
            let message = "Clients without a valid certificate are allowed: backends must check ssl-client-verify.";
            conditions.push(Condition::notice(
                "InsecureFrontendValidationMode",
                Reason::ConfigurationChanged,
                message,
            ));
        }
        GatewayAssessment {
            generation: parent.generation,
            is_final: is_final(parent),
            conditions,
            addresses: gateway
                .placement
                .as_ref()
                .map_or_else(|_| Some(Vec::new()), Placement::addresses),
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

    /// Includes the ports of invalid listeners, because conflicts are detected on the target ports.
    fn service(&self, store: &Store, parent: &Parent) -> Option<GatewayService> {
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
            .filter_map(|it| Some((it.protocol?.transport(), it.spec.port)))
            .collect();
        Some(GatewayService {
            name: name.clone(),
            gateway: parent.gateway.spec.clone(),
            ports,
        })
    }

    pub(super) fn set_assessment(&self, parent: &Parent) -> SetAssessment {
        let is_valid = |listener: &CheckedListener| {
            listener.accepted.is_ok() && has_certificate(listener) && !listener.kinds.is_empty()
        };
        let outcome = parent
            .accepted
            .clone()
            .and(any_valid(parent.listeners.iter().any(is_valid)));
        SetAssessment {
            generation: parent.generation,
            is_final: is_final(parent),
            conditions: vec![
                condition(ACCEPTED, &outcome),
                condition(PROGRAMMED, &outcome),
            ],
            listeners: parent
                .listeners
                .iter()
                .map(|listener| self.listener_assessment(listener))
                .collect(),
        }
    }

    fn listener_assessment(&self, listener: &CheckedListener) -> ListenerAssessment {
        let routes = self.listeners.get(&listener.id);
        let conflict = listener.accepted.as_ref().err().filter(|problem| {
            matches!(
                problem.reason,
                Reason::HostnameConflict | Reason::ProtocolConflict
            )
        });
        let invalid = |message| Condition::fails(PROGRAMMED, Reason::Invalid, message);
        let programmed = match (&listener.accepted, &listener.opened) {
            (accepted, _) if conflict.is_some() => condition(PROGRAMMED, accepted),
            (Err(_), _) => invalid("The listener is not accepted."),
            (_, Some(opened @ Err(_))) => condition(PROGRAMMED, opened),
            _ if !has_certificate(listener) => invalid("The listener has no valid certificate."),
            _ => {
                let kept = routes
                    .into_iter()
                    .flat_map(|routes| &routes.kept)
                    .take(MAX_KEPT_HOSTS);
                Condition {
                    message: about_kept(kept),
                    ..Condition::holds(PROGRAMMED)
                }
            }
        };
        let mut conditions = vec![
            condition(ACCEPTED, &listener.accepted),
            condition(RESOLVED_REFS, &resolved(listener)),
            programmed,
        ];
        conditions.extend(
            conflict.map(|it| Condition::notice("Conflicted", it.reason, it.message.clone())),
        );
        if listener.overlaps {
            let message = "The hostname overlaps with that of another listener on the port. Requests on a connection \
                           for the other listener get 421.";
            conditions.push(Condition::notice(
                "OverlappingTLSConfig",
                Reason::OverlappingHostnames,
                message,
            ));
        }
        let ceded = routes.and_then(|routes| routes.ceded.values().next());
        let ceded =
            ceded.map(|message| Condition::notice(HOST_CONFLICT, Reason::HostNotOwned, message));
        conditions.extend(ceded.or_else(|| {
            let message = format!(
                "The younger listener {} conflicts with this one, and is not served.",
                listener.contested_by.as_ref()?
            );
            Some(Condition::notice(
                HOST_CONFLICT,
                Reason::HostContested,
                message,
            ))
        }));
        let attached = routes.map_or(0, |routes| routes.attached);
        ListenerAssessment {
            name: listener.spec.name.clone(),
            kinds: listener.kinds.clone(),
            attached,
            conditions,
        }
    }

    pub(super) fn route_assessment(
        &self,
        store: &Store,
        settings: &Settings,
        route: &Arc<GatewayRoute>,
    ) -> RouteAssessment {
        let resolved = route
            .backends()
            .try_for_each(|backend| backends::resolve(store, route, backend).map(drop));
        let unsupported = route.rules.iter().enumerate().find_map(|(index, rule)| {
            if let Some(problem) = &rule.unsupported {
                return Some(format!(
                    "Dropped Rule {index}: {problem}. Its requests get 500."
                ));
            }
            let (name, problem) = rule
                .backends
                .iter()
                .find_map(|it| Some((&it.name, it.unsupported.as_ref()?)))?;
            Some(format!(
                "Dropped Rule {index}: {problem}. Its requests for backend {name} get 500."
            ))
        });
        let oversize = self.oversize(route);
        let own_closure = closure_of(route, store, settings);
        let has_valid_rule = route.rules.iter().any(|rule| {
            let has_backend =
                rule.backends.is_empty() || rule.backends.iter().any(|it| it.unsupported.is_none());
            rule.unsupported.is_none() && has_backend
        });
        let parents = route
            .parents
            .iter()
            .enumerate()
            .filter_map(|(index, parent)| {
                let attached = self
                    .attach(store, route, parent)?
                    .and_then(|all| oversize.clone().map_or(Ok(all), Err));
                let conflict = attached
                    .as_ref()
                    .ok()
                    .and_then(|attachments| self.host_conflict(route, attachments));
                let closure = attached.as_ref().ok().and_then(|all| {
                    own_closure
                        .clone()
                        .or_else(|| self.closure_by_gateway(route, all))
                });
                let accepted = match (attached, &unsupported) {
                    (Err(problem), _) => condition(ACCEPTED, &Err(problem)),
                    (Ok(attachments), _) if attachments.iter().all(|it| self.is_unserved(it)) => {
                        Condition::fails(
                            ACCEPTED,
                            Reason::HostNotOwned,
                            conflict.map_or("", |it| &it.message),
                        )
                    }
                    (_, Some(message)) if !has_valid_rule => {
                        Condition::fails(ACCEPTED, Reason::UnsupportedValue, message)
                    }
                    (Ok(attachments), _) => Condition {
                        message: self.kept_from(&attachments),
                        ..Condition::holds(ACCEPTED)
                    },
                };
                let partial = unsupported.as_ref().filter(|_| accepted.holds);
                let partial = partial.map(|message| {
                    Condition::notice("PartiallyInvalid", Reason::UnsupportedValue, message)
                });
                let mut conditions = vec![accepted, condition(RESOLVED_REFS, &resolved)];
                conditions.extend(
                    conflict.map(|it| Condition::notice(HOST_CONFLICT, it.reason, &it.message)),
                );
                conditions.extend(partial.into_iter().chain(closure.as_ref().map(closed)));
                Some(ParentAssessment {
                    index,
                    parent: parent.clone(),
                    conditions,
                })
            });
        RouteAssessment {
            generation: route.generation,
            parents: parents.collect(),
        }
    }

    fn closure_by_gateway(
        &self,
        route: &GatewayRoute,
        attachments: &[Attachment],
    ) -> Option<Closure> {
        let guards = self
            .parents
            .get(&attachments.first()?.listener.parent)?
            .gateway
            .for_routes
            .as_ref()?;
        guards
            .refusal()
            .cloned()
            .or_else(|| guards.http_restriction().filter(|_| !route.is_http()))
    }

    /// The most severe diagnostic about the ownership of the route's hosts.
    fn host_conflict(
        &self,
        route: &GatewayRoute,
        attachments: &[Attachment],
    ) -> Option<&Diagnostic> {
        let object = Some(route.owner.object());
        let hosts = attachments.iter().filter_map(|it| self.hosts.get(&it.host));
        hosts
            .filter_map(|host| host.conflicts.iter().rfind(|it| it.object == object))
            .max()
    }

    fn is_unserved(&self, attachment: &Attachment) -> bool {
        let is_same = |it: &Arc<Attachment>| {
            it.listener == attachment.listener && it.route.owner == attachment.route.owner
        };
        self.hosts
            .get(&attachment.host)
            .is_some_and(|host| host.unserved.iter().any(is_same))
    }

    fn kept_from(&self, attachments: &[Attachment]) -> String {
        let kept = attachments.iter().filter_map(|it| {
            self.listeners
                .get(&it.listener)?
                .kept
                .get_key_value(&it.host)
        });
        about_kept(
            kept.collect::<BTreeSet<_>>()
                .into_iter()
                .take(MAX_KEPT_HOSTS_OF_ROUTE),
        )
    }
}

fn closure_of(route: &GatewayRoute, store: &Store, settings: &Settings) -> Option<Closure> {
    let effects = &route.annotated.as_ref()?.effects;
    let missing =
        || contents::resolve(effects, store, settings, &mut RoutePolicy::new(settings)).err();
    let requires_http = || {
        route
            .http_restriction()
            .filter(|_| !route.is_http())
            .map(Cause::RequiresHttp)
    };
    let cause = effects
        .refusal
        .or_else(|| missing().map(Cause::Annotation))
        .or_else(requires_http)?;
    Some(cause.of(route.owner.object()))
}

fn closed(Closure { cause, object }: &Closure) -> Condition {
    Condition::notice(
        CLOSED,
        Reason::RouteClosed,
        format!("{object}: {cause}, so no client is served. Its Events have the details."),
    )
}

fn about_kept<'a>(kept: impl Iterator<Item = (&'a HostPattern, &'a ObjectName)>) -> String {
    let sentences = kept.map(|(host, ingress)| {
        format!("Ingress {ingress} keeps host {host} until it is deleted or has portcullis.dev/prefer-gateway-api.")
    });
    sentences.collect::<Vec<_>>().join(" ")
}

fn any_valid(is_valid: bool) -> ConditionResult {
    is_valid.then_some(()).ok_or_else(|| {
        GatewayProblem::new(
            Reason::ListenersNotValid,
            "No listener is valid: see their conditions.",
        )
    })
}

fn is_final(parent: &Parent) -> bool {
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

fn resolved(listener: &CheckedListener) -> ConditionResult {
    listener.certificates.resolved.clone()?;
    listener
        .filters
        .as_ref()
        .map_or(Ok(()), |(_, resolved)| resolved.clone())?;
    if let Some(protocol) = listener
        .protocol
        .filter(|_| listener.kinds.len() < listener.spec.kinds.len())
    {
        let kinds: Vec<_> = protocol.route_kinds().map(Kind::as_str).collect();
        let message = format!(
            "{} listeners only accept {}.",
            listener.spec.protocol,
            kinds.join(" and ")
        );
        return Err(GatewayProblem::new(Reason::InvalidRouteKinds, message));
    }
    listener
        .clients
        .as_ref()
        .map_or(Ok(()), |clients| clients.resolved.clone())
}
