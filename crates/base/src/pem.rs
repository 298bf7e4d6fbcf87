//! PEM (RFC 7468): the reader and the encoder for all modules.
//!
//! Text between blocks is ignored. Errors never quote the input, because it may be a private key.

use std::{iter, mem};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::pem::{self, PemObject, SectionKind};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use zeroize::Zeroizing;

use crate::text;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
/// The byte-order mark. Concatenated files can have one before any block.
const MARK: char = '\u{feff}';
/// Dashes in UTF-16 that are read as UTF-8, and the reverse. PowerShell's `>>` appends UTF-16 to any
/// file.
const MISREAD_DASHES: [&str; 2] = ["-\0-\0-\0-\0-", "\u{2d2d}\u{2d2d}"];

/// Why PEM text cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    #[error("line {line}: {problem}")]
    Malformed { line: usize, problem: PemProblem },
    #[error("no {0} block found")]
    Missing(&'static str),
    #[error("more than one {0} block found")]
    Several(&'static str),
}

/// Syntax errors in a PEM block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemProblem {
    #[error("a BEGIN line must end with five dashes and have nothing after them")]
    BeginLine,
    #[error("the PEM block that starts here has no matching END line")]
    NotEnded,
    #[error("the PEM block that starts here is not valid base64")]
    Base64,
    #[error("the text that starts here has another encoding: save the whole file as UTF-8")]
    Encoding,
}

/// A PEM block, valid or not.
pub struct PemBlock {
    /// The text after `-----BEGIN `.
    pub label: String,
    /// The line number of BEGIN, starting at 1.
    pub line: usize,
    /// Other text precedes BEGIN in its line, as in a comment, so the block must not be used.
    pub is_within_line: bool,
    /// The block has the RFC 1421 header `Proc-Type: 4,ENCRYPTED`.
    pub is_encrypted: bool,
    /// The contents, which are empty if `rustls-pki-types` does not know the label.
    pub der: Result<Zeroizing<Vec<u8>>, PemProblem>,
}

/// Returns a block for each BEGIN in `file`.
///
/// The library gets one block at a time, because it has no line numbers and does not notice a BEGIN
/// inside a truncated block.
pub fn blocks(file: &[u8]) -> impl Iterator<Item = PemBlock> {
    let text = text::decode_lossy(file);
    let line_end = if text.contains('\n') { '\n' } else { '\r' };
    let mut offset = 0;
    let mut line = 1;
    let misread = misread_block(&text);

    let readable = iter::from_fn(move || {
        let mut parts = text.get(offset..)?.split(BEGIN);
        let before = parts.next()?;
        let part = parts.next()?;
        offset += before.len() + BEGIN.len();
        line += before.matches(line_end).count();

        // In files that were joined without a line break, BEGIN follows an END line or a mark.
        let prefix = before.rsplit(['\n', '\r']).next()?.trim_end();
        let starts_file = prefix.ends_with(DASHES) || prefix.ends_with(MARK);

        Some(PemBlock {
            label: part.chars().take_while(is_in_label).collect(),
            line,
            is_within_line: !prefix.is_empty() && !starts_file,
            is_encrypted: part.contains("Proc-Type: 4,ENCRYPTED"),
            der: decode(part, line_end),
        })
    });
    misread.into_iter().chain(readable)
}

/// Returns an invalid block for a part in another encoding, which would otherwise pass for a comment.
fn misread_block(text: &str) -> Option<PemBlock> {
    let mut splits = MISREAD_DASHES
        .iter()
        .filter_map(|dashes| text.split_once(dashes));
    let (before, _) = splits.next()?;
    Some(PemBlock {
        label: String::new(),
        line: 1 + before.matches('\n').count(),
        is_within_line: false,
        is_encrypted: false,
        der: Err(PemProblem::Encoding),
    })
}

fn is_in_label(char: &char) -> bool {
    *char != '-' && !char.is_control()
}

/// Decodes the block whose label is at the start of `part`.
fn decode(part: &str, line_end: char) -> Result<Zeroizing<Vec<u8>>, PemProblem> {
    let first = part.split(['\n', '\r']).next().unwrap_or_default();
    let Some((label, "")) = first.trim_end().split_once(DASHES) else {
        return Err(PemProblem::BeginLine);
    };

    // The library requires lines without indentation. The final size is reserved, because a
    // reallocation would leave a copy of a key in memory.
    let mut block = Zeroizing::new(String::with_capacity(BEGIN.len() + part.len() + 1));
    block.push_str(BEGIN);
    for line in part.split(line_end) {
        block.extend([line.trim(), "\n"]);
    }

    // The library does not know this legacy label.
    if label == "X509 CERTIFICATE" {
        block = block.replace(label, "CERTIFICATE").into();
    }

    // The library's errors are dropped, because they can quote the input.
    match <(SectionKind, Vec<u8>)>::from_pem_slice(block.as_bytes()) {
        Ok((_, der)) => Ok(Zeroizing::new(der)),
        Err(pem::Error::NoItemsFound) => Ok(Zeroizing::default()),
        Err(pem::Error::IllegalSectionStart { .. }) => Err(PemProblem::BeginLine),
        Err(pem::Error::MissingSectionEnd { .. }) => Err(PemProblem::NotEnded),
        Err(_) => Err(PemProblem::Base64),
    }
}

/// Returns the blocks of known kinds. A damaged block of any kind is an error, because skipping it
/// could lose a revocation.
fn sections(
    file: &[u8],
) -> impl Iterator<Item = Result<(SectionKind, Zeroizing<Vec<u8>>), PemError>> {
    let used = blocks(file).filter(|it| !it.is_within_line);
    used.filter_map(|block| match block.der {
        Ok(der) => Some(Ok((block.label.as_bytes().try_into().ok()?, der))),
        Err(problem) => Some(Err(PemError::Malformed {
            line: block.line,
            problem,
        })),
    })
}

/// Returns all blocks of the type `T` in order, and ignores the others.
pub fn parse<T: PemObject>(file: &[u8]) -> Result<Vec<T>, PemError> {
    let mut found = Vec::new();
    for section in sections(file) {
        let (kind, mut der) = section?;
        // The library would drop the contents of another type without wiping them.
        if T::from_pem(kind, Vec::new()).is_some() {
            found.extend(T::from_pem(kind, mem::take(&mut der)));
        }
    }
    Ok(found)
}

/// Returns all certificates in order, and ignores other blocks.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    parse(file)
}

/// Parses the certificates or CRLs in a file as users save it: one in DER, or several in PEM.
pub fn parse_saved_file<T: PemObject + From<Vec<u8>>>(file: &[u8]) -> Result<Vec<T>, PemError> {
    // DER starts with the tag of a SEQUENCE and a length in the long form.
    if matches!(file, [0x30, 0x81..=0xff, ..]) && !String::from_utf8_lossy(file).contains(BEGIN) {
        return Ok(vec![file.to_vec().into()]);
    }
    parse(file)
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

/// Returns whether `file` contains a CRL block, valid or not.
pub fn has_revocation_list(file: &[u8]) -> bool {
    text::decode_lossy(file).contains("CRL-----")
}

/// Parses `text`, which must contain exactly one certificate signing request.
pub fn signing_request(text: &[u8]) -> Result<Vec<u8>, PemError> {
    const LABEL: &str = "CERTIFICATE REQUEST";
    let mut found = None;
    for section in sections(text) {
        let (kind, der) = section?;
        if kind != SectionKind::Csr || found.replace(der.to_vec()).is_some() {
            return Err(PemError::Several(LABEL));
        }
    }
    found.ok_or(PemError::Missing(LABEL))
}

/// Returns the first private key, in PKCS#8, PKCS#1 or SEC1 format.
pub fn private_key(text: &[u8]) -> Result<Zeroizing<Vec<u8>>, PemError> {
    for section in sections(text) {
        let (kind, der) = section?;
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
    fn indented_and_joined_blocks_are_read() {
        let block = encode("CERTIFICATE", b"one");
        for text in [
            block.repeat(2).replace('\n', "\n \t"),
            block.repeat(2).replace('\n', "\r\n\u{a0}\u{a0}"),
            format!("{}{block}", block.trim_end()),
            format!("{block}# end\u{feff}{block}"),
            format!("{block}{}{block}", encode("DH PARAMETERS", b"other")),
        ] {
            let expected = CertificateDer::from_slice(b"one");
            let found = certificates(text.as_bytes()).unwrap();
            assert_eq!(found, [expected.clone(), expected], "{text}");
        }
    }

    #[test]
    fn comments_are_ignored() {
        let block = encode("CERTIFICATE", b"one");
        let disabled = encode("CERTIFICATE", b"two").replace("-----B", "# -----B");
        let file = [b"# caf\xe9\n", disabled.as_bytes(), block.as_bytes()].concat();
        assert_eq!(
            certificates(&file).unwrap(),
            [CertificateDer::from_slice(b"one")]
        );
    }

    #[test]
    fn a_damaged_block_is_an_error_with_its_line() {
        let list = encode("X509 CRL", b"one");
        for (damaged, problem) in [
            (
                list.replace("-----END X509 CRL-----", ""),
                PemProblem::NotEnded,
            ),
            (list.replace("END X509", "END"), PemProblem::NotEnded),
            (list.replace("BEGIN X509", "BEGIN"), PemProblem::NotEnded),
            (list.replace("b25l", "b2!l"), PemProblem::Base64),
            (list.replacen("-----\n", "----\n", 1), PemProblem::BeginLine),
            (list.replace('\n', " ") + "\n", PemProblem::BeginLine),
        ] {
            let file = format!("{list}{damaged}{list}");
            let expected = PemError::Malformed { line: 4, problem };
            let lists = parse_saved_file::<CertificateRevocationListDer>(file.as_bytes());
            assert_eq!(lists.unwrap_err(), expected, "{file}");
            assert_eq!(certificates(file.as_bytes()).unwrap_err(), expected);
        }
    }

    #[test]
    fn a_part_in_another_encoding_is_an_error() {
        let utf8 = |text: &str| text.as_bytes().to_vec();
        let utf16 = |text: &str| {
            let marked = format!("{MARK}{text}");
            Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes))
        };
        let [root, list] = ["CERTIFICATE", "X509 CRL"].map(|label| encode(label, b"one"));

        for parts in [[utf8(&root), utf16(&list)], [utf16(&root), utf8(&list)]] {
            let expected = PemError::Malformed {
                line: 4,
                problem: PemProblem::Encoding,
            };
            let file = text::decode_secret(&parts.concat());
            assert_eq!(certificates(&file).unwrap_err(), expected);
        }
    }

    #[test]
    fn a_revocation_list_is_recognized_in_utf_16() {
        let text = format!("\u{feff}{}", encode("X509 CRL", b"one"));
        let file: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(has_revocation_list(&file));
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
