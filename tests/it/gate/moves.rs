//! Hosts that change their source, and the choice among several certificates for one name.

use portcullis::testing::certificates::PemPair;
use portcullis::testing::eventually;
use portcullis_base::clock::now;

use super::sites::{API, Pki, edge, ingress, leaf_of, listener, setup, through_interruptions, verified};
use super::{DAY, has_keys};
use crate::acme::scripted_ca::ScriptedCa;
use crate::manifests::secret;

const HOSTS: [&str; 2] = ["ingress.example", "listener.example"];

fn routes(secret: Option<&str>) -> String {
    ingress(HOSTS[0], secret) + &edge(&[listener(HOSTS[1], secret)])
}

#[test]
fn a_host_keeps_its_certificate_until_the_next_source_has_one() {
    let (pki, ca) = (Pki::new(), ScriptedCa::start());
    ca.state.lock().unwrap().errors = vec![("/new-order", 503, "serverInternal"); 1000];
    let first = pki.first.leaf(&HOSTS).issue();
    let gateway =
        setup(&ca.settings()).secret("first", &first).named("routes.yaml", &routes(Some("first"))).start();

    gateway.until_applied(|| gateway.write("routes.yaml", &routes(None)));
    eventually("an order", || !ca.state.lock().unwrap().replaces.is_empty());
    let gateway = through_interruptions(gateway, |gateway, when| {
        assert!(
            HOSTS.iter().all(|it| verified(gateway, &pki.root.pem(), it) == Ok(leaf_of(&first))),
            "{when}"
        );
    });
    ca.state.lock().unwrap().errors.clear();
    let gateway = gateway.stop_and_start();
    HOSTS.iter().for_each(|host| drop(eventually(host, || verified(&gateway, &ca.root_pem(), host))));

    gateway.apply("secret-grace-period: 0s");
    gateway.until_applied(|| gateway.write("routes.yaml", &routes(Some("later"))));
    let gateway = through_interruptions(gateway, |gateway, when| {
        assert!(HOSTS.iter().all(|it| verified(gateway, &ca.root_pem(), it).is_ok()), "{when}");
    });
    gateway.write("later.yaml", &secret("later", &pki.first.leaf(&HOSTS).issue()));
    HOSTS.iter().for_each(|host| drop(eventually(host, || verified(&gateway, &pki.root.pem(), host))));
    eventually("no key is kept", || !has_keys(&gateway));
}

#[test]
fn a_valid_certificate_beats_an_expired_one_but_the_generated_one_does_not() {
    let pki = Pki::new();
    let expired = |host| pki.first.leaf(&[host]).valid(now() - 9 * DAY, now() - DAY).issue();
    let file = |pair: PemPair| pair.certificates_pem() + &pair.key_pem;
    let with_secret = |host| secret(host, &expired(host)) + &ingress(host, Some(host));
    let both = listener("refs.example", Some("old}, {name: new"));
    let gateway = setup("")
        .manifest(["a.shop.example", "exact.example", "alone.example"].map(with_secret).concat())
        .manifest(edge(&[both, listener("c.shop.example", None)]))
        .secret("old", &expired("refs.example"))
        .secret("new", &pki.first.leaf(&["refs.example"]).issue())
        .named("b.pem", &file(expired("b.shop.example")))
        .named("c.pem", &file(expired("c.shop.example")))
        .named("exact.pem", &file(pki.first.leaf(&["exact.example"]).issue()))
        .named("all.pem", &file(pki.first.leaf(&["*.shop.example"]).issue()))
        .start();
    for host in ["a.shop.example", "b.shop.example", "c.shop.example", "exact.example", "refs.example"] {
        assert_eq!(verified(&gateway, &pki.root.pem(), host).map(drop), Ok(()), "{host}");
    }
    assert!(verified(&gateway, &pki.root.pem(), "alone.example").unwrap_err().contains("expired"));
}

#[test]
fn each_name_of_a_wide_listener_is_judged_alone() {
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
    let [old, without_unused, only_a] = [3, 2, 1].map(|count| pki.first.leaf(&names[..count]).issue());
    let gateway = setup("").named("tls.yaml", &secret("tls", &old)).manifest(routes(&names[..2])).start();
    let serves = |gateway: &_, host, pair| verified(gateway, &pki.root.pem(), host) == Ok(leaf_of(pair));

    gateway.write("tls.yaml", &secret("tls", &without_unused));
    eventually("the renewal", || serves(&gateway, names[0], &without_unused));
    assert_eq!(gateway.reasons(), [""; 0]);
    gateway.write("tls.yaml", &secret("tls", &only_a));
    eventually("the renewal", || serves(&gateway, names[0], &only_a));
    let gateway = through_interruptions(gateway, |gateway, when| {
        assert!(verified(gateway, &pki.root.pem(), names[0]) == Ok(leaf_of(&only_a)), "{when}");
        assert!(verified(gateway, &pki.root.pem(), names[1]) == Ok(leaf_of(&without_unused)), "{when}");
    });
    assert!(gateway.api("diagnostics").to_string().contains("does not cover b.shop.example"));
}
