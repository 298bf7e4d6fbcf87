//! Tests decisions at a waypoint, for the cases in Istio's reference for AuthorizationPolicy and
//! its conditions.

use portcullis_base::diagnostics::Severity;
use portcullis_snapshot::mesh::policies::{RequestAttributes, RequestPath};
use portcullis_tokens::claims::JwtClaims;

use super::*;

const API: &str = "{kind: Service, name: api}";

/// The trust domain is `new.td`, and was `old.example`.
fn mesh() -> MeshSettings {
    MeshSettings {
        trust_domain: "new.td".into(),
        trust_domain_aliases: vec!["old.example".into()],
        ..MeshSettings::default()
    }
}

/// Compiles policies in the `shop` namespace.
fn with_specs(specs: &[String]) -> CompiledPolicies {
    let document = |(number, spec): (usize, &String)| {
        format!(
            "---\nkind: AuthorizationPolicy\nmetadata: {{name: p{number}, namespace: shop}}\nspec: {{{spec}}}\n"
        )
    };
    let (_, policies, diagnostics) =
        decode(&specs.iter().enumerate().map(document).collect::<String>());
    // One test omits a target's kind, which a manifest folder tolerates.
    let is_expected = |field: &str| field == "spec.targetRefs[0].kind";
    assert!(
        diagnostics.iter().all(|it| is_expected(&it.field)),
        "{diagnostics:?}"
    );
    compile_policies(&mesh(), &[], &policies)
}

/// Compiles policies for the Service `shop/api`, each from the rest of its `spec`.
fn for_api(specs: &[&str]) -> CompiledPolicies {
    with_specs(&Vec::from_iter(
        specs
            .iter()
            .map(|spec| format!("targetRefs: [{API}], {spec}")),
    ))
}

fn at_api(policies: &CompiledPolicies) -> Vec<&TargetedPolicy> {
    policies
        .targeting(&[WaypointTarget::Service(ObjectName::new("shop", "api"))])
        .into_values()
        .collect()
}

/// Returns whether the policies allow `request`, which lists how it differs from a `GET /` by
/// `new.td/ns/web/sa/app` to the host `api` on port 80. It can contain a path, a method, `tcp`, or
/// `KEY=VALUE`, where the key is `id`, `port`, `host`, `claims` or a header name.
fn allows(policies: &CompiledPolicies, request: &str) -> bool {
    let (mut client, mut port, mut is_http) = (Some(id("new.td/ns/web/sa/app")), 80, true);
    let mut http = RequestAttributes {
        clients: [[10, 0, 0, 5].into()].into(),
        method: http::Method::GET,
        authority: "api".into(),
        path: RequestPath::new("/"),
        headers: Default::default(),
        claims: None,
    };
    for part in request.split_whitespace() {
        match part.split_once('=') {
            None if part == "tcp" => is_http = false,
            None if part.starts_with('/') => http.path = RequestPath::new(part),
            None => http.method = part.parse().unwrap(),
            Some(("id", principal)) => client = (!principal.is_empty()).then(|| id(principal)),
            Some(("port", number)) => port = number.parse().unwrap(),
            Some(("host", host)) => http.authority = host.into(),
            Some(("claims", json)) => {
                http.claims = Some(
                    JwtClaims::from_json(json.replace('\'', "\"").as_bytes())
                        .unwrap()
                        .into(),
                );
            }
            Some((name, value)) => {
                http.headers.append(
                    name.parse::<http::HeaderName>().unwrap(),
                    value.parse::<http::HeaderValue>().unwrap(),
                );
            }
        }
    }
    let compiled = at_api(policies)
        .into_iter()
        .map(|it| if is_http { &it.http } else { &it.tcp });
    let connection = connection(client.as_ref(), port);
    WorkloadPolicies::new(compiled.cloned())
        .decide_request(&connection, is_http.then_some(&http))
        .allowed
}

#[track_caller]
fn assert_decides(specs: &[&str], allowed: &[&str], denied: &[&str]) {
    let policies = for_api(specs);
    for (requests, expected) in [(allowed, true), (denied, false)] {
        for request in requests {
            assert_eq!(allows(&policies, request), expected, "{specs:?}: {request}");
        }
    }
}

#[track_caller]
fn assert_rule(rule: &str, matching: &[&str], others: &[&str]) {
    assert_decides(&[&format!("rules: [{{{rule}}}]")], matching, others);
    assert_decides(
        &[&format!("action: DENY, rules: [{{{rule}}}]")],
        others,
        matching,
    );
}

/// Checks a field of a `source` or an `operation`, and its negation.
#[track_caller]
fn assert_field(field: &str, value: &str, matching: &[&str], others: &[&str]) {
    let is_operation = ["hosts", "ports", "methods", "paths"].contains(&field);
    let side = if is_operation {
        "to: [{operation"
    } else {
        "from: [{source"
    };
    let (first, rest) = field.split_at(1);
    assert_rule(
        &format!("{side}: {{{field}: ['{value}']}}}}]"),
        matching,
        others,
    );
    assert_rule(
        &format!(
            "{side}: {{not{}{rest}: ['{value}']}}}}]",
            first.to_uppercase()
        ),
        others,
        matching,
    );
}

#[track_caller]
fn assert_condition(key: &str, value: &str, matching: &[&str], others: &[&str]) {
    assert_rule(
        &format!("when: [{{key: '{key}', values: ['{value}']}}]"),
        matching,
        others,
    );
    assert_rule(
        &format!("when: [{{key: '{key}', notValues: ['{value}']}}]"),
        others,
        matching,
    );
}

fn warnings(policies: &CompiledPolicies) -> String {
    let all = policies
        .diagnostics
        .iter()
        .chain(at_api(policies).into_iter().flat_map(|it| &it.diagnostics));
    all.filter(|it| it.severity == Severity::Warning)
        .map(|it| it.message())
        .collect()
}

#[test]
fn a_rule_needs_one_source_one_operation_and_all_conditions() {
    assert_rule(
        "from: [{source: {principals: [cluster.local/ns/web/sa/app]}}, {source: {namespaces: [qa]}}], \
         to: [{operation: {methods: [GET], paths: ['/stock*']}}, {operation: {methods: [POST], paths: [/orders]}}], \
         when: [{key: 'request.auth.claims[iss]', values: [login]}]",
        &[
            "/stocks claims={'iss':'login'}",
            "POST /orders id=new.td/ns/qa/sa/x claims={'iss':'login'}",
        ],
        &[
            "/stock",
            "/stock claims={'iss':'other'}",
            "/orders claims={'iss':'login'}",
            "/stock id=new.td/ns/web/sa/x claims={'iss':'login'}",
        ],
    );
    let source = "principals: ['*/sa/app', '*/sa/job'], namespaces: [web, qa]";
    assert_rule(
        &format!("from: [{{source: {{{source}, notIpBlocks: [192.0.2.4]}}}}]"),
        &["GET", "id=new.td/ns/qa/sa/job"],
        &["id=new.td/ns/db/sa/app", "id=new.td/ns/qa/sa/x"],
    );
    assert_rule(
        &format!("from: [{{source: {{{source}, notIpBlocks: [10.0.0.5]}}}}]"),
        &[],
        &["GET"],
    );
    assert_rule(
        "to: [{operation: {hosts: ['*.shop'], methods: [GET, HEAD], notPaths: ['/admin*']}}]",
        &["host=a.shop", "HEAD host=a.shop /a"],
        &["GET", "PUT host=a.shop", "host=a.shop /admins"],
    );
}

#[test]
fn a_method_in_lower_case_or_a_path_without_a_slash_denies_but_never_allows() {
    for operation in ["methods: [get]", "paths: ['admin*']"] {
        let rules = format!("rules: [{{to: [{{operation: {{{operation}}}}}]}}]");
        assert_decides(
            &[&format!("action: DENY, {rules}")],
            &["PUT /a"],
            &["GET /admin"],
        );
        assert_decides(&[&rules], &[], &["GET /admin"]);
        assert!(warnings(&for_api(&[&rules])).contains("matches no request"));
    }
}

#[test]
fn actions_apply_in_order() {
    let (all, posts) = (
        "rules: [{}]",
        "rules: [{to: [{operation: {methods: [POST]}}]}]",
    );
    assert_decides(&[], &["GET", "tcp"], &[]);
    assert_decides(&["action: ALLOW"], &[], &["GET", "tcp"]);
    assert_decides(&[all, "action: ALLOW"], &["GET", "tcp"], &[]);
    assert_decides(
        &[all, &format!("action: DENY, {posts}")],
        &["GET"],
        &["POST"],
    );
    assert_decides(
        &[
            all,
            &format!("action: CUSTOM, provider: {{name: a}}, {posts}"),
        ],
        &["GET"],
        &["POST"],
    );
    assert_decides(&[&format!("action: AUDIT, {posts}")], &["GET", "POST"], &[]);
    let dry_run = compiled(&format!(
        "kind: AuthorizationPolicy\nmetadata: {{name: p, namespace: shop, annotations: {{istio.io/dry-run: 'true'}}}}\n\
         spec: {{targetRefs: [{API}], action: DENY, {all}}}"
    ));
    assert!(at_api(&dry_run).len() == 1 && allows(&dry_run, "GET"));
}

#[test]
fn http_attributes_count_against_tcp_connections() {
    let on_port = "rules: [{to: [{operation: {methods: [POST], ports: ['81']}}]}]";
    assert_decides(&[on_port], &["POST port=81"], &["tcp port=81"]);
    assert_decides(
        &[&format!("action: DENY, {on_port}")],
        &["port=81", "POST", "tcp"],
        &["POST port=81", "tcp port=81"],
    );
    assert_decides(
        &[
            "action: DENY, rules: [{from: [{source: {namespaces: [web]}}], to: [{operation: {methods: [POST]}}]}]",
        ],
        &[
            "GET",
            "POST id=new.td/ns/qa/sa/x",
            "tcp id=new.td/ns/qa/sa/x",
        ],
        &["POST", "tcp"],
    );
}

#[test]
fn path_templates() {
    assert_field("paths", "/a/{*}", &["/a/b"], &["/a/b/c", "/a/", "/a"]);
    assert_field(
        "paths",
        "/a/{**}/",
        &["/a/b/", "/a/b/c/", "/a//"],
        &["/b/", "/a"],
    );
    assert_field(
        "paths",
        "/a/{*}/b/{**}",
        &["/a/x/b/", "/a/x/b/c", "/a/x/b/c/d"],
        &["/a/x/bc", "/a/x/y/b/"],
    );

    // Without its final slash, a path is denied like its variant, but not allowed.
    for (template, path) in [("/a/{**}/", "/a/b"), ("/a/{*}/b/{**}", "/a/x/b")] {
        let rules = format!("rules: [{{to: [{{operation: {{paths: ['{template}']}}}}]}}]");
        assert_decides(&[&format!("action: DENY, {rules}")], &[], &[path]);
        assert_decides(&[&rules], &[], &[path]);
    }
    for invalid in ["/*/a/{*}", "/**/a/{*}", "/{**}/a/{*}", "/a/{*}.txt"] {
        let rules = format!("rules: [{{to: [{{operation: {{paths: ['{invalid}']}}}}]}}]");
        for spec in [format!("action: DENY, {rules}"), rules] {
            assert_decides(&[&spec], &[], &["/x/a/b", "/a/b.txt"]);
            assert!(
                warnings(&for_api(&[&spec])).contains("cannot evaluate paths"),
                "{spec}"
            );
        }
    }
}

#[test]
fn normalization_does_not_widen_a_pattern() {
    assert_field(
        "paths",
        "/caf%c3%a9*",
        &["/caf%C3%A9/a", "/café"],
        &["/cafe"],
    );
    assert_field("paths", "/a/.*", &["/a/.git"], &["/a/", "/a/b"]);
    for pattern in ["/a//*", "*//", "/{*}//"] {
        assert_field("paths", pattern, &["/a//"], &["/a/", "/a/b"]);
    }
    for pattern in [
        "//*",
        "/../*",
        "/./*",
        "/%2e%2e/*",
        "/b/../a/",
        "*/.",
        "/{*}/..",
        "/{*}/.",
        "/a/?b",
        "/a\\b",
    ] {
        assert_field("paths", pattern, &[], &["/", "/a/", "//a/", "/b/../a/"]);
        let policies = for_api(&[&format!(
            "rules: [{{to: [{{operation: {{paths: ['{pattern}']}}}}]}}]"
        )]);
        assert!(
            warnings(&policies).contains("matches no request"),
            "{pattern}"
        );
    }
}

#[test]
fn other_readings_of_a_path_never_help_the_client() {
    for (action, field) in [("ALLOW", "paths"), ("DENY", "notPaths")] {
        let spec =
            format!("action: {action}, rules: [{{to: [{{operation: {{{field}: [/a/b]}}}}]}}]");
        assert_decides(
            &[&spec],
            &["/a/b", "//a/b", "/a/c/../b"],
            &["/a//b", "/a%2Fb", "/a/b;x"],
        );
    }
    for (action, field) in [("DENY", "paths"), ("ALLOW", "notPaths")] {
        let spec =
            format!("action: {action}, rules: [{{to: [{{operation: {{{field}: [/a/b]}}}}]}}]");
        let denied = [
            "/a/b",
            "/a//b",
            "/a//%62",
            "/a%2fb",
            "/%2Fa/b",
            "/a%5Cb",
            "/a/b;x",
            "/a;x/b",
            "/a%2Fb;x",
            "/a%3Bx/b",
            "/a/c/..%3B/b",
        ];
        assert_decides(&[&spec], &["/a//c", "/a%2Fc", "/a/c;b"], &denied);
    }
}

#[test]
fn ambiguous_request_matches_deny_but_not_allow() {
    let operation =
        |field: &str, value: &str| format!("to: [{{operation: {{{field}: ['{value}']}}}}]");
    let paths = |value| [operation("paths", value), operation("notPaths", value)];
    let hosts = |value| [operation("hosts", value), operation("notHosts", value)];
    let header = ["values", "notValues"]
        .map(|it| format!("when: [{{key: 'request.headers[key]', {it}: ['*']}}]"));
    let cases: [([String; 2], &[&str], &[&str]); 9] = [
        (
            paths("*.css"),
            &["/a.css", "/a;v/b.css", "/a%2Fb.css"],
            &["/admin;.css"],
        ),
        (
            paths("/users/{*}"),
            &["/users/1", "/users/1;v", "/users/a%40b"],
            &["/users/1%2Fsecrets"],
        ),
        (paths("/groups/a%2fb/{*}"), &["/groups/a%2Fb/1"], &[]),
        (paths("/@me"), &["/@me"], &["/%40me", "/%40me;x"]),
        (paths("/%40me"), &["/%40me"], &["/@me"]),
        (paths("/{*}/x:delete"), &["/a/x:delete"], &["/a/x%3adelete"]),
        (
            hosts("web"),
            &["host=web", "host=web:80"],
            &["host=web.", "host=web.:80"],
        ),
        (hosts("web:*"), &["host=web:80"], &["host=web.:80"]),
        (header, &["key=a"], &["key="]),
    ];
    for ([rule, negated], clear, ambiguous) in cases {
        let all = [clear, ambiguous].concat();
        assert_decides(&[&format!("rules: [{{{rule}}}]")], clear, ambiguous);
        assert_decides(
            &[&format!("action: DENY, rules: [{{{negated}}}]")],
            clear,
            ambiguous,
        );
        assert_decides(
            &[&format!("action: DENY, rules: [{{{rule}}}]")],
            &["GET"],
            &all,
        );
        assert_decides(&[&format!("rules: [{{{negated}}}]")], &["GET"], &all);
    }
}

#[test]
fn principals_under_trust_domain_aliases() {
    let ours = ["id=new.td/ns/web/sa/app", "id=old.example/ns/web/sa/app"];
    for trust_domain in [
        "new.td",
        "old.example",
        "cluster.local",
        "*.td",
        "*example",
        "old*",
    ] {
        let others = ["id=other/ns/web/sa/app", "id=new.td/ns/qa/sa/app", "id="];
        assert_field(
            "principals",
            &format!("{trust_domain}/ns/web/sa/app"),
            &ours,
            &others,
        );
        assert_condition(
            "source.principal",
            &format!("{trust_domain}/ns/web/sa/app"),
            &ours,
            &others,
        );
    }
    for pattern in [
        "old.example/ns/web/sa/a*",
        "cluster.local/ns/web/sa/*",
        "new.td/ns/web/*",
        "old.example/*",
    ] {
        assert_field(
            "principals",
            pattern,
            &ours,
            &["id=other/ns/web/sa/app", "id="],
        );
    }
    for pattern in ["*", "*/ns/web/sa/app", "*/sa/app"] {
        assert_field(
            "principals",
            pattern,
            &[ours[0], ours[1], "id=other/ns/web/sa/app"],
            &["id="],
        );
    }
    for pattern in ["other/ns/web/sa/app", "*her/ns/web/sa/app", "oth*"] {
        assert_field("principals", pattern, &["id=other/ns/web/sa/app"], &ours);
    }
    assert_field(
        "trustDomains",
        "cluster.local",
        &ours,
        &["id=other/ns/web/sa/app", "id="],
    );
}

#[test]
fn namespaces_and_service_accounts() {
    for pattern in ["web", "w*", "*eb"] {
        assert_field(
            "namespaces",
            pattern,
            &["GET", "id=other/ns/web/sa/x"],
            &["id=new.td/ns/qa/sa/web", "id="],
        );
    }
    assert_field("namespaces", "*", &["GET"], &["id="]);
    assert_field(
        "serviceAccounts",
        "web/app",
        &["GET", "id=old.example/ns/web/sa/app"],
        &["id=new.td/ns/web/sa/app2"],
    );
    assert_field(
        "serviceAccounts",
        "app",
        &["id=new.td/ns/shop/sa/app"],
        &["GET", "id="],
    );
    for pattern in ["*e*", "w*b"] {
        let spec =
            format!("action: DENY, rules: [{{from: [{{source: {{namespaces: ['{pattern}']}}}}]}}]");
        assert_decides(&[&spec], &[], &["GET"]);
        assert!(warnings(&for_api(&[&spec])).contains("cannot evaluate namespaces"));
    }
}

#[test]
fn request_principals() {
    let token = "claims={'iss':'https://login/shop','sub':'ann'}";
    for pattern in [
        "https://login/shop/ann",
        "https://login/shop/*",
        "https://login/shop/a*",
        "*/ann",
        "*",
    ] {
        assert_field(
            "requestPrincipals",
            pattern,
            &[token],
            &["GET", "claims={'iss':'https://login/shop'}"],
        );
    }
    let of_parent = "rules: [{from: [{source: {requestPrincipals: ['https://login/*']}}]}]";
    assert_decides(
        &[of_parent],
        &["claims={'iss':'https://login','sub':'ann'}"],
        &[token],
    );
    let any = "rules: [{from: [{source: {requestPrincipals: ['*']}}]}]";
    assert_decides(&[any], &[], &["claims={'iss':'https://login','sub':''}"]);
}

#[test]
fn conditions() {
    let token = "claims={'iss':'a','sub':'b','aud':['x','y'],'azp':'ui','org':{'teams':['red','blue']},'age':7}";
    let cases: [(&str, &str, &[&str], &[&str]); 20] = [
        (
            "request.headers[User-Agent]",
            "curl/*",
            &["user-agent=curl/8"],
            &["user-agent=Curl/8", "GET"],
        ),
        (
            "request.headers[tenant_id]",
            "a",
            &["tenant_id=a"],
            &["tenantid=a"],
        ),
        (
            "request.headers[key]",
            "*",
            &["key=a", "key=a key=b"],
            &["GET"],
        ),
        ("source.ip", "10.0.0.0/24", &["GET", "tcp"], &[]),
        ("source.ip", "10.0.0.6", &[], &["GET"]),
        ("remote.ip", "10.0.0.5", &["GET", "tcp"], &[]),
        (
            "remote.ip",
            "192.0.2.0/24",
            &[],
            &["x-forwarded-for=192.0.2.1"],
        ),
        (
            "source.namespace",
            "web",
            &["GET"],
            &["id=new.td/ns/qa/sa/web"],
        ),
        (
            "source.serviceAccount",
            "web/app",
            &["GET"],
            &["id=new.td/ns/web/sa/x"],
        ),
        (
            "source.trustDomain",
            "old.example",
            &["GET"],
            &["id=other/ns/web/sa/app"],
        ),
        ("request.auth.principal", "a/b", &[token], &["GET"]),
        (
            "request.auth.audiences",
            "y",
            &[token, "claims={'aud':'y'}"],
            &["claims={'aud':'z'}"],
        ),
        (
            "request.auth.presenter",
            "u*",
            &[token],
            &["claims={'azp':'cli'}"],
        ),
        (
            "request.auth.claims[iss]",
            "*",
            &[token],
            &["GET", "claims={'iss':''}"],
        ),
        (
            "request.auth.claims[org][teams]",
            "blue",
            &[token],
            &["claims={'teams':['blue']}"],
        ),
        (
            "request.auth.claims[org.teams]",
            "blue",
            &["claims={'org.teams':'blue'}"],
            &[token],
        ),
        ("request.auth.claims[age]", "7", &[], &[token]),
        ("destination.ip", "10.0.1.0/24", &["GET", "tcp"], &[]),
        ("destination.ip", "10.0.0.5", &[], &["GET"]),
        ("destination.port", "80", &["GET", "tcp"], &["port=81"]),
    ];
    for (key, value, matching, others) in cases {
        assert_condition(key, value, matching, others);
    }

    // A backend may treat one spelling as the other, which is enough to deny but not to allow.
    let rules = "rules: [{when: [{key: 'request.headers[tenant_id]', values: ['a']}]}]";
    assert_decides(&[rules], &[], &["tenant-id=a"]);
    assert_decides(&[&format!("action: DENY, {rules}")], &[], &["tenant-id=a"]);

    assert_decides(
        &["rules: [{when: [{key: 'request.headers[key]', values: ['*']}]}]"],
        &[],
        &["key= key=a"],
    );
    for key in [
        "connection.sni",
        "experimental.envoy.filters.network.db[table]",
    ] {
        for action in ["ALLOW", "DENY"] {
            let spec =
                format!("action: {action}, rules: [{{when: [{{key: '{key}', notValues: [a]}}]}}]");
            assert_decides(&[&spec], &[], &["GET", "tcp"]);
            assert!(warnings(&for_api(&[&spec])).contains(key), "{spec}");
        }
    }
}

#[test]
fn invalid_target_is_reported() {
    let warned = |target: &str| warnings(&with_specs(&[format!("targetRefs: [{target}]")]));
    for (target, advice) in [
        ("{kind: Gateway, name: a}", "set its group"),
        ("{kind: service, name: api}", "the kinds Service"),
        ("{name: api}", "the kinds Service"),
        (
            "{group: networking.istio.io, kind: ServiceEntry, name: a}",
            "the kinds Service",
        ),
        ("{group: v1, kind: Service, name: api}", "is empty"),
        (
            "{kind: Service, name: api, namespace: other}",
            "move the policy",
        ),
        ("{kind: Service, name: '*'}", "exact name"),
        (
            "{group: gateway.networking.k8s.io, kind: GatewayClass, name: a}",
            "root namespace",
        ),
    ] {
        assert!(
            warned(target).contains(advice),
            "{target}: {}",
            warned(target)
        );
    }
    assert_eq!(
        warned("{group: core, kind: Service, name: api, namespace: shop}"),
        ""
    );
    let narrowed = "kind: AuthorizationPolicy\nmetadata: {name: p}\nspec: {targetRef: {kind: Service, name: a, port: 1}}";
    assert!(decode(narrowed).1[0].refused);
}
