//! The spare: an issued certificate that a name serves while its own is not renewed (ADR 114).
//!
//! `tls::spare_requests` selects the names that get one. Here it is just one more candidate.

use portcullis_base::clock::date;
use portcullis_base::diagnostics::{Diagnostic, Finding, ObjectRef, Reason, Repair};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::IssuerKind;
use portcullis_certs::map::{CertificateBinding, HostCertificates};
use portcullis_store::Store;

use super::configured::{CandidateKind, CandidateSource, ConfiguredCertificate};
use super::decision::{CertificateDecision, SkipReason};
use super::gate::RenewalGate;
use super::history::{CertificateHistory, known_certificates};
use super::skipped::describe;

pub(crate) fn is_spare(binding: &CertificateBinding) -> bool {
    let secret = binding.certificate.secret.as_ref();
    secret.is_some_and(ObjectName::is_spare)
}

/// Returns whether `secret` is missing or invalid, or has only cert-manager's placeholder.
pub(crate) fn lacks_certificate(store: &Store, secret: &ObjectName) -> bool {
    let pair = store.secret(secret).and_then(|secret| secret.key_pair());
    pair.is_none_or(|pair| pair.lineage.origin == IssuerKind::Temporary)
}

pub(crate) fn has_candidates(source: &CandidateSource<'_>) -> bool {
    !source.candidates.is_empty()
}

impl RenewalGate<'_> {
    /// Returns whether `default-ssl-certificate` names a Secret without a certificate. The hosts
    /// that relied on it then keep their spare, instead of getting an issued certificate.
    pub(crate) fn lacks_default(&self) -> bool {
        let mut default = self.settings.default_ssl_certificate.iter();
        default.any(|secret| lacks_certificate(self.store, secret))
    }

    /// Returns whether a certificate shows that its name must stay out of Certificate Transparency
    /// logs, and that its clients may trust no public CA. A staging or temporary certificate shows
    /// neither.
    pub(crate) fn is_private(&self, binding: &CertificateBinding) -> bool {
        let pair = &binding.certificate.pair;
        match pair.lineage.origin {
            _ if is_spare(binding) => false,
            IssuerKind::Public | IssuerKind::Staging | IssuerKind::Temporary => false,
            IssuerKind::SelfSigned => true,
            // The machine may also trust a company's root, so its roots count as public only if the
            // ACME CA is private and publishes nothing.
            IssuerKind::Private => {
                let last_valid = self.now.min(pair.accepted_until);
                !(self.settings.has_private_acme() && self.is_public_at(pair, last_valid))
            }
        }
    }

    /// Adds the spare for `name` to its `sources`, if one was issued. A spare is a certificate that
    /// the gateway orders to bridge a missed renewal. `previous` is the name's previous entry.
    pub(crate) fn add_spare(
        &self,
        sources: &mut Vec<CandidateSource<'_>>,
        name: &HostPattern,
        history: &CertificateHistory,
        previous: Option<&HostCertificates>,
    ) {
        let Some(spare) = self.store.spare_of(name) else {
            return;
        };
        // A name with a private certificate must not get the spare, which may have been ordered for
        // another listener. A borrowed certificate (a stand-in) does not show that the name is
        // private. Nor does a name need the spare if it hands over, which means that it switches to
        // its own ACME or local CA certificate before expiry.
        let is_private = |old: &CertificateBinding| !old.is_stand_in && self.is_private(old);
        if history.iter().any(is_private) || sources.iter().any(|source| source.hands_over) {
            return;
        }

        // The spare follows the name's own sources but precedes its fallbacks, which would
        // otherwise hide the missed renewal until they expire too.
        let is_own = |source: &CandidateSource<'_>| {
            has_candidates(source) && !matches!(source.kind, CandidateKind::Fallback)
        };
        let last_own = sources.iter().rposition(is_own);

        // A name that has only fallbacks gets the spare after them.
        let last = last_own.or(sources.iter().rposition(has_candidates));
        let position = last.map_or(0, |last| last + 1);

        let known = previous.into_iter().flat_map(known_certificates);
        let candidate = self.read_candidate(Some(&spare.metadata.name), known);

        // An unusable or expired spare is of no help.
        if candidate
            .pair()
            .is_none_or(|pair| pair.accepted_until < self.now)
        {
            return;
        }
        for source in &mut sources[..position] {
            source.has_spare = true;
        }
        sources.insert(
            position,
            CandidateSource::new(CandidateKind::Files, vec![candidate]),
        );
    }

    /// Reports that `name` serves its spare, the certificate that the gateway has ordered to bridge
    /// a missed renewal. `user` is the Gateway, ListenerSet or Ingress that serves the name.
    pub(crate) fn report_spare(
        &self,
        name: &HostPattern,
        sources: &[CandidateSource<'_>],
        decision: &CertificateDecision<'_>,
        user: Option<ObjectRef>,
    ) -> Option<Diagnostic> {
        let spare = decision.served.iter().find(|binding| is_spare(binding))?;
        let mut replaced = sources.iter().filter(|source| source.has_spare);
        let replaced = replaced.find_map(|source| Some((source.kind, source.candidates.first()?)));

        // A spare that the name gets as a fallback is reported under the wider name.
        let (cause, repair) = match replaced {
            None if matches!(decision.source?.kind, CandidateKind::Fallback) => return None,
            Some((_, it)) if it.secret.iter().any(ObjectName::is_spare) => return None,
            Some((_, candidate)) => self.why_replaced(name, candidate, decision),
            None => (
                "no Secret or file covers the host: provide one, or exempt the host with \
                 portcullis.dev/acme-spare: \"false\""
                    .to_owned(),
                Repair::Correct,
            ),
        };
        let message = format!(
            "the renewal was missed, so clients get a spare certificate that is valid until {}: \
             {cause}",
            date(spare.certificate.pair.accepted_until)
        );
        let finding = Finding::warning(Reason::RenewalMissed, message).with_repair(repair);
        let diagnostic = match (user, replaced) {
            (Some(parent), _) if parent.kind != Kind::Ingress => {
                finding.at(parent, "spec.listeners")
            }
            (_, Some((CandidateKind::Ingress(set), candidate))) => {
                let field = format!("spec.tls[{}].secretName", candidate.position);
                finding.at(set.object(), field)
            }
            (_, Some((_, candidate))) => {
                finding.at(ObjectRef::new(Kind::Secret, candidate.secret.as_ref()?), "")
            }
            (ingress, None) => finding.at(ingress?, "spec.tls"),
        };
        Some(diagnostic.with_hosts([name]))
    }

    /// Returns what is wrong with the candidate that a spare replaces, and how to fix it.
    fn why_replaced(
        &self,
        name: &HostPattern,
        candidate: &ConfiguredCertificate,
        decision: &CertificateDecision<'_>,
    ) -> (String, Repair) {
        let source = self.describe_source(candidate);
        let renewal = match &candidate.secret {
            Some(secret) => self.replacement(secret, None),
            None => Repair::Correct,
        };
        let pair = match &candidate.certificate {
            Ok(binding) => &binding.certificate.pair,
            Err(problem) => return (self.describe_unusable(candidate, *problem, name).1, renewal),
        };

        let mut skipped = decision.skipped.iter();
        let held = skipped.find_map(|entry| match entry.reason {
            SkipReason::Held(flaw) if std::ptr::eq(entry.candidate, candidate) => Some(flaw),
            _ => None,
        });

        // A renewal that was held back for a flaw is the cause, even if that flaw only shows
        // against its predecessor. Otherwise the certificate's own flaw is.
        match (held.or(self.own_flaw(pair)), &candidate.secret) {
            (Some(flaw), Some(secret)) => (
                describe(flaw, &source, pair),
                self.repair_for_flaw(secret, pair, flaw),
            ),
            // The certificate has no flaw, so only its expiry is the cause.
            _ => {
                let expiry = date(pair.accepted_until);
                let expires = if pair.accepted_until < self.now {
                    "expired"
                } else {
                    "expires"
                };
                (
                    format!("the certificate of {source} {expires} on {expiry}"),
                    renewal,
                )
            }
        }
    }
}
