//! Waypoints: Gateways of the waypoint class, and the Services that name them in a label.
//!
//! All waypoints share the HBONE port. The destination of a tunnel determines the policies.

mod status;
mod tokens;
mod unenforced;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_settings::Settings;
use portcullis_settings::choices::Source;
use portcullis_snapshot::mesh::mesh_services::{Waypoint, WaypointRoutes};
use portcullis_snapshot::mesh::policies::{SharedGraphs, WorkloadPolicies};
use portcullis_store::objects::gateway::{AllowedNamespaces, ListenerSpec};
use portcullis_store::objects::{Gateway, GatewayClass, Kind, Metadata, ObjectName};
use portcullis_store::{Changes, Store};
pub(crate) use status::AllAssessments;
pub(crate) use tokens::Authentications;

use super::policies::{Target, TargetedPolicy};
use crate::Compiled;
use crate::report::Subject;

const USE_WAYPOINT: &str = "istio.io/use-waypoint";
const USE_WAYPOINT_NAMESPACE: &str = "istio.io/use-waypoint-namespace";
const INGRESS_USE_WAYPOINT: &str = "istio.io/ingress-use-waypoint";
const WAYPOINT_FOR: &str = "istio.io/waypoint-for";

/// Istio sends tunnels to this port of a waypoint, whatever its listeners say.
const PORT: u16 = 15008;

/// Gateways of the waypoint class.
#[derive(Clone, Default)]
pub(crate) struct Waypoints(Arc<BTreeMap<ObjectName, Candidate>>);

struct Candidate {
    gateway: Arc<Gateway>,
    /// The namespaces whose Services may use it, if it is accepted.
    namespaces: Result<AllowedNamespaces, Rejection>,
}

struct Rejection {
    field: &'static str,
    reason: Reason,
    message: Box<str>,
}

/// Waypoint requested by the labels of a Service and its namespace.
enum Binding<'a> {
    None,
    Own(&'a Gateway),
    /// A waypoint of this gateway that does not allow the namespace.
    NotAllowed(&'a ObjectName),
    Other,
}

impl Compiled {
    /// `all` is set for the first snapshot and after a change of the settings.
    pub(crate) fn compile_waypoints(&mut self, store: &Store, changes: &Changes, all: bool) {
        let settings = &self.snapshot.settings.clone();
        let all = all || changes.gateways;
        // Also those of the last snapshot, whose diagnostics may end.
        let mut targeted = BTreeSet::new();
        if all {
            self.waypoints = Waypoints::new(store, settings);
        }
        if all || changes.policies {
            let mut found = self.waypoints.diagnose();
            self.authentications = Authentications::new(store, settings, &mut found);
            found.extend(self.unenforced_at_gateways(store));
            if has_mesh_port(settings) {
                found.extend(self.unenforced_at_missing_gateways(store));
                targeted = self.targeted_services();
                let previous =
                    std::mem::replace(&mut self.targeted_services, targeted.clone().into());
                targeted.extend(previous.iter().cloned());
            }
            self.report.set(Subject::Waypoints, found);
        }
        let has_moved = settings
            .waypoint_service
            .as_ref()
            .is_some_and(|it| changes.mesh_services.contains(it));
        let assessments = (all || has_moved).then(|| self.waypoints.assessments(store, settings));
        self.assessments
            .update(&self.gateways.assessments, assessments);
        if !has_mesh_port(settings) {
            return;
        }
        let all = all || changes.policies;
        let mut services: BTreeSet<_> = changes.mesh_services.iter().chain(&targeted).collect();
        if all || !changes.namespaces.is_empty() {
            services.extend(
                store
                    .services()
                    .filter(|it| all || changes.namespaces.contains(&it.namespace)),
            );
        }
        self.bind_services(store, services);
    }

    fn bind_services(&mut self, store: &Store, services: BTreeSet<&ObjectName>) {
        let mut by_policies = BTreeMap::new();
        for service in services {
            let (waypoint, mut found) =
                match self
                    .waypoints
                    .binding(store, &self.snapshot.settings, service)
                {
                    Binding::None => (None, self.unenforced_at_service(store, service)),
                    Binding::Other => (Some(Arc::new(Waypoint::Other)), Vec::new()),
                    Binding::NotAllowed(gateway) => (
                        Some(Arc::new(Waypoint::Other)),
                        vec![not_allowed(service, gateway)],
                    ),
                    Binding::Own(gateway) => {
                        let targets = [
                            Target::Service(service.clone()),
                            Target::Gateway(gateway.metadata.name.clone()),
                            Target::GatewayClass(gateway.class.as_str().into()),
                        ];
                        let policies = self.policies.policies().targeting(&targets);
                        let tokens = self.authentications.targeting(&targets);
                        let names = (policies.keys().copied().collect::<Vec<_>>(), tokens.names());
                        let graphs = &self.policies.policies().targeted_graphs;
                        let waypoint = by_policies.entry(names).or_insert_with(|| {
                            let routes = self.snapshot.mesh_services.routes.as_ref();
                            enforcing(
                                &policies,
                                graphs,
                                routes.and_then(|usual| tokens.routes(usual)),
                            )
                        });
                        let found = policies.values().flat_map(|it| it.diagnostics.clone());
                        (
                            Some(waypoint.clone()),
                            found.chain(tokens.diagnose(service)).collect(),
                        )
                    }
                };
            if self.snapshot.settings.hbone_port.is_some() {
                found.extend(super::mesh_services::diagnose(store, service));
            }
            let closed = &mut self.snapshot.workloads.waypoint_only;
            if waypoint.as_ref().is_some_and(|it| it.may_deny())
                && ingress_uses_waypoint(store, service)
            {
                closed.insert(service.clone(), ());
                found.push(closed_to_routes(service));
            } else if closed.get(service).is_some() {
                closed.remove(service);
            }
            self.report
                .set(Subject::MeshService(service.clone()), found);
            // Any write to the map makes the workers check all open exchanges again.
            let bound = &mut self.snapshot.workloads.waypoints;
            match (bound.get(service), waypoint) {
                (None, None) => {}
                (Some(before), Some(after)) if before.is_same(&after) => {}
                (_, Some(after)) => _ = bound.insert(service.clone(), after),
                (_, None) => _ = bound.remove(service),
            }
        }
    }
}

impl Waypoints {
    fn new(store: &Store, settings: &Settings) -> Self {
        let candidate = |gateway: &Arc<Gateway>| {
            let class = classes(store, settings)
                .find(|class| *class.metadata.name.name == gateway.class)?;
            let namespaces = accept(gateway, class, settings);
            Some((
                gateway.metadata.name.clone(),
                Candidate {
                    gateway: gateway.clone(),
                    namespaces,
                },
            ))
        };
        Self(Arc::new(
            store
                .gateways()
                .gateways()
                .into_iter()
                .filter_map(candidate)
                .collect(),
        ))
    }

    fn diagnose(&self) -> Vec<Diagnostic> {
        let diagnose = |(name, candidate): (_, &Candidate)| {
            let Rejection { field, message, .. } = candidate.namespaces.as_ref().err()?;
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

    fn binding(&self, store: &Store, settings: &Settings, name: &ObjectName) -> Binding<'_> {
        let Some(service) = store.service(name) else {
            return Binding::None;
        };
        let namespace = store
            .namespace(&name.namespace)
            .map(|namespace| &namespace.metadata);
        let wanted = match [Some(&service.metadata), namespace]
            .into_iter()
            .flatten()
            .find_map(|it| named_by(it, name))
        {
            Some(wanted) if &*wanted.name != "none" => wanted,
            // A namespace that cannot be read may have the label.
            None if namespace.is_none() && settings.source == Source::Kubernetes => {
                return Binding::Other;
            }
            _ => return Binding::None,
        };
        let Some(Candidate {
            gateway,
            namespaces: Ok(allowed),
        }) = self.0.get(&wanted)
        else {
            return Binding::Other;
        };
        let is_allowed = store.allows_namespace(allowed, &wanted.namespace, &name.namespace);
        if is_allowed {
            Binding::Own(gateway)
        } else {
            Binding::NotAllowed(&gateway.metadata.name)
        }
    }
}

pub(crate) fn has_mesh_port(settings: &Settings) -> bool {
    settings.mesh_port.or(settings.hbone_port).is_some()
}

/// The label of the Service takes precedence over that of its namespace.
fn ingress_uses_waypoint(store: &Store, service: &ObjectName) -> bool {
    let namespace = store.namespace(&service.namespace).map(|it| &it.metadata);
    let labelled = [store.service(service).map(|it| &it.metadata), namespace];
    let value = labelled
        .into_iter()
        .flatten()
        .find_map(|it| it.labels.get(INGRESS_USE_WAYPOINT));
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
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

fn accept(
    gateway: &Gateway,
    class: &GatewayClass,
    settings: &Settings,
) -> Result<AllowedNamespaces, Rejection> {
    let reject = |field, reason, message: &str| {
        Err(Rejection {
            field,
            reason,
            message: message.into(),
        })
    };
    let traffic = [&gateway.metadata, &class.metadata]
        .into_iter()
        .find_map(|it| it.labels.get(WAYPOINT_FOR));
    if settings.hbone_port.is_none() {
        return reject(
            "spec.gatewayClassName",
            Reason::Invalid,
            "the gateway has no HBONE port: set hbone-port",
        );
    }
    if traffic.is_some_and(|traffic| traffic != "service") {
        let message =
            "only waypoints for Services are supported: set istio.io/waypoint-for to service";
        return reject("metadata.labels", Reason::Invalid, message);
    }
    let listener = gateway.listeners.iter().find(|listener| is_hbone(listener));
    if let Some(fields) = listener
        .and_then(|it| it.not_understood.as_ref())
        .or(gateway.not_understood.as_ref())
        .or(class.not_understood.as_ref())
    {
        let message =
            format!("{fields}, which could restrict access: correct or remove the field").into();
        return Err(Rejection {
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

/// The waypoint in the labels of `service` or of its namespace.
fn named_by(labelled: &Metadata, service: &ObjectName) -> Option<ObjectName> {
    let name = labelled.labels.get(USE_WAYPOINT)?;
    let namespace = labelled
        .labels
        .get(USE_WAYPOINT_NAMESPACE)
        .map_or(&*service.namespace, String::as_str);
    Some(ObjectName::new(namespace, name.as_str()))
}

fn enforcing(
    policies: &BTreeMap<&ObjectName, &TargetedPolicy>,
    graphs: &SharedGraphs,
    routes: Option<WaypointRoutes>,
) -> Arc<Waypoint> {
    Arc::new(Waypoint::Own {
        http: WorkloadPolicies::sharing(
            policies.values().map(|policy| policy.http.clone()),
            graphs,
        )
        .into(),
        tcp: WorkloadPolicies::sharing(policies.values().map(|policy| policy.tcp.clone()), graphs)
            .into(),
        routes,
    })
}

fn not_allowed(service: &ObjectName, gateway: &ObjectName) -> Diagnostic {
    let message = format!(
        "the waypoint {gateway} does not allow this namespace: add it to allowedRoutes of its listener"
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

fn closed_to_routes(service: &ObjectName) -> Diagnostic {
    let message = format!(
        "{INGRESS_USE_WAYPOINT} is not supported, so Ingresses and routes to this Service get 403 instead of \
         bypassing its waypoint: restrict them with annotations, then set the label to false on the Service"
    );
    let object = ObjectRef::new(Kind::Service, service);
    Diagnostic::new(
        Severity::Warning,
        object,
        "metadata.labels",
        Reason::IngressBypassesWaypoint,
        message,
    )
}
