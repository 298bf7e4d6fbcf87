//! Describes a request to the mesh policies that match on HTTP attributes. The request must be
//! final, so that they see what the backend gets.

use std::rc::Rc;
use std::sync::Arc;

use http::header::{HOST, HeaderName};
use portcullis_base::message::Request;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::access::tokens::MeshTokens;
use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::mesh::policies::{DecisionReason, RequestAttributes, RequestPath};

use crate::client::body::RequestBody;
use crate::exchange::guards::ExchangeGuard;
use crate::exchange::headers::client_fields::ClientFields;
use crate::pipeline::access::mesh_token;
use crate::pipeline::fields::is_one_of;
use crate::pipeline::receive::target::authority_text;
use crate::pipeline::shared::Pipeline;
use crate::upstream::error::{FailureReason, UpstreamError};

/// Gives the guard a copy of the request, for current and later policies.
#[inline(never)]
pub fn describe(
    guard: &ExchangeGuard,
    request: &Request<RequestBody>,
    client_fields: &ClientFields,
) {
    let mut headers = request.headers().clone();
    client_fields.insert_into(&mut headers);

    guard.set_request(RequestAttributes {
        method: request.method().clone(),
        authority: headers
            .get(HOST)
            .map_or("", authority_text)
            .to_ascii_lowercase(),
        path: RequestPath::new(request.uri().path()),
        headers,
        clients: client_fields.reported.clone(),
        claims: request.extensions().get().cloned(),
    });
}

/// Works like [`describe`] for a request that a route sends to `cluster`, after verifying its token.
pub async fn verify_and_describe(
    pipeline: &Rc<Pipeline>,
    guard: &ExchangeGuard,
    cluster: &Cluster,
    request: &mut Request<RequestBody>,
    client_fields: &ClientFields,
) -> Result<(), UpstreamError> {
    let (of_waypoint, of_pods) = pipeline.worker.with_snapshot(|snapshot| {
        let of_waypoint = snapshot.workloads.route_waypoint(&cluster.key.service);
        let of_waypoint = of_waypoint.and_then(|it| it.waypoint.tokens()).cloned();
        (of_waypoint, tokens_of_pods(snapshot, cluster))
    });

    if let Some(tokens) = of_waypoint.as_ref().or(of_pods.as_ref()) {
        let mut claims = None;
        let fields = mesh_token::verify_request(pipeline, request, tokens, &mut claims).await;
        if let Some(claims) = claims {
            request.extensions_mut().insert(claims);
        }

        // Policies and backends trust the fields that the rules write. With a selector's rules, an
        // invalid token counts as none, and the token stays for the pod.
        if of_waypoint.is_some() && fields.is_err() {
            return Err(FailureReason::Denied(DecisionReason::Denied).into());
        }
        let stays = |name: &HeaderName| of_waypoint.is_none() && tokens.consumed.contains(name);
        let replaced = Vec::from_iter(tokens.reserved.iter().filter(|name| !stays(name)).cloned());

        let headers = request.headers_mut();
        headers.remove_if(|name| is_one_of(name, &replaced));
        for (name, value) in fields
            .into_iter()
            .flatten()
            .filter(|(name, _)| !stays(name))
        {
            headers.append(&name, value);
        }
    }

    describe(guard, request, client_fields);
    Ok(())
}

/// Returns the rules of the RequestAuthentications that select the pods. The endpoint is chosen
/// later, so the first pod with rules stands for all.
fn tokens_of_pods(snapshot: &Snapshot, cluster: &Cluster) -> Option<Arc<MeshTokens>> {
    if !snapshot.workloads.has_pod_tokens {
        return None;
    }
    let namespace = &cluster.key.service.namespace;
    let addresses = cluster.endpoints.iter().map(|it| it.policy_address());
    let mut workloads =
        addresses.flat_map(|address| snapshot.workloads.reached_by(address, namespace));
    workloads.find_map(|(_, workload)| workload.policies.tokens.clone())
}
