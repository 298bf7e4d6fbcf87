//! The contexts in which variables are used, and the variables that do not have their nginx value
//! in each.
//!
//! All code that parses a text with variables reports them through this table. A variable that is
//! also empty in nginx, such as `$upstream_http_NAME` in `proxy_set_header`, has no row.

use VariableContext::{Body, Log, LoginResult, Replacement, Request, ResponseField, SpanName};

use super::error::SnippetCauses;
use super::request_text::{unknown_variables, variable_names};
use crate::name_pattern;

/// Where a text with variables is used, which determines when they are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VariableContext {
    /// Any text that is filled before the backend responds.
    Request,
    /// `auth_request_set`.
    LoginResult,
    ResponseField,
    /// `proxy_redirect` and `proxy_cookie_*`.
    Replacement,
    /// `sub_filter`.
    Body,
    SpanName,
    /// `log-format-upstream`.
    Log,
}

/// Variables that do not have their nginx value in some contexts.
struct VariableLimitation {
    /// The variable names, separated by spaces. A name can end with `*`.
    variables: &'static str,
    places: &'static [VariableContext],
    instead: &'static str,
}

const LIMITATIONS: &[VariableLimitation] = &[
    VariableLimitation {
        variables: "bytes_sent body_bytes_sent upstream_response_length",
        places: &[Body, SpanName],
        instead: "it is 0 here; use it in the access log",
    },
    VariableLimitation {
        variables: "upstream_bytes_received",
        places: &[LoginResult, ResponseField, Replacement, Body, SpanName],
        instead: "it is 0 here; use it in the access log",
    },
    // `Log` is not listed: the log names the canary in the preceding field, and every format that
    // extends the default has this variable.
    VariableLimitation {
        variables: "proxy_alternative_upstream_name",
        places: &[
            Request,
            LoginResult,
            ResponseField,
            Replacement,
            Body,
            SpanName,
        ],
        instead: "it is empty; `$proxy_upstream_name` names the canary",
    },
    VariableLimitation {
        variables: "request_time upstream_addr upstream_header_time upstream_response_time",
        places: &[LoginResult],
        instead: "it has no value for the authentication service; use its status or its fields",
    },
    VariableLimitation {
        variables: "status request_time sent_http_* upstream_addr upstream_cookie_* \
                    upstream_header_time upstream_http_* upstream_response_time upstream_status",
        places: &[SpanName],
        instead: "a span is named before the response; use a variable of the request",
    },
    VariableLimitation {
        variables: "sent_http_connection sent_http_keep_alive sent_http_transfer_encoding",
        places: &[LoginResult, ResponseField, Body, Log],
        instead: "it is empty, because the fields of the connection are written later; remove it",
    },
    VariableLimitation {
        variables: "sent_http_date",
        places: &[ResponseField, Body, Log],
        instead: "it is the field of the backend, but empty in nginx; use `$upstream_http_date`",
    },
    VariableLimitation {
        variables: "sent_http_*",
        places: &[Replacement],
        instead: "it is empty here; use `$upstream_http_NAME`",
    },
    VariableLimitation {
        variables: "upstream_http_connection upstream_http_keep_alive \
                    upstream_http_proxy_connection upstream_http_transfer_encoding \
                    upstream_http_upgrade",
        places: &[Request, LoginResult, ResponseField, Replacement, Body, Log],
        instead: "the fields of the connection to a backend are not kept; remove it",
    },
];

impl VariableContext {
    pub(super) fn for_directive(name: &str) -> Self {
        match name {
            "auth_request_set" => LoginResult,
            "add_header" | "more_set_headers" => ResponseField,
            "proxy_redirect" | "proxy_cookie_domain" | "proxy_cookie_path" => Replacement,
            "sub_filter" => Body,
            _ => Request,
        }
    }

    /// Returns the context of an annotation, or of the setting with the same name. Returns `None`
    /// if its value takes no variables or is a snippet.
    pub fn of_annotation(name: &str) -> Option<Self> {
        Some(match name {
            "app-root"
            | "auth-cache-key"
            | "auth-request-redirect"
            | "auth-signin"
            | "auth-tls-error-page"
            | "auth-url"
            | "global-rate-limit-key"
            | "limit-key"
            | "mirror-host"
            | "mirror-target"
            | "permanent-redirect"
            | "rewrite-target"
            | "temporal-redirect"
            | "upstream-hash-by"
            | "upstream-vhost"
            | "x-forwarded-prefix" => Request,
            "proxy-cookie-domain"
            | "proxy-cookie-path"
            | "proxy-redirect-from"
            | "proxy-redirect-to" => Replacement,
            "opentelemetry-operation-name" => SpanName,
            _ => return None,
        })
    }

    /// Returns the known variables in `text` that do not have their nginx value here. `own` lists
    /// the variables that snippets assign.
    pub fn gaps(self, text: &str, own: &[Box<str>]) -> SnippetCauses {
        let mut causes = SnippetCauses::default();
        self.add_gaps(text, own, &mut causes);
        causes
    }

    pub fn add_gaps(self, text: &str, own: &[Box<str>], causes: &mut SnippetCauses) {
        for name in variable_names(text) {
            let lower = name.to_ascii_lowercase();
            let is_this_variable = |known: &str| name_pattern::matches(known, &lower);
            let gap = LIMITATIONS.iter().find(|gap| {
                gap.places.contains(&self) && gap.variables.split(' ').any(is_this_variable)
            });
            if let Some(gap) = gap
                && !is_among(name, own)
            {
                causes.add_variable(name, gap.instead);
            }
        }
    }
}

/// Returns the variables in `text` that are neither built in nor assigned by a snippet.
pub fn unknown(text: &str, own: &[Box<str>]) -> SnippetCauses {
    let mut causes = SnippetCauses::default();
    for name in unknown_variables(text, own) {
        causes.add_unknown_variable(name);
    }
    causes
}

/// Returns the variables that caused `text`, an annotation value, to be rejected.
///
/// `place` is `None` if the annotation takes no variables. `own` lists the variables that snippets
/// assign. Known variables are only blamed if `is_for_variable`, which means that the annotation's
/// parser failed at a variable.
pub fn rejected(
    place: Option<VariableContext>,
    text: &str,
    own: &[Box<str>],
    is_for_variable: bool,
) -> SnippetCauses {
    if place.is_none() {
        return named(variable_names(text), "this value takes no variables");
    }

    let unknown = unknown(text, own);
    if !unknown.listed.is_empty() || !is_for_variable {
        return unknown;
    }

    // All variables are known, so one must be used where it is not allowed: in a URL's host, or in
    // an annotation that cannot read snippet variables.
    let in_host = named(
        forbidden_in_host(text),
        "it cannot choose the host of a URL; use it in the path or the query",
    );
    if !in_host.listed.is_empty() {
        return in_host;
    }

    let assigned = variable_names(text).filter(|name| is_among(name, own));
    named(
        assigned,
        "this value is read without the variables of snippets",
    )
}

/// Returns the variables in the host of `url` that are not allowed there.
fn forbidden_in_host(url: &str) -> impl Iterator<Item = &str> {
    const ALLOWED: [&str; 8] = [
        "best_http_host",
        "host",
        "http_host",
        "ingress_name",
        "namespace",
        "pass_access_scheme",
        "scheme",
        "server_name",
    ];

    // `$request_uri` and `$uri` start with a slash, and thus end the host.
    let authority = url
        .split_once("://")
        .and_then(|(_, rest)| rest.split(['/', '?']).next());
    variable_names(authority.unwrap_or_default())
        .take_while(|name| !matches!(*name, "request_uri" | "uri"))
        .filter(|name| {
            !ALLOWED
                .iter()
                .any(|allowed| allowed.eq_ignore_ascii_case(name))
        })
}

fn is_among(name: &str, own: &[Box<str>]) -> bool {
    own.iter().any(|own| own.eq_ignore_ascii_case(name))
}

fn named<'a>(names: impl Iterator<Item = &'a str>, instead: &'static str) -> SnippetCauses {
    let mut causes = SnippetCauses::default();
    for name in names {
        causes.add_variable(name, instead);
    }
    causes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::SnippetCause;

    fn names(causes: SnippetCauses) -> String {
        let name = |cause| {
            if let SnippetCause::Variable { name, .. } = cause {
                name
            } else {
                panic!("{cause}")
            }
        };
        causes
            .listed
            .into_iter()
            .map(name)
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn each_context_reports_its_unavailable_variables() {
        let text = "$host $status ${Upstream_Addr} $upstream_http_a $bytes_sent \
                    $sent_http_connection $status";
        for (place, expected) in [
            (Request, ""),
            (LoginResult, "$Upstream_Addr $sent_http_connection"),
            (ResponseField, "$sent_http_connection"),
            (Body, "$bytes_sent $sent_http_connection"),
            (
                SpanName,
                "$status $Upstream_Addr $upstream_http_a $bytes_sent $sent_http_connection",
            ),
            (Log, "$sent_http_connection"),
        ] {
            assert_eq!(names(place.gaps(text, &[])), expected, "{place:?}");
        }
        let text = "$sent_http_a $upstream_http_a $upstream_http_connection";
        for (directive, expected) in [
            ("proxy_redirect", "$sent_http_a $upstream_http_connection"),
            (
                "proxy_cookie_path",
                "$sent_http_a $upstream_http_connection",
            ),
            ("add_header", "$upstream_http_connection"),
        ] {
            assert_eq!(
                names(VariableContext::for_directive(directive).gaps(text, &[])),
                expected,
                "{directive}"
            );
        }
        assert_eq!(names(Body.gaps("$bytes_sent", &["bytes_sent".into()])), "");
    }

    #[test]
    fn the_table_has_only_known_variables() {
        for name in LIMITATIONS.iter().flat_map(|gap| gap.variables.split(' ')) {
            assert_eq!(
                names(unknown(&format!("${{{}}}", name.replace('*', "a")), &[])),
                ""
            );
        }
    }

    #[test]
    fn a_rejected_value_names_its_variables() {
        for (place, text, expected) in [
            (Some(Request), "https://$arg_a/$one$mine$two", "$one $two"),
            (
                Some(Request),
                "$scheme://$arg_a.$host$request_uri$arg_b",
                "$arg_a",
            ),
            (Some(SpanName), "$uri $mine", "$mine"),
            (None, "$host", "$host"),
        ] {
            assert_eq!(
                names(rejected(place, text, &["mine".into()], true)),
                expected,
                "{text}"
            );
        }
    }
}
