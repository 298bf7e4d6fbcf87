//! The private key of an order, in PEM.

use portcullis_certs::keys::{self, KeyPairAlgorithm};
use portcullis_settings::choices::AcmeKeyType;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_RSA_SHA256, RsaKeySize};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use zeroize::Zeroizing;

use super::certificate::Confidential;
use super::subject::AcmeSubject;

/// Generates the keys for orders. An RSA key can take seconds, so keys are generated on another
/// thread and one at a time, which leaves the other cores to the workers.
#[derive(Default)]
pub struct OrderKeyGenerator(Mutex<()>);

impl OrderKeyGenerator {
    pub async fn generate(&self, key_type: AcmeKeyType) -> anyhow::Result<Confidential> {
        let generate = move || {
            let rsa = |size| KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, size);
            let key = match key_type {
                AcmeKeyType::EcdsaP256 => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
                AcmeKeyType::EcdsaP384 => KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384),
                AcmeKeyType::Rsa2048 => rsa(RsaKeySize::_2048),
                AcmeKeyType::Rsa3072 => rsa(RsaKeySize::_3072),
                AcmeKeyType::Rsa4096 => rsa(RsaKeySize::_4096),
            };
            key.map(|key| Zeroizing::new(key).serialize_pem())
        };
        let _turn = self.0.lock().await;
        Ok(spawn_blocking(generate).await??.into())
    }
}

/// Selects the key type of an order. `needs_rsa` is set for the spare of an RSA certificate, whose
/// clients may support nothing else.
pub fn select_type(
    configured: Option<AcmeKeyType>,
    previous: Option<&keys::KeyPair>,
    needs_rsa: bool,
) -> AcmeKeyType {
    let previous = previous.and_then(type_of);
    let is_rsa = |it: &AcmeKeyType| !matches!(it, AcmeKeyType::EcdsaP256 | AcmeKeyType::EcdsaP384);
    let mut preferred = configured.into_iter().chain(previous);
    if needs_rsa {
        preferred.find(is_rsa).unwrap_or(AcmeKeyType::Rsa3072)
    } else {
        preferred.next().unwrap_or(AcmeKeyType::EcdsaP384)
    }
}

fn type_of(pair: &keys::KeyPair) -> Option<AcmeKeyType> {
    match (pair.algorithm, pair.rsa_bits()) {
        (KeyPairAlgorithm::EcdsaP256, _) => Some(AcmeKeyType::EcdsaP256),
        (KeyPairAlgorithm::EcdsaP384, _) => Some(AcmeKeyType::EcdsaP384),
        (_, Some(2048)) => Some(AcmeKeyType::Rsa2048),
        (_, Some(3072)) => Some(AcmeKeyType::Rsa3072),
        (_, Some(4096)) => Some(AcmeKeyType::Rsa4096),
        _ => None,
    }
}

pub fn signing_request(subject: &AcmeSubject, key: &str) -> anyhow::Result<Vec<u8>> {
    let mut params = rcgen::CertificateParams::new([subject.to_string()])?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    let key = Zeroizing::new(KeyPair::from_pem(key)?);
    Ok(params.serialize_request(&*key)?.der().to_vec())
}

#[cfg(test)]
mod tests {
    use portcullis_certs::testing::certificates::Authority;

    use super::AcmeKeyType::{EcdsaP256, EcdsaP384, Rsa2048, Rsa3072};
    use super::*;

    #[test]
    fn a_renewal_keeps_its_key_type_unless_one_is_set() {
        let pem = Authority::new("root").leaf(&["a.example"]).issue();
        let p256 = keys::KeyPair::parse(pem.leaf_pem.as_bytes(), pem.key_pem.as_bytes()).unwrap();
        for (configured, previous, needs_rsa, expected) in [
            (None, None, false, EcdsaP384),
            (None, Some(&p256), false, EcdsaP256),
            (Some(EcdsaP384), Some(&p256), false, EcdsaP384),
            (None, Some(&p256), true, Rsa3072),
            (Some(EcdsaP256), None, true, Rsa3072),
            (Some(Rsa2048), None, true, Rsa2048),
        ] {
            assert_eq!(select_type(configured, previous, needs_rsa), expected);
        }
    }
}
