//! The leader's reports other than problems with objects: new certificates, a missing address, and
//! a GatewayClass's Helm release.

use portcullis_testing::eventually;

use super::certificates::Authority;
use super::gateway::Gateway;
use super::gateway_api::{HTTP_KINDS, object, private_plane};
use super::rights::kubeconfig;
use super::secrets::{create_secret, ingress, rotate_secret};

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn leader_reports_certificates_and_addresses_and_marks_classes() {
    let (plane, authority) = (private_plane(HTTP_KINDS, ""), Authority::new());
    let listener = "{name: https, protocol: HTTPS, port: 443, hostname: b.example, tls: {certificateRefs: [{name: tls}]}}";
    plane.apply(&object(
        "Gateway",
        "edge",
        &format!("gatewayClassName: portcullis, listeners: [{listener}]"),
    ));
    plane.apply(&ingress("default", "web", "a.example", "tls"));
    let flags = [
        "--publish-service=portcullis/missing",
        "--helm-release=edge/main",
        "--helm-gateway-classes=portcullis",
    ];
    let gateway = Gateway::start(&kubeconfig(&plane, "portcullis"), &flags);

    let pair = || authority.issue_for(&["a.example", "b.example"]);
    for (write, reason) in [
        (create_secret as fn(_, _, _, &_), "CertificateLoaded"),
        (rotate_secret, "CertificateRotated"),
    ] {
        write(&plane, "default", "tls", &pair());
        plane.expect_event("default", "ingress", "web", reason);
        plane.expect_event("default", "gateway", "edge", reason);
    }
    plane.expect(
        "default",
        "event",
        "?fieldSelector=reason=CertificateRotated",
        "items/*/type",
        "Normal Normal",
    );

    eventually("the missing address", || {
        gateway
            .admin("/api/v1/problems")
            .unwrap()
            .body
            .contains("AddressNotPublished")
    });
    eventually("the owner of the class", || {
        let class = plane.get("", "gatewayclass", "portcullis").unwrap();
        class["metadata"]["annotations"]["meta.helm.sh/release-name"] == "main"
    });
}
