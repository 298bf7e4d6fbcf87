//! Annotations that other controllers use to restrict access. If one has the same name as a
//! Portcullis guard, `spelling` finds it under any prefix.

pub(super) const KONG_PLUGINS: &str = "konghq.com/plugins";

/// Other controllers' keys, each with the equivalent Portcullis annotation.
const COUNTERPARTS: [(&str, &str); 8] = [
    ("alb.ingress.kubernetes.io/inbound-cidrs", ALLOWLIST),
    ("haproxy.org/allow-list", ALLOWLIST),
    ("haproxy.org/blacklist", DENYLIST),
    ("haproxy.org/deny-list", DENYLIST),
    ("haproxy.org/whitelist", ALLOWLIST),
    ("k8s.apisix.apache.org/blocklist-source-range", DENYLIST),
    ("nginx.org/basic-auth-secret", "auth-secret"),
    ("virtual-server.f5.com/allow-source-range", ALLOWLIST),
];
const ALLOWLIST: &str = "whitelist-source-range";
const DENYLIST: &str = "denylist-source-range";

/// Key prefixes, each with a list of words. The annotation may restrict access if its value
/// contains one of the words, or if the list is empty.
const RESTRICTING: [(&str, &[&str]); 25] = [
    (
        "alb.ingress.kubernetes.io/mutual-authentication",
        &["verify"],
    ),
    ("alb.ingress.kubernetes.io/scheme", &["internal"]),
    ("alb.ingress.kubernetes.io/security-group", &[]),
    ("appgw.ingress.kubernetes.io/use-private-ip", &[]),
    ("appprotect.f5.com/app-protect-enable", &[]),
    ("appprotectdos.f5.com/", &[]),
    ("haproxy-ingress.github.io/config-", SNIPPET_GUARDS),
    ("haproxy.org/backend-config-snippet", SNIPPET_GUARDS),
    ("ingress.pomerium.io/allow_any_authenticated_user", &[]),
    ("ingress.pomerium.io/allowed_", &[]),
    ("ingress.pomerium.io/policy", &[]),
    ("k8s.apisix.apache.org/http-allow-methods", &[]),
    ("k8s.apisix.apache.org/http-block-methods", &[]),
    ("k8s.apisix.apache.org/plugin-config-name", &[]),
    ("k8s.ngrok.com/traffic-policy", &[]),
    (KONG_PLUGINS, &[]),
    ("nginx.com/jwt-key", &[]),
    ("nginx.com/policies", &[]),
    ("nginx.org/location-snippets", SNIPPET_GUARDS),
    ("nginx.org/policies", &[]),
    ("nginx.org/server-snippets", SNIPPET_GUARDS),
    ("traefik.ingress.kubernetes.io/router.middlewares", &[]),
    ("zalando.org/skipper-filter", SKIPPER_FILTERS),
    (
        "zalando.org/skipper-predicate",
        &["clientip", "jwt", "source"],
    ),
    ("zalando.org/skipper-routes", SKIPPER_FILTERS),
];
/// The trailing spaces keep values such as `X-Frame-Options DENY;` from matching.
const SNIPPET_GUARDS: &[&str] = &[
    "auth_basic ",
    "auth_jwt ",
    "auth_request ",
    "deny ",
    "internal;",
    "request auth",
    "request deny",
    "request reject",
    "return 40",
    "ssl_verify_client ",
];
const SKIPPER_FILTERS: &[&str] = &[
    "auth",
    "block",
    "grant",
    "jwt",
    "oidc",
    "ratelimit",
    "status(",
    "webhook",
];

/// Words that mark a name as a restriction, under any prefix.
const WORDS: [&str; 13] = [
    "allowlist",
    "basicauth",
    "blacklist",
    "blocklist",
    "denylist",
    "extauth",
    "forwardauth",
    "ipfilter",
    "oauth2proxy",
    "sourcerange",
    "waf",
    "wafv2",
    "whitelist",
];

/// The maximum number of name parts that are compared.
const MAX_PARTS: usize = 16;

pub(super) fn counterpart(key: &str) -> Option<&'static str> {
    let (_, name) = COUNTERPARTS.iter().find(|(known, _)| *known == key)?;
    Some(name)
}

pub(super) fn may_restrict(key: &str, value: &str) -> bool {
    if let Some((_, words)) = RESTRICTING.iter().find(|(start, _)| key.starts_with(start)) {
        let value = value.to_ascii_lowercase();
        return words.is_empty() || words.iter().any(|word| value.contains(word));
    }

    // A word can be written in two parts, as in `ip-allow-list`.
    let (_, name) = key.rsplit_once('/').unwrap_or(("", key));
    let parts = name.split(['-', '_', '.']).take(MAX_PARTS);
    let next = parts.clone().skip(1).chain([""]);
    parts.zip(next).any(|(part, next)| {
        let mut rests = WORDS.iter().filter_map(|word| word.strip_prefix(part));
        rests.any(|rest| rest.is_empty() || rest == next)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::annotations::rows;

    #[test]
    fn counterparts_exist() {
        for (_, name) in COUNTERPARTS {
            assert!(rows().any(|row| row.name == name), "{name}");
        }
    }

    #[test]
    fn the_value_decides_for_some_keys() {
        for (key, restricting, harmless) in [
            ("zalando.org/skipper-filter", "oauthGrant()", "compress()"),
            (
                "zalando.org/skipper-predicate",
                "ClientIP(\"::1\")",
                "Weight(1)",
            ),
            (
                "alb.ingress.kubernetes.io/scheme",
                "internal",
                "internet-facing",
            ),
            (
                "alb.ingress.kubernetes.io/mutual-authentication",
                "verify",
                "off",
            ),
        ] {
            assert!(may_restrict(key, restricting), "{key}");
            assert!(!may_restrict(key, harmless), "{key}");
        }
    }

    #[test]
    fn a_word_counts_only_as_whole_parts_of_the_name() {
        for key in ["a.example/waf", "ip_allow_list", "a.example/x-basic-auth-y"] {
            assert!(may_restrict(key, "x"), "{key}");
        }
        for key in [
            "waf.example/owner",
            "a.example/waffle",
            "a.example/allow",
            "-",
        ] {
            assert!(!may_restrict(key, "x"), "{key}");
        }
    }
}
