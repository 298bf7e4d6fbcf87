//! A mistake in a global restriction stops a start, but not a running gateway.

use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};

const RELOAD_SUCCESSFUL: &str = "nginx_ingress_controller_config_last_reload_successful";

/// One mistake of each kind: invalid, unsupported, misspelled and misplaced.
const MISTAKES: [(&str, &str); 5] = [
    ("block-cidrs", "everywhere"),
    ("global-auth-url", "nowhere"),
    ("modsecurity-snippet", "SecRuleEngine On"),
    ("whitelist-source-ranges", "192.0.2.0/24"),
    ("auth-secret", "default/users"),
];

fn config_map(key: &str, value: &str) -> String {
    format!("kind: ConfigMap\ndata: {{{key}: '{value}'}}")
}

fn status(gateway: &Gateway) -> u16 {
    gateway.client().get("a.example", "/").status
}

/// Waits for the alert about `key`, and checks that the gateway still serves as `expected`.
fn expect_alert(gateway: &Gateway, key: &str, expected: u16) {
    let reported = gateway.until("the restriction is reported", |status| {
        let error = status["settings"]["error"].as_str();
        error.is_some_and(|error| error.contains(key))
    });
    assert_eq!(reported["ready"], true, "{key}");
    assert_eq!(status(gateway), expected, "{key}");
    assert_eq!(gateway.metric(RELOAD_SUCCESSFUL), 0.0);
    eventually("the problem", || {
        gateway.api("problems").to_string().contains(key)
    });
}

#[test]
fn a_running_gateway_serves_as_before_across_restarts_and_crashes() {
    let backend = Backend::echo();
    for (before, expected) in [
        ("hsts: true", 200),
        ("whitelist-source-range: 192.0.2.1", 403),
    ] {
        let gateway = Gateway::with(&backend, &[before]);
        for (key, value) in MISTAKES {
            gateway
                .folder
                .write("settings.yaml", &config_map(key, value));
            expect_alert(&gateway, key, expected);
            gateway.restart();
            expect_alert(&gateway, key, expected);
        }
        gateway.crash();
        expect_alert(&gateway, "auth-secret", expected);

        gateway.folder.write("settings.yaml", "{}");
        eventually("the alert to end", || {
            gateway.metric(RELOAD_SUCCESSFUL) == 1.0 && status(&gateway) == 200
        });
    }
}

#[test]
fn a_gateway_does_not_start() {
    let in_file = |(key, value)| {
        let setup = Setup::new().named("../settings.yaml", &config_map(key, value));
        (key, setup)
    };
    let variable = "PORTCULLIS_ALLOWLIST_SOURCE_RANGE";
    let in_environment = (variable, Setup::new().variable(variable, "192.0.2.0/24"));

    for (key, setup) in MISTAKES.map(in_file).into_iter().chain([in_environment]) {
        let mut gateway = setup.spawn();
        assert_eq!(gateway.wait().code(), Some(1), "{key}");
        let log = gateway.log();
        assert!(log.contains(key) && log.contains("does not start"), "{log}");
    }
}
