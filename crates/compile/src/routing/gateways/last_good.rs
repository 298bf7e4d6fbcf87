//! Handover of the last good certificates of Gateways and ListenerSets to the next generation.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_certs::map::Binding;
use portcullis_store::routes::gateway::ObjectKey;

use super::GatewayCompiler;
use super::state::GatewayState;
use crate::rechecks::earliest;
use crate::report::Subject;

/// A name on a listener, as processes exchange it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenerName {
    /// The ID of the listener.
    pub listener: String,
    /// `Any` stands for all names that have no entry of their own. Listeners with an exact hostname
    /// and earlier releases use only that.
    pub name: HostPattern,
}

impl ListenerName {
    /// The place of the certificates for backends. The oldest releases have all others there too.
    pub const NONE: Self = Self {
        listener: String::new(),
        name: HostPattern::Any,
    };

    /// `hostname` is that of the listener.
    pub fn new(listener: &str, hostname: &HostPattern, name: &HostPattern) -> Self {
        Self {
            listener: listener.to_owned(),
            name: match hostname {
                HostPattern::Exact(_) => HostPattern::Any,
                _ => name.clone(),
            },
        }
    }
}

/// The certificates of another process.
pub(super) type Inherited = BTreeMap<ListenerName, Vec<Binding>>;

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

    /// Whether a Gateway presents the certificate of a deleted Secret to its backends.
    pub(crate) fn has_deleted_client_certificate(&self) -> bool {
        self.last_good_certificates().any(|(listener, binding)| {
            *listener == ListenerName::NONE && binding.missing_since.is_some()
        })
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
        let listeners = parent
            .into_iter()
            .flat_map(|parent| &parent.listeners)
            .map(|listener| (Some(listener), &listener.certificates));
        // The client certificate belongs to the Gateway itself, and has no listener.
        let client = parent
            .filter(|parent| key.1 == *parent.gateway_name())
            .map(|parent| (None, &parent.gateway.client_certificate));

        let mut last_good = Vec::new();
        let mut diagnostics = Vec::new();
        let mut recheck_at = None;
        for (listener, certificates) in listeners.chain(client) {
            for (name, entry) in certificates.served.entries() {
                let is_settled = entry.awaited().is_empty()
                    && entry
                        .iter()
                        .all(|it| it.hold.is_none() && it.missing_since.is_none());
                if is_settled {
                    continue;
                }

                let place = listener.map_or(ListenerName::NONE, |listener| {
                    ListenerName::new(&listener.id.to_string(), &listener.spec.host, name)
                });
                last_good.extend(entry.iter().map(|binding| (place.clone(), binding.clone())));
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
