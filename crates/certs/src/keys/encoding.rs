//! Conversion of other encodings to PEM: DER, base64 without BEGIN and END lines, and
//! base64-encoded PEM, which results from pasting the output of `base64 tls.crt` into `stringData`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use memchr::memmem;
use portcullis_base::pem;
use x509_parser::asn1_rs::{Any, FromDer, Tag};
use zeroize::Zeroizing;

use super::error::KeyPairPart;
use super::{MAX_PEM_BYTES, private};

const BEGIN: &[u8] = b"-----BEGIN";

/// Converts `input` to PEM. Returns `None` if it is already PEM or has an unknown encoding.
pub(super) fn to_pem(input: &[u8], part: KeyPairPart) -> Option<Zeroizing<Vec<u8>>> {
    if input.len() > MAX_PEM_BYTES || is_pem(input) {
        return None;
    }
    if let Some(label) = detect_label(input, part) {
        return Some(encode(label, input));
    }
    let decoded = decode_base64(input)?;
    if is_pem(&decoded) {
        return Some(decoded);
    }
    detect_label(&decoded, part).map(|label| encode(label, &decoded))
}

/// Whether `input`, raw or in base64, starts like a PKCS #12 file: a SEQUENCE with version 3 (RFC
/// 7292, section 4).
pub(super) fn is_pkcs12(input: &[u8]) -> bool {
    let has_version_3 = |ber: &[u8]| {
        let [0x30, length, rest @ ..] = ber else {
            return false;
        };
        let length_octets = usize::from(length.saturating_sub(0x80));
        rest.get(length_octets..)
            .is_some_and(|fields| fields.starts_with(&[2, 1, 3, 0x30]))
    };
    has_version_3(input)
        || input.len() <= MAX_PEM_BYTES
            && decode_base64(input).is_some_and(|ber| has_version_3(&ber))
}

/// Decodes base64, ignoring whitespace. The buffers are allocated at their final size, because a
/// reallocation would leave a copy of a key in memory.
pub(crate) fn decode_base64(input: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let mut text = Zeroizing::new(input.to_vec());
    text.retain(|byte| !byte.is_ascii_whitespace());

    let mut decoded = Zeroizing::new(Vec::new());
    STANDARD_PAD_INDIFFERENT
        .decode_vec(&*text, &mut decoded)
        .ok()?;
    Some(decoded)
}

fn is_pem(input: &[u8]) -> bool {
    memmem::find(input, BEGIN).is_some()
}

/// Returns the PEM label for `der`, derived from the structure of its outermost SEQUENCE.
fn detect_label(der: &[u8], part: KeyPairPart) -> Option<&'static str> {
    let Ok(([], sequence)) = Any::from_der(der) else {
        return None;
    };
    if sequence.tag() != Tag::Sequence {
        return None;
    }
    if part == KeyPairPart::Certificate {
        return Some("CERTIFICATE");
    }
    let elements = private::elements(sequence.data)?;

    // The first two fields distinguish PKCS #8, SEC1, PKCS #1 and encrypted PKCS #8.
    match elements.first_chunk()?.each_ref().map(Any::tag) {
        [Tag::Integer, Tag::Sequence] => Some("PRIVATE KEY"),
        [Tag::Integer, Tag::OctetString] => Some("EC PRIVATE KEY"),
        [Tag::Integer, Tag::Integer] => Some("RSA PRIVATE KEY"),
        [Tag::Sequence, Tag::OctetString] => Some("ENCRYPTED PRIVATE KEY"),
        _ => None,
    }
}

fn encode(label: &str, der: &[u8]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(pem::encode(label, der).into_bytes())
}
