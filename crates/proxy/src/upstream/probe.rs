//! Sends the request of a health check, the way that a visitor's request is sent.

use http::StatusCode;
use portcullis_base::message::Request;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::routing::hosts::{Persistence, RoutePolicy};

use super::error::UpstreamError;
use super::head::OutgoingHead;
use super::http1::connection::UpstreamConnection;
use super::replay::AttemptBody;
use super::timer::{ExchangeTimeouts, ResponseWait};
use super::{MeshTransport, Upstream, http1};
use crate::exchange::headers::client_fields::ClientFields;
use crate::exchange::upload_body::UploadBody;

impl Upstream {
    /// Sends the head of `request` over a new HTTP/1 connection, and returns the status of the
    /// response. There are no retries, and the endpoint's health stays as it is.
    pub async fn status_of<B: UploadBody>(
        &self,
        cluster: &Cluster,
        endpoint: &Endpoint,
        transport: MeshTransport,
        policy: &RoutePolicy,
        mut request: Request<B>,
    ) -> Result<StatusCode, UpstreamError> {
        let head = OutgoingHead {
            parts: request.parts_and_body().0,
            client_fields: &ClientFields::default(),
            interim: None,
            persistence: Persistence::Close,
            keeps_case: policy.keeps_case,
            is_tolerant: policy.is_tolerant,
        };
        let key = self.pool_key(cluster, endpoint, transport, policy, head);
        let stream = self.dial(&key, None).await?;

        let connection = Box::new(UpstreamConnection::new(stream, self.deadlines.now()));
        let wait = ResponseWait {
            timeouts: ExchangeTimeouts::of(policy),
            health: None,
            may_move: &|| false,
        };
        let stack = self.pools.http1.stack(&key);
        let body = AttemptBody::<B>::default();
        let response = http1::send(connection, stack, head, body, &wait, &self.deadlines).await?;
        Ok(response.status())
    }
}
