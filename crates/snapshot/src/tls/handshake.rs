//! Selection of certificate, staple and TLS policy: a pure function of the snapshot and the ClientHello.

use std::net::IpAddr;
use std::sync::Arc;

use portcullis_base::names::HostName;
use portcullis_certs::map::{self, Certificate, HostCertificates};
use portcullis_tls::accept::{HandshakeError, HandshakeParameters, Hello, ServedIdentity, TlsPort};
use portcullis_tls::policy::TlsPolicy;

use crate::Snapshot;
use crate::routing::gateways::{Listener, ListenerMode, SiteKey};
use crate::routing::hosts::PassedHost;

impl Snapshot {
    /// The passthrough backend for a ClientHello, or `None` if the gateway terminates TLS.
    ///
    /// # Errors
    ///
    /// A TLS listener of a Gateway has no route for the name.
    pub fn passthrough(
        &self,
        site: SiteKey,
        hello: &Hello<'_>,
    ) -> Result<Option<PassedHost>, HandshakeError> {
        let sni = hello.server_name();
        let listener = self.listener(site, sni.as_deref());
        if listener.is_none() && matches!(site, SiteKey::Own(_)) {
            return Err(HandshakeError::NoRoute);
        }
        if let Some(listener) =
            listener.filter(|listener| listener.mode == ListenerMode::TlsPassthrough)
        {
            return listener
                .backend(sni.as_deref())
                .map(Some)
                .ok_or(HandshakeError::NoRoute);
        }
        Ok(if listener.is_some() {
            None
        } else {
            self.ingress_passthrough(hello)
        })
    }

    fn ingress_passthrough(&self, hello: &Hello<'_>) -> Option<PassedHost> {
        if !self.hosts.has_passthrough() {
            return None;
        }
        let sni = hello.server_name()?;
        let passthrough = self.hosts.find_named(&sni)?.passthrough.clone()?;
        Some(PassedHost {
            name: Some(HostName::new(&sni).ok()?),
            passthrough,
        })
    }

    /// Answers a ClientHello at `now`, in seconds since the Unix epoch. `local` is the address that the client
    /// connected to; it matters only with several certificates for addresses.
    ///
    /// # Errors
    /// The settings reject unknown names, or the mesh has no root certificates yet.
    pub fn answer(
        &self,
        port: TlsPort,
        site: SiteKey,
        hello: &Hello<'_>,
        local: Option<IpAddr>,
        now: u64,
    ) -> Result<HandshakeParameters, HandshakeError> {
        let sni = hello.server_name();
        if port == TlsPort::Https && !self.gateways.0.is_empty() {
            let listener = self.listener(site, sni.as_deref());
            if listener.is_some() || matches!(site, SiteKey::Own(_)) {
                return self.answer_for(listener, hello, local, now);
            }
        }
        let bound = sni.as_deref().and_then(|name| self.certificates.find(name));
        let known = bound.is_some()
            || sni
                .as_deref()
                .is_some_and(|name| self.hosts.find_named(name).is_some());
        if self.settings.ssl_reject_handshake && !known {
            return Err(HandshakeError::UnrecognizedName);
        }
        let certificates = bound.unwrap_or_else(|| self.default_for(port, sni.as_deref(), local));
        let host = self.hosts.for_handshake(sni.as_deref());
        let policy = self
            .tls_policy(port, host)
            .ok_or(HandshakeError::NoTrust)?
            .clone();
        let name = sni.as_deref();
        let keys = hello.keys(&policy);
        let certificate = self.certificates.select(certificates, name, keys);
        let certificate = self
            .certificates
            .or_valid(certificate, (name, keys), false, now.cast_signed())
            .clone();
        let default = bound.is_none();
        let listener = None;
        Ok(self.decision(
            hello,
            Choice {
                certificate,
                default,
                known,
                policy,
                port,
                listener,
            },
            now,
        ))
    }

    /// The handshake with a listener of a Gateway.
    fn answer_for(
        &self,
        listener: Option<&Arc<Listener>>,
        hello: &Hello<'_>,
        local: Option<IpAddr>,
        now: u64,
    ) -> Result<HandshakeParameters, HandshakeError> {
        let listener = listener.ok_or(HandshakeError::UnrecognizedName)?;
        if listener.mode == ListenerMode::TlsTerminate
            && listener.backend(hello.server_name().as_deref()).is_none()
        {
            return Err(HandshakeError::NoRoute);
        }
        let host = listener.for_handshake(hello.server_name().as_deref());
        let policy = listener
            .tls
            .as_ref()
            .or(self.tls_policy(TlsPort::Https, host));
        let policy = policy.ok_or(HandshakeError::NoTrust)?.clone();
        let sni = hello.server_name();
        let keys = hello.keys(&policy);
        let (certificate, default) = if listener.inherits_certificates(sni.as_deref()) {
            let common = sni
                .as_deref()
                .and_then(|name| self.common_certificates(name));
            let certificates =
                common.unwrap_or_else(|| self.default_for(TlsPort::Https, sni.as_deref(), local));
            (Some(certificates.select(keys)), common.is_none())
        } else {
            (listener.certificate_for(sni.as_deref(), keys), false)
        };
        let mut certificate = certificate.ok_or(HandshakeError::UnrecognizedName)?;
        if listener.uses_default_certificate {
            certificate = self.certificates.or_valid(
                certificate,
                (sni.as_deref(), keys),
                true,
                now.cast_signed(),
            );
        }
        let choice = Choice {
            certificate: certificate.clone(),
            default,
            known: true,
            policy,
            port: TlsPort::Https,
            listener: Some(listener.id.clone()),
        };
        let is_relayed = listener.mode == ListenerMode::TlsTerminate;
        Ok(HandshakeParameters {
            is_relayed,
            ..self.decision(hello, choice, now)
        })
    }

    /// Clients send no server name when they connect to an address.
    fn default_for(
        &self,
        port: TlsPort,
        sni: Option<&str>,
        local: Option<IpAddr>,
    ) -> &Arc<HostCertificates> {
        let of_address = (sni.is_none() && port == TlsPort::Https)
            .then(|| self.address_certificates.find(local));
        of_address.flatten().unwrap_or(&self.certificates.default)
    }

    fn decision(&self, hello: &Hello<'_>, choice: Choice, now: u64) -> HandshakeParameters {
        let Choice {
            certificate,
            default,
            known,
            policy,
            port,
            listener,
        } = choice;
        let sni = hello
            .server_name()
            .and_then(|name| HostName::new(&name).ok());
        let with_staple = map::stapled(&self.certificates.staples, &certificate.pair, now);
        HandshakeParameters {
            certified: with_staple.unwrap_or(&certificate.pair.certified).clone(),
            stapled: with_staple.is_some(),
            is_relayed: false,
            identity: ServedIdentity {
                sni,
                certificate,
                default,
                known,
                policy,
                port,
                version: "",
                cipher: "",
                listener,
                client: None,
                client_certificate: None,
            },
        }
    }
}

/// The certificate and policy selected for a handshake.
struct Choice {
    certificate: Arc<Certificate>,
    default: bool,
    known: bool,
    policy: Arc<TlsPolicy>,
    port: TlsPort,
    listener: Option<Arc<str>>,
}
