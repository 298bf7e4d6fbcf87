//! The last good version of an object in a folder, after an edit has put it over its budget.

use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;

use super::until_reported;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// Returns an Ingress with a pattern, so that even a small version needs room in the namespace's
/// budget.
fn shop(other_ports: u16) -> Ingress {
    let mut ingress = Ingress::new("shop", "shop.example")
        .annotation("use-regex", "true")
        .path("ImplementationSpecific", "/(a|b)+[0-9]", "web");
    for port in 1..=other_ports {
        ingress = ingress.path_to(
            "Prefix",
            &format!("/{port}"),
            "other",
            &format!("{{number: {port}}}"),
        );
    }
    ingress
}

fn edited_over_budget(setup: Setup, web: &Backend) -> Gateway {
    let gateway = setup
        .service("web", &[web.address()])
        .named("shop.yaml", &shop(0).yaml())
        .start();
    gateway.write("shop.yaml", &shop(101).yaml());
    until_reported(&gateway, "OverBudget");
    gateway
}

fn status(gateway: &Gateway) -> u16 {
    gateway.client().get("shop.example", "/a1").status
}

#[test]
fn last_good_version_survives_restarts_until_guard_is_added() {
    let web = Backend::echo();
    let gateway = edited_over_budget(Setup::new(), &web);
    for _ in 0..2 {
        gateway.restart();
        assert_eq!(status(&gateway), 200);
    }

    let guarded = shop(101).annotation("whitelist-source-range", "192.0.2.0/24");
    gateway.write("shop.yaml", &guarded.yaml());
    eventually("the route is closed", || status(&gateway) == 503);
    gateway.restart();
    assert_eq!(status(&gateway), 503);
}

#[test]
fn the_last_good_version_survives_stops() {
    let web = Backend::echo();
    let mut gateway = edited_over_budget(Setup::new().setting("state-dir: state"), &web);
    for _ in 0..2 {
        gateway = gateway.stop_and_start();
        assert_eq!(status(&gateway), 200);
        until_reported(&gateway, "OverBudget");
    }
}
