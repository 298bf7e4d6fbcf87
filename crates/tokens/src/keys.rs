//! The public keys of an issuer (RFC 7517), and signatures (RFC 7518, RFC 8037).

use std::ops::RangeInclusive;

use aws_lc_rs::signature::{self as aws, RsaPublicKeyComponents, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Usable keys in one set.
pub const MAX_KEYS: usize = 256;
/// Bytes of an RSA modulus: 2,048 to 8,192 bits.
const MODULUS_SIZES: RangeInclusive<usize> = 256..=1024;

/// There is no HMAC and no `none`, so a token cannot have a public key used as a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    Es512,
    /// RFC 9864 renames it.
    #[serde(rename = "EdDSA", alias = "Ed25519")]
    EdDsa,
}

enum Scheme {
    Rsa(&'static aws::RsaParameters),
    Curve(&'static dyn aws::VerificationAlgorithm),
}

impl Algorithm {
    pub(crate) fn named(name: &Value) -> Option<Self> {
        Self::deserialize(name).ok().filter(|_| name.is_string())
    }

    fn scheme(self) -> Scheme {
        match self {
            Self::Rs256 => Scheme::Rsa(&aws::RSA_PKCS1_2048_8192_SHA256),
            Self::Rs384 => Scheme::Rsa(&aws::RSA_PKCS1_2048_8192_SHA384),
            Self::Rs512 => Scheme::Rsa(&aws::RSA_PKCS1_2048_8192_SHA512),
            Self::Ps256 => Scheme::Rsa(&aws::RSA_PSS_2048_8192_SHA256),
            Self::Ps384 => Scheme::Rsa(&aws::RSA_PSS_2048_8192_SHA384),
            Self::Ps512 => Scheme::Rsa(&aws::RSA_PSS_2048_8192_SHA512),
            Self::Es256 => Scheme::Curve(&aws::ECDSA_P256_SHA256_FIXED),
            Self::Es384 => Scheme::Curve(&aws::ECDSA_P384_SHA384_FIXED),
            Self::Es512 => Scheme::Curve(&aws::ECDSA_P521_SHA512_FIXED),
            Self::EdDsa => Scheme::Curve(&aws::ED25519),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    #[error("not a JSON Web Key Set")]
    Malformed,
    #[error(
        "no usable signature key: expected RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519"
    )]
    NoUsableKey,
    #[error("more than {MAX_KEYS} keys")]
    TooManyKeys,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Box<[Key]>);

impl KeySet {
    /// Ignores unsupported keys and those for encryption; at least one key must remain.
    pub fn from_json(document: &[u8]) -> Result<Self, KeySetError> {
        let document: Value =
            serde_json::from_slice(document).map_err(|_| KeySetError::Malformed)?;
        let listed = document
            .get("keys")
            .and_then(Value::as_array)
            .ok_or(KeySetError::Malformed)?;
        let keys: Box<[Key]> = listed.iter().filter_map(Key::from_json).collect();
        match keys.len() {
            0 => Err(KeySetError::NoUsableKey),
            1..=MAX_KEYS => Ok(Self(keys)),
            _ => Err(KeySetError::TooManyKeys),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The usable keys, without certificates and other members.
    pub fn to_json(&self) -> String {
        json!({"keys": self.0.iter().map(Key::to_json).collect::<Vec<_>>()}).to_string()
    }

    /// The keys that can have made a signature.
    pub(crate) fn matching(
        &self,
        id: Option<&str>,
        algorithm: Algorithm,
    ) -> impl Iterator<Item = &Key> {
        let has_id = move |key: &&Key| {
            id.zip(key.id.as_deref())
                .is_none_or(|(wanted, id)| wanted == id)
        };
        self.0
            .iter()
            .filter(has_id)
            .filter(move |key| key.signs_with(algorithm))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    id: Option<Box<str>>,
    /// An RSA key without it has several.
    algorithm: Option<Algorithm>,
    /// Entra ID publishes the keys of all tenants together, and binds some to one.
    pub issuer: Option<Box<str>>,
    public: PublicKey,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PublicKey {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Point(&'static Curve, Vec<u8>),
}

#[derive(Debug, PartialEq, Eq)]
struct Curve {
    key_type: &'static str,
    name: &'static str,
    algorithm: Algorithm,
    /// Bytes of a coordinate.
    size: usize,
}

static CURVES: [Curve; 4] = [
    Curve {
        key_type: "EC",
        name: "P-256",
        algorithm: Algorithm::Es256,
        size: 32,
    },
    Curve {
        key_type: "EC",
        name: "P-384",
        algorithm: Algorithm::Es384,
        size: 48,
    },
    Curve {
        key_type: "EC",
        name: "P-521",
        algorithm: Algorithm::Es512,
        size: 66,
    },
    Curve {
        key_type: "OKP",
        name: "Ed25519",
        algorithm: Algorithm::EdDsa,
        size: 32,
    },
];

/// First byte of a point with both coordinates (SEC 1, section 2.3.3).
const UNCOMPRESSED: u8 = 4;

impl Key {
    fn from_json(key: &Value) -> Option<Self> {
        let text = |name: &str| key.get(name)?.as_str();
        let bytes = |name: &str| {
            URL_SAFE_NO_PAD
                .decode(text(name)?.trim_end_matches('='))
                .ok()
        };
        let may_verify = |operations: &Value| {
            operations
                .as_array()
                .is_some_and(|it| it.contains(&"verify".into()))
        };
        // The second is that of SPIFFE bundles.
        let signs = |usage: &Value| usage == "sig" || usage == "jwt-svid";
        if !key.get("use").is_none_or(signs) || !key.get("key_ops").is_none_or(may_verify) {
            return None;
        }
        let public = if text("kty")? == "RSA" {
            // Some issuers write the sign byte of a big integer.
            let number = |name| {
                Some(
                    bytes(name)?
                        .into_iter()
                        .skip_while(|byte| *byte == 0)
                        .collect::<Vec<_>>(),
                )
            };
            let modulus = number("n").filter(|it| MODULUS_SIZES.contains(&it.len()))?;
            PublicKey::Rsa {
                modulus,
                exponent: number("e").filter(|it| (1..=8).contains(&it.len()))?,
            }
        } else {
            let curve = CURVES
                .iter()
                .find(|it| (Some(it.key_type), Some(it.name)) == (text("kty"), text("crv")))?;
            let coordinate = |name| bytes(name).filter(|it| it.len() == curve.size);
            let point = match curve.algorithm {
                Algorithm::EdDsa => coordinate("x")?,
                _ => [vec![UNCOMPRESSED], coordinate("x")?, coordinate("y")?].concat(),
            };
            PublicKey::Point(curve, point)
        };
        let algorithm = match key.get("alg").filter(|name| !name.is_null()) {
            Some(name) => Some(Algorithm::named(name)?),
            None => None,
        };
        let key = Self {
            id: text("kid").map(Into::into),
            algorithm,
            issuer: text("issuer").map(Into::into),
            public,
        };
        algorithm
            .is_none_or(|algorithm| key.signs_with(algorithm))
            .then_some(key)
    }

    fn to_json(&self) -> Value {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let id = &self.id;
        let algorithm = self.algorithm;
        let mut key = match &self.public {
            PublicKey::Rsa { modulus, exponent } => {
                json!({"kid": id, "alg": algorithm, "kty": "RSA", "n": text(modulus), "e": text(exponent)})
            }
            PublicKey::Point(
                Curve {
                    key_type,
                    name,
                    size,
                    ..
                },
                point,
            ) => {
                let mut coordinates = point.rchunks_exact(*size).rev().map(text);
                let x = coordinates.next();
                let y = coordinates.next();
                json!({"kid": id, "alg": algorithm, "kty": key_type, "crv": name, "x": x, "y": y})
            }
        };
        self.issuer
            .iter()
            .for_each(|issuer| key["issuer"] = json!(issuer));
        key
    }

    fn signs_with(&self, algorithm: Algorithm) -> bool {
        let is_of_type = match &self.public {
            PublicKey::Rsa { .. } => matches!(algorithm.scheme(), Scheme::Rsa(_)),
            PublicKey::Point(curve, _) => curve.algorithm == algorithm,
        };
        is_of_type && self.algorithm.is_none_or(|own| own == algorithm)
    }

    pub fn has_signed(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        match (&self.public, algorithm.scheme()) {
            (PublicKey::Rsa { modulus, exponent }, Scheme::Rsa(parameters)) => {
                RsaPublicKeyComponents {
                    n: modulus,
                    e: exponent,
                }
                .verify(parameters, message, signature)
                .is_ok()
            }
            (PublicKey::Point(_, point), Scheme::Curve(scheme)) => {
                UnparsedPublicKey::new(scheme, point)
                    .verify(message, signature)
                    .is_ok()
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Signer;

    fn parse(keys: Value) -> Result<KeySet, KeySetError> {
        KeySet::from_json(json!({"keys": keys}).to_string().as_bytes())
    }

    #[test]
    fn keys_that_must_not_verify_signatures_are_ignored() {
        let good = Signer::new("a").jwk();
        let with = |name: &str, value: Value| {
            let mut key = good.clone();
            key[name] = value;
            key
        };
        assert!(Key::from_json(&with("use", json!("jwt-svid"))).is_some());
        for key in [
            with("use", json!("enc")),
            with("use", json!("x509-svid")),
            with("key_ops", json!(["encrypt"])),
            with("alg", json!("ECDH-ES")),
            with("alg", json!("ES384")),
            with("crv", json!("P-384")),
            with("x", json!("AA")),
            json!({"kty": "oct", "k": "AAAA"}),
            json!({"kty": "RSA", "n": URL_SAFE_NO_PAD.encode([255; 128]), "e": "AQAB"}),
            json!(7),
        ] {
            assert_eq!(parse(json!([key])), Err(KeySetError::NoUsableKey), "{key}");
            assert_eq!(parse(json!([key, good])), parse(json!([good])), "{key}");
        }
        assert!(parse(json!([with("key_ops", json!(["verify"]))])).is_ok());
        assert_eq!(parse(json!({})), Err(KeySetError::Malformed));
    }

    #[test]
    fn the_number_of_keys_is_limited() {
        let key = Signer::new("a").jwk();
        assert!(parse(vec![key.clone(); MAX_KEYS].into()).is_ok());
        assert_eq!(
            parse(vec![key; MAX_KEYS + 1].into()),
            Err(KeySetError::TooManyKeys)
        );
    }
}
