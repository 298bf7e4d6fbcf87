//! Accidents that must not lead to an order for a host with a private certificate.

use super::*;

/// Adds a public host and waits for its certificate. An order for another host would come first.
fn assert_no_other_order(ca: &ScriptedCa, gateway: &Gateway, label: &str) {
    let before = orders(ca);
    let ingress = without_tls(label).tls("null");
    gateway.write(&format!("{label}.yaml"), &ingress.yaml());
    until_answer(gateway, &host(label), "issued", "");
    assert_eq!(orders(ca), before + 1);
}

/// Deletes a Secret or file, and waits until the gateway has noticed.
fn start_grace_period(gateway: &Gateway, path: &str) {
    remove(gateway, path);
    let (name, _) = path.split_once('.').unwrap();
    eventually(path, || {
        let diagnostics = gateway.admin("/api/v1/diagnostics");
        diagnostics.contains(&format!("{name} does not exist"))
    });
}

fn private(company: &Authority, name: &str) -> PemPair {
    company.leaf(&[&host(name)]).issue()
}

#[test]
fn nothing_is_ordered_while_a_private_certificate_is_re_created() {
    let hosts = [
        ("site", "site.pem", "site"),
        ("a.files", "files.pem", "*.files"),
        ("a.secret", "secret.yaml", "*.secret"),
        ("listener", "listener.pem", "listener"),
        ("route", "route.pem", "route"),
    ];
    for spare in [true, false] {
        let (ca, company) = (ScriptedCa::start(), Authority::new("company"));
        let wildcard = Ingress::new("all", "*.secret.example").path("Prefix", "/", "web");
        let listeners = [
            requesting_listener("listener", ", hostname: listener.example"),
            requesting_listener("any", ""),
        ];
        let mut setup = PublicCa::new()
            .scripted(&ca)
            .setting(&format!("acme-spare: {spare}\nsecret-grace-period: 1h"))
            .manifest("kind: Sites\nsites: {site.example: 1, a.files.example: 1}")
            .ingress(&wildcard.tls("secret"))
            .ingress(&without_tls("a.secret").tls("null"))
            .manifest(gateway_with(&listeners) + &route("route", "route.example"));
        for (_, path, name) in hosts {
            setup = setup.named(path, &content(path, &private(&company, name)));
        }
        let gateway = setup.start();

        for (_, path, _) in hosts {
            start_grace_period(&gateway, path);
        }
        assert_no_other_order(&ca, &gateway, "first");
        gateway.restart();
        assert_no_other_order(&ca, &gateway, "second");

        for (label, path, name) in hosts {
            let renewed = private(&company, name);
            gateway.write(path, &content(path, &renewed));
            until_presented(&gateway, &host(label), &renewed);
        }
        assert_eq!(orders(&ca), 2);
    }
}

#[test]
fn a_host_is_ordered_once_its_private_file_has_left_service() {
    let (ca, company) = (ScriptedCa::start(), Authority::new("company"));
    let gateway = PublicCa::new()
        .scripted(&ca)
        .setting("acme-spare: true\nsecret-grace-period: 1s")
        .manifest("kind: Sites\nsites: {site.example: 1}")
        .named("site.pem", &file(&private(&company, "site")))
        .start();
    remove(&gateway, "site.pem");
    until_answer(&gateway, "site.example", "issued", "issued:site.example");
}

#[test]
fn a_name_that_a_private_renewal_has_lost_is_not_ordered() {
    let (ca, company) = (ScriptedCa::start(), Authority::new("company"));
    let both = company.leaf(&["a.example", "b.example"]).issue();
    let gateway = PublicCa::new()
        .scripted(&ca)
        .setting("acme-spare: true")
        .manifest("kind: Sites\nsites: {a.example: 1, b.example: 1}")
        .named("both.pem", &file(&both))
        .start();

    let renewed = private(&company, "a");
    gateway.write("both.pem", &file(&renewed));
    until_presented(&gateway, "a.example", &renewed);
    assert_no_other_order(&ca, &gateway, "public");
    until_presented(&gateway, "b.example", &both);
    assert_eq!(orders(&ca), 1);
}

#[test]
fn nothing_is_ordered_while_the_secret_that_may_cover_a_host_is_missing() {
    let wildcard = Ingress::new("all", "*.corp.example").path("Prefix", "/", "web");
    let (ingress, none) = (wildcard.tls("corp").yaml(), "# no Ingress\n");
    for (setting, manifest) in [
        ("default-ssl-certificate: default/corp", none),
        (
            "default-ssl-certificate: default/corp\nacme-spare: true",
            none,
        ),
        ("", &ingress),
        ("acme-spare: true", &ingress),
    ] {
        let (ca, company) = (ScriptedCa::start(), Authority::new("company"));
        let gateway = PublicCa::new()
            .scripted(&ca)
            .setting(&format!("secret-grace-period: 0\n{setting}"))
            .manifest(manifest)
            .ingress(&without_tls("a.corp").tls("null"))
            .ingress(&without_tls("b.corp").tls("null"))
            .named("corp.yaml", &secret("corp", &private(&company, "*.corp")))
            .start();

        remove(&gateway, "corp.yaml");
        let reason = "Secret default/corp has no certificate, so the host may be private";
        until_answer(&gateway, "a.corp.example", "impossible", reason);
        let gateway = gateway.stop_and_start();
        until_answer(&gateway, "a.corp.example", "impossible", reason);

        // The operator knows that this host is public.
        let output = renew(&gateway, "b.corp.example");
        assert!(output.status.success(), "{output:?}");
        ca.wait_until_served(&gateway, "b.corp.example", 0);

        let renewed = private(&company, "*.corp");
        gateway.write("corp.yaml", &secret("corp", &renewed));
        until_presented(&gateway, "a.corp.example", &renewed);
        assert_eq!(orders(&ca), 1);
    }
}

#[test]
fn nothing_is_ordered_while_a_file_that_may_cover_a_host_is_unusable() {
    let company = Authority::new("company");
    let (pair, other) = (private(&company, "site"), private(&company, "site"));
    let (chain, key) = (pair.certificates_pem(), pair.key_pem.as_str());
    let other_chain = other.certificates_pem();
    let cases: [&[(&str, &str)]; 8] = [
        &[("site.crt", &chain[..300]), ("site.key", key)],
        &[("site.crt", &other_chain), ("site.key", key)],
        &[("site.crt", &chain)],
        &[("site.key", key)],
        &[("site.pem", &chain[..300])],
        &[("site.pem", &chain)],
        &[("site.pem", key)],
        &[("site.pem", "")],
    ];

    for (files, spare) in cases.into_iter().zip([false, true].into_iter().cycle()) {
        let ca = ScriptedCa::start();
        let mut setup = PublicCa::new()
            .scripted(&ca)
            .setting(&format!("acme-spare: {spare}"))
            .manifest("kind: Sites\nsites: {site.example: 1}");
        for (path, text) in files {
            setup = setup.named(path, text);
        }
        let gateway = setup.start();

        let (path, _) = files[0];
        let reason = format!("{path} is unusable, so the host may be private");
        until_answer(&gateway, "site.example", "impossible", &reason);

        if path == "site.pem" {
            gateway.write(path, &file(&pair));
        } else {
            gateway.write("site.crt", &chain);
            gateway.write("site.key", key);
        }
        until_presented(&gateway, "site.example", &pair);
        assert_no_other_order(&ca, &gateway, "public");
        assert_eq!(orders(&ca), 1, "{files:?}");
    }
}

#[test]
fn only_files_that_may_cover_a_host_delay_its_order() {
    let (ca, company) = (ScriptedCa::start(), Authority::new("company"));
    let parameters = "-----BEGIN DH PARAMETERS-----\nMAA=\n-----END DH PARAMETERS-----\n";
    let gateway = PublicCa::new()
        .scripted(&ca)
        .setting("acme-spare: true")
        .manifest("kind: Sites\nsites: {site.example: 1, a.corp.example: 1}")
        .named("dhparam.pem", parameters)
        .named("api.key", "a token\n")
        .named("clients.crt", &company.pem())
        .named("corp.crt", &private(&company, "*.corp").certificates_pem())
        .named("empty.pem", "")
        .start();
    until_answer(&gateway, "site.example", "impossible", "empty.pem");

    remove(&gateway, "empty.pem");
    until_answer(&gateway, "site.example", "issued", "");
    until_answer(&gateway, "a.corp.example", "impossible", "corp.crt");
    assert_eq!(orders(&ca), 1);
}

#[test]
fn a_host_that_arrives_with_half_of_its_pair_is_not_ordered() {
    let (ca, company) = (ScriptedCa::start(), Authority::new("company"));
    let setup = PublicCa::new().scripted(&ca);
    let gateway = setup.setting("acme-spare: true").start();

    gateway.write("site.crt", &private(&company, "site").certificates_pem());
    gateway.write("site.yaml", "kind: Sites\nsites: {site.example: 1}");
    until_answer(&gateway, "site.example", "impossible", "site.crt");
    assert_no_other_order(&ca, &gateway, "public");
    assert_eq!(orders(&ca), 1);
}

#[test]
fn a_public_wildcard_makes_no_spare_due_for_a_host_with_an_unusable_file() {
    let (ca, public) = (ScriptedCa::start(), PublicCa::new());
    let own = private(&Authority::new("company"), "a.wide");
    let gateway = public
        .scripted(&ca)
        .setting("acme-spare: true")
        .manifest("kind: Sites\nsites: {a.wide.example: 1, b.wide.example: 1}")
        .named("wide.pem", &file(&public.overdue("*.wide.example")))
        .named("own.crt", &own.certificates_pem())
        .start();

    problem(&gateway, "b.wide.example", "RenewalMissed");
    let problem = problem(&gateway, "a.wide.example", "CertificateNotIssued").to_string();
    assert!(problem.contains("own.crt is unusable"), "{problem}");
    assert_eq!(orders(&ca), 1);
}

#[test]
fn a_damaged_renewal_of_a_public_wildcard_does_not_prevent_its_spares() {
    let (ca, public) = (ScriptedCa::start(), PublicCa::new());
    let gateway = public
        .scripted(&ca)
        .manifest("kind: Sites\nsites: {a.wide.example: 1}")
        .setting("acme-spare: true")
        .named("wide.pem", &file(&public.overdue("*.wide.example")))
        .start();
    gateway.write("wide.pem", "");
    eventually("the damage", || {
        gateway.reasons().contains(&"UnusedFile".to_owned())
    });

    gateway.write("b.yaml", &without_tls("b.wide").yaml());
    eventually("both spares", || orders(&ca) == 2);
}

#[test]
fn a_deleted_stand_in_makes_no_spare_due() {
    let (ca, public) = (ScriptedCa::start(), PublicCa::new());
    let wildcard = Ingress::new("all", "*.secret.example").path("Prefix", "/", "web");
    let references = "[{name: missing}, {name: wide}]";
    let wide = listener("wide", "*.wide.example").replace("[{name: wide}]", references);
    let mut setup = public
        .scripted(&ca)
        .setting("acme-spare: true\nsecret-grace-period: 1h")
        .ingress(&wildcard.tls("secret"))
        .ingress(&ingress("a.files"))
        .ingress(&ingress("a.secret"))
        .manifest(gateway_with(&[wide]) + &route("wide", "a.wide.example"));
    let wildcards = [
        ("files.pem", "*.files"),
        ("secret.yaml", "*.secret"),
        ("wide.yaml", "*.wide"),
    ];
    for (path, name) in wildcards {
        setup = setup.named(path, &content(path, &public.renewed(&host(name))));
    }
    let gateway = setup.start();

    for (path, _) in wildcards {
        start_grace_period(&gateway, path);
    }
    assert_no_other_order(&ca, &gateway, "public");
    gateway.restart();
    assert_no_other_order(&ca, &gateway, "second");
    assert_eq!(orders(&ca), 2);
}
