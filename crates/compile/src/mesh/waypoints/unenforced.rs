//! Reports policies whose target is well-formed but has no waypoint, and routes that a waypoint
//! ignores.

use std::collections::BTreeSet;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason};
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_store::Store;
use portcullis_store::objects::{Kind, ObjectName};

use super::tokens::Authentications;
use super::{WaypointBinding, Waypoints};
use crate::mesh::policies::{CompiledPolicies, WaypointTarget, unenforced};

/// All objects with `targetRefs`: AuthorizationPolicies and RequestAuthentications.
pub(super) struct TargetedObjects<'a> {
    pub policies: &'a CompiledPolicies,
    pub authentications: &'a Authentications,
}

impl TargetedObjects<'_> {
    fn policy_targets(&self) -> impl Iterator<Item = &WaypointTarget> {
        self.policies
            .targets()
            .chain(self.authentications.targets())
    }

    /// Returns the Services among the targets.
    pub(super) fn services(&self) -> BTreeSet<ObjectName> {
        let service = |target: &WaypointTarget| {
            if let WaypointTarget::Service(name) = target {
                Some(name.clone())
            } else {
                None
            }
        };
        self.policy_targets().filter_map(service).collect()
    }

    /// Reports the policies for a Service that is missing or uses no waypoint.
    pub(super) fn unenforced_at_service(
        &self,
        store: &Store,
        service: &ObjectName,
    ) -> Vec<Diagnostic> {
        self.report_policies(&[WaypointTarget::Service(service.clone())], || match store
            .service(service)
        {
            Some(_) => format!(
                "Service {service} has no waypoint, so clients in the mesh skip the policy: name a \
                 working one in its {} label",
                super::USE_WAYPOINT
            ),
            None => format!("Service {service} does not exist: correct the target"),
        })
    }

    /// Reports the policies for a Service that has a waypoint but no ClusterIP. Node proxies
    /// recognize a Service by that address.
    pub(super) fn unenforced_at_headless(
        &self,
        store: &Store,
        settings: &Settings,
        service: &ObjectName,
    ) -> Vec<Diagnostic> {
        // Manifests usually lack the address, because the API server assigns it.
        let is_headless = settings.source == SourceKind::Kubernetes
            && store
                .service(service)
                .is_some_and(|service| service.addresses.is_empty());
        if !is_headless {
            return Vec::new();
        }

        self.report_policies(&[WaypointTarget::Service(service.clone())], || {
            format!(
                "Service {service} has no ClusterIP, so its clients bypass the waypoint: give it \
                 one"
            )
        })
    }

    /// Reports the policies for Gateways and GatewayClasses that do not exist.
    pub(super) fn unenforced_at_missing_gateways(&self, store: &Store) -> Vec<Diagnostic> {
        let gateways: BTreeSet<_> = store
            .gateways()
            .gateways()
            .into_iter()
            .map(|gateway| &gateway.metadata.name)
            .collect();
        let classes: BTreeSet<_> = store
            .gateways()
            .classes()
            .map(|class| &class.metadata.name.name)
            .collect();

        let mut found = Vec::new();
        for target in self.policy_targets().collect::<BTreeSet<_>>() {
            let missing = match target {
                WaypointTarget::Gateway(name) if !gateways.contains(name) => {
                    format!("Gateway {name}")
                }
                WaypointTarget::GatewayClass(name) if !classes.contains(name) => {
                    format!("GatewayClass {name}")
                }
                // The target exists, or is a Service. A missing Service is reported when it is
                // bound to its waypoint.
                _ => continue,
            };
            let message = || format!("{missing} does not exist: correct the target");
            found.extend(self.report_policies(std::slice::from_ref(target), message));
        }
        found
    }

    fn report_policies(
        &self,
        targets: &[WaypointTarget],
        message: impl Fn() -> String,
    ) -> Vec<Diagnostic> {
        let policies = self.policies.targeting(targets).into_keys();
        let tokens = self.authentications.targeting(targets).names().into_iter();
        let policies = policies.map(|name| (Kind::AuthorizationPolicy, name));
        let all = policies.chain(tokens.map(|name| (Kind::RequestAuthentication, name)));
        all.map(|(kind, name)| unenforced(kind, name, &message()))
            .collect()
    }
}

/// Reports the routes whose parent is one of `waypoints`, or a Service that uses one.
pub(super) fn ignored_routes(
    store: &Store,
    settings: &Settings,
    waypoints: &Waypoints,
) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    let mut report = |(kind, route): (Kind, ObjectName), parent_kind: Kind, parent: &ObjectName| {
        let message = format!(
            "waypoints do not support routes, so requests for {parent_kind} {parent} are served \
             without the rules and annotations of this one: remove that parent, and restrict \
             access with an AuthorizationPolicy"
        );
        let finding =
            Finding::warning(Reason::UnenforcedPolicy, message).with_effect(Effect::Unguarded);
        found.push(finding.at(ObjectRef::new(kind, &route), "spec.parentRefs"));
    };

    for name in waypoints.0.keys() {
        for route in store
            .gateways()
            .routes_using(&(Kind::Gateway, name.clone()))
        {
            report(route, Kind::Gateway, name);
        }
    }

    // Routes for other Services are meant for another mesh implementation.
    let is_own = |service: &ObjectName| {
        matches!(
            waypoints.binding(store, settings, service),
            WaypointBinding::Own(_)
        )
    };
    for route in store.gateways().mesh_routes() {
        if let Some(service) = route.parent_services().find(is_own) {
            report(route.key(), Kind::Service, &service);
        }
    }
    found
}
