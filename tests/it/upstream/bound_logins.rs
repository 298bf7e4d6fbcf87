//! Authentication that belongs to a connection: NTLM and Negotiate.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::client::Client;
use portcullis_testing::http2::{Http2, get};
use portcullis_testing::{eventually, eventually_async};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::protocols::http3::client::{Http3, head};
use crate::upstream::http2_backends;

const HOST: &str = "a.example";
const STEPS: [(&str, u16); 2] = [("NTLM hello", 401), ("NTLM proof", 200)];

/// Returns a backend that accepts the proof only on the connection that got the challenge, and then
/// every request on that connection.
fn windows() -> Backend {
    let progress = Mutex::new(HashMap::new());
    Backend::on_request(move |request, wire| {
        let mut progress = progress.lock().unwrap();
        let step = progress.entry(request.connection).or_insert(0);
        *step = match (
            *step,
            request
                .field("authorization")
                .or(request.field("proxy-authorization")),
        ) {
            (2, _) | (1, Some("NTLM proof")) => 2,
            (_, Some(token)) if token.ends_with("ticket") => 2,
            (_, Some("NTLM hello")) => 1,
            _ => 0,
        };
        let head = [
            "401 Unauthorized\r\nWWW-Authenticate: Negotiate, NTLM",
            "401 Unauthorized\r\nWWW-Authenticate: NTLM challenge",
            "200 OK",
        ][*step];
        let _ = wire.send(format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n"));
        After::KeepAlive
    })
}

fn status(client: &mut Client, fields: &str) -> u16 {
    client
        .ask(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n{fields}\r\n"))
        .status
}

fn log_in(client: &mut Client, fields: &str) {
    for (token, expected) in STEPS {
        assert_eq!(
            status(client, &format!("{fields}Authorization: {token}\r\n")),
            expected,
            "{token}"
        );
    }
}

fn balancing(endpoints: &[SocketAddr], ingress: impl Fn(Ingress) -> Ingress) -> Setup {
    let ingress = ingress(Ingress::new("a", HOST).path("Prefix", "/", "web"));
    Setup::new().service("web", endpoints).ingress(&ingress)
}

#[test]
fn a_login_serves_only_its_client_connection_and_closes_with_it() {
    let backends = [windows(), windows()];
    let endpoints = [
        backends[0].address(),
        backends[1].address(),
        refusing_address(),
    ];
    let gateway = balancing(&endpoints, |it| it).start();
    let (mut user, mut stranger) = (gateway.client(), gateway.client());
    log_in(&mut user, "");
    let open = || {
        backends
            .iter()
            .map(Backend::open_connections)
            .sum::<usize>()
    };
    for _ in 0..6 {
        assert_eq!(
            (status(&mut stranger, ""), status(&mut user, "")),
            (401, 200)
        );
        assert_eq!(status(&mut stranger, ""), 401);
    }
    let before = open();
    drop(user);
    eventually("the end of the backend connection", || open() == before - 1);
    assert_eq!(status(&mut gateway.client(), ""), 401);
}

#[test]
fn every_spelling_of_the_credentials_binds_the_connection() {
    let backend = windows();
    let gateway = Gateway::before(&backend);
    for field in [
        "Authorization: Negotiate ticket",
        "Authorization: nEGOTIATE\tticket",
        "Authorization: ntlm ticket",
        "Authorization: Kerberos ticket",
        "Proxy-Authorization: Negotiate ticket",
    ] {
        let mut user = gateway.client();
        assert_eq!(status(&mut user, &format!("{field}\r\n")), 200);
        assert_eq!(
            (status(&mut gateway.client(), ""), status(&mut user, "")),
            (401, 200),
            "{field}"
        );
    }
}

#[test]
fn other_credentials_share_connections() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    for token in ["Basic YTpi", "Bearer NTLM"] {
        assert_eq!(
            status(
                &mut gateway.client(),
                &format!("Authorization: {token}\r\n")
            ),
            200
        );
    }
    assert_eq!(backend.connections(), 1);
}

#[test]
fn shared_pool_limits_do_not_end_a_login() {
    let backend = windows();
    let gateway = Gateway::with(&backend, &["upstream-keepalive-connections: 0"]);
    let mut user = gateway.client();
    log_in(&mut user, "");
    // After a second, a shared connection is not used for a POST.
    thread::sleep(Duration::from_millis(1500));
    assert_eq!(
        user.ask(format!(
            "POST / HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 1\r\n\r\na"
        ))
        .status,
        200
    );
}

#[test]
fn an_idle_login_closes_and_can_be_repeated() {
    let backend = windows();
    let gateway = Gateway::with(&backend, &["upstream-keepalive-timeout: 2"]);
    let mut user = gateway.client();
    log_in(&mut user, "");
    eventually("the end of the idle connection", || {
        backend.open_connections() == 0
    });
    assert_eq!(status(&mut user, ""), 401);
    log_in(&mut user, "");
}

#[test]
fn a_client_connection_holds_sixteen_logins() {
    let backend = windows();
    let names: Vec<_> = (0..17).map(|number| format!("web{number}")).collect();
    let paths = |it: Ingress| {
        names
            .iter()
            .fold(it, |it, name| it.path("Prefix", &format!("/{name}"), name))
    };
    let setup = balancing(&[backend.address()], paths);
    let gateway = names
        .iter()
        .fold(setup, |it, name| it.service(name, &[backend.address()]))
        .start();
    let mut user = gateway.client();
    for name in &names {
        let request =
            format!("GET /{name} HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: NTLM ticket\r\n\r\n");
        assert_eq!(user.ask(request).status, 200);
    }
    let statuses: Vec<_> = names
        .iter()
        .map(|name| user.get(HOST, &format!("/{name}")).status)
        .collect();
    assert_eq!(statuses, [&[401][..], &[200; 16]].concat());
    assert_eq!(
        user.get(HOST, "/").status,
        401,
        "another Service with the same endpoint"
    );
}

#[test]
fn users_behind_a_proxy_share_no_login() {
    let trusted = [
        "use-forwarded-headers: true",
        "proxy-real-ip-cidr: 127.0.0.1/32",
    ];
    let own_field = [trusted[0], trusted[1], "forwarded-for-header: X-Client"];
    for (settings, name) in [
        (&trusted[..], "X-Forwarded-For"),
        (&own_field, "X-Client"),
        (&[], "X-Forwarded-For"),
    ] {
        let backend = windows();
        let gateway = Gateway::with(&backend, settings);
        let mut proxy = gateway.client();
        let mut ask = |host: u8, token: &str| {
            status(&mut proxy, &format!("{name}: 192.0.2.{host}\r\n{token}"))
        };
        let (hello, proof) = (
            "Authorization: NTLM hello\r\n",
            "Authorization: NTLM proof\r\n",
        );
        assert_eq!(
            [ask(1, hello), ask(2, hello), ask(3, proof), ask(1, "")],
            [401; 4],
            "{settings:?}"
        );
        assert_eq!([ask(1, proof), ask(2, proof)], [200; 2], "{settings:?}");
        // Another user can have the same address.
        assert_eq!(
            [ask(1, ""), ask(1, hello), ask(3, "")],
            [401; 3],
            "{settings:?}"
        );
    }
}

#[test]
fn subrequests_leave_no_login_behind() {
    let (login, backend) = (windows(), Backend::echo());
    let url = format!("http://{}/", login.address());
    let gateway = Gateway::in_front_of(backend.address(), &[("auth-url", &url)], &[]);
    assert_eq!(
        status(&mut gateway.client(), "Authorization: Negotiate ticket\r\n"),
        200
    );
    assert_eq!(status(&mut gateway.client(), ""), 401);
}

#[test]
fn subrequests_do_not_use_the_login_of_the_client() {
    let backend = windows();
    let mirrored = |it: Ingress| it.annotation("mirror-target", "http://web.default.svc/copy");
    let gateway = balancing(&[backend.address()], mirrored).start();
    let mut user = gateway.client();
    log_in(&mut user, "");
    assert_eq!(status(&mut user, ""), 200);
    eventually("the copies", || backend.requests().len() == 6);
    let (copies, own): (Vec<_>, Vec<_>) = backend
        .requests()
        .into_iter()
        .partition(|it| it.target == "/copy");
    assert!(
        copies.len() == 3
            && copies
                .iter()
                .all(|copy| copy.connection != own[0].connection)
    );
}

#[tokio::test]
async fn clients_log_in_over_http2_and_http3() {
    let backend = windows();
    let gateway = Gateway::with(&backend, &["use-http3: true"]);
    let (mut http2, http3) = (
        gateway.http2(HOST).await,
        Http3::connect(gateway.https, HOST).await,
    );
    for (token, expected) in STEPS {
        assert_eq!(with_token(&mut http2, token).await, expected);
        let response = http3
            .ask(&head("GET", HOST, "/", &[("authorization", token)]))
            .await;
        assert_eq!(response.unwrap().status, expected);
    }
    assert_eq!(
        gateway
            .http2(HOST)
            .await
            .get(HOST, "/")
            .await
            .unwrap()
            .status,
        401
    );
    assert_eq!(http2.get(HOST, "/").await.unwrap().status, 200);
    assert_eq!(http3.get(HOST, "/").await.status, 200);
    http2.driver.abort();
    http3.quic.close(0u32.into(), b"");
    eventually_async("the end of both logins", async || {
        backend.open_connections() == 1
    })
    .await;
}

#[tokio::test]
async fn an_http2_backend_gets_a_connection_for_each_login() {
    let (address, connections) =
        http2_backends::backend(&h2::server::Builder::new(), async |_, mut respond| {
            http2_backends::answer(&mut respond, "ok");
        });
    let gateway = Gateway::in_front_of(address, &[("backend-protocol", "GRPC")], &[]);
    let (mut user, mut stranger) = (gateway.http2(HOST).await, gateway.http2(HOST).await);
    assert_eq!(with_token(&mut user, "Negotiate ticket").await, 200);
    assert_eq!(user.get(HOST, "/").await.unwrap().status, 200);
    assert_eq!(connections.load(Ordering::Relaxed), 1);
    assert_eq!(stranger.get(HOST, "/").await.unwrap().status, 200);
    assert_eq!(connections.load(Ordering::Relaxed), 2);
}

async fn with_token(client: &mut Http2, token: &str) -> u16 {
    let mut request = get(HOST, "/");
    request
        .headers_mut()
        .insert("authorization", token.parse().unwrap());
    client.ask(request, "", None).await.unwrap().status
}
