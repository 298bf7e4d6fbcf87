//! The one place that decides which certificates a name serves. Start reading at [`decide`].

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::{Algorithm, Origin};
use portcullis_certs::map::{Awaited, Binding, Hold, HostCertificates};
use portcullis_tls::path::Purpose;

use super::gate::{RECHECK, RenewalGate, is_issued};
use super::history::History;
use super::offers::{Offer, Provider, Source, Unusable};
use super::verdict::{Change, KeyType, Verdict};
use crate::rechecks::earliest;
use crate::tls::issued::handover_time;

/// What a name serves, and why other offers are not served.
#[derive(Default)]
pub(crate) struct Decision<'a> {
    /// In order of preference. Empty if no certificate covers the name.
    pub served: Vec<Binding>,
    /// Where they are from. `None` if they are all that is left of the history.
    pub source: Option<&'a Source<'a>>,
    pub objections: Vec<Objection<'a>>,
    /// Certificates that are not served, but whose status or issuer must be fetched.
    awaited: Vec<Awaited>,
    /// When the decision can change without a new event.
    pub recheck_at: Option<Timestamp>,
}

/// An offer that is not served, although it precedes those that are.
pub(crate) struct Objection<'a> {
    pub source: &'a Source<'a>,
    pub offer: &'a Offer,
    pub ground: Ground,
    /// The previous certificates that stay in its place.
    pub kept: Vec<Binding>,
}

/// Why an offer is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ground {
    Unusable(Unusable),
    /// It is worse than its predecessor.
    Held(Flaw),
    /// It waits for its first checks, at most until then.
    Waiting(Timestamp),
    /// A later offer is better, whatever the history is.
    Outranked(Standing),
}

/// How useful a certificate is in itself. Greater is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    OutOfDate,
    /// All clients reject it, for example because it is from a staging CA.
    Rejected,
    /// It works, but it is time for the handover to an issued certificate.
    Ending,
    Works,
}

/// Decides what one name serves.
///
/// `sources` are in order of precedence. The first one wins whose certificates work and are no worse
/// than those of the `history`. Where an offer fails, its predecessor stays in its place.
///
/// `still_needed` returns a previous certificate that no source offers, if the name may keep it.
pub(crate) fn decide<'a>(
    gate: &RenewalGate<'_>,
    history: &History,
    sources: &'a [Source<'a>],
    still_needed: impl Fn(&Binding) -> Option<Binding>,
) -> Decision<'a> {
    let mut decider = Decider::new(gate, history, sources, still_needed);

    let mut best = Selection::default();
    for source in sources {
        let selection = decider.select(source);
        if selection.is_better_than(&best) {
            best = selection;
        }
        if best.standing == Some(Standing::Works) {
            break;
        }
    }

    // Nothing is offered any more, as after a move to an issuer that has not issued yet.
    if best.certificates.is_empty() {
        best.certificates = decider.leftovers();
    }
    decider.conclude(best)
}

/// The certificates that a name would get from one source.
#[derive(Default)]
struct Selection<'a> {
    source: Option<&'a Source<'a>>,
    certificates: Vec<Binding>,
    /// `None` without certificates.
    standing: Option<Standing>,
}

impl Selection<'_> {
    fn is_better_than(&self, other: &Self) -> bool {
        // Clients reject a self-signed certificate as they do a staging one.
        let is_placeholder = self.certificates.iter().all(is_self_signed);
        self.standing > other.standing
            && !(is_placeholder && other.standing == Some(Standing::Rejected))
    }
}

/// A certificate of the history that the name may keep.
struct Previous {
    binding: Binding,
    /// No source offers its Secret any more.
    is_dropped: bool,
    /// Its form if it stays without an offer to stand in for.
    as_leftover: Option<Binding>,
}

/// An offer that may replace the history.
struct Admitted<'a> {
    source: &'a Source<'a>,
    offer: &'a Offer,
    binding: &'a Binding,
}

/// The state of one call of [`decide`].
struct Decider<'a, 'g> {
    gate: &'g RenewalGate<'g>,
    history: &'g History,
    sources: &'a [Source<'a>],
    previous: Vec<Previous>,
    admitted: Vec<Admitted<'a>>,
    /// Each has the previous certificate and its successor.
    warnings: Vec<(Flaw, Binding, Binding)>,
    decision: Decision<'a>,
}

impl<'a, 'g> Decider<'a, 'g> {
    fn new(
        gate: &'g RenewalGate<'g>,
        history: &'g History,
        sources: &'a [Source<'a>],
        still_needed: impl Fn(&Binding) -> Option<Binding>,
    ) -> Self {
        let mut previous = Vec::new();
        for old in history.iter() {
            let is_offered = sources.iter().any(|source| source.still_offers(old));
            let as_leftover = if is_offered { None } else { still_needed(old) };
            let candidate = Previous {
                binding: old.clone(),
                is_dropped: !is_offered,
                as_leftover,
            };

            // What the name could not keep must not hold back anything.
            let may_stay = |source: &Source<'_>| {
                let mut offers = source.offers.iter();
                offers.any(|offer| candidate.stands_in_for(source, offer))
            };
            if is_offered || candidate.as_leftover.is_some() || sources.iter().any(may_stay) {
                previous.push(candidate);
            }
        }

        Self {
            gate,
            history,
            sources,
            previous,
            admitted: Vec::new(),
            warnings: Vec::new(),
            decision: Decision::default(),
        }
    }

    /// Judges the offers of one source.
    fn select(&mut self, source: &'a Source<'a>) -> Selection<'a> {
        let mut certificates: Vec<Binding> = Vec::new();
        let mut least_preferred = None;
        for offer in &source.offers {
            // A supplement serves only the clients that support no key of the listed offers.
            let algorithm = self.key_type_of(offer);
            if offer.is_supplement && least_preferred.is_some() && algorithm <= least_preferred {
                continue;
            }
            let mut working = certificates.iter().filter(|it| self.works(it));
            if offer.certificate.is_ok() && working.any(|it| Some(algorithm_of(it)) == algorithm) {
                continue;
            }

            certificates.extend(self.result_of(source, offer));
            if !offer.is_supplement {
                let working = certificates.iter().filter(|it| self.works(it));
                least_preferred = working.map(algorithm_of).max();
            }
        }

        self.keep_the_best(source, &mut certificates);
        self.check_lost_key_types(source, &mut certificates);

        let mut standing = certificates.iter().map(|it| self.gate.standing(it)).max();
        if standing == Some(Standing::Works) && self.is_time_to_hand_over(source, &certificates) {
            standing = Some(Standing::Ending);
        }
        Selection {
            source: Some(source),
            certificates,
            standing,
        }
    }

    fn works(&self, binding: &Binding) -> bool {
        self.gate.standing(binding) == Standing::Works
    }

    /// That of an unusable offer is the one that it had before.
    fn key_type_of(&self, offer: &Offer) -> Option<Algorithm> {
        let previous = || self.history.iter().find(|old| offer.is_source_of(old));
        offer
            .certificate
            .as_ref()
            .ok()
            .or_else(previous)
            .map(algorithm_of)
    }

    /// The offered certificate, or else the previous ones that stay in its place.
    fn result_of(&mut self, source: &'a Source<'a>, offer: &'a Offer) -> Vec<Binding> {
        let ground = match &offer.certificate {
            Err(problem) => Ground::Unusable(*problem),
            Ok(binding) => match self.admit(source, offer, binding) {
                Ok(()) => return vec![binding.clone()],
                Err(ground) => ground,
            },
        };

        let kept = self.keep_in_place_of(source, offer, ground);
        self.object(source, offer, ground, kept.clone());
        kept
    }

    /// Compares an offered certificate with the one that its clients have got so far.
    fn admit(
        &mut self,
        source: &'a Source<'a>,
        offer: &'a Offer,
        next: &'a Binding,
    ) -> Result<(), Ground> {
        let pair = &next.certificate.pair;
        if self.gate.now < pair.accepted_from {
            self.recheck(pair.accepted_from);
        }

        if let Some(previous) = self.displaced_by(source, offer, next).cloned() {
            let key_type = if self.keeps_key_type(source, &previous) {
                KeyType::Kept
            } else {
                KeyType::Lost
            };
            // A fallback has had its wait under its own name.
            let waits = !matches!(source.provider, Provider::Fallback);
            let verdict = self.gate.judge(Change {
                previous: &previous,
                next,
                purpose: source.purpose(),
                key_type,
                waiting_since: waits.then(|| self.history.waiting_since(self.gate, next)),
            });

            match verdict {
                Verdict::Serve => {}
                Verdict::Warn(flaw) => self.warnings.push((flaw, previous, next.clone())),
                Verdict::Wait(until) => return Err(Ground::Waiting(until)),
                Verdict::Hold(flaw) => return Err(Ground::Held(flaw)),
            }
        }

        self.admitted.push(Admitted {
            source,
            offer,
            binding: next,
        });
        Ok(())
    }

    /// The previous certificates that can hold back the offers of `source`. A hold never crosses
    /// owners.
    fn predecessors(&self, source: &Source<'_>) -> impl Iterator<Item = &Binding> + Clone {
        let all = self.previous.iter().map(|previous| &previous.binding);
        all.filter(|old| self.gate.is_good(old) && source.shares_owner_with(old))
    }

    /// The working certificate whose clients would get `next`. `None` if that is served already, or
    /// only reaches clients that had none.
    fn displaced_by(&self, source: &Source<'_>, offer: &Offer, next: &Binding) -> Option<&Binding> {
        let digest = next.certificate.pair.digest;
        let mut all = self.history.iter();
        if all.any(|old| old.certificate.pair.digest == digest) {
            return None;
        }

        let predecessors = self.predecessors(source);
        let find = |test: &dyn Fn(&Binding) -> bool| predecessors.clone().find(|old| test(old));
        find(&|old| algorithm_of(old) == algorithm_of(next))
            .or_else(|| find(&|old| source.successor_of(old).is_none()))
            .or_else(|| find(&|old| source.prefers(offer, old)))
    }

    /// Whether clients with only the key type of `old` still get a certificate.
    fn keeps_key_type(&self, source: &Source<'_>, old: &Binding) -> bool {
        // A handshake turns to the fallback if the client supports no key of an Ingress or file.
        let is_fallback = |other: &&Source<'_>| matches!(other.provider, Provider::Fallback);
        let mut all = self.sources.iter().filter(is_fallback).chain([source]);
        all.any(|source| source.successor_of(old).is_some())
    }

    /// The previous certificates that stay because `offer` fails.
    fn keep_in_place_of(&self, source: &Source<'_>, offer: &Offer, ground: Ground) -> Vec<Binding> {
        let gate = self.gate;

        // By accepting the new certificate, the operator confirms that it drops this name.
        let is_accepted = |secret| gate.accepts_current(secret);
        if ground == Ground::Unusable(Unusable::OtherName) && offer.secret.iter().any(is_accepted) {
            return Vec::new();
        }

        let mut kept = Vec::new();
        for previous in &self.previous {
            let is_of_use =
                gate.is_good(&previous.binding) || matches!(ground, Ground::Unusable(_));
            if !is_of_use || !previous.stands_in_for(source, offer) {
                continue;
            }

            let mut old = gate.pass_to_successor(&previous.binding, offer);
            source.adopt(&mut old, offer);
            if gate.is_withdrawn(&old) {
                continue;
            }

            old.hold = match ground {
                Ground::Waiting(_) => old.hold,
                // A deleted Secret has no replacement to hold back. Its grace period applies.
                Ground::Unusable(Unusable::Missing) if offer.is_source_of(&old) => old
                    .hold
                    .filter(|_| old.missing_since.is_none() && gate.is_unread(&old)),
                _ if !gate.is_good(&old) => None,
                _ => gate.reason_of(offer, ground).map(Hold::Replacement),
            };
            kept.push(old);
        }
        kept
    }

    /// Leaves one certificate of each key type, in the order in which clients get them.
    fn keep_the_best(&self, source: &Source<'_>, certificates: &mut Vec<Binding>) {
        let standing = |binding: &Binding| self.gate.standing(binding);
        let has_valid = certificates
            .iter()
            .any(|it| standing(it) > Standing::OutOfDate);
        let has_working = certificates
            .iter()
            .any(|it| standing(it) == Standing::Works && !is_self_signed(it));

        let mut algorithms = Vec::new();
        certificates.retain(|binding| {
            let is_outranked = match standing(binding) {
                Standing::OutOfDate => has_valid,
                Standing::Rejected => has_working,
                Standing::Ending | Standing::Works => false,
            };
            if is_outranked || algorithms.contains(&algorithm_of(binding)) {
                return false;
            }
            algorithms.push(algorithm_of(binding));
            true
        });

        if !source.keeps_order() {
            certificates.sort_by_key(algorithm_of);
        }
    }

    /// Judges the previous key types that `certificates` lack. Their clients get another
    /// certificate, or none.
    fn check_lost_key_types(&mut self, source: &'a Source<'a>, certificates: &mut Vec<Binding>) {
        let Some(successor) = certificates.first().cloned() else {
            return;
        };
        let Some(offer) = source.offers.iter().find(|it| it.is_source_of(&successor)) else {
            return;
        };

        let is_lost = |old: &&Binding| {
            !self.gate.is_withdrawn(old)
                && !self.keeps_key_type(source, old)
                && certificates
                    .iter()
                    .all(|it| algorithm_of(it) != algorithm_of(old))
        };
        let lost: Vec<_> = self.predecessors(source).filter(is_lost).cloned().collect();

        for old in lost {
            // Clients that support all key types got the first certificate.
            let was_preferred = self
                .history
                .iter()
                .next()
                .is_some_and(|it| it.is_same(&old));
            let verdict = if was_preferred {
                self.gate.judge(Change {
                    previous: &old,
                    next: &successor,
                    purpose: source.purpose(),
                    key_type: KeyType::Lost,
                    waiting_since: None,
                })
            } else {
                self.gate.judge_lost_key_type(&successor)
            };

            match verdict {
                Verdict::Serve | Verdict::Wait(_) => {}
                Verdict::Warn(flaw) => self.warnings.push((flaw, old, successor.clone())),
                Verdict::Hold(flaw) => {
                    let mut old = old.held(Hold::Replacement(flaw.reason()));
                    source.adopt(&mut old, offer);
                    let position = if was_preferred { 0 } else { certificates.len() };
                    certificates.insert(position, old.clone());
                    self.object(source, offer, Ground::Held(flaw), vec![old]);
                }
            }
        }
    }

    /// A switch at the expiry would be too late for clients whose clock is ahead.
    fn is_time_to_hand_over(&mut self, source: &Source<'_>, certificates: &[Binding]) -> bool {
        let times = certificates
            .iter()
            .map(|it| handover_time(&it.certificate.pair));
        let Some(at) = times.max().filter(|_| source.hands_over) else {
            return false;
        };

        if self.gate.now < at {
            self.recheck(at);
        }
        at <= self.gate.now
    }

    fn leftovers(&mut self) -> Vec<Binding> {
        let all = self.previous.iter().flat_map(|it| &it.as_leftover);
        let may_stay = |old: &&Binding| self.gate.is_good(old) && !self.gate.is_withdrawn(old);
        let kept: Vec<_> = all.filter(may_stay).cloned().collect();

        // Routes decide whether a name is still needed, and their changes cause no event here.
        if kept.iter().any(Binding::is_leftover) {
            self.recheck(self.gate.now + RECHECK);
        }
        kept
    }

    fn object(
        &mut self,
        source: &'a Source<'a>,
        offer: &'a Offer,
        ground: Ground,
        kept: Vec<Binding>,
    ) {
        match ground {
            Ground::Waiting(until) => self.recheck(until),
            // A certificate higher up in the chain may not be valid yet.
            Ground::Held(Flaw::InvalidChain) => self.recheck(self.gate.now + RECHECK),
            // An unusable file is in no index, so its deletion causes no event.
            Ground::Unusable(Unusable::Invalid) if matches!(source.provider, Provider::Files) => {
                self.recheck(self.gate.now + self.gate.grace().max(1));
            }
            _ => {}
        }

        if let Ok(binding) = &offer.certificate
            && self.depends_on_checks(binding, ground)
        {
            self.decision.awaited.push(Awaited {
                certificate: binding.certificate.clone(),
                since: self.history.waiting_since(self.gate, binding),
            });
        }

        self.decision.objections.push(Objection {
            source,
            offer,
            ground,
            kept,
        });
    }

    /// Only awaited certificates are checked. Otherwise a revocation or the end of a wait would be
    /// forgotten, and a missing issuer never downloaded.
    fn depends_on_checks(&self, binding: &Binding, ground: Ground) -> bool {
        let pair = &binding.certificate.pair;
        let flaw = match ground {
            Ground::Waiting(_) => return true,
            Ground::Held(flaw) => Some(flaw),
            Ground::Outranked(Standing::Rejected) => self.gate.own_flaw(pair),
            Ground::Outranked(_) | Ground::Unusable(_) => None,
        };
        matches!(
            flaw,
            Some(
                Flaw::Revoked
                    | Flaw::IntermediateMissing
                    | Flaw::UnknownPublicRoot
                    | Flaw::UnknownIssuer
                    | Flaw::InvalidChain
                    | Flaw::OutsideOwnCa
                    | Flaw::PublicTrustLost
            )
        )
    }

    fn conclude(mut self, best: Selection<'a>) -> Decision<'a> {
        let mut served = best.certificates;
        let is_among = |served: &[Binding], binding: &Binding| {
            let mut all = served.iter();
            all.any(|it| Arc::ptr_eq(&it.certificate, &binding.certificate))
        };

        for admitted in std::mem::take(&mut self.admitted) {
            let standing = match self.gate.standing(admitted.binding) {
                Standing::Works if admitted.source.hands_over => Standing::Ending,
                standing => standing,
            };
            let is_ending_winner = standing == Standing::Ending
                && best
                    .source
                    .is_some_and(|it| std::ptr::eq(it, admitted.source));
            if Some(standing) < best.standing
                && !is_ending_winner
                && !is_among(&served, admitted.binding)
            {
                let ground = Ground::Outranked(standing);
                self.object(admitted.source, admitted.offer, ground, Vec::new());
            }
        }

        for objection in &mut self.decision.objections {
            objection.kept.retain(|old| is_among(&served, old));
            if objection.kept.is_empty() {
                objection.find_substitute(&mut served);
            }
        }

        for (flaw, previous, next) in &self.warnings {
            if is_among(&served, next) {
                let [previous, next] = [previous, next].map(|it| &*it.certificate.pair);
                self.gate.record_warning(*flaw, previous, next);
            }
        }

        let offers: usize = self.sources.iter().map(|it| it.offers.len()).sum();
        let has_alternative = offers > 1 || !self.decision.objections.is_empty();
        for binding in &served {
            self.watch(binding, has_alternative);
        }

        Decision {
            served,
            source: best.source,
            ..self.decision
        }
    }

    /// Schedules the times at which a served certificate may have to give way.
    fn watch(&mut self, binding: &Binding, has_alternative: bool) {
        let gate = self.gate;
        let expiry = binding.certificate.pair.accepted_until;
        if gate.now <= expiry && (has_alternative || binding.hold.is_some()) {
            self.recheck(expiry + 1);
        }
        if let Some(end) = gate.end_of_grace(binding) {
            self.recheck(end);
        }

        // The deletion of a file that was never read causes no event.
        if binding.missing_since.is_none() && gate.is_unread(binding) {
            self.recheck(gate.now + RECHECK);
        }
    }

    fn recheck(&mut self, at: Timestamp) {
        self.decision.recheck_at = earliest(self.decision.recheck_at, Some(at));
    }
}

impl Previous {
    /// Whether it stays if `offer` fails.
    fn stands_in_for(&self, source: &Source<'_>, offer: &Offer) -> bool {
        let old = &self.binding;
        if !source.shares_owner_with(old) {
            return false;
        }
        if !self.is_dropped || offer.is_source_of(old) {
            return offer.is_source_of(old);
        }

        match source.provider {
            // The operator's certificates stay only as long as the operator provides them.
            Provider::Ingress(_) => old.ingress.is_some() || self.as_leftover.is_some(),
            Provider::References | Provider::ForBackends => true,
            // A new file takes the place of a deleted one.
            Provider::Files => {
                offer.certificate.is_ok() && old.ingress.is_none() && old.missing_since.is_some()
            }
            Provider::Fallback => false,
        }
    }
}

impl Source<'_> {
    /// A deleted file is only among the offers for the sake of its grace period.
    fn still_offers(&self, old: &Binding) -> bool {
        let is_file = matches!(self.provider, Provider::Files);
        let mut offers = self.offers.iter();
        self.shares_owner_with(old)
            && offers.any(|offer| {
                offer.is_source_of(old) && !(is_file && offer.problem() == Some(Unusable::Missing))
            })
    }

    fn shares_owner_with(&self, old: &Binding) -> bool {
        match (self.provider, &old.ingress) {
            (Provider::Ingress(set), Some(ingress)) => set.name().namespace == ingress.namespace,
            _ => true,
        }
    }

    /// The offer that provides the key type of `old`, or that keeps `old` itself.
    fn successor_of(&self, old: &Binding) -> Option<&Offer> {
        self.offers.iter().find(|offer| match offer.pair() {
            Some(pair) => pair.algorithm == algorithm_of(old),
            None => offer.is_source_of(old) && old.missing_since.is_none(),
        })
    }

    fn purpose(&self) -> Purpose {
        match self.provider {
            Provider::ForBackends => Purpose::Client,
            _ => Purpose::Server,
        }
    }

    /// Listeners present their certificates in the order of the references.
    fn keeps_order(&self) -> bool {
        matches!(self.provider, Provider::References)
    }

    /// Whether a client that supports both key types gets `offer` instead of `old`.
    fn prefers(&self, offer: &Offer, old: &Binding) -> bool {
        if self.keeps_order() {
            let other = self.successor_of(old);
            other.is_some_and(|other| offer.position < other.position)
        } else {
            offer
                .pair()
                .is_some_and(|pair| pair.algorithm < algorithm_of(old))
        }
    }

    /// Makes a previous certificate one of this source.
    fn adopt(&self, old: &mut Binding, offer: &Offer) {
        old.was_listed |= offer.is_listed;

        // An issued certificate is for this name alone, and its end of request withdraws nothing.
        let is_issued = old.certificate.secret.as_ref().is_some_and(is_issued);
        if let Provider::Ingress(set) = self.provider
            && (old.ingress.is_some() || is_issued)
        {
            old.ingress = Some(set.name().clone());
            if is_issued {
                old.missing_since = None;
            }
        }
    }
}

impl Objection<'_> {
    /// Finds the certificates of a later offer that stand in for this one.
    ///
    /// A new process has no history, and would prefer this offer. So unless it could see the flaw
    /// itself, they count as held, and are stored for it.
    fn find_substitute(&mut self, served: &mut [Binding]) {
        let (flaw, pair) = match (self.ground, self.offer.pair()) {
            (Ground::Held(flaw), Some(pair)) => (flaw, pair),
            (Ground::Waiting(_), _) => return self.kept.extend_from_slice(served),
            _ => return,
        };

        let is_evident = matches!(flaw, Flaw::Expired | Flaw::NotYetValid)
            || (Flaw::inherent(pair).is_some() && !served.iter().all(is_self_signed));
        let has_key_type = served.iter().any(|it| algorithm_of(it) == pair.algorithm);
        for binding in served {
            if has_key_type && algorithm_of(binding) != pair.algorithm {
                continue;
            }
            if !is_evident && binding.hold.is_none() {
                binding.hold = Some(Hold::Replacement(flaw.reason()));
            }
            self.kept.push(binding.clone());
        }
    }
}

impl Decision<'_> {
    /// The entry for the name. `None` if it needs none, because it has no certificate, or a
    /// handshake would find the same ones in `wider`. If `known` is the same, that is returned.
    pub fn entry(
        &self,
        wider: Option<&Arc<HostCertificates>>,
        known: Option<&Arc<HostCertificates>>,
    ) -> Option<Arc<HostCertificates>> {
        let is_in = |wider: &Arc<HostCertificates>| {
            let mut served = self.served.iter();
            served.all(|binding| wider.iter().any(|other| other.is_same(binding)))
        };
        let is_fallback = self
            .source
            .is_some_and(|source| matches!(source.provider, Provider::Fallback));
        if is_fallback && self.awaited.is_empty() && wider.is_some_and(is_in) {
            return None;
        }

        let (first, others) = self.served.split_first()?;
        let entry = HostCertificates::in_order(first.clone(), others.iter().cloned());
        let entry = entry.awaiting(self.awaited.clone());
        match known {
            Some(known) if known.is_same(&entry) => Some(known.clone()),
            _ => Some(Arc::new(entry)),
        }
    }
}

fn algorithm_of(binding: &Binding) -> Algorithm {
    binding.certificate.pair.algorithm
}

fn is_self_signed(binding: &Binding) -> bool {
    binding.certificate.pair.lineage.origin == Origin::SelfSigned
}
