//! Access control by client address: `whitelist-source-range`, `denylist-source-range` and the
//! settings with these names.

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::input::invalid_edits::{failed_start, is_refused};

/// Settings that trust the addresses in `X-Forwarded-For`.
const TRUST: [&str; 2] = [
    "use-forwarded-headers: true",
    "proxy-real-ip-cidr: [127.0.0.0/8]",
];

fn start(setup: Setup, settings: &[&str]) -> Gateway {
    settings
        .iter()
        .fold(setup, |setup, line| setup.setting(line))
        .start()
}

/// Returns the status of `/` on `host`. `X-Forwarded-For` contains `client` unless it is empty.
fn status(gateway: &Gateway, host: &str, client: &str) -> u16 {
    let claim = if client.is_empty() {
        String::new()
    } else {
        format!("X-Forwarded-For: {client}\r\n")
    };
    gateway
        .client()
        .ask(format!("GET / HTTP/1.1\r\nHost: {host}\r\n{claim}\r\n"))
        .status
}

fn ingress(name: &str) -> Ingress {
    Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web")
}

#[test]
fn allows_and_denies_by_address() {
    let backend = Backend::echo();
    let list = "10.0.0.0/8, 2001:db8::/32,192.0.2.7";
    let setup = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress("white").annotation("whitelist-source-range", list))
        .ingress(&ingress("allow").annotation("allowlist-source-range", list))
        .ingress(&ingress("deny").annotation("denylist-source-range", list))
        .ingress(
            &ingress("both")
                .annotation("whitelist-source-range", list)
                .annotation("denylist-source-range", "10.1.0.0/16"),
        )
        .ingress(&ingress("nothing").annotation("whitelist-source-range", ""))
        .ingress(&ingress("open"));
    let gateway = start(setup, &TRUST);
    for client in [
        "10.1.2.3",
        "::ffff:10.1.2.3",
        "2001:db8::9",
        "192.0.2.7",
        "192.0.2.8",
        "2001:db9::",
        "",
    ] {
        let listed = !matches!(client, "192.0.2.8" | "2001:db9::" | "");
        let status = |host: &str| status(&gateway, host, client);
        assert_eq!(
            status("white.example"),
            if listed { 200 } else { 403 },
            "{client}"
        );
        assert_eq!(
            status("allow.example"),
            if listed { 200 } else { 403 },
            "{client}"
        );
        assert_eq!(
            status("deny.example"),
            if listed { 403 } else { 200 },
            "{client}"
        );
        let both = listed && !client.contains("10.1");
        assert_eq!(
            status("both.example"),
            if both { 200 } else { 403 },
            "{client}"
        );
        assert_eq!(
            (status("open.example"), status("nothing.example")),
            (200, 200),
            "{client}"
        );
    }
    let answer = gateway.client().get("white.example", "/");
    assert_eq!(
        answer.text(),
        "403 Forbidden: access denied for your address\n"
    );
    eventually("the log", || gateway.log().contains("reason=source_denied"));
    let grpc = gateway.client().ask(
        "POST / HTTP/1.1\r\nHost: white.example\r\nContent-Type: application/grpc\r\nContent-Length: 0\r\n\r\n",
    );
    assert_eq!((grpc.status, grpc.field("grpc-status")), (200, Some("7")));
    assert!(
        backend
            .requests()
            .iter()
            .all(|request| request.field("host") != Some("white.example")
                || request.field("x-real-ip") != Some("127.0.0.1"))
    );
}

#[test]
fn uses_the_address_from_trusted_peers_only() {
    let backend = Backend::echo();
    let setup = || {
        Setup::new()
            .service("web", &[backend.address()])
            .ingress(&ingress("a").annotation("whitelist-source-range", "192.0.2.0/24"))
            .ingress(&ingress("b").annotation("denylist-source-range", "127.0.0.0/8"))
    };
    // Addresses from untrusted peers are ignored.
    let gateway = setup().start();
    for claim in ["192.0.2.1", "192.0.2.1, 127.0.0.1", ""] {
        assert_eq!(
            (
                status(&gateway, "a.example", claim),
                status(&gateway, "b.example", claim)
            ),
            (403, 403)
        );
    }
    // Addresses to the left of an untrusted one are ignored.
    let gateway = start(setup(), &TRUST);
    assert_eq!(status(&gateway, "a.example", "192.0.2.1"), 200);
    assert_eq!(
        status(&gateway, "a.example", "192.0.2.1, 198.51.100.1"),
        403
    );
    assert_eq!(status(&gateway, "b.example", "192.0.2.1"), 200);

    let gateway = start(setup(), &["use-proxy-protocol: true"]);
    let status = |header: &str| {
        gateway
            .client()
            .ask(format!(
                "{header}\r\nGET / HTTP/1.1\r\nHost: a.example\r\n\r\n"
            ))
            .status
    };
    assert_eq!(status("PROXY TCP4 192.0.2.1 198.51.100.2 4096 80"), 200);
    assert_eq!(status("PROXY TCP6 ::ffff:192.0.2.1 ::1 4096 80"), 200);
    assert_eq!(status("PROXY TCP4 192.0.3.1 198.51.100.2 4096 80"), 403);
    assert_eq!(status("PROXY UNKNOWN"), 403);
}

#[test]
fn an_invalid_redirect_closes_its_paths() {
    let backend = Backend::echo();
    for annotation in ["permanent-redirect", "temporal-redirect"] {
        for location in ["new.example", "https://$arg_host/"] {
            let admin = Ingress::new("admin", "a.example")
                .path("Prefix", "/admin", "web")
                .annotation(annotation, location);
            let gateway = Setup::new()
                .service("web", &[backend.address()])
                .ingress(&ingress("a"))
                .ingress(&admin)
                .start();

            let statuses = ["/", "/admin", "/ADMIN"]
                .map(|path| gateway.client().get("a.example", path).status);
            assert_eq!(statuses, [200, 503, 503], "{annotation}: {location}");
        }
    }
}

#[tokio::test]
async fn applies_to_every_protocol_and_after_redirects() {
    let backend = Backend::echo();
    let pair = Authority::new("test").leaf(&["a.example"]).issue();
    let setup = Setup::new()
        .service("web", &[backend.address()])
        .secret("tls", &pair)
        .ingress(
            &ingress("a")
                .tls("tls")
                .annotation("whitelist-source-range", "192.0.2.0/24"),
        )
        .ingress(
            &ingress("b")
                .annotation("permanent-redirect", "https://c.example")
                .annotation("whitelist-source-range", "192.0.2.0/24"),
        );
    let gateway = setup.start();
    assert_eq!(gateway.client().get("a.example", "/").status, 308);
    assert_eq!(gateway.client().get("b.example", "/").status, 301);
    assert_eq!(
        gateway.tls_client("a.example").get("a.example", "/").status,
        403
    );
    let mut http2 = gateway.http2("a.example").await;
    assert_eq!(http2.get("a.example", "/").await.unwrap().status, 403);
    let upgrade =
        "GET / HTTP/1.1\r\nHost: a.example\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    assert_eq!(gateway.tls_client("a.example").ask(upgrade).status, 403);
    assert_eq!(backend.connections(), 0);
}

#[test]
fn an_invalid_list_denies_all_clients() {
    let backend = Backend::echo();
    let lists = [
        "10.0.0.0/33",
        "127.0.0.1; deny all",
        "127.0.0.1|10.0.0.0/8",
        "localhost",
        ",",
        "127.0.0.0/8, x",
    ];
    let mut setup = Setup::new().service("web", &[backend.address()]);
    for (number, list) in lists.iter().enumerate() {
        setup = setup
            .ingress(&ingress(&format!("white{number}")).annotation("whitelist-source-range", list))
            .ingress(&ingress(&format!("deny{number}")).annotation("denylist-source-range", list));
    }
    let gateway = setup.ingress(&ingress("open")).start();
    for number in 0..lists.len() {
        for kind in ["white", "deny"] {
            assert_eq!(
                status(&gateway, &format!("{kind}{number}.example"), ""),
                503,
                "{kind} {number}"
            );
        }
    }
    assert_eq!(status(&gateway, "open.example", ""), 200);
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    assert_eq!(
        diagnostics
            .matches("Requests get 503 until this is corrected.")
            .count(),
        12
    );
}

#[test]
fn changes_apply_without_a_restart() {
    let backend = Backend::echo();
    let solver = ingress("solver").annotation("whitelist-source-range", "0.0.0.0/0,::/0");
    let setup = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress("a"))
        .ingress(&solver);
    let gateway = setup.start();
    let mut client = gateway.client();
    let mut now = |host: &str| client.get(host, "/").status;
    assert_eq!((now("a.example"), now("solver.example")), (200, 200));
    // The annotation takes precedence over the setting.
    gateway.set("whitelist-source-range: [192.0.2.0/24]");
    eventually("the setting applies", || now("a.example") == 403);
    assert_eq!(now("solver.example"), 200);
    gateway.write(
        "2.yaml",
        &ingress("a")
            .annotation("whitelist-source-range", "127.0.0.1")
            .yaml(),
    );
    eventually("the annotation applies", || now("a.example") == 200);
    gateway.write(
        "2.yaml",
        &ingress("a")
            .annotation("whitelist-source-range", "127.0.0.2")
            .yaml(),
    );
    eventually("the annotation applies", || now("a.example") == 403);
    // Blocked clients are rejected before routing.
    assert_eq!(now("nobody.example"), 404);
    gateway.set("block-cidrs: 127.0.0.0/8");
    eventually("the setting applies", || now("solver.example") == 403);
    assert_eq!(now("nobody.example"), 403);
}

#[test]
fn percent_encoding_cannot_bypass_path_rules() {
    let backend = Backend::echo();
    let admin = Ingress::new("admin", "a.example")
        .path("Prefix", "/admin", "web")
        .path("Exact", "/@me", "web");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(
            &Ingress::new("web", "a.example")
                .path("Prefix", "/", "web")
                .path("Prefix", "/open", "web"),
        )
        .ingress(&admin.annotation("whitelist-source-range", "192.0.2.0/24"))
        .start();
    for (path, status) in [
        ("/admin%2fusers", 403),
        ("/%2Fadmin", 403),
        ("/%40me", 403),
        ("/admin/a%2Fb", 403),
        ("/open%2Fa", 200),
        ("/a%2Fadmin", 200),
    ] {
        assert_eq!(
            gateway.client().get("a.example", path).status,
            status,
            "{path}"
        );
    }
}

#[test]
fn guard_lost_with_its_object_or_value_is_logged() {
    let backend = Backend::echo();
    let guarded = |name, host| {
        let ingress = Ingress::new(name, host).path("Prefix", "/admin", "web");
        ingress
            .annotation("denylist-source-range", "127.0.0.1")
            .yaml()
    };
    let public = Ingress::new("web", "a.example")
        .path("Prefix", "/", "web")
        .yaml();
    let all = [
        public.clone(),
        guarded("alone", "b.example"),
        guarded("beside", "a.example"),
    ]
    .concat();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .named("site.yaml", &all)
        .start();
    let warnings = || {
        Vec::from_iter(
            gateway
                .log()
                .lines()
                .filter(|it| it.contains("GuardRemoved"))
                .map(String::from),
        )
    };
    gateway.write("site.yaml", &public);
    gateway.apply("whitelist-source-range: 192.0.2.0/24");
    eventually("the list applies", || {
        gateway.client().get("a.example", "/").status == 403
    });
    gateway.set("whitelist-source-range: []");
    eventually("both warnings", || warnings().len() == 2);
    let all = warnings().concat();
    assert!(
        all.contains("default/beside") && all.contains("whitelist-source-range"),
        "{all}"
    );
}

#[test]
fn a_missing_semicolon_does_not_swallow_a_guard() {
    let backend = Backend::echo();
    for (snippet, status) in [
        ("access_log off deny all;", 503),
        ("proxy_buffering off return 403;", 503),
        ("add_header X-Frame-Options deny always;", 200),
    ] {
        let gateway = Gateway::in_front_of(
            backend.address(),
            &[("configuration-snippet", snippet)],
            &[],
        );
        assert_eq!(
            gateway.client().get("a.example", "/").status,
            status,
            "{snippet}"
        );
    }
}

#[test]
fn client_cannot_invalidate_address_from_trusted_proxy() {
    let backend = Backend::echo();
    let gateway = Gateway::in_front_of(
        backend.address(),
        &[("whitelist-source-range", "127.0.0.0/8")],
        &TRUST,
    );
    for chain in [
        &b"\xc3\xa9, 198.51.100.1"[..],
        b"\xff, 198.51.100.1",
        b"198.51.100.1,",
    ] {
        let request = [
            b"GET / HTTP/1.1\r\nHost: a.example\r\nX-Forwarded-For: ",
            chain,
            b"\r\n\r\n",
        ]
        .concat();
        assert_eq!(
            gateway.client().ask(request).status,
            403,
            "{}",
            chain.escape_ascii()
        );
    }
}

#[test]
fn restriction_written_as_a_list_is_refused() {
    let ingress = "apiVersion: networking.k8s.io/v1\nkind: Ingress\n\
        metadata: {name: web, annotations: {portcullis.dev/whitelist-source-range: [192.0.2.1]}}\n\
        spec: {rules: [{host: a.example}], defaultBackend: {service: {name: web, port: {number: 80}}}}";
    let log = failed_start(ingress);
    assert!(log.contains("expected a string, found a list"), "{log}");
}

#[test]
fn a_mistake_in_the_yaml_of_annotations_opens_no_route() {
    const KEY: &str = "portcullis.dev/whitelist-source-range";
    let backend = Backend::echo();
    let ingress = |host: usize, annotations: &str| {
        format!(
            "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata:\n  name: web{host}\n  annotations: {annotations}\n\
             spec: {{rules: [{{host: h{host}.example, http: {{paths: [{{path: /, pathType: Prefix, \
             backend: {{service: {{name: web, port: {{number: 80}}}}}}}}]}}}}]}}\n"
        )
    };
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(ingress(0, "{portcullis.dev/api-key-secret: null}"))
        .named("edited.yaml", &ingress(1, &format!("{{{KEY}: 192.0.2.1}}")))
        .start();
    assert_eq!(gateway.client().get("h0.example", "/").status, 503);
    assert!(gateway.reasons().contains(&"EmptyAnnotation".into()));

    for annotations in [
        format!("[{KEY}: 192.0.2.1]"),
        format!("{KEY}:192.0.2.1"),
        format!("{{{KEY}:192.0.2.1}}"),
        format!("{{{KEY}: 10}}"),
    ] {
        let log = failed_start(&ingress(1, &annotations));
        assert!(log.contains("metadata.annotations"), "{log}");
    }

    gateway.write("edited.yaml", &ingress(1, &format!("[{KEY}: 192.0.2.1]")));
    eventually("the error", || {
        is_refused(&gateway) && gateway.admin("/api/v1/diagnostics").contains("edited.yaml")
    });
    assert_eq!(gateway.client().get("h1.example", "/").status, 403);
}
