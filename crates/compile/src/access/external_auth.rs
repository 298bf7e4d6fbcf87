//! External authentication: the `auth-url` server, and the headers from a ConfigMap for its
//! requests.

use std::net::SocketAddr;
use std::sync::Arc;

use portcullis_base::diagnostics::{Reason, Repair};
use portcullis_base::names::without_final_dot;
use portcullis_settings::Settings;
use portcullis_snapshot::access::external_auth::ExternalAuth;
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_snapshot::routing::hosts::BackendTls;
use portcullis_snapshot::routing::subrequests::server::SubrequestHost;
use portcullis_store::Store;
use portcullis_store::routes::effects::{StatedExternalAuth, SubrequestServer};
use portcullis_tls::client::BackendTrust;

use super::providers::{self, ProviderConfigError};
use crate::backends::external_names::{ExternalNameError, guarded_endpoint};
use crate::routing::header_fields;
use crate::routing::header_fields::FieldsError;

/// The domains of the cluster and of this machine.
const NEAR_DOMAINS: [&str; 3] = [".svc", ".cluster.local", ".localhost"];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ExternalAuthError {
    #[error("The server of auth-url is not allowed: {0}")]
    Server(#[from] ExternalNameError),
    #[error(transparent)]
    Fields(#[from] FieldsError),
    #[error(transparent)]
    Ca(#[from] ProviderConfigError),
    #[error("auth-ca-secret requires an auth-url that starts with https://")]
    CaWithoutTls,
}

impl ExternalAuthError {
    pub fn annotation(&self) -> &'static str {
        match self {
            Self::Server(_) => "auth-url",
            Self::Fields(_) => "auth-proxy-set-headers",
            Self::Ca(_) | Self::CaWithoutTls => "auth-ca-secret",
        }
    }

    pub fn repair(&self) -> Repair {
        match self {
            Self::Server(_) | Self::CaWithoutTls => Repair::Correct,
            Self::Fields(error) => error.repair(),
            Self::Ca(error) => error.repair(),
        }
    }

    pub fn reason(&self) -> Reason {
        match self {
            Self::Server(_) => Reason::ExternalNameRefused,
            Self::Fields(error) => error.reason(),
            Self::Ca(error) => error.reason(),
            Self::CaWithoutTls => Reason::IncompleteAnnotation,
        }
    }
}

/// The author of a URL. Only the operator may name addresses that tenants must not reach.
#[derive(Clone, Copy)]
pub(crate) enum UrlAuthor<'a> {
    Operator,
    Tenant(&'a Settings),
}

/// Builds the subrequest with which a route asks an authentication service about each request.
pub(crate) fn resolve(
    login: &StatedExternalAuth,
    store: &Store,
    author: UrlAuthor<'_>,
) -> Result<Arc<ExternalAuth>, ExternalAuthError> {
    let mut request_fields = login
        .snippet
        .as_ref()
        .map(|snippet| snippet.headers.request.clone())
        .unwrap_or_default();
    if let Some(name) = &login.request_fields {
        request_fields.extend(header_fields::resolve(name, &login.variables, store)?);
    }

    Ok(Arc::new(ExternalAuth {
        url: login.url.clone(),
        server: server(&login.server, author)?,
        tls: verification(login, store)?,
        method: login.method.clone(),
        sign_in: login.sign_in.clone(),
        response_fields: login.response_fields.clone(),
        request_fields: request_fields.into(),
        snippet: login.snippet.clone(),
        request_redirect: login.request_redirect.clone(),
        always_set_cookie: login.always_set_cookie,
        cache: login.cache.clone(),
    }))
}

/// Returns the TLS client that verifies the service, which gets every client's credentials and
/// decides on access. Within the cluster or the machine, that needs a CA.
fn verification(
    login: &StatedExternalAuth,
    store: &Store,
) -> Result<Option<Arc<BackendTls>>, ExternalAuthError> {
    if login.url.is_plain_http() {
        return match login.ca_secret {
            Some(_) => Err(ExternalAuthError::CaWithoutTls),
            None => Ok(None),
        };
    }

    // A host with variables only leads to a route of the gateway.
    let (name, is_near) = match &login.server.endpoint {
        Some(Endpoint::Name { host, .. }) => {
            let name = without_final_dot(host.for_lookup()).into_owned();
            let is_near = !name.contains('.') || NEAR_DOMAINS.iter().any(|it| name.ends_with(it));
            (name, is_near)
        }
        Some(Endpoint::Address(SocketAddr::V6(address))) => {
            (format!("[{}]", address.ip()), address.ip().is_loopback())
        }
        Some(Endpoint::Address(address)) => (address.ip().to_string(), address.ip().is_loopback()),
        _ => return Ok(None),
    };

    let tls = match login.ca_secret.clone() {
        Some(secret) => providers::client(&secret.map_err(ProviderConfigError::CaName)?, store)?,
        None if is_near => return Ok(None),
        None => providers::client_with(BackendTrust::Public)?,
    };
    Ok(Some(Arc::new(BackendTls {
        tls,
        name: Some(name.into()),
    })))
}

/// Resolves the server of `auth-url` or `mirror-target`.
pub(crate) fn server(
    stated: &SubrequestServer,
    author: UrlAuthor<'_>,
) -> Result<SubrequestHost, ExternalNameError> {
    let endpoint = match (&stated.endpoint, author) {
        (None, _) => return Ok(SubrequestHost::Variable),
        (Some(endpoint), UrlAuthor::Operator) => endpoint.clone().of_operator(),
        (Some(Endpoint::Address(address)), UrlAuthor::Tenant(settings)) => {
            guarded_endpoint(&address.ip().to_string(), address.port(), settings)?
        }
        (Some(Endpoint::Name { host, port }), UrlAuthor::Tenant(settings)) => {
            guarded_endpoint(host.for_lookup(), *port, settings)?
        }
        (
            Some(Endpoint::Resolved(_) | Endpoint::Unix(_) | Endpoint::Folder(_)),
            UrlAuthor::Tenant(_),
        ) => {
            return Err(ExternalNameError::Local);
        }
    };

    Ok(match &stated.service {
        None => SubrequestHost::Name(endpoint),
        Some(backend) => SubrequestHost::Service(Arc::new(backend.cluster()), endpoint),
    })
}
