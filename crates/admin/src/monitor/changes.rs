//! The list of recent changes. The next generation inherits it, so the meaning of a field must
//! never change.

use std::collections::VecDeque;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::clock::Timestamp;
use portcullis_settings::ChangeClass;
use portcullis_settings::field::display;
use portcullis_telemetry::version;
use serde::{Deserialize, Serialize};

use super::problem::ServingState;

/// Each kind has its own limit, so that endpoints, which change all day, do not displace a replaced
/// certificate.
const MAX_PER_KIND: usize = 200;

/// The kind of a change. Causes sort before their effect, `State`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChangeKind {
    Certificate,
    Route,
    Endpoint,
    Setting,
    Generation,
    /// A host started or stopped failing.
    State,
    /// A kind from another version.
    #[default]
    #[serde(other)]
    Other,
}

/// One entry in the list of recent changes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentChange {
    pub at: Timestamp,
    pub kind: ChangeKind,
    /// A summary, such as `Certificate replaced`.
    pub text: String,
    /// The changed object, such as `Secret shop/tls`, or a setting's key.
    pub object: String,
    /// The certificate file that `object` stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    pub detail: String,
    /// The Service that a changed route forwards to, in the form of `object`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backend: Option<String>,
    /// The first affected hosts.
    pub hosts: Vec<String>,
    pub more_hosts: usize,
    pub effect: Option<ServingState>,
}

impl RecentChange {
    /// Returns the object's namespace, or an empty string if it has none.
    fn namespace(&self) -> &str {
        let name = self
            .object
            .split_once(' ')
            .and_then(|(_, name)| name.split_once('/'));
        name.map_or("", |(namespace, _)| namespace)
    }

    /// Creates the entry for a changed setting. Only short values are quoted.
    pub fn of_setting(change: &portcullis_settings::SettingChange, at: Timestamp) -> Self {
        // Longer values, such as URLs and snippets, can contain credentials.
        const MAX_VALUE_LENGTH: usize = 12;
        let old = display(&change.old);
        let new = display(&change.new);
        let is_short = old.len().max(new.len()) <= MAX_VALUE_LENGTH;
        let detail = if is_short {
            format!("{new:?}, was {old:?}")
        } else {
            String::new()
        };

        let text = match change.class {
            ChangeClass::Dynamic => "Setting changed",
            ChangeClass::Restart(_) => "Setting changed, requires a restart",
        };
        Self {
            at,
            kind: ChangeKind::Setting,
            text: text.into(),
            object: change.key.into(),
            detail,
            ..Self::default()
        }
    }

    /// Creates the entry for a generation's start. `crashed` says whether the previous one crashed.
    pub fn of_generation(generation: u64, crashed: bool, at: Timestamp) -> Self {
        let text = match (generation, crashed) {
            (..=1, _) => "Gateway started",
            (_, false) => "Workers restarted",
            (_, true) => "Workers restarted after a crash",
        };
        Self {
            at,
            kind: ChangeKind::Generation,
            text: text.into(),
            object: format!("Generation {generation}"),
            detail: format!("version {}", version::full()),
            ..Self::default()
        }
    }
}

/// Recent changes, newest first, with a limit for each kind.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ChangeLog(VecDeque<Arc<RecentChange>>);

impl ChangeLog {
    /// Adds a change. Above the limit for its kind, removes the oldest change of the namespace that
    /// has the most, so that one tenant cannot displace the others.
    pub fn push(&mut self, change: RecentChange) {
        let kind = change.kind;
        self.0.push_front(Arc::new(change));

        let mut namespaces = HashMap::<&str, (usize, usize)>::default();
        for (position, known) in self
            .0
            .iter()
            .enumerate()
            .filter(|(_, known)| known.kind == kind)
        {
            let (count, oldest) = namespaces.entry(known.namespace()).or_default();
            *count += 1;
            *oldest = position;
        }

        if namespaces.values().map(|(count, _)| count).sum::<usize>() > MAX_PER_KIND
            && let Some((_, oldest)) = namespaces.into_values().max()
        {
            self.0.remove(oldest);
        }
    }

    /// Returns the changes, newest first.
    pub fn iter(&self) -> impl Iterator<Item = &RecentChange> + Clone {
        self.0.iter().map(|change| &**change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_changes_displace_only_their_own_kind() {
        let mut log = ChangeLog::default();
        log.push(RecentChange {
            kind: ChangeKind::Certificate,
            ..RecentChange::default()
        });
        (1..=1000).for_each(|at| {
            log.push(RecentChange {
                at: Timestamp::from_unix(at),
                kind: ChangeKind::Endpoint,
                ..RecentChange::default()
            })
        });
        assert!(
            log.iter()
                .map(|change| change.at)
                .eq((801..=1000).rev().chain([0]).map(Timestamp::from_unix))
        );
    }

    #[test]
    fn changes_of_another_version_are_read() {
        let log: ChangeLog =
            serde_json::from_str(r#"[{"at": 7, "kind": "new", "new": 1}]"#).unwrap();
        assert!(
            log.iter()
                .map(|change| (change.at, change.kind))
                .eq([(Timestamp::from_unix(7), ChangeKind::Other)])
        );
    }

    #[test]
    fn long_values_of_settings_are_left_out() {
        let detail = |new: &str| {
            let change = portcullis_settings::SettingChange {
                key: "key",
                class: ChangeClass::Dynamic,
                old: "1m".into(),
                new: new.into(),
            };
            RecentChange::of_setting(&change, Timestamp::EPOCH).detail
        };
        assert_eq!(
            [detail("5m"), detail("https://user:password@auth.example")],
            [r#""5m", was "1m""#, ""]
        );
    }

    #[test]
    fn frequent_changes_displace_only_their_own_namespace() {
        let mut log = ChangeLog::default();
        log.push(RecentChange {
            object: "Service quiet/web".into(),
            ..RecentChange::default()
        });
        (1..=1000).for_each(|at| {
            log.push(RecentChange {
                at: Timestamp::from_unix(at),
                object: "Service busy/web".into(),
                ..RecentChange::default()
            })
        });
        assert!(
            log.iter()
                .map(|change| change.at)
                .eq((802..=1000).rev().chain([0]).map(Timestamp::from_unix))
        );
    }
}
