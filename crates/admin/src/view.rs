//! Control plane state for the admin port: readiness, sources, diagnostics and restarts.
//!
//! The app publishes a new [`View`] through a watch channel after each change. A view contains no
//! secrets, because every client of the port can read it.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::DiagnosticSet;
use portcullis_base::digests::ChainDigest;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::ServedCertificate;
use portcullis_settings::{ChangeClass, ChangeCounts, SettingChange};
use portcullis_store::grants::Grants;
use portcullis_telemetry::generations::{Crash, GenerationStatus};
use serde::{Deserialize, Serialize};

use super::monitor::inventory::CertificatePaths;
use super::monitor::problem::plural;
use super::rfc3339::Rfc3339Time;

/// The state of the control loop at one time.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// All sources have been read completely and the first snapshot is published.
    pub ready: bool,
    /// The process is stopping and should get no new traffic.
    pub draining: bool,
    /// The admission webhook has no certificate yet.
    pub awaits_webhook: bool,
    /// Why this new replica leaves the traffic to the other replicas for now.
    pub awaits_replicas: Option<String>,
    /// The restrictions that keep this new replica from starting, each with its source. Their
    /// values are left out, because other machines can read the readiness probe.
    pub unusable_restrictions: Vec<String>,
    /// The control loop hangs, so the configuration no longer follows changes.
    pub is_stalled: bool,
    /// When the process started.
    pub started: Timestamp,
    /// The pod of this process, for metric labels.
    pub pod: Option<ObjectName>,
    /// Whether this replica writes status and Events. `None` outside a cluster.
    pub leader: Option<bool>,
    pub settings: SettingsStatus,
    /// Changed settings that require a new generation.
    pub pending_restart: Vec<PendingRestart>,
    /// Configuration changes so far, across generations.
    pub changes: ChangeCounts,
    /// Why the last restart failed. After a crash, this describes the crash until another
    /// generation is serving.
    pub last_restart_error: Option<String>,
    /// The last crash of a generation, even if it was replaced.
    pub last_crash: Option<Crash>,
    /// Process ID of the supervisor; 0 until it is known.
    pub supervisor: u32,
    /// All generations, including this one, oldest first.
    pub generations: Arc<[GenerationStatus]>,
    /// Sorted by severity, most severe first.
    pub diagnostics: DiagnosticSet,
    pub sources: Vec<SourceStatus>,
    pub fallbacks: Arc<FallbacksInUse>,
    pub grants: Arc<Grants>,
    pub certificate_files: CertificatePaths,
}

/// The served certificates that the current objects no longer provide, keyed by Secret and chain.
pub type FallbacksInUse = HashMap<(ObjectName, ChainDigest), FallbackStatus>;

/// Why a served certificate differs from its Secret, and whether the fallback outlives this
/// process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FallbackStatus {
    pub kind: FallbackKind,
    /// Whether a new replica, or a restart on a single machine, would serve the same certificate.
    pub kept: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FallbackKind {
    /// The previous certificate is served in place of its replacement.
    Held,
    /// The chain was completed with an intermediate from an earlier chain.
    Completed,
    /// The Secret was deleted, and the grace period has not ended.
    Deleted,
}

impl From<FallbackKind> for &str {
    fn from(kind: FallbackKind) -> Self {
        match kind {
            FallbackKind::Held => "held",
            FallbackKind::Completed => "completed",
            FallbackKind::Deleted => "deleted",
        }
    }
}

/// The result of the last settings change.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingsStatus {
    /// When settings were last applied.
    pub loaded: Rfc3339Time,
    /// Why the last change, or a restriction in it, was rejected. The previous values stay in
    /// effect.
    pub error: Option<String>,
}

/// A changed setting that takes effect with the next generation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PendingRestart {
    pub key: String,
    pub reason: String,
}

impl From<&SettingChange> for PendingRestart {
    fn from(change: &SettingChange) -> Self {
        let reason = match change.class {
            ChangeClass::Restart(reason) => reason,
            ChangeClass::Dynamic => "",
        };
        Self {
            key: change.key.into(),
            reason: reason.into(),
        }
    }
}

/// State of a source of objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceStatus {
    pub name: Arc<str>,
    /// Whether the source has been read completely at least once.
    pub synced: bool,
    /// Whether the cluster lacks this kind, for example because its CRD is not installed.
    pub absent: bool,
    /// Time of the last state change.
    pub since: Rfc3339Time,
    pub last_error: Option<String>,
    /// When the objects were last up to date. Only set while they come from the cache in the state
    /// directory.
    pub stale_since: Option<Rfc3339Time>,
    /// Set while the manifest folders are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<RefusedEdits>,
}

/// The first error for which the manifest folders are refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedEdits {
    pub file: Arc<PathBuf>,
    pub line: Option<u64>,
}

impl RefusedEdits {
    pub fn place(&self) -> String {
        match self.line {
            Some(line) => format!("{}:{line}", self.file.display()),
            None => self.file.display().to_string(),
        }
    }
}

/// Says why the manifest folders are refused, if they are.
pub fn waiting_edits(sources: &[SourceStatus]) -> Option<&str> {
    let refused = sources.iter().find(|source| source.refused.is_some());
    refused?.last_error.as_deref()
}

impl View {
    pub fn waiting_edits(&self) -> Option<&str> {
        waiting_edits(&self.sources)
    }

    pub fn fallback_of(&self, certificate: &ServedCertificate) -> Option<FallbackStatus> {
        let key = (certificate.secret.clone()?, certificate.pair.digest);
        self.fallbacks.get(&key).copied()
    }

    /// Returns why the gateway is not ready for traffic, or `None` if it is ready. The readiness
    /// probe reports this.
    pub fn unready(&self) -> Option<String> {
        if self.draining {
            return Some("draining".into());
        }
        if !self.unusable_restrictions.is_empty() {
            return Some(format!(
                "a restriction is unusable ({}): correct or remove it; `portcullis status` and the \
                 log have the error",
                self.unusable_restrictions.join(", ")
            ));
        }
        if self.ready && self.awaits_webhook {
            return Some("waiting for the certificate of the admission webhook".into());
        }
        if self.ready {
            return self.awaits_replicas.clone();
        }

        // One fault of the API server fails all watches, so each error is told once.
        let mut by_error = BTreeMap::<_, Vec<_>>::new();
        for source in self.sources.iter().filter(|source| !source.synced) {
            by_error.entry(&source.last_error).or_default().push(source);
        }
        let mut waiting = Vec::new();
        for (error, sources) in by_error.into_iter().rev() {
            match error {
                Some(error) => waiting.push(format!("{} ({error})", name_or_count(&sources))),
                None => waiting.extend(sources.iter().map(|source| source.name.to_string())),
            }
        }
        Some(if waiting.is_empty() {
            "the first configuration is not applied yet".into()
        } else {
            format!("waiting for the first list of {}", waiting.join(", "))
        })
    }
}

/// Names the only one of `sources`, or counts them if there are several.
pub(crate) fn name_or_count(sources: &[&SourceStatus]) -> String {
    match sources {
        [only] => only.name.to_string(),
        all => plural(all.len(), "resource"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(name: &'static str, synced: bool, last_error: Option<&str>) -> SourceStatus {
        let last_error = last_error.map(Into::into);
        SourceStatus {
            name: name.into(),
            synced,
            absent: false,
            since: Rfc3339Time(Timestamp::EPOCH),
            last_error,
            stale_since: None,
            refused: None,
        }
    }

    #[test]
    fn the_reason_names_missing_sources() {
        let sources = vec![
            source("directory", true, None),
            source("Secrets", false, Some("forbidden")),
            source("Ingresses", false, None),
        ];
        let mut view = View {
            sources,
            ..View::default()
        };
        assert_eq!(
            view.unready().as_deref(),
            Some("waiting for the first list of Secrets (forbidden), Ingresses")
        );
        view.sources.clear();
        assert_eq!(
            view.unready().as_deref(),
            Some("the first configuration is not applied yet")
        );
        view.ready = true;
        assert_eq!(view.unready(), None);
        view.draining = true;
        assert_eq!(view.unready().as_deref(), Some("draining"));
    }
}
