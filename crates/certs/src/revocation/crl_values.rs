//! Recognizes the CRLs among the values of a Secret or ConfigMap.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_base::{pem, text};
use zeroize::Zeroizing;

use super::crl_parser::is_crl;

/// Returns whether the value under `key` is meant as a CRL. That includes unreadable ones, which
/// must be refused: skipping one would admit the certificates that it revokes.
pub fn is_meant_as_crl(key: &str, value: &[u8]) -> bool {
    let key = key.to_ascii_lowercase();
    let is_binary = str::from_utf8(value).is_err();
    let is_named = key.rsplit('.').next() == Some("crl") && (key == "ca.crl" || !value.is_empty());

    is_named || key.contains("crl") && is_binary || has_crl(value) || has_crl_in_base64(value)
}

fn has_crl(value: &[u8]) -> bool {
    pem::has_revocation_list(value) || is_crl(value)
}

/// Detects base64 in `stringData`, or twice in `data`. The value can also be a private key, so its
/// copies are wiped.
fn has_crl_in_base64(value: &[u8]) -> bool {
    let mut encoded = text::decode_secret(value);
    encoded.retain(|byte| !byte.is_ascii_whitespace());

    let mut decoded = Zeroizing::new(Vec::new());
    STANDARD.decode_vec(&*encoded, &mut decoded).is_ok() && has_crl(&decoded)
}
