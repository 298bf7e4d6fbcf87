//! Behavior that differs from ingress-nginx by design, with the condition under which it affects an Ingress.
//!
//! Conditions are based on the compiled routes. The compiler reports unsupported annotations.
//! `tests/oracle` compares the gateway with a real nginx, and tolerates only the differences in these lists.

use regex_syntax::ast::Ast;
use regex_syntax::ast::parse::Parser;
use serde::Serialize;

use super::served::Served;
use crate::snapshot::hosts::HttpsRedirect;
use crate::snapshot::paths::PathMatch;
use crate::store::objects::Ingress;

pub(super) struct Difference {
    /// For scripts.
    pub reason: &'static str,
    pub message: &'static str,
    /// Returns a request whose response differs from ingress-nginx.
    pub request: fn(&Ingress, &[Served<'_>]) -> Option<String>,
}

/// A difference that affects every Ingress.
#[derive(Debug, Serialize)]
pub(super) struct General {
    pub reason: &'static str,
    pub request: &'static str,
    pub message: &'static str,
}

pub(super) const OF_INGRESSES: &[Difference] = &[
    Difference {
        reason: "AlternativesFromStart",
        message: "In ingress-nginx only the first alternative of this regular expression must match from the start of \
                  the path, the others match anywhere in it. Here all match from the start: write .* in front of those \
                  that may come later.",
        request: alternatives_from_start,
    },
    Difference {
        reason: "PasswordWithoutType",
        message: "auth-secret alone requires a password. ingress-nginx ignores it without auth-type.",
        request: password_without_type,
    },
    Difference {
        reason: "CertificateOverHttp",
        message: "The host requires client certificates, so requests over plain HTTP get 403. ingress-nginx forwards them \
                  with ssl-redirect: \"false\".",
        request: certificate_over_http,
    },
    Difference {
        reason: "CorsByGateway",
        message: "The gateway answers real preflight requests only and forwards this one; ingress-nginx answers every \
                  OPTIONS request. CORS header fields of the backend are removed.",
        request: cors_by_gateway,
    },
    Difference {
        reason: "PrefixWithoutRewrite",
        message: "The backend gets X-Forwarded-Prefix. ingress-nginx sends it only together with rewrite-target.",
        request: prefix_without_rewrite,
    },
    Difference {
        reason: "CanaryOfOwnPaths",
        message: "The canary of this Ingress gets requests for the paths that it names. ingress-nginx also sends it a share \
                  of this one, because the path has the same Service: add the path to the canary.",
        request: canary_of_own_paths,
    },
    Difference {
        reason: "SessionStartsAgain",
        message: "A session that started at ingress-nginx gets a new cookie with its first request here, and possibly \
                  another endpoint.",
        request: session_starts_again,
    },
    Difference {
        reason: "StricterLoginCache",
        message: "A response of auth-url is cached only for its own URL, for the statuses in auth-cache-duration, \
                  and if a variable of auth-cache-key has a value. ingress-nginx also caches under an empty key, \
                  which all clients without credentials share.",
        request: stricter_login_cache,
    },
    Difference {
        reason: "SignInOnlyForAuthUrl",
        message: "Only a 401 of auth-url leads to auth-signin. ingress-nginx also redirects if the password is \
                  missing, and for a 401 of the backend with custom-http-errors.",
        request: sign_in_only_for_auth_url,
    },
    Difference {
        reason: "VariablesOfClient",
        message: "$uri, $args and $arg_NAME describe the request of the client. In the request to auth-url and in \
                  its cache key, ingress-nginx has an internal path and no query.",
        request: variables_of_client,
    },
];

pub(super) const GENERAL: &[General] = &[
    General {
        reason: "NotFoundText",
        request: "a host or path without a rule",
        message: "The response is 404 as before. Its text is no longer \"default backend - 404\".",
    },
    General {
        reason: "SlashKeptInRedirect",
        request: "http://HOST/path/",
        message: "The redirect to HTTPS keeps the slash at the end of the path. ingress-nginx removes it.",
    },
    General {
        reason: "LastGoodCertificate",
        request: "a host whose Secret became invalid or was deleted",
        message: "The last good certificate stays in use. ingress-nginx serves its self-signed certificate.",
    },
    General {
        reason: "OwnResponseText",
        request: "a refusal or a redirect",
        message: "The body is plain text or empty, and a redirect has no WWW-Authenticate. ingress-nginx sends an \
                  HTML page.",
    },
    General {
        reason: "ClosedWhenUnsupported",
        request: "a path with an unsupported directive or variable in a snippet",
        message: "The response is 503, because the snippet may restrict access or set an identity. The Ingress is \
                  listed as refused.",
    },
    General {
        reason: "CanonicalPath",
        request: "/a/../b",
        message: "The backend gets the path without dot segments, and a rewrite keeps %2F. ingress-nginx forwards \
                  dot segments, and a rewrite decodes %2F. It also matches rules against the decoded path; here, a \
                  request gets 400 if that would select other access rules.",
    },
    General {
        reason: "NoUpgradeToHttp",
        request: "Upgrade: h2c or TLS/1.0",
        message: "The backend gets no Upgrade field, because later requests on that connection would bypass access \
                  control. ingress-nginx forwards it.",
    },
    General {
        reason: "RepeatedFields",
        request: "a header field that is sent or set twice",
        message: "Cookie lines of a client are joined, and lines from auth-url stay separate; ingress-nginx does \
                  the opposite. A field that is set twice gets the value of auth-url or of the last \
                  proxy_set_header; ingress-nginx sends both.",
    },
    General {
        reason: "TrustedFieldsInSubrequests",
        request: "a request to auth-url, a mirror or an error page",
        message: "The gateway sets X-Forwarded-* and X-Original-URI. Mirrors and error pages get neither the \
                  password nor the client's value of a field that the route sets. ingress-nginx forwards what the \
                  client sent.",
    },
    General {
        reason: "SubrequestOfVisitor",
        request: "auth-url or a mirror at a host of the gateway",
        message: "The route sees the visitor: its address, and in X-Forwarded-* its URL. In ingress-nginx it sees a \
                  new request from the controller. A location of server-snippet receives it only if a rule \
                  matches its path too.",
    },
    General {
        reason: "RulesOnEveryResponse",
        request: "an error page, or the redirect of auth-signin or app-root",
        message: "The response has HSTS and the header rules of its Ingress. ingress-nginx applies only those of \
                  server-snippet, and sends no HSTS there or for a response of server-snippet.",
    },
    General {
        reason: "ErrorPageForServerSnippet",
        request: "a refusal by server-snippet",
        message: "The custom-http-errors of the Ingress for the path apply. ingress-nginx applies only the setting.",
    },
    General {
        reason: "SnippetRulesAddUp",
        request: "header rules in server-snippet or in several if blocks",
        message: "All of them apply. In ingress-nginx only the last true if counts, the proxy_set_header of \
                  server-snippet has no effect, and its add_header has none beside auth-url or another add_header.",
    },
    General {
        reason: "VariableValues",
        request: "a snippet with variables",
        message: "$uri keeps %25, %3F, control characters and invalid UTF-8 escaped, unless a location or an if \
                  matches it with a regular expression. more_set_input_headers trims its value, $cookie_NAME skips \
                  a cookie without a value, $http_NAME skips a field that Connection names, and rewrite does not \
                  escape + and & in a capture. nginx does none of these.",
    },
    General {
        reason: "DotsInFieldNames",
        request: "a header field with a dot in its name",
        message: "The backend gets the field, unless it could take it for one that the gateway sets. ingress-nginx \
                  removes it.",
    },
    General {
        reason: "ErrorPageWithoutBody",
        request: "a POST that gets a page of custom-http-errors",
        message: "The default backend gets no request body. ingress-nginx sends it again.",
    },
    General {
        reason: "CustomHeaderVariables",
        request: "a path with $ in a value of custom-headers",
        message: "Variables are replaced by their values. ingress-nginx sends the text unchanged.",
    },
];

fn alternatives_from_start(_: &Ingress, routes: &[Served<'_>]) -> Option<String> {
    let has_alternatives = |pattern: &str| matches!(Parser::new().parse(pattern), Ok(Ast::Alternation(_)));
    let route = routes.iter().find(|it| it.kind == PathMatch::Pattern && has_alternatives(it.path()))?;
    Some(route.url(route.path()))
}

fn password_without_type(ingress: &Ingress, routes: &[Served<'_>]) -> Option<String> {
    let route = routes.iter().find(|it| it.route.policy.auth.is_some())?;
    annotation(ingress, "auth-type").is_none().then(|| route.url(route.path()))
}

fn certificate_over_http(_: &Ingress, routes: &[Served<'_>]) -> Option<String> {
    let is_plain =
        |it: &&Served<'_>| it.host.client_auth.is_some() && it.route.policy.redirect == HttpsRedirect::Never;
    routes.iter().find(is_plain).map(|it| it.url(it.path()).replace("https://", "http://"))
}

fn cors_by_gateway(_: &Ingress, routes: &[Served<'_>]) -> Option<String> {
    let route = routes.iter().find(|it| it.route.policy.cors.is_some())?;
    Some(format!("OPTIONS {} without Origin", route.url(route.path())))
}

fn prefix_without_rewrite(_: &Ingress, routes: &[Served<'_>]) -> Option<String> {
    let has_prefix = |it: &&Served<'_>| {
        it.route.rewrite.as_ref().is_some_and(|rewrite| rewrite.prefix.is_some() && rewrite.target.is_none())
    };
    routes.iter().find(has_prefix).map(|it| it.url(it.path()))
}

fn canary_of_own_paths(_: &Ingress, routes: &[Served<'_>]) -> Option<String> {
    let has_canary = |it: &Served<'_>| {
        routes.iter().any(|other| other.route.canary.is_some() && other.route.action == it.route.action)
    };
    let left_out = routes.iter().find(|it| it.route.canary.is_none() && has_canary(it))?;
    Some(left_out.url(left_out.path()))
}

fn session_starts_again(_: &Ingress, routes: &[Served<'_>]) -> Option<String> {
    let route = routes.iter().find(|it| it.route.policy.affinity.is_some())?;
    Some(format!("{} with a cookie of ingress-nginx", route.url(route.path())))
}

fn stricter_login_cache(ingress: &Ingress, routes: &[Served<'_>]) -> Option<String> {
    let route = annotation(ingress, "auth-cache-key").and(routes.first())?;
    Some(format!("{} without credentials", route.url(route.path())))
}

fn sign_in_only_for_auth_url(ingress: &Ingress, routes: &[Served<'_>]) -> Option<String> {
    let other_401 = annotation(ingress, "auth-type").or(annotation(ingress, "custom-http-errors"));
    let route = annotation(ingress, "auth-signin").and(other_401).and(routes.first())?;
    Some(route.url(route.path()))
}

fn variables_of_client(ingress: &Ingress, routes: &[Served<'_>]) -> Option<String> {
    let names = ["auth-url", "auth-cache-key", "auth-request-redirect", "auth-snippet"];
    let texts = names.into_iter().filter_map(|name| annotation(ingress, name));
    let mut variables = texts.flat_map(|text| text.split('$').skip(1)).map(|it| it.trim_start_matches('{'));
    let starts = ["uri", "document_uri", "arg", "is_args", "query_string"];
    let route = variables.find(|it| starts.iter().any(|start| it.starts_with(start))).and(routes.first())?;
    Some(route.url(route.path()))
}

/// `name` is the name without its prefix.
fn annotation<'a>(ingress: &'a Ingress, name: &str) -> Option<&'a str> {
    let mut all = ingress.metadata.annotations.iter();
    all.find(|(key, _)| key.split_once('/').is_some_and(|(_, it)| it == name)).map(|(_, value)| &**value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_differences_are_tested_and_documented() {
        let tested = include_str!("../../../tests/golden/migrate/expected.json");
        let guide = include_str!("../../../docs/migrating-from-ingress-nginx.md").replace("\n  ", " ");
        let of_ingresses = OF_INGRESSES.iter().map(|it| (it.reason, it.message));
        for (reason, message) in of_ingresses.chain(GENERAL.iter().map(|it| (it.reason, it.message))) {
            assert!(tested.contains(&format!("\"reason\": \"{reason}\"")), "{reason}");
            let item = format!("- `{reason}`: {message}\n");
            assert!(guide.contains(&item), "the guide lacks: {item}");
        }
    }
}
