//! The state of hosts and the list of changes, in the JSON API and on the command line.
//! `tests/page` covers the web page.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use portcullis_base::clock::Timestamp;
use portcullis_testing::backend::{Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::{Value, json};

use crate::cli::explain::run_against;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, secret, service};

/// Gateway API objects that refer to Secret `tls` and Service `web`.
pub const GATEWAY_API: &str = "\
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: portcullis}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: portcullis
  listeners:
  - {name: http, protocol: HTTP, port: 80}
  - {name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: tls}]}}
  - {name: bare, protocol: HTTPS, port: 443, hostname: bare.example, tls: {certificateRefs: [{name: lost}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: route}
spec:
  hostnames: [route.test.example, uncovered.example, bare.example]
  parentRefs: [{name: edge}]
  rules:
  - backendRefs: [{name: web, port: 80}]
    matches: [{path: {value: /}}, {method: PUT, headers: [{name: X-Key, value: k3y}]}]
---
# Must not be mistaken for the HTTPRoute with its name.
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: route}
spec: {}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: broken}
spec:
  hostnames: [broken.test.example]
  parentRefs: [{name: edge}]
  rules: [{backendRefs: [{name: missing, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: split}
spec:
  hostnames: [split.test.example]
  parentRefs: [{name: edge}]
  rules: [{backendRefs: [{name: web, port: 80}, {name: missing, port: 80}]}]
";

pub fn site(name: &str, service: &str) -> Ingress {
    Ingress::new(name, &format!("{name}.test.example")).path("Prefix", "/", service)
}

/// Joins some fields of each item.
fn lines(list: &Value, fields: &[&str]) -> Vec<String> {
    let line = |item: &Value| {
        fields
            .iter()
            .filter_map(|field| item[field].as_str())
            .collect::<Vec<_>>()
            .join(": ")
    };
    list.as_array().unwrap().iter().map(line).collect()
}

fn verdicts(gateway: &Gateway) -> Vec<String> {
    lines(
        &gateway.api("verdicts?sort=host")["hosts"],
        &["host", "state", "symptom", "cause"],
    )
}

#[test]
fn host_state_matches_what_clients_see() {
    let (backend, authority) = (Backend::echo(), Authority::new("test"));
    let gateway = Setup::new()
        .setting("default-ssl-certificate: default/other")
        .service("web", &[backend.address()])
        .service("half", &[backend.address(), refusing_address()])
        .secret("tls", &authority.leaf(&["*.test.example"]).issue())
        .secret("other", &authority.leaf(&["other.example"]).issue())
        .secret(
            "early",
            &authority
                .leaf(&["early.example"])
                .valid(
                    Timestamp::from_unix(4_000_000_000),
                    Timestamp::from_unix(4_000_086_400),
                )
                .issue(),
        )
        .manifest(GATEWAY_API)
        .ingress(
            &Ingress::new("early", "early.example")
                .path("Prefix", "/", "web")
                .tls("early"),
        )
        .ingress(&site("half", "half"))
        .ingress(&site("plain", "web"))
        .ingress(&site("typo", "wbe"))
        .ingress(&site("wrong", "web").tls("other"))
        .ingress(
            &Ingress::new("wildcard", "*.test.example")
                .path("Prefix", "/", "web")
                .tls("tls"),
        )
        .start();
    for _ in 0..2 {
        assert_eq!(gateway.client().get("half.test.example", "/").status, 200);
    }
    eventually("the lost endpoint", || {
        gateway.api("host?name=half.test.example")["state"] == "degraded"
    });
    assert_eq!(
        verdicts(&gateway),
        [
            "bare.example: fails: Failed handshake: InvalidCertificateRef Secret default/lost",
            "broken.test.example: fails: 500 response: BackendNotFound HTTPRoute default/broken",
            "early.example: fails: Certificate not yet valid: CertificateNotYetValid Secret default/early",
            "half.test.example: degraded: Endpoint lost: EndpointUnhealthy Service default/half:80",
            "plain.test.example: works: Valid certificate",
            "route.test.example: works: Valid certificate",
            "split.test.example: degraded: Backend lost: BackendNotFound HTTPRoute default/split",
            "typo.test.example: fails: 503 response: ServiceNotFound Service default/wbe",
            "uncovered.example: fails: Wrong certificate: HostMismatch Secret default/tls",
            "wrong.test.example: degraded: Fallback certificate: HostMismatch Secret default/other",
            "*.test.example: works: Valid certificate",
        ]
    );
}

#[test]
fn a_held_renewal_is_the_symptom() {
    let authority = Authority::new("root");
    let backend = Backend::echo();
    let pair = |name| authority.leaf(&[name]).issue();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .named("tls.yaml", &secret("tls", &pair("a.example")))
        .ingress(
            &Ingress::new("a", "a.example")
                .path("Prefix", "/", "web")
                .tls("tls"),
        )
        .start();

    gateway.write("tls.yaml", &secret("tls", &pair("b.example")));
    eventually("the hold", || {
        verdicts(&gateway) == ["a.example: degraded: Renewal held: HostMismatch Secret default/tls"]
    });
}

#[test]
fn hosts_of_the_gateway_api_are_listed_with_their_traffic() {
    let (backend, host) = (Backend::echo(), "route.test.example");
    let pair = Authority::new("test")
        .intermediate("issuer")
        .leaf(&[host])
        .issue();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .secret("tls", &pair)
        .manifest(GATEWAY_API)
        .start();
    for mut client in [gateway.client(), gateway.tls_client(host)] {
        assert_eq!(client.get(host, "/").status, 200);
    }
    let routes = || gateway.api("hosts")["hosts"][2]["routes"].clone();
    eventually("the requests of both listeners", || {
        routes()[1]["requests"] == 2
    });
    assert_eq!(
        lines(&routes(), &["kind", "ingress", "backend"]),
        ["HTTPRoute: default/route: default/web:80"; 2]
    );
    assert_eq!(gateway.api("status")["hosts"], 5);
    let metrics = gateway.admin("/metrics");
    let counted = metrics
        .lines()
        .find(|line| line.starts_with("nginx_ingress_controller_requests{") && line.contains(host));
    assert!(
        counted.is_some_and(|line| line.ends_with(" 2")),
        "{counted:?}"
    );
    let certificate = &gateway.api(&format!("expiry?q={host}"))["certificates"][0];
    assert_eq!(
        lines(&certificate["chain"], &["issuer"]),
        ["issuer", "test"]
    );

    // This client knows no CA.
    let address = gateway.https.to_string();
    let arguments = [
        "s_client",
        "-verify_return_error",
        "-connect",
        &address,
        "-servername",
        host,
    ];
    assert!(
        !Command::new("openssl")
            .args(arguments)
            .output()
            .unwrap()
            .status
            .success()
    );
    let errors = || {
        lines(
            &gateway.api(&format!("host?name={host}"))["errors"],
            &["reason"],
        )
    };
    eventually("the failed handshake", || errors() == ["handshake_failed"]);
}

#[test]
fn a_missing_client_ca_and_a_failed_issuance_are_causes() {
    let validation =
        "validation: {caCertificateRefs: [{group: '', kind: ConfigMap, name: clients}]}";
    let listeners = format!("  tls: {{frontend: {{default: {{{validation}}}}}}}\n  listeners:");
    let state = tempfile::tempdir().unwrap();
    let gateway = Setup::new()
        .setting(&format!(
            "local-ca: true\nstate-dir: {}",
            state.path().display()
        ))
        .service("web", &[refusing_address()])
        .secret(
            "tls",
            &Authority::new("test").leaf(&["route.test.example"]).issue(),
        )
        .manifest(GATEWAY_API.replace("  listeners:", &listeners))
        .manifest(crate::fixtures::site::ingress(
            "public",
            "shop.invalid",
            &["{hosts: [shop.invalid]}"],
        ))
        .start();
    let all = verdicts(&gateway);
    for expected in [
        "shop.invalid: fails: Fake certificate: CertificateNotIssued Ingress default/public",
        "route.test.example: fails: Failed handshake: NoValidCACertificate Gateway default/edge",
    ] {
        assert!(all.iter().any(|verdict| verdict == expected), "{all:#?}");
    }
}

#[test]
fn a_policy_closes_a_host_only_if_it_allows_no_address() {
    let backend = Backend::echo();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&site("a", "web"))
        .start();
    for (kind, spec, state) in [
        (
            "AuthorizationPolicy",
            "{rules: [{from: [{source: {namespaces: [shop]}}]}]}",
            "fails",
        ),
        (
            "AuthorizationPolicy",
            "{rules: [{from: [{source: {ipBlocks: [10.0.0.0/8]}}]}]}",
            "works",
        ),
        ("PeerAuthentication", "{mtls: {mode: STRICT}}", "fails"),
        (
            "AuthorizationPolicy",
            "{action: DENY, rules: [{from: [{source: {ipBlocks: [0.0.0.0/1, '::/0']}}]}]}",
            "works",
        ),
    ] {
        let policy = format!(
            "apiVersion: security.istio.io/v1\nkind: {kind}\nmetadata: {{name: p}}\nspec: {spec}"
        );
        gateway.write("policy.yaml", &policy);
        eventually(spec, || {
            gateway.api("host?name=a.test.example")["state"] == state
        });
        assert_eq!(
            gateway.client().get("a.test.example", "/").status,
            403,
            "{spec}"
        );
        assert_eq!(
            gateway.api("explain?client=127.0.0.1&url=http://a.test.example")["status"],
            403
        );
    }
}

#[test]
fn denied_clients_are_those_that_a_trusted_proxy_reports() {
    let settings = [
        "use-forwarded-headers: true",
        "proxy-real-ip-cidr: 127.0.0.1/32",
        "access-log: false",
    ];
    let gateway = Gateway::in_front_of(
        refusing_address(),
        &[("allowlist-source-range", "10.0.0.0/8")],
        &settings,
    );
    let request =
        "GET /?token=t0ken HTTP/1.1\r\nHost: a.example\r\nX-Forwarded-For: 203.0.113.7\r\n\r\n";
    assert_eq!(gateway.client().ask(request).status, 403);
    let host = || gateway.api("host?name=a.example");
    eventually("the denial", || {
        host()["denied"][0]["reason"] == "source_denied"
    });
    assert_eq!(
        host()["denied"][0]["clients"],
        json!([{"network": "203.0.113.0/24", "count": 1}])
    );
    assert!(!host().to_string().contains("t0ken"));
}

#[test]
fn changes_and_the_start_of_a_problem_survive_a_restart() {
    let authority = Authority::new("test");
    let certificate = || secret("tls", &authority.leaf(&["a.test.example"]).issue());
    let gateway = Setup::new()
        .named("web.yaml", &service("web", &[refusing_address()]))
        .named("tls.yaml", &certificate())
        .ingress(&site("a", "web").tls("tls"))
        .start();
    let changes = || lines(&gateway.api("changes")["changes"], &["text", "object"]);
    let mut expected = Vec::new();
    let mut expect = |new: &[&'static str]| {
        expected.splice(..0, new.iter().copied());
        eventually(new[0], || changes().len() >= expected.len());
        assert_eq!(changes(), expected);
    };
    expect(&["Gateway started: Generation 1"]);
    gateway.write("tls.yaml", &certificate());
    expect(&["Certificate replaced: Secret default/tls"]);
    gateway.write("b.yaml", &site("b", "web").yaml());
    expect(&["Route added: Ingress default/b"]);
    gateway.write(
        "b.yaml",
        &site("b", "web").annotation("proxy-body-size", "5m").yaml(),
    );
    expect(&["Route changed: Ingress default/b"]);
    gateway.write("web.yaml", &service("web", &[]));
    expect(&[
        "Host fails: Service default/web",
        "Endpoint lost: Service default/web",
    ]);
    std::fs::remove_file(gateway.path("manifests/b.yaml")).unwrap();
    expect(&["Route removed: Ingress default/b"]);
    gateway.set("proxy-read-timeout: 7s");
    expect(&["Setting changed: proxy-read-timeout"]);

    let since = gateway.api("overview")["newest"]["since"].clone();
    eventually("another second", || gateway.api("overview")["now"] != since);
    gateway.restart();
    expect(&["Workers restarted: Generation 2"]);
    assert_eq!(gateway.api("overview")["newest"]["since"], since);
}

#[test]
fn commands_print_each_cause_once_and_watch_it() {
    let setup = Setup::new()
        .service("web", &[refusing_address()])
        .ingress(&site("a", "web"));
    let gateway = setup
        .ingress(&site("b", "late"))
        .ingress(&site("c", "late"))
        .start();
    let (_, hosts, _) = run_against(&gateway, &["hosts"]);
    let rows: Vec<_> = hosts.lines().skip(1).map(|row| &row[..38]).collect();
    assert_eq!(
        rows,
        [
            "b.test.example +1  fails  503 response",
            "a.test.example     works  Plain HTTP  "
        ]
    );
    assert_eq!(
        run_against(&gateway, &["hosts", "--all", "default/late"])
            .1
            .matches("fails")
            .count(),
        2
    );

    let (code, problems, _) = run_against(&gateway, &["problems"]);
    assert_eq!(
        (code, problems.matches("does not exist").count()),
        (1, 1),
        "{problems}"
    );
    assert!(
        problems.contains("b.test.example, c.test.example\n       Provide Service default/late"),
        "{problems}"
    );

    assert!(
        problems.contains("# This is for b.test.example. Adapt it"),
        "{problems}"
    );

    let arguments = [
        "problems",
        "--watch",
        "--output=json",
        "--admin",
        &gateway.admin.to_string(),
    ];
    let mut watch = portcullis()
        .args(arguments)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut printed = BufReader::new(watch.stdout.take().unwrap()).lines();
    let before = printed.next();
    gateway.write("late.yaml", &service("late", &[refusing_address()]));
    let after = printed.next();
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert_eq!(
        [before, after].map(|line| line.unwrap().unwrap().contains("ServiceNotFound")),
        [true, false]
    );
    assert_eq!(
        run_against(&gateway, &["problems"]),
        (0, "No problems.\n".into(), String::new())
    );
}

#[test]
fn one_cause_with_different_symptoms_is_listed_separately() {
    let backend = Backend::echo();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .service("missing", &[])
        .secret(
            "tls",
            &Authority::new("test").leaf(&["*.test.example"]).issue(),
        )
        .manifest(GATEWAY_API)
        .ingress(&site("spare", "missing").annotation("default-backend", "web"))
        .start();

    let problems = gateway.api("problems");
    let all = problems["problems"].as_array().unwrap();
    for (symptom, host) in [("Default backend", "spare"), ("Backend lost", "split")] {
        let found = all.iter().find(|problem| problem["symptom"] == symptom);
        let hosts = &found.unwrap_or_else(|| panic!("{problems}"))["hosts"];
        assert_eq!(*hosts, Value::from([format!("{host}.test.example")]));
    }
}

#[test]
fn a_redirect_needs_no_certificate_behind_a_load_balancer() {
    let backend = Backend::echo();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&site("forced", "web").annotation("force-ssl-redirect", "true"))
        .start();
    let states = || {
        ["host?name=", "explain?url=http://"]
            .map(|resource| gateway.api(&format!("{resource}forced.test.example"))["state"].clone())
    };
    assert_eq!(states(), ["fails"; 2]);

    gateway.apply("use-forwarded-headers: true");
    eventually("the host works", || states() == ["works"; 2]);
}
