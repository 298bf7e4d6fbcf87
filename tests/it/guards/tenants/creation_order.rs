//! A site alongside another namespace's login Ingress, in both orders of creation.

mod guest_limits;
mod options;
mod responses;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::json;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, secret, service};
use crate::migration::nginx_class::NGINX;
use crate::routes::gateway_api::GATEWAY;

const SNIPPET: &str = "server-snippet";
const HOOK: (&str, &str) = (
    SNIPPET,
    "location /hook { proxy_pass http://web.default.svc; }",
);
const OLDER: &str = "2024-01-01T00:00:00Z";
const LOGIN_CREATED: &str = "2025-01-01T00:00:00Z";
const YOUNGER: &str = "2026-01-01T00:00:00Z";

/// A site with its own host, which replaces `HOST`.
struct Site {
    /// The site's paths. Without any, it has a default backend.
    paths: &'static [&'static str],
    annotations: &'static [(&'static str, &'static str)],
    has_tls: bool,
    /// URLs, each with the target that the site's backend gets, or else the status.
    answers: &'static [(&'static str, &'static str)],
    /// Whether the option cannot be limited to the site, which then gets 503 if it is the newer
    /// one.
    needs_host: bool,
    /// Whether the site can affect the login path.
    covers_login: bool,
}

const PLAIN: Site = Site {
    paths: &["/"],
    annotations: &[],
    has_tls: false,
    answers: &[("http://HOST/a", "/a")],
    needs_host: false,
    covers_login: false,
};

const SITES: &[Site] = &[
    Site {
        paths: &["/app"],
        annotations: &[
            (
                SNIPPET,
                "location ~ ^/app { proxy_pass http://web.default.svc; }",
            ),
            ("configuration-snippet", "return 403;"),
        ],
        answers: &[("http://HOST/app", "403"), ("http://HOST/app/a", "/app/a")],
        ..PLAIN
    },
    Site {
        annotations: &[(SNIPPET, "deny all; rewrite ^/a$ /oauth2/start last;")],
        answers: &[("http://HOST/a", "403")],
        covers_login: true,
        ..PLAIN
    },
    Site {
        annotations: &[(SNIPPET, "location /metrics { deny all; }")],
        answers: &[
            ("http://HOST/", "/"),
            ("http://HOST/metrics", "403"),
            ("http://HOST/%6detrics/a", "403"),
        ],
        ..PLAIN
    },
    Site {
        paths: &["/", "/api/v1"],
        annotations: &[(
            SNIPPET,
            "location ~ [.]env$ { return 410; } location /api { deny all; }",
        )],
        answers: &[
            ("http://HOST/api/v1/.env", "410"),
            ("http://HOST/api/v1/a", "/api/v1/a"),
            ("http://HOST/api/v2", "403"),
        ],
        ..PLAIN
    },
    Site {
        annotations: &[(
            SNIPPET,
            "location /a/ { proxy_pass http://web.default.svc.cluster.local/b/; }",
        )],
        answers: &[("http://HOST/a/1", "/b/1"), ("http://HOST/a", "301")],
        ..PLAIN
    },
    Site {
        annotations: &[(
            SNIPPET,
            "if ($arg_no) { return 410; } location = /a { return 204; }",
        )],
        answers: &[("http://HOST/a", "204"), ("http://HOST/a?no=1", "410")],
        ..PLAIN
    },
    Site {
        annotations: &[(SNIPPET, "rewrite ^/a(.*) /a/a$1 last;")],
        answers: &[("http://HOST/a/1", "/a/a/1")],
        ..PLAIN
    },
    Site {
        annotations: &[(SNIPPET, "rewrite ^/a /b break; location /b { deny all; }")],
        answers: &[("http://HOST/a", "403")],
        ..PLAIN
    },
    Site {
        annotations: &[
            ("server-alias", "alias.HOST"),
            (SNIPPET, "location /b { deny all; }"),
        ],
        answers: &[
            ("http://alias.HOST/a", "/a"),
            ("http://alias.HOST/b", "403"),
        ],
        ..PLAIN
    },
    Site {
        annotations: &[("from-to-www-redirect", "true")],
        answers: &[("http://www.HOST/a", "308")],
        ..PLAIN
    },
    Site {
        paths: &[],
        ..PLAIN
    },
    Site {
        annotations: &[("app-root", "/a")],
        answers: &[("http://HOST/", "302"), ("http://HOST/a", "/a")],
        ..PLAIN
    },
    Site {
        paths: &["/[0-9]+"],
        annotations: &[("use-regex", "true")],
        answers: &[("http://HOST/12", "/12")],
        ..PLAIN
    },
    Site {
        paths: &["/(.*)"],
        annotations: &[("rewrite-target", "/b/$1")],
        answers: &[("http://HOST/a", "/b/a")],
        ..PLAIN
    },
    Site {
        paths: &["/a"],
        annotations: &[("rewrite-target", "/a")],
        answers: &[("http://HOST/a/1", "/a")],
        ..PLAIN
    },
    Site {
        has_tls: true,
        answers: &[("http://HOST/a", "308"), ("https://HOST/a", "/a")],
        ..PLAIN
    },
    Site {
        has_tls: true,
        covers_login: true,
        annotations: &[("auth-tls-secret", "ca")],
        answers: &[("https://HOST/a", "400")],
        ..PLAIN
    },
    Site {
        annotations: &[("ssl-ciphers", "HIGH:!aNULL")],
        ..PLAIN
    },
    Site {
        annotations: &[("ssl-ciphers", "ECDHE-ECDSA-AES256-GCM-SHA384")],
        ..PLAIN
    },
    Site {
        covers_login: true,
        needs_host: true,
        annotations: &[
            ("ssl-passthrough", "true"),
            ("backend-protocol", "HTTP"),
            ("app-root", "/a"),
        ],
        answers: &[("http://HOST/", "302")],
        ..PLAIN
    },
    Site {
        annotations: &[
            (SNIPPET, "location /b { deny all; }"),
            ("configuration-snippet", "location ~ c { return 204; }"),
        ],
        answers: &[
            ("http://HOST/a", "/a"),
            ("http://HOST/bc", "403"),
            ("http://HOST/c", "204"),
        ],
        ..PLAIN
    },
    Site {
        paths: &["/app"],
        annotations: &[(
            SNIPPET,
            "rewrite ^/old/(.*) /app/$1 last; location = / { return 302 /app; } \
             location /ws { proxy_pass http://web.default.svc; } location /ws/a { return 403; }",
        )],
        answers: &[
            ("http://HOST/", "302"),
            ("http://HOST/old/1", "/app/1"),
            ("http://HOST/ws", "/ws"),
            ("http://HOST/ws/a", "403"),
            ("http://HOST/ws/b;x", "/ws/b;x"),
            ("http://HOST/old/1;x", "/app/1;x"),
            ("http://HOST/ws/;x/a", "400"),
            ("http://HOST/other", "404"),
        ],
        ..PLAIN
    },
    Site {
        annotations: &[HOOK, ("whitelist-source-range", "192.0.2.0/24")],
        answers: &[("http://HOST/hook", "/hook"), ("http://HOST/", "403")],
        ..PLAIN
    },
    Site {
        annotations: &[HOOK, ("auth-type", "basic"), ("auth-secret", "ca")],
        answers: &[("http://HOST/hook", "/hook"), ("http://HOST/", "401")],
        ..PLAIN
    },
    Site {
        annotations: &[
            (SNIPPET, "rewrite ^/b /c last;"),
            ("configuration-snippet", "if ($arg_no) { return 403; }"),
        ],
        answers: &[("http://HOST/b", "/c"), ("http://HOST/b?no=1", "403")],
        ..PLAIN
    },
    Site {
        annotations: &[
            (SNIPPET, "rewrite ^/b /b last;"),
            ("configuration-snippet", "if ($arg_no) { return 403; }"),
        ],
        answers: &[("http://HOST/b", "/b"), ("http://HOST/b?no=1", "403")],
        ..PLAIN
    },
    Site {
        annotations: &[
            (SNIPPET, "set $seen 1; rewrite ^/old/(.*) /$1;"),
            (
                "configuration-snippet",
                "if ($uri = /b) { return 403; } rewrite ^/c /c$seen break;",
            ),
        ],
        answers: &[
            ("http://HOST/old/old/a", "/old/a"),
            ("http://HOST/old/b", "403"),
            ("http://HOST/old/c", "/c1"),
        ],
        ..PLAIN
    },
    Site {
        annotations: &[
            (SNIPPET, "if ($arg_stay) { break; } rewrite ^/a /b;"),
            ("configuration-snippet", "if ($arg_no) { return 403; }"),
        ],
        answers: &[
            ("http://HOST/a", "/b"),
            ("http://HOST/a?stay=1", "/a?stay=1"),
            ("http://HOST/a?stay=1&no=1", "403"),
        ],
        ..PLAIN
    },
    Site {
        annotations: &[(
            SNIPPET,
            "allow 127.0.0.0/8; deny all; rewrite ^/a$ /b; rewrite ^/in$ /oauth2/start;",
        )],
        answers: &[("http://HOST/a", "/b"), ("http://HOST/in", "200")],
        ..PLAIN
    },
    Site {
        annotations: &[(
            SNIPPET,
            "rewrite ^/en/(.*) /$1; location /a/b { deny all; } \
             location /c { rewrite ^ /d last; } location /d { internal; return 204; }",
        )],
        answers: &[
            ("http://HOST/en/a/b", "403"),
            ("http://HOST/en/a;x/b", "400"),
            ("http://HOST/en/a;x", "/a;x"),
            ("http://HOST/c", "204"),
            ("http://HOST/d", "404"),
        ],
        ..PLAIN
    },
    Site {
        annotations: &[
            (
                SNIPPET,
                "location ~ ^/hook { proxy_pass http://web.default.svc; }",
            ),
            ("whitelist-source-range", "192.0.2.0/24"),
        ],
        answers: &[("http://HOST/hook", "/hook"), ("http://HOST/a", "403")],
        ..PLAIN
    },
    Site {
        annotations: &[
            (
                SNIPPET,
                "if ($uri = /a) { return 403; } location /b { deny all; }",
            ),
            (
                "configuration-snippet",
                "rewrite ^/1$ /a last; rewrite ^/2$ /b last;",
            ),
        ],
        answers: &[
            ("http://HOST/a", "403"),
            ("http://HOST/1", "/a"),
            ("http://HOST/2", "403"),
        ],
        ..PLAIN
    },
];

impl Site {
    fn manifests(&self, host: &str, created: &str) -> String {
        let mut site = Ingress::new(host, host).created(created);
        if self.paths.is_empty() {
            site = site.path("Prefix", "/other", "web").default_backend("web");
        }
        for path in self.paths {
            site = site.path("Prefix", path, "web");
        }
        for (name, value) in self.annotations {
            site = site.annotation(name, &value.replace("HOST", host));
        }
        if self.has_tls {
            site = site.tls("tls");
        }

        let login = Ingress::new(host, host)
            .created(LOGIN_CREATED)
            .path("Prefix", "/oauth2", "login");
        site.yaml() + &in_login_namespace(&login.yaml())
    }

    /// Returns the same site as HTTPRoutes.
    fn routes(&self, host: &str, created: &str) -> String {
        let login = Self {
            paths: &["/oauth2"],
            ..PLAIN
        };
        self.route(host, created, "default", "web")
            + &login.route(host, LOGIN_CREATED, "sso", "login")
    }

    fn route(&self, host: &str, created: &str, namespace: &str, service: &str) -> String {
        let mut annotations = json!({});
        for (name, value) in self.annotations {
            annotations[format!("portcullis.dev/{name}")] = json!(value);
        }
        let matches = Vec::from_iter(
            self.paths
                .iter()
                .map(|path| json!({ "path": { "value": path } })),
        );
        let route = json!({
            "apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute",
            "metadata": {
                "name": host, "namespace": namespace,
                "creationTimestamp": created, "annotations": annotations,
            },
            "spec": {
                "parentRefs": [{ "name": "edge", "namespace": "default" }],
                "hostnames": [host],
                "rules": [{ "matches": matches, "backendRefs": [{ "name": service, "port": 80 }] }],
            },
        });
        format!("---\n{route}\n")
    }
}

fn open_gateway() -> String {
    GATEWAY.replace(
        "port: 80",
        "port: 80, allowedRoutes: {namespaces: {from: All}}",
    )
}

fn in_login_namespace(yaml: &str) -> String {
    yaml.replace("namespace: default", "namespace: sso")
}

/// Returns the target that `backend` gets for `url`, or else the status.
fn answer(gateway: &Gateway, backend: &Backend, url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap();
    let (host, path) = rest.split_at(rest.find('/').unwrap());
    let mut client = if scheme == "https" {
        gateway.tls_client(host)
    } else {
        gateway.client()
    };

    let earlier = backend.requests().len();
    let status = client.get(host, path).status;
    match backend.requests().get(earlier) {
        Some(request) => request.target.clone(),
        None => status.to_string(),
    }
}

#[test]
fn site_works_with_a_login_ingress_in_either_order() {
    let web = Backend::echo();
    let login = Backend::echo();
    let authority = Authority::new("site");
    let pair = authority.leaf(&["*.shop.test"]).issue();
    let certificate = CertificateDer::from_pem_slice(pair.leaf_pem.as_bytes()).unwrap();
    let client_ca = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "ca" },
        "stringData": { "ca.crt": authority.pem(), "auth": "a:{SHA}UWuXg/ylF+7L0dBk2i0WUxCxl1k=" },
    });
    let sites = || {
        (0..)
            .map(|number| format!("site-{number}.shop.test"))
            .zip(SITES)
    };

    let mut wrong = Vec::new();
    for created in [OLDER, YOUNGER] {
        let manifests: String = sites()
            .map(|(host, site)| site.manifests(&host, created))
            .collect();
        let gateway = Setup::new()
            .setting(NGINX)
            .setting("enable-ssl-passthrough: true")
            .service("web", &[web.address()])
            .manifest(in_login_namespace(&service("login", &[login.address()])))
            .manifest(secret("tls", &pair))
            .manifest(format!("---\n{client_ca}\n{manifests}"))
            .start();

        for (host, site) in sites() {
            let mut expect = |backend: &Backend, url: &str, expected: &str| {
                let found = answer(&gateway, backend, &url.replace("HOST", &host));
                if found != expected {
                    wrong.push(format!("{created} {:?} {url}: {found}", site.annotations));
                }
            };

            let is_closed = site.needs_host && created == YOUNGER;
            for (url, expected) in site.answers {
                expect(&web, url, if is_closed { "503" } else { expected });
            }
            if is_closed || !site.covers_login {
                expect(&login, "https://HOST/oauth2/start", "/oauth2/start");
            }
            if site.has_tls {
                assert_eq!(gateway.tls_client(&host).wire.certificate(), certificate);
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn server_snippet_works_with_a_login_route_in_either_order() {
    let web = Backend::echo();
    let login = Backend::echo();
    let has_only_snippets = |site: &&Site| {
        site.annotations
            .iter()
            .all(|(name, _)| name.ends_with("snippet"))
    };
    let sites = SITES
        .iter()
        .filter(|site| !site.annotations.is_empty())
        .filter(has_only_snippets);
    let sites: Vec<_> = (0..)
        .map(|number| format!("site-{number}.shop.test"))
        .zip(sites)
        .collect();

    for created in [OLDER, YOUNGER] {
        let routes: String = sites
            .iter()
            .map(|(host, site)| site.routes(host, created))
            .collect();
        let gateway = Setup::new()
            .service("web", &[web.address()])
            .manifest(in_login_namespace(&service("login", &[login.address()])))
            .manifest(open_gateway())
            .manifest(routes)
            .start();

        for (host, site) in &sites {
            for (url, expected) in site.answers {
                let found = answer(&gateway, &web, &url.replace("HOST", host));
                assert_eq!(found, *expected, "{created} {:?} {url}", site.annotations);
            }
            if created == YOUNGER {
                assert_eq!(
                    answer(&gateway, &login, &format!("http://{host}/oauth2")),
                    "/oauth2"
                );
            }
        }
    }
}
