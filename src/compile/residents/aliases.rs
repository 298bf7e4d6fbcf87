//! Aliases of hosts (`server-alias`): additional names with the same routes.
//!
//! Only the owner of a host defines its aliases, and of its route sets only the oldest one with aliases. If several
//! hosts request the same alias, the host of the oldest route set gets it, as in ingress-nginx. Whether the alias is
//! used also depends on the other claims to its name: see [`Residents`].

use std::sync::Arc;

use super::{Residents, is_solver};
use crate::annotations;
use crate::compile::classes::Classes;
use crate::compile::ownership::Ownership;
use crate::diagnostics::{Diagnostic, Severity};
use crate::names::HostPattern;
use crate::routes::RouteSet;
use crate::settings::Settings;
use crate::store::Store;

#[derive(Clone, Copy)]
pub(super) struct Aliases<'a, 'c> {
    pub store: &'a Store,
    pub classes: &'c Classes<'c>,
}

impl<'a> Aliases<'a, '_> {
    /// The host whose routes `alias` would use, with the set that requests it.
    pub fn request(self, alias: &HostPattern) -> Option<(&'a HostPattern, &'a Arc<RouteSet>)> {
        self.requesting(alias).into_iter().find_map(|set| {
            let host = set.named_hosts().into_iter().find(|host| self.decides(set, host))?;
            Some((host, set))
        })
    }

    /// Reports requests for the host of `residents` as an alias that have no effect.
    pub fn diagnose(self, residents: &Residents<'_, '_>, settings: &Settings) -> Vec<Diagnostic> {
        let alias = residents.host;
        let conflict = |set: &Arc<RouteSet>| {
            let field = annotations::field_in(set, "server-alias", settings);
            let hosts = set.named_hosts();
            // Two objects with the same alias for the same host.
            if residents.origin.is_some_and(|origin| hosts.contains(&origin)) {
                return Vec::new();
            }
            let foreign =
                |host: &&'_ HostPattern| self.oldest(host).filter(|it| !it.owner.is_beside(&set.owner));
            if let Some((host, oldest)) = hosts.first().and_then(|host| Some((*host, foreign(host)?))) {
                let consequence = format!("has no effect: add rules for {alias} instead");
                let ownership = Ownership { host, oldest: &oldest.owner };
                return ownership.report(set.object(), field, Severity::Warning, &consequence).into();
            }
            if residents.is_guest(set) {
                return residents.report(
                    set,
                    field,
                    Severity::Warning,
                    "has no effect there: remove the name",
                );
            }
            let with_rules = residents.own().find(|set| set.has_host(alias) && !is_solver(set));
            let why = match (with_rules, self.request(alias), hosts.first()) {
                (Some(other), ..) => format!("Ingress {} has rules for this host", other.name()),
                (_, Some((host, other)), _) => format!("Ingress {} uses it for host {host}", other.name()),
                (.., Some(host)) => format!("an older Ingress defines the aliases of host {host}"),
                (.., None) => "the Ingress has no rule with a host".to_owned(),
            };
            let message = format!("The alias {alias} has no effect: {why}.");
            vec![Diagnostic::new(Severity::Warning, set.object(), field, "AliasConflict", message)]
        };
        self.requesting(alias).into_iter().flat_map(conflict).collect()
    }

    /// Main route sets with this alias, the oldest first.
    fn requesting(self, alias: &HostPattern) -> Vec<&'a Arc<RouteSet>> {
        let mut requesting = self.store.routes_with_alias(alias);
        requesting.retain(|set| self.classes.serves_as_main(set));
        requesting
    }

    /// Whether the aliases of `set` apply to `host`.
    fn decides(self, set: &RouteSet, host: &HostPattern) -> bool {
        let Some(oldest) = self.oldest(host) else { return false };
        let mut aliasing = self.store.routes_aliasing(host).into_iter();
        let first = aliasing.find(|it| self.classes.serves_as_main(it) && it.owner.is_beside(&oldest.owner));
        first.is_some_and(|first| first.name() == set.name())
    }

    /// The oldest set with rules for `host`. Other claims are left out, so that aliases do not depend on aliases.
    fn oldest(self, host: &HostPattern) -> Option<&'a Arc<RouteSet>> {
        let sets = self.store.routes_for(host).into_iter().filter(|set| self.classes.serves_as_main(set));
        sets.min_by_key(|set| is_solver(set))
    }
}
