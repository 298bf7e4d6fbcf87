//! DENY policies hold for Ingresses and routes, also where ztunnel or a waypoint would not apply them.

use portcullis_testing::backend::Backend;
use serde_json::json;

use super::services::Services;
use super::setup::{Mesh, WEB, authorization, authorization_rule, peer_authentication, pod};
use super::waypoint::{LABEL, SERVICE, WAYPOINT, deny_admin, targeted};
use crate::fixtures::gateway::Gateway;
use crate::fixtures::manifests::Ingress;
use crate::guards::tokens::Issuer;

const ADMIN: &str = "to: [{operation: {paths: ['/admin*']}}]";
pub(super) const ENVOY: &str = "---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: envoy}
spec:
  gatewayClassName: istio-waypoint
  listeners: [{name: mesh, port: 15008, protocol: HBONE}]
";

fn status(mesh: &Mesh, host: &str, path: &str) -> u16 {
    mesh.plain().get(host, path).status
}

#[test]
fn http_attributes_count_without_a_waypoint() {
    let backend = Backend::echo();
    let mesh = Mesh::before(backend.address(), &[]);
    for (action, expected) in [
        ("DENY", [200, 403, 403]),
        (CUSTOM, [200, 403, 403]),
        ("ALLOW", [403, 200, 403]),
    ] {
        mesh.enforce(&authorization_rule(action, ADMIN));
        let found = ["/", "/admin", "/Admin"].map(|path| status(&mesh, "a.example", path));
        assert_eq!(found, expected, "{action}");
    }
}

const SIDECAR: &str = "annotations: {sidecar.istio.io/status: '{}'}, labels: {";
const OPTED_OUT: &str = "labels: {istio.io/dataplane-mode: none, ";
const CUSTOM: &str = "CUSTOM, provider: {name: opa}";

/// Starts a gateway in front of a pod whose metadata has `marks`.
fn before_pod(marks: &str, backend: &Backend) -> Mesh {
    let pod = pod("web", "127.0.0.1").replace("labels: {", marks);
    Mesh::before_pod(&pod, backend.address(), &[])
}

#[test]
fn only_what_cannot_be_evaluated_is_left_to_a_sidecar() {
    const SNI: &str = "when: [{key: connection.sni, values: [a]}]";
    const TOKEN: &str = "from: [{source: {requestPrincipals: ['*']}}]";
    const NO_TOKEN: &str = "from: [{source: {notRequestPrincipals: ['*']}}]";
    const ANONYMOUS: &str = "from: [{source: {notPrincipals: ['*']}}]";
    let backend = Backend::echo();
    let mesh = before_pod(SIDECAR, &backend);
    for (action, rule, expected) in [
        ("DENY", ADMIN.to_owned(), [200, 403]),
        ("ALLOW", ADMIN.into(), [403, 200]),
        (CUSTOM, ADMIN.into(), [200, 200]),
        ("DENY", format!("{ADMIN}, {SNI}"), [200, 200]),
        ("ALLOW", format!("{ADMIN}, {SNI}"), [403, 200]),
        ("DENY", NO_TOKEN.into(), [200, 200]),
        ("ALLOW", TOKEN.into(), [403, 403]),
        // The sidecar would see the gateway as the source.
        ("DENY", format!("{ADMIN}, {SNI}, {ANONYMOUS}"), [200, 403]),
    ] {
        mesh.enforce(&authorization_rule(action, &rule));
        let found = ["/", "/admin"].map(|path| status(&mesh, "a.example", path));
        assert_eq!(found, expected, "{action} {rule}");
    }

    // The provider logs the visitor in, and adds the token.
    let login = authorization_rule(CUSTOM, "").replace("name: a,", "name: login,");
    mesh.enforce(&(login + &authorization_rule("ALLOW", TOKEN)));
    assert_eq!(status(&mesh, "a.example", "/"), 200);
}

#[test]
fn only_a_selector_reaches_a_pod_that_has_opted_out() {
    let backend = Backend::echo();
    let redirected = format!("annotations: {{ambient.istio.io/redirection: pending}}, {OPTED_OUT}");
    let deny = authorization_rule("DENY", "");
    let strict = peer_authentication("STRICT");
    let selector = "selector: {matchLabels: {app: web}}, ";
    let for_monitoring = authorization("ALLOW", WEB).replace(
        "a, namespace: default}\nspec: {",
        &format!("b}}\nspec: {{{selector}"),
    );

    for (marks, without_selector) in [
        (OPTED_OUT, 200),
        (
            "annotations: {sidecar.istio.io/inject: 'false'}, labels: {",
            200,
        ),
        (
            "labels: {sidecar.istio.io/inject: 'false', istio.io/dataplane-mode: ambient, ",
            403,
        ),
        (&redirected, 403),
        (&format!("{SIDECAR}istio.io/dataplane-mode: none, "), 403),
        ("labels: {", 403),
    ] {
        let mesh = before_pod(marks, &backend);
        for (policy, expected) in [
            (deny.clone(), without_selector),
            (authorization_rule("ALLOW", ADMIN), without_selector),
            (strict.replace(selector, ""), without_selector),
            (deny.replace("spec: {", &format!("spec: {{{selector}")), 403),
            (strict.clone(), 403),
            (for_monitoring.clone(), 403),
            (
                for_monitoring.clone()
                    + &authorization_rule("ALLOW", "to: [{operation: {methods: [GET]}}]"),
                200,
            ),
        ] {
            mesh.enforce(&policy);
            assert_eq!(
                status(&mesh, "a.example", "/"),
                expected,
                "{marks} {policy}"
            );
        }
    }
}

#[test]
fn remote_ip_blocks_see_the_addresses_that_an_allowlist_sees() {
    const OFFICE: &str = "198.51.100.7";
    let backend = Backend::echo();
    let trusted = [
        "use-forwarded-headers: true",
        "proxy-real-ip-cidr: 127.0.0.1/32",
    ];
    let rules = [
        ("ALLOW", "remoteIpBlocks: [127.0.0.0/8]"),
        ("ALLOW", "remoteIpBlocks: [198.51.100.0/24]"),
        ("DENY", "remoteIpBlocks: [198.51.100.0/24]"),
        ("DENY", "notRemoteIpBlocks: [198.51.100.0/24]"),
        ("ALLOW", "ipBlocks: [127.0.0.0/8]"),
    ];

    for (settings, expected) in [
        (&trusted[..], [403, 200, 403, 200, 200]),
        // An untrusted proxy's claim can only count against the request.
        (&trusted[..1], [403, 403, 403, 403, 200]),
        (&[], [200, 403, 200, 403, 200]),
    ] {
        let mesh = Mesh::before(backend.address(), settings);
        let found = rules.map(|(action, source)| {
            mesh.enforce(&authorization_rule(
                action,
                &format!("from: [{{source: {{{source}}}}}]"),
            ));
            let request =
                format!("GET / HTTP/1.1\r\nHost: a.example\r\nX-Forwarded-For: {OFFICE}\r\n\r\n");
            mesh.plain().ask(request).status
        });
        assert_eq!(found, expected, "{settings:?}");
    }
}

#[test]
fn without_a_waypoint_each_rule_that_denies_counts_against_visitors() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    for (source, expected) in [
        ("notNamespaces: [ops]", 403),
        ("requestPrincipals: [issuer/eve]", 403),
        ("namespaces: [batch]", 200),
    ] {
        let rule = format!("{ADMIN}, from: [{{source: {{{source}}}}}]");
        let policy = targeted("{group: '', kind: Service, name: web}", "DENY", &rule);
        gateway.until_applied(|| gateway.write("policy.yaml", &policy));
        let found = ["/", "/admin"].map(|path| gateway.client().get("a.example", path).status);
        assert_eq!(found, [200, expected], "{source}");
    }
}

#[test]
fn a_service_that_demands_another_waypoint_is_closed_without_a_mesh_port() {
    let backend = Backend::echo();
    let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: default, labels: \
                     {istio.io/use-waypoint: envoy, istio.io/ingress-use-waypoint: 'true'}}}";
    for (settings, expected) in [
        (&[][..], 403),
        (&["strict-guards: false"], 200),
        (&["ingress-nginx-behavior: true"], 200),
    ] {
        let gateway = Gateway::with(&backend, settings);
        gateway.until_applied(|| gateway.write("namespace.yaml", namespace));
        assert_eq!(
            gateway.client().get("a.example", "/").status,
            expected,
            "{settings:?}"
        );
        assert!(
            gateway
                .reasons()
                .contains(&"IngressBypassesWaypoint".into()),
            "{settings:?}"
        );
    }
}

#[test]
fn a_request_authentication_with_a_selector_supplies_the_claims() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let mesh = Mesh::before(backend.address(), &[]);
    let authentication = json!({
        "apiVersion": "security.istio.io/v1", "kind": "RequestAuthentication",
        "metadata": {"name": "tokens"},
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "jwtRules": [{"issuer": issuer.url, "jwks": issuer.key_set()}],
        },
    });
    let deny = authorization_rule("DENY", "from: [{source: {notRequestPrincipals: ['*']}}]");
    mesh.enforce(&format!("{deny}---\n{authentication}\n"));

    for (token, expected) in [(issuer.token(json!({})), 200), ("junk".into(), 403)] {
        let request =
            format!("GET / HTTP/1.1\r\nHost: a.example\r\nAuthorization: Bearer {token}\r\n\r\n");
        assert_eq!(mesh.plain().ask(request).status, expected);
    }
    assert_eq!(status(&mesh, "a.example", "/"), 403);
}

#[test]
fn a_client_cannot_supply_the_header_that_a_selectors_rule_writes() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let mesh = Mesh::before(backend.address(), &[]);
    let rule = json!({"issuer": issuer.url, "jwks": issuer.key_set(), "outputClaimToHeaders": [{"header": "x-user", "claim": "sub"}]});
    let authentication = json!({
        "apiVersion": "security.istio.io/v1", "kind": "RequestAuthentication",
        "metadata": {"name": "tokens"}, "spec": {"jwtRules": [rule]},
    });
    let allow = authorization_rule(
        "ALLOW",
        "when: [{key: 'request.headers[x-user]', values: [ann]}]",
    );
    mesh.enforce(&format!("{allow}---\n{authentication}\n"));

    let ask = |field: &str| {
        mesh.plain().ask(format!(
            "GET / HTTP/1.1\r\nHost: a.example\r\n{field}\r\n\r\n"
        ))
    };
    assert_eq!(ask("X-User: ann").status, 403);
    assert_eq!(
        ask(&format!(
            "Authorization: Bearer {}",
            issuer.token(json!({}))
        ))
        .status,
        200
    );
    assert!(
        backend.only_request().field("authorization").is_some(),
        "a sidecar needs the token"
    );
}

#[test]
fn a_broken_waypoint_keeps_its_policies_without_strict_guards() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &["strict-guards: false"]);
    let ingress = Ingress::new("api", "api.example").path("Prefix", "/", "api");
    let service = it.api(
        &format!("{LABEL}, istio.io/ingress-use-waypoint: 'true'"),
        "http",
    );
    for waypoint in [WAYPOINT, &WAYPOINT.replace("15008", "15009"), ""] {
        it.apply(&[waypoint, &service, &deny_admin(), &ingress.yaml()]);
        let found = ["/", "/admin"].map(|path| status(&it.mesh, "api.example", path));
        assert_eq!(found, [200, 403], "{waypoint}");
    }
}

#[test]
fn a_misspelled_principal_denies() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    for (principal, expected) in [
        (WEB, [403, 200]),
        ("shop/web", [403, 403]),
        ("cluster.local/ns/shop/sa/other", [200, 200]),
    ] {
        it.mesh.enforce(&authorization("DENY", principal));
        let found = [&it.web, &it.job].map(|pair| it.mesh.as_(pair).get("a.example", "/").status);
        assert_eq!(found, expected, "{principal}");
    }
}

#[test]
fn a_label_selects_the_policies_of_a_service_that_apply_to_its_routes() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let ingress = Ingress::new("api", "api.example").path("Prefix", "/", "api");
    let only_web = "from: [{source: {principals: [cluster.local/ns/shop/sa/web]}}]";
    let policies = deny_admin() + &targeted(SERVICE, "ALLOW", only_web);

    for (waypoint, for_ingress, expected) in [
        (LABEL, "", [200, 403]),
        (LABEL, "true", [403, 403]),
        (LABEL, "false", [200, 200]),
        ("istio.io/use-waypoint: envoy", "", [200, 200]),
        ("istio.io/use-waypoint: envoy", "true", [403, 403]),
        ("istio.io/use-waypoint: waypont", "", [200, 403]),
        ("a: b", "", [200, 403]),
        ("a: b", "true", [403, 403]),
        ("a: b", "false", [200, 200]),
    ] {
        let labels = match for_ingress {
            "" => waypoint.to_owned(),
            value => format!("{waypoint}, istio.io/ingress-use-waypoint: '{value}'"),
        };
        it.apply(&[
            WAYPOINT,
            ENVOY,
            &it.api(&labels, "http"),
            &policies,
            &ingress.yaml(),
        ]);
        let found = ["/", "/admin"].map(|path| status(&it.mesh, "api.example", path));
        assert_eq!(found, expected, "{labels}");
    }
}
