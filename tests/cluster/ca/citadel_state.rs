//! The objects that Citadel 1.3.6 left in a cluster. The recording has no private keys, and its
//! certificates expire, so each certificate gets a new key, validity period and signature. All its
//! other bytes are unchanged.

use std::process::Command;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{KeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::prelude::{BASE64_STANDARD, Engine};
use portcullis_testing::openssl::certificate_pem;
use rustls::pki_types::PrivatePkcs1KeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;
use time::OffsetDateTime;
use time::macros::format_description;
use x509_parser::pem::parse_x509_pem;

const RECORDING: &str = include_str!("../../../e2e/mesh/citadel-state.yaml");

pub struct CitadelState {
    /// A `List` in JSON.
    pub objects: String,
    pub root_pem: String,
}

impl CitadelState {
    pub fn load() -> Self {
        let (root, workload, now) = (Key::generate(), Key::generate(), OffsetDateTime::now_utc());
        let mut list: Value = serde_saphyr::from_str(RECORDING).unwrap();
        let mut root_pem = String::new();
        let objects = list["items"].as_array_mut().unwrap().iter_mut();
        for (name, value) in objects
            .filter_map(|object| object.get_mut("data")?.as_object_mut())
            .flatten()
        {
            let pem = match (name.as_str(), value.as_str().unwrap()) {
                (_, "") => continue,
                ("ca-key.pem", _) => root.pem.clone(),
                ("key.pem", _) => workload.pem.clone(),
                ("cert-chain.pem", recorded) => reissue(recorded, &workload, &root, now),
                (_, recorded) => {
                    root_pem = reissue(recorded, &root, &root, now);
                    root_pem.clone()
                }
            };
            *value = BASE64_STANDARD.encode(pem).into();
        }
        Self {
            objects: list.to_string(),
            root_pem,
        }
    }
}

/// An RSA-2048 key in PKCS#1, like Citadel's keys.
struct Key {
    pem: String,
    pair: RsaKeyPair,
}

impl Key {
    fn generate() -> Self {
        let pem = Command::new("openssl")
            .args(["genrsa", "-traditional", "2048"])
            .output()
            .unwrap()
            .stdout;
        let der = PrivatePkcs1KeyDer::from_pem_slice(&pem).unwrap();
        Self {
            pem: String::from_utf8(pem).unwrap(),
            pair: RsaKeyPair::from_der(der.secret_pkcs1_der()).unwrap(),
        }
    }
}

fn reissue(recorded: &str, subject: &Key, issuer: &Key, now: OffsetDateTime) -> String {
    let (_, pem) = parse_x509_pem(recorded.as_bytes()).unwrap();
    let old = pem.parse_x509().unwrap();
    let mut signed = old.tbs_certificate.as_ref().to_vec();
    overwrite(
        &mut signed,
        &old.public_key().subject_public_key.data,
        subject.pair.public_key().as_ref(),
    );
    let utc_time = format_description!("[year repr:last_two][month][day][hour][minute][second]Z");
    let (start, end) = (
        old.validity.not_before.to_datetime(),
        old.validity.not_after.to_datetime(),
    );
    for times in [[end, now + (end - start)], [start, now]] {
        let [from, to] = times.map(|time| time.format(utc_time).unwrap());
        overwrite(&mut signed, from.as_bytes(), to.as_bytes());
    }
    let mut signature = vec![0; issuer.pair.public_modulus_len()];
    issuer
        .pair
        .sign(
            &RSA_PKCS1_SHA256,
            &SystemRandom::new(),
            &signed,
            &mut signature,
        )
        .unwrap();
    let mut der = pem.contents.clone();
    overwrite(&mut der, old.tbs_certificate.as_ref(), &signed);
    overwrite(&mut der, &old.signature_value.data, &signature);
    certificate_pem(&der)
}

fn overwrite(bytes: &mut [u8], from: &[u8], to: &[u8]) {
    let start = bytes
        .windows(from.len())
        .position(|window| window == from)
        .unwrap();
    bytes[start..][..from.len()].copy_from_slice(to);
}
