//! Restrictions of the owner that no option of a guest lifts. The proxy enforces those that depend on the request.

use std::sync::Arc;

use ahash::HashSet;
use portcullis_base::diagnostics::{Diagnostic, Severity, quoted};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snippets::Snippet;
use portcullis_snippets::access_rules::Satisfy;
use portcullis_snippets::locations::LocationPath;
use portcullis_store::annotations;
use portcullis_store::routes::RouteSet;

use super::HostWide;
use crate::routing::ownership::Ownership;

const BOUND: &str = "does not lift the restrictions in the server-snippet of the owner, as it can in ingress-nginx. \
                     To admit more clients, change that snippet";

impl HostWide {
    pub(super) fn is_guest(&self, object: &ObjectName) -> bool {
        self.owner
            .as_ref()
            .is_some_and(|owner| owner.namespace != object.namespace)
    }

    /// Reports the options and paths of `guests` that take precedence over the owner's snippet in ingress-nginx.
    pub(super) fn report_bound(
        &self,
        settings: &Settings,
        ownership: Ownership<'_>,
        guests: &[&Arc<RouteSet>],
        found: &mut Vec<Diagnostic>,
    ) {
        let applies = !guests.is_empty()
            && self
                .owner
                .as_ref()
                .is_some_and(|owner| owner.restricts_access);
        let Some(host) = self.snippet.as_ref().filter(|_| applies) else {
            return;
        };
        let prefixes = host
            .locations
            .iter()
            .filter_map(|location| match &location.path {
                LocationPath::Prefix { path, .. } => Some(&**path),
                _ => None,
            });
        let prefixes: HashSet<_> = prefixes.collect();
        let is_taken =
            |path: &str| prefixes.contains(path) || prefixes.contains(path.trim_end_matches('/'));
        for guest in guests.iter().filter(|guest| !guest.index.is_solver) {
            if let Some(annotation) = lifting_annotation(host, guest) {
                let field = annotations::field_in(guest, annotation, settings);
                found.extend(ownership.report(guest.object(), field, Severity::Warning, BOUND));
            }
            let rules = guest
                .hosts
                .iter()
                .filter(|it| it.host == *ownership.host)
                .flat_map(|it| &it.rules);
            for rule in rules.filter(|rule| is_taken(&rule.path)) {
                let consequence = format!(
                    "is not served: a location in the server-snippet of the owner gets the requests for {}. Use a \
                     more specific path",
                    quoted(&rule.path)
                );
                found.extend(ownership.report(
                    guest.object(),
                    rule.field.to_string(),
                    Severity::Error,
                    &consequence,
                ));
            }
        }
    }
}

fn lifting_annotation(host: &Snippet, guest: &RouteSet) -> Option<&'static str> {
    let effects = &guest.effects;
    let has_rules = !host.access.is_empty();
    let has_own_pages = effects.errors.statuses.is_some() && effects.backend.fallback.is_some();
    let options = [
        (
            "configuration-snippet",
            effects.snippet.as_ref().is_some_and(|it| !it.is_passive()),
        ),
        (
            "whitelist-source-range",
            has_rules && effects.sources.allowed.is_some(),
        ),
        (
            "denylist-source-range",
            has_rules && effects.sources.denied.is_some(),
        ),
        (
            "satisfy",
            has_rules && effects.policy.satisfy == Some(Satisfy::Any),
        ),
        ("custom-http-errors", has_own_pages),
    ];
    options
        .into_iter()
        .find_map(|(annotation, is_set)| is_set.then_some(annotation))
}
