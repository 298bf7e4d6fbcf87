//! Connects HBONE tunnels for Services to the load balancer and the request pipeline of a worker.

use std::rc::Rc;

use super::shared::Worker;
use crate::proxy::client::hbone::{Backend, Services, TunnelRefusal};
use crate::proxy::client::http2::limits::Http2Limits;
use crate::proxy::client::stream::ClientStream;
use crate::proxy::client::{http1, http2};
use crate::proxy::exchange::guards::{ExchangeGuard, ServiceTunnel};
use crate::proxy::pipeline::connection::ClientConnection;
use crate::proxy::upstream::admission::admit;
use crate::proxy::upstream::error::FailureReason;
use crate::proxy::upstream::stream::BackendStream;
use crate::snapshot::clusters::Endpoint;

impl Backend for BackendStream {
    fn reset(self) {
        self.abort();
    }
}

impl Services for Worker {
    type Backend = BackendStream;

    async fn connect(
        &self,
        tunnel: &ServiceTunnel,
        guard: &ExchangeGuard,
    ) -> Result<BackendStream, TunnelRefusal> {
        let cluster = self.state.with_snapshot(|snapshot| {
            Some(snapshot.mesh_services.port(&tunnel.service, tunnel.address.port())?.cluster.clone())
        });
        let cluster =
            cluster.ok_or_else(|| TunnelRefusal::unavailable("the port of the Service no longer exists"))?;
        let admit = |endpoint: &Endpoint| admit(&self.state, guard, &cluster, false, endpoint);
        let settings = self.pipeline.settings();
        let timeout = settings.settings.proxy_connect_timeout;
        let opened =
            self.pipeline.upstream.open_stream(&cluster, None, timeout, settings.retries, &admit).await;
        opened.map_err(|error| match error.reason {
            FailureReason::Denied(reason) => TunnelRefusal::denied(reason),
            _ => TunnelRefusal::unavailable(error.to_string()),
        })
    }

    async fn serve_http(&self, tunnel: Rc<ServiceTunnel>, stream: ClientStream, is_http2: bool) {
        let mut client =
            ClientConnection::new(self.pipeline.clone(), tunnel.peer, Some(tunnel.address.port()), None);
        client.tunnel = Some(tunnel);
        let drain = self.drain.watch();
        if is_http2 {
            http2::serve(&self.state, stream, client, Http2Limits::new(&self.state.settings()), drain).await;
        } else {
            http1::serve(stream, &client, &self.state.deadlines, drain).await;
        }
    }
}
