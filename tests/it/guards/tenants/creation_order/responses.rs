//! Which block shapes a response: the server, or the route.

use portcullis_testing::backend::Backend;

use super::{OLDER, PLAIN, SNIPPET, Site, YOUNGER, in_login_namespace, open_gateway};
use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::{Ingress, service};

const OF_ROUTE: &str = "configuration-snippet";

/// Requests the paths of a site at `/app`, as owner and as guest, in both APIs. Each expected
/// result is the status, followed by the values of `X-Server` and `X-Route`.
#[track_caller]
fn assert_answers(
    setup: Setup,
    annotations: &'static [(&'static str, &'static str)],
    answers: &[(&str, &str)],
) {
    let site = Site {
        paths: &["/app"],
        annotations,
        ..PLAIN
    };
    let backend = Backend::echo();
    let gateway = setup
        .service("web", &[backend.address()])
        .manifest(in_login_namespace(&service("login", &[backend.address()])))
        .manifest(site.manifests("owner.test", OLDER) + &site.manifests("guest.test", YOUNGER))
        .manifest(open_gateway().replace("port: 80", "hostname: '*.route.test', port: 80"))
        .manifest(site.routes("owner.route.test", OLDER))
        .manifest(site.routes("guest.route.test", YOUNGER))
        .start();
    let answer = |host: &str, path: &str| {
        let response = gateway.client().get(host, path);
        let status = response.status.to_string();
        let mut parts = vec![status.as_str()];
        parts.extend(response.field("x-server"));
        parts.extend(response.field("x-route"));
        parts.join(" ")
    };

    let guests = ["guest.test", "guest.route.test"];
    for host in ["owner.test", "owner.route.test"].into_iter().chain(guests) {
        for (path, expected) in answers {
            assert_eq!(answer(host, path), *expected, "{host}{path}");
        }
    }
    for host in guests {
        assert_eq!(answer(host, "/oauth2"), "200", "{host}");
    }
}

#[test]
fn route_header_rules_change_no_server_response() {
    assert_answers(
        Setup::new().setting("location-snippet: 'if ($arg_stop) { return 409; }'"),
        &[
            (
                SNIPPET,
                "add_header X-Server server always; if ($arg_no) { return 410; } \
                 location /app/text { return 200 hello; } location /app/no { deny all; } \
                 location /app/hook/ { proxy_pass http://web.default.svc; }",
            ),
            (
                OF_ROUTE,
                "more_set_headers 'X-Route: route'; rewrite ^/app/to(/.*) $1 last;",
            ),
        ],
        &[
            ("/app", "200 server route"),
            ("/app?no=1", "410 server"),
            ("/app/text", "200 server"),
            ("/app/no", "403 server"),
            ("/app/hook", "301 server"),
            ("/app/hook/?stop=1", "409 server"),
            ("/app/to/app/no", "403 server"),
            ("/app/to/free", "404 server"),
        ],
    );
}

#[test]
fn a_route_and_its_server_each_have_their_own_error_pages() {
    assert_answers(
        Setup::new().setting("server-snippet: 'error_page 409 =308 https://help.test/;'"),
        &[
            (
                SNIPPET,
                "add_header X-Server server always; error_page 403 410 503 = @help; \
                 location @help { return 303 /help; } location /app/no { deny all; } \
                 location /app/conflict { return 409; } \
                 location /app/down { allow all; proxy_pass http://missing.default.svc; }",
            ),
            (
                OF_ROUTE,
                "error_page 403 https://help.test/; error_page 402 = @help; \
                 if ($arg_no) { return 403; } if ($arg_gone) { return 410; } \
                 if ($arg_pay) { return 402; }",
            ),
        ],
        &[
            ("/app/no", "303 server"),
            ("/app/down", "303 server"),
            ("/app/conflict", "308 server"),
            ("/app?no=1", "302 server"),
            ("/app?pay=1", "303 server"),
            ("/app?gone=1", "410 server"),
        ],
    );
}

#[test]
fn route_rate_limit_replaces_the_server_limit() {
    let zones = "http-snippet: 'limit_req_zone $host zone=narrow:1m rate=1r/m; \
                 limit_req_zone $host zone=wide:1m rate=1r/m;'";
    assert_answers(
        Setup::new().setting(zones),
        &[
            (SNIPPET, "limit_req zone=narrow; limit_req_status 429;"),
            (OF_ROUTE, "limit_req zone=wide burst=1 nodelay;"),
        ],
        &[("/app", "200"), ("/app", "200"), ("/app", "429")],
    );
}

#[test]
fn the_error_page_of_a_server_covers_paths_without_a_rule() {
    assert_answers(
        Setup::new(),
        &[(
            SNIPPET,
            "error_page 404 = @home; location @home { return 302 /app; }",
        )],
        &[("/", "302"), ("/app", "200")],
    );
}

#[test]
fn the_address_rules_of_a_server_cover_paths_without_a_rule() {
    assert_answers(
        Setup::new(),
        &[
            (SNIPPET, "deny all; location /open { return 200; }"),
            (OF_ROUTE, "rewrite ^ /free last;"),
        ],
        &[("/", "403"), ("/app", "403"), ("/open", "200")],
    );
    assert_answers(
        Setup::new(),
        &[(SNIPPET, "allow 127.0.0.0/8; deny all;")],
        &[("/", "404"), ("/app", "200")],
    );
    assert_answers(
        Setup::new().setting("default-backend-service: default/web"),
        &[(SNIPPET, "deny all;")],
        &[("/", "403")],
    );
}

#[test]
fn guest_denying_free_paths_spares_other_namespaces() {
    const CHALLENGE: &str = "/.well-known/acme-challenge/token";
    let site = Site {
        paths: &["/app"],
        annotations: &[(SNIPPET, "deny all;")],
        ..PLAIN
    };
    let other = |host| Ingress::new(host, host).path("Exact", CHALLENGE, "web");
    let others = other("challenge.test").yaml()
        + &other("default.test")
            .path("Prefix", "/b", "web")
            .default_backend("web")
            .yaml()
        + &other("location.test")
            .path("Prefix", "/b", "web")
            .annotation(SNIPPET, "location /free { return 204; }")
            .yaml();
    let backend = Backend::echo();
    let others = others + &service("web", &[backend.address()]);

    let hosts = ["challenge.test", "default.test", "location.test"];
    let gateway = Setup::new()
        .manifest(hosts.map(|host| site.manifests(host, YOUNGER)).concat())
        .manifest(others.replace("namespace: default", "namespace: other"))
        .start();

    let statuses = |path| hosts.map(|host| gateway.client().get(host, path).status);
    assert_eq!(statuses("/free"), [403, 200, 204]);
    assert_eq!(statuses(CHALLENGE), [200; 3]);
}
