//! `explain` predicts what real requests get, and has no effect on them.

use portcullis::testing::backend::{Backend, refusing_address};
use portcullis::testing::certificates::Authority;
use portcullis::testing::grpc::Grpc;
use serde_json::{Value, json};

use crate::gateway::{Gateway, Setup};
use crate::launcher::portcullis;
use crate::manifests::Ingress;
use crate::verdicts::{GATEWAY_API, site};

/// Returns exit code, standard output and standard error.
pub fn run_against(gateway: &Gateway, arguments: &[&str]) -> (i32, String, String) {
    let mut command = portcullis();
    let output = command.args(arguments).args(["--admin", &gateway.admin.to_string()]).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[test]
fn predicts_the_status_of_real_requests() {
    let backend = Backend::echo();
    let annotated = |name, key, value| site(name, "web").annotation(key, value);
    let users = "{apiVersion: v1, kind: Secret, metadata: {name: users}, \
        stringData: {auth: 'user:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g='}}";
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .service("empty", &[])
        .service("stopped", &[refusing_address()])
        .secret("tls", &Authority::new("test").leaf(&["*.test.example"]).issue())
        .manifest(GATEWAY_API)
        .manifest(users)
        .ingress(&site("secure", "web").tls("tls"))
        .ingress(&site("empty", "empty"))
        .ingress(&site("stopped", "stopped"))
        .ingress(&Ingress::new("paths", "paths.test.example").path("Exact", "/cart", "web"))
        .ingress(&annotated("office", "allowlist-source-range", "10.0.0.0/8"))
        .ingress(&annotated("closed", "allowlist-source-range", "office"))
        .ingress(&annotated("moved", "permanent-redirect", "https://secure.test.example/"))
        .ingress(&annotated("rewritten", "rewrite-target", "/new"))
        .ingress(&annotated("partners", "auth-tls-secret", "default/missing").tls("tls"))
        .ingress(&annotated("login", "auth-type", "basic").annotation("auth-secret", "users"))
        .start();
    for (scheme, name, path, status, words) in [
        ("https", "secure", "/", 200, "The certificate is valid until"),
        ("http", "secure", "/a", 308, "to https://secure.test.example/a"),
        ("https", "paths", "/a/../cart", 200, "Fake certificate"),
        ("http", "paths", "/cart/", 404, "Rules of paths.test.example: /cart (Exact)"),
        ("http", "unknown", "/", 404, "No Ingress or route has the host"),
        ("http", "empty", "/", 503, "Give Service default/empty a ready endpoint"),
        ("http", "stopped", "/", 502, "accepts no connections"),
        ("http", "office", "/", 403, "rejects the address 127.0.0.1"),
        ("http", "closed", "/", 503, "Correct or remove allowlist-source-range"),
        ("http", "moved", "/", 301, "The route redirects"),
        ("http", "rewritten", "/old", 200, "The backend gets /new"),
        ("https", "partners", "/", 403, "Secret default/missing does not exist"),
        ("http", "login", "/", 401, "password are required"),
        ("http", "route", "/", 200, "HTTPRoute default/route"),
        ("https", "route", "/", 200, "HTTPRoute default/route"),
        ("https", "broken", "/", 500, "Service default/missing does not exist"),
    ] {
        let host = format!("{name}.test.example");
        let mut client = if scheme == "https" { gateway.tls_client(&host) } else { gateway.client() };
        assert_eq!(client.get(&host, path).status, status, "{host}");
        let explained = gateway.api(&format!("explain?client=127.0.0.1&url={scheme}://{host}{path}"));
        assert_eq!(explained["status"], json!(Some(status).filter(|status| *status != 200)), "{explained:#}");
        assert!(explained.to_string().contains(words), "{explained:#}");
    }

    let (code, table, _) =
        run_against(&gateway, &["explain", "route.test.example", "-X", "PUT", "-H", "X-Key: k3y"]);
    assert!(code == 0 && table.contains("(Prefix, method PUT, header x-key) matches"), "{table}");
    assert!(!gateway.api("host?name=route.test.example").to_string().contains("k3y"));
    let office = ["explain", "http://office.test.example", "--output=json", "--client=10.1.2.3"];
    assert_eq!(run_against(&gateway, &office[..3]).0, 1);
    assert_eq!(serde_json::from_str::<Value>(&run_against(&gateway, &office).1).unwrap()["state"], "works");
    let (code, _, error) = run_against(&gateway, &["explain", "ftp://office.test.example"]);
    assert!(code == 2 && error.contains("expected a URL such as"), "{error}");
}

#[test]
fn opens_no_connection_and_uses_up_no_limit() {
    let backend = Backend::echo();
    let collector = Grpc::plain();
    let mut gateway = Setup::new()
        .setting("enable-opentelemetry: true\notlp-collector-host: 127.0.0.1")
        .setting(&format!("otlp-collector-port: {}", collector.address().port()))
        .setting("enable-ssl-passthrough: true")
        .service("web", &[backend.address()])
        .ingress(&site("limited", "web").annotation("limit-rpm", "1"))
        .ingress(&site("passed", "web").annotation("ssl-passthrough", "true"))
        .start();
    for url in ["http://limited.test.example/explained", "https://passed.test.example/"].repeat(10) {
        let explained = gateway.api(&format!("explain?client=127.0.0.1&url={url}"));
        assert_eq!(explained["state"], "works", "{explained:#}");
    }
    assert_eq!(backend.connections(), 0);
    assert_eq!(gateway.api("hosts")["hosts"][0]["routes"][0]["requests"], 0);
    assert_eq!(gateway.client().get("limited.test.example", "/sent").status, 200);
    gateway.terminate();
    gateway.wait();
    let spans = collector.requests().iter().map(|call| String::from_utf8_lossy(&call.body)).collect();
    for output in [gateway.log(), spans] {
        assert!(output.contains("/sent") && !output.contains("/explained"), "{output}");
    }
}

#[test]
fn names_the_right_url_for_the_port_of_the_other_scheme() {
    let gateway = Gateway::before(&Backend::echo());
    let (http, https) = (gateway.http.port(), gateway.https.port());
    for (url, status) in
        [(format!("https://a.example:{http}"), None), (format!("http://a.example:{https}"), Some(400))]
    {
        let explained = gateway.api(&format!("explain?url={url}"));
        assert_eq!((explained["state"].as_str(), explained["status"].as_u64()), (Some("fails"), status));
        assert!(explained.to_string().contains(&format!("Use https://a.example:{https}/.")), "{explained}");
    }
}
