//! The operator's limits on the annotations of Ingresses.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::quoted;
use portcullis_settings::Settings;
use portcullis_settings::choices::Risk;
use portcullis_snippets::name_pattern;

use super::{ISSUE_CERTIFICATE, OWN_PREFIX};

/// The annotation names at each risk level above `Low`, as in ingress-nginx. A name can end with
/// `*`. Portcullis's own annotations get the level of comparable ones: `High` if the gateway sends
/// requests to a server that the author names.
const RISKS: [(Risk, &str); 3] = [
    (
        Risk::Critical,
        "auth-snippet configuration-snippet modsecurity-snippet server-snippet stream-snippet",
    ),
    (
        Risk::High,
        "auth-signin auth-tls-error-page auth-tls-match-cn auth-url jwt-* mirror-host \
         mirror-target modsecurity-transaction-id oidc-* proxy-ssl-name server-alias \
         upstream-hash-by",
    ),
    (
        Risk::Medium,
        "affinity-mode allowlist-source-range api-key-* app-root auth-ca-secret auth-cache-* \
         auth-proxy-set-headers auth-realm auth-request-redirect auth-response-headers \
         auth-secret auth-signin-redirect-param auth-tls-secret auth-tls-verify-client \
         blacklist-source-range canary-by-* cors-allow-headers cors-allow-methods \
         cors-allow-origin cors-expose-headers custom-headers denylist-source-range fastcgi-* \
         fixed-response-* force-ssl-redirect opentelemetry-operation-name permanent-redirect \
         preserve-trailing-slash proxy-body-size proxy-cookie-* proxy-next-upstream \
         proxy-redirect-* proxy-ssl-ciphers proxy-ssl-secret rewrite-target session-cookie-domain \
         session-cookie-expires session-cookie-max-age session-cookie-name session-cookie-path \
         temporal-redirect whitelist-source-range x-forwarded-prefix",
    ),
];

/// The settings that restrict what the author of an Ingress may write.
#[derive(Clone, Debug, Default)]
pub struct AuthorLimits {
    blocked_words: Vec<String>,
    risk: Option<Risk>,
    pub(crate) forbids_catch_all: bool,
}

impl AuthorLimits {
    pub fn new(settings: &Settings) -> Self {
        let words = settings
            .annotation_value_word_blocklist
            .iter()
            .flat_map(|list| list.split(','));
        Self {
            blocked_words: words
                .map(str::trim)
                .filter(|word| !word.is_empty())
                .map(Into::into)
                .collect(),
            risk: settings.annotations_risk_level,
            forbids_catch_all: settings.disable_catch_all,
        }
    }

    /// Returns the first key that violates a limit, and a description of the violation.
    pub(crate) fn first_violation<'a>(
        &self,
        annotations: &'a BTreeMap<String, String>,
        prefix: &str,
    ) -> Option<(&'a str, String)> {
        annotations.iter().find_map(|(key, value)| {
            let (_, name) = key
                .split_once('/')
                .filter(|(own, _)| [prefix, OWN_PREFIX].contains(own))?;
            Some((key.as_str(), self.violation(name, value)?))
        })
    }

    fn violation(&self, name: &str, value: &str) -> Option<String> {
        if let Some(word) = self.blocked_words.iter().find(|word| value.contains(*word)) {
            return Some(format!(
                "annotation-value-word-blocklist forbids {}",
                quoted(word)
            ));
        }

        let level = self.risk?;
        let own = risk_of(name);
        if own <= level {
            return None;
        }
        Some(format!(
            "annotations-risk-level is {level}, and {name} needs {own}"
        ))
    }
}

fn risk_of(name: &str) -> Risk {
    let covers_name = |known: &str| name_pattern::matches(known, name);
    RISKS
        .iter()
        .find(|(_, names)| names.split(' ').any(covers_name))
        .map_or(Risk::Low, |(risk, _)| *risk)
}

/// Returns the annotations that still apply to an Ingress that violates a limit. Without them,
/// other routes would serve its requests, a canary would take over its main Ingress's paths, or its
/// hosts would accept clients without a certificate.
pub(crate) fn remaining(annotations: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    const KEPT: [&str; 11] = [
        "auth-tls-match-cn",
        "auth-tls-match-san",
        "auth-tls-scope",
        "auth-tls-secret",
        "auth-tls-verify-client",
        "auth-tls-verify-depth",
        "canary",
        // Without it, another route could serve `/ADMIN` in place of the forbidden `/admin`.
        "guard-path-variants",
        "server-alias",
        "use-regex",
        // This entry does not affect what is served: the CA reads the annotation from the Ingress
        // itself, regardless of the limits.
        ISSUE_CERTIFICATE,
    ];

    let remaining = |(key, value): (&String, &String)| match key.split_once('/')? {
        // The rewrite is dropped, but the paths stay regular expressions.
        (prefix, "rewrite-target") if !value.trim().is_empty() => {
            Some((format!("{prefix}/use-regex"), "true".into()))
        }
        (_, name) if KEPT.contains(&name) => Some((key.clone(), value.clone())),
        _ => None,
    };

    // Iterate in reverse, so that `rewrite-target` overrides `use-regex`.
    annotations.iter().rev().filter_map(remaining).collect()
}
