//! Redirects to HTTPS, and a route's own redirects.

use http::uri::PathAndQuery;
use http::{HeaderValue, StatusCode, Uri};
use portcullis_base::ip::is_private;
use portcullis_base::names::canonical_host;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::{HostConfig, Route, RouteAction};
use portcullis_snapshot::routing::redirects::{Redirect, RedirectScope, RequestedUrl};
use portcullis_snippets::request_text::RequestValues;
use portcullis_telemetry::reasons::Reason;

use super::view::RouteView;
use crate::exchange::headers::forwarded::forwarded_https;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::responses;
use crate::pipeline::scripted::{self, SnippetState};

/// Redirects if the route does, or if its `rewrite-target` is a URL.
#[inline]
pub fn follow(
    request: &ClientRequest<'_>,
    route: &Route,
    scripted: Option<&SnippetState>,
) -> Result<(), Box<Refusal>> {
    let values = || scripted::values(scripted, request, Some(route)).in_rewrite_phase();
    let rewrite = route
        .rewrite
        .as_ref()
        .and_then(|rewrite| Some((rewrite, rewrite.redirect.as_ref()?)));

    let (status, location) = match (&route.action, rewrite) {
        (RouteAction::Redirect(redirect), _) => (
            redirect.status,
            fill(request, redirect, &values())
                .ok_or("the request has no Host header, or results in an invalid redirect"),
        ),
        // A redirect needs no backend, so it also works for a rule without paths.
        (
            RouteAction::Forward(_) | RouteAction::Split(_) | RouteAction::NotFound,
            Some((rewrite, url)),
        ) => {
            let location = HeaderValue::from_bytes(
                url.fill(&rewrite.captures(request.path()), &values())
                    .as_bytes(),
            );
            (
                StatusCode::FOUND,
                location.map_err(|_| "the request results in an invalid redirect"),
            )
        }
        // Either nothing redirects, or the route has a fixed response or fails closed, which
        // `rewrite-target` does not override.
        _ => return Ok(()),
    };

    // This flag is set when the namespace that owns the host denies a request for another
    // namespace's route. That route must not respond to the client, not even with a redirect.
    if scripted.is_some_and(|scripted| scripted.is_denied_by_host) {
        return Err(Refusal::address_denied());
    }
    let location = location.map_err(Refusal::bad_request)?;
    Err(Refusal::ready(
        responses::redirect(status, location),
        Reason::Redirect,
    ))
}

/// Redirects to an error page. Returns `None` if the request is for that page, to avoid a loop.
pub fn to_error_page(
    request: &ClientRequest<'_>,
    redirect: &Redirect,
    reason: Reason,
) -> Option<Box<Refusal>> {
    let location = fill(request, redirect, &request.values())?;
    let target: Uri = location.to_str().ok()?.parse().ok()?;

    let is_ours = target
        .host()
        .is_none_or(|host| canonical_host(host).ok().as_deref() == request.origin().0.as_deref());
    if is_ours && target.path() == request.uri().path() {
        return None;
    }
    Some(Refusal::ready(
        responses::redirect(redirect.status, location),
        reason,
    ))
}

fn fill(
    request: &ClientRequest<'_>,
    redirect: &Redirect,
    values: &RequestValues<'_>,
) -> Option<HeaderValue> {
    let (host, port) = request.origin();
    let requested = RequestedUrl {
        host: host.as_deref(),
        port,
        ..request.url()
    };
    redirect
        .location
        .fill_with(&requested, Some(values))
        .and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok())
}

/// Redirects plain HTTP requests to HTTPS. This precedes the route's redirects within the same
/// host, so that browsers learn HSTS for that host.
pub fn to_https(
    view: &RouteView<'_>,
    rules: &HostConfig,
    route: &Route,
) -> Result<(), Box<Refusal>> {
    let Some(location) = https_location(view, rules, route) else {
        return Ok(());
    };

    report_untrusted(view);
    let status = Redirect::status(view.settings().http_redirect_code);
    Err(Refusal::ready(
        responses::redirect(status, location),
        Reason::HttpsRedirect,
    ))
}

/// Returns the redirect to `rule` on the HTTPS listener at `site`, or `None` without a host.
#[cold]
pub fn to_site(view: &RouteView<'_>, site: SiteKey, rule: &Route) -> Option<Box<Refusal>> {
    let port = match view.snapshot.gateways.site(site)?.port {
        443 => https_port(view, rule),
        port => format!(":{port}"),
    };
    let host = view.request.origin().0?;
    let url = format!("https://{host}{port}{}", path_and_query(view.request));

    let status = Redirect::status(view.settings().http_redirect_code);
    let response = responses::redirect(status, HeaderValue::from_bytes(url.as_bytes()).ok()?);
    Some(Refusal::ready(response, Reason::HttpsRedirect))
}

/// Returns the response to any request on `redirect-port`.
#[cold]
pub fn for_redirect_port(view: &RouteView<'_>) -> Box<Refusal> {
    let target = path_and_query(view.request);
    let (host, _) = view.request.origin();
    let location = host.map(|host| format!("https://{host}{target}"));

    match location.and_then(|location| HeaderValue::from_bytes(location.as_bytes()).ok()) {
        Some(location) => {
            let status = Redirect::status(view.settings().redirect_port_code);
            Refusal::ready(responses::redirect(status, location), Reason::HttpsRedirect)
        }
        None => Refusal::bad_request("the request has no Host header"),
    }
}

/// Reports a peer that is not trusted, but sent `X-Forwarded-Proto: https` in a request that is
/// redirected to HTTPS: probably a load balancer, behind which the redirect loops.
fn report_untrusted(view: &RouteView<'_>) {
    let peer = view.connection().peer.ip();
    // Any client on the internet can send this header if no load balancer is expected.
    let is_likely = view.settings().use_forwarded_headers || is_private(peer);
    if is_likely && forwarded_https(view.request.headers()) == Some(true) {
        view.connection().pipeline.untrusted_peers.note(peer);
    }
}

/// Whether a peer in a private network reports HTTPS, although `proxy-real-ip-cidr` may list only a
/// CDN. Nothing but the redirect relies on this.
fn is_behind_balancer(view: &RouteView<'_>) -> bool {
    view.settings().use_forwarded_headers
        && is_private(view.connection().peer.ip())
        && forwarded_https(view.request.headers()) == Some(true)
}

/// Whether the redirect to HTTPS comes before the route's own `redirect`.
#[inline]
fn https_precedes(redirect: &Redirect, view: &RouteView<'_>, host: &str) -> bool {
    match redirect.location.scope() {
        RedirectScope::Host => true,
        // Without a certificate for this host, browsers would show a warning instead of following
        // the redirect.
        RedirectScope::Scheme => {
            let snapshot = view.snapshot;
            let mut entries = snapshot.named_entries(&snapshot.ingresses, host);
            !view.is_for_ingresses() || entries.next().is_some()
        }
        RedirectScope::Anywhere => false,
    }
}

#[inline]
fn path_and_query<'a>(request: &'a ClientRequest<'_>) -> &'a str {
    request
        .uri()
        .path_and_query()
        .map_or("/", PathAndQuery::as_str)
}

/// Returns the HTTPS URL for the request, or `None` if it must not be redirected.
fn https_location(view: &RouteView<'_>, rules: &HostConfig, route: &Route) -> Option<HeaderValue> {
    if view.request.visitor().is_https() || !rules.wants_https(route) {
        return None;
    }

    // The load balancer has terminated TLS, so the redirect would loop. In nginx mode, a private
    // peer is believed about that even if `proxy-real-ip-cidr` does not list it.
    if route.policy.is_nginx && is_behind_balancer(view) {
        return None;
    }

    let host = view.request.origin().0?;

    // The route's own redirect comes first if it can change the scheme. It also does if it can
    // change the host and this Ingress host has no certificate, because browsers would show a
    // warning instead of following it.
    if let RouteAction::Redirect(redirect) = &route.action
        && !https_precedes(redirect, view, &host)
    {
        return None;
    }

    // `https://host` and `https://host/` are equivalent (RFC 3986, section 6.2.3); ingress-nginx
    // sends the former.
    let target = match path_and_query(view.request) {
        "/" if !route.policy.preserve_trailing_slash => "",
        target => target,
    };

    let port = https_port(view, route);
    HeaderValue::from_bytes(format!("https://{host}{port}{target}").as_bytes()).ok()
}

/// Returns the port for a URL that leads to the HTTPS port, with its colon, or else nothing.
fn https_port(view: &RouteView<'_>, route: &Route) -> String {
    // A client that names the HTTP port reaches the gateway directly, without a load balancer that
    // maps ports.
    let is_direct = view.request.origin().1 == Some(view.settings().http_port);

    // 443 is the default, and 0 stands for a port that the kernel picks, so neither belongs in the
    // URL.
    match view.settings().https_port {
        port if (route.policy.port_in_redirects || is_direct) && !matches!(port, 0 | 443) => {
            format!(":{port}")
        }
        _ => String::new(),
    }
}
