//! Access annotations on objects, or in places, where they are not read.

use serde_json::{Value, json};

use super::gateway_owners::{answer, document, gateway, listener_set, route, with, world};
use super::workloads::decode;
use super::*;

const ALLOWLIST: &str = "portcullis.dev/allowlist-source-range";

fn marked(document: Value, place: &str, key: &str) -> Value {
    with(document, place, json!({ key: "192.0.2.1" }))
}

fn in_cluster(documents: impl IntoIterator<Item = Value>) -> World {
    let mut world = world(documents);
    world.set(Settings {
        source: SourceKind::Kubernetes,
        ..Settings::default()
    });
    world
}

fn misplaced(world: &World) -> Vec<Kind> {
    let found = world
        .compiled
        .report
        .all()
        .filter(|it| it.reason.as_str() == "MisplacedAnnotation");
    found.map(|it| it.object.as_ref().unwrap().kind).collect()
}

fn class(controller: &str) -> Value {
    document(
        Kind::GatewayClass,
        "",
        0,
        json!({ "controllerName": controller }),
    )
}

#[test]
fn guard_on_routeless_object_is_reported_until_removed() {
    let settings = Settings::default();
    for (kind, plain) in [
        (Kind::Gateway, gateway("a", 1, None)),
        (Kind::ListenerSet, listener_set("a", 1, "a", "set.test")),
        (Kind::GatewayClass, class(&settings.gateway_controller)),
        (
            Kind::IngressClass,
            document(
                Kind::IngressClass,
                "",
                0,
                json!({ "controller": settings.controller_class }),
            ),
        ),
        (Kind::Namespace, document(Kind::Namespace, "", 0, json!({}))),
        (
            Kind::Service,
            document(Kind::Service, "a", 0, json!({ "ports": [{ "port": 80 }] })),
        ),
    ] {
        for (place, key) in [
            ("metadata/annotations", ALLOWLIST),
            (
                "metadata/annotations",
                "nginx.ingress.kubernetes.io/whitelist-sourcerange",
            ),
            ("metadata/annotations", "portcullis.dev/jwt-isuer"),
            ("metadata/labels", ALLOWLIST),
        ] {
            let mut world = in_cluster([
                gateway("a", 1, None),
                route("a", 1, "a", "/"),
                plain.clone(),
            ]);
            world.apply([decode(&marked(plain.clone(), place, key))]);
            assert_eq!(misplaced(&world), [kind], "{place} {key}");
            world.apply([decode(&plain)]);
            assert_eq!(misplaced(&world), [], "{kind} {place} {key}");
        }
    }
}

#[test]
fn in_cluster_gateways_of_other_controllers_are_not_reported() {
    let mut world = in_cluster([marked(
        gateway("a", 1, None),
        "spec/infrastructure/annotations",
        ALLOWLIST,
    )]);
    assert_eq!(misplaced(&world), [Kind::Gateway]);
    world.apply([decode(&class("other.example/controller"))]);
    assert_eq!(misplaced(&world), []);
    world.set(Settings::default());
    assert_eq!(misplaced(&world), [Kind::Gateway]);
    world.delete(Kind::Gateway, "a", "web");
    assert_eq!(misplaced(&world), []);
}

#[test]
fn guard_among_labels_of_route_or_ingress_is_reported() {
    let backend =
        json!({ "defaultBackend": { "service": { "name": "web", "port": { "number": 80 } } } });
    let ingress = with(
        document(Kind::Ingress, "a", 1, backend),
        "spec/ingressClassName",
        json!("portcullis"),
    );
    for (kind, object) in [
        (Kind::HttpRoute, route("a", 1, "a", "/")),
        (Kind::Ingress, ingress),
    ] {
        let world = in_cluster([
            gateway("a", 1, None),
            marked(object, "metadata/labels", ALLOWLIST),
        ]);
        assert_eq!(misplaced(&world), [kind]);
    }
}

#[test]
fn misspelled_guard_closes_gateway_api_route() {
    for (key, value, expected) in [
        ("portcullis.dev/apikey-secret", json!("keys"), "503"),
        ("portcullis.dev/jwt-required-claim", json!(true), "503"),
        ("portculis.dev/api-key-secret", json!("keys"), "503"),
        (
            "nginx.ingress.kubernetes.io/api-key-secret",
            json!("keys"),
            "503",
        ),
        (
            "nginx.ingress.kubernetes.io/auth-secret",
            json!("users"),
            "503",
        ),
        ("example.com/api-key-secret", json!("keys"), "503"),
    ] {
        let annotated = with(
            route("a", 1, "a", "/"),
            "metadata/annotations",
            json!({ key: value }),
        );
        let world = world([gateway("a", 1, None), annotated]);
        assert_eq!(answer(&world, "www.shop.test", "/"), expected, "{key}");
        assert_eq!(
            world
                .compiled
                .report
                .all()
                .filter(|it| it.field.contains(key))
                .count(),
            1,
            "{key}"
        );
    }
}

#[test]
fn a_guard_on_a_service_is_reported_once_for_each_kind_of_route() {
    let plain = document(Kind::Service, "a", 0, json!({ "ports": [{ "port": 80 }] }));
    let guarded = marked(plain.clone(), "metadata/annotations", ALLOWLIST);
    let spec = json!({
        "parentRefs": [{ "name": "web" }], "rules": [{ "backendRefs": [{ "name": "web", "port": 80 }] }],
    });

    let listeners = json!([
        { "name": "http", "protocol": "HTTP", "port": 80 }, { "name": "udp", "protocol": "UDP", "port": 53 },
    ]);
    let gateway = with(gateway("a", 1, None), "spec/listeners", listeners);

    for kind in Kind::routes() {
        let mut world = world([gateway.clone(), document(kind, "a", 1, spec.clone())]);
        world.apply([decode(&guarded)]);
        assert_eq!(misplaced(&world), [Kind::Service], "{kind}");
        world.apply([decode(&route("a", 1, "a", "/"))]);
        assert_eq!(misplaced(&world), [Kind::Service], "{kind}");
        world.apply([decode(&plain)]);
        assert_eq!(misplaced(&world), [], "{kind}");
    }
}
