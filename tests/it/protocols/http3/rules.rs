//! Certificates and access rules apply to HTTP/3 as they do to HTTP/2.

use portcullis_base::clock::Timestamp;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::http2::{self, Http2};
use portcullis_testing::message::{Fields, Response};
use portcullis_testing::{eventually, eventually_async};
use quinn::{ConnectionError, TransportErrorCode};
use rustls_pki_types::CertificateDer;

use super::client::{Http3, config, head};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, secret};
use crate::tls::client_certificates::setup::{SERIAL, ca, client};

type Pairs<'a> = &'a [(&'a str, &'a str)];

const CA: (&str, &str) = ("auth-tls-secret", "default/ca");

fn host(name: &str) -> String {
    format!("{name}.site.example")
}

/// Sets up hosts that have these annotations and share one certificate.
fn site<'a>(backend: &Backend, hosts: impl IntoIterator<Item = (&'a str, Pairs<'a>)>) -> Setup {
    let pair = Authority::new("server").leaf(&["*.site.example"]).issue();
    let setup = Setup::new()
        .setting("use-http3: true")
        .service("web", &[backend.address()]);
    hosts
        .into_iter()
        .fold(setup.secret("tls", &pair), |setup, (name, annotations)| {
            let ingress = Ingress::new(name, &host(name))
                .path("Prefix", "/", "web")
                .tls("tls");
            setup.ingress(&annotations.iter().fold(ingress, |ingress, (key, value)| {
                ingress.annotation(key, value)
            }))
        })
}

/// One connection for each HTTP version.
struct Both<'a> {
    http2: Http2,
    http3: Http3,
    backend: &'a Backend,
}

impl<'a> Both<'a> {
    async fn connect(
        gateway: &Gateway,
        backend: &'a Backend,
        name: &str,
        pair: Option<&PemPair>,
    ) -> Self {
        let http2 = match pair {
            Some(pair) => Http2::mutual(gateway.https, &host(name), pair).await,
            None => gateway.http2(&host(name)).await,
        };
        Self {
            http2,
            http3: Http3::with(gateway.https, &host(name), config(pair)).await,
            backend,
        }
    }

    /// Checks that the client and the backend see the same for both versions, and returns the
    /// status.
    async fn status(&mut self, name: &str, fields: Pairs<'_>) -> u16 {
        let mut seen = self.backend.requests().len();
        let mut observe = |response: Response| {
            let stable = |Fields(mut fields)| {
                fields
                    .retain(|(name, _)| !["date", "x-request-id"].contains(&&*name.to_lowercase()));
                fields
            };
            let forwarded: Vec<_> = self
                .backend
                .requests()
                .drain(seen..)
                .map(|it| stable(it.fields))
                .collect();
            seen += forwarded.len();
            (
                response.status,
                response.text(),
                stable(response.fields),
                forwarded,
            )
        };
        let mut request = http2::get(&host(name), "/");
        for (name, value) in fields {
            request.headers_mut().append(
                name.parse::<http::HeaderName>().unwrap(),
                value.parse().unwrap(),
            );
        }
        let over_http2 = observe(self.http2.ask(request, "", None).await.unwrap());
        let over_http3 = observe(
            self.http3
                .ask(&head("GET", &host(name), "/", fields))
                .await
                .unwrap(),
        );
        assert_eq!(over_http3, over_http2, "{name}");
        over_http3.0
    }
}

#[tokio::test]
async fn client_certificates_have_the_same_effect() {
    let (root, backend) = (Authority::new("clients"), Backend::echo());
    let clients = [
        None,
        Some(client(&root, "ann")),
        Some(client(&Authority::new("other"), "ann")),
        Some(
            root.leaf(&[])
                .common_name("ann")
                .for_clients()
                .valid(Timestamp::from_unix(1000), Timestamp::from_unix(2000))
                .issue(),
        ),
        Some(client(&root.intermediate("one").intermediate("two"), "ben")),
    ];
    let verify = |mode| [CA, ("auth-tls-verify-client", mode)];
    // The statuses are for no certificate, and for a valid, a foreign, an expired and a deeply
    // nested one.
    let cases: [(&str, Pairs<'_>, [u16; 5]); 13] = [
        ("required", &[CA], [400, 200, 400, 400, 400]),
        ("disabled", &verify("off"), [200; 5]),
        ("optional", &verify("optional"), [200, 200, 400, 400, 400]),
        (
            "any-ca",
            &verify("optional_no_ca"),
            [200, 200, 200, 400, 400],
        ),
        (
            "deep",
            &[CA, ("auth-tls-verify-depth", "3")],
            [400, 200, 400, 400, 200],
        ),
        (
            "named",
            &[CA, ("auth-tls-match-cn", "CN=cid")],
            [400, 403, 400, 400, 400],
        ),
        (
            "passed",
            &[CA, ("auth-tls-pass-certificate-to-upstream", "true")],
            [400, 200, 400, 400, 400],
        ),
        (
            "standard",
            &[CA, ("auth-tls-client-cert-headers", "chain")],
            [400, 200, 400, 400, 400],
        ),
        (
            "alternative",
            &[CA, ("auth-tls-match-san", "DNS:cid.example")],
            [400, 403, 400, 400, 400],
        ),
        (
            "scoped",
            &[CA, ("auth-tls-scope", "paths")],
            [400, 200, 400, 400, 400],
        ),
        (
            "page",
            &[CA, ("auth-tls-error-page", "https://help.example/")],
            [302, 200, 302, 302, 302],
        ),
        (
            "revoked",
            &[("auth-tls-secret", "default/revoking")],
            [400; 5],
        ),
        (
            "missing",
            &[("auth-tls-secret", "default/missing")],
            [403; 5],
        ),
    ];
    let gateway = site(
        &backend,
        cases.map(|(name, annotations, _)| (name, annotations)),
    )
    .manifest(ca("ca", &root.pem(), None))
    .manifest(ca(
        "revoking",
        &root.pem(),
        Some(&root.revocation_list(&[SERIAL])),
    ))
    .start();
    let mut found = cases.map(|(name, ..)| (name, [0; 5]));
    for (name, statuses) in &mut found {
        for (pair, status) in clients.iter().zip(statuses) {
            let mut both = Both::connect(&gateway, &backend, name, pair.as_ref()).await;
            *status = both.status(name, &[("ssl-client-verify", "SUCCESS")]).await;
        }
    }
    assert_eq!(found, cases.map(|(name, _, statuses)| (name, statuses)));
}

#[tokio::test]
async fn access_rules_have_the_same_effect() {
    let backend = Backend::echo();
    let denying = "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n";
    let denying = Backend::answering(denying, portcullis_testing::backend::After::KeepAlive);
    let [allows, denies] =
        [&backend, &denying].map(|service| format!("http://{}/", service.address()));
    let basic = [("auth-type", "basic"), ("auth-secret", "users")];
    let local = ("whitelist-source-range", "127.0.0.1/32");
    let cases: [(&str, Pairs<'_>, Pairs<'_>, u16); 12] = [
        ("allowed", &[local], &[], 200),
        (
            "unlisted",
            &[("whitelist-source-range", "192.0.2.0/24")],
            &[("x-forwarded-for", "192.0.2.1")],
            403,
        ),
        (
            "denied",
            &[("denylist-source-range", "127.0.0.0/8")],
            &[],
            403,
        ),
        ("blocked", &[], &[("user-agent", "crawler")], 403),
        ("anonymous", &basic, &[], 401),
        (
            "password",
            &basic,
            &[("authorization", "Basic YW5uOnNlY3JldA==")],
            200,
        ),
        (
            "either",
            &[basic[0], basic[1], local, ("satisfy", "any")],
            &[],
            200,
        ),
        ("authorized", &[("auth-url", &allows)], &[], 200),
        ("unauthorized", &[("auth-url", &denies)], &[], 403),
        (
            "cors",
            &[("enable-cors", "true")],
            &[("origin", "https://b.example")],
            200,
        ),
        // The connections are opened for the first host.
        ("mutual", &[CA], &[], 421),
        ("not.covered", &[], &[], 421),
    ];
    let users = "kind: Secret\napiVersion: v1\nmetadata: {name: users, namespace: default}\n\
                 stringData: {auth: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}\n";
    let gateway = site(
        &backend,
        cases.map(|(name, annotations, ..)| (name, annotations)),
    )
    .setting("block-user-agents: crawler")
    .manifest(users)
    .manifest(ca("ca", &Authority::new("clients").pem(), None))
    .start();
    let mut both = Both::connect(&gateway, &backend, "allowed", None).await;
    for (name, _, fields, status) in cases {
        assert_eq!(both.status(name, fields).await, status, "{name}");
    }
}

#[tokio::test]
async fn both_versions_share_the_limits_of_a_client() {
    let backend = Backend::echo();
    let gateway = site(&backend, [("a", &[("limit-connections", "1")][..])]).start();
    let mut both = Both::connect(&gateway, &backend, "a", None).await;
    let _open = both.http3.begin(&head("POST", &host("a"), "/", &[])).await;
    eventually_async("it arrives", async || backend.connections() == 1).await;
    assert_eq!(both.http2.get(&host("a"), "/").await.unwrap().status, 503);
    assert_eq!(both.http3.get(&host("a"), "/").await.status, 503);
}

#[tokio::test]
async fn a_client_that_moves_keeps_the_address_of_its_handshake() {
    let backend = Backend::echo();
    let hosts = [
        ("a", &[][..]),
        ("b", &[("whitelist-source-range", "127.0.0.2/32")]),
    ];
    let gateway = site(&backend, hosts).workers(4).start();
    let client = Http3::connect(gateway.https, &host("a")).await;
    for _ in 0..10 {
        assert_eq!(client.get(&host("a"), "/").await.status, 200);
        client.move_to("127.0.0.2");
        assert_eq!(client.get(&host("b"), "/").await.status, 403);
    }
    assert!(
        backend
            .requests()
            .iter()
            .all(|request| request.field("x-real-ip") == Some("127.0.0.1"))
    );
}

#[tokio::test]
async fn resumed_session_keeps_client_certificate_until_revoked() {
    let (root, backend, a) = (Authority::new("clients"), Backend::echo(), host("a"));
    let gateway = site(&backend, [("a", &[CA][..])])
        .named("ca.yaml", &ca("ca", &root.pem(), None))
        .start();
    let config = config(Some(&client(&root, "ann")));
    let first = Http3::with(gateway.https, &a, config.clone()).await;
    let response = first.get(&a, "/").await;
    assert_eq!((response.status, response.field("alt-svc")), (200, None));
    let resumed = Http3::with(gateway.https, &a, config.clone()).await;
    assert_eq!(resumed.get(&a, "/").await.status, 200);
    assert_eq!(
        gateway.metric("portcullis_tls_handshakes_total{result=\"resumed\"}"),
        1.0
    );
    gateway.write(
        "ca.yaml",
        &ca("ca", &root.pem(), Some(&root.revocation_list(&[SERIAL]))),
    );
    super::client::soon(async { while first.get(&a, "/").await.status == 200 {} }).await;
    assert_eq!(resumed.get(&a, "/").await.status, 421);
    assert_eq!(
        Http3::with(gateway.https, &a, config)
            .await
            .get(&a, "/")
            .await
            .status,
        400
    );
}

#[tokio::test]
async fn each_host_gets_its_current_certificate() {
    let backend = Backend::echo();
    let renewed = || secret("own", &Authority::new("own").leaf(&["own.example"]).issue());
    let own = Ingress::new("own", "own.example")
        .path("Prefix", "/", "web")
        .tls("own");
    let gateway = site(&backend, [("a", &[][..])])
        .ingress(&own)
        .named("own.yaml", &renewed())
        .start();
    let over_tcp = |name| gateway.tls_client(name).wire.certificate();
    for name in [
        "a.site.example",
        "own.example",
        "unknown.example",
        "own.example",
    ] {
        let chain = Http3::connect(gateway.https, name)
            .await
            .quic
            .peer_identity()
            .unwrap();
        assert_eq!(
            chain.downcast::<Vec<CertificateDer<'_>>>().unwrap()[0],
            over_tcp(name),
            "{name}"
        );
        let before = over_tcp("own.example");
        gateway.write("own.yaml", &renewed());
        eventually("the new certificate", || over_tcp("own.example") != before);
    }
}

#[tokio::test]
async fn rejects_handshakes_for_unknown_and_passthrough_hosts() {
    let backend = Backend::echo();
    let setup = site(
        &backend,
        [("a", &[][..]), ("passed", &[("ssl-passthrough", "true")])],
    );
    let gateway = setup
        .setting("ssl-reject-handshake: true")
        .setting("enable-ssl-passthrough: true")
        .start();
    for name in ["unknown.example", "passed.site.example"] {
        let error = Http3::handshake(gateway.https, name, config(None))
            .await
            .err();
        let Some(ConnectionError::ConnectionClosed(close)) = error else {
            panic!("{name}: {error:?}")
        };
        assert_eq!(close.error_code, TransportErrorCode::crypto(112));
    }
    assert_eq!(
        Http3::connect(gateway.https, &host("a"))
            .await
            .get(&host("passed"), "/")
            .await
            .status,
        421
    );
}

#[tokio::test]
async fn transport_policies_have_the_same_effect() {
    let pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: web, namespace: default}\nspec: {}\n\
               status: {podIP: 127.0.0.1}\n";
    for (source, status) in [("127.0.0.0/8", 200), ("192.0.2.0/24", 403)] {
        let policy = format!(
            "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {{name: a, namespace: default}}\n\
             spec: {{rules: [{{from: [{{source: {{ipBlocks: [{source}]}}}}]}}]}}\n"
        );
        let backend = Backend::echo();
        let gateway = site(&backend, [("a", &[][..])])
            .manifest(pod)
            .manifest(policy)
            .start();
        assert_eq!(
            Both::connect(&gateway, &backend, "a", None)
                .await
                .status("a", &[])
                .await,
            status
        );
    }
}
