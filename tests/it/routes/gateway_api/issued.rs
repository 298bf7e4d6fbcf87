//! Listeners that leave their certificates to the gateway, with the local CA as issuer.

use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::Value;

use super::{edge, object};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// Returns a listener. `hostname` may be `null`.
fn listener(name: &str, hostname: &str) -> String {
    let tls = r#"{options: {portcullis.dev/default-certificate: "true"}}"#;
    format!("{{name: {name}, protocol: HTTPS, port: 443, hostname: {hostname}, tls: {tls}}}")
}

fn route(name: &str, hostname: &str) -> String {
    let spec = format!("parentRefs: [{{name: edge}}], hostnames: [{hostname}], rules: [{{}}]");
    object("HTTPRoute", name, &spec)
}

fn setup() -> Setup {
    Setup::new().setting("local-ca: true\nstate-dir: state")
}

fn presents_issued(gateway: &Gateway, sni: &str, name: &str) -> bool {
    let leaf = gateway.tls_client(sni).wire.certificate();
    ["Portcullis Local CA", name]
        .iter()
        .all(|text| memchr::memmem::find(&leaf, text.as_bytes()).is_some())
}

fn issued(gateway: &Gateway) -> Vec<String> {
    let all = gateway.api("certificates");
    let secrets = all["certificates"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|it| it["secret"].as_str());
    secrets
        .filter_map(|secret| Some(secret.split_once("issued:")?.1.to_owned()))
        .collect()
}

#[test]
fn listener_and_route_hostnames_get_certificates() {
    let listeners = [
        listener("exact", "a.test"),
        listener("wild", "'*.wild.test'"),
        listener("any", "null"),
    ];
    let spec = format!(
        "allowedListeners: {{namespaces: {{from: All}}}}, listeners: [{}]",
        listeners.join(", ")
    );
    let routes = route("wild", "x.wild.test, x.y.wild.test") + &route("b", "b.test");
    let gateway = setup().manifest(edge(&spec) + &routes).start();
    for (sni, name) in [
        ("a.test", "a.test"),
        ("x.wild.test", "*.wild.test"),
        ("x.y.wild.test", "x.y.wild.test"),
        ("b.test", "b.test"),
    ] {
        assert!(presents_issued(&gateway, sni, name), "{sni}");
    }

    let set = format!(
        "parentRef: {{name: edge}}, listeners: [{}]",
        listener("set", "set.test")
    );
    gateway.write(
        "more.yaml",
        &(object("ListenerSet", "more", &set) + &route("c", "c.test")),
    );
    eventually("the certificates", || {
        ["set.test", "c.test"]
            .iter()
            .all(|it| presents_issued(&gateway, it, it))
    });
    assert_eq!(
        issued(&gateway),
        [
            "*.wild.test",
            "a.test",
            "b.test",
            "c.test",
            "set.test",
            "x.y.wild.test"
        ]
    );
}

#[test]
fn a_listener_presents_files_but_not_the_secrets_of_ingresses() {
    let [secret, file] =
        ["a.test", "file.test"].map(|name| Authority::new("own").leaf(&[name]).issue());
    let ingress = Ingress::new("a", "a.test")
        .path("Prefix", "/", "web")
        .tls("a")
        .created("2030-01-01T00:00:00Z");
    let listeners = format!(
        "listeners: [{}, {}]",
        listener("a", "a.test"),
        listener("file", "file.test")
    );
    let gateway = setup()
        .manifest(
            edge(&listeners) + &route("a, creationTimestamp: '2020-01-01T00:00:00Z'", "a.test"),
        )
        .ingress(&ingress.own_annotation("prefer-gateway-api", "true"))
        .secret("a", &secret)
        .named("file.pem", &(file.certificates_pem() + &file.key_pem))
        .start();
    assert!(presents_issued(&gateway, "a.test", "a.test"));
    assert_eq!(
        *gateway.tls_client("file.test").wire.certificate(),
        *file.parse().leaf()
    );
    assert_eq!(issued(&gateway), ["a.test"]);
}

#[test]
fn wildcard_replaces_issued_certificate_in_its_namespace() {
    let wildcard = Authority::new("own").leaf(&["*.a.test"]).issue();
    let ingress = |name, host: &str, secret| {
        Ingress::new(name, host)
            .path("Prefix", "/", "web")
            .tls(secret)
    };
    let gateway = setup()
        .ingress(&ingress("wild", "*.a.test", "wild"))
        .secret("wild", &wildcard)
        .ingress(&ingress("same", "same.a.test", "null"))
        .manifest(
            ingress("other", "other.a.test", "null")
                .yaml()
                .replace("namespace: default", "namespace: other"),
        )
        .start();
    assert!(presents_issued(&gateway, "other.a.test", "other.a.test"));
    assert_eq!(issued(&gateway), ["other.a.test"]);

    let leaf = gateway.tls_client("same.a.test").wire.certificate();
    assert!(memchr::memmem::find(&leaf, b"*.a.test").is_some());
    assert!(!presents_issued(&gateway, "same.a.test", "same.a.test"));
}

#[test]
fn listener_without_certificate_is_a_problem_until_removed() {
    let manifest = |hostname| {
        edge(&format!("listeners: [{}]", listener("https", hostname))) + &route("a", hostname)
    };
    let gateway = setup().named("edge.yaml", &manifest("public.dev")).start();
    eventually("the problem", || {
        let problems = gateway.api("problems");
        let is_reported = |it: &Value| {
            it["reason"] == "CertificateNotIssued" && it["object"]["kind"] == "Gateway"
        };
        problems["problems"]
            .as_array()
            .unwrap()
            .iter()
            .any(is_reported)
    });
    gateway.write("edge.yaml", &manifest("a.test"));
    eventually("the end of the problem", || {
        !gateway
            .admin("/api/v1/diagnostics")
            .contains("CertificateNotIssued")
    });
}

#[test]
fn local_ca_does_not_take_over_a_name_lost_in_a_renewal() {
    let authority = Authority::new("firm");
    let [good, wrong] = ["a.test", "wrong.test"].map(|name| authority.leaf(&[name]).issue());
    let of_listener = |hostname| {
        edge(&format!("listeners: [{}]", listener("https", hostname))) + &route("a", "a.test")
    };
    let ingress = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a}, \
                   spec: {tls: [{hosts: [a.test]}], rules: [{host: a.test}]}}";

    for manifest in [ingress.into(), of_listener("a.test"), of_listener("null")] {
        let expect_hold = |gateway: &Gateway| {
            eventually(&manifest, || {
                let problems = gateway.api("problems").to_string();
                problems.contains("Replace the certificate and key files")
            });
            let presented = gateway.tls_client("a.test").wire.certificate();
            assert_eq!(*presented, *good.parse().leaf(), "{manifest}");
        };
        let gateway = setup()
            .setting("secret-grace-period: 1s")
            .manifest(&manifest)
            .named("own.pem", &(good.certificates_pem() + &good.key_pem))
            .start();

        gateway.write("own.pem", &(wrong.certificates_pem() + &wrong.key_pem));
        expect_hold(&gateway);
        let gateway = gateway.stop_and_start();
        expect_hold(&gateway);

        std::fs::remove_file(gateway.folder.path("manifests").join("own.pem")).unwrap();
        eventually("the end of the hold", || {
            presents_issued(&gateway, "a.test", "a.test")
        });
    }
}

#[test]
fn failed_order_is_untrusted_without_another_certificate() {
    let authority = Authority::new("own");
    let ingress = |name, host: &str, secret| {
        Ingress::new(name, host)
            .path("Prefix", "/", "web")
            .tls(secret)
    };
    // The local CA rejects these names. Certificates in another namespace do not prevent an order.
    let requester = |name, host: &str| {
        let yaml = ingress(name, host, "null").yaml();
        yaml.replace("namespace: default", "namespace: other")
    };
    let own = "{name: own, protocol: HTTPS, port: 443, hostname: listener.dev, \
               tls: {certificateRefs: [{name: own}]}}";
    let older_route = route(
        "own, creationTimestamp: '2020-01-01T00:00:00Z'",
        "listener.dev",
    );
    let replaced =
        ingress("b", "listener.dev", "null").own_annotation("prefer-gateway-api", "true");
    let gateway = setup()
        .ingress(&ingress("wild", "*.wild.dev", "wild"))
        .secret("wild", &authority.leaf(&["*.wild.dev"]).issue())
        .manifest(requester("a", "a.wild.dev"))
        .manifest(edge(&format!("listeners: [{own}]")) + &older_route)
        .secret(
            "own",
            &authority.leaf(&["listener.dev", "unserved.dev"]).issue(),
        )
        .ingress(&replaced.created("2030-01-01T00:00:00Z"))
        .manifest(requester("c", "unserved.dev"))
        .start();

    for (name, effect) in [
        ("a", None),
        ("b", None),
        ("c", Some("untrusted_certificate")),
    ] {
        let failure = eventually(name, || {
            let all = gateway.api("diagnostics");
            let mut all = all["diagnostics"].as_array().unwrap().iter();
            all.find(|it| it["reason"] == "CertificateNotIssued" && it["object"]["name"] == name)
                .cloned()
        });
        assert_eq!(failure["effect"].as_str(), effect, "{name}");
    }
}
