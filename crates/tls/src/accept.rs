//! TLS handshakes with clients: read the ClientHello, select the certificate and policy, finish the
//! handshake.
//!
//! The caller decides once, when the ClientHello is complete, even if it arrives in several TCP
//! segments or TLS records. The caller also sets the deadline.

mod generated;
mod simulated;

use std::borrow::Cow;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use portcullis_base::handshake_cause::HandshakeCause;
use portcullis_base::names::{HostName, canonical_host};
use portcullis_certs::keys::{ClientKeys, KeyPairAlgorithm};
use rustls::server::{Acceptor, ClientHello, ServerConnection};
use rustls::sign::CertifiedKey;
use rustls::{AlertDescription, HandshakeKind, InvalidMessage, ProtocolVersion, ServerConfig};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use super::acme::{self, ChallengeTls};
use super::causes;
use super::client_auth::{ChainVerification, PresentedCertificate, with_verification};
use super::hello::{HelloReader, Plaintext, TlsStart, UnsupportedClient};
use super::key_exchange::KeyExchangeGroup;
use super::mesh::MeshClient;
use super::policy::{TlsPolicy, openssl_name};
use super::stream::TlsStream;
pub use portcullis_certs::map::ServedCertificate;

/// Result of [`accept`]. `P` identifies the backend of a passthrough.
// Nearly all connections are accepted, and a box would cost each an allocation.
#[allow(clippy::large_enum_variant)]
pub enum AcceptOutcome<P> {
    Accepted(AcceptedConnection),
    Passthrough(PassthroughConnection<P>),
    /// An ACME challenge was answered, and the connection is closed.
    Challenged,
}

/// A connection whose handshake is done by a backend.
pub struct PassthroughConnection<P> {
    pub stream: TcpStream,
    /// The bytes received so far: the ClientHello, and possibly more.
    pub sent: Vec<u8>,
    pub to: P,
    pub start: TlsStart,
}

/// A connection whose handshake is complete.
pub struct AcceptedConnection {
    pub stream: Box<TlsStream>,
    pub identity: ServedIdentity,
    /// HTTP/2 was negotiated, otherwise HTTP/1.1.
    pub http2: bool,
    /// The session was resumed, so no certificate was sent.
    pub resumed: bool,
    /// An OCSP response was available; rustls sends it to clients that request it.
    pub stapled: bool,
    pub start: TlsStart,
}

/// Certificate and policy of a connection, against which the Host of each request is checked.
pub struct ServedIdentity {
    /// The requested server name in canonical form; `None` without SNI or if it is an IP address.
    pub sni: Option<HostName>,
    pub certificate: Arc<ServedCertificate>,
    /// The default certificate was served because none covers the name.
    pub default: bool,
    /// The gateway has routes or a certificate for the name.
    pub known: bool,
    pub policy: Arc<TlsPolicy>,
    pub port: TlsPort,
    /// `TLSv1.2` or `TLSv1.3` after the handshake.
    pub version: &'static str,
    /// OpenSSL's name of the cipher suite, after the handshake.
    pub cipher: &'static str,
    /// The key exchange group, after the handshake.
    pub group: KeyExchangeGroup,
    /// The type of the key that was used. It differs from `certificate`'s if the client got the
    /// generated RSA certificate.
    pub key_type: KeyPairAlgorithm,
    /// The Gateway listener that the server name selected.
    pub listener: Option<Arc<str>>,
    /// The identity of a mesh client that presented its certificate in this handshake.
    pub client: Option<Rc<MeshClient>>,
    /// The client's certificate, on a host with client authentication.
    pub client_certificate: Option<Rc<PresentedCertificate>>,
}

impl ServedIdentity {
    /// Whether `policy` allows the negotiated version and cipher suite.
    #[inline]
    pub fn has_suite_of(&self, policy: &TlsPolicy) -> bool {
        // The first comparison lets most requests skip the search by name.
        self.policy.suites().is_within(policy.suites()) || policy.suites().contains(self.cipher)
    }

    /// Records the version, the cipher suite and the group of a completed handshake.
    #[inline]
    fn record_negotiated(&mut self, session: &ServerConnection) {
        self.version = match session.protocol_version() {
            Some(ProtocolVersion::TLSv1_2) => "TLSv1.2",
            Some(ProtocolVersion::TLSv1_3) => "TLSv1.3",
            _ => "",
        };
        self.cipher = session
            .negotiated_cipher_suite()
            .map_or("", |cipher| openssl_name(cipher.suite()));
        self.group = KeyExchangeGroup::from_session(session);
    }

    /// Records the client's certificate, if the policy requested one. A resumed session has the
    /// certificates of its first handshake and no `verification`, so its first request verifies
    /// them.
    #[inline]
    fn record_client_certificate(
        &mut self,
        session: &ServerConnection,
        verification: Option<ChainVerification>,
    ) {
        if let Some(authorities) = self.policy.authorities() {
            let verified = verification.map(|verification| (authorities.clone(), verification));
            self.client_certificate = session
                .peer_certificates()
                .and_then(|chain| PresentedCertificate::new(chain, verified))
                .map(Rc::new);
        }
    }
}

/// The kind of port that accepted a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsPort {
    /// Public HTTPS.
    Https,
    /// Mesh traffic; clients are requested to present a certificate.
    Mesh,
}

/// A complete ClientHello, which the caller of [`accept`] uses to select the certificate and
/// policy.
pub struct Hello<'a>(pub(super) ClientHello<'a>);

impl Hello<'_> {
    /// Returns the requested server name in canonical form, or `None` without SNI or for an IP
    /// address.
    pub fn server_name(&self) -> Option<Cow<'_, str>> {
        // rustls returns no name for an address.
        self.0
            .server_name()
            .and_then(|name| canonical_host(name).ok())
    }

    pub(super) fn host_name(&self) -> Option<HostName> {
        HostName::new(&self.server_name()?).ok()
    }

    /// Whether the client offers only the TLS-ALPN-01 protocol (RFC 8737, section 3).
    pub fn is_acme_validation(&self) -> bool {
        self.0
            .alpn()
            .is_some_and(|offered| offered.eq([acme::PROTOCOL]))
    }

    /// Returns the certificate key types that the client accepts under `policy`.
    pub fn keys(&self, policy: &TlsPolicy) -> ClientKeys {
        policy.keys(&self.0)
    }
}

/// Decision after the ClientHello.
// The large variant is not boxed, because that would cost nearly every connection an allocation.
#[allow(clippy::large_enum_variant)]
pub enum HelloAction<P> {
    Handshake(HandshakeParameters),
    /// A backend does the handshake. The bytes read so far must have been recorded.
    Passthrough(P),
    Challenge(ChallengeTls),
}

/// Parameters of the handshake.
pub struct HandshakeParameters {
    pub identity: ServedIdentity,
    /// Certificate for rustls, with an OCSP response if a valid one is available.
    pub certified: Arc<CertifiedKey>,
    pub stapled: bool,
    /// The decrypted bytes go to a backend, whatever their protocol.
    pub is_relayed: bool,
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The connection closed before a complete ClientHello, as with TCP health checks and port
    /// scanners.
    #[error("connection closed before a ClientHello: {0}")]
    Closed(io::Error),
    #[error("not TLS")]
    NotTls,
    /// Nothing was sent yet, so the caller can respond.
    #[error("not TLS")]
    Plaintext(Box<Plaintext>),
    #[error("unknown server name, rejected because of ssl-reject-handshake")]
    UnrecognizedName,
    #[error("no TLSRoute for the server name")]
    NoRoute,
    #[error("no root certificates to verify mesh clients")]
    NoTrust,
    /// Carries the requested server name, which the caller of [`accept`] has not seen.
    #[error("the client supports neither TLS 1.2 nor TLS 1.3")]
    ObsoleteVersion(Option<HostName>),
    #[error("not complete within tls-handshake-timeout")]
    Timeout,
    #[error("closed to make room for a new connection")]
    CrowdedOut,
    #[error("{1}")]
    Failed(HandshakeCause, io::Error),
}

impl HandshakeError {
    pub fn cause(&self) -> HandshakeCause {
        match self {
            Self::Closed(_) => HandshakeCause::Closed,
            Self::NotTls | Self::Plaintext(_) => HandshakeCause::NotTls,
            Self::UnrecognizedName => HandshakeCause::UnrecognizedName,
            Self::NoRoute => HandshakeCause::NoRoute,
            Self::NoTrust => HandshakeCause::NoTrust,
            Self::ObsoleteVersion(_) => HandshakeCause::ProtocolVersion,
            Self::Timeout => HandshakeCause::Timeout,
            Self::CrowdedOut => HandshakeCause::CrowdedOut,
            Self::Failed(cause, _) => *cause,
        }
    }

    /// Returns the alert for a ClientHello that the caller of [`accept`] has rejected.
    fn alert(&self) -> AlertDescription {
        match self {
            Self::UnrecognizedName => AlertDescription::UnrecognisedName,
            _ => AlertDescription::InternalError,
        }
    }

    /// Classifies an error from rustls or from the socket.
    pub(super) fn failed(error: io::Error) -> Self {
        Self::Failed(
            causes::tls_error(&error).map_or(HandshakeCause::Aborted, causes::classify_error),
            error,
        )
    }
}

/// Reads the ClientHello and does what `decide` returns for it: completes the handshake, hands the
/// connection over for passthrough, or answers an ACME challenge.
pub async fn accept<P>(
    incoming: HelloReader,
    decide: impl FnOnce(&Hello<'_>) -> Result<HelloAction<P>, HandshakeError>,
) -> Result<AcceptOutcome<P>, HandshakeError> {
    let tls_start = incoming.start;
    let start = {
        let mut acceptor = LazyConfigAcceptor::new(Acceptor::default(), incoming);
        let hello = (&mut acceptor).await;
        hello.map_err(|error| explain_rejected_hello(error, acceptor.take_io()))?
    };
    let HelloReader { stream, read, .. } = start.io;
    let mut start = StartHandshake::from_parts(start.accepted, stream);

    let answer = decide(&Hello(start.client_hello()));
    let HandshakeParameters {
        mut identity,
        mut certified,
        stapled,
        is_relayed,
    } = match answer {
        Ok(HelloAction::Handshake(decision)) => decision,
        Ok(HelloAction::Passthrough(to)) => {
            // The backend does the handshake, so it needs the bytes that were already read.
            let sent = read.unwrap_or_default();
            return Ok(AcceptOutcome::Passthrough(PassthroughConnection {
                stream: start.io,
                sent,
                to,
                start: tls_start,
            }));
        }
        Ok(HelloAction::Challenge(challenge)) => {
            // Challenges are rare, and boxing keeps this future small for all other connections.
            Box::pin(challenge.answer(start)).await;
            return Ok(AcceptOutcome::Challenged);
        }
        // No listener or TLSRoute serves the name, so the connection closes without an answer.
        Err(HandshakeError::NoRoute) => return Err(HandshakeError::NoRoute),
        Err(error) => {
            // Other errors get an alert, so that the client can report the reason.
            let alert = error.alert();
            send_alert(&mut start.io, alert).await;
            return Err(error);
        }
    };

    // This is only needed to explain a failure, but by then rustls has consumed the ClientHello.
    let shares_cipher_suite = identity.policy.shares_cipher_suite(&start.client_hello());

    // The generated default certificate, which has no Secret, has an ECDSA key. A client that
    // supports only RSA gets a second one. If that cannot be generated, the handshake continues
    // with the first, and fails in the negotiation.
    if identity.certificate.secret.is_none()
        && generated::is_needed(identity.policy.keys(&start.client_hello()))
        && let Some(with_rsa) = Box::pin(generated::with_rsa()).await
    {
        certified = with_rsa;
        identity.key_type = KeyPairAlgorithm::Rsa;
    }

    let mut config = identity
        .policy
        .for_handshake(certified, &start.client_hello());

    // The decrypted bytes go to a backend that may speak any protocol, not just HTTP.
    if is_relayed {
        accept_any_protocol(
            &mut Arc::make_mut(&mut config).alpn_protocols,
            &start.client_hello(),
        );
    }

    let session = negotiate(start, config).await;
    let mut stream = session.map_err(|error| negotiation_error(error, shares_cipher_suite))?;

    // With client authentication, the verification result is kept for the connection's requests.
    let (completed, verification) = match identity.policy.authorities() {
        Some(_) => with_verification(stream.handshake()).await,
        None => (stream.handshake().await, None),
    };
    completed.map_err(HandshakeError::failed)?;

    let session = &stream.session;
    let http2 = session.alpn_protocol() == Some(b"h2");
    let resumed = session.handshake_kind() == Some(HandshakeKind::Resumed);
    identity.record_negotiated(session);
    // A resumed session presents no certificate, so it never provides a mesh identity.
    if !resumed {
        let mesh_client = identity.policy.mesh_client(session.peer_certificates());
        identity.client = mesh_client.map(Rc::new);
    }
    identity.record_client_certificate(session, verification);

    Ok(AcceptOutcome::Accepted(AcceptedConnection {
        stream,
        identity,
        http2,
        resumed,
        stapled,
        start: tls_start,
    }))
}

/// Lets rustls choose the version, the cipher suite and the group. If that fails, there is no session
/// yet that could send the alert, so it is sent here.
pub(super) async fn negotiate(
    mut start: StartHandshake<TcpStream>,
    config: Arc<ServerConfig>,
) -> Result<Box<TlsStream>, rustls::Error> {
    let (error, mut alert) = match start.accepted.into_connection(config) {
        Ok(session) => return Ok(TlsStream::new(start.io, session)),
        Err(failure) => failure,
    };

    // Errors do not matter, because the connection closes anyway.
    let mut record = Vec::new();
    let _ = alert.write_all(&mut record);
    let _ = start.io.write_all(&record).await;
    Err(error)
}

/// Classifies why rustls could not agree on parameters with a ClientHello.
#[cold]
fn negotiation_error(error: rustls::Error, shares_cipher_suite: bool) -> HandshakeError {
    let cause = match causes::classify_error(&error) {
        // rustls checks groups first, and a client without ECDHE suites has no reason to offer any.
        HandshakeCause::KeyExchangeGroup if !shares_cipher_suite => HandshakeCause::CipherSuite,
        cause => cause,
    };
    HandshakeError::Failed(cause, io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Chooses the ALPN protocol for a backend whose protocol is unknown. A client that offers only one
/// protocol gets it; any other gets the one that more servers speak.
fn accept_any_protocol(accepted: &mut Vec<Vec<u8>>, hello: &ClientHello<'_>) {
    let offered: Vec<&[u8]> = hello
        .alpn()
        .into_iter()
        .flatten()
        .filter(|protocol| *protocol != acme::PROTOCOL)
        .collect();
    let common = [b"http/1.1".as_slice(), b"h2"]
        .into_iter()
        .find(|protocol| offered.contains(protocol));

    let chosen = match offered[..] {
        [only] => Some(only),
        _ => common,
    };
    *accepted = Vec::from_iter(chosen.map(Vec::from));
}

/// Sends a fatal alert such as `unrecognized_name` (RFC 6066, section 3). Before the ServerHello
/// alerts are unencrypted.
async fn send_alert(stream: &mut TcpStream, alert: AlertDescription) {
    const ALERT_RECORD: u8 = 21;
    const FATAL: u8 = 2;
    // The record has the version TLS 1.2 and two bytes of content (RFC 8446, section 5.1).
    let alert = [ALERT_RECORD, 3, 3, 0, 2, FATAL, u8::from(alert)];

    // Errors do not matter, because the connection closes anyway.
    let _ = stream.write_all(&alert).await;
    let _ = stream.shutdown().await;
}

/// Like [`hello_error`], but also recognizes plain HTTP and obsolete TLS from the received bytes.
#[cold]
fn explain_rejected_hello(error: io::Error, incoming: Option<HelloReader>) -> HandshakeError {
    match incoming.and_then(HelloReader::into_unsupported) {
        Some(UnsupportedClient::Plaintext(plaintext)) => {
            HandshakeError::Plaintext(Box::new(plaintext))
        }
        Some(UnsupportedClient::ObsoleteTls(name)) if causes::tls_error(&error).is_some() => {
            HandshakeError::ObsoleteVersion(name)
        }
        _ => hello_error(error),
    }
}
/// Classifies an error that occurred before the end of the ClientHello.
pub(super) fn hello_error(error: io::Error) -> HandshakeError {
    match causes::tls_error(&error) {
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            HandshakeError::NotTls
        }
        Some(_) => HandshakeError::failed(error),
        None => HandshakeError::Closed(error),
    }
}
