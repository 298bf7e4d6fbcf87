//! The status writer for all object kinds. It compares the observed status with the desired one,
//! writes the difference and waits until the watch delivers the result.
//!
//! Each write carries the `resourceVersion` that was compared, so it never overwrites an unobserved
//! change. After a conflict, the object is compared again when its new version arrives. Several
//! controllers can therefore share a list.
//!
//! A pass compares only the objects that have changed, were reassessed, or were outdated in the
//! last pass. So its cost does not grow with the cluster.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use kube::api::{Patch, PatchParams};
use kube::{Client, Error};
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_base::fair_queue::one_pass;
use portcullis_kube::ObjectStatus;
use portcullis_store::objects::{Kind, ObjectName};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::api::{MANAGER, REQUEST_TIMEOUT, api_resource, objects};
use super::rights::{MissingPermissions, general_warning, pause};

/// Limit for concurrent requests.
const CONCURRENT: usize = 8;
/// The most writes per namespace and kind in one pass, because changes in other namespaces wait for
/// the end of the pass.
pub(super) const WRITES_PER_PASS: usize = 128;
/// A write is repeated if its result is not observed within this time.
const RETRY: Duration = Duration::from_secs(30);
/// The attempt count is reset after this time without an attempt.
const FORGET: Duration = Duration::from_secs(600);
/// The time between two searches for attempts that can be forgotten.
const CLEANUP: Duration = Duration::from_secs(60);
/// Number of consecutive attempts that indicates a competing controller.
const CONTESTED: u32 = 4;

/// The gateway's part of the status of one object kind.
pub(super) trait ManagedStatus: Clone + PartialEq + Hash + 'static {
    /// Whether to take over fields that another field manager owns. An Ingress or a Gateway has one
    /// controller, so other managers' fields are outdated. A route's parents are an atomic list,
    /// whose last writer owns all entries.
    const FORCE: bool = true;
    /// The reason for the diagnostic about a missing permission.
    const FORBIDDEN: Reason = Reason::StatusForbidden;
    /// Description for diagnostics, such as "the status of Ingresses".
    const WHAT: &'static str;

    /// Parses `status` as the API server returns it; null for an object without status.
    fn read(status: &Value) -> Self;

    /// Returns the fields that this field manager applies, or null if it has none.
    fn to_apply(&self, before: &Self) -> Value;
}

/// Observed state of an object.
#[derive(PartialEq)]
pub(super) struct StatusRecord<S> {
    kind: Kind,
    pub name: ObjectName,
    pub uid: Arc<str>,
    pub api_version: &'static str,
    /// `metadata.resourceVersion`.
    version: Box<str>,
    /// `metadata.generation`: counts the versions of the spec.
    pub generation: i64,
    pub status: S,
}

impl<S: ManagedStatus> From<ObjectStatus> for StatusRecord<S> {
    fn from(seen: ObjectStatus) -> Self {
        let ObjectStatus {
            kind,
            name,
            uid,
            api_version,
            version,
            generation,
            status,
        } = seen;
        let status = S::read(&serde_json::from_str(&status).unwrap_or_default());
        Self {
            kind,
            name,
            uid,
            api_version,
            version,
            generation,
            status,
        }
    }
}

/// All objects of one kind. Copies share structure.
pub(super) type Records<S> = OrdMap<ObjectName, Arc<StatusRecord<S>>>;

/// Returns the keys that were added, removed or given another value. It skips the parts that the
/// maps share.
pub(super) fn changed_keys<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    before.diff(after).map(|difference| match difference {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) => key,
        DiffItem::Update { new: (key, _), .. } => key,
    })
}

/// Writes the status of one kind of object, and tracks the outcomes.
pub(super) struct StatusWriter<S> {
    /// The records of the last pass.
    known: Records<S>,
    /// The objects that the next pass compares even if their records are unchanged.
    unsettled: BTreeSet<ObjectName>,
    /// After a new leader's first passes, this can have an entry for each object.
    attempts: HashMap<ObjectName, WriteAttempt>,
    /// The objects in `attempts` that have had [`CONTESTED`] attempts in a row.
    repeated: BTreeSet<ObjectName>,
    next_cleanup: Instant,
    missing: MissingPermissions,
}

/// The last write for an object. It stores only a hash of the status, because a new leader may
/// write the status of every object.
struct WriteAttempt {
    kind: Kind,
    uid: Arc<str>,
    /// The `resourceVersion` before the write.
    version: Box<str>,
    /// Hash of the desired status.
    wanted: u64,
    outcome: WriteOutcome,
    at: Instant,
    /// Number of consecutive attempts.
    count: u32,
}

impl WriteAttempt {
    fn is_recent_success(&self, now: Instant) -> bool {
        self.outcome == WriteOutcome::Written && now < self.at + FORGET
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Written,
    /// The object has changed or is deleted, or another field manager owns the fields.
    Conflict,
    /// The gateway lacks the permission (403).
    Forbidden(String),
    /// The status is invalid for the schema of the object (422).
    Refused(String),
    Failed,
}

impl WriteOutcome {
    /// Returns whether another attempt with the same status must wait for an observed change.
    fn is_final(&self) -> bool {
        matches!(self, Self::Written | Self::Conflict)
    }
}

impl<S> Default for StatusWriter<S> {
    fn default() -> Self {
        Self {
            known: Records::new(),
            unsettled: BTreeSet::new(),
            attempts: HashMap::new(),
            repeated: BTreeSet::new(),
            next_cleanup: Instant::now(),
            missing: MissingPermissions::default(),
        }
    }
}

impl<S: ManagedStatus> StatusWriter<S> {
    /// Makes the next pass compare an object, because its desired status may have changed.
    pub fn reassess(&mut self, name: &ObjectName) {
        self.unsettled.insert(name.clone());
    }

    /// Makes the next pass compare all objects.
    pub fn reassess_all(&mut self) {
        self.unsettled.extend(self.known.keys().cloned());
    }

    /// Writes each status that differs from `wanted` while `leader` is true. `wanted` returns
    /// `None` to skip an object. Returns whether another pass must follow.
    ///
    /// Before `wanted` gives another result for the same record, call [`Self::reassess`].
    pub async fn write<'w>(
        &mut self,
        client: &Client,
        records: &Records<S>,
        wanted: impl Fn(&StatusRecord<S>) -> Option<Cow<'w, S>>,
        leader: &watch::Receiver<bool>,
    ) -> bool {
        let mut names = mem::take(&mut self.unsettled);
        names.extend(changed_keys(&self.known, records).cloned());
        self.known = records.clone();

        let now = Instant::now();
        let mut due = Vec::new();
        for name in names {
            let record = records.get(&name);
            let status = record.and_then(|record| wanted(record));
            let (Some(record), Some(status)) = (record, status) else {
                // The object is deleted or not served, so its earlier writes can be forgotten.
                self.attempts.remove(&name);
                continue;
            };
            if *status == record.status {
                self.forget_failure(&name);
                continue;
            }

            if self.is_due(record, &status, now) {
                due.push(record);
            }
            self.unsettled.insert(name);
        }
        self.forget_old_successes(now);

        let namespaces = self.unsettled.iter().map(|name| name.namespace.clone());
        self.missing.retain_namespaces(&namespaces.collect());

        let (due, has_more) =
            one_pass(due, WRITES_PER_PASS, |record| record.name.namespace.clone());
        let was_forbidden = self.write_concurrently(client, due, &wanted, leader).await;

        // An immediate further pass would probably be forbidden too.
        has_more && !was_forbidden
    }

    /// Drops the backoff of an object that needs no write any more.
    fn forget_failure(&mut self, name: &ObjectName) {
        let last = self.attempts.get(name);
        if last.is_some_and(|last| last.outcome != WriteOutcome::Written) {
            self.attempts.remove(name);
        }
    }

    /// A successful write is remembered for a while, to notice a controller that undoes it.
    fn forget_old_successes(&mut self, now: Instant) {
        if now < self.next_cleanup {
            return;
        }
        self.next_cleanup = now + CLEANUP;

        self.attempts.retain(|name, attempt| {
            attempt.is_recent_success(now) || self.unsettled.contains(name)
        });
        self.repeated
            .retain(|name| self.attempts.contains_key(name));
    }

    /// Writes the statuses and records the outcomes. Returns whether a write was forbidden.
    async fn write_concurrently<'w>(
        &mut self,
        client: &Client,
        due: Vec<&Arc<StatusRecord<S>>>,
        wanted: &impl Fn(&StatusRecord<S>) -> Option<Cow<'w, S>>,
        leader: &watch::Receiver<bool>,
    ) -> bool {
        // After a 403, further writes would probably fail too. Other namespaces follow in the next
        // pass.
        let forbidden = &Cell::new(false);
        let writes = futures_util::stream::iter(due).map(|record| async move {
            if forbidden.get() || !*leader.borrow() {
                return None;
            }

            // The status is built again here, so that only in-flight requests hold one in memory.
            let wanted = wanted(record)?;
            let outcome = apply(client, record, &*wanted, Some(&record.version)).await;
            if matches!(outcome, WriteOutcome::Forbidden(_)) {
                forbidden.set(true);
            }
            Some((record, hash_value(&*wanted), outcome))
        });
        let outcomes: Vec<_> = writes.buffer_unordered(CONCURRENT).collect().await;

        let now = Instant::now();
        for (record, wanted_hash, outcome) in outcomes.into_iter().flatten() {
            self.record_outcome(record, wanted_hash, outcome, now);
        }
        forbidden.get()
    }

    /// Returns whether the last write for an object succeeded after `since`.
    pub fn has_written(&self, name: &ObjectName, since: Instant) -> bool {
        self.attempts
            .get(name)
            .is_some_and(|last| last.outcome == WriteOutcome::Written && last.at > since)
    }

    /// Returns whether an outdated status may be written now, given the last attempt.
    fn is_due(&self, record: &StatusRecord<S>, wanted: &S, now: Instant) -> bool {
        if self.missing.is_paused(&record.name.namespace, now) {
            return false;
        }

        // A re-created object has the same name, but must not inherit the old one's backoff.
        let last = self
            .attempts
            .get(&record.name)
            .filter(|last| last.uid == record.uid);
        let Some(last) = last else { return true };

        // The backoff is for repeating the same status, so a new status waits only after an error.
        if last.outcome.is_final() && last.wanted != hash_value(wanted) {
            return true;
        }

        let has_new_version = last.version != record.version;
        let wait = match last.outcome {
            // With the same `resourceVersion`, the write would conflict again.
            WriteOutcome::Conflict if !has_new_version => return false,
            // The first conflict is usually a concurrent change of the object.
            WriteOutcome::Conflict if last.count == 1 => return true,
            // The watch has not delivered the last write yet, so the status only looks outdated.
            WriteOutcome::Written if !has_new_version => RETRY.max(pause(last.count)),
            _ => pause(last.count),
        };
        now >= last.at + wait
    }

    /// Records a write to the object `before`, from which `is_due` derives the backoff.
    fn record_outcome(
        &mut self,
        before: &StatusRecord<S>,
        wanted_hash: u64,
        outcome: WriteOutcome,
        now: Instant,
    ) {
        // A missing permission pauses the whole namespace instead.
        let name = &before.name;
        if let WriteOutcome::Forbidden(message) = outcome {
            self.missing.record_forbidden(&name.namespace, message, now);
            return;
        }
        self.missing.record_permitted(&name.namespace);

        // The backoff grows after an error, and when the same status must be written again, as when
        // another controller undoes it. A final outcome is a success or a version conflict, after
        // which a different status starts over. An attempt older than `FORGET` no longer counts.
        let last = self
            .attempts
            .get(name)
            .filter(|last| now < last.at + FORGET);
        let again = last.filter(|last| !last.outcome.is_final() || last.wanted == wanted_hash);
        let count = again.map_or(1, |last| last.count.saturating_add(1));
        if count >= CONTESTED {
            self.repeated.insert(name.clone());
        }

        let attempt = WriteAttempt {
            kind: before.kind,
            uid: before.uid.clone(),
            version: before.version.clone(),
            wanted: wanted_hash,
            outcome,
            at: now,
            count,
        };
        self.attempts.insert(name.clone(), attempt);
    }

    /// Returns one diagnostic for each cause of an outdated status.
    pub fn diagnostics(&self) -> Vec<Diagnostic> {
        let missing = self.missing.diagnostic(S::FORBIDDEN, S::WHAT);
        let mut diagnostics: Vec<_> = missing.into_iter().collect();

        // Having to write the same status successfully again and again means that another
        // controller undoes it.
        let now = Instant::now();
        let contested = self
            .attempts_for(&self.repeated)
            .find(|(_, attempt)| attempt.count >= CONTESTED && attempt.is_recent_success(now));
        if let Some((name, _)) = contested {
            let message = format!(
                "Another controller overwrites {}, such as {name}. Check that only one controller \
                 serves the class.",
                S::WHAT
            );
            diagnostics.push(general_warning(Reason::StatusContested, message));
        }

        let refused = self
            .attempts_for(&self.unsettled)
            .find(|(_, attempt)| matches!(attempt.outcome, WriteOutcome::Refused(_)));
        if let Some((name, attempt)) = refused
            && let WriteOutcome::Refused(message) = &attempt.outcome
        {
            let kind = attempt.kind;
            let message = format!("The API server rejects the status of {kind} {name}: {message}.");
            diagnostics.push(general_warning(Reason::StatusRefused, message));
        }
        diagnostics
    }

    /// Returns the attempts in the order of `names`, so that each pass picks the same example.
    fn attempts_for<'a>(
        &'a self,
        names: &'a BTreeSet<ObjectName>,
    ) -> impl Iterator<Item = (&'a ObjectName, &'a WriteAttempt)> {
        names
            .iter()
            .filter_map(|name| self.attempts.get_key_value(name))
    }
}

pub(super) fn hash_value(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Applies `wanted` to the status of an object, with `version` as a precondition.
async fn apply<S: ManagedStatus>(
    client: &Client,
    record: &StatusRecord<S>,
    wanted: &S,
    version: Option<&str>,
) -> WriteOutcome {
    let status = wanted.to_apply(&record.status);
    let written = patch(
        client,
        record.kind,
        record.api_version,
        &record.name,
        version,
        status,
        S::FORCE,
    );

    match written.await {
        // Fields that remain after they were omitted belong to another field manager.
        Ok(written) if S::read(&written["status"]) != *wanted => WriteOutcome::Conflict,
        Ok(_) => WriteOutcome::Written,
        Err(outcome) => outcome,
    }
}

/// Writes a status by server-side apply, and returns the object after the write. With a `version`,
/// it fails if the object has changed. With `force`, it takes over the fields of other managers.
///
/// It is not generic, so that it is compiled only once.
async fn patch(
    client: &Client,
    kind: Kind,
    api_version: &str,
    name: &ObjectName,
    version: Option<&str>,
    status: Value,
    force: bool,
) -> Result<Value, WriteOutcome> {
    let objects = objects(client, &api_resource(kind, api_version), &name.namespace);
    let mut document =
        json!({ "apiVersion": api_version, "kind": kind, "metadata": { "name": *name.name } });
    if !kind.is_cluster_scoped() {
        document["metadata"]["namespace"] = (*name.namespace).into();
    }
    if let Some(version) = version {
        document["metadata"]["resourceVersion"] = version.into();
    }
    // Applying a document without a status removes the fields that the gateway owns.
    if !status.is_null() {
        document["status"] = status;
    }

    let params = PatchParams {
        force,
        ..PatchParams::apply(MANAGER)
    };
    let patch = Patch::Apply(document);
    match timeout(
        REQUEST_TIMEOUT,
        objects.patch_status(&name.name, &params, &patch),
    )
    .await
    {
        Ok(Ok(written)) => Ok(written.data),
        Ok(Err(error)) => Err(log_failure(kind, name, error)),
        Err(_) => {
            tracing::warn!(%kind, object = %name, "status not written: the API server did not answer in time");
            Err(WriteOutcome::Failed)
        }
    }
}

/// Logs a write error, and returns what it means for the next attempt.
fn log_failure(kind: Kind, name: &ObjectName, error: Error) -> WriteOutcome {
    let Error::Api(status) = error else {
        tracing::warn!(%kind, object = %name, %error, "status not written");
        return WriteOutcome::Failed;
    };

    match status.code {
        // The object was deleted or changed in the meantime, which is normal.
        404 | 409 => {
            tracing::info!(%kind, object = %name, error = status.message, "status left as it is");
            WriteOutcome::Conflict
        }
        403 | 422 => {
            tracing::warn!(%kind, object = %name, error = status.message, "status refused");
            match status.code {
                403 => WriteOutcome::Forbidden(status.message),
                _ => WriteOutcome::Refused(status.message),
            }
        }
        _ => {
            tracing::warn!(%kind, object = %name, error = status.message, "status not written");
            WriteOutcome::Failed
        }
    }
}

/// Applies `wanted` to all `records` that have a different status, regardless of their version.
/// Returns the number of successful writes.
pub(super) async fn overwrite<S: ManagedStatus>(
    client: &Client,
    records: impl Iterator<Item = &Arc<StatusRecord<S>>>,
    wanted: &S,
) -> usize {
    let others = records.filter(|record| record.status != *wanted);
    let writes =
        futures_util::stream::iter(others).map(|record| apply(client, record, wanted, None));
    let outcomes: Vec<_> = writes.buffer_unordered(CONCURRENT).collect().await;
    outcomes
        .iter()
        .filter(|outcome| **outcome == WriteOutcome::Written)
        .count()
}

#[cfg(test)]
pub(super) mod tests;
