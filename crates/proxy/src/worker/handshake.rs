//! A client's TLS handshake: gets the certificate from the current snapshot, applies the time
//! limit, and counts the outcome.

use std::cell::Cell;
use std::net::SocketAddr;
use std::pin::{Pin, pin};

use portcullis_base::clock;
use portcullis_base::handshake_cause::HandshakeCause;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_net::connections::{Evicted, OpenConnection};
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_telemetry::host_events::CertificateId;
use portcullis_telemetry::logging::is_debug;
use portcullis_telemetry::negotiations::Negotiated;
use portcullis_tls::accept::{
    AcceptOutcome, HandshakeError, Hello, HelloAction, ServedIdentity, TlsPort, accept,
};
use portcullis_tls::hello::HelloReader;
use tokio::net::TcpStream;

use super::debug_log;
use super::plain_http;
use super::postgres;
use super::shared::Worker;
use crate::layer4::RelayRoute;

/// The transport that carried a handshake.
#[derive(Clone, Copy)]
pub(super) enum HandshakeTransport {
    Tcp(SiteKey),
    /// Only the HTTPS port serves QUIC.
    Quic,
}

impl Worker {
    /// Reads the ClientHello, and then finishes the handshake, answers an ACME challenge or hands
    /// the connection over for passthrough. Returns `None` after counting a failure.
    ///
    /// `destination` is the address in the PROXY protocol header.
    pub(super) async fn handshake(
        &self,
        stream: TcpStream,
        (peer, destination): (&SocketAddr, Option<SocketAddr>),
        port: TlsPort,
        site: SiteKey,
        settings: &Settings,
        connection: &OpenConnection,
    ) -> Option<AcceptOutcome<RelayRoute>> {
        let has_passthrough = |snapshot: &Snapshot| {
            settings.enable_ssl_passthrough
                || snapshot
                    .gateways
                    .site(site)
                    .is_some_and(|site| site.has_passthrough())
        };

        // Besides `Https`, `port` can be the mesh port, which has neither passthrough nor
        // TLSRoutes. `may_pass` allows relaying the connection without decrypting it. `relays_tls`
        // allows PostgreSQL's `SSLRequest` before the ClientHello.
        let may_pass = port == TlsPort::Https && self.state.with_snapshot(has_passthrough);
        let relays_tls = port == TlsPort::Https
            && self
                .state
                .with_snapshot(|snapshot| snapshot.relays_tls(site));

        // The local address costs a system call, so it is read only if it can select the
        // certificate.
        let selects_by_address = self
            .state
            .with_snapshot(|snapshot| snapshot.address_certificates.has_several());
        let local = if selects_by_address {
            let address = destination.or_else(|| stream.local_addr().ok());
            address.map(|address| address.ip())
        } else {
            None
        };

        // `decide` runs inside the handshake, and stores these for the statistics.
        let host = Cell::new(None);
        let certificate = Cell::new(None);
        let decide = |hello: &Hello<'_>| {
            let select = || {
                let snapshot = self.state.snapshot();

                // A TLS-ALPN-01 validation must get the challenge certificate, whatever else serves
                // the host.
                if let Some(acme) = &snapshot.challenges
                    && let Some(challenge) = acme.on_hello(hello)
                {
                    return Ok(HelloAction::Challenge(challenge));
                }

                host.set(
                    snapshot
                        .host_pattern(site, hello.server_name().as_deref())
                        .cloned(),
                );
                if may_pass && let Some(host) = snapshot.passthrough(site, hello)? {
                    return Ok(HelloAction::Passthrough(RelayRoute { host, snapshot }));
                }

                let answer = snapshot.answer_client_hello(port, site, hello, local, clock::now());

                // Server names that get no matching certificate are recorded for on-demand
                // issuance. ACME provides no certificates for the mesh port.
                if let (Some(acme), TlsPort::Https) = (&snapshot.challenges, port) {
                    acme.on_answer(hello, &answer, peer.ip());
                }
                let parameters = answer?;
                certificate.set(Some(CertificateId::of(
                    &parameters.identity.certificate.pair.digest,
                )));
                Ok(HelloAction::Handshake(parameters))
            };

            let action = select();
            if is_debug() {
                debug_log::client_hello(*peer, hello, &action);
            }
            action
        };

        let handshake = pin!(async {
            let incoming = HelloReader::new(stream, may_pass).or_postgres(relays_tls);
            let plaintext = match accept(incoming, decide).await {
                // Only the HTTPS port answers a client without TLS. On the mesh port, that is just
                // a failed handshake.
                Err(HandshakeError::Plaintext(plaintext)) if port == TlsPort::Https => plaintext,
                outcome => return outcome,
            };

            // The client did not start with TLS. PostgreSQL clients request it first, and HTTP
            // clients get an explanation.
            if postgres::is_client(&plaintext) {
                return Box::pin(postgres::handshake(*plaintext, decide)).await;
            }
            // Errors do not matter, because the connection closes anyway.
            let _ = Box::pin(plain_http::reject(*plaintext, &self.state.deadlines)).await;
            Err(HandshakeError::NotTls)
        });
        let outcome = self
            .limit_handshake(pin!(self.pace.run(handshake)), settings, connection)
            .await;

        let host = match &outcome {
            // Such a ClientHello is rejected before `decide` sees it.
            Err(HandshakeError::ObsoleteVersion(name)) => self.matching_host(site, name.as_ref()),
            _ => host.take(),
        };
        self.record_outcome(*peer, &outcome, host, certificate.get());
        outcome.ok()
    }

    /// Counts a failure, and adds the handshake to the events of its host.
    #[inline]
    fn record_outcome(
        &self,
        peer: SocketAddr,
        outcome: &Result<AcceptOutcome<RelayRoute>, HandshakeError>,
        host: Option<HostPattern>,
        selected: Option<CertificateId>,
    ) {
        let failure = outcome.as_ref().err();
        if let Some(error) = failure {
            self.record_failure(peer, error, None, host.as_ref());
        }

        let Some(host) = host else { return };
        let presented = match outcome {
            // A resumed session has no Certificate message.
            Ok(AcceptOutcome::Accepted(accepted)) if accepted.resumed => None,
            _ => selected,
        };
        self.state.journal.host_events().add_handshake(
            host,
            presented,
            failure.map(HandshakeError::cause),
        );
    }

    /// Returns the configured host that a server name matches.
    pub(super) fn matching_host(
        &self,
        site: SiteKey,
        name: Option<&HostName>,
    ) -> Option<HostPattern> {
        let name = name?.as_str();
        self.state
            .with_snapshot(|snapshot| snapshot.host_pattern(site, Some(name)).cloned())
    }

    /// Counts and logs a failed handshake. `sni` is set if the log does not have it yet.
    pub(super) fn record_failure(
        &self,
        peer: SocketAddr,
        error: &HandshakeError,
        sni: Option<&HostName>,
        host: Option<&HostPattern>,
    ) {
        self.stats().handshakes_failed.count(error.cause(), host);

        // The verifier has logged the certificate, but knows neither the host nor the client.
        if let HandshakeCause::ClientCertificateInvalid | HandshakeCause::ClientCertificateUnknownCa =
            error.cause()
            && let Some(host) = host
        {
            let address = peer.ip().to_canonical();
            tracing::info!(host = host.to_string(), %address, "handshake failed: client certificate rejected");
        }
        if is_debug() {
            debug_log::failure(peer, sni, host, error);
        }
    }

    /// Counts the handshake and applies its timeout. Until its first request, the connection can be
    /// evicted.
    pub(super) async fn limit_handshake<T>(
        &self,
        handshake: Pin<&mut impl Future<Output = Result<T, HandshakeError>>>,
        settings: &Settings,
        connection: &OpenConnection,
    ) -> Result<T, HandshakeError> {
        let _counted = self.stats().handshakes.count();
        let handshake = self
            .state
            .deadlines
            .timeout(settings.tls_handshake_timeout, handshake);
        match connection.unless_evicted(handshake).await {
            Ok(Ok(result)) => {
                if result.is_ok() {
                    connection.set_idle();
                }
                result
            }
            Ok(Err(_)) => Err(HandshakeError::Timeout),
            Err(Evicted) => Err(HandshakeError::CrowdedOut),
        }
    }

    /// Counts a completed handshake.
    pub(super) fn count_handshake(
        &self,
        transport: HandshakeTransport,
        identity: &ServedIdentity,
        resumed: bool,
        stapled: bool,
    ) {
        self.count_negotiated(transport, identity, resumed);

        let stats = self.stats();
        if identity.default && identity.sni.is_some() {
            stats.sni_no_match.add_one();
        }

        // A resumed handshake presents no certificate, so the certificate counters are skipped.
        if resumed {
            stats.handshakes_resumed.add_one();
            return;
        }

        stats.handshakes_full.add_one();
        identity.certificate.handshakes.add_one();
        match (identity.default, identity.known) {
            (true, true) => stats.default_for_host.add_one(),
            (true, false) => stats.default_for_others.add_one(),
            (false, _) => {}
        }
        self.count_staple(identity, stapled);
    }

    fn count_negotiated(
        &self,
        transport: HandshakeTransport,
        identity: &ServedIdentity,
        resumed: bool,
    ) {
        let (site, is_http3) = match transport {
            HandshakeTransport::Tcp(site) => (site, false),
            HandshakeTransport::Quic => (SiteKey::Https, true),
        };
        let negotiated = Negotiated {
            version: identity.version,
            cipher_suite: identity.cipher,
            group: identity.group.name(),
            key_type: (!resumed).then(|| identity.key_type.name()),
            is_resumed: resumed,
            is_http3,
        };

        let negotiations = &self.stats().negotiations;
        let name = identity.sni.as_ref().map(HostName::as_str);
        self.state.with_snapshot(|snapshot| {
            let host = snapshot.host_pattern(site, name);
            negotiations.count(host, &negotiated, clock::now());
        });
    }

    fn count_staple(&self, identity: &ServedIdentity, stapled: bool) {
        let pair = &identity.certificate.pair;
        if stapled {
            self.stats().handshakes_stapled.add_one();
            return;
        }
        if pair.ocsp_responder.is_some() {
            self.stats().handshakes_unstapled.add_one();
        }
        if pair.must_staple {
            self.stats().must_staple_unstapled.add_one();
        }
    }
}
