//! The fallbacks of all replicas, in Secrets of the gateway's namespace.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use portcullis_base::pem;
use portcullis_base::text::SecretText;
use portcullis_certs::keys::{CaCertificate, KeyPair};
use portcullis_certs::map::Binding;
use portcullis_kube::{Api, SecretDocument};
use portcullis_settings::Settings;
use portcullis_store::objects::{FALLBACKS_TYPE, ObjectName};
use portcullis_store::{Event, Store};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::Keeping;
use super::document::{Entries, Entry, SHARDS};
use super::entries;
use super::shard::{Shard, ShardState};
use crate::app::certificates::gate_state::{GateState, Place};
use crate::app::config::Config;

/// The control loop's side of the tasks that follow the Secrets.
pub(super) struct ClusterStorage {
    shards: Vec<ShardHandle>,
    changed: Rc<Notify>,
    /// The stored entries that this replica has served or considered. Each is offered to the gate
    /// only once, so that a hold which has ended here does not start again.
    seen: BTreeSet<Entry>,
    /// Dropping it stops the tasks.
    _tasks: JoinSet<()>,
}

struct ShardHandle {
    wanted: watch::Sender<Option<Entries>>,
    state: watch::Receiver<ShardState>,
}

impl ClusterStorage {
    /// Starts to read the Secrets. Nothing is written before [`Self::store`].
    pub fn start(api: &Api, namespace: &str, settings: &Settings) -> Self {
        let changed = Rc::new(Notify::new());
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
            let shard = Shard::new(secret, wanted.subscribe(), sender, changed.clone());
            tasks.spawn_local(shard.run());
            shards.push(ShardHandle { wanted, state });
        }

        Self {
            shards,
            changed,
            seen: BTreeSet::new(),
            _tasks: tasks,
        }
    }

    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    pub fn is_read(&self) -> bool {
        self.shards
            .iter()
            .all(|shard| shard.state.borrow().is_settled)
    }

    /// Makes the Secrets contain the holds and intermediates of `gate`.
    pub fn store(&mut self, gate: &GateState, store: &Store) {
        let mut all = vec![Entries::new(); SHARDS];
        let mut add = |entry: Entry, encode: &dyn Fn() -> String| {
            // The text of most entries is known from the last call.
            let wanted = self.shards[entry.shard()].wanted.borrow();
            let known = wanted.as_ref().and_then(|wanted| wanted.get(&entry));
            let pem = known
                .cloned()
                .unwrap_or_else(|| Arc::new(SecretText::from(encode())));
            all[entry.shard()].insert(entry, pem);
        };

        for (place, binding) in gate.places() {
            if let Some(entry) = entries::of_hold(store, place, binding) {
                add(entry, &|| binding.certificate.pair.to_pem());
            }
        }
        for (namespace, certificate) in gate.intermediates() {
            let entry = entries::of_intermediate(namespace, certificate.fingerprint);
            add(entry, &|| pem::encode("CERTIFICATE", &certificate.der));
        }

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

    /// Whether a new replica would find `entry`.
    pub fn keeping(&self, entry: &Entry) -> Keeping {
        let state = self.shards[entry.shard()].state.borrow();
        if state.stored.contains_key(entry) {
            Keeping::Kept
        } else if state.over_budget.binary_search(entry).is_ok() {
            Keeping::Failed(
                "its namespace has used up its share of the Secrets for fallbacks".into(),
            )
        } else if let Some(error) = &state.error {
            Keeping::Failed(error.clone())
        } else {
            Keeping::Pending
        }
    }

    /// Offers what other replicas have newly stored to the next compile, whose gate decides.
    pub fn adopt(&mut self, gate: &GateState, config: &mut Config) {
        let mut pairs = BTreeMap::new();
        let mut offers = BTreeMap::<Place, Vec<Binding>>::new();
        for (entry, pem) in self.take_new_entries() {
            match entry {
                Entry::Intermediate { namespace, .. } => {
                    let certificates = CaCertificate::all_of(pem.as_bytes());
                    config.apply(Event::Intermediates(namespace.into(), certificates));
                }
                Entry::Held(held) => {
                    // The hosts of one certificate share its key.
                    let pair = pairs.entry(held.content.clone()).or_insert_with(|| {
                        KeyPair::parse(pem.as_bytes(), pem.as_bytes()).map(Arc::new)
                    });
                    if let Ok(pair) = pair
                        && let Some((place, binding)) =
                            entries::to_binding(&config.store, &held, pair.clone())
                    {
                        offers.entry(place).or_default().push(binding);
                    }
                }
            }
        }
        if offers.is_empty() {
            return;
        }

        let mut own = gate.by_place();
        for (place, offered) in offers {
            // A replica that missed a good renewal holds an older certificate. All take the newest.
            let mut bindings = own.remove(&place).unwrap_or_default();
            bindings.extend(offered);
            bindings.sort_by_key(|binding| {
                let pair = &binding.certificate.pair;
                (Reverse(pair.not_before), pair.digest)
            });
            bindings.dedup_by_key(|binding| binding.certificate.pair.digest);
            place.inherit(&mut config.compiled, bindings);
        }
    }

    /// The stored entries that this replica has neither seen before nor serves itself.
    fn take_new_entries(&mut self) -> Entries {
        if !self
            .shards
            .iter()
            .any(|shard| shard.state.has_changed().unwrap_or(false))
        {
            return Entries::new();
        }

        let mut new = Entries::new();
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
