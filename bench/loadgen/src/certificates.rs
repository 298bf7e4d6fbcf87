//! Certificate chains of a leaf and an intermediate, each leaf with its own key.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

#[derive(serde::Deserialize)]
pub struct Options {
    folder: PathBuf,
    count: usize,
    key: KeyType,
    /// Further certificates for the first host, from the same CA.
    renewals: usize,
}

#[derive(serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum KeyType {
    P256,
    P384,
    Rsa,
}

pub fn hostname(index: usize) -> String {
    format!("h{index:05}.bench.test")
}

/// Writes `HOST.crt` (the chain), `HOST.key` and `HOST.pem` (both) for each host, and the same
/// files in `renewals/N` for each renewal. `root.crt` verifies them all.
pub fn generate(options: &Options) -> Result<()> {
    let algorithm = match options.key {
        KeyType::P256 => &rcgen::PKCS_ECDSA_P256_SHA256,
        KeyType::P384 => &rcgen::PKCS_ECDSA_P384_SHA384,
        KeyType::Rsa => &rcgen::PKCS_RSA_SHA256,
    };
    let root =
        CertifiedIssuer::self_signed(authority("Bench Root"), KeyPair::generate_for(algorithm)?)?;
    let (params, key) = (
        authority("Bench Intermediate"),
        KeyPair::generate_for(algorithm)?,
    );
    let intermediate = params.signed_by(&key, &root)?.pem();
    let issuer = Issuer::new(params, key);

    let hosts = (0..options.count).map(|index| (options.folder.clone(), hostname(index)));
    let renewals = (0..options.renewals).map(|index| {
        let folder = options.folder.join(format!("renewals/{index}"));
        (folder, hostname(0))
    });
    for (folder, host) in hosts.chain(renewals) {
        fs::create_dir_all(&folder)?;
        let key = KeyPair::generate_for(algorithm)?;
        let chain = leaf(&host)?.signed_by(&key, &issuer)?.pem() + &intermediate;
        let key = key.serialize_pem();
        for (extension, text) in [
            ("pem", format!("{chain}{key}")),
            ("crt", chain),
            ("key", key),
        ] {
            fs::write(folder.join(format!("{host}.{extension}")), text)?;
        }
    }
    Ok(fs::write(options.folder.join("root.crt"), root.pem())?)
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn leaf(host: &str) -> Result<CertificateParams> {
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, host);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ServerAuth, ClientAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}
