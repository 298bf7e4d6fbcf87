//! Sticky sessions at endpoints that are terminating but still serve.

use std::net::SocketAddr;

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::eventually;
use serde_json::json;

use super::waiting::Server;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, endpoint_slice, service};
use crate::migration::nginx_class::NGINX;
use crate::properties::objects::{Namespace, backend_ref, gateway_class, listeners, yaml};

const TERMINATING: &str = "{ready: false, serving: true, terminating: true}";
const STOPPED: &str = "{ready: false, serving: false, terminating: true}";

/// Returns a backend that responds with its name, and closes a reused connection at `/stale`.
fn named(name: &'static str) -> Backend {
    let is_stale = std::sync::atomic::AtomicBool::new(true);
    Backend::on_request(move |request, wire| {
        if request.target == "/stale" && is_stale.swap(false, std::sync::atomic::Ordering::SeqCst) {
            return After::Close;
        }
        _ = wire.send(format!(
            "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{name}"
        ));
        After::KeepAlive
    })
}

/// A client that sends back its cookie or its session header.
#[derive(Default)]
struct Visitor(String);

impl Visitor {
    fn get(&mut self, gateway: &Gateway, path: &str) -> String {
        let request = format!("GET {path} HTTP/1.1\r\nHost: a.example\r\n{}\r\n", self.0);
        let response = gateway.client().ask(request);
        if let Some(cookie) = response.field("set-cookie") {
            self.0 = format!("Cookie: {}\r\n", cookie.split(';').next().unwrap());
        }
        if let Some(token) = response.field("x-session") {
            self.0 = format!("X-Session: {token}\r\n");
        }
        response.text()
    }

    fn at(gateway: &Gateway, name: &str) -> Self {
        eventually("a session at the endpoint", || {
            let mut visitor = Self::default();
            (visitor.get(gateway, "/") == name).then_some(visitor)
        })
    }
}

fn web(new: &Backend, old: SocketAddr, conditions: &str) -> String {
    service("web", &[new.address()]) + &endpoint_slice("web", 1, old, conditions)
}

fn assert_rollout_keeps_sessions(setup: Setup) {
    let (old, new, address) = (named("old"), named("new"), refusing_address());
    let pod = Server::start(address, old.address());
    let gateway = setup
        .workers(1)
        .named("web.yaml", &web(&new, address, "{ready: true}"))
        .start();
    let [mut first, mut second, mut other] =
        ["old", "old", "new"].map(|name| Visitor::at(&gateway, name));
    let change = |conditions| {
        gateway.until_applied(|| gateway.write("web.yaml", &web(&new, address, conditions)));
    };

    change(TERMINATING);
    for _ in 0..20 {
        assert_eq!(first.get(&gateway, "/"), "old");
        assert_eq!(other.get(&gateway, "/"), "new");

        let mut newcomer = Visitor::default();
        assert_eq!(newcomer.get(&gateway, "/"), "new");
        assert_eq!(newcomer.get(&gateway, "/"), "new");
    }
    assert_eq!(first.get(&gateway, "/stale"), "old");

    change(STOPPED);
    assert_eq!(first.get(&gateway, "/"), "new");

    // The pod exits before its EndpointSlice says so.
    change(TERMINATING);
    assert_eq!(second.get(&gateway, "/"), "old");
    drop(pod);
    for _ in 0..3 {
        assert_eq!(second.get(&gateway, "/"), "new");
    }
}

#[test]
fn a_terminating_endpoint_keeps_cookie_sessions_and_gets_no_new_ones() {
    for class in ["", NGINX] {
        for mode in ["balanced", "persistent"] {
            let ingress = Ingress::new("a", "a.example")
                .path("Prefix", "/", "web")
                .annotation("affinity", "cookie")
                .annotation("affinity-mode", mode);
            assert_rollout_keeps_sessions(Setup::new().setting(class).ingress(&ingress));
        }
    }
}

#[test]
fn a_terminating_endpoint_keeps_the_sessions_of_an_http_route() {
    let shop = Namespace {
        name: "default".into(),
        year: 2024,
    };
    for sessions in [
        json!({"type": "Cookie"}),
        json!({"type": "Header", "header": {"name": "X-Session"}}),
    ] {
        let rules = json!([{"backendRefs": [backend_ref("web")], "sessionPersistence": sessions}]);
        let spec = json!({"parentRefs": [{"name": "edge"}], "rules": rules});
        let route = shop.object("HTTPRoute", "shop", "spec", spec);
        let edge = shop.gateway("edge", &listeners(None, "Same"));
        assert_rollout_keeps_sessions(Setup::new().manifest(yaml(&[gateway_class(), edge, route])));
    }
}
