//! Routes that accept the cluster's ServiceAccount tokens.

use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use serde_json::{Value, json};

use super::backend::Backend;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::rights::{apply_edited_rbac, kubeconfig};

const NAMESPACE: &str = "robots";

fn ingress(name: &str, audience: &str) -> Value {
    let annotations = json!({
        "kubernetes.io/ingress.class": "portcullis", "portcullis.dev/jwt-issuer": "cluster",
        "portcullis.dev/jwt-audiences": audience,
        "portcullis.dev/jwt-required-claims": "kubernetes.io.serviceaccount.name = deploy",
    });
    let path = json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"name": "http"}}}});
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"namespace": NAMESPACE, "name": name, "annotations": annotations},
        "spec": {"rules": [{"host": format!("{name}.robots.example"), "http": {"paths": [path]}}]},
    })
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn token_needs_its_own_audience_and_the_setting() {
    let plane = ControlPlane::shared();
    plane.namespace(NAMESPACE);
    apply_edited_rbac(plane, NAMESPACE, |_| {});
    plane.apply(&Backend::start("robots").manifest(NAMESPACE, "web"));
    let document: Value =
        serde_json::from_str(&plane.get_raw("/.well-known/openid-configuration").unwrap()).unwrap();
    for (name, audience) in [
        ("own", "orders"),
        ("api", document["issuer"].as_str().unwrap()),
        ("any", "*"),
    ] {
        plane.create(&ingress(name, audience));
    }
    let [deploy, other] = ["deploy", "other"].map(|account| {
        plane.account(NAMESPACE, account);
        plane
            .kubectl(&[
                "create",
                "token",
                account,
                "-n",
                NAMESPACE,
                "--audience",
                "orders",
            ])
            .trim()
            .to_owned()
    });
    let for_api = plane.token(NAMESPACE, "deploy");
    let status = |gateway: &Gateway, name: &str, token: &str| {
        let head = format!(
            "GET / HTTP/1.1\r\nHost: {name}.robots.example\r\nAuthorization: Bearer {token}\r\n\r\n"
        );
        Client::plain(gateway.http_address()).ask(head).status
    };

    let kubeconfig = kubeconfig(plane, NAMESPACE);
    let settings = plane.path().join("robots.yaml");
    std::fs::write(&settings, "accept-service-account-tokens: true").unwrap();
    let gateway = Gateway::start_in(
        &kubeconfig,
        NAMESPACE,
        &["--settings", settings.to_str().unwrap()],
    );
    eventually("the route", || status(&gateway, "own", &deploy) == 200);
    assert_eq!(
        [&other, &for_api].map(|token| status(&gateway, "own", token)),
        [403, 401]
    );
    assert_eq!(
        ["api", "any"].map(|name| status(&gateway, name, &for_api)),
        [503, 503]
    );
    assert_eq!(
        status(
            &Gateway::start_in(&kubeconfig, NAMESPACE, &[]),
            "own",
            &deploy
        ),
        503
    );
}
