//! Fuzz targets for the parsers of this crate (feature `testing`). `fuzz/` calls them.

mod path;

use portcullis_base::names::canonical_host;
use rustls::server::Acceptor;

pub use self::path::certificate_path;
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
