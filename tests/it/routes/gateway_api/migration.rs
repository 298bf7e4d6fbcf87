//! `portcullis migrate --to gateway-api`.

use std::collections::BTreeSet;
use std::process::Output;

use serde_json::Value;

use super::*;
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{secret, service};

fn convert(manifests: &str) -> Output {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("all.yaml"), manifests).unwrap();
    let mut command = portcullis();
    command
        .args(["migrate", "--to", "gateway-api"])
        .arg(folder.path())
        .output()
        .unwrap()
}

/// Returns a backend that responds with its name and the request's host and target.
fn describing(name: &'static str) -> Backend {
    Backend::on_request(move |request, wire| {
        let body = format!("{name} {:?} {}", request.field("host"), request.target);
        let _ = wire.send(format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        ));
        After::KeepAlive
    })
}

fn ingresses() -> String {
    let on = |host: &str, name| Ingress::new(name, &format!("{host}.example")).tls("tls");
    let many = (0..20).fold(on("shop", "many"), |it, at| {
        it.path("Exact", &format!("/{at}"), "api")
    });
    let ingresses = [
        many.annotation("ssl-redirect", "false")
            .annotation("enable-cors", "true"),
        on("shop", "shop")
            .default_backend("web")
            .path("Prefix", "/docs/", "api")
            .annotation("app-root", "/home")
            .annotation("server-alias", "alias.example")
            .annotation("from-to-www-redirect", "true"),
        on("shop", "admin")
            .path("ImplementationSpecific", "/admin", "api")
            .annotation("auth-type", "basic")
            .annotation("auth-secret", "users"),
        on("shop", "public")
            .path_to("Prefix", "/admin/public", "web", "{name: http}")
            .annotation("affinity", "cookie"),
        on("shop", "denied")
            .path("Prefix", "/denied", "web")
            .annotation("allowlist-source-range", "192.0.2.0/24"),
        on("shop", "moved")
            .path("Prefix", "/api", "web")
            .annotation("temporal-redirect", "https://api.example$uri"),
        on("api", "api")
            .path("ImplementationSpecific", "/api(/|$)(.*)", "api")
            .annotation("rewrite-target", "/$2")
            .annotation("upstream-vhost", "$service_name.internal"),
        on("api", "root")
            .path("Prefix", "/", "web")
            .path("Prefix", "/docs", "web")
            .annotation("rewrite-target", "/"),
        on("api", "login")
            .path("Prefix", "/admin", "web")
            .annotation("auth-url", "https://$host/api/check"),
        on("api", "away")
            .path("ImplementationSpecific", "/denied(.*)", "web")
            .annotation("rewrite-target", "https://b.example/$1"),
        on("split", "scheme")
            .path("Prefix", "/api", "secure-direct")
            .annotation("backend-protocol", "AUTO_HTTP"),
        on("split", "main").path("Prefix", "/docs", "web"),
        on("split", "canary")
            .path("Prefix", "/docs", "api")
            .annotation("canary", "true")
            .annotation("canary-by-header", "x-beta")
            .annotation("canary-by-cookie", "beta"),
        on("secure", "secure")
            .path("Prefix", "/", "secure")
            .annotation("backend-protocol", "HTTPS")
            .annotation("proxy-ssl-verify", "on")
            .annotation("proxy-ssl-name", "web.example")
            .annotation("proxy-ssl-secret", "ca"),
        on("direct", "direct")
            .path("Prefix", "/", "secure-direct")
            .annotation("ssl-passthrough", "true"),
    ];
    ingresses.map(|ingress| ingress.yaml()).concat()
}

#[test]
fn converted_objects_respond_like_the_ingresses() {
    let hosts = [
        "shop", "www.shop", "alias", "api", "split", "secure", "direct",
    ]
    .map(|it| format!("{it}.example"));
    let (web, api, authority) = (describing("web"), describing("api"), Authority::new("test"));
    let secure = Backend::describing_tls(&authority.leaf(&["web.example"]).issue(), None);
    let services = [
        ("web", &web),
        ("api", &api),
        ("secure", &secure),
        ("secure-direct", &secure),
    ];
    let common = services
        .map(|(name, backend)| service(name, &[backend.address()]))
        .concat()
        + USERS
        + &secret(
            "tls",
            &authority
                .leaf(&hosts.each_ref().map(String::as_str))
                .issue(),
        )
        + &format!(
            "---\n{{apiVersion: v1, kind: Secret, metadata: {{name: ca}}, stringData: {{ca.crt: {:?}}}}}\n",
            authority.pem()
        )
        + &object(
            "GatewayClass",
            "portcullis",
            "controllerName: portcullis.dev/gateway-controller",
        );
    let output = convert(&(ingresses() + &common));
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let converted = String::from_utf8(output.stdout).unwrap();
    assert!(
        converted.contains("kind: BackendTLSPolicy") && !converted.contains("PRIVATE"),
        "{converted}"
    );

    let gateways = [ingresses(), converted.clone(), ingresses() + &converted].map(|routes| {
        let setup = Setup::new().setting("controller-class: k8s.io/ingress-nginx");
        setup
            .setting("enable-ssl-passthrough: true")
            .manifest(&common)
            .manifest(routes)
            .start()
    });
    let paths = "/ /0 /19 /19/ /docs /docs/a?b /admin /administrator /admin/public /admin/public/a /admin/publicity \
                 /denied /api /API/a/b?c /apis";
    let fields = [
        "Origin: https://b.example\r\n",
        CREDENTIALS,
        "X-Beta: always\r\n",
        "Cookie: a=b; beta=always\r\n",
        "X-Beta: never\r\nCookie: beta=always\r\n",
    ];
    let mut statuses = BTreeSet::new();
    for (host, is_tls) in hosts.iter().flat_map(|host| [(host, false), (host, true)]) {
        let mut clients = gateways.each_ref().map(|it| {
            if is_tls {
                it.tls_client(host)
            } else {
                it.client()
            }
        });
        for (path, fields) in paths
            .split(' ')
            .flat_map(|path| fields.map(|fields| (path, fields)))
        {
            let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n");
            let [before, after, beside] = clients.each_mut().map(|client| {
                let response = client.ask(&request);
                let mut names: BTreeSet<_> = response
                    .fields
                    .0
                    .iter()
                    .map(|(name, _)| name.clone())
                    .collect();
                // Browsers read these only in the response to a preflight request.
                for name in ["allow-headers", "allow-methods", "max-age"] {
                    names.remove(&format!("access-control-{name}"));
                }
                // ingress-nginx doesn't send these headers with the `from-to-www-redirect`
                // response.
                names.retain(|name| {
                    name != "strict-transport-security" || *host != "www.shop.example"
                });
                let certificate = is_tls.then(|| client.wire.certificate());
                (
                    response.status,
                    response.field("location").map(str::to_owned),
                    response.text(),
                    names,
                    certificate,
                )
            });
            assert_eq!(beside, before, "TLS: {is_tls}, {request}");
            // Only Ingress annotations apply to paths without a rule.
            let has_no_rule = after.2.contains("no route") && before.0 != 200;
            assert!(
                after == before || has_no_rule,
                "TLS: {is_tls}, {request}{before:?}\n{after:?}"
            );
            statuses.insert(before.0);
        }
    }
    assert_eq!(statuses, [200, 301, 302, 308, 401, 403, 404].into());
}

#[test]
fn a_host_is_converted_completely_or_not_at_all() {
    let ingresses = [
        Ingress::new("open", "a.example").path("Prefix", "/", "web"),
        Ingress::new("admin", "a.example")
            .path("Prefix", "/admin", "web")
            .annotation("auth-secret", "missing"),
        Ingress::new("other", "b.example")
            .path("Prefix", "/", "web")
            .tls("not-in-the-input"),
    ];
    let output = convert(&ingresses.map(|ingress| ingress.yaml()).concat());
    let [objects, errors] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    assert_eq!(output.status.code(), Some(1));
    assert!(
        errors.starts_with(
            "error: host a.example is not converted: auth-secret of Ingress default/admin"
        ),
        "{errors}"
    );
    assert!(
        objects.contains("not-in-the-input") && !objects.contains("a.example"),
        "{objects}"
    );
}

#[test]
fn settings_that_do_not_apply_to_routes_become_annotations() {
    let installation = "---
apiVersion: apps/v1
kind: Deployment
metadata: {name: nginx, namespace: default}
spec: {template: {spec: {containers: [{args: [/nginx-ingress-controller, --configmap=default/nginx]}]}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: nginx}, data: {force-ssl-redirect: 'true', proxy-body-size: 2k}}
";
    let ingress = Ingress::new("web", "a.example")
        .path("Prefix", "/", "web")
        .yaml();
    let output =
        convert(&(ingress.replace("spec:", "spec:\n  ingressClassName: nginx") + installation));
    let objects: Vec<Value> =
        serde_saphyr::from_multiple(&String::from_utf8_lossy(&output.stdout)).unwrap();
    let expected = serde_json::json!({"portcullis.dev/force-ssl-redirect": "true", "portcullis.dev/proxy-body-size": "2048"});
    assert_eq!(
        objects
            .last()
            .map(|route| &route["metadata"]["annotations"]),
        Some(&expected),
        "{output:?}"
    );
}

#[test]
fn hosts_keep_the_default_certificate() {
    let (web, pair) = (
        describing("web"),
        Authority::new("test").leaf(&["a.example"]).issue(),
    );
    let common = service("web", &[web.address()])
        + &secret("fallback", &pair)
        + &object(
            "GatewayClass",
            "portcullis",
            "controllerName: portcullis.dev/gateway-controller",
        );
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .tls("null")
        .yaml();
    let output = convert(&(ingress.clone() + &common));
    assert!(output.status.success(), "{output:?}");
    let warnings = String::from_utf8(output.stderr).unwrap();
    let is_general = |line: &str| line.contains("X-Accel-Redirect");
    assert!(warnings.lines().all(is_general), "{warnings}");
    let converted = String::from_utf8(output.stdout).unwrap();
    let start = |routes: &str| {
        Setup::new()
            .setting("default-ssl-certificate: default/fallback")
            .manifest(&common)
            .manifest(routes)
            .start()
    };
    let [before, after] = [&ingress, &converted].map(|routes| {
        let gateway = start(routes);
        let mut client = gateway.tls_client("a.example");
        let statuses = [
            client.get("a.example", "/").status,
            gateway.client().get("a.example", "/").status,
        ];
        (statuses, client.wire.certificate())
    });
    assert_eq!((&after, before.0), (&before, [200, 308]));

    // Another option alongside it could restrict access.
    let option = "portcullis.dev/default-certificate";
    let line = converted
        .lines()
        .find(|line| line.contains(option))
        .unwrap();
    let stricter = converted.replace(
        line,
        &format!("{line}\n{}", line.replace(option, "a.example/mutual")),
    );
    assert!(
        start(&stricter)
            .admin("/api/v1/diagnostics")
            .contains("tls.options is not supported")
    );
}

#[test]
fn problems_of_the_output_are_reported() {
    let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web");
    let output = convert(&ingress.yaml());
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && errors.contains("in the output: HTTPRoute default/a"),
        "{errors}"
    );

    // An older Gateway's listener conflicts with the converted one.
    let older = "---\n{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, \
                 metadata: {name: older, creationTimestamp: '2020-01-01T00:00:00Z'}, \
                 spec: {gatewayClassName: portcullis, listeners: [{name: http, protocol: HTTP, port: 80}]}}\n";
    let output =
        convert(&(ingress.yaml() + &service("web", &[describing("web").address()]) + older));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        errors.contains("error: in the output: Gateway portcullis/portcullis"),
        "{errors}"
    );
    assert_eq!(output.status.code(), Some(1));
}
