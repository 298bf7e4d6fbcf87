//! Handover of the last good certificates of Gateways and ListenerSets to the next generation.

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_certs::map::{Binding, HostCertificates};
use portcullis_store::routes::gateway::ObjectKey;

use super::GatewayCompiler;
use super::listener_id::ListenerName;
use super::state::GatewayState;
use crate::rechecks::earliest;
use crate::report::Subject;
use crate::tls::inherited_certificates::as_held;

impl GatewayState {
    /// Certificates in use that their Secrets no longer provide, each with its listener.
    pub(crate) fn last_good_certificates(&self) -> impl Iterator<Item = &(ListenerName, Binding)> {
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

    /// Makes certificates of another process the listener's previous ones in the next compile.
    pub(crate) fn inherit_certificates(&mut self, listener: ListenerName, bindings: Vec<Binding>) {
        self.inherited.insert(listener, bindings);
    }

    pub(crate) fn inherited_certificates(&self) -> impl Iterator<Item = &Binding> {
        self.inherited.values().flatten()
    }

    pub(crate) fn has_inherited_certificates(&self) -> bool {
        !self.inherited.is_empty()
    }
}

impl GatewayCompiler<'_> {
    /// Records the diagnostics, the recheck and the last good certificates of a parent.
    pub(super) fn track_certificates(&mut self, key: &ObjectKey) {
        let parent = self.state.parents.get(key);
        let listeners = parent.into_iter().flat_map(|parent| &parent.listeners);

        let mut last_good = Vec::new();
        let mut diagnostics = Vec::new();
        let mut recheck_at = None;
        for listener in listeners {
            let certificates = &listener.certificates;
            for (name, entry) in certificates.served.entries() {
                // A name that is not stored would be taken to share the hold of a wider entry.
                let wildcard = name
                    .wildcard()
                    .and_then(|it| certificates.served.covering(&it));
                let wildcard =
                    wildcard.filter(|_| !entry.first().certificate.pair.names.contains(name));
                let others = certificates.served.covering(&HostPattern::Any);
                let mut wider = wildcard.into_iter().chain(others).flat_map(|it| it.iter());
                let is_exception =
                    wider.any(|it| it.hold.is_some() && it.certificate.pair.covers(name));
                let is_settled = certificates.resolved.is_ok()
                    && entry.awaited().is_empty()
                    && entry.iter().all(|it| it.missing_since.is_none());

                let kept = if has_hold(entry) || is_exception {
                    entry.iter().map(as_held).collect()
                } else if is_settled {
                    continue;
                } else {
                    Vec::from_iter(entry.iter().cloned())
                };
                let place = ListenerName::new(&listener.id.to_string(), &listener.spec.host, name);
                last_good.extend(kept.into_iter().map(|binding| (place.clone(), binding)));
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

fn has_hold(entry: &HostCertificates) -> bool {
    entry.iter().any(|binding| binding.hold.is_some())
}
