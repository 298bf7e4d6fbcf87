//! Handshakes with client authentication at the edge. Any client that proves possession of its
//! private key is accepted; the verification result is stored for its requests.

use std::cell::Cell;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use rustls::server::ProducesTickets;
use rustls::{CertificateError, DistinguishedName, Error};
use rustls_pki_types::CertificateDer;

use super::{ChainError, ChainTrust, ChainVerification, ClientAuthorities, authorities};
use crate::peer_verifier::{ExpectedClient, ExpectedPeer, PresentedChain};
use crate::tickets::Tickets;

tokio::task_local! {
    /// Verification result of the current handshake.
    static VERIFICATION: Cell<Option<ChainVerification>>;
}

/// Runs a handshake and returns the result of its certificate verification. The verifier and the
/// ticketer are shared by all handshakes of a policy, so the result is passed in a task-local
/// variable.
pub async fn with_verification<H: Future>(handshake: H) -> (H::Output, Option<ChainVerification>) {
    let handshake = async {
        let output = handshake.await;
        (output, VERIFICATION.with(Cell::get))
    };
    VERIFICATION.scope(Cell::new(None), handshake).await
}

/// Like [`with_verification`], but for one step of a handshake that does not run in its own task.
pub fn continue_verification<T>(
    verification: &mut Option<ChainVerification>,
    step: impl FnOnce() -> T,
) -> T {
    VERIFICATION.sync_scope(Cell::new(*verification), || {
        let output = step();
        *verification = VERIFICATION.with(Cell::get);
        output
    })
}

/// Accepts clients without a certificate or with an invalid one, and stores the verification
/// result.
#[derive(Debug)]
pub struct AnyClient(pub Arc<ClientAuthorities>);

impl AnyClient {
    fn verify(&self, chain: &PresentedChain<'_>) -> ChainTrust {
        let verification = self
            .0
            .verify(&leaf_first(chain), Timestamp::from(chain.now));
        // This fails outside `with_verification`, in which case the first request verifies the
        // certificate.
        let _ = VERIFICATION.try_with(|current| current.set(Some(verification)));
        verification.trust
    }
}

fn leaf_first<'a>(chain: &PresentedChain<'a>) -> Vec<CertificateDer<'a>> {
    [chain.leaf]
        .into_iter()
        .chain(chain.above)
        .cloned()
        .collect()
}

impl ExpectedPeer for AnyClient {
    fn admits(&self, chain: &PresentedChain<'_>) -> Result<(), Error> {
        self.verify(chain);
        Ok(())
    }
}

impl ExpectedClient for AnyClient {
    fn authorities(&self) -> &[DistinguishedName] {
        self.0.hints()
    }
}

/// Accepts only clients with a valid certificate.
#[derive(Debug)]
pub struct ValidClient(pub AnyClient);

impl ExpectedPeer for ValidClient {
    fn admits(&self, chain: &PresentedChain<'_>) -> Result<(), Error> {
        let trust = self.0.verify(chain);

        // No request follows that could log the rejection.
        if let ChainTrust::Bad(_) = trust
            && let Err(refusal) = self.0.0.validate(&leaf_first(chain), chain.now.into())
        {
            authorities::log(&refusal, chain.leaf, None, None);
        }

        match trust {
            ChainTrust::Good { .. } => Ok(()),
            ChainTrust::Bad(fault) if fault.is_unknown_authority() => {
                Err(CertificateError::UnknownIssuer.into())
            }
            // The client gets the alert `unsupported_certificate`.
            ChainTrust::Bad(ChainError::Purpose) => Err(CertificateError::InvalidPurpose.into()),
            ChainTrust::Bad(_) => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }
}

impl ExpectedClient for ValidClient {
    fn authorities(&self) -> &[DistinguishedName] {
        self.0.authorities()
    }

    fn is_required(&self) -> bool {
        true
    }
}

/// Session tickets that are only valid for hosts with the same authorities; rustls binds them to
/// the server name. Only clients with a valid certificate get one, so that others can present
/// another certificate next time.
#[derive(Debug)]
pub struct BoundTickets {
    pub tickets: Arc<Tickets>,
    pub authorities: Arc<ClientAuthorities>,
}

impl ProducesTickets for BoundTickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        self.tickets.lifetime()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        let verification = VERIFICATION.try_with(Cell::get).ok().flatten()?;
        match verification.trust {
            ChainTrust::Good { .. } => self.tickets.seal(plain, self.authorities.id().as_bytes()),
            ChainTrust::Bad(_) => None,
        }
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.tickets.open(cipher, self.authorities.id().as_bytes())
    }
}
