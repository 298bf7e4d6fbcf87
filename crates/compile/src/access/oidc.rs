//! OpenID Connect login: builds a route's client from its annotations and its Secret.

use std::sync::Arc;
use std::time::Duration;

use portcullis_base::diagnostics::Reason;
use portcullis_settings::Settings;
use portcullis_snapshot::access::oidc::{LoginCondition, OidcClient, OidcLogin};
use portcullis_snapshot::access::providers::JwksSource;
use portcullis_store::Store;
use portcullis_store::objects::CredentialsError;
use portcullis_store::routes::effects::StatedProvider;
use portcullis_store::routes::oidc::StatedOidc;

use super::{claim_rules, providers};
use crate::problem::{AnnotationProblem, required_secret};

const DEFAULT_LIFETIME: Duration = Duration::from_secs(8 * 3600);

/// Builds a route's OpenID Connect login from its annotations and the client's Secret. Any problem
/// makes the route fail closed.
pub(crate) fn resolve(
    stated: &StatedOidc,
    store: &Store,
    settings: &Settings,
) -> Result<Arc<OidcLogin>, AnnotationProblem> {
    let missing = |annotation: &'static str, what: &str| {
        let why = format!("A login requires {annotation}, {what}");
        AnnotationProblem::fail_closed(annotation, Reason::InvalidAnnotation, why)
    };
    let (issuer, namespace) = stated
        .issuer
        .clone()
        .ok_or_else(|| missing("oidc-issuer", "the URL of the provider"))?;
    let name = stated
        .secret
        .as_ref()
        .ok_or_else(|| missing("oidc-secret", "the Secret of the client"))?;
    // A login only proves that the user has an account at the provider, so at least one rule must
    // say who is allowed.
    let Some(rules) = stated.rules.as_ref().filter(|rules| !rules.0.is_empty()) else {
        let example = "such as \"email_domain = example.com\": anyone can have an account at a \
                       public provider";
        return Err(missing("oidc-allow", example));
    };

    claim_rules::check_tenants(&issuer, rules).map_err(|error| {
        AnnotationProblem::fail_closed("oidc-allow", Reason::InvalidAnnotation, error)
    })?;

    let secret = required_secret(store, "oidc-secret", name)?;
    let credentials = secret
        .users
        .as_ref()
        .and_then(|users| users.oidc_client.clone());
    let credentials = credentials.unwrap_or(Err(CredentialsError::Missing("client-id")));
    let credentials = credentials.map_err(|error| {
        let why = format!("Secret {name} {error}");
        AnnotationProblem::fail_closed("oidc-secret", Reason::InvalidClientCredentials, why)
    })?;

    let provider = StatedProvider {
        issuer,
        namespace,
        keys: JwksSource::Discovery,
        ca_secret: stated.ca_secret.clone(),
    };
    let provider = providers::resolve(&provider, store, settings).map_err(|error| {
        let annotation = if error.is_about_ca() {
            "oidc-ca-secret"
        } else {
            "oidc-issuer"
        };
        AnnotationProblem::fail_closed(annotation, error.reason(), &error)
            .with_repair(error.repair())
    })?;

    let lifetime = stated.lifetime.unwrap_or(DEFAULT_LIFETIME);
    if let Some(interval) = stated.options.renewal
        && interval >= lifetime
    {
        let why = "oidc-renew-interval must be shorter than oidc-session-lifetime, or sessions \
                   end before it";
        return Err(AnnotationProblem::fail_closed(
            "oidc-renew-interval",
            Reason::InvalidAnnotation,
            why,
        ));
    }

    Ok(Arc::new(OidcLogin {
        client: OidcClient::new(name, credentials, provider, stated.options.clone()),
        conditions: LoginCondition::all(rules),
        after_logout: stated.after_logout.clone(),
        lifetime,
    }))
}
