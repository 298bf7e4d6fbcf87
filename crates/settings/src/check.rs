//! Validates settings beyond their types: ranges, and combinations. `load` runs these checks on the
//! merged settings.

use std::time::Duration;

use http::HeaderName;
use portcullis_base::names::canonical_host;
use portcullis_snippets::places::VariableContext;
use portcullis_snippets::{geoip, places};

use super::choices::{ForwardClientCert, SecretAccess, TlsVersion};
use super::schema::{FIELDS, field};
use super::{Settings, certificate_folders};

/// A setting whose value is valid for its type, but is out of range or conflicts with another
/// setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BrokenRule {
    pub key: &'static str,
    pub reason: &'static str,
}

/// Collects the violated rules.
#[derive(Default)]
struct RuleChecker {
    broken: Vec<BrokenRule>,
}

impl RuleChecker {
    fn require(&mut self, key: &'static str, holds: bool, reason: &'static str) {
        if !holds {
            self.report(key, reason);
        }
    }

    fn report(&mut self, key: &'static str, reason: &'static str) {
        self.broken.push(BrokenRule { key, reason });
    }
}

/// Returns the rules that make the settings invalid, in the order in which they are reported.
pub(super) fn broken_rules(settings: &Settings) -> Vec<BrokenRule> {
    let mut rules = RuleChecker::default();
    check_replacements(settings, &mut rules);
    check_not_zero(settings, &mut rules);
    check_no_spaces(settings, &mut rules);
    check_forwarded_headers(settings, &mut rules);
    check_annotations_prefix(settings, &mut rules);
    check_resource_limits(settings, &mut rules);
    check_responses(settings, &mut rules);
    check_protocols(settings, &mut rules);
    check_addresses_and_urls(settings, &mut rules);
    check_workload_ca(settings, &mut rules);
    check_single_words(settings, &mut rules);
    check_distinct_ports(settings, &mut rules);
    rules.require(
        "certificate-folders",
        !certificate_folders::overlap(&settings.certificate_folders),
        "must not name a folder twice, or one within another",
    );
    rules.broken
}

fn check_replacements(settings: &Settings, rules: &mut RuleChecker) {
    for key in settings.replacements().filter_map(Result::err) {
        rules.report(
            key,
            "needs an old and a new value, as docs/annotations.md describes for the annotation",
        );
    }
}

/// Rejects zero for the limits and timeouts that would then stop all work.
fn check_not_zero(settings: &Settings, rules: &mut RuleChecker) {
    for (key, count) in [
        ("max-handshakes", settings.max_handshakes),
        ("max-connections", settings.max_connections),
        ("ocsp-concurrency", settings.ocsp_concurrency),
        ("otel-max-queuesize", settings.otel_max_queuesize),
        (
            "otel-max-export-batch-size",
            settings.otel_max_export_batch_size,
        ),
        ("client-max-header-count", settings.client_max_header_count),
        (
            "http2-max-concurrent-streams",
            settings.http2_max_concurrent_streams as usize,
        ),
    ] {
        rules.require(key, count > 0, "must be 1 or more");
    }

    for (key, time) in [
        ("restart-timeout", settings.restart_timeout),
        ("ssl-session-timeout", settings.ssl_session_timeout),
        ("tls-handshake-timeout", settings.tls_handshake_timeout),
        ("ocsp-timeout", settings.ocsp_timeout),
        (
            "rate-limit-server-timeout",
            settings.rate_limit_server_timeout,
        ),
        ("client-header-timeout", settings.client_header_timeout),
        ("client-body-timeout", settings.client_body_timeout),
        (
            "proxy-protocol-header-timeout",
            settings.proxy_protocol_header_timeout,
        ),
        ("ca-workload-cert-ttl", settings.ca_workload_cert_ttl),
        (
            "ca-max-workload-cert-ttl",
            settings.ca_max_workload_cert_ttl,
        ),
        ("ca-secret-cert-ttl", settings.ca_secret_cert_ttl),
        ("proxy-connect-timeout", settings.proxy_connect_timeout),
        ("proxy-read-timeout", settings.proxy_read_timeout),
        ("proxy-send-timeout", settings.proxy_send_timeout),
        ("hbone-idle-timeout", settings.hbone_idle_timeout),
    ] {
        rules.require(key, time > Duration::ZERO, "must be longer than 0");
    }
}

/// Rejects whitespace in settings that hold Kubernetes names, prefixes or trust domains.
fn check_no_spaces(settings: &Settings, rules: &mut RuleChecker) {
    for (key, name) in [
        ("ingress-class", &settings.ingress_class),
        ("controller-class", &settings.controller_class),
        ("pem-namespace", &settings.pem_namespace),
        ("annotations-prefix", &settings.annotations_prefix),
        (
            "validating-webhook-configuration",
            &settings.validating_webhook_configuration,
        ),
        ("election-id", &settings.election_id),
        ("mesh-root-namespace", &settings.mesh_root_namespace),
        ("mesh-trust-domain", &settings.mesh_trust_domain),
        ("ca-storage-namespace", &settings.ca_storage_namespace),
        ("ca-trust-domain", &settings.ca_trust_domain),
    ] {
        rules.require(
            key,
            !name.contains(char::is_whitespace),
            "must not contain spaces",
        );
    }
}

fn check_forwarded_headers(settings: &Settings, rules: &mut RuleChecker) {
    use ForwardClientCert::{AlwaysForwardOnly, AppendForward, ForwardOnly};

    let forwards_client_header = matches!(
        settings.forward_client_cert,
        AlwaysForwardOnly | AppendForward | ForwardOnly
    );
    rules.require(
        "forward-client-cert-cidr",
        !forwards_client_header || !settings.forward_client_cert_cidr.is_empty(),
        "must contain at least one network, because `forward-client-cert` forwards the header of \
         clients",
    );
    rules.require(
        "forwarded-for-header",
        HeaderName::from_bytes(settings.forwarded_for_header.as_bytes()).is_ok(),
        "must be a valid header name",
    );
}

fn check_annotations_prefix(settings: &Settings, rules: &mut RuleChecker) {
    rules.require(
        "annotations-prefix",
        !settings.annotations_prefix.contains('/'),
        "must not contain a slash",
    );
}

fn check_resource_limits(settings: &Settings, rules: &mut RuleChecker) {
    rules.require(
        "memory-limit",
        settings.memory_limit.is_none_or(|limit| limit >= 64 << 20),
        "must be 0 or at least 64m",
    );
    rules.require(
        "workers",
        settings.workers <= MAX_WORKERS,
        "must be at most 1024",
    );
    rules.require(
        "client-max-header-bytes",
        settings.client_max_header_bytes >= 4096,
        "must be at least 4k",
    );
}

/// Checks the status codes, compression levels and header names that are used in responses.
fn check_responses(settings: &Settings, rules: &mut RuleChecker) {
    for (key, code) in [
        ("limit-req-status-code", settings.limit_req_status_code),
        ("limit-conn-status-code", settings.limit_conn_status_code),
        (
            "global-rate-limit-status-code",
            settings.global_rate_limit_status_code,
        ),
    ] {
        rules.require(key, matches!(code, 400..=599), "must be from 400 to 599");
    }

    for (key, level, range) in [
        ("gzip-level", settings.gzip_level, 1..=9),
        ("brotli-level", settings.brotli_level, 1..=11),
        ("zstd-level", settings.zstd_level, 1..=19),
    ] {
        rules.require(
            key,
            range.contains(&level),
            "must be 1 to 9 for gzip, 1 to 11 for brotli, or 1 to 19 for zstd",
        );
    }

    rules.require(
        "hide-headers",
        settings
            .hide_headers
            .iter()
            .all(|name| HeaderName::from_bytes(name.as_bytes()).is_ok()),
        "must be valid header names",
    );
    rules.require(
        "custom-http-errors",
        settings
            .custom_http_errors
            .iter()
            .all(|status| matches!(status, 300..=599)),
        "must be status codes from 300 to 599",
    );

    for (key, code) in [
        ("http-redirect-code", settings.http_redirect_code),
        ("redirect-port-code", settings.redirect_port_code),
    ] {
        rules.require(
            key,
            matches!(code, 301 | 302 | 303 | 307 | 308),
            "must be 301, 302, 303, 307 or 308",
        );
    }
}

/// Checks the TLS, ACME and HTTP/3 settings.
fn check_protocols(settings: &Settings, rules: &mut RuleChecker) {
    // Only TCP ports can be shared with another gateway, and HTTP/3 needs a UDP port.
    rules.require(
        "share-ports",
        !(settings.share_ports && settings.use_http3),
        "cannot be combined with use-http3",
    );
    rules.require(
        "ssl-protocols",
        !settings.ssl_protocols.is_empty(),
        "must contain at least one version",
    );
    rules.require(
        "acme-challenges",
        !settings.acme_challenges.is_empty(),
        "must contain at least one type",
    );

    // QUIC requires TLS 1.3 (RFC 9001, section 4.2).
    rules.require(
        "use-http3",
        !settings.use_http3 || settings.ssl_protocols.contains(&TlsVersion::Tls13),
        "must be false unless `ssl-protocols` contains TLSv1.3",
    );

    // QUIC keeps a table entry for each stream that a client may open.
    rules.require(
        "http3-max-concurrent-streams",
        matches!(settings.http3_max_concurrent_streams, 1..=10_000),
        "must be from 1 to 10000",
    );
    rules.require(
        "http3-advertised-port",
        settings.http3_advertised_port != Some(0),
        "must be 1 or more",
    );
}

/// Checks the form of addresses, paths and URLs.
fn check_addresses_and_urls(settings: &Settings, rules: &mut RuleChecker) {
    rules.require(
        "bind-address",
        !settings.bind_address.is_empty(),
        "must contain at least one address",
    );
    rules.require(
        "no-tls-redirect-locations",
        settings
            .no_tls_redirect_locations
            .iter()
            .all(|path| path.starts_with('/')),
        "must be paths that start with a slash",
    );

    if let Some(host) = &settings.otlp_collector_host {
        // The appended port makes the host invalid if it already has a port or a scheme.
        let is_bare = canonical_host(&format!("{host}:1")).is_ok();
        rules.require(
            "otlp-collector-host",
            is_bare,
            "must be a name or an address (IPv6 in brackets), without scheme and port",
        );
    }

    // The gateway only supports plain HTTP connections to a proxy.
    if let Some(proxy) = &settings.ocsp_proxy {
        rules.require("ocsp-proxy", !proxy.https, "must start with http://");
    }

    // Each key is a URL from a certificate, so it needs a scheme to match one. Only the values are
    // parsed as URLs, so credentials in a key are rejected here.
    rules.require(
        "ocsp-responder-overrides",
        settings
            .ocsp_responder_overrides
            .keys()
            .all(|url| url.contains("://") && !url.contains('@')),
        "must be pairs of URLs without user names and passwords",
    );
}

fn check_workload_ca(settings: &Settings, rules: &mut RuleChecker) {
    rules.require(
        "ca",
        !settings.ca || settings.secret_access == SecretAccess::All,
        "must be false with `secret-access: granted`, because the workload CA needs the Secrets of \
         all namespaces: run it as a separate installation, with its own ServiceAccount",
    );
    rules.require(
        "ca-secret-cert-ttl",
        settings.ca_secret_cert_ttl >= Duration::from_secs(3600),
        "must be 1h or more, because certificates are renewed after half of their lifetime, and \
         at least 10 minutes before they expire",
    );
    rules.require(
        "ca-jwt-issuers",
        settings
            .ca_jwt_issuers
            .values()
            .all(|keys| !keys.contains("://") || keys.starts_with("https://")),
        "must be pairs of an issuer and a file or HTTPS URL",
    );
}

fn check_single_words(settings: &Settings, rules: &mut RuleChecker) {
    if let Some(pseudonym) = &settings.via {
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        rules.require(
            "via",
            pseudonym.bytes().all(is_token),
            "must contain only letters, digits, `-`, `.` and `_`",
        );
    }

    if let Some(namespace) = &settings.watch_namespace {
        rules.require(
            "watch-namespace",
            !namespace.contains([',', '/', ' ']),
            "must be a single namespace",
        );
    }
}

/// Checks that no two listeners share a port. The later setting is the one that is reported.
fn check_distinct_ports(settings: &Settings, rules: &mut RuleChecker) {
    for (index, (key, port)) in settings.listeners().enumerate() {
        let is_taken = settings
            .listeners()
            .take(index)
            .any(|(_, other)| other == port);
        rules.require(
            key,
            !is_taken,
            "must differ from the ports in other settings",
        );
    }
}

/// Returns the settings that use variables which have no value in that setting, each with a message
/// that names them.
pub(super) fn unsupported_variables(settings: &Settings) -> Vec<(&'static str, String)> {
    const LOG: &str = "log-format-upstream";
    let own = settings.snippet_variables();
    let mut found = Vec::new();
    for field in FIELDS {
        // A setting such as `global-auth-url` supports the same variables as the `auth-url`
        // annotation.
        let name = field.key.strip_prefix("global-").unwrap_or(field.key);
        let place = match VariableContext::of_annotation(name) {
            Some(place) => place,
            None if name == LOG => VariableContext::Log,
            // All other settings take no variables.
            None => continue,
        };

        let value = (field.get)(settings);
        let text = value.as_str().unwrap_or_default();

        // A gap is a known variable that has no value in this setting. `own` lists the variables
        // that snippets assign.
        let gaps = place.gaps(text, &own);
        if !gaps.listed.is_empty() {
            found.push((field.key, gaps.to_string()));
        }

        // Only the log format accepts unknown variables. They make the other settings invalid.
        if name == LOG
            && let Some(unknown) = places::unknown(text, &own).sentences()
        {
            found.push((
                LOG,
                format!("has variables that are empty unless a snippet assigns them. {unknown}"),
            ));
        }
    }
    found
}

/// Returns valid combinations that are probably mistakes.
pub(super) fn warnings(settings: &Settings) -> Vec<BrokenRule> {
    let mut warnings = Vec::new();
    let mut warn = |key, reason| warnings.push(BrokenRule { key, reason });
    let has_api_server = settings.source.capabilities().api_server;

    for (key, is_on) in [
        ("use-forwarded-headers", settings.use_forwarded_headers),
        ("enable-real-ip", settings.enable_real_ip),
    ] {
        // Forwarded headers are only trusted from the peers in `proxy-real-ip-cidr`, so without
        // any, they change nothing. With the PROXY protocol, the client address is known without
        // these headers.
        if is_on && settings.proxy_real_ip_cidr.is_empty() && !settings.use_proxy_protocol {
            let reason = "has no effect on the client address, and address lists must allow both \
                          the load balancer and the client: add the network of the load balancer \
                          to `proxy-real-ip-cidr`";
            warn(key, reason);
        }
    }

    // ingress-nginx behaves the same under any controller name, so a second installation's
    // Ingresses can rely on its rules.
    let is_named_after_nginx = settings.controller_class.to_lowercase().contains("nginx");
    if is_named_after_nginx && settings.ingress_nginx_behavior.is_none() && !settings.is_nginx() {
        let reason = "is not set, so some guards cover less than in ingress-nginx, although \
                      `controller-class` names nginx: set it to true if the Ingresses come from \
                      ingress-nginx, or else to false";
        warn("ingress-nginx-behavior", reason);
    }

    // Variables are only predefined for the known database editions, so nothing could read any
    // other.
    let has_variables =
        |edition: &String| geoip::block_for(edition, &settings.geoip2_dir).is_some();
    if settings.use_geoip2 && !settings.maxmind_edition_ids.iter().all(has_variables) {
        let reason = "has an edition without variables: use one that docs/geoip.md lists, such as \
                      GeoLite2-City";
        warn("maxmind-edition-ids", reason);
    }

    if settings.enable_opentelemetry && settings.otlp_collector_host.is_none() {
        warn(
            "enable-opentelemetry",
            "has no effect without `otlp-collector-host`",
        );
    }
    if settings.use_http3 && settings.use_proxy_protocol {
        let reason =
            "has no effect with `use-proxy-protocol`, because QUIC cannot carry the client address";
        warn("use-http3", reason);
    }

    if settings.validating_webhook_key.is_some()
        != settings.validating_webhook_certificate.is_some()
    {
        warn(
            "validating-webhook-certificate",
            "must be set together with `validating-webhook-key`",
        );
    }

    if settings.configmap.is_some() && !has_api_server {
        warn(
            "configmap",
            "has no effect with the directory source: use the settings file",
        );
    }
    if settings.ca && !has_api_server && settings.state_dir.is_none() {
        warn(
            "ca",
            "requires `state-dir` with the directory source, because the CA stores its key there",
        );
    }

    if settings.watch_namespace.is_some() && settings.watch_namespace_selector.is_some() {
        let reason =
            "has no effect together with `watch-namespace`, except to exclude that namespace";
        warn("watch-namespace-selector", reason);
    }

    // Only a value that differs from the default shows that the operator expects an effect.
    if !has_api_server {
        let default = Settings::default();
        for field in KUBERNETES_ONLY.iter().filter_map(|key| field(key)) {
            if field.differs(settings, &default) {
                warn(field.key, "has no effect with the directory source");
            }
        }
    }

    // A network such as 0.0.0.0/0 contains every address.
    if settings
        .proxy_real_ip_cidr
        .iter()
        .any(|network| network.prefix_len() == 0)
    {
        warn(
            "proxy-real-ip-cidr",
            "trusts all peers, so that any client can forge its address",
        );
    }
    warnings
}

/// Settings that only the Kubernetes source uses.
const KUBERNETES_ONLY: &[&str] = &[
    "kubeconfig",
    "watch-namespace",
    "watch-namespace-selector",
    "secret-access",
    "certificate-folders",
    "validating-webhook",
    "validating-webhook-configuration",
    "validating-webhook-certificate",
    "validating-webhook-key",
    "ca-pod-certificate-signer",
    "update-status",
    "publish-status-address",
    "publish-service",
    "report-node-internal-ip-address",
    "election-id",
    "update-status-on-shutdown",
];

/// This is more threads than any machine has cores, so a larger value is a typo.
const MAX_WORKERS: usize = 1024;

#[cfg(test)]
mod tests {
    use portcullis_base::names::http_url::HttpUrl;

    use super::*;
    use crate::choices::SourceKind;

    #[test]
    fn defaults_are_valid() {
        assert_eq!(broken_rules(&Settings::default()), []);
        assert_eq!(warnings(&Settings::default()), []);
    }

    #[test]
    fn reports_the_key_of_each_rule() {
        let settings = Settings {
            workers: 100_000,
            max_handshakes: 0,
            proxy_read_timeout: Duration::ZERO,
            custom_http_errors: vec![503, 200],
            http_redirect_code: 200,
            limit_req_status_code: 200,
            limit_conn_status_code: 600,
            ssl_protocols: Vec::new(),
            bind_address: Vec::new(),
            https_port: 8080,
            ocsp_proxy: HttpUrl::parse("https://proxy").ok(),
            ingress_class: "two words".into(),
            no_tls_redirect_locations: vec!["healthz".into()],
            ..Settings::default()
        };
        let keys: Vec<_> = broken_rules(&settings)
            .iter()
            .map(|broken| broken.key)
            .collect();
        assert_eq!(
            keys,
            [
                "max-handshakes",
                "proxy-read-timeout",
                "ingress-class",
                "workers",
                "limit-req-status-code",
                "limit-conn-status-code",
                "custom-http-errors",
                "http-redirect-code",
                "ssl-protocols",
                "bind-address",
                "no-tls-redirect-locations",
                "ocsp-proxy",
                "https-port",
            ]
        );
    }

    #[test]
    fn ports_must_be_unique() {
        let broken = |settings| -> Vec<_> {
            broken_rules(&settings)
                .iter()
                .map(|rule| rule.key)
                .collect()
        };
        let plain = Settings::default;
        assert_eq!(
            broken(Settings {
                admin_port: 8443,
                ..plain()
            }),
            ["admin-port"]
        );
        assert_eq!(
            broken(Settings {
                mesh_port: Some(8443),
                ..plain()
            }),
            ["mesh-port"]
        );
        assert_eq!(
            broken(Settings {
                hbone_port: Some(10254),
                ..plain()
            }),
            ["hbone-port"]
        );
        assert_eq!(
            broken(Settings {
                ca: true,
                ca_port: 8080,
                ..plain()
            }),
            ["ca-port"]
        );
        assert_eq!(
            broken(Settings {
                ca: false,
                ca_port: 8080,
                ..plain()
            }),
            [""; 0]
        );
        let webhook = "127.0.0.1:8060".parse().ok();
        assert_eq!(
            broken(Settings {
                validating_webhook: webhook,
                ..plain()
            }),
            [""; 0]
        );
        let webhook_at_ca = Settings {
            ca: true,
            validating_webhook: webhook,
            ..plain()
        };
        assert_eq!(broken(webhook_at_ca), ["validating-webhook"]);
    }

    #[test]
    fn several_ports_can_be_zero() {
        let settings = Settings {
            http_port: 0,
            https_port: 0,
            admin_port: 0,
            ..Settings::default()
        };
        assert_eq!(broken_rules(&settings), []);
    }

    #[test]
    fn warns_about_configmap_without_a_cluster() {
        let configmap = Some(portcullis_base::names::object::ObjectName::new("a", "b"));
        let mut settings = Settings {
            configmap,
            ..Settings::default()
        };
        assert_eq!(warnings(&settings)[0].key, "configmap");
        settings.source = SourceKind::Kubernetes;
        assert_eq!(warnings(&settings), []);
    }

    #[test]
    fn warns_about_kubernetes_settings_without_a_cluster() {
        let mut settings = Settings {
            watch_namespace: Some("shop".into()),
            publish_status_address: Some("192.0.2.1".into()),
            keep_objects: false,
            ..Settings::default()
        };
        let keys: Vec<_> = warnings(&settings)
            .iter()
            .map(|warning| warning.key)
            .collect();
        assert_eq!(keys, ["watch-namespace", "publish-status-address"]);
        settings.source = SourceKind::Kubernetes;
        assert_eq!(warnings(&settings), []);
        assert!(KUBERNETES_ONLY.iter().all(|key| field(key).is_some()));
    }

    #[test]
    fn warns_about_trusting_all_peers() {
        let everyone = vec!["0.0.0.0/0".parse().unwrap()];
        let settings = Settings {
            proxy_real_ip_cidr: everyone,
            ..Settings::default()
        };
        assert_eq!(warnings(&settings)[0].key, "proxy-real-ip-cidr");
    }

    #[test]
    fn warns_about_a_ca_without_storage() {
        let settings = Settings {
            ca: true,
            ..Settings::default()
        };
        assert_eq!(warnings(&settings)[0].key, "ca");
        let settings = Settings {
            source: SourceKind::Kubernetes,
            ..settings
        };
        assert_eq!(warnings(&settings), []);
    }
}
