//! Values of the `Authorization` header. `harness/credentials.py` has the server's side.

use std::path::Path;

use anyhow::Result;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;

/// `alice:correct horse battery`
pub const PASSWORD: &str = "Basic YWxpY2U6Y29ycmVjdCBob3JzZSBiYXR0ZXJ5";
/// `alice:wrong`
pub const WRONG_PASSWORD: &str = "Basic YWxpY2U6d3Jvbmc=";

/// Signs with ES256. RSA is too slow to sign a token for each request.
pub struct Issuer(EcdsaKeyPair);

impl Issuer {
    pub fn load(pem: &Path) -> Result<Self> {
        let key = PrivatePkcs8KeyDer::from_pem_file(pem)?;
        Ok(Self(EcdsaKeyPair::from_pkcs8(
            &ECDSA_P256_SHA256_FIXED_SIGNING,
            key.secret_pkcs8_der(),
        )?))
    }

    /// Returns an issuer whose tokens are correct except for the signature.
    pub fn forger() -> Result<Self> {
        Ok(Self(EcdsaKeyPair::generate(
            &ECDSA_P256_SHA256_FIXED_SIGNING,
        )?))
    }

    /// Returns a new access token, with claims like Keycloak's.
    pub fn token(&self) -> Result<String> {
        let id = || format!("{:032x}", fastrand::u128(..));
        let now = std::time::UNIX_EPOCH.elapsed()?.as_secs();
        let claims = serde_json::json!({
            "iss": "https://login.bench.test/realms/shop", "aud": ["orders", "account"],
            "iat": now, "exp": now + 86_400, "jti": id(), "sub": id(), "sid": id(),
            "typ": "Bearer", "azp": "storefront", "acr": "1", "scope": "openid profile email",
            "realm_access": { "roles": ["offline_access", "default-roles-shop", "customer"] },
            "name": "Alice Example", "preferred_username": "alice",
            "email": "alice@bench.test", "email_verified": true,
        });
        let header = BASE64.encode(r#"{"alg":"ES256","typ":"JWT","kid":"bench"}"#);
        let signed = format!("{header}.{}", BASE64.encode(claims.to_string()));
        let signature = self.0.sign(&SystemRandom::new(), signed.as_bytes())?;
        Ok(format!("Bearer {signed}.{}", BASE64.encode(signature)))
    }
}
