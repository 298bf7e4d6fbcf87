use std::sync::Arc;
use std::time::Duration;

use portcullis_base::clock::Timestamp;
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::balancing::{Balancing, ZoneHints};
use portcullis_snapshot::routing::hosts::RouteAction;
use portcullis_store::Event;
use portcullis_store::objects::{
    EndpointPort, EndpointSlice, IngressBackend, Kind, Object, ObjectName, PathType, PortProtocol,
    Service, ServiceKind, ServicePort, ServicePortRef,
};

use super::World;
use super::objects::*;

/// Returns a world whose host `a.test` routes to `port` of the Service.
fn world_with_port(port: ServicePortRef, objects: impl IntoIterator<Item = Object>) -> World {
    let backend = IngressBackend::Service {
        name: "web".into(),
        port,
    };
    let ingress = ingress("one")
        .path_of(PathType::Prefix, "a.test", "/", backend)
        .object();
    World::new([ingress].into_iter().chain(objects))
}

fn number(port: u16) -> ServicePortRef {
    ServicePortRef::Number(port)
}

fn name(port: &str) -> ServicePortRef {
    ServicePortRef::Name(port.into())
}

#[test]
fn endpoints_of_all_slices_are_merged_and_sorted() {
    let world = world_with_port(
        number(80),
        [
            Object::Service(service("web")),
            Object::EndpointSlice(slice("web-2", "web", &["10.0.0.9", "10.0.0.1", "fd00::1"])),
            Object::EndpointSlice(slice("web-1", "web", &["10.0.0.1", "10.0.0.2"])),
            Object::EndpointSlice(slice("other-1", "other", &["10.0.0.77"])),
        ],
    );
    let expected = [
        "10.0.0.1:8080",
        "10.0.0.2:8080",
        "10.0.0.9:8080",
        "[fd00::1]:8080",
    ];
    assert_eq!(world.endpoints("a/web:80"), expected);
    assert!(
        world.compiled.report.is_empty(),
        "{:?}",
        world.diagnostics()
    );
}

#[test]
fn services_in_urls_of_annotations_are_backends() {
    for name in ["auth-url", "mirror-target"] {
        let key = format!("nginx.ingress.kubernetes.io/{name}");
        let world = World::new([
            ingress("one")
                .path("a.test", "/", "web")
                .annotation(&key, "http://side.a.svc.cluster.local/")
                .object(),
            Object::Service(service("side")),
            Object::EndpointSlice(slice("side-1", "side", &["10.0.0.1"])),
        ]);
        assert_eq!(world.endpoints("a/side:80"), ["10.0.0.1:8080"], "{name}");
    }
}

#[test]
fn ports_are_found_by_number_name_or_target_port() {
    for port in [number(80), name("http"), name("80"), number(8080)] {
        let key = format!(
            "a/web:{}",
            match &port {
                ServicePortRef::Number(port) => port.to_string(),
                ServicePortRef::Name(port) => port.clone(),
                ServicePortRef::First => unreachable!("no Ingress names it"),
            }
        );
        let objects = [
            Object::Service(service("web")),
            Object::EndpointSlice(slice("web-1", "web", &["10.0.0.1"])),
        ];
        assert_eq!(
            world_with_port(port, objects).endpoints(&key),
            ["10.0.0.1:8080"],
            "{key}"
        );
    }
}

#[test]
fn named_target_ports_are_resolved_by_each_slice() {
    let mut web = service("web");
    web.ports[0].target = Some(name("container-http"));
    let mut second = slice("web-2", "web", &["10.0.0.2"]);
    second.ports[0].port = Some(9090);
    let slices = [slice("web-1", "web", &["10.0.0.1"]), second].map(Object::EndpointSlice);
    let world = world_with_port(number(80), [Object::Service(web)].into_iter().chain(slices));
    assert_eq!(
        world.endpoints("a/web:80"),
        ["10.0.0.1:8080", "10.0.0.2:9090"]
    );
}

#[test]
fn slice_port_must_match_service_port_name() {
    let mut web = service("web");
    web.ports.push(ServicePort {
        name: Some("metrics".into()),
        port: 9,
        ..web.ports[0].clone()
    });
    let mut both = slice("web-1", "web", &["10.0.0.1"]);
    both.ports.push(EndpointPort {
        name: Some("metrics".into()),
        port: Some(9100),
        protocol: PortProtocol::Tcp,
        app_protocol: None,
    });
    both.ports.push(EndpointPort {
        name: Some("http".into()),
        port: None,
        protocol: PortProtocol::Tcp,
        app_protocol: None,
    });
    let world = world_with_port(
        number(9),
        [Object::Service(web), Object::EndpointSlice(both)],
    );
    assert_eq!(world.endpoints("a/web:9"), ["10.0.0.1:9100"]);
}

#[test]
fn a_headless_service_without_ports_is_reached_by_number() {
    let headless = Service {
        ports: Vec::new(),
        ..service("web")
    };
    let objects = [
        Object::Service(headless),
        Object::EndpointSlice(slice("web-1", "web", &["10.0.0.1"])),
    ];
    assert_eq!(
        world_with_port(number(3000), objects).endpoints("a/web:3000"),
        ["10.0.0.1:3000"]
    );
}

#[test]
fn terminating_endpoints_are_used_only_without_ready_ones() {
    let with = |endpoints| {
        let slice = EndpointSlice {
            endpoints,
            ..slice("web-1", "web", &[])
        };
        world_with_port(
            number(80),
            [
                Object::Service(service("web")),
                Object::EndpointSlice(slice),
            ],
        )
    };
    let draining = endpoint("10.0.0.1", false, true, true);
    let dead = endpoint("10.0.0.2", false, false, true);
    let starting = endpoint("10.0.0.3", false, false, false);
    let ready = endpoint("10.0.0.4", true, true, false);
    let world = with(vec![
        draining.clone(),
        dead.clone(),
        starting.clone(),
        ready,
    ]);
    assert_eq!(world.endpoints("a/web:80"), ["10.0.0.4:8080"]);
    let world = with(vec![draining, dead.clone(), starting.clone()]);
    assert_eq!(world.endpoints("a/web:80"), ["10.0.0.1:8080"]);
    let world = with(vec![dead, starting]);
    assert_eq!(world.endpoints("a/web:80"), [""; 0]);
    assert_eq!(world.reasons(), [("NoEndpoints", "one".into())]);
}

#[test]
fn a_missing_service_is_an_empty_backend_with_a_reason() {
    let unavailable = |world: &World| {
        let (_, cluster) = world.compiled.snapshot.clusters.0.iter().next().unwrap();
        cluster.unavailable
    };
    let mut world = world_with_port(name("http"), []);
    assert_eq!(
        world.serves("a.test", "/"),
        "a/web:http",
        "the route is there; requests get 503"
    );
    assert_eq!(unavailable(&world), Some("the Service does not exist"));
    assert_eq!(
        world.diagnostics(),
        [
            "Ingress a/one: spec.rules[0].http.paths[0].backend.service: Service \"web\" does not exist in \
          namespace \"a\". Correct the name or the errors of the Service, or add it; for a local server, with type: ExternalName and \
          externalName: localhost. Requests get 503 until this is corrected. (ServiceNotFound)"
        ]
    );

    world.apply([Object::Service(Service {
        ports: Vec::new(),
        ..service("web")
    })]);
    assert_eq!(world.reasons(), [("ServicePortNotFound", "one".into())]);
    world.apply([Object::Service(service("web"))]);
    assert_eq!(world.reasons(), [("NoEndpoints", "one".into())]);
    world.apply([Object::EndpointSlice(EndpointSlice {
        ports: Vec::new(),
        ..slice("s", "web", &["10.0.0.1"])
    })]);
    assert!(
        world.diagnostics()[0].contains("has a port named \"http\""),
        "{:?}",
        world.diagnostics()
    );
    world.apply([Object::EndpointSlice(slice("s", "web", &["10.0.0.1"]))]);
    assert_eq!(unavailable(&world), None);
    assert!(world.compiled.report.is_empty());

    world.delete(Kind::Ingress, "a", "one");
    assert!(
        world.compiled.snapshot.clusters.0.is_empty(),
        "unused clusters are removed"
    );
}

#[test]
fn backends_of_other_classes_are_ignored() {
    let world = World::new([ingress("foreign")
        .class("other")
        .path("a.test", "/", "web")
        .object()]);
    assert!(world.compiled.snapshot.clusters.0.is_empty());
    assert_eq!(
        world.reasons(),
        [("IngressClassNotFound", "foreign".into())]
    );
}

#[test]
fn diagnostics_about_the_same_backend_are_limited() {
    let world = World::new((0..300).map(|number| {
        let name = format!("i{number}");
        ingress(&name)
            .path(&format!("{name}.test"), "/", "gone")
            .object()
    }));
    assert_eq!(world.diagnostics().len(), 100);
}

#[test]
fn external_names_are_validated_in_a_cluster() {
    let objects = |target: &str| {
        [
            ingress("one")
                .class("portcullis")
                .path("a.test", "/", "web")
                .object(),
            external("web", target),
        ]
    };
    assert_eq!(
        World::in_cluster(objects("api.example.com")).endpoints("a/web:80"),
        ["api.example.com:8080"]
    );
    assert_eq!(
        World::new(objects("localhost")).endpoints("a/web:80"),
        ["localhost:8080"]
    );
    let refused = World::in_cluster(objects("localhost"));
    assert_eq!(refused.endpoints("a/web:80"), [""; 0]);
    assert_eq!(refused.reasons(), [("ExternalNameRefused", "one".into())]);

    let bare = |port| {
        let kind = ServiceKind::ExternalName("api.example.com".into());
        let web = Object::Service(Service {
            kind,
            ports: Vec::new(),
            ..service("web")
        });
        world_with_port(port, [web])
    };
    assert_eq!(
        bare(number(443)).endpoints("a/web:443"),
        ["api.example.com:443"]
    );
    assert_eq!(
        bare(name("https")).reasons(),
        [("ServicePortNotFound", "one".into())]
    );
}

#[test]
fn local_addresses_in_slices_are_rejected_in_a_cluster() {
    let objects = || {
        [
            ingress("one")
                .class("portcullis")
                .path("a.test", "/", "web")
                .object(),
            Object::Service(service("web")),
            Object::EndpointSlice(slice(
                "s",
                "web",
                &["127.0.0.1", "169.254.169.254", "10.0.0.1"],
            )),
        ]
    };
    assert_eq!(
        World::in_cluster(objects()).endpoints("a/web:80"),
        ["10.0.0.1:8080"]
    );
    assert_eq!(World::new(objects()).endpoints("a/web:80").len(), 3);
}

#[test]
fn unchanged_endpoints_keep_their_arc() {
    let mut world = world_with_port(
        number(80),
        [
            Object::Service(service("web")),
            Object::EndpointSlice(slice("s", "web", &["10.0.0.1", "10.0.0.2"])),
        ],
    );
    let cluster = |world: &World| {
        world
            .compiled
            .snapshot
            .clusters
            .0
            .values()
            .next()
            .unwrap()
            .clone()
    };
    let before = cluster(&world);
    world.apply([Object::Service(service("web"))]);
    assert!(Arc::ptr_eq(&before, &cluster(&world)), "nothing changed");
    world.apply([Object::EndpointSlice(slice(
        "s",
        "web",
        &["10.0.0.2", "10.0.0.3"],
    ))]);
    let after = cluster(&world);
    assert!(Arc::ptr_eq(&before.key, &after.key));
    assert!(Arc::ptr_eq(&before.endpoints[1], &after.endpoints[0]));
}

#[test]
fn unchanged_endpoints_keep_their_health() {
    let slice = |addresses: &[&str]| Object::EndpointSlice(slice("web-1", "web", addresses));
    let mut world = world_with_port(
        number(80),
        [
            Object::Service(service("web")),
            slice(&["10.0.0.1", "10.0.0.2"]),
        ],
    );
    let cluster = |world: &World| {
        world
            .compiled
            .snapshot
            .clusters
            .0
            .values()
            .next()
            .unwrap()
            .clone()
    };
    let failing = |world: &World| -> Vec<_> {
        cluster(world)
            .failing()
            .map(|(endpoint, _)| endpoint.to_string())
            .collect()
    };
    let before = cluster(&world);
    assert!(before.health(1).unwrap().check_failed(Timestamp::EPOCH));
    before.failures.add_one();
    world.apply([slice(&["10.0.0.0", "10.0.0.2"])]);
    assert_eq!(failing(&world), ["10.0.0.2:8080"]);
    // Requests that the previous cluster still serves update the same health state.
    assert!(before.health(1).unwrap().check_passed());
    assert_eq!(
        (failing(&world), cluster(&world).failures.get()),
        (vec![], 1)
    );
}

fn balancing(world: &World) -> Balancing {
    world
        .compiled
        .snapshot
        .clusters
        .0
        .values()
        .next()
        .unwrap()
        .balancing
        .clone()
}

#[test]
fn zone_hints_are_followed_if_all_ready_endpoints_have_some() {
    // The state of each endpoint, and its zones.
    let hinted = |endpoints: &[(&str, &[&str])]| {
        let endpoints = endpoints.iter().zip(1..).map(|((state, zones), host)| {
            let mut listed = endpoint(
                &format!("10.0.0.{host}"),
                *state == "ready",
                true,
                *state == "ends",
            );
            listed.zones = zones.iter().map(ToString::to_string).collect();
            listed
        });
        Object::EndpointSlice(EndpointSlice {
            endpoints: endpoints.collect(),
            ..slice("web-1", "web", &[])
        })
    };
    let followed = |zone: &str, local: &[usize]| {
        Some(ZoneHints::Followed {
            zone: zone.into(),
            local: local.into(),
        })
    };
    let both = hinted(&[("ready", &["a"]), ("ready", &["b"])]);
    let mut world = world_with_port(number(80), [Object::Service(service("web")), both]);
    assert_eq!(balancing(&world).hints, None);
    let enabled = Settings {
        enable_topology_aware_routing: true,
        ..Settings::default()
    };
    world.set(enabled.clone());
    assert_eq!(balancing(&world).hints, Some(ZoneHints::UnknownZone));
    world.store.set_zone_of_node("b".into());
    world.compile();
    assert_eq!(balancing(&world).hints, followed("b", &[1]));
    world.set(Settings {
        zone: Some("a".into()),
        ..enabled
    });
    for (slice, expected) in [
        (
            hinted(&[("ready", &["a"]), ("ready", &["b"]), ("ready", &["c", "a"])]),
            followed("a", &[0, 2]),
        ),
        (
            hinted(&[("starts", &[]), ("ready", &["b"]), ("ready", &["a"])]),
            followed("a", &[1]),
        ),
        (
            hinted(&[("ready", &["a"]), ("ready", &[])]),
            Some(ZoneHints::Incomplete),
        ),
        (
            hinted(&[("starts", &["a"]), ("ready", &["b"])]),
            Some(ZoneHints::NoneFor { zone: "a".into() }),
        ),
        (hinted(&[("ends", &["a"]), ("ends", &["b"])]), None),
        (hinted(&[("ready", &[]), ("ready", &[])]), None),
    ] {
        world.apply([slice]);
        assert_eq!(balancing(&world).hints, expected);
    }
}

#[test]
fn annotations_of_a_service_configure_ejection_and_slow_start() {
    let annotated = |ejects: &str, slow_start: &str| {
        let mut service = service("web");
        let annotations = [
            ("portcullis.dev/eject-endpoints", ejects),
            ("portcullis.dev/slow-start", slow_start),
        ];
        service
            .metadata
            .annotations
            .extend(annotations.map(|(key, value)| (key.into(), value.into())));
        Object::Service(service)
    };
    let slice = |addresses: &[&str]| Object::EndpointSlice(slice("web-1", "web", addresses));
    let starting = |world: &World| -> Vec<_> {
        world
            .compiled
            .snapshot
            .clusters
            .0
            .values()
            .flat_map(|cluster| cluster.starting())
            .collect()
    };
    let mut world = world_with_port(number(80), [annotated("false", "30"), slice(&["10.0.0.2"])]);
    assert_eq!(
        balancing(&world),
        Balancing {
            slow_start: Some(Duration::from_secs(30)),
            ..Balancing::default()
        }
    );
    world.apply([slice(&["10.0.0.1", "10.0.0.2"])]);
    assert_eq!((starting(&world), world.reasons().len()), (vec![0], 0));
    world.apply([annotated("no", "30s")]);
    assert_eq!(
        balancing(&world),
        Balancing {
            ejects: true,
            ..Balancing::default()
        }
    );
    assert_eq!((starting(&world), world.reasons().len()), (vec![], 2));
    world.set(Settings {
        eject_endpoints: false,
        ..Settings::default()
    });
    assert!(!balancing(&world).ejects);
}

#[test]
fn annotations_of_a_service_configure_health_checks() {
    const PATH: &str = "portcullis.dev/health-check-path";
    let checked = |path: &str, app_protocol: Option<&str>| {
        let mut service = service("web");
        service
            .metadata
            .annotations
            .insert(PATH.into(), path.into());
        service.ports[0].app_protocol = app_protocol.map(Into::into);
        Object::Service(service)
    };
    let ingress = |protocol: &str| {
        let backend = IngressBackend::Service {
            name: "web".into(),
            port: number(80),
        };
        let ingress =
            ingress("one")
                .class("portcullis")
                .path_of(PathType::Prefix, "a.test", "/", backend);
        ingress
            .annotation("portcullis.dev/backend-protocol", protocol)
            .object()
    };
    let slice = || Object::EndpointSlice(slice("web-1", "web", &["10.0.0.1"]));
    let check = |world: &World| {
        let cluster = world.compiled.snapshot.clusters.0.values().next().unwrap();
        cluster
            .check
            .as_ref()
            .map(|check| (check.path.to_string(), check.tls))
    };
    let mut world = World::new([ingress("HTTP"), checked("/a", None), slice()]);
    assert_eq!(check(&world), Some(("/a".into(), false)));
    world.apply([checked("/b", Some("https"))]);
    assert_eq!(check(&world), Some(("/b".into(), true)));
    world.apply([checked("/b", None), ingress("HTTPS")]);
    assert_eq!(check(&world), Some(("/b".into(), false)));
    world.apply([ingress("GRPC")]);
    assert_eq!(
        (check(&world), world.reasons()),
        (None, vec![("UnsupportedAnnotation", "web".into())])
    );
    world.apply([ingress("HTTP"), Object::Service(service("web"))]);
    assert_eq!((check(&world), world.diagnostics()), (None, vec![]));
    let world = World::in_cluster([ingress("HTTP"), checked("/a", None), slice()]);
    assert_eq!(
        (check(&world), world.reasons()),
        (None, vec![("UnsupportedAnnotation", "web".into())])
    );

    let mut outside = checked("/a", None);
    if let Object::Service(service) = &mut outside {
        service.selects_pods = false;
    }
    let world = World::in_cluster([ingress("HTTP"), outside, slice()]);
    assert_eq!(
        (check(&world), world.reasons()),
        (Some(("/a".into(), false)), vec![])
    );
}

#[test]
fn the_last_diagnostic_mentions_the_number_of_hidden_ones() {
    let ingresses = (0..500).map(|number| {
        let backend = IngressBackend::Service {
            name: "web".into(),
            port: name("http"),
        };
        ingress(&format!("i{number:03}"))
            .path_of(PathType::Prefix, "a.test", "/", backend)
            .object()
    });
    let world = World::new(ingresses);
    let diagnostics: Vec<_> = world
        .diagnostics()
        .into_iter()
        .filter(|it| it.contains("ServiceNotFound"))
        .collect();
    assert_eq!(diagnostics.len(), 100);
    assert!(
        diagnostics[99].contains("400 more objects are affected."),
        "{}",
        diagnostics[99]
    );
    assert_eq!(
        diagnostics
            .iter()
            .filter(|it| it.contains(" more "))
            .count(),
        1
    );
}

#[test]
fn the_default_backend_of_the_settings_needs_no_rule() {
    let pages = ObjectName::new("a", "pages");
    let settings = Settings {
        default_backend_service: Some(pages.clone()),
        ..Settings::default()
    };
    let mut world = World::with(settings, []);
    let missing = "Service \"pages\" does not exist";
    assert!(
        world
            .diagnostics()
            .iter()
            .any(|found| found.contains(missing)),
        "{:?}",
        world.diagnostics()
    );

    world.store.set_backends_of_settings(
        crate::backends_of_settings(&world.settings)
            .map(|(_, key)| key)
            .collect(),
    );
    world.store.apply(Event::Apply(Object::EndpointSlice(slice(
        "pages-1",
        "pages",
        &["10.0.0.1"],
    ))));
    assert!(
        !world.store.take_changes().is_empty(),
        "its endpoints count"
    );
    world.apply([Object::Service(service("pages"))]);
    assert_eq!(
        (world.endpoints("a/pages"), world.diagnostics()),
        (vec!["10.0.0.1:8080".into()], Vec::new())
    );
    let (_, route) = world.compiled.snapshot.default_route(None).unwrap();
    assert!(matches!(&route.action, RouteAction::Forward(key) if key.service == pages));

    world.set(Settings::default());
    assert!(world.compiled.snapshot.default_route(None).is_none());
    assert!(world.compiled.snapshot.clusters.0.is_empty());
}

#[test]
fn a_backend_of_a_waypoint_has_a_newest_version() {
    let settings = Settings {
        hbone_port: Some(15008),
        ..Settings::default()
    };
    let mut web = service("web");
    let mut world = World::with(settings, [Object::Service(web.clone())]);
    let key = world
        .compiled
        .snapshot
        .mesh_services
        .clusters()
        .next()
        .unwrap()
        .key
        .clone();
    web.ports[0].name = Some("other".into());
    world.apply([Object::Service(web)]);
    let snapshot = &world.compiled.snapshot;
    assert!(snapshot.newest_cluster(&key).is_some());
    assert!(snapshot.newest_cluster(&Arc::new((*key).clone())).is_none());
}
