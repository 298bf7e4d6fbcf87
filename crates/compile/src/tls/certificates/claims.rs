//! Resolution of claims. A claim is a reference to a Secret as the certificate of a host.
//!
//! The result is the certificate of the Secret, or the previous one if the Secret is missing, invalid, does not cover
//! the host or does not pass the gate. Each problem is reported.

use std::fmt;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::{Choice, Flaw};
use portcullis_certs::keys::{Algorithm, KeyPair};
use portcullis_certs::map::{Awaited, Binding, Certificate, Hold, HostCertificates};
use portcullis_store::Unreadable;
use portcullis_store::objects::{Kind, Secret, SecretOrigin};
use portcullis_store::routes::RouteSet;

use super::gate::{Gate, RECHECK, is_issued};
use super::validity::{date, limiting_certificate, validity_at};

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

pub(super) struct Claim<'a> {
    pub claimant: Claimant<'a>,
    /// `None` if the name is invalid.
    pub secret: Option<ObjectName>,
}

impl Claim<'_> {
    fn ingress(&self) -> Option<&ObjectName> {
        match self.claimant {
            Claimant::Routes { set, .. } => Some(set.name()),
            Claimant::PemPair | Claimant::Default => None,
        }
    }

    /// Whether the claimant no longer refers to `secret`.
    fn has_dropped(&self, secret: &ObjectName) -> bool {
        match self.claimant {
            Claimant::Routes { set, .. } => !set.has_certificate_in(secret),
            Claimant::PemPair => false,
            Claimant::Default => Some(secret) != self.secret.as_ref(),
        }
    }
}

/// For messages.
impl fmt::Display for Claim<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.secret {
            Some(secret) => write!(f, "Secret {secret}"),
            None => f.write_str("Secret with this name"),
        }
    }
}

/// Why the certificate of a Secret cannot be used for the host.
struct Refusal {
    cause: Cause,
    reason: Reason,
    message: String,
}

#[derive(PartialEq, Eq)]
enum Cause {
    Missing,
    Unusable,
    /// The certificate is valid, but for other hosts.
    OtherHost,
}

/// Resolves all claims for one host, or for the default certificate, and collects diagnostics.
pub(super) struct Resolver<'a> {
    pub gate: &'a Gate<'a>,
    /// `None` if the names of the certificates do not matter.
    host: Option<&'a HostPattern>,
    pub previous: Option<&'a Arc<HostCertificates>>,
    /// Those that may provide certificates for the host.
    sets: &'a [&'a Arc<RouteSet>],
    /// How many seconds the certificate of a deleted Secret stays in use; `None` is unlimited.
    grace: Option<i64>,
    awaited: Vec<Awaited>,
    pub diagnostics: Vec<Diagnostic>,
    pub recheck_at: Option<i64>,
}

impl<'a> Resolver<'a> {
    pub fn new(
        gate: &'a Gate<'a>,
        host: Option<&'a HostPattern>,
        previous: Option<&'a Arc<HostCertificates>>,
    ) -> Self {
        let awaited = Vec::new();
        let diagnostics = Vec::new();
        Self {
            gate,
            host,
            previous,
            sets: &[],
            grace: host.map(|_| gate.grace()),
            awaited,
            diagnostics,
            recheck_at: None,
        }
    }

    pub fn among(self, sets: &'a [&'a Arc<RouteSet>]) -> Self {
        Self { sets, ..self }
    }

    /// Whether a claim without this host applies to it: the certificate covers the host, or was used for it before. If
    /// the claim is `meant` for the host, an invalid Secret counts too.
    pub fn fits(&self, claim: &Claim<'_>, meant: bool) -> bool {
        let served_before = || match &claim.secret {
            Some(secret) => self.served(secret).next().is_some(),
            None => !self.last_good(claim).is_empty(),
        };
        match (
            self.look_up(claim).map_err(|refusal| refusal.cause),
            claim.claimant,
        ) {
            (Ok(_), _) => true,
            // The DNS names of a PEM file changed on purpose.
            (Err(Cause::OtherHost), Claimant::PemPair) => false,
            (Err(Cause::OtherHost), _) => served_before(),
            (Err(Cause::Missing | Cause::Unusable), _) => meant || served_before(),
        }
    }

    /// The key type of the claim's certificate if that covers `host`, otherwise of its previous one.
    pub fn algorithm_for(&self, claim: &Claim<'_>, host: &HostPattern) -> Option<Algorithm> {
        let secret = claim.secret.as_ref()?;
        let current = self
            .gate
            .store
            .secret(secret)
            .and_then(|secret| secret.key_pair());
        let previous = || {
            self.served(secret)
                .next()
                .map(|binding| &binding.certificate.pair)
        };
        current
            .filter(|pair| pair.covers(host))
            .or_else(previous)
            .map(|pair| pair.algorithm)
    }

    /// At most one certificate, unless several previous ones are the fallback. Empty if other claims keep the host.
    pub fn resolve(&mut self, claim: &Claim<'_>) -> Vec<Binding> {
        let (secret, pair) = match self.look_up(claim) {
            Ok(found) => found,
            Err(refusal) => return self.keep_despite(claim, &refusal),
        };
        let fresh = self.bind(claim, pair);
        if self.gate.now < pair.accepted_from {
            self.recheck(pair.accepted_from);
        }
        if self
            .bindings()
            .any(|binding| Arc::ptr_eq(&binding.certificate, &fresh.certificate))
        {
            let is_stale = self.gate.store.unreadable().secrets.contains(secret);
            return vec![Binding {
                hold: is_stale.then_some(Hold::Unreadable),
                ..fresh
            }];
        }
        let mut kept = self.last_good(claim);
        kept.retain(|binding| self.gate.is_good(binding));
        let choice = if kept.is_empty() {
            self.choose_beside_others(claim, secret, pair)
        } else {
            self.gate.choose(&kept, secret, pair)
        };
        let (flaw, until) = match choice {
            Choice::Hold { flaw, until } => (flaw, until),
            Choice::Serve(_) if self.waits(claim, &fresh, &kept) => return kept,
            Choice::Serve(flaw) => {
                flaw.zip(kept.first())
                    .into_iter()
                    .for_each(|(flaw, it)| self.gate.raise(flaw, &it.certificate.pair, pair));
                return vec![fresh];
            }
        };
        // Otherwise its status would be dropped, or its issuer not downloaded.
        if matches!(
            flaw,
            Flaw::Revoked | Flaw::IntermediateMissing | Flaw::UnknownIssuer
        ) {
            self.awaited.push(Awaited {
                since: self.waiting_since(&fresh),
                certificate: fresh.certificate,
            });
        }
        self.recheck(until.saturating_add(1));
        let what = describe(flaw, claim, pair);
        let advice = self.gate.advice(secret);
        let message = format!(
            "{what}: the previous certificate stays in use until {}; {advice}",
            date(until)
        );
        self.report(claim, Severity::Error, flaw.reason(), message);
        kept.into_iter()
            .map(|binding| binding.held(Hold::Replacement(flaw.reason())))
            .collect()
    }

    /// For a claim that has served nothing yet, while other ones have. Among those, the valid ones win anyway, and they
    /// may well have different roots and keys.
    fn choose_beside_others(
        &self,
        claim: &Claim<'_>,
        secret: &ObjectName,
        pair: &KeyPair,
    ) -> Choice {
        let namespace = |ingress: Option<&ObjectName>| ingress.map(|it| it.namespace.clone());
        let is_of_owner = |it: &&Binding| {
            namespace(it.ingress.as_ref())
                .zip(namespace(claim.ingress()))
                .is_none_or(|(a, b)| a == b)
        };
        let others: Vec<_> = self
            .bindings()
            .filter(is_of_owner)
            .filter(|it| self.gate.is_good(it))
            .cloned()
            .collect();
        match self.gate.choose(&others, secret, pair) {
            hold @ Choice::Hold { flaw, .. }
                if flaw == Flaw::Revoked || Flaw::inherent(pair) == Some(flaw) =>
            {
                hold
            }
            _ => Choice::Serve(None),
        }
    }

    /// Whether `kept` stay while `fresh` is checked.
    fn waits(&mut self, claim: &Claim<'_>, fresh: &Binding, kept: &[Binding]) -> bool {
        let pair = &fresh.certificate.pair;
        let since = self.waiting_since(fresh);
        let until = kept
            .first()
            .and_then(|_| self.gate.wait_of(pair))
            .map(|wait| since.saturating_add(wait));
        let Some(until) = until.filter(|until| self.gate.now < *until) else {
            return false;
        };
        self.recheck(until);
        self.awaited.push(Awaited {
            certificate: fresh.certificate.clone(),
            since,
        });
        if pair.must_staple {
            let until = date(until);
            let message = format!(
                "the certificate of {claim} requires an OCSP staple (must-staple) and waits for it: the previous \
                 certificate stays in use until {until} at the latest"
            );
            self.report(claim, Severity::Info, Reason::AwaitingStaple, message);
        }
        true
    }

    fn waiting_since(&self, fresh: &Binding) -> i64 {
        let mut before = self
            .awaited_before()
            .filter(|it| it.certificate.secret == fresh.certificate.secret);
        // The successor of a revoked certificate gets its own time.
        let waiting = before.find(|it| {
            Arc::ptr_eq(&it.certificate, &fresh.certificate)
                || !self.gate.store.is_revoked(&it.certificate.pair.fingerprint)
        });
        waiting.map_or(self.gate.now, |awaited| awaited.since)
    }

    /// Combines certificates for a host. Invalid ones are used only if there is no valid one. Returns the previous
    /// `Arc` if nothing changed.
    pub fn settle(
        &mut self,
        first: Binding,
        others: impl IntoIterator<Item = Binding>,
    ) -> Arc<HostCertificates> {
        let mut bindings: Vec<_> = std::iter::once(first.clone()).chain(others).collect();
        bindings
            .iter()
            .for_each(|binding| self.watch_validity(&binding.certificate));
        if bindings.iter().any(|binding| self.is_valid(binding)) {
            bindings.retain(|binding| self.is_valid(binding));
        }
        let mut bindings = bindings.into_iter();
        let settled = HostCertificates::new(bindings.next().unwrap_or(first), bindings);
        let settled = settled.awaiting(std::mem::take(&mut self.awaited));
        match self.previous {
            Some(previous) if previous.is_same(&settled) => previous.clone(),
            _ => Arc::new(settled),
        }
    }

    /// The generated default certificate.
    pub fn generated(&self, pair: &Arc<KeyPair>) -> Binding {
        let known = self
            .bindings()
            .find(|b| b.certificate.secret.is_none() && Arc::ptr_eq(&b.certificate.pair, pair));
        let new = || {
            Arc::new(Certificate {
                pair: pair.clone(),
                secret: None,
                handshakes: Arc::default(),
            })
        };
        Binding::new(
            known.map_or_else(new, |known| known.certificate.clone()),
            None,
        )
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

    fn look_up(&self, claim: &Claim<'_>) -> Result<(&'a ObjectName, &'a Arc<KeyPair>), Refusal> {
        let secret = claim
            .secret
            .as_ref()
            .and_then(|name| self.gate.store.secret(name));
        // By now, a Secret from a manifest may have this name, but it is not used for its DNS names.
        let is_meant = |secret: &&Arc<Secret>| {
            !matches!(claim.claimant, Claimant::PemPair) || secret.origin == SecretOrigin::PemPair
        };
        let secret = secret.filter(is_meant);
        let (cause, reason, message) =
            match secret.map(|secret| (&secret.metadata.name, &secret.pair)) {
                Some((name, Some(Ok(pair)))) => match self.host {
                    Some(host) if !is_for(claim, pair, host) => {
                        let names = names_of(pair);
                        let message =
                            format!("the certificate of {claim} does not cover {host}: {names}");
                        (Cause::OtherHost, Reason::HostMismatch, message)
                    }
                    _ => return Ok((name, pair)),
                },
                Some((_, Some(Err(error)))) => (
                    Cause::Unusable,
                    error.reason(),
                    format!("{claim} is invalid: {error}"),
                ),
                Some((_, None)) => {
                    let message =
                        format!("{claim} has no certificate: tls.crt and tls.key are missing");
                    (Cause::Unusable, Reason::KeyPairMissing, message)
                }
                None if claim.secret.as_ref().is_some_and(is_issued) => (
                    Cause::Missing,
                    Reason::SecretNotFound,
                    "the host no longer needs an issued certificate".into(),
                ),
                None => {
                    let what = if matches!(claim.claimant, Claimant::PemPair) {
                        "PEM pair of "
                    } else {
                        ""
                    };
                    (
                        Cause::Missing,
                        Reason::SecretNotFound,
                        format!("the {what}{claim} does not exist"),
                    )
                }
            };
        Err(Refusal {
            cause,
            reason,
            message,
        })
    }

    /// Reuses the `Arc` if the Secret still has the same certificate, for example after a change of labels.
    fn bind(&self, claim: &Claim<'_>, pair: &Arc<KeyPair>) -> Binding {
        let served = self.bindings().map(|binding| &binding.certificate);
        let awaited = self.awaited_before().map(|awaited| &awaited.certificate);
        let of_the_secret = served
            .chain(awaited)
            .filter(|known| known.secret == claim.secret);
        let mut before = None;
        let known = of_the_secret
            .inspect(|known| before = Some(*known))
            .find(|it| it.pair.digest == pair.digest);
        let certificate = known.cloned().unwrap_or_else(|| {
            let handshakes = before
                .map(|before| before.handshakes.clone())
                .unwrap_or_default();
            Arc::new(Certificate {
                pair: pair.clone(),
                secret: claim.secret.clone(),
                handshakes,
            })
        });
        Binding::new(certificate, claim.ingress().cloned())
    }

    fn keep_despite(&mut self, claim: &Claim<'_>, refusal: &Refusal) -> Vec<Binding> {
        let mut kept = self.last_good(claim);
        if refusal.cause == Cause::OtherHost
            && claim
                .secret
                .as_ref()
                .is_some_and(|it| self.gate.accepts_current(it))
        {
            kept.clear();
        }
        for binding in &mut kept {
            let hold = match refusal.cause {
                Cause::Missing if binding.certificate.secret == claim.secret => self
                    .is_in_unreadable_file(binding)
                    .then_some(Hold::Unreadable),
                _ => Some(Hold::Replacement(refusal.reason)),
            };
            binding.hold = hold.filter(|_| self.gate.is_good(binding));
        }
        if refusal.cause == Cause::Missing {
            kept.retain_mut(|binding| self.is_within_grace(claim, binding));
        } else if let (Claimant::PemPair, Some(grace)) = (claim.claimant, self.grace) {
            // An unreadable file is in no index, so there is no event when it is deleted.
            self.recheck(self.gate.now.saturating_add(grace));
        }
        let until = kept
            .iter()
            .find_map(|binding| Some(binding.missing_since?.saturating_add(self.grace?)));
        let rest = match (kept.is_empty(), until) {
            (true, _) => "it is not used".to_owned(),
            (false, None) => "the previous certificate stays in use".to_owned(),
            (false, Some(until)) => format!("its certificate stays in use until {}", date(until)),
        };
        let severity = match (claim.claimant, until) {
            (Claimant::Routes { .. } | Claimant::Default, _) => Severity::Error,
            // Deleting a file is no problem, and problems of existing files are reported for the Secret itself.
            (Claimant::PemPair, Some(_)) => Severity::Info,
            (Claimant::PemPair, None) => return kept,
        };
        let advice = if refusal.cause == Cause::OtherHost {
            ": correct the host, or get a certificate for it"
        } else {
            ""
        };
        self.report(
            claim,
            severity,
            refusal.reason,
            format!("{}; {rest}{advice}", refusal.message),
        );
        kept
    }

    /// Whether the missing Secret of a previous certificate may be in a file that this generation has never read.
    fn is_in_unreadable_file(&self, binding: &Binding) -> bool {
        let Unreadable {
            secrets,
            has_manifests,
        } = self.gate.store.unreadable();
        let is_named = binding
            .certificate
            .secret
            .as_ref()
            .is_some_and(|secret| secrets.contains(secret));
        binding.hold == Some(Hold::Unreadable) && (is_named || *has_manifests)
    }

    /// Records when the Secret was deleted and returns whether its certificate may still be used. A certificate that
    /// the claimant used before it switched to this Secret stays until this Secret is valid.
    fn is_within_grace(&mut self, claim: &Claim<'_>, binding: &mut Binding) -> bool {
        let own = claim
            .secret
            .as_ref()
            .filter(|secret| binding.certificate.secret.as_ref() == Some(secret));
        if binding.hold == Some(Hold::Unreadable) {
            // The deletion of such a file is no event.
            self.recheck(self.gate.now.saturating_add(RECHECK));
            return true;
        }
        let (Some(secret), Some(grace)) = (own, self.grace) else {
            return true;
        };
        // A new generation adds the issued certificates after its first compile.
        let grace = if is_issued(secret) {
            grace.max(1)
        } else {
            grace
        };
        let served = self
            .served(secret)
            .find(|b| Arc::ptr_eq(&b.certificate, &binding.certificate));
        let since = served
            .and_then(|served| served.missing_since)
            .unwrap_or(self.gate.now);
        let end = since.saturating_add(grace);
        binding.missing_since = Some(since);
        if self.gate.now < end {
            self.recheck(end);
        }
        self.gate.now < end
    }

    /// Fallback certificates: the previous one of the same Secret, otherwise those that the claimant, or an Ingress
    /// of its namespace that has left the host, referred to before.
    fn last_good(&self, claim: &Claim<'_>) -> Vec<Binding> {
        let mut good: Vec<_> = claim
            .secret
            .iter()
            .flat_map(|secret| self.served(secret))
            .collect();
        if good.is_empty() {
            let dropped = |b: &&Binding| {
                let Some(secret) = &b.certificate.secret else {
                    return false;
                };
                match (&b.ingress, claim.ingress()) {
                    (before, now) if before.as_ref() == now => claim.has_dropped(secret),
                    (Some(before), Some(now)) => {
                        before.namespace == now.namespace
                            && self.sets.iter().all(|set| set.name() != before)
                    }
                    // Naming a Secret ends the request for an issued certificate.
                    (None, Some(_)) => is_issued(secret),
                    (_, None) => false,
                }
            };
            good = self.bindings().filter(dropped).collect();
        }
        let rebind = |binding: &Binding| Binding {
            hold: binding.hold.filter(|_| !binding.is_leftover()),
            ..Binding::new(binding.certificate.clone(), claim.ingress().cloned())
        };
        good.into_iter().map(rebind).collect()
    }

    /// Current certificates of the host from this Secret.
    fn served(&self, secret: &ObjectName) -> impl Iterator<Item = &'a Binding> {
        self.bindings()
            .filter(move |binding| binding.certificate.secret.as_ref() == Some(secret))
    }

    pub fn bindings(&self) -> impl Iterator<Item = &'a Binding> + use<'a> {
        self.previous
            .into_iter()
            .flat_map(|previous| previous.iter())
    }

    /// Certificates that were waiting for a staple.
    fn awaited_before(&self) -> impl Iterator<Item = &'a Awaited> + use<'a> {
        self.previous
            .into_iter()
            .flat_map(|previous| previous.awaited())
    }

    /// Reports an expired or expiring certificate, and schedules the next check.
    fn watch_validity(&mut self, certificate: &Certificate) {
        let Some(secret) = &certificate.secret else {
            return;
        };
        let validity = validity_at(&certificate.pair, self.gate.now);
        if let Some(change) = validity.next_change {
            self.recheck(change);
        }
        if let Some((severity, reason, what)) = validity.diagnostic {
            let object = ObjectRef::new(Kind::Secret, secret);
            let field = self.gate.store.certificate_field(secret);
            self.diagnostics
                .push(Diagnostic::new(severity, object, field, reason, what));
        }
    }

    fn report(&mut self, claim: &Claim<'_>, severity: Severity, reason: Reason, message: String) {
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
        self.diagnostics
            .push(Diagnostic::new(severity, object, field, reason, message));
    }

    pub fn recheck(&mut self, at: i64) {
        self.recheck_at = Some(self.recheck_at.map_or(at, |known| known.min(at)));
    }
}

/// The DNS names of a PEM file are compared literally: a wildcard certificate is used for the wildcard host only.
fn is_for(claim: &Claim<'_>, pair: &KeyPair, host: &HostPattern) -> bool {
    match claim.claimant {
        Claimant::PemPair => {
            pair.names.contains(host) || pair.names.is_empty() && pair.covers(host)
        }
        Claimant::Routes { .. } | Claimant::Default => pair.covers(host),
    }
}

fn describe(flaw: Flaw, claim: &Claim<'_>, pair: &KeyPair) -> String {
    let from = pair.accepted_from;
    let until = pair.accepted_until;
    match flaw {
        Flaw::Expired => {
            format!(
                "{} of {claim} expired on {}",
                limiting_certificate(until < pair.not_after),
                date(until)
            )
        }
        Flaw::NotYetValid => {
            format!(
                "{} of {claim} is not valid before {}",
                limiting_certificate(from > pair.not_before),
                date(from)
            )
        }
        _ => format!("the certificate of {claim} {}", flaw.predicate()),
    }
}

/// A few names are enough for a message.
fn names_of(pair: &KeyPair) -> String {
    let shown: Vec<_> = pair
        .names
        .iter()
        .take(5)
        .map(HostPattern::to_string)
        .collect();
    match (pair.names.len(), shown.len()) {
        (0, _) => "it has no DNS names".to_owned(),
        (all, few) if all > few => format!("it covers {} and {} more", shown.join(", "), all - few),
        _ => format!("it covers {}", shown.join(", ")),
    }
}
