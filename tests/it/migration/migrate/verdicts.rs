//! The verdicts of `portcullis migrate`, and its exit code.

use std::fs;

use portcullis_base::clock;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use serde_json::{Value, json};

use crate::fixtures::gateway::Setup;
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, service};

/// Returns the exit code and the output. The values are among the manifests.
fn run(manifests: &str, values: &Value, format: &str) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("objects.yaml"), manifests).unwrap();
    fs::write(folder.path().join("values.yaml"), values.to_string()).unwrap();
    let mut migrate = portcullis();
    migrate.args(["migrate", ".", "--values=values.yaml", "--output", format]);
    let output = migrate.current_dir(&folder).output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

fn report(manifests: &str, controller: Value) -> (Option<i32>, Value) {
    let (code, output) = run(manifests, &json!({"controller": controller}), "json");
    (code, serde_json::from_str(&output).unwrap())
}

fn column<'a>(list: &'a Value, key: &str) -> Vec<&'a str> {
    list.as_array()
        .unwrap()
        .iter()
        .map(|it| it[key].as_str().unwrap())
        .collect()
}

/// Returns an Ingress's verdict, followed by its reasons.
fn verdict(report: &Value, name: &str) -> String {
    let ingress = report["ingresses"]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["name"] == name)
        .unwrap();
    [
        vec![ingress["verdict"].as_str().unwrap()],
        column(&ingress["differences"], "reason"),
    ]
    .concat()
    .join(" ")
}

fn ingress(name: &str, path: &str, annotations: &[(&str, &str)]) -> String {
    let ingress = Ingress::new(name, "a.example").path("Prefix", path, "web");
    annotations
        .iter()
        .fold(ingress, |ingress, (name, value)| {
            ingress.annotation(name, value)
        })
        .yaml()
}

const EMPTY_SECRET: &str =
    "---\n{apiVersion: v1, kind: Secret, metadata: {name: empty}, stringData: {a: b}}\n";

#[test]
fn unserved_requests_are_refused() {
    let backend = Backend::echo();
    let strict = "---\n{apiVersion: security.istio.io/v1, kind: PeerAuthentication, \
                  metadata: {name: all, namespace: istio-system}, spec: {mtls: {mode: STRICT}}}\n";
    let neighbor = |name, value| ingress("b", "/b", &[(name, value)]);
    for (more, setting, expected) in [
        (String::new(), ("hsts", "false"), "unchanged"),
        (
            String::new(),
            ("http-snippet", "deny all;"),
            "refused SettingRefused",
        ),
        (
            String::new(),
            ("global-auth-url", "nowhere"),
            "refused SettingRefused",
        ),
        (
            neighbor("server-snippet", "access_by_lua_file a;"),
            ("hsts", "false"),
            "refused HostRefused",
        ),
        (
            neighbor("auth-tls-secret", "default/empty") + EMPTY_SECRET,
            ("hsts", "false"),
            "refused HostRefused CertificateOverHttp",
        ),
        (strict.into(), ("hsts", "false"), "refused PolicyDenies"),
    ] {
        let manifests = service("web", &[backend.address()]) + &ingress("a", "/", &[]) + &more;
        // In a cluster, endpoints on loopback are not used.
        let in_cluster = manifests.replace("127.0.0.1", "192.0.2.1");
        let (code, report) = report(&in_cluster, json!({"config": {setting.0: setting.1}}));
        assert_eq!(verdict(&report, "a"), expected, "{more}{setting:?}");
        let setup = Setup::new()
            .setting(&format!("{}: '{}'", setting.0, setting.1))
            .manifest(&manifests);
        let is_served = if expected == "refused SettingRefused" {
            setup.spawn().wait().success()
        } else {
            setup.start().client().get("a.example", "/a").status == 200
        };
        assert_eq!(
            (code, is_served),
            if expected == "unchanged" {
                (Some(0), true)
            } else {
                (Some(1), false)
            }
        );
    }
}

#[test]
fn a_crl_that_ingress_nginx_ignores_is_a_difference() {
    let ca = Authority::new("clients");
    let now = clock::now();
    let current = ca.revocation_list(&[1]);
    let expired = ca.revocation_list_valid(&[1], now - 7200, now - 3600);
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .tls("tls")
        .annotation("auth-tls-secret", "default/ca");
    for (data, expected) in [
        (json!({"ca.crt": ca.pem()}), "unchanged"),
        (
            json!({"ca.crt": ca.pem() + &current}),
            "differs RevocationLists",
        ),
        (
            json!({"ca.crt": ca.pem(), "crl.pem": expired}),
            "differs RevocationListExpired RevocationLists",
        ),
    ] {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "ca"}, "stringData": data});
        let manifests = format!("{}---\n{secret}\n", ingress.yaml());
        let (_, report) = report(&manifests, json!({"config": {"hsts": "false"}}));
        assert_eq!(verdict(&report, "a"), expected);
    }
}

#[test]
fn rules_without_a_route_are_refused() {
    let valid = ingress("a", "/", &[]);
    let other_rule = "  - {host: '${HOST}'}\n";
    let in_other_namespace = |yaml: String| yaml.replace("namespace: default", "namespace: other");
    for (manifests, name, expected) in [
        (
            valid.replace("networking.k8s.io/v1", "extensions/v1beta1"),
            "a",
            "refused UnsupportedVersion",
        ),
        (valid.clone() + other_rule, "a", "refused InvalidHost"),
        (
            ingress("a", "/", &[("auth-url", "http://localhost:4180/")]),
            "a",
            "refused ExternalNameRefused",
        ),
        (
            ingress("a", "/", &[("auth-url", "http://$host/check")]),
            "a",
            "refused SubrequestLoop",
        ),
        (
            valid.clone() + &in_other_namespace(ingress("b", "/", &[("canary", "true")])),
            "b",
            "refused CanaryOfOtherNamespace",
        ),
    ] {
        let (code, report) = report(&manifests, json!({}));
        assert_eq!(
            (code, &*verdict(&report, name)),
            (Some(1), expected),
            "{manifests}"
        );
    }
    let guest = valid + &in_other_namespace(ingress("b", "/b", &[]));
    let (_, report) = report(&guest, json!({"config": {"allow-shared-hosts": false}}));
    assert!(verdict(&report, "b").starts_with("refused"), "{report}");
}

#[test]
fn settings_affect_the_verdict_if_they_affect_requests() {
    for (key, value, is_listed, expected) in [
        (
            "use-forwarded-headers",
            "true",
            true,
            "differs SettingDiffers",
        ),
        (
            "http-snippet",
            "add_header a b;",
            true,
            "differs SettingDiffers",
        ),
        (
            "http-snippet",
            "map $a $b { default 1; }",
            true,
            "unchanged",
        ),
        ("ssl-protocols", "TLSv1 TLSv1.2", true, "unchanged"),
        (
            "http-snippet",
            "ssl_conf_command Ciphersuites TLS_AES_256_GCM_SHA384;",
            false,
            "unchanged",
        ),
        ("access-log-path", "/logs/access.log", true, "unchanged"),
        (
            "whitelist-source-range",
            "{{ .Values.offices }}",
            true,
            "differs SettingDiffers",
        ),
        ("access-log-path", "/dev/stdout", false, "unchanged"),
        ("proxy-real-ip-cidr", "0.0.0.0/0", false, "unchanged"),
        (
            "default-ssl-certificate",
            "default/missing",
            false,
            "unchanged",
        ),
        ("client-max-body-size", "1m", false, "unchanged"),
    ] {
        let (code, report) = report(&ingress("a", "/", &[]), json!({"config": {key: value}}));
        let listed = column(&report["settings"], "field") == [key];
        assert_eq!(
            (code, listed, &*verdict(&report, "a")),
            (Some(0), is_listed, expected),
            "{key}: {value}"
        );
    }
}

#[test]
fn identical_behavior_has_no_row() {
    for annotations in [
        &[("proxy-read-timeout", "3600s"), ("proxy-body-size", "50mb")][..],
        &[("auth-type", "basic"), ("auth-secret", "missing")],
        &[
            ("auth-url", "http://login.example/"),
            ("auth-proxy-set-headers", "default/missing"),
        ],
        &[("canary", "true")],
        &[
            ("ssl-passthrough", "true"),
            ("backend-protocol", "HTTPS"),
            ("enable-opentracing", "true"),
            ("rate-limit", "1"),
        ],
    ] {
        let (code, report) = report(&ingress("a", "/", annotations), json!({}));
        assert_eq!(
            (code, &*verdict(&report, "a")),
            (Some(0), "unchanged"),
            "{annotations:?}"
        );
    }
}

#[test]
fn unread_input_fails() {
    let valid = ingress("a", "/", &[]);
    for more in [
        "---\nkind: Ingress\n\tmetadata: {}\n",
        "---\n{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {}}\n",
        "---\n{apiVersion: v2, kind: Service, metadata: {name: web}}\n",
        &ingress("a", "/other", &[]),
    ] {
        let (code, report) = report(&(valid.clone() + more), json!({}));
        assert_eq!(
            (code, report["unread"].as_array().unwrap().len()),
            (Some(1), 1),
            "{more}"
        );
    }
}

#[test]
fn identical_duplicates_are_read() {
    let (code, report) = report(&ingress("a", "/", &[]).repeat(2), json!({}));
    assert_eq!((code, &report["unread"]), (Some(0), &json!([])));
}

#[test]
fn classes_in_the_values_are_checked_and_others_listed() {
    let of_class = |name| {
        ingress(name, "/", &[]).replace("spec:\n", &format!("spec:\n  ingressClassName: {name}\n"))
    };
    let manifests = of_class("public") + &of_class("other");
    let (code, report) = report(
        &manifests,
        json!({"ingressClassResource": {"name": "public"}}),
    );
    assert_eq!(
        (code, column(&report["ingresses"], "name")),
        (Some(0), vec!["public"])
    );
    assert_eq!(
        report["skipped"],
        json!([{"namespace": "default", "name": "other", "class": "other"}])
    );
}

#[test]
fn the_default_backend_of_the_values_has_the_error_pages() {
    let manifests = ingress("a", "/", &[("custom-http-errors", "503")]);
    for (is_enabled, expected) in [(true, "unchanged"), (false, "differs ErrorWithoutPage")] {
        let values =
            json!({"defaultBackend": {"enabled": is_enabled, "image": {"image": "pages"}}});
        assert_eq!(
            verdict(
                &serde_json::from_str(&run(&manifests, &values, "json").1).unwrap(),
                "a"
            ),
            expected
        );
    }
}

#[test]
fn snippets_differ_if_ingress_nginx_version_forbids_them() {
    let (allowed, critical) = (
        "allow-snippet-annotations: 'true'",
        "annotations-risk-level: Critical",
    );
    for (version, data, expected) in [
        ("v1.8.4", String::new(), "unchanged"),
        ("v1.9.0", String::new(), "differs SnippetWasForbidden"),
        ("v1.11.3@sha256:00", allowed.into(), "unchanged"),
        (
            "v1.12.0@sha256:00",
            allowed.into(),
            "differs SnippetWasForbidden",
        ),
        ("v1.12.0", format!("{allowed}, {critical}"), "unchanged"),
    ] {
        let container = json!({"image": format!("a:{version}"), "args": ["/nginx-ingress-controller", "--configmap=default/a"]});
        let manifests = format!(
            "{}---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: a}}, data: {{{data}}}}}\n---\n\
             {{apiVersion: apps/v1, kind: Deployment, spec: {{template: {{spec: {{containers: [{container}]}}}}}}}}",
            ingress("a", "/", &[("configuration-snippet", "add_header a b;")])
        );
        assert_eq!(
            verdict(&report(&manifests, json!({})).1, "a"),
            expected,
            "{version} {data}"
        );
    }
}

#[test]
fn every_unsupported_directive_and_variable_is_named() {
    let manifests = ingress(
        "a",
        "/",
        &[(
            "configuration-snippet",
            "root /a; alias /b; return 200 $one$two;",
        )],
    ) + &ingress(
        "b",
        "/b",
        &[(
            "upstream-hash-by",
            &format!("{}$three$four", "a".repeat(100)),
        )],
    );
    let causes = report(&manifests, json!({})).1["causes"].clone();
    let variables = ["$one", "$two", "$three", "$four"].map(|name| format!("variable {name}"));
    for subject in variables
        .iter()
        .map(String::as_str)
        .chain(["directive root", "directive alias"])
    {
        assert!(
            column(&causes, "subject").contains(&subject),
            "{subject}: {causes}"
        );
    }
    let settings =
        report("", json!({"config": {"http-snippet": "deny all; root /;"}})).1["settings"].clone();
    assert!(
        column(&settings, "message")[0].contains("`deny`, `root`"),
        "{settings}"
    );
}

#[test]
fn settings_name_their_unsupported_directives_and_variables() {
    for (key, value, expected) in [
        (
            "http-snippet",
            "add_header a b; map $a $b { default 1; }",
            &["`add_header`", "`$b`"][..],
        ),
        ("http-snippet", "deny all; gzip on;", &["`deny`", "`gzip`"]),
        ("main-snippet", "env A;", &["`env`"]),
        ("stream-snippet", "server { listen 53; }", &["`server`"]),
        (
            "log-format-upstream",
            "$one $status $two $sent_http_connection",
            &["$one", "$two", "$sent_http_connection"],
        ),
        (
            "location-snippet",
            "add_header A $one; sub_filter a $bytes_sent;",
            &["add_header", "$one", "$bytes_sent"],
        ),
        ("opentelemetry-operation-name", "$uri $status", &["$status"]),
    ] {
        let settings = report("", json!({"config": {key: value}})).1["settings"].clone();
        let messages = column(&settings, "message").join(" ");
        assert!(
            expected.iter().all(|name| messages.contains(name)),
            "{key}: {messages}"
        );
    }
    let config = json!({"server-snippet": "set $a 1;", "log-format-upstream": "$a $sent_http_a $upstream_http_a"});
    assert_eq!(
        report("", json!({"config": config})).1["settings"],
        json!([])
    );
}

#[test]
fn a_variable_without_the_value_of_nginx_is_a_difference() {
    for (name, value, variable) in [
        (
            "configuration-snippet",
            "sub_filter a $body_bytes_sent; charset utf-8;",
            "$body_bytes_sent",
        ),
        (
            "configuration-snippet",
            "auth_request_set $a $upstream_addr;",
            "$upstream_addr",
        ),
        (
            "configuration-snippet",
            "proxy_redirect /a /$sent_http_b;",
            "$sent_http_b",
        ),
        (
            "configuration-snippet",
            "add_header A $upstream_http_connection;",
            "$upstream_http_connection",
        ),
        ("proxy-cookie-path", "/ /$sent_http_b", "$sent_http_b"),
        ("opentelemetry-operation-name", "$uri $status", "$status"),
        (
            "upstream-hash-by",
            "$proxy_alternative_upstream_name",
            "$proxy_alternative_upstream_name",
        ),
        ("permanent-redirect", "https://$arg_a/", "$arg_a"),
    ] {
        let report = report(&ingress("a", "/", &[(name, value)]), json!({})).1;
        assert_ne!(verdict(&report, "a"), "unchanged", "{value}");
        assert!(
            column(&report["causes"], "subject").contains(&&*format!("variable {variable}")),
            "{report}"
        );
    }
    let manifests = ingress("a", "/", &[("upstream-hash-by", "$one$two")])
        + &ingress(
            "b",
            "/b",
            &[(
                "server-snippet",
                "set $one 1; sub_filter a $status$upstream_http_a;",
            )],
        );
    let report = report(
        &manifests,
        json!({"config": {"location-snippet": "set $two 2;"}}),
    )
    .1;
    assert_eq!(
        [verdict(&report, "a"), verdict(&report, "b")],
        ["unchanged"; 2],
        "{report}"
    );
}

#[test]
fn a_guest_differs_only_if_the_owner_changes_what_it_does() {
    const ROUTE: &str = "configuration-snippet";
    let moved = ("permanent-redirect", "https://b.example/");
    for (of_owner, of_guest, expected) in [
        ("deny all;", moved, "differs OwnerRefusesFirst"),
        (
            "deny all;",
            (ROUTE, "add_header A b always;"),
            "differs OwnerRefusesFirst",
        ),
        ("deny all;", ("proxy-body-size", "1m"), "unchanged"),
        ("return 403;", moved, "unchanged"),
        (
            "set $a 1;",
            (ROUTE, "auth_request_set $A 2;"),
            "differs VariablesOfOwner",
        ),
        ("set $a 1;", (ROUTE, "auth_request_set $b 2;"), "unchanged"),
        ("set $a 1;", ("server-snippet", "set $a 1;"), "unchanged"),
        (
            "if ($host ~ (.)) { break; }",
            (ROUTE, "proxy_set_header A $1;"),
            "differs VariablesOfOwner",
        ),
        (
            "proxy_hide_header A;",
            (ROUTE, "proxy_hide_header B;"),
            "differs FieldListsAddUp",
        ),
        (
            "proxy_hide_header A;",
            (ROUTE, "proxy_hide_header B; proxy_hide_header a;"),
            "unchanged",
        ),
    ] {
        let guest =
            ingress("guest", "/b", &[of_guest]).replace("namespace: default", "namespace: other");
        let report = report(
            &(ingress("owner", "/", &[("server-snippet", of_owner)]) + &guest),
            json!({}),
        )
        .1;
        assert_eq!(
            verdict(&report, "guest"),
            expected,
            "{of_owner} {of_guest:?}"
        );
    }
}

#[test]
fn tcp_services_in_the_values_are_checked() {
    let (code, output) = run("", &json!({"tcp": {"5432": "database"}}), "json");
    let report: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(
        (code, column(&report["settings"], "reason")),
        (Some(1), vec!["InvalidService"])
    );
}

#[test]
fn the_text_opens_with_counted_causes_and_fits_120_columns() {
    let manifests = ingress("a", &"/long".repeat(60), &[("enable-cors", "true")])
        + &ingress(
            "b",
            "/b",
            &[(
                "server-snippet",
                "access_by_lua_file a; body_filter_by_lua_file b;",
            )],
        )
        + &ingress(
            "c",
            "/c",
            &[("configuration-snippet", "access_by_lua_file c;")],
        )
        .replace("a.example", "c.example");
    let (_, text) = run(&manifests, &json!({}), "text");
    let expected = "\
VERDICT    INGRESSES  CAUSE
refused    3          directive access_by_lua_file (SnippetRefused)
refused    2          directive body_filter_by_lua_file (SnippetRefused)
differs    1          enable-cors (CorsByGateway)

";
    assert!(text.starts_with(expected), "{text}");
    assert!(
        text.lines().all(|line| line.chars().count() <= 120),
        "{text}"
    );
}

#[test]
fn rejected_requests_are_named() {
    let backend = Backend::echo();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(ingress("a", "/", &[]))
        .start();
    let general = report("", json!({})).1["general"].clone();
    let many: String = (0..101).map(|number| format!("F{number}: 1\r\n")).collect();
    for (target, fields, status, words) in [
        ("/a\\b", "", 400, "backslash"),
        ("/a#b", "", 400, "with #"),
        ("/..%2Fa", "", 400, "dots next to"),
        ("/", &many, 431, "100 fields"),
        ("/", "Expect: other\r\n", 417, "Expect"),
        ("/", "A: b\nC: d\r\n", 400, "line feeds"),
        ("/", "A(b): c\r\n", 400, "field names"),
    ] {
        let response = gateway.client().ask(format!(
            "GET {target} HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n"
        ));
        assert_eq!(response.status, status, "{words}");
        let mut rows = general.as_array().unwrap().iter().map(Value::to_string);
        assert!(
            rows.any(|row| row.contains(words) && row.contains(&status.to_string())),
            "{words}"
        );
    }
}

#[test]
fn a_global_rate_limit_is_shared_only_with_a_server() {
    let limit = [
        ("global-rate-limit", "100"),
        ("global-rate-limit-window", "1m"),
    ];
    let manifests = service("web", &["192.0.2.1:80".parse().unwrap()])
        + &ingress("whole", "/a", &limit)
        + &ingress("half", "/b", &limit[..1])
        + &ingress("other", "/", &[]);
    for (config, expected) in [
        (
            json!({"global-rate-limit-memcached-host": "cache"}),
            "differs LimitNotShared GlobalRateLimit",
        ),
        (
            json!({"rate-limit-server": "redis://valkey"}),
            "differs GlobalRateLimit",
        ),
    ] {
        let (_, report) = report(&manifests, json!({"config": config}));
        let verdicts = ["whole", "half", "other"].map(|name| verdict(&report, name));
        assert_eq!(
            verdicts,
            [expected, "refused InvalidAnnotation", "unchanged"],
            "{config}"
        );
    }
}

#[test]
fn tls_options_that_ingress_nginx_ignores_are_a_difference() {
    let all = "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256";
    let all = format!("{all}:ECDHE-RSA-AES256-GCM-SHA384");
    for (name, value, is_different) in [
        ("ssl-protocols", "TLSv1.3", true),
        ("ssl-protocols", "TLSv1.2 TLSv1.3", false),
        ("ssl-ciphers", "TLS_AES_256_GCM_SHA384", true),
        ("ssl-ciphers", &all, false),
    ] {
        let (_, report) = report(&ingress("a", "/", &[(name, value)]), json!({}));
        let ingresses = report["ingresses"].to_string();
        assert_eq!(ingresses.contains("StricterTls"), is_different, "{value}");
    }
}

#[test]
fn misspelled_tls_setting_fails_closed_unlike_obsolete_one() {
    for (key, value, is_refused) in [
        ("ssl-protocols", "TLS1.3", true),
        ("ssl-protocols", "TLSv1 TLSv1.1", false),
        ("ssl-ciphers", "HIGH:TLS_AES_256", true),
        ("ssl-ciphers", "AES128-SHA", false),
    ] {
        let (_, report) = report(&ingress("a", "/", &[]), json!({"config": {key: value}}));
        let verdict = verdict(&report, "a");
        assert_eq!(verdict == "refused SettingRefused", is_refused, "{value}");
    }
}
