//! TLS to backends: `proxy-ssl-*`.

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

fn secret(name: &str, pair: Option<&PemPair>, authorities: Option<&str>) -> String {
    let mut yaml = format!(
        "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: {name}, namespace: default}}\nstringData:\n"
    );
    let mut add = |key: &str, pem: &str| {
        yaml += &format!("  {key}: |\n");
        pem.lines()
            .for_each(|line| yaml += &format!("    {line}\n"));
    };
    if let Some(pair) = pair {
        add("tls.crt", &pair.certificates_pem());
        add("tls.key", &pair.key_pem);
    }
    if let Some(authorities) = authorities {
        add("ca.crt", authorities);
    }
    yaml
}

/// Returns an Ingress for `NAME.example` with an HTTPS backend. Annotation names omit the
/// `proxy-ssl-` prefix.
fn ingress(name: &str, service: &str, annotations: &[(&str, &str)]) -> Ingress {
    let ingress = Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", service);
    let ingress = ingress.annotation("backend-protocol", "HTTPS");
    let named = annotations
        .iter()
        .map(|(name, value)| (format!("proxy-ssl-{name}"), value));
    named.fold(ingress, |ingress, (name, value)| {
        ingress.annotation(&name, value)
    })
}

/// Returns the status and the body, or the reason of an error.
fn get(gateway: &Gateway, host: &str) -> (u16, String) {
    let response = gateway.client().get(&format!("{host}.example"), "/");
    let text = response.text();
    let text = text.split(": ").nth(1).unwrap_or(&text);
    (response.status, text.trim().to_owned())
}

#[test]
fn verifies_backends_by_ca_and_name() {
    let (authority, stranger) = (Authority::new("backends"), Authority::new("stranger"));
    let deep = authority.intermediate("one").intermediate("two");
    let backend = Backend::describing_tls(&authority.leaf(&["backend.example"]).issue(), None);
    let below = Backend::describing_tls(&deep.leaf(&["backend.example"]).issue(), None);
    let name = ("name", "backend.example");
    let verified = |secret| [("verify", "on"), ("secret", secret), name];
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .service("deep", &[below.address()])
        .manifest(secret("ca", None, Some(&authority.pem())))
        .manifest(secret("other-ca", None, Some(&stranger.pem())))
        .manifest(secret(
            "no-ca",
            Some(&authority.leaf(&["x.example"]).issue()),
            None,
        ))
        .ingress(&ingress("good", "web", &verified("default/ca")))
        .ingress(&ingress(
            "name",
            "web",
            &[("verify", "on"), ("secret", "ca")],
        ))
        .ingress(&ingress("ca", "web", &verified("other-ca")))
        .ingress(&ingress("public", "web", &[("verify", "on"), name]))
        .ingress(&ingress("typo", "web", &[("verify", "yes"), name]))
        .ingress(&ingress(
            "lax",
            "web",
            &[("verify", "off"), ("secret", "other-ca")],
        ))
        .ingress(&ingress("deep", "deep", &verified("ca")))
        .ingress(&ingress(
            "deeper",
            "deep",
            &[
                ("verify", "on"),
                ("secret", "ca"),
                name,
                ("verify-depth", "2"),
            ],
        ))
        .ingress(&ingress("missing", "web", &verified("missing")))
        .ingress(&ingress("foreign", "web", &verified("other/ca")))
        .ingress(&ingress("empty", "web", &verified("no-ca")))
        .start();
    for (host, sni) in [
        ("good", "backend.example"),
        ("lax", "lax.example"),
        ("deeper", "backend.example"),
    ] {
        let (status, text) = get(&gateway, host);
        assert!(
            status == 200 && text.starts_with(&format!("{sni} TLS13_")),
            "{host}: {text}"
        );
    }
    for (host, reason) in [
        ("name", "upstream_cert_wrong_name"),
        ("ca", "upstream_cert_unknown_ca"),
        ("public", "upstream_cert_unknown_ca"),
        ("typo", "upstream_cert_unknown_ca"),
        ("deep", "upstream_cert_invalid"),
    ] {
        assert_eq!(get(&gateway, host), (502, reason.into()), "{host}");
    }
    for host in ["missing", "foreign", "empty"] {
        assert_eq!(get(&gateway, host).0, 503, "{host}");
    }
    let found = gateway.admin("/api/v1/diagnostics");
    for reason in ["SecretNotFound", "InvalidSecretName", "BackendCaMissing"] {
        assert!(found.contains(reason), "{reason}: {found}");
    }
}

#[test]
fn presents_a_client_certificate_that_can_be_rotated() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let server = old.leaf(&["backend.example"]).issue();
    let [before, after] =
        [&old, &new].map(|authority| Backend::describing_tls(&server, Some(authority)));
    let pair = |authority: &Authority| authority.leaf(&["gateway.example"]).for_clients().issue();
    let gateway = Setup::new()
        .service("before", &[before.address()])
        .service("after", &[after.address()])
        .named("secret.yaml", &secret("own", Some(&pair(&old)), None))
        .ingress(&ingress("a", "before", &[("secret", "own")]))
        .ingress(&ingress("b", "after", &[("secret", "own")]))
        .ingress(&ingress("c", "before", &[]))
        .start();
    let status = |host| get(&gateway, host).0;
    assert_eq!((status("a"), status("a"), status("b")), (200, 200, 502));
    assert_eq!(before.connections(), 1, "connections are reused");
    assert_eq!(status("c"), 502, "not over a connection of the other route");

    gateway.write("secret.yaml", &secret("own", Some(&pair(&new)), None));
    eventually("the new certificate", || status("b") == 200);
    assert_eq!(
        status("a"),
        502,
        "not over a connection with the old certificate"
    );

    let is_reported = || {
        gateway
            .admin("/api/v1/diagnostics")
            .contains("lacks clientAuth")
    };
    assert!(!is_reported());
    gateway.write(
        "secret.yaml",
        &secret("own", Some(&new.leaf(&["gateway.example"]).issue()), None),
    );
    eventually("an error about the usage", is_reported);
    assert_eq!(status("b"), 200, "the renewal is held");

    gateway.apply("secret-grace-period: 0s");
    std::fs::remove_file(gateway.path("manifests/secret.yaml")).unwrap();
    eventually("a closed route", || status("b") == 503);
}

#[test]
fn applies_name_versions_and_cipher_suites() {
    let pair = Authority::new("backends")
        .leaf(&["backend.example"])
        .issue();
    let backend = Backend::describing_tls(&pair, None);
    let suites = [
        ("protocols", "TLSv1.1 TLSv1.2"),
        ("ciphers", "AES128-SHA:ECDHE-ECDSA-CHACHA20-POLY1305"),
    ];
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress(
            "hidden",
            "web",
            &[("server-name", "off"), ("protocols", "TLSv1.3")],
        ))
        .ingress(&ingress("old", "web", &suites))
        .start();
    let (_, text) = get(&gateway, "hidden");
    assert!(text.starts_with("TLS13_"), "no SNI: {text}");
    let suite = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256";
    assert_eq!(get(&gateway, "old"), (200, format!("old.example {suite}")));
}

#[test]
fn a_ca_file_verifies_backends() {
    let authority = Authority::new("backends");
    let backend = Backend::secured_echo(&authority.leaf(&["a.example"]).issue());
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .named("backends.crt", &authority.pem())
        .ingress(&ingress(
            "a",
            "web",
            &[("verify", "on"), ("secret", "backends.crt")],
        ))
        .start();
    assert_eq!(get(&gateway, "a").0, 200);

    gateway.write("backends.crt", &Authority::new("other").pem());
    eventually("the other CA", || get(&gateway, "a").0 == 502);
    gateway.write("backends.crt", "broken");
    eventually("the closed route", || get(&gateway, "a").0 == 503);
    let response = gateway.client().get("a.example", "/");
    assert!(response.text().contains("names a Secret that is missing"));
}
