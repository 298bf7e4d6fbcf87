//! The generated default certificate for clients that support only RSA, such as some load
//! balancers.
//!
//! An RSA key takes about a tenth of a second, so the first such client causes it, on a thread of
//! its own.

use std::sync::{Arc, LazyLock};

use portcullis_certs::keys::{Algorithm, ClientKeys, KeyPair};
use rustls::sign::CertifiedKey;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

pub fn is_needed(client: ClientKeys) -> bool {
    !client.accepts(Algorithm::EcdsaP256) && client.accepts(Algorithm::Rsa)
}

pub async fn with_rsa() -> Option<Arc<CertifiedKey>> {
    // The first keeps the key if its client leaves, and the second lets other clients wait without
    // a thread.
    static PAIR: LazyLock<Option<KeyPair>> =
        LazyLock::new(|| KeyPair::generate_default_with_rsa().ok());
    static READY: OnceCell<Option<&KeyPair>> = OnceCell::const_new();
    let pair = READY
        .get_or_init(async || spawn_blocking(|| PAIR.as_ref()).await.ok().flatten())
        .await;
    pair.map(|pair| pair.certified.clone())
}
