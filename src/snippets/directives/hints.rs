//! Suggested alternatives to unsupported directives.

/// By name, or by prefix if the name ends in `*`. The first match is used.
const INSTEAD: &[(&str, &str)] = &[
    ("allow", "it takes `all` or a network"),
    ("deny", "it takes `all` or a network"),
    ("add_header", "use variables that docs/http.md lists"),
    ("more_set_headers", "use variables that docs/http.md lists, and no options"),
    ("proxy_set_header", "use variables that docs/http.md lists"),
    ("if", "use `=`, `!=`, `~` or `~*` with `return`, `rewrite`, `set` and response headers"),
    ("return", "use a status, and a text with variables that docs/http.md lists"),
    ("rewrite", "use a regular expression without look-around and references"),
    ("set", "use variables that docs/http.md lists"),
    ("location", "only `return`, `deny` and response headers are supported in it; give other paths a rule"),
    ("proxy_pass", "give the path a rule of its own, or use the annotation `mirror-target`"),
    ("auth_basic*", "use the annotations `auth-type` and `auth-secret`"),
    ("auth_request*", "use the annotation `auth-url`"),
    ("limit_req*", "use the annotation `limit-rps`"),
    ("limit_conn*", "use the annotation `limit-connections`"),
    ("limit_rate*", "use the annotation `limit-rate`"),
    ("satisfy", "use the annotation `satisfy`"),
    ("error_page", "use the annotation `custom-http-errors`"),
    ("proxy_intercept_errors", "use the annotation `custom-http-errors`"),
    ("client_max_body_size", "use the annotation `proxy-body-size`"),
    ("proxy_connect_timeout", "use the annotation `proxy-connect-timeout`"),
    ("proxy_read_timeout", "use the annotation `proxy-read-timeout`"),
    ("proxy_send_timeout", "use the annotation `proxy-send-timeout`"),
    ("proxy_next_upstream*", "use the annotation `proxy-next-upstream`"),
    ("proxy_ssl_*", "use the annotations `proxy-ssl-*`"),
    ("ssl_client_certificate", "use the annotation `auth-tls-secret`"),
    ("ssl_verify_client", "use the annotation `auth-tls-verify-client`"),
    ("ssl_*", "use the settings `ssl-*`"),
    ("gzip*", "use the setting `use-gzip`"),
    ("brotli*", "use the setting `enable-brotli`"),
    ("proxy_cache*", "responses are not cached; use a cache behind the gateway"),
    ("sub_filter*", "bodies are not changed; use a backend that does it"),
    ("*_by_lua*", "no code is run; use a backend that does it"),
    ("root", "files are served by a backend"),
    ("alias", "files are served by a backend"),
    ("try_files", "files are served by a backend"),
    ("modsecurity*", "there is no web application firewall; use one in front of the gateway or behind it"),
];

pub(super) fn instead_of(directive: &str) -> &'static str {
    let matches = |name: &str| match (name.strip_prefix('*'), name.strip_suffix('*')) {
        (Some(part), _) => directive.contains(part.trim_end_matches('*')),
        (None, Some(start)) => directive.starts_with(start),
        (None, None) => directive == name,
    };
    let found = INSTEAD.iter().find(|(name, _)| matches(name));
    found.map_or("use an equivalent annotation, see docs/annotations.md", |(_, instead)| instead)
}
