//! Handover of the last good certificates of Gateways and ListenerSets to the next generation.

use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_certs::map::{Binding, HostCertificates};
use portcullis_store::routes::gateway::ObjectKey;

use super::GatewayCompiler;
use super::state::GatewayState;
use crate::rechecks::earliest;
use crate::report::Subject;

impl GatewayState {
    /// Certificates in use that their Secrets no longer provide, each with its listener.
    pub(crate) fn last_good_certificates(&self) -> impl Iterator<Item = &(String, Binding)> {
        self.last_good.values().flatten()
    }

    /// The parents with a last good certificate that `matches`.
    pub(crate) fn parents_with_last_good(
        &self,
        matches: impl Fn(&Binding) -> bool,
    ) -> impl Iterator<Item = &ObjectKey> {
        self.last_good
            .iter()
            .filter(move |(_, all)| all.iter().any(|(_, binding)| matches(binding)))
            .map(|(key, _)| key)
    }

    /// Whether a Gateway presents the certificate of a deleted Secret to its backends.
    pub(crate) fn has_deleted_client_certificate(&self) -> bool {
        self.last_good_certificates()
            .any(|(listener, binding)| listener.is_empty() && binding.missing_since.is_some())
    }

    /// Makes certificates of another process the listener's previous ones in the next compile.
    pub(crate) fn inherit_certificates(&mut self, listener: String, bindings: Vec<Binding>) {
        let entries = bindings
            .into_iter()
            .map(|binding| Arc::new(HostCertificates::new(binding, [])));
        self.inherited.insert(listener, entries.collect());
    }

    pub(crate) fn has_inherited_certificates(&self) -> bool {
        !self.inherited.is_empty()
    }
}

impl GatewayCompiler<'_> {
    /// Records the diagnostics, the recheck and the last good certificates of a parent.
    pub(super) fn track_certificates(&mut self, key: &ObjectKey) {
        let parent = self.state.parents.get(key);
        let listeners = parent
            .into_iter()
            .flat_map(|parent| &parent.listeners)
            .map(|listener| (Some(&listener.id), &listener.certificates));
        // The client certificate belongs to the Gateway itself, and has no listener.
        let client = parent
            .filter(|parent| key.1 == *parent.gateway_name())
            .map(|parent| (None, &parent.gateway.client_certificate));

        let mut last_good = Vec::new();
        let mut diagnostics = Vec::new();
        let mut recheck_at = None;
        for (id, certificates) in listeners.chain(client) {
            let served = certificates.served.iter();
            let is_unsettled = served
                .clone()
                .any(|served| served.first().hold.is_some() || !served.awaited().is_empty());
            if is_unsettled || certificates.resolved.is_err() {
                let listener = id.map(ToString::to_string).unwrap_or_default();
                last_good.extend(served.map(|served| (listener.clone(), served.first().clone())));
            }
            diagnostics.extend_from_slice(&certificates.diagnostics);
            recheck_at = earliest(recheck_at, certificates.recheck_at);
        }

        if last_good.is_empty() {
            self.state.last_good.remove(key);
        } else {
            self.state.last_good.insert(key.clone(), last_good);
        }
        let subject = Subject::Listeners(ObjectRef::new(key.0, &key.1));
        self.report.set(subject.clone(), diagnostics);
        self.rechecks.set(subject, recheck_at);
    }
}
