//! Secrets that change, or have problems.

use super::*;

#[test]
fn secrets_can_be_created_before_or_after_the_ingress() {
    let mut world = World::new("www.foo.test");
    world
        .ingress("i", 1, &[(&["www.foo.test"], "late")])
        .expect(&[], &["SecretNotFound"]);
    world
        .secret("late", &pair(1, &["www.foo.test"]))
        .expect(&["01"], &[]);

    let mut world = World::new("www.foo.test");
    world.secret("right", &pair(1, &["www.foo.test"]));
    world
        .ingress("i", 1, &[(&["www.foo.test"], "wrong")])
        .expect(&[], &["SecretNotFound"]);
    world
        .ingress("i", 1, &[(&["www.foo.test"], "right")])
        .expect(&["01"], &[]);
}

#[test]
fn an_invalid_secret_name_keeps_the_last_good_certificate() {
    let mut world = World::new("www.foo.test");
    let hosts: &[&str] = &["www.foo.test"];
    world
        .ingress("i", 1, &[(hosts, UNUSABLE)])
        .expect(&[], &["SecretNotFound"]);
    for entry_hosts in [hosts, &[], &["other.test"]] {
        world
            .secret("s", &pair(1, hosts))
            .ingress("i", 1, &[(entry_hosts, "s")])
            .expect(&["01"], &[]);
        world
            .ingress("i", 1, &[(entry_hosts, UNUSABLE)])
            .expect(&["01"], &["SecretNotFound"]);
        let diagnostic = world.compile().diagnostics.remove(0);
        assert_eq!(
            (diagnostic.severity, &*diagnostic.field),
            (Severity::Error, "spec.tls[0].secretName")
        );
        assert!(
            diagnostic.message().contains("stays in use (valid until 2"),
            "{diagnostic}"
        );
        world.after(GRACE * 2).expect(&["01"], &["SecretNotFound"]);
    }
    world
        .secret("t", &pair(2, hosts))
        .ingress("i", 1, &[(hosts, "t")])
        .expect(&["02"], &[]);
    world
        .ingress("i", 1, &[(hosts, "")])
        .expect(&["02"], &["AwaitingCertificate"]);
    world.delete(Kind::Secret, "t").outcome();
    world.after(GRACE).expect(&[], &[]);
}

#[test]
fn equal_certificates_keep_their_arc() {
    let mut world = World::new("www.foo.test");
    let pem = AUTHORITY
        .leaf(&["www.foo.test"])
        .valid(NOW - DAY, NOW + 60 * DAY)
        .issue();
    world
        .secret("s", &Arc::new(pem.parse()))
        .ingress("i", 1, &[(&[], "s")]);
    let before = world.compile().certificates.unwrap();
    let after = world
        .secret("s", &Arc::new(pem.parse()))
        .compile()
        .certificates
        .unwrap();
    assert!(Arc::ptr_eq(&before, &after));
}

#[test]
fn the_validity_of_the_whole_chain_counts() {
    let root = Authority::new("root");
    let of = |intermediate: &Authority, serial| {
        let leaf = intermediate.leaf(&["www.foo.test"]).serial(serial);
        leaf.valid(NOW - DAY, NOW + 60 * DAY).issue()
    };
    let good = root.intermediate_valid("good", NOW - 2 * DAY, NOW + 70 * DAY);
    let expired = root.intermediate_valid("expired", NOW - 2 * DAY, NOW - DAY);
    let early = root.intermediate_valid("early", NOW + DAY, NOW + 70 * DAY);
    let brief = root.intermediate_valid("brief", NOW - DAY, NOW + 5 * DAY);

    let mut world = World::new("www.foo.test");
    world.ingress("i", 1, &[(&["www.foo.test"], "s")]);
    world
        .secret("s", &Arc::new(of(&good, 1).parse()))
        .expect(&["01"], &[]);
    world
        .secret("s", &Arc::new(of(&expired, 2).parse()))
        .expect(&["01"], &["CandidateExpired"]);
    world
        .secret("s", &Arc::new(of(&early, 3).parse()))
        .expect(&["01"], &["CandidateNotYetValid"]);
    world.after(DAY).expect(&["03"], &[]);
    world.after(-DAY);
    world
        .secret("s", &Arc::new(of(&brief, 4).parse()))
        .expect(&["04"], &["CertificateExpiring"]);

    // A root that clients know may be signed by one that has expired.
    let cross_signed = root.intermediate_valid("new root", NOW - 2 * DAY, NOW - DAY);
    let below = cross_signed.intermediate_valid("below", NOW - DAY, NOW + 70 * DAY);
    world
        .secret("s", &Arc::new(of(&below, 5).parse()))
        .expect(&["04"], &["CertificateExpiring", "InvalidChain"]);
    // The clients of the previous chain know only the old root, but a first chain has no such clients.
    world.served = None;
    world.expect(&["05"], &[]);

    // This Secret has only the leaf, whose issuer was in the previous chain.
    let alone = PemPair {
        chain_pem: String::new(),
        ..of(&below, 6)
    };
    world
        .secret("s", &Arc::new(alone.parse()))
        .expect(&["06"], &[]);
    assert!(
        world
            .served
            .as_ref()
            .unwrap()
            .first()
            .certificate
            .pair
            .issuer()
            == Some(&below.der())
    );
    // If no earlier chain had the issuer, clients may trust it directly.
    let direct = Arc::new(of(&root, 7).parse());
    world.secret("s", &direct).expect(&["07"], &[]);
}

#[test]
fn problems_of_secrets_are_reported() {
    let mut world = World::new("");
    let diagnostic = |world: &World, name: &str| {
        let diagnostics = world.store.secret(&named(name)).unwrap().diagnostics();
        diagnostics
            .into_iter()
            .map(|f| (f.severity, f.field, f.reason.as_str()))
            .collect::<Vec<_>>()
    };
    world.broken("s");
    assert_eq!(
        diagnostic(&world, "s"),
        [(Severity::Error, "data.tls.key".into(), "KeyMismatch")]
    );
    world.secret("s", &pair(1, &["a.test", "b*.a.test"]));
    assert_eq!(
        diagnostic(&world, "s"),
        [(Severity::Warning, "data.tls.crt".into(), "NamesIgnored")]
    );
    world.any_secret("s", SecretOrigin::Object, None);
    assert_eq!(diagnostic(&world, "s"), []);
}
