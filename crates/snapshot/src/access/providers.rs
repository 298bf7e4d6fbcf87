//! Identity providers: the issuers of tokens, and where their keys are.

use std::sync::Arc;

use portcullis_tls::client::ClientTls;
use portcullis_tokens::keys::KeySet;

/// An issuer of tokens, as one namespace has configured it.
#[derive(Clone, Debug, PartialEq)]
pub struct Provider {
    /// Must equal the `iss` claim. Only at a waypoint can it be empty, which accepts any.
    pub issuer: Box<str>,
    /// The namespace of the object that names it. Namespaces never share fetched keys, so none can
    /// supply those of another.
    pub namespace: Arc<str>,
    /// Identifies its fetched documents within the namespace, also across restarts.
    pub id: Arc<str>,
    pub keys: KeySource,
    /// `None` verifies its servers with the public roots.
    pub tls: Option<ClientTls>,
}

/// The API server, as the issuer of ServiceAccount tokens.
#[derive(Debug, PartialEq)]
pub struct ClusterIssuer {
    pub issuer: Box<str>,
    pub keys: Arc<KeySet>,
    /// A token for one of these gives access to the API server.
    pub own_audiences: Box<[Box<str>]>,
}

/// Where the signing keys of a provider come from.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum KeySource {
    /// The discovery document of the issuer names the URL.
    #[default]
    Discovery,
    Url(Box<str>),
    Inline(Arc<KeySet>),
}
