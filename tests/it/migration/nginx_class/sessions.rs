//! Clients reach the same pod that ingress-nginx would select.

use std::collections::BTreeSet;

use portcullis_testing::backend::Backend;

use super::{A, NGINX, OWN, answering};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

fn start(class: &str, pods: &[Backend], annotations: &[(&str, &str)]) -> Gateway {
    let page = Ingress::new("page", A).path("Prefix", "/", "web");
    let page = annotations
        .iter()
        .fold(page, |page, (name, value)| page.annotation(name, value));
    let addresses: Vec<_> = pods.iter().map(Backend::address).collect();
    let socket = Ingress::new("socket", A).path("Prefix", "/socket", "web");
    Setup::new()
        .setting(class)
        .service("web", &addresses)
        .ingress(&page)
        .ingress(&socket)
        .start()
}

fn pods() -> [Backend; 4] {
    ["a", "b", "c", "d"].map(|name| answering(200, "", name))
}

/// Returns the pods that respond to 12 requests, and the last cookie that was set.
fn visit(gateway: &Gateway, path: &str, cookie: &str) -> (BTreeSet<String>, Option<String>) {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {A}\r\nCookie: {cookie}\r\n\r\n");
    let responses: Vec<_> = (0..12).map(|_| gateway.client().ask(&request)).collect();
    let set = responses
        .iter()
        .rev()
        .find_map(|it| it.field("set-cookie")?.split(';').next());
    (
        responses.iter().map(|it| it.text()).collect(),
        set.map(str::to_owned),
    )
}

#[test]
fn a_session_covers_all_ingresses_of_the_service_port() {
    let pods = pods();
    for mode in ["balanced", "persistent"] {
        let gateway = start(
            NGINX,
            &pods,
            &[("affinity", "cookie"), ("affinity-mode", mode)],
        );
        let cookie = visit(&gateway, "/", "a=b").1.unwrap();
        assert!(
            cookie.ends_with("|6cde5721ec2c7e2bce07cff7d0e4ac37"),
            "{cookie}"
        );
        let (home, set) = visit(&gateway, "/", &cookie);
        assert_eq!((home.len(), set), (1, None));
        assert_eq!(visit(&gateway, "/socket", &cookie), (home, None));
        assert_eq!(visit(&gateway, "/socket", "a=b").1, None);
    }
}

#[test]
fn hashing_is_shared_only_with_this_class() {
    let pods = pods();
    for (class, reached) in [(NGINX, 1), (OWN, 4)] {
        let gateway = start(class, &pods, &[("upstream-hash-by", "$remote_addr")]);
        assert_eq!(visit(&gateway, "/socket", "a=b").0.len(), reached);
    }
}

#[test]
fn cookies_of_the_application_and_of_other_classes_stay() {
    let (pods, options) = (
        pods(),
        [
            ("affinity", "cookie"),
            ("session-cookie-name", "JSESSIONID"),
        ],
    );
    let (own, nginx) = (start(OWN, &pods, &options), start(NGINX, &pods, &options));
    let cookie = visit(&own, "/", "a=b").1.unwrap();
    assert_eq!(visit(&nginx, "/", &cookie), visit(&own, "/", &cookie));
    let (home, set) = visit(&nginx, "/", "JSESSIONID=ABCDEF0123");
    assert_eq!((home.len(), set), (1, None));
}

#[test]
fn a_session_stays_with_its_canary() {
    let (main, next) = (answering(200, "", "main"), answering(200, "", "next"));
    let canary = Ingress::new("canary", A)
        .path("Prefix", "/", "next")
        .annotation("canary", "true");
    let gateway = Setup::new()
        .setting(NGINX)
        .service("web", &[main.address()])
        .service("next", &[next.address()])
        .ingress(
            &Ingress::new("a", A)
                .path("Prefix", "/", "web")
                .annotation("affinity", "cookie"),
        )
        .ingress(
            &canary
                .annotation("canary-by-cookie", "try")
                .annotation("canary-weight", "50"),
        )
        .start();
    for (wish, backend) in [("TRY=always", "next"), ("try=never", "main")] {
        let cookie = visit(&gateway, "/", wish).1.unwrap();
        assert_eq!(
            visit(&gateway, "/", &cookie),
            ([backend.to_owned()].into(), None)
        );
    }
}

#[test]
fn the_hash_reads_the_groups_and_the_rewritten_path() {
    let pods = pods();
    let addresses: Vec<_> = pods.iter().map(Backend::address).collect();
    let setup = |key: &str| {
        let ingress = Ingress::new("a", A).path("ImplementationSpecific", "/t/([^/]+)/(.*)", "web");
        let ingress = ingress
            .annotation("rewrite-target", "/$2")
            .annotation("upstream-hash-by", key);
        Setup::new()
            .setting(NGINX)
            .service("web", &addresses)
            .ingress(&ingress)
            .start()
    };
    let (by_group, by_path, by_argument) = (setup("$1"), setup("$uri"), setup("$arg_key"));
    for name in ["ann", "bob", "cy", "di", "eve", "flo"] {
        let pod = |gateway: &Gateway, query: &str| {
            gateway
                .client()
                .get(A, &format!("/t/{name}/x{name}{query}"))
                .text()
        };
        assert_eq!(
            pod(&by_group, ""),
            pod(&by_argument, &format!("?key={name}"))
        );
        assert_eq!(
            pod(&by_path, ""),
            pod(&by_argument, &format!("?key=/x{name}"))
        );
    }
}
