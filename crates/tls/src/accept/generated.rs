//! The generated default certificate for clients that support only RSA, such as some load
//! balancers.
//!
//! An RSA key takes about a tenth of a second, so the first such client causes it, on a thread of
//! its own. So does the first one after the certificate has expired.

use std::sync::Arc;

use portcullis_base::clock::now;
use portcullis_certs::keys::{Algorithm, ClientKeys, KeyPair};
use rustls::sign::CertifiedKey;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

pub fn is_needed(client: ClientKeys) -> bool {
    !client.accepts(Algorithm::EcdsaP256) && client.accepts(Algorithm::Rsa)
}

pub async fn with_rsa() -> Option<Arc<CertifiedKey>> {
    static PAIR: Mutex<Option<KeyPair>> = Mutex::const_new(None);

    let mut current = PAIR.lock().await;
    if let Some(pair) = &*current
        && pair.is_accepted_at(now())
    {
        return Some(pair.certified.clone());
    }

    // The thread takes the lock along, so that the key is kept if its client leaves.
    let generated = spawn_blocking(move || {
        let pair = KeyPair::generate_default_with_rsa().ok()?;
        Some(current.insert(pair).certified.clone())
    });
    generated.await.ok().flatten()
}
