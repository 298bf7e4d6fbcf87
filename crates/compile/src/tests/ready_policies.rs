//! Precompiled policies: scope, name conflicts, and the fallback for invalid or missing policies.

use portcullis_base::diagnostics::Severity;
use portcullis_snapshot::mesh::policies::{ConnectionAttributes, DecisionReason};
use portcullis_store::manifest::documents;
use portcullis_store::objects::{Diagnostics, ReadyPolicy};
use portcullis_tls::spiffe::SpiffeId;
use serde_json::json;

use super::workloads::decode;
use super::*;

/// Decodes objects as the directory source does.
fn manifest(yaml: &str) -> Vec<Object> {
    let elements = documents(yaml).filter_map(|document| document.content.ok());
    let objects = elements.filter_map(|element| {
        let diagnostics = &mut Diagnostics::new();
        if ReadyPolicy::is_meant(&element) {
            return ReadyPolicy::decode(&element, diagnostics);
        }
        let decoded = Object::decode(
            element.get_str("apiVersion")?,
            element.get_str("kind")?,
            &element,
            diagnostics,
        )
        .sound();
        let mut object = decoded?;
        if let Object::Pod(pod) = &mut object {
            pod.read_listed(&element, diagnostics);
        }
        Some(object)
    });
    objects.collect()
}

fn pod(name: &str, address: &str, lists: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, namespace: a, annotations: \
         {{portcullis.dev/authorization-policies: \"{lists}\"}}}}\nstatus: {{podIP: {address}}}\n"
    )
}

const PLAINTEXT: &str = "groups: [{rules: [{matches: [{notPrincipals: [{presence: {}}]}]}]}]";

fn ready(name: &str, scope: &str, rest: &str) -> String {
    format!("---\nname: {name}\nnamespace: a\nscope: {scope}\naction: DENY\n{rest}\n")
}

/// Returns the decisions for a connection to this address in this namespace, with and without an
/// identity.
fn decide(world: &World, address: &str, namespace: &str) -> [DecisionReason; 2] {
    let id = SpiffeId::parse("spiffe://cluster.local/ns/x/sa/y").unwrap();
    [None, Some(&id)].map(|principal| {
        let (source, destination) = ([192, 0, 2, 1].into(), address.parse().unwrap());
        let connection = ConnectionAttributes {
            principal,
            source,
            destination,
            port: 80,
        };
        world
            .compiled
            .snapshot
            .workloads
            .decide(namespace, &connection, None)
            .reason
    })
}

const OPEN: [DecisionReason; 2] = [DecisionReason::NoAllowPolicy; 2];
const STRICT: [DecisionReason; 2] = [DecisionReason::Denied, DecisionReason::NoAllowPolicy];

#[test]
fn compiled_policies_apply_by_scope_or_reference() {
    let pods = pod("lists", "10.0.0.1", "a/listed") + &pod("not", "10.0.0.2", "");
    let mut world = World::new(manifest(
        &(pods + &ready("listed", "WORKLOAD_SELECTOR", PLAINTEXT)),
    ));
    assert_eq!(decide(&world, "10.0.0.1", "a"), STRICT);
    for (address, namespace) in [("10.0.0.2", "a"), ("10.9.9.9", "a"), ("10.9.9.9", "b")] {
        assert_eq!(decide(&world, address, namespace), OPEN);
    }
    world.apply(manifest(&ready("listed", "NAMESPACE", PLAINTEXT)));
    for address in ["10.0.0.1", "10.0.0.2", "10.9.9.9"] {
        assert_eq!(decide(&world, address, "a"), STRICT, "{address}");
    }
    assert_eq!(decide(&world, "10.9.9.9", "b"), OPEN);
    assert!(
        world.diagnostics().is_empty(),
        "a policy that applies anyway may be listed: {:?}",
        world.diagnostics()
    );
    world.apply(manifest(&ready("listed", "GLOBAL", PLAINTEXT)));
    assert_eq!(decide(&world, "10.9.9.9", "b"), STRICT);
    world.delete(Kind::Authorization, "a", "listed");
    assert_eq!(decide(&world, "10.9.9.9", "b"), OPEN);
}

#[test]
fn references_to_missing_policies_deny() {
    let key = "converted_peer_authentication_p";
    let mut world = World::new(manifest(&pod("one", "10.0.0.1", &format!("a/{key}"))));
    assert_eq!(
        decide(&world, "10.0.0.1", "a"),
        [
            DecisionReason::DanglingStrict,
            DecisionReason::NoAllowPolicy
        ]
    );
    let diagnostic = world.compiled.report.all().next().unwrap().clone();
    assert_eq!(
        (diagnostic.severity, diagnostic.reason.as_str()),
        (Severity::Error, "PolicyNotFound")
    );
    assert_eq!(
        diagnostic.field,
        "metadata.annotations[portcullis.dev/authorization-policies]"
    );
    assert!(
        diagnostic
            .message()
            .contains("a/converted_peer_authentication_p"),
        "{diagnostic}"
    );
    let only_8080 = "groups: [{rules: [{matches: [{destinationPorts: [8080]}]}]}]";
    world.apply(manifest(&ready(key, "WORKLOAD_SELECTOR", only_8080)));
    assert_eq!(
        (decide(&world, "10.0.0.1", "a"), world.diagnostics().len()),
        (OPEN, 0)
    );
    world.delete(Kind::Authorization, "a", key);
    assert_eq!(
        decide(&world, "10.0.0.1", "a"),
        [
            DecisionReason::DanglingStrict,
            DecisionReason::NoAllowPolicy
        ]
    );

    // The intended effect is unknown for any other missing policy, an invalid key, or a policy of
    // other workloads.
    for lists in ["a/other", "b/elsewhere", "nothing", "a/b/c", "a/X", "*/*"] {
        let mut world = World::new(manifest(&pod("one", "10.0.0.1", lists)));
        world.apply(manifest(
            &ready("elsewhere", "NAMESPACE", PLAINTEXT).replace("namespace: a", "namespace: b"),
        ));
        assert_eq!(
            decide(&world, "10.0.0.1", "a"),
            [DecisionReason::DanglingPolicy; 2],
            "{lists}"
        );
        // Removing the list restores the previous decisions.
        world.apply(manifest(&pod("one", "10.0.0.1", "")));
        assert_eq!(decide(&world, "10.0.0.1", "a"), OPEN);
    }
    let number = pod("one", "10.0.0.1", "").replace("\"\"", "5");
    assert_eq!(
        decide(&World::new(manifest(&number)), "10.0.0.1", "a"),
        [DecisionReason::DanglingPolicy; 2]
    );
}

#[test]
fn compiled_policies_cannot_replace_those_of_objects() {
    let strict = "---\napiVersion: security.istio.io/v1\nkind: PeerAuthentication\n\
        metadata: {name: p, namespace: a}\nspec: {mtls: {mode: STRICT}}\n";
    let opens = "---\nname: istio_converted_static_strict\nnamespace: istio-system\nscope: WORKLOAD_SELECTOR\naction: DENY\n";
    let mut world = World::new(manifest(&(pod("one", "10.0.0.1", "") + strict)));
    world.apply(manifest(opens));
    assert_eq!(decide(&world, "10.0.0.1", "a"), STRICT);
    assert_eq!(
        world.reasons(),
        [("NameTaken", "istio_converted_static_strict".to_owned())]
    );
    world.delete(Kind::PeerAuthentication, "a", "p");
    assert!(world.diagnostics().is_empty());
}

#[test]
fn invalid_policies_keep_the_last_good_version_or_deny() {
    let pods = pod("lists", "10.0.0.1", "a/p") + &pod("not", "10.0.0.2", "");
    let mut world = World::new(manifest(
        &(pods.clone() + &ready("p", "WORKLOAD_SELECTOR", PLAINTEXT)),
    ));
    for broken in [
        ready("p", "WORKLOAD_SELECTOR", "groups: 5"),
        ready("p", "EVERYWHERE", PLAINTEXT),
        ready("p", "GLOBAL", "scop: 5"),
    ] {
        world.apply(manifest(&broken));
        assert_eq!(decide(&world, "10.0.0.1", "a"), STRICT);
        assert_eq!(decide(&world, "10.0.0.2", "a"), OPEN);
        assert_eq!(world.reasons(), [("LastGoodStays", "p".to_owned())]);
    }
    world.apply(manifest(&ready("p", "WORKLOAD_SELECTOR", "dryRun: true")));
    assert_eq!(
        (decide(&world, "10.0.0.1", "a"), world.diagnostics().len()),
        (OPEN, 0)
    );

    // Without a last good version, access is denied to workloads that are in its scope or reference
    // it.
    let at = |broken: &str| {
        let world = World::new(manifest(&(pods.clone() + broken)));
        [
            decide(&world, "10.0.0.1", "a"),
            decide(&world, "10.0.0.2", "a"),
            decide(&world, "10.9.9.9", "b"),
        ]
    };
    let (denied, dangling) = (
        [DecisionReason::Denied; 2],
        [DecisionReason::DanglingPolicy; 2],
    );
    assert_eq!(
        at(&ready("p", "WORKLOAD_SELECTOR", "groups: 5")),
        [denied, OPEN, OPEN]
    );
    assert_eq!(
        at(&ready("p", "NAMESPACE", "groups: 5")),
        [denied, denied, OPEN]
    );
    assert_eq!(
        at(&ready("p", "GLOBAL", "groups: 5")),
        [denied, denied, denied]
    );
    assert_eq!(
        at(&ready("p", "NAMESPACE", "groups: 5\ndryRun: true")),
        [OPEN, OPEN, OPEN]
    );
    assert_eq!(
        at(&ready("p", "EVERYWHERE", PLAINTEXT)),
        [dangling, OPEN, OPEN]
    );
    let misspelt = ready("p", "NAMESPACE", PLAINTEXT).replace("scope", "scop");
    assert_eq!(
        at(&misspelt),
        [dangling, OPEN, OPEN],
        "it may apply to any workload"
    );
}

#[test]
fn pods_in_a_cluster_cannot_refer_to_policies() {
    let annotations = json!({"portcullis.dev/authorization-policies": "a/nothing"});
    let pod = decode(&json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "one", "namespace": "a", "annotations": annotations},
        "status": {"podIP": "10.0.0.1"},
    }));
    let world = World::in_cluster([pod]);
    assert_eq!(
        (decide(&world, "10.0.0.1", "a"), world.diagnostics().len()),
        (OPEN, 0)
    );
}
