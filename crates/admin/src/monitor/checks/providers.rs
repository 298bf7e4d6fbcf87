//! Reports identity providers whose documents cannot be fetched.

use std::sync::Arc;

use portcullis_base::diagnostics::Reason;
use portcullis_proxy::exchange::providers::ProviderOutage;
use portcullis_snapshot::access::providers::IdentityProvider;

use super::HostChecks;
use crate::monitor::hosts::ServedRoute;
use crate::monitor::problem::{ServingProblem, ServingState};

impl HostChecks<'_> {
    /// Whether fetches from `provider` fail, and none has ever succeeded.
    pub fn lacks_keys(&self, provider: &Arc<IdentityProvider>) -> bool {
        let outage = self
            .configuration
            .providers
            .as_ref()
            .and_then(|providers| providers.outage(provider));
        outage.is_some_and(|(_, has_keys)| !has_keys)
    }

    /// Reports the worst outage among the route's providers. Requests trigger the fetches, so a
    /// provider has no problem before the first request that needs it.
    pub fn check_provider(&self, served: &ServedRoute) -> Option<ServingProblem> {
        served
            .policies()
            .flat_map(|policy| policy.authentication.providers())
            .filter_map(|(provider, prefix)| self.provider_outage(served, provider, prefix))
            .min_by_key(|problem| problem.state)
    }

    /// Reports that the last request to `provider` failed. `prefix` is the prefix of the
    /// annotations that configure it.
    fn provider_outage(
        &self,
        served: &ServedRoute,
        provider: &Arc<IdentityProvider>,
        prefix: &str,
    ) -> Option<ServingProblem> {
        let (ProviderOutage { error, since }, has_keys) =
            self.configuration.providers.as_ref()?.outage(provider)?;
        // Keys from an earlier fetch can still verify tokens.
        let (state, symptom, consequence) = if has_keys {
            (
                ServingState::Degraded,
                "Provider lost",
                "The last keys stay in use.",
            )
        } else {
            (
                ServingState::Fails,
                "503 response",
                "Requests that need its keys get 503.",
            )
        };

        Some(ServingProblem {
            state,
            reason: Reason::ProviderUnavailable,
            symptom,
            message: format!(
                "The last request to the issuer {} failed: {}. {consequence}",
                provider.issuer, error.message
            ),
            repair: self.repairs.provider(&served.owner(), prefix, error.cause),
            object: Some(served.owner()),
            since,
            port: None,
        })
    }
}
