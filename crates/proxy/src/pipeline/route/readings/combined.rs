//! Combines the guards of all routes that the readings of a request select. It does not matter
//! here which part of the request has several readings.

use std::sync::Arc;

use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::limits::LimitKey;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_snippets::Snippet;

use crate::pipeline::access::addresses::AddressRequirement;
use crate::pipeline::route::matched::OtherReadings;

/// The name prefixes of the variables that have the same value on every route.
const CLIENT_VARIABLES: [&str; 5] = [
    "http_",
    "cookie_",
    "remote_addr",
    "binary_remote_addr",
    "the_real_ip",
];

/// One way to understand a request, and the route that it selects.
pub struct RoutedReading<'a> {
    pub path: &'a str,
    pub route: Arc<Route>,
    /// The route's requirement for this client's address.
    pub requirement: AddressRequirement,
    /// Whether the client chose the URL, and no rewrite or `location` led to the route. Otherwise
    /// the route alone does not show all guards, so they can only be compared.
    pub is_direct: bool,
}

/// Why the readings of a request keep it from its backend.
pub enum Conflict {
    /// The address rules of this route deny the client.
    AddressDenied(Arc<Route>),
    /// A guard cannot be applied outside its own route.
    Ambiguous,
}

/// Chooses the route that serves the request, and collects what the request must pass besides that
/// route's guards. `own` is the gateway's own reading.
pub fn combine(
    own: &RoutedReading<'_>,
    others: &[RoutedReading<'_>],
) -> Result<(Arc<Route>, OtherReadings), Conflict> {
    let authenticating = others.iter().find(|other| other.takes_over_from(own));
    let serving = authenticating.unwrap_or(own);
    let mut due = OtherReadings {
        selecting_path: authenticating.map(|reading| reading.path.to_owned()),
        ..OtherReadings::default()
    };

    for reading in others.iter().chain([own]) {
        if reading.requirement > serving.requirement {
            return Err(match reading.requirement {
                AddressRequirement::Denied => Conflict::AddressDenied(reading.route.clone()),
                _ => Conflict::Ambiguous,
            });
        }
        reading.add_missing_guards(&serving.route, &mut due)?;
    }
    Ok((serving.route.clone(), due))
}

impl RoutedReading<'_> {
    /// Whether this reading's route serves the request instead of the route of `own`, to
    /// authenticate the client.
    ///
    /// Authentication also removes credentials and writes identity fields, so it cannot be added to
    /// another route. If both send the same target to the same backend, either can serve.
    fn takes_over_from(&self, own: &Self) -> bool {
        let route = &self.route;
        let is_needed = self.requirement == AddressRequirement::Authentication
            && own.requirement == AddressRequirement::Nothing;

        // An authentication service would judge the URL as it was sent, and a login would return to
        // it.
        let ignores_url = |rule: &AuthRule| match rule {
            AuthRule::Password(_) | AuthRule::Token(_) | AuthRule::ApiKey(_) => true,
            AuthRule::Service(_) | AuthRule::Oidc(_) | AuthRule::MeshToken(_) => false,
        };

        is_needed
            && route.policy.authentication.rules().iter().all(ignores_url)
            && route.policy.auth_filters.is_none()
            && self.has_portable_limits(CredentialState::Verified)
            && self.forwards_as_sent()
            && own.forwards_as_sent()
            && route.action == own.route.action
            && route.owner.namespace == own.route.owner.namespace
            // These two have already been applied for `own`.
            && route.policy.snippet == own.route.policy.snippet
            && route.policy.cors == own.route.policy.cors
    }

    fn forwards_as_sent(&self) -> bool {
        self.is_direct
            && self.route.rewrite.is_none()
            && matches!(self.route.action, RouteAction::Forward(_))
    }

    /// Adds the guards of this reading's route that `serving` lacks to `due`. Fails for a guard
    /// that works only on its own route.
    fn add_missing_guards(&self, serving: &Route, due: &mut OtherReadings) -> Result<(), Conflict> {
        if self.route.guard_missing_from(serving).is_none() {
            return Ok(());
        }

        // A reading is direct if the client's own path selects its route. After a rewrite or
        // `location`, the route does not show all guards, so none can be carried over.
        if !self.is_direct {
            return Err(Conflict::Ambiguous);
        }

        for guard in self
            .route
            .guards()
            .filter(|guard| !serving.has_guard(*guard))
        {
            match guard {
                // `requirement` is what the route's address rules require of this client, and the
                // caller has compared it. That settles three guards: address lists, `satisfy: any`
                // if the address alone is enough, and a snippet that has only address rules.
                Guard::Addresses(_) => {}
                Guard::AnyOf(..) if self.requirement == AddressRequirement::Nothing => {}
                Guard::Script(snippet) if only_checks_addresses(snippet, serving) => {}

                // A limit can be carried over if its key does not depend on how the path is
                // spelled. `Unknown`, because this route's authentication does not run, so a limit
                // by credential cannot.
                Guard::Rate(_) if self.has_portable_limits(CredentialState::Unknown) => {
                    due.add_limits(&self.route)
                }

                // These would check the request as it was sent, not as the backend reads it.
                // Authentication also removes credentials and writes identity fields.
                Guard::AnyOf(..)
                | Guard::Script(_)
                | Guard::Rate(_)
                | Guard::ClientCertificate(_)
                | Guard::Authentication(_)
                | Guard::Filter(_)
                | Guard::Answer(_)
                | Guard::Closed(_) => return Err(Conflict::Ambiguous),
            }
        }

        due.max_body = due.body_limit(self.route.policy.max_body);
        Ok(())
    }

    /// Whether the route's rate limits count the request as if the client had sent this reading.
    /// With a key such as `$uri`, each spelling would get its own quota.
    fn has_portable_limits(&self, credentials: CredentialState) -> bool {
        let policy = &self.route.policy;
        let keeps_fields = policy
            .headers
            .as_ref()
            .is_none_or(|rules| rules.input.is_empty());
        let is_client_variable =
            |name: &str| CLIENT_VARIABLES.iter().any(|start| name.starts_with(start));

        let mut rates = policy.limits.iter().flat_map(|limits| limits.rates());
        rates.all(|rate| match rate.key {
            LimitKey::Address | LimitKey::Certificate => true,
            LimitKey::Text(_, source) => {
                keeps_fields && source.split('$').skip(1).all(is_client_variable)
            }
            LimitKey::Credential(_) => credentials == CredentialState::Verified,
        })
    }
}

/// Whether a route's authentication runs for the request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CredentialState {
    Verified,
    Unknown,
}

/// Whether `snippet` has only address rules. Statements do not qualify, because they can read
/// `$request_uri`, which no reading changes. A server block that `serving` also has does qualify,
/// because it has already run.
fn only_checks_addresses(snippet: &Snippet, serving: &Route) -> bool {
    let passes_server = snippet.server.as_ref().is_none_or(|server| {
        serving.guest_server() == Some(server) || only_checks_addresses(server, serving)
    });
    passes_server
        && snippet.statements.is_empty()
        && snippet.locations.is_empty()
        && snippet.rates.rules.is_empty()
}
