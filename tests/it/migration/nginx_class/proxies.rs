//! Behind load balancers and CDNs.

use portcullis_testing::backend::Backend;

use super::{A, NGINX, OWN};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

fn start(class: &str, trusted: &str, web: &Backend, (name, value): (&str, &str)) -> Gateway {
    let staff = Ingress::new("staff", "staff.example").path("Prefix", "/", "web");
    Setup::new()
        .setting(class)
        .setting("use-forwarded-headers: true")
        .setting(&format!("proxy-real-ip-cidr: {trusted}"))
        .service("web", &[web.address()])
        .ingress(
            &Ingress::new("a", A)
                .path("Prefix", "/", "web")
                .annotation(name, value),
        )
        .ingress(&staff.annotation("allowlist-source-range", "192.0.2.0/24"))
        .start()
}

fn status(gateway: &Gateway, field: &str) -> u16 {
    gateway
        .client()
        .ask(format!("GET / HTTP/1.1\r\nHost: {A}\r\n{field}\r\n\r\n"))
        .status
}

#[test]
fn backend_gets_the_forwarded_host_unless_it_is_guarded() {
    let web = Backend::echo();
    for (class, trusted, forwarded, expected) in [
        (
            NGINX,
            "127.0.0.0/8",
            "shop.example:8443",
            "shop.example:8443",
        ),
        (NGINX, "127.0.0.0/8", "Staff.example.:443", A),
        (NGINX, "127.0.0.0/8", "shop.example/x", A),
        (NGINX, "127.0.0.0/8", "shop.example:1@staff.example", A),
        (NGINX, "192.0.2.0/24", "shop.example", A),
        (OWN, "127.0.0.0/8", "shop.example", A),
    ] {
        let gateway = start(class, trusted, &web, ("ssl-redirect", "false"));
        assert_eq!(
            status(&gateway, &format!("X-Forwarded-Host: {forwarded}")),
            200
        );
        assert_eq!(
            web.requests().last().unwrap().field("host"),
            Some(expected),
            "{forwarded}"
        );
    }
}

#[test]
fn unlisted_private_peer_only_suppresses_the_redirect() {
    let web = Backend::echo();
    for (class, expected) in [(NGINX, 200), (OWN, 308)] {
        let gateway = start(class, "192.0.2.0/24", &web, ("force-ssl-redirect", "true"));
        assert_eq!(
            ["https", "http"].map(|it| status(&gateway, &format!("X-Forwarded-Proto: {it}"))),
            [expected, 308]
        );
    }
    assert_eq!(web.requests()[0].field("x-forwarded-proto"), Some("http"));
}

#[test]
fn auto_http_follows_the_connection() {
    let web = Backend::echo();
    let gateway = start(
        NGINX,
        "127.0.0.0/8",
        &web,
        ("backend-protocol", "AUTO_HTTP"),
    );
    assert_eq!(status(&gateway, "X-Forwarded-Proto: https"), 200);
}
