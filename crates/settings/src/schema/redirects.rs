//! Settings for redirects and HSTS.

super::generate::topic! {
    /// Redirects HTTP to HTTPS if any Ingress for the host has a `tls` section. A certificate file
    /// alone doesn't trigger the redirect.
    ssl_redirect: bool = true,
        Dynamic, None, "false";
    /// Redirects HTTP to HTTPS for all hosts.
    force_ssl_redirect: bool = false,
        Dynamic, None, "true";
    /// Status code for redirects to HTTPS: 301, 302, 303, 307 or 308.
    http_redirect_code: u16 = 308,
        Dynamic, None, "301";
    /// Always includes `https-port` in redirects to HTTPS, unless it's 443. By default, it's
    /// included only if the request's `Host` header contains `http-port`.
    use_port_in_redirects: bool = false,
        Dynamic, None, "true";
    /// Path prefixes to serve over plain HTTP without a redirect, even on a host with `auth-tls-*`.
    /// They are matched against rule paths, not request paths. Listed rules under
    /// `/.well-known/acme-challenge` also skip snippets and stay open when their host fails closed.
    /// Other listed rules don't.
    no_tls_redirect_locations: Vec<String> = vec!["/.well-known/acme-challenge".into()],
        Dynamic, None, "/.well-known/acme-challenge, /healthz";
    /// Sends `Strict-Transport-Security` (RFC 6797) over HTTPS, except for `localhost`,
    /// `*.localhost`, `*.test`, IP addresses and certificates from the local CA.
    hsts: bool = true,
        Dynamic + NotCompiled, None, "false";
    /// The `max-age` value in `Strict-Transport-Security`.
    hsts_max_age: u64 = 31_536_000,
        Dynamic + NotCompiled, Seconds, "63072000";
    /// Adds `includeSubDomains` to `Strict-Transport-Security`. Browsers then refuse plain HTTP on
    /// every subdomain, even one that the gateway doesn't serve. Default: `true` with
    /// `hsts-preload` or `ingress-nginx-behavior`.
    hsts_include_subdomains: Option<bool> = None,
        Dynamic + NotCompiled, None, "true";
    /// Adds `preload` to `Strict-Transport-Security`, for browser preload lists.
    hsts_preload: bool = false,
        Dynamic + NotCompiled, None, "true";
}
