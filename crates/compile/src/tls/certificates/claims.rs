//! Resolution of claims. A claim is a reference to a Secret as the certificate of a host.
//!
//! The result is the certificate of the Secret, or the previous one if the Secret is missing,
//! invalid, does not cover the host or does not pass the gate. Each problem is reported. Start
//! reading at [`ClaimResolver::resolve`].

mod unusable;

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::{Choice, Flaw};
use portcullis_certs::keys::{Algorithm, KeyPair};
use portcullis_certs::map::{Awaited, Binding, Hold, HostCertificates, ServedCertificate};
use portcullis_store::Store;
use portcullis_store::objects::{Kind, SecretOrigin};
use portcullis_store::routes::RouteSet;
use portcullis_tls::path::ChainError;

use self::unusable::{Cause, LookupError};
use super::gate::{RECHECK, RenewalGate, is_issued};
use super::validity::{date, limiting_certificate, validity_at};
use crate::rechecks::earliest;

/// Origin of the reference.
#[derive(Clone, Copy)]
pub(super) enum Claimant<'a> {
    /// `spec.tls[entry]`.
    Routes {
        set: &'a Arc<RouteSet>,
        entry: usize,
    },
    /// A PEM file, through its own DNS names.
    PemPair,
    /// The setting `default-ssl-certificate`, or a listener.
    Default,
}

/// A reference to a Secret as the certificate of a host.
pub(super) struct Claim<'a> {
    pub claimant: Claimant<'a>,
    /// `None` if the name is invalid.
    pub secret: Option<ObjectName>,
}

impl Claim<'_> {
    /// The claim of the setting `default-ssl-certificate`, or of a listener.
    pub fn direct(secret: &ObjectName) -> Self {
        Self {
            claimant: Claimant::Default,
            secret: Some(secret.clone()),
        }
    }

    fn is_pem_pair(&self) -> bool {
        matches!(self.claimant, Claimant::PemPair)
    }

    fn is_mounted(&self) -> bool {
        self.secret.as_ref().is_some_and(ObjectName::is_path)
    }

    fn ingress(&self) -> Option<&ObjectName> {
        match self.claimant {
            Claimant::Routes { set, .. } => Some(set.name()),
            Claimant::PemPair | Claimant::Default => None,
        }
    }

    /// Whether the claim is an entry of `spec.tls` that names `host`.
    fn lists(&self, host: Option<&HostPattern>) -> bool {
        let (Claimant::Routes { set, entry }, Some(host)) = (self.claimant, host) else {
            return false;
        };
        set.tls.naming(host).any(|naming| naming.index == entry)
    }

    /// Whether the claimant no longer refers to `secret`.
    fn has_dropped(&self, secret: &ObjectName) -> bool {
        match self.claimant {
            Claimant::Routes { set, .. } => !set.has_certificate_in(secret),
            Claimant::PemPair => false,
            Claimant::Default => Some(secret) != self.secret.as_ref(),
        }
    }

    /// The Secret or file, for messages.
    fn source(&self, store: &Store) -> String {
        match &self.secret {
            Some(secret) => store.source_of(secret),
            None => "Secret with this name".into(),
        }
    }
}

/// Resolves all claims for one host, or for the default certificate, and collects diagnostics.
pub(super) struct ClaimResolver<'a> {
    pub gate: &'a RenewalGate<'a>,
    /// `None` if the names of the certificates do not matter.
    host: Option<&'a HostPattern>,
    /// The certificates that the host serves until this compile is published.
    pub previous: Option<&'a Arc<HostCertificates>>,
    /// The route sets that may provide certificates for the host.
    sets: &'a [&'a Arc<RouteSet>],
    /// New certificates that are not served yet, but whose status or issuer must be fetched.
    awaited: Vec<Awaited>,
    pub diagnostics: Vec<Diagnostic>,
    pub recheck_at: Option<Timestamp>,
}

impl<'a> ClaimResolver<'a> {
    pub fn new(
        gate: &'a RenewalGate<'a>,
        host: Option<&'a HostPattern>,
        previous: Option<&'a Arc<HostCertificates>>,
    ) -> Self {
        Self {
            gate,
            host,
            previous,
            sets: &[],
            awaited: Vec::new(),
            diagnostics: Vec::new(),
            recheck_at: None,
        }
    }

    pub fn among(self, sets: &'a [&'a Arc<RouteSet>]) -> Self {
        Self { sets, ..self }
    }

    /// Whether a claim that does not name this host applies to it: the certificate covers the host,
    /// or was used for it before. If the claim `is_intended` for the host, a missing or invalid
    /// Secret applies too.
    pub fn applies(&self, claim: &Claim<'_>, is_intended: bool) -> bool {
        let Err(error) = self.look_up(claim) else {
            return true;
        };
        match error.cause {
            // The DNS names of a PEM file changed on purpose.
            Cause::OtherHost if claim.is_pem_pair() => false,
            // So did those of a renewal, if the host was removed from `spec.tls`.
            Cause::OtherHost if !is_intended && self.was_removed(claim) => false,
            Cause::OtherHost => self.was_served(claim),
            Cause::Missing | Cause::Unusable => is_intended || self.was_served(claim),
        }
    }

    fn was_served(&self, claim: &Claim<'_>) -> bool {
        match &claim.secret {
            Some(secret) => self.served(secret).next().is_some(),
            None => !self.last_good_certificates(claim).is_empty(),
        }
    }

    /// Whether the operator has taken a host that `spec.tls` does not name out of the certificate.
    fn was_removed(&self, claim: &Claim<'_>) -> bool {
        // cert-manager issues exactly the names that it is asked for. That also shows the intent to
        // a replica which has not seen the edit.
        let secret = claim
            .secret
            .as_ref()
            .and_then(|name| self.gate.store.secret(name));
        self.was_listed(claim)
            || secret.is_some_and(|secret| secret.cert_manager_certificate().is_some())
    }

    /// Whether `spec.tls` has named the host while it was served from the claim's Secret.
    fn was_listed(&self, claim: &Claim<'_>) -> bool {
        let mut served = claim.secret.iter().flat_map(|secret| self.served(secret));
        served.any(|binding| binding.was_listed)
    }

    /// The key type of the claim's certificate if that covers `host`, otherwise of its previous
    /// one.
    pub fn algorithm_for(&self, claim: &Claim<'_>, host: &HostPattern) -> Option<Algorithm> {
        let name = claim.secret.as_ref()?;
        if let Some(secret) = self.gate.store.secret(name)
            && let Some(pair) = secret.key_pair()
            && pair.covers(host)
        {
            return Some(pair.algorithm);
        }

        let previous = self.served(name).next()?;
        Some(previous.certificate.pair.algorithm)
    }

    /// Decides what the host serves for `claim`: the Secret's certificate, or the previous ones.
    ///
    /// The result is empty if the certificate cannot be served and the claim has no previous one.
    pub fn resolve(&mut self, claim: &Claim<'_>) -> Vec<Binding> {
        let (secret, pair) = match self.look_up(claim) {
            Ok(found) => found,
            Err(error) => return self.fall_back(claim, &error),
        };
        let mut candidate = self.bind(claim, pair);
        if self.gate.now < pair.accepted_from {
            self.recheck(pair.accepted_from);
        }

        // The gate judges only replacements, so a certificate that is in use stays.
        if self.is_served(&candidate.certificate) {
            let is_stale = self.gate.store.unreadable().secrets.contains(secret);
            candidate.hold = is_stale.then_some(Hold::Unreadable);
            return vec![candidate];
        }

        // Only a certificate that clients still accept can hold back its successor.
        let previous = self.last_good_certificates(claim).into_iter();
        let mut kept: Vec<_> = previous
            .filter_map(|binding| self.gate.unless_withdrawn(binding))
            .collect();
        kept.retain(|binding| self.gate.is_good(binding));
        let choice = if kept.is_empty() {
            self.choose_beside_others(claim, secret, pair)
        } else {
            self.gate.choose(&kept, secret, pair)
        };
        let warning = match choice {
            Choice::Serve(warning) => warning,
            Choice::Hold { flaw, until } => {
                return self.hold(claim, secret, &candidate, kept, flaw, until);
            }
        };

        // A first certificate never waits, because there is nothing to serve meanwhile.
        let Some(previous) = kept.first() else {
            return vec![candidate];
        };
        if let Some(until) = self.end_of_wait(&candidate) {
            self.record_wait(claim, &candidate, until);
            return kept;
        }

        // This follows the wait, because the first verification reads the roots of the machine, which
        // would use up the time for an answer.
        if let Some(flaw) = self.gate.verify(&kept, secret, pair) {
            let until = previous.certificate.pair.accepted_until;
            return self.hold(claim, secret, &candidate, kept, flaw, until);
        }

        if let Some(flaw) = warning {
            self.gate
                .record_warning(flaw, &previous.certificate.pair, pair);
        }
        vec![candidate]
    }

    /// Reports a file that not all namespaces may use, and returns the previous certificates.
    pub fn refuse_as_default(&mut self, claim: &Claim<'_>) -> Vec<Binding> {
        let source = claim.source(self.gate.store);
        let message = format!(
            "the {source} can only be the default certificate if certificate-folders lists its \
             folder with *"
        );
        self.fall_back(
            claim,
            &LookupError::unusable(Reason::CertificateNotAllowed, message),
        )
    }

    /// Asks the gate about a claim that has served nothing yet, while other claims may have.
    fn choose_beside_others(
        &self,
        claim: &Claim<'_>,
        secret: &ObjectName,
        pair: &KeyPair,
    ) -> Choice {
        let is_of_same_owner = |other: &Binding| match (&other.ingress, claim.ingress()) {
            (Some(theirs), Some(ours)) => theirs.namespace == ours.namespace,
            _ => true,
        };
        let others: Vec<_> = self
            .bindings()
            .filter(|other| is_of_same_owner(other) && self.gate.is_good(other))
            .cloned()
            .collect();

        // Only a flaw of the certificate itself counts. Other claims may well have different roots
        // and keys, and a valid certificate wins over an expired one anyway.
        match self.gate.choose(&others, secret, pair) {
            hold @ Choice::Hold { flaw, .. }
                if flaw == Flaw::Revoked || Flaw::inherent(pair) == Some(flaw) =>
            {
                hold
            }
            _ => Choice::Serve(None),
        }
    }

    /// Returns the `kept` certificates in place of `candidate`. `until` applies if there are none.
    fn hold(
        &mut self,
        claim: &Claim<'_>,
        secret: &ObjectName,
        candidate: &Binding,
        kept: Vec<Binding>,
        flaw: Flaw,
        until: Timestamp,
    ) -> Vec<Binding> {
        let ends = kept.iter().map(|binding| self.gate.last_second_of(binding));
        let until = ends.max().unwrap_or(until);
        self.record_hold(claim, secret, candidate, flaw, until);

        let hold = Hold::Replacement(flaw.reason());
        kept.into_iter().map(|binding| binding.held(hold)).collect()
    }

    /// Reports that the gate holds back `candidate`, and schedules the end of the hold.
    fn record_hold(
        &mut self,
        claim: &Claim<'_>,
        secret: &ObjectName,
        candidate: &Binding,
        flaw: Flaw,
        until: Timestamp,
    ) {
        // Unless it is awaited, its revocation or the end of its wait would be forgotten, and its
        // issuer not downloaded.
        if matches!(
            flaw,
            Flaw::Revoked
                | Flaw::IntermediateMissing
                | Flaw::UnknownPublicRoot
                | Flaw::UnknownIssuer
                | Flaw::InvalidChain
                | Flaw::OutsideOwnCa
                | Flaw::PublicTrustLost
        ) {
            self.add_awaited(candidate);
        }
        self.recheck(until + 1);

        let source = claim.source(self.gate.store);
        let mut what = describe(flaw, &source, &candidate.certificate.pair);
        if flaw == Flaw::InvalidChain
            && let Some(defect) = self.gate.defect(secret, &candidate.certificate.pair)
        {
            what += &format!(" ({defect})");
            if defect.error == ChainError::NotYetValid {
                self.recheck(self.gate.now + RECHECK);
            }
        }

        let repair = self
            .gate
            .repair_for_flaw(secret, &candidate.certificate.pair, flaw);
        let message = format!(
            "{what}: the previous certificate stays in use until {}",
            date(until)
        );
        let finding = Finding::error(flaw.reason(), message).with_effect(Effect::KeptPrevious);
        self.report(claim, finding.with_repair(repair));
    }

    /// The time until which `candidate` waits for its first checks, or `None` if it can be served.
    fn end_of_wait(&self, candidate: &Binding) -> Option<Timestamp> {
        let delay = self.gate.rotation_delay(&candidate.certificate.pair)?;
        let until = self.waiting_since(candidate) + delay;
        (self.gate.now < until).then_some(until)
    }

    fn record_wait(&mut self, claim: &Claim<'_>, candidate: &Binding, until: Timestamp) {
        self.recheck(until);
        self.add_awaited(candidate);

        // All other waits end within seconds.
        if candidate.certificate.pair.must_staple {
            let until = date(until);
            let source = claim.source(self.gate.store);
            let message = format!(
                "the certificate of {source} requires an OCSP staple (must-staple) and waits for \
                 it: the previous certificate stays in use until {until} at the latest"
            );
            let finding = Finding::info(Reason::AwaitingStaple, message);
            self.report(claim, finding.with_effect(Effect::KeptPrevious));
        }
    }

    fn add_awaited(&mut self, candidate: &Binding) {
        self.awaited.push(Awaited {
            certificate: candidate.certificate.clone(),
            since: self.waiting_since(candidate),
        });
    }

    /// The start of the wait. It belongs to the Secret, so a further renewal does not restart it.
    fn waiting_since(&self, candidate: &Binding) -> Timestamp {
        for Awaited { certificate, since } in self.awaited_before() {
            if certificate.secret != candidate.certificate.secret {
                continue;
            }
            // The successor of a revoked certificate gets its own time.
            let is_same = Arc::ptr_eq(certificate, &candidate.certificate);
            if is_same || !self.gate.store.is_revoked(&certificate.pair.fingerprint) {
                // A later start is from a clock that was ahead.
                return self.gate.now.min(*since);
            }
        }
        self.gate.now
    }

    /// Combines certificates for a host. Invalid ones are used only if there is no valid one.
    /// Returns the previous `Arc` if nothing changed.
    pub fn combine(
        &mut self,
        first: Binding,
        others: impl IntoIterator<Item = Binding>,
    ) -> Arc<HostCertificates> {
        let mut bindings: Vec<_> = std::iter::once(first.clone()).chain(others).collect();
        for binding in &bindings {
            self.watch_validity(&binding.certificate);
            if let Some(end) = self.gate.end_of_grace(binding) {
                self.recheck(end);
            }
        }
        if bindings.iter().any(|binding| self.is_valid(binding)) {
            bindings.retain(|binding| self.is_valid(binding));
        }

        let mut bindings = bindings.into_iter();
        let combined = HostCertificates::new(bindings.next().unwrap_or(first), bindings);
        let combined = combined.awaiting(std::mem::take(&mut self.awaited));
        match self.previous {
            Some(previous) if previous.is_same(&combined) => previous.clone(),
            _ => Arc::new(combined),
        }
    }

    /// The generated default certificate.
    pub fn generated(&self, pair: &Arc<KeyPair>) -> Binding {
        let known = self
            .bindings()
            .map(|binding| &binding.certificate)
            .find(|known| known.secret.is_none() && Arc::ptr_eq(&known.pair, pair));
        let certificate = match known {
            Some(known) => known.clone(),
            None => Arc::new(ServedCertificate::new(pair.clone(), None)),
        };
        Binding::new(certificate, None)
    }

    /// PEM files whose certificates the host uses now.
    pub fn previous_pem_pairs(&self) -> impl Iterator<Item = ObjectName> {
        let unnamed = self
            .bindings()
            .filter(|binding| binding.ingress.is_none() && !binding.is_leftover());
        unnamed.filter_map(|binding| binding.certificate.secret.clone())
    }

    pub fn is_valid(&self, binding: &Binding) -> bool {
        binding.certificate.pair.is_accepted_at(self.gate.now)
    }

    /// Finds the claim's Secret and its key pair, which must cover the host.
    fn look_up(
        &self,
        claim: &Claim<'_>,
    ) -> Result<(&'a ObjectName, &'a Arc<KeyPair>), LookupError> {
        let store = self.gate.store;
        let Some(secret) = claim.secret.as_ref().and_then(|name| store.secret(name)) else {
            return Err(LookupError::missing(claim, self.gate));
        };
        // By now, a Secret from a manifest may have this name, but it is not used for its DNS
        // names.
        if claim.is_pem_pair() && secret.origin != SecretOrigin::PemPair {
            return Err(LookupError::missing(claim, self.gate));
        }

        let pair = match &secret.pair {
            Some(Ok(pair)) => pair,
            Some(Err(error)) => {
                let source = claim.source(store);
                let message = format!("{source} is invalid: {error}");
                return Err(LookupError::unusable(error.reason(), message));
            }
            None => {
                let source = claim.source(store);
                let message =
                    format!("{source} has no certificate: tls.crt and tls.key are missing");
                return Err(LookupError::unusable(Reason::KeyPairMissing, message));
            }
        };

        if let Some(host) = self.host
            && !covers(claim, pair, host)
        {
            return Err(LookupError::other_host(&claim.source(store), pair, host));
        }
        Ok((&secret.metadata.name, pair))
    }

    /// Reuses the `Arc` if the Secret still has the same certificate, for example after a change of
    /// labels.
    fn bind(&self, claim: &Claim<'_>, pair: &Arc<KeyPair>) -> Binding {
        let served = self.bindings().map(|binding| &binding.certificate);
        let awaited = self.awaited_before().map(|awaited| &awaited.certificate);

        // The count of handshakes continues across the renewals of a Secret.
        let mut handshakes = None;
        for known in served.chain(awaited) {
            if known.secret != claim.secret {
                continue;
            }
            // A renewed root in `ca.crt` leaves the digest as it is.
            if known.pair.digest == pair.digest && known.pair.root_until == pair.root_until {
                return self.binding_for(claim, known.clone());
            }
            handshakes = Some(&known.handshakes);
        }

        let certificate = ServedCertificate {
            pair: pair.clone(),
            secret: claim.secret.clone(),
            handshakes: handshakes.cloned().unwrap_or_default(),
            secret_created: claim
                .secret
                .as_ref()
                .and_then(|secret| self.gate.creation_of(secret)),
        };
        self.binding_for(claim, Arc::new(certificate))
    }

    fn binding_for(&self, claim: &Claim<'_>, certificate: Arc<ServedCertificate>) -> Binding {
        Binding {
            was_listed: claim.lists(self.host) || self.was_listed(claim),
            ..Binding::new(certificate, claim.ingress().cloned())
        }
    }

    /// Fallback certificates: the previous one of the same Secret, otherwise those that the
    /// claimant, or an Ingress of its namespace that has left the host, referred to before. Last,
    /// the one that is held for the same Secret elsewhere.
    fn last_good_certificates(&self, claim: &Claim<'_>) -> Vec<Binding> {
        let mut good: Vec<_> = claim
            .secret
            .iter()
            .flat_map(|secret| self.served(secret))
            .collect();
        if good.is_empty() {
            good.extend(
                self.bindings()
                    .filter(|binding| self.is_replaced_by(binding, claim)),
            );
        }

        // A host that is new to a Secret gets the certificate that its other hosts keep.
        if good.is_empty()
            && let Some(secret) = &claim.secret
        {
            let covers_host = |held: &&Binding| {
                self.host
                    .is_none_or(|host| covers(claim, &held.certificate.pair, host))
            };
            good.extend(self.gate.held_for(secret).iter().find(covers_host));
        }

        // While the issuer still works for the host, its certificate needs no claim to hold it.
        if claim.ingress().is_some() {
            good.retain(|binding| !self.is_still_requested(binding));
        }

        // A leftover that a claim takes over is no leftover any more.
        let rebind = |binding: &Binding| Binding {
            hold: if binding.is_leftover() {
                None
            } else {
                binding.hold
            },
            missing_since: binding.missing_since,
            ..self.binding_for(claim, self.latest(claim, &binding.certificate))
        };
        good.into_iter().map(rebind).collect()
    }

    /// Whether `binding` is an issued certificate, and an Ingress lists the host without a Secret.
    fn is_still_requested(&self, binding: &Binding) -> bool {
        let (Some(host), Some(secret)) = (self.host, &binding.certificate.secret) else {
            return false;
        };
        is_issued(secret) && self.sets.iter().any(|set| set.requests_certificate(host))
    }

    /// Returns `held`, or its renewal if it is an issued certificate that stands in for the Secret
    /// of an Ingress. A guest or a listener may still have it renewed.
    fn latest(&self, claim: &Claim<'_>, held: &Arc<ServedCertificate>) -> Arc<ServedCertificate> {
        if claim.ingress().is_none() || !held.secret.as_ref().is_some_and(is_issued) {
            return held.clone();
        }

        let issued = Claim {
            claimant: Claimant::PemPair,
            secret: held.secret.clone(),
        };
        match self.look_up(&issued) {
            Ok((_, pair)) => self.bind(&issued, pair).certificate,
            Err(_) => held.clone(),
        }
    }

    /// Whether `claim` takes the place of the reference that `binding` was served for.
    fn is_replaced_by(&self, binding: &Binding, claim: &Claim<'_>) -> bool {
        let Some(secret) = &binding.certificate.secret else {
            return false;
        };

        match (binding.ingress.as_ref(), claim.ingress()) {
            // The same claimant may have switched to another Secret.
            (before, now) if before == now => claim.has_dropped(secret),
            // The host may have moved to another Ingress of the same namespace.
            (Some(before), Some(now)) => {
                before.namespace == now.namespace
                    && self.sets.iter().all(|set| set.name() != before)
            }
            // Naming a Secret ends the request for an issued certificate.
            (None, Some(_)) => is_issued(secret),
            (_, None) => false,
        }
    }

    fn is_served(&self, certificate: &Arc<ServedCertificate>) -> bool {
        self.bindings()
            .map(|binding| &binding.certificate)
            .any(|served| {
                served.secret == certificate.secret && served.pair.digest == certificate.pair.digest
            })
    }

    /// Current certificates of the host from this Secret.
    fn served(&self, secret: &ObjectName) -> impl Iterator<Item = &'a Binding> {
        self.bindings()
            .filter(move |binding| binding.certificate.secret.as_ref() == Some(secret))
    }

    /// All current certificates of the host.
    pub fn bindings(&self) -> impl Iterator<Item = &'a Binding> + use<'a> {
        let gate = self.gate;
        self.previous
            .into_iter()
            .flat_map(|previous| previous.iter())
            .filter(|binding| !gate.is_of_earlier_namespace(binding))
    }

    /// Certificates that were waiting for a staple.
    fn awaited_before(&self) -> impl Iterator<Item = &'a Awaited> + use<'a> {
        self.previous
            .into_iter()
            .flat_map(|previous| previous.awaited())
    }

    /// Reports an expired or expiring certificate, and schedules the next check.
    fn watch_validity(&mut self, certificate: &ServedCertificate) {
        let Some(secret) = &certificate.secret else {
            return;
        };

        let validity = validity_at(&certificate.pair, self.gate.now);
        if let Some(change) = validity.next_change {
            self.recheck(change);
        }
        if let Some(finding) = validity.finding {
            self.diagnostics.push(
                self.gate
                    .about_certificate(finding, secret, &certificate.pair),
            );
        }
    }

    fn report(&mut self, claim: &Claim<'_>, finding: Finding) {
        let (object, field) = match (claim.claimant, &claim.secret) {
            (Claimant::Routes { set, entry }, _) => {
                (set.object(), format!("spec.tls[{entry}].secretName"))
            }
            (Claimant::PemPair | Claimant::Default, Some(secret)) => {
                (ObjectRef::new(Kind::Secret, secret), String::new())
            }
            // PEM files and settings always have a valid name here.
            (Claimant::PemPair | Claimant::Default, None) => return,
        };
        // A file has no field that lists hosts, and all names of its certificate share one report.
        let mut diagnostic = finding.at(object, field);
        if claim.is_pem_pair()
            && let Some(previous) = self.last_good_certificates(claim).first()
        {
            diagnostic = diagnostic.with_hosts(previous.certificate.pair.names.iter());
        }
        self.diagnostics.push(diagnostic);
    }

    pub fn recheck(&mut self, at: Timestamp) {
        self.recheck_at = earliest(self.recheck_at, Some(at));
    }
}

/// The DNS names of a PEM file are compared literally: a wildcard certificate is used for the
/// wildcard host only, unless it is mounted.
fn covers(claim: &Claim<'_>, pair: &KeyPair, host: &HostPattern) -> bool {
    match claim.claimant {
        Claimant::PemPair if claim.is_mounted() => pair.covers(host),
        Claimant::PemPair => {
            pair.names.contains(host) || pair.names.is_empty() && pair.covers(host)
        }
        Claimant::Routes { .. } | Claimant::Default => pair.covers(host),
    }
}

fn describe(flaw: Flaw, source: &str, pair: &KeyPair) -> String {
    let from = pair.accepted_from;
    let until = pair.accepted_until;
    match flaw {
        Flaw::Expired => {
            format!(
                "{} of {source} expired on {}",
                limiting_certificate(until < pair.not_after),
                date(until)
            )
        }
        Flaw::NotYetValid => {
            format!(
                "{} of {source} is not valid before {}",
                limiting_certificate(from > pair.not_before),
                date(from)
            )
        }
        _ => format!("the certificate of {source} {}", flaw.predicate()),
    }
}
