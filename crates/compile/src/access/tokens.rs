//! The issuers whose tokens a route accepts, each with its keys and rules.

use std::sync::Arc;

use portcullis_base::diagnostics::{Reason, Repair};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::access::providers::JwksSource;
use portcullis_snapshot::access::tokens::TokenIssuer;
use portcullis_store::Store;
use portcullis_store::grants::MissingSecretReason;
use portcullis_store::routes::tokens::{
    CLUSTER, KEY_SET_KEYS, StatedIssuer, StatedProvider, StatedToken, StoredKeys,
};
use portcullis_tokens::keys::{KeySet, KeySetError};
use portcullis_tokens::token::Audiences;
use portcullis_tokens::vendors;

use super::claim_rules::{self, SharedIssuer};
use super::providers::{self, ProviderConfigError};
use crate::problem::AnnotationProblem;

#[derive(Debug, thiserror::Error)]
pub(crate) enum JwtIssuerError {
    #[error("The other jwt-* options require jwt-issuer; with jwt-issuers, each entry has its own")]
    NoIssuer,
    #[error("jwt-issuer requires jwt-audiences: the accepted values of the claim aud, or *")]
    NoAudiences,
    #[error(transparent)]
    Shared(#[from] SharedIssuer),
    #[error(
        "An issuer has one source of keys: keep one of jwks-url, jwks-secret, jwks-config-map and \
         the issuer cluster"
    )]
    SeveralSources,
    #[error("Secret {0} {1}")]
    SecretNotFound(ObjectName, MissingSecretReason),
    #[error("ConfigMap {0} does not exist")]
    ConfigMapNotFound(ObjectName),
    #[error("{0} has no key jwks.json with the key set of the issuer")]
    NoKeys(String),
    #[error("The key set in {0} cannot be used: {1}")]
    Keys(String, KeySetError),
    #[error(
        "Keys from elsewhere do not tell what tokens have in iss: name that issuer, or let \
         discovery find the keys"
    )]
    Alias,
    #[error(
        "The issuer named cluster requires a Kubernetes source and the \
         accept-service-account-tokens setting"
    )]
    ClusterForbidden,
    #[error("The keys for ServiceAccount tokens cannot be read from the API server: {0}")]
    ClusterUnavailable(String),
    #[error(
        "A token for this audience also gives access to the API server: use an audience specific \
         to this application"
    )]
    ClusterAudience,
    #[error(transparent)]
    Provider(#[from] ProviderConfigError),
}

impl JwtIssuerError {
    pub fn repair(&self) -> Repair {
        match self {
            Self::SecretNotFound(_, absence) => absence.repair(),
            Self::ConfigMapNotFound(name) => Repair::create(Kind::ConfigMap, name),
            Self::Provider(error) => error.repair(),
            _ => Repair::Correct,
        }
    }

    pub fn reason(&self) -> Reason {
        match self {
            Self::SecretNotFound(_, absence) => absence.reason(),
            Self::ConfigMapNotFound(_) => Reason::ConfigMapNotFound,
            Self::NoKeys(_) | Self::Keys(..) | Self::ClusterUnavailable(_) => {
                Reason::UnusableKeySet
            }
            Self::Provider(error) => error.reason(),
            _ => Reason::InvalidAnnotation,
        }
    }

    /// Returns the annotation that the diagnostic should point to.
    fn annotation(&self, stated: &StatedIssuer) -> &'static str {
        match (self, stated.stored_keys.first(), &stated.provider.keys) {
            (Self::Provider(error), ..) if error.is_about_ca() => "jwt-ca-secret",
            (Self::Provider(_), _, JwksSource::Url(_)) => "jwt-jwks-url",
            (Self::ClusterAudience, ..) => "jwt-audiences",
            (Self::NoIssuer | Self::NoAudiences | Self::Shared(_), ..) | (_, None, _) => {
                "jwt-issuer"
            }
            (_, Some(StoredKeys::Secret(_)), _) => "jwt-jwks-secret",
            (_, Some(StoredKeys::ConfigMap(_)), _) => "jwt-jwks-config-map",
        }
    }
}

/// Resolves all issuers of a route. A problem with any of them makes the route fail closed.
pub(crate) fn resolve(
    stated: &StatedToken,
    store: &Store,
    settings: &Settings,
) -> Result<Box<[TokenIssuer]>, AnnotationProblem> {
    let mut all: Vec<TokenIssuer> = Vec::new();
    for (stated, is_listed) in stated.issuers() {
        let problem = |error: JwtIssuerError| {
            // The issuer is either an entry in `jwt-issuers`, or is spread over several
            // annotations, of which the error names one.
            let annotation = if is_listed {
                "jwt-issuers"
            } else {
                error.annotation(stated)
            };
            AnnotationProblem::fail_closed(annotation, error.reason(), &error)
                .with_repair(error.repair())
        };
        let issuer = resolve_one(stated, store, settings).map_err(problem)?;

        if all
            .iter()
            .any(|other| other.provider.issuer == issuer.provider.issuer)
        {
            let why = format!(
                "The issuer {} is named twice: give it one entry",
                issuer.provider.issuer
            );
            return Err(AnnotationProblem::fail_closed(
                "jwt-issuers",
                Reason::InvalidAnnotation,
                why,
            ));
        }
        all.push(issuer);
    }

    // An alias is an issuer that stands for several values of `iss`, such as the one for all Entra
    // ID tenants. Aliases go last, so that an entry for a single tenant takes precedence.
    all.sort_by_key(|entry| vendors::is_alias(&entry.provider.issuer));
    Ok(all.into())
}

/// Checks the options for one token issuer, and finds the source of its keys.
fn resolve_one(
    stated: &StatedIssuer,
    store: &Store,
    settings: &Settings,
) -> Result<TokenIssuer, JwtIssuerError> {
    let StatedIssuer {
        mut provider,
        stored_keys,
        audiences,
        required,
    } = stated.clone();

    // The issuer is empty if other `jwt-*` annotations are set without `jwt-issuer`.
    if provider.issuer.is_empty() {
        return Err(JwtIssuerError::NoIssuer);
    }
    let audiences = audiences.ok_or(JwtIssuerError::NoAudiences)?;

    claim_rules::check_shared(&provider.issuer, &required)?;

    // The keys must have exactly one source. In the order of the arms, that is the issuer's server,
    // the API server, or a Secret or ConfigMap (`stored_keys`). `Discovery` is the default, and so
    // means that no `jwks-url` is set.
    let is_cluster = &*provider.issuer == CLUSTER;
    match (is_cluster, &provider.keys, &*stored_keys) {
        (false, _, []) => {}
        (true, JwksSource::Discovery, []) => {
            provider = cluster_provider(provider, &audiences, store)?
        }
        (false, JwksSource::Discovery, [stored]) => {
            provider.keys = JwksSource::Inline(read_key_set(stored, store)?)
        }
        _ => return Err(JwtIssuerError::SeveralSources),
    }

    // No token has a multi-tenant alias in `iss`, and only discovery reveals the real issuer.
    if provider.keys != JwksSource::Discovery && vendors::needs_discovery(&provider.issuer) {
        return Err(JwtIssuerError::Alias);
    }

    Ok(TokenIssuer {
        provider: providers::resolve(&provider, store, settings)?,
        audiences,
        required,
    })
}

/// Returns the provider for ServiceAccount tokens from the gateway's own cluster.
fn cluster_provider(
    stated: StatedProvider,
    audiences: &Audiences,
    store: &Store,
) -> Result<StatedProvider, JwtIssuerError> {
    let cluster = store
        .cluster_issuer()
        .ok_or(JwtIssuerError::ClusterForbidden)?;
    let cluster = cluster
        .clone()
        .map_err(JwtIssuerError::ClusterUnavailable)?;

    // A backend could replay a token with an API server audience to impersonate its client there.
    let includes_api_server = match audiences {
        Audiences::OneOf(named) => named
            .iter()
            .any(|audience| cluster.own_audiences.contains(audience)),
        Audiences::Any => true,
    };
    if includes_api_server {
        return Err(JwtIssuerError::ClusterAudience);
    }

    Ok(StatedProvider {
        issuer: cluster.issuer.clone(),
        keys: JwksSource::Inline(cluster.keys.clone()),
        ..stated
    })
}

/// Reads an issuer's signing keys from the JWK Set in a Secret or ConfigMap.
fn read_key_set(stored: &StoredKeys, store: &Store) -> Result<Arc<KeySet>, JwtIssuerError> {
    let (object, keys) = match stored {
        StoredKeys::Secret(name) => {
            let secret = store.secret(name).ok_or_else(|| {
                JwtIssuerError::SecretNotFound(name.clone(), store.missing_secret_reason(name))
            })?;
            let keys = secret
                .users
                .as_ref()
                .and_then(|users| users.key_set.clone());
            (format!("Secret {name}"), keys)
        }
        StoredKeys::ConfigMap(name) => {
            let map = store
                .config_map(name)
                .ok_or_else(|| JwtIssuerError::ConfigMapNotFound(name.clone()))?;
            let text = KEY_SET_KEYS.iter().find_map(|key| map.data.get(*key));
            let keys = text.map(|text| KeySet::from_json(text.as_bytes()).map(Arc::new));
            (format!("ConfigMap {name}"), keys)
        }
    };

    match keys {
        Some(keys) => keys.map_err(|error| JwtIssuerError::Keys(object, error)),
        None => Err(JwtIssuerError::NoKeys(object)),
    }
}
