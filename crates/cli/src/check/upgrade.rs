//! `portcullis check --upgrade`: lists the routes that are closed, and those that behave differently
//! than in version 0.6 or 0.7.

mod since_0_7;

use std::collections::{BTreeMap, BTreeSet, HashSet};

use portcullis_base::diagnostics::{Diagnostic, Finding, ObjectRef, Reason, Repair, Severity};
use portcullis_compile::verifies_backend;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::oidc::EMAIL_DOMAIN;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snapshot::routing::route_policy::RoutePolicy;
use portcullis_sources::origins::FileOrigins;
use portcullis_store::Store;
use portcullis_store::objects::Kind;
use portcullis_store::routes::RouteSet;
use portcullis_tokens::vendors::is_google;

use crate::examine::routes::Routes;
use crate::examine::{OfflineGateway, stricter};

/// The maximum number of routes that one message names.
const MAX_LISTED: usize = 20;

/// Returns one diagnostic for each object and change, with the routes that it affects.
/// `diagnostics` are those of `examined`, after `--allow-missing`.
pub(super) fn changes(examined: &OfflineGateway, diagnostics: &[Diagnostic]) -> Vec<Diagnostic> {
    let snapshot = &examined.compiled.snapshot;
    let mut routes = BTreeMap::<_, BTreeSet<_>>::new();

    // A backend without endpoints fails too, but no upgrade causes that.
    let closing = diagnostics
        .iter()
        .filter(|it| it.effect.closes() && !matches!(it.repair, Repair::AddEndpoint(_)));
    let mut closing: HashSet<_> = closing.map(|it| it.reason).collect();
    closing.extend([Reason::RouteClosed, Reason::PolicyDenies]);
    for closed in Routes::of(examined).closed() {
        if closing.contains(&closed.reason) {
            let cause = closed.cause.as_ref().unwrap_or(&closed.route.object);
            let message = format!("closed until you correct {} of {cause}", closed.reason);
            let targets = routes.entry((closed.route.object.clone(), message));
            targets.or_default().insert(closed.route.target.to_string());
        }
    }

    for host in hosts(snapshot) {
        let rules = host.routes.iter().flat_map(Route::with_alternatives);
        for route in rules
            .chain(&host.location_route)
            .chain(&host.guest_location_routes)
        {
            let mut messages = of_guards(snapshot, host, route);
            messages.extend(since_0_7::of_mesh(examined, route));
            messages.extend(since_0_7::of_standby(snapshot, route));
            messages.extend(since_0_7::of_challenge_path(host, route));
            messages.extend(since_0_7::of_revocation_lists(host));
            messages.extend(of_site(&examined.origins, host, route));
            if let Some(set) = annotations(&examined.store, route) {
                messages.extend(of_annotations(examined, host, route, set));
                messages.extend(of_logins(set, &route.policy));
                messages.extend(since_0_7::of_identity_headers(route, set));
                messages.extend(since_0_7::of_forward_auth(
                    &snapshot.settings,
                    &route.policy,
                ));
                messages.extend(since_0_7::of_site(examined, host, route, set));
            }
            if let Some((set, policy)) = gateway_guards(&examined.store, route) {
                messages.extend(of_logins(set, policy));
            }

            for message in messages {
                let object = ObjectRef::new(route.kind, &route.owner);
                let targets = routes.entry((object, message.to_owned())).or_default();
                targets.insert(format!("{}{}", host.pattern, route.path));
            }
        }
    }

    let mut found = of_settings(snapshot);
    found.extend(since_0_7::changes(examined));
    for ((object, message), targets) in routes {
        let mut listed = Vec::from_iter(targets.iter().take(MAX_LISTED).cloned()).join(", ");
        if targets.len() > MAX_LISTED {
            listed += &format!(" and {} more", targets.len() - MAX_LISTED);
        }
        let finding = Finding::warning(Reason::ChangedByUpgrade, format!("{listed}: {message}"));
        found.push(examined.origins.locate(finding.at(object, "")));
    }
    found
}

fn hosts(snapshot: &Snapshot) -> impl Iterator<Item = &HostConfig> {
    let sites = snapshot.gateways.0.values();
    let listeners = sites.flat_map(|site| site.listeners.values());
    let of_gateways = listeners.flat_map(|listener| listener.hosts.values());
    let all = snapshot.ingresses.hosts.values().chain(of_gateways);
    all.map(|host| &**host)
}

fn annotations<'a>(store: &'a Store, route: &Route) -> Option<&'a RouteSet> {
    if route.kind == Kind::Ingress {
        return store.routes_of(&route.owner).map(|set| &**set);
    }
    let key = (route.kind, route.owner.clone());
    store.gateways().route(&key)?.annotated.as_deref()
}

/// Returns the annotations that the route's Gateway applies to it, and the guards among them.
fn gateway_guards<'a>(
    store: &'a Store,
    route: &'a Route,
) -> Option<(&'a RouteSet, &'a RoutePolicy)> {
    let (name, policy) = route.policy.gateway_guards()?;
    let inherited = store.gateways().gateway(name)?.for_routes.as_ref()?;
    Some((&inherited.annotated, policy))
}

fn of_guards(snapshot: &Snapshot, host: &HostConfig, route: &Route) -> Vec<&'static str> {
    let mut found = Vec::new();
    if stricter::guarded_variant(host, route, &snapshot.clusters).is_some() {
        found.push(
            "the guard also covers the path in another case, and with or without a final slash. If \
             that is a different page, give it a rule, or set guard-path-variants: \"false\"",
        );
    }
    if stricter::reserves_identity_headers(route) {
        found.push(
            "clients can no longer send the headers in auth-response-headers, \
             global-auth-response-headers or allowedResponseHeaders to any path of the host. If a \
             public path needs one, use another name there",
        );
    }
    if route.policy.has_guarded_location() {
        found.push(
            "the locations in server-snippet require the guards of their object. \
             Move a public location to an object without them",
        );
    }
    if stricter::has_client_crl(host, route) {
        found.push(
            "a CRL beside the CA applies under any key, and ends a revoked client's open streams. \
             Remove a list that you do not keep current",
        );
    }
    found
}

fn of_annotations(
    examined: &OfflineGateway,
    host: &HostConfig,
    route: &Route,
    set: &RouteSet,
) -> Vec<&'static str> {
    let mut found = Vec::new();
    if let Some(tls) = &set.effects.backend.tls
        && tls.verify.is_none()
        && verifies_backend(tls, &examined.store)
    {
        found.push(
            "the backend is verified with the CA in proxy-ssl-secret. Name its certificate in \
             proxy-ssl-name, or set proxy-ssl-verify: \"off\"",
        );
    }
    if stricter::has_backend_crl(&set.effects, &examined.store) {
        found.push(
            "a CRL in proxy-ssl-secret applies under any key, and rejects the backend once it has \
             expired. Remove a list that you do not keep current",
        );
    }

    let required = &set.host_effects.client_certificates;
    if required
        .subject
        .iter()
        .flatten()
        .any(|it| it.is_for_whole_attributes())
    {
        found.push(
            "auth-tls-match-cn must match whole attributes. To allow longer names, end it with [^,]*",
        );
    }
    if required.secret.is_some()
        && !required.is_for_own_paths
        && host.is_guest(route)
        && host.client_auth.is_none()
    {
        found.push(
            "the paths of other namespaces on this host no longer require a client certificate. To \
             keep that, set auth-tls-scope: host",
        );
    }

    if set.effects.rewriting.path.is_some() {
        found.push(
            "after strip-prefix, the path keeps its percent-encoding. Check that the backend \
             decodes it",
        );
    }
    found
}

fn of_logins(set: &RouteSet, policy: &RoutePolicy) -> Vec<&'static str> {
    let mut found = Vec::new();
    if stricter::verifies_auth_url(&set.effects, policy) {
        found.push(
            "the server of auth-url needs a certificate from a public CA. For another CA, set \
             auth-ca-secret, or for global-auth-url add it to the machine's roots",
        );
    }
    for rule in policy.authentication.rules() {
        if let AuthRule::Oidc(login) = rule
            && is_google(&login.client.provider.issuer)
            && login.conditions.iter().any(|it| &*it.name == EMAIL_DOMAIN)
        {
            found.push(
                "email_domain denies personal Google accounts with an address in that domain. To \
                 allow them, list the users by email",
            );
        }
    }
    found
}

/// Version 0.6 passed on only some guards, and nothing across files. This lists every path that
/// could be affected, instead of applying that version's rules.
fn of_site(origins: &FileOrigins, host: &HostConfig, route: &Route) -> Option<&'static str> {
    route.owner.site()?;
    let (above, _) = route.path.rsplit_once('/')?;
    let parent = host.routes.find(&format!("{above}/"))?;
    parent.owner.site()?;

    let file = |site: &Route| origins.file_of(&ObjectRef::new(site.kind, &site.owner));
    let may_change = parent.restricts_access() || file(parent) != file(route);
    (may_change && parent.owner != route.owner).then_some(
        "the path may inherit more: options from other files, allow and deny lines, and a fixed 4xx \
         response. Write \"\" for an option that it must not inherit, or allow all; in its snippet. \
         With a guard of its own, it needs its own satisfy: any",
    )
}

fn of_settings(snapshot: &Snapshot) -> Vec<Diagnostic> {
    let settings = &snapshot.settings;
    let changed = |field: &str, message: &str| {
        Diagnostic::general(Severity::Warning, field, Reason::ChangedByUpgrade, message)
    };

    let mut found = Vec::new();
    if settings.hsts
        && settings.hsts_include_subdomains.is_none()
        && !settings.hsts_covers_subdomains()
        && hosts(snapshot).any(|host| host.has_tls)
    {
        found.push(changed(
            "hsts-include-subdomains",
            "HSTS no longer covers subdomains. To keep that, set this to true",
        ));
    }

    let has_ranges =
        !settings.whitelist_source_range.is_empty() || !settings.denylist_source_range.is_empty();
    for (field, services) in [
        ("tcp-services-configmap", &settings.tcp_services_configmap),
        ("udp-services-configmap", &settings.udp_services_configmap),
    ] {
        if services.is_some() && has_ranges && !settings.is_nginx() {
            found.push(changed(
                field,
                "the allowlist and the denylist of the settings apply to these ports. Add their \
                 clients, or move the lists to the routes",
            ));
        }
    }
    found
}
