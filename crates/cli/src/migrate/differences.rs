//! Behavior that differs from ingress-nginx by design, with the condition under which it affects an
//! Ingress.
//!
//! Conditions are based on the compiled routes. The compiler reports unsupported annotations.
//! `tests/oracle` compares the gateway with a real nginx, and tolerates only the differences in
//! these lists.

mod conditions;
mod urls;

pub(super) use conditions::Case;
use serde::Serialize;

/// A difference that affects only some Ingresses.
pub(super) struct Difference {
    /// A stable name for scripts.
    pub reason: &'static str,
    /// What the affected Ingresses have.
    pub subject: &'static str,
    pub message: &'static str,
    /// Returns a request whose response differs from ingress-nginx.
    pub request: fn(&Case<'_>) -> Option<String>,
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
        subject: "a regular expression with alternatives",
        message: "In ingress-nginx only the first alternative of this regular expression must \
                  match from the start of the path, the others match anywhere in it. Here all \
                  match from the start: write .* in front of those that may come later.",
        request: conditions::alternatives_from_start,
    },
    Difference {
        reason: "PasswordWithoutType",
        subject: "auth-secret without auth-type",
        message: "auth-secret alone requires a password. ingress-nginx ignores it without \
                  auth-type.",
        request: conditions::password_without_type,
    },
    Difference {
        reason: "CertificateOverHttp",
        subject: "client certificates and plain HTTP",
        message: "The host requires client certificates, so requests over plain HTTP are not \
                  forwarded. ingress-nginx forwards them with ssl-redirect: \"false\", or without \
                  spec.tls.",
        request: conditions::certificate_over_http,
    },
    Difference {
        reason: "CipherGroups",
        subject: "a group in ssl-ciphers or proxy-ssl-ciphers",
        message: "The list also selects suites with CBC, DHE or RSA key exchange, which are not \
                  supported. Peers that have only those cannot connect: find them with \
                  --access-log and --try-backends.",
        request: conditions::cipher_groups,
    },
    Difference {
        reason: "CorsByGateway",
        subject: "enable-cors",
        message: "The gateway answers real preflight requests only and forwards this one; \
                  ingress-nginx answers every OPTIONS request. CORS header fields of the backend \
                  are removed.",
        request: conditions::cors_by_gateway,
    },
    Difference {
        reason: "PrefixWithoutRewrite",
        subject: "x-forwarded-prefix without rewrite-target",
        message: "The backend gets X-Forwarded-Prefix. ingress-nginx sends it only together with \
                  rewrite-target.",
        request: conditions::prefix_without_rewrite,
    },
    Difference {
        reason: "CanaryOfOwnPaths",
        subject: "a canary for only some paths",
        message: "The canary of this Ingress gets requests for the paths that it names. \
                  ingress-nginx also sends it a share of this one, because the path has the same \
                  Service: add the path to the canary.",
        request: conditions::canary_of_own_paths,
    },
    Difference {
        reason: "SessionStartsAgain",
        subject: "subsets, or conflicting sessions",
        message: "A user can get another endpoint than in ingress-nginx: subsets differ, and each \
                  Ingress keeps its own cookie name and hashed value for a Service port.",
        request: conditions::session_starts_again,
    },
    Difference {
        reason: "CookieOfRoot",
        subject: "affinity for a regular expression",
        message: "Without session-cookie-path, the cookie has the path /. ingress-nginx gives it \
                  the regular expression as its path, so browsers do not return it.",
        request: conditions::cookie_of_root,
    },
    Difference {
        reason: "SchemeOfBalancer",
        subject: "affinity, app-root or auth-url behind a load balancer",
        message: "If a trusted proxy reports HTTPS, the session cookie is Secure, and the URLs in \
                  the redirect of app-root and in X-Original-URL start with https. ingress-nginx \
                  takes the scheme of its own connection.",
        request: conditions::scheme_of_balancer,
    },
    Difference {
        reason: "ForwardedUrl",
        subject: "URL variables or from-to-www-redirect behind a load balancer",
        message: "$scheme and $https follow X-Forwarded-Proto of a trusted proxy. $best_http_host \
                  and the port of the www redirect follow Host. ingress-nginx takes them from its \
                  own connection, from X-Forwarded-Host and from X-Forwarded-Port.",
        request: urls::forwarded_url,
    },
    Difference {
        reason: "MapAfterRewrite",
        subject: "a variable of map beside a rewrite",
        message: "A map that reads the path or the query gets a new value after a rewrite. nginx \
                  keeps the value of its first use: copy it with set before the rewrite.",
        request: urls::map_after_rewrite,
    },
    Difference {
        reason: "PrefixEqualsTarget",
        subject: "a Prefix path that equals rewrite-target",
        message: "All requests below the path are rewritten to it, as before. ingress-nginx also \
                  matches all paths of the host as regular expressions, in any case. Here this \
                  rewrite does not change how paths match.",
        request: urls::prefix_equals_target,
    },
    Difference {
        reason: "HttpsBeforeAppRoot",
        subject: "app-root on a host with TLS",
        message: "Plain HTTP is redirected to HTTPS first, and then to app-root. ingress-nginx \
                  has the opposite order.",
        request: conditions::https_before_app_root,
    },
    Difference {
        reason: "ServiceUpstreamOfOwnPaths",
        subject: "service-upstream of another Ingress",
        message: "service-upstream applies to the paths of its own Ingress. ingress-nginx applies \
                  that of the oldest Ingress to all that use the Service port: copy it.",
        request: conditions::service_upstream_of_own_paths,
    },
    Difference {
        reason: "CanaryOfOtherPathType",
        subject: "a canary with another pathType",
        message: "The canary gets requests, because its path matches the same ones. ingress-nginx \
                  ignores it unless pathType is that of the main Ingress.",
        request: conditions::canary_of_other_path_type,
    },
    Difference {
        reason: "AliasOfOneLabel",
        subject: "a wildcard in server-alias",
        message: "The wildcard stands for one label. In ingress-nginx it also stands for several: \
                  add those names.",
        request: conditions::alias_of_one_label,
    },
    Difference {
        reason: "ServedWhereNginxFails",
        subject: "an Ingress that fails in ingress-nginx",
        message: "The paths are served. They are not in ingress-nginx, because of an invalid \
                  buffer size, custom-headers without global-allowed-response-headers, or an \
                  address as externalName.",
        request: conditions::served_where_nginx_fails,
    },
    Difference {
        reason: "StricterLoginCache",
        subject: "auth-cache-key",
        message: "A response of auth-url is cached only for its own URL, for the statuses in \
                  auth-cache-duration, and if a variable of auth-cache-key has a value. \
                  ingress-nginx also caches under an empty key, which all clients without \
                  credentials share.",
        request: conditions::stricter_login_cache,
    },
    Difference {
        reason: "SignInOnlyForAuthUrl",
        subject: "auth-signin with a password or error pages",
        message: "Only a 401 of auth-url leads to auth-signin. ingress-nginx also redirects if \
                  the password is missing, and for a 401 of the backend with custom-http-errors.",
        request: conditions::sign_in_only_for_auth_url,
    },
    Difference {
        reason: "VariablesOfClient",
        subject: "path or query variables for auth-url",
        message: "$uri, $args and $arg_NAME describe the request of the client. In the request to \
                  auth-url and in its cache key, ingress-nginx has an internal path and no query.",
        request: conditions::variables_of_client,
    },
    Difference {
        reason: "PatternOfEscapes",
        subject: "a regular expression with a space, % or non-ASCII text",
        message: "The regular expression matches the escaped path, with %20 for a space. \
                  ingress-nginx matches the decoded path.",
        request: conditions::pattern_of_escapes,
    },
    Difference {
        reason: "SecretWithoutNamespace",
        subject: "a CA Secret without a namespace",
        message: "The Secret is read from the namespace of the Ingress, and requests are served. \
                  ingress-nginx requires NAMESPACE/NAME and denies them.",
        request: conditions::secret_without_namespace,
    },
    Difference {
        reason: "CanaryBalancedLikeMain",
        subject: "load balancing of a canary",
        message: "load-balance and upstream-hash-by of the main Ingress take precedence. \
                  ingress-nginx uses those of the canary.",
        request: conditions::canary_balanced_like_main,
    },
    Difference {
        reason: "CustomHeaderVariables",
        subject: "$ in a value of custom-headers",
        message: "Variables are replaced by their values. ingress-nginx sends the text unchanged.",
        request: conditions::custom_header_variables,
    },
    Difference {
        reason: "VerifiedWithoutSecret",
        subject: "proxy-ssl-verify without proxy-ssl-secret",
        message: "The backend needs a certificate of a public CA, or requests get 502. \
                  ingress-nginx verifies nothing without proxy-ssl-secret: add it, or remove \
                  proxy-ssl-verify.",
        request: conditions::verified_without_secret,
    },
    Difference {
        reason: "BackendTlsOfOwnPaths",
        subject: "proxy-ssl-secret of another Ingress",
        message: "proxy-ssl-* apply to the paths of their own Ingress. ingress-nginx applies \
                  those of another Ingress of the host to this backend too: copy them.",
        request: conditions::backend_tls_of_own_paths,
    },
    Difference {
        reason: "ErrorWithoutPage",
        subject: "custom-http-errors without a default backend",
        message: "The client gets the original status with a text of the gateway. ingress-nginx \
                  responds with 404.",
        request: conditions::error_without_page,
    },
    Difference {
        reason: "RulesForPassthrough",
        subject: "ssl-passthrough with address lists, limits or a wildcard",
        message: "Address lists and limits apply to connections that are passed through, and so \
                  do wildcard hosts. ingress-nginx ignores them.",
        request: conditions::rules_for_passthrough,
    },
    Difference {
        reason: "PassthroughBackendTls",
        subject: "ssl-passthrough without backend-protocol HTTPS",
        message: "Requests that are not passed through reach the backend with TLS. ingress-nginx \
                  usually sends them without: if the backend has no TLS, remove ssl-passthrough.",
        request: conditions::passthrough_backend_tls,
    },
    Difference {
        reason: "RateRulesAddUp",
        subject: "limit_req in a snippet and in the settings",
        message: "The limit_req of the settings applies too, and is no dry run. In ingress-nginx \
                  the directives of the Ingress replace it.",
        request: conditions::rate_rules_add_up,
    },
    Difference {
        reason: "AllServerSnippets",
        subject: "several server-snippets on a host",
        message: "The server-snippet of every Ingress of the host applies. ingress-nginx uses \
                  only that of the oldest.",
        request: conditions::all_server_snippets,
    },
    Difference {
        reason: "ServerHeaderRules",
        subject: "header rules in server-snippet",
        message: "proxy_set_header and add_header of server-snippet apply. In ingress-nginx the \
                  first has no effect, and the second has none beside auth-url or another \
                  add_header.",
        request: conditions::server_header_rules,
    },
    Difference {
        reason: "FieldListsAddUp",
        subject: "proxy_hide_header or its like at two levels",
        message: "hide-headers, and proxy_hide_header, proxy_pass_header and proxy_ignore_headers \
                  of all snippets apply together. In ingress-nginx the innermost list of each \
                  kind replaces the others.",
        request: conditions::field_lists_add_up,
    },
    Difference {
        reason: "FieldsBeforeReplacement",
        subject: "a variable for a field that is replaced",
        message: "$upstream_http_location, $upstream_http_refresh and $upstream_http_set_cookie \
                  are what the backend sent. In nginx, proxy_redirect and proxy_cookie_* can \
                  overwrite them: use $sent_http_NAME.",
        request: conditions::fields_before_replacement,
    },
    Difference {
        reason: "VariablesOfOwner",
        subject: "a variable or group of another namespace",
        message: "The server-snippet of the host's owner has its own variables and groups, which \
                  this Ingress neither reads nor changes. In ingress-nginx a request has one \
                  variable for each name.",
        request: conditions::variables_of_owner,
    },
    Difference {
        reason: "OwnerRefusesFirst",
        subject: "a response below restrictions of another namespace",
        message: "A client that the owner of the host denies, or that lacks TLS for its \
                  certificate, gets no response and no header field of this Ingress. \
                  ingress-nginx sends its redirects and fields to all clients.",
        request: conditions::owner_refuses_first,
    },
    Difference {
        reason: "LocationsOfSnippets",
        subject: "proxy_pass in a location of a snippet",
        message: "The backend always gets X-Forwarded-* and no canary, and the address lists, \
                  global-auth-url and location-snippet of the settings apply. In ingress-nginx a \
                  location of server-snippet has none of these, and one with its own \
                  proxy_set_header inherits no other.",
        request: conditions::locations_of_snippets,
    },
    Difference {
        reason: "ForbiddenInsteadOfClose",
        subject: "return 444",
        message: "return 444 responds with 403. ingress-nginx closes the connection.",
        request: conditions::forbidden_instead_of_close,
    },
    Difference {
        reason: "TemporalRedirectCode",
        subject: "temporal-redirect-code 308",
        message: "The status is 308. ingress-nginx sends 302.",
        request: conditions::temporal_redirect_code,
    },
    Difference {
        reason: "WwwBesideRules",
        subject: "from-to-www-redirect for a host with rules",
        message: "Paths without a rule are redirected. ingress-nginx does not redirect a host \
                  that has rules.",
        request: conditions::www_beside_rules,
    },
    Difference {
        reason: "BlockedDespiteList",
        subject: "block-cidrs with an address list",
        message: "The setting block-cidrs applies too. In ingress-nginx the address list of a \
                  path replaces it.",
        request: conditions::blocked_despite_list,
    },
    Difference {
        reason: "RateWithoutBuffering",
        subject: "limit-rate without proxy-buffering",
        message: "The rate of responses is limited. ingress-nginx limits it only with \
                  proxy-buffering.",
        request: conditions::rate_without_buffering,
    },
    Difference {
        reason: "GlobalRateLimit",
        subject: "global-rate-limit",
        message: "global-rate-limit applies: a client may send that many requests at once, and \
                  regains them evenly over the window. ingress-nginx ignores it since 1.12. \
                  Before, it required memcached and counted in a sliding window, which allows \
                  fewer requests after a pause.",
        request: conditions::global_rate_limit,
    },
    Difference {
        reason: "SnippetWasForbidden",
        subject: "a snippet that ingress-nginx forbids",
        message: "The snippet applies. This version of ingress-nginx runs none without \
                  allow-snippet-annotations: \"true\" and annotations-risk-level: Critical. To \
                  forbid it, set allow-snippet-annotations: \"false\".",
        request: conditions::snippet_was_forbidden,
    },
    Difference {
        reason: "NoRedirectByWildcard",
        subject: "no spec.tls below a wildcard with TLS",
        message: "Plain HTTP is forwarded. ingress-nginx redirects it to HTTPS, because a \
                  wildcard host has a certificate: add spec.tls.",
        request: conditions::no_redirect_by_wildcard,
    },
    Difference {
        reason: "OwnAnnotations",
        subject: "annotations of Portcullis",
        message: "Annotations that only Portcullis knows take effect. ingress-nginx ignores them.",
        request: conditions::own_annotations,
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
        message: "The redirect to HTTPS keeps the slash at the end of the path. ingress-nginx \
                  removes it.",
    },
    General {
        reason: "LastGoodCertificate",
        request: "a host whose Secret became invalid or was deleted",
        message: "The last good certificate stays in use. ingress-nginx serves its self-signed \
                  certificate.",
    },
    General {
        reason: "OwnResponseText",
        request: "a refusal or a redirect",
        message: "The body is plain text or empty, and a redirect has no WWW-Authenticate. \
                  ingress-nginx sends an HTML page. Without default_type, the text of return is \
                  text/html only if it starts with <.",
    },
    General {
        reason: "ClosedWhenUnsupported",
        request: "a path with an unsupported directive or variable in a snippet",
        message: "The response is 503, because the snippet may restrict access or set an \
                  identity. The Ingress is listed as refused.",
    },
    General {
        reason: "SettingsSnippetFirst",
        request: "a path with a snippet of its own and one of the settings",
        message: "The snippet of the settings runs first, so that no break skips it. It runs \
                  last, as in ingress-nginx, if the annotation assigns one of its variables.",
    },
    General {
        reason: "CanonicalPath",
        request: "/a/../b",
        message: "Unless the host has only a plain route for /, the backend gets the path without \
                  dot segments and with one slash at its start. On a host with access rules, a \
                  rewritten path starts with one slash too. ingress-nginx forwards both as they \
                  are. It also matches rules against \
                  the decoded path; here, a request gets 400 if that, the path without \
                  ;parameters, or a rewrite to the same Service would avoid access rules. A \
                  rewrite keeps %2F where it puts a group into a query or a redirect, and never \
                  escapes an escape again.",
    },
    General {
        reason: "NoUpgradeToHttp",
        request: "Upgrade: h2c or TLS/1.0",
        message: "The backend gets no Upgrade field, because later requests on that connection \
                  would bypass access control. ingress-nginx forwards it.",
    },
    General {
        reason: "RepeatedFields",
        request: "a header field that is sent or set twice",
        message: "Cookie lines of a client are joined, and lines from auth-url stay separate; \
                  ingress-nginx does the opposite. A field that is set twice gets the value of \
                  auth-url or of the last proxy_set_header; ingress-nginx sends both.",
    },
    General {
        reason: "TrustedFieldsInSubrequests",
        request: "a request to auth-url, a mirror or an error page",
        message: "The gateway sets X-Forwarded-* and X-Original-URI. Mirrors and error pages get \
                  neither the password nor the client's value of a field that the route sets. \
                  ingress-nginx forwards what the client sent.",
    },
    General {
        reason: "SubrequestOfVisitor",
        request: "auth-url or a mirror at a host of the gateway",
        message: "The route sees the visitor: its address, and in X-Forwarded-* its URL. In \
                  ingress-nginx it sees a new request from the controller. A location of \
                  server-snippet receives it only if a rule matches its path too.",
    },
    General {
        reason: "RulesOnEveryResponse",
        request: "an error page, or the redirect of auth-signin or app-root",
        message: "The response has HSTS and the header rules of its Ingress. ingress-nginx \
                  applies only those of server-snippet, and sends no HSTS there or for a response \
                  of server-snippet.",
    },
    General {
        reason: "ErrorPageForServerSnippet",
        request: "a refusal by server-snippet",
        message: "The custom-http-errors of the Ingress for the path apply. ingress-nginx applies \
                  only the setting.",
    },
    General {
        reason: "SnippetRulesAddUp",
        request: "header rules in server-snippet or in several if blocks",
        message: "All of them apply. In ingress-nginx only the last true if counts, the \
                  proxy_set_header of server-snippet has no effect, and its add_header has none \
                  beside auth-url or another add_header. The page of an error_page there lacks \
                  the headers of the route.",
    },
    General {
        reason: "VariableValues",
        request: "a snippet with variables",
        message: "$uri keeps %25, %3F, control characters and invalid UTF-8 escaped, unless a \
                  location or an if matches it with a regular expression. more_set_input_headers \
                  trims its value, $cookie_NAME skips a cookie without a value, $http_NAME skips \
                  a field that Connection names, and rewrite does not escape + and & in a \
                  capture. $sent_http_NAME and the variables of map and geo are computed at each \
                  use, and auth-response-headers tells _ from -. nginx does none of these.",
    },
    General {
        reason: "LogValues",
        request: "a line of log-format-upstream",
        message: "Heads count as HTTP/1.1 would send them, $upstream_response_time ends with the \
                  head, $uri and $args precede rewrites, $http_NAME is the first line of its \
                  field, and $upstream_http_NAME precedes proxy_redirect. A response with \
                  X-Accel-Redirect has a line of its own. nginx does none of these.",
    },
    General {
        reason: "DotsInFieldNames",
        request: "a header field with a dot in its name",
        message: "The backend gets the field, unless it could take it for one that the gateway \
                  sets. ingress-nginx removes it.",
    },
    General {
        reason: "ErrorPageWithoutBody",
        request: "a POST that gets a page of custom-http-errors",
        message: "The default backend gets no request body. ingress-nginx sends it again.",
    },
    General {
        reason: "RejectedTarget",
        request: "a path with a backslash, with #, with dots next to %2F, %5C or ;, or with bytes \
                  that are not UTF-8",
        message: "The response is 400, because a backend could read another path than the access \
                  rules did. ingress-nginx forwards the request.",
    },
    General {
        reason: "RejectedHead",
        request: "an unusual request head",
        message: "More than 100 fields get 431 (setting client-max-header-count), an Expect other \
                  than 100-continue 417, and HTTP/1.2 505. Bare line feeds, extra spaces in the \
                  request line, malformed field names, control characters in values, and a Host \
                  that is invalid or contradicts the target get 400. The head must arrive within \
                  10 s instead of 60 s (setting client-header-timeout). ingress-nginx forwards \
                  such requests.",
    },
    General {
        reason: "RejectedResponse",
        request: "a malformed response of a backend, or one with more than 256 fields",
        message: "The client gets 502. ingress-nginx forwards some of them.",
    },
    General {
        reason: "FewerRetries",
        request: "a backend that does not respond",
        message: "After a read timeout, or after 64 KiB of a body that is not buffered, no other \
                  endpoint gets the request. ingress-nginx sends it again. After a retry, the \
                  $upstream_ variables have only the last attempt.",
    },
    General {
        reason: "ServerNameToBackends",
        request: "a backend with TLS",
        message: "It gets the host as server name (SNI). ingress-nginx sends no name without \
                  proxy-ssl-server-name.",
    },
    General {
        reason: "OtherClientKeys",
        request: "a path with limits",
        message: "IPv6 clients share a limit per /64, and denied clients do not count for the \
                  annotations.",
    },
    General {
        reason: "UntrustedPeer",
        request: "X-Forwarded-* or a PROXY protocol header from outside proxy-real-ip-cidr",
        message: "X-Forwarded-Proto from a private address only suppresses the redirect to HTTPS. \
                  From a public one it is ignored, like the rest: add the load balancer to \
                  proxy-real-ip-cidr, or that redirect loops. X-Forwarded-Host is also ignored if \
                  it names another host with access rules. ingress-nginx takes scheme, port and \
                  host from any peer.",
    },
    General {
        reason: "ForwardedValues",
        request: "a request that describes its client",
        message: "The backend gets one scheme, http or https, and the port in the URL of the \
                  client. It gets no Forwarded, ssl-client-* or X-Forwarded-Client-Cert of the \
                  client, no X-Forwarded-For-Proxy-Protocol, and a new X-Request-ID in place of \
                  one with unusual characters. ingress-nginx forwards what it gets, with its own \
                  port.",
    },
    General {
        reason: "ServedDuringChanges",
        request: "a Service without a ready endpoint, or one that changes its type",
        message: "Terminating endpoints and a canary still serve, the new type applies, and a \
                  name that does not resolve gets 502. ingress-nginx responds with 503, or keeps \
                  the old address.",
    },
    General {
        reason: "OwnResponseFields",
        request: "TRACE, or a development host over HTTPS",
        message: "The 405 has Allow. Names such as localhost and *.test get no HSTS. \
                  ingress-nginx does the opposite.",
    },
    General {
        reason: "LowerCaseNames",
        request: "a client or backend that depends on the case of header names",
        message: "Header names are sent in lower case, unless preserve-header-case is set. \
                  ingress-nginx keeps their case over HTTP/1.1.",
    },
    General {
        reason: "BufferedBodies",
        request: "an upload above request-buffer-limit",
        message: "A body that outgrows the buffer goes on as a stream, which the backend may get \
                  in chunks. ingress-nginx buffers every body, until its disk is full.",
    },
    General {
        reason: "AccelRedirect",
        request: "a response with X-Accel-* fields",
        message: "The target gets no request body, and its own path in $request_uri and at \
                  auth-url. A refusal keeps only the cookies of the first response, and no \
                  response keeps its hidden fields. ingress-nginx keeps the body, the first path \
                  and more fields. It also obeys other X-Accel-* fields, and forwards unknown \
                  ones.",
    },
    General {
        reason: "OtherTlsPolicy",
        request: "a Host that is not the server name of its connection",
        message: "The response is 421 if the host has other client CAs or cipher suites. \
                  ingress-nginx serves some of these requests.",
    },
    General {
        reason: "CertificateFailureText",
        request: "an unverified client certificate with optional_no_ca",
        message: "The text after FAILED: in ssl-client-verify can differ from that of OpenSSL.",
    },
    General {
        reason: "ErrorPageWithoutRule",
        request: "a path without a rule, with custom-http-errors",
        message: "The default-backend of the oldest Ingress of the host provides the page. \
                  ingress-nginx uses its global default backend.",
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_differences_are_tested_and_documented() {
        let tested = include_str!("../../../../tests/golden/migrate/expected.json");
        let guide = include_str!("../../../../docs/migrating-from-ingress-nginx.md");
        for reason in OF_INGRESSES
            .iter()
            .map(|it| it.reason)
            .chain(GENERAL.iter().map(|it| it.reason))
        {
            assert!(
                tested.contains(&format!("\"reason\": \"{reason}\"")),
                "{reason}"
            );
            assert!(
                guide.contains(&format!("`{reason}`")),
                "the guide lacks {reason}"
            );
        }
    }
}
