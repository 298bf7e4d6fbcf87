//! Forwarded headers and redirects.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::message::Request;
use portcullis_testing::{eventually, http2};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// Returns the request as received by the backend.
fn seen(settings: &[&str], fields: &str) -> Request {
    let backend = Backend::echo();
    let gateway = Gateway::with(&backend, settings);
    let request =
        format!("GET / HTTP/1.1\r\nHost: a.example:8080\r\n{fields}Connection: close\r\n\r\n");
    assert_eq!(gateway.client().ask(request).status, 200);
    backend.only_request()
}

const FORGED: &str = "X-Forwarded-For: 10.0.0.1, 10.0.0.2\r\nX-Forwarded-For: 10.0.0.3\r\nX-Forwarded-Proto: https\r\n\
                      X-Forwarded-Host: evil.example\r\nX-Forwarded-Port: 1\r\nX-Forwarded-Scheme: https\r\n\
                      X-Scheme: https\r\nX-Real-IP: 10.0.0.1\r\nX-Request-ID: mine\r\nForwarded: for=10.0.0.1\r\n\
                      Proxy: http://evil.example\r\n";

#[test]
fn sets_forwarded_headers_from_the_connection() {
    let request = seen(&[], FORGED);
    for (name, value) in [
        ("host", Some("a.example:8080")),
        ("x-forwarded-for", Some("127.0.0.1")),
        ("x-real-ip", Some("127.0.0.1")),
        ("x-forwarded-proto", Some("http")),
        ("x-forwarded-scheme", Some("http")),
        ("x-scheme", Some("http")),
        ("x-forwarded-host", Some("a.example:8080")),
        ("x-forwarded-port", Some("8080")),
        ("x-request-id", Some("mine")),
        (
            "x-original-forwarded-for",
            Some("10.0.0.1, 10.0.0.2, 10.0.0.3"),
        ),
        ("x-original-forwarded-host", Some("evil.example")),
        ("forwarded", None),
        ("proxy", None),
        ("connection", None),
    ] {
        assert_eq!(request.field(name), value, "{name}");
        assert!(request.fields.all(name).count() <= 1, "{name}");
    }
}

/// Port, scheme and host come from the requested URL, regardless of the gateway's port.
#[test]
fn forwards_the_port_of_the_requested_url() {
    let backend = Backend::echo();
    let trust = [
        "use-forwarded-headers: true",
        "proxy-real-ip-cidr: [127.0.0.0/8]",
    ];
    let gateways = [Gateway::before(&backend), Gateway::with(&backend, &trust)];
    let ports = |mut client: Client, fields: &str| {
        client.ask(format!("GET / HTTP/1.1\r\n{fields}\r\n"));
        let request = backend.requests().pop().unwrap();
        ["x-forwarded-proto", "x-forwarded-port"]
            .map(|name| request.field(name).unwrap().to_owned())
            .join(" ")
    };
    let [plain, trusting] = &gateways;
    for (host, http, https) in [
        ("a.example", "http 80", "https 443"),
        ("a.example:8080", "http 8080", "https 8080"),
        ("a.example:443", "http 443", "https 443"),
    ] {
        let host = format!("Host: {host}\r\n");
        assert_eq!(ports(plain.client(), &host), http, "{host}");
        assert_eq!(ports(plain.tls_client("a.example"), &host), https, "{host}");
    }
    let mut client = plain.client();
    for port in [81, 81, 82, 81] {
        client.get(&format!("a.example:{port}"), "/");
        let request = backend.requests().pop().unwrap();
        assert_eq!(request.field("x-forwarded-port"), Some(&*port.to_string()));
    }
    for (fields, expected) in [
        (
            "Host: a.example\r\nX-Forwarded-Proto: https\r\n",
            "https 443",
        ),
        (
            "Host: a.example:8443\r\nX-Forwarded-Proto: https\r\n",
            "https 8443",
        ),
        ("Host: a.example\r\nX-Forwarded-Proto: wss\r\n", "https 443"),
        (
            "Host: a.example\r\nX-Forwarded-Host: b.example:81\r\n",
            "http 81",
        ),
        (
            "Host: a.example:8080\r\nX-Forwarded-Host: b.example\r\nX-Forwarded-Proto: https\r\n",
            "https 443",
        ),
        ("Host: a.example:8080\r\nX-Forwarded-Port: 7\r\n", "http 7"),
    ] {
        assert_eq!(ports(trusting.client(), fields), expected, "{fields}");
    }
    let forged = "Host: a.example\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Port: 7\r\nX-Forwarded-Host: b:8\r\n";
    assert_eq!(ports(plain.client(), forged), "http 80");
}

#[test]
fn keeps_valid_request_ids() {
    let id = |settings: &[&str], fields: &str| {
        let request = seen(settings, fields);
        assert!(request.fields.all("x-request-id").count() <= 1);
        request.field("x-request-id").map(str::to_owned)
    };
    let off = ["generate-request-id: false"];
    let is_new = |id: Option<String>| {
        id.is_some_and(|id| id.len() == 32 && id.bytes().all(|b| b.is_ascii_hexdigit()))
    };
    let own = "X-Request-ID: 1f0a-7\r\n";
    assert_eq!(id(&[], own).as_deref(), Some("1f0a-7"));
    assert_eq!(id(&off, own).as_deref(), Some("1f0a-7"));
    assert!(is_new(id(&[], "")));
    assert_eq!(id(&off, ""), None);
    let unsafe_id = format!("X-Request-ID: {}\r\n", "a".repeat(4000));
    for fields in [
        &*unsafe_id,
        "X-Request-ID: a b=\"c\"\r\n",
        "X_Request_ID: 7\r\n",
    ] {
        assert!(is_new(id(&[], fields)), "{fields}");
        assert_eq!(id(&off, fields), None, "{fields}");
    }
    assert_eq!(
        id(&[], "X-Request-ID: one\r\nX-Request-ID: two\r\n").as_deref(),
        Some("one")
    );

    // The ID is logged even for requests without a backend.
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    for (host, id) in [("a.example", "known-7"), ("b.example", "refused-7")] {
        gateway.client().ask(format!(
            "GET / HTTP/1.1\r\nHost: {host}\r\nX-Request-ID: {id}\r\n\r\n"
        ));
        eventually("the ID in the log", || {
            gateway.log().contains(&format!("id={id}"))
        });
    }
}

/// Browsers send a separate header for each cookie over HTTP/2.
#[tokio::test]
async fn accepts_many_cookies() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let mut client = gateway.http2("a.example").await;
    let mut ask = async |name: &'static str, others: usize| {
        let mut request = http2::get("a.example", "/");
        for n in 0..200 {
            request
                .headers_mut()
                .append(name, format!("c{n}=v").parse().unwrap());
        }
        for n in 0..others {
            request.headers_mut().append("x", n.into());
        }
        client.ask(request, "", None).await.unwrap().status
    };
    assert_eq!(ask("cookie", 99).await, 200);
    assert_eq!(ask("cookie", 100).await, 431);
    assert_eq!(ask("accept", 0).await, 431);
    let cookie = backend.only_request().field("cookie").unwrap().to_owned();
    assert!(
        cookie.starts_with("c0=v; c1=v; ") && cookie.ends_with("; c199=v"),
        "{cookie}"
    );
}

#[test]
fn via_is_a_setting() {
    let answer = "HTTP/1.1 200 OK\r\nVia: 1.1 cache\r\nContent-Length: 0\r\n\r\n";
    let backend = Backend::answering(answer, After::KeepAlive);
    let request = "GET / HTTP/1.1\r\nHost: a.example\r\nVia: 2 cdn\r\n\r\n";
    for (settings, sent, received) in [
        (&[][..], &["2 cdn"][..], &["1.1 cache"][..]),
        (
            &["via: edge"],
            &["2 cdn", "1.1 edge"],
            &["1.1 cache", "1.1 edge"],
        ),
    ] {
        let response = Gateway::with(&backend, settings).client().ask(request);
        assert_eq!(response.fields.all("via").collect::<Vec<_>>(), received);
        assert_eq!(
            backend
                .requests()
                .pop()
                .unwrap()
                .fields
                .all("via")
                .collect::<Vec<_>>(),
            sent
        );
    }
}

#[test]
fn uses_forwarded_headers_of_trusted_peers() {
    let trust = [
        "use-forwarded-headers: true",
        "proxy-real-ip-cidr: [127.0.0.0/8, 10.0.0.0/8]",
    ];
    let request = seen(&trust, &FORGED.replace("10.0.0.1, ", "203.0.113.9, "));
    for (name, value) in [
        ("x-forwarded-for", "203.0.113.9"),
        ("x-real-ip", "203.0.113.9"),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-host", "evil.example"),
        ("x-forwarded-port", "1"),
        ("x-request-id", "mine"),
    ] {
        assert_eq!(request.field(name), Some(value), "{name}");
    }
    // Untrusted peers are ignored.
    let request = seen(
        &[
            "use-forwarded-headers: true",
            "proxy-real-ip-cidr: [10.0.0.0/8]",
        ],
        FORGED,
    );
    assert_eq!(request.field("x-forwarded-for"), Some("127.0.0.1"));
    assert_eq!(request.field("x-forwarded-proto"), Some("http"));
}

#[test]
fn the_client_is_the_rightmost_untrusted_address() {
    let trust = [
        "use-forwarded-headers: true",
        "proxy-real-ip-cidr: [127.0.0.0/8, 10.0.0.0/8]",
    ];
    for (chain, client) in [
        ("X-Forwarded-For: 10.9.9.9, 203.0.113.9", "203.0.113.9"),
        (
            "X-Forwarded-For: 10.9.9.9, 203.0.113.9, 10.0.0.1",
            "203.0.113.9",
        ),
        (
            "X-Forwarded-For: 1.1.1.1\r\nX-Forwarded-For: 203.0.113.9, 10.0.0.1",
            "203.0.113.9",
        ),
        ("X-Forwarded-For: garbage, 203.0.113.9", "203.0.113.9"),
        ("X-Forwarded-For: 203.0.113.9, garbage", "127.0.0.1"),
        ("X-Forwarded-For: [2001:db8::1]:80", "2001:db8::1"),
        (
            "X-Forwarded-For: ::ffff:10.0.0.2, ::ffff:10.0.0.1",
            "10.0.0.2",
        ),
        ("X-Forwarded-For:   203.0.113.9  ", "203.0.113.9"),
        ("X-Forwarded-For:", "127.0.0.1"),
    ] {
        let request = seen(&trust, &format!("{chain}\r\n"));
        assert_eq!(request.field("x-real-ip"), Some(client), "{chain}");
    }
}

#[test]
fn removes_connection_headers() {
    let request = seen(
        &[],
        "Connection: keep-alive, X-Forwarded-For, X-Real-IP, X-Secret, Cookie, Host\r\nX-Secret: x\r\nCookie: a=b\r\n\
         Keep-Alive: timeout=5\r\nProxy-Connection: keep-alive\r\nTE: gzip\r\nAccept: */*\r\n",
    );
    for name in [
        "x-secret",
        "cookie",
        "keep-alive",
        "proxy-connection",
        "te",
        "connection",
        "upgrade",
    ] {
        assert_eq!(request.field(name), None, "{name}");
    }
    // The client cannot remove the gateway's headers.
    assert_eq!(request.field("x-forwarded-for"), Some("127.0.0.1"));
    assert_eq!(request.field("x-real-ip"), Some("127.0.0.1"));
    assert_eq!(request.field("host"), Some("a.example:8080"));
    assert_eq!(request.field("accept"), Some("*/*"));
}

#[test]
fn removes_aliases_of_forwarded_headers() {
    let request = seen(
        &[],
        "X_Forwarded_For: 10.0.0.1\r\nX.Forwarded.For: 10.0.0.1\r\nX_Real_IP: 10.0.0.1\r\nx_forwarded-proto: https\r\n\
         My_Field: x\r\nMy.Field: y\r\nx-FORWARDED-for: 10.0.0.1\r\n",
    );
    for name in [
        "x_forwarded_for",
        "x.forwarded.for",
        "x_real_ip",
        "x_forwarded-proto",
        "my_field",
    ] {
        assert_eq!(request.field(name), None, "{name}");
    }
    assert_eq!(
        request.field("my.field"),
        Some("y"),
        "a dot alone is no alias"
    );
    let request = seen(
        &["enable-underscores-in-headers: true"],
        "X_Forwarded_For: 10.0.0.1\r\nMy_Field: x\r\n",
    );
    assert_eq!(
        (request.field("x_forwarded_for"), request.field("my_field")),
        (None, Some("x"))
    );
}

#[test]
fn supports_other_headers_for_the_client_address() {
    let trust = [
        "proxy-real-ip-cidr: [127.0.0.0/8]",
        "forwarded-for-header: CF-Connecting-IP",
    ];
    let fields = "CF-Connecting-IP: 192.0.2.7\r\nX-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Host: b.example\r\n";
    let request = seen(
        &[&trust[..], &["use-forwarded-headers: true"]].concat(),
        fields,
    );
    assert_eq!(
        (
            request.field("x-real-ip"),
            request.field("x-forwarded-host")
        ),
        (Some("192.0.2.7"), Some("b.example"))
    );
    // The setting affects only the address.
    let request = seen(&[&trust[..], &["enable-real-ip: true"]].concat(), fields);
    assert_eq!(request.field("x-real-ip"), Some("192.0.2.7"));
    assert_eq!(request.field("x-forwarded-for"), Some("192.0.2.7"));
    assert_eq!(request.field("x-forwarded-host"), Some("a.example:8080"));
}

/// HTTP is redirected unless a trusted peer reports HTTPS.
#[test]
fn redirects_to_https() {
    let backend = Backend::echo();
    let pair = Authority::new("test").leaf(&["a.example"]).issue();
    let setup = |settings: &[&str]| {
        let setup = Setup::new()
            .service("web", &[backend.address()])
            .secret("a-tls", &pair)
            .ingress(
                &Ingress::new("a", "a.example")
                    .path("Prefix", "/", "web")
                    .tls("a-tls"),
            )
            .ingress(
                &Ingress::new("m", "missing.example")
                    .path("Prefix", "/", "web")
                    .tls("nowhere"),
            )
            .ingress(&Ingress::new("p", "plain.example").path("Prefix", "/", "web"))
            .ingress(
                &Ingress::new("f", "force.example")
                    .path("Prefix", "/", "web")
                    .annotation("force-ssl-redirect", "true"),
            )
            .ingress(&Ingress::new("s", "a.example").path(
                "Exact",
                "/.well-known/acme-challenge/token",
                "web",
            ));
        settings
            .iter()
            .fold(setup, |setup, line| setup.setting(line))
            .start()
    };
    let gateway = setup(&[]);
    let ask = |host: &str, path: &str, fields: &str| {
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n");
        let response = gateway.client().ask(request);
        (
            response.status,
            response.field("location").map(str::to_owned),
        )
    };
    let to = |location: &str| (308, Some(location.to_owned()));
    assert_eq!(ask("a.example", "/", ""), to("https://a.example"));
    assert_eq!(
        ask("a.example:8080", "/x?y=z", ""),
        to("https://a.example/x?y=z")
    );
    assert_eq!(ask("A.Example.", "/", ""), to("https://a.example"));
    assert_eq!(ask("force.example", "/", ""), to("https://force.example"));
    assert_eq!(
        ask("missing.example", "/", ""),
        to("https://missing.example")
    );
    assert_eq!(ask("plain.example", "/", ""), (200, None));
    assert_eq!(
        ask("a.example", "/.well-known/acme-challenge/token", ""),
        (200, None)
    );
    assert_eq!(
        ask("a.example", "/.well-known/acme-challenge/other", "").0,
        308
    );
    assert_eq!(
        ask("a.example", "/", "X-Forwarded-Proto: https\r\n").0,
        308,
        "any client can send this header"
    );
    // The target must not break out of the header.
    for target in [
        "/%0d%0aX-Injected:%20y",
        "/plain/https://cdn.example/a.png",
        "/caf\u{e9}?q=\u{fc}",
    ] {
        assert_eq!(
            ask("a.example", target, ""),
            to(&format!("https://a.example{target}"))
        );
    }

    let gateway = setup(&[
        "use-forwarded-headers: true",
        "proxy-real-ip-cidr: [127.0.0.0/8]",
    ]);
    let ask = |fields: &str| {
        let response = gateway.client().ask(format!(
            "GET /x HTTP/1.1\r\nHost: a.example:80\r\n{fields}\r\n"
        ));
        (
            response.status,
            response.field("location").map(str::to_owned),
        )
    };
    assert_eq!(ask("X-Forwarded-Proto: https\r\n"), (200, None), "no loop");
    assert_eq!(
        ask("X-Forwarded-Proto: http\r\n"),
        to("https://a.example/x")
    );
    assert_eq!(
        ask("X-Forwarded-Host: b.example:80, c.example:90\r\n"),
        to("https://b.example/x")
    );

    // Without trusted networks, private peers are trusted only with `X-Forwarded-Proto`.
    for setting in ["use-forwarded-headers: true", "enable-real-ip: true"] {
        let gateway = setup(&[setting]);
        let mut client = gateway.client();
        let fields = "X-Forwarded-Proto: https\r\nX-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Host: b.example\r\n";
        let request = format!("GET /private HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n");
        assert_eq!(client.ask(request).status, 200, "no loop with {setting}");
        let seen = backend.requests().pop().unwrap();
        let seen = ["x-forwarded-proto", "x-forwarded-for", "x-forwarded-host"]
            .map(|name| seen.field(name));
        assert_eq!(
            seen,
            [Some("https"), Some("127.0.0.1"), Some("a.example")],
            "{setting}"
        );
    }

    // An untrusted load balancer would cause a redirect loop, so its network is reported.
    let gateway = setup(&[
        "use-forwarded-headers: true",
        "proxy-real-ip-cidr: 192.0.2.0/24",
    ]);
    let claim = "GET / HTTP/1.1\r\nHost: a.example\r\nX-Forwarded-Proto: https\r\n\r\n";
    assert_eq!(gateway.client().ask(claim).status, 308);
    eventually("the network in a diagnostic", || {
        let diagnostics = gateway.admin("/api/v1/diagnostics");
        diagnostics.contains("UntrustedProxy") && diagnostics.contains("127.0.0.0/24")
    });

    let gateway = setup(&[
        "no-tls-redirect-locations: [/plain]",
        "http-redirect-code: 301",
    ]);
    assert_eq!(
        gateway
            .client()
            .get("a.example", "/.well-known/acme-challenge/token")
            .status,
        301
    );
}

/// Redirects within a site come after the redirect to HTTPS.
#[test]
fn redirects_by_annotation() {
    let authority = Authority::new("test");
    let pair = authority.leaf(&["app.example", "www.app.example"]).issue();
    let to = |name: &str, annotation: &str, value: &str| {
        Ingress::new(name, &format!("{name}.example"))
            .path("Prefix", "/", "nowhere")
            .annotation(annotation, value)
    };
    let gateway = Setup::new()
        .secret("tls", &pair)
        .secret("bare-tls", &authority.leaf(&["bare.example"]).issue())
        .ingress(&to("bare", "from-to-www-redirect", "true").tls("bare-tls"))
        .ingress(
            &Ingress::new("acme", "app.example")
                .path("Exact", "/.well-known/acme-challenge/token", "nowhere")
                .annotation("permanent-redirect", "/solver"),
        )
        .ingress(
            &to("moved", "permanent-redirect", "/x")
                .annotation("relative-redirects", "true")
                .tls("tls"),
        )
        .ingress(
            &to(
                "old",
                "permanent-redirect",
                "https://new.example$request_uri",
            )
            .tls("tls"),
        )
        .ingress(
            &to("away", "temporal-redirect", "/closed").annotation("temporal-redirect-code", "307"),
        )
        .ingress(&to("near", "permanent-redirect", "/x").annotation("relative-redirects", "true"))
        .ingress(
            &to("app", "app-root", "/start")
                .annotation("from-to-www-redirect", "true")
                .tls("tls"),
        )
        .ingress(
            &to("slash", "force-ssl-redirect", "true")
                .annotation("preserve-trailing-slash", "true"),
        )
        .start();
    let response_to = |client: &mut Client, host: &str, path: &str| {
        let response = client.get(host, path);
        (
            response.status,
            response.field("location").unwrap_or_default().to_owned(),
        )
    };
    let http = |host: &str, path: &str| response_to(&mut gateway.client(), host, path);
    let answer = |status: u16, location: &str| (status, location.to_owned());
    assert_eq!(
        http("old.example", "/a?b=c"),
        answer(301, "https://new.example/a?b=c")
    );
    assert_eq!(
        http("away.example:8080", "/a"),
        answer(307, "http://away.example:8080/closed")
    );
    assert_eq!(http("near.example", "/a"), answer(301, "/x"));
    assert_eq!(http("app.example", "/"), answer(308, "https://app.example"));
    assert_eq!(http("app.example", "/start").0, 308);
    assert_eq!(
        http("www.app.example", "/a?b"),
        answer(308, "https://www.app.example/a?b")
    );
    assert_eq!(
        http("moved.example", "/a"),
        answer(308, "https://moved.example/a")
    );
    // Redirects never lead to a host without a valid certificate.
    assert_eq!(
        http("www.bare.example", "/a?b"),
        answer(308, "http://bare.example/a?b")
    );
    let challenge = "/.well-known/acme-challenge/token";
    assert_eq!(
        http("app.example", challenge),
        answer(301, "http://app.example/solver")
    );
    assert_eq!(
        http("slash.example", "/"),
        answer(308, "https://slash.example/")
    );
    // The target must not break out of the header or change the host.
    assert_eq!(
        http("old.example", "//evil.example/%0d%0ax:y"),
        answer(301, "https://new.example/evil.example/%0d%0ax:y")
    );

    let https = |host: &str, path: &str| response_to(&mut gateway.tls_client(host), host, path);
    assert_eq!(
        https("www.app.example", "/a"),
        answer(308, "https://app.example/a")
    );
    assert_eq!(
        https("app.example", "/"),
        answer(302, "https://app.example/start")
    );
    assert_eq!(https("moved.example", "/a"), answer(301, "/x"));
    let shown = gateway.tls_client("www.app.example").wire.certificate();
    assert_eq!(
        &*shown,
        pair.parse().leaf(),
        "the certificate that covers both"
    );
}
