//! Newcomers' mistakes in a folder of manifests. Each gets a message with the cause and the next
//! step.

use std::fs;

use portcullis_testing::eventually;

use crate::fixtures::gateway::Setup;
use crate::tls::certificate_files::check;

const SITE: &str = "\
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: app
spec:
  rules:
  - host: app.localhost
    http:
      paths:
      - path: /api
        pathType: Prefix
        backend:
          service:
            name: web
            port:
              number: 3000
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  type: ExternalName
  externalName: localhost
";

const GATEWAY_API: &str = "\
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: portcullis}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec: {gatewayClassName: portcullis, listeners: [{name: http, protocol: HTTP, port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: edge}]
  hostnames: [shop.localhost]
  rules: [{matches: [{path: {value: /cart}}], backendRefs: [{name: web, port: 3000}]}]
";

/// Checks that each mistake is reported. A case replaces some text in `correct`, and gives part of
/// the expected warning or error.
fn assert_named(correct: &str, cases: &[(&str, &str, &str)]) {
    let output = check(&[("a.yaml", correct)], &["."]);
    assert!(output.contains(" 0 errors, 0 warnings"), "{output}");
    let mut unnamed = String::new();
    for (right, wrong, message) in cases {
        assert!(correct.contains(right), "{right}");
        let output = check(&[("a.yaml", &correct.replacen(right, wrong, 1))], &["."]);
        if !output
            .lines()
            .any(|line| line.contains(message) && !line.starts_with("  info"))
        {
            unnamed += &format!("{wrong:?} lacks {message:?}:\n{output}\n");
        }
    }
    assert!(unnamed.is_empty(), "{unnamed}");
}

#[test]
fn kinds_and_versions() {
    let ingress = "did you mean kind Ingress with apiVersion networking.k8s.io/v1?";
    assert_named(
        SITE,
        &[
            ("kind: Ingress", "kind: Ingres", ingress),
            (
                "kind: Ingress",
                "kind: \u{ff29}\u{ff4e}gress",
                "with ASCII letters",
            ),
            ("kind: Ingress", "kind: ingress", ingress),
            ("kind: Ingress", "kind: Ingresses", ingress),
            (
                "kind: Ingress",
                "Kind: Ingress",
                "correct the field \"Kind\"",
            ),
            ("kind: Ingress\n", "", "has no kind"),
            (
                "networking.k8s.io/v1",
                "extensions/v1beta1",
                "use networking.k8s.io/v1",
            ),
            (
                "apiVersion: v1",
                "apiVersion: apps/v1",
                "did you mean kind Service with apiVersion v1?",
            ),
            ("apiVersion: v1\n", "", "add apiVersion: v1"),
            (
                "networking.k8s.io/v1\nkind: Ingress",
                "traefik.io/v1alpha1\nkind: IngressRoute",
                "write an Ingress",
            ),
        ],
    );
}

#[test]
fn a_missing_field_is_named_in_the_message() {
    let listeners = ", listeners: [{name: http, protocol: HTTP, port: 80}]";
    assert_named(
        &format!("{SITE}{GATEWAY_API}"),
        &[(listeners, "", "the spec.listeners field is required")],
    );
}

#[test]
fn syntax() {
    assert_named(
        SITE,
        &[
            ("---\n", "", "line 17: another object starts here"),
            ("---\n", "--\n", "exactly ---"),
            ("---\n", "\u{2014}\n", "exactly ---"),
            ("  name: app", "\tname: app", "indented with a tab"),
            (
                "pathType: Prefix",
                "pathType:Prefix",
                "a space after its colon",
            ),
            (
                "app.localhost",
                "*.app.localhost",
                "starts with * in quotes",
            ),
            ("name: app", "name: {{ .Release.Name }}", "helm template"),
        ],
    );
}

#[test]
fn fields_of_an_ingress() {
    assert_named(
        SITE,
        &[
            (
                "/api",
                "/api/*",
                "The prefix \"/api\" matches all paths below it",
            ),
            ("/api", "/api(/|$)(.*)", "set the use-regex annotation"),
            ("pathType:", "pathtype:", "did you mean pathType?"),
            ("  rules:", "  rule:", "did you mean rules?"),
            (
                "app.localhost",
                "https://app.localhost",
                "write only the host name",
            ),
            (
                "app.localhost",
                "app.localhost:8443",
                "http-port and https-port",
            ),
            ("3000", "\"3000\"", "remove the quotes"),
            (
                "port:\n              number: 3000",
                "port: 3000",
                "write port: { number: PORT }",
            ),
            (
                "            name: web",
                "            name: localhost:3000",
                "type ExternalName",
            ),
            (
                "            name: web",
                "            name: localhost",
                "externalName: localhost",
            ),
            (
                "service:\n            name: web",
                "serviceName: web\n          x:",
                "write service: {",
            ),
            ("    http:", "  - http:", "remove the - in front of http"),
            ("  - host:", "    host:", "start each item with a dash"),
            (
                "spec:\n",
                "tls: [{hosts: [app.localhost]}]\nspec:\n",
                "it belongs under spec",
            ),
            (
                "spec:\n",
                "spec:\n  ingressClassName: traefik\n",
                "Use that name, or remove the field",
            ),
            ("3000", "8080", "localhost:8080 is the gateway itself"),
        ],
    );
}

#[test]
fn annotations() {
    let site = SITE.replace(
        "  name: app\n",
        "  name: app\n  annotations:\n    portcullis.dev/enable-cors: \"true\"\n",
    );
    let (own, renamed) = (
        "portcullis.dev/enable-cors",
        "rename it to portcullis.dev/enable-cors",
    );
    assert_named(
        &site,
        &[
            (
                own,
                "traefik.ingress.kubernetes.io/router.entrypoints",
                "belongs to Traefik",
            ),
            (
                own,
                "haproxy.org/cors-enable",
                "belongs to HAProxy and has no effect: use portcullis.dev/enable-cors",
            ),
            (
                own,
                "konghq.com/strip-path",
                "use portcullis.dev/rewrite-target",
            ),
            (own, "enable-cors", renamed),
            (own, "portcullis.io/enable-cors", renamed),
            (own, "nginx.ingress.kubernets.io/enable-cors", renamed),
            ("\"true\"", "true", "put the value in quotes"),
            (
                "  annotations:",
                "  annotation:",
                "did you mean annotations?",
            ),
            (
                "  annotations:",
                "annotations:",
                "it belongs under metadata",
            ),
            (
                "  annotations:",
                "  labels:",
                "move it to metadata.annotations",
            ),
            (
                "    portcullis.dev",
                "  portcullis.dev",
                "it belongs under annotations",
            ),
        ],
    );
}

#[test]
fn services_and_secrets() {
    let (spec, name) = (
        "  type: ExternalName\n  externalName: localhost\n",
        "\n  name: web\n",
    );
    let site = format!(
        "{SITE}---\n{{apiVersion: v1, kind: Secret, metadata: {{name: a}}, stringData: {{a: b}}}}\n"
    );
    assert_named(
        &site,
        &[
            (
                spec,
                "  selector: {app: web}\n  ports: [{port: 3000}]\n",
                "a selector finds no pods",
            ),
            (
                "type: ExternalName",
                "type: externalName",
                "without type: ExternalName",
            ),
            (
                "type: ExternalName",
                "ports: [{port: 3000, protocol: HTTP}]",
                "must be TCP or UDP",
            ),
            (
                "type: ExternalName",
                "ports: [{port: 3000, targetport: 1}]",
                "did you mean targetPort?",
            ),
            (
                "Name: localhost",
                "Name: localhost:3000",
                "the port in the backend of the rule",
            ),
            (
                "Name: localhost",
                "Name: /run/app.sock",
                "write unix: in front",
            ),
            ("Name: localhost", "Name: unix:app.sock", "must be absolute"),
            (
                name,
                "\n  name: web\n  annotations: {portcullis.dev/rewrite-target: /}\n",
                "move it to the Ingress",
            ),
            (
                name,
                "\n  name: web\n  annotations: {health-check-path: /}\n",
                "portcullis.dev/health-check-path?",
            ),
            (
                "stringData: {a: b}",
                "data: {password: hunter-2}",
                "move plain text to stringData",
            ),
            (
                "stringData: {a: b}",
                "stringData: {tls.crt: LS0tLS1CRUdJTiBD}",
                "move it to data",
            ),
            (
                "stringData: {a: b}",
                "data: {tls.crt: TFMwdExTMUNSVWRKVGlCRA==}",
                "decode it once",
            ),
            ("stringData", "stringdata", "did you mean stringData?"),
        ],
    );
}

#[test]
fn gateway_api() {
    assert_named(
        &format!("{SITE}{GATEWAY_API}"),
        &[
            (
                "kind: HTTPRoute",
                "kind: HttpRoute",
                "did you mean kind HTTPRoute",
            ),
            (
                "gateway.networking.k8s.io/v1\nkind: HTTPRoute",
                "networking.k8s.io/v1\nkind: HTTPRoute",
                "apiVersion gateway.networking.k8s.io/v1?",
            ),
            ("/cart", "/cart/*", "use the type RegularExpression"),
            (
                "  parentRefs: [{name: edge}]\n",
                "",
                "name its Gateway in spec.parentRefs",
            ),
            (
                "[{name: edge}]",
                "[{name: egde}]",
                "Gateway default/egde does not exist",
            ),
            (
                "gatewayClassName: portcullis",
                "gatewayClassName: traefik",
                "lacks a GatewayClass with the controllerName",
            ),
        ],
    );
}

#[test]
fn files_that_are_not_read() {
    let output = check(
        &[
            ("app.yml.txt", SITE),
            ("old.yaml.bak", SITE),
            ("notes.txt", ""),
        ],
        &["."],
    );
    assert!(
        output.contains("rename it to \"app.yml\"") && output.contains("has no manifest"),
        "{output}"
    );
    assert!(output.contains("0 errors, 2 warnings"), "{output}");
    assert!(check(&[("app.yaml", "# nothing yet\n")], &["."]).contains("has no manifest"));
}

#[test]
fn a_manifest_without_an_extension_is_reported() {
    let notes = "Every manifest starts with apiVersion: and kind:\n";
    let output = check(&[("app", SITE), ("README", notes), ("app~", SITE)], &["."]);
    assert!(output.contains("rename it to \"app.yaml\""), "{output}");
    assert_eq!(output.matches("rename it").count(), 1, "{output}");
}

#[test]
fn a_running_gateway_reports_files_until_they_are_corrected() {
    let gateway = Setup::new().start();
    let has = |reason| {
        gateway.admin("/api/v1/problems").contains(reason) && gateway.log().contains(reason)
    };
    eventually("the empty folder", || has("NoManifests"));
    gateway.write("app.yml.txt", SITE);
    eventually("the misnamed file", || has("MisnamedFile"));
    fs::rename(
        gateway.path("manifests/app.yml.txt"),
        gateway.path("manifests/app.yml"),
    )
    .unwrap();
    eventually("no warning", || !has("MisnamedFile") && !has("NoManifests"));
    gateway.write("app.yml", &SITE.replace("kind: Ingress", "kind: Ingres"));
    eventually("the misspelled kind", || has("UnknownKind"));
}

#[test]
fn restrictions_that_only_a_canary_has() {
    let (main, _) = SITE.split_once("---").unwrap();
    let metadata = "name: canary\n  annotations: {portcullis.dev/canary: 'true', portcullis.dev/canary-weight: '5'}";
    let both = format!("{SITE}---\n{}", main.replacen("name: app", metadata, 1));
    let message = "of a canary are not read";
    assert_named(
        &both,
        &[
            (
                "'5'",
                "'5', portcullis.dev/allowlist-source-range: 10.0.0.0/8",
                message,
            ),
            (
                "'5'",
                "'5', portcullis.dev/denylist-source-range: 10.0.0.0/8",
                message,
            ),
            (
                "'5'",
                "'5', portcullis.dev/auth-type: basic, portcullis.dev/auth-secret: users",
                message,
            ),
            (
                "'5'",
                "'5', portcullis.dev/auth-url: 'http://localhost:4180/'",
                message,
            ),
            (
                "'5'",
                "'5', portcullis.dev/auth-tls-secret: default/clients",
                message,
            ),
            ("'5'", "'5', portcullis.dev/limit-rps: '10'", message),
            (
                "'5'",
                "'5', portcullis.dev/limit-connections: '10'",
                message,
            ),
            (
                "'5'",
                "'5', portcullis.dev/fixed-response-status: '503'",
                message,
            ),
        ],
    );
}

#[test]
fn allowlist_on_a_gateway_is_reported_until_removed() {
    let plain = format!("{SITE}{GATEWAY_API}");
    let annotated = "metadata: {name: edge, annotations: {portcullis.dev/allowlist-source-range: 192.0.2.0/24}}";
    let gateway = Setup::new().named("site.yaml", &plain).start();
    let is_listed = || {
        gateway
            .admin("/api/v1/diagnostics")
            .contains("instead of the Gateway")
    };
    gateway.write(
        "site.yaml",
        &plain.replace("metadata: {name: edge}", annotated),
    );
    eventually("the warning", || {
        is_listed() && gateway.log().contains("MisplacedAnnotation")
    });
    gateway.write("site.yaml", &plain);
    eventually("no warning", || !is_listed());
}
