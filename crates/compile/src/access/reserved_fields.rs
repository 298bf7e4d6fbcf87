//! The request headers that annotations reserve on their hosts. They do not depend on any Secret,
//! so they stay reserved while a route fails closed.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::HeaderName;
use http::header::{AUTHORIZATION, COOKIE};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_snapshot::access::auth_filter::is_control_field;
use portcullis_snapshot::access::reserved_fields::{FieldNames, Reservation};
use portcullis_snapshot::routing::host_tree::HostTree;
use portcullis_store::routes::RouteOwner;
use portcullis_store::routes::effects::Effects;
use portcullis_store::routes::gateway::GatewayRule;

use super::api_keys;

/// An Ingress or a route on a host.
pub(crate) struct ReservingObject<'a> {
    pub owner: &'a RouteOwner,
    pub effects: &'a Effects,
    pub rules: &'a [GatewayRule],
    /// Whether its Gateway or its listener authenticates clients.
    pub is_authenticated_by_parent: bool,
}

/// Returns a host's reservations, one for each namespace with such annotations. `identity` headers
/// tell the backend who the client is, so a client's own copies are removed on arrival.
/// `credentials` headers carry its token or key.
pub(crate) fn collect<'a>(
    objects: impl Iterator<Item = ReservingObject<'a>>,
    settings: &Settings,
) -> Vec<Reservation> {
    let global = settings.global_auth_response_headers.iter();
    let global = global.flat_map(|names| names.split([',', ' ', '\t', '\r', '\n']));
    let global: Vec<HeaderName> = global.filter_map(|name| name.parse().ok()).collect();

    let mut by_namespace = BTreeMap::<_, (Vec<HeaderName>, Vec<HeaderName>)>::new();
    for object in objects {
        let effects = object.effects;
        let filters = object.rules.iter().flat_map(|rule| &rule.filters.auth);
        let has_global_auth = settings.global_auth_url.is_some()
            && effects.login.is_none()
            && effects.global_login != Some(false);
        let authenticates = effects.identity.authenticates
            || has_global_auth
            || object.is_authenticated_by_parent
            || filters.clone().next().is_some();
        if !authenticates {
            continue;
        }

        let namespace = &object.owner.name.namespace;
        let (identity, credentials) = by_namespace.entry(namespace).or_default();
        identity.extend_from_slice(&effects.identity.listed);
        identity.extend_from_slice(&effects.identity.filled);
        identity.extend_from_slice(&settings.server_snippet.filled_fields);
        identity.extend_from_slice(&settings.location_snippet.filled_fields);
        if has_global_auth {
            identity.extend_from_slice(&global);
        }

        // A field that a filter also sends to its Service carries the client's credentials.
        for auth in filters {
            let names = auth.filter.response_fields().iter().cloned();
            identity.extend(names.filter(|name| !auth.filter.request_fields.contains(name)));
        }

        // A token that is not in a header of its own is in a cookie.
        if let Some(token) = &effects.token {
            credentials.push(token.source.field().cloned().unwrap_or(COOKIE));
        }
        if let Some((key, _)) = effects.api_key.as_deref().map(api_keys::fields) {
            credentials.push(key);
        }
    }

    // A host without reservations costs its requests nothing.
    by_namespace
        .retain(|_, (identity, credentials)| !identity.is_empty() || !credentials.is_empty());

    let reservations = by_namespace
        .into_iter()
        .map(|(namespace, (identity, credentials))| {
            let credentials: FieldNames = credentials.iter().collect();
            // Routing and the access rules read these headers, so they must not be removed on
            // arrival. A route that names one as an identity header replaces it afterward.
            let is_read = |name: &HeaderName| {
                name == AUTHORIZATION
                    || name == COOKIE
                    || credentials.contains(name)
                    || is_control_field(name)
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
