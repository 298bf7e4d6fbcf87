//! The fallbacks of all replicas, stored in Secrets in the gateway's namespace.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use portcullis_base::clock::now;
use portcullis_base::pem;
use portcullis_base::text::SecretText;
use portcullis_certs::keys::{CaCertificate, KeyPair};
use portcullis_certs::map::CertificateBinding;
use portcullis_compile::tls::certificates::rank;
use portcullis_compile::tls::holds::{HeldCertificates, HoldSlot};
use portcullis_kube::{Api, SecretDocument};
use portcullis_settings::Settings;
use portcullis_store::objects::{FALLBACKS_TYPE, ObjectName};
use portcullis_store::{Event, Store};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::FallbackPersistence;
use super::document::{FallbackEntries, FallbackEntry, MOUNTED_SHARD, SHARDS};
use super::entries;
use super::shard::{FallbackShard, ShardState};
use crate::app::certificates::gate_state::GateState;
use crate::app::certificates::predecessors;
use crate::app::config::ConfigState;
use crate::app::handover::successor_state::SuccessorState;
use crate::app::wall_clock::WallClock;

/// The control loop's handle to the tasks that watch the Secrets.
pub(super) struct ClusterStorage {
    shards: Vec<ShardHandle>,
    changed: Rc<Notify>,
    /// The stored entries that this replica has served or considered. An entry is offered to the
    /// gate only when it appears, so that it cannot prolong a hold which has ended here.
    seen: BTreeSet<FallbackEntry>,
    /// While this is set, the tasks remove nothing, because they cannot tell which holds have
    /// ended.
    is_clock_wrong: Rc<Cell<bool>>,
    /// Dropping it stops the tasks.
    _tasks: JoinSet<()>,
}

struct ShardHandle {
    wanted: watch::Sender<Option<FallbackEntries>>,
    state: watch::Receiver<ShardState>,
}

impl ClusterStorage {
    /// Starts one task per Secret to read it. Nothing is written before [`Self::store`].
    pub fn start(api: &Api, namespace: &str, settings: &Settings) -> Self {
        let changed = Rc::new(Notify::new());
        let is_clock_wrong = Rc::new(Cell::new(false));
        let mut tasks = JoinSet::new();
        let mut shards = Vec::new();

        for number in 0..SHARDS {
            let name = format!("{}-fallbacks-{number:02}", settings.installation_name());
            let secret = SecretDocument {
                api: api.clone(),
                name: ObjectName::new(namespace, name),
                secret_type: FALLBACKS_TYPE,
                key: "fallbacks.json",
            };
            let wanted = watch::Sender::new(None);
            let (sender, state) = watch::channel(ShardState::default());
            let shard = FallbackShard::new(
                secret,
                wanted.subscribe(),
                sender,
                changed.clone(),
                is_clock_wrong.clone(),
            );
            tasks.spawn_local(shard.run());
            shards.push(ShardHandle { wanted, state });
        }

        Self {
            shards,
            changed,
            seen: BTreeSet::new(),
            is_clock_wrong,
            _tasks: tasks,
        }
    }

    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns whether the first snapshot no longer has to wait for the Secrets.
    pub fn is_settled(&self) -> bool {
        self.shards
            .iter()
            .all(|shard| shard.state.borrow().is_settled)
    }

    /// Returns why a Secret is still unread, unless waiting would not help.
    pub fn unread(&self) -> Option<String> {
        for shard in &self.shards {
            let state = shard.state.borrow();
            match &state.error {
                _ if state.was_read => {}
                None => return Some("the API server has not responded".into()),
                Some(error) if state.is_error_temporary => return Some(error.clone()),
                Some(_) => {}
            }
        }
        None
    }

    /// Returns the Secrets that the stored holds came from.
    pub fn held_secrets(&self) -> BTreeSet<ObjectName> {
        let mut names = BTreeSet::new();
        for shard in &self.shards {
            for entry in shard.state.borrow().stored.keys() {
                if let FallbackEntry::Held(held) = entry {
                    let (namespace, name) = &held.secret;
                    names.insert(ObjectName::of_stored(namespace, name));
                }
            }
        }
        names
    }

    /// Returns the state of the Secret that lists the mounted files of all replicas, including
    /// those that have exited.
    pub fn mounted(&self) -> watch::Ref<'_, ShardState> {
        self.shards[MOUNTED_SHARD].state.borrow()
    }

    /// Makes the Secrets contain the holds and intermediates of `gate`, and the `facts`, which are
    /// entries without PEM text. A hold is a previous certificate that is served instead of a
    /// flawed renewal.
    pub fn store(&mut self, gate: &GateState, store: &Store, facts: Vec<FallbackEntry>) {
        let mut all = vec![FallbackEntries::new(); SHARDS];
        let mut add = |entry: FallbackEntry, encode: &dyn Fn() -> String| {
            // Most entries can reuse their PEM text from the last call.
            let wanted = self.shards[entry.shard()].wanted.borrow();
            let known = wanted.as_ref().and_then(|wanted| wanted.get(&entry));
            let pem = known
                .cloned()
                .unwrap_or_else(|| Arc::new(SecretText::from(encode())));
            all[entry.shard()].insert(entry, pem);
        };

        for (slot, binding) in gate.holds().iter() {
            // There is no entry for a certificate that is not held, or whose Secret was deleted:
            // that withdraws the key.
            if let Some(entry) = entries::from_hold(store, slot, binding) {
                add(entry, &|| binding.certificate.pair.to_pem());
            }
        }
        for old in &gate.predecessors {
            if let Some(entry) = entries::from_predecessor(old) {
                add(entry, &|| old.certificate.pair.to_pem());
            }
        }
        for (namespace, certificate) in gate.intermediates() {
            let entry = entries::from_intermediate(namespace, certificate.fingerprint);
            add(entry, &|| pem::encode("CERTIFICATE", &certificate.der));
        }
        for entry in facts {
            add(entry, &String::new);
        }

        // An entry's key includes the digest of its content, so comparing keys is enough. Only
        // changed Secrets wake their task.
        for (shard, entries) in self.shards.iter().zip(all) {
            let before = shard.wanted.borrow();
            let is_same = before
                .as_ref()
                .is_some_and(|before| before.keys().eq(entries.keys()));
            drop(before);
            if !is_same {
                shard.wanted.send_replace(Some(entries));
            }
        }
    }

    /// Returns whether a new replica would find `entry`.
    pub fn persistence(&self, entry: &FallbackEntry) -> FallbackPersistence {
        let state = self.shards[entry.shard()].state.borrow();
        if state.stored.contains_key(entry) {
            FallbackPersistence::Kept
        } else if state.over_budget.binary_search(entry).is_ok() {
            FallbackPersistence::Failed(
                "its namespace has used up its share of the Secrets for fallbacks".into(),
            )
        } else if let Some(error) = &state.error {
            FallbackPersistence::Failed(error.clone())
        } else {
            FallbackPersistence::Pending
        }
    }

    /// Returns the error that prevents removing a stored key that this replica no longer serves.
    pub fn failed_removal(&self) -> Option<String> {
        for shard in &self.shards {
            let state = shard.state.borrow();
            let wanted = shard.wanted.borrow();
            let is_unused_key = |entry: &FallbackEntry| {
                matches!(entry, FallbackEntry::Held(_))
                    && wanted
                        .as_ref()
                        .is_some_and(|wanted| !wanted.contains_key(entry))
            };
            if state.error.is_some() && state.stored.keys().any(is_unused_key) {
                return state.error.clone();
            }
        }
        None
    }

    /// Offers the entries that other replicas have newly stored to the next compile, where the
    /// renewal gate decides whether to serve them. A `Held` entry is a previous certificate that a
    /// replica serves instead of a flawed renewal. Returns the revocations that those replicas know
    /// about.
    pub fn adopt(&mut self, state: &SuccessorState, config: &mut ConfigState) -> Vec<Event> {
        self.follow_clock(&config.clock);

        let mut revocations = Vec::new();
        let mut pairs = BTreeMap::new();
        let mut offers = HeldCertificates::default();
        for (entry, pem) in self.take_new_entries() {
            match entry {
                FallbackEntry::Intermediate { namespace, .. } => {
                    let certificates = CaCertificate::all_of(pem.as_bytes());
                    config.apply(Event::Intermediates(namespace.into(), certificates));
                }
                FallbackEntry::Held(held) => {
                    // The hosts of one certificate share its key.
                    let pair = pairs.entry(held.content.clone()).or_insert_with(|| {
                        KeyPair::parse(pem.as_bytes(), pem.as_bytes()).map(Arc::new)
                    });
                    // The store forgets the revocation of a certificate that is no longer served,
                    // so `state` is checked instead. There is no binding if the Secret was deleted
                    // or re-created since, which withdraws the key.
                    if let Ok(pair) = pair
                        && !state.is_revoked(&pair.fingerprint)
                        && let Some((slot, binding)) =
                            entries::to_binding(&config.store, &held, pair.clone())
                    {
                        offers.push(slot, binding);
                    }
                }
                FallbackEntry::Predecessor { record, .. } => {
                    let old = record.with_key(&pem);
                    if let Some(old) =
                        old.filter(|it| !state.is_revoked(&it.certificate.pair.fingerprint))
                    {
                        predecessors::restore(old, &mut config.compiled, &mut config.store);
                    }
                }
                FallbackEntry::Revoked(revoked) => {
                    revocations.extend(entries::to_event(&config.store, &revoked));
                }
                // Only the readiness check uses these.
                FallbackEntry::Mounted(_)
                | FallbackEntry::Question(_)
                | FallbackEntry::Answer(_) => {}
            }
        }

        // A slot is the host or listener where a certificate is used. The inherited list replaces a
        // slot's previous certificates, so it must include this replica's own.
        for slot in offers.slots() {
            let own = state.gate().holds().get(slot);
            let previous = best_first(slot, own.to_vec(), offers.get(slot).to_vec());
            config.compiled.inherited.set(slot.clone(), previous);
        }
        revocations
    }

    /// Tracks whether the clock is wrong. After a correction, the gate must check all stored
    /// entries again.
    fn follow_clock(&mut self, clock: &WallClock) {
        let is_wrong = clock.problem().is_some();
        let was_wrong = self.is_clock_wrong.replace(is_wrong);
        if was_wrong && !is_wrong {
            self.seen.clear();
            for shard in &mut self.shards {
                shard.state.mark_changed();
            }
        }
    }

    /// Returns the stored entries that this replica has not seen before and does not serve itself.
    fn take_new_entries(&mut self) -> FallbackEntries {
        if !self
            .shards
            .iter()
            .any(|shard| shard.state.has_changed().unwrap_or(false))
        {
            return FallbackEntries::new();
        }

        let mut new = FallbackEntries::new();

        // `seen` is rebuilt, so that an entry that is removed and stored again counts as new.
        let before = std::mem::take(&mut self.seen);
        for shard in &mut self.shards {
            let wanted = shard.wanted.borrow();
            for (entry, pem) in &shard.state.borrow_and_update().stored {
                let is_own = wanted
                    .as_ref()
                    .is_some_and(|wanted| wanted.contains_key(entry));
                if !is_own && !before.contains(entry) {
                    new.insert(entry.clone(), pem.clone());
                }
                self.seen.insert(entry.clone());
            }
        }
        new
    }
}

/// Merges this replica's previous certificates with those from other replicas, in an order that is
/// the same everywhere. They differ if a replica has missed a renewal, or has started with a bad
/// one.
fn best_first(
    slot: &HoldSlot,
    mut own: Vec<CertificateBinding>,
    mut offered: Vec<CertificateBinding>,
) -> Vec<CertificateBinding> {
    // A host has one certificate of each key type. A certificate from another Secret could displace
    // the only one that its Ingress may use.
    if matches!(slot, HoldSlot::Host(_)) && !own.is_empty() {
        offered.retain(|offer| {
            own.iter()
                .any(|own| own.certificate.secret == offer.certificate.secret)
        });
    }
    own.append(&mut offered);

    let now = now();
    let identity = |binding: &CertificateBinding| {
        (
            binding.certificate.pair.digest,
            binding.certificate.secret.clone(),
        )
    };
    own.sort_by_key(|binding| (rank(binding, now), identity(binding)));
    own.dedup_by_key(|binding| identity(binding));
    own
}
