//! Handover of the last good certificates of Gateways and ListenerSets to the next generation.

use std::sync::Arc;

use portcullis_certs::map::{Binding, HostCertificates};
use portcullis_store::routes::gateway::ObjectKey;

use super::state::GatewayState;
use crate::Compiled;

impl Compiled {
    /// Certificates in use by listeners and Gateways that refer to an invalid Secret.
    pub fn last_good_of_gateways(&self) -> impl Iterator<Item = &Binding> {
        self.gateways.last_good.values().flatten().flat_map(|certificates| certificates.iter())
    }

    /// Adds a certificate of the previous generation, as a fallback for the first compile.
    pub fn hand_on_to_gateways(&mut self, binding: Binding) {
        self.gateways.inherited.push(Arc::new(HostCertificates::new(binding, [])));
    }
}

impl GatewayState {
    pub(super) fn track_last_good(&mut self, key: &ObjectKey) {
        let all = self.parents.get(key).into_iter().flat_map(|parent| {
            let client = (key.1 == *parent.gateway_name()).then_some(&parent.gateway.client_certificate);
            parent.listeners.iter().map(|listener| &listener.certificates).chain(client)
        });
        let served: Vec<_> = all.filter(|it| it.resolved.is_err()).flat_map(|it| it.served.clone()).collect();
        if served.is_empty() {
            self.last_good.remove(key);
        } else {
            self.last_good.insert(key.clone(), served);
        }
    }
}
