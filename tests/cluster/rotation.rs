//! Rotation of the gateway's token and of the API server's CA.

use std::fs::{self, File};
use std::process::Command;
use std::time::SystemTime;

use super::backend::Backend;
use super::certificates::Authority;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::rights::RBAC;
use super::secrets::{create_secret, ingress};

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn reloads_token_and_ca_from_files() {
    let mut plane = ControlPlane::start_private();
    let authority = Authority::new();
    let (before, after) = (
        authority.issue("before.example.com"),
        authority.issue("after.example.com"),
    );
    plane.namespace("portcullis");
    plane.apply(RBAC);
    plane.namespace("rotated");
    plane.apply(&Backend::start("rotated").manifest("rotated", "web"));
    create_secret(&plane, "rotated", "before", &before);
    plane.apply(&ingress(
        "rotated",
        "before",
        "before.example.com",
        "before",
    ));

    let file = |name: &str| plane.path().join(name);
    let (token, ca) = (file("gateway.token"), file("gateway-ca.crt"));
    let write_token = |plane: &ControlPlane| {
        let fresh = plane.token("portcullis", "portcullis");
        fs::write(&token, fresh).unwrap();
    };
    write_token(&plane);
    fs::copy(file("ca.crt"), &ca).unwrap();
    let admin = fs::read_to_string(plane.kubeconfig()).unwrap();
    let (head, _) = admin.split_once("users:").unwrap();
    let head = head.replace(file("ca.crt").to_str().unwrap(), ca.to_str().unwrap());
    let user = format!(
        "users: [{{ name: gateway, user: {{ tokenFile: {} }} }}]\n\
         contexts: [{{ name: test, context: {{ cluster: test, user: gateway, namespace: portcullis }} }}]\n\
         current-context: test\n",
        token.display(),
    );
    let config = file("rotated.kubeconfig");
    fs::write(&config, head + &user).unwrap();
    let gateway = Gateway::start(&config, &[]);
    gateway.expect_https(&authority, "before.example.com", &before.certificate);

    plane.kill_api_server();
    let script = "set -e; openssl ecparam -name prime256v1 -genkey -noout -out sa.key; \
                  openssl ec -in sa.key -pubout -out sa.pub";
    let status = Command::new("sh")
        .args(["-c", script])
        .current_dir(plane.path())
        .status()
        .unwrap();
    assert!(status.success());
    let other = Authority::new();
    let server = other.issue_for(&["127.0.0.1", "localhost"]);
    fs::write(plane.path().join("apiserver.crt"), &server.certificate_pem).unwrap();
    fs::write(plane.path().join("apiserver.key"), &server.key_pem).unwrap();
    // During the rotation, the API server accepts both; the gateway gets only the new one.
    let old = fs::read_to_string(plane.path().join("ca.crt")).unwrap();
    fs::write(plane.path().join("ca.crt"), old + &other.pem()).unwrap();
    fs::write(&ca, other.pem()).unwrap();
    plane.start_api_server();
    // The gateway reads the CA once a minute, or when the token file is modified.
    File::open(&token)
        .unwrap()
        .set_modified(SystemTime::now())
        .unwrap();
    gateway.until("the old token is still accepted", |status| {
        status["sources"].to_string().contains("HTTP 401")
    });
    create_secret(&plane, "rotated", "after", &after);
    plane.apply(&ingress("rotated", "after", "after.example.com", "after"));
    gateway.expect_https(&authority, "before.example.com", &before.certificate);
    assert!(
        gateway.https(&authority, "after.example.com").is_err(),
        "the old token is rejected"
    );

    write_token(&plane);
    gateway.expect_https(&authority, "after.example.com", &after.certificate);
}
