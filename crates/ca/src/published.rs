//! What the workloads trust, and whether a signer continues that (`docs/adr/0071-trust-continues-by-what-is-published.md`).
//!
//! Only the ConfigMaps of the storage namespace count, because tenants can write the others.

use std::sync::Arc;

use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_tls::mesh::TrustBundle;
use portcullis_tls::path::{ChainError, Refusal, RevocationList};
use rustls_pki_types::CertificateRevocationListDer;
use time::OffsetDateTime;

use super::authority::{Authority, Inherited, IssueError, TtlPolicy, seconds, trust_in};
use super::bundle::{Edition, RootBundle};
use super::certificate::Certificate;
use super::discontinuity::Discontinuity;
use super::distribution::{self, CRL_KEY, CRL_MAP, LEGACY_MAP, ROOT_MAP};
use super::history;
use super::ownership::writer_of;
use super::roots::{self, RootError, RootMaterial, RootOptions, SelfSignedRoot};
use super::store::{CaStore, StoreError};

#[derive(Clone, Debug, Default)]
pub struct Published {
    roots: RootBundle,
    lists: Vec<CertificateRevocationListDer<'static>>,
    history: Vec<Edition>,
    /// The self-signed root, while it exists and no other set has been published in full.
    predecessor: Option<Certificate>,
}

impl Published {
    pub async fn read<S: CaStore>(store: &S, storage_namespace: &str) -> Result<Self, StoreError> {
        let read = async |name| match store
            .config_map(&ObjectName::new(storage_namespace, name))
            .await
        {
            // Then the CA cannot replace it either.
            Err(StoreError::Forbidden(_)) => Ok(None),
            // Each installation writes to all namespaces, also to those of the others.
            found => found.map(|map| {
                map.filter(|it| writer_of(&it.labels).is_none_or(|it| it == storage_namespace))
            }),
        };
        let current = read(ROOT_MAP).await?;
        let legacy = read(LEGACY_MAP).await?;
        let lists = read(CRL_MAP).await?;
        let mut maps: Vec<_> = current.iter().chain(&legacy).collect();
        // One without the label may be left over from another CA.
        maps.sort_by_key(|map| writer_of(&map.labels).is_none());
        let lists = lists
            .as_ref()
            .and_then(|map| pem::saved(map.data.get(CRL_KEY)?.as_bytes()).ok());
        let history = legacy.as_ref().map(history::read).unwrap_or_default();
        let own = match store
            .secret(&ObjectName::new(storage_namespace, roots::SECRET_NAME))
            .await
        {
            Err(error @ StoreError::Unavailable(_)) => return Err(error),
            found => found
                .ok()
                .flatten()
                .and_then(|secret| RootMaterial::from_secret(secret).ok()),
        };
        Ok(Self {
            predecessor: own
                .filter(|it| history.last() == Some(&it.edition()))
                .map(|it| it.certificate),
            roots: maps
                .into_iter()
                .find_map(distribution::parse_bundle)
                .unwrap_or_default(),
            lists: lists.unwrap_or_default(),
            history,
        })
    }

    /// Falls back to `current`, whose roots the clients of the CSR service have in any case.
    #[must_use]
    pub(crate) fn or_of(self, current: &Authority) -> Self {
        if self.roots.is_empty() {
            Self {
                roots: current.roots().clone(),
                ..self
            }
        } else {
            self
        }
    }

    pub fn roots(&self) -> &RootBundle {
        &self.roots
    }

    pub(crate) fn bundle(&self, trust_domain: &str) -> TrustBundle {
        trust_bundle(&self.roots, &self.lists, trust_domain)
    }

    /// Whether the operator has given up these roots.
    pub fn is_replaced(&self, options: &RootOptions) -> bool {
        options
            .replaced_root
            .as_ref()
            .is_some_and(|named| self.roots.iter().any(|it| it.fingerprint() == *named))
    }

    /// The roots that running workloads can depend on.
    fn binding(&self, options: &RootOptions, now: OffsetDateTime) -> RootBundle {
        if self.is_replaced(options) {
            RootBundle::default()
        } else {
            self.roots.clone().without_expired(now)
        }
    }

    /// Fails if a new root would take the place of roots that are in use.
    pub fn admit_new_root(
        &self,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> Result<(), Discontinuity> {
        match self.binding(options, now).iter().next() {
            Some(root) => Err(Discontinuity::NoSigner { root: root.into() }),
            None => Ok(()),
        }
    }

    /// Whether `next` may sign in place of `current`: workloads must accept its certificates before and after they get its
    /// roots. A list that revokes the signer in use is admitted, because it must be published.
    pub fn admit(
        &self,
        next: &Authority,
        current: Option<&Authority>,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> Result<(), Discontinuity> {
        let signer = &next.signer().subject_text;
        let trust_domain = &options.trust_domain;
        let unfit = |error| Discontinuity::Unfit {
            signer: signer.clone(),
            trust_domain: trust_domain.clone(),
            error,
        };
        let check = |roots: &RootBundle, lists: &[_]| match trust_in(roots.iter(), lists) {
            Ok(trust) => next.is_accepted_by(&trust, trust_domain, now),
            Err(_) => Err(IssueError::Rejected(Refusal::about(
                ChainError::UnknownIssuer,
                next.signer().der(),
            ))),
        };
        check(next.roots(), &[]).map_err(unfit)?;
        let is_in_use = |it: &Authority| {
            it.signer().public_key_info == next.signer().public_key_info
                && it.chain() == next.chain()
        };
        match current {
            Some(current) if is_in_use(current) => return Ok(()),
            Some(_) => next.can_issue(now).map_err(unfit)?,
            None => {}
        }
        let roots = self.binding(options, now);
        let Some(root) = roots.iter().next() else {
            return Ok(());
        };
        let unrelated = |_| Discontinuity::Unrelated {
            signer: signer.clone(),
            root: root.into(),
        };
        check(&roots, &[]).map_err(unrelated)?;
        // Not those that its own lists replace, which can release a hold.
        let mut lists = self.lists_for(next, options, now);
        lists.extend(
            next.revocations()
                .iter()
                .filter(|it| self.lists.contains(it))
                .cloned(),
        );
        check(next.roots(), &lists).map_err(|error| Discontinuity::Revoked {
            signer: signer.clone(),
            error,
        })
    }

    /// The published roots that a set from a backup lacks. A set that was never in use is the operator's next step, and
    /// removes the roots that it does not have.
    fn roots_beyond(
        &self,
        edition: Edition,
        own: &RootBundle,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> RootBundle {
        let is_earlier = self
            .history
            .split_last()
            .is_some_and(|(_, earlier)| earlier.contains(&edition));
        if is_earlier {
            self.binding(options, now).without(own)
        } else {
            RootBundle::default()
        }
    }

    /// If the Secret comes from a backup, adds the roots to it that were published since. Must precede any other change of
    /// the Secret, after which it is no longer known as a backup. `current` is the root of a running CA.
    pub async fn complete_backup<S: CaStore>(
        &self,
        store: &S,
        options: &RootOptions,
        current: Option<&SelfSignedRoot>,
        now: OffsetDateTime,
    ) -> Result<(), RootError> {
        let mut material = match roots::read(store, options).await {
            Err(RootError::Missing(_)) => return Ok(()),
            other => other?,
        };
        let is_edit = current.is_some_and(|it| {
            it.material.certificate == material.certificate && it.rollover == material.rollover
        });
        let missing = self
            .roots_beyond(material.edition(), &material.roots, options, now)
            .without(&options.extra_roots);
        if is_edit || missing.is_empty() || !self.roots().has_key_of(&material.certificate) {
            return Ok(());
        }
        material.set_roots(RootBundle::new(
            material.roots.iter().chain(missing.iter()).cloned(),
        ));
        store.write_secret(&material.secret).await?;
        tracing::warn!(secret = %material.secret.name, roots = missing.len(), "the Secret of the CA comes from a backup, and gets the roots that were published since");
        Ok(())
    }

    /// `stored` with the roots and lists that it must keep publishing. `removed` are roots that the operator took out.
    pub fn continued(
        &self,
        stored: &Arc<Authority>,
        removed: &RootBundle,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> Arc<Authority> {
        // cert-manager puts only its own root into the set that follows a self-signed one.
        let follows_own = self
            .predecessor
            .as_ref()
            .is_some_and(|it| it.public_key_info != stored.signer().public_key_info);
        let roots = if follows_own {
            self.binding(options, now).without(stored.roots())
        } else {
            self.roots_beyond(stored.edition(), stored.roots(), options, now)
        };
        let roots = roots.without(removed);
        let lists = self.lists_for(stored, options, now);
        if roots.is_empty() && lists.is_empty() {
            return Arc::clone(stored);
        }
        stored
            .inheriting(Inherited { roots, lists }, now)
            .map_or_else(|_| Arc::clone(stored), Arc::new)
    }

    /// The published lists that must stay, because `stored` has no version of them that is as new. That of a former issuer
    /// stays while the certificates that it revokes can be valid.
    fn lists_for(
        &self,
        stored: &Authority,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> Vec<CertificateRevocationListDer<'static>> {
        let longest = options
            .max_workload_ttl
            .unwrap_or_default()
            .max(TtlPolicy::default().max)
            .as_secs();
        let is_superseded = |list: &RevocationList| {
            let mut own = stored
                .revocations()
                .iter()
                .filter_map(|it| RevocationList::parse(it));
            own.any(|own| {
                own.is_same_series(list) && !list.replaces(&own) && (list.is_delta || !own.is_delta)
            })
        };
        let stays = |der: &CertificateRevocationListDer<'static>| {
            let Some(list) = RevocationList::parse(der) else {
                return false;
            };
            let can_revoke = !list.is_empty()
                && list.has_started(seconds(now))
                && seconds(now) < list.this_update.saturating_add(longest);
            // Peers select a list by the name of its issuer, so one of an earlier key would fail the current one.
            let fits = || trust_in(stored.issuers(), std::slice::from_ref(der)).is_ok();
            (stored.has_issuer_of(&list) || can_revoke) && !is_superseded(&list) && fits()
        };
        self.lists
            .iter()
            .filter(|it| !stored.revocations().contains(it) && stays(it))
            .cloned()
            .collect()
    }
}

pub(crate) fn trust_bundle(
    roots: &RootBundle,
    lists: &[CertificateRevocationListDer<'_>],
    trust_domain: &str,
) -> TrustBundle {
    let revocations: String = lists
        .iter()
        .map(|list| pem::encode("X509 CRL", list))
        .collect();
    TrustBundle {
        roots: roots.to_pem().into(),
        revocations: revocations.into(),
        trust_domains: vec![trust_domain.into()],
    }
}

#[cfg(test)]
mod tests;
