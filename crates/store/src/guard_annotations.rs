//! The annotations that are guards, according to their rows.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::Effect;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;

use crate::annotations::{Annotation, OWN_PREFIX, covers_host, may_restrict, row_named};
use crate::routes::RouteSet;
use crate::routes::effects::{Effects, HostEffects};
use crate::routes::guards::{GuardClass, HostWideGuards, NamedGuard, digest};

impl RouteSet {
    /// Returns a guard in a route's or Gateway's annotations that can only be enforced for HTTP.
    pub fn http_restriction(&self) -> Option<&'static str> {
        let mut names = self.own_annotations.iter().copied();
        names.find(|name| guard_class(name) == Some(GuardClass::ChecksRequest))
    }

    /// Returns whether the set has the guard that `key` names under any prefix, with the value
    /// `text`.
    pub fn repeats_guard(&self, key: &str, text: &str) -> bool {
        let row = key.rsplit('/').next().and_then(row_named);
        let wanted = row.and_then(|row| named_guard(row, text));
        wanted.is_some_and(|guard| guard.is_among(&self.guards))
    }

    /// Returns whether the set's rules keep some clients from their backends. A guard for the whole
    /// host does not count, because it covers any rule that takes their place.
    pub fn guards_own_rules(&self) -> bool {
        let certificates = &self.host_effects.client_certificates;
        if self.has_own_client_rule() && certificates.requires_certificate() {
            return true;
        }
        self.guards.iter().any(|guard| match guard.name {
            "guard-path-variants" => false,
            "allowlist-source-range" | "whitelist-source-range" => {
                let mut allowed = self.effects.sources.allowed.iter().flatten();
                allowed.all(|range| range.prefix_len() > 0)
            }
            "configuration-snippet" => self.effects.snippet.iter().any(|it| it.may_deny()),
            name if name.starts_with("auth-tls-") => false,
            name => guard.class.hides_backend() && !covers_host(name, certificates),
        })
    }

    /// Returns whether no guard is lost if another rule takes the place of one of the set's.
    pub fn has_open_rules(&self) -> bool {
        !self.guards_own_rules() && !self.has_own_client_rule() && self.effects.refusal.is_none()
    }

    /// Returns whether the set has a rule for client certificates that may not be the host's rule.
    fn has_own_client_rule(&self) -> bool {
        let certificates = &self.host_effects.client_certificates;
        certificates.verification().is_some()
            && (certificates.is_for_own_paths
                || certificates.secret.is_none()
                || certificates.selects_clients())
    }

    /// Returns the effect on clients if `winner` gets requests that this set also matches.
    pub fn effect_of_losing_to(&self, winner: &Self, host_wide: HostWideGuards) -> Effect {
        let is_lost = |guard: &NamedGuard| {
            let still_applies = host_wide == HostWideGuards::Apply
                && covers_host(guard.name, &self.host_effects.client_certificates);
            guard.class != GuardClass::Passive && !still_applies && !guard.is_among(&winner.guards)
        };

        // A winner that fails closed serves no request without the guard.
        if winner.effects.refusal.is_none() && self.guards.iter().any(is_lost) {
            Effect::Unguarded
        } else {
            Effect::Ignored
        }
    }
}

/// Returns `None` unless the annotation is a guard. `name` has no prefix.
fn guard_class(name: &str) -> Option<GuardClass> {
    row_named(name)?.guard_class()
}

fn named_guard(row: &Annotation, text: &str) -> Option<NamedGuard> {
    Some(NamedGuard {
        name: row.name,
        class: row.guard_class()?,
        digest: digest(text),
    })
}

/// Returns the guards (access rules) in `annotations`. `effects` and `host_effects` are the result
/// of reading them.
pub(crate) fn collect(
    annotations: &BTreeMap<String, String>,
    prefix: &str,
    effects: &Effects,
    host_effects: &HostEffects,
) -> Box<[NamedGuard]> {
    let mut guards = Vec::new();
    for (key, text) in annotations {
        // Only our own prefix and the configured ingress-nginx `prefix` are read. An empty value
        // counts as not set, as it does when the annotations are read. `named_guard` is `None` for
        // an annotation that does not restrict access.
        if let Some((given, name)) = key.split_once('/')
            && (given == prefix || given == OWN_PREFIX)
            && !text.is_empty()
            && let Some(row) = row_named(name)
            && let Some(mut guard) = named_guard(row, text)
        {
            let snippet = match name {
                "configuration-snippet" => effects.snippet.as_ref(),
                "server-snippet" => host_effects.snippet.as_ref(),
                _ => None,
            };

            // Most snippets only set headers, and so cannot deny a request.
            if snippet.is_some_and(|snippet| snippet.is_passive()) {
                guard.class = GuardClass::Passive;
            }
            guards.push(guard);
        }
    }

    // Whatever makes the routes fail closed, such as a misspelled annotation, counts as a guard
    // too. A guard with an invalid value is already in the list.
    if let Some(name) = effects.refusal.map(FailClosedCause::name)
        && guards.iter().all(|guard| guard.name != name)
    {
        guards.push(fail_closed_guard(name));
    }
    guards.into()
}

/// Returns a guard for whatever makes the routes fail closed. It has only a name, and no value to
/// compare.
pub(crate) fn fail_closed_guard(name: &'static str) -> NamedGuard {
    NamedGuard {
        name,
        class: guard_class(name).unwrap_or(GuardClass::Mistake),
        digest: 0,
    }
}

/// Returns whether any annotation is a guard under any prefix, or a misspelled guard.
pub(crate) fn may_have_guard(annotations: &BTreeMap<String, String>) -> bool {
    annotations.keys().any(|key| {
        let name = key.split_once('/').map(|(_, name)| name);
        name.and_then(guard_class).is_some() || may_restrict(key)
    })
}
