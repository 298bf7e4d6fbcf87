//! Host aliases (`server-alias`): additional names with the same routes.
//!
//! An alias that the host's owner defines has all of the host's routes. A guest's alias has only
//! the routes from the guest's namespace. In each namespace, only the oldest route set with aliases
//! defines them.
//!
//! If several hosts request the same alias, the host of the oldest route set gets it, as in
//! ingress-nginx. Whether the alias takes effect also depends on other uses of its name: see
//! [`HostIngresses`].

use std::sync::Arc;

use ahash::{HashMap, HashSet};
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_store::budget::MAX_ROUTES;
use portcullis_store::routes::effects::StatedClientAuth;
use portcullis_store::routes::guards::HostWideGuards;
use portcullis_store::routes::{PathRule, RouteSet};
use portcullis_store::{Store, annotations};

use super::HostIngresses;
use crate::routing::classes::Classes;
use crate::routing::ownership::{GuestOutcome, OwnedHost};

/// How many of a set's hosts are tried as the origin of each alias.
const MAX_ORIGINS: usize = 16;

/// The limit on alias routes for a refused set, which counts against no namespace's budget.
const MAX_REFUSED_ROUTES: usize = 50;

pub const ANNOTATION: &str = "server-alias";

#[derive(Clone, Copy)]
pub(super) struct Aliases<'a, 'c> {
    pub store: &'a Store,
    pub classes: &'c Classes<'c>,
}

impl<'a> Aliases<'a, '_> {
    /// Returns the host whose routes `alias` would use, and the set that requests it.
    pub fn request(self, alias: &HostPattern) -> Option<(&'a HostPattern, &'a Arc<RouteSet>)> {
        let mut guest_request = None;
        for set in self.requesting(alias) {
            let hosts = set.named_hosts().take(MAX_ORIGINS);
            for host in hosts.filter(|host| self.defines_aliases(set, host)) {
                if self.owns(set, host) {
                    return Some((host, set));
                }
                if guest_request.is_none() && !self.owner_precludes(alias, host) {
                    guest_request = Some((host, set));
                }
            }
        }

        // A guest gets the alias only if no other namespace uses that name, regardless of age.
        guest_request.filter(|(_, guest)| !self.is_used_by_others(alias, guest))
    }

    /// Returns whether a namespace other than the guest's has rules or a redirect for `name`.
    fn is_used_by_others(self, name: &HostPattern, guest: &RouteSet) -> bool {
        let with_rules = self.store.routes_for(name).into_iter();
        with_rules
            .chain(self.store.routes_redirecting(name))
            .any(|set| {
                self.classes.serves_as_main(set)
                    && !set.index.has_only_challenges
                    && !set.owner.shares_namespace_with(&guest.owner)
            })
    }

    /// Returns whether the namespace of `set` owns `host`.
    pub fn owns(self, set: &RouteSet, host: &HostPattern) -> bool {
        self.oldest(host)
            .is_some_and(|oldest| oldest.owner.shares_namespace_with(&set.owner))
    }

    /// Returns whether the owner of `host` requests `alias` itself, or has a host-wide guard that a
    /// guest's alias would bypass.
    fn owner_precludes(self, alias: &HostPattern, host: &HostPattern) -> bool {
        let Some(oldest) = self.oldest(host) else {
            return false;
        };
        let sets = self.store.routes_for(host).into_iter();
        let mut own = sets.filter(|set| {
            self.classes.serves_as_main(set) && set.owner.shares_namespace_with(&oldest.owner)
        });
        own.any(|set| {
            let effects = &set.host_effects;
            effects.aliases.binary_search(alias).is_ok()
                || effects.refusal.is_some()
                || effects.client_certificates != StatedClientAuth::default()
                || effects
                    .snippet
                    .as_ref()
                    .is_some_and(|snippet| !snippet.is_passive())
        })
    }

    /// Reports the ineffective requests to use the host of `ingresses` as an alias.
    pub fn diagnose(
        self,
        ingresses: &HostIngresses<'_, '_>,
        settings: &Settings,
    ) -> Vec<Diagnostic> {
        self.requesting(ingresses.host)
            .into_iter()
            .flat_map(|set| self.diagnose_request(set, ingresses, settings))
            .collect()
    }

    /// Explains why the host of `ingresses` is not the alias that `set` requests. Returns nothing
    /// if it is. `origin` is the host whose routes the alias copies, and a guest is a namespace
    /// that does not own a host.
    fn diagnose_request(
        self,
        set: &RouteSet,
        ingresses: &HostIngresses<'_, '_>,
        settings: &Settings,
    ) -> Vec<Diagnostic> {
        // The request is fulfilled, possibly because another object (`requester`) defines the same
        // alias for one of this set's hosts. That is only complete if the requester owns the
        // origin, because a guest's alias copies just its own paths.
        let origin = ingresses.origin.filter(|origin| set.has_host(origin));
        if let (Some(origin), Some(requester)) = (origin, ingresses.requester)
            && self.owns(requester, origin)
        {
            return Vec::new();
        }
        let alias = ingresses.host;
        let field = annotations::field_in(set, ANNOTATION, settings);

        // If the alias is not served for any of the set's hosts, the explanation refers to the
        // set's first host.
        let first = origin.or(set.named_hosts().next());

        // The alias copies all routes only if the set's namespace owns both the original host and
        // the alias.
        if let Some(host) = first
            && let Some(oldest) = self.oldest(host)
            && !oldest.owner.shares_namespace_with(&set.owner)
        {
            // The alias does exist for this host and belongs to the set's namespace, so it works in
            // part.
            let consequence = if origin.is_some() && !ingresses.is_guest(set) {
                format!(
                    "has only the paths of its own namespace. For the others, add the alias \
                     {alias} to one of the owner's Ingresses"
                )
            } else {
                format!("has no effect: add rules for {alias} instead")
            };
            let ownership = OwnedHost {
                host,
                oldest: &oldest.owner,
            };
            return ownership
                .report(set.object(), field, GuestOutcome::Limited, &consequence)
                .into();
        }

        // The alias is a host that another namespace owns.
        if ingresses.is_guest(set) {
            return ingresses.report(
                set,
                field,
                GuestOutcome::Limited,
                "has no effect there: remove the name",
            );
        }

        // Ownership is not the cause, so explain which rule or other alias takes precedence. ACME
        // challenges alone do not displace an alias.
        let with_rules = ingresses
            .own()
            .find(|set| set.has_host(alias) && !set.index.has_only_challenges);
        let request = self.request(alias);
        let winner = with_rules.or(request.map(|(_, other)| other));

        // The set loses the whole hostname, so its host-wide guards do not protect these requests
        // either.
        let effect = winner.map_or(Effect::Ignored, |winner| {
            set.effect_of_losing_to(winner, HostWideGuards::Lost)
        });
        let noun = set.object().noun();
        let why = match (with_rules, request, first) {
            (Some(other), ..) => format!("{} has rules for this host", other.object()),
            (_, Some((host, other)), _) => format!("{} uses it for host {host}", other.object()),
            (.., Some(host)) => format!("an older {noun} defines the aliases of host {host}"),
            (.., None) => format!("the {noun} has no rule with a host"),
        };
        let message = format!("The alias {alias} has no effect: {why}.");
        vec![
            set.warning(field, Reason::AliasConflict, message)
                .with_hosts([alias])
                .with_effect(effect),
        ]
    }

    /// Returns the non-canary route sets that request this alias, oldest first.
    fn requesting(self, alias: &HostPattern) -> Vec<&'a Arc<RouteSet>> {
        let mut requesting = self.store.routes_with_alias(alias);
        requesting.retain(|set| self.classes.serves_as_main(set));
        requesting
    }

    /// Returns whether `set` defines the aliases of `host` for its namespace.
    fn defines_aliases(self, set: &RouteSet, host: &HostPattern) -> bool {
        let mut aliasing = self.store.routes_aliasing(host).into_iter();
        let first = aliasing.find(|other| {
            self.classes.serves_as_main(other) && other.owner.shares_namespace_with(&set.owner)
        });
        first.is_some_and(|first| first.name() == set.name())
    }

    /// Returns the oldest set with rules for `host`. Aliases and redirects are ignored, so that
    /// aliases never depend on aliases.
    fn oldest(self, host: &HostPattern) -> Option<&'a Arc<RouteSet>> {
        let sets = self
            .store
            .routes_for(host)
            .into_iter()
            .filter(|set| self.classes.serves_as_main(set));
        sets.min_by_key(|set| set.index.has_only_challenges)
    }
}

/// Returns the namespaces whose rules for `origin` exceed the route limit for the aliases of
/// `requester`. `sets` are sorted oldest first. The owner comes before its guests; if it does not
/// fit, no guest does.
pub(super) fn namespaces_over_limit<'a>(
    requester: &'a RouteSet,
    origin: &HostPattern,
    sets: impl Iterator<Item = &'a Arc<RouteSet>>,
) -> HashSet<&'a str> {
    // A refused set, the fail-closed replacement for a rejected Ingress, counts against no
    // namespace's budget, so it gets a much lower limit.
    let limit = if requester.is_refused() {
        MAX_REFUSED_ROUTES
    } else {
        MAX_ROUTES
    };

    // Every alias gets a copy of the routes.
    let mut room = limit / requester.host_effects.aliases.len().max(1);

    // Sum the routes of each namespace, and stop counting once they cannot fit.
    let mut needs = vec![(&*requester.name().namespace, 0)];
    let mut positions: HashMap<_, _> = needs.iter().copied().collect();
    for set in sets {
        let namespace = &*set.name().namespace;

        // A namespace that is seen for the first time gets the next position.
        let position = *positions.entry(namespace).or_insert(needs.len());
        if position == needs.len() {
            needs.push((namespace, 0));
        }
        if let Some((_, needed)) = needs.get_mut(position) {
            let rules = set
                .rules_of(origin)
                .iter()
                .take((room + 1).saturating_sub(*needed));
            *needed += rules.map(PathRule::weight).sum::<usize>();
        }
    }

    // The first entry is the requester's namespace, which owns the alias.
    if needs.first().is_some_and(|(_, needed)| *needed > room) {
        return positions.into_keys().collect();
    }

    let mut excluded = HashSet::default();
    for (namespace, needed) in needs {
        if needed <= room {
            room -= needed;
        } else {
            excluded.insert(namespace);
        }
    }
    excluded
}

/// Reports that the routes of `set`, which is `requester` or a guest, exceed the alias limit. The
/// text is the same for all aliases, so it appears only once.
pub(super) fn too_many_routes(
    set: &RouteSet,
    requester: &RouteSet,
    origin: &HostPattern,
    settings: &Settings,
) -> Diagnostic {
    // If the requester's own paths do not fit, the aliases fail closed. Another namespace only
    // loses its paths there.
    let (field, effect, consequence) = if set.owner.shares_namespace_with(&requester.owner) {
        let consequence = "The aliases are closed: use a wildcard, or fewer aliases or paths";
        (
            annotations::field_in(set, ANNOTATION, settings),
            Effect::UNAVAILABLE,
            consequence,
        )
    } else {
        (
            "spec.rules".into(),
            Effect::Ignored,
            "The paths of this namespace are not served for the aliases: use fewer paths",
        )
    };

    let message = format!(
        "The paths of host {origin} times its {} aliases exceed the limit of {MAX_ROUTES} routes. \
         {consequence}.",
        requester.host_effects.aliases.len()
    );
    Diagnostic::new(
        Severity::Error,
        set.object(),
        field,
        Reason::TooManyAliasRoutes,
        message,
    )
    .with_effect(effect)
    .with_hosts(&*requester.host_effects.aliases)
}
