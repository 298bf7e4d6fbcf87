//! `limit_req` of snippets: a request above the rate of a zone waits for its turn, or is refused.

use std::time::Duration;

use portcullis_net::subscriber::network_of;
use portcullis_settings::snippets::rate_rules::{RateRule, RateRules};
use portcullis_settings::snippets::request_text::RequestValues;
use portcullis_snapshot::hosts::Route;
use portcullis_snapshot::limits::Rate;
use portcullis_telemetry::reasons::Reason;

use crate::exchange::limiter::ExceededLimit;
use crate::pipeline::accel::Redirected;
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::{self, Scripted};

/// Subrequests and the targets of `X-Accel-Redirect` do not count.
#[inline]
pub fn apply_to(request: &ClientRequest<'_>, route: &Route, scripted: Option<&Scripted>) -> bool {
    scripted.is_some_and(|scripted| {
        blocks(route, scripted).any(|(rates, _)| !rates.rules.is_empty())
            && request.visitor().connection.subrequest.is_none()
            && request.head().extensions().get::<Redirected>().is_none()
    })
}

/// The rules of all blocks around the request, each with whether it is the host. For a zone, the first one counts: the
/// innermost, except that a guest cannot relax that of the owner.
fn blocks<'a>(
    route: &'a Route,
    scripted: &'a Scripted,
) -> impl Iterator<Item = (&'a RateRules, bool)> + Clone {
    let host = scripted.host.iter().map(|snippet| (&snippet.rates, true));
    let inner =
        scripted.locations.iter().rev().chain(&route.policy.snippet).map(|snippet| (&snippet.rates, false));
    host.clone().filter(|_| scripted.of_owner.is_some()).chain(inner).chain(host)
}

pub async fn admit(
    request: &ClientRequest<'_>,
    route: &Route,
    context: &RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let Some(scripted) = context.scripted.as_deref() else { return Ok(()) };
    let (settings, limiter) = (&context.settings.settings, &context.connection.pipeline.limiter);
    let (definitions, blocks) = (settings.http_snippet.definitions(), blocks(route, scripted));
    let status = blocks.clone().find_map(|(rates, _)| rates.status).or_else(|| definitions?.rate_status);
    let status = status.unwrap_or_else(|| ExceededLimit::Requests.status(settings));
    let refusal = || Refusal::with_status(status, Reason::RateLimited, "rate limit exceeded");

    let values = scripted::values(Some(scripted), request, Some(route));
    let values = RequestValues { client: network_of(values.client), ..values };
    let of_owner = scripted.of_owner.as_ref().map(|(variables, _)| variables);
    let (mut counted, mut delay) = (Vec::new(), Duration::ZERO);
    let stated = blocks.clone().filter_map(|(rates, _)| rates.is_dry_run);
    let (innermost, is_ever_off) = (stated.clone().next(), stated.clone().any(|is_on| !is_on));
    let rules = blocks.flat_map(|(rates, is_host)| rates.rules.iter().rev().map(move |it| (it, is_host)));
    let is_dry = |rule: &RateRule| match rule.is_dry_run {
        Some(is_on) => is_on && innermost != Some(false),
        None => !is_ever_off && definitions.is_some_and(|it| it.is_dry_run),
    };
    for (rule, is_of_host) in rules.clone() {
        // The zone of a rule that is still in use can be gone from the settings.
        let zone = definitions.and_then(|it| it.zone(&rule.zone)).ok_or_else(refusal)?;
        let is_dry_run = is_dry(rule);
        // A dry run must not stand in for a rule that is enforced.
        let is_enforced = |it: &RateRule| it.zone == rule.zone && !is_dry(it);
        if counted.contains(&&zone.name) || is_dry_run && rules.clone().any(|(it, _)| is_enforced(it)) {
            continue;
        }
        counted.push(&zone.name);
        let key = zone.key.fill_bytes(&values.for_host(of_owner.filter(|_| is_of_host)));
        Refusal::check_work()?;
        if key.is_empty() {
            continue;
        }
        let times = |requests: u32| zone.interval.saturating_mul(requests.into());
        let rate = Rate { interval: zone.interval, burst: times(rule.burst) };
        match limiter.charge_zone(&zone.name, &key, rate, context.record.started()) {
            None if is_dry_run => {
                tracing::warn!(zone = &*zone.name, "limit_req would refuse a request (dry run)")
            }
            None => return Err(refusal()),
            Some(_) if is_dry_run => {}
            Some(early) => {
                delay = delay.max(early.saturating_sub(Duration::from_nanos(times(rule.undelayed))))
            }
        }
    }
    if !delay.is_zero() {
        let _place = limiter.wait().ok_or_else(refusal)?;
        tokio::time::sleep(delay).await;
    }
    Ok(())
}
