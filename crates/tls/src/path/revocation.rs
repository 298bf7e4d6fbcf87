//! The status of a certificate according to the lists of its issuer (RFC 5280, section 6.3).

use std::sync::Arc;

use super::signature::Signatures;
use super::{Certificate, ChainError, RevocationList};

/// Returns the last second in which a list shows that `certificate` is not revoked. `signers` are the certificates of its
/// issuer. `now` is in Unix seconds.
pub fn check(
    lists: &[Arc<RevocationList>],
    certificate: &Certificate,
    signers: &[&Certificate],
    now: u64,
    signatures: &mut Signatures,
) -> Result<u64, ChainError> {
    let mut own = Vec::new();
    let mut fault = ChainError::NoList;
    for list in lists
        .iter()
        .filter(|list| list.issuer == certificate.issuer)
    {
        for signer in signers {
            let is_of_other_key = list.signed.known_signer().is_some()
                || signer.is_identified_by(list.issuer_key_id.as_deref()) == Some(false);
            match list.signed.verify(&signer.key, signatures) {
                Ok(()) if signer.may_sign_lists() => own.push(list),
                Err(ChainError::TooComplex) => return Err(ChainError::TooComplex),
                Err(_) if is_of_other_key => {}
                _ => fault = ChainError::BadList,
            }
        }
    }
    let is_overruled = |list: &RevocationList| {
        own.iter()
            .any(|it| it.has_started(now) && it.overrules(list, certificate))
    };
    if own
        .iter()
        .any(|list| list.names(certificate) && !is_overruled(list))
    {
        return Err(ChainError::Revoked);
    }
    let covering = || own.iter().filter(|list| list.covers(certificate));
    let ends = covering()
        .filter(|list| list.has_started(now))
        .map(|list| list.next_update.unwrap_or(u64::MAX));
    match ends.max() {
        Some(end) if now < end => Ok(end - 1),
        Some(_) => Err(ChainError::ListExpired),
        None if covering().next().is_some() => Err(ChainError::ListNotYetValid),
        None if own.iter().any(|list| list.is_unsupported) => Err(ChainError::ListUnsupported),
        None if own.iter().any(|list| !list.is_delta) => Err(ChainError::ListScope),
        None => Err(fault),
    }
}
