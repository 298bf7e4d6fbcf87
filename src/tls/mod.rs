//! TLS: keys, certificate selection, session tickets, and server and client configurations. Only this module uses
//! rustls.

pub mod accept;
pub mod acme;
pub mod client;
pub mod client_auth;
mod client_element;
mod distinguished_name;
pub mod hbone;
pub mod hbone_client;
pub mod hello;
pub mod keys;
pub mod mesh;
pub mod ocsp;
pub mod own_identity;
pub mod path;
pub(crate) mod peer_verifier;
pub mod policy;
pub mod quic;
pub mod services;
pub mod spiffe;
pub mod stream;
pub mod tickets;

use std::sync::{Arc, LazyLock};

use rustls::crypto::{CryptoProvider, aws_lc_rs};

/// Makes aws-lc-rs the default crypto provider. Must be called first in `main`.
pub fn install_provider() {
    // Fails only if it was called before.
    let _ = CryptoProvider::clone(&provider()).install_default();
}

/// aws-lc-rs with all cipher suites.
fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));
    PROVIDER.clone()
}
