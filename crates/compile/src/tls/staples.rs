//! Tracks the certificates in use, with their OCSP staples and revocation status.
//!
//! This module maintains both in the snapshot, and the [`StatusDemand`] for the tasks that fetch them.
//! All are updated incrementally when hosts or statuses change.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Effect, Finding, Reason};
use portcullis_base::digests::{ChainDigest, Fingerprint};
use portcullis_certs::map::{CertificateMap, HostCertificates, ServedCertificate, Stapling};
use portcullis_certs::ocsp::{OcspReport, OcspState, Stapled};
use portcullis_store::Store;
use portcullis_store::objects::{ACCEPT_CERTIFICATE, ACCEPT_ISSUER};

use super::certificates::renewal_warnings::{RenewalWarning, RenewalWarnings};
use super::certificates::{RenewalGate, root_validity_at, validity_at};
use super::revocation;
use crate::Compiled;
use crate::phase::{PhaseInput, PhaseOutput};
use crate::rechecks::earliest;
use crate::report::ReportSubject;

/// The change in the certificates in use since the previous compile.
#[derive(Clone, Debug, Default)]
pub struct StatusDemand {
    /// Certificates that are new, or have a different Secret or chain. There is one for each leaf.
    pub wanted: Vec<Arc<ServedCertificate>>,
    /// Leaf certificates that are no longer in use.
    pub dropped: Vec<Fingerprint>,
}

impl StatusDemand {
    /// Records that the certificate for `leaf` was `old` before this compile, and is `new` now.
    fn record(
        &mut self,
        leaf: Fingerprint,
        old: Option<&Arc<ServedCertificate>>,
        new: Option<&Arc<ServedCertificate>>,
    ) {
        match (old, new) {
            (Some(_), None) => self.dropped.push(leaf),
            (Some(old), Some(new)) if is_same(old, new) => {}
            (_, Some(new)) => self.wanted.push(new.clone()),
            (None, None) => {}
        }
    }
}

/// The certificates in use, except the generated one, by leaf. Clones share structure; a hash trie
/// would take twice the memory.
#[derive(Clone, Default)]
pub(crate) struct Leaves(OrdMap<Fingerprint, Arc<[CertificateUse]>>);

/// A certificate in use. Several Secrets can have the same leaf with different chains.
#[derive(Clone)]
struct CertificateUse {
    certificate: Arc<ServedCertificate>,
    /// Number of hosts that use it.
    served: usize,
    /// Number of hosts on which it waits for its first checks.
    awaited: usize,
}

impl Leaves {
    /// Returns one certificate for each leaf.
    pub fn wanted(&self) -> impl Iterator<Item = &Arc<ServedCertificate>> {
        self.0.values().filter_map(|uses| representative(uses))
    }

    fn uses(&self, leaf: &Fingerprint) -> &[CertificateUse] {
        self.0.get(leaf).map_or(&[], |uses| uses)
    }

    /// Changes the counts of `certificate`, and forgets it when both are zero.
    fn update(
        &mut self,
        certificate: &Arc<ServedCertificate>,
        change: impl FnOnce(&mut CertificateUse),
    ) {
        let leaf = certificate.pair.fingerprint;
        let mut uses = self.uses(&leaf).to_vec();
        let known = uses
            .iter_mut()
            .find(|known| is_same(&known.certificate, certificate));
        if let Some(known) = known {
            change(known);
        } else {
            let mut new = CertificateUse {
                certificate: certificate.clone(),
                served: 0,
                awaited: 0,
            };
            change(&mut new);
            uses.push(new);
        }

        uses.retain(|used| used.served + used.awaited > 0);
        if uses.is_empty() {
            self.0.remove(&leaf);
        } else {
            self.0.insert(leaf, uses.into());
        }
    }
}

/// Returns whether both have the same chain and root, from the same Secret.
fn is_same(a: &ServedCertificate, b: &ServedCertificate) -> bool {
    a.secret == b.secret && a.pair.digest == b.pair.digest && a.pair.root_until == b.pair.root_until
}

/// Picks one certificate for a leaf, preferring one whose chain has the issuer, which OCSP and CRLs
/// require.
fn representative(uses: &[CertificateUse]) -> Option<&Arc<ServedCertificate>> {
    let with_issuer = uses
        .iter()
        .find(|used| used.certificate.pair.issuer().is_some());
    with_issuer.or(uses.first()).map(|used| &used.certificate)
}

/// The chains in use that contain remembered intermediates, by leaf.
pub type CompletedChains = OrdMap<Fingerprint, Vec<CompletedChain>>;

/// A chain that a new replica could not build from the current objects.
#[derive(Clone)]
pub struct CompletedChain {
    pub certificate: Arc<ServedCertificate>,
    pub remembered: Vec<Fingerprint>,
}

/// Tracks the certificates in use during one compile, while hosts and listeners replace theirs.
pub(crate) struct LeafChanges {
    before: Leaves,
    after: Leaves,
    /// The leaves whose staple, revocation status or diagnostics may have changed.
    touched: BTreeSet<Fingerprint>,
}

/// The certificates in use after a compile, and the new work for the tasks that check them.
pub(crate) struct CompiledStaples {
    pub leaves: Leaves,
    pub staple_demand: StatusDemand,
    pub revocation_demand: StatusDemand,
}

impl LeafChanges {
    /// Starts with the leaves that must be checked again even if no host replaces its certificate.
    pub fn new(previous: &Compiled, input: PhaseInput<'_>) -> Self {
        let leaves = &previous.certificates.leaves;
        let mut touched: BTreeSet<_> = input.changes.staples.iter().copied().collect();
        for subject in previous.rechecks.due(input.now) {
            if let ReportSubject::Staple(leaf) = subject {
                touched.insert(*leaf);
            }
        }

        // An annotation or a setting may have accepted a certificate that is in use.
        for name in &input.changes.secrets {
            // A deleted Secret has no annotation that could accept a certificate.
            let Some(secret) = input.store.secret(name) else {
                continue;
            };
            if let Some(pair) = secret.key_pair()
                && leaves.0.contains_key(&pair.fingerprint)
            {
                touched.insert(pair.fingerprint);
            }
            // During a hold, which keeps the previous certificate in service, the one with the
            // warning is not the one in the Secret. So all leaves with a warning are checked.
            let annotations = &secret.metadata.annotations;
            if annotations.contains_key(ACCEPT_CERTIFICATE)
                || annotations.contains_key(ACCEPT_ISSUER)
            {
                touched.extend(previous.renewal_warnings.keys());
            }
        }

        // Changed settings can affect any certificate. They cause a full compile, which is the only
        // one that sets `scope.gateways`. The first compile (revision 0) checks everything too.
        let is_full_compile = input.scope.gateways || previous.snapshot.revision == 0;
        if is_full_compile {
            touched.extend(leaves.0.keys().chain(previous.renewal_warnings.keys()));
        }

        Self {
            before: leaves.clone(),
            after: leaves.clone(),
            touched,
        }
    }

    /// Replaces the certificates of a host, or the default certificate.
    pub fn replace(&mut self, before: Option<&HostCertificates>, after: Option<&HostCertificates>) {
        // Adding comes first, so that a certificate in both keeps its entry.
        if let Some(certificates) = after {
            self.add(certificates);
        }
        if let Some(certificates) = before {
            self.remove(certificates);
        }
    }

    pub fn add(&mut self, certificates: &HostCertificates) {
        self.count(certificates, |count| count.saturating_add(1));
    }

    pub fn remove(&mut self, certificates: &HostCertificates) {
        self.count(certificates, |count| count.saturating_sub(1));
    }

    fn count(&mut self, certificates: &HostCertificates, step: fn(usize) -> usize) {
        for served in certificates.iter() {
            self.update(&served.certificate, |used| used.served = step(used.served));
        }
        for awaited in certificates.awaited() {
            self.update(&awaited.certificate, |used| {
                used.awaited = step(used.awaited)
            });
        }
    }

    fn update(
        &mut self,
        certificate: &Arc<ServedCertificate>,
        change: impl FnOnce(&mut CertificateUse),
    ) {
        let is_generated = certificate.secret.is_none();
        if !is_generated {
            self.after.update(certificate, change);
            self.touched.insert(certificate.pair.fingerprint);
        }
    }

    /// Updates the staple, the revocation status and the diagnostics of each touched leaf.
    pub fn compile_staples(
        mut self,
        gate: &RenewalGate<'_>,
        renewal_warnings: &mut RenewalWarnings,
        completed_chains: &mut CompletedChains,
        out: &mut PhaseOutput<'_>,
    ) -> CompiledStaples {
        for warning in gate.take_warnings() {
            self.touched.insert(warning.leaf);
            renewal_warnings.insert(warning.leaf, warning);
        }

        let mut staple_demand = StatusDemand::default();
        let mut revocation_demand = StatusDemand::default();
        let has_changes = !self.touched.is_empty();
        for leaf in self.touched {
            let change = LeafChange {
                leaf,
                before: self.before.uses(&leaf),
                after: self.after.uses(&leaf),
            };
            let old = representative(change.before);
            let new = representative(change.after);

            // Only a certificate with an OCSP responder can get a staple, but any can be revoked.
            if change.has_responder() {
                staple_demand.record(leaf, old, new);
                change.update_staples(gate.store, &mut out.snapshot.certificates);
            }
            revocation_demand.record(leaf, old, new);
            change.update_revocation(gate.store, &mut out.snapshot.certificates);

            // The report comes last, because it reads both statuses from the snapshot.
            change.expire_warning(renewal_warnings, gate.now);
            if !renewal_warnings.contains_key(&leaf)
                && let Some(warning) = new.and_then(|it| gate.warning_from_predecessor(it))
            {
                renewal_warnings.insert(leaf, warning);
            }
            change.update_completed_chains(gate, completed_chains);
            change.report(gate, renewal_warnings.get(&leaf), out);
        }

        if has_changes {
            let in_use = self
                .after
                .0
                .values()
                .flat_map(|uses| uses.iter())
                .map(|used| &*used.certificate);
            let unmatched = gate.unmatched_setting(in_use, !renewal_warnings.is_empty());
            out.report
                .set(ReportSubject::Rejections, Vec::from_iter(unmatched));
        }

        CompiledStaples {
            leaves: self.after,
            staple_demand,
            revocation_demand,
        }
    }
}

/// The uses of one leaf before and after this compile.
struct LeafChange<'a> {
    leaf: Fingerprint,
    before: &'a [CertificateUse],
    after: &'a [CertificateUse],
}

impl LeafChange<'_> {
    /// Returns whether the leaf names an OCSP responder, which is the same for all its chains.
    fn has_responder(&self) -> bool {
        let mut uses = self.before.iter().chain(self.after);
        uses.any(|used| used.certificate.pair.ocsp_responder.is_some())
    }

    fn uses_chain(&self, digest: ChainDigest) -> bool {
        self.after
            .iter()
            .any(|used| used.certificate.pair.digest == digest)
    }

    /// Copies the leaf's OCSP status from the store to the map, which has an entry for each of the
    /// leaf's chains.
    fn update_staples(&self, store: &Store, map: &mut CertificateMap) {
        for used in self.before {
            let digest = used.certificate.pair.digest;
            if !self.uses_chain(digest) {
                map.staples.remove(&digest);
            }
        }

        let status = match store.staple(&self.leaf) {
            Some(status) => status.clone(),
            None => Arc::new(OcspReport::pending(self.leaf)),
        };
        for used in self.after {
            let pair = &used.certificate.pair;
            let known = map.staples.get(&pair.digest);

            // An unchanged status keeps its entry.
            if known.is_some_and(|known| Arc::ptr_eq(&known.status, &status)) {
                continue;
            }

            let staple = status.staple.as_ref();
            let stapling = Stapling {
                status: status.clone(),
                stapled: staple.map(|staple| Stapled::new(pair, staple)),
            };
            map.staples.insert(pair.digest, Arc::new(stapling));
        }
    }

    fn update_revocation(&self, store: &Store, map: &mut CertificateMap) {
        if !self.after.is_empty()
            && let Some(status) = store.revocation(&self.leaf)
        {
            map.revocations.insert(self.leaf, status.clone());
        } else if map.revocations.contains_key(&self.leaf) {
            map.revocations.remove(&self.leaf);
        }
    }

    /// Removes the gate's warning once it has expired or its chain is no longer in use.
    fn expire_warning(&self, renewal_warnings: &mut RenewalWarnings, now: Timestamp) {
        if let Some(warning) = renewal_warnings.get(&self.leaf)
            && (warning.is_over(now) || !self.uses_chain(warning.chain))
        {
            renewal_warnings.remove(&self.leaf);
        }
    }

    fn update_completed_chains(&self, gate: &RenewalGate<'_>, all: &mut CompletedChains) {
        let served = self.after.iter().filter(|used| used.served > 0);
        let chains: Vec<_> = served
            .filter_map(|used| completed_chain(gate, used))
            .collect();
        if !chains.is_empty() {
            all.insert(self.leaf, chains);
        } else if all.contains_key(&self.leaf) {
            all.remove(&self.leaf);
        }
    }

    /// Reports the leaf's problems on each Secret that contains it.
    fn report(
        &self,
        gate: &RenewalGate<'_>,
        warning: Option<&RenewalWarning>,
        out: &mut PhaseOutput<'_>,
    ) {
        let map = &out.snapshot.certificates;
        let mut found = Vec::new();
        let mut recheck_at = warning.map(|warning| warning.until);

        for used in self.after {
            let pair = &used.certificate.pair;

            // The generated certificate has no object to report on.
            let Some(secret) = &used.certificate.secret else {
                continue;
            };

            let replacement = || gate.replacement(secret, None);
            let mut findings = revocation::findings(map, pair, replacement);
            if let Some(stapling) = map.stapling(pair) {
                findings.extend(staple_finding(used, &stapling.status));
            }
            // No client gets a certificate that is only awaited, which means that it is being
            // checked while its predecessor stays in service.
            if used.served > 0 {
                let chain_validity = [validity_at(pair, gate.now)].into_iter();
                for validity in chain_validity.chain(root_validity_at(pair, gate.now)) {
                    recheck_at = earliest(recheck_at, validity.next_change);
                    findings.extend(validity.finding);
                }
                findings.extend(gate.check_for_clients(secret, pair, warning));
                findings.extend(gate.unmatched_annotation(&used.certificate, warning.is_some()));

                // The gateway has added intermediates that the Secret lacks, so the Secret still
                // needs a fix.
                if completed_chain(gate, used).is_some() {
                    findings.push(gate.completed_chain_warning(secret));
                }
            }

            for mut finding in findings {
                // A certificate that is only awaited has no effect on clients.
                if used.served == 0 {
                    finding.effect = Effect::Unstated;
                }
                found.push(gate.certificate_diagnostic(finding, secret, pair));
            }
        }

        out.report.set(ReportSubject::Staple(self.leaf), found);
        out.rechecks
            .set(ReportSubject::Staple(self.leaf), recheck_at);
    }
}

fn completed_chain(gate: &RenewalGate<'_>, used: &CertificateUse) -> Option<CompletedChain> {
    let certificate = &used.certificate;
    let remembered = gate.remembered_intermediates(certificate.secret.as_ref()?, &certificate.pair);
    (!remembered.is_empty()).then(|| CompletedChain {
        certificate: certificate.clone(),
        remembered,
    })
}

/// Explains why a certificate has no staple.
fn staple_finding(used: &CertificateUse, status: &OcspReport) -> Option<Finding> {
    let must_staple = used.certificate.pair.must_staple;
    let error = status.last_error.as_deref().unwrap_or("no response yet");

    Some(match status.state {
        // `revocation::findings` reports this.
        OcspState::Revoked => return None,
        OcspState::Unknown => {
            let message =
                "the OCSP responder does not know the certificate, so it has no OCSP staple";
            Finding::warning(Reason::CertificateUnknown, message)
        }
        // An earlier staple is still available, so a failed refresh does no harm yet.
        _ if status.staple.is_some() => return None,
        // Clients reject a must-staple certificate without a staple, but that does no harm while it
        // is not served yet.
        _ if must_staple && used.served > 0 => {
            let message = format!(
                "the certificate requires an OCSP staple (must-staple) but has none: {error}"
            );
            Finding::error(Reason::MustStapleUnstapled, message)
        }
        OcspState::IssuerUnknown => {
            let message = "there is no OCSP staple because the chain lacks the issuer: add its \
                           certificate to the chain"
                .to_owned();
            Finding::info(Reason::OcspIssuerUnknown, message)
        }
        OcspState::Error => Finding::warning(
            Reason::OcspFailed,
            format!("there is no OCSP staple: {error}"),
        ),
        // None of these states is a failed request.
        OcspState::Disabled | OcspState::NoResponder | OcspState::Pending | OcspState::Good => {
            return None;
        }
    })
}
