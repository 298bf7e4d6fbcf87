//! Access annotations that are ignored because they are misspelled, empty, misplaced or meant for
//! another controller.

use portcullis_base::diagnostics::{Diagnostic, Effect, Reason};
use portcullis_settings::Settings;
use portcullis_store::annotations::{OWN_PREFIX, misplaced};
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::gateway::ObjectKey;

use super::{Dependency, EnforcementCheck, UnenforcedGuard};
use crate::access;
use crate::access::fail_closed::GuardTarget;

/// Returns whether `diagnostic` is about such an annotation.
pub(super) fn is_unread_guard(diagnostic: &Diagnostic) -> bool {
    let is_mistake = match diagnostic.reason {
        Reason::MisplacedAnnotation
        | Reason::UnknownAnnotation
        | Reason::UnsupportedAnnotation
        | Reason::IncompleteAnnotation => true,
        // Charts for ingress-nginx write an empty annotation when no guard is wanted.
        Reason::EmptyAnnotation => key_of(diagnostic).starts_with(OWN_PREFIX),
        _ => false,
    };
    is_mistake && diagnostic.effect == Effect::Unguarded
}

/// Returns whether `diagnostic` is about such an annotation, and its routes must fail closed.
fn closes_routes(diagnostic: &Diagnostic, settings: &Settings) -> bool {
    if !is_unread_guard(diagnostic) {
        return false;
    }

    let key = key_of(diagnostic);
    if misplaced::is_of_other_controller(key, &settings.annotations_prefix) {
        return settings.has_strict_foreign_guards();
    }
    let is_missing = matches!(
        diagnostic.reason,
        Reason::EmptyAnnotation | Reason::IncompleteAnnotation
    );
    !is_missing || !is_supplied_by_setting(key, settings)
}

/// Returns whether a setting supplies what the annotation `key` lacks.
fn is_supplied_by_setting(key: &str, settings: &Settings) -> bool {
    match key.rsplit('/').next().unwrap_or_default() {
        "allowlist-source-range" | "whitelist-source-range" => {
            !settings.whitelist_source_range.is_empty()
        }
        "denylist-source-range" => !settings.denylist_source_range.is_empty(),
        "auth-url" | "auth-signin" => settings.global_auth_url.is_some(),
        "ssl-protocols" => true,
        _ => false,
    }
}

/// Returns the key of the annotation or label, which the field has in brackets.
fn key_of(diagnostic: &Diagnostic) -> &str {
    let key = diagnostic.field.split(['[', ']']).nth(1);
    key.unwrap_or_default().trim_matches('"')
}

impl EnforcementCheck<'_> {
    /// Returns the requests that fail closed because the object has an ignored access annotation.
    /// The annotation parser already reports it, so it only matters here with `strict-guards`.
    pub(super) fn check_unread_annotations(&mut self, key: &ObjectKey) -> Option<UnenforcedGuard> {
        if !self.settings.has_strict_guards() || !self.has_unread_guard(key) {
            return None;
        }

        // A Gateway's targets include the listeners of its ListenerSets.
        if matches!(key.0, Kind::Gateway | Kind::ListenerSet) {
            self.depend_on(Dependency::Listeners);
        }
        let mut targets = self.targets(key, None)?;

        // A route that repeats the Service's guard in its own annotations already enforces it.
        targets.retain(|target| {
            let GuardTarget::Backend(user, service, _) = target else {
                return true;
            };
            self.depend_on(Dependency::Object(user.clone()));
            self.has_guard_beyond(service, self.annotations_of(user))
        });
        let warning = None;
        (!targets.is_empty()).then_some(UnenforcedGuard { warning, targets })
    }

    fn annotations_of(&self, key @ (kind, name): &ObjectKey) -> Option<&RouteSet> {
        match kind {
            Kind::Ingress => self.store.routes_of(name).map(|set| &**set),
            _ => self.store.gateways().route(key)?.annotated.as_deref(),
        }
    }

    /// Returns whether the Service has a guard that `user`, an Ingress or route that uses it, does
    /// not repeat.
    fn has_guard_beyond(&self, name: &ObjectName, user: Option<&RouteSet>) -> bool {
        let Some(service) = self.store.service(name) else {
            return false;
        };
        let mut annotations = service.metadata.annotations.clone();
        annotations.retain(|key, text| !user.is_some_and(|set| set.repeats_guard(key, text)));
        let found = misplaced::on_service(name, &annotations, &service.metadata.labels);
        self.has_closing(&found)
    }

    fn has_closing(&self, found: &[Diagnostic]) -> bool {
        found.iter().any(|it| closes_routes(it, self.settings))
    }

    fn has_unread_guard(&self, key @ (kind, name): &ObjectKey) -> bool {
        let store = self.store;
        let has_one = |set: &RouteSet| self.has_closing(&set.diagnostics);

        match kind {
            Kind::Service => self.has_guard_beyond(name, None),
            Kind::Gateway | Kind::ListenerSet => {
                let gateway = store.gateways().gateway(name);
                let gateway = gateway.filter(|_| *kind == Kind::Gateway);
                let for_routes = gateway.and_then(|gateway| gateway.for_routes.as_ref());
                let found = access::misplaced::on_object(store, self.settings, key);
                self.has_closing(&found)
                    || for_routes.is_some_and(|stated| has_one(&stated.annotated))
            }
            _ => self.annotations_of(key).is_some_and(has_one),
        }
    }
}
