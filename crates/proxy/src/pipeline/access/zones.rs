//! `limit_req` of snippets: a request above the rate of a zone waits for its turn, or is refused.

use std::time::Duration;

use portcullis_net::subscriber::network_of;
use portcullis_snapshot::access::limits::Rate;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snippets::rate_rules::{RateRule, RateRules};
use portcullis_snippets::request_text::RequestValues;
use portcullis_telemetry::reasons::Reason;

use crate::exchange::limiter::ExceededLimit;
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted::{self, Scripted};

/// Subrequests and the targets of `X-Accel-Redirect` do not count.
#[inline]
pub fn apply_to(request: &ClientRequest<'_>, route: &Route, scripted: Option<&Scripted>) -> bool {
    scripted.is_some_and(|scripted| {
        blocks(route, scripted).any(|(rates, _)| !rates.rules.is_empty())
            && request.sender().has_chosen_url()
    })
}

/// The blocks around the request, the innermost first, each with whether it is the host.
fn blocks<'a>(
    route: &'a Route,
    scripted: &'a Scripted,
) -> impl Iterator<Item = (&'a RateRules, bool)> + Clone {
    let of_route = &scripted.base.as_deref().unwrap_or(route).policy.snippet;
    let inner = scripted
        .locations
        .iter()
        .rev()
        .chain(of_route)
        .map(|snippet| (&snippet.rates, false));
    inner.chain(scripted.host.iter().map(|snippet| (&snippet.rates, true)))
}

/// A `limit_req` that applies to the request.
struct InForce<'a> {
    rule: &'a RateRule,
    is_of_host: bool,
    is_dry_run: bool,
}

/// As in nginx, the rules of a block replace those around it; but no Ingress lifts those of the settings, and no guest
/// those of the owner. These come first.
fn in_force<'a>(
    route: &'a Route,
    scripted: &'a Scripted,
    is_dry_by_default: bool,
) -> Vec<InForce<'a>> {
    let stated = blocks(route, scripted).filter_map(|(rates, _)| rates.is_dry_run);
    let innermost = stated.clone().next();
    let is_ever_off = stated.clone().any(|is_on| !is_on);
    let mut rules: Vec<(bool, InForce<'_>)> = Vec::new();
    for (rates, is_of_host) in blocks(route, scripted) {
        let inner = rules.len();
        let is_of_owner = is_of_host && scripted.of_owner.is_some();
        for rule in rates.rules.iter().rev() {
            let is_replaced = rules
                .iter()
                .take(inner)
                .any(|(_, it)| it.rule.is_of_settings == rule.is_of_settings);
            let binds = rule.is_of_settings || is_of_owner;
            let is_dry_run = match (binds, rule.is_dry_run) {
                (false, _) => innermost.unwrap_or(is_dry_by_default),
                (true, Some(is_on)) => is_on && innermost != Some(false),
                (true, None) => is_dry_by_default && !is_ever_off,
            };
            rules.extend((is_of_owner || !is_replaced).then_some((
                binds,
                InForce {
                    rule,
                    is_of_host,
                    is_dry_run,
                },
            )));
        }
    }
    rules.sort_by_key(|(binds, _)| !binds);
    rules.into_iter().map(|(_, rule)| rule).collect()
}

pub async fn admit(
    request: &ClientRequest<'_>,
    route: &Route,
    context: &RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let Some(scripted) = context.scripted.as_deref() else {
        return Ok(());
    };
    let settings = &context.settings.settings;
    let limiter = &context.connection.pipeline.limiter;
    let definitions = settings.http_snippet.definitions();
    let status = blocks(route, scripted)
        .find_map(|(rates, _)| rates.status)
        .or_else(|| definitions?.rate_status);
    let status = status.unwrap_or_else(|| ExceededLimit::Requests.status(settings));
    let refusal = || Refusal::with_status(status, Reason::RateLimited, "rate limit exceeded");

    let values = scripted::values(Some(scripted), request, Some(route));
    let values = RequestValues {
        client: network_of(values.client),
        ..values
    };
    let of_owner = scripted.of_owner.as_ref().map(|(variables, _)| variables);
    let mut counted = Vec::new();
    let mut delay = Duration::ZERO;
    let rules = in_force(route, scripted, definitions.is_some_and(|it| it.is_dry_run));
    for &InForce {
        rule,
        is_of_host,
        is_dry_run,
    } in &rules
    {
        // The zone of a rule that is still in use can be gone from the settings.
        let zone = definitions
            .and_then(|it| it.zone(&rule.zone))
            .ok_or_else(refusal)?;
        // A dry run must not stand in for a rule that is enforced.
        let is_enforced = |it: &InForce<'_>| it.rule.zone == rule.zone && !it.is_dry_run;
        if counted.contains(&&zone.name) || is_dry_run && rules.iter().any(is_enforced) {
            continue;
        }
        counted.push(&zone.name);
        let key = zone
            .key
            .fill_bytes(&values.for_host(of_owner.filter(|_| is_of_host)));
        Refusal::check_work()?;
        if key.is_empty() {
            continue;
        }
        let times = |requests: u32| zone.interval.saturating_mul(requests.into());
        let rate = Rate {
            interval: zone.interval,
            burst: times(rule.burst),
        };
        match limiter.charge_zone(&zone.name, &key, rate, context.record.started()) {
            None if is_dry_run => {
                tracing::warn!(
                    zone = &*zone.name,
                    "limit_req would refuse a request (dry run)"
                )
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
