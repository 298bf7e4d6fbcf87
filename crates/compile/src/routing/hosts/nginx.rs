//! Path semantics that apply only with the controller class of ingress-nginx.

use std::sync::Arc;

use http::StatusCode;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snapshot::routing::redirects::{Location, Redirect};
use portcullis_store::routes::RouteSet;

use super::Hosts;
use super::claims::{Claimed, PathClaim, PathClaims};
use crate::routing::host_ingresses::HostIngresses;

impl<'a> Hosts<'a> {
    pub(super) fn is_nginx(&self) -> bool {
        self.settings.is_nginx()
    }

    /// The set whose annotations apply to the paths without a rule: the oldest one of the owner. ACME solvers
    /// come last.
    pub(super) fn covering_set(
        &self,
        ingresses: &HostIngresses<'a, '_>,
        claims: &PathClaims<'a>,
    ) -> Option<&'a Arc<RouteSet>> {
        let is_needed = self.is_nginx()
            && *ingresses.host != HostPattern::Any
            && !claims.contains_key(&(PathMatch::Prefix, "/".into()));
        ingresses
            .own()
            .filter(|_| is_needed)
            .min_by_key(|set| set.index.is_solver)
    }

    /// Redirects `/docs` to `/docs/` if only that has a rule.
    pub(super) fn redirect_as_nginx(&self, claims: &mut PathClaims<'a>) {
        if !self.is_nginx() {
            return;
        }
        let with_slash = |((kind, path), claim): (&(PathMatch, Arc<str>), &PathClaim<'a>)| {
            let bare = path.strip_suffix('/').filter(|bare| !bare.is_empty())?;
            let is_literal = *kind != PathMatch::Pattern;
            let kinds = [PathMatch::Exact, PathMatch::Prefix, PathMatch::Text];
            let is_served = kinds
                .iter()
                .any(|kind| claims.contains_key(&(*kind, bare.into())));
            let location = Location::parse(&format!("{path}$is_args$args"))
                .ok()?
                .absolute();
            let redirect = Redirect {
                status: StatusCode::MOVED_PERMANENTLY,
                location,
                is_guard: false,
            };
            let claim = PathClaim {
                set: claim.set,
                claimed: Claimed::Redirect(redirect.into()),
            };
            (is_literal && !is_served).then(|| ((PathMatch::Exact, bare.into()), claim))
        };
        let added: Vec<_> = claims.iter().filter_map(with_slash).collect();
        claims.extend(added);
    }
}
