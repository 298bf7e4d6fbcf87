//! Certificates in use, with their OCSP staples and revocation status.
//!
//! Maintains both in the snapshot, and the [`Demand`] for their sources. All are updated incrementally when hosts or
//! statuses change.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_certs::map::{Certificate, HostCertificates, Stapling};
use portcullis_certs::ocsp::{OcspState, OcspStatus, Stapled};
use portcullis_store::objects::Kind;
use portcullis_store::{Changes, Store};

use super::certificates::doubts::Doubt;
use super::certificates::{Gate, validity_at};
use super::revocation::{self, Finding};
use crate::Compiled;
use crate::report::Subject;
use crate::scope::Scope;

/// SHA-256 fingerprint of a leaf certificate in DER.
type Leaf = [u8; 32];

/// Difference to the certificates of the previous compile.
#[derive(Clone, Debug, Default)]
pub struct Demand {
    /// New certificates, and those with another Secret or chain; one for each leaf.
    pub wanted: Vec<Arc<Certificate>>,
    /// Leaf certificates that are no longer in use.
    pub dropped: Vec<Leaf>,
}

/// Certificates in use, except the generated one, by leaf. Copies share structure; a hash trie would take twice the
/// memory.
#[derive(Clone, Default)]
pub(crate) struct Leaves(OrdMap<Leaf, Arc<[Use]>>);

/// A certificate in use. Several Secrets can have the same leaf with different chains.
#[derive(Clone)]
struct Use {
    certificate: Arc<Certificate>,
    /// Number of hosts that use it.
    served: usize,
    /// Number of hosts for which it waits for its first staple.
    awaited: usize,
}

impl Leaves {
    /// One certificate for each leaf.
    pub fn wanted(&self) -> impl Iterator<Item = &Arc<Certificate>> {
        self.0.values().filter_map(|uses| representative(uses))
    }

    fn uses(&self, leaf: &Leaf) -> &[Use] {
        self.0.get(leaf).map_or(&[], |uses| uses)
    }

    /// Replaces the certificates of a host. Affected leaves are added to `touched`.
    fn replace(
        &mut self,
        before: Option<&HostCertificates>,
        after: Option<&HostCertificates>,
        touched: &mut BTreeSet<Leaf>,
    ) {
        if let Some(certificates) = after {
            self.count(certificates, usize::saturating_add, touched);
        }
        if let Some(certificates) = before {
            self.count(certificates, usize::saturating_sub, touched);
        }
    }

    fn count(
        &mut self,
        certificates: &HostCertificates,
        add: fn(usize, usize) -> usize,
        touched: &mut BTreeSet<Leaf>,
    ) {
        let served = certificates
            .iter()
            .map(|binding| (&binding.certificate, 1, 0));
        let awaited = certificates
            .awaited()
            .iter()
            .map(|awaited| (&awaited.certificate, 0, 1));
        for (certificate, served, awaited) in served.chain(awaited) {
            if certificate.secret.is_none() {
                continue;
            }
            let leaf = certificate.pair.fingerprint;
            let mut uses = self.uses(&leaf).to_vec();
            let known = uses
                .iter()
                .position(|known| is_same(&known.certificate, certificate));
            let position = known.unwrap_or_else(|| {
                uses.push(Use {
                    certificate: certificate.clone(),
                    served: 0,
                    awaited: 0,
                });
                uses.len() - 1
            });
            if let Some(used) = uses.get_mut(position) {
                used.served = add(used.served, served);
                used.awaited = add(used.awaited, awaited);
            }
            uses.retain(|used| used.served + used.awaited > 0);
            if uses.is_empty() {
                drop(self.0.remove(&leaf))
            } else {
                drop(self.0.insert(leaf, uses.into()))
            }
            touched.insert(leaf);
        }
    }
}

/// Whether both have the same chain from the same Secret.
fn is_same(a: &Certificate, b: &Certificate) -> bool {
    a.secret == b.secret && a.pair.digest == b.pair.digest
}

/// Prefers a certificate with its issuer, which OCSP and CRLs require.
fn representative(uses: &[Use]) -> Option<&Arc<Certificate>> {
    let with_issuer = uses
        .iter()
        .find(|used| used.certificate.pair.issuer().is_some());
    with_issuer.or(uses.first()).map(|used| &used.certificate)
}

/// Changes during one compile.
pub(crate) struct StapleChanges {
    /// State before the compile.
    before: Leaves,
    touched: BTreeSet<Leaf>,
}

impl StapleChanges {
    pub fn new(
        compiled: &Compiled,
        store: &Store,
        changes: &Changes,
        scope: &Scope,
        now: i64,
    ) -> Self {
        let due = compiled
            .rechecks
            .due(now)
            .filter_map(|subject| match subject {
                Subject::Staple(leaf) => Some(*leaf),
                _ => None,
            });
        let mut touched: BTreeSet<_> = changes.staples.iter().copied().chain(due).collect();
        // An annotation or a setting may have accepted a certificate that is in use.
        let pairs = changes
            .secrets
            .iter()
            .filter_map(|name| store.secret(name)?.key_pair());
        touched.extend(
            pairs
                .map(|pair| pair.fingerprint)
                .filter(|leaf| compiled.leaves.0.contains_key(leaf)),
        );
        if scope.gateways || compiled.snapshot.revision == 0 {
            touched.extend(compiled.leaves.0.keys().chain(compiled.doubts.keys()));
        }
        Self {
            before: compiled.leaves.clone(),
            touched,
        }
    }
}

impl Compiled {
    /// Replaces the certificates of a host, or the default certificate.
    pub(crate) fn replace_leaves(
        &mut self,
        changes: &mut StapleChanges,
        before: Option<&HostCertificates>,
        after: Option<&HostCertificates>,
    ) {
        self.leaves.replace(before, after, &mut changes.touched);
    }

    /// Must be called after all hosts are compiled.
    pub(crate) fn compile_staples(&mut self, gate: &Gate<'_>, changes: StapleChanges) {
        let StapleChanges {
            before,
            mut touched,
        } = changes;
        for doubt in gate.take_raised() {
            touched.insert(doubt.leaf);
            self.doubts.insert(doubt.leaf, doubt);
        }
        (self.staple_demand, self.revocation_demand) = Default::default();
        for leaf in touched {
            self.follow_demand(&leaf, &before);
            self.compile_staple(gate.store, &leaf, &before);
            self.compile_revocation(gate, &leaf);
        }
    }

    fn follow_demand(&mut self, leaf: &Leaf, before: &Leaves) {
        let old = representative(before.uses(leaf));
        let new = representative(self.leaves.uses(leaf));
        let has_responder = old
            .or(new)
            .is_some_and(|it| it.pair.ocsp_responder.is_some());
        let staple_demand = has_responder.then_some(&mut self.staple_demand);
        for demand in staple_demand
            .into_iter()
            .chain([&mut self.revocation_demand])
        {
            match (old, new) {
                (Some(_), None) => demand.dropped.push(*leaf),
                (Some(old), Some(new)) if is_same(old, new) => {}
                (_, Some(new)) => demand.wanted.push(new.clone()),
                (None, None) => {}
            }
        }
    }

    fn compile_staple(&mut self, store: &Store, leaf: &Leaf, before: &Leaves) {
        let uses = self.leaves.uses(leaf);
        if before
            .uses(leaf)
            .iter()
            .chain(uses)
            .all(|used| used.certificate.pair.ocsp_responder.is_none())
        {
            return;
        }
        let staples = &mut self.snapshot.certificates.staples;
        let is_used = |digest| {
            uses.iter()
                .any(|used| used.certificate.pair.digest == digest)
        };
        for digest in before
            .uses(leaf)
            .iter()
            .map(|used| used.certificate.pair.digest)
        {
            if !is_used(digest) {
                staples.remove(&digest);
            }
        }
        let status = store
            .staple(leaf)
            .cloned()
            .unwrap_or_else(|| Arc::new(OcspStatus::pending(*leaf)));
        for pair in uses.iter().map(|used| &used.certificate.pair) {
            if staples
                .get(&pair.digest)
                .is_none_or(|known| !Arc::ptr_eq(&known.status, &status))
            {
                let stapled = status
                    .staple
                    .as_ref()
                    .map(|staple| Stapled::new(pair, staple));
                staples.insert(
                    pair.digest,
                    Arc::new(Stapling {
                        status: status.clone(),
                        stapled,
                    }),
                );
            }
        }
    }

    /// Must follow [`Self::compile_staple`]. Also reports the staple, the validity period and the doubts of the gate.
    fn compile_revocation(&mut self, gate: &Gate<'_>, leaf: &Leaf) {
        let store = gate.store;
        let now = gate.now;
        let uses = self.leaves.uses(leaf);
        let map = &mut self.snapshot.certificates;
        match store.revocation(leaf).filter(|_| !uses.is_empty()) {
            Some(status) => _ = map.revocations.insert(*leaf, status.clone()),
            None if map.revocations.contains_key(leaf) => _ = map.revocations.remove(leaf),
            None => {}
        }
        let is_over = |doubt: &Doubt| {
            now >= doubt.until
                || uses
                    .iter()
                    .all(|it| it.certificate.pair.digest != doubt.chain)
        };
        if self.doubts.get(leaf).is_some_and(is_over) {
            self.doubts.remove(leaf);
        }
        let doubt = self.doubts.get(leaf);
        let mut found = Vec::new();
        let mut recheck_at = doubt.map(|doubt| doubt.until);
        for used in uses {
            let Certificate {
                secret: Some(secret),
                pair,
                ..
            } = &*used.certificate
            else {
                continue;
            };
            let of_staple = map
                .stapling(pair)
                .and_then(|stapling| staple_finding(used, &stapling.status));
            let validity = (used.served > 0).then(|| validity_at(pair, now));
            recheck_at = validity
                .iter()
                .filter_map(|it| it.next_change)
                .chain(recheck_at)
                .min();
            let of_validity = validity.and_then(|it| it.diagnostic);
            let of_gate = gate
                .warning(secret, pair, doubt)
                .filter(|_| used.served > 0);
            let of_gate = of_gate.map(|(reason, message)| (Severity::Warning, reason, message));
            for (severity, reason, message) in revocation::findings(map, pair)
                .chain(of_staple)
                .chain(of_validity)
                .chain(of_gate)
            {
                let object = ObjectRef::new(Kind::Secret, secret);
                let field = store.certificate_field(secret);
                found.push(Diagnostic::new(severity, object, field, reason, message));
            }
        }
        self.report.set(Subject::Staple(*leaf), found);
        self.rechecks.set(Subject::Staple(*leaf), recheck_at);
    }
}

fn staple_finding(used: &Use, status: &OcspStatus) -> Option<Finding> {
    let must_staple = used.certificate.pair.must_staple;
    let error = status.last_error.as_deref().unwrap_or("no response yet");
    Some(match status.state {
        // Reported with the verdict.
        OcspState::Revoked => return None,
        OcspState::Unknown => {
            let message =
                "the OCSP responder does not know the certificate, so it has no OCSP staple"
                    .to_owned();
            (Severity::Warning, Reason::CertificateUnknown, message)
        }
        _ if status.staple.is_some() => return None,
        _ if must_staple && used.served > 0 => {
            let message = format!(
                "the certificate requires an OCSP staple (must-staple) but has none: {error}"
            );
            (Severity::Error, Reason::MustStapleUnstapled, message)
        }
        OcspState::IssuerUnknown => {
            let message =
                "there is no OCSP staple because the chain lacks the issuer: add its certificate to the Secret".to_owned();
            (Severity::Info, Reason::OcspIssuerUnknown, message)
        }
        OcspState::Error => (
            Severity::Warning,
            Reason::OcspFailed,
            format!("there is no OCSP staple: {error}"),
        ),
        OcspState::Disabled | OcspState::NoResponder | OcspState::Pending | OcspState::Good => {
            return None;
        }
    })
}
