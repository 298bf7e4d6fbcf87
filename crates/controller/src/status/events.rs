//! Reports diagnostics and new certificates as Kubernetes Events, which `kubectl describe` shows.
//!
//! An Event is only created once a diagnostic has persisted briefly, because the next object in a
//! `kubectl apply` may resolve it. API servers delete Events after an hour, so persistent
//! diagnostics are reported again before that. Names are derived from the content, the period and
//! the object's uid, so that replicas and restarts create no duplicates. Namespaces share the rate
//! limit round-robin.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff;
use kube::api::{Api, ListParams, ObjectMeta, PostParams};
use kube::core::Status;
use kube::{Client, Error};
use portcullis_base::clock::{self, Timestamp};
use portcullis_base::diagnostics::{Diagnostic, DiagnosticSet, ObjectRef, Reason, Severity};
use portcullis_base::fair_queue::in_turns;
use portcullis_store::objects::Kind;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::api::{MANAGER, REQUEST_TIMEOUT, api_resource, objects};
use super::records::hash_value;
use super::rights::MissingPermissions;
use super::rotations::PendingRotations;

/// How long a diagnostic must persist before it is reported.
pub(super) const MIN_AGE: Duration = Duration::from_secs(2);
/// How often the same diagnostic is reported, in seconds.
const PERIOD: u64 = 50 * 60;
/// A rotation gets only one Event in this many seconds, even if the next leader reports it too.
const ROTATION_PERIOD: u64 = 5 * 60;
/// The size of the token bucket that limits the rate of Events. `REFILL` is the time to add a
/// token.
const BURST: u32 = 25;
const REFILL: Duration = Duration::from_secs(2);
/// The API server's limits for the note and the reporting pod's name, in bytes.
const MAX_NOTE_LENGTH: usize = 1024;
const MAX_INSTANCE_LENGTH: usize = 128;
/// How much of an object's name fits into the 253 characters of an Event name, together with a
/// hash.
const MAX_NAME_PREFIX: usize = 200;

pub(super) struct EventWriter {
    /// Name of the reporting pod.
    instance: String,
    observed: DiagnosticSet,
    diagnostics: HashMap<Diagnostic, TrackedDiagnostic>,
    bucket: EventBucket,
    /// The time of the last request for each namespace with pending Events. It must outlive a pass,
    /// which often has only one token.
    last_turns: HashMap<Arc<str>, Instant>,
    missing: MissingPermissions,
    pub rotations: PendingRotations,
}

struct TrackedDiagnostic {
    since: Instant,
    /// The last Event.
    announced: Option<ReportedEvent>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ReportedEvent {
    period: u64,
    /// The object's uid, if known without a request.
    uid: Option<Arc<str>>,
}

/// A diagnostic that has no Event for the current period and the current uid of its object.
struct PendingEvent<'a> {
    namespace: Arc<str>,
    about: &'a ObjectRef,
    diagnostic: &'a Diagnostic,
    tracked: &'a mut TrackedDiagnostic,
    /// The value to store in `tracked` once the Event exists.
    announced: ReportedEvent,
}

impl PendingEvent<'_> {
    fn has_lasted(&self) -> bool {
        self.tracked.since.elapsed() >= min_age(self.diagnostic)
    }

    async fn create(&self, client: &Client, instance: &str) -> EventOutcome {
        let uid = object_uid(client, self.about, self.announced.uid.clone()).await;
        let period = self.announced.period;
        create(
            client,
            event(self.diagnostic, self.about, period, uid, instance),
        )
        .await
    }
}

enum EventOutcome {
    /// The Event exists, or can never be created.
    Done,
    Forbidden(String),
    Failed,
}

impl EventWriter {
    pub fn new(instance: String, rotations: PendingRotations) -> Self {
        Self {
            instance,
            observed: DiagnosticSet::default(),
            diagnostics: HashMap::new(),
            bucket: EventBucket::new(Instant::now()),
            last_turns: HashMap::new(),
            missing: MissingPermissions::default(),
            rotations,
        }
    }

    /// Sets the current diagnostics.
    pub fn observe(&mut self, diagnostics: &DiagnosticSet) {
        let before = std::mem::replace(&mut self.observed, diagnostics.clone());
        let since = Instant::now();
        let (new, resolved) = diagnostics.changes_since(&before);

        for diagnostic in resolved {
            self.diagnostics.remove(diagnostic);
        }
        for diagnostic in new.into_iter().filter(|diagnostic| needs_event(diagnostic)) {
            self.diagnostics.insert(
                diagnostic.clone(),
                TrackedDiagnostic {
                    since,
                    announced: None,
                },
            );
        }
    }

    /// Writes Events for lasting diagnostics while `leader` is true. Returns whether some are left
    /// for later.
    pub async fn write(
        &mut self,
        client: &Client,
        known_uid: impl Fn(&ObjectRef) -> Option<Arc<str>>,
        leader: &watch::Receiver<bool>,
    ) -> bool {
        // Diagnostics come first, so rotations only get the remaining tokens.
        let has_diagnostics = self.write_diagnostics(client, &known_uid, leader).await;
        let has_rotations = self.write_rotations(client, known_uid, leader).await;
        has_diagnostics || has_rotations
    }

    /// Creates Events for diagnostics, as far as the rate limit allows. Returns whether some are
    /// left for a later pass.
    async fn write_diagnostics(
        &mut self,
        client: &Client,
        known_uid: impl Fn(&ObjectRef) -> Option<Arc<str>>,
        leader: &watch::Receiver<bool>,
    ) -> bool {
        let mut pending = pending_events(&mut self.diagnostics, known_uid);
        let namespaces: BTreeSet<_> = pending
            .iter()
            .map(|event| event.namespace.clone())
            .collect();
        self.last_turns
            .retain(|namespace, _| namespaces.contains(namespace));

        // A diagnostic must persist briefly before it gets an Event, so one that is too recent
        // needs another pass soon. One in a namespace that is paused after a 403 does not.
        pending.retain(|event| !self.missing.is_paused(&event.namespace, Instant::now()));
        let permitted = pending.len();
        pending.retain(PendingEvent::has_lasted);
        let mut has_more = pending.len() < permitted;

        // The namespace that has waited longest gets the first token.
        pending.sort_by_cached_key(|event| self.last_turns.get(&event.namespace).copied());
        for event in in_turns(pending, |event| event.namespace.clone()) {
            // An earlier Event in this pass may have been forbidden, which pauses its namespace.
            let namespace = &event.namespace;
            if self.missing.is_paused(namespace, Instant::now()) {
                continue;
            }

            // Only the leader writes, and leadership can end during a pass. `bucket` is the rate
            // limit.
            if !*leader.borrow() || !self.bucket.take(Instant::now()) {
                has_more = true;
                break;
            }

            self.last_turns.insert(namespace.clone(), Instant::now());
            match event.create(client, &self.instance).await {
                EventOutcome::Forbidden(message) => {
                    self.missing
                        .record_forbidden(namespace, message, Instant::now());
                    continue;
                }
                // `Done` also covers an Event that can never be created, so neither is tried again.
                EventOutcome::Done => event.tracked.announced = Some(event.announced),
                EventOutcome::Failed => has_more = true,
            }

            // Any outcome other than a 403 ends the namespace's backoff.
            self.missing.record_permitted(namespace);
        }

        self.missing.retain_namespaces(&namespaces);
        has_more
    }

    /// Creates Events for new certificates, and returns whether some are left. A forbidden Event is
    /// dropped, because the missing permission is only reported for diagnostics.
    async fn write_rotations(
        &mut self,
        client: &Client,
        known_uid: impl Fn(&ObjectRef) -> Option<Arc<str>>,
        leader: &watch::Receiver<bool>,
    ) -> bool {
        self.rotations.receive();
        for (key, notice) in self.rotations.first(BURST as usize) {
            if !*leader.borrow() || !self.bucket.take(Instant::now()) {
                break;
            }

            let (about, _) = &key;
            let uid = object_uid(client, about, known_uid(about)).await;
            let period = clock::now().since_epoch().as_secs() / ROTATION_PERIOD;
            let event = event(&notice, about, period, uid, &self.instance);
            match create(client, event).await {
                EventOutcome::Done | EventOutcome::Forbidden(_) => self.rotations.remove(&key),
                EventOutcome::Failed => break,
            }
        }
        !self.rotations.is_empty()
    }

    /// Returns a diagnostic if creating Events is forbidden.
    pub fn diagnostics(&self) -> Option<Diagnostic> {
        self.missing.diagnostic(Reason::EventsForbidden, "Events")
    }
}

/// Returns the diagnostics that need an Event: new ones, and those whose last Event was for an
/// earlier period or for an object that has since been re-created.
fn pending_events(
    diagnostics: &mut HashMap<Diagnostic, TrackedDiagnostic>,
    known_uid: impl Fn(&ObjectRef) -> Option<Arc<str>>,
) -> Vec<PendingEvent<'_>> {
    let now = clock::now();
    let mut pending = Vec::new();
    for (diagnostic, tracked) in diagnostics {
        let Some(about) = &diagnostic.object else {
            continue;
        };

        let announced = ReportedEvent {
            period: period(diagnostic, now),
            uid: known_uid(about),
        };
        if tracked.announced.as_ref() != Some(&announced) {
            pending.push(PendingEvent {
                namespace: event_namespace(about),
                about,
                diagnostic,
                tracked,
                announced,
            });
        }
    }
    pending
}

/// Returns the number of the current period. Periods start at a different time for each diagnostic,
/// to spread out the Events.
fn period(diagnostic: &Diagnostic, now: Timestamp) -> u64 {
    (now.since_epoch().as_secs() + hash_value(diagnostic) % PERIOD) / PERIOD
}

/// Returns how long `diagnostic` must persist before it gets an Event. Diagnostics about settings
/// are reported immediately, because a restart may follow.
fn min_age(diagnostic: &Diagnostic) -> Duration {
    match diagnostic.object.as_ref().map(|about| about.kind) {
        Some(Kind::ConfigMap) => Duration::ZERO,
        _ => MIN_AGE,
    }
}

/// Returns the object's uid, which `kubectl describe` uses to find Events. It is fetched unless it
/// is `known`.
async fn object_uid(client: &Client, about: &ObjectRef, known: Option<Arc<str>>) -> Option<String> {
    if let Some(uid) = known {
        return Some(uid.to_string());
    }

    let resource = api_resource(about.kind, about.kind.api_versions().first()?);
    let objects = objects(client, &resource, &about.namespace);
    // The gateway has permission to list objects, but not to get them.
    let named = ListParams::default().fields(&format!("metadata.name={}", about.name));
    let found = timeout(REQUEST_TIMEOUT, objects.list_metadata(&named))
        .await
        .ok()?
        .ok()?;
    found.items.into_iter().next()?.metadata.uid
}

fn needs_event(diagnostic: &Diagnostic) -> bool {
    // A file is not a cluster object, so it cannot have Events.
    let is_about_object = diagnostic
        .object
        .as_ref()
        .is_some_and(|object| !object.id.is_path());
    diagnostic.severity > Severity::Info && is_about_object
}

/// Creates one Event, and classifies the response by whether a retry can help.
async fn create(client: &Client, event: Event) -> EventOutcome {
    let namespace = event.metadata.namespace.clone().unwrap_or_default();
    let events: Api<Event> = Api::namespaced(client.clone(), &namespace);
    match timeout(
        REQUEST_TIMEOUT,
        events.create(&PostParams::default(), &event),
    )
    .await
    {
        Ok(Ok(_)) => EventOutcome::Done,
        Ok(Err(Error::Api(status))) => match status.code {
            // The Event was already reported in this period, or the namespace is being deleted.
            404 | 409 => EventOutcome::Done,
            403 if is_terminating(&status) => EventOutcome::Done,
            403 => {
                tracing::warn!(error = status.message, "Event rejected");
                EventOutcome::Forbidden(status.message)
            }
            // An invalid Event would be rejected again, so it is not retried.
            422 => {
                tracing::warn!(error = status.message, "Event rejected");
                EventOutcome::Done
            }
            _ => EventOutcome::Failed,
        },
        Ok(Err(_)) | Err(_) => EventOutcome::Failed,
    }
}

/// Returns whether a 403 means that the namespace is being deleted, rather than that a permission
/// is missing.
fn is_terminating(status: &Status) -> bool {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    causes
        .into_iter()
        .any(|cause| cause.reason == "NamespaceTerminating")
}

/// Builds the Event that reports `diagnostic` for the object `about` in one `period`.
fn event(
    diagnostic: &Diagnostic,
    about: &ObjectRef,
    period: u64,
    uid: Option<String>,
    instance: &str,
) -> Event {
    // The same content gives the same name, so the API server rejects duplicates.
    let hash = hash_value(&(hash_value(diagnostic), period, &uid));

    // A name segment must not end in `.` or `-`, which truncation can leave behind.
    let short: String = about.name.chars().take(MAX_NAME_PREFIX).collect();
    let metadata = ObjectMeta {
        name: Some(format!(
            "{}.{hash:016x}",
            short.trim_end_matches(['.', '-'])
        )),
        namespace: Some(event_namespace(about).to_string()),
        ..ObjectMeta::default()
    };

    let action = match about.kind {
        Kind::ConfigMap => "Configure",
        _ => "Compile",
    };
    let event_type = match diagnostic.severity {
        Severity::Info => "Normal",
        Severity::Warning | Severity::Error => "Warning",
    };
    Event {
        metadata,
        event_time: Some(MicroTime(jiff::Timestamp::now())),
        action: Some(action.into()),
        reason: Some(diagnostic.reason.to_string()),
        note: Some(note(diagnostic)),
        regarding: Some(reference(about, uid)),
        reporting_controller: Some(MANAGER.into()),
        reporting_instance: Some(cut(instance, MAX_INSTANCE_LENGTH).to_owned()),
        type_: Some(event_type.into()),
        ..Event::default()
    }
}

/// Returns the namespace for an object's Events, which is `default` for cluster-scoped objects.
fn event_namespace(about: &ObjectRef) -> Arc<str> {
    if about.namespace.is_empty() {
        "default".into()
    } else {
        about.namespace.clone()
    }
}

fn note(diagnostic: &Diagnostic) -> String {
    let note = match diagnostic.field.as_str() {
        "" => diagnostic.message(),
        field => format!("{field}: {}", diagnostic.message()),
    };
    if note.len() <= MAX_NOTE_LENGTH {
        return note;
    }
    format!("{}…", cut(&note, MAX_NOTE_LENGTH - '…'.len_utf8()))
}

/// Shortens `text` to at most `limit` bytes of whole characters.
fn cut(text: &str, limit: usize) -> &str {
    let ends = (0..=limit.min(text.len())).rev();
    ends.filter_map(|end| text.get(..end))
        .next()
        .unwrap_or_default()
}

fn reference(about: &ObjectRef, uid: Option<String>) -> ObjectReference {
    ObjectReference {
        api_version: about
            .kind
            .api_versions()
            .first()
            .map(|&version| version.to_owned()),
        kind: Some(about.kind.to_string()),
        namespace: Some(about.namespace.to_string()).filter(|namespace| !namespace.is_empty()),
        name: Some(about.name.to_string()),
        uid,
        ..ObjectReference::default()
    }
}

/// A token bucket.
struct EventBucket {
    tokens: u32,
    filled: Instant,
}

impl EventBucket {
    fn new(now: Instant) -> Self {
        Self {
            tokens: BURST,
            filled: now,
        }
    }

    fn take(&mut self, now: Instant) -> bool {
        while self.tokens < BURST && now.duration_since(self.filled) >= REFILL {
            self.tokens += 1;
            self.filled += REFILL;
        }
        if self.tokens == BURST {
            self.filled = now;
        }

        if self.tokens == 0 {
            return false;
        }
        self.tokens -= 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use portcullis_store::objects::ObjectName;

    use super::*;

    fn problem(reason: Reason, severity: Severity) -> Diagnostic {
        let about = ObjectRef::new(Kind::Ingress, &ObjectName::new("shop", "web"));
        Diagnostic::new(
            severity,
            about,
            "spec.tls[0].secretName",
            reason,
            "There is no Secret shop/tls.",
        )
    }

    fn made(diagnostic: &Diagnostic) -> Event {
        made_in(diagnostic, 7)
    }

    fn made_in(diagnostic: &Diagnostic, period: u64) -> Event {
        made_of(diagnostic, period, "1234")
    }

    fn made_of(diagnostic: &Diagnostic, period: u64, uid: &str) -> Event {
        event(
            diagnostic,
            diagnostic.object.as_ref().unwrap(),
            period,
            Some(uid.to_owned()),
            "pod-1",
        )
    }

    #[test]
    fn events_contain_the_diagnostic_and_refer_to_the_object() {
        let event = made(&problem(Reason::SecretNotFound, Severity::Error));
        let regarding = event.regarding.unwrap();
        assert_eq!(
            regarding.api_version.as_deref(),
            Some("networking.k8s.io/v1")
        );
        assert_eq!(
            (regarding.kind.as_deref(), regarding.name.as_deref()),
            (Some("Ingress"), Some("web"))
        );
        assert_eq!(regarding.uid.as_deref(), Some("1234"));
        assert_eq!(event.metadata.namespace.as_deref(), Some("shop"));
        assert_eq!(event.reason.as_deref(), Some("SecretNotFound"));
        assert_eq!(
            event.note.as_deref(),
            Some("spec.tls[0].secretName: There is no Secret shop/tls.")
        );
    }

    #[test]
    fn notes_are_limited_in_bytes() {
        let note = |message: String| {
            let mut diagnostic = problem(Reason::SecretNotFound, Severity::Error);
            (diagnostic.field, diagnostic.detail) = (String::new(), message.into());
            made(&diagnostic).note.unwrap()
        };
        assert_eq!(note("ü".repeat(512)), "ü".repeat(512), "exactly 1024 bytes");
        assert_eq!(
            note("ü".repeat(513)),
            "ü".repeat(510) + "…",
            "1023 bytes: an ü has two"
        );
        let reported = event(
            &problem(Reason::SecretNotFound, Severity::Error),
            &ObjectRef::new(Kind::Ingress, &ObjectName::new("shop", "web")),
            7,
            None,
            &"p".repeat(253),
        );
        assert_eq!(reported.reporting_instance, Some("p".repeat(128)));
    }

    #[test]
    fn names_depend_on_the_diagnostic_and_the_object() {
        let name = |reason| {
            made(&problem(reason, Severity::Error))
                .metadata
                .name
                .unwrap()
        };
        assert_eq!(name(Reason::SecretNotFound), name(Reason::SecretNotFound));
        assert_ne!(name(Reason::SecretNotFound), name(Reason::KeyMismatch));
        let recreated = made_of(&problem(Reason::SecretNotFound, Severity::Error), 7, "5678");
        assert_ne!(
            name(Reason::SecretNotFound),
            recreated.metadata.name.unwrap(),
            "of a re-created object"
        );
    }

    #[test]
    fn lasting_diagnostics_are_reported_every_50_minutes() {
        let diagnostic = problem(Reason::SecretNotFound, Severity::Error);
        let name = |now| {
            made_in(&diagnostic, period(&diagnostic, now))
                .metadata
                .name
                .unwrap()
        };
        let names: std::collections::BTreeSet<_> = (0..24 * 3600)
            .step_by(60)
            .map(Timestamp::from_unix)
            .map(name)
            .collect();
        assert!(
            (28..=30).contains(&names.len()),
            "{} Events a day",
            names.len()
        );
        assert_ne!(name(Timestamp::EPOCH), name(Timestamp::from_unix(3600)));
    }

    #[test]
    fn diagnostic_is_reported_again_only_after_resolution() {
        let mut writer = EventWriter::new(
            "pod-1".into(),
            PendingRotations::new(tokio::sync::mpsc::unbounded_channel().1),
        );
        let diagnostic = problem(Reason::SecretNotFound, Severity::Error);
        writer.observe(&DiagnosticSet::from_iter([diagnostic.clone()]));
        let announced = Some(ReportedEvent {
            period: 7,
            uid: None,
        });
        writer.diagnostics.get_mut(&diagnostic).unwrap().announced = announced.clone();
        writer.observe(&DiagnosticSet::from_iter([
            diagnostic.clone(),
            problem(Reason::NoIngressClass, Severity::Info),
        ]));
        assert_eq!(
            writer.diagnostics.len(),
            1,
            "no Event for informative diagnostics"
        );
        assert_eq!(writer.diagnostics[&diagnostic].announced, announced);
        writer.observe(&DiagnosticSet::default());
        writer.observe(&DiagnosticSet::from_iter([diagnostic.clone()]));
        assert_eq!(writer.diagnostics[&diagnostic].announced, None);
    }

    #[test]
    fn allows_a_burst_and_then_a_constant_rate() {
        let start = Instant::now();
        let mut bucket = EventBucket::new(start);
        assert!((0..BURST).all(|_| bucket.take(start)));
        assert!(!bucket.take(start));
        assert!(bucket.take(start + REFILL));
        assert!(!bucket.take(start + REFILL));
        let later = start + REFILL * 1000;
        assert_eq!(
            (0..100).filter(|_| bucket.take(later)).count(),
            BURST as usize
        );
    }

    #[test]
    fn namespaces_take_turns_with_one_token_per_pass() {
        let written = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
        let namespaces = written.clone();
        let answer = move |event: serde_json::Value| {
            namespaces
                .borrow_mut()
                .push(event["metadata"]["namespace"].as_str().unwrap().to_owned());
            (201, event)
        };
        super::super::records::tests::with_server(answer, async |client, _, leader| {
            let problem = |namespace: &str, number: usize| {
                let about = ObjectRef::new(Kind::ConfigMap, &ObjectName::new(namespace, "map"));
                Diagnostic::new(
                    Severity::Error,
                    about,
                    "",
                    Reason::InvalidValue,
                    number.to_string(),
                )
            };
            let many = (0..3000).map(|number| problem("many", number));
            let few = ["a", "b"]
                .into_iter()
                .flat_map(|it| (0..9).map(move |number| problem(it, number)));
            let mut writer = EventWriter::new(
                "pod-1".into(),
                PendingRotations::new(tokio::sync::mpsc::unbounded_channel().1),
            );
            writer.observe(&DiagnosticSet::from_iter(many.chain(few)));
            for _ in 0..9 {
                writer.bucket = EventBucket {
                    tokens: 1,
                    filled: Instant::now() + REFILL * 1000,
                };
                assert!(writer.write(&client, |_| Some("uid".into()), &leader).await);
            }
        });
        let count = |namespace| {
            written
                .borrow()
                .iter()
                .filter(|it| *it == namespace)
                .count()
        };
        assert_eq!(["many", "a", "b"].map(count), [3, 3, 3]);
    }
}
