//! The certificates that clients got for a name before an object started to serve it. They are its previous ones, so a
//! host that moves to another object keeps its certificate until the next one passes the gate.

use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{Binding, Hold, HostCertificates};
use portcullis_snapshot::routing::gateways::SiteKey;

use super::Gate;

/// A certificate that the previous snapshot served.
struct Predecessor<'a> {
    binding: &'a Binding,
    /// It is from a Secret, and not from a file or an issuer.
    is_referenced: bool,
}

impl<'a> Gate<'a> {
    /// For a new listener, one certificate in each entry. The caller checks that it may refer to their Secrets.
    pub(crate) fn predecessors_of_listener(
        &self,
        sites: &[SiteKey],
        host: &HostPattern,
        only_referenced: bool,
    ) -> Vec<Arc<HostCertificates>> {
        let found = sites
            .iter()
            .map(|site| self.predecessors(*site, host))
            .find(|all| !all.is_empty());
        let wanted = found
            .into_iter()
            .flatten()
            .filter(|it| it.is_referenced || !only_referenced);
        let unbound = wanted.map(|it| Binding {
            ingress: None,
            ..it.binding.clone()
        });
        unbound
            .map(|binding| HostCertificates::new(binding, []).into())
            .collect()
    }

    /// For a new host of Ingresses: those of a listener, as if they were of a deleted Ingress beside their Secret.
    pub(crate) fn predecessors_of_host(&self, host: &HostPattern) -> Option<Arc<HostCertificates>> {
        let previous = self
            .previous
            .filter(|it| !it.gateways.0.is_empty() && it.hosts.get(host).is_none())?;
        previous.listener(SiteKey::Https, Some(&host.to_string()))?;
        let referenced = self
            .predecessors(SiteKey::Https, host)
            .into_iter()
            .filter(|it| it.is_referenced);
        let mut bindings = referenced.filter_map(|Predecessor { binding, .. }| {
            let namespace = binding.certificate.secret.as_ref()?.namespace.clone();
            Some(Binding {
                ingress: Some(ObjectName::new(namespace, "")),
                ..binding.clone()
            })
        });
        Some(HostCertificates::new(bindings.next()?, bindings).into())
    }

    fn predecessors(&self, site: SiteKey, host: &HostPattern) -> Vec<Predecessor<'a>> {
        let Some(previous) = self.previous else {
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
                .flat_map(|it| it.iter())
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
                    .map(|it| it.first())
                    .map(of_listener)
                    .collect()
            }
            (None, Some(name)) if site == SiteKey::Https => previous
                .certificates
                .find(name)
                .into_iter()
                .flat_map(|it| it.iter())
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
