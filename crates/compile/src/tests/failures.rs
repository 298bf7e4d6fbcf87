//! A refused version or an invalid match never allows more than its author intended.

use portcullis_base::message::Request;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::RouteAction;
use portcullis_store::Event;
use portcullis_store::objects::{
    Coverage, DocumentExtent, Element, Ingress, IngressPath, IngressRule, Kind, Object,
};
use portcullis_store::routes::guards::abbreviated;
use serde::Deserialize;
use serde_json::{Value, json};

use super::World;
use super::gateways::{class, decoded, object, status};
use super::objects::*;

const ALLOW: &str = "portcullis.dev/allowlist-source-range";
const CLOSED: &str = "503 object";
const OPEN: &str = "a/open:80";
const ADMIN: &str = "a/admin:80";

fn admin(path: &str) -> Ingress {
    ingress("admin").created(2).path("a.test", path, "admin")
}

fn guarded(path: &str) -> Ingress {
    admin(path).annotation(ALLOW, "10.0.0.0/8")
}

fn beside_open(admin: Ingress) -> World {
    World::new([
        ingress("open")
            .created(1)
            .path("a.test", "/", "open")
            .object(),
        admin.object(),
    ])
}

impl World {
    fn close(&mut self, kind: Kind, refused: &Value) {
        let document = Element::deserialize(refused).unwrap();
        let coverage = Coverage::read(kind, &document, "default", DocumentExtent::Whole);
        self.store.apply(Event::Close(coverage.unwrap()));
        self.compile();
    }

    fn close_ingress(&mut self, refused: &Ingress) {
        let path =
            |it: &IngressPath| json!({ "path": it.path, "pathType": format!("{:?}", it.kind) });
        let rule = |it: &IngressRule| {
            let paths: Value = it.paths.iter().map(path).collect();
            json!({ "host": it.host, "http": { "paths": paths } })
        };
        let rules: Value = refused.rules.iter().map(rule).collect();
        let name = &refused.metadata.name;
        let document = json!({
            "metadata": {
                "namespace": &*name.namespace,
                "name": &*name.name,
                "annotations": refused.metadata.annotations,
            },
            "spec": { "ingressClassName": refused.class, "rules": rules },
        });
        self.close(Kind::Ingress, &document);
    }

    fn has(&self, reason: &str) -> bool {
        self.reasons().iter().any(|(known, _)| *known == reason)
    }
}

#[test]
fn a_last_good_version_stays_unless_it_lacks_a_guard() {
    let timeout = |ingress: Ingress| ingress.annotation("portcullis.dev/proxy-read-timeout", "5");
    let unknown = || ingress("admin");
    for (old, refused, expected) in [
        (admin("/a"), timeout(admin("/b")), [ADMIN, OPEN]),
        (guarded("/a"), timeout(guarded("/a")), [ADMIN, OPEN]),
        (guarded("/a"), admin("/b"), [ADMIN, OPEN]),
        (
            guarded("/a"),
            admin("/a").annotation(ALLOW, &abbreviated("10.0.0.0/8\n")),
            [ADMIN, OPEN],
        ),
        (
            guarded("/a"),
            unknown().annotation(ALLOW, "10.0.0.0/8"),
            [ADMIN, OPEN],
        ),
        (admin("/a"), guarded("/a"), [CLOSED, OPEN]),
        (admin("/a"), guarded("/b"), [OPEN, CLOSED]),
        (
            admin("/a"),
            admin("/a").annotation("portcullis.dev/auth-secret", "users"),
            [CLOSED, OPEN],
        ),
        (
            admin("/a"),
            admin("/a").annotation("portcullis.dev/jwt-isuer", "https://a.test"),
            [CLOSED, OPEN],
        ),
        (
            admin("/a"),
            unknown().annotation(ALLOW, "10.0.0.0/8"),
            [CLOSED, OPEN],
        ),
        (
            guarded("/a"),
            admin("/a").annotation(ALLOW, "10.1.0.0/16"),
            [CLOSED, OPEN],
        ),
        (guarded("/a"), guarded("/b"), [CLOSED, CLOSED]),
        (
            guarded("/a"),
            guarded("/a").path("b.test", "/a", "admin"),
            [CLOSED, OPEN],
        ),
    ] {
        let mut world = beside_open(old.clone());
        world.close_ingress(&refused);
        assert_eq!(
            ["/a", "/b"].map(|path| world.serves("a.test", path)),
            expected,
            "{old:?}\n{refused:?}"
        );
        assert_eq!(world.has("GuardNotApplied"), expected.contains(&CLOSED));
        world.close_ingress(&old);
        assert_eq!(
            ["/a", "/b"].map(|path| world.serves("a.test", path)),
            [ADMIN, OPEN],
            "{refused:?}"
        );
        assert!(!world.has("GuardNotApplied"));
    }
}

#[test]
fn guarded_object_over_budget_fails_closed_until_it_fits() {
    let path = |ingress: Ingress, number| {
        ingress.path("a.test", &format!("/a/{number}/[a-z]{{9300}}"), "admin")
    };
    let mut world = beside_open(admin("/a"));
    world.apply([(0..100).fold(guarded("/a"), path).object()]);
    assert_eq!(
        ["/a", "/b"].map(|path| world.serves("a.test", path)),
        [CLOSED, OPEN]
    );
    assert!(
        world
            .diagnostics()
            .iter()
            .any(|it| it.contains("adds or changes allowlist-source-range"))
    );
    world.apply([guarded("/a").object()]);
    assert_eq!(
        (&*world.serves("a.test", "/a"), world.has("OverBudget")),
        (ADMIN, false)
    );
}

#[test]
fn same_batch_last_good_version_counts_while_over_budget() {
    let mut world = World::new([]);
    let version = guarded("/a").path("a.test", "/[a-z]+", "admin");
    world.store.apply(Event::Apply(version.clone().object()));
    world.close_ingress(&version);
    assert_eq!(world.serves("a.test", "/a"), ADMIN);
}

#[test]
fn refused_version_uses_its_class_or_the_previous_one() {
    let of_class = |class: Option<&str>, ingress: Ingress| Ingress {
        class: class.map(Into::into),
        ..ingress
    };
    let mut world = beside_open(of_class(Some("portcullis"), guarded("/a")));
    world.close_ingress(&of_class(None, guarded("/a")));
    assert_eq!(world.serves("a.test", "/a"), ADMIN);
    world.close_ingress(&of_class(Some("other"), guarded("/a")));
    assert_eq!(world.serves("a.test", "/a"), OPEN);
}

fn auth_filter() -> Value {
    json!([{ "type": "ExternalAuth", "externalAuth": { "protocol": "HTTP", "backendRef": { "name": "web", "port": 80 } } }])
}

fn route_document(name: &str, matched: &Value, filters: &Value) -> Value {
    let rule = json!({ "matches": [matched], "filters": filters, "backendRefs": [{ "name": "web", "port": 80 }] });
    json!({ "metadata": { "name": name }, "spec": { "parentRefs": [{ "name": "web" }], "rules": [rule] } })
}

fn route(kind: Kind, name: &str, matched: &Value, filters: &Value) -> Object {
    decoded(kind, &route_document(name, matched, filters))
}

fn gateway_document(hostname: Option<&str>, filters: &Value) -> Value {
    let listener = json!({ "name": "http", "protocol": "HTTP", "port": 80, "hostname": hostname, "filters": { "requests": filters } });
    json!({ "metadata": { "name": "web" }, "spec": { "gatewayClassName": "web", "listeners": [listener] } })
}

fn gateway(hostname: Option<&str>, filters: &Value) -> Object {
    decoded(Kind::Gateway, &gateway_document(hostname, filters))
}

/// The open route `a` takes precedence among equal matches.
fn with_open_route(kind: Kind, matched: &Value) -> World {
    let service = object(Kind::Service, json!({ "ports": [{ "port": 80 }] }));
    World::new([
        class(&Value::Null),
        gateway(None, &Value::Null),
        service,
        route(kind, "a", matched, &Value::Null),
    ])
}

#[test]
fn an_invalid_match_with_a_guard_keeps_its_precedence() {
    let (http, grpc) = (Kind::HttpRoute, Kind::GrpcRoute);
    let pattern = |value| json!({ "path": { "type": "RegularExpression", "value": value } });
    let invalid = json!([{ "name": "a", "type": "RegularExpression", "value": "(?!x).*" }]);
    let (all, prefix) = (json!({}), json!({ "path": { "value": "/admin" } }));
    for (kind, open, matched, spared) in [
        (http, &all, pattern("/(?!public).*"), None),
        (http, &prefix, pattern("(?i)/(admin"), None),
        (http, &all, pattern("/admin(?!x).*"), Some("/shop")),
        (http, &all, json!({ "headers": invalid }), Some("/admin/x")),
        (
            http,
            &all,
            json!({ "queryParams": invalid }),
            Some("/admin/x"),
        ),
        (
            http,
            &all,
            json!({ "headers": [{ "name": "a", "vaule": "b" }] }),
            Some("/admin/x"),
        ),
        (
            http,
            &all,
            json!({ "headers": [{ "name": "a b", "value": "b" }] }),
            None,
        ),
        (http, &all, json!({ "method": "GTE" }), None),
        (
            http,
            &all,
            json!({ "pth": { "value": "/admin" } }),
            Some("/shop"),
        ),
        (http, &all, json!({ "path": "/admin" }), Some("/shop")),
        (http, &all, json!({ "path": { "value": 1 } }), None),
        (
            http,
            &pattern("/.*"),
            json!({ "path": { "type": "Exct", "value": "/admin/x" } }),
            Some("/shop"),
        ),
        (
            grpc,
            &all,
            json!({ "method": { "type": "RegularExpression", "service": "admin(?!x)" } }),
            Some("/shop/x"),
        ),
        (
            grpc,
            &all,
            json!({ "method": { "type": "Exct", "service": "admin" } }),
            Some("/shop/x"),
        ),
    ] {
        let mut world = with_open_route(kind, open);
        let is_closed = |world: &World| {
            let request = http::Request::get("/admin/x?a=b")
                .header("a", "b")
                .body(())
                .unwrap();
            let listener = world
                .compiled
                .snapshot
                .listener(SiteKey::Http, None)
                .unwrap();
            let found = listener
                .find(None, "/admin/x", &Request::from(request))
                .unwrap()
                .route
                .unwrap();
            matches!(found.action, RouteAction::Fail)
        };
        assert!(!is_closed(&world));
        world.apply([route(kind, "b", &matched, &auth_filter())]);
        assert!(is_closed(&world), "{matched}");
        assert_eq!(
            spared.map(|path| status(&world, path)),
            spared.map(|_| 200),
            "{matched}"
        );
    }
    let mut world = with_open_route(http, &all);
    world.apply([route(http, "b", &pattern("/(?!public).*"), &Value::Null)]);
    assert_eq!(
        status(&world, "/admin"),
        200,
        "without a guard, it takes no requests of other routes"
    );
}

#[test]
fn a_filter_of_a_refused_route_counts_for_its_own_matches() {
    let version =
        |path, filters: &Value| route_document("b", &json!({ "path": { "value": path } }), filters);
    let (none, auth) = (Value::Null, auth_filter());
    for (old, refused, expected) in [
        (version("/a", &auth), version("/a", &auth), [200, 200, 200]),
        (version("/a", &none), version("/a", &auth), [503, 200, 200]),
        (version("/a", &auth), version("/b", &auth), [503, 503, 200]),
    ] {
        let mut world = with_open_route(Kind::HttpRoute, &json!({}));
        world.apply([decoded(Kind::HttpRoute, &old)]);
        world.close(Kind::HttpRoute, &refused);
        assert_eq!(
            ["/a", "/b", "/c"].map(|path| status(&world, path)),
            expected
        );
    }
}

#[test]
fn a_filter_of_a_refused_gateway_closes_its_listener() {
    let mut world = with_open_route(Kind::HttpRoute, &json!({}));
    world.close(Kind::Gateway, &gateway_document(None, &Value::Null));
    assert_eq!(status(&world, "/"), 200);
    world.close(Kind::Gateway, &gateway_document(None, &auth_filter()));
    assert_eq!(status(&world, "/"), 500);
    world.apply([gateway(None, &auth_filter())]);
    world.close(Kind::Gateway, &gateway_document(None, &auth_filter()));
    assert_eq!(status(&world, "/"), 200);
    world.delete(Kind::Gateway, "default", "web");
    world.close(Kind::Gateway, &gateway_document(None, &Value::Null));
    assert_eq!(status(&world, "/"), 500);
}
