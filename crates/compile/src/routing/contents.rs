//! The data of other objects that routes refer to, such as the users of a Secret. One function each adds it to the
//! policy of a route, or returns the problem.

use std::fmt::Display;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_settings::Settings;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::external_auth::ExternalAuth;
use portcullis_snapshot::access::limits::{Credential, LimitKey, LimitKind};
use portcullis_snapshot::access::tokens::TokenAuth;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snapshot::routing::mirror::{Mirror, Mirrors};
use portcullis_snapshot::routing::route_policy::RoutePolicy;
use portcullis_snippets::header_rules::ResponseRule;
use portcullis_snippets::places::Place;
use portcullis_snippets::request_text::split_name;
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::effects::{Effects, PassedService};
use portcullis_store::{Store, annotations};

use super::header_fields;
use crate::access::api_keys::API_KEY_SECRET;
use crate::access::auth::AUTH_SECRET;
use crate::access::external_auth::Author;
use crate::access::{api_keys, auth, claim_rules, external_auth, oidc, tokens};
use crate::backends::backend_tls;
use crate::backends::external_names::guarded_endpoint;
use crate::problem::Problem;

type Content = fn(&Effects, &Store, &Settings, &mut RoutePolicy) -> Outcome;
type Outcome = Result<(), Problem>;

const CONTENTS: &[Content] = &[
    snippet_annotations,
    passed_services,
    zones,
    pages,
    token,
    api_key,
    users,
    login,
    oidc_login,
    rate_limits,
    shared_limits,
    backend_certificates,
    response_fields,
    mirror,
];

fn snippet_annotations(
    effects: &Effects,
    _: &Store,
    settings: &Settings,
    _: &mut RoutePolicy,
) -> Outcome {
    match effects
        .snippet_annotation
        .filter(|_| !settings.allow_snippet_annotations)
    {
        Some(annotation) => {
            let problem =
                "The setting allow-snippet-annotations forbids snippets: remove the annotation";
            Err(Problem::closing(
                annotation,
                Reason::SnippetRefused,
                problem,
            ))
        }
        None => Ok(()),
    }
}

/// A snippet reaches the Services that `auth-url` can. Because it also returns their responses, it reaches those of
/// other namespaces only where an ExternalName Service could.
fn passed_services(
    effects: &Effects,
    _: &Store,
    settings: &Settings,
    _: &mut RoutePolicy,
) -> Outcome {
    for PassedService {
        annotation,
        backend,
        is_foreign,
    } in &effects.passed
    {
        let service = &backend.service;
        let refuse = |why: &dyn Display| {
            let problem = format!("Service {service} is not allowed in proxy_pass: {why}");
            Problem::closing(annotation, Reason::ExternalNameRefused, problem)
        };
        guarded_endpoint(
            &format!("{}.{}.svc", service.name, service.namespace),
            1,
            settings,
        )
        .map_err(|it| refuse(&it))?;
        let is_listed = settings
            .subrequest_namespaces
            .iter()
            .any(|it| **it == *service.namespace);
        if *is_foreign && !settings.allow_external_name && !is_listed {
            return Err(refuse(
                &"allow-external-name is off, so add its namespace to subrequest-namespaces",
            ));
        }
    }
    Ok(())
}

fn zones(effects: &Effects, _: &Store, settings: &Settings, _: &mut RoutePolicy) -> Outcome {
    let missing = effects
        .zones
        .iter()
        .find(|(_, zone)| !settings.http_snippet.has_zone(zone));
    missing.map_or(Ok(()), |(annotation, zone)| {
        let problem = format!(
            "limit_req names the zone {zone:?}: the setting http-snippet needs a supported limit_req_zone for it"
        );
        Err(Problem::closing(annotation, Reason::SnippetRefused, problem))
    })
}

fn pages(effects: &Effects, _: &Store, settings: &Settings, _: &mut RoutePolicy) -> Outcome {
    let is_defined = |name| {
        settings
            .server_snippet
            .snippet()
            .is_some_and(|it| it.page(name).is_some())
    };
    let missing = effects.pages.iter().find(|(_, name)| !is_defined(name));
    missing.map_or(Ok(()), |(annotation, name)| {
        let problem = format!(
            "error_page names {name}: the server-snippet of this Ingress or of the settings needs such a location, \
             which ends with `return` and forwards nothing"
        );
        Err(Problem::closing(annotation, Reason::SnippetRefused, problem))
    })
}

fn token(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    policy: &mut RoutePolicy,
) -> Outcome {
    // An invalid value is reported already, and must not be reported as missing too.
    let is_invalid = effects
        .refusal
        .is_some_and(|cause| cause.name().starts_with("jwt-"));
    let Some(stated) = effects.token.as_deref().filter(|_| !is_invalid) else {
        return Ok(());
    };
    let issuers = tokens::resolve(stated, store, settings)?;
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
    stated.issuers().try_for_each(|(issuer, is_listed)| {
        let annotation = if is_listed {
            "jwt-issuers"
        } else {
            "jwt-required-claims"
        };
        let of_flow = || claim_rules::about_user_flow(&issuer.provider.issuer, &issuer.required);
        doubtful_rule(
            annotation,
            claim_rules::unmeetable_by_tokens(&issuer.required).or_else(of_flow),
        )
    })
}

fn doubtful_rule(annotation: &'static str, doubt: Option<String>) -> Outcome {
    doubt.map_or(Ok(()), |message| {
        Err(Problem::warning(
            annotation,
            Reason::DoubtfulClaimRule,
            message,
        ))
    })
}

fn api_key(effects: &Effects, store: &Store, _: &Settings, policy: &mut RoutePolicy) -> Outcome {
    // An invalid value is reported already, and must not be reported as missing too.
    let is_invalid = effects
        .refusal
        .is_some_and(|cause| cause.name().starts_with("api-key-"));
    let Some(stated) = effects.api_key.as_deref().filter(|_| !is_invalid) else {
        return Ok(());
    };
    let auth = api_keys::resolve(stated, store)?;
    let unusable = auth.keys.unusable;
    policy.authentication.set(AuthRule::ApiKey(auth));
    if unusable == 0 {
        return Ok(());
    }
    let message = format!(
        "{unusable} entries of the Secret are ignored as API keys: {}.",
        api_keys::rule()
    );
    Err(Problem::warning(
        API_KEY_SECRET,
        Reason::UnusableApiKeys,
        message,
    ))
}

fn users(effects: &Effects, store: &Store, _: &Settings, policy: &mut RoutePolicy) -> Outcome {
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
        "{unusable} users of the Secret are ignored: docs/annotations.md lists the supported password hashes."
    );
    Err(Problem::warning(
        AUTH_SECRET,
        Reason::UnusableUsers,
        message,
    ))
}

fn login(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    policy: &mut RoutePolicy,
) -> Outcome {
    let Some(login) = &effects.login else {
        return Ok(());
    };
    let auth = external_auth::resolve(login, store, Author::Tenant(settings));
    let auth = auth.map_err(|it| Problem::closing(it.annotation(), it.reason(), it))?;
    policy.authentication.set(AuthRule::Service(auth));
    let fields = login.request_fields.as_ref();
    let gaps =
        fields.and_then(|name| header_fields::gaps(name, Place::Request, &login.variables, store));
    gaps.map_or(Ok(()), |message| {
        Err(Problem::warning(
            "auth-proxy-set-headers",
            Reason::UnsupportedAnnotation,
            message,
        ))
    })
}

fn oidc_login(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    policy: &mut RoutePolicy,
) -> Outcome {
    // An invalid value is reported already, and must not be reported as missing too.
    let is_invalid = effects
        .refusal
        .is_some_and(|cause| cause.name().starts_with("oidc-"));
    let Some(stated) = effects.oidc.as_deref().filter(|_| !is_invalid) else {
        return Ok(());
    };
    policy
        .authentication
        .set(AuthRule::Oidc(oidc::resolve(stated, store, settings)?));
    let doubt =
        stated
            .rules
            .as_ref()
            .zip(stated.issuer.as_ref())
            .and_then(|(rules, (issuer, _))| {
                claim_rules::unmeetable(rules)
                    .or_else(|| claim_rules::about_provider(issuer, rules).map(Into::into))
            });
    doubtful_rule("oidc-allow", doubt)
}

fn rate_limits(effects: &Effects, _: &Store, _: &Settings, _: &mut RoutePolicy) -> Outcome {
    // An invalid value is reported already, and must not be reported as missing too.
    if effects.lacks_rate_window
        && effects.refusal != Some(Cause::Annotation("global-rate-limit-window"))
    {
        let problem = "global-rate-limit requires global-rate-limit-window, such as 1m";
        return Err(Problem::closing(
            "global-rate-limit",
            Reason::InvalidAnnotation,
            problem,
        ));
    }
    for limit in effects.limits.iter().flat_map(|limits| limits.rates()) {
        let annotation = if limit.kind == LimitKind::Global {
            "global-rate-limit-key"
        } else {
            "limit-key"
        };
        if let (LimitKey::Text(_, source), Some(stated)) = (limit.key, &effects.api_key) {
            let variable = format!("http_{}", api_keys::fields(stated).0).replace('-', "_");
            if source
                .split('$')
                .skip(1)
                .any(|part| split_name(part).0.eq_ignore_ascii_case(&variable))
            {
                let problem = format!(
                    "{annotation} cannot read the API key in ${variable}: use identity:api-key"
                );
                return Err(Problem::closing(
                    annotation,
                    Reason::InvalidAnnotation,
                    problem,
                ));
            }
        }
        let LimitKey::Credential(credential) = limit.key else {
            continue;
        };
        let (verifies, rule): (fn(&Effects) -> bool, _) = match credential {
            Credential::Claim(_) => (|it| it.token.is_some(), "jwt-issuer"),
            Credential::Login => (|it| it.oidc.is_some(), "oidc-issuer"),
            Credential::ApiKey => (|it| it.api_key.is_some(), "api-key-secret"),
            Credential::User => (|it| it.password.is_some(), "auth-secret"),
        };
        if !verifies(effects) && !effects.gateway.as_deref().is_some_and(verifies) {
            let problem = format!(
                "{annotation} counts for each {}, which requires {rule}",
                limit.key
            );
            return Err(Problem::closing(
                annotation,
                Reason::InvalidAnnotation,
                problem,
            ));
        }
    }
    Ok(())
}

fn shared_limits(
    effects: &Effects,
    _: &Store,
    settings: &Settings,
    _: &mut RoutePolicy,
) -> Outcome {
    if effects.lacks_global_rate && effects.refusal != Some(Cause::Annotation("global-rate-limit"))
    {
        let message = "global-rate-limit-window limits nothing: set the number of requests in global-rate-limit.";
        return Err(Problem::warning(
            "global-rate-limit-window",
            Reason::LimitNotShared,
            message.to_owned(),
        ));
    }
    let Some(limits) = &effects.limits else {
        return Ok(());
    };
    let annotation = if limits.global.is_some() {
        "global-rate-limit"
    } else {
        "limit-shared"
    };
    let (annotation, message) = if limits.has_shared_rate() && settings.rate_limit_server.is_none()
    {
        let remedy = "name a Valkey or Redis server in the setting rate-limit-server";
        (
            annotation,
            format!("Each replica counts alone, although {annotation} is set: {remedy}."),
        )
    } else if limits.is_shared && limits.per_second.or(limits.per_minute).is_none() {
        let message = "limit-shared has no effect without limit-rps or limit-rpm. Each replica counts limit-connections alone.";
        ("limit-shared", message.into())
    } else {
        return Ok(());
    };
    Err(Problem::warning(
        annotation,
        Reason::LimitNotShared,
        message,
    ))
}

fn backend_certificates(
    effects: &Effects,
    store: &Store,
    _: &Settings,
    policy: &mut RoutePolicy,
) -> Outcome {
    // A `proxy_pass` can use TLS although the backend of the route does not.
    let applies = backend_tls::applies(&effects.backend) || !effects.passed.is_empty();
    let Some(stated) = effects.backend.tls.as_ref().filter(|_| applies) else {
        return Ok(());
    };
    policy.backend_tls = Some(backend_tls::resolve(stated, store)?);
    let Some(Ok(secret)) = &stated.secret else {
        return Ok(());
    };
    let pair = store.secret(secret).and_then(|secret| secret.key_pair());
    pair.and_then(|pair| backend_tls::without_client_auth(secret, pair))
        .map_or(Ok(()), |message| {
            Err(Problem::warning(
                "proxy-ssl-secret",
                Reason::ClientAuthUsageMissing,
                message,
            ))
        })
}

fn response_fields(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    policy: &mut RoutePolicy,
) -> Outcome {
    let Some(config_map) = &effects.policy.response_fields else {
        return Ok(());
    };
    let fields = header_fields::resolve(config_map, &[], store).map_err(|error| {
        Problem::error(
            "custom-headers",
            error.reason(),
            format!("{error}. Responses do not get its fields."),
        )
    })?;
    let allowed = &settings.global_allowed_response_headers;
    let is_allowed =
        |name: &str| allowed.is_empty() || allowed.iter().any(|it| it.eq_ignore_ascii_case(name));
    if let Some((name, _)) = fields.iter().find(|(name, _)| !is_allowed(name.as_str())) {
        let problem = format!(
            "The setting global-allowed-response-headers does not list {name}: remove it from ConfigMap {config_map}"
        );
        return Err(Problem::closing(
            "custom-headers",
            Reason::ForbiddenByOperator,
            problem,
        ));
    }
    for (name, value) in fields {
        Arc::make_mut(policy.headers.get_or_insert_default())
            .response
            .push(ResponseRule::Set(name, value));
    }
    Ok(())
}

fn mirror(effects: &Effects, _: &Store, settings: &Settings, policy: &mut RoutePolicy) -> Outcome {
    let Some(stated) = &effects.mirror else {
        return Ok(());
    };
    let server =
        external_auth::server(&stated.server, Author::Tenant(settings)).map_err(|error| {
            let message = format!("The server is not allowed: {error}. It gets no requests.");
            Problem::error("mirror-target", Reason::ExternalNameRefused, message)
        })?;
    let mirror = Mirror {
        url: stated.url.clone().with_query(),
        server,
        host: stated.host.clone(),
        gets_body: stated.gets_body,
    };
    policy.mirror = Some(Mirrors::new(Some(mirror.into())));
    Ok(())
}

/// Adds all contents to `policy`. If an annotation closes the routes, adds none and returns its name.
pub(crate) fn resolve(
    effects: &Effects,
    store: &Store,
    settings: &Settings,
    policy: &mut RoutePolicy,
) -> Result<(), &'static str> {
    let mut resolved = policy.clone();
    for content in CONTENTS {
        if let Err(Problem {
            closes: true,
            annotation,
            ..
        }) = content(effects, store, settings, &mut resolved)
        {
            return Err(annotation);
        }
    }
    *policy = resolved;
    Ok(())
}

/// Resolves the external authentication of all routes.
pub(crate) fn global_auth(
    store: &Store,
    settings: &Settings,
) -> Option<Result<Arc<ExternalAuth>, (String, String)>> {
    let login = match annotations::global_login(settings) {
        Ok(login) => login?,
        Err((setting, expects)) => return Some(Err((setting, format!("It must be {expects}")))),
    };
    let resolved = external_auth::resolve(&login, store, Author::Operator);
    Some(resolved.map_err(|error| ("global-auth-url".to_owned(), error.to_string())))
}

/// Reports problems with the settings for all routes, and with the objects that they refer to.
pub(crate) fn diagnose_defaults(store: &Store, settings: &Settings) -> Vec<Diagnostic> {
    let auth = global_auth(store, settings)
        .and_then(Result::err)
        .map(|(field, problem)| {
            let message =
                format!("{problem}. Requests are refused (503) rather than served without it.");
            Diagnostic::general(Severity::Error, field, Reason::InvalidSetting, message)
        });
    header_fields::diagnose(store, settings)
        .into_iter()
        .chain(auth)
        .collect()
}

/// Reports problems with the objects that a route set refers to.
pub(crate) fn diagnose(set: &RouteSet, store: &Store, settings: &Settings) -> Vec<Diagnostic> {
    diagnose_under(None, set, store, settings)
}

/// The same for a route below the annotations of a Gateway.
pub(crate) fn diagnose_under(
    gateway: Option<&Arc<Effects>>,
    set: &RouteSet,
    store: &Store,
    settings: &Settings,
) -> Vec<Diagnostic> {
    let mut unused = RoutePolicy::new(settings);
    let secured =
        backend_tls::has_tls_backend(set, settings).then(|| backend_tls::with_tls(&set.effects));
    let effects = secured.as_ref().unwrap_or(&set.effects);
    let below = gateway.map(|it| Effects {
        gateway: Some(it.clone()),
        ..effects.clone()
    });
    let effects = below.as_ref().unwrap_or(effects);
    let problems = CONTENTS
        .iter()
        .filter_map(|content| content(effects, store, settings, &mut unused).err());
    let report = |Problem {
                      severity,
                      annotation,
                      reason,
                      message,
                      ..
                  }| {
        let field = annotations::field_in(set, annotation, settings);
        Diagnostic::new(severity, set.object(), field, reason, message)
    };
    problems.map(report).collect()
}
