//! A route's limits: rate and concurrent requests per client, and the body size. Subrequests do not
//! count.

use std::borrow::Cow;

use http::header::{CONTENT_LENGTH, RETRY_AFTER};
use http_body::Body;
use portcullis_base::work;
use portcullis_net::subscriber::network_of;
use portcullis_snapshot::access::limits::{Credential, LimitKey, Limits};
use portcullis_snapshot::routing::hosts::{Route, RoutePolicy};
use portcullis_snippets::request_text::RequestValues;
use portcullis_telemetry::reasons::Reason;

use super::certificate::CertificateFields;
use super::identities::Identities;
use crate::exchange::limiter::{ExceededLimit, InFlightSlot, LimitedObject};
use crate::exchange::record::RequestRecord;
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::scripted;

/// Whether the route itself verifies `credential`. Otherwise its Gateway does.
fn verifies(policy: &RoutePolicy, credential: &Credential) -> bool {
    let rules = &policy.authentication;
    match credential {
        Credential::Claim(_) => rules.token().is_some(),
        Credential::Login => rules.oidc().is_some(),
        Credential::ApiKey => rules.api_key().is_some(),
        Credential::User => rules.password().is_some(),
    }
}

/// Counts the request against all limits that do not depend on the route's authentication. Returns
/// a slot if concurrent requests are limited.
#[inline(never)]
pub fn admit(
    request: &ClientRequest<'_>,
    route: &Route,
    certificate: Option<&CertificateFields>,
    context: &RequestContext<'_>,
) -> Result<Option<InFlightSlot>, Box<Refusal>> {
    // A route without limits counts nothing. Nor does a subrequest count, because the gateway has
    // sent it.
    let Some(limits) = applicable_limits(request, route) else {
        return Ok(None);
    };

    let client = request.visitor().address.client;
    let limiter = &context.connection.pipeline.limiter;
    let slot = limiter.open(limits, LimitedObject::of(route), client);
    let slot = slot.map_err(|exceeded| refusal(exceeded, context))?;

    // A limit is skipped if this returns `None` for its key. With an empty value, it counts by
    // client address.
    let key_value = |key: &LimitKey| match key {
        LimitKey::Address => Some(Cow::default()),
        LimitKey::Text(key, _) => {
            let values = scripted::values(context.scripted.as_deref(), request, Some(route));
            let text = key.fill_unless_empty(&RequestValues {
                client: network_of(client),
                ..values
            });
            // If the allowance is exhausted, the text may be truncated, and the request is refused
            // below.
            (!work::is_exhausted()).then(|| text.into())
        }
        LimitKey::Certificate => {
            let subject = certificate.and_then(CertificateFields::verified_subject);
            Some(subject.unwrap_or_default().into())
        }
        // `admit_credentials` counts these after authentication.
        LimitKey::Credential(credential) if verifies(&route.policy, credential) => None,
        // The route does not verify this credential, so only its Gateway can have done so. Without
        // a verified value, the limit counts by client address.
        LimitKey::Credential(credential) => match &context.filtering {
            Some(filtering) => Some(filtering.identities.value(credential)),
            None => Some(Cow::default()),
        },
    };

    charge(request, route, limits, key_value, context)?;
    Refusal::check_work()?;
    Ok(slot)
}

/// Counts an authenticated request for the limits that [`admit`] leaves out.
pub fn admit_credentials(
    request: &ClientRequest<'_>,
    route: &Route,
    identities: &Identities,
    context: &RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let Some(limits) = applicable_limits(request, route) else {
        return Ok(());
    };
    let key_value = |key: &LimitKey| match key {
        LimitKey::Credential(credential) if verifies(&route.policy, credential) => {
            Some(identities.value(credential))
        }
        _ => None,
    };
    charge(request, route, limits, key_value, context)
}

fn applicable_limits<'a>(request: &ClientRequest<'_>, route: &'a Route) -> Option<&'a Limits> {
    let limits = route.policy.limits.as_deref()?;
    request.sender().is_peer().then_some(limits)
}

fn charge<'v>(
    request: &ClientRequest<'_>,
    route: &Route,
    limits: &Limits,
    key_value: impl Fn(&LimitKey) -> Option<Cow<'v, [u8]>>,
    context: &RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let limiter = &context.connection.pipeline.limiter;
    let client = request.visitor().address.client;
    limiter
        .charge(
            limits,
            LimitedObject::of(route),
            client,
            key_value,
            context.record.started(),
        )
        .map_err(|exceeded| refusal(exceeded, context))
}

fn refusal(exceeded: ExceededLimit, context: &RequestContext<'_>) -> Box<Refusal> {
    const RATE: &str = "rate limit exceeded";
    let status = exceeded.status(&context.settings.settings);
    let reason = exceeded.reason();

    match exceeded {
        ExceededLimit::Requests => Refusal::with_status(status, reason, RATE),
        ExceededLimit::Connections => Refusal::with_status(
            status,
            reason,
            "too many concurrent requests from your address",
        ),
        ExceededLimit::Global(wait) => {
            // `Retry-After` is rounded up, so that the client does not retry too early.
            let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
            Refusal::with_status(status, reason, RATE).with_field(RETRY_AFTER, seconds.into())
        }
    }
}

/// Rejects a Content-Length above the limit. `prepare` limits bodies without one.
#[inline]
pub fn check_body(
    request: &ClientRequest<'_>,
    max_body: Option<u64>,
    record: &mut RequestRecord,
) -> Result<(), Box<Refusal>> {
    let stated = request.head().body().size_hint().exact();
    let stated = stated.or_else(|| {
        let length = request.headers().get(CONTENT_LENGTH)?;
        length.to_str().ok()?.parse().ok()
    });
    record.received = stated.unwrap_or_default();

    if max_body.is_some_and(|limit| record.received > limit) {
        return Err(Refusal::new(
            Reason::BodyTooLarge,
            "the request body is too large (proxy-body-size)",
        ));
    }
    Ok(())
}
