//! Identity providers: the first URL to fetch, and the CA for their servers.

use std::sync::Arc;

use portcullis_base::diagnostics::{Reason, Repair};
use portcullis_base::names::http_url::{HttpUrl, UrlError};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::access::providers::{IdentityProvider, JwksSource};
use portcullis_store::Store;
use portcullis_store::grants::MissingSecretReason;
use portcullis_store::routes::effects::StatedProvider;
use portcullis_store::routes::references::SecretNameError;
use portcullis_tls::client::{BackendTlsOptions, BackendTrust, ClientTls};
use portcullis_tls::client_auth::AuthoritiesError;
use portcullis_tls::policy::TlsPolicyError;
use portcullis_tokens::discovery;

use crate::backends::external_names::{ExternalNameError, guarded_endpoint};
use crate::tls::bundles::why_key_pair_is_no_ca;

/// The maximum number of intermediates between a server's certificate and the CA in the Secret.
const MAX_INTERMEDIATES: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProviderConfigError {
    #[error("The keys of the issuer cannot be fetched: {0}")]
    Url(#[from] UrlError),
    #[error("The issuer's server is not allowed: {0}")]
    Server(#[from] ExternalNameError),
    #[error("The name of the Secret {0}")]
    CaName(SecretNameError),
    #[error("{0}")]
    CaNotFound(String, MissingSecretReason),
    #[error("Secret {0} has no ca.crt to verify the server with")]
    CaMissing(ObjectName),
    #[error("{0}")]
    CaIsKeyPair(String),
    #[error("Secret {0} cannot be used to verify the server with: {1}")]
    Ca(ObjectName, AuthoritiesError),
    #[error(transparent)]
    Tls(#[from] TlsPolicyError),
}

impl ProviderConfigError {
    pub fn repair(&self) -> Repair {
        match self {
            Self::CaNotFound(_, absence) => absence.repair(),
            _ => Repair::Correct,
        }
    }

    pub fn reason(&self) -> Reason {
        match self {
            Self::Url(_) | Self::Tls(_) => Reason::InvalidAnnotation,
            Self::Server(_) => Reason::ExternalNameRefused,
            Self::CaName(_) => Reason::InvalidSecretName,
            Self::CaNotFound(_, absence) => absence.reason(),
            Self::CaMissing(_) | Self::CaIsKeyPair(_) => Reason::BackendCaMissing,
            Self::Ca(..) => Reason::InvalidBackendCa,
        }
    }

    pub fn is_about_ca(&self) -> bool {
        !matches!(self, Self::Url(_) | Self::Server(_))
    }
}

/// Checks where an issuer's signing keys come from, and prepares TLS for downloading them.
pub(crate) fn resolve(
    stated: &StatedProvider,
    store: &Store,
    settings: &Settings,
) -> Result<Arc<IdentityProvider>, ProviderConfigError> {
    let StatedProvider {
        issuer,
        keys,
        ca_secret,
        namespace,
    } = stated.clone();

    // The gateway fetches this URL on a tenant's behalf, so the same restrictions apply as for an
    // ExternalName.
    let url = match &keys {
        JwksSource::Discovery => Some(discovery::document_url(&issuer)),
        JwksSource::Url(url) => Some(url.to_string()),
        // Inline keys are not downloaded, so there is no URL to check.
        JwksSource::Inline(_) => None,
    };
    if let Some(url) = &url {
        let url = HttpUrl::parse_trusted(url)?;
        guarded_endpoint(&url.host(), url.port, settings)?;
    }

    let ca_secret = ca_secret.transpose().map_err(ProviderConfigError::CaName)?;
    let tls = ca_secret
        .as_ref()
        .map(|name| client(name, store))
        .transpose()?;

    // The ID contains the Secret's name and not its content, so the cached keys survive a renewal
    // of the CA.
    let ca = ca_secret.map(|name| name.to_string()).unwrap_or_default();
    let id = format!("{issuer} {} {ca}", url.unwrap_or_default()).into();
    Ok(Arc::new(IdentityProvider {
        issuer,
        namespace,
        id,
        keys,
        tls,
    }))
}

/// Builds the TLS client that trusts only the CA in the Secret `name`.
pub(super) fn client(name: &ObjectName, store: &Store) -> Result<ClientTls, ProviderConfigError> {
    let secret = store.ca_secret(name).ok_or_else(|| {
        ProviderConfigError::CaNotFound(
            store.absence_of_ca(name),
            store.missing_secret_reason(name),
        )
    })?;

    // A certificate file with its key is stored like a Secret, but is not a CA.
    if secret.is_file() {
        return Err(ProviderConfigError::CaIsKeyPair(why_key_pair_is_no_ca(
            store, name,
        )));
    }

    let ca = secret
        .client_ca
        .as_ref()
        .ok_or_else(|| ProviderConfigError::CaMissing(name.clone()))?;
    let authorities = ca
        .authorities()
        .map_err(|error| ProviderConfigError::Ca(name.clone(), error.clone()))?;

    client_with(BackendTrust::IssuedBy(
        authorities.clone(),
        MAX_INTERMEDIATES,
    ))
}

pub(super) fn client_with(accepted: BackendTrust) -> Result<ClientTls, ProviderConfigError> {
    // The gateway presents no client certificate, and the empty lists allow all versions and cipher
    // suites.
    let options = BackendTlsOptions {
        own: None,
        accepted,
        versions: &[],
        ciphers: &[],
        sends_name: true,
    };
    Ok(ClientTls::to_backends(&options)?)
}
