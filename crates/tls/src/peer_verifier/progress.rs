//! How far a handshake got before it failed.

use std::cell::Cell;

tokio::task_local! {
    static HAS_CERTIFICATE: Cell<bool>;
}

/// Also returns whether the server got as far as its certificate, which rustls does not say after a failure.
pub async fn observe<H: Future>(handshake: H) -> (H::Output, bool) {
    HAS_CERTIFICATE
        .scope(Cell::new(false), async {
            (handshake.await, HAS_CERTIFICATE.with(Cell::get))
        })
        .await
}

pub fn note_certificate() {
    // Fails outside of `observe`.
    let _ = HAS_CERTIFICATE.try_with(|it| it.set(true));
}
