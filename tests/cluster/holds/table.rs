//! The gate's test matrix in a cluster: every certificate source with every bad replacement, after
//! a scale-up, a rollout, the loss of all pods and a rollback. The replicas have the chart's
//! permissions, and a verifying client checks the result.

use std::path::Path;

use portcullis_base::clock::now;
use portcullis_base::pem;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::{DAY, stored, until_fallbacks, until_no_key_is_stored, write_secret};
use crate::backend::Backend;
use crate::control_plane::ControlPlane;
use crate::gateway::Gateway;
use crate::gateway_api::{HTTP_KINDS, object, private_plane};
use crate::rights::kubeconfig;
use crate::secrets::ingress;

/// Each entry is a Secret's name and, with `.example` appended, its host.
const SOURCES: [&str; 4] = ["ingress", "listener", "listenerset", "default"];
const FLAGS: [&str; 2] = [
    "--configmap=portcullis/portcullis",
    "--default-ssl-certificate=default/default",
];

type Pairs = [PemPair; 4];
type Renewal<'a> = &'a dyn Fn(&[&str]) -> PemPair;

fn sites() -> String {
    let listener = |name| {
        format!(
            "listeners: [{{name: tls, hostname: {name}.example, port: 443, protocol: HTTPS, tls: {{certificateRefs: [{{name: {name}}}]}}}}]"
        )
    };
    let gateway = format!(
        "gatewayClassName: portcullis, allowedListeners: {{namespaces: {{from: Same}}}}, {}",
        listener("listener")
    );
    let set = format!("parentRef: {{name: edge}}, {}", listener("listenerset"));
    let route = "parentRefs: [{name: edge}, {kind: ListenerSet, name: set}], rules: [{backendRefs: [{name: web, port: 80}]}]";

    [
        ingress("default", "own", "ingress.example", "ingress"),
        "---".to_owned() + &ingress("default", "plain", "default.example", "''"),
        object("Gateway", "edge", &gateway),
        object("ListenerSet", "set", &set),
        object("HTTPRoute", "web", route),
    ]
    .concat()
}

fn renew(plane: &ControlPlane, renewal: Renewal<'_>) -> Pairs {
    SOURCES.map(|source| {
        let pair = renewal(&[&format!("{source}.example")]);
        write_secret(plane, "default", source, &pair);
        pair
    })
}

fn check(replica: &Gateway, root: &Authority, pairs: &Pairs) -> Result<(), String> {
    for (source, pair) in SOURCES.iter().zip(pairs) {
        let answer = replica
            .https_trusting(root.der(), &format!("{source}.example"))
            .map_err(|error| format!("{source}: {error}"))?;
        if answer.certificate != pem::certificates(pair.leaf_pem.as_bytes()).unwrap().pop() {
            return Err(format!("{source}: another certificate"));
        }
    }
    Ok(())
}

fn start(kubeconfig: &Path) -> Gateway {
    Gateway::start_with_variables(kubeconfig, &[("POD_NAMESPACE", "portcullis")], &FLAGS)
}

/// Replaces `first` in every way, and returns the last replica. Each must serve `expected` from its
/// first handshake on.
fn through_replacements(
    mut first: Gateway,
    kubeconfig: &Path,
    root: &Authority,
    expected: &Pairs,
    case: &str,
) -> Gateway {
    until_fallbacks(&first, SOURCES.len(), true);
    assert_eq!(check(&first, root, expected), Ok(()), "{case}");

    let mut second = start(kubeconfig);
    assert_eq!(
        check(&second, root, expected),
        Ok(()),
        "{case}, after a scale-up"
    );

    first.end();
    let mut third = start(kubeconfig);
    second.end();
    assert_eq!(
        check(&third, root, expected),
        Ok(()),
        "{case}, after a rollout"
    );

    third.crash();
    let last = start(kubeconfig);
    assert_eq!(
        check(&last, root, expected),
        Ok(()),
        "{case}, after the loss of all pods"
    );
    until_fallbacks(&last, SOURCES.len(), true);
    last
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn every_replica_serves_the_good_certificate() {
    let plane = private_plane(
        &[HTTP_KINDS, &["listenersets"]].concat(),
        "strict-renewals: 'true'",
    );
    plane.apply(&Backend::start("web").manifest("default", "web"));
    plane.apply(&sites());
    let kubeconfig = kubeconfig(&plane, "portcullis");

    let root = Authority::with_public_name();
    let issuer = root.intermediate("R13");
    let later = root.intermediate("Root YR").intermediate("YR1");
    let good: Renewal<'_> = &|host| issuer.leaf(host).logged().issue();
    let cases: [(&str, Renewal<'_>); 10] = [
        ("expired", &|host| {
            issuer
                .leaf(host)
                .valid(now() - 9 * DAY, now() - DAY)
                .issue()
        }),
        ("not yet valid", &|host| {
            issuer
                .leaf(host)
                .valid(now() + DAY, now() + 9 * DAY)
                .issue()
        }),
        ("another name", &|_| issuer.leaf(&["other.example"]).issue()),
        ("another key", &|host| PemPair {
            key_pem: good(host).key_pem,
            ..good(host)
        }),
        ("not for servers", &|host| {
            issuer.leaf(host).only_for_clients().issue()
        }),
        ("staging", &|host| {
            Authority::new("(STAGING) root").leaf(host).issue()
        }),
        ("temporary", &|host| {
            Authority::new("cert-manager.local").leaf(host).issue()
        }),
        ("no intermediate", &|host| {
            later.leaf(host).logged().issue().without_chain()
        }),
        ("one of two intermediates", &|host| PemPair {
            chain_pem: later.pem(),
            ..later.leaf(host).logged().issue()
        }),
        ("another root, strictly", &|host| {
            Authority::new("other")
                .intermediate("new")
                .leaf(host)
                .issue()
        }),
    ];

    let mut served = renew(&plane, good);
    let mut replica = start(&kubeconfig);
    for (case, renewal) in cases {
        renew(&plane, renewal);
        replica = through_replacements(replica, &kubeconfig, &root, &served, case);

        served = renew(&plane, good);
        eventually(case, || check(&replica, &root, &served));
        until_no_key_is_stored(&plane, "portcullis");
    }

    let bare = renew(&plane, &|host| good(host).without_chain());
    let _last = through_replacements(replica, &kubeconfig, &root, &bare, "a completed chain");
    assert!(!stored(&plane, "portcullis").contains("PRIVATE KEY"));
}
