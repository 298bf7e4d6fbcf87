//! Finds the guards of a file's own path, if a request reaches the file by another one: as an index, a
//! twin, a fallback or the target of a link.

use std::ptr;

use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snippets::access_rules::Satisfy;
use portcullis_telemetry::reasons::Reason;

use super::{ServedRequest, SimulatedRouting};
use crate::pipeline::context::CoveringRule;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::route::covering::guard_pass::for_guard_pass;
use crate::pipeline::route::matching;

/// Returns the guards of `path` that a request on `route` has yet to pass. Fails if the path is closed
/// to this client, or its guards cannot run for another path.
pub fn missing_guards(
    request: &ClientRequest<'_>,
    route: &Route,
    service: &ObjectName,
    path: &str,
) -> Result<Option<CoveringRule>, Box<Refusal>> {
    let snapshot = request.snapshot();
    let Some(host) = matching::find(request, snapshot).0.rules else {
        return Ok(None);
    };
    let served = ServedRequest {
        request,
        snapshot,
        host,
        rule: route,
        forwarding: None,
        scripted: None,
    };
    if !served.belongs_to(path, service) {
        return Ok(None);
    }

    let denied = || {
        Refusal::new(
            Reason::Forbidden,
            "the file has access rules: request its own path",
        )
    };
    let reached = served.simulate(path);
    if reached.is_blocked() || served.other_covering(path).is_some() {
        return Err(denied());
    }
    let (own_host, rule) = match &reached {
        SimulatedRouting::Routed(own_host, rule, _) => (*own_host, rule),
        SimulatedRouting::Unrouted => return Ok(None),
        SimulatedRouting::GuardedBySetting | SimulatedRouting::Answered(_) => return Err(denied()),
    };

    let mut missing = rule
        .guards()
        .filter(|guard| !route.has_guard(*guard))
        .peekable();
    let is_same_host = ptr::eq(own_host, &**host);
    if missing.peek().is_none() && is_same_host {
        return Ok(None);
    }

    // Only the `route` stage checks certificates, redirects to HTTPS, and combines a snippet's address
    // rules with credentials.
    if !is_same_host
        || missing.any(|guard| matches!(guard, Guard::ClientCertificate(_)))
        || host.wants_https(rule) && !request.visitor().is_https()
        || rule.policy.snippet.is_some() && rule.policy.satisfy == Satisfy::Any
    {
        return Err(denied());
    }
    Ok(Some(CoveringRule {
        route: for_guard_pass(rule, route).into(),
        scripted: Box::default(),
    }))
}
