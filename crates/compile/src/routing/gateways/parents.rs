//! Parents of routes: the Gateways of this controller and their ListenerSets.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::iter::once;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Effect, Reason};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_snapshot::Snapshot;
use portcullis_store::Store;
use portcullis_store::annotations::declines_spare;
use portcullis_store::objects::gateway::ListenerSpec;
use portcullis_store::objects::{Gateway, GatewayClass, ListenerSet, Metadata};
use portcullis_store::routes::RouteOwner;
use portcullis_store::routes::gateway::ObjectKey;
use portcullis_tls::policy::TlsPolicy;
use smallvec::SmallVec;

use super::addresses::{AddressPool, Placement};
use super::assessments::{ConditionResult, GatewayProblem};
use super::auth_filters::AuthServices;
use super::backend_tls::TlsPolicies;
use super::certificates::GatewayClientCertificate;
use super::conflicts;
use super::gateway_annotations::GatewayAnnotations;
use super::infrastructure::Infrastructure;
use super::listener_certificates::ListenerSelector;
use super::listeners::{CheckedListener, PortClientAuth};
use super::protocol::ListenerProtocol;
use crate::tls::certificates::RenewalGate;

pub(super) type Parents = OrdMap<ObjectKey, Arc<CheckedParent>>;

/// A Gateway or ListenerSet, with its checked listeners.
#[derive(Clone, PartialEq)]
pub(super) struct CheckedParent {
    pub object: RouteOwner,
    pub generation: i64,
    /// Whether its listeners opt out of spare certificates.
    pub declines_spare: bool,
    /// The parent itself, or the Gateway of a ListenerSet.
    pub gateway: Arc<CheckedGateway>,
    /// Whether the object itself is accepted, regardless of its listeners.
    pub accepted: ConditionResult,
    pub listeners: Vec<CheckedListener>,
    /// Positions in `listeners`, sorted by name. Most ListenerSets have one listener, for which a
    /// map would take 400 bytes.
    positions: SmallVec<usize, 1>,
}

/// The parts of a Gateway that its ListenerSets share.
#[derive(PartialEq)]
pub(super) struct CheckedGateway {
    pub spec: Arc<Gateway>,
    pub placement: Result<Placement, GatewayProblem>,
    pub infrastructure: Infrastructure,
    /// Presented to backends with a BackendTLSPolicy.
    pub client_certificate: GatewayClientCertificate,
    pub for_routes: Option<Arc<GatewayAnnotations>>,
}

impl CheckedGateway {
    /// Returns the addresses for the Gateway's status, or `None` if a load balancer determines
    /// them.
    pub fn addresses(&self) -> Option<Vec<IpAddr>> {
        match (&self.placement, &self.infrastructure) {
            // No DNS record may point to an address on which the Gateway is not served.
            (Err(_), _) | (_, Infrastructure::Unavailable(_)) => Some(Vec::new()),
            (Ok(placement), _) => placement.addresses(),
        }
    }
}

impl CheckedParent {
    pub fn gateway_name(&self) -> &ObjectName {
        &self.gateway.spec.metadata.name
    }

    pub fn position_of(&self, listener: &str) -> Option<usize> {
        let name_at = |position: &usize| self.listeners[*position].spec.name.as_str();
        let found = self
            .positions
            .binary_search_by_key(&listener, name_at)
            .ok()?;
        Some(self.positions[found])
    }

    /// Returns the earliest time at which this object's listeners can have been served.
    pub fn since(&self) -> Timestamp {
        self.object
            .age_order()
            .0
            .max(self.gateway.spec.metadata.age_order().0)
    }

    /// Returns whether a route compiles to the same result under both parents.
    pub fn has_same_routing(&self, other: &Self) -> bool {
        fn relevant(listener: &CheckedListener) -> impl PartialEq {
            (
                &listener.spec,
                &listener.sites,
                &listener.clients,
                &listener.closed_by,
                &listener.for_routes,
            )
        }

        self.gateway_name() == other.gateway_name()
            && self.since() == other.since()
            && self.gateway.client_certificate == other.gateway.client_certificate
            && self
                .listeners
                .iter()
                .map(relevant)
                .eq(other.listeners.iter().map(relevant))
    }

    /// Returns the key types of the certificates that the listeners serve.
    pub fn key_types(&self) -> impl Iterator<Item = KeyPairAlgorithm> {
        self.listeners
            .iter()
            .flat_map(|listener| listener.certificates.bindings())
            .map(|binding| binding.certificate.pair.algorithm)
    }
}

pub(super) fn check_class(class: &GatewayClass) -> ConditionResult {
    if let Some(fields) = &class.not_understood {
        let fields = format!("In the GatewayClass, {fields}");
        return Err(GatewayProblem::not_understood(
            &fields,
            "its Gateways are not served",
        ));
    }
    reject_parameters(
        class.has_parameters,
        "spec.parametersRef of the GatewayClass",
    )
}

fn reject_parameters(has_parameters: bool, field: &str) -> ConditionResult {
    if has_parameters {
        return Err(GatewayProblem::new(
            Reason::InvalidParameters,
            format!(
                "{field} is not supported: remove it. Configure the pods with settings or Helm \
                 values, and the load balancer of a Gateway with spec.infrastructure.annotations \
                 and gateway-addresses: service."
            ),
        )
        .with_effect(Effect::Ignored));
    }
    Ok(())
}

/// Checks all Gateways of this controller with their ListenerSets, and resolves their conflicts.
pub(super) fn check_all(
    gate: &RenewalGate<'_>,
    snapshot: &Snapshot,
    previous: &Parents,
) -> BTreeMap<ObjectKey, CheckedParent> {
    let store = gate.store;
    let classes = store
        .gateways()
        .classes()
        .filter(|class| class.controller == snapshot.settings.gateway_controller);
    let classes: BTreeMap<_, _> = classes
        .map(|class| (&*class.metadata.name.name, class))
        .collect();
    let gateways = store.gateways().gateways().into_iter();
    let gateways: Vec<_> = gateways
        .filter_map(|gateway| Some((gateway, *classes.get(&*gateway.class)?)))
        .collect();

    let checker = ParentChecker {
        gate,
        store,
        snapshot,
        previous,
        tls: RefCell::default(),
    };

    // A Gateway keeps its addresses. The previous compile comes first, because without a cluster
    // there is no status to remember them.
    let assigned = gateways.iter().map(|(gateway, _)| {
        let last = checker
            .previous_gateway(gateway)
            // A placement that has failed, or that has no addresses of its own, leaves nothing to
            // keep.
            .and_then(|previous| previous.placement.as_ref().ok()?.addresses());
        (
            gateway.metadata.name.clone(),
            last.unwrap_or_else(|| gateway.assigned.clone()),
        )
    });
    let mut addresses = AddressPool::new(&snapshot.settings, assigned.collect());

    let mut parents = Vec::new();
    for (gateway, class) in gateways {
        parents.extend(checker.check_gateway(gateway, class, &mut addresses));
    }
    // The older listener wins a conflict. Sorting keeps a new ListenerSet on an old Gateway from
    // taking a hostname from a Gateway that is older than the set.
    parents.sort_by_key(|(_, parent)| parent.since());

    let mut listeners: Vec<_> = parents
        .iter_mut()
        .flat_map(|(_, parent)| &mut parent.listeners)
        .collect();
    conflicts::resolve(&mut listeners);
    for listener in listeners {
        listener.finish_checks(store);
    }
    parents.into_iter().collect()
}

/// Checks one ListenerSet without regard to other listeners. Returns `None` if the set or its
/// Gateway does not exist, or if the Gateway belongs to another controller.
pub(super) fn check_set(
    gate: &RenewalGate<'_>,
    snapshot: &Snapshot,
    parents: &Parents,
    name: &ObjectName,
) -> Option<CheckedParent> {
    let store = gate.store;
    let set = store.gateways().listener_set(name)?;
    let gateway = parents.get(&(Kind::Gateway, set.parent.name.clone()))?;
    let checker = ParentChecker {
        gate,
        store,
        snapshot,
        previous: parents,
        tls: RefCell::default(),
    };
    Some(checker.check_set(set, gateway, &mut BTreeMap::new()))
}

struct ParentChecker<'a> {
    gate: &'a RenewalGate<'a>,
    store: &'a Store,
    snapshot: &'a Snapshot,
    previous: &'a Parents,
    tls: RefCell<TlsPolicies>,
}

impl ParentChecker<'_> {
    fn previous_gateway(&self, gateway: &Gateway) -> Option<&CheckedGateway> {
        let key = (Kind::Gateway, gateway.metadata.name.clone());
        Some(&self.previous.get(&key)?.gateway)
    }

    /// Checks a Gateway and its ListenerSets. Returns the Gateway, followed by the sets in order of
    /// precedence.
    fn check_gateway(
        &self,
        spec: &Arc<Gateway>,
        class: &GatewayClass,
        addresses: &mut AddressPool<'_>,
    ) -> Vec<(ObjectKey, CheckedParent)> {
        let store = self.store;
        let name = &spec.metadata.name;
        let key = (Kind::Gateway, name.clone());
        let accepted = check_class(class)
            .and(reject_parameters(
                spec.has_parameters,
                "spec.infrastructure.parametersRef",
            ))
            .and(AddressPool::check_types(spec));

        let placement = accepted.clone().and_then(|()| addresses.place(spec));
        let infrastructure = match &placement {
            Ok(placement) => Infrastructure::check(spec, placement, store, &self.snapshot.settings),
            // The Gateway has no address, so there is no load balancer to compare with.
            Err(_) => Infrastructure::AsRequested,
        };

        let client_certificate =
            GatewayClientCertificate::of(self.gate, &key, spec.client_certificate.as_ref());
        let gateway = Arc::new(CheckedGateway {
            spec: spec.clone(),
            placement,
            infrastructure,
            client_certificate,
            for_routes: self.for_routes(spec),
        });

        // The Gateway and its ListenerSets share the client certificate validation of each port.
        let mut clients = BTreeMap::new();
        let own = self.check_parent(
            (Kind::Gateway, &spec.metadata),
            spec.generation,
            &gateway,
            accepted,
            &spec.listeners,
            &mut clients,
        );
        let sets = store.gateways().sets_of(name).into_iter();
        let sets: Vec<_> = sets
            .map(|set| self.check_set(set, &own, &mut clients))
            .collect();
        once(own)
            .chain(sets)
            .map(|parent| ((parent.object.kind, parent.object.name.clone()), parent))
            .collect()
    }

    /// Compiles the Gateway's annotations for routes. An unchanged result keeps its `Arc`, because
    /// the caches of verified tokens depend on its address.
    fn for_routes(&self, gateway: &Gateway) -> Option<Arc<GatewayAnnotations>> {
        let new = GatewayAnnotations::new(
            gateway.for_routes.as_ref()?,
            self.store,
            &self.snapshot.settings,
            &self.gate.for_backends,
        );
        let previous = self
            .previous_gateway(gateway)
            .and_then(|previous| previous.for_routes.clone());
        Some(
            previous
                .filter(|previous| **previous == new)
                .unwrap_or_else(|| new.into()),
        )
    }

    /// Checks whether the Gateway `parent` accepts a ListenerSet, and then checks the set's
    /// listeners.
    fn check_set(
        &self,
        set: &ListenerSet,
        parent: &CheckedParent,
        clients: &mut BTreeMap<u16, Arc<PortClientAuth>>,
    ) -> CheckedParent {
        let own = &parent.gateway_name().namespace;
        let other = &set.metadata.name.namespace;
        let accepted = if !self
            .store
            .allows_namespace(&parent.gateway.spec.sets, own, other)
        {
            let message = "spec.allowedListeners of the Gateway excludes this namespace.";
            Err(GatewayProblem::new(Reason::NotAllowed, message).with_effect(Effect::Ignored))
        } else if parent.accepted.is_err() {
            let message = "The Gateway is not accepted.";
            Err(GatewayProblem::new(Reason::ParentNotAccepted, message)
                .with_effect(Effect::Ignored))
        } else {
            Ok(())
        };

        // A set that is not accepted has no listeners, so it takes part in no conflict.
        let listeners = if accepted.is_ok() {
            &set.listeners[..]
        } else {
            &[]
        };
        self.check_parent(
            (Kind::ListenerSet, &set.metadata),
            set.generation,
            &parent.gateway,
            accepted,
            listeners,
            clients,
        )
    }

    /// Checks each listener of a Gateway or ListenerSet, with the object's previous certificates as
    /// the fallback.
    fn check_parent(
        &self,
        (kind, metadata): (Kind, &Metadata),
        generation: i64,
        gateway: &Arc<CheckedGateway>,
        accepted: ConditionResult,
        listeners: &[Arc<ListenerSpec>],
        clients: &mut BTreeMap<u16, Arc<PortClientAuth>>,
    ) -> CheckedParent {
        #[cfg(test)]
        CHECKED.set(CHECKED.get() + 1);
        let key = (kind, metadata.name.clone());
        let mut positions: SmallVec<_, 1> = (0..listeners.len()).collect();
        positions.sort_by_key(|position| &listeners[*position].name);

        let previous = self.previous.get(&key);
        let previous = previous.map_or(&[][..], |parent| &parent.listeners);
        let previous = previous.iter().map(CheckedListener::as_previous);
        let served = ListenerSelector::new(self.gate, self.snapshot, previous)
            .with_current_listeners(listeners);
        let listeners = listeners
            .iter()
            .map(|spec| self.check_listener(&key, spec, gateway, &served, clients))
            .collect();

        CheckedParent {
            object: owner(kind, metadata),
            generation,
            // A spare is a certificate that is issued in advance as a backup. A Gateway's opt-out
            // also covers its ListenerSets.
            declines_spare: declines_spare(&metadata.annotations)
                || declines_spare(&gateway.spec.metadata.annotations),
            gateway: gateway.clone(),
            accepted,
            listeners,
            positions,
        }
    }

    /// Checks one listener's fields, certificates, filters and client certificate validation.
    /// `clients` caches the validation by port.
    fn check_listener(
        &self,
        parent: &ObjectKey,
        spec: &Arc<ListenerSpec>,
        gateway: &CheckedGateway,
        served: &ListenerSelector<'_>,
        clients: &mut BTreeMap<u16, Arc<PortClientAuth>>,
    ) -> CheckedListener {
        let Self {
            store, snapshot, ..
        } = self;
        let placement = gateway.placement.as_ref().ok();
        let mut listener = CheckedListener::new(store, &snapshot.settings, parent, spec, placement);

        // The listener fails closed if it or its Gateway has an unknown field, which could restrict
        // access.
        let gateway_fields = gateway
            .spec
            .not_understood
            .as_ref()
            .map(|fields| format!("In the Gateway, {fields}"));
        let fields = spec.not_understood.as_deref().or(gateway_fields.as_deref());
        listener.closed_by =
            fields.map(|fields| GatewayProblem::not_understood(fields, "the listener is closed"));
        // The Gateway lacks the load balancer that it describes. Its listeners fail closed but keep
        // their hostnames, so that an identical listener of a newer Gateway does not take their
        // place.
        if let Infrastructure::Unavailable(problem) = &gateway.infrastructure {
            listener.closed_by = Some(problem.clone());
        }

        listener.for_routes = gateway.for_routes.clone();
        listener.check_tls_options(&snapshot.tls);
        listener.check_certificates(served);
        if !spec.filters.is_empty() {
            let tls = &mut *self.tls.borrow_mut();
            let client_certificate = gateway.client_certificate.pair();
            let mut services = AuthServices {
                store,
                snapshot,
                tls,
                client_certificate,
            };
            listener.filters = Some(services.for_listener(parent, &spec.filters));
        }

        // The Gateway API defines `tls.frontend` only for HTTPS listeners.
        if let (Some(ListenerProtocol::Https), Some(validation)) =
            (listener.protocol, gateway.spec.frontend.of_port(spec.port))
        {
            let owner = (Kind::Gateway, gateway.spec.metadata.name.clone());
            let new =
                |tls: &TlsPolicy| Arc::new(PortClientAuth::new(store, tls, &owner, validation));
            let cached = clients.entry(spec.port);

            // The validation includes a TLS policy, so a listener with its own options cannot share
            // the port's.
            listener.clients = Some(match listener.own_policy() {
                Some(policy) => new(policy),
                None => cached.or_insert_with(|| new(&snapshot.tls)).clone(),
            });
        }
        listener
    }
}

fn owner(kind: Kind, metadata: &Metadata) -> RouteOwner {
    RouteOwner {
        kind,
        name: metadata.name.clone(),
        created: metadata.created,
    }
}

#[cfg(test)]
thread_local! {
    /// Number of parents that this thread has checked.
    pub(crate) static CHECKED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}
