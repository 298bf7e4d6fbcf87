//! A name with a trailing dot gets no search domain, and is sent to its server without the dot.

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::sync::{Arc, Mutex};
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;

use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::Ingress;
use crate::fixtures::network::Network;

fn site(name: &str, service: &str) -> Ingress {
    Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", service)
}

fn external_name(service: &str, target: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {service}}}\n\
         spec: {{type: ExternalName, externalName: {target}}}"
    )
}

/// Starts a DNS server for which no name exists, and returns the names that are queried.
fn record_queries() -> Arc<Mutex<BTreeSet<String>>> {
    let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
    let names = Arc::new(Mutex::new(BTreeSet::new()));
    let recorded = names.clone();
    thread::spawn(move || {
        let mut message = [0; 512];
        while let Ok((length, peer)) = socket.recv_from(&mut message) {
            let mut labels = Vec::new();
            let mut rest = &message[12..];
            while rest[0] > 0 {
                let (label, after) = rest[1..].split_at(rest[0].into());
                labels.push(String::from_utf8_lossy(label).to_lowercase());
                rest = after;
            }
            recorded.lock().unwrap().insert(labels.join("."));

            // These flags turn the query into a response with NXDOMAIN.
            message[2..4].copy_from_slice(&[0x81, 0x83]);
            socket.send_to(&message[..length], peer).unwrap();
        }
    });
    names
}

#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn only_a_name_without_a_final_dot_is_searched() {
    Network::new(&["gateway"]).on("gateway", || {
        let queries = record_queries();
        let web = Backend::echo();
        let gateway = Setup::new()
            .resolver("nameserver 127.0.0.1\nsearch corp\noptions ndots:5\n")
            .setting("acme-email: a@example.com\nacme-directory: https://acme.test./directory")
            .setting("state-dir: state\nrate-limit-server: redis://limits.test.")
            .setting("enable-opentelemetry: true\notlp-collector-host: traces.test.")
            .setting("otel-schedule-delay-millis: 10")
            .service("web", &[web.address()])
            .manifest(external_name("relative", "relative.test"))
            .manifest(external_name("absolute", "absolute.test."))
            .ingress(&site("relative", "relative"))
            .ingress(&site("absolute", "absolute"))
            .ingress(&site("auth", "web").annotation("auth-url", "http://auth.test./"))
            .ingress(&site("mirror", "web").annotation("mirror-target", "http://mirror.test./"))
            .ingress(&site("limits", "web").annotation("limit-rps", "100"))
            .ingress(
                &site("issuer", "web")
                    .own_annotation("jwt-issuer", "https://issuer.test.")
                    .own_annotation("jwt-audiences", "shop"),
            )
            .ingress(
                &Ingress::new("acme", "shop.org")
                    .path("Prefix", "/", "web")
                    .tls("''"),
            )
            .start();

        // A token with these claims makes the gateway fetch the issuer's keys.
        let claims = r#"{"iss":"https://issuer.test.","aud":"shop","exp":4000000000}"#;
        let token = [r#"{"alg":"ES256"}"#, claims, "signature"]
            .map(|part| URL_SAFE_NO_PAD.encode(part))
            .join(".");
        let hosts = ["relative", "absolute", "auth", "mirror", "limits", "issuer"];
        for host in hosts {
            gateway.client().ask(format!(
                "GET / HTTP/1.1\r\nHost: {host}.example\r\nAuthorization: Bearer {token}\r\n\r\n"
            ));
        }
        for label in hosts.iter().chain(&["acme", "traces"]) {
            let name = format!("{label}.test");
            eventually(&name, || queries.lock().unwrap().contains(&name));
        }

        let queries = queries.lock().unwrap();
        let searched = Vec::from_iter(queries.iter().filter(|name| name.ends_with(".test.corp")));
        assert_eq!(searched, ["relative.test.corp"]);
    });
}

#[test]
fn the_host_header_has_no_final_dot() {
    let [web, auth, mirror] = [(); 3].map(|()| Backend::echo());
    let url = |server: &Backend| format!("http://localhost.:{}/", server.address().port());
    let snippet = "location /passed { proxy_pass http://web.default.svc.cluster.local.; }";
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .ingress(&site("passed", "web").annotation("server-snippet", snippet))
        .ingress(
            &site("a", "web")
                .annotation("auth-url", &url(&auth))
                .annotation("mirror-target", &url(&mirror)),
        )
        .start();

    assert_eq!(
        gateway.client().get("passed.example", "/passed").status,
        200
    );
    assert_eq!(
        web.only_request().field("host"),
        Some("web.default.svc.cluster.local")
    );

    assert_eq!(gateway.client().get("a.example", "/").status, 200);
    eventually("the mirror's request", || !mirror.requests().is_empty());
    for server in [auth, mirror] {
        let expected = format!("localhost:{}", server.address().port());
        assert_eq!(server.only_request().field("host"), Some(&*expected));
    }
}
