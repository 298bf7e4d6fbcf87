//! Behavior that differs from ingress-nginx by design, with the condition under which it affects an
//! Ingress.
//!
//! Each condition is named after its row in `INGRESS_DIFFERENCES`, whose message explains it. Conditions
//! are based on the compiled routes. The compiler reports unsupported annotations.
//! `tests/oracle` compares the gateway with a real nginx, and tolerates only the differences in
//! these lists.

mod access;
mod backends;
mod case;
mod general;
mod hosts;
mod snippets;
mod tls;
mod urls;

pub(super) use case::IngressCase;
pub(super) use general::{GENERAL, GeneralDifference};
pub(super) use hosts::HostIngresses;

/// A difference that affects only some Ingresses.
pub(super) struct KnownDifference {
    /// A stable name for scripts.
    pub reason: &'static str,
    /// The feature that the affected Ingresses have in common.
    pub subject: &'static str,
    pub message: &'static str,
    /// Returns a request whose response differs from ingress-nginx.
    pub request: fn(&IngressCase<'_>) -> Option<String>,
}

pub(super) const INGRESS_DIFFERENCES: &[KnownDifference] = &[
    KnownDifference {
        reason: "AlternativesFromStart",
        subject: "a regular expression with alternatives",
        message: "In ingress-nginx only the first alternative of this regular expression must \
                  match from the start of the path, the others match anywhere in it. Here all \
                  match from the start: write .* in front of those that may come later, or \
                  put all in parentheses, as in /(a|b).",
        request: urls::alternatives_from_start,
    },
    KnownDifference {
        reason: "LeadingSlashes",
        subject: "a host without a rule for /",
        message: "The backend gets one slash at the start; ingress-nginx forwards both. Some \
                  backends read //a/b as /b, which this host does not publish.",
        request: urls::leading_slashes,
    },
    KnownDifference {
        reason: "PasswordWithoutType",
        subject: "auth-secret without auth-type",
        message: "auth-secret alone requires a password. ingress-nginx ignores it without \
                  auth-type.",
        request: access::password_without_type,
    },
    KnownDifference {
        reason: "GuardedVariants",
        subject: "a guarded path beside an open one of the same Service",
        message: "The guard also covers this spelling of the path, which many backends serve \
                  alike. ingress-nginx forwards it unguarded. If it is a different page, give it \
                  a rule, or set portcullis.dev/guard-path-variants: \"false\".",
        request: access::guarded_variants,
    },
    KnownDifference {
        reason: "IdentityHeadersOfHost",
        subject: "auth-response-headers or a header from a variable",
        message: "These header fields are removed from the requests for all paths of the host. \
                  ingress-nginx lets clients send them to snippets, and to a path without \
                  authentication.",
        request: access::identity_headers_of_host,
    },
    KnownDifference {
        reason: "VerifiedAuthUrl",
        subject: "an https auth-url outside the cluster",
        message: "The server needs a certificate of a public CA, or requests get 500. \
                  ingress-nginx accepts any certificate. For another CA, set \
                  portcullis.dev/auth-ca-secret.",
        request: access::verified_auth_url,
    },
    KnownDifference {
        reason: "CertificateOverHttp",
        subject: "client certificates and plain HTTP",
        message: "The host requires client certificates, so requests over plain HTTP are not \
                  forwarded. ingress-nginx forwards them with ssl-redirect: \"false\", or without \
                  spec.tls.",
        request: tls::certificate_over_http,
    },
    KnownDifference {
        reason: "CertificateByRoute",
        subject: "different auth-tls-* on one host",
        message: "The auth-tls-* annotations of each Ingress are enforced on its paths. \
                  ingress-nginx applies the oldest Ingress's annotations to the whole host, and \
                  ignores the others.",
        request: tls::certificate_by_route,
    },
    KnownDifference {
        reason: "RevocationLists",
        subject: "a CRL in a CA Secret",
        message: "A CRL applies under any key of the Secret, and ends a revoked client's open \
                  streams. Once it has expired, all certificates from its CA are rejected. \
                  ingress-nginx reads only ca.crl. Remove a CRL that you do not keep current.",
        request: tls::revocation_lists,
    },
    KnownDifference {
        reason: "CipherGroups",
        subject: "a group in ssl-ciphers or proxy-ssl-ciphers",
        message: "The list also selects suites with CBC, DHE or RSA key exchange, which are not \
                  supported. Peers that have only those cannot connect: find them with \
                  --access-log and --try-backends.",
        request: tls::cipher_groups,
    },
    KnownDifference {
        reason: "StricterTls",
        subject: "ssl-protocols, or suites that ingress-nginx ignores",
        message: "Clients need a TLS version and a cipher suite that every Ingress of the host \
                  allows. ingress-nginx ignores the ssl-protocols annotation, TLS 1.3 names in \
                  ssl-ciphers, and all but one ssl-ciphers of a host.",
        request: tls::stricter_tls,
    },
    KnownDifference {
        reason: "CorsByGateway",
        subject: "enable-cors",
        message: "The gateway answers real preflight requests only and forwards this one; \
                  ingress-nginx answers every OPTIONS request. CORS header fields of the backend \
                  are removed.",
        request: access::cors_by_gateway,
    },
    KnownDifference {
        reason: "PrefixWithoutRewrite",
        subject: "x-forwarded-prefix without rewrite-target",
        message: "The backend gets X-Forwarded-Prefix. ingress-nginx sends it only together with \
                  rewrite-target.",
        request: urls::prefix_without_rewrite,
    },
    KnownDifference {
        reason: "CanaryOfOwnPaths",
        subject: "a canary for only some paths",
        message: "The canary of this Ingress gets requests for the paths that it names. \
                  ingress-nginx also sends it a share of this one, because the path has the same \
                  Service: add the path to the canary.",
        request: backends::canary_of_own_paths,
    },
    KnownDifference {
        reason: "SessionStartsAgain",
        subject: "subsets, or conflicting sessions",
        message: "A user can get another endpoint than in ingress-nginx: subsets differ, and each \
                  Ingress keeps its own cookie name and hashed value for a Service port.",
        request: backends::session_starts_again,
    },
    KnownDifference {
        reason: "CookieOfRoot",
        subject: "affinity for a regular expression",
        message: "Without session-cookie-path, the cookie has the path /. ingress-nginx gives it \
                  the regular expression as its path, so browsers do not return it.",
        request: backends::cookie_of_root,
    },
    KnownDifference {
        reason: "SchemeOfBalancer",
        subject: "affinity, app-root or auth-url behind a load balancer",
        message: "If a trusted proxy reports HTTPS, the session cookie is Secure, and the URLs in \
                  the redirect of app-root and in X-Original-URL start with https. ingress-nginx \
                  takes the scheme of its own connection.",
        request: urls::scheme_of_balancer,
    },
    KnownDifference {
        reason: "ForwardedUrl",
        subject: "URL variables or from-to-www-redirect behind a load balancer",
        message: "$scheme and $https follow X-Forwarded-Proto of a trusted proxy. $best_http_host \
                  and the port of the www redirect follow Host. ingress-nginx takes them from its \
                  own connection, from X-Forwarded-Host and from X-Forwarded-Port.",
        request: urls::forwarded_url,
    },
    KnownDifference {
        reason: "MapAfterRewrite",
        subject: "a map variable alongside a rewrite",
        message: "A map that reads the path or the query gets a new value after a rewrite. nginx \
                  keeps the value of its first use: copy it with set before the rewrite.",
        request: urls::map_after_rewrite,
    },
    KnownDifference {
        reason: "PrefixEqualsTarget",
        subject: "a Prefix path that equals rewrite-target",
        message: "All requests below the path are rewritten to it, as before. ingress-nginx also \
                  matches all paths of the host as regular expressions, in any case. Here this \
                  rewrite does not change how paths match.",
        request: urls::prefix_equals_target,
    },
    KnownDifference {
        reason: "HttpsBeforeAppRoot",
        subject: "app-root on a host with TLS",
        message: "Plain HTTP is redirected to HTTPS first, and then to app-root. ingress-nginx \
                  has the opposite order.",
        request: urls::https_before_app_root,
    },
    KnownDifference {
        reason: "ServiceUpstreamOfOwnPaths",
        subject: "service-upstream of another Ingress",
        message: "service-upstream applies to the paths of its own Ingress. ingress-nginx applies \
                  the oldest Ingress's value to all that use the Service port: copy it.",
        request: backends::service_upstream_of_own_paths,
    },
    KnownDifference {
        reason: "CanaryOfOtherPathType",
        subject: "a canary with another pathType",
        message: "The canary gets requests, because its path matches the same ones. ingress-nginx \
                  ignores it unless its pathType matches the main Ingress's.",
        request: backends::canary_of_other_path_type,
    },
    KnownDifference {
        reason: "AliasOfOneLabel",
        subject: "a wildcard in server-alias",
        message: "The wildcard stands for one label. In ingress-nginx it also stands for several: \
                  add those names.",
        request: urls::alias_of_one_label,
    },
    KnownDifference {
        reason: "ServedWhereNginxFails",
        subject: "an Ingress that fails in ingress-nginx",
        message: "The paths are served. They are not in ingress-nginx, because of an invalid \
                  buffer size, custom-headers without global-allowed-response-headers, or an \
                  address as externalName.",
        request: backends::served_where_nginx_fails,
    },
    KnownDifference {
        reason: "StricterLoginCache",
        subject: "auth-cache-key",
        message: "A response of auth-url is cached only for its own URL, for the statuses in \
                  auth-cache-duration, and if a variable of auth-cache-key has a value. \
                  ingress-nginx also caches under an empty key, which all clients without \
                  credentials share.",
        request: access::stricter_login_cache,
    },
    KnownDifference {
        reason: "SignInOnlyForAuthUrl",
        subject: "auth-signin with a password or error pages",
        message: "Only a 401 from auth-url redirects to auth-signin. ingress-nginx also redirects \
                  if the password is missing, and for a 401 from the backend with \
                  custom-http-errors.",
        request: access::sign_in_only_for_auth_url,
    },
    KnownDifference {
        reason: "VariablesOfClient",
        subject: "path or query variables for auth-url",
        message: "$uri, $args and $arg_NAME describe the request of the client. In the request to \
                  auth-url and in its cache key, ingress-nginx has an internal path and no query.",
        request: access::variables_of_client,
    },
    KnownDifference {
        reason: "PatternOfEscapes",
        subject: "a regular expression with a space, % or non-ASCII text",
        message: "The regular expression matches the escaped path, with %20 for a space. \
                  ingress-nginx matches the decoded path.",
        request: urls::pattern_of_escapes,
    },
    KnownDifference {
        reason: "SecretWithoutNamespace",
        subject: "a CA Secret without a namespace",
        message: "The Secret is read from the namespace of the Ingress, and requests are served. \
                  ingress-nginx requires NAMESPACE/NAME and denies them.",
        request: tls::secret_without_namespace,
    },
    KnownDifference {
        reason: "CanaryBalancedLikeMain",
        subject: "load balancing of a canary",
        message: "load-balance and upstream-hash-by of the main Ingress take precedence. \
                  ingress-nginx uses the canary's values.",
        request: backends::canary_balanced_like_main,
    },
    KnownDifference {
        reason: "CustomHeaderVariables",
        subject: "$ in a value of custom-headers",
        message: "Variables are replaced by their values. ingress-nginx sends the text unchanged.",
        request: snippets::custom_header_variables,
    },
    KnownDifference {
        reason: "VerifiedWithoutSecret",
        subject: "proxy-ssl-verify without proxy-ssl-secret",
        message: "The backend needs a certificate of a public CA, or requests get 502. \
                  ingress-nginx verifies nothing without proxy-ssl-secret: add it, or remove \
                  proxy-ssl-verify.",
        request: tls::verified_without_secret,
    },
    KnownDifference {
        reason: "BackendTlsOfOwnPaths",
        subject: "proxy-ssl-secret of another Ingress",
        message: "proxy-ssl-* apply to the paths of their own Ingress. ingress-nginx applies the \
                  values from another Ingress on the host to this backend too: copy them.",
        request: tls::backend_tls_of_own_paths,
    },
    KnownDifference {
        reason: "ErrorWithoutPage",
        subject: "custom-http-errors without a default backend",
        message: "The client gets the original status with a text of the gateway. ingress-nginx \
                  responds with 404.",
        request: backends::error_without_page,
    },
    KnownDifference {
        reason: "RulesForPassthrough",
        subject: "ssl-passthrough with address lists, limits or a wildcard",
        message: "Address lists and limits apply to connections that are passed through, and so \
                  do wildcard hosts. ingress-nginx ignores them.",
        request: tls::rules_for_passthrough,
    },
    KnownDifference {
        reason: "PassthroughBackendTls",
        subject: "ssl-passthrough without backend-protocol HTTPS",
        message: "Requests that are not passed through reach the backend with TLS. ingress-nginx \
                  usually sends them without: if the backend has no TLS, remove ssl-passthrough.",
        request: tls::passthrough_backend_tls,
    },
    KnownDifference {
        reason: "RateRulesAddUp",
        subject: "limit_req in a snippet and in the settings",
        message: "The limit_req of the settings applies too, and is no dry run. In ingress-nginx \
                  the directives of the Ingress replace it.",
        request: access::rate_rules_add_up,
    },
    KnownDifference {
        reason: "AllServerSnippets",
        subject: "several server-snippets on a host",
        message: "The server-snippet of every Ingress of the host applies. ingress-nginx uses only \
                  the oldest Ingress's snippet.",
        request: snippets::all_server_snippets,
    },
    KnownDifference {
        reason: "ServerHeaderRules",
        subject: "header rules in server-snippet",
        message: "proxy_set_header and add_header of server-snippet apply. In ingress-nginx the \
                  first has no effect, and the second has none alongside auth-url or another \
                  add_header.",
        request: snippets::server_header_rules,
    },
    KnownDifference {
        reason: "FieldListsAddUp",
        subject: "proxy_hide_header or its like at two levels",
        message: "hide-headers, and proxy_hide_header, proxy_pass_header and proxy_ignore_headers \
                  of all snippets apply together. In ingress-nginx the innermost list of each \
                  kind replaces the others.",
        request: snippets::field_lists_add_up,
    },
    KnownDifference {
        reason: "FieldsBeforeReplacement",
        subject: "a variable for a field that is replaced",
        message: "$upstream_http_location, $upstream_http_refresh and $upstream_http_set_cookie \
                  are what the backend sent. In nginx, proxy_redirect and proxy_cookie_* can \
                  overwrite them: use $sent_http_NAME.",
        request: snippets::fields_before_replacement,
    },
    KnownDifference {
        reason: "VariablesOfOwner",
        subject: "a variable or group of another namespace",
        message: "The server-snippet of the host's owner has its own variables and groups, which \
                  this Ingress neither reads nor changes. In ingress-nginx a request has one \
                  variable for each name.",
        request: snippets::variables_of_owner,
    },
    KnownDifference {
        reason: "OwnerRefusesFirst",
        subject: "a response below restrictions of another namespace",
        message: "A client that the owner of the host denies, or that lacks TLS for its \
                  certificate, gets no response and no header field of this Ingress. \
                  ingress-nginx sends its redirects and fields to all clients.",
        request: access::owner_refuses_first,
    },
    KnownDifference {
        reason: "LocationsOfSnippets",
        subject: "proxy_pass in a location of a snippet",
        message: "The backend always gets X-Forwarded-* and no canary, and the address lists, \
                  global-auth-url and location-snippet of the settings apply. In ingress-nginx a \
                  location of server-snippet has none of these, and one with its own \
                  proxy_set_header inherits no other.",
        request: snippets::locations_of_snippets,
    },
    KnownDifference {
        reason: "ForbiddenInsteadOfClose",
        subject: "return 444",
        message: "return 444 responds with 403. ingress-nginx closes the connection.",
        request: snippets::forbidden_instead_of_close,
    },
    KnownDifference {
        reason: "TemporalRedirectCode",
        subject: "temporal-redirect-code 308",
        message: "The status is 308. ingress-nginx sends 302.",
        request: urls::temporal_redirect_code,
    },
    KnownDifference {
        reason: "WwwBesideRules",
        subject: "from-to-www-redirect for a host with rules",
        message: "Paths without a rule are redirected. ingress-nginx does not redirect a host \
                  that has rules.",
        request: urls::www_beside_rules,
    },
    KnownDifference {
        reason: "BlockedDespiteList",
        subject: "block-cidrs with an address list",
        message: "The block-cidrs setting applies too. In ingress-nginx the address list of a path \
                  replaces it.",
        request: access::blocked_despite_list,
    },
    KnownDifference {
        reason: "RateWithoutBuffering",
        subject: "limit-rate without proxy-buffering",
        message: "The rate of responses is limited. ingress-nginx limits it only with \
                  proxy-buffering.",
        request: access::rate_without_buffering,
    },
    KnownDifference {
        reason: "GlobalRateLimit",
        subject: "global-rate-limit",
        message: "global-rate-limit applies: a client may send that many requests at once, and \
                  regains them evenly over the window. ingress-nginx ignores it since 1.12. \
                  Before, it required memcached and counted in a sliding window, which allows \
                  fewer requests after a pause.",
        request: access::global_rate_limit,
    },
    KnownDifference {
        reason: "SnippetWasForbidden",
        subject: "a snippet that ingress-nginx forbids",
        message: "The snippet applies. This version of ingress-nginx runs none without \
                  allow-snippet-annotations: \"true\" and annotations-risk-level: Critical. To \
                  forbid it, set allow-snippet-annotations: \"false\".",
        request: snippets::snippet_was_forbidden,
    },
    KnownDifference {
        reason: "NoRedirectByWildcard",
        subject: "no spec.tls below a wildcard with TLS",
        message: "Plain HTTP is forwarded. ingress-nginx redirects it to HTTPS, because a \
                  wildcard host has a certificate: add spec.tls.",
        request: urls::no_redirect_by_wildcard,
    },
    KnownDifference {
        reason: "NoHstsForDevelopment",
        subject: "TLS for a name below .test or .localhost",
        message: "Responses have no Strict-Transport-Security, because the name is reserved for \
                  development. ingress-nginx sends it.",
        request: tls::no_hsts_for_development,
    },
    KnownDifference {
        reason: "UnresolvedName",
        subject: "a Service of type ExternalName",
        message: "While the name does not resolve, requests get 502. ingress-nginx responds with \
                  503.",
        request: backends::unresolved_name,
    },
    KnownDifference {
        reason: "ServedWithoutReadyEndpoint",
        subject: "a Service without a ready endpoint",
        message: "No endpoint is ready, but terminating ones and a canary still get requests. \
                  ingress-nginx responds with 503.",
        request: backends::served_without_ready_endpoint,
    },
    KnownDifference {
        reason: "OneRequestId",
        subject: "default-backend",
        message: "In place of a Service without endpoints, the default-backend gets X-Request-ID \
                  once. ingress-nginx sends it twice.",
        request: backends::one_request_id,
    },
    KnownDifference {
        reason: "OwnAnnotations",
        subject: "annotations of Portcullis",
        message: "Annotations that only Portcullis knows take effect. ingress-nginx ignores them.",
        request: access::own_annotations,
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_differences_are_tested_and_documented() {
        let tested = include_str!("../../../../tests/golden/migrate/expected.json");
        let guide = include_str!("../../../../docs/rules/migration.md");
        for reason in INGRESS_DIFFERENCES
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
