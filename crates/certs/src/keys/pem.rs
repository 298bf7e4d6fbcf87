//! The PEM blocks of a key pair, with errors that name its part.

use portcullis_base::pem::{self, PemBlock, PemProblem};

use super::error::{KeyPairError, KeyPairPart, KeyPairWarning};

/// Returns the blocks of `text`. Invalid base64 is left to the caller, because it only matters in a
/// block that is used.
pub(super) fn blocks(
    text: &[u8],
    part: KeyPairPart,
    warnings: &mut Vec<KeyPairWarning>,
) -> Result<Vec<PemBlock>, KeyPairError> {
    let mut blocks = Vec::new();
    for block in pem::blocks(text) {
        let line = block.line;
        match block.der {
            _ if block.is_within_line => warnings.push(KeyPairWarning::BeginWithin { part, line }),
            Ok(_) | Err(PemProblem::Base64) => blocks.push(block),
            Err(problem) => return Err(part.invalid_pem(line, problem)),
        }
    }
    Ok(blocks)
}

pub(super) fn is_private_key(block: &PemBlock) -> bool {
    block.label.ends_with("PRIVATE KEY")
}

/// Decides whether a syntax error in a combined file belongs to a certificate or to the key.
pub(super) fn attribute_to_part(error: KeyPairError, text: &[u8]) -> KeyPairError {
    let KeyPairError::PemInvalid { line, problem, .. } = error else {
        return error;
    };
    match pem::blocks(text).find(|block| block.line == line) {
        Some(block) if block.label.contains("CERT") => {
            KeyPairPart::Certificate.invalid_pem(line, problem)
        }
        _ => error,
    }
}
