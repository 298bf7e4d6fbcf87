//! Access annotations that are not read: misspelled, misplaced, or those of another controller.

use portcullis_base::diagnostics::{Diagnostic, Effect, Reason};
use portcullis_store::annotations::misplaced;
use portcullis_store::objects::Kind;
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::gateway::ObjectKey;

use super::{Dependency, Enforcer, Gap, Inquiry};
use crate::access;

/// An empty annotation is none of these: charts write it if a guard is not wanted.
pub(super) fn is_unread_guard(diagnostic: &Diagnostic) -> bool {
    diagnostic.effect == Effect::Unguarded
        && matches!(
            diagnostic.reason,
            Reason::MisplacedAnnotation | Reason::UnknownAnnotation | Reason::UnsupportedAnnotation
        )
}

impl Inquiry<'_> {
    /// Their readers report them, so they only matter here if they close something.
    pub(super) fn of_unread_annotations(&mut self, key: &ObjectKey) -> Option<Enforcer> {
        if !self.settings.strict_guards || !self.has_unread_guard(key) {
            return None;
        }

        // The ListenerSets of a Gateway are among its targets.
        if matches!(key.0, Kind::Gateway | Kind::ListenerSet) {
            self.depend_on(Dependency::Listeners);
        }
        let targets = self.targets(key, None)?;
        (!targets.is_empty()).then_some(Enforcer::Nothing(Gap::Unread(targets)))
    }

    fn has_unread_guard(&self, key @ (kind, name): &ObjectKey) -> bool {
        let store = self.store;
        let has_one = |set: &RouteSet| set.diagnostics.iter().any(is_unread_guard);

        match kind {
            Kind::Ingress => store.routes_of(name).is_some_and(|set| has_one(set)),
            Kind::Service => store.service(name).is_some_and(|service| {
                let metadata = &service.metadata;
                let found = misplaced::on_service(name, &metadata.annotations, &metadata.labels);
                found.iter().any(is_unread_guard)
            }),
            Kind::Gateway | Kind::ListenerSet => {
                let gateway = store.gateways().gateway(name);
                let gateway = gateway.filter(|_| *kind == Kind::Gateway);
                let for_routes = gateway.and_then(|gateway| gateway.for_routes.as_ref());
                let found = access::misplaced::on_object(store, self.settings, key);
                found.iter().any(is_unread_guard)
                    || for_routes.is_some_and(|stated| has_one(&stated.annotated))
            }
            _ => {
                let route = store.gateways().route(key);
                let annotated = route.and_then(|route| route.annotated.as_deref());
                annotated.is_some_and(has_one)
            }
        }
    }
}
