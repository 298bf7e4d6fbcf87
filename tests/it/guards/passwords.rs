//! Basic and digest authentication: `auth-type`, `auth-secret`, `auth-realm`.

use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Request;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::message::Response;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// Hashes of `secret`, created with `htpasswd`.
const APR1: &str = "$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";
const BCRYPT: &str = "$2b$04$cFyqjHIrJAPDXLLGno7jA.s29HiZvMJho5lqNtoI//nIeCtbsjzQy";
const SHA: &str = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

fn ingress(name: &str, annotations: &[(&str, &str)]) -> Ingress {
    let ingress = Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
    annotations.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(name, value)
    })
}

fn secret(name: &str, entries: &[(&str, &str)]) -> String {
    let mut yaml = format!(
        "kind: Secret\napiVersion: v1\nmetadata: {{name: {name}, namespace: default}}\nstringData:\n"
    );
    for (key, value) in entries {
        yaml += &format!("  {key}: \"{}\"\n", value.replace('\n', "\\n"));
    }
    yaml
}

fn basic(pair: &str) -> String {
    format!("Authorization: Basic {}\r\n", STANDARD.encode(pair))
}

fn ask(gateway: &Gateway, host: &str, fields: &str) -> Response {
    gateway
        .client()
        .ask(format!("GET / HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n"))
}

fn status(gateway: &Gateway, host: &str, pair: &str) -> u16 {
    ask(gateway, host, &basic(pair)).status
}

#[test]
fn credentials_can_come_from_windows_files() {
    const KEY: &str = "0123456789abcdef0123";
    let joined_files = format!("ann:{SHA}\r\n\u{feff}ben:{SHA}");
    let password = ("auth-type", "basic");
    let uses = [
        (
            "file",
            "auth",
            &*joined_files,
            "auth-secret",
            vec![password],
        ),
        (
            "map",
            "ann",
            SHA,
            "auth-secret",
            vec![password, ("auth-secret-type", "auth-map")],
        ),
        ("key", "ann", KEY, "api-key-secret", vec![]),
    ];

    let backend = Backend::echo();
    let mut setup = Setup::new().service("web", &[backend.address()]);
    for (kind, key, text, reference, others) in uses {
        let text = format!("\u{feff}{text}\r\n");
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bits, bytes) in [(16, utf16), (8, text.into_bytes())] {
            let name = format!("{kind}{bits}");
            let secret = secret(&name, &[(key, &STANDARD.encode(bytes))]);
            let annotations = [&others[..], &[(reference, &*name)]].concat();
            setup = setup
                .manifest(secret.replace("stringData", "data"))
                .ingress(&ingress(&name, &annotations));
        }
    }

    let gateway = setup.start();
    for (kind, field) in [
        ("file", basic("ann:secret")),
        ("file", basic("ben:secret")),
        ("map", basic("ann:secret")),
        ("key", format!("X-API-Key: {KEY}\r\n")),
    ] {
        for bits in [8, 16] {
            let host = format!("{kind}{bits}.example");
            assert_eq!(ask(&gateway, &host, &field).status, 200, "{host}");
            assert_eq!(status(&gateway, &host, "ann:wrong"), 401, "{host}");
        }
    }
}

#[test]
fn requires_a_valid_password() {
    let backend = Backend::echo();
    let file = format!("ann:{APR1}\nben:{BCRYPT}\n# a remark\ncid:{SHA}\nold:plain\n");
    let setup = Setup::new()
        .service("web", &[backend.address()])
        .manifest(secret("file", &[("auth", &file)]))
        .manifest(secret(
            "map",
            &[("ann", APR1), ("ben", BCRYPT), ("cid", SHA)],
        ))
        .ingress(&ingress(
            "a",
            &[
                ("auth-type", "basic"),
                ("auth-secret", "file"),
                ("auth-realm", r#"The \"room\""#),
            ],
        ))
        .ingress(&ingress(
            "b",
            &[
                ("auth-type", "basic"),
                ("auth-secret", "default/map"),
                ("auth-secret-type", "auth-map"),
            ],
        ))
        .ingress(&ingress("open", &[]));
    let gateway = setup.start();
    for host in ["a.example", "b.example"] {
        // The second request uses the cache.
        for _ in 0..2 {
            for (pair, expected) in [
                ("ann:secret", 200),
                ("ben:secret", 200),
                ("cid:secret", 200),
                ("ann:secre", 401),
                ("ben:", 401),
                ("cid:Secret", 401),
                ("dan:secret", 401),
                ("old:plain", 401),
                (":secret", 401),
            ] {
                assert_eq!(status(&gateway, host, pair), expected, "{host} {pair}");
            }
        }
    }
    for fields in [
        "",
        "Authorization: Basic\r\n",
        "Authorization: Basic !\r\n",
        "Authorization: Bearer YW5uOnNlY3JldA==\r\n",
        &basic("ann:secret").repeat(2),
    ] {
        let response = ask(&gateway, "a.example", fields);
        assert_eq!(response.status, 401, "{fields}");
        assert_eq!(
            response.field("www-authenticate"),
            Some(r#"Basic realm="The \"room\"""#)
        );
    }
    assert_eq!(ask(&gateway, "open.example", "").status, 200);
    // The backend receives the credentials.
    let requests = backend.requests();
    let seen: Vec<_> = requests
        .iter()
        .filter_map(|request| request.field("authorization"))
        .collect();
    assert_eq!(
        (seen.len(), seen[0]),
        (12, &*format!("Basic {}", STANDARD.encode("ann:secret")))
    );
    let grpc = "POST / HTTP/1.1\r\nHost: a.example\r\nContent-Type: application/grpc\r\nContent-Length: 0\r\n\r\n";
    assert_eq!(gateway.client().ask(grpc).field("grpc-status"), Some("16"));
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    assert!(
        diagnostics.contains("1 users are ignored") && diagnostics.contains("UnusableUsers"),
        "{diagnostics}"
    );
    eventually("the log", || gateway.log().contains("reason=unauthorized"));
    let log = gateway.full_log();
    for hidden in ["YW5uOnNlY3JldA", "$apr1$", "$2b$"] {
        assert!(
            !log.contains(hidden) && !diagnostics.contains(hidden),
            "{hidden}"
        );
    }
}

#[tokio::test]
async fn applies_to_http2_and_upgrades() {
    let backend = Backend::echo();
    let pair = Authority::new("test").leaf(&["a.example"]).issue();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .secret("tls", &pair)
        .manifest(secret("users", &[("auth", &format!("ann:{BCRYPT}"))]))
        .ingress(&ingress("a", &[("auth-type", "basic"), ("auth-secret", "users")]).tls("tls"))
        .start();
    assert_eq!(status(&gateway, "a.example", "ann:secret"), 308);
    let mut http2 = gateway.http2("a.example").await;
    let request = |pair: &str| {
        let credentials = format!("Basic {}", STANDARD.encode(pair));
        Request::post("https://a.example/")
            .header("authorization", credentials)
            .body(())
            .unwrap()
    };
    let refused = http2
        .ask(request("ann:wrong"), "a body", None)
        .await
        .unwrap();
    assert_eq!(
        (refused.status, refused.field("www-authenticate")),
        (401, Some("Basic realm=\"\""))
    );
    assert_eq!(
        http2
            .ask(request("ann:secret"), "a body", None)
            .await
            .unwrap()
            .status,
        200
    );
    assert_eq!(backend.only_request().body, b"a body");
    let upgrade =
        "GET / HTTP/1.1\r\nHost: a.example\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    assert_eq!(gateway.tls_client("a.example").ask(upgrade).status, 401);
}

#[test]
fn satisfy_any_accepts_address_or_password() {
    let backend = Backend::echo();
    let both = |name: &str, more: &[(&str, &str)]| {
        let auth = [
            ("auth-secret", "users"),
            ("whitelist-source-range", "192.0.2.0/24"),
        ];
        ingress(name, &[&auth, more].concat())
    };
    let gateway = Setup::new()
        .setting("use-forwarded-headers: true")
        .setting("proxy-real-ip-cidr: [127.0.0.0/8]")
        .service("web", &[backend.address()])
        .manifest(secret("users", &[("auth", &format!("ann:{SHA}"))]))
        .ingress(&both("all", &[("satisfy", "all")]))
        .ingress(&both("any", &[("satisfy", "any")]))
        .ingress(&ingress(
            "alone",
            &[("auth-secret", "users"), ("satisfy", "any")],
        ))
        .start();
    let (inside, outside) = (
        "X-Forwarded-For: 192.0.2.1\r\n",
        "X-Forwarded-For: 192.0.3.1\r\n",
    );
    let password = basic("ann:secret");
    for (host, from, with, without) in [
        ("all.example", inside, 200, 401),
        ("all.example", outside, 403, 403),
        ("any.example", inside, 200, 200),
        ("any.example", outside, 200, 401),
        ("alone.example", outside, 200, 401),
    ] {
        assert_eq!(
            ask(&gateway, host, &format!("{from}{password}")).status,
            with,
            "{host} {from}"
        );
        assert_eq!(ask(&gateway, host, from).status, without, "{host} {from}");
    }
}

#[test]
fn an_invalid_secret_denies_all_requests() {
    let backend = Backend::echo();
    let auth = |secret: &'static str| vec![("auth-type", "basic"), ("auth-secret", secret)];
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(secret("empty", &[("auth", "# nobody\n")]))
        .manifest(secret("other", &[("password", "x")]))
        .manifest(secret("plain", &[("auth", "ann:secret")]))
        .ingress(&ingress("missing", &auth("missing")))
        .ingress(&ingress("empty", &auth("empty")))
        .ingress(&ingress("other", &auth("other")))
        .ingress(&ingress("plain", &auth("plain")))
        .ingress(&ingress("elsewhere", &auth("kube-system/users")))
        .ingress(&ingress("malformed", &auth("../users")))
        .ingress(&ingress("none", &[("auth-type", "basic")]))
        .ingress(&ingress(
            "digest",
            &[("auth-type", "digest"), ("auth-secret", "plain")],
        ))
        .start();
    let hosts = [
        "missing",
        "empty",
        "other",
        "plain",
        "elsewhere",
        "malformed",
        "none",
        "digest",
    ];
    for host in hosts {
        assert_eq!(
            status(&gateway, &format!("{host}.example"), "ann:secret"),
            503,
            "{host}"
        );
    }
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    let diagnostics = diagnostics.replace(": ", ":");
    for host in hosts {
        assert!(
            diagnostics.contains(&format!(r#""name":"{host}""#)),
            "{host}: {diagnostics}"
        );
    }
    assert!(
        diagnostics.contains("Secret default/missing does not exist."),
        "{diagnostics}"
    );

    // All changes apply to an open connection.
    let mut client = gateway.client();
    let mut now = |pair: &str| {
        client
            .ask(format!(
                "GET / HTTP/1.1\r\nHost: missing.example\r\n{}\r\n",
                basic(pair)
            ))
            .status
    };
    gateway.write(
        "users.yaml",
        &secret("missing", &[("auth", &format!("ann:{BCRYPT}"))]),
    );
    eventually("the Secret is there", || now("ann:secret") == 200);
    assert_eq!(now("ann:other"), 401);
    gateway.write(
        "users.yaml",
        &secret("missing", &[("auth", &format!("ben:{APR1}"))]),
    );
    eventually("the changed Secret", || now("ben:secret") == 200);
    assert_eq!(now("ann:secret"), 401);
    gateway.write("users.yaml", &secret("another", &[("auth", "")]));
    eventually("the deleted Secret", || now("ben:secret") == 503);
}

fn output(program: &str, arguments: &[&str]) -> String {
    String::from_utf8(
        Command::new(program)
            .args(arguments)
            .output()
            .unwrap()
            .stdout,
    )
    .unwrap()
}

#[test]
fn accepts_sha_crypt_hashes_of_openssl() {
    let backend = Backend::echo();
    let sha256 = output("openssl", &["passwd", "-5", "secret"]);
    let sha512 = output(
        "openssl",
        &["passwd", "-6", "-salt", "rounds=1000$pepper", "secret"],
    );
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(secret(
            "users",
            &[("auth", &format!("sha256:{sha256}sha512:{sha512}"))],
        ))
        .ingress(&ingress(
            "a",
            &[("auth-type", "basic"), ("auth-secret", "users")],
        ))
        .start();
    for user in ["sha256", "sha512"] {
        assert_eq!(
            status(&gateway, "a.example", &format!("{user}:secret")),
            200
        );
        assert_eq!(
            status(&gateway, "a.example", &format!("{user}:Secret")),
            401
        );
    }
}

#[test]
fn log_distinguishes_a_wrong_password_from_a_prompt() {
    let backend = Backend::echo();
    let auth = |kind| {
        [
            ("auth-type", kind),
            ("auth-secret", kind),
            ("auth-realm", "staff"),
        ]
    };
    let hash = "32752e12bbd4baac7ba91abf9ac8cdc7";
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(secret("basic", &[("auth", &format!("admin:{SHA}"))]))
        .manifest(secret(
            "digest",
            &[("auth", &format!("admin:staff:{hash}"))],
        ))
        .ingress(&ingress("basic", &auth("basic")))
        .ingress(&ingress("digest", &auth("digest")))
        .start();

    for kind in ["basic", "digest"] {
        for (user, wrong_attempts) in [("admin:secret", 0), ("admin:wrong", 1), ("guest:secret", 1)]
        {
            // With --anyauth, curl waits for the prompt, as a browser does.
            let path = format!("/{kind}/{user}");
            let url = format!("http://{}{path}", gateway.http);
            let host = format!("Host: {kind}.example");
            let flags = ["-s", "--noproxy", "*", "--anyauth", "-u", user, "-H", &host];
            output("curl", &[&flags[..], &[&url]].concat());

            let count = |text| {
                let log = gateway.log();
                let lines = log.lines().filter(|line| line.contains(&path));
                lines.filter(|line| line.contains(text)).count()
            };
            eventually(&path, || count("GET") == 2);
            assert_eq!(count("reason=unauthorized"), 1, "{path}");
            assert_eq!(count("reason=password_invalid"), wrong_attempts, "{path}");
        }
    }
}

#[test]
fn curl_logs_in_with_a_digest() {
    let backend = Backend::echo();
    let digest = |realm| {
        [
            ("auth-type", "digest"),
            ("auth-secret", "users"),
            ("auth-realm", realm),
            ("rewrite-target", "/new"),
        ]
    };
    let [gateway, replica] = [(); 2].map(|()| {
        Setup::new()
            .service("web", &[backend.address()])
            .manifest(secret(
                "users",
                &[("auth", "admin:staff:32752e12bbd4baac7ba91abf9ac8cdc7\n")],
            ))
            .ingress(&ingress("a", &digest("staff")))
            .ingress(&ingress("b", &digest("other")))
            .start()
    });
    let curl = |user| {
        let url = format!("http://{}/a?b=c", gateway.http);
        output(
            "curl",
            &[
                "-s",
                "--noproxy",
                "*",
                "--digest",
                "-u",
                user,
                "-H",
                "Host: a.example",
                &url,
            ],
        )
    };
    assert_eq!(curl("admin:secret"), "GET /new?b=c");
    for user in ["admin:Secret", "guest:secret"] {
        assert!(curl(user).contains("authentication required"));
    }
    assert_eq!(status(&gateway, "a.example", "admin:secret"), 401);
    assert_eq!(ask(&gateway, "b.example", "").status, 503);

    let recorded = backend
        .only_request()
        .field("authorization")
        .unwrap()
        .to_owned();
    let is_stale = |gateway: &Gateway, line: &str| {
        let request =
            format!("{line} HTTP/1.1\r\nHost: a.example\r\nAuthorization: {recorded}\r\n\r\n");
        let response = gateway.client().ask(request);
        assert_eq!(response.status, 401, "{line}");
        response
            .field("www-authenticate")
            .unwrap()
            .contains("stale=true")
    };
    for line in ["DELETE /a?b=c", "GET /b?b=c", "GET /a?b=d"] {
        assert!(!is_stale(&gateway, line));
    }
    assert!(is_stale(&replica, "GET /a?b=c"));
}
