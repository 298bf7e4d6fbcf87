//! Verification of servers without a configured CA. The roots of the machine belong to private CAs, so they get the
//! verifier for those (`docs/adr/0070-one-verifier-for-private-cas.md`), and are only read when one is needed.

use std::sync::{Arc, LazyLock};

use portcullis_certs::crypto::provider;
use portcullis_certs::roots::{OF_MACHINE, PUBLIC};
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};

use super::IssuedBy;
use crate::path::{Certificate, Profile, Trust};
use crate::peer_verifier::{ExpectedPeer, PeerVerifier, PresentedChain};

static PRIVATE: LazyLock<Option<IssuedBy>> = LazyLock::new(|| issued_by(&[]));

fn issued_by(further: &[CertificateDer<'static>]) -> Option<IssuedBy> {
    let roots = OF_MACHINE
        .iter()
        .chain(further)
        .filter(|der| Certificate::parse(der).is_some());
    let roots: Vec<_> = roots.cloned().collect();
    Trust::new(Profile::Edge, &roots, &[[]; 0])
        .ok()
        .filter(|_| !roots.is_empty())
        .map(IssuedBy::new)
}

pub fn verifier() -> Arc<dyn ServerCertVerifier> {
    Arc::new(PeerVerifier::new(DefaultRoots(None)))
}

pub fn verifier_with(further: &[CertificateDer<'static>]) -> Arc<dyn ServerCertVerifier> {
    Arc::new(PeerVerifier::new(DefaultRoots(issued_by(further))))
}

/// With other private roots than those of the machine alone.
#[derive(Debug)]
struct DefaultRoots(Option<IssuedBy>);

impl DefaultRoots {
    fn private(&self) -> Option<&IssuedBy> {
        self.0.as_ref().or_else(|| PRIVATE.as_ref())
    }
}

impl ExpectedPeer for DefaultRoots {
    fn admits(&self, chain: &PresentedChain<'_>) -> Result<(), Error> {
        let algorithms = provider().signature_verification_algorithms.all;
        let public = ParsedCertificate::try_from(chain.leaf).and_then(|leaf| {
            verify_server_cert_signed_by_trust_anchor(
                &leaf,
                &PUBLIC,
                chain.above,
                chain.now,
                algorithms,
            )
        });
        public.or_else(|error| match self.private() {
            Some(private) if error == CertificateError::UnknownIssuer.into() => {
                private.admits(chain)
            }
            Some(private) => private.admits(chain).or(Err(error)),
            None => Err(error),
        })
    }

    fn admits_name(&self, leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
        let public =
            ParsedCertificate::try_from(leaf).and_then(|leaf| verify_server_name(&leaf, name));
        public.or_else(|error| {
            self.private()
                .and_then(|it| it.admits_name(leaf, name).ok())
                .ok_or(error)
        })
    }
}
