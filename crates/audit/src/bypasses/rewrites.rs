//! Finds rules that send a Service the same path as a guarded rule does, because one of the two
//! rewrites it.
//!
//! The gateway refuses a request whose own part of the path takes a rewrite into a protected path.
//! If the rule itself points there, or only a rate limit is lost, the request is forwarded, so it
//! is reported here.

use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Finding, Reason};
use portcullis_base::work;
use portcullis_compile::access::guarded::GuardedHost;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};

use super::{BypassSearch, lost_guard};
use crate::examples::{Example, Examples, rules};
use crate::probe::{Fate, Port, Visit, object_of};

/// The cost of comparing the Services of two rules, in work units.
const PAIR_COST: usize = 20;

impl BypassSearch<'_> {
    /// Reports guarded paths that another rule's rewrite also leads to.
    pub(super) fn check_rewrites(&mut self, GuardedHost { host, sites, .. }: &GuardedHost) {
        let forwarding = Vec::from_iter(rules(host).filter(|(_, rule)| rule.action.forwards()));
        let rewrites = |rule: &Route| rewrite_prefix(rule).is_some();

        // Without any rewrite, each path on a backend is reached through only one rule.
        let has_rewrites = forwarding.iter().any(|(_, rule)| rewrites(rule));
        let Some(site) = sites.first().filter(|_| has_rewrites) else {
            return;
        };

        let examples = Examples::new([host]);
        for (kind, rule) in forwarding
            .iter()
            .filter(|(_, rule)| rule.restricts_access())
        {
            if self.is_done() {
                return;
            }

            // Only the example below the prefix is tried. The prefix itself is a single page, which
            // another rule may publish on purpose.
            let Some((example, _)) = examples.for_rule(host, *kind, rule).into_iter().next() else {
                continue;
            };
            let Some((_, wanted)) = self.forwarded_by(*site, rule, &example) else {
                continue;
            };

            // The number of pairs is quadratic, so each one counts against the work allowance.
            let services = rule.backends();
            for (_, via) in forwarding.iter().take_while(|_| work::spend(PAIR_COST)) {
                // A rule that requires its own credentials is a deliberate second entrance.
                let is_rival = !Arc::ptr_eq(via, rule)
                    && via.backends().iter().any(|key| services.contains(key))
                    && (rewrites(rule) || rewrites(via))
                    && !via.has_own_credentials(rule.guards());
                if is_rival && self.report_rewrite(*site, host, [rule, via], &example, &wanted) {
                    break;
                }
            }
        }
    }

    /// Reports a guard of `rule` that is lost if `via` gives the Service the path `wanted`. Returns
    /// whether there is one.
    fn report_rewrite(
        &mut self,
        site: SiteKey,
        host: &HostConfig,
        [rule, via]: [&Arc<Route>; 2],
        example: &Example,
        wanted: &str,
    ) -> bool {
        // These paths are guesses from reversing the rewrite, so each one is tried.
        for path in candidates(host, via, wanted) {
            let Some((visit, reached)) = self.forwarded_by(site, via, &example.with_path(path))
            else {
                continue;
            };
            let lacks_limits = via.policy.limits.is_none();
            let lost = lost_guard(host, rule, &visit, |check| {
                check.identifies() || check.is_limit() && lacks_limits
            });
            let Some(guard) = lost.filter(|_| reached == wanted) else {
                continue;
            };

            let message = format!(
                "The {guard} for {} is bypassed: with the rewrites of the two rules, {} gives the \
                 Service the same paths. Give that the same rule, or rewrite to a prefix that \
                 only has public paths.",
                self.requests(rule),
                self.rule(via)
            );
            let finding = Finding::warning(Reason::GuardOutranked, message);
            let finding = finding.with_effect(Effect::Unguarded);
            self.found
                .insert(finding.at(object_of(rule), self.field(rule)));
            return true;
        }
        false
    }

    /// Returns the visit and the path that the backend gets, if `rule` forwards the example.
    fn forwarded_by(
        &self,
        site: SiteKey,
        rule: &Route,
        example: &Example,
    ) -> Option<(Visit, String)> {
        let visit = self.prober.visit(Port::Tcp(site), self.name, example)?;
        let Fate::Forwarded(Some(path)) = &visit.fate else {
            return None;
        };
        let path = path.clone();
        visit.is_served_by(rule).then_some((visit, path))
    }
}

/// Returns the paths that `via` may rewrite to `wanted`.
fn candidates(host: &HostConfig, via: &Route, wanted: &str) -> Vec<String> {
    let Some(start) = rewrite_prefix(via) else {
        return vec![wanted.to_owned()];
    };
    let Some(rest) = wanted.strip_prefix(start.trim_end_matches('/')) else {
        return Vec::new();
    };
    let stem = host.routes.stem(&via.path);
    vec![
        format!("{stem}{rest}"),
        format!("{stem}{}", rest.trim_start_matches('/')),
    ]
}

/// Returns the path that `route` rewrites to, without the parts that come from the request.
fn rewrite_prefix(route: &Route) -> Option<String> {
    let start = route.rewrite.as_ref()?.written()?;
    Some(format!("/{}", start.trim_start_matches('/')))
}
