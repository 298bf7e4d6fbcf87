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

    /// Adds a certificate of the previous generation, as a fallback for the first compile.
    pub(crate) fn inherit_certificate(&mut self, listener: String, binding: Binding) {
        let certificates = Arc::new(HostCertificates::new(binding, []));
        self.inherited
            .entry(listener)
            .or_default()
            .push(certificates);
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
