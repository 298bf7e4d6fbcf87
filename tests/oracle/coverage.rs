//! Every annotation has a written case, unless this model cannot run it.

use std::collections::BTreeSet;

use portcullis_store::annotations;

use crate::case;

/// Name prefixes of the annotations that have no case.
const WITHOUT_CASE: &[&str] = &[
    // ingress-nginx implements its balancer in Lua.
    "affinity",
    "canary",
    "load-balance",
    "proxy-next-upstream",
    "service-upstream",
    "session-cookie-",
    "upstream-hash-by",
    // This limit and these redirects are in Lua too.
    "global-rate-limit",
    "from-to-www-redirect",
    "preserve-trailing-slash",
    "ssl-redirect",
    "use-port-in-redirects",
    // The test's nginx lacks this module.
    "enable-opentelemetry",
    "opentelemetry-",
    // Only Portcullis has these.
    "acme-spare",
    "api-key-",
    "auth-ca-secret",
    "auth-tls-client-cert-headers",
    "auth-tls-match-san",
    "auth-tls-scope",
    "backend-mtls",
    "default-backend-ssl-name",
    "default-backend-vhost",
    "fallback-file",
    "fixed-response-",
    "guard-path-variants",
    "issue-certificate",
    "jwt-",
    "limit-key",
    "limit-shared",
    "oidc-",
    "prefer-gateway-api",
    "proxy-protocol",
    "proxy-ssl-fingerprint",
    "send-timeout",
    "ssl-protocols",
    "strip-prefix",
    "wait-for-backend",
];

#[test]
fn every_annotation_that_needs_no_lua_has_a_case() {
    let ingresses = case::written().into_iter().flat_map(|case| case.ingresses);
    let used: BTreeSet<_> = ingresses
        .flat_map(|ingress| ingress.annotations.into_keys())
        .collect();
    let is_excused = |name: &str| WITHOUT_CASE.iter().any(|start| name.starts_with(start));
    let names = annotations::rows().map(|row| row.name);
    let missing: Vec<_> = names
        .filter(|name| !used.contains(*name) && !is_excused(name))
        .collect();
    assert!(
        missing.is_empty(),
        "add cases for {missing:?} to tests/oracle/cases"
    );
}
