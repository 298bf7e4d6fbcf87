//! All inputs to the choice of signer, as they were read at one time.

use time::OffsetDateTime;

use super::Actor;
use crate::authority::TtlPolicy;
use crate::bundle::RootBundle;
use crate::candidates::{CaSource, CandidateResult, KeyLocations, RootRenewal};
use crate::choice::{NoSigner, SignerChoice, SignerContext, choose_signer};
use crate::published::PublishedTrust;
use crate::root_list::{PeerOrigin, RootList, RootState, in_secret, stored};
use crate::roots::RootOptions;
use crate::store::{CaStore, RawSecret, StoreError};

/// The root list and key that a running CA has seen, in case the store loses them.
#[derive(Default)]
pub struct LastKnown {
    pub(super) list: Option<RootList>,
    pub(super) key: Option<RawSecret>,
}

pub struct CaState {
    pub actor: Actor,
    pub now: OffsetDateTime,
    /// The process's options, completed with those that the CA service has recorded in the root
    /// list.
    pub options: RootOptions,
    pub published: PublishedTrust,
    /// The stored root list or its substitute, before this process's options are applied.
    pub(super) known_list: RootList,
    pub list: RootList,
    pub(super) locations: KeyLocations,
    pub candidates: Vec<CandidateResult>,
    /// Whether the key of a plugged-in CA may be copied to a Secret.
    pub(super) copies_plugged_in: bool,
}

impl CaState {
    /// Reads the keys and the root list, and adjusts the options for `actor`, which is a command or
    /// a replica of the CA service.
    pub async fn read<S: CaStore>(
        store: &S,
        source: &CaSource,
        options: &RootOptions,
        actor: Actor,
        memory: &LastKnown,
        now: OffsetDateTime,
    ) -> Result<Self, StoreError> {
        // The keys are read first, so that they are never rewritten based on a root list that is
        // older than they are.
        let locations = KeyLocations::read(store, source, options, memory.key.clone()).await?;
        let published = PublishedTrust::read(store, &options.storage_namespace).await?;
        let known_list = newest_root_list(&published, &locations, memory, now);

        let mut options = options.clone();
        // With explicit paths, `--root-cert` names the plugged-in CA's own roots, which are read
        // with its files.
        if let CaSource::Paths(_) = source {
            options.extra_roots = RootBundle::default();
        }

        let mut list = known_list.clone();

        // The service records its options in the list, so that commands can use the same root
        // lifetime. A lifetime that the command itself specifies for the next root takes
        // precedence.
        if actor.is_service() {
            record_service_options(&mut list, &options);
        } else if let Some(lifetime) = options.next.lifetime.or(list.service.root_lifetime) {
            options.lifetime = lifetime;
        }

        // Only the leader renews a root early. Other actors renew one only if it could not sign
        // otherwise.
        let renewal = match actor {
            Actor::Leader => RootRenewal::IfDue,
            Actor::Reader | Actor::Command | Actor::Follower => RootRenewal::IfOutOfDate,
        };
        // An operator-supplied (plugged-in) key is backed up in a Secret. Operators use files to
        // keep a key out of etcd, so such a key is only copied on request, and only the service has
        // that flag.
        let is_in_files = matches!(source, CaSource::Directory(_) | CaSource::Paths(_));
        let copies_plugged_in =
            !is_in_files || (actor.is_service() && options.copies_key_from_files);

        Ok(Self {
            actor,
            now,
            candidates: locations.candidates(&options, renewal, now),
            options,
            published,
            known_list,
            list,
            locations,
            copies_plugged_in,
        })
    }

    /// Chooses the signer under `list`, which is [`Self::list`] or an edited version of it.
    pub fn choose(
        &self,
        list: &RootList,
        proven: OffsetDateTime,
    ) -> Result<SignerChoice<'_>, NoSigner> {
        let context = SignerContext {
            published: &self.published,
            flag_roots: &self.options.extra_roots,
            replaced_root: self.options.replaced_root.as_ref(),
            now: self.now,
            proven,
        };
        choose_signer(list, &self.candidates, &context)
    }

    /// Returns whether this process or the CA's copy has a newer root list than the ConfigMap.
    pub(super) fn has_store_lost_list(&self) -> bool {
        self.known_list.revision() > self.published.list().map_or(0, RootList::revision)
    }

    /// Stores `list` unless the ConfigMap already has it, and returns it with its revision.
    pub async fn store_list<S: CaStore>(
        &self,
        store: &S,
        list: &RootList,
    ) -> Result<RootList, StoreError> {
        let map = self.published.list_map()?;
        if self.published.list() == Some(list) && !self.published.is_list_outdated() {
            return Ok(list.clone());
        }
        stored::write(store, &self.options.storage_namespace, map, list).await
    }
}

/// Returns the newest root list from the ConfigMap, the CA's copy or this process's memory. If
/// there is no current list, it builds one from the published roots.
fn newest_root_list(
    published: &PublishedTrust,
    locations: &KeyLocations,
    memory: &LastKnown,
    now: OffsetDateTime,
) -> RootList {
    if let Some(list) = list_lost_by_store(published, locations, memory) {
        return list;
    }
    if let Some(list) = published.list()
        && !published.is_list_outdated()
    {
        return list.clone();
    }

    // There is no list yet, or an earlier release has published roots since a rollback. A stored
    // list is then only a starting point.
    let outdated = published.list().cloned().unwrap_or_default();

    // If nothing is published, a restored self-signed Secret is all that is known about the mesh. A
    // plugged-in CA takes precedence over it.
    let own = locations.self_signed();
    let roots = match own {
        Some(own) if published.roots().is_empty() && locations.plugged_in().is_none() => &own.roots,
        _ => published.roots(),
    };
    in_secret::import(roots, own, &outdated, now)
}

/// Returns the list from the CA's copy or this process's memory, if the ConfigMap has fallen behind
/// it by being deleted, damaged or restored from a backup.
fn list_lost_by_store(
    published: &PublishedTrust,
    locations: &KeyLocations,
    memory: &LastKnown,
) -> Option<RootList> {
    let copied = locations.copy.list();
    let remembered = copied.iter().chain(&memory.list);
    let newest = remembered.max_by_key(|list| list.revision())?;

    let is_lost = match published.list() {
        Some(stored) => newest.revision() > stored.revision(),
        // A list that was never stored has revision 0, and beats only a store without any roots.
        None => newest.revision() > 0 || published.roots().is_empty(),
    };
    is_lost.then(|| newest.clone())
}

/// Records the CA service's options in `list`, and forgets the roots that `--root-cert` no longer
/// names.
fn record_service_options(list: &mut RootList, options: &RootOptions) {
    list.service.trust_domain = Some(options.trust_domain.clone());
    list.service.root_lifetime = Some(options.lifetime);

    // A rotation always waits at least the default maximum, so only a longer TTL is recorded.
    let longer_ttl = options
        .max_workload_ttl
        .filter(|ttl| *ttl > TtlPolicy::default().max);
    list.service.longest_ttl = list.service.longest_ttl.max(longer_ttl);

    for root in list
        .roots(|state| state == RootState::peer(PeerOrigin::Flag))
        .iter()
    {
        if !options.extra_roots.has_key_of(root) {
            list.forget(root);
        }
    }
}
