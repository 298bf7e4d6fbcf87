//! The differences that are intended. Each names a row of `cli::migrate::differences`, and counts
//! only where `portcullis migrate` reports that row for the case.

mod annotations;

use std::collections::BTreeSet;

use crate::case::{Case, DOMAIN, Request};
use crate::outcome::{self, Difference, Outcome};
use crate::services::IDLE;

pub struct Context<'a> {
    pub case: &'a Case,
    pub request: &'a Request,
    pub nginx: &'a Outcome,
    pub portcullis: &'a Outcome,
}

impl Context<'_> {
    /// Returns the values that the client sent in a header.
    fn sent(&self, name: &str) -> Vec<String> {
        let fields = self
            .request
            .fields
            .iter()
            .filter(|it| it.0.eq_ignore_ascii_case(name));
        fields.map(|(_, value)| value.clone()).collect()
    }

    /// Returns an annotation's values from all Ingresses, in lower case.
    fn annotation(&self, name: &str) -> String {
        let values = self
            .case
            .ingresses
            .iter()
            .filter_map(|it| it.annotations.get(name));
        values.map(|value| value.to_lowercase()).collect()
    }

    fn nginx_redirects_to_sign_in(&self) -> bool {
        self.case.mentions("auth-signin")
            && self.nginx.get("client", "location").concat().contains('?')
    }
}

type Covers = fn(&Difference<'_>, &Context<'_>) -> bool;

pub const TOLERATED: &[(&str, Covers)] = &[
    ("OwnResponseText", own_response_text),
    ("SlashKeptInRedirect", slash_kept_in_redirect),
    ("CanonicalPath", canonical_path),
    ("NoUpgradeToHttp", no_upgrade_to_http),
    ("RepeatedFields", repeated_fields),
    ("TrustedFieldsInSubrequests", trusted_fields_in_subrequests),
    ("SubrequestOfVisitor", subrequest_of_visitor),
    ("IdentityHeadersOfHost", identity_headers_of_host),
    ("StricterLoginCache", stricter_login_cache),
    ("SignInOnlyForAuthUrl", sign_in_only_for_auth_url),
    ("SnippetRulesAddUp", snippet_rules_add_up),
    ("LocationsOfSnippets", locations_of_snippets),
    ("VariableValues", variable_values),
    ("VariablesOfClient", variables_of_client),
    ("RulesOnEveryResponse", rules_on_every_response),
    ("DotsInFieldNames", dots_in_field_names),
    ("ErrorPageWithoutBody", error_page_without_body),
    ("ErrorPageForServerSnippet", error_page_for_server_snippet),
    ("CustomHeaderVariables", custom_header_variables),
    ("FieldListsAddUp", field_lists_add_up),
    ("FieldsBeforeReplacement", fields_before_replacement),
    ("VariablesOfOwner", variables_of_owner),
    ("OwnerRefusesFirst", owner_refuses_first),
    ("AccelRedirect", annotations::accel_redirect),
    (
        "CertificateFailureText",
        annotations::certificate_failure_text,
    ),
    ("CertificateByRoute", annotations::certificate_by_route),
    ("CertificateOverHttp", annotations::certificate_over_http),
    ("CorsByGateway", annotations::cors_by_gateway),
    ("ErrorPageWithoutRule", annotations::error_page_without_rule),
    ("OtherTlsPolicy", annotations::other_tls_policy),
];

/// Describes the differences that no row in `reported` covers, and adds the rows that cover one to
/// `needed`. `refused` is the row that explains why only nginx forwards the request.
pub fn faults(
    at: &Context<'_>,
    refused: Option<&String>,
    reported: &BTreeSet<&str>,
    needed: &mut BTreeSet<&'static str>,
) -> Vec<String> {
    if let Some(row) = refused {
        let expectations = [
            (
                reported.contains(row.as_str()),
                "migrate does not report it",
            ),
            (
                at.nginx.reached("backend"),
                "nginx does not forward the request",
            ),
            (
                !at.portcullis.reached("backend"),
                "Portcullis forwards the request",
            ),
        ];
        return expectations
            .iter()
            .filter(|it| !it.0)
            .map(|it| format!("{row}: {}", it.1))
            .collect();
    }
    let mut faults = Vec::new();
    for difference in outcome::differences(at.nginx, at.portcullis) {
        match TOLERATED
            .iter()
            .find(|(row, covers)| reported.contains(row) && covers(&difference, at))
        {
            Some((row, _)) => _ = needed.insert(row),
            None => faults.push(difference.to_string()),
        }
    }
    faults
}

fn own_response_text(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let is_html = at.nginx.get("client", "content-type") == ["text/html"];
    match (it.receiver, it.part) {
        ("client", "content-type") => is_html,
        ("client", ":body") => it.nginx.concat().starts_with("<html>"),
        ("client", "www-authenticate") => at.portcullis.get("client", ":status") == ["302"],
        _ => false,
    }
}

fn slash_kept_in_redirect(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let is_to_https = at.nginx.get("client", ":status") == ["308"];
    is_to_https && it.part == "location" && it.portcullis.concat() == it.nginx.concat() + "/"
}

fn canonical_path(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let canonical = |values: &[String]| values.concat().replace("/x/../a/./", "/a/");
    let has_merged = it.part == ":request"
        && it.nginx.concat().replacen(" //", " /", 1) == it.portcullis.concat();
    has_merged
        || at.request.target.contains("/../") && canonical(it.nginx) == canonical(it.portcullis)
}

fn no_upgrade_to_http(it: &Difference<'_>, _: &Context<'_>) -> bool {
    it.part == "upgrade"
        && it.portcullis.is_empty()
        && (it.nginx == ["h2c"] || it.nginx == ["TLS/1.0"])
}

fn repeated_fields(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let cookies_are_joined = it.part == "cookie" && it.portcullis == [it.nginx.join("; ")];
    let from_login = at.case.replies.get("login").into_iter().flatten();
    let lines = from_login
        .filter(|line| line.to_lowercase().starts_with(it.part))
        .count();
    let lines_are_kept = lines > 1 && it.nginx == [it.portcullis.join(", ")];
    let is_set = at.case.mentions(&format!("proxy_set_header {} ", it.part))
        || it.part == "x-request-id" && at.case.ingresses.iter().any(|it| it.service == IDLE);
    let is_identity = at.annotation("auth-response-headers").contains(it.part);
    let kept = if is_identity {
        it.nginx.first()
    } else {
        it.nginx.last()
    };
    let one_is_kept = is_set && it.nginx.len() > 1 && it.portcullis.iter().eq(kept);
    cookies_are_joined || lines_are_kept || one_is_kept
}

/// The service of `auth-url` sees the client's copy only of the headers that it fills itself.
fn identity_headers_of_host(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let snippet = at.annotation("configuration-snippet");
    let authenticates = at.case.mentions("auth-url") || at.case.mentions("auth-type");
    let is_filled = |name: &str| {
        let sources = ["$cookie_", "$arg_", "$http_"];
        let fills = |source| snippet.contains(&format!("proxy_set_header {name} {source}"));
        authenticates && sources.into_iter().any(fills)
    };

    let is_for_login = it.receiver == "login" && is_filled(it.part);
    let is_copied = at.case.mentions(&format!("{} $http_x_user", it.part));
    let quotes_copy = is_filled("x-a") && at.case.mentions(&format!("{} \"<$http_x_a>", it.part));
    (is_for_login || is_copied) && it.portcullis.is_empty()
        || quotes_copy && it.portcullis.iter().all(|value| value.starts_with("<>"))
}

fn is_about_client(field: &str) -> bool {
    let starts = [
        "x-forwarded-",
        "x-original-forwarded-",
        "x-original-uri",
        "x-real-ip",
        "x-request-id",
        "x-scheme",
    ];
    starts.iter().any(|start| field.starts_with(start))
}

/// Covers only headers for which nginx has no value of its own, and only if Portcullis forwards
/// none of the client's values.
fn trusted_fields_in_subrequests(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let sent = at.sent(it.part);
    let is_replaced = is_about_client(it.part)
        && (it.nginx.is_empty() || it.nginx == sent)
        && !it.portcullis.iter().any(|value| sent.contains(value));
    let is_of_route = at.case.mentions(&format!("proxy_set_header {} ", it.part))
        || at.annotation("auth-response-headers").contains(it.part)
        || it.part == "authorization" && at.case.mentions("auth-type");
    match it.receiver {
        "login" => is_replaced,
        "mirror" | "errors" => is_replaced || is_of_route && it.portcullis.is_empty(),
        _ => false,
    }
}

fn subrequest_of_visitor(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let is_inside = |name| {
        ["//$host", DOMAIN]
            .iter()
            .any(|host| at.annotation(name).contains(host))
    };
    let is_target = match it.receiver {
        "login" => is_inside("auth-url"),
        "mirror" => is_inside("mirror-target"),
        _ => is_inside("auth-url") && at.nginx.get("backend", ":request").len() > 1,
    };
    is_target
        && is_about_client(it.part)
        && !it
            .portcullis
            .iter()
            .any(|value| at.sent(it.part).contains(value))
}

fn stricter_login_cache(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let cookies = at.sent("cookie").concat();
    let has_cause = !cookies.contains("session=") && at.sent("authorization").is_empty()
        || at.annotation("auth-url").contains("$request_uri")
        || cookies.contains("session=banned");
    (it.receiver, it.part) == ("login", ":request") && it.nginx.is_empty() && has_cause
}

fn sign_in_only_for_auth_url(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let challenges = at.portcullis.get("client", "www-authenticate");
    let is_for_password = matches!(challenges, [only] if only.starts_with("Basic"));
    at.nginx_redirects_to_sign_in()
        && at.portcullis.get("client", ":status") == ["401"]
        && (is_for_password || at.nginx.reached("backend"))
        && ["client", "errors"].contains(&it.receiver)
}

fn snippet_rules_add_up(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let (server, route) = (
        at.annotation("server-snippet"),
        at.annotation("configuration-snippet"),
    );
    let conditions: Vec<_> = route
        .lines()
        .filter(|line| line.starts_with("if "))
        .collect();
    it.nginx.is_empty()
        && match it.receiver {
            "backend" => server.contains(&format!("proxy_set_header {} ", it.part)),
            "client" => {
                server.contains(&format!("add_header {} ", it.part))
                    || conditions.len() > 1
                        && conditions.concat().contains(&format!("\"{}:", it.part))
            }
            _ => false,
        }
}

fn locations_of_snippets(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let is_passed = at.annotation("server-snippet").contains("proxy_pass ");
    is_passed && it.receiver == "backend" && it.nginx.is_empty() && is_about_client(it.part)
}

fn variable_values(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let plain = |values: &[String]| {
        values
            .concat()
            .replace("%25", "%")
            .replace("%3F", "?")
            .replace(" >", ">")
    };
    match it.part {
        "x-seen" => plain(it.nginx) == plain(it.portcullis),
        "x-one" => at.sent("cookie") == ["id; id=2"] && it.portcullis == ["<2>"],
        _ => false,
    }
}

fn variables_of_client(it: &Difference<'_>, _: &Context<'_>) -> bool {
    it.receiver == "login" && it.nginx.concat().contains("/_external-auth-")
}

fn rules_on_every_response(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let is_app_root = at.case.mentions("app-root") && at.request.target == "/";
    let is_elsewhere = is_app_root || at.nginx_redirects_to_sign_in() || at.nginx.reached("errors");
    let has_rule = is_elsewhere && it.part.starts_with("x-") && at.case.mentions(it.part);
    it.receiver == "client"
        && it.nginx.is_empty()
        && (has_rule || it.part == "strict-transport-security")
}

/// A backend could mistake `X.User` for the identity header.
fn dots_in_field_names(it: &Difference<'_>, _: &Context<'_>) -> bool {
    it.part.contains('.') && it.nginx.is_empty() && (it.receiver, it.part) != ("backend", "x.user")
}

fn error_page_without_body(it: &Difference<'_>, _: &Context<'_>) -> bool {
    it.receiver == "errors" && it.part == ":body" && it.portcullis.is_empty()
}

fn error_page_for_server_snippet(it: &Difference<'_>, at: &Context<'_>) -> bool {
    let snippet = at.annotation("server-snippet");
    let can_refuse = snippet.contains("deny ") || snippet.contains("return ");
    can_refuse && (it.receiver, it.part) == ("errors", ":request") && it.nginx.is_empty()
}

fn custom_header_variables(it: &Difference<'_>, at: &Context<'_>) -> bool {
    at.case.mentions("custom-headers")
        && it.nginx == ["$host"]
        && it.portcullis == [at.request.host.clone()]
}

fn field_lists_add_up(it: &Difference<'_>, at: &Context<'_>) -> bool {
    it.portcullis.is_empty()
        && at
            .annotation("server-snippet")
            .contains(&format!("proxy_hide_header {};", it.part))
}

fn fields_before_replacement(it: &Difference<'_>, _: &Context<'_>) -> bool {
    it.part == "x-replaced" && it.portcullis == ["/inner/a"]
}

fn variables_of_owner(it: &Difference<'_>, _: &Context<'_>) -> bool {
    it.part == "x-team" && it.portcullis == ["<>"]
}

fn owner_refuses_first(it: &Difference<'_>, at: &Context<'_>) -> bool {
    it.receiver == "client" && at.portcullis.get("client", ":status") == ["403"]
}
