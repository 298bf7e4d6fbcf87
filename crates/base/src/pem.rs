//! PEM (RFC 7468): an encoder for all modules, and a parser for the workload CA. `certs::keys` has
//! a more lenient parser for host certificates.
//!
//! Text between blocks is ignored. Errors never quote the input, because it may be a private key.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::pem::{PemObject, SectionKind};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use zeroize::Zeroizing;

/// Why PEM text cannot be used. Blocks are counted from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    #[error("block {0} is not well-formed PEM")]
    Malformed(usize),
    #[error("no {0} block found")]
    Missing(&'static str),
    #[error("more than one {0} block found")]
    Several(&'static str),
}

/// Returns all certificates in order and ignores other blocks.
pub fn certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let mut found = Vec::new();
    for (index, block) in blocks(text).enumerate() {
        let (kind, der) = block.map_err(|()| PemError::Malformed(index + 1))?;
        if kind == SectionKind::Certificate {
            found.push(CertificateDer::from(der));
        }
    }
    Ok(found)
}

/// Parses the certificates or CRLs in a file as users save it: one in DER, or several in PEM. The
/// PEM may be indented, in UTF-16, have byte order marks, or be concatenated without a line break.
/// Skipping such a block could lose a revocation.
pub fn parse_saved_file<T: PemObject + From<Vec<u8>>>(bytes: &[u8]) -> Result<Vec<T>, PemError> {
    let converted = crate::text::from_utf16(bytes);
    let text = String::from_utf8_lossy(converted.as_ref().map_or(bytes, |text| text));

    // DER starts with the tag of a SEQUENCE and a length in the long form.
    let starts_like_der = matches!(bytes, [0x30, 0x81..=0xff, ..]);
    if starts_like_der && !text.contains("-----BEGIN ") {
        return Ok(vec![bytes.to_vec().into()]);
    }

    // The parser only finds a block whose boundary is at the start of a line.
    let text = text
        .replace('\u{feff}', "\n")
        .replace("----------BEGIN ", "-----\n-----BEGIN ");
    let text: String = text
        .split(['\n', '\r'])
        .flat_map(|line| [line.trim(), "\n"])
        .collect();
    let blocks = T::pem_slice_iter(text.as_bytes()).enumerate();
    blocks
        .map(|(index, block)| block.map_err(|_| PemError::Malformed(index + 1)))
        .collect()
}

/// Returns whether the value under `key` in a Secret or ConfigMap is meant as a CRL.
pub fn is_revocation_list(key: &str, value: &[u8]) -> bool {
    let key = key.to_ascii_lowercase();
    let is_binary = str::from_utf8(value).is_err();
    key.rsplit('.').next() == Some("crl") && (key == "ca.crl" || !value.is_empty())
        || key.contains("crl") && is_binary
        || has_revocation_list(value)
}

/// Joins saved files with CRLs into one. Returns an unreadable file alone, so that its reader fails
/// instead of missing a revocation.
pub fn join_revocation_lists<'a>(files: impl IntoIterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    let mut joined = String::new();
    for file in files {
        match parse_saved_file::<CertificateRevocationListDer>(file) {
            Ok(lists) if !lists.is_empty() => {
                for list in lists {
                    append(&mut joined, "X509 CRL", &list);
                }
            }
            _ => return Some(file.to_vec()),
        }
    }
    (!joined.is_empty()).then(|| joined.into_bytes())
}

/// Returns whether `text` contains a CRL block, valid or not.
pub fn has_revocation_list(text: &[u8]) -> bool {
    String::from_utf8_lossy(text).contains("CRL-----")
}

/// Parses `text`, which must contain exactly one certificate signing request.
pub fn signing_request(text: &[u8]) -> Result<Vec<u8>, PemError> {
    const LABEL: &str = "CERTIFICATE REQUEST";
    let mut found = None;
    for (index, block) in blocks(text).enumerate() {
        let (kind, der) = block.map_err(|()| PemError::Malformed(index + 1))?;
        if kind != SectionKind::Csr || found.replace(der).is_some() {
            return Err(PemError::Several(LABEL));
        }
    }
    found.ok_or(PemError::Missing(LABEL))
}

/// Returns the first private key, in PKCS#8, PKCS#1 or SEC1 format.
pub fn private_key(text: &[u8]) -> Result<Zeroizing<Vec<u8>>, PemError> {
    for (index, block) in blocks(text).enumerate() {
        let (kind, der) = block.map_err(|()| PemError::Malformed(index + 1))?;
        let der = Zeroizing::new(der);
        if matches!(
            kind,
            SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey
        ) {
            return Ok(der);
        }
    }
    Err(PemError::Missing("PRIVATE KEY"))
}

/// Encodes one block, with lines of 64 characters and a final newline.
pub fn encode(label: &str, der: &[u8]) -> String {
    let mut text = String::with_capacity(encoded_length(label, der));
    append(&mut text, label, der);
    text
}

/// Appends one block to `text`. For private keys, reserve [`encoded_length`] first: reallocating a
/// string leaves copies of the key in freed memory.
pub fn append(text: &mut String, label: &str, der: &[u8]) {
    text.extend(["-----BEGIN ", label, "-----\n"]);
    // 48 bytes encode to a line of 64 characters.
    for line in der.chunks(48) {
        STANDARD.encode_string(line, text);
        text.push('\n');
    }
    text.extend(["-----END ", label, "-----\n"]);
}

/// Returns the number of bytes that [`append`] adds.
pub fn encoded_length(label: &str, der: &[u8]) -> usize {
    const AROUND: usize = "-----BEGIN -----\n-----END -----\n".len();
    AROUND + 2 * label.len() + der.len().div_ceil(3) * 4 + der.len().div_ceil(48)
}

/// Parses all blocks, stopping after the first malformed one.
fn blocks(text: &[u8]) -> impl Iterator<Item = Result<(SectionKind, Vec<u8>), ()>> + '_ {
    // The parser silently skips a block whose boundary is not at the start of a line.
    let text = crate::text::decode_secret(text);
    let mut lines = Zeroizing::new(Vec::with_capacity(text.len() + 1));
    for line in crate::text::trimmed_lines(&text) {
        lines.extend_from_slice(line);
        lines.push(b'\n');
    }

    let mut blocks = Vec::new();
    for block in <(SectionKind, Vec<u8>)>::pem_slice_iter(&lines) {
        // The parser's error is dropped, because it may quote the input.
        let Ok((kind, der)) = block else {
            blocks.push(Err(()));
            break;
        };
        blocks.push(Ok((kind, Zeroizing::new(der))));
    }

    // Blocks that the caller does not consume are zeroized, because they can be keys.
    blocks
        .into_iter()
        .map(|block| block.map(|(kind, der)| (kind, der.to_vec())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_block_is_lost_after_a_byte_order_mark() {
        let file = "\u{feff}-----BEGIN CERTIFICATE-----\r\nAAAA\r\n-----END CERTIFICATE-----\r\n";
        let joined = file.repeat(2);
        let utf16 = joined.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for text in [utf16, joined.into_bytes()] {
            assert_eq!(certificates(&text).unwrap().len(), 2);
        }
    }

    #[test]
    fn encoded_blocks_have_the_predicted_length() {
        for length in [0, 1, 47, 48, 49, 1000] {
            let der = vec![7; length];
            let text = encode("CERTIFICATE", &der);
            assert_eq!(text.len(), encoded_length("CERTIFICATE", &der));
            assert!(text.lines().all(|line| line.len() <= 64));
            assert_eq!(
                certificates(text.as_bytes()).unwrap(),
                [CertificateDer::from(der)]
            );
        }
    }
}
