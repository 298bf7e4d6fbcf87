//! Tests of the admin port over a real socket.

mod causes;
mod monitor;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostName;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_certs::map::{CertificateBinding, HostCertificates, ServedCertificate};
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_telemetry::generations::Crash;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::fixtures::{GatewayFixture, object, observe};
use super::serve;
use super::view::View;

struct Server {
    address: std::net::SocketAddr,
    view: watch::Sender<Arc<View>>,
    _stop: watch::Sender<bool>,
}

impl Server {
    async fn start(gateway: GatewayFixture) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (state, view) = gateway.state();
        let (_stop, stopped) = watch::channel(false);
        tokio::spawn(serve(vec![listener.into_std().unwrap()], Arc::new(state), stopped).unwrap());
        Self {
            address,
            view,
            _stop,
        }
    }

    /// Sends `request` and returns the complete response.
    async fn exchange(&self, request: &str) -> String {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        String::from_utf8(answer).unwrap()
    }

    async fn get(&self, path: &str) -> Reply {
        self.request("GET", path, "localhost").await
    }

    async fn request(&self, method: &str, path: &str, host: &str) -> Reply {
        let request =
            format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        let answer = self.exchange(&request).await;
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Reply {
            status,
            head: head.to_ascii_lowercase(),
            body: body.to_owned(),
        }
    }

    fn set_view(&self, change: impl FnOnce(&mut View)) {
        let mut view = View::clone(&self.view.borrow());
        change(&mut view);
        self.view.send_replace(Arc::new(view));
    }
}

struct Reply {
    status: u16,
    head: String,
    body: String,
}

impl Reply {
    fn json(&self) -> Value {
        assert!(
            self.head.contains("content-type: application/json"),
            "{}",
            self.head
        );
        serde_json::from_str(&self.body).unwrap()
    }
}

const PATHS: [&str; 19] = [
    "/",
    "/healthz",
    "/readyz",
    "/metrics",
    "/api/v1/status",
    "/api/v1/certificates",
    "/api/v1/hosts",
    "/api/v1/policies",
    "/api/v1/grants",
    "/api/v1/diagnostics",
    "/api/v1/overview",
    "/api/v1/verdicts",
    "/api/v1/host?name=shop.example.com",
    "/api/v1/problems",
    "/api/v1/explain?url=shop.example.com",
    "/api/v1/changes",
    "/api/v1/expiry",
    "/api/v1/handshakes",
    "/page/main.js",
];

#[tokio::test]
async fn probes_follow_the_view() {
    let server = Server::start(GatewayFixture::sample()).await;
    let codes = async || {
        (
            server.get("/healthz").await.status,
            server.get("/readyz").await.status,
        )
    };
    assert_eq!(codes().await, (200, 200));

    server.set_view(|view| {
        view.ready = false;
        view.sources[0].synced = false;
    });
    assert_eq!(codes().await, (200, 503));
    assert_eq!(
        server.get("/readyz").await.body,
        "waiting for the first list of directory\n"
    );

    server.set_view(|view| {
        view.ready = true;
        view.draining = true;
    });
    assert_eq!(codes().await, (500, 503));
}

#[tokio::test]
async fn a_draining_pod_with_http3_stays_ready() {
    for (source, use_http3, status) in [
        (SourceKind::Kubernetes, true, 200),
        (SourceKind::Kubernetes, false, 503),
        (SourceKind::Directory, true, 503),
    ] {
        let server = Server::start(GatewayFixture::new(Settings {
            source,
            use_http3,
            ..Settings::default()
        }))
        .await;
        server.set_view(|view| view.draining = true);
        assert_eq!(
            (
                server.get("/healthz").await.status,
                server.get("/readyz").await.status
            ),
            (500, status)
        );
    }
}

#[tokio::test]
async fn certificates_have_the_documented_shape() {
    let answer = Server::start(GatewayFixture::sample())
        .await
        .get("/api/v1/certificates")
        .await
        .json();
    let rows = answer["certificates"].as_array().unwrap();
    assert_eq!(rows.len(), 3);

    let generated = &rows[0];
    assert_eq!(
        (&generated["secret"], &generated["default"]),
        (&Value::Null, &json!(true))
    );
    assert_eq!(
        (&generated["hosts"], &generated["ocsp"]["state"]),
        (&json!([]), &json!("no_responder"))
    );

    let shop = &rows[2];
    assert_eq!(shop["secret"], "shop/tls");
    assert_eq!(
        shop["names"],
        json!(["shop.example.com", "*.shop.example.com"])
    );
    assert_eq!(shop["hosts"], json!(["shop.example.com"]));
    assert_eq!(
        (&shop["algorithm"], &rows[1]["algorithm"]),
        (&json!("ECDSA P-256"), &json!("RSA"))
    );
    assert_eq!(
        shop["ocsp"],
        json!({
            "state": "good", "this_update": "2023-11-14T22:13:20Z", "next_update": "2023-11-14T23:13:20Z",
            "next_fetch": "2023-11-14T22:43:20Z", "last_error": "timeout",
        })
    );
    assert_eq!(
        rows[1]["ocsp"],
        json!({
            "state": "pending", "this_update": null, "next_update": null,
            "next_fetch": null, "last_error": null,
        })
    );
    for key in ["not_before", "not_after"] {
        let time = shop[key].as_str().unwrap();
        time::OffsetDateTime::parse(time, &time::format_description::well_known::Rfc3339).unwrap();
    }
    for key in ["serial", "fingerprint"] {
        let hex = shop[key].as_str().unwrap();
        assert!(
            !hex.is_empty()
                && hex
                    .bytes()
                    .all(|b| b.is_ascii_hexdigit() && !b.is_ascii_uppercase())
        );
    }
}

#[tokio::test]
async fn equal_certificates_from_two_secrets_have_two_rows() {
    let mut gateway = GatewayFixture::new(Settings {
        enable_ocsp: false,
        ..Settings::default()
    });
    gateway.route("a.example.com", "/", "a/web");
    gateway.route("b.example.com", "/", "b/web");
    gateway.certificate("a/tls", &["a.example.com"], KeyPairAlgorithm::EcdsaP256);
    let name = HostName::new("a.example.com").unwrap();
    let first = gateway
        .snapshot
        .certificates
        .exact
        .get(&name)
        .unwrap()
        .iter()
        .next()
        .unwrap()
        .clone();
    let pair = first.certificate.pair.clone();
    let twin = Arc::new(ServedCertificate {
        pair,
        secret: Some(object("b/tls")),
        handshakes: Arc::default(),
        secret_created: None,
    });
    let of_host = HostCertificates::new(
        CertificateBinding {
            certificate: twin,
            ..first
        },
        [],
    );
    gateway
        .snapshot
        .certificates
        .exact
        .insert(HostName::new("b.example.com").unwrap(), Arc::new(of_host));
    let answer = Server::start(gateway)
        .await
        .get("/api/v1/certificates")
        .await
        .json();
    let rows = answer["certificates"].as_array().unwrap();
    let secrets: Vec<_> = rows
        .iter()
        .map(|row| (&row["secret"], &row["hosts"]))
        .collect();
    assert_eq!(
        secrets[1..],
        [
            (&json!("a/tls"), &json!(["a.example.com"])),
            (&json!("b/tls"), &json!(["b.example.com"])),
        ]
    );
    assert!(rows.iter().all(|row| row["ocsp"]["state"] == "disabled"));
}

#[tokio::test]
async fn status_has_the_documented_shape() {
    let mut gateway = GatewayFixture::sample();
    gateway.view.last_restart_error = Some("port in use".into());
    gateway.view.last_crash = Some(Crash {
        reason: "killed".into(),
        at: Timestamp::from_unix(1_700_000_000),
    });
    let status = Server::start(gateway)
        .await
        .get("/api/v1/status")
        .await
        .json();
    assert_eq!(
        (&status["generation"], &status["ready"]),
        (&json!(7), &json!(true))
    );
    let pending =
        json!([{ "key": "http-port", "reason": "listeners are opened before workers start" }]);
    assert_eq!(status["pending_restart"], pending);
    assert_eq!(status["last_restart_error"], "port in use");
    assert_eq!(
        status["last_crash"],
        json!({ "reason": "killed", "at": "2023-11-14T22:13:20Z" })
    );
    assert_eq!(status["started"], "2023-11-14T22:13:20Z");
    assert!(status["uptime_seconds"].as_u64().unwrap() > 0);
    let counted =
        ["hosts", "routes", "certificates", "clusters", "endpoints"].map(|key| &status[key]);
    assert_eq!(
        counted,
        [&json!(3), &json!(4), &json!(3), &json!(4), &json!(3)]
    );
    assert_eq!(
        status["diagnostics"],
        json!({ "error": 1, "warning": 1, "info": 0 })
    );
    assert_eq!(status["workers"][1]["connections"], 1);
    assert_eq!(status["workers"][0]["handshakes_failed"], 1);
    assert_eq!(status["workers"][0]["pid"], std::process::id());
    assert_eq!(status["version"], env!("CARGO_PKG_VERSION"));
}

#[tokio::test]
async fn hosts_list_their_routes_and_request_counts() {
    let answer = Server::start(GatewayFixture::sample())
        .await
        .get("/api/v1/hosts")
        .await
        .json();
    let shop = &answer["hosts"][2];
    assert_eq!(
        (&shop["host"], &shop["tls"]),
        (&json!("shop.example.com"), &json!(true))
    );
    assert_eq!(
        shop["routes"][1],
        json!({
            "path": "/", "ingress": "shop/web", "backend": "shop/web-service:80", "protocol": "HTTP/1.1",
            "endpoints": 1, "unhealthy": [], "unavailable": null, "requests": 2, "failed": 1,
        })
    );
}

#[tokio::test]
async fn endpoints_that_are_skipped_are_reported() {
    let gateway = GatewayFixture::sample();
    let unhealthy = |cluster: &&Arc<Cluster>| cluster.key.service.name.starts_with("web");
    for cluster in gateway.snapshot.clusters.0.values().filter(unhealthy) {
        assert!(
            cluster
                .health(0)
                .unwrap()
                .check_failed(Timestamp::from_unix(1_700_000_000))
        );
        cluster.failures.add_one();
    }
    let server = Server::start(gateway).await;
    let hosts = server.get("/api/v1/hosts").await.json();
    let reported = json!([{ "endpoint": "192.0.2.1:80", "reason": "health_check", "since": "2023-11-14T22:13:20Z" }]);
    let of_routes = |at: usize| hosts["hosts"][2]["routes"][at]["unhealthy"].clone();
    assert_eq!([of_routes(0), of_routes(1)], [json!([]), reported]);
    assert_eq!(
        server.get("/api/v1/status").await.json()["endpoints_unhealthy"],
        2
    );
    let metrics = server.get("/metrics").await.body;
    let of_shop = "{namespace=\"shop\",service=\"web-service\"";
    for sample in [
        format!(
            "portcullis_endpoint_unhealthy{of_shop},endpoint=\"192.0.2.1:80\",reason=\"health_check\"}} 1\n"
        ),
        format!("portcullis_endpoint_failures_total{of_shop}}} 1\n"),
    ] {
        assert!(metrics.contains(&sample), "{metrics}");
    }
}

#[tokio::test]
async fn fail_closed_route_reports_the_reason() {
    let mut gateway = GatewayFixture::sample();
    gateway.close("shop.example.com", "auth-url");
    let answer = Server::start(gateway)
        .await
        .get("/api/v1/hosts")
        .await
        .json();
    let route = &answer["hosts"][2]["routes"][1];
    let told = (&route["backend"], &route["unavailable"]);
    assert_eq!(
        told,
        (
            &json!(null),
            &json!("closed: the auth-url annotation of its Ingress is invalid or not supported")
        )
    );
}

#[cfg(unix)]
#[tokio::test]
async fn diagnostics_can_have_file_names_that_are_not_utf8() {
    use std::os::unix::ffi::OsStrExt;
    let mut gateway = GatewayFixture::sample();
    let file = std::ffi::OsStr::from_bytes(b"odd\xff.yaml");
    let mut all: Vec<_> = gateway.view.diagnostics.iter().cloned().collect();
    all[1].file = Some(Arc::new(file.into()));
    gateway.view.diagnostics = all.into_iter().collect();
    let answer = Server::start(gateway)
        .await
        .get("/api/v1/diagnostics")
        .await
        .json();
    assert_eq!(
        answer["diagnostics"][0],
        json!({
            "severity": "error", "object": { "kind": "Ingress", "namespace": "blog", "name": "<img src=x>" },
            "field": "spec.tls[0].secretName", "reason": "SecretNotFound", "message": "a \"message\"",
        })
    );
    assert_eq!(answer["diagnostics"][1]["file"], "odd\u{fffd}.yaml");
}

#[tokio::test]
async fn nothing_secret_is_reachable() {
    let gateway = GatewayFixture::sample();
    let keys: Vec<_> = gateway
        .pairs
        .iter()
        .map(|pair| pair.key_pem.clone())
        .collect();
    let server = Server::start(gateway).await;
    for path in PATHS {
        let reply = server.get(path).await;
        assert_eq!(reply.status, 200, "{path}");
        assert!(!reply.body.contains("PRIVATE KEY"), "{path}");
        for key in &keys {
            for line in key.lines().filter(|line| !line.starts_with("-----")) {
                assert!(!reply.body.contains(line), "{path}");
                let hex: String = STANDARD
                    .decode(line)
                    .unwrap()
                    .iter()
                    .map(|b| format!("{b:02x}"))
                    .collect();
                assert!(!reply.body.contains(&hex), "{path}");
            }
        }
    }
}

#[tokio::test]
async fn responses_are_protected_from_other_websites() {
    let server = Server::start(GatewayFixture::sample()).await;
    for path in PATHS
        .into_iter()
        .chain(["/nowhere", "/api/v1/certificates/../../x", "//"])
    {
        let Reply { head, .. } = server.get(path).await;
        assert!(!head.contains("access-control-"), "{head}");
        for header in [
            "content-security-policy: default-src 'none'",
            "x-content-type-options: nosniff",
            "cache-control: no-store",
            "x-frame-options: deny",
        ] {
            assert!(head.contains(header), "{path}: {head}");
        }
    }
    let page = server.get("/").await;
    assert!(
        page.head.contains("script-src 'self';") && !page.head.contains("unsafe"),
        "{}",
        page.head
    );
    assert!(
        !page.body.contains("<img"),
        "object names are not part of the HTML"
    );
}

#[tokio::test]
async fn unknown_host_names_are_rejected_on_all_paths() {
    let server = Server::start(GatewayFixture::sample()).await;
    for path in PATHS {
        assert_eq!(
            server.request("GET", path, "rebound.example").await.status,
            421,
            "{path}"
        );
        assert_eq!(
            server.request("GET", path, "10.0.0.7:10254").await.status,
            200,
            "{path}"
        );
    }
    let told = Settings {
        admin_hosts: vec!["portcullis.ingress.svc".into()],
        ..Settings::default()
    };
    let server = Server::start(GatewayFixture::new(told)).await;
    assert_eq!(
        server
            .request("GET", "/metrics", "portcullis.ingress.svc:10254")
            .await
            .status,
        200
    );
}

#[tokio::test]
async fn only_get_and_head_are_allowed() {
    let server = Server::start(GatewayFixture::sample()).await;
    for method in [
        "POST", "PUT", "DELETE", "OPTIONS", "TRACE", "PATCH", "CONNECT",
    ] {
        let path = if method == "CONNECT" {
            "localhost:80"
        } else {
            "/healthz"
        };
        let reply = server.request(method, path, "localhost").await;
        assert_eq!(reply.status, 405, "{method}");
        assert!(reply.head.contains("allow: get, head"), "{}", reply.head);
    }
    let head = server.request("HEAD", "/metrics", "localhost").await;
    assert_eq!((head.status, head.body.as_str()), (200, ""));
    assert_eq!(server.get("/nowhere").await.status, 404);
}

#[tokio::test]
async fn a_request_head_that_is_too_long_is_rejected() {
    let server = Server::start(GatewayFixture::sample()).await;
    let answer = server
        .exchange(&format!(
            "GET / HTTP/1.1\r\nX: {}\r\n\r\n",
            "x".repeat(20_000)
        ))
        .await;
    assert!(answer.starts_with("HTTP/1.1 431 "), "{answer}");
}

#[tokio::test]
async fn invalid_parameters_are_named() {
    let server = Server::start(GatewayFixture::sample()).await;
    for (resource, status, start) in [
        (
            "verdicts?limit=-1",
            400,
            "invalid limit \"-1\": expected a number",
        ),
        ("verdicts?sort=best", 400, "invalid sort"),
        ("changes?kind=%ff", 400, "invalid kind"),
        ("explain", 400, "the parameter url is missing"),
        ("explain?url=a.example&header=a", 400, "invalid header"),
        ("host?name=a.example", 404, "no route"),
    ] {
        let reply = server.get(&format!("/api/v1/{resource}")).await;
        assert!(
            reply.status == status && reply.body.starts_with(start),
            "{resource}: {}",
            reply.body
        );
    }
}

#[tokio::test]
async fn stalled_metrics_stream_delays_no_other_client() {
    const ROUTES: usize = 1500;
    let mut gateway = GatewayFixture::new(Settings::default());
    for number in 0..ROUTES {
        observe(
            &gateway.route(&format!("{number}.example"), "/", "shop/web"),
            &http::Method::GET,
            200,
        );
    }
    let server = Server::start(gateway).await;
    let mut stalled = TcpStream::connect(server.address).await.unwrap();
    stalled
        .write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .unwrap();
    stalled.read_u8().await.unwrap();

    let reply = tokio::time::timeout(Duration::from_secs(100), server.get("/metrics"))
        .await
        .unwrap();
    assert!(
        reply.head.contains("transfer-encoding: chunked") && reply.body.ends_with("\r\n0\r\n\r\n")
    );
    assert_eq!(
        reply
            .body
            .matches("nginx_ingress_controller_response_size_count{")
            .count(),
        ROUTES
    );
}
