//! Reports access annotations on Gateways, ListenerSets, classes and Namespaces.

use portcullis_base::diagnostics::ObjectRef;
use portcullis_settings::Settings;
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::{Changes, Store};

use crate::report::Subject;
use crate::{Compiled, Scope};

impl Compiled {
    pub(crate) fn report_misplaced(&mut self, store: &Store, changes: &Changes, scope: &Scope) {
        // A Gateway, its class or the settings can move objects to another controller.
        let moved = (scope.gateways || changes.gateways).then(|| store.misplaced().keys());
        let settings = &self.snapshot.settings;
        for key @ (kind, name) in changes.misplaced.iter().chain(moved.into_iter().flatten()) {
            let is_reported =
                !settings.source.capabilities().shared || is_ours(store, settings, *kind, name);
            let mut found = store
                .misplaced()
                .get(key)
                .filter(|_| is_reported)
                .cloned()
                .unwrap_or_default();
            if *kind == Kind::Gateway && applies_annotations(store, settings, name) {
                found.retain(|it| !it.field.starts_with("metadata"));
            }
            self.report
                .set(Subject::Misplaced(ObjectRef::new(*kind, name)), found);
        }
    }
}

/// Those of a waypoint never apply.
fn applies_annotations(store: &Store, settings: &Settings, gateway: &ObjectName) -> bool {
    let gateway = store
        .gateways()
        .gateway(gateway)
        .filter(|it| it.for_routes.is_some());
    let class = gateway.and_then(|it| store.gateways().class(&it.class));
    class.is_some_and(|class| class.controller == settings.gateway_controller)
}

/// Another controller may read the annotations of its objects.
fn is_ours(store: &Store, settings: &Settings, kind: Kind, name: &ObjectName) -> bool {
    let objects = store.gateways();
    let has_class = |name: &str| {
        let controller = objects.class(name).map(|class| &class.controller);
        controller.is_some_and(|it| {
            *it == settings.gateway_controller || *it == settings.waypoint_controller
        })
    };
    let has_gateway = |name| {
        objects
            .gateway(name)
            .is_some_and(|gateway| has_class(&gateway.class))
    };
    match kind {
        Kind::GatewayClass => has_class(&name.name),
        Kind::Gateway => has_gateway(name),
        Kind::ListenerSet => objects
            .listener_set(name)
            .is_some_and(|set| has_gateway(&set.parent.name)),
        Kind::IngressClass => store
            .ingress_class(&name.name)
            .is_some_and(|class| class.controller == settings.controller_class),
        _ => true,
    }
}
