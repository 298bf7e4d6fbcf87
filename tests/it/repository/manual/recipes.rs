//! Runs each recipe in `docs/recipes.md`. Only ports, paths and placeholders are replaced.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::process::Command;
use std::thread;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use portcullis_testing::grpc::{Grpc, message_of};
use portcullis_testing::message::Response;
use serde_json::json;

use super::curl;
use super::markdown::code_blocks;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::guards::oidc::browser::Browser;
use crate::guards::oidc::provider::{CLIENT_ID, CLIENT_SECRET, Provider};

const PAGE: &str = include_str!("../../../../docs/recipes.md");
const HOST: &str = "app.localhost";

/// Generates a test for each heading. Its function gets the code blocks below that heading.
macro_rules! recipes {
    ($($heading:literal => $check:ident,)+) => {
        const CHECKED: &[&str] = &[$($heading),+];

        mod works {
            $(#[test]
            fn $check() {
                let (_, blocks) = super::recipes().find(|recipe| recipe.0 == $heading).unwrap();
                super::$check(blocks.try_into().expect("the check uses each block"));
            })+
        }
    };
}

recipes! {
    "Password" => password,
    "Protected path" => protected_path,
    "Redirect" => redirect,
    "With and without www" => www,
    "CORS" => cors,
    "Compression and hidden headers" => compression,
    "Maintenance page" => maintenance_page,
    "Rewrite" => rewrite,
    "Canary" => canary,
    "gRPC" => grpc,
    "Login" => login,
    "Unix socket" => unix_socket,
    "Inner and outer gateway" => inner_and_outer_gateway,
    "Internal and public hosts" => internal_and_public_hosts,
}

fn recipes() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    PAGE.split("\n## ").skip(1).map(|section| {
        (
            section.lines().next().unwrap(),
            code_blocks(section)
                .into_iter()
                .map(|block| block.1)
                .collect(),
        )
    })
}

#[test]
fn every_recipe_has_a_check_and_fewer_than_20_lines() {
    assert_eq!(
        recipes().map(|recipe| recipe.0).collect::<Vec<_>>(),
        CHECKED
    );
    for (heading, blocks) in recipes() {
        let lines = blocks.concat().lines().count();
        assert!(lines < 20, "{heading} has {lines} lines");
    }
}

/// Sets up the gateway from the introduction, with its Service.
fn site() -> Setup {
    Setup::new()
        .setting("local-ca: true")
        .setting("state-dir: state")
        .manifest(code_blocks(PAGE)[0].1)
}

/// Starts the gateway, which must report no problem.
fn start(setup: Setup) -> Gateway {
    let gateway = setup.start();
    let report = gateway.api("diagnostics");
    assert!(
        report["diagnostics"]
            .as_array()
            .unwrap()
            .iter()
            .all(|it| it["severity"] == "info"),
        "{report:#}"
    );
    gateway
}

#[track_caller]
fn replaced(text: &str, placeholder: &str, value: &str) -> String {
    assert!(text.contains(placeholder), "no {placeholder} in {text}");
    text.replace(placeholder, value)
}

#[track_caller]
fn with_port(manifest: &str, port: u16, backend: SocketAddr) -> String {
    replaced(
        manifest,
        &format!("number: {port}"),
        &format!("number: {}", backend.port()),
    )
}

/// Returns an Ingress without annotations.
fn plain_app(backend: &Backend) -> String {
    let port = format!("{{number: {}}}", backend.address().port());
    let ingress = Ingress::new("app", HOST)
        .path_to("Prefix", "/", "local", &port)
        .yaml();
    replaced(
        &ingress,
        "spec:\n",
        &format!("spec:\n  tls: [{{hosts: [{HOST}]}}]\n"),
    )
}

/// Sends a GET. Each line of `fields` ends with CRLF.
fn get(gateway: &Gateway, target: &str, fields: &str) -> Response {
    gateway.tls_client(HOST).ask(format!(
        "GET {target} HTTP/1.1\r\nHost: {HOST}\r\n{fields}\r\n"
    ))
}

/// Requests `/` with curl, which verifies the certificate with the local CA.
fn curl_at(gateway: &Gateway, arguments: &[&str]) -> String {
    let (root, route) = (
        gateway.path("state/local-ca/ca.crt"),
        format!("{HOST}:443:{}", gateway.https),
    );
    let url = format!("https://{HOST}/");
    curl(
        &[
            &[
                "--cacert",
                root.to_str().unwrap(),
                "--connect-to",
                &route,
                &url,
            ],
            arguments,
        ]
        .concat(),
    )
}

fn openssl(arguments: &[&str]) -> String {
    String::from_utf8(
        Command::new("openssl")
            .args(arguments)
            .output()
            .unwrap()
            .stdout,
    )
    .unwrap()
    .trim()
    .into()
}

fn protected_path([manifest]: [&str; 1]) {
    let app = Backend::echo();
    let gateway = start(site().manifest(plain_app(&app)).manifest(with_port(
        manifest,
        3000,
        app.address(),
    )));
    let statuses =
        ["/", "/admin", "/admin%2Fusers", "/ADMIN"].map(|path| get(&gateway, path, "").status);
    assert_eq!(statuses, [200, 403, 403, 403]);
}

fn password([manifest]: [&str; 1]) {
    let app = Backend::echo();
    let manifest = replaced(manifest, "HASH", &openssl(&["passwd", "-6", "sesame"]));
    let gateway = start(site().manifest(with_port(&manifest, 3000, app.address())));
    assert_eq!(get(&gateway, "/", "").status, 401);
    let status = |user| {
        curl_at(
            &gateway,
            &["--user", user, "-o", "/dev/null", "-w", "%{http_code}"],
        )
    };
    assert_eq!(["ann:wrong", "ann:sesame"].map(status), ["401", "200"]);
    assert_eq!(app.requests().len(), 1);
}

fn www([manifest]: [&str; 1]) {
    let app = Backend::echo();
    let gateway = start(site().manifest(with_port(manifest, 3000, app.address())));
    let (root, route) = (
        gateway.path("state/local-ca/ca.crt"),
        format!("::{}", gateway.https),
    );
    let verified = [
        "--cacert",
        root.to_str().unwrap(),
        "--connect-to",
        &route,
        "-o",
        "/dev/null",
    ];
    let request = [
        "-w",
        "%{http_code} %{redirect_url}",
        "https://www.app.localhost/cart",
    ];
    assert_eq!(
        curl(&[&verified[..], &request].concat()),
        "308 https://app.localhost/cart"
    );
}

fn cors([manifest]: [&str; 1]) {
    let app = Backend::echo();
    let gateway = start(site().manifest(with_port(manifest, 3000, app.address())));
    for (origin, is_allowed) in [
        ("https://shop.example.com", true),
        ("https://other.example.com", false),
    ] {
        let response = get(&gateway, "/", &format!("Origin: {origin}\r\n"));
        let allowed = ["origin", "credentials"]
            .map(|it| response.field(&format!("access-control-allow-{it}")));
        assert_eq!(
            allowed == [Some(origin), Some("true")],
            is_allowed,
            "{allowed:?}"
        );
    }
}

fn compression([settings]: [&str; 1]) {
    let head =
        "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nX-Powered-By: PHP\r\nContent-Length: 2000";
    let app = Backend::answering(format!("{head}\r\n\r\n{}", "a".repeat(2000)), After::Close);
    let gateway = start(
        settings
            .lines()
            .fold(site(), Setup::setting)
            .manifest(plain_app(&app)),
    );
    let response = get(&gateway, "/", "Accept-Encoding: gzip\r\n");
    assert_eq!(
        ["content-encoding", "x-powered-by"].map(|it| response.field(it)),
        [Some("gzip"), None]
    );
}

fn redirect([manifest]: [&str; 1]) {
    let response = get(&start(site().manifest(manifest)), "/cart?item=1", "");
    assert_eq!(
        (response.status, response.field("location")),
        (301, Some("https://www.example.com/cart?item=1"))
    );
}

fn maintenance_page([manifest]: [&str; 1]) {
    let app = Backend::echo();
    let manifest = with_port(manifest, 3000, app.address());
    let gateway = start(site().named("app.yaml", &manifest));
    let response = get(&gateway, "/cart", "");
    assert_eq!(
        (response.status, &*response.text()),
        (503, "<h1>Back at 14:00</h1>")
    );
    assert!(
        response
            .field("content-type")
            .unwrap()
            .starts_with("text/html")
    );
    assert!(app.requests().is_empty());

    let kept: Vec<_> = manifest
        .lines()
        .filter(|line| !line.contains("portcullis.dev/"))
        .collect();
    gateway.write("app.yaml", &kept.join("\n"));
    eventually("the app", || get(&gateway, "/cart", "").status == 200);
}

fn rewrite([manifest]: [&str; 1]) {
    let app = Backend::echo();
    let gateway = start(site().manifest(with_port(manifest, 3000, app.address())));
    let statuses =
        ["/api/users?page=2", "/api", "/apiary"].map(|target| get(&gateway, target, "").status);
    assert_eq!(statuses, [200, 200, 404]);
    assert_eq!(
        app.requests()
            .into_iter()
            .map(|it| it.target)
            .collect::<Vec<_>>(),
        ["/users?page=2", "/"]
    );
}

fn canary([manifest]: [&str; 1]) {
    let (app, canary) = (Backend::echo(), Backend::echo());
    let gateway = start(site().manifest(plain_app(&app)).manifest(with_port(
        manifest,
        4000,
        canary.address(),
    )));
    let share_of = |requests: usize, fields: &str| {
        let (before, mut client) = (canary.requests().len(), gateway.tls_client(HOST));
        for _ in 0..requests {
            assert_eq!(
                client
                    .ask(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n{fields}\r\n"))
                    .status,
                200
            );
        }
        canary.requests().len() - before
    };
    assert_eq!(
        [
            share_of(50, "X-Canary: always\r\n"),
            share_of(50, "X-Canary: never\r\n")
        ],
        [50, 0]
    );
    // The tolerance is more than six standard deviations.
    let share = share_of(1000, "");
    assert!((40..=165).contains(&share), "{share}");
}

fn grpc([manifest]: [&str; 1]) {
    let app = Grpc::plain();
    let gateway = start(site().manifest(with_port(manifest, 3000, app.address())));
    let call = http::Request::post(format!("https://{HOST}/echo.Echo/Unary"));
    let call = call
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .unwrap();
    let message = message_of(&vec![b'x'; 2 << 20]);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let answer = runtime.block_on(async {
        gateway
            .http2(HOST)
            .await
            .ask(call, message.clone(), None)
            .await
            .unwrap()
    });
    assert_eq!(answer.trailers.get("grpc-status"), Some("0"));
    assert!(answer.body == message.to_vec());
}

fn login([manifest]: [&str; 1]) {
    let (app, provider) = (Backend::echo(), Provider::start());
    let values = [
        ("https://id.example.com/realms/staff", &*provider.issuer()),
        ("ID", CLIENT_ID),
        ("SECRET", CLIENT_SECRET),
        ("RANDOM", &*openssl(&["rand", "-hex", "32"])),
    ]
    .map(|(placeholder, value)| (placeholder, value.to_owned()));
    let manifest = with_port(manifest, 3000, app.address());
    let manifest = values.iter().fold(manifest, |text, (placeholder, value)| {
        replaced(&text, placeholder, value)
    });
    let gateway = start(site().manifest(manifest));
    for (email, status) in [("bob@example.org", 403), ("ann@example.com", 200)] {
        let mut browser = Browser::new(gateway.https, HOST);
        browser.log_in(
            &provider,
            "/cart",
            &json!({"email": email, "email_verified": true}),
        );
        assert_eq!(browser.open("/cart").status, status, "{email}");
    }
    assert_eq!(
        app.only_request().field("x-auth-request-email"),
        Some("ann@example.com")
    );
}

fn unix_socket([manifest]: [&str; 1]) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("app.sock");
    let listener = UnixListener::bind(&path).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            if BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .any(|line| line.is_empty())
            {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nsocket");
            }
        }
    });
    let gateway =
        start(site().manifest(replaced(manifest, "/run/app.sock", path.to_str().unwrap())));
    assert_eq!(curl_at(&gateway, &[]), "socket");
}

/// The flags of [`Setup`] take precedence over the addresses and ports in `settings`.
fn inner_and_outer_gateway([manifest, settings]: [&str; 2]) {
    let app = Backend::echo();
    let inner = start(site().setting(settings).manifest(plain_app(&app)));
    assert!(settings.contains("http-port: 9080\n"));
    let outer = start(site().manifest(with_port(manifest, 9080, inner.http)));
    curl_at(
        &outer,
        &[
            "--interface",
            "127.0.0.2",
            "-H",
            "X-Forwarded-For: 192.0.2.1",
        ],
    );
    let request = app.only_request();
    assert_eq!(
        ["x-real-ip", "x-forwarded-proto"].map(|it| request.field(it)),
        ["127.0.0.2", "https"].map(Some)
    );
}

fn internal_and_public_hosts([manifest, settings]: [&str; 2]) {
    let staff = Backend::echo();
    let manifest = with_port(manifest, 4000, staff.address());
    let status = |setup: Setup| {
        start(setup.manifest(&manifest))
            .tls_client("staff.localhost")
            .get("staff.localhost", "/")
            .status
    };
    assert_eq!([site(), site().setting(settings)].map(status), [404, 200]);
    assert_eq!(staff.requests().len(), 1);
}
