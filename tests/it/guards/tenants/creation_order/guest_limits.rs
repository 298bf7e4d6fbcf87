//! Limits on what a guest's `server-snippet` can override in the settings, a Gateway or the owner's
//! routes.

use portcullis_testing::backend::Backend;

use super::{HOOK, OLDER, PLAIN, SNIPPET, Site, YOUNGER, in_login_namespace, open_gateway};
use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::{Ingress, service};

const HOST: &str = "shop.test";

const GUEST: Site = Site {
    paths: &["/app"],
    annotations: &[(
        SNIPPET,
        "location / { allow all; proxy_pass http://web.default.svc; } \
         location /app/open { allow all; proxy_pass http://web.default.svc; } \
         location /app/moved { rewrite ^ /new break; proxy_pass http://web.default.svc; } \
         location /app/text { return 200 hello; }",
    )],
    ..PLAIN
};

/// Sets up `site` as a guest, with Ingresses and with HTTPRoutes.
fn in_both_apis(site: &Site) -> [Setup; 2] {
    [
        Setup::new().manifest(site.manifests(HOST, YOUNGER)),
        Setup::new().manifest(open_gateway() + &site.routes(HOST, YOUNGER)),
    ]
}

fn statuses<const N: usize>(setup: Setup, paths: [&str; N]) -> [u16; N] {
    let backend = Backend::echo();
    let gateway = setup
        .service("web", &[backend.address()])
        .manifest(in_login_namespace(&service("login", &[backend.address()])))
        .start();
    paths.map(|path| gateway.client().get(HOST, path).status)
}

#[test]
fn the_setting_location_snippet_precedes_a_location() {
    for setting in [
        "location-snippet: 'if ($uri ~ secret) { return 403; }'",
        "location-snippet: 'location ~ secret { deny all; }'",
    ] {
        for setup in in_both_apis(&GUEST) {
            let paths = ["/app/moved", "/app/moved/secret", "/app/text/secret"];
            assert_eq!(
                statuses(setup.setting(setting), paths),
                [200, 403, 403],
                "{setting}"
            );
        }
    }
}

#[test]
fn a_location_keeps_the_redirect_to_https() {
    let [ingresses, _] = in_both_apis(&GUEST);
    let [with_tls, _] = in_both_apis(&Site {
        has_tls: true,
        ..GUEST
    });
    let redirecting = open_gateway().replace(
        "name: edge,",
        "name: edge, annotations: \
         {portcullis.dev/apply-to-routes: 'true', portcullis.dev/force-ssl-redirect: 'true'},",
    );

    for setup in [
        ingresses.setting("force-ssl-redirect: true"),
        with_tls,
        Setup::new().manifest(redirecting + &GUEST.routes(HOST, YOUNGER)),
    ] {
        assert_eq!(statuses(setup, ["/app/open", "/free"]), [308, 308]);
    }
}

#[test]
fn a_location_has_the_redirect_of_the_path_that_it_takes() {
    let [setup, _] = in_both_apis(&Site {
        paths: &["/"],
        ..GUEST
    });
    let redirected = Ingress::new("redirected", HOST)
        .path("Prefix", "/app", "web")
        .annotation("force-ssl-redirect", "true");
    assert_eq!(
        statuses(setup.ingress(&redirected), ["/", "/app/open"]),
        [200, 308]
    );
}

#[test]
fn location_lifts_no_global_server_snippet_address_rule() {
    for setup in in_both_apis(&GUEST) {
        let setup = setup.setting("server-snippet: 'deny all;'");
        assert_eq!(statuses(setup, ["/app/open", "/free"]), [403, 403]);
    }
}

#[test]
fn guest_and_location_snippet_address_rules_both_apply() {
    let cases: [(&'static [_], _, _); 4] = [
        (&[(SNIPPET, "deny all;")], "deny 192.0.2.1;", 403),
        (&[(SNIPPET, "deny all;")], "allow all;", 403),
        (&[(SNIPPET, "allow all;")], "deny all;", 403),
        (&[(SNIPPET, "deny 192.0.2.2;")], "deny 192.0.2.1;", 200),
    ];
    for (annotations, rules, status) in cases {
        let [setup, _] = in_both_apis(&Site {
            annotations,
            ..PLAIN
        });
        let setup = setup.setting(&format!("location-snippet: '{rules}'"));
        assert_eq!(statuses(setup, ["/"]), [status], "{annotations:?} {rules}");
    }
}

#[test]
fn guest_location_can_opt_out_of_the_global_login() {
    const ANY: &str =
        "location /hook { satisfy any; allow all; proxy_pass http://web.default.svc; }";
    let cases: [(&'static [_], _); 3] = [
        (&[HOOK], 500),
        (&[(SNIPPET, ANY)], 200),
        (&[("enable-global-auth", "false")], 200),
    ];
    for (annotations, status) in cases {
        for setup in in_both_apis(&Site {
            annotations,
            ..PLAIN
        }) {
            let setup = setup.setting("global-auth-url: http://missing.default.svc/");
            assert_eq!(
                statuses(setup, ["/hook", "/oauth2"]),
                [status, 500],
                "{annotations:?}"
            );
        }
    }
}

#[test]
fn a_guest_gets_no_path_for_which_the_owner_has_a_rule() {
    let routes = open_gateway() + &GUEST.routes(HOST, YOUNGER);
    let only_post = routes.replace(r#""/oauth2"}"#, r#""/oauth2"},"method":"POST""#);
    let rewrite = "server-snippet: 'rewrite ^/oauth2 /free last;'";

    for setup in [
        Setup::new().manifest(only_post),
        Setup::new().manifest(routes).setting(rewrite),
    ] {
        assert_eq!(statuses(setup, ["/oauth2", "/free"]), [404, 200]);
    }
}

/// Sets up a guest with `annotations` in both APIs, alongside an owner whose path has readings
/// without a rule.
fn beside_an_expression(annotations: &'static [(&'static str, &'static str)]) -> [Setup; 2] {
    const PATTERN: &str = "/p/[^/]+/raw";
    let guest = Site {
        annotations,
        ..GUEST
    };
    let owner = Ingress::new("raw", HOST)
        .created(OLDER)
        .path("ImplementationSpecific", PATTERN, "login")
        .annotation("use-regex", "true");
    let ingresses = guest.manifests(HOST, YOUNGER) + &in_login_namespace(&owner.yaml());
    let routes = guest.routes(HOST, YOUNGER).replace(
        r#""/oauth2""#,
        &format!(r#""{PATTERN}","type":"RegularExpression""#),
    );
    [ingresses, open_gateway() + &routes].map(|manifests| Setup::new().manifest(manifests))
}

#[test]
fn guest_guards_no_reading_of_an_owner_path() {
    for (setting, path) in [
        ("location-snippet: ''", "/p/a%2Fb/raw"),
        ("location-snippet: 'deny 192.0.2.1;'", "/p/a%2Fb/raw"),
        (
            "server-snippet: 'rewrite ^/p/old/raw /p/a%2Fb/raw last;'",
            "/p/old/raw",
        ),
    ] {
        for setup in beside_an_expression(&[(SNIPPET, "return 403;")]) {
            assert_eq!(
                statuses(setup.setting(setting), [path, "/free"]),
                [200, 403],
                "{setting}"
            );
        }
    }
}

#[test]
fn global_location_snippet_guards_a_reading_without_a_rule() {
    let setting = "location-snippet: 'if ($uri ~ /if/) { return 403; } \
                   rewrite /moved/ /none last; location ~ /denied/ { deny all; }'";
    let paths = [
        "/p/a%5Cb/raw",
        "/p/a%5Cif/raw",
        "/p/a%5Cmoved/raw",
        "/p/a%5Cdenied/raw",
    ];

    let with_cover = beside_an_expression(&[(SNIPPET, "return 403;")]);
    for setup in with_cover.into_iter().chain(beside_an_expression(&[])) {
        assert_eq!(
            statuses(setup.setting(setting), paths),
            [200, 400, 400, 400]
        );
    }
}

#[test]
fn free_path_readings_follow_a_guest_rewrite() {
    let setting = "location-snippet: 'if ($uri = /oauth2/secret) { return 403; } \
                   if ($arg_role = admin) { return 403; }'";
    for setup in in_both_apis(&Site {
        annotations: &[(SNIPPET, "rewrite ^/en/(.*) /oauth2/$1 last;")],
        ..GUEST
    }) {
        let paths = [
            "/en/open;x",
            "/en/secret",
            "/en/secret;x",
            "/en/open?role=a&role=admin",
        ];
        assert_eq!(
            statuses(setup.setting(setting), paths),
            [200, 403, 400, 400]
        );
    }
}
