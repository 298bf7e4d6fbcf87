//! TCP services (`tcp-services-configmap`).

use std::net::SocketAddr;

use http::StatusCode;
use portcullis_telemetry::access_log::LoggedProtocol;
use portcullis_telemetry::logging::is_debug;
use portcullis_telemetry::reasons::Reason;
use portcullis_tls::hello::TlsStart;
use tokio::net::TcpStream;

use super::{RelayClient, RelayTarget, debug_log, refuse, relay};
use crate::client::stream::ClientStream;
use crate::exchange::record::RequestRecord;
use crate::pipeline::shared::Pipeline;

/// Relays a connection to the backend of a TCP service.
///
/// `destination` is the original destination, if a load balancer sent it.
pub async fn serve_tcp(
    pipeline: &Pipeline,
    stream: TcpStream,
    address: SocketAddr,
    destination: Option<SocketAddr>,
    port: u16,
) {
    let found = pipeline.worker.with_snapshot(|snapshot| {
        let service = snapshot.streams.tcp.get(&port)?;
        let cluster = snapshot.clusters.get(&service.cluster).cloned();
        Some((cluster, service.proxy_header))
    });
    // If the service has been removed, the port is about to close.
    let Some((cluster, proxy_header)) = found else {
        return;
    };

    let source = address.ip().to_canonical();
    let mut record = RequestRecord::relayed(&pipeline.worker.journal, LoggedProtocol::Tcp, source);
    record.set_host(&format!(":{port}"));

    let settings = pipeline.settings();
    let stats = &pipeline.worker.journal.stats.tcp_services;

    if !settings.admits_to_services(source) {
        if is_debug() {
            debug_log::refused(pipeline, address, None, Reason::SourceDenied);
        }
        refuse(&mut record, StatusCode::FORBIDDEN, "source_denied", stats);
        return;
    }

    let Some(cluster) = cluster else {
        if is_debug() {
            debug_log::refused(pipeline, address, None, Reason::NoBackend);
        }
        refuse(
            &mut record,
            StatusCode::SERVICE_UNAVAILABLE,
            "no_backend",
            stats,
        );
        return;
    };

    let client = RelayClient {
        stream: ClientStream::Plain(stream),
        sent: Vec::new(),
        start: TlsStart::Direct,
        address,
        destination,
    };
    let target = RelayTarget {
        tls: None,
        cluster: &cluster,
        connect_timeout: settings.settings.proxy_connect_timeout,
        proxy_header,
    };
    relay(pipeline, client, target, stats, &mut record).await;
}
