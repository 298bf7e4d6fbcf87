use std::sync::Arc;

use portcullis_base::diagnostics::Severity;
use portcullis_settings::Settings;
use portcullis_snapshot::access::passwords::Users;
use portcullis_snapshot::routing::hosts::HttpsRedirect;
use portcullis_store::objects::{
    IngressBackend, IngressRule, Kind, Object, PathType, Secret, SecretOrigin, UserLists,
};
use serde_json::json;

use super::World;
use super::objects::*;

const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
const OURS: &str = "portcullis.dev/ingress-controller";

#[test]
fn requests_are_routed_by_host_and_path() {
    let world = World::new([
        ingress("one")
            .path("a.test", "/", "root")
            .path("a.test", "/api", "api")
            .path_of(PathType::Exact, "a.test", "/api", service_backend("exact"))
            .path_of(
                PathType::ImplementationSpecific,
                "a.test",
                "/img/",
                service_backend("img"),
            )
            .path("*.a.test", "/wild", "wild")
            .object(),
        ingress("two").path("", "/any", "any").object(),
    ]);
    for (host, path, expected) in [
        ("a.test", "/", "a/root:80"),
        ("a.test", "/api", "a/exact:80"),
        ("a.test", "/api/x", "a/api:80"),
        ("a.test", "/img/logo", "a/img:80"),
        ("a.test", "/any", "a/root:80"),
        ("x.a.test", "/wild", "a/wild:80"),
        ("x.a.test", "/any", "404"),
        ("x.y.a.test", "/any/x", "a/any:80"),
        ("x.y.a.test", "/", "404"),
    ] {
        assert_eq!(world.serves(host, path), expected, "{host}{path}");
    }
}

#[test]
fn exact_host_without_paths_does_not_use_wildcard() {
    let mut bare = ingress("bare");
    bare.rules.push(IngressRule {
        index: 0,
        host: Some("x.a.test".into()),
        paths: Vec::new(),
    });
    let world = World::new([
        bare.object(),
        ingress("wild").path("*.a.test", "/", "wild").object(),
    ]);
    assert_eq!(world.serves("x.a.test", "/"), "404");
    assert_eq!(world.serves("y.a.test", "/"), "a/wild:80");
    assert!(world.reasons().contains(&("EmptyRule", "bare".into())));
}

#[test]
fn the_oldest_ingress_wins_a_path_and_the_conflict_is_reported() {
    let old = ingress("z-old")
        .created(1)
        .path("a.test", "/", "old")
        .object();
    let young = ingress("a-young")
        .created(2)
        .path("A.test.", "/", "young")
        .path("a.test", "/x", "x")
        .object();
    let world = World::new([young, old]);
    assert_eq!(world.serves("a.test", "/"), "a/old:80");
    assert_eq!(
        world.serves("a.test", "/x"),
        "a/x:80",
        "other paths are merged"
    );
    let conflicts = world
        .diagnostics()
        .into_iter()
        .filter(|diagnostic| diagnostic.ends_with("(PathConflict)"));
    assert_eq!(
        conflicts.collect::<Vec<_>>(),
        [
            "Ingress a/a-young: spec.rules[0].http.paths[0].path: Path \"/\" of host a.test belongs to the older \
          Ingress a/z-old: change the path or the host. (PathConflict)"
        ]
    );
}

#[test]
fn equivalent_paths_are_a_conflict() {
    let world = World::new([ingress("one")
        .path("a.test", "/a%2Db", "first")
        .path("a.test", "/x/../a-b", "second")
        .path_of(
            PathType::ImplementationSpecific,
            "a.test",
            "/a-b",
            service_backend("third"),
        )
        .object()]);
    assert_eq!(world.serves("a.test", "/a-b"), "a/first:80");
    let of = |reason| {
        world
            .reasons()
            .iter()
            .filter(|(found, _)| *found == reason)
            .count()
    };
    assert_eq!((of("DuplicatePath"), of("PathNormalised")), (2, 2));
}

#[test]
fn default_backends_serve_the_remaining_requests() {
    let world = World::new([
        ingress("alone").default_service("fallback").object(),
        ingress("with")
            .created(1)
            .path("a.test", "/x", "x")
            .default_service("rest")
            .object(),
        ingress("root")
            .created(2)
            .path("b.test", "/", "explicit")
            .object(),
        ingress("older")
            .created(1)
            .path("b.test", "/y", "y")
            .default_service("not-reached")
            .object(),
    ]);
    assert_eq!(world.serves("unknown.test", "/x"), "a/fallback:80");
    assert_eq!(world.serves("a.test", "/x"), "a/x:80");
    assert_eq!(world.serves("a.test", "/other"), "a/rest:80");
    assert_eq!(
        world.serves("b.test", "/other"),
        "a/explicit:80",
        "a rule comes before any default backend"
    );
}

#[test]
fn invalid_rules_are_reported_and_ignored() {
    let world = World::new([ingress("bad")
        .path("a.test", "relative", "web")
        .path("a.test", "/back\\slash", "web")
        .path("a.test", "/good", "web")
        .path_of(
            PathType::Prefix,
            "a.test",
            "/bucket",
            IngressBackend::Resource,
        )
        .object()]);
    assert_eq!(world.serves("a.test", "/good"), "a/web:80");
    assert_eq!(world.serves("a.test", "/bucket"), "404");
    assert!(
        world.route("a.test", "/bucket").is_some(),
        "a resource backend is a route that answers 404"
    );
    let diagnostics = world.diagnostics();
    for expected in [
        "spec.rules[0].http.paths[0].path: \"relative\" is not a valid path",
        "spec.rules[0].http.paths[1].path: \"/back\\\\slash\" is not a valid path",
        "spec.rules[0].http.paths[3].backend.resource: Resource backends are not supported",
    ] {
        assert!(
            diagnostics.iter().any(|found| found.contains(expected)),
            "{expected} in {diagnostics:#?}"
        );
    }
}

#[test]
fn diagnostics_refer_to_the_original_position() {
    let mut ingress = ingress("a")
        .created(1)
        .path("a.test", "/", "gone")
        .path("a.test", "/", "gone");
    ingress = ingress.path_of(
        PathType::Prefix,
        "a.test",
        "/bucket",
        IngressBackend::Resource,
    );
    // Earlier list items were invalid and dropped.
    ingress.rules[0].index = 4;
    ingress.rules[0]
        .paths
        .iter_mut()
        .for_each(|path| path.index += 3);
    let diagnostics = World::new([ingress.object()]).diagnostics();
    for expected in [
        "spec.rules[4].http.paths[3].backend.service: Service \"gone\" does not exist",
        "spec.rules[4].http.paths[4].path: Path \"/\" of host a.test is a duplicate",
        "spec.rules[4].http.paths[5].backend.resource: Resource backends are not supported",
    ] {
        assert!(
            diagnostics.iter().any(|found| found.contains(expected)),
            "{expected} in {diagnostics:#?}"
        );
    }
}

#[test]
fn rules_without_a_host_have_no_tls() {
    let world = World::new([
        ingress("plain")
            .created(1)
            .path("a.test", "/", "web")
            .path("b.test", "/", "web")
            .object(),
        ingress("secure")
            .created(2)
            .path("a.test", "/x", "web")
            .path("", "/", "web")
            .tls()
            .object(),
    ]);
    let has_tls = |host: &str| {
        world
            .compiled
            .snapshot
            .ingresses
            .hosts
            .find(host)
            .unwrap()
            .has_tls
    };
    assert!(
        has_tls("a.test"),
        "one Ingress of the host with a tls section is enough"
    );
    assert!(!has_tls("b.test"));
    assert!(!has_tls("unknown.test"));
}

#[test]
fn acme_challenges_are_never_redirected() {
    let world = World::new([ingress("one")
        .annotation("nginx.ingress.kubernetes.io/proxy-body-size", "8m")
        .path("a.test", "/", "web")
        .path("a.test", "/.well-known/acme-challenge/token", "solver")
        .path("b.test", "/", "web")
        .object()]);
    let policy = |host, path| &world.route(host, path).unwrap().policy;
    assert_eq!(policy("a.test", "/").max_body, Some(8 << 20));
    assert_eq!(policy("a.test", "/").redirect, HttpsRedirect::IfTls);
    assert_eq!(
        policy("a.test", "/.well-known/acme-challenge/token").redirect,
        HttpsRedirect::Exempt
    );
    assert!(
        Arc::ptr_eq(policy("a.test", "/"), policy("b.test", "/")),
        "an Ingress has one policy"
    );
}

#[test]
fn invalid_restrictions_reject_requests_of_their_ingress_only() {
    const LIMIT: &str = "nginx.ingress.kubernetes.io/global-rate-limit";
    let open = ingress("open").path("a.test", "/open", "web");
    let closed = ingress("closed")
        .annotation(LIMIT, "true")
        .path("a.test", "/", "web");
    let mut world = World::new([open.clone().object(), closed.object()]);
    assert_eq!(world.serves("a.test", "/x"), "503 global-rate-limit");
    assert_eq!(world.serves("a.test", "/open"), "a/web:80");
    assert!(
        world
            .reasons()
            .contains(&("InvalidAnnotation", "closed".into()))
    );

    world.apply([ingress("closed").path("a.test", "/", "web").object()]);
    assert_eq!(world.serves("a.test", "/x"), "a/web:80");

    let snippet = ingress("closed").annotation(
        "nginx.ingress.kubernetes.io/server-snippet",
        "auth_basic x;",
    );
    world.apply([snippet
        .path("a.test", "/", "web")
        .path("b.test", "/", "web")
        .object()]);
    assert_eq!(
        world.serves("a.test", "/open"),
        "503 server-snippet",
        "it applies to the whole host"
    );
    assert_eq!(world.serves("b.test", "/"), "503 server-snippet");

    // Only its own Ingress can close the path of a challenge.
    let challenge = |name| ingress(name).path("a.test", "/.well-known/acme-challenge/x", "web");
    world.apply([challenge("solver").object()]);
    assert_eq!(
        world.serves("a.test", "/.well-known/acme-challenge/x"),
        "a/web:80"
    );
    assert_eq!(
        world.serves("a.test", "/.well-known/acme-challenge/y"),
        "503 server-snippet"
    );
    world.apply([challenge("solver").annotation(LIMIT, "true").object()]);
    assert_eq!(
        world.serves("a.test", "/.well-known/acme-challenge/x"),
        "503 global-rate-limit"
    );
}

#[test]
fn an_invalid_address_list_rejects_requests_of_its_ingress_only() {
    const LIST: &str = "nginx.ingress.kubernetes.io/whitelist-source-range";
    let open = ingress("open").path("a.test", "/open", "web");
    let listed = |list| {
        ingress("listed")
            .annotation(LIST, list)
            .path("a.test", "/", "web")
            .object()
    };
    let mut world = World::new([open.object(), listed("10.0.0.0/8")]);
    let sources = |world: &World, path| world.route("a.test", path).unwrap().policy.sources.clone();
    let admits =
        |world: &World, client: &str| sources(world, "/").unwrap().admit(client.parse().unwrap());
    assert!(admits(&world, "10.1.1.1") && !admits(&world, "192.0.2.1"));
    assert_eq!(sources(&world, "/open"), None);

    world.apply([listed("10.0.0.0/8, x")]);
    assert_eq!(world.serves("a.test", "/"), "503 whitelist-source-range");
    assert_eq!(world.serves("a.test", "/open"), "a/web:80");
    assert!(
        world
            .reasons()
            .contains(&("InvalidAnnotation", "listed".into()))
    );

    world.apply([listed("192.0.2.0/24")]);
    assert!(!admits(&world, "10.1.1.1") && admits(&world, "192.0.2.1"));
    let settings = Settings {
        denylist_source_range: vec!["10.0.0.0/8".parse().unwrap()],
        ..Settings::default()
    };
    let world = World::with(
        settings,
        [ingress("open").path("a.test", "/", "web").object()],
    );
    assert!(!admits(&world, "10.1.1.1") && admits(&world, "192.0.2.1"));
}

#[test]
fn basic_authentication_uses_the_secret_of_the_ingress() {
    const SECRET: &str = "nginx.ingress.kubernetes.io/auth-secret";
    let users = |lines: &str| {
        let list = Users::of_file(lines.as_bytes());
        let users = Some(Arc::new(UserLists {
            file: Some(Arc::new(list)),
            ..UserLists::default()
        }));
        let (kind, origin) = ("Opaque".into(), SecretOrigin::Object);
        let (pair, fields, ticket_keys, authorities, client_ca) =
            (None, Default::default(), None, None, None);
        let metadata = metadata("users");
        Object::Secret(Secret {
            metadata,
            kind,
            origin,
            pair,
            completion: None,
            fields,
            ticket_keys,
            account: None,
            file: None,
            authorities,
            client_ca,
            users,
        })
    };
    let with_secret = |value| {
        ingress("asks")
            .annotation(SECRET, value)
            .path("a.test", "/", "web")
    };
    let other = ingress("other").path("b.test", "/", "web").object();
    let mut world = World::new([with_secret("users").object(), other]);
    let auth = |world: &World| {
        world
            .route("a.test", "/")
            .unwrap()
            .policy
            .authentication
            .password()
            .cloned()
    };
    let reported = |world: &World| -> Vec<&str> {
        let reasons = world.reasons().into_iter().map(|(reason, _)| reason);
        reasons
            .filter(|reason| *reason != "ServiceNotFound")
            .collect()
    };
    assert_eq!(world.serves("a.test", "/"), "503 auth-secret");
    assert_eq!(reported(&world), ["SecretNotFound"]);

    // Later changes affect only the routes of that Ingress.
    let unconcerned = world.route("b.test", "/").unwrap().clone();
    world.apply([users("ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=")]);
    assert_eq!(
        (world.serves("a.test", "/"), reported(&world)),
        ("a/web:80".into(), vec![])
    );
    assert!(
        auth(&world)
            .unwrap()
            .users
            .find(b"ann")
            .is_some_and(|(_, known)| known)
    );
    assert!(Arc::ptr_eq(
        &unconcerned,
        world.route("b.test", "/").unwrap()
    ));
    let before = world.route("a.test", "/").unwrap().clone();
    world.apply([users("ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=")]);
    assert!(
        Arc::ptr_eq(&before, world.route("a.test", "/").unwrap()),
        "nothing has changed"
    );
    world.apply([users("ann:secret")]);
    assert_eq!(world.serves("a.test", "/"), "503 auth-secret");
    assert_eq!(reported(&world), ["NoUsers"]);
    world.apply([users("ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\nben:x")]);
    assert_eq!(reported(&world), ["UnusableUsers"]);
    world.delete(Kind::Secret, "a", "users");
    assert_eq!(world.serves("a.test", "/"), "503 auth-secret");
    for (value, serves) in [
        ("other/users", "503 auth-secret"),
        ("a/users", "503 auth-secret"),
        ("", "a/web:80"),
    ] {
        world.apply([with_secret(value).object()]);
        assert_eq!(world.serves("a.test", "/"), serves, "{value}");
    }
}

#[test]
fn the_class_decides_what_is_served() {
    let objects = || {
        [
            class("portcullis", OURS, false),
            class("mine", OURS, false),
            class("other", "example.com/controller", false),
            ingress("by-name")
                .class("portcullis")
                .path("by-name.test", "/", "web")
                .object(),
            ingress("by-controller")
                .class("mine")
                .path("by-controller.test", "/", "web")
                .object(),
            ingress("foreign")
                .class("other")
                .path("foreign.test", "/", "web")
                .object(),
            ingress("unknown")
                .class("nothing")
                .path("unknown.test", "/", "web")
                .object(),
            ingress("legacy")
                .annotation(CLASS_ANNOTATION, "portcullis")
                .path("legacy.test", "/", "web")
                .object(),
            ingress("legacy-foreign")
                .annotation(CLASS_ANNOTATION, "nginx")
                .path("legacy-foreign.test", "/", "web")
                .object(),
            ingress("none").path("none.test", "/", "web").object(),
        ]
    };
    let served = |world: &World, name: &str| world.serves(&format!("{name}.test"), "/") != "404";
    let cluster = World::in_cluster(objects());
    let directory = World::new(objects());
    for (name, in_cluster, in_directory) in [
        ("by-name", true, true),
        ("by-controller", true, true),
        ("foreign", false, false),
        ("unknown", false, false),
        ("legacy", true, true),
        ("legacy-foreign", false, false),
        ("none", false, true),
    ] {
        assert_eq!(served(&cluster, name), in_cluster, "{name} in a cluster");
        assert_eq!(
            served(&directory, name),
            in_directory,
            "{name} from a directory"
        );
    }
    let about = |world: &World, reason| {
        let mut found = world.reasons();
        found.retain(|(found, _)| *found == reason);
        found.into_iter().map(|(_, name)| name).collect::<Vec<_>>()
    };
    assert_eq!(about(&cluster, "IngressClassNotFound"), ["unknown"]);
    assert_eq!(about(&cluster, "NoIngressClass"), ["none"]);

    // Only a misspelling of our class is a mistake in a cluster.
    let mut with_typo = World::in_cluster(objects());
    with_typo.apply([ingress("typo")
        .class("portculis")
        .path("typo.test", "/", "web")
        .object()]);
    for (name, expected) in [("typo", Severity::Warning), ("unknown", Severity::Info)] {
        let set = with_typo.store.routes_of(&metadata(name).name).unwrap();
        let classes = crate::routing::classes::Classes::new(&with_typo.store, &with_typo.settings);
        assert_eq!(classes.diagnose(set).unwrap().severity, expected, "{name}");
    }

    assert_eq!(about(&cluster, "OtherIngressClass"), [""; 0]);
    assert_eq!(
        about(&directory, "OtherIngressClass"),
        ["foreign", "legacy-foreign"]
    );
}

#[test]
fn a_changed_class_adds_and_removes_hosts() {
    let mut world = World::in_cluster([ingress("none").path("none.test", "/", "web").object()]);
    assert_eq!(world.serves("none.test", "/"), "404");
    world.apply([class("portcullis", OURS, true)]);
    assert_eq!(
        world.serves("none.test", "/"),
        "a/web:80",
        "our class is the default one"
    );
    world.apply([class("portcullis", "example.com/controller", true)]);
    assert_eq!(world.serves("none.test", "/"), "404");

    let named = ingress("named")
        .class("portcullis")
        .path("named.test", "/", "web");
    world.apply([named.object()]);
    assert_eq!(
        world.serves("named.test", "/"),
        "404",
        "the IngressClass of our name is not ours"
    );
}

#[test]
fn manifests_for_ingress_nginx_are_served() {
    let settings = Settings {
        ingress_class: "nginx".into(),
        controller_class: "k8s.io/ingress-nginx".into(),
        ..Settings::default()
    };
    let world = World::with(
        settings,
        [
            ingress("spec")
                .class("nginx")
                .path("spec.test", "/", "web")
                .object(),
            ingress("old")
                .annotation(CLASS_ANNOTATION, "nginx")
                .path("old.test", "/", "web")
                .object(),
        ],
    );
    assert_eq!(world.serves("spec.test", "/"), "a/web:80");
    assert_eq!(world.serves("old.test", "/"), "a/web:80");
}

#[test]
fn a_diagnostic_lists_the_hosts_of_its_rule_or_tls_entry() {
    let rule = |host: &str, service: &str| {
        let backend = json!({ "service": { "name": service, "port": { "number": 80 } } });
        let path =
            json!({ "path": format!("/{service}"), "pathType": "Prefix", "backend": backend });
        json!({ "host": host, "http": { "paths": [path] } })
    };
    let spec = json!({
        "rules": [rule("b.test", "one"), rule("a.test", "two"), rule("b.test", "three")],
        "tls": [{ "hosts": ["b.test"], "secretName": "b" }, { "secretName": "rest" }],
    });
    let world = World::new([super::gateways::object(Kind::Ingress, spec)]);

    let hosts_at = |item: &str| {
        let mut found = world.compiled.report.all();
        let diagnostic = found.find(|found| found.field.starts_with(item)).unwrap();
        Vec::from_iter(diagnostic.hosts.iter().map(ToString::to_string))
    };
    assert_eq!(hosts_at("spec.rules[0]"), ["b.test"]);
    assert_eq!(hosts_at("spec.rules[1]"), ["a.test"]);
    assert_eq!(hosts_at("spec.rules[2]"), ["b.test"]);
    assert_eq!(hosts_at("spec.tls[0]"), ["b.test"]);
    assert_eq!(hosts_at("spec.tls[1]"), ["a.test", "b.test"]);
}
