//! Each message about a hold says how to end it, and none suggests releasing a certificate that no
//! client accepts.

use portcullis_base::clock::now;
use portcullis_testing::certificates::{Authority, PemPair};

use super::sites::{Pki, SOURCES, edge, ingress, listener, setup};
use super::{DAY, messages, renewed, until_held};
use crate::fixtures::manifests::secret;

/// A function that issues a host's next certificate.
type Renewal<'a> = &'a dyn Fn(&str) -> PemPair;

#[test]
fn acceptance_is_only_offered_for_usable_certificates() {
    let (pki, staging) = (Pki::new(), Authority::new("(STAGING) root"));
    let expired = |host: &str| {
        pki.first
            .leaf(&[host])
            .valid(now() - 9 * DAY, now() - DAY)
            .issue()
    };
    let cases: [(&str, Renewal<'_>, usize); 4] = [
        (
            "StagingCertificate",
            &|host| staging.leaf(&[host]).issue(),
            SOURCES.len(),
        ),
        ("CandidateExpired", &expired, 0),
        (
            "Precertificate",
            &|host| pki.first.leaf(&[host]).precertificate().issue(),
            0,
        ),
        (
            "IntermediateMissing",
            &|host| pki.second.leaf(&[host]).logged().issue().without_chain(),
            0,
        ),
    ];

    for (reason, renewal, acceptable) in cases {
        let (gateway, ..) = renewed(&pki, "", renewal);
        until_held(&gateway, reason);
        let all = messages(&gateway, "error");
        let count = |words| all.iter().filter(|message| message.contains(words)).count();
        assert_eq!(count("replace it"), SOURCES.len() - 1, "{all:#?}");
        assert_eq!(count("replace the file"), 1, "{all:#?}");
        assert_eq!(count("accept it"), acceptable, "{all:#?}");
        assert_eq!(
            count("setting accept-certificates"),
            acceptable.min(1),
            "{all:#?}"
        );
    }
}

#[test]
fn cert_manager_secret_is_fixed_through_its_certificate() {
    let pki = Pki::new();
    let hosts = ["ingress.example", "listener.example"];
    let good = pki.first.leaf(&hosts).issue();
    let owned = |pair: &PemPair| {
        let annotation =
            "namespace: default, annotations: {cert-manager.io/certificate-name: shop}";
        secret("tls", pair).replace("namespace: default", annotation)
    };
    let gateway = setup("")
        .named("tls.yaml", &owned(&good))
        .manifest(ingress(hosts[0], Some("tls")) + &edge(&[listener(hosts[1], Some("tls"))]))
        .start();

    let other_key = pki.first.leaf(&hosts).issue().key_pem;
    for bad in [
        Authority::new("(STAGING) root").leaf(&hosts).issue(),
        pki.first.leaf(&["other.example"]).issue(),
        PemPair {
            key_pem: other_key,
            ..good.clone()
        },
    ] {
        gateway.until_applied(|| gateway.write("tls.yaml", &owned(&bad)));
        let mut holds = messages(&gateway, "error");
        holds.retain(|message| message.contains("stays in use"));
        assert_eq!(holds.len(), hosts.len(), "{holds:#?}");
        assert!(
            holds
                .iter()
                .all(|message| message.contains("correct Certificate default/shop")),
            "{holds:#?}"
        );

        let problems = gateway.api("problems").to_string();
        assert!(
            problems.contains("cmctl -n default renew shop"),
            "{problems}"
        );
        gateway.until_applied(|| gateway.write("tls.yaml", &owned(&good)));
    }
}
