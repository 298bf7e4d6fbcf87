//! Snippets of nginx configuration, parsed by [`crate::snippets`]. Unsupported ones close the routes, because they may
//! restrict access.

use http::HeaderName;

use super::row::{Annotation, CLOSES, Invalid, OnInvalid, OnInvalid::Closes, Reader, annotations};
use crate::snippets::request_text::RequestText;
use crate::snippets::{Context, Snippet};

const EXPECTS: &str = "a list of supported nginx directives";

const OF_SERVER: Reader<Snippet> = Reader {
    expects: EXPECTS,
    read: |value| Ok(Snippet::parse(value.text, Context::Server, &[], |_| false)?),
};

const OF_ROUTE: Reader<Snippet> = Reader {
    expects: EXPECTS,
    read: |value| Ok(Snippet::parse(value.text, Context::Route, &value.variables, |_| false)?),
};

const REQUEST_FIELDS: Reader<Vec<(HeaderName, RequestText)>> = Reader {
    expects: "`proxy_set_header` directives",
    read: |value| {
        let snippet = Snippet::parse(value.text, Context::Route, &[], |_| false)?;
        let is_plain =
            snippet.is_passive() && snippet.headers.response.is_empty() && snippet.headers.input.is_empty();
        is_plain.then_some(snippet.headers.request).ok_or(Invalid::Value)
    },
};

/// The snippet may protect the routes of other objects on the hosts.
const CLOSES_HOSTS: OnInvalid = OnInvalid::Narrows {
    apply: |stated| {
        stated.route.refusal = Some("server-snippet");
        stated.host.refusal = Some("server-snippet");
    },
    consequence: CLOSES,
};

pub const ROWS: &[Annotation] = annotations! {
    /// nginx configuration for all routes of the hosts of the Ingress, also those of other Ingresses. Supported
    /// directives: `return`, `rewrite`, `set`, `break`, and `if` with `=`, `!=`, `~`, `~*`; `allow` and `deny`;
    /// `add_header`, `more_set_headers`, `more_clear_headers`, `proxy_hide_header`, `proxy_set_header` and
    /// `more_set_input_headers`; `proxy_redirect`, `proxy_cookie_domain` and `proxy_cookie_path`; and `location`
    /// blocks with these, for paths without a backend. Values can contain [variables](http.md#variables), those
    /// assigned by `set`, and `$1` to `$9`. Regular expressions do not support look-around and backreferences.
    /// `return 444` results in 403. With any other directive, requests get 503, because it may restrict access; the
    /// diagnostic contains the directive and an alternative. Does not apply to paths in the setting
    /// `no-tls-redirect-locations`. On a host of [another namespace](shared-hosts.md), it applies only to the paths of
    /// its own namespace. The setting `allow-snippet-annotations` can forbid all snippet annotations.
    "server-snippet": OF_SERVER => |stated, snippet| {
            stated.route.snippet_annotation = Some("server-snippet");
            stated.host.snippet = Some(snippet.into());
        },
        CLOSES_HOSTS, "none", "location = /internal { deny all; }";
    /// nginx configuration for the routes of the Ingress. Supports the directives of `server-snippet` except
    /// `location`. `auth_request_set` with `proxy_set_header` forwards a response header of `auth-url`.
    /// `proxy_ssl_name` and `proxy_ssl_server_name` have the same effect as the annotations.
    "configuration-snippet": OF_ROUTE => |stated, snippet| {
            if let Some(name) = &snippet.backend_tls.name {
                stated.route.backend.tls().name = Some(name.clone());
            }
            if let Some(sends_name) = snippet.backend_tls.sends_name {
                stated.route.backend.tls().hides_name = !sends_name;
            }
            stated.route.snippet_annotation = Some("configuration-snippet");
            stated.route.snippet = Some(snippet.into());
        },
        Closes, "none", "more_set_headers \"X-Frame-Options: DENY\";";
    /// Headers for requests to `auth-url`. Supports only `proxy_set_header`.
    "auth-snippet": REQUEST_FIELDS => |stated, fields| {
            stated.route.snippet_annotation = Some("auth-snippet");
            stated.login.snippet_fields = fields;
        },
        Closes, "none", "proxy_set_header X-Tenant $host;";
};
