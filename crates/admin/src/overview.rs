//! `/api/v1/overview`: the state of the gateway in one sentence, with its traffic and last changes.

use std::collections::HashSet;

use portcullis_base::diagnostics::{Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_certs::lifetime::expires_soon;
use serde::Serialize;

use super::changes::ChangeJson;
use super::charts::Charts;
use super::problems::other_diagnostics;
use super::rfc3339::Time;
use super::verdicts::{Counts, VerdictJson, urgency};
use super::view::View;
use super::{AdminState, to_json};
use crate::monitor::checks::certificates::TlsState;
use crate::monitor::problem::{State, plural};
use crate::monitor::relays::Relay;
use crate::monitor::survey::{HostVerdict, Survey};

const CHANGES: usize = 8;
const EXPIRING: usize = 5;
const DAY: i64 = 24 * 3600;

/// A part of the sentence.
#[derive(Serialize)]
struct Clause {
    text: String,
    state: State,
    /// Where the details are.
    topic: &'static str,
}

#[derive(Serialize)]
struct Expiring<'a> {
    host: &'a HostPattern,
    expires: Time,
    soon: bool,
}

pub fn overview(state: &AdminState, now: i64) -> String {
    #[derive(Serialize)]
    struct Answer<'a> {
        now: Time,
        sentence: Vec<Clause>,
        counts: Counts,
        newest: Option<VerdictJson<'a>>,
        expiring: Vec<Expiring<'a>>,
        changes: Vec<ChangeJson<'a>>,
        traffic: Charts<'a>,
    }
    let view = state.view();
    let observed = state.monitor.observe(now);
    let survey = &observed.survey;
    let log = state.monitor.changes();
    let counts = Counts::of(&survey.verdicts);
    let mut expiring = expiring(survey);
    let broken = survey
        .verdicts
        .iter()
        .filter(|verdict| verdict.state() != State::Works);
    let newest = broken.min_by_key(|verdict| urgency(verdict));

    let mut sentence = match view.unready() {
        Some(reason) => {
            vec![Clause::new(
                State::Fails,
                "gateway",
                format!("The gateway is not ready: {reason}"),
            )]
        }
        None if survey.verdicts.is_empty() && !survey.relays.is_empty() => {
            about_relays(&survey.relays, true)
        }
        None => about_hosts(&counts, newest)
            .into_iter()
            .chain(about_relays(&survey.relays, false))
            .collect(),
    };
    sentence.extend(about_configuration(&view, survey));
    let is_calm = sentence.iter().all(|clause| clause.state == State::Works);
    sentence.extend(
        about_certificates(&expiring, now).filter(|it| is_calm || it.state != State::Works),
    );
    expiring.truncate(EXPIRING);
    to_json(&Answer {
        now: Time(now),
        sentence,
        counts,
        newest: newest.map(|verdict| VerdictJson::new(verdict, &observed)),
        expiring,
        changes: log.iter().take(CHANGES).map(ChangeJson::new).collect(),
        traffic: Charts::new(&observed.history, None, log.iter()),
    })
}

impl Clause {
    fn new(state: State, topic: &'static str, text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            state,
            topic,
        }
    }
}

fn about_hosts(counts: &Counts, newest: Option<&HostVerdict>) -> Vec<Clause> {
    let Some(newest) = newest else {
        let text = match counts.works {
            0 => "No host is configured".into(),
            1 => "The host works".into(),
            all => format!("All {} work", plural(all, "host")),
        };
        return vec![Clause::new(State::Works, "hosts", text)];
    };
    let clause = |state, count, singular, several| match count {
        0 => None,
        1 if newest.state() == state => Some(Clause::new(
            state,
            "newest",
            format!("{} {singular}", newest.host.pattern),
        )),
        1 => Some(Clause::new(state, "broken", format!("1 host {singular}"))),
        _ => Some(Clause::new(
            state,
            "broken",
            format!("{} {several}", plural(count, "host")),
        )),
    };
    let failing = clause(State::Fails, counts.fails, "fails", "fail");
    failing
        .into_iter()
        .chain(clause(
            State::Degraded,
            counts.degraded,
            "is degraded",
            "are degraded",
        ))
        .collect()
}

/// Those that work are only mentioned if there are no hosts.
fn about_relays(relays: &[Relay], is_alone: bool) -> Vec<Clause> {
    let clause = |state, singular, several| {
        let mut found = relays.iter().filter(|relay| relay.state() == state);
        let first = found.next()?;
        let text = match found.count() {
            0 => format!("{} {singular}", first.port),
            others => format!("{} {several}", plural(others + 1, "port")),
        };
        Some(Clause::new(state, "ports", text))
    };
    let broken = [
        clause(State::Fails, "fails", "fail"),
        clause(State::Degraded, "is degraded", "are degraded"),
    ];
    let mut clauses: Vec<_> = broken.into_iter().flatten().collect();
    if is_alone && clauses.is_empty() {
        clauses.extend(clause(State::Works, "works", "work"));
    }
    clauses
}

fn about_configuration(view: &View, survey: &Survey) -> impl Iterator<Item = Clause> {
    let stale = view
        .sources
        .iter()
        .find(|source| source.stale_since.is_some() || source.last_error.is_some());
    let others = other_diagnostics(survey, &view.diagnostics);
    let errors = others
        .iter()
        .filter(|it| it.severity == Severity::Error && it.reason != Reason::SettingsRejected)
        .count();
    let clauses = [
        stale.map(|source| {
            (
                "gateway",
                format!("changes of {} do not arrive", source.name),
            )
        }),
        view.settings
            .error
            .as_ref()
            .map(|_| ("gateway", "the new settings were rejected".into())),
        view.last_restart_error
            .as_ref()
            .map(|_| ("gateway", "the last restart failed".into())),
        view.pending_restart
            .first()
            .map(|setting| ("gateway", format!("{} requires a restart", setting.key))),
        (errors > 0).then(|| {
            (
                "problems",
                format!("the configuration has {}", plural(errors, "error")),
            )
        }),
    ];
    clauses
        .into_iter()
        .flatten()
        .map(|(topic, text)| Clause::new(State::Degraded, topic, text))
}

fn about_certificates(expiring: &[Expiring<'_>], now: i64) -> Option<Clause> {
    let days = usize::try_from((expiring.first()?.expires.0 - now) / DAY).unwrap_or(0);
    let soon = expiring.iter().filter(|certificate| certificate.soon);
    let when = if soon.clone().all(|it| it.expires.0 - now < 7 * DAY) {
        "this week"
    } else {
        "soon"
    };
    let (state, text) = match soon.count() {
        0 if days == 0 => (
            State::Works,
            "the next certificate expires within a day".into(),
        ),
        0 => (
            State::Works,
            format!("the next certificate expires in {}", plural(days, "day")),
        ),
        1 => (State::Degraded, format!("1 certificate expires {when}")),
        soon => (
            State::Degraded,
            format!("{} expire {when}", plural(soon, "certificate")),
        ),
    };
    Some(Clause::new(state, "certificates", text))
}

/// Each valid certificate with its first host, the next to expire first.
fn expiring(survey: &Survey) -> Vec<Expiring<'_>> {
    let mut seen = HashSet::new();
    let valid = survey
        .verdicts
        .iter()
        .filter(|verdict| verdict.tls == TlsState::Valid);
    let mut all: Vec<_> = valid
        .filter_map(|verdict| Some((&verdict.host.pattern, verdict.certificate.as_ref()?)))
        .filter(|(_, certificate)| seen.insert((&certificate.secret, certificate.pair.digest)))
        .map(|(host, it)| Expiring {
            host,
            expires: Time(it.pair.accepted_until),
            soon: expires_soon(&it.pair, survey.at),
        })
        .collect();
    all.sort_by_key(|certificate| certificate.expires);
    all
}
