//! What the operator of an authority must act on.

use portcullis_tls::path::{Refusal, RevocationList};
use time::OffsetDateTime;

use super::{Authority, seconds};

/// Completes a sentence whose subject is the CA.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Concern {
    #[error("issues nothing, because {0}: replace the signing certificate")]
    Revoked(Refusal),
    #[error(
        "publishes an expired revocation list of {0}, which some peers refuse: store a newer one in ca-crl.pem"
    )]
    ListExpired(String),
    #[error(
        "has no revocation list of {0}, and some peers require one of each issuer: add it to ca-crl.pem"
    )]
    ListMissing(String),
    #[error(
        "keeps the published revocation lists, because ca-crl.pem lacks them or has older ones: store current ones there"
    )]
    ListsInherited,
    #[error("does not publish {0}: correct or remove it")]
    ListUnusable(String),
    #[error(
        "publishes {0} as a root, but it is not self-signed, so peers with OpenSSL reject all certificates: add its root"
    )]
    NoRoot(String),
    #[error(
        "keeps the published root {0}, which its own files lack: when no workload needs it, delete istio-ca-secret if it is \
         the root of that; otherwise add it to root-cert.pem, and remove it there"
    )]
    RootInherited(String),
}

impl Authority {
    /// The most serious first.
    pub fn concerns(&self, now: OffsetDateTime) -> Vec<Concern> {
        let mut found = Vec::from_iter(self.revoked.clone().map(Concern::Revoked));
        found.extend(self.flaws.iter().cloned());
        let top = self.chain.last().unwrap_or(&self.signer);
        if let Some(anchor) = self
            .roots
            .iter()
            .find(|it| *it == top || top.is_issued_by(it))
            && !self.roots.iter().any(|it| {
                it.is_self_issued() && (it.subject == anchor.subject || anchor.is_issued_by(it))
            })
        {
            found.push(Concern::NoRoot(anchor.subject_text.clone()));
        }
        let lists: Vec<_> = self
            .trust
            .current_lists()
            .filter(|list| self.has_issuer_of(list))
            .collect();
        let is_expired =
            |list: &&&RevocationList| list.next_update.is_some_and(|end| end <= seconds(now));
        let expired = lists
            .iter()
            .filter(is_expired)
            .filter_map(|list| list.dated());
        found.extend(expired.map(|dated| Concern::ListExpired(dated.issuer)));
        if self
            .inherited
            .lists
            .iter()
            .filter_map(|it| RevocationList::parse(it))
            .any(|it| self.has_issuer_of(&it))
        {
            found.push(Concern::ListsInherited);
        }
        if !lists.is_empty() {
            let is_above = |root: &&_| {
                self.chain
                    .last()
                    .is_some_and(|link| link.is_issued_by(root))
            };
            let above = self
                .chain
                .iter()
                .skip(1)
                .chain(self.roots.iter().find(is_above));
            let unlisted = [&self.signer]
                .into_iter()
                .chain(above)
                .filter(|it| !lists.iter().any(|list| list.is_of(&it.subject)));
            found.extend(unlisted.map(|issuer| Concern::ListMissing(issuer.subject_text.clone())));
        }
        found.extend(
            self.inherited
                .roots
                .iter()
                .map(|root| Concern::RootInherited(root.describe())),
        );
        found
    }
}
