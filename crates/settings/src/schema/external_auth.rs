//! Settings for external authentication.

super::generate::topic! {
    /// Enables external authentication for all routes. Works like the
    /// [`auth-url`](annotations.md#auth-url) annotation. An Ingress can override it with its own
    /// `auth-url`, or opt out with `enable-global-auth: "false"`. The `global-auth-*` settings take
    /// the same values as the `auth-*` annotations.
    global_auth_url: Option<String> = None,
        Dynamic, None, "http://oauth2-proxy.auth.svc.cluster.local:4180/oauth2/auth";
    /// HTTP method for requests to `global-auth-url`. Default: `GET`.
    global_auth_method: Option<String> = None,
        Dynamic, None, "HEAD";
    /// URL to redirect unauthenticated clients to.
    global_auth_signin: Option<String> = None,
        Dynamic, None, "https://login.example.com/oauth2/start";
    /// Query parameter that passes the original request URL to `global-auth-signin`. Default: `rd`.
    global_auth_signin_redirect_param: Option<String> = None,
        Dynamic, None, "redirect_to";
    /// Headers to copy from the `global-auth-url` response into the backend request.
    global_auth_response_headers: Option<String> = None,
        Dynamic, None, "X-Auth-Request-User, X-Auth-Request-Email";
    /// Value of `X-Auth-Request-Redirect`.
    global_auth_request_redirect: Option<String> = None,
        Dynamic, None, "https://$host$request_uri";
    /// nginx configuration for requests to `global-auth-url`. Works like the `auth-snippet`
    /// annotation.
    global_auth_snippet: Option<String> = None,
        Dynamic, None, "proxy_set_header X-Tenant $host;";
    /// Cache key for responses from `global-auth-url`.
    global_auth_cache_key: Option<String> = None,
        Dynamic, None, "$remote_user$http_authorization";
    /// How long to cache responses from `global-auth-url`, by status code.
    global_auth_cache_duration: Option<String> = None,
        Dynamic, None, "200 202 401 5m";
    /// Passes cookies from `global-auth-url` on to the client, whatever the response status.
    global_auth_always_set_cookie: bool = false,
        Dynamic, None, "true";
    /// Path prefixes that are exempt from `global-auth-url`. They are matched against the paths in
    /// Ingress rules. With `ingress-nginx-behavior`, these paths are also exempt from the
    /// `auth-url` and `auth-type` annotations. Address lists still apply.
    no_auth_locations: Vec<String> = vec!["/.well-known/acme-challenge".into()],
        Dynamic, None, "/.well-known/acme-challenge, /healthz";
    /// Namespaces whose routes can receive `auth-url` and `mirror-target` requests from any route,
    /// without a DNS lookup. Use it for a shared login service, for example. See [reaching the
    /// service](rules/authentication.md#reaching-the-service).
    subrequest_namespaces: Vec<String> = Vec::new(),
        Dynamic, None, "auth";
}
