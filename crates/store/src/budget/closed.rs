//! The fail-closed form of a refused object. It matches at least the same requests as the object,
//! with the same precedence, and responds to them with 503. It needs no budget.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ahash::HashSet;
use portcullis_base::regex::RegexError;
use portcullis_snapshot::routing::conditions::ValueMatch;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snapshot::routing::paths::patterns::PathPattern;
use smallvec::SmallVec;

use crate::routes::effects::{Effects, HostEffects, IdentityHeaders, PathSyntax};
use crate::routes::gateway::{GatewayRoute, GatewayRule, RuleMatch};
use crate::routes::path_patterns::PathPatterns;
use crate::routes::{
    CanaryRole, Class, HostRules, PathRule, RouteOwner, RouteSet, RuleAction, RuleIndex,
};

/// The maximum size of the `auth-tls-match-cn` expression in bytes. A larger one denies all
/// clients.
const MAX_SUBJECT_SIZE: usize = 8 << 10;
/// The maximum number of `from-to-www-redirect` hosts. Any beyond that are not served.
const MAX_REDIRECTED: usize = 1000;
/// The maximum number of identity headers of each kind that stay reserved.
const MAX_RESERVED: usize = 256;

/// Returns the fail-closed form of an Ingress: the same hosts and paths, each of which refuses its
/// requests.
pub(super) fn ingress(set: &RouteSet) -> RouteSet {
    let effects = effects(&[set]);
    let rule = |rule: &PathRule| PathRule {
        answer: RuleAction::Refuse,
        effects: effects.clone(),
        ..rule.clone()
    };
    let host = |rules: &HostRules| HostRules {
        host: rules.host.clone(),
        written_at: rules.written_at,
        rules: rules.rules.iter().map(rule).collect(),
    };

    // A canary's requests go to its main Ingress, where they have the same protection.
    let (role, hosts, default): (_, SmallVec<_, 1>, _) = match set.role {
        CanaryRole::Canary(_) => (CanaryRole::Canary(Arc::default()), SmallVec::new(), None),
        _ => (
            set.role.clone(),
            set.hosts.iter().map(host).collect(),
            set.default.as_deref().map(rule),
        ),
    };

    // A regular expression is replaced with its literal prefix, which needs no automaton.
    let covering = |text: &str| (text.into(), Ok(Arc::new(PathPattern::covering(text))));
    RouteSet {
        owner: set.owner.clone(),
        class: set.class.clone(),
        role,
        index: RuleIndex::new(&hosts, default.as_ref()),
        hosts,
        default: default.map(Box::new),
        solvers: None,
        host_effects: host_effects(set).into(),
        effects,
        guards: Box::default(),
        // The hosts keep their certificates, so that clients get the 503 rather than a TLS error.
        tls: set.tls.clone(),
        references: set.references.clone(),
        diagnostics: Box::default(),
        own_annotations: set.own_annotations.clone(),
        patterns: PathPatterns(set.automaton_paths().into_iter().map(covering).collect()),
    }
}

/// Returns the fail-closed form of a route: the same parents and matches, without filters or
/// backends.
pub(super) fn route(route: &GatewayRoute) -> GatewayRoute {
    let rule = |rule: &GatewayRule| GatewayRule {
        matches: rule.matches.iter().map(widened).collect(),
        ..GatewayRule::default()
    };

    // The refusal is stored with the annotations, so a route without any gets an empty set.
    let annotated = match &route.annotated {
        Some(set) => ingress(set),
        None => ingress(&without_annotations(&route.owner)),
    };

    GatewayRoute {
        owner: route.owner.clone(),
        generation: route.generation,
        parents: route.parents.clone(),
        hosts: route.hosts.clone(),
        rules: route.rules.iter().map(rule).collect(),
        annotated: Some(annotated.into()),
        // The widened matches have no regular expressions left to count.
        pattern_text: 0,
        is_solver: false,
    }
}

/// Returns an empty annotation set, for a route that has no annotations.
pub(super) fn without_annotations(owner: &RouteOwner) -> RouteSet {
    RouteSet {
        owner: owner.clone(),
        class: Class::None,
        role: CanaryRole::Main,
        hosts: SmallVec::new(),
        default: None,
        index: RuleIndex::default(),
        solvers: None,
        effects: Arc::default(),
        host_effects: Arc::default(),
        guards: Box::default(),
        tls: Default::default(),
        references: SmallVec::new(),
        diagnostics: Box::default(),
        own_annotations: Box::default(),
        patterns: PathPatterns::default(),
    }
}

/// Returns a fail-closed form that covers the requests of two versions of an Ingress.
pub(super) fn both_ingresses(new: &RouteSet, old: &RouteSet) -> RouteSet {
    // The fail-closed form of a canary has no paths of its own.
    if new.is_canary() {
        return ingress(old);
    }
    let new = ingress(new);
    let old = ingress(old);

    // The new version gets the hosts and paths that only the old one has.
    let mut hosts: BTreeMap<_, _> = new
        .hosts
        .iter()
        .map(|rules| (&rules.host, rules.clone()))
        .collect();
    for earlier in &old.hosts {
        let rules = hosts
            .entry(&earlier.host)
            .or_insert_with(|| earlier.clone());
        let known: HashSet<_> = rules
            .rules
            .iter()
            .map(|rule| (&rule.path, rule.path_type))
            .collect();
        let missing = earlier
            .rules
            .iter()
            .filter(|rule| !known.contains(&(&rule.path, rule.path_type)));
        rules.rules = rules.rules.iter().chain(missing).cloned().collect();
    }

    // Calling `ingress` on the union rebuilds the index and the patterns.
    ingress(&RouteSet {
        hosts: hosts.into_values().collect(),
        default: new.default.clone().or(old.default.clone()),
        // The new version may have been reconstructed from an invalid document whose `spec.tls` was
        // unreadable. The old certificates then stay, so that clients get the 503 rather than a TLS
        // error.
        tls: if new.tls.is_empty() {
            old.tls.clone()
        } else {
            new.tls.clone()
        },
        ..with_host_effects_of(&new, &old)
    })
}

/// Returns a fail-closed form that covers the requests of two versions of a route.
pub(super) fn both_routes(new: &GatewayRoute, old: &GatewayRoute) -> GatewayRoute {
    // Old rules only need to fail closed if they had a guard.
    let guarded = old
        .rules
        .iter()
        .filter(|rule| !old.common_guards().is_empty() || rule.filters.guard.is_some());

    // Without hostnames, a route serves all hosts of its listeners.
    let hosts = if new.hosts.is_empty() && old.hosts.is_empty() {
        Box::default()
    } else {
        union(new.hostnames(), old.hostnames())
    };
    let added = old
        .parents
        .iter()
        .filter(|parent| !new.parents.contains(parent));

    let mut both = route(&GatewayRoute {
        parents: new.parents.iter().chain(added).cloned().collect(),
        hosts,
        rules: new.rules.iter().chain(guarded).cloned().collect(),
        ..new.clone()
    });

    // Keep the old version's host-wide protection, such as client certificates.
    if let (Some(set), Some(earlier)) = (&mut both.annotated, &old.annotated) {
        *set = with_host_effects_of(set, &ingress(earlier)).into();
    }
    both
}

/// Returns `new` with the host-wide protection of `old` added. Both must be fail-closed forms.
fn with_host_effects_of(new: &RouteSet, old: &RouteSet) -> RouteSet {
    debug_assert!(new.is_refused() && old.is_refused());

    let own = &*new.host_effects;
    let earlier = &*old.host_effects;

    // The client certificate options are taken as a group. The new version's apply only if it names
    // a CA for the whole host. Without a CA, or with `auth-tls-scope: paths`, other objects' paths
    // on the host would lose the old requirement.
    let client_certificates = match own.client_certificates.secret {
        Some(_) if !own.client_certificates.is_for_own_paths => &own.client_certificates,
        _ => &earlier.client_certificates,
    };

    let host_effects = HostEffects {
        refusal: own.refusal.or(earlier.refusal),
        client_certificates: client_certificates.clone(),
        // If the versions disagree, paths are matched in both syntaxes.
        paths: if own.paths == earlier.paths {
            own.paths
        } else {
            PathSyntax::Unreadable
        },
        // An old alias keeps failing closed. Otherwise a wildcard host would serve that name.
        aliases: union(&own.aliases, &earlier.aliases),
        // Ciphers, redirects and precedence deny no request, so the new ones apply.
        ..own.clone()
    };

    let references = union(&new.references, &old.references)
        .into_iter()
        .collect();
    RouteSet {
        effects: effects(&[old, new]),
        host_effects: host_effects.into(),
        references,
        ..new.clone()
    }
}

/// Returns the sorted union, without duplicates.
fn union<T: Clone + Ord>(one: &[T], other: &[T]) -> Box<[T]> {
    one.iter()
        .chain(other)
        .collect::<BTreeSet<_>>()
        .into_iter()
        .cloned()
        .collect()
}

/// Makes all paths fail closed, for a route that has too many matches to list individually.
pub fn all_paths(refused: &GatewayRoute) -> GatewayRoute {
    let rule = GatewayRule {
        matches: [RuleMatch::new(PathMatch::Prefix, "/")].into(),
        ..GatewayRule::default()
    };
    GatewayRoute {
        rules: [rule].into(),
        ..route(refused)
    }
}

/// Returns the effects of a fail-closed form. The identity headers of all `versions` stay reserved,
/// because other objects' paths can lead to the same backend.
fn effects(versions: &[&RouteSet]) -> Arc<Effects> {
    let mut identity = IdentityHeaders::default();
    for set in versions {
        let own = &set.effects.identity;
        identity.authenticates |= own.authenticates;
        identity.listed.extend_from_slice(&own.listed);
        identity.filled.extend_from_slice(&own.filled);
    }
    identity.listed.truncate(MAX_RESERVED);
    identity.filled.truncate(MAX_RESERVED);

    Arc::new(Effects {
        identity,
        refusal: Some(FailClosedCause::Object),
        ..Effects::default()
    })
}

/// Returns the host-wide effects of a fail-closed form. It keeps everything that other objects'
/// paths on the same hosts rely on.
fn host_effects(set: &RouteSet) -> HostEffects {
    let host = &set.host_effects;
    let rewriting = &set.effects.rewriting;

    // This expression was never charged to a budget, so a large one is dropped and denies all
    // clients instead.
    let mut client_certificates = host.client_certificates.clone();
    if let Some(Ok(subject)) = &client_certificates.subject
        && subject.expressions().any(|it| it.size() > MAX_SUBJECT_SIZE)
    {
        client_certificates.subject = Some(Err(RegexError::TooLarge(MAX_SUBJECT_SIZE)));
    }

    // A rewrite turns all paths of the host into regular expressions. That must stay so for other
    // objects' paths, even though the fail-closed form drops the rewrite. `redirect` is a rewrite
    // that responds with a redirect. A target that equals its rule's path is not a rewrite.
    let is_rewritten = |rule: &PathRule| {
        rewriting
            .target
            .as_ref()
            .is_some_and(|target| target.as_str() != &*rule.path)
    };
    let makes_patterns = rewriting.redirect.is_some() || set.rules().any(is_rewritten);

    // A `server-snippet` may guard the whole host, so dropping it makes the host fail closed.
    let dropped_snippet = host
        .snippet
        .as_ref()
        .map(|_| FailClosedCause::Annotation("server-snippet"));

    HostEffects {
        refusal: host.refusal.or(dropped_snippet),
        snippet: None,
        locations_keep_all_guards: false,
        variables: Box::default(),
        backend_tls: None,
        client_certificates,
        tls_options: host.tls_options.clone(),
        passthrough: None,
        declines_spare: host.declines_spare,
        app_root: None,
        paths: if makes_patterns {
            PathSyntax::Patterns
        } else {
            host.paths
        },
        aliases: host.aliases.clone(),
        redirected: host
            .redirected
            .iter()
            .take(MAX_REDIRECTED)
            .cloned()
            .collect(),
        prefers_gateway_api: host.prefers_gateway_api,
    }
}

/// Returns a match without regular expressions that covers at least the same requests.
fn widened(matched: &RuleMatch) -> RuleMatch {
    let mut wider = matched.clone();
    wider.pattern = matched
        .pattern
        .as_ref()
        .map(|pattern| pattern.widened().into());

    let headers = wider.conditions.headers.iter_mut().map(|(_, value)| value);
    let query = wider.conditions.query.iter_mut().map(|(_, value)| value);
    for value in headers.chain(query) {
        if matches!(value, ValueMatch::Pattern(_)) {
            *value = ValueMatch::Any;
        }
    }
    wider
}
