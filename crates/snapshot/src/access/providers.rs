//! Identity providers: token issuers, and the sources of their keys.

use std::sync::Arc;

use portcullis_tls::client::ClientTls;
use portcullis_tokens::keys::KeySet;

/// An issuer of tokens, as one namespace has configured it.
#[derive(Clone, Debug, PartialEq)]
pub struct IdentityProvider {
    /// The value that the `iss` claim must have. It can only be empty at a waypoint, where it then
    /// accepts any issuer.
    pub issuer: Box<str>,
    /// The namespace of the object that names the provider. Namespaces never share fetched keys, so
    /// none can supply another's.
    pub namespace: Arc<str>,
    /// Identifies the provider's fetched documents within the namespace, even across restarts.
    pub id: Arc<str>,
    pub keys: JwksSource,
    /// The TLS options for the provider's servers. With `None`, they are verified against the
    /// public roots.
    pub tls: Option<ClientTls>,
}

/// The API server, as the issuer of ServiceAccount tokens.
#[derive(Debug, PartialEq)]
pub struct ClusterIssuer {
    pub issuer: Box<str>,
    pub keys: Arc<KeySet>,
    /// The audiences for which a token gives access to the API server.
    pub own_audiences: Box<[Box<str>]>,
}

/// Where the signing keys of a provider come from.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum JwksSource {
    /// The issuer's discovery document names the URL.
    #[default]
    Discovery,
    Url(Box<str>),
    Inline(Arc<KeySet>),
}
