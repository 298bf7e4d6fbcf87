//! The certificates that clients got for a name before an object started to serve it. They are its
//! previous ones, so a host that moves to another object keeps its certificate until the next one
//! passes the gate.

use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{Binding, Hold, HostCertificates};
use portcullis_snapshot::routing::gateways::SiteKey;

use super::RenewalGate;

/// A certificate that the previous snapshot served.
struct Predecessor<'a> {
    binding: &'a Binding,
    /// It is from a Secret, and not from a file or an issuer.
    is_referenced: bool,
}

/// The predecessors that a listener takes over.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Predecessors {
    All,
    /// Only certificates from Secrets, and not from a file or an issuer.
    Referenced,
}

impl<'a> RenewalGate<'a> {
    /// The previous certificates of a new listener, one in each entry. The caller checks that the
    /// listener may refer to their Secrets.
    pub(crate) fn predecessors_of_listener(
        &self,
        sites: &[SiteKey],
        host: &HostPattern,
        wanted: Predecessors,
    ) -> Vec<Arc<HostCertificates>> {
        let found = sites
            .iter()
            .map(|site| self.predecessors(*site, host))
            .find(|all| !all.is_empty());

        let unbound = found
            .into_iter()
            .flatten()
            .filter(|old| old.is_referenced || wanted == Predecessors::All)
            .map(|old| Binding {
                ingress: None,
                ..old.binding.clone()
            });
        unbound
            .map(|binding| HostCertificates::new(binding, []).into())
            .collect()
    }

    /// The previous certificates of a host that moves from a listener to Ingresses. They appear as
    /// those of a deleted Ingress in the namespace of their Secret, so only that namespace can
    /// take them over.
    pub(crate) fn predecessors_of_host(&self, host: &HostPattern) -> Option<Arc<HostCertificates>> {
        let previous = &self.previous?.snapshot;
        if previous.gateways.0.is_empty() || previous.hosts.get(host).is_some() {
            return None;
        }
        previous.listener(SiteKey::Https, Some(&host.to_string()))?;

        let referenced = self
            .predecessors(SiteKey::Https, host)
            .into_iter()
            .filter(|old| old.is_referenced);
        let mut bindings = referenced.filter_map(|Predecessor { binding, .. }| {
            let namespace = binding.certificate.secret.as_ref()?.namespace.clone();
            Some(Binding {
                ingress: Some(ObjectName::new(namespace, "")),
                ..binding.clone()
            })
        });
        Some(HostCertificates::new(bindings.next()?, bindings).into())
    }

    /// The good certificates that a handshake for `host` got on `site`.
    fn predecessors(&self, site: SiteKey, host: &HostPattern) -> Vec<Predecessor<'a>> {
        let Some(previous) = self.previous.map(|previous| &previous.snapshot) else {
            return Vec::new();
        };

        // As a server name, `*.example.com` finds the wildcard of `example.com`.
        let name = (*host != HostPattern::Any).then(|| host.to_string());
        let of_map = |binding: &'a Binding| Predecessor {
            binding,
            is_referenced: binding.ingress.is_some(),
        };

        let mut found: Vec<_> = match (previous.listener(site, name.as_deref()), name.as_deref()) {
            (Some(listener), Some(name)) if listener.inherits_certificates(Some(name)) => previous
                .common_certificates(name)
                .into_iter()
                .flat_map(|all| all.iter())
                .map(of_map)
                .collect(),
            (Some(listener), _) => {
                let of_listener = |binding: &'a Binding| Predecessor {
                    binding,
                    is_referenced: !listener.uses_default_certificate
                        || binding.hold == Some(Hold::Moving),
                };
                listener
                    .certificates
                    .iter()
                    .map(|all| all.first())
                    .map(of_listener)
                    .collect()
            }
            (None, Some(name)) if site == SiteKey::Https => previous
                .certificates
                .find(name)
                .into_iter()
                .flat_map(|all| all.iter())
                .map(of_map)
                .collect(),
            (None, _) => Vec::new(),
        };

        found.retain(|Predecessor { binding, .. }| {
            self.is_good(binding)
                && binding.missing_since.is_none()
                && (name.is_none() || binding.certificate.pair.covers(host))
        });
        found
    }
}
