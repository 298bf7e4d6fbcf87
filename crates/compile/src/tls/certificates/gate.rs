//! The gate as all sources of certificates use it: with the settings, the revocations and what the
//! operator accepts.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::{self, Candidate, Choice, Flaw, Strictness};
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, CertificateMap, Hold, HostCertificates};
use portcullis_settings::Settings;
use portcullis_settings::serial::Serial;
use portcullis_store::Store;
use portcullis_store::objects::ACCEPT_CERTIFICATE;

use super::renewal_warnings::{RenewalWarning, RenewalWarnings};
use super::verification::Verified;
use crate::Compiled;
use crate::tls::mounted::FileAccess;

/// Seconds between two checks of a hold whose end causes no event, as when it depends on routes.
pub(crate) const RECHECK: i64 = 60;

/// Decides, during one compile, whether a new certificate may replace those in use.
///
/// The rules are those of [`gate::choose`]. What passes them is verified.
pub struct RenewalGate<'a> {
    pub store: &'a Store,
    pub settings: &'a Settings,
    pub now: Timestamp,
    pub(super) previous: Option<&'a Compiled>,
    /// The warnings of earlier compiles.
    renewal_warnings: RenewalWarnings,
    /// The warnings of this compile.
    new_warnings: RefCell<Vec<RenewalWarning>>,
    /// All hosts with routes. Listing them is linear in their number, so it is done on demand.
    routed: OnceCell<BTreeSet<HostPattern>>,
    /// The certificates that hold back a replacement, by their Secret. Also listed on demand.
    held: OnceCell<BTreeMap<ObjectName, Vec<Binding>>>,
    pub(super) verified: Verified,
}

impl<'a> RenewalGate<'a> {
    /// `renewal_warnings` are those of the previous compile.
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
            renewal_warnings,
            new_warnings: RefCell::default(),
            routed: OnceCell::new(),
            held: OnceCell::new(),
            verified: Verified::default(),
        }
    }

    /// Adds the previous result, whose certificates follow their hosts to new objects.
    pub(crate) fn after(self, previous: &'a Compiled) -> Self {
        Self {
            previous: Some(previous),
            ..self
        }
    }

    /// Whether clients accept the certificate, as far as the gateway knows. Only such a one holds
    /// back another.
    pub(crate) fn is_good(&self, binding: &Binding) -> bool {
        let pair = &binding.certificate.pair;
        binding.certificate.secret.is_some()
            && pair.is_accepted_at(self.now)
            && !self.store.is_revoked(&pair.fingerprint)
            && !self.is_of_earlier_namespace(binding)
    }

    /// Decides whether `pair`, which is from `secret`, replaces `serving`. Those certificates must
    /// be [good](Self::is_good).
    pub(super) fn choose(
        &self,
        serving: &[Binding],
        secret: &ObjectName,
        pair: &KeyPair,
    ) -> Choice {
        if serving.is_empty() || self.accepts(secret, pair) {
            return Choice::Serve(None);
        }

        let pairs: Vec<_> = serving
            .iter()
            .map(|binding| &*binding.certificate.pair)
            .collect();
        let candidate = Candidate {
            pair,
            is_revoked: self.store.is_revoked(&pair.fingerprint),
        };

        // A rollback after a warning changes the root or key type again, but only back to what
        // clients accepted before. So it is neither held for that change nor warned about.
        let reverts = pairs
            .iter()
            .filter_map(|served| self.renewal_warnings.get(&served.fingerprint))
            .any(|warning| Flaw::between(&warning.before, &pair.lineage).is_none());
        let strictness = if self.settings.strict_renewals && !reverts {
            Strictness::Strict
        } else {
            Strictness::Lenient
        };
        match gate::choose(&pairs, candidate, strictness, self.now) {
            Choice::Serve(Some(_)) if reverts || self.is_for_cdn(pair) => Choice::Serve(None),
            choice => choice,
        }
    }

    /// Records that `pair` replaces `before` despite `flaw`.
    pub(super) fn record_warning(&self, flaw: Flaw, before: &KeyPair, pair: &KeyPair) {
        let mut warnings = self.new_warnings.borrow_mut();
        // The hosts of one certificate mostly follow each other.
        if warnings.last().is_none_or(|last| last.chain != pair.digest) {
            warnings.push(RenewalWarning::new(flaw, before, pair, self.now));
        }
    }

    pub(crate) fn take_warnings(&self) -> Vec<RenewalWarning> {
        self.new_warnings.take()
    }

    /// Whether the operator has accepted `pair`, which is from `secret`.
    pub(crate) fn accepts(&self, secret: &ObjectName, pair: &KeyPair) -> bool {
        let annotation = self
            .store
            .secret(secret)
            .and_then(|secret| secret.metadata.annotations.get(ACCEPT_CERTIFICATE));
        let annotation = annotation.and_then(|text| Serial::parse(text));
        let mut serials = annotation.iter().chain(&self.settings.accept_certificates);
        serials.any(|serial| Serial::parse(&pair.serial).as_ref() == Some(serial))
    }

    /// Whether the operator has accepted the certificate that `secret` has now.
    pub(crate) fn accepts_current(&self, secret: &ObjectName) -> bool {
        self.store
            .secret(secret)
            .and_then(|secret| secret.key_pair())
            .is_some_and(|pair| self.accepts(secret, pair))
    }

    /// The previous certificates of `secret` that hosts or listeners serve in place of its current
    /// one, the best first.
    pub(super) fn held_for(&self, secret: &ObjectName) -> &[Binding] {
        let held = self.held.get_or_init(|| {
            let mut held = BTreeMap::<_, Vec<_>>::new();
            for binding in self
                .previous
                .into_iter()
                .flat_map(Compiled::all_last_good_certificates)
            {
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

    /// Whether `secret` still exists, with another certificate than `binding` or with none.
    fn is_replaced(&self, secret: &ObjectName, binding: &Binding) -> bool {
        self.store.secret(secret).is_some_and(|secret| {
            secret
                .key_pair()
                .is_none_or(|pair| pair.digest != binding.certificate.pair.digest)
        })
    }

    /// Whether a host with routes would get the certificate for the name `pattern`.
    pub(super) fn is_needed(&self, pattern: &HostPattern, served: &CertificateMap) -> bool {
        let routed = self.routed.get_or_init(|| {
            let of_ingresses = self
                .store
                .hosts()
                .into_iter()
                .filter(|host| !self.store.routes_for(host).is_empty());
            of_ingresses
                .chain(self.store.gateways().hosts_without_secret().cloned())
                .collect()
        });

        if routed.contains(pattern) {
            return true;
        }

        let inherits = |host: &HostPattern| {
            host.wildcard().as_ref() == Some(pattern) && served.get(host).is_none()
        };
        match pattern {
            HostPattern::Exact(_) => pattern
                .wildcard()
                .is_some_and(|wildcard| routed.contains(&wildcard)),
            HostPattern::Wildcard(_) | HostPattern::Any => routed.iter().any(inherits),
        }
    }
}

/// The certificates of a host that has none of its own.
pub(crate) fn fallback_of<'a>(
    gate: &RenewalGate<'_>,
    served: &'a CertificateMap,
    host: &HostPattern,
) -> &'a Arc<HostCertificates> {
    let access = FileAccess::of(gate.store, gate.settings, host);
    host.wildcard()
        .and_then(|wildcard| served.get(&wildcard))
        .filter(|all| all.iter().any(|binding| access.may_fall_back_to(binding)))
        .unwrap_or(&served.default)
}

/// The Secrets that stand for issued certificates have no namespace.
pub fn is_issued(secret: &ObjectName) -> bool {
    secret.namespace.is_empty() && !secret.is_path()
}
