//! Policies and labels that require more than a waypoint supports.

use portcullis_settings::choices::SourceKind;
use serde_json::{Value, json};

use super::gateway_owners::{document, route, with};
use super::workloads::decode;
use super::*;

fn world() -> World {
    world_of(SourceKind::Directory)
}

fn world_of(source: SourceKind) -> World {
    let settings = Settings {
        source,
        hbone_port: Some(15008),
        ..Settings::default()
    };
    let class = document(
        Kind::GatewayClass,
        "",
        0,
        json!({ "controllerName": settings.waypoint_controller }),
    );
    World::with(settings, [decode(&class)])
}

fn waypoint() -> Object {
    let listeners = json!([{ "name": "mesh", "port": 15008, "protocol": "HBONE" }]);
    decode(&document(
        Kind::Gateway,
        "a",
        0,
        json!({ "gatewayClassName": "web", "listeners": listeners }),
    ))
}

fn service(labels: Value) -> Object {
    let service = document(Kind::Service, "a", 0, json!({ "ports": [{ "port": 80 }] }));
    decode(&with(service, "metadata/labels", labels))
}

fn policy(kind: Kind, group: &str, target: Kind) -> Object {
    let targets = json!([{ "group": group, "kind": target.as_str(), "name": "web" }]);
    decode(&document(kind, "a", 0, json!({ "targetRefs": targets })))
}

fn messages(world: &World, reason: &str) -> String {
    world
        .compiled
        .report
        .all()
        .filter(|it| it.reason.as_str() == reason)
        .map(|it| it.message())
        .collect()
}

#[test]
fn a_target_without_a_waypoint_is_reported_while_that_lasts() {
    let unenforced = |world: &World| messages(world, "UnenforcedPolicy");
    for kind in [Kind::AuthorizationPolicy, Kind::RequestAuthentication] {
        let mut world = world();
        world.apply([policy(kind, "gateway.networking.k8s.io", Kind::Gateway)]);
        assert!(unenforced(&world).contains("Gateway a/web does not exist"));
        world.apply([waypoint()]);
        assert_eq!(unenforced(&world), "");

        world.apply([policy(kind, "", Kind::Service)]);
        assert!(unenforced(&world).contains("Service a/web does not exist"));
        world.apply([service(json!({}))]);
        assert!(unenforced(&world).contains("Service a/web has no waypoint"));
        world.apply([service(json!({ "istio.io/use-waypoint": "web" }))]);
        assert_eq!(unenforced(&world), "");
        world.delete(Kind::Service, "a", "web");
        assert!(unenforced(&world).contains("does not exist"));
        world.delete(kind, "a", "web");
        assert_eq!(unenforced(&world), "");
    }
}

#[test]
fn a_policy_for_a_headless_service_is_reported() {
    let mut world = world_of(SourceKind::Kubernetes);
    world.apply([
        waypoint(),
        policy(Kind::AuthorizationPolicy, "", Kind::Service),
    ]);
    for (address, is_reported) in [("None", true), ("10.96.0.1", false)] {
        let spec = json!({ "clusterIP": address, "ports": [{ "port": 80 }] });
        let service = document(Kind::Service, "a", 0, spec);
        let labels = json!({ "istio.io/use-waypoint": "web" });
        world.apply([decode(&with(service, "metadata/labels", labels))]);

        let found = messages(&world, "UnenforcedPolicy");
        assert_eq!(
            found.contains("a/web has no ClusterIP"),
            is_reported,
            "{found}"
        );
    }
}

#[test]
fn a_canary_label_that_names_an_own_waypoint_is_reported() {
    let labels = |primary: &str, canary: &str| json!({ "istio.io/use-waypoint": primary, "istio.io/use-waypoint-canary": canary });
    let mut world = world();
    world.apply([waypoint()]);
    for (of_namespace, of_service, is_reported) in [
        (json!({}), labels("envoy", "web"), true),
        (json!({}), labels("web", "envoy"), false),
        (json!({}), labels("none", "web"), false),
        (labels("envoy", "web"), json!({}), true),
        (
            labels("envoy", "web"),
            json!({ "istio.io/use-waypoint": "envoy" }),
            false,
        ),
    ] {
        let metadata = json!({ "name": "a", "labels": of_namespace });
        let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata });
        world.apply([decode(&namespace), service(of_service.clone())]);

        let found = messages(&world, "WaypointCanaryIgnored");
        assert_eq!(
            !found.is_empty(),
            is_reported,
            "{of_namespace} {of_service}"
        );
    }
}

#[test]
fn ingress_use_waypoint_applies_a_waypoint_that_may_deny() {
    const INGRESS: &str = "istio.io/ingress-use-waypoint";
    let mut world = world();
    world.apply([waypoint()]);
    for (waypoint, has_policy, of_namespace, of_service, expected) in [
        ("web", true, None, Some("true"), true),
        ("web", true, None, None, false),
        ("web", true, Some("true"), None, true),
        ("web", true, Some("true"), Some("false"), false),
        ("envoy", false, None, Some("true"), true),
        ("web", false, None, Some("true"), false),
        ("none", true, None, Some("true"), true),
    ] {
        let labels =
            |value: Option<&str>| value.map_or(json!({}), |value| json!({ INGRESS: value }));
        let metadata = json!({ "name": "a", "labels": labels(of_namespace) });
        let namespace =
            decode(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata }));
        let mut of_service = labels(of_service);
        of_service["istio.io/use-waypoint"] = waypoint.into();
        world.delete(Kind::AuthorizationPolicy, "a", "web");
        world.apply(has_policy.then(|| policy(Kind::AuthorizationPolicy, "", Kind::Service)));
        world.apply([namespace, service(of_service.clone())]);
        let applies = world
            .compiled
            .snapshot
            .workloads
            .route_waypoint(&ObjectName::new("a", "web"))
            .is_some();
        assert_eq!(applies, expected, "{of_namespace:?} {of_service}");
        assert!(
            messages(&world, "IngressBypassesWaypoint").is_empty(),
            "no route uses the Service"
        );
    }

    let targets = json!([{ "group": "", "kind": "Service", "name": "web" }]);
    let audit = json!({ "targetRefs": targets, "action": "AUDIT", "rules": [{}] });
    let audit = document(Kind::AuthorizationPolicy, "a", 0, audit);
    let mut dry_run = document(
        Kind::AuthorizationPolicy,
        "a",
        0,
        json!({ "targetRefs": targets }),
    );
    dry_run["metadata"]["annotations"] = json!({ "istio.io/dry-run": "true" });
    for policy in [audit, dry_run] {
        world.apply([
            decode(&policy),
            service(json!({ INGRESS: "true", "istio.io/use-waypoint": "web" })),
        ]);
        assert!(
            !world
                .compiled
                .snapshot
                .workloads
                .route_waypoint(&ObjectName::new("a", "web"))
                .is_some_and(|it| it.waypoint.may_deny()),
            "{policy}"
        );
    }
}

#[test]
fn a_guard_on_the_service_of_a_waypoint_is_reported_once() {
    let advised = |world: &World| {
        let all = messages(world, "MisplacedAnnotation");
        (
            all.matches("is not read").count(),
            all.contains("with an AuthorizationPolicy"),
        )
    };
    let labels = json!({ "istio.io/use-waypoint": "web" });
    let mut guarded = document(Kind::Service, "a", 0, json!({ "ports": [{ "port": 80 }] }));
    guarded["metadata"]["labels"] = labels.clone();
    guarded["metadata"]["annotations"] = json!({ "portcullis.dev/auth-secret": "users" });

    let mut world = world();
    world.apply([decode(&guarded)]);
    assert_eq!(advised(&world), (0, false));
    world.apply([waypoint()]);
    assert_eq!(advised(&world), (1, true));
    world.apply([decode(&route("a", 1, "edge", "/"))]);
    assert_eq!(advised(&world), (1, true));
    world.apply([service(labels)]);
    assert_eq!(advised(&world), (0, false));
}
