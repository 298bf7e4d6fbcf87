//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

use portcullis_base::clock::Timestamp;
use portcullis_base::names::canonical_host;
use rustls::server::Acceptor;

use crate::path::{Profile, Purpose, RevocationList, Trust};
use crate::spiffe::SpiffeId;

pub fn client_hello(bytes: &[u8]) {
    // In QUIC, the message has no record header.
    let _ = crate::quic::parse_hello(bytes.get(5..).unwrap_or_default());
    let _ = crate::hello::server_name(bytes);
    let mut acceptor = Acceptor::default();
    let mut rest = bytes;
    while !rest.is_empty() && acceptor.read_tls(&mut rest).is_ok_and(|read| read > 0) {
        match acceptor.accept() {
            Ok(None) => {}
            Ok(Some(accepted)) => {
                let _ = accepted.client_hello().server_name().map(canonical_host);
                return;
            }
            Err(_) => return,
        }
    }
}

/// `bytes` are a revocation list, or a certificate that is its own issuer. Without a CA, it must be
/// rejected.
pub fn certificate_path(bytes: &[u8]) {
    const NOW: Timestamp = Timestamp::from_unix(1_800_000_000);
    let chain = [bytes.into()];
    let trust_in = |bundle| Trust::new(Profile::Edge, bundle, &[[]; 0]);
    assert!(trust_in(&[]).is_ok_and(|it| {
        it.validate(&chain[0], &chain, Purpose::Client, NOW)
            .is_err()
    }));
    let _ = RevocationList::parse(bytes);
    if let Ok(trust) = trust_in(&chain) {
        let _ = (
            trust.validate(&chain[0], &[], Purpose::Server, NOW),
            trust.findings(Purpose::Client, NOW),
        );
    }
}

/// A valid SPIFFE ID must have exactly one spelling.
pub fn spiffe_id(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let Ok(id) = SpiffeId::parse(text) else {
        return;
    };
    assert_eq!(id.as_uri(), text);
    let again = SpiffeId::new(id.trust_domain(), id.namespace(), id.service_account());
    assert_eq!(again.expect("its own parts"), id);
}
