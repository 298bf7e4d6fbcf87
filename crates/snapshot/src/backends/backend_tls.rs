//! TLS to the servers that the gateway connects to.

use portcullis_tls::client::ClientTls;

/// TLS to the backends of a route, or to its authentication service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendTls {
    pub tls: ClientTls,
    /// The name for SNI and verification. `None` means the request's host.
    pub name: Option<Box<str>>,
}
