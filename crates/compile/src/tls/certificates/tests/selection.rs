//! The certificate that each `tls` entry of an Ingress selects.

use super::*;

#[test]
fn listed_hosts_take_precedence_over_names_in_certificates() {
    let mut world = World::new("www.foo.test");
    world
        .secret("wild", &pair(1, &["*.foo.test"]))
        .secret("own", &pair(2, &["www.foo.test"]));
    world
        .ingress(
            "i",
            1,
            &[(&["other.foo.test"], "wild"), (&["WWW.foo.test."], "own")],
        )
        .expect(&["02"], &[]);
    world
        .ingress("i", 1, &[(&["other.foo.test"], "wild")])
        .expect(&["01"], &[]);
    world
        .ingress("i", 1, &[(&[], "own"), (&[], "wild")])
        .expect(&["02"], &[]);
    world
        .ingress("i", 1, &[(&["*.foo.test"], "wild")])
        .expect(&["01"], &[]);
    world.ingress("i", 1, &[]).expect(&[], &[]);
}

#[test]
fn unlisted_wildcard_only_adds_key_type() {
    let mut world = World::new("www.foo.test");
    let (exact, wildcard): (&[&str], &[&str]) = (&["www.foo.test"], &["*.foo.test"]);
    world
        .secret("exact", &pair(1, exact))
        .secret("wide", &of_kind(2, KeyPairAlgorithm::Rsa, wildcard));
    world.ingress("i", 1, &[(wildcard, "wide"), (exact, "exact")]);
    world.expect(&["01", "02"], &[]);
    world
        .secret("wide", &pair(3, wildcard))
        .expect(&["01"], &[]);
    world
        .secret("exact", &of_kind(4, KeyPairAlgorithm::Rsa, exact))
        .expect(&["04"], &[]);
}

#[test]
fn wildcard_host_requires_wildcard_certificate() {
    let mut world = World::new("*.foo.test");
    world
        .secret("www", &pair(1, &["www.foo.test"]))
        .secret("wild", &pair(2, &["*.foo.test"]));
    world
        .ingress("i", 1, &[(&["*.foo.test"], "www")])
        .expect(&[], &["HostMismatch"]);
    world
        .ingress("i", 1, &[(&["*.foo.test"], "wild")])
        .expect(&["02"], &[]);
}

#[test]
fn tls_hosts_without_a_rule_are_reported() {
    let automatic = ingress("i", 1, &[], &[(&["www.foo.test"], "")]);
    assert_eq!(
        about_tls(&automatic),
        [("spec.tls[0].hosts[0]".into(), "TlsHostWithoutRule")]
    );
    let tls: &[(&[&str], &str)] = &[(&["a.test", "b.test", "*.foo.test"], "s")];
    let found = about_tls(&ingress("i", 1, &["a.test", "x.foo.test"], tls));
    assert_eq!(
        found,
        [("spec.tls[0].hosts[1]".into(), "TlsHostWithoutRule")]
    );
}

#[test]
fn ingresses_of_other_classes_are_ignored() {
    let mut world = World::new("www.foo.test");
    world
        .secret("s", &pair(1, &["www.foo.test"]))
        .ingress("i", 1, &[(&[], "s")]);
    let gate = RenewalGate::new(
        &world.store,
        &SETTINGS,
        renewal_warnings::RenewalWarnings::new(),
        NOW,
    );
    let host = SniHost {
        ingress: None,
        gate: &gate,
        name: &world.host,
        sets: &[],
        previous: None,
        map: &OTHERS,
    };
    let outcome = host.compile(&mut TlsEntries::default());
    assert!(outcome.certificates.is_none() && outcome.diagnostics.is_empty());
}

#[test]
fn a_host_can_have_one_certificate_for_each_key_algorithm() {
    let mut world = World::new("www.foo.test");
    let names = &["www.foo.test"];
    world
        .secret("rsa", &of_kind(1, KeyPairAlgorithm::Rsa, names))
        .secret("ecdsa", &pair(2, names));
    world.secret("second", &pair(3, names));
    let hosts: &[&str] = &["www.foo.test"];
    world.ingress(
        "i",
        1,
        &[(hosts, "rsa"), (hosts, "ecdsa"), (hosts, "second")],
    );
    world.expect(&["02", "01"], &["HostConflict"]);
    let conflict = world.compile().diagnostics.remove(0);
    assert_eq!(
        (conflict.object.clone(), &*conflict.field),
        (Some(ingress_ref("i")), "spec.tls[2].secretName")
    );
    assert!(
        conflict.message().contains("certificate of Secret a/ecdsa"),
        "{}",
        conflict.message()
    );
    // The same certificate under two names is no conflict.
    let same = pair(2, names);
    world
        .secret("ecdsa", &same)
        .secret("second", &same)
        .expect(&["02", "01"], &[]);

    let served = world.served.as_ref().unwrap();
    let select = |keys| &*served.select(keys).pair.serial;
    let both = ClientKeys::NONE
        .with(KeyPairAlgorithm::Rsa)
        .with(KeyPairAlgorithm::EcdsaP256);
    assert_eq!(select(both), "02");
    assert_eq!(select(ClientKeys::NONE.with(KeyPairAlgorithm::Rsa)), "01");
    assert_eq!(
        select(ClientKeys::NONE.with(KeyPairAlgorithm::Ed25519)),
        "02"
    );
}
