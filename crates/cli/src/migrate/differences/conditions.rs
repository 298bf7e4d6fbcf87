//! The conditions under which a known difference affects an Ingress. Each returns a request that
//! shows it.
//!
//! Each function is named after its row in `OF_INGRESSES`, whose message explains the difference.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderName, StatusCode};
use portcullis_base::names::HostPattern;
use portcullis_compile::{MAX_HEADER_FIELDS, is_served};
use portcullis_settings::Settings;
use portcullis_snapshot::routing::hosts::{BackendProtocol, HttpsRedirect, RouteAction};
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snippets::Snippet;
use portcullis_snippets::header_rules::{HeaderRules, ResponseRule};
use portcullis_store::Store;
use portcullis_store::objects::{Ingress, PathType, ServiceKind};
use portcullis_store::routes::{HostRules, RouteSet};
use regex_syntax::ast::Ast;
use regex_syntax::ast::parse::Parser;

use crate::migrate::controller::Controller;
use crate::migrate::served::{Served, annotation, url};

/// An Ingress with its compiled routes.
pub struct Case<'a> {
    pub ingress: &'a Ingress,
    /// Has the options also if a Secret is missing from the input, unlike the policy of a route.
    pub set: &'a RouteSet,
    pub routes: &'a [Served<'a>],
    pub store: &'a Store,
    pub settings: &'a Settings,
    pub controller: &'a Controller,
}

impl Case<'_> {
    /// The URL of the first route that is affected.
    pub(super) fn find(&self, is_affected: impl Fn(&Served<'_>) -> bool) -> Option<String> {
        self.routes
            .iter()
            .find(|served| is_affected(served))
            .map(Served::own_url)
    }

    /// Any request for the Ingress, if it `is_affected`.
    pub(super) fn when(&self, is_affected: bool) -> Option<String> {
        if !is_affected {
            return None;
        }
        if let Some(served) = self.routes.first() {
            return Some(served.own_url());
        }

        // A canary has no routes of its own.
        let rules = self.set.hosts.first()?;
        Some(url(&rules.host, !self.set.tls.is_empty(), "/"))
    }

    pub(super) fn annotation(&self, name: &str) -> Option<&str> {
        annotation(self.ingress, name)
    }

    /// Whether the value of an annotation contains one of `texts`, in any case.
    pub(super) fn mentions(&self, texts: &[&str]) -> bool {
        let mut values = self
            .ingress
            .metadata
            .annotations
            .values()
            .map(|value| value.to_ascii_lowercase());
        values.any(|value| texts.iter().any(|text| value.contains(text)))
    }

    /// A route on a host whose served Ingresses, the oldest first, satisfy `are_affected`.
    fn on_host(&self, are_affected: impl Fn(&[&Arc<RouteSet>]) -> bool) -> Option<String> {
        self.find_host(|served| are_affected(&self.sets_of(&served.host.pattern)))
    }

    /// Like [`find`](Self::find), among the first routes of the hosts.
    fn find_host(&self, is_affected: impl Fn(&Served<'_>) -> bool) -> Option<String> {
        let mut hosts = self
            .routes
            .chunk_by(|a, b| a.host.pattern == b.host.pattern)
            .filter_map(<[_]>::first);
        hosts
            .find(|served| is_affected(served))
            .map(Served::own_url)
    }

    fn sets_of(&self, host: &HostPattern) -> Vec<&Arc<RouteSet>> {
        let mut sets = self.store.routes_for(host);
        sets.retain(|set| !set.is_canary() && is_served(self.store, self.settings, set));
        sets
    }
}

pub fn alternatives_from_start(case: &Case<'_>) -> Option<String> {
    let has_alternatives =
        |pattern: &str| matches!(Parser::new().parse(pattern), Ok(Ast::Alternation(_)));
    case.find(|served| served.kind == PathMatch::Pattern && has_alternatives(served.path()))
}

pub fn pattern_of_escapes(case: &Case<'_>) -> Option<String> {
    let has_escape = |pattern: &str| {
        pattern.contains([' ', '%']) || pattern.contains("\\s") || !pattern.is_ascii()
    };
    case.find(|served| served.kind == PathMatch::Pattern && has_escape(served.path()))
}

pub fn password_without_type(case: &Case<'_>) -> Option<String> {
    case.when(
        case.set.effects.password.is_some()
            && case.annotation("auth-type").is_none()
            && !case.set.is_canary(),
    )
}

pub fn certificate_over_http(case: &Case<'_>) -> Option<String> {
    let is_plain = |served: &Served<'_>| {
        let redirect = served.route.policy.redirect;
        served
            .host
            .client_auth
            .as_ref()
            .is_some_and(|auth| auth.requires_tls())
            && (redirect == HttpsRedirect::Never
                || redirect == HttpsRedirect::IfTls && !served.host.has_tls)
    };
    case.find(is_plain)
        .map(|url| url.replace("https://", "http://"))
}

pub fn secret_without_namespace(case: &Case<'_>) -> Option<String> {
    let mut names = ["auth-tls-secret", "proxy-ssl-secret"]
        .into_iter()
        .filter_map(|name| case.annotation(name));
    case.when(names.any(|name| !name.contains('/')))
}

pub fn cors_by_gateway(case: &Case<'_>) -> Option<String> {
    case.find(|served| served.route.policy.cors.is_some())
        .map(|url| format!("OPTIONS {url} without Origin"))
}

pub fn prefix_without_rewrite(case: &Case<'_>) -> Option<String> {
    case.find(|served| {
        let rewrite = served.route.rewrite.as_ref();
        rewrite.is_some_and(|rewrite| rewrite.prefix.is_some() && rewrite.target.is_none())
    })
}

pub fn canary_of_own_paths(case: &Case<'_>) -> Option<String> {
    let with_canary = case
        .routes
        .iter()
        .filter(|served| served.route.canary.is_some());
    let backends: BTreeSet<_> = with_canary
        .filter_map(|served| served.route.backends().first().copied())
        .collect();
    case.find(|served| {
        served.route.canary.is_none()
            && matches!(&served.route.action, RouteAction::Forward(key) if backends.contains(&**key))
    })
}

pub fn canary_balanced_like_main(case: &Case<'_>) -> Option<String> {
    let balances = case
        .annotation("load-balance")
        .or(case.annotation("upstream-hash-by"))
        .is_some();
    case.when(case.set.is_canary() && balances)
}

pub fn session_starts_again(case: &Case<'_>) -> Option<String> {
    let own = &case.set.effects;
    if own.affinity.is_none() && own.hash_by.is_none() {
        return None;
    }

    let has_subsets = own.hash_by.as_ref().is_some_and(|hash| hash.subset > 1);
    case.find(|served| {
        has_subsets
            || served.route.backends().iter().any(|key| {
                case.store
                    .routes_to(&key.via_endpoints())
                    .any(|other| sessions_conflict(case.set, other))
            })
    })
}

/// Whether both Ingresses configure the same kind of session affinity, but differently.
fn sessions_conflict(own: &RouteSet, other: &RouteSet) -> bool {
    if let (Some(a), Some(b)) = (&own.effects.affinity, &other.effects.affinity)
        && (a.cookie.name != b.cookie.name || a.mode != b.mode)
    {
        return true;
    }
    matches!((&own.effects.hash_by, &other.effects.hash_by), (Some(a), Some(b)) if a != b)
}

pub fn cookie_of_root(case: &Case<'_>) -> Option<String> {
    let affinity = case.set.effects.affinity.as_ref()?;
    if affinity.cookie.path.is_some() {
        return None;
    }
    case.find(|served| served.kind == PathMatch::Pattern)
}

pub fn scheme_of_balancer(case: &Case<'_>) -> Option<String> {
    let effects = &case.set.effects;
    let has_cookie = effects
        .affinity
        .as_ref()
        .is_some_and(|affinity| affinity.cookie.secure.is_none());
    let has_url = case.set.host_effects.app_root.is_some() || effects.login.is_some();
    let url = case.when(case.settings.use_forwarded_headers && (has_cookie || has_url))?;
    Some(format!("{url} with X-Forwarded-Proto: https"))
}

pub fn https_before_app_root(case: &Case<'_>) -> Option<String> {
    case.set.host_effects.app_root.as_ref()?;
    case.find(|served| served.path() == "/" && is_redirected(served))
        .map(|url| url.replace("https://", "http://"))
}

fn is_redirected(served: &Served<'_>) -> bool {
    let redirect = served.route.policy.redirect;
    redirect == HttpsRedirect::Always || redirect == HttpsRedirect::IfTls && served.host.has_tls
}

pub fn service_upstream_of_own_paths(case: &Case<'_>) -> Option<String> {
    if !case.store.has_service_upstream() {
        return None;
    }

    case.find(|served| {
        let RouteAction::Forward(key) = &served.route.action else {
            return false;
        };
        let filed = key.via_endpoints();
        let users = case
            .store
            .routes_to(&filed)
            .filter(|set| is_served(case.store, case.settings, set));
        let oldest = users.min_by_key(|set| set.owner.age_order());
        oldest.is_some_and(|set| {
            set.effects
                .backend
                .by_service
                .unwrap_or(case.settings.service_upstream)
                != key.by_service
        })
    })
}

pub fn canary_of_other_path_type(case: &Case<'_>) -> Option<String> {
    let differs = |canary: &HostRules| {
        let mains = case.sets_of(&canary.host);
        let rules = mains.iter().flat_map(|set| set.rules_of(&canary.host));
        let types: HashSet<_> = rules.map(|rule| (&rule.path, rule.path_type)).collect();
        canary.rules.iter().any(|rule| {
            let has = |kind| types.contains(&(&rule.path, kind));
            let others = [PathType::Prefix, PathType::ImplementationSpecific];
            rule.path_type != PathType::Exact && !has(rule.path_type) && others.into_iter().any(has)
        })
    };
    case.when(case.set.is_canary() && case.set.hosts.iter().any(differs))
}

pub fn alias_of_one_label(case: &Case<'_>) -> Option<String> {
    let alias = case
        .set
        .host_effects
        .aliases
        .iter()
        .find(|alias| matches!(alias, HostPattern::Wildcard(_)))?;
    Some(format!("http://{}/", alias.to_string().replace('*', "a.b")))
}

/// Finds an Ingress that the gateway serves although ingress-nginx fails on it: for an invalid
/// buffer size, custom headers without an allowlist, or an IP address as an ExternalName.
pub fn served_where_nginx_fails(case: &Case<'_>) -> Option<String> {
    let is_size = |text: &str| {
        let number = text
            .strip_suffix(['b', 'k', 'm', 'g', 'B', 'K', 'M', 'G'])
            .unwrap_or(text);
        number.is_empty() || number.parse::<u64>().is_ok()
    };
    let sizes = [
        "client-body-buffer-size",
        "proxy-buffer-size",
        "proxy-busy-buffers-size",
    ];
    let has_invalid_size = sizes
        .into_iter()
        .filter_map(|name| case.annotation(name))
        .any(|size| !is_size(size.trim()));

    let has_unlisted_fields = case.set.effects.policy.response_fields.is_some()
        && case.settings.global_allowed_response_headers.is_empty();

    let mut services = case
        .set
        .backends()
        .filter_map(|backend| case.store.service(&backend.service));
    let has_address = services.any(
        |service| matches!(&service.kind, ServiceKind::ExternalName(name) if name.parse::<IpAddr>().is_ok()),
    );

    case.when(has_invalid_size || has_unlisted_fields || has_address)
}

pub fn stricter_login_cache(case: &Case<'_>) -> Option<String> {
    case.when(case.annotation("auth-cache-key").is_some())
        .map(|url| format!("{url} without credentials"))
}

pub fn sign_in_only_for_auth_url(case: &Case<'_>) -> Option<String> {
    let other_401 = case
        .annotation("auth-type")
        .or(case.annotation("custom-http-errors"));
    case.when(case.annotation("auth-signin").and(other_401).is_some())
}

pub fn variables_of_client(case: &Case<'_>) -> Option<String> {
    let names = [
        "auth-url",
        "auth-cache-key",
        "auth-request-redirect",
        "auth-snippet",
    ];
    let texts = names.into_iter().filter_map(|name| case.annotation(name));
    let mut variables = texts
        .flat_map(|text| text.split('$').skip(1))
        .map(|variable| variable.trim_start_matches('{'));
    let starts = ["uri", "document_uri", "arg", "is_args", "query_string"];
    case.when(variables.any(|variable| starts.iter().any(|start| variable.starts_with(start))))
}

pub fn custom_header_variables(case: &Case<'_>) -> Option<String> {
    let fields = case
        .store
        .config_map(case.set.effects.policy.response_fields.as_ref()?)?;
    case.when(
        fields.data.len() <= MAX_HEADER_FIELDS
            && fields.data.values().any(|value| value.contains('$')),
    )
}

pub fn cipher_groups(case: &Case<'_>) -> Option<String> {
    let of_backend = if has_backend_tls(case.set) {
        case.annotation("proxy-ssl-ciphers")
    } else {
        None
    };
    let mut lists = case.annotation("ssl-ciphers").into_iter().chain(of_backend);
    case.when(lists.any(|list| !portcullis_settings::openssl::lacking_in_groups(list).is_empty()))
}

pub fn rate_rules_add_up(case: &Case<'_>) -> Option<String> {
    let of_settings = [
        case.settings.server_snippet.snippet(),
        case.settings.location_snippet.snippet(),
    ];
    let [server, location] =
        of_settings.map(|snippet| snippet.is_some_and(|snippet| !snippet.rates.rules.is_empty()));
    case.when(
        server && case.mentions(&["limit_req "])
            || (server || location) && case.mentions(&["limit_req_dry_run on"]),
    )
}

pub fn verified_without_secret(case: &Case<'_>) -> Option<String> {
    let tls = case.set.effects.backend.tls.as_ref()?;
    let is_annotated = case.annotation("proxy-ssl-verify").is_some();
    case.when(has_backend_tls(case.set) && tls.verify && tls.secret.is_none() && is_annotated)
}

pub fn backend_tls_of_own_paths(case: &Case<'_>) -> Option<String> {
    let has_secret = |set: &RouteSet| {
        set.effects
            .backend
            .tls
            .as_ref()
            .is_some_and(|tls| tls.secret.is_some())
    };
    if !has_backend_tls(case.set) || has_secret(case.set) {
        return None;
    }
    case.on_host(|sets| sets.iter().any(|set| has_secret(set)))
}

fn has_backend_tls(set: &RouteSet) -> bool {
    !matches!(
        set.effects.backend.protocol(),
        BackendProtocol::Http1 | BackendProtocol::H2c
    )
}

pub fn error_without_page(case: &Case<'_>) -> Option<String> {
    case.find(|served| {
        let pages = served.route.policy.error_pages.as_ref();
        pages.is_some_and(|pages| pages.default_backend.is_none())
    })
}

pub fn global_rate_limit(case: &Case<'_>) -> Option<String> {
    case.find(|served| {
        served
            .route
            .policy
            .limits
            .as_ref()
            .is_some_and(|limits| limits.global.is_some())
    })
}

pub fn rules_for_passthrough(case: &Case<'_>) -> Option<String> {
    let is_affected = |served: &Served<'_>| {
        served.host.passthrough.as_ref().is_some_and(|passthrough| {
            let policy = &passthrough.route.policy;
            policy.sources.is_some()
                || policy.limits.is_some()
                || matches!(served.host.pattern, HostPattern::Wildcard(_))
        })
    };
    case.find(is_affected)
        .map(|url| url.replace("http://", "https://"))
}

pub fn passthrough_backend_tls(case: &Case<'_>) -> Option<String> {
    case.annotation("ssl-passthrough")?;
    let stated = case
        .annotation("backend-protocol")
        .unwrap_or_default()
        .trim()
        .to_ascii_uppercase();
    let is_affected = |served: &Served<'_>| {
        let policy = &served.route.policy;
        let host = served.host;
        matches!(
            policy.protocol,
            BackendProtocol::Https | BackendProtocol::Grpcs
        ) && !matches!(&*stated, "HTTPS" | "GRPCS")
            && !policy.backend_mtls
            && (host.passthrough.is_none() || !is_redirected(served))
    };
    case.find(is_affected)
}

pub fn all_server_snippets(case: &Case<'_>) -> Option<String> {
    case.find(|served| served.host.snippet.is_some())?;
    case.on_host(|sets| {
        let mut snippets = sets
            .iter()
            .filter_map(|set| set.host_effects.snippet.as_ref());
        snippets
            .next()
            .is_some_and(|first| snippets.any(|other| other != first))
    })
}

pub fn server_header_rules(case: &Case<'_>) -> Option<String> {
    let adds = |rules: &HeaderRules| rules.response.iter().any(ResponseRule::is_added);
    let effects = &case.set.effects;
    let hides = effects.login.is_some()
        || effects
            .snippet
            .as_ref()
            .is_some_and(|snippet| adds(&snippet.headers));
    case.find(|served| {
        let snippet = served.host.snippet.as_ref();
        snippet.is_some_and(|snippet| {
            !snippet.headers.request.is_empty() || hides && adds(&snippet.headers)
        })
    })
}

/// Finds a host on which lists of header fields, such as `proxy_hide_header`, are set at several
/// levels. The gateway applies all of them, and nginx only the innermost.
pub fn field_lists_add_up(case: &Case<'_>) -> Option<String> {
    let of_settings: Vec<HeaderName> = case
        .settings
        .hide_headers
        .iter()
        .filter_map(|name| name.parse().ok())
        .collect();
    // In nginx an inner list replaces the outer one, which drops the names that it does not repeat.
    let drops = |outer: &[HeaderName], inner: &[HeaderName]| {
        let inner: HashSet<_> = inner.iter().collect();
        !inner.is_empty() && outer.iter().any(|name| !inner.contains(name))
    };
    let has_own_ignore_list = case
        .annotation("configuration-snippet")
        .is_some_and(|text| text.contains("proxy_ignore_headers"));
    let none = HeaderRules::default();

    // The routes of an Ingress on one host have the same rules.
    case.find_host(|served| {
        let host = served
            .host
            .snippet
            .as_ref()
            .map_or(&none, |snippet| &snippet.headers);
        let route = served.route.policy.headers.as_deref().unwrap_or(&none);
        let innermost = if route.hidden.is_empty() {
            &host.hidden
        } else {
            &route.hidden
        };
        drops(&of_settings, innermost)
            || drops(&host.hidden, &route.hidden)
            || drops(&host.passed_accel, &route.passed_accel)
            || has_own_ignore_list && host.ignores_accel_redirect && !route.ignores_accel_redirect
    })
}

pub fn fields_before_replacement(case: &Case<'_>) -> Option<String> {
    let variables = [
        "upstream_http_location",
        "upstream_http_refresh",
        "upstream_http_set_cookie",
    ];
    if !case.mentions(&variables) {
        return None;
    }

    let replaces = |rules: &HeaderRules| !rules.replacements.is_empty();
    case.find(|served| {
        served.route.policy.headers.as_deref().is_some_and(replaces)
            || served
                .host
                .snippet
                .as_ref()
                .is_some_and(|snippet| replaces(&snippet.headers))
    })
}

fn has_patterns(snippet: &Snippet) -> bool {
    let mut has_any = false;
    snippet.visit_patterns(&mut |_| has_any = true);
    has_any
}

/// Finds a route whose snippets rely on the `server-snippet` of another namespace, which owns the
/// host: they assign one of its variables, or read a group of its regular expressions.
pub fn variables_of_owner(case: &Case<'_>) -> Option<String> {
    let snippets = ["server-snippet", "configuration-snippet", "auth-snippet"]
        .map(|name| case.annotation(name));
    let texts = snippets.into_iter().flatten();

    let lower = |name: &str| name.to_ascii_lowercase();
    let mut assigned: HashSet<_> = texts
        .clone()
        .flat_map(Snippet::variables_in)
        .map(|name| lower(&name))
        .collect();
    for name in case.settings.snippet_variables().iter() {
        assigned.remove(&lower(name));
    }

    // Without a regular expression of its own, `$1` can only mean a group of the owner.
    let mut variables = texts.flat_map(|text| text.split('$').skip(1));
    let reads_groups = variables.any(|name| name.starts_with(|first: char| first.is_ascii_digit()));
    let own_snippet = case.set.effects.snippet.as_deref();
    let lacks_groups = reads_groups && !own_snippet.is_some_and(has_patterns);
    if !lacks_groups && assigned.is_empty() {
        return None;
    }

    case.find(|&Served { host, route, .. }| {
        let Some(of_owner) = &host.snippet else {
            return false;
        };
        if !host.is_guest(route) {
            return false;
        }
        if lacks_groups && has_patterns(of_owner) {
            return true;
        }

        let common = host
            .owner
            .as_ref()
            .and_then(|owner| owner.common_snippets.get(&route.owner.namespace));
        let is_shared = |name| {
            common
                .into_iter()
                .flatten()
                .any(|snippet| snippet.variables.contains(name))
        };
        of_owner
            .variables
            .iter()
            .any(|name| assigned.contains(&lower(name)) && !is_shared(name))
    })
}

/// Finds a route that would redirect, respond or set fields for clients that the owner of its host
/// refuses first.
pub fn owner_refuses_first(case: &Case<'_>) -> Option<String> {
    let effects = &case.set.effects;
    let sets_fields = effects.policy.response_fields.is_some()
        || effects
            .snippet
            .as_ref()
            .is_some_and(|snippet| !snippet.headers.response.is_empty());

    case.find(|&Served { host, route, .. }| {
        let redirects = matches!(route.action, RouteAction::Redirect(_))
            || route
                .rewrite
                .as_ref()
                .is_some_and(|rewrite| rewrite.redirect.is_some());
        let denies = host.binds(route)
            && host
                .snippet
                .as_ref()
                .is_some_and(|snippet| !snippet.access.is_empty());
        let requires_tls = host.is_guest(route)
            && host
                .client_auth
                .as_ref()
                .is_some_and(|auth| auth.requires_tls());

        let may_respond = route.policy.cors.is_some() || route.policy.snippet.is_some();
        (denies && (redirects || sets_fields)) || ((denies || requires_tls) && may_respond)
    })
}

pub fn locations_of_snippets(case: &Case<'_>) -> Option<String> {
    let mut snippets = case
        .set
        .host_effects
        .snippet
        .iter()
        .chain(&case.set.effects.snippet);
    case.when(snippets.any(|snippet| !snippet.services.is_empty() && !snippet.locations.is_empty()))
}

pub fn forbidden_instead_of_close(case: &Case<'_>) -> Option<String> {
    let mut snippets = ["server-snippet", "configuration-snippet"]
        .into_iter()
        .filter_map(|name| case.annotation(name));
    case.when(snippets.any(|text| {
        text.split("return")
            .skip(1)
            .any(|rest| rest.trim_start().starts_with("444"))
    }))
}

pub fn temporal_redirect_code(case: &Case<'_>) -> Option<String> {
    let status = case.set.effects.redirect.as_ref()?.status;
    case.when(
        case.annotation("temporal-redirect").is_some() && status == StatusCode::PERMANENT_REDIRECT,
    )
}

pub fn www_beside_rules(case: &Case<'_>) -> Option<String> {
    let redirected = &case.set.host_effects.redirected;
    let has_rules = |host: &HostPattern| {
        case.sets_of(host)
            .iter()
            .any(|set| !set.index.has_only_challenges)
    };
    case.find(|served| redirected.contains(&served.host.pattern) && has_rules(&served.host.pattern))
}

pub fn blocked_despite_list(case: &Case<'_>) -> Option<String> {
    case.find(|served| {
        served.route.policy.sources.is_some() && !case.settings.block_cidrs.is_empty()
    })
}

pub fn rate_without_buffering(case: &Case<'_>) -> Option<String> {
    case.find(|served| {
        served.route.policy.download_rate.is_some() && !served.route.policy.buffers_response
    })
}

pub fn snippet_was_forbidden(case: &Case<'_>) -> Option<String> {
    let runs =
        case.set.effects.snippet_annotation.is_some() && case.settings.allow_snippet_annotations;
    case.when(runs && case.controller.forbids_snippets())
}

pub fn no_redirect_by_wildcard(case: &Case<'_>) -> Option<String> {
    case.find(|served| {
        served.route.policy.redirect == HttpsRedirect::IfTls && !served.host.has_tls
    })?;
    let has_certificate =
        |host: &HostPattern| case.sets_of(host).iter().any(|set| !set.tls.is_empty());
    case.find_host(|&Served { host, .. }| {
        !host.has_tls
            && host
                .pattern
                .wildcard()
                .is_some_and(|wildcard| has_certificate(&wildcard))
    })
}

pub fn own_annotations(case: &Case<'_>) -> Option<String> {
    let only_here = ["backend-mtls", "proxy-protocol"]
        .into_iter()
        .any(|name| case.annotation(name).is_some());
    case.when(only_here || !case.set.own_annotations.is_empty())
}
