//! `/api/v1/changes`: what changed, and which object caused it.

use portcullis_base::clock::Timestamp;
use serde::{Deserialize, Serialize};

use super::query::{ApiRejection, Query, SearchTerm};
use crate::monitor::changes::{ChangeKind, RecentChange};
use crate::monitor::problem::ServingState;
use crate::rfc3339::Rfc3339Time;
use crate::{AdminState, to_json};

/// A [`RecentChange`] as the API presents it.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeJson {
    pub at: Rfc3339Time,
    pub kind: ChangeKind,
    pub text: String,
    pub object: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    pub detail: String,
    pub hosts: Vec<String>,
    pub more_hosts: usize,
    pub effect: Option<ServingState>,
}

impl ChangeJson {
    pub fn new(change: &RecentChange) -> Self {
        Self {
            at: Rfc3339Time(change.at),
            kind: change.kind,
            text: change.text.clone(),
            object: change.object.clone(),
            file: change.file.clone(),
            detail: change.detail.clone(),
            hosts: change.hosts.to_vec(),
            more_hosts: change.more_hosts,
            effect: change.effect,
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangesResponse {
    pub changes: Vec<ChangeJson>,
}

/// Returns the recent changes that match the `kind` and `q` parameters, newest first.
pub fn changes(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, ApiRejection> {
    let kind = query.get("kind").map(parse_kind).transpose()?;
    let search = query.search();

    // Observing records the changes that the monitor's thread has not seen yet.
    drop(state.monitor.observe(now));
    let log = state.monitor.changes();
    let changes = log
        .iter()
        .filter(|change| kind.is_none_or(|kind| kind == change.kind));
    let changes = changes.filter(|change| matches(change, &search));
    Ok(to_json(&ChangesResponse {
        changes: changes.take(query.limit()?).map(ChangeJson::new).collect(),
    }))
}

fn parse_kind(text: &str) -> Result<ChangeKind, ApiRejection> {
    let kind = serde_json::from_value(text.into())
        .ok()
        .filter(|kind| *kind != ChangeKind::Other);
    kind.ok_or_else(|| {
        ApiRejection::invalid(
            "kind",
            text,
            "certificate, route, endpoint, setting, generation or state",
        )
    })
}

fn matches(change: &RecentChange, search: &SearchTerm) -> bool {
    let file = change.file.clone().unwrap_or_default();
    [&change.text, &change.object, &file, &change.detail]
        .into_iter()
        .chain(&change.hosts)
        .any(|text| search.finds(text))
}
