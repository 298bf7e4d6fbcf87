//! Rejects requests on a connection that was opened for a different host (RFC 9110, section
//! 15.5.20).

use portcullis_telemetry::reasons::Reason;
use portcullis_tls::accept::{ServedIdentity, TlsPort};

use super::matching::is_on_listener;
use super::view::RouteView;
use crate::pipeline::refusal::Refusal;

/// Responds with 421 unless the TLS connection fits the request's host.
///
/// The connection's certificate must cover the host, and the handshake must have required the
/// client certificate that the host requires now. If only the host's CA has changed since, the
/// client certificate is verified again. The host must also allow the negotiated TLS version and
/// cipher suite.
pub fn check(view: &RouteView<'_>) -> Result<(), Box<Refusal>> {
    // Plain HTTP has no handshake to compare with.
    let Some(identity) = &view.connection().tls else {
        return Ok(());
    };

    let Some(listener) = view.listener else {
        // No listener has the host, so the response will be 404.
        return Ok(());
    };

    // Gateway API requires 421 if the connection's server name selects another listener than the
    // host does.
    if listener.is_gateway() && !is_on_listener(view, identity, listener) {
        return Err(Refusal::misdirected());
    }

    check_negotiated(view, identity)?;

    let is_covered = covers_host(view, identity);
    let meets_policy = meets_tls_policy(view, identity);
    // The backend terminates TLS for a passthrough host, so the client needs a new connection. Only
    // the HTTPS port passes connections through.
    let is_passed_through = identity.port == TlsPort::Https
        && view.rules.is_some_and(|host| host.passthrough.is_some());
    // The certificate may belong to a namespace or folder that this listener or host may not use.
    let is_allowed = view
        .snapshot
        .may_use(&identity.certificate, listener, view.rules);
    if is_covered && is_allowed && meets_policy && !is_passed_through {
        Ok(())
    } else if !meets_policy {
        // This also closes a connection that was made for this host, because a browser would repeat
        // the request on it.
        Err(outdated(view))
    } else {
        Err(Refusal::misdirected())
    }
}

/// Returns the response if the handshake did not request the client certificates that the host
/// needs now. A connection for that same host is closed, because a browser would repeat the request
/// on it.
#[cold]
pub fn outdated(view: &RouteView<'_>) -> Box<Refusal> {
    let connection = view.connection();
    if connection.sni() == view.request.host()
        && let Some(counted) = &connection.counted
    {
        counted.set_outdated();
    }
    Refusal::misdirected()
}

/// Refuses a connection whose TLS version or cipher suite the host does not allow now. Its server
/// name, and the policy at the time of its handshake, do not matter.
#[inline]
fn check_negotiated(view: &RouteView<'_>, identity: &ServedIdentity) -> Result<(), Box<Refusal>> {
    let listener = view.listener.map(|listener| &**listener);
    if identity.has_suite_of(view.snapshot.https_policy(listener, view.rules)) {
        return Ok(());
    }

    end_if_outdated(view, identity);
    Err(Refusal::new(
        Reason::Misdirected,
        "this host does not allow the TLS version or cipher suite of this connection",
    ))
}

/// Closes the connection if a new handshake for its server name would not get its cipher suite.
/// Browsers repeat a request after a 421, but on the same connection if that was opened for the
/// host.
#[cold]
fn end_if_outdated(view: &RouteView<'_>, identity: &ServedIdentity) {
    let connection = view.connection();
    let current = view
        .snapshot
        .handshake_policy(connection.site, connection.sni());
    if identity.port == TlsPort::Https
        && !identity.has_suite_of(current)
        && let Some(counted) = &connection.counted
    {
        counted.set_outdated();
    }
}

/// Whether the connection's server name or certificate covers the request's host.
#[inline]
fn covers_host(view: &RouteView<'_>, identity: &ServedIdentity) -> bool {
    let Some(host) = view.request.host() else {
        return true;
    };
    let sni = view.connection().sni();
    if sni == Some(host) || !view.is_for_ingresses() {
        return true;
    }

    let covers_any_host =
        sni.is_none() && identity.default && view.snapshot.settings.default_certificate_any_host;
    covers_any_host || identity.certificate.pair.matches(host) || is_interchangeable(view, identity)
}

/// Whether the handshake required everything that the host's TLS policy requires now.
#[inline]
fn meets_tls_policy(view: &RouteView<'_>, identity: &ServedIdentity) -> bool {
    let Some(policy) = view.snapshot.tls_policy(identity.port, view.rules) else {
        return false;
    };
    if identity.policy.admits(policy) {
        return true;
    }

    // The CA of this same host has changed. `certificate::check` verifies with the new one.
    policy.authorities().is_some()
        && identity.policy.authorities().is_some()
        && view.connection().sni() == view.request.host()
}

/// Whether the connection's server name can stand in for the request's host. With
/// `ingress-nginx-behavior`, a CDN or tunnel may send one server name for all Ingress hosts, if the
/// host's own handshake would request the same client certificates.
#[cold]
fn is_interchangeable(view: &RouteView<'_>, identity: &ServedIdentity) -> bool {
    let policy = view.snapshot.tls_policy(identity.port, view.rules);
    view.settings().is_nginx()
        && identity.port == TlsPort::Https
        && identity.listener.is_none()
        && (identity.sni.is_some() || view.settings().default_certificate_any_host)
        && policy.is_some_and(|policy| policy.has_same_client_auth(&identity.policy))
}
