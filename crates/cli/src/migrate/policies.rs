//! Finds the policies of other implementations in a cluster. In folders, the source reports them.

use portcullis_base::diagnostics::Diagnostic;
use portcullis_kube::{Api, ApiError, Collection, List};
use portcullis_sources::foreign_policies::unenforced;

/// API versions, resource and kind of the common policies that can restrict access.
const KINDS: [(&[&str], &str, &str); 9] = [
    (ENVOY, "securitypolicies", "SecurityPolicy"),
    (ENVOY, "clienttrafficpolicies", "ClientTrafficPolicy"),
    (ENVOY, "backendtrafficpolicies", "BackendTrafficPolicy"),
    (ENVOY, "envoyextensionpolicies", "EnvoyExtensionPolicy"),
    (
        &["gateway.kgateway.dev/v1alpha1"],
        "trafficpolicies",
        "TrafficPolicy",
    ),
    (&["kuadrant.io/v1"], "authpolicies", "AuthPolicy"),
    (&["kuadrant.io/v1"], "ratelimitpolicies", "RateLimitPolicy"),
    (
        &["networking.gke.io/v1"],
        "gcpbackendpolicies",
        "GCPBackendPolicy",
    ),
    (
        &["security.istio.io/v1"],
        "requestauthentications",
        "RequestAuthentication",
    ),
];
const ENVOY: &[&str] = &["gateway.envoyproxy.io/v1alpha1"];

/// Kinds that cannot be listed are named on standard error.
pub(super) async fn in_cluster(api: &Api) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (versions, plural, kind) in KINDS {
        if let Err(error) = list(api, versions, plural, kind, &mut found).await {
            errln!("note: {plural} are not checked: {error}");
        }
    }
    found
}

async fn list(
    api: &Api,
    versions: &'static [&'static str],
    plural: &'static str,
    kind: &str,
    found: &mut Vec<Diagnostic>,
) -> Result<(), ApiError> {
    // Without this, a kind that is not installed could be refused like one that is.
    if api.first_version(versions, plural).await?.is_none() {
        return Ok(());
    }
    let mut list = List::new(api.clone(), Collection::new(versions, plural));
    loop {
        let page = list.next_page().await?;
        found.extend(
            page.objects
                .iter()
                .filter_map(|object| unenforced(page.api_version, kind, &object.document)),
        );
        if page.completes.is_some() {
            return Ok(());
        }
    }
}
