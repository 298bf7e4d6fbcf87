//! Policies that attach to objects: policies for other implementations, and mesh policies, which
//! only a waypoint enforces.

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason};
use portcullis_store::annotations::REPLACED;
use portcullis_store::objects::foreign_policy::kinds::{self, ISTIO_GROUP};
use portcullis_store::objects::foreign_policy::{
    ForeignPolicy, ForeignPolicyTarget, PolicyPurpose, TargetSelection,
};
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::objects::{
    AuthorizationPolicy, Kind, ObjectName, PolicyAction, PolicyRule, ServicePortRef,
};
use portcullis_store::routes::gateway::ObjectKey;

use super::{Dependency, EnforcementCheck, UnenforcedGuard};
use crate::access::fail_closed::GuardTarget;
use crate::mesh::waypoint_labels::{INGRESS_USE_WAYPOINT, ingress_uses_waypoint};
use crate::mesh::waypoints::has_waypoint;

impl EnforcementCheck<'_> {
    /// Returns one unenforced guard for each served target of a policy for another implementation.
    /// A guard's `targets` are the requests that fail closed under `strict-guards`; without any, it
    /// is only reported.
    pub(super) fn check_foreign_policy(&mut self, name: &ObjectName) -> Vec<UnenforcedGuard> {
        // A deleted policy leaves nothing to enforce.
        let Some(policy) = self.store.foreign_policy(name) else {
            return Vec::new();
        };

        // The policy is marked as replaced, or has no effect on requests.
        if policy.purpose == PolicyPurpose::None {
            return Vec::new();
        }

        // Istio's policies follow the mesh's rules, even if they are stored as foreign policies. An
        // Istio kind that the gateway does not implement is treated like any other foreign policy.
        if &*policy.group == ISTIO_GROUP
            && let Some(kind) = kinds::istio_kind(&policy.kind)
        {
            return self.check_mesh_policy(&ObjectRef::new(kind, &policy.name), &policy.targets);
        }

        let mut gaps = Vec::new();
        for reference in &policy.targets {
            for (object, mut targets) in self.served(reference) {
                // A policy's author must not be able to close what another namespace serves, and a
                // GatewayClass stands for Gateways in all namespaces. A policy that only tunes
                // timeouts or limits the rate hides no backend, so it closes nothing either.
                let is_local = reference.namespace == policy.name.namespace
                    && &*reference.kind != Kind::GatewayClass.as_str();
                if !is_local || policy.purpose != PolicyPurpose::Guard {
                    targets.clear();
                }
                let warning = self.with_hosts(foreign_policy_warning(policy, object), &targets);
                gaps.push(UnenforcedGuard::new(warning, targets));
            }
        }

        // A `shared` source is a cluster, where a policy without a served target belongs to another
        // controller. No other controller reads a manifest folder, so there the policy is reported
        // anyway: its targets may be about to move here.
        if gaps.is_empty()
            && !self.settings.source.capabilities().shared
            && let Some(warning) = policy.warning()
        {
            gaps.push(UnenforcedGuard::new(warning, Vec::new()));
        }
        gaps
    }

    /// Checks all AuthorizationPolicies and RequestAuthentications, except the ones that are marked
    /// as replaced.
    pub(super) fn check_mesh_policies(&mut self) -> Vec<UnenforcedGuard> {
        let store = self.store;
        let mut stated = Vec::new();
        let mut unbound = Vec::new();
        for policy in store.authorization_policies().active() {
            // These policies deny nothing, so they are not guards.
            if policy.dry_run || policy.action == PolicyAction::Audit {
                continue;
            }
            unbound.extend(self.check_rules_for_visitors(policy));

            let mut targets = references(policy.targets.as_deref().unwrap_or_default());
            let label = |key: &str| policy.selector.get(key).map(String::as_str);
            let namespace = &policy.metadata.name.namespace;
            targets.extend(ForeignPolicyTarget::of_selector(namespace, label));
            stated.push((Kind::AuthorizationPolicy, &policy.metadata, targets));
        }
        for policy in store.request_authentications().active() {
            let targets = references(&policy.targets);
            stated.push((Kind::RequestAuthentication, &policy.metadata, targets));
        }

        let mut gaps = unbound;
        for (kind, metadata, targets) in stated {
            if !metadata.is_replaced() {
                let policy = ObjectRef::new(kind, &metadata.name);
                gaps.extend(self.check_mesh_policy(&policy, &targets));
            }
        }
        gaps
    }

    /// Warns about each targeted Service whose routes skip a rule that could apply to visitors. As in
    /// Istio, such rules are for the clients of the waypoint, so nothing fails closed.
    fn check_rules_for_visitors(&mut self, policy: &AuthorizationPolicy) -> Vec<UnenforcedGuard> {
        let name = &policy.metadata.name;
        let mut rules = policy.rules.iter();
        if policy.action == PolicyAction::Allow
            || policy.metadata.is_replaced()
            || !rules.any(PolicyRule::reads_token_or_remote_ip)
        {
            return Vec::new();
        }

        let mut gaps = Vec::new();
        for target in policy.targets.iter().flatten() {
            let service = &target.name;
            if &*target.kind != Kind::Service.as_str() || service.namespace != name.namespace {
                continue;
            }

            let key = (Kind::Service, service.clone());
            self.depend_on(Dependency::Object(key.clone()));
            self.depend_on(Dependency::Listeners);
            if ingress_uses_waypoint(self.store, service).is_none()
                && has_waypoint(self.store, self.settings, service)
                && let Some(targets) = self.targets(&key, None)
            {
                let message = format!(
                    "Rules on tokens and remote addresses do not apply to the routes to Service \
                     {service}: label it with {INGRESS_USE_WAYPOINT}=true, or exempt the routes with \
                     the value false."
                );
                let warning = Finding::warning(Reason::UnenforcedPolicy, message)
                    .with_effect(Effect::Unguarded)
                    .at(
                        ObjectRef::new(Kind::AuthorizationPolicy, name),
                        "spec.targetRefs",
                    );
                gaps.push(UnenforcedGuard::new(
                    self.with_hosts(warning, &targets),
                    Vec::new(),
                ));
            }
        }
        gaps
    }

    /// Returns one unenforced guard for each target that this gateway serves as an ordinary
    /// gateway. Only waypoints enforce mesh policies. A guard's `targets` are the requests that
    /// fail closed under `strict-guards`; without any, it is only reported.
    fn check_mesh_policy(
        &mut self,
        policy: &ObjectRef,
        stated: &[ForeignPolicyTarget],
    ) -> Vec<UnenforcedGuard> {
        let mut gaps = Vec::new();
        for reference in stated {
            // The Service's waypoint enforces the policy.
            if &*reference.kind == Kind::Service.as_str() {
                continue;
            }

            // A policy can only close requests in its own namespace. A GatewayClass has none, so
            // only a policy in the mesh's root namespace can target it.
            let scope = if &*reference.kind == Kind::GatewayClass.as_str() {
                &*self.settings.mesh_root_namespace
            } else {
                &*reference.namespace
            };
            let is_local = *scope == *policy.namespace;

            for (object, mut targets) in self.served(reference) {
                if !is_local {
                    targets.clear();
                }
                let message = format!(
                    "{object} is not a waypoint, so the policy is not enforced for its routes. \
                     Set annotations that do the same (docs/gateway-api.md), then remove the \
                     target or annotate the policy with {REPLACED}: \"true\"."
                );
                let warning = Finding::warning(Reason::UnenforcedPolicy, message)
                    .with_effect(Effect::Unguarded)
                    .at(policy.clone(), "spec.targetRefs");
                gaps.push(UnenforcedGuard::new(warning, targets));
            }
        }
        gaps
    }

    /// Returns the objects in `reference` that this gateway serves, each with the requests that it
    /// covers.
    fn served(&mut self, reference: &ForeignPolicyTarget) -> Vec<(ObjectRef, Vec<GuardTarget>)> {
        let is_meant = |kind: &Kind| kind.as_str().eq_ignore_ascii_case(&reference.kind);
        let Some(kind) = Kind::with_api().find(is_meant) else {
            return Vec::new();
        };

        let mut served = Vec::new();
        for key in self.selected(kind, reference) {
            if let Some(targets) = self.targets(&key, reference.section.as_deref()) {
                served.push((ObjectRef::new(key.0, &key.1), targets));
            }
        }
        served
    }

    /// Returns the objects that `reference` selects, and records the dependencies. A GatewayClass
    /// stands for its Gateways, and a label selector can only select Gateways or routes.
    fn selected(&mut self, kind: Kind, reference: &ForeignPolicyTarget) -> Vec<ObjectKey> {
        let namespace = &reference.namespace;
        let objects = self.store.gateways();

        // The listeners of these kinds are compiled together, so any change to a listener can
        // change the result.
        if matches!(kind, Kind::GatewayClass | Kind::Gateway | Kind::ListenerSet) {
            self.depend_on(Dependency::Listeners);
        }

        match &reference.objects {
            TargetSelection::Named(class) if kind == Kind::GatewayClass => {
                let gateways = objects.gateways().into_iter();
                let of_class = gateways.filter(|gateway| *gateway.class == **class);
                of_class
                    .map(|gateway| (Kind::Gateway, gateway.metadata.name.clone()))
                    .collect()
            }
            TargetSelection::Named(name) => {
                let key = (kind, ObjectName::new(namespace.clone(), &**name));
                self.depend_on(Dependency::Object(key.clone()));
                vec![key]
            }
            TargetSelection::Labelled(selector) if kind == Kind::Gateway => {
                let all = objects.gateways().into_iter().map(|it| &it.metadata);
                all.filter(|gateway| gateway.name.namespace == *namespace)
                    .filter(|gateway| selector.iter().all(|it| it.selects(&gateway.labels)))
                    .map(|gateway| (kind, gateway.name.clone()))
                    .collect()
            }
            TargetSelection::Labelled(selector) => {
                self.depend_on(Dependency::Routes(namespace.clone()));
                let labels = |key| self.store.labels_of_route(key);
                let routes = self.gateways.attached_routes(kind, namespace);
                routes
                    .filter(|key| selector.iter().all(|it| it.selects(&labels(key))))
                    .cloned()
                    .collect()
            }
        }
    }

    /// Returns the requests that an object or its `section` covers, or `None` if the gateway does
    /// not serve the object. The list is empty if there is no such section, or if nothing could
    /// fail closed.
    pub(super) fn targets(
        &self,
        key: &ObjectKey,
        section: Option<&str>,
    ) -> Option<Vec<GuardTarget>> {
        let (kind, name) = key;
        match kind {
            Kind::Gateway | Kind::ListenerSet => {
                let listeners = self.gateways.listeners_of(self.store, key)?.into_iter();
                let selected = listeners.filter(|(parent, listener)| {
                    // A section names one of the object's own listeners, never one in its
                    // ListenerSets.
                    section.is_none_or(|name| *parent == key && listener.name == name)
                });
                let targets = selected.map(|(parent, it)| {
                    GuardTarget::Listener(parent.clone(), it.name.as_str().into())
                });
                Some(targets.collect())
            }
            Kind::Service => {
                let mut targets = self.ingress_backends(name, section);
                targets.extend(self.route_backends(name, section));

                // A Service only counts as served if an Ingress or a route uses it.
                (!targets.is_empty()).then_some(targets)
            }
            Kind::Ingress => {
                let set = self.store.routes_of(name)?;
                // A canary's requests belong to its main Ingress, so the canary has none that could
                // fail closed.
                let target = (!set.is_canary()).then(|| GuardTarget::Rules(key.clone(), None));
                self.classes.serves(set).then(|| Vec::from_iter(target))
            }
            // Any other kind is a route, whose sections are its named rules.
            _ => {
                let route = self.store.gateways().route(key)?;
                let mut names = route.rules.iter().map(|rule| rule.name.as_deref());
                let exists = section.is_none() || names.any(|name| name == section);
                let target =
                    exists.then(|| GuardTarget::Rules(key.clone(), section.map(Box::from)));
                self.gateways
                    .is_attached(key)
                    .then(|| Vec::from_iter(target))
            }
        }
    }

    /// Returns the backends of served Ingresses that use a Service, or its port named `section`.
    pub(super) fn ingress_backends(
        &self,
        service: &ObjectName,
        section: Option<&str>,
    ) -> Vec<GuardTarget> {
        let mut targets = Vec::new();
        for cluster in self.store.ingress_backends_of(service) {
            if !self.is_port(service, &cluster.port, section) {
                continue;
            }
            for set in self.store.routes_to(cluster) {
                let is_backend = set
                    .backends()
                    .any(|it| it.service == *service && it.port == cluster.port);
                if is_backend && self.classes.serves_as_main(set) {
                    let key = (Kind::Ingress, set.name().clone());
                    targets.push(GuardTarget::Backend(
                        key,
                        service.clone(),
                        cluster.port.clone(),
                    ));
                }
            }
        }
        targets
    }

    /// Like [`Self::ingress_backends`], but for attached routes.
    fn route_backends(&self, service: &ObjectName, section: Option<&str>) -> Vec<GuardTarget> {
        let objects = self.store.gateways();
        let keys = objects.routes_using(&(Kind::Service, service.clone()));
        let attached = keys.iter().filter(|key| self.gateways.is_attached(key));

        let mut targets = Vec::new();
        for route in attached.filter_map(|key| objects.route(key)) {
            let backends = route.rules.iter().flat_map(|rule| &rule.backends);
            for cluster in backends.filter_map(|backend| backend.cluster()) {
                if cluster.service == *service && self.is_port(service, &cluster.port, section) {
                    targets.push(GuardTarget::Backend(
                        route.key(),
                        cluster.service,
                        cluster.port,
                    ));
                }
            }
        }
        targets
    }

    fn is_port(&self, service: &ObjectName, port: &ServicePortRef, section: Option<&str>) -> bool {
        if section.is_none() {
            return true;
        }
        let ports = self.store.service(service).map_or(&[][..], |it| &it.ports);
        let mut named = ports.iter().filter(|it| it.name.as_deref() == section);
        match port {
            ServicePortRef::Number(number) => named.any(|it| it.port == *number),
            ServicePortRef::Name(name) => Some(&**name) == section,
            ServicePortRef::First => ports
                .first()
                .is_some_and(|it| it.name.as_deref() == section),
        }
    }

    /// Adds the hosts that use a Service to `diagnostic`. The report finds the hosts of other
    /// objects by itself.
    pub(super) fn with_hosts(
        &self,
        mut diagnostic: Diagnostic,
        targets: &[GuardTarget],
    ) -> Diagnostic {
        let backends = targets
            .iter()
            .filter(|it| matches!(it, GuardTarget::Backend(..)));
        diagnostic.set_hosts(backends.flat_map(|it| it.hosts(self.store, self.gateways)));
        diagnostic
    }
}

fn references(targets: &[Referent]) -> Vec<ForeignPolicyTarget> {
    let reference = |target: &Referent| ForeignPolicyTarget {
        kind: target.kind.clone(),
        namespace: Arc::clone(&target.name.namespace),
        objects: TargetSelection::Named((*target.name.name).into()),
        section: None,
    };
    targets.iter().map(reference).collect()
}

/// Builds the warning about a foreign policy. It is reported on the target, because the target has
/// the hosts and users look for Events there.
fn foreign_policy_warning(policy: &ForeignPolicy, target: ObjectRef) -> Diagnostic {
    let (effect, advice) = match policy.purpose {
        PolicyPurpose::Guard => (Effect::Unguarded, "It may restrict access: set"),
        PolicyPurpose::RateLimit => (Effect::Unguarded, "It limits the request rate: set"),
        PolicyPurpose::Tuning | PolicyPurpose::None => {
            (Effect::Ignored, "It restricts nothing. If needed, set")
        }
    };
    let message = format!(
        "{} belongs to another implementation and is not enforced for {} {}. {advice} annotations \
         that do the same (docs/gateway-api.md), then delete the policy or annotate it with \
         {REPLACED}: \"true\".",
        policy.title(),
        target.kind,
        target.name,
    );
    Finding::warning(Reason::UnenforcedPolicy, message)
        .with_effect(effect)
        .at(target, "")
}
