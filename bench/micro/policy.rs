//! Evaluating policies. The goal is less than 1 µs for 100 policies in the worst case: all apply to the workload, and
//! only the last one matches.

use std::hint::black_box;
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use criterion::{Criterion, criterion_group, criterion_main};
use portcullis_base::document::Element;
use portcullis_snapshot::mesh::policies::{ConnectionAttributes, MeshPolicy, WorkloadPolicies};
use portcullis_store::objects::policy_document;
use portcullis_tls::spiffe::SpiffeId;
use serde::Deserialize;
use serde_json::{Value, json};

fn policy(action: &str, at: usize) -> Arc<MeshPolicy> {
    let peers = json!([
        {"principals": [{"exact": format!("cluster.local/ns/app/sa/web-{at}")}]},
        {"namespaces": [{"prefix": format!("team-{at}-")}]},
    ]);
    with_rules(
        action,
        json!([{"matches": [{"destinationPorts": [80, 8080]}]}, {"matches": peers}]),
    )
}

fn block(at: u8) -> Arc<MeshPolicy> {
    let address = base64::prelude::BASE64_STANDARD.encode([192, 168, at, 0]);
    with_rules(
        "DENY",
        json!([{"matches": [{"sourceIps": [{"address": address, "length": 24}]}]}]),
    )
}

fn with_rules(action: &str, rules: Value) -> Arc<MeshPolicy> {
    let document = json!({"name": "policy", "action": action, "groups": [{"rules": rules}]});
    let document = Element::deserialize(&document).expect("any JSON");
    Arc::new(policy_document::decode(&document).expect("a document that reads"))
}

fn decide(c: &mut Criterion) {
    let peer = SpiffeId::new("cluster.local", "app", "web-99").expect("an identity");
    let address: IpAddr = [10, 0, 0, 5].into();
    let connection = ConnectionAttributes {
        principal: Some(&peer),
        source: address,
        destination: address,
        port: 8080,
    };
    let workloads = [
        ("no policy", WorkloadPolicies::default()),
        ("1 ALLOW", WorkloadPolicies::new([policy("ALLOW", 99)])),
        (
            "100 ALLOW",
            WorkloadPolicies::new((0..100).map(|at| policy("ALLOW", at))),
        ),
        (
            "100 address blocks",
            WorkloadPolicies::new((0..100).map(block)),
        ),
        ("50 DENY, 50 ALLOW", {
            let deny = (0..50).map(|at| policy("DENY", at));
            WorkloadPolicies::new(deny.chain((50..100).map(|at| policy("ALLOW", at))))
        }),
    ];
    for (name, workload) in &workloads {
        assert!(workload.decide(&connection).allowed);
        c.bench_function(&format!("decide/{name}"), |b| {
            b.iter(|| workload.decide(black_box(&connection)).allowed)
        });
    }
}

criterion_group!(benches, decide);
criterion_main!(benches);
