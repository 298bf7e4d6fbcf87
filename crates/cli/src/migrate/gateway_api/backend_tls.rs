//! Converts `proxy-ssl-*` to BackendTLSPolicies where these have the same effect.

use std::collections::BTreeMap;

use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_store::Store;

use crate::migrate::served::sorted_hosts;

/// The `spec.validation` of a BackendTLSPolicy.
#[derive(Clone, PartialEq)]
pub(super) struct PolicyValidation {
    pub hostname: Box<str>,
    /// The CA certificates in PEM, or `None` for the public roots.
    pub authorities: Option<String>,
}

/// Returns the Services that can get a BackendTLSPolicy. A policy applies to all routes to its
/// Service, so their annotations must agree.
pub(super) fn by_service(
    store: &Store,
    snapshot: &Snapshot,
) -> BTreeMap<ObjectName, PolicyValidation> {
    let mut services = BTreeMap::new();
    for main in sorted_hosts(snapshot)
        .into_iter()
        .flat_map(|host| host.routes.iter())
    {
        let own = validation(store, main);

        // A canary takes its TLS options from the main route.
        for route in main.canary.iter().map(|canary| &canary.route).chain([main]) {
            // A route that forwards to no Service needs no policy.
            let RouteAction::Forward(key) = &route.action else {
                continue;
            };
            let common = services
                .entry(key.service.clone())
                .or_insert_with(|| own.clone());
            // `None` marks a Service that gets no policy: its routes disagree, or their options
            // cannot be converted. Those routes keep their annotations.
            if *common != own {
                *common = None;
            }
        }
    }

    services
        .into_iter()
        .filter_map(|(service, validation)| Some((service, validation?)))
        .collect()
}

/// Returns the policy that is equivalent to the route's `proxy-ssl-*` annotations, or `None` if
/// they use an option that a policy lacks.
fn validation(store: &Store, route: &Route) -> Option<PolicyValidation> {
    // The annotations also apply to the canary's Service, and a policy would not.
    if route.canary.is_some() {
        return None;
    }

    // A policy requires a fixed hostname. Without `proxy-ssl-name`, the gateway uses each request's
    // host.
    let hostname = route.policy.backend_tls.as_ref()?.name.clone()?;
    let tls = store
        .routes_of(&route.owner)?
        .effects
        .backend
        .tls
        .as_ref()?;
    // A policy always verifies and sends SNI, and cannot express pins, a depth, versions or
    // ciphers.
    if tls.verify != Some(true)
        || !tls.pins.is_empty()
        || tls.hides_name
        || tls.depth.is_some()
        || !tls.versions.is_empty()
        || !tls.ciphers.is_empty()
    {
        return None;
    }

    // Without `proxy-ssl-secret`, the policy names no CA of its own.
    let Some(name) = &tls.secret else {
        return Some(PolicyValidation {
            hostname,
            authorities: None,
        });
    };
    // A policy has no field for a client certificate, which is the Secret's key pair. The CA is
    // copied to a ConfigMap, so the Secret must be in the input, and `public_pem` requires that it
    // has only certificates and no revocation lists.
    let secret = store
        .secret(name.as_ref().ok()?)
        .filter(|secret| secret.pair.is_none())?;
    Some(PolicyValidation {
        hostname,
        authorities: Some(secret.client_ca.as_ref()?.public_pem()?.to_owned()),
    })
}
