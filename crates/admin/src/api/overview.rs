//! `/api/v1/overview`: the state of the gateway in one sentence, with its traffic and last changes.

use std::collections::HashSet;
use std::iter::repeat;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_certs::lifetime::expires_soon;
use serde::Serialize;

use super::changes::ChangeJson;
use super::charts::Charts;
use super::problems::other_diagnostics;
use super::verdicts::{HostCounts, VerdictJson, urgency};
use crate::monitor::checks::certificates::TlsState;
use crate::monitor::health_report::{HealthReport, HostVerdict};
use crate::monitor::problem::{ServingState, plural};
use crate::monitor::relays::RelayedPort;
use crate::rfc3339::Rfc3339Time;
use crate::view::{View, name_or_count};
use crate::{AdminState, to_json};

const CHANGES: usize = 8;
const EXPIRING: usize = 5;
const DAY: i64 = 24 * 3600;

/// One clause of the summary sentence.
#[derive(Serialize)]
struct SummaryClause {
    text: String,
    state: ServingState,
    /// The part of the status page that has the details.
    topic: &'static str,
}

#[derive(Serialize)]
struct Expiring<'a> {
    host: &'a HostPattern,
    expires: Rfc3339Time,
    soon: bool,
}

/// Returns the data for the status page's first view.
pub fn overview(state: &AdminState, now: Timestamp) -> String {
    #[derive(Serialize)]
    struct OverviewResponse<'a> {
        now: Rfc3339Time,
        /// No configuration is served yet, so the lists are empty.
        starting: bool,
        not_ready_because: Option<String>,
        waiting_edits: Option<&'a str>,
        sentence: Vec<SummaryClause>,
        counts: HostCounts,
        newest: Option<VerdictJson>,
        expiring: Vec<Expiring<'a>>,
        changes: Vec<ChangeJson>,
        traffic: Charts,
    }

    let view = state.view();
    let observed = state.monitor.observe(now);
    let survey = &observed.survey;
    let log = state.monitor.changes();
    let counts = HostCounts::of(&survey.verdicts);
    let mut expiring = expiring(survey);
    let broken = survey
        .verdicts
        .iter()
        .filter(|verdict| verdict.state() != ServingState::Works);
    let newest = broken.min_by_key(|verdict| urgency(verdict));

    let mut sentence = about_serving(&view, survey, &counts, newest);
    sentence.extend(about_configuration(&view, survey));

    // Good news about certificates is left out while anything else is wrong.
    let is_calm = sentence
        .iter()
        .all(|clause| clause.state == ServingState::Works);
    if let Some(clause) = about_certificates(&expiring, now)
        && (is_calm || clause.state != ServingState::Works)
    {
        sentence.push(clause);
    }

    expiring.truncate(EXPIRING);
    to_json(&OverviewResponse {
        now: Rfc3339Time(now),
        starting: !survey.configuration.is_served,
        not_ready_because: view.unready(),
        waiting_edits: view.waiting_edits(),
        sentence,
        counts,
        newest: newest.map(|verdict| VerdictJson::new(verdict, &observed)),
        expiring,
        changes: log.iter().take(CHANGES).map(ChangeJson::new).collect(),
        traffic: Charts::new(&observed.history, None, log.iter()),
    })
}

impl SummaryClause {
    fn new(state: ServingState, topic: &'static str, text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            state,
            topic,
        }
    }
}

/// Returns the start of the sentence: whether the gateway is ready, and whether its hosts and ports
/// work.
fn about_serving(
    view: &View,
    survey: &HealthReport,
    counts: &HostCounts,
    newest: Option<&HostVerdict>,
) -> Vec<SummaryClause> {
    if let Some(reason) = view.unready() {
        let text = format!("The gateway is not ready: {reason}");
        return vec![SummaryClause::new(ServingState::Fails, "gateway", text)];
    }

    // Ports that work are only mentioned if there are no hosts.
    if survey.verdicts.is_empty() && !survey.relays.is_empty() {
        let mut clauses = about_broken_relays(&survey.relays);
        if clauses.is_empty() {
            clauses.extend(about_relays(&survey.relays, ServingState::Works));
        }
        return clauses;
    }

    let mut clauses = about_hosts(counts, newest);
    clauses.extend(about_broken_relays(&survey.relays));
    clauses
}

/// Describes how many hosts fail or are degraded. `newest` is the most urgent of them, and is named
/// if it is the only one in its state.
fn about_hosts(counts: &HostCounts, newest: Option<&HostVerdict>) -> Vec<SummaryClause> {
    let Some(newest) = newest else {
        let text = match counts.works {
            0 => "No host is configured".into(),
            1 => "The host works".into(),
            all => format!("All {} work", plural(all, "host")),
        };
        return vec![SummaryClause::new(ServingState::Works, "hosts", text)];
    };

    let mut clauses = Vec::new();
    for (state, count) in [
        (ServingState::Fails, counts.fails),
        (ServingState::Degraded, counts.degraded),
    ] {
        let (topic, subject) = match count {
            0 => continue,
            1 if newest.state() == state => ("newest", newest.host.pattern.to_string()),
            _ => ("broken", plural(count, "host")),
        };
        let text = format!("{subject} {}", verb(state, count));
        clauses.push(SummaryClause::new(state, topic, text));
    }
    clauses
}

fn verb(state: ServingState, count: usize) -> &'static str {
    match (state, count) {
        (ServingState::Fails, 1) => "fails",
        (ServingState::Fails, _) => "fail",
        (ServingState::Degraded, 1) => "is degraded",
        (ServingState::Degraded, _) => "are degraded",
        (ServingState::Works, 1) => "works",
        (ServingState::Works, _) => "work",
    }
}

fn about_broken_relays(relays: &[RelayedPort]) -> Vec<SummaryClause> {
    [ServingState::Fails, ServingState::Degraded]
        .into_iter()
        .filter_map(|state| about_relays(relays, state))
        .collect()
}

/// Names the only port in `state`, or counts them if there are several.
fn about_relays(relays: &[RelayedPort], state: ServingState) -> Option<SummaryClause> {
    let mut found = relays.iter().filter(|relay| relay.state() == state);
    let first = found.next()?;
    let count = 1 + found.count();
    let subject = if count == 1 {
        first.port.to_string()
    } else {
        plural(count, "port")
    };
    let text = format!("{subject} {}", verb(state, count));
    Some(SummaryClause::new(state, "ports", text))
}

/// Returns a clause for each reason why the configuration in use may not be the intended one.
fn about_configuration(view: &View, survey: &HealthReport) -> Vec<SummaryClause> {
    let mut clauses = Vec::new();
    let mut add =
        |topic, text: &str| clauses.push(SummaryClause::new(ServingState::Degraded, topic, text));

    // A source delivers no changes while its objects come from the on-disk cache (`stale_since`),
    // or while reading it fails.
    let stale: Vec<_> = view
        .sources
        .iter()
        .filter(|source| source.stale_since.is_some() || source.last_error.is_some())
        .collect();
    if let Some(source) = stale.first()
        && let Some(refused) = &source.refused
    {
        let since = source.since.0.to_rfc3339().unwrap_or_default();
        let text = format!(
            "edits are waiting since {since} for a repair of {}",
            refused.place()
        );
        add("problems", &text);
    } else if !stale.is_empty() {
        let names = name_or_count(&stale);
        add("gateway", &format!("changes of {names} do not arrive"));
    }
    if view.settings.error.is_some() {
        add("gateway", "the new settings were rejected");
    }
    if view.last_restart_error.is_some() {
        add("gateway", "the last restart failed");
    }
    if let Some(setting) = view.pending_restart.first() {
        add("gateway", &format!("{} requires a restart", setting.key));
    }

    // These already have their clauses.
    let told = [Reason::SettingsRejected, Reason::FolderRefused];
    let errors = other_diagnostics(survey, &view.diagnostics)
        .iter()
        .filter(|found| found.severity == Severity::Error && !told.contains(&found.reason))
        .count();
    if errors > 0 {
        add(
            "problems",
            &format!("the configuration has {}", plural(errors, "error")),
        );
    }
    clauses
}

/// Describes how many certificates expire soon, or else when the next one does. `expiring` is
/// sorted by expiry.
fn about_certificates(expiring: &[Expiring<'_>], now: Timestamp) -> Option<SummaryClause> {
    let days = usize::try_from((expiring.first()?.expires.0 - now) / DAY).unwrap_or(0);
    let soon = expiring.iter().filter(|certificate| certificate.soon);
    let when = if soon
        .clone()
        .all(|certificate| certificate.expires.0 - now < 7 * DAY)
    {
        "this week"
    } else {
        "soon"
    };

    let (state, text) = match soon.count() {
        0 if days == 0 => (
            ServingState::Works,
            "the next certificate expires within a day".into(),
        ),
        0 => (
            ServingState::Works,
            format!("the next certificate expires in {}", plural(days, "day")),
        ),
        1 => (
            ServingState::Degraded,
            format!("1 certificate expires {when}"),
        ),
        soon => (
            ServingState::Degraded,
            format!("{} expire {when}", plural(soon, "certificate")),
        ),
    };
    Some(SummaryClause::new(state, "certificates", text))
}

/// Returns each valid certificate with its first host, earliest expiry first.
fn expiring(survey: &HealthReport) -> Vec<Expiring<'_>> {
    let mut seen = HashSet::new();
    let valid = survey
        .verdicts
        .iter()
        .filter(|verdict| verdict.tls == TlsState::Valid);
    let mut all: Vec<_> = valid
        .flat_map(|verdict| repeat(&verdict.host.pattern).zip(verdict.certificates()))
        .filter(|(_, certificate)| seen.insert((&certificate.secret, certificate.pair.digest)))
        .map(|(host, certificate)| Expiring {
            host,
            expires: Rfc3339Time(certificate.pair.accepted_until),
            soon: expires_soon(&certificate.pair, survey.at),
        })
        .collect();
    all.sort_by_key(|certificate| certificate.expires);
    all
}
