//! The step that names the rule which denies the client's address.

use portcullis_base::diagnostics::ObjectRef;
use portcullis_snapshot::routing::hosts::Route;

use super::{ExplainStage, Steps};
use crate::api::access::list_networks;
use crate::monitor::problem::ServingState;

impl Steps<'_> {
    /// `route` has the guards that have denied the client, unless a setting has.
    pub(super) fn explain_denied_address(&mut self, route: Option<&Route>) {
        let client = self.question.client.to_canonical();
        let blocked = &self.survey.configuration.snapshot.settings.block_cidrs;

        // The setting is checked before any route.
        if let Some(network) = blocked.iter().find(|network| network.contains(&client)) {
            let text = format!("The block-cidrs setting denies {client}, which is in {network}.");
            self.add(ExplainStage::Access, ServingState::Fails, text);
            return;
        }

        let text = route.and_then(|route| self.describe_denial(route));
        let text = text.unwrap_or_else(|| format!("A block of a snippet denies {client}."));
        self.add(ExplainStage::Access, ServingState::Fails, text);
        if let (Some(step), Some(route)) = (self.list.last_mut(), route) {
            step.object = Some(ObjectRef::new(route.kind, &route.owner).to_string());
        }
    }

    fn describe_denial(&self, route: &Route) -> Option<String> {
        let client = self.question.client.to_canonical();
        if let Some(sources) = &route.policy.sources
            && !sources.admit(client)
        {
            let mut denied = sources.denied().networks();
            return Some(match denied.find(|network| network.contains(&client)) {
                Some(network) => {
                    format!("denylist-source-range denies {client}, which is in {network}.")
                }
                None => format!(
                    "allowlist-source-range denies {client}: it allows only {}.",
                    list_networks(sources.allowed()?)
                ),
            });
        }

        let host = self
            .verdict
            .and_then(|verdict| verdict.host.ingress.as_ref());
        let of_host = host.and_then(|host| host.snippet.as_ref());
        let mut rules = route
            .policy
            .snippet
            .iter()
            .chain(of_host)
            .map(|it| &it.access);
        let rules = rules.find(|rules| !rules.admit(client))?;
        Some(format!("A snippet denies {client}: {rules}"))
    }
}
