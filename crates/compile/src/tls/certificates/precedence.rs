//! The order of the sources that belong to no Ingress or listener.

use std::cmp::Reverse;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{CertificateBinding, HostCertificates};
use portcullis_store::objects::SecretOrigin;

use super::configured::{CandidateKind, CandidateSource, ConfiguredCertificate, Unusable};
use super::gate::RenewalGate;
use super::history::CertificateHistory;

impl RenewalGate<'_> {
    /// Appends the sources that belong to no Ingress or listener: files, then fallbacks (the
    /// wildcard and the default certificate), then the certificate that the gateway has issued
    /// (ACME or the local CA).
    ///
    /// `files` cover `name` or its wildcard, and include its issued certificate. `fallbacks` are in
    /// handshake order. `owner` is the namespace that owns the name.
    pub(crate) fn add_common_sources<'a>(
        &self,
        sources: &mut Vec<CandidateSource<'a>>,
        name: &HostPattern,
        owner: Option<&str>,
        history: &CertificateHistory,
        files: Vec<ConfiguredCertificate>,
        fallbacks: impl Iterator<Item = &'a Arc<HostCertificates>>,
    ) {
        let (issued, files): (Vec<_>, Vec<_>) = files
            .into_iter()
            .partition(|candidate| self.is_issued_automatically(candidate));
        let fallbacks = fallbacks
            .map(|served| CandidateSource::fallback(served, name))
            // A fallback that does not cover the name has no candidates.
            .filter(|source| !source.candidates.is_empty());

        let first_common = sources.len();
        sources.extend(self.file_sources(name, history, files));
        if issued.is_empty() {
            sources.extend(fallbacks);
        } else {
            // An issued certificate is the last resort. Only a fallback that is about to be
            // withdrawn, or that another namespace controls, comes after it.
            let (lasting, unreliable): (Vec<_>, Vec<_>) =
                fallbacks.partition(|source| source.certificates().any(|it| is_lasting(it, owner)));
            sources.extend(lasting);
            sources.push(CandidateSource::new(CandidateKind::Files, issued));
            sources.extend(unreliable);
        }

        // If an issued certificate is ready, the other sources hand over to it shortly before they
        // expire. The caller decides that for the sources that were already in the list.
        let has_successor = sources.iter().any(CandidateSource::has_issued);
        for source in &mut sources[first_common..] {
            source.hands_over = has_successor && !source.has_issued();
        }
    }

    /// Returns whether the gateway issued `candidate` on its own initiative. An explicitly
    /// requested certificate ranks with the files instead.
    fn is_issued_automatically(&self, candidate: &ConfiguredCertificate) -> bool {
        let name = candidate.secret.as_ref();
        let Some(secret) = name.and_then(|name| self.store.secret(name)) else {
            return false;
        };
        secret.metadata.name.is_issued() && secret.origin != SecretOrigin::IssuedOnRequest
    }

    /// Groups `files` into up to two sources. As in a handshake, files for the exact name precede
    /// those for its wildcard.
    pub(crate) fn file_sources<'a>(
        &self,
        name: &HostPattern,
        history: &CertificateHistory,
        mut files: Vec<ConfiguredCertificate>,
    ) -> impl Iterator<Item = CandidateSource<'a>> + use<'a> {
        // Some ACME clients write each renewal to a new file, so the newest is preferred. A file
        // keeps the rank of its previous certificate, whatever it contains now, and deleted files
        // come last.
        let versions = |candidate: &'_ ConfiguredCertificate| {
            let previous = history.iter().filter(|old| candidate.is_source_of(old));
            let all = previous.chain(&candidate.certificate);
            all.cloned().collect::<Vec<_>>()
        };
        files.sort_by_key(|candidate| {
            let ranks = versions(candidate)
                .into_iter()
                .map(|it| rank(&it, self.now));
            (candidate.problem() == Some(Unusable::Missing), ranks.min())
        });

        let (exact, wider): (Vec<_>, Vec<_>) = files.into_iter().partition(|candidate| {
            let is_exact = |pair: &KeyPair| pair.lists(name);
            match candidate.pair() {
                Some(pair) => is_exact(pair),
                // An unusable file has no names, so its previous certificate decides.
                None => versions(candidate)
                    .iter()
                    .any(|old| is_exact(&old.certificate.pair)),
            }
        });
        [exact, wider]
            .into_iter()
            .filter(|candidates| !candidates.is_empty())
            .map(|mut candidates| {
                let_requested_take_over(&mut candidates);
                CandidateSource::new(CandidateKind::Files, candidates)
            })
    }
}

/// Keeps the files that rank below a requested certificate from hiding it with a preferred key type.
fn let_requested_take_over(files: &mut [ConfiguredCertificate]) {
    let mut follows_requested = false;
    for file in files {
        file.is_supplement = follows_requested;
        follows_requested |= file.secret.iter().any(ObjectName::is_issued);
    }
}

/// Returns whether a name in the namespace `owner` can rely on this certificate, and so needs no
/// issued one. Another namespace's Secret does not count, or any tenant could displace an issued
/// certificate.
pub(crate) fn is_lasting(binding: &CertificateBinding, owner: Option<&str>) -> bool {
    let ingress = binding.ingress.as_ref();
    ingress.is_none_or(|ingress| Some(&*ingress.namespace) == owner)
        && binding.missing_since.is_none()
        && !binding.is_leftover()
}

/// Returns the sort key for certificates that compete for one name. The best comes first: the
/// newest one that clients accept.
pub fn rank(binding: &CertificateBinding, now: Timestamp) -> impl Ord + use<> {
    let pair = &binding.certificate.pair;
    (
        !pair.is_accepted_at(now),
        Flaw::inherent(pair).is_some(),
        binding.missing_since.is_some(),
        Flaw::suspected(pair).is_some(),
        Reverse(pair.not_before),
    )
}
