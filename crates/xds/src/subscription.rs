//! The first requests of a stream, in which a node subscribes and says what it holds.

use std::time::Duration;

use tokio::time::timeout;
use tonic::Status;

use crate::delta::Delta;
use crate::messages::Request;
use crate::table::{ResourceType, Table};
use crate::wire::Requests;

/// For both subscriptions together.
pub const SUBSCRIPTION_TIMEOUT: Duration = Duration::from_secs(60);

/// What a node lacks of a table.
pub struct Missing {
    pub addresses: Delta,
    pub policies: Delta,
}

/// Waits for the subscriptions to both types, because pods are never sent without their policies.
pub async fn read(requests: &mut Requests, table: &Table, node: &str) -> Result<Missing, Status> {
    let both = timeout(SUBSCRIPTION_TIMEOUT, read_both(requests, table, node));
    both.await.unwrap_or_else(|_| {
        Err(Status::deadline_exceeded(
            "subscribe to both istio.workload.Address and istio.security.Authorization",
        ))
    })
}

async fn read_both(requests: &mut Requests, table: &Table, node: &str) -> Result<Missing, Status> {
    let mut request = requests.next().await?;
    check_proxy(&request)?;

    let mut addresses = None;
    let mut policies = None;
    loop {
        // The versions of a large cluster take megabytes, so they are not kept.
        match subscribed_type(&request)? {
            ResourceType::Address => {
                let versions = request.initial_versions;
                addresses = Some(Delta::since_versions(versions, &table.addresses));
            }
            ResourceType::Authorization => {
                let mut wanted = table.policies.clone();
                wanted.extend(table.policies_of(node));
                policies = Some(Delta::since_versions(request.initial_versions, &wanted));
            }
        }

        match (addresses, policies) {
            (Some(addresses), Some(policies)) => {
                return Ok(Missing {
                    addresses,
                    policies,
                });
            }
            incomplete => (addresses, policies) = incomplete,
        }
        request = requests.next().await?;
    }
}

fn check_proxy(request: &Request) -> Result<(), Status> {
    let id = request.node.as_ref().map_or("", |node| &node.id);
    if id.starts_with("ztunnel~") {
        Ok(())
    } else {
        Err(only_ztunnel())
    }
}

pub fn only_ztunnel() -> Status {
    Status::unimplemented(
        "Portcullis configures only ztunnel: sidecars, Envoy gateways and Envoy waypoints need istiod",
    )
}

/// Refuses every subscription other than that to all resources of a known type.
pub fn subscribed_type(request: &Request) -> Result<ResourceType, Status> {
    let Some(kind) = ResourceType::from_url(&request.type_url) else {
        return Err(Status::unimplemented(
            "Portcullis serves only the types istio.workload.Address and istio.security.Authorization",
        ));
    };

    let wants_all = request.subscribe.iter().all(|name| name == "*");
    if !wants_all || !request.unsubscribe.is_empty() {
        return Err(Status::unimplemented(
            "on-demand mode is not supported: remove XDS_ON_DEMAND from ztunnel",
        ));
    }
    Ok(kind)
}
