//! Guards that nothing enforces. Each case is checked with and without `strict-guards`, and in
//! every order in which its mistake can arrive.

use portcullis_base::diagnostics::{Effect, Severity};
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_store::objects::Element;
use portcullis_store::objects::foreign_policy::ForeignPolicy;
use serde::Deserialize;
use serde_json::{Value, json};

use super::gateway_owners::{answer, document, gateway, listener_set, route, with};
use super::*;

const HOST: &str = "www.shop.test";
const GROUP: &str = "gateway.networking.k8s.io";

fn decode(document: &Value) -> Object {
    let element = Element::deserialize(document).unwrap();
    let [api_version, kind] = ["apiVersion", "kind"].map(|key| document[key].as_str().unwrap());
    if api_version.contains("envoy") {
        return Object::ForeignPolicy(ForeignPolicy::read(api_version, kind, &element).into());
    }
    workloads::decode(document)
}

fn settings(strict_guards: bool) -> Settings {
    Settings {
        source: SourceKind::Kubernetes,
        strict_guards: Some(strict_guards),
        ..Settings::default()
    }
}

/// Returns a cluster with a Gateway in namespace `a`, and a Service in both `a` and `b`.
fn cluster(strict_guards: bool, documents: &[Value]) -> World {
    let class = json!({ "controllerName": Settings::default().gateway_controller });
    let ports = json!({ "ports": [{ "name": "http", "port": 80 }] });
    let given = [
        document(Kind::GatewayClass, "", 0, class),
        document(Kind::Service, "a", 0, ports.clone()),
        document(Kind::Service, "b", 0, ports),
        gateway("a", 0, None),
    ];
    World::with(
        settings(strict_guards),
        given.iter().chain(documents).map(decode),
    )
}

fn named(document: Value, name: &str) -> Value {
    with(document, "metadata/name", name.into())
}

fn annotated(document: Value, key: &str, value: &str) -> Value {
    with(document, "metadata/annotations", json!({ key: value }))
}

fn guarded(document: Value) -> Value {
    let document = named(document, "admin");
    annotated(
        document,
        "portcullis.dev/allowlist-source-range",
        "192.0.2.0/24",
    )
}

fn ingress(namespace: &str, class: Option<&str>, path: &str) -> Value {
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let paths = json!([{ "path": path, "pathType": "Prefix", "backend": backend }]);
    let rules = json!([{ "host": HOST, "http": { "paths": paths } }]);
    let spec = json!({ "ingressClassName": class, "rules": rules });
    document(Kind::Ingress, namespace, 1, spec)
}

fn our_ingress(path: &str) -> Value {
    ingress("a", Some("portcullis"), path)
}

fn envoy(kind: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "gateway.envoyproxy.io/v1alpha1", "kind": kind, "spec": spec,
        "metadata": { "name": "staff", "namespace": "a" },
    })
}

fn security_policy(target: Value) -> Value {
    envoy(
        "SecurityPolicy",
        json!({ "targetRefs": [target], "oidc": {} }),
    )
}

fn backend_tls(kind: &str) -> Value {
    let validation = json!({ "hostname": HOST, "wellKnownCACertificates": "System" });
    let targets = json!([{ "group": "", "kind": kind, "name": "web" }]);
    let spec = json!({ "targetRefs": targets, "validation": validation });
    document(Kind::BackendTlsPolicy, "a", 0, spec)
}

/// Returns the severities of the diagnostics about guards that are unenforced or have made
/// something fail closed.
fn unenforced_severities(world: &World) -> Vec<Severity> {
    let is_gap = |reason: &str| reason.starts_with("Unenforced") || reason.ends_with("Annotation");
    let found = world.compiled.report.all();
    let found = found.filter(|it| is_gap(it.reason.as_str()) && it.effect != Effect::Ignored);
    found
        .map(|it| {
            let expected = match it.severity {
                Severity::Error => Effect::UNAVAILABLE,
                _ => Effect::Unguarded,
            };
            assert_eq!(it.effect, expected, "{it}");
            it.severity
        })
        .collect()
}

#[derive(Clone, Copy, PartialEq)]
enum Outcome {
    Silent,
    /// The guard is reported, but not even `strict-guards` closes anything.
    Warned,
    /// `strict-guards` closes `/admin`, and leaves `/` open.
    ClosesAdmin,
    ClosesAll,
}

#[track_caller]
fn expect(given: &[Value], mistake: &Value, outcome: Outcome) {
    let view = |world: &World| {
        let answers = ["/", "/admin/users"].map(|path| answer(world, HOST, path));
        (answers, unenforced_severities(world))
    };
    let without = view(&cluster(true, given));
    assert_eq!(without.1, []);

    let [root, admin] = without.0.clone();
    let warned = (without.0.clone(), vec![Severity::Warning]);
    let closed = |root| ([root, "503".to_owned()], vec![Severity::Error]);
    let (lenient, strict) = match outcome {
        Outcome::Silent => (without.clone(), without.clone()),
        Outcome::Warned => (warned.clone(), warned),
        Outcome::ClosesAdmin => (warned, closed(root)),
        Outcome::ClosesAll => (warned, closed("503".into())),
    };
    assert!(outcome == Outcome::Silent || admin != "404");

    let all = [given, std::slice::from_ref(mistake)].concat();
    let mut world = cluster(false, &all);
    assert_eq!(view(&world), lenient, "{:#?}", world.diagnostics());
    world.set(settings(true));
    assert_eq!(view(&world), strict, "{:#?}", world.diagnostics());
    world.set(settings(false));
    assert_eq!(view(&world), lenient, "after the setting is turned off");

    let mut world = cluster(true, given);
    world.apply([decode(mistake)]);
    assert_eq!(view(&world), strict, "the mistake comes last");

    // A mistake in one of the given objects is undone by an edit; any other is deleted.
    let mistake = decode(mistake);
    let is_same = |it: &Object| {
        (it.kind(), &it.metadata().name) == (mistake.kind(), &mistake.metadata().name)
    };
    let (edited, others): (Vec<_>, Vec<_>) = given.iter().map(decode).partition(is_same);
    if edited.is_empty() {
        let name = &mistake.metadata().name;
        world.delete(mistake.kind(), &name.namespace, &name.name);
    } else {
        world.apply(edited);
    }
    assert_eq!(view(&world), without, "after the repair");

    let mut world = cluster(true, &[]);
    for object in [mistake].into_iter().chain(others) {
        world.apply([object]);
    }
    assert_eq!(view(&world), strict, "the mistake comes first");
}

fn two_routes() -> [Value; 2] {
    let admin = with(
        route("a", 1, "a", "/admin"),
        "metadata/labels",
        json!({ "tier": "admin" }),
    );
    [route("a", 1, "a", "/"), named(admin, "admin")]
}

#[test]
fn a_foreign_policy_closes_what_it_targets() {
    for (target, outcome) in [
        (
            json!({ "kind": "HTTPRoute", "name": "admin" }),
            Outcome::ClosesAdmin,
        ),
        (
            json!({ "kind": "HTTPRoute", "matchLabels": { "tier": "admin" } }),
            Outcome::ClosesAdmin,
        ),
        (
            json!({ "kind": "HTTPRoute", "matchLabels": { "tier": "db" } }),
            Outcome::Silent,
        ),
        (
            json!({ "kind": "HTTPRoute", "name": "other" }),
            Outcome::Silent,
        ),
        (
            json!({ "kind": "Gateway", "name": "web" }),
            Outcome::ClosesAll,
        ),
        (
            json!({ "kind": "Gateway", "name": "web", "sectionName": "http" }),
            Outcome::ClosesAll,
        ),
        (
            json!({ "kind": "Gateway", "name": "web", "sectionName": "ftp" }),
            Outcome::Warned,
        ),
        (
            json!({ "kind": "GatewayClass", "name": "web" }),
            Outcome::Warned,
        ),
        (
            json!({ "kind": "Service", "name": "web" }),
            Outcome::ClosesAll,
        ),
    ] {
        expect(&two_routes(), &security_policy(target), outcome);
    }
}

#[test]
fn a_section_closes_one_rule() {
    let [open, admin] = two_routes().map(|route| route["spec"]["rules"][0].clone());
    let rules = json!([open, with(admin, "name", "staff".into())]);
    let both = with(route("a", 1, "a", "/"), "spec/rules", rules);
    let target = json!({ "kind": "HTTPRoute", "name": "web", "sectionName": "staff" });
    expect(&[both], &security_policy(target), Outcome::ClosesAdmin);
}

#[test]
fn a_selector_follows_the_labels_of_routes() {
    let [open, admin] = two_routes();
    let policy =
        security_policy(json!({ "kind": "HTTPRoute", "matchLabels": { "tier": "admin" } }));
    let unlabelled = with(admin.clone(), "metadata/labels", json!({}));
    expect(&[open, unlabelled, policy], &admin, Outcome::ClosesAdmin);
}

#[test]
fn a_policy_closes_nothing_in_another_namespace() {
    let target = json!({ "kind": "HTTPRoute", "name": "admin", "namespace": "a" });
    let policy = with(security_policy(target), "metadata/namespace", "b".into());
    expect(&two_routes(), &policy, Outcome::Warned);
}

#[test]
fn policies_that_only_tune_or_are_replaced_close_nothing() {
    let target = json!({ "kind": "HTTPRoute", "name": "admin" });
    for (kind, field, value, outcome) in [
        ("BackendTrafficPolicy", "retry", json!({}), Outcome::Silent),
        (
            "BackendTrafficPolicy",
            "rateLimit",
            json!({}),
            Outcome::Warned,
        ),
        ("RateLimitPolicy", "limits", json!({}), Outcome::Warned),
        ("TrafficPolicy", "rateLimit", json!({}), Outcome::Warned),
        (
            "ClientTrafficPolicy",
            "tls",
            json!({ "minVersion": "1.3" }),
            Outcome::Silent,
        ),
        (
            "ClientTrafficPolicy",
            "tls",
            json!({ "clientValidation": {} }),
            Outcome::ClosesAdmin,
        ),
        ("SecurityPolicy", "cors", json!({}), Outcome::Silent),
        ("FuturePolicy", "quantum", json!({}), Outcome::ClosesAdmin),
    ] {
        let policy = envoy(kind, json!({ "targetRef": target, field: value }));
        expect(&two_routes(), &policy, outcome);
    }

    let spec = json!({ "targetRef": target, "rateLimit": {}, "extAuth": {} });
    let with_login = envoy("TrafficPolicy", spec);
    expect(&two_routes(), &with_login, Outcome::ClosesAdmin);

    let replaced = annotated(security_policy(target), "portcullis.dev/replaced", "true");
    expect(&two_routes(), &replaced, Outcome::Silent);
}

#[test]
fn a_mesh_policy_on_a_gateway_closes_it() {
    let targets = json!([{ "group": GROUP, "kind": "Gateway", "name": "web" }]);
    let selector = json!({ "matchLabels": { "gateway.networking.k8s.io/gateway-name": "web" } });
    let audit = json!({ "targetRefs": targets, "action": "AUDIT", "rules": [{}] });
    for (kind, spec, outcome) in [
        (
            Kind::AuthorizationPolicy,
            json!({ "targetRefs": targets }),
            Outcome::ClosesAll,
        ),
        (
            Kind::RequestAuthentication,
            json!({ "targetRefs": targets }),
            Outcome::ClosesAll,
        ),
        (
            Kind::AuthorizationPolicy,
            json!({ "selector": selector }),
            Outcome::ClosesAll,
        ),
        (Kind::AuthorizationPolicy, audit, Outcome::Silent),
    ] {
        expect(&two_routes(), &document(kind, "a", 0, spec), outcome);
    }
}

#[test]
fn a_policy_on_a_gateway_covers_its_listener_sets() {
    let parent = json!([{ "kind": "ListenerSet", "name": "web" }]);
    let of_set = with(route("b", 2, "a", "/"), "spec/parentRefs", parent);
    let mut set = listener_set("b", 1, "a", HOST);
    set["spec"]["listeners"][0]["name"] = "own".into();
    let policy = security_policy(json!({ "kind": "Gateway", "name": "web" }));
    expect(&[of_set, set], &policy, Outcome::ClosesAll);
}

#[test]
fn a_guarded_route_without_a_listener_closes_its_paths() {
    let admin = guarded(route("a", 2, "a", "/admin"));
    for (field, value) in [
        ("name", json!("wbe")),
        ("namespace", json!("b")),
        ("sectionName", json!("https")),
        ("port", json!(8080)),
        ("kind", json!("gateway")),
    ] {
        let mistake = with(admin.clone(), &format!("spec/parentRefs/0/{field}"), value);
        for open in [route("a", 1, "a", "/"), our_ingress("/")] {
            expect(&[open], &mistake, Outcome::ClosesAdmin);
        }
    }
}

#[test]
fn unserved_guard_matters_only_if_open_route_gets_requests() {
    let lost = |route| with(route, "spec/parentRefs/0/name", "wbe".into());
    let admin = lost(guarded(route("a", 2, "a", "/admin")));
    let open = route("a", 1, "a", "/");

    let wildcard = with(open.clone(), "spec/hostnames", json!(["*.shop.test"]));
    for (other, outcome) in [
        (route("a", 1, "a", "/shop"), Outcome::Silent),
        (named(guarded(open.clone()), "all"), Outcome::Silent),
        (route("a", 1, "a", "/.*"), Outcome::ClosesAll),
        (route("b", 1, "a", "/"), Outcome::Warned),
        (wildcard, Outcome::Warned),
    ] {
        expect(&[other], &admin, outcome);
    }

    let unguarded = lost(named(route("a", 2, "a", "/admin"), "admin"));
    let limited = annotated(unguarded.clone(), "portcullis.dev/limit-rps", "5");
    for mistake in [unguarded, limited] {
        expect(std::slice::from_ref(&open), &mistake, Outcome::Silent);
    }
}

#[test]
fn routes_without_hostnames_share_those_of_the_listener() {
    let hostless = |route| with(route, "spec/hostnames", json!([]));
    let admin = hostless(guarded(route("a", 2, "b", "/admin")));
    let given = [
        hostless(route("a", 1, "a", "/")),
        gateway("a", 0, Some(HOST)),
    ];
    expect(&given, &admin, Outcome::ClosesAdmin);
}

#[test]
fn guards_of_other_controllers_are_ignored() {
    let class = document(
        Kind::GatewayClass,
        "",
        0,
        json!({ "controllerName": "a.example/b" }),
    );
    let theirs = with(
        gateway("b", 0, None),
        "spec/gatewayClassName",
        "other".into(),
    );
    let given = [route("a", 1, "a", "/"), theirs, named(class, "other")];
    expect(
        &given,
        &guarded(route("a", 2, "b", "/admin")),
        Outcome::Silent,
    );

    let class = document(
        Kind::IngressClass,
        "",
        0,
        json!({ "controller": "a.example/b" }),
    );
    let given = [our_ingress("/"), named(class, "other")];
    expect(
        &given,
        &guarded(ingress("a", Some("other"), "/admin")),
        Outcome::Silent,
    );
}

#[test]
fn a_guarded_ingress_without_a_class_closes_its_paths() {
    for class in [None, Some("portculis")] {
        for open in [our_ingress("/"), route("a", 1, "a", "/")] {
            let admin = guarded(ingress("a", class, "/admin"));
            expect(&[open], &admin, Outcome::ClosesAdmin);
        }
        let of_guest = guarded(ingress("b", class, "/admin"));
        expect(&[our_ingress("/")], &of_guest, Outcome::Warned);
    }
}

/// Returns an Ingress of the class `public`, which does not exist.
fn public_ingress(namespace: &str, path: &str) -> Value {
    named(ingress(namespace, Some("public"), path), "public")
}

/// Returns a route of the Gateway in namespace `b`, which is missing or has no GatewayClass.
fn public_route(namespace: &str, path: &str) -> Value {
    named(route(namespace, 2, "b", path), "public")
}

fn public_gateway(namespace: &str) -> Value {
    let gateway = gateway(namespace, 0, None);
    with(gateway, "spec/gatewayClassName", "public".into())
}

#[test]
fn an_unserved_guard_on_an_equal_path_only_warns() {
    for (ours, theirs) in [("/", "/"), ("/admin", "/admin/")] {
        for open in [our_ingress(ours), route("a", 1, "a", ours)] {
            for other in [public_ingress("a", theirs), public_route("a", theirs)] {
                expect(
                    std::slice::from_ref(&open),
                    &guarded(other),
                    Outcome::Warned,
                );
            }
        }
    }
}

#[test]
fn an_unserved_expression_closes_only_below_a_rule() {
    let with_patterns = |path| {
        let key = "portcullis.dev/use-regex";
        let mut ingress = guarded(public_ingress("a", path));
        ingress["metadata"]["annotations"][key] = "true".into();
        ingress
    };
    for (ours, theirs, outcome) in [
        ("/", "/(.*)", Outcome::Warned),
        ("/admin", "/admin(/|$)(.*)", Outcome::Warned),
        ("/", "/admin(/|$)(.*)", Outcome::ClosesAdmin),
        ("/", "/(admin|staff)", Outcome::ClosesAll),
    ] {
        expect(&[our_ingress(ours)], &with_patterns(theirs), outcome);
    }

    let pattern = "/[a-z]+/users.*";
    let ours = [
        route("a", 1, "a", "/"),
        named(route("a", 1, "a", pattern), "users"),
    ];
    expect(&ours, &guarded(public_route("a", pattern)), Outcome::Warned);
}

#[test]
fn a_class_that_has_the_wider_rule_too_closes_nothing() {
    let ours = our_ingress("/");
    let admin = guarded(public_ingress("a", "/admin"));
    let legacy = named(ingress("a", None, "/"), "public");
    let legacy = annotated(legacy, "kubernetes.io/ingress.class", "public");
    let third = named(ingress("a", Some("third"), "/"), "third");
    for (other, outcome) in [
        (public_ingress("a", "/"), Outcome::Warned),
        (legacy, Outcome::Warned),
        (public_ingress("a", "/shop"), Outcome::ClosesAdmin),
        (public_ingress("b", "/"), Outcome::ClosesAdmin),
        (third, Outcome::ClosesAdmin),
    ] {
        expect(&[ours.clone(), other], &admin, outcome);
    }
}

#[test]
fn a_parent_that_has_the_wider_rule_too_closes_nothing() {
    let ours = route("a", 1, "a", "/");
    let admin = guarded(public_route("a", "/admin"));
    let root = public_route("a", "/");
    let other_host = with(root.clone(), "spec/hostnames", json!(["b.test"]));
    let of_second = named(route("a", 2, "c", "/"), "public");
    let of_class = vec![public_gateway("b"), public_gateway("c"), of_second.clone()];
    for (mut given, outcome) in [
        (vec![root.clone()], Outcome::Warned),
        (vec![public_gateway("b"), root.clone()], Outcome::Warned),
        (of_class, Outcome::Warned),
        (vec![of_second], Outcome::ClosesAdmin),
        (vec![other_host], Outcome::ClosesAdmin),
        (vec![public_route("b", "/")], Outcome::ClosesAdmin),
    ] {
        given.push(ours.clone());
        expect(&given, &admin, outcome);
    }

    let parents = json!([{ "name": "web", "namespace": "b" }, { "name": "wbe" }]);
    let with_typo = with(admin, "spec/parentRefs", parents);
    expect(&[ours, root], &with_typo, Outcome::ClosesAdmin);
}

#[test]
fn a_guarded_path_closes_when_its_class_loses_the_wider_rule() {
    for ours in [our_ingress("/"), route("a", 1, "a", "/")] {
        for public in [public_ingress, public_route] {
            let mut world = cluster(true, &[ours.clone(), guarded(public("a", "/admin"))]);
            assert_eq!(answer(&world, HOST, "/admin"), "503");

            let root = decode(&public("a", "/"));
            let kind = root.kind();
            world.apply([root]);
            assert_eq!(answer(&world, HOST, "/admin"), answer(&world, HOST, "/"));
            assert_eq!(unenforced_severities(&world), [Severity::Warning]);

            world.delete(kind, "a", "public");
            assert_eq!(answer(&world, HOST, "/admin"), "503");
        }
    }
}

#[test]
fn a_warning_for_one_path_does_not_hide_the_error_for_another() {
    let mut both = guarded(public_ingress("a", "/admin"));
    let paths = &mut both["spec"]["rules"][0]["http"]["paths"];
    *paths = json!([with(paths[0].clone(), "path", "/shop".into()), paths[0]]);
    let shop = named(our_ingress("/shop"), "shop");
    let world = cluster(true, &[our_ingress("/"), shop, both]);

    let mut severities = unenforced_severities(&world);
    severities.sort();
    assert_eq!(severities, [Severity::Warning, Severity::Error]);
}

#[test]
fn a_backend_tls_policy_that_does_not_apply_closes_its_service() {
    let open = route("a", 1, "a", "/");
    expect(
        std::slice::from_ref(&open),
        &backend_tls("Service"),
        Outcome::Silent,
    );
    expect(&[open], &backend_tls("service"), Outcome::ClosesAll);
    expect(
        &[our_ingress("/")],
        &backend_tls("Service"),
        Outcome::ClosesAll,
    );

    let annotations = json!({
        "portcullis.dev/backend-protocol": "HTTPS", "portcullis.dev/proxy-ssl-verify": "on",
    });
    let verifying = with(our_ingress("/"), "metadata/annotations", annotations);
    expect(&[verifying], &backend_tls("Service"), Outcome::Silent);
}

#[test]
fn client_validation_for_a_port_without_a_listener_is_reported() {
    let tls = json!({ "validation": { "caCertificateRefs": [{ "name": "ca" }] } });
    let frontend = json!({ "default": {}, "perPort": [{ "port": 8443, "tls": tls }] });
    let mistake = with(gateway("a", 0, None), "spec/tls/frontend", frontend);
    let given = [route("a", 1, "a", "/"), gateway("a", 0, None)];
    expect(&given, &mistake, Outcome::Warned);
}

#[test]
fn an_unread_annotation_closes_its_object() {
    let service = document(Kind::Service, "a", 0, json!({ "ports": [{ "port": 80 }] }));
    let [open, admin] = two_routes();
    let ingresses = [our_ingress("/"), named(our_ingress("/admin"), "admin")];

    for (key, value, outcome) in [
        ("ingress.pomerium.io/policy", "deny", Outcome::ClosesAdmin),
        (
            "nginx.ingress.kubernetes.io/whitelist-source-ranges",
            "::1",
            Outcome::ClosesAdmin,
        ),
        (
            "nginx.ingress.kubernetes.io/ip-whitelist",
            "::1",
            Outcome::ClosesAdmin,
        ),
        (
            "portcullis.dev/allowlist-source-range",
            "",
            Outcome::ClosesAdmin,
        ),
        ("portcullis.dev/members-only", "true", Outcome::ClosesAdmin),
    ] {
        expect(
            &ingresses,
            &annotated(ingresses[1].clone(), key, value),
            outcome,
        );
        expect(
            &two_routes(),
            &annotated(admin.clone(), key, value),
            outcome,
        );
    }

    for (object, key) in [
        (service, "konghq.com/plugins"),
        (gateway("a", 0, None), "portcullis.dev/auth-url"),
    ] {
        let mistake = annotated(object.clone(), key, "x");
        expect(&[open.clone(), object], &mistake, Outcome::ClosesAll);
    }
}

#[test]
fn lost_path_is_unguarded_if_winner_lacks_guard() {
    let list = json!({ "portcullis.dev/allowlist-source-range": "::1" });
    let synonym = json!({ "portcullis.dev/whitelist-source-range": "::1" });
    let wider = json!({ "portcullis.dev/allowlist-source-range": "::/64" });
    let closed = json!({ "portcullis.dev/limit-rps": "many" });
    let passive = json!({ "portcullis.dev/configuration-snippet": "add_header X-A b;" });
    let of_host = json!({ "portcullis.dev/ssl-protocols": "TLSv1.3" });
    let none = json!({});

    for (namespace, of_loser, of_winner, expected) in [
        ("b", &list, &none, Effect::Unguarded),
        ("a", &list, &wider, Effect::Unguarded),
        ("a", &list, &synonym, Effect::Ignored),
        ("a", &list, &closed, Effect::Ignored),
        ("a", &passive, &none, Effect::Ignored),
        ("a", &of_host, &none, Effect::Ignored),
    ] {
        let winner = with(our_ingress("/"), "metadata/annotations", of_winner.clone());
        let loser = named(ingress(namespace, Some("portcullis"), "/"), "younger");
        let loser = with(loser, "metadata/annotations", of_loser.clone());
        let world = cluster(false, &[winner, loser]);

        let all = world.compiled.report.all();
        let conflicts =
            all.filter(|it| ["PathConflict", "HostNotOwned"].contains(&it.reason.as_str()));
        let mut effects: Vec<_> = conflicts.map(|it| it.effect).collect();
        effects.dedup();
        assert_eq!(effects, [expected], "{of_loser} loses to {of_winner}");
    }
}

#[test]
fn a_guest_loses_its_host_wide_guard_with_its_path() {
    let guest = named(ingress("b", Some("portcullis"), "/"), "younger");
    let guest = annotated(guest, "portcullis.dev/ssl-protocols", "TLSv1.3");
    let world = cluster(false, &[our_ingress("/"), guest]);

    let mut all = world.compiled.report.all();
    assert!(all.any(|it| it.reason.as_str() == "HostNotOwned" && it.effect == Effect::Unguarded));
}

#[test]
fn a_lost_alias_of_a_guarded_ingress_is_unguarded() {
    for (guard, value) in [
        ("portcullis.dev/allowlist-source-range", "::1"),
        ("portcullis.dev/ssl-protocols", "TLSv1.3"),
        ("portcullis.dev/server-snippet", "deny all;"),
    ] {
        let other = with(our_ingress("/"), "spec/rules/0/host", "b.test".into());
        let annotations = json!({ guard: value, "portcullis.dev/server-alias": HOST });
        let other = with(named(other, "other"), "metadata/annotations", annotations);
        let world = cluster(false, &[our_ingress("/"), other]);

        let mut all = world.compiled.report.all();
        let conflict = all.find(|it| it.reason.as_str() == "AliasConflict");
        assert_eq!(conflict.unwrap().effect, Effect::Unguarded, "{guard}");
    }
}

#[test]
fn a_host_that_an_open_ingress_keeps_is_unguarded() {
    let effect = |ingress: Value| {
        let world = cluster(false, &[ingress, guarded(route("a", 9, "a", "/admin"))]);
        let mut all = world.compiled.report.all();
        let kept = all.find(|it| it.reason.as_str() == "HostOfIngress");
        kept.unwrap().effect
    };

    assert_eq!(effect(our_ingress("/")), Effect::Unguarded);
    assert_eq!(effect(guarded(our_ingress("/"))), Effect::Ignored);
}

#[test]
fn a_listener_that_loses_to_an_open_one_is_unguarded() {
    let effect = |annotations: Value| {
        let newer = with(gateway("b", 1, None), "metadata/annotations", annotations);
        let world = cluster(false, &[newer]);
        let mut all = world.compiled.report.all();
        let conflict = all.find(|it| it.reason.as_str() == "HostnameConflict");
        conflict.unwrap().effect
    };

    let allowlist = json!({
        "portcullis.dev/apply-to-routes": "true", "portcullis.dev/allowlist-source-range": "::1",
    });
    assert_eq!(effect(allowlist), Effect::Unguarded);
    assert_eq!(effect(json!({})), Effect::Ignored);
}

#[test]
fn failing_closed_leaves_other_hosts_untouched() {
    let other = with(
        named(route("a", 1, "a", "/"), "other"),
        "spec/hostnames",
        json!(["b.test"]),
    );
    let mut world = cluster(true, &[route("a", 1, "a", "/"), other]);
    let host = |world: &World| {
        let listener = world
            .compiled
            .snapshot
            .listener(SiteKey::Http, Some("b.test"));
        listener
            .unwrap()
            .serving(Some("b.test"))
            .next()
            .unwrap()
            .clone()
    };

    let before = host(&world);
    world.apply([decode(&security_policy(
        json!({ "kind": "HTTPRoute", "name": "web" }),
    ))]);
    assert_eq!(answer(&world, HOST, "/"), "503");
    assert!(Arc::ptr_eq(&before, &host(&world)));
}
