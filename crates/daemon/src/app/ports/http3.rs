//! Sockets for HTTP/3. A generation starts even without them, because all clients can use TCP.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_net::quic::{EndpointSocket, steering};
use portcullis_proxy::worker::{ListenerKind, WorkerListener};
use portcullis_settings::Settings;
use portcullis_tls::accept::TlsPort;
use socket2::SockRef;

use crate::supervisor::link::{LinkError, SupervisorLink};

#[derive(Default)]
pub(crate) struct Http3Ports {
    /// For each address, one socket per worker. Empty once the workers have started.
    pub sockets: Vec<Vec<EndpointSocket>>,
    pub diagnostics: Vec<Diagnostic>,
}

impl Http3Ports {
    /// Requests UDP sockets on the addresses of the workers' HTTPS listeners. An unavailable
    /// address results in a diagnostic rather than an error.
    pub fn from_supervisor(
        settings: &Settings,
        workers: &[Vec<WorkerListener>],
        link: &SupervisorLink,
    ) -> anyhow::Result<Self> {
        let mut http3 = Self::default();
        if !settings.serves_http3() {
            return Ok(http3);
        }

        let https = workers
            .iter()
            .flatten()
            .filter(|listener| listener.kind == ListenerKind::Tls(TlsPort::Https));
        // Every worker has a listener for each address, so the set removes duplicates.
        let addresses: BTreeSet<_> = https
            .map(|listener| listener.socket.local_addr())
            .collect::<Result<_, _>>()?;

        for address in addresses {
            match link.listen_quic(address, workers.len().try_into()?) {
                Ok(sockets) => {
                    log_buffer(address, &sockets);
                    http3.sockets.push(sockets);
                }
                // HTTP/3 is optional, because clients fall back to TCP. Any other error means that
                // the link to the supervisor is broken.
                Err(LinkError::Refused(reason)) => http3.report_unavailable(address, &reason),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(http3)
    }

    fn report_unavailable(&mut self, address: SocketAddr, reason: &str) {
        let message = format!(
            "HTTP/3 is off on UDP address {address}: {reason}. Remove the cause and run \
             portcullis restart."
        );
        self.diagnostics.push(Diagnostic::general(
            Severity::Error,
            "use-http3",
            Reason::Http3Unavailable,
            message,
        ));
    }
}

fn log_buffer(address: SocketAddr, sockets: &[EndpointSocket]) {
    let size = sockets
        .first()
        .and_then(|first| SockRef::from(&first.socket).recv_buffer_size().ok());
    // The kernel reports twice the size that it has granted.
    if let Some(bytes) = size
        .map(|size| size / 2)
        .filter(|bytes| *bytes < steering::BUFFER)
    {
        let wanted = steering::BUFFER;
        tracing::info!(%address, bytes, "small UDP buffer for HTTP/3: raise net.core.rmem_max to {wanted}");
    }
}
