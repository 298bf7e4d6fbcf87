//! The cases that need more than a GET, or other settings and objects.

use std::net::TcpStream;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::wire::Wire;

use super::{
    HOOK, LOGIN_CREATED, OLDER, PLAIN, SNIPPET, Site, YOUNGER, answer, in_login_namespace,
    open_gateway,
};
use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::{Ingress, service};
use crate::migration::nginx_class::NGINX;
use crate::properties::handshakes::{AES_128, AES_256, tls12_config};

const BOTH_ORDERS: [&str; 2] = ["older.test", "younger.test"];

/// Sets up `site` on the hosts in [`BOTH_ORDERS`], with one backend for it and the login.
fn in_both_orders(site: &Site, backend: &Backend) -> Setup {
    let [older, younger] = BOTH_ORDERS;
    Setup::new()
        .service("web", &[backend.address()])
        .manifest(in_login_namespace(&service("login", &[backend.address()])))
        .manifest(site.manifests(older, OLDER) + &site.manifests(younger, YOUNGER))
}

#[test]
fn newer_route_gets_no_owner_rewrite_to_a_free_path() {
    let owner = Site {
        paths: &["/a"],
        annotations: &[("configuration-snippet", "rewrite ^ /free last;")],
        ..PLAIN
    };
    let guest = Site {
        paths: &["/b"],
        annotations: &[(SNIPPET, "return 410;")],
        ..PLAIN
    };
    let gateway = Setup::new()
        .manifest(open_gateway())
        .manifest(owner.route("shop.test", OLDER, "sso", "login"))
        .manifest(guest.route("shop.test", YOUNGER, "default", "web"))
        .start();

    let statuses = ["/a", "/free"].map(|path| gateway.client().get("shop.test", path).status);
    assert_eq!(statuses, [404, 410]);
}

#[test]
fn location_has_its_server_backend_tls_in_either_order() {
    let site = Site {
        annotations: &[(
            SNIPPET,
            "proxy_ssl_name inner.example; proxy_ssl_server_name on; \
             location /a { proxy_pass https://web.default.svc:80; }",
        )],
        ..PLAIN
    };
    let pair = Authority::new("backends").leaf(&["inner.example"]).issue();
    let web = Backend::describing_tls(&pair, None);
    let gateway = in_both_orders(&site, &web).start();

    for host in BOTH_ORDERS {
        let response = gateway.client().get(host, "/a");
        assert!(response.text().starts_with("inner.example "), "{host}");
    }
}

#[test]
fn session_id_passes_its_path_allowlist_in_either_order() {
    let site = Site {
        annotations: &[HOOK],
        ..PLAIN
    };
    let web = Backend::echo();
    let mut setup = in_both_orders(&site, &web);
    for host in BOTH_ORDERS {
        for (name, allowed) in [("near", "127.0.0.0/8"), ("far", "192.0.2.0/24")] {
            let guarded = Ingress::new(&format!("{name}.{host}"), host)
                .path("Prefix", &format!("/{name}"), "web")
                .annotation("whitelist-source-range", allowed)
                .annotation("configuration-snippet", "add_header X-A 1;");
            setup = setup.ingress(&guarded);
        }
    }
    let gateway = setup.start();

    for host in BOTH_ORDERS {
        let statuses =
            ["/near;id=1", "/far;id=1"].map(|path| gateway.client().get(host, path).status);
        assert_eq!(statuses, [200, 403], "{host}");
    }
}

#[test]
fn cors_follows_the_server_snippet_in_either_order() {
    let site = Site {
        paths: &["/api"],
        annotations: &[
            ("enable-cors", "true"),
            (
                SNIPPET,
                "rewrite ^/v1 /api; location /api/hook { proxy_pass http://web.default.svc; }",
            ),
        ],
        ..PLAIN
    };
    let web = Backend::echo();
    let gateway = in_both_orders(&site, &web).start();

    for host in BOTH_ORDERS {
        for (path, status) in [("/v1", 204), ("/api/hook", 200)] {
            let mut wire = gateway.client().wire;
            let preflight = format!(
                "OPTIONS {path} HTTP/1.1\r\nHost: {host}\r\nOrigin: http://a.test\r\n\
                 Access-Control-Request-Method: PUT\r\n\r\n"
            );
            wire.send(preflight).unwrap();
            let expected = format!("HTTP/1.1 {status}");
            assert_eq!(
                wire.take(expected.len()),
                expected.as_bytes(),
                "{host}{path}"
            );
        }
    }
}

#[test]
fn newer_site_restricts_suites_only_on_its_own_paths() {
    let site = Site {
        has_tls: true,
        annotations: &[
            ("ssl-ciphers", "ECDHE-ECDSA-AES256-GCM-SHA384"),
            (SNIPPET, "break;"),
        ],
        ..PLAIN
    };
    let web = Backend::echo();
    let authority = Authority::new("site");
    let gateway = in_both_orders(&site, &web)
        .secret("tls", &authority.leaf(&BOTH_ORDERS).issue())
        .start();
    let statuses = |suite, path| {
        BOTH_ORDERS.map(|host| {
            let tcp = TcpStream::connect(gateway.https).unwrap();
            let wire =
                Wire::with_config(tcp, Some(host), tls12_config(&authority, &[suite])).ok()?;
            Some(Client { wire }.get(host, path).status)
        })
    };

    assert_eq!(statuses(AES_256, "/"), [Some(200), Some(200)]);
    assert_eq!(statuses(AES_128, "/"), [None, Some(503)]);
    assert_eq!(statuses(AES_128, "/oauth2"), [None, Some(200)]);
    for host in BOTH_ORDERS {
        assert_eq!(gateway.tls_client(host).get(host, "/").status, 200);
    }
}

#[test]
fn newer_site_alias_has_login_path_only_if_owner_agrees() {
    let web = Backend::echo();
    let login = Backend::echo();
    for (alias_of_owner, expected) in [("other.test", "404"), ("alias.test", "/oauth2")] {
        let ingress = |name, path, created, alias| {
            Ingress::new(name, "shop.test")
                .path("Prefix", path, name)
                .created(created)
                .annotation("server-alias", alias)
        };
        let owner = ingress("login", "/oauth2", LOGIN_CREATED, alias_of_owner);
        let gateway = Setup::new()
            .service("web", &[web.address()])
            .ingress(&ingress("web", "/app", YOUNGER, "alias.test"))
            .manifest(in_login_namespace(&service("login", &[login.address()])))
            .manifest(in_login_namespace(&owner.yaml()))
            .start();

        assert_eq!(answer(&gateway, &web, "http://alias.test/app"), "/app");
        assert_eq!(
            answer(&gateway, &login, "http://alias.test/oauth2"),
            expected
        );
    }
}

#[test]
fn location_bypasses_no_operator_statement() {
    let site = Site {
        annotations: &[(
            SNIPPET,
            "break; location /a { break; proxy_pass http://web.default.svc; }",
        )],
        ..PLAIN
    };
    let web = Backend::echo();
    let gateway = in_both_orders(&site, &web)
        .setting("location-snippet: 'if ($arg_no) { return 410; }'")
        .start();

    for host in BOTH_ORDERS {
        let statuses =
            ["/a", "/a?no=1", "/?no=1"].map(|path| gateway.client().get(host, path).status);
        assert_eq!(statuses, [200, 410, 410], "{host}");
    }
}

#[test]
fn newer_site_location_skips_no_operator_guard() {
    let site = Site {
        annotations: &[HOOK, ("denylist-source-range", "192.0.2.1")],
        ..PLAIN
    };
    let web = Backend::echo();
    for (setting, status) in [
        ("whitelist-source-range: 192.0.2.0/24", 403),
        ("server-snippet: 'deny all;'", 403),
        ("global-auth-url: http://missing.default.svc/", 500),
    ] {
        let gateway = Setup::new()
            .setting(setting)
            .service("web", &[web.address()])
            .manifest(site.manifests("shop.test", YOUNGER))
            .start();
        assert_eq!(
            gateway.client().get("shop.test", "/hook").status,
            status,
            "{setting}"
        );
    }
}

#[test]
fn locations_for_paths_without_a_rule_guard_all_readings() {
    let site = Site {
        paths: &["/app"],
        annotations: &[(
            "configuration-snippet",
            "location ~ ^/ws/admin { deny all; } location ~ ^/ws { proxy_pass http://web.default.svc; }",
        )],
        ..PLAIN
    };
    let web = Backend::echo();
    let gateway = Setup::new()
        .setting(NGINX)
        .service("web", &[web.address()])
        .manifest(site.manifests("shop.test", OLDER))
        .start();

    let statuses = ["/ws/a;x", "/ws/admin", "/ws;x/admin"]
        .map(|path| gateway.client().get("shop.test", path).status);
    assert_eq!(statuses, [200, 403, 403]);
}
