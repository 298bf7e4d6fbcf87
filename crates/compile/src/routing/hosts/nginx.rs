//! Path semantics of ingress-nginx. Most apply only with `ingress-nginx-behavior`.

use std::sync::Arc;

use http::StatusCode;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snapshot::routing::redirects::{LocationTemplate, Redirect};
use portcullis_store::routes::effects::PathSyntax;
use portcullis_store::routes::{PathRule, PathType, RouteSet};

use super::IngressHostCompiler;
use super::assignments::{PathAction, PathAssignment, PathAssignments};
use crate::routing::host_ingresses::HostIngresses;
use crate::routing::host_wide::HostWide;

impl<'a> IngressHostCompiler<'a> {
    pub(super) fn is_nginx(&self) -> bool {
        self.settings.is_nginx()
    }

    /// Returns whether a slash is appended to the rule's path before it is compared with
    /// `rewrite-target`.
    pub(super) fn adds_slash(&self, set: &RouteSet, rule: &PathRule) -> bool {
        self.is_nginx()
            && rule.path_type == PathType::Prefix
            && !rule.path.ends_with('/')
            && set.host_effects.paths == PathSyntax::Plain
    }

    /// Returns the set whose annotations apply to paths without a rule: the owner's oldest set.
    /// Sets with only ACME challenges come last.
    ///
    /// Without `ingress-nginx-behavior`, that set counts only if it redirects the host
    /// through a rule without paths.
    pub(super) fn covering_set(
        &self,
        ingresses: &HostIngresses<'a, '_>,
        assignments: &PathAssignments<'a>,
    ) -> Option<&'a Arc<RouteSet>> {
        if !has_free_paths(ingresses, assignments) {
            return None;
        }

        let oldest = ingresses
            .own()
            .min_by_key(|set| set.index.has_only_challenges)?;
        let redirects_host = ingresses.rules_of(oldest).is_empty() && oldest.may_redirect();
        (self.is_nginx() || redirects_host).then_some(oldest)
    }

    /// Returns the guest whose `server-snippet` gets the paths without a rule, if the owner has no
    /// use for them. That is safe because a rule for `/` would give the guest the same requests. A
    /// guest is an Ingress outside the namespace that owns the host.
    pub(super) fn covering_guest(
        &mut self,
        ingresses: &HostIngresses<'a, '_>,
        assignments: &PathAssignments<'a>,
        options: &HostWide,
    ) -> Option<&'a Arc<RouteSet>> {
        let guest = ingresses
            .sets
            .iter()
            .copied()
            .find(|set| options.serves_by_snippet(set))?;
        // A text or regular expression rule for `/` already matches every path.
        let has_root = [PathMatch::Text, PathMatch::Pattern]
            .into_iter()
            .any(|kind| assignments.contains_key(&(kind, "/".into())));
        // No paths are free if there is a prefix rule for `/`, or if these are the rules without a
        // host. A guest with a `refusal` fails closed, so its snippet must not serve anything.
        if has_root
            || !has_free_paths(ingresses, assignments)
            || self.policies.of(&guest.effects).refusal.is_some()
        {
            return None;
        }

        // The owner uses the unmatched paths if it redirects, replaces errors or restricts access
        // there, or if it has a rule without paths, which is meant for the whole host.
        let is_used_by_owner = ingresses.own().any(|own| {
            own.may_redirect()
                || ingresses.rules_of(own).is_empty()
                || own.effects.errors.statuses.is_some()
                || self.policies.of(&own.effects).restricts_access
        });
        (!is_used_by_owner).then_some(guest)
    }

    /// Adds a redirect from `/docs` to `/docs/` if only the latter has a rule, as nginx does.
    pub(super) fn redirect_as_nginx(&self, assignments: &mut PathAssignments<'a>) {
        if !self.is_nginx() {
            return;
        }

        let mut added = Vec::new();
        for ((kind, path), claim) in assignments.iter() {
            // The root path `/` has no form without the slash.
            let Some(bare) = path.strip_suffix('/').filter(|bare| !bare.is_empty()) else {
                continue;
            };
            let kinds = [PathMatch::Exact, PathMatch::Prefix, PathMatch::Text];
            let is_served = kinds
                .iter()
                .any(|kind| assignments.contains_key(&(*kind, bare.into())));
            // nginx adds this redirect only for literal locations, and a rule for the bare path
            // takes precedence.
            if *kind == PathMatch::Pattern || is_served {
                continue;
            }

            // `$is_args$args` preserves the query string.
            let Ok(location) = LocationTemplate::parse(&format!("{path}$is_args$args")) else {
                continue;
            };
            let redirect = Redirect {
                status: StatusCode::MOVED_PERMANENTLY,
                location: location.absolute(),
                // This redirect only leads to the page's usual address, and keeps no request from a
                // backend.
                is_guard: false,
            };
            let claim = PathAssignment {
                set: claim.set,
                action: PathAction::Redirect(redirect.into()),
            };
            added.push(((PathMatch::Exact, bare.into()), claim));
        }
        assignments.extend(added);
    }
}

fn has_free_paths(ingresses: &HostIngresses<'_, '_>, assignments: &PathAssignments<'_>) -> bool {
    *ingresses.host != HostPattern::Any
        && !assignments.contains_key(&(PathMatch::Prefix, "/".into()))
}
