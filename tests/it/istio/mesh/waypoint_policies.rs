//! AuthorizationPolicies for the requests at a waypoint.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;

use super::services::{API, Services};
use super::setup::{authorization, peer_authentication};
use super::waypoint::{LABEL, SERVICE, WAYPOINT, deny_admin, targeted};
use crate::fixtures::manifests::Ingress;

/// `request` is a method and a target, followed by headers after `|`.
fn status(it: &Services, request: &str) -> u16 {
    let mut parts = request.split('|');
    let mut head = format!("{} HTTP/1.1\r\n", parts.next().unwrap());
    for header in parts.chain((!request.contains("|Host:")).then_some("Host: api")) {
        head = head + header + "\r\n";
    }
    it.client(Some(&it.web)).ask(head + "\r\n").status
}

fn diagnostics(it: &Services) -> String {
    it.mesh.gateway.admin("/api/v1/diagnostics")
}

#[test]
fn rules_match_methods_paths_hosts_and_headers() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let cases: [(&str, &[&str], &[&str]); 8] = [
        (
            "to: [{operation: {methods: [GET], paths: [/a, '*.png']}}]",
            &["GET /a?b", "GET /c.png"],
            &["PUT /a", "GET /a/b", "GET /c?.png"],
        ),
        (
            "to: [{operation: {notMethods: [GET]}}, {operation: {paths: ['/b*']}}]",
            &["PUT /", "GET /bc"],
            &["GET /"],
        ),
        (
            "to: [{operation: {paths: ['/users/{*}/files/{**}']}}]",
            &["GET /users/1/files/a/b"],
            &["GET /users/1/2/files/a"],
        ),
        (
            "to: [{operation: {hosts: ['*.example']}}]",
            &["GET /|Host: A.Example", "GET /|Host: a.example:80"],
            &["GET /"],
        ),
        (
            "when: [{key: 'request.headers[X-Team]', values: ['a*']}]",
            &["GET /|x-team: ab"],
            &["GET /", "GET /|X-Team: b"],
        ),
        (
            "from: [{source: {namespaces: [shop]}}], to: [{operation: {ports: ['80']}}]",
            &["GET /"],
            &[],
        ),
        (
            "from: [{source: {principals: ['*/sa/job']}}], to: [{operation: {methods: [GET]}}]",
            &[],
            &["GET /"],
        ),
        (
            "from: [{source: {remoteIpBlocks: [192.0.2.0/24]}}]",
            &[],
            &["GET /|X-Forwarded-For: 192.0.2.1"],
        ),
    ];
    for (rule, matching, others) in cases {
        for (action, if_matching, otherwise) in [("ALLOW", 200, 403), ("DENY", 403, 200)] {
            it.apply(&[
                WAYPOINT,
                &it.api(LABEL, "http"),
                &targeted(SERVICE, action, rule),
            ]);
            for (requests, expected) in [(matching, if_matching), (others, otherwise)] {
                for request in requests {
                    assert_eq!(status(&it, request), expected, "{action} {rule}: {request}");
                }
            }
        }
    }
}

#[test]
fn respelled_denied_request_does_not_reach_the_backend() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let rules = "to: [{operation: {paths: ['/admin*']}}, {operation: {methods: [DELETE]}}, {operation: {hosts: [internal]}}]}, \
                 {to: [{operation: {methods: [GET], paths: [/report]}}]}, \
                 {when: [{key: 'request.headers[x-role]', values: [root]}]";
    for protocol in ["http", "unknown"] {
        it.apply(&[
            WAYPOINT,
            &it.api(LABEL, protocol),
            &targeted(SERVICE, "DENY", rules),
        ]);
        for request in [
            "GET //admin",
            "GET /a/../admin",
            "GET /%61dmin",
            "GET /a/%2e%2e/admin",
            "GET http://api/admin",
            "GET /|Host: INTERNAL.:80",
            "GET /|X-Role: guest|X-Role: root",
            "GET /|X_Role: root",
            "GET /|X-Role: guest|X.Role: root",
            "HEAD /report",
        ] {
            assert!(
                matches!(status(&it, request), 400 | 403),
                "{protocol} {request}"
            );
        }
    }
    it.apply(&[
        WAYPOINT,
        &it.api(LABEL, "http"),
        &targeted(SERVICE, "DENY", rules),
    ]);
    assert_eq!(status(&it, "delete /"), 400);
    assert_eq!(status(&it, "GET /a/../public"), 200);
    assert_eq!(backend.requests().len(), 1);
}

#[test]
fn a_client_cannot_send_the_cgi_variables_of_the_path() {
    let backend = Backend::echo();
    let settings = [
        "enable-underscores-in-headers: true",
        "location-snippet: 'proxy_set_header SCRIPT_NAME /app;'",
    ];
    let it = Services::before(backend.address(), &settings);
    it.apply(&[WAYPOINT, &it.api(LABEL, "http")]);

    let request = "GET /x/admin HTTP/1.1\r\nHost: a.example\r\n\
                   SCRIPT_NAME: /x\r\nPath_Info: /admin\r\nTenant_Id: a\r\n\r\n";
    assert_eq!(it.client(Some(&it.web)).ask(request).status, 200);
    assert_eq!(it.mesh.plain().ask(request).status, 200);

    // The snippet applies only to the second request, which an Ingress serves.
    let received = backend.requests();
    let fields = |index: usize| {
        ["script_name", "path_info", "tenant_id"].map(|name| received[index].field(name))
    };
    assert_eq!(fields(0), [None, None, Some("a")]);
    assert_eq!(fields(1), [Some("/app"), None, Some("a")]);
}

#[test]
fn excluded_paths_cover_case_and_trailing_slash() {
    const PATHS: &str = "[/admin, '/Keys/*', '*.env', '/caf%c3%a9/{*}/edit']";
    const VARIANTS: [&str; 8] = [
        "/ADMIN",
        "/admin/",
        "/%41dmin/;x",
        "/keys/1",
        "/Keys",
        "/a.ENV/",
        "/CAF%c3%a9/1/Edit",
        "/caf%C3%A9/1/edit/",
    ];

    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let get = |path: &str| status(&it, &format!("GET {path}"));
    let policy = |annotation: &str, action: &str, field: &str| {
        let rule = format!("to: [{{operation: {{{field}: {PATHS}}}}}]");
        let metadata = format!("metadata: {{annotations: {{{annotation}}}, ");
        targeted(SERVICE, action, &rule).replace("metadata: {", &metadata)
    };
    let apply = |annotation: &str, action: &str, field: &str| {
        let policy = policy(annotation, action, field);
        it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &policy]);
    };

    for (annotation, expected, is_reported) in [
        ("", 403, false),
        ("portcullis.dev/guard-path-variants: 'true'", 403, false),
        ("portcullis.dev/guard-path-variants: tru", 403, true),
        ("portcullis.dev/guard-path-variants: 'false'", 200, false),
        ("portcullis.dev/guard-path-variant: 'false'", 403, false),
    ] {
        for (action, field) in [("DENY", "paths"), ("ALLOW", "notPaths")] {
            apply(annotation, action, field);
            assert_eq!(VARIANTS.map(get), [expected; 8], "{action} {annotation}");
            assert_eq!(["/admin", "/", "/Admins/"].map(get), [403, 200, 200]);
        }
        eventually(annotation, || {
            diagnostics(&it).contains("is read as") == is_reported
        });
    }

    for (action, field) in [("DENY", "notPaths"), ("ALLOW", "paths")] {
        apply("portcullis.dev/guard-path-variants: 'true'", action, field);
        assert_eq!(VARIANTS.map(get), [403; 8], "{action}");
        assert_eq!(["/admin", "/Keys/1"].map(get), [200; 2], "{action}");
    }

    let unquoted = policy("portcullis.dev/guard-path-variants: true", "DENY", "paths");
    it.apply_invalid(&[WAYPOINT, &it.api(LABEL, "http"), &unquoted], "in quotes");
    assert_eq!(VARIANTS.map(get), [403; 8]);
    assert_eq!(get("/admin"), 200, "the last accepted policy serves");
}

#[test]
fn methods_and_hosts_that_match_no_request_are_reported() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let rule = "to: [{operation: {methods: [delete, M-SEARCH, 'P*'], notMethods: ['GET,PUT', head], \
                hosts: ['http://api', bücher.example, 'API:80', '*.example']}}]";
    it.apply(&[
        WAYPOINT,
        &it.api(LABEL, "http"),
        &targeted(SERVICE, "DENY", rule),
    ]);

    for advice in ["in upper case", "one method", "one host", "Punycode"] {
        eventually(advice, || diagnostics(&it).contains(advice));
    }
    assert_eq!(diagnostics(&it).matches("matches no request").count(), 4);
}

#[test]
fn a_route_is_reported_while_a_waypoint_ignores_it() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    for (kind, parent, label, is_reported) in [
        ("HTTPRoute", SERVICE, LABEL, true),
        ("HTTPRoute", SERVICE, "istio.io/use-waypoint: envoy", false),
        ("GRPCRoute", SERVICE, LABEL, true),
        ("GRPCRoute", "{name: other}", LABEL, false),
        ("HTTPRoute", "{name: waypoint}", LABEL, true),
    ] {
        let route = format!(
            "---\napiVersion: gateway.networking.k8s.io/v1\nkind: {kind}\n\
             metadata: {{name: split, namespace: default}}\n\
             spec: {{parentRefs: [{parent}], rules: [{{backendRefs: [{{name: api, port: 80}}]}}]}}\n"
        );
        it.apply(&[WAYPOINT, &it.api(label, "http"), &route]);
        eventually(&route, || {
            diagnostics(&it).contains("waypoints do not support routes") == is_reported
        });
    }
}

#[test]
fn policies_target_the_service_the_gateway_or_its_class() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let gateway = "{group: gateway.networking.k8s.io, kind: Gateway, name: waypoint}";
    let class = "{group: gateway.networking.k8s.io, kind: GatewayClass, name: portcullis-waypoint}";
    it.apply(&[WAYPOINT, &it.api(LABEL, "http")]);
    let mut client = it.client(Some(&it.web));
    for (namespace, target, expected) in [
        ("default", SERVICE, 403),
        ("default", "{group: '', kind: Service, name: web}", 200),
        ("default", gateway, 403),
        ("other", SERVICE, 200),
        ("istio-system", class, 403),
        ("default", class, 200),
    ] {
        let policy = deny_admin()
            .replace(SERVICE, target)
            .replace("default", namespace);
        it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &policy]);
        assert_eq!(client.get("api", "/admin").status, expected, "{policy}");
    }
}

#[test]
fn rules_that_the_waypoint_cannot_evaluate_fail_closed() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    for (action, rule, diagnostic) in [
        (
            "ALLOW",
            "when: [{key: connection.sni, notValues: [a]}]",
            "allow nothing",
        ),
        (
            "DENY",
            "when: [{key: 'request.auth.claims[role', values: [guest]}]",
            "deny regardless",
        ),
    ] {
        it.apply(&[
            WAYPOINT,
            &it.api(LABEL, "http"),
            &targeted(SERVICE, action, rule),
        ]);
        assert_eq!(status(&it, "GET /"), 403, "{rule}");
        eventually(diagnostic, || diagnostics(&it).contains(diagnostic));
    }
}

#[test]
fn waypoint_only_pod_cannot_be_reached_around_it() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let only_waypoint = authorization("ALLOW", "cluster.local/ns/ingress/sa/portcullis");
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &only_waypoint]);
    assert_eq!(status(&it, "GET /"), 200);
    assert_eq!(
        it.open(Some(&it.web), &backend.address().to_string())
            .status,
        401
    );
    assert_eq!(it.open(Some(&it.web), "web.default.svc:80").status, 401);
    assert_eq!(it.mesh.plain().get("a.example", "/").status, 403);

    // The owner of another namespace points a Service with a waypoint at the pod.
    let foreign = (WAYPOINT.to_owned() + &it.api(LABEL, "tcp"))
        .replace("namespace: default", "namespace: other");
    it.apply(&[&foreign, &only_waypoint]);
    assert_eq!(it.open(Some(&it.web), API).status, 401);
}

#[test]
fn a_tunnel_without_a_client_certificate_has_no_identity() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &["hbone-client-certificate: false"]);
    let any_identity = targeted(SERVICE, "ALLOW", "from: [{source: {principals: ['*']}}]");
    for (policy, expected) in [
        (String::new(), 200),
        (any_identity, 403),
        (peer_authentication("STRICT"), 403),
    ] {
        it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &policy]);
        assert_eq!(it.client(None).get("api", "/").status, expected, "{policy}");
        assert_eq!(status(&it, "GET /"), 200, "{policy}");
    }
}

#[test]
fn settings_for_the_edge_do_not_apply_between_workloads() {
    let body = "x".repeat(1000);
    let head = "HTTP/1.1 200 OK\r\nServer: app\r\nX-Version: 1\r\nContent-Type: text/plain\r\nContent-Length: 1000";
    let backend = Backend::answering(format!("{head}\r\n\r\n{body}"), After::KeepAlive);
    let settings = [
        "whitelist-source-range: 127.0.0.2",
        "block-user-agents: app",
        "hide-headers: x-version",
        "use-gzip: true",
        "via: edge",
        "use-forwarded-headers: true",
        "proxy-real-ip-cidr: 127.0.0.0/8",
        "location-snippet: 'proxy_set_header X-Edge 1; add_header X-Edge 1 always;'",
    ];
    let it = Services::before(backend.address(), &settings);
    let tenant = targeted(
        SERVICE,
        "ALLOW",
        "when: [{key: 'request.headers[tenant_id]', values: [a]}]",
    );
    it.apply(&[WAYPOINT, &it.api(LABEL, "http"), &tenant]);
    let response = it.client(Some(&it.web)).ask(
        "GET / HTTP/1.1\r\nHost: api\r\nTenant_Id: a\r\nUser-Agent: app\r\nAccept-Encoding: gzip\r\n\
         X-Forwarded-For: 192.0.2.1\r\nX_Real_Ip: 192.0.2.1\r\n\r\n",
    );
    assert_eq!((response.status, response.body.len()), (200, body.len()));
    let names = ["server", "x-version", "via", "x-edge"];
    assert_eq!(
        names.map(|name| response.field(name)),
        [Some("app"), Some("1"), None, None]
    );
    let request = backend.only_request();
    let names = ["tenant_id", "x-forwarded-for", "x_real_ip", "via", "x-edge"];
    assert_eq!(
        names.map(|name| request.field(name)),
        [Some("a"), Some("127.0.0.1"), None, None, None]
    );
    let refused = it.client(Some(&it.web)).get("api", "/%00");
    assert_eq!((refused.status, refused.field("x-edge")), (400, None));
}

#[test]
fn ingress_cannot_bypass_a_required_waypoint_of_another_implementation() {
    let backend = Backend::echo();
    let it = Services::before(backend.address(), &[]);
    let ingress = Ingress::new("api", "api.example")
        .path("Prefix", "/", "api")
        .yaml();
    for (value, expected) in [("true", 403), ("false", 200)] {
        let labels =
            format!("istio.io/use-waypoint: envoy, istio.io/ingress-use-waypoint: '{value}'");
        let api = it.api(&labels, "http");
        it.apply(&[
            WAYPOINT,
            super::at_gateway::ENVOY,
            &api,
            &deny_admin(),
            &ingress,
        ]);
        assert_eq!(
            it.mesh.plain().get("api.example", "/admin").status,
            expected
        );
        let explained = it
            .mesh
            .gateway
            .admin("/api/v1/explain?url=http://api.example/admin");
        assert_eq!(
            explained.contains("then set that label to false"),
            expected == 403,
            "{explained}"
        );
    }
}
