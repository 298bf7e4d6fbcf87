//! The state that all certificate decisions share during one compile.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Fingerprint;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::{NameOrigin, ObjectName};
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{CertificateBinding, CertificateMap, Hold, ServedCertificate};
use portcullis_settings::Settings;
use portcullis_store::Store;

use super::backends::BackendClientCertificates;
use super::predecessors::Predecessor;
use super::renewal_warnings::{RenewalWarning, RenewalWarnings};
use super::verification::VerificationCache;
use crate::Compiled;
use crate::tls::holds::{HeldCertificates, HoldSlot};

/// Seconds between rechecks of a hold that can end without an event, for example because it depends
/// on routes.
pub(crate) const RECHECK: i64 = 60;

/// The inputs of all decisions in one compile, and their caches.
pub struct RenewalGate<'a> {
    pub store: &'a Store,
    pub settings: &'a Settings,
    pub now: Timestamp,
    pub(crate) previous: Option<&'a Compiled>,
    /// Holds from another process, which take precedence over any other history.
    pub(crate) inherited: HeldCertificates,
    /// The warnings of earlier compiles.
    pub(super) renewal_warnings: RenewalWarnings,
    /// The warnings of this compile.
    new_warnings: RefCell<Vec<RenewalWarning>>,
    /// The leaf certificates that this compile has replaced, for [`super::EarlierLeaves`].
    pub(super) replaced: RefCell<Vec<(String, Fingerprint)>>,
    /// The certificates that this compile has renewed, by Secret and age.
    pub(super) renewed: RefCell<BTreeMap<(ObjectName, Timestamp, Fingerprint), Predecessor>>,
    /// All hosts with routes. Listing them is linear in their number, so it is done on demand.
    routed: OnceCell<BTreeSet<HostPattern>>,
    /// The certificates that hold back a replacement, by their Secret. Also listed on demand.
    held: OnceCell<BTreeMap<ObjectName, Vec<CertificateBinding>>>,
    pub(super) verified: VerificationCache,
    /// The client certificates, which are decided before any route.
    pub(crate) for_backends: BackendClientCertificates,
    /// The names that their Ingress or listener may release to a wider listener in this compile.
    pub(crate) released_names: BTreeSet<HostPattern>,
}

impl<'a> RenewalGate<'a> {
    /// Creates the gate for one compile. `renewal_warnings` come from the previous compile.
    pub fn new(
        store: &'a Store,
        settings: &'a Settings,
        renewal_warnings: RenewalWarnings,
        now: Timestamp,
    ) -> Self {
        Self {
            store,
            settings,
            now,
            previous: None,
            inherited: HeldCertificates::default(),
            renewal_warnings,
            new_warnings: RefCell::default(),
            replaced: RefCell::default(),
            renewed: RefCell::default(),
            routed: OnceCell::new(),
            held: OnceCell::new(),
            verified: VerificationCache::default(),
            for_backends: BackendClientCertificates::default(),
            released_names: BTreeSet::new(),
        }
    }

    /// Adds the previous result, which has the history of each name.
    pub(crate) fn after(self, previous: &'a Compiled) -> Self {
        Self {
            previous: Some(previous),
            inherited: previous.inherited.clone(),
            ..self
        }
    }

    /// Returns whether clients accept the certificate, as far as the gateway knows. Only such a
    /// certificate can hold back another.
    pub(crate) fn is_good(&self, binding: &CertificateBinding) -> bool {
        let pair = &binding.certificate.pair;
        binding.certificate.secret.is_some()
            && pair.is_accepted_at(self.now)
            && !self.store.is_revoked(&pair.fingerprint)
            && !self.is_of_earlier_namespace(binding)
            && !self.rejects_binding(binding)
    }

    /// Returns whether the certificate belongs to the operator rather than to a namespace: a file,
    /// an issued certificate or the default one.
    pub(crate) fn is_common(&self, secret: &ObjectName) -> bool {
        secret.origin != NameOrigin::Object
            || self.settings.default_ssl_certificate.as_ref() == Some(secret)
            || self
                .store
                .secret(secret)
                .is_some_and(|stored| stored.is_file())
    }

    /// Returns the file that provided `old` for `name`, if it is now deleted or invalid and
    /// therefore in no index. Only a mounted wildcard is a candidate for names other than its own.
    pub(crate) fn broken_file<'b>(
        &self,
        old: &'b CertificateBinding,
        name: &HostPattern,
    ) -> Option<&'b ObjectName> {
        let ServedCertificate { pair, secret, .. } = &*old.certificate;
        let file = secret.as_ref()?;
        let was_offered = old.ingress.is_none()
            && !file.is_issued()
            && self.settings.default_ssl_certificate.as_ref() != Some(file)
            && (file.is_path() || pair.lists(name));

        let stored = self.store.secret(file);
        let is_broken = stored.is_none_or(|stored| stored.is_file() && stored.key_pair().is_none());
        (was_offered && is_broken).then_some(file)
    }

    /// Returns the source that now replaces a previous file or default certificate, or `None` if
    /// the operator has withdrawn it.
    pub(crate) fn successor_of_common<'s>(
        &'s self,
        secret: &'s ObjectName,
    ) -> Option<&'s ObjectName> {
        if self.store.secret(secret)?.is_file() {
            Some(secret)
        } else {
            self.settings.default_ssl_certificate.as_ref()
        }
    }

    /// Returns the binding under which a previous file or default certificate stays although no
    /// source provides it. A deleted one stays for its grace period. If its successor lacks the
    /// name, it is held while the name `is_routed`.
    pub(crate) fn leftover_of_common(
        &self,
        old: &CertificateBinding,
        is_routed: impl Fn() -> bool,
    ) -> Option<CertificateBinding> {
        if old.missing_since.is_some() {
            return Some(CertificateBinding {
                hold: None,
                ..old.clone()
            });
        }

        let successor = self.successor_of_common(old.certificate.secret.as_ref()?)?;
        (!self.accepts_current(successor) && is_routed()).then(|| old.clone().held(Hold::NameLost))
    }

    /// Records that `pair` replaces `before` despite `flaw`.
    pub(super) fn record_warning(&self, flaw: Flaw, before: &KeyPair, pair: &KeyPair) {
        let mut warnings = self.new_warnings.borrow_mut();
        // Hosts that share a certificate are mostly decided consecutively, so this avoids most
        // duplicates.
        if warnings.last().is_none_or(|last| last.chain != pair.digest) {
            warnings.push(RenewalWarning::new(flaw, before, pair, self.now));
        }
    }

    pub(crate) fn take_warnings(&self) -> Vec<RenewalWarning> {
        self.new_warnings.take()
    }

    /// Returns the previous certificates of `secret` that hosts or listeners serve instead of its
    /// current one, best first.
    pub(crate) fn held_for(&self, secret: &ObjectName) -> &[CertificateBinding] {
        let held = self.held.get_or_init(|| {
            let mut held = BTreeMap::<_, Vec<_>>::new();
            let own = self.previous.iter().flat_map(|it| it.holds.iter());

            // A client certificate for backends must not be served to clients.
            let own = own.filter(|(slot, _)| **slot != HoldSlot::Backends);
            for (_, binding) in own.chain(self.inherited.iter()) {
                if let (Some(Hold::Replacement(_)), Some(secret)) =
                    (binding.hold, &binding.certificate.secret)
                    && self.is_good(binding)
                    && self.is_replaced(secret, binding)
                {
                    held.entry(secret.clone())
                        .or_default()
                        .push(binding.clone());
                }
            }

            for bindings in held.values_mut() {
                bindings.sort_by_key(|binding| super::rank(binding, self.now));
                bindings.dedup_by_key(|binding| binding.certificate.pair.digest);
            }
            held
        });
        held.get(secret).map_or(&[], Vec::as_slice)
    }

    /// Returns whether `secret` still exists but no longer has the certificate of `binding`.
    fn is_replaced(&self, secret: &ObjectName, binding: &CertificateBinding) -> bool {
        self.store.secret(secret).is_some_and(|secret| {
            secret
                .key_pair()
                .is_none_or(|pair| pair.digest != binding.certificate.pair.digest)
        })
    }

    /// Returns whether any host with routes would get the certificate that is stored under
    /// `pattern`.
    pub(super) fn is_needed(&self, pattern: &HostPattern, served: &CertificateMap) -> bool {
        let routed = self.routed.get_or_init(|| {
            let ingress_hosts = self
                .store
                .hosts()
                .into_iter()
                .filter(|host| !self.store.routes_for(host).is_empty());
            ingress_hosts
                .chain(self.store.gateways().hosts_without_secret().cloned())
                .collect()
        });

        if routed.contains(pattern) {
            return true;
        }

        let inherits = |host: &HostPattern| {
            host.wildcard().as_ref() == Some(pattern) && served.get(host).is_none()
        };

        // An exact name can also be served by a wildcard route. A wildcard certificate is needed by
        // any routed host below it that has no certificate of its own.
        match pattern {
            HostPattern::Exact(_) => pattern
                .wildcard()
                .is_some_and(|wildcard| routed.contains(&wildcard)),
            HostPattern::Wildcard(_) | HostPattern::Any => routed.iter().any(inherits),
        }
    }
}
