use std::collections::BTreeSet;

use super::*;
use crate::field::display;
use crate::value::Raw;

/// Returns the defaults with one field set to its example.
fn mutated(field: &SettingField) -> Settings {
    let mut settings = Settings::default();
    (field.set)(&mut settings, &Raw::Text(field.example.into()))
        .unwrap_or_else(|invalid| panic!("the example of {}: {invalid}", field.key));
    settings
}

#[test]
fn detects_changes_of_all_settings() {
    let before = Settings::default();
    for field in FIELDS {
        let after = mutated(field);
        let changes = before.diff(&after);
        assert_eq!(changes.len(), 1, "{}: {changes:?}", field.key);
        let change = &changes[0];
        assert_eq!((change.key, change.class), (field.key, field.class));
        assert_eq!(
            (&change.old, &change.new),
            (&(field.get)(&before), &(field.get)(&after))
        );
        assert_ne!(change.old, change.new, "{}", field.key);
    }
}

#[test]
fn applies_only_dynamic_changes() {
    let running = Settings::default();
    for field in FIELDS {
        let wanted = mutated(field);
        let expected = match field.class {
            ChangeClass::Dynamic => &wanted,
            ChangeClass::Restart(_) => &running,
        };
        assert_eq!(&running.with_dynamic(&wanted), expected, "{}", field.key);
    }
}

#[test]
fn lists_settings_that_require_a_restart() {
    let keys: BTreeSet<_> = FIELDS
        .iter()
        .filter(|field| field.class != ChangeClass::Dynamic)
        .map(|field| field.key)
        .collect();
    let expected = [
        "acme-accounts",
        "acme-addresses",
        "acme-ask-limit",
        "acme-ask-rate",
        "acme-ask-url",
        "acme-challenges",
        "acme-directory",
        "acme-dns",
        "acme-eab-key-file",
        "acme-eab-key-id",
        "acme-email",
        "acme-key-type",
        "acme-on-demand",
        "acme-preferred-chain",
        "acme-profile",
        "acme-roots",
        "acme-secret",
        "admin-bind-address",
        "admin-port",
        "allow-cross-namespace-resources",
        "accept-service-account-tokens",
        "annotation-value-word-blocklist",
        "annotations-prefix",
        "annotations-risk-level",
        "bind-address",
        "ca",
        "ca-accounts",
        "ca-bind-address",
        "ca-bundle-port",
        "ca-cluster-id",
        "ca-custom-dns-names",
        "ca-dir",
        "ca-enable-namespaces-by-default",
        "ca-gateway-account",
        "ca-host-identities",
        "ca-ingress-certificates",
        "ca-jwks-roots",
        "ca-jwt-issuers",
        "ca-key-copy",
        "ca-max-workload-cert-ttl",
        "ca-pod-certificate-signer",
        "ca-port",
        "ca-prune-dns-names",
        "ca-replace-root",
        "ca-secret-cert-ttl",
        "ca-storage-namespace",
        "ca-token-audiences",
        "ca-trust-domain",
        "ca-trusted-node-accounts",
        "ca-workload-cert-ttl",
        "configmap",
        "controller-class",
        "ingress-nginx-behavior",
        "disable-catch-all",
        "election-id",
        "enable-ssl-chain-completion",
        "hbone-port",
        "http-port",
        "https-port",
        "ingress-class",
        "keep-objects",
        "kubeconfig",
        "length-buckets",
        "local-ca",
        "manifests",
        "mesh-port",
        "mesh-root-namespace",
        "nginx-metrics",
        "pem-namespace",
        "redirect-port",
        "share-ports",
        "size-buckets",
        "source",
        "ssl-session-ticket-secret",
        "state-dir",
        "tcp-services-configmap",
        "time-buckets",
        "udp-services-configmap",
        "use-http3",
        "use-proxy-protocol",
        "validating-webhook",
        "validating-webhook-certificate",
        "validating-webhook-key",
        "secret-access",
        "certificate-folders",
        "watch-namespace",
        "watch-namespace-selector",
        "workers",
    ];
    assert_eq!(keys, BTreeSet::from(expected));
}

#[test]
fn parses_formatted_values() {
    for field in FIELDS {
        for settings in [Settings::default(), mutated(field)] {
            let json = (field.get)(&settings);
            let from_json: Raw = serde_json::from_value(json.clone()).unwrap();
            for raw in [from_json, Raw::Text(display(&json))] {
                // Start with a different value, to detect a `set` that has no effect.
                let mut read = if settings == Settings::default() {
                    mutated(field)
                } else {
                    Settings::default()
                };
                (field.set)(&mut read, &raw)
                    .unwrap_or_else(|invalid| panic!("{}: {invalid}", field.key));
                assert_eq!(read, settings, "{} from {raw:?}", field.key);
            }
        }
    }
}

#[test]
fn serializes_settings_by_key() {
    let json = serde_json::to_value(Settings::default()).unwrap();
    assert_eq!(json["http-port"], 8080);
    assert_eq!(json["hsts"], true);
    assert_eq!(json["proxy-body-size"], "1m");
    assert_eq!(json["secret-grace-period"], "1m");
    assert_eq!(
        json["ssl-protocols"],
        serde_json::json!(["TLSv1.2", "TLSv1.3"])
    );

    let defaults = Settings::default();
    for field in FIELDS {
        let value = Some((field.get)(&defaults)).filter(|value| !value.is_null());
        assert_eq!(json.get(field.key), value.as_ref(), "{}", field.key);
    }
}

#[test]
fn documentation_is_complete() {
    for field in FIELDS {
        assert!(
            field.doc.ends_with('.') && !field.doc.starts_with(' '),
            "{}: {:?}",
            field.key,
            field.doc
        );
        assert!(!field.doc.contains("  "), "{}", field.key);
        assert!(!field.key.contains('_'), "{}", field.key);
    }
    assert_eq!(field("http-port").unwrap().env(), "PORTCULLIS_HTTP_PORT");
    assert!(field("http_port").is_none());
}

#[test]
fn serializes_changes() {
    let new = Settings {
        http_port: 80,
        log_level: LogLevel::Debug,
        ..Settings::default()
    };
    let changes = serde_json::to_value(Settings::default().diff(&new)).unwrap();
    assert_eq!(
        changes,
        serde_json::json!([
            {"key": "http-port", "class": "restart", "reason": "listeners are opened before workers start",
             "old": 8080, "new": 80},
            {"key": "log-level", "class": "dynamic", "old": "info", "new": "debug"},
        ])
    );
}
