use portcullis_base::diagnostics::Severity;
use portcullis_base::names::object::ObjectName;

use crate::Settings;
use crate::load::{ConfigMapSettings, LoadedSettings, SettingsInputs};

type Data<'a> = &'a [(&'a str, &'a str)];

const OFFICE: &str = "10.0.0.0/8";
const ALLOWLIST: (&str, &str) = ("whitelist-source-range", OFFICE);

/// One mistake of each kind.
const MISTAKES: [(&str, &str); 20] = [
    ("whitelist-source-range", "10.0.0.0/8; 10.8.0.0/16"),
    ("block-user-agents", "~("),
    ("proxy-real-ip-cidr", "[192.0.2.0/24]"),
    ("annotations-risk-level", "Hihg"),
    ("ssl-protocols", "TLS1.3"),
    ("ingress-nginx-behavior", "ture"),
    ("server-snippet", "deny all"),
    ("http-snippet", "deny all;"),
    ("modsecurity-snippet", "SecRuleEngine On"),
    ("whitelist-source-ranges", OFFICE),
    ("whitelistSourceRange", OFFICE),
    ("global-allowlist-source-range", OFFICE),
    ("nginx.ingress.kubernetes.io/whitelist-source-range", OFFICE),
    ("nginx.ingress.kubernetes.io.block-cidr", OFFICE),
    ("portcullis.dev/jwt-isuer", "https://login.example"),
    ("proxy-real-ip-cidrs", OFFICE),
    ("ingress-nginx-behaviour", "true"),
    ("auth-secret", "default/users"),
    ("auth-url", "http://login.example/"),
    ("limit_rps", "10"),
];

fn inputs(data: Data<'_>) -> SettingsInputs {
    let data = data.iter().map(|&(key, value)| (key.into(), value.into()));
    SettingsInputs {
        config_map: Some(ConfigMapSettings {
            name: ObjectName::new("ingress", "settings"),
            data: data.collect(),
        }),
        ..SettingsInputs::default()
    }
}

fn start(data: Data<'_>) -> LoadedSettings {
    inputs(data).load().unwrap()
}

fn start_with_variable(name: &str, value: &str) -> LoadedSettings {
    let mut inputs = inputs(&[]);
    inputs.environment = vec![(name.into(), value.into())];
    inputs.load().unwrap()
}

fn edit(in_force: &Settings, data: Data<'_>) -> LoadedSettings {
    let mut inputs = inputs(data);
    inputs.in_force = Some(Box::new(in_force.clone()));
    inputs.load().unwrap()
}

#[test]
fn a_mistake_prevents_a_start() {
    for mistake in MISTAKES
        .into_iter()
        .chain([("gateway-addresses", "services")])
    {
        let loaded = start(&[mistake]);
        assert!(loaded.prevents_start(), "{mistake:?}");
        assert_eq!(loaded.settings.unenforced_restrictions, [mistake.0]);
    }

    for name in ["ALLOWLIST_SOURCE_RANGE", "BLOCK_CIDR", "AUTH_SECRET"] {
        let loaded = start_with_variable(&format!("PORTCULLIS_{name}"), OFFICE);
        assert!(loaded.prevents_start(), "{name}");
    }
}

#[test]
fn a_running_gateway_keeps_its_restrictions_and_applies_other_changes() {
    let restricted = [
        ALLOWLIST,
        ("proxy-real-ip-cidr", "192.0.2.0/24"),
        ("global-auth-url", "http://login.example/"),
        ("global-auth-response-headers", "X-User"),
        ("http-snippet", "map $uri $is_bad { /a 1; }"),
        ("location-snippet", "if ($is_bad) { return 403; }"),
    ];

    for before in [&[][..], &restricted] {
        let before = start(before).settings;
        let expected = Settings {
            hsts_max_age: 77,
            ..before.clone()
        };

        // The edit also removes all restrictions, as if the mistake replaced them.
        for mistake in MISTAKES {
            let loaded = edit(&before, &[mistake, ("hsts-max-age", "77")]);
            assert_eq!(loaded.settings.diff(&expected), [], "{mistake:?}");

            let notice = loaded
                .notices
                .iter()
                .find(|it| it.key == mistake.0)
                .unwrap();
            assert!(notice.is_unusable_restriction && notice.severity == Severity::Error);

            // The replacement for a crashed generation gets the settings as text.
            let text = serde_json::to_string(&loaded.settings).unwrap();
            let passed_on: Settings = serde_json::from_str(&text).unwrap();
            assert_eq!(passed_on.diff(&expected), [], "{mistake:?}");
        }
    }
}

#[test]
fn another_restriction_can_change_alongside_a_mistake() {
    let before = start(&[ALLOWLIST]).settings;
    let narrower = ("whitelist-source-range", "10.1.0.0/16");
    let loaded = edit(&before, &[narrower, ("block-cidrs", "everywhere")]);
    assert_eq!(loaded.settings, start(&[narrower]).settings);
}

#[test]
fn the_proxy_protocol_is_not_enabled_without_its_list_of_trusted_peers() {
    for list in ["proxy-real-ip-cidr", "proxy-real-ip-cidrs"] {
        let data = [("use-proxy-protocol", "true"), (list, "[192.0.2.0/24]")];
        let loaded = edit(&Settings::default(), &data);
        assert!(!loaded.settings.use_proxy_protocol, "{list}");

        let delayed = loaded.notices.last().unwrap().to_string();
        let expected = format!("use-proxy-protocol: keeps its last value until you correct {list}");
        assert!(delayed.ends_with(&expected), "{delayed}");
    }
}

#[test]
fn closed_settings_do_not_open_with_another_mistake() {
    let closed = start(&[("whitelist-source-ranges", OFFICE)]).settings;
    assert!(edit(&closed, &[("whitelist-source-range", "10/8")]).prevents_start());
    assert!(!edit(&closed, &[ALLOWLIST]).prevents_start());
}

#[test]
fn other_unknown_names_only_warn() {
    let keys = [
        "client-max-body-size",
        "nginx.ingress.kubernetes.io/proxy-body-size",
        "nginx.ingress.kubernetes.io/ssl-redirect",
        "auth-realm",
        "auth-tls-verify-depth",
        "enable-vts-status",
        "global-auth-sigin",
        "limit-rates",
        "limit-req-status",
        "proxy-protocol",
        "proxy-ssl-protocols",
        "real-ip-header",
        "server-token",
        "ssl-passthrough",
    ];
    let unset = [("auth-url", ""), ("auth-tls-verify-client", "off")];
    for entry in keys.map(|key| (key, "1")).into_iter().chain(unset) {
        let loaded = start(&[entry]);
        assert!(!loaded.prevents_start(), "{entry:?}");
        assert_eq!(loaded.notices[0].severity, Severity::Warning, "{entry:?}");
    }

    for (name, value) in [
        ("PORTCULLIS_AUTH_PORT", "tcp://10.0.0.1:80"),
        ("PORTCULLIS_AUTH_SERVICE_HOST", "10.0.0.1"),
        ("PORTCULLIS_OIDC_PORT_80_TCP_ADDR", "10.0.0.1"),
        ("PORTCULLIS_HELM_RELEASE", "edge/portcullis"),
        ("PORTCULLIS_HELM_GATEWAY_CLASSES", "portcullis"),
        ("PORTCULLIS_IMAGE", "portcullis:1"),
        ("PORTCULLIS_VERSION", "1"),
    ] {
        assert!(!start_with_variable(name, value).prevents_start(), "{name}");
    }
}

#[test]
fn the_advice_names_what_was_meant() {
    for (key, advice) in [
        ("blacklist-source-range", "mean denylist-source-range?"),
        ("black-list-source-ranges", "mean denylist-source-range?"),
        ("blocklist-source-range", "mean denylist-source-range?"),
        ("allowlist-source-range", "mean whitelist-source-range?"),
        ("portcullis.dev/auth-url", "mean global-auth-url?"),
        ("auth-secret", "auth-secret is an annotation"),
    ] {
        let message = &start(&[(key, OFFICE)]).notices[0].message;
        assert!(message.contains(advice), "{key}: {message}");
    }
}
