//! Removing an API key or a password ends the WebSockets and streams that it has opened, and no
//! others.

use std::net::TcpStream;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use portcullis_testing::wire::Wire;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// Hashes of the password `secret`.
const HASHES: [&str; 2] = [
    "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=",
    "$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0",
];
const OTHER_HASH: &str = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";

/// Returns a backend that accepts an upgrade or starts an endless response, and then echoes what it
/// receives.
fn endless() -> Backend {
    Backend::on_request(|request, wire| {
        _ = wire.send(match request.field("upgrade") {
            Some(_) => "HTTP/1.1 101 \r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
            None => "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n",
        });
        while wire.fill().is_ok_and(|read| read > 0) {
            let byte = wire.take(1);
            _ = wire.send(byte);
        }
        After::Close
    })
}

fn secret(name: &str, entries: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: Secret, metadata: {{name: {name}}}, stringData: {{{entries}}}}}\n"
    )
}

fn keys(secret_name: &str, names: &[&str]) -> String {
    let entries: String = names
        .iter()
        .map(|name| format!("{name}: 0123456789-key-of-{name},"))
        .collect();
    let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web");
    secret(secret_name, &entries) + &ingress.own_annotation("api-key-secret", secret_name).yaml()
}

struct Open(Wire);

impl Open {
    fn new(gateway: &Gateway, credentials: &str, is_websocket: bool) -> Self {
        Self::at("/", gateway, credentials, is_websocket)
    }

    fn at(path: &str, gateway: &Gateway, credentials: &str, is_websocket: bool) -> Self {
        let upgrade = if is_websocket {
            "Connection: upgrade\r\nUpgrade: websocket\r\n"
        } else {
            ""
        };
        let mut wire = Wire::plain(TcpStream::connect(gateway.http).unwrap());
        wire.send(format!(
            "GET {path} HTTP/1.1\r\nHost: a.example\r\n{credentials}\r\n{upgrade}\r\n"
        ))
        .unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.extend(wire.take(1));
        }
        assert!(head.starts_with(if is_websocket {
            b"HTTP/1.1 101"
        } else {
            b"HTTP/1.1 200"
        }));
        Self(wire)
    }

    fn with_key(gateway: &Gateway, name: &str, is_websocket: bool) -> Self {
        Self::new(
            gateway,
            &format!("X-API-Key: 0123456789-key-of-{name}"),
            is_websocket,
        )
    }

    fn assert_works(&mut self) {
        self.0.send("x").unwrap();
        assert_eq!(self.0.take(1), b"x");
    }
}

/// Waits until the gateway has closed `closed` requests, and the backend has `open` ones left.
fn wait_for(gateway: &Gateway, web: &Backend, closed: usize, open: usize) {
    let logged = || {
        gateway
            .log()
            .matches("API key or password was removed")
            .count()
    };
    eventually("the requests end", || {
        logged() == closed && web.open_connections() == open
    });
}

#[test]
fn a_removed_key_ends_only_its_own_requests() {
    let web = endless();
    let setup = Setup::new().service("web", &[web.address()]);
    let gateway = setup
        .named("a.yaml", &keys("keys", &["ann", "bob", "eve"]))
        .start();
    let [mut ann, mut bob, _eve] =
        ["ann", "bob", "eve"].map(|name| Open::with_key(&gateway, name, true));
    let _streams = ["ann", "eve"].map(|name| Open::with_key(&gateway, name, false));

    gateway.write("a.yaml", &keys("keys", &["ann", "bob"]));
    wait_for(&gateway, &web, 2, 3);
    bob.assert_works();

    // Kustomize gives the Secret a new name at each change.
    gateway.write("a.yaml", &keys("keys-2", &["ann"]));
    wait_for(&gateway, &web, 3, 2);
    ann.assert_works();

    gateway.write("a.yaml", &keys("keys-2", &[]));
    wait_for(&gateway, &web, 5, 0);
}

#[test]
fn a_draining_generation_ends_the_requests_of_a_removed_key() {
    for drain in [Gateway::hand_over, Gateway::terminate] {
        let web = endless();
        let gateway = Setup::new()
            .service("web", &[web.address()])
            .named("a.yaml", &keys("keys", &["ann", "bob"]))
            .start();
        let [mut ann, _bob] = ["ann", "bob"].map(|name| Open::with_key(&gateway, name, true));
        let _stream = Open::with_key(&gateway, "bob", false);
        drain(&gateway);
        eventually("the drain", || {
            gateway.log().contains("draining connections")
        });

        gateway.write("a.yaml", &keys("keys", &["ann"]));
        wait_for(&gateway, &web, 2, 1);
        ann.assert_works();
    }
}

#[test]
fn removed_key_ends_a_request_guarded_by_another_reading() {
    let web = endless();
    let site = Ingress::new("site", "a.example").path("Prefix", "/", "web");
    let feed = Ingress::new("feed", "a.example").path("Prefix", "/feed", "web");
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .ingress(&site)
        .ingress(&feed.own_annotation("api-key-secret", "keys"))
        .named("keys.yaml", &secret("keys", "ann: 0123456789-key-of-ann"))
        .start();
    let _ann = Open::at(
        "/feed;x",
        &gateway,
        "X-API-Key: 0123456789-key-of-ann",
        true,
    );

    gateway.write("keys.yaml", &secret("keys", "bob: 0123456789-key-of-bob"));
    wait_for(&gateway, &web, 1, 0);
}

#[test]
fn a_key_that_is_removed_with_its_route_ends_its_requests() {
    let web = endless();
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .named("a.yaml", &keys("keys", &["ann"]))
        .start();
    let _ann = Open::with_key(&gateway, "ann", true);
    gateway.write("a.yaml", &secret("other", ""));
    wait_for(&gateway, &web, 1, 0);
}

#[test]
fn password_change_ends_requests_but_a_new_salt_does_not() {
    let web = endless();
    let users = |lines: &[(&str, &str)]| {
        let lines: String = lines
            .iter()
            .map(|(name, hash)| format!("{name}:{hash}\\n"))
            .collect();
        secret("users", &format!("auth: \"{lines}\""))
    };
    let ingress = Ingress::new("a", "a.example").path("Prefix", "/", "web");
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .ingress(
            &ingress
                .annotation("auth-type", "basic")
                .annotation("auth-secret", "users"),
        )
        .named(
            "users.yaml",
            &users(&["ann", "bob", "cid", "eve"].map(|name| (name, HASHES[0]))),
        )
        .start();
    // Requests are checked in the order in which they started.
    let [mut ann, mut bob, _cid, _eve] = ["ann", "bob", "cid", "eve"].map(|name| {
        Open::new(
            &gateway,
            &format!(
                "Authorization: Basic {}",
                BASE64_STANDARD.encode(format!("{name}:secret"))
            ),
            true,
        )
    });
    gateway.write(
        "users.yaml",
        &users(&[("ann", HASHES[0]), ("bob", HASHES[1]), ("cid", OTHER_HASH)]),
    );
    wait_for(&gateway, &web, 2, 2);
    ann.assert_works();
    bob.assert_works();
}
