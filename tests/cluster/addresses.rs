//! Tenant-supplied names that resolve to the gateway's own machine.

use std::fs;
use std::net::TcpListener;

use portcullis_testing::tcp::TcpBackend;

use super::control_plane::ControlPlane;
use super::gateway::Gateway;

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn own_hostname_is_refused_when_connecting() {
    let plane = ControlPlane::shared();
    // Unlike `localhost`, this name is only recognized as local once it is resolved.
    let name = fs::read_to_string("/proc/sys/kernel/hostname")
        .unwrap()
        .trim()
        .to_lowercase();
    let server = TcpBackend::serve(TcpListener::bind((&*name, 0)).unwrap(), drop);
    let port = server.address.port();
    let ingress = |host: &str, annotations: &str| {
        format!(
            "---\n{{apiVersion: networking.k8s.io/v1, kind: Ingress,
              metadata: {{namespace: addresses, name: {host}, annotations: {{{annotations}}}}},
              spec: {{ingressClassName: portcullis, rules: [{{host: {host}.example, http: {{paths: [{{path: /,
                pathType: Prefix, backend: {{service: {{name: own, port: {{number: {port}}}}}}}}}]}}}}]}}}}\n"
        )
    };
    plane.namespace("addresses");
    plane.apply(&format!(
        "---\n{{apiVersion: v1, kind: Service, metadata: {{namespace: addresses, name: own}},
          spec: {{type: ExternalName, externalName: {name}}}}}\n{}{}",
        ingress(
            "plain",
            &format!("portcullis.dev/mirror-target: 'http://{name}:{port}/'")
        ),
        ingress(
            "login",
            &format!("portcullis.dev/auth-url: 'http://{name}:{port}/'")
        ),
    ));
    let gateway = Gateway::start_in(&plane.kubeconfig(), "addresses", &[]);
    let answer = gateway.http("plain.example").unwrap();
    assert!(
        answer.status == 502 && answer.body.contains("upstream_address_refused"),
        "{answer:?}"
    );
    assert_eq!(gateway.http("login.example").unwrap().status, 500);
    assert_eq!(server.accepted(), 0);
    drop(gateway);

    // The settings belong to the operator.
    let settings = plane.path().join("addresses.yaml");
    fs::write(&settings, format!("global-auth-url: http://{name}:{port}/")).unwrap();
    let arguments = [
        "--watch-namespace=addresses",
        "--settings",
        settings.to_str().unwrap(),
    ];
    let gateway = Gateway::start(&plane.kubeconfig(), &arguments);
    assert_eq!(gateway.http("login.example").unwrap().status, 500);
    assert_eq!(server.accepted(), 0);
    gateway.http("plain.example").unwrap();
    assert!(server.accepted() > 0);
}
