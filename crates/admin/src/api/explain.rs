//! `/api/v1/explain`: the steps that a request for a URL would take. [`dry_run`] decides them with
//! the code of the workers; this module only describes the result.

mod limits;
pub mod question;
mod steps;

use std::net::IpAddr;

use http::StatusCode;
use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_proxy::dry_run::{self, Arrival, DryRun};
use serde::Serialize;

use self::question::Question;
use self::steps::{Step, Steps};
use super::query::{Query, Rejection};
use crate::monitor::problem::State;
use crate::{AdminState, to_json};

#[derive(Serialize)]
struct Explanation<'a> {
    url: &'a str,
    client: IpAddr,
    host: Option<&'a HostPattern>,
    /// State of the worst step.
    state: State,
    /// Null if an endpoint gets the request, or if no HTTP response is sent.
    status: Option<u16>,
    steps: Vec<Step>,
}

/// Routes the request in `query` without sending it, and describes each step.
pub fn explain(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, Rejection> {
    let question = Question::new(query)?;
    let observed = state.monitor.observe(now);
    if !observed.survey.configuration.is_served {
        let message = format!(
            "the gateway is not ready: {}",
            state.view().unready().unwrap_or_default()
        );
        return Err(Rejection {
            status: StatusCode::SERVICE_UNAVAILABLE,
            message,
        });
    }

    let snapshot = &observed.survey.configuration.snapshot;
    let site = question.site(snapshot);
    let name = question.host.as_str();
    let client = question.client;
    let only_redirects = !question.is_tls && snapshot.settings.redirect_port == Some(question.port);
    let arrival = Arrival {
        site,
        server_name: question.is_tls.then_some(name),
        client,
        only_redirects,
    };
    let run = dry_run::run(snapshot, arrival, question.request.clone());
    let run =
        run.map_err(|error| Rejection::bad_request(format!("cannot explain this URL: {error}")))?;

    let host = snapshot.host_pattern(site, Some(name));
    let listener = snapshot.listener(site, Some(name));
    let mut steps = Steps::new(
        &question,
        &observed.survey,
        host,
        listener.map(|listener| &**listener),
    );
    let status = match run {
        _ if question.has_wrong_scheme(snapshot) => steps.explain_wrong_scheme(),
        DryRun::HandshakeRejected(error) => {
            steps.explain_rejected_handshake(&error);
            None
        }
        DryRun::Routed(certificate, routing) => {
            steps.explain_handshake(certificate.as_ref());
            if certificate.is_some() {
                steps.explain_suites(snapshot.handshake_policy(site, Some(name)).suites());
            }
            steps.explain_request(&routing)
        }
    };

    let steps = steps.list;
    // States are ordered from worst to best, so the worst step decides.
    let state = steps
        .iter()
        .map(|step| step.state)
        .min()
        .unwrap_or(State::Works);
    Ok(to_json(&Explanation {
        url: &question.url,
        client,
        host,
        state,
        status: status.map(u16::from),
        steps,
    }))
}
