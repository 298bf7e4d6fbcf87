//! Certificates from mounted folders, for routes from the API server.

mod rollouts;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use serde_json::{Value, json};
use tempfile::tempdir;

use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::gateway_api::{HTTP_KINDS, apply_crds, object};
use super::holds::{serves, stored, until_fallbacks};

const HOST: &str = "shop.x.example";
const WILDCARD: &str = "*.x.example";

/// Updates a volume as the kubelet does.
fn project(volume: &Path, pair: &PemPair) {
    let version = format!("..{}", pair.parse().serial);
    fs::create_dir_all(volume.join(&version)).unwrap();
    let files = [
        ("ca.crt", &pair.chain_pem),
        ("tls.crt", &pair.leaf_pem),
        ("tls.key", &pair.key_pem),
    ];
    for (name, text) in files {
        fs::write(volume.join(&version).join(name), text).unwrap();
    }

    symlink(&version, volume.join("..data_tmp")).unwrap();
    fs::rename(volume.join("..data_tmp"), volume.join("..data")).unwrap();
    for (name, _) in files {
        if !volume.join(name).is_symlink() {
            symlink(format!("..data/{name}"), volume.join(name)).unwrap();
        }
    }
}

fn ingress(namespace: &str, name: &str, host: &str) -> Value {
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": backend }]);
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": { "namespace": namespace, "name": name },
        "spec": {
            "ingressClassName": "portcullis",
            "tls": [{ "hosts": [host] }],
            "rules": [{ "host": host, "http": { "paths": paths } }],
        },
    })
}

fn restart(gateway: &Gateway) {
    let before = gateway.generation_pid();
    gateway.kill_worker();
    eventually("the next generation", || gateway.generation_pid() != before);
    gateway.wait_until_ready();
}

#[track_caller]
fn until_shown(gateway: &Gateway, endpoint: &str, text: &str) {
    eventually(text, || {
        let body = gateway.admin(&format!("/api/v1/{endpoint}"))?.body;
        body.contains(text).then_some(()).ok_or(body)
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn mounted_certificate_is_rotated_and_held_without_a_copy() {
    let plane = ControlPlane::shared();
    let namespace = "mounted";
    plane.namespace(namespace);
    plane.create(&ingress(namespace, "web", HOST));

    let folder = tempdir().unwrap();
    let volume = folder.path().join("volume");
    let flag = format!("--certificate-folders={}={namespace}", volume.display());
    let gateway = Gateway::start_in(&plane.kubeconfig(), namespace, &[&flag]);
    until_shown(&gateway, "problems", volume.to_str().unwrap());

    fs::create_dir(&volume).unwrap();
    let manifest = ingress(namespace, "file", "file.example").to_string();
    fs::write(volume.join("ingress.json"), manifest).unwrap();
    until_shown(&gateway, "problems", "the folder has no certificate");

    let issuer = Authority::new("root").intermediate("issuer");
    let [first, second] = [(); 2].map(|()| issuer.leaf(&[WILDCARD]).issue());
    for pair in [&first, &second] {
        project(&volume, pair);
        eventually("the file", || serves(&gateway, HOST, pair));
    }
    let file = volume.join("tls.crt").display().to_string();
    until_shown(&gateway, "certificates", &file);
    until_shown(
        &gateway,
        &format!("explain?url=https://{HOST}/"),
        &format!("file {file}"),
    );

    project(
        &volume,
        &Authority::new("(STAGING) root").leaf(&[WILDCARD]).issue(),
    );
    until_fallbacks(&gateway, 1, false);
    until_shown(&gateway, "problems", "never copied into a Secret");
    until_shown(&gateway, "problems", &format!("openssl x509 -in {file}"));

    restart(&gateway);
    assert!(serves(&gateway, HOST, &second));
    gateway.expect_http("file.example", 404);

    // An Event about the file would precede this one.
    plane.create(&ingress(namespace, "later", "later.example"));
    plane.expect_event(namespace, "ingress", "later", "ServiceNotFound");
    let events = plane.get_raw("/api/v1/namespaces/default/events").unwrap();
    assert!(!events.contains(&file), "{events}");
    assert!(!stored(plane, namespace).contains("PRIVATE KEY"));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn only_listed_namespaces_get_a_mounted_certificate() {
    let plane = ControlPlane::start_private();
    apply_crds(&plane, HTTP_KINDS);
    let volume = tempdir().unwrap();
    let pair = Authority::new("root")
        .leaf(&[WILDCARD, "*.y.example"])
        .issue();
    project(volume.path(), &pair);

    plane.apply(&object(
        "GatewayClass",
        "web",
        "controllerName: portcullis.dev/gateway-controller",
    ));
    for namespace in ["shop", "blog"] {
        plane.namespace(namespace);
        let spec = format!(
            "parentRefs: [{{name: web, namespace: shop}}], hostnames: [{namespace}.y.example]"
        );
        plane.apply(&object(
            "HTTPRoute",
            &format!("route, namespace: {namespace}"),
            &spec,
        ));
    }
    let spec = "gatewayClassName: web, listeners: [{name: https, protocol: HTTPS, port: 443, \
                hostname: '*.y.example', allowedRoutes: {namespaces: {from: All}}, \
                tls: {options: {portcullis.dev/default-certificate: 'true'}}}]";
    plane.apply(&object("Gateway", "web, namespace: shop", spec));

    plane.create(&ingress("shop", "web", WILDCARD));
    let mut blog = ingress("blog", "web", "blog.x.example");
    blog["metadata"]["annotations"] = json!({ "portcullis.dev/server-alias": "alias.x.example" });
    plane.create(&blog);
    let file = volume.path().join("tls.crt").display().to_string();
    for (name, secret) in [("path", file.clone()), ("no-namespace", format!("/{file}"))] {
        let mut client = ingress("blog", name, &format!("{name}.example"));
        client["metadata"]["annotations"] = json!({
            "portcullis.dev/backend-protocol": "HTTPS", "portcullis.dev/proxy-ssl-secret": secret,
        });
        plane.create(&client);
    }

    let flag = format!("--certificate-folders={}=shop", volume.path().display());
    let variables = [("PORTCULLIS_ALLOW_CROSS_NAMESPACE_RESOURCES", "true")];
    let gateway = Gateway::start_with_variables(&plane.kubeconfig(), &variables, &[&flag]);

    // A gateway that is ready has both sources, so nothing here waits.
    for (listed, other) in [
        (HOST, "blog.x.example"),
        (HOST, "alias.x.example"),
        ("shop.y.example", "blog.y.example"),
    ] {
        assert!(serves(&gateway, listed, &pair), "{listed}");
        assert!(!serves(&gateway, other, &pair), "{other}");

        let status = |sni, host| {
            Client::tls(gateway.https_address(), Some(sni))
                .get(host, "/")
                .status
        };
        assert_eq!(status(listed, other), 421, "{other}");
        assert_ne!(status(listed, listed), 421, "{listed}");
        assert_ne!(status(other, other), 421, "{other}");
    }
    for (name, reason) in [
        ("web", "CertificateNotAllowed"),
        ("route", "CertificateNotAllowed"),
        ("path", "InvalidSecretName"),
        ("no-namespace", "InvalidSecretName"),
    ] {
        let reasons = gateway.reasons("blog", name);
        assert!(reasons.contains(&reason.into()), "{name}: {reasons:?}");
    }

    project(
        volume.path(),
        &Authority::new("(STAGING) root")
            .leaf(&[WILDCARD, "*.y.example"])
            .issue(),
    );
    until_shown(&gateway, "problems", "never copied into a Secret");
    restart(&gateway);
    assert!(serves(&gateway, "shop.y.example", &pair));
    assert!(!serves(&gateway, "blog.y.example", &pair));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_file_is_the_default_certificate_once_it_has_its_extension() {
    let plane = ControlPlane::shared();
    let namespace = "mounted-default";
    plane.namespace(namespace);

    let volume = tempdir().unwrap();
    let authority = Authority::new("root");
    let [first, second] = [(); 2].map(|()| authority.leaf(&[HOST]).issue());
    let [bare, file] = ["shop", "shop.pem"].map(|name| volume.path().join(name));
    let write = |pair: &PemPair| fs::write(&bare, format!("{}{}", pair.key_pem, pair.leaf_pem));
    write(&first).unwrap();

    let folders = format!("--certificate-folders={}=*", volume.path().display());
    let default = format!("--default-ssl-certificate={}", file.display());
    let gateway = Gateway::start_in(&plane.kubeconfig(), namespace, &[&folders, &default]);
    until_shown(&gateway, "problems", "mount it as");

    for pair in [&first, &second] {
        write(pair).unwrap();
        fs::rename(&bare, &file).unwrap();
        eventually("the file", || serves(&gateway, "other.example", pair));
    }
}
