//! Shared intermediate certificates, so that 10,000 certificates of one issuer need its bytes only
//! once.
//!
//! rustls requires owned or static bytes, so shared certificates are never freed. [`LIMIT`] bounds
//! their total size; beyond it each chain gets its own copy.

use std::collections::HashSet;
use std::sync::LazyLock;

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;

/// Maximum total bytes of shared certificates, about 4,000 intermediates.
const LIMIT: usize = 4 * 1024 * 1024;

#[derive(Default)]
struct Interned {
    certificates: HashSet<&'static [u8]>,
    bytes: usize,
}

static INTERNED: LazyLock<Mutex<Interned>> = LazyLock::new(Mutex::default);

/// Returns the shared copy of `der`, if there is one.
pub(super) fn find(der: &[u8]) -> Option<&'static [u8]> {
    let interned = INTERNED.lock();
    interned.certificates.get(der).copied()
}

/// Returns a shared certificate with these bytes.
pub(super) fn intern(der: &[u8]) -> CertificateDer<'static> {
    let mut interned = INTERNED.lock();
    if let Some(shared) = interned.certificates.get(der) {
        return CertificateDer::from(*shared);
    }
    if interned.bytes + der.len() > LIMIT {
        return CertificateDer::from(der.to_vec());
    }
    let shared: &'static [u8] = Box::leak(der.into());
    interned.bytes += shared.len();
    interned.certificates.insert(shared);
    CertificateDer::from(shared)
}
