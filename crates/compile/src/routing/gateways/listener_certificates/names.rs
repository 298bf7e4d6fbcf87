//! Finds the names of a listener that need a certificate decision. A wildcard listener serves any
//! number of names, but the result can differ only for those in its certificates and routes.

use std::collections::BTreeSet;

use portcullis_base::names::HostPattern;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::CertificateBinding;

use super::ListenerNames;
use crate::routing::gateways::hostnames::intersection;
use crate::tls::certificates::spare::is_spare;
use crate::tls::mounted;

impl ListenerNames<'_> {
    /// Returns the names for which the listener needs a certificate decision.
    pub(super) fn names(&self) -> BTreeSet<HostPattern> {
        let host = &self.spec.host;
        let mut names = self.configured_names();

        // A spare is a certificate that is issued in advance, in case the usual one fails.
        names.extend(self.names_with_spare());
        let remembered = self.remembered_names();
        if let HostPattern::Exact(_) = host {
            // The hostname gets its own decision if the gateway chooses the certificate for it, or
            // if a previous certificate covered it and may have to stay. Without a certificate that
            // covers its hostname, the listener has only the catch-all entry.
            let is_covered = |old: &CertificateBinding| old.certificate.pair.covers(host);
            if self.spec.uses_default_certificate() || self.history(host).iter().any(is_covered) {
                names.insert(host.clone());
            }
            return names;
        }

        // These are the route hostnames that an Ingress or a more specific listener served until
        // now.
        names.extend(self.taken_over.iter().cloned());

        // A name that has lost its certificate matters only if routes still need it. Routes are
        // therefore only searched if a name is lost, or if listeners were added, edited or removed
        // (`is_rearranged`).
        let lost: Vec<_> = remembered.difference(&names).cloned().collect();
        if lost.is_empty() && !self.parent.is_rearranged {
            return names;
        }

        for hostname in self.routed_names() {
            // Any route hostname may have moved here from a listener that was edited or removed.
            // The catch-all is decided separately.
            if self.parent.is_rearranged && hostname != HostPattern::Any {
                names.insert(hostname.clone());
            }
            for lost in &lost {
                let Some(name) = intersection(&hostname, lost) else {
                    continue;
                };

                // A certificate wildcard covers only one label, unlike a listener's. A lost name
                // stays if the route names it explicitly, or if it was not dropped on purpose.
                let is_covered = name == lost || name.wildcard().as_ref() == Some(lost);
                if is_covered && (*name == hostname || !self.is_retired(name)) {
                    names.insert(name.clone());
                }
            }
        }
        names
    }

    /// Returns the names that the listener's references or files cover. An unusable reference or
    /// file keeps the names that it had.
    fn configured_names(&self) -> BTreeSet<HostPattern> {
        let gate = self.gate;
        let host = &self.spec.host;
        let mut names = BTreeSet::new();
        for candidate in &self.references {
            if let Some(pair) = candidate.pair() {
                names.extend(self.covered_names(pair));
            }
            if let (Some(secret), None) = (&candidate.secret, candidate.pair()) {
                // An unusable Secret reveals no names, so use those in its held certificates: its
                // previous ones, which are still served.
                for held in gate.held_for(secret) {
                    names.extend(self.covered_names(&held.certificate.pair));
                }
            }
        }

        // Names that were served from a source that is now unusable still need a decision, to keep
        // their previous certificate.
        let is_unusable = |old: &CertificateBinding| match mounted::mounted_file(old) {
            Some(_) => gate.broken_file(old, host).is_some(),
            None => (self.references.iter()).any(|it| it.is_source_of(old) && it.pair().is_none()),
        };
        for (name, entry) in self.previous_entries() {
            if entry.iter().any(is_unusable) {
                names.extend(self.within(name));
            }
        }

        // A wildcard listener without references needs its own entries only for its hostname and
        // for mounted files. The SNI map serves the other files.
        if self.spec.uses_default_certificate() && !matches!(host, HostPattern::Exact(_)) {
            if gate.store.pem_pairs_of(host).next().is_some() {
                names.insert(host.clone());
            }

            // Files are only mounted through `certificate-folders`, and are named by their path.
            if !gate.settings.certificate_folders.is_empty() {
                let is_mounted = |name: &&HostPattern| {
                    let mut files = gate.store.pem_pairs_of(name);
                    files.any(|file| file.metadata.name.is_path())
                };
                let of_files = gate.store.pem_hosts().filter(is_mounted);
                names.extend(of_files.filter_map(|name| self.within(name)));
            }
        }
        names
    }

    /// Returns the names that have a spare, and whose handshakes reach this listener.
    fn names_with_spare(&self) -> BTreeSet<HostPattern> {
        let store = self.gate.store;
        let mut names = match &self.spec.host {
            _ if store.spare_hosts().next().is_none() => return BTreeSet::new(),
            host @ HostPattern::Exact(_) => BTreeSet::from([host.clone()]),
            _ => self.routed_names(),
        };

        // A name that only a wider route matches keeps the spare that it serves. While a reference
        // is unusable, any name with a spare may be one of its names.
        let entries = self.previous_entries().iter();
        let serving = entries.filter(|(_, entry)| is_spare(entry.first()));
        names.extend(serving.filter_map(|(name, _)| self.within(name)));
        if self.references.iter().any(|it| it.problem().is_some()) {
            names.extend(store.spare_hosts().filter_map(|name| self.within(name)));
        }

        names.retain(|name| {
            store.spare_of(name).is_some()
                && self
                    .id
                    .receives_handshakes(name, self.sites, self.parent.snapshot)
        });
        names
    }

    /// Returns the names that had a certificate on this listener, in another process, or on a
    /// sibling listener if listeners have changed.
    fn remembered_names(&self) -> BTreeSet<HostPattern> {
        let mut names = BTreeSet::new();

        // An exact listener has only its own hostname.
        if let HostPattern::Exact(_) = self.spec.host {
            return names;
        }

        // A name can only have moved here from a sibling if listeners were added, edited or
        // removed.
        let siblings = self
            .parent
            .previous
            .values()
            .filter(|_| self.parent.is_rearranged);
        let of_siblings = siblings.flat_map(|sibling| sibling.certificates.served.entries());
        for (name, _) in self.previous_entries().iter().chain(of_siblings) {
            names.extend(self.within(name));
        }

        for (name, bindings) in &self.inherited {
            names.extend(self.within(name));

            // Earlier releases store a listener's certificates without names, as a single catch-all
            // entry, so take the names from the certificates.
            if self.inherited.len() == 1 && **name == HostPattern::Any {
                names.extend(
                    bindings
                        .iter()
                        .flat_map(|it| self.covered_names(&it.certificate.pair)),
                );
            }
        }
        names
    }

    fn covered_names<'p>(&'p self, pair: &'p KeyPair) -> impl Iterator<Item = HostPattern> {
        let names = pair.names.iter().filter_map(|name| self.within(name));
        names.filter(|name| pair.covers(name))
    }

    /// Returns the part of `name` that the listener's hostname covers.
    fn within(&self, name: &HostPattern) -> Option<HostPattern> {
        let common = intersection(&self.spec.host, name)?;
        (*name != HostPattern::Any).then(|| common.clone())
    }

    /// Returns the route hostnames, except those that a sibling listener serves. All routes of the
    /// parent count, because routes are attached to listeners only later.
    fn routed_names(&self) -> BTreeSet<HostPattern> {
        let objects = self.gate.store.gateways();
        let routes = objects.routes_using(&self.id.parent);
        let hostnames = routes
            .iter()
            .filter_map(|key| objects.route(key))
            .flat_map(|route| route.hostnames());
        hostnames
            .filter_map(|hostname| intersection(&self.spec.host, hostname))
            .filter(|name| !self.has_sibling_for(name))
            .cloned()
            .collect()
    }

    /// Returns whether a name that only a wider route matches was dropped on purpose: a sibling
    /// listener serves it now, or its reference was removed without a replacement.
    fn is_retired(&self, name: &HostPattern) -> bool {
        let has_new_reference = self
            .references
            .iter()
            .any(|candidate| self.is_new(candidate));
        let is_dropped = |old: &CertificateBinding| old.hold.is_none() && !self.is_referenced(old);
        self.has_sibling_for(name)
            || (!self.spec.uses_default_certificate()
                && !has_new_reference
                && self.history(name).iter().all(is_dropped))
    }

    /// Returns whether a more specific listener or an Ingress gets the handshakes for `name`. Their
    /// certificates are not part of this listener's history.
    pub(super) fn is_served_elsewhere(&self, name: &HostPattern) -> bool {
        *name != self.spec.host
            && (self.has_sibling_for(name)
                || self.parent.snapshot.ingresses.hosts.get(name).is_some())
    }

    /// Returns the route hostnames that an Ingress or a more specific listener has released.
    pub(super) fn released_names(&self) -> BTreeSet<HostPattern> {
        let vacated = &self.gate.released_names;
        if vacated.is_empty() || matches!(self.spec.host, HostPattern::Exact(_)) {
            return BTreeSet::new();
        }

        let mut names = self.routed_names();
        names.retain(|name| vacated.contains(name) && *name != self.spec.host);
        names
    }

    fn has_sibling_for(&self, name: &HostPattern) -> bool {
        let objects = self.gate.store.gateways();
        let mut siblings = objects.listeners_of(&self.id.parent).iter();
        *name != self.spec.host && siblings.any(|it| it.host == *name && it.protocol != "HTTP")
    }
}
