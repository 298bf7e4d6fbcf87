//! What the Ingresses of a host amount to together. Thousands of them can share a host, so this is
//! worked out once, and not for each of them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use portcullis_base::cipher_suites::SuiteSet;
use portcullis_base::names::HostPattern;
use portcullis_compile::is_served;
use portcullis_settings::Settings;
use portcullis_store::Store;
use portcullis_store::objects::PathType;
use portcullis_store::routes::RouteSet;

/// Describes the served Ingresses of one host, without its canaries.
pub struct HostIngresses<'a> {
    pub has_rules: bool,
    pub has_certificate: bool,
    pub has_backend_secret: bool,
    pub has_different_snippets: bool,
    /// Whether their annotations restrict TLS in a way that ingress-nginx ignores.
    pub has_stricter_tls: bool,
    pub paths: HashSet<(&'a str, PathType)>,
}

impl<'a> HostIngresses<'a> {
    pub fn by_host(store: &'a Store, settings: &Settings) -> HashMap<HostPattern, Self> {
        let mut hosts = HashMap::new();
        for host in store.hosts() {
            let mut sets = store.routes_for(&host);
            sets.retain(|set| !set.is_canary() && is_served(store, settings, set));
            let ingresses = Self::new(&host, &sets);
            hosts.insert(host, ingresses);
        }
        hosts
    }

    /// `sets` must be sorted oldest first.
    fn new(host: &HostPattern, sets: &[&'a Arc<RouteSet>]) -> Self {
        let mut snippets = sets.iter().flat_map(|set| &set.host_effects.snippet);
        let first_snippet = snippets.next();
        let rules = sets.iter().flat_map(|set| set.rules_of(host));
        Self {
            has_rules: sets.iter().any(|set| !set.index.has_only_challenges),
            has_certificate: sets.iter().any(|set| !set.tls.is_empty()),
            has_backend_secret: sets.iter().any(|set| has_backend_secret(set)),
            has_different_snippets: snippets.any(|other| Some(other) != first_snippet),
            has_stricter_tls: has_stricter_tls(sets),
            paths: rules.map(|rule| (&*rule.path, rule.path_type)).collect(),
        }
    }
}

pub fn has_backend_secret(set: &RouteSet) -> bool {
    let tls = set.effects.backend.tls.as_ref();
    tls.is_some_and(|tls| tls.secret.is_some())
}

/// ingress-nginx ignores TLS 1.3 names in a cipher list, which matters if the list has only some of
/// them.
pub fn narrows_tls13(list: &[String]) -> bool {
    let named = SuiteSet::of_names(list).and(SuiteSet::TLS13);
    !named.is_empty() && named != SuiteSet::TLS13
}

fn has_stricter_tls(sets: &[&Arc<RouteSet>]) -> bool {
    let mut first_list = None;
    let mut is_stricter = false;
    for options in sets.iter().flat_map(|set| &set.host_effects.tls_options) {
        is_stricter |= narrows_tls13(&options.suites);

        // ingress-nginx ignores the `ssl-protocols` annotation.
        is_stricter |= options
            .versions
            .is_some_and(|suites| suites != SuiteSet::ALL);

        // ingress-nginx uses only the host's first cipher list, so a later list matters if it lacks
        // one of those suites.
        let listed = SuiteSet::of_names(&options.suites).and(SuiteSet::TLS12);
        if !listed.is_empty() {
            is_stricter |= !first_list.get_or_insert(listed).is_within(listed);
        }
    }
    is_stricter
}
