//! The gateway on a developer's machine: the start, redirects, HSTS and messages about common
//! mistakes.

use portcullis_testing::backend::Backend;
use portcullis_testing::client::Client;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::tls::certificate_files::check;

#[test]
fn the_start_is_logged_with_addresses_hosts_and_the_page() {
    let gateway = Gateway::before(&Backend::echo());
    let line = format!(
        "http={} https={} hosts=1 page=http://{}/",
        gateway.http, gateway.https, gateway.admin
    );
    eventually("the line", || gateway.log().contains(&line));
}

#[test]
fn redirects_have_the_https_port_if_the_url_had_a_port() {
    let gateway = Setup::new()
        .ingress(
            &Ingress::new("a", "a.example")
                .path("Prefix", "/", "web")
                .tls("a"),
        )
        .start();
    let location = |host: &str| {
        gateway
            .client()
            .get(host, "/x")
            .field("location")
            .unwrap()
            .to_owned()
    };
    let direct = location(&format!("a.example:{}", gateway.http.port()));
    assert_eq!(
        direct,
        format!("https://a.example:{}/x", gateway.https.port())
    );
    assert_eq!(location("a.example"), "https://a.example/x");
    assert_eq!(location("a.example:81"), "https://a.example/x");
}

#[test]
fn plain_http_on_the_https_port_gets_the_right_url() {
    let backend = Backend::echo();
    let gateway = Gateway::before(&backend);
    let host = format!("a.example:{}", gateway.https.port());
    let body = "a".repeat(100_000);
    let upload = format!(
        "OST /a?b HTTP/1.1\r\nHost: {host}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let endless = format!("UT /a?b HTTP/1.1\r\nHost: {host}\r\nCookie: {body}");
    for rest in [upload, endless] {
        let mut client = Client::plain(gateway.https);
        client.send("P");
        let response = client.ask(rest);
        assert_eq!(response.status, 400);
        assert_eq!(
            response.text(),
            format!("plain HTTP was sent to an HTTPS port: use https://{host}/a?b\n")
        );
        client.assert_closed();
    }
    assert!(backend.requests().is_empty());
    assert_eq!(
        gateway.tls_client("a.example").get("a.example", "/").status,
        200
    );
}

#[test]
fn plain_http_on_the_https_port_has_the_handshake_timeout() {
    let gateway = Setup::new().setting("tls-handshake-timeout: 1s").start();
    let mut client = Client::plain(gateway.https);
    client.send("GET / HTTP/1.1\r\n");
    client.assert_closed();
}

#[test]
fn hsts_is_not_sent_for_development_names_and_addresses() {
    const HSTS: &str = "strict-transport-security";
    let gateway = Setup::new().start();
    let has_hsts = |host| {
        Client::tls(gateway.https, None)
            .get(host, "/")
            .field(HSTS)
            .is_some()
    };
    for host in [
        "localhost:8443",
        "App.Localhost",
        "a.b.test.",
        "127.0.0.1",
        "[::1]:8443",
    ] {
        assert!(!has_hsts(host), "{host}");
    }
    for host in ["a.example", "a.contest", "localhost.example", "web1"] {
        assert!(has_hsts(host), "{host}");
    }
    let with_invalid_host = |sni| {
        gateway
            .tls_client(sni)
            .get("a..b", "/")
            .field(HSTS)
            .is_some()
    };
    assert!(with_invalid_host("a.example") && !with_invalid_host("localhost"));
}

#[test]
fn common_mistakes_are_named() {
    let ingress = |host| Ingress::new("a", host).path("Prefix", "/", "web");
    for (manifest, message) in [
        (
            "kind: Service\nmetadata:\n\tname: a\n".to_owned(),
            "line 3: the line is indented with a tab",
        ),
        (
            "metadata:\n  name: a\n\tnamespace: b\n".to_owned(),
            "line 3: the line is indented with a tab",
        ),
        (
            ingress("http://a.example").yaml(),
            "write only the host name",
        ),
        (
            ingress("a.example")
                .annotation("backend-protocol", "HTPS")
                .yaml(),
            "\"HTPS\" is invalid",
        ),
    ] {
        let output = check(&[("a.yaml", &manifest)], &["."]);
        assert!(output.contains(message), "{output}");
    }
}

#[test]
fn a_wrong_value_of_a_supported_key_is_called_invalid() {
    let output = check(
        &[("config", "disable-access-log: maybe")],
        &[".", "--settings", "config"],
    );
    assert!(
        output.contains("invalid value and is ignored: expected true or false"),
        "{output}"
    );
}
