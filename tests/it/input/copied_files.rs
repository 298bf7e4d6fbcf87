//! Objects that are defined twice, because a manifest was copied. `properties::slips` tries copies
//! of every kind.

use portcullis_testing::backend::Backend;
use portcullis_testing::eventually;

use super::invalid_edits::is_refused;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// Returns an Ingress, always with the same name.
fn site(host: &str) -> Ingress {
    Ingress::new("shop", host).path("Prefix", "/", "web")
}

fn status(gateway: &Gateway, host: &str) -> u16 {
    gateway.client().get(host, "/").status
}

fn add_copy(gateway: &Gateway, text: &str) {
    gateway.write("a-copy.yaml", text);
    eventually("the copy is reported", || {
        gateway.reasons().contains(&"Duplicate".into()) && is_refused(gateway)
    });
}

#[test]
fn a_copy_that_differs_is_refused_until_it_is_renamed() {
    let web = Backend::echo();
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .ingress(&site("shop.test"))
        .named("a-copy.yaml", &site("shop.test").yaml())
        .start();
    let statuses = |gateway: &Gateway| ["shop.test", "blog.test"].map(|host| status(gateway, host));
    assert!(!is_refused(&gateway));

    let blog = site("blog.test").annotation("allowlist-source-range", "192.0.2.0/24");
    add_copy(&gateway, &blog.yaml());
    assert_eq!(statuses(&gateway), [200, 404]);
    for _ in 0..2 {
        gateway.restart();
        assert_eq!(statuses(&gateway), [200, 404]);
    }
    let gateway = gateway.stop_and_start();
    assert_eq!(statuses(&gateway), [200, 404]);

    let renamed = blog.yaml().replace("name: shop", "name: blog");
    gateway.write("a-copy.yaml", &renamed);
    eventually("the allowlist applies", || statuses(&gateway) == [200, 403]);
    assert_eq!(gateway.reasons(), [""; 0]);
}

#[test]
fn copied_secret_file_stays_unused_after_restarts() {
    let users = |name: &str| {
        format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: users}}\n\
             stringData: {{auth: '{name}:{{SHA}}5en6G6MezRroT3XKqkdPOmY/BfQ='}}\n"
        )
    };
    // The credentials are `old:secret` and `new:secret`.
    let logins = |gateway: &Gateway| {
        ["b2xkOnNlY3JldA==", "bmV3OnNlY3JldA=="].map(|credentials| {
            let fields = format!("Host: shop.test\r\nAuthorization: Basic {credentials}\r\n");
            let request = format!("GET / HTTP/1.1\r\n{fields}\r\n");
            gateway.client().ask(request).status
        })
    };
    let guarded = site("shop.test")
        .annotation("auth-type", "basic")
        .annotation("auth-secret", "users");
    let web = Backend::echo();
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .ingress(&guarded)
        .named("users.yaml", &users("new"))
        .start();
    add_copy(&gateway, &users("old"));
    assert_eq!(logins(&gateway), [401, 200]);
    gateway.restart();
    assert_eq!(logins(&gateway), [401, 200]);

    // No password is stored, so nothing says which of the two was in use.
    let gateway = gateway.stop_and_start().stop_and_start();
    assert_eq!(logins(&gateway), [503, 503]);

    // The old passwords do not come back when only the copy can be read.
    let gateway = gateway.stop_and_start_after(|gateway| gateway.write("users.yaml", "kind: ["));
    assert_eq!(logins(&gateway), [503, 503]);
    gateway.restart();
    assert_eq!(logins(&gateway), [503, 503]);

    gateway.write("users.yaml", &users("new"));
    std::fs::remove_file(gateway.path("manifests/a-copy.yaml")).unwrap();
    eventually("the repair", || logins(&gateway) == [401, 200]);
}
