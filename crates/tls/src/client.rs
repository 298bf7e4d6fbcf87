//! TLS client configurations for connections to backends, and readable errors.
//!
//! They are created when the configuration is compiled, and are shared by all workers. Certificates
//! are verified completely (chain, name and validity, or the SPIFFE ID within the mesh) or, if the
//! operator chose so, by their fingerprint or not at all. One mode never falls back to another.
//! `backend-protocol: HTTPS` does not verify by default.

use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::{fmt, io};

use futures_util::future::BoxFuture;
use portcullis_base::backend_tls_fault::TlsFault;
use portcullis_base::digests::Sha256;
use portcullis_base::pem;
use portcullis_certs::fetch::{FetchIo, FetchStream, TlsError, Verifier};
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{AlertDescription, CertificateError, ClientConfig, SupportedProtocolVersion};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::by_workload::ByWorkload;
use super::own_identity::OwnIdentity;
use super::path::{Profile, Trust, TrustError};
use super::peer_verifier::{ExpectedPeer, PeerVerifier, PresentedChain, progress};
use super::spiffe::SpiffeId;

mod backend;
pub(crate) mod default_roots;
mod faults;
mod pins;
#[cfg(test)]
mod tests;

/// A TLS connection to a backend.
pub type BackendTlsStream = tokio_rustls::client::TlsStream<TcpStream>;

pub(crate) use backend::IssuedBy;
pub use backend::{BackendTlsOptions, BackendTrust, ExpectedName};
pub use faults::{SecuredStream, fault_in};
pub use pins::CertificatePin;

/// TLS client configuration for a backend. Two are equal if they are clones or were created from
/// equal route settings; connections are only reused between equal ones.
#[derive(Clone)]
pub struct ClientTls(Arc<ClientTlsInner>);

struct ClientTlsInner {
    http1: Arc<ClientConfig>,
    http2: Arc<ClientConfig>,
    /// Whether the certificate must match the host name.
    verifies_names: bool,
    /// A hash of the route settings that it was created from, if any.
    id: Option<Sha256>,
}

/// Whether a verifier compares the certificate with the host name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NameCheck {
    Required,
    Skipped,
}

/// Common parameters of the configurations for both protocols.
struct ConfigTemplate<'a> {
    provider: Arc<CryptoProvider>,
    versions: &'a [&'static SupportedProtocolVersion],
    verifier: Arc<dyn ServerCertVerifier>,
    /// The gateway's client certificate.
    own: Option<Arc<dyn ResolvesClientCert>>,
}

impl ConfigTemplate<'_> {
    /// Builds the configurations for HTTP/1.1 and HTTP/2. Fails if the versions have no cipher
    /// suite.
    fn configs(&self) -> Result<[ClientConfig; 2], rustls::Error> {
        Ok([self.config(b"http/1.1")?, self.config(b"h2")?])
    }

    fn config(&self, alpn: &[u8]) -> Result<ClientConfig, rustls::Error> {
        let builder = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(self.versions)?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier.clone());
        let mut config = match &self.own {
            None => builder.with_no_client_auth(),
            Some(own) => builder.with_client_cert_resolver(own.clone()),
        };
        config.alpn_protocols = vec![alpn.to_vec()];
        Ok(config)
    }
}

/// Trusted root certificates.
pub enum TrustedRoots<'a> {
    /// Mozilla's roots and the system roots.
    Default,
    /// Only these certificates.
    Bundle(&'a [CertificateDer<'static>]),
    /// Only these certificates, as PEM.
    Pem(&'a [u8]),
}

/// The protocol to negotiate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Alpn {
    Http1,
    Http2,
    None,
}

/// Why the connection failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientTlsError {
    #[error("the certificate comes from an unknown authority")]
    UnknownCa,
    #[error("the certificate does not match the host name")]
    WrongName,
    #[error("the certificate has expired or is not valid yet")]
    Expired,
    #[error("the certificate is not the pinned one")]
    NotPinned,
    #[error("the certificate is invalid: {0}")]
    Certificate(String),
    #[error("the backend does not support the requested protocol (ALPN)")]
    Protocol,
    #[error("{0}")]
    Handshake(TlsFault, #[source] io::Error),
}

/// Why root certificates cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TrustedRootsError {
    #[error("the bundle has no certificate")]
    Empty,
    #[error("certificate {index} of the bundle is malformed")]
    Malformed { index: usize },
}

impl ClientTls {
    /// Accepts any certificate.
    pub fn unverified() -> Self {
        Self::with_verifier(
            Arc::new(PeerVerifier::new(AnyServer)),
            None,
            NameCheck::Skipped,
        )
    }

    /// Verifies servers against [`TrustedRoots::Default`].
    pub fn with_default_roots() -> Self {
        static SHARED: LazyLock<ClientTls> = LazyLock::new(|| {
            ClientTls::with_verifier(default_roots::verifier(), None, NameCheck::Required)
        });
        SHARED.clone()
    }

    /// Also trusts `further`, for a CA's OCSP responders and other servers. Their responses are
    /// signed, and TLS only hides which certificate is being checked. That certificate's issuer can
    /// therefore be trusted as a root, as is common in a private PKI.
    pub fn with_default_roots_and(further: &[CertificateDer<'static>]) -> Self {
        Self::with_verifier(
            default_roots::verifier_with(further),
            None,
            NameCheck::Required,
        )
    }

    /// Accepts certificates that chain to one of `roots` and match the host name.
    pub fn verified(roots: TrustedRoots<'_>) -> Result<Self, TrustedRootsError> {
        Ok(Self::with_verifier(
            verifier(roots)?,
            None,
            NameCheck::Required,
        ))
    }

    fn with_verifier(
        verifier: Arc<dyn ServerCertVerifier>,
        own: Option<Arc<dyn ResolvesClientCert>>,
        name_check: NameCheck,
    ) -> Self {
        let template = ConfigTemplate {
            provider: portcullis_certs::crypto::provider(),
            versions: rustls::ALL_VERSIONS,
            verifier,
            own,
        };
        let Ok(mut configs) = template.configs() else {
            unreachable!("the provider has suites for TLS 1.2 and 1.3")
        };

        if template.own.is_some() {
            // A resumed session would skip the verification against changed certificates and roots.
            for config in &mut configs {
                config.resumption = Resumption::disabled();
            }
        }
        Self::from_configs(configs, name_check == NameCheck::Required, None)
    }

    fn from_configs(
        [http1, http2]: [ClientConfig; 2],
        verifies_names: bool,
        id: Option<Sha256>,
    ) -> Self {
        Self(Arc::new(ClientTlsInner {
            http1: http1.into(),
            http2: http2.into(),
            verifies_names,
            id,
        }))
    }

    /// Performs the handshake. `name` is sent as SNI unless it is an IP address. Cancel-safe.
    pub async fn connect(
        &self,
        tcp: TcpStream,
        name: &str,
        address: IpAddr,
        alpn: Alpn,
    ) -> Result<BackendTlsStream, ClientTlsError> {
        // As in a `Host` header, an IPv6 address has brackets.
        let server = match ServerName::try_from(name.trim_matches(['[', ']'])) {
            Ok(server) => server.to_owned(),
            // A certificate cannot be checked against an invalid name. If names are not verified,
            // the address stands in for it, because rustls requires a server name.
            Err(_) if self.0.verifies_names => return Err(ClientTlsError::WrongName),
            Err(_) => ServerName::IpAddress(address.into()),
        };

        let config = match alpn {
            Alpn::Http1 => &self.0.http1,
            Alpn::Http2 => &self.0.http2,
            // The HTTP/1.1 configuration is copied without its ALPN list, so that no protocol is
            // offered.
            Alpn::None => &{
                let mut config = rustls::ClientConfig::clone(&self.0.http1);
                config.alpn_protocols.clear();
                Arc::new(config)
            },
        };
        let stream = handshake(config.clone(), server, tcp).await?;

        // Backends without ALPN support HTTP/1.1; HTTP/2 must be negotiated (RFC 9113, section
        // 3.2).
        match (alpn, stream.get_ref().1.alpn_protocol()) {
            (Alpn::Http1, None | Some(b"http/1.1"))
            | (Alpn::Http2, Some(b"h2"))
            | (Alpn::None, _) => Ok(stream),
            _ => Err(ClientTlsError::Protocol),
        }
    }
}

impl Verifier for ClientTls {
    fn secure<'a>(
        &'a self,
        stream: FetchStream,
        host: &'a str,
    ) -> BoxFuture<'a, Result<FetchStream, TlsError>> {
        Box::pin(async move {
            let server = ServerName::try_from(host.to_owned())?;
            Ok(Box::new(handshake(self.0.http1.clone(), server, stream).await?) as FetchStream)
        })
    }
}

/// TLS client configurations for mesh workloads, to which the gateway presents its own certificate.
/// Clones share them.
#[derive(Clone)]
pub struct MeshTls {
    identity: OwnIdentity,
    /// Accepts any workload.
    any: ClientTls,
    /// Configurations that accept a single workload, created on first use.
    by_workload: Arc<ByWorkload<ClientTlsInner>>,
}

impl MeshTls {
    pub fn new(identity: &OwnIdentity) -> Self {
        let identity = identity.clone();
        Self {
            any: mesh_client_tls(&identity, None),
            identity,
            by_workload: Arc::default(),
        }
    }

    /// Returns a configuration that accepts only `workload`, or any workload if it is unknown which
    /// one has the address.
    pub fn to(&self, workload: Option<&SpiffeId>) -> ClientTls {
        let Some(workload) = workload else {
            return self.any.clone();
        };
        let create = || mesh_client_tls(&self.identity, Some(workload.clone())).0;
        ClientTls(self.by_workload.get_or_create(workload, create))
    }
}

fn mesh_client_tls(identity: &OwnIdentity, workload: Option<SpiffeId>) -> ClientTls {
    let own: Arc<dyn ResolvesClientCert> = Arc::new(identity.clone());
    ClientTls::with_verifier(identity.verifier(workload), Some(own), NameCheck::Skipped)
}

impl PartialEq for ClientTls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || (self.0.id.is_some() && self.0.id == other.0.id)
    }
}

impl Eq for ClientTls {}

impl Hash for ClientTls {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match &self.0.id {
            Some(id) => id.hash(state),
            None => Arc::as_ptr(&self.0).hash(state),
        }
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls")
            .field("verifies_names", &self.0.verifies_names)
            .finish()
    }
}

fn verifier(roots: TrustedRoots<'_>) -> Result<Arc<dyn ServerCertVerifier>, TrustedRootsError> {
    match roots {
        TrustedRoots::Default => Ok(default_roots::verifier()),
        TrustedRoots::Bundle([]) => Err(TrustedRootsError::Empty),
        TrustedRoots::Bundle(certificates) => {
            match Trust::new(Profile::Edge, certificates, &[[]; 0]) {
                Ok(trust) => Ok(Arc::new(PeerVerifier::new(IssuedBy::new(trust)))),
                Err(TrustError::Certificate { index }) => {
                    Err(TrustedRootsError::Malformed { index })
                }
                Err(TrustError::List(_)) => Err(TrustedRootsError::Empty),
            }
        }
        TrustedRoots::Pem(text) => verifier(TrustedRoots::Bundle(
            &pem::parse_saved_file(text).map_err(|_| TrustedRootsError::Empty)?,
        )),
    }
}

pub(super) async fn handshake<S: FetchIo>(
    config: Arc<ClientConfig>,
    server: ServerName<'static>,
    tcp: S,
) -> Result<tokio_rustls::client::TlsStream<S>, ClientTlsError> {
    let (result, has_certificate) =
        progress::observe(TlsConnector::from(config).connect(server, tcp)).await;
    result.map_err(|error| match crate::causes::tls_error(&error) {
        Some(rustls::Error::InvalidCertificate(reason)) => explain_certificate(reason),
        Some(
            rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)
            | rustls::Error::NoApplicationProtocol,
        ) => ClientTlsError::Protocol,
        cause => ClientTlsError::Handshake(faults::handshake_fault(cause, has_certificate), error),
    })
}

/// Maps a certificate error from rustls to an error that an operator can act on.
fn explain_certificate(reason: &CertificateError) -> ClientTlsError {
    match reason {
        CertificateError::UnknownIssuer => ClientTlsError::UnknownCa,
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            ClientTlsError::WrongName
        }
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => ClientTlsError::Expired,
        // Only the verifier for pinned certificates returns this error.
        CertificateError::ApplicationVerificationFailure => ClientTlsError::NotPinned,
        // webpki reports this for self-signed certificates that are marked as a CA.
        CertificateError::Other(other)
            if matches!(
                other.0.downcast_ref(),
                Some(webpki::Error::CaUsedAsEndEntity)
            ) =>
        {
            ClientTlsError::UnknownCa
        }
        CertificateError::Other(other) => ClientTlsError::Certificate(other.to_string()),
        other => ClientTlsError::Certificate(other.to_string()),
    }
}

/// Accepts any server, even one whose certificate cannot be parsed. Handshake signatures are
/// therefore not verified either.
#[derive(Debug)]
struct AnyServer;

impl ExpectedPeer for AnyServer {
    fn admits(&self, _: &PresentedChain<'_>) -> Result<(), rustls::Error> {
        Ok(())
    }

    fn proves_key(&self) -> bool {
        false
    }
}
