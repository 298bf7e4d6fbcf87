//! Hosts that change their source, and the choice among several certificates for one name.

use portcullis_base::clock::now;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::sites::{
    API, Pki, edge, ingress, leaf_of, listener, listener_set, setup, through_interruptions,
    verified,
};
use super::{DAY, has_keys};
use crate::fixtures::gateway::Gateway;
use crate::fixtures::manifests::{Ingress, secret};
use crate::tls::acme::scripted_ca::ScriptedCa;

const HOSTS: [&str; 2] = ["ingress.example", "listener.example"];

fn routes(secret: Option<&str>) -> String {
    ingress(HOSTS[0], secret) + &edge(&[listener(HOSTS[1], secret)])
}

#[test]
fn host_keeps_its_certificate_until_next_source_has_one() {
    let (pki, ca) = (Pki::new(), ScriptedCa::start());
    ca.state.lock().unwrap().errors = vec![("/new-order", 503, "serverInternal"); 1000];
    let first = pki.first.leaf(&HOSTS).issue();
    let gateway = setup(&ca.settings())
        .secret("first", &first)
        .named("routes.yaml", &routes(Some("first")))
        .start();

    gateway.until_applied(|| gateway.write("routes.yaml", &routes(None)));
    eventually("an order", || !ca.state.lock().unwrap().replaces.is_empty());
    let gateway = through_interruptions(gateway, |gateway, when| {
        assert!(
            HOSTS
                .iter()
                .all(|it| verified(gateway, &pki.root.pem(), it) == Ok(leaf_of(&first))),
            "{when}"
        );
    });
    ca.state.lock().unwrap().errors.clear();
    let gateway = gateway.stop_and_start();
    HOSTS.iter().for_each(|host| {
        drop(eventually(host, || {
            verified(&gateway, &ca.root_pem(), host)
        }))
    });

    gateway.apply("secret-grace-period: 0s");
    gateway.until_applied(|| gateway.write("routes.yaml", &routes(Some("later"))));
    let gateway = through_interruptions(gateway, |gateway, when| {
        assert!(
            HOSTS
                .iter()
                .all(|it| verified(gateway, &ca.root_pem(), it).is_ok()),
            "{when}"
        );
    });
    gateway.write(
        "later.yaml",
        &secret("later", &pki.first.leaf(&HOSTS).issue()),
    );
    HOSTS.iter().for_each(|host| {
        drop(eventually(host, || {
            verified(&gateway, &pki.root.pem(), host)
        }))
    });
    eventually("no key is kept", || !has_keys(&gateway));
}

/// A function that returns the manifests for `a.shop.example`, with a Secret or from an issuer.
type HostManifests = fn(Option<&str>) -> String;

fn places() -> [(&'static str, HostManifests); 5] {
    const HOST: &str = "a.shop.example";
    [
        ("an Ingress", |secret| ingress(HOST, secret)),
        ("another Ingress", |secret| {
            ingress(HOST, secret).replace("a-shop-example", "other")
        }),
        ("a listener", |secret| edge(&[listener(HOST, secret)])),
        ("another listener", |secret| {
            edge(&[listener(HOST, secret).replace("a-shop-example", "other")])
        }),
        ("a ListenerSet", |secret| {
            edge(&[listener("unrelated.example", Some("unrelated"))])
                + &listener_set(&listener(HOST, secret))
        }),
    ]
}

#[test]
fn wide_listener_inherits_the_history_of_a_moved_host() {
    const HOST: &str = "a.shop.example";
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let old = pki.first.leaf(&[HOST]).issue();
    let route = format!(
        "{API} HTTPRoute\nmetadata: {{name: named}}\nspec: {{parentRefs: [{{name: edge}}], \
         hostnames: [{HOST}], rules: [{{backendRefs: [{{name: web, port: 80}}]}}]}}\n"
    );

    let of_ingress = ingress(HOST, Some("old"));
    let preferring = Ingress::new("a-shop-example", HOST)
        .path("Prefix", "/", "web")
        .tls("old")
        .own_annotation("prefer-gateway-api", "true")
        .yaml();
    let of_set = listener_set(&listener(HOST, Some("old")));
    let nothing = "{apiVersion: v1, kind: Namespace, metadata: {name: other}}\n";
    let moves = [
        (&of_ingress, nothing, "staging"),
        (&of_ingress, nothing, "missing"),
        (&of_ingress, &preferring, "staging"),
        (&of_set, nothing, "staging"),
    ];

    for (before, after, next) in moves {
        let wide = edge(&[listener("*.shop.example", Some(next))]);
        let gateway = setup("")
            .secret("old", &old)
            .secret("staging", &staging.leaf(&["*.shop.example"]).issue())
            .manifest(wide + &route)
            .named("first.yaml", before)
            .start();
        let assert_kept = |gateway: &Gateway, when: &str| {
            let leaf = verified(gateway, &pki.root.pem(), HOST);
            assert_eq!(leaf, Ok(leaf_of(&old)), "{before}{after}{next} {when}");
        };
        assert_kept(&gateway, "before");

        gateway.until_applied(|| gateway.write("first.yaml", after));
        assert_kept(&gateway, "after");
        assert_kept(&gateway.stop_and_start(), "in a new process");
    }
}

#[test]
fn host_without_its_secret_follows_the_default_certificate() {
    let (pki, host) = (Pki::new(), "shop.example");
    let [first, second] = [(); 2].map(|()| pki.first.leaf(&[host]).issue());
    let gateway = setup("default-ssl-certificate: default/first")
        .secret("first", &first)
        .secret("second", &second)
        .manifest(ingress(host, Some("missing")))
        .start();

    gateway.apply("default-ssl-certificate: default/second");
    let leaf = verified(&gateway, &pki.root.pem(), host);
    assert_eq!(leaf, Ok(leaf_of(&second)));
}

#[test]
fn expired_secret_does_not_hold_a_default_renewal() {
    let (pki, host) = (Pki::new(), "shop.example");
    let leaf = || pki.first.leaf(&[host]);
    let gateway = setup("default-ssl-certificate: default/default")
        .secret("own", &leaf().valid(now() - 9 * DAY, now() - DAY).issue())
        .named("default.yaml", &secret("default", &leaf().issue()))
        .manifest(ingress(host, Some("own")))
        .start();

    let renewed = leaf().issue();
    gateway.until_applied(|| gateway.write("default.yaml", &secret("default", &renewed)));
    let served = verified(&gateway, &pki.root.pem(), host);
    assert_eq!(served, Ok(leaf_of(&renewed)));
    assert!(!gateway.reasons().contains(&"CandidateExpired".into()));
}

#[test]
fn forbidden_reference_is_held_like_a_misspelled_one() {
    let (pki, host) = (Pki::new(), "shop.example");
    let old = pki.first.leaf(&[host]).issue();
    let site = |reference| edge(&[listener(host, Some(reference))]);
    let mut gateway = setup("")
        .secret("tls", &old)
        .named("site.yaml", &site("tls"))
        .start();

    for typo in ["tls, namespace: defualt", "tls, kind: secret"] {
        gateway.until_applied(|| gateway.write("site.yaml", &site(typo)));
        gateway = through_interruptions(gateway, |gateway, when| {
            let leaf = verified(gateway, &pki.root.pem(), host);
            assert_eq!(leaf, Ok(leaf_of(&old)), "{typo} {when}");
        });
    }
}

#[test]
fn host_keeps_its_certificate_when_moved_to_another_object() {
    let (pki, ca, host) = (Pki::new(), ScriptedCa::start(), "a.shop.example");
    ca.state.lock().unwrap().errors = vec![("/new-order", 503, "serverInternal"); 1000];
    let expired = pki
        .first
        .leaf(&[host])
        .valid(now() - 9 * DAY, now() - DAY)
        .issue();
    let gateway = setup(&ca.settings()).secret("expired", &expired).start();
    for ((from, before), (to, after)) in places()
        .into_iter()
        .flat_map(|it| places().map(|to| (it, to)))
    {
        for next in [Some("missing"), Some("expired"), None] {
            let old = pki.first.leaf(&[host]).issue();
            gateway.until_applied(|| {
                gateway.write("site.yaml", &(secret("old", &old) + &before(Some("old"))))
            });
            gateway.until_applied(|| gateway.write("site.yaml", &after(next)));
            assert!(
                verified(&gateway, &pki.root.pem(), host) == Ok(leaf_of(&old)),
                "{from}, then {to} with {next:?}"
            );
        }
    }
}

#[test]
fn new_listener_inherits_a_certificate_but_new_owner_does_not() {
    let (pki, host) = (Pki::new(), "a.shop.example");
    let (old, wide) = (
        pki.first.leaf(&["*.shop.example"]).issue(),
        listener("*.shop.example", Some("old")),
    );
    let gateway = setup("")
        .secret("old", &old)
        .named("site.yaml", &edge(std::slice::from_ref(&wide)))
        .start();
    let own = edge(&[wide, listener(host, Some("missing"))]);
    gateway.until_applied(|| gateway.write("site.yaml", &own));
    let gateway = through_interruptions(gateway, |gateway, when| {
        assert!(
            verified(gateway, &pki.root.pem(), host) == Ok(leaf_of(&old)),
            "{when}"
        );
    });

    for ((from, before), (to, after)) in places()
        .into_iter()
        .flat_map(|it| places().map(|to| (it, to)))
    {
        gateway.until_applied(|| gateway.write("site.yaml", &before(Some("old"))));
        assert_eq!(
            verified(&gateway, &pki.root.pem(), host).map(drop),
            Ok(()),
            "{from}"
        );
        let foreign = after(Some("old"))
            .replace("namespace: default", "namespace: other")
            .replace("metadata: {", "metadata: {namespace: other, ")
            .replace("namespace: other, name: portcullis", "name: portcullis");
        gateway.until_applied(|| gateway.write("site.yaml", &foreign));
        assert!(
            verified(&gateway, &pki.root.pem(), host).is_err(),
            "{from}, then {to}"
        );
    }
}

#[test]
fn an_issuer_takes_over_when_a_file_expires() {
    let pki = Pki::new();
    let file = |name, until| {
        let pair = pki
            .first
            .leaf(&[name])
            .valid(now() - 9 * DAY, until)
            .issue();
        pair.certificates_pem() + &pair.key_pem
    };
    let gateway = setup("local-ca: true")
        .manifest(routes(None) + &ingress("a.shop.example", None))
        .named("ingress.pem", &file(HOSTS[0], now() - DAY))
        .named("listener.pem", &file(HOSTS[1], now() + 3))
        .named("all.pem", &file("*.shop.example", now() + 3))
        .start();
    for host in [HOSTS[0], HOSTS[1], "a.shop.example"] {
        let root = || std::fs::read_to_string(gateway.path("state/local-ca/ca.crt"));
        eventually(host, || {
            verified(&gateway, &root().map_err(|error| error.to_string())?, host)
        });
    }
}

#[test]
fn expired_certificate_yields_to_valid_but_not_generated() {
    let pki = Pki::new();
    let expired = |host| {
        pki.first
            .leaf(&[host])
            .valid(now() - 9 * DAY, now() - DAY)
            .issue()
    };
    let file = |pair: PemPair| pair.certificates_pem() + &pair.key_pem;
    let with_secret = |host| secret(host, &expired(host)) + &ingress(host, Some(host));
    let both = listener("refs.example", Some("old}, {name: new"));
    let gateway = setup("")
        .manifest(
            ["a.shop.example", "exact.example", "alone.example"]
                .map(with_secret)
                .concat(),
        )
        .manifest(edge(&[both, listener("c.shop.example", None)]))
        .secret("old", &expired("refs.example"))
        .secret("new", &pki.first.leaf(&["refs.example"]).issue())
        .named("b.pem", &file(expired("b.shop.example")))
        .named("c.pem", &file(expired("c.shop.example")))
        .named(
            "exact.pem",
            &file(pki.first.leaf(&["exact.example"]).issue()),
        )
        .named(
            "all.pem",
            &file(pki.first.leaf(&["*.shop.example"]).issue()),
        )
        .start();
    for host in [
        "a.shop.example",
        "b.shop.example",
        "c.shop.example",
        "exact.example",
        "refs.example",
    ] {
        assert_eq!(
            verified(&gateway, &pki.root.pem(), host).map(drop),
            Ok(()),
            "{host}"
        );
    }
    assert!(
        verified(&gateway, &pki.root.pem(), "alone.example")
            .unwrap_err()
            .contains("expired")
    );
}

#[test]
fn each_name_of_a_wide_listener_is_gated_separately() {
    let pki = Pki::new();
    let names = ["a.shop.example", "b.shop.example", "unused.shop.example"];
    let routes = |hosts: &[&str]| {
        let all = edge(&[listener("*.shop.example", Some("tls"))]);
        let gateway = all.split_once(&format!("{API} HTTPRoute")).unwrap().0;
        format!(
            "{gateway}{API} HTTPRoute\nmetadata: {{name: web}}\n\
             spec: {{parentRefs: [{{name: edge}}], hostnames: {hosts:?}, rules: [{{backendRefs: [{{name: web, port: 80}}]}}]}}\n"
        )
    };
    let [old, without_unused, only_a] =
        [3, 2, 1].map(|count| pki.first.leaf(&names[..count]).issue());
    let gateway = setup("")
        .named("tls.yaml", &secret("tls", &old))
        .manifest(routes(&names[..2]))
        .start();
    let serves =
        |gateway: &_, host, pair| verified(gateway, &pki.root.pem(), host) == Ok(leaf_of(pair));

    gateway.write("tls.yaml", &secret("tls", &without_unused));
    eventually("the renewal", || {
        serves(&gateway, names[0], &without_unused)
    });
    assert_eq!(gateway.reasons(), [""; 0]);
    gateway.write("tls.yaml", &secret("tls", &only_a));
    eventually("the renewal", || serves(&gateway, names[0], &only_a));
    let gateway = through_interruptions(gateway, |gateway, when| {
        assert!(
            verified(gateway, &pki.root.pem(), names[0]) == Ok(leaf_of(&only_a)),
            "{when}"
        );
        assert!(
            verified(gateway, &pki.root.pem(), names[1]) == Ok(leaf_of(&without_unused)),
            "{when}"
        );
    });
    assert!(
        gateway
            .api("diagnostics")
            .to_string()
            .contains("does not cover b.shop.example")
    );
}

#[test]
fn newest_usable_file_for_a_name_is_served() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let issued = |issuer: &Authority, days_ago| {
        issuer
            .leaf(&HOSTS)
            .valid(now() - days_ago * DAY, now() + 30 * DAY)
            .issue()
    };
    let file = |pair: &PemPair| pair.certificates_pem() + &pair.key_pem;
    let renewal = issued(&pki.first, 2);
    let gateway = setup("")
        .manifest(routes(None))
        .named("cert-1.pem", &file(&issued(&pki.first, 60)))
        .start();

    gateway.until_applied(|| gateway.write("cert-2.pem", &file(&renewal)));
    gateway.until_applied(|| gateway.write("cert-3.pem", &file(&issued(&staging, 1))));
    through_interruptions(gateway, |gateway, when| {
        for host in HOSTS {
            assert!(
                verified(gateway, &pki.root.pem(), host) == Ok(leaf_of(&renewal)),
                "{host} {when}"
            );
        }
    });
}

#[test]
fn host_added_during_a_hold_gets_the_held_certificate() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let names = ["*.shop.example"];
    let old = pki.first.leaf(&names).issue();
    let gateway = setup("")
        .named("tls.yaml", &secret("tls", &old))
        .manifest(ingress("a.shop.example", Some("tls")))
        .start();
    gateway
        .until_applied(|| gateway.write("tls.yaml", &secret("tls", &staging.leaf(&names).issue())));

    let added =
        ingress("b.shop.example", Some("tls")) + &edge(&[listener("c.shop.example", Some("tls"))]);
    gateway.until_applied(|| gateway.write("added.yaml", &added));
    through_interruptions(gateway, |gateway, when| {
        for host in ["a.shop.example", "b.shop.example", "c.shop.example"] {
            assert!(
                verified(gateway, &pki.root.pem(), host) == Ok(leaf_of(&old)),
                "{host} {when}"
            );
        }
    });
}
