//! Closes the WebSockets, streams and downloads whose API key, password or client certificate no
//! longer grants access.

use std::iter::successors;
use std::rc::Rc;
use std::sync::Arc;

use portcullis_base::clock;
use portcullis_base::names::kind::Kind;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::access::passwords::PasswordAuth;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::tls::client_auth::VerifyClient;
use portcullis_tls::client_auth::{ChainError, ChainTrust};
use tokio::task::yield_now;

use super::identities::AcceptedCredentials;
use super::password_checks::{Asker, PasswordCheck};
use crate::exchange::guards::{CredentialGrant, OpenGrant, UserCredentials};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::route::matched::MatchedRoute;
use crate::pipeline::scripted::{self, SnippetState};
use crate::pipeline::shared::Pipeline;

/// How many grants are checked before other tasks get a turn.
const BATCH: usize = 128;

/// Creates the grant for an accepted key, password or certificate. A grant records the credentials,
/// so that revoking them ends the exchange. `outer` is the Gateway's grant, which is returned if
/// there are none.
pub fn new(
    request: &ClientRequest<'_>,
    MatchedRoute {
        route,
        readings,
        certificate,
        ..
    }: &MatchedRoute,
    scripted: Option<&SnippetState>,
    AcceptedCredentials { api_key, user, .. }: AcceptedCredentials,
    outer: Option<Rc<CredentialGrant>>,
) -> Option<Rc<CredentialGrant>> {
    let presented = request.visitor().connection.client_certificate();
    let certificate = presented.filter(|_| certificate.is_some()).cloned();
    if api_key.is_none() && user.is_none() && certificate.is_none() {
        return outer;
    }

    // The grant stores the path that selected the route, so that the route can be found again in a
    // later snapshot. That can be a path as a backend would read it, such as `/admin` for
    // `/admin;x`, or the result of a rewrite.
    let reading = readings
        .as_ref()
        .and_then(|readings| readings.selecting_path.clone());
    let mut path = reading.unwrap_or_else(|| scripted::selecting_target(scripted, request));
    path.truncate(path.find('?').unwrap_or(path.len()));
    let site = request.visitor().connection.site;
    let host = request.host().map(Box::from);
    Some(Rc::new(CredentialGrant {
        site,
        host,
        path,
        route: Arc::clone(route),
        api_key,
        user,
        certificate,
        outer,
    }))
}

/// Checks the grants of open exchanges against the current snapshot, and ends the revoked ones.
pub async fn recheck(pipeline: Rc<Pipeline>, open: Vec<OpenGrant>) {
    for batch in open.chunks(BATCH) {
        for exchange in batch {
            for grant in successors(Some(&exchange.grant), |grant| grant.outer.as_ref()) {
                if !is_still_valid(&pipeline, grant).await {
                    pipeline.worker.exchanges.revoke(exchange);
                    break;
                }
            }
        }
        yield_now().await;
    }
}

/// Whether the credentials in `grant` still give access. Guards are access restrictions, and a
/// Gateway's guards are stored as a route of that kind.
///
/// An exchange survives the removal of all guards, but not the removal of its route, because
/// nothing could revoke it afterwards.
async fn is_still_valid(pipeline: &Pipeline, grant: &CredentialGrant) -> bool {
    let (current, is_revoked) = pipeline.worker.with_snapshot(|snapshot| {
        let route = current_route(snapshot, grant);
        let is_revoked = has_revoked_certificate(snapshot, grant, route.as_deref());
        (route, is_revoked)
    });
    if is_revoked || (grant.api_key.is_none() && grant.user.is_none()) {
        return !is_revoked;
    }
    let Some(route) = current else { return false };

    if grant.route.kind == Kind::Gateway && route.kind != Kind::Gateway {
        // The lookup has fallen through to an ordinary route, so the Gateway has no guards any
        // more.
        return true;
    }

    // The route is unchanged, and so are its credentials.
    if Arc::ptr_eq(&route, &grant.route) {
        return true;
    }

    let rules = &route.policy.authentication;

    // `None` means that the grant has no such credential, or that the route no longer checks that
    // kind.
    let is_key_valid = match (grant.api_key, rules.api_key()) {
        (Some(key), Some(auth)) => Some(auth.keys.contains(key)),
        _ => None,
    };
    let is_user_valid = match (&grant.user, rules.password()) {
        (Some(user), Some(auth)) => Some(is_password_valid(pipeline, grant, user, auth).await),
        _ => None,
    };

    match (is_key_valid, is_user_valid) {
        // The route no longer checks these credentials, so it must be open without any, and must
        // not have failed closed.
        (None, None) => !route.action.is_closed() && !route.guards().any(Guard::requires_identity),
        (Some(false), _) | (_, Some(false)) => false,
        _ => true,
    }
}

/// Whether a CRL now lists the certificate in `grant`. An exchange outlasts a certificate's expiry
/// and a change of CA, as it outlasts a renewal.
fn has_revoked_certificate(
    snapshot: &Snapshot,
    grant: &CredentialGrant,
    route: Option<&Route>,
) -> bool {
    let Some(certificate) = &grant.certificate else {
        return false;
    };
    let hosts = snapshot.hosts_for(grant.site, grant.host.as_deref());
    let rules = hosts.flat_map(|host| host.client_rules(route));
    rules.filter_map(|rule| rule.check()).any(|check| {
        !matches!(check.verify, VerifyClient::Off | VerifyClient::Unenforced)
            && certificate.trust(&check.authorities, clock::for_credentials())
                == ChainTrust::Bad(ChainError::Revoked)
    })
}

/// Finds the route that now serves the grant's path. Match conditions cannot be evaluated without
/// the request, so a route from the same object takes precedence.
fn current_route(snapshot: &Snapshot, grant: &CredentialGrant) -> Option<Arc<Route>> {
    if grant.route.kind == Kind::Gateway
        && let Some(listener) = snapshot.listener(grant.site, grant.host.as_deref())
        && let Some(guards) = &listener.guards
    {
        return Some(guards.clone());
    }

    let hosts = snapshot.hosts_for(grant.site, grant.host.as_deref());

    // A `location` has the guards of its object, whose rules need not match its path.
    if grant.route.policy.has_guarded_location() {
        let mut routes = hosts.flat_map(|host| host.routes.iter());
        return routes.find(|it| it.owner == grant.route.owner).cloned();
    }

    let routes = hosts
        .flat_map(|host| host.routes.find_all(&grant.path))
        .flat_map(Route::with_alternatives);
    routes
        .min_by_key(|route| (route.kind, &route.owner) != (grant.route.kind, &grant.route.owner))
        .cloned()
}

/// Whether the password that the user presented is still accepted by `auth`.
async fn is_password_valid(
    pipeline: &Pipeline,
    grant: &CredentialGrant,
    user: &UserCredentials,
    auth: &PasswordAuth,
) -> bool {
    let Some(before) = grant.route.policy.authentication.password() else {
        return false;
    };

    // Digest authentication never reveals the password, so the stored secret must be unchanged.
    if let Some(realm) = &auth.digest_realm {
        let secret = auth.users.digest_secret(realm, &user.name);
        return secret.is_some() && secret == before.users.digest_secret(realm, &user.name);
    }

    if auth.users.find(&user.name) == before.users.find(&user.name) && before.digest_realm.is_none()
    {
        return true;
    }

    // A different hash need not mean a different password: Helm's `htpasswd` uses a new salt at
    // each upgrade.
    let asker = Asker::from(&*grant.route);
    pipeline.passwords.check(&auth.users, user, asker).await == PasswordCheck::Valid
}
