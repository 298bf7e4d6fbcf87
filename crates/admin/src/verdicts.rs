//! `/api/v1/verdicts`: the state of each host, the worst first.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use portcullis_base::diagnostics::Severity;
use portcullis_base::names::HostPattern;
use portcullis_certs::lifetime::expires_soon;
use serde::Serialize;

use super::access::Access;
use super::charts::rounded;
use super::ports::{self, PortJson};
use super::query::{Query, Rejection, Search};
use super::rfc3339::Time;
use super::{AdminState, routes, to_json};
use crate::monitor::Observed;
use crate::monitor::checks::certificates::TlsState;
use crate::monitor::configuration::Configuration;
use crate::monitor::problem::State;
use crate::monitor::relays::Relay;
use crate::monitor::series::{Minute, Series};
use crate::monitor::survey::HostVerdict;

#[derive(Serialize)]
pub struct VerdictJson<'a> {
    host: &'a HostPattern,
    state: State,
    tls: TlsState,
    symptom: &'static str,
    cause: Option<String>,
    message: Option<&'a str>,
    since: Option<Time>,
    /// Further hosts with the same cause, which have no row.
    more: usize,
    endpoints: routes::EndpointCounts,
    rate: f64,
    error_rate: f64,
    /// Attempts and errors.
    minutes: Vec<[u64; 2]>,
    expires: Option<Time>,
    soon: bool,
    access: Option<String>,
    /// `None` stands for routes without access rules.
    access_variants: BTreeSet<Option<String>>,
    configuration_errors: usize,
}

impl<'a> VerdictJson<'a> {
    pub fn new(verdict: &'a HostVerdict, Observed { survey, history }: &Observed) -> Self {
        let problem = verdict.problems.first();
        let series = history.of(&verdict.host.pattern);
        let minute = series.map(Series::last_minute).unwrap_or_default();
        let pair = verdict
            .certificate
            .as_ref()
            .map(|certificate| &certificate.pair);
        let access_variants = Access::summaries_of_host(&verdict.host);
        let diagnostics = verdict.other_diagnostics(&survey.configuration);
        Self {
            host: &verdict.host.pattern,
            state: verdict.state(),
            tls: verdict.tls,
            symptom: problem.map_or(verdict.tls.symptom(), |problem| problem.symptom),
            cause: problem.map(|problem| problem.cause()),
            message: problem.map(|problem| problem.message.as_str()),
            since: problem.map(|problem| Time(problem.since)),
            more: 0,
            endpoints: routes::EndpointCounts::of(&verdict.host, &survey.configuration),
            rate: rounded(history.per_second(minute.requests)),
            error_rate: rounded(minute.errors() as f64 / minute.attempts().max(1) as f64),
            minutes: series
                .into_iter()
                .flat_map(Series::minutes)
                .map(|it| [it.attempts(), it.errors()])
                .collect(),
            expires: pair.map(|pair| Time(pair.accepted_until)),
            soon: pair.is_some_and(|pair| expires_soon(pair, survey.at)),
            access: match access_variants.len() {
                0 | 1 => access_variants.first().cloned().flatten(),
                _ => Some("differs by route".into()),
            },
            access_variants,
            configuration_errors: diagnostics
                .filter(|it| it.severity == Severity::Error)
                .count(),
        }
    }
}

#[derive(Default, Serialize)]
pub struct Counts {
    pub fails: usize,
    pub degraded: usize,
    pub works: usize,
}

impl Counts {
    pub fn of<'a>(verdicts: impl IntoIterator<Item = &'a HostVerdict>) -> Self {
        let mut counts = Self::default();
        for verdict in verdicts {
            match verdict.state() {
                State::Fails => counts.fails += 1,
                State::Degraded => counts.degraded += 1,
                State::Works => counts.works += 1,
            }
        }
        counts
    }
}

pub fn verdicts(state: &AdminState, query: &Query, now: i64) -> Result<String, Rejection> {
    #[derive(Serialize)]
    struct Answer<'a> {
        counts: Counts,
        rows: usize,
        hosts: Vec<VerdictJson<'a>>,
        services: Vec<PortJson<'a>>,
        more_services: usize,
    }
    let flag = |name| {
        query
            .parse(name, "true or false")
            .map(Option::unwrap_or_default)
    };
    let search = query.search();
    let cause = query.get("cause");
    let only_broken = flag("broken")?;
    let groups = flag("group")?;
    let observed = state.monitor.observe(now);
    let configuration = &observed.survey.configuration;

    let mut found: Vec<_> = observed.survey.verdicts.iter().collect();
    found.retain(|it| matches(it, &search, configuration));
    found.retain(|it| {
        cause.is_none_or(|cause| it.problems.iter().any(|problem| problem.cause() == cause))
    });
    if only_broken {
        found.retain(|verdict| verdict.state() != State::Works);
    }
    let counts = Counts::of(found.iter().copied());
    let minute = |it: &HostVerdict| {
        observed
            .history
            .of(&it.host.pattern)
            .map(Series::last_minute)
            .unwrap_or_default()
    };
    let error_rate = |minute: Minute| minute.errors() * 1_000_000 / minute.attempts().max(1);
    match query.get("sort").unwrap_or("worst") {
        "worst" => found.sort_by_key(|verdict| urgency(verdict)),
        "requests" => found.sort_by_cached_key(|verdict| Reverse(minute(verdict).requests)),
        "errors" => found.sort_by_cached_key(|verdict| Reverse(error_rate(minute(verdict)))),
        "host" => {}
        other => {
            return Err(Rejection::invalid(
                "sort",
                other,
                "worst, host, requests or errors",
            ));
        }
    }
    let rows = if groups {
        by_cause(found)
    } else {
        found.into_iter().map(|verdict| (verdict, 0)).collect()
    };
    let page = rows.iter().skip(query.offset()?).take(query.limit()?);
    let hosts = page.map(|&(verdict, more)| VerdictJson {
        more,
        ..VerdictJson::new(verdict, &observed)
    });
    let is_listed = |relay: &Relay| {
        (!only_broken || relay.state() != State::Works)
            && cause.is_none_or(|cause| {
                relay
                    .problems
                    .iter()
                    .any(|problem| problem.cause() == cause)
            })
    };
    let (services, more_services) = ports::services(&observed.survey, query, is_listed)?;
    Ok(to_json(&Answer {
        counts,
        rows: rows.len(),
        hosts: hosts.collect(),
        services,
        more_services,
    }))
}

/// Sort key: the worst first, then the newest.
pub fn urgency(verdict: &HostVerdict) -> (State, Reverse<Option<i64>>) {
    (
        verdict.state(),
        Reverse(verdict.problems.first().map(|problem| problem.since)),
    )
}

/// The first host of each cause, with the number of the others.
fn by_cause(verdicts: Vec<&HostVerdict>) -> Vec<(&HostVerdict, usize)> {
    let mut rows = Vec::<(_, usize)>::new();
    let mut positions = HashMap::new();
    for verdict in verdicts {
        let cause = verdict
            .problems
            .first()
            .map(|problem| (problem.state, problem.reason, &problem.object));
        let position = cause.map(|cause| *positions.entry(cause).or_insert(rows.len()));
        match position.and_then(|position| rows.get_mut(position)) {
            Some((_, more)) => *more += 1,
            None => rows.push((verdict, 0)),
        }
    }
    rows
}

fn matches(verdict: &HostVerdict, search: &Search, configuration: &Configuration) -> bool {
    search.finds(&verdict.host.pattern)
        || verdict
            .problems
            .iter()
            .any(|problem| search.finds(&problem.message))
        || verdict
            .objects(configuration)
            .iter()
            .any(|object| search.finds(object))
}
