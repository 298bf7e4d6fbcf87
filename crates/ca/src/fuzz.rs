//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use time::OffsetDateTime;

use crate::authn::jwt::{self, Jwks, JwtIssuer};
use crate::bundle::RootBundle;
use crate::csr::PublicKey;

/// Encoding a bundle and decoding it again must return the same roots.
pub fn root_bundle(bytes: &[u8]) {
    let Ok(bundle) = RootBundle::from_pem(bytes) else { return };
    let again = RootBundle::from_pem(bundle.to_pem().as_bytes()).expect("what was written");
    assert!(again.same_as(&bundle));
}

/// In PEM or DER.
pub fn signing_request(bytes: &[u8]) {
    for key in [PublicKey::from_csr(bytes), PublicKey::from_csr_der(bytes)].into_iter().flatten() {
        assert!(!key.info().is_empty());
    }
}

/// Tokens and key sets. No token may be valid, because the signing key is unknown.
pub fn token(bytes: &[u8]) {
    let _ = Jwks::from_json(bytes);
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = jwt::unverified_issuer(text);
    let key = r#"{"keys": [{"kty": "EC", "crv": "P-256",
        "x": "gI0GAILBdu7T53akrFmMyGcsF3n5dO7MmwNBHKW5SV0", "y": "SLW_xSffzlPWrHEVI30DHM_4egVwt3NQqeUD7nMFpps"}]}"#;
    let keys = Jwks::from_json(key.as_bytes()).expect("a key set");
    let issuer = JwtIssuer { issuer: "i".to_owned(), audiences: vec!["a".to_owned()], keys };
    assert!(issuer.verify(text, "cluster.local", OffsetDateTime::UNIX_EPOCH).is_err());
}
