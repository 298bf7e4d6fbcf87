//! Polling of referenced objects that exceed the limit for watches. Namespaces alternate, so that one with many
//! references delays only itself.

use std::collections::{HashSet, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::references::NamedObject;
use super::watch::TargetWatch;
use crate::api_server::{ApiError, Backoff};

/// Minimum duration of a round, and minimum pause between two requests.
const ROUND: (Duration, Duration) = (Duration::from_secs(30), Duration::from_millis(50));

pub(super) struct Poller {
    /// By namespace, the next one first. Queues are never empty.
    waiting: VecDeque<(Arc<str>, VecDeque<Entry>)>,
    /// The current request.
    in_flight: JoinSet<(Entry, Result<(), ApiError>)>,
    current: Option<NamedObject>,
    /// Time of the next request.
    due: Instant,
    backoff: Backoff,
    /// The last request failed, so others would fail too.
    is_unavailable: bool,
}

struct Entry {
    reference: NamedObject,
    watch: TargetWatch,
    /// There was at least one attempt.
    tried: bool,
}

impl Poller {
    pub fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            in_flight: JoinSet::new(),
            current: None,
            due: Instant::now(),
            backoff: Backoff::default(),
            is_unavailable: false,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.current.is_none()
    }

    pub fn references(&self) -> HashSet<NamedObject> {
        let waiting = self.waiting.iter().flat_map(|(_, queue)| queue);
        waiting.map(|entry| &entry.reference).chain(&self.current).cloned().collect()
    }

    /// Polls a new object soon.
    pub fn add(&mut self, reference: NamedObject, watch: TargetWatch) {
        self.put(Entry { reference, watch, tried: false }, true);
    }

    /// Removes objects that are not `wanted`, and returns them.
    pub async fn retain(&mut self, wanted: impl Fn(&NamedObject) -> bool) -> Vec<NamedObject> {
        let mut dropped: Vec<_> = self.current.take_if(|reference| !wanted(reference)).into_iter().collect();
        if !dropped.is_empty() {
            self.in_flight.shutdown().await;
        }
        for (_, queue) in &mut self.waiting {
            queue.retain(|entry| {
                let stays = wanted(&entry.reference);
                if !stays {
                    dropped.push(entry.reference.clone());
                }
                stays
            });
        }
        self.waiting.retain(|(_, queue)| !queue.is_empty());
        dropped
    }

    /// Waits for the next request and its result; forever if there are no objects. Cancel-safe.
    pub async fn turn(&mut self) {
        if self.in_flight.is_empty() {
            if self.waiting.is_empty() {
                pending().await
            }
            if self.first_unread().is_none() {
                sleep_until(self.due).await;
            }
            self.begin();
        }
        if let Some(Ok((entry, result))) = self.in_flight.join_next().await {
            self.current = None;
            self.end(entry, &result);
        }
    }

    /// The first namespace with an object that was never read.
    fn first_unread(&self) -> Option<usize> {
        let unknown = |entry: &Entry| !entry.watch.feed.is_listed() && (!self.is_unavailable || !entry.tried);
        self.waiting.iter().position(|(_, queue)| queue.front().is_some_and(unknown))
    }

    fn begin(&mut self) {
        let first = self.first_unread().unwrap_or_default();
        let Some((namespace, mut queue)) = self.waiting.remove(first) else { return };
        let Some(mut entry) = queue.pop_front() else { return };
        if !queue.is_empty() {
            self.waiting.push_back((namespace, queue));
        }
        self.current = Some(entry.reference.clone());
        let cache_only = self.is_unavailable && !entry.tried;
        self.in_flight.spawn_local(async move {
            let result =
                if cache_only { entry.watch.read_cache().await } else { entry.watch.list_once().await };
            (entry, result)
        });
    }

    fn end(&mut self, mut entry: Entry, result: &Result<(), ApiError>) {
        let others = self.waiting.iter().map(|(_, queue)| queue.len()).sum::<usize>();
        let share = ROUND.0 / u32::try_from(others + 1).unwrap_or(u32::MAX);
        let pause = match result {
            // A missing permission in one namespace does not affect others.
            Ok(()) | Err(ApiError::Refused { code: 403, .. }) => {
                self.is_unavailable = false;
                self.backoff.reset();
                share.max(ROUND.1)
            }
            Err(error) => {
                self.is_unavailable = true;
                self.backoff.next(error).max(ROUND.1)
            }
        };
        self.due = Instant::now() + pause;
        entry.tried = true;
        self.put(entry, false);
    }

    /// Adds an object to the queue of its namespace, at the front if `next`.
    fn put(&mut self, entry: Entry, next: bool) {
        let namespace = entry.reference.1.namespace.clone();
        match self.waiting.iter_mut().find(|(known, _)| *known == namespace) {
            Some((_, queue)) if next => queue.push_front(entry),
            Some((_, queue)) => queue.push_back(entry),
            None => self.waiting.push_back((namespace, VecDeque::from([entry]))),
        }
    }
}
