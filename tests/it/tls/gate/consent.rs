//! An operator accepts an issuer once, by its key and for one owner.

use std::process::{Command, Stdio};
use std::{fs, str};

use portcullis_base::clock::now;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::sites::{Pki, SOURCES, Source, leaf_of, verified, with_all_sources};
use super::{DAY, assert_serves, messages, until_held, until_served};
use crate::fixtures::gateway::Gateway;
use crate::fixtures::manifests::secret;

/// Returns the key of `ca`, computed with the command from the manual.
pub(super) fn key_of(ca: &Authority) -> String {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("ca.crt"), ca.pem()).unwrap();
    let command = "openssl x509 -in ca.crt -pubkey -noout | openssl pkey -pubin -outform der | \
                   openssl dgst -sha256 -r";
    let output = Command::new("sh")
        .args(["-c", command])
        .current_dir(&folder)
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    str::from_utf8(&output.stdout).unwrap()[..64].to_owned()
}

fn renew(gateway: &Gateway, renewal: impl Fn(&str) -> PemPair) -> [PemPair; 5] {
    let pairs = SOURCES.map(|source| renewal(&source.host()));
    for (source, pair) in SOURCES.iter().zip(&pairs) {
        source.write(&gateway.folder, pair);
    }
    pairs
}

fn with_public_certificates(public: &Pki) -> (Gateway, [PemPair; 5]) {
    let old = SOURCES.map(|source| public.first.leaf(&[&source.host()]).issue());
    let setup = with_all_sources(&old, "").trusting(&public.root.pem());
    (setup.start(), old)
}

#[test]
fn accepted_issuer_covers_renewals_but_not_other_flaws() {
    let (public, company) = (Pki::new(), Pki::new());
    let (gateway, old) = with_public_certificates(&public);
    let key = key_of(&company.first);

    let first = renew(&gateway, |host| company.first.leaf(&[host]).issue());
    until_held(&gateway, "PublicTrustLost");
    assert!(
        messages(&gateway, "error")
            .iter()
            .all(|it| it.contains(&key))
    );

    // Neither another namespace nor a CA with the same name counts.
    let same_name = key_of(&Pki::new().first);
    gateway.apply(&format!(
        "accept-issuers: [other/{key}, default/{same_name}]"
    ));
    assert_serves(&gateway, &public, &old, "for another owner");

    gateway.apply(&format!("accept-issuers: [default/{key}]"));
    until_served(&gateway, &company.root, &first);
    eventually("no problem", || gateway.reasons().is_empty());

    renew(&gateway, |host| {
        let leaf = company.first.leaf(&[host]);
        leaf.valid(now() - 9 * DAY, now() - DAY).issue()
    });
    until_held(&gateway, "CandidateExpired");
    assert_serves(&gateway, &company, &first, "after an expired renewal");
}

#[test]
fn key_without_a_namespace_covers_operator_certificates() {
    let (public, company) = (Pki::new(), Pki::new());
    let (gateway, _) = with_public_certificates(&public);
    renew(&gateway, |host| company.first.leaf(&[host]).issue());
    until_held(&gateway, "PublicTrustLost");

    gateway.apply(&format!("accept-issuers: [{}]", key_of(&company.first)));
    for source in SOURCES {
        let is_common = matches!(source, Source::File | Source::Default);
        let root = if is_common {
            &company.root
        } else {
            &public.root
        };
        eventually(&source.host(), || {
            verified(&gateway, &root.pem(), &source.host())
        });
    }
}

#[test]
fn staging_site_needs_one_annotation_for_all_renewals() {
    let public = Pki::new();
    let staging = Authority::new("(STAGING) root");
    let issuing = staging.intermediate("(STAGING) issuing");
    let (gateway, _) = with_public_certificates(&public);
    let host = Source::Ingress.host();
    let annotated = format!(
        "namespace: default, annotations: {{portcullis.dev/accept-issuer: '{}'}}",
        key_of(&issuing)
    );
    let write = |pair: &PemPair| {
        let manifest = secret("ingress", pair).replace("namespace: default", &annotated);
        gateway.until_applied(|| gateway.write("ingress.yaml", &manifest));
    };

    // Anyone can put the accepted CA into a chain that it has not signed.
    let stranger = Authority::new("(STAGING) root").intermediate("(STAGING) issuing");
    write(&PemPair {
        chain_pem: issuing.chain_pem().to_owned(),
        ..stranger.leaf(&[&host]).issue()
    });
    assert_eq!(
        verified(&gateway, &public.root.pem(), &host).map(drop),
        Ok(())
    );

    for _ in 0..2 {
        let pair = issuing.leaf(&[&host]).issue();
        write(&pair);
        assert_eq!(
            verified(&gateway, &staging.pem(), &host),
            Ok(leaf_of(&pair))
        );
        assert_eq!(gateway.reasons(), [""; 0]);
    }
}
