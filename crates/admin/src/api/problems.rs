//! `/api/v1/problems`: each cause that affects hosts or ports, listed once, and then the remaining
//! errors and warnings.

mod crash;
mod exceeded;
mod overload;
mod watches;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::json::{DiagnosticJson, ObjectJson};
use portcullis_base::diagnostics::{Diagnostic, DiagnosticSet, Reason, Severity};
use portcullis_base::names::HostPattern;
use serde::{Deserialize, Serialize};

use super::changes::ChangeJson;
use super::query::{ApiRejection, Query, SearchTerm};
use crate::monitor::changes::RecentChange;
use crate::monitor::checks::clock::depends_on_clock;
use crate::monitor::health_report::HealthReport;
use crate::monitor::preceding::preceding_change;
use crate::monitor::problem::{Instructions, ServingProblem, ServingState, is_underlying};
use crate::monitor::relays::ListeningPort;
use crate::rfc3339::Rfc3339Time;
use crate::{AdminState, to_json};

const NAMED_HOSTS: usize = 5;

/// A [`ServingProblem`] with the first hosts and ports that it affects.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProblemJson {
    pub state: ServingState,
    pub reason: String,
    pub cause: String,
    pub symptom: String,
    pub object: Option<ObjectJson>,
    pub message: String,
    pub repair: Instructions,
    pub since: Rfc3339Time,
    pub hosts: Vec<String>,
    pub more_hosts: usize,
    pub ports: Vec<String>,
    pub more_ports: usize,
    /// This problem can be the cause of the ones after it.
    pub underlying: bool,
    pub preceded_by: Option<ChangeJson>,
}

/// The hosts and ports that a problem affects.
#[derive(Default)]
pub struct ProblemScope<'a> {
    hosts: Vec<&'a HostPattern>,
    ports: Vec<ListeningPort>,
    /// The commands or the manifest of the fix differ by host.
    has_own_repairs: bool,
}

impl ProblemJson {
    pub fn new(
        problem: &ServingProblem,
        scope: &ProblemScope<'_>,
        change: Option<&RecentChange>,
    ) -> Self {
        let ProblemScope { hosts, ports, .. } = scope;
        let mut repair = problem.repair.clone();
        if scope.has_own_repairs
            && let Some(first) = hosts.first()
        {
            repair.code += &format!("\n# This is for {first}. Adapt it for the other hosts.");
        }

        Self {
            state: problem.state,
            reason: problem.reason.as_str().into(),
            cause: problem.cause(),
            symptom: problem.symptom.into(),
            object: problem.object.as_ref().map(Into::into),
            message: problem.message.clone(),
            repair,
            since: Rfc3339Time(problem.since),
            hosts: hosts
                .iter()
                .take(NAMED_HOSTS)
                .map(ToString::to_string)
                .collect(),
            more_hosts: hosts.len().saturating_sub(NAMED_HOSTS),
            ports: ports
                .iter()
                .take(NAMED_HOSTS)
                .map(ListeningPort::to_string)
                .collect(),
            more_ports: ports.len().saturating_sub(NAMED_HOSTS),
            underlying: is_underlying(problem.reason),
            preceded_by: change.map(ChangeJson::new),
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProblemsResponse {
    pub problems: Vec<ProblemJson>,
    pub diagnostics: Vec<DiagnosticJson>,
    /// The length of the longer list.
    pub rows: usize,
    /// The number of entries that the limit has cut from both lists.
    pub more: usize,
    pub not_ready_because: Option<String>,
}

/// Lists the current problems and diagnostics. The `offset` and `limit` parameters apply to each of
/// the two lists.
pub fn problems(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, ApiRejection> {
    let view = state.view();
    let observed = state.monitor.observe(now);
    let offset = query.offset()?;
    let limit = query.limit()?;
    let mut causes = causes(&observed.survey);

    let mut from_process = overload::diagnostics(&state.workers, now);
    from_process.extend(crash::diagnostic(view.last_crash.as_ref(), now));
    let mut diagnostics: Vec<_> = from_process
        .iter()
        .chain(other_diagnostics(&observed.survey, &view.diagnostics))
        .collect();
    let configuration = &observed.survey.configuration;
    let exceeded = exceeded::diagnostics(&observed.history.errors, configuration, now);
    diagnostics.extend(&exceeded);

    // Underlying causes come before their symptoms.
    diagnostics.sort_by_key(|diagnostic| !is_underlying(diagnostic.reason));

    let search = query.search();
    causes.retain(|(problem, reach)| matches(problem, reach, &search));
    diagnostics.retain(|diagnostic| search.finds(diagnostic));
    let diagnostics = watches::merge(diagnostics);
    let rows = causes.len().max(diagnostics.len());
    let end = offset.saturating_add(limit);
    let more = causes.len().saturating_sub(end) + diagnostics.len().saturating_sub(end);

    let log = state.monitor.changes();
    let problems = causes
        .iter()
        .skip(offset)
        .take(limit)
        .map(|(problem, reach)| {
            ProblemJson::new(
                problem,
                reach,
                preceding_change(&log, problem, &reach.hosts),
            )
        });
    Ok(to_json(&ProblemsResponse {
        problems: problems.collect(),
        diagnostics: diagnostics
            .iter()
            .skip(offset)
            .take(limit)
            .map(|found| found.as_ref().into())
            .collect(),
        rows,
        more,
        not_ready_because: view.unready(),
    }))
}

/// Groups the problems of all hosts and ports by cause. The worst come first, then causes before
/// symptoms, then the newest.
fn causes(survey: &HealthReport) -> Vec<(&ServingProblem, ProblemScope<'_>)> {
    let mut causes = BTreeMap::new();
    for verdict in &survey.verdicts {
        for problem in &verdict.problems {
            let cause = causes.entry(problem.group());
            let (first, reach) = cause.or_insert((&**problem, ProblemScope::default()));
            reach.hosts.push(&verdict.host.pattern);
            reach.has_own_repairs |= first.repair != problem.repair;
        }
    }
    for relay in &survey.relays {
        for problem in &relay.problems {
            let cause = causes.entry(problem.group());
            let (_, reach) = cause.or_insert((&**problem, ProblemScope::default()));
            reach.ports.push(relay.port);
        }
    }

    let mut causes: Vec<_> = causes.into_values().collect();
    causes.sort_by_key(|(problem, _)| (problem.rank(), Reverse(problem.since)));
    causes
}

/// Returns the errors and warnings that are not already covered by a host's or port's problem, or
/// by a wrong clock.
pub fn other_diagnostics<'a>(survey: &HealthReport, all: &'a DiagnosticSet) -> Vec<&'a Diagnostic> {
    let mut reported = HashSet::new();
    for verdict in survey
        .verdicts
        .iter()
        .filter(|verdict| verdict.state() != ServingState::Works)
    {
        let reasons: HashSet<_> = verdict
            .problems
            .iter()
            .map(|problem| problem.reason)
            .collect();
        // The diagnostic about the clock has no object.
        if reasons.contains(&Reason::ClockWrong) {
            reported.insert((None, Reason::ClockWrong));
        }

        // The diagnostic behind a problem can be on any object that the host depends on, so all of
        // them count as reported.
        for object in verdict.objects(&survey.configuration) {
            reported.extend(reasons.iter().map(|reason| (Some(object.clone()), *reason)));
        }
    }

    for relay in &survey.relays {
        for problem in &relay.problems {
            // The diagnostic can be on the ConfigMap or route that defines the port, or on the
            // object that is at fault.
            reported.extend(
                [&relay.owner, &problem.object].map(|object| (object.clone(), problem.reason)),
            );
        }
    }

    // A wrong clock explains the diagnostics that depend on the time. On its own, `ClockWrong` is a
    // warning, so it hides an error only if it makes a host fail.
    let is_clock_wrong = survey.configuration.wrong_clock.is_some();
    let mut problems = survey.verdicts.iter().flat_map(|verdict| &verdict.problems);
    let fails_by_clock = problems.any(|problem| {
        problem.reason == Reason::ClockWrong && problem.state == ServingState::Fails
    });

    let is_other = |found: &&Diagnostic| {
        let blames_clock = fails_by_clock || is_clock_wrong && found.severity < Severity::Error;
        let is_explained = reported.contains(&(found.object.clone(), found.reason))
            || blames_clock && depends_on_clock(found.reason);
        // An informational diagnostic is not a problem.
        found.severity > Severity::Info && !is_explained
    };
    all.iter().filter(is_other).collect()
}

fn matches(
    problem: &ServingProblem,
    ProblemScope { hosts, ports, .. }: &ProblemScope<'_>,
    search: &SearchTerm,
) -> bool {
    search.finds(problem.cause())
        || search.finds(&problem.message)
        || hosts.iter().any(|host| search.finds_host(host))
        || ports.iter().any(|port| search.finds(port))
}
