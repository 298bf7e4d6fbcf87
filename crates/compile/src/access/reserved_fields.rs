//! The request headers that annotations reserve on their hosts. They do not depend on any Secret,
//! so they stay reserved while a route fails closed.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::HeaderName;
use http::header::{AUTHORIZATION, COOKIE};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_snapshot::access::oidc::USER_FIELDS;
use portcullis_snapshot::access::reserved_fields::{FieldNames, Reservation};
use portcullis_snapshot::routing::host_tree::HostTree;
use portcullis_store::routes::RouteOwner;
use portcullis_store::routes::effects::Effects;
use portcullis_store::routes::gateway::GatewayRule;

use super::api_keys;

/// Returns a host's reservations, one for each namespace with such annotations. `identity` headers
/// tell the backend who the client is, so a client's own copies are removed on arrival.
/// `credentials` headers carry its token or key.
pub(crate) fn collect<'a>(
    objects: impl Iterator<Item = (&'a RouteOwner, &'a Effects, &'a [GatewayRule])>,
    settings: &Settings,
) -> Vec<Reservation> {
    let global = settings
        .global_auth_url
        .as_ref()
        .and(settings.global_auth_response_headers.as_ref());
    let global = global.iter().flat_map(|names| names.split(','));
    let global: Vec<HeaderName> = global.filter_map(|name| name.trim().parse().ok()).collect();

    let mut by_namespace = BTreeMap::<_, (Vec<HeaderName>, Vec<HeaderName>)>::new();
    for (owner, effects, rules) in objects {
        // An invalid `oidc-*` annotation leaves no login in `effects.oidc`, but makes the route
        // fail closed (`refusal`). Such a login still reserves its headers.
        let has_login = effects.oidc.is_some()
            || effects
                .refusal
                .is_some_and(|cause| cause.name().starts_with("oidc-"));
        let mut from_service = match &effects.login {
            Some(login) => login.response_fields.to_vec(),
            None if effects.global_login == Some(false) => Vec::new(),
            None => global.clone(),
        };
        from_service.extend_from_slice(&effects.snippet_identity);

        // A field that a filter also sends to its Service carries the client's credentials.
        for auth in rules.iter().flat_map(|rule| &rule.filters.auth) {
            let names = auth.filter.response_fields().iter().cloned();
            from_service.extend(names.filter(|name| !auth.filter.request_fields.contains(name)));
        }
        if !has_login
            && effects.token.is_none()
            && effects.api_key.is_none()
            && from_service.is_empty()
        {
            continue;
        }

        let (identity, credentials) = by_namespace.entry(&owner.name.namespace).or_default();
        identity.extend(from_service);
        if has_login {
            identity.extend(USER_FIELDS.iter().cloned());
        }
        if let Some(oidc) = &effects.oidc {
            identity.extend(oidc.options.token_field.clone());
        }
        if let Some(token) = &effects.token {
            identity.extend(token.fields.iter().map(|(name, _)| name.clone()));

            // A token that is not in a header of its own is in a cookie.
            credentials.push(token.source.field().cloned().unwrap_or(COOKIE));
        }
        if let Some((key, name)) = effects.api_key.as_deref().map(api_keys::fields) {
            identity.push(name);
            credentials.push(key);
        }
    }

    let reservations = by_namespace
        .into_iter()
        .map(|(namespace, (identity, credentials))| {
            let credentials: FieldNames = credentials.iter().collect();
            // These headers carry the client's credentials, so they must not be removed on arrival,
            // before access rules have read them. A route that names one as an identity header
            // replaces it afterward.
            let is_read = |name: &HeaderName| {
                name == AUTHORIZATION || name == COOKIE || credentials.contains(name)
            };
            let identity = identity.iter().filter(|name| !is_read(name)).collect();
            Reservation {
                namespace: namespace.clone(),
                identity,
                credentials,
            }
        });
    reservations.collect()
}

/// Replaces the reservations of `host`. `count` is the number of hosts that have any.
pub(crate) fn set(
    tree: &mut HostTree<Arc<[Reservation]>>,
    count: &mut usize,
    host: &HostPattern,
    new: Vec<Reservation>,
) {
    if tree.get(host).map_or(&[][..], |old| old) == new {
        return;
    }

    if tree.remove(host).is_some() {
        *count -= 1;
    }
    if !new.is_empty() {
        tree.insert(host.clone(), new.into());
        *count += 1;
    }
}
