//! Watches for single objects that something refers to and that no other watch covers, whether they exist or not. If
//! there are too many, the rest is polled.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::fair_queue::in_turns;
use portcullis_kube::Api;
use portcullis_settings::Settings;
use portcullis_store::objects::Kind;
use tokio::sync::watch::Receiver;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::aggregator::Aggregator;
use super::cache_handle::CacheHandle;
use super::poller::Poller;
use super::references::{MAX_WATCHED, NamedObject, named_by, restricting};
use super::target::{WatchTarget, named_partition};
use super::watch::TargetWatch;
use super::{Requirement, Resource};

/// Delay to combine several changes.
const PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// Limit for polled objects. Further ones are not read, and count as missing.
const MAX_POLLED: usize = 16_384;

/// Watches missing objects until it is dropped.
pub(super) async fn follow(
    api: &Api,
    aggregator: &Rc<Aggregator>,
    mut settings: Receiver<Arc<Settings>>,
    cache_handle: Option<&CacheHandle>,
) {
    let first = aggregator.register();
    let mut named = Named {
        api,
        aggregator,
        cache_handle,
        restricting: BTreeSet::new(),
        watches: HashMap::new(),
        poller: Poller::new(),
    };
    let mut listed = false;
    let mut announced = false;
    loop {
        {
            let settings = settings.borrow_and_update();
            aggregator.set_named_by_settings(named_by(&settings));
            named.restricting = restricting(&settings);
        }
        // Missing Secrets are only known after all TLS Secrets were listed.
        let newly = !listed && aggregator.all_listed_except(first);
        listed |= newly;
        let started = Instant::now();
        named.reconcile(listed).await;
        if newly {
            named.prune_cache().await;
            aggregator.listed(first);
        }
        if aggregator.is_synced() && !std::mem::replace(&mut announced, true) {
            named.poller.synced();
            aggregator.announce().await;
        }
        // With many references, this loop must leave most of the time to others.
        let pause = (announced || !named.poller.is_empty())
            .then(|| PAUSE.max(started.elapsed() * 4).min(MAX_PAUSE));
        let mut changed = pin!(async {
            let alive = tokio::select! {
                () = aggregator.changed() => true,
                changed = settings.changed() => changed.is_ok(),
            };
            if let Some(pause) = pause {
                sleep(pause).await;
            }
            alive
        });
        loop {
            tokio::select! {
                alive = &mut changed => if alive { break } else { return },
                () = named.poller.turn() => {}
            }
        }
    }
}

struct Named<'a> {
    api: &'a Api,
    aggregator: &'a Rc<Aggregator>,
    cache_handle: Option<&'a CacheHandle>,
    restricting: BTreeSet<NamedObject>,
    /// One task for each watched object.
    watches: HashMap<NamedObject, JoinSet<()>>,
    poller: Poller,
}

impl Named<'_> {
    /// Starts and stops watches. Secrets are only watched if `listed`.
    async fn reconcile(&mut self, listed: bool) {
        let mut watched = self.aggregator.missing();
        watched.retain(|(kind, _)| listed || *kind != Kind::Secret);
        let rest = watched.split_off(MAX_WATCHED.min(watched.len()));
        let mut excess = in_turns(rest, |(_, name)| name.namespace.clone());
        let rest: BTreeSet<_> = excess.by_ref().take(MAX_POLLED).collect();
        if let Some((kind, name)) = excess.next() {
            tracing::warn!(
                %kind,
                object = %name,
                others = excess.count(),
                "not read: more than {MAX_POLLED} referenced objects would be polled; remove references to missing objects"
            );
        }
        let watched: BTreeSet<_> = watched.into_iter().collect();
        if !rest.is_empty() && self.poller.is_empty() {
            tracing::warn!(
                rest = rest.len(),
                "too many referenced objects: {MAX_WATCHED} are watched, the others are polled"
            );
        }
        let taken_over = self.aggregator.take_taken_over();
        let stays = |wanted: &BTreeSet<NamedObject>, reference: &NamedObject| {
            wanted.contains(reference) && !taken_over.contains(reference)
        };
        let already_polled = self.poller.references();
        let is_new =
            |known: bool, reference: &NamedObject| !known || taken_over.contains(reference);
        // New watches must start before others stop: otherwise the source could count as synced too early.
        let to_watch = watched
            .iter()
            .filter(|it| is_new(self.watches.contains_key(*it), it));
        let to_watch: Vec<_> = to_watch
            .filter_map(|reference| self.new_watch(reference))
            .collect();
        let to_poll = rest
            .iter()
            .filter(|it| is_new(already_polled.contains(*it), it));
        let to_poll: Vec<_> = to_poll
            .filter_map(|reference| self.new_watch(reference))
            .collect();
        let stale = self
            .watches
            .keys()
            .filter(|reference| !stays(&watched, reference))
            .cloned();
        let mut ended: HashSet<_> = stale.collect();
        for reference in &ended {
            if let Some(mut task) = self.watches.remove(reference) {
                // Ensures that a pending batch is sent before those below, or never.
                task.shutdown().await;
            }
        }
        ended.extend(
            self.poller
                .retain(|reference| stays(&rest, reference))
                .await,
        );
        for reference in ended {
            if taken_over.contains(&reference)
                || !(watched.contains(&reference) || rest.contains(&reference))
            {
                self.end(&reference).await;
            }
        }
        for (reference, mut watch) in to_watch {
            watch.feed.assume(self.aggregator.is_found(&reference));
            let mut task = JoinSet::new();
            task.spawn_local(watch.run());
            self.watches.insert(reference, task);
        }
        for (reference, mut watch) in to_poll {
            watch.feed.assume(self.aggregator.is_found(&reference));
            watch.feed.set_polled();
            self.poller.add(reference, watch);
        }
    }

    fn new_watch(&self, reference: &NamedObject) -> Option<(NamedObject, TargetWatch)> {
        let mut target = WatchTarget::one(Resource::of(reference.0)?, &reference.1);
        if self.restricting.contains(reference) {
            target.requirement = Requirement::Required;
        }
        Some((
            reference.clone(),
            TargetWatch::new(
                self.api.clone(),
                target,
                self.aggregator.clone(),
                self.cache_handle,
            ),
        ))
    }

    /// Deletes cached objects that nothing refers to any more.
    async fn prune_cache(&self) {
        let Some(cache_handle) = self.cache_handle else {
            return;
        };
        let named = self.aggregator.missing();
        for resource in [Kind::Secret, Kind::ConfigMap]
            .into_iter()
            .filter_map(Resource::of)
        {
            let names = named.iter().filter(|(kind, _)| *kind == resource.kind);
            let names = names.map(|(_, name)| name.clone()).collect();
            cache_handle.of(named_partition(resource)).only(names).await;
        }
    }

    /// Reports an object that nothing refers to any more, or that another watch covers now.
    async fn end(&self, reference: &NamedObject) {
        let Some(resource) = Resource::of(reference.0) else {
            return;
        };
        if let Some(cache_handle) = self.cache_handle {
            cache_handle
                .of(named_partition(resource))
                .objects(vec![(reference.1.clone(), None)])
                .await;
        }
        self.aggregator
            .send_end(reference, WatchTarget::one(resource, &reference.1).name)
            .await;
    }
}
