//! An HTTPRoute follows changes to the settings and to related objects.

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::json;

use super::site::shop;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::properties::client::USERS;
use crate::properties::objects::{Namespace, Route, gateway_class, listeners, yaml};

const HOST: &str = "a.kinds.example";

fn start(backend: &Backend, route: &Route) -> Gateway {
    let authority = Authority::new("test");
    let mut objects = vec![
        gateway_class(),
        shop().gateway("edge", &listeners(None, "All")),
    ];
    objects.extend(shop().secrets(&authority.leaf(&[HOST]).issue(), &authority, USERS));
    objects.extend(shop().service("web", &[backend.address()]));
    Setup::new()
        .manifest(yaml(&objects))
        .named("first.yaml", &yaml([&route.object()]))
        .start()
}

fn route(namespace: &Namespace, name: &str, host: &str, path: &'static str) -> Route {
    let parent = json!({"name": "edge", "namespace": "shop"});
    let mut route = namespace.route(name, Some(&parent), Some(host));
    route.path("Prefix", path, "web");
    route
}

fn write(gateway: &Gateway, file: &str, route: &Route) {
    gateway.until_applied(|| gateway.write(file, &yaml([&route.object()])));
}

fn await_status(gateway: &Gateway, status: u16) {
    eventually(&format!("the status {status}"), || {
        gateway.client().get(HOST, "/").status == status
    });
}

#[test]
fn a_route_is_open_while_the_settings_define_its_variable() {
    const DEFINITION: &str = "http-snippet: 'map $uri $tier { default gold; }'";
    let backend = Backend::echo();
    let gateway = start(
        &backend,
        route(&shop(), "reader", HOST, "/").directive("return 200 $tier;"),
    );
    await_status(&gateway, 503);

    gateway.set(DEFINITION);
    await_status(&gateway, 200);
    gateway.set("http-snippet: ''");
    await_status(&gateway, 503);

    // The definition must not bring a deleted route back.
    write(
        &gateway,
        "first.yaml",
        &route(&shop(), "other", HOST, "/other"),
    );
    await_status(&gateway, 404);
    gateway.apply(DEFINITION);
    assert_eq!(gateway.client().get(HOST, "/").status, 404);
}

#[test]
fn route_reads_only_its_namespace_and_hostname_variables() {
    let backend = Backend::echo();
    let gateway = start(
        &backend,
        route(&shop(), "reader", HOST, "/").directive("return 200 $tier;"),
    );
    let blog = Namespace {
        name: "blog".into(),
        year: 2025,
    };

    for (namespace, host, status) in [
        (shop(), HOST, 200),
        (blog, HOST, 503),
        (shop(), HOST, 200),
        (shop(), "b.kinds.example", 503),
    ] {
        let mut writer = route(&namespace, "writer", host, "/writer");
        write(
            &gateway,
            "second.yaml",
            writer.annotate("server-snippet", "set $tier gold;"),
        );
        await_status(&gateway, status);
    }
}

#[test]
fn a_wildcard_route_that_avoids_a_host_wide_guard_is_reported() {
    let backend = Backend::echo();
    for (annotation, value) in [("auth-tls-secret", "ca"), ("server-snippet", "deny all;")] {
        let mut exact = route(&shop(), "exact", HOST, "/admin");
        let gateway = start(&backend, exact.annotate(annotation, value));
        let is_reported = || {
            gateway
                .reasons()
                .iter()
                .any(|reason| reason.contains("GuardOutranked"))
        };
        assert!(!is_reported());

        let open = route(&shop(), "wide", "*.kinds.example", "/");
        write(&gateway, "second.yaml", &open);
        await_status(&gateway, 200);
        eventually("the warning", is_reported);

        // Both fixes that the warning suggests clear it.
        write(
            &gateway,
            "second.yaml",
            open.clone().annotate(annotation, value),
        );
        eventually("the same guard to end the warning", || !is_reported());
        write(&gateway, "second.yaml", &open);
        eventually("the warning again", is_reported);
        write(&gateway, "first.yaml", exact.path("Prefix", "/", "web"));
        eventually("a rule for all paths to end the warning", || !is_reported());
    }
}

#[test]
fn a_misspelled_app_protocol_is_reported() {
    let cases = [
        ("htps", Some("https")),
        ("htts", Some("https")),
        ("kubernetes.io/https", Some("https")),
        ("h2c", Some("kubernetes.io/h2c")),
        ("kubernetes.io/H2C", Some("kubernetes.io/h2c")),
        ("kubernets.io/h2c", Some("kubernetes.io/h2c")),
        ("kubernetes.io/h2c", None),
        ("kubernetes.io/ws", None),
        ("HTTPS", None),
        ("http2", None),
        ("grpc-web", None),
        ("tcp", None),
        ("example.com/own", None),
    ];
    let mut services = Vec::new();
    for (number, (given, _)) in cases.iter().enumerate() {
        let spec = json!({"ports": [{"port": 80, "appProtocol": given}]});
        services.push(shop().object("Service", &format!("s{number}"), "spec", spec));
    }
    let gateway = Setup::new().manifest(yaml(&services)).start();
    let report = gateway.api("diagnostics");

    for (number, (given, meant)) in cases.into_iter().enumerate() {
        let mut all = report["diagnostics"].as_array().unwrap().iter();
        let found = all.find(|found| found["object"]["name"] == format!("s{number}"));
        let advice = found.and_then(|found| found["message"].as_str()?.rsplit(' ').next());
        assert_eq!(
            advice.map(|word| word.trim_end_matches('?')),
            meant,
            "{given}"
        );
    }
}
