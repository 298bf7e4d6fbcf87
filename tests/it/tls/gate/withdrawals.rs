//! A certificate that the operator removes on purpose is not held.

use std::fs;

use portcullis_base::clock::now;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::sites::{
    self, Pki, SOURCES, edge, ingress, leaf_of, listener, setup, through_interruptions, verified,
};
use super::{DAY, NOT_KEPT, assert_serves, has_keys, messages, renewed, until_held, until_series};
use crate::fixtures::gateway::Gateway;
use crate::fixtures::manifests::secret;

const HOSTS: [&str; 2] = ["ingress.example", "listener.example"];

fn routes(secret: &str) -> String {
    ingress(HOSTS[0], Some(secret)) + &edge(&[listener(HOSTS[1], Some(secret))])
}

fn delete(gateway: &Gateway, name: &str) {
    fs::remove_file(gateway.path(&format!("manifests/{name}"))).unwrap();
}

fn until_unserved(gateway: &Gateway, pki: &Pki, host: &str) {
    eventually(&format!("the key leaves {host}"), || {
        verified(gateway, &pki.root.pem(), host).is_err()
    });
}

#[test]
fn deleted_secret_is_withdrawn_after_the_grace_period() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let settings = "secret-grace-period: 1h";
    let served = SOURCES.map(|source| pki.first.leaf(&[&source.host()]).issue());
    let (holding, held, _) = renewed(&pki, settings, |host| staging.leaf(&[host]).issue());
    until_held(&holding, "StagingCertificate");

    for (gateway, old) in [(sites::start(&served, settings), served), (holding, held)] {
        for source in SOURCES {
            delete(&gateway, &source.file(&old[0]).0);
        }
        until_series(&gateway, NOT_KEPT, "deleted", SOURCES.len());
        assert!(!has_keys(&gateway));
        gateway.restart();
        assert_serves(&gateway, &pki, &old, "within the grace period");

        // No further event follows, so only a timer can end the grace period.
        gateway.apply("secret-grace-period: 5s");
        for source in SOURCES {
            until_unserved(&gateway, &pki, &source.host());
        }
        until_series(&gateway, NOT_KEPT, "", 0);
    }
}

#[test]
fn deleted_secret_used_only_by_a_hold_is_withdrawn() {
    let pki = Pki::new();
    let old = pki.first.leaf(&HOSTS).issue();
    let gateway = setup("secret-grace-period: 1s")
        .named("old.yaml", &secret("old", &old))
        .named("routes.yaml", &routes("old"))
        .start();
    gateway.until_applied(|| gateway.write("routes.yaml", &routes("missing")));
    for host in HOSTS {
        assert_eq!(verified(&gateway, &pki.root.pem(), host), Ok(leaf_of(&old)));
    }

    delete(&gateway, "old.yaml");
    for host in HOSTS {
        until_unserved(&gateway, &pki, host);
    }
    eventually("the key is deleted", || !has_keys(&gateway));
}

#[test]
fn held_key_is_withdrawn_when_its_secret_is_renewed() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let [leaked, new] = [(); 2].map(|()| pki.first.leaf(&HOSTS).issue());
    let gateway = setup("")
        .named("old.yaml", &secret("old", &leaked))
        .named("routes.yaml", &routes("old"))
        .start();
    gateway.until_applied(|| gateway.write("routes.yaml", &routes("missing")));

    let bad = staging.leaf(&HOSTS).issue();
    for (renewal, served) in [(&bad, &leaked), (&new, &new)] {
        gateway.until_applied(|| gateway.write("old.yaml", &secret("old", renewal)));
        for host in HOSTS {
            let leaf = verified(&gateway, &pki.root.pem(), host);
            assert_eq!(leaf, Ok(leaf_of(served)), "{host}");
        }
    }
    through_interruptions(gateway, |gateway, when| {
        for host in HOSTS {
            let leaf = verified(gateway, &pki.root.pem(), host);
            assert_eq!(leaf, Ok(leaf_of(&new)), "{host} {when}");
        }
    });
}

/// Tools that put a hash into a Secret's name delete the old Secret at each renewal.
#[test]
fn deleted_secret_stays_while_its_successor_is_bad() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let old = pki.first.leaf(&HOSTS).issue();
    let site = |name, pair| secret(name, pair) + &routes(name);
    let gateway = setup("secret-grace-period: 0s")
        .named("site.yaml", &site("tls-1", &old))
        .start();

    let bad = staging.leaf(&HOSTS).issue();
    gateway.until_applied(|| gateway.write("site.yaml", &site("tls-2", &bad)));
    let gateway = through_interruptions(gateway, |gateway, when| {
        for host in HOSTS {
            let served = verified(gateway, &pki.root.pem(), host);
            assert_eq!(served, Ok(leaf_of(&old)), "{host} {when}");
        }
    });

    gateway.write("site.yaml", &routes("tls-2"));
    for host in HOSTS {
        until_unserved(&gateway, &pki, host);
    }
    eventually("the key is deleted", || !has_keys(&gateway));
}

#[test]
fn deleted_secret_that_clients_reject_is_withdrawn() {
    let pki = Pki::new();
    let old = pki
        .first
        .leaf(&HOSTS)
        .valid(now() - 9 * DAY, now() - DAY)
        .issue();
    let gateway = setup("secret-grace-period: 1s")
        .named("old.yaml", &secret("old", &old))
        .named("routes.yaml", &routes("old"))
        .start();
    let is_served = || {
        gateway
            .admin("/api/v1/certificates")
            .contains("default/old")
    };

    gateway.until_applied(|| gateway.write("routes.yaml", &routes("missing")));
    assert!(is_served());
    delete(&gateway, "old.yaml");
    eventually("the key stays", || !is_served());
}

#[test]
fn a_namespace_that_is_created_again_gets_no_old_key() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let created = |manifest: String, name: &str, year: u32| {
        let time = format!("name: {name}, creationTimestamp: '{year}-01-01T00:00:00Z'");
        manifest.replacen(&format!("name: {name}"), &time, 1)
    };
    let objects = |pair: &PemPair, namespace_year, secret_year| {
        let namespace = "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: default}\n";
        created(namespace.into(), "default", namespace_year)
            + &created(secret("tls", pair), "tls", secret_year)
    };
    let (old, bad) = (pki.first.leaf(&HOSTS).issue(), staging.leaf(&HOSTS).issue());
    let gateway = setup("")
        .named("tls.yaml", &objects(&old, 2020, 2020))
        .manifest(routes("tls"))
        .start();

    // A Secret that is created again in the same namespace is only a renewal.
    gateway.until_applied(|| gateway.write("tls.yaml", &objects(&bad, 2020, 2022)));
    let gateway = through_interruptions(gateway, |gateway, when| {
        for host in HOSTS {
            assert_eq!(
                verified(gateway, &pki.root.pem(), host),
                Ok(leaf_of(&old)),
                "{when}"
            );
        }
    });

    gateway.write("tls.yaml", &objects(&bad, 2021, 2022));
    for host in HOSTS {
        eventually(host, || verified(&gateway, &staging.pem(), host));
    }
    eventually("the key is deleted", || !has_keys(&gateway));
}

/// Returns an Ingress with rules for `a.example` and `b.example`, which lists `hosts` in
/// `spec.tls`.
fn two_hosts(hosts: &str) -> String {
    let paths = "http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}";
    format!(
        "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {{name: shop}}\n\
         spec: {{tls: [{{hosts: [{hosts}], secretName: tls}}], rules: [{{host: a.example, {paths}}}, {{host: b.example, {paths}}}]}}\n"
    )
}

#[test]
fn a_name_that_is_removed_from_spec_tls_causes_no_hold() {
    let pki = Pki::new();
    let both = pki.first.leaf(&["a.example", "b.example"]).issue();
    let only_a = pki.first.leaf(&["a.example"]).issue();
    let edit = ("site.yaml", two_hosts("a.example"));
    let renewal = ("tls.yaml", secret("tls", &only_a));
    let start = |hosts| {
        setup("")
            .named("site.yaml", &two_hosts(hosts))
            .named("tls.yaml", &secret("tls", &both))
            .start()
    };

    for steps in [[&edit, &renewal], [&renewal, &edit]] {
        let gateway = start("a.example, b.example");
        for (name, text) in steps {
            gateway.until_applied(|| gateway.write(name, text));
        }
        until_unserved(&gateway, &pki, "b.example");
        assert_eq!(messages(&gateway, "error"), [""; 0]);
        assert!(!has_keys(&gateway));
    }

    // cert-manager drops a name only on request, so even a gateway that missed the edit knows that
    // it is intended.
    let gateway = start("a.example");
    let annotation = "namespace: default, annotations: {cert-manager.io/certificate-name: shop}";
    gateway.write(
        renewal.0,
        &renewal.1.replace("namespace: default", annotation),
    );
    until_unserved(&gateway, &pki, "b.example");

    // A name that was never listed shows no intent, so it is still protected.
    let gateway = start("a.example");
    gateway.until_applied(|| gateway.write(renewal.0, &renewal.1));
    assert_eq!(
        verified(&gateway, &pki.root.pem(), "b.example"),
        Ok(leaf_of(&both))
    );
    assert!(messages(&gateway, "error")[0].contains("accept-certificate"));
}
