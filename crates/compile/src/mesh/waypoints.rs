//! Waypoints: Gateways of the waypoint class, and the Services that name them in a label.
//!
//! All waypoints share the HBONE port. A tunnel's destination determines which policies apply.

pub mod for_nodes;
mod status;
mod tokens;
mod unenforced;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Severity};
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_snapshot::mesh::mesh_services::{RouteWaypoint, Waypoint, WaypointRoutes};
use portcullis_snapshot::mesh::policies::{MeshAction, SharedGraphs, WorkloadPolicies};
use portcullis_store::Store;
use portcullis_store::objects::gateway::{AllowedNamespaces, ListenerSpec};
use portcullis_store::objects::{Gateway, GatewayClass, Kind, ObjectName};
use status::AllAssessments;
use tokens::Authentications;
use unenforced::TargetedObjects;

use super::policies::{CompiledPolicies, TargetedPolicy, WaypointTarget};
use super::waypoint_labels::{
    INGRESS_USE_WAYPOINT, USE_WAYPOINT, ingress_uses_waypoint, named_waypoint,
};
use crate::access::service_annotations;
use crate::phase::{PhaseInput, PhaseOutput};
use crate::report::ReportSubject;
use crate::routing::gateways::assessments::Assessments;

const USE_CANARY: &str = "istio.io/use-waypoint-canary";
const USE_CANARY_NAMESPACE: &str = "istio.io/use-waypoint-canary-namespace";
const WAYPOINT_FOR: &str = "istio.io/waypoint-for";

/// Istio sends tunnels to this port on a waypoint, whatever its listeners say.
const PORT: u16 = 15008;

/// The waypoint state that is carried over to the next compile.
#[derive(Clone, Default)]
pub(crate) struct WaypointState {
    waypoints: Waypoints,
    authentications: Authentications,
    /// The Services that policies name, whether they exist or not.
    targeted_services: Arc<BTreeSet<ObjectName>>,
    pub assessments: AllAssessments,
}

/// Gateways of the waypoint class.
#[derive(Clone, Default)]
pub(crate) struct Waypoints(Arc<BTreeMap<ObjectName, WaypointGateway>>);

/// A Gateway of the waypoint class, accepted or not.
struct WaypointGateway {
    gateway: Arc<Gateway>,
    /// The namespaces whose Services may use it, if it is accepted.
    namespaces: Result<AllowedNamespaces, WaypointRejection>,
}

struct WaypointRejection {
    field: &'static str,
    reason: Reason,
    message: Box<str>,
}

/// The waypoint that the labels on a Service and its namespace request.
enum WaypointBinding<'a> {
    None,
    Own(&'a Gateway),
    /// One of this gateway's waypoints, which does not allow the Service's namespace.
    NotAllowed(&'a ObjectName),
    /// A waypoint that this gateway does not serve.
    Other,
}

impl WaypointState {
    /// Compiles the waypoints, and binds the affected Services to them. `of_gateways` holds the
    /// assessments of all other Gateways.
    pub fn compile(
        &mut self,
        input: PhaseInput<'_>,
        policies: &CompiledPolicies,
        of_gateways: &Arc<Assessments>,
        out: &mut PhaseOutput<'_>,
    ) {
        let PhaseInput {
            store,
            changes,
            settings,
            ..
        } = input;
        let gateways_changed = input.scope.new_settings || changes.gateways;

        // Both a changed waypoint and a changed policy can affect any Service, so all are bound
        // again.
        let all_services = gateways_changed || changes.policies;
        let previously_targeted = self.targeted_services.clone();
        if gateways_changed {
            self.waypoints = Waypoints::new(store, settings);
        }
        if all_services {
            let found = self.compile_targets(store, settings, policies);
            out.report.set(ReportSubject::Waypoints, found);
        }

        // A waypoint's status lists the addresses of `waypoint-service`, so it changes with that
        // Service.
        let own_service = settings.waypoint_service.as_ref();
        let has_moved = own_service.is_some_and(|name| changes.mesh_services.contains(name));
        let assessments =
            (gateways_changed || has_moved).then(|| self.waypoints.assessments(store, settings));
        self.assessments.update(of_gateways, assessments);

        if has_mesh_port(settings) {
            let ignored = unenforced::ignored_routes(store, settings, &self.waypoints);
            out.report.set(ReportSubject::WaypointRoutes, ignored);
        }

        // Without a mesh port, a change to a Service that no route used may have caused no compile.
        let mut services: BTreeSet<_> = changes.mesh_services.iter().collect();
        services.extend(changes.clusters.iter().map(|key| &key.service));
        if all_services {
            // Without that port, no Gateway is a waypoint.
            if has_mesh_port(settings) || input.scope.new_settings {
                services.extend(store.services());
            }
            // A target that does not exist has a diagnostic, which may appear or disappear now.
            services.extend(self.targeted_services.union(&previously_targeted));
        }
        if !changes.namespaces.is_empty() {
            // Namespace labels can select a waypoint, or decide whether one allows the namespace.
            services.extend(
                store
                    .services()
                    .filter(|name| changes.namespaces.contains(&name.namespace)),
            );
        }
        self.bind_services(input, policies, services, out);
    }

    /// Returns whether any Gateway is accepted as a waypoint.
    pub fn serves_any(&self) -> bool {
        let mut candidates = self.waypoints.0.values();
        candidates.any(|candidate| candidate.namespaces.is_ok())
    }

    /// Compiles the RequestAuthentications, and reports invalid waypoints and unenforced policies.
    fn compile_targets(
        &mut self,
        store: &Store,
        settings: &Settings,
        policies: &CompiledPolicies,
    ) -> Vec<Diagnostic> {
        let mut found = self.waypoints.diagnose();
        self.authentications = Authentications::new(store, settings, &mut found);

        let targeted = TargetedObjects {
            policies,
            authentications: &self.authentications,
        };
        if has_mesh_port(settings) {
            found.extend(targeted.unenforced_at_missing_gateways(store));
        }
        self.targeted_services = Arc::new(targeted.services());
        found
    }

    /// Determines each Service's waypoint, and the policies that it enforces for that Service.
    fn bind_services(
        &self,
        input: PhaseInput<'_>,
        policies: &CompiledPolicies,
        services: BTreeSet<&ObjectName>,
        out: &mut PhaseOutput<'_>,
    ) {
        let targeted = TargetedObjects {
            policies,
            authentications: &self.authentications,
        };
        // Services with the same policies and tokens share one compiled waypoint.
        let mut shared = BTreeMap::new();

        for service in services {
            let mut found = Vec::new();
            let mut denying = None;
            let waypoint = match self.waypoints.binding(input.store, input.settings, service) {
                WaypointBinding::None => None,
                // The Service uses another implementation's waypoint. Tunnels to it are denied
                // here, because they would bypass that waypoint's policies.
                WaypointBinding::Other => Some(Arc::new(Waypoint::Other)),
                // A waypoint that does not allow the namespace is treated like one that this
                // gateway does not serve.
                WaypointBinding::NotAllowed(gateway) => {
                    found.push(not_allowed(service, gateway));
                    Some(Arc::new(Waypoint::Other))
                }
                WaypointBinding::Own(gateway) => {
                    let targets = [
                        WaypointTarget::Service(service.clone()),
                        WaypointTarget::Gateway(gateway.metadata.name.clone()),
                        WaypointTarget::GatewayClass(gateway.class.as_str().into()),
                    ];
                    let applicable = policies.targeting(&targets);
                    let tokens = self.authentications.targeting(&targets);
                    for policy in applicable.values() {
                        found.extend_from_slice(&policy.diagnostics);
                    }
                    found.extend(tokens.diagnose(service));
                    found.extend(targeted.unenforced_at_headless(
                        input.store,
                        input.settings,
                        service,
                    ));
                    found.extend(service_annotations::misplaced(
                        input.store,
                        input.settings,
                        service,
                    ));

                    let names = (Vec::from_iter(applicable.keys().copied()), tokens.names());
                    let (waypoint, for_routes) = shared.entry(names).or_insert_with(|| {
                        // `routes` is only set if requests need routes of their own, which validate
                        // the tokens of the RequestAuthentications.
                        let usual = out.snapshot.mesh_services.routes.as_ref();
                        let routes = usual.and_then(|usual| tokens.routes(usual));
                        let graphs = &policies.targeted_graphs;
                        let all = applicable.values().copied();
                        let for_routes = all.clone().filter_map(|it| it.for_routes.as_deref());
                        (
                            enforcing(all, graphs, routes),
                            enforcing(for_routes, graphs, None),
                        )
                    });
                    denying = Some(for_routes.clone());
                    Some(waypoint.clone())
                }
            };

            // A canary waypoint is an alternative to the primary one, so its label only matters if
            // there is a primary.
            if waypoint.is_some() {
                found.extend(self.waypoints.diagnose_canary(input.store, service));
            }

            let label = ingress_uses_waypoint(input.store, service);
            let exists = has_waypoint(input.store, input.settings, service);
            if !exists {
                found.extend(targeted.unenforced_at_service(input.store, service));
            }

            // A waypoint that is missing may be a broken one of this gateway, so its policies stay.
            let closes = input.settings.has_strict_guards() && !input.settings.is_nginx();
            let is_other = matches!(waypoint.as_deref(), Some(Waypoint::Other));
            let gateway = named_waypoint(input.store, service)
                .and_then(|it| input.store.gateways().gateway(&it));
            let is_foreign = exists && gateway.is_some();
            if label == Some(true) && is_other && has_routes(input.store, service) {
                found.push(other_waypoint_required(service, closes));
            }

            let for_routes = match (label, is_other) {
                (Some(false), _) => None,
                (Some(true), true) if closes => waypoint.clone(),
                (Some(true), true) if is_foreign => None,
                (Some(true), true) => in_place_of_waypoint(policies, service, true),
                _ if !exists => in_place_of_waypoint(policies, service, label.is_some()),
                (Some(true), _) => waypoint.clone(),
                (None, _) => denying,
            };
            publish_for_routes(input.store, service, for_routes, exists && !is_other, out);
            publish_binding(input, service, waypoint, found, out);
        }
    }
}

fn has_routes(store: &Store, service: &ObjectName) -> bool {
    let routes = store
        .gateways()
        .routes_using(&(Kind::Service, service.clone()));
    !routes.is_empty() || store.ingress_backends_of(service).next().is_some()
}

/// Returns what the routes to a Service without a waypoint must pass: its policies that deny, and
/// `with_allow` also the others.
fn in_place_of_waypoint(
    policies: &CompiledPolicies,
    service: &ObjectName,
    with_allow: bool,
) -> Option<Arc<Waypoint>> {
    let targeting = policies.targeting(&[WaypointTarget::Service(service.clone())]);
    let all = targeting
        .values()
        .filter_map(|it| it.without_waypoint.as_deref());
    let applicable = all.filter(|it| with_allow || it.http.action == MeshAction::Deny);
    (!targeting.is_empty()).then(|| enforcing(applicable, &policies.targeted_graphs, None))
}

/// Writes what Ingresses and routes to `service` must pass.
fn publish_for_routes(
    store: &Store,
    name: &ObjectName,
    waypoint: Option<Arc<Waypoint>>,
    exists: bool,
    out: &mut PhaseOutput<'_>,
) {
    let known = &mut out.snapshot.workloads.route_waypoints;
    let (Some(waypoint), Some(service)) =
        (waypoint.filter(|it| it.may_deny()), store.service(name))
    else {
        if known.get(name).is_some() {
            known.remove(name);
        }
        return;
    };

    let ports = service.ports.iter();
    let new = RouteWaypoint {
        waypoint,
        exists,
        address: service.addresses.first().copied(),
        ports: ports
            .map(|it| (it.name.as_deref().map(Box::from), it.port))
            .collect(),
    };

    // Any write to the map makes the workers recheck all in-flight requests and open connections.
    let is_unchanged = known.get(name).is_some_and(|old| {
        old.waypoint.is_same(&new.waypoint)
            && (old.exists, old.address, &old.ports) == (exists, new.address, &new.ports)
    });
    if !is_unchanged {
        known.insert(name.clone(), new.into());
    }
}

/// Writes one Service's waypoint to the snapshot, and its diagnostics to the report.
fn publish_binding(
    input: PhaseInput<'_>,
    service: &ObjectName,
    waypoint: Option<Arc<Waypoint>>,
    mut found: Vec<Diagnostic>,
    out: &mut PhaseOutput<'_>,
) {
    // Mesh Services are only compiled for the HBONE port, so their problems do not matter without
    // it.
    if input.settings.hbone_port.is_some() {
        found.extend(super::mesh_services::diagnose(input.store, service));
    }

    out.report
        .set(ReportSubject::MeshService(service.clone()), found);

    // Any write to the map makes the workers recheck all in-flight requests and open connections.
    let bound = &mut out.snapshot.workloads.waypoints;
    match (
        bound.get(service),
        waypoint.filter(|_| has_mesh_port(input.settings)),
    ) {
        (None, None) => {}
        (Some(before), Some(after)) if before.is_same(&after) => {}
        (_, Some(after)) => _ = bound.insert(service.clone(), after),
        (_, None) => _ = bound.remove(service),
    }
}

impl Waypoints {
    fn new(store: &Store, settings: &Settings) -> Self {
        let mut candidates = BTreeMap::new();
        for gateway in store.gateways().gateways() {
            let class =
                classes(store, settings).find(|class| *class.metadata.name.name == gateway.class);
            if let Some(class) = class {
                let candidate = WaypointGateway {
                    gateway: gateway.clone(),
                    namespaces: accept(gateway, class, settings),
                };
                candidates.insert(gateway.metadata.name.clone(), candidate);
            }
        }
        Self(Arc::new(candidates))
    }

    fn diagnose(&self) -> Vec<Diagnostic> {
        let diagnose = |(name, candidate): (_, &WaypointGateway)| {
            let WaypointRejection { field, message, .. } = candidate.namespaces.as_ref().err()?;
            let object = ObjectRef::new(Kind::Gateway, name);
            Some(Diagnostic::new(
                Severity::Error,
                object,
                *field,
                Reason::InvalidWaypoint,
                &**message,
            ))
        };
        self.0.iter().filter_map(diagnose).collect()
    }

    /// Reports a canary label that names one of these waypoints.
    fn diagnose_canary(&self, store: &Store, name: &ObjectName) -> Option<Diagnostic> {
        // Istio reads the canary from the object that names the primary waypoint.
        let mut labels = &store.service(name)?.metadata.labels;
        if !labels.contains_key(USE_WAYPOINT) {
            labels = &store.namespace(&name.namespace)?.metadata.labels;
        }
        let namespace = labels
            .get(USE_CANARY_NAMESPACE)
            .map_or(&*name.namespace, String::as_str);
        let canary = ObjectName::new(namespace, labels.get(USE_CANARY)?.as_str());
        if !self.0.contains_key(&canary) {
            return None;
        }

        let message = format!(
            "{USE_CANARY} is not supported, so tunnels to the waypoint {canary} get the policies of \
             the primary waypoint, or are refused if this gateway does not serve that: remove the \
             label, and switch with {USE_WAYPOINT}"
        );
        Some(Diagnostic::new(
            Severity::Warning,
            ObjectRef::new(Kind::Service, name),
            "metadata.labels",
            Reason::WaypointCanaryIgnored,
            message,
        ))
    }

    /// Finds the waypoint that `istio.io/use-waypoint` names for a Service, and whether this
    /// gateway serves it. `Other` denies tunnels to the Service, while `None` lets them through
    /// without a waypoint.
    fn binding(
        &self,
        store: &Store,
        settings: &Settings,
        name: &ObjectName,
    ) -> WaypointBinding<'_> {
        if store.service(name).is_none() {
            return WaypointBinding::None;
        }

        let namespace = store.namespace(&name.namespace);
        let wanted = match named_waypoint(store, name) {
            // In Istio, the value `none` opts out of a waypoint, even one that the namespace names.
            Some(wanted) if &*wanted.name != "none" => wanted,
            // A namespace that cannot be read may have the label, so its policies must not be
            // bypassed. That only holds in a cluster, because a manifest folder need not define its
            // namespaces.
            None if namespace.is_none() && settings.source == SourceKind::Kubernetes => {
                return WaypointBinding::Other;
            }
            _ => return WaypointBinding::None,
        };

        // A waypoint that is unknown or rejected enforces no policy here, so it counts as another
        // implementation's.
        let Some(WaypointGateway {
            gateway,
            namespaces: Ok(allowed),
        }) = self.0.get(&wanted)
        else {
            return WaypointBinding::Other;
        };
        let is_allowed = store.allows_namespace(allowed, &wanted.namespace, &name.namespace);
        if is_allowed {
            WaypointBinding::Own(gateway)
        } else {
            WaypointBinding::NotAllowed(&gateway.metadata.name)
        }
    }
}

/// Returns whether `service` names a waypoint that works here, or that may be another
/// implementation's.
pub(crate) fn has_waypoint(store: &Store, settings: &Settings, service: &ObjectName) -> bool {
    let Some(wanted) = named_waypoint(store, service).filter(|it| &*it.name != "none") else {
        return false;
    };

    let mut own_classes = classes(store, settings);
    let Some(gateway) = store.gateways().gateway(&wanted) else {
        // A gateway that serves no waypoints may not be allowed to see them.
        return own_classes.next().is_none();
    };
    own_classes
        .find(|class| *class.metadata.name.name == gateway.class)
        .is_none_or(|class| accept(gateway, class, settings).is_ok())
}

pub(crate) fn has_mesh_port(settings: &Settings) -> bool {
    settings.mesh_port.or(settings.hbone_port).is_some()
}

fn classes<'a>(store: &'a Store, settings: &Settings) -> impl Iterator<Item = &'a GatewayClass> {
    store
        .gateways()
        .classes()
        .filter(|class| class.controller == settings.waypoint_controller)
}

fn is_hbone(listener: &ListenerSpec) -> bool {
    listener.protocol == "HBONE" && listener.port == PORT
}

/// Checks a waypoint, and returns the namespaces whose Services may use it.
fn accept(
    gateway: &Gateway,
    class: &GatewayClass,
    settings: &Settings,
) -> Result<AllowedNamespaces, WaypointRejection> {
    let reject = |field, reason, message: &str| {
        Err(WaypointRejection {
            field,
            reason,
            message: message.into(),
        })
    };

    // The Gateway's label takes precedence over its class's.
    let traffic = [&gateway.metadata, &class.metadata]
        .into_iter()
        .find_map(|metadata| metadata.labels.get(WAYPOINT_FOR));
    if settings.hbone_port.is_none() {
        return reject(
            "spec.gatewayClassName",
            Reason::Invalid,
            "the gateway has no HBONE port: set hbone-port",
        );
    }

    // Without the label, Istio's default is `service`.
    if traffic.is_some_and(|traffic| traffic != "service") {
        let message =
            "only waypoints for Services are supported: set istio.io/waypoint-for to service";
        return reject("metadata.labels", Reason::Invalid, message);
    }

    let listener = gateway.listeners.iter().find(|listener| is_hbone(listener));

    // An unknown field on the listener, the Gateway or its class rejects the waypoint, because
    // ignoring it could drop a restriction.
    if let Some(fields) = listener
        .and_then(|listener| listener.not_understood.as_ref())
        .or(gateway.not_understood.as_ref())
        .or(class.not_understood.as_ref())
    {
        let message =
            format!("{fields}, which could restrict access: correct or remove the field").into();
        return Err(WaypointRejection {
            field: "spec",
            reason: Reason::UnsupportedValue,
            message,
        });
    }

    match listener {
        Some(listener) => Ok(listener.namespaces.clone()),
        None => reject(
            "spec.listeners",
            Reason::ListenersNotValid,
            "add a listener with protocol HBONE and port 15008",
        ),
    }
}

fn enforcing<'a>(
    policies: impl Iterator<Item = &'a TargetedPolicy> + Clone,
    graphs: &SharedGraphs,
    routes: Option<WaypointRoutes>,
) -> Arc<Waypoint> {
    let http = policies.clone().map(|policy| policy.http.clone());
    let tcp = policies.map(|policy| policy.tcp.clone());
    Arc::new(Waypoint::Own {
        http: WorkloadPolicies::sharing(http, graphs).into(),
        tcp: WorkloadPolicies::sharing(tcp, graphs).into(),
        routes,
    })
}

fn not_allowed(service: &ObjectName, gateway: &ObjectName) -> Diagnostic {
    let message = format!(
        "the waypoint {gateway} does not allow this namespace: add it to allowedRoutes of its \
         listener"
    );
    let object = ObjectRef::new(Kind::Service, service);
    Diagnostic::new(
        Severity::Error,
        object,
        "metadata.labels",
        Reason::WaypointNotAllowed,
        message,
    )
}

fn other_waypoint_required(service: &ObjectName, closes: bool) -> Diagnostic {
    let (consequence, effect) = if closes {
        (
            "fail closed instead of bypassing its waypoint",
            Effect::FORBIDDEN,
        )
    } else {
        ("bypass its waypoint", Effect::Unguarded)
    };
    let message = format!(
        "{INGRESS_USE_WAYPOINT} is only supported for working waypoints of this gateway, so Ingresses and \
         routes to this Service {consequence}: restrict them with annotations, then set the label to \
         false on the Service"
    );
    Finding::warning(Reason::IngressBypassesWaypoint, message)
        .with_effect(effect)
        .at(ObjectRef::new(Kind::Service, service), "metadata.labels")
}
