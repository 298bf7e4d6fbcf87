//! Verifies a chain that the gateway serves, as its clients would. Names are not checked.

use portcullis_base::clock::Timestamp;
use portcullis_certs::keys::KeyPair;
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

use super::signature::SignatureBudget;
use super::{ChainError, ChainRefusal, PathCertificate, Profile, Purpose, Trust};
use crate::client::default_roots;
use crate::peer_verifier::PresentedChain;

/// Whether it verifies against Mozilla's roots or those of the machine.
pub fn is_public(pair: &KeyPair, now: Timestamp) -> bool {
    check_leaf(pair).is_ok()
        && check_issuer_serials(pair, &[]).is_ok()
        && default_roots::admit(&PresentedChain {
            leaf: &pair.leaf().into(),
            above: above(pair),
            now: UnixTime::since_unix_epoch(now.since_epoch()),
        })
}

pub fn verify_against(
    pair: &KeyPair,
    authorities: &[CertificateDer<'_>],
    now: Timestamp,
) -> Result<(), ChainRefusal> {
    // `validate` skips these checks for a self-signed leaf that is among the authorities.
    check_leaf(pair)?;
    check_issuer_serials(pair, authorities)?;

    let trust = Trust::new(Profile::Edge, authorities, &[[]; 0])
        .map_err(|_| ChainRefusal::about(ChainError::UnknownIssuer, pair.leaf()))?;
    trust
        .validate(&pair.leaf().into(), above(pair), Purpose::Server, now)
        .map(drop)
}

/// Verifies all that needs no root: the top of the chain is taken to be trusted.
pub fn verify_in_itself(pair: &KeyPair, now: Timestamp) -> Result<(), ChainRefusal> {
    // Clients use their own copy of a root, which may be a renewed one.
    let is_outdated_root = |ca: PathCertificate| ca.is_self_issued() && ca.check_time(now).is_err();
    let mut authorities = above(pair).to_vec();
    authorities.retain(|der| !PathCertificate::parse(der).is_some_and(is_outdated_root));

    // Only a real root may lack basic constraints.
    for ca in authorities
        .iter()
        .filter_map(|der| PathCertificate::parse(der))
    {
        if !ca.may_sign_certificates(ca.is_self_issued()) {
            return Err(ChainRefusal::new(ChainError::NoCa, &ca));
        }
    }

    if authorities.is_empty() {
        return check_leaf(pair);
    }
    verify_against(pair, &authorities, now)
}

fn check_leaf(pair: &KeyPair) -> Result<(), ChainRefusal> {
    let leaf = PathCertificate::parse(pair.leaf()).ok_or_else(ChainRefusal::unreadable)?;
    // Its own key shows whether it is self-signed, and whether its algorithm is still accepted.
    let with_own_key = leaf.signed.verify(&leaf.key, &mut SignatureBudget(1));
    let seems_self_signed = leaf.is_self_issued() && leaf.extensions.issuer_key_id.is_none();
    let error = match leaf.extensions.defect {
        Some(defect) => defect,
        None if !leaf.has_extended_usage(Purpose::Server) => ChainError::Purpose,
        None if !leaf.has_key_usage(Purpose::Server) => ChainError::KeyUsage,
        // It has the subject of its CA, so OpenSSL looks for no issuer.
        None if seems_self_signed && with_own_key == Err(ChainError::BadSignature) => {
            ChainError::SelfSigned
        }
        None if !leaf.is_self_issued() && with_own_key == Err(ChainError::Algorithm) => {
            ChainError::Algorithm
        }
        None => return Ok(()),
    };
    Err(ChainRefusal::new(error, &leaf))
}

/// A certificate can name its issuer's serial number. To RFC 5280 that is a hint, but OpenSSL then
/// accepts no other edition of that CA.
fn check_issuer_serials(
    pair: &KeyPair,
    authorities: &[CertificateDer<'_>],
) -> Result<(), ChainRefusal> {
    let chain = &pair.certified.cert;
    let all: Vec<_> = chain
        .iter()
        .chain(authorities)
        .filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1))
        .collect();
    for child in all.iter().take(chain.len()) {
        let wanted =
            child
                .extensions()
                .iter()
                .find_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::AuthorityKeyIdentifier(issuer) => issuer.authority_cert_serial,
                    _ => None,
                });
        let mut editions = all
            .iter()
            .filter(|ca| ca.subject() == child.issuer())
            .peekable();
        if let Some(wanted) = wanted
            && editions.peek().is_some()
            && editions.all(|ca| ca.raw_serial() != wanted)
        {
            return Err(ChainRefusal::about(
                ChainError::UnknownIssuer,
                child.as_raw(),
            ));
        }
    }
    Ok(())
}

fn above(pair: &KeyPair) -> &[CertificateDer<'static>] {
    pair.certified.cert.get(1..).unwrap_or_default()
}
