//! Rejects requests on a connection that was opened for a different host (RFC 9110, section 15.5.20).

use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_tls::accept::{ServedIdentity, TlsPort};

use super::matching::is_on_listener;
use super::view::RouteView;
use crate::pipeline::refusal::Refusal;

/// The certificate of the connection must cover the host, and the handshake must have required the client certificate
/// that the host requires now. If only the CA of the host has changed since, the client certificate is verified
/// again.
pub fn check(view: &RouteView<'_>) -> Result<(), Box<Refusal>> {
    let Some(identity) = &view.connection().tls else {
        return Ok(());
    };
    if view
        .listener
        .is_some_and(|listener| !is_on_listener(view, identity, listener))
    {
        return Err(Refusal::misdirected());
    }
    if view.listener.is_none() && matches!(view.connection().site, SiteKey::Own(_)) {
        // No listener has the host: 404.
        return Ok(());
    }
    let sni = view.connection().sni();
    let host = view.request.host();
    let covered = match host {
        Some(host) if sni == Some(host) || view.listener.is_some() => true,
        Some(host) => {
            let any = sni.is_none()
                && identity.default
                && view.snapshot.settings.default_certificate_any_host;
            any || identity.certificate.pair.matches(host) || is_interchangeable(view, identity)
        }
        None => true,
    };
    let required = view
        .snapshot
        .tls_policy(identity.port, view.rules)
        .is_some_and(|policy| {
            let renewed = || {
                policy
                    .authorities()
                    .and(identity.policy.authorities())
                    .is_some()
                    && sni == host
            };
            identity.policy.admits(policy) || renewed()
        });
    // The backend terminates TLS for this host.
    let passed_through = identity.port == TlsPort::Https
        && view.rules.is_some_and(|host| host.passthrough.is_some());
    if covered && required && !passed_through {
        Ok(())
    } else {
        Err(Refusal::misdirected())
    }
}

/// With the controller class of ingress-nginx, a CDN or tunnel may send one server name for all hosts of Ingresses, if
/// the handshake for the host would differ only in the certificate of the gateway.
#[cold]
fn is_interchangeable(view: &RouteView<'_>, identity: &ServedIdentity) -> bool {
    let policy = view.snapshot.tls_policy(identity.port, view.rules);
    view.settings().is_nginx()
        && identity.port == TlsPort::Https
        && identity.listener.is_none()
        && (identity.sni.is_some() || view.settings().default_certificate_any_host)
        && policy.is_some_and(|policy| policy.is_equivalent(&identity.policy))
}
