//! Client certificates for backends. A verifying backend checks the result.

use portcullis_base::clock::now;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::sites::through_interruptions;
use super::{DAY, has_keys};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, secret};

fn status(gateway: &Gateway, name: &str) -> u16 {
    gateway.client().get(&format!("{name}.example"), "/").status
}

/// Starts a gateway on which each name is a host with its own Secret.
fn start(backend: &Backend, names: &[&str], pair: &PemPair) -> Gateway {
    let mut setup = Setup::new()
        .setting("state-dir: state")
        .service("web", &[backend.address()]);
    for name in names {
        let ingress = Ingress::new(name, &format!("{name}.example"))
            .path("Prefix", "/", "web")
            .annotation("backend-protocol", "HTTPS")
            .annotation("proxy-ssl-secret", name);
        setup = setup
            .ingress(&ingress)
            .named(&format!("{name}.yaml"), &secret(name, pair));
    }
    setup.start()
}

#[test]
fn a_renewal_that_backends_would_reject_is_held() {
    let root = Authority::new("backends");
    let backend = Backend::describing_tls(&root.leaf(&["web.example"]).issue(), Some(&root));
    let good = || root.leaf(&["edge.example"]).for_clients();
    let other_key = PemPair {
        key_pem: good().issue().key_pem,
        ..good().issue()
    };
    let renewals = [
        (
            "expired",
            good().valid(now() - 9 * DAY, now() - DAY).issue(),
        ),
        ("early", good().valid(now() + DAY, now() + 9 * DAY).issue()),
        ("usage", root.leaf(&["edge.example"]).issue()),
        ("key", other_key),
        ("good", good().issue()),
    ];
    let only_ca = format!(
        "{{apiVersion: v1, kind: Secret, metadata: {{name: only-ca}}, stringData: {{ca.crt: {:?}}}}}",
        root.pem()
    );

    let mut names = Vec::from(renewals.each_ref().map(|(name, _)| *name));
    names.push("only-ca");
    let gateway = start(&backend, &names, &good().issue());
    for (name, pair) in &renewals {
        gateway.until_applied(|| gateway.write(&format!("{name}.yaml"), &secret(name, pair)));
    }
    gateway.until_applied(|| gateway.write("only-ca.yaml", &only_ca));

    let gateway = through_interruptions(gateway, |gateway, when| {
        for name in &names {
            assert_eq!(status(gateway, name), 200, "{name} {when}");
        }
        let reasons = gateway.reasons();
        for reason in [
            "CandidateExpired",
            "CandidateNotYetValid",
            "ClientAuthUsageMissing",
        ] {
            assert!(reasons.contains(&reason.into()), "{reason} {when}");
        }
    });

    for name in names {
        gateway.write(&format!("{name}.yaml"), &secret(name, &good().issue()));
    }
    eventually("the end of the holds", || {
        gateway.reasons().is_empty() && !has_keys(&gateway)
    });
}

#[test]
fn a_deleted_secret_has_the_grace_period() {
    let root = Authority::new("backends");
    let backend = Backend::describing_tls(&root.leaf(&["web.example"]).issue(), Some(&root));
    let pair = root.leaf(&["edge.example"]).for_clients().issue();
    let gateway = start(&backend, &["shop"], &pair);
    gateway.apply("secret-grace-period: 1h");

    let file = gateway.folder.path("manifests").join("shop.yaml");
    gateway.until_applied(|| std::fs::remove_file(file).unwrap());
    gateway.restart();
    assert_eq!(status(&gateway, "shop"), 200);

    // No further event follows, so only a timer can end the grace period.
    gateway.apply("secret-grace-period: 5s");
    eventually("the end", || status(&gateway, "shop") == 503);
}
