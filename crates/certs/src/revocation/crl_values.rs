//! Recognizes the CRLs among the values of a Secret or ConfigMap.

use portcullis_base::{pem, text};

use super::crl_parser::is_crl;
use crate::keys::encoding::decode_base64;

/// Returns whether the value under `key` is meant as a CRL. That includes unreadable ones, which
/// must be refused: skipping one would admit the certificates that it revokes.
pub fn is_meant_as_crl(key: &str, value: &[u8]) -> bool {
    let key = key.to_ascii_lowercase();
    let has_extension = key.rsplit('.').next() == Some("crl");
    if key == "ca.crl" || (has_extension && !value.is_empty()) {
        return true;
    }

    // Text under a key such as `crl-contact` is no list, but binary data can be damaged DER.
    if key.contains("crl") && str::from_utf8(value).is_err() {
        return true;
    }
    if has_crl(value) {
        return true;
    }

    // The list may be base64 in `stringData`, or encoded twice in `data`.
    decode_base64(&text::decode_secret(value)).is_some_and(|decoded| has_crl(&decoded))
}

fn has_crl(value: &[u8]) -> bool {
    pem::has_revocation_list(value) || is_crl(value)
}
