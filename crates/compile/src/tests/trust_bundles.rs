//! ClusterTrustBundles in `caCertificateRefs`.

use portcullis_certs::testing::certificates::Authority;
use serde_json::{Value, json};

use super::gateway_owners::{answer, document, gateway, route, with, world};
use super::workloads::decode;
use super::*;

const NAME: &str = "example.com:backends:roots";

fn bundle(certificates: Value) -> Object {
    let bundle = document(
        Kind::ClusterTrustBundle,
        "",
        0,
        json!({ "trustBundle": certificates }),
    );
    decode(&with(bundle, "metadata/name", NAME.into()))
}

fn policy(reference: Value) -> Object {
    let validation = json!({ "hostname": "web", "caCertificateRefs": [reference] });
    let spec = json!({ "targetRefs": [{ "name": "web" }], "validation": validation });
    decode(&document(Kind::BackendTlsPolicy, "a", 1, spec))
}

#[test]
fn a_backend_tls_policy_follows_its_bundle() {
    let reference =
        json!({ "group": "certificates.k8s.io", "kind": "ClusterTrustBundle", "name": NAME });
    let valid = bundle(Authority::new("backends").pem().into());
    let mut world = world([gateway("a", 1, None), route("a", 1, "a", "/")]);
    for (change, expected) in [
        (policy(reference.clone()), "500"),
        (valid.clone(), "a"),
        (bundle(Value::Null), "500"),
        (valid, "a"),
        (policy(with(reference.clone(), "group", "".into())), "500"),
        (
            policy(with(reference.clone(), "namespace", "a".into())),
            "500",
        ),
        (policy(reference), "a"),
    ] {
        world.apply([change.clone()]);
        assert_eq!(answer(&world, "www.shop.test", "/"), expected, "{change:?}");
    }
    world.delete(Kind::ClusterTrustBundle, "", NAME);
    assert_eq!(answer(&world, "www.shop.test", "/"), "500");
}
