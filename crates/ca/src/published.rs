//! The CA's published state, read back from its ConfigMaps.
//!
//! Only the ConfigMaps in the storage namespace count, because tenants can write the others.

use portcullis_base::clock::Timestamp;
use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_tls::mesh::TrustBundle;
use portcullis_tls::path::RevocationList;
use rustls_pki_types::CertificateRevocationListDer;
use time::OffsetDateTime;

use super::authority::{Authority, TtlPolicy, trust_in, v1_crl_issuer};
use super::bundle::RootBundle;
use super::certificate::ParsedCertificate;
use super::distribution::{self, CRL_KEY, CRL_MAP, LEGACY_MAP, ROOT_MAP};
use super::ownership::writer_of;
use super::root_list::{RootList, stored};
use super::store::{CaStore, RawConfigMap, StoreError};

/// The roots and CRLs that workloads have received, and the ConfigMap with the root list.
#[derive(Clone, Debug)]
pub struct PublishedTrust {
    roots: RootBundle,
    crls: Vec<CertificateRevocationListDer<'static>>,
    /// The ConfigMap with the root list, or an error if the CA may not read it.
    list_map: Result<Option<RawConfigMap>, StoreError>,
    list: Option<RootList>,
    /// The error of a damaged ConfigMap, which shows that something was published.
    damage: Option<StoreError>,
}

impl PublishedTrust {
    /// Reads the published roots, CRLs and root list. Fails only if the store is unavailable.
    pub async fn read<S: CaStore>(store: &S, storage_namespace: &str) -> Result<Self, StoreError> {
        let mut damage = None;
        let root_map = read_map(store, storage_namespace, ROOT_MAP, &mut damage).await?;
        let list_map = read_map(store, storage_namespace, LEGACY_MAP, &mut damage).await?;
        let crl_map = read_map(store, storage_namespace, CRL_MAP, &mut damage).await?;

        // Each installation writes to all namespaces, including the storage namespaces of others. A
        // ConfigMap without a writer label is accepted, because Citadel and earlier releases set
        // none.
        let is_own = |map: &&RawConfigMap| {
            writer_of(&map.labels).is_none_or(|writer| writer == storage_namespace)
        };
        let mut maps: Vec<_> = root_map
            .iter()
            .chain(&list_map)
            .flatten()
            .filter(is_own)
            .collect();

        // A ConfigMap without a writer label may be left over from another CA, so it comes last.
        // One that an earlier release has marked holds the most recently published roots, so it
        // comes first.
        maps.sort_by_key(|map| (writer_of(&map.labels).is_none(), !stored::is_outdated(map)));
        let roots = maps.into_iter().find_map(distribution::parse_bundle);

        // If the storage namespace is outside the CA's scope, the CRLs are in the root list's
        // ConfigMap.
        let lists = crl_map
            .iter()
            .chain(&list_map)
            .flatten()
            .filter(is_own)
            .find_map(|map| map.data.get(CRL_KEY));
        let lists = lists.and_then(|text| pem::parse_saved_file(text.as_bytes()).ok());

        Ok(Self {
            roots: roots.unwrap_or_default(),
            crls: lists.unwrap_or_default(),
            list: list_map.iter().flatten().find_map(stored::read),
            list_map,
            damage,
        })
    }

    pub fn roots(&self) -> &RootBundle {
        &self.roots
    }

    pub(crate) fn list_map(&self) -> Result<Option<&RawConfigMap>, StoreError> {
        self.list_map
            .as_ref()
            .map(Option::as_ref)
            .map_err(StoreError::clone)
    }

    /// Returns the stored root list, unless it is missing or damaged.
    pub(crate) fn list(&self) -> Option<&RootList> {
        self.list.as_ref()
    }

    /// Returns whether a release that predates the root list has published roots since the list was
    /// stored.
    pub(crate) fn is_list_outdated(&self) -> bool {
        self.list_map.iter().flatten().any(stored::is_outdated)
    }

    pub(crate) fn damage(&self) -> Option<&StoreError> {
        self.damage.as_ref()
    }

    pub(crate) fn bundle(&self, trust_domain: &str) -> TrustBundle {
        trust_bundle(&self.roots, &self.crls, trust_domain)
    }

    pub(crate) fn has_crl_of(&self, issuer: &ParsedCertificate) -> bool {
        let mut lists = self
            .crls
            .iter()
            .filter_map(|der| RevocationList::parse(der));
        lists.any(|list| list.is_of(&issuer.subject))
    }

    /// Returns the published CRLs that must be kept, because `stored`, the authority from the CA's
    /// files or Secret, has no version of them that is as new. A former issuer's CRL is kept while
    /// that issuer's certificates can still be valid.
    pub(crate) fn crls_to_keep(
        &self,
        stored: &Authority,
        roots: &RootList,
        now: OffsetDateTime,
    ) -> Vec<CertificateRevocationListDer<'static>> {
        let now = Timestamp::from(now);
        let signer_end = Timestamp::from(stored.expires_at());

        let mut kept = Vec::new();
        for der in &self.crls {
            // The authority already has this CRL, so it is published anyway.
            if stored.revocations().contains(der) {
                continue;
            }
            let Some(list) = RevocationList::parse(der) else {
                continue;
            };

            // The ConfigMaps hold the only copy, so a clock that is past the signer's own expiry,
            // and may be wrong, does not end a CRL.
            let has_ended =
                needed_until(&list, roots).is_some_and(|end| end < now) && now < signer_end;
            // Some peers require even an empty CRL, but an empty version 1 CRL is not worth
            // keeping, because ztunnel rejects it.
            let is_useful = !list.is_empty() || v1_crl_issuer(der).is_none();

            // The start is compared with the signer's expiry, not with `now`, so that a clock that
            // is behind does not drop the CRL.
            let is_needed = is_useful && list.has_started(signer_end) && !has_ended;

            // Only a former issuer's CRL can end. One from a current issuer stays until a newer
            // version replaces it.
            let is_relevant = stored.has_issuer_of(&list) || is_needed;
            if !is_relevant || is_superseded(&list, der, stored) {
                continue;
            }

            // Peers select a CRL by its issuer name. If an earlier key with that name signed it,
            // they would reject certificates from the current key.
            if trust_in(stored.issuers(), std::slice::from_ref(der)).is_ok() {
                kept.push(der.clone());
            }
        }
        kept
    }
}

/// Returns how long workloads need the CRL of a former issuer, or `None` if no end is known.
fn needed_until(list: &RevocationList, roots: &RootList) -> Option<Timestamp> {
    // An entry can name an intermediate, whose leaked key signs new certificates for as long as its
    // chain is valid.
    if !list.is_empty() {
        return roots.issuer_expiry(list).map(Timestamp::from);
    }

    // An empty CRL only serves the workload certificates that were issued under it.
    let longest_ttl = roots.service.longest_ttl.unwrap_or_default();
    Some(list.this_update + longest_ttl.max(TtlPolicy::default().max))
}

/// Reads a ConfigMap of the storage namespace. The inner error is a missing permission. A damaged
/// ConfigMap is noted in `damage`, and returned without data so that it can be replaced.
async fn read_map<S: CaStore>(
    store: &S,
    storage_namespace: &str,
    name: &str,
    damage: &mut Option<StoreError>,
) -> Result<Result<Option<RawConfigMap>, StoreError>, StoreError> {
    let name = ObjectName::new(storage_namespace, name);
    match store.config_map(&name).await {
        Err(error @ StoreError::Forbidden(_)) => Ok(Err(error)),
        Err(error @ StoreError::Malformed { .. }) => {
            *damage = Some(error);
            let mut all = store.config_maps(&name.name).await?.into_iter();
            Ok(Ok(all.find(|map| map.name == name)))
        }
        found => Ok(Ok(found?)),
    }
}

/// Returns whether `stored` has a version of the `published` CRL that is at least as new.
fn is_superseded(published: &RevocationList, der: &[u8], stored: &Authority) -> bool {
    // A version 1 CRL has no key identifier, so its successor can look like another series.
    let issuer = v1_crl_issuer(der);
    let is_successor = |own: &RevocationList| match &issuer {
        Some(issuer) => own.is_of(issuer.as_raw()) && own.this_update >= published.this_update,
        None => own.is_same_series(published) && !published.replaces(own),
    };

    stored
        .revocations()
        .iter()
        .filter_map(|der| RevocationList::parse(der))
        .any(|own| {
            // A delta CRL lists only changes, so it cannot take the place of a complete one.
            let is_as_complete = published.is_delta || !own.is_delta;
            is_successor(&own) && is_as_complete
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
