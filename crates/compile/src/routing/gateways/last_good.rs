//! Handover of the last good certificates of Gateways and ListenerSets to the next generation.

use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_certs::map::{Binding, HostCertificates};
use portcullis_store::routes::gateway::ObjectKey;

use crate::Compiled;
use crate::report::Subject;

impl Compiled {
    /// Certificates in use that the Secrets of listeners and Gateways no longer provide, each with its listener.
    pub fn last_good_of_gateways(&self) -> impl Iterator<Item = &(String, Binding)> {
        self.gateways.last_good.values().flatten()
    }

    /// Adds a certificate of the previous generation, as a fallback for the first compile.
    pub fn hand_on_to_gateways(&mut self, listener: String, binding: Binding) {
        self.gateways
            .inherited
            .entry(listener)
            .or_default()
            .push(Arc::new(HostCertificates::new(binding, [])));
    }

    /// Records what the certificates of a parent need besides its status.
    pub(super) fn track_certificates(&mut self, key: &ObjectKey) {
        let parent = self.gateways.parents.get(key);
        let listeners = parent
            .into_iter()
            .flat_map(|it| &it.listeners)
            .map(|it| (Some(&it.id), &it.certificates));
        let client = parent
            .filter(|it| key.1 == *it.gateway_name())
            .map(|it| (None, &it.gateway.client_certificate));
        let mut last_good = Vec::new();
        let mut diagnostics = Vec::new();
        let mut recheck_at = None;
        for (id, certificates) in listeners.chain(client) {
            let served = certificates.served.iter();
            let is_unsettled = served
                .clone()
                .any(|it| it.first().hold.is_some() || !it.awaited().is_empty());
            if is_unsettled || certificates.resolved.is_err() {
                last_good.extend(served.map(|it| {
                    (
                        id.map(ToString::to_string).unwrap_or_default(),
                        it.first().clone(),
                    )
                }));
            }
            diagnostics.extend_from_slice(&certificates.diagnostics);
            recheck_at = certificates.recheck_at.into_iter().chain(recheck_at).min();
        }
        if last_good.is_empty() {
            self.gateways.last_good.remove(key);
        } else {
            self.gateways.last_good.insert(key.clone(), last_good);
        }
        let subject = Subject::Listeners(ObjectRef::new(key.0, &key.1));
        self.report.set(subject.clone(), diagnostics);
        self.rechecks.set(subject, recheck_at);
    }
}
