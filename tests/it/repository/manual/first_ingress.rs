//! The manifests in `docs/first-ingress.md`, served from a folder. The test writes what Kubernetes
//! and cert-manager would.

use std::fs;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use super::curl;
use super::markdown::{Page, code_blocks};
use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::{Ingress, endpoint_slice, secret};

const HOST: &str = "shop.example.com";
const CHALLENGE: &str = "/.well-known/acme-challenge/token";

#[test]
fn challenge_is_answered_and_curl_gets_each_certificate() {
    let page = Page::read("docs/first-ingress.md");
    let (_, manifests) = code_blocks(&page.text)
        .into_iter()
        .find(|block| block.0 == "yaml")
        .unwrap();
    let (pod, solver) = (Backend::echo(), Backend::echo());
    let solver_class = manifests
        .split_once("{ ingress: { ")
        .unwrap()
        .1
        .split_once(" }")
        .unwrap()
        .0;
    let challenge = Ingress::new("solver", HOST)
        .path("Exact", CHALLENGE, "solver")
        .yaml();
    let gateway = Setup::new()
        .manifest(fs::read_to_string("config/kubernetes/ingress-class.yaml").unwrap())
        .manifest(manifests)
        .manifest(endpoint_slice("shop", 0, pod.address(), "{ready: true}"))
        .manifest(challenge.replace("spec:\n", &format!("spec:\n  {solver_class}\n")))
        .service("solver", &[solver.address()])
        .start();
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains("SecretNotFound")
    );
    assert_eq!(gateway.client().get(HOST, CHALLENGE).status, 200);
    assert_eq!(solver.only_request().target, CHALLENGE);

    let (root, route) = (
        gateway.path("root.pem"),
        format!("{HOST}:443:{}", gateway.https),
    );
    for (name, serial) in [("first", 0x1234_5601), ("renewed", 0x1234_5602)] {
        let authority = Authority::new(name);
        fs::write(&root, authority.pem()).unwrap();
        gateway.write(
            "tls.yaml",
            &secret("shop-tls", &authority.leaf(&[HOST]).serial(serial).issue()),
        );
        eventually(name, || {
            gateway
                .admin("/api/v1/certificates")
                .contains(&format!("{serial:x}"))
        });
        let url = format!("https://{HOST}/{name}");
        curl(&[
            "--fail",
            "--cacert",
            root.to_str().unwrap(),
            "--connect-to",
            &route,
            &url,
        ]);
        assert_eq!(pod.requests().pop().unwrap().target, format!("/{name}"));
    }
    assert_eq!(gateway.client().get(HOST, "/").status, 308);
}
