//! Errors and TLS handshakes by host, for the admin page. Each worker collects them locally and
//! hands them over at its next tick, so that requests take no lock.

use std::net::{IpAddr, SocketAddr};

use ahash::HashMap;
use http::StatusCode;
use ipnet::IpNet;
use parking_lot::Mutex;
use portcullis_base::digests::ChainDigest;
use portcullis_base::handshake_cause::HandshakeCause;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use serde::{Deserialize, Serialize};

use super::reasons::HostErrorCause;

/// The most distinct errors that are stored until they are read. Errors with a client network may
/// use only half, so that clients from many networks cannot hide the errors of other hosts.
const MAX_ERRORS: usize = 4096;

/// A failed or denied request, or a failed handshake. Contains no text from the client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostErrorEvent {
    pub cause: HostErrorCause,
    /// `None` for a handshake.
    pub status: Option<StatusCode>,
    pub endpoint: Option<SocketAddr>,
    /// The authorization policy that denied the client.
    pub policy: Option<ObjectName>,
    /// Network of a denied client.
    pub network: Option<IpNet>,
}

impl HostErrorEvent {
    /// Returns whether the client exceeded a limit, although the status says that the server
    /// failed.
    pub fn is_limited(&self) -> bool {
        matches!(self.cause, HostErrorCause::Refusal(reason) if reason.is_denial())
            && self.status.is_some_and(|status| status.is_server_error())
    }

    pub fn new(cause: HostErrorCause, status: Option<StatusCode>) -> Self {
        Self {
            cause,
            status,
            endpoint: None,
            policy: None,
            network: None,
        }
    }

    /// Keeps the /24 or /48 of a denied client. The admin port has no authentication, so it shows
    /// no full addresses.
    #[must_use]
    pub fn with_client(self, client: IpAddr) -> Self {
        if !self.is_denial() {
            return Self {
                network: None,
                ..self
            };
        }

        let client = client.to_canonical();
        let network = IpNet::new(client, if client.is_ipv4() { 24 } else { 48 }).ok();
        Self {
            network: network.map(|network| network.trunc()),
            ..self
        }
    }

    /// Returns whether access control or a limit rejected the client.
    pub fn is_denial(&self) -> bool {
        matches!(
            self.status,
            Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
        ) || matches!(self.cause, HostErrorCause::Refusal(reason) if reason.is_denial())
    }
}

/// Handshake counts by outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct HandshakeCounts {
    pub completed: u32,
    pub failed: u32,
}

/// Identifies a certificate with its chain.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct CertificateId(u64);

impl CertificateId {
    pub fn of(digest: &ChainDigest) -> Self {
        Self(
            digest
                .as_bytes()
                .first_chunk()
                .copied()
                .map_or(0, u64::from_le_bytes),
        )
    }
}

/// The errors and handshakes of each host. Keys are configured hosts, never names from clients.
#[derive(Debug, Default)]
pub struct HostEvents {
    pub errors: HashMap<(HostPattern, HostErrorEvent), u64>,
    /// Handshake counts by host and certificate. An entry with a certificate counts only the
    /// handshakes in which the client accepted or rejected it.
    pub handshakes: HashMap<(HostPattern, Option<CertificateId>), HandshakeCounts>,
}

impl HandshakeCounts {
    pub fn add(&mut self, other: Self) {
        self.completed = self.completed.wrapping_add(other.completed);
        self.failed = self.failed.wrapping_add(other.failed);
    }
}

impl HostEvents {
    pub fn add_errors(&mut self, host: HostPattern, error: HostErrorEvent, count: u64) {
        let mut key = (host, error);
        if self.errors.len() >= MAX_ERRORS / 2 && !self.errors.contains_key(&key) {
            key.1.network = None;
        }
        if self.errors.len() < MAX_ERRORS || self.errors.contains_key(&key) {
            *self.errors.entry(key).or_default() += count;
        }
    }

    /// Counts a handshake for its host and certificate, and a failed one as an error of the host
    /// too. `certificate` is `None` if the gateway presented none, as in a resumed session.
    pub fn add_handshake(
        &mut self,
        host: HostPattern,
        certificate: Option<CertificateId>,
        failure: Option<HandshakeCause>,
    ) {
        if let Some(cause) = failure {
            self.add_errors(
                host.clone(),
                HostErrorEvent::new(HostErrorCause::Handshake(cause), None),
                1,
            );
        }

        // A failure only counts against the certificate if the client's alert blames it.
        let judged = match failure {
            Some(cause) if !cause.is_certificate_alert() => None,
            _ => certificate,
        };
        let handshake = HandshakeCounts {
            completed: failure.is_none().into(),
            failed: failure.is_some().into(),
        };
        self.handshakes
            .entry((host, judged))
            .or_default()
            .add(handshake);
    }
}

/// Events of one worker that the monitor has not read yet.
#[derive(Debug, Default)]
pub struct SharedHostEvents(Mutex<HostEvents>);

impl SharedHostEvents {
    /// Moves the events out of `local`.
    pub fn append(&self, local: &mut HostEvents) {
        if local.errors.is_empty() && local.handshakes.is_empty() {
            return;
        }

        let mut shared = self.0.lock();
        for ((host, error), count) in local.errors.drain() {
            shared.add_errors(host, error, count);
        }
        for (key, handshakes) in local.handshakes.drain() {
            shared.handshakes.entry(key).or_default().add(handshakes);
        }
    }

    pub fn take(&self) -> HostEvents {
        std::mem::take(&mut self.0.lock())
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::reasons::Reason;

    fn denied(client: IpAddr) -> HostErrorEvent {
        HostErrorEvent::new(
            HostErrorCause::Refusal(Reason::SourceDenied),
            Some(StatusCode::FORBIDDEN),
        )
        .with_client(client)
    }

    #[test]
    fn only_the_networks_of_denied_clients_are_kept() {
        let network = |client: &str| denied(client.parse().unwrap()).network.unwrap().to_string();
        assert_eq!(network("::ffff:203.0.113.7"), "203.0.113.0/24");
        assert_eq!(network("2001:db8:1:2::3"), "2001:db8:1::/48");
        let failed = HostErrorEvent::new(
            HostErrorCause::Exchange("upstream_closed"),
            Some(StatusCode::BAD_GATEWAY),
        );
        assert_eq!(failed.with_client(Ipv4Addr::LOCALHOST.into()).network, None);
    }

    #[test]
    fn clients_from_many_networks_leave_room_for_other_hosts() {
        let mut events = HostEvents::default();
        for network in 0..10_000 {
            events.add_errors(
                HostPattern::Any,
                denied(Ipv4Addr::from_bits(network << 8).into()),
                1,
            );
        }
        assert_eq!(events.errors.values().sum::<u64>(), 10_000);
        assert_eq!(events.errors.len(), MAX_ERRORS / 2 + 1);
        for host in 0..10_000 {
            let host = HostPattern::parse(&format!("{host}.example")).unwrap();
            events.add_handshake(host, None, Some(HandshakeCause::Other));
        }
        assert_eq!(events.errors.len(), MAX_ERRORS);
    }
}
