//! Compiling pods and policies into workloads.

use std::sync::Arc;

use portcullis_snapshot::mesh::workloads::DestinationWorkload;
use portcullis_store::objects::{Diagnostics, Element};
use portcullis_tls::mesh::{ChainStatus, MeshClient};
use rustls_pki_types::pem::PemObject;
use serde_json::{Value, json};

use super::objects::{IngressBuilder, ingress, service, slice};
use super::*;

pub(super) fn decode(value: &Value) -> Object {
    let element: Element<'_> = serde::Deserialize::deserialize(value).unwrap();
    let text = |field: &str| value[field].as_str().unwrap();
    match Object::decode(
        text("apiVersion"),
        text("kind"),
        &element,
        &mut Diagnostics::new(),
    )
    .sound()
    {
        Some(object) => object,
        _ => panic!("no object: {value}"),
    }
}

fn pod(name: &str, app: &str, address: &str) -> Object {
    decode(&json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "a", "labels": {"app": app}},
        "spec": {"serviceAccountName": app},
        "status": {"podIP": address, "podIPs": [{"ip": address}]},
    }))
}

fn strict(name: &str, spec: Value) -> Object {
    decode(&json!({
        "apiVersion": "security.istio.io/v1", "kind": "PeerAuthentication",
        "metadata": {"name": name, "namespace": "a"}, "spec": spec,
    }))
}

fn at<'a>(world: &'a World, address: &str) -> &'a [DestinationWorkload] {
    world
        .compiled
        .snapshot
        .workloads
        .at(address.parse().unwrap(), "a")
}

fn names(world: &World, address: &str) -> Vec<String> {
    let policies = at(world, address)
        .iter()
        .flat_map(|workload| workload.policies.policies());
    policies.map(|policy| policy.name.to_string()).collect()
}

const STATIC: &str = "istio-system/istio_converted_static_strict";

#[test]
fn policies_select_pods_by_labels() {
    let mut world = World::new([
        pod("one", "web", "10.0.0.1"),
        pod("two", "web", "10.0.0.2"),
        pod("db", "db", "10.0.0.3"),
        strict(
            "p",
            json!({"selector": {"matchLabels": {"app": "web"}}, "mtls": {"mode": "STRICT"}}),
        ),
    ]);
    assert_eq!(names(&world, "10.0.0.1"), [STATIC]);
    assert!(Arc::ptr_eq(
        &at(&world, "10.0.0.1")[0].policies,
        &at(&world, "10.0.0.2")[0].policies
    ));
    assert!(names(&world, "10.0.0.3").is_empty());
    assert!(names(&world, "10.9.9.9").is_empty());
    let principal = at(&world, "10.0.0.3")[0].principal.clone().unwrap();
    assert_eq!(principal.principal(), "cluster.local/ns/a/sa/db");

    // Only the labels of this pod determine its policies.
    let kept = at(&world, "10.0.0.1")[0].policies.clone();
    world.apply([pod("two", "db", "10.0.0.2")]);
    assert!(names(&world, "10.0.0.2").is_empty());
    assert!(Arc::ptr_eq(&kept, &at(&world, "10.0.0.1")[0].policies));

    world.delete(Kind::PeerAuthentication, "a", "p");
    assert!(names(&world, "10.0.0.1").is_empty());
    world.delete(Kind::Pod, "a", "one");
    assert!(at(&world, "10.0.0.1").is_empty());
}

#[test]
fn unrelated_policies_do_not_affect_workloads() {
    let mut world = World::new([
        pod("one", "web", "10.0.0.1"),
        strict(
            "p",
            json!({"selector": {"matchLabels": {"app": "web"}}, "mtls": {"mode": "STRICT"}}),
        ),
    ]);
    let before = at(&world, "10.0.0.1").as_ptr();
    world.apply([strict(
        "q",
        json!({"selector": {"matchLabels": {"app": "db"}}, "mtls": {"mode": "STRICT"}}),
    )]);
    assert_eq!(before, at(&world, "10.0.0.1").as_ptr());
}

#[test]
fn addresses_without_a_pod_have_the_policies_of_the_namespace() {
    let world = World::new([
        strict("p", json!({"mtls": {"mode": "STRICT"}})),
        strict(
            "open",
            json!({"selector": {"matchLabels": {"app": "open"}}, "mtls": {"mode": "PERMISSIVE"}}),
        ),
        pod("open", "open", "10.0.0.1"),
        pod("shared-1", "open", "10.0.0.2"),
        pod("shared-2", "web", "10.0.0.2"),
    ]);
    let plain = |address: &str| portcullis_snapshot::mesh::policies::ConnectionAttributes {
        principal: None,
        source: [192, 0, 2, 1].into(),
        destination: address.parse().unwrap(),
        port: 80,
    };
    let workloads = &world.compiled.snapshot.workloads;
    assert!(!workloads.decide("a", &plain("10.9.9.9"), None).allowed);
    assert!(workloads.decide("b", &plain("10.9.9.9"), None).allowed);
    assert!(workloads.decide("a", &plain("10.0.0.1"), None).allowed);
    assert!(
        workloads
            .decide("a", &plain("::ffff:10.0.0.1"), None)
            .allowed
    );
    assert!(!workloads.decide("a", &plain("10.0.0.2"), None).allowed);
}

#[test]
fn ports_of_node_proxies_are_denied() {
    let world = World::new([pod("one", "web", "10.0.0.1")]);
    let reason = |address: &str, port| {
        let (principal, source) = (None, [192, 0, 2, 1].into());
        let destination = address.parse().unwrap();
        let connection = portcullis_snapshot::mesh::policies::ConnectionAttributes {
            principal,
            source,
            destination,
            port,
        };
        world
            .compiled
            .snapshot
            .workloads
            .decide("a", &connection, None)
            .reason
            .label()
    };
    for port in [15001, 15006, 15008] {
        assert_eq!(reason("10.0.0.1", port), "node_proxy");
        assert_eq!(
            reason("10.9.9.9", port),
            "no_allow_policy",
            "there is no pod of the mesh"
        );
    }
    assert_eq!(reason("10.0.0.1", 15007), "no_allow_policy");
}

#[test]
fn an_invalid_version_keeps_the_last_good_policy() {
    let mut world = World::new([pod("one", "web", "10.0.0.1")]);
    world.apply([strict("p", json!({"mtls": {"mode": "STRICT"}}))]);
    for broken in [json!({"mtls": {"mode": "OFF"}}), json!({"selector": 5})] {
        world.apply([strict("p", broken)]);
        assert_eq!(names(&world, "10.0.0.1"), [STATIC]);
        assert_eq!(world.reasons(), [("LastGoodStays", "p".to_string())]);
    }
    world.apply([strict("p", json!({"mtls": {"mode": "PERMISSIVE"}}))]);
    assert!(names(&world, "10.0.0.1").is_empty());
    assert!(world.reasons().is_empty());
    // Without a last good policy, access is denied.
    world.apply([strict("new", json!({"mtls": {"mode": "OFF"}}))]);
    world.delete(Kind::PeerAuthentication, "a", "p");
    assert_eq!(names(&world, "10.0.0.1"), [STATIC]);
}

#[test]
fn an_address_has_an_identity_if_it_belongs_to_one_pod() {
    let mut world = World::new([pod("one", "web", "10.0.0.1")]);
    let only = |world: &World, address: &str| {
        let only = world
            .compiled
            .snapshot
            .workloads
            .only_at(address.parse().unwrap());
        only.map(|id| id.principal().to_owned())
    };
    assert_eq!(
        only(&world, "10.0.0.1").as_deref(),
        Some("cluster.local/ns/a/sa/web")
    );
    assert_eq!(only(&world, "10.9.9.9"), None);
    world.apply([pod("two", "db", "10.0.0.1")]);
    assert_eq!(only(&world, "10.0.0.1"), None);
}

#[test]
fn revocation_lists_of_the_mesh_ca_are_used() {
    let map = |name: &str, key: &str, text: &str| {
        decode(&json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": name, "namespace": "istio-system"},
            "data": {key: text},
        }))
    };
    let authority = portcullis_certs::testing::certificates::Authority::new("mesh");
    let settings = Settings {
        mesh_port: Some(0),
        ..Settings::default()
    };
    let mut world = World::with(
        settings,
        [map("istio-ca-root-cert", "root-cert.pem", &authority.pem())],
    );
    let revokes = |world: &World| {
        let pem = authority
            .leaf(&["web.test"])
            .serial(7)
            .for_clients()
            .issue()
            .leaf_pem;
        let leaf = rustls_pki_types::CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let id =
            portcullis_tls::spiffe::SpiffeId::parse("spiffe://cluster.local/ns/a/sa/b").unwrap();
        let trust = world.compiled.snapshot.trust.as_ref().unwrap();
        MeshClient::new(id, &[leaf]).chain_status(trust) == ChainStatus::Revoked
    };
    assert!(!revokes(&world));
    world.apply([map(
        "istio-ca-crl",
        "ca-crl.pem",
        &authority.revocation_list(&[7]),
    )]);
    assert!(revokes(&world));
    world.delete(Kind::ConfigMap, "istio-system", "istio-ca-crl");
    assert!(!revokes(&world));
}

#[test]
fn invalid_roots_keep_the_last_good_ones() {
    let roots = |pem: &str| {
        decode(&json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "istio-ca-root-cert", "namespace": "istio-system"},
            "data": {"root-cert.pem": pem},
        }))
    };
    let settings = Settings {
        mesh_port: Some(0),
        ..Settings::default()
    };
    let mut world = World::with(settings, []);
    assert!(world.compiled.snapshot.mesh.is_none());
    assert_eq!(world.reasons()[0].0, "TrustBundleNotFound");
    let authority = rcgen::CertifiedIssuer::self_signed(
        {
            let mut params = rcgen::CertificateParams::default();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params
        },
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
    .unwrap();
    world.apply([roots(&authority.pem())]);
    assert!(world.compiled.snapshot.mesh.is_some());
    assert!(world.reasons().is_empty());
    world.apply([roots("nothing")]);
    assert!(world.compiled.snapshot.mesh.is_some());
    assert_eq!(world.reasons()[0].0, "InvalidTrustBundle");
}

#[test]
fn services_are_indexed_by_cluster_ip() {
    let service = |name: &str, address: &str| {
        decode(&json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "a"},
            "spec": {"clusterIP": address, "ports": [{"port": 80}]},
        }))
    };
    let known = |world: &World, address: &str| {
        let at = world
            .compiled
            .snapshot
            .workloads
            .services
            .get(&address.parse::<std::net::IpAddr>().unwrap());
        at.map(|namespaces| {
            namespaces
                .iter()
                .map(|it| it.namespace.to_string())
                .collect::<Vec<_>>()
        })
    };
    let mut world = World::new([service("web", "10.96.0.1")]);
    assert_eq!(known(&world, "10.96.0.1"), Some(vec!["a".to_owned()]));
    world.apply([service("web", "10.96.0.2")]);
    assert_eq!(
        (
            known(&world, "10.96.0.1"),
            known(&world, "10.96.0.2").is_some()
        ),
        (None, true)
    );
}

fn public_hosts() -> Vec<Object> {
    let routes = ingress("i")
        .path("web.example", "/", "web")
        .path("db.example", "/", "db");
    let backends = [("web", "10.0.0.1"), ("db", "10.0.0.2")]
        .into_iter()
        .flat_map(|(name, address)| {
            [
                Object::Service(service(name)),
                Object::EndpointSlice(slice(name, name, &[address])),
                pod(name, name, address),
            ]
        });
    backends.chain([routes.object()]).collect()
}

#[test]
fn change_count_tracks_policies_and_pods_not_routes() {
    let mut world = World::new(public_hosts());
    let mut is_revised = |object| {
        let before = world.compiled.snapshot.workloads.change_count;
        world.apply([object]);
        world.compiled.snapshot.workloads.change_count != before
    };
    assert!(is_revised(strict(
        "p",
        json!({"selector": {"matchLabels": {"app": "web"}}, "mtls": {"mode": "STRICT"}})
    )));
    assert!(!is_revised(
        ingress("new").path("new.example", "/", "web").object()
    ));
    assert!(!is_revised(Object::EndpointSlice(slice(
        "web",
        "web",
        &["10.0.0.3"]
    ))));
    assert!(is_revised(pod("db", "web", "10.0.0.2")));
}

#[test]
fn there_are_no_workloads_without_pods_and_policies() {
    let mut world = World::new([strict("p", json!({"mtls": {"mode": "STRICT"}}))]);
    assert!(!world.compiled.snapshot.workloads.is_empty());
    world.delete(Kind::PeerAuthentication, "a", "p");
    assert!(world.compiled.snapshot.workloads.is_empty());
}

#[test]
fn a_terminating_pod_loses_its_address_only_to_a_newer_pod() {
    let created_in = |year: u32, is_terminating: bool, host_network: bool| {
        decode(&json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {
                "name": format!("of-{year}"), "namespace": "a",
                "creationTimestamp": format!("{year}-01-01T00:00:00Z"),
                "deletionTimestamp": is_terminating.then_some("2026-01-01T00:00:00Z"),
            },
            "spec": {"hostNetwork": host_network},
            "status": {"podIP": "10.0.0.1"},
        }))
    };

    for (live_since, host_network, expected) in [
        (2025, false, &["of-2025"][..]),
        (2023, false, &["of-2023", "of-2024"]),
        (2025, true, &["of-2024", "of-2025"]),
    ] {
        let mut world = World::new([created_in(2024, true, host_network)]);
        assert_eq!(at(&world, "10.0.0.1").len(), 1);

        world.apply([created_in(live_since, false, host_network)]);
        let pods: Vec<_> = at(&world, "10.0.0.1")
            .iter()
            .map(|workload| &*workload.pod.as_ref().unwrap().name)
            .collect();
        assert_eq!(pods, expected);
    }
}

#[test]
fn deleted_namespaces_are_forgotten_although_no_policy_changes() {
    let mut world = World::new([]);
    let mut resolved = Vec::new();
    for number in 0..300 {
        let namespace = format!("team-{number}");
        world.apply([decode(&json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "web", "namespace": namespace},
            "status": {"podIP": "10.0.0.1"},
        }))]);
        resolved.push(Arc::downgrade(&at(&world, "10.0.0.1")[0].policies));
        world.delete(Kind::Pod, &namespace, "web");
    }

    resolved.retain(|policies| policies.strong_count() > 0);
    assert!(resolved.len() < 100, "{} are left", resolved.len());
}
