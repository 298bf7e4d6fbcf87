//! What the workloads trust, and whether a signer continues that
//! (`docs/adr/0071-trust-continues-by-what-is-published.md`).
//!
//! Only the ConfigMaps of the storage namespace count, because tenants can write the others.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_tls::mesh::TrustBundle;
use portcullis_tls::path::{ChainError, ChainRefusal, RevocationList};
use rustls_pki_types::CertificateRevocationListDer;
use time::OffsetDateTime;

use super::authority::{Authority, Inherited, IssueError, TtlPolicy, trust_in};
use super::bundle::{Edition, RootBundle};
use super::certificate::ParsedCertificate;
use super::discontinuity::Discontinuity;
use super::distribution::{self, CRL_KEY, CRL_MAP, LEGACY_MAP, ROOT_MAP};
use super::history;
use super::ownership::writer_of;
use super::roots::{self, RootError, RootMaterial, RootOptions, SelfSignedRoot};
use super::store::{CaStore, RawConfigMap, StoreError};

/// The roots and CRLs that workloads have received, read back from the CA's ConfigMaps.
#[derive(Clone, Debug, Default)]
pub struct Published {
    roots: RootBundle,
    lists: Vec<CertificateRevocationListDer<'static>>,
    /// The editions that were published, with the current one last.
    history: Vec<Edition>,
    /// The self-signed root, while it exists and no other set has been published in full.
    predecessor: Option<ParsedCertificate>,
    /// The error of a damaged ConfigMap, which shows that something was published.
    damage: Option<StoreError>,
}

impl Published {
    pub async fn read<S: CaStore>(store: &S, storage_namespace: &str) -> Result<Self, StoreError> {
        let mut damage = None;
        let mut unless_damaged = |found: Result<Option<RawConfigMap>, StoreError>| match found {
            // A CA that has its signer continues, and writes the ConfigMap again.
            Err(error @ StoreError::Malformed { .. }) => {
                damage = Some(error);
                Ok(None)
            }
            other => other,
        };
        let root_map = unless_damaged(read_own_map(store, storage_namespace, ROOT_MAP).await)?;
        let legacy_map = unless_damaged(read_own_map(store, storage_namespace, LEGACY_MAP).await)?;
        let crl_map = unless_damaged(read_own_map(store, storage_namespace, CRL_MAP).await)?;
        let self_signed = read_self_signed(store, storage_namespace).await?;

        // A ConfigMap without the writer's label may be left over from another CA, so it comes
        // last.
        let mut maps: Vec<_> = root_map.iter().chain(&legacy_map).collect();
        maps.sort_by_key(|map| writer_of(&map.labels).is_none());
        let roots = maps.into_iter().find_map(distribution::parse_bundle);

        let lists =
            crl_map.and_then(|map| pem::parse_saved_file(map.data.get(CRL_KEY)?.as_bytes()).ok());
        let history = legacy_map.as_ref().map(history::read).unwrap_or_default();
        let predecessor = self_signed
            .filter(|material| history.last() == Some(&material.edition()))
            .map(|material| material.certificate);

        Ok(Self {
            roots: roots.unwrap_or_default(),
            lists: lists.unwrap_or_default(),
            history,
            predecessor,
            damage,
        })
    }

    /// Falls back to `current`, whose roots the clients of the CSR service have in any case.
    #[must_use]
    pub(crate) fn or_roots_of(self, current: &Authority) -> Self {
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
            .is_some_and(|named| self.roots.iter().any(|root| root.fingerprint() == *named))
    }

    /// The roots that running workloads can depend on. Expired ones count: the clock may be wrong,
    /// and the ConfigMaps can have their only copy.
    fn roots_in_use(&self, options: &RootOptions) -> RootBundle {
        if self.is_replaced(options) {
            RootBundle::default()
        } else {
            self.roots.clone()
        }
    }

    /// Fails if a new root would take the place of published ones. Expired roots count, because the
    /// clock may be wrong.
    pub fn admit_new_root(&self, options: &RootOptions) -> Result<(), Discontinuity> {
        match (self.roots.iter().next(), &self.damage) {
            (None, Some(damage)) => Err(Discontinuity::UnknownRoot(damage.clone())),
            (Some(root), _) if !self.is_replaced(options) => {
                Err(Discontinuity::NoSigner { root: root.into() })
            }
            _ => Ok(()),
        }
    }

    /// Whether `next` may sign in place of `current`: workloads must accept its certificates before
    /// and after they get its roots. A list that revokes the signer in use is admitted, because it
    /// must be published.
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

        // Even under its own roots, name constraints can exclude the trust domain.
        verify_as_workload(next, next.roots(), &[], trust_domain, now).map_err(unfit)?;

        // A signer that is already in use changes nothing for workloads. A new one must be usable.
        if let Some(current) = current {
            let has_same_key = current.signer().public_key_info == next.signer().public_key_info;
            if has_same_key && current.chain() == next.chain() {
                return Ok(());
            }
            next.can_issue(now).map_err(unfit)?;
        }

        // Before the change, workloads have only the published roots. Without any, nothing can
        // break.
        let roots_in_use = self.roots_in_use(options).without_expired(now);
        let Some(first_root) = roots_in_use.iter().next() else {
            return Ok(());
        };
        // A version of the signer continues the trust even if a wrong clock dated it in the future.
        let is_renewal = roots_in_use
            .iter()
            .any(|root| root.not_before > now && root.is_version_of(next.signer()));
        if !is_renewal && verify_as_workload(next, &roots_in_use, &[], trust_domain, now).is_err() {
            return Err(Discontinuity::Unrelated {
                signer: signer.clone(),
                root: first_root.into(),
            });
        }

        // After it, they have the new roots, and the published lists that stay. A list that `next`
        // replaces does not count, because the newer one can release a hold.
        let mut lists = self.lists_to_keep(next, options, now);
        let unchanged = next
            .revocations()
            .iter()
            .filter(|list| self.lists.contains(list));
        lists.extend(unchanged.cloned());
        verify_as_workload(next, next.roots(), &lists, trust_domain, now).map_err(|error| {
            Discontinuity::Revoked {
                signer: signer.clone(),
                error,
            }
        })
    }

    /// Whether `edition` was published, and another one has followed it.
    fn is_backup(&self, edition: Edition) -> bool {
        self.history
            .split_last()
            .is_some_and(|(_, earlier)| earlier.contains(&edition))
    }

    /// The published roots that a set from a backup lacks. A set that was never in use is the
    /// operator's next step, and removes the roots that it does not have.
    fn roots_missing_from_backup(
        &self,
        edition: Edition,
        own: &RootBundle,
        options: &RootOptions,
    ) -> RootBundle {
        if self.is_backup(edition) {
            self.roots_in_use(options).without(own)
        } else {
            RootBundle::default()
        }
    }

    /// If the Secret comes from a backup, adds the roots to it that were published since. Must
    /// precede any other change of the Secret, after which it is no longer known as a backup.
    /// `current` is the root of a running CA.
    pub async fn complete_backup<S: CaStore>(
        &self,
        store: &S,
        options: &RootOptions,
        current: Option<&SelfSignedRoot>,
    ) -> Result<(), RootError> {
        let mut material = match roots::read(store, options).await {
            Err(RootError::Missing(_)) => return Ok(()),
            other => other?,
        };

        // If signer and phase are those of the running CA, the operator removed roots on purpose.
        let is_edit = current.is_some_and(|root| {
            root.material.certificate == material.certificate && root.rollover == material.rollover
        });
        if is_edit {
            return Ok(());
        }

        // Workloads no longer trust the key of such a backup. It stays as the operator restored it,
        // and `admit` decides whether it may sign.
        if !self.roots().has_key_of(&material.certificate) {
            return Ok(());
        }

        // Configured roots are added at each load. In the Secret, they would outlive their option.
        let missing = self
            .roots_missing_from_backup(material.edition(), &material.roots, options)
            .without(&options.extra_roots);
        if missing.is_empty() {
            return Ok(());
        }

        // A command changes the history first, and then the Secret. So only a history that is read
        // after the Secret shows that no command wrote it.
        let latest = Self::read(store, &options.storage_namespace).await?;
        if !latest.is_backup(material.edition()) {
            return Ok(());
        }

        material.set_roots(material.roots.union(&missing));
        store.write_secret(&material.secret).await?;
        tracing::warn!(secret = %material.secret.name, roots = missing.len(), "the Secret of the CA comes from a backup, and gets the roots that were published since");
        Ok(())
    }

    /// Returns `stored`, extended by the published roots and CRLs that workloads still depend on,
    /// or unchanged if they do not form a valid authority. The roots that the operator `removed`
    /// stay out. `proven` is a time that has come even if the clock is ahead.
    pub fn with_inherited(
        &self,
        stored: &Arc<Authority>,
        removed: &RootBundle,
        options: &RootOptions,
        now: OffsetDateTime,
        proven: OffsetDateTime,
    ) -> Arc<Authority> {
        // cert-manager puts only its own root into the set that follows a self-signed one.
        let follows_self_signed = self.predecessor.as_ref().is_some_and(|predecessor| {
            predecessor.public_key_info != stored.signer().public_key_info
        });
        let roots = if follows_self_signed {
            self.roots_in_use(options).without(stored.roots())
        } else {
            self.roots_missing_from_backup(stored.edition(), stored.roots(), options)
        };
        let roots = roots.without(removed);

        let lists = self.lists_to_keep(stored, options, proven);
        if roots.is_empty() && lists.is_empty() {
            return Arc::clone(stored);
        }

        match stored.inheriting(Inherited { roots, lists }, now) {
            Ok(authority) => Arc::new(authority),
            Err(_) => Arc::clone(stored),
        }
    }

    /// The published lists that must stay, because `stored` has no version of them that is as new.
    /// The list of a former issuer stays while the certificates that it revokes can be valid.
    fn lists_to_keep(
        &self,
        stored: &Authority,
        options: &RootOptions,
        now: OffsetDateTime,
    ) -> Vec<CertificateRevocationListDer<'static>> {
        let configured_ttl = options.max_workload_ttl.unwrap_or_default();
        let longest_ttl = configured_ttl.max(TtlPolicy::default().max);
        let now = Timestamp::from(now);
        let signer_end = Timestamp::from(stored.expires_at());

        let mut kept = Vec::new();
        for der in &self.lists {
            if stored.revocations().contains(der) {
                continue;
            }
            let Some(list) = RevocationList::parse(der) else {
                continue;
            };

            // The ConfigMaps have the only copy of such a list. So it survives a clock that is
            // before its start, or so far ahead that the CA cannot work.
            let has_ended = list.this_update + longest_ttl <= now && now < signer_end;
            let can_revoke = !list.is_empty() && list.has_started(signer_end) && !has_ended;
            let is_relevant = stored.has_issuer_of(&list) || can_revoke;
            if !is_relevant || is_superseded(&list, stored) {
                continue;
            }

            // Peers select a list by the name of its issuer. If an earlier key of that name signed
            // it, they would reject the certificates of the current key.
            if trust_in(stored.issuers(), std::slice::from_ref(der)).is_ok() {
                kept.push(der.clone());
            }
        }
        kept
    }
}

/// Reads a ConfigMap of the storage namespace, unless another installation wrote it.
async fn read_own_map<S: CaStore>(
    store: &S,
    storage_namespace: &str,
    name: &str,
) -> Result<Option<RawConfigMap>, StoreError> {
    let name = ObjectName::new(storage_namespace, name);
    let map = match store.config_map(&name).await {
        // A CA that may not read the ConfigMap cannot replace it either.
        Err(StoreError::Forbidden(_)) => return Ok(None),
        found => found?,
    };

    // Each installation writes to all namespaces, including the storage namespaces of others.
    Ok(map.filter(|map| writer_of(&map.labels).is_none_or(|writer| writer == storage_namespace)))
}

/// Reads `istio-ca-secret`. A forbidden or invalid Secret counts as absent.
async fn read_self_signed<S: CaStore>(
    store: &S,
    storage_namespace: &str,
) -> Result<Option<RootMaterial>, StoreError> {
    let name = ObjectName::new(storage_namespace, roots::SECRET_NAME);
    match store.secret(&name).await {
        Ok(Some(secret)) => Ok(RootMaterial::from_secret(secret).ok()),
        Err(error @ StoreError::Unavailable(_)) => Err(error),
        Ok(None) | Err(_) => Ok(None),
    }
}

/// Verifies a test certificate of `authority` as a workload with these roots and CRLs would.
fn verify_as_workload(
    authority: &Authority,
    roots: &RootBundle,
    lists: &[CertificateRevocationListDer<'static>],
    trust_domain: &str,
    now: OffsetDateTime,
) -> Result<(), IssueError> {
    let Ok(trust) = trust_in(roots.iter(), lists) else {
        let refusal = ChainRefusal::about(ChainError::UnknownIssuer, authority.signer().der());
        return Err(IssueError::Rejected(refusal));
    };
    authority.check_accepted_by(&trust, trust_domain, now)
}

/// Whether `stored` has a version of the `published` list that is at least as new.
fn is_superseded(published: &RevocationList, stored: &Authority) -> bool {
    stored
        .revocations()
        .iter()
        .filter_map(|der| RevocationList::parse(der))
        .any(|own| {
            // A delta CRL lists only changes, so it cannot take the place of a complete one.
            let is_as_complete = published.is_delta || !own.is_delta;
            own.is_same_series(published) && !published.replaces(&own) && is_as_complete
        })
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
