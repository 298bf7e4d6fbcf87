//! Validates settings beyond their types: ranges, and combinations. `load` runs these checks on the merged settings.

use std::time::Duration;

use http::HeaderName;
use portcullis_base::names::canonical_host;
use portcullis_snippets::places::Place;
use portcullis_snippets::{geoip, places};

use super::Settings;
use super::choices::{ForwardClientCert, TlsVersion};
use super::schema::{FIELDS, field};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BrokenRule {
    pub key: &'static str,
    pub reason: &'static str,
}

pub(super) fn broken_rules(settings: &Settings) -> Vec<BrokenRule> {
    let s = settings;
    let mut broken = Vec::new();
    let mut rule = |key, holds: bool, reason| {
        if !holds {
            broken.push(BrokenRule { key, reason });
        }
    };

    for key in s.replacements().filter_map(Result::err) {
        rule(
            key,
            false,
            "needs an old and a new value, as docs/annotations.md describes for the annotation",
        );
    }
    for (key, count) in [
        ("max-handshakes", s.max_handshakes),
        ("max-connections", s.max_connections),
        ("ocsp-concurrency", s.ocsp_concurrency),
        ("otel-max-queuesize", s.otel_max_queuesize),
        ("otel-max-export-batch-size", s.otel_max_export_batch_size),
        ("client-max-header-count", s.client_max_header_count),
        (
            "http2-max-concurrent-streams",
            s.http2_max_concurrent_streams as usize,
        ),
    ] {
        rule(key, count > 0, "must be 1 or more");
    }
    for (key, time) in [
        ("restart-timeout", s.restart_timeout),
        ("ssl-session-timeout", s.ssl_session_timeout),
        ("tls-handshake-timeout", s.tls_handshake_timeout),
        ("ocsp-timeout", s.ocsp_timeout),
        ("rate-limit-server-timeout", s.rate_limit_server_timeout),
        ("client-header-timeout", s.client_header_timeout),
        ("client-body-timeout", s.client_body_timeout),
        (
            "proxy-protocol-header-timeout",
            s.proxy_protocol_header_timeout,
        ),
        ("ca-workload-cert-ttl", s.ca_workload_cert_ttl),
        ("ca-max-workload-cert-ttl", s.ca_max_workload_cert_ttl),
        ("ca-secret-cert-ttl", s.ca_secret_cert_ttl),
        ("proxy-connect-timeout", s.proxy_connect_timeout),
        ("proxy-read-timeout", s.proxy_read_timeout),
        ("proxy-send-timeout", s.proxy_send_timeout),
        ("hbone-idle-timeout", s.hbone_idle_timeout),
    ] {
        rule(key, time > Duration::ZERO, "must be longer than 0");
    }
    for (key, name) in [
        ("ingress-class", &s.ingress_class),
        ("controller-class", &s.controller_class),
        ("pem-namespace", &s.pem_namespace),
        ("annotations-prefix", &s.annotations_prefix),
        (
            "validating-webhook-configuration",
            &s.validating_webhook_configuration,
        ),
        ("election-id", &s.election_id),
        ("mesh-root-namespace", &s.mesh_root_namespace),
        ("mesh-trust-domain", &s.mesh_trust_domain),
        ("ca-storage-namespace", &s.ca_storage_namespace),
        ("ca-trust-domain", &s.ca_trust_domain),
    ] {
        rule(
            key,
            !name.contains(char::is_whitespace),
            "must not contain spaces",
        );
    }

    use ForwardClientCert::{AlwaysForwardOnly, AppendForward, ForwardOnly};
    rule(
        "forward-client-cert-cidr",
        !s.forward_client_cert_cidr.is_empty()
            || !matches!(
                s.forward_client_cert,
                AlwaysForwardOnly | AppendForward | ForwardOnly
            ),
        "must contain at least one network, because `forward-client-cert` forwards the header of clients",
    );
    rule(
        "forwarded-for-header",
        HeaderName::from_bytes(s.forwarded_for_header.as_bytes()).is_ok(),
        "must be a valid header name",
    );
    rule(
        "annotations-prefix",
        !s.annotations_prefix.contains('/'),
        "must not contain a slash",
    );
    rule(
        "memory-limit",
        s.memory_limit.is_none_or(|limit| limit >= 64 << 20),
        "must be 0 or at least 64m",
    );
    rule("workers", s.workers <= MAX_WORKERS, "must be at most 1024");
    rule(
        "client-max-header-bytes",
        s.client_max_header_bytes >= 4096,
        "must be at least 4k",
    );
    for (key, code) in [
        ("limit-req-status-code", s.limit_req_status_code),
        ("limit-conn-status-code", s.limit_conn_status_code),
        (
            "global-rate-limit-status-code",
            s.global_rate_limit_status_code,
        ),
    ] {
        rule(key, matches!(code, 400..=599), "must be from 400 to 599");
    }
    for (key, level, range) in [
        ("gzip-level", s.gzip_level, 1..=9),
        ("brotli-level", s.brotli_level, 1..=11),
        ("zstd-level", s.zstd_level, 1..=19),
    ] {
        rule(
            key,
            range.contains(&level),
            "must be 1 to 9 for gzip, 1 to 11 for brotli, or 1 to 19 for zstd",
        );
    }
    rule(
        "hide-headers",
        s.hide_headers
            .iter()
            .all(|name| HeaderName::from_bytes(name.as_bytes()).is_ok()),
        "must be valid header names",
    );
    rule(
        "custom-http-errors",
        s.custom_http_errors
            .iter()
            .all(|status| matches!(status, 300..=599)),
        "must be status codes from 300 to 599",
    );
    for (key, code) in [
        ("http-redirect-code", s.http_redirect_code),
        ("redirect-port-code", s.redirect_port_code),
    ] {
        rule(
            key,
            matches!(code, 301 | 302 | 303 | 307 | 308),
            "must be 301, 302, 303, 307 or 308",
        );
    }
    rule(
        "share-ports",
        !(s.share_ports && s.use_http3),
        "cannot be combined with use-http3",
    );
    rule(
        "ssl-protocols",
        !s.ssl_protocols.is_empty(),
        "must contain at least one version",
    );
    rule(
        "acme-challenges",
        !s.acme_challenges.is_empty(),
        "must contain at least one type",
    );
    rule(
        "use-http3",
        !s.use_http3 || s.ssl_protocols.contains(&TlsVersion::Tls13),
        "must be false unless `ssl-protocols` contains TLSv1.3",
    );
    // QUIC keeps a table entry for each stream that a client may open.
    rule(
        "http3-max-concurrent-streams",
        matches!(s.http3_max_concurrent_streams, 1..=10_000),
        "must be from 1 to 10000",
    );
    rule(
        "http3-advertised-port",
        s.http3_advertised_port != Some(0),
        "must be 1 or more",
    );
    rule(
        "bind-address",
        !s.bind_address.is_empty(),
        "must contain at least one address",
    );
    rule(
        "no-tls-redirect-locations",
        s.no_tls_redirect_locations
            .iter()
            .all(|path| path.starts_with('/')),
        "must be paths that start with a slash",
    );
    if let Some(host) = &s.otlp_collector_host {
        let is_bare = canonical_host(&format!("{host}:1")).is_ok();
        rule(
            "otlp-collector-host",
            is_bare,
            "must be a name or an address (IPv6 in brackets), without scheme and port",
        );
    }
    if let Some(proxy) = &s.ocsp_proxy {
        rule("ocsp-proxy", !proxy.https, "must start with http://");
    }
    rule(
        "ocsp-responder-overrides",
        s.ocsp_responder_overrides
            .keys()
            .all(|url| url.contains("://") && !url.contains('@')),
        "must be pairs of URLs without user names and passwords",
    );
    rule(
        "ca-secret-cert-ttl",
        s.ca_secret_cert_ttl >= Duration::from_secs(3600),
        "must be 1h or more, because certificates are renewed after half of their lifetime, and at least 10 minutes before they expire",
    );
    rule(
        "ca-jwt-issuers",
        s.ca_jwt_issuers
            .values()
            .all(|keys| !keys.contains("://") || keys.starts_with("https://")),
        "must be pairs of an issuer and a file or HTTPS URL",
    );
    if let Some(pseudonym) = &s.via {
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        rule(
            "via",
            pseudonym.bytes().all(is_token),
            "must contain only letters, digits, `-`, `.` and `_`",
        );
    }
    if let Some(namespace) = &s.watch_namespace {
        rule(
            "watch-namespace",
            !namespace.contains([',', '/', ' ']),
            "must be a single namespace",
        );
    }

    for (index, (key, port)) in s.listeners().enumerate() {
        let is_taken = s.listeners().take(index).any(|(_, other)| other == port);
        rule(
            key,
            !is_taken,
            "must differ from the ports in other settings",
        );
    }
    broken
}

/// Returns the settings with variables that lack their value, each with a message that names them.
pub(super) fn unsupported_variables(settings: &Settings) -> Vec<(&'static str, String)> {
    const LOG: &str = "log-format-upstream";
    let own = settings.snippet_variables();
    let mut found = Vec::new();
    for field in FIELDS {
        let name = field.key.strip_prefix("global-").unwrap_or(field.key);
        let Some(place) = Place::of_annotation(name).or((name == LOG).then_some(Place::Log)) else {
            continue;
        };
        let value = (field.get)(settings);
        let text = value.as_str().unwrap_or_default();
        let gaps = place.gaps(text, &own);
        found.extend((!gaps.listed.is_empty()).then(|| (field.key, gaps.to_string())));
        // The other settings are invalid with an unknown variable.
        if let Some(unknown) = places::unknown(text, &own)
            .sentences()
            .filter(|_| name == LOG)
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
    let s = settings;
    let has_api_server = s.source.capabilities().api_server;
    for (key, is_on) in [
        ("use-forwarded-headers", s.use_forwarded_headers),
        ("enable-real-ip", s.enable_real_ip),
    ] {
        // With the PROXY protocol, the client address is known.
        if is_on && s.proxy_real_ip_cidr.is_empty() && !s.use_proxy_protocol {
            let reason = "has no effect on the client address, and address lists must allow both the load balancer \
                          and the client: add the network of the load balancer to `proxy-real-ip-cidr`";
            warn(key, reason);
        }
    }
    if s.use_geoip2
        && s.maxmind_edition_ids
            .iter()
            .any(|it| geoip::block_for(it, &s.geoip2_dir).is_none())
    {
        let reason = "has an edition without variables: use one that docs/geoip.md lists, such as GeoLite2-City";
        warn("maxmind-edition-ids", reason);
    }
    if s.enable_opentelemetry && s.otlp_collector_host.is_none() {
        warn(
            "enable-opentelemetry",
            "has no effect without `otlp-collector-host`",
        );
    }
    if s.use_http3 && s.use_proxy_protocol {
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
    if !has_api_server {
        let default = Settings::default();
        let given = KUBERNETES_ONLY.iter().filter_map(|key| field(key));
        let given = given.filter(|field| (field.get)(settings) != (field.get)(&default));
        given.for_each(|field| warn(field.key, "has no effect with the directory source"));
    }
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
    "validating-webhook",
    "validating-webhook-configuration",
    "validating-webhook-certificate",
    "validating-webhook-key",
    "ca-pod-certificate-signer",
    "keep-objects",
    "update-status",
    "publish-status-address",
    "publish-service",
    "report-node-internal-ip-address",
    "election-id",
    "update-status-on-shutdown",
];

/// More threads than any machine has cores, so a larger value is a typing error.
const MAX_WORKERS: usize = 1024;

#[cfg(test)]
mod tests {
    use portcullis_base::names::http_url::HttpUrl;

    use super::*;
    use crate::choices::Source;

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
        settings.source = Source::Kubernetes;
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
        assert_eq!(
            keys,
            ["watch-namespace", "keep-objects", "publish-status-address"]
        );
        settings.source = Source::Kubernetes;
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
            source: Source::Kubernetes,
            ..settings
        };
        assert_eq!(warnings(&settings), []);
    }
}
