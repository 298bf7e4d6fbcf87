//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use std::sync::OnceLock;

use portcullis_base::clock::Timestamp;
use rustls_pki_types::CertificateDer;

use crate::keys::{FileContents, KeyPair};
use crate::ocsp::response;
use crate::ocsp::signed::Signed;
use crate::ocsp::testing::{Ca, UnsignedResponse};
use crate::revocation::crl::{self, CrlScope};
use crate::revocation::testing::UnsignedList;
use crate::testing::certificates::Authority;

/// Checks that only signed responses are accepted, although their unsigned parts may change. The
/// input is used both as a response and as a list of edits to valid responses from a CA and its
/// delegate: two bytes for the position, one for the value.
pub fn ocsp_response(bytes: &[u8]) {
    const NOW: Timestamp = Timestamp::from_unix(1_800_000_000);
    struct Good {
        leaf: CertificateDer<'static>,
        issuer: CertificateDer<'static>,
        responses: [Vec<u8>; 2],
    }
    static GOOD: OnceLock<Good> = OnceLock::new();
    let good = GOOD.get_or_init(|| {
        let ca = Ca::new("fuzz");
        let leaf = ca.leaf().issue().der;
        let delegate = ca.delegate("responder").issue();
        let mut by_delegate = delegate.signer();
        by_delegate.by_key = true;

        let unsigned = UnsignedResponse::good(&leaf, &ca.der, NOW);
        Good {
            responses: [unsigned.sign(&ca.signer()), unsigned.sign(&by_delegate)],
            leaf,
            issuer: ca.der,
        }
    });

    let verify = |der: &[u8]| response::verify(der, &good.leaf, &good.issuer, NOW);
    assert!(verify(bytes).is_err(), "invalid signature accepted");
    let _ = response::unverified_window(bytes);

    for mut edited in good.responses.clone() {
        for &[high, low, byte] in bytes.as_chunks().0 {
            let place = usize::from(u16::from_be_bytes([high, low])) % edited.len();
            edited[place] = byte;
        }
        if let Ok(staple) = verify(&edited) {
            assert_eq!((staple.this_update, staple.next_update), (NOW, NOW + 3600));
        }
    }
}

/// Parses a certificate and a private key, separated by NUL.
pub fn pem_pair(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == 0);
    let (certificates, key) = (
        parts.next().unwrap_or_default(),
        parts.next().unwrap_or_default(),
    );
    let _ = KeyPair::parse(certificates, key);
    let _ = FileContents::of(bytes);
}

/// Fuzzes the CRL parser. A tenant can sign any list, so the signed part is untrusted too. The
/// input is used as a CRL, as its signed part, and as a list of edits to a valid CRL: one byte for
/// the position, one for the value.
pub fn revocation_list(bytes: &[u8]) {
    const NOW: Timestamp = Timestamp::from_unix(1_800_000_000);
    static GOOD: OnceLock<(CrlScope, Vec<u8>)> = OnceLock::new();
    let (scope, message) = GOOD.get_or_init(|| {
        let (ca, url) = (Authority::new("fuzz"), "http://crl.example/");
        let list = UnsignedList::new(&ca, NOW, NOW + 1)
            .revoke(1, 1)
            .revoke(2, 6)
            .shard(url, |_| ())
            .sign();
        let message = Signed::read(&list).expect("a CRL").message.to_vec();
        (
            CrlScope {
                url: url.into(),
                issuer: ca.der(),
                aliases: Vec::new(),
            },
            message,
        )
    });
    let serials = [[1].into()].into();
    assert!(
        crl::verify(bytes, scope, &serials, NOW).is_err(),
        "invalid signature accepted"
    );
    let mut edited = message.clone();
    for &[place, byte] in bytes.as_chunks().0 {
        edited[usize::from(place) % message.len()] = byte;
    }
    for excerpt in [bytes, &edited]
        .into_iter()
        .flat_map(|message| crl::read(message, scope, &serials, NOW))
    {
        assert!(excerpt.next_update > NOW && excerpt.revoked.len() <= 1);
    }
}
