//! Edits that remove a guard, and edits that only look like it.

use portcullis_settings::Settings;
use serde_json::{Value, json};

use super::World;
use super::objects::*;
use crate::comparison::opened;

const REMOVED: &str = "GuardRemoved";

fn admin(path: &str) -> Value {
    ingress("guarded", path)
}

fn beside_open(document: Value) -> World {
    World::new(&[ingress("b", "/"), document])
}

/// Returns the guards that `diff` lists for the edit, and whether a running gateway warns.
fn judge(mut world: World, new: &Value) -> (Vec<String>, bool) {
    let before = world.compiled.snapshot.clone();
    world.apply(std::slice::from_ref(new));
    let losses = opened(&before, &world.compiled.snapshot);

    let mut guards = Vec::from_iter(losses.into_iter().map(|loss| loss.guard));
    guards.dedup();
    (guards, !world.found(REMOVED).is_empty())
}

#[test]
fn a_removed_guard_warns_and_a_changed_value_is_only_listed() {
    let with_option = |name, value| annotated(admin("/a"), name, value);
    let snippet = |text| with_option("configuration-snippet", text);
    let list = |networks| with_option("allowlist-source-range", networks);
    let rate = |limit| with_option("limit-rps", limit);
    let claims = |rules| {
        let token = with_option("jwt-issuer", "https://login.test");
        let token = annotated(token, "jwt-audiences", "api");
        annotated(token, "jwt-required-claims", rules)
    };
    let pattern = |path| {
        let kind = json!("ImplementationSpecific");
        annotated(
            with(admin(path), "spec/rules/0/http/paths/0/pathType", kind),
            "use-regex",
            "true",
        )
    };
    let denying = |endings: &str| {
        let location = format!("location ~ [.]({endings})$ {{ deny all; }}");
        annotated(admin("/a"), "server-snippet", &location)
    };
    let listed = || guarded(admin("/a"));
    let admins = || claims("sub, groups = admins");

    let removals = [
        (admins(), claims("sub, groups")),
        (admins(), claims("sub")),
        (listed(), admin("/a")),
        (
            guarded(pattern("/(admin|metrics)")),
            guarded(admin("/admin")),
        ),
        (denying("env|sql"), denying("env")),
        (listed(), guarded(admin("/b"))),
        (
            listed(),
            guarded(ingress_to("guarded", "b.test", "/a", "web")),
        ),
        (guarded(admin("/ab")), listed()),
        (snippet("deny all;"), admin("/a")),
        (snippet("limit_except GET { deny all; }"), admin("/a")),
        (rate("5"), admin("/a")),
    ];
    let changes = [
        (admins(), claims("groups = staff, sub = ann")),
        (listed(), list("10.0.0.0/8")),
        (listed(), list("192.0.0.0/16")),
        (rate("5"), rate("50")),
        (
            listed(),
            annotated(listed(), "guard-path-variants", "false"),
        ),
    ];
    let harmless = [
        (admin("/a"), admin("/b")),
        (guarded(admin("/a/b")), listed()),
        (listed(), list("192.0.2.0/25")),
        (listed(), list("192.0.2.0/25, 192.0.2.128/25")),
        (listed(), snippet("allow 192.0.2.0/24; deny all;")),
        (snippet("more_set_headers \"A: b\";"), admin("/a")),
        (snippet("rewrite ^/a/old /a/new permanent;"), admin("/a")),
        (rate("50"), rate("5")),
    ];

    for (edits, expected) in [
        (&removals[..], (true, true)),
        (&changes[..], (true, false)),
        (&harmless[..], (false, false)),
    ] {
        for (old, new) in edits {
            let (guards, warns) = judge(beside_open(old.clone()), new);
            assert_eq!((!guards.is_empty(), warns), expected, "{old}\n{new}");
        }
    }
}

#[test]
fn a_new_host_below_a_wildcard_warns_unless_that_only_answers_404() {
    for (status, warns) in [("404", false), ("403", true)] {
        let others = ingress_to("b", "*.shop.test", "/", "web");
        let world = World::new(&[annotated(others, "fixed-response-status", status)]);
        assert_eq!(judge(world, &admin("/")).1, warns, "{status}");
    }
}

#[test]
fn a_warning_lasts_for_a_day() {
    let mut world = beside_open(guarded(admin("/a")));
    world.apply(&[admin("/a")]);
    world.apply(&[ingress("c", "/c")]);

    let edited = world.now;
    for (later, expected) in [(0, 1), (86_399, 1), (86_400, 0)] {
        world.now = edited + later;
        world.run();
        assert_eq!(world.found(REMOVED).len(), expected, "after {later} s");
    }
}

#[test]
fn the_warning_for_a_typo_survives_a_restart_and_ends_with_the_fix() {
    let mut first = beside_open(guarded(admin("/admin")));
    first.apply(&[guarded(admin("/amdin"))]);

    for (path, expected) in [("/amdin", 1), ("/admin", 0)] {
        let mut next = beside_open(guarded(admin(path)));
        next.auditor.removed.restore(first.auditor.removed.save());
        next.run();
        assert_eq!(next.found(REMOVED).len(), expected, "{path}");

        next.apply(&[guarded(admin("/admin"))]);
        assert_eq!(next.found(REMOVED), [""; 0]);
    }
}

#[test]
fn the_warning_for_a_closed_route_ends_with_a_working_guard() {
    let mut world = beside_open(annotated(admin("/a"), "allowlist-source-range", "office"));
    world.apply(&[admin("/a")]);
    assert_eq!(world.found(REMOVED).len(), 1);
    world.apply(&[guarded(admin("/a"))]);
    assert_eq!(world.found(REMOVED), [""; 0]);
}

#[test]
fn a_deleted_object_is_named_on_the_one_that_serves_its_path() {
    let mut world = beside_open(guarded(admin("/a")));
    world.delete(&admin("/a"));
    let warning = world.found(REMOVED).concat();
    assert!(warning.contains("Ingress a/b"), "{warning}");
    assert!(warning.contains("with Ingress a/guarded"), "{warning}");

    // A path that nothing serves any more is not open.
    let mut world = World::new(&[ingress("b", "/b"), guarded(admin("/a"))]);
    world.delete(&admin("/a"));
    assert_eq!(world.found(REMOVED), [""; 0]);
}

#[test]
fn every_kind_of_route_is_compared() {
    let relay = |kind, listener: Value| {
        let rules = json!([{ "backendRefs": [{ "name": "web", "port": 80 }] }]);
        let spec = json!({ "parentRefs": [{ "name": "web" }], "rules": rules });
        let mut route = named(kind, "guarded", spec);
        if kind == Kind::TlsRoute {
            route = with(route, "spec/hostnames", json!([HOST]));
        }
        (with_listeners(json!([listener])), route)
    };
    let listener = |protocol, port| json!({ "name": "l", "protocol": protocol, "port": port });
    let passthrough = with(listener("TLS", 443), "tls/mode", json!("Passthrough"));
    let grpc = with(route_with("guarded", json!({})), "kind", json!("GRPCRoute"));
    let ports =
        json!([{ "name": "a", "port": 80 }, { "name": "b", "port": 80, "protocol": "UDP" }]);

    for (gateway, route) in [
        (gateway(None), route("guarded", "/a")),
        (gateway(None), grpc),
        (
            gateway(None),
            annotated(admin("/"), "ssl-passthrough", "true"),
        ),
        relay(Kind::TlsRoute, passthrough),
        relay(Kind::TcpRoute, listener("TCP", 5432)),
        relay(Kind::UdpRoute, listener("UDP", 5353)),
    ] {
        let service = with(service("web"), "spec/ports", ports.clone());
        let world = World::new(&[service.clone(), gateway.clone(), guarded(route.clone())]);
        assert_eq!(
            judge(world, &route),
            (vec!["allowlist".into()], true),
            "{route}"
        );

        if route["kind"] != "Ingress" {
            let gateway = annotated(gateway, "apply-to-routes", "true");
            let world = World::new(&[service, guarded(gateway.clone()), route.clone()]);
            assert_eq!(
                judge(world, &gateway),
                (vec!["allowlist".into()], true),
                "{route}"
            );
        }
    }
}

#[test]
fn a_filter_that_leaves_a_listener_warns() {
    let auth = json!({ "protocol": "HTTP", "backendRef": { "name": "api", "port": 80 } });
    let filters = json!({ "requests": [{ "type": "ExternalAuth", "externalAuth": auth }] });
    let filtered = with(gateway(None), "spec/listeners/0/filters", filters);

    let mut world = World::new(&[filtered, route("b", "/")]);
    world.apply(&[gateway(None)]);
    assert!(world.found(REMOVED).concat().contains("Gateway a/web"));
}

#[test]
fn a_shorter_blocklist_is_listed() {
    let blocking = |networks: &[&str]| Settings {
        block_cidrs: networks.iter().map(|it| it.parse().unwrap()).collect(),
        ..Settings::default()
    };
    let mut world = World::new(&[ingress("b", "/")]);
    world.set(blocking(&["10.0.0.0/8"]));
    let shorter = world.compiled.snapshot.clone();
    world.set(blocking(&["10.0.0.0/8", "192.0.2.0/24"]));
    let longer = &world.compiled.snapshot;

    assert!(opened(&shorter, longer).is_empty());
    assert_eq!(opened(longer, &shorter)[0].guard, "block-cidrs");
}
