//! Everything that the choice of the signer depends on, as it was read at one time.

use time::OffsetDateTime;

use super::Actor;
use crate::authority::TtlPolicy;
use crate::bundle::RootBundle;
use crate::choice::{Choice, Circumstances, NoSigner, choose_signer};
use crate::offers::{CaSource, KeyPlaces, Offer, Renewal};
use crate::published::Published;
use crate::root_list::{PeerOrigin, RootList, RootState, earlier_releases, stored};
use crate::roots::RootOptions;
use crate::store::{CaStore, RawSecret, StoreError};

/// What a running CA has seen, for the case that the store loses it.
#[derive(Default)]
pub struct Memory {
    pub(super) list: Option<RootList>,
    pub(super) key: Option<RawSecret>,
}

pub struct CaState {
    pub actor: Actor,
    pub now: OffsetDateTime,
    /// The options of the process, completed by those that the service has noted in the list.
    pub options: RootOptions,
    pub published: Published,
    /// The list that is stored or takes its place, without the options of this process.
    pub(super) known_list: RootList,
    pub list: RootList,
    pub(super) places: KeyPlaces,
    pub offers: Vec<Offer>,
    /// Whether the key of a plugged-in CA may be copied to a Secret.
    pub(super) copies_plugged_in: bool,
}

impl CaState {
    pub async fn read<S: CaStore>(
        store: &S,
        source: &CaSource,
        options: &RootOptions,
        actor: Actor,
        memory: &Memory,
        now: OffsetDateTime,
    ) -> Result<Self, StoreError> {
        // The keys come first, so that they are never rewritten by a list that is older than them.
        let places = KeyPlaces::read(store, source, options, memory.key.clone()).await?;
        let published = Published::read(store, &options.storage_namespace).await?;
        let known_list = current_list(&published, &places, memory, now);

        let mut options = options.clone();
        // There `--root-cert` names the roots of the plugged-in CA, which are read with its files.
        if let CaSource::Paths(_) = source {
            options.extra_roots = RootBundle::default();
        }

        let mut list = known_list.clone();
        if actor.is_service() {
            note_options_of_service(&mut list, &options);
        } else if let Some(lifetime) = options.next.lifetime.or(list.service.root_lifetime) {
            options.lifetime = lifetime;
        }

        let renewal = match actor {
            Actor::Leader => Renewal::IfDue,
            Actor::Reader | Actor::Command | Actor::Follower => Renewal::IfOutOfDate,
        };
        // Only the service knows whether a key from files may leave them.
        let is_in_files = matches!(source, CaSource::Directory(_) | CaSource::Paths(_));
        let copies_plugged_in =
            !is_in_files || (actor.is_service() && options.copies_key_from_files);

        Ok(Self {
            actor,
            now,
            offers: places.offers(&options, renewal, now),
            options,
            published,
            known_list,
            list,
            places,
            copies_plugged_in,
        })
    }

    /// The signer under `list`, which is [`Self::list`] or a changed one.
    pub fn choose(&self, list: &RootList, proven: OffsetDateTime) -> Result<Choice<'_>, NoSigner> {
        let circumstances = Circumstances {
            published: &self.published,
            flag_roots: &self.options.extra_roots,
            replaced_root: self.options.replaced_root.as_ref(),
            now: self.now,
            proven,
        };
        choose_signer(list, &self.offers, &circumstances)
    }

    /// Whether this process or the copy has a newer list than the ConfigMap.
    pub(super) fn has_store_lost_list(&self) -> bool {
        self.known_list.revision() > self.published.list().map_or(0, RootList::revision)
    }

    /// Stores `list`, unless the ConfigMap has it. Returns it with its revision.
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

/// The newest list that the ConfigMap, the copy or this process has. Without one, it is built from what is
/// published.
fn current_list(
    published: &Published,
    places: &KeyPlaces,
    memory: &Memory,
    now: OffsetDateTime,
) -> RootList {
    let in_store = published.list();

    // A lower revision means that the ConfigMap was deleted, damaged or restored from a backup.
    let copied = places.copy.list();
    let remembered = copied.iter().chain(&memory.list);
    if let Some(remembered) = remembered.max_by_key(|list| list.revision()) {
        let stored_revision = in_store.map_or(0, RootList::revision);
        let has_nothing_to_go_by = in_store.is_none() && published.roots().is_empty();
        if remembered.revision() > stored_revision || has_nothing_to_go_by {
            return remembered.clone();
        }
    }

    let outdated = match in_store {
        Some(list) if !published.is_list_outdated() => return list.clone(),
        list => list.cloned().unwrap_or_default(),
    };

    // A backup in an empty store is all that is known of a mesh. A plugged-in CA comes before it.
    let own = places.self_signed();
    let roots = match own {
        Some(own) if published.roots().is_empty() && places.plugged_in().is_none() => &own.roots,
        _ => published.roots(),
    };
    earlier_releases::import(roots, own, &outdated, now)
}

fn note_options_of_service(list: &mut RootList, options: &RootOptions) {
    list.service.trust_domain = Some(options.trust_domain.clone());
    list.service.root_lifetime = Some(options.lifetime);

    // A rotation waits for the default maximum in any case.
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
