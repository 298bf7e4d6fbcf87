//! Resolves the data in other objects that routes refer to, such as the users in a Secret. Each
//! step adds one kind of data to a route's policy, or returns a problem.

use std::fmt::Display;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, Reason};
use portcullis_settings::Settings;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::external_auth::ExternalAuth;
use portcullis_snapshot::access::limits::{Credential, LimitKey, LimitKind};
use portcullis_snapshot::access::tokens::TokenAuth;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::mirror::{RouteMirrors, UrlMirror};
use portcullis_snapshot::routing::route_policy::RoutePolicy;
use portcullis_snippets::header_rules::ResponseRule;
use portcullis_snippets::places::VariableContext;
use portcullis_snippets::request_text::split_name;
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::effects::{Effects, PassedService};
use portcullis_store::shared_variables::is_custom;
use portcullis_store::{Store, annotations};

use super::header_fields;
use crate::access::api_keys::API_KEY_SECRET;
use crate::access::auth::AUTH_SECRET;
use crate::access::external_auth::UrlAuthor;
use crate::access::{api_keys, auth, claim_rules, external_auth, oidc, tokens};
use crate::backends::backend_tls;
use crate::backends::external_names::guarded_endpoint;
use crate::problem::AnnotationProblem;
use crate::tls::certificates::backends::BackendClientCertificates;

/// Checks one group of annotations, and adds the referenced data to the policy.
type ResolveStep = fn(&Effects, &Store, &Settings, &mut RoutePolicy) -> StepResult;
/// An error can be just a warning, in which case the step has still added its data.
type StepResult = Result<(), AnnotationProblem>;

const STEPS: &[ResolveStep] = &[
    check_snippets_allowed,
    check_passed_services,
    check_limit_zones,
    check_error_pages,
    add_token_auth,
    add_api_keys,
    add_users,
    add_external_auth,
    add_oidc_login,
    check_rate_limits,
    check_shared_limits,
    add_response_fields,
    add_mirror,
];

/// Returns whether an annotation with this prefix has an invalid value. That has already been
/// reported, so the annotation must not be reported as missing too.
fn has_invalid(effects: &Effects, prefix: &str) -> bool {
    effects
        .refusal
        .is_some_and(|cause| cause.name().starts_with(prefix))
}

fn warn(annotation: &'static str, reason: Reason, message: impl Into<String>) -> StepResult {
    Err(AnnotationProblem::warning(
        annotation,
        reason,
        message.into(),
    ))
}

fn close(annotation: &'static str, reason: Reason, problem: impl Display) -> StepResult {
    Err(AnnotationProblem::fail_closed(annotation, reason, problem))
}

fn check_snippets_allowed(
    effects: &Effects,
    _: &Store,
    settings: &Settings,
    _: &mut RoutePolicy,
) -> StepResult {
    if let Some(annotation) = effects.snippet_annotation
        && !settings.allow_snippet_annotations
    {
        let problem = "The allow-snippet-annotations setting forbids snippets: remove this one";
        return close(annotation, Reason::SnippetRefused, problem);
    }
    Ok(())
}

/// Checks the Services in `proxy_pass`. A snippet can reach the same Services as `auth-url`. But
/// because it also returns their responses, it can only reach other namespaces if an ExternalName
/// Service could, or if `subrequest-namespaces` lists them.
fn check_passed_services(
    effects: &Effects,
    _: &Store,
    settings: &Settings,
    _: &mut RoutePolicy,
) -> StepResult {
    for PassedService {
        annotation,
        backend,
        is_foreign,
    } in &effects.passed
    {
        let service = &backend.service;
        let refuse = |why: &dyn Display| {
            let problem = format!("Service {service} is not allowed in proxy_pass: {why}");
            AnnotationProblem::fail_closed(annotation, Reason::ExternalNameRefused, problem)
        };

        // Only the name is checked here, so any port will do.
        let host = format!("{}.{}.svc", service.name, service.namespace);
        guarded_endpoint(&host, 1, settings).map_err(|error| refuse(&error))?;

        let is_listed = settings
            .subrequest_namespaces
            .iter()
            .any(|listed| **listed == *service.namespace);
        // `is_foreign` means that the Service is in another namespace. With `allow-external-name`,
        // a tenant can reach it anyway.
        if *is_foreign && !settings.allow_external_name && !is_listed {
            return Err(refuse(
                &"allow-external-name is off, so add its namespace to subrequest-namespaces",
            ));
        }
    }
    Ok(())
}

fn check_limit_zones(
    effects: &Effects,
    _: &Store,
    settings: &Settings,
    _: &mut RoutePolicy,
) -> StepResult {
    let missing = effects
        .zones
        .iter()
        .find(|(_, zone)| !settings.http_snippet.has_zone(zone));
    let Some((annotation, zone)) = missing else {
        return Ok(());
    };

    let problem = format!(
        "limit_req names the zone {zone:?}: the http-snippet setting needs a supported \
         limit_req_zone for it"
    );
    close(annotation, Reason::SnippetRefused, problem)
}

fn check_error_pages(
    effects: &Effects,
    _: &Store,
    settings: &Settings,
    _: &mut RoutePolicy,
) -> StepResult {
    let is_defined = |name| {
        settings
            .server_snippet
            .snippet()
            .is_some_and(|snippet| snippet.page(name).is_some())
    };
    let missing = effects.pages.iter().find(|(_, name)| !is_defined(name));
    let Some((annotation, name)) = missing else {
        return Ok(());
    };

    let problem = format!(
        "error_page names {name}: its own server-snippet, or that of the settings, needs \
         such a location, which ends with `return` and forwards nothing"
    );
    close(annotation, Reason::SnippetRefused, problem)
}

/// Adds JWT verification, and warns about claim rules that probably do not work as intended.
fn add_token_auth(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    policy: &mut RoutePolicy,
) -> StepResult {
    // The invalid annotation has already been reported, and the route fails closed.
    if has_invalid(effects, "jwt-") {
        return Ok(());
    }
    let Some(stated) = effects.token.as_deref() else {
        return Ok(());
    };

    let issuers = tokens::resolve(stated, store, settings)?;

    // Claims are only kept after verification if a rate limit counts by one.
    let keeps_claims = effects
        .limits
        .as_ref()
        .is_some_and(|limits| limits.reads_claims());
    let auth = TokenAuth {
        issuers,
        source: stated.source.clone(),
        fields: stated.fields.clone(),
        keeps_claims,
    };
    policy.authentication.set(AuthRule::Token(auth.into()));

    for (issuer, is_listed) in stated.issuers() {
        // `is_listed` means that the issuer comes from `jwt-issuers`, which also has its claim
        // rules. The single `jwt-issuer` has them in their own annotation.
        let annotation = if is_listed {
            "jwt-issuers"
        } else {
            "jwt-required-claims"
        };
        let warning = claim_rules::unmeetable_by_tokens(&issuer.required)
            .or_else(|| claim_rules::user_flow_warning(&issuer.provider.issuer, &issuer.required));
        if let Some(message) = warning {
            return warn(annotation, Reason::DoubtfulClaimRule, message);
        }
    }
    Ok(())
}

/// Adds the API key check, and warns about entries in the Secret that cannot be keys.
fn add_api_keys(
    effects: &Effects,
    store: &Store,
    _: &Settings,
    policy: &mut RoutePolicy,
) -> StepResult {
    // The invalid annotation has already been reported, and the route fails closed.
    if has_invalid(effects, "api-key-") {
        return Ok(());
    }
    let Some(stated) = effects.api_key.as_deref() else {
        return Ok(());
    };

    let auth = api_keys::resolve(stated, store)?;
    let unusable = auth.keys.unusable;
    policy.authentication.set(AuthRule::ApiKey(auth));
    if unusable == 0 {
        return Ok(());
    }

    let message = format!(
        "{unusable} entries in the Secret are ignored as API keys: {}.",
        api_keys::rule()
    );
    warn(API_KEY_SECRET, Reason::UnusableApiKeys, message)
}

fn add_users(
    effects: &Effects,
    store: &Store,
    _: &Settings,
    policy: &mut RoutePolicy,
) -> StepResult {
    let Some(password) = &effects.password else {
        return Ok(());
    };

    let auth = auth::resolve(password, store)?;
    let unusable = auth.users.unusable;
    policy.authentication.set(AuthRule::Password(auth));
    if unusable == 0 {
        return Ok(());
    }

    let message = format!(
        "{unusable} users are ignored: docs/annotations.md lists the supported \
         password hashes."
    );
    warn(AUTH_SECRET, Reason::UnusableUsers, message)
}

/// Adds the `auth-url` subrequest, and warns about unsupported variables in its headers.
fn add_external_auth(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    policy: &mut RoutePolicy,
) -> StepResult {
    let Some(login) = &effects.login else {
        return Ok(());
    };

    let auth = external_auth::resolve(login, store, UrlAuthor::Tenant(settings));
    let auth = auth.map_err(|error| {
        AnnotationProblem::fail_closed(error.annotation(), error.reason(), &error)
            .with_repair(error.repair())
    })?;
    policy.authentication.set(AuthRule::Service(auth));

    // `request_fields` names the `auth-proxy-set-headers` ConfigMap. Without one, there are no
    // headers to check.
    if let Some(name) = &login.request_fields
        && let Some(finding) = header_fields::report_unset_variables(
            Reason::UnsupportedAnnotation,
            name,
            VariableContext::Request,
            &login.variables,
            store,
        )
    {
        // This error is only a warning: the subrequest has been added, and the route is served.
        return Err(AnnotationProblem {
            annotation: "auth-proxy-set-headers",
            finding,
        });
    }
    Ok(())
}

/// Adds the OpenID Connect login, and warns if `oidc-allow` probably does not work as intended.
fn add_oidc_login(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    policy: &mut RoutePolicy,
) -> StepResult {
    // The invalid annotation has already been reported, and the route fails closed.
    if has_invalid(effects, "oidc-") {
        return Ok(());
    }
    let Some(stated) = effects.oidc.as_deref() else {
        return Ok(());
    };

    let login = oidc::resolve(stated, store, settings)?;
    policy.authentication.set(AuthRule::Oidc(login));

    if let (Some(rules), Some((issuer, _))) = (&stated.rules, &stated.issuer) {
        if let Some(message) = claim_rules::unmeetable(rules) {
            return warn("oidc-allow", Reason::DoubtfulClaimRule, message);
        }
        if let Some(message) = claim_rules::provider_warning(issuer, rules) {
            return warn("oidc-allow", Reason::DoubtfulClaimRule, message);
        }
    }
    Ok(())
}

/// Makes a route fail closed if its rate limit cannot be enforced, because it lacks a window or
/// counts by a key that is not available.
fn check_rate_limits(
    effects: &Effects,
    _: &Store,
    _: &Settings,
    _: &mut RoutePolicy,
) -> StepResult {
    // An invalid value has already been reported, and must not be reported as missing too.
    if effects.lacks_rate_window
        && effects.refusal != Some(FailClosedCause::Annotation("global-rate-limit-window"))
    {
        let problem = "global-rate-limit requires global-rate-limit-window, such as 1m";
        return close("global-rate-limit", Reason::InvalidAnnotation, problem);
    }

    for limit in effects.limits.iter().flat_map(|limits| limits.rates()) {
        let annotation = if limit.kind == LimitKind::Global {
            "global-rate-limit-key"
        } else {
            "limit-key"
        };

        // A variable cannot supply the route's API key. A credential identifies a client only if
        // the route or its Gateway verifies it. All other keys are always available.
        let problem = match limit.key {
            LimitKey::Text(_, source) => api_key_variable_in(source, effects).map(|variable| {
                format!("{annotation} cannot read the API key in ${variable}: use identity:api-key")
            }),
            key @ LimitKey::Credential(credential) => missing_rule_for(credential, effects)
                .map(|rule| format!("{annotation} counts for each {key}, which requires {rule}")),
            _ => None,
        };
        if let Some(problem) = problem {
            return close(annotation, Reason::InvalidAnnotation, problem);
        }
    }
    Ok(())
}

/// Returns the variable for the route's API key header, if `text` uses it.
fn api_key_variable_in(text: &str, effects: &Effects) -> Option<String> {
    let (header, _) = api_keys::fields(effects.api_key.as_ref()?);
    let variable = format!("http_{header}").replace('-', "_");
    let mut used = text.split('$').skip(1).map(|part| split_name(part).0);
    used.any(|name| name.eq_ignore_ascii_case(&variable))
        .then_some(variable)
}

/// Returns the annotation that verifies `credential`, if neither the route nor its Gateway has it.
fn missing_rule_for(credential: &Credential, effects: &Effects) -> Option<&'static str> {
    let (verifies, rule): (fn(&Effects) -> bool, _) = match credential {
        Credential::Claim(_) => (|effects| effects.token.is_some(), "jwt-issuer"),
        Credential::Login => (|effects| effects.oidc.is_some(), "oidc-issuer"),
        Credential::ApiKey => (|effects| effects.api_key.is_some(), "api-key-secret"),
        Credential::User => (|effects| effects.password.is_some(), "auth-secret"),
    };
    let is_verified = verifies(effects) || effects.gateway.as_deref().is_some_and(verifies);
    (!is_verified).then_some(rule)
}

/// Warns about limits that are meant to be shared between replicas, but are not.
fn check_shared_limits(
    effects: &Effects,
    _: &Store,
    settings: &Settings,
    _: &mut RoutePolicy,
) -> StepResult {
    // An invalid value has already been reported, and must not be reported as missing too.
    if effects.lacks_global_rate
        && effects.refusal != Some(FailClosedCause::Annotation("global-rate-limit"))
    {
        let message = "global-rate-limit-window limits nothing: set the number of requests in \
                       global-rate-limit.";
        return warn("global-rate-limit-window", Reason::LimitNotShared, message);
    }

    let Some(limits) = &effects.limits else {
        return Ok(());
    };

    // A rate is shared through `global-rate-limit` or `limit-shared`, and replicas can only share
    // it through the server.
    if limits.has_shared_rate() && settings.rate_limit_server.is_none() {
        let annotation = if limits.global.is_some() {
            "global-rate-limit"
        } else {
            "limit-shared"
        };
        let remedy = "if you run several, set rate-limit-server to a Valkey or Redis server";
        let message =
            format!("Each instance counts alone, although {annotation} is set: {remedy}.");
        return warn(annotation, Reason::LimitNotShared, message);
    }

    if limits.is_shared && limits.per_second.or(limits.per_minute).is_none() {
        let message = "limit-shared has no effect without limit-rps or limit-rpm. Each instance \
                       counts limit-connections alone.";
        return warn("limit-shared", Reason::LimitNotShared, message);
    }
    Ok(())
}

/// Adds the `proxy-ssl-*` options, and warns if the client certificate is unsuitable, or if its
/// renewal is held back.
fn add_backend_tls(
    effects: &Effects,
    store: &Store,
    for_backends: &BackendClientCertificates,
    policy: &mut RoutePolicy,
) -> StepResult {
    // A `proxy_pass` can use TLS even if the route's own backend does not.
    let uses_tls = backend_tls::applies(&effects.backend) || !effects.passed.is_empty();
    let Some(stated) = &effects.backend.tls else {
        return Ok(());
    };

    // Without TLS, most options are merely unused. A pin is a guard, so it must not be ignored.
    if !uses_tls && stated.pins.is_empty() {
        return Ok(());
    }
    if !uses_tls {
        let problem = "The pinned certificate would not be checked: set backend-protocol to HTTPS \
                       or GRPCS, without backend-mtls";
        return close("proxy-ssl-fingerprint", Reason::InvalidAnnotation, problem);
    }
    policy.backend_tls = Some(backend_tls::resolve(stated, store, for_backends)?);
    if let Some(of_standby) = stated.for_standby() {
        policy.standby_tls = Some(backend_tls::resolve(&of_standby, store, for_backends)?);
    }

    // Without `proxy-ssl-secret` there is no client certificate to check. An invalid name has
    // already failed above.
    let Some(Ok(name)) = &stated.secret else {
        return Ok(());
    };

    // A held certificate has failed the renewal checks, so the previous one is presented. The error
    // only reports that: the TLS options have been added.
    if let Some(held) = for_backends.held(name) {
        return Err(AnnotationProblem {
            annotation: "proxy-ssl-secret",
            finding: held.finding.clone(),
        });
    }

    // The Secret may contain only a CA, and then no certificate is presented.
    if let Some(pair) = for_backends.pair(store, name)
        && let Some(message) = backend_tls::without_client_auth(name, pair)
    {
        return warn("proxy-ssl-secret", Reason::ClientAuthUsageMissing, message);
    }
    Ok(())
}

/// Adds the response headers from the `custom-headers` ConfigMap. An unusable ConfigMap only loses
/// its headers, but a header that the operator forbids makes the route fail closed.
fn add_response_fields(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    policy: &mut RoutePolicy,
) -> StepResult {
    let Some(config_map) = &effects.policy.response_fields else {
        return Ok(());
    };

    // A built-in variable keeps its value, even if a snippet assigns one with the same name.
    let mut variables = settings.snippet_variables();
    variables.extend_from_slice(&effects.response_variables);
    variables.retain(|name| is_custom(name));
    let fields = header_fields::resolve(config_map, &variables, store).map_err(|error| {
        AnnotationProblem::ignored(
            "custom-headers",
            error.reason(),
            format!("{error}. Responses do not get its fields."),
        )
        .with_repair(error.repair())
    })?;

    let allowed = &settings.global_allowed_response_headers;

    // An empty list means that the operator has set no restriction.
    let is_allowed = |name: &str| {
        allowed.is_empty()
            || allowed
                .iter()
                .any(|listed| listed.eq_ignore_ascii_case(name))
    };
    if let Some((name, _)) = fields.iter().find(|(name, _)| !is_allowed(name.as_str())) {
        let problem = format!(
            "The global-allowed-response-headers setting does not list {name}: remove it from \
             ConfigMap {config_map}"
        );
        return close("custom-headers", Reason::ForbiddenByOperator, problem);
    }

    for (name, value) in fields {
        Arc::make_mut(policy.headers.get_or_insert_default())
            .response
            .push(ResponseRule::Set(name, value));
    }
    Ok(())
}

/// Adds the `mirror-target`. A forbidden server only disables mirroring, because clients do not
/// depend on it.
fn add_mirror(
    effects: &Effects,
    _: &Store,
    settings: &Settings,
    policy: &mut RoutePolicy,
) -> StepResult {
    let Some(stated) = &effects.mirror else {
        return Ok(());
    };
    let server =
        external_auth::server(&stated.server, UrlAuthor::Tenant(settings)).map_err(|error| {
            let message = format!("The server is not allowed: {error}. It gets no requests.");
            AnnotationProblem::ignored("mirror-target", Reason::ExternalNameRefused, message)
        })?;

    let mirror = UrlMirror {
        url: stated.url.clone().with_query(),
        server,
        host: stated.host.clone(),
        gets_body: stated.gets_body,
    };
    policy.mirror = Some(RouteMirrors::new(Some(mirror.into())));
    Ok(())
}

/// Adds all referenced data to `policy`. If an annotation makes the routes fail closed, adds
/// nothing and returns the annotation's name.
pub(crate) fn resolve(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    for_backends: &BackendClientCertificates,
    policy: &mut RoutePolicy,
) -> Result<(), &'static str> {
    let mut resolved = policy.clone();
    let mut problems = run_steps(effects, store, settings, for_backends, &mut resolved).into_iter();
    if let Some(problem) = problems.find(|problem| problem.finding.effect.closes()) {
        return Err(problem.annotation);
    }
    *policy = resolved;
    Ok(())
}

fn run_steps(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    for_backends: &BackendClientCertificates,
    policy: &mut RoutePolicy,
) -> Vec<AnnotationProblem> {
    let mut problems = Vec::new();
    for step in STEPS {
        problems.extend(step(effects, store, settings, policy).err());
    }
    problems.extend(add_backend_tls(effects, store, for_backends, policy).err());
    problems
}

/// Resolves the global external authentication. An error contains the setting and its problem.
pub(crate) fn global_auth(
    store: &Store,
    settings: &Settings,
) -> Option<Result<Arc<ExternalAuth>, (String, String)>> {
    let login = match annotations::global_login(settings) {
        Ok(login) => login?,
        Err((setting, expects)) => return Some(Err((setting, format!("It must be {expects}")))),
    };
    let resolved = external_auth::resolve(&login, store, UrlAuthor::Operator);
    Some(resolved.map_err(|error| ("global-auth-url".to_owned(), error.to_string())))
}

/// Reports problems with the settings for all routes, and with the objects that they refer to.
pub(crate) fn diagnose_defaults(store: &Store, settings: &Settings) -> Vec<Diagnostic> {
    let mut found = header_fields::diagnose(store, settings);
    if let Some(Err((setting, problem))) = global_auth(store, settings) {
        let finding =
            Finding::error(Reason::InvalidSetting, problem).with_effect(Effect::UNAVAILABLE);
        found.push(finding.located(None, setting));
    }
    found
}

/// Reports problems with the objects that a route set refers to.
pub(crate) fn diagnose(
    set: &RouteSet,
    store: &Store,
    settings: &Settings,
    for_backends: &BackendClientCertificates,
) -> Vec<Diagnostic> {
    diagnose_under(None, set, store, settings, for_backends)
}

/// Like [`diagnose`], but for a route that inherits a Gateway's annotations.
pub(crate) fn diagnose_under(
    gateway: Option<&Arc<Effects>>,
    set: &RouteSet,
    store: &Store,
    settings: &Settings,
    for_backends: &BackendClientCertificates,
) -> Vec<Diagnostic> {
    // The steps must see the same effects as the compiled routes do.
    let secured =
        backend_tls::has_tls_backend(set, settings).then(|| backend_tls::with_tls(&set.effects));
    let effects = secured.as_ref().unwrap_or(&set.effects);
    let below = gateway.map(|gateway| Effects {
        gateway: Some(gateway.clone()),
        ..effects.clone()
    });
    let effects = below.as_ref().unwrap_or(effects);

    let mut discarded = RoutePolicy::new(settings);
    let mut found = Vec::new();
    for problem in run_steps(effects, store, settings, for_backends, &mut discarded) {
        let field = annotations::field_in(set, problem.annotation, settings);
        found.push(problem.finding.at(set.object(), field));
    }
    found
}
