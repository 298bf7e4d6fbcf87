//! Readiness and health of the sources and their watches. Used by the admin port and Events, not by
//! the compiler.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use anyhow::bail;
use portcullis_admin::Rfc3339Time;
use portcullis_admin::view::{RefusedEdits, SourceStatus};
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Repair, Severity};
use portcullis_sources::{Batch, FolderRefusal, SourceHealth, WatchState};

const MAX_LISTED_ERRORS: usize = 20;

pub(crate) struct SourceState {
    /// Watches by name.
    watches: BTreeMap<Arc<str>, WatchState>,
    /// All objects have been listed once.
    pub synced: bool,
    /// Health of a source without watches.
    health: SourceHealth,
    /// Last change of `synced` or `health`.
    since: Timestamp,
}

impl SourceState {
    pub fn new(now: Timestamp) -> Self {
        Self {
            watches: BTreeMap::new(),
            synced: false,
            health: SourceHealth::Healthy,
            since: now,
        }
    }

    /// Moves the watch states and the source's health out of `batch`.
    pub fn update_from(&mut self, batch: &mut Batch, now: Timestamp) {
        for name in &batch.ended {
            self.watches.remove(name);
        }
        for state in batch.states.drain(..) {
            self.watches.insert(state.name.clone(), state);
        }

        let is_first = !self.synced;
        if batch.synced && is_first {
            self.synced = true;
            self.since = now;
        }
        if let Some(health) = batch.health.take() {
            // A refusal lasts until the folders are valid, whichever errors they have meanwhile.
            if self.refusal().is_none() || !matches!(health, SourceHealth::Refused(_)) {
                self.since = now;
            }
            self.health = health;

            // At the start, the mistake is as old as its file.
            if is_first && let Some(Ok(file)) = self.refused_edits().map(|it| it.file.metadata()) {
                self.since = now.min(Timestamp::from_unix(file.ctime()));
            }
        }
    }

    fn refusal(&self) -> Option<&FolderRefusal> {
        match &self.health {
            SourceHealth::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// # Errors
    /// The folders are refused, and no earlier configuration can serve instead.
    pub fn ensure_servable(&self) -> anyhow::Result<()> {
        let Some(refusal) = self.refusal().filter(|it| !it.has_accepted) else {
            return Ok(());
        };
        let errors = refusal.errors.iter().take(MAX_LISTED_ERRORS);
        let lines: String = errors.map(|error| format!("\n  {error}")).collect();
        bail!(
            "the manifests have errors, and no accepted version is stored: correct {}, and run \
             portcullis check{lines}",
            self.refused_edits()
                .map(|it| it.place())
                .unwrap_or_default()
        )
    }

    fn refused_edits(&self) -> Option<RefusedEdits> {
        let refusal = self.refusal()?;
        Some(RefusedEdits {
            file: refusal.errors.first()?.file.clone()?,
            line: refusal.line,
        })
    }

    /// Says what is refused, since when, and what to do.
    fn refusal_message(&self) -> Option<String> {
        let first = Diagnostic {
            file: None,
            ..self.refusal()?.errors.first()?.clone()
        };
        Some(format!(
            "The manifests are refused since {}, and all edits are waiting. Correct {}: {first}",
            self.since.to_rfc3339()?,
            self.refused_edits()?.place()
        ))
    }

    /// Whether objects come from the on-disk cache, because the API server does not answer.
    pub fn has_cached_objects(&self) -> bool {
        self.watches
            .values()
            .any(|watch| watch.stale_since.is_some())
    }

    pub fn diagnostics(&self) -> impl Iterator<Item = Diagnostic> {
        let refused = self.refusal_message().map(|message| {
            Diagnostic::general(Severity::Error, "", Reason::FolderRefused, message)
                .with_effect(Effect::KeptPrevious)
        });
        self.watches
            .values()
            .filter_map(watch_diagnostic)
            .chain(refused)
    }

    /// Returns the status of each watch. A source without watches has one entry, named `source`.
    pub fn status(&self, source: &str) -> Vec<SourceStatus> {
        if self.watches.is_empty() {
            return vec![SourceStatus {
                name: source.into(),
                synced: self.synced,
                absent: false,
                since: Rfc3339Time(self.since),
                last_error: match &self.health {
                    SourceHealth::Healthy => None,
                    SourceHealth::Unhealthy(why) => Some(why.clone()),
                    SourceHealth::Refused(_) => self.refusal_message(),
                },
                stale_since: None,
                refused: self.refused_edits(),
            }];
        }

        let status = |watch: &WatchState| SourceStatus {
            name: watch.name.clone(),
            synced: watch.synced,
            absent: watch.absent,
            since: Rfc3339Time(watch.since),
            last_error: watch.last_error.clone(),
            stale_since: watch.stale_since.map(Rfc3339Time),
            refused: None,
        };
        self.watches.values().map(status).collect()
    }
}

/// The reasons that diagnostics about failing watches use.
pub(crate) const WATCH_REASONS: [Reason; 2] = [Reason::StaleObjects, Reason::NotWatched];

/// Returns a diagnostic if a watch fails, so that its objects may be outdated, or if its kind is
/// not installed.
fn watch_diagnostic(watch: &WatchState) -> Option<Diagnostic> {
    let name = &watch.name;

    // `stale_since` is set while the objects come from the on-disk cache.
    let stale = watch.stale_since.and_then(Timestamp::to_rfc3339);

    let (severity, reason, message) = match (&watch.last_error, stale) {
        (Some(error), Some(since)) => {
            let message = format!("{name} come from the on-disk cache of {since}: {error}.");
            (Severity::Warning, Reason::StaleObjects, message)
        }
        (Some(error), None) => {
            // After the initial list, the objects are only outdated. Before it, they are missing.
            let severity = if watch.synced {
                Severity::Warning
            } else {
                Severity::Error
            };
            (
                severity,
                Reason::NotWatched,
                format!("Cannot watch {name}: {error}."),
            )
        }
        // A missing kind is only reported if a setting needs it.
        (None, _) if watch.absent && watch.is_requested => {
            let message = format!(
                "The API server does not have {name} yet. They are used as soon as it does."
            );
            (Severity::Info, Reason::KindNotFound, message)
        }
        (None, _) => return None,
    };

    let mut diagnostic = Diagnostic::general(severity, "", reason, message);
    if let Some(error) = &watch.last_error {
        diagnostic.repair = Repair::RestoreWatch(error.as_str().into());
    }
    Some(diagnostic)
}
