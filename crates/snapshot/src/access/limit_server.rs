//! The server through which replicas share rate limits.

use std::sync::Arc;
use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use portcullis_settings::server_url::ServerUrl;
use portcullis_tls::client::ClientTls;
use zeroize::Zeroizing;

/// Whether the settings name a server, and whether it can be used.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum ConfiguredServer {
    #[default]
    None,
    /// The gateway does not connect until this Secret is corrected.
    UnusableSecret(ObjectName),
    Usable(Arc<LimitServer>),
}

/// How to connect to the server.
#[derive(PartialEq, Eq)]
pub struct LimitServer {
    pub url: ServerUrl,
    pub tls: Option<ClientTls>,
    pub account: Option<Arc<LimitServerAccount>>,
    /// The time for one exchange, including a new connection if it needs one.
    pub timeout: Duration,
}

/// The credentials with which the gateway logs in to the server.
#[derive(PartialEq, Eq)]
pub struct LimitServerAccount {
    /// `None` is the default user of the server.
    pub username: Option<Zeroizing<Vec<u8>>>,
    pub password: Zeroizing<Vec<u8>>,
}
