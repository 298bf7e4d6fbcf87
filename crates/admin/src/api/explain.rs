//! `/api/v1/explain`: the steps that a request for a URL would take. [`dry_run`] decides them with
//! the code of the workers; this module only describes the result.

mod limits;
pub mod question;
pub mod steps;

use portcullis_base::clock::Timestamp;
use portcullis_proxy::dry_run::{self, DryRunConnection, DryRunOutcome};
use portcullis_snapshot::routing::gateways::SiteKey;
use serde::{Deserialize, Serialize};

use self::question::ExplainRequest;
use self::steps::{ExplainStep, StepState, Steps};
use super::query::{ApiRejection, Query};
use crate::monitor::checks::reach::is_behind_balancer;
use crate::monitor::health_report::HealthReport;
use crate::{AdminState, to_json};

const MAX_REDIRECTS: usize = 5;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExplainResponse {
    pub url: String,
    pub client: String,
    pub method: String,
    /// The gateway's port, if the URL has another one that is assumed to lead there.
    pub mapped_port: Option<u16>,
    pub host: Option<String>,
    /// The state of the worst step.
    pub state: StepState,
    /// Null if an endpoint gets the request, or if no HTTP response is sent.
    pub status: Option<u16>,
    pub steps: Vec<ExplainStep>,
}

/// Routes the request in `query` without sending it, and describes each step.
pub fn explain(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, ApiRejection> {
    let question = ExplainRequest::new(query, &state.shared.load().settings)?;
    let observed = state.monitor.observe(now);
    let survey = &observed.survey;

    // A site is the listening address and port at which the request would arrive. It is `None` if
    // that port is closed, and then there is no redirect to follow.
    let snapshot = &survey.configuration.snapshot;
    let site = question.site(snapshot);
    let local_port = site.map(|site| question.local_port(snapshot, site));
    let mut steps = simulate(&question, site, survey)?;
    if let Some(site) = site {
        follow_redirects(&mut steps, site, survey)?;
    }

    // States are ordered from worst to best, so the worst step decides.
    let worst = steps.list.iter().map(|step| step.state).min();
    Ok(to_json(&ExplainResponse {
        url: question.url.clone(),
        client: question.client.to_string(),
        method: question.request.method().to_string(),
        mapped_port: local_port.filter(|port| *port != question.port),
        host: steps.host.map(ToString::to_string),
        state: worst.unwrap_or(StepState::Works),
        status: steps.status.map(u16::from),
        steps: steps.list,
    }))
}

/// Returns the steps of one request. `site` is the listening address and port at which it arrives,
/// or `None` if the port is closed.
fn simulate<'a>(
    question: &'a ExplainRequest,
    site: Option<SiteKey>,
    survey: &'a HealthReport,
) -> Result<Steps<'a>, ApiRejection> {
    let snapshot = &survey.configuration.snapshot;
    let Some(site) = site else {
        let mut steps = Steps::new(question, survey, None, &snapshot.ingresses);
        steps.explain_closed_port();
        return Ok(steps);
    };

    let name = question.host.as_str();

    let only_redirects = question.is_for_redirect_port(snapshot);
    let arrival = DryRunConnection {
        site,
        server_name: question.is_tls.then_some(name),
        client: question.client,
        only_redirects,
    };
    let run = dry_run::run(snapshot, arrival, question.request.clone());
    let run = run
        .map_err(|error| ApiRejection::bad_request(format!("cannot explain this URL: {error}")))?;

    let host = snapshot.host_pattern(site, Some(name));
    let listener = snapshot.listener(site, Some(name));
    let mut steps = Steps::new(
        question,
        survey,
        host,
        listener.unwrap_or(&snapshot.ingresses),
    );
    steps.explain_removal();
    steps.status = match run {
        // The dry run does not check the scheme, but a real connection would fail before routing.
        _ if question.has_wrong_scheme(snapshot, site) => steps.explain_wrong_scheme(),
        DryRunOutcome::HandshakeRejected(error) => {
            steps.explain_rejected_handshake(&error);
            None
        }
        DryRunOutcome::Routed(certificate, routing) => {
            steps.explain_handshake(certificate.as_ref());
            // Plain HTTP and passthrough negotiate no cipher suite with the gateway.
            let policy = certificate.map(|_| snapshot.handshake_policy(site, Some(name)));
            if let Some(policy) = &policy {
                steps.explain_suites(policy.suites());
            }

            let status = steps.explain_request(&routing);

            // The dry run has no client certificate, so a real handshake would fail and there would
            // be no status.
            if policy.is_some_and(|policy| policy.requires_client_certificate()) {
                steps.explain_required_certificate();
                None
            } else {
                status
            }
        }
    };
    Ok(steps)
}

/// Follows redirects to HTTPS on the same host, and adds a step if they loop or the request fails
/// there.
fn follow_redirects(
    steps: &mut Steps<'_>,
    mut site: SiteKey,
    survey: &HealthReport,
) -> Result<(), ApiRejection> {
    let snapshot = &survey.configuration.snapshot;

    // Behind a load balancer that terminates TLS, the gateway cannot know where a redirect leads.
    if is_behind_balancer(snapshot, site) {
        return Ok(());
    }

    let mut redirected = steps.redirected.take();
    let mut visited = Vec::new();
    while let Some(question) = redirected
        && visited.len() < MAX_REDIRECTS
    {
        if visited.contains(&question.url) {
            steps.explain_redirect_loop(&question.url);
            break;
        }
        visited.push(question.url.clone());

        // The client reconnects to the same address, on the redirect's port. If that port is
        // closed, `target` is `None` and the simulation fails.
        let target = question.site_beside(snapshot, site);
        let next = simulate(&question, target, survey)?;
        if let Some(failure) = next
            .list
            .into_iter()
            .find(|step| step.state == StepState::Fails)
        {
            steps.explain_failed_redirect(&question.url, failure);
            break;
        }
        site = target.unwrap_or(site);
        redirected = next.redirected;
    }
    Ok(())
}
