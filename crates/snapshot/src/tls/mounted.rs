//! Keeps the certificates of `certificate-folders` from namespaces that are not listed (ADR 85).
//!
//! `compile` binds a file only to the hosts and listeners that may use it. Other hosts could still
//! reach it through a wildcard, a shared listener or an open connection.

use std::sync::Arc;

use portcullis_certs::keys::ClientKeys;
use portcullis_certs::map::{self, HostCertificates, ServedCertificate};
use portcullis_settings::certificate_folders::allows;

use crate::Snapshot;
use crate::routing::gateways::Listener;
use crate::routing::hosts::Host;

impl Snapshot {
    /// Whether requests for `host` may use a connection that has presented `certificate`.
    #[inline]
    pub fn may_use(
        &self,
        certificate: &ServedCertificate,
        listener: Option<&Listener>,
        host: Option<&Arc<Host>>,
    ) -> bool {
        self.settings.certificate_folders.is_empty()
            || self.is_allowed(certificate, listener, owner_of(host))
    }

    /// The certificates of `sni` or of its wildcard, if the Ingresses for that name may use any.
    #[inline]
    pub fn ingress_certificates(&self, sni: &str) -> Option<&Arc<HostCertificates>> {
        self.certificates.find(sni).filter(|found| {
            found
                .iter()
                .any(|binding| self.may_present(&binding.certificate, None, Some(sni)))
        })
    }

    /// Returns `chosen`, or what `sni` would get without the files that it may not use.
    #[inline]
    pub fn allowed_or_fallback<'a>(
        &'a self,
        chosen: &'a Arc<ServedCertificate>,
        listener: Option<&'a Listener>,
        sni: Option<&str>,
        keys: ClientKeys,
    ) -> &'a Arc<ServedCertificate> {
        if self.may_present(chosen, listener, sni) {
            return chosen;
        }
        sni.and_then(|sni| self.allowed_alternative(listener, sni, keys))
            .unwrap_or_else(|| self.certificates.default.select(keys))
    }

    #[cold]
    fn allowed_alternative<'a>(
        &'a self,
        listener: Option<&'a Listener>,
        sni: &str,
        keys: ClientKeys,
    ) -> Option<&'a Arc<ServedCertificate>> {
        let of_listener = listener
            .into_iter()
            .flat_map(|listener| listener.certificates.iter());
        let of_map = map::find(&self.certificates.exact, &self.certificates.wildcard, sni);
        let allowed = of_listener
            .chain(of_map)
            .flat_map(|certificates| certificates.iter())
            // A listener never presents the Secret of an Ingress.
            .filter(|binding| listener.is_none() || binding.ingress.is_none())
            .map(|binding| &binding.certificate)
            .filter(|other| {
                other.pair.matches(sni) && self.may_present(other, listener, Some(sni))
            });
        map::select(allowed, |certificate| &certificate.pair, keys)
    }

    #[inline]
    fn may_present(
        &self,
        certificate: &ServedCertificate,
        listener: Option<&Listener>,
        sni: Option<&str>,
    ) -> bool {
        self.settings.certificate_folders.is_empty()
            || self.is_allowed(certificate, listener, self.owner_of_name(listener, sni))
    }

    fn owner_of_name<'a>(
        &'a self,
        listener: Option<&'a Listener>,
        sni: Option<&str>,
    ) -> Option<&'a str> {
        let Some(listener) = listener else {
            return owner_of(self.hosts.find(sni.unwrap_or_default()));
        };
        match listener.backends.covering(sni).next() {
            Some(relayed) => Some(&relayed.route.owner.namespace),
            None => owner_of(listener.serving(sni).next()),
        }
    }

    fn is_allowed(
        &self,
        certificate: &ServedCertificate,
        listener: Option<&Listener>,
        owner: Option<&str>,
    ) -> bool {
        let Some(file) = certificate.secret.as_ref().filter(|name| name.is_path()) else {
            return true;
        };

        let is_listed = |namespace| allows(&self.settings.certificate_folders, file, namespace);
        match listener {
            // Without a route for the name, a listener only answers 404.
            Some(listener) => is_listed(listener.namespace()) && owner.is_none_or(is_listed),
            // The default backend has no owner and can be that of any namespace, so it needs `*`.
            None => is_listed(owner.unwrap_or_default()),
        }
    }
}

fn owner_of(host: Option<&Arc<Host>>) -> Option<&str> {
    Some(&host?.owner.as_ref()?.namespace)
}
