//! Selects the hosts that get a certificate from ACME or the local CA.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{CertificateBinding, Hold, ServedCertificate};
use portcullis_settings::certificate_folders::allows;
use portcullis_store::routes::TlsSecret;
use portcullis_store::{Store, UnusableFile};

use super::certificates::RenewalGate;
use super::certificates::precedence::is_lasting;
use super::certificates::renewal_warnings::RenewalWarnings;
use super::certificates::spare::{is_spare, lacks_certificate};
use super::host_certificates::TlsIngresses;
use super::issued::handover_time;
use super::mounted;
use crate::Compiled;
use crate::routing::classes::Classes;
use crate::routing::host_ingresses::HostIngresses;

/// An object that names a host, but no certificate for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    pub object: ObjectRef,
    pub field: String,
    /// The periods in which another certificate makes an issued one unnecessary.
    pub covered: Vec<Range<Timestamp>>,
    /// Whether such a certificate is from another tool, or is the spare for one.
    pub has_foreign_certificate: bool,
    /// A Secret or file that may be meant for the host, but has no usable certificate now.
    pub missing_secret: Option<ObjectName>,
}

/// Whether a requester's namespace owns the host.
#[derive(Clone, Copy, PartialEq)]
enum RequesterRole {
    Owner,
    Guest,
}

impl Requester {
    fn new(
        object: ObjectRef,
        field: String,
        covering: &[CertificateBinding],
        role: RequesterRole,
    ) -> Self {
        let is_foreign = |binding: &CertificateBinding| !is_issued(binding) || is_spare(binding);
        Self {
            object,
            field,
            covered: covering.iter().map(|it| period(it, role)).collect(),
            has_foreign_certificate: covering.iter().any(is_foreign),
            missing_secret: None,
        }
    }

    /// Returns when the requester will need an issued certificate, or `None` if it needs one now.
    pub fn covered_until(&self, now: Timestamp) -> Option<Timestamp> {
        let ends = self.covered.iter().map(|period| period.end);
        ends.filter(|end| *end > now).max()
    }
}

/// For each name, the Ingresses that list it in `spec.tls` without `secretName` but have no rule
/// for exactly that host. The store indexes Ingresses only by the hosts that they route.
#[derive(Default)]
pub struct ListedNames {
    by_name: BTreeMap<HostPattern, BTreeSet<ObjectName>>,
    by_ingress: BTreeMap<ObjectName, Vec<HostPattern>>,
}

impl ListedNames {
    /// Re-reads `ingress`. Returns the names that it lists now or listed before.
    pub fn update(&mut self, store: &Store, ingress: &ObjectName) -> Vec<HostPattern> {
        let mut affected = self.by_ingress.remove(ingress).unwrap_or_default();
        for name in &affected {
            if let Some(ingresses) = self.by_name.get_mut(name) {
                ingresses.remove(ingress);
                if ingresses.is_empty() {
                    self.by_name.remove(name);
                }
            }
        }

        let Some(set) = store.routes_of(ingress) else {
            return affected;
        };

        // Only an entry without `secretName` requests a certificate from ACME or the local CA.
        let entries = set
            .tls
            .iter()
            .filter(|entry| entry.secret == TlsSecret::Default);
        for host in entries.flat_map(|entry| entry.hosts.iter()) {
            // A host with a rule is already in the store's index, and `Any` is not a name that
            // could be ordered.
            if *host != HostPattern::Any && !set.has_host(host) {
                self.by_name
                    .entry(host.clone())
                    .or_default()
                    .insert(ingress.clone());
                self.by_ingress
                    .entry(ingress.clone())
                    .or_default()
                    .push(host.clone());
                affected.push(host.clone());
            }
        }
        affected
    }

    pub fn names(&self) -> impl Iterator<Item = &HostPattern> {
        self.by_name.keys()
    }
}

impl Compiled {
    /// Returns the objects that use `host` without naming a certificate. Ingresses come first,
    /// starting with the owner's.
    pub fn certificate_requesters(
        &self,
        store: &Store,
        listed: &ListedNames,
        host: &HostPattern,
    ) -> Vec<Requester> {
        let mut requesters = self.requesting_ingresses(store, listed, host);
        for (object, field) in self.routing.gateways.certificate_requesters(host) {
            let covering = self.covering_certificates(store, host, None, None);
            requesters.push(Requester::new(
                object,
                field,
                &covering,
                RequesterRole::Owner,
            ));
        }

        if self.snapshot.settings.has_acme() {
            for requester in &mut requesters {
                let namespace = &requester.object.namespace;
                let file = self.unusable_files(store, host, namespace).next();
                let secret = self.missing_secret(store, host, namespace);
                requester.missing_secret = secret.or(file.map(|file| file.path.clone()));
            }
        }
        requesters
    }

    /// Returns the default certificate's Secret, or one that `namespace` lists for `host` or its
    /// wildcard, if it has no certificate.
    fn missing_secret(
        &self,
        store: &Store,
        host: &HostPattern,
        namespace: &str,
    ) -> Option<ObjectName> {
        let settings = &self.snapshot.settings;
        let classes = Classes::new(store, settings);

        let mut secrets: Vec<_> = settings.default_ssl_certificate.iter().collect();
        for name in host.wildcard().iter().chain([host]) {
            for set in store.routes_for(name) {
                if *set.name().namespace == *namespace && classes.serves_as_main(set) {
                    secrets.extend(set.tls.naming(name).filter_map(|it| it.secret.name()));
                }
            }
        }
        secrets
            .into_iter()
            .find(|it| lacks_certificate(store, it))
            .cloned()
    }

    /// Returns the unusable files from which `namespace` might otherwise serve `host`.
    pub(super) fn unusable_files<'a>(
        &self,
        store: &'a Store,
        host: &HostPattern,
        namespace: &str,
    ) -> impl Iterator<Item = &'a UnusableFile> {
        let settings = &self.snapshot.settings;
        let is_mounted = settings.source.capabilities().api_server;
        let names = [Some(host.clone()), host.wildcard(), Some(HostPattern::Any)];
        let files = store.unreadable().certificate_files.iter();
        files.filter(move |file| {
            (!is_mounted || allows(&settings.certificate_folders, &file.path, namespace))
                && names.iter().flatten().any(|name| file.hosts.contains(name))
        })
    }

    /// Returns all routed hosts that can have requesters, possibly with duplicates.
    pub fn requestable_hosts(&self) -> impl Iterator<Item = HostPattern> {
        self.snapshot
            .ingresses
            .hosts
            .patterns()
            .chain(self.routing.gateways.requestable_hosts().cloned())
    }

    /// Returns the Ingresses that list `host` in a `tls` entry without `secretName`.
    fn requesting_ingresses(
        &self,
        store: &Store,
        listed: &ListedNames,
        host: &HostPattern,
    ) -> Vec<Requester> {
        let settings = &self.snapshot.settings;
        let classes = Classes::new(store, settings);
        let ingresses = HostIngresses::of(store, &classes, settings, host);
        let mut owner = ingresses.oldest.map(|set| &*set.name().namespace);

        // With passthrough, the backend presents the certificate. A host without rules can only be
        // requested through `listed`, which has the Ingresses that list a name without routing it.
        let mut sets = match self.snapshot.ingresses.hosts.get(host) {
            Some(rules) if rules.passthrough.is_none() => TlsIngresses::of(&ingresses).all(),
            _ => Vec::new(),
        };
        sets.retain(|set| set.requests_certificate(host));

        let listing = listed.by_name.get(host).into_iter().flatten();
        let listing = listing.filter_map(|ingress| store.routes_of(ingress));

        // An Ingress may request a wildcard without having a rule for it, unless it is a canary or
        // has another class.
        if matches!(host, HostPattern::Wildcard(_)) {
            sets.extend(listing.filter(|set| classes.serves_as_main(set)));
        } else if listed.by_name.contains_key(host)
            && let Some(pattern) = self.wider_host_serving(host)
        {
            // The name has no rules of its own, so a wildcard or catch-all host serves it. Only an
            // Ingress that gets the name's requests may order a certificate for it.
            let serving = HostIngresses::of(store, &classes, settings, &pattern);
            owner = serving.oldest.map(|set| &*set.name().namespace);
            sets.extend(
                listing.filter(|set| serving.sets.iter().any(|it| it.name() == set.name())),
            );
        }

        let mut requesters = Vec::new();
        for set in sets {
            let namespace = Some(&*set.name().namespace);
            let covering = self.covering_certificates(store, host, owner, namespace);
            let role = if namespace == owner {
                RequesterRole::Owner
            } else {
                RequesterRole::Guest
            };
            requesters.push(Requester::new(
                set.object(),
                "spec.tls".into(),
                &covering,
                role,
            ));
        }
        requesters
    }

    /// Returns the wildcard or catch-all host that terminates TLS for a name without its own rules.
    pub(super) fn wider_host_serving(&self, name: &HostPattern) -> Option<HostPattern> {
        let patterns = [Some(name.clone()), name.wildcard(), Some(HostPattern::Any)];
        for pattern in patterns.into_iter().flatten() {
            if let Some(rules) = self.snapshot.ingresses.hosts.get(&pattern) {
                return (pattern != *name && rules.passthrough.is_none()).then_some(pattern);
            }
        }
        None
    }

    /// Like [`Requester::covered`], but only for certificates that belong to no Ingress.
    pub fn common_coverage(&self, store: &Store, host: &HostPattern) -> Vec<Range<Timestamp>> {
        let covering = self.covering_certificates(store, host, None, None);
        covering
            .iter()
            .map(|it| period(it, RequesterRole::Owner))
            .collect()
    }

    /// Returns the certificates that make an issued one (from ACME or the local CA) for `host`
    /// unnecessary for the namespace `requester`. `owner` is the namespace that owns the host.
    fn covering_certificates(
        &self,
        store: &Store,
        host: &HostPattern,
        owner: Option<&str>,
        requester: Option<&str>,
    ) -> Vec<CertificateBinding> {
        let settings = &self.snapshot.settings;
        let map = &self.snapshot.certificates;
        let listener_entries = self.routing.gateways.requested_certificates(host);
        let entries = map.get(host).into_iter().chain(listener_entries);
        let mut bindings: Vec<_> = entries.flat_map(|entry| entry.iter()).cloned().collect();

        // Only `decide` takes an issued certificate out of service. Until then nothing counts as
        // covering the host, so that the certificate is renewed. A spare does not count as such a
        // certificate, because it only bridges another tool's missed renewal.
        let is_own = |binding: &CertificateBinding| {
            let mut names = binding.certificate.pair.hosts();
            is_issued(binding) && !is_spare(binding) && names.any(|name| name == *host)
        };
        if bindings.iter().any(is_own) {
            return Vec::new();
        }

        // A name without its own entry gets its wildcard's certificates, including any hold.
        let wildcard = host.wildcard().and_then(|wildcard| map.get(&wildcard));
        let inherited = wildcard.filter(|_| bindings.is_empty());
        bindings.extend(
            inherited
                .into_iter()
                .flat_map(|entry| entry.iter())
                .cloned(),
        );

        // A hold keeps a previous certificate in service instead of its replacement. Another
        // namespace's hold does not count, because it must not decide what the owner gets.
        let is_owners = |binding: &CertificateBinding| {
            let mut ingress = binding.ingress.iter();
            ingress.all(|it| Some(&*it.namespace) == owner)
        };
        let is_held = |binding: &CertificateBinding| binding.hold.is_some() && is_owners(binding);

        // During a hold, the host keeps its previous certificate. Fallbacks and files then do not
        // count, because the renewal gate has rejected them.
        if !bindings.iter().any(is_held) {
            let fallbacks = wildcard.into_iter().chain([&map.default]);
            bindings.extend(fallbacks.flat_map(|entry| entry.iter()).cloned());

            // An Ingress's Secret can hide a file in the SNI map.
            for file in mounted::files_for(store, settings, host) {
                let served = file.key_pair().map(|pair| {
                    ServedCertificate::new(pair.clone(), Some(file.metadata.name.clone()))
                });
                bindings.extend(served.map(|served| CertificateBinding::new(served.into(), None)));
            }
        }

        let gate = RenewalGate::new(store, settings, RenewalWarnings::new(), self.time).after(self);
        let covers = |binding: &CertificateBinding| {
            let ServedCertificate { pair, secret, .. } = &*binding.certificate;
            let may_use = |secret| {
                mounted::is_usable(&self.snapshot, host, owner.or(requester), secret, pair)
            };
            // ACME can replace a name that a renewal has lost. The local CA must not, because the
            // held certificate's clients do not trust it.
            let stays_held = binding.hold == Some(Hold::NameLost) && settings.local_ca;
            let stays_private = is_owners(binding) && stays_private(&gate, binding);

            // A lasting certificate is neither deleted nor a leftover, and is not another
            // namespace's Secret, with which any tenant could displace an issued one. It must also
            // be allowed for this namespace (`may_use`), which excludes the generated one, and be
            // accepted by clients. The host's own issued certificate cannot make itself
            // unnecessary.
            (stays_held || stays_private || is_lasting(binding, owner))
                && pair.covers(host)
                && secret.as_ref().is_some_and(may_use)
                && !is_own(binding)
                && !gate.is_rejected(binding)
        };
        bindings.retain(covers);
        bindings
    }
}

/// Returns whether `binding` is a private certificate that only an accident may be taking from its
/// host. An order would publish the name for good, so it waits while the certificate is served.
fn stays_private(gate: &RenewalGate<'_>, binding: &CertificateBinding) -> bool {
    let may_return = match binding.hold {
        Some(Hold::Moving) => false,
        Some(Hold::NameLost) => gate.settings.acme_spare,
        _ => binding.missing_since.is_some() && gate.settings.has_acme(),
    };
    may_return && !is_issued(binding) && gate.is_private(binding)
}

/// Returns the period in which `binding` makes an issued certificate unnecessary.
fn period(binding: &CertificateBinding, role: RequesterRole) -> Range<Timestamp> {
    let pair = &binding.certificate.pair;
    // A guest must not replace the owner's Secret while that is valid.
    let is_guest = binding.ingress.is_some() && role == RequesterRole::Guest;
    // A late renewal of the gateway's own wildcard must not trigger an order for each host below
    // it.
    if is_guest || is_issued(binding) {
        pair.accepted_from..pair.accepted_until + 1
    } else {
        pair.accepted_from..handover_time(pair)
    }
}

fn is_issued(binding: &CertificateBinding) -> bool {
    let secret = binding.certificate.secret.as_ref();
    secret.is_some_and(ObjectName::is_issued)
}
