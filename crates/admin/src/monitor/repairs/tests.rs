use std::sync::Arc;

use portcullis_base::names::kind::Kind;
use portcullis_settings::choices::SourceKind;

use super::*;
use crate::fixtures::{GatewayFixture, object};

const FOLDER: &str = "/srv/site";
const PROXY: &str = "/state/portcullis-running-a1/manifests";
const DEMO: &str = "/tmp/portcullis-demo-a1/manifests";

fn folder(path: &str) -> Settings {
    Settings {
        source: SourceKind::Directory,
        manifests: vec![path.into()],
        ..Settings::default()
    }
}

fn cluster() -> Settings {
    Settings {
        source: SourceKind::Kubernetes,
        configmap: Some(object("edge/settings")),
        ..Settings::default()
    }
}

/// Returns the text and code of the repairs for `host`, which has a `tls` entry.
fn texts(
    settings: Settings,
    host: &str,
    repairs: impl Fn(Repairs<'_>, &HostPattern) -> Vec<Instructions>,
) -> String {
    let mut gateway = GatewayFixture::new(settings);
    gateway.route(host, "/", "shop/web");
    let configuration = Configuration::at_startup(Arc::new(gateway.snapshot));
    let all = repairs(Repairs(&configuration), &HostPattern::parse(host).unwrap());
    all.iter()
        .map(|repair| format!("{}: {}\n", repair.text, repair.code))
        .collect()
}

fn all(repairs: Repairs<'_>, host: &HostPattern) -> Vec<Instructions> {
    let (name, endpoint) = (
        object("shop/web"),
        Endpoint::Address(([192, 0, 2, 1], 80).into()),
    );
    vec![
        repairs.certificate(&name),
        repairs.or_issued(repairs.missing_certificate(&name, false), host),
        repairs.no_certificate(host),
        repairs.not_issued(host),
        repairs.handshakes(host),
        repairs.refused_offers(host),
        repairs.endpoints(&name),
        repairs.backend(&name, &endpoint, None),
        repairs.backend(&name, &endpoint, Some(PortTransport::Udp)),
        repairs.ejected(&name, &endpoint),
        repairs.edit(&ObjectRef::new(Kind::Ingress, &name), "Correct it"),
        repairs.policies(),
        repairs.setting("block-cidrs"),
        repairs.responses(host, Some(&name)),
    ]
}

#[test]
fn no_repair_names_a_step_of_another_mode() {
    for (settings, foreign) in [
        (folder(FOLDER), &["kubectl", "portcullis proxy", ":443"][..]),
        (
            Settings {
                local_ca: true,
                ..folder(PROXY)
            },
            &["kubectl", "portcullis serve", "EDITOR"],
        ),
        (
            folder(DEMO),
            &[
                "kubectl",
                "portcullis serve",
                "portcullis proxy",
                "--local-ca",
            ],
        ),
        (
            cluster(),
            &[
                "portcullis serve",
                "portcullis proxy",
                "--local-ca",
                "EDITOR",
                "grep -R",
            ],
        ),
    ] {
        let texts = texts(settings, "a.test", all);
        assert!(
            foreign.iter().all(|words| !texts.contains(words)),
            "{texts}"
        );
    }
}

#[test]
fn a_failed_order_names_the_ports_that_a_ca_connects_to() {
    for (http_port, is_named) in [(8080, true), (80, false)] {
        let settings = Settings {
            acme_email: Some("a@example.com".into()),
            http_port,
            ..folder(FOLDER)
        };
        let text = texts(settings, "shop.org", |it, host| vec![it.not_issued(host)]);
        assert_eq!(
            text.contains("--http-port 80 --https-port 443"),
            is_named,
            "{text}"
        );
    }
}

#[test]
fn a_failed_order_says_that_no_public_ca_certifies_a_lan_name() {
    let advice = |host, directory: Option<&str>| {
        let mut settings = folder(FOLDER);
        settings.acme_email = Some("a@example.com".into());
        if let Some(directory) = directory {
            settings.acme_directory = directory.into();
        }
        texts(settings, host, |it, host| vec![it.not_issued(host)])
    };

    for host in ["nas.lan", "nas.home", "nas.corp", "nas", "web.default.svc"] {
        let text = advice(host, None);
        assert!(text.starts_with("No public CA can certify"), "{text}");
        assert!(
            text.contains(".internal") && !text.contains("port"),
            "{text}"
        );

        let text = advice(host, Some("https://ca.internal/acme"));
        assert!(text.contains("--http-port"), "{text}");
    }
    for host in ["lan.org", "nas.milan"] {
        assert!(advice(host, None).contains("--http-port"), "{host}");
    }
}

#[test]
fn missing_certificate_suggests_a_suitable_issuer() {
    let acme = |settings| Settings {
        acme_email: Some("a@example.com".into()),
        ..settings
    };
    let local = |settings| Settings {
        local_ca: true,
        ..settings
    };
    for (settings, host, expected) in [
        (
            folder(FOLDER),
            "a.localhost",
            "portcullis serve /srv/site --local-ca",
        ),
        (
            folder(FOLDER),
            "a.internal",
            "portcullis serve /srv/site --local-ca",
        ),
        (
            acme(folder(FOLDER)),
            "a.test",
            "portcullis serve /srv/site --local-ca",
        ),
        (
            local(folder(FOLDER)),
            "shop.org",
            "portcullis serve /srv/site --acme-email",
        ),
        (
            local(folder(PROXY)),
            "shop.org",
            "portcullis proxy shop.org TARGET --acme-email",
        ),
        (
            Settings {
                admin_port: 9000,
                ..acme(folder(FOLDER))
            },
            "shop.org",
            "certs --admin 127.0.0.1:9000",
        ),
        (cluster(), "a.test", "secretName: SECRET"),
    ] {
        let text = texts(settings, host, |repairs, host| {
            vec![repairs.no_certificate(host)]
        });
        assert!(text.contains(expected), "{host}: {text}");
    }
}

#[test]
fn names_are_quoted_for_the_shell() {
    assert_eq!(quote("shop-tls"), "shop-tls");
    assert_eq!(quote("a b; $(c)\n'd"), r"'a b; $(c)?'\''d'");
    assert_eq!(quote(""), "''");
}

#[test]
fn a_pod_is_searched_by_all_of_its_addresses() {
    let text = texts(cluster(), "a.example", all);
    assert!(
        text.contains(".status.podIPs[*].ip' | grep -wF 192.0.2.1"),
        "{text}"
    );
}

#[test]
fn only_a_short_name_may_be_a_stopped_container() {
    for (name, expected) in [("wiki", "compose up"), ("wiki.test", "resolv.conf")] {
        let text = texts(folder(PROXY), "a.test", |repairs, _| {
            vec![repairs.name(name)]
        });
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn an_untrusted_provider_needs_its_ca() {
    let owner = ObjectRef::new(Kind::Ingress, &object("shop/web"));
    for path in [FOLDER, PROXY] {
        let text = texts(folder(path), "a.test", |repairs, _| {
            vec![repairs.provider(&owner, "oidc", OutageCause::UnknownCa)]
        });
        assert!(
            text.contains("trust store") && text.contains("oidc-ca-secret"),
            "{text}"
        );
    }
}
