//! Guards whose requests another route serves, and an `auth-url` that reaches the application
//! itself.

use portcullis_settings::Settings;
use serde_json::{Value, json};

use super::World;
use super::objects::*;

/// Adds `winner` to the `others` and removes it again. The object `guarded` must be reported with
/// `reason` and `words` only while `winner` exists.
#[track_caller]
fn assert_reports(reason: &str, winner: Value, others: &[Value], words: &str) {
    let about_guards =
        |world: &World| [world.found("GuardOutranked"), world.found("GuardExtended")].concat();
    let mut world = World::new(others);
    assert_eq!(about_guards(&world), [""; 0]);

    world.apply(std::slice::from_ref(&winner));
    let all = about_guards(&world);
    assert!(
        matches!(&all[..], [only] if only.contains("a/guarded") && only.contains(words)),
        "{:#?}",
        world.diagnostics()
    );
    assert_eq!(world.found(reason), all);

    world.delete(&winner);
    assert_eq!(about_guards(&world), [""; 0]);
}

#[track_caller]
fn assert_shadows(winner: Value, others: &[Value], words: &str) {
    assert_reports("GuardOutranked", winner, others, words);
}

/// The guard covers what `winner` sends to the same Service. With another Service, it is bypassed.
#[track_caller]
fn assert_covers(winner: Value, others: &[Value], words: &str) {
    let to_api = winner.to_string().replace("web.a.svc", "api.a.svc");
    let to_api = to_api.replace(r#""name":"web","port""#, r#""name":"api","port""#);
    assert_shadows(serde_json::from_str(&to_api).unwrap(), others, words);
    assert_reports("GuardExtended", winner, others, words);
}

#[test]
fn a_route_takes_the_host_or_the_alias_of_an_ingress() {
    let admin = guarded(ingress("guarded", "/admin"));
    for path in ["/", "/admin/users"] {
        assert_shadows(
            route("b", path),
            std::slice::from_ref(&admin),
            "of HTTPRoute a/b (spec.rules[0])",
        );
    }
    let aliased = annotated(
        guarded(ingress_to("guarded", "shop.test", "/", "web")),
        "server-alias",
        HOST,
    );
    assert_shadows(route("b", "/"), &[aliased], "host www.shop.test");
    let certificates = annotated(ingress("guarded", "/"), "auth-tls-secret", "ca");
    assert_shadows(route("b", "/"), &[certificates], "The client certificate");
}

#[test]
fn a_rewrite_gives_the_service_the_same_path() {
    let rewriting = |name, path, target| {
        let ingress = with(
            ingress(name, path),
            "spec/rules/0/http/paths/0/pathType",
            json!("ImplementationSpecific"),
        );
        annotated(ingress, "rewrite-target", target)
    };
    let replacing = |name, path, prefix: &str| {
        let path_change = json!({ "type": "ReplacePrefixMatch", "replacePrefixMatch": prefix });
        let filters = json!([{ "type": "URLRewrite", "urlRewrite": { "path": path_change } }]);
        with(route(name, path), "spec/rules/0/filters", filters)
    };
    let language = rewriting("b", "/en(/|$)(.*)", "/$2");
    for (other, protected) in [
        (language.clone(), guarded(ingress("guarded", "/"))),
        (
            language.clone(),
            annotated(ingress("guarded", "/login"), "limit-rpm", "5"),
        ),
        (replacing("b", "/en", "/"), guarded(route("guarded", "/"))),
        (
            route("b", "/"),
            guarded(replacing("guarded", "/v1/admin", "/admin")),
        ),
        (
            rewriting("b", "/app/?(.*)", "/$1"),
            guarded(rewriting("guarded", "/app/(admin.*)", "/$1")),
        ),
    ] {
        assert_shadows(other, &[protected], "gives the Service the same paths");
    }
    let of_api = with(
        language.clone(),
        "spec/rules/0/http/paths/0/backend",
        backend("api"),
    );
    for (other, protected) in [
        // The gateway refuses `/en/admin`.
        (language.clone(), guarded(ingress("guarded", "/admin"))),
        (guarded(language.clone()), guarded(ingress("guarded", "/"))),
        (
            annotated(language, "allowlist-source-range", "10.0.0.0/8"),
            guarded(ingress("guarded", "/")),
        ),
        (of_api, guarded(ingress("guarded", "/"))),
        (
            rewriting("b", "/assets/(.*)", "/static/$1"),
            guarded(ingress("guarded", "/")),
        ),
        (
            rewriting("b", "/health", "/"),
            guarded(ingress("guarded", "/")),
        ),
        (
            rewriting("b", "/app/(.*)", "/$1"),
            guarded(rewriting("guarded", "/app/(admin.*)", "/$1")),
        ),
    ] {
        assert_eq!(
            World::new(&[other, protected]).found("GuardOutranked"),
            [""; 0]
        );
    }
}

#[test]
fn file_regex_or_other_listener_shadows_guard() {
    assert_covers(
        route("b", r"/.*\.(php|css)"),
        &[guarded(route("guarded", "/admin"))],
        "HTTPRoute a/b",
    );
    let snippet = r"location ~ \.php$ { proxy_pass http://web.a.svc; }";
    let scripts = annotated(ingress("b", "/"), "server-snippet", snippet);
    assert_covers(
        scripts,
        &[guarded(ingress("guarded", "/admin"))],
        "location",
    );

    let listeners = with_listeners(json!([
        { "name": "http", "protocol": "HTTP", "port": 80 },
        { "name": "https", "protocol": "HTTPS", "port": 443, "tls": { "options": { "portcullis.dev/default-certificate": "true" } } },
    ]));
    let others = [listeners, on(guarded(route("guarded", "/admin")), "https")];
    assert_reports("GuardExtended", route("b", "/"), &others, "are redirected");
    assert_shadows(route("b", "/admin"), &others, "on another listener");
    let all = [&others[..], &[on(route("b", "/"), "https")]].concat();
    assert_eq!(World::new(&all).found("GuardOutranked"), [""; 0]);
}

#[test]
fn guard_takes_the_same_match_from_an_older_route() {
    let assert_wins = |open: Value, guarded: Value| {
        let world = World::new(&[open, guarded]);
        assert_eq!(world.found("GuardOutranked"), [""; 0]);
        let conflicts = world.found("PathGuardedElsewhere");
        assert!(
            matches!(&conflicts[..], [only] if only.contains("a/guarded")),
            "{conflicts:?}"
        );
    };
    for matched in [
        json!({ "path": { "value": "/" } }),
        json!({ "path": { "type": "Exact", "value": "/admin" } }),
        json!({ "path": { "type": "RegularExpression", "value": "/v[0-9]+/admin" } }),
        json!({ "method": "POST", "queryParams": [{ "name": "a b", "value": "c&d" }] }),
        json!({ "headers": [{ "type": "RegularExpression", "name": "x-tenant", "value": "[a-z]+" }] }),
    ] {
        assert_wins(
            route_with("b", matched.clone()),
            guarded(route_with("guarded", matched)),
        );
    }
    let grpc = |name| with(route_with(name, json!({})), "kind", json!("GRPCRoute"));
    assert_wins(grpc("b"), guarded(grpc("guarded")));
}

#[test]
fn an_earlier_rule_does_not_hide_a_filter_of_the_same_route() {
    let auth =
        json!({ "protocol": "HTTP", "backendRef": { "name": "web", "port": 80 }, "http": {} });
    let open = rule(json!({ "path": { "value": "/admin" } }));
    let filtered = with(
        open.clone(),
        "filters",
        json!([{ "type": "ExternalAuth", "externalAuth": auth }]),
    );
    let reported = |rules| {
        World::new(&[with(route("b", "/"), "spec/rules", rules)])
            .found("PathGuardedElsewhere")
            .concat()
    };
    let text = reported(json!([open, filtered]));
    assert!(text.contains("spec.rules[0]"), "{text}");
    assert_eq!(reported(json!([filtered, open])), "");
}

#[test]
fn a_search_that_runs_out_of_work_says_so() {
    let rewriting = |number: usize| {
        let name = format!("service-{number}");
        let ingress = guarded(ingress_to(&name, HOST, &format!("/{name}/(.*)"), &name));
        annotated(
            annotated(ingress, "use-regex", "true"),
            "rewrite-target",
            "/$1",
        )
    };
    for (paths, expected) in [(20, 0), (500, 1)] {
        let world = World::new(&Vec::from_iter((0..paths).map(rewriting)));
        assert_eq!(world.found("GuardsNotChecked").len(), expected, "{paths}");
    }
}

#[test]
fn a_wider_expression_or_a_final_slash_wins() {
    for (winner, path) in [
        ("/.*", "/admin"),
        ("/[a-z]+", "/admin"),
        ("/[a-z]+/.*", "/api/.*"),
    ] {
        assert_covers(
            route("z", winner),
            &[guarded(route("guarded", path))],
            winner,
        );
    }
    let admin = [guarded(route("guarded", "/admin"))];
    assert_shadows(route("z", "/admin/"), &admin, "/admin/");

    let expression = annotated(ingress("z", "/(.*)"), "use-regex", "true");
    assert_covers(
        expression,
        &[guarded(ingress("guarded", "/api"))],
        "spec.rules[0].http.paths[0].path",
    );
}

#[test]
fn another_listener_or_a_more_specific_hostname_takes_the_host() {
    let listener = |name, host: Option<&str>| json!({ "name": name, "protocol": "HTTP", "port": 80, "hostname": host });
    let both = with_listeners(json!([
        listener("all", None),
        listener("shop", Some("*.shop.test"))
    ]));
    let for_all = |route| with(route, "spec/hostnames", Value::Null);
    let others = [both, on(guarded(route("guarded", "/admin")), "all")];
    assert_shadows(
        on(for_all(route("z", "/")), "shop"),
        &others,
        "takes the host",
    );
    let others = [
        gateway(Some(HOST)),
        for_all(guarded(route("guarded", "/admin"))),
    ];
    assert_shadows(route("z", "/"), &others, "takes the host");
}

#[test]
fn passthrough_shadows_guard() {
    let admin = [guarded(ingress("guarded", "/admin"))];
    assert_shadows(
        annotated(ingress("z", "/"), "ssl-passthrough", "true"),
        &admin,
        "passthrough of Ingress a/z",
    );

    let tls = with_listeners(
        json!([{ "name": "tls", "protocol": "TLS", "port": 443, "tls": { "mode": "Passthrough" } }]),
    );
    let relay = |name| {
        let rules = json!([{ "backendRefs": [{ "name": "web", "port": 80 }] }]);
        named(
            Kind::TlsRoute,
            name,
            json!({ "parentRefs": [{ "name": "web" }], "hostnames": [HOST], "rules": rules }),
        )
    };
    assert_shadows(relay("b"), &[tls.clone(), admin[0].clone()], "TLSRoute a/b");
    assert_shadows(
        relay("b"),
        &[tls, guarded(relay("guarded"))],
        "the older TLSRoute a/b",
    );
}

#[test]
fn forwarding_snippet_location_shadows_guard() {
    const PASS: &str = "proxy_pass http://web.a.svc;";
    let snippet = |text: &str| {
        annotated(
            ingress("z", "/other"),
            "server-snippet",
            &text.replace("PASS", PASS),
        )
    };
    let root = [guarded(ingress("guarded", "/"))];
    for text in [
        "location /admin { PASS }",
        r"location ~ \.php$ { PASS }",
        "location /a { location /a/b { PASS } }",
    ] {
        assert_shadows(snippet(text), &root, "in the server-snippet of Ingress a/z");
    }
    for text in [
        "location /admin { return 403; }",
        "location /admin { internal; PASS }",
        "location /admin { allow 192.0.2.0/24; deny all; PASS }",
        "location /other/x { PASS }",
    ] {
        let world = World::new(&[root[0].clone(), snippet(text)]);
        assert_eq!(
            [world.found("GuardOutranked"), world.found("SnippetRefused")].concat(),
            [""; 0],
            "{text}"
        );
    }
}

#[test]
fn a_default_backend_loses_to_another_ingress() {
    let default = |name| {
        named(
            Kind::Ingress,
            name,
            json!({ "defaultBackend": backend("web") }),
        )
    };
    assert_shadows(
        default("b"),
        &[guarded(default("guarded"))],
        "Ingress a/b (spec.defaultBackend)",
    );
}

#[test]
fn exceptions_and_equal_guards_are_not_reported() {
    let redirect = json!([{ "filters": [{ "type": "RequestRedirect", "requestRedirect": { "scheme": "https" } }] }]);
    let wildcard = with(
        guarded(route("guarded", "/")),
        "spec/hostnames/0",
        json!("*.shop.test"),
    );
    let admin = || guarded(route("guarded", "/admin"));
    let limited = |document| {
        annotated(
            annotated(document, "limit-rps", "5"),
            "auth-url",
            "http://login.a.svc/",
        )
    };
    for documents in [
        [guarded(ingress("guarded", "/")), ingress("b", "/public")],
        [guarded(ingress("guarded", "/admin")), ingress("b", "/")],
        [
            guarded(ingress("guarded", "/")),
            annotated(ingress("b", "/public(/|$)(.*)"), "use-regex", "true"),
        ],
        [
            guarded(ingress_to("guarded", "*.shop.test", "/", "web")),
            ingress("b", "/"),
        ],
        [
            limited(guarded(ingress("guarded", "/"))),
            limited(guarded(route("b", "/"))),
        ],
        [
            guarded(ingress("guarded", "/")),
            with(route("b", "/"), "spec/rules", redirect),
        ],
        [admin(), route("b", "/admin/public")],
        [admin(), route("b", "/admin/public/.*")],
        [admin(), route("b", r"/.*\.css")],
        [
            admin(),
            route_with(
                "b",
                json!({ "path": { "type": "Exact", "value": "/admin" } }),
            ),
        ],
        [
            admin(),
            route_with(
                "b",
                json!({ "path": { "value": "/admin" }, "method": "GET" }),
            ),
        ],
        [admin(), guarded(route("b", "/admin"))],
        [
            guarded(route("guarded", "/(public|admin)/.*")),
            route("b", "/public/[a-z0-9/._-]*"),
        ],
        [wildcard, route("b", "/")],
    ] {
        assert_eq!(
            World::new(&documents).found("GuardOutranked"),
            [""; 0],
            "{documents:?}"
        );
    }
}

#[test]
fn the_application_answers_its_own_auth_url() {
    const REASON: &str = "SubrequestToApplication";
    let protected = |url| annotated(ingress("guarded", "/admin"), "auth-url", url);
    let own = protected("https://$host/oauth2/auth");
    for (protected, public) in [
        (own.clone(), ingress("b", "/")),
        (own.clone(), ingress_to("b", HOST, "/", "front")),
        (
            protected("https://open.test/app/check"),
            ingress_to("b", "open.test", "/app", "web"),
        ),
        (
            annotated(route("guarded", "/admin"), "auth-url", "http://$host/check"),
            route("b", "/"),
        ),
    ] {
        let all = World::new(&[protected, public]).found(REASON);
        assert!(
            matches!(&all[..], [only] if only.contains("a/guarded") && only.contains("a/b")),
            "{all:?}"
        );
    }
    for (protected, service) in [
        (own.clone(), ingress_to("c", HOST, "/oauth2", "proxy")),
        (
            own.clone(),
            with(
                ingress("c", "/oauth2"),
                "spec/rules/0/http/paths/0/backend/service/port/number",
                json!(4180),
            ),
        ),
        (own, ingress("c", "/oauth2/auth")),
        (
            protected("https://login.test/check"),
            ingress_to("c", "login.test", "/", "proxy"),
        ),
    ] {
        assert_eq!(
            World::new(&[protected, ingress("b", "/"), service]).found(REASON),
            [""; 0]
        );
    }

    let mut world = World::new(&[
        ingress("a", "/admin"),
        annotated(ingress("b", "/"), "enable-global-auth", "false"),
    ]);
    world.set(Settings {
        global_auth_url: Some("https://$host/oauth2/auth".into()),
        ..Settings::default()
    });
    assert!(
        world.found(REASON).concat().contains("global-auth-url"),
        "{:?}",
        world.diagnostics()
    );
    let proxy = ingress_to("c", HOST, "/oauth2", "proxy");
    world.apply(&[annotated(proxy, "enable-global-auth", "false")]);
    assert_eq!(world.found(REASON), [""; 0]);
}

#[test]
fn snippet_location_shadows_guard_of_a_path_without_redirect() {
    let snippet = "location /hooks/x { proxy_pass http://web.a.svc; }";
    let mut world = World::new(&[
        guarded(ingress("guarded", "/hooks")),
        annotated(ingress("z", "/other"), "server-snippet", snippet),
    ]);
    world.set(Settings {
        no_tls_redirect_locations: vec!["/hooks".into()],
        ..Settings::default()
    });

    assert_eq!(world.found("GuardOutranked").len(), 1);
}
