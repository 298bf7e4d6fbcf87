//! An issuer's public keys (RFC 7517), and signature verification (RFC 7518, RFC 8037).

use std::ops::RangeInclusive;

use aws_lc_rs::signature::{self as aws, ParsedPublicKey, RsaPublicKeyComponents};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The most usable keys in one set.
pub const MAX_KEYS: usize = 256;
/// The allowed sizes of an RSA modulus, in bytes: 2,048 to 8,192 bits.
const MODULUS_SIZES: RangeInclusive<usize> = 256..=1024;
/// The allowed sizes of an RSA exponent, in bytes.
const EXPONENT_SIZES: RangeInclusive<usize> = 1..=8;

/// A supported value of `alg`.
///
/// HMAC and `none` are not supported, so a token cannot trick the verifier into using a public key
/// as a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum JwsAlgorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    Es512,
    /// RFC 9864 renames this algorithm to `Ed25519`.
    #[serde(rename = "EdDSA", alias = "Ed25519")]
    EdDsa,
}

enum VerificationScheme {
    Rsa(&'static aws::RsaParameters),
    Curve(&'static dyn aws::VerificationAlgorithm),
}

impl JwsAlgorithm {
    pub(crate) fn named(name: &Value) -> Option<Self> {
        // serde would also read a variant from an object, such as `{"RS256": null}`.
        if !name.is_string() {
            return None;
        }
        Self::deserialize(name).ok()
    }

    fn scheme(self) -> VerificationScheme {
        match self {
            Self::Rs256 => VerificationScheme::Rsa(&aws::RSA_PKCS1_2048_8192_SHA256),
            Self::Rs384 => VerificationScheme::Rsa(&aws::RSA_PKCS1_2048_8192_SHA384),
            Self::Rs512 => VerificationScheme::Rsa(&aws::RSA_PKCS1_2048_8192_SHA512),
            Self::Ps256 => VerificationScheme::Rsa(&aws::RSA_PSS_2048_8192_SHA256),
            Self::Ps384 => VerificationScheme::Rsa(&aws::RSA_PSS_2048_8192_SHA384),
            Self::Ps512 => VerificationScheme::Rsa(&aws::RSA_PSS_2048_8192_SHA512),
            Self::Es256 => VerificationScheme::Curve(&aws::ECDSA_P256_SHA256_FIXED),
            Self::Es384 => VerificationScheme::Curve(&aws::ECDSA_P384_SHA384_FIXED),
            Self::Es512 => VerificationScheme::Curve(&aws::ECDSA_P521_SHA512_FIXED),
            Self::EdDsa => VerificationScheme::Curve(&aws::ED25519),
        }
    }
}

/// Why a JSON Web Key Set was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    #[error("not a JSON Web Key Set")]
    Malformed,
    #[error(
        "no usable signature key: expected RSA with 2048 to 8192 bits, P-256, P-384, P-521 or \
         Ed25519"
    )]
    NoUsableKey,
    #[error("more than {MAX_KEYS} keys")]
    TooManyKeys,
}

/// The keys that verify one issuer's tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Box<[Jwk]>);

impl KeySet {
    /// Parses a JWKS. Unsupported keys and encryption keys are ignored, but at least one key must
    /// remain.
    pub fn from_json(document: &[u8]) -> Result<Self, KeySetError> {
        let document = portcullis_base::text::decode_secret(document);
        let document: Value =
            serde_json::from_slice(&document).map_err(|_| KeySetError::Malformed)?;
        let listed = document
            .get("keys")
            .and_then(Value::as_array)
            .ok_or(KeySetError::Malformed)?;

        let keys: Box<[Jwk]> = listed.iter().filter_map(Jwk::from_json).collect();
        match keys.len() {
            0 => Err(KeySetError::NoUsableKey),
            1..=MAX_KEYS => Ok(Self(keys)),
            _ => Err(KeySetError::TooManyKeys),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Serializes the usable keys, without certificates and other members.
    pub fn to_json(&self) -> String {
        json!({"keys": self.0.iter().map(Jwk::to_json).collect::<Vec<_>>()}).to_string()
    }

    /// Returns the keys that could have made a signature with this key ID and algorithm.
    pub(crate) fn matching(
        &self,
        id: Option<&str>,
        algorithm: JwsAlgorithm,
    ) -> impl Iterator<Item = &Jwk> {
        let has_id = move |key: &&Jwk| match (id, key.id.as_deref()) {
            (Some(wanted), Some(own)) => wanted == own,
            // Key IDs are optional, both in a token and in a key.
            _ => true,
        };
        self.0
            .iter()
            .filter(has_id)
            .filter(move |key| key.signs_with(algorithm))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Jwk {
    id: Option<Box<str>>,
    /// The `alg` member. Without it, an RSA key works with all RSA algorithms.
    algorithm: Option<JwsAlgorithm>,
    /// The `issuer` member. Entra ID publishes the keys of all tenants together, and restricts some
    /// keys to one tenant.
    pub issuer: Option<Box<str>>,
    public: KeyMaterial,
    /// The key for its usual algorithm. Parsing it for each token would add up to 15 % to the check.
    parsed: Option<ParsedKey>,
}

#[derive(Clone, Debug)]
struct ParsedKey(JwsAlgorithm, ParsedPublicKey);

impl PartialEq for ParsedKey {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 && self.1.as_ref() == other.1.as_ref()
    }
}

impl Eq for ParsedKey {}

#[derive(Clone, Debug, PartialEq, Eq)]
enum KeyMaterial {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Point(&'static Curve, Vec<u8>),
}

#[derive(Debug, PartialEq, Eq)]
struct Curve {
    key_type: &'static str,
    name: &'static str,
    algorithm: JwsAlgorithm,
    /// The size of a coordinate, in bytes.
    size: usize,
}

static CURVES: [Curve; 4] = [
    Curve {
        key_type: "EC",
        name: "P-256",
        algorithm: JwsAlgorithm::Es256,
        size: 32,
    },
    Curve {
        key_type: "EC",
        name: "P-384",
        algorithm: JwsAlgorithm::Es384,
        size: 48,
    },
    Curve {
        key_type: "EC",
        name: "P-521",
        algorithm: JwsAlgorithm::Es512,
        size: 66,
    },
    Curve {
        key_type: "OKP",
        name: "Ed25519",
        algorithm: JwsAlgorithm::EdDsa,
        size: 32,
    },
];

/// First byte of a point with both coordinates (SEC 1, section 2.3.3).
const UNCOMPRESSED: u8 = 4;

impl KeyMaterial {
    fn rsa(jwk: &Value) -> Option<Self> {
        Some(Self::Rsa {
            modulus: integer_member(jwk, "n", MODULUS_SIZES)?,
            exponent: integer_member(jwk, "e", EXPONENT_SIZES)?,
        })
    }

    fn point(jwk: &Value, key_type: &str) -> Option<Self> {
        let name = text_member(jwk, "crv")?;
        let curve = CURVES
            .iter()
            .find(|curve| curve.key_type == key_type && curve.name == name)?;

        let coordinate = |name| bytes_member(jwk, name).filter(|bytes| bytes.len() == curve.size);
        let point = match curve.algorithm {
            // `x` is the whole key (RFC 8037, section 2).
            JwsAlgorithm::EdDsa => coordinate("x")?,
            _ => [vec![UNCOMPRESSED], coordinate("x")?, coordinate("y")?].concat(),
        };
        Some(Self::Point(curve, point))
    }

    fn parse(&self, algorithm: JwsAlgorithm) -> Option<ParsedPublicKey> {
        match (self, algorithm.scheme()) {
            (Self::Rsa { modulus, exponent }, VerificationScheme::Rsa(parameters)) => {
                let components = RsaPublicKeyComponents {
                    n: modulus,
                    e: exponent,
                };
                components.to_parsed_public_key(parameters).ok()
            }
            (Self::Point(_, point), VerificationScheme::Curve(scheme)) => {
                ParsedPublicKey::new(scheme, point).ok()
            }
            _ => None,
        }
    }
}

impl Jwk {
    /// Reads a JWK. Returns `None` if it is invalid, unsupported, or not meant for signatures.
    fn from_json(jwk: &Value) -> Option<Self> {
        if !is_for_signatures(jwk) {
            return None;
        }

        let public = match text_member(jwk, "kty")? {
            "RSA" => KeyMaterial::rsa(jwk)?,
            key_type => KeyMaterial::point(jwk, key_type)?,
        };
        let algorithm = match jwk.get("alg") {
            None | Some(Value::Null) => None,
            Some(name) => Some(JwsAlgorithm::named(name)?),
        };
        let usual = match &public {
            KeyMaterial::Rsa { .. } => algorithm.unwrap_or(JwsAlgorithm::Rs256),
            KeyMaterial::Point(curve, _) => curve.algorithm,
        };
        let key = Self {
            id: text_member(jwk, "kid").map(Into::into),
            algorithm,
            issuer: text_member(jwk, "issuer").map(Into::into),
            parsed: public.parse(usual).map(|key| ParsedKey(usual, key)),
            public,
        };

        // A key whose `alg` belongs to another key type could verify nothing.
        if algorithm.is_some_and(|algorithm| !key.signs_with(algorithm)) {
            return None;
        }
        Some(key)
    }

    fn to_json(&self) -> Value {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let id = &self.id;
        let algorithm = self.algorithm;

        let mut key = match &self.public {
            KeyMaterial::Rsa { modulus, exponent } => {
                json!({"kid": id, "alg": algorithm, "kty": "RSA", "n": text(modulus), "e": text(exponent)})
            }
            KeyMaterial::Point(curve, point) => {
                // Counting from the end skips the byte `UNCOMPRESSED`, if there is one.
                let mut coordinates = point.rchunks_exact(curve.size).rev().map(text);
                let x = coordinates.next();
                let y = coordinates.next();
                json!({"kid": id, "alg": algorithm, "kty": curve.key_type, "crv": curve.name, "x": x, "y": y})
            }
        };

        if let Some(issuer) = &self.issuer {
            key["issuer"] = json!(issuer);
        }
        key
    }

    fn signs_with(&self, algorithm: JwsAlgorithm) -> bool {
        let is_of_type = match &self.public {
            KeyMaterial::Rsa { .. } => matches!(algorithm.scheme(), VerificationScheme::Rsa(_)),
            KeyMaterial::Point(curve, _) => curve.algorithm == algorithm,
        };
        is_of_type && self.algorithm.is_none_or(|own| own == algorithm)
    }

    pub fn has_signed(&self, algorithm: JwsAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        let verifies = |key: &ParsedPublicKey| key.verify_sig(message, signature).is_ok();
        match &self.parsed {
            Some(ParsedKey(usual, key)) if *usual == algorithm => verifies(key),
            _ => self.public.parse(algorithm).as_ref().is_some_and(verifies),
        }
    }
}

/// Returns whether the optional `use` and `key_ops` members allow verification (RFC 7517, section
/// 4).
fn is_for_signatures(jwk: &Value) -> bool {
    // SPIFFE bundles mark their keys with `jwt-svid`.
    let use_allows = jwk
        .get("use")
        .is_none_or(|usage| usage == "sig" || usage == "jwt-svid");
    let operations_allow = match jwk.get("key_ops") {
        None => true,
        Some(Value::Array(operations)) => operations.iter().any(|operation| operation == "verify"),
        Some(_) => false,
    };
    use_allows && operations_allow
}

fn text_member<'a>(jwk: &'a Value, name: &str) -> Option<&'a str> {
    jwk.get(name)?.as_str()
}

/// Decodes base64url, with or without padding.
fn bytes_member(jwk: &Value, name: &str) -> Option<Vec<u8>> {
    let encoded = text_member(jwk, name)?.trim_end_matches('=');
    URL_SAFE_NO_PAD.decode(encoded).ok()
}

/// Decodes a big-endian integer and strips leading zeros, because some issuers include a sign byte.
fn integer_member(jwk: &Value, name: &str, sizes: RangeInclusive<usize>) -> Option<Vec<u8>> {
    let bytes = bytes_member(jwk, name)?;
    let integer: Vec<_> = bytes.into_iter().skip_while(|byte| *byte == 0).collect();
    sizes.contains(&integer.len()).then_some(integer)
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
        assert!(Jwk::from_json(&with("use", json!("jwt-svid"))).is_some());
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
