//! Suggested alternatives to unsupported directives.

pub(super) const DOLLAR: &str = "write `${literal_dollar}` for the character";
pub(super) const SEMICOLON: &str =
    "it is an argument of the directive before it: end that one with a semicolon";
pub(super) const BALANCER: &str =
    "upstream_balancer requires `set $proxy_upstream_name` in the same location";
pub(super) const LIMIT_EXCEPT: &str = "only `allow` and `deny` are supported in `limit_except`";
const RESPONSE_OPTIONS: &str = "use no options except `-s` and `-t`, with at most 64 values";

/// Advice by directive name, or by prefix if the name ends in `*`. The first match is used.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("allow", "it takes `all` or a network"),
    ("deny", "it takes `all` or a network"),
    (
        "add_header",
        "it takes a name, a value and optionally `always`",
    ),
    ("more_set_headers", RESPONSE_OPTIONS),
    ("more_clear_headers", RESPONSE_OPTIONS),
    (
        "more_*",
        "use it without options, and for requests not in an `if` of the server",
    ),
    (
        "proxy_set_header",
        "it takes a name and a value, outside of `if`",
    ),
    (
        "if",
        "use `=`, `!=`, `~` or `~*`, without look-behind and references",
    ),
    ("return", "use a status and a text, or a URL"),
    (
        "rewrite",
        "use a regular expression without look-behind and references",
    ),
    (
        "location",
        "use a path, or a regular expression without look-behind and references",
    ),
    (
        "proxy_pass",
        "use it in a `location` or `if` outside the settings, with NAME.NAMESPACE.svc; other servers \
         need an ExternalName Service",
    ),
    ("proxy_ignore_headers", "use it outside of `if`"),
    (
        "limit_except",
        "use it in configuration-snippet or in a `location`",
    ),
    (
        "auth_basic*",
        "use the options `auth-type` and `auth-secret`",
    ),
    ("auth_request*", "use the `auth-url` option"),
    ("limit_req_zone", "define it in the http-snippet setting"),
    (
        "limit_req*",
        "use at most 8 in a block, outside of `if`, or the `limit-rps` option",
    ),
    ("limit_conn*", "use the `limit-connections` option"),
    ("limit_rate*", "use the `limit-rate` option"),
    ("satisfy", "use the `satisfy` option"),
    (
        "error_page",
        "name a URL, or a `location @NAME` of server-snippet that ends with `return` and forwards \
         nothing; for a page of a Service, use the `custom-http-errors` option",
    ),
    (
        "proxy_intercept_errors",
        "use the `custom-http-errors` option",
    ),
    ("grpc_ssl_*", "use the options `proxy-ssl-*`"),
    (
        "proxy_ssl_*",
        "use the options `proxy-ssl-*`, or `auth-ca-secret` for the server of `auth-url`",
    ),
    ("ssl_client_certificate", "use the `auth-tls-secret` option"),
    (
        "ssl_verify_client",
        "use the `auth-tls-verify-client` option",
    ),
    (
        "ssl_protocols",
        "list `TLSv1.2` or `TLSv1.3`, at the top level of `server-snippet`",
    ),
    (
        "ssl_conf_command",
        "only `Ciphersuites` with a supported TLS 1.3 suite works, at the top level of \
         `server-snippet`",
    ),
    ("ssl_*", "use the settings `ssl-*`"),
    ("sub_filter*", "use at most 255 in a block, outside of `if`"),
    ("*_by_lua*", "no code is run; use a backend that does it"),
    ("root", "files are served by a backend"),
    ("alias", "files are served by a backend"),
    ("mirror*", "use the `mirror-target` option"),
    ("set_real_ip_from", "use the `proxy-real-ip-cidr` setting"),
    // ingress-nginx sets this to `on`. With `off`, a client in a trusted network cannot claim
    // another address.
    (
        "real_ip_recursive",
        "remove it, and list only load balancers in the `proxy-real-ip-cidr` setting",
    ),
    (
        "real_ip_*",
        "use the settings `enable-real-ip` and `forwarded-for-header`",
    ),
    (
        "modsecurity*",
        "run the firewall beside the gateway, see docs/companions.md#a-firewall",
    ),
];

/// Returns the advice for an assignment to a reserved variable: one that controls nginx, or whose
/// value comes from the request.
pub(super) fn for_assignment(variable: &str) -> &'static str {
    match &*variable.to_ascii_lowercase() {
        "proxy_upstream_name" => {
            "assign it in a location outside the settings, as NAMESPACE-SERVICE-PORT with its own \
             namespace and a port number"
        }
        "proxy_alternative_upstream_name" => "it cannot be assigned; use the options `canary-*`",
        "limit_rate" => "it cannot be assigned; use the `limit-rate` option",
        "ssl_redirect" | "force_ssl_redirect" | "force_no_ssl_redirect" => {
            "it cannot be assigned; use the option `ssl-redirect` or `force-ssl-redirect`"
        }
        _ => {
            "it cannot be assigned; use another name, and `proxy_set_header` for fields of the \
             backend"
        }
    }
}

/// Returns the advice for `try_files`. The controller has none of the application's files, so nginx
/// always uses the last argument, the `fallback`.
pub(super) fn for_fallback(fallback: &str) -> &'static str {
    if fallback.starts_with('=') {
        "ingress-nginx finds no file, so for `=CODE` write `return CODE;`"
    } else if fallback.starts_with('@') {
        "ingress-nginx finds no file, so put the directives of the named location in its place"
    } else if fallback.ends_with(".php$request_uri") {
        "delete it, together with a `location` for static files around it, as in Nextcloud's \
         chart: ingress-nginx finds no file there, and the backend serves them itself"
    } else {
        "ingress-nginx finds no file, so for the last argument `/PATH` write \
         `rewrite ^ /PATH? last;`; access rules of its block then no longer apply"
    }
}

/// Returns the suggested alternative to an unsupported directive.
pub(super) fn for_directive(directive: &str) -> &'static str {
    let matches = |name: &str| match (name.strip_prefix('*'), name.strip_suffix('*')) {
        (Some(part), _) => directive.contains(part.trim_end_matches('*')),
        (None, Some(start)) => directive.starts_with(start),
        (None, None) => directive == name,
    };
    let found = ALTERNATIVES.iter().find(|(name, _)| matches(name));
    found.map_or(
        "remove it, or let the backend do it; docs/snippets.md lists the supported directives",
        |(_, instead)| instead,
    )
}
