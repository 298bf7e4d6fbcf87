//! Redirects and HSTS.

super::generate::topic! {
    /// Redirects HTTP to HTTPS if an Ingress of the host has a `tls` section. A certificate file
    /// alone causes no redirect.
    ssl_redirect: bool = true,
        Dynamic, None, "false";
    /// Redirects HTTP to HTTPS for all hosts.
    force_ssl_redirect: bool = false,
        Dynamic, None, "true";
    /// Status code of redirects to HTTPS: 301, 302, 303, 307 or 308.
    http_redirect_code: u16 = 308,
        Dynamic, None, "301";
    /// Always includes `https-port` in redirects to HTTPS, unless it is 443. Default: only if the
    /// `Host` of the request names `http-port`.
    use_port_in_redirects: bool = false,
        Dynamic, None, "true";
    /// Path prefixes that are served over plain HTTP without a redirect, even on a host with
    /// `auth-tls-*`. They are compared with the paths of rules, not of requests. Listed rules below
    /// `/.well-known/acme-challenge` also skip snippets and stay open if their host is closed; on
    /// all others, these apply.
    no_tls_redirect_locations: Vec<String> = vec!["/.well-known/acme-challenge".into()],
        Dynamic, None, "/.well-known/acme-challenge, /healthz";
    /// Sends `Strict-Transport-Security` (RFC 6797) over HTTPS, except for `localhost`,
    /// `*.localhost`, `*.test`, IP addresses and certificates of the local CA.
    hsts: bool = true,
        Dynamic + NotCompiled, None, "false";
    /// `max-age` of `Strict-Transport-Security`.
    hsts_max_age: u64 = 31_536_000,
        Dynamic + NotCompiled, Seconds, "63072000";
    /// Adds `includeSubDomains` to `Strict-Transport-Security`.
    hsts_include_subdomains: bool = true,
        Dynamic + NotCompiled, None, "false";
    /// Adds `preload` to `Strict-Transport-Security`, for the preload lists of browsers.
    hsts_preload: bool = false,
        Dynamic + NotCompiled, None, "true";
}
