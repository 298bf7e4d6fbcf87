//! Verifies a chain that the gateway serves, as its clients would. Names are not checked.

use portcullis_base::clock::Timestamp;
use portcullis_certs::keys::KeyPair;
use rustls_pki_types::{CertificateDer, UnixTime};

use super::{ChainError, ChainRefusal, PathCertificate, Profile, Purpose, Trust};
use crate::client::default_roots;
use crate::peer_verifier::PresentedChain;

/// Whether it verifies against Mozilla's roots or those of the machine.
pub fn is_public(pair: &KeyPair, now: Timestamp) -> bool {
    default_roots::admit(&PresentedChain {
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

    if authorities.is_empty() {
        return check_leaf(pair);
    }
    verify_against(pair, &authorities, now)
}

fn check_leaf(pair: &KeyPair) -> Result<(), ChainRefusal> {
    let leaf = PathCertificate::parse(pair.leaf()).ok_or_else(ChainRefusal::unreadable)?;
    let error = match leaf.extensions.defect {
        Some(defect) => defect,
        None if !leaf.has_extended_usage(Purpose::Server) => ChainError::Purpose,
        None if !leaf.has_key_usage(Purpose::Server) => ChainError::KeyUsage,
        None => return Ok(()),
    };
    Err(ChainRefusal::new(error, &leaf))
}

fn above(pair: &KeyPair) -> &[CertificateDer<'static>] {
    pair.certified.cert.get(1..).unwrap_or_default()
}
